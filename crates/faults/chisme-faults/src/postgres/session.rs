//! One forwarded connection. It knows whether the server owes it an answer.
//!
//! A request is everything up to a `Sync` or a simple query, and its answer ends with
//! `ReadyForQuery`. See "Message Flow" in the manual of Postgres.
//!
//! A statement commits one tick after it has run, so that the statements of other sessions can
//! overlap with it as on a real server. In the extended protocol, the session holds the `Sync` back
//! for that long. A simple query runs in [steps](super::steps).

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use postgres_protocol::message::backend::{Header, Message};
use postgres_protocol::message::frontend;

use super::control::first_column;
use super::sql::Usage;
use super::steps::{Author, Step, Timing, Transaction, split};
use super::timeouts::{TIMEOUTS, parse_timeout};

/// The codes that take the place of the protocol version in a first message.
const CANCEL_REQUEST: u32 = 80_877_102;
const ENCRYPTION_REQUESTS: [u32; 2] = [80_877_103, 80_877_104];

/// The field of a warning about `BEGIN` within a transaction.
const ALREADY_IN_TRANSACTION: &[u8] = b"\0C25001\0";

/// The size of the largest request or answer.
pub(super) const MAX_BUFFER_BYTES: usize = 64 << 20;

pub(super) struct Session {
    pub(super) server: UnixStream,
    pub(super) from_client: BytesMut,
    pub(super) to_client: BytesMut,
    /// The part of an answer that the client gets only after the commit.
    withheld: BytesMut,
    pub(super) has_client_closed: bool,
    pub(super) to_server: BytesMut,
    from_server: BytesMut,
    pub(super) state: State,
    /// When the state last changed, apart from the bridge's own requests.
    pub(super) since: Duration,
    /// The server's process, or 0 before the handshake.
    pub(super) pid: i32,
    pub(super) transaction_start: Option<Duration>,
    is_aborted: bool,
    /// Whether the latest statement came as a simple query, whose `COPY` needs no `Sync`.
    is_simple: bool,
    /// How many `Execute`s the server must still finish before the `Sync` that is held back.
    executes_before_sync: usize,
    /// The step of a simple query that the server runs, and the steps that follow it.
    step: Option<Step>,
    next_steps: VecDeque<Step>,
    /// The values of [`TIMEOUTS`].
    pub(super) timeouts: [Option<Duration>; TIMEOUTS.len()],
    /// Whether a timeout has a value that a real server would have rejected.
    pub(super) has_invalid_timeout: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    New,
    Idle,
    /// The server waits for the data of a `COPY`.
    Copying,
    /// The server works on a request of the client, or waits for a lock.
    Busy,
    /// The statement has run, and its `Sync` follows in the next tick.
    Uncommitted,
    /// The request has been cancelled. Its error is replaced with this one.
    Cancelled(ServerError),
    /// The server answers a request of the bridge, and has sent this many rows.
    Refreshing(usize),
    Closing,
    Closed,
}

/// The SQLSTATE and the message of an error.
pub(super) type ServerError = (&'static str, &'static str);

/// What a client has sent.
pub(super) enum Request {
    Handled,
    /// The client wants to cancel the statement of this process.
    Cancel(i32),
}

impl Session {
    pub(super) fn new(server: UnixStream) -> Self {
        Self {
            server,
            from_client: BytesMut::new(),
            to_client: BytesMut::new(),
            withheld: BytesMut::new(),
            has_client_closed: false,
            to_server: BytesMut::new(),
            from_server: BytesMut::new(),
            state: State::New,
            since: Duration::ZERO,
            pid: 0,
            transaction_start: None,
            is_aborted: false,
            is_simple: false,
            executes_before_sync: 0,
            step: None,
            next_steps: VecDeque::new(),
            timeouts: [None; TIMEOUTS.len()],
            has_invalid_timeout: false,
        }
    }

    pub(super) const fn is_answer_due(&self) -> bool {
        !matches!(
            self.state,
            State::New | State::Idle | State::Copying | State::Uncommitted | State::Closed
        )
    }

    /// Returns whether a request of the client goes on in the next tick.
    pub(super) fn is_paused(&self) -> bool {
        self.state == State::Uncommitted
            || (self.state == State::Idle && !self.next_steps.is_empty())
    }

