//! Keeps the cookie out of core dumps.

/// Prevents core dumps, which would contain the cookie. Other processes of the same user cannot read the memory either.
pub(crate) fn disable_core_dumps() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior};
        set_dumpable_behavior(DumpableBehavior::NotDumpable).expect("Linux accepts this value");
    }
}
