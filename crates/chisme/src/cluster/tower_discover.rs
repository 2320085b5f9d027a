//! Exposes a service's instances as a `tower::discover` stream, for load balancers such as
//! `tower::balance`.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use chisme_proto::{NodeName, Session};
use futures_core::Stream;
use tower::discover::Change;

use crate::{Cluster, Instance, ServiceWatch};

/// A stream of tower endpoints for the instances of a service. Returned by [`Cluster::discover`].
#[derive(Debug)]
pub struct Discovery<S, F> {
    watch: ServiceWatch,
    connect: F,
    known: BTreeMap<Key, Location>,
    waiting: VecDeque<Change<Key, S>>,
}

/// Identifies an instance by its member name and service id.
type Key = (NodeName, String);

/// An instance's session and address. The endpoint is replaced when either changes.
type Location = (Session, Option<String>);

/// # Load balancing with tower
impl Cluster {
    /// Tracks the [`instances`](Self::instances) that should get requests, as tower endpoints.
    /// The stream begins when the node is [ready](Self::ready). When the node leaves or stops, the
    /// stream removes all endpoints and ends.
    ///
    /// `connect` creates the endpoint for an instance, for example a client that connects lazily.
    /// An endpoint is replaced only when the instance's process restarts or its address changes, so
    /// the endpoint must reconnect by itself after an error.
    pub fn discover<S, F: FnMut(&Instance) -> S>(
        &self,
        service: &str,
        connect: F,
    ) -> Discovery<S, F> {
        Discovery::new(self.watch(service), connect)
    }
}

impl<S, F: FnMut(&Instance) -> S> Discovery<S, F> {
    const fn new(watch: ServiceWatch, connect: F) -> Self {
        Self { watch, connect, known: BTreeMap::new(), waiting: VecDeque::new() }
    }

    fn update(&mut self, instances: &[Instance]) {
        let before = std::mem::take(&mut self.known);
        for one in instances {
            self.known.insert(key(one), location(one));
        }
        for name in before.keys() {
            if !self.known.contains_key(name) {
                self.waiting.push_back(Change::Remove(name.clone()));
            }
        }
        for one in instances {
            if before.get(&key(one)) != Some(&location(one)) {
                self.waiting.push_back(Change::Insert(key(one), (self.connect)(one)));
            }
        }
    }
}

fn key(instance: &Instance) -> Key {
    (instance.member.name.clone(), instance.service.id().to_owned())
}

fn location(instance: &Instance) -> Location {
    (instance.member.session, instance.authority())
}

impl<S: Unpin, F: FnMut(&Instance) -> S + Unpin> Stream for Discovery<S, F> {
    type Item = Result<Change<(NodeName, String), S>, !>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                return Poll::Ready(Some(Ok(change)));
            }
            match ready!(Pin::new(&mut self.watch).poll_next(cx)) {
                Some(instances) => self.update(&instances),
                None if self.known.is_empty() => return Poll::Ready(None),
                // A balancer keeps its endpoints when the stream ends, so remove them first.
                None => self.update(&[]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Waker;

    use chisme_proto::MemberState::{self, Alive, Suspect};
    use chisme_proto::{Connectivity, NotReady, Record, Service};

    use super::*;
    use crate::view::latest;
    use crate::view::published::Published;
    use crate::{Member, Snapshot};

    /// Returns a view in which the members `a` and `b` run the `billing` service and have the given
    /// states.
    fn view(states: [MemberState; 2]) -> Published {
        let mut members = ["a@h", "b@h"].map(|name| Member::started(name, 1));
        for (member, state) in members.iter_mut().zip(states) {
            member.state = state;
            member.record = Record::default().with_service(Service::new("billing", 80)).into();
        }
        let snapshot = Arc::new(Snapshot::new(Member::started("me@h", 1), members));
        Published {
            version: 1,
            snapshot,
            connectivity: Connectivity::default(),
            refusal: None,
            stopped: None,
        }
    }

    fn changes(endpoints: &mut Discovery<(), impl FnMut(&Instance) + Unpin>) -> Vec<String> {
        let mut cx = Context::from_waker(Waker::noop());
        let mut changes = Vec::new();
        while let Poll::Ready(Some(Ok(change))) = Pin::new(&mut *endpoints).poll_next(&mut cx) {
            changes.push(match change {
                Change::Insert((name, _), ()) => format!("+{}", name.local()),
                Change::Remove((name, _)) => format!("-{}", name.local()),
            });
        }
        changes
    }

    #[test]
    fn endpoints_exist_from_readiness_until_the_node_stops() {
        let (node, snapshots) = latest::channel(view([Alive, Alive]));
        node.modify(|published| published.connectivity.not_ready = Some(NotReady::Syncing));
        let instances = ServiceWatch::new(snapshots, "billing", Snapshot::instances);
        let mut endpoints = Discovery::new(instances, |_: &Instance| ());
        assert!(changes(&mut endpoints).is_empty());
        node.modify(|published| published.connectivity.not_ready = None);
        assert_eq!(changes(&mut endpoints), ["+a", "+b"]);
        drop(node);
        assert_eq!(changes(&mut endpoints), ["-a", "-b"]);
    }

    #[test]
    fn suspected_member_is_used_only_as_a_last_resort() {
        let (node, snapshots) = latest::channel(view([Alive, Alive]));
        let instances = ServiceWatch::new(snapshots, "billing", Snapshot::instances);
        let mut endpoints = Discovery::new(instances, |_: &Instance| ());
        assert_eq!(changes(&mut endpoints), ["+a", "+b"]);
        for (states, expected) in [
            ([Suspect, Alive], "-a"),
            ([Suspect, Suspect], "+a"),
            ([Alive, Suspect], "-b"),
            ([Alive, Alive], "+b"),
        ] {
            node.modify(|published| *published = view(states));
            assert_eq!(changes(&mut endpoints), [expected], "{states:?}");
        }
    }
}
