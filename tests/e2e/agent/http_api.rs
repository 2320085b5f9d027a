//! Tests the agent's HTTP API: OpenAPI schema, write access, health probes and event stream.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::http::{Api, agent, sidecar};
use crate::harness::{Loopback, Program, Run};

/// Asserts that `answer` matches the OpenAPI schema and has no undocumented fields.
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

/// Makes a schema reject unknown fields. The published schema allows them for forward
/// compatibility.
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
fn responses_match_the_openapi_schema() {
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
        ("post", "/v1/messages/{name}", json!({ "data": "user:42" })),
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
        // Send an unsupported method and compare the `Allow` header with the documented methods.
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
#[ignore = "needs python3 and curl"]
fn tcp_listener_is_read_only_by_default() {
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
    // Simulate DNS rebinding: a request with a foreign `Host` header must be refused.
    let Api::Tcp(addr) = &read else { unreachable!("it has an address") };
    let mut curl = Command::new("curl");
    let answer =
        Run::of(curl.args(["-s", "-H", "Host: evil.test", &format!("http://{addr}/v1/members")]));
    assert!(answer.expect_success().contains("must be localhost or an IP address"));
    sidecar(&read, 19046).expect("register: HTTP Error 403");
    assert!(n1.is_running() && n2.is_running());
}

#[test]
fn head_and_options_probes_succeed() {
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
#[ignore = "needs curl"]
fn event_stream_resumes_from_last_event_id() {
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
    assert_eq!(
        (&*events[0], &**events.last().expect("an event was received")),
        ("event: up", "event: left")
    );
}
