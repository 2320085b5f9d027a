//! The HTTP API of an agent, as programs in other languages use it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::cli::{CHISME, start};
use crate::harness::http::Api;
use crate::harness::{Agent, Browser, Loopback, Net, Program, Run, Spec, chisme, secs, until};

/// Starts an agent with the API at a port of its own address.
fn agent(loopback: &Loopback, number: u8, more: &[&str]) -> (Agent, Api) {
    let http = format!("{}:4780", loopback.ip(number));
    let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
    let spec = if number == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) };
    (spec.args(&["--http", &http]).args(more).start_ready(), Api::Tcp(http))
}

/// Checks that an answer has the fields that are described, and no others.
#[track_caller]
fn expect_schema(description: &Value, schema: &Value, answer: &Value) {
    let mut schema = schema.clone();
    schema["components"] = description["components"].clone();
    forbid_other_fields(&mut schema);
    let mut schemas = boon::Schemas::new();
    let mut compiler = boon::Compiler::new();
    compiler.add_resource("answer.json", schema).expect("a schema");
    let schema = compiler.compile("answer.json", &mut schemas).expect("a valid schema");
    if let Err(error) = schemas.validate(answer, schema) {
        panic!("{error:#} in {answer:#}");
    }
}

/// The description allows more fields, because later versions may add them.
fn forbid_other_fields(schema: &mut Value) {
    match schema {
        Value::Object(keys) => {
            if keys.contains_key("properties") {
                keys.entry("additionalProperties").or_insert(json!(false));
            }
            keys.values_mut().for_each(forbid_other_fields);
        }
        Value::Array(schemas) => schemas.iter_mut().for_each(forbid_other_fields),
        _ => {}
    }
}

