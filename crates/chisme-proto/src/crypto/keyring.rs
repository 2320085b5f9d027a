//! The keyring: the key that seals datagrams, the keys that open them, and revoked keys.
//!
//! A cookie may be chosen by a person, so it is stretched (PBKDF2) before keys are derived from it.
//! A random 32-byte key, written as 64 hexadecimal digits, is used as it is. HKDF then binds the
//! key to the cluster name, so a different cluster name has the same effect as a different cookie.

use super::{Key, KeyId, KeyRole, StretchedCookie};
use crate::{ClusterName, Instant};

/// The maximum number of keys that a ring accepts in addition to the sealing key.
pub const MAX_ACCEPTED_KEYS: usize = 4;

/// The maximum number of accepted keys, including those carried over from earlier keyrings.
pub const MAX_KEPT_KEYS: usize = 2 * MAX_ACCEPTED_KEYS;

/// The maximum number of revoked keys that a keyring remembers.
const MAX_REVOKED_KEYS: usize = 16;

/// The keys of a node. One key seals (authenticates and encrypts) outgoing datagrams; every key
/// opens incoming ones.
#[derive(Clone, Debug)]
pub struct KeyRing {
    cluster: ClusterName,
    primary: Key,
    /// Keys that are accepted on incoming datagrams but not used for sending, newest first.
    accepted: Vec<Key>,
    /// Revoked keys, oldest first. They stay revoked even if a new configuration lists them.
    revoked: Vec<Key>,
}

/// The status of one key, for display. It does not reveal the cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// The key id.
    pub id: KeyId,
    /// What its holders may do.
    pub role: KeyRole,
    /// Whether this node seals datagrams with it. Every key in use opens them.
    pub seals: bool,
    /// When it last opened a datagram.
    pub last_used: Option<Instant>,
}

/// A member's report of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyReport {
    /// The keys that the member accepts, starting with its sealing key.
    pub keys: Vec<KeyId>,
    /// Whether the cookie of the sealing key is saved for the member's next start.
    pub saved: bool,
}

impl KeyRing {
    /// Creates a ring with one key, derived from the cookie and the cluster name.
    pub fn new(cookie: &StretchedCookie, cluster: &ClusterName) -> Self {
        Self {
            cluster: cluster.clone(),
            primary: Key::derive(cookie, cluster, KeyRole::Primary),
            accepted: Vec::new(),
            revoked: Vec::new(),
        }
    }

    /// Returns a keyring for the same cluster that contains only the key derived from `cookie`.
    pub fn replaced(&self, cookie: &StretchedCookie) -> Self {
        Self::new(cookie, &self.cluster)
    }

    /// Also accepts datagrams sealed with the key of `cookie`, for example during a key rotation.
    pub fn accepting(mut self, cookie: &StretchedCookie) -> Self {
        self.accept(cookie, KeyRole::Configured);
        self
    }

    /// Returns the id of the sealing key.
    pub const fn id(&self) -> KeyId {
        self.primary.id
    }

    /// Returns a copy of this keyring with its configured keys replaced by keys derived from
    /// `cookies`.
    pub(crate) fn with_configured(&self, cookies: &[StretchedCookie]) -> Self {
        let mut ring = self.replaced(&self.primary.cookie);
        for cookie in cookies {
            ring = ring.accepting(cookie);
        }
        ring.inheriting_from(self.clone())
    }

    /// Carries over the state of `before`, the keyring that this one replaces.
    ///
    /// If this keyring does not list an old key, the key's role decides what happens to it:
    ///
    /// - A `Configured` key is dropped, as is an old primary key that no peer ever used.
    /// - Any other key is carried over, because peers may still be using it.
    ///
    /// If that leaves more than [`MAX_KEPT_KEYS`] accepted keys, the oldest are evicted.
    pub(crate) fn inheriting_from(mut self, before: Self) -> Self {
        if before.find_revoked(self.primary.id).is_some() {
            let revoked = self.primary.id;
            let kept = before.primary.id;
            tracing::error!(%revoked, %kept, "the cookie was revoked: keeping the previous cookie");
            self.primary = before.primary.clone();
        }
        self.revoked = before.revoked;
        for key in std::mem::take(&mut self.accepted) {
            if self.find_revoked(key.id).is_some() {
                tracing::warn!(key = %key.id, "a revoked cookie stays revoked until the node restarts");
            } else if key.id != self.primary.id {
                self.accepted.push(key);
            }
        }
        let has_new_primary = self.primary.id != before.primary.id;
        for mut key in [before.primary].into_iter().chain(before.accepted) {
            if key.id == self.primary.id {
                self.primary.last_used = key.last_used;
                continue;
            }
            if key.role == KeyRole::Primary {
                // Retire the old primary key only if a peer has used it. An unused key came from a
                // wrong cookie or a placeholder, and need not be kept.
                key.role =
                    if key.last_used.is_some() { KeyRole::Retired } else { KeyRole::Configured };
            }
            match self.find_mut(key.id) {
                Some(known) => *known = key,
                None if key.role == KeyRole::Configured => {}
                None => self.accepted.push(key),
            }
        }
        if has_new_primary {
            self.retire_next_keys();
        }
        self.drop_oldest();
        self
    }

