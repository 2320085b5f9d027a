//! The readiness state machine: whether this node has found its cluster, and knows its members.
//!
//! [`Readiness::next`] defines every transition, [`Readiness::obstacle`] every reason to keep
//! searching, and [`Readiness::deadline`] every timeout. The book states the same rules under
//! "Readiness" in guarantees.md.
//!
//! Other modules only supply evidence, at this pace:
//!
//! - The seeds are looked up at the start. While the node is alone, the lookups repeat with a
//!   backoff from 1 to 15 s. A lookup waits for its slowest seed, for up to 5 s.
//! - Each lookup dials the seed addresses. A seed that answers the handshake has its finding after
//!   two round trips. Any other dial takes 8 s, even if the port is closed.
//! - Such a dial probes the TCP port after 0.5 s and 4 s, which updates an earlier finding at once.
//! - The node gives up on a member's record after 10 s without progress, or after 60 s.

use std::net::SocketAddr;
use std::time::Duration;

use super::Members;
use crate::types::is_usable;
use crate::wire::SeedRejection;
use crate::{Config, ContactResult, Endpoints, Greeting, Instant, NodeState, NotReady};

/// How long to wait for the complete member list after first contact with a member.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a restarted node waits for its former peers to find it. Their sweep of redials takes
/// less than that.
const FORMER_PEERS_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a [`Rejection`] or a [`LastRefusal`] counts. Remembering it stops this node from
/// starting its own cluster while the seed is restarting.
pub(crate) const REJECTION_MEMORY: Duration = Duration::from_secs(60);

/// How long after startup a searching node greets with `Greeting::Starting`, which can make other
/// starting nodes wait for it. The period is long enough for a 30 s negative DNS cache entry to
/// expire and for the seeds to be dialled.
const STARTUP_TIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Not ready: the node is looking for its cluster. This is the initial state. `listed` is when
    /// a peer's member list arrived, if one has.
    Searching { why: NotReady, listed: Option<Instant> },
    /// Ready: the node is the first of its cluster.
    First,
    /// Not ready: the node was first, but has since found a sign of another cluster.
    Doubting(NotReady),
    /// Ready: like `First`, but the node had peers before its restart, and has given up on them.
    MissingPeers,
    /// Not ready: the node has found its cluster, and waits for a member list.
    FetchingMembers { since: Instant },
    /// Not ready: the node waits for the records of the members that were up at `listed`.
    FetchingRecords { listed: Instant },
    /// The node lost all members before it had their list. Ready if there is no obstacle.
    Stranded(Option<NotReady>),
    /// Ready, even if the node loses all members later, because it may be the last survivor.
    Joined,
    /// Not ready: the node is leaving, or has stopped.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The node has handled an input, so the [`Facts`] may have changed.
    Changed,
    LookedUp(Lookup),
    /// The seed at this address greets as ready, but has ignored a whole dial.
    IgnoredBy(SocketAddr),
    /// A peer reports a rejection. It applies to this node too, because both have the same cookie.
    PeerRejected(SeedRejection),
    /// A handshake has ended with a refusal, for example because the name is taken.
    Refused,
    /// A later dial to the address of the last refusal has ended without a refusal.
    NoLongerRefused,
    /// A ready member has admitted this node.
    Accepted,
    /// This node knows every member that a peer knows.
    ListComplete,
    /// Another process has taken this node's name, and this node has dropped all members.
    NameLost,
    Stopping,
    /// The deadline has expired.
    Timeout,
}

/// The outcome of a seed lookup, from least to most conclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookup {
    /// A lookup timed out or failed, so the address list may be incomplete.
    Unanswered,
    /// A seed has no address, for example because its name does not exist.
    Missing,
    /// Every seed has an address, or there are no seeds.
    Answered,
}

/// What the node knows at this moment.
pub(crate) struct Facts<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) endpoints: Endpoints,
    pub(crate) members: &'a Members,
    /// Whether members are unreachable, and none answers.
    pub(crate) is_cut_off: bool,
    pub(crate) seeds: Vec<Seed<'a>>,
}

