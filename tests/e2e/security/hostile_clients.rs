//! Unauthenticated, read-only HTTP and DNS clients cannot harm the agent or its other clients.
//!
//! `tests/lab/run bench readers` measures how long requests take under the same attacks.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use crate::harness::http::Api;
use crate::harness::wait::DEADLINE;
use crate::harness::{Agent, Loopback, Spec};

/// An agent that listens for HTTP and DNS.
struct Target {
    loopback: Loopback,
    agent: Agent,
}

impl Target {
    fn start(loopback: Loopback) -> Self {
        let (http, dns) = (loopback.http(1), loopback.dns(1));
        let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1));
        let agent = spec.args(&["--http", &http.to_string(), "--dns", &dns.to_string()]);
        Self { agent: agent.start_ready(), loopback }
    }

    #[track_caller]
    fn put(&self, path: &str, body: &Value) {
        let answer = Api::of(self.agent.dir()).send("PUT", path, "", &body.to_string());
        assert_eq!(answer.status, 200, "{answer:?}");
    }

    /// Sends a GET request from the IP address of `host`, without reading the response.
    fn send(&self, host: u8, path: &str) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a descriptor");
        socket.set_recv_buffer_size(16 * 1024).expect("a size");
        socket.bind(&SocketAddr::from((self.loopback.ip(host), 0)).into()).expect("a free port");
        socket.connect(&self.loopback.http(1).into()).expect("connect");
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(DEADLINE)).expect("a time");
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("write");
        stream
    }

    #[track_caller]
    fn get(&self, host: u8, path: &str) -> String {
        read(self.send(host, path))
    }
}

