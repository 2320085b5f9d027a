//! Service and health check registration through the Consul-compatible API.

use std::net::TcpListener;

use serde_json::{Value, json};

use super::fixtures::{AgentFixture, health};
use crate::harness::http::{Api, agent};
use crate::harness::{Loopback, until};

#[track_caller]
fn put(api: &Api, path: &str, body: &Value) {
    let answer = api.send("PUT", &format!("/v1/agent/{path}"), "", &body.to_string());
    assert_eq!((answer.status, answer.body.as_str()), (200, ""), "{path}");
}

#[track_caller]
fn expect_passing(api: &Api, passes: bool) {
    until(&format!("passing is {passes}"), || health(api, "web") == [("web-1".to_owned(), passes)]);
}

fn web(check: &Value) -> Value {
    json!({ "ID": "web-1", "Name": "web", "Port": 80, "Tags": ["blue"], "Check": check })
}

#[test]
fn other_agents_follow_ttl_checks_and_maintenance() {
    let loopback = Loopback::new();
    let (_reader, reader) = agent(&loopback, 1, &[]);
    let (_owner, owner) = agent(&loopback, 2, &["--http-write", "true"]);
    put(&owner, "service/register", &web(&json!({ "TTL": "10m" })));
    expect_passing(&reader, false);
    assert_eq!(owner.get("/v1/agent/services").json()["web-1"]["Tags"], json!(["blue"]));

    for (path, passes) in [
        ("check/pass/service:web-1", true),
        ("service/maintenance/web-1?enable=true", false),
        ("service/maintenance/web-1?enable=false", false),
        ("check/pass/service:web-1", true),
        ("maintenance?enable=true", false),
        ("maintenance?enable=false", false),
        ("check/pass/service:web-1", true),
        ("check/fail/service:web-1", false),
    ] {
        put(&owner, path, &Value::Null);
        expect_passing(&owner, passes);
        expect_passing(&reader, passes);
    }
    put(&owner, "service/deregister/web-1", &Value::Null);
    until("the service is gone", || health(&reader, "web").is_empty());
    assert_eq!(owner.get("/v1/agent/checks").json(), json!({}));
}

#[test]
fn service_fails_when_its_ttl_runs_out() {
    let fixture = AgentFixture::new();
    let _agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    put(&api, "service/register", &web(&json!({ "TTL": "1s", "Status": "passing" })));
    expect_passing(&api, false);
}

#[test]
fn checks_survive_an_agent_crash() {
    let fixture = AgentFixture::new();
    let mut agent = fixture.start(&[]);
    let listener = TcpListener::bind(fixture.loopback.service(1)).expect("a free port");
    let check =
        json!({ "TCP": listener.local_addr().expect("a local address"), "Interval": "200ms" });
    put(&Api::of(fixture.path()), "service/register", &web(&check));
    expect_passing(&Api::of(fixture.path()), true);

    agent.kill();
    let _agent = fixture.start(&[]);
    expect_passing(&Api::of(fixture.path()), true);
    drop(listener);
    expect_passing(&Api::of(fixture.path()), false);
}

#[test]
fn agent_keeps_its_own_fields_apart_from_metadata_and_tags() {
    let loopback = Loopback::new();
    let (_reader, reader) = agent(&loopback, 1, &[]);
    let (host, owner) = agent(&loopback, 2, &["--http-write", "true"]);
    let metadata = json!({ "check": "daily", "consul.TaggedAddresses": "mine" });
    let mut service = web(&json!({ "TTL": "10m" }));
    service["Meta"] = metadata.clone();
    put(&owner, "service/register", &service);
    put(&owner, "check/warn/service:web-1", &Value::Null);
    let native = || reader.get("/v1/instances/web").json()[0]["service"].clone();
    until("the warning has arrived", || native()["status"] == "warning");
    assert_eq!(native()["metadata"], metadata);
    assert_eq!(native()["reason"], "service:web-1: warning");
    assert_eq!(
        (&native()["address"], &native()["node_addresses"]),
        (&Value::Null, &json!("first"))
    );

    let consul = || reader.get("/v1/health/service/web").json()[0].clone();
    assert_eq!(consul()["Service"]["Meta"], metadata);
    host.run(&["tags", "set", "chisme.maintenance=mine"]).expect_success();
    until("the tag has arrived", || consul()["Node"]["Meta"]["chisme.maintenance"] == "mine");
    assert!(!consul()["Checks"].to_string().contains("_node_maintenance"));
}

