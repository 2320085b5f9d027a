//! Finds the cookie of an agent, and creates strong cookies. No error or log line shows a cookie.

use std::fmt;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use chisme::Cookie;
use chisme_terminal::{UsageError, system};
use rand::TryRng;
use rustix::fs::OFlags;
use serde::Serialize;
use serde::de::{self, Deserialize, Visitor};
use zeroize::Zeroize;

use crate::process::home_dir::{home, no_home, tilde};

/// The maximum size of a cookie file in bytes: the longest cookie and a line ending.
const MAX_COOKIE_FILE_BYTES: u64 = 1024 + 2;

/// The permission bits of all users except the owner.
const OTHERS: u32 = 0o077;

/// Those of users who are neither the owner nor in the group of the file.
const EVERYBODY: u32 = 0o007;

/// A cookie as the user wrote it. Its `Debug` output hides the text.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CookieText(pub(crate) String);

/// The places where a cookie may be, in order of priority.
#[derive(Clone, Debug, Default)]
pub(crate) struct CookieSources {
    /// A cookie given as text: its origin, such as "--cookie", and the text.
    pub(crate) text: Option<(String, CookieText)>,
    /// A cookie file named by the user: its origin and its path.
    pub(crate) file: Option<(String, PathBuf)>,
}

/// A cookie and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The cookie.
    pub(crate) cookie: Cookie,
    /// The origin for messages: "--cookie" or "cookie file ~/.chisme.cookie".
    pub(crate) origin: String,
}

impl CookieSources {
    /// Returns the cookie from the first place that has one. Reads the files again at each call.
    ///
    /// # Errors
    /// If there is no cookie, or the first one found is empty, too long or readable by others. In
    /// that case later places are not tried.
    pub(crate) fn find(&self) -> Result<Found, UsageError> {
        if let Some((origin, text)) = &self.text {
            return checked(&text.0, origin.clone());
        }
        if let Some((origin, path)) = &self.file {
            let what = name_of(path);
            let text = read_file(&what, path)
                .map_err(|problem| UsageError::new(format!("{problem} (asked for by {origin})")))?;
            return checked(&text.0, what);
        }
        for path in default_files() {
            if path.symlink_metadata().is_ok() {
                let what = format!("cookie file {}", tilde(&path));
                return checked(&read_file(&what, &path)?.0, what);
            }
        }
        if home().is_none() {
            return Err(UsageError::new(format!(
                "no cookie: {}, so run `chisme cookie --output FILE`, and name that file by --cookie-file; or set CHISME_COOKIE",
                no_home()
            )));
        }
        Err(UsageError::new(
            "no cookie: run `chisme cookie` to make ~/.chisme.cookie, and give every node the same \
             one; or name a file by --cookie-file, or set CHISME_COOKIE",
        ))
    }
}

/// Reads a cookie file.
pub(crate) fn from_file(path: &Path) -> Result<Found, UsageError> {
    let name = name_of(path);
    checked(&read_file(&name, path)?.0, name)
}

/// Returns how messages name a cookie file. A name without a file may be the cookie itself, given to the wrong flag, and
/// must not get into a log.
fn name_of(path: &Path) -> String {
    if path.exists() || is_in_folder(path) {
        return format!("cookie file {}", path.display());
    }
    "cookie file (its name is not shown, because it may be a cookie)".to_owned()
}

/// Returns whether a path names a folder that may exist: `/etc/x` and `folder/x`, but not `/x` or `x`.
fn is_in_folder(path: &Path) -> bool {
    let Some(folder) = path.parent() else { return false };
    if folder.parent().is_none() {
        return false;
    }
    path.is_absolute() || folder.exists()
}

/// Reads a new cookie from a file, or from the standard input if the path is `-`. Returns its text, too, which other agents
/// get.
pub(crate) fn new_from(path: &Path) -> Result<(Found, CookieText), UsageError> {
    if path != Path::new("-") {
        let name = name_of(path);
        let text = read_file(&name, path)?;
        return Ok((checked(&text.0, name)?, text));
    }
    let name = "cookie on the standard input".to_owned();
    let text = read_text(&name, std::io::stdin())?;
    Ok((checked(&text.0, name)?, text))
}

