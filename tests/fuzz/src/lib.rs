//! Drives a cluster member with fuzzer-generated input. Datagrams are encoded independently of
//! `chisme-proto`, following protocol.md.

pub mod api;
mod command;
mod detector;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use arbitrary::Arbitrary;
use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Endpoints, Event, Greeting, Identity, Input,
    Instant, KeyRing, Kind, LifelineId, Node, NodeName, Output, ProbeId, Received, RequestId,
    SeedPort, Session, StretchedCookie, Warning,
};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

pub use self::command::FuzzCommand;
pub use self::detector::{Claim, DetectorMessage, Route, Swim};
pub use self::samples::Sample;

/// The initial number of peers. Kept small so that random inputs often hit the same member.
const PEERS: u8 = 5;

/// The number of distinct node names. Nodes numbered above [`PEERS`] start out as non-members.
const NAMES: u8 = 16;

/// The member limit, low enough that a few joins reach it.
const MAX_MEMBERS: usize = 8;

/// One input to the member under test.
#[derive(Arbitrary, Clone, Debug)]
pub enum Step {
    /// Advance time by this many steps of 50 ms.
    Wait(u8),
    /// A member sends a datagram of any kind.
    Body(u8, u8, Vec<u8>),
    /// A member sends a foca packet, a probe or a probe ack.
    Detector(u8, Route, DetectorMessage),
    /// An unauthenticated datagram arrives.
    Garbage(Vec<u8>),
    /// The application issues a command.
    Command(FuzzCommand),
    /// Repeats the previous step up to 32 times, which helps the fuzzer reach limits.
    Again(u8),
    /// A member or a newcomer sends a datagram of any kind. The body is a valid sample, possibly
    /// with a few bytes mutated.
    Sample(u8, Sample),
    /// Like `Sample`, but sent as the first bytes of a TCP connection.
    Connection(u8, Sample),
    /// A member sends a fragment of a message.
    Message(u8, Fragment),
    /// The driver reports the result of a probe, a lifeline or a seed lookup.
    Report(Report),
    /// A member broadcasts membership updates.
    Updates(u8, Vec<Claim>),
}

/// A message fragment. Its fields map to small ranges so that random fragments often reassemble.
#[derive(Arbitrary, Clone, Debug)]
pub struct Fragment {
    is_requested: bool,
    origin: u8,
    number: u8,
    /// Encodes both the fragment's index and the message's fragment count.
    shape: u8,
}

/// A driver input other than a datagram.
#[derive(Arbitrary, Clone, Debug)]
pub enum Report {
    /// A member's host refused the last probe.
    Refused,
    /// A member's kernel answered a host probe.
    HostAnswered,
    /// The most recent lifeline closed. The flag is `true` if it had been established.
    LifelineEnded(bool),
    /// The seeds resolve to the given member.
    Seed(u8),
    /// The seed lookup failed.
    NoSeeds,
    /// A TCP probe of a seed finished. The fields select the seed and the result.
    SeedProbed(u8, u8),
    /// A seed's DNS name does not exist.
    MissingSeeds,
    /// A host probe was answered with a TCP reset.
    HostReset,
    /// The next datagram has waited in the socket during a pause.
    Pause,
}

/// The node under test, and the state needed to check its invariants.
pub struct Member {
    node: Node,
    now: Instant,
    sequence: u64,
    requests: u64,
    up: BTreeSet<NodeName>,
    down: BTreeSet<NodeName>,
    is_leaving: bool,
    is_next_datagram_stale: bool,
    secrets: Secrets,
    last_probe: Option<ProbeId>,
    last_lifeline: Option<LifelineId>,
    /// Tracks which handlers have been reached. Only tests enable this, because it would slow the
    /// fuzzer down.
    coverage: Option<Coverage>,
}

/// Random values captured from the node's latest handshakes and probes, in wire format. Valid
/// replies must echo them, and the fuzzer cannot guess them.
#[derive(Default)]
struct Secrets {
    nonce: Option<Vec<u8>>,
    challenge: Option<Vec<u8>>,
    token: [u8; 4],
}

