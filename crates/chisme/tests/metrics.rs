//! Tests the `metrics` feature on real nodes. This is a separate binary because the recorder is
//! global.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Cluster, Cookie};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};

/// The timeout for every wait. Deliberately generous, since it only guards against hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn started(name: &str, cookie: &Cookie) -> Cluster {
    let addr = "127.0.0.1:0".parse().expect("an address");
    let builder = Cluster::builder(name).cookie(cookie.clone()).bind(addr);
    builder.start().await.expect("start the node")
}

#[tokio::test]
async fn node_reports_members_and_traffic() {
    let recorder = DebuggingRecorder::new();
    let reported = recorder.snapshotter();
    recorder.install().expect("no other recorder is installed");
    let cookie = Cookie::random();
    let (a, b) = (started("a@h", &cookie).await, started("b@h", &cookie).await);
    b.connect(&a.local_addrs()[0].to_string()).await.expect("connect");
    let stranger = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    stranger.send_to(b"junk", a.local_addrs()[0]).expect("send the datagram");
    b.ping("a@h").await.expect("the node answers after reading the junk");
    for node in [&a, &b] {
        node.wait_for_members(2, TIMEOUT).await.expect("they have met");
        // Use a status request as a barrier: the node replies only after it has updated its
        // metrics.
        node.status().await.expect("the node is running");
    }

    let mut found = BTreeMap::new();
    for (key, _, _, value) in reported.snapshot().into_vec() {
        let mut name = key.key().name().to_owned();
        for label in key.key().labels() {
            name = format!("{name} {}", label.value());
        }
        let value = match value {
            DebugValue::Counter(count) => count as f64,
            DebugValue::Gauge(gauge) => gauge.into_inner(),
            DebugValue::Histogram(samples) => samples.len() as f64,
        };
        found.insert(name, value);
    }
    assert_eq!(found["chisme_members alive"] + found["chisme_members suspect"], 2.0);
    for series in ["chisme_datagrams_total sent hello", "chisme_bytes_total received hello"] {
        assert!(found[series] > 0.0, "{found:?}");
    }
    assert!(found["chisme_rejected_datagrams_total malformed"] >= 1.0, "{found:?}");
    assert_eq!(found["chisme_cut_off"], 0.0);
    assert!(found.keys().all(|name| !name.contains("@h")), "no series for each member: {found:?}");
}