impl CookieSources {
    /// Returns the file in which a new cookie can be saved: the one from which it comes, if this process may replace it.
    pub(crate) fn writable_file(&self) -> Option<PathBuf> {
        if self.file.is_none() && !default_files().first()?.exists() {
            // The cookie comes from ~/.erlang.cookie, which other programs use, too.
            return None;
        }
        let path = self.used_file()?;
        rustix::fs::access(path.parent()?, rustix::fs::Access::WRITE_OK).ok()?;
        Some(path)
    }

    /// Returns the file from which the cookie comes, if it comes from one.
    pub(crate) fn used_file(&self) -> Option<PathBuf> {
        if self.text.is_some() {
            return None;
        }
        let path = match &self.file {
            Some((_, path)) => path.clone(),
            None => default_files().into_iter().find(|path| path.exists())?,
        };
        // It may be a link, and its target is what has to change.
        path.canonicalize().ok()
    }
}

/// Replaces a cookie file at once, so that a reader finds the old cookie or the new one.
pub(crate) fn replace(path: &Path, cookie: &Cookie) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}", std::process::id()));
    let new = path.with_file_name(name);
    // A process with this id may have died here. Nobody else may have made the file.
    _ = std::fs::remove_file(&new);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    let written = write_new(path, &mut file, cookie).and_then(|()| std::fs::rename(&new, path));
    if written.is_err() {
        _ = std::fs::remove_file(&new);
    }
    written
}

/// Writes the file that will replace the one at `path`.
fn write_new(path: &Path, file: &mut File, cookie: &Cookie) -> std::io::Result<()> {
    keep_owner(path, file)?;
    file.write_all(cookie.expose_secret())?;
    file.write_all(b"\n")?;
    file.sync_all()
}

/// Gives a new file the owner and the mode of the one that it replaces, if this process may do that.
fn keep_owner(old: &Path, new: &File) -> std::io::Result<()> {
    let old = std::fs::metadata(old)?;
    let own = new.metadata()?;
    let has_same_owner = old.uid() == own.uid() && old.gid() == own.gid();
    if !has_same_owner && fchown(new, Some(old.uid()), Some(old.gid())).is_err() {
        // With the mode of the old file, other users could perhaps read this one.
        return Ok(());
    }
    new.set_permissions(old.permissions())
}

/// Returns a warning if `chisme cookie` could not have made the cookie.
pub(crate) fn weakness(found: &Found) -> Option<String> {
    // `chisme cookie` writes lower case.
    let has_capitals = found.cookie.expose_secret().iter().any(u8::is_ascii_uppercase);
    if !found.cookie.is_weak() && !has_capitals {
        return None;
    }
    Some(format!(
        "the cookie ({}) was not made by `chisme cookie` (64 random hexadecimal digits). A \
         password or an Erlang cookie can be guessed offline from one recorded datagram: make a \
         new cookie with `chisme cookie`",
        found.origin
    ))
}

/// Returns an error if anybody except the owner can read or change a file, and the user of this process could change that.
/// The error starts with `what`.
pub(crate) fn check_private(
    what: &str,
    path: &Path,
    metadata: &Metadata,
) -> Result<(), UsageError> {
    let mode = metadata.mode() & 0o7777;
    if mode & OTHERS == 0 {
        return Ok(());
    }
    let user = rustix::process::geteuid();
    let is_ours = user.is_root() || metadata.uid() == user.as_raw();
    let is_read_only = rustix::fs::statvfs(path)
        .is_ok_and(|system| system.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY));
    let may_others_write = mode & 0o022 != 0 && !is_read_only;
    if (!is_ours || is_read_only) && !may_others_write {
        // The secrets of Kubernetes and Docker are such files.
        if mode & EVERYBODY != 0 {
            tracing::warn!("{what} is readable by every user of this host (mode {mode:04o})");
        }
        return Ok(());
    }
    Err(UsageError::new(format!(
        "{what} is readable by others (mode {mode:04o}); chmod 600 {}",
        tilde(path)
    )))
}

