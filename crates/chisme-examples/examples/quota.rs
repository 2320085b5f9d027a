//! A sharded usage counter with its own TCP protocol.
//!
//! Each key has an owner, and counts move when ownership changes. Limits are cached on each
//! instance and invalidated by messages. One instance does the billing.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example quota -- a@127.0.0.1 8001
//! cargo run -p chisme-examples --example quota -- b@127.0.0.1 8002 127.0.0.1:4747
//! cargo run -p chisme-examples --example quota -- c@127.0.0.1 8003 127.0.0.1:4747
//! echo INC ada | nc localhost 8001
//! echo GET ada | nc localhost 8002
//! ```
//!
//! In a rolling restart, wait until the new instance can vote before you stop the next one:
//!
//! ```text
//! until echo READY | nc localhost 8001 | grep -q OK; do sleep 0.2; done
//! ```

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use chisme::{Cluster, Cookie, Owners, Quorum, Received, Service, Term, shutdown_signal};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

pub const SERVICE: &str = "quota";

/// The maximum number of instances that run at the same time.
const MAX_INSTANCES: usize = 5;

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(1);
const LAST_HAND_OVER_TRIES: u32 = 10;
const BILLING_INTERVAL: Duration = Duration::from_millis(100);

/// A stand-in for a database that all instances share. When run from `main`, each process has its
/// own copy.
#[derive(Default)]
pub struct Database {
    limits: BTreeMap<String, u64>,
    /// The leadership term of each billing run, in order.
    pub billed: Vec<Term>,
}

pub struct Quota {
    cluster: Cluster,
    listener: TcpListener,
    max_instances: usize,
    pub owners: Owners,
    database: Arc<Mutex<Database>>,
    counts: Mutex<Counts>,
    cached_limits: Mutex<BTreeMap<String, u64>>,
}

/// Usage counts by key. Each count is a sum of uniquely named parts, so a part that is handed over
/// twice is only counted once.
#[derive(Default)]
struct Counts {
    parts: BTreeMap<String, BTreeMap<String, u64>>,
    /// A counter that is included in the names of new parts. It is incremented at each handover so
    /// that a part never changes once it has been sent.
    generation: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().context("usage: quota NAME@HOST PORT [SEED...]")?;
    let port: u16 = args.next().context("missing the service port")?.parse()?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie);
    for seed in args {
        builder = builder.seed(&seed);
    }
    let quota = Quota::start(builder.start().await?, port, MAX_INSTANCES, Arc::default()).await?;
    quota.run(asked_to_end).await
}

/// Sends one line to an instance and returns its answer.
pub async fn call(addr: SocketAddr, request: &str) -> anyhow::Result<String> {
    let exchange = async {
        let mut stream = BufReader::new(TcpStream::connect(addr).await?);
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_line(&mut answer).await?;
        ensure!(!answer.is_empty() && !answer.starts_with("ERR"), "{addr} replied {answer:?}");
        Ok(answer.trim().to_owned())
    };
    timeout(CALL_TIMEOUT, exchange).await?
}

