//! `chisme services` and `chisme instances`: lists the services of all members, and registers those of the agent's node.

use std::process::ExitCode;

use anyhow::bail;
use chisme::{Instance, MemberState, shutdown_signal};
use chisme_terminal::{Table, out, stdout_has_colours};

use super::members::or_dash;
use super::unique;
use super::watch::next_events;
use crate::api::wire::Offer;
use crate::client::closed_pipe::reader_gone;
use crate::client::colours;
use crate::client::connection::{Client, ClientError};
use crate::client::lease::{LEASE, Registration, validate};
use crate::config::flags::{RegisterArgs, Target};
use crate::dns;

/// `chisme services`
pub(crate) async fn list(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let instances = agent.services().await?;
    print(&instances, json)?;
    if !json {
        for note in dns::notes(instances.iter().map(|instance| instance.service.name.as_str())) {
            out(&format!("{note}\n"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// `chisme services register`
pub(crate) async fn register(args: &RegisterArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let offer = Offer {
        port: args.port,
        version: args.version.clone(),
        status: args.status,
        weight: args.weight,
        metadata: unique(args.meta.clone())?,
        ttl: if args.hold { Some(LEASE) } else { None },
        check: args.check.plan(),
    };
    validate(&args.name, &offer)?;
    let registration = Registration::new(&args.name, &offer, target);
    let registered = registration.renew().await?;
    if args.hold {
        tokio::select! {
            never = registration.keep() => match never {},
            () = shutdown_signal() => {}
        }
        registration.end().await;
    }
    Ok(registered)
}

/// `chisme instances`: the exit status is 1 if there is none.
pub(crate) async fn instances(agent: &Client, name: &str, json: bool) -> anyhow::Result<ExitCode> {
    let instances = agent.instances(name).await?;
    print(&instances, json)?;
    Ok(if instances.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// `chisme instances --watch`: prints the instances again whenever they change. Fails when the agent stops.
pub(crate) async fn watch_instances(
    agent: &Client,
    name: &str,
    json: bool,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        ended = follow(agent, name, json) => ended?,
        () = reader_gone() => {}
    }
    Ok(ExitCode::SUCCESS)
}

async fn follow(agent: &Client, name: &str, json: bool) -> anyhow::Result<()> {
    let mut events = agent.events().await?;
    let mut printed = None;
    while next_events(&mut events, super::LONGEST_WAIT).await?.is_some() {
        let mut instances = match agent.instances(name).await {
            Err(ClientError::NoAgent { .. }) => break,
            instances => instances?,
        };
        // The agent returns them in random order. Sort them, so that only real changes are printed.
        instances.sort_by_key(|instance| {
            let member = &instance.member;
            (!member.is_local, instance.is_suspected(), member.name.clone())
        });
        if printed.as_ref() != Some(&instances) {
            print(&instances, json)?;
            printed = Some(instances);
        }
    }
    bail!(super::STOPPED)
}

fn print(instances: &[Instance], json: bool) -> anyhow::Result<()> {
    if json {
        return out(&format!("{}\n", serde_json::to_string(instances)?));
    }
    out(&format!("{}\n", table(instances, stdout_has_colours())))
}

/// Returns the table with one line per instance.
pub(super) fn table(instances: &[Instance], has_colours: bool) -> String {
    let titles = ["SERVICE", "NODE", "ADDRESS", "STATUS", "VERSION", "WEIGHT", "METADATA"];
    let mut table = Table::new(has_colours, &titles);
    for instance in instances {
        let Instance { member, service } = instance;
        let mut node = member.name.to_string();
        if member.is_local {
            node += " (this node)";
        } else if member.is_busy {
            node += " (suspected, busy)";
        } else if member.state == MemberState::Suspect {
            node += " (suspected)";
        }
        let addrs: Vec<String> = instance.addrs().map(|addr| addr.to_string()).collect();
        let mut metadata = Vec::new();
        for (key, value) in &service.metadata {
            metadata.push(format!("{key}={value}"));
        }
        table.add_row([
            service.name.clone().into(),
            node.into(),
            or_dash(addrs.join(" ")).into(),
            colours::state(service.status.as_str()),
            or_dash(service.version.clone()).into(),
            service.weight.to_string().into(),
            or_dash(metadata.join(" ")).into(),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use chisme::{Member, Service};

    use super::*;

    #[test]
    fn table_marks_suspected_members() {
        let mut member = Member::started("n1@a", 1);
        member.state = MemberState::Suspect;
        let mut instance = Instance { member, service: Service::new("billing", 80) };
        let shown = table(std::slice::from_ref(&instance), false);
        assert!(shown.contains("n1@a (suspected)  "), "{shown}");
        instance.member.is_busy = true;
        let shown = table(&[instance], false);
        assert!(shown.contains("n1@a (suspected, busy)  "), "{shown}");
    }
}
