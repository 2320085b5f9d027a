//! Parses the query parameters of a Consul request and uses them to filter instances.

use std::time::Duration;

use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use chisme::select::Preference;
use chisme::{Instance, Member, Snapshot};
use chisme_terminal::parse_duration;

use super::entries::{self, Entry};
use crate::agent::catalog::{by_service, listed_members, locality_keys};
use crate::api::member_names;
use crate::api::service_tags::has_tag;
use crate::dns::host_name;
use crate::http::errors::problem;
use crate::http::extract::HandlerState;

/// How long a blocking query waits by default and at most, as in Consul.
const DEFAULT_WAIT: Duration = Duration::from_mins(5);
const MAX_WAIT: Duration = Duration::from_mins(10);

/// The maximum total number of `tag` and `node-meta` parameters. This bounds CPU time, since every
/// filter is checked against every instance.
const MAX_FILTERS: usize = 32;

/// The query parameters of a Consul request.
#[derive(Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ConsulQuery {
    /// The `X-Consul-Index` of an earlier response. The request blocks until the response changes.
    #[cfg_attr(test, param(rename = "index"))]
    pub(super) known: Option<u64>,
    /// How long to wait for a change, such as 10s. Default: 5m; at most 10m.
    #[cfg_attr(test, param(value_type = Option<String>))]
    pub(super) wait: Duration,
    /// Only instances with this tag, such as `primary`. May be repeated.
    #[cfg_attr(test, param(rename = "tag", value_type = Option<String>))]
    tags: Vec<String>,
    /// Only instances on members with this tag, such as `zone:eu-1`. May be repeated.
    #[cfg_attr(test, param(rename = "node-meta", value_type = Option<String>))]
    member_tags: Vec<(String, String)>,
    /// Only the instances that should get requests, without those that have a warning.
    #[cfg_attr(test, param(rename = "passing", value_type = Option<bool>))]
    only_passing: bool,
    /// Sorts the instances by their distance from `_agent` or from this node, by the tags of
    /// `--prefer`, or else by `node,zone,region`.
    pub(super) near: Option<String>,
}

impl ConsulQuery {
    /// Parses the parameters. `cluster` is the cluster name, which serves as the datacenter name.
    pub(super) fn parse(parameters: Vec<(String, String)>, cluster: &str) -> Result<Self, String> {
        let mut query = Self {
            known: None,
            wait: DEFAULT_WAIT,
            tags: Vec::new(),
            member_tags: Vec::new(),
            only_passing: false,
            near: None,
        };
        for (key, value) in parameters {
            match key.as_str() {
                "passing" => query.only_passing = parse_switch(&key, &value)?,
                // As in Consul, any other parameter is ignored if its value is empty.
                _ if value.is_empty() => {}
                "index" => query.known = Some(parse_index(&value)?),
                "wait" => query.wait = parse_wait(&value)?,
                "near" => query.near = Some(value),
                "tag" => query.tags.push(value),
                "node-meta" if value.contains('=') && !value.contains(':') => {
                    return Err(format!("invalid node-meta {value:?}: expected KEY:VALUE"));
                }
                "node-meta" => {
                    let (key, value) = value.split_once(':').unwrap_or((&value, ""));
                    query.member_tags.push((key.to_owned(), value.to_owned()));
                }
                "dc" if value != cluster => {
                    return Err(format!(
                        "unknown datacenter {value:?}: expected {cluster:?}, the name of this cluster"
                    ));
                }
                "filter" => {
                    return Err("filter is not supported: use tag or node-meta".to_owned());
                }
                "peer" | "sameness-group" => return Err(format!("{key} is not supported")),
                "ns" | "partition" if value != "default" => {
                    return Err(format!("{key} is not supported"));
                }
                // Ignore the rest, such as Consul's consistency and caching options. The agent
                // always answers from its current snapshot.
                _ => {}
            }
        }
        if query.tags.len() + query.member_tags.len() > MAX_FILTERS {
            return Err(format!(
                "too many filters: expected at most {MAX_FILTERS} tag and node-meta parameters"
            ));
        }
        Ok(query)
    }

    /// Describes the parameters that shape the response, which excludes how long to wait for it.
    pub(super) fn describe_filters(&self) -> String {
        let Self { known: _, wait: _, tags, member_tags, only_passing, near } = self;
        format!("{:?}", (tags, member_tags, only_passing, near))
    }

    /// Returns the entries that match this query, for the service `name` or for all services.
    pub(super) fn select<'a>(&self, snapshot: &'a Snapshot, name: Option<&str>) -> Vec<Entry<'a>> {
        let mut entries = Vec::new();
        for mut instances in by_service(snapshot, name) {
            instances.retain(|instance| self.includes(instance));
            if self.only_passing {
                entries.extend(entries::passing(snapshot, &instances));
            } else {
                entries.extend(entries::all(snapshot, &instances));
            }
        }
        if let Some(near) = self.near(snapshot) {
            entries.sort_by_cached_key(|entry| near.distance(&entry.instance.member));
        }
        entries
    }

    /// Returns the sort order for `near`. As in Consul, an unknown node disables sorting.
    pub(super) fn near(&self, snapshot: &Snapshot) -> Option<Preference> {
        let origin = match self.near.as_deref()? {
            "_agent" => snapshot.local(),
            node => *nodes_named(node, snapshot).first()?,
        };
        Some(Preference::near(origin, locality_keys(snapshot)))
    }

    fn includes(&self, instance: &Instance) -> bool {
        self.includes_member(&instance.member)
            && self.tags.iter().all(|tag| has_tag(&instance.service, tag))
    }

    pub(super) fn includes_member(&self, member: &Member) -> bool {
        self.member_tags.iter().all(|(key, value)| member.tag(key) == Some(value.as_str()))
    }
}

