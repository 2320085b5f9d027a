//! Runs a service as the tutorial does: on `tokio::net` and `std::time`, through `chisme-libc`.

use std::time::{Duration, Instant};

use chisme::{Cluster, Service};
use chisme_faults::{Fault, Process, Result, Simulation, cookie, replay};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

const FAULT_START: Duration = Duration::from_secs(5);
const FAULT_LENGTH: Duration = Duration::from_secs(20);

#[test]
fn ordinary_sockets_and_clocks_follow_the_simulation() {
    let system = |sim: &mut Simulation| {
        sim.service("web", 2, server);
        sim.client("caller", caller);
    };
    replay(system, 1, &[Fault::freeze("web-0").at(FAULT_START).lasting(FAULT_LENGTH)]);
}

/// Answers each connection with the name of its host.
async fn server(process: Process) -> Result {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    let builder = Cluster::builder("web").cookie(cookie()).seed("web");
    let _cluster = builder.service(Service::new("web", 80)).start().await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        _ = stream.write_all(process.name().as_bytes()).await;
    }
}

async fn caller(_: Process) -> Result {
    let started = Instant::now();
    let cluster = Cluster::builder("caller").cookie(cookie()).seed("web").start().await?;
    cluster.wait_for_members(3, FAULT_START).await?;
    assert_eq!(call_all(&cluster).await?, ["web-0", "web-1"]);

    // The frozen instance no longer answers, and is no longer offered.
    sleep(FAULT_START + FAULT_LENGTH / 2).await;
    assert!(call("web-0:80").await.is_err());
    assert_eq!(call_all(&cluster).await?, ["web-1"]);

    sleep(FAULT_LENGTH).await;
    assert_eq!(call_all(&cluster).await?, ["web-0", "web-1"]);
    assert!(started.elapsed() > FAULT_START + FAULT_LENGTH, "the clock of std is simulated");
    Ok(())
}

/// Calls each instance that the node offers, and returns the sorted answers.
async fn call_all(cluster: &Cluster) -> Result<Vec<String>> {
    let mut answers = Vec::new();
    for instance in cluster.instances("web") {
        answers.push(call(&instance.addr().ok_or("no address")?.to_string()).await?);
    }
    answers.sort();
    Ok(answers)
}

async fn call(addr: &str) -> Result<String> {
    let mut answer = String::new();
    let mut stream = TcpStream::connect(addr).await?;
    timeout(Duration::from_secs(1), stream.read_to_string(&mut answer)).await??;
    Ok(answer)
}