#[test]
fn fields_that_only_consul_has_survive_an_agent_crash() {
    let fixture = AgentFixture::new();
    let mut agent = fixture.start(&[]);
    let tagged = json!({ "wan": { "Address": "192.0.2.7", "Port": 443 } });
    let service =
        json!({ "Name": "web", "Port": 80, "TaggedAddresses": tagged, "EnableTagOverride": true });
    put(&Api::of(fixture.path()), "service/register", &service);

    agent.kill();
    let _agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    let consul = &api.get("/v1/agent/services").json()["web"];
    assert_eq!((&consul["TaggedAddresses"], &consul["EnableTagOverride"]), (&tagged, &json!(true)));
    let native = &api.get("/v1/instances/web").json()[0]["service"];
    assert_eq!((&native["metadata"], &native["node_addresses"]), (&json!({}), &json!("first")));
}

#[test]
fn writes_and_scripts_are_refused_where_they_are_not_allowed() {
    let loopback = Loopback::new();
    let (_first, read_only) = agent(&loopback, 1, &[]);
    let (_second, writable) = agent(&loopback, 2, &["--http-write", "true"]);
    let path = "/v1/agent/service/register";
    assert_eq!(read_only.send("PUT", path, "", &web(&Value::Null).to_string()).status, 403);
    let script = web(&json!({ "Args": ["true"], "Interval": "1s" }));
    assert_eq!(writable.send("PUT", path, "", &script.to_string()).status, 400);
    assert_eq!(writable.get("/v1/agent/services").json(), json!({}));
}

#[test]
fn unsupported_consul_endpoints_return_501() {
    let loopback = Loopback::new();
    let (_agent, api) = agent(&loopback, 1, &[]);
    for path in ["kv/a", "session/list", "acl/tokens", "connect/intentions", "query"] {
        let answer = api.get(&format!("/v1/{path}"));
        assert_eq!(answer.status, 501, "{path}");
        assert!(answer.body.contains("not supported"), "{answer:?}");
    }
}

#[test]
fn ending_maintenance_does_not_resume_a_paused_service() {
    let fixture = AgentFixture::new();
    let mut agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    agent
        .run(&["services", "register", "db", "--port", "1", "--status", "paused"])
        .expect_success();
    put(&api, "maintenance?enable=true", &Value::Null);
    agent.run(&["services", "register", "web", "--port", "2"]).expect_success();
    assert_eq!(fixture.services(), ["db paused", "web paused"]);

    agent.kill();
    let _agent = fixture.start(&[]);
    assert_eq!(fixture.services(), ["db paused", "web paused"]);
    put(&api, "maintenance?enable=false", &Value::Null);
    assert_eq!(fixture.services(), ["db paused", "web running"]);
}

#[test]
fn existing_checks_are_replaced_only_on_request() {
    let fixture = AgentFixture::new();
    let _agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    put(&api, "service/register", &web(&json!({ "CheckID": "old", "TTL": "10m" })));
    for (value, status) in [("0", 200), ("False", 200), ("True", 404)] {
        let path = format!("service/register?replace-existing-checks={value}");
        put(&api, &path, &web(&json!({ "CheckID": "new", "TTL": "10m" })));
        assert_eq!(api.send("PUT", "/v1/agent/check/pass/old", "", "").status, status, "{value}");
    }
}

#[test]
fn deregistering_a_service_removes_its_checks() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    let api = Api::of(fixture.path());
    put(&api, "service/register", &web(&json!({ "TTL": "10m" })));
    agent.run(&["services", "deregister", "web-1"]).expect_success();
    agent.run(&["services", "register", "web", "--id", "web-1", "--port", "80"]).expect_success();
    assert_eq!(api.send("PUT", "/v1/agent/check/fail/service:web-1", "", "").status, 404);
    assert_eq!(fixture.services(), ["web running"]);
}
