//! An in-memory TCP connection. The reader sees no EOF if the peer's host is partitioned or dead.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::state::SharedState;

/// The connecting side of a lifeline. Only this side reacts when the connection closes.
pub(super) struct Lifeline {
    pub(super) stream: DuplexStream,
    pub(super) state: SharedState,
    pub(super) local: IpAddr,
    pub(super) peer: IpAddr,
}

impl AsyncRead for Lifeline {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        // Always deliver data, because TCP would retransmit it. If the peer cannot reach us,
        // withhold EOF so that the connection stays half-open.
        if buffer.filled().len() > before || self.state.lock().connects(self.peer, self.local) {
            Poll::Ready(result)
        } else {
            Poll::Pending
        }
    }
}

impl AsyncWrite for Lifeline {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
