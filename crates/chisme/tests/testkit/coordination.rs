//! Leaders and owners of keys under faults. A checker looks at what each process believes, every 10 ms.
//!
//! `COORDINATION_SEEDS=1000` sets the number of seeds. With `--nocapture`, the tests print their figures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chisme::testing::Network;
use chisme::{BoundConflict, Cluster, CoordinationError, Owners, Service};
use chisme_sim::{millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::{HOSTS, node};

const STEP: Duration = millis(10);

/// How long a job goes on after its node has lost the lead. The guide allows half a second.
const STOP_TIME: Duration = millis(400);

const KEYS: u8 = 8;

/// Nodes that are candidates for one job, and own the keys of one service.
struct Lab {
    network: Network,
    processes: BTreeMap<&'static str, Process>,
    /// Their nodes leave, and their jobs may still run.
    leaving: Vec<(&'static str, Process)>,
    /// The faults so far, with their hosts and lengths.
    faults: Vec<String>,
    two_leaders: Duration,
    two_owners: Duration,
    /// Whether the checker looks at the owners, which takes most of the time.
    checks_owners: bool,
}

struct Process {
    cluster: Cluster,
    owners: Option<Owners>,
    is_working: Arc<AtomicBool>,
    job: JoinSet<Result<(), CoordinationError>>,
}

impl Lab {
    fn new(seed: u64) -> Self {
        let network = Network::new(seed);
        HOSTS.iter().for_each(|host| drop(network.host(host)));
        let (processes, leaving, faults, two_leaders, two_owners) = Default::default();
        Self { network, processes, leaving, faults, two_leaders, two_owners, checks_owners: false }
    }

    async fn with_leader(seed: u64, count: usize, bound: usize) -> Self {
        let mut lab = Self::new(seed);
        for host in &HOSTS[..count] {
            lab.start(host, bound).await;
        }
        lab.wait_for_leader().await;
        lab
    }

    async fn start(&mut self, host: &'static str, bound: usize) {
        let cluster = node(host, self.network.host(host)).start().await.expect("it starts");
        let mut owners = None;
        if self.checks_owners {
            owners = Some(cluster.own_keys(Service::new("carts", 80), bound).await.expect("valid"));
        }
        let is_working = Arc::<AtomicBool>::default();
        let mut job = JoinSet::new();
        job.spawn(work(cluster.clone(), bound, Arc::clone(&is_working)));
        self.processes.insert(host, Process { cluster, owners, is_working, job });
    }

    fn leaders(&self) -> Vec<&'static str> {
        let leaving = self.leaving.iter().map(|(host, process)| (host, process));
        let mut leaders = Vec::new();
        for (host, process) in self.processes.iter().chain(leaving) {
            if process.is_working.load(Ordering::SeqCst) {
                leaders.push(*host);
            }
        }
        leaders
    }

    fn owners_of(&self, key: u8) -> usize {
        let all = self.processes.values().filter_map(|one| one.owners.as_ref());
        all.filter(|owners| owners.owns([key])).count()
    }

    async fn run_for(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            sleep(STEP).await;
            self.leaving.retain(|(_, one)| one.is_working.load(Ordering::SeqCst));
            for process in self.processes.values_mut() {
                assert!(process.job.try_join_next().is_none(), "a job has failed");
            }
            if self.leaders().len() > 1 {
                self.print_views();
                self.two_leaders += STEP;
            }
            self.two_owners += STEP * u32::from((0..KEYS).any(|key| self.owners_of(key) > 1));
        }
    }

    fn print_views(&self) {
        if !self.two_leaders.is_zero() {
            return;
        }
        println!("{:?} lead after {:?}", self.leaders(), self.faults);
        for (host, Process { cluster, .. }) in &self.processes {
            let snapshot = cluster.snapshot();
            for member in snapshot.members().iter().chain(snapshot.departed()) {
                let service = member.record.services.get("leader/job");
                let place = service.map(|service| (service.status, &service.metadata));
                println!(
                    "{host} sees {} {} since {:?}: {place:?}",
                    member.name, member.state, member.since
                );
            }
        }
    }

    /// Returns how long it takes until a node leads.
    async fn wait_for_leader(&mut self) -> Duration {
        let start = Instant::now();
        while self.leaders().is_empty() {
            assert!(start.elapsed() < secs(120), "nobody leads");
            self.run_for(STEP).await;
        }
        start.elapsed()
    }

    fn end(&mut self, host: &'static str, how: Fault) {
        let process = self.processes.remove(host).expect("it runs");
        match how {
            Fault::Kill => self.network.kill(host),
            Fault::Crash => self.network.crash(host),
            _ => {
                let cluster = process.cluster.clone();
                tokio::spawn(async move { cluster.leave().await });
                self.leaving.push((host, process));
            }
        }
    }

    /// Applies a fault to the leader and perhaps other nodes, for a random time.
    async fn disturb(&mut self, fault: Fault, rng: &mut ChaCha8Rng) {
        let mut hosts: Vec<&'static str> = self.processes.keys().copied().collect();
        let bound = hosts.len();
        hosts.shuffle(rng);
        hosts.sort_by_key(|host| !self.leaders().contains(host));
        let (hit, rest) = hosts.split_at(rng.random_range(1..=bound / 2));
        let mut ended: Vec<&str> = Vec::new();
        match fault {
            Fault::Partition => self.network.partition(hit, rest),
            Fault::CannotSend => self.network.partition_oneway(hit, rest),
            Fault::CannotHear => self.network.partition_oneway(rest, hit),
            Fault::Bridge => self.network.partition(hit, &rest[1..]),
            Fault::Leave | Fault::Kill | Fault::Crash => ended.extend(hit),
            Fault::KillAll => ended.extend(&hosts),
        }
        for host in &ended {
            self.end(host, if fault == Fault::KillAll { Fault::Kill } else { fault });
        }
        let length = millis(rng.random_range(10..12_000));
        self.faults.push(format!("{fault:?} of {hit:?} for {length:?}"));
        self.run_for(length).await;
        self.network.heal();
        for host in ended {
            self.start(host, bound).await;
        }
    }
}

