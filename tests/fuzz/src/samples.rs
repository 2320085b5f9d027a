//! Valid bodies of every datagram kind for the fuzzer to mutate, since random bytes rarely parse.
//!
//! The bodies come from the golden vectors, so a new kind or variant is fuzzed as soon as it has a
//! vector.

use std::sync::LazyLock;

use arbitrary::Arbitrary;
use chisme_proto::Kind;

use crate::detector::member_id;
use crate::{Secrets, any_member, name, name_hash, pick, session};

const GOLDEN_FILES: [&str; 5] = [
    include_str!("../../../crates/chisme-proto/src/wire/tests/golden.txt"),
    include_str!("../../../crates/chisme-proto/src/wire/tests/golden_detector.txt"),
    include_str!("../../../crates/chisme-proto/src/wire/tests/golden_transfer.txt"),
    include_str!("../../../crates/chisme-proto/src/wire/tests/golden_sync.txt"),
    include_str!("../../../crates/chisme-proto/src/wire/tests/golden_lease.txt"),
];

// Values in the golden vectors that `Sample::body` replaces to match the node's state.
const GOLDEN_NAMES: [&str; 2] = ["n1@host", "n2@host"];
const GOLDEN_SESSION: [u8; 8] = 0x5152_5354_5556_5758_u64.to_be_bytes();
const GOLDEN_NONCE: [u8; 9] = [0xfd, 0x28, 0x27, 0x26, 0x25, 0x24, 0x23, 0x22, 0x21];
const GOLDEN_CHALLENGE: [u8; 16] = [0x33; 16];
const GOLDEN_TOKEN: [u8; 4] = [0x61, 0x62, 0x63, 0x64];
const GOLDEN_SHORT_ID: [u8; 8] = 0xa621_3cd5_0404_040c_u64.to_be_bytes();

/// The maximum number of mutated bytes per body.
const MAX_EDITS: usize = 4;

static BODIES: LazyLock<Vec<(Kind, Vec<u8>)>> = LazyLock::new(|| {
    let paragraphs = GOLDEN_FILES.iter().flat_map(|file| file.split("\n["));
    paragraphs.filter_map(parse_vector).collect()
});

/// A golden vector's body, adapted to the fuzzed cluster and with a few bytes mutated.
#[derive(Arbitrary, Clone, Debug)]
pub struct Sample {
    kind: u8,
    /// Selects one of the golden vectors for `kind`.
    vector: u8,
    /// The member that the body is about.
    about: u8,
    /// The mutations, as `(offset, new byte)` pairs.
    edits: Vec<(u8, u8)>,
}

impl Sample {
    pub(crate) fn kind(&self) -> Kind {
        *pick(Kind::ALL, self.kind)
    }

    /// Returns the body of the selected golden vector, adapted to the node's state and then
    /// mutated.
    ///
    /// # Panics
    /// Panics if there is no golden vector for this datagram kind.
    pub(crate) fn body(&self, secrets: &Secrets) -> Vec<u8> {
        let vectors: Vec<_> = BODIES.iter().filter(|(kind, _)| *kind == self.kind()).collect();
        assert!(
            !vectors.is_empty(),
            "{} needs a golden vector in one of GOLDEN_FILES",
            self.kind()
        );
        let mut body = pick(&vectors, self.vector).1.clone();

        let about = any_member(self.about);
        let member = name(about);
        for golden in GOLDEN_NAMES {
            replace(&mut body, &with_length(golden), &with_length(member.as_str()));
            replace(&mut body, &name_hash(golden), &name_hash(member.as_str()));
        }
        replace(&mut body, &GOLDEN_SESSION, &session(about).to_u64().to_be_bytes());
        replace(&mut body, &GOLDEN_SHORT_ID, &member_id(about));
        replace(&mut body, &GOLDEN_TOKEN, &secrets.token);
        if let Some(nonce) = &secrets.nonce {
            replace(&mut body, &GOLDEN_NONCE, nonce);
        }
        if let Some(challenge) = &secrets.challenge {
            replace(&mut body, &GOLDEN_CHALLENGE, challenge);
        }

        for &(position, byte) in self.edits.iter().take(MAX_EDITS) {
            if let Some(position) = usize::from(position).checked_rem(body.len()) {
                body[position] = byte;
            }
        }
        body
    }
}

/// Extracts the kind and body from a golden vector. Returns `None` unless the vector lists
/// the sections of a datagram.
fn parse_vector(paragraph: &str) -> Option<(Kind, Vec<u8>)> {
    let mut lines = paragraph.lines().skip(1);
    let kind = lines.next()?.split(' ').nth(1)?;
    let kind = Kind::decode(u8::from_str_radix(kind, 16).ok()?)?;
    let section = lines.find_map(|line| line.strip_prefix("02 "))?;
    let digits = section.split(' ').nth(1).unwrap_or_default();
    let mut body = Vec::new();
    for start in (0..digits.len()).step_by(2) {
        body.push(u8::from_str_radix(digits.get(start..start + 2)?, 16).ok()?);
    }
    Some((kind, body))
}

fn with_length(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

/// Replaces every occurrence of `old`.
fn replace(bytes: &mut Vec<u8>, old: &[u8], new: &[u8]) {
    let mut start = 0;
    while let Some(offset) = bytes[start..].windows(old.len()).position(|window| window == old) {
        start += offset;
        bytes.splice(start..start + old.len(), new.iter().copied());
        start += new.len();
    }
}
