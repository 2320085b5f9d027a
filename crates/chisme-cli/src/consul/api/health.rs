//! Handlers for `/v1/health`.
//!
//! Each member has a `serfHealth` check, and each instance has one check that reflects its status.
//! Checks registered by a client are listed individually only by the agent that holds them.

use std::collections::BTreeSet;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use chisme::internal::Reason;
use chisme::{Instance, Member, NodeName, Service, Snapshot};

use super::blocking_query::{BlockingQuery, index_of};
use super::entries::Entry;
use super::parameters::{ConsulQuery, nodes_named};
use super::rows::{CheckRow, HealthRow, instance_health, serf_health};
use crate::agent::catalog::versions::{Scope, View};
use crate::agent::catalog::{self, listed_member, listed_members};
use crate::consul::check_status::CheckStatus;
use crate::http::errors::problem;
use crate::http::json_list::LazyJson;
#[cfg(test)]
use crate::http::openapi::responses::{BadQuery, TooManyQueries, Unavailable};

type Reply = Result<Response, catalog::Unavailable>;

/// A filter for the checks to return.
#[derive(Default)]
struct Selection {
    service: Option<String>,
    node: Option<String>,
    status: Option<CheckStatus>,
}

/// The checks that a [`Selection`] finds in a view.
struct Selected<'a> {
    /// The members whose `serfHealth` check is listed.
    members: Vec<&'a Member>,
    /// The selected instances, and whether each one's synthetic check is listed.
    instances: Vec<(Entry<'a>, bool)>,
    /// This agent's own checks, and the maintenance of other members.
    registered: Vec<CheckRow>,
}

/// A lightweight reference to a check, which is expanded to a row while the response is rendered.
enum CheckKey {
    Member(NodeName),
    Instance(Instance, Option<Reason>),
    Registered(usize),
}

/// Consul-compatible: the instances of a service with their checks.
///
/// Running instances are passing, and those with the status `warning` have a warning. All other
/// instances, and those of down members, are critical. So is an instance that gets no requests,
/// because it is suspected, unreachable or slow, or has the weight 0.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<HealthRow>), BadQuery, TooManyQueries, Unavailable),
))]
pub(crate) async fn service(Path(name): Path<String>, request: BlockingQuery) -> Reply {
    let response = request.respond(
        Scope::service(&name),
        |view| service_index(view, &request, &name),
        |view| service_rows(view, &request, &name),
    );
    response.await
}

/// Hashes the instances of a service, and the checks of those that run on this agent.
fn service_index(view: &View, request: &BlockingQuery, name: &str) -> u64 {
    let entries = request.query.select(view.snapshot(), Some(name));
    let mut local_ids = BTreeSet::new();
    for entry in entries.iter().filter(|entry| entry.instance.member.is_local) {
        local_ids.insert(entry.instance.service.id());
    }
    let mut registered = registered_for(view, request, name);
    registered.retain(|row| match row.service_id.as_str() {
        "" => !local_ids.is_empty(),
        _ => local_ids.contains(row.service_id.as_str()),
    });
    index_of(&(&entries, registered))
}

fn service_rows(view: &View, request: &BlockingQuery, name: &str) -> LazyJson {
    let entries = request.query.select(view.snapshot(), Some(name));
    let keys: Vec<_> =
        entries.iter().map(|entry| (entry.instance.clone(), entry.exclusion)).collect();
    let registered = registered_for(view, request, name);
    let cluster_name = request.agent.cluster_name.clone();
    LazyJson::list(view.snapshot(), keys, move |snapshot, (instance, exclusion)| {
        let checks = checks_of(snapshot, &instance, exclusion, &registered);
        Some(HealthRow::new(&instance, checks, &cluster_name))
    })
}

/// Returns the registered checks of this node, and those of its instances of a service.
fn registered_for(view: &View, request: &BlockingQuery, name: &str) -> Vec<CheckRow> {
    let node = &view.snapshot().local().name;
    CheckRow::registered(node, &view.local, request.reader, |service, _| {
        service.is_none_or(|service| service.name().eq_ignore_ascii_case(name))
    })
}

