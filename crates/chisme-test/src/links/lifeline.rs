//! An in-memory TCP connection. The reader sees no EOF if the peer's host is partitioned or dead.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::hosts::HostId;
use super::state::{LifelineEnd, SharedState};

/// One end of a lifeline. Its host can close it without running any code of the node.
pub(super) struct Lifeline {
    end: Arc<LifelineEnd>,
    state: SharedState,
    local: HostId,
    side: Side,
}

#[derive(Clone, Copy)]
pub(super) enum Side {
    /// Has connected to this host, and reacts when the connection closes.
    Connecting(HostId),
    /// Sees EOF even across a partition, which stands in for TCP keepalive.
    Accepting,
}

impl Lifeline {
    pub(super) fn new(
        stream: DuplexStream,
        state: &SharedState,
        local: HostId,
        side: Side,
    ) -> Self {
        let end = Arc::new(Mutex::new(Some(stream)));
        state.lock().add_lifeline(local, &end);
        Self { end, state: state.clone(), local, side }
    }

    fn poll<T>(&self, poll: impl FnOnce(Pin<&mut DuplexStream>) -> Poll<T>) -> Poll<T> {
        match &mut *self.end.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(stream) => poll(Pin::new(stream)),
            None => Poll::Pending,
        }
    }
}

impl AsyncRead for Lifeline {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(self.poll(|stream| stream.poll_read(cx, buffer)));
        let Side::Connecting(peer) = self.side else { return Poll::Ready(result) };
        // Always deliver data, because TCP would retransmit it. If the peer cannot reach us,
        // withhold EOF so that the connection stays half-open.
        if buffer.filled().len() > before || self.state.lock().connects(peer, self.local) {
            Poll::Ready(result)
        } else {
            Poll::Pending
        }
    }
}

impl AsyncWrite for Lifeline {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_shutdown(cx))
    }
}
