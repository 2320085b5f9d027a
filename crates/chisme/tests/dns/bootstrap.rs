//! Tests that nodes discover each other through DNS alone.

use std::net::SocketAddr;
use std::time::Duration;

use chisme::internal::{ClusterExt, SeedOutcome};
use chisme::seed::SeedError;
use chisme::test_util::with_seed_cadence;
use chisme::{Cluster, Cookie, NotReady};
use chisme_proto::SeedCadence;
use hickory_server::proto::op::ResponseCode;
use hickory_server::proto::rr::RecordType;

use crate::DEADLINE;
use crate::name_server::{Fault, NameServer, ip, srv};

async fn node(name: &str, bind: &str, seed: &str, server: &NameServer) -> Cluster {
    Cluster::builder(name)
        .cookie(Cookie::new("a cookie for these tests").expect("long enough"))
        .bind(bind.parse().expect("an address"))
        .seed(seed)
        .name_server(server.addr())
        .start()
        .await
        .expect("start the node")
}

fn port(node: &Cluster) -> u16 {
    node.local_addrs().first().map(SocketAddr::port).expect("bound")
}

async fn all_see(nodes: &[&Cluster]) {
    for node in nodes {
        node.wait_for_members(nodes.len(), DEADLINE).await.expect("a whole view");
    }
}

#[tokio::test]
async fn nodes_join_when_srv_record_appears() {
    let server = NameServer::start().await;
    let seed = "_chisme._udp.late.test";
    let a = node("a@h", "127.0.0.1:0", seed, &server).await;
    let b = node("b@h", "127.0.0.1:0", seed, &server).await;
    let said = async |node: &Cluster| {
        let status = node.status().await.expect("runs");
        status.seeds[0].last.clone()
    };
    let not_there = SeedOutcome::Failed(SeedError::NoSuchName);
    let mut polls = tokio::time::interval(Duration::from_millis(20));
    let seen = async {
        while said(&a).await != not_there || said(&b).await != not_there {
            polls.tick().await;
        }
    };
    tokio::time::timeout(DEADLINE, seen).await.expect("the answer is shown");

    server.set("here.late.test.", [ip("127.0.0.1")]).await;
    let targets = [&a, &b].map(|node| srv(0, 0, port(node), "here.late.test."));
    server.set("_chisme._udp.late.test.", targets).await;
    all_see(&[&a, &b]).await;
    assert!([said(&a).await, said(&b).await].contains(&SeedOutcome::Found(2)));
}

