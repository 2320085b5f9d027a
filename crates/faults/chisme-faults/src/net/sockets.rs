//! The handles that a process has for its simulated sockets.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::MutexGuard;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, ReadHalf, WriteHalf};

use super::resolve::{ToSocketAddrs, current, resolve, rotate};
use crate::process::Process;
use crate::world::lock;
use crate::world::tcp::{SocketId, Tcp};

/// A simulated TCP listener.
#[derive(Debug)]
pub struct TcpListener {
    process: Process,
    addr: SocketAddr,
}

/// A simulated TCP connection. See the [module](super) for its behaviour under faults.
#[derive(Debug)]
pub struct TcpStream {
    process: Process,
    pub(crate) id: SocketId,
}

impl TcpListener {
    /// Listens on the current process's host, which takes any address. Port 0 selects a free port.
    ///
    /// # Errors
    /// `AddrInUse`, or as [`lookup_host`](super::lookup_host).
    ///
    /// # Panics
    /// Panics outside of a simulated process.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let process = current();
        let addr = process.world.listen(process.id, resolve(&addr.to_text())?[0])?;
        Ok(Self { process, addr })
    }

    /// Waits for a connection, and returns it with the peer's address. Cancel safe.
    ///
    /// # Errors
    /// `NotConnected` if the listener's process has ended.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// Polls for a connection. See [`accept`](Self::accept).
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let id = ready!(lock(&self.process.world.tcp).poll_accept(self.process.id, self.addr, cx))?;
        let stream = TcpStream { process: self.process.clone(), id };
        let peer = stream.peer_addr()?;
        Poll::Ready(Ok((stream, peer)))
    }

    /// Returns the bound address. Does not fail.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        let Process { world, id, .. } = &self.process;
        lock(&world.tcp).stop_listening(*id, self.addr, world.now());
    }
}

impl TcpStream {
    /// Connects from the current process. The addresses of a service's name are tried in turn,
    /// beginning with a random one.
    ///
    /// # Errors
    /// `ConnectionRefused`, `TimedOut` after 127 s, or as [`lookup_host`](super::lookup_host).
    ///
    /// # Panics
    /// Panics outside of a simulated process.
    pub async fn connect(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let mut addrs = resolve(&addr.to_text())?;
        rotate(&current(), &mut addrs);
        let last = addrs.pop().expect("a name has an address");
        for addr in addrs {
            if let Ok(stream) = Self::connect_to(addr).await {
                return Ok(stream);
            }
        }
        Self::connect_to(last).await
    }

    async fn connect_to(addr: SocketAddr) -> io::Result<Self> {
        let process = current();
        let id = process.world.connect(process.id, addr, process.elapsed())?;
        let stream = Self { process, id };
        poll_fn(|cx| stream.tcp().socket(id)?.poll_writable(cx)).await?;
        Ok(stream)
    }

    /// Returns the address of this end. Fails only after the process has ended.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.tcp().socket(self.id)?.addr)
    }

    /// Returns the address of the other end. Fails only after the process has ended.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.tcp().socket(self.id.peer())?.addr)
    }

    /// Does nothing, because the simulation does not delay small writes.
    pub fn set_nodelay(&self, _nodelay: bool) -> io::Result<()> {
        Ok(())
    }

    /// Splits the stream into a reading and a writing half that borrow it. For halves that can move
    /// to other tasks, use `tokio::io::split`.
    pub fn split(&mut self) -> (ReadHalf<&mut Self>, WriteHalf<&mut Self>) {
        tokio::io::split(self)
    }

    pub(crate) fn tcp(&self) -> MutexGuard<'_, Tcp> {
        lock(&self.process.world.tcp)
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Yield like a real socket, so that a loop that ignores EOF can be reported.
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        let result = ready!(self.tcp().socket(self.id)?.poll_read(cx, buffer));
        budget.made_progress();
        Poll::Ready(result)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.tcp().poll_write(self.id, cx, bytes, self.process.elapsed())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp().socket(self.id)?.shut_down(self.process.elapsed());
        Poll::Ready(Ok(()))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        if let Ok(socket) = self.tcp().socket(self.id) {
            socket.close(self.process.elapsed());
        }
    }
}
