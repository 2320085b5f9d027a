//! Tests leader election and key ownership under faults that only the simulator can inject: frozen
//! processes, duplicated datagrams and latency jitter.

use chisme_proto::{
    CandidacyCommand, CandidacyId, ClaimId, Command, Goal, Grant, Instant, LeaseTime, QuorumMode,
    Right, Service, Term,
};
use chisme_sim::{SimCluster, few_seeds, millis, secs};

const ID: CandidacyId = CandidacyId(1);
const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// Returns a node's leadership term, if its latest grant is still valid.
fn term_of(cluster: &SimCluster, label: &str) -> Option<Term> {
    let (_, _, grant) = cluster.log(label).grants.last()?;
    match grant {
        Some(Grant { right: Right::Lead(term), until, .. }) if cluster.now() < *until => {
            Some(*term)
        }
        _ => None,
    }
}

/// Runs for ten seconds while each node campaigns or renews its lease, as an application would.
fn run_candidates(cluster: &mut SimCluster, labels: &[&str]) {
    for _ in 0..50 {
        for label in labels {
            let renew = term_of(cluster, label).map(CandidacyCommand::Renew);
            let command = renew.unwrap_or(CandidacyCommand::Campaign);
            cluster.command(label, Command::Candidacy(ID, command));
        }
        cluster.run_for(LeaseTime::DEFAULT.command_interval());
    }
}

/// Returns every leadership grant as `(start, term, deadline for stopping work)`, sorted by start.
fn all_grants(cluster: &SimCluster) -> Vec<(Instant, Term, Instant)> {
    let mut grants = Vec::new();
    for label in NODES {
        for (at, _, grant) in &cluster.log(label).grants {
            if let Some(Grant { right: Right::Lead(term), until, stop_time, .. }) = grant {
                grants.push((*at, *term, *until + *stop_time));
            }
        }
    }
    grants.sort();
    grants
}

/// Freezes three successive leaders and checks that terms increase and never overlap.
fn replace_frozen_leaders(cluster: &mut SimCluster) {
    for label in NODES {
        let goal = Goal::Lead("job".to_owned());
        let begin = CandidacyCommand::Begin {
            goal,
            mode: QuorumMode::MajorityOf(3),
            lease: LeaseTime::DEFAULT,
        };
        cluster.command(label, Command::Candidacy(ID, begin));
    }
    for _ in 0..3 {
        run_candidates(cluster, &NODES);
        let mut others = NODES.to_vec();
        let place = others.iter().position(|label| term_of(cluster, label).is_some());
        let frozen = others.remove(place.unwrap_or_else(|| cluster.fail("a leader")));
        cluster.freeze(frozen);
        run_candidates(cluster, &others);
        if others.iter().all(|label| term_of(cluster, label).is_none()) {
            cluster.fail("a successor");
        }
        cluster.thaw(frozen);
    }
    for pair in all_grants(cluster).windows(2) {
        let [(_, old, old_ends), (new_begins, new, _)] = *pair else { continue };
        if new < old || (new > old && new_begins < old_ends) {
            cluster.fail(&format!("that term {new} begins after term {old} has ended"));
        }
    }
}

#[test]
fn frozen_leader_is_replaced_after_its_term() {
    let builder = SimCluster::builder().latency(millis(1), millis(300)).duplicate(0.2);
    builder.check(few_seeds(3, 50), replace_frozen_leaders);
}

/// Terms are derived from the wall clock, but must increase even if clocks are skewed. This holds
/// because any two majorities overlap, so at least one voter knows the previous term.
#[test]
fn term_increases_despite_clock_skew() {
    let builder = SimCluster::builder().configure(|number, setup| {
        setup.clock_offset = [0, 3_600, -3_600][number];
    });
    builder.check(few_seeds(3, 50), replace_frozen_leaders);
}

#[test]
fn term_from_a_clock_that_is_years_ahead_is_refused() {
    const YEAR_MILLIS: u64 = 365 * 24 * 3_600 * 1_000;
    SimCluster::builder().check(few_seeds(2, 20), |cluster| {
        let today = elect(cluster, LeaseTime::DEFAULT).get() / 1_000;
        cluster.run_for(secs(5));
        cluster.command("n0", Command::SetClock(today + 20 * YEAR_MILLIS));
        run_candidates(cluster, &["n0"]);
        if leading_term(cluster).is_some() {
            cluster.fail("no leader while only n0 campaigns");
        }
        run_candidates(cluster, &NODES);
        if leading_term(cluster).is_none_or(|term| term.get() / 1_000 > today + YEAR_MILLIS) {
            cluster.fail("a leader with a term of this year");
        }
        cluster.command("n0", Command::SetClock(today));
        run_candidates(cluster, &["n0"]);
        if term_of(cluster, "n0").is_none() {
            cluster.fail("that n0 leads once its clock is corrected");
        }
    });
}

