//! Removes secrets from error messages, before they enter the status that any client can read.

use crate::config::tokens::MIN_TOKEN_CHARS;

/// Redacts the quoted values in an error message, since they may contain secrets such as a password
/// in a check URL.
///
/// Short words such as field names are kept, unless serde reports them as an unexpected string
/// value.
pub(crate) fn without_values(error: &str) -> String {
    let unescaped = error.replace(r"\\", "?").replace(r#"\""#, "?");
    let mut safe = String::new();
    for (index, part) in unescaped.split('"').enumerate() {
        let is_quoted = index % 2 == 1;
        if !is_quoted {
            safe += part;
        } else if is_short_word(part) && !safe.ends_with("string ") {
            safe += &format!("\"{part}\"");
        } else {
            safe += "(hidden)";
        }
    }
    safe
}

fn is_short_word(text: &str) -> bool {
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_word && text.len() < MIN_TOKEN_CHARS
}
