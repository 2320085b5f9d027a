//! The departed members whose services a snapshot still lists.
//!
//! They have an index of their own, so that a lookup does not pay for all the members that a node
//! remembers.

use std::time::Duration;

use chisme_proto::Service;
use chisme_proto::selection::{self, Presence, Viewpoint};

use super::instance::Instance;
use super::instance_index::InstanceIndex;
use super::member::Member;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Retained {
    /// Sorted by name.
    members: Vec<Member>,
    /// All services of `members`, including those that are no longer listed.
    index: InstanceIndex,
    expires: Option<Duration>,
}

impl Retained {
    /// Keeps those of the `departed` members that have a listed instance, or may have one.
    pub(super) fn refresh(&mut self, departed: &[Member], viewpoint: &Viewpoint) {
        let mut members = Vec::new();
        self.expires = None;
        for member in departed {
            // A member whose record is unknown may have any service.
            let unknown = (!member.is_record_known).then_some(None);
            let mut listed: Vec<Option<&Service>> = Vec::new();
            for service in member.services().map(Some).chain(unknown) {
                if viewpoint.presence(&member.offer(service)) != Presence::Gone {
                    listed.push(service);
                }
            }
            if listed.is_empty() {
                continue;
            }
            members.push(member.clone());
            let answer = selection::select(&listed, |one| member.offer(*one), |_| 0, viewpoint);
            self.expires = self.expires.into_iter().chain(answer.expires).min();
        }
        self.index.update(&self.members, &members);
        self.members = members;
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the Unix time at which the snapshot must be refreshed, although no event marks it.
    pub(crate) const fn expires(&self) -> Option<Duration> {
        self.expires
    }

    /// Returns the names of the services that have a listed instance, in lower case.
    pub(crate) fn services(&self, viewpoint: &Viewpoint) -> impl Iterator<Item = &str> {
        let names = self.index.iter().map(|(name, _)| name);
        names.filter(|name| self.instances(name, viewpoint).next().is_some())
    }

    /// Returns the listed instances of a service, sorted by member name and then by id.
    pub(super) fn instances<'a>(
        &'a self,
        service: &str,
        viewpoint: &Viewpoint,
    ) -> impl Iterator<Item = &'a Instance> + use<'a> {
        let viewpoint = *viewpoint;
        self.index.get(service).iter().filter(move |one| {
            viewpoint.presence(&one.member.offer(Some(&one.service))) != Presence::Gone
        })
    }
}
