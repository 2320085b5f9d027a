//! Serde for [`Member`]. No field is skipped, so that binary formats work too.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::SystemTime;

use chisme_proto::{DownCause, MemberState, NodeName, Reachability, Service, Session, Tags};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::member::Member;

#[derive(Serialize, Deserialize)]
#[serde(rename = "Member")]
struct Stored {
    name: NodeName,
    state: MemberState,
    session: Session,
    since: SystemTime,
    addrs: Vec<SocketAddr>,
    host_ip: Option<IpAddr>,
    reachability: Reachability,
    down_cause: Option<DownCause>,
    tags: Tags,
    services: Vec<Service>,
    maintenance: Option<String>,
    is_busy: bool,
    is_forgotten: bool,
    is_local: bool,
    is_on_this_host: bool,
    is_record_known: bool,
}

/// The round-trip time, the measured loss, fallback addresses, candidacies and whether this node is
/// cut off are not stored.
impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = Stored {
            name: self.name.clone(),
            state: self.state,
            session: self.session,
            since: self.since,
            addrs: self.addrs().collect(),
            host_ip: self.host_ip,
            reachability: self.reachability,
            down_cause: self.down_cause.clone(),
            tags: self.tags().clone(),
            services: self.services().cloned().collect(),
            maintenance: self.record.maintenance.clone(),
            is_busy: self.is_busy,
            is_forgotten: self.is_forgotten,
            is_local: self.is_local,
            is_on_this_host: self.is_on_this_host,
            is_record_known: self.is_record_known,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::deserialize(deserializer)?;
        let mut member = Self::started(stored.name.as_str(), stored.session.unix_millis());
        for addr in stored.addrs {
            member.endpoints.set(addr);
        }
        let record = Arc::make_mut(&mut member.record);
        record.tags = stored.tags;
        record.maintenance = stored.maintenance;
        for service in stored.services {
            record.services.insert(service);
        }
        Ok(Self {
            state: stored.state,
            session: stored.session,
            since: stored.since,
            host_ip: stored.host_ip,
            reachability: stored.reachability,
            down_cause: stored.down_cause,
            is_busy: stored.is_busy,
            is_forgotten: stored.is_forgotten,
            is_local: stored.is_local,
            is_on_this_host: stored.is_on_this_host,
            is_record_known: stored.is_record_known,
            ..member
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chisme_proto::{Record, agent_details_mut, variants};
    use serde_json::json;

    use super::*;
    use crate::{DownReason, Instance, Term};

    #[test]
    fn instance_round_trips_through_text_and_binary_formats() {
        let mut service = Service::new("web", 80).with_metadata("path", "/v1").with_address("::");
        agent_details_mut(&mut service).reason = Some("HTTP status 500".into());
        let mut member = Member::started("a@host", 7);
        member.endpoints.set(([10, 0, 0, 7], 4747).into());
        let mut record = Record::default().with_tags([("zone", "a")].into());
        record.maintenance = Some("new disk".to_owned());
        member.record = record.with_service(service.clone()).into();
        member.state = MemberState::Down;
        member.down_cause = Some(variants::down_cause(DownReason::Frozen, Duration::from_secs(10)));
        let instance = Instance::new(member, service);

        let text = serde_json::to_value(&instance).expect("serialize");
        assert_eq!(text["member"]["name"], "a@host");
        assert_eq!(text["member"]["tags"], json!({ "zone": "a" }));
        let bytes = postcard::to_vec(&instance).expect("serialize");
        let copies: [Instance; 2] = [
            serde_json::from_value(text).expect("valid"),
            postcard::from_bytes(&bytes).expect("valid"),
        ];
        for copy in copies {
            assert_eq!((&copy.member, &copy.service), (&instance.member, &instance.service));
        }
    }

    #[test]
    fn service_needs_only_a_name_and_a_port() {
        let service: Service = serde_json::from_str(r#"{"name":"web","port":80}"#).expect("valid");
        assert_eq!(service, Service::new("web", 80));
        assert_eq!((service.id(), service.address(), service.version()), ("web", None, None));
        let error = serde_json::from_str::<Service>(r#"{"name":"web"}"#).expect_err("no port");
        assert!(error.to_string().contains("`port`"), "{error}");
    }

    #[test]
    fn service_keeps_all_its_details() {
        let service = Service::new("web", 80)
            .with_id("w1")
            .with_address("10.0.0.7")
            .with_tag("primary")
            .with_version("2.3")
            .with_status(crate::ServiceStatus::Draining)
            .with_weight(0)
            .with_metadata("path", "/v1");
        let text = json!({
            "name": "web", "id": "w1", "port": 80, "address": "10.0.0.7", "tags": ["primary"],
            "node_addresses": "all", "reason": null,
            "version": "2.3", "status": "draining", "weight": 0, "metadata": { "path": "/v1" },
        });
        assert_eq!(serde_json::to_value(&service).expect("serialize"), text);
        assert_eq!(serde_json::from_value::<Service>(text).expect("valid"), service);
    }

    #[test]
    fn cookie_is_read_from_a_string() {
        let cookie: crate::Cookie = serde_json::from_value(json!("secret\n")).expect("valid");
        assert_eq!(Ok(cookie), "secret".parse());
        assert!(serde_json::from_value::<crate::Cookie>(json!("")).is_err());
        let error = serde_json::from_str::<crate::Cookie>("8675309").expect_err("a number");
        assert!(!error.to_string().contains("8675309"), "{error}");
    }

    #[test]
    fn invalid_values_are_rejected() {
        assert!(serde_json::from_value::<NodeName>(json!("no host")).is_err());
        assert!(serde_json::from_value::<Term>(json!(u64::MAX)).is_err());
        assert_eq!(serde_json::from_value::<Term>(json!(7)).expect("valid").get(), 7);
    }
}
