//! Fetches records: which members have them, and which fragments have arrived.
//!
//! It does not know the member table. The caller checks that a record is wanted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{Id, NameHash};
use crate::wire::{RecordPart, RecordRequest, RecordRow, fragment_range, fragments};
use crate::{Instant, Usage};

/// The most records that are fetched at one time, and how many of them may be of several fragments:
/// those take memory before they are whole, 512 KiB at most.
pub(crate) const MAX_FETCHES: usize = 256;
pub(crate) const MAX_LARGE_FETCHES: usize = 32;

/// The most members that are remembered to have a record.
const MAX_SOURCES: usize = 4;

/// How long a record may take to arrive before the node asks again.
pub(crate) const FETCH_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// So often in a row with nothing to show for it; then it is given up, until somebody speaks of it again.
const MAX_FETCH_TRIES: u8 = 8;

/// One record that is wanted.
#[derive(Debug)]
pub(crate) struct Fetch {
    row: RecordRow,
    /// One bit for each fragment that has not come, the lowest for the first.
    missing: u32,
    bytes: Vec<u8>,
    sources: Vec<Id>,
    /// Whether a member has offered it. Then this node forwards it when it is whole.
    spread: bool,
    requested_at: Instant,
    tries: u8,
}

/// The result of taking a fragment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InsertOutcome {
    /// Not wanted, there already, or not as long as it should be.
    Useless,
    /// More are missing.
    Taken,
    /// The record is whole, and no longer wanted.
    Whole { bytes: Vec<u8>, spread: bool },
}

/// All records that are wanted.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    wanted: BTreeMap<NameHash, Fetch>,
    large: usize,
}

/// Whether a record can be fetched.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StartOutcome {
    /// Ask for it now.
    Request(RecordRequest),
    /// It is on its way, or a newer one.
    InFlight,
    /// No room.
    Full,
}

impl Fetches {
    pub(crate) fn usage(&self) -> [Usage; 2] {
        [
            Usage::new("record_fetches", self.wanted.len(), MAX_FETCHES),
            Usage::new("large_record_fetches", self.large, MAX_LARGE_FETCHES),
        ]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Wants a record of which `source` has spoken.
    pub(crate) fn begin(
        &mut self,
        row: RecordRow,
        source: Id,
        spread: bool,
        now: Instant,
    ) -> StartOutcome {
        let RecordRow { key, len } = row;
        if let Some(fetch) = self.wanted.get_mut(&key.hash)
            && fetch.row.key.stamp >= key.stamp
        {
            if fetch.row.key == key && !fetch.sources.contains(&source) {
                fetch.spread |= spread;
                if fetch.sources.len() < MAX_SOURCES {
                    fetch.sources.push(source);
                }
            }
            return StartOutcome::InFlight;
        }
        // An older version makes room.
        self.end(key.hash);
        let pieces = fragments(len);
        let large = pieces > 1;
        if self.wanted.len() >= MAX_FETCHES || (large && self.large >= MAX_LARGE_FETCHES) {
            return StartOutcome::Full;
        }
        let missing = u32::MAX >> (u32::BITS - u32::from(pieces));
        let fetch = Fetch {
            row,
            missing,
            bytes: Vec::new(),
            sources: vec![source],
            spread,
            requested_at: now,
            tries: 1,
        };
        self.wanted.insert(key.hash, fetch);
        self.large += usize::from(large);
        StartOutcome::Request(RecordRequest { key, missing })
    }

    /// Takes a fragment in.
    pub(crate) fn put(&mut self, part: &RecordPart, now: Instant) -> InsertOutcome {
        let RecordPart { row, index, bytes } = part;
        let Some(fetch) = self.wanted.get_mut(&row.key.hash) else { return InsertOutcome::Useless };
        let Some(range) = fragment_range(row.len, *index) else { return InsertOutcome::Useless };
        if fetch.row != *row || range.len() != bytes.len() {
            return InsertOutcome::Useless;
        }
        let bit = 1_u32 << index;
        if fetch.missing & bit == 0 {
            return InsertOutcome::Useless;
        }
        fetch.bytes.resize(row.len.into(), 0);
        fetch.bytes[range].copy_from_slice(bytes);
        fetch.missing &= !bit;
        fetch.requested_at = now;
        fetch.tries = 0;
        if fetch.missing != 0 {
            return InsertOutcome::Taken;
        }
        let fetch = self.end(row.key.hash).expect("it was there a line above");
        InsertOutcome::Whole { bytes: fetch.bytes, spread: fetch.spread }
    }

    /// No longer wanted.
    pub(crate) fn end(&mut self, hash: NameHash) -> Option<Fetch> {
        let fetch = self.wanted.remove(&hash)?;
        self.large -= usize::from(fragments(fetch.row.len) > 1);
        Some(fetch)
    }

    /// Returns the overdue requests, each to another member that has the record. Drops records
    /// that were asked for too often, and returns their number.
    pub(crate) fn overdue(&mut self, now: Instant) -> (Vec<(Id, RecordRequest)>, u64) {
        let mut again = Vec::new();
        let mut given_up = Vec::new();
        for (&hash, fetch) in &mut self.wanted {
            if now - fetch.requested_at < FETCH_RETRY_INTERVAL {
                continue;
            }
            if fetch.tries >= MAX_FETCH_TRIES {
                given_up.push(hash);
                continue;
            }
            fetch.requested_at = now;
            let of = fetch.sources[usize::from(fetch.tries) % fetch.sources.len()];
            fetch.tries += 1;
            again.push((of, RecordRequest { key: fetch.row.key, missing: fetch.missing }));
        }
        for &hash in &given_up {
            self.end(hash);
        }
        (again, given_up.len() as u64)
    }
}