#[test]
fn answers_match_their_description() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let (_n2, _) = agent(&loopback, 2, &[]);
    n1.expect("up", "n2@chisme.test");
    let api = Api::of(n1.dir());
    let description = api.get("/openapi.json").json();
    let as_json = |content: &Value| content["content"]["application/json"]["schema"].clone();

    let bodies = [
        (
            "put",
            "/v1/services/{name}",
            json!({ "port": 80, "ttl": "1m", "check": { "target": "tcp://127.0.0.1:1" } }),
        ),
        ("patch", "/v1/services/{name}", json!({ "status": "draining" })),
        ("put", "/v1/tags", json!({ "zone": "eu-1" })),
        ("patch", "/v1/tags", json!({ "zone": null, "rack": "b7" })),
        ("post", "/v1/connect", json!({ "peer": loopback.at(2) })),
        ("post", "/v1/ping", json!({ "name": "n2@chisme.test" })),
        ("post", "/v1/messages/{name}", json!({ "data": "user:42", "latest": true })),
        ("post", "/v1/block", json!({ "addrs": [] })),
    ];
    for (method, path, body) in &bodies {
        let operation = &description["paths"][path][method];
        expect_schema(&description, &as_json(&operation["requestBody"]), body);
        let path = path.replace("{name}", "billing/eu");
        let answer = api.send(&method.to_uppercase(), &path, "", &body.to_string());
        assert_eq!(answer.status, 200, "{method} {path}: {answer:?}");
        expect_schema(&description, &as_json(&operation["responses"]["200"]), &answer.json());
        let answer = api.send(&method.to_uppercase(), &path, "", r#"{"port": "#);
        assert_eq!(answer.status, 400, "{method} {path}: {answer:?}");
    }
    for (path, operations) in description["paths"].as_object().expect("paths") {
        let schema = as_json(&operations["get"]["responses"]["200"]);
        if !schema.is_null() {
            let answer = api.get(&path.replace("{name}", "billing/eu"));
            assert_eq!(answer.status, 200, "{path}: {answer:?}");
            expect_schema(&description, &schema, &answer.json());
        }
        // An unknown method is answered with those that exist.
        let answer = api.send("TRACE", &path.replace("{name}", "x").replace("{key}", "x"), "", "");
        let allowed =
            answer.head.lines().find_map(|line| line.strip_prefix("allow: ")).expect("a list");
        let allowed: BTreeSet<_> = allowed.split(',').filter(|method| *method != "HEAD").collect();
        let methods = operations.as_object().expect("operations").keys();
        let described: BTreeSet<_> = methods
            .filter(|key| *key != "parameters")
            .map(|method| method.to_uppercase())
            .collect();
        assert_eq!(allowed, described.iter().map(String::as_str).collect(), "{path}");
    }
    assert_eq!(api.send("DELETE", "/v1/services/billing/eu", "", "").status, 200);
    assert_eq!(api.send("DELETE", "/v1/services/billing/eu", "", "").status, 404);
    let invalid = api.send("PUT", "/v1/tags", "", r#"{"a b": "c"}"#);
    assert_eq!(invalid.status, 422);
    expect_schema(
        &description,
        &as_json(&description["components"]["responses"]["Invalid"]),
        &invalid.json(),
    );
    assert_eq!(api.get("/nowhere").status, 404);
}

#[test]
fn address_is_read_only_unless_allowed() {
    let loopback = Loopback::new();
    let (mut n1, read) = agent(&loopback, 1, &[]);
    let (mut n2, write) = agent(&loopback, 2, &["--http-write", "true"]);
    let tags = r#"{"zone": "eu-1"}"#;
    assert_eq!(read.send("PUT", "/v1/tags", "", tags).status, 403);
    assert_eq!(read.send("POST", "/v1/leave", "", "").status, 403);
    assert_eq!(write.send("PUT", "/v1/tags", "Origin: http://evil.test\r\n", tags).status, 403);
    assert_eq!(write.send("PUT", "/v1/tags", "", tags).status, 200);
    let command = r#"{"port": 80, "check": {"target": "exec:true"}}"#;
    assert_eq!(write.send("PUT", "/v1/services/a", "", command).status, 403);
    assert_eq!(write.send("POST", "/v1/block", "", r#"{"addrs": []}"#).status, 403);
    assert_eq!(write.send("DELETE", "/v1/keys/8157f998", "", "").status, 403);
    // A web page whose name leads to this host.
    let Api::Tcp(addr) = &read else { unreachable!("it has an address") };
    let mut curl = Command::new("curl");
    let answer =
        Run::of(curl.args(["-s", "-H", "Host: evil.test", &format!("http://{addr}/v1/members")]));
    assert!(answer.expect_success().contains("only requests to localhost"));
    sidecar(&read, 19046).expect("register: HTTP Error 403");
    assert!(n1.is_running() && n2.is_running());
}

#[test]
fn load_balancer_gets_the_answers_that_it_expects() {
    let loopback = Loopback::new();
    let (_n1, api) = agent(&loopback, 1, &[]);
    for (method, path, status) in
        [("HEAD", "/", 200), ("HEAD", "/v1/health", 200), ("OPTIONS", "/", 204)]
    {
        let answer = api.send(method, path, "", "");
        assert!(answer.status == status && answer.body.is_empty(), "{method} {path}: {answer:?}");
    }
}

#[test]
fn client_continues_after_its_last_event() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let Api::Tcp(addr) = &api else { unreachable!("it has an address") };
    let follow = |header: &str| {
        let mut curl = Command::new("curl");
        Program::start(curl.args(["-sN", "-H", header, &format!("http://{addr}/v1/events")]))
    };
    let first = follow("accept: text/event-stream");
    first.expect("event: snapshot");
    let id = first.expect("id: ");
    first.expect("data: ");
    let seen = first.lines();
    drop(first);
    let (mut n2, _) = agent(&loopback, 2, &[]);
    n1.expect("up", &n2.name);
    n2.leave();
    n1.expect("left", "n2@chisme.test");
    let second = follow(&id.replace("id: ", "last-event-id: "));
    second.expect(r#""event":"left""#);
    let description = api.get("/openapi.json").json();
    for line in [seen, second.lines()].concat() {
        if let Some(data) = line.strip_prefix("data: ") {
            let event = serde_json::from_str(data).expect("JSON");
            expect_schema(&description, &json!({ "$ref": "#/components/schemas/Event" }), &event);
        }
    }
    let events: Vec<_> =
        second.lines().into_iter().filter(|line| line.starts_with("event: ")).collect();
    assert_eq!((&*events[0], &**events.last().expect("some")), ("event: up", "event: left"));
}

/// Registers by lease, and stops to renew it.
#[test]
fn service_ends_with_its_lease() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let (n2, other) = agent(&loopback, 2, &[]);
    n1.expect("up", &n2.name);
    let count = |api: &Api| api.get("/v1/instances/job").json().as_array().map(Vec::len);
    let put = |offer: &str| api.send("PUT", "/v1/services/job", "", offer).status;
    assert_eq!(put(r#"{"port": 80, "ttl": "1h"}"#), 200);
    until("the service is found on the other node", || count(&other) == Some(1));
    assert_eq!(put(r#"{"port": 81, "ttl": "1h"}"#), 409);

    let short_lease = r#"{"port": 80, "ttl": "2s"}"#;
    assert_eq!(put(short_lease), 200);
    std::thread::sleep(secs(1));
    let renewed = Instant::now();
    assert_eq!(put(short_lease), 200);
    until("the service is gone", || count(&api) == Some(0));
    // A slow machine can only make this take longer.
    assert!(renewed.elapsed() >= secs(2), "the lease counts from its renewal");
    until("the service is gone from the other node", || count(&other) == Some(0));
}

/// Programs with the same service, one of which dies without a word.
#[test]
fn service_ends_with_its_last_owner() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let api = Api::of(n1.dir());
    let send = |method: &str, owner: &str, body: &str| {
        api.send(method, &format!("/v1/services/job?owner={owner}"), "", body).status
    };
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let (offer, drain) = (r#"{"port": 80, "ttl": "1h"}"#, r#"{"status": "draining"}"#);
    assert_eq!(send("PUT", "a", offer), 200);
    assert_eq!(send("PATCH", "a", drain), 200);
    assert_eq!(send("PUT", "b", offer), 200);
    assert_eq!(status(), "running", "a does not delay its successor");
    assert_eq!(send("PATCH", "b", drain), 409);
    assert_eq!(send("DELETE", "c", ""), 409);
    assert_eq!(send("DELETE", "a", ""), 200);
    assert_eq!(status(), "running");
    assert_eq!(send("PATCH", "b", drain), 200);
    assert_eq!(status(), "draining");
    assert_eq!(send("DELETE", "b", ""), 200);
    assert_eq!(status(), Value::Null);
}

#[test]
fn second_program_leaves_service_of_first() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let serve = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "19044"];
    let serve = [&["run", "--service", "web:19044", "--"], &serve[..]].concat();
    let mut first = start(n1.dir(), &serve);
    until("it runs", || status() == "running");

    let mut refused = start(
        n1.dir(),
        &["run", "--service", "web:19045", "--", "python3", "-m", "http.server", "0"],
    );
    refused.expect("web is not registered: a program at port 19044");
    refused.signal(Signal::TERM);
    refused.expect_end();
    assert_eq!(status(), "running");

    let mut same_port = start(n1.dir(), &serve);
    same_port.expect("Address already in use");
    assert_eq!(same_port.expect_end(), Some(1));
    assert_eq!(status(), "running");

    first.signal(Signal::TERM);
    first.expect_end();
    assert_eq!(status(), Value::Null);
}

#[test]
fn service_returns_to_restarted_agent() {
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("made");
    let start_agent = |number: u8| {
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number)).no_seeds();
        spec.runtime_dir(dir.path()).start_ready()
    };
    let is_registered = || {
        let services = chisme(dir.path(), &["services", "--node", "n1"]).expect_success();
        services.contains("job")
    };
    let mut n1 = start_agent(1);
    let hold = start(dir.path(), &["services", "register", "job", "--port", "80", "--hold"]);
    until("it is registered", is_registered);
    let _n2 = start_agent(2);
    n1.crash();
    hold.expect("job is not registered: no agent");
    let _n1 = start_agent(1);
    until("it is registered again", is_registered);
}

#[test]
fn failing_service_leaves_full_record() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let api = Api::of(n1.dir());
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let works = tempfile::NamedTempFile::new().expect("made").into_temp_path();
    let check = json!({ "target": format!("exec:test -e {}", works.display()) });
    let offer = json!({ "port": 80, "check": check }).to_string();
    assert_eq!(api.send("PUT", "/v1/services/job", "", &offer).status, 200);
    until("it runs", || status() == "running");
    // Tags fill the record, so it has no room for the reason.
    let (mut tags, mut size) = (0, 4096);
    while size > 0 {
        let tag = json!({ format!("t{tags}"): "x".repeat(size) }).to_string();
        match api.send("PATCH", "/v1/tags", "", &tag).status {
            200 => tags += 1,
            _ => size /= 2,
        }
    }
    works.close().expect("removed");
    until("the check takes it out", || status() == "failing");
}

#[test]
fn service_is_registered_while_a_command_runs() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let start = |args: &[&str]| start(n1.dir(), args);
    let mut hold =
        start(&["--node", "n1", "services", "register", "job", "--port", "80", "--hold"]);
    until("it is registered", || status() == "running");
    // A second agent does not confuse the command.
    let second =
        Spec::named("n2").bind(&loopback.at(2)).runtime_dir(n1.dir()).no_seeds().start_ready();
    hold.signal(Signal::TERM);
    assert_eq!(hold.expect_end(), Some(0));
    assert_eq!(status(), Value::Null);
    drop(second);

    // Without --check, the service runs as soon as its port is open.
    let slow = r#"trap 'while [ -e "$0" ]; do sleep 0.1; done; kill $!; exit 3' TERM
        python3 -m http.server --bind 127.0.0.1 19043 & wait"#;
    let open_request = tempfile::NamedTempFile::new().expect("made").into_temp_path();
    let path = open_request.to_str().expect("a plain path");
    let mut run = start(&["run", "--service", "web:19043", "--", "sh", "-c", slow, path]);
    until("it runs", || status() == "running");
    run.signal(Signal::TERM);
    until("it drains", || status() == "draining");
    open_request.close().expect("removed");
    assert_eq!(run.expect_end(), Some(3));
    assert_eq!(status(), Value::Null);
}

