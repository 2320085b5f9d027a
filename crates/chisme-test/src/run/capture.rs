//! Routes the panics and the log lines of simulated processes to their run.

use std::fmt::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::{Arc, LazyLock, Mutex, Weak};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

use crate::error::{Cause, Error};
use crate::process::Process;
use crate::world::lock;
use crate::world::timeline::Source;

type Hook = Box<dyn Fn(&PanicHookInfo<'_>) + Send + Sync>;

/// Installs a panic hook, because tokio swallows the panics of spawned tasks. Installs it again if
/// other code has replaced it. Panics outside of a simulation go to the original hook, which
/// prints the report.
pub(crate) fn panics() {
    static ORIGINAL: LazyLock<Hook> = LazyLock::new(panic::take_hook);
    static HOOK: Mutex<Weak<()>> = Mutex::new(Weak::new());
    let mut hook = lock(&HOOK);
    if hook.strong_count() > 0 {
        return;
    }
    let installed = Arc::new(());
    *hook = Arc::downgrade(&installed);
    LazyLock::force(&ORIGINAL);
    panic::set_hook(Box::new(move |panic| {
        let _installed = &installed;
        match Process::current() {
            Some(process) => process.world.fail(process.id, Cause::Panic(describe(panic))),
            None => ORIGINAL(panic),
        }
    }));
}

fn describe(panic: &PanicHookInfo<'_>) -> Error {
    let payload = panic.payload();
    let message = match payload.downcast_ref::<&str>() {
        Some(text) => (*text).to_owned(),
        None => payload.downcast_ref::<String>().cloned().unwrap_or_default(),
    };
    Error { message, location: panic.location().map(ToString::to_string).unwrap_or_default() }
}

/// Records this thread's `tracing` events from the level INFO on, until the guard is dropped.
pub(crate) fn logs() -> DefaultGuard {
    // While only one dispatcher exists, tracing lets the first thread that reaches a log statement
    // decide whether it is enabled. That thread may run another test, without a subscriber.
    static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));
    LazyLock::force(&SECOND);
    tracing::subscriber::set_default(
        tracing_subscriber::registry().with(ToTimeline).with(LevelFilter::INFO),
    )
}

struct ToTimeline;

impl<S: Subscriber> Layer<S> for ToTimeline {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(process) = Process::current() else { return };
        let is_from_node =
            matches!(event.metadata().target().split("::").next(), Some("chisme" | "chisme_proto"));
        let source = if is_from_node { Source::Node } else { Source::User };
        let mut fields = Fields { source, text: String::new() };
        event.record(&mut fields);
        process.world.log(process.id, source, fields.text.trim());
    }
}

struct Fields {
    source: Source,
    text: String,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        _ = match (field.name(), self.source) {
            ("message", Source::Node) => write!(self.text, "chisme: {value:?}"),
            ("message", _) => write!(self.text, " {value:?}"),
            // These fields make a node's lines long, and differ between nodes for the same event.
            ("addr" | "reported_by", Source::Node) => Ok(()),
            (name, _) => write!(self.text, " {name}={value:?}"),
        };
    }
}
