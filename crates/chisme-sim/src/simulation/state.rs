//! Methods that read the state of a cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{
    Connectivity, ContactReport, Counters, Event, Instant, MemberKeys, MemberView, NodeStatus,
    Received, RequestId, Session, StopReason,
};

use super::SimCluster;
use crate::observers::views;
use crate::world::{Datagram, Host, Process, ProcessLog, describe, label};

/// The maximum number of labels listed in a failure message.
const MAX_LISTED: usize = 12;

impl SimCluster {
    /// Returns the seed of this run.
    pub const fn rng_seed(&self) -> u64 {
        self.world.seed
    }

    /// Returns the number of events so far: arrived datagrams, timers and lookups.
    pub const fn event_count(&self) -> u64 {
        self.world.events
    }

    /// Returns the virtual time since the start.
    pub fn elapsed(&self) -> Duration {
        self.world.elapsed()
    }

    /// Returns the current virtual time.
    pub const fn now(&self) -> Instant {
        self.world.now
    }

    pub(super) fn index(&self, label: &str) -> usize {
        if let Some(&index) = self.world.labels.get(label) {
            return index;
        }
        let all = self.world.hosts.iter().map(|host| host.label.as_str());
        panic!("there is no machine {label:?}; there are {}", some_of(all))
    }

    pub(super) fn host(&self, label: &str) -> &Host {
        &self.world.hosts[self.index(label)]
    }

    pub(crate) fn process(&self, label: &str) -> &Process {
        let process = self.host(label).process.as_ref();
        process.unwrap_or_else(|| panic!("{label} is not running"))
    }

    /// Returns the first address of a machine.
    pub fn address(&self, label: &str) -> SocketAddr {
        self.host(label).setup.addresses[0]
    }

    /// Returns the labels of all machines with a process, including frozen ones, in order of
    /// creation.
    pub fn running(&self) -> Vec<String> {
        self.world.running().map(|(host, _)| host.label.clone()).collect()
    }

    /// Returns whether the machine has a process.
    pub fn is_running(&self, label: &str) -> bool {
        self.host(label).process.is_some()
    }

    /// Returns the session of the running process.
    pub fn session(&self, label: &str) -> Session {
        self.process(label).node.session()
    }

    /// Returns the state of the running process, and whether it is ready.
    pub fn connectivity(&self, label: &str) -> Connectivity {
        self.process(label).node.reach()
    }

    /// Returns all members that a node stores, sorted by name hash.
    pub fn members(&self, label: &str) -> Vec<MemberView> {
        self.process(label).node.members()
    }

    /// Returns a member as another node sees it. If the member is down, [`MemberView::down_cause`]
    /// says why.
    pub fn member(&self, label: &str, of: &str) -> Option<MemberView> {
        self.members(label).into_iter().find(|member| self::label(&member.name) == of)
    }

    /// Returns the tags and services of a machine as a node knows them. Returns an empty record if
    /// the node does not know the machine. `label` and `of` may be the same machine.
    pub fn known_of(&self, label: &str, of: &str) -> Arc<chisme_proto::Record> {
        let node = &self.process(label).node;
        let name = &self.host(of).setup.name;
        let view = if label == of { Some(node.local()) } else { node.member(name) };
        view.map_or_else(chisme_proto::Record::nothing, |view| view.record)
    }

    /// Returns the members that a node sees as up, without itself.
    pub fn up_view(&self, of: &str) -> BTreeSet<String> {
        let members = self.members(of).into_iter().filter(|member| member.state.is_up());
        members.map(|member| label(&member.name)).collect()
    }

    /// Returns the log of a machine's current process, or of its last one.
    pub fn log(&self, label: &str) -> &ProcessLog {
        &self.host(label).log
    }

    /// Returns the membership changes that a node has reported after `since`, such as `down n3`.
    pub fn changes(&self, label: &str, since: Instant) -> Vec<String> {
        changes_of(self.host(label), since).map(|(_, change)| change).collect()
    }

    /// Like [`changes`](Self::changes), without suspicions and refutations.
    pub fn comings_and_goings(&self, label: &str, since: Instant) -> Vec<String> {
        let mut changes = self.changes(label, since);
        changes.retain(|change| {
            let kind = change.split(' ').next().unwrap_or_default();
            !["suspect", "busy", "recovered"].contains(&kind)
        });
        changes
    }

    /// Returns the time at which a node first reported `change` after `since`.
    pub fn when(&self, label: &str, change: &str, since: Instant) -> Option<Instant> {
        changes_of(self.host(label), since).find(|(_, said)| said == change).map(|(at, _)| at)
    }

