//! Times the calls on a service's request path, with 1,000 instances on ten real nodes. One
//! instance on each node owns keys.
//!
//! Each call is compared with `copy_all`, a naive lookup that uses no index and copies each member
//! and service. The figures are printed as `NAME = VALUE`.

use std::hint::black_box;
use std::time::{Duration, Instant};

use chisme::{Cluster, Cookie, Member, Quorum, Service, select};

const NODES: usize = 10;
const INSTANCES_PER_NODE: usize = 100;
const SERVICE: &str = "carts";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let cookie = Cookie::random();
    let mut nodes: Vec<Cluster> = Vec::new();
    let mut owners = Vec::new();
    for n in 0..NODES {
        let mut builder = Cluster::builder(format!("n{n}@bench.test"));
        builder = builder.cookie(cookie.clone()).bind("127.0.0.1:0".parse()?);
        if let Some(first) = nodes.first() {
            builder = builder.seed(&first.local_addrs()[0].to_string());
        }
        for id in 1..INSTANCES_PER_NODE {
            builder = builder.service(service(id));
        }
        let node = builder.start().await?;
        owners.push(node.own_keys(service(0), Quorum::majority_of(NODES)).await?);
        nodes.push(node);
    }
    let (node, own) = (&nodes[0], &owners[0]);
    let deadline = Instant::now() + Duration::from_secs(60);
    while node.instances(SERVICE).len() < NODES * INSTANCES_PER_NODE
        || !owners.iter().all(|one| one.has_majority())
    {
        anyhow::ensure!(Instant::now() < deadline, "the cluster has not formed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let reference = time(|_| copy_all(node)).await;
    let owner = time(|key| own.owner(key).expect("each key has an owner")).await;
    let owns = time(|key| own.owns(key)).await;
    let instances = time(|_| node.instances(SERVICE)).await;
    let running = node.running_instances(SERVICE);
    let select_owner = time(|key| select::owner(&running, key).expect("instances run")).await;
    println!("lookup select_owner = {select_owner:.2} µs");
    println!("lookup reference = {reference:.0} µs");
    for (name, micros) in [("owner", owner), ("owns", owns), ("instances", instances)] {
        println!("lookup {name} = {micros:.2} µs");
        println!("lookup {name}.ratio = {:.4}", micros / reference);
    }
    Ok(())
}

fn service(id: usize) -> Service {
    Service::new(SERVICE, 8080)
        .with_id(&format!("carts-{id}"))
        .with_version("2.3")
        .with_tag("primary")
}

fn copy_all(node: &Cluster) -> Vec<(Member, Service)> {
    let mut all = Vec::new();
    for member in node.snapshot().members() {
        for service in member.services().filter(|one| one.has_name(SERVICE)) {
            all.push((member.clone(), service.clone()));
        }
    }
    all
}

/// Returns the time of one call in microseconds: the median of several batches.
async fn time<T>(call: impl Fn([u8; 4]) -> T) -> f64 {
    const BATCH: u32 = 50;
    let mut batches = Vec::new();
    for _ in 0..41 {
        let start = Instant::now();
        for key in 0..BATCH {
            black_box(call(key.to_be_bytes()));
        }
        batches.push(start.elapsed() / BATCH);
        // Yield to the runtime so that the nodes can renew their leases.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    batches.sort_unstable();
    batches[batches.len() / 2].as_secs_f64() * 1e6
}