/// The datagram kinds, commands and inputs that have reached the node's handlers.
#[derive(Default)]
struct Coverage {
    kinds: BTreeSet<Kind>,
    commands: BTreeSet<String>,
    inputs: BTreeSet<String>,
    /// Whether the node has delivered a peer's message to its subscribers.
    has_delivered: bool,
}

/// Selects an element using one byte of fuzzer input.
fn pick<T>(all: &[T], byte: u8) -> &T {
    &all[usize::from(byte) % all.len()]
}

/// Maps a byte to a member number: usually a peer, sometimes an unknown node or the node under
/// test.
const fn any_member(byte: u8) -> u8 {
    if byte < 192 { byte % PEERS + 1 } else { byte % NAMES }
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default()
}

/// Returns a distinct cookie for each `number`. Cookie 0 is the cluster's initial cookie.
fn numbered_cookie(number: u8) -> Cookie {
    Cookie::new(&format!("{:02x}", 0x5a + number).repeat(32)).expect("valid")
}

fn name(number: u8) -> NodeName {
    NodeName::parse(&format!("n{number}@fuzz")).expect("valid")
}

fn name_hash(name: &str) -> Vec<u8> {
    Sha256::digest(name)[..16].to_vec()
}

fn identity(number: u8) -> Identity {
    Identity {
        name: name(number),
        session: session(number),
        endpoints: Endpoints::one(addr(number)),
    }
}

fn contact(number: u8) -> Contact {
    Contact::from(addr(number % NAMES))
}

fn addr(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number + 1], 4747))
}

/// Returns a member's initial session. Member 0 is the node under test.
fn session(number: u8) -> Session {
    Session::from_u64(0x68a0_bf5b_a2f4_0000 + u64::from(number))
}

impl Member {
    /// Starts a member with five peers.
    ///
    /// # Panics
    /// If the node violates an invariant. The same applies to all other methods.
    pub fn start() -> Self {
        let cookie = StretchedCookie::stretch(&numbered_cookie(0));
        let mut config = Config::new(KeyRing::new(&cookie, &ClusterName::default()));
        config.max_members = MAX_MEMBERS;
        let now = Instant::default();
        let node = Node::new(config, identity(0), [7; 32], now).expect("valid settings");
        let mut member = Self {
            node,
            now,
            sequence: 0,
            requests: 0,
            up: BTreeSet::new(),
            down: BTreeSet::new(),
            is_leaving: false,
            is_next_datagram_stale: false,
            secrets: Secrets::default(),
            last_probe: None,
            last_lifeline: None,
            coverage: None,
        };
        member.input(Input::Command(Command::Assume((1..=PEERS).map(identity).collect())));
        member
    }

    /// Delivers an unauthenticated datagram and asserts that it has no effect.
    pub fn expect_silence(&mut self, bytes: &[u8]) {
        let before = self.node.members();
        self.node.handle_input(Input::Datagram { from: addr(1), bytes }, self.now);
        while let Some(output) = self.node.poll_output() {
            assert!(
                matches!(output, Output::Event(Event::Warning(Warning::Rejected { .. }))),
                "{output:?}"
            );
        }
        assert_eq!(self.node.members(), before);
    }

    /// Delivers an authenticated datagram from a peer.
    pub fn receive(&mut self, from: u8, kind: u8, body: &[u8]) {
        let from = from % PEERS + 1;
        self.receive_sections(from, kind, &sections(from, kind, body));
    }

    /// Delivers an authenticated datagram with arbitrary sections. `from` is any node number.
    pub fn receive_sections(&mut self, from: u8, kind: u8, sections: &[u8]) {
        let bytes = self.seal(from, kind, sections);
        if std::mem::take(&mut self.is_next_datagram_stale) {
            return self.input(Input::StaleDatagram { from: addr(from), bytes: &bytes });
        }
        let accepted = self.node.status().counters.datagrams_accepted;
        self.input(Input::Datagram { from: addr(from), bytes: &bytes });
        let was_accepted = self.node.status().counters.datagrams_accepted > accepted;
        let Some(kind) = Kind::decode(kind).filter(|_| was_accepted) else { return };
        // Don't count datagrams that the node accepts but then ignores.
        let is_handled = match kind {
            Kind::Lifeline => false,
            Kind::LeavingAck => self.is_leaving,
            _ => !self.is_leaving,
        };
        if is_handled && let Some(coverage) = &mut self.coverage {
            coverage.kinds.insert(kind);
        }
    }

