//! Key rotation: lists, adds and revokes the keys of the cluster.

use std::time::Duration;

use chisme_proto::{Cookie, Encryption, KeyChange, KeyId, KeyRing, MemberKeys, NodeName};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::cookie_cache::{key_ring, stretch};
use super::handle::{Cluster, Stopped};
use crate::driver::Request;

/// How long a change waits for the end of another one, and how often it looks.
const BUSY_TIMEOUT: Duration = Duration::from_secs(15);
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Why a key was not changed. No member has changed anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// This key was revoked. The members never accept it again.
    #[error("key {0} was revoked: make another cookie")]
    Revoked(KeyId),
    /// No member accepts a key with this id.
    #[error(
        "no member accepts key {0}: it may have been revoked; `chisme keys` lists the keys in use"
    )]
    Unknown(KeyId),
    /// A member still seals with this key, so the others would not understand it any more.
    #[error("{by} still seals with key {key}: use another key first")]
    Seals {
        /// The key.
        key: KeyId,
        /// The member.
        by: NodeName,
    },
    /// Other changes of keys still run.
    #[error("other changes of keys still run: try again in a few seconds")]
    Busy,
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The cookie of a node, and the keys of its cluster. See [`Cluster::keys`].
///
/// To rotate the cookie of a running cluster, call [`add`](Self::add) until each member has the key, then
/// [`use_key`](Self::use_key), and then [`use_only`](Self::use_only). `chisme keys rotate` does the same.
///
/// If a change of all members is cancelled, some of them may have made it. Call the method again to finish it.
#[derive(Clone, Copy, Debug)]
pub struct Keys<'a>(&'a Cluster);

impl Cluster {
    /// Returns the keys, for example to rotate the cookie without downtime.
    pub const fn keys(&self) -> Keys<'_> {
        Keys(self)
    }
}

impl Keys<'_> {
    /// Seals datagrams with `cookie` from now on, and also accepts the cookies in `accepted`.
    /// Earlier cookies of this node stay accepted, because peers may still use them, until
    /// [`revoke`](Self::revoke) is called. The node accepts up to eight cookies besides the one that
    /// it seals with. Cancel safe.
    pub async fn set_cookie(self, cookie: Cookie, accepted: Vec<Cookie>) -> Result<(), Stopped> {
        let cluster = self.0.fixed().cluster.clone();
        let keys =
            self.0.fixed().platform.unblock(move || key_ring(&cookie, &accepted, &cluster)).await;
        self.0.request(Request::SetKeys(Box::new(keys))).await
    }

    /// Also accepts datagrams that are sealed with `cookie`. Other members are not told. Cancel safe.
    pub async fn accept_cookie(self, cookie: Cookie) -> Result<(), Stopped> {
        let cluster = self.0.fixed().cluster.clone();
        let keys = self.0.fixed().platform.unblock(move || key_ring(&cookie, &[], &cluster)).await;
        self.0.request(Request::AcceptKey(Box::new(keys))).await
    }

    /// Changes the encryption setting of this node. [`Encryption`] has the order in which a running cluster can change.
    /// Cancel safe.
    pub async fn set_encryption(self, encryption: Encryption) -> Result<(), Stopped> {
        self.0.request(Request::Encrypt(encryption)).await
    }

    /// Returns the id of the key that is derived from `cookie` in this cluster. Cancel safe.
    pub async fn id_of(self, cookie: Cookie) -> KeyId {
        let cluster = self.0.fixed().cluster.clone();
        self.0.fixed().platform.unblock(move || key_ring(&cookie, &[], &cluster).id()).await
    }

    /// Returns the keys of all members. It waits up to 5 seconds for members that do not answer. Cancel safe.
    pub async fn list(self) -> Result<Vec<MemberKeys>, KeyError> {
        self.change_keys(KeyChange::None).await
    }

    /// Makes all members accept the key of a new cookie, and returns its id and the keys of all members. The cookie travels
    /// encrypted with the present key.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`KeyError`] if the key was revoked.
    pub async fn add(self, cookie: Cookie) -> Result<(KeyId, Vec<MemberKeys>), KeyError> {
        let stretched = self.0.fixed().platform.unblock(move || stretch(&cookie)).await;
        let id = KeyRing::new(&stretched, &self.0.fixed().cluster).id();
        let members = self.change_keys(KeyChange::Accept(stretched)).await?;
        self.expect_accepted(id).await.map_err(|error| match error {
            KeyError::Unknown(_) => KeyError::Revoked(id),
            error => error,
        })?;
        Ok((id, members))
    }

    /// Makes all members accept this key, and returns the keys of all members. Use it for those that
    /// [`add`](Self::add) has not reached.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`KeyError`] if this node does not accept the key.
    pub async fn share(self, key: KeyId) -> Result<Vec<MemberKeys>, KeyError> {
        self.expect_accepted(key).await?;
        self.change_keys(KeyChange::Share(key)).await
    }

    /// Makes all members seal with this key, and returns the keys of all members. Before that, each member must accept the
    /// key, or it does not understand the others for a moment.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`KeyError`] if this node does not accept the key, or if another change runs.
    pub async fn use_key(self, key: KeyId) -> Result<Vec<MemberKeys>, KeyError> {
        self.expect_accepted(key).await?;
        self.change_keys(KeyChange::Seal(key)).await
    }

    /// Like [`use_key`](Self::use_key), and then makes all members reject every other key. Members that are down follow when
    /// they come back, if they already accept the key. If a member seals with another key even so, because another change runs, no key is rejected.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`KeyError`] if this node does not accept the key, or if another change runs.
    pub async fn use_only(self, key: KeyId) -> Result<Vec<MemberKeys>, KeyError> {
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

    /// Makes all members reject datagrams that are sealed with this key, and returns the keys of all members. Use it when
    /// all members seal with another key. Members that are down follow when they come back.
    ///
    /// Not cancel safe.
    ///
    /// # Errors
    /// [`KeyError`] if no member accepts the key, or if a member still seals with it.
    pub async fn revoke(self, key: KeyId) -> Result<Vec<MemberKeys>, KeyError> {
        let mut is_known = false;
        for member in self.list().await? {
            let keys = member.report.map(|report| report.keys).unwrap_or_default();
            if keys.first() == Some(&key) {
                return Err(KeyError::Seals { key, by: member.name });
            }
            is_known |= keys.contains(&key);
        }
        if is_known {
            self.change_keys(KeyChange::Revoke(key)).await
        } else {
            Err(KeyError::Unknown(key))
        }
    }

    async fn expect_accepted(self, key: KeyId) -> Result<(), KeyError> {
        let keys = self.0.status().await?.keys;
        if keys.iter().any(|known| known.id == key) { Ok(()) } else { Err(KeyError::Unknown(key)) }
    }

    /// Waits for the end of another change, because members refuse a second one.
    async fn change_keys(self, change: KeyChange) -> Result<Vec<MemberKeys>, KeyError> {
        let end = Instant::now() + BUSY_TIMEOUT;
        loop {
            match self.request_key_change(change.clone()).await {
                Err(KeyError::Busy) if Instant::now() < end => sleep(BUSY_RETRY_INTERVAL).await,
                answer => return answer,
            }
        }
    }

    async fn request_key_change(self, change: KeyChange) -> Result<Vec<MemberKeys>, KeyError> {
        let (answer, members) = oneshot::channel();
        self.0.request(Request::ChangeKeys { change, answer }).await?;
        let members = members.await.map_err(|_| Stopped)?;
        // If it answers, this node itself is among them.
        if members.is_empty() { Err(KeyError::Busy) } else { Ok(members) }
    }
}
