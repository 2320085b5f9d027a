//! TCP sockets for lifelines and host probes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, SockRef, Socket as RawSocket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::transport::{Connection, Listener};
use crate::system::{BoxFuture, os};

/// The keepalive idle time for outgoing connections. It is short, because firewalls drop idle
/// connections after a few minutes.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// The keepalive idle time for incoming connections. Keepalive ensures that connections from dead
/// hosts eventually close.
const ACCEPTED_KEEPALIVE: Duration = Duration::from_secs(600);

/// The maximum number of connections waiting to be accepted. While this process is frozen, every
/// host probe whose handshake completes takes a place. This is Linux's default upper limit.
const BACKLOG: i32 = 4_096;

/// How long a host probe waits for an answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a TCP connection from the local address `from`, with keepalive enabled.
pub(super) async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(from, 0))?;
    SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
    socket.connect(to).await
}

/// Sends a SYN, waits for the answer, and resets the connection before the handshake is complete.
/// On Linux, it thus rarely enters the accept queue, which a frozen process does not drain.
pub(super) async fn probe_host(from: IpAddr, to: SocketAddr) -> io::Result<()> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(from, 0))?;
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    os::delay_acks(&SockRef::from(&socket));
    tokio::time::timeout(PROBE_TIMEOUT, socket.connect(to)).await?.map(drop)
}

/// Listens for TCP connections at `addr`. With `dual_stack`, an IPv6 listener also accepts IPv4.
pub(super) fn listen(addr: SocketAddr, dual_stack: bool) -> io::Result<TcpListener> {
    let raw = RawSocket::new(Domain::for_address(addr), Type::STREAM, None)?;
    if addr.is_ipv6() {
        raw.set_only_v6(!dual_stack)?;
    }
    os::allow_rebinding(&raw)?;
    raw.set_nonblocking(true)?;
    // Accepted connections inherit the listener's keepalive setting.
    raw.set_tcp_keepalive(&TcpKeepalive::new().with_time(ACCEPTED_KEEPALIVE))?;
    raw.bind(&addr.into())?;
    raw.listen(BACKLOG)?;
    TcpListener::from_std(raw.into())
}

impl Listener for TcpListener {
    fn next(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async {
            let (stream, from) = self.accept().await?;
            Ok((Box::new(stream) as Connection, from))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn host_probe_is_answered_although_nothing_accepts() {
        let listener = listen(([127, 0, 0, 1], 0).into(), false).expect("a free port");
        let addr = listener.local_addr().expect("a local address");
        probe_host(addr.ip(), addr).await.expect("the kernel answers");
    }

    #[cfg(all(target_os = "linux", not(chisme_portable)))]
    mod linux {
        use super::{SockRef, listen, probe_host};

        #[tokio::test]
        async fn host_probes_do_not_fill_the_accept_queue() {
            let listener = listen(([127, 0, 0, 1], 0).into(), false).expect("a free port");
            SockRef::from(&listener).listen(50).expect("shorten the queue");
            let addr = listener.local_addr().expect("a local address");
            for _ in 0..100 {
                probe_host(addr.ip(), addr).await.expect("the kernel answers");
            }
        }
    }
}
