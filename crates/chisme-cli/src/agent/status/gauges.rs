//! The agent's gauges for readiness, problems, local services, bad hosts and jobs. Each scrape
//! computes them from the current state, so they cannot go stale, and cost an idle agent
//! nothing.

use chisme::Cluster;
use chisme::diagnostics::Warning;
use chisme::internal::{MemberExt, Subject};
use metrics::{describe_gauge, gauge, with_local_recorder};

use super::bad_hosts;
use super::metrics::{label, recorder};
use crate::api::status::StatusReport;
use crate::services::desired::state::DesiredState;

/// Renders the gauges in the Prometheus text format.
pub(crate) fn render(
    report: &StatusReport,
    warnings: &[Warning],
    state: &DesiredState,
    cluster: &Cluster,
) -> String {
    let gauges = recorder();
    with_local_recorder(&gauges, || {
        describe_gauge!("chisme_ready", "1 if the agent is ready");
        gauge!("chisme_ready").set(u8::from(report.not_ready.is_none()));

        describe_gauge!(
            "chisme_problems",
            "Problems that `chisme status` lists, except failing checks and lossy or flapping members"
        );
        // `chisme_local_services` has the failing services, which must not raise two alerts.
        let problems = report.problems.len() - report.check_problems - report.member_problems;
        gauge!("chisme_problems").set(u32::try_from(problems).unwrap_or(u32::MAX));

        describe_gauge!("chisme_maintenance", "1 if the node is in maintenance");
        gauge!("chisme_maintenance").set(u8::from(report.maintenance.is_some()));

        describe_gauge!("chisme_local_services", "Instances on this node, by service and status");
        describe_gauge!("chisme_local_services_slow", "Instances on this node that are slow");
        for service in state.record().services.values() {
            // Prometheus Operator would rename a label called `service`.
            let labels = [
                ("service_name", service.name().to_owned()),
                ("status", service.status().to_string()),
            ];
            gauge!("chisme_local_services", &labels).increment(1);
            gauge!("chisme_local_services_slow", &labels[..1])
                .increment(u8::from(service.is_slow()));
        }

        set_bad_host_gauges(cluster, warnings);
        set_job_gauges(cluster);
    });
    gauges.handle().render()
}

/// Sets a gauge for each member that is lossy or flapping. Healthy members have no series.
fn set_bad_host_gauges(cluster: &Cluster, warnings: &[Warning]) {
    describe_gauge!(
        "chisme_member_loss_ratio",
        "Share of pings that a lossy member does not answer"
    );
    for (member, percent) in bad_hosts::lossy(&cluster.snapshot()) {
        let labels = [("member", member.name.to_string())];
        gauge!("chisme_member_loss_ratio", &labels).set(f64::from(percent) / 100.0);
    }
    describe_gauge!("chisme_member_returns", "How often a flapping member has come back in a row");
    for (name, returns) in warnings.iter().filter_map(bad_hosts::flapping) {
        gauge!("chisme_member_returns", "member" => name.to_string()).set(returns);
    }
}

/// Sets the gauges of the jobs for which this node is a candidate.
fn set_job_gauges(cluster: &Cluster) {
    describe_gauge!("chisme_job_leading", "1 if this node leads the job");
    describe_gauge!("chisme_job_spare_votes", "Voters that the job can lose and keep a majority");
    let snapshot = cluster.snapshot();
    let candidacies = snapshot.local().record().candidacies();
    if candidacies.is_empty() {
        return;
    }
    for job in cluster.jobs() {
        let Some(own) = candidacies.get(&Subject::Job(job.name.clone())) else { continue };
        let labels = [("election", label(&job.name))];
        gauge!("chisme_job_leading", &labels).set(u8::from(own.term.is_some()));
        gauge!("chisme_job_spare_votes", &labels).set(job.voters as f64 - job.majority as f64);
    }
}
