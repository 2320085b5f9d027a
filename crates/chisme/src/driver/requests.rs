//! The requests that handles send to the driver, and how the driver handles them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{
    CandidacyCommand, CandidacyError, CandidacyId, Command, Contact, ContactReport, Input,
    KeyChange, KeyId, KeyRing, MemberKeys, MemberState, NodeName, PublishError, RecordEdit,
    RecordError, RequestId, StretchedCookie, Tags, Term, Warning,
};
use tokio::sync::oneshot;

use super::Driver;
use super::answers::Answer;
use super::grants::{Granted, LivenessCheck};
use super::key_guards::KeyGuards;
use super::publish_slots::PublishSlot;
use crate::driver::service_guards::GuardId;
use crate::error::Error;
use crate::net::transport::Addresses;
use crate::seed::Seeds;
use crate::view::latest;
use crate::view::status::{KeyUse, Status};

/// The maximum number of blocked addresses.
const MAX_BLOCKED: usize = 1_024;

/// A request from a handle to the driver.
#[derive(Debug)]
pub(crate) enum Request {
    Connect {
        contacts: Vec<Contact>,
        answer: oneshot::Sender<Result<Vec<ContactReport>, Error>>,
    },
    Ping {
        name: NodeName,
        answer: oneshot::Sender<Result<Option<Duration>, Error>>,
    },
    Status {
        answer: oneshot::Sender<Status>,
    },
    Forget(NodeName),
    Publish {
        topic: String,
        data: Vec<u8>,
        slot: PublishSlot,
        answer: oneshot::Sender<Result<(), PublishError>>,
    },
    /// Starts a candidacy. `command` must be [`CandidacyCommand::Begin`].
    BeginCandidacy {
        id: CandidacyId,
        command: CandidacyCommand,
        grants: latest::Sender<Granted>,
        liveness: Option<LivenessCheck>,
        /// Must be set if the goal is to own keys.
        key_guards: Option<Arc<KeyGuards>>,
        answer: oneshot::Sender<Result<(), CandidacyError>>,
    },
    Candidacy(CandidacyId, CandidacyCommand),
    Leave,
    SetKeys(Box<KeyRing>),
    SetAccepted(Vec<StretchedCookie>),
    DiscardKey(KeyId),
    ChangeKeys {
        change: KeyChange,
        answer: oneshot::Sender<Result<Vec<MemberKeys>, Error>>,
    },
    SetSeeds(Arc<Seeds>),
    RefreshSeeds,
    Block {
        addrs: Vec<SocketAddr>,
        answer: oneshot::Sender<()>,
    },
    Advertise(Vec<SocketAddr>),
    /// Edits this node's record. If `guard` is set, the edit fails when that guard no longer holds
    /// the service.
    EditRecord {
        edit: RecordEdit,
        guard: Option<GuardId>,
        answer: oneshot::Sender<Result<(), RecordError>>,
    },
    SetTags {
        tags: Tags,
        answer: oneshot::Sender<Result<(), RecordError>>,
        turn: TagTurn,
    },
}

/// The exclusive right to edit the tags. Dropping it lets the next edit begin.
pub(crate) type TagTurn = latest::Sender<()>;

/// Tells the driver that a guard was dropped. Releases have their own unbounded queue because
/// `drop` cannot wait for capacity, and because a release must be handled before any later request.
///
/// The release queue stays short because guards are only created by requests, and the driver
/// handles all releases before each request. The queue holds at most one release per queued
/// request and per service, plus a withdrawal and a resignation or a key guard for each of up to
/// [`MAX_CANDIDACIES`](chisme_proto::MAX_CANDIDACIES) candidacies.
#[derive(Clone, Debug)]
pub(crate) enum Release {
    /// Deregisters the service with this id, if the guard holds it.
    Service(String, GuardId),
    Resign(CandidacyId, Term),
    Withdraw(CandidacyId),
    Abandon(CandidacyId),
    /// A handover may have been waiting for this guard.
    KeyGuard,
}

