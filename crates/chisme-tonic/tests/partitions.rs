//! Runs the `calls` example under turmoil, where partitions affect both gRPC calls and gossip.

#[expect(dead_code, reason = "the test does not call `main`")]
#[path = "../examples/calls.rs"]
mod calls;

use std::future::pending;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use chisme::testing::{self, Host};
use chisme::{Cluster, Service};
use hyper_util::rt::TokioIo;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

const PORT: u16 = 9001;

async fn node(host: &str) -> turmoil::Result<Cluster> {
    let builder = Cluster::builder(&format!("shop@{host}")).cookie(testing::cookie()).seed("a");
    Ok(builder.run_on(Host::turmoil(host, 1)).start().await?)
}

fn connect(endpoint: Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(|uri: Uri| async move {
        let addr = uri.authority().expect("the channel names an address").as_str();
        TcpStream::connect(addr).await.map(TokioIo::new)
    }))
}

/// Accepts turmoil connections and bridges each to a `DuplexStream` that tonic's server can use.
async fn incoming() -> io::Result<ReceiverStream<io::Result<DuplexStream>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let (sender, connections) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (mut ours, theirs) = duplex(4_096);
            tokio::spawn(async move { copy_bidirectional(&mut stream, &mut ours).await });
            _ = sender.send(Ok(theirs)).await;
        }
    });
    Ok(ReceiverStream::new(connections))
}

/// Calls `stock` for 15 s and returns the results.
async fn results(cluster: &Cluster) -> Vec<String> {
    let mut lines = Vec::new();
    let calls = calls::call(cluster, "stock", connect, |line| lines.push(line));
    _ = timeout(Duration::from_secs(15), calls).await;
    lines
}

#[test]
fn calls_avoid_an_instance_that_is_cut_off() {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(1).simulation_duration(Duration::from_secs(60));
    let mut sim = builder.tick_duration(Duration::from_millis(10)).build();
    for host in ["a", "b"] {
        sim.host(host, move || async move {
            let cluster = node(host).await?;
            calls::serve(&cluster, Service::new("stock", PORT), incoming().await?, pending()).await
        });
    }
    sim.client("caller", async {
        let cluster = node("caller").await?;
        // The first two calls may fail, because the node has not discovered the instances yet.
        let lines = results(&cluster).await;
        assert!(lines[2..].iter().all(|line| line == "stock answers"), "{lines:?}");

        turmoil::partition("b", "a");
        turmoil::partition("b", "caller");
        assert_eq!(results(&cluster).await.last().expect("a call was made"), "stock answers");

        turmoil::partition("a", "caller");
        let lines = results(&cluster).await;
        assert_ne!(lines[0], "stock answers", "the partition cuts the call, too");
        assert_eq!(
            lines.last().expect("a call was made"),
            "stock: no instance of stock is running"
        );
        Ok(())
    });
    sim.run().expect("the client succeeds");
}
