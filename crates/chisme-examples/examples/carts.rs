//! Shopping carts that are kept in memory, and divided among up to three instances.
//!
//! Each shard has a task of its own, which holds the shard's guard and owns its carts. The carts
//! are dropped with the guard, so a shard that moves away and comes back finds no stale cart.
//!
//! Run it in three terminals, and call any instance. The carts survive if you stop one.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example carts -- /tmp/carts a@127.0.0.1 8001
//! cargo run -p chisme-examples --example carts -- /tmp/carts b@127.0.0.1 8002 127.0.0.1:4747
//! cargo run -p chisme-examples --example carts -- /tmp/carts c@127.0.0.1 8003 127.0.0.1:4747
//! curl localhost:8001/started
//! curl --location localhost:8001/carts/42 --data socks
//! curl --location localhost:8002/carts/42
//! ```

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use chisme::{Cluster, Cookie, KeyGuard, Owners, Quorum, Service, shutdown_signal};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

const MAX_INSTANCES: usize = 3;

/// Many more shards than instances, because a few shards would spread unevenly.
const SHARDS: u64 = 256;

/// How many requests may wait for one shard.
const MAX_WAITING: usize = 64;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let folder = args.next().context("usage: carts FOLDER NAME@HOST HTTP_PORT [SEED...]")?;
    let name = args.next().context("missing the node name")?;
    let port: u16 = args.next().context("missing the HTTP port")?.parse()?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;

    let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    // An instance that cannot reach its seeds must not pass its startup probe.
    let builder = Cluster::builder(&name).cookie(cookie).seeds(args).require_seeds(true);
    let cluster = builder.start().await?;
    fs::create_dir_all(&folder)?;
    let shop = Shop::start(&cluster, port, Files(folder.into())).await?;
    let routes = Router::new()
        .route("/carts/{customer}", get(show_cart).post(add_item))
        .route("/started", get(started))
        .with_state(Arc::new(shop));
    println!("{name} serves http://127.0.0.1:{port}/carts/42");
    axum::serve(listener, routes).with_graceful_shutdown(asked_to_end).await?;
    cluster.leave().await;
    Ok(())
}

pub type Items = Vec<String>;

pub struct Cart {
    pub items: Items,
    /// The number that the database has given to this load of the cart.
    pub load: u64,
}

/// The database that all instances share.
///
/// A write can arrive after its shard has moved, for example because its instance froze in the
/// middle of a request. Only the database can stop that write, so it counts the loads of each cart,
/// and accepts writes only from the latest one.
pub trait Database: Clone + Send + Sync + 'static {
    /// In SQL: `UPDATE carts SET loads = loads + 1 WHERE customer = $1 RETURNING items, loads`.
    fn load(&self, customer: u64) -> impl Future<Output = io::Result<Cart>> + Send;

    /// In SQL: `UPDATE carts SET items = $2 WHERE customer = $1 AND loads = $3`. Fails if that
    /// updates no row.
    fn store(&self, customer: u64, cart: &Cart) -> impl Future<Output = io::Result<()>> + Send;
}

/// One instance of the service. `tests/library` runs it under restarts and partitions.
pub struct Shop {
    owners: Owners,
    shards: Vec<mpsc::Sender<Request>>,
    _tasks: JoinSet<()>,
}

struct Request {
    customer: u64,
    /// `None` if the cart is only read.
    new_item: Option<String>,
    /// Dropping this refuses the request.
    answer: oneshot::Sender<Items>,
}

impl Shop {
    pub async fn start(
        cluster: &Cluster,
        port: u16,
        database: impl Database,
    ) -> Result<Self, chisme::Error> {
        let service = Service::new("carts", port);
        let owners = cluster.own_keys(service, Quorum::majority_of(MAX_INSTANCES)).await?;
        let mut shards = Vec::new();
        let mut tasks = JoinSet::new();
        for shard in 0..SHARDS {
            let (sender, requests) = mpsc::channel(MAX_WAITING);
            tasks.spawn(run_shard(owners.clone(), shard, database.clone(), requests));
            shards.push(sender);
        }
        Ok(Self { owners, shards, _tasks: tasks })
    }

    /// Returns a customer's items, after adding `new_item`. Returns `None` if this instance does
    /// not own the cart, is overloaded, or gets an error from the database.
    pub async fn call(&self, customer: u64, new_item: Option<String>) -> Option<Items> {
        let (answer, cart) = oneshot::channel();
        let shard = &self.shards[(customer % SHARDS) as usize];
        shard.try_send(Request { customer, new_item, answer }).ok()?;
        cart.await.ok()
    }
}

