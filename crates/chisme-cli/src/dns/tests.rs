use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme::internal::Record;
use chisme::test_util::{MemberFixture, SnapshotFixture};
use chisme::{Member, MemberState, Service, ServiceStatus, Snapshot};
use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use super::fuzzing::NameServer;
use super::query::Transport;
use super::responder::Responder;
use super::server::{MAX_CONNECTIONS, Sockets};
use crate::agent::catalog::Listing;
use crate::agent::status::refusals::Refusals;
use crate::config::dns_domain::Domain;
use crate::listener::source::Source;

const BILLING: &str = "billing.service.chisme.internal.";

fn member(name: &str, ip: [u8; 4], zone: &str, services: Vec<Service>) -> Member {
    let mut member = Member::started(name, 1);
    member = member.with_addr((ip, 4747).into());
    let mut record = Record::default().with_tags([("zone".to_owned(), zone.to_owned())].into());
    for service in services {
        record = record.with_service(service);
    }
    member.set_record(record.into());
    member
}

fn responder(ttl: u64, members: Vec<Member>) -> Responder {
    responder_of(ttl, snapshot(members))
}

fn snapshot(members: Vec<Member>) -> Snapshot {
    let mut members = members.into_iter();
    Snapshot::new(members.next().expect("this node"), members)
}

fn responder_of(ttl: u64, snapshot: Snapshot) -> Responder {
    let snapshot = Arc::new(snapshot);
    let ttl = Duration::from_secs(ttl);
    Responder::new(&Domain::default(), "dc1", ttl, Arc::new(Refusals::new()), move || {
        Some(Listing { snapshot: Arc::clone(&snapshot), is_complete: true })
    })
}

fn cluster() -> Vec<Member> {
    let billing = |version: &str| Service::new("billing", 9000).with_version(version);
    let mail = Service::new("mail", 25).with_version("1").with_status(ServiceStatus::Draining);
    let others = vec![
        Service::new("shop/api", 0),
        Service::new("a.b", 1),
        Service::new("spare", 1).with_weight(0),
    ];
    let mut dual_stack = member("n4@two", [10, 0, 0, 4], "eu-1", vec![billing("v2")]);
    dual_stack = dual_stack.with_addr("[fd00::4]:4747".parse().expect("an address"));
    let primary = billing("1.9").with_tag("primary");
    vec![
        member("n1@one", [10, 0, 0, 1], "eu-1", vec![billing("2.3")]),
        member("n2@two", [10, 0, 0, 2], "eu-1", vec![billing("2.4.1")]),
        member("n3@three.example.com", [10, 0, 0, 3], "eu-2", vec![primary, mail]),
        dual_stack,
        member("n2@five", [10, 0, 0, 5], "eu-2", others),
    ]
}

/// Returns `count` members that each run one `billing` instance.
fn crowd(count: u16) -> Vec<Member> {
    let mut members = Vec::new();
    for number in 0..count {
        let [high, low] = number.to_be_bytes();
        let service = Service::new("billing", 9000);
        members.push(member(&format!("n{number}@host"), [10, 0, high, low], "eu-1", vec![service]));
    }
    members
}

/// Parses a name in zone file syntax, including backslash escapes.
fn name(text: &str) -> Name {
    let mut labels = vec![Vec::new()];
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let label = labels.last_mut().expect("the name has at least one label");
        match byte {
            b'.' => labels.push(Vec::new()),
            b'\\' => {
                let first = bytes.next().expect("a character");
                if first.is_ascii_digit() {
                    let code = [first, bytes.next().expect("three"), bytes.next().expect("three")];
                    let code = std::str::from_utf8(&code).expect("digits");
                    label.push(code.parse().expect("a byte"));
                } else {
                    label.push(first);
                }
            }
            byte => label.push(byte),
        }
    }
    labels.retain(|label| !label.is_empty());
    Name::from_labels(labels.iter().map(Vec::as_slice)).expect("a name")
}

/// Encodes a query. `payload` is the EDNS UDP payload size, or `None` to omit EDNS.
fn query(queried: &str, kind: RecordType, payload: Option<u16>) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(name(queried), kind));
    if let Some(payload) = payload {
        let mut edns = Edns::new();
        edns.set_max_payload(payload);
        message.set_edns(edns);
    }
    message.to_vec().expect("a query")
}

fn resolve(
    responder: &Responder,
    queried: &str,
    kind: RecordType,
    transport: Transport,
    payload: Option<u16>,
) -> Message {
    let answer = responder
        .answer(&query(queried, kind, payload), transport, Source::Local)
        .message
        .expect("an answer");
    let limit = match transport {
        Transport::Udp => payload.unwrap_or(512).min(1232),
        Transport::Tcp | Transport::LoopbackUdp => u16::MAX,
    };
    assert!(answer.len() <= usize::from(limit), "{} bytes", answer.len());
    let answer = Message::from_vec(&answer).expect("valid");
    assert_eq!(answer.edns.is_some(), payload.is_some(), "{answer}");
    answer
}

