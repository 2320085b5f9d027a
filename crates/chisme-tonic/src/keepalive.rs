//! Lets TCP end a connection that has vanished, for example because a firewall has forgotten it.
//!
//! The instance stays up in that case, so membership does not help. HTTP/2 pings would, but a
//! paused server cannot answer them, and the gRPC servers for Go and Java by default close the
//! connection of a client that pings more often than every five minutes.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::Endpoint;

/// When TCP gives up on a silent connection.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// How long the server's kernel may be silent before the first probe.
    pub idle: Duration,
    /// The time between two probes that get no answer.
    pub interval: Duration,
    /// How many unanswered probes end the connection.
    pub probes: u32,
    /// How long data may go unacknowledged. TCP sends no probes meanwhile.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code))]
    pub user_timeout: Duration,
}

/// Ends a connection after 25 s of silence, or 25 s after a write that is not acknowledged.
pub const KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(10),
    interval: Duration::from_secs(5),
    probes: 3,
    user_timeout: Duration::from_secs(25),
};

/// Returns a connector like tonic's own, which has no setting for `TCP_USER_TIMEOUT`.
pub(crate) fn connector(endpoint: &Endpoint) -> HttpConnector {
    let mut connector = HttpConnector::new();
    // The endpoint adds TLS for `https`.
    connector.enforce_http(false);
    connector.set_nodelay(endpoint.get_tcp_nodelay());
    connector.set_keepalive(Some(KEEPALIVE.idle));
    connector.set_keepalive_interval(Some(KEEPALIVE.interval));
    connector.set_keepalive_retries(Some(KEEPALIVE.probes));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(KEEPALIVE.user_timeout));
    connector
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use socket2::SockRef;
    use tokio::net::TcpListener;
    use tower::ServiceExt;

    use super::*;

    /// The fault search replaces the connector, so its tests do not cover this.
    #[tokio::test]
    async fn real_socket_gives_up_after_25_s_of_silence() -> Result<(), tower::BoxError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr()?))?;
        let stream = connector(&endpoint).oneshot(endpoint.uri().clone()).await?;

        let socket = SockRef::from(stream.inner());
        assert!(socket.keepalive()? && socket.tcp_nodelay()?);
        let probing = socket.tcp_keepalive_interval()? * socket.tcp_keepalive_retries()?;
        assert_eq!(socket.tcp_keepalive_time()? + probing, Duration::from_secs(25));
        assert_eq!(socket.tcp_user_timeout()?, Some(Duration::from_secs(25)));
        Ok(())
    }
}
