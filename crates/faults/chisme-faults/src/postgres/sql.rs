//! Rewrites the parts of a statement that would use the server's real clock.

use std::ops::Range;
use std::sync::LazyLock;

use regex_lite::{Captures, Regex};

use super::lexer::{Kind, Token, statements, tokens};
use super::timeouts::{TIMEOUTS, find_timeout, parse_timeout};

/// The keywords for the current time that the bridge replaces, with their types.
const CLOCK_KEYWORDS: [(&str, &str); 3] = [
    ("current_timestamp", "timestamptz"),
    ("localtimestamp", "timestamp"),
    ("current_date", "date"),
];

const REAL_CLOCK_LITERALS: [&str; 4] = ["'now'", "'today'", "'tomorrow'", "'yesterday'"];
const REAL_CLOCK_NAMES: [&str; 8] = [
    "current_time",
    "localtime",
    "timeofday",
    "moddatetime",
    "pg_stat_activity",
    "pg_sleep",
    "pg_sleep_for",
    "pg_sleep_until",
];

/// A timeout in the `options` of a new connection, such as `lock_timeout=5s`.
static OPTION: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = format!(r"(?i)\b({})=((?:\\.|\S)*)", TIMEOUTS.join("|"));
    Regex::new(&pattern).expect("the pattern is valid")
});

/// What the statements of a database have used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) has_timeouts: bool,
    /// Whether a timeout is set or read in a way that differs from a real server.
    pub(super) has_inexact_timeouts: bool,
    /// Whether one session may make the server send something to another one, which is idle.
    pub(super) has_signals: bool,
    pub(super) has_real_clock: bool,
    pub(super) has_advisory_locks: bool,
    /// Whether a statement has committed without giving others the chance to overlap with it.
    pub(super) has_immediate_commits: bool,
    /// Whether something has changed that outlasts the database, such as a role.
    pub(super) has_global_changes: bool,
}

/// Replaces a part of the SQL.
struct Edit {
    range: Range<usize>,
    text: String,
}

/// A token within its statement.
#[derive(Clone, Copy)]
struct Place<'a> {
    before: &'a [Token<'a>],
    token: Token<'a>,
    after: &'a [Token<'a>],
}

impl Usage {
    pub(super) fn rewrite(&mut self, sql: &str) -> String {
        let mut rewritten = String::new();
        let mut copied = 0;
        for statement in statements(&tokens(sql)) {
            for (index, &token) in statement.iter().enumerate() {
                let place =
                    Place { before: &statement[..index], token, after: &statement[index + 1..] };
                self.observe(place);
                let Some(Edit { range, text }) = self.edit(place) else { continue };
                rewritten += &sql[copied..range.start];
                rewritten += &text;
                copied = range.end;
            }
        }
        rewritten + &sql[copied..]
    }

    /// Rewrites a parameter of a new connection. An invalid timeout stays for the server to
    /// reject.
    pub(super) fn rewrite_parameter(&mut self, name: &str, value: &str) -> (String, String) {
        if name == "options" {
            let options = OPTION.replace_all(value, |found: &Captures<'_>| {
                let name = self.rename(&found[1], &found[2].replace('\\', ""));
                format!("{name}={}", &found[2])
            });
            return (name.to_owned(), options.into_owned());
        }
        (self.rename(name, value), value.to_owned())
    }

    fn rename(&mut self, name: &str, value: &str) -> String {
        if find_timeout(name).and_then(|name| parse_timeout(name, value)).is_none() {
            return name.to_owned();
        }
        self.has_timeouts = true;
        format!("chisme.{name}")
    }

    fn observe(&mut self, place: Place<'_>) {
        let Place { token, after, .. } = place;
        self.has_real_clock |= token.is_any(&REAL_CLOCK_LITERALS)
            || token.is_any(&REAL_CLOCK_NAMES)
            || (token.is("age") && is_single_argument(after));
        self.has_signals |= token.is_any(&["listen", "pg_terminate_backend"]);
        self.has_advisory_locks |=
            token.kind == Kind::Word && token.text.to_ascii_lowercase().contains("_advisory_");
        self.has_global_changes |= token.is_any(&["role", "user", "system", "database"])
            && place.follows_any(&["create", "alter", "drop"]);
    }

    fn edit(&mut self, place: Place<'_>) -> Option<Edit> {
        if place.is_code() {
            return Some(self.rewrite_code(place.token));
        }
        match find_timeout(place.token.content()) {
            Some(name) => self.rename_timeout(name, place),
            None => replace_clock(place),
        }
    }

    fn rewrite_code(&mut self, token: Token<'_>) -> Edit {
        let text = match token.kind {
            Kind::DollarString => self.rewrite(token.content()),
            _ => self.rewrite(&token.content().replace("''", "'")).replace('\'', "''"),
        };
        Edit { range: token.content_range(), text }
    }

    fn rename_timeout(&mut self, name: &str, place: Place<'_>) -> Option<Edit> {
        if place.is_first_argument_of("set_config") || place.is_set() {
            self.check_value(name, place)?;
        } else if place.is_first_argument_of("current_setting") || place.follows_any(&["show"]) {
            // The server would convert the value to its largest unit.
            self.has_inexact_timeouts = true;
        } else if !place.follows_any(&["reset"]) {
            self.has_inexact_timeouts |= place.comes_after_any(&["pg_settings"]);
            return None;
        }
        self.has_timeouts = true;
        let start = place.token.content_range().start;
        Some(Edit { range: start..start, text: "chisme.".to_owned() })
    }

    /// Returns `None` if a timeout is set to an invalid constant. The statement then keeps the real
    /// name, so that the server rejects it in its own words.
    fn check_value(&mut self, name: &str, place: Place<'_>) -> Option<()> {
        // The `SET` clause of a function holds only during a call, which the bridge does not see.
        self.has_inexact_timeouts |= place.comes_after_any(&["function", "procedure"]);
        match place.after {
            [_, value] | [_, value, Token { text: ",", .. }, ..] if is_constant(value) => {
                parse_timeout(name, value.content()).map(drop)
            }
            [_, Token { text: "-", .. }, _] => None,
            _ => Some(()),
        }
    }
}

