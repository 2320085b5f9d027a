//! A sharded HTTP service. Each customer belongs to one instance, and the others redirect requests
//! to it.
//!
//! Run it in two terminals, and query either instance. `/peers` lists the other instance within a
//! second:
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example http_service -- web-1@127.0.0.1 8001
//! cargo run -p chisme-examples --example http_service -- web-2@127.0.0.1 8002 127.0.0.1:4747
//! curl localhost:8001/peers
//! curl --location localhost:8001/customers/ada
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use axum::extract::{Path, RawQuery, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::serve::Listener;
use axum::{Json, Router};
use chisme::{Cluster, Cookie, Registration, Service, select, shutdown_signal};

const SERVICE: &str = "customers";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().context("usage: http_service NAME@HOST HTTP_PORT [SEED...]")?;
    let port: u16 = args.next().context("the HTTP port is missing")?.parse()?;

    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie);
    // On Kubernetes, the seed resolves to every pod. A pod that cannot reach the others should stay
    // unready rather than start its own cluster.
    builder = builder.require_seeds(std::env::var_os("KUBERNETES_SERVICE_HOST").is_some());
    for seed in args {
        builder = builder.seed(&seed);
    }
    let cluster = builder.start().await?;
    // Listen on all interfaces, because peers use whichever address this node advertises.
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    println!("{name} serves http://127.0.0.1:{port}/peers");
    run(cluster, listener, asked_to_end).await
}

/// Runs the service until `end` completes.
pub async fn run(
    cluster: Cluster,
    listener: impl Listener<Addr = SocketAddr>,
    end: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let routes = Router::new()
        .route("/customers/{id}", get(customer))
        .route("/peers", get(peers))
        .route("/ready", get(ready))
        .with_state(cluster.clone());
    let registered = cluster.register(Service::new(SERVICE, listener.local_addr()?.port())).await?;
    let drained = drained(end, registered);
    axum::serve(listener, routes).with_graceful_shutdown(drained).await?;

    // Leave gracefully so that peers do not report a failure.
    cluster.leave().await;
    Ok(())
}

/// Serves the request locally, or redirects the client if another node owns the customer.
async fn customer(
    State(cluster): State<Cluster>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
    uri: Uri,
) -> Response {
    // A node that is still joining would take every customer for its own.
    if let Err(why) = cluster.readiness() {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response();
    }
    let instances = cluster.running_instances(SERVICE);
    let owner = select::owner(&instances, &id).filter(|owner| !owner.member.is_local);
    // Redirect at most once, because nodes may briefly disagree on the owner.
    match owner.and_then(|owner| owner.addr()).filter(|_| query.is_none()) {
        Some(addr) => {
            Redirect::temporary(&format!("http://{addr}{}?redirected", uri.path())).into_response()
        }
        None => format!("{} answers for {id}\n", cluster.name()).into_response(),
    }
}

/// Returns the names of the members that are up, including this node. It never waits for the
/// network.
async fn peers(State(cluster): State<Cluster>) -> Json<Vec<String>> {
    Json(cluster.members().into_iter().map(|member| member.name.to_string()).collect())
}

/// Handles the readiness check. A node is ready once it has joined the cluster, or if it is the
/// cluster's first node.
async fn ready(State(cluster): State<Cluster>) -> (StatusCode, String) {
    match cluster.readiness() {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// Waits for `end`, then drains the service and gives peers a second to stop sending requests.
async fn drained(end: impl Future<Output = ()>, registered: Registration) {
    end.await;
    if registered.drain().await.is_ok() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
