//! The known causes of false Downs. A random scenario without any of them must have none.

use std::time::Duration;

use crate::conditions::Link;
use crate::scenario::{Fault, Group, Partition, Scenario, SubnetChange, TimedFault};

/// The highest packet loss that excuses no false Down.
const MAX_LOSS: f64 = 0.5;

/// How long the suspicions from a fault may outlast it.
const AFTERMATH: Duration = Duration::from_secs(10);

/// Returns whether `scenario` has a known cause of false Downs.
pub(super) fn have_known_cause(scenario: &Scenario) -> bool {
    // No peer can probe the host of a member behind a NAT.
    if scenario.subnets.iter().any(|subnet| subnet.nat.is_some()) {
        return true;
    }
    for timed in &scenario.faults {
        if is_cause(&timed.fault) {
            return true;
        }
        // The second fault may hit the only relay between two members.
        let mut others = scenario.faults.iter().filter(|other| !std::ptr::eq(*other, timed));
        if is_partial_partition(&timed.fault) && others.any(|other| disturbs(other, timed)) {
            return true;
        }
    }
    false
}

/// Returns whether `other` affects links or processes during `partition`, or just before or after.
fn disturbs(other: &TimedFault, partition: &TimedFault) -> bool {
    let is_harmless =
        matches!(other.fault, Fault::Message { .. } | Fault::Record { .. } | Fault::Dns { .. });
    !is_harmless && !is_over_before(other, partition) && !is_over_before(partition, other)
}

fn is_over_before(first: &TimedFault, second: &TimedFault) -> bool {
    first.lasts.is_some_and(|lasts| first.at + lasts + AFTERMATH < second.at)
}

fn is_partial_partition(fault: &Fault) -> bool {
    match fault {
        Fault::Partition(Partition::Bridge(_) | Partition::Between(..) | Partition::Majorities) => {
            true
        }
        Fault::Subnet { change, .. } => !matches!(change, SubnetChange::Attach),
        Fault::Link { from, to, link, .. } => {
            link.clog && *from != Group::all() && *to != Group::all()
        }
        _ => false,
    }
}

fn is_cause(fault: &Fault) -> bool {
    match fault {
        // The loser of a name conflict is reported down while it runs.
        Fault::DuplicateName(_) => true,
        // A process whose clock is behind renews its session, which looks like a second restart.
        Fault::Restart { clock, .. } => clock.is_some_and(|step| step < 0),
        // Nodes that move together cannot reach each other until a third node helps them.
        Fault::ChangeAddress(_) => true,
        // Overload.
        Fault::Slow { .. } | Fault::SmallBuffer { .. } => true,
        Fault::Link { link, .. } => link.bandwidth.is_some() || highest_loss(link) > MAX_LOSS,
        _ => false,
    }
}

fn highest_loss(link: &Link) -> f64 {
    let in_bursts = link.burst.map_or(0.0, |burst| burst.loss);
    link.loss.unwrap_or(0.0).max(in_bursts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_known_causes_excuse_false_downs() {
        for (faults, is_excused) in [
            ("{ partition.off = 'half' }, { freeze = 'node[1]' }, { kill = 'node[2]' }", false),
            ("{ partition.bridge = 'node[0]' }, { message.nodes = 'all' }", false),
            ("{ partition.bridge = 'node[0]' }, { freeze = 'node[1]' }", true),
            ("{ for = '5s', partition.bridge = 'node[0]' }, { at = '20s', kill = 'half' }", false),
            ("{ link = { from = 'all', to = 'all', is.loss = 0.5 } }", false),
            ("{ link = { from = 'all', to = 'all', is.loss = 0.51 } }", true),
            ("{ restart = { nodes = 'node[1]', clock = 5 } }", false),
            ("{ restart = { nodes = 'node[1]', clock = -5 } }", true),
        ] {
            let text = format!("nodes.count = 6\nfault = [{faults}]");
            let scenario = Scenario::parse("test", &text).expect("a valid scenario");
            assert_eq!(have_known_cause(&scenario), is_excused, "{faults}");
        }
    }
}
