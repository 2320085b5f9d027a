//! Finds installed programs, and raises the test process's resource limits.

use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Returns the path of the first of `names` that is installed.
///
/// # Panics
/// If none is installed.
#[track_caller]
pub(crate) fn find_program(names: &[&str]) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    // Also search the sbin directories, which are not on every user's `PATH`.
    folders.extend(["/usr/sbin", "/sbin"].map(PathBuf::from));
    for name in names {
        for folder in &folders {
            let file = folder.join(name);
            if file.is_file() {
                return file;
            }
        }
    }
    panic!("this test needs {}, which is not installed", names.join(" or "));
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
