//! Tests the results and errors of a single lookup.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use chisme::internal::{DnsSeeds, Resolver, ResolverSettings, SeedOutcome};
use chisme::seed::SeedError;
use chisme::test_util::Seeds;
use hickory_server::proto::op::ResponseCode;
use hickory_server::proto::rr::rdata::{CNAME, SRV};
use hickory_server::proto::rr::{Name, RData, RecordType};
use tokio::net::UdpSocket;
use tokio::time::Instant;

use crate::DEADLINE;
use crate::name_server::{Fault, NameServer, ip, srv};

/// Keeps tokio's paused clock from auto-advancing until the returned guard is dropped, so that a
/// slow server cannot trigger a timeout.
fn stop_clock() -> mpsc::Sender<()> {
    let (guard, dropped) = mpsc::channel();
    // tokio does not advance a paused clock while a blocking task runs.
    tokio::task::spawn_blocking(move || dropped.recv_timeout(DEADLINE));
    guard
}

fn asking(server: SocketAddr) -> Resolver {
    Resolver::new(ResolverSettings::with_nameservers(vec![server]))
}

async fn look_up(resolver: &Resolver, seed: &str) -> Result<Vec<String>, SeedError> {
    let seed = seed.parse().expect("a seed");
    let found = tokio::time::timeout(DEADLINE, resolver.contacts(&seed)).await.expect("in time")?;
    assert!(found.iter().all(|contact| contact.wanted_name.is_none()));
    Ok(found.iter().map(|contact| contact.addr.to_string()).collect())
}

#[tokio::test(start_paused = true)]
async fn host_resolves_to_both_families() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("both.test.", ["10.0.0.1", "10.0.0.2", "fd00::1"].map(ip)).await;
    server.set("six.test.", ["fd00::1"].map(ip)).await;
    let all = ["10.0.0.1:4747", "10.0.0.2:4747", "[fd00::1]:4747"];
    assert_eq!(look_up(&resolver, "both.test").await.expect("the lookup succeeds"), all);
    assert_eq!(look_up(&resolver, "dns+BOTH.test.:4747").await.expect("the lookup succeeds"), all);
    assert_eq!(
        look_up(&resolver, "six.test:80").await.expect("the lookup succeeds"),
        ["[fd00::1]:80"]
    );
}

#[tokio::test(start_paused = true)]
async fn srv_targets_keep_order_and_ports() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("a.test.", ["10.0.0.1", "fd00::1"].map(ip)).await;
    server.set("b.test.", [ip("10.0.0.2")]).await;
    server.set("mute.test.", []).await;
    let records = [
        srv(20, 0, 7003, "b.test."),
        srv(10, 1, 7002, "b.test."),
        srv(10, 9, 7001, "a.test."),
        srv(5, 0, 0, "b.test."),
        srv(1, 0, 7000, "missing.test."),
    ];
    server.set("_chisme._udp.test.", records.clone()).await;
    server.set("plain.test.", records).await;
    let all =
        ["10.0.0.2:4747", "10.0.0.1:7001", "[fd00::1]:7001", "10.0.0.2:7002", "10.0.0.2:7003"];
    assert_eq!(look_up(&resolver, "_chisme._udp.test").await.expect("the lookup succeeds"), all);
    assert_eq!(look_up(&resolver, "dnssrv+plain.test").await.expect("the lookup succeeds"), all);
}

#[tokio::test(start_paused = true)]
async fn port_of_an_srv_seed_replaces_those_of_its_records() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("a.test.", [ip("10.0.0.1")]).await;
    server.set("b.test.", [ip("10.0.0.2")]).await;
    server.set("_x._tcp.test.", [srv(1, 0, 8080, "a.test."), srv(2, 0, 0, "b.test.")]).await;
    for seed in ["_x._tcp.test:5000", "dnssrv+_x._tcp.test:5000"] {
        assert_eq!(look_up(&resolver, seed).await.expect(seed), ["10.0.0.1:5000", "10.0.0.2:5000"]);
    }
}

