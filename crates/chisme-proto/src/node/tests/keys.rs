//! Tests that forged key reports are rejected.

use super::network::Network;
use crate::wire::tests::golden::ring;
use crate::wire::{Body, KeysBody};
use crate::{Command, Cookie, KeyChange, KeyReport, Output, RequestId, StretchedCookie};

/// The forged reports are sealed with the old key, which node 1 has retired.
#[test]
fn old_key_cannot_confirm_that_a_member_has_the_new_key() {
    let mut net = Network::joined(2);
    let cookie = Cookie::new(&"0d".repeat(32)).expect("a cookie");
    let new = ring().replaced(&StretchedCookie::stretch(&cookie));
    net.pause(2);
    net.command(1, Command::SetKeys(new.clone()));
    let request = RequestId(1);
    net.command(1, Command::ChangeKeys { request, change: KeyChange::None });

    for (claimed, answers) in [(new.id(), 0), (ring().id(), 1)] {
        let report = KeyReport { keys: vec![claimed], saved: true };
        net.forge(2, 1, &Body::Keys(KeysBody::Report { request, report }));
        let outputs = net.other_outputs.iter();
        let changed = outputs.filter(|output| matches!(output, Output::KeysChanged { .. }));
        assert_eq!(changed.count(), answers);
    }
}