/// Consul-compatible: the checks of all members and services.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/state/any",
    params(ConsulQuery),
    responses((status = 200, description = "The checks", body = Vec<CheckRow>), BadQuery, TooManyQueries, Unavailable),
))]
pub(crate) async fn any_state(request: BlockingQuery) -> Reply {
    list_checks(&request, Selection::default()).await
}

pub(crate) async fn state(Path(state): Path<String>, request: BlockingQuery) -> Reply {
    let Some(status) = CheckStatus::parse(&state) else {
        let error = format!("unknown state {state:?}: expected any, passing, warning or critical");
        return Ok(problem(StatusCode::BAD_REQUEST, error));
    };
    list_checks(&request, Selection { status: Some(status), ..Selection::default() }).await
}

pub(crate) async fn checks(Path(name): Path<String>, request: BlockingQuery) -> Reply {
    list_checks(&request, Selection { service: Some(name), ..Selection::default() }).await
}

pub(crate) async fn node(Path(name): Path<String>, request: BlockingQuery) -> Reply {
    list_checks(&request, Selection { node: Some(name), ..Selection::default() }).await
}

async fn list_checks(request: &BlockingQuery, selection: Selection) -> Reply {
    let response = request.respond(
        selection.service.as_deref().map_or(Scope::Members, Scope::service),
        |view| selection.apply(view, request).index(view),
        |view| selection.apply(view, request).rows(view),
    );
    response.await
}

impl Selected<'_> {
    /// Hashes the checks. Also hashes their instances, because Traefik uses blocking queries for
    /// checks to detect changes to instances.
    fn index(&self, view: &View) -> u64 {
        let mut member_checks = Vec::new();
        for member in &self.members {
            member_checks.push((member.name.as_str(), serf_health(view.snapshot(), member)));
        }
        index_of(&(member_checks, &self.instances, &self.registered))
    }

    fn rows(self, view: &View) -> LazyJson {
        let Self { members, instances, registered } = self;
        let mut keys: Vec<_> =
            members.iter().map(|one| CheckKey::Member(one.name.clone())).collect();
        for (entry, is_listed) in instances {
            if is_listed {
                keys.push(CheckKey::Instance(entry.instance.clone(), entry.exclusion));
            }
        }
        keys.extend((0..registered.len()).map(CheckKey::Registered));
        LazyJson::list(view.snapshot(), keys, move |snapshot, key| {
            Some(match key {
                CheckKey::Member(name) => {
                    CheckRow::of_member(snapshot, listed_member(snapshot, &name)?)
                }
                CheckKey::Instance(instance, exclusion) => {
                    CheckRow::of_instance(&instance, exclusion)
                }
                CheckKey::Registered(position) => registered[position].clone(),
            })
        })
    }
}

/// Returns the checks of an instance and its member. Adds a synthetic check unless the registered
/// checks already explain the instance's status.
fn checks_of(
    snapshot: &Snapshot,
    instance: &Instance,
    exclusion: Option<Reason>,
    registered: &[CheckRow],
) -> Vec<CheckRow> {
    let Instance { member, service, .. } = instance;
    let mut rows = vec![CheckRow::of_member(snapshot, member)];
    rows.extend(CheckRow::of_maintenance(member));
    if member.is_local {
        let own = registered.iter().filter(|row| row.applies_to(service.id()));
        rows.extend(own.cloned());
    }
    let status = CheckRow::of_instance(instance, exclusion);
    let is_unexplained = rows.iter().all(|row| row.status < status.status);
    let has_own_checks = rows.iter().any(|row| row.service_id == service.id());
    if is_unexplained || !has_own_checks {
        rows.push(status);
    }
    rows
}