#[tokio::test(start_paused = true)]
async fn srv_target_may_be_an_ip_address() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    // The parser of names rejects colons, but a name server may send any bytes.
    let ipv6 = Name::from_labels([b"fd00::1".as_slice()]).expect("a name");
    let records = [srv(1, 0, 7000, "10.0.0.1."), RData::SRV(SRV::new(2, 0, 7000, ipv6))];
    server.set("_x._udp.test.", records).await;
    let found = look_up(&asking(server.addr()), "_x._udp.test").await;
    assert_eq!(found.expect("the lookup succeeds"), ["10.0.0.1:7000", "[fd00::1]:7000"]);
}

#[tokio::test(start_paused = true)]
async fn error_of_an_srv_seed_names_the_query_that_failed() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("web.test.", [ip("10.0.0.1")]).await;
    server.set("_typo._udp.test.", [srv(0, 0, 7000, "wbe.test.")]).await;
    let error = async |seed| look_up(&resolver, seed).await.expect_err(seed).to_string();
    assert_eq!(error("_missing._udp.test").await, "no such name");
    assert_eq!(
        error("_typo._udp.test").await,
        "its SRV target wbe.test. does not resolve: no such name"
    );
    assert!(error("dnssrv+web.test").await.starts_with("the name has no SRV record"));
}

#[tokio::test]
async fn srv_target_may_be_punycode() {
    let _stopped = stop_clock();
    let server = NameServer::start().await;
    server.set("xn--bcher-kva.test.", [ip("10.0.0.1")]).await;
    server.set("_x._udp.test.", [srv(0, 0, 7000, "xn--bcher-kva.test.")]).await;
    let found = look_up(&asking(server.addr()), "_x._udp.test").await;
    assert_eq!(found.expect("the lookup succeeds"), ["10.0.0.1:7000"]);
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn unresolved_srv_target_is_skipped() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("good.test.", [ip("10.0.0.1")]).await;
    let targets = ["mute.test.", "sick.test.", "good.test.", "missing.test."];
    server.set("_x._udp.test.", targets.map(|target| srv(0, 0, 7000, target))).await;
    for kind in [RecordType::A, RecordType::AAAA] {
        server.fail("mute.test.", kind, Some(Fault::Silence));
        server.fail("sick.test.", kind, Some(Fault::Code(ResponseCode::ServFail)));
    }
    assert_eq!(
        look_up(&resolver, "_x._udp.test").await.expect("the lookup succeeds"),
        ["10.0.0.1:7000"]
    );
    // The good target must still be found if the SRV query itself needs a retry.
    server.fail("_x._udp.test.", RecordType::SRV, Some(Fault::SilenceOnce));
    assert_eq!(
        look_up(&resolver, "_x._udp.test").await.expect("the lookup succeeds"),
        ["10.0.0.1:7000"]
    );
}

#[tokio::test]
async fn timeout_for_one_family_still_returns_the_other() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("x.test.", ["10.0.0.1", "fd00::1"].map(ip)).await;
    for (silent, found) in [(RecordType::AAAA, "10.0.0.1:4747"), (RecordType::A, "[fd00::1]:4747")]
    {
        server.fail("x.test.", silent, Some(Fault::Silence));
        assert_eq!(look_up(&resolver, "x.test").await.expect("the lookup succeeds"), [found]);
        server.fail("x.test.", silent, None);
    }
}

#[tokio::test]
async fn query_is_retried_without_edns() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("old.test.", [ip("10.0.0.1")]).await;
    for kind in [RecordType::A, RecordType::AAAA] {
        server.fail("old.test.", kind, Some(Fault::WithoutEdns));
    }
    assert_eq!(
        look_up(&resolver, "old.test").await.expect("the lookup succeeds"),
        ["10.0.0.1:4747"]
    );
}

