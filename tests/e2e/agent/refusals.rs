//! Tests that operators can see refused HTTP requests and DNS queries, and which client stopped an
//! agent.

use std::net::UdpSocket;
use std::process::Command;

use crate::harness::http::agent;
use crate::harness::{Loopback, Run, until};

const REGISTER: &str = "/v1/agent/service/register";

#[test]
fn refusals_are_in_the_status_the_metrics_and_the_log() {
    let loopback = Loopback::new();
    let dns = loopback.dns(1).to_string();
    let (n1, api) = agent(&loopback, 1, &["--dns", &dns]);
    for _ in 0..18 {
        assert_eq!(api.send("PUT", REGISTER, "", r#"{"Name": "web"}"#).status, 403);
    }
    assert_eq!(api.get("/v1/health/service/web?filter=x").status, 400);
    assert_eq!(api.get("/v1/kv/config").status, 501);
    let client = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let query = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01";
    client.send_to(query, &dns).expect("send the datagram");
    n1.expect_log(&["DNS query"]);

    let status = n1.run(&["status"]).expect_success();
    let metrics = api.get("/metrics").body;
    for (request, advice, reason, count) in [
        ("PUT /v1/agent/service/register", "--http-write true", "read_only", 18),
        ("GET /v1/health/service/{name}", "use tag or node-meta", "invalid", 1),
        ("GET /v1/kv", "no key-value store", "unsupported", 1),
        ("a DNS query for consul", "--dns-domain consul", "foreign_domain", 1),
    ] {
        let start = format!("refused {request} from 127.");
        for text in [&status, &n1.log()] {
            let lines = text.lines().filter(|line| line.contains(&start) && line.contains(advice));
            assert!(lines.count() >= 1, "{request} in {text}");
        }
        let series = format!("chisme_requests_refused_total{{reason=\"{reason}\"}} {count}\n");
        assert!(metrics.contains(&series), "{metrics}");
    }
    assert!(status.contains("(× 18)"), "{status}");
    assert!(n1.log().matches(REGISTER).count() < 18, "{}", n1.log());
}

#[test]
fn refusal_does_not_leak_request_secrets() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    for body in [
        r#"{"Name": "web", "Check": "http://user:hunter2@db/"}"#,
        r#"{"Name": "web", "Check": {"HTTP": "http://db/", "Interval": "1s", "Header": "hunter2"}}"#,
        r#"{"Name": "web", "Check": {"TCP": "redis://:hunter2@db:6379", "Interval": "1s"}}"#,
        r#"{"Name": "web", "Check": {"HTTP": "http://db/?a=\"&key=hunter2 b", "Interval": "1s"}}"#,
    ] {
        assert_eq!(api.send("PUT", REGISTER, "", body).status, 400, "{body}");
    }
    assert_eq!(api.get("/v1/health/service/web?passing=true?token=hunter2").status, 400);
    assert_eq!(api.send("POST", "/v1/leave&token=hunter2", "", "").status, 404);
    n1.expect_log(&["refused POST to an unknown path"]);
    let status = api.get("/v1/status").body;
    n1.expect_log(&[REGISTER]);
    for shown in [status, n1.log()] {
        assert!(shown.contains(REGISTER) && !shown.contains("hunter2"), "{shown}");
    }
}

#[test]
#[ignore = "needs curl"]
fn client_that_uses_tls_is_reported() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let url = format!("https://{}/v1/members", loopback.http(1));
    assert!(!Run::of(Command::new("curl").args(["-s", "--noproxy", "*", &url])).succeeded());
    n1.expect_log(&["it is not plain HTTP"]);
}

#[test]
fn forget_and_leave_log_their_client() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let (mut n2, _) = agent(&loopback, 2, &[]);
    n1.expect_view(&[&n2.name]);
    n2.kill();
    let body = format!(r#"{{"name": "{}"}}"#, n2.name);
    until("the member is forgotten", || api.send("POST", "/v1/forget", "", &body).status == 200);
    n1.expect_log(&["forgetting n2@chisme.test: requested from 127."]);
    api.try_send("PUT", "/v1/agent/leave", "", "");
    n1.expect_log(&["leaving the cluster: requested from 127."]);
}
