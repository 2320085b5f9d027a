//! The tasks that wait for a kernel's answer to a probe. Each holds a socket.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio::task::{AbortHandle, JoinSet};

/// A set of up to `LIMIT` tasks, each waiting for an ICMP error or a TCP handshake.
///
/// When the set is full, a new probe evicts an older one. Otherwise, probes to dead hosts could use
/// up all the sockets, and a process that is merely frozen would be reported down.
pub(super) struct ProbeWaits<T, const LIMIT: usize> {
    tasks: JoinSet<Option<T>>,
    /// The destination and abort handle of each pending probe, oldest first.
    pending: Vec<(SocketAddr, AbortHandle)>,
}

impl<T, const LIMIT: usize> Default for ProbeWaits<T, LIMIT> {
    fn default() -> Self {
        Self { tasks: JoinSet::new(), pending: Vec::new() }
    }
}

impl<T: Send + 'static, const LIMIT: usize> ProbeWaits<T, LIMIT> {
    /// Returns whether another probe may open a socket. Allows up to `2 * LIMIT` tasks because the
    /// count includes aborted tasks, which keep their sockets until the runtime drops them.
    pub(super) fn has_room(&self) -> bool {
        self.tasks.len() < 2 * LIMIT
    }

    /// Spawns a task that awaits `answer`, which [`next`](Self::next) then yields.
    pub(super) fn spawn(
        &mut self,
        to: SocketAddr,
        answer: impl Future<Output = Option<T>> + Send + 'static,
    ) {
        self.pending.retain(|(_, task)| !task.is_finished());
        if self.pending.len() == LIMIT {
            // Prefer to evict a repeated probe. Keeping the first probe to each address gives a
            // distant host time to answer.
            let (_, task) = self.pending.remove(self.oldest_repetition().unwrap_or(0));
            task.abort();
        }
        let task = self.tasks.spawn(answer);
        self.pending.push((to, task));
    }

    fn oldest_repetition(&self) -> Option<usize> {
        let mut seen = BTreeSet::new();
        self.pending.iter().position(|(to, _)| !seen.insert(to))
    }

    /// Waits for the next answer. Returns `None` if no probe is pending. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<T> {
        while let Some(result) = self.tasks.join_next().await {
            if let Ok(Some(answer)) = result {
                return Some(answer);
            }
        }
        self.pending.clear();
        None
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn probes_of_a_dead_host_do_not_crowd_out_a_distant_answer() {
        let [dead, distant] = [1, 2].map(|n| SocketAddr::from(([192, 0, 2, n], 4747)));
        let mut waits = ProbeWaits::<(), 4>::default();
        let mut answers = 0;
        for round in 0..100 {
            assert!(waits.has_room());
            waits.spawn(dead, pending());
            if round == 20 {
                let answer = async {
                    sleep(Duration::from_millis(500)).await;
                    Some(())
                };
                waits.spawn(distant, answer);
            }
            answers += usize::from(timeout(Duration::from_millis(10), waits.next()).await.is_ok());
        }
        assert_eq!(answers, 1);
    }
}
