//! Keeps a ready node from warning repeatedly about senders with an unknown key.
//!
//! A node that inherits the address of another cluster's dead member gets that cluster's redials
//! for days. Nothing is wrong with such a node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use chisme_proto::{Rejection, Warning};

use crate::Event;

/// The maximum number of addresses that are warned about. Further ones are only counted.
const MAX_STRANGERS: usize = 1_024;

#[derive(Default)]
pub(super) struct Strangers {
    seen: BTreeSet<IpAddr>,
}

impl Strangers {
    /// Returns whether `event` reports an unknown key from an address that was reported before.
    pub(super) fn is_repeat(&mut self, event: &Event) -> bool {
        let Event::Warning(Warning::Rejected { from, reason: Rejection::UnknownKey, .. }) = event
        else {
            return false;
        };
        self.seen.len() == MAX_STRANGERS || !self.seen.insert(from.ip())
    }
}

#[cfg(test)]
mod tests {
    use chisme_proto::variants;

    use super::*;

    #[test]
    fn only_an_unknown_key_from_a_known_address_is_a_repeat() {
        let mut strangers = Strangers::default();
        for (from, reason, is_repeat) in [
            ("10.0.0.1:1", Rejection::UnknownKey, false),
            ("10.0.0.1:2", Rejection::UnknownKey, true),
            ("10.0.0.1:1", Rejection::BadTag, false),
            ("10.0.0.2:1", Rejection::UnknownKey, false),
        ] {
            let from = from.parse().expect("an address");
            let event = Event::Warning(variants::rejected(from, reason, 1));
            assert_eq!(strangers.is_repeat(&event), is_repeat, "{event:?}");
        }
    }
}
