//! An agent reports that its member table is full.

use crate::harness::{Loopback, Spec, until};

#[test]
fn full_member_table_is_reported_by_status() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let one = one.args(&["--max-members", "1"]).start_ready();
    let join = |host: u8| {
        let spec = Spec::named(&format!("n{host}")).seeds(&[&loopback.at(1)]);
        spec.bind(&loopback.at(host)).start_ready()
    };
    let two = join(2);
    one.expect_view(&[&two.name]);
    let three = join(3);
    until("the third node is refused", || one.counter("members_turned_away") > 0);
    assert_eq!(one.view().len(), 1);
    let status = one.run(&["status"]).expect_success();
    assert!(status.contains("--max-members"), "{status}");
    three.expect_log(&["max_members"]);
}

#[test]
fn member_above_its_limit_warns() {
    let loopback = Loopback::new();
    let mut one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let two = two.args(&["--max-members", "1"]).start_ready();
    two.expect_view(&[&one.name]);
    let mut three = Spec::named("n3").seeds(&[&loopback.at(1)]).bind(&loopback.at(3)).start_ready();
    two.expect_view(&[&one.name, &three.name]);
    two.expect_log(&["max_members"]);
    until("the member is counted", || two.counter("members_over_limit") == 1);
    let status = two.run(&["status"]).expect_success();
    assert!(status.contains("--max-members"), "{status}");

    one.leave();
    three.leave();
    two.expect_view(&[]);
    let problems = two.status()["problems"].to_string();
    assert!(!problems.contains("--max-members"), "{problems}");
}
