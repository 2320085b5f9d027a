//! Process management: signals, child processes, panics, disk syncs and service managers.

pub(crate) mod deadline;
pub(crate) mod disk;
pub(crate) mod home_dir;
pub(crate) mod orphans;
pub(crate) mod os;
pub(crate) mod panics;
pub(crate) mod pid1;
pub(crate) mod signals;
pub(crate) mod supervisor;
pub(crate) mod systemd;
