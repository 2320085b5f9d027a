//! How timestamps, durations and other scalar values are written in JSON and TOML.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the label for a shell command in logs and status output. Omits arguments and variable
/// assignments, which may contain secrets.
pub(crate) fn command_name(command: &str) -> String {
    let first_word = command.split_whitespace().next().unwrap_or_default();
    format!("exec:{}", if first_word.contains('=') { "sh" } else { first_word })
}

/// Formats `time` as RFC 3339 in UTC, with milliseconds.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

/// Returns the Unix time in nanoseconds, or 0 for times before 1970.
pub(crate) fn unix_nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Serializes a value as its `Display` text, for `#[serde(with = "as_text")]`.
pub(crate) mod as_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Serializes a time as in [`rfc3339`], for `#[serde(with = "timestamp")]`.
pub(crate) mod timestamp {
    use std::time::SystemTime;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_rfc3339_millis(*time))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
        humantime::parse_rfc3339(&String::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Serializes a duration as text, such as `10s`, for `#[serde(with = "duration")]`.
pub(crate) mod duration {
    use std::time::Duration;

    use chisme_terminal::{DurationError, parse_duration};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Durations are capped at a century. The agent saves durations as text, and much larger values
    /// would fail to parse when loaded.
    pub(crate) const MAX: Duration = Duration::from_hours(100 * 365 * 24);

    /// Parses a duration, capping it at [`MAX`].
    pub(crate) fn parse(text: &str) -> Result<Duration, DurationError> {
        Ok(parse_duration(text)?.min(MAX))
    }

    pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(*value))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        parse(&text).map_err(|error| {
            D::Error::custom(format!("expected a duration, such as 10s or 5m ({error})"))
        })
    }

    /// Serializes an `Option<Duration>` in the same format as the parent module.
    pub(crate) mod optional {
        use std::time::Duration;

        use serde::{Deserialize, Deserializer, Serialize, Serializer};

        #[derive(Serialize, Deserialize)]
        struct Text(#[serde(with = "super")] Duration);

        pub(crate) fn serialize<S: Serializer>(
            value: &Option<Duration>,
            to: S,
        ) -> Result<S::Ok, S::Error> {
            value.map(Text).serialize(to)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
            from: D,
        ) -> Result<Option<Duration>, D::Error> {
            let text: Option<Text> = Option::deserialize(from)?;
            Ok(text.map(|text| text.0))
        }
    }
}

/// Describes the measured loss of a lossy member for people.
pub(crate) fn describe_loss(percent: u8) -> String {
    format!("{percent}% packet loss")
}

/// Describes maintenance for people. The reason may be empty.
pub(crate) fn describe_maintenance(reason: &str) -> String {
    if reason.is_empty() { "maintenance".to_owned() } else { format!("maintenance: {reason}") }
}
