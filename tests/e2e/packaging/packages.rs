//! The Debian package and the systemd unit.

use std::process::Command;

use crate::harness::cli::CHISME;
use crate::harness::files::{build_script, read};
use crate::harness::run::clean;
use crate::harness::{Loopback, Program, Run, chisme, system};

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_unit() {
    let analyze = system::find_program(&["systemd-analyze"]);
    // Rewrite the unit so that it passes verification even though the binary and man page are not
    // installed.
    let dir = tempfile::tempdir().expect("create a temp dir");
    let unit = dir.path().join("chisme.service");
    let text = read("systemd/chisme.service").replace("/usr/bin/chisme", CHISME);
    std::fs::write(&unit, text.replace("Documentation=man:chisme-agent(1)\n", ""))
        .expect("write the file");
    let path = unit.to_str().expect("valid UTF-8");
    let verification = Run::of(Command::new(&analyze).args(["verify", "--man=no", path]));
    assert!(verification.succeeded(), "{verification}");
    let rating = Run::of(Command::new(&analyze).args([
        "security",
        "--offline=true",
        "--threshold=15",
        path,
    ]));
    assert!(rating.succeeded(), "an exposure above 1.5: {rating}");
}

#[test]
#[ignore = "needs dpkg-deb"]
fn debian_package_runs_with_its_own_settings() {
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("create a temp dir");
    let path = |file: &str| dir.path().join(file).to_str().expect("valid UTF-8").to_owned();
    let mut build = build_script();
    build.args(["deb", &path("chisme.deb")]);
    // Skip compression, which would take a minute for the large test binary.
    Run::of(build.env("DPKG_DEB_COMPRESSOR_TYPE", "none")).expect_success();
    Run::of(Command::new("dpkg-deb").args(["--extract", &path("chisme.deb"), &path("root")]))
        .expect_success();

    let notices = std::fs::read_to_string(path("root/usr/share/doc/chisme/THIRD-PARTY-NOTICES"));
    assert_eq!(notices.expect("the package has notices"), read("notices.hbs"));

    let unit = std::fs::read_to_string(path("root/lib/systemd/system/chisme.service"));
    let unit = unit.expect("a unit");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
    let example = std::fs::read_to_string(path("root/usr/share/doc/chisme/agent.toml"));
    let settings = example.expect("an example").replace("/etc/chisme/cookie", &path("cookie"));
    std::fs::write(path("agent.toml"), settings).expect("write the file");
    let words: Vec<String> = start
        .split(' ')
        .map(|word| match word {
            "/usr/bin/chisme" => path("root/usr/bin/chisme"),
            "/etc/chisme" => path(""),
            "/run/chisme" => path("run"),
            "/var/lib/chisme" => path("data"),
            other => other.to_owned(),
        })
        .collect();
    let program = || clean_command(&words[0]);
    Run::of(program().args(["cookie", "--output", &path("cookie")])).expect_success();
    let bind = loopback.at(1);
    let agent =
        Program::start(program().args(&words[1..]).args(["--bind", &bind, "--connect", "none"]));
    agent.expect("is listening on");
    let members = chisme(&dir.path().join("run"), &["members"]).expect_success();
    assert!(members.contains("node@"), "{members}");
}

fn clean_command(program: &str) -> Command {
    let mut command = Command::new(program);
    clean(&mut command);
    command
}
