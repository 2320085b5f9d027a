//! Logging to stderr, filtered by `--log`, with colours only on a terminal.

pub(crate) mod journal;
pub(crate) mod log_writer;
pub(crate) mod notices;

use anyhow::Context;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use self::journal::Journal;
use self::log_writer::LogWriter;

/// The default `--log` filter, which silences noise from dependencies.
pub(crate) const DEFAULT_FILTER: &str = "info,foca=warn,hickory_proto=error,hickory_resolver=error";

/// The value of `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

/// Parses the value of `--log`: a level, or `target=level,...`.
pub(crate) fn filter(text: &str) -> Result<Targets, String> {
    if text == "json" {
        return Err("expected a level: for JSON, use --log-format json".to_owned());
    }
    for part in text.split(',') {
        // Validate bare levels here because `Targets` would parse a misspelled level as a target.
        if !part.contains('=') && (part.is_empty() || part.parse::<LevelFilter>().is_err()) {
            return Err(INVALID_FILTER.to_owned());
        }
    }
    text.parse().map_err(|_| INVALID_FILTER.to_owned())
}

const INVALID_FILTER: &str = "expected off, error, warn, info, debug, trace, or target=level,...";

/// Starts logging to stderr. Flush the returned writer before the process exits.
pub(crate) fn start(filter: Targets, format: Format) -> anyhow::Result<LogWriter> {
    let lines =
        LogWriter::to("stderr", std::io::stderr()).context("cannot start the log thread")?;
    let log = lines.clone();
    let is_journal = journal::has_stderr();
    let writer = if is_journal {
        BoxMakeWriter::new(Journal(log))
    } else {
        BoxMakeWriter::new(move || log.clone())
    };
    let layer = tracing_subscriber::fmt::layer().with_writer(writer);
    let layer = match format {
        // The journal records the time and the level itself.
        Format::Text if is_journal => {
            layer.with_ansi(false).without_time().with_level(false).boxed()
        }
        Format::Text => layer.with_ansi(chisme_terminal::stderr_has_colours()).boxed(),
        Format::Json => layer.json().flatten_event(true).with_span_list(false).boxed(),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(layer)
        .try_init()
        .context("logging is already initialized")?;
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_level_is_refused() {
        for good in [DEFAULT_FILTER, "off", "info", "DEBUG", "chisme=debug", "warn,chisme=trace"] {
            assert!(filter(good).is_ok(), "{good}");
        }
        for bad in ["", "loud", "chisme=loud", "info,,"] {
            assert!(filter(bad).is_err(), "{bad}");
        }
    }
}
