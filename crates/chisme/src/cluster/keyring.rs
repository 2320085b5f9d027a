//! Key rotation: lists, adds and revokes the keys of the cluster.

use std::time::Duration;

use chisme_proto::{Cookie, KeyChange, KeyId, KeyRing, MemberKeys, MemberState};
use tokio::sync::oneshot;

use super::cookie_cache::{check_count, key_ring, stretch};
use super::handle::Cluster;
use crate::driver::Request;
use crate::error::{Error, ErrorKind, Stopped};

/// How long a key change is retried while another change is in progress.
const BUSY_TIMEOUT: Duration = Duration::from_secs(15);
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Manages this node's cookie and the cluster's keys. Returned by [`Cluster::keyring`].
///
/// Each key is derived from a cookie. A node *seals* (authenticates and encrypts) outgoing
/// datagrams with one key, and *accepts* incoming datagrams sealed with any of its keys.
///
/// To rotate the cookie of a running cluster, call [`add`](Self::add) and then
/// [`use_only`](Self::use_only).
///
/// A member that is down may only be partitioned, and a change without it would lock it out. So
/// switching or revoking a key fails while a known member does not answer. Bring the member back,
/// or [`forget`](Cluster::forget) it. Members that have left need the new cookie to rejoin.
///
/// If a cluster-wide change is cancelled, some members may already have applied it. Call the method
/// again to finish it.
#[derive(Clone, Copy, Debug)]
pub struct Keyring<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) absent: AbsentMembers,
}

/// What a key change does about members that do not confirm it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AbsentMembers {
    Required,
    /// The caller decides which members it waits for.
    Ignored,
}

/// # Key rotation
impl Cluster {
    /// Returns the key management API, for example for zero-downtime key rotation.
    pub const fn keyring(&self) -> Keyring<'_> {
        Keyring { cluster: self, absent: AbsentMembers::Required }
    }
}

