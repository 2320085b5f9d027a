//! Handlers for `/v1/health`.
//!
//! Each member has a `serfHealth` check, and each instance has one check that reflects its status.
//! Checks registered by a client are listed individually only by the agent that holds them.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use chisme::{Instance, Member, Snapshot};

use super::blocking_query::{index_of, wait_for_change, with_index};
use super::check_status::CheckStatus;
use super::parameters::ConsulQuery;
use super::rows::{CheckRow, HealthRow};
use crate::agent::catalog;
use crate::dns::host_name;
use crate::http::errors::problem;
use crate::http::handler_state::HandlerState;
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::{BadQuery, Unavailable};
use crate::http::service_entries::Exclusion;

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
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let changed = wait_for_change(&shared.agent, &query, Some(&name), |snapshot| {
        index_of(&query.select(snapshot, Some(&name)))
    });
    let (index, snapshot) = changed.await?;
    let entries = query.select(&snapshot, Some(&name));
    let keys: Vec<_> =
        entries.iter().map(|entry| (entry.instance.clone(), entry.exclusion)).collect();
    let registered = CheckRow::registered(&shared.agent);
    let cluster_name = shared.agent.cluster_name.clone();
    let rows = list(&shared.agent.cluster, snapshot, keys, move |_, (instance, exclusion)| {
        let checks = checks_of(&instance, exclusion, &registered);
        Some(HealthRow::new(&instance, checks, &cluster_name))
    });
    Ok(with_index(index, rows))
}

/// Consul-compatible: the checks of all members and services.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/state/any",
    params(ConsulQuery),
    responses((status = 200, description = "The checks", body = Vec<CheckRow>), BadQuery, Unavailable),
))]
pub(crate) async fn any_state(State(shared): State<HandlerState>, query: ConsulQuery) -> Answer {
    answer(&shared, query, Selection::default()).await
}

pub(crate) async fn state(
    State(shared): State<HandlerState>,
    Path(state): Path<String>,
    query: ConsulQuery,
) -> Answer {
    let Some(status) = CheckStatus::parse(&state) else {
        let error = format!("unknown state {state:?}: expected any, passing, warning or critical");
        return Ok(problem(StatusCode::BAD_REQUEST, error));
    };
    answer(&shared, query, Selection { status: Some(status), ..Selection::default() }).await
}

pub(crate) async fn checks(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    answer(&shared, query, Selection { service: Some(name), ..Selection::default() }).await
}

pub(crate) async fn node(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Answer {
    // Also accept chisme's `name@host` form, by converting it to the Consul node name.
    let name =
        if name.contains('@') { name.parse().map_or(name, |name| host_name(&name)) } else { name };
    answer(&shared, query, Selection { node: Some(name), ..Selection::default() }).await
}

async fn answer(shared: &HandlerState, query: ConsulQuery, selection: Selection) -> Answer {
    let name = selection.service.as_deref();
    // Hash the instances as well as the checks, because Traefik blocks on this endpoint to learn of
    // any instance change.
    let changed = wait_for_change(&shared.agent, &query, name, |snapshot| {
        let members: Vec<&str> = snapshot.members().iter().map(|one| one.name.as_str()).collect();
        index_of(&(query.select(snapshot, name), members, CheckRow::registered(&shared.agent)))
    });
    let (index, snapshot) = changed.await?;
    let registered = CheckRow::registered(&shared.agent);
    let keys = check_keys(&snapshot, &query, name, &registered);
    let rows = list(&shared.agent.cluster, snapshot, keys, move |snapshot, key| {
        let row = match key {
            CheckKey::Member(place) => CheckRow::of_member(&snapshot.members()[place]),
            CheckKey::Instance(instance, exclusion) => CheckRow::of_instance(&instance, exclusion),
            CheckKey::Registered(place) => registered[place].clone(),
        };
        selection.includes(&row).then_some(row)
    });
    Ok(with_index(index, rows))
}

fn check_keys(
    snapshot: &Snapshot,
    query: &ConsulQuery,
    service: Option<&str>,
    registered: &Arc<[CheckRow]>,
) -> Vec<CheckKey> {
    let mut keys = Vec::new();
    for (place, member) in snapshot.members().iter().enumerate() {
        if service.is_none() && query.includes_member(member) {
            keys.push(CheckKey::Member(place));
        }
    }
    let mut entries = query.select(snapshot, service);
    if service.is_none() && query.near(snapshot).is_none() {
        // Sort by node, as Consul does.
        entries.sort_by_key(|entry| (&entry.instance.member.name, &entry.instance.service.id));
    }
    for entry in entries {
        let Instance { member, service } = entry.instance;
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
    let Instance { member, service } = instance;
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
    fn includes(&self, row: &CheckRow) -> bool {
        self.status.is_none_or(|status| row.status == status)
            && self.node.as_ref().is_none_or(|node| row.node.eq_ignore_ascii_case(node))
            && self.service.as_ref().is_none_or(|name| row.service_name.eq_ignore_ascii_case(name))
    }
}
