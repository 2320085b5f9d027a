//! `chisme watch`: the live view of members, services and events on a terminal.

use crate::harness::cli::CHISME;
use crate::harness::terminal::Terminal;
use crate::harness::{Loopback, Spec};

#[test]
fn terminal_shows_members_services_and_events() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let command = format!("exec {CHISME} watch");
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("n1@chisme.test (this node)");
    terminal.expect("ready");
    let n2 = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]).start_ready();
    terminal.expect("2 up");
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    terminal.expect("billing");
    terminal.press(b"\x03");
    assert_eq!(terminal.expect_end(), Some(130));
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("q to quit");
    terminal.press(b"q");
    assert_eq!(terminal.expect_end(), Some(0));
}
