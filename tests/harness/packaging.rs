//! Reads the files in `crates/chisme-cli/packaging`.

use std::path::{Path, PathBuf};

pub(crate) fn packaging(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(file)
}

/// Returns a `build.sh` command that packages the binary under test.
///
/// Generating third-party notices needs cargo-about, so their template stands in for them.
/// `.ci/nightly packaged` checks the real notices.
#[cfg(target_os = "linux")]
pub(crate) fn build_script() -> std::process::Command {
    let mut build = std::process::Command::new(packaging("build.sh"));
    build.env("BINARY", super::cli::CHISME).env("NOTICES", packaging("notices.hbs"));
    build
}

pub(crate) fn read(file: &str) -> String {
    std::fs::read_to_string(packaging(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}
