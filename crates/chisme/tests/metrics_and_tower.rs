//! The features `metrics` and `tower`, on real nodes.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use chisme::{Cluster, Cookie, Instance, Service};
use futures_core::Stream;
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use tower::discover::Change;

/// The deadline of every wait. It only ends a test that hangs.
const SOON: Duration = Duration::from_secs(120);

async fn started(name: &str, cookie: &Cookie) -> Cluster {
    let addr = "127.0.0.1:0".parse().expect("an address");
    let builder = Cluster::builder(name).cookie(cookie.clone()).bind(addr);
    builder.start().await.expect("it starts")
}

#[tokio::test]
async fn instances_become_endpoints() {
    let cookie = Cookie::random();
    let (a, b) = (started("a@h", &cookie).await, started("b@h", &cookie).await);
    b.connect(&a.local_addrs()[0].to_string()).await.expect("it answers");
    let mut endpoints = a.discover("billing", Instance::addr);
    let mut next = async || {
        let next = poll_fn(|cx| Pin::new(&mut endpoints).poll_next(cx));
        tokio::time::timeout(SOON, next).await.expect("in time").expect("it runs")
    };
    let billing = b.register(Service::new("billing", 80)).await.expect("it is free");
    let Ok(Change::Insert((name, _id), addr)) = next().await else { panic!("nothing was removed") };
    assert_eq!((name.as_str(), addr.map(|addr| addr.port())), ("b@h", Some(80)));
    billing.drain().await.expect("it is registered");
    assert!(matches!(next().await, Ok(Change::Remove((name, _id))) if name.as_str() == "b@h"));
}

#[tokio::test]
async fn node_reports_members_and_traffic() {
    let recorder = DebuggingRecorder::new();
    let reported = recorder.snapshotter();
    recorder.install().expect("it is the only one");
    let cookie = Cookie::random();
    let (a, b) = (started("a@h", &cookie).await, started("b@h", &cookie).await);
    b.connect(&a.local_addrs()[0].to_string()).await.expect("it answers");
    let value = |value: DebugValue| match value {
        DebugValue::Counter(count) => count as f64,
        DebugValue::Gauge(gauge) => gauge.into_inner(),
        DebugValue::Histogram(samples) => samples.len() as f64,
    };
    let mut found = BTreeMap::new();
    let complete = async {
        while found.get("chisme_members alive") != Some(&2.0) {
            tokio::time::sleep(Duration::from_millis(100)).await;
            for (key, _, _, new) in reported.snapshot().into_vec() {
                let labels = key.key().labels().map(|label| label.value().to_owned());
                let name = std::iter::once(key.key().name().to_owned()).chain(labels);
                found.insert(name.collect::<Vec<_>>().join(" "), value(new));
            }
        }
    };
    tokio::time::timeout(SOON, complete).await.expect("in time");
    // One of the two nodes has sent a Hello, and the other one a HelloAck.
    for series in ["chisme_datagrams_total sent hello", "chisme_bytes_total received hello"] {
        let mut of_kind = found.iter().filter(|(name, _)| name.starts_with(series));
        assert!(of_kind.any(|(_, &count)| count > 0.0), "{found:?}");
    }
    assert_eq!(found["chisme_cut_off"], 0.0);
    assert!(found.keys().all(|name| !name.contains("@h")), "no series for each member: {found:?}");
}