const PYTHON_SERVICE: &str = "
import http.server, signal, sys, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503 if os.path.exists(sys.argv[2]) else 200)
        self.end_headers()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
print('serving', flush=True)
http.server.HTTPServer((sys.argv[1].split(':')[0], int(sys.argv[1].split(':')[1])), Handler).serve_forever()
";

#[test]
fn program_is_registered_while_it_works() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &[]);
    let (n2, other) = agent(&loopback, 2, &[]);
    n1.expect("up", &n2.name);
    let broken = tempfile::NamedTempFile::new().expect("made").into_temp_path();
    let server = format!("{}:9002", loopback.ip(1));
    let check = format!("http://{server}/");
    let options = ["run", "--service", "billing:9002", "--check", &check, "--interval", "1s", "--"];
    let program =
        ["python3", "-c", PYTHON_SERVICE, &server, broken.to_str().expect("a plain path")];
    let status = || {
        let services = other.get("/v1/services").json();
        services[0]["service"]["status"].as_str().unwrap_or("none").to_owned()
    };
    let mut program = start(n1.dir(), &[&options[..], &program].concat());
    program.expect("serving");
    until("it fails at first", || status() == "starting");
    std::fs::remove_file(&broken).expect("it is there");
    until("it runs", || status() == "running");
    std::fs::write(&broken, "").expect("written");
    until("the check takes it out, and tells why", || {
        let services = chisme(n2.dir(), &["services"]).expect_success();
        services.contains("failing") && services.contains("HTTP status 503")
    });
    std::fs::remove_file(&broken).expect("it is there");
    until("it runs again", || status() == "running");

    program.signal(Signal::TERM);
    assert_eq!(program.expect_end(), Some(7), "the status of the program");
    until("it is gone from the other node", || status() == "none");
    assert_eq!(api.get("/v1/services").json(), json!([]));
}

const SIDECAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/sidecar.py");

/// Starts the example that the guide shows, beside an agent.
fn sidecar(agent: &Api, port: u16) -> Program {
    let Api::Tcp(agent) = agent else { unreachable!("it has an address") };
    Program::start(Command::new("python3").args([SIDECAR, agent, &port.to_string()]))
}

#[test]
fn python_service_is_found_and_gone_after_its_death() {
    let loopback = Loopback::new();
    let (n1, api) = agent(&loopback, 1, &["--http-write", "true"]);
    let (n2, other) = agent(&loopback, 2, &["--http-write", "true"]);
    n1.expect("up", &n2.name);
    assert!(std::fs::read_to_string(SIDECAR).expect("the example").lines().count() < 40);
    let (first, second) = (sidecar(&api, 19041), sidecar(&other, 19042));
    first.expect("hello from 19042");
    second.expect("hello from 19041");
    let instances = |api: &Api| api.get("/v1/instances/hello").json().as_array().map(Vec::len);
    until("all nodes have both instances", || {
        (instances(&api), instances(&other)) == (Some(2), Some(2))
    });
    drop(first);
    let lines = second.lines().len();
    until("it is gone from all nodes", || {
        (instances(&api), instances(&other)) == (Some(1), Some(1))
    });
    until("the other instance goes on", || second.lines().len() > lines + 3);
}

