//! Binary deltas between two versions of an encoded record.
//!
//! A delta is a list of instructions that copy a range of the old version or add new bytes, as in
//! VCDIFF (RFC 3284, section 3). It works on bytes, so that each member rebuilds the publisher's
//! exact encoding, and fragments from different members fit together.
//!
//! Each delta starts with a checksum of the new version. Without it, corruption introduced by a
//! faulty member would carry over into all later versions
//! (`altered_record_is_repaired_by_the_next_change`).

use bincode::{BorrowDecode, Encode};
use ring::digest::{SHA256, digest};

use super::{Malformed, decode_record, encode};
use crate::types::MAX_PUBLISHED_BYTES;

/// The block size for matching, and thus the minimum copy length. A copy instruction itself takes
/// up to 9 bytes.
const BLOCK_BYTES: usize = 16;

/// The checksum length. The checksum is a truncated SHA-256 of the new version.
const CHECKSUM_BYTES: usize = 8;

#[derive(Debug, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
enum Instruction {
    Copy { start: u32, len: u32 },
    Add(Box<[u8]>),
}

/// Returns the delta that turns `old` into `new`.
pub(crate) fn delta_between(old: &[u8], new: &[u8]) -> Vec<u8> {
    let blocks = Blocks::of(old);
    let mut instructions = Vec::new();
    // `new[..done]` is already covered by instructions. `old_end` is where the last copy ended in
    // `old`.
    let mut done = 0;
    let mut old_end = 0;
    let mut at = 0;
    while let Some(block) = new.get(at..at + BLOCK_BYTES) {
        let Some(found) = blocks.find(block, old_end) else {
            at += 1;
            continue;
        };
        let before = common_suffix(&old[..found], &new[done..at]);
        let after = common_prefix(&old[found..], &new[at..]);
        if at - before > done {
            instructions.push(Instruction::Add(new[done..at - before].into()));
        }
        let start = (found - before) as u32;
        instructions.push(Instruction::Copy { start, len: (before + after) as u32 });
        at += after;
        done = at;
        old_end = found + after;
    }
    if done < new.len() {
        instructions.push(Instruction::Add(new[done..].into()));
    }
    let mut delta = digest(&SHA256, new).as_ref()[..CHECKSUM_BYTES].to_vec();
    encode(&instructions, &mut delta);
    delta
}

/// Returns whether `new` matches the checksum in `delta`.
pub(crate) fn delta_leads_to(delta: &[u8], new: &[u8]) -> bool {
    delta.starts_with(&digest(&SHA256, new).as_ref()[..CHECKSUM_BYTES])
}

/// Applies `delta` to `old`. The caller must verify the result with [`delta_leads_to`]. For a chain
/// of deltas, verifying the final result is enough.
pub(crate) fn apply_delta(old: &[u8], delta: &[u8]) -> Result<Vec<u8>, Malformed> {
    let encoded = delta.get(CHECKSUM_BYTES..).ok_or(Malformed)?;
    let (instructions, rest) = decode_record::<Vec<Instruction>>(encoded)?;
    if !rest.is_empty() {
        return Err(Malformed);
    }
    let mut new = Vec::with_capacity(old.len());
    for instruction in &instructions {
        let bytes = match instruction {
            Instruction::Copy { start, len } => {
                let rest = old.get(*start as usize..).ok_or(Malformed)?;
                rest.get(..*len as usize).ok_or(Malformed)?
            }
            Instruction::Add(bytes) => bytes,
        };
        if new.len() + bytes.len() > MAX_PUBLISHED_BYTES {
            return Err(Malformed);
        }
        new.extend_from_slice(bytes);
    }
    Ok(new)
}

/// A sorted index of the old version's aligned blocks and their offsets.
struct Blocks<'a>(Vec<(&'a [u8], usize)>);

impl<'a> Blocks<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        let offsets = (0..).step_by(BLOCK_BYTES);
        let (whole, _) = bytes.as_chunks::<BLOCK_BYTES>();
        let mut blocks: Vec<_> = whole.iter().map(|block| block.as_slice()).zip(offsets).collect();
        blocks.sort_unstable();
        Self(blocks)
    }

    /// Returns an offset at which `block` occurs, preferring the first at or after `from`.
    ///
    /// Similar services in a record often contain the same block. Services keep their order between
    /// versions, so the next occurrence tends to give the longest copy.
    fn find(&self, block: &[u8], from: usize) -> Option<usize> {
        let next = self.0.partition_point(|entry| *entry < (block, from));
        for index in [next, next.saturating_sub(1)] {
            if let Some((bytes, offset)) = self.0.get(index)
                && *bytes == block
            {
                return Some(*offset);
            }
        }
        None
    }
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    a.iter().rev().zip(b.iter().rev()).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::*;

    proptest! {
        #[test]
        fn delta_rebuilds_the_new_version(
            old in vec(0..3_u8, 0..400),
            edits in vec((any::<usize>(), 0..40_usize, vec(0..3_u8, 0..40)), 0..5),
        ) {
            let mut new = old.clone();
            for (at, removed, added) in edits {
                let at = at % (new.len() + 1);
                new.splice(at..new.len().min(at + removed), added);
            }
            let delta = delta_between(&old, &new);
            assert_eq!(delta_leads_to(&delta, &old), old == new);
            assert!(delta_leads_to(&delta, &new));
            assert_eq!(apply_delta(&old, &delta), Ok(new));
        }

        #[test]
        fn random_delta_causes_no_panic(
            old in vec(any::<u8>(), 0..8),
            delta in vec(0..6_u8, 0..20),
        ) {
            _ = apply_delta(&old, &delta);
        }
    }

    fn copies(start: u32, len: u32, count: usize) -> Vec<u8> {
        let instructions: Vec<_> = (0..count).map(|_| Instruction::Copy { start, len }).collect();
        let mut delta = vec![0; CHECKSUM_BYTES];
        encode(&instructions, &mut delta);
        delta
    }

    #[test]
    fn delta_stays_within_the_old_version_and_the_size_limit() {
        let old = [0; 1_000];
        assert!(apply_delta(&old, &copies(0, 1_000, MAX_PUBLISHED_BYTES / 1_000)).is_ok());
        assert!(apply_delta(&old, &copies(0, 1_000, MAX_PUBLISHED_BYTES / 1_000 + 1)).is_err());
        assert!(apply_delta(&old, &copies(1, 1_000, 1)).is_err());
        assert!(apply_delta(&old, &copies(u32::MAX, u32::MAX, 1)).is_err());
    }
}