async fn work(
    cluster: Cluster,
    bound: usize,
    is_working: Arc<AtomicBool>,
) -> Result<(), CoordinationError> {
    loop {
        let mut leader = cluster.lead("job", bound).await?;
        is_working.store(true, Ordering::SeqCst);
        leader.lost().await;
        assert!(!leader.is_held());
        sleep(STOP_TIME).await;
        is_working.store(false, Ordering::SeqCst);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Partition,
    CannotSend,
    CannotHear,
    /// One node reaches both sides.
    Bridge,
    Leave,
    Kill,
    Crash,
    KillAll,
}

const FAULTS: [Fault; 8] = [
    Fault::Partition,
    Fault::CannotSend,
    Fault::CannotHear,
    Fault::Bridge,
    Fault::Leave,
    Fault::Kill,
    Fault::Crash,
    Fault::KillAll,
];

/// Runs a test for each seed, in virtual time, and returns the results in ascending order with their seeds.
fn for_seeds<T: Ord>(default: u64, test: impl AsyncFn(u64) -> T) -> Vec<(T, u64)> {
    let count =
        std::env::var("COORDINATION_SEEDS").map_or(default, |text| text.parse().expect("a number"));
    let mut results = Vec::new();
    for seed in chisme_sim::seeds(count) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
        results.push((runtime.block_on(test(seed)), seed));
    }
    results.sort();
    results
}

fn print_times(what: &str, times: &[(Duration, u64)]) {
    let (median, worst) = (times[times.len() / 2].0, times[times.len() - 1].0);
    let above_zero = times.iter().filter(|(time, _)| !time.is_zero()).count();
    println!(
        "{what}: median {median:?}, worst {worst:?}, above zero in {above_zero} of {} seeds",
        times.len()
    );
}

/// Prints the times beside their limit, and checks the worst one.
#[track_caller]
fn expect_at_most(what: &str, times: &[(Duration, u64)], limit: Duration) {
    print_times(&format!("{what} (limit {limit:?})"), times);
    let (worst, seed) = times[times.len() - 1];
    let again = format!("CHISME_SIM_SEED={seed} cargo test -p chisme --test testkit coordination");
    assert!(worst <= limit, "{what}: {worst:?}. Again: {again}");
}

/// Starts three or five nodes at once, and applies each fault in random order.
async fn run_all_faults(lab: &mut Lab, seed: u64, loss: f64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let count = if rng.random() { 3 } else { 5 };
    lab.network.loss(loss);
    for host in &HOSTS[..count] {
        lab.start(host, count).await;
    }
    let mut faults = FAULTS;
    faults.shuffle(&mut rng);
    for fault in faults {
        lab.wait_for_leader().await;
        lab.run_for(millis(rng.random_range(10..5_000))).await;
        lab.disturb(fault, &mut rng).await;
        lab.network.loss(loss);
    }
    lab.run_for(secs(10)).await;
    lab.wait_for_leader().await;
}