    /// Returns the result of a `connect`, if it has arrived.
    pub fn report(&self, label: &str, request: RequestId) -> Option<&[ContactReport]> {
        let mut answers = self.log(label).connected.iter();
        answers.find(|(asked, _)| *asked == request).map(|(_, report)| report.as_slice())
    }

    /// Returns the keys of all members, if a key change has completed.
    pub fn keys(&self, label: &str, request: RequestId) -> Option<&[MemberKeys]> {
        let mut answers = self.log(label).keys.iter();
        answers.find(|(asked, _)| *asked == request).map(|(_, members)| members.as_slice())
    }

    /// Returns why the process of a machine stopped by itself, if it did.
    pub fn stopped(&self, label: &str) -> Option<StopReason> {
        self.log(label).stopped.map(|(_, reason)| reason)
    }

    /// Returns counters and sizes of the running process, or of the last one.
    pub fn status(&self, label: &str) -> NodeStatus {
        let host = self.host(label);
        let running = host.process.as_ref().map(|process| process.node.status());
        let status = running.or_else(|| host.log.last_status.clone());
        status.unwrap_or_else(|| panic!("{label} has never run: start it first"))
    }

    /// Returns the counters of the running process, or of the last one.
    pub fn counters(&self, label: &str) -> Counters {
        self.status(label).counters
    }

    /// Returns all datagrams sent since [`record_datagrams`](Self::record_datagrams).
    pub fn recorded(&self) -> &[Datagram] {
        &self.world.datagram_log.datagrams
    }

    /// Returns the decrypted body of a datagram that was sealed with the default keys.
    ///
    /// # Panics
    /// If it was sealed with other keys, or is damaged.
    pub fn open(&self, datagram: &Datagram) -> Vec<u8> {
        let body = chisme_proto::open_datagram(&self.world.config.keys, &datagram.bytes);
        body.unwrap_or_else(|reason| panic!("the datagram cannot be opened: {reason}"))
    }

    /// Returns the datagrams sent to addresses without a machine.
    pub fn astray(&self) -> &[Datagram] {
        &self.world.datagram_log.astray
    }

    /// Returns how many datagrams all nodes have sent.
    pub const fn datagrams_sent(&self) -> u64 {
        self.world.datagram_log.sent
    }

    /// Returns a hash of all sent datagrams with their times and destinations.
    pub const fn digest(&self) -> u64 {
        self.world.datagram_log.digest.value()
    }

    /// Returns whether every running node sees exactly the other running nodes, in their current
    /// sessions.
    pub fn is_complete(&self) -> bool {
        views::are_complete(&self.world)
    }

    /// Returns how often the nodes have reported this change after `since`.
    pub fn count(&self, change: &str, since: Instant) -> usize {
        let all = self.world.hosts.iter().flat_map(|host| changes_of(host, since));
        all.filter(|(_, said)| said == change).count()
    }

    /// Returns how many changes of this kind (`down`, `suspect`) were reported after `since`.
    pub fn count_kind(&self, verb: &str, since: Instant) -> usize {
        let all = self.world.hosts.iter().flat_map(|host| changes_of(host, since));
        all.filter(|(_, change)| change.split(' ').next() == Some(verb)).count()
    }

    /// Returns the labels of all members that a node sees as up, including itself. This is what a
    /// service gets from `members()`.
    pub fn view_of(&self, of: &str) -> BTreeSet<String> {
        let mut view = self.up_view(of);
        view.insert(of.to_owned());
        view
    }

    /// Returns what a machine's current process, or its last one, has received and missed. This is
    /// what a service gets from `subscribe()`, for all topics.
    pub fn received_by(&self, of: &str) -> &[(Instant, Received)] {
        &self.log(of).received
    }

    /// Returns all events of a machine's current process, or of its last one. This is what a
    /// service gets from `events()`.
    pub fn events_of(&self, of: &str) -> &[(Instant, Event)] {
        &self.log(of).events
    }
}

/// Returns the membership changes that the host's node reported after `since`.
pub(super) fn changes_of(host: &Host, since: Instant) -> impl Iterator<Item = (Instant, String)> {
    let events = host.log.events.iter().filter(move |(at, _)| *at > since);
    events.filter_map(|(at, event)| Some((*at, describe(event)?)))
}

/// Joins up to `MAX_LISTED` labels and summarizes the rest as "and N more".
pub(super) fn some_of<'a>(labels: impl ExactSizeIterator<Item = &'a str>) -> String {
    let all = labels.len();
    let listed = labels.take(MAX_LISTED).collect::<Vec<_>>().join(", ");
    match all {
        0 => "none".to_owned(),
        1..=MAX_LISTED => listed,
        _ => format!("{listed} and {} more", all - MAX_LISTED),
    }
}
