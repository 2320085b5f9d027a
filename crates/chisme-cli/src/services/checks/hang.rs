//! Lets the `port` check detect a hung server, without knowing its protocol.
//!
//! The kernel accepts connections even for a stopped process, so connecting proves little. But a
//! server that runs reacts to a client that closes its sending side: it closes the connection too,
//! or sends a greeting or an error. Some servers do neither, so silence counts only against a
//! server that has reacted before.

use std::io;
use std::time::Duration;

use humantime::format_duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::tcp::Dialer;
use crate::services::clock::RunClock;
use crate::services::desired::check::Reaction;
use crate::services::desired::step::RunTime;

/// A first reaction counts only if it comes this soon. A later one is probably an idle timeout,
/// which may be longer than the silence that fails the check.
const PROMPT_REACTION: Duration = Duration::from_millis(400);

/// A server that has reacted before is slow once a connection has waited for this long.
const SLOW_REACTION: Duration = Duration::from_secs(1);

/// Waits for a server's reaction to the connections of its `port` check.
pub(crate) struct HangWatch {
    reaction: Reaction,
    pace: Pace,
    max_silence: Duration,
    clock: RunClock,
    /// The first connection without a reaction. A busy server gets to this one first.
    oldest: Option<Waiting>,
    /// A later connection. A server that has lost the oldest still answers this one.
    newest: Option<Waiting>,
}

/// Whether the server reacts within [`SLOW_REACTION`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Timely,
    /// The oldest connection has been waiting for longer.
    Overdue,
    /// The last reaction was late. The server stays slow until it reacts in time.
    Late,
}

/// A connection whose sending side is closed.
struct Waiting {
    stream: TcpStream,
    opened: Instant,
    slow_at: RunTime,
    deadline: RunTime,
    _permit: OwnedSemaphorePermit,
}

impl HangWatch {
    /// Continues from `reaction`, which an earlier agent may have found.
    pub(crate) fn new(reaction: Reaction, max_silence: Duration) -> Self {
        let reaction = if reaction == Reaction::QueueFull { Reaction::Unknown } else { reaction };
        Self {
            reaction,
            pace: Pace::Timely,
            max_silence,
            clock: RunClock::start(),
            oldest: None,
            newest: None,
        }
    }

    pub(super) const fn reaction(&self) -> Reaction {
        self.reaction
    }

    /// Returns why the server counts as slow, if it does.
    pub(super) fn slowness(&self) -> Option<String> {
        let is_slow = self.reaction == Reaction::Reacts && self.pace != Pace::Timely;
        is_slow.then(|| format!("no reaction within {}", format_duration(SLOW_REACTION)))
    }

    /// Returns whether the check should open another connection.
    ///
    /// A busy server may have room for only five, which the check must leave to real clients. The
    /// connection that is waiting shows as well as a new one when the process ends.
    pub(super) fn needs_connection(&self) -> bool {
        let Some(latest) = self.newest.as_ref().or(self.oldest.as_ref()) else { return true };
        match self.reaction {
            Reaction::Reacts => {
                self.newest.is_none() && latest.opened.elapsed() >= self.max_silence / 2
            }
            Reaction::Silent => latest.opened.elapsed() >= self.max_silence,
            Reaction::Unknown | Reaction::QueueFull => true,
        }
    }

    /// Takes over a connection that the check has just opened.
    pub(super) async fn watch(&mut self, mut stream: TcpStream, dialer: &Dialer) {
        // Ignore the error: if the server has closed the connection already, the read says so.
        _ = stream.shutdown().await;
        self.newest = None;
        if self.reaction == Reaction::Unknown {
            self.oldest = None;
        }
        match dialer.permit_to_wait() {
            Some(permit) => self.keep(stream, permit),
            // Without a connection to watch, no reaction could ever end the failure.
            None if self.oldest.is_none() => self.reaction = Reaction::Unknown,
            None => {}
        }
    }

