//! Runs the `calls` example of chisme-tonic in simulated processes, where faults affect both gRPC
//! calls and gossip.

#[expect(dead_code, reason = "the test does not call `main`")]
#[path = "../../../chisme-tonic/examples/calls.rs"]
mod calls;

use std::time::Duration;

use chisme::{Cluster, Service};
use chisme_faults::net::tonic::{Incoming, connect_lazy};
use chisme_faults::{Fault, Process, Search, replay};
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

const PORT: u16 = 9001;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

async fn join(process: &Process) -> chisme_faults::Result<Cluster> {
    let builder = Cluster::builder(format!("shop@{}", process.name()));
    Ok(builder.cookie(chisme_faults::cookie()).seed("stock").start().await?)
}

async fn stock(process: Process) -> chisme_faults::Result {
    let shutdown = chisme::shutdown_signal();
    let cluster = join(&process).await?;
    let incoming = Incoming::bind(("0.0.0.0", PORT)).await?;
    calls::serve(&cluster, Service::new("stock", PORT), incoming, shutdown).await?;
    cluster.leave().await;
    Ok(())
}

/// Calls `stock` for 15 s and returns the results.
async fn results(cluster: &Cluster) -> Vec<String> {
    let mut lines = Vec::new();
    let calls = calls::call(cluster, "stock", |line| lines.push(line));
    _ = timeout(Duration::from_secs(15), calls).await;
    lines
}

async fn cut_off_one_by_one(process: Process) -> chisme_faults::Result {
    let cluster = join(&process).await?;
    // The first two calls may fail, because the node has not discovered the instances yet.
    let lines = results(&cluster).await;
    assert!(lines[2..].iter().all(|line| line == "stock answers"), "{lines:?}");

    process.inject(Fault::partition(&["stock-1"], &["stock-0", "caller"])).await;
    assert_eq!(results(&cluster).await.last().expect("a call was made"), "stock answers");

    process.inject(Fault::partition(&["stock-0"], &["caller"])).await;
    let lines = results(&cluster).await;
    assert_ne!(lines[0], "stock answers", "the partition cuts the call, too");
    assert_eq!(lines.last().expect("a call was made"), "stock: no instance of stock is running");
    Ok(())
}

#[test]
fn calls_avoid_an_instance_that_is_cut_off() {
    replay(
        |sim| {
            sim.service("stock", 2, stock);
            sim.client("caller", cut_off_one_by_one);
        },
        1,
        &[],
    );
}

/// Makes unary and streaming calls through chisme's channel.
async fn balanced_caller(process: Process) -> chisme_faults::Result {
    let cluster = join(&process).await?;
    let mut client = HealthClient::new(chisme_tonic::channel(&cluster, "stock"));
    process
        .check(async || {
            timeout(CALL_TIMEOUT, client.check(HealthCheckRequest::default())).await??;
            let stream =
                timeout(CALL_TIMEOUT, client.watch(HealthCheckRequest::default())).await??;
            timeout(CALL_TIMEOUT, stream.into_inner().message()).await??.ok_or("no message")?;
            Ok(())
        })
        .await;
    Ok(())
}

/// Gossip still gets through, so the instance stays up, and only the channel can notice.
#[test]
fn channel_replaces_a_connection_that_has_vanished() {
    replay(
        |sim| {
            sim.service("stock", 1, stock);
            sim.client("caller", balanced_caller);
        },
        1,
        &[Fault::blackhole(&["stock-0"], &["caller"]).at(Duration::from_secs(5))],
    );
}

/// Like `stock`, but may pause for a minute.
async fn pausing_stock(_: Process) -> chisme_faults::Result {
    let builder = Cluster::builder("shop@stock-0").max_freeze(Duration::from_secs(60));
    let cluster = builder.cookie(chisme_faults::cookie()).start().await?;
    let incoming = Incoming::bind(("0.0.0.0", PORT)).await?;
    calls::serve(&cluster, Service::new("stock", PORT), incoming, std::future::pending()).await?;
    Ok(())
}

/// Waits for an answer while the server pauses for 40 s.
async fn patient_caller(process: Process) -> chisme_faults::Result {
    let cluster = join(&process).await?;
    cluster.wait_for_services(&["stock"], Duration::from_secs(10)).await?;
    let mut client = HealthClient::new(chisme_tonic::channel(&cluster, "stock"));
    client.check(HealthCheckRequest::default()).await?;

    let pause = Duration::from_secs(40);
    process.inject(Fault::freeze("stock-0").at(process.elapsed()).lasting(pause)).await;
    let start = process.elapsed();
    client.check(HealthCheckRequest::default()).await?;
    assert!(process.elapsed() - start > Duration::from_secs(39), "the request has waited");
    Ok(())
}

#[test]
fn request_outlasts_a_pause_that_max_freeze_allows() {
    replay(
        |sim| {
            sim.service("stock", 1, pausing_stock);
            sim.client("caller", patient_caller);
        },
        1,
        &[],
    );
}

/// Sends requests of up to 200 kB through tonic's own channel.
async fn plain_caller(process: Process) -> chisme_faults::Result {
    let endpoint = Endpoint::from_shared(format!("http://stock-0:{PORT}"))?;
    let mut client = HealthClient::new(connect_lazy(endpoint.clone()));
    process
        .check(async || {
            let service = "x".repeat(if process.random(0..10) == 0 { 200_000 } else { 1 });
            let call = timeout(CALL_TIMEOUT, client.check(HealthCheckRequest { service }));
            let Ok(answer) = call.await else {
                // If the host has moved, TCP would keep the dead connection for 15 minutes.
                client = HealthClient::new(connect_lazy(endpoint.clone()));
                return Err("no answer".into());
            };
            let status = answer.expect_err("there is no such service");
            if status.code() == tonic::Code::NotFound { Ok(()) } else { Err(status.into()) }
        })
        .await;
    Ok(())
}

/// `.ci/nightly faults` runs this with 1,000 random seeds.
#[test]
fn tonic_raises_no_false_alarm() {
    let search = Search::new(|sim| {
        sim.service("stock", 3, stock);
        sim.client("balanced", balanced_caller);
        sim.client("plain", plain_caller);
    });
    search.rng_seeds(1..=3).run();
}
