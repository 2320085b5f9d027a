//! Benchmarks foca in large clusters. foca scans all members for each update, and all queued
//! updates for each packet. This file depends only on foca, bytes, rand and divan, so that foca's
//! author can run it without chisme.
//!
//! `cargo bench -p chisme-proto --bench foca`

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use bytes::{Buf, BufMut};
use divan::Bencher;
use foca::{Codec, Config, Foca, Header, Identity, Member, NoCustomBroadcast, Runtime, Timer};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

fn main() {
    divan::main();
}

/// The cluster sizes to benchmark.
const MEMBERS: [u32; 3] = [100, 1_000, 10_000];

/// A numeric member identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Id(u32);

impl Identity for Id {
    type Addr = u32;

    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> u32 {
        self.0
    }

    fn win_addr_conflict(&self, _: &Self) -> bool {
        false
    }
}

/// A minimal codec that only encodes member IDs.
struct Numbers;

impl Codec<Id> for Numbers {
    type Error = std::fmt::Error;

    fn encode_header(&mut self, _: &Header<Id>, _: impl BufMut) -> Result<(), Self::Error> {
        Ok(())
    }

    fn decode_header(&mut self, _: impl Buf) -> Result<Header<Id>, Self::Error> {
        Err(std::fmt::Error)
    }

    fn encode_member(
        &mut self,
        member: &Member<Id>,
        mut packet: impl BufMut,
    ) -> Result<(), Self::Error> {
        if packet.remaining_mut() < 4 {
            return Err(std::fmt::Error);
        }
        packet.put_u32(member.id().0);
        Ok(())
    }

    fn decode_member(&mut self, _: impl Buf) -> Result<Member<Id>, Self::Error> {
        Err(std::fmt::Error)
    }
}

/// A runtime that discards all of foca's output.
struct Nothing;

impl Runtime<Id> for &mut Nothing {
    fn notify(&mut self, _: foca::Notification<'_, Id>) {}
    fn send_to(&mut self, _: Id, _: &[u8]) {}
    fn submit_after(&mut self, _: Timer<Id>, _: Duration) {}
}

type Node = Foca<Id, Numbers, ChaCha8Rng, NoCustomBroadcast>;

/// Returns a node that knows the given number of members. If `spreads` is set, the node also has a
/// gossip update queued for each member.
fn node(members: u32, spreads: bool) -> Node {
    let size = NonZeroU32::new(members).expect("there are some");
    let config = Config {
        max_packet_size: NonZeroUsize::MIN.saturating_add(1_199),
        ..Config::new_lan(size)
    };
    let mut node = Foca::new(Id(0), config, ChaCha8Rng::from_seed([1; 32]), Numbers);
    let all = (1..=members).map(|n| Member::alive(Id(n)));
    node.apply_many(all, spreads, &mut Nothing).expect("they are new");
    node
}

/// Measures learning the whole member list, as a joining node does.
#[divan::bench(args = MEMBERS, sample_count = 10)]
fn learn_all_members(bencher: Bencher, members: u32) {
    bencher.bench_local(|| node(members, false));
}

/// Measures a restart: one member goes down, is removed, and rejoins.
#[divan::bench(args = MEMBERS)]
fn restart_one_member(bencher: Bencher, members: u32) {
    let mut node = node(members, false);
    let one = Id(members / 2);
    bencher.bench_local(|| {
        let down = std::iter::once(Member::down(one));
        node.apply_many(down, false, &mut Nothing).expect("the member is up");
        node.handle_timer(Timer::RemoveDown(one), &mut Nothing).expect("the member is down");
        let up = std::iter::once(Member::alive(one));
        node.apply_many(up, false, &mut Nothing).expect("the member is new");
    });
}

/// Measures one gossip round while an update is queued for every member.
#[divan::bench(args = MEMBERS, sample_count = 10, sample_size = 1)]
fn gossip_while_all_start(bencher: Bencher, members: u32) {
    let bencher = bencher.with_inputs(|| node(members, true));
    bencher.bench_local_refs(|node| node.gossip(&mut Nothing).expect("the node has members"));
}
