//! Renders the member and service tables for `members`, `services`, `instances` and `watch`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use chisme::{MemberState, Reachability, ServiceStatus};
use chisme_terminal::Table;
use rustix::termios::tcgetwinsize;

use super::colours;
use crate::api::formats::{describe_loss, describe_maintenance};
use crate::api::json::{Instance, Member, Service};

/// Whether the member table has a TAGS column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tags {
    Shown,
    Hidden,
}

/// Renders one row per member.
pub(super) fn member_table(
    members: &[Member],
    tags: Tags,
    now: SystemTime,
    has_colours: bool,
) -> String {
    let titles = ["NAME", "ADDRESS", "STATE", "REASON", "SINCE", "FAMILY", "RTT", "TAGS"];
    let mut table = Table::new(has_colours, &titles);
    for member in members {
        let name =
            if member.local { format!("{} (this node)", member.name) } else { member.name.clone() };
        let addrs: Vec<String> = member.addrs.iter().map(|addr| addr.to_string()).collect();
        let mut reasons = Vec::new();
        reasons.extend(member.down_cause.as_ref().map(|cause| cause.text.clone()));
        reasons.extend(member.loss_percent.map(describe_loss));
        reasons.extend(member.maintenance.as_deref().map(describe_maintenance));
        let tags = match tags {
            Tags::Shown => pairs(&member.tags).join(","),
            Tags::Hidden => String::new(),
        };
        table.add_row([
            name.into(),
            addrs.join(" ").into(),
            colours::member_state(member),
            reasons.join("; ").into(),
            age(now.duration_since(member.since).unwrap_or_default()).into(),
            member.family.as_str().into(),
            member.rtt_us.map(milliseconds).unwrap_or_default().into(),
            tags.into(),
        ]);
    }
    render(table, &["TAGS", "REASON", "ADDRESS"])
}

/// Renders a table without its empty columns. If it is too wide for the terminal, the `movable`
/// columns go below their rows. A pipe gets one line for each row.
pub(super) fn render(table: Table, movable: &[&str]) -> String {
    let table = table.without_empty_columns();
    // `console` would ignore a terminal that knows only its width.
    match tcgetwinsize(std::io::stdout()) {
        Ok(size) if size.ws_col > 0 => table.fitted(size.ws_col.into(), movable).render(),
        _ => table.render(),
    }
}

fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Formats a round-trip time in milliseconds.
fn milliseconds(micros: u64) -> String {
    format!("{}.{:03} ms", micros / 1_000, micros % 1_000)
}

