//! Ends the cookies that a change of the cookie file has replaced, once no member needs them.
//!
//! Dropping such a cookie is local, and is no revocation, so the old file can be put back.

use std::collections::BTreeMap;

use chisme::internal::{ClusterExt, KeyRole};
use chisme::keyring::{KeyId, MemberKeys};
use chisme::{Cluster, DownReason, MemberState, NodeName, Snapshot, Stopped};
use tokio::time::{Instant, sleep_until};

use super::timing::{SWITCH_TIMEOUT, poll_interval};
use crate::api::keys::RESTART_TIME;

/// A slow rollout takes hours, so the members are polled this many times less often than during
/// the wait for a switch.
const POLL_SLOWDOWN: u32 = 5;

/// The keys that this agent has stopped sending with, and still accepts.
#[derive(Default)]
pub(super) struct ReplacedKeys {
    /// When the agent switched away from each key. There are at most as many as the node accepts.
    replaced_at: BTreeMap<KeyId, Instant>,
    /// The members whose last report says that they send with one of those keys.
    senders: BTreeMap<NodeName, Sender>,
    /// The keys that the configuration names. They are not dropped.
    configured: Vec<KeyId>,
    next_poll: Option<Instant>,
}

struct Sender {
    key: KeyId,
    /// When a poll first found that the member's process had ended.
    ended_at: Option<Instant>,
}

impl Sender {
    /// Returns whether the member may send again. Dropping its key would then cut it off until its
    /// own file is replaced, which takes hours in a slow rollout.
    fn may_return(&mut self, name: &NodeName, snapshot: &Snapshot, now: Instant) -> bool {
        let mut departed = snapshot.departed().iter();
        let member = snapshot.member(name).or_else(|| departed.find(|one| one.name == *name));
        let Some(member) = member else { return false };
        if member.is_forgotten {
            return false;
        }
        let reason = member.down_cause.as_ref().map(|cause| cause.reason);
        // A member that is down for any other reason may only be partitioned.
        if member.state != MemberState::Left && reason != Some(DownReason::ProcessExited) {
            self.ended_at = None;
            return true;
        }
        now < *self.ended_at.get_or_insert(now) + RESTART_TIME
    }
}

impl ReplacedKeys {
    /// Records that the node has just switched to another cookie from its file.
    pub(super) async fn note_switch(&mut self, cluster: &Cluster) -> Result<(), Stopped> {
        let retired = retired_keys(cluster).await?;
        self.replaced_at.retain(|key, _| retired.contains(key));
        for key in retired {
            self.replaced_at.entry(key).or_insert_with(Instant::now);
        }
        self.poll_soon(cluster);
        Ok(())
    }

    /// Records which keys the configuration names besides the primary one.
    pub(super) fn set_configured(&mut self, keys: Vec<KeyId>, cluster: &Cluster) {
        if keys != self.configured {
            self.configured = keys;
            self.poll_soon(cluster);
        }
    }

    /// Waits until a poll is due, and returns the keys of the members that are up. Cancel safe.
    pub(super) async fn poll(&self, cluster: &Cluster) -> Vec<MemberKeys> {
        let Some(due) = self.next_poll else { return std::future::pending().await };
        sleep_until(due).await;
        cluster.unchecked_keyring().list().await.unwrap_or_default()
    }

    /// Applies the result of [`poll`](Self::poll), and drops the keys that have ended.
    pub(super) async fn handle_poll(
        &mut self,
        members: Vec<MemberKeys>,
        cluster: &Cluster,
    ) -> Result<(), Stopped> {
        let now = Instant::now();
        // A successful poll includes this node.
        if members.is_empty() {
            self.poll_soon(cluster);
            return Ok(());
        }
        for member in members {
            if let Some(key) = member.report.and_then(|report| report.keys.first().copied()) {
                self.senders.insert(member.name, Sender { key, ended_at: None });
            }
        }
        // A key may have been revoked, or have become the primary key again.
        let retired = retired_keys(cluster).await?;
        self.replaced_at.retain(|key, _| retired.contains(key));
        let snapshot = cluster.snapshot();
        self.senders.retain(|name, sender| {
            self.replaced_at.contains_key(&sender.key) && sender.may_return(name, &snapshot, now)
        });

        for key in retired {
            if self.has_ended(key, now) {
                cluster.keyring().discard(key).await?;
                self.replaced_at.remove(&key);
                tracing::info!("key {key} was replaced, and is no longer accepted");
            }
        }
        let are_all_configured = self.replaced_at.keys().all(|key| self.configured.contains(key));
        if are_all_configured && self.senders.is_empty() {
            self.next_poll = None;
        } else {
            self.poll_soon(cluster);
        }
        Ok(())
    }

    /// Returns the names of the members that keep a replaced cookie in use.
    pub(super) fn senders(&self) -> Vec<String> {
        self.senders.keys().map(NodeName::to_string).collect()
    }

    fn has_ended(&self, key: KeyId, now: Instant) -> bool {
        // An interrupted `chisme keys rotate` has retired this key, and needs it to finish.
        let Some(&replaced_at) = self.replaced_at.get(&key) else { return false };
        // Other agents may wait this long before they switch.
        if now < replaced_at + SWITCH_TIMEOUT {
            return false;
        }
        if self.configured.contains(&key) {
            return false;
        }
        self.senders.values().all(|sender| sender.key != key)
    }

    fn poll_soon(&mut self, cluster: &Cluster) {
        let interval = poll_interval(cluster.snapshot().members().len()) * POLL_SLOWDOWN;
        let is_needed = !self.replaced_at.is_empty() || !self.senders.is_empty();
        self.next_poll = is_needed.then(|| Instant::now() + interval);
    }
}

