//! How an agent tells other members that its node is in maintenance.
//!
//! The reason travels as a tag, which nodes of any version pass on. The API shows it as a field of
//! its own, because a tag that comes and goes would change the labels of Prometheus targets.

use std::collections::BTreeMap;

use chisme::Member;

/// The tag that a node has while it is in maintenance. Its value is the reason.
pub(crate) const TAG: &str = "chisme.maintenance";

/// Returns the reason, which may be empty, if the member is in maintenance.
pub(crate) fn reason(member: &Member) -> Option<&str> {
    member.tag(TAG)
}

/// Returns the member's tags without [`TAG`].
pub(crate) fn other_tags(member: &Member) -> BTreeMap<String, String> {
    let mut tags = member.tags().to_map();
    tags.remove(TAG);
    tags
}

/// Describes maintenance for people.
pub(crate) fn describe(reason: &str) -> String {
    if reason.is_empty() { "maintenance".to_owned() } else { format!("maintenance: {reason}") }
}
