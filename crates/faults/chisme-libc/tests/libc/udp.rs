//! Tests UDP: its calls against those of Linux, and its datagrams under faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme_faults::{Fault, FaultKind, Process, Result, Search, Simulation, replay};
use chisme_faults_tests::{millis, secs};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{UdpSocket, lookup_host};
use tokio::time::{interval, sleep, timeout};

use crate::{report_of, simulate};

/// Only limits how long a broken simulation keeps the test waiting.
const PATIENCE: Duration = secs(30);

async fn bound() -> io::Result<UdpSocket> {
    UdpSocket::bind("127.0.0.1:0").await
}

async fn next(socket: &UdpSocket, room: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; room];
    let len = timeout(PATIENCE, socket.recv(&mut buffer)).await??;
    Ok(buffer[..len].to_vec())
}

/// Makes calls on loopback, and returns what each has given.
async fn script() -> io::Result<Vec<String>> {
    let mut log = Vec::new();
    let errno = |error: io::Error| error.raw_os_error();
    let (server, client, stranger) = (bound().await?, bound().await?, bound().await?);
    let addr = server.local_addr()?;

    log.push(format!("port in use: {:?}", UdpSocket::bind(addr).await.map(drop).map_err(errno)));
    log.push(format!("no peer: {:?}", client.send(b"x").await.map_err(errno)));
    log.push(format!(
        "too long: {:?}",
        client.send_to(&vec![0; 65_508], addr).await.map_err(errno)
    ));
    for payload in [&b"truncated"[..], b"", b"whole"] {
        client.send_to(payload, addr).await?;
    }
    log.push(format!("sender: {}", server.peek_sender().await? == client.local_addr()?));
    for room in [5, 9, 9] {
        log.push(format!("received: {:?}", next(&server, room).await?));
    }

    server.connect(client.local_addr()?).await?;
    stranger.send_to(b"stranger", addr).await?;
    client.send_to(b"peer", addr).await?;
    log.push(format!("connected: {:?}", next(&server, 9).await?));

    // The port stays taken, so that no other test gets it, and is closed to all but `client`.
    let caller = UdpSocket::bind("0.0.0.0:0").await?;
    caller.connect(addr).await?;
    log.push(format!("own address: {}", caller.local_addr()?.ip()));
    caller.send(b"x").await?;
    log.push(format!("closed port: {:?}", next(&caller, 9).await.map_err(errno)));
    log.push(format!("only once: {:?}", caller.try_recv(&mut [0]).map_err(|error| error.kind())));
    log.push(format!("not connected: {:?}", stranger.take_error()?));

    let wildcard = UdpSocket::bind("0.0.0.0:0").await?;
    log.push(format!("other family: {:?}", caller.connect("[::1]:9").await.map_err(errno)));
    caller.connect(wildcard.local_addr()?).await?;
    caller.send(b"x").await?;
    let (_, from) = timeout(PATIENCE, wildcard.recv_from(&mut [0])).await??;
    wildcard.send_to(b"answer", from).await?;
    log.push(format!("from a wildcard address: {:?}", next(&caller, 9).await?));
    Ok(log)
}

#[test]
fn calls_give_what_they_give_on_linux() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let real = runtime.expect("a runtime").block_on(script()).expect("loopback works");
    assert_eq!(simulate(1, async |_| Ok(script().await?)), real);
}

#[test]
fn dual_stack_socket_sees_mapped_addresses() {
    let sender = simulate(1, async |_| {
        let server = UdpSocket::bind("0.0.0.0:53").await?;
        let client = UdpSocket::bind("[::]:0").await?;
        client.send_to(b"query", "[::ffff:10.0.0.1]:53").await?;
        let (_, from) = server.recv_from(&mut [0]).await?;
        server.send_to(b"answer", from).await?;
        Ok(client.recv_from(&mut [0]).await?.1)
    });
    assert_eq!(sender.to_string(), "[::ffff:10.0.0.1]:53");
}

