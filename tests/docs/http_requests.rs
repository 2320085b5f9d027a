//! The HTTP requests shown in the book's HTTP API reference.

use std::path::Path;
use std::process::Command;

use crate::harness::cli::CHISME;
use crate::harness::{Loopback, Run, Spec};

#[test]
fn documented_requests_succeed() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/../chisme-book/src/reference/http-api.md");
    let guide = std::fs::read_to_string(guide).expect("the guide");
    let is_request = |line: &&str| line.starts_with("curl ") || line.starts_with("SOCKET=");
    let requests: Vec<_> = guide.lines().filter(is_request).collect();
    assert!(requests.len() > 5, "{requests:?}");
    let script = requests.join("\n").replace("curl ", "curl --fail --silent --show-error ");
    let mut shell = Command::new("sh");
    let program = Path::new(CHISME).parent().expect("a folder").display();
    let path = format!("{program}:{}", std::env::var("PATH").expect("text"));
    shell.args(["-ec", &script]).env("PATH", path).env("CHISME_RUNTIME_DIR", n1.dir());
    let run = Run::of(&mut shell);
    let answers = run.expect_success();
    assert!(answers.contains("n1@chisme.test") && answers.contains(r#""port":9002"#), "{answers}");
    assert_eq!(n1.run(&["tags", "list"]).expect_success(), "zone=eu-1\n");
}
