//! Checks test prerequisites. A test that cannot run is skipped with a message, or fails if
//! `CHISME_REQUIRE_NETNS=1` is set, as it is in CI.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Returns whether this test can create network namespaces and filter their traffic.
pub(crate) fn namespaces() -> bool {
    let mut missing = Vec::new();
    for tool in ["ip", "nft", "dnsmasq"] {
        if find(tool).is_none() {
            missing.push(format!("`{tool}` is not installed"));
        }
    }
    if !is_root() {
        missing.push("not running as root".to_owned());
    }
    if missing.is_empty() {
        return true;
    }
    cannot_run(&missing.join(", "));
    false
}

/// Returns the path of a tool that this test needs, if it is installed.
pub(crate) fn tool(name: &str) -> Option<PathBuf> {
    let found = find(name);
    if found.is_none() {
        cannot_run(&format!("`{name}` is not installed"));
    }
    found
}

/// Returns the path of `python3`, if it is version 3.`minor` or later.
pub(crate) fn python(minor: u8) -> Option<PathBuf> {
    let python = tool("python3")?;
    if !succeeds(
        "python3",
        &["-c", &format!("import sys; assert sys.version_info >= (3, {minor})")],
    ) {
        cannot_run(&format!("`python3` is older than 3.{minor}"));
        return None;
    }
    Some(python)
}

/// Raises the open file limit and returns whether it allows at least `count` files.
pub(crate) fn open_files(count: u64) -> bool {
    raise_open_files();
    if getrlimit(Resource::Nofile).current.is_some_and(|limit| limit < count) {
        cannot_run(&format!("the hard limit of open files is below {count}"));
        return false;
    }
    true
}

/// Raises the open file limit. The macOS default of 256 is too low for parallel tests.
pub(crate) fn raise_open_files() {
    /// macOS may reject a higher soft limit, even if the hard limit is unlimited.
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX);
    if current.is_some_and(|current| current < wanted) {
        let limit = Rlimit { current: Some(wanted), maximum };
        setrlimit(Resource::Nofile, limit).expect("set the limit");
    }
}

/// Returns the path to Chromium or Chrome. Calls `cannot_run` if neither is installed.
pub(crate) fn chromium() -> Option<PathBuf> {
    let found = ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(find);
    if found.is_none() {
        cannot_run("`chromium` is not installed");
    }
    found
}

/// Returns the Docker Compose command, if Docker is running and this process is root.
///
/// If Docker is missing, the test is skipped even in CI, where Docker cannot be installed.
pub(crate) fn compose() -> Option<Command> {
    if is_root() && succeeds("docker", &["info"]) {
        if succeeds("docker", &["compose", "version"]) {
            let mut command = Command::new("docker");
            command.arg("compose");
            return Some(command);
        }
        if succeeds("docker-compose", &["version"]) {
            return Some(Command::new("docker-compose"));
        }
    }
    say_skipped("this needs root, and a running Docker engine with Compose");
    None
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let run = Command::new(program).args(arguments).output();
    run.is_ok_and(|run| run.status.success())
}

/// Returns the path of libfaketime, if it is installed.
pub(crate) fn faketime() -> Option<PathBuf> {
    let multiarch = format!("{}-linux-gnu", std::env::consts::ARCH);
    for lib in ["/usr/lib", "/usr/lib64", "/usr/local/lib"] {
        for folder in [PathBuf::from(lib), Path::new(lib).join(&multiarch)] {
            let library = folder.join("faketime/libfaketime.so.1");
            if library.exists() {
                return Some(library);
            }
        }
    }
    cannot_run("`libfaketime` is not installed");
    None
}

/// Returns the path of an executable.
fn find(tool: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    // Also search the sbin directories, which are not on every user's `PATH`.
    folders.extend(["/usr/sbin", "/sbin"].map(PathBuf::from));
    for folder in folders {
        let file = folder.join(tool);
        if file.is_file() {
            return Some(file);
        }
    }
    None
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Reports that the current test is skipped because of a missing prerequisite.
///
/// # Panics
/// If `CHISME_REQUIRE_NETNS=1` is set, as it is in CI.
fn cannot_run(reasons: &str) {
    assert!(
        std::env::var_os("CHISME_REQUIRE_NETNS").is_none_or(|value| value != "1"),
        "CHISME_REQUIRE_NETNS=1, but this test cannot run here: {reasons}"
    );
    say_skipped(reasons);
}

/// Prints that the current test is skipped, and why.
pub(crate) fn say_skipped(reasons: &str) {
    say(&format!("SKIPPED {}: {reasons}", std::thread::current().name().unwrap_or("?")));
}

/// Prints a line through a child process, to bypass libtest's output capture.
pub(crate) fn say(line: &str) {
    let shown = Command::new("sh").args(["-c", r#"printf '%s\n' "$0" >&2"#, line]).status();
    if !shown.is_ok_and(|status| status.success()) {
        eprintln!("{line}");
    }
}
