//! Leader election and key ownership. They use only services and pings, and add nothing to the protocol.
//!
//! | module | subject |
//! |---|---|
//! | `bound` | the number of participants on which the quorum is based |
//! | `quorum` | whether a majority of them answers this node: its lease |
//! | `candidate` | how a candidate for a job appears as a service |
//! | `election` | the candidate queue, and when its head may lead |
//! | `leader`, `owners` | the API |

pub(crate) mod bound;
mod candidate;
mod election;
pub(crate) mod leader;
pub(crate) mod owners;
mod quorum;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{bound, candidate, quorum};

    /// Nodes of different releases take part in one election, so a change here needs a new protocol version.
    #[test]
    fn candidacy_encoding_and_lease_are_frozen() {
        assert_eq!(candidate::PREFIX, "leader/");
        assert_eq!(candidate::TICKET_KEY, "ticket");
        assert_eq!(bound::BOUND_KEY, "max_participants");
        assert_eq!(bound::COUNTED_KEY, "counted");
        assert_eq!(quorum::LEASE, Duration::from_secs(2));
    }
}
