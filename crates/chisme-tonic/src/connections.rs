//! Closes the connections to members that go down, so that requests do not hang on them.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use chisme::{Event, Events, Session};
use hyper::rt::Executor;
use tokio::sync::watch;
use tokio::task::unconstrained;
use tonic::transport::{Channel, Endpoint};

/// The members, and what closes the connections to them.
type Open = Arc<Mutex<Vec<(Session, watch::Sender<bool>)>>>;

/// Makes the channel of an endpoint, which connects at its first request.
pub(crate) type Connect = Box<dyn Fn(Endpoint) -> Channel + Send>;

/// Opens connections, and closes them.
pub(crate) struct Connections {
    open: Open,
    /// None as soon as [`close_downs`] reads them.
    events: Option<Events>,
    connect: Connect,
}

/// A channel to one instance.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    closed: watch::Receiver<bool>,
}

impl Connection {
    /// Returns whether the member was down since the connection was opened. Then all requests fail.
    pub(crate) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }
}

impl Connections {
    pub(crate) fn new(events: Events, connect: Connect) -> Self {
        Self { open: Arc::default(), events: Some(events), connect }
    }

    /// Returns a connection that opens at the first request, and that closes when the member goes down.
    pub(crate) fn open(&mut self, endpoint: Endpoint, member: Session) -> Connection {
        let (close, closed) = watch::channel(false);
        self.open.lock().unwrap_or_else(PoisonError::into_inner).push((member, close));
        if let Some(mut events) = self.events.take() {
            // The stream is older than this connection. Its past may show the member as down or unknown.
            while let Poll::Ready(Some(_)) = poll_once(events.next()) {}
            tokio::spawn(close_downs(events, Arc::clone(&self.open)));
        }
        let channel = (self.connect)(endpoint.executor(UntilClosed(closed.clone())));
        Connection { channel, closed }
    }
}

/// Returns what the future returns without waiting.
pub(crate) fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(unconstrained(future)).poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs until the node has stopped, or the channel and all its connections are gone.
async fn close_downs(mut events: Events, open: Open) {
    while let Some(event) = events.next().await {
        let mut connections = open.lock().unwrap_or_else(PoisonError::into_inner);
        connections.retain(|(member, close)| {
            if shows_down(&event, *member) {
                close.send_replace(true);
            }
            !close.is_closed() && !*close.borrow()
        });
        if connections.is_empty() && Arc::strong_count(&open) == 1 {
            return;
        }
    }
}

/// Returns whether a member is down according to an event.
fn shows_down(event: &Event, session: Session) -> bool {
    match event {
        Event::Down(member) => member.session == session,
        // Events may have been lost.
        Event::Snapshot(now) => now.members().iter().all(|member| member.session != session),
        _ => false,
    }
}

/// Runs the tasks of a connection until it is closed. Then all its requests fail.
struct UntilClosed(watch::Receiver<bool>);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Executor<Task> for UntilClosed {
    fn execute(&self, task: Task) {
        let mut closed = self.0.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = task => {}
                Ok(_) = closed.wait_for(|is_closed| *is_closed) => {}
            }
        });
    }
}