/// What is known about one seed address.
pub(crate) struct Seed<'a> {
    pub(crate) addr: SocketAddr,
    pub(crate) finding: &'a ContactResult,
    /// Whether a dial is under way, and its TCP probe has found no node.
    pub(crate) seems_vacant: bool,
    /// Whether the address is only a guess, so that its silence hides no cluster.
    pub(crate) is_guess: bool,
}

/// The state, and the past evidence that still counts.
#[derive(Debug)]
pub(crate) struct Readiness {
    state: State,
    started: Instant,
    /// The most conclusive lookup so far, so that a later DNS outage changes nothing.
    lookup: Lookup,
    /// Whether any lookup has ended, even in failure.
    has_looked_up: bool,
    /// Whether this node has started the cluster. A misconfigured seed that appears later must not
    /// make such a node unready.
    is_founder: bool,
    /// Whether this node has reached `NotReady::FormerPeers` without `require_seeds`, and has not
    /// joined since.
    has_waited_for_peers: bool,
    has_silent_seed: bool,
    refusal: Option<LastRefusal>,
    rejection: Option<Rejection>,
}

/// The last refusal of this node, or the loss of its name.
#[derive(Clone, Copy, Debug)]
enum LastRefusal {
    /// No dial has shown yet that the cause is gone.
    Standing {
        at: Instant,
    },
    Expiring {
        until: Instant,
    },
}

/// A ready seed that has ignored this node or a peer.
#[derive(Clone, Copy, Debug)]
struct Rejection {
    seed: SocketAddr,
    until: Instant,
}