impl Driver {
    pub(super) fn handle_request(&mut self, request: Request) {
        // Handle releases first, so that dropping a guard takes effect before any request sent
        // afterwards.
        self.handle_releases();
        let id = self.answers.next_id();
        let command = match request {
            Request::Connect { contacts, answer } => {
                self.answers.insert(id, Answer::Connect(answer));
                Command::Connect { request: id, contacts }
            }
            Request::Ping { name, answer } => {
                self.answers.insert(id, Answer::Ping(answer));
                Command::Ping { request: id, name }
            }
            Request::EditRecord { edit, guard, answer } => {
                if !self.begin_edit(id, &edit, guard, answer) {
                    return;
                }
                Command::EditRecord { request: id, edit }
            }
            Request::SetTags { tags, answer, turn } => {
                let edit = RecordEdit::SetTags(tags.to_map());
                self.handle_request(Request::EditRecord { edit, guard: None, answer });
                // The snapshot now has the tags from which the next edit starts.
                return drop(turn);
            }
            Request::Publish { topic, data, slot, answer } => {
                self.answers.insert(id, Answer::Publish { answer, _slot: slot });
                Command::Publish { request: id, topic, data }
            }
            // Skip the request if the caller has cancelled it. The matching withdrawal may already
            // have been handled, in which case a candidacy started now would never end.
            Request::BeginCandidacy { answer, .. } if answer.is_closed() => return,
            Request::BeginCandidacy { id, command, grants, liveness, key_guards, answer } => {
                if let Some(key_guards) = key_guards {
                    self.handovers.add_service(id, key_guards);
                }
                self.grants.open(id, grants, liveness, answer);
                Command::Candidacy(id, command)
            }
            Request::Candidacy(id, command) => {
                // Election terms are derived from the wall clock, so refresh it in case it has been
                // adjusted.
                self.input(Input::Command(Command::SetClock(self.platform.unix_millis())));
                Command::Candidacy(id, command)
            }
            Request::Forget(name) => Command::Forget(name),
            Request::Leave => {
                // Give up ownership locally before any peer learns of the leave and takes over.
                let snapshots = &self.publisher.snapshots;
                snapshots.modify(|published| published.withdraw(MemberState::Left, &self.clock));
                self.grants.close_all(self.clock.now());
                self.is_leaving = true;
                Command::Leave
            }
            Request::SetAccepted(cookies) => Command::SetAccepted(cookies),
            Request::DiscardKey(key) => Command::DiscardKey(key),
            Request::SetKeys(keys) => {
                if self.cookie_saver.is_enabled() {
                    // Mark the cookie as saved, because the caller loaded it from its own storage.
                    self.input(Input::Command(Command::SetSaved(keys.id())));
                }
                Command::SetKeys(*keys)
            }
            Request::ChangeKeys { change, answer } => {
                self.answers.insert(id, Answer::ChangeKeys(answer));
                Command::ChangeKeys { request: id, change }
            }
            Request::RefreshSeeds => Command::ResolveSeeds,
            Request::SetSeeds(seeds) => {
                self.seed_lookups.seeds = seeds;
                Command::ResolveSeeds
            }
            Request::Advertise(addrs) => {
                let Addresses { endpoints, all, .. } = self.socket.transport.advertise(&addrs);
                Command::SetAddresses { endpoints, all }
            }
            Request::Block { addrs, answer } => {
                self.socket.blocked = addrs.into_iter().take(MAX_BLOCKED).collect();
                self.warnings.set_blocked(self.socket.blocked.iter().copied().collect());
                let _ = answer.send(());
                return;
            }
            Request::Status { answer } => {
                let _ = answer.send(self.status());
                return;
            }
        };
        self.input(Input::Command(command));
    }

    /// Handles all pending releases.
    pub(super) fn handle_releases(&mut self) {
        while let Ok(release) = self.inbox.releases.try_recv() {
            self.handle_release(release);
        }
    }

    pub(super) fn handle_release(&mut self, release: Release) {
        let command = match release {
            Release::Service(id, guard) => {
                let edit = RecordEdit::Deregister(id);
                if self.guards.lost(&edit, Some(guard)).is_some() {
                    return;
                }
                let request = self.answers.next_id();
                self.guards.begin_edit(request, &edit, Some(guard));
                Command::EditRecord { request, edit }
            }
            Release::Resign(id, term) => Command::Candidacy(id, CandidacyCommand::Resign(term)),
            Release::Abandon(id) => {
                self.grants.close(id);
                Command::Candidacy(id, CandidacyCommand::Abandon)
            }
            Release::Withdraw(id) => {
                self.grants.close(id);
                self.input(Input::Command(Command::Candidacy(id, CandidacyCommand::Withdraw)));
                return self.handovers.remove_service(id);
            }
            Release::KeyGuard => return self.finish_handovers(),
        };
        self.input(Input::Command(command));
    }

    /// Checks that `guard` permits the edit, and stores `answer` so that the result can be sent
    /// later. Returns `false` if the edit must not be applied.
    fn begin_edit(
        &mut self,
        id: RequestId,
        edit: &RecordEdit,
        guard: Option<GuardId>,
        answer: oneshot::Sender<Result<(), RecordError>>,
    ) -> bool {
        if self.is_leaving {
            // Peers would not get the edit. Dropping `answer` reports that the node has stopped.
            return false;
        }
        let is_guarded_registration = guard.is_some() && matches!(edit, RecordEdit::Register(_));
        if is_guarded_registration && answer.is_closed() {
            // Skip the registration because the caller has cancelled it. Its guard is already
            // dropped, so a service registered now might never be deregistered.
            return false;
        }
        if let Some(name) = self.guards.lost(edit, guard) {
            let _ = answer.send(Err(RecordError::NotRegistered(name.to_owned())));
            return false;
        }
        self.guards.begin_edit(id, edit, guard);
        self.answers.insert(id, Answer::Edit(answer));
        true
    }

    fn status(&self) -> Status {
        let node = self.node.status();
        let mut keys = Vec::new();
        for key in &node.keys {
            keys.push(KeyUse {
                id: key.id,
                role: key.role,
                seals: key.seals,
                last_used: key.last_used.map(|at| self.clock.time_of_day(at)),
            });
        }
        let snapshot = self.snapshot();
        // A seed that is a live member counts as responsive, even if it has not been dialled
        // recently.
        self.seed_lookups.seeds.mark_answering(self.platform.time_of_day(), |addr| {
            snapshot.others().any(|member| member.endpoints.contains(addr))
        });
        let mut warnings = self.warnings.current(&self.node, self.platform.now());
        if self.freeze.core_time.is_some() {
            warnings.push(Warning::RuntimeStalled);
        }
        Status {
            node,
            seeds: self.seed_lookups.seeds.status_with(&self.node.seed_findings()),
            keys,
            warnings,
            stale: self.socket.lost.stale,
            not_sent: self.socket.lost.not_sent,
            not_received: self.socket.lost.not_received,
            blocked: self.socket.lost.blocked,
        }
    }
}
