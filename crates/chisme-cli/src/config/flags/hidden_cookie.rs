//! Takes `--cookie` off the command line, which every user of the host can read, and keeps a
//! misplaced cookie out of usage errors.
//!
//! The program replaces itself with a copy that has the cookie in its environment instead, where
//! only its own user can read it. That copy treats the cookie as the flag that it was.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::process::os::own_executable;

/// Holds the flag's value. `CHISME_COOKIE` would not do, because messages name a cookie's source.
pub(super) const VARIABLE: &str = "_CHISME_COOKIE_FLAG";

const FLAG: &str = "--cookie";
const FLAG_WITH_VALUE: &str = "--cookie=";

/// Takes the valid arguments of `chisme agent` or `chisme check`, and returns them with the
/// cookie that an earlier call has hidden. If they have a cookie to hide, this returns only errors.
pub(crate) fn hide_cookie(mut argv: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    if let Some(cookie) = remove_flag(&mut argv) {
        let program = own_executable().unwrap_or_else(|_| argv[0].clone().into());
        let error =
            Command::new(program).arg0(&argv[0]).args(&argv[1..]).env(VARIABLE, cookie).exec();
        return Err(error).context("cannot hide --cookie from other users, so use --cookie-file");
    }
    if let Some(cookie) = env::var_os(VARIABLE) {
        let mut flag = OsString::from(FLAG_WITH_VALUE);
        flag.push(cookie);
        let end_of_flags = argv.iter().position(|word| word == "--").unwrap_or(argv.len());
        argv.insert(end_of_flags, flag);
    }
    Ok(argv)
}

/// Removes the flag, and returns its value.
fn remove_flag(argv: &mut Vec<OsString>) -> Option<OsString> {
    for (position, word) in argv.iter().enumerate() {
        if word == FLAG {
            return argv.drain(position..position + 2).next_back();
        }
        if let Some(cookie) = word.to_string_lossy().strip_prefix(FLAG_WITH_VALUE) {
            let cookie = OsString::from(cookie);
            argv.remove(position);
            return Some(cookie);
        }
    }
    None
}

/// Hides the argument that an error quotes, if it may be a cookie.
pub(super) fn redact(mut error: clap::Error, argv: &[OsString]) -> clap::Error {
    let has_flag = argv.iter().any(|word| {
        word.to_string_lossy().split(['=', ' ']).next().is_some_and(|name| name == FLAG)
    });
    let is_stray = has_flag && error.kind() == ErrorKind::UnknownArgument;
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue] {
        let Some(ContextValue::String(quoted)) = error.get(kind) else { continue };
        let is_flag_name = quoted.starts_with('-') && !quoted.contains(' ');
        let has_key = quoted.split(|c: char| !c.is_ascii_hexdigit()).any(|word| word.len() == 64);
        if has_key || (is_stray && !is_flag_name) {
            error.insert(kind, ContextValue::String("(hidden, as it may be a cookie)".to_owned()));
            // The tip would quote the argument again.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}
