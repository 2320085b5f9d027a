//! The Windows counterparts of the items in `unix`.

use std::future::pending;
use std::io::{self, ErrorKind};

use socket2::Socket;
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

/// The error of a connected UDP socket after an ICMP "port unreachable".
pub(crate) const PORT_UNREACHABLE: ErrorKind = ErrorKind::ConnectionReset;

/// The datagram was longer than the buffer, and is gone.
const WSAEMSGSIZE: i32 = 10_040;

const WSAEOPNOTSUPP: i32 = 10_045;

/// A router has reported that the TTL of an earlier datagram expired.
const WSAENETRESET: i32 = 10_052;

/// Returns whether a receive error concerns one datagram or peer, so that the socket can be read again.
pub(crate) fn concerns_one_datagram(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, ConnectionReset, HostUnreachable, NetworkUnreachable};
    if matches!(error.raw_os_error(), Some(WSAEMSGSIZE | WSAENETRESET)) {
        return true;
    }
    matches!(
        error.kind(),
        ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable
    )
}

/// Returns whether this error of quinn-udp's socket setup leaves a socket that works without ancillary data. Wine refuses
/// a query that quinn-udp makes of IPv4 sockets.
pub(crate) fn lacks_ancillary_data(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEOPNOTSUPP)
}

/// Windows allows rebinding by default. Its `SO_REUSEADDR` would let two processes listen on one port.
pub(crate) fn allow_rebinding(_listener: &Socket) -> io::Result<()> {
    Ok(())
}

/// Returns the time since the first call. On Windows, `Instant` includes a suspend.
pub fn uptime() -> std::time::Duration {
    static START: std::sync::LazyLock<std::time::Instant> =
        std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed()
}

pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Returns the name servers of all connected adapters and the search list, in the format of resolv.conf(5).
#[cfg(feature = "dns")]
pub(crate) fn resolv_conf() -> Vec<u8> {
    use ipconfig::computer::{get_domain, get_search_list};

    let mut text = String::new();
    for adapter in ipconfig::get_adapters().unwrap_or_default() {
        if adapter.oper_status() != ipconfig::OperStatus::IfOperStatusUp {
            continue;
        }
        for server in adapter.dns_servers() {
            if !is_placeholder(server) {
                text += &format!("nameserver {server}\n");
            }
        }
    }
    let mut domains = get_search_list().unwrap_or_default();
    domains.extend(get_domain().unwrap_or_default());
    text += &format!("search {}\n", domains.join(" "));
    text.into_bytes()
}

/// Windows lists `fec0:0:0:ffff::1` to `::3` for an adapter without an IPv6 name server. Nothing answers there (RFC 3879).
#[cfg(feature = "dns")]
fn is_placeholder(server: &std::net::IpAddr) -> bool {
    matches!(server, std::net::IpAddr::V6(ip) if ip.segments()[..4] == [0xfec0, 0, 0, 0xffff])
}

/// Installs handlers for Ctrl-C, Ctrl-Break, a closed console and a system shutdown. The future completes on the first of them.
pub(crate) fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    let handlers = (ctrl_c(), ctrl_break(), ctrl_close(), ctrl_shutdown());
    async {
        let (Ok(mut interrupt), Ok(mut pause), Ok(mut close), Ok(mut shutdown)) = handlers else {
            // Without a handler, the event ends the process by itself.
            return pending().await;
        };
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = pause.recv() => {}
            _ = close.recv() => {}
            _ = shutdown.recv() => {}
        }
    }
}