#[test]
fn no_fault_gives_two_leaders() {
    let overlaps = for_seeds(6, async |seed| {
        let mut lab = Lab::new(seed);
        run_all_faults(&mut lab, seed, if seed % 2 == 0 { 0.3 } else { 0.0 }).await;
        lab.two_leaders
    });
    expect_at_most("two leaders", &overlaps, Duration::ZERO);
}

/// Returns for how long a key had two owners, in all faults together. Checks that each key has one owner afterwards.
async fn two_owners(seed: u64, loss: f64) -> Duration {
    let mut lab = Lab { checks_owners: true, ..Lab::new(seed) };
    run_all_faults(&mut lab, seed, loss).await;
    lab.network.heal();
    lab.run_for(secs(30)).await;
    assert!((0..KEYS).all(|key| lab.owners_of(key) == 1), "seed {seed}");
    lab.two_owners
}

#[test]
fn no_key_has_two_owners_without_packet_loss() {
    let overlaps = for_seeds(1, async |seed| two_owners(seed, 0.0).await);
    expect_at_most("two owners of a key", &overlaps, Duration::ZERO);
}

/// The guide promises no limit for the overlap here. It quotes the figure.
#[test]
fn keys_have_one_owner_again_after_packet_loss() {
    let overlaps = for_seeds(1, async |seed| two_owners(seed, 0.3).await);
    print_times("two owners of a key at 30 % packet loss", &overlaps);
}

#[test]
fn successor_begins_in_time() {
    for (fault, limit) in
        [(Fault::Leave, secs(1)), (Fault::Kill, secs(3)), (Fault::Crash, secs(10))]
    {
        let gaps = for_seeds(3, async |seed| {
            let mut lab = Lab::with_leader(seed, 3, 3).await;
            lab.run_for(millis(2_000 + seed % 100 * 10)).await;
            lab.end(lab.leaders()[0], fault);
            lab.run_for(STOP_TIME + STEP).await;
            STOP_TIME + STEP + lab.wait_for_leader().await
        });
        expect_at_most(&format!("without a leader after {fault:?}"), &gaps, limit);
    }
}

#[tokio::test(start_paused = true)]
async fn former_leader_does_not_take_the_job_back() {
    let mut lab = Lab::with_leader(1, 3, 3).await;
    let mut others = HOSTS[..3].to_vec();
    let old = lab.leaders();
    others.retain(|host| *host != old[0]);
    lab.network.partition(&old, &others);
    lab.run_for(secs(15)).await;
    let new = lab.leaders();
    assert!(others.contains(&new[0]));

    lab.network.heal();
    lab.run_for(secs(30)).await;
    assert_eq!(lab.leaders(), new);
    lab.end(old[0], Fault::Kill);
    lab.start(old[0], 3).await;
    lab.run_for(secs(30)).await;
    assert_eq!(lab.leaders(), new);
    let jobs = lab.processes[old[0]].cluster.jobs();
    assert_eq!(jobs[0].leader.as_ref().map(|name| name.host()), Some(new[0]));
    assert_eq!(jobs[0].candidates[2].host(), old[0]);
}

#[tokio::test(start_paused = true)]
async fn leader_stays_when_the_majority_grows() {
    let mut lab = Lab::with_leader(1, 3, 3).await;
    let leader = lab.leaders();
    lab.start("d", 7).await;
    for _ in 0..20 {
        lab.run_for(secs(1)).await;
        assert_eq!(lab.leaders(), leader);
    }
}

#[tokio::test(start_paused = true)]
async fn packet_loss_does_not_depose_the_leader() {
    let mut lab = Lab::with_leader(1, 3, 3).await;
    let leader = lab.leaders();
    lab.network.loss(0.3);
    for _ in 0..300 {
        lab.run_for(secs(1)).await;
        assert_eq!(lab.leaders(), leader);
    }
}

#[tokio::test(start_paused = true)]
async fn other_members_neither_count_nor_get_pings() {
    let mut lab = Lab::new(1);
    let bystander = node("e", lab.network.host("e")).start().await.expect("it starts");
    lab.start("a", 3).await;
    lab.run_for(secs(30)).await;
    assert_eq!(bystander.members().len(), 2);
    assert_eq!(lab.leaders(), [""; 0], "one of three candidates is no majority");

    lab.start("b", 3).await;
    lab.run_for(secs(30)).await;
    let with_election = datagrams_in_a_minute(&bystander).await;
    assert_eq!(lab.leaders().len(), 1);
    let _nodes: Vec<Cluster> =
        std::mem::take(&mut lab.processes).into_values().map(|one| one.cluster).collect();
    sleep(secs(30)).await;
    let without = datagrams_in_a_minute(&bystander).await;
    println!(
        "datagrams that a bystander gets in a minute: {with_election}, and {without} without an election"
    );
    assert!(with_election <= without + without / 10);
}

