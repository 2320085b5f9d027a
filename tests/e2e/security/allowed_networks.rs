//! Nodes outside the allowed networks are ignored.

use crate::harness::{Loopback, Spec, holds_for, secs, until};

/// n1 must ignore n3, even though n3 has the cookie and joins through n2, which allows all
/// networks.
#[test]
#[ignore = "needs IPv6"]
fn nodes_outside_of_allowed_networks_are_ignored() {
    let loopback = Loopback::with_own_addresses();
    let only = |host| format!("{}/32", loopback.ip(host));
    let strict = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let one = strict.args(&["--allow", &only(2)]).start_ready();
    // n1 must accept n2 even though n2 also has an IPv6 address outside the allowed networks.
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let two = two.args(&["--bind", "[::1]:0"]).start_ready();
    one.expect_view(&[&two.name]);
    let seeds = [&*loopback.at(1), &loopback.at(2)];
    let stranger = Spec::named("n3").seeds(&seeds).bind(&loopback.at(3)).start_ready();
    two.expect_view(&[&one.name, &stranger.name]);
    until("n1 has rejected it", || one.counter("rejected_not_allowed") > 0);
    holds_for("n1 never sees it", secs(4), || one.view().len() == 1);

    let lost = Spec::named("n4").seeds(&[&loopback.at(1)]).bind(&loopback.at(4));
    let lost = lost.args(&["--allow", &only(9)]).start_ready();
    lost.expect_log(&["allowed networks exclude this node's own address"]);
    let reason = "outside of the networks that this node allows";
    until("the agent says why it is alone", || lost.run(&["status"]).stdout.contains(reason));
}