#[tokio::test]
async fn large_response_is_fetched_over_tcp() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    let many = (0..300).map(|n| ip(&format!("10.0.{}.{}", n / 200, n % 200)));
    server.set("many.test.", many).await;
    let found = look_up(&resolver, "many.test").await.expect("the lookup succeeds");
    assert_eq!(found.len(), chisme_proto::MAX_SEEDS);
    assert!(server.over_tcp() > 0);
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn errors_are_distinguished() {
    let mut server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("mail.test.", [srv(0, 0, 1, "mail.test.")]).await;
    server.set("sick.test.", [ip("10.0.0.1")]).await;
    server.set("mute.test.", [ip("10.0.0.1")]).await;
    for kind in [RecordType::A, RecordType::AAAA] {
        server.fail("sick.test.", kind, Some(Fault::Code(ResponseCode::ServFail)));
        server.fail("mute.test.", kind, Some(Fault::Silence));
    }
    for kind in [RecordType::A, RecordType::AAAA] {
        for name in ["short.", "long.test."] {
            server.fail(name, kind, Some(Fault::Code(ResponseCode::Refused)));
        }
    }
    let error = async |seed| look_up(&resolver, seed).await.expect_err(seed);
    // By default, systemd-resolved refuses queries for single-label names, so REFUSED counts as
    // NXDOMAIN for such names. For other names, it is a server failure.
    assert_eq!(error("short").await, SeedError::NoSuchName);
    assert_matches!(error("long.test").await, SeedError::ServerFailure(_));
    assert_eq!(error("missing.test").await, SeedError::NoSuchName);
    assert_eq!(error("_missing._udp.test").await, SeedError::NoSuchName);
    assert_eq!(error("mail.test").await, SeedError::NoData);
    assert_eq!(error("dnssrv+sick.test").await, SeedError::NoSrvRecord);
    server.set("_mute._udp.test.", [srv(0, 0, 1, "mute.test.")]).await;
    assert_eq!(
        error("_mute._udp.test").await.to_string(),
        "its SRV target mute.test. does not resolve: no answer in time"
    );
    assert_matches!(error("sick.test").await, SeedError::ServerFailure(_));
    assert_matches!(error("not-in-the-zone.example").await, SeedError::ServerFailure(_));
    assert_eq!(error("mute.test").await, SeedError::Timeout);
    server.stop().await;
    let gone = error("sick.test").await;
    assert!(!matches!(gone, SeedError::NoSuchName | SeedError::NoData), "{gone}");
}

#[tokio::test]
async fn lookup_ignores_ttl() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    assert_eq!(look_up(&resolver, "x.test").await, Err(SeedError::NoSuchName));
    server.set("x.test.", [ip("10.0.0.1")]).await;
    assert_eq!(look_up(&resolver, "x.test").await.expect("the lookup succeeds"), ["10.0.0.1:4747"]);
    server.set("x.test.", [ip("10.0.0.2")]).await;
    assert_eq!(look_up(&resolver, "x.test").await.expect("the lookup succeeds"), ["10.0.0.2:4747"]);
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn contacts_stay_in_use_after_failures() {
    let mut server = NameServer::start().await;
    let seed = DnsSeeds::new("x.test".parse().expect("a seed"), asking(server.addr()));
    let seeds = Seeds::new(vec![Box::new(seed)]);
    let resolve = async || {
        let found = tokio::time::timeout(DEADLINE, seeds.resolve_all(SystemTime::now))
            .await
            .expect("in time");
        let addrs: Vec<String> = found.iter().map(|contact| contact.addr.to_string()).collect();
        let status = seeds.status().remove(0);
        let in_use: Vec<String> = status.contacts.iter().map(ToString::to_string).collect();
        assert_eq!(in_use, addrs);
        (addrs, status.last)
    };
    let first = ["10.0.0.1:4747"].map(str::to_owned).to_vec();
    server.set("x.test.", [ip("10.0.0.1")]).await;
    assert_eq!(resolve().await, (first.clone(), SeedOutcome::Found(1)));
    server.set("x.test.", []).await;
    assert_eq!(resolve().await, (first.clone(), SeedOutcome::Failed(SeedError::NoSuchName)));
    server.stop().await;
    let (addrs, last) = resolve().await;
    assert_eq!(addrs, first);
    assert_matches!(last, SeedOutcome::Failed(_));
    server.serve().await;
    server.set("x.test.", [ip("10.0.0.9")]).await;
    assert_eq!(resolve().await, (vec!["10.0.0.9:4747".to_owned()], SeedOutcome::Found(1)));
}