#[test]
fn each_family_can_have_a_socket_of_its_own() {
    simulate(1, async |_| {
        let _v4 = UdpSocket::bind("0.0.0.0:53").await?;
        assert!(UdpSocket::bind("[::]:53").await.is_err());
        let v6 = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
        v6.set_only_v6(true)?;
        Ok(v6.bind(&"[::]:53".parse::<SocketAddr>()?.into())?)
    });
}

#[test]
fn socket_cannot_send_beyond_its_address() {
    simulate(1, async |_| {
        let error = bound().await?.send_to(b"x", "10.0.0.77:9").await.expect_err("a remote host");
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);

        let v6 = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
        v6.set_only_v6(true)?;
        let sent = v6.send_to(b"x", &"127.0.0.1:9".parse::<SocketAddr>()?.into());
        assert_eq!(sent.expect_err("another family").kind(), io::ErrorKind::NetworkUnreachable);
        Ok(())
    });
}

#[test]
fn flood_on_one_link_does_not_affect_another() {
    let system = |sim: &mut Simulation| {
        sim.dependency("sink", async |_| std::future::pending().await);
        sim.client("flood", async |_| {
            let socket = UdpSocket::bind("0.0.0.0:9").await?;
            socket.connect("sink:9").await?;
            for _ in 0..70_000 {
                socket.send(b"x").await?;
            }
            let other = UdpSocket::bind("0.0.0.0:10").await?;
            other.send_to(b"own host", "127.0.0.1:10").await?;
            assert_eq!(next(&other, 9).await?, b"own host");
            Ok(())
        });
    };
    replay(system, 1, &[Fault::delay(&["flood"], &["sink"], secs(3))]);
}

#[test]
fn automatic_port_is_a_free_one() {
    simulate(1, async |_| {
        let first = UdpSocket::bind("0.0.0.0:0").await?;
        let _next = UdpSocket::bind(("0.0.0.0", first.local_addr()?.port() + 1)).await?;
        Ok(UdpSocket::bind("0.0.0.0:0").await.map(drop)?)
    });
}

/// How many datagrams `received_under` sends, one every 10 ms.
const SENT: u16 = 1_000;

/// Returns the numbers that arrive while `fault` lasts from second 2 to second 7.
fn received_under(fault: Fault, buffer_bytes: Option<usize>) -> Vec<u16> {
    let received = Arc::new(Mutex::new(Vec::new()));
    let system = |sim: &mut Simulation| {
        let received = Arc::clone(&received);
        sim.dependency("sink", async move |_| {
            let socket = UdpSocket::bind("0.0.0.0:9").await?;
            if let Some(bytes) = buffer_bytes {
                SockRef::from(&socket).set_recv_buffer_size(bytes)?;
            }
            loop {
                let mut number = [0; 2];
                socket.recv(&mut number).await?;
                received.lock()?.push(u16::from_be_bytes(number));
            }
        });
        sim.client("source", async |_| {
            let socket = UdpSocket::bind("0.0.0.0:0").await?;
            let mut ticks = interval(millis(10));
            for number in 0..SENT {
                ticks.tick().await;
                socket.send_to(&number.to_be_bytes(), "sink:9").await?;
            }
            sleep(secs(1)).await;
            Ok(())
        });
    };
    replay(system, 1, &[fault.at(secs(2)).lasting(secs(5))]);
    std::mem::take(&mut received.lock().expect("no task panics"))
}

fn lost(received: &[u16]) -> usize {
    usize::from(SENT) - BTreeSet::from_iter(received).len()
}

#[test]
fn partition_drops_datagrams_in_its_direction_only() {
    let received = received_under(Fault::partition_oneway(&["source"], &["sink"]), None);
    assert!((499..=501).contains(&lost(&received)) && received.is_sorted());
    let received = received_under(Fault::partition_oneway(&["sink"], &["source"]), None);
    assert_eq!(received, Vec::from_iter(0..SENT));
}

#[test]
fn lossy_link_drops_and_duplicates() {
    let received = received_under(Fault::loss(&["source"], &["sink"], 0.3), None);
    assert!((110..190).contains(&lost(&received)), "{}", lost(&received));
    assert!(received.windows(2).any(|pair| pair[0] == pair[1]));
}

