//! Reports refused API requests and DNS queries in the status, the metrics and the log.
//!
//! Many clients swallow errors, so the operator would otherwise only see that a service is missing.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use metrics::{Counter, counter, describe_counter};
use parking_lot::Mutex;

use super::notices::{NoticeText, Notices};
use crate::api::events::EventKind;
use crate::api::formats::rfc3339;
use crate::api::status::Notice;
use crate::listener::source::Source;

const METRIC: &str = "chisme_requests_refused_total";

/// The maximum number of lines logged for one [`Reason`] per [`LOG_WINDOW`]. Duplicate lines are
/// suppressed.
const MAX_LINES_PER_WINDOW: usize = 5;
const LOG_WINDOW: Duration = Duration::from_secs(60);

/// How long a refused blocking query counts as a problem. Clients retry sooner than this.
const PROBLEM_DURATION: Duration = Duration::from_secs(30);

/// Request descriptions and explanations are truncated to this length, because both may contain
/// client input.
const MAX_TEXT_CHARS: usize = 240;

/// Why the agent refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The request is a write, and `--http-write true` is not set.
    ReadOnly,
    /// The request is a write or a subscription from or to a non-loopback address, and
    /// `--http-token-file` is not set.
    NotLoopback,
    /// The token is missing or wrong.
    Token,
    /// The request may have been sent by a web page in a browser.
    WebPage,
    /// The request is only allowed on the Unix socket.
    SocketOnly,
    /// The request is malformed, or has an invalid value.
    Invalid,
    /// The agent does not implement this part of the Consul API.
    Unsupported,
    /// The request is a blocking query, and the listener has reached its connection limit.
    TooManyQueries,
    /// A DNS query for a name outside `--dns-domain`.
    ForeignDomain,
}

impl Reason {
    const ALL: [Self; 9] = [
        Self::ReadOnly,
        Self::NotLoopback,
        Self::Token,
        Self::WebPage,
        Self::SocketOnly,
        Self::Invalid,
        Self::Unsupported,
        Self::TooManyQueries,
        Self::ForeignDomain,
    ];

    /// Returns the value for the metric's `reason` label.
    const fn label(self) -> &'static str {
        match self {
            Self::ReadOnly => "read_only",
            Self::NotLoopback => "not_loopback",
            Self::Token => "token",
            Self::WebPage => "web_page",
            Self::SocketOnly => "socket_only",
            Self::Invalid => "invalid",
            Self::Unsupported => "unsupported",
            Self::TooManyQueries => "too_many_queries",
            Self::ForeignDomain => "foreign_domain",
        }
    }
}

/// Recent refusals. Limits apply per reason so that a flood of one kind cannot hide other kinds.
pub(crate) struct Refusals {
    by_reason: BTreeMap<Reason, Mutex<History>>,
    /// A notice about the first client that sent a token even though no token file is configured.
    unchecked_token: OnceLock<Notice>,
}

struct History {
    counter: Counter,
    notices: Notices,
    log_limit: LogLimit,
    latest: Option<(Source, Instant)>,
}

/// Deduplicates and rate-limits log lines within a fixed window.
#[derive(Default)]
struct LogLimit {
    window_start: Option<Instant>,
    logged: Vec<String>,
}

impl Refusals {
    /// Registers the metric with the global recorder.
    pub(crate) fn new() -> Self {
        describe_counter!(METRIC, "API requests and DNS queries that the agent refused");
        let mut by_reason = BTreeMap::new();
        for reason in Reason::ALL {
            let history = History {
                counter: counter!(METRIC, "reason" => reason.label()),
                notices: Notices::default(),
                log_limit: LogLimit::default(),
                latest: None,
            };
            by_reason.insert(reason, Mutex::new(history));
        }
        Self { by_reason, unchecked_token: OnceLock::new() }
    }

