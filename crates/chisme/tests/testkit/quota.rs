//! Tests the `quota` example under turmoil. Clients send requests during a fault, and verify the
//! results afterwards. Each simulation runs twice to check determinism.
//!
//! Each fault runs with one random seed, and with 100 in `.ci/nightly testkit`.

#[expect(dead_code, reason = "the tests do not call `main`")]
#[path = "../../examples/quota.rs"]
mod service;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme::testing::Host;
use chisme_sim::{millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::sleep;
use turmoil::{Protocol, Sim};

use self::service::Database;
use crate::{HOSTS, node};

const PORT: u16 = 8080;
const CLIENTS: [&str; 3] = ["first", "second", "operator"];
const KEYS: u32 = 10;

const FAULT_BEGINS: Duration = secs(8);
const FAULT_ENDS: Duration = secs(20);
const LOAD_ENDS: Duration = secs(24);
const CHECK_BEGINS: Duration = secs(40);

/// The fault to inject. Every fault affects host `a`, whose name sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Split,
    OneWay,
    OneLink,
    Loss,
    Crash,
    Leave,
}

/// The results observed by the clients.
#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    confirmed: u64,
    /// The number of failed increments, which may or may not have been applied.
    failed: u64,
    counted: u64,
    /// The expected limit for each key whose last update was confirmed.
    limits: BTreeMap<u32, u32>,
    stale: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
struct Run {
    seen: Seen,
    /// The instances that ran the billing job, in order.
    billers: Vec<String>,
    /// A hash of all datagrams and their timing, for the determinism check.
    traffic: u64,
}

async fn call(host: &str, request: &str) -> anyhow::Result<String> {
    service::call((turmoil::lookup(host), PORT).into(), request).await
}

/// Sends requests to random instances to increment counters and read limits.
async fn count(seen: Rc<RefCell<Seen>>, mut rng: ChaCha8Rng) -> turmoil::Result {
    sleep(secs(3)).await;
    while turmoil::elapsed() < LOAD_ENDS {
        let host = HOSTS.choose(&mut rng).expect("there are five");
        let key = rng.random_range(0..KEYS);
        match call(host, &format!("INC k{key}")).await {
            Ok(_) => seen.borrow_mut().confirmed += 1,
            Err(_) => seen.borrow_mut().failed += 1,
        }
        _ = call(host, &format!("LIMIT k{key}")).await;
    }
    Ok(())
}

/// Changes limits while the load runs, then reads back all counts and limits.
async fn change_and_check(seen: Rc<RefCell<Seen>>, mut rng: ChaCha8Rng) -> turmoil::Result {
    sleep(secs(3)).await;
    while turmoil::elapsed() < LOAD_ENDS {
        let host = HOSTS.choose(&mut rng).expect("there are five");
        let (key, limit) = (rng.random_range(0..KEYS), rng.random());
        match call(host, &format!("SETLIMIT k{key} {limit}")).await {
            Ok(_) => seen.borrow_mut().limits.insert(key, limit),
            Err(_) => seen.borrow_mut().limits.remove(&key),
        };
        sleep(millis(500)).await;
    }
    sleep(CHECK_BEGINS - turmoil::elapsed()).await;
    for key in 0..KEYS {
        let count: u64 = call("c", &format!("GET k{key}")).await?.parse()?;
        seen.borrow_mut().counted += count;
    }
    let limits = seen.borrow().limits.clone();
    for host in HOSTS {
        for (key, limit) in &limits {
            if call(host, &format!("LIMIT k{key}")).await? != limit.to_string() {
                seen.borrow_mut().stale.push(format!("k{key} at {host}"));
            }
        }
    }
    Ok(())
}

