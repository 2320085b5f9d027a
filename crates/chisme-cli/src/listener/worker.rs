//! The worker thread that runs expensive requests for a listener.
//!
//! The queue is FIFO and holds at most one job per address, so addresses are served round-robin,
//! however many connections they have.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, mpsc, oneshot};

use crate::process::panics::{self, Panicked};

/// The capacity of the job queue. Queueing lets the worker run several jobs in a row without waking
/// the I/O thread. Senders wait when the queue is full.
const QUEUE_LENGTH: usize = 8;

type Job = Box<dyn FnOnce() + Send>;

/// A per-address lock that limits the address to one queued or running job.
#[derive(Clone, Default)]
pub(super) struct Turn(Arc<Mutex<()>>);

/// A handle to the worker thread, which exits when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Worker {
    queue: mpsc::Sender<Job>,
}

impl Worker {
    pub(super) fn start(listener: &str) -> io::Result<Self> {
        let (queue, mut jobs) = mpsc::channel::<Job>(QUEUE_LENGTH);
        let thread = std::thread::Builder::new().name(format!("{listener}-worker"));
        thread.spawn(move || {
            while let Some(job) = jobs.blocking_recv() {
                job();
            }
        })?;
        Ok(Self { queue })
    }

    /// Runs `work` on the worker thread, inside the caller's runtime context so that timers work.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        turn: &Turn,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        // Move the guard into the job, so that cancelling this future does not release the turn
        // while the job is still queued.
        let turn = Arc::clone(&turn.0).lock_owned().await;
        let runtime = Handle::current();
        let (reply, result) = oneshot::channel();
        let job = Box::new(move || {
            let _runtime = runtime.enter();
            // Ignore the send error, since the client may have disconnected.
            _ = reply.send(panics::isolate(work));
            drop(turn);
        });
        self.queue.send(job).await.map_err(|_| Panicked)?;
        result.await.map_err(|_| Panicked)?
    }

    /// Drives a future to completion, running each poll as a job on the worker thread.
    pub(super) async fn drive<T: Send + 'static>(
        &self,
        turn: &Turn,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Panicked> {
        let woken = Arc::new(Woken::default());
        let mut work = Box::pin(work);
        loop {
            let waker = Waker::from(Arc::clone(&woken));
            let step = self.run(turn, move || {
                let poll = work.as_mut().poll(&mut Context::from_waker(&waker));
                (poll, work)
            });
            match step.await? {
                (Poll::Ready(output), _) => return Ok(output),
                (Poll::Pending, unfinished) => work = unfinished,
            }
            woken.0.notified().await;
        }
    }
}

/// A waker that notifies [`Worker::drive`] to poll its future again.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn address_with_many_jobs_does_not_delay_another() {
        let worker = Worker::start("test").expect("a thread");
        let turns = [Turn::default(), Turn::default()];
        let order = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let mut jobs = Vec::new();
        for address in [0, 0, 0, 0, 1, 1] {
            let order = Arc::clone(&order);
            jobs.push(worker.run(&turns[address], move || order.lock().push(address)));
        }
        // Keep the worker busy until all jobs have been submitted.
        let (start, started) = channel();
        let other = Turn::default();
        let busy = worker.run(&other, move || started.recv());
        _ = tokio::join!(biased; busy, join_all(jobs), async { start.send(()) });
        assert_eq!(order.lock()[..2], [0, 1]);
    }
}
