//! End-to-end tests of `chisme-sim`, on the command line and in a real browser.

/// Helpers shared with the `chisme` end-to-end tests. Only some of them are used here.
#[allow(dead_code)]
#[path = "../harness"]
mod harness {
    #[cfg(unix)]
    pub(crate) mod browser;
    pub(crate) mod cpu_lock;
    #[cfg(unix)]
    pub(crate) mod program;
    pub(crate) mod run;
    #[cfg(unix)]
    pub(crate) mod system;
    pub(crate) mod wait;
}

#[cfg(unix)]
mod browser;
mod fixtures;
mod guide;
#[cfg(target_os = "linux")]
mod linux;
mod list;
mod replay;
mod run;
mod scenario_lookup;
mod swarm;

/// Returns the path of the binary under test. The simulator uses every core, so this first waits
/// for other CPU-heavy tests to finish.
fn chisme_sim() -> &'static str {
    harness::cpu_lock::acquire();
    env!("CARGO_BIN_EXE_chisme-sim")
}
