//! HTTP checks with a method, headers and a body, warnings, redirects, and host names.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::fixtures::{AgentFixture, health, put, resolve};
use crate::harness::http::{Api, agent};
use crate::harness::{Dns, Loopback, Spec, until};

/// A web server that records its requests. `/status/N` responds with status N, `/redirect/N/URL`
/// redirects to URL with status N, and any other path responds with [`WebServer::status`].
pub(super) struct WebServer {
    addr: SocketAddr,
    status: Arc<Mutex<u16>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl WebServer {
    pub(super) fn start(loopback: &Loopback) -> Self {
        let listener = TcpListener::bind((loopback.ip(1), 0)).expect("a free port");
        let addr = listener.local_addr().expect("a local address");
        let server = Self { addr, status: Arc::new(Mutex::new(200)), requests: Arc::default() };
        let (status, requests) = (Arc::clone(&server.status), Arc::clone(&server.requests));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read_request(&stream) else { continue };
                let head = response_head(&request, *status.lock().expect("not poisoned"));
                requests.lock().expect("not poisoned").push(request);
                _ = write!(stream, "HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n");
            }
        });
        server
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    fn set_status(&self, status: u16) {
        *self.status.lock().expect("not poisoned") = status;
    }

    /// Returns the first recorded request that begins with `start`.
    fn request(&self, start: &str) -> Option<String> {
        let requests = self.requests.lock().expect("not poisoned");
        requests.iter().find(|request| request.starts_with(start)).cloned()
    }
}

pub(super) fn read_request(stream: &TcpStream) -> Option<String> {
    let mut reader = BufReader::new(stream);
    reader.fill_buf().ok()?.first().filter(|byte| byte.is_ascii_uppercase())?;
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        reader.read_line(&mut request).ok().filter(|length| *length > 0)?;
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().expect("a number"));
    reader.take(length).read_to_string(&mut request).ok()?;
    Some(request)
}

fn response_head(request: &str, default_status: u16) -> String {
    let path = request.split(' ').nth(1).expect("a request line");
    if let Some(status) = path.strip_prefix("/status/") {
        return format!("{status} X");
    }
    match path.strip_prefix("/redirect/").and_then(|rest| rest.split_once('/')) {
        Some((status, location)) => format!("{status} X\r\nLocation: {location}"),
        None => format!("{default_status} X"),
    }
}

/// Returns a health check whose timeout is long enough for a busy machine.
pub(super) fn check(url: &str) -> Value {
    json!({ "target": url, "interval": "200ms", "timeout": "1m" })
}

/// Waits until service `id` has the given status and its check output contains `reason`.
#[track_caller]
pub(super) fn expect_status(api: &Api, id: &str, status: &str, reason: &str) {
    until(&format!("{id} is {status}: {reason}"), || {
        let rows = api.get("/v1/services").json();
        let mut services = rows.as_array().expect("a list").iter().map(|row| &row["service"]);
        let Some(service) = services.find(|service| service["id"] == id) else { return false };
        let found = service["reason"].as_str().unwrap_or_default();
        service["status"] == status && found.contains(reason)
    });
}

#[test]
fn http_check_fails_while_the_body_stalls() {
    let loopback = Loopback::new();
    let (agent, api) = agent(&loopback, 1, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let check = json!({ "target": url, "interval": "1h", "timeout": "500ms" });
    put(&agent, "/v1/services/web", &json!({ "port": 80, "check": check }));
    let (mut stream, _) = listener.accept().expect("the check connects");
    read_request(&stream);
    _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nall");
    expect_status(&api, "web", "starting", "500ms");
}

#[test]
fn timeout_of_zero_is_refused_everywhere() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    for command in [
        "services register web --port 80 --check port --check-timeout 0s",
        "run --service web:80 --check port --check-timeout 0ms -- true",
        "run --service web:80 --leader job --allow-split-brain --start-timeout 0s -- true",
    ] {
        agent.run(&command.split(' ').collect::<Vec<_>>()).expect_refused(&["always expire"]);
    }
    let offer = json!({ "port": 80, "check": { "target": "port", "timeout": "0s" } });
    let answer = Api::of(fixture.path()).send("PUT", "/v1/services/web", "", &offer.to_string());
    assert!(answer.status == 422 && answer.body.contains("always expire"), "{answer:?}");

    let config = fixture.path().join("agent.toml");
    let text = "[[service]]\nname = 'web'\nport = 80\ncheck = { target = 'port', timeout = '0s' }";
    fs::write(&config, text).expect("write the file");
    let spec = Spec::named("n2").args(&["--config", config.to_str().expect("valid UTF-8")]);
    spec.run().expect_refused(&["always expire"]);
}

