//! How a member presents itself to its peers: name, session, endpoints, flags and protocol
//! versions.

use std::fmt;
use std::time::Duration;

use super::{Endpoints, NodeName};

/// The identity of a node: the local node at startup, or a member given to
/// [`Command::Assume`](crate::Command::Assume).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its name, unique in its cluster.
    pub name: NodeName,
    /// Its session, which must increase with every start of the process: see
    /// [`variants::session`](crate::variants::session).
    pub session: Session,
    /// Where peers reach it. May be empty if
    /// [`Config::endpoint_is_guess`](crate::Config::endpoint_is_guess) is set.
    pub endpoints: Endpoints,
}

/// One run of a process: new at every start, greater than those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session(u64);

/// The lower bits of a session are random. The upper 42 are its start time in Unix milliseconds.
const RANDOM_BITS: u32 = 22;
const RANDOM_MASK: u64 = (1 << RANDOM_BITS) - 1;

impl Session {
    pub(crate) const NONE: Self = Self::from_u64(0);

    /// Creates a session from its start time and random bits. Uses 42 bits of `unix_millis` (enough
    /// until the year 2109) and 22 bits of `random`.
    pub(crate) const fn new(unix_millis: u64, random: u32) -> Self {
        let session = (unix_millis << RANDOM_BITS) | (random as u64 & RANDOM_MASK);
        // Zero is reserved for `Session::NONE`.
        Self::from_u64(if session == 0 { 1 } else { session })
    }

    /// Returns the Unix time of the start, in milliseconds.
    pub const fn unix_millis(self) -> u64 {
        self.to_u64() >> RANDOM_BITS
    }

    /// Returns a session whose timestamp is one millisecond later than this session's.
    pub(crate) const fn above(self, random: u32) -> Self {
        Self::new(self.unix_millis() + 1, random)
    }

    /// Returns the session as an opaque number, for storing it. Later sessions have higher numbers.
    pub const fn to_u64(self) -> u64 {
        self.0
    }

    /// Restores a session from the result of [`to_u64`](Self::to_u64).
    pub const fn from_u64(session: u64) -> Self {
        Self(session)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.to_u64())
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.to_u64())
    }
}

/// The uptime after which a process counts as established rather than newly joined.
pub(crate) const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);

/// What a member announces about its process, besides its identity. See protocol.md, "Encoding".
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
    /// Whether the process has been alone since it started. Only the process itself sets this flag,
    /// and it matters only in the handshake.
    pub(crate) has_had_no_peer: bool,
    pub(crate) max_freeze: MaxFreeze,
}

impl Flags {
    /// Returns the boolean flags as they are sent.
    pub(crate) const fn bits(self) -> u32 {
        self.has_record as u32
            | (self.accepts_lifelines as u32) << 1
            | (self.is_established as u32) << 2
            | (self.has_had_no_peer as u32) << 3
    }

    /// Restores the flags from their [`bits`](Self::bits). Ignores unknown bits, which a later
    /// release may use.
    pub(crate) const fn from_bits(bits: u32, max_freeze: MaxFreeze) -> Self {
        Self {
            has_record: bits & 1 != 0,
            accepts_lifelines: bits & 2 != 0,
            is_established: bits & 4 != 0,
            has_had_no_peer: bits & 8 != 0,
            max_freeze,
        }
    }
}

/// The [`Flags`] that outlast the handshake, packed so that a member table entry fits in a cache
/// line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PackedFlags(u16);

impl PackedFlags {
    pub(crate) const fn new(flags: Flags) -> Self {
        Self(flags.max_freeze.steps << 3 | (flags.bits() & 0b111) as u16)
    }

    pub(crate) fn unpack(self) -> Flags {
        Flags::from_bits(u32::from(self.0 & 0b111), MaxFreeze { steps: self.0 >> 3 })
    }
}

/// How long a member asks its peers to wait while its process is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxFreeze {
    /// The time in units of [`Self::STEP`].
    steps: u16,
}

impl MaxFreeze {
    pub(crate) const DEFAULT: Duration = Duration::from_secs(10);
    const STEP: Duration = Duration::from_millis(500);
    /// One hour.
    const MAX_STEPS: u16 = 7_200;

    /// Rounds `time` up to half a second.
    pub(crate) fn new(time: Duration) -> Self {
        let steps = time.as_nanos().div_ceil(Self::STEP.as_nanos());
        Self::from_steps(u16::try_from(steps).unwrap_or(u16::MAX))
    }

    pub(crate) fn from_steps(steps: u16) -> Self {
        Self { steps: steps.min(Self::MAX_STEPS) }
    }

    pub(crate) const fn steps(self) -> u16 {
        self.steps
    }

    pub(crate) fn duration(self) -> Duration {
        Self::STEP * u32::from(self.steps)
    }
}

impl Default for MaxFreeze {
    fn default() -> Self {
        Self::new(Self::DEFAULT)
    }
}

/// The inclusive range of protocol versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionRange {
    /// The oldest supported version.
    pub min: u8,
    /// The newest supported version.
    pub max: u8,
}

impl VersionRange {
    /// Returns the version that both nodes send, if any. A node sends its lowest version, so the
    /// lowest versions must match.
    pub(crate) fn common(self, other: Self) -> Option<u8> {
        (self.min == other.min).then_some(self.min)
    }
}

impl Default for VersionRange {
    fn default() -> Self {
        Self { min: 2, max: 2 }
    }
}

impl std::fmt::Display for VersionRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_of_a_lone_process_is_bit_3_and_is_not_stored() {
        let flags = Flags { has_had_no_peer: true, ..Flags::default() };
        assert_eq!((flags.bits(), Flags::from_bits(8, MaxFreeze::default())), (8, flags));
        assert_eq!(PackedFlags::new(flags).unpack(), Flags::default());
    }

    #[test]
    fn max_freeze_is_rounded_up_and_limited_to_an_hour() {
        for (millis, expected) in
            [(500, 500), (501, 1_000), (10_000, 10_000), (9_000_000, 3_600_000)]
        {
            let max_freeze = MaxFreeze::new(Duration::from_millis(millis));
            let sent = Flags { max_freeze, is_established: true, ..Flags::default() };
            let stored = PackedFlags::new(sent).unpack();
            assert_eq!(stored, sent);
            assert_eq!(stored.max_freeze.duration(), Duration::from_millis(expected));
        }
    }
}
