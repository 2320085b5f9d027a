//! Parses durations such as `10s` or `1m 30s`, for `chisme` and `chisme-sim`.

use std::time::Duration;

/// The maximum input length in bytes. Any duration that `humantime` prints is shorter.
const MAX_BYTES: usize = 100;

/// The maximum number of digits before a unit.
///
/// `humantime` panics if the total reaches 2^64 seconds (humantime#66). This limit and
/// [`MAX_BYTES`] keep the total below 2^62.
const MAX_DIGITS: usize = 10;

/// An error from parsing a duration.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DurationError {
    /// The text, or a number in it, is too long.
    #[error(
        "too long: expected at most {MAX_BYTES} characters, and {MAX_DIGITS} digits in a number"
    )]
    TooLong,
    /// A number or a unit is missing or invalid.
    #[error(transparent)]
    Syntax(humantime::DurationError),
}

/// Parses a duration in `humantime` syntax from untrusted input.
///
/// # Errors
/// [`DurationError`] if the input is not a duration, or is too long.
#[allow(clippy::disallowed_methods, reason = "the limits rule out the panic")]
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text.len() > MAX_BYTES {
        return Err(DurationError::TooLong);
    }
    // Split on units rather than spaces, because `humantime` ignores spaces within a number: it
    // reads `1 2s` as twelve seconds.
    for number in text.split(char::is_alphabetic) {
        if number.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS {
            return Err(DurationError::TooLong);
        }
    }
    humantime::parse_duration(text).map_err(DurationError::Syntax)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_overflows_is_rejected() {
        for text in [
            "18446744073709551615s1000ms",
            "1844674407 3709551615s 1000ms",
            "18446744073709551615s 0.5s 0.5s",
            &"9999999999y".repeat(60),
        ] {
            assert!(matches!(parse_duration(text), Err(DurationError::TooLong)), "{text}");
        }
    }

    #[test]
    fn longest_duration_is_far_from_overflow() {
        let term = format!("{}y", "9".repeat(MAX_DIGITS));
        let longest = parse_duration(&term.repeat(MAX_BYTES / term.len())).expect("valid");
        assert!(longest.as_secs() < 1 << 62, "{longest:?}");
    }

    #[test]
    fn formatted_duration_round_trips() {
        let duration = Duration::new(1_000 * 365 * 86_400 - 1, 999_999_999);
        let text = humantime::format_duration(duration).to_string();
        assert_eq!(parse_duration(&text).expect(&text), duration);
    }
}
