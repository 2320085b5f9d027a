//! Describes the other members whose hosts look half-broken from this node.
//!
//! Every agent sees such a host. So that it raises one alert instead of one for each agent, its
//! problems are left out of the gauge `chisme_problems`, and have gauges that name the member.

use chisme::diagnostics::Warning;
use chisme::{Member, NodeName, Snapshot};

/// How many problems of each kind the status report spells out.
const MAX_DESCRIBED: usize = 5;

/// Returns the lossy members, each with the percentage of pings that it does not answer.
pub(super) fn lossy(snapshot: &Snapshot) -> impl Iterator<Item = (&Member, u8)> {
    snapshot.others().filter_map(|member| Some((member, member.loss_percent?)))
}

/// Returns the member that a warning is about and its number of returns, if it is flapping.
pub(super) const fn flapping(warning: &Warning) -> Option<(&NodeName, u32)> {
    match warning {
        Warning::Flapping { peer, returns, .. } => Some((peer, *returns)),
        _ => None,
    }
}

/// Describes the lossy and the flapping members, and says what to check.
pub(super) fn problems(snapshot: &Snapshot, warnings: &[Warning]) -> Vec<String> {
    let lossy = lossy(snapshot).map(|(member, percent)| describe_lossy(member, percent));
    let mut problems = shorten(lossy.collect(), "lossy");
    let flapping = warnings.iter().filter(|warning| flapping(warning).is_some());
    problems.extend(shorten(flapping.map(Warning::to_string).collect(), "flapping"));
    problems
}

fn describe_lossy(member: &Member, percent: u8) -> String {
    let name = &member.name;
    format!(
        "{name} is lossy: it leaves {percent}% of this node's pings unanswered, far more than the \
         other members do, so lookups prefer other instances. Check its host's cable, network card \
         and switch port, and whether its connection tracking table is full"
    )
}

/// Replaces the end of a long list by its length. `what` is the state that its members are in.
fn shorten(mut problems: Vec<String>, what: &str) -> Vec<String> {
    let total = problems.len();
    if total > MAX_DESCRIBED {
        problems.truncate(MAX_DESCRIBED);
        problems.push(format!(
            "{total} members are {what} in all: check a switch or link that they share"
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_ends_with_its_length() {
        let list = |length| shorten(vec!["one".to_owned(); length], "lossy");
        assert_eq!(list(5), ["one"; 5]);
        assert_eq!(list(300).len(), 6);
        assert!(list(300)[5].starts_with("300 members are lossy in all"));
    }
}
