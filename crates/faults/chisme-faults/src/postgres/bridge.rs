//! The simulated process that forwards connections to the server, and runs the server's timers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::control::Control;
use super::locks::{self, Client, Waits};
use super::server::{Blueprint, Lease};
use super::session::{MAX_BUFFER_BYTES, Request, ServerError, Session, State};
use crate::escape::Notice;
use crate::kernel::thread;
use crate::net::{TcpListener, TcpStream};
use crate::process::Process;
use crate::world::TICK;
use crate::world::tcp::Settings;
use crate::world::timeline::Source;

/// How long to wait for an answer, in real time, before asking whether it waits for a lock.
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 2_000_000 };

const CANCELLED: ServerError = ("57014", "canceling statement due to user request");
const STATEMENT_TIMEOUT: ServerError = ("57014", "canceling statement due to statement timeout");
const LOCK_TIMEOUT: ServerError = ("55P03", "canceling statement due to lock timeout");
const IDLE_IN_TRANSACTION: ServerError =
    ("25P03", "terminating connection due to idle-in-transaction timeout");
const IDLE: ServerError = ("57P05", "terminating connection due to idle-session timeout");

pub(super) struct Bridge {
    /// In the order in which they were accepted. The simulated TCP limits their number.
    connections: Vec<Connection>,
    control: Control,
    waits: Waits,
    lease: Lease,
}

struct Connection {
    stream: TcpStream,
    session: Session,
    client: Client,
}

pub(super) async fn serve(
    bridge: &RefCell<Bridge>,
    process: &Process,
    addr: SocketAddr,
) -> io::Result<()> {
    let listener = TcpListener::bind(addr).await?;
    bridge.borrow_mut().abort_sessions()?;
    loop {
        let next_timer = bridge.borrow_mut().work(process)?;
        let request = poll_fn(|cx| bridge.borrow_mut().poll_clients(&listener, cx));
        let time_left = next_timer.saturating_sub(process.elapsed()).max(TICK);
        timeout(time_left, request).await.unwrap_or(Ok(()))?;
    }
}

impl Bridge {
    pub(super) fn new(blueprint: &Blueprint) -> io::Result<Self> {
        let lease = Lease::take(blueprint)?;
        let control = lease.server().connect()?;
        Ok(Self { connections: Vec::new(), control, waits: Waits::default(), lease })
    }

    /// Rolls back the sessions from before a restart of the simulated host.
    fn abort_sessions(&mut self) -> io::Result<()> {
        let _real_calls = thread::enter_kernel();
        for index in 0..self.connections.len() {
            let session = &mut self.connections[index].session;
            session.abort();
            let pid = session.pid;
            self.cancel(pid, CANCELLED)?;
        }
        Ok(())
    }