impl Place<'_> {
    fn follows_any(&self, words: &[&str]) -> bool {
        self.before.last().is_some_and(|previous| previous.is_any(words))
    }

    fn comes_after_any(&self, words: &[&str]) -> bool {
        self.before.iter().any(|earlier| earlier.is_any(words))
    }

    fn is_first_argument_of(&self, function: &str) -> bool {
        let [.., name, parenthesis] = self.before else { return false };
        matches!(self.token.kind, Kind::String | Kind::DollarString)
            && name.is(function)
            && parenthesis.is("(")
    }

    /// Returns whether the token is the name in a `SET` command, and not a column of an `UPDATE`.
    fn is_set(&self) -> bool {
        match self.before {
            [.., set, scope] if set.is("set") => scope.is_any(&["local", "session"]),
            _ => self.follows_any(&["set"]) && !self.comes_after_any(&["update"]),
        }
    }

    /// Returns whether the token is a string with code: the body of a function or of `DO`, or what
    /// PL/pgSQL executes. Other strings are data.
    fn is_code(&self) -> bool {
        if !matches!(self.token.kind, Kind::String | Kind::DollarString) {
            return false;
        }
        if self.before.first().is_some_and(|first| first.is("do")) {
            return true;
        }
        if self.is_first_argument_of("format") || self.follows_any(&["execute", "|"]) {
            return self.comes_after_any(&["execute"]);
        }
        self.follows_any(&["as"]) && self.comes_after_any(&["function", "procedure"])
    }
}

/// Replaces a keyword with a call of our function of that name, so that a column keeps its name.
fn replace_clock(place: Place<'_>) -> Option<Edit> {
    let (keyword, kind) =
        CLOCK_KEYWORDS.into_iter().find(|(keyword, _)| place.token.is(keyword))?;
    // In these places, a keyword is the name of a column.
    if place.follows_any(&["as", "."]) {
        return None;
    }
    let (precision, end) = match place.after {
        [open, digits, close, ..] if open.is("(") && is_number(digits) && close.is(")") => {
            (format!("({})", digits.text), close.end())
        }
        _ => (String::new(), place.token.end()),
    };
    let text = format!("cast(pg_catalog.{keyword}() as {kind}{precision})");
    Some(Edit { range: place.token.start..end, text })
}

fn is_constant(token: &Token<'_>) -> bool {
    token.kind == Kind::String || is_number(token)
}

