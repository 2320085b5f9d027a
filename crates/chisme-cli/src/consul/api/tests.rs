//! A blocking query wakes whenever its answer differs, and a shared answer equals a fresh one.
//!
//! The index and the scopes both compare lists of fields that are kept by hand. So these tests
//! follow every endpoint as a client does, change a simulated cluster, and compare what each client
//! gets with the answer of an API that shares nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::{Extension, Router};
use chisme::internal::{AgentSettings, ClusterExt, Record, Retention};
use chisme::{Cluster, Service, ServiceStatus};
use chisme_test::{Network, cookie};
use futures_util::FutureExt;
use proptest::prelude::{Just, ProptestConfig, Strategy, any};
use proptest::{collection, option, prop_oneof, proptest, sample};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::sleep;
use tower::ServiceExt;

use crate::agent::AgentState;
use crate::agent::catalog::answers::Answers;
use crate::agent::catalog::versions::{DEBOUNCE_INTERVAL, Scope, Versions};
use crate::fuzzing::{agent_state, paths};
use crate::http::access::{Access, Reader};
use crate::http::extract::HandlerState;
use crate::http::router::handlers;

const FILTERS: [&str; 7] = [
    "",
    "passing",
    "tag=primary",
    "node-meta=zone:west",
    "near=_agent",
    "near=n.c",
    "near=_agent&node-meta=role:app",
];

const PEERS: [&str; 3] = ["b", "c", "d"];

const RETENTION: Retention =
    Retention { stale_timeout: Duration::from_secs(10), down_retention: Duration::from_secs(10) };

/// An agent on host `a` with its clients, and peers on the hosts `b`, `c` and `d`.
struct Lab {
    network: Network,
    peers: Vec<Cluster>,
    agent: Arc<AgentState>,
    /// The same agent, without room for shared answers.
    unshared: Arc<AgentState>,
    api: Router,
    /// The URL of each client, and the last answer that it has received.
    clients: Vec<(String, watch::Receiver<String>)>,
    _dir: TempDir,
}

impl Lab {
    async fn without_clients() -> Self {
        let network = Network::new(1);
        let dir = TempDir::new().expect("a directory");
        let cluster = node(&network, "a", "a").await;
        let agent = agent_state(cluster.clone(), dir.path());
        let other_dir = dir.path().join("other");
        std::fs::create_dir(&other_dir).expect("create the directory");
        let other = Arc::into_inner(agent_state(cluster.clone(), &other_dir));
        let unshared = Arc::new(AgentState {
            versions: Versions::start(cluster, agent.registry.clone()),
            answers: Answers::with_budget(0),
            ..other.expect("the state is new")
        });
        let mut peers = Vec::new();
        for host in PEERS {
            let peer = node(&network, host, host).await;
            publish(&peer, web()).await;
            peers.push(peer);
        }
        sleep(Duration::from_secs(10)).await;
        let api = api(&agent, Reader::Trusted);
        Self { network, peers, agent, unshared, api, clients: Vec::new(), _dir: dir }
    }

    async fn start() -> Self {
        let mut lab = Self::without_clients().await;
        for url in urls() {
            let (answer, index) = get(&lab.api, &url).await;
            let index = index.unwrap_or_else(|| panic!("{url} has no index"));
            let (latest, client) = watch::channel(answer);
            tokio::spawn(follow(lab.api.clone(), url.clone(), index, latest));
            lab.clients.push((url, client));
        }
        lab
    }

    /// Checks once a second, for `seconds`, that no client is behind. The change must alter at
    /// least one answer.
    async fn expect_wakeups(&mut self, change: &str, seconds: usize) {
        let unshared = api(&self.unshared, Reader::Trusted);
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            for (url, client) in &self.clients {
                let (fresh, _) = get(&unshared, url).await;
                if *client.borrow() == fresh {
                    continue;
                }
                // The answer may have changed just now.
                sleep(3 * DEBOUNCE_INTERVAL).await;
                if get(&unshared, url).await.0 == fresh {
                    assert_eq!(*client.borrow(), fresh, "{url} slept through: {change}");
                }
            }
        }
        let mut has_changed = false;
        for (_, client) in &mut self.clients {
            has_changed |= client.borrow_and_update().has_changed();
        }
        assert!(has_changed, "no answer shows the change: {change}");
    }

    async fn put(&self, path: &str, body: &Value) {
        assert_eq!(self.try_put(path, body).await, 200, "{path}");
    }

    async fn try_put(&self, path: &str, body: &Value) -> StatusCode {
        let request = Request::put(path).header("content-type", "application/json");
        let request = request.body(Body::from(body.to_string())).expect("a request");
        let response = self.api.clone().oneshot(request);
        // A blocking task holds the paused clock still while the agent writes its state file.
        let runtime = tokio::runtime::Handle::current();
        let response = tokio::task::spawn_blocking(move || runtime.block_on(response));
        let Ok(response) = response.await.expect("the handler does not panic");
        response.status()
    }
}