    /// Sends the answers. Is ready when a client has sent anything, or has closed its connection.
    fn poll_clients(
        &mut self,
        listener: &TcpListener,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Poll::Ready((stream, _)) = listener.poll_accept(cx)? {
            let _real_calls = thread::enter_kernel();
            let server = UnixStream::connect(self.lease.server().socket())?;
            server.set_nonblocking(true)?;
            // Without a host, the client has moved to a new address, and will send nothing.
            let Some(host) = stream.tcp().socket(stream.id.peer())?.host else { continue };
            let client = Client::new(host, stream.id);
            self.connections.push(Connection { stream, session: Session::new(server), client });
        }
        let mut has_news = false;
        for Connection { stream, session, .. } in &mut self.connections {
            write_answers(stream, session, cx);
            has_news |= read_requests(stream, session, cx)?;
        }
        self.connections.retain(|Connection { session, .. }| {
            session.state != State::Closed || !session.to_client.is_empty()
        });
        if has_news { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Lets the server do all that it can at this moment. Returns when the next timer is due.
    fn work(&mut self, process: &Process) -> io::Result<Duration> {
        let _real_calls = thread::enter_kernel();
        while self.forward_request(process)? || self.fire_timer(process)? {
            self.settle(process)?;
        }
        self.note_limits(process);
        self.report_locks(process)?;
        for Connection { stream, session, .. } in &self.connections {
            // A connection from before a restart has no socket any more.
            let settings = keepalive(session);
            if let Ok(socket) = stream.tcp().socket(stream.id) {
                socket.settings = settings;
            }
        }
        Ok(self.next_work())
    }

    fn next_work(&self) -> Duration {
        let mut times = Vec::new();
        for Connection { session, client, .. } in &self.connections {
            if session.is_paused() {
                return Duration::ZERO;
            }
            times.extend(next_timer(session).map(|(due, _)| due));
            times.extend(client.log_due(session));
        }
        times.into_iter().min().unwrap_or(Duration::MAX)
    }

    /// Notes where the database has behaved differently from a real one.
    fn note_limits(&self, process: &Process) {
        let usage = self.lease.usage;
        if usage.has_real_clock {
            process.note(Notice::DatabaseClock);
        }
        if usage.has_inexact_timeouts || self.sessions().any(|one| one.has_invalid_timeout) {
            process.note(Notice::DatabaseTimeout);
        }
        if usage.has_immediate_commits {
            process.note(Notice::NoOverlap);
        }
    }

    fn report_locks(&mut self, process: &Process) -> io::Result<()> {
        let mut sessions = Vec::new();
        for Connection { session, client, .. } in &mut self.connections {
            sessions.push((&*session, client));
        }
        locks::log_waits(&mut sessions, &mut self.control, process)?;
        locks::publish_holders(&mut sessions, &mut self.control, self.lease.usage, process)
    }

    /// Hands one request to the server. Returns false if there is none.
    fn forward_request(&mut self, process: &Process) -> io::Result<bool> {
        let now = process.elapsed();
        for index in 0..self.connections.len() {
            let session = &mut self.connections[index].session;
            let Some(request) = session.take_request(&mut self.lease.usage, now)? else { continue };
            self.set_clocks(now)?;
            if let Request::Cancel(pid) = request {
                self.cancel(pid, CANCELLED)?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Ends one wait or session whose time is over. Returns false if there is none.
    fn fire_timer(&mut self, process: &Process) -> io::Result<bool> {
        let now = process.elapsed();
        for index in 0..self.connections.len() {
            let timer = next_timer(&self.connections[index].session);
            let Some((_, error)) = timer.filter(|(due, _)| *due <= now) else { continue };
            process.world.log(process.id, Source::User, error.1);
            self.set_clocks(now)?;
            let session = &mut self.connections[index].session;
            if session.state == State::Idle {
                session.send_error("FATAL", error);
                session.close();
            } else {
                let pid = session.pid;
                self.cancel(pid, error)?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn cancel(&mut self, pid: i32, error: ServerError) -> io::Result<()> {
        let Some(session) = self.session(pid).filter(|one| one.state == State::Busy) else {
            return Ok(());
        };
        session.state = State::Cancelled(error);
        self.control.query(&format!("select pg_cancel_backend({pid})"))?;
        Ok(())
    }

    /// Waits for the answers, and then for the timeouts and notifications that they have caused.
    fn settle(&mut self, process: &Process) -> io::Result<()> {
        let usage = self.lease.usage;
        let was_busy: Vec<bool> = self.sessions().map(Session::is_answer_due).collect();
        self.wait_for_answers(process)?;
        for (session, was_busy) in self.sessions_mut().zip(was_busy) {
            if usage.has_signals || (usage.has_timeouts && was_busy) {
                session.refresh()?;
            }
        }
        self.wait_for_answers(process)?;
        let waiters = self.sessions().filter(|session| session.state == State::Busy).count();
        if waiters > 1 {
            process.note(Notice::LockRace);
        }
        Ok(())
    }

    /// Returns when each session has its answer, or waits for a lock. Asking the server, instead of
    /// waiting for a fixed time, makes a slow query or a busy machine change nothing.
    fn wait_for_answers(&mut self, process: &Process) -> io::Result<()> {
        while self.sessions().any(Session::is_answer_due) && !process.world.is_stuck() {
            let mut has_moved = false;
            for session in self.sessions_mut().filter(|one| one.is_answer_due()) {
                has_moved |= session.exchange(process.elapsed())?;
            }
            if has_moved {
                continue;
            }
            // A request that has begun earlier is probably still blocked, so ask without a wait.
            let now = process.elapsed();
            let has_new_request =
                self.sessions().any(|one| one.is_answer_due() && one.since == now);
            if !has_new_request && self.are_all_blocked()? {
                break;
            }
            if !self.wait_for_server() && self.are_all_blocked()? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if the server has done nothing within the [`POLL_INTERVAL`].
    fn wait_for_server(&self) -> bool {
        let mut sockets = Vec::new();
        for session in self.sessions().filter(|session| session.is_answer_due()) {
            let flags = if session.to_server.is_empty() {
                PollFlags::IN
            } else {
                PollFlags::IN | PollFlags::OUT
            };
            sockets.push(PollFd::new(&session.server, flags));
        }
        poll(&mut sockets, Some(&POLL_INTERVAL)) != Ok(0)
    }

    /// Returns whether all open requests wait for a lock. In a cycle, they are not done: the server
    /// is about to report a deadlock, or to reorder the waiters.
    fn are_all_blocked(&mut self) -> io::Result<bool> {
        let mut pids = Vec::new();
        for session in self.sessions().filter(|session| session.is_answer_due()) {
            if session.state != State::Busy {
                return Ok(false);
            }
            pids.push(session.pid);
        }
        self.waits.are_blocked(&pids, &mut self.control)
    }

    fn set_clocks(&self, now: Duration) -> io::Result<()> {
        let starts = self.sessions().filter_map(|one| Some((one.pid, one.transaction_start?)));
        self.lease.server().set_clocks(now, &starts.collect::<Vec<_>>())
    }

    fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.connections.iter().map(|connection| &connection.session)
    }

    fn sessions_mut(&mut self) -> impl Iterator<Item = &mut Session> {
        self.connections.iter_mut().map(|connection| &mut connection.session)
    }

    fn session(&mut self, pid: i32) -> Option<&mut Session> {
        self.sessions_mut().find(|session| session.pid == pid)
    }
}

/// Returns when a session's next timeout expires. A busy session waits for a lock.
fn next_timer(session: &Session) -> Option<(Duration, ServerError)> {
    let [statement, lock, idle_in_transaction, idle, ..] = session.timeouts;
    let timers = match session.state {
        State::Busy => vec![(statement, STATEMENT_TIMEOUT), (lock, LOCK_TIMEOUT)],
        State::Idle if session.transaction_start.is_some() => {
            vec![(idle_in_transaction, IDLE_IN_TRANSACTION)]
        }
        State::Idle => vec![(idle, IDLE)],
        _ => return None,
    };
    timers.into_iter().filter_map(|(time, error)| Some((session.since + time?, error))).min()
}

/// Returns the options of the server's socket, with which it notices that a client has vanished.
fn keepalive(session: &Session) -> Settings {
    let [.., idle, interval, count, user_timeout] = session.timeouts;
    let default = Settings::default();
    Settings {
        has_keepalive: true,
        keepalive_idle: idle.unwrap_or(default.keepalive_idle),
        keepalive_interval: interval.unwrap_or(default.keepalive_interval),
        keepalive_probes: count.map_or(default.keepalive_probes, |count| count.as_secs() as u32),
        user_timeout,
        ..default
    }
}

fn write_answers(client: &mut TcpStream, session: &mut Session, cx: &mut Context<'_>) {
    while !session.to_client.is_empty() {
        match Pin::new(&mut *client).poll_write(cx, &session.to_client) {
            Poll::Ready(Ok(len)) => session.to_client.advance(len),
            Poll::Ready(Err(_)) => session.to_client.clear(),
            Poll::Pending => return,
        }
    }
}

/// Returns whether anything has arrived.
fn read_requests(
    client: &mut TcpStream,
    session: &mut Session,
    cx: &mut Context<'_>,
) -> io::Result<bool> {
    let mut has_news = false;
    let mut buffer = [0; 4_096];
    while !session.has_client_closed {
        let mut bytes = ReadBuf::new(&mut buffer);
        if Pin::new(&mut *client).poll_read(cx, &mut bytes).is_pending() {
            break;
        }
        has_news = true;
        session.has_client_closed = bytes.filled().is_empty();
        session.from_client.extend_from_slice(bytes.filled());
        if session.from_client.len() > MAX_BUFFER_BYTES {
            return Err(io::Error::other("a request is larger than 64 MiB"));
        }
    }
    Ok(has_news)
}