impl Readiness {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            state: State::Searching { why: NotReady::SeedsUnresolved, listed: None },
            started: now,
            lookup: Lookup::Unanswered,
            has_looked_up: false,
            is_founder: false,
            has_waited_for_peers: false,
            has_silent_seed: false,
            refusal: None,
            rejection: None,
        }
    }

    pub(crate) fn handle(&mut self, evidence: Evidence, facts: &Facts<'_>) {
        self.remember(evidence, facts);
        let mut next = self.next(evidence, facts);
        // One change of the facts can lead through several states.
        while evidence == Evidence::Changed && next != self.state {
            self.state = next;
            next = self.next(evidence, facts);
        }
        self.state = next;
        self.has_silent_seed = facts.has_silent_seed();
        if facts.config.require_seeds && matches!(next, State::First | State::MissingPeers) {
            self.is_founder = true;
        }
        if next == State::Joined {
            self.has_waited_for_peers = false;
        } else if !facts.config.require_seeds && self.not_ready() == Some(NotReady::FormerPeers) {
            self.has_waited_for_peers = true;
        }
    }

    fn remember(&mut self, evidence: Evidence, facts: &Facts<'_>) {
        let requires_seeds = facts.config.require_seeds;
        self.rejection.take_if(|rejection| rejection.until <= facts.now);
        self.has_looked_up |= matches!(evidence, Evidence::LookedUp(_));
        match evidence {
            Evidence::LookedUp(Lookup::Unanswered) => {}
            Evidence::LookedUp(Lookup::Missing) if requires_seeds => {
                self.lookup = self.lookup.max(Lookup::Missing);
            }
            Evidence::LookedUp(Lookup::Missing | Lookup::Answered) => {
                self.lookup = Lookup::Answered;
                // A seed that has rejected this node may be unlisted only while it restarts.
                self.is_founder |= facts.is_only_seed() && self.rejection.is_none();
            }
            Evidence::IgnoredBy(seed) => {
                self.rejection = Some(Rejection { seed, until: facts.now + REJECTION_MEMORY });
            }
            Evidence::PeerRejected(SeedRejection { seed, seconds }) => {
                let until = facts.now + Duration::from_secs(seconds.into()).min(REJECTION_MEMORY);
                if self.rejection.is_none_or(|known| known.until < until) {
                    self.rejection = Some(Rejection { seed, until });
                }
            }
            Evidence::Refused | Evidence::NameLost => {
                self.refusal = Some(LastRefusal::Standing { at: facts.now });
            }
            Evidence::NoLongerRefused => {
                if let Some(LastRefusal::Standing { at }) = self.refusal {
                    self.refusal = Some(LastRefusal::Expiring { until: at + REJECTION_MEMORY });
                }
            }
            _ => {}
        }
        if matches!(self.refusal, Some(LastRefusal::Expiring { until }) if until <= facts.now) {
            self.refusal = None;
        }
    }

    /// Returns the state that follows from `evidence`. The first matching arm applies.
    fn next(&self, evidence: Evidence, facts: &Facts<'_>) -> State {
        use Evidence::{Accepted, Changed, ListComplete, NameLost, Stopping, Timeout};
        use State::{
            Doubting, FetchingMembers, FetchingRecords, First, Joined, MissingPeers, Searching,
            Stopped, Stranded,
        };

        let Facts { now, config, members, .. } = *facts;
        match (self.state, evidence) {
            (Stopped, _) | (_, Stopping) => Stopped,
            (_, NameLost) => Searching { why: NotReady::Refused, listed: None },

            // Fetch the list again, because a list from an unready member may be incomplete.
            (Searching { .. } | Doubting(_), Accepted) => FetchingMembers { since: now },
            (Searching { why, listed: None }, ListComplete) => Searching { why, listed: Some(now) },
            (Searching { listed, .. }, Changed) => match (self.obstacle(facts), listed) {
                (Some(why), _) => Searching { why, listed },
                (None, Some(listed)) if facts.has_peer() => FetchingRecords { listed },
                (None, None) if facts.has_peer() => FetchingMembers { since: now },
                (None, _) if config.had_peers => MissingPeers,
                (None, _) => First,
            },

            // A first node may be serving requests already, so it does not wait for a member list.
            (First | Doubting(_), Changed) => match self.obstacle(facts) {
                Some(why) => Doubting(why),
                None if facts.has_peer() => Joined,
                None => First,
            },
            (MissingPeers, Changed) => match self.obstacle(facts) {
                Some(why) => Searching { why, listed: None },
                None if facts.has_peer() => FetchingMembers { since: now },
                None => MissingPeers,
            },

            (FetchingMembers { .. }, Timeout) => FetchingRecords { listed: now },
            (FetchingMembers { .. } | Stranded(_), ListComplete) => FetchingRecords { listed: now },
            (FetchingMembers { .. } | Stranded(_), Changed) if members.up() == 0 => {
                match self.obstacle(facts) {
                    None if !config.had_peers => Joined,
                    obstacle => Stranded(obstacle),
                }
            }
            (Stranded(_), Changed) => FetchingMembers { since: now },

            // The members that a cut-off node declares down may be running, with unknown records.
            (FetchingRecords { .. }, Changed) if facts.is_cut_off => FetchingMembers { since: now },
            (FetchingRecords { listed }, Changed) if !members.awaits_record_since(listed) => Joined,

            (unchanged, _) => unchanged,
        }
    }

    /// Returns why this node may neither settle for its peers nor start a cluster.
    fn obstacle(&self, facts: &Facts<'_>) -> Option<NotReady> {
        if facts.has_peer() {
            // Two nodes with the same wrong cookie find each other, so a peer is no proof.
            return self.seed_obstacle(facts);
        }
        if self.refusal.is_some() {
            return Some(NotReady::Refused);
        }
        if let Some(obstacle) = self.seed_obstacle(facts) {
            return Some(obstacle);
        }
        if facts.config.had_peers && facts.now - self.started < FORMER_PEERS_TIMEOUT {
            return Some(NotReady::FormerPeers);
        }
        if facts.members.up() > 0 {
            // The node has heard of members, but none has answered yet.
            return Some(NotReady::SeedsSilent);
        }
        None
    }

    /// Returns why the seeds may lead to a cluster that this node has not joined.
    fn seed_obstacle(&self, facts: &Facts<'_>) -> Option<NotReady> {
        if self.is_founder {
            return None;
        }
        if let Some(rejection) = self.rejection {
            return Some(NotReady::SeedIgnoresNode(rejection.seed));
        }
        // By default, a node with peers waits only to learn whether a seed rejects it.
        let is_lenient = facts.has_peer() && !facts.config.require_seeds;
        let mut obstacle = match self.lookup {
            Lookup::Answered => None,
            Lookup::Missing if facts.has_peer() => None,
            // The name servers may run on the hosts that are starting.
            Lookup::Unanswered if is_lenient && self.has_looked_up => None,
            Lookup::Missing | Lookup::Unanswered => Some(NotReady::SeedsUnresolved),
        };
        // Silence may mean that this node's own network is down, unless another node was heard.
        let trusts_silence = !facts.config.require_seeds || facts.has_peer() || facts.is_greeted();
        for &Seed { addr, finding, seems_vacant, .. } in &facts.seeds {
            let is_settled = match finding {
                ContactResult::Refused(_) => return Some(NotReady::Refused),
                ContactResult::Ignored(Greeting::Ready) => {
                    return Some(NotReady::SeedIgnoresNode(addr));
                }
                // Of two starting nodes that ignore each other, the lower address becomes ready.
                ContactResult::Ignored(Greeting::Starting) if facts.is_below_own(addr) => {
                    return Some(NotReady::SeedIgnoresNode(addr));
                }
                ContactResult::Ignored(Greeting::Starting | Greeting::Stuck)
                | ContactResult::PortClosed
                | ContactResult::OtherNode(_)
                | ContactResult::Ourselves => true,
                ContactResult::NoGreeting => trusts_silence || facts.is_own_host(addr),
                // Without a peer, the finding is outdated, and the seed will be dialled again.
                ContactResult::Joined(_) | ContactResult::AlreadyKnown(_) => facts.has_peer(),
                ContactResult::Pending if is_lenient && seems_vacant => true,
                ContactResult::NoAnswer if is_lenient => true,
                ContactResult::NotAllowed => facts.has_peer(),
                // An unusable address, such as 0.0.0.0, is never dialled.
                ContactResult::Pending | ContactResult::NoAnswer | ContactResult::TooManyDials => {
                    facts.has_peer() && !is_usable(addr)
                }
            };
            if !is_settled {
                obstacle = obstacle.or(Some(NotReady::SeedsSilent));
            }
        }
        obstacle
    }

    /// Returns when time alone can change the state.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if let State::FetchingMembers { since } = self.state {
            return Some(since + MEMBER_LIST_TIMEOUT);
        }
        match (self.not_ready()?, self.refusal) {
            (NotReady::FormerPeers, _) => Some(self.started + FORMER_PEERS_TIMEOUT),
            (NotReady::Refused, Some(LastRefusal::Expiring { until })) => Some(until),
            _ => Some(self.rejection?.until),
        }
    }
}

