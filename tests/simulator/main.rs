//! End-to-end tests of the program `chisme-sim`, on the terminal and in a real browser.
//!
//! Tests of the playground need Chromium. Where it is missing, they print that they are skipped. With
//! `CHISME_REQUIRE_NETNS=1` they fail instead.

/// What these tests share with those of `chisme`, which use more of it.
#[allow(dead_code)]
#[path = "../harness"]
mod harness {
    #[cfg(unix)]
    pub(crate) mod browser;
    #[cfg(unix)]
    pub(crate) mod needs;
    #[cfg(unix)]
    pub(crate) mod program;
    pub(crate) mod run;
    pub(crate) mod turn;
    pub(crate) mod wait;
}

mod fixtures;
#[cfg(target_os = "linux")]
mod linux;
mod list;
mod replay;
mod run;
mod scenario_lookup;
mod swarm;
#[cfg(unix)]
mod unix;

/// Returns the path of the program under test. It uses all processors, so this waits for the turn of the test.
fn chisme_sim() -> &'static str {
    harness::turn::take();
    env!("CARGO_BIN_EXE_chisme-sim")
}
