//! The one parser for the addresses in settings.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use chisme::internal::ends_with_own_port;

/// Parses an IP address or `localhost`, with an optional port.
pub(super) fn parse(text: &str, default_port: u16) -> Result<SocketAddr, String> {
    let text = text.trim();
    if let Ok(addr) = text.parse() {
        return Ok(addr);
    }
    if let Some((host, port)) = text.rsplit_once(':')
        && ends_with_own_port(text)
    {
        return Err(format!(
            "this may be [IPV6]:PORT or only an address: write [{host}]:{port} or [{text}]"
        ));
    }
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, default_port));
    }
    let (host, port) = split(text, default_port);
    if host.eq_ignore_ascii_case("localhost") {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    if let Ok(port) = text.trim_start_matches(':').parse::<u16>() {
        return Err(format!(
            "a port needs an address, such as localhost:{port}, or 0.0.0.0:{port} for all interfaces"
        ));
    }
    Err("expected IP:PORT, [IPV6]:PORT or localhost:PORT, where the port is optional and at most 65535".to_owned())
}

/// Splits off an optional `:PORT` suffix. IPv6 addresses and networks are left intact.
pub(super) fn split(text: &str, default_port: u16) -> (&str, u16) {
    let Some((host, port)) = text.rsplit_once(':') else { return (text, default_port) };
    match port.parse() {
        Ok(port) if !host.contains(':') => (host, port),
        _ => (text, default_port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_optional_and_localhost_is_an_address() {
        for (text, expected) in [
            ("10.0.0.53", "10.0.0.53:7"),
            ("10.0.0.53:9", "10.0.0.53:9"),
            ("[fd00::1]", "[fd00::1]:7"),
            ("::1", "[::1]:7"),
            ("localhost", "127.0.0.1:7"),
            ("LOCALHOST:9", "127.0.0.1:9"),
        ] {
            assert_eq!(parse(text, 7).expect(text).to_string(), expected);
        }
        for wrong in [
            "",
            "fd00::53:4747",
            "4780",
            ":4780",
            "localhost:70000",
            "http://localhost",
            "example.com",
        ] {
            assert!(parse(wrong, 7).is_err(), "{wrong}");
        }
    }

    #[test]
    fn settings_and_seeds_doubt_only_our_own_ports() {
        let mut doubted = Vec::new();
        for last_group in 0..10_000 {
            let text = format!("fd00::5054:ff:fe12:{last_group}");
            let parsed = parse(&text, 7);
            assert_eq!(parsed.is_ok(), text.parse::<chisme::internal::Seed>().is_ok(), "{text}");
            match parsed {
                Ok(addr) => assert_eq!(addr.to_string(), format!("[{text}]:7")),
                Err(_) => doubted.push(last_group),
            }
        }
        assert_eq!(doubted, Vec::from_iter((4747..=4762).chain([4780, 8600])));
    }
}
