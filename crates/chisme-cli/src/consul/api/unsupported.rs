//! Recognizes unsupported parts of the Consul API. They get status 501 because clients treat 404 as
//! an empty result.

/// Groups of unsupported Consul endpoints, and the explanation to include in their error messages.
/// A group is identified by the path segment after `/v1/`.
const GROUPS: [(&[&str], &str); 5] = [
    (&["kv", "txn"], "chisme has no key-value store"),
    (&["session"], "chisme has no sessions or locks"),
    (&["acl"], "chisme has no ACLs"),
    (
        &["connect", "config", "discovery-chain", "peering", "peerings"],
        "chisme has no service mesh",
    ),
    (
        &[
            "agent",
            "catalog",
            "health",
            "status",
            "coordinate",
            "event",
            "operator",
            "query",
            "snapshot",
            "internal",
        ],
        "check the spelling. Look services up at /v1/health/service/NAME, and register them at /v1/agent/service/register; the Consul migration guide lists all paths",
    ),
];

/// Returns the error message for a path that matches no route, or `None` if the path is not part of
/// the Consul API.
pub(super) fn explain(path: &str) -> Option<String> {
    let group = path.strip_prefix("/v1/")?.split('/').next()?;
    let (_, why) = GROUPS.iter().find(|(groups, _)| groups.contains(&group))?;
    Some(format!("this part of the Consul API is not supported: {why}"))
}