/// Returns the members that a client means by a node name. A host name may stand for several.
pub(super) fn nodes_named<'a>(text: &str, snapshot: &'a Snapshot) -> Vec<&'a Member> {
    let mut members = listed_members(snapshot);
    let found = member_names::find(text, &members, |member| member.name.as_str());
    if !found.is_empty() {
        return found.into_iter().copied().collect();
    }
    // An unusual name is shortened or otherwise changed to make a host name.
    members.retain(|member| text.eq_ignore_ascii_case(&host_name(&member.name)));
    members
}

fn parse_index(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| {
        format!("invalid index {text:?}: expected the X-Consul-Index of an earlier response")
    })
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        // As in Consul, zero means the default.
        Ok(Duration::ZERO) => Ok(DEFAULT_WAIT),
        Ok(wait) => Ok(wait.min(MAX_WAIT)),
        Err(_) => Err(format!("invalid wait {text:?}: expected a duration such as 10s or 5m")),
    }
}

/// Parses a boolean parameter, treating an empty value as true.
pub(super) fn parse_switch(key: &str, text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "" | "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err(format!("invalid {key} {text:?}: expected true or false")),
    }
}

impl FromRequestParts<HandlerState> for ConsulQuery {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &HandlerState) -> Result<Self, Response> {
        let Query(parameters) =
            Query::try_from_uri(&parts.uri).map_err(IntoResponse::into_response)?;
        Self::parse(parameters, &state.agent.cluster_name)
            .map_err(|error| problem(StatusCode::BAD_REQUEST, error))
    }
}

#[cfg(test)]
mod tests {
    use chisme::internal::{Reason, Record};
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{Reachability, Service, ServiceStatus};

    use super::*;

    #[test]
    fn passing_agrees_with_the_checks_of_the_full_list() {
        let warning = Service::new("web", 80).with_status(ServiceStatus::Warning);
        let services = [warning, Service::new("web", 80), Service::new("web", 80).with_weight(0)];
        let mut members = Vec::new();
        for (number, service) in services.into_iter().enumerate() {
            let mut member = Member::started(&format!("n{number}@h"), 1);
            member.set_record(Record::default().with_service(service).into());
            members.push(member);
        }
        members[1].reachability = Reachability::Unreachable;
        let snapshot = Snapshot::new(members.remove(0), members);
        let mut query = ConsulQuery::parse(Vec::new(), "dc1").expect("valid");
        let all = query.select(&snapshot, Some("web"));
        let exclusions: Vec<_> = all.iter().map(|entry| entry.exclusion).collect();
        assert_eq!(exclusions, [None, Some(Reason::Unreachable), Some(Reason::NoWeight)]);
        query.only_passing = true;
        assert!(query.select(&snapshot, Some("web")).is_empty());
    }

    fn parse(text: &str) -> Result<ConsulQuery, String> {
        let uri = format!("/?{text}").parse().expect("an address");
        let Query(parameters) = Query::try_from_uri(&uri).expect("parameters");
        ConsulQuery::parse(parameters, "blue")
    }

    /// Uses the query strings that Consul's Go client sends.
    #[test]
    fn consul_client_parameters_are_parsed() {
        let query = parse(
            "dc=blue&index=7&node-meta=zone%3Aeu-1&passing=1&stale=&tag=a&tag=b%3Dc&wait=1500ms",
        );
        let expected = ConsulQuery {
            known: Some(7),
            wait: Duration::from_millis(1500),
            tags: vec!["a".to_owned(), "b=c".to_owned()],
            member_tags: vec![("zone".to_owned(), "eu-1".to_owned())],
            only_passing: true,
            near: None,
        };
        assert_eq!(query, Ok(expected));
        assert_eq!(parse("wait=1h").map(|query| query.wait), Ok(MAX_WAIT));
        for long in ["wait=300000ms", "wait=5m0s", "wait=0s", "wait=", "index=&cached="] {
            assert_eq!(parse(long), parse(""), "{long}");
        }
    }

    #[test]
    fn invalid_parameter_is_quoted() {
        for (text, part) in [
            ("index=-1", "invalid index \"-1\""),
            ("wait=10", "invalid wait \"10\""),
            ("wait=18446744073709551615s1000ms", "invalid wait"),
            (&"tag=a&".repeat(MAX_FILTERS + 1), "at most 32"),
            ("wait=-1s", "such as 10s"),
            ("passing=maybe", "invalid passing \"maybe\""),
            ("dc=green", "expected \"blue\""),
            ("filter=Node+%3D%3D+a", "filter is not supported"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(part), "{error}");
        }
    }
}