#[test]
fn http_checks_send_method_headers_and_body_without_leaking_them() {
    let fixture = AgentFixture::new();
    let server = WebServer::start(&fixture.loopback);
    let config = fixture.path().join("agent.toml");
    let text = format!(
        "[[service]]\nname = 'file'\nport = 1\n[[service.checks]]\ntarget = 'exec:true'\ntimeout = '1m'\n\
         [[service.checks]]\ntarget = '{}'\ntimeout = '1m'\nmethod = 'POST'\nbody = 'ping'\n\
         headers = {{ X_Token = 'hunter2', Host = 'app.example' }}\n",
        server.url("/file")
    );
    fs::write(&config, text).expect("write the file");
    let flags = ["--config", config.to_str().expect("valid UTF-8"), "--log", "trace"];
    let mut agent = fixture.start(&flags);
    let api = Api::of(fixture.path());
    let headers = json!({ "X_Token": ["hunter2"], "Host": ["app.example"] });
    let mut native = check(&server.url("/native"));
    (native["method"], native["headers"], native["body"]) =
        ("POST".into(), headers.clone(), "ping".into());
    put(&agent, "/v1/services/native", &json!({ "port": 2, "checks": [native] }));
    let consul = json!({
        "HTTP": server.url("/consul"), "Interval": "200ms", "Timeout": "1m",
        "Method": "POST", "Header": headers, "Body": "ping",
    });
    put(&agent, "/v1/agent/service/register", &json!({ "Name": "consul", "Check": consul }));

    for _restart in 0..2 {
        for id in ["file", "native", "consul"] {
            let start = format!("POST /{id} ");
            until("the check has run", || server.request(&start).is_some());
            let request = server.request(&start).expect("the check has run");
            assert!(request.contains("\r\nx_token: hunter2\r\n"), "{request}");
            assert!(request.contains("\r\nhost: app.example\r\n"), "{request}");
            assert!(request.ends_with("\r\n\r\nping") && request.matches("host:").count() == 1);
            expect_status(&api, id, "running", "");
        }
        for path in ["services", "status", "agent/services", "agent/checks", "health/state/any"] {
            assert!(!api.get(&format!("/v1/{path}")).body.contains("hunter2"), "{path}");
        }
        agent.leave();
        assert!(!agent.log().contains("hunter2"));
        server.requests.lock().expect("not poisoned").clear();
        agent = fixture.start(&flags);
    }
}

#[test]
#[ignore = "needs dig"]
fn instance_with_a_warning_stays_in_dns_and_is_not_passing() {
    let loopback = Loopback::new();
    let server = WebServer::start(&loopback);
    let (_reader, reader) = agent(&loopback, 1, &["--dns", &loopback.dns(1).to_string()]);
    let (owner, _) = agent(&loopback, 2, &[]);
    put(&owner, "/v1/services/web", &json!({ "port": 80, "check": check(&server.url("/")) }));
    let beat = json!({ "Name": "job", "Port": 81, "Check": { "TTL": "1h", "Status": "passing" } });
    put(&owner, "/v1/agent/service/register", &beat);
    expect_status(&reader, "web", "running", "");

    server.set_status(429);
    put(&owner, "/v1/agent/check/warn/service:job?note=slow", &Value::Null);
    for (id, reason) in [("web", "HTTP status 429"), ("job", "service:job: warning")] {
        expect_status(&reader, id, "warning", reason);
        assert_eq!(resolve(loopback.dns(1), &format!("{id}.service"), "A").1.len(), 1);
        assert_eq!(reader.get(&format!("/v1/instances/{id}")).json()[0]["service"]["id"], id);
        assert_eq!(health(&reader, &format!("{id}?passing")), []);
    }
    let warnings = reader.get("/v1/health/state/warning").json();
    assert_eq!(warnings.as_array().map(Vec::len), Some(2), "{warnings}");

    server.set_status(200);
    expect_status(&reader, "web", "running", "");
    assert_eq!(health(&reader, "web?passing").len(), 1);
}