fn run(fault: Fault, seed: u64) -> Run {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(seed).simulation_duration(secs(60)).tick_duration(millis(10));
    let mut sim = builder.min_message_latency(millis(10)).max_message_latency(millis(30)).build();
    let database = Arc::new(Mutex::new(Database::default()));
    let leave = Rc::new(Notify::new());
    for (age, name) in (0..).zip(HOSTS) {
        let database = Arc::clone(&database);
        let end = if name == "a" { Rc::clone(&leave) } else { Rc::default() };
        sim.host(name, move || {
            let (database, end) = (Arc::clone(&database), Rc::clone(&end));
            async move {
                sleep(millis(20 * age)).await;
                let cluster = node(name, Host::turmoil(name, seed)).start().await?;
                Ok(service::run(cluster, PORT, database, end.notified()).await?)
            }
        });
    }
    let seen = Rc::new(RefCell::new(Seen::default()));
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    sim.client(CLIENTS[0], count(Rc::clone(&seen), ChaCha8Rng::from_rng(&mut rng)));
    sim.client(CLIENTS[1], count(Rc::clone(&seen), ChaCha8Rng::from_rng(&mut rng)));
    sim.client(CLIENTS[2], change_and_check(Rc::clone(&seen), rng));

    let mut traffic = DefaultHasher::new();
    while !sim.step().unwrap_or_else(|error| panic!("{fault:?}, seed {seed}: {error}")) {
        hash_datagrams(&sim, &mut traffic);
        match sim.elapsed() {
            FAULT_BEGINS => begin(fault, &mut sim, &leave),
            FAULT_ENDS => end(fault, &mut sim),
            _ => {}
        }
    }
    let mut billers = database.lock().expect("no task panics").billed.clone();
    billers.hash(&mut traffic);
    billers.dedup();
    Run { seen: seen.take(), billers, traffic: traffic.finish() }
}

fn links_across() -> impl Iterator<Item = (&'static str, &'static str)> {
    ["a", "b"].into_iter().flat_map(|one| ["c", "d", "e"].map(|other| (one, other)))
}

fn begin(fault: Fault, sim: &mut Sim<'_>, leave: &Notify) {
    match fault {
        Fault::Split => links_across().for_each(|(one, other)| sim.partition(one, other)),
        Fault::OneWay => links_across().for_each(|(one, other)| sim.partition_oneway(one, other)),
        Fault::OneLink => sim.partition("a", "c"),
        Fault::Loss => sim.set_fail_rate(0.05),
        Fault::Crash => {
            // Isolate the host before crashing it. Otherwise, peers would see turmoil close the
            // host's connections, and in nondeterministic order. A real dead host does not close
            // its connections.
            HOSTS[1..].iter().chain(&CLIENTS).for_each(|other| sim.partition("a", *other));
            sim.crash("a");
        }
        Fault::Leave => leave.notify_one(),
    }
}

fn end(fault: Fault, sim: &mut Sim<'_>) {
    match fault {
        Fault::Split | Fault::OneWay | Fault::OneLink => {
            links_across().for_each(|(one, other)| sim.repair(one, other));
        }
        Fault::Loss => sim.set_fail_rate(0.0),
        Fault::Crash | Fault::Leave => {
            HOSTS[1..].iter().chain(&CLIENTS).for_each(|other| sim.repair("a", *other));
            sim.bounce("a");
        }
    }
}

fn hash_datagrams(sim: &Sim<'_>, hasher: &mut DefaultHasher) {
    sim.links(|links| {
        for sent in links.flatten() {
            if let Protocol::Udp(datagram) = sent.protocol() {
                (sim.elapsed(), sent.pair(), &datagram.0).hash(hasher);
            }
        }
    });
}

/// Checks that no confirmed increment is lost, no cache stays stale, and the billing job never
/// moves back to a former leader.
fn check(fault: Fault) {
    for seed in chisme_sim::seeds(1) {
        let first = run(fault, seed);
        let again = format!("CHISME_SIM_SEED={seed} cargo test -p chisme --test testkit");
        let what = format!("{fault:?}: {first:?}\nagain: {again} quota -- --include-ignored");
        let Seen { confirmed, failed, counted, .. } = first.seen;
        assert!(confirmed > 30 && failed > 0, "the fault does not hit the calls; {what}");
        assert!(counted <= confirmed + failed, "{what}");
        // Only a crash is allowed to lose confirmed increments, because the counts are kept in
        // memory.
        assert!(counted >= confirmed || fault == Fault::Crash, "{what}");
        assert!(first.seen.stale.is_empty(), "{what}");
        let is_a_hit = !matches!(fault, Fault::OneLink | Fault::Loss);
        assert!(matches!(first.billers.len(), 1 | 2), "{what}");
        assert!(is_a_hit || first.billers.len() == 1, "{what}");
        assert!(!is_a_hit || first.billers.last().is_some_and(|last| last != "a"), "{what}");
        assert_eq!(run(fault, seed), first, "the run does not repeat; {what}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_a_split() {
    check(Fault::Split);
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_a_one_way_partition() {
    check(Fault::OneWay);
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_one_broken_link() {
    check(Fault::OneLink);
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_loss() {
    check(Fault::Loss);
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_a_crash() {
    check(Fault::Crash);
}

#[test]
#[ignore = "slow: a long simulation"]
fn survives_a_leave() {
    check(Fault::Leave);
}
