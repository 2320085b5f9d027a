//! Parses seed strings.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use chisme_proto::{DEFAULT_PORT, NodeName};

use super::ports::ends_with_own_port;

/// The maximum length of a seed in bytes. This is enough for a node name and a port.
const MAX_LEN: usize = 270;

/// An address or DNS name through which a node joins a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    text: String,
    pub(super) kind: SeedKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SeedKind {
    Address(SocketAddr),
    Host { host: String, port: u16 },
    Service { name: String, port: Option<u16> },
    Node { name: NodeName, port: Option<u16> },
}

/// An error from parsing a seed. The message quotes the input and lists the allowed formats.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a seed: {why}; expected ip:port, [ipv6]:port, host[:port], _service._proto.domain[:port], \
     dns+name[:port], dnssrv+name[:port] or name@host[:port]"
)]
pub struct ParseSeedError {
    text: String,
    pub(super) why: &'static str,
}

impl FromStr for Seed {
    type Err = ParseSeedError;

    fn from_str(text: &str) -> Result<Self, ParseSeedError> {
        let kind = parse(text)
            .map_err(|why| ParseSeedError { text: text.chars().take(MAX_LEN).collect(), why })?;
        Ok(Self { text: text.to_owned(), kind })
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn parse(text: &str) -> Result<SeedKind, &'static str> {
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.len() > MAX_LEN {
        return Err("it is too long");
    }
    if let Some(name) = text.strip_prefix("dnssrv+") {
        return service(name);
    }
    if let Some(host) = text.strip_prefix("dns+") {
        return host_and_port(host);
    }
    if text.contains('@') {
        return node(text);
    }
    if let Some(address) = address(text)? {
        return Ok(SeedKind::Address(address));
    }
    if text.starts_with('_') {
        let protocol = text.split('.').nth(1);
        if !protocol.is_some_and(|label| label.starts_with('_')) {
            return Err("a name that starts with '_' must look like _service._proto.domain");
        }
        return service(text);
    }
    host_and_port(text)
}

/// Parses an IP address with an optional port. Returns `Ok(None)` if `text` is not an IP address.
fn address(text: &str) -> Result<Option<SocketAddr>, &'static str> {
    let address = if let Ok(address) = text.parse::<SocketAddr>() {
        address
    } else if let Ok(ip) = text.parse::<IpAddr>() {
        if ends_with_own_port(text) {
            return Err("an IPv6 address that ends with a port of chisme needs brackets, as in \
                 [fd00::7]:4747 or [fd00::7:4747]");
        }
        SocketAddr::new(ip, DEFAULT_PORT)
    } else if let Some(inner) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let ip: Ipv6Addr = inner.parse().map_err(|_| "there is no IPv6 address in the brackets")?;
        SocketAddr::new(ip.into(), DEFAULT_PORT)
    } else {
        return Ok(None);
    };
    if address.port() == 0 {
        return Err("port 0 cannot be contacted");
    }
    Ok(Some(address))
}

fn host_and_port(text: &str) -> Result<SeedKind, &'static str> {
    let (host, port) = split_port(text)?;
    let port = port.unwrap_or(DEFAULT_PORT);
    match host.parse::<IpAddr>() {
        Ok(ip) => Ok(SeedKind::Address(SocketAddr::new(ip, port))),
        Err(_) => Ok(SeedKind::Host { host: host_name(host)?, port }),
    }
}

fn service(text: &str) -> Result<SeedKind, &'static str> {
    let (name, port) = split_port(text)?;
    Ok(SeedKind::Service { name: host_name(name)?, port })
}

fn node(text: &str) -> Result<SeedKind, &'static str> {
    let (local, host) = text.split_once('@').unwrap_or_default();
    let (host, port) = match address(host)? {
        Some(SocketAddr::V6(addr)) => match host.split_once("]:") {
            Some((ip, _)) => (ip.trim_start_matches('['), Some(addr.port())),
            None => (host.trim_matches(['[', ']']), None),
        },
        _ => split_port(host)?,
    };
    let name = NodeName::parse(&format!("{local}@{host}"))
        .map_err(|_| "the part before the port is not name@host")?;
    Ok(SeedKind::Node { name, port })
}

fn split_port(text: &str) -> Result<(&str, Option<u16>), &'static str> {
    let Some((host, port)) = text.rsplit_once(':') else { return Ok((text, None)) };
    match port.parse::<u16>() {
        Ok(port) if port > 0 => Ok((host, Some(port))),
        _ => Err("the port must be a number from 1 to 65535"),
    }
}

