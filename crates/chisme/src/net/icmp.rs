//! Probes a member's host through ICMP errors. The kernel responds even if every process on the
//! host is frozen.
//!
//! The kernel answers a datagram to a closed port with an ICMP "port unreachable". A router may
//! send the same error for a dead host, so only an error from the member's own address counts.

use std::io;
use std::net::{IpAddr, SocketAddr};

use chisme_proto::KERNEL_PORT;
use tokio::net::UdpSocket;

use crate::net::udp::is_refused;
use crate::system::os::IcmpErrors;

/// Returns whether a member's host responds within a second. Always false on platforms that do not
/// report the sender of an ICMP error.
pub(crate) async fn host_responds(from: IpAddr, member: SocketAddr) -> bool {
    probe(from, member).await.unwrap_or(false)
}

async fn probe(from: IpAddr, mut member: SocketAddr) -> io::Result<bool> {
    member.set_port(KERNEL_PORT);
    let socket = UdpSocket::bind(SocketAddr::new(from, 0)).await?;
    // Enable error reporting before sending, because the ICMP error may arrive before `send`
    // returns.
    let errors = IcmpErrors::enable(&socket)?;
    socket.connect(member).await?;
    socket.send(&[]).await?;
    if !is_refused(&socket).await {
        return Ok(false);
    }
    Ok(errors.next_sender()? == Some(member.ip()))
}

/// The case of a router that answers for a dead host is covered by
/// `tests/e2e/networks/firewalls.rs`.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod linux {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[tokio::test]
    async fn local_kernel_answers_host_probes() {
        let any = Ipv4Addr::UNSPECIFIED.into();
        assert!(host_responds(any, SocketAddr::from(([127, 0, 0, 1], 4747))).await);
        assert!(
            host_responds([127, 0, 0, 1].into(), SocketAddr::from(([127, 0, 0, 2], 4747))).await
        );
    }

    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn local_kernel_answers_host_probes_over_ipv6() {
        let any = Ipv6Addr::UNSPECIFIED.into();
        assert!(host_responds(any, SocketAddr::from((Ipv6Addr::LOCALHOST, 4747))).await);
    }

    #[tokio::test]
    async fn udp_reply_does_not_count_as_host_response() {
        let host = IpAddr::from([127, 0, 0, 46]);
        let process = UdpSocket::bind((host, KERNEL_PORT)).await.expect("the port is free");
        let answers = tokio::spawn(host_responds(host, SocketAddr::new(host, 4747)));
        let (_, prober) = process.recv_from(&mut [0]).await.expect("a probe");
        process.send_to(&[], prober).await.expect("send the datagram");
        assert!(!answers.await.expect("no panic"));
    }
}