/// The answers that follow from the state.
impl Readiness {
    /// Returns why the node is not ready, or `None` if it is.
    pub(crate) const fn not_ready(&self) -> Option<NotReady> {
        match self.state {
            State::First | State::MissingPeers | State::Joined => None,
            State::Searching { why, .. } | State::Doubting(why) => Some(why),
            State::FetchingMembers { .. } | State::FetchingRecords { .. } => {
                Some(NotReady::Syncing)
            }
            State::Stranded(obstacle) => obstacle,
            State::Stopped => Some(NotReady::Stopped),
        }
    }

    pub(crate) fn greeting(&self, now: Instant) -> Greeting {
        let is_new = now - self.started < STARTUP_TIME;
        match self.not_ready() {
            // Other nodes only care whether this node still waits for its seeds.
            None | Some(NotReady::Syncing | NotReady::FormerPeers) => Greeting::Ready,
            Some(NotReady::SeedsUnresolved | NotReady::SeedsSilent) if is_new => Greeting::Starting,
            Some(_) => Greeting::Stuck,
        }
    }

    /// Returns the node's role in the protocol, in which a node that is syncing has joined.
    pub(crate) const fn protocol_state(&self) -> NodeState {
        match self.state {
            State::Searching { .. } | State::Doubting(_) => NodeState::Joining,
            State::First | State::MissingPeers => NodeState::First,
            State::FetchingMembers { .. }
            | State::FetchingRecords { .. }
            | State::Stranded(_)
            | State::Joined => NodeState::Joined,
            State::Stopped => NodeState::Stopped,
        }
    }