#[tokio::test]
async fn nodes_join_through_a_records() {
    let server = NameServer::start().await;
    let a = node("a@h", "127.0.0.1:0", "127.0.0.1:1", &server).await;
    server.set("four.test.", [ip("127.0.0.1")]).await;
    let b = node("b@h", "127.0.0.1:0", &format!("four.test:{}", port(&a)), &server).await;
    all_see(&[&a, &b]).await;
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn nodes_join_through_aaaa_records() {
    let server = NameServer::start().await;
    let c = node("c@h", "[::1]:0", "127.0.0.1:1", &server).await;
    server.set("six.test.", [ip("::1")]).await;
    let d = node("d@h", "[::1]:0", &format!("six.test:{}", port(&c)), &server).await;
    all_see(&[&c, &d]).await;
}

#[tokio::test]
async fn failing_lookup_does_not_fail_start() {
    let mut server = NameServer::start().await;
    server.set("x.test.", [ip("127.0.0.1")]).await;
    server.stop().await;
    let a = node("a@h", "127.0.0.1:0", "127.0.0.1:1", &server).await;
    let b = node("b@h", "127.0.0.1:0", &format!("x.test:{}", port(&a)), &server).await;
    server.serve().await;
    all_see(&[&a, &b]).await;
}

#[tokio::test]
async fn connect_accepts_every_seed_format() {
    let server = NameServer::start().await;
    let a = node("a@127.0.0.1", "127.0.0.1:0", "127.0.0.1:1", &server).await;
    server.set("x.test.", [ip("127.0.0.1")]).await;
    server.set("_x._udp.test.", [srv(0, 0, port(&a), "x.test.")]).await;
    let at = port(&a);
    for (n, seed) in [
        format!("127.0.0.1:{at}"),
        format!("x.test:{at}"),
        format!("dns+x.test:{at}"),
        "_x._udp.test".to_owned(),
        "dnssrv+_x._udp.test".to_owned(),
        format!("a@127.0.0.1:{at}"),
    ]
    .iter()
    .enumerate()
    {
        let b = node(&format!("b{n}@127.0.0.1"), "127.0.0.1:0", "127.0.0.1:1", &server).await;
        b.connect(seed).await.expect("looked up");
        b.leave().await;
    }
}

#[tokio::test]
async fn dead_addresses_do_not_hide_live_seed() {
    let server = NameServer::start().await;
    for name in ["many.test.", "more.test."] {
        let dead = (0..256).map(|n| ip(&format!("127.{}.0.{n}", 100 + name.len())));
        server.set(name, dead).await;
    }
    let a = node("a@h", "127.0.0.1:0", "127.0.0.1:1", &server).await;
    let seeds = ["many.test:1", "more.test:1", &format!("127.0.0.1:{}", port(&a))];
    // Delay retries past the test's deadline so that the node must join after its first lookup.
    let mut cadence = SeedCadence::default();
    cadence.alone_min = 10 * DEADLINE;
    cadence.alone_max = 10 * DEADLINE;
    let mut builder = with_seed_cadence(Cluster::builder("b@h"), cadence)
        .cookie(Cookie::new("a cookie for these tests").expect("long enough"))
        .bind("127.0.0.1:0".parse().expect("an address"))
        .name_server(server.addr());
    for seed in seeds {
        builder = builder.seed(seed);
    }
    let b = builder.start().await.expect("start the node");
    b.wait_for_members(2, DEADLINE).await.expect("the node finds the live seed");
}

#[tokio::test]
async fn require_seeds_delays_bootstrap_until_dns_lists_the_node() {
    let server = NameServer::start().await;
    let seed = "_chisme._udp.pods.test";
    let strict = Cluster::builder("a@h")
        .cookie(Cookie::new("a cookie for these tests").expect("long enough"))
        .bind(([127, 0, 0, 1], 0).into())
        .seed(seed)
        .require_seeds(true)
        .name_server(server.addr());
    let strict = strict.start().await.expect("start the node");
    let lenient = node("b@h", "127.0.0.1:0", "missing.test", &server).await;
    let until = async |holds: &dyn Fn() -> bool| {
        let mut polls = tokio::time::interval(Duration::from_millis(20));
        while !holds() {
            polls.tick().await;
        }
    };
    tokio::time::timeout(DEADLINE, until(&|| lenient.readiness().is_ok()))
        .await
        .expect("no such name");
    while strict.status().await.expect("runs").seeds[0].last == SeedOutcome::NotAsked {
        tokio::task::yield_now().await;
    }
    assert_eq!(strict.status().await.expect("runs").seeds[0].full_names, [format!("{seed}.")]);
    assert_eq!(strict.readiness(), Err(NotReady::SeedsUnresolved));

    server.set("a.pods.test.", [ip("127.0.0.1")]).await;
    server.set("_chisme._udp.pods.test.", [srv(0, 0, port(&strict), "a.pods.test.")]).await;
    tokio::time::timeout(DEADLINE, until(&|| strict.readiness().is_ok()))
        .await
        .expect("the node becomes ready");
}

/// Waits until the latest lookup of each node has failed with an error that `is_expected` accepts.
async fn all_lookups_fail(nodes: &[Cluster], is_expected: fn(&SeedError) -> bool) {
    let mut polls = tokio::time::interval(Duration::from_millis(20));
    let failed = async {
        for node in nodes {
            loop {
                let status = node.status().await.expect("the node is running");
                match &status.seeds[0].last {
                    SeedOutcome::Failed(error) if is_expected(error) => break,
                    _ => polls.tick().await,
                };
            }
        }
    };
    tokio::time::timeout(DEADLINE, failed).await.expect("the lookups fail");
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn dns_timeout_or_server_failure_keeps_a_node_unready() {
    let server = NameServer::start().await;
    let seed = "_chisme._udp.pods.test.";
    let server_failure = Some(Fault::Code(ResponseCode::ServFail));
    server.fail(seed, RecordType::SRV, server_failure);
    let mut cadence = SeedCadence::default();
    cadence.alone_min = Duration::from_millis(100);
    cadence.alone_max = cadence.alone_min;
    let mut nodes = Vec::new();
    for (name, require_seeds) in [("lenient@h", false), ("strict@h", true)] {
        let builder = with_seed_cadence(Cluster::builder(name), cadence.clone())
            .cookie(Cookie::new("a cookie for these tests").expect("long enough"))
            .bind(([127, 0, 0, 1], 0).into())
            .seed(seed)
            .require_seeds(require_seeds)
            .name_server(server.addr());
        nodes.push(builder.start().await.expect("start the node"));
    }
    all_lookups_fail(&nodes, |error| matches!(error, SeedError::ServerFailure(_))).await;
    server.fail(seed, RecordType::SRV, Some(Fault::Silence));
    all_lookups_fail(&nodes, |error| *error == SeedError::Timeout).await;
    // Lookups do not overlap, so one more result proves that the nodes have handled both errors.
    server.fail(seed, RecordType::SRV, server_failure);
    all_lookups_fail(&nodes, |error| matches!(error, SeedError::ServerFailure(_))).await;
    for node in &nodes {
        assert_eq!(node.readiness(), Err(NotReady::SeedsUnresolved));
    }

    server.set("here.pods.test.", [ip("127.0.0.1")]).await;
    server.set(seed, nodes.iter().map(|node| srv(0, 0, port(node), "here.pods.test."))).await;
    server.fail(seed, RecordType::SRV, None);
    all_see(&[&nodes[0], &nodes[1]]).await;
    assert!(nodes.iter().all(|node| node.readiness().is_ok()));
}
