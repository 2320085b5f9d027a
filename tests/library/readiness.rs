//! Tests when a node becomes ready, and what it says until then.

use std::assert_matches;

use chisme::internal::{AgentSettings, ClusterExt};
use chisme::seed::{Contact, SeedError, SeedFuture, SeedSource};
use chisme::{Builder, Cluster, Cookie, ErrorKind, NotReady, Service, Stopped};
use chisme_proto::{ContactResult, Greeting};
use chisme_sim::{millis, secs};
use chisme_test::Network;
use tokio::time::{sleep, timeout};

/// Returns a builder for a node whose only seed is host `a`.
fn seeded_by_a(network: &Network, host: &str) -> Builder {
    let builder = Cluster::builder(format!("web@{host}")).cookie(chisme_test::cookie());
    builder.seed("a").run_on(network.host(host))
}

/// Starts a node and asserts that it is not ready just before 8 s. Returns just after 8 s.
async fn start_and_wait_8_s(builder: Builder) -> Cluster {
    let cluster = builder.start().await.expect("start the node");
    sleep(millis(7_950)).await;
    assert_eq!(cluster.readiness(), Err(NotReady::SeedsSilent));
    sleep(millis(100)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn seed_with_a_closed_port_delays_readiness_by_8_s() {
    for require_seeds in [false, true] {
        let network = Network::new(1);
        let _without_a_node = network.host("a");
        let builder = seeded_by_a(&network, "b").require_seeds(require_seeds);
        assert_eq!(start_and_wait_8_s(builder).await.readiness(), Ok(()), "{require_seeds}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_seed_delays_readiness_by_8_s_unless_seeds_are_required() {
    let network = Network::new(1);
    let _seed = seeded_by_a(&network, "a").start().await.expect("start the node");
    let _hosts = [network.host("b"), network.host("c"), network.host("d")];
    network.partition_oneway(&["a"], &["b", "c"]);
    let lenient = start_and_wait_8_s(seeded_by_a(&network, "b")).await;
    assert_eq!(lenient.readiness(), Ok(()));

    let strict = start_and_wait_8_s(seeded_by_a(&network, "c").require_seeds(true)).await;
    sleep(secs(120)).await;
    assert_eq!(strict.readiness(), Err(NotReady::SeedsSilent));

    // A connection attempt that is lost must not look like a closed port.
    network.partition(&["a"], &["d"]);
    let unheard = start_and_wait_8_s(seeded_by_a(&network, "d").require_seeds(true)).await;
    assert_eq!(unheard.readiness(), Err(NotReady::SeedsSilent));
}

async fn start(builder: Builder) -> Cluster {
    builder.start().await.expect("start the node")
}

fn without_seeds(network: &Network, host: &str) -> Builder {
    Cluster::builder(format!("web@{host}")).cookie(chisme_test::cookie()).run_on(network.host(host))
}

fn other_cookie() -> Cookie {
    Cookie::new("the cookie of a stranger").expect("long enough")
}

struct FailingSeed(SeedError);

impl SeedSource for FailingSeed {
    fn name(&self) -> String {
        "failing".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async { Err(self.0.clone()) })
    }
}

/// Sets up a situation of the book's table. Returns the builder of the node on host `z`, and the
/// other node, if there is one.
async fn set_up(situation: &str, network: &Network) -> (Builder, Option<Cluster>) {
    let node = without_seeds(network, "z");
    let stranger = without_seeds(network, "a").cookie(other_cookie());
    let unresolved = FailingSeed(SeedError::Timeout);
    match situation {
        "no seeds" => (node, None),
        "seeds that resolve only to itself or its host" => (node.seed("z"), None),
        "that the seed name does not exist" => {
            network.dns_name("nowhere", &[]);
            (node.seed("nowhere"), None)
        }
        "no answer for 8 s, and a closed TCP port at each seed" => (node.seed("a"), None),
        "no answer for 8 s, and a seed that is silent or sends no greeting on TCP" => {
            network.partition(&["a"], &["z"]);
            (node.seed("a"), None)
        }
        "a ready node that does not answer the handshake (wrong cookie or cluster name)" => {
            (node.seed("a"), Some(start(stranger).await))
        }
        "a node that does not answer the handshake, and whose greeting says that it is being rejected itself" => {
            (node.seed("a"), Some(start(stranger.seed_source(unresolved)).await))
        }
        "one seed that is silent, and another whose greeting says that it is being rejected itself" =>
        {
            network.host("b");
            network.partition(&["b"], &["z"]);
            (node.seed("a").seed("b"), Some(start(stranger.seed_source(unresolved)).await))
        }
        "a DNS timeout or server failure, or a seed file or command that fails" => {
            (node.seed_source(unresolved), None)
        }
        "a node that refuses it" => {
            let namesake = Cluster::builder("web@z").cookie(chisme_test::cookie());
            (node.seed("a"), Some(start(namesake.run_on(network.host("a"))).await))
        }
        _ => panic!("the book has a row without a test: {situation}"),
    }
}

/// An agent offers its own instances while `misses_peers` is set.
#[tokio::test(start_paused = true)]
async fn restarted_node_misses_only_its_peers_unless_it_is_rejected_or_requires_seeds() {
    for (situation, expected) in [
        ("no seeds", true),
        ("no answer for 8 s, and a seed that is silent or sends no greeting on TCP", true),
        ("a DNS timeout or server failure, or a seed file or command that fails", true),
        ("a ready node that does not answer the handshake (wrong cookie or cluster name)", false),
        ("a node that refuses it", false),
    ] {
        for require_seeds in [false, true] {
            let network = Network::new(1);
            let (builder, _other) = set_up(situation, &network).await;
            let restarted = AgentSettings { had_peers: true, ..AgentSettings::default() };
            let node = start(restarted.apply(builder).require_seeds(require_seeds)).await;
            sleep(millis(8_050)).await;
            assert!(node.readiness().is_err(), "{situation}");
            let misses_only_peers = node.connectivity().misses_peers;
            assert_eq!(misses_only_peers, expected && !require_seeds, "{situation}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn readiness_follows_the_table_in_the_book() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../crates/chisme-book/src/reference/guarantees.md"
    );
    let book = std::fs::read_to_string(path).expect("read the book");
    let (_, table) = book.split_once("| A node that has met no member finds").expect("the table");
    let rows: Vec<&str> = table.lines().skip(2).take_while(|line| !line.is_empty()).collect();
    assert_eq!(rows.len(), 10);
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        for (require_seeds, expected) in [(false, cells[2]), (true, cells[3])] {
            let network = Network::new(1);
            let (builder, _other) = set_up(cells[1], &network).await;
            // The other node needs a minute until its greeting says that it is being rejected.
            sleep(secs(80)).await;
            let node = start(builder.require_seeds(require_seeds)).await;
            let wait = if expected == "ready" { millis(8_100) } else { secs(200) };
            let found =
                if node.wait_for_members(1, wait).await.is_ok() { "ready" } else { "not ready" };
            assert_eq!(found, expected, "{row}, require_seeds: {require_seeds}");
        }
    }
}

/// Starts three nodes with the service `web`.
async fn three_instances(network: &Network) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for host in ["a", "b", "c"] {
        nodes.push(start(seeded_by_a(network, host).service(Service::new("web", 80))).await);
    }
    sleep(secs(5)).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn first_answers_of_a_new_node_cover_the_cluster() {
    let network = Network::new(1);
    let _nodes = three_instances(&network).await;
    let new = start(seeded_by_a(&network, "d").service(Service::new("web", 80))).await;
    assert_eq!(new.members().len(), 1, "`members` does not wait");
    let counts = tokio::join!(
        async { new.ready().await.expect("ready").members().len() },
        async { new.watch("web").next().await.expect("a list").len() },
        async { new.watch_members().next().await.expect("a list").len() },
        async { new.wait_for_members(1, secs(30)).await.expect("ready").members().len() },
        async { new.wait_for_services(&["web"], secs(30)).await.expect("ready").members().len() },
    );
    assert_eq!(counts, (4, 4, 4, 4, 4));
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_join_gives_the_reason_instead_of_a_list() {
    let network = Network::new(1);
    let nodes = three_instances(&network).await;
    let stranger = start(seeded_by_a(&network, "d").cookie(other_cookie())).await;
    let mut watch = stranger.watch("web");
    assert!(timeout(secs(60), watch.next()).await.is_err());
    assert_eq!((stranger.snapshot().members().len(), stranger.instances("web").len()), (1, 0));
    assert_matches!(timeout(millis(1), stranger.events().next()).await, Ok(Some(_)));
    assert_matches!(timeout(millis(1), stranger.diagnostics()).await, Ok(Ok(_)));
    let reason = NotReady::SeedIgnoresNode(nodes[0].local_addrs()[0]);
    let error = stranger.wait_for_members(1, secs(1)).await.expect_err("not ready");
    assert_eq!(error.kind(), ErrorKind::NotReady);
    assert_eq!(error.to_string(), format!("the node is not ready after 1s: {reason}"));

    let (ready, list, ()) = tokio::join!(stranger.ready(), watch.next(), stranger.leave());
    assert_matches!((ready, list), (Err(Stopped { .. }), None));
}

#[tokio::test(start_paused = true)]
async fn watch_offers_nothing_after_its_node_has_left() {
    let network = Network::new(1);
    let nodes = three_instances(&network).await;
    let mut watch = nodes[0].watch("web");
    assert_eq!(watch.next().await.expect("a list").len(), 3);
    nodes[0].leave().await;
    assert_eq!(watch.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn status_and_connect_give_the_same_finding() {
    let network = Network::new(1);
    let member = start(without_seeds(&network, "a")).await;
    let _stranger = start(without_seeds(&network, "b").cookie(other_cookie())).await;
    let _hosts = [network.host("c"), network.host("d"), network.host("z")];
    network.partition(&["d"], &["z"]);
    let node = start(seeded_by_a(&network, "z").seed("b").seed("c").seed("d").seed("z")).await;
    sleep(secs(9)).await;
    let seeds = node.status().await.expect("the node runs").seeds;
    assert_eq!(seeds[0].findings[0].result, ContactResult::Joined(member.name().clone()));
    let expected = [
        ContactResult::Ignored(Greeting::Ready),
        ContactResult::PortClosed,
        ContactResult::NoGreeting,
        ContactResult::Ourselves,
    ];
    for (seed, finding) in seeds[1..].iter().zip(expected) {
        assert_eq!(seed.findings[0].result, finding);
        let error = node.connect(&seed.source).await.expect_err("the seed leads to no member");
        assert_eq!(error.kind(), ErrorKind::Unreachable);
        assert!(error.to_string().contains(&finding.to_string()), "{error}");
        assert_eq!(finding.to_string().contains("cookie"), seed.source == "b", "{finding}");
    }
}

#[tokio::test(start_paused = true)]
async fn absent_named_seed_on_the_same_host_does_not_block_readiness() {
    let network = Network::new(1);
    let node = start(without_seeds(&network, "a").seed("absent@a")).await;
    node.wait_for_members(1, secs(30)).await.expect("the node is the first");
}

#[tokio::test(start_paused = true)]
async fn seed_that_ignored_the_node_and_has_exited_counts_for_a_minute() {
    let expected = secs(68)..secs(90);
    for require_seeds in [false, true] {
        let network = Network::new(1);
        let stranger = start(without_seeds(&network, "a").cookie(other_cookie())).await;
        let started = tokio::time::Instant::now();
        let node = start(seeded_by_a(&network, "z").require_seeds(require_seeds)).await;
        sleep(secs(20)).await;
        assert!(node.readiness().is_err());
        stranger.stop().await;
        node.wait_for_members(1, expected.end).await.expect("the node is the first");
        assert!(expected.contains(&started.elapsed()), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn later_seed_with_another_cookie_stops_a_first_node_unless_that_was_its_only_seed() {
    for (first_seed, stays_ready) in [("z", true), ("nowhere", false)] {
        let network = Network::new(1);
        network.dns_name("nowhere", &[]);
        let stranger = start(without_seeds(&network, "a").cookie(other_cookie())).await;
        let (later, contacts) = tokio::sync::watch::channel(Vec::new());
        let builder = without_seeds(&network, "z").seed(first_seed);
        let node = start(builder.seed_source(contacts)).await;
        node.wait_for_members(1, secs(1)).await.expect("the node is the first");
        later.send_replace(vec![Contact::from(stranger.local_addrs()[0])]);
        sleep(secs(40)).await;
        assert_eq!(node.readiness().is_ok(), stays_ready, "{first_seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_start_together_wait_only_until_no_seed_can_reject_them() {
    for (situation, limit) in [
        ("no answer for 8 s, and a closed TCP port at each seed", millis(700)),
        ("no answer for 8 s, and a seed that is silent or sends no greeting on TCP", millis(3_700)),
        ("a DNS timeout or server failure, or a seed file or command that fails", millis(200)),
    ] {
        let network = Network::new(1);
        let (builder, _) = set_up(situation, &network).await;
        let node = start(builder).await;
        let _peer = start(without_seeds(&network, "y").seed("z")).await;
        node.wait_for_members(2, limit).await.expect(situation);
    }
}
