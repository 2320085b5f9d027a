//! Prometheus HTTP service discovery (`http_sd_configs`).

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use chisme::internal::{Presence, SnapshotExt};
use chisme::{Instance, ServiceStatus, Snapshot};
use serde::Serialize;

use super::extract::HandlerState;
use super::json_list::list;
#[cfg(test)]
use super::openapi::responses::Unavailable;
use crate::agent::catalog::{Listing, by_service};

/// The prefix of every label. Prometheus drops labels that start with `__` after relabeling, so
/// changing a tag does not start a new time series unless the user has chosen to keep its label.
const LABEL_PREFIX: &str = "__meta_chisme_";

/// An instance of a service, with its labels.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct TargetGroup {
    /// The address of the service.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    targets: [String; 1],
    /// Labels with the prefix `__meta_chisme_`: `service`, `id`, `node`, `status`, `version`,
    /// `tags`, `tag_KEY` for each member tag, and `metadata_KEY` for each service metadata entry.
    labels: BTreeMap<String, String>,
}

/// Prometheus `http_sd_configs` targets: the instances of all services in any status, including
/// those of down members.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/prometheus",
    responses((status = 200, description = "The targets", body = Vec<TargetGroup>), Unavailable),
))]
pub(super) async fn targets(State(shared): State<HandlerState>) -> Response {
    answer(&shared, None)
}

/// Prometheus `http_sd_configs` targets: the instances of one service in any status.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/prometheus/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes.")),
    responses((status = 200, description = "The targets", body = Vec<TargetGroup>), Unavailable),
))]
pub(super) async fn targets_of_service(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
) -> Response {
    answer(&shared, Some(&name))
}

/// Returns the scrape targets for the service `name`, or for all services. Instances are included
/// regardless of status, because metrics matter most when a service is failing.
fn answer(shared: &HandlerState, name: Option<&str>) -> Response {
    let snapshot = match Listing::of(&shared.agent.cluster).and_then(Listing::complete) {
        Ok(snapshot) => snapshot,
        Err(unavailable) => return unavailable.into_response(),
    };
    let mut instances: Vec<_> =
        by_service(&snapshot, name).into_iter().flatten().cloned().collect();
    instances
        .sort_by(|a, b| (&a.member.name, a.service.id()).cmp(&(&b.member.name, b.service.id())));
    list(&shared.agent.cluster, snapshot, instances, TargetGroup::new)
}

impl TargetGroup {
    /// Creates the target group for `instance`. Returns `None` if the instance has no port or no
    /// address.
    fn new(snapshot: &Snapshot, instance: Instance) -> Option<Self> {
        let addr = instance.authority()?;
        let Instance { member, service, .. } = instance;
        let is_down = snapshot.presence(&member, &service) == Presence::Down;
        let status = if is_down { ServiceStatus::Failing } else { service.status() };
        let mut labels = BTreeMap::from([
            (format!("{LABEL_PREFIX}service"), service.name().to_owned()),
            (format!("{LABEL_PREFIX}id"), service.id().to_owned()),
            // Wrap the list in commas, as Prometheus does for Consul tags, so that a regex such as
            // `,primary,` matches a tag in any position.
            (format!("{LABEL_PREFIX}tags"), format!(",{},", service.tags().join(","))),
            (format!("{LABEL_PREFIX}node"), member.name.to_string()),
            (format!("{LABEL_PREFIX}status"), status.to_string()),
            (format!("{LABEL_PREFIX}version"), service.version().unwrap_or_default().to_owned()),
        ]);
        for (key, value) in member.tags() {
            labels.insert(label("tag", key), value.to_owned());
        }
        for (key, value) in service.metadata() {
            labels.insert(label("metadata", key), value.to_owned());
        }
        Some(Self { targets: [addr], labels })
    }
}

/// Builds a label name, replacing any character that Prometheus does not allow with `_`.
fn label(kind: &str, key: &str) -> String {
    let key = key.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    format!("{LABEL_PREFIX}{kind}_{key}")
}

#[cfg(test)]
mod tests {
    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{Member, Service};
    use serde_json::json;

    use super::*;

    #[test]
    fn tags_and_metadata_become_labels() {
        let mut member = Member::started("n1@host", 1);
        member = member.with_addr(([10, 0, 0, 7], 4747).into());
        member.set_record(Record::default().with_tags([("rack.no-é", "b7")].into()).into());
        let service = Service::new("web", 80)
            .with_tag("a")
            .with_version("2.3")
            .with_metadata("proto", "grpc");
        let snapshot = Snapshot::new(member.clone(), []);
        let group = TargetGroup::new(&snapshot, Instance::new(member.clone(), service));
        let expected = json!({
            "targets": ["10.0.0.7:80"],
            "labels": {
                "__meta_chisme_service": "web",
                "__meta_chisme_id": "web",
                "__meta_chisme_tags": ",a,",
                "__meta_chisme_node": "n1@host",
                "__meta_chisme_status": "running",
                "__meta_chisme_version": "2.3",
                "__meta_chisme_tag_rack_no__": "b7",
                "__meta_chisme_metadata_proto": "grpc",
            }
        });
        assert_eq!(serde_json::to_value(group).expect("JSON"), expected);
        assert!(
            TargetGroup::new(&snapshot, Instance::new(member, Service::new("job", 0))).is_none()
        );
    }
}
