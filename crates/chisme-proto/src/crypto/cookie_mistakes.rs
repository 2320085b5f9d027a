//! Recognises text that was not meant to be the cookie. A placeholder would be a secret that
//! strangers can guess, and a cookie with text around it would silently become another key.

/// The pairs of quotes that a file or a variable may have kept.
const QUOTES: [(&str, &str); 5] = [
    ("\"", "\""),
    ("\\\"", "\\\""),
    ("'", "'"),
    ("\u{201c}", "\u{201d}"),
    ("\u{2018}", "\u{2019}"),
];

/// What surrounds an expression of a shell or a template, anywhere in the text.
const EXPRESSIONS: [(&str, &str); 3] = [("${", "}"), ("$(", ")"), ("{{", "}}")];

/// What surrounds a placeholder that is the whole text.
const PLACEHOLDERS: [(&str, &str); 8] = [
    ("%", "%"),
    ("<", ">"),
    ("`", "`"),
    ("@", "@"),
    ("__", "__"),
    ("#{", "}"),
    ("%{", "}"),
    ("((", "))"),
];

/// What joins a variable to the text before it.
const SEPARATORS: [char; 7] = ['-', '_', '.', '/', ':', ' ', '\\'];

const EMPTY: &str = "is empty: set it to the output of `chisme cookie --print` or \
    `openssl rand -hex 32`, which all nodes must share";
const PLACEHOLDER: &str = "is a variable or a template that was not expanded, which strangers can \
    guess: set it to the output of `chisme cookie --print` or `openssl rand -hex 32`";
const PATH: &str = "is the path of a file, which strangers can guess: use the content of that \
    file, which an agent reads with --cookie-file or CHISME_COOKIE_FILE";
const QUOTED: &str = "is in quotes, which would be part of the secret: remove them";
const SEVERAL_LINES: &str = "has several lines or a control character: keep only the line with \
    the secret, because a comment would be part of it";
const COMMENT: &str = "has a comment, which would be part of the secret: remove it";
const EXTRA_TEXT: &str = "has other text beside its 64 hexadecimal digits, which would be part of \
    the secret: keep only the digits";

/// Returns what is wrong with `text`, as the end of a sentence that does not quote it.
pub(super) fn find(text: &str) -> Option<&'static str> {
    let unquoted = QUOTES.into_iter().find_map(|pair| between(text, pair));
    let content = unquoted.unwrap_or(text).trim();
    if content.is_empty() {
        return Some(EMPTY);
    }
    if content.contains(char::is_control) {
        return Some(SEVERAL_LINES);
    }
    if is_placeholder(content) {
        return Some(PLACEHOLDER);
    }
    if is_path(content) {
        return Some(PATH);
    }
    if unquoted.is_some() {
        return Some(QUOTED);
    }
    if text.starts_with("# ") || text.contains(" #") {
        return Some(COMMENT);
    }
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
    if !is_key(text) && words.any(is_key) {
        return Some(EXTRA_TEXT);
    }
    None
}

fn between<'a>(text: &'a str, (open, close): (&str, &str)) -> Option<&'a str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

fn is_placeholder(text: &str) -> bool {
    for (open, close) in EXPRESSIONS {
        if text.split_once(open).is_some_and(|(_, rest)| rest.contains(close)) {
            return true;
        }
    }
    if PLACEHOLDERS.into_iter().any(|pair| between(text, pair).is_some()) {
        return true;
    }
    has_variable(text)
}

/// Returns whether `text` is like `$SECRET` or `prod-$SECRET`.
fn has_variable(text: &str) -> bool {
    // A generated password often has a dollar sign, but then it has other symbols too.
    if text
        .contains(|c: char| !c.is_alphanumeric() && !SEPARATORS.contains(&c) && !"${".contains(c))
    {
        return false;
    }
    for word in text.split(SEPARATORS) {
        let name = word.trim_start_matches(['$', '{']);
        if word.starts_with('$') && name.starts_with(char::is_alphabetic) {
            return true;
        }
    }
    false
}

fn is_path(text: &str) -> bool {
    if ["~/", "./", "../", "%d/", "file:", "/Users/"].iter().any(|start| text.starts_with(start)) {
        return true;
    }
    let Some(path) = text.strip_prefix('/') else { return false };
    // A Base64 cookie can start with a slash too, but hardly with a lowercase name.
    let Some((top, _)) = path.split_once(['/', '.']) else { return false };
    let is_name = top.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    is_name && top.len() > 2 && !text.ends_with('=')
}

fn is_key(word: &str) -> bool {
    word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cookie;

    /// `KEY` stands for a generated cookie.
    fn cookie(text: &str) -> Result<Cookie, String> {
        Cookie::new(&text.replace("KEY", &"c0de".repeat(16))).map_err(|error| error.to_string())
    }

    #[test]
    fn mistakes_are_refused_with_their_cause_and_without_the_text() {
        for (cause, texts) in [
            (EMPTY, &["", " \r\n", "\u{feff}\n", "\"\"", "' '\n"][..]),
            (PLACEHOLDER, &["$SECRET", "${SECRET}\n", "\"${SECRET}\"", "'$SECRET'", "$(cat f)"]),
            (PLACEHOLDER, &["{{ .Values.cookie }}", "%SECRET%", "<no value>", "$env:SECRET"]),
            (PLACEHOLDER, &["prod-${SECRET}", "prod-$SECRET", "`cat f`", "<%= @cookie %>"]),
            (PATH, &["/run/secrets/cookie", "~/.chisme.cookie", "./cookie", "\"/etc/cookie\""]),
            (PLACEHOLDER, &["prod_$SECRET", "$$SECRET", "\\$SECRET", "$A$B", "${SECRET", "$PWD/c"]),
            (PLACEHOLDER, &["#{SECRET}", "%{SECRET}", "((secret))", "__SECRET__", "@SECRET@"]),
            (PATH, &["/k8s/cookie", "/chisme.cookie", "%d/cookie", "file:/etc/cookie"]),
            (QUOTED, &["\"KEY\"", "'KEY'\r\n", "\"hunter2\"", "\u{201c}KEY\u{201d}"]),
            (SEVERAL_LINES, &["# production\nKEY\n", "KEY\r\nKEY", "hunter2\n# old", "K\0E\0"]),
            (COMMENT, &["KEY # production", "hunter2 #old", "# put the cookie here"]),
            (EXTRA_TEXT, &["CHISME_COOKIE=KEY", "\"KEY", "KEY\\n", "KEY,", "cookie: KEY"]),
        ] {
            for text in texts {
                assert_eq!(cookie(text), Err(format!("the cookie {cause}")), "{text:?}");
            }
        }
    }

    #[test]
    fn passwords_and_the_output_of_other_generators_are_accepted() {
        for text in [
            "\n KEY \r\n",
            "prod-KEY",
            "KEYKEY",
            "correct horse battery staple",
            "pa$$word",
            "Kx7<%p.$Q9mZ2%>vB",
            "it's#1",
            "$2a$10$N9qo8uLOickgx2ZMRZoMye",
            "/abc/5eKk0Qm9TzL1vXw8YbN3cJ7hGf2aRs6uPo4iEw=",
            "/Xy7/5eKk0Qm9TzL1vXw8YbN3cJ7hGf2",
            "\"x7%{k}<(q",
        ] {
            assert!(cookie(text).is_ok(), "{text:?}");
        }
    }
}
