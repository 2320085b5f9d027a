//! A wallet service with bugs that can be switched on, its database, and a client that checks it.
//!
//! Accounts are sharded. An owner caches balances and writes through to the database, and the other
//! instances forward requests to it. The leader issues numbered invoices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chisme::{Cluster, Owners, Quorum, Service};
use chisme_faults::net::{TcpListener, TcpStream, ToSocketAddrs};
use chisme_faults::{Process, Simulation};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::join;

const ACCOUNTS: u32 = 6;
const DATABASE_TIMEOUT: Duration = Duration::from_millis(400);
const FORWARD_TIMEOUT: Duration = Duration::from_millis(500);
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1_200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The cache survives a key's move.
    StaleCache,
    /// A deposit is retried without an idempotency key.
    BlindRetry,
    /// A handler panics if an account has no owner.
    Unwrap,
    /// The database ignores the fencing token.
    NoFence,
}

impl Bug {
    pub(super) const ALL: [Self; 4] =
        [Self::StaleCache, Self::BlindRetry, Self::Unwrap, Self::NoFence];

    /// Returns a part of the message with which the bug fails a run.
    pub(super) const fn symptom(self) -> &'static str {
        match self {
            Self::StaleCache => "confirmed deposits",
            Self::BlindRetry => "attempted deposits",
            Self::Unwrap => "every account has an owner",
            Self::NoFence => "two leaders issued invoice",
        }
    }
}

pub(super) fn wallet(bug: Option<Bug>) -> impl Fn(&mut Simulation) {
    move |sim| {
        sim.service("wallet", 3, async move |process| Ok(instance(process, bug).await?));
        sim.dependency("db", async move |_| Ok(database(bug).await?));
        sim.client("client", client);
    }
}

async fn client(process: Process) -> chisme_faults::Result {
    // Wait for the first owners. Each failed deposit widens the range of plausible balances.
    sleep(Duration::from_millis(4_500)).await;
    let mut customers = JoinSet::new();
    for account in 0..ACCOUNTS {
        customers.spawn_local(customer(process.clone(), format!("k{account}")));
    }
    customers.join_all().await;
    Ok(())
}

async fn customer(process: Process, account: String) {
    let mut attempted = 0;
    let mut confirmed = 0;
    process
        .check(async || {
            let instance = format!("wallet-{}:80", process.random(0..3));
            if process.random(0..2) == 0 {
                attempted += 1;
                call(instance, &format!("ADD {account} {attempted}"), CLIENT_TIMEOUT).await?;
                confirmed += 1;
                return Ok(());
            }
            let balance = call(instance, &format!("GET {account} 0"), CLIENT_TIMEOUT).await?;
            assert!(
                balance >= confirmed,
                "{account} is {balance} after {confirmed} confirmed deposits"
            );
            assert!(
                balance <= attempted,
                "{account} is {balance} after {attempted} attempted deposits"
            );
            Ok(())
        })
        .await;
}

async fn instance(process: Process, bug: Option<Bug>) -> Result<()> {
    let shutdown = chisme::shutdown_signal();
    let cluster = join(&process, "wallet").await?;
    let owners = cluster.own_keys(Service::new("wallet", 80), Quorum::majority_of(3)).await?;
    let wallet = Arc::new(Wallet { bug, owners, cache: Mutex::default() });
    let shared = Arc::clone(&wallet);
    let drained = async {
        shutdown.await;
        _ = wallet.owners.registration().drain().await;
        sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        biased;
        result = wallet.invalidate() => result?,
        result = serve(move |request| Arc::clone(&shared).answer(request)) => result?,
        result = issue_invoices(&cluster) => result?,
        () = drained => {}
    }
    cluster.leave().await;
    Ok(())
}

struct Wallet {
    bug: Option<Bug>,
    owners: Owners,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// Counts the invalidations, so that an answer from before one is not cached.
    epoch: u64,
    balances: BTreeMap<String, u64>,
}

impl Wallet {
    async fn answer(self: Arc<Self>, request: String) -> Result<u64> {
        let query = request.trim_start_matches("HERE ");
        let account = query.split(' ').nth(1).context("bad request")?;
        let Some(guard) = self.owners.hold(account) else {
            ensure!(query == request, "not the owner");
            return self.forward(account, &format!("HERE {query}")).await;
        };
        if query.starts_with("GET")
            && let Some(balance) = self.cache().balances.get(account)
        {
            return Ok(*balance);
        }
        let epoch = self.cache().epoch;
        let balance = call("db:80", query, DATABASE_TIMEOUT).await?;
        let mut cache = self.cache();
        ensure!(cache.epoch == epoch && guard.is_held(), "the account has moved");
        let cached = cache.balances.entry(account.to_owned()).or_default();
        *cached = balance.max(*cached);
        Ok(balance)
    }

