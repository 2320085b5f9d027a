//! Durations as text in JSON and TOML, for `#[serde(with = "crate::api::duration")]`.

use std::time::Duration;

use chisme_terminal::{DurationError, parse_duration};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// Durations are capped at a century. The agent saves durations as text, and much larger values
/// would fail to parse when loaded.
pub(crate) const MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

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

/// Like the parent module, for an optional duration.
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
