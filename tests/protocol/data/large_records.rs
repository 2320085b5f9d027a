//! Tests hosts with many services: update traffic scales with the size of the change, new nodes
//! become ready quickly, and record memory is bounded.

use chisme_proto::{Instant, MAX_RECORD_BYTES, Record, RecordEdit, Service, ServiceStatus};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

use super::fixtures::{known_after, merge};

/// Returns a typical Nomad service registration with Traefik tags.
fn shop(host: usize, number: u16) -> Service {
    let name = format!("shop{number}");
    let route = format!("traefik.http.routers.{name}");
    let allocation = format!("{host:08x}-1111-2222-3333-{number:012x}");
    Service::new(&name, 20_000 + number)
        .with_id(&format!("_nomad-task-{allocation}-group-{name}-{name}-http"))
        .with_address("10.0.0.1")
        .with_metadata("external-source", "nomad")
        .with_tag("traefik.enable=true")
        .with_tag(&format!("{route}.rule=Host(`{name}.example.com`)"))
        .with_tag(&format!("{route}.entrypoints=websecure"))
        .with_tag(&format!("{route}.tls.certresolver=letsencrypt"))
}

fn host_record(host: usize, services: u16) -> Record {
    (0..services).map(|number| shop(host, number)).fold(Record::default(), Record::with_service)
}

/// Returns a settled cluster in which each node registers the given number of services.
fn hosts(nodes: usize, services: u16, seed: u64) -> SimCluster {
    let builder = SimCluster::builder().nodes(nodes).rng_seed(seed);
    let builder =
        builder.configure(|host, setup| setup.config.record = host_record(host, services));
    let mut cluster = builder.formed();
    cluster.run_for(secs(30));
    cluster
}

fn bytes_sent(cluster: &SimCluster) -> u64 {
    cluster.running().iter().map(|label| cluster.counters(label).bytes_sent).sum()
}

/// Returns the total number of bytes sent while ten hosts each edit their record once per second
/// for ten seconds.
fn bytes_for_changes(services: u16, loss: f64, edit: fn(usize, u16) -> RecordEdit) -> u64 {
    let mut cluster = hosts(10, services, 1);
    cluster.loss(loss);
    let before = bytes_sent(&cluster);
    for round in 0..10 {
        for host in 0..10 {
            cluster.edit_record(&format!("n{host}"), edit(host, round));
            cluster.run_for(millis(100));
        }
    }
    for label in cluster.running() {
        known_after(&mut cluster, &label, secs(10));
    }
    bytes_sent(&cluster) - before
}

fn change_tag(_: usize, round: u16) -> RecordEdit {
    merge("load", &round.to_string())
}

fn drain_or_resume(host: usize, round: u16) -> RecordEdit {
    let status = [ServiceStatus::Draining, ServiceStatus::Running][usize::from(round % 2)];
    RecordEdit::SetStatus { name: shop(host, 0).id().to_owned(), status }
}

