//! A node that fails is down for all others, a node that leaves has left, and a short pause changes
//! nothing.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::harness::{Cluster, Dns, Loopback, Net, Spec, secs, until, whenever_until};

#[test]
fn all_members_notice_crash_and_restart() {
    let Some(net) = Net::build(5) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let victim = cluster[3].name.clone();
    let spec = cluster[3].spec().clone();

    let marks = cluster.marks();
    cluster[3].crash();
    cluster.expect_all("down", &victim, &marks);
    cluster.replace(3, &spec);
    cluster.expect_complete();
    for (name, changes) in cluster.changes_since(&marks) {
        if name != victim {
            assert_eq!(changes, [format!("down {victim}"), format!("up {victim}")], "{name}");
        }
    }
}

/// A crash followed by a restart, without waiting until the failure is detected.
#[test]
fn restart_replaces_old_process() {
    let Some(net) = Net::build(4) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let spec = cluster[2].spec().clone();
    let marks = cluster.marks();
    cluster[2].crash();
    cluster.replace(2, &spec);
    cluster.expect_all("up", &spec.name, &marks);
    let names = cluster.names();
    cluster[2].expect_ready();
    cluster.expect_views(&names);
    let members = cluster[1].run(&["members"]).expect_success();
    assert!(members.contains(&cluster[2].name), "{members}");
}

/// Its host lives, and the others ask that.
#[test]
fn frozen_node_stays_suspect_for_8_seconds() {
    let Some(net) = Net::build(5) else { return };
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let sleeper = cluster[4].name.clone();

    let marks = cluster.marks();
    // Each member first learns that the host answers. If an answer is lost, it asks again after five seconds.
    whenever_until("nobody is down", secs(12), || cluster.is_unchanged_since(&marks));
    cluster[4].freeze();
    cluster.expect_all("suspect", &sleeper, &marks);
    let members = cluster[1].run(&["members"]).expect_success();
    let is_suspect = |line: &str| line.starts_with(&sleeper) && line.contains("suspect");
    assert!(members.lines().any(is_suspect), "{members}");
    cluster[4].thaw();
    cluster.expect_all("recovered", &sleeper, &marks);
    whenever_until("nobody is down", secs(3), || cluster.is_unchanged_since(&marks));

    // A slow machine can only make this take longer.
    let frozen = Instant::now();
    cluster[4].freeze();
    cluster.expect_all("down", &sleeper, &marks);
    for number in [1, 2, 3, 5] {
        let down = cluster[number].when("down", &sleeper, 0).expect("it was printed");
        assert!(down > frozen + secs(8), "n{number} waited for only {:?}", down - frozen);
    }
}

#[test]
fn frozen_node_behind_firewall_is_down_until_it_resumes() {
    let Some(net) = Net::build(5) else { return };
    net.host(4).nft(
        "add table inet f; add chain inet f in { type filter hook input priority 0; }; \
         add rule inet f in udp dport 4746 drop",
    );
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 5);
    let sleeper = cluster[4].name.clone();

    let marks = cluster.marks();
    cluster[4].freeze();
    cluster.expect_dead_host(&sleeper, &marks);
    cluster[4].thaw();
    let names = cluster.names();
    cluster.expect_views(&names);
    for (name, changes) in cluster.changes_since(&marks) {
        if name == sleeper {
            assert_eq!(changes, [""; 0], "the view of the frozen node did not change");
        } else {
            assert_eq!(changes, [format!("down {sleeper}"), format!("up {sleeper}")], "{name}");
        }
    }
}

#[test]
fn short_freeze_changes_nothing() {
    let Some(net) = Net::build(4) else { return };
    let dns = Dns::start(&net);
    let cluster = Cluster::complete_from_dns(&net, &dns, 4);
    let marks = cluster.marks();
    for _ in 0..3 {
        cluster[2].freeze();
        whenever_until("nobody is down", secs(1), || cluster.is_unchanged_since(&marks));
        cluster[2].thaw();
        whenever_until("nobody is down", secs(2), || cluster.is_unchanged_since(&marks));
    }
}

#[test]
fn leaving_node_is_never_down() {
    let Some(net) = Net::build(6) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 6);
    let marks = cluster.marks();

    let first = cluster[6].name.clone();
    cluster[6].leave();
    cluster.expect_all("left", &first, &marks);
    let second = cluster[5].name.clone();
    let out = cluster[5].run(&["leave"]).expect_success();
    assert_eq!(cluster[5].expect_end(), Some(0), "{out}");
    cluster.agents_mut().truncate(5);
    cluster.expect_all("left", &second, &marks);
    cluster.agents_mut().truncate(4);

    // All other agents leave one after another, and the last agent sees each of them leave.
    while cluster.agents().len() > 1 {
        let mut last = cluster.agents_mut().pop().expect("more than one");
        last.leave();
        cluster[1].expect("left", &last.name);
    }
    whenever_until("no leave turns into a failure", secs(8), || {
        !cluster[1].changes().iter().any(|change| change.event == "down")
    });
}

/// Sends SIGINT to an agent, and again `pause` after it has begun to leave. Returns its exit status.
fn interrupt_twice(loopback: &Loopback, pause: Duration) -> Option<i32> {
    let mut one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    // A node that leaves waits a second for the answer of this one.
    two.freeze();
    one.signal(Signal::INT);
    one.expect_log(&["leaving the cluster"]);
    std::thread::sleep(pause);
    one.signal(Signal::INT);
    one.expect_end()
}

/// On a busy machine the second signal may come after the agent has left. Then the test tries again.
#[test]
fn second_ctrl_c_ends_agent_at_once() {
    let loopback = Loopback::new();
    until("a second Ctrl-C ends an agent", || {
        interrupt_twice(&loopback, Duration::from_millis(200)) == Some(130)
    });
}

/// `timeout` signals the process, and then its group. On a busy machine the signals may be too far apart. Then the test tries
/// again.
#[test]
fn signals_in_quick_succession_count_as_one() {
    let loopback = Loopback::new();
    until("an agent leaves gracefully", || interrupt_twice(&loopback, Duration::ZERO) == Some(0));
}

#[test]
fn rolling_restart_reports_no_failure() {
    let Some(net) = Net::build(5) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 5);
    for number in 1..=5 {
        let spec = cluster[number].spec().clone();
        cluster[number].leave();
        cluster.replace(number, &spec);
        cluster.expect_complete();
    }
    for agent in cluster.agents() {
        let downs: Vec<_> =
            agent.changes().into_iter().filter(|change| change.event == "down").collect();
        assert!(downs.is_empty(), "{}: {downs:?}", agent.name);
    }
}

#[test]
fn cluster_survives_loss_of_first_members() {
    let Some(net) = Net::build(6) else { return };
    let dns = Dns::start(&net);
    let mut cluster = Cluster::complete_from_dns(&net, &dns, 3);
    Cluster::publish(&net, &dns, &[1, 2, 3, 4, 5, 6]);
    let later = (4..=6).map(|number| Cluster::spec(&net, &dns, number).start());
    cluster.agents_mut().extend(later);
    cluster.expect_complete();
    cluster.agents_mut().drain(..3).for_each(drop);
    let names = cluster.names();
    cluster.expect_views(&names);
    until("`chisme nodes` lists the other two survivors", || {
        let nodes = cluster[1].run(&["nodes"]).expect_success();
        nodes.lines().count() == 2
    });
}