/// Enters all nodes in the election, and returns the first term as soon as it begins.
fn elect(cluster: &mut SimCluster, lease: LeaseTime) -> Term {
    for label in NODES {
        let begin = CandidacyCommand::Begin {
            goal: Goal::Lead("job".to_owned()),
            mode: QuorumMode::MajorityOf(3),
            lease,
        };
        cluster.command(label, Command::Candidacy(ID, begin));
    }
    let since = cluster.now();
    while cluster.now() - since < 2 * lease.length() {
        for label in NODES {
            cluster.command(label, Command::Candidacy(ID, CandidacyCommand::Campaign));
        }
        cluster.run_until(lease.command_interval(), |cluster| leading_term(cluster).is_some());
        if let Some(term) = leading_term(cluster) {
            return term;
        }
    }
    cluster.fail("a leader")
}

fn leading_term(cluster: &SimCluster) -> Option<Term> {
    NODES.iter().find_map(|label| term_of(cluster, label))
}

/// All voters restart just as a term begins, so no voter remembers the term and only the wall clock
/// orders the two leaders.
#[test]
fn term_increases_without_a_common_voter_if_clocks_differ_by_a_third_of_the_lease() {
    for skew in [1, 20] {
        let lease = LeaseTime::new(3 * secs(skew)).expect("a valid lease");
        SimCluster::builder().check(few_seeds(3, 20), |cluster| {
            let old = elect(cluster, lease);
            for label in NODES {
                cluster.kill(label);
            }
            for label in NODES {
                cluster.setup(label).clock_offset = -skew.cast_signed();
                cluster.start(label);
            }
            let new = elect(cluster, lease);
            if new <= old {
                cluster.fail(&format!("that term {new} is higher than term {old}"));
            }
        });
    }
}

/// Returns all the claims that a node knows about, along with the node's own claim. Returns `None`
/// if the node is not currently allowed to serve keys.
fn settled_claims(cluster: &SimCluster, label: &str) -> Option<(Vec<ClaimId>, ClaimId)> {
    let grant = cluster.log(label).grants.last()?.2.as_ref()?;
    let Right::AssignKeys { claims, own } = &grant.right else {
        return None;
    };
    let own = own.in_force()?;
    (cluster.now() < grant.until).then(|| (claims.iter().map(|claim| claim.id).collect(), own))
}

/// Every owner must know all other owners' claims, which ensures that no key has two owners.
#[test]
#[ignore = "slow: a long simulation"]
fn key_owners_know_all_claims_despite_freezes() {
    let builder = SimCluster::builder().service(Service::new("carts", 80));
    builder.latency(millis(1), millis(300)).duplicate(0.2).check(few_seeds(3, 50), |cluster| {
        for (hash_seed, label) in (0..).zip(NODES) {
            let goal =
                Goal::OwnKeys { service: "carts".into(), instance: "carts".into(), hash_seed };
            let begin = CandidacyCommand::Begin {
                goal,
                mode: QuorumMode::MajorityOf(3),
                lease: LeaseTime::DEFAULT,
            };
            cluster.command(label, Command::Candidacy(ID, begin));
        }
        for frozen in [None, Some("n0"), Some("n1"), None] {
            if let Some(label) = frozen {
                cluster.freeze(label);
            }
            let running: Vec<&str> =
                NODES.into_iter().filter(|label| Some(*label) != frozen).collect();
            let mut owners = Vec::new();
            for _ in 0..100 {
                for label in &running {
                    cluster.command(label, Command::Candidacy(ID, CandidacyCommand::Campaign));
                }
                cluster.run_for(millis(100));
                owners = NODES.iter().filter_map(|label| settled_claims(cluster, label)).collect();
                for (claims, _) in &owners {
                    if !owners.iter().all(|(_, own)| claims.contains(own)) {
                        cluster.fail("that each owner knows the claims of all owners");
                    }
                }
            }
            if owners.len() != running.len() {
                cluster.fail("that exactly the running instances own keys");
            }
            if let Some(label) = frozen {
                cluster.thaw(label);
            }
        }
    });
}