/// Serves a shard whenever this instance owns it.
async fn run_shard(
    owners: Owners,
    shard: u64,
    database: impl Database,
    mut requests: mpsc::Receiver<Request>,
) {
    while let Some(request) = requests.recv().await {
        // Without a guard, the request is dropped, which refuses it.
        if let Some(guard) = owners.hold(shard.to_be_bytes()) {
            serve_until_lost(guard, &database, request, &mut requests).await;
        }
    }
}

async fn serve_until_lost(
    guard: KeyGuard,
    database: &impl Database,
    mut request: Request,
    requests: &mut mpsc::Receiver<Request>,
) {
    // These carts live exactly as long as the guard.
    let mut carts = HashMap::new();
    loop {
        if let Err(error) = serve(request, &guard, &mut carts, database).await {
            eprintln!("a request has failed: {error}");
        }
        let next = tokio::select! {
            biased;
            () = guard.lost() => None,
            next = requests.recv() => next,
        };
        let Some(next) = next else { return };
        request = next;
    }
}

async fn serve(
    request: Request,
    guard: &KeyGuard,
    carts: &mut HashMap<u64, Cart>,
    database: &impl Database,
) -> io::Result<()> {
    // Take the cart out, so that it is loaded again if the write fails.
    let mut cart = match carts.remove(&request.customer) {
        Some(cart) => cart,
        None => database.load(request.customer).await?,
    };
    // If the guard is still held, the next owner loads the cart later than this instance has.
    if !guard.is_held() {
        return Ok(());
    }
    if let Some(item) = request.new_item {
        cart.items.push(item);
        database.store(request.customer, &cart).await?;
    }
    _ = request.answer.send(cart.items.clone());
    carts.insert(request.customer, cart);
    Ok(())
}

async fn show_cart(State(shop): State<Arc<Shop>>, Path(customer): Path<u64>) -> Response {
    respond(&shop, customer, None).await
}

async fn add_item(
    State(shop): State<Arc<Shop>>,
    Path(customer): Path<u64>,
    item: String,
) -> Response {
    if item.is_empty() || item.contains('\n') {
        return (StatusCode::BAD_REQUEST, "an item is one line of text\n").into_response();
    }
    respond(&shop, customer, Some(item)).await
}

/// Answers with the cart, or redirects the client to the cart's owner.
async fn respond(shop: &Shop, customer: u64, new_item: Option<String>) -> Response {
    let owner = shop.owners.owner((customer % SHARDS).to_be_bytes());
    if let Some(owner) = owner
        && !owner.member.is_local
        && let Some(addr) = owner.addr()
    {
        return Redirect::temporary(&format!("http://{addr}/carts/{customer}")).into_response();
    }
    match shop.call(customer, new_item).await {
        Some(cart) => format!("{cart:?}\n").into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, "try again\n").into_response(),
    }
}

/// The startup probe, for which a rollout waits before it stops the next instance.
async fn started(State(shop): State<Arc<Shop>>) -> (StatusCode, &'static str) {
    if shop.owners.is_ready() {
        (StatusCode::OK, "started\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "this instance cannot vote yet\n")
    }
}

/// A folder that stands in for the database. A cart's file has the number of its loads on the first
/// line, and then one item on each line.
#[derive(Clone)]
struct Files(PathBuf);

impl Files {
    /// Replaces a cart with the result of `change`, under a lock, and returns the new cart.
    async fn update(
        &self,
        customer: u64,
        change: impl FnOnce(Cart) -> io::Result<Cart> + Send + 'static,
    ) -> io::Result<Cart> {
        let path = self.0.join(customer.to_string());
        let updated = tokio::task::spawn_blocking(move || {
            let lock = File::create(path.with_extension("lock"))?;
            lock.lock()?;
            let text = if path.exists() { fs::read_to_string(&path)? } else { String::new() };
            let mut lines = text.lines();
            let load = lines.next().unwrap_or("0").parse().map_err(io::Error::other)?;
            let cart = change(Cart { items: lines.map(str::to_owned).collect(), load })?;

            let unfinished = path.with_extension("new");
            fs::write(&unfinished, format!("{}\n{}", cart.load, cart.items.join("\n")))?;
            fs::rename(unfinished, path)?;
            Ok(cart)
        });
        updated.await?
    }
}

impl Database for Files {
    async fn load(&self, customer: u64) -> io::Result<Cart> {
        self.update(customer, |stored| Ok(Cart { load: stored.load + 1, ..stored })).await
    }

    async fn store(&self, customer: u64, cart: &Cart) -> io::Result<()> {
        let new = Cart { items: cart.items.clone(), load: cart.load };
        let stored = self.update(customer, move |stored| {
            if stored.load != new.load {
                return Err(io::Error::other("another instance has loaded the cart"));
            }
            Ok(new)
        });
        stored.await.map(drop)
    }
}
