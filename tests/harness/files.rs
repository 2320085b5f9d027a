//! Files that only their owner can read.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Atomically writes a file with mode 0600, creating its parent directory if needed.
pub(crate) fn write_private(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a file is in a directory"))
        .expect("the directory is ours");
    let new = path.with_extension("new");
    fs::write(&new, text).expect("the directory is ours");
    fs::set_permissions(&new, fs::Permissions::from_mode(0o600)).expect("the file is ours");
    fs::rename(new, path).expect("the directory is ours");
}
