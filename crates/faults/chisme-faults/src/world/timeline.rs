//! Records what happens in a run, and selects the lines that explain a failure.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::mem::discriminant;
use std::time::Duration;

use crate::error::{Cause, wording};

/// The maximum number of recorded lines. At the limit, the oldest log line is dropped.
const MAX_LINES: usize = 100_000;

/// The size of an excerpt.
const EXCERPT_LINES: usize = 24;
const EXCERPT_COLUMNS: usize = 120;

/// How many of the user's last log lines an excerpt prefers to all other logs.
const LAST_LINES: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    lines: VecDeque<Line>,
    /// The first failure. Nothing is recorded after it.
    pub(crate) breakdown: Option<Breakdown>,
}

/// The event that has failed a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Breakdown {
    pub(crate) at: Duration,
    pub(crate) host: String,
    pub(crate) cause: Cause,
}

#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) at: Duration,
    pub(crate) host: String,
    pub(crate) source: Source,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A fault begins or ends. The line's host is the victim.
    Fault,
    /// A process starts or exits, or gains or loses a lease.
    Status,
    /// The user's code logs.
    User,
    /// A statement has waited long for a lock in a database.
    LockWait,
    /// A node logs.
    Node,
    /// A round of a check returns an error.
    Check,
}

/// Which lines an excerpt keeps, the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Fault,
    /// What the user's code did just before a fault or the failure.
    Context,
    Status,
    /// A log line of the user that differs in more than its values from the host's earlier ones.
    NewUserLog,
    /// The first report of an event, which other hosts may repeat.
    NewEvent,
}

impl Breakdown {
    /// Returns whether both are the same failure, apart from the values in their messages.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (&self.cause, &other.cause) {
            (
                Cause::Panic(one) | Cause::MainPanic(one),
                Cause::Panic(other) | Cause::MainPanic(other),
            )
            | (Cause::Exit(one), Cause::Exit(other))
            | (Cause::CrashLoop { error: one, .. }, Cause::CrashLoop { error: other, .. })
            | (Cause::NoRecovery { error: one, .. }, Cause::NoRecovery { error: other, .. }) => {
                one.location == other.location && wording(&one.message) == wording(&other.message)
            }
            (Cause::Escape(one), Cause::Escape(other)) => one == other,
            (ours, theirs) => discriminant(ours) == discriminant(theirs) && self.host == other.host,
        }
    }
}

impl Timeline {
    pub(crate) fn push(&mut self, line: Line) {
        if self.breakdown.is_some() {
            return;
        }
        if self.lines.len() >= MAX_LINES {
            let oldest_log = self.lines.iter().position(|line| line.source != Source::Fault);
            self.lines.remove(oldest_log.unwrap_or(0));
        }
        self.lines.push_back(line);
    }

    /// Formats all lines.
    pub(crate) fn full(&self) -> Vec<String> {
        let width = self.host_width();
        self.lines.iter().map(|line| line.format(width)).collect()
    }

    /// Formats the important lines from the first fault on, or from the start if there is none.
    pub(crate) fn excerpt(&self) -> Vec<String> {
        let mut ranked = self.ranked();
        ranked.sort_by_key(|&(rank, index)| (rank, Reverse(index)));
        let mut chosen = BTreeSet::new();
        for (_, index) in ranked {
            if chosen.len() < EXCERPT_LINES {
                chosen.insert(index);
            }
        }
        let width = self.host_width();
        chosen
            .into_iter()
            .map(|index| shorten(&self.lines[index].format(width), EXCERPT_COLUMNS))
            .collect()
    }

    /// Returns the indices of the lines that are worth showing, possibly with several ranks each.
    fn ranked(&self) -> Vec<(Rank, usize)> {
        let first = self.lines.iter().position(|line| line.source == Source::Fault).unwrap_or(0);
        let mut ranked = Vec::new();
        // A wait from before the first fault may still go on.
        let wait = self.lines.range(..first).rposition(|line| line.source == Source::LockWait);
        ranked.extend(wait.map(|index| (Rank::Status, index)));
        let mut user_lines = Vec::new();
        let mut seen = BTreeSet::new();
        for (index, line) in self.lines.iter().enumerate().skip(first) {
            let (rank, key) = match line.source {
                Source::Fault => {
                    ranked.extend(self.log_just_before(index).map(|log| (Rank::Context, log)));
                    (Rank::Fault, None)
                }
                Source::Status => (Rank::Status, None),
                Source::User => {
                    user_lines.push(index);
                    (Rank::NewUserLog, Some((line.host.as_str(), wording(&line.text))))
                }
                Source::LockWait => {
                    (Rank::Context, Some((line.host.as_str(), wording(&line.text))))
                }
                Source::Node => (Rank::NewEvent, Some(("", vec![line.text.as_str()]))),
                Source::Check => (Rank::NewEvent, Some(("", wording(&line.text)))),
            };
            if key.is_none_or(|key| seen.insert(key)) {
                ranked.push((rank, index));
            }
        }
        for &index in user_lines.iter().rev().take(LAST_LINES) {
            ranked.push((Rank::Context, index));
        }
        ranked
    }

    /// Returns the victim's last log line in the second before a fault's line.
    fn log_just_before(&self, index: usize) -> Option<usize> {
        let fault = &self.lines[index];
        let mut earlier = self.lines.range(..index);
        let last =
            earlier.rposition(|line| line.source == Source::User && line.host == fault.host)?;
        (fault.at - self.lines[last].at <= Duration::from_secs(1)).then_some(last)
    }

    fn host_width(&self) -> usize {
        self.lines.iter().map(|line| line.host.len()).max().unwrap_or(0)
    }
}

impl Line {
    fn format(&self, host_width: usize) -> String {
        let label = if self.source == Source::Fault { ">>>" } else { &self.host };
        format!("{:8.3}s  {label:host_width$}  {}", self.at.as_secs_f64(), self.text)
    }
}

/// Returns the text as one line of at most `columns` characters.
pub(crate) fn shorten(line: &str, columns: usize) -> String {
    let line = line.replace('\n', " ");
    match line.char_indices().nth(columns - 1) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}
