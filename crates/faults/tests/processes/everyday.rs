//! A service with the bugs that everyday events expose. Each bug is from a public report.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use chisme::Cluster;
use chisme_faults::net::{TcpListener, TcpStream, lookup_host};
use chisme_faults::{FaultKind, Process, Search, Simulation};
use chisme_faults_tests::secs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::join;
use super::search::expect_found;
use super::wallet::{call, serve};

const INSTANCES: usize = 2;
const TIMEOUT: Duration = secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A connection to the database is replaced after a timeout, but not after an error
    /// (redis-rs#1190).
    NeverReconnects,
    /// The peer's name is resolved only once (scylladb#30620).
    CachesAddress,
    /// The first start goes on without the peer (akka#18554).
    FoundsAlone,
}

/// The founder of the cluster, as each instance has stored it.
type Disks = Arc<Mutex<BTreeMap<usize, String>>>;

fn store(bug: Option<Bug>) -> impl Fn(&mut Simulation) {
    move |sim| {
        let disks = Disks::default();
        sim.service("store", INSTANCES, async move |process| {
            Ok(instance(&process, bug, &disks).await?)
        });
        sim.dependency("db", database);
        sim.client("client", client);
    }
}

async fn client(process: Process) -> chisme_faults::Result {
    process
        .check(async || {
            for index in 0..INSTANCES {
                call(format!("store-{index}:80"), "WORK", 3 * TIMEOUT).await?;
            }
            Ok(())
        })
        .await;
    Ok(())
}

async fn database(_: Process) -> chisme_faults::Result {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    loop {
        let (mut reader, mut writer) = tokio::io::split(listener.accept().await?.0);
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
    }
}

async fn instance(process: &Process, bug: Option<Bug>, disks: &Disks) -> Result<()> {
    let db = timeout(TIMEOUT, TcpStream::connect("db:80")).await??;
    let cluster = join(process, "store").await?;
    found_cluster(&cluster, process.index(), bug, disks).await?;

    let peer_name = format!("store-{}:80", (process.index() + 1) % INSTANCES);
    let first_addr = resolve(&peer_name).await?;
    let store = Arc::new(Store { bug, db: Some(db).into(), peer_name, first_addr });
    serve(move |request| Arc::clone(&store).answer(request)).await
}

async fn found_cluster(
    cluster: &Cluster,
    index: usize,
    bug: Option<Bug>,
    disks: &Disks,
) -> Result<()> {
    if disks.lock().expect("a panic ends the run").contains_key(&index) {
        return Ok(());
    }
    let waited = cluster.wait_for_members(INSTANCES, secs(3)).await;
    if bug != Some(Bug::FoundsAlone) {
        waited?;
    }
    let names = cluster.members().into_iter().map(|member| member.name.to_string());
    let founder = names.min().context("no member")?;
    let mut disks = disks.lock().expect("a panic ends the run");
    assert!(disks.values().all(|other| *other == founder), "there are two clusters");
    disks.insert(index, founder);
    Ok(())
}

struct Store {
    bug: Option<Bug>,
    db: tokio::sync::Mutex<Option<TcpStream>>,
    peer_name: String,
    first_addr: SocketAddr,
}

impl Store {
    async fn answer(self: Arc<Self>, request: String) -> Result<u64> {
        if request == "PING" {
            return Ok(0);
        }
        self.query().await.context("no database")?;
        let peer = match self.bug {
            Some(Bug::CachesAddress) => self.first_addr,
            _ => resolve(&self.peer_name).await?,
        };
        call(peer, "PING", TIMEOUT).await.context("no peer")
    }

    async fn query(&self) -> Result<u8> {
        let mut slot = timeout(TIMEOUT, self.db.lock()).await?;
        let mut db = match slot.take() {
            Some(db) => db,
            None => timeout(TIMEOUT, TcpStream::connect("db:80")).await??,
        };
        let exchange = async {
            db.write_u8(1).await?;
            db.read_u8().await
        };
        let answer = timeout(TIMEOUT, exchange).await?;
        if answer.is_ok() || self.bug == Some(Bug::NeverReconnects) {
            *slot = Some(db);
        }
        Ok(answer?)
    }
}

async fn resolve(name: &str) -> Result<SocketAddr> {
    lookup_host(name).await?.next().context("no address")
}

#[test]
#[ignore = "slow: long simulations"]
fn planted_bugs_of_everyday_events_are_found_and_shrunk() {
    let bugs = [
        (Bug::NeverReconnects, "no database"),
        (Bug::CachesAddress, "and change its address"),
        (Bug::FoundsAlone, "two clusters"),
    ];
    expect_found(store, &bugs);
}

#[test]
#[ignore = "slow: long simulations"]
fn store_raises_no_false_alarm() {
    Search::new(store(None)).rng_seeds(0..=9).run();
}

#[test]
#[ignore = "slow: long simulations"]
fn everyday_events_can_be_left_out() {
    let finds = |bug, omitted: &[FaultKind]| {
        let mut search = Search::new(store(Some(bug))).rng_seeds(0..=29);
        for &kind in omitted {
            search = search.without(kind);
        }
        search.try_run().is_err()
    };
    let cases =
        [(Bug::NeverReconnects, FaultKind::Reset), (Bug::CachesAddress, FaultKind::NewAddress)];
    for (bug, kind) in cases {
        assert!(finds(bug, &[]) && !finds(bug, &[kind]), "{bug:?}");
    }
    let fixed_addresses = Search::new(|sim| {
        store(Some(Bug::CachesAddress))(sim);
        sim.address("store-0", [192, 168, 0, 1].into());
        sim.address("store-1", [192, 168, 0, 2].into());
    });
    fixed_addresses.rng_seeds(0..=29).run();
}