/// Creates a file with 64 random hexadecimal digits and mode 0400. Without `output`, the file is
/// `~/.chisme.cookie`. Returns its path.
pub(crate) fn make(output: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let path = match (output, home()) {
        (Some(path), _) => path,
        (None, Some(home)) => home.join(".chisme.cookie"),
        (None, None) => {
            return Err(UsageError::new(format!("{}: give --output FILE", no_home())).into());
        }
    };
    let mut random = [0; 32];
    rand::rngs::SysRng
        .try_fill_bytes(&mut random)
        .map_err(|e| anyhow::anyhow!("the operating system gives no randomness: {e}"))?;
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(0o400).open(&path).map_err(
            |e| match e.kind() {
                std::io::ErrorKind::AlreadyExists => anyhow::anyhow!(
                    "{} exists and is not overwritten: nodes that use it would lose their cluster",
                    tilde(&path)
                ),
                _ => anyhow::anyhow!(
                    "cannot make {}: {}; name another place by --output FILE",
                    path.display(),
                    system(&e)
                ),
            },
        )?;
    let mut line: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    line.push('\n');
    if let Err(error) = file.write_all(line.as_bytes()).and_then(|()| file.sync_all()) {
        // Remove the incomplete file: it would be read as a valid cookie, and would block the next
        // attempt.
        _ = std::fs::remove_file(&path);
        anyhow::bail!("cannot write {}: {}", tilde(&path), system(&error));
    }
    Ok(path)
}

fn default_files() -> Vec<PathBuf> {
    let Some(home) = home() else { return Vec::new() };
    vec![home.join(".chisme.cookie"), home.join(".erlang.cookie")]
}

/// Reads the text of a cookie file. Errors start with `what`.
fn read_file(what: &str, path: &Path) -> Result<CookieText, UsageError> {
    // Opening a named pipe would block. With this flag it opens at once and is rejected below.
    let no_wait = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(no_wait).open(path);
    let file = file.map_err(|error| UsageError::new(format!("{what}: {}", system(&error))))?;
    // Check the opened file, not the path, which may lead to another file by now.
    let metadata =
        file.metadata().map_err(|error| UsageError::new(format!("{what}: {}", system(&error))))?;
    if !metadata.is_file() {
        return Err(UsageError::new(format!("{what} is not a file")));
    }
    check_private(what, path, &metadata)?;
    read_text(what, file)
}

/// Reads the text of a cookie up to the limit. Errors start with `what`.
fn read_text(what: &str, source: impl Read) -> Result<CookieText, UsageError> {
    let mut text = CookieText(String::with_capacity(2 * MAX_COOKIE_FILE_BYTES as usize));
    let read = source.take(MAX_COOKIE_FILE_BYTES + 1).read_to_string(&mut text.0);
    read.map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => UsageError::new(format!("{what} is not text (UTF-8)")),
        _ => UsageError::new(format!("{what}: {}", system(&error))),
    })?;
    // Some editors start a file with a byte-order mark. White space at the end of a cookie does not count.
    if text.0.starts_with('\u{feff}') {
        text.0.drain(..'\u{feff}'.len_utf8());
    }
    Ok(text)
}

fn checked(text: &str, origin: String) -> Result<Found, UsageError> {
    match Cookie::new(text) {
        Ok(cookie) => Ok(Found { cookie, origin }),
        Err(problem) => Err(UsageError::new(format!("{origin}: {problem}"))),
    }
}

impl Drop for CookieText {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for CookieText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieText(..)")
    }
}

impl std::str::FromStr for CookieText {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for CookieText {
    fn deserialize<D: de::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(CookieVisitor)
    }
}

/// Rejects values of other types itself, because serde's own errors would quote them, and they may
/// be a cookie.
struct CookieVisitor;

impl CookieVisitor {
    fn refuse<E: de::Error>() -> Result<CookieText, E> {
        Err(E::custom("`cookie` must be a string"))
    }
}