#[test]
#[ignore = "slow: a long simulation"]
fn full_record_at_most_doubles_tag_update_traffic() {
    for loss in [0.0, 0.1] {
        let [empty, full] = [0, 200].map(|services| bytes_for_changes(services, loss, change_tag));
        println!("a tag, {loss} lost: {empty} bytes beside no service, {full} beside 200");
        assert!(full <= 2 * empty, "{loss} lost: {full} bytes, against {empty}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn full_record_at_most_doubles_drain_traffic() {
    for loss in [0.0, 0.1] {
        let [one, full] =
            [1, 200].map(|services| bytes_for_changes(services, loss, drain_or_resume));
        println!("a drain, {loss} lost: {one} bytes for the only service, {full} for one of 200");
        assert!(full <= 2 * one, "{loss} lost: {full} bytes, against {one}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn member_that_missed_many_changes_catches_up() {
    for changes in [3, 40] {
        let mut cluster = hosts(5, 200, 1);
        cluster.freeze("n3");
        cluster.isolate("n3");
        for round in 0..changes {
            cluster.edit_record("n0", change_tag(0, round));
            cluster.run_for(millis(210));
        }
        cluster.heal();
        cluster.thaw("n3");
        let before = bytes_sent(&cluster);
        known_after(&mut cluster, "n0", secs(15));
        let got_whole_record = bytes_sent(&cluster) - before > MAX_RECORD_BYTES as u64 * 3 / 4;
        assert_eq!(got_whole_record, changes == 40);
    }
}

/// Adds a node to a cluster of 20 hosts with 200 services each, and asserts that the node becomes
/// ready within 10 s despite 10% packet loss. Calls `each_100_ms` while waiting.
fn expect_newcomer_ready(seed: u64, each_100_ms: fn(&mut SimCluster, u16)) {
    let mut cluster = hosts(20, 200, seed);
    cluster.loss(0.1);
    let since = cluster.now();
    cluster.start("late");
    for round in 0..100 {
        each_100_ms(&mut cluster, round);
        cluster.run_for(millis(100));
        if cluster.connectivity("late").not_ready.is_none() {
            break;
        }
    }
    println!("seed {seed}: ready after {:?}", cluster.now() - since);
    assert_eq!(cluster.connectivity("late").not_ready, None, "seed {seed}");
    let members = cluster.members("late");
    let services: usize = members.iter().map(|member| member.record.services.len()).sum();
    assert_eq!(services, 20 * 200, "seed {seed}");
    cluster.assert_never_down(&["late"]);
}

#[test]
#[ignore = "slow: a long simulation"]
fn new_node_syncs_20_full_records_in_10_s_despite_loss() {
    for seed in few_seeds(2, 10) {
        expect_newcomer_ready(seed, |_, _| {});
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn new_node_is_ready_in_10_s_while_all_records_change() {
    for seed in few_seeds(1, 3) {
        expect_newcomer_ready(seed, |cluster, round| {
            for host in (usize::from(round % 2)..20).step_by(2) {
                cluster.edit_record(&format!("n{host}"), change_tag(host, round));
            }
        });
    }
}

/// Returns the live members for which `n0` has no record.
fn unknown_to_n0(cluster: &SimCluster) -> Vec<String> {
    let mut members = cluster.members("n0");
    members.retain(|member| member.state.is_up() && !member.is_record_known);
    let mut names: Vec<String> = members.iter().map(|member| member.name.to_string()).collect();
    names.sort();
    names
}

/// Starts `n0` with room for three records, and then `n1` to `n5` one after the other.
fn cluster_at_memory_limit(seed: u64) -> SimCluster {
    let record = |host| host_record(host, 50);
    let mut cluster = SimCluster::new(seed);
    cluster.setup("n0").config.max_record_memory =
        3 * (record(0).memory_size() + record(0).encoded_len());
    cluster.start("n0");
    for host in 1..=5 {
        let label = format!("n{host}");
        cluster.setup(&label).config.record = record(host);
        cluster.start(&label);
        cluster.run_for(secs(1));
    }
    cluster
}

#[test]
fn memory_limit_refuses_new_records_but_allows_updates() {
    for seed in seeds(3) {
        let mut cluster = cluster_at_memory_limit(seed);
        cluster.assert_complete();
        assert_eq!(unknown_to_n0(&cluster), ["n4@sim", "n5@sim"]);
        assert_eq!(cluster.counters("n0").records_over_limit, 2);

        cluster.edit_record("n1", RecordEdit::Register(shop(1, 50)));
        known_after(&mut cluster, "n1", secs(1));

        // Once two members leave, `n0` can evict their records to make room for the two records
        // that it refused earlier.
        cluster.leave("n2");
        cluster.leave("n3");
        cluster.expect_within(secs(40), "n0 has all records", |cluster| {
            unknown_to_n0(cluster).is_empty()
        });
    }
}

#[test]
fn growing_record_evicts_the_newest_record() {
    let mut cluster = cluster_at_memory_limit(1);
    cluster.edit_record("n1", RecordEdit::Replace(host_record(1, 100)));
    known_after(&mut cluster, "n1", secs(1));
    assert_eq!(unknown_to_n0(&cluster), ["n3@sim", "n4@sim", "n5@sim"]);
}

#[test]
fn records_may_grow_to_a_quarter_over_the_memory_limit() {
    let size = |services| {
        let record = host_record(1, services);
        record.memory_size() + record.encoded_len()
    };
    let room = 3 * size(50) * 5 / 4 - 2 * size(50);
    let too_many = (50..100).find(|services| size(*services) > room).expect("100 are too many");
    let mut cluster = cluster_at_memory_limit(1);
    cluster.edit_record("n1", RecordEdit::Replace(host_record(1, too_many - 1)));
    known_after(&mut cluster, "n1", secs(1));
    assert_eq!(unknown_to_n0(&cluster), ["n4@sim", "n5@sim"]);
    cluster.edit_record("n1", RecordEdit::Replace(host_record(1, too_many)));
    known_after(&mut cluster, "n1", secs(1));
    assert_eq!(unknown_to_n0(&cluster), ["n3@sim", "n4@sim", "n5@sim"]);
}

#[test]
fn refused_records_cause_little_traffic() {
    let mut cluster = cluster_at_memory_limit(1);
    cluster.run_for(secs(60));
    let before = bytes_sent(&cluster);
    cluster.run_for(secs(100));
    let per_second = (bytes_sent(&cluster) - before) / 6 / 100;
    assert!(per_second < 500, "each node sends {per_second} bytes per second");
}

#[test]
#[ignore = "slow: a long simulation"]
fn record_larger_than_the_memory_limit_stays_unknown() {
    let mut cluster = SimCluster::new(1);
    cluster.setup("n0").config.max_record_memory = 10_000;
    cluster.setup("n1").config.record = host_record(1, 50);
    cluster.start("n0");
    cluster.start("n1");
    cluster.run_for(secs(120));
    assert_eq!(cluster.changes("n0", Instant::default()), ["up n1"]);
    assert_eq!(unknown_to_n0(&cluster), ["n1@sim"]);
}

#[test]
fn records_take_a_small_multiple_of_their_size_in_memory() {
    let tags = (0..140).map(|number| (format!("task-{number}"), "x".repeat(90)));
    for (record, factor) in
        [(Record::default().with_tags(tags.collect()), 3), (host_record(0, 200), 5)]
    {
        // Include the encoded form, which a node stores alongside the decoded record.
        let memory = record.memory_size() + record.encoded_len();
        println!("{} bytes take {memory} bytes", record.encoded_len());
        assert!(memory <= factor * record.encoded_len());
    }
}
