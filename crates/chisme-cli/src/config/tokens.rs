//! Parses a token file and verifies client tokens. Tokens never appear in errors or logs.

use std::fs::OpenOptions;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use chisme_terminal::io_message;
use ring::digest::{Digest, SHA256, digest};
use rustix::fs::OFlags;
use subtle::{Choice, ConstantTimeEq};
use zeroize::Zeroizing;

use super::cookie::read::is_in_folder;

/// The minimum token length, which rules out placeholders such as `null` and `changeme`.
pub(crate) const MIN_TOKEN_CHARS: usize = 16;

/// The punctuation allowed in a bearer token (RFC 6750, section 2.1). This rules out unexpanded
/// templates such as `${CONSUL_HTTP_TOKEN}`.
const TOKEN_PUNCTUATION: &[u8] = b"-._~+/=";

/// The maximum token file size, enough for over 400 Consul tokens.
const MAX_TOKEN_FILE_BYTES: usize = 16 * 1024;

/// The permission bits that make a file world-readable or world-writable.
const WORLD_READ_WRITE_BITS: u32 = 0o006;

/// A parsed token file.
#[derive(Default)]
pub(crate) struct Tokens {
    /// The SHA-256 digest of each token. Digests are compared instead of tokens so that the time
    /// taken does not reveal a token's length.
    digests: Vec<Digest>,
    /// Problems with the file, as messages for the operator.
    pub(crate) problems: Vec<String>,
}

impl Tokens {
    /// Reads a token file. An unreadable file yields no tokens.
    pub(crate) fn read(path: &Path) -> Self {
        let (bytes, mode) = match read_file(path) {
            Ok(read) => read,
            Err(why) => return Self::unreadable(path, &why),
        };
        let name = name_of(path);
        let mut tokens = Self::parse(&name, &String::from_utf8_lossy(&bytes));
        if mode & WORLD_READ_WRITE_BITS != 0 {
            tokens.problems.push(format!(
                "{name} is open to every user on this host (mode {mode:04o}): run chmod o= on it"
            ));
        }
        tokens
    }

    /// Returns an empty token set for a file that could not be read. The reason, `why`, is recorded
    /// in `problems`.
    pub(crate) fn unreadable(path: &Path, why: &str) -> Self {
        let problem =
            format!("{}: {why}; all writes and subscriptions on --http are refused", name_of(path));
        Self { digests: Vec::new(), problems: vec![problem] }
    }

    /// Parses one token per line. An invalid line does not affect the other lines.
    fn parse(name: &str, text: &str) -> Self {
        let mut tokens = Self::default();
        let mut first_invalid = None;
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let line = line.trim();
            if is_token(line) {
                tokens.digests.push(digest(&SHA256, line.as_bytes()));
            } else if !line.is_empty() && !line.starts_with('#') {
                first_invalid.get_or_insert(number);
            }
        }
        if let Some(number) = first_invalid {
            tokens.problems.push(format!(
                "{name}: line {number} is ignored: a token needs at least {MIN_TOKEN_CHARS} letters, digits or -._~+/="
            ));
        }
        if tokens.digests.is_empty() {
            tokens.problems.push(format!(
                "{name} has no valid token, so all writes and subscriptions on --http are refused: generate one with `openssl rand -hex 32`"
            ));
        }
        tokens
    }

    /// Returns whether `token` is in the file. Compares against every token in constant time, to
    /// prevent timing attacks.
    pub(crate) fn contains(&self, token: &[u8]) -> bool {
        let presented = digest(&SHA256, token);
        let mut is_known = Choice::from(0);
        for known in &self.digests {
            is_known |= known.as_ref().ct_eq(presented.as_ref());
        }
        is_known.into()
    }
}

fn is_token(line: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || TOKEN_PUNCTUATION.contains(&byte);
    line.len() >= MIN_TOKEN_CHARS && line.bytes().all(is_allowed)
}

/// Returns the name to use for a token file in messages.
///
/// If `path` does not look like a path, it is hidden because the user may have passed the token
/// itself by mistake.
fn name_of(path: &Path) -> String {
    if path.exists() || is_in_folder(path) {
        return format!("token file {}", path.display());
    }
    "token file (name hidden because it may be a token)".to_owned()
}

/// Returns a file's contents and permission bits.
fn read_file(path: &Path) -> Result<(Zeroizing<Vec<u8>>, u32), String> {
    // Use `O_NONBLOCK` so that a named pipe is rejected below instead of blocking the open.
    let no_wait = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(no_wait).open(path);
    let file = file.map_err(|error| io_message(&error))?;
    let metadata = file.metadata().map_err(|error| io_message(&error))?;
    if !metadata.is_file() {
        return Err("it is not a file".to_owned());
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAX_TOKEN_FILE_BYTES + 1));
    let read = file.take(MAX_TOKEN_FILE_BYTES as u64 + 1).read_to_end(&mut bytes);
    if read.map_err(|error| io_message(&error))? > MAX_TOKEN_FILE_BYTES {
        return Err(format!("it has more than {MAX_TOKEN_FILE_BYTES} bytes"));
    }
    Ok((bytes, metadata.mode() & 0o7777))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_and_comments_are_not_tokens() {
        let consul = "b1gs33cr-3t00-4a0b-8c1d-0123456789ab";
        let others = [
            "null",
            "<no value>",
            "${CONSUL_HTTP_TOKEN}",
            "#for-the-billing-team",
            "123456789012345",
            "",
        ];
        let tokens = Tokens::parse("file", &format!("\u{feff}{consul} \r\n{}", others.join("\n")));
        assert!(tokens.contains(consul.as_bytes()));
        assert!(!tokens.contains(&consul.as_bytes()[..20]));
        for other in others {
            assert!(!tokens.contains(other.as_bytes()), "{other}");
        }
        assert_eq!(tokens.problems.len(), 1);
        assert!(tokens.problems[0].starts_with("file: line 2 is ignored"));
    }
}
