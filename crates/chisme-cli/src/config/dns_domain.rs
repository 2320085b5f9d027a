//! Parses `--dns-domain`.

use std::fmt;

/// The maximum domain length. Leaves room for our own labels within the 253-byte DNS name limit.
const MAX_DOMAIN_BYTES: usize = 100;

/// The maximum length of a DNS label (RFC 1035, section 2.3.4).
pub(crate) const MAX_LABEL_BYTES: usize = 63;

/// The domain that the DNS server answers for, in lowercase and without a trailing dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Domain(String);

impl Domain {
    /// Parses a domain. Returns `None` if it is invalid or too long.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim_suffix('.');
        if text.len() > MAX_DOMAIN_BYTES || !text.split('.').all(is_label) {
            return None;
        }
        // Reject an all-numeric last label because the domain could be mistaken for an IPv4
        // address.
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

/// Returns whether `text` is a valid DNS label.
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
