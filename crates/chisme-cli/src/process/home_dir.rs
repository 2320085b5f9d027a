//! The home directory of the user, and how paths in it are printed.

use std::path::{Path, PathBuf};

/// Returns `path` with the home directory written as `~`.
pub(crate) fn tilde(path: &Path) -> String {
    match home().and_then(|home| path.strip_prefix(home).ok().map(Path::to_owned)) {
        Some(rest) => format!("~/{}", rest.display()),
        None => path.display().to_string(),
    }
}

/// Returns the home directory of the user, if there is one.
pub(crate) fn home() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| home.is_absolute() && home.is_dir())
}

/// Describes why [`home`] returns none.
pub(crate) fn no_home() -> String {
    match std::env::home_dir() {
        Some(home) => format!("the home directory {} does not exist", home.display()),
        None => "this user has no home directory".to_owned(),
    }
}
