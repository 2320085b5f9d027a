//! Runs key ownership without the rest of a node, which is fast enough for thousands of handovers.
//! After every input, all owners must know each other's claims.

use std::assert_matches;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::round::Round;
use super::sharding::Sharding;
use crate::types::NameHash;
use crate::wire::LeaseMessage;
use crate::{Claim, ClaimId, Grant, Instant, LeaseTime, OwnClaim, Record, Right, Service, Term};

const MAX_HOSTS: usize = 5;
const SHORT_LEASE: LeaseTime = LeaseTime(1_000);
const LONG_LEASE: LeaseTime = LeaseTime(2_000);

/// A link's longest delay in milliseconds, or `None` if the link is broken.
type Link = Option<u64>;
const BROKEN: Link = None;
const FAST: Link = Some(2);

/// Covers broken, slow and lossy links, restarts, unequal leases and clock drift.
#[test]
fn owners_know_each_other_under_random_faults() {
    let mut early_starts = 0;
    for seed in seeds() {
        let mut world = World::new(seed);
        world.loss = 0.1;
        for _ in 0..world.choose(&[3, 3, 4, MAX_HOSTS]) {
            let lease = world.choose(&[SHORT_LEASE, SHORT_LEASE, SHORT_LEASE, LONG_LEASE]);
            world.add_host(lease);
        }
        let longest_calm = world.rng.random_range(60..400);
        while world.millis < 30_000 {
            let calm = world.rng.random_range(0..longest_calm);
            world.run_for(calm);
            early_starts += usize::from(matches!(world.own_claim(0), Some(OwnClaim::Confirmed(_))));
            world.disturb();
        }
    }
    assert!(early_starts > 0 || seeds().count() == 1, "no run has used a receipt");
}

#[test]
fn newcomer_owns_keys_before_its_claim_has_settled() {
    let mut world = World::with_one_owner();
    world.claim(2);
    world.run_for(100);
    assert_matches!(world.own_claim(2), Some(OwnClaim::Confirmed(_)));
}

/// The only voter that the owner and the newcomer share has forgotten the owner's claim.
#[test]
fn restarted_voter_does_not_confirm_a_newcomer() {
    let [owner, voter, newcomer] = [0, 1, 2];
    let mut world = World::with_one_owner();
    world.set_link(owner, newcomer, BROKEN);
    world.run_for(2_000);

    world.set_link(owner, voter, BROKEN);
    world.restart(voter);
    world.claim(newcomer);
    world.run_for(500);
    assert_matches!(world.own_claim(owner), Some(OwnClaim::Settled(_)));
    assert_eq!(world.own_claim(newcomer), Some(OwnClaim::Settling));

    world.run_for(1_000);
    assert_matches!(world.own_claim(newcomer), Some(OwnClaim::Settled(_)));
}

#[test]
fn newcomer_waits_a_lease_for_an_owner_that_only_one_voter_lists() {
    let [owner, newcomer] = [0, 2];
    let mut world = World::with_one_owner();
    world.set_link(owner, newcomer, BROKEN);
    world.run_for(2_000);
    world.claim(newcomer);
    world.run_for(900);
    assert_eq!(world.own_claim(newcomer), Some(OwnClaim::Settling));
    world.run_for(400);
    assert_matches!(world.own_claim(newcomer), Some(OwnClaim::Settled(_)));
}

/// Returns the random seeds to run. `CHISME_SIM_SEED` selects one, or a range such as `0..999`.
#[allow(clippy::disallowed_methods, reason = "the variable only selects which runs to make")]
fn seeds() -> RangeInclusive<u64> {
    let Ok(text) = std::env::var("CHISME_SIM_SEED") else { return 0..=99 };
    let (first, last) = text.split_once("..").unwrap_or((&text, &text));
    first.parse().expect("a number")..=last.parse().expect("a number")
}

struct World {
    seed: u64,
    rng: ChaCha8Rng,
    /// The true time.
    millis: u64,
    /// The process on each host.
    processes: Vec<Process>,
    links: [[Link; MAX_HOSTS]; MAX_HOSTS],
    loss: f64,
    /// Datagrams by arrival time.
    in_flight: BTreeMap<u64, Vec<Datagram>>,
}

struct Process {
    name: NameHash,
    sharding: Sharding,
    lease: LeaseTime,
    started: u64,
    /// The rate of the process's clock.
    nanos_per_milli: u64,
    grant: Option<Grant>,
}

