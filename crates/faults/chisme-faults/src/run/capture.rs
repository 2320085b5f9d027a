//! Routes the panics and the log lines of simulated processes to their run.

use std::fmt::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::{Arc, LazyLock, Mutex, Once, Weak};

use chisme_test::internal::HostId;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Metadata, Subscriber};
use tracing_log::{AsLog, LogTracer};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

use super::exit::handle_panic;
use crate::error::Error;
use crate::kernel::thread::{self, ThreadKind};
use crate::process::Process;
use crate::world::lock;
use crate::world::timeline::{Source, shorten};

/// The maximum number of characters of a span's value. `#[instrument]` records whole arguments.
const MAX_SPAN_VALUE: usize = 40;

/// The length at which a span takes no more fields. Code may record a field again and again.
const MAX_SPAN_BYTES: usize = 1_024;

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
        let Some(process) = Process::current() else { return ORIGINAL(panic) };
        handle_panic(&process, describe(panic));
        // Such a thread may have outlived its run, and work for another test.
        if thread::kind() == ThreadKind::Own {
            ORIGINAL(panic);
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

/// Prepares the program for [`logs`].
pub(crate) fn prepare() {
    // While only one dispatcher exists, tracing lets the first thread that reaches a log statement
    // decide whether it is enabled. That thread may run another test, without a subscriber.
    static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));
    LazyLock::force(&SECOND);
    // The `log` crate has one logger for the whole program. If the test has set its own, it stays.
    static LOGGER: Once = Once::new();
    LOGGER.call_once(|| _ = LogTracer::init_with_filter(LevelFilter::INFO.as_log()));
}

/// Records this thread's `tracing` events from the level INFO on, until the guard is dropped.
pub(crate) fn logs() -> DefaultGuard {
    tracing::subscriber::set_default(
        tracing_subscriber::registry().with(ToTimeline).with(LevelFilter::INFO),
    )
}

struct ToTimeline;

/// A span of the user's code, as the timeline shows it.
struct UserSpan {
    /// The processes share a thread, so a span that is held across an `await` stays entered in all.
    host: HostId,
    fields: Fields,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for ToTimeline {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(process) = Process::current() else { return };
        if is_from_node(attributes.metadata()) {
            return;
        }
        let mut fields = Fields { of: Of::Span, text: attributes.metadata().name().to_owned() };
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(UserSpan { host: process.id, fields });
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        if let Some(UserSpan { fields, .. }) = span.extensions_mut().get_mut() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let Some(process) = Process::current() else { return };
        if is_from_node(event.metadata()) {
            let mut fields = Fields { of: Of::NodeEvent, text: String::new() };
            event.record(&mut fields);
            return process.world.log(process.id, Source::Node, fields.text.trim());
        }
        let mut fields = Fields { of: Of::UserEvent, text: String::new() };
        event.record(&mut fields);
        // The innermost span comes first, because an excerpt cuts long lines.
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(own) = span.extensions().get::<UserSpan>()
                && own.host == process.id
            {
                _ = write!(fields.text, " [{}]", own.fields.text);
            }
        }
        process.world.log(process.id, Source::User, fields.text.trim());
    }
}

fn is_from_node(metadata: &Metadata<'_>) -> bool {
    matches!(metadata.target().split("::").next(), Some("chisme" | "chisme_proto"))
}

struct Fields {
    of: Of,
    text: String,
}

#[derive(Clone, Copy)]
enum Of {
    NodeEvent,
    UserEvent,
    Span,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        _ = match (field.name(), self.of) {
            (_, Of::Span) if self.text.len() > MAX_SPAN_BYTES => Ok(()),
            (name, Of::Span) => {
                write!(self.text, " {name}={}", shorten(&format!("{value:?}"), MAX_SPAN_VALUE))
            }
            ("message", Of::NodeEvent) => write!(self.text, "chisme: {value:?}"),
            ("message", Of::UserEvent) => write!(self.text, " {value:?}"),
            // These fields make a node's lines long, and differ between nodes for the same event.
            ("addr" | "reported_by", Of::NodeEvent) => Ok(()),
            // These fields say where a line of the `log` crate comes from.
            (name, _) if name.starts_with("log.") => Ok(()),
            (name, _) => write!(self.text, " {name}={value:?}"),
        };
    }
}
