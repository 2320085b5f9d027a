//! Lists listening TCP sockets through Linux's `sock_diag`, as `ss -ltn` does. Reading
//! `/proc/net/tcp` would walk through all connections of a busy server too.

use std::io;
use std::net::SocketAddr;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use netlink_sys::Socket;

type Message = NetlinkMessage<SockDiagMessage>;

/// Returns the addresses of the TCP sockets that listen in this network namespace.
pub(crate) fn listening_sockets() -> io::Result<Vec<SocketAddr>> {
    let socket = Socket::new(libc::NETLINK_SOCK_DIAG)?;
    // The kernel produces each part of its answer during our calls, so nothing needs to wait.
    socket.set_nonblocking(true)?;
    let mut found = Vec::new();
    for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
        let request = InetRequest {
            family,
            protocol: IPPROTO_TCP,
            extensions: ExtensionFlags::empty(),
            states: StateFlags::LISTEN,
            socket_id,
        };
        send(&socket, request)?;
        receive(&socket, &mut found)?;
    }
    Ok(found)
}

fn send(socket: &Socket, request: InetRequest) -> io::Result<()> {
    let mut message = Message::from(SockDiagMessage::InetRequest(request));
    message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0).map(drop)
}

/// Reads one answer to its end. It has several datagrams, each with several messages.
fn receive(socket: &Socket, found: &mut Vec<SocketAddr>) -> io::Result<()> {
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let message = Message::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get(message.header.length as usize..).unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => {
                    let id = response.header.socket_id;
                    found.push(SocketAddr::new(id.source_address.to_canonical(), id.source_port));
                }
                NetlinkPayload::Done(done) if done.code == 0 => return Ok(()),
                NetlinkPayload::Done(done) => return Err(io::Error::from_raw_os_error(-done.code)),
                NetlinkPayload::Error(error) => return Err(error.to_io()),
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}
