//! The line that a node sends on each incoming TCP connection.

/// A node's first bytes on a TCP connection. A proxy may accept a connection, but only a node sends
/// these. They are not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// The node is ready, or only waits for its former peers or the member list.
    Ready,
    /// The node has just started, and is still trying its seeds.
    Starting,
    /// The node is not ready for another reason, for example because a seed rejects it.
    Stuck,
}

impl Greeting {
    /// The length of each greeting in bytes.
    pub const LEN: usize = 13;

    /// Returns the bytes on the wire.
    pub const fn to_bytes(self) -> &'static [u8; Self::LEN] {
        match self {
            Self::Ready => b"chisme ready\n",
            Self::Starting => b"chisme start\n",
            Self::Stuck => b"chisme stuck\n",
        }
    }

    /// Parses a greeting. Returns none for the bytes of another program.
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Option<Self> {
        [Self::Ready, Self::Starting, Self::Stuck].into_iter().find(|one| one.to_bytes() == bytes)
    }
}
