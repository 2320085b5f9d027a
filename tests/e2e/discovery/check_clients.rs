//! Health checks accept the servers that curl accepts, and use nothing but their own connection.

use std::io::Write;
use std::net::TcpListener;

use serde_json::json;

use super::fixtures::{AgentFixture, put};
use super::health_checks::{WebServer, check, expect_status, read_request};
use crate::harness::http::Api;
use crate::harness::{Agent, Spec};

fn start_with(fixture: &AgentFixture, variable: &str, value: &str) -> Agent {
    Spec::named("n1").bind(&fixture.loopback.at(1)).no_seeds().env(variable, value).start_ready()
}

/// Serves a response with these headers, and returns its URL.
fn serve(headers: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("a local address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            read_request(&stream);
            _ = write!(stream, "HTTP/1.1 200 OK\r\n{headers}Content-Length: 0\r\n\r\n");
        }
    });
    url
}

#[test]
fn http_check_accepts_folded_sloppy_and_many_headers() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    for (id, headers) in [
        ("folded", "Policy: default-src https:;\r\n img-src *\r\n".to_owned()),
        ("spaced", "Server : old\r\n".to_owned()),
        ("invalid", "Two Words: x\r\nno colon\r\n".to_owned()),
        ("many", "Set-Cookie: a=b\r\n".repeat(200)),
    ] {
        let service = json!({ "port": 0, "check": check(&serve(headers)) });
        put(&agent, &format!("/v1/services/{id}"), &service);
        expect_status(&Api::of(agent.dir()), id, "running", "");
    }
}

#[test]
fn http_check_ignores_the_proxy_in_the_environment() {
    let fixture = AgentFixture::new();
    let agent = start_with(&fixture, "http_proxy", &serve(String::new()));
    let url = WebServer::start(&fixture.loopback).url("/status/500");
    put(&agent, "/v1/services/web", &json!({ "port": 0, "check": check(&url) }));
    expect_status(&Api::of(agent.dir()), "web", "starting", "HTTP status 500");
}

/// Without an IPv6 address, the second address of `localhost` fails for a local reason.
#[test]
fn http_check_of_localhost_reports_a_closed_port() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    let url = format!("http://localhost:{}/?secret", fixture.loopback.http(1).port());
    put(&agent, "/v1/services/web", &json!({ "port": 0, "check": check(&url) }));
    expect_status(&Api::of(agent.dir()), "web", "starting", "Connection refused");
    let services = agent.run(&["services", "--json"]).expect_success();
    assert!(!services.contains("secret"), "{services}");
}

#[cfg(target_os = "linux")]
mod linux {
    use std::net::TcpStream;
    use std::path::Path;
    use std::process::Command;

    use super::*;
    use crate::harness::system::find_program;
    use crate::harness::{Dns, Net, Program, Run, temp_dir, until};

    /// Serves HTTPS with the key and the certificate in `dir`, and returns the server and port.
    fn serve_tls(dir: &Path, name: &str) -> (Program, u16) {
        let mut command = Command::new(find_program(&["openssl"]));
        command.current_dir(dir).args(["s_server", "-www", "-accept", "127.0.0.1:0"]);
        command.args([
            "-cipher",
            "DEFAULT@SECLEVEL=0",
            "-cert",
            name,
            "-key",
            &format!("{name}.key"),
        ]);
        let server = Program::start(&mut command);
        let line = server.expect("ACCEPT");
        let port = line.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        until("the server listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        (server, port)
    }

    /// Creates a self-signed certificate, which is marked as a CA, and returns its text.
    fn self_sign(mut openssl: Command, dir: &Path, name: &str, key: &str, address: &str) -> String {
        openssl.current_dir(dir).args(["req", "-x509", "-nodes", "-days", "2", "-newkey"]);
        openssl.args(key.split(' ')).args(["-subj", &format!("/CN={name}"), "-out", name]);
        openssl.args(["-addext", &format!("subjectAltName=IP:{address}")]);
        openssl.args(["-addext", "basicConstraints=critical,CA:TRUE"]);
        Run::of(openssl.args(["-keyout", &format!("{name}.key")])).expect_success();
        std::fs::read_to_string(dir.join(name)).expect("read the certificate")
    }

    #[test]
    #[ignore = "needs openssl and faketime"]
    fn self_signed_certificate_must_be_trusted_current_and_have_the_right_name() {
        let dir = temp_dir();
        let openssl = || Command::new(find_program(&["openssl"]));
        let mut last_year = Command::new(find_program(&["faketime"]));
        last_year.args(["last year", "openssl"]);
        let mut trusted = self_sign(openssl(), dir.path(), "right", "rsa:2048", "127.0.0.1");
        trusted += &self_sign(openssl(), dir.path(), "misnamed", "rsa:2048", "10.0.0.1");
        trusted += &self_sign(last_year, dir.path(), "old", "rsa:2048", "127.0.0.1");
        self_sign(openssl(), dir.path(), "stranger", "rsa:2048", "127.0.0.1");
        let file = dir.path().join("trusted");
        std::fs::write(&file, trusted).expect("write the file");

        let fixture = AgentFixture::new();
        let agent = start_with(&fixture, "SSL_CERT_FILE", &file.display().to_string());
        for (id, status, reason) in [
            ("right", "running", ""),
            ("misnamed", "starting", "not valid for name"),
            ("old", "starting", "expired"),
            ("stranger", "starting", "UnknownIssuer"),
        ] {
            let (_server, port) = serve_tls(dir.path(), id);
            let check = check(&format!("https://127.0.0.1:{port}/"));
            put(&agent, &format!("/v1/services/{id}"), &json!({ "port": 0, "check": check }));
            expect_status(&Api::of(agent.dir()), id, status, reason);
        }
    }

    #[test]
    #[ignore = "needs openssl"]
    fn any_key_is_accepted_when_verification_is_skipped() {
        let dir = temp_dir();
        let fixture = AgentFixture::new();
        let agent = fixture.start(&[]);
        for (id, key) in [
            ("short", "rsa:1024"),
            ("pss", "rsa-pss -pkeyopt rsa_keygen_bits:2048"),
            ("p521", "ec -pkeyopt ec_paramgen_curve:P-521"),
        ] {
            self_sign(Command::new(find_program(&["openssl"])), dir.path(), id, key, "10.0.0.1");
            let (_server, port) = serve_tls(dir.path(), id);
            let mut check = check(&format!("https://127.0.0.1:{port}/"));
            check["tls_skip_verify"] = true.into();
            put(&agent, &format!("/v1/services/{id}"), &json!({ "port": 0, "check": check }));
            expect_status(&Api::of(agent.dir()), id, "running", "");
        }
    }

    #[test]
    #[ignore = "needs root, ip, nft, dnsmasq and python3"]
    fn checks_try_the_next_address_while_the_first_is_silent() {
        let net = Net::build(3);
        let dns = Dns::start(&net);
        dns.publish(&[("web.chisme.test", &[net.host(2).ip(), net.host(3).ip()])]);
        net.partition(&[1], &[2]);
        let _server =
            Program::start(net.host(3).command("python3").args(["-m", "http.server", "80"]));
        let spec = Spec::named("n1").on(net.host(1)).no_seeds();
        let agent = spec.args(&["--dns-server", &dns.addr()]).start_ready();
        for id in ["tcp", "http"] {
            let mut check = check(&format!("{id}://web.chisme.test:80"));
            check["rise"] = 5.into();
            put(&agent, &format!("/v1/services/{id}"), &json!({ "port": 0, "check": check }));
            expect_status(&Api::of(agent.dir()), id, "running", "");
        }
    }
}
