//! Builds the agent's status report.

use std::collections::BTreeMap;

use chisme::internal::{ClusterExt, SeedOutcome, SeedStatus};
use chisme::seed::SeedError;
use chisme::{MemberState, Stopped};

use super::{bad_hosts, problems};
use crate::agent::AgentState;
use crate::api::health::Health;
use crate::api::status::{KeyRow, SeedRow, StatusReport};
use crate::services::desired::findings::CheckOutput;

impl AgentState {
    /// Builds the agent's status report.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the node has stopped.
    pub(crate) async fn report(&self, output: CheckOutput) -> Result<StatusReport, Stopped> {
        let status = self.cluster.status().await?;
        let snapshot = self.cluster.snapshot();
        let desired = self.registry.state();
        let failures = desired.failures(output);
        let bad_hosts = bad_hosts::problems(&snapshot, &status.warnings);
        let origins = self.origins.lock().clone();

        let mut down = 0;
        let mut left = 0;
        for member in snapshot.departed() {
            match member.state {
                MemberState::Left => left += 1,
                _ => down += 1,
            }
        }
        let mut rejections = BTreeMap::new();
        for (reason, count) in status.node.counters.rejections() {
            if count > 0 {
                rejections.insert(reason.to_string(), count);
            }
        }

        let mut report = StatusReport {
            name: self.cluster.name().to_string(),
            cluster: self.cluster_name.clone(),
            pid: std::process::id(),
            session: snapshot.local().session.to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: self.started.elapsed().as_secs(),
            dns_ttl_s: self.dns_ttl.as_secs(),
            bound: self.cluster.local_addrs().to_vec(),
            advertised: snapshot.local().addrs().collect(),
            keys: status.keys.iter().map(|key| KeyRow::of(key, &origins.of_key(&key.id))).collect(),
            cookie: origins.cookie.clone(),
            health: Health::of(&self.cluster),
            not_ready: self.cluster.readiness().err().map(|why| why.to_string()),
            maintenance: desired.maintenance().map(str::to_owned),
            up: snapshot.members().len(),
            down,
            left,
            seeds_from: origins.seeds.clone(),
            seeds: status.seeds.iter().map(|seed| seed_row(seed, output)).collect(),
            rejections,
            check_problems: failures.len(),
            member_problems: bad_hosts.len(),
            problems: [failures, bad_hosts].concat(),
            blind_checks: desired.blind_checks(),
            notices: Vec::new(),
            counters: status.counters(),
        };
        let problems = problems::list(self, &status, &report).await;
        report.problems.extend(problems);
        report.notices = self.notices.lock().list();
        report.notices.extend(self.refusals.notices());
        report.notices.sort_by(|one, other| one.at.cmp(&other.at));
        Ok(report)
    }
}

/// Describes a seed. What a failed command has printed is as secret as the output of a check.
fn seed_row(seed: &SeedStatus, shown: CheckOutput) -> SeedRow {
    let mut row = SeedRow::of(seed);
    if let SeedOutcome::Failed(SeedError::Command { output, .. }) = &seed.last
        && shown == CheckOutput::Shown
    {
        row.detail += &format!(": {output}");
    }
    row
}
