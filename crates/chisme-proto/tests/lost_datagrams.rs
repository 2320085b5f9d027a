//! No single datagram is essential. Random packet loss rarely hits the one datagram that a rule
//! exists for, so these tests repeat a conversation and lose each of its datagrams in turn.

use std::time::Duration;

use chisme_proto::{Command, Event, MemberState, Output, RecordEdit, RequestId};

use crate::network::setup::{millis, name, secs};
use crate::network::{Fate, Network};

/// Runs `conversation` once for each of its datagrams and for each thing that can go wrong with it.
/// No member may be declared down as a result.
fn disturb_each_datagram(nodes: u8, conversation: impl Fn(&mut Network)) {
    let mut undisturbed = cluster(nodes);
    conversation(&mut undisturbed);
    assert!(!undisturbed.sent.is_empty());
    for disturbed in 1..=undisturbed.sent.len() {
        for fate in [Fate::Lost, Fate::Late, Fate::Twice] {
            println!("{nodes} nodes, datagram {disturbed}: {fate:?}");
            let mut net = cluster(nodes);
            let mut count = 0;
            net.intercept(move |_| {
                count += 1;
                if count == disturbed { fate } else { Fate::Arrives }
            });
            conversation(&mut net);
            net.run_for(secs(5));
            assert_eq!(net.events.iter().find(|(.., event)| matches!(event, Event::Down(_))), None);
        }
    }
}

fn cluster(nodes: u8) -> Network {
    let mut net = Network::default();
    net.latency = millis(1);
    net.carries_tcp = true;
    net.sends_icmp = true;
    net.seeds = Some(Vec::new());
    net.form_cluster(nodes);
    net.sent.clear();
    net
}

/// Gives node 1 a record that takes several datagrams.
fn set_large_tag(net: &mut Network) {
    let edit = RecordEdit::SetTags([("offsets".to_owned(), "7".repeat(2_000))].into());
    net.command(1, Command::EditRecord { request: RequestId(1), edit });
}

/// Waits until all other nodes list node 1 in `state`, with its large tag.
#[track_caller]
fn expect_large_tag(net: &mut Network, state: MemberState, timeout: Duration) {
    net.run_until(timeout, |net| {
        net.nodes().filter(|(n, _)| *n != 1).all(|(_, node)| {
            let Some(member) = node.member(&name(1)) else { return false };
            member.state == state && member.record.tags.contains_key("offsets")
        })
    });
}

#[test]
fn newcomer_joins() {
    for nodes in [1, 3] {
        disturb_each_datagram(nodes, |net| {
            net.start(9);
            net.connect(9, 1);
            net.run_until(secs(3), |net| {
                net.nodes().all(|(_, node)| node.members().len() == usize::from(nodes))
            });
        });
    }
}

#[test]
fn record_reaches_all_members() {
    for nodes in [2, 3] {
        disturb_each_datagram(nodes, |net| {
            set_large_tag(net);
            expect_large_tag(net, MemberState::Alive, secs(3));
        });
    }
}

#[test]
fn message_is_confirmed_and_delivered_once() {
    for nodes in [2, 3] {
        disturb_each_datagram(nodes, |net| {
            let topic = "orders".to_owned();
            net.command(1, Command::Publish { request: RequestId(1), topic, data: vec![7; 2_000] });
            net.run_for(secs(2));
            let mut outputs = net.other_outputs.iter();
            assert!(
                outputs.any(|output| matches!(output, Output::Published { result: Ok(()), .. }))
            );
            assert_eq!(net.counter("messages_received"), u64::from(nodes - 1));
        });
    }
}

#[test]
fn leave_and_last_record_arrive_before_the_process_exits() {
    for nodes in [2, 5] {
        disturb_each_datagram(nodes, |net| {
            set_large_tag(net);
            net.command(1, Command::Leave);
            net.run_until(millis(900), |net| net.node(1).poll_timeout().is_none());
            net.kill(1);
            expect_large_tag(net, MemberState::Left, secs(1));
        });
    }
}
