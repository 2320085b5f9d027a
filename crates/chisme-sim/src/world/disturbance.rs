//! Tracks impaired machines and links, to distinguish expected Down events from false positives.
//!
//! Faults record their disturbances here and observers query them. Machines are identified by
//! index.

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_proto::Instant;

/// The grace period after a disturbance ends, during which a `Down` event does not count as a false
/// positive. It is long enough for the outcome of a failed probe to reach every node in a
/// 1,000-member cluster.
pub(crate) const GRACE: Duration = Duration::from_secs(20);

/// A condition that can justify declaring a running member down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Disturbance {
    /// Machines that are frozen, stalled or slow.
    Impaired(Vec<usize>),
    /// Datagrams sent from `from` to `to` are either lost or severely delayed.
    Apart { from: Vec<usize>, to: Vec<usize> },
    /// The links from `from` to `to` are degraded. The smaller of the two groups counts as
    /// impaired, unless it is the whole cluster. `all` is the cluster size.
    Links { from: Vec<usize>, to: Vec<usize>, all: usize },
}

/// A handle for ending a disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DisturbanceId(usize);

#[derive(Clone, Copy, Debug)]
struct Span {
    from: Instant,
    until: Option<Instant>,
}

impl Span {
    fn touches(&self, since: Instant, now: Instant) -> bool {
        self.from <= now && self.until.is_none_or(|until| until >= since)
    }

    fn continues_after(&self, now: Instant) -> bool {
        self.from <= now && self.until.is_none_or(|until| until > now)
    }
}

#[derive(Debug)]
struct Entry {
    span: Span,
    /// The machines that `from` cannot reach, sorted. Only used for [`Disturbance::Apart`].
    unreached: Vec<usize>,
}

/// All disturbances of a run.
#[derive(Debug, Default)]
pub(crate) struct Disturbances {
    entries: Vec<Entry>,
    /// For each machine, the indices of the entries that impair it. `silencing` likewise lists the
    /// entries that block its outgoing datagrams.
    impairing: Vec<Vec<usize>>,
    silencing: Vec<Vec<usize>>,
    ever_disturbed: BTreeSet<usize>,
}

impl Disturbances {
    pub(crate) fn begin(&mut self, disturbance: Disturbance, at: Instant) -> DisturbanceId {
        let id = self.entries.len();
        let mut disturbed = Vec::new();
        let mut unreached = Vec::new();
        match disturbance {
            Disturbance::Impaired(nodes) => {
                add_to_each(&mut self.impairing, &nodes, id);
                disturbed = nodes;
            }
            Disturbance::Apart { from, to } => {
                add_to_each(&mut self.silencing, &from, id);
                disturbed = smaller(&from, &to);
                unreached = to;
            }
            Disturbance::Links { from, to, all } => {
                let smaller = smaller(&from, &to);
                if smaller.len() < all {
                    add_to_each(&mut self.impairing, &smaller, id);
                    disturbed = smaller;
                }
            }
        }
        self.ever_disturbed.extend(disturbed);
        self.entries
            .push(Entry { span: Span { from: at, until: None }, unreached: sorted(unreached) });
        DisturbanceId(id)
    }

    pub(crate) fn end(&mut self, id: DisturbanceId, at: Instant) {
        self.entries[id.0].span.until.get_or_insert(at);
    }

    /// Marks a machine as disturbed by a one-off event, such as a process exit or a leave.
    pub(crate) fn mark_disturbed(&mut self, node: usize) {
        self.ever_disturbed.insert(node);
    }

    /// Returns whether a machine was ever disturbed.
    pub(crate) fn was_disturbed(&self, node: usize) -> bool {
        self.ever_disturbed.contains(&node)
    }

    /// Returns whether a machine was impaired at any time from `since` to `now`.
    pub(crate) fn was_impaired(&self, node: usize, since: Instant, now: Instant) -> bool {
        let ids = self.impairing.get(node).map_or(&[][..], Vec::as_slice);
        ids.iter().any(|&id| self.entries[id].span.touches(since, now))
    }

