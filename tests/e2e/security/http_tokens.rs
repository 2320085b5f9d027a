//! Writes and subscriptions over `--http` require a token or, without a token file, loopback.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::harness::http::{Api, agent};
use crate::harness::{Agent, Loopback, Program, Spec, temp_dir, until, write_private as write};

const TOKEN: &str = "0b5d7a52-first+token/8c1d-0123456789ab";
const SECOND_TOKEN: &str = "7e1f3c90-second-token-9d2e-ba9876543210";

/// An agent whose token file contains [`TOKEN`].
struct Protected {
    agent: Agent,
    api: Api,
    file: PathBuf,
    _dir: TempDir,
}

impl Protected {
    fn start(loopback: &Loopback, may_write: &str) -> Self {
        let dir = temp_dir();
        let file = dir.path().join("tokens");
        write(&file, &format!("{TOKEN}\n"));
        let path = file.to_str().expect("valid UTF-8");
        let (agent, api) =
            agent(loopback, 1, &["--http-write", may_write, "--http-token-file", path]);
        Self { agent, api, file, _dir: dir }
    }

    fn write_with(&self, token: &str) -> u16 {
        self.api.send("PUT", "/v1/tags", &format!("X-Consul-Token: {token}\r\n"), "{}").status
    }
}

#[test]
fn token_is_accepted_as_consul_header_bearer_or_query_parameter() {
    let loopback = Loopback::new();
    let Protected { agent, api, _dir, .. } = Protected::start(&loopback, "true");
    let register = |query: &str, header: &str| {
        let path = format!("/v1/agent/service/register{query}");
        api.send("PUT", &path, header, r#"{"Name": "web", "Port": 80}"#).status
    };
    for (token, status) in [(&TOKEN[..20], 403), ("", 403), (SECOND_TOKEN, 403), (TOKEN, 200)] {
        assert_eq!(register("", &format!("X-Consul-Token: {token}\r\n")), status);
        assert_eq!(register("", &format!("Authorization: bearer {token}\r\n")), status);
        assert_eq!(register(&format!("?a=b&token={}", token.replace('/', "%2F")), ""), status);
    }
    let own_route = format!("/v1/services/a?token={TOKEN}");
    assert_eq!(api.send("PUT", &own_route, "", r#"{"port": 80}"#).status, 200);
    assert_eq!(api.get(&format!("/v1/acl/info/{TOKEN}?token={TOKEN}")).status, 501);
    assert_eq!(api.get(&format!("/v1/keys?token={TOKEN}")).status, 403);

    agent.expect_log(&["/v1/keys"]);
    for shown in [agent.log(), agent.status().to_string(), api.get("/metrics").body] {
        assert!(!shown.contains("-token-9d2e") && !shown.contains("0b5d7a52"), "{shown}");
    }
}

#[test]
fn check_output_is_hidden_from_a_web_page_that_rebinds_its_name() {
    let loopback = Loopback::new();
    let addr = loopback.http(1);
    let everywhere = format!("0.0.0.0:{}", addr.port());
    let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let _agent = spec.args(&["--http", &everywhere, "--http-write", "true"]).start_ready();
    let api = Api::Tcp(addr.to_string());
    api.send("PUT", "/v1/agent/check/register", "", r#"{"Name": "disk", "TTL": "1h"}"#);
    api.send("PUT", "/v1/agent/check/pass/disk?note=secret", "", "");
    assert!(api.get("/v1/agent/checks").body.contains("secret"));

    let mut page = TcpStream::connect(addr).expect("connect");
    page.write_all(b"GET /v1/agent/checks HTTP/1.0\r\nHost: evil.test\r\n\r\n").expect("send");
    let response = std::io::read_to_string(page).expect("a response");
    assert!(response.contains("disk") && !response.contains("secret"), "{response}");
}

#[test]
fn subscription_over_loopback_needs_no_write_access_and_refuses_a_rebound_name() {
    let loopback = Loopback::new();
    let addr = loopback.http(1);
    let spec = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let _agent = spec.args(&["--http", &format!("0.0.0.0:{}", addr.port())]).start_ready();
    for (host, status) in [("localhost", " 200 "), ("evil.test", " 403 ")] {
        let mut client = TcpStream::connect(addr).expect("connect");
        write!(client, "HEAD /v1/messages/news HTTP/1.0\r\nHost: {host}\r\n\r\n").expect("send");
        let response = std::io::read_to_string(client).expect("a response");
        assert!(response.lines().next().is_some_and(|line| line.contains(status)), "{response}");
    }
}

#[test]
fn check_output_reaches_only_the_log_and_clients_with_a_token() {
    let loopback = Loopback::new();
    let Protected { agent: owner, api, _dir, .. } = Protected::start(&loopback, "true");
    let (peer, peer_api) = agent(&loopback, 2, &[]);
    let token = format!("X-Consul-Token: {TOKEN}\r\n");
    let script = "exec:printf 'from the\\nscript'; exit 2";
    let register = ["services", "register", "db", "--port", "1", "--check-timeout", "1m"];
    owner.run(&[&register[..], &["--check", script]].concat()).expect_success();
    // The peer answers this path with status 501, and a body that mentions its key-value store.
    let url = format!("http://{}/v1/kv/a", loopback.http(2));
    let checks = json!([{ "TTL": "1h" }, { "HTTP": url, "Interval": "1s", "Timeout": "1m" }]);
    for (name, check) in [("job", &checks[0]), ("web", &checks[1])] {
        let service = json!({ "Name": name, "Port": 2, "Check": check }).to_string();
        assert_eq!(api.send("PUT", "/v1/agent/service/register", &token, &service).status, 200);
    }
    api.send("PUT", "/v1/agent/check/warn/service:job?note=from-the-heartbeat", &token, "");

    let outputs = [r"from the\nscript", "from-the-heartbeat", "key-value store"];
    owner.expect_log(&outputs);
    until("the peer has all results", || {
        let services = peer.run(&["services"]).expect_success();
        ["exit status: 2", "warning", "HTTP status 501"].iter().all(|part| services.contains(part))
    });
    let mut public = peer_api.get("/v1/services").body;
    for path in ["services", "status", "agent/checks", "health/state/any", "health/service/job"] {
        public += &api.get(&format!("/v1/{path}")).body;
        public += &api.get(&format!("/v1/{path}?token={SECOND_TOKEN}")).body;
    }
    assert!(outputs.iter().all(|output| !public.contains(output)), "{public}");
    let trusted = api.send("GET", "/v1/agent/checks", &token, "").body;
    assert!(outputs[1..].iter().all(|output| trusted.contains(output)), "{trusted}");
}

#[test]
fn every_write_needs_the_token_and_reads_stay_open() {
    let loopback = Loopback::new();
    let Protected { mut agent, api, _dir, .. } = Protected::start(&loopback, "true");
    let description = api.get("/openapi.json").json();
    for (path, methods) in description["paths"].as_object().expect("paths") {
        let path = path.replace(['{', '}'], "");
        for method in methods.as_object().expect("methods").keys() {
            let is_protected =
                method != "get" || path.starts_with("/v1/messages") || path == "/v1/keys";
            // Use HEAD instead of GET so that streaming endpoints return immediately.
            let method = if method == "get" { "HEAD".to_owned() } else { method.to_uppercase() };
            let status = api.send(&method, &path, "", "{}").status;
            assert_eq!(status == 403, is_protected, "{method} {path}: {status}");
        }
    }
    assert_eq!(api.send("PUT", "/v1/agent/leave", "", "").status, 403);
    assert!(agent.is_running());
    agent.run(&["tags", "set", "zone=eu-1"]).expect_success();
}

#[test]
fn token_does_not_replace_http_write() {
    let loopback = Loopback::new();
    assert_eq!(Protected::start(&loopback, "false").write_with(TOKEN), 403);
}

#[test]
fn token_file_applies_at_once_and_fails_closed() {
    let loopback = Loopback::new();
    let protected = Protected::start(&loopback, "true");
    write(&protected.file, &format!("{TOKEN}\n{SECOND_TOKEN}\n"));
    assert_eq!([protected.write_with(TOKEN), protected.write_with(SECOND_TOKEN)], [200, 200]);
    write(&protected.file, SECOND_TOKEN);
    assert_eq!([protected.write_with(TOKEN), protected.write_with(SECOND_TOKEN)], [403, 200]);

    let problems = || protected.agent.status()["problems"].to_string();
    for content in ["", "null"] {
        write(&protected.file, content);
        assert_eq!([protected.write_with(content), protected.write_with(SECOND_TOKEN)], [403, 403]);
        assert!(problems().contains("has no valid token"), "{}", problems());
    }
    fs::remove_file(&protected.file).expect("remove the file");
    assert_eq!([protected.write_with(""), protected.write_with(SECOND_TOKEN)], [403, 403]);
    assert!(
        problems().contains("all writes and subscriptions on --http are refused"),
        "{}",
        problems()
    );
    assert_eq!(protected.api.get("/ready").status, 200);

    write(&protected.file, TOKEN);
    assert_eq!((protected.write_with(TOKEN), problems().as_str()), (200, "[]"));
}

#[test]
#[ignore = "needs curl"]
fn subscription_ends_when_its_token_is_removed() {
    let loopback = Loopback::new();
    let protected = Protected::start(&loopback, "false");
    let url = format!("http://{}/v1/messages/news", loopback.http(1));
    let header = format!("Authorization: Bearer {TOKEN}");
    let mut subscriber = Program::start(Command::new("curl").args(["-sN", "-H", &header, &url]));
    subscriber.expect("id: ");
    protected.agent.run(&["publish", "news", "hello"]).expect_success();
    subscriber.expect("hello");
    write(&protected.file, SECOND_TOKEN);
    assert_eq!(subscriber.expect_end(), Some(0));
}

#[test]
fn key_ids_are_only_shown_on_the_unix_socket() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let key = n1.status()["keys"][0]["key"].as_str().expect("an id").to_owned();
    for path in ["/v1/status", "/v1/agent/self", "/metrics"] {
        assert!(!api.get(path).body.contains(&key), "{path}");
    }
}

/// This test needs hosts with addresses other than loopback.
#[cfg(target_os = "linux")]
mod linux {
    use crate::harness::net::Net;
    use crate::harness::{Run, Spec};

    #[test]
    #[ignore = "needs root, ip, nft and curl"]
    fn write_or_subscription_without_a_token_file_needs_loopback_at_both_ends() {
        let net = Net::build(2);
        let (host, other) = (net.host(1), net.host(2));
        let http = ["--http", "[::]:4780", "--http-write", "true"];
        let agent = Spec::named("n1").on(host).no_seeds().args(&http).start_ready();
        agent.expect_log(&["serving HTTP"]);
        let (own_ip, other_ip) = (host.ip().to_string(), other.ip().to_string());
        for (client, source, target, status) in [
            (host, "127.0.0.1", "127.0.0.1", "200"),
            (host, "::1", "[::1]", "200"),
            // A service mesh proxy forwards remote requests from 127.0.0.6.
            (host, "127.0.0.6", own_ip.as_str(), "403"),
            (host, own_ip.as_str(), "127.0.0.1", "403"),
            (other, other_ip.as_str(), own_ip.as_str(), "403"),
        ] {
            for (method, path) in
                [(&["-X", "PUT", "-d", "{}"][..], "tags"), (&["--head"], "messages/news")]
            {
                let mut curl = client.command("curl");
                curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--noproxy", "*"]);
                curl.args(["--interface", source, "-H", "X-Consul-Token: from-the-days-of-consul"]);
                curl.args(method).arg(format!("http://{target}:4780/v1/{path}"));
                let answer = Run::of(&mut curl).expect_success();
                assert_eq!(answer, status, "{path}: {source} to {target}");
            }
        }
        let shown = agent.run(&["status"]).expect_success();
        let refusal = format!("from {other_ip}: without a token");
        assert!(shown.contains(&refusal) && shown.contains("checks no tokens"), "{shown}");
    }
}
