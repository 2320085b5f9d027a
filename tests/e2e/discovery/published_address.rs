//! Health checks probe a service's published address, with the configured protocol and timeout.

use std::process::Command;

use serde_json::Value;

use super::fixtures::AgentFixture;
use super::health_checks::WebServer;
use crate::harness::wait::until_some;
use crate::harness::{Agent, Program, Run, Spec, system, temp_dir, until};

/// Waits until the only row of `chisme services --json` satisfies `condition`, and returns that
/// row.
#[track_caller]
fn row_when(agent: &Agent, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    until_some(what, || {
        let rows: Value = serde_json::from_str(&agent.run(&["services", "--json"]).stdout).ok()?;
        Some(rows[0].clone()).filter(&condition)
    })
}

/// An HTTPS server that takes 1.5 s to respond, which exceeds the default check timeout. Its
/// arguments are the certificate directory, an address, a port, and optionally `mutual`.
const SLOW_HTTPS_SERVER: &str = "
import http.server, ssl, sys, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(1.5)
        self.send_response(200)
        self.end_headers()
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1] + '/cert.pem', sys.argv[1] + '/key.pem')
if sys.argv[4:] == ['mutual']:
    context.verify_mode = ssl.CERT_REQUIRED
server = http.server.ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
print('listening', flush=True)
server.serve_forever()
";

#[test]
#[ignore = "needs openssl and python3"]
fn https_check_verifies_the_certificate_and_honours_its_timeout() {
    let openssl = system::find_program(&["openssl"]);
    let fixture = AgentFixture::new();
    let ip = fixture.loopback.ip(1).to_string();
    let port = fixture.loopback.service(1).port().to_string();
    let dir = temp_dir();
    let arguments = format!(
        "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=web \
         -addext subjectAltName=IP:{ip} -addext basicConstraints=CA:FALSE"
    );
    Run::of(Command::new(openssl).args(arguments.split(' ')).current_dir(&dir)).expect_success();
    let mut python = Command::new("python3");
    let server =
        Program::start(python.args(["-c", SLOW_HTTPS_SERVER]).arg(dir.path()).args([&ip, &port]));
    server.expect("listening");
    let register = |agent: &Agent, more: &str| {
        let command = format!(
            "services register web --port {port} --check https://{ip}:{port}/ --check-timeout 20s {more}"
        );
        agent.run(&command.split_whitespace().collect::<Vec<_>>()).expect_success();
    };

    let mut agent = fixture.start(&[]);
    register(&agent, "");
    row_when(&agent, "it is refused", |row| row.to_string().contains("certificate"));
    register(&agent, "--tls-skip-verify");
    until("the service runs", || fixture.has(&["web running"]));

    // A check that begins without TLS does not verify the certificate behind a redirect.
    let plain = WebServer::start(&fixture.loopback);
    let url = plain.url(&format!("/redirect/301/https://{ip}:{port}/"));
    let check = ["--check", &url, "--check-timeout", "20s"];
    agent.run(&["services", "deregister", "web"]).expect_success();
    agent.run(&[["services", "register", "web", "--port=80"], check].concat()).expect_success();
    until("the redirected check passes", || fixture.has(&["web running"]));

    let strict_port = fixture.loopback.service(2).port().to_string();
    let mut python = Command::new("python3");
    python.args(["-c", SLOW_HTTPS_SERVER]).arg(dir.path()).args([&ip, &strict_port, "mutual"]);
    let strict = Program::start(&mut python);
    strict.expect("listening");
    let url = plain.url(&format!("/redirect/301/https://{ip}:{strict_port}/"));
    agent.run(&["services", "register", "web", "--port=80", "--check", &url]).expect_success();
    until("a missing client certificate only warns", || fixture.has(&["web warning"]));
    agent.leave();

    let roots = dir.path().join("cert.pem");
    let spec = Spec::named("n2").bind(&fixture.loopback.at(1)).no_seeds();
    let trusting = spec.env("SSL_CERT_FILE", roots.to_str().expect("valid UTF-8")).start_ready();
    register(&trusting, "");
    row_when(&trusting, "it runs", |row| row["service"]["status"] == "running");
}

/// This test needs network namespaces.
#[cfg(target_os = "linux")]
mod linux {
    use super::row_when;
    use crate::harness::{Host, Net, Program, Spec};

    fn web_server(host: &Host, bind: &str) -> Program {
        // Avoid `python3 -m http.server`, which resolves its own host name: these hosts have no
        // DNS.
        let script = "import http.server, socketserver, sys\n\
                  socketserver.TCPServer.allow_reuse_address = True\n\
                  socketserver.TCPServer((sys.argv[1], 9002), http.server.SimpleHTTPRequestHandler).serve_forever()";
        Program::start(host.command("python3").args(["-c", script, bind]))
    }

    #[test]
    #[ignore = "needs root, ip, nft and python3"]
    fn service_is_published_only_where_it_listens() {
        let net = Net::build(1);
        let host = net.host(1);
        let agent = Spec::named("n1").on(host).no_seeds().start_ready();
        let on_loopback = web_server(host, "127.0.0.1");
        let check = "http://127.0.0.1:9002/";
        agent
            .run(&["services", "register", "web", "--port", "9002", "--check", check])
            .expect_success();
        let row =
            row_when(&agent, "the reason is shown", |row| row.to_string().contains("0.0.0.0"));
        assert_eq!(row["service"]["status"], "starting");

        drop(on_loopback);
        let _on_ipv4 = web_server(host, "0.0.0.0");
        let row = row_when(&agent, "it runs", |row| row["service"]["status"] == "running");
        assert_eq!(row["addrs"], serde_json::json!([format!("{}:9002", host.ip())]));
    }
}