    /// Returns whether datagrams from `from` to `to` were blocked at any time from `since` to
    /// `now`.
    pub(crate) fn was_silenced(
        &self,
        from: usize,
        to: usize,
        since: Instant,
        now: Instant,
    ) -> bool {
        let ids = self.silencing.get(from).map_or(&[][..], Vec::as_slice);
        ids.iter().any(|&id| {
            let entry = &self.entries[id];
            entry.span.touches(since, now) && entry.unreached.binary_search(&to).is_ok()
        })
    }

    /// Returns whether `observer` is justified in declaring the running `subject` down: within the
    /// grace period, either machine was impaired, or the link between them was blocked in either
    /// direction.
    pub(crate) fn is_excused(&self, observer: usize, subject: usize, now: Instant) -> bool {
        let since = grace_start(now);
        self.was_impaired(observer, since, now)
            || self.was_impaired(subject, since, now)
            || self.was_silenced(observer, subject, since, now)
            || self.was_silenced(subject, observer, since, now)
    }

    /// Returns whether any disturbance continues after `now`.
    pub(crate) fn continue_after(&self, now: Instant) -> bool {
        self.entries.iter().any(|entry| entry.span.continues_after(now))
    }
}

/// Appends `disturbance` to the list of each machine in `machines`.
fn add_to_each(lists: &mut Vec<Vec<usize>>, machines: &[usize], disturbance: usize) {
    for &machine in machines {
        if lists.len() <= machine {
            lists.resize(machine + 1, Vec::new());
        }
        lists[machine].push(disturbance);
    }
}

/// Returns the start of the grace period that ends at `now`.
pub(crate) fn grace_start(now: Instant) -> Instant {
    let grace = u64::try_from(GRACE.as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos(now.as_nanos().saturating_sub(grace))
}

/// Returns the smaller of two groups, which counts as the disturbed one. Returns both if their
/// sizes are equal.
fn smaller(from: &[usize], to: &[usize]) -> Vec<usize> {
    match from.len().cmp(&to.len()) {
        std::cmp::Ordering::Less => from.to_vec(),
        std::cmp::Ordering::Greater => to.to_vec(),
        std::cmp::Ordering::Equal => [from, to].concat(),
    }
}

fn sorted(mut nodes: Vec<usize>) -> Vec<usize> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn cut_excuses_pairs_until_grace_ends() {
        let mut all = Disturbances::default();
        let cut = all.begin(Disturbance::Apart { from: vec![0], to: vec![1, 2, 3] }, at(10));
        all.end(cut, at(30));
        assert!(!all.is_excused(0, 2, at(9)));
        assert!(all.is_excused(0, 2, at(10)));
        assert!(all.is_excused(2, 0, at(50)));
        assert!(!all.is_excused(2, 0, at(51)));
        assert!(!all.is_excused(1, 2, at(20)), "both on the same side");
        assert!(all.was_disturbed(0) && !all.was_disturbed(1), "the smaller side");
        assert!(all.continue_after(at(20)) && !all.continue_after(at(30)));
    }

    #[test]
    fn impaired_machine_excuses_both_directions() {
        let mut all = Disturbances::default();
        all.begin(Disturbance::Impaired(vec![3]), at(10));
        assert!(all.is_excused(3, 1, at(500)));
        assert!(all.is_excused(1, 3, at(500)));
        assert!(!all.is_excused(1, 2, at(500)));
    }

    #[test]
    fn bad_links_never_disturb_all_machines() {
        let mut all = Disturbances::default();
        let everybody = vec![0, 1, 2, 3];
        all.begin(
            Disturbance::Links { from: everybody.clone(), to: everybody.clone(), all: 4 },
            at(0),
        );
        assert!(!all.is_excused(0, 1, at(5)));
        all.begin(Disturbance::Links { from: everybody, to: vec![2], all: 4 }, at(0));
        assert!(all.is_excused(0, 2, at(5)));
        assert!(!all.is_excused(0, 1, at(5)));
        assert!(all.was_disturbed(2) && !all.was_disturbed(1));
    }
}