impl Selection {
    fn apply<'a>(&self, view: &'a View, request: &BlockingQuery) -> Selected<'a> {
        let snapshot = view.snapshot();
        let query = &request.query;
        let mut members = self.members(snapshot, query);
        let mut entries = self.entries(snapshot, query, &members);
        let mut registered = self.registered(view, request);
        if self.has_status(CheckStatus::Critical) {
            for member in &members {
                registered.extend(CheckRow::of_maintenance(member));
            }
        }
        members.retain(|member| self.has_status(serf_health(snapshot, member).0));
        entries.retain(|entry| self.has_status(instance_health(entry.instance, entry.exclusion)));
        if self.service.is_none() && query.near(snapshot).is_none() {
            // Sort by node, as Consul does.
            entries.sort_by_key(|entry| (&entry.instance.member.name, entry.instance.service.id()));
        }

        // A registered check hides its instance's synthetic check, even if it has another status.
        let checks = view.local.checks();
        let checked: BTreeSet<_> =
            checks.iter().filter_map(|(one, _)| Some((*one)?.id())).collect();
        let mut instances = Vec::new();
        for entry in entries {
            let Instance { member, service, .. } = entry.instance;
            let has_own_checks = member.is_local && checked.contains(service.id());
            instances.push((entry, entry.exclusion.is_some() || !has_own_checks));
        }
        Selected { members, instances, registered }
    }

    /// Returns the selected checks among those that are registered on this agent.
    fn registered(&self, view: &View, request: &BlockingQuery) -> Vec<CheckRow> {
        let local = view.snapshot().local();
        if !request.query.includes_member(local) {
            return Vec::new();
        }
        if let Some(node) = &self.node
            && !nodes_named(node, view.snapshot()).iter().any(|member| member.is_local)
        {
            return Vec::new();
        }
        CheckRow::registered(&local.name, &view.local, request.reader, |service, status| {
            self.has_service(service) && self.has_status(status)
        })
    }

    /// Returns the selected members, whatever their status.
    fn members<'a>(&self, snapshot: &'a Snapshot, query: &ConsulQuery) -> Vec<&'a Member> {
        if self.service.is_some() {
            return Vec::new();
        }
        let mut members = match &self.node {
            Some(node) => nodes_named(node, snapshot),
            None => listed_members(snapshot),
        };
        members.retain(|member| query.includes_member(member));
        members
    }

    /// Returns the selected instances, whatever their status. `members` is the result of
    /// [`Self::members`].
    fn entries<'a>(
        &self,
        snapshot: &'a Snapshot,
        query: &ConsulQuery,
        members: &[&Member],
    ) -> Vec<Entry<'a>> {
        if self.node.is_none() {
            return query.select(snapshot, self.service.as_deref());
        }
        let mut entries = Vec::new();
        for member in members {
            let services = member.services();
            let names: BTreeSet<_> = services.map(|one| one.name().to_ascii_lowercase()).collect();
            for name in names {
                // Select from all of the service's instances before filtering by member, because
                // whether an instance is excluded depends on the other instances.
                let mut selected = query.select(snapshot, Some(&name));
                selected.retain(|entry| entry.instance.member.name == member.name);
                entries.append(&mut selected);
            }
        }
        entries
    }

    fn has_service(&self, service: Option<&Service>) -> bool {
        let Some(name) = &self.service else { return true };
        service.is_some_and(|service| service.name().eq_ignore_ascii_case(name))
    }

    fn has_status(&self, status: CheckStatus) -> bool {
        self.status.is_none_or(|wanted| wanted == status)
    }
}

#[cfg(test)]
mod tests {
    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{Member, MemberState};

    use super::*;

    #[test]
    fn node_selection_is_that_nodes_part_of_the_full_list() {
        let [me, mut suspect, other] = ["a@h", "b@h", "c@h"].map(|name| {
            let mut member = Member::started(name, 1);
            let record = Record::default().with_service(Service::new("web", 80));
            member.set_record(record.with_service(Service::new("Web", 81).with_id("2")).into());
            member
        });
        suspect.state = MemberState::Suspect;
        let snapshot = Snapshot::new(me, [suspect, other]);
        let query = ConsulQuery::parse(Vec::new(), "dc1").expect("valid");
        let selection = Selection { node: Some("B.h".to_owned()), ..Selection::default() };

        let members = selection.members(&snapshot, &query);
        assert_eq!(members, [&snapshot.members()[1]]);
        let entries = selection.entries(&snapshot, &query, &members);
        let exclusions: Vec<_> = entries.iter().map(|entry| entry.exclusion).collect();
        assert_eq!(exclusions, [Some(Reason::Suspected); 2]);
    }
}