    /// Drops all that the client has asked for, and lets the session end without a commit.
    pub(super) fn abort(&mut self) {
        self.from_client.clear();
        self.next_steps.clear();
        self.has_client_closed = true;
        if self.state == State::Uncommitted {
            self.close();
        }
    }

    /// Queues the client's next request for the server, if it is complete and the server is free.
    pub(super) fn take_request(
        &mut self,
        usage: &mut Usage,
        now: Duration,
    ) -> io::Result<Option<Request>> {
        let request = match self.state {
            State::New => self.take_first_message(usage)?,
            State::Uncommitted if now > self.since => {
                frontend::sync(&mut self.to_server);
                self.state = State::Busy;
                Some(Request::Handled)
            }
            State::Idle if !self.next_steps.is_empty() => {
                if self.next_steps[0].timing == Timing::NextTick && now == self.since {
                    return Ok(None);
                }
                Some(self.send_next_step()?)
            }
            State::Idle | State::Copying => self.take_messages(usage)?,
            _ => return Ok(None),
        };
        if request.is_none() && self.has_client_closed {
            self.close();
            return Ok(Some(Request::Handled));
        }
        if self.state == State::Busy {
            self.since = now;
            self.transaction_start.get_or_insert(now);
        }
        Ok(request)
    }

    fn take_first_message(&mut self, usage: &mut Usage) -> io::Result<Option<Request>> {
        let Some(mut head) = self.from_client.get(..8) else { return Ok(None) };
        let (len, code) = (head.get_u32() as usize, head.get_u32());
        if self.from_client.len() < len {
            return Ok(None);
        }
        let mut body = self.from_client.split_to(len.max(8)).split_off(8);
        if ENCRYPTION_REQUESTS.contains(&code) {
            self.to_client.put_u8(b'N');
            return Ok(Some(Request::Handled));
        }
        if code == CANCEL_REQUEST {
            self.close();
            return Ok(Some(Request::Cancel(body.try_get_i32()?)));
        }
        let text = String::from_utf8_lossy(&body);
        let words: Vec<&str> = text.split('\0').collect();
        let mut parameters = Vec::new();
        let (pairs, _) = words.as_chunks();
        for [name, value] in pairs.iter().take_while(|[name, _]| !name.is_empty()) {
            parameters.push(usage.rewrite_parameter(name, value));
        }
        let parameters = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        frontend::startup_message(parameters, &mut self.to_server)?;
        self.state = State::Busy;
        Ok(Some(Request::Handled))
    }

    fn take_messages(&mut self, usage: &mut Usage) -> io::Result<Option<Request>> {
        let Some(len) = self.request_len()? else { return Ok(None) };
        let mut request = self.from_client.split_to(len);
        if self.state == State::Idle
            && let Some(sql) = simple_query(&request)
        {
            let within =
                self.transaction_start.map_or(Transaction::None, |_| Transaction::Explicit);
            self.next_steps = split(&usage.rewrite(sql), within, usage);
            return self.send_next_step().map(Some);
        }
        // Holding each request of a pipeline back would cap a session at 200 statements a second.
        let may_hold_back = self.transaction_start.is_none() && self.from_client.is_empty();
        let mut executes = 0;
        while let Some((tag, message)) = take_message(&mut request)? {
            executes += usize::from(tag == b'E');
            usage.has_inexact_timeouts |= tag == b'B' && binds_timeout_name(&message);
            match tag {
                b'P' | b'Q' => {
                    put_message(&mut self.to_server, tag, &rewrite(tag, &message[5..], usage))
                }
                b'S' if executes > 0 && may_hold_back => {
                    frontend::flush(&mut self.to_server);
                    self.executes_before_sync = executes;
                }
                _ => self.to_server.extend_from_slice(&message),
            }
            if self.state != State::Copying {
                self.is_simple = tag == b'Q';
            }
        }
        self.state = State::Busy;
        Ok(Some(Request::Handled))
    }

    fn send_next_step(&mut self) -> io::Result<Request> {
        let step = self.next_steps.pop_front().expect("the caller has a step");
        frontend::query(&step.sql, &mut self.to_server)?;
        self.step = Some(step);
        self.is_simple = true;
        self.state = State::Busy;
        Ok(Request::Handled)
    }

