//! The one list of what is wrong with this agent.
//!
//! `chisme status`, the status page, systemd's status line and the gauge `chisme_problems` all show
//! this list. It is computed from the current state, so a problem ends with its cause. Past events
//! belong in `notices` instead. Any client can read the list, so it must not contain secrets.
//!
//! The report puts the failing checks of services and the [bad hosts](bad_hosts) before this list.
//! They have their own gauges.

use std::time::{Instant, SystemTime};

use chisme::internal::{SeedOutcome, Status};
use chisme::{NodeState, Snapshot};

use super::bad_hosts;
use super::notices::CUT_OFF_TEXT;
use crate::agent::AgentState;
use crate::agent::catalog::Listing;
use crate::api::members::describe_contacts;
use crate::api::status::StatusReport;

const MEMBER_LIMIT_TEXT: &str =
    "the cluster has reached --max-members: raise it to the same value on all nodes";

const PARTIAL_TEXT: &str = "this node has not met its seeds or former peers, so it offers only its \
    own instances, and answers other queries with an error until a peer joins or --stale-timeout has \
    passed";

/// Returns operator-facing descriptions of the agent's current problems.
pub(super) async fn list(
    agent: &AgentState,
    status: &Status,
    report: &StatusReport,
) -> Vec<String> {
    let snapshot = agent.cluster.snapshot();
    let mut problems = connectivity(report);
    if Listing::of(&agent.cluster).is_ok_and(|listing| !listing.is_complete) {
        problems.push(PARTIAL_TEXT.to_owned());
    }
    // Nobody has said that the default seed exists.
    if report.up == 1 && !agent.origins.lock().is_seed_default {
        problems.extend(unresolved_seeds(status));
    }
    problems.extend(agent.reload.problems());
    problems.extend(agent.registry.problems());
    problems.extend(agent.data_dir_problem.clone());
    problems.extend(agent.origins.lock().unsaved_cookie(status));
    problems.extend(agent.cookie_laggards.lock().problems());
    problems.extend(agent.cookie_problems.lock().clone());
    if let Some(file) = &agent.token_file {
        problems.extend(file.read().await.problems.clone());
    }
    let own_warnings = status.warnings.iter().filter(|one| bad_hosts::flapping(one).is_none());
    problems.extend(own_warnings.map(ToString::to_string));
    problems.extend(member_limit(&snapshot, report, agent.max_members));
    problems.extend(unknown_records(&snapshot, report));
    problems.extend(agent.candidacies.problems());
    problems.extend(agent.refusals.problem(Instant::now()));
    problems.extend(agent.notices.lock().mismatches(report.health.state, SystemTime::now()));
    problems
}

fn connectivity(report: &StatusReport) -> Vec<String> {
    let mut problems = Vec::new();
    if report.health.state == NodeState::CutOff {
        problems.push(CUT_OFF_TEXT.to_owned());
    }
    if report.health.is_refused {
        problems
            .push("the cluster refuses this node: see the latest notice for the reason".to_owned());
    }
    if report.up == 1 || report.not_ready.is_some() {
        for line in describe_contacts(report.findings().filter(|one| one.is_unanswered())) {
            problems.push(format!("no seed answers at {line}"));
        }
    }
    problems
}

/// Describes the seeds whose lookup fails. A node with a misspelt seed is ready, just as a first
/// node is, so nothing else shows the mistake.
fn unresolved_seeds(status: &Status) -> Vec<String> {
    let mut problems = Vec::new();
    for seed in &status.seeds {
        if let SeedOutcome::Failed(error) = &seed.last {
            let source = &seed.source;
            problems.push(format!("this node is alone, and its seed {source} fails: {error}"));
        }
    }
    problems
}

/// Returns a problem description if the cluster has outgrown `max_members` and is still full.
fn member_limit(snapshot: &Snapshot, report: &StatusReport, max_members: usize) -> Option<String> {
    let was_exceeded =
        has_counted(report, "members_turned_away") || has_counted(report, "members_over_limit");
    if !was_exceeded || snapshot.others().count() < max_members {
        return None;
    }
    Some(MEMBER_LIMIT_TEXT.to_owned())
}

/// Returns a problem description if the tags and services of any live member are unknown.
fn unknown_records(snapshot: &Snapshot, report: &StatusReport) -> Option<String> {
    let mut unknown = snapshot.others().filter(|member| !member.is_record_known);
    let mut members = unknown.next()?.name.to_string();
    let further = unknown.count();
    if further > 0 {
        members += &format!(" and {further} more");
    }
    let advice = if has_counted(report, "records_over_limit") {
        "the tags and services of the members have reached --max-record-memory: raise it"
    } else {
        "no member has sent them in time: check for packet loss"
    };
    Some(format!("the tags and services of {members} are unknown, because {advice}"))
}

fn has_counted(report: &StatusReport, counter: &str) -> bool {
    report.counters.get(counter).is_some_and(|count| *count > 0)
}
