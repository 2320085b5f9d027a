//! The main features, on three real agents that find each other through DNS.
//!
//! Plain `cargo test` must cover these features, so no test in this file may be ignored.

use std::fs;
use std::net::{SocketAddr, UdpSocket};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{RData, RecordType};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;

use crate::harness::http::Api;
use crate::harness::name_server::{NameServer, ip, srv};
use crate::harness::wait::{DEADLINE, until_some};
use crate::harness::{Agent, Cluster, Loopback, Spec, cli, until};

const SEED: &str = "_chisme._udp.cluster.test.";

/// A name server whose SRV record lists the gossip ports of hosts 1 to 3.
struct Site {
    loopback: Loopback,
    name_server: NameServer,
    _runtime: Runtime,
}

impl Site {
    fn new() -> Self {
        let loopback = Loopback::new();
        let runtime = Runtime::new().expect("a runtime");
        let name_server = runtime.block_on(NameServer::start());
        let mut targets = Vec::new();
        for host in 1..=3 {
            let addr: SocketAddr = loopback.at(host).parse().expect("an address");
            targets.push(srv(0, 0, addr.port(), "host.test."));
        }
        runtime.block_on(name_server.set("host.test.", [ip("127.0.0.1")]));
        runtime.block_on(name_server.set(SEED, targets));
        Self { loopback, name_server, _runtime: runtime }
    }

    fn spec(&self, host: u8) -> Spec {
        Spec::named(&format!("n{host}"))
            .bind(&self.loopback.at(host))
            .seeds(&[SEED])
            .args(&["--dns-server", &self.name_server.addr().to_string()])
            .args(&["--http", &self.loopback.http(host).to_string()])
            .args(&["--dns", &self.loopback.dns(host).to_string()])
    }

    /// Starts three agents, and waits until they see each other.
    fn form_cluster(&self) -> Cluster {
        let mut cluster = Cluster::of((1..=3).map(|host| self.spec(host).start()).collect());
        cluster.expect_complete();
        cluster
    }
}

#[test]
fn cluster_forms_from_dns_and_rejects_a_wrong_cookie() {
    let site = Site::new();
    let cluster = site.form_cluster();
    let stranger = site.spec(4).cookie("the cookie of another cluster").start_ready();
    for agent in cluster.agents() {
        until("the stranger is rejected", || agent.counter("rejected_unknown_key") > 0);
        assert_eq!(agent.count("up", &stranger.name), 0);
    }
    assert!(stranger.view().is_empty());
}

#[test]
fn dns_and_http_serve_an_instance_until_its_agent_crashes() {
    let site = Site::new();
    let mut cluster = site.form_cluster();
    cluster[2].run(&["services", "register", "billing", "--port", "9002"]).expect_success();
    cluster[3].run(&["services", "register", "billing", "--port", "9003"]).expect_success();
    until("DNS has both instances", || ports_from_dns(&site) == [9002, 9003]);
    until("HTTP has both instances", || ports_from_http(&site) == [9002, 9003]);

    let marks = cluster.marks();
    cluster[3].kill();
    cluster.expect_all("down", &cluster[3].name, &marks);
    until("DNS has only the survivor", || ports_from_dns(&site) == [9002]);
    until("HTTP has only the survivor", || ports_from_http(&site) == [9002]);
}

#[test]
fn partition_is_detected_and_heals() {
    let site = Site::new();
    let mut cluster = site.form_cluster();
    block(&cluster[1], &[site.loopback.at(3)]);
    block(&cluster[2], &[site.loopback.at(3)]);
    block(&cluster[3], &[site.loopback.at(1), site.loopback.at(2)]);
    cluster.expect_views(&cluster.names_without(&cluster[3].name));
    cluster[3].expect_view(&[]);

    for agent in cluster.agents() {
        block(agent, &[]);
    }
    cluster.expect_complete();
}

#[test]
fn leader_is_elected_and_replaced_after_a_crash() {
    let site = Site::new();
    let mut cluster = site.form_cluster();
    let log = NamedTempFile::new_in("/tmp").expect("create a temp file");
    let _candidates = [1, 2, 3].map(|host| {
        let path = log.path().display();
        let job = format!("echo {host} $CHISME_LEADER_TERM >>'{path}'; exec sleep 600");
        let run = ["run", "--leader", "job", "--max-candidates", "3", "--", "sh", "-c", &job];
        cli::start(cluster[host].dir(), &run)
    });
    let (old, old_term) = until_some("a leader runs the job", || latest_leader(&log));

    cluster[old].kill();
    let (_, new_term) = until_some("another leader runs the job", || {
        latest_leader(&log).filter(|(host, _)| *host != old)
    });
    assert!(new_term > old_term, "term {new_term} follows term {old_term}");
}

/// Returns the host and the term of the job that started last.
fn latest_leader(log: &NamedTempFile) -> Option<(usize, u64)> {
    let text = fs::read_to_string(log).expect("read the file");
    let (host, term) = text.lines().last()?.split_once(' ')?;
    Some((host.parse().expect("a host"), term.parse().expect("a term")))
}

/// Replaces the list of addresses whose traffic the agent drops, and checks its status.
fn block(agent: &Agent, addrs: &[String]) {
    let body = json!({ "addrs": addrs }).to_string();
    assert_eq!(Api::of(agent.dir()).send("POST", "/v1/block", "", &body).status, 200);
    let problems = Api::of(agent.dir()).get("/v1/status").json()["problems"].to_string();
    assert_eq!(problems.contains("fault injection"), !addrs.is_empty(), "{problems}");
    assert!(addrs.iter().all(|addr| problems.contains(addr)), "{problems}");
}

/// Returns the sorted ports of `billing` in the SRV records that n1 serves.
fn ports_from_dns(site: &Site) -> Vec<u16> {
    let name = "_billing._tcp.service.chisme.internal.".parse().expect("a name");
    let mut query = Message::query();
    query.add_query(Query::query(name, RecordType::SRV));
    let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    client.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
    client.connect(site.loopback.dns(1)).expect("connect");
    client.send(&query.to_vec().expect("a valid query")).expect("send the query");
    let mut response = [0; 512];
    let len = client.recv(&mut response).expect("a response");

    let mut ports = Vec::new();
    for record in Message::from_vec(&response[..len]).expect("a valid response").answers {
        if let RData::SRV(target) = record.data {
            ports.push(target.port);
        }
    }
    ports.sort_unstable();
    ports
}

/// Returns the sorted ports of `billing` in n1's Consul API.
fn ports_from_http(site: &Site) -> Vec<u64> {
    let api = Api::Tcp(site.loopback.http(1).to_string());
    let response = api.get("/v1/health/service/billing?passing");
    let mut ports = Vec::new();
    // The agent responds with an error until it has the cluster's services.
    if response.status != 200 {
        return ports;
    }
    for row in response.json().as_array().expect("a list") {
        ports.push(row["Service"]["Port"].as_u64().expect("a port"));
    }
    ports.sort_unstable();
    ports
}
