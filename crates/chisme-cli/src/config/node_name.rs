//! Parses the node name given by the user.

use chisme::{NameKind, NodeName};
use chisme_proto::NameError;

/// Parses `--sname`. A bare `node1` becomes `node1@HOST`, where `HOST` is this machine's short host
/// name. `node1@host` is used as is.
pub(crate) fn short(text: &str) -> Result<NodeName, String> {
    if text.is_empty() {
        return Err("\"\" is not a name: expected node1 or node1@host".to_owned());
    }
    let name =
        if text.contains('@') { NodeName::parse(text) } else { with_host(text, &host_name()?) };
    let name = name.map_err(|problem| problem.to_string())?;
    match name.kind() {
        NameKind::Short => Ok(name),
        NameKind::Long => Err(format!(
            "{text:?} is a long name (its host has a dot); use --name, or a host without a dot"
        )),
    }
}

/// Parses the value of `--name`, which must be `name@host` with a dot in the host.
pub(crate) fn long(text: &str) -> Result<NodeName, String> {
    let name = NodeName::parse(text).map_err(|problem| problem.to_string())?;
    match name.kind() {
        NameKind::Long => Ok(name),
        NameKind::Short => Err(format!(
            "{text:?} is a short name (its host has no dot); use --sname, or a fully qualified host as in \
             {}@{}.example.com",
            name.local(),
            name.host()
        )),
    }
}

/// Appends `@host` to `text` and parses the result. If `text` contains an invalid character, the
/// error quotes only `text`, since that is what the user typed.
fn with_host(text: &str, host: &str) -> Result<NodeName, NameError> {
    NodeName::parse(&format!("{text}@{host}")).map_err(|problem| match problem {
        NameError::Character { character, .. } if text.contains(character) => {
            NameError::Character { name: text.to_owned(), character }
        }
        other => other,
    })
}

/// Returns this machine's host name, up to the first dot.
fn host_name() -> Result<String, String> {
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy();
    match host.split('.').next() {
        Some(host) if !host.is_empty() => Ok(host.to_owned()),
        _ => Err("this host has no name; use name@host".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_name_gets_first_host_label() {
        let name = short("node1").expect("valid");
        assert_eq!(name.local(), "node1");
        assert_eq!(name.kind(), NameKind::Short);
        assert!(!name.host().is_empty());
        assert_eq!(short("node1@db").expect("valid").as_str(), "node1@db");
    }

    #[test]
    fn wrong_kind_of_name_suggests_other_flag() {
        let error = short("node1@a.example").expect_err("long");
        assert!(error.contains("\"node1@a.example\"") && error.contains("--name"), "{error}");
        let error = long("node1@a").expect_err("short");
        assert!(error.contains("--sname"), "{error}");
        assert_eq!(long("n@a.b").expect("valid").as_str(), "n@a.b");
    }

    #[test]
    fn a_bad_name_is_quoted() {
        for bad in ["no de", "node\u{e9}", "a@b@c", ""] {
            let error = short(bad).expect_err(bad);
            assert!(error.starts_with(&format!("{bad:?} ")), "{error}");
        }
        let long_text = "n".repeat(300);
        assert!(short(&long_text).expect_err("too long").contains("255"));
        assert!(long("node1").expect_err("no host").contains("name@host"));
    }
}