fn tcp(responder: &Responder, queried: &str, kind: RecordType) -> Message {
    resolve(responder, queried, kind, Transport::Tcp, None)
}

fn ips(records: &[hickory_proto::rr::Record]) -> Vec<IpAddr> {
    let ips = records.iter().filter_map(|record| record.data.ip_addr());
    ips.collect()
}

#[test]
fn unusual_queries_get_the_expected_responses() {
    let responder = responder(0, cluster());
    let mut count = 0;
    for line in include_str!("queries.zone").lines() {
        if line.is_empty() || line.starts_with(';') {
            continue;
        }
        let [queried, kind, code, records] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let answer = tcp(&responder, queried, kind.parse().expect(line));
        let found = match answer.metadata.response_code {
            ResponseCode::NoError => "NOERROR",
            ResponseCode::NXDomain => "NXDOMAIN",
            ResponseCode::Refused => "REFUSED",
            other => panic!("{line}: {other}"),
        };
        assert_eq!((found, answer.answers.len().to_string().as_str()), (code, records), "{line}");
        assert_eq!(
            answer.queries[0].name.to_ascii(),
            name(queried).to_ascii(),
            "as it was queried"
        );
        let has_soa = answer.answers.is_empty() && found != "REFUSED";
        assert_eq!(answer.authorities.len(), usize::from(has_soa), "{line}");
        count += 1;
    }
    assert!(count > 60, "{count}");
}

#[test]
fn negative_answers_carry_the_soa_of_the_forwarded_zone() {
    for ttl in [0, 5] {
        let responder = responder(ttl, cluster());
        for (queried, zone) in [
            ("nothing.service.chisme.internal.", "service.chisme.internal."),
            ("mail.service.dc1.chisme.internal.", "service.dc1.chisme.internal."),
            ("nobody.node.chisme.internal.", "node.chisme.internal."),
            ("nothing.chisme.internal.", "chisme.internal."),
        ] {
            let answer = tcp(&responder, queried, RecordType::A);
            let [start] = &answer.authorities[..] else { panic!("{answer}") };
            assert_eq!(start.name.to_ascii(), zone);
            let RData::SOA(soa) = &start.data else { panic!("{answer}") };
            assert_eq!((u64::from(start.ttl), u64::from(soa.minimum)), (ttl, ttl));
            assert_eq!(soa.mname.to_ascii(), "ns.chisme.internal.");
        }
        let answer = tcp(&responder, BILLING, RecordType::A);
        assert!(answer.answers.iter().all(|record| u64::from(record.ttl) == ttl));
        let flags = answer.metadata;
        assert!(flags.authoritative && flags.recursion_available && !flags.truncation);
    }
}

#[test]
fn answer_lists_only_preferred_instances() {
    let mut members = cluster();
    members[3].state = MemberState::Suspect;
    let all = ["n1.one", "n2.two", "n3.three.example.com"];
    for (prefer, expected) in [(&[][..], &all[..]), (&["zone"], &all[..2])] {
        let responder = responder_of(0, snapshot(members.clone()).prefer(prefer.iter().copied()));
        let answer = tcp(&responder, BILLING, RecordType::SRV);
        let mut found = Vec::new();
        for record in &answer.answers {
            let RData::SRV(srv) = &record.data else { panic!("{answer}") };
            assert_eq!((srv.priority, srv.weight, srv.port), (1, 256, 9000));
            found.push(srv.target.to_ascii().replace(".node.chisme.internal.", ""));
        }
        found.sort();
        assert_eq!(found, expected);
        assert_eq!(answer.additionals.len(), expected.len(), "each target's address: {answer}");
        assert_eq!(tcp(&responder, BILLING, RecordType::A).answers.len(), expected.len());
    }
}

#[test]
fn in_zone_host_name_resolves_without_looping() {
    let mut members = crowd(2);
    let services = ["alias", "billing"]
        .map(|name| Service::new(name, 9000).with_address("Billing.service.chisme.internal"));
    members.push(member("n9@host", [10, 0, 0, 9], "eu-1", services.into()));
    let responder = responder(0, members);
    for queried in [BILLING, "alias.service.chisme.internal."] {
        let mut found = ips(&tcp(&responder, queried, RecordType::A).answers);
        found.sort();
        assert_eq!(found, [[10, 0, 0, 0], [10, 0, 0, 1]].map(IpAddr::from), "{queried}");
    }
}

