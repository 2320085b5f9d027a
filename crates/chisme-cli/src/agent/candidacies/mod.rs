//! Runs candidacies on behalf of client programs. Each lasts exactly as long as its connection.
//!
//! Only a client's report that its program has stopped releases a term. If the connection closes or
//! the agent exits, the program may still work, so the term runs out by itself.

mod health; // decides whether a host and its service may lead
mod session; // answers the actions on one connection

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use chisme::Cluster;
use chisme::internal::ProxyCandidacy;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::watch;
use tokio::time::sleep;

use self::session::{AGENT_IS_LEAVING, Session};
use crate::api::json_lines::JsonLines;
use crate::api::leaders::{CandidacyRequest, Role};
use crate::services::desired::change::Change;
use crate::services::registry::handle::Registry;

/// How long a leaving agent waits for a leader's report, on top of the stop time.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of election problems in a status report. `/v1/leaders` has all of them.
const MAX_PROBLEMS: usize = 32;

/// The agent's candidacies. The node limits their number.
pub(crate) struct Candidacies {
    cluster: Cluster,
    registry: Registry,
    /// Each session holds a receiver, so the channel closes when the last session has ended.
    is_leaving: watch::Sender<bool>,
}

impl Candidacies {
    pub(crate) fn new(cluster: Cluster, registry: Registry) -> Self {
        Self { cluster, registry, is_leaving: watch::Sender::new(false) }
    }

    /// Runs a candidacy for `job` until the non-blocking `socket` closes or the agent leaves.
    pub(crate) async fn serve(
        &self,
        job: &str,
        request: CandidacyRequest,
        socket: UnixStream,
    ) -> io::Result<()> {
        let mut lines = JsonLines::new(tokio::net::UnixStream::from_std(socket.try_clone()?)?);
        let mut is_leaving = self.is_leaving.subscribe();
        if *is_leaving.borrow() {
            return lines.write(&Role::Refused { reason: AGENT_IS_LEAVING.to_owned() }).await;
        }
        let quorum = match request.quorum() {
            Ok(quorum) => quorum,
            Err(reason) => return lines.write(&Role::Refused { reason: reason.to_owned() }).await,
        };
        // The node keeps this descriptor, so the client sees the connection close only once the
        // node has ended the candidacy.
        let begun = ProxyCandidacy::begin(&self.cluster, job, quorum, move || is_open(&socket));
        let candidacy = match begun.await {
            Ok(candidacy) => candidacy,
            Err(error) => return lines.write(&Role::Refused { reason: error.to_string() }).await,
        };
        let stop_time = candidacy.stop_time();
        let service = request.service.clone();
        // Ignore the errors, which only occur if the agent is leaving. The session ends then.
        _ = self.registry.submit(Change::StandFor(job.to_owned())).await;
        if let Some(id) = &service {
            _ = self.registry.submit(Change::BeginCandidacy(id.clone())).await;
        }
        let session = Session::new(candidacy, request, self.registry.clone(), is_leaving.clone());
        let report_is_overdue = async {
            _ = is_leaving.wait_for(|is_leaving| *is_leaving).await;
            sleep(stop_time + REPORT_TIMEOUT).await;
        };
        let result = tokio::select! {
            result = session.run(&mut lines) => result,
            () = report_is_overdue => Ok(()),
        };
        if let Some(id) = service {
            _ = self.registry.submit(Change::EndCandidacy(id)).await;
        }
        result
    }

    /// Tells all leading programs to stop, ends the candidacies, and leaves the cluster. A node
    /// that left with a candidacy would shorten its term.
    pub(crate) async fn close_and_leave(&self) {
        self.is_leaving.send_replace(true);
        self.is_leaving.closed().await;
        self.cluster.leave().await;
    }

    /// Describes the problems of the cluster's elections, for the status report.
    pub(crate) fn problems(&self) -> Vec<String> {
        let host = health::of_host(&self.registry.state());
        let mut problems = Vec::new();
        for job in self.cluster.jobs() {
            let name = &job.name;
            for problem in &job.problems {
                problems.push(format!("the job {name}: {problem}"));
            }
            if job.leader.is_some() || job.voters < job.majority {
                continue;
            }
            let cause = match host {
                Err(why) if job.candidates.contains(self.cluster.name()) => {
                    format!("this node does not stand for election, because {why}")
                }
                _ => "if this lasts longer than a lease, see the logs of its candidates".to_owned(),
            };
            problems.push(format!("the job {name} has no leader: {cause}"));
        }
        problems.truncate(MAX_PROBLEMS);
        problems
    }
}

/// Returns whether the client still has its end of the connection. Unlike a read, this also sees a
/// hang-up behind unread data.
fn is_open(socket: &UnixStream) -> bool {
    let mut descriptors = [PollFd::new(socket, PollFlags::IN)];
    let polled = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&Timespec::default())));
    polled.is_ok() && !descriptors[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;

    use super::*;

    #[test]
    fn hang_up_is_seen_behind_unread_data() {
        let (agent, mut client) = UnixStream::pair().expect("a socket pair");
        client.write_all(b"unread").expect("the buffer has room");
        assert!(is_open(&agent));
        // Dropping is not enough while another test's child process has a copy of the descriptor.
        client.shutdown(Shutdown::Both).expect("the socket is connected");
        assert!(!is_open(&agent));
    }
}
