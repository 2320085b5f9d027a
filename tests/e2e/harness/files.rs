//! Creates private files and directories, and reads the files in `crates/chisme-cli/packaging`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// Creates a temporary directory that an agent accepts as its runtime directory, whatever the umask
/// is. Ignores `TMPDIR`, which may be too long for a socket path.
pub(crate) fn temp_dir() -> TempDir {
    tempfile::Builder::new()
        .prefix("chisme")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in("/tmp")
        .expect("create a temporary directory")
}

/// Atomically writes a file with mode 0600, creating its parent directory if needed.
pub(crate) fn write_private(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a file is in a directory"))
        .expect("create the directory");
    let new = path.with_extension("new");
    fs::write(&new, text).expect("write the file");
    fs::set_permissions(&new, fs::Permissions::from_mode(0o600)).expect("set permissions");
    fs::rename(new, path).expect("rename the file");
}

pub(crate) fn packaging(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(file)
}

/// Returns a `build.sh` command that packages the binary under test.
///
/// Generating the third-party notices requires cargo-about, so the package contains the raw
/// template instead. `.ci/nightly packaged` checks the real notices.
#[cfg(target_os = "linux")]
pub(crate) fn build_script() -> std::process::Command {
    let mut build = std::process::Command::new(packaging("build.sh"));
    build.env("BINARY", super::cli::CHISME).env("NOTICES", packaging("notices.hbs"));
    build
}

pub(crate) fn read(file: &str) -> String {
    std::fs::read_to_string(packaging(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}
