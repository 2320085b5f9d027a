//! Starts a cluster of agents and checks their membership views.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::time::{Duration, Instant};

use super::wait::{DEADLINE, until};
use super::{Agent, Dns, Net, Spec};

/// The DNS name that the agents use as their seed.
pub(crate) const NAME: &str = "cluster.test";

/// The agents `n1`, `n2`, ... of one cluster.
pub(crate) struct Cluster {
    agents: Vec<Agent>,
}

impl Cluster {
    /// Starts one agent on each host from 1 to `n`. Their only seed is [`NAME`], which resolves to
    /// all `n` hosts.
    pub(crate) fn from_dns(net: &Net, dns: &Dns, n: u8) -> Self {
        Self::publish(net, dns, &(1..=n).collect::<Vec<_>>());
        Self { agents: (1..=n).map(|number| Self::spec(net, dns, number).start()).collect() }
    }

    /// Like [`from_dns`](Self::from_dns), but also waits until all agents see each other.
    #[track_caller]
    pub(crate) fn complete_from_dns(net: &Net, dns: &Dns, n: u8) -> Self {
        let mut cluster = Self::from_dns(net, dns, n);
        cluster.expect_complete();
        cluster
    }

    /// Returns the spec for the agent on host `number`.
    pub(crate) fn spec(net: &Net, dns: &Dns, number: u8) -> Spec {
        let host = net.host(number);
        Spec::named(&format!("n{number}")).on(host).dns(dns).seeds(&[NAME])
    }

    /// Makes [`NAME`] resolve to the addresses of the given hosts.
    pub(crate) fn publish(net: &Net, dns: &Dns, numbers: &[u8]) {
        let addresses: Vec<_> = numbers.iter().map(|&number| net.host(number).ip()).collect();
        dns.publish(&[(NAME, &addresses)]);
    }

    /// Wraps agents that are already running.
    pub(crate) const fn of(agents: Vec<Agent>) -> Self {
        Self { agents }
    }

    /// Waits until all agents are ready and see each other, with no extra members.
    #[track_caller]
    pub(crate) fn expect_complete(&mut self) {
        for agent in &mut self.agents {
            agent.expect_ready();
        }
        let names = self.names();
        self.expect_views(&names);
    }

    /// Waits until the agents in `names` simultaneously see each other and no other members.
    #[track_caller]
    pub(crate) fn expect_views(&self, names: &BTreeSet<String>) {
        let end = Instant::now() + DEADLINE;
        loop {
            let mut wrong = Vec::new();
            for agent in &self.agents {
                let mut others = names.clone();
                if !others.remove(&agent.name) {
                    continue;
                }
                let view = agent.view();
                if view != others {
                    wrong.push((&agent.name, view));
                }
            }
            if wrong.is_empty() {
                return;
            }
            assert!(
                Instant::now() < end,
                "after {DEADLINE:?} not all of {names:?} see each other; wrong views: {wrong:?}"
            );
            std::thread::park_timeout(Duration::from_millis(20));
        }
    }

    /// Waits until every agent except `peer` has reported `event` for `peer` since `marks`.
    #[track_caller]
    pub(crate) fn expect_all(&self, event: &str, peer: &str, marks: &Marks) {
        for (agent, &mark) in self.agents.iter().zip(&marks.0) {
            if agent.name == peer {
                continue;
            }
            let what = format!("{} prints {event} {peer}", agent.name);
            until(&what, || agent.when(event, peer, mark).is_some());
        }
    }

    /// Waits until all other agents report that `peer` is down.
    ///
    /// Also asserts that no agent reported `peer` as `busy`. That event would mean that a host
    /// probe was answered, which delays detection.
    #[track_caller]
    pub(crate) fn expect_dead_host(&self, peer: &str, marks: &Marks) {
        self.expect_all("down", peer, marks);
        for (agent, &mark) in self.agents.iter().zip(&marks.0) {
            assert_eq!(agent.when("busy", peer, mark), None, "{} calls {peer} busy", agent.name);
        }
    }

    /// Returns each agent's current position in its event stream.
    pub(crate) fn marks(&self) -> Marks {
        Marks(self.agents.iter().map(Agent::mark).collect())
    }

    /// Returns each agent's events since `marks`, excluding suspicions.
    pub(crate) fn changes_since(&self, marks: &Marks) -> Vec<(String, Vec<String>)> {
        let mut changes = Vec::new();
        for (agent, &mark) in self.agents.iter().zip(&marks.0) {
            changes.push((agent.name.clone(), agent.since_without_suspicions(mark)));
        }
        changes
    }

    /// Returns `true` if there have been no events since `marks`, other than suspicions.
    pub(crate) fn is_unchanged_since(&self, marks: &Marks) -> bool {
        self.changes_since(marks).iter().all(|(_, changes)| changes.is_empty())
    }

    /// Returns the names of all agents.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.agents.iter().map(|agent| agent.name.clone()).collect()
    }

    /// Returns the names of all agents except `name`.
    pub(crate) fn names_without(&self, name: &str) -> BTreeSet<String> {
        let mut names = self.names();
        names.remove(name);
        names
    }

    pub(crate) fn agents(&self) -> &[Agent] {
        &self.agents
    }

    pub(crate) const fn agents_mut(&mut self) -> &mut Vec<Agent> {
        &mut self.agents
    }

    /// Starts an agent from `spec` in place of agent `number`.
    pub(crate) fn replace(&mut self, number: usize, spec: &Spec) {
        self[number] = spec.start();
    }
}

impl Index<usize> for Cluster {
    type Output = Agent;

    /// Returns agent `n{number}`. Numbering starts at 1.
    fn index(&self, number: usize) -> &Agent {
        &self.agents[number - 1]
    }
}

impl IndexMut<usize> for Cluster {
    fn index_mut(&mut self, number: usize) -> &mut Agent {
        &mut self.agents[number - 1]
    }
}

/// A saved position in each agent's event stream.
pub(crate) struct Marks(Vec<usize>);
