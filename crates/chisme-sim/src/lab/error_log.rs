//! Captures the first error that a node logs. Any logged error fails the run.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The first error logged while [`listen`](Errors::listen) ran.
#[derive(Clone, Debug, Default)]
pub(crate) struct Errors(Arc<Mutex<Option<String>>>);

impl Errors {
    /// Runs `work`, capturing the first error that it logs on this thread.
    pub(crate) fn listen<T>(&self, work: impl FnOnce() -> T) -> T {
        tracing::subscriber::with_default(self.clone(), work)
    }

    pub(crate) fn first(&self) -> Option<String> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }
}

impl Subscriber for Errors {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::ERROR)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().target().to_owned();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            line += &match field.name() {
                "message" => format!(": {value:?}"),
                name => format!(" {name}={value:?}"),
            };
        });
        self.0.lock().expect("the lock is not poisoned").get_or_insert(line);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_are_collected() {
        let errors = Errors::default();
        errors.listen(|| {
            tracing::warn!("only a warning");
            tracing::error!(members = 3, "the table is wrong");
        });
        let first = errors.first().expect("an error was logged");
        assert!(first.contains("the table is wrong") && first.contains("members=3"), "{first}");
        errors.listen(|| tracing::error!("another one"));
        assert_eq!(errors.first(), Some(first), "one is enough to fail a run");
    }
}
