//! The results say what faults do to a scenario's job and service.

use std::assert_matches;

use chisme_sim::outcome::{Answers, ImpactKind, JobFigures, Outcome, Verdict};
use chisme_sim::{Live, Point, millis, run, secs, swarm};

use super::fixtures::{refused, scenario};

const JOB: &str = "nodes = { count = 5 }
    override = [{ nodes = 'first(3)', config = { max_candidates = 3 } }]\n";
const SERVICE: &str = "nodes = { count = 6, zones = ['a', 'b', 'c'] }\nconfig.service = true\n";

fn outcome(cluster: &str, more: &str) -> Outcome {
    run(&scenario(&format!("{cluster}{more}")), &Point::new(), 1)
}

fn job(more: &str) -> JobFigures {
    let outcome = outcome(JOB, more);
    assert_eq!(outcome.verdict, Verdict::Passed, "{more}");
    outcome.figures.job.expect("there are candidates")
}

fn answers(more: &str) -> Answers {
    outcome(SERVICE, more).figures.answers.expect("there is a service")
}

#[test]
fn cluster_without_faults_works_from_the_start() {
    assert_eq!(job("config.lease = '60s'").gaps, 0);
    for nodes in ["count = 6", "count = 40, acquainted = true", "count = 4, former_members = 20"] {
        let figures = outcome(&format!("nodes = {{ {nodes} }}\n"), "config.service = true").figures;
        let answers = figures.answers.expect("there is a service");
        assert!(answers.total >= 800 && answers.bad == 0, "{nodes}: {answers:?}");
        assert_eq!(figures.job, None);
    }
}

#[test]
fn late_voter_or_election_does_not_disturb_the_quiet_phase() {
    let staggered = "nodes = { count = 3, spread = '1500ms' }\nconfig.max_candidates = 3\n";
    for lease in ["2500ms", "60s"] {
        let outcome = outcome(staggered, &format!("config.lease = '{lease}'"));
        assert_eq!(outcome.verdict, Verdict::Passed, "{lease}");
    }
    for fault in [
        "power_off = 'leader'",
        "restart = { nodes = 'leader' }",
        "partition = { off = 'leader' }",
        "stall = 'leader'",
    ] {
        for lease in ["20s", "60s"] {
            let job = job(&format!("config.lease = '{lease}'\nfault = [{{ at = '1s', {fault} }}]"));
            assert_eq!(job.gaps, 1, "{fault}, {lease}");
        }
    }
}

#[test]
fn fault_at_the_leader_costs_about_one_lease() {
    for (fault, seconds) in [
        ("terminate = { nodes = 'leader' }", 0.0..0.3),
        ("kill = 'leader'", 2.0..3.0),
        ("power_off = 'leader'", 2.0..3.0),
        ("for = '5s', freeze = 'leader'", 2.0..3.0),
        ("for = '300ms', freeze = 'leader'", 0.299..0.301),
        // The old leader works on until its term ends.
        ("for = '20s', partition = { off = 'leader' }", 0.5..1.5),
    ] {
        let job = job(&format!("fault = [{{ at = '1s', {fault} }}]"));
        assert!(job.gaps == 1 && seconds.contains(&job.without_leader), "{fault}: {job:?}");
    }
}

#[test]
fn run_waits_for_the_successor_after_a_long_lease() {
    let job = job("config.lease = '60s'\nfault = [{ kill = 'leader' }]");
    assert!(job.leader.is_some() && (50.0..61.0).contains(&job.without_leader), "{job:?}");
}

#[test]
fn each_repetition_hits_the_leader_of_its_time() {
    let fault = "fault = [{ for = '9s', kill = 'leader', again = { times = 3, pause = '9s' } }]";
    let figures = outcome(JOB, fault).figures;
    assert_eq!(figures.job.map(|job| job.gaps), Some(4));
    let [downs] = &figures.downs_by_fault[..] else { panic!("{:?}", figures.downs_by_fault) };
    assert_eq!((downs.down.as_str(), downs.count), ("leader", 16));
}

