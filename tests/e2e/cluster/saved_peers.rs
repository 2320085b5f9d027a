//! A restarted agent whose seeds are gone tries the addresses of its former peers.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::wait::until_some;
use crate::harness::{Agent, Loopback, Spec, holds_for, secs, temp_dir, until};

/// `n3` has met `n2` through the seed `n1`, which has left since. Only `n3` has a second seed, at
/// the address of host 6.
struct Pair {
    loopback: Loopback,
    disk: TempDir,
    peer: Agent,
    node: Agent,
}

impl Pair {
    fn without_seed() -> Self {
        let (loopback, disk) = (Loopback::new(), temp_dir());
        let mut seed = spec(&loopback, 1, disk.path()).start_ready();
        let peer = spec(&loopback, 2, disk.path()).start_ready();
        let node = spec(&loopback, 3, disk.path()).seeds(&[&loopback.at(6)]).start_ready();
        node.expect_view(&[&seed.name, &peer.name]);
        peer.expect_view(&[&seed.name, &node.name]);
        let pair = Self { loopback, disk, peer, node };
        seed.leave();
        until("only the peer is saved", || {
            pair.saved()["peers"]
                == json!([{ "name": pair.peer.name, "addr": pair.loopback.at(2) }])
        });
        pair
    }

    fn path(&self) -> PathBuf {
        self.disk.path().join("n3@chisme.test.state.addresses")
    }

    fn saved(&self) -> Value {
        until_some("the file exists", || serde_json::from_slice(&fs::read(self.path()).ok()?).ok())
    }

    /// Stops the node until its peer no longer expects it back.
    fn stop(&mut self) {
        self.node.leave();
        self.peer.expect("left", &self.node.name);
    }

    /// Starts the node at another port, so that its peer cannot find it.
    fn restart(&self, more: &[&str]) -> Agent {
        let spec = Spec::named("n3").bind(&self.loopback.at(4));
        let spec = spec.seeds(&[&self.loopback.at(6), &self.loopback.at(1)]);
        spec.args(&["--data-dir", text(self.disk.path())]).args(more).start_ready()
    }
}

fn spec(loopback: &Loopback, number: u8, disk: &Path) -> Spec {
    let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
    spec.seeds(&[&loopback.at(1)]).args(&["--data-dir", text(disk)])
}

fn text(path: &Path) -> &str {
    path.to_str().expect("valid UTF-8")
}

#[test]
fn restarted_agent_finds_a_peer_although_its_seed_has_gone() {
    let mut pair = Pair::without_seed();
    pair.stop();
    let node = pair.restart(&[]);
    node.expect_view(&[&pair.peer.name]);

    node.run(&["leave"]).expect_success();
    assert!(!pair.path().exists());
}

#[test]
#[ignore = "slow: waits to see that nothing happens"]
fn saved_peers_are_not_dialled_after_a_move_or_a_long_absence() {
    let mut pair = Pair::without_seed();
    pair.stop();
    let mut saved = pair.saved();
    let expect_alone = |saved: &Value, more: &[&str]| {
        fs::write(pair.path(), saved.to_string()).expect("write the file");
        let node = pair.restart(more);
        holds_for("the peer is not dialled", secs(5), || !node.view().contains(&pair.peer.name));
    };
    expect_alone(&saved, &["--connect", &pair.loopback.at(5)]);

    let other_cluster = Spec::named("other").bind(&pair.loopback.at(6)).no_seeds().start_ready();
    expect_alone(&saved, &[]);
    drop(other_cluster);

    saved["saved_at"]["secs_since_epoch"] = 1.into();
    expect_alone(&saved, &[]);
}
