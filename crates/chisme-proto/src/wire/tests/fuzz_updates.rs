//! Property tests for Updates bodies: no input causes a panic, and encoded bodies round-trip.

use proptest::collection::vec;
use proptest::prelude::proptest;

use super::fuzz::{ANY_NAME, SHORT_NAME, an_update, mutation, parse_as_each_kind};
use super::golden::{addr, name};
use crate::types::Status;
use crate::wire::envelope::MAX_BODY;
use crate::wire::{MIN_UPDATE_LEN, Update, encoded_len, pack, parse_updates, write_updates};
use crate::{Endpoints, MemberState, Session};

proptest! {
    #[test]
    fn packed_updates_round_trip(updates in vec(an_update(ANY_NAME), 1..8), room in 0..MAX_BODY) {
        let first = pack(&updates, room).next().expect("there are updates");
        let bytes = write_updates(first);
        let count = first.len();
        assert_eq!(parse_updates(&bytes).expect("we wrote it"), updates[..count]);
        assert!(count == 1 || (count > 1 && bytes.len() <= room));
        if let Some(next) = updates.get(count) {
            // Add 1 because `pack` reserves three bytes for the count, but an Updates body uses
            // only two.
            assert!(bytes.len() + 1 + encoded_len(next) > room, "another update fits");
        }
    }

    #[test]
    fn damaged_updates_do_not_panic(
        updates in vec(an_update(SHORT_NAME), 0..5),
        mutations in vec(mutation(), 0..6),
    ) {
        let mut bytes = write_updates(&updates);
        mutations.into_iter().for_each(|mutation| mutation.apply(&mut bytes));
        parse_as_each_kind(&bytes);
    }
}

fn shortest(state: MemberState) -> Update {
    let endpoints = Endpoints::one(addr("10.0.0.1:1"));
    Update::new(name("a@b"), Session::from_u64(1), endpoints, Status::new(state, 0))
}

#[test]
fn body_length_must_match_its_updates() {
    let updates = vec![shortest(MemberState::Alive); 2];
    let mut bytes = write_updates(&updates);
    assert_eq!(bytes.len(), 2 + 2 * MIN_UPDATE_LEN);
    assert!(parse_updates(&bytes[..2 + MIN_UPDATE_LEN]).is_err(), "one is missing");
    assert_eq!(parse_updates(&bytes), Ok(updates));
    bytes.push(0);
    assert!(parse_updates(&bytes).is_err(), "one byte too many");
}

#[test]
fn invalid_update_is_malformed() {
    // The offset of the state, which is the last byte of the shortest update. In a `Down` update,
    // the reason byte follows it.
    const STATE: usize = 2 + MIN_UPDATE_LEN - 1;
    for (state, offset, unknown) in
        [(MemberState::Left, STATE, 5), (MemberState::Down, STATE + 1, 4)]
    {
        let mut bytes = write_updates(&[shortest(state)]);
        bytes[offset] = unknown - 1;
        assert!(parse_updates(&bytes).is_ok(), "{state}");
        bytes[offset] = unknown;
        assert!(parse_updates(&bytes).is_err(), "{state}");
    }
    let nowhere = Update { endpoints: Endpoints::default(), ..shortest(MemberState::Alive) };
    assert!(parse_updates(&write_updates(&[nowhere])).is_err());
}