#[test]
#[ignore = "slow: a long simulation"]
fn slow_links_leave_the_job_without_a_leader_unless_the_lease_is_longer() {
    let slow = "expect.without_leader = '5s'
        fault = [{ for = '1m', link = { from = 'all', to = 'all', is = { latency = '1s' } } }]\n";
    let missed = outcome(JOB, slow);
    assert_matches!(missed.verdict, Verdict::Unexpected(_));
    assert!(missed.figures.job.is_some_and(|job| job.without_leader > 55.0));
    assert_eq!(job(&format!("{slow}config.lease = '10s'")).gaps, 0);
}

#[test]
fn job_that_ends_without_a_leader_misses_any_limit() {
    let outcome = outcome(JOB, "expect.without_leader = '1h'\nfault = [{ kill = 'first(2)' }]");
    let cause = outcome.verdict.cause().expect("the limit is missed");
    assert!(cause.contains("no leader at the end"), "{cause}");
}

#[test]
fn failed_instance_is_offered_until_it_is_suspected() {
    // Five nodes make 50 lookups a second.
    for (fault, bad) in [
        ("kill = 'node[1]'", 0..6),
        ("power_off = 'node[1]'", 10..200),
        ("for = '8s', freeze = 'node[1]'", 10..200),
    ] {
        let answers = answers(&format!("fault = [{{ at = '1s', {fault} }}]"));
        assert!(bad.contains(&answers.bad) && answers.empty == 0, "{fault}: {answers:?}");
    }
}

#[test]
fn instance_behind_a_relay_is_unreachable_for_calls() {
    let fault = "fault = [{ for = '1m', partition = { between = ['zone:a', 'zone:b'] } }]\n";
    let figures = outcome(SERVICE, fault).figures;
    assert_eq!(figures.downs, 0);
    assert!(figures.answers.is_some_and(|answers| (50..1_200).contains(&answers.bad)));
    assert_eq!(answers(&format!("{fault}config.prefer_zone = true")).bad, 0);
}

#[test]
fn instance_behind_a_nat_is_unreachable_for_calls() {
    let cluster = "nodes = { count = 4 }
        override = [{ nodes = 'node[3]', config = { service = true } }]
        [[subnet]]\nname = 'lan'\nnodes = 'first(3)'
        [[subnet]]\nname = 'container'\nnodes = 'node[3]'\nnat.outside = 'lan'\n";
    for (more, share) in [("", 0.75), ("nat.publish = true", 0.0)] {
        let answers = outcome(cluster, more).figures.answers;
        assert_eq!(answers.and_then(Answers::bad_share), Some(share), "{more}");
    }
}

#[test]
fn answers_are_empty_when_all_instances_are_gone() {
    let more = "override = [{ nodes = 'node[1..]', config = { service = false } }]
        fault = [{ kill = 'node[0]' }]\nexpect.empty_answers = 0.5";
    let outcome = outcome(SERVICE, more);
    assert_eq!(outcome.figures.answers.and_then(Answers::bad_share), Some(1.0));
    assert!(outcome.verdict.cause().is_some_and(|cause| cause.starts_with("empty_answers is")));
}

#[test]
fn timeline_does_not_depend_on_the_step_size() {
    let scenario = scenario(&format!(
        "{JOB}config.service = true\nfault = [{{ at = '1s', power_off = 'leader' }}]"
    ));
    let whole = Live::new(&scenario, 1).expect("valid").advance_to(secs(10));
    let mut live = Live::new(&scenario, 1).expect("valid");
    let mut impacts = Vec::new();
    for step in 0..=1_000 {
        impacts.extend(live.advance_to(millis(10 * step)).impacts);
    }
    assert_eq!(impacts, whole.impacts);
    let kinds: Vec<_> = impacts.iter().map(|impact| impact.kind).collect();
    assert!(
        matches!(
            kinds[..],
            [ImpactKind::Leader(_), ImpactKind::NoLeader, ImpactKind::BadAnswers, _, _]
        ),
        "{kinds:?}"
    );
    assert_eq!(whole.counts.job, run(&scenario, &Point::new(), 1).figures.job);
}

