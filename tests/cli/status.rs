//! `chisme status` shows whether each seed has answered.

use crate::harness::{Loopback, Spec, until};

#[test]
fn status_shows_whether_a_seed_has_answered() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").seeds(&[&loopback.at(2)]).bind(&loopback.at(1)).start_ready();
    let seed = || one.status()["seeds"][0].clone();
    until("the seed is looked up", || seed()["last"] == "found");
    assert!(seed()["answered"].is_null());
    assert_eq!(one.status()["unanswered"], 1);
    let status = one.run(&["status"]).expect_success();
    assert!(status.contains("no seed answers"), "{status}");
    let two = Spec::named("n2").no_seeds().bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    assert!(seed()["answered"].is_string());
    assert_eq!(one.status()["unanswered"], 0);
}
