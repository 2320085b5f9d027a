//! A member of a cluster that hears what a fuzzer invents. The datagrams are written from PROTOCOL.md alone.

pub mod api;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use arbitrary::Arbitrary;
use chacha20poly1305::aead::AeadInOut;
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Encryption, Endpoints, Event, Identity, Input,
    Instant, KeyChange, KeyRing, Node, NodeName, Output, RequestId, Session, StretchedCookie,
};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

/// The other members. More would make interesting conflicts rarer.
const PEERS: u8 = 5;

/// The names that members know or invent. Those from 6 on are newcomers.
const NAMES: u8 = 16;

/// The limit of members: newcomers reach it soon.
const MAX_MEMBERS: usize = 8;

/// The kinds of datagrams.
const KINDS: [u8; 16] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0x40, 0x60];

/// One thing that happens to the member.
#[derive(Arbitrary, Clone, Debug)]
pub enum Step {
    /// Time passes, in units of 50 ms.
    Wait(u8),
    /// A member sends a datagram of any kind.
    Body(u8, u8, Vec<u8>),
    /// A member sends a SWIM message with updates about members.
    Swim(u8, Swim),
    /// Bytes arrive that are not authentic.
    Garbage(Vec<u8>),
    /// The service that embeds the member wants something.
    Command(Wish),
    /// The last step happens again, up to 32 times. So limits are reached.
    Again(u8),
}

/// A SWIM datagram that can be parsed.
#[derive(Arbitrary, Clone, Debug)]
pub struct Swim {
    /// One of the seven kinds of message.
    message: u8,
    probe: u8,
    about: u8,
    updates: Vec<Claim>,
}

/// An update about another member, or about the receiver.
#[derive(Arbitrary, Clone, Debug)]
pub struct Claim {
    name: u8,
    newer_session: bool,
    incarnation: u8,
    status: u8,
}

/// A command of the service.
#[derive(Arbitrary, Clone, Debug)]
pub enum Wish {
    /// Connect to a member.
    Connect(u8),
    /// Ping a member.
    Ping(u8),
    /// Change the encryption setting.
    Encrypt(u8),
    /// Follow which members answer.
    Follow,
    /// The clock of this host is set.
    Clock(u64),
    /// Look the seeds up.
    Seeds,
    /// Change the keys of all members. The cookie is one of a few.
    Keys(u8, u8),
    /// The member leaves.
    Leave,
}

/// A running node that knows the others.
pub struct Member {
    node: Node,
    now: Instant,
    sequence: u64,
    requests: u64,
    up: BTreeSet<NodeName>,
}

/// Returns the cookie of the cluster, or another one.
fn a_cookie(number: u8) -> Cookie {
    Cookie::new(&format!("{:02x}", 0x5a + number).repeat(32)).expect("valid")
}

fn name(number: u8) -> NodeName {
    NodeName::parse(&format!("n{number}@fuzz")).expect("valid")
}

fn addr(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number + 1], 4747))
}

/// Member 0 is the one that listens.
fn session(number: u8) -> Session {
    Session::from_u64(0x68a0_bf5b_a2f4_0000 + u64::from(number))
}

impl Member {
    /// Returns a member that knows five others.
    ///
    /// # Panics
    /// If the node breaks one of its promises, as all functions here.
    pub fn start() -> Self {
        let cookie = StretchedCookie::stretch(&a_cookie(0));
        let mut config = Config::new(KeyRing::new(&cookie, &ClusterName::default()));
        config.max_members = MAX_MEMBERS;
        let identity =
            Identity { name: name(0), session: session(0), endpoints: Endpoints::one(addr(0)) };
        let now = Instant::default();
        let node = Node::new(config, identity, [7; 32], now).expect("valid settings");
        let mut member = Self { node, now, sequence: 0, requests: 0, up: BTreeSet::new() };
        let assumed = |number| Identity {
            name: name(number),
            session: session(number),
            endpoints: Endpoints::one(addr(number)),
        };
        member.input(Input::Command(Command::Assume((1..=PEERS).map(assumed).collect())));
        member
    }

