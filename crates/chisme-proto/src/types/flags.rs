//! What a process announces about itself in each datagram, and what updates repeat about it.

use std::time::Duration;

/// A process that has run for longer is no longer just joining.
pub(crate) const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);

/// The flags of a member. See protocol.md, "Encoding".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// Whether the member has published a record. If not, there is no record to wait for.
    pub(crate) has_record: bool,
    /// Whether the member listens for lifelines. If not, another program may have its TCP port.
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

    /// Ignores the bits that this version does not know.
    pub(crate) const fn from_u8(bits: u8) -> Self {
        Self {
            has_record: bits & 1 != 0,
            accepts_lifelines: bits & 2 != 0,
            is_established: bits & 4 != 0,
        }
    }
}
