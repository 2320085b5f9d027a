//! The simulated DNS. It returns correct answers unless a fault changes them.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Contact, Input, Instant};

use super::World;
use super::host::WrongDns;
use super::network::NOBODY;
use super::topology::Topology;
use crate::conditions::Answer;
use crate::{millis, secs};

/// The interval at which a flapping DNS server alternates between empty and correct answers.
const FLAP_PERIOD_NANOS: u64 = 5_000_000_000;

/// The latency of a normal lookup. An unanswered lookup takes `LOOKUP_TIMEOUT` instead.
const LOOKUP_TIME: Duration = millis(5);
const LOOKUP_TIMEOUT: Duration = secs(5);

impl World {
    /// Returns how long a lookup takes on a machine, successful or not.
    pub(super) fn lookup_time(&self, index: usize) -> Duration {
        match &self.hosts[index].wrong_dns {
            Some(WrongDns { answer: Answer::Timeout, .. }) => LOOKUP_TIMEOUT,
            _ => LOOKUP_TIME,
        }
    }

    /// Starts a DNS fault on a machine. `addresses` is the number of addresses returned for
    /// `Answer::Partial`, and `peers` lists the machines that may be returned for
    /// `Answer::Disjoint`.
    pub(crate) fn begin_dns_fault(
        &mut self,
        index: usize,
        answer: Answer,
        addresses: usize,
        peers: Vec<usize>,
    ) {
        let before = self.true_addresses(index).into_iter().map(|(_, addr)| addr).collect();
        let wrong = WrongDns { answer, addresses, peers, before, wrong_answers: 0, lookups: 0 };
        self.hosts[index].wrong_dns = Some(wrong);
    }

    /// Ends the DNS fault on a machine. Returns the number of wrong answers.
    pub(crate) fn end_dns_fault(&mut self, index: usize) -> u64 {
        self.hosts[index].wrong_dns.take().map_or(0, |wrong| wrong.wrong_answers)
    }

    /// Resolves a machine's seeds. If the lookup fails, this falls back to the last good answer, as
    /// the production seed sources do.
    pub(super) fn resolve_seeds(&mut self, index: usize) -> Input<'static> {
        let truth = self.true_addresses(index);
        let now = self.now;
        let host = &mut self.hosts[index];
        let answer = match &mut host.wrong_dns {
            None => truth.into_iter().map(|(_, addr)| addr).collect(),
            Some(wrong) => wrong.next_answer(&truth, now),
        };
        if !answer.is_empty() {
            host.good_seeds = answer;
        }
        let good = host.good_seeds.iter();
        let contacts = good.map(|&addr| Contact::from(addr)).collect();
        match &host.wrong_dns {
            Some(WrongDns { answer: Answer::Timeout, .. }) => Input::SeedsUnanswered(contacts),
            _ => Input::SeedsResolved(contacts),
        }
    }

    /// Returns the correct answer to a machine's seed lookup, as pairs of machine index and
    /// address.
    fn true_addresses(&self, index: usize) -> Vec<(usize, SocketAddr)> {
        let labels = self.hosts[index].setup.seeds.as_ref().unwrap_or(&self.seeds);
        if let Some(addr) = self.topology.as_ref().and_then(Topology::virtual_address) {
            return vec![(NOBODY, addr)];
        }
        let machines = labels.iter().filter_map(|label| self.labels.get(label).copied());
        machines
            .flat_map(|machine| {
                self.hosts[machine].setup.addresses.iter().map(move |&addr| (machine, addr))
            })
            .collect()
    }
}

impl WrongDns {
    /// Returns the next answer. `truth` contains the seed machines and their current addresses.
    fn next_answer(&mut self, truth: &[(usize, SocketAddr)], now: Instant) -> Vec<SocketAddr> {
        let right: Vec<SocketAddr> = truth.iter().map(|&(_, addr)| addr).collect();
        self.lookups += 1;
        let answer = match self.answer {
            Answer::Empty | Answer::NoSuchName | Answer::Timeout => Vec::new(),
            Answer::Stale => self.before.clone(),
            Answer::Partial => {
                let first = self.lookups * self.addresses % right.len().max(1);
                let turn = right.iter().cycle().skip(first);
                turn.take(self.addresses.min(right.len())).copied().collect()
            }
            Answer::Disjoint => {
                let near = truth.iter().filter(|(machine, _)| self.peers.contains(machine));
                near.map(|&(_, addr)| addr).collect()
            }
            Answer::Flapping if (now.as_nanos() / FLAP_PERIOD_NANOS).is_multiple_of(2) => {
                Vec::new()
            }
            Answer::Flapping => right.clone(),
        };
        self.wrong_answers += u64::from(answer != right);
        answer
    }
}
