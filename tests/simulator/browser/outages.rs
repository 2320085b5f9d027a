//! The report and the playground show zones, the leader and the service's answers.

use std::process::Command;

use tempfile::TempDir;

use super::detection::{figure, seek};
use super::page::Playground;
use super::playground::open_report;
use crate::chisme_sim;
use crate::harness::run::{Run, clean};
use crate::harness::wait::{until, until_some};

/// A script that returns the first row of a 9-node matrix: `x` for down, and `.` otherwise.
const FIRST_ROW: &str = "(canvas => [...Array(9).keys()].map(column => { const size = canvas.width / 9; \
     const [red, green] = canvas.getContext('2d').getImageData((column + 0.2) * size, 0.2 * size, 1, 1).data; \
     return red > 2 * green ? 'x' : '.'; }).join(''))(document.querySelector('#runs canvas'))";

#[test]
#[ignore = "needs Chromium"]
fn report_begins_with_sentences_and_groups_nodes_by_zone() {
    let files = TempDir::new().expect("create a temp dir");
    let path = files.path().join("report.html");
    let mut command = Command::new(chisme_sim());
    // With a long lease, the worst run is one whose leader is in the partitioned zone.
    clean(&mut command).args(["run", "github-2018", "--set", "config.lease=20s"]);
    Run::of(command.args(["--set", "expect.without_leader=20s", "--report"]).arg(&path))
        .expect_success();
    let mut all = Playground { page: open_report(&path), _server: None };
    for text in [
        "From 10 s, for 43 s: partition of zone a.",
        "The job had no leader for ",
        "lookups offered a dead or unreachable instance",
        "It is one of 10 runs, which all passed.",
        "All views are correct",
        "s without a leader.",
        "All answers are good again",
    ] {
        all.page.expect(text);
    }
    assert!(!all.is("document.body.innerText.includes('CONVERGED')"));
    assert_eq!(all.page.eval(FIRST_ROW), "...xxxxxx");
    seek(&mut all, 10.0);
    all.page.expect("36 views are catching up");
    assert!(all.is("document.querySelector('#runs .bad') === null"));
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn kill_and_power_off_differ_in_a_loaded_scenario() {
    let mut all = Playground::open(&[]);
    all.set("scenario", "github-2018");
    all.page.expect("The leader is n");
    seek(&mut all, 0.001);
    let leader = until_some("the leader is marked", || {
        let name = all.page.eval("document.querySelector('.node.leader')?.innerText");
        name.as_str().map(str::to_owned)
    });
    all.press(&leader);
    all.press("Kill");
    all.step();
    assert!(figure(&mut all, "Kill detected") < 0.1);
    all.page.expect("The job has no leader.");
    all.press("Undo");
    all.press("None");
    all.press("Zone b");
    all.page.expect("Selected: n1, n4, n7");
    all.press("Power off");
    all.press("Play");
    until("the hosts are down", || all.time() > 10.0);
    seek(&mut all, 9.5);
    assert!(figure(&mut all, "Power-off detected") > 3.0);
    assert!(figure(&mut all, "Bad answers") > 0.0);
    all.finish();
}