    /// Returns whether the node has joined for good, so that the [`Facts`] no longer matter.
    pub(crate) fn is_settled(&self) -> bool {
        self.state == State::Joined
    }

    /// Returns whether the node must keep trying its seeds, even if it has peers.
    pub(crate) fn awaits_acceptance(&self) -> bool {
        self.protocol_state() == NodeState::Joining
    }

    pub(crate) const fn awaits_member_list(&self) -> bool {
        matches!(
            self.state,
            State::Searching { listed: None, .. }
                | State::MissingPeers
                | State::FetchingMembers { .. }
                | State::Stranded(_)
        )
    }

    /// Returns whether the node lacks only what the peers from before its restart know. It either
    /// still waits for them, or is ready because it has given up on them.
    pub(crate) const fn misses_former_peers(&self, config: &Config) -> bool {
        match self.not_ready() {
            None => matches!(self.state, State::MissingPeers | State::Stranded(None)),
            Some(NotReady::Refused | NotReady::SeedIgnoresNode(_) | NotReady::Stopped) => false,
            // The name server may have failed together with the peers.
            Some(NotReady::SeedsUnresolved) => config.had_peers && !config.require_seeds,
            // A peer that returns leads through other states, in which the node knows no less.
            Some(_) => self.has_waited_for_peers,
        }
    }

    /// Returns whether the node has started a cluster, although a silent seed may hide another.
    pub(crate) fn is_first_beside_silent_seed(&self) -> bool {
        self.has_silent_seed && self.protocol_state() == NodeState::First
    }

    /// Returns whether the node is joining, and a refusal or the loss of its name still counts.
    pub(crate) fn is_refused(&self) -> bool {
        self.refusal.is_some() && self.protocol_state() == NodeState::Joining
    }

    /// Returns the current rejection, for sharing with a peer.
    pub(crate) fn rejection(&self, now: Instant) -> Option<SeedRejection> {
        let Rejection { seed, until } = self.rejection?;
        // Round down and subtract a second, so that peers cannot keep a rejection alive by passing
        // it back and forth.
        let seconds = until.saturating_since(now).as_secs().checked_sub(1)?;
        Some(SeedRejection { seed, seconds: u8::try_from(seconds).ok()? })
    }
}

impl Facts<'_> {
    /// Returns whether a member that is up has answered this node.
    const fn has_peer(&self) -> bool {
        self.members.answered() > 0
    }

    /// Returns whether the seeds resolve to this node, and to nothing else.
    fn is_only_seed(&self) -> bool {
        let own = &ContactResult::Ourselves;
        !self.seeds.is_empty() && self.seeds.iter().all(|seed| seed.finding == own)
    }

    fn has_silent_seed(&self) -> bool {
        let mut silent = self.seeds.iter().filter(|one| *one.finding == ContactResult::NoGreeting);
        silent.any(|seed| !seed.is_guess && !self.is_own_host(seed.addr))
    }

    fn is_greeted(&self) -> bool {
        self.seeds.iter().any(|seed| matches!(seed.finding, ContactResult::Ignored(_)))
    }

    fn is_below_own(&self, seed: SocketAddr) -> bool {
        self.endpoints.of_family(seed).is_none_or(|own| seed < own)
    }

    /// Returns whether `seed` is this node's port at an address of this host.
    fn is_own_host(&self, seed: SocketAddr) -> bool {
        let is_own_port = self.endpoints.all().any(|own| own.port() == seed.port());
        is_own_port && self.config.addresses.contains(&seed.ip())
    }
}
