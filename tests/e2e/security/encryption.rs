//! Datagram encryption, and enabling it in a running cluster.

use rustix::process::Signal;

use super::fixtures::Recorded;
use crate::harness::{Loopback, Spec, temp_dir, until, write_private};

/// Toggles encryption on one agent at a time, which must not disrupt membership.
#[test]
fn encrypted_datagrams_hide_names() {
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    let write = |encrypt: bool| {
        std::fs::write(&path, format!("encrypt = {encrypt}\n")).expect("write the file");
    };
    write(false);
    let recorded = Recorded::start_with(&["--config", path.to_str().expect("valid UTF-8")]);
    let has_name = |datagram: &Vec<u8>| datagram.windows(3).any(|bytes| bytes == b"n1@");
    assert!(recorded.datagrams.iter().all(has_name));
    for encrypt in [true, false] {
        write(encrypt);
        let mut mark = 0;
        for agent in [&recorded.one, &recorded.two] {
            agent.signal(Signal::HUP);
            let verb = if encrypt { "are encrypted" } else { "are no longer encrypted" };
            agent.expect_log(&[verb]);
            mark = recorded.relay.seen().len();
        }
        // Skip datagrams that were already in flight when the setting changed.
        let since_change = || {
            let seen = recorded.relay.seen().into_iter().skip(mark);
            seen.skip_while(|datagram| has_name(datagram) == encrypt).collect::<Vec<_>>()
        };
        until("n1 has sent more", || since_change().len() >= 3);
        assert!(since_change().iter().all(|datagram| has_name(datagram) != encrypt));
    }
    for agent in [&recorded.one, &recorded.two] {
        assert_eq!(agent.since_without_suspicions(0).len(), 2, "ready and up: {agent:?}");
    }
}

/// Follows the migration steps in the book.
#[test]
fn running_cluster_moves_to_required_encryption_without_downtime() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let path = dir.path().join("chisme.toml");
    write_private(&path, "encrypt = false\n");
    let agents = [1, 2, 3].map(|host| {
        let spec = Spec::named(&format!("n{host}")).bind(&loopback.at(host));
        let spec = spec.seeds(&[&loopback.at(1)]);
        spec.args(&["--config", path.to_str().expect("valid UTF-8")]).start_ready()
    });
    until("the agents see each other", || agents.iter().all(|agent| agent.view().len() == 2));
    for (value, shown) in [("true", "true"), ("'required'", "required")] {
        write_private(&path, &format!("encrypt = {value}\n"));
        for agent in &agents {
            agent.signal(Signal::HUP);
            until("the setting is applied", || agent.status()["encrypt"] == shown);
            for peer in agents.iter().filter(|peer| peer.name != agent.name) {
                agent.run(&["ping", &peer.name]).expect_success();
                peer.run(&["ping", &agent.name]).expect_success();
            }
        }
    }
    for agent in &agents {
        assert_eq!(agent.counter("rejected_unencrypted"), 0);
        assert!(agent.changes().iter().all(|change| change.event != "down"), "{agent:?}");
    }
}

#[test]
fn required_encryption_rejects_plain_datagrams() {
    expect_plain_datagrams_to_be_rejected(&Loopback::new());
}

fn expect_plain_datagrams_to_be_rejected(loopback: &Loopback) {
    let strict = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let strict = strict.env("CHISME_ENCRYPT", "required").start_ready();
    let second = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let plain = second.start_ready();
    let problem = format!("from {} were dropped (unencrypted): this agent has", loopback.ip(2));
    until("n1 reports it", || strict.status()["problems"].to_string().contains(&problem));
    until("n2 has retried", || strict.counter("rejected_unencrypted") > 1);
    assert!(strict.view().is_empty() && plain.view().is_empty());
    assert_eq!(plain.counter("datagrams_received"), 0, "nothing was answered");
    until("the status names encryption as a cause", || {
        plain.run(&["status"]).expect_success().contains("requires encryption")
    });

    drop(plain);
    let encrypting = second.args(&["--encrypt", "true"]).start_ready();
    strict.expect_view(&[&encrypting.name]);
    Spec::named("n3").args(&["--encrypt", "always"]).run().expect_refused(&["required"]);
}

/// This test needs a separate loopback address for each agent.
#[cfg(target_os = "linux")]
mod linux {
    use super::expect_plain_datagrams_to_be_rejected;
    use crate::harness::Loopback;

    #[test]
    fn status_names_the_address_that_sends_plain_datagrams() {
        expect_plain_datagrams_to_be_rejected(&Loopback::with_own_addresses());
    }
}
