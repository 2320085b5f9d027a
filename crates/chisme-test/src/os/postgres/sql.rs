//! Rewrites the parts of a statement that would use the server's real clock.

use std::borrow::Cow;
use std::sync::LazyLock;
use std::time::Duration;

use regex_lite::{Captures, Regex};

/// The settings whose timers the bridge runs. The server stores each as `chisme.NAME`, which has
/// the same scopes and no effect.
pub(super) const TIMEOUTS: [&str; 4] = [
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
    "idle_session_timeout",
];

/// A timeout's name in a statement, or in the `options` of a new connection.
static TIMEOUT: LazyLock<Regex> = LazyLock::new(|| {
    let command = r"\b(?:set|local|session|show|reset)\s+";
    let function = r"(?:set_config|current_setting)\s*\(\s*'";
    regex(&format!(r"(?i)({command}|{function}|-c\s*|--)({})\b", TIMEOUTS.join("|")))
});

/// Strings, quoted names and comments, which stay as they are, or a keyword for the current time.
static CLOCK: LazyLock<Regex> = LazyLock::new(|| {
    let opaque = r#"'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/"#;
    regex(&format!(r"(?is){opaque}|\b(current_timestamp|localtimestamp|current_date)\b(\(\d\))?"))
});

static REAL_CLOCK: LazyLock<Regex> = LazyLock::new(|| {
    regex(r"(?i)'(now|today)'|\b(current_time(stamp)?|localtime(stamp)?|current_date|timeofday)\b")
});

static LISTEN: LazyLock<Regex> = LazyLock::new(|| regex(r"(?i)\blisten\b"));

/// What the statements of a database have used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) has_timeouts: bool,
    pub(super) has_listeners: bool,
    pub(super) has_real_clock: bool,
}

impl Usage {
    pub(super) fn rewrite(&mut self, sql: &str) -> String {
        let sql = TIMEOUT.replace_all(sql, "${1}chisme.$2");
        self.has_timeouts |= matches!(sql, Cow::Owned(_));
        let sql = CLOCK.replace_all(&sql, replace_clock).into_owned();
        self.has_real_clock |= REAL_CLOCK.is_match(&sql);
        self.has_listeners |= LISTEN.is_match(&sql);
        sql
    }
}

/// Replaces a keyword with a call of `now()`, which the kit has defined anew.
fn replace_clock(found: &Captures<'_>) -> String {
    let Some(keyword) = found.get(1) else { return found[0].to_owned() };
    let precision = found.get(2).map_or("", |precision| precision.as_str());
    match keyword.as_str().to_ascii_lowercase().as_str() {
        "current_timestamp" => format!("cast(now() as timestamptz{precision})"),
        "localtimestamp" => format!("cast(now() as timestamp{precision})"),
        _ => "cast(now() as date)".to_owned(),
    }
}

/// Parses the value of a timeout, such as `500` or `5s`. Returns `None` if it is off or invalid.
pub(super) fn parse_timeout(value: &str) -> Option<Duration> {
    let number = value.trim().trim_end_matches(char::is_alphabetic);
    let seconds = match &value.trim()[number.len()..] {
        "us" => 1e-6,
        "" | "ms" => 1e-3,
        "s" => 1.0,
        "min" => 60.0,
        "h" => 3_600.0,
        "d" => 86_400.0,
        _ => return None,
    };
    let timeout = Duration::try_from_secs_f64(seconds * number.trim().parse::<f64>().ok()?).ok()?;
    Some(timeout).filter(|timeout| !timeout.is_zero())
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}