    fn drop_oldest(&mut self) {
        for key in self.accepted.iter().skip(MAX_KEPT_KEYS) {
            tracing::warn!(key = %key.id, "too many cookies: the oldest is no longer accepted");
        }
        self.accepted.truncate(MAX_KEPT_KEYS);
    }

    /// Accepts the key derived from `cookie` with the given role, and returns its id. Has no effect
    /// if the key is revoked or is the primary key.
    pub(crate) fn accept(&mut self, cookie: &StretchedCookie, role: KeyRole) -> KeyId {
        let key = Key::derive(cookie, &self.cluster, role);
        let id = key.id;
        if let Some(known) = self.accepted.iter_mut().find(|known| known.id == id) {
            known.role = role;
        } else if self.find(id).is_none() && self.find_revoked(id).is_none() {
            self.accepted.insert(0, key);
            self.drop_oldest();
        }
        id
    }

    /// Promotes an accepted key to primary and retires the old primary key. Returns `false` if the
    /// key is already primary or is not accepted.
    pub(crate) fn seal_with(&mut self, id: KeyId) -> bool {
        let Some(key) = self.accepted.iter_mut().find(|key| key.id == id) else { return false };
        std::mem::swap(key, &mut self.primary);
        key.role = KeyRole::Retired;
        self.primary.role = KeyRole::Primary;
        true
    }

    /// Retires the keys that members installed for a rotation.
    ///
    /// Call this after a locally initiated key switch: if the old cookie leaked, an attacker may
    /// have installed those keys.
    pub(crate) fn retire_next_keys(&mut self) {
        for key in self.accepted.iter_mut().filter(|key| key.role == KeyRole::Next) {
            key.role = KeyRole::Retired;
        }
    }

    /// Returns whether a datagram sealed with key `id` may add, activate or revoke keys.
    pub(crate) fn may_change_keys(&self, id: KeyId) -> bool {
        self.find(id).is_some_and(|key| matches!(key.role, KeyRole::Primary | KeyRole::Next))
    }

    /// Revokes an accepted key. The primary key cannot be revoked.
    pub(crate) fn revoke(&mut self, id: KeyId) {
        if let Some(index) = self.accepted.iter().position(|key| key.id == id) {
            tracing::info!(key = %id, "a member has revoked this key");
            self.revoked.push(self.accepted.remove(index));
            if self.revoked.len() > MAX_REVOKED_KEYS {
                self.revoked.remove(0);
            }
        }
    }

    /// Stops accepting a retired key, without revoking it.
    pub(crate) fn discard(&mut self, id: KeyId) {
        self.accepted.retain(|key| key.id != id || key.role != KeyRole::Retired);
    }

    /// Revokes every key except the primary key.
    pub(crate) fn revoke_others(&mut self) {
        let others: Vec<KeyId> = self.accepted.iter().map(|key| key.id).collect();
        for id in others {
            self.revoke(id);
        }
    }

    /// Returns the key that most recently opened a datagram, ignoring primary and retired keys.
    pub(crate) fn last_used_by_others(&self) -> Option<&Key> {
        let current = self.accepted.iter().filter(|key| key.role != KeyRole::Retired);
        let used = current.filter(|key| key.last_used.is_some());
        used.max_by_key(|key| key.last_used)
    }

    /// Records that key `id` opened a datagram at `now`.
    pub(crate) fn note_use(&mut self, id: KeyId, now: Instant) {
        if let Some(key) = self.find_mut(id) {
            key.last_used = Some(now);
        }
    }

    /// Returns the status of each key in use, primary key first.
    pub(crate) fn status(&self) -> Vec<KeyStatus> {
        let mut all = Vec::new();
        for key in self.keys() {
            let seals = key.id == self.primary.id;
            let last_used = key.last_used;
            all.push(KeyStatus { id: key.id, role: key.role, seals, last_used });
        }
        all
    }

    pub(crate) const fn primary(&self) -> &Key {
        &self.primary
    }