#[test]
fn first_instance_follows_weights() {
    let mut members = crowd(2);
    let heavy = Service::new("billing", 9000).with_weight(3);
    members[1] = member("n1@host", [10, 0, 0, 1], "eu-1", vec![heavy]);
    let responder = responder(0, members);
    let mut first = 0;
    for _ in 0..4_000 {
        let answer = resolve(&responder, BILLING, RecordType::A, Transport::Udp, None);
        first += usize::from(ips(&answer.answers)[0] == IpAddr::from([10, 0, 0, 1]));
    }
    assert!((2_850..3_150).contains(&first), "{first}");
}

#[test]
fn srv_weights_are_scaled_as_far_as_they_fit() {
    for (weight, expected) in [(9, [256, 2_304]), (255, [256, 65_280]), (1_000, [65, 65_000])] {
        let [light, heavy] = [1, weight].map(|one| Service::new("billing", 80).with_weight(one));
        let members = vec![
            member("a@h", [10, 0, 0, 1], "x", vec![light]),
            member("b@h", [10, 0, 0, 2], "x", vec![heavy]),
        ];
        let mut weights = Vec::new();
        for record in tcp(&responder(0, members), BILLING, RecordType::SRV).answers {
            let RData::SRV(srv) = record.data else { panic!("{record:?}") };
            weights.push(srv.weight);
        }
        weights.sort_unstable();
        assert_eq!(weights, expected);
    }
}

#[test]
fn long_answers_are_truncated_at_record_boundaries() {
    let responder = responder(0, crowd(2_000));
    for (payload, max_answers) in [(None, 28), (Some(4096), 73)] {
        let answer = resolve(&responder, BILLING, RecordType::A, Transport::Udp, payload);
        assert!(answer.metadata.truncation);
        assert_eq!(answer.answers.len(), max_answers);
    }
    // Only 1,471 records fit, because hickory stops compressing names after the first 120.
    for (instances, expected) in [(1_400, 1_400), (2_000, 1_471)] {
        let answer = tcp(&self::responder(0, crowd(instances)), BILLING, RecordType::A);
        assert!(!answer.metadata.truncation, "no other way has more room");
        assert_eq!(BTreeSet::from_iter(ips(&answer.answers)).len(), expected);
    }

    let targets = part_of_targets(&responder);
    assert_ne!(targets, part_of_targets(&responder), "the part is random");
}

/// Queries a service that has too many instances for one TCP response, and returns the SRV targets
/// that fit.
fn part_of_targets(responder: &Responder) -> Vec<Name> {
    let answer = tcp(responder, BILLING, RecordType::SRV);
    assert!(!answer.metadata.truncation, "no other way has more room");
    let mut targets = Vec::new();
    for record in &answer.answers {
        if let RData::SRV(srv) = &record.data {
            targets.push(srv.target.clone());
        }
    }
    let additional_names: Vec<Name> =
        answer.additionals.iter().map(|one| one.name.clone()).collect();
    assert_eq!(targets, additional_names, "each target has its address");
    assert!(targets.len() > 500, "{}", targets.len());
    targets
}

#[test]
fn truncated_srv_response_has_the_address_of_each_target() {
    let responder = responder(0, crowd(100));
    for payload in [None, Some(1232)] {
        let answer = resolve(&responder, BILLING, RecordType::SRV, Transport::Udp, payload);
        assert!(answer.metadata.truncation && !answer.answers.is_empty(), "{answer}");
        assert_eq!(answer.additionals.len(), answer.answers.len());
    }
}

#[test]
fn incomplete_listing_answers_only_for_names_that_have_an_address() {
    let snapshot = Arc::new(snapshot(cluster().into_iter().take(1).collect()));
    let view = move || Some(Listing { snapshot: Arc::clone(&snapshot), is_complete: false });
    let refusals = Arc::new(Refusals::new());
    let responder = Responder::new(&Domain::default(), "dc1", Duration::ZERO, refusals, view);
    for (name, kind, expected) in [
        (BILLING, RecordType::A, (ResponseCode::NoError, 1)),
        (BILLING, RecordType::AAAA, (ResponseCode::NoError, 0)),
        ("mail.service.chisme.internal.", RecordType::A, (ResponseCode::ServFail, 0)),
        ("primary.billing.service.chisme.internal.", RecordType::A, (ResponseCode::ServFail, 0)),
    ] {
        let answer = resolve(&responder, name, kind, Transport::Udp, None);
        assert_eq!(
            (answer.metadata.response_code, answer.answers.len()),
            expected,
            "{name} {kind}"
        );
    }
}