async fn retired_keys(cluster: &Cluster) -> Result<Vec<KeyId>, Stopped> {
    let mut retired = Vec::new();
    for key in cluster.status().await?.keys {
        if key.role == KeyRole::Retired {
            retired.push(key.id);
        }
    }
    Ok(retired)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chisme::Cookie;
    use chisme_test::{Network, cookie as old};
    use tokio::time::{sleep, timeout_at};

    use super::*;

    fn new() -> Cookie {
        Cookie::new(&"e3".repeat(32)).expect("valid")
    }

    /// The agent `a` has switched to the new cookie. The member `b` accepts it, but sends with the
    /// old one.
    struct Rollout {
        network: Network,
        a: Cluster,
        b: Cluster,
        replaced: ReplacedKeys,
    }

    async fn start(network: &Network, name: &str) -> Cluster {
        let builder = Cluster::builder(format!("{name}@h")).cookie(old()).accept_cookie(new());
        builder.seed("a").run_on(network.host(name)).start().await.expect("start the node")
    }

    impl Rollout {
        async fn begin() -> Self {
            let network = Network::new(1);
            let (a, b) = (start(&network, "a").await, start(&network, "b").await);
            sleep(Duration::from_secs(10)).await;
            a.keyring().set_cookie(new(), Vec::new()).await.expect("switch");
            let mut replaced = ReplacedKeys::default();
            replaced.note_switch(&a).await.expect("the node runs");
            Self { network, a, b, replaced }
        }

        async fn finish(&self) {
            self.b.keyring().set_cookie(new(), Vec::new()).await.expect("switch");
        }

        /// Lets time pass, and returns whether `a` still accepts the old cookie.
        async fn accepts_old_after(&mut self, seconds: u64) -> bool {
            let end = Instant::now() + Duration::from_secs(seconds);
            while let Ok(members) = timeout_at(end, self.replaced.poll(&self.a)).await {
                self.replaced.handle_poll(members, &self.a).await.expect("the node runs");
            }
            self.a.status().await.expect("the node runs").keys.len() == 2
        }
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_cookie_ends_after_three_minutes_and_can_be_put_back() {
        let mut rollout = Rollout::begin().await;
        rollout.finish().await;
        assert!(rollout.accepts_old_after(179).await);
        assert!(!rollout.accepts_old_after(7).await);
        assert_eq!(rollout.replaced.next_poll, None);

        rollout.a.keyring().set_accepted(vec![old()]).await.expect("accept the old cookie");
        rollout.b.keyring().set_cookie(old(), Vec::new()).await.expect("switch back");
        rollout.a.ping("b@h").await.expect("the old cookie works again");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_rollout_names_the_member_and_survives_its_restart() {
        let mut rollout = Rollout::begin().await;
        assert!(rollout.accepts_old_after(3_600).await);
        assert_eq!(rollout.replaced.senders(), ["b@h"]);

        rollout.b.leave().await;
        assert!(rollout.accepts_old_after(50).await);
        rollout.b = start(&rollout.network, "b").await;
        assert!(rollout.accepts_old_after(600).await);

        rollout.finish().await;
        assert!(!rollout.accepts_old_after(7).await);
        assert!(rollout.replaced.senders().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn host_without_the_new_cookie_does_not_keep_the_old_one_valid_and_rejoins() {
        let mut rollout = Rollout::begin().await;
        rollout.b.keyring().set_accepted(Vec::new()).await.expect("forget the new cookie");
        assert!(!rollout.accepts_old_after(186).await);
        assert_eq!(rollout.a.snapshot().others().count(), 0);

        rollout.finish().await;
        rollout.a.wait_for_members(2, Duration::from_secs(60)).await.expect("b rejoins");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_rollout_survives_a_partition_until_the_member_is_forgotten() {
        let mut rollout = Rollout::begin().await;
        assert!(rollout.accepts_old_after(200).await);
        rollout.network.partition(&["a"], &["b"]);
        assert!(rollout.accepts_old_after(600).await);
        rollout.network.heal();
        rollout.a.wait_for_members(2, Duration::from_secs(60)).await.expect("b rejoins");

        rollout.network.power_off("b");
        assert!(rollout.accepts_old_after(600).await);
        rollout.a.forget("b@h").await.expect("b is down");
        assert!(!rollout.accepts_old_after(7).await);
    }

    #[tokio::test(start_paused = true)]
    async fn member_whose_process_has_ended_counts_for_a_minute() {
        let mut rollout = Rollout::begin().await;
        assert!(rollout.accepts_old_after(200).await);
        rollout.network.kill("b");
        assert!(rollout.accepts_old_after(59).await);
        assert!(!rollout.accepts_old_after(12).await);
    }

    /// The protocol lets a minimal member ignore Keys datagrams.
    #[tokio::test(start_paused = true)]
    async fn member_that_has_never_reported_does_not_keep_the_cookie_valid() {
        let mut rollout = Rollout::begin().await;
        sleep(SWITCH_TIMEOUT).await;
        let silent = chisme::test_util::unanswered_keys(rollout.b.name().clone());
        rollout.replaced.handle_poll(vec![silent], &rollout.a).await.expect("the node runs");
        assert!(!rollout.accepts_old_after(0).await);
    }

    #[tokio::test(start_paused = true)]
    async fn cookie_stays_while_the_configuration_names_it() {
        let mut rollout = Rollout::begin().await;
        let key = rollout.a.keyring().id_of(old()).await;
        rollout.replaced.set_configured(vec![key], &rollout.a);
        assert!(rollout.accepts_old_after(200).await);
        rollout.finish().await;
        assert!(rollout.accepts_old_after(3_600).await);
        rollout.replaced.set_configured(Vec::new(), &rollout.a);
        assert!(!rollout.accepts_old_after(7).await);
    }
}
