//! Records that the agent had peers, so that after a restart it does not assume it is the first
//! node of a new cluster.
//!
//! The marker is a file in the runtime directory. It holds the session that the peers knew, so that
//! the next process can choose a higher one.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use chisme::internal::in_background;
use chisme::{Cluster, MemberState, NodeState, Session, Snapshot};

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
                // The node can finish joining without an event.
                _ = cluster.ready(), if is_joining => {}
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
    use std::time::{Duration, Instant};

    use chisme::Member;
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme_test::{Network, cookie};

    use super::*;

    /// The nodes meet at once, and become ready when the dial to their third seed times out.
    #[tokio::test(start_paused = true)]
    async fn marker_is_written_when_the_node_becomes_ready_without_an_event() {
        let network = Network::new(1);
        network.host("c");
        let mut nodes = Vec::new();
        for host in ["a", "b"] {
            let builder = Cluster::builder(format!("n@{host}")).cookie(cookie());
            let builder = builder.seed("a").seed("b").seed("c").require_seeds(true);
            nodes.push(builder.run_on(network.host(host)).start().await.expect("the node starts"));
        }
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("marker");
        tokio::spawn(PeerMarker::read(path.clone()).follow(nodes[0].clone()));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!((nodes[0].members().len(), nodes[0].state()), (2, NodeState::Joining));
        nodes[0].ready().await.expect("the node runs");

        // Yielding keeps the simulated time still, while a real thread writes the file.
        let deadline = Instant::now() + Duration::from_secs(60);
        while !path.exists() {
            assert!(Instant::now() < deadline, "the marker is missing");
            tokio::task::yield_now().await;
        }
    }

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
