//! The single-file playground works offline and gives the same results as `chisme-sim play`.
//!
//! Building the file takes minutes, so `.ci/run` leaves these tests out.
//! `.ci/nightly playground` builds the file, and passes its path in `CHISME_PLAYGROUND`.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::browser::page::{Playground, STORY, saved, serve};
use crate::harness::browser::Browser;
use crate::harness::wait::until;

/// How much of each scenario to compare, in microseconds of virtual time.
const COMPARED: u64 = 60_000_000;

#[test]
#[ignore = "needs Chromium, unshare and the file that `.ci/nightly playground` builds"]
fn copied_link_repeats_a_partition_in_the_file_and_natively() {
    let file = built_file();
    let mut first = open_offline(&url_of(&file));
    first.page.expect("Each node knows which members it can reach");
    first.set("seed", "7");
    first.set("speed", "5");
    first.press("Split the cluster");
    first.page.expect("(partitioned) down.");
    first.press("Pause");
    first.page.allow_clipboard();
    first.show_options();
    first.press("Copy link");
    let clipboard = "navigator.clipboard.readText()";
    until("the link is copied", || first.page.eval(clipboard) != "");
    let link = first.page.eval(clipboard).as_str().expect("a string").to_owned();
    let shown = wait_for_partition(&mut first);
    first.finish();

    let mut second = open_offline(&link);
    assert_eq!(wait_for_partition(&mut second), shown);
    let from_file = download_report(second);

    let (server, address) = serve(&[]);
    let (_, fragment) = link.split_once('#').expect("the link has an experiment");
    let page = Browser::open(Command::new("sh"), &format!("{address}#{fragment}"));
    let mut native = Playground { page, _server: Some(server) };
    assert_eq!(wait_for_partition(&mut native), shown);
    // Reports include every datagram, so equal reports prove that the runs were identical.
    assert!(download_report(native) == from_file, "the reports of {link} differ");
}

#[test]
#[ignore = "needs Chromium, unshare and the file that `.ci/nightly playground` builds"]
fn all_playable_scenarios_match_the_native_build() {
    let file = built_file();
    let mut playground = open_offline(&url_of(&file));
    playground.page.expect("Each node knows which members it can reach");
    expose_worker(&mut playground);
    let (_server, address) = serve(&[]);
    let offer = request_natively(&address, "/offer", &Value::Null);
    assert_eq!(request_in_page(&mut playground, "/offer", &Value::Null), offer);
    let offer: Value = serde_json::from_str(&offer).expect("JSON");
    let scenarios = offer["scenarios"].as_array().expect("a list");
    assert!(scenarios.len() > 40, "{offer}");
    let mut different = Vec::new();
    for scenario in scenarios {
        let experiment = json!({
            "scenario": scenario["name"], "nodes": scenario["nodes"], "seed": 1, "detectors": ["chisme"], "faults": [],
        });
        let request = json!({ "experiment": experiment, "from": -1, "to": COMPARED });
        let native = request_natively(&address, "/run", &request);
        if request_in_page(&mut playground, "/run", &request) != native {
            different.push(&scenario["name"]);
        }
    }
    let equal = scenarios.len() - different.len();
    println!("{equal} of {} playable scenarios equal the native program", scenarios.len());
    assert!(different.is_empty(), "these scenarios differ: {different:?}");
    playground.finish();
}

#[test]
#[ignore = "needs Chromium, unshare and the file that `.ci/nightly playground` builds"]
fn page_reports_a_damaged_module_and_a_panic() {
    let file = built_file();
    let html = fs::read_to_string(file).expect("read the file");
    let folder = TempDir::new().expect("create a temp dir");
    let damaged = folder.path().join("damaged.html");
    for (intact, broken, messages) in [
        (r#"id="module">"#, r#"id="module">AAAA"#, ["The simulator cannot start", "complete file"]),
        // Request an impossibly large buffer, to make the WebAssembly module panic.
        (
            "request_buffer(request.length)",
            "request_buffer(-1)",
            ["has crashed", "capacity overflow"],
        ),
    ] {
        assert!(html.contains(intact), "{intact}");
        fs::write(&damaged, html.replace(intact, broken)).expect("write the file");
        let mut playground = open_offline(&url_of(&damaged));
        for message in messages {
            playground.page.expect(message);
        }
    }
}

fn built_file() -> PathBuf {
    let path = std::env::var_os("CHISME_PLAYGROUND");
    let path = path.expect("CHISME_PLAYGROUND is not set: run `.ci/nightly playground`");
    fs::canonicalize(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"))
}

fn url_of(file: &Path) -> String {
    format!("file://{}", file.display())
}

/// Opens a page in an empty network namespace.
fn open_offline(url: &str) -> Playground {
    let mut shell = Command::new("unshare");
    shell.args(["--net", "--map-root-user", "sh"]);
    Playground { page: Browser::open(shell, url), _server: None }
}

/// Waits until a paused page shows the partition. Returns the virtual time, the event log, and an
/// image of the view matrix.
fn wait_for_partition(playground: &mut Playground) -> Value {
    playground.page.expect("(partitioned) down.");
    // Wait two animation frames so that the canvas is up to date.
    playground
        .page
        .eval("new Promise(drawn => requestAnimationFrame(() => requestAnimationFrame(drawn)))");
    let map = playground.page.eval("document.querySelector('#runs canvas').toDataURL()");
    json!([playground.time(), playground.page.eval(STORY), map])
}

fn download_report(mut playground: Playground) -> String {
    let folder = TempDir::new().expect("create a temp dir");
    playground.page.save_files_in(folder.path());
    playground.show_options();
    playground.press("Report");
    let report = saved(&folder.path().join("playground.html"));
    playground.finish();
    report
}

/// Intercepts the page's next request to its web worker and defines `send(path, body)`. The test
/// can then use `send` to call the page's own worker and WebAssembly module.
fn expose_worker(playground: &mut Playground) {
    playground.page.eval(
        "{ const post = Worker.prototype.postMessage; \
           Worker.prototype.postMessage = function (message, ports) { \
             window.send = (path, body) => new Promise(resolve => { \
               const { port1, port2 } = new MessageChannel(); \
               port1.onmessage = ({ data }) => resolve(data.body); \
               post.call(this, { ...message, path, body }, [port2]); \
             }); \
             post.call(this, message, ports); \
           }; }",
    );
    until("the page sends a request", || playground.is("'send' in window"));
    playground.press("Pause");
}

fn request_in_page(playground: &mut Playground, path: &str, body: &Value) -> String {
    let response = playground.page.eval(&format!("send({path:?}, {})", json!(body.to_string())));
    response.as_str().expect("a string").to_owned()
}

/// Posts `body` to the native server at `url` and returns the response body.
fn request_natively(url: &str, path: &str, body: &Value) -> String {
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut stream = TcpStream::connect(address).expect("connect");
    let body = body.to_string();
    let request = format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("write");
    let response = io::read_to_string(stream).expect("a response");
    let (head, content) = response.split_once("\r\n\r\n").expect("a head");
    assert!(head.starts_with("HTTP/1.0 200"), "{body}: {response}");
    content.to_owned()
}
