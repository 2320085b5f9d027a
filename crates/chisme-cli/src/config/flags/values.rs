//! Parses flag values, with errors that state what is allowed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use chisme::internal::{
    DEFAULT_DNS_PORT, DEFAULT_HTTP_PORT, Detector, ParseSeedError, Record, RecordError, Seed,
};
use chisme::{IpNet, Service};
use chisme_terminal::UsageError;
use chisme_terminal::parse_duration;

use crate::config::dns_domain::Domain;
use crate::config::socket_address;

const NAME_SERVER_PORT: u16 = 53;

pub(super) fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

pub(super) fn http_address(text: &str) -> Result<SocketAddr, String> {
    socket_address::parse(text, DEFAULT_HTTP_PORT)
}

pub(super) fn dns_address(text: &str) -> Result<SocketAddr, String> {
    socket_address::parse(text, DEFAULT_DNS_PORT)
}

/// Parses `--dns-server`, rejecting port 0.
pub(super) fn name_server(text: &str) -> Result<SocketAddr, String> {
    let server = socket_address::parse(text, NAME_SERVER_PORT)?;
    if server.port() == 0 {
        return Err("expected a port above 0".to_owned());
    }
    Ok(server)
}

pub(super) fn network(text: &str) -> Result<IpNet, String> {
    let network = text.trim().parse();
    network.map_err(|_| "expected a network, such as 10.0.0.0/8 or fd00::/8".to_owned())
}

/// Parses a peer to connect to. Accepts the seed syntax, except for `none`.
pub(super) fn peer(text: &str) -> Result<Seed, String> {
    if text == "none" {
        return Err("\"none\" disables seeding and is not a peer".to_owned());
    }
    text.parse().map_err(|problem: ParseSeedError| problem.to_string())
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|_| "expected a duration, such as 72h or 30m".to_owned())
}

/// Parses a time limit. Zero means "no limit" in many tools, but here it would always be exceeded.
pub(super) fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout.is_zero() {
        return Err("a timeout of 0s would always expire: give a longer one, or omit it".to_owned());
    }
    Ok(timeout)
}

pub(super) fn down_after(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(time) if Detector::new(time, None).is_ok() => Ok(time),
        _ => Err("expected a duration from 500ms to 5m".to_owned()),
    }
}

/// Parses `--max-freeze`. `Settings::load` checks the range, which depends on `--down-after`.
pub(super) fn max_freeze(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|_| "expected a duration, such as 30s".to_owned())
}

/// Parses `--max-candidates`.
pub(super) fn max_candidates(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(1) => {
            Err("a majority of 1 cannot prevent two leaders, because each candidate is then a \
                      majority by itself: give the most candidates that can run at once, or use \
                      --allow-split-brain for a job that may run with a single one"
                .to_owned())
        }
        Ok(bound @ 2..=chisme::MAX_CANDIDATES) => Ok(bound),
        _ => Err(format!("expected a number from 2 to {}", chisme::MAX_CANDIDATES)),
    }
}

/// Parses the lease time of a job.
pub(super) fn lease(text: &str) -> Result<Duration, String> {
    let lease = parse_duration(text).ok().and_then(chisme::internal::LeaseTime::new);
    Ok(lease.ok_or("expected a duration from 1s to 60s")?.length())
}

/// The maximum value of `--dns-ttl`.
const MAX_DNS_TTL: Duration = Duration::from_hours(24);

/// Parses `--dns-domain`.
pub(super) fn domain(text: &str) -> Result<Domain, String> {
    let domain = Domain::parse(text);
    domain.ok_or_else(|| "expected a domain, such as chisme.internal or consul".to_owned())
}

/// Parses `--dns-ttl`, which must be a whole number of seconds.
pub(super) fn dns_ttl(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(time) if time.subsec_nanos() == 0 && time <= MAX_DNS_TTL => Ok(time),
        _ => Err("expected a duration in whole seconds up to one day, such as 5s".to_owned()),
    }
}

/// Parses `--forget-after`, which must be at least a minute.
pub(super) fn retention(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        time if time < Duration::from_secs(60) => Err("expected at least 1m".to_owned()),
        time => Ok(time),
    }
}

pub(super) fn count(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count) if count > 0 => Ok(count),
        _ => Err("expected a whole number above 0".to_owned()),
    }
}

/// Parses a range of protocol versions: `2` or `2-3`.
pub(super) fn versions(text: &str) -> Result<RangeInclusive<u8>, String> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (min.parse(), max.parse()) {
        (Ok(min), Ok(max)) if min <= max => Ok(min..=max),
        _ => Err("expected a version or a range, as in 2 or 2-3".to_owned()),
    }
}

/// Validates a service name.
pub(super) fn service_name(text: &str) -> Result<String, RecordError> {
    Record::default().with_service(Service::new(text, 0)).check()?;
    Ok(text.to_owned())
}

pub(super) fn service_id(text: &str) -> Result<String, RecordError> {
    Record::default().with_service(Service::new("service", 0).with_id(text)).check()?;
    Ok(text.to_owned())
}

/// Parses a service name and port, such as `billing:9002`.
pub(super) fn service_and_port(text: &str) -> Result<(String, u16), String> {
    let Some((name, port)) = text.split_once(':') else {
        return Err("expected a name and a port, as in billing:9002".to_owned());
    };
    let name = service_name(name).map_err(|problem| problem.to_string())?;
    match port.parse() {
        Ok(port) if port > 0 => Ok((name, port)),
        _ => Err(format!("{port:?} is not a port: expected a number from 1 to 65535")),
    }
}

/// Parses a `KEY=VALUE` tag or metadata entry.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not a key-value pair: expected KEY=VALUE, as in zone=eu-1")),
    }
}

/// Parses one entry of the agent's `--tag`.
pub(crate) fn listed_pair(text: &str) -> Result<(String, String), String> {
    pair(text).map_err(|problem| {
        format!(
            "{problem}. Commas separate tags, so set a value with a comma under [tags] in --config"
        )
    })
}

/// Returns a warning if a tag's value seems to contain further tags.
pub(crate) fn joined_tags(key: &str, value: &str) -> Option<String> {
    let (_, rest) = value.split_once([',', ' ', ';'])?;
    rest.contains('=').then(|| format!("{key} is one tag, with the value {value:?}"))
}

/// Collects `KEY=VALUE` pairs into a map, rejecting duplicate keys.
pub(crate) fn unique(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, UsageError> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.contains_key(&key) {
            return Err(UsageError::new(format!(
                "the key {key:?} is given twice: keep one KEY=VALUE"
            )));
        }
        map.insert(key, value);
    }
    Ok(map)
}

pub(super) fn tag_key(text: &str) -> Result<String, String> {
    let key = text.trim();
    if key.is_empty() || key.contains('=') {
        return Err("expected the key of a tag without a value, such as zone".to_owned());
    }
    Ok(key.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ends_at_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(pair("d="), Ok(("d".to_owned(), String::new())));
        for wrong in ["zone", "=x", ""] {
            assert!(pair(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn parses_single_version_or_range() {
        assert_eq!(versions("2"), Ok(2..=2));
        assert_eq!(versions("2-3"), Ok(2..=3));
        for wrong in ["3-2", "x", "300", ""] {
            assert!(versions(wrong).is_err(), "{wrong}");
        }
    }
}