struct Datagram {
    from: NameHash,
    to: NameHash,
    lease: LeaseTime,
    message: LeaseMessage,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            rng: ChaCha8Rng::seed_from_u64(seed),
            millis: 0,
            processes: Vec::new(),
            links: [[FAST; MAX_HOSTS]; MAX_HOSTS],
            loss: 0.0,
            in_flight: BTreeMap::new(),
        }
    }

    /// Returns three hosts that vote. Only the first has a claim.
    fn with_one_owner() -> Self {
        let mut world = Self::new(0);
        for _ in 0..3 {
            world.add_host(SHORT_LEASE);
        }
        world.claim(0);
        world.run_for(2_000);
        world
    }

    fn add_host(&mut self, lease: LeaseTime) {
        let process = self.new_process(lease);
        self.processes.push(process);
    }

    /// Replaces a process with one of the same name.
    fn restart(&mut self, host: usize) {
        let Process { name, lease, .. } = self.processes[host];
        self.processes[host] = Process { name, ..self.new_process(lease) };
        // A node drops the datagrams for an earlier session.
        for datagrams in self.in_flight.values_mut() {
            datagrams.retain(|datagram| datagram.to != name);
        }
    }

    fn new_process(&mut self, lease: LeaseTime) -> Process {
        let claim_id = ClaimId(self.rng.random());
        Process {
            name: NameHash::from_bytes(self.rng.random()),
            sharding: Sharding::new("carts".into(), 0, claim_id, lease, Instant::default()),
            lease,
            started: self.millis,
            nanos_per_milli: self.choose(&[990_000, 1_010_000]),
            grant: None,
        }
    }

    fn claim(&mut self, host: usize) {
        let mut running = Record::default();
        running.services.insert(Service::new("carts", 80));
        self.input(host, |sharding, round| sharding.update_claim(&running, round));
    }

    fn set_link(&mut self, one: usize, other: usize, link: Link) {
        self.links[one][other] = link;
        self.links[other][one] = link;
    }

    fn disturb(&mut self) {
        let host = self.rng.random_range(0..self.processes.len());
        let other = self.rng.random_range(0..self.processes.len());
        let link = self.choose(&[BROKEN, BROKEN, BROKEN, FAST, FAST, FAST, Some(100), Some(1_500)]);
        match self.rng.random_range(0..32) {
            0 => self.restart(host),
            1 => self.processes[host] = self.new_process(self.processes[host].lease),
            2..4 => self.links[host][other] = link,
            4..10 => self.set_link(host, other, link),
            10..16 => self.input(host, Sharding::release_claim),
            _ => self.claim(host),
        }
    }

    fn choose<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.rng).expect("there are values")
    }

    fn run_for(&mut self, millis: u64) {
        for _ in 0..millis {
            self.millis += 1;
            for datagram in self.in_flight.remove(&self.millis).unwrap_or_default() {
                if let Some(host) = self.processes.iter().position(|one| one.name == datagram.to) {
                    self.input(host, |sharding, round| deliver(datagram, sharding, round));
                }
            }
            // Each process gets a command every 20 ms on average, which also stands for its timer.
            let host = self.rng.random_range(0..20);
            if host < self.processes.len() {
                self.input(host, |sharding, round| sharding.campaign(round));
            }
        }
    }

    /// Runs one input as `Candidacy::run` does, and checks the owners.
    fn input(&mut self, host: usize, input: impl FnOnce(&mut Sharding, &mut Round<'_>)) {
        let voters: Vec<NameHash> = self.processes.iter().map(|one| one.name).collect();
        let process = &mut self.processes[host];
        let now = process.clock(self.millis);
        let mut round = Round {
            now,
            unix_millis: 0,
            max_term: Term::MAX,
            lease: process.lease,
            is_voting: now - process.clock(process.started) >= process.lease.length(),
            may_claim: true,
            voters: &voters,
            majority: voters.len() / 2 + 1,
            rng: &mut self.rng,
            outbox: VecDeque::new(),
            handover: None,
        };
        input(&mut process.sharding, &mut round);
        process.sharding.step(&mut round);
        while let Some((to, message)) = round.outbox.pop_front() {
            let Some(target) = voters.iter().position(|name| *name == to) else { continue };
            let datagram = Datagram { from: process.name, to, lease: process.lease, message };
            if target == host {
                deliver(datagram, &mut process.sharding, &mut round);
            } else if let Some(longest_delay) = self.links[host][target]
                && !round.rng.random_bool(self.loss)
            {
                let arrival = self.millis + round.rng.random_range(1..=longest_delay);
                self.in_flight.entry(arrival).or_default().push(datagram);
            }
        }
        process.grant = process.sharding.grant(&round);
        self.check_owners();
    }

    fn check_owners(&self) {
        let mut owners = Vec::new();
        for process in &self.processes {
            let Some((known, own)) = process.right(self.millis) else { continue };
            owners.extend(own.in_force().map(|id| (id, known)));
        }
        for (id, _) in &owners {
            for (_, known) in &owners {
                assert!(
                    known.iter().any(|claim| claim.id == *id),
                    "an owner is unaware of another after {} ms; again: CHISME_SIM_SEED={} cargo test -p chisme-proto handover",
                    self.millis,
                    self.seed
                );
            }
        }
    }

    fn own_claim(&self, host: usize) -> Option<OwnClaim> {
        self.processes[host].right(self.millis).map(|(_, own)| own)
    }
}

impl Process {
    const fn clock(&self, millis: u64) -> Instant {
        Instant::from_nanos(millis * self.nanos_per_milli)
    }

    /// Returns the claims that the process knows, and its own, unless its grant has expired.
    fn right(&self, millis: u64) -> Option<(&[Claim], OwnClaim)> {
        let grant = self.grant.as_ref().filter(|grant| self.clock(millis) < grant.until)?;
        let Right::AssignKeys { claims, own } = &grant.right else { return None };
        Some((claims, *own))
    }
}

fn deliver(datagram: Datagram, sharding: &mut Sharding, round: &mut Round<'_>) {
    let lease = datagram.lease.min(round.lease);
    match datagram.message {
        LeaseMessage::RosterRequest(request) => {
            for page in sharding.handle_request(request, lease, round) {
                round.send(datagram.from, LeaseMessage::RosterPage(page));
            }
        }
        LeaseMessage::RosterPage(page) => sharding.handle_page(datagram.from, page, lease),
        LeaseMessage::ReleaseClaim(id) => sharding.handle_release(id, round),
        message => unreachable!("only elections send {message:?}"),
    }
}
