//! Tests the warnings about members that keep coming back from being down.

use chisme::Cluster;
use chisme::diagnostics::Warning;
use chisme_sim::secs;
use chisme_test::Network;
use tokio::time::sleep;

use crate::{HOSTS, node};

async fn start_all(network: &Network) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for host in HOSTS {
        nodes.push(node(host, network.host(host)).start().await.expect("start the node"));
    }
    sleep(secs(5)).await;
    nodes
}

/// Cuts `e` off until it is down, and waits until it is back.
async fn flap(network: &Network) {
    network.partition(&["e"], &["a", "b", "c", "d"]);
    sleep(secs(15)).await;
    network.heal();
    sleep(secs(15)).await;
}

/// Returns the node's warnings about flapping, such as `e 3` or `most 4`.
async fn findings(cluster: &Cluster) -> Vec<String> {
    let mut findings = Vec::new();
    for warning in cluster.diagnostics().await.expect("the node is running").warnings {
        match warning {
            Warning::Flapping { peer, returns, .. } => {
                findings.push(format!("{} {returns}", peer.host()));
            }
            Warning::MostMembersFlap { members, .. } => findings.push(format!("most {members}")),
            _ => {}
        }
    }
    findings
}

#[tokio::test(start_paused = true)]
async fn third_return_names_the_member_until_it_has_been_calm_for_five_minutes() {
    let network = Network::new(1);
    let nodes = start_all(&network).await;
    flap(&network).await;
    flap(&network).await;
    assert_eq!(findings(&nodes[0]).await, [""; 0]);
    flap(&network).await;
    assert_eq!(findings(&nodes[0]).await, ["e 3"]);
    assert_eq!(findings(&nodes[4]).await, ["most 4"], "the sick host blames no healthy one");
    sleep(secs(270)).await;
    assert_eq!(findings(&nodes[0]).await, ["e 3"]);
    sleep(secs(30)).await;
    assert_eq!(findings(&nodes[0]).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn rare_outages_and_restarts_are_no_flapping() {
    let network = Network::new(1);
    let mut nodes = start_all(&network).await;
    for _ in 0..3 {
        sleep(secs(300)).await;
        flap(&network).await;
    }
    assert_eq!(findings(&nodes[0]).await, [""; 0]);
    for _ in 0..3 {
        network.kill("e");
        sleep(secs(10)).await;
        nodes[4] = node("e", network.host("e")).start().await.expect("start the node");
        sleep(secs(10)).await;
        assert_eq!(nodes[0].members().len(), HOSTS.len());
    }
    assert_eq!(findings(&nodes[0]).await, [""; 0]);
}
