//! Exercises each playground control in a real browser.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::page::{Playground, STORY, saved, serve};
use crate::chisme_sim;
use crate::harness::browser::Browser;
use crate::harness::run::{Run, clean};
use crate::harness::wait::until;

#[test]
#[ignore = "needs Chromium"]
fn playground_buttons_inject_faults() {
    let mut all = Playground::open(&[]);
    all.press("n3");
    all.press("Kill");
    all.page.expect("n3 is killed.");
    all.page.expect("All others know that n3 is down");
    // The counters must agree with the event log.
    let counted = "(() => { const took = /down, ([0-9.]+ s) after/.exec(document.getElementById('story').innerText)[1]; \
         const [detection, , downs, suspicions, sent] = [...document.querySelectorAll('#runs dd')].map(one => one.innerText); \
         return detection === took && downs === '0' && suspicions === '0' && parseInt(sent) > 0; })()";
    until("the counters have changed", || all.is(counted));
    all.press("Restart");
    all.page.expect("All others see n3.");
    all.press("Freeze");
    all.page.expect("n3 is frozen.");
    all.press("Freeze");
    all.page.expect("n3 resumes.");
    all.press("Slow");
    all.page.expect("Slow: n3.");
    all.press("End my faults");
    all.press("n3");
    all.press("n5");
    for (button, fault) in [
        ("Partition", "Partition of n5"),
        ("Drop inbound", "One-way partition from the others to n5"),
        ("Drop outbound", "One-way partition from n5 to the others"),
    ] {
        all.press(button);
        all.page.expect(&format!("{fault}."));
        all.press("End");
        all.page.expect(&format!("Ended: {}", fault.to_lowercase()));
    }
    // The "Terminate" button also works on a frozen node.
    all.press("Freeze");
    all.page.expect("n5 is frozen.");
    all.press("Terminate");
    all.page.expect("All others know that n5 has left.");
    // n5 has exited, so the actions that need a running process are disabled.
    let disabled = "[...document.querySelectorAll('[data-act]:disabled')].map(b => b.innerText)";
    assert_eq!(
        all.page.eval(disabled),
        json!(["Kill", "Power off", "Terminate", "Freeze", "Pause host", "Send message"])
    );
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_opens_with_four_things_to_try() {
    let mut all = Playground::open_at_25_seconds(&json!([]));
    all.page.expect("Each node knows which members it can reach");
    let controls = "[...document.querySelectorAll('button:not(.node), select, input')] \
         .filter(one => one.checkVisibility()).map(one => one.dataset.try ?? one.id).join()";
    assert_eq!(all.page.eval(controls), "kill,power_off,freeze,partition,play,step,speed,scrub");
    let bounds = |id| format!("document.querySelector('{id}').getBoundingClientRect()");
    assert!(all.is(&format!("{}.bottom <= {}.top", bounds("#time"), bounds("main"))));
    all.press("Play");
    for (button, effect) in [
        ("Kill a process", "n1 is killed."),
        ("Power off a host", "n2 is powered off."),
        ("Freeze a process", "n3 is frozen."),
        ("Split the cluster", "Partition of n0"),
        ("Split the cluster", "Ended: partition of n0"),
    ] {
        all.press(button);
        all.page.expect(effect);
    }
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn sides_of_a_partition_are_drawn_apart() {
    let faults = json!([{ "at": 5_000_000, "kind": "partition", "nodes": [1, 4, 7, 10] }]);
    let mut all = Playground::open_at_25_seconds(&faults);
    all.page.expect("All nodes have detected the partition");
    // These nodes were spread over the ring. Now they are on the right, with a gap to the others.
    let across = "[...document.querySelectorAll('.node')].map(node => parseFloat(node.style.left))";
    let across: Vec<f64> = serde_json::from_value(all.page.eval(across)).expect("percentages");
    for (node, left) in across.into_iter().enumerate() {
        assert!(if node % 3 == 1 { left > 80.0 } else { left < 45.0 }, "n{node} is at {left} %");
    }
    all.page.expect("views that are out of date");
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_explains_wrong_views() {
    let faults = json!([
        { "at": 5_000_000, "kind": "partition", "nodes": [1, 2] },
        { "at": 12_000_000, "kind": "freeze", "nodes": [6] },
        // No node has noticed this yet, so some views are wrong.
        { "at": 24_500_000, "kind": "pause", "nodes": [3] },
    ]);
    let mut all = Playground::open_at_25_seconds(&faults);
    all.page.expect("n6 (frozen) down. Reason");
    all.page.expect(": frozen for ");
    let story = all.page.eval(STORY);
    let story = story.as_str().expect("a string");
    assert!(
        story.contains("n1 (partitioned) down.") && !story.contains("it is running"),
        "{story}"
    );
    // The cut-off nodes suspect n6 earlier than the majority does. The event log must not merge
    // these suspicions into "All others suspect n6".
    assert!(!story.contains("All others suspect n6"), "{story}");
    let colour = |of| format!("getComputedStyle(document.querySelector('{of}')).color");
    assert!(all.is(&format!("{} === {}", colour("#runs .views"), colour("#story .bad"))));
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn kill_bar_on_the_timeline_ends_at_the_restart() {
    let faults = json!([
        { "at": 3_000_000, "kind": "kill", "nodes": [4] },
        { "at": 9_000_000, "kind": "restart", "nodes": [4] },
    ]);
    let mut all = Playground::open_at_25_seconds(&faults);
    all.page.expect("n4 starts.");
    let drawn = |second: u32| {
        format!(
            "(() => {{ const canvas = document.querySelector('#track canvas'); \
             const x = 8 + {second} / document.getElementById('scrub').max * 1e6 * (canvas.clientWidth - 16); \
             return canvas.getContext('2d').getImageData(x, 0, 1, 14).data.some(Boolean); }})()"
        )
    };
    assert!(all.is(&drawn(6)) && !all.is(&drawn(20)));
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_works_by_keyboard() {
    let mut all = Playground::open(&[]);
    all.set("speed", "0.01");
    all.press("n2");
    for (key, fault) in [
        ("k", "n2 killed"),
        ("r", "n2 restarted"),
        ("x", "n2 powered off"),
        ("r", "n2 restarted"),
        ("f", "n2 frozen"),
        ("p", "n2 paused"),
        ("s", "n2 slow"),
        ("c", "n2 partitioned"),
        ("i", "n2 partitioned inbound"),
        ("o", "n2 partitioned outbound"),
        ("t", "n2 terminated"),
    ] {
        all.page.press_key(key);
        let newest = all.page.eval("document.querySelector('#faults li').innerText");
        assert!(newest.as_str().is_some_and(|text| text.starts_with(fault)), "{key}: {newest}");
    }
    let drawn = "(() => { const canvas = document.querySelector('#stage canvas'); \
         return canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.some(Boolean); })()";
    until("datagrams are drawn", || all.is(drawn));
    all.page.press_key("e");
    assert!(
        !all.is(
            "[...document.querySelectorAll('#faults button')].some(b => b.innerText === 'End')"
        )
    );
    // Key auto-repeat must not inject another fault.
    let held = "document.body.dispatchEvent(new KeyboardEvent('keydown', { key: 'c', repeat: true, bubbles: true }))";
    all.page.eval(held);
    assert!(!all.is("document.querySelector('#faults li').innerText.startsWith('n2 partitioned')"));
    // Space pauses playback even while the slider has focus.
    all.page.eval("document.getElementById('scrub').focus()");
    all.page.press_key(" ");
    assert_eq!(all.page.eval("document.getElementById('play').innerText"), "Play");
    let paused = all.time();
    all.page.press_key(".");
    until("the simulation advances", || all.time() > paused);
    // Arrow keys move through the view matrix, and the page describes the selected cell.
    all.page.eval("document.querySelector('#runs canvas').focus()");
    for key in ["ArrowDown", "ArrowDown", "ArrowUp", "ArrowRight", "ArrowLeft"] {
        all.page.press_key(key);
    }
    all.page.expect("n1 sees n0 as ");
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_supports_phones_and_dark_mode() {
    let mut all = Playground::open(&[]);
    let pressed = "document.querySelectorAll('.node[aria-pressed=true]').length";
    let kill = "document.querySelector('[data-act=kill]')";
    all.press("n0");
    for (button, count) in [("Half", 4), ("All", 8), ("None", 0)] {
        all.press(button);
        assert_eq!(all.page.eval(pressed), count, "{button}");
        assert_eq!(all.page.eval(&format!("{kill}.disabled")), count != 4, "{button}");
    }
    let background = "getComputedStyle(document.body).backgroundColor";
    let light = all.page.eval(background);
    all.page.emulate_dark_mode();
    assert_ne!(all.page.eval(background), light);
    all.page.allow_clipboard();
    // The button only shows "Copied" briefly, so use an observer instead of polling.
    all.page.eval(
        "new MutationObserver(() => window.wasCopied ||= document.getElementById('link').textContent === 'Copied') \
         .observe(document.getElementById('link'), { childList: true })",
    );
    all.press("Copy link");
    until("the button confirms it", || all.is("window.wasCopied"));
    assert!(all.is("navigator.clipboard.readText().then(text => text === location.href)"));

    all.page.emulate_phone();
    all.set("count", "64");
    let count = "document.querySelectorAll('.node').length";
    until("the cluster has 64 nodes", || all.page.eval(count) == 64);
    all.press("0");
    all.page.eval("document.getElementById('cluster').scrollIntoView()");
    // Each button must be large enough to tap, and its centre must not be covered.
    let reachable = "(button => { const { left, top, width, height } = button.getBoundingClientRect(); \
         return width >= 24 && height >= 24 && button.contains(document.elementFromPoint(left + width / 2, top + height / 2)); })";
    until("all nodes are laid out", || {
        all.is(&format!("[...document.querySelectorAll('.node')].every({reachable})"))
    });
    assert!(all.is(&format!("{reachable}({kill})")));
    assert!(all.is("document.documentElement.scrollWidth <= 360"));
    // Each legend swatch must stay on the same line as its label, at any width.
    assert!(all.is(
        "[...Array(40).keys()].every(n => { for (const legend of document.querySelectorAll('.legend')) legend.style.width = `${200 + 4 * n}px`; \
         return [...document.querySelectorAll('.legend i')].every(colour => { \
         const word = new Range(); word.selectNode(colour.nextSibling); \
         return Math.abs(word.getBoundingClientRect().bottom - colour.getBoundingClientRect().bottom) < 9; }); })"
    ));
    // Tapping a cell in the view matrix shows its description.
    all.page.eval(
        "document.querySelector('#runs canvas').dispatchEvent(new PointerEvent('pointerdown', { pointerType: 'touch' }))",
    );
    all.page.expect("This is n0 itself.");
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_supports_rewind_and_undo() {
    let mut all = Playground::open(&["network.loss=0.02", "network.duplicate=1.0"]);
    all.press("n3");
    all.press("Kill");
    all.page.expect("All others know that n3 is down");
    all.press("Pause");
    let paused = all.time();
    all.press("Step");
    until("a step takes half a second", || (all.time() - paused - 0.5).abs() < 0.01);
    all.set("scrub", "1000");
    until("the page shows the past", || all.time() < 0.01);
    assert_eq!(all.page.eval(STORY), "Nothing yet: all nodes see each other.");
    // Undo removes the kill from the history.
    all.press("Undo");
    all.press("Play");
    until("the time passes", || all.time() > paused);
    let story = all.page.eval(STORY);
    assert!(!story.as_str().expect("a string").contains("n3"), "{story}");
    // The URL encodes the whole session, so the session can be replayed even on a server with
    // different settings.
    all.press("Kill");
    all.page.expect("n3 is killed.");
    all.press("Pause");
    let paused = all.time();
    // Compare the view matrix and the event log, which cover all views and event times.
    let shown = "[document.querySelector('#runs canvas').toDataURL(), \
         ...['story', 'loss-is'].map(id => document.getElementById(id).innerText)]";
    let before = all.page.eval(shown);
    assert_eq!(before[2], "2 %");
    let state = all.page.eval("location.hash");
    let (server, address) = serve(&["network.loss=0.3"]);
    let address = format!("{address}{}", state.as_str().expect("a string"));
    let page = Browser::open(Command::new("sh"), &address);
    all = Playground { page, _server: Some(server) };
    all.page.expect("n3 is killed.");
    all.show_options();
    assert!((all.time() - paused).abs() < 0.01);
    assert_eq!(all.page.eval(shown), before);
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn truncated_link_is_reported() {
    let (_server, address) = serve(&[]);
    let address = format!("{address}#%7B%22nodes%22%3A5%2C%22fau");
    let mut page = Browser::open(Command::new("sh"), &address);
    page.expect("This link is incomplete or damaged");
}

#[test]
#[ignore = "needs Chromium"]
fn playground_shows_how_a_message_spreads() {
    let mut all = Playground::open(&[]);
    all.press("Pause");
    all.press("n3");
    all.press("Send message");
    all.step();
    all.page.expect("All others have the message of n3");
    until("each node is marked", || {
        all.page.eval("document.querySelectorAll('.node.informed').length") == json!(8)
    });
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn playground_compares_detectors_and_saves_what_happened() {
    let mut all = Playground::open(&[]);
    let files = TempDir::new().expect("create a temp dir");
    all.page.save_files_in(files.path());
    all.set("seed", "7");
    for detector in ["down-500ms", "down-1s", "down-30s"] {
        all.page.eval(&format!("document.querySelector('#detectors [value={detector}]').click()"));
    }
    let titles = "[...document.querySelectorAll('#runs h2')].map(title => title.innerText)";
    let expected = ["chisme", "down after 500 ms", "down after 1 s", "down after 30 s"];
    until("each detector has a card", || all.page.eval(titles) == json!(expected));
    all.press("Pause");
    all.press("n3");
    all.press("Pause host");
    for _ in 0..4 {
        all.step();
    }
    all.press("down after 500 ms");
    all.page.expect("All others consider n3");
    all.press("down after 30 s");
    all.page.expect("What happens: down after 30 s");
    let story = all.page.eval(STORY);
    assert!(!story.as_str().expect("a string").contains("consider n3"), "{story}");
    all.press("Save as scenario");
    let scenario = saved(&files.path().join("playground.toml"));
    let variant = "# down after 1 s: chisme-sim run playground.toml --set config.down_after=1s\n";
    assert!(scenario.contains("seeds = \"7\"") && scenario.contains(variant), "{scenario}");
    let path = files.path().join("playground.toml");
    let again = Run::of(clean(&mut Command::new(chisme_sim())).arg("run").arg(&path));
    assert!(again.succeeded(), "{again}");
    all.press("Report");
    let report = files.path().join("playground.html");
    saved(&report);
    let mut page = open_report(&report);
    until("the report has all detectors", || page.eval(titles) == json!(expected));
    all.finish();
}

#[test]
#[ignore = "needs Chromium"]
fn click_on_a_cell_cuts_its_link_and_is_saved_in_plain_terms() {
    let mut all = Playground::open(&[]);
    let files = TempDir::new().expect("create a temp dir");
    all.page.save_files_in(files.path());
    all.press("Pause");
    // The cell in the row of n4 and the column of n1, and then its mirror image.
    let click = |row: f64, column: f64| {
        format!(
            "{{ const map = document.querySelector('#runs canvas'); const box = map.getBoundingClientRect(); \
             map.dispatchEvent(new MouseEvent('click', {{ clientX: box.left + box.width * {column} / 8, clientY: box.top + box.height * {row} / 8 }})); }}"
        )
    };
    all.page.eval(&click(4.5, 1.5));
    all.page.expect("Partition between n1 and n4.");
    all.step();
    all.page.eval(&click(1.5, 4.5));
    all.page.expect("Ended: partition between n1 and n4.");
    all.press("Save as scenario");
    let scenario = saved(&files.path().join("playground.toml"));
    let fault = "for = \"500ms\"\npartition = { between = [\"n1\", \"n4\"] }\n";
    assert!(scenario.contains("nodes = { count = 8 }") && scenario.ends_with(fault), "{scenario}");
    all.finish();
}

/// Opens a report file directly, without a server.
pub(super) fn open_report(path: &Path) -> Browser {
    Browser::open(Command::new("sh"), &format!("file://{}", path.display()))
}

#[test]
#[ignore = "needs Chromium"]
fn report_shows_the_history_of_a_run() {
    let files = TempDir::new().expect("create a temp dir");
    let path = files.path().join("report.html");
    let mut command = Command::new(chisme_sim());
    clean(&mut command).args(["run", "split-half-heal", "--seeds", "1"]);
    command.args(["--set", "nodes.count=66", "--set", "expect.downs=9999", "--report"]).arg(&path);
    Run::of(&mut command).expect_success();
    let mut page = open_report(&path);
    page.expect("Passed: invariants held");
    page.expect("64 of 66 nodes are shown");
    let curves = "[...document.querySelectorAll('#spread b')].map(title => title.innerText)";
    assert_eq!(page.eval(curves), json!(["66 members down", "66 members up"]));
    page.eval("document.querySelector('#results summary').click()");
    page.expect("chisme-sim replay split-half-heal --seed 1");
    page.expect("Each node knows which members it can reach");
    // A report is read-only: it has no fault controls and ignores their keyboard shortcuts.
    let controls = "[...document.querySelectorAll('button:not(.node), select')] \
         .filter(one => one.checkVisibility()).map(one => one.id).join()";
    assert_eq!(page.eval(controls), "play,step,speed");
    page.press_key("e");
    page.eval(
        "{ const scrub = document.getElementById('scrub'); scrub.value = 30e6; \
         scrub.dispatchEvent(new Event('input', { bubbles: true })); }",
    );
    page.expect("(partitioned)");
    page.expect("Each node knows which members it can reach");
    page.expect("All nodes have detected the partition");
    page.press_key(" ");
    page.expect("Pause");
    page.emulate_phone();
    until("the page fits on a phone", || {
        page.eval("document.documentElement.scrollWidth <= 360") == json!(true)
    });
    assert_eq!(page.errors(), [Value::Null; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn playground_adds_faults_on_top_of_a_scenario() {
    let mut all = Playground::open(&[]);
    all.press("Freeze a process");
    all.page.expect("n1 is frozen.");
    all.set("scenario", "split-half-heal");
    all.page.expect("Partition of half.");
    // An event log entry shows the time at which it was last updated. Here, that is the time of the
    // power-off (5 s) plus the detection delay.
    all.set("scenario", "power-off-one");
    all.page.expect("All others know that n13 is down");
    assert!(all.is(
        "(line => Math.abs(parseFloat(line) - parseFloat(/, ([0-9.]+) s after/.exec(line)[1]) - 5) < 0.0015) \
         (document.querySelector('#story li').innerText)"
    ));
    all.set("scenario", "wan");
    all.page.expect("20 ms to 150 ms");
    assert_eq!(all.page.eval("document.getElementById('loss-is').innerText"), "2 %");
    all.set("loss", "30");
    all.set("latency", "50");
    all.page.expect("Network: 30 % loss, 50 ms latency");
    // Losses compound: 28.57 % on top of the scenario's 2 % gives 30 % in total.
    let added = "JSON.parse(decodeURIComponent(location.hash.slice(1))).faults[0].is.loss";
    assert_eq!(all.page.eval(added), 0.285_714);
    // The loss setting must reach the simulation: 50 % loss causes false suspicions.
    all.set("loss", "50");
    let suspicions = "[...document.querySelectorAll('#runs dd')][3].innerText !== '0'";
    until("some nodes are suspected", || all.is(suspicions));
    all.finish();
}
