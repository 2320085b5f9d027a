//! Everything that differs between Linux and other Unix systems. No other module in this crate has
//! OS-specific `cfg`s.
//!
//! `linux` and `portable` have the same items. `--cfg chisme_portable` selects `portable` on Linux,
//! so that tests can run the code that macOS uses.

#[cfg(not(unix))]
compile_error!(
    "the chisme agent needs Linux or macOS; on Windows, use WSL or embed the crate `chisme`"
);

#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), chisme_portable))]
mod portable;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod sock_diag;

#[cfg(all(target_os = "linux", not(chisme_portable)))]
use linux as system;
#[cfg(any(not(target_os = "linux"), chisme_portable))]
use portable as system;

pub(crate) use system::{
    DirWatch, MAX_LOOPBACK_DATAGRAM, adopt_orphans, disable_core_dumps, ignores_hangup,
    is_from_terminal, kill_trees, limit_unsent_bytes, listening_sockets, may_be_from, mount_of,
    orphans, own_executable, process_group, session_leader_exit, set_program_group,
    signal_on_parent_exit, unix_socket_table, without_user_timeout,
};
