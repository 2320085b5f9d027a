//! The ways in which commands and requests can name a member, and messages list several.

/// The maximum number of names in one message.
const MAX_NAMES: usize = 10;

/// How a text names the member `web@db-1.example.com`, from the most to the least specific.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Spelling {
    /// `web@db-1.example.com`
    Full,
    /// `web.db-1.example.com`, as in DNS and the Consul API
    Dotted,
    /// `web`, or `web@db-1`
    Short,
    /// `db-1.example.com`, or `db-1`
    Host,
}

/// Returns the members that `text` names most specifically. `full_name` returns `name@host`.
pub(crate) fn find<'a, M>(
    text: &str,
    members: impl IntoIterator<Item = &'a M>,
    full_name: impl Fn(&M) -> &str,
) -> Vec<&'a M> {
    let mut best = Spelling::Host;
    let mut found = Vec::new();
    for member in members {
        let Some(spelling) = spelling(text, full_name(member)) else { continue };
        if spelling < best {
            best = spelling;
            found.clear();
        }
        if spelling == best {
            found.push(member);
        }
    }
    found
}

/// Lists members in a message.
pub(crate) fn names(names: &[String]) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let shown = names[..names.len() - more].join(" ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

fn spelling(text: &str, full_name: &str) -> Option<Spelling> {
    if text == full_name {
        return Some(Spelling::Full);
    }
    if text.chars().map(as_in_dns).eq(full_name.chars().map(as_in_dns)) && !text.contains('@') {
        return Some(Spelling::Dotted);
    }
    let (name, host) = full_name.split_once('@')?;
    let short_host = host.split('.').next()?;
    if text.eq_ignore_ascii_case(name) || text.split_once('@') == Some((name, short_host)) {
        return Some(Spelling::Short);
    }
    let is_host = text.eq_ignore_ascii_case(host) || text.eq_ignore_ascii_case(short_host);
    is_host.then_some(Spelling::Host)
}

const fn as_in_dns(character: char) -> char {
    match character {
        '@' => '.',
        '_' => '-',
        other => other.to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_spelling_wins() {
        let members = ["web@db-1.test", "web@db-2.test", "db-2@other"];
        for (text, expected) in [
            ("web@db-1.test", "web@db-1.test"),
            ("WEB.db-1.test", "web@db-1.test"),
            ("web@db-2", "web@db-2.test"),
            ("web", "web@db-1.test web@db-2.test"),
            ("db-1", "web@db-1.test"),
            ("db-2", "db-2@other"),
            ("db", ""),
        ] {
            let found: Vec<&str> = find(text, &members, |name| name).into_iter().copied().collect();
            assert_eq!(found.join(" "), expected);
        }
    }
}
