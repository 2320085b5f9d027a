//! Parses `--dns-domain`.

use std::fmt;

/// The longest domain in bytes. DNS allows names of 253 bytes, so each of ours fits before it.
const MAX_DOMAIN_BYTES: usize = 100;

/// The longest part of a name between two dots, in bytes (RFC 1035, section 2.3.4).
pub(crate) const MAX_LABEL_BYTES: usize = 63;

/// The domain to which all names belong: in lower case, without a dot at its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Domain(String);

impl Domain {
    /// Reads a domain. None if the text is not one, or if it is too long.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('.').unwrap_or(text);
        if text.len() > MAX_DOMAIN_BYTES || !text.split('.').all(is_label) {
            return None;
        }
        // Otherwise it could be an IPv4 address.
        let last = text.rsplit('.').next()?;
        if last.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(Self(text.to_ascii_lowercase()))
    }
}

impl Default for Domain {
    fn default() -> Self {
        Self("chisme.internal".to_owned())
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns whether a text can stand between two dots of a domain.
fn is_label(text: &str) -> bool {
    if text.is_empty() || text.len() > MAX_LABEL_BYTES {
        return false;
    }
    if text.starts_with('-') || text.ends_with('-') {
        return false;
    }
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_are_checked() {
        let long = format!("{}.x", "a".repeat(64));
        for text in ["", ".", "a..b", "two words", "-a.b", "10.0.0.1", "a/b", "é.com", &long] {
            assert_eq!(Domain::parse(text), None, "{text:?}");
        }
        for text in ["consul", "Consul.", "chisme.internal", "a_b.9x"] {
            let domain = Domain::parse(text).expect(text).to_string();
            assert_eq!(domain, text.trim_end_matches('.').to_ascii_lowercase());
        }
        assert_eq!(Domain::parse(&Domain::default().to_string()), Some(Domain::default()));
    }
}