/// Starts a server that answers every query with garbage: noise, the echoed query, half a header
/// and an empty datagram.
async fn liar() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    let addr = socket.local_addr().expect("a local address");
    tokio::spawn(async move {
        let mut query = [0; 1500];
        for n in (0..=u8::MAX).cycle() {
            let (len, from) = socket.recv_from(&mut query).await.expect("a query");
            let mut noise = [n.wrapping_mul(31); 600];
            noise[..2].copy_from_slice(&query[..2]);
            noise[2] |= 0x80;
            for lie in [&noise[..], &query[..len], &noise[..7], &[]] {
                socket.send_to(lie, from).await.expect("send the datagram");
            }
        }
    });
    addr
}

#[tokio::test]
async fn invalid_answers_give_no_contacts() {
    let resolver = asking(liar().await);
    for seed in ["x.test", "_x._udp.test"] {
        let error = look_up(&resolver, seed).await.expect_err("a lie");
        assert!(!matches!(error, SeedError::NoSuchName), "{error}");
    }
}

fn asking_in_order(servers: [SocketAddr; 2]) -> Resolver {
    Resolver::new(ResolverSettings::with_nameservers(servers.to_vec()))
}

/// Repeats a lookup, as a node does, until it gives the expected result.
async fn expect_lookup(resolver: &Resolver, seed: &str, expected: Result<&str, &str>) {
    let expected = expected.map(str::to_owned).map_err(str::to_owned);
    let deadline = Instant::now() + DEADLINE;
    loop {
        let found = look_up(resolver, seed).await.map(|addrs| addrs.join(" "));
        let found = found.map_err(|error| error.to_string());
        if found == expected {
            return;
        }
        assert!(Instant::now() < deadline, "{seed}: {found:?}");
    }
}

#[tokio::test]
async fn dead_server_changes_no_result() {
    let server = NameServer::start().await;
    server.set("x.test.", [ip("10.0.0.1")]).await;
    server.set("_x._udp.test.", [srv(0, 0, 7000, "x.test.")]).await;
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    server.set("_gone._udp.test.", [srv(0, 0, 7000, "gone.test.")]).await;
    let dead = silent.local_addr().expect("a local address");
    for servers in [[server.addr(), dead], [dead, server.addr()]] {
        let resolver = asking_in_order(servers);
        // A lookup ends before the dead server times out, so this seed has not waited for it.
        assert_eq!(look_up(&resolver, "_x._udp.test").await.expect("found"), ["10.0.0.1:7000"]);
        let gone = "its SRV target gone.test. does not resolve: no such name";
        let (host, ..) = tokio::join!(
            resolver.addresses("x.test"),
            expect_lookup(&resolver, "_gone._udp.test", Err(gone)),
            expect_lookup(&resolver, "missing.test", Err("no such name")),
            expect_lookup(&resolver, "_missing._udp.test", Err("no such name")),
        );
        assert_eq!(host, Ok(vec![[10, 0, 0, 1].into()]));
    }
}

/// Returns the targets of `_x._udp.test`, which each have the address 10.0.0.1 and their own port.
async fn publish_targets(server: &NameServer, count: u16) -> Vec<String> {
    let names: Vec<String> = (1..=count).map(|number| format!("h{number}.test.")).collect();
    for name in &names {
        server.set(name, [ip("10.0.0.1")]).await;
    }
    server.set("_x._udp.test.", (1..).zip(&names).map(|(port, name)| srv(0, 0, port, name))).await;
    names
}

