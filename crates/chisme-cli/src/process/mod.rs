pub(crate) mod home_dir;
pub(crate) mod interrupt;
pub(crate) mod linux_events;
pub(crate) mod panics;
pub(crate) mod pid1;
pub(crate) mod signals;
pub(crate) mod supervisor;
pub(crate) mod systemd;
