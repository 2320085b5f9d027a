//! Tests that forged key reports are rejected.

use super::harness::World;
use crate::wire::tests::golden::ring;
use crate::wire::{Body, KeysBody};
use crate::{Command, Cookie, KeyChange, KeyReport, RequestId, StretchedCookie};

/// The forged reports are sealed with the old key, which node 1 has retired.
#[test]
fn old_key_cannot_confirm_that_a_member_has_the_new_key() {
    let mut world = World::joined(2);
    let cookie = Cookie::new(&"0d".repeat(32)).expect("a cookie");
    let new = ring().replaced(&StretchedCookie::stretch(&cookie));
    world.stop(2);
    world.command(1, Command::SetKeys(new.clone()));
    let request = RequestId(1);
    world.command(1, Command::ChangeKeys { request, change: KeyChange::None });

    for (claimed, answers) in [(new.id(), 0), (ring().id(), 1)] {
        let report = KeyReport { keys: vec![claimed], saved: true };
        world.forge(2, 1, &Body::Keys(KeysBody::Report { request, report }));
        assert_eq!(world.key_answers, answers);
    }
}