    /// Fails with the reason while the server counts as hung.
    pub(super) fn verdict(&self) -> Result<(), String> {
        if self.reaction != Reaction::Silent {
            return Ok(());
        }
        let silence = format_duration(self.max_silence);
        Err(format!("hung: it accepts connections, but has not reacted for {silence}"))
    }

    fn keep(&mut self, stream: TcpStream, permit: OwnedSemaphorePermit) {
        let patience =
            if self.reaction == Reaction::Unknown { PROMPT_REACTION } else { self.max_silence };
        let now = self.clock.now();
        let slow_at = now + SLOW_REACTION;
        let deadline = now + patience;
        let waiting =
            Waiting { stream, opened: Instant::now(), slow_at, deadline, _permit: permit };
        match self.oldest {
            None => self.oldest = Some(waiting),
            Some(_) => self.newest = Some(waiting),
        }
    }

    /// Forgets the server, because its port is closed. The next process may behave differently.
    pub(super) fn reset(&mut self) {
        *self = Self::new(Reaction::Unknown, self.max_silence);
    }

    /// Waits until the server's [`reaction`](Self::reaction) or its pace has changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let before = (self.reaction, self.pace);
        while (self.reaction, self.pace) == before {
            let deadline = self.next_deadline();
            tokio::select! {
                biased;
                read = read_byte(self.oldest.as_ref()) => self.note_reaction(&read),
                read = read_byte(self.newest.as_ref()) => self.note_reaction(&read),
                () = self.clock.step_towards(deadline) => self.note_time(),
            }
        }
    }

    fn next_deadline(&self) -> Option<RunTime> {
        let oldest = self.oldest.as_ref()?;
        match self.reaction {
            Reaction::Reacts if self.pace != Pace::Overdue => {
                Some(oldest.deadline.min(oldest.slow_at))
            }
            Reaction::Reacts | Reaction::Unknown => Some(oldest.deadline),
            Reaction::Silent | Reaction::QueueFull => None,
        }
    }

    fn note_time(&mut self) {
        let Some(oldest) = &self.oldest else { return };
        let now = self.clock.now();
        if self.reaction == Reaction::Reacts && oldest.slow_at <= now {
            self.pace = Pace::Overdue;
        }
        if oldest.deadline <= now {
            self.note_silence();
        }
    }

    fn note_silence(&mut self) {
        match self.reaction {
            // Give the permit back, because a later reaction would not count.
            Reaction::Unknown => self.oldest = None,
            _ => self.reaction = Reaction::Silent,
        }
    }

    fn note_reaction(&mut self, read: &io::Result<usize>) {
        let oldest = self.oldest.take();
        self.newest = None;
        self.pace = if self.pace == Pace::Overdue { Pace::Late } else { Pace::Timely };
        let is_prompt = oldest.is_some_and(|oldest| oldest.opened.elapsed() <= PROMPT_REACTION);
        self.reaction = match self.reaction {
            Reaction::Unknown if !is_prompt => Reaction::Unknown,
            // The kernel resets the waiting connections of a hung process when that is killed.
            Reaction::Silent if read.is_err() => Reaction::Unknown,
            _ => Reaction::Reacts,
        };
    }
}

