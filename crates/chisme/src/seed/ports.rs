//! The default ports, and the rule for IPv6 addresses that may end with a port.

use std::net::Ipv6Addr;

use chisme_proto::{DEFAULT_PORT, PORT_SPAN};

/// The default port of the agent's `--http`.
pub const DEFAULT_HTTP_PORT: u16 = 4780;

/// The default port of the agent's `--dns`.
pub const DEFAULT_DNS_PORT: u16 = 8600;

/// Returns whether `text` can be read as an IPv6 address without brackets, followed by one of
/// chisme's ports, as in `fd00::7:4747`. Seeds and the agent's settings refuse such text.
///
/// Other numbers are part of the address: one in seven random addresses ends with only digits.
pub fn ends_with_own_port(text: &str) -> bool {
    let Some((address, last_group)) = text.rsplit_once(':') else { return false };
    if address.parse::<Ipv6Addr>().is_err() {
        return false;
    }
    match last_group.parse() {
        Ok(DEFAULT_HTTP_PORT | DEFAULT_DNS_PORT) => true,
        Ok(port) => (DEFAULT_PORT..DEFAULT_PORT + PORT_SPAN).contains(&port),
        Err(_) => false,
    }
}
