//! The range of protocol versions that a node speaks.

/// The inclusive range of protocol versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The oldest supported version.
    pub min: u8,
    /// The newest supported version.
    pub max: u8,
}

impl VersionRange {
    /// Returns the version that both nodes send, if any. A node sends its lowest version, so the
    /// lowest versions must match.
    pub fn common(self, other: Self) -> Option<u8> {
        (self.min == other.min).then_some(self.min)
    }
}

impl Default for VersionRange {
    fn default() -> Self {
        Self { min: 1, max: 1 }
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
