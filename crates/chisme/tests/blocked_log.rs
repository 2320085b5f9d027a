//! Tests a node whose log blocks, like a full pipe. This is a separate test binary because it
//! installs a global subscriber.

use std::io;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use chisme::{Cluster, Cookie};
use tokio::time::timeout;
use tracing::Level;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Blocks forever at the first line about a changed member, and reports that.
struct BlockedLog(mpsc::Sender<()>);

impl io::Write for BlockedLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !String::from_utf8_lossy(line).contains("member changed") {
            return Ok(line.len());
        }
        _ = self.0.send(());
        loop {
            std::thread::park();
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for calls to time out"]
async fn leave_and_stop_return_although_the_nodes_thread_is_stuck() {
    let (blocked, is_blocked) = mpsc::channel();
    let log = Mutex::new(BlockedLog(blocked));
    tracing_subscriber::fmt().with_max_level(Level::DEBUG).with_writer(log).init();
    let builder = Cluster::builder("a@h").cookie(Cookie::random());
    let cluster = builder.bind(([127, 0, 0, 1], 0).into()).start().await.expect("start the node");
    let editor = cluster.clone();
    tokio::spawn(async move { editor.edit_tags(|tags| tags.insert("zone", "a")).await });
    is_blocked.recv_timeout(TIMEOUT).expect("the node logs the change");

    timeout(TIMEOUT, cluster.leave()).await.expect("leave returns");
    timeout(TIMEOUT, cluster.stop()).await.expect("stop returns");
}
