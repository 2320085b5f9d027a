//! Opens a TCP listener and starts the thread that owns it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;

use crate::process::os;

/// The length of the kernel's accept queue.
const BACKLOG: u32 = 4096;

/// Limits the unsent data that the kernel buffers per connection. By default it buffers megabytes,
/// even if the client reads nothing.
const MAX_UNSENT_BYTES: u32 = 16 * 1024;

/// Closes the connection of a waiting client about a minute after its host has disappeared.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// Spawns a thread with its own tokio runtime, which runs until the process exits.
///
/// # Errors
///
/// Fails if the system is out of threads or file descriptors.
pub(crate) fn spawn_runtime(name: &str) -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

/// Opens a TCP listener on the current runtime.
pub(crate) fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    os::limit_unsent_bytes(&SockRef::from(&socket), MAX_UNSENT_BYTES);
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}
