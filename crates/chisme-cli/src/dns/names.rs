//! The DNS names of the domain, the services and the members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use chisme::NodeName;

use crate::config::dns_domain::MAX_LABEL_BYTES;

/// The longest name of a service or member in bytes, without the domain.
const MAX_NAME_BYTES: usize = 140;

/// Returns what a member is called before `node.DOMAIN`.
pub(super) fn of_member(name: &NodeName) -> String {
    of(&name.as_str().replacen('@', ".", 1))
}

/// Returns a member's node name in the Consul API: a host name that resolves below `node.DOMAIN`.
pub(crate) fn host_name(name: &NodeName) -> String {
    let with_hyphens = of_member(name).replace('_', "-");
    let labels: Vec<&str> = with_hyphens.split('.').map(|label| label.trim_matches('-')).collect();
    of(&labels.join("."))
}

/// Returns whether a client of the Consul API means this member. `name@host` works too.
pub(crate) fn is_host_name_of(text: &str, name: &NodeName) -> bool {
    text == name.as_str() || text.eq_ignore_ascii_case(&host_name(name))
}

/// Returns what an address is called before `addr.DOMAIN`: its bytes in hexadecimal digits, as in Consul.
pub(super) fn of_ip(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

/// The reverse of [`of_ip`].
pub(super) fn to_ip(name: &str) -> Option<IpAddr> {
    match name.len() {
        8 => u32::from_str_radix(name, 16).ok().map(|bits| IpAddr::V4(bits.into())),
        32 => u128::from_str_radix(name, 16).ok().map(|bits| IpAddr::V6(bits.into())),
        _ => None,
    }
}

/// Returns a name that DNS can have: in lower case, with a hyphen for each character that the names of hosts do not have.
/// Parts that are too long are cut, and empty ones are left out.
pub(super) fn of(text: &str) -> String {
    let mut name = String::new();
    for part in text.split('.') {
        if part.is_empty() {
            continue;
        }
        if name.len() + part.len().min(MAX_LABEL_BYTES) >= MAX_NAME_BYTES {
            break;
        }
        if !name.is_empty() {
            name.push('.');
        }
        for character in part.chars().take(MAX_LABEL_BYTES) {
            let is_allowed = character.is_ascii_alphanumeric() || matches!(character, '-' | '_');
            name.push(if is_allowed { character.to_ascii_lowercase() } else { '-' });
        }
    }
    if name.is_empty() {
        // The text has dots only.
        name.push('-');
    }
    name
}

/// Returns the services by their names in DNS. The names must be in alphabetical order and
/// in lower case. If several are the same in DNS, it has only one of these services: that which is
/// called so everywhere, or else the first one.
pub(super) fn of_services<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<String, &'a str> {
    let mut services = BTreeMap::new();
    for name in names {
        let in_dns = of(name);
        let is_exact = in_dns == name;
        let known = services.entry(in_dns).or_insert(name);
        if is_exact {
            *known = name;
        }
    }
    services
}

/// Returns a line for each service that has another name in DNS, or none.
pub(crate) fn notes<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let names: BTreeSet<String> = names.map(str::to_ascii_lowercase).collect();
    let services = of_services(names.iter().map(String::as_str));
    let mut notes = Vec::new();
    for name in &names {
        let in_dns = of(name);
        let owner = services[&in_dns];
        if owner != name {
            notes.push(format!("{name} is not in DNS, because {owner} has the same DNS name."));
        } else if in_dns != *name {
            notes.push(format!("{name} is {in_dns} in DNS."));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_can_be_said_in_dns() {
        let long = "x".repeat(128);
        for (name, in_dns) in [
            ("billing", "billing"),
            ("Shop.Billing", "shop.billing"),
            ("shop/billing", "shop-billing"),
            ("a..b.", "a.b"),
            ("..", "-"),
            (&long, &long[..63]),
        ] {
            assert_eq!(of(name), in_dns);
        }
        let longest: NodeName = format!("{}@b", "ab.".repeat(84)).parse().expect("a name");
        assert!(of_member(&longest).len() <= MAX_NAME_BYTES);
    }

    #[test]
    fn services_with_other_names_in_dns_are_noted() {
        let names = ["Mail", "a/b", "billing", "c-d", "c/d", "mail", "x/y", "x_y", "x/Y"];
        assert_eq!(
            notes(names.into_iter()),
            [
                "a/b is a-b in DNS.",
                "c/d is not in DNS, because c-d has the same DNS name.",
                "x/y is x-y in DNS.",
            ]
        );
    }
}