    /// Hands in a datagram that is not authentic, and expects that nothing happens.
    pub fn expect_silence(&mut self, bytes: &[u8]) {
        let before = self.node.members();
        self.node.handle_input(Input::Datagram { from: addr(1), bytes }, self.now);
        while let Some(output) = self.node.poll_output() {
            assert!(matches!(output, Output::Event(Event::Rejected { .. })), "{output:?}");
        }
        assert_eq!(self.node.members(), before);
    }

    /// Hands in an authentic datagram from a member.
    pub fn hear(&mut self, from: u8, kind: u8, body: &[u8]) {
        let from = from % PEERS + 1;
        self.hear_sections(from, kind, &sections(from, kind, body));
    }

    /// Hands in an authentic datagram with any sections, from member 1 to 5.
    pub fn hear_sections(&mut self, from: u8, kind: u8, sections: &[u8]) {
        self.sequence += 1;
        // Only a Hello has no receiver.
        let receiver = if kind == 1 { 0 } else { session(0).to_u64() };
        let bytes = seal(from, kind, receiver, self.sequence, sections);
        self.input(Input::Datagram { from: addr(from), bytes: &bytes });
    }

    /// Takes up to 200 steps, and then two seconds.
    pub fn live_through(&mut self, steps: &[Step]) {
        let mut last = &Step::Wait(0);
        for step in steps.iter().take(200) {
            match step {
                Step::Again(times) => (0..=times % 32).for_each(|_| self.take(last)),
                step => {
                    self.take(step);
                    last = step;
                }
            }
        }
        self.wait(Duration::from_secs(2));
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Wait(times) => self.wait(Duration::from_millis(50) * u32::from(*times)),
            Step::Body(from, kind, body) => {
                self.hear(*from, KINDS[usize::from(*kind) % KINDS.len()], body);
            }
            Step::Swim(from, swim) => self.hear(*from, 6, &swim.to_bytes()),
            Step::Garbage(bytes) => self.input(Input::Datagram { from: addr(1), bytes }),
            Step::Command(wish) => {
                self.requests += 1;
                self.input(Input::Command(wish.command(RequestId(self.requests))));
            }
            Step::Again(_) => {}
        }
    }

    fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.node.poll_timeout().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.input(Input::Timeout);
        }
        self.now = end;
    }

    /// Hands in an input, and checks what holds after each.
    fn input(&mut self, input: Input<'_>) {
        self.node.handle_input(input, self.now);
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Transmit { bytes, .. } => {
                    assert!(bytes.len() <= chisme_proto::MAX_DATAGRAM)
                }
                Output::Event(Event::Up(member)) => {
                    assert!(self.up.insert(member.name.clone()), "up twice: {member:?}");
                }
                Output::Event(Event::Down(member) | Event::Left(member)) => {
                    assert!(self.up.remove(&member.name), "it was not up: {member:?}");
                }
                _ => {}
            }
        }
        let up = self.node.members().into_iter().filter(|member| member.state.is_up());
        assert_eq!(up.map(|member| member.name).collect::<BTreeSet<_>>(), self.up);
        for usage in self.node.usage() {
            assert!(!usage.is_over(), "{usage}");
        }
    }
}

impl Wish {
    fn command(&self, request: RequestId) -> Command {
        match self {
            Self::Connect(to) => {
                let contacts = vec![Contact { addr: addr(to % NAMES), wanted_name: None }];
                Command::Connect { request, contacts }
            }
            Self::Ping(number) => Command::Ping { request, name: name(number % NAMES) },
            Self::Encrypt(n) => {
                Command::Encrypt(Encryption::ALL[usize::from(*n) % Encryption::ALL.len()])
            }
            Self::Follow => Command::FollowContacts,
            Self::Clock(millis) => Command::SetClock(*millis),
            Self::Seeds => Command::ResolveSeeds,
            Self::Keys(how, cookie) => {
                let cookie = StretchedCookie::stretch(&a_cookie(cookie % 4));
                let key = KeyRing::new(&cookie, &ClusterName::default()).id();
                let change = match how % 5 {
                    0 => KeyChange::None,
                    1 => KeyChange::Accept(cookie),
                    2 => KeyChange::Seal(key),
                    3 => KeyChange::Revoke(key),
                    _ => KeyChange::Only(key),
                };
                Command::ChangeKeys { request, change }
            }
            Self::Leave => Command::Leave,
        }
    }
}

