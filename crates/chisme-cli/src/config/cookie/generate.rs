//! Generates strong cookies for `chisme cookie`.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use chisme_terminal::{UsageError, io_message};
use rand::TryRng;

use crate::process::home_dir::{home, no_home, tilde};

/// Returns 64 random hexadecimal digits and a newline.
pub(crate) fn random_line() -> anyhow::Result<String> {
    let mut random = [0; 32];
    rand::rngs::SysRng
        .try_fill_bytes(&mut random)
        .map_err(|e| anyhow::anyhow!("cannot get random bytes from the operating system: {e}"))?;
    Ok(data_encoding::HEXLOWER.encode(&random) + "\n")
}

/// Writes 64 random hexadecimal digits to a new file with mode 0400, and returns the file's path.
/// `output` defaults to `~/.chisme.cookie`.
pub(crate) fn generate(output: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let path = match (output, home()) {
        (Some(path), _) if path.as_os_str() == "-" => {
            return Err(UsageError::new("to write a new cookie to stdout, use --print").into());
        }
        (Some(path), _) => path,
        (None, Some(home)) => home.join(".chisme.cookie"),
        (None, None) => {
            return Err(UsageError::new(format!("{}: use --output FILE", no_home())).into());
        }
    };
    let line = random_line()?;
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(0o400).open(&path).map_err(
            |e| match e.kind() {
                std::io::ErrorKind::AlreadyExists => anyhow::anyhow!(
                    "{} already exists and was not overwritten: nodes that use it would be locked out of their cluster",
                    tilde(&path)
                ),
                _ => anyhow::anyhow!(
                    "cannot create {}: {}; choose another path with --output FILE",
                    path.display(),
                    io_message(&e)
                ),
            },
        )?;
    if let Err(error) = file.write_all(line.as_bytes()).and_then(|()| file.sync_all()) {
        // Remove the incomplete file. Otherwise it could be read as a valid cookie, and a retry
        // would fail because the file already exists.
        _ = std::fs::remove_file(&path);
        anyhow::bail!("cannot write {}: {}", tilde(&path), io_message(&error));
    }
    Ok(path)
}
