//! Executes the outputs of the node.

use chisme_proto::{Output, Received};

use super::Driver;
use super::answers::Answer;

impl Driver {
    pub(super) fn drain_outputs(&mut self) {
        while let Some(output) = self.node.poll_output() {
            if self.publisher.is_batch_full() || refers_to_snapshot(&output) {
                self.publish();
            }
            self.execute(output);
        }
        self.seed_lookups.start_if_idle(&self.platform);
        self.cookie_saver.start_if_idle(&self.platform);
    }

    fn execute(&mut self, output: Output) {
        match output {
            Output::Transmit { to, bytes, probe, .. } => self.transmit(to, &bytes, probe),
            Output::TransmitFromNewSocket { to, bytes } => {
                self.transmit_from_new_socket(to, &bytes)
            }
            Output::ProbeHost { member, probe } => self.probe_host(member, probe),
            Output::OpenLifeline { lifeline, to, bytes } => {
                self.lifelines.open(lifeline, self.socket.transport.connect(to), bytes);
            }
            Output::CloseLifeline(lifeline) => self.lifelines.close(lifeline),
            Output::ResolveSeeds => self.seed_lookups.request(),
            Output::ProbeSeed(addr) => self.probe_seed(addr),
            Output::Answered(addr) => {
                let now = self.platform.time_of_day();
                self.seed_lookups.seeds.mark_answering(now, |contact| contact == addr);
            }
            Output::NewCookie { key, cookie } => self.cookie_saver.request(key, cookie.to_cookie()),
            Output::Event(event) => self.queue_event(event),
            Output::DepartedChanged => self.publisher.note_departed_changed(),
            Output::Received(received) => self.publisher.messages.send(&received),
            Output::Stopped(reason) => self.publisher.stop_reason = Some(reason),
            Output::CandidacyBegun { candidacy, result } => self.grants.begun(candidacy, result),
            Output::Granted { candidacy, grant } => {
                let now = self.clock.now();
                // The guards come first, so that `hold` succeeds as soon as `owns` is true.
                self.handovers.set_grant(candidacy, grant.as_ref(), now);
                self.grants.publish(candidacy, grant, now);
            }
            Output::Excess { subject, proved } => {
                self.clock.context.set_excess(subject, proved);
                self.report_gauges();
            }
            Output::Yield { candidacy, handover } => self.handovers.begin(candidacy, handover),
            Output::Connected { request, report } => {
                if let Some(Answer::Connect(answer)) = self.answers.take(request) {
                    _ = answer.send(Ok(report));
                }
            }
            Output::Ponged { request, rtt } => {
                if let Some(Answer::Ping(answer)) = self.answers.take(request) {
                    _ = answer.send(Ok(rtt));
                }
            }
            Output::RecordEdited { request, result } => {
                self.guards.finish_edit(request, result.is_ok());
                if let Some(Answer::Edit(answer)) = self.answers.take(request) {
                    _ = answer.send(result);
                }
            }
            Output::Published { request, result } => {
                if let Some(Answer::Publish { answer, .. }) = self.answers.take(request) {
                    _ = answer.send(result);
                }
            }
            Output::KeysChanged { request, members } => {
                if let Some(Answer::ChangeKeys(answer)) = self.answers.take(request) {
                    _ = answer.send(Ok(members));
                }
            }
        }
    }
}

/// Returns whether the application expects the snapshot to be current when it gets this output.
const fn refers_to_snapshot(output: &Output) -> bool {
    match output {
        // The state shows a refused join, the record has the edit, and `jobs` lists the candidacy.
        Output::Connected { .. } | Output::RecordEdited { .. } | Output::CandidacyBegun { .. } => {
            true
        }
        // The snapshot lists the sender.
        Output::Received(Received::Message(_)) => true,
        // Joining can cause a `Missed`. It precedes the snapshot, so that a task that waits for the
        // join and then subscribes does not receive it.
        Output::Received(Received::Missed) => false,
        Output::Transmit { .. }
        | Output::TransmitFromNewSocket { .. }
        | Output::ProbeHost { .. }
        | Output::OpenLifeline { .. }
        | Output::CloseLifeline(_)
        | Output::ResolveSeeds
        | Output::ProbeSeed(_)
        | Output::Answered(_)
        | Output::NewCookie { .. }
        | Output::Event(_)
        | Output::DepartedChanged
        | Output::Stopped(_)
        | Output::Granted { .. }
        | Output::Excess { .. }
        | Output::Yield { .. }
        | Output::Ponged { .. }
        | Output::Published { .. }
        | Output::KeysChanged { .. } => false,
    }
}