    pub(crate) fn find(&self, id: KeyId) -> Option<&Key> {
        self.keys().find(|key| key.id == id)
    }

    pub(crate) fn revoked(&self) -> Vec<KeyId> {
        self.revoked.iter().map(|key| key.id).collect()
    }

    pub(crate) fn find_revoked(&self, id: KeyId) -> Option<&Key> {
        self.revoked.iter().find(|key| key.id == id)
    }

    fn find_mut(&mut self, id: KeyId) -> Option<&mut Key> {
        std::iter::once(&mut self.primary).chain(&mut self.accepted).find(|key| key.id == id)
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.primary).chain(&self.accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cookie;

    fn ring(cookie: &str, cluster: &str) -> KeyRing {
        let stretched = StretchedCookie::stretch(&Cookie::new(cookie).expect("valid"));
        KeyRing::new(&stretched, &ClusterName::parse(cluster).expect("valid"))
    }

    #[test]
    fn cookie_and_cluster_name_determine_the_key() {
        let ours = ring("malla_secret", "default");
        assert_eq!(ours.primary().id, ring("malla_secret", "default").primary().id);
        assert_ne!(ours.primary().id, ring("malla_secret", "other").primary().id);
        assert_ne!(ours.primary().id, ring("malla_secret2", "default").primary().id);
    }

    #[test]
    fn accepted_key_opens_but_does_not_seal() {
        let old = StretchedCookie::stretch(&Cookie::new("old").expect("valid"));
        let cluster = ClusterName::default();
        let both = ring("new", "default").accepting(&old);
        let old = KeyRing::new(&old, &cluster);
        assert!(both.find(old.primary().id).is_some());
        assert_ne!(both.primary().id, old.primary().id);
    }

    #[test]
    fn old_keys_are_accepted_until_revoked() {
        let [old, new, later] = ["old", "new", "later"]
            .map(|cookie| StretchedCookie::stretch(&Cookie::new(cookie).expect("valid")));
        let cluster = ClusterName::default();
        let only = |cookie| KeyRing::new(cookie, &cluster);
        let opens = |ring: &KeyRing, cookie| ring.find(only(cookie).id()).is_some();

        let mut ring = only(&old).accepting(&new);
        ring.note_use(ring.id(), Instant::from_nanos(1));
        // Switch to the new cookie, then reload the configuration twice.
        for next in [only(&new).accepting(&old), only(&new), only(&new)] {
            ring = next.inheriting_from(ring);
            assert!(opens(&ring, &old) && opens(&ring, &new), "{ring:?}");
        }
        ring.revoke(only(&new).id());
        assert!(opens(&ring, &new), "the key that seals stays");
        ring.revoke(only(&old).id());
        assert!(!opens(&ring, &old));
        let ring = only(&later).accepting(&old).inheriting_from(ring);
        assert!(!opens(&ring, &old), "a configuration that still names it changes nothing");
        let ring = only(&old).inheriting_from(ring);
        assert!(!opens(&ring, &old), "neither does one that wants to seal with it");
        assert_eq!(ring.id(), only(&later).id());
    }

    #[test]
    fn configured_key_is_withdrawn_unless_peers_have_used_it_as_the_primary_key() {
        let [old, new, typo] = ["old", "new", "typo"]
            .map(|cookie| StretchedCookie::stretch(&Cookie::new(cookie).expect("valid")));
        let only = |cookie| KeyRing::new(cookie, &ClusterName::default());
        let roles = |ring: &KeyRing| ring.keys().map(|key| (key.id, key.role)).collect::<Vec<_>>();

        let mut ring = only(&old).accepting(&typo).with_configured(std::slice::from_ref(&new));
        let expected =
            [(only(&old).id(), KeyRole::Primary), (only(&new).id(), KeyRole::Configured)];
        assert_eq!(roles(&ring), expected);
        let unused = only(&new).inheriting_from(ring.clone());
        assert_eq!(roles(&unused), [(only(&new).id(), KeyRole::Primary)]);
        ring.note_use(ring.id(), Instant::from_nanos(1));
        let ring = only(&new).accepting(&old).inheriting_from(ring).with_configured(&[]);
        let expected = [(only(&new).id(), KeyRole::Primary), (only(&old).id(), KeyRole::Retired)];
        assert_eq!(roles(&ring), expected);
    }

    #[test]
    fn key_id_round_trips_through_text() {
        let id = ring("malla_secret", "default").id();
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "8157f99", "8157f9988", "8157f99g", "+157f998"] {
            assert!(wrong.parse::<KeyId>().is_err(), "{wrong}");
        }
    }
}
