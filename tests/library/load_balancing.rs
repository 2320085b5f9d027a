//! Tests instance selection under network faults.

use chisme::internal::AgentSettings;
use chisme::{Cluster, Registration, Service, ServiceStatus, select};
use chisme_proto::{Record, agent_details_mut};
use chisme_sim::{millis, secs, seeds};
use chisme_test::Network;
use tokio::time::{Instant, sleep, timeout};

use crate::{HOSTS, node};

async fn start_all(network: &Network) -> (Vec<Cluster>, Vec<Registration>) {
    start_on(network, &HOSTS).await
}

/// Starts a node with an instance of `web` on each of the `hosts`.
async fn start_on(network: &Network, hosts: &[&str]) -> (Vec<Cluster>, Vec<Registration>) {
    let mut nodes = Vec::new();
    let mut registrations = Vec::new();
    for host in hosts {
        let cluster = node(host, network.host(host)).start().await.expect("start the node");
        registrations.push(cluster.register(Service::new("web", 80)).await.expect("a service"));
        nodes.push(cluster);
    }
    sleep(secs(5)).await;
    (nodes, registrations)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn instances_stay_available_and_balanced_under_packet_loss() {
    for seed in seeds(5) {
        let network = Network::new(seed);
        let _servers = start_all(&network).await;
        let client = node("client", network.host("client")).start().await.expect("start the node");
        sleep(secs(5)).await;
        network.loss(0.3);
        let mut load = [0.0; HOSTS.len()];
        let mut smallest = HOSTS.len();
        for _ in 0..6_000 {
            let instances = client.instances("web");
            assert!(!instances.is_empty(), "seed {seed}");
            smallest = smallest.min(instances.len());
            for instance in &instances {
                let index = HOSTS.iter().position(|host| *host == instance.member.name.host());
                load[index.expect("a server")] += 1.0 / instances.len() as f64;
            }
            sleep(millis(100)).await;
        }
        let shares = load.map(|requests| requests / 1_200.0);
        println!("seed {seed}: smallest answer {smallest}, load to the mean {shares:.3?}");
        assert!(shares.iter().all(|share| (0.9..1.1).contains(share)), "seed {seed}: {shares:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: a long simulation"]
async fn pair_shares_the_load_under_packet_loss() {
    for seed in seeds(3) {
        let network = Network::new(seed);
        let (nodes, _registrations) = start_on(&network, &["a", "b"]).await;
        network.loss(0.3);
        let mut with_both = 0;
        for _ in 0..6_000 {
            with_both += usize::from(hosts(&nodes[0]) == "ab");
            sleep(millis(100)).await;
        }
        assert!(with_both >= 5_900, "seed {seed}: {with_both} of 6,000 answers");
    }
}

#[tokio::test(start_paused = true)]
async fn last_survivor_of_three_soon_offers_only_its_own_instance() {
    for seed in seeds(3) {
        let network = Network::new(seed);
        let (nodes, _registrations) = start_on(&network, &["a", "b", "c"]).await;
        let mut watch = nodes[0].watch("web");
        network.power_off("b");
        network.power_off("c");
        sleep(secs(4)).await;
        assert_eq!(watch.next().await.expect("the node is running").len(), 1, "seed {seed}");
        for _ in 0..120 {
            assert_eq!(hosts(&nodes[0]), "a", "seed {seed}");
            sleep(millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn caller_that_is_cut_off_keeps_all_instances_and_gets_them_back() {
    let network = Network::new(1);
    let (nodes, _registrations) = start_all(&network).await;
    let client = node("client", network.host("client")).start().await.expect("start the node");
    sleep(secs(5)).await;
    network.partition(&["client"], &HOSTS);
    network.partition(&["e"], &["a", "b", "c", "d"]);
    sleep(secs(4)).await;
    assert_eq!(hosts(&client), "abcde");
    assert_eq!(hosts(&nodes[4]), "e");

    network.heal();
    sleep(secs(3)).await;
    assert_eq!(hosts(&nodes[4]), "abcde");
    assert!(client.instances("web").iter().all(|instance| !instance.is_in_doubt()));
}

/// Starts a node as an agent would: `web` runs beside it, while `job` ends with it.
async fn start_agent(network: &Network) -> Cluster {
    let mut web = Service::new("web", 80);
    agent_details_mut(&mut web).outlives_node = true;
    let record = Record::default().with_service(web).with_service(Service::new("job", 81));
    let agent = AgentSettings { record, ..AgentSettings::default() };
    agent.apply(node("b", network.host("b"))).start().await.expect("start the node")
}

#[tokio::test(start_paused = true)]
async fn instance_beside_a_stopped_agent_is_offered_for_7_s_and_watches_notice_the_end() {
    for has_crashed in [false, true] {
        let network = Network::new(1);
        let caller = node("a", network.host("a")).start().await.expect("start the node");
        let agent = start_agent(&network).await;
        sleep(secs(5)).await;
        let stopped = Instant::now();
        if has_crashed {
            network.kill("b");
        } else {
            agent.leave().await;
        }
        sleep(secs(1)).await;
        assert_eq!(hosts(&caller), "b");
        assert_eq!(caller.instances("job"), []);
        assert_eq!(caller.running_instances("web"), []);
        assert!(caller.wait_for_services(&["web"], millis(10)).await.is_err());
        assert_eq!(caller.snapshot().all_instances("web"), []);

        let mut watch = caller.watch("web");
        assert_eq!(watch.next().await.expect("the node is running").len(), 1);
        let list = timeout(secs(60), watch.next()).await.expect("the watch wakes");
        assert_eq!(list, Some(Vec::new()));
        assert!((secs(7)..millis(7_300)).contains(&stopped.elapsed()), "{:?}", stopped.elapsed());
        assert_eq!(hosts(&caller), "");
    }
}

#[tokio::test(start_paused = true)]
async fn restart_of_an_agent_leaves_no_gap_in_lookups() {
    let network = Network::new(1);
    let caller = node("a", network.host("a")).start().await.expect("start the node");
    let agent = start_agent(&network).await;
    sleep(secs(5)).await;
    let mut watch = caller.watch("web");
    let restart = async {
        agent.leave().await;
        drop(agent);
        sleep(secs(5)).await;
        let _agent = start_agent(&network).await;
        sleep(secs(10)).await;
        assert!(caller.instances("web")[0].member.state.is_up());
    };
    let lookups = async {
        while let Some(instances) = watch.next().await {
            assert_eq!(instances.len(), 1);
        }
    };
    tokio::select! {
        () = restart => {}
        () = lookups => panic!("the caller has stopped"),
    }
}

#[tokio::test(start_paused = true)]
async fn keys_leave_a_suspected_instance_with_its_requests_and_return() {
    let network = Network::new(1);
    let (nodes, _registrations) = start_all(&network).await;
    let keys_on_e = |cluster: &Cluster| {
        let running = cluster.running_instances("web");
        let owners = (0..100).filter_map(|key| select::owner(&running, [key]));
        owners.filter(|owner| owner.member.name.host() == "e").count()
    };
    let before = keys_on_e(&nodes[0]);
    assert!(before > 0);

    network.partition(&["e"], &HOSTS[..4]);
    while nodes[..4].iter().any(|cluster| hosts(cluster).contains('e')) {
        sleep(millis(10)).await;
    }
    for cluster in &nodes[..4] {
        assert_eq!((cluster.members().len(), keys_on_e(cluster)), (5, 0));
    }
    network.heal();
    sleep(secs(3)).await;
    assert!(nodes.iter().all(|cluster| keys_on_e(cluster) == before));
}

#[tokio::test(start_paused = true)]
async fn unreachable_instance_gets_no_requests_and_keeps_its_keys() {
    let network = Network::new(1);
    let (nodes, registrations) = start_all(&network).await;
    let owners = |cluster: &Cluster| {
        let running = cluster.running_instances("web");
        let owner = |key: u8| {
            select::owner(&running, [key]).expect("the key has an owner").member.name.clone()
        };
        (0..100).map(owner).collect::<Vec<_>>()
    };
    let before = owners(&nodes[0]);
    network.partition(&["a"], &["e"]);
    sleep(secs(20)).await;
    assert_eq!(hosts(&nodes[0]), "abcd");
    assert_eq!(hosts(&nodes[1]), "abcde");
    assert_eq!(owners(&nodes[0]), before);

    // While `b` drains, exactly half of the running instances are unreachable.
    network.partition(&["a"], &["d"]);
    registrations[1].set_status(ServiceStatus::Draining).await.expect("set the status");
    sleep(secs(20)).await;
    assert_eq!(hosts(&nodes[0]), "ac");
    registrations[1].set_status(ServiceStatus::Running).await.expect("set the status");

    // When three of the five instances are unreachable, the problem is probably on the caller's
    // side, so `instances` returns all five again.
    network.partition(&["a"], &["c"]);
    sleep(secs(20)).await;
    assert_eq!(hosts(&nodes[0]), "abcde");
}

#[tokio::test(start_paused = true)]
async fn preference_narrows_the_instances_and_moves_no_keys() {
    let network = Network::new(1);
    let (nodes, _registrations) = start_all(&network).await;
    let builder = node("client", network.host("client")).tag("zone", "eu").prefer(["zone"]);
    let client = builder.start().await.expect("start the node");
    sleep(secs(5)).await;
    let mut watch = client.watch("web");
    assert_eq!(watch.next().await.expect("the node is running").len(), 5);

    nodes[2].edit_tags(|tags| tags.insert("zone", "eu")).await.expect("set the tags");
    assert_eq!(watch.next().await.expect("the node is running").len(), 1);
    assert_eq!(hosts(&client), "c");
    assert_eq!(client.running_instances("web").len(), 5);
}

/// Returns the concatenated host names of the instances that receive requests, such as `abc`.
fn hosts(cluster: &Cluster) -> String {
    let instances = cluster.instances("web");
    let mut hosts: Vec<&str> = instances.iter().map(|one| one.member.name.host()).collect();
    hosts.sort_unstable();
    hosts.concat()
}
