//! Reads facts about this process from `/proc`.

use std::fs;

use rustix::process::{Pid, Signal};

/// Returns the process group of this process. None if it belongs to another PID namespace: `getpgrp` of rustix does not allow
/// for that.
pub(super) fn process_group() -> Option<Pid> {
    id_in_stat(2)
}

/// Returns the leader of the session of this process. None if it belongs to another PID namespace.
pub(crate) fn session_leader() -> Option<Pid> {
    id_in_stat(3)
}

/// Returns a process id from `/proc/self/stat`. `field` counts from the one after the program name.
fn id_in_stat(field: usize) -> Option<Pid> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program stands in brackets, and may contain anything.
    let (_, after_name) = stat.rsplit_once(')')?;
    let id = after_name.split_whitespace().nth(field)?;
    Pid::from_raw(id.parse().ok()?)
}

/// Returns whether this process ignores SIGHUP, as `nohup` arranges it.
pub(crate) fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    ignored >> (Signal::HUP.as_raw() - 1) & 1 == 1
}

/// Returns the children of this process, as far as the kernel tells.
pub(super) fn children() -> Vec<Pid> {
    let mut children = Vec::new();
    for task in fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let list = fs::read_to_string(task.path().join("children")).unwrap_or_default();
        let ids = list.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
        children.extend(ids);
    }
    children
}
