//! The report and the playground show zones, the leader and the service's answers.

use std::process::Command;

use serde_json::json;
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
fn report_begins_with_figures_and_groups_nodes_by_zone() {
    let files = TempDir::new().expect("create a temp dir");
    let path = files.path().join("report.html");
    let mut command = Command::new(chisme_sim());
    // With a long lease, the worst run is one whose leader is in the partitioned zone.
    clean(&mut command).args(["run", "github-2018", "--set", "config.lease=20s"]);
    Run::of(command.args(["--set", "expect.without_leader=20s", "--report"]).arg(&path))
        .expect_success();
    let mut all = Playground { page: open_report(&path), _server: None };
    for text in [
        "partition of zone a, from 10 s for 43 s",
        "of the calls would fail",
        "All 10 runs passed.",
        "Each node knows which members it can reach",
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
fn first_screen_of_a_report_compares_the_settings() {
    let files = TempDir::new().expect("create a temp dir");
    let path = files.path().join("report.html");
    let mut command = Command::new(chisme_sim());
    clean(&mut command).args(["run", "pagerduty-2013", "--report"]).arg(&path);
    Run::of(command.args(["--set", "fault.0.for=90s", "--set", "fault.1.for=90s"]))
        .expect_success();
    let mut all = Playground { page: open_report(&path), _server: None };
    all.page.expect("Not checked: the time without a leader");
    let first_plot = "[...document.querySelectorAll('figure:first-child')[0].querySelectorAll('b, .x, .value')] \
         .map(label => label.innerText.replace(/^[0-9]{2} s$/, 'long'))";
    assert_eq!(all.page.eval(first_plot), json!(["No leader", "2500ms", "10s", "long", "0 s"]));

    let bounds = |id| format!("document.querySelector('{id}').getBoundingClientRect()");
    assert!(all.is(&format!("{}.bottom < innerHeight", bounds("#sweep figure"))));
    // By the axis, the fault begins at 10 s, and the job loses its leader soon after.
    let tick = bounds(".axis time:nth-child(2)");
    let step =
        all.page.eval("parseInt(document.querySelector('.axis time:nth-child(2)').innerText)");
    let mut start_of = |bar| {
        let zero = bounds(".axis");
        let ticks = format!(
            "({}.left - {zero}.left) / ({tick}.left + {tick}.width / 2 - {zero}.left)",
            bounds(bar)
        );
        all.page.eval(&format!("{step} * {ticks}")).as_f64().expect("a number")
    };
    assert!((9.8..10.2).contains(&start_of(".fault")));
    assert!((10.0..20.0).contains(&start_of(".broken")));
    all.page.emulate_phone();
    until("the page fits", || all.is("document.documentElement.scrollWidth <= 360"));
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
    all.press("Zone b");
    all.page.expect("Selected: n1, n4, n7");
    all.press("Power off");
    all.press("Play");
    until("the hosts are down", || all.time() > 10.0);
    seek(&mut all, 9.5);
    assert!(figure(&mut all, "Power-off detected") > 3.0);
    assert!(figure(&mut all, "Failed calls") > 0.0);
    all.finish();
}
