//! Renders the member and service tables for `members`, `services`, `instances` and `watch`.

use std::time::{Duration, SystemTime};

use chisme::internal::MemberExt;
use chisme::{Instance, Member, MemberState};
use chisme_terminal::Table;

use super::colours;

/// Whether the member table has a TAGS column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tags {
    Shown,
    Hidden,
}

/// Renders one row per member. The REASON column appears only if a member is down.
pub(super) fn member_table(
    members: &[Member],
    tags: Tags,
    now: SystemTime,
    has_colours: bool,
) -> String {
    let mut titles = vec!["NAME", "ADDRESS", "STATE", "SINCE", "FAMILY", "RTT"];
    if tags == Tags::Shown {
        titles.push("TAGS");
    }
    let has_reasons = members.iter().any(|member| member.down_cause.is_some());
    if has_reasons {
        titles.push("REASON");
    }
    let mut table = Table::new(has_colours, &titles);
    for member in members {
        let name = if member.is_local {
            format!("{} (this node)", member.name)
        } else {
            member.name.to_string()
        };
        let addrs: Vec<String> = member.addrs().map(|addr| addr.to_string()).collect();
        let rtt = match member.rtt() {
            Some(rtt) => milliseconds(rtt),
            None => String::new(),
        };
        let mut row = vec![
            name.into(),
            or_dash(addrs.join(" ")).into(),
            colours::member_state(member),
            age(now.duration_since(member.since).unwrap_or_default()).into(),
            member.family().into(),
            or_dash(rtt).into(),
        ];
        if tags == Tags::Shown {
            row.push(or_dash(pairs(member.tags()).join(",")).into());
        }
        match &member.down_cause {
            Some(cause) => row.push(cause.to_string().into()),
            None if has_reasons => row.push("-".into()),
            None => {}
        }
        table.add_row(row);
    }
    table.render()
}

fn pairs(tags: &chisme::Tags) -> Vec<String> {
    tags.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Replaces an empty cell with a dash so that scripts can split rows on whitespace.
pub(super) fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Formats a round-trip time in milliseconds.
fn milliseconds(rtt: Duration) -> String {
    let micros = rtt.as_micros();
    format!("{}.{:03} ms", micros / 1_000, micros % 1_000)
}

/// Formats an age using its two largest units, such as `1h 2m`.
pub(super) fn age(age: Duration) -> String {
    let text = humantime::format_duration(Duration::from_secs(age.as_secs())).to_string();
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Renders one row per service instance.
pub(super) fn service_table(instances: &[Instance], has_colours: bool) -> String {
    let titles = ["SERVICE", "NODE", "ADDRESS", "STATUS", "VERSION", "WEIGHT", "TAGS", "METADATA"];
    let mut table = Table::new(has_colours, &titles);
    for instance in instances {
        let Instance { member, service, .. } = instance;
        let mut node = member.name.to_string();
        if member.is_local {
            node += " (this node)";
        } else if member.is_busy {
            node += " (suspected, busy)";
        } else if member.state == MemberState::Suspect {
            node += " (suspected)";
        } else if !member.state.is_up() {
            node += if service.status().accepts_requests() { " (last known)" } else { " (down)" };
        } else if member.is_in_doubt() {
            node += &format!(" ({})", member.reachability);
        }
        let mut addrs: Vec<String> = instance.addrs().map(|addr| addr.to_string()).collect();
        if addrs.is_empty() {
            addrs.extend(instance.authority());
        }
        if member.is_out_of_reach(service) {
            addrs.push(format!("{} (only on its host)", service.address().unwrap_or_default()));
        }
        let mut name = service.name().to_owned();
        if service.id() != service.name() {
            name += &format!(" ({})", service.id());
        }
        table.add_row([
            name.into(),
            node.into(),
            or_dash(addrs.join(" ")).into(),
            colours::state(service.status().as_str()),
            or_dash(service.version().unwrap_or_default().to_owned()).into(),
            service.weight().to_string().into(),
            or_dash(service.tags().join(",")).into(),
            or_dash(pairs(service.metadata()).join(" ")).into(),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use chisme::internal::InstanceExt;
    use chisme::{DownReason, Service};

    use super::*;

    #[test]
    fn table_has_line_per_member() {
        let json = r#"{"name":"n2@a","state":"down","addrs":["10.0.0.7:4747"],"family":"ipv4",
            "since":"2026-11-23T15:00:00Z","session":"1","local":false,"rtt_us":1250}"#;
        let down: crate::api::json::Member = serde_json::from_str(json).expect("well-formed");
        let down = Member::try_from(down).expect("valid");
        let mut local = down.clone();
        local.name = "n1@a".parse().expect("valid");
        local.is_local = true;
        let mut busy = Member::started("n3@a", 1);
        busy.state = MemberState::Suspect;
        busy.is_busy = true;
        let now = humantime::parse_rfc3339("2026-11-23T16:02:03Z").expect("valid");
        let members = [local, down, busy];
        let text = member_table(&members, Tags::Hidden, now, false);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(lines[1].starts_with("n1@a (this node)") && lines[1].contains("1h 2m"), "{text}");
        assert!(lines[2].contains("10.0.0.7:4747") && lines[2].contains("down"), "{text}");
        assert!(lines[2].ends_with("1.250 ms") && lines[3].ends_with('-'), "{text}");
        assert!(lines[3].contains("  suspect, busy  "), "{text}");
        assert!(
            !text.contains('\x1b')
                && member_table(&members, Tags::Hidden, now, true).contains('\x1b')
        );
    }

    #[test]
    fn table_has_reasons_only_while_a_member_is_down() {
        let mut members = ["n1@a", "n2@a"].map(|name| Member::started(name, 1));
        let text = member_table(&members, Tags::Hidden, SystemTime::UNIX_EPOCH, false);
        assert!(text.lines().next().is_some_and(|titles| titles.ends_with("RTT")), "{text}");
        members[1].state = MemberState::Down;
        members[1].down_cause =
            Some(chisme_proto::variants::down_cause(DownReason::ProcessExited, Duration::ZERO));
        let text = member_table(&members, Tags::Hidden, SystemTime::UNIX_EPOCH, false);
        let column = text.find("REASON").expect("a title");
        let cells: Vec<&str> = text.lines().map(|line| &line[column..]).collect();
        assert_eq!(cells, ["REASON", "-", "the process exited"]);
    }

    #[test]
    fn table_marks_suspected_members() {
        let mut member = Member::started("n1@a", 1);
        member.state = MemberState::Suspect;
        let mut instance = Instance::new(member, Service::new("billing", 80));
        let shown = service_table(std::slice::from_ref(&instance), false);
        assert!(shown.contains("n1@a (suspected)  "), "{shown}");
        std::sync::Arc::make_mut(&mut instance.member).is_busy = true;
        let shown = service_table(&[instance], false);
        assert!(shown.contains("n1@a (suspected, busy)  "), "{shown}");
    }
}