#[test]
fn slow_link_reorders() {
    let received = received_under(Fault::delay(&["source"], &["sink"], millis(200)), None);
    assert!(received.len() == usize::from(SENT) && lost(&received) == 0);
    assert!(!received[250..400].is_sorted());
}

#[test]
fn frozen_process_gets_what_fits_into_its_buffer() {
    let by_default = lost(&received_under(Fault::freeze("sink"), None));
    assert!((200..250).contains(&by_default), "{by_default}");
    assert_eq!(lost(&received_under(Fault::freeze("sink"), Some(1 << 20))), 0);
}

#[test]
fn killed_process_refuses_datagrams_and_dead_host_does_not() {
    let first_error = |fault: Fault| {
        let system = |sim: &mut Simulation| {
            sim.service("echo", 1, async |_| {
                let socket = UdpSocket::bind("0.0.0.0:7").await?;
                loop {
                    let (_, from) = socket.recv_from(&mut [0]).await?;
                    socket.send_to(&[1], from).await?;
                }
            });
            sim.client("ada", async |_| {
                let socket = UdpSocket::bind("0.0.0.0:0").await?;
                socket.connect("echo-0:7").await?;
                loop {
                    sleep(millis(100)).await;
                    socket.send(&[1]).await?;
                    timeout(secs(1), socket.recv(&mut [0])).await??;
                }
            });
        };
        report_of(|| replay(system, 1, &[fault.at(secs(1))]))
    };
    assert!(first_error(Fault::kill("echo-0")).contains("Connection refused"));
    assert!(first_error(Fault::power_off("echo-0")).contains("deadline has elapsed"));
}

/// What a node does with a counter that it has heard.
#[derive(Clone, Copy)]
enum Merge {
    KeepHighest,
    /// The planted bug: a late datagram turns the counter back.
    KeepLatest,
}

/// Each node raises a counter of its own, and gossips it to all others.
async fn gossip(process: Process, merge: Merge, heard: &RefCell<BTreeSet<usize>>) -> Result {
    let socket = UdpSocket::bind("0.0.0.0:7946").await?;
    let mut counters = BTreeMap::new();
    let mut ticks = interval(millis(200));
    let mut buffer = [0; 16];
    loop {
        tokio::select! {
            biased;
            received = socket.recv_from(&mut buffer) => {
                let (_, from) = received?;
                let counter = u128::from_be_bytes(buffer);
                let known = counters.entry(from).or_insert(counter);
                let before = *known;
                *known = match merge {
                    Merge::KeepHighest => before.max(counter),
                    Merge::KeepLatest => counter,
                };
                assert!(*known >= before, "a counter has gone back");
                heard.borrow_mut().insert(process.index());
            }
            _ = ticks.tick() => {
                for peer in lookup_host("node:7946").await? {
                    socket.send_to(&process.elapsed().as_millis().to_be_bytes(), peer).await?;
                }
            }
        }
    }
}

fn gossiping(merge: Merge) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        let heard = Rc::new(RefCell::new(BTreeSet::new()));
        let seen = Rc::clone(&heard);
        sim.service("node", 3, async move |process| gossip(process, merge, &heard).await);
        sim.client("monitor", async move |process| {
            let round = async || {
                sleep(secs(1)).await;
                if seen.take().len() == 3 { Ok(()) } else { Err("a node hears nothing".into()) }
            };
            process.check(round).await;
            Ok(())
        });
    }
}

#[test]
fn search_finds_a_bug_in_gossip_and_its_seed_replays() {
    let failure = Search::new(gossiping(Merge::KeepLatest)).try_run().expect_err("it has a bug");
    let report = failure.to_string();
    assert!(report.contains("a counter has gone back"), "{report}");
    assert!(!report.contains("does not repeat"), "{report}");
    let again = || replay(gossiping(Merge::KeepLatest), failure.rng_seed(), failure.faults());
    assert_eq!(report_of(again), report_of(again));

    Search::new(gossiping(Merge::KeepHighest)).rng_seeds(0..=3).run();
    // Only a slow link reorders datagrams.
    Search::new(gossiping(Merge::KeepLatest)).without(FaultKind::Delay).rng_seeds(0..=3).run();
}
