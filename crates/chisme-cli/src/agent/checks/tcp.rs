//! Opens the TCP connection of a health check, and tells local errors of the agent from service failures.

use std::error::Error;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use chisme::in_background;
use rustix::io::Errno;
use tokio::net::TcpStream;

/// Returns whether the agent has no process, file, memory or port left. That says nothing of the service.
pub(super) fn is_resource_exhaustion(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let code = error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error);
        if let Some(code) = code {
            let code = Errno::from_raw_os_error(code);
            return [Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::ADDRNOTAVAIL]
                .contains(&code);
        }
        cause = error.source();
    }
    false
}

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Connects to `HOST:PORT`.
pub(super) async fn connect(server: String) -> io::Result<TcpStream> {
    let addrs = match server.parse::<SocketAddr>() {
        Ok(addr) => vec![addr],
        // tokio would panic if the system can start no thread.
        Err(_) => in_background(move || server.to_socket_addrs().map(Vec::from_iter)).await?,
    };
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    let mut is_first = true;
    for addr in addrs {
        match TcpStream::connect(addr).await {
            Ok(stream) => return Ok(stream),
            // If the agent cannot use one family, the error of the other one tells more.
            Err(error) if is_first || is_resource_exhaustion(&failure) => failure = error,
            Err(_) => {}
        }
        is_first = false;
    }
    Err(failure)
}
