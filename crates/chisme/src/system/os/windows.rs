//! The Windows counterparts of the items in `unix`.

use std::future::pending;
use std::io::{self, ErrorKind};

use socket2::Socket;
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

/// The error that a connected UDP socket returns after an ICMP "port unreachable".
pub(crate) const PORT_UNREACHABLE: ErrorKind = ErrorKind::ConnectionReset;

const WSAEMFILE: i32 = 10_024;

/// The received datagram was too large for the buffer.
const WSAEMSGSIZE: i32 = 10_040;

const WSAEOPNOTSUPP: i32 = 10_045;

/// A router has reported that the TTL of an earlier datagram expired.
const WSAENETRESET: i32 = 10_052;

/// Returns whether a receive error affects only one datagram or peer, leaving the socket usable.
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

/// Returns whether the process has reached its limit on open sockets.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEMFILE)
}

/// Returns whether a quinn-udp setup error only means that ancillary data is unavailable. This
/// happens under Wine, which rejects a query that quinn-udp makes on IPv4 sockets.
pub(crate) fn lacks_ancillary_data(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEOPNOTSUPP)
}

/// Does nothing because Windows allows rebinding by default. Setting `SO_REUSEADDR` on Windows
/// would let two processes listen on the same port.
pub(crate) fn allow_rebinding(_listener: &Socket) -> io::Result<()> {
    Ok(())
}

/// Returns the time since the first call. On Windows, `Instant` includes time spent suspended.
pub fn uptime() -> std::time::Duration {
    static START: std::sync::LazyLock<std::time::Instant> =
        std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed()
}

pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Returns the search list and the name servers of all connected adapters, in resolv.conf(5)
/// format.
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

#[cfg(feature = "dns")]
pub(crate) fn hosts_path() -> std::path::PathBuf {
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    std::path::Path::new(&root).join(r"System32\drivers\etc\hosts")
}

/// Returns whether `server` is one of the placeholders `fec0:0:0:ffff::1` to `::3`, which Windows
/// lists for an adapter without an IPv6 name server. These site-local addresses are deprecated (RFC
/// 3879).
#[cfg(feature = "dns")]
fn is_placeholder(server: &std::net::IpAddr) -> bool {
    matches!(server, std::net::IpAddr::V6(ip) if ip.segments()[..4] == [0xfec0, 0, 0, 0xffff])
}

/// Installs handlers for Ctrl-C, Ctrl-Break, console close and system shutdown. The future
/// completes when any of these events occurs.
pub(crate) fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    let handlers = (ctrl_c(), ctrl_break(), ctrl_close(), ctrl_shutdown());
    async {
        let (Ok(mut interrupt), Ok(mut pause), Ok(mut close), Ok(mut shutdown)) = handlers else {
            // A handler could not be installed, so rely on the default action, which terminates the
            // process.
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