#[test]
fn negative_response_for_a_name_of_many_labels_stays_within_512_bytes() {
    let domain = Domain::parse(&format!("{0}.{0}", "d".repeat(49))).expect("a domain");
    let snapshot = Arc::new(Snapshot::new(crowd(1).remove(0), []));
    let responder =
        Responder::new(&domain, "dc1", Duration::ZERO, Arc::new(Refusals::new()), move || {
            Some(Listing { snapshot: Arc::clone(&snapshot), is_complete: true })
        });
    // Use 70 labels to defeat name compression, since hickory only remembers the first 64.
    let queried = format!("{}service.{domain}.", "a.".repeat(70));
    let answer = resolve(&responder, &queried, RecordType::A, Transport::Udp, None);
    assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(answer.authorities.is_empty(), answer.metadata.truncation);
}

#[test]
#[ignore = "slow: many damaged inputs"]
fn malformed_messages_are_rejected_or_dropped() {
    let server = NameServer::start();
    let query = query("_s._tcp.service.x.", RecordType::SRV, Some(1232));
    for at in 0..query.len() {
        server.ask(&query[..at]);
        for byte in 0..=u8::MAX {
            let mut broken = query.clone();
            broken[at] = byte;
            server.ask(&broken);
        }
    }
    let responder = responder(0, cluster());
    let code = |message: &[u8]| {
        responder
            .answer(message, Transport::Udp, Source::Local)
            .message
            .map(|answer| answer[3] & 15)
    };
    assert_eq!(code(&query[..11]), None, "no header");
    assert_eq!(code(&query[..20]), Some(1), "half a query");
    let mut answer = query.clone();
    answer[2] |= 0x80;
    assert_eq!(code(&answer), None, "an answer");
    let mut update = query;
    update[2] = 5 << 3;
    assert_eq!(code(&update), Some(4), "not implemented");
}

#[tokio::test(start_paused = true)]
async fn oldest_connection_is_evicted_at_the_limit() {
    // A blocking task holds the paused clock still, so that no connection reaches its idle timeout
    // on a busy machine. The task's own timeout only guards against hangs.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(120)));

    let sockets = Sockets::bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
    let addr = sockets.local_addr().expect("bound");
    let responder = responder(0, cluster());
    sockets
        .serve(move |message, transport, client| responder.answer(message, transport, client))
        .expect("the server starts");
    let query = query(BILLING, RecordType::A, None);

    let udp = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    udp.send_to(&query, addr).await.expect("sent");
    let mut answer = [0; 512];
    let (len, from) = udp.recv_from(&mut answer).await.expect("an answer");
    assert_eq!(from, addr);
    assert_eq!(Message::from_vec(&answer[..len]).expect("valid").answers.len(), 4);

    let framed = [&u16::try_from(query.len()).expect("short").to_be_bytes(), &query[..]].concat();
    let mut connections = Vec::new();
    for _ in 0..=crate::listener::descriptors::scale_to_limit(MAX_CONNECTIONS) {
        let mut connection = TcpStream::connect(addr).await.expect("the server is listening");
        // Pipeline two queries in one write.
        connection.write_all(&[&framed[..], &framed[..]].concat()).await.expect("sent");
        for _ in 0..2 {
            let len = connection.read_u16().await.expect("an answer");
            let mut answer = vec![0; usize::from(len)];
            connection.read_exact(&mut answer).await.expect("an answer");
            assert_eq!(Message::from_vec(&answer).expect("valid").answers.len(), 4);
        }
        connections.push(connection);
    }
    assert!(connections[0].read_u16().await.is_err(), "it was closed");
    connections[1].write_all(&framed).await.expect("the connection is open");
    assert!(connections[1].read_u16().await.is_ok());
}

#[test]
fn panic_fails_only_its_query() {
    crate::process::panics::tests::expect_survival(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let sockets = Sockets::bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
            let addr = sockets.local_addr().expect("bound");
            // The handler echoes the second byte, so it panics on a one-byte query.
            sockets
                .serve(|message, _, _| Some(vec![message[1]]).into())
                .expect("the server starts");

            let udp = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
            udp.send_to(b"a", addr).await.expect("sent");
            udp.send_to(b"ab", addr).await.expect("sent");
            let mut answer = [0];
            udp.recv(&mut answer).await.expect("an answer");
            assert_eq!(&answer, b"b");

            for (query, expected) in [(&b"\0\x01a"[..], &b""[..]), (b"\0\x02ab", b"\0\x01b")] {
                let mut tcp = TcpStream::connect(addr).await.expect("the server is listening");
                tcp.write_all(query).await.expect("sent");
                tcp.shutdown().await.expect("closed");
                let mut answer = Vec::new();
                tcp.read_to_end(&mut answer).await.expect("closed");
                assert_eq!(answer, expected);
            }
        });
    });
}