#[test]
fn settings_without_a_job_or_service_are_rejected() {
    for (more, words) in [
        ("fault = [{ kill = 'leader' }]", ["fault.0", "max_candidates"]),
        ("config.lease = '5s'", ["config.lease", "max_candidates"]),
        ("config = { max_candidates = 3, lease = '2m' }", ["config.lease", "1s to 60s"]),
        ("config.prefer_zone = true", ["prefer_zone", "service = true"]),
        ("config = { service = true, prefer_zone = true }", ["prefer_zone", "nodes.zones"]),
        ("nodes.seeds = 'leader'", ["nodes.seeds", "only a fault"]),
        ("expect.bad_answers = 0.1", ["expect", "service = true"]),
        ("fault = [{ crash = 'node[1]' }]", ["kill = ", "power_off = "]),
        ("fault = [{ terminate = 'node[1]' }]", ["a table", "nodes ="]),
        ("config.service = true\nexpect.bad_answers = 5", ["expect.bad_answers", "0 to 1"]),
    ] {
        refused(&format!("nodes.count = 3\n{more}"), words);
    }
}

#[test]
fn swarm_has_services_candidates_and_faults_at_the_leader() {
    let drawn: Vec<_> = (0..40).map(swarm).collect();
    assert!(drawn.iter().any(|scenario| scenario.has_service() && scenario.has_job()));
    assert!(drawn.iter().flat_map(|one| &one.faults).any(|timed| timed.fault.aims_at_leader()));
}

#[test]
fn terminated_leaders_return_when_their_fault_ends() {
    let job = job(
        "[[fault]]\nfor = '5s'\nterminate.nodes = 'leader'\nagain = { times = 2, pause = '9s' }",
    );
    assert!(job.gaps == 3 && job.without_leader < 1.0, "{job:?}");
}

#[test]
fn total_outage_counts_as_empty_answers() {
    let answers = answers("fault = [{ for = '30s', power_off = 'all' }]");
    assert_eq!((answers.empty, answers.bad_millis, answers.are_bad_now), (1_800, 30_000, false));
}

#[test]
fn mistakes_in_the_number_of_candidates_are_named() {
    for (more, words) in [
        ("config.max_candidates = 20\nfault = [{ kill = 'leader' }]", "no leader had been elected"),
        (
            "config.max_candidates = 3\nfault = [{ for = '5m', partition.off = 'half' }, { at = '10s', for = '1s', kill = 'all' }]",
            "6 nodes are candidates",
        ),
    ] {
        let verdict = outcome("nodes = { count = 6, seeds = 'all' }\n", more).verdict;
        assert!(verdict.cause().is_some_and(|cause| cause.contains(words)), "{verdict:?}");
    }
}

#[test]
fn failed_calls_rise_smoothly_with_the_loss() {
    for loss in [0.3, 0.49, 0.51] {
        let text = format!(
            "nodes = {{ count = 4 }}\nconfig = {{ service = true, down_after = '30s' }}
             fault = [{{ for = '60s', link = {{ from = 'all', to = 'all', is = {{ loss = {loss} }} }} }}]
             quiet = '0s'"
        );
        let answers = run(&scenario(&text), &Point::new(), 1).figures.answers;
        let failed = answers.and_then(|answers| answers.failed_share()).expect("a service");
        // Three of four calls use the network, unless an instance is briefly withdrawn.
        let expected = 0.75 * (1.0 - (1.0 - loss) * (1.0_f64 - loss)).powi(3);
        assert!((0.8 * expected..1.02 * expected).contains(&failed), "{loss}: {failed}");
    }
}
