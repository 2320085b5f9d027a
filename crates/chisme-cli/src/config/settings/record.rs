//! Validates the tags and services in the configuration file.

use std::collections::BTreeMap;

use chisme::internal::Record;
use chisme_terminal::UsageError;

use crate::api::services::ServiceSpec;
use crate::config::file_set::FileSet;
use crate::process::home_dir::tilde;

/// Validates the configured tags and services, and returns the services, keyed by ID.
pub(super) fn services(config: &FileSet) -> Result<BTreeMap<String, ServiceSpec>, UsageError> {
    let mut record = Record::default();
    let mut services = BTreeMap::new();
    for file in &config.files {
        let path = tilde(&file.path);
        record.tags.extend(file.tags.clone());
        record
            .check()
            .map_err(|problem| UsageError::new(format!("`tags` in {path}: {problem}")))?;
        for (id, spec) in &file.services {
            if services.contains_key(id) {
                return Err(UsageError::new(format!(
                    "`service` in {path}: {id:?} is defined twice: give each instance an `id`"
                )));
            }
            record = record.with_service(spec.service(id));
            record
                .check()
                .map_err(|problem| UsageError::new(format!("`service` in {path}: {problem}")))?;
            for plan in spec.plans() {
                plan.validate().map_err(|problem| {
                    UsageError::new(format!("`service` {id:?} in {path}: {problem}"))
                })?;
            }
            services.insert(id.clone(), spec.clone());
        }
    }
    Ok(services)
}

#[cfg(test)]
mod tests {
    use chisme::{Service, ServiceStatus};

    use super::*;

    fn of(text: &str) -> Result<BTreeMap<String, ServiceSpec>, String> {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("chisme.toml");
        std::fs::write(&path, text).expect("written");
        let file = FileSet::read(&path).map_err(|error| error.to_string())?;
        services(&file).map_err(|error| error.to_string())
    }

    #[test]
    fn services_are_read() {
        let services = of("[tags]\nzone = 'eu-1'\n[[service]]\nname = 'billing'\nport = 80\n\
            [[service]]\nname = 'mail'\nport = 25\nstatus = 'paused'\nweight = 3\nversion = '2'\n\
            metadata = { proto = 'smtp' }\n\
            [[service]]\nname = 'web'\nport = 81\ncheck = { target = 'tcp://localhost:81', interval = '5s' }\n")
        .expect("valid");
        let plan = &services["web"].checks[0];
        assert_eq!(
            (plan.target.to_string().as_str(), plan.interval.as_secs()),
            ("tcp://localhost:81", 5)
        );
        assert_eq!(services["billing"].service("billing"), Service::new("billing", 80));
        let mail = Service::new("mail", 25)
            .with_status(ServiceStatus::Paused)
            .with_weight(3)
            .with_version("2");
        assert_eq!(services["mail"].service("mail"), mail.with_metadata("proto", "smtp"));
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
            ("\n[[service]]\nport = 1\n", "line 2: missing field `name`"),
            ("[[service]]\nname = 'b'\nport = 1\nttl = '5s'\n", "has no `ttl`"),
            ("[[service]]\nname = 'b'\nport = 1\nprot = 2\n", "`prot`"),
            (
                "[[service]]\nname = 'b'\nport = 1\nchecks = [{ target = 'port', method = 'PUT' }]\n",
                "need an http:// or https:// check",
            ),
        ] {
            let error = of(text).expect_err(text);
            assert!(error.contains(part), "{error}");
        }
    }
}
