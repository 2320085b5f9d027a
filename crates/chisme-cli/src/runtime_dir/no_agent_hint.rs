//! Builds the "no agent is running" error, with a hint if an agent uses another runtime directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::getuid;

use super::location::{self, SYSTEM_DIR};
use crate::process::home_dir::tilde;
use crate::process::os;

pub(super) fn no_agent_message(path: &Path) -> String {
    let nobody = format!("no agent is running (looked in {})", tilde(path));
    let plain = format!("{nobody}; start one with `chisme agent`");
    if path != location::existing_default().unwrap_or_else(location::preferred) {
        return plain;
    }
    // Other users' runtime directories are private, so look for their agents in the kernel's socket
    // table, which anyone can read.
    let sockets = os::unix_socket_table();
    let Some((user, dir)) = agent_elsewhere(&sockets, path) else { return plain };
    // Verify the owner because anyone can create a directory named after another user's ID.
    if dir != SYSTEM_DIR && fs::symlink_metadata(dir).is_ok_and(|found| found.uid() != user) {
        return plain;
    }
    if dir == SYSTEM_DIR && !getuid().is_root() {
        return format!(
            "{nobody}, and only root can use the system's agent: use sudo, as in `sudo chisme members`. For `chisme run`, see the guide \"Run under systemd\""
        );
    }
    let (whose, sudo) = match user {
        _ if user == getuid().as_raw() => ("this user".to_owned(), String::new()),
        0 => ("root".to_owned(), "sudo ".to_owned()),
        _ => (format!("user {user}"), format!("sudo -u '#{user}' ")),
    };
    format!(
        "{nobody}; {whose} runs one elsewhere: query it with `{sudo}chisme --runtime-dir {dir} members`, or start another with `chisme agent`"
    )
}

/// Finds an agent in a default runtime directory other than `path`, and returns its user ID and
/// directory. `sockets` is the contents of `/proc/net/unix`.
pub(super) fn agent_elsewhere<'a>(sockets: &'a str, path: &Path) -> Option<(u32, &'a str)> {
    for line in sockets.lines() {
        let Some(start) = line.find('/') else { continue };
        let Some((dir, name)) = line[start..].rsplit_once('/') else { continue };
        if !name.ends_with(".sock") || Path::new(dir) == path {
            continue;
        }
        if let Some(user) = user_of(dir) {
            return Some((user, dir));
        }
    }
    None
}

/// Returns the ID of the user whose default runtime directory is `dir`. For the system directory,
/// returns root's ID, because root can always query the agent there.
fn user_of(dir: &str) -> Option<u32> {
    if dir == SYSTEM_DIR {
        return Some(0);
    }
    if let Some(name) = dir.strip_prefix("/tmp/") {
        return location::user_in_name(name);
    }
    dir.strip_prefix("/run/user/")?.strip_suffix("/chisme")?.parse().ok()
}