fn api(agent: &Arc<AgentState>, reader: Reader) -> Router {
    let agent = Arc::clone(agent);
    let state =
        HandlerState { agent, reporting: Arc::default(), access: Access::Full, other: super::API };
    handlers(super::API).layer(Extension(reader)).with_state(state)
}

async fn node(network: &Network, name: &str, host: &str) -> Cluster {
    let builder = Cluster::builder(format!("n@{name}")).cookie(cookie()).seed("a");
    let settings = AgentSettings { retention: RETENTION, ..AgentSettings::default() };
    settings.apply(builder).run_on(network.host(host)).start().await.expect("the node starts")
}

async fn publish(node: &Cluster, record: Record) {
    let edited = node.replace_record(record).await;
    edited.expect("the node runs").expect("the record is valid");
}

fn web() -> Record {
    Record::default().with_service(Service::new("web", 80))
}

/// Returns each endpoint that supports blocking queries, with each filter.
fn urls() -> Vec<String> {
    let mut urls = Vec::new();
    for path in paths() {
        let is_consul = path.starts_with("/v1/catalog/") || path.starts_with("/v1/health/");
        if !is_consul || path.ends_with("/datacenters") {
            continue;
        }
        let (prefix, values): (&str, &[&str]) = match path.split_once('{') {
            None => (&path, &[""]),
            Some((prefix, "state}")) => (prefix, &["passing", "critical"]),
            Some((prefix, _)) if prefix.ends_with("/node/") => (prefix, &["n.a", "n.b"]),
            Some((prefix, _)) => (prefix, &["web"]),
        };
        for value in values {
            urls.extend(FILTERS.map(|filter| format!("{prefix}{value}?{filter}")));
        }
    }
    urls
}

/// Returns the body of the response, and its index unless it is an error.
async fn get(api: &Router, url: &str) -> (String, Option<String>) {
    let request = Request::get(url).body(Body::empty()).expect("a request");
    let Ok(response) = api.clone().oneshot(request).await;
    let index = response.headers().get("x-consul-index");
    let index = index.map(|index| index.to_str().expect("a number").to_owned());
    let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    (String::from_utf8(body.into()).expect("JSON is text"), index)
}

