//! Validates the tags and services in the configuration file.

use std::collections::BTreeMap;

use chisme::Record;
use chisme_terminal::UsageError;

use crate::api::services::Offer;
use crate::config::file::{ConfigFile, ServiceTable};
use crate::process::home_dir::tilde;

/// Returns the tags and services of `file`. Services with a health check are apart: they are registered at run time.
pub(super) fn record(file: &ConfigFile) -> Result<(Record, BTreeMap<String, Offer>), UsageError> {
    let path = tilde(&file.path);
    let mut record = Record::default().with_tags(file.tags.clone());
    record.check().map_err(|problem| UsageError::new(format!("`tags` in {path}: {problem}")))?;

    let mut checked = BTreeMap::new();
    for table in &file.services {
        let name = table.id.as_ref().unwrap_or(&table.name);
        if record.services.contains_key(name) {
            return Err(UsageError::new(format!(
                "`service` in {path}: {name:?} is defined twice: give each instance an `id`"
            )));
        }
        let offer = offer(table);
        record = record.with_service(offer.service(name));
        record
            .check()
            .map_err(|problem| UsageError::new(format!("`service` in {path}: {problem}")))?;
        if offer.check.is_some() {
            checked.insert(name.clone(), offer);
        }
    }
    // They counted for the size of the record until here.
    record.services.retain(|name, _| !checked.contains_key(name));
    Ok((record, checked))
}

fn offer(table: &ServiceTable) -> Offer {
    Offer {
        name: Some(table.name.clone()),
        id: table.id.clone(),
        address: table.address.clone(),
        tags: table.tags.clone(),
        port: table.port,
        version: table.version.clone(),
        status: table.status,
        weight: table.weight,
        metadata: table.metadata.clone(),
        ttl: None,
        check: table.check.clone(),
    }
}

#[cfg(test)]
mod tests {
    use chisme::{Service, ServiceStatus};

    use super::*;

    fn of(text: &str) -> Result<(Record, BTreeMap<String, Offer>), String> {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("chisme.toml");
        std::fs::write(&path, text).expect("written");
        let file = ConfigFile::read(&path).map_err(|error| error.to_string())?;
        record(&file).map_err(|error| error.to_string())
    }

    #[test]
    fn tags_and_services_are_read() {
        let (record, checked) = of("[tags]\nzone = 'eu-1'\n[[service]]\nname = 'billing'\nport = 80\n\
            [[service]]\nname = 'mail'\nport = 25\nstatus = 'paused'\nweight = 3\nversion = '2'\n\
            metadata = { proto = 'smtp' }\n\
            [[service]]\nname = 'web'\nport = 81\ncheck = { target = 'tcp://localhost:81', interval = '5s' }\n")
        .expect("valid");
        let plan = checked["web"].check.as_ref().expect("it has a check");
        assert_eq!(
            (plan.target.to_string().as_str(), plan.interval.as_secs()),
            ("tcp://localhost:81", 5)
        );
        assert!(!record.services.contains_key("web"), "it is registered after its first check");
        assert_eq!(record.tags["zone"], "eu-1");
        assert_eq!(record.services["billing"], Service::new("billing", 80));
        let mail = Service::new("mail", 25).status(ServiceStatus::Paused).weight(3).version("2");
        assert_eq!(record.services["mail"], mail.metadata("proto", "smtp"));
    }

    #[test]
    fn invalid_tag_or_service_is_quoted() {
        for (text, part) in [
            ("[tags]\n'a b' = 'x'\n", "`tags` in "),
            ("[tags]\n'a b' = 'x'\n", "\"a b\" is not a valid tag: ' ' is not allowed"),
            ("[[service]]\nname = 'b!'\nport = 1\n", "\"b!\" is not a valid service name"),
            (
                "[[service]]\nname = 'b'\nport = 1\nstatus = 'up'\n",
                "\"up\" is not one of starting, running, draining, paused",
            ),
            ("[[service]]\nname = 'b'\nport = 1\n[[service]]\nname = 'b'\nport = 2\n", "twice"),
            ("[[service]]\nname = 'b'\n", "missing field `port`"),
            ("[[service]]\nname = 'b'\nport = 1\nprot = 2\n", "`prot`"),
        ] {
            let error = of(text).expect_err(text);
            assert!(error.contains(part), "{error}");
        }
    }
}
