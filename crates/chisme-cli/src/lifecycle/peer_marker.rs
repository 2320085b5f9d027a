//! Records that the agent had peers, so that after a restart it does not assume it is the first
//! node of a new cluster.
//!
//! The marker is a file in the runtime directory. It holds the session that the peers knew, so that
//! the next process can choose a higher one.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use chisme::internal::in_background;
use chisme::{Cluster, MemberState, NodeState, Session, Snapshot};

/// How often to poll the node's state while it is joining. Polling is needed because the node can
/// finish joining without emitting an event.
const JOINING_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct PeerMarker {
    path: PathBuf,
    pub(super) exists: bool,
    /// `None` if the marker is missing or damaged.
    pub(super) session: Option<Session>,
}

impl PeerMarker {
    pub(super) fn read(path: PathBuf) -> Self {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let session = text.parse().ok().map(Session::from_u64);
        Self { exists: path.exists(), session, path }
    }

    /// Keeps the marker up to date until the node stops.
    pub(super) async fn follow(mut self, cluster: Cluster) {
        let mut events = cluster.events();
        loop {
            let state = cluster.state();
            let snapshot = cluster.snapshot();
            if knows_its_peers(state, &snapshot) {
                self.set(has_peers(&snapshot).then_some(snapshot.local().session)).await;
            }
            let is_joining = state == NodeState::Joining;
            tokio::select! {
                event = events.next() => if event.is_none() {
                    return;
                },
                () = tokio::time::sleep(JOINING_CHECK_INTERVAL), if is_joining => {}
            }
        }
    }

    /// Writes the marker with `session`, or removes it.
    async fn set(&mut self, session: Option<Session>) {
        if self.exists == session.is_some() && self.session == session {
            return;
        }
        self.exists = session.is_some();
        self.session = session;
        let path = self.path.clone();
        // Write in the background so that a slow disk cannot block this thread, which also runs the
        // health checks and serves the control socket.
        let result = in_background(move || match session {
            Some(session) => fs::write(path, session.to_u64().to_string()),
            None => fs::remove_file(path),
        })
        .await;
        if let Err(error) = result
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!("cannot update {}: {error}", self.path.display());
        }
    }
}

/// Returns whether `snapshot` tells if the node has peers. Otherwise, the marker from the previous
/// process still applies.
fn knows_its_peers(state: NodeState, snapshot: &Snapshot) -> bool {
    match state {
        NodeState::Joining => false,
        // A node that stops without having met another member may still have been joining.
        NodeState::Stopped => snapshot.members().len() + snapshot.departed().len() > 1,
        _ => true,
    }
}

/// Returns whether there is another member that has not left. Members that are down are included,
/// because they may only be unreachable and will try to reconnect.
fn has_peers(snapshot: &Snapshot) -> bool {
    let mut all = snapshot.members().iter().chain(snapshot.departed());
    all.any(|member| !member.is_local && member.state != MemberState::Left)
}

#[cfg(test)]
mod tests {
    use chisme::Member;

    use super::*;

    #[test]
    fn stopping_before_joining_keeps_the_marker() {
        let [mut local, mut peer] = ["a@h", "b@h"].map(|name| Member::started(name, 1));
        local.state = MemberState::Left;
        peer.state = MemberState::Left;
        assert!(!knows_its_peers(NodeState::Stopped, &Snapshot::new(local.clone(), [])));
        assert!(knows_its_peers(NodeState::Stopped, &Snapshot::new(local, [peer])));
    }

    #[test]
    fn node_that_has_left_still_had_peers() {
        let [mut local, mut peer] = ["a@h", "b@h"].map(|name| Member::started(name, 1));
        local.state = MemberState::Left;
        assert!(has_peers(&Snapshot::new(local.clone(), [peer.clone()])));
        peer.state = MemberState::Left;
        assert!(!has_peers(&Snapshot::new(local, [peer])));
    }
}