#[test]
fn redirects_are_followed_only_on_the_same_host() {
    let fixture = AgentFixture::new();
    let (server, other) =
        (WebServer::start(&fixture.loopback), WebServer::start(&fixture.loopback));
    let agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    let closed = fixture.loopback.service(1);
    let elsewhere = format!("http://localhost:{}/elsewhere", other.addr.port());
    for (number, (path, status, reason)) in (1..).zip([
        ("/redirect/302//status/200".to_owned(), "running", ""),
        ("/redirect/307/../../status/204".to_owned(), "running", ""),
        ("/status/304".to_owned(), "running", ""),
        (format!("/redirect/301/{}", server.url("/status/503")), "starting", "HTTP status 503"),
        ("/redirect/302/".to_owned(), "starting", "more than 10 redirects"),
        (format!("/redirect/307/{}", other.url("/kept")), "running", ""),
        (format!("/redirect/302/{}", other.url("/status/503")), "starting", "HTTP status 503"),
        (format!("/redirect/302/{}", other.url("/status/401")), "warning", "credentials"),
        (format!("/redirect/301/https://{closed}/"), "starting", "refused"),
        (format!("/redirect/302/{elsewhere}"), "warning", "not followed"),
        (format!("/redirect/302/ftp://{closed}/"), "warning", "not followed"),
    ]) {
        let mut check = check(&format!("http://me:secret@{}{path}", server.addr));
        (check["method"], check["body"]) = ("PUT".into(), "ping".into());
        check["headers"] = json!({ "X-Token": "hunter2" });
        put(&agent, &format!("/v1/services/s{number}"), &json!({ "port": 80, "check": check }));
        expect_status(&api, &format!("s{number}"), status, reason);
    }
    assert!(server.request("GET /status/200 ").is_some_and(|request| !request.contains("ping")));
    assert!(server.request("PUT /status/204 ").is_some_and(|request| request.ends_with("ping")));
    let redirected = other.request("PUT /kept ").expect("the redirect was followed");
    assert!(redirected.contains(&format!("host: {}\r\n", other.addr)), "{redirected}");
    for secret in ["authorization", "hunter2", "ping"] {
        assert!(!redirected.contains(secret), "{redirected}");
    }
    assert_eq!(other.request("GET /elsewhere "), None);

    let mut open = check(&server.url(&format!("/redirect/302/{}", other.url("/status/401"))));
    put(&agent, "/v1/services/open", &json!({ "port": 80, "check": open }));
    expect_status(&api, "open", "starting", "HTTP status 401");
    open = check(&server.url("/redirect/301/https://app.example/"));
    open["headers"] = json!({ "Host": "app.example" });
    put(&agent, "/v1/services/public", &json!({ "port": 80, "check": open }));
    expect_status(&api, "public", "warning", "not followed");

    // The server takes the TLS handshake for a malformed request, and hangs up.
    let https = server.url("/").replace("http", "https");
    let proxied = check(&server.url(&format!("/redirect/301/{https}")));
    put(&agent, "/v1/services/proxied", &json!({ "port": 80, "check": proxied }));
    expect_status(&api, "proxied", "warning", "speaks only HTTP");

    let mut strict = check(&server.url("/redirect/302//status/200"));
    strict["disable_redirects"] = true.into();
    put(&agent, "/v1/services/strict", &json!({ "port": 80, "check": strict }));
    expect_status(&api, "strict", "starting", "redirects are disabled");
}

#[test]
#[ignore = "needs dnsmasq"]
fn checks_use_the_configured_dns_server() {
    let fixture = AgentFixture::new();
    let dns = Dns::on_loopback(&fixture.loopback);
    let server = WebServer::start(&fixture.loopback);
    let agent = fixture.start(&["--dns-server", &dns.addr()]);
    let api = Api::of(fixture.path());
    let url = format!("http://web.chisme.test:{}/", server.addr.port());
    put(&agent, "/v1/services/web", &json!({ "port": 80, "check": check(&url) }));
    expect_status(&api, "web", "starting", "cannot resolve web.chisme.test");
    dns.publish(&[("web.chisme.test", &[server.addr.ip()])]);
    expect_status(&api, "web", "running", "");
}

/// These tests read `/proc`, or need network namespaces.
#[cfg(target_os = "linux")]
mod linux {
    use std::fs;
    use std::net::TcpListener;
    use std::process::Command;

    use serde_json::json;

    use super::{check, expect_status};
    use crate::discovery::fixtures::{AgentFixture, put};
    use crate::harness::cli::CHISME;
    use crate::harness::http::Api;
    use crate::harness::{Dns, Net, Program, Spec, chisme, holds_for, secs, system, until};