    /// Returns the length of the first complete request of the client.
    fn request_len(&self) -> io::Result<Option<usize>> {
        let is_simple_copy = self.state == State::Copying && self.is_simple;
        let mut len = 0;
        while let Some(header) = Header::parse(self.from_client.get(len..).unwrap_or_default())? {
            len += 1 + header.len() as usize;
            match header.tag() {
                _ if len > self.from_client.len() => break,
                b'Q' | b'S' | b'X' => return Ok(Some(len)),
                b'c' | b'f' if is_simple_copy => return Ok(Some(len)),
                b'H' if len == self.from_client.len() => {
                    return Err(io::Error::other(
                        "a request that ends with Flush is not supported",
                    ));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Asks for the timeouts, which also makes the server send its notifications. `SHOW` takes no
    /// snapshot, and a named statement leaves the client's unnamed one alone.
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        if self.state != State::Idle || self.is_aborted {
            return Ok(());
        }
        for name in TIMEOUTS {
            frontend::parse("chisme", &format!("show chisme.{name}"), [], &mut self.to_server)?;
            // A `Bind` without formats or parameters.
            put_message(&mut self.to_server, b'B', b"chisme\0chisme\0\0\0\0\0\0\0");
            frontend::execute("chisme", 0, &mut self.to_server)?;
            frontend::close(b'P', "chisme", &mut self.to_server)?;
            frontend::close(b'S', "chisme", &mut self.to_server)?;
        }
        frontend::sync(&mut self.to_server);
        self.state = State::Refreshing(0);
        Ok(())
    }

    pub(super) fn close(&mut self) {
        _ = self.server.shutdown(Shutdown::Write);
        self.state = State::Closing;
    }

    pub(super) fn send_error(&mut self, severity: &str, (code, text): ServerError) {
        let fields = format!("S{severity}\0V{severity}\0C{code}\0M{text}\0\0");
        self.release_answer();
        put_message(&mut self.to_client, b'E', fields.as_bytes());
    }

    /// Writes to the server and reads from it, without waiting. Returns whether anything has moved.
    pub(super) fn exchange(&mut self, now: Duration) -> io::Result<bool> {
        // A closed connection shows in the read.
        let written = if self.to_server.is_empty() {
            0
        } else {
            self.server.write(&self.to_server).unwrap_or(0)
        };
        self.to_server.advance(written);
        let mut buffer = [0; 16_384];
        match self.server.read(&mut buffer) {
            Ok(len @ 1..) => self.from_server.extend_from_slice(&buffer[..len]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(written > 0),
            _ => {
                self.release_answer();
                self.state = State::Closed;
            }
        }
        while let Some((tag, message)) = take_message(&mut self.from_server)? {
            self.handle_answer(tag, message, now)?;
        }
        if self.to_client.len() + self.withheld.len() + self.from_server.len() > MAX_BUFFER_BYTES {
            return Err(io::Error::other("an answer is larger than 64 MiB"));
        }
        Ok(true)
    }

    fn handle_answer(&mut self, tag: u8, message: BytesMut, now: Duration) -> io::Result<()> {
        if let State::Refreshing(rows) = self.state {
            return self.handle_refresh(rows, tag, message);
        }
        self.follow_executes(tag, now);
        match tag {
            b'Z' => self.handle_ready(&message, now),
            b'E' => self.handle_error(&message),
            b'K' => self.pid = (&message[5..]).try_get_i32()?,
            // With `COMMIT AND CHAIN`, the next transaction starts within the same request.
            b'C' if &message[5..] == b"COMMIT\0" => self.transaction_start = Some(now),
            b'G' => self.state = State::Copying,
            _ => {}
        }
        if !matches!(tag, b'Z' | b'E') && !self.is_caused_by_bridge(tag, &message) {
            self.withheld.extend_from_slice(&message);
        }
        if tag == b'G' || (self.state == State::Idle && self.next_steps.is_empty()) {
            self.release_answer();
        }
        Ok(())
    }

    fn handle_refresh(&mut self, rows: usize, tag: u8, mut message: BytesMut) -> io::Result<()> {
        // Notifications and notices may come at any time.
        if matches!(tag, b'A' | b'N' | b'S') {
            self.to_client.extend_from_slice(&message);
            return Ok(());
        }
        match Message::parse(&mut message)? {
            Some(Message::DataRow(row)) => {
                let timeout = parse_timeout(TIMEOUTS[rows], &first_column(&row)?);
                self.has_invalid_timeout |= timeout.is_none();
                self.timeouts[rows] = timeout.filter(|timeout| !timeout.is_zero());
                self.state = State::Refreshing(rows + 1);
            }
            Some(Message::ReadyForQuery(_)) => self.state = State::Idle,
            _ => {}
        }
        Ok(())
    }

    /// Pauses after the last `Execute` before a `Sync` that is held back.
    fn follow_executes(&mut self, tag: u8, now: Duration) {
        let is_end_of_execute = matches!(tag, b'C' | b'I' | b's');
        match self.executes_before_sync {
            0 => {}
            1 if is_end_of_execute && self.state == State::Busy => {
                self.executes_before_sync = 0;
                self.state = State::Uncommitted;
                self.since = now;
            }
            2.. if is_end_of_execute => self.executes_before_sync -= 1,
            // After an error, a cancellation or the start of a `COPY`, nothing is about to commit.
            _ if is_end_of_execute || matches!(tag, b'E' | b'G') => {
                self.executes_before_sync = 0;
                frontend::sync(&mut self.to_server);
            }
            _ => {}
        }
    }

    /// An error ends a simple query, and rolls its implicit transaction back.
    fn handle_error(&mut self, message: &[u8]) {
        self.next_steps.clear();
        if let Some(Step { author: Author::Client, within: Transaction::Implicit, .. }) = self.step
        {
            let rollback = Step::of_bridge("rollback", Timing::AtOnce, Transaction::Implicit);
            self.next_steps.push_back(rollback);
        }
        match self.state {
            State::Cancelled(error) => {
                self.send_error("ERROR", error);
                self.state = State::Busy;
            }
            _ => self.withheld.extend_from_slice(message),
        }
    }

    fn handle_ready(&mut self, message: &[u8], now: Duration) {
        self.is_aborted = message.ends_with(b"E");
        self.transaction_start.take_if(|_| message.ends_with(b"I"));
        self.state = State::Idle;
        self.since = now;
        self.step = None;
        if self.next_steps.is_empty() {
            self.withheld.extend_from_slice(message);
        }
    }

    /// Returns whether a real server would not have sent this message, because it comes from the
    /// bridge's own transaction around a simple query.
    fn is_caused_by_bridge(&self, tag: u8, message: &[u8]) -> bool {
        let Some(step) = &self.step else { return false };
        match tag {
            b'C' => step.author == Author::Kit,
            b'N' => {
                step.within == Transaction::Implicit && contains(message, ALREADY_IN_TRANSACTION)
            }
            _ => false,
        }
    }

    fn release_answer(&mut self) {
        self.to_client.extend_from_slice(&self.withheld.split());
    }
}

/// Returns the SQL of a request that is a simple query.
fn simple_query(request: &[u8]) -> Option<&str> {
    let [b'Q', _, _, _, _, sql @ .., 0] = request else { return None };
    str::from_utf8(sql).ok().filter(|sql| !sql.contains('\0'))
}

/// Returns whether a parameter is the name of a timeout, as for `set_config($1, $2, true)`.
fn binds_timeout_name(bind: &[u8]) -> bool {
    TIMEOUTS.iter().any(|name| {
        let parameter = [&(name.len() as u32).to_be_bytes(), name.as_bytes()].concat();
        contains(bind, &parameter)
    })
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Removes the first message if it is complete. Both directions have the same framing.
fn take_message(buffer: &mut BytesMut) -> io::Result<Option<(u8, BytesMut)>> {
    let Some(header) = Header::parse(buffer)? else { return Ok(None) };
    let len = 1 + header.len() as usize;
    Ok((len <= buffer.len()).then(|| (header.tag(), buffer.split_to(len))))
}

fn put_message(buffer: &mut BytesMut, tag: u8, body: &[u8]) {
    buffer.put_u8(tag);
    buffer.put_u32(4 + body.len() as u32);
    buffer.put_slice(body);
}

/// Rewrites the SQL in a `Query`, or in a `Parse`, where it follows the statement's name.
fn rewrite(tag: u8, body: &[u8], usage: &mut Usage) -> Vec<u8> {
    let index = usize::from(tag == b'P');
    let mut fields: Vec<Vec<u8>> =
        body.splitn(index + 2, |byte| *byte == 0).map(Vec::from).collect();
    if let Some(field) = fields.get_mut(index)
        && let Ok(sql) = str::from_utf8(field)
    {
        *field = usage.rewrite(sql).into_bytes();
    }
    fields.join(&0)
}