/// Waits until the server sends a byte or closes the connection, or forever if there is none.
async fn read_byte(waiting: Option<&Waiting>) -> io::Result<usize> {
    match waiting {
        Some(waiting) => waiting.stream.peek(&mut [0]).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use chisme::internal::{Resolver, ResolverSettings};
    use tokio::net::TcpListener;
    use tokio::time::{sleep, timeout};

    use super::*;

    const MAX_SILENCE: Duration = Duration::from_millis(200);

    struct Server(TcpListener);

    impl Server {
        async fn new() -> Self {
            Self(TcpListener::bind("127.0.0.1:0").await.expect("bound"))
        }

        async fn check(&self, watch: &mut HangWatch) -> Result<(), String> {
            let stream = TcpStream::connect(self.0.local_addr().expect("bound")).await;
            let dialer = Dialer::new(Resolver::new(ResolverSettings::default()));
            watch.watch(stream.expect("the kernel accepts"), &dialer).await;
            watch.verdict()
        }

        async fn accept(&self) -> TcpStream {
            self.0.accept().await.expect("a connection").0
        }
    }

    async fn expect_change(watch: &mut HangWatch) {
        timeout(Duration::from_secs(30), watch.changed()).await.expect("the reaction changes");
    }

    #[tokio::test]
    async fn server_that_has_reacted_fails_after_its_silence_until_it_reacts_again() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Reacts, MAX_SILENCE);
        let started = Instant::now();
        assert_eq!(server.check(&mut watch).await, Ok(()));
        expect_change(&mut watch).await;
        assert!(started.elapsed() >= MAX_SILENCE);
        assert!(server.check(&mut watch).await.is_err());

        // The server has lost the first connection, and closes the second.
        let _lost = server.accept().await;
        drop(server.accept().await);
        expect_change(&mut watch).await;
        assert_eq!(server.check(&mut watch).await, Ok(()));
    }

    #[tokio::test]
    async fn server_is_slow_after_a_second_until_it_reacts_in_time() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Reacts, Duration::from_hours(1));
        let started = Instant::now();
        assert_eq!((server.check(&mut watch).await, watch.slowness()), (Ok(()), None));
        expect_change(&mut watch).await;
        assert!(started.elapsed() >= SLOW_REACTION);
        assert_eq!(watch.slowness().as_deref(), Some("no reaction within 1s"));

        drop(server.accept().await);
        expect_change(&mut watch).await;
        assert!(watch.slowness().is_some(), "that reaction was late");
        assert_eq!(server.check(&mut watch).await, Ok(()));
        drop(server.accept().await);
        expect_change(&mut watch).await;
        assert_eq!(watch.slowness(), None);
    }

    #[tokio::test]
    async fn server_that_works_through_a_queue_counts_as_reacting() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Silent, MAX_SILENCE);
        for _ in 0..3 {
            assert!(server.check(&mut watch).await.is_err());
        }
        drop(server.accept().await);
        expect_change(&mut watch).await;
        assert_eq!(watch.reaction(), Reaction::Reacts);
    }

    #[tokio::test]
    async fn check_does_not_fill_the_queue_of_a_busy_server() {
        let server = Server::new().await;
        for reaction in [Reaction::Reacts, Reaction::Silent] {
            let mut watch = HangWatch::new(reaction, Duration::from_hours(1));
            assert!(watch.needs_connection());
            _ = server.check(&mut watch).await;
            assert!(!watch.needs_connection());
        }
    }

    #[tokio::test]
    async fn silence_does_not_count_against_a_server_that_has_never_reacted() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Unknown, MAX_SILENCE);
        assert_eq!(server.check(&mut watch).await, Ok(()));
        assert!(timeout(2 * PROMPT_REACTION, watch.changed()).await.is_err());
        assert_eq!(server.check(&mut watch).await, Ok(()));
    }

    #[tokio::test]
    async fn idle_timeout_is_not_taken_for_a_reaction() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Unknown, MAX_SILENCE);
        assert_eq!(server.check(&mut watch).await, Ok(()));
        sleep(PROMPT_REACTION + MAX_SILENCE).await;
        drop(server.accept().await);
        assert!(timeout(MAX_SILENCE, watch.changed()).await.is_err());
        assert_eq!(server.check(&mut watch).await, Ok(()));
    }

    #[tokio::test]
    async fn successor_of_a_killed_server_starts_afresh() {
        let server = Server::new().await;
        let mut watch = HangWatch::new(Reaction::Silent, MAX_SILENCE);
        assert!(server.check(&mut watch).await.is_err());
        drop(server);
        expect_change(&mut watch).await;
        assert_eq!(watch.reaction(), Reaction::Unknown);
    }
}