/// No time passes in this test, so a query that waits for an unanswered one never starts.
#[tokio::test(start_paused = true)]
async fn unanswered_queries_delay_no_query_of_another_kind() {
    let _clock = stop_clock();
    let first = NameServer::start().await;
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    let resolver = asking_in_order([first.addr(), silent.local_addr().expect("a local address")]);
    let names = publish_targets(&first, 40).await;
    for name in &names {
        first.fail(name, RecordType::AAAA, Some(Fault::Silence));
    }
    first.set("check.test.", [ip("10.0.0.2")]).await;
    let start = Instant::now();

    let seed = resolver.clone();
    tokio::spawn(async move { look_up(&seed, "_x._udp.test").await });
    wait_for_queries(&first, RecordType::A, names.len()).await;
    assert_eq!(resolver.addresses("check.test").await, Ok(vec![[10, 0, 0, 2].into()]));
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn lost_query_for_a_large_response_is_repeated() {
    let _clock = stop_clock();
    let server = NameServer::start().await;
    publish_targets(&server, 60).await;
    server.fail("_x._udp.test.", RecordType::SRV, Some(Fault::SilenceOnce));
    let resolver = asking(server.addr());
    let lookup = tokio::spawn(async move { look_up(&resolver, "_x._udp.test").await });
    wait_for_queries(&server, RecordType::SRV, 1).await;
    tokio::time::advance(Duration::from_millis(500)).await;
    assert_eq!(lookup.await.expect("no panic").map(|found| found.len()), Ok(60));
}

/// Waits without a timer, so that it works while the clock is stopped.
async fn wait_for_queries(server: &NameServer, kind: RecordType, count: usize) {
    let deadline = std::time::Instant::now() + DEADLINE;
    while server.queries(kind) < count {
        assert!(std::time::Instant::now() < deadline, "the {kind} queries are stuck");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn first_server_decides_and_a_spare_adds_only_seeds() {
    let inside = NameServer::start().await;
    let outside = NameServer::start().await;
    let resolver = asking_in_order([inside.addr(), outside.addr()]);
    inside.set("db.test.", [ip("10.0.0.1")]).await;
    inside.fail("db.test.", RecordType::A, Some(Fault::SilenceOnce));
    inside.fail("db.test.", RecordType::AAAA, Some(Fault::Code(ResponseCode::Refused)));
    outside.set("db.test.", ["10.0.0.200", "fd00::200"].map(ip)).await;
    outside.set("www.test.", [ip("10.0.0.201")]).await;
    assert_eq!(resolver.addresses("db.test").await, Ok(vec![[10, 0, 0, 1].into()]));
    assert_eq!(resolver.addresses("www.test").await, Err(SeedError::NoSuchName));
    expect_lookup(&resolver, "db.test:1", Ok("10.0.0.1:1 [fd00::200]:1")).await;
    expect_lookup(&resolver, "www.test:1", Ok("10.0.0.201:1")).await;
    inside.fail("www.test.", RecordType::A, Some(Fault::WithoutEdns));
    assert_eq!(resolver.addresses("www.test").await, Err(SeedError::NoSuchName));
    outside.set("own.test.", [ip("127.0.0.1")]).await;
    assert_eq!(look_up(&resolver, "own.test").await, Err(SeedError::NoSuchName));
    // An empty answer without the flags AA and RA is a referral.
    for code in [ResponseCode::ServFail, ResponseCode::Refused, ResponseCode::NoError] {
        inside.fail("www.test.", RecordType::A, Some(Fault::Code(code)));
        assert_eq!(resolver.addresses("www.test").await, Ok(vec![[10, 0, 0, 201].into()]));
    }
}

#[tokio::test]
async fn srv_name_and_target_may_be_aliases() {
    let server = NameServer::start().await;
    server.set("one.test.", [ip("10.0.0.1")]).await;
    server.set("_x._udp.blue.test.", [srv(0, 0, 7000, "alias.test.")]).await;
    for (alias, target) in [
        ("_x._udp.test.", "_x._udp.live.test."),
        ("_x._udp.live.test.", "_x._udp.blue.test."),
        ("alias.test.", "one.test."),
        ("loop.test.", "loop.test."),
    ] {
        server.set(alias, [RData::CNAME(CNAME(target.parse().expect("a name")))]).await;
    }
    let resolver = asking(server.addr());
    assert_eq!(look_up(&resolver, "_x._udp.test").await.expect("found"), ["10.0.0.1:7000"]);
    assert!(look_up(&resolver, "loop.test").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn lookup_times_out_within_five_seconds() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    let resolver = asking(silent.local_addr().expect("a local address"));
    for seed in ["x.test", "_x._udp.test", "x.local"] {
        let start = Instant::now();
        assert_eq!(look_up(&resolver, seed).await, Err(SeedError::Timeout));
        assert!(start.elapsed() <= Duration::from_secs(5), "{seed}: {:?}", start.elapsed());
    }
}

#[tokio::test]
async fn node_name_covers_default_port_range() {
    let server = NameServer::start().await;
    let resolver = asking(server.addr());
    server.set("host.test.", [ip("10.0.0.1")]).await;
    for (seed, host) in [("n1@host.test", "10.0.0.1"), ("n1@127.0.0.1", "127.0.0.1")] {
        let found =
            resolver.contacts(&seed.parse().expect("a seed")).await.expect("the lookup succeeds");
        let all: Vec<String> = (4747..=4762).map(|port| format!("{host}:{port}")).collect();
        let addrs: Vec<String> = found.iter().map(|contact| contact.addr.to_string()).collect();
        assert_eq!(addrs, all);
        let asked = |name: &chisme::NodeName| name.as_str() == seed;
        assert!(found.iter().all(|contact| contact.wanted_name.as_ref().is_some_and(asked)));
    }
    let one = resolver
        .contacts(&"n1@host.test:80".parse().expect("a seed"))
        .await
        .expect("the lookup succeeds");
    assert_eq!(one.len(), 1);
    assert_eq!(one[0].addr.to_string(), "10.0.0.1:80");
}

/// Queries go through a UDP-only proxy that sets the truncation bit in every response.
#[tokio::test]
async fn truncated_answer_is_used_if_tcp_fails() {
    let server = NameServer::start().await;
    server.set("pods.test.", [ip("10.0.0.1")]).await;
    let front = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    let resolver = asking(front.local_addr().expect("a local address"));
    let upstream = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
    upstream.connect(server.addr()).await.expect("connect");
    tokio::spawn(async move {
        let mut message = [0; 1500];
        while let Ok((len, client)) = front.recv_from(&mut message).await {
            upstream.send(&message[..len]).await.expect("sent");
            let len = upstream.recv(&mut message).await.expect("an answer");
            message[2] |= 0x02;
            front.send_to(&message[..len], client).await.expect("send the datagram");
        }
    });
    assert_eq!(
        look_up(&resolver, "pods.test").await.expect("the lookup succeeds"),
        ["10.0.0.1:4747"]
    );
}

/// Unix only, because the test needs `uname`.
#[cfg(unix)]
mod unix {
    use chisme::seed::SeedError;

    use super::asking;
    use crate::name_server::NameServer;

    #[tokio::test]
    async fn own_host_name_falls_back_to_loopback() {
        let server = NameServer::start().await;
        let resolver = asking(server.addr());
        let uname = rustix::system::uname();
        let host = uname.nodename().to_str().expect("valid UTF-8");
        let found = resolver.contacts(&format!("n1@{host}").parse().expect("a seed")).await;
        assert!(found.expect("found").len() >= 16);
        let missing = resolver.contacts(&"n1@missing.test".parse().expect("a seed")).await;
        assert_eq!(missing, Err(SeedError::NoSuchName));
    }
}

/// Linux only, because the test reads the range of ephemeral ports from `/proc`.
#[cfg(target_os = "linux")]
mod linux {
    use super::{UdpSocket, asking};

    #[tokio::test]
    async fn queries_take_no_port_that_a_server_may_need() {
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
        let range = range.expect("read the file");
        let lowest = range.split_whitespace().next().and_then(|port| port.parse().ok());
        let lowest: u16 = lowest.expect("a port");
        let silent = UdpSocket::bind("127.0.0.1:0").await.expect("bind the socket");
        let resolver = asking(silent.local_addr().expect("a local address"));
        for number in 0..4 {
            let resolver = resolver.clone();
            tokio::spawn(async move { resolver.addresses(&format!("x{number}.test")).await });
        }
        // Eight first attempts, and at least as many retransmissions.
        for _ in 0..16 {
            let (_, from) = silent.recv_from(&mut [0; 512]).await.expect("a query");
            assert!(from.port() >= lowest, "{from}");
        }
    }
}