    /// Delivers a datagram as the first bytes of an incoming TCP connection.
    fn accept(&mut self, from: u8, kind: Kind, body: &[u8]) {
        let bytes = self.seal(from, kind as u8, &sections(from, kind as u8, body));
        let is_kept = self.node.accept_lifeline(addr(from), &bytes, self.now).is_some();
        self.check_outputs();
        if is_kept && let Some(coverage) = &mut self.coverage {
            coverage.kinds.insert(kind);
        }
    }

    fn seal(&mut self, from: u8, kind: u8, sections: &[u8]) -> Vec<u8> {
        self.sequence += 1;
        // Every datagram kind except `Hello` and `Redial` is addressed to the receiver's session.
        let receiver = if kind == Kind::Hello as u8 || kind == Kind::Redial as u8 {
            Session::from_u64(0)
        } else {
            self.node.local().session
        };
        let mut bytes = vec![2, kind, 0, 0, 0, 0];
        for number in [session(from).to_u64(), receiver.to_u64(), self.sequence] {
            bytes.extend(number.to_be_bytes());
        }
        bytes.extend(&sections[..sections.len().min(1_186)]);
        encrypt(bytes)
    }

    /// Runs up to 200 steps and then advances the clock by two seconds.
    pub fn run_steps(&mut self, steps: &[Step]) {
        let mut last = &Step::Wait(0);
        for step in steps.iter().take(200) {
            match step {
                Step::Again(times) => (0..=times % 32).for_each(|_| self.run_step(last)),
                step => {
                    self.run_step(step);
                    last = step;
                }
            }
        }
        self.wait(Duration::from_secs(2));
    }

    fn run_step(&mut self, step: &Step) {
        match step {
            Step::Wait(times) => self.wait(Duration::from_millis(50) * u32::from(*times)),
            Step::Body(from, kind, body) => {
                self.receive(*from, *pick(Kind::ALL, *kind) as u8, body);
            }
            Step::Detector(from, route, message) => {
                let sender = from % PEERS + 1;
                let (kind, body) =
                    message.encode(*route, sender, self.node.session(), self.secrets.token);
                self.receive(*from, kind as u8, &body);
            }
            Step::Updates(from, claims) => {
                self.receive(*from, Kind::Updates as u8, &detector::updates(claims));
            }
            Step::Garbage(bytes) => self.input(Input::Datagram { from: addr(1), bytes }),
            Step::Command(command) => {
                self.requests += 1;
                self.is_leaving |= matches!(command, FuzzCommand::Leave);
                self.input(Input::Command(command.to_command(RequestId(self.requests))));
            }
            Step::Again(_) => {}
            Step::Sample(from, sample) => {
                let from = any_member(*from);
                let kind = sample.kind() as u8;
                self.receive_sections(
                    from,
                    kind,
                    &sections(from, kind, &sample.body(&self.secrets)),
                );
            }
            Step::Connection(from, sample) => {
                self.accept(any_member(*from), sample.kind(), &sample.body(&self.secrets));
            }
            Step::Message(from, fragment) => {
                self.receive(*from, Kind::Transfer as u8, &fragment.to_bytes())
            }
            Step::Report(Report::Pause) => self.is_next_datagram_stale = true,
            Step::Report(report) => {
                if let Some(input) = self.input_of(report) {
                    self.input(input);
                }
            }
        }
    }

