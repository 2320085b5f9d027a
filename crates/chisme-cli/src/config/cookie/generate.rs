//! Generates strong cookies for `chisme cookie`, and warns about weak ones.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use chisme_terminal::{UsageError, system};
use rand::TryRng;

use super::read::LoadedCookie;
use crate::process::home_dir::{home, no_home, tilde};

/// Returns a warning if `chisme cookie` could not have made the cookie.
pub(crate) fn weakness(found: &LoadedCookie) -> Option<String> {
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

/// Creates a file with 64 random hexadecimal digits and mode 0400. Without `output`, the file is
/// `~/.chisme.cookie`. Returns its path.
pub(crate) fn generate(output: Option<PathBuf>) -> anyhow::Result<PathBuf> {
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
