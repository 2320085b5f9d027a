//! Splits a simple query into steps that the server runs one by one.
//!
//! Between two steps, the bridge can read the timeouts that the query has set, and can let other
//! sessions run before a commit. The server runs statements outside of `BEGIN` and `COMMIT` in an
//! implicit transaction, so the steps get a transaction of the bridge's own there. See "Multiple
//! Statements in a Simple Query" in the manual of Postgres.

use std::collections::VecDeque;

use super::lexer::{Token, statements, tokens};
use super::sql::Usage;

/// The first words of the statements whose commit is held back even if they come alone. Others,
/// such as `VACUUM`, may not run in a transaction.
const DATA_STATEMENTS: [&str; 8] =
    ["select", "insert", "update", "delete", "merge", "with", "execute", "("];

/// Changes of the schema are held back too, unless one of these words rules a transaction out.
const SCHEMA_STATEMENTS: [&str; 4] = ["create", "alter", "drop", "truncate"];
const NOT_IN_TRANSACTION: [&str; 5] =
    ["concurrently", "database", "tablespace", "system", "subscription"];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) sql: String,
    pub(super) author: Author,
    pub(super) timing: Timing,
    /// The transaction that is open when the step begins.
    pub(super) within: Transaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    Client,
    /// The client sees only the errors of such a step.
    Kit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    AtOnce,
    NextTick,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    Implicit,
    Explicit,
}

/// What a statement does to the transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Control {
    Begin,
    End,
    /// It is allowed only in an explicit transaction, and leaves one open.
    Within,
    Nothing,
}

impl Step {
    pub(super) fn of_bridge(sql: &str, timing: Timing, within: Transaction) -> Self {
        Self { sql: sql.to_owned(), author: Author::Kit, timing, within }
    }
}

/// Returns the steps of a query that arrives `within` a transaction, at least one.
pub(super) fn split(sql: &str, within: Transaction, usage: &mut Usage) -> VecDeque<Step> {
    let tokens = tokens(sql);
    let statements = statements(&tokens);
    if let Some(steps) = split_statements(sql, &statements, within) {
        return steps;
    }
    if within == Transaction::None {
        usage.has_immediate_commits |= statements.iter().any(|statement| may_write(statement));
    }
    if statements.len() > 1 {
        usage.has_inexact_timeouts |= tokens.iter().any(|token| token.is("chisme"));
    }
    [Step { sql: sql.to_owned(), author: Author::Client, timing: Timing::AtOnce, within }].into()
}

/// Returns `None` if the query must reach the server as a whole.
fn split_statements(
    sql: &str,
    statements: &[&[Token<'_>]],
    mut within: Transaction,
) -> Option<VecDeque<Step>> {
    match statements {
        [] => return None,
        [only] if !is_held_back_alone(only) => return None,
        _ => {}
    }
    let mut steps = VecDeque::new();
    for statement in statements {
        let control = control(statement);
        if is_unsplittable(statement) {
            return None;
        }
        // Only the server's own implicit transaction gives the right error.
        if control == Control::Within && within != Transaction::Explicit {
            return None;
        }
        if control == Control::Nothing && within == Transaction::None {
            steps.push_back(Step::of_bridge("begin", Timing::AtOnce, within));
            within = Transaction::Implicit;
        }
        let is_commit = statement[0].is_any(&["commit", "end"]);
        steps.push_back(Step {
            sql: sql[statement[0].start..statement[statement.len() - 1].end()].to_owned(),
            author: Author::Client,
            timing: if is_commit { Timing::NextTick } else { Timing::AtOnce },
            within,
        });
        within = match control {
            Control::Begin => Transaction::Explicit,
            Control::End => Transaction::None,
            Control::Within | Control::Nothing => within,
        };
    }
    if within == Transaction::Implicit {
        steps.push_back(Step::of_bridge("commit", Timing::NextTick, within));
    }
    Some(steps)
}

fn is_held_back_alone(statement: &[Token<'_>]) -> bool {
    if statement[0].is_any(&SCHEMA_STATEMENTS) {
        return !statement.iter().any(|token| token.is_any(&NOT_IN_TRANSACTION));
    }
    statement[0].is_any(&DATA_STATEMENTS)
}

fn control(statement: &[Token<'_>]) -> Control {
    let first = statement[0];
    if first.is_any(&["begin", "start"]) {
        return Control::Begin;
    }
    if first.is_any(&["savepoint", "release"]) {
        return Control::Within;
    }
    if !first.is_any(&["commit", "end", "rollback", "abort"]) {
        return Control::Nothing;
    }
    let is_to_savepoint = statement.iter().any(|token| token.is("to"));
    if is_to_savepoint || has_pair(statement, "and", "chain") {
        Control::Within
    } else {
        Control::End
    }
}

/// `COPY` has a dialogue of its own, and the body of `BEGIN ATOMIC` has semicolons.
fn is_unsplittable(statement: &[Token<'_>]) -> bool {
    statement[0].is("copy")
        || has_pair(statement, "begin", "atomic")
        || has_pair(statement, "prepare", "transaction")
}

fn may_write(statement: &[Token<'_>]) -> bool {
    let reads_data = statement.iter().any(|token| token.is("stdin"));
    statement[0].is_any(&["call", "do"]) || (statement[0].is("copy") && reads_data)
}

fn has_pair(statement: &[Token<'_>], first: &str, second: &str) -> bool {
    statement.array_windows().any(|[a, b]| a.is(first) && b.is(second))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shows the bridge's steps in brackets, and the wait for the next tick as dots.
    fn outline(sql: &str, within: Transaction) -> String {
        let mut parts = Vec::new();
        for Step { sql, author, timing, .. } in split(sql, within, &mut Usage::default()) {
            let wait = if timing == Timing::NextTick { ".. " } else { "" };
            match author {
                Author::Client => parts.push(format!("{wait}{sql}")),
                Author::Kit => parts.push(format!("{wait}[{sql}]")),
            }
        }
        parts.join(" | ")
    }

    #[test]
    fn each_commit_waits_for_the_next_tick() {
        for (sql, steps) in [
            ("delete from t;", "[begin] | delete from t | .. [commit]"),
            ("drop table t", "[begin] | drop table t | .. [commit]"),
            ("set a = 1; lock t", "[begin] | set a = 1 | lock t | .. [commit]"),
            ("begin; table t; commit", "begin | table t | .. commit"),
            ("table t; begin; savepoint s", "[begin] | table t | begin | savepoint s"),
            ("rollback; table t", "rollback | [begin] | table t | .. [commit]"),
        ] {
            assert_eq!(outline(sql, Transaction::None), steps);
        }
        assert_eq!(
            outline("rollback to s; table t", Transaction::Explicit),
            "rollback to s | table t"
        );
    }

    #[test]
    fn query_that_a_transaction_would_change_stays_whole() {
        for sql in [
            "",
            "vacuum",
            "create index concurrently on t (n)",
            "table t; savepoint s",
            "table t; commit and chain",
            "table t; copy t from stdin",
            "create function f() returns int begin atomic select 1; end",
        ] {
            assert_eq!(outline(sql, Transaction::None), sql);
        }
    }

    #[test]
    fn write_whose_commit_is_not_held_back_is_noticed() {
        let mut usage = Usage::default();
        split("call claim()", Transaction::Explicit, &mut usage);
        assert!(!usage.has_immediate_commits);
        split("call claim()", Transaction::None, &mut usage);
        assert!(usage.has_immediate_commits);
    }
}