    /// Converts a report to an input. Returns `None` if there is no probe or lifeline to report on.
    fn input_of(&self, report: &Report) -> Option<Input<'static>> {
        Some(match *report {
            Report::Refused => Input::Refused(self.last_probe?),
            Report::HostAnswered => Input::HostAnswered(self.last_probe?),
            Report::HostReset => Input::HostReset(self.last_probe?),
            Report::Pause => return None,
            Report::LifelineEnded(was_open) => {
                Input::LifelineEnded { lifeline: self.last_lifeline?, was_open }
            }
            Report::Seed(number) => Input::SeedsResolved(vec![contact(number)]),
            Report::MissingSeeds => Input::SeedsMissing(Vec::new()),
            Report::NoSeeds => Input::SeedsUnanswered(Vec::new()),
            Report::SeedProbed(number, port) => {
                let [ready, starting] = [Greeting::Ready, Greeting::Starting].map(SeedPort::Node);
                let port = *pick(&[ready, SeedPort::Closed, SeedPort::Silent, starting], port);
                Input::SeedProbed { addr: contact(number).addr, port }
            }
        })
    }

    fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.node.poll_timeout().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.input(Input::Timeout);
        }
        self.now = end;
    }

    fn input(&mut self, input: Input<'_>) {
        if !self.is_leaving || matches!(input, Input::Command(Command::Leave)) {
            self.record_coverage(&input);
        }
        self.node.handle_input(input, self.now);
        self.check_outputs();
    }

    fn record_coverage(&mut self, input: &Input<'_>) {
        let Some(coverage) = &mut self.coverage else { return };
        coverage.inputs.insert(first_word(&format!("{input:?}")).to_owned());
        if let Input::Command(command) = input {
            coverage.commands.insert(first_word(&format!("{command:?}")).to_owned());
        }
    }

    /// Drains the node's outputs and checks the invariants that must hold after every input.
    fn check_outputs(&mut self) {
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Transmit { bytes, probe, .. } => {
                    assert!(bytes.len() <= chisme_proto::MAX_DATAGRAM);
                    self.secrets.read(&bytes);
                    self.last_probe = probe.or(self.last_probe);
                }
                Output::ProbeHost { probe, .. } => self.last_probe = Some(probe),
                Output::OpenLifeline { lifeline, .. } => self.last_lifeline = Some(lifeline),
                Output::Received(Received::Message(message)) if message.from != name(0) => {
                    if let Some(coverage) = &mut self.coverage {
                        coverage.has_delivered = true;
                    }
                }
                Output::Event(Event::Up(member)) => {
                    assert!(self.up.insert(member.name.clone()), "up twice: {member:?}");
                    self.down.remove(&member.name);
                }
                Output::Event(Event::Down(member)) => {
                    assert!(self.up.remove(&member.name), "it was not up: {member:?}");
                    self.down.insert(member.name);
                }
                // A `Left` event may follow a `Down` event if the member turns out to be gone for
                // good.
                Output::Event(Event::Left(member)) => {
                    let was_known = self.up.remove(&member.name) || self.down.remove(&member.name);
                    assert!(was_known, "it was neither up nor down: {member:?}");
                }
                _ => {}
            }
        }
        let up = self.node.members().into_iter().filter(|member| member.state.is_up());
        assert_eq!(up.map(|member| member.name).collect::<BTreeSet<_>>(), self.up);
        for usage in self.node.usage() {
            assert!(!usage.is_over(), "{usage}");
        }
        assert_eq!(self.node.status().counters.swim_errors, 0, "foca has reported an error");
    }
}

impl Secrets {
    /// Captures the nonce, challenge or token from a `Hello`, `HelloAck` or `Probe` datagram, if it
    /// is sealed with the first cookie.
    fn read(&mut self, datagram: &[u8]) {
        if datagram[2..6] != AUTHENTICATION_KEY[32..] {
            return;
        }
        let (sealed, tag) = datagram.split_at(datagram.len() - 16);
        let mut sections = sealed[30..].to_vec();
        apply_key_stream(tag, &mut sections);
        // Skip the Sender section to reach the body.
        let sender_len = usize::from(u16::from_be_bytes([sections[1], sections[2]]));
        let Some(body) = sections.get(3 + sender_len + 3..) else { return };
        // These offsets assume a 9-byte nonce and an IPv4 address.
        match Kind::decode(datagram[1]) {
            Some(Kind::Hello) => self.nonce = body.get(2..11).map(Vec::from),
            Some(Kind::HelloAck) => self.challenge = body.get(19..35).map(Vec::from),
            Some(Kind::Probe) => self.token = body.first_chunk().copied().unwrap_or_default(),
            _ => {}
        }
    }
}