fn host_name(text: &str) -> Result<String, &'static str> {
    const WRONG_LENGTH: &str = "a host name consists of labels of 1 to 63 characters, 253 in all";
    if text.len() > 253 {
        return Err(WRONG_LENGTH);
    }
    for label in text.trim_suffix('.').split('.') {
        if label.is_empty() || label.len() > 63 {
            return Err(WRONG_LENGTH);
        }
    }
    for character in text.chars() {
        if !character.is_ascii_alphanumeric() && !matches!(character, '-' | '_' | '.') {
            return Err("a host name allows only letters, digits, '-', '_' and '.'");
        }
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(text: &str) -> SeedKind {
        text.parse::<Seed>().expect(text).kind
    }

    #[test]
    fn every_format_is_parsed() {
        let address = |text: &str| SeedKind::Address(text.parse().expect("an address"));
        let host = |host: &str, port| SeedKind::Host { host: host.into(), port };
        let service = |name: &str, port| SeedKind::Service { name: name.into(), port };
        let node = |name: &str, port| SeedKind::Node {
            name: NodeName::parse(name).expect("a name"),
            port,
        };
        assert_eq!(kind("10.0.0.7:80"), address("10.0.0.7:80"));
        assert_eq!(kind("10.0.0.7"), address("10.0.0.7:4747"));
        assert_eq!(kind("[fd00::7]:80"), address("[fd00::7]:80"));
        assert_eq!(kind("fd00::7"), address("[fd00::7]:4747"));
        assert_eq!(kind("[fd00::7]"), address("[fd00::7]:4747"));
        assert_eq!(kind("dns+10.0.0.7:80"), address("10.0.0.7:80"));
        assert_eq!(kind("svc.default"), host("svc.default", 4747));
        assert_eq!(kind("svc.default.:80"), host("svc.default.", 80));
        assert_eq!(kind("dns+_odd.name:80"), host("_odd.name", 80));
        assert_eq!(kind("_malla._tcp.x.org"), service("_malla._tcp.x.org", None));
        assert_eq!(kind("_http._tcp.x.org:80"), service("_http._tcp.x.org", Some(80)));
        assert_eq!(kind("dnssrv+x.org"), service("x.org", None));
        assert_eq!(kind("dnssrv+x.org:80"), service("x.org", Some(80)));
        assert_eq!(kind("n1@fd00::7"), node("n1@fd00::7", None));
        assert_eq!(kind("n1@[fd00::7]"), node("n1@fd00::7", None));
        assert_eq!(kind("n1@[fd00::7]:80"), node("n1@fd00::7", Some(80)));
        assert_eq!(kind("n1@host"), node("n1@host", None));
        assert_eq!(kind("n1@10.0.0.7:80"), node("n1@10.0.0.7", Some(80)));
    }

    #[test]
    fn ipv6_address_with_port_needs_brackets() {
        let error = "fd00::7:4747".parse::<Seed>().expect_err("ambiguous").to_string();
        assert!(error.contains("[fd00::7]:4747"), "{error}");
        assert_eq!(kind("[fd00::7:4747]"), kind("[fd00::7:4747]:4747"));
        assert_eq!(kind("fd00::7:3456"), kind("[fd00::7:3456]:4747"));
        assert_eq!(kind("fd00:1:2:3:4:5:6:4747"), kind("[fd00:1:2:3:4:5:6:4747]:4747"));
    }

    #[test]
    fn parse_error_quotes_the_invalid_seed() {
        let long = "x".repeat(300);
        for bad in [
            "",
            " ",
            "a b",
            "host:",
            "host:0",
            "host:99999",
            "host:x",
            "[fd00::7",
            "[host]:1",
            "1.2.3.4:0",
            "_http.example",
            "a@b@c",
            "@host",
            "n1@",
            "a..b",
            "dns+",
            "dnssrv+",
            "dnssrv+x.org:0",
            "ä",
            "http://host",
            &long,
        ] {
            let error = bad.parse::<Seed>().expect_err(bad).to_string();
            let start: String = bad.chars().take(MAX_LEN).collect();
            assert!(error.contains(&format!("{start:?}")), "{error}");
            assert!(error.contains("name@host"), "{error}");
        }
    }
}
