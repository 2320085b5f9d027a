//! The playground shows detection times, and how the settings trade them against traffic.

use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use super::page::{Playground, saved};
use crate::harness::browser::Browser;
use crate::harness::wait::{until, until_some};

const CONTROLS: &str = "['down-after', 'max-freeze'] \
     .map(id => document.getElementById(id).selectedOptions[0]?.text).join()";

/// Waits until the first result card shows a number for `label`, and returns the number.
#[track_caller]
pub(super) fn figure(all: &mut Playground, label: &str) -> f64 {
    let script = format!(
        "parseFloat([...document.querySelectorAll('#runs dt')] \
         .find(one => one.innerText.startsWith({label:?}))?.nextSibling.innerText.replace(',', ''))"
    );
    until_some(label, || all.page.eval(&script).as_f64())
}

pub(super) fn seek(all: &mut Playground, seconds: f64) {
    all.set("scrub", &(seconds * 1e6).to_string());
    until("the page shows that moment", || (all.time() - seconds).abs() < 0.001);
}

#[test]
#[ignore = "needs Chromium"]
fn views_are_wrong_until_a_partition_or_its_end_is_detected() {
    let half = [0, 1, 2, 3, 4, 5];
    let faults =
        json!([{ "at": 1_000_000, "lasts": 19_000_000, "kind": "partition", "nodes": half }]);
    let mut all = Playground::open_at_25_seconds(&faults);
    let took = figure(&mut all, "Partition detected");
    for (time, text) in [
        (1.0, "72 views are incorrect"),
        (took + 0.998, " incorrect"),
        (took + 1.002, "Each node knows which members it can reach"),
        (20.0, "72 views are incorrect"),
        (25.0, "Each node knows which members it can reach"),
    ] {
        seek(&mut all, time);
        all.page.expect(text);
    }
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn overlapping_one_way_cuts_are_partitions() {
    let faults = json!([
        { "at": 1_000_000, "kind": "inbound", "nodes": [1] },
        { "at": 2_000_000, "kind": "outbound", "nodes": [2] },
    ]);
    let mut all = Playground::open_at_25_seconds(&faults);
    figure(&mut all, "Partition detected");
    all.page.expect("Each node knows which members it can reach");
    seek(&mut all, 2.0);
    all.page.expect("42 views are incorrect");
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn bridge_is_not_a_partition_until_its_relay_dies() {
    let bridge = "fault=[{ at = '1s', partition = { bridge = 'node[0]' } }]";
    let mut all = Playground::open(&[bridge]);
    until("the partition has begun", || all.time() > 2.0);
    seek(&mut all, 1.5);
    all.page.expect("Each node knows which members it can reach");
    all.press("n0");
    all.press("Kill");
    all.press("Play");
    figure(&mut all, "Partition detected");
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn shorter_down_after_detects_a_paused_host_sooner_with_more_traffic() {
    let faults = json!([
        { "at": 1_000_000, "kind": "freeze", "nodes": [2] },
        { "at": 16_000_000, "kind": "pause", "nodes": [1] },
    ]);
    let mut all = Playground::open_at_25_seconds(&faults);
    assert!(figure(&mut all, "Host pause detected") > 3.0);
    assert_eq!(all.page.eval(CONTROLS), "4 s,10 s");
    let traffic = figure(&mut all, "Traffic");
    all.set("down-after", "500000");
    until("the pause is replayed", || figure(&mut all, "Host pause detected") < 1.0);
    assert!(figure(&mut all, "Traffic") > 2.0 * traffic);
    seek(&mut all, 15.0);
    assert!(figure(&mut all, "Freeze detected") > 9.0);
    all.set("max-freeze", "2000000");
    until("the freeze is replayed", || figure(&mut all, "Freeze detected") < 4.0);
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn settings_stay_valid_and_survive_sharing() {
    let own = ["config.down_after='1500ms'", "config.max_freeze='3s'"];
    let mut all = Playground::open(&own);
    assert_eq!(all.page.eval(CONTROLS), "1.5 s,3 s");
    all.page.eval("document.querySelector('#detectors [value=down-30s]').click()");
    until("there are two cards", || all.is("document.querySelectorAll('.run').length === 2"));
    all.set("down-after", "4000000");
    assert_eq!(all.page.eval(CONTROLS), "4 s,4 s");

    let files = TempDir::new().expect("create a temp dir");
    all.page.save_files_in(files.path());
    all.press("Save as scenario");
    let scenario = saved(&files.path().join("playground.toml"));
    for text in [r#"down_after = "4s""#, r#"max_freeze = "4s""#, "max_freeze=30s"] {
        assert!(scenario.contains(text), "{scenario}");
    }
    let link = all.page.eval("location.href");
    all.page = Browser::open(Command::new("sh"), link.as_str().expect("a string"));
    all.page.expect("Each node knows which members it can reach");
    assert_eq!(all.page.eval(CONTROLS), "4 s,4 s");
    all.finish();
}