async fn datagrams_in_a_minute(cluster: &Cluster) -> u64 {
    let before = cluster.status().await.expect("it runs").node.counters.datagrams_received;
    sleep(secs(60)).await;
    cluster.status().await.expect("it runs").node.counters.datagrams_received - before
}

#[tokio::test(start_paused = true)]
async fn too_many_candidates_are_reported_and_all_count() {
    let mut lab = Lab::with_leader(1, 4, 3).await;
    let job = lab.processes["a"].cluster.jobs().remove(0);
    assert_eq!(
        (job.majority, job.conflict),
        (3, Some(BoundConflict::Exceeded { running: 4, bound: 3 }))
    );
    lab.network.partition(&["a", "b"], &["c", "d"]);
    lab.run_for(secs(60)).await;
    assert_eq!((lab.leaders().len(), lab.two_leaders), (0, Duration::ZERO));
    lab.network.heal();
    lab.wait_for_leader().await;
}

#[tokio::test(start_paused = true)]
async fn largest_bound_counts_until_its_candidate_is_forgotten() {
    let mut lab = Lab::new(1);
    lab.start("a", 3).await;
    lab.start("b", 5).await;
    lab.run_for(secs(30)).await;
    assert_eq!(lab.leaders(), [""; 0]);
    let conflict = lab.processes["a"].cluster.jobs()[0].conflict;
    assert_eq!(conflict, Some(BoundConflict::Differs { smallest: 3, largest: 5 }));
    lab.end("b", Fault::Crash);
    lab.start("c", 3).await;
    lab.run_for(secs(30)).await;
    assert_eq!(lab.leaders(), [""; 0], "it may lead others behind a partition");
    let conflict = lab.processes["c"].cluster.jobs()[0].conflict;
    assert_eq!(conflict, Some(BoundConflict::Missing { counted: 5 }));
    lab.processes["a"].cluster.forget(&"web@b".parse().expect("a name")).await.expect("it is down");
    lab.wait_for_leader().await;
}

#[tokio::test(start_paused = true)]
async fn successor_waits_for_the_guard_of_a_deposed_leader() {
    let mut lab = Lab::new(1);
    let slow = node("a", lab.network.host("a")).start().await.expect("it starts");
    assert_eq!(slow.lead("job", 0).await.err(), Some(CoordinationError::Bound(0)));
    let mut guard = slow.lead("job", 1).await.expect("it is alone");
    lab.start("b", 3).await;
    lab.start("c", 3).await;
    lab.run_for(secs(10)).await;
    // It loses its majority for a moment, but is not down.
    lab.network.partition(&["a"], &["b", "c"]);
    timeout(millis(2_100), guard.lost()).await.expect("the lease ends");
    lab.network.heal();
    lab.run_for(secs(30)).await;
    assert!(!guard.is_held() && lab.leaders().is_empty());
    drop(guard);
    assert!(lab.wait_for_leader().await <= secs(1));
}

/// Of the members that are no candidates, none reaches both sides.
#[test]
fn single_candidate_between_two_sides_of_a_larger_cluster() {
    let overlaps = for_seeds(1, async |seed| {
        let mut lab = Lab::with_leader(seed, 3, 3).await;
        let names: Vec<String> = (0..12).map(|number| format!("x{number}")).collect();
        let mut bystanders = Vec::new();
        for name in &names {
            bystanders.push(node(name, lab.network.host(name)).start().await.expect("it starts"));
        }
        lab.run_for(secs(5)).await;
        let leader = lab.leaders();
        let mut far: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let line = lab.processes["a"].cluster.jobs().remove(0).candidates;
        far.insert(line[1].host());
        lab.network.partition(&leader, &Vec::from_iter(far));
        lab.run_for(secs(60)).await;
        lab.two_leaders
    });
    expect_at_most("two leaders with a bridge", &overlaps, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn term_that_ends_before_the_caller_looks_still_gives_a_guard() {
    let mut lab = Lab::new(1);
    let busy = node("a", lab.network.host("a")).start().await.expect("it starts");
    let mut lead = std::pin::pin!(busy.lead("job", 1));
    assert!(timeout(secs(1), &mut lead).await.is_err());
    lab.run_for(secs(20)).await;
    // Two candidates are no majority of five.
    lab.start("b", 5).await;
    lab.run_for(secs(10)).await;
    let guard = timeout(secs(1), lead).await.expect("it would block the others");
    assert!(!guard.expect("the node runs").is_held());
}
