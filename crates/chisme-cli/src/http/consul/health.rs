//! Handlers for `/v1/health`.
//!
//! Each member has a `serfHealth` check, and each instance has one check that reflects its status.
//! Checks registered by a client are listed individually only by the agent that holds them.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use chisme::{Instance, Member, Snapshot};

use super::blocking_query::{Api, index_of, wait_for_change, with_index};
use super::check_status::CheckStatus;
use super::parameters::{ConsulQuery, nodes_named};
use super::rows::{CheckRow, HealthRow, serf_health};
use crate::agent::catalog;
use crate::agent::state::AgentState;
use crate::agent::watchers::Topic;
use crate::http::access::Reader;
use crate::http::errors::problem;
use crate::http::extract::HandlerState;
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::{BadQuery, Unavailable};
use crate::http::service_entries::{Entry, Exclusion};

type Answer = Result<Response, catalog::Unavailable>;

/// A filter for the checks to return.
#[derive(Clone, Default)]
struct Selection {
    service: Option<String>,
    node: Option<String>,
    status: Option<CheckStatus>,
}

/// A lightweight reference to a check, which is expanded to a row while the response is streamed.
enum CheckKey {
    Member(usize),
    Instance(Instance, Option<Exclusion>),
    Registered(usize),
}

/// Consul-compatible: the instances of a service with their checks.
///
/// Running instances are passing, and those with the status `warning` have a warning. All other
/// instances, and those of down members, are critical. So is an instance that gets no requests,
/// because it is suspected, is unreachable or has the weight 0.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<HealthRow>), BadQuery, Unavailable),
))]
pub(crate) async fn service(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let changed = wait_for_change(
        &shared.agent,
        Api::Health,
        &query,
        Topic::Service(name.clone()),
        |snapshot| {
            let entries = query.select(snapshot, Some(&name));
            service_index(&entries, &CheckRow::registered(&shared.agent, reader))
        },
    );
    let (index, snapshot) = changed.await?;
    let entries = query.select(&snapshot, Some(&name));
    let keys: Vec<_> =
        entries.iter().map(|entry| (entry.instance.clone(), entry.exclusion)).collect();
    let registered = CheckRow::registered(&shared.agent, reader);
    let cluster_name = shared.agent.cluster_name.clone();
    let rows = list(&shared.agent.cluster, snapshot, keys, move |_, (instance, exclusion)| {
        let checks = checks_of(&instance, exclusion, &registered);
        Some(HealthRow::new(&instance, checks, &cluster_name))
    });
    Ok(with_index(index, rows))
}

/// Hashes the instances of a service, and the checks of those that run on this agent.
fn service_index(entries: &[Entry<'_>], registered: &[CheckRow]) -> u64 {
    let mut local_checks = Vec::new();
    for entry in entries {
        if entry.instance.member.is_local {
            local_checks.extend(checks_of(entry.instance, entry.exclusion, registered));
        }
    }
    index_of(&(entries, local_checks))
}

/// Consul-compatible: the checks of all members and services.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/state/any",
    params(ConsulQuery),
    responses((status = 200, description = "The checks", body = Vec<CheckRow>), BadQuery, Unavailable),
))]
pub(crate) async fn any_state(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    query: ConsulQuery,
) -> Answer {
    answer(&shared, reader, query, Selection::default()).await
}

pub(crate) async fn state(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    Path(state): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let Some(status) = CheckStatus::parse(&state) else {
        let error = format!("unknown state {state:?}: expected any, passing, warning or critical");
        return Ok(problem(StatusCode::BAD_REQUEST, error));
    };
    answer(&shared, reader, query, Selection { status: Some(status), ..Selection::default() }).await
}

pub(crate) async fn checks(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    answer(&shared, reader, query, Selection { service: Some(name), ..Selection::default() }).await
}

pub(crate) async fn node(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    answer(&shared, reader, query, Selection { node: Some(name), ..Selection::default() }).await
}

async fn answer(
    shared: &HandlerState,
    reader: Reader,
    query: ConsulQuery,
    selection: Selection,
) -> Answer {
    let topic = selection.service.clone().map_or(Topic::Members, Topic::Service);
    let changed = wait_for_change(&shared.agent, Api::Health, &query, topic, |snapshot| {
        checks_index(
            snapshot,
            &query,
            &selection,
            &selection.registered(&shared.agent, reader, snapshot),
        )
    });
    let (index, snapshot) = changed.await?;
    let registered = selection.registered(&shared.agent, reader, &snapshot);
    let keys = check_keys(&snapshot, &query, &selection, &registered);
    let rows = list(&shared.agent.cluster, snapshot, keys, move |snapshot, key| {
        let row = match key {
            CheckKey::Member(index) => CheckRow::of_member(&snapshot.members()[index]),
            CheckKey::Instance(instance, exclusion) => CheckRow::of_instance(&instance, exclusion),
            CheckKey::Registered(index) => registered[index].clone(),
        };
        selection.includes(&row).then_some(row)
    });
    Ok(with_index(index, rows))
}

/// Hashes the selected checks. Also hashes their instances, because Traefik uses blocking queries
/// for checks to detect changes to instances.
fn checks_index(
    snapshot: &Snapshot,
    query: &ConsulQuery,
    selection: &Selection,
    registered: &[CheckRow],
) -> u64 {
    let members = selection.members(snapshot, query);
    let entries = selection.entries(snapshot, query, &members);
    let mut member_checks = Vec::new();
    for index in members {
        let member = &snapshot.members()[index];
        member_checks.push((member.name.as_str(), serf_health(member)));
    }
    let mut listed = Vec::new();
    let mut checked_services = Vec::new();
    for row in registered {
        if selection.includes(row) {
            listed.push(row);
        }
        // A check with another status is not listed, but still hides its instance's check.
        if selection.includes_service(row) {
            checked_services.push(&row.service_id);
        }
    }
    index_of(&(entries, member_checks, listed, checked_services))
}