/// Repeats a blocking query whose wait outlasts the test.
async fn follow(api: Router, url: String, mut index: String, latest: watch::Sender<String>) {
    loop {
        let (answer, next) = get(&api, &format!("{url}&index={index}&wait=10m")).await;
        index = next.unwrap_or_else(|| panic!("{url}: {answer}"));
        if *latest.borrow() != answer {
            latest.send_replace(answer);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queries_wake_for_each_field_of_a_service() {
    let mut lab = Lab::start().await;
    let other_values = json!({
        "name": ["Web", "db"],
        "id": ["web-2"],
        "address": ["10.9.9.9", "127.0.0.1"],
        "node_addresses": ["ipv6"],
        "tags": [["primary"]],
        "version": ["2.0"],
        "port": [81],
        "status": ["warning", "draining"],
        "reason": ["HTTP status 500"],
        "weight": [2, 0],
        "metadata": [{ "shard": "7" }],
    });
    let usual = json!(Service::new("web", 80));
    for field in usual.as_object().expect("an object").keys() {
        let Some(values) = other_values[field].as_array() else { panic!("add {field} above") };
        for value in values.iter().chain([&usual[field]]) {
            let mut service = usual.clone();
            service[field] = value.clone();
            let service = serde_json::from_value(service).expect("a service");
            publish(&lab.peers[0], Record::default().with_service(service)).await;
            lab.expect_wakeups(&format!("{field} = {value}"), 1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queries_wake_for_each_change_of_a_member() {
    let mut lab = Lab::start().await;
    for (peer, zone) in [(0, "east"), (2, "west"), (1, "west"), (1, "east")] {
        publish(&lab.peers[peer], web().with_tags([("role", "app"), ("zone", zone)].into())).await;
        lab.expect_wakeups("a peer's zone", 1).await;
    }
    lab.put("/v1/tags", &json!({ "zone": "west" })).await;
    lab.expect_wakeups("the agent's zone", 1).await;

    for reason in [Some(""), Some("new disk"), None] {
        let mut record = web();
        record.maintenance = reason.map(str::to_owned);
        publish(&lab.peers[0], record).await;
        lab.expect_wakeups("a peer's maintenance", 1).await;
    }

    let newcomer = node(&lab.network, "e", "e").await;
    lab.expect_wakeups("a member without services joins", 1).await;
    publish(&newcomer, web()).await;
    lab.expect_wakeups("a service is registered", 1).await;
    // Each successor starts within the debounce interval, so that only one field differs.
    let mut current = newcomer;
    for (name, host, change) in [("e", "f", "a member's address"), ("f", "f", "a member's name")] {
        current.leave().await;
        current = node(&lab.network, name, host).await;
        publish(&current, web()).await;
        lab.expect_wakeups(change, 1).await;
    }
    current.leave().await;
    lab.expect_wakeups("a member leaves", 1).await;
}

#[tokio::test(start_paused = true)]
async fn queries_wake_for_each_stage_of_a_failure() {
    let mut lab = Lab::start().await;
    lab.network.partition(&["a"], &["b"]);
    lab.expect_wakeups("a member is unreachable", 10).await;
    lab.network.power_off("b");
    lab.expect_wakeups("a member is suspect, then down, and then expires", 17).await;
    assert_eq!(get(&lab.api, "/v1/catalog/node/n.b").await.0, "null");
    lab.network.partition(&["a"], &["c", "d"]);
    lab.expect_wakeups("the agent is cut off, and its last view expires", 25).await;
    assert_eq!(get(&lab.api, "/v1/catalog/service/web").await.0, "[]");
    lab.network.heal();
    lab.expect_wakeups("the agent reconnects", 5).await;
}

#[tokio::test(start_paused = true)]
async fn queries_wake_for_each_change_of_a_local_check() {
    let mut lab = Lab::start().await;
    for (path, body) in [
        ("service/register", json!({ "Name": "web", "Port": 80 })),
        ("check/register", json!({ "ID": "db", "Name": "a", "ServiceID": "web", "TTL": "1h" })),
        ("check/register", json!({ "ID": "db", "Name": "b", "ServiceID": "web", "TTL": "1h" })),
        ("check/update/db", json!({ "Status": "passing", "Output": "one" })),
        ("check/update/db", json!({ "Status": "passing", "Output": "two" })),
        ("check/update/db", json!({ "Status": "warning", "Output": "two" })),
        ("check/register", json!({ "Name": "disk", "TTL": "1h", "Status": "passing" })),
        ("maintenance?enable=true", Value::Null),
        ("check/deregister/db", Value::Null),
        ("service/deregister/web", Value::Null),
    ] {
        lab.put(&format!("/v1/agent/{path}"), &body).await;
        lab.expect_wakeups(&format!("{path} {body}"), 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn local_check_changes_only_the_topic_of_its_service() {
    let lab = Lab::without_clients().await;
    for name in ["web", "db"] {
        let check = json!({ "TTL": "1h", "Status": "passing" });
        lab.put("/v1/agent/service/register", &json!({ "Name": name, "Check": check })).await;
    }
    let scopes = [Scope::service("web"), Scope::service("db"), Scope::Services, Scope::Members];
    for (path, expected) in [
        ("pass/service:db?note=one", [false, true, false, true]),
        ("pass/service:db?note=one", [false, false, false, false]),
        ("fail/service:web", [true, false, true, true]),
    ] {
        let version = |scope| lab.agent.versions.current(scope).expect("the agent is ready").1;
        let before = scopes.each_ref().map(version);
        lab.put(&format!("/v1/agent/check/{path}"), &Value::Null).await;
        version(&Scope::Members);
        assert_eq!(before.map(|version| version.has_ended()), expected, "{path}");
    }
}

/// Something that happens to the agent or its cluster.
#[derive(Clone, Debug)]
enum Step {
    Publish(usize, Record),
    Put(String, Value),
    Partition(&'static [&'static str]),
    PowerOff(&'static str),
    Heal,
    Wait(Duration),
}

fn record() -> impl Strategy<Value = Record> {
    let statuses = &[ServiceStatus::Running, ServiceStatus::Warning, ServiceStatus::Draining];
    let service = (sample::select(statuses), 0..2_u16, sample::select(&["primary", "spare"]));
    let zone = sample::select(&["east", "west"]);
    (option::weighted(0.8, service), zone).prop_map(|(service, zone)| {
        let record = Record::default().with_tags([("role", "app"), ("zone", zone)].into());
        let Some((status, weight, tag)) = service else { return record };
        record.with_service(
            Service::new("web", 80).with_status(status).with_weight(weight).with_tag(tag),
        )
    })
}

fn write_request() -> impl Strategy<Value = Step> {
    let check = json!({ "CheckID": "own", "TTL": "8s", "Status": "passing" });
    let mut requests = vec![
        ("agent/service/register", json!({ "Name": "web", "Port": 80, "Check": check })),
        ("agent/service/register", json!({ "Name": "Web", "ID": "web", "Tags": ["primary"] })),
        ("agent/service/register", json!({ "Name": "db", "ID": "web", "Check": check })),
        ("agent/service/deregister/web", Value::Null),
        ("agent/check/register", json!({ "Name": "disk", "TTL": "1h", "Status": "passing" })),
        ("agent/check/deregister/own", Value::Null),
        ("agent/maintenance?enable=true", Value::Null),
        ("agent/maintenance?enable=false", Value::Null),
        ("tags", json!({ "zone": "west" })),
        ("tags", json!({ "zone": "west", "role": "app" })),
    ];
    for path in ["agent/check/update/own", "agent/check/update/disk"] {
        for (status, output) in [("passing", "one"), ("passing", "two"), ("critical", "two")] {
            requests.push((path, json!({ "Status": status, "Output": output })));
        }
    }
    sample::select(requests).prop_map(|(path, body)| Step::Put(format!("/v1/{path}"), body))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..PEERS.len(), record()).prop_map(|(peer, record)| Step::Publish(peer, record)),
        6 => write_request(),
        1 => sample::select(vec![&PEERS[..1], &PEERS[..]]).prop_map(Step::Partition),
        1 => sample::select(&PEERS[..2]).prop_map(Step::PowerOff),
        1 => Just(Step::Heal),
        4 => (0..8_000_u64).prop_map(|millis| Step::Wait(Duration::from_millis(millis))),
    ]
}

/// After each step, compares a quarter of the queries, so that answers of various ages are shared.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn compare_after(steps: Vec<(Step, u8)>) {
    let lab = Lab::without_clients().await;
    let urls = urls();
    let readers = [Reader::Trusted, Reader::Anonymous];
    let apis = readers.map(|reader| (api(&lab.agent, reader), api(&lab.unshared, reader)));
    let mut off = BTreeSet::new();
    for (step, first) in steps {
        match step {
            // A peer may be off, and a request may name a check that does not exist.
            Step::Publish(peer, record) => {
                lab.peers[peer].replace_record(record).now_or_never();
            }
            Step::Put(path, body) => _ = lab.try_put(&path, &body).await,
            Step::Partition(peers) => lab.network.partition(&["a"], peers),
            Step::PowerOff(peer) if off.insert(peer) => lab.network.power_off(peer),
            Step::PowerOff(_) => {}
            Step::Heal => lab.network.heal(),
            Step::Wait(time) => sleep(time).await,
        }
        for url in urls.iter().skip(usize::from(first % 4)).step_by(4) {
            for (shared, unshared) in &apis {
                let before = get(unshared, url).await.0;
                let answer = get(shared, url).await.0;
                // Other tasks may have changed the answer between the two requests.
                if answer != before {
                    assert_eq!(answer, get(unshared, url).await.0, "{url}");
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..Default::default() })]

    #[test]
    #[ignore = "slow: sends 100,000 requests"]
    fn shared_answer_equals_a_fresh_one(steps in collection::vec((step(), any::<u8>()), 1..80)) {
        compare_after(steps);
    }
}