impl Swim {
    fn to_bytes(&self) -> Vec<u8> {
        let message = self.message % 7;
        let mut body = vec![message];
        if (2..=5).contains(&message) {
            let about = self.about % PEERS + 1;
            body.extend(&Sha256::digest(name(about).as_str())[..16]);
            body.extend(session(about).to_u64().to_be_bytes());
        }
        if message <= 5 {
            body.push(self.probe);
        }
        let updates = &self.updates[..self.updates.len().min(8)];
        if !updates.is_empty() {
            body.extend([0, updates.len() as u8]);
            updates.iter().for_each(|claim| claim.append_to(&mut body));
        }
        body
    }
}

impl Claim {
    fn append_to(&self, body: &mut Vec<u8>) {
        let number = self.name % NAMES;
        append_name_and_address(number, body);
        let session = session(number).to_u64() + (u64::from(self.newer_session) << 16);
        body.extend(session.to_be_bytes());
        body.push(251);
        // After the highest incarnations, a node needs a new session.
        let incarnation = match self.incarnation {
            0..192 => u16::from(self.incarnation % 8),
            _ => u16::MAX - u16::from(self.incarnation % 4),
        };
        body.extend(incarnation.to_le_bytes());
        body.push(self.status % 6);
    }
}

fn append_name_and_address(number: u8, out: &mut Vec<u8>) {
    let name = name(number);
    out.push(name.as_str().len() as u8);
    out.extend(name.as_str().bytes());
    // An IPv4 address, and no IPv6 address.
    out.extend([1, 10, 0, 0, number + 1, 251]);
    out.extend(4747_u16.to_le_bytes());
    out.push(0);
}

/// Returns the sections of a datagram with this body.
fn sections(from: u8, kind: u8, body: &[u8]) -> Vec<u8> {
    let mut sender = Vec::new();
    append_name_and_address(from, &mut sender);
    sender.push(0);
    let mut bytes = Vec::new();
    for (section, payload) in [(1, &sender[..]), (2, &body[..body.len().min(1_000)])] {
        bytes.push(section);
        bytes.extend((payload.len() as u16).to_be_bytes());
        bytes.extend(payload);
    }
    // Hello and Proof are padded to 448 bytes, of which 46 are header and tag.
    if matches!(kind, 1 | 3) && bytes.len() < 402 {
        let padding = 402_usize.saturating_sub(bytes.len() + 3);
        bytes.push(4);
        bytes.extend((padding as u16).to_be_bytes());
        bytes.resize(bytes.len() + padding, 0);
    }
    bytes
}

fn seal(from: u8, kind: u8, receiver: u64, sequence: u64, sections: &[u8]) -> Vec<u8> {
    // Datagrams about keys are always encrypted.
    let is_encrypted = kind == 14;
    let info = if is_encrypted { "encryption" } else { "datagram" };
    let mut key = [0; 36];
    Hkdf::<Sha256>::new(None, &[0x5a; 32])
        .expand(format!("chisme {info} key v1 default").as_bytes(), &mut key)
        .expect("36 bytes are within what HKDF can give");
    let mut bytes = vec![1, kind];
    bytes.extend(&key[32..]);
    for number in [session(from).to_u64(), receiver, sequence] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.extend(&sections[..sections.len().min(1_178)]);
    if is_encrypted {
        let salt = [1; 8];
        let nonce = [&salt, &bytes[6..14], &bytes[22..30]].concat();
        let nonce: [u8; 24] = nonce.try_into().expect("three times 8 bytes");
        let mut body = bytes.split_off(30);
        bytes.extend(salt);
        let cipher = XChaCha20Poly1305::new_from_slice(&key[..32]).expect("32 bytes");
        let tag =
            cipher.encrypt_inout_detached(&XNonce::from(nonce), &bytes, (&mut body[..]).into());
        return [&bytes[..], &body, &tag.expect("it is short")].concat();
    }
    let mac = Hmac::<Sha256>::new_from_slice(&key[..32]).expect("HMAC takes keys of any length");
    let tag = mac.chain_update(&bytes).finalize().into_bytes();
    bytes.extend(&tag[..16]);
    bytes
}
