//! Tests that the agent reports its state to systemd.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::process::Signal;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::wait::DEADLINE;
use crate::harness::{Loopback, Program, Spec, temp_dir, until};

#[test]
fn agent_notifies_systemd_of_its_state() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bind the socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
    let next = || {
        let mut news = [0; 512];
        let len = socket.recv(&mut news).expect("the agent reports");
        String::from_utf8_lossy(&news[..len]).into_owned()
    };
    let mut agent = Spec::named("n1")
        .bind(&loopback.at(1))
        .no_seeds()
        .env("NOTIFY_SOCKET", path.to_str().expect("valid UTF-8"))
        .env("WATCHDOG_USEC", "300000")
        .start();
    assert_eq!(next(), "READY=1\n");
    for _ in 0..3 {
        assert_eq!(next(), "WATCHDOG=1\nSTATUS=1 members alive, 0 suspected\n");
    }
    agent.signal(Signal::TERM);
    until("the agent reports its leave", || next() == "STOPPING=1\n");
    assert_eq!(agent.expect_end(), Some(0));
}

#[test]
fn log_has_priorities_instead_of_timestamps_only_if_it_goes_to_the_journal() {
    let loopback = Loopback::new();
    for (inode_offset, start) in [(0, "<4>chisme"), (1, "2")] {
        let dir = temp_dir();
        let path = dir.path().join("log");
        let log = File::create(&path).expect("create the file");
        let file = log.metadata().expect("the file exists");
        let mut command = Command::new(CHISME);
        clean(&mut command).args(["agent", "--sname", "n1", "--connect", "none"]);
        command.args(["--bind", &loopback.at(1)]).env("CHISME_RUNTIME_DIR", dir.path());
        command.env("CHISME_COOKIE", "a weak cookie, which causes a warning");
        command.env("JOURNAL_STREAM", format!("{}:{}", file.dev(), file.ino() + inode_offset));
        let _agent = Program::start_with_stderr(&mut command, log.into());
        until(&format!("the warning begins with {start}"), || {
            let log = fs::read_to_string(&path).expect("read the file");
            log.lines().any(|line| line.starts_with(start) && line.contains("was not generated"))
        });
    }
}
