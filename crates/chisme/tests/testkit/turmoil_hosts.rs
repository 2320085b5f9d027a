//! Tests that turmoil's faults apply to nodes and to the HTTP example.

#[expect(dead_code, reason = "the tests do not call `main`")]
#[path = "../../examples/http_service.rs"]
mod http_service;

use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use chisme::Cluster;
use chisme::testing::{self, Host};
use chisme_sim::secs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use turmoil::IpVersion;
use turmoil::net::{TcpListener, TcpStream};

use crate::{node, view};

fn simulation() -> turmoil::Builder {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(1).simulation_duration(secs(120)).tick_duration(secs(1) / 100);
    builder
}

#[test]
fn nodes_obey_partitions_and_holds() {
    for ip_version in [IpVersion::V4, IpVersion::V6] {
        let mut sim = simulation().ip_version(ip_version).build();
        sim.host("a", || async {
            node("a", Host::turmoil("a", 1)).start().await?.stopped().await;
            Ok(())
        });
        sim.client("b", async {
            let cluster = node("b", Host::turmoil("b", 1)).start().await?;
            cluster.wait_for_members(2, secs(5)).await?;
            turmoil::partition("a", "b");
            sleep(secs(20)).await;
            assert_eq!(view(&cluster), "b");
            turmoil::repair("a", "b");
            cluster.wait_for_members(2, secs(20)).await?;
            turmoil::hold("a", "b");
            sleep(secs(20)).await;
            assert_eq!(view(&cluster), "b");
            turmoil::release("a", "b");
            cluster.wait_for_members(2, secs(20)).await?;
            Ok(())
        });
        sim.run().expect("the client succeeds");
    }
}

/// Without `run_on`, the node would use real sockets and bypass turmoil's faults.
#[test]
fn node_without_a_simulated_host_is_refused() {
    let mut sim = simulation().build();
    sim.client("a", async {
        let started = Cluster::builder("web@a").cookie(testing::cookie()).start().await;
        let error = started.expect_err("real sockets are refused in turmoil").to_string();
        assert!(error.contains("run_on"), "{error}");
        Ok(())
    });
    sim.run().expect("the client succeeds");
}

#[test]
fn wrong_turmoil_host_name_is_refused() {
    let mut sim = simulation().build();
    sim.host("a", pending);
    sim.client("b", async {
        for wrong in ["a", "typo"] {
            let started = node("b", Host::turmoil(wrong, 1)).start().await;
            let error = started.expect_err("the host is the wrong one").to_string();
            assert!(error.contains("Host::turmoil"), "{error}");
        }
        Ok(())
    });
    sim.run().expect("the client succeeds");
}

#[test]
fn two_nodes_on_one_host_form_a_cluster() {
    let mut sim = simulation().build();
    sim.client("a", async {
        let [one, other] = ["x", "y"].map(|name| node(name, Host::turmoil("a", 1)).start());
        let (one, _other) = tokio::try_join!(one, other)?;
        one.wait_for_members(2, secs(20)).await?;
        Ok(())
    });
    sim.run().expect("the client succeeds");
}

struct Listener(TcpListener);

impl axum::serve::Listener for Listener {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        self.0.accept().await.expect("the listener is open")
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

async fn get(host: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((host, 80)).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[test]
fn http_service_redirects_only_to_instances_that_it_reaches() {
    let mut sim = simulation().build();
    for name in ["a", "b"] {
        sim.host(name, move || async move {
            let cluster = node(name, Host::turmoil(name, 1)).start().await?;
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).await?;
            Ok(http_service::run(cluster, Listener(listener), pending()).await?)
        });
    }
    let redirects = async || {
        let responses = [get("a", "/customers/ada").await?, get("b", "/customers/ada").await?];
        io::Result::Ok(responses.iter().filter(|response| response.contains(" 307 ")).count())
    };
    sim.client("browser", async move {
        sleep(secs(5)).await;
        assert_eq!(redirects().await?, 1);
        turmoil::partition("a", "b");
        sleep(secs(20)).await;
        assert_eq!(redirects().await?, 0);
        assert!(get("a", "/peers").await?.ends_with(r#"["web@a"]"#));
        Ok(())
    });
    sim.run().expect("the client succeeds");
}
