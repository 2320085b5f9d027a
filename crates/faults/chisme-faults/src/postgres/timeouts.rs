//! The settings whose timers the bridge runs in simulated time.
//!
//! The server stores each of them as `chisme.NAME`, which has the same scopes and no effect.

use std::time::Duration;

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

/// Returns the timeout that has this name, in any case.
pub(super) fn find_timeout(name: &str) -> Option<&'static str> {
    TIMEOUTS.into_iter().find(|timeout| timeout.eq_ignore_ascii_case(name))
}

/// Parses the value of a timeout, such as `500` or `5s`. Zero means that the timeout is off.
/// Returns `None` for a value that the server would reject.
///
/// A plain number is in seconds for keepalive, and otherwise in milliseconds.
pub(super) fn parse_timeout(name: &str, value: &str) -> Option<Duration> {
    let base_millis = if name.starts_with("tcp_keepalives") { 1e3 } else { 1.0 };
    let number = value.trim().trim_end_matches(char::is_alphabetic);
    let unit_millis = match &value.trim()[number.len()..] {
        "" => base_millis,
        _ if name == "tcp_keepalives_count" => return None,
        "us" => 1e-3,
        "ms" => 1.0,
        "s" => 1e3,
        "min" => 60e3,
        "h" => 3_600e3,
        "d" => 86_400e3,
        _ => return None,
    };
    // The server keeps an integer of 32 bits, in the setting's base unit.
    let stored = (number.trim().parse::<f64>().ok()? * unit_millis / base_millis).round();
    if !(0.0..=f64::from(i32::MAX)).contains(&stored) {
        return None;
    }
    Some(Duration::from_millis((stored * base_millis) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_with_the_units_of_postgres() {
        for (name, value, millis) in [
            ("lock_timeout", "500", Some(500)),
            ("lock_timeout", " 1.5 s", Some(1_500)),
            ("lock_timeout", "2min", Some(120_000)),
            ("tcp_keepalives_idle", "60", Some(60_000)),
            ("lock_timeout", "0", Some(0)),
            ("lock_timeout", "-1", None),
            ("lock_timeout", "5 weeks", None),
            ("lock_timeout", "5S", None),
            ("lock_timeout", "30d", None),
            ("tcp_keepalives_count", "3s", None),
        ] {
            assert_eq!(parse_timeout(name, value), millis.map(Duration::from_millis), "{value}");
        }
    }
}