fn check_keys(
    snapshot: &Snapshot,
    query: &ConsulQuery,
    selection: &Selection,
    registered: &Arc<[CheckRow]>,
) -> Vec<CheckKey> {
    let members = selection.members(snapshot, query);
    let mut entries = selection.entries(snapshot, query, &members);
    let mut keys: Vec<_> = members.into_iter().map(CheckKey::Member).collect();
    if selection.service.is_none() && query.near(snapshot).is_none() {
        // Sort by node, as Consul does.
        entries.sort_by_key(|entry| (&entry.instance.member.name, &entry.instance.service.id));
    }
    for entry in entries {
        let Instance { member, service, .. } = entry.instance;
        if entry.exclusion.is_some() || !has_own_checks(member, &service.id, registered) {
            keys.push(CheckKey::Instance(entry.instance.clone(), entry.exclusion));
        }
    }
    if query.includes_member(snapshot.local()) {
        keys.extend((0..registered.len()).map(CheckKey::Registered));
    }
    keys
}

/// Returns the checks of an instance and its member. Adds a synthetic check unless the registered
/// checks already explain the instance's status.
fn checks_of(
    instance: &Instance,
    exclusion: Option<Exclusion>,
    registered: &[CheckRow],
) -> Vec<CheckRow> {
    let Instance { member, service, .. } = instance;
    let mut rows = vec![CheckRow::of_member(member)];
    if member.is_local {
        let own = registered.iter().filter(|row| row.applies_to(&service.id));
        rows.extend(own.cloned());
    }
    let status = CheckRow::of_instance(instance, exclusion);
    let is_unexplained = rows.iter().all(|row| row.status < status.status);
    if is_unexplained || !has_own_checks(member, &service.id, registered) {
        rows.push(status);
    }
    rows
}

fn has_own_checks(member: &Member, service_id: &str, registered: &[CheckRow]) -> bool {
    member.is_local && registered.iter().any(|row| row.service_id == service_id)
}

impl Selection {
    /// Returns the checks that are registered on this agent, unless another node is selected.
    fn registered(
        &self,
        agent: &AgentState,
        reader: Reader,
        snapshot: &Snapshot,
    ) -> Arc<[CheckRow]> {
        if let Some(node) = &self.node
            && !nodes_named(node, snapshot).iter().any(|member| member.is_local)
        {
            return Arc::default();
        }
        CheckRow::registered(agent, reader)
    }

    /// Returns the snapshot indexes of the members whose `serfHealth` check is selected.
    fn members(&self, snapshot: &Snapshot, query: &ConsulQuery) -> Vec<usize> {
        let mut indexes = Vec::new();
        if self.service.is_some() {
            return indexes;
        }
        let named = self.node.as_ref().map(|node| nodes_named(node, snapshot));
        let named: Option<BTreeSet<_>> = named.map(|all| all.iter().map(|one| &one.name).collect());
        for (index, member) in snapshot.members().iter().enumerate() {
            let is_named = named.as_ref().is_none_or(|names| names.contains(&member.name));
            if is_named && query.includes_member(member) {
                indexes.push(index);
            }
        }
        indexes
    }

    /// Returns the instances whose checks are selected. `members` is the result of
    /// [`Self::members`].
    fn entries<'a>(
        &self,
        snapshot: &'a Snapshot,
        query: &ConsulQuery,
        members: &[usize],
    ) -> Vec<Entry<'a>> {
        if self.node.is_none() {
            return query.select(snapshot, self.service.as_deref());
        }
        let mut entries = Vec::new();
        for &index in members {
            let member = &snapshot.members()[index];
            let services = member.services();
            let names: BTreeSet<_> = services.map(|one| one.name.to_ascii_lowercase()).collect();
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

    fn includes(&self, row: &CheckRow) -> bool {
        self.includes_service(row) && self.status.is_none_or(|status| row.status == status)
    }

    /// Returns whether the check's service is selected, whatever its status.
    fn includes_service(&self, row: &CheckRow) -> bool {
        self.service.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&row.service_name))
    }
}

#[cfg(test)]
mod tests {
    use chisme::internal::MemberExt;
    use chisme::{MemberState, Service};
    use chisme_proto::Record;

    use super::*;

    #[test]
    fn node_selection_is_that_nodes_part_of_the_full_list() {
        let [me, mut suspect, other] = ["a@h", "b@h", "c@h"].map(|name| {
            let mut member = Member::started(name, 1);
            let record = Record::default().with_service(Service::new("web", 80));
            member.set_record(record.with_service(Service::new("Web", 81).id("2")).into());
            member
        });
        suspect.state = MemberState::Suspect;
        let snapshot = Snapshot::new(me, [suspect, other]);
        let query = ConsulQuery::parse(Vec::new(), "dc1").expect("valid");
        let selection = Selection { node: Some("B.h".to_owned()), ..Selection::default() };

        let members = selection.members(&snapshot, &query);
        assert_eq!(members, [1]);
        let entries = selection.entries(&snapshot, &query, &members);
        let exclusions: Vec<_> = entries.iter().map(|entry| entry.exclusion).collect();
        assert_eq!(exclusions, [Some(Exclusion::Suspected); 2]);
    }
}