#[track_caller]
fn read(mut stream: TcpStream) -> String {
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn duration_that_overflows_is_a_bad_request() {
    const OVERFLOW: &str = "18446744073709551615s1000ms";
    let mut target = Target::start(Loopback::new());
    let response = target.get(2, &format!("/v1/catalog/services?wait={OVERFLOW}"));
    assert!(response.starts_with("HTTP/1.0 400"), "{response}");
    let check = "tcp://127.0.0.1:9";
    for offer in [
        json!({ "port": 80, "ttl": OVERFLOW }),
        json!({ "port": 80, "check": { "target": check, "interval": OVERFLOW } }),
        json!({ "port": 80, "check": { "target": check, "timeout": OVERFLOW } }),
    ] {
        let api = Api::of(target.agent.dir());
        let answer = api.send("PUT", "/v1/services/web", "", &offer.to_string());
        assert!(answer.status == 400 && answer.body.contains("a duration"), "{answer:?}");
    }
    let command = target.agent.run(&["wait", "--timeout", OVERFLOW]);
    assert_eq!(command.status, Some(2), "{command}");
    assert!(target.agent.is_running());
}

#[test]
fn agent_freeze_does_not_time_out_a_health_check() {
    let target = Target::start(Loopback::new());
    let service = TcpListener::bind((target.loopback.ip(1), 0)).expect("a free port");
    let url = format!("http://{}/", service.local_addr().expect("a local address"));
    let check = json!({ "target": url, "interval": "3s", "timeout": "3s" });
    target.put("/v1/services/web", &json!({ "port": 80, "check": check }));

    let (mut request, _) = service.accept().expect("a check");
    target.agent.freeze();
    let status = || Api::of(target.agent.dir()).get("/v1/services").json();
    // Keep the agent frozen for longer than the check's 3 s timeout.
    std::thread::sleep(Duration::from_millis(3200));
    target.agent.thaw();
    // Query the agent before answering the health check, so that the agent sees the timeout expire
    // before it sees the response.
    assert_eq!(status()[0]["service"]["status"], "starting");
    _ = request.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    target.agent.expect_log(&["the service web is running"]);
    let log = target.agent.log();
    let (before, _) = log.split_once("the service web is running").expect("a result");
    assert!(!before.contains("no response"), "{log}");
}

#[test]
fn agent_freeze_does_not_expire_a_lease() {
    let target = Target::start(Loopback::new());
    let offer = json!({ "port": 80, "ttl": "5s" });
    target.put("/v1/services/web", &offer);
    // Make another request, to ensure that the lease timer has started before the freeze.
    target.put("/v1/tags", &json!({}));
    target.agent.freeze();
    // Keep the agent frozen for longer than the 5 s lease.
    std::thread::sleep(Duration::from_millis(5200));
    target.agent.thaw();
    target.put("/v1/services/web", &offer);
    // Use the "leaving" log line as a barrier: any expiry would be logged before it.
    target.agent.run(&["leave"]).expect_success();
    target.agent.expect_log(&["leaving"]);
    assert!(!target.agent.log().contains("has expired"), "{}", target.agent.log());
}

/// These tests need several loopback addresses, `/proc`, or an accept backlog larger than the macOS
/// limit of 128.
#[cfg(target_os = "linux")]
mod linux {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
    use std::time::Instant;

    use serde_json::{Value, json};

    use super::{Target, read};
    use crate::harness::http::Api;
    use crate::harness::wait::DEADLINE;
    use crate::harness::{Agent, Loopback, cpu_lock, until};

    /// The number of connections in a flood. It exceeds the HTTP listener's connection limit.
    const FLOOD: usize = 1400;

    impl Target {
        /// Registers enough data that a full service list overflows the kernel's send buffer. The
        /// tags consist of quote characters, which double in size in JSON, and every row repeats
        /// them.
        fn publish_long_lists(&self) {
            let quotes = "\"".repeat(4000);
            self.put("/v1/tags", &json!({ "a": quotes, "b": quotes, "c": quotes }));
            for number in 0..200 {
                self.put(&format!("/v1/services/s{number}"), &json!({ "port": 80 }));
            }
        }

        /// Returns the path of a query that blocks until the `web` service changes.
        fn blocking_query(&self) -> String {
            let response = self.get(2, "/v1/health/service/web");
            let index = response.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
            format!("/v1/health/service/web?index={}&wait=5m", index.expect("an index"))
        }

        /// Returns the sum of all series of a metric.
        fn metric(&self, name: &str) -> u64 {
            let mut sum = 0;
            for line in Api::of(self.agent.dir()).get("/metrics").body.lines() {
                if line.starts_with(name) {
                    let (_, value) = line.rsplit_once(' ').expect("a value");
                    sum += value.parse::<u64>().expect("a counter");
                }
            }
            sum
        }

        fn evictions(&self) -> u64 {
            self.metric("chisme_client_connections_evicted_total")
        }
    }

    /// Returns the body of a successful response.
    #[track_caller]
    fn body(response: &str) -> Value {
        assert!(response.starts_with("HTTP/1.0 200"), "{response:?}");
        let (_, body) = response.split_once("\r\n\r\n").expect("a body");
        serde_json::from_str(body).expect("complete JSON")
    }

    #[test]
    #[ignore = "needs 4,096 open files"]
    fn blocking_query_frees_its_place_when_the_client_has_gone() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        let path = target.blocking_query();
        for _ in 0..8 {
            let _waiting: Vec<TcpStream> = (0..250).map(|_| target.send(2, &path)).collect();
            body(&target.get(2, "/v1/members"));
        }
        assert_eq!(target.evictions(), 0);
    }

    #[test]
    #[ignore = "needs 4,096 open files"]
    fn thousand_blocking_queries_wait() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        let path = target.blocking_query();
        let waiting: Vec<TcpStream> = (0..1000).map(|_| target.send(2, &path)).collect();
        // Requests from one address are handled in order. Once this request returns, all the
        // queries above must therefore be waiting for a change.
        body(&target.get(2, "/v1/members"));
        target.put("/v1/services/web", &json!({ "port": 80 }));
        for stream in waiting {
            let rows = body(&read(stream));
            assert_eq!(rows[0]["Service"]["Port"], 80);
        }
        assert_eq!(target.evictions(), 0);
    }

    #[test]
    #[ignore = "needs 4,096 open files"]
    fn only_the_newest_blocking_queries_are_refused() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        let path = target.blocking_query();
        let mut waiting = Vec::new();
        for _ in 0..FLOOD / 100 {
            waiting.extend((0..100).map(|_| target.send(2, &path)));
            // Once this request returns, the queries above are waiting or have been refused.
            body(&target.get(2, "/v1/members"));
        }
        body(&target.get(2, "/v1/health"));
        target.agent.expect_log(&["no room for this blocking query"]);
        let problems = target.agent.status()["problems"].to_string();
        assert!(problems.contains("refuses blocking queries from 127.47."), "{problems}");

        target.put("/v1/services/web", &json!({ "port": 80 }));
        let responses: Vec<String> = waiting.into_iter().map(read).collect();
        let refused = responses.iter().filter(|one| one.starts_with("HTTP/1.0 429")).count();
        let served = responses.iter().filter(|one| one.starts_with("HTTP/1.0 200")).count();
        assert!(refused >= 120 && refused + served == FLOOD, "{refused} and {served}");
        for oldest in &responses[..1100] {
            body(oldest);
        }
    }

    #[test]
    #[ignore = "needs 4,096 open files"]
    fn connection_flood_evicts_only_the_flooding_address() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        let innocent = target.send(3, "/v1/events");
        let flood: Vec<TcpStream> = (0..FLOOD).map(|_| target.send(2, "/v1/events")).collect();
        until("the limit is reached", || target.evictions() > 0);
        let silent: Vec<_> =
            (0..200).map(|_| TcpStream::connect(target.loopback.http(1))).collect();
        // New requests must still succeed, even from the flooding address.
        for host in [2, 4] {
            body(&target.get(host, "/v1/health"));
            body(&target.get(host, "/v1/members"));
        }
        drop((flood, silent));
        target.put("/v1/tags", &json!({ "zone": "eu-1" }));
        let mut lines =
            BufReader::new(innocent).lines().map(|line| line.expect("the connection is open"));
        assert!(lines.any(|line| line == "event: updated"), "the other address was evicted");
    }

    #[test]
    #[ignore = "slow: puts an agent under load"]
    fn unread_responses_do_not_block_other_clients() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        target.publish_long_lists();
        // Retry if an attempt takes over 5 s, because by then the agent has closed the stalled
        // connections and the attempt proves nothing.
        until("others are served while all unread lists are open", || {
            let mut unread: Vec<TcpStream> =
                (0..60).map(|_| target.send(2, "/v1/prometheus")).collect();
            for stream in &mut unread {
                stream.peek(&mut [0]).expect("each list has begun");
            }
            for host in [2, 3] {
                let rows = body(&target.get(host, "/v1/prometheus/s1"));
                assert_eq!(rows.as_array().map(Vec::len), Some(1));
            }
            read(unread.swap_remove(0)).ends_with("}]")
        });
    }

    #[test]
    #[ignore = "slow: puts an agent under load"]
    fn read_requests_run_off_the_main_thread() {
        cpu_lock::acquire();
        let target = Target::start(Loopback::with_own_addresses());
        target.publish_long_lists();
        let before = cpu_of_main_thread(&target.agent);
        let total_before = cpu_of_process(&target.agent);
        // Send read requests until the agent has used 0.5 s of CPU time. Its main thread should
        // account for almost none of that time.
        until("the readers have used half a second", || {
            body(&target.get(2, "/v1/prometheus"));
            for _ in 0..50 {
                assert!(query_over_tcp(target.loopback.dns(1), &srv_query("s1")).len() > 100);
            }
            cpu_of_process(&target.agent) - total_before >= 50
        });
        let used = cpu_of_main_thread(&target.agent) - before;
        assert!(used <= 2, "the main thread has used {used} ticks");
    }

    fn cpu_of_process(agent: &Agent) -> u64 {
        cpu_ticks(&format!("/proc/{}/stat", agent.pid().as_raw_nonzero()))
    }

    fn cpu_of_main_thread(agent: &Agent) -> u64 {
        cpu_ticks(&format!("/proc/{0}/task/{0}/stat", agent.pid().as_raw_nonzero()))
    }

    /// Returns the user and system time in a `stat` file, in hundredths of a second.
    fn cpu_ticks(path: &str) -> u64 {
        let stat = std::fs::read_to_string(path).expect("the process is there");
        let (_, fields) = stat.rsplit_once(") ").expect("a name in parentheses");
        let times = fields.split(' ').skip(11).take(2);
        times.map(|ticks| ticks.parse::<u64>().expect("a number")).sum()
    }

    fn srv_query(service: &str) -> Vec<u8> {
        let mut query = vec![0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in [service, "service", "chisme", "internal"] {
            query.push(u8::try_from(label.len()).expect("the value fits"));
            query.extend_from_slice(label.as_bytes());
        }
        query.extend_from_slice(&[0, 0, 33, 0, 1]);
        query
    }

    /// Adds an OPT record that allows UDP responses of any size (RFC 6891).
    fn with_edns(mut query: Vec<u8>) -> Vec<u8> {
        query[11] = 1;
        query.extend_from_slice(&[0, 0, 41, 255, 255, 0, 0, 0, 0, 0, 0]);
        query
    }

    fn query_over_tcp(server: SocketAddr, query: &[u8]) -> Vec<u8> {
        let mut stream = TcpStream::connect(server).expect("connect");
        let mut length = u16::try_from(query.len()).expect("the value fits").to_be_bytes();
        stream.write_all(&[&length, query].concat()).expect("write");
        stream.read_exact(&mut length).expect("a response");
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response).expect("a response");
        response
    }

    fn udp_client(from: IpAddr, server: SocketAddr) -> UdpSocket {
        let client = UdpSocket::bind((from, 0)).expect("a free port");
        client.connect(server).expect("an address");
        client.set_read_timeout(Some(DEADLINE)).expect("a time");
        client
    }

    fn query_over_udp(client: &UdpSocket, query: &[u8]) -> Vec<u8> {
        client.send(query).expect("sent");
        let mut response = vec![0; u16::MAX.into()];
        let length = client.recv(&mut response).expect("a response");
        response[..length].to_vec()
    }

    fn is_truncated(response: &[u8]) -> bool {
        response[2] & 0b10 != 0
    }

    #[test]
    fn forged_dns_queries_are_not_amplified_beyond_the_rate_limit() {
        const BYTES_PER_SECOND: u64 = 64 * 1024;
        const INSTANCES: u8 = 100;
        let target = Target::start(Loopback::with_own_addresses());
        // With large responses, even an overloaded machine reaches the limit within a second.
        for port in 1..=INSTANCES {
            let instance = json!({ "Name": "web", "ID": format!("{port:060}"), "Port": port });
            target.put("/v1/agent/service/register", &instance);
        }
        let query = with_edns(srv_query("web"));
        let full_len = query_over_tcp(target.loopback.dns(1), &query).len() as u64;
        assert!(full_len > BYTES_PER_SECOND / 16, "{full_len} bytes");
        let victim = udp_client(target.loopback.ip(2).into(), target.loopback.dns(1));
        let started = Instant::now();
        let mut amplified = 0;
        let mut truncated = 0;
        while truncated < 1000 {
            let response = query_over_udp(&victim, &query);
            if is_truncated(&response) {
                assert!(response.len() <= query.len());
                truncated += 1;
            } else {
                amplified += response.len() as u64;
            }
            let windows = started.elapsed().as_secs() + 2;
            assert!(amplified <= windows * (BYTES_PER_SECOND + full_len), "{amplified} bytes");
            assert!(started.elapsed() < DEADLINE, "the limit is not reached");
        }
        assert_eq!(target.metric("chisme_dns_rate_limited_total"), 1000);
        let other = udp_client(target.loopback.ip(3).into(), target.loopback.dns(1));
        assert!(!is_truncated(&query_over_udp(&other, &query)), "other addresses are not limited");
        assert_eq!(
            query_over_tcp(target.loopback.dns(1), &query)[7],
            INSTANCES,
            "TCP is not limited"
        );
    }
}
