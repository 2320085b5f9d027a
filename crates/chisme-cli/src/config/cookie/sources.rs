//! Chooses where the cookie comes from: a flag, a named file or the default file.

use std::path::{Path, PathBuf};

use chisme_terminal::UsageError;

use super::read::{LoadedCookie, checked, from_file, read_file};
use crate::api::cookie_text::CookieText;
use crate::process::home_dir::{home, no_home, tilde};
use crate::process::os::mount_of;

/// The configured cookie sources, in order of precedence.
#[derive(Clone, Debug, Default)]
pub(crate) struct CookieSources {
    /// A cookie given as text: its origin, such as "--cookie", and the text.
    pub(crate) text: Option<(String, CookieText)>,
    /// A cookie file named by the user: its origin and its path.
    pub(crate) file: Option<(String, PathBuf)>,
}

impl CookieSources {
    /// Loads the cookie from the first available source. Files are re-read on every call.
    ///
    /// # Errors
    /// Fails if there is no cookie, or if the first one found is invalid or readable by others.
    /// There is no fallback to later sources.
    pub(crate) fn find(&self) -> Result<LoadedCookie, UsageError> {
        if let Some((origin, text)) = &self.text {
            return from_text(&text.0, origin);
        }
        if let Some((origin, path)) = &self.file {
            return from_file(path)
                .map_err(|problem| UsageError::new(format!("{problem} (set by {origin})")));
        }
        let Some(path) = default_file() else {
            return Err(UsageError::new(format!(
                "no cookie: {}, so run `chisme cookie --output FILE` and pass that file with --cookie-file, or set CHISME_COOKIE",
                no_home()
            )));
        };
        if path.symlink_metadata().is_ok() {
            return read_file(&format!("cookie file {}", tilde(&path)), &path);
        }
        Err(UsageError::new(
            "no cookie: run `chisme cookie` to create ~/.chisme.cookie and copy it to every node, \
             pass a file with --cookie-file, or set CHISME_COOKIE",
        ))
    }
}

impl CookieSources {
    /// Returns the cookie file in use, if this process may replace it with a rotated cookie.
    pub(crate) fn writable_file(&self) -> Option<PathBuf> {
        let path = self.used_file()?;
        if path.ends_with(".erlang.cookie") {
            // A new cookie there would lock out the user's Erlang nodes.
            return None;
        }
        let folder = path.parent()?;
        rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).ok()?;
        // A file that is mounted by itself, as Docker does it, cannot be renamed over.
        (mount_of(&path) == mount_of(folder)).then_some(path)
    }

    /// Returns the canonical path of the cookie file in use, if any.
    pub(crate) fn used_file(&self) -> Option<PathBuf> {
        // Resolve symlinks so that saving a cookie replaces the target rather than the link.
        self.named_file()?.canonicalize().ok()
    }

    /// Like [`used_file`](Self::used_file), but does not follow links.
    pub(crate) fn named_file(&self) -> Option<PathBuf> {
        if self.text.is_some() {
            return None;
        }
        match &self.file {
            Some((_, path)) => Some(path.clone()),
            None => default_file(),
        }
    }
}

fn from_text(text: &str, origin: &str) -> Result<LoadedCookie, UsageError> {
    // The library refuses what looks like a path, but cannot know that `cookie.txt` is one.
    if Path::new(text.trim()).is_file() {
        return Err(UsageError::new(format!(
            "{origin} is the path of a file, which strangers can guess: to read the cookie from that file, use --cookie-file or CHISME_COOKIE_FILE"
        )));
    }
    checked(text, origin)
}

fn default_file() -> Option<PathBuf> {
    Some(home()?.join(".chisme.cookie"))
}