impl Keyring<'_> {
    /// Makes this node seal with `cookie`, and also accept the cookies in `accepted`.
    ///
    /// The previous cookie is retired. Peers may still use it, so it stays accepted until you
    /// [`revoke`](Self::revoke) or [`discard`](Self::discard) it, but its holders can no longer
    /// change this node's keys. If no peer has ever used it, it is rejected at once.
    /// `accepted` has the same effect as in [`set_accepted`](Self::set_accepted).
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] for more than eight accepted cookies.
    pub async fn set_cookie(self, cookie: Cookie, accepted: Vec<Cookie>) -> Result<(), Error> {
        check_count(&accepted)?;
        let cluster = self.cluster.fixed().cluster.clone();
        let keys = self
            .cluster
            .fixed()
            .platform
            .unblock(move || key_ring(&cookie, &accepted, &cluster))
            .await;
        Ok(self.cluster.request(Request::SetKeys(Box::new(keys))).await?)
    }

    /// Makes this node also accept datagrams sealed with `cookies`. Other members are unaffected.
    ///
    /// The list replaces the previous list, including that of
    /// [`Builder::accept_cookie`](crate::Builder::accept_cookie). A cookie that is no longer listed
    /// is rejected from now on, unless this node has sealed with it or a member has installed it.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] for more than eight accepted cookies.
    pub async fn set_accepted(self, cookies: Vec<Cookie>) -> Result<(), Error> {
        check_count(&cookies)?;
        let platform = &self.cluster.fixed().platform;
        let stretched = platform.unblock(move || cookies.iter().map(stretch).collect()).await;
        Ok(self.cluster.request(Request::SetAccepted(stretched)).await?)
    }

    /// Makes this node stop accepting a key that [`set_cookie`](Self::set_cookie) has retired. Call
    /// it once [`list`](Self::list) shows that no member seals with that key.
    ///
    /// Unlike a revocation, this affects no other member, and the cookie can be used again later.
    /// It has no effect on a key that is not retired.
    ///
    /// Cancel safe.
    pub async fn discard(self, key: KeyId) -> Result<(), Stopped> {
        self.cluster.request(Request::DiscardKey(key)).await
    }

    /// Returns the id of the key that is derived from `cookie` in this cluster. Cancel safe.
    pub async fn id_of(self, cookie: Cookie) -> KeyId {
        let cluster = self.cluster.fixed().cluster.clone();
        self.cluster.fixed().platform.unblock(move || key_ring(&cookie, &[], &cluster).id()).await
    }

    /// Lists each member's keys. Waits up to 5 seconds for unresponsive members. Members that are
    /// down are listed without a report.
    ///
    /// Cancel safe.
    pub async fn list(self) -> Result<Vec<MemberKeys>, Error> {
        self.change_keys(KeyChange::None).await
    }

    /// Distributes a new cookie, so that all members accept its key. Returns the key id and each
    /// member's keys.
    ///
    /// The cookie is encrypted in transit with the current key.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`Error`] if the key was revoked.
    pub async fn add(self, cookie: Cookie) -> Result<(KeyId, Vec<MemberKeys>), Error> {
        let stretched = self.cluster.fixed().platform.unblock(move || stretch(&cookie)).await;
        let id = KeyRing::new(&stretched, &self.cluster.fixed().cluster).id();
        let members = self.change_keys(KeyChange::Accept(stretched)).await?;
        self.expect_accepted(id).await.map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                Error::invalid(format!("key {id} was revoked: generate a new cookie"))
            }
            _ => error,
        })?;
        Ok((id, members))
    }

    /// Distributes an existing key and returns each member's keys. Use it to retry for members
    /// that [`add`](Self::add) did not reach.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`Error`] if this node does not accept the key.
    pub async fn share(self, key: KeyId) -> Result<Vec<MemberKeys>, Error> {
        self.expect_accepted(key).await?;
        self.change_keys(KeyChange::Share(key)).await
    }

    /// Makes all members seal with this key and returns each member's keys.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`] if a member does not answer.
    /// - [`ErrorKind::NotFound`] if a member does not accept the key: [`share`](Self::share) it.
    /// - [`ErrorKind::Busy`] if another key change is in progress.
    pub async fn use_key(self, key: KeyId) -> Result<Vec<MemberKeys>, Error> {
        self.expect_accepted(key).await?;
        if self.absent == AbsentMembers::Required {
            expect_all_accept(&self.list().await?, key)?;
        }
        self.change_keys(KeyChange::Seal(key)).await
    }

    /// Like [`use_key`](Self::use_key), but then revokes every other key on all members.
    ///
    /// A member that goes down meanwhile catches up when it returns. If a concurrent
    /// change leaves a member sealing with a different key, no key is revoked.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// As [`use_key`](Self::use_key).
    pub async fn use_only(self, key: KeyId) -> Result<Vec<MemberKeys>, Error> {
        let members = self.use_key(key).await?;
        for member in &members {
            if let Some(report) = &member.report
                && report.keys.first() != Some(&key)
            {
                return Ok(members);
            }
        }
        self.change_keys(KeyChange::Only(key)).await
    }

    /// Revokes a key on all members and returns each member's keys.
    ///
    /// Members then reject datagrams sealed with the key, so switch all members to another key
    /// first.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`Error`] if no member accepts the key, if a member still seals with it, or if a member does
    /// not answer.
    pub async fn revoke(self, key: KeyId) -> Result<Vec<MemberKeys>, Error> {
        let mut is_known = false;
        for member in self.list().await? {
            if member.report.is_none() && self.absent == AbsentMembers::Required {
                return Err(unanswered(&member));
            }
            let keys = member.report.map(|report| report.keys).unwrap_or_default();
            if keys.first() == Some(&key) {
                return Err(Error::invalid(format!(
                    "{} still sends with key {key}: switch to another key first",
                    member.name
                )));
            }
            is_known |= keys.contains(&key);
        }
        if is_known { self.change_keys(KeyChange::Revoke(key)).await } else { Err(unknown(key)) }
    }

    async fn expect_accepted(self, key: KeyId) -> Result<(), Error> {
        let keys = self.cluster.status().await?.keys;
        if keys.iter().any(|known| known.id == key) { Ok(()) } else { Err(unknown(key)) }
    }

    /// Requests a key change, retrying for up to [`BUSY_TIMEOUT`] while another change is in
    /// progress.
    async fn change_keys(self, change: KeyChange) -> Result<Vec<MemberKeys>, Error> {
        let platform = &self.cluster.fixed().platform;
        let end = platform.now() + BUSY_TIMEOUT;
        loop {
            match self.request_key_change(change.clone()).await {
                Err(error) if error.kind() == ErrorKind::Busy && platform.now() < end => {
                    self.cluster.executor().sleep(BUSY_RETRY_INTERVAL).await;
                }
                answer => return answer,
            }
        }
    }

    async fn request_key_change(self, change: KeyChange) -> Result<Vec<MemberKeys>, Error> {
        let (answer, members) = oneshot::channel();
        self.cluster.request(Request::ChangeKeys { change, answer }).await?;
        let mut members = members.await.map_err(|_| Stopped)??;
        // The node returns an empty list if it is busy. A successful result includes at least the
        // local node.
        if members.is_empty() {
            let message = "other key changes are in progress: try again in a few seconds";
            return Err(Error::new(ErrorKind::Busy, message));
        }
        if self.absent == AbsentMembers::Required {
            self.add_absent(&mut members);
        }
        Ok(members)
    }

    /// Adds the known members that were not up when the change finished. `members` is sorted by
    /// name.
    fn add_absent(self, members: &mut Vec<MemberKeys>) {
        let snapshot = self.cluster.snapshot();
        for known in snapshot.members().iter().chain(snapshot.departed()) {
            if known.state == MemberState::Left {
                continue;
            }
            if let Err(position) = members.binary_search_by(|member| member.name.cmp(&known.name)) {
                members.insert(position, chisme_proto::unanswered_keys(known.name.clone()));
            }
        }
    }
}

fn expect_all_accept(members: &[MemberKeys], key: KeyId) -> Result<(), Error> {
    for member in members {
        let Some(report) = &member.report else { return Err(unanswered(member)) };
        if !report.keys.contains(&key) {
            let message = format!("{} does not accept key {key} yet: share the key", member.name);
            return Err(Error::new(ErrorKind::NotFound, message));
        }
    }
    Ok(())
}

fn unanswered(member: &MemberKeys) -> Error {
    let message = format!(
        "{} does not answer, and this key change could lock it out: bring it back, or forget it",
        member.name
    );
    Error::new(ErrorKind::Unreachable, message)
}

fn unknown(key: KeyId) -> Error {
    let message = format!(
        "no member accepts key {key}: it may have been revoked; `chisme keys` lists the keys in use"
    );
    Error::new(ErrorKind::NotFound, message)
}