    /// Records a refusal. `why` should name the setting that would allow the request, if any.
    ///
    /// `request` and `why` must not contain secrets. Both appear in the status report, which can be
    /// read without a token.
    pub(crate) fn add(&self, reason: Reason, client: Source, request: &str, why: &str) {
        let text = format!("refused {} from {client}: {}", printable(request), printable(why));
        let mut history = self.by_reason[&reason].lock();
        history.counter.increment(1);
        history.latest = Some((client, Instant::now()));
        if history.log_limit.allows(&text, Instant::now()) {
            tracing::warn!("{text}");
        }
        let kind = EventKind::Other("request_refused".to_owned());
        let notice = NoticeText { kind, text, count: 1, rejection: None };
        history.notices.add_text(notice, SystemTime::now());
    }

    /// Warns, once, that a client's token is being ignored. The operator may wrongly believe that
    /// tokens protect the agent.
    pub(crate) fn note_unchecked_token(&self, client: Source) {
        self.unchecked_token.get_or_init(|| {
            let text = format!(
                "{client} sent a token, but this agent checks no tokens: set --http-token-file to require one for writes"
            );
            tracing::warn!("{text}");
            let kind = EventKind::Other("token_ignored".to_owned());
            Notice { at: rfc3339(SystemTime::now()), kind, text, count: 1 }
        });
    }

    /// Describes a full listener, while it keeps refusing blocking queries.
    pub(crate) fn problem(&self, now: Instant) -> Option<String> {
        let (client, at) = self.by_reason[&Reason::TooManyQueries].lock().latest?;
        if now >= at + PROBLEM_DURATION {
            return None;
        }
        Some(format!(
            "the API has reached its connection limit, and refuses blocking queries from {client}: use fewer, or spread them over several agents"
        ))
    }

    /// Returns the notices for the status report.
    pub(crate) fn notices(&self) -> Vec<Notice> {
        let mut notices = Vec::from_iter(self.unchecked_token.get().cloned());
        for history in self.by_reason.values() {
            notices.extend(history.lock().notices.list());
        }
        notices
    }
}

impl LogLimit {
    fn allows(&mut self, line: &str, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now >= start + LOG_WINDOW) {
            *self = Self { window_start: Some(now), logged: Vec::new() };
        }
        if self.logged.len() == MAX_LINES_PER_WINDOW || self.logged.iter().any(|old| old == line) {
            return false;
        }
        self.logged.push(line.to_owned());
        true
    }
}

/// Truncates client input and replaces characters that could forge log lines or control a
/// terminal.
fn printable(text: &str) -> String {
    let mut safe = String::new();
    for character in text.chars().take(MAX_TEXT_CHARS) {
        let is_printable = character == ' ' || character.is_ascii_graphic();
        safe.push(if is_printable { character } else { '?' });
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_repeats_a_line_once_per_window_and_limits_a_flood() {
        let mut limit = LogLimit::default();
        let start = Instant::now();
        assert!(limit.allows("one", start));
        assert!(!limit.allows("one", start + LOG_WINDOW - Duration::from_secs(1)));
        let logged = (0..100).filter(|number| limit.allows(&number.to_string(), start)).count();
        assert_eq!(logged, MAX_LINES_PER_WINDOW - 1);
        assert!(limit.allows("one", start + LOG_WINDOW));
    }

    #[test]
    fn refused_blocking_query_is_a_problem_for_a_while() {
        let refusals = Refusals::new();
        let start = Instant::now();
        refusals.add(Reason::ReadOnly, Source::Local, "PUT /v1/tags", "read-only");
        assert_eq!(refusals.problem(start), None);
        refusals.add(Reason::TooManyQueries, Source::Local, "GET /", "no room");
        assert!(refusals.problem(start).is_some());
        assert_eq!(refusals.problem(Instant::now() + PROBLEM_DURATION), None);
    }

    #[test]
    fn flood_of_one_reason_hides_no_other_reason() {
        let refusals = Refusals::new();
        refusals.add(Reason::ReadOnly, Source::Local, "PUT /v1/tags", "read-only");
        for host in 0..=255 {
            let client = Source::Ip([10, 0, 0, host].into());
            refusals.add(Reason::Invalid, client, "GET /", &"\n\u{1b}[2J".repeat(1_000));
        }
        let notices = refusals.notices();
        assert!(notices.len() < 10 && notices[0].text.contains("read-only"), "{notices:?}");
        assert!(notices.iter().all(|one| one.text.len() < 300 && !one.text.contains('\n')));
    }
}
