//! Runs the commands of the README, the first tutorial and the HTTP API reference. The tutorials
//! that need cargo run in `.ci/nightly tutorials`.

use std::path::Path;
use std::process::Command;

use crate::harness::cli::CHISME;
use crate::harness::loopback::default_port;
use crate::harness::run::clean;
use crate::harness::{Loopback, Run, Spec, temp_dir};

const FIRST_TUTORIAL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../chisme-book/src/tutorials/first-cluster.md");

const README: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md");

/// Runs the commands of `page` in an empty folder, and returns the runner's summary.
#[track_caller]
fn follow(page: &str) -> String {
    // The pages use the default port, so keep other tests off it.
    let _ports = default_port();
    let dir = temp_dir();
    let programs = Path::new(CHISME).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").expect("the variable is set"));
    let mut command = Command::new("python3");
    clean(&mut command)
        .args(["-c", include_str!("../../lab/guides/tutorial.py"), page])
        .current_dir(dir.path());
    command.env("PATH", path).env("CHISME_RUNTIME_DIR", dir.path().join("run"));
    Run::of(&mut command).expect_success()
}

#[test]
#[ignore = "needs dig, python3 and port 4747"]
fn first_tutorial_works() {
    let output = follow(FIRST_TUTORIAL);
    assert!(output.contains("19 steps"), "{output}");
}

#[test]
#[ignore = "needs python3 and port 4747"]
fn readme_forms_a_cluster_from_dns() {
    let output = follow(README);
    assert!(output.contains("5 steps"), "{output}");
}

#[test]
#[ignore = "needs curl"]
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
    let path = format!("{program}:{}", std::env::var("PATH").expect("the variable is set"));
    shell.args(["-ec", &script]).env("PATH", path).env("CHISME_RUNTIME_DIR", n1.dir());
    let run = Run::of(&mut shell);
    let answers = run.expect_success();
    assert!(answers.contains("n1@chisme.test") && answers.contains(r#""port":9002"#), "{answers}");
    assert_eq!(n1.run(&["tags", "list"]).expect_success(), "zone=eu-1\n");
}
