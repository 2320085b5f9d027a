//! The log, CLI, HTTP API and metrics all show why a member is down.

use serde_json::Value;

use crate::harness::cli::{CHISME, Follower, chisme_json};
use crate::harness::http::Api;
use crate::harness::terminal::Terminal;
use crate::harness::{Agent, Loopback, Spec, until};

/// Starts `N` agents and waits until they have a full mesh of lifelines.
fn agents<const N: usize>(loopback: &Loopback) -> [Agent; N] {
    let agents: [Agent; N] = std::array::from_fn(|index| {
        let number = u8::try_from(index + 1).expect("a few agents");
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
        spec.seeds(&[&loopback.at(1)]).start_ready()
    });
    until("all lifelines are open", || {
        agents.iter().all(|agent| agent.counter("lifelines_opened") + 1 >= N as u64)
    });
    agents
}

/// Returns the `down_cause` of the member `name`, or null if it has none.
fn cause_of(members: &Value, name: &str) -> Value {
    let members = members.as_array().expect("a list");
    let member = members.iter().find(|member| member["name"] == name).expect("a member");
    member["down_cause"].clone()
}

#[test]
#[ignore = "needs python3"]
fn down_reason_appears_in_log_cli_api_and_metrics() {
    let loopback = Loopback::new();
    let [survivor, mut victim] = agents(&loopback);
    assert!(!survivor.run(&["members"]).expect_success().contains("REASON"));
    let mut events = Follower::start(survivor.dir(), &["events"]);
    let mut json_events = Follower::start(survivor.dir(), &["events", "--json"]);
    events.expect(&["snapshot"]);
    json_events.expect(&["snapshot"]);

    victim.kill();
    survivor.expect("down", &victim.name);

    survivor.expect_log(&["member down: the process exited", "reason=process_exited"]);
    assert!(!survivor.log().contains("reported_by"), "{}", survivor.log());
    let table = survivor.run(&["members"]).expect_success();
    let row = table.lines().find(|row| row.starts_with(&victim.name)).expect("a row");
    assert!(row.contains("  down   the process exited  "), "{table}");
    let members = chisme_json(survivor.dir(), &["members", "--json"]);
    let cause = cause_of(&members, &victim.name);
    assert_eq!(cause["reason"], "process_exited");
    assert_eq!(cause_of(&members, &survivor.name), Value::Null);

    let api = Api::of(survivor.dir());
    assert_eq!(cause_of(&api.get("/v1/members").json(), &victim.name), cause);
    let series = r#"{event="down",reason="process_exited",detected_by="self"} 1"#;
    let metrics = api.get("/metrics").body;
    assert!(metrics.contains(&format!("chisme_member_events_total{series}\n")), "{metrics}");

    events.expect(&[" down ", &victim.name, ": the process exited"]);
    let event = json_events.expect(&[r#""event":"down""#]);
    assert_eq!(serde_json::from_str::<Value>(&event).expect("JSON")["down_cause"], cause);
    let terminal = Terminal::run(&format!("exec {CHISME} watch"), &survivor);
    terminal.expect(&format!("{}: the process exited", victim.name));
}

#[test]
fn agent_names_the_member_that_detected_the_failure() {
    let loopback = Loopback::new();
    let [detector, mut victim] = agents(&loopback);
    let spec = Spec::named("n3").bind(&loopback.at(3)).seeds(&[&loopback.at(1)]);
    let bystander = spec.args(&["--lifelines", "false", "--down-after", "5s"]).start_ready();
    bystander.expect_view(&[&detector.name, &victim.name]);
    detector.expect_view(&[&victim.name, &bystander.name]);

    // Freeze the bystander so that its own probes cannot detect the crash. It has no lifelines
    // either, so it must learn of the crash by gossip.
    bystander.freeze();
    victim.kill();
    detector.expect("down", &victim.name);
    bystander.thaw();
    bystander.expect("down", &victim.name);

    bystander.expect_log(&["reason=process_exited", &format!("reported_by={}", detector.name)]);
    let api = Api::of(bystander.dir());
    let cause = cause_of(&api.get("/v1/members").json(), &victim.name);
    assert_eq!(cause["reported_by"], detector.name.as_str());
    let metrics = api.get("/metrics").body;
    assert!(metrics.contains(r#"reason="process_exited",detected_by="peer"} 1"#), "{metrics}");
}
