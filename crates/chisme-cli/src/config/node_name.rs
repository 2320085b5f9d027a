//! Parses the node name given by the user.

use chisme::NodeName;

/// Parses `--sname`. A bare `node1` becomes `node1@HOST`, where `HOST` is this machine's short host
/// name. `node1@host` is used as is.
pub(crate) fn short(text: &str) -> Result<NodeName, String> {
    if text.is_empty() {
        return Err("\"\" is not a name: expected node1 or node1@host".to_owned());
    }
    if text.contains('@') {
        return NodeName::parse(text).map_err(|problem| problem.to_string());
    }
    with_host(text, &host_name()?)
}

/// Appends `@host` to `text` and parses the result. Unless the host is at fault, the error quotes
/// only `text`, since that is what the user typed.
fn with_host(text: &str, host: &str) -> Result<NodeName, String> {
    let full = format!("{text}@{host}");
    let problem = match NodeName::parse(&full) {
        Ok(name) => return Ok(name),
        Err(problem) => problem.to_string(),
    };
    if NodeName::parse(&format!("node@{host}")).is_err() {
        return Err(problem);
    }
    Err(problem.replace(&format!("{full:?}"), &format!("{text:?}")))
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
        assert!(!name.host().contains('.'));
        assert!(!name.host().is_empty());
        assert_eq!(short("node1@db").expect("valid").as_str(), "node1@db");
    }

    #[test]
    fn a_bad_name_is_quoted() {
        for bad in ["no de", "node\u{e9}", "a@b@c", ""] {
            let error = short(bad).expect_err(bad);
            assert!(error.starts_with(&format!("{bad:?} ")), "{error}");
        }
        let long_text = "n".repeat(300);
        assert!(short(&long_text).expect_err("too long").contains("255"));
    }
}