#[test]
fn wait_ends_when_the_cluster_is_complete() {
    let loopback = Loopback::new();
    let (n1, _) = agent(&loopback, 1, &[]);
    let args = ["wait", "--members", "2", "--service", "billing", "--timeout"];
    // On a busy machine the time may be up before the agent has answered.
    until("the command tells what is missing", || {
        let early = chisme(n1.dir(), &[&args[..], &["300ms"]].concat());
        assert_eq!(early.status, Some(1), "{early}");
        early.stderr.contains("1 of 2 members are up; no instance of billing")
    });
    let dir = n1.dir().to_owned();
    let waiting = std::thread::spawn(move || chisme(&dir, &[&args[..], &["1h"]].concat()));
    let (n2, _) = agent(&loopback, 2, &[]);
    assert!(!waiting.is_finished());
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    waiting.join().expect("no panic").expect_success();
}

#[test]
fn page_shows_a_partition_while_it_lasts() {
    let Some(net) = Net::build(4) else { return };
    let spec = |number: u8| {
        let host = net.host(number);
        let spec = Spec::named(&format!("n{number}")).on(host).bind(&format!("{}:4747", host.ip()));
        spec.seeds(&["10.77.0.1:4747"]).args(&["--http", "127.0.0.1:4780", "--preset", "fast"])
    };
    let agents = [1, 2, 3].map(|number| spec(number).start_ready());
    agents[0].expect_view(&["n2@chisme.test", "n3@chisme.test"]);
    let shell = net.host(1).command("sh");
    let Some(mut browser) = Browser::open(shell, "http://127.0.0.1:4780/") else { return };
    browser.expect("n2@chisme.test");
    browser.expect("n1@chisme.test (this node)");
    let has_alert = |browser: &mut Browser, text: &str| {
        let alerts = browser.ask("document.getElementById('alerts').textContent");
        alerts.as_str().expect("text").contains(text)
    };
    let stranger = spec(4).cookie("a cookie of another cluster").start();
    until("the page marks the wrong cookie", || {
        has_alert(&mut browser, "10.77.0.4 failed authentication (unknown_key): different cookie")
    });
    drop(stranger);
    net.partition(&[1], &[2, 3]);
    let is_marked = |browser: &mut Browser| has_alert(browser, "no member answers this node");
    until("the page marks it", || is_marked(&mut browser));
    browser.expect("n2@chisme.test is down");
    net.heal();
    browser.expect("a member answers this node again");
    until("the mark is gone", || !is_marked(&mut browser));
    assert_eq!(browser.errors(), [Value::Null; 0]);
}

#[test]
fn requests_of_the_guide_work() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");
    let guide = std::fs::read_to_string(guide).expect("the guide");
    let is_request = |line: &&str| line.starts_with("curl ") || line.starts_with("SOCKET=");
    let requests: Vec<_> = guide.lines().filter(is_request).collect();
    assert!(requests.len() > 5, "{requests:?}");
    let script = requests.join("\n").replace("curl ", "curl --fail --silent --show-error ");
    let mut shell = Command::new("sh");
    let program = Path::new(CHISME).parent().expect("a folder").display();
    let path = format!("{program}:{}", std::env::var("PATH").expect("text"));
    shell.args(["-ec", &script]).env("PATH", path).env("CHISME_RUNTIME_DIR", n1.dir());
    let run = Run::of(&mut shell);
    let answers = run.expect_success();
    assert!(answers.contains("n1@chisme.test") && answers.contains(r#""port":9002"#), "{answers}");
    assert_eq!(n1.run(&["tags", "list"]).expect_success(), "zone=eu-1\n");
}
