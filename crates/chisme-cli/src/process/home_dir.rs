//! Finds the user's home directory and abbreviates it in printed paths.

use std::path::{Path, PathBuf};

/// Formats `path`, abbreviating the home directory as `~`.
pub(crate) fn tilde(path: &Path) -> String {
    match home().and_then(|home| path.strip_prefix(home).ok().map(Path::to_owned)) {
        Some(rest) => format!("~/{}", rest.display()),
        None => path.display().to_string(),
    }
}

/// Returns the user's home directory, if it exists.
pub(crate) fn home() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| home.is_absolute() && home.is_dir())
}

/// Explains why [`home`] returned `None`.
pub(crate) fn no_home() -> String {
    match std::env::home_dir() {
        Some(home) => format!("the home directory {} does not exist", home.display()),
        None => "this user has no home directory".to_owned(),
    }
}