/// Formats an age using its two largest units, such as `1h 2m`.
pub(super) fn age(age: Duration) -> String {
    let text = humantime::format_duration(Duration::from_secs(age.as_secs())).to_string();
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Renders one row per service instance.
pub(super) fn service_table(rows: &[Instance], has_colours: bool) -> String {
    let titles =
        ["SERVICE", "NODE", "ADDRESS", "STATUS", "REASON", "VERSION", "WEIGHT", "TAGS", "METADATA"];
    if rows.is_empty() {
        return Table::new(has_colours, &["SERVICE", "NODE", "ADDRESS", "STATUS"]).render();
    }
    let has_weights = rows.iter().any(|row| row.service.weight != 1);
    let mut table = Table::new(has_colours, &titles);
    for row in rows {
        let Instance { member, service, .. } = row;
        let mut node = member.name.clone();
        if member.local {
            node += " (this node)";
        } else if member.busy {
            node += " (suspected, host responds)";
        } else if member.state == MemberState::Suspect {
            node += " (suspected)";
        } else if !member.state.is_up() {
            node += if service.status.accepts_requests() { " (last known)" } else { " (down)" };
        } else if let Some(reachability) = &member.reachability
            && reachability != Reachability::Unverified.as_str()
        {
            node += &format!(" ({reachability})");
        }
        let mut name = service.name.clone();
        if service.id != service.name {
            name += &format!(" ({})", service.id);
        }
        let weight = if has_weights { service.weight.to_string() } else { String::new() };
        table.add_row([
            name.into(),
            node.into(),
            addresses(row).into(),
            colours::state(status(service)),
            reasons(row).join("; ").into(),
            service.version.as_str().into(),
            weight.into(),
            service.tags.join(",").into(),
            pairs(&service.metadata).join(" ").into(),
        ]);
    }
    render(table, &["METADATA", "TAGS", "VERSION", "REASON", "ADDRESS"])
}

fn addresses(instance: &Instance) -> String {
    let Service { address, port, .. } = &instance.service;
    if instance.is_out_of_reach() {
        return format!("{address} (only on its host)");
    }
    // The service has a host name.
    if instance.addrs.is_empty() && !address.is_empty() && *port != 0 {
        return format!("{address}:{port}");
    }
    instance.addrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// Returns a service's status, or `slow` if it would otherwise be `running`.
fn status(service: &Service) -> &'static str {
    match service.status {
        ServiceStatus::Running if service.slow => "slow",
        status => status.as_str(),
    }
}

/// Explains an instance's status, and why it gets no requests although it runs.
fn reasons(row: &Instance) -> Vec<String> {
    let Instance { member, service, .. } = row;
    let mut reasons = Vec::new();
    if service.status != ServiceStatus::Running || service.slow {
        reasons.extend(service.reason.clone());
        reasons.extend(member.maintenance.as_deref().map(describe_maintenance));
    } else if service.unchecked {
        reasons.push("no check".to_owned());
    }
    if let Some(withheld) = &row.withheld
        && service.status.accepts_requests()
    {
        reasons.push(format!("gets no requests: {withheld}"));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use chisme::DownReason;
    use chisme::test_util::{MemberFixture, variants};

    use super::*;

    fn started(name: &str) -> Member {
        chisme::Member::started(name, 1).into()
    }

    #[test]
    fn table_has_line_per_member() {
        let json = r#"{"name":"n2@a","state":"down","addrs":["10.0.0.7:4747"],"family":"ipv4",
            "since":"2026-11-23T15:00:00Z","session":"1","local":false,"rtt_us":1250,
            "busy":false,"tags":{},"services":[]}"#;
        let down: Member = serde_json::from_str(json).expect("valid");
        let mut local = down.clone();
        local.name = "n1@a".to_owned();
        local.local = true;
        let mut busy = started("n3@a");
        busy.state = MemberState::Suspect;
        busy.busy = true;
        let now = humantime::parse_rfc3339("2026-11-23T16:02:03Z").expect("valid");
        let members = [local, down, busy];
        let text = member_table(&members, Tags::Hidden, now, false);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(lines[1].starts_with("n1@a (this node)") && lines[1].contains("1h 2m"), "{text}");
        assert!(lines[2].contains("10.0.0.7:4747") && lines[2].contains("down"), "{text}");
        assert!(lines[2].ends_with("1.250 ms") && lines[3].ends_with('-'), "{text}");
        assert!(lines[3].contains("  suspect, host responds  "), "{text}");
        assert!(
            !text.contains('\x1b')
                && member_table(&members, Tags::Hidden, now, true).contains('\x1b')
        );
    }

    #[test]
    fn table_has_reasons_only_while_a_member_is_down() {
        let mut members = ["n1@a", "n2@a"].map(started);
        let text = member_table(&members, Tags::Hidden, SystemTime::UNIX_EPOCH, false);
        assert!(!text.contains("REASON"), "{text}");
        members[1].state = MemberState::Down;
        let cause = variants::down_cause(DownReason::ProcessExited, Duration::ZERO);
        members[1].down_cause = Some((&cause).into());
        let text = member_table(&members, Tags::Hidden, SystemTime::UNIX_EPOCH, false);
        assert!(
            text.contains("STATE  REASON") && text.contains("down   the process exited"),
            "{text}"
        );
    }

    #[test]
    fn table_marks_suspected_members() {
        let mut member = chisme::Member::started("n1@a", 1);
        member.state = MemberState::Suspect;
        let mut rows = [chisme::Instance::new(member, chisme::Service::new("billing", 80)).into()];
        let shown = service_table(&rows, false);
        assert!(shown.contains("n1@a (suspected)  "), "{shown}");
        rows[0].member.busy = true;
        let shown = service_table(&rows, false);
        assert!(shown.contains("n1@a (suspected, host responds)  "), "{shown}");
    }
}
