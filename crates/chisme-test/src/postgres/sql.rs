//! Rewrites the parts of a statement that would use the server's real clock.

use std::sync::LazyLock;
use std::time::Duration;

use regex_lite::{Captures, Regex};

/// The settings whose timers the kit runs. The server stores each as `chisme.NAME`, which has the
/// same scopes and no effect.
pub(super) const TIMEOUTS: [&str; 8] = [
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
    "idle_session_timeout",
    "tcp_keepalives_idle",
    "tcp_keepalives_interval",
    "tcp_keepalives_count",
    "tcp_user_timeout",
];

const COMMENT: &str = r"--[^\n]*|/\*.*?\*/";

static TIMEOUT_NAME: LazyLock<Regex> =
    LazyLock::new(|| regex(&format!(r"\b({})\b", TIMEOUTS.join("|"))));

/// A comment or the `SET` of an `UPDATE`, which stay as they are, or the use of a timeout.
static TIMEOUT: LazyLock<Regex> = LazyLock::new(|| {
    let update = r"\bupdate\s[^;]*?\bset\s";
    let command = r"\b(?:set|local|session|show|reset)\s+";
    let function = r"(?:set_config|current_setting)\s*\(\s*'";
    regex(&format!(r"{COMMENT}|{update}|({command}|{function})({})\b", TIMEOUTS.join("|")))
});

/// Strings, quoted names and comments, which stay as they are, or a keyword for the current time.
static CLOCK: LazyLock<Regex> = LazyLock::new(|| {
    let quoted = r#"\be'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*""#;
    let keyword = r"\b(current_timestamp|localtimestamp|current_date)\b";
    regex(&format!(r"{quoted}|{COMMENT}|{keyword}(\s*\(\s*\d\s*\))?"))
});

static REAL_CLOCK: LazyLock<Regex> = LazyLock::new(|| {
    let literal = "'(now|today|tomorrow|yesterday)'";
    // A keyword that has been rewritten follows a dot.
    let keyword = r"[^.]\b(current_time(stamp)?|localtime(stamp)?|current_date)\b";
    let function = r"\b(timeofday|moddatetime|pg_stat_activity)\b|\bage\s*\(([^,()]|\([^()]*\))*\)";
    regex(&format!("{literal}|{keyword}|{function}"))
});

static SIGNAL: LazyLock<Regex> = LazyLock::new(|| regex(r"\b(listen|pg_terminate_backend)\b"));

static GLOBAL_CHANGE: LazyLock<Regex> =
    LazyLock::new(|| regex(r"\b(create|alter|drop)\s+(role|user|system|database)\b"));

/// What the statements of a database have used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) has_timeouts: bool,
    /// Whether one session may make the server send something to another one, which is idle.
    pub(super) has_signals: bool,
    pub(super) has_real_clock: bool,
    /// Whether something has changed that outlasts the database, such as a role.
    pub(super) has_global_changes: bool,
}

impl Usage {
    pub(super) fn rewrite(&mut self, sql: &str) -> String {
        let renamed = TIMEOUT.replace_all(sql, replace_timeout);
        self.has_timeouts |= renamed != sql;
        let sql = CLOCK.replace_all(&renamed, replace_clock).into_owned();
        self.has_real_clock |= REAL_CLOCK.is_match(&sql);
        self.has_signals |= SIGNAL.is_match(&sql);
        self.has_global_changes |= GLOBAL_CHANGE.is_match(&sql);
        sql
    }

    /// Rewrites the name or the value of a new connection's parameter, such as `options`.
    pub(super) fn rewrite_parameter(&mut self, text: &str) -> String {
        self.has_timeouts |= TIMEOUT_NAME.is_match(text);
        TIMEOUT_NAME.replace_all(text, "chisme.$1").into_owned()
    }
}

fn replace_timeout(found: &Captures<'_>) -> String {
    let Some(name) = found.get(2) else { return found[0].to_owned() };
    format!("{}chisme.{}", &found[1], name.as_str())
}

/// Replaces a keyword with a call of the kit's function of that name, so a column keeps its name.
fn replace_clock(found: &Captures<'_>) -> String {
    let Some(keyword) = found.get(1) else { return found[0].to_owned() };
    let keyword = keyword.as_str().to_ascii_lowercase();
    let precision = found.get(2).map_or("", |precision| precision.as_str());
    let kind = match keyword.as_str() {
        "current_timestamp" => "timestamptz",
        "localtimestamp" => "timestamp",
        _ => "date",
    };
    format!("cast(pg_catalog.{keyword}() as {kind}{precision})")
}

/// Parses the value of a timeout, such as `500` or `5s`. Returns `None` if it is off or invalid.
/// A plain number is in seconds for keepalive, and otherwise in milliseconds.
pub(super) fn parse_timeout(name: &str, value: &str) -> Option<Duration> {
    let number = value.trim().trim_end_matches(char::is_alphabetic);
    let seconds = match &value.trim()[number.len()..] {
        "" if name.starts_with("tcp_keepalives") => 1.0,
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
    Regex::new(&format!("(?is){pattern}")).expect("the pattern is valid")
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
            ("current_timestamp (3)", "cast(pg_catalog.current_timestamp() as timestamptz (3))"),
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
            ("SHOW idle_session_timeout", "SHOW chisme.idle_session_timeout"),
            ("RESET tcp_user_timeout", "RESET chisme.tcp_user_timeout"),
            ("set_config('lock_timeout', $1, true)", "set_config('chisme.lock_timeout', $1, true)"),
            ("current_setting( 'lock_timeout')", "current_setting( 'chisme.lock_timeout')"),
        ] {
            assert_eq!(Usage::default().rewrite(sql), rewritten);
            assert!(usage_of(sql).has_timeouts, "{sql}");
        }
        let options = Usage::default().rewrite_parameter("-c lock_timeout=5 -c work_mem=64");
        assert_eq!(options, "-c chisme.lock_timeout=5 -c work_mem=64");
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
        ] {
            assert_eq!(Usage::default().rewrite(sql), sql);
            assert!(!usage_of(sql).has_timeouts, "{sql}");
        }
    }

    #[test]
    fn what_the_kit_cannot_rewrite_is_noticed() {
        for sql in ["SELECT 'today'::date", "SELECT current_time", "SELECT age(born) FROM people"] {
            assert!(usage_of(sql).has_real_clock, "{sql}");
        }
        assert!(!usage_of("SELECT now(), age(died, born) FROM people").has_real_clock);
        assert!(usage_of("LISTEN jobs").has_signals);
        assert!(usage_of("CREATE ROLE reader").has_global_changes);
        let plain = usage_of("CREATE TABLE listeners (role text)");
        assert!(!plain.has_signals && !plain.has_global_changes);
    }

    #[test]
    fn timeouts_are_parsed_with_the_units_of_postgres() {
        for (name, value, millis) in [
            ("lock_timeout", "500", Some(500)),
            ("lock_timeout", " 1.5 s", Some(1_500)),
            ("lock_timeout", "2min", Some(120_000)),
            ("tcp_keepalives_idle", "60", Some(60_000)),
            ("lock_timeout", "0", None),
            ("lock_timeout", "-1", None),
            ("lock_timeout", "5 weeks", None),
        ] {
            assert_eq!(parse_timeout(name, value), millis.map(Duration::from_millis), "{value}");
        }
    }
}
