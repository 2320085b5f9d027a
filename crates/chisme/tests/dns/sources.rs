//! Tests static, channel and file seed sources, and sources that misbehave.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use chisme::internal::{FileSeeds, Resolver, ResolverSettings, SeedOutcome};
use chisme::seed::{Contact, SeedError, SeedFuture, SeedSource};
use chisme::test_util::Seeds;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::name_server::{NameServer, ip};

/// A source that never answers.
struct Endless;

impl SeedSource for Endless {
    fn name(&self) -> String {
        "endless".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(std::future::pending())
    }
}

/// A source that returns more contacts than a node will accept.
struct Boundless;

impl SeedSource for Boundless {
    fn name(&self) -> String {
        "boundless".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        let ports = 1..=u16::MAX;
        Box::pin(async { Ok(ports.map(|port| contact(([10, 0, 0, 1], port).into())).collect()) })
    }
}

/// A source that panics.
struct Broken;

impl SeedSource for Broken {
    fn name(&self) -> String {
        "broken".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async { panic!("the bug of a seed source: this test wants it") })
    }
}

fn contact(addr: SocketAddr) -> Contact {
    Contact::from(addr)
}

fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

#[tokio::test(start_paused = true)]
async fn failing_source_does_not_affect_others() {
    let (_sender, good) = watch::channel(vec![contact(addr("10.0.0.1:1"))]);
    let seeds = Seeds::new(vec![Box::new(Endless), Box::new(Broken), Box::new(good)]);
    let start = Instant::now();
    let found = seeds.resolve_all(SystemTime::now).await;
    assert_eq!(start.elapsed(), Duration::from_secs(5));
    assert_eq!(found, [contact(addr("10.0.0.1:1"))]);
    let status = seeds.status();
    assert_eq!(status[0].last, SeedOutcome::Failed(SeedError::Timeout));
    assert_matches!(status[1].last, SeedOutcome::Failed(SeedError::Other(_)));
    assert_eq!(status[2].last, SeedOutcome::Found(1));
}

#[tokio::test]
async fn contacts_per_source_are_capped() {
    let seeds = Seeds::new(vec![Box::new(Boundless)]);
    assert_eq!(seeds.resolve_all(SystemTime::now).await.len(), chisme_proto::MAX_SEEDS);
    assert_eq!(seeds.status()[0].contacts.len(), chisme_proto::MAX_SEEDS);
}

#[tokio::test]
async fn channel_source_returns_the_latest_contacts() {
    let (sender, receiver) = watch::channel(Vec::new());
    let seeds = Seeds::new(vec![Box::new(receiver)]);
    assert_eq!(seeds.resolve_all(SystemTime::now).await, []);
    sender.send_replace(vec![contact(addr("10.0.0.1:1"))]);
    assert_eq!(seeds.resolve_all(SystemTime::now).await, [contact(addr("10.0.0.1:1"))]);
}

#[tokio::test]
async fn file_is_reread_and_skips_bad_lines() {
    let server = NameServer::start().await;
    server.set("x.test.", [ip("10.0.0.2")]).await;
    let resolver = Resolver::new(ResolverSettings::with_nameservers(vec![server.addr()]));
    let file = std::env::temp_dir().join(format!("chisme-seeds-{}", std::process::id()));
    let seeds = Seeds::new(vec![Box::new(FileSeeds::new(file.clone(), resolver))]);
    assert_eq!(seeds.resolve_all(SystemTime::now).await, []);
    assert_matches!(seeds.status()[0].last, SeedOutcome::Failed(SeedError::Other(_)));
    std::fs::write(&file, "# ours\n\n10.0.0.1:1\nno seed\nmissing.test\nx.test:2\n")
        .expect("write the file");
    let mut found: Vec<SocketAddr> =
        seeds.resolve_all(SystemTime::now).await.iter().map(|c| c.addr).collect();
    found.sort_unstable();
    assert_eq!(found, [addr("10.0.0.1:1"), addr("10.0.0.2:2")]);
    assert!(matches!(seeds.status()[0].last, SeedOutcome::Failed(_)), "the list is not complete");
    std::fs::write(&file, "10.0.0.3:3\n").expect("write the file");
    assert_eq!(seeds.resolve_all(SystemTime::now).await, [contact(addr("10.0.0.3:3"))]);
    std::fs::remove_file(&file).expect("remove the file");
    assert_eq!(seeds.resolve_all(SystemTime::now).await, [contact(addr("10.0.0.3:3"))], "kept");
}

#[tokio::test]
async fn failing_entry_of_a_file_keeps_its_addresses() {
    let server = NameServer::start().await;
    server.set("x.test.", [ip("10.0.0.2")]).await;
    let resolver = Resolver::new(ResolverSettings::with_nameservers(vec![server.addr()]));
    let file = std::env::temp_dir().join(format!("chisme-partial-{}", std::process::id()));
    let seeds = Seeds::new(vec![Box::new(FileSeeds::new(file.clone(), resolver))]);
    let resolve = async |text: &str| {
        std::fs::write(&file, text).expect("write the file");
        seeds.resolve_all(SystemTime::now).await;
        seeds.status().remove(0).contacts
    };
    let [fixed, named, added] = ["10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3"].map(addr);

    assert_eq!(resolve("10.0.0.1:1 x.test:2").await, [fixed, named]);
    assert_eq!(resolve("10.0.0.1:1 missing.test:2").await, [fixed, named]);
    assert_eq!(resolve("10.0.0.1:1 missing.test:2 10.0.0.3:3").await, [fixed, added, named]);
    assert_eq!(resolve("10.0.0.3:3").await, [added], "a complete answer replaces the list");
    std::fs::remove_file(&file).expect("remove the file");
}

#[tokio::test]
async fn seed_file_error_includes_the_path() {
    let dir = std::env::temp_dir();
    let resolver = Resolver::new(ResolverSettings::default());
    let long = dir.join(format!("chisme-long-{}", std::process::id()));
    std::fs::write(&long, "10.0.0.7\n".repeat(10_000)).expect("write the file");
    for (path, says) in [(long.clone(), "longer than"), (dir, "not a regular file")] {
        let source = FileSeeds::new(path.clone(), resolver.clone());
        let error = source.contacts().await.expect_err(says).to_string();
        assert!(error.contains(says) && error.contains(&path.display().to_string()), "{error}");
    }
    std::fs::remove_file(&long).expect("remove the file");
}