fn is_number(token: &Token<'_>) -> bool {
    token.text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether the tokens begin with a list of one argument.
fn is_single_argument(tokens: &[Token<'_>]) -> bool {
    let mut depth = 0;
    for token in tokens {
        match (token.text, depth) {
            ("(", _) => depth += 1,
            (_, 0) | (",", 1) => return false,
            (")", 1) => return true,
            (")", _) => depth -= 1,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage_of(sql: &str) -> Usage {
        let mut usage = Usage::default();
        usage.rewrite(sql);
        usage
    }

    #[test]
    fn clock_keywords_become_calls_of_the_simulated_clock() {
        for (sql, rewritten) in [
            ("CURRENT_TIMESTAMP", "cast(pg_catalog.current_timestamp() as timestamptz)"),
            ("current_timestamp (3)", "cast(pg_catalog.current_timestamp() as timestamptz(3))"),
            ("do $$ current_date $$", "do $$ cast(pg_catalog.current_date() as date) $$"),
            (
                "create function f() as 'select ''current_date'', current_date'",
                "create function f() as 'select ''current_date'', cast(pg_catalog.current_date() as date)'",
            ),
            ("LocalTimestamp", "cast(pg_catalog.localtimestamp() as timestamp)"),
            ("'it''s', current_date", "'it''s', cast(pg_catalog.current_date() as date)"),
            ("/* ' */ current_date", "/* ' */ cast(pg_catalog.current_date() as date)"),
        ] {
            assert_eq!(Usage::default().rewrite(sql), rewritten);
            assert!(!usage_of(sql).has_real_clock, "{sql}");
        }
    }

    #[test]
    fn timeouts_get_names_that_the_server_ignores() {
        for (sql, rewritten) in [
            ("SET lock_timeout = 5", "SET chisme.lock_timeout = 5"),
            ("set local statement_timeout to '1s'", "set local chisme.statement_timeout to '1s'"),
            (
                "do $$ execute format('set lock_timeout = ''1s'' ') $$",
                "do $$ execute format('set chisme.lock_timeout = ''1s'' ') $$",
            ),
            ("SHOW idle_session_timeout", "SHOW chisme.idle_session_timeout"),
            ("RESET tcp_user_timeout", "RESET chisme.tcp_user_timeout"),
            ("set_config('lock_timeout', $1, true)", "set_config('chisme.lock_timeout', $1, true)"),
            ("current_setting( 'lock_timeout')", "current_setting( 'chisme.lock_timeout')"),
        ] {
            assert_eq!(Usage::default().rewrite(sql), rewritten);
            assert!(usage_of(sql).has_timeouts, "{sql}");
        }
        let options = "-c lock_timeout=5 -c statement_timeout=5sec -c work_mem=64";
        let (_, rewritten) = Usage::default().rewrite_parameter("options", options);
        assert_eq!(rewritten, options.replace("lock_", "chisme.lock_"));
    }

    #[test]
    fn lookalikes_stay_as_they_are() {
        for sql in [
            "SELECT 'current_timestamp'",
            r"SELECT E'\' current_date'",
            r#"SELECT "current_date" FROM days"#,
            "SELECT my_current_date, current_dates FROM days",
            "SELECT 1 -- current_date, SET lock_timeout",
            "SELECT /* current_date\nSET lock_timeout */ 1",
            "UPDATE jobs SET lock_timeout = 5",
            "SELECT lock_timeout FROM jobs",
            "INSERT INTO notes VALUES ('set lock_timeout = 5', $$show lock_timeout; current_date$$)",
            "SELECT 1 AS current_date, days.current_timestamp",
            "INSERT INTO jobs VALUES (1) ON CONFLICT (id) DO UPDATE SET lock_timeout = 5",
        ] {
            assert_eq!(Usage::default().rewrite(sql), sql);
            assert!(!usage_of(sql).has_timeouts, "{sql}");
        }
    }

    #[test]
    fn invalid_timeout_keeps_its_name_so_that_the_server_rejects_it() {
        for sql in [
            "SET statement_timeout = '5 seconds'",
            "ALTER ROLE app SET lock_timeout TO -1",
            "SELECT set_config('lock_timeout', '1m', false)",
        ] {
            assert_eq!(Usage::default().rewrite(sql), sql);
        }
    }

    #[test]
    fn what_the_bridge_cannot_rewrite_is_noticed() {
        for sql in ["SELECT 'today'::date", "SELECT current_time", "SELECT age(born) FROM people"] {
            assert!(usage_of(sql).has_real_clock, "{sql}");
        }
        assert!(!usage_of("SELECT now(), age(died, born) FROM people").has_real_clock);
        for sql in [
            "SHOW lock_timeout",
            "SELECT setting FROM pg_settings WHERE name = 'lock_timeout'",
            "ALTER FUNCTION claim SET lock_timeout = 5",
        ] {
            assert!(usage_of(sql).has_inexact_timeouts, "{sql}");
        }
        assert!(!usage_of("SET lock_timeout = 5; RESET lock_timeout").has_inexact_timeouts);
        assert!(usage_of("LISTEN jobs").has_signals);
        assert!(usage_of("CREATE ROLE reader").has_global_changes);
        let plain = usage_of("CREATE TABLE listeners (role text)");
        assert!(!plain.has_signals && !plain.has_global_changes);
    }
}
