//! Matches services by tag, for both DNS and the Consul API.

use chisme::Service;

/// Metadata with this prefix is also exposed as `key=value` tags, because Traefik reads its
/// configuration from tags.
const TRAEFIK_PREFIX: &str = "traefik.";

/// Returns the tags of a service, as the Consul API lists them.
pub(crate) fn tags(service: &Service) -> Vec<String> {
    let mut tags = service.tags().to_vec();
    for (key, value) in service.metadata() {
        if key.starts_with(TRAEFIK_PREFIX) {
            tags.push(format!("{key}={value}"));
        }
    }
    tags
}

/// Returns whether `tag` matches one of the service's tags or its version, ignoring case.
pub(crate) fn has_tag(service: &Service, tag: &str) -> bool {
    if service.version().is_some_and(|version| is_version(version, tag)) {
        return true;
    }
    // Tags derived from metadata have the form `key=value`, so build them only if `tag` contains
    // `=`.
    let tags = if tag.contains('=') { &tags(service) } else { service.tags() };
    tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
}

/// Returns whether `tag` matches `version`. For example, `v2` and `2` both match versions 2 and
/// 2.3.
fn is_version(version: &str, tag: &str) -> bool {
    let version = without_v(version);
    let tag = without_v(tag);
    if tag.is_empty() {
        return false;
    }
    let Some((start, rest)) = version.split_at_checked(tag.len()) else { return false };
    start.eq_ignore_ascii_case(tag) && (rest.is_empty() || rest.starts_with('.'))
}

fn without_v(version: &str) -> &str {
    match version.strip_prefix(['v', 'V']) {
        Some(number) if number.starts_with(|digit: char| digit.is_ascii_digit()) => number,
        _ => version,
    }
}