    async fn forward(&self, account: &str, request: &str) -> Result<u64> {
        let owner = self.owners.owner(account);
        assert!(owner.is_some() || self.bug != Some(Bug::Unwrap), "every account has an owner");
        let addr = owner.and_then(|owner| owner.addr()).context("no owner")?;
        match call(addr, request, FORWARD_TIMEOUT).await {
            Ok(answer) => Ok(answer),
            Err(_) => call(addr, request, FORWARD_TIMEOUT).await,
        }
    }

    async fn invalidate(&self) -> Result<()> {
        let mut owners = self.owners.clone();
        loop {
            owners.changed().await?;
            if self.bug != Some(Bug::StaleCache) {
                let mut cache = self.cache();
                cache.epoch += 1;
                cache.balances.clear();
            }
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().expect("a panic ends the run")
    }
}

async fn issue_invoices(cluster: &Cluster) -> Result<()> {
    let candidacy = cluster.candidacy("invoices", Quorum::majority_of(3)).await?;
    loop {
        let leader = candidacy.elected().await?;
        let term = leader.term();
        while leader.is_held() {
            let next = call("db:80", &format!("NEXT {term} 0"), DATABASE_TIMEOUT).await;
            if let Ok(number) = next
                && leader.is_held()
            {
                tracing::info!("issues invoice {number}");
                _ = call("db:80", &format!("ISSUE {term} {number}"), DATABASE_TIMEOUT).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[derive(Default)]
struct Database {
    bug: Option<Bug>,
    /// The ids of each account's deposits.
    deposits: BTreeMap<String, BTreeSet<u64>>,
    /// The term in which each invoice was issued.
    invoices: BTreeMap<u64, u64>,
    fence: u64,
}

async fn database(bug: Option<Bug>) -> Result<()> {
    let database = Arc::new(Mutex::new(Database { bug, ..Database::default() }));
    serve(move |request| {
        std::future::ready(database.lock().expect("a panic ends the run").answer(&request))
    })
    .await
}

impl Database {
    fn answer(&mut self, request: &str) -> Result<u64> {
        match request.split(' ').collect::<Vec<_>>()[..] {
            [verb @ ("ADD" | "GET"), account, id] => {
                let deposits = self.deposits.entry(account.to_owned()).or_default();
                let id = if self.bug == Some(Bug::BlindRetry) {
                    deposits.len() as u64
                } else {
                    id.parse()?
                };
                if verb == "ADD" {
                    deposits.insert(id);
                }
                Ok(deposits.len() as u64)
            }
            [verb @ ("NEXT" | "ISSUE"), term, number] => {
                let term = term.parse()?;
                ensure!(term >= self.fence || self.bug == Some(Bug::NoFence), "fenced");
                self.fence = term;
                if verb == "ISSUE" {
                    let first = *self.invoices.entry(number.parse()?).or_insert(term);
                    assert!(first == term, "two leaders issued invoice {number}");
                }
                Ok(self.invoices.len() as u64)
            }
            _ => bail!("bad request"),
        }
    }
}

/// Sends one line on a new connection, and returns the number in the answer.
pub(super) async fn call(to: impl ToSocketAddrs, request: &str, limit: Duration) -> Result<u64> {
    let exchange = async {
        let mut stream = BufReader::new(TcpStream::connect(to).await?);
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        let mut answer = String::new();
        ensure!(stream.read_line(&mut answer).await? > 0, "no answer");
        answer.parse().ok().context(answer)
    };
    timeout(limit, exchange).await?
}

/// Answers the requests of [`call`] on port 80.
pub(super) async fn serve<F>(answer: impl Fn(String) -> F + Clone + Send + 'static) -> Result<()>
where
    F: Future<Output = Result<u64>> + Send,
{
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    loop {
        let mut stream = BufReader::new(listener.accept().await?.0);
        let answer = answer.clone();
        tokio::spawn(async move {
            let mut request = String::new();
            timeout(Duration::from_secs(30), stream.read_line(&mut request)).await??;
            let text = match answer(request.trim().to_owned()).await {
                Ok(number) => number.to_string(),
                Err(error) => error.to_string(),
            };
            stream.write_all(text.as_bytes()).await
        });
    }
}