impl Quota {
    /// Opens the port and registers the instance.
    pub async fn start(
        cluster: Cluster,
        port: u16,
        max_instances: usize,
        database: Arc<Mutex<Database>>,
    ) -> anyhow::Result<Arc<Self>> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        let (counts, cached_limits) = Default::default();
        let owners = cluster
            .own_keys(Service::new(SERVICE, port), Quorum::majority_of(max_instances))
            .await?;
        Ok(Arc::new(Self {
            cluster,
            listener,
            max_instances,
            owners,
            database,
            counts,
            cached_limits,
        }))
    }

    /// Runs the instance until `end` resolves, then hands over its counts and leaves the cluster.
    pub async fn run(self: Arc<Self>, end: impl Future<Output = ()>) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = self.invalidate_limits() => {}
            result = self.hand_over_until(end) => result?,
            result = self.serve() => result?,
            result = self.bill() => result?,
        }
        self.cluster.leave().await;
        Ok(())
    }

    async fn serve(self: &Arc<Self>) -> anyhow::Result<()> {
        loop {
            let (stream, _) = self.listener.accept().await?;
            let quota = Arc::clone(self);
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let mut request = String::new();
                timeout(CALL_TIMEOUT, stream.read_line(&mut request)).await??;
                let answer = quota.answer(request.trim()).await;
                let answer = answer.unwrap_or_else(|error| format!("ERR {error}"));
                stream.write_all(format!("{answer}\n").as_bytes()).await
            });
        }
    }

    async fn answer(&self, request: &str) -> anyhow::Result<String> {
        let words: Vec<&str> = request.split(' ').collect();
        match words[..] {
            [verb @ ("INC" | "GET"), key] => {
                if self.owners.owns(key) {
                    return Ok(self.count_here(verb, key));
                }
                let owner = self.other_owner(key).context("the key has no owner at the moment")?;
                call(owner, &format!("HERE {verb} {key}")).await
            }
            // A forwarded request. Never forward it again, because instances may disagree on the
            // owner.
            ["HERE", verb, key] => Ok(self.count_here(verb, key)),
            // The startup probe. A rollout that does not wait for it runs out of voters.
            ["READY"] => {
                ensure!(self.owners.is_ready(), "this instance cannot vote yet");
                Ok("OK".to_owned())
            }
            ["MERGE", key, part, count] => {
                self.merge(key, part, count.parse()?);
                Ok("OK".to_owned())
            }
            // An instance that has started in a partition may be a cluster of its own. Its messages
            // then reach nobody, and it gets none. A majority rules that out.
            ["LIMIT", key] if !self.owners.has_majority() => Ok(self.load_limit(key).to_string()),
            ["SETLIMIT", key, limit] => {
                ensure!(self.owners.has_majority(), "this instance has no majority");
                lock(&self.database).limits.insert(key.to_owned(), limit.parse()?);
                self.cluster.publish("limits", key).await?;
                Ok("OK".to_owned())
            }
            ["LIMIT", key] => {
                let mut cache = lock(&self.cached_limits);
                let limit = cache.entry(key.to_owned()).or_insert_with(|| self.load_limit(key));
                Ok(limit.to_string())
            }
            _ => bail!("unknown request"),
        }
    }

    fn load_limit(&self, key: &str) -> u64 {
        lock(&self.database).limits.get(key).copied().unwrap_or(0)
    }

    /// Returns the address of the key's owner, or `None` if the key is local or has no owner.
    fn other_owner(&self, key: &str) -> Option<SocketAddr> {
        self.owners.owner(key).filter(|owner| !owner.member.is_local)?.addr()
    }

    fn count_here(&self, verb: &str, key: &str) -> String {
        let mut counts = lock(&self.counts);
        let own_part = format!("{}/{}", self.cluster.snapshot().local().session, counts.generation);
        let parts = counts.parts.entry(key.to_owned()).or_default();
        if verb == "INC" {
            *parts.entry(own_part).or_default() += 1;
        }
        parts.values().sum::<u64>().to_string()
    }

    fn merge(&self, key: &str, part: &str, count: u64) {
        lock(&self.counts).parts.entry(key.to_owned()).or_default().insert(part.to_owned(), count);
    }

    /// Hands each count over to its key's owner until `end` completes, then releases all keys.
    ///
    /// The handover runs periodically rather than only when the instances change. Otherwise, a
    /// count would be stranded here if it arrived after the change or if its owner did not respond.
    async fn hand_over_until(&self, end: impl Future<Output = ()>) -> anyhow::Result<()> {
        let mut end = pin!(end);
        while timeout(HAND_OVER_INTERVAL, &mut end).await.is_err() {
            self.hand_over().await;
        }
        self.owners.registration().drain().await?;
        for _ in 0..LAST_HAND_OVER_TRIES {
            // Sleep first, because peers may keep forwarding requests just after the drain.
            sleep(HAND_OVER_INTERVAL).await;
            self.hand_over().await;
            if lock(&self.counts).parts.is_empty() {
                return Ok(());
            }
        }
        bail!("no other instance has taken the last counts")
    }

    async fn hand_over(&self) {
        let keys: Vec<String> = lock(&self.counts).parts.keys().cloned().collect();
        for key in keys {
            let Some(owner) = self.other_owner(&key) else { continue };
            let mut parts = self.take_parts(&key).into_iter();
            for (part, count) in parts.by_ref() {
                if call(owner, &format!("MERGE {key} {part} {count}")).await.is_err() {
                    self.merge(&key, &part, count);
                    break;
                }
            }
            for (part, count) in parts {
                self.merge(&key, &part, count);
            }
        }
    }

    fn take_parts(&self, key: &str) -> BTreeMap<String, u64> {
        let mut counts = lock(&self.counts);
        counts.generation += 1;
        counts.parts.remove(key).unwrap_or_default()
    }

    async fn invalidate_limits(&self) {
        let mut messages = self.cluster.subscribe("limits");
        while let Some(received) = messages.next().await {
            match received {
                Received::Message(message) => {
                    _ = lock(&self.cached_limits).remove(&*message.text())
                }
                Received::Missed => lock(&self.cached_limits).clear(),
            }
        }
    }

    async fn bill(&self) -> anyhow::Result<()> {
        loop {
            let leader =
                self.cluster.lead("billing", Quorum::majority_of(self.max_instances)).await?;
            while leader.is_held() {
                lock(&self.database).billed.push(leader.term());
                sleep(BILLING_INTERVAL).await;
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no task panics")
}
