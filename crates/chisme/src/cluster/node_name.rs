//! Completes a short node name with the host's name.

use std::net::Ipv4Addr;

use chisme_proto::NodeName;

use crate::platform::Platform;

/// Parses `name@host`, or a bare `name`, which gets the host's name up to its first dot.
pub(crate) fn parse(text: &str, platform: &dyn Platform) -> Result<NodeName, String> {
    if text.is_empty() {
        return Err("\"\" is not a name: expected node1 or node1@host".to_owned());
    }
    if text.contains('@') {
        return NodeName::parse(text).map_err(|problem| problem.to_string());
    }
    with_host(text, &platform.host_name())
}

/// Unless the host is at fault, the error quotes only `text`, since that is what the user typed.
fn with_host(text: &str, host_name: &str) -> Result<NodeName, String> {
    // The first number of an address would be the same on all hosts.
    let is_address = host_name.parse::<Ipv4Addr>().is_ok();
    let host = if is_address { host_name } else { host_name.split('.').next().unwrap_or_default() };
    if NodeName::parse(&format!("node@{host}")).is_err() {
        return Err(format!(
            "this host's name {host_name:?} cannot be part of a node name: use {text}@HOST"
        ));
    }
    let full = format!("{text}@{host}");
    NodeName::parse(&full)
        .map_err(|problem| problem.to_string().replace(&format!("{full:?}"), &format!("{text:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_name_gets_the_first_label_of_the_host_name() {
        assert_eq!(with_host("node1", "db.example.com").expect("valid").as_str(), "node1@db");
        assert_eq!(with_host("node1", "10.0.0.7").expect("valid").as_str(), "node1@10.0.0.7");
    }

    #[test]
    fn unusable_host_name_asks_for_a_full_name() {
        for host in ["", "(none)"] {
            assert!(with_host("node1", host).expect_err(host).ends_with("use node1@HOST"));
        }
    }

    #[test]
    fn bad_name_is_quoted() {
        let platform = crate::platform::current();
        for bad in ["no de", "node\u{e9}", "a@b@c", ""] {
            let error = parse(bad, &*platform).expect_err(bad);
            assert!(error.starts_with(&format!("{bad:?} ")), "{error}");
        }
        assert!(parse(&"n".repeat(300), &*platform).expect_err("too long").contains("255"));
    }
}