impl Fragment {
    /// Returns the body of a `Transfer` datagram that carries this fragment.
    fn to_bytes(&self) -> Vec<u8> {
        const FRAGMENT_BYTES: u16 = 272;
        const MESSAGE: u8 = 1;
        const U16_FOLLOWS: u8 = 251;
        let origin = any_member(self.origin);
        let count = [1, 1, 2, 4][usize::from(self.shape % 4)];
        let mut body = vec![1, u8::from(self.is_requested)];
        body.extend(name_hash(name(origin).as_str()));
        body.extend(session(origin).to_u64().to_be_bytes());
        body.extend([MESSAGE, self.number % 4 + 1, U16_FOLLOWS]);
        body.extend((u16::from(count) * FRAGMENT_BYTES).to_le_bytes());
        body.extend([self.shape / 4 % count, U16_FOLLOWS]);
        body.extend(FRAGMENT_BYTES.to_le_bytes());
        // Fill with ones so that the reassembled message starts with a valid one-byte topic.
        body.extend([1; FRAGMENT_BYTES as usize]);
        body
    }
}

fn append_name_and_address(number: u8, out: &mut Vec<u8>) {
    let name = name(number);
    out.push(name.as_str().len() as u8);
    out.extend(name.as_str().bytes());
    // Encode the endpoints: only an IPv4 address.
    out.extend([1, 10, 0, 0, number + 1, 251]);
    out.extend(4747_u16.to_le_bytes());
}

/// Returns the encoded sections of a datagram that carries `body`.
fn sections(from: u8, kind: u8, body: &[u8]) -> Vec<u8> {
    let mut sender = Vec::new();
    append_name_and_address(from, &mut sender);
    // Use incarnation 0 and a `max_freeze` of 10 s, and vary the flags by member.
    sender.extend([0, from % 4, 20]);
    let mut bytes = Vec::new();
    for (section, payload) in [(1, &sender[..]), (2, &body[..body.len().min(1_000)])] {
        bytes.push(section);
        bytes.extend((payload.len() as u16).to_be_bytes());
        bytes.extend(payload);
    }
    // Pad `Hello` and `Proof` datagrams to 448 bytes. The header and tag take 46 bytes, which
    // leaves 402 for the sections.
    if matches!(Kind::decode(kind), Some(Kind::Hello | Kind::Proof)) && bytes.len() < 402 {
        let padding = 402_usize.saturating_sub(bytes.len() + 3);
        bytes.push(4);
        bytes.extend((padding as u16).to_be_bytes());
        bytes.resize(bytes.len() + padding, 0);
    }
    bytes
}

/// The HMAC key of the first cookie, followed by its key id.
static AUTHENTICATION_KEY: LazyLock<[u8; 36]> = LazyLock::new(|| derive("authentication"));
static ENCRYPTION_KEY: LazyLock<[u8; 32]> = LazyLock::new(|| derive("encryption"));

fn derive<const N: usize>(purpose: &str) -> [u8; N] {
    let mut key = [0; N];
    Hkdf::<Sha256>::new(None, &[0x5a; 32])
        .expand(format!("chisme {purpose} key v2 default").as_bytes(), &mut key)
        .expect("a key is within what HKDF can give");
    key
}

/// Turns a header and its sections into a datagram.
fn encrypt(mut bytes: Vec<u8>) -> Vec<u8> {
    let (key, id) = AUTHENTICATION_KEY.split_at(32);
    bytes[2..6].copy_from_slice(id);
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    let tag = &mac.chain_update(&bytes).finalize().into_bytes()[..16];
    apply_key_stream(tag, &mut bytes[30..]);
    bytes.extend(tag);
    bytes
}

fn apply_key_stream(tag: &[u8], body: &mut [u8]) {
    let cipher = XChaCha20::new_from_slices(&*ENCRYPTION_KEY, &[tag, &[0; 8]].concat());
    cipher.expect("the nonce has 24 bytes").apply_keystream(body);
}