    #[test]
    #[ignore = "needs root and prlimit"]
    fn hanging_checks_leave_descriptors_for_clients_and_the_state_file() {
        let prlimit = system::find_program(&["prlimit"]);
        let fixture = AgentFixture::new();
        let mut command = Command::new(prlimit);
        command.args(["--nofile=256:256", CHISME, "agent", "--sname=n1", "--connect=none"]);
        command.args(["--bind", &fixture.loopback.at(1), "--cookie", &"c0".repeat(32)]);
        let agent = Program::start(command.arg("--runtime-dir").arg(fixture.path()));
        until("the agent responds", || chisme(fixture.path(), &["status"]).succeeded());
        let api = Api::of(fixture.path());
        let server = TcpListener::bind((fixture.loopback.ip(1), 0)).expect("a free port");
        let url = format!("http://{}/", server.local_addr().expect("a local address"));
        let offer = json!({ "port": 80, "checks": vec![check(&url); 300] }).to_string();
        assert_eq!(api.send("PUT", "/v1/services/web", "", &offer).status, 200);
        let descriptors = format!("/proc/{}/fd", agent.pid().as_raw_pid());
        holds_for("half of the descriptors are free", secs(2), || {
            fs::read_dir(&descriptors).expect("list the directory").count() < 128
        });
        assert_eq!(api.send("PUT", "/v1/tags", "", r#"{"zone": "a"}"#).status, 200);
    }

    /// A TCP server that prints a line for each connection.
    const COUNTING_SERVER: &str = "
import socket
server = socket.create_server(('', 9000))
while True: print(server.accept()[0].close(), flush=True)
";

    /// Runs in a network namespace, because on loopback the random source ports of so many DNS
    /// queries would collide with other tests.
    #[test]
    #[ignore = "needs root, ip, nft, dnsmasq and python3"]
    fn slow_dns_lookups_do_not_delay_other_checks() {
        let net = Net::build(2);
        let dns = Dns::start(&net);
        dns.publish(&[("web.chisme.test", &[net.host(1).ip()])]);
        // The first name server is unreachable, so each lookup takes 5 s.
        net.partition(&[1], &[2]);
        let silent = format!("{}:53", net.host(2).ip());
        let spec = Spec::named("n1").on(net.host(1)).no_seeds();
        let agent =
            spec.args(&["--dns-server", &silent, "--dns-server", &dns.addr()]).start_ready();
        let server = Program::start(net.host(1).command("python3").args(["-c", COUNTING_SERVER]));
        let healthy = check("tcp://web.chisme.test:9000");
        put(&agent, "/v1/services/web", &json!({ "port": 80, "check": healthy }));
        expect_status(&Api::of(agent.dir()), "web", "running", "");

        let dead: Vec<_> = (0..300).map(|n| check(&format!("http://n{n}.chisme.test/"))).collect();
        put(&agent, "/v1/services/dead", &json!({ "port": 81, "checks": dead }));
        // These 20 checks would take over ten minutes if they queued behind the failing lookups.
        let before = server.lines().len();
        until("the healthy service is still checked", || server.lines().len() > before + 20);
    }

    #[test]
    #[ignore = "needs root, ip and nft"]
    fn dns_outage_uses_few_threads_and_does_not_block_localhost_checks() {
        let net = Net::build(1);
        // Drop all DNS queries, even if the system's name server is on loopback.
        net.host(1).nft(
            "add table inet dns; add chain inet dns queries { type filter hook input priority 0; }; \
             add rule inet dns queries udp dport 53 drop",
        );
        let spec = Spec::named("n1").on(net.host(1)).no_seeds();
        let agent = spec.args(&["--http", "127.0.0.1:4780"]).start_ready();
        let api = Api::of(agent.dir());
        for number in 0..100 {
            let check = json!({ "target": format!("http://web{number}.example.test/") });
            put(&agent, &format!("/v1/services/s{number}"), &json!({ "port": 80, "check": check }));
        }
        let count = |what: &str| {
            let path = format!("/proc/{}/{what}", agent.pid().as_raw_pid());
            fs::read_dir(path).expect("list the directory").count()
        };
        holds_for("the agent stays small", secs(5), || count("task") < 32 && count("fd") < 400);
        expect_status(&api, "s99", "starting", "no response");

        let check = json!({ "target": "tcp://localhost:4780" });
        let offer = json!({ "port": 80, "check": check });
        put(&agent, "/v1/services/local", &offer);
        expect_status(&api, "local", "running", "");
    }
}
