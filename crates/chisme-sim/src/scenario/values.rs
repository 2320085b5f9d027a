//! Parses scenario values from strings.

use std::ops::RangeInclusive;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// The maximum number of seeds in a file.
const MAX_SEEDS: u64 = 1_000_000;

/// Parses an inclusive range such as `1..50`, or a single number.
pub(super) fn range<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    from: D,
) -> Result<RangeInclusive<T>, D::Error> {
    let text = String::deserialize(from)
        .map_err(|_| D::Error::custom("expected a range as a string, such as \"1..50\""))?;
    let (first, last) = text.split_once("..").unwrap_or((&text, &text));
    let last = last.strip_prefix('=').unwrap_or(last);
    let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) else {
        return Err(D::Error::custom(format!("{text:?} is not a range such as \"1..50\"")));
    };
    if last.saturating_sub(first) >= MAX_SEEDS {
        return Err(D::Error::custom(format!(
            "{text:?} is more than {MAX_SEEDS} seeds: use fewer, and run the rest with --seeds"
        )));
    }
    match (T::try_from(first), T::try_from(last)) {
        (Ok(from), Ok(to)) if first <= last => Ok(from..=to),
        _ => Err(D::Error::custom(format!("{text:?} is an empty range"))),
    }
}
