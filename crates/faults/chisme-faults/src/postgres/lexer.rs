//! Splits SQL into tokens and statements, as in "Lexical Structure" in the manual of Postgres.
//!
//! It knows only enough to tell code from strings, quoted names and comments. The server reports
//! any syntax error.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword, a name or a number.
    Word,
    QuotedName,
    String,
    DollarString,
    Symbol,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    /// The text with its quotes.
    pub(super) text: &'a str,
    /// The offset of `text` in the SQL, in bytes.
    pub(super) start: usize,
}

impl<'a> Token<'a> {
    /// Returns whether this is the keyword or symbol `word`, in any case.
    pub(super) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    pub(super) fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub(super) const fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Returns the text without its quotes. Escapes stay as they are.
    pub(super) fn content(&self) -> &'a str {
        &self.text[self.within_quotes()]
    }

    /// Returns the range of the content in the SQL.
    pub(super) fn content_range(&self) -> Range<usize> {
        let Range { start, end } = self.within_quotes();
        self.start + start..self.start + end
    }

    fn within_quotes(&self) -> Range<usize> {
        let quote = match self.kind {
            Kind::Word | Kind::Symbol => "",
            Kind::QuotedName => "\"",
            Kind::String => "'",
            Kind::DollarString => dollar_quote(self.text).unwrap_or_default(),
        };
        let start = self.text.find(quote).unwrap_or(0) + quote.len();
        let rest = &self.text[start..];
        start..start + rest.trim_suffix(quote).len()
    }
}

/// Returns the tokens without spaces and comments.
pub(super) fn tokens(sql: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut start = 0;
    while start < sql.len() {
        let (kind, len) = next_token(&sql[start..]);
        if let Some(kind) = kind {
            tokens.push(Token { kind, text: &sql[start..start + len], start });
        }
        start += len;
    }
    tokens
}

/// Splits tokens at the semicolons outside of parentheses. No statement is empty.
pub(super) fn statements<'a, 'b>(tokens: &'b [Token<'a>]) -> Vec<&'b [Token<'a>]> {
    let mut depth = 0;
    let all = tokens.split(|token| {
        depth += i64::from(token.is("(")) - i64::from(token.is(")"));
        depth == 0 && token.is(";")
    });
    all.filter(|statement| !statement.is_empty()).collect()
}

/// Returns the kind and the length of what `text` begins with. A space or comment has no kind.
fn next_token(text: &str) -> (Option<Kind>, usize) {
    match text.as_bytes() {
        [b'-', b'-', ..] => (None, text.find(['\n', '\r']).unwrap_or(text.len())),
        [b'/', b'*', ..] => (None, comment_len(text.as_bytes())),
        [b'\'', ..] => (Some(Kind::String), quoted_len(text.as_bytes(), None)),
        [b'e' | b'E', quoted @ ..] if quoted.starts_with(b"'") => {
            (Some(Kind::String), 1 + quoted_len(quoted, Some(b'\\')))
        }
        [b'"', ..] => (Some(Kind::QuotedName), quoted_len(text.as_bytes(), None)),
        [b'$', ..] => match dollar_quote(text) {
            Some(quote) => (Some(Kind::DollarString), dollar_string_len(text, quote)),
            None => (Some(Kind::Symbol), 1),
        },
        [first, ..] if first.is_ascii_whitespace() => (None, 1),
        [first, ..] if is_in_word(*first) => {
            let word = text.bytes().take_while(|byte| is_in_word(*byte) || *byte == b'$');
            (Some(Kind::Word), word.count())
        }
        _ => (Some(Kind::Symbol), 1),
    }
}

const fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Returns the length of a block comment, which can contain others.
fn comment_len(text: &[u8]) -> usize {
    let (mut depth, mut len) = (1, 2);
    while depth > 0 && len < text.len() {
        match &text[len..] {
            [b'/', b'*', ..] => (depth, len) = (depth + 1, len + 2),
            [b'*', b'/', ..] => (depth, len) = (depth - 1, len + 2),
            _ => len += 1,
        }
    }
    len
}

/// Returns the length of what is enclosed in the first byte. A doubled quote stands for itself.
fn quoted_len(text: &[u8], escape: Option<u8>) -> usize {
    let quote = text[0];
    let mut len = 1;
    while len < text.len() {
        if Some(text[len]) == escape || text[len..].starts_with(&[quote, quote]) {
            len += 2;
        } else if text[len] == quote {
            return len + 1;
        } else {
            len += 1;
        }
    }
    text.len()
}

/// Returns the `$$` or `$tag$` that `text` begins with. `$1` is a parameter instead.
fn dollar_quote(text: &str) -> Option<&str> {
    let (tag, _) = text[1..].split_once('$')?;
    if tag.starts_with(|first: char| first.is_ascii_digit()) || !tag.bytes().all(is_in_word) {
        return None;
    }
    Some(&text[..tag.len() + 2])
}

fn dollar_string_len(text: &str, quote: &str) -> usize {
    text[quote.len()..].find(quote).map_or(text.len(), |len| len + 2 * quote.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(sql: &str) -> Vec<&str> {
        tokens(sql).iter().map(Token::content).collect()
    }

    #[test]
    fn quotes_and_comments_end_where_the_server_ends_them() {
        assert_eq!(contents(r"'it''s' 'a\' E'b\'c' é"), ["it''s", r"a\", r"b\'c", "é"]);
        assert_eq!(contents("a /* b /* c */ ' */ \"d;\" -- e\nf"), ["a", "d;", "f"]);
        assert_eq!(contents("$x$ $$ ' $x$ $1 a$b$"), [" $$ ' ", "$", "1", "a$b$"]);
    }

    #[test]
    fn unfinished_token_takes_the_rest() {
        for sql in ["'", "'é", r"E'\", r"E'\é", "\"", "$$", "$é$ a", "$", "/*é", "--"] {
            assert!(contents(sql).len() <= 1, "{sql}");
        }
    }

    #[test]
    fn statements_end_at_semicolons_outside_of_parentheses() {
        let tokens = tokens("a ';';; create rule (b; c); d");
        let firsts: Vec<&str> = statements(&tokens).iter().map(|tokens| tokens[0].text).collect();
        assert_eq!(firsts, ["a", "create", "d"]);
    }
}
