//! A replicated set of ids on axum and reqwest. It reads and writes a majority of its three disks.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Instant, SystemTime};

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use chisme_faults::{Process, Search, Simulation};
use rand08::Rng;
use tokio::net::TcpListener;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{expect_first_run_repeats, expect_found, millis, secs};

const REPLICAS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A write is confirmed before it is on the disk.
    LazySync,
    /// Requests are served while the disk is still being read.
    ServesBeforeLoad,
    /// The ids expire after 2 s of `SystemTime`.
    Expires,
}

type Disk = Arc<Mutex<Vec<String>>>;

struct Store {
    bug: Option<Bug>,
    disk: Disk,
    /// When each id was stored or loaded.
    memory: Mutex<HashMap<String, SystemTime>>,
    /// A circuit breaker for each replica: when it has last failed.
    failures: Mutex<HashMap<String, Instant>>,
    replicas: HashSet<String>,
    http: reqwest::Client,
}

async fn run(disk: Disk, bug: Option<Bug>) -> Result<()> {
    let store = Arc::new(Store {
        bug,
        disk,
        memory: Mutex::default(),
        failures: Mutex::default(),
        replicas: (0..REPLICAS).map(|index| format!("store-{index}")).collect(),
        http: reqwest::Client::builder().no_proxy().timeout(millis(400)).build()?,
    });
    let loading = Arc::clone(&store);
    let loaded = spawn_blocking(move || loading.load());
    if bug != Some(Bug::ServesBeforeLoad) {
        loaded.await?;
    }
    let app =
        Router::new().route("/local/{verb}/{id}", get(local)).route("/{verb}/{id}", get(quorum));
    let server = axum::serve(TcpListener::bind("0.0.0.0:80").await?, app.with_state(store));
    Ok(server.with_graceful_shutdown(chisme::shutdown_signal()).await?)
}

impl Store {
    fn load(&self) {
        std::thread::sleep(millis(rand08::thread_rng().gen_range(300..900)));
        let ids = lock(&self.disk).clone();
        lock(&self.memory).extend(ids.into_iter().map(|id| (id, SystemTime::now())));
    }

    async fn ask(self: Arc<Self>, replica: String, path: String) -> Result<String> {
        let failed = lock(&self.failures).get(&replica).copied();
        ensure!(failed.is_none_or(|failed| failed.elapsed() > secs(1)), "the circuit is open");
        let answer = fetch(&self.http, format!("http://{replica}/local/{path}")).await;
        if answer.is_err() {
            lock(&self.failures).insert(replica, Instant::now());
        }
        answer
    }
}

async fn local(
    State(store): State<Arc<Store>>,
    Path((verb, id)): Path<(String, String)>,
) -> String {
    if verb == "put" {
        lock(&store.memory).insert(id.clone(), SystemTime::now());
        let (disk, id) = (Arc::clone(&store.disk), id.clone());
        let synced = tokio::spawn(async move {
            sleep(millis(200)).await;
            lock(&disk).push(id);
        });
        if store.bug != Some(Bug::LazySync) {
            _ = synced.await;
        }
    }
    let Some(&stored) = lock(&store.memory).get(&id) else { return String::new() };
    let has_expired = stored.elapsed().is_ok_and(|age| age > secs(2));
    if has_expired && store.bug == Some(Bug::Expires) { String::new() } else { id }
}

#[tracing::instrument(skip_all, fields(%verb))]
async fn quorum(
    State(store): State<Arc<Store>>,
    Path((verb, id)): Path<(String, String)>,
) -> Result<String, StatusCode> {
    let mut calls = JoinSet::new();
    for replica in &store.replicas {
        calls.spawn(Arc::clone(&store).ask(replica.clone(), format!("{verb}/{id}")));
    }
    let mut answers = Vec::new();
    while let Some(answer) = calls.join_next().await {
        answers.extend(answer.expect("no task panics"));
        if answers.len() > REPLICAS / 2 {
            calls.detach_all();
            return Ok(answers.concat());
        }
    }
    tracing::warn!("no quorum");
    Err(StatusCode::SERVICE_UNAVAILABLE)
}

async fn fetch(http: &reqwest::Client, url: String) -> Result<String> {
    Ok(http.get(url).send().await?.error_for_status()?.text().await?)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the run")
}

fn system(bug: Option<Bug>) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        let disks: [Disk; REPLICAS] = Default::default();
        sim.service("store", REPLICAS, async move |process| {
            Ok(run(Arc::clone(&disks[process.index()]), bug).await?)
        });
        sim.client("ada", client);
    }
}

async fn client(process: Process) -> chisme_faults::Result {
    let http = reqwest::Client::builder().no_proxy().timeout(millis(600)).build()?;
    let call = async |verb: &str, id: &str| {
        let replica = rand::random_range(0..REPLICAS);
        fetch(&http, format!("http://store-{replica}/{verb}/{id}")).await
    };
    let mut confirmed: Option<String> = None;
    let round = async || {
        if let Some(id) = &confirmed {
            assert!(call("get", id).await?.contains(id), "a confirmed write is missing");
        }
        let id = Uuid::new_v4().to_string();
        call("put", &id).await?;
        tracing::info!("has stored {id}");
        confirmed = Some(id);
        Ok(())
    };
    process.check(round).await;
    Ok(())
}

#[test]
fn planted_bug_of_a_lazy_sync_is_found() {
    expect_found("write is missing", system(Some(Bug::LazySync)));
}

#[test]
fn planted_bug_of_serving_before_the_load_is_found() {
    expect_found("write is missing", system(Some(Bug::ServesBeforeLoad)));
}

#[test]
fn planted_bug_of_an_expiry_is_found() {
    expect_found("write is missing", system(Some(Bug::Expires)));
}

#[test]
fn axum_with_reqwest_raises_no_false_alarm() {
    Search::new(system(None)).run();
}

#[test]
fn first_run_of_a_program_repeats() {
    expect_first_run_repeats(system(None), "store-0");
}