impl<'de> Visitor<'de> for CookieVisitor {
    type Value = CookieText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<CookieText, E> {
        Ok(CookieText(text.to_owned()))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<CookieText, E> {
        Self::refuse()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn cookie_file(dir: &Path, content: &str, mode: u32) -> PathBuf {
        let path = dir.join("cookie");
        std::fs::write(&path, content).expect("written");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("set");
        path
    }

    #[test]
    fn byte_order_mark_is_no_part_of_a_cookie() {
        let text = read_text("cookie", "\u{feff}of a bakery\n".as_bytes());
        assert!(text.is_ok_and(|text| text.0 == "of a bakery\n"));
    }

    fn find_in(path: PathBuf) -> Result<Found, UsageError> {
        CookieSources { text: None, file: Some(("--cookie-file".to_owned(), path)) }.find()
    }

    #[test]
    fn cookie_file_is_read_without_line_ending() {
        let dir = tempfile::tempdir().expect("made");
        for content in
            ["malla_secret", "malla_secret\n", "malla_secret\r\n", "\u{feff}malla_secret\n"]
        {
            let found = find_in(cookie_file(dir.path(), content, 0o600)).expect(content);
            assert_eq!(found.cookie, Cookie::new("malla_secret").expect("valid"));
        }
        let found = find_in(cookie_file(dir.path(), " two \n\n", 0o600)).expect("valid");
        assert_eq!(found.cookie, Cookie::new(" two").expect("valid"));
    }

    #[test]
    fn cookie_file_readable_by_others_is_rejected() {
        let dir = tempfile::tempdir().expect("made");
        for mode in [0o644, 0o640, 0o604, 0o622] {
            let path = cookie_file(dir.path(), "malla_secret", mode);
            let error = find_in(path.clone()).expect_err("refused").to_string();
            let fix = format!("(mode {mode:04o}); chmod 600 {}", path.display());
            assert!(error.contains(&fix), "{error}");
            assert!(!error.contains("malla_secret"), "{error}");
        }
    }

    #[test]
    fn empty_cookie_is_rejected() {
        let dir = tempfile::tempdir().expect("made");
        let error = find_in(cookie_file(dir.path(), "\n", 0o600)).expect_err("empty").to_string();
        assert!(error.contains("empty") && error.contains("chisme cookie"), "{error}");
        let text = Some(("CHISME_COOKIE".to_owned(), CookieText(String::new())));
        let error = CookieSources { text, file: None }.find().expect_err("empty").to_string();
        assert!(error.starts_with("CHISME_COOKIE: the cookie is empty"), "{error}");
    }

    #[test]
    fn cookie_text_precedes_file() {
        let text = Some(("--cookie".to_owned(), CookieText("from the flag".to_owned())));
        let file = Some(("--cookie-file".to_owned(), PathBuf::from("/nonexistent")));
        let found = CookieSources { text, file }.find().expect("found");
        assert_eq!(found.cookie, Cookie::new("from the flag").expect("valid"));
        assert_eq!(found.origin, "--cookie");
    }

    #[test]
    fn new_cookie_file_is_private_and_kept() {
        let dir = tempfile::tempdir().expect("made");
        let path = make(Some(dir.path().join("new"))).expect("made");
        assert_eq!(path.metadata().expect("there").mode() & 0o777, 0o400);
        let text = std::fs::read_to_string(&path).expect("readable");
        assert!(text.len() == 65 && text.trim_end().chars().all(|c| c.is_ascii_hexdigit()));
        let found = find_in(path.clone()).expect("valid");
        assert!(weakness(&found).is_none());
        let error = make(Some(path.clone())).expect_err("exists").to_string();
        assert!(error.contains("not overwritten"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).expect("readable"), text);
        let other = make(Some(dir.path().join("other"))).expect("made");
        assert_ne!(std::fs::read_to_string(other).expect("readable"), text);
    }

    #[test]
    fn short_cookie_gives_warning() {
        let dir = tempfile::tempdir().expect("made");
        let found = find_in(cookie_file(dir.path(), "malla_secret", 0o600)).expect("accepted");
        let warning = weakness(&found).expect("weak");
        assert!(warning.contains("chisme cookie") && !warning.contains("malla"), "{warning}");
    }
}
