//! Member flags, sent in each of the member's datagrams and in updates about it.

use std::time::Duration;

/// The uptime after which a process counts as established rather than newly joined.
pub(crate) const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);

/// The flags of a member. See protocol.md, "Encoding".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// Whether the member has published a record. If not, there is no record to wait for.
    pub(crate) has_record: bool,
    /// Whether the member accepts lifeline connections. If not, its TCP port may belong to another
    /// program.
    pub(crate) accepts_lifelines: bool,
    /// Whether the process is known to have run for over [`ESTABLISHED_AFTER`]. Each node measures
    /// that with its monotonic clock, so clock skew has no effect.
    pub(crate) is_established: bool,
}

impl Flags {
    pub(crate) const fn to_u8(self) -> u8 {
        self.has_record as u8
            | (self.accepts_lifelines as u8) << 1
            | (self.is_established as u8) << 2
    }

    /// Decodes the flags, ignoring unknown bits.
    pub(crate) const fn from_u8(bits: u8) -> Self {
        Self {
            has_record: bits & 1 != 0,
            accepts_lifelines: bits & 2 != 0,
            is_established: bits & 4 != 0,
        }
    }
}
