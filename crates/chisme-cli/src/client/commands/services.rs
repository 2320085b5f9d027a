//! `chisme services` and `chisme instances`: list the cluster's services, and register local ones.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use chisme::internal::is_loopback_address;
use chisme::shutdown_signal;
use chisme_terminal::{UsageError, complain, out, out_line, stdout_has_colours};

use crate::api::json::Instance;
use crate::api::services::ServiceSpec;
use crate::client::connection::{
    AGENT_STOPPED, Client, ClientError, MAX_WAIT_TIMEOUT, next_events,
};
use crate::client::lease::{LEASE_TTL, Registration, validate};
use crate::client::stdio::stdout_closed;
use crate::client::tables::service_table;
use crate::config::flags::{RegisterArgs, Target};
use crate::dns;
use crate::logging::notices::notice;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How far a service's name may differ from the requested one to be suggested.
const MAX_TYPING_ERRORS: usize = 2;

/// Runs `chisme services`.
pub(crate) async fn list(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let rows = agent.services().await?;
    print(&rows, json)?;
    if !json {
        for note in dns::notes(rows.iter().map(|row| row.service.name.as_str())) {
            out_line(&note)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `chisme services register`.
pub(crate) async fn register(args: &RegisterArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let service = args.instance.service(&args.name, args.port)?;
    let service = service.with_status(args.status).with_weight(args.weight);
    validate(&service)?;
    if args.check.interval.is_some() && args.check.plans().is_empty() {
        bail!(UsageError::new("--interval needs a --check, such as `--check port`"));
    }
    let ttl = if args.hold { Some(LEASE_TTL) } else { None };
    let spec = ServiceSpec { ttl, checks: args.check.plans(), ..ServiceSpec::of(&service) };
    let registration = Registration::new(service.id(), &spec, target);
    let registered = registration.renew().await?;
    if let Some(address) = service.address().filter(|address| is_loopback_address(address)) {
        notice(&format!(
            "note: {address} is a loopback address, so the service is offered only on this host"
        ));
    }
    if args.hold {
        tokio::select! {
            never = registration.keep() => match never {},
            () = shutdown_signal() => {}
        }
        registration.end().await;
    }
    Ok(registered)
}

/// Runs `chisme instances`. Exits with status 1 if there are no instances.
pub(crate) async fn instances(agent: &Client, name: &str, json: bool) -> anyhow::Result<ExitCode> {
    let instances = agent.instances(name).await?;
    print(&instances, json)?;
    if instances.is_empty() {
        complain(&explain_absence(name, &agent.services().await?));
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

/// Tells an outage from a name that no member has registered.
fn explain_absence(name: &str, rows: &[Instance]) -> String {
    let services = rows.iter().map(|row| &row.service);
    let listed = services.clone().filter(|service| service.has_name(name)).count();
    if listed > 0 {
        return format!(
            "no instance of {name} is available, of {listed} registered: `chisme services` says why"
        );
    }
    let mut names = services.map(|service| &service.name);
    match names.find(|known| strsim::damerau_levenshtein(known, name) <= MAX_TYPING_ERRORS) {
        Some(similar) => format!("no service is registered as {name}: did you mean {similar}?"),
        None => format!("no service is registered as {name}: `chisme services` lists all"),
    }
}

/// Runs `chisme instances --watch`, which reprints the instances whenever they change. Fails when
/// the agent stops.
pub(crate) async fn watch_instances(
    agent: &Client,
    name: &str,
    json: bool,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        ended = follow(agent, name, json) => ended?,
        () = stdout_closed() => {}
    }
    Ok(ExitCode::SUCCESS)
}

async fn follow(agent: &Client, name: &str, json: bool) -> anyhow::Result<()> {
    let mut events = agent.events().await?;
    let mut printed = None;
    let mut timeout = MAX_WAIT_TIMEOUT;
    while next_events(&mut events, timeout).await?.is_some() {
        let mut instances = loop {
            match agent.instances(name).await {
                Err(ClientError::NoAgent { .. } | ClientError::Disconnected(_)) => {
                    bail!(AGENT_STOPPED)
                }
                // Retry until the agent has learned the cluster's services.
                Err(ClientError::Refused(_)) => tokio::time::sleep(RETRY_INTERVAL).await,
                instances => break instances?,
            }
        };
        // The agent stops offering a departed member's instance without an event.
        let has_departed = instances.iter().any(|instance| !instance.member.state.is_up());
        timeout = if has_departed { EXPIRY_POLL_INTERVAL } else { MAX_WAIT_TIMEOUT };
        // Sort the instances so that the agent's random ordering is not mistaken for a change.
        instances.sort_by_key(|one| (!one.local, one.node.clone(), one.service.id.clone()));
        let mut compared = instances.clone();
        // A new round-trip time is no change either.
        compared.iter_mut().for_each(|one| one.member.rtt_us = None);
        if printed.as_ref() != Some(&compared) {
            print(&instances, json)?;
            printed = Some(compared);
        }
    }
    bail!(AGENT_STOPPED)
}

fn print(rows: &[Instance], json: bool) -> anyhow::Result<()> {
    let text =
        if json { serde_json::to_string(rows)? } else { service_table(rows, stdout_has_colours()) };
    out(&format!("{text}\n"))
}
