//! Runs the book's first tutorial, and checks its output. The tutorials that need cargo run in
//! `.ci/nightly tutorials`.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::harness::cli::CHISME;
use crate::harness::loopback::default_port;
use crate::harness::run::clean;
use crate::harness::{Run, needs};

const PAGE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../chisme-book/src/tutorials/first-cluster.md");

#[test]
fn first_tutorial_works() {
    let (Some(python), Some(_)) = (needs::python(9), needs::tool("dig")) else { return };
    // The tutorial uses the default port, so keep other tests off it.
    let _ports = default_port();
    let dir = TempDir::new().expect("made");
    let programs = Path::new(CHISME).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").expect("text"));
    let mut command = Command::new(python);
    clean(&mut command).args(["-c", include_str!("tutorial.py"), PAGE]).current_dir(dir.path());
    command.env("PATH", path).env("CHISME_RUNTIME_DIR", dir.path().join("run"));
    let output = Run::of(&mut command).expect_success();
    assert!(output.contains("19 steps"), "{output}");
}
