//! Only one live node can hold a given name.

use crate::harness::{Loopback, Spec, holds_for, secs};

fn named(loopback: &Loopback, name: &str, host: u8) -> Spec {
    Spec::named(name).no_seeds().bind(&loopback.at(host))
}

#[test]
fn newcomer_with_name_in_use_is_rejected() {
    let loopback = Loopback::new();
    let holder = named(&loopback, "wanted", 1).start_ready();
    let witness = Spec::named("witness").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let witness = witness.start_ready();
    holder.expect_view(&[&witness.name]);

    let claimant = Spec::named("wanted").seeds(&[&loopback.at(2)]).bind(&loopback.at(3));
    let claimant = claimant.start_ready();
    claimant.expect_log(&["wanted@chisme.test", "taken"]);
    holds_for("the holder and the witness stay connected", secs(5), || {
        holder.view().contains(&witness.name) && witness.view().contains(&holder.name)
    });
    assert!(claimant.view().is_empty(), "{claimant:?}");
    for agent in [&holder, &witness] {
        assert_eq!(agent.changes().iter().filter(|change| change.event == "down").count(), 0);
    }
    witness.expect_log(&["name conflict", &holder.name]);
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn older_node_yields_until_the_name_is_free() {
    let loopback = Loopback::new();
    let a = named(&loopback, "a", 1).start_ready();
    let older = Spec::named("twin").seeds(&[&loopback.at(1)]).bind(&loopback.at(2)).start_ready();
    let b = named(&loopback, "b", 3).start_ready();
    let mut newer =
        Spec::named("twin").seeds(&[&loopback.at(3)]).bind(&loopback.at(4)).start_ready();
    a.expect_view(&[&older.name]);
    b.expect_view(&[&newer.name]);

    a.run(&["connect", &loopback.at(3)]).expect_success();
    older.expect_log(&["joins again when the name is free"]);
    older.expect_view(&[]);
    a.expect_view(&[&b.name, &newer.name]);
    b.expect_view(&[&a.name, &newer.name]);
    newer.expect_view(&[&a.name, &b.name]);
    newer.kill();
    older.expect_view(&[&a.name, &b.name]);
}
