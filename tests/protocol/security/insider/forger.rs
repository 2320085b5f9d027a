//! Forges datagrams that pass authentication. The encoding follows protocol.md and shares no code
//! with the real encoder.

use std::net::SocketAddr;
use std::sync::LazyLock;

use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use chisme_proto::RecordEdit;
use chisme_sim::{Datagram, SimCluster, secs};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sha2::{Digest as _, Sha256};

const HEADER_LEN: usize = 30;
const TAG_LEN: usize = 16;
const SENDER_SECTION: u8 = 1;
pub(crate) const BODY: u8 = 2;
pub(crate) const DIGEST: u8 = 3;
const LONGEST: usize = 1_232;

pub(crate) const SWIM: u8 = 6;
pub(crate) const LEAVING_ACK: u8 = 10;
pub(crate) const TRANSFER: u8 = 15;
pub(crate) const PROBE: u8 = 16;
pub(crate) const PROBE_ACK: u8 = 17;
pub(crate) const RELAY: u8 = 18;
pub(crate) const UPDATES: u8 = 19;

/// The first byte of foca's Gossip packet.
const GOSSIP: u8 = 6;

/// Uses the cluster key to impersonate one member.
pub(crate) struct Forger {
    pub(crate) from: SocketAddr,
    pub(crate) session: u64,
    /// The sender section, including its header.
    pub(crate) sender: Vec<u8>,
    key_id: [u8; 4],
    mac: Hmac<Sha256>,
    pub(crate) sequence: u64,
    /// Sequence number of the datagram that the forger was created from.
    pub(crate) last_sequence: u64,
    pub(crate) rng: ChaCha8Rng,
}

