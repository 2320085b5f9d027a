//! `chisme publish` and `chisme subscribe`.

use tempfile::TempDir;

use crate::harness::cli::Follower;
use crate::harness::{Loopback, Spec, chisme, until};

#[test]
fn message_reaches_subscribers_of_other_agent() {
    let loopback = Loopback::new();
    let dirs = [0, 1].map(|_| TempDir::new().expect("a runtime directory"));
    let [here, there] = dirs.each_ref().map(|dir| dir.path());
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).runtime_dir(here).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let again = two.runtime_dir(there);
    let mut two = again.start_ready();
    one.expect("up", "n2@chisme.test");

    chisme(here, &["publish", "--latest", "my settings/50 %", "old"]).expect_success();
    let mut lines = Follower::start(there, &["subscribe", "my settings/50 %", "--json"]);
    lines.expect(&["\"message\"", &one.name, "\"data\":\"old\""]);
    let file = there.join("copy");
    let command = format!("cat > {}; echo $CHISME_EVENT $CHISME_FROM", file.display());
    let mut copies = Follower::start(there, &["subscribe", "my settings/50 %", "--exec", &command]);
    copies.expect(&["missed"]);
    copies.expect(&["message", &one.name]);
    chisme(here, &["publish", "my settings/50 %", "new"]).expect_success();
    lines.expect(&["\"data\":\"new\""]);
    until("the file has the message", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text == "new")
    });

    // The agent starts again, and the subscriber goes on.
    two.crash();
    let _two = again.start_ready();
    lines.expect(&["\"missed\""]);
    copies.expect(&["missed"]);
    chisme(here, &["publish", "my settings/50 %", "newer"]).expect_success();
    lines.expect(&["\"data\":\"newer\""]);

    let run = chisme(here, &["publish", "cache", &"x".repeat(16 * 1024)]);
    assert_eq!(run.status, Some(2), "{run}");
}