impl Forger {
    /// Creates a forger that impersonates the sender of `datagram`.
    pub(crate) fn after(datagram: &Datagram, seed: u64) -> Self {
        let key = derive::<36>("authentication");
        let sections = sections(datagram);
        let sender = sections.iter().find(|section| section[0] == SENDER_SECTION);
        Self {
            from: datagram.from,
            session: u64::from_be_bytes(datagram.bytes[6..14].try_into().expect("eight bytes")),
            sender: sender.expect("every datagram names its sender").clone(),
            key_id: key[32..].try_into().expect("four bytes"),
            mac: Hmac::new_from_slice(&key[..32]).expect("HMAC accepts any key length"),
            sequence: 1_000_000,
            last_sequence: u64::from_be_bytes(
                datagram.bytes[22..30].try_into().expect("eight bytes"),
            ),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Writes the current incarnation of the faulty member `mad` into the Sender section. Receivers
    /// would ignore gossip from an older incarnation.
    pub(crate) fn refresh_incarnation(&mut self, cluster: &SimCluster) {
        let incarnation =
            u8::try_from(cluster.counters("mad").refutations).expect("the count is small");
        let offset = self.incarnation_offset();
        self.sender[offset] = incarnation;
    }

    /// Returns the offset of the incarnation in the Sender section, before one byte each for the
    /// flags and `max_freeze`.
    fn incarnation_offset(&self) -> usize {
        self.sender.len() - 3
    }

    /// Returns a Body section with a foca Gossip packet from `mad` to `receiver`. `suspects` lists
    /// the label and incarnation of each member to accuse.
    pub(crate) fn gossip(
        &self,
        cluster: &SimCluster,
        receiver: &str,
        suspects: &[(&str, u8)],
    ) -> Vec<u8> {
        let mut packet = vec![GOSSIP];
        packet.extend(short_id(self.session, "mad"));
        packet.push(self.sender[self.incarnation_offset()]);
        packet.extend(short_id(cluster.session(receiver).to_u64(), receiver));
        packet.extend(u16::try_from(suspects.len()).expect("the count is small").to_be_bytes());
        for (label, incarnation) in suspects {
            packet.extend(short_id(cluster.session(label).to_u64(), label));
            packet.extend([*incarnation, 1]);
        }
        section(BODY, &packet)
    }

    /// Returns a mutated copy of `model` for the same receiver.
    pub(crate) fn forge(&mut self, model: &Datagram) -> Vec<u8> {
        let mut body = self.sender.clone();
        for section in sections(model) {
            if section[0] != SENDER_SECTION {
                body.extend(section);
            }
        }
        let kept = if self.rng.random_bool(0.8) { self.sender.len() } else { 0 };
        for _ in 0..self.rng.random_range(0..4) {
            if body.len() > kept {
                let at = self.rng.random_range(kept..body.len());
                body[at] = match self.rng.random_range(0..3) {
                    0 => self.rng.random(),
                    1 => body[at] ^ (1 << self.rng.random_range(0..8)),
                    _ => *[0, 1, 2, 127, 250, 251, 252, 253, 255]
                        .choose(&mut self.rng)
                        .expect("the array is not empty"),
                };
            }
        }
        if self.rng.random_bool(0.05) {
            body.truncate(self.rng.random_range(0..=body.len()));
        }
        body.truncate(LONGEST - HEADER_LEN - TAG_LEN);
        let kind = if self.rng.random_bool(0.9) {
            model.bytes[1]
        } else {
            self.rng.random_range(0..=UPDATES)
        };
        self.seal(kind, &model.bytes[14..22], &body)
    }

    pub(crate) fn seal(&mut self, kind: u8, receiver: &[u8], body: &[u8]) -> Vec<u8> {
        self.sequence += 1;
        let mut datagram = vec![2, kind];
        datagram.extend_from_slice(&self.key_id);
        datagram.extend_from_slice(&self.session.to_be_bytes());
        datagram.extend_from_slice(receiver);
        datagram.extend_from_slice(&self.sequence.to_be_bytes());
        datagram.extend_from_slice(body);
        let tag = self.mac.clone().chain_update(&datagram).finalize().into_bytes();
        apply_key_stream(&tag[..TAG_LEN], &mut datagram[HEADER_LEN..]);
        datagram.extend_from_slice(&tag[..TAG_LEN]);
        datagram
    }
}

/// Derives a key of the simulator's default cookie and cluster name.
fn derive<const N: usize>(purpose: &str) -> [u8; N] {
    let mut key = [0; N];
    Hkdf::<Sha256>::new(None, &[0xc0; 32])
        .expand(format!("chisme {purpose} key v2 default").as_bytes(), &mut key)
        .expect("a key is within what HKDF can give");
    key
}

fn apply_key_stream(tag: &[u8], body: &mut [u8]) {
    static KEY: LazyLock<[u8; 32]> = LazyLock::new(|| derive("encryption"));
    let cipher = XChaCha20::new_from_slices(&*KEY, &[tag, &[0; 8]].concat());
    cipher.expect("the nonce has 24 bytes").apply_keystream(body);
}

/// Returns a member's short ID: the first 4 bytes of its name hash, followed by the XOR of the two
/// halves of its session.
fn short_id(session: u64, label: &str) -> Vec<u8> {
    let folded = (session ^ session >> 32).to_be_bytes();
    [&Sha256::digest(format!("{label}@sim"))[..4], &folded[4..]].concat()
}

/// Returns the decrypted sections of a datagram, including their headers.
pub(crate) fn sections(datagram: &Datagram) -> Vec<Vec<u8>> {
    let (sealed, tag) = datagram.bytes.split_at(datagram.bytes.len() - TAG_LEN);
    let mut plain = sealed[HEADER_LEN..].to_vec();
    apply_key_stream(tag, &mut plain);
    let mut body = &plain[..];
    let mut sections = Vec::new();
    while body.len() >= 3 {
        let len = 3 + usize::from(u16::from_be_bytes([body[1], body[2]]));
        let (section, rest) = body.split_at(len);
        sections.push(section.to_vec());
        body = rest;
    }
    sections
}

/// Returns a cluster of five nodes plus the faulty member `mad`, a forger that impersonates `mad`,
/// and all datagrams sent so far.
pub(crate) fn cluster_with_forger(seed: u64) -> (SimCluster, Forger, Vec<Datagram>) {
    let mut cluster = SimCluster::new(seed);
    cluster.record_datagrams();
    for label in ["n0", "n1", "n2", "n3", "n4", "mad"] {
        cluster.start(label);
    }
    cluster.run_for(secs(10));
    cluster.freeze("n3");
    cluster.run_for(secs(5));
    cluster.thaw("n3");
    cluster.ping("n1", "n2");
    // Edit records and publish a message so that the recording covers every kind of Transfer item.
    let tags = |value: String| RecordEdit::SetTags([("tag".to_owned(), value)].into());
    cluster.edit_record("n4", tags("x".repeat(4_000)));
    cluster.edit_record("mad", tags("small".to_owned()));
    cluster.publish("n1", "cache", "text");
    cluster.run_for(secs(1));
    let short = [("short".to_owned(), "travels as a delta".to_owned())].into();
    cluster.edit_record("n4", RecordEdit::MergeTags(short));
    cluster.run_for(secs(4));
    cluster.partition(&["n1", "n2"]);
    cluster.run_for(secs(15));
    cluster.edit_record("n2", tags("meanwhile".to_owned()));
    cluster.run_for(secs(1));
    cluster.heal();
    cluster.expect_complete_within(secs(30));
    let recorded = cluster.recorded().to_vec();
    let address = cluster.address("mad");
    let own = recorded.iter().rev().find(|d| d.from == address).expect("mad has sent datagrams");
    let forger = Forger::after(own, seed);
    (cluster, forger, recorded)
}

pub(crate) fn section(kind: u8, payload: &[u8]) -> Vec<u8> {
    let len = u16::try_from(payload.len()).expect("short").to_be_bytes();
    [&[kind][..], &len, payload].concat()
}
