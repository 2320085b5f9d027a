//! Resolves dotted key paths such as `fault.0.for` to TOML values, and to line numbers for error
//! messages.

use std::fmt;

use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table, Value};

/// An error in a scenario file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScenarioError {
    /// The text is not valid TOML or does not match the schema. The message includes the line,
    /// column and key.
    #[error("{0}")]
    Syntax(String),
    /// The values are valid by themselves but not together.
    #[error("{place}: {problem}")]
    Meaning {
        /// The key that caused the error.
        place: String,
        /// The error, and how to fix it.
        problem: String,
    },
}

/// Creates a validation error for the key `place`. An empty key refers to the whole table.
pub(super) fn invalid(place: impl fmt::Display, problem: impl fmt::Display) -> ScenarioError {
    ScenarioError::Meaning { place: place.to_string(), problem: problem.to_string() }
}

impl ScenarioError {
    /// Maps the key and message of a validation error. Syntax errors pass through unchanged.
    pub(super) fn map(self, change: impl FnOnce(String, String) -> (String, String)) -> Self {
        let Self::Meaning { place, problem } = self else { return self };
        let (place, problem) = change(place, problem);
        Self::Meaning { place, problem }
    }

    /// Prefixes the error's key with the path of the enclosing table.
    pub(super) fn within(self, table: &str) -> Self {
        self.map(|key, problem| {
            (if key.is_empty() { table.to_owned() } else { format!("{table}.{key}") }, problem)
        })
    }

    /// Adds the key's line number to the error, if the key appears in `text`.
    pub(super) fn in_file(self, text: &str) -> Self {
        self.map(|place, problem| match line(text, &place) {
            Some(line) => (format!("line {line}, {place}"), problem),
            None => (place, problem),
        })
    }
}

/// Returns the line number of a key, falling back to the nearest enclosing table or array.
fn line(text: &str, path: &str) -> Option<usize> {
    let file = DeTable::parse(text).ok()?;
    let at = span_in(file.get_ref(), path)?;
    Some(text.get(..at)?.matches('\n').count() + 1)
}

fn span_in(table: &DeTable<'_>, path: &str) -> Option<usize> {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    let find = |name: &str| table.iter().find(|(key, _)| key.get_ref().as_ref() == name);
    if let Some((key, _)) = find(path) {
        return Some(key.span().start);
    }
    let (key, value) = find(step)?;
    Some(span_of(value, rest).unwrap_or_else(|| key.span().start))
}

fn span_of(value: &Spanned<DeValue<'_>>, path: &str) -> Option<usize> {
    match value.get_ref() {
        DeValue::Table(table) => span_in(table, path),
        DeValue::Array(list) => {
            let (step, rest) = path.split_once('.').unwrap_or((path, ""));
            let inner = list.get(step.parse::<usize>().ok()?)?;
            Some(span_of(inner, rest).unwrap_or_else(|| inner.span().start))
        }
        _ => None,
    }
}

/// Returns the value at a path such as `fault.0.for`.
pub(crate) fn entry<'a>(table: &'a Table, path: &str) -> Option<&'a Value> {
    let mut steps = path.split('.');
    let first = table.get(steps.next()?)?;
    steps.try_fold(first, |here, step| match here {
        Value::Table(inner) => inner.get(step),
        Value::Array(list) => list.get(step.parse::<usize>().ok()?),
        _ => None,
    })
}

/// Sets or removes the value at `path`. Missing tables are created, but array elements must exist.
/// Returns `None` if the path cannot be resolved.
pub(crate) fn replace(table: &mut Table, path: &str, value: Option<Value>) -> Option<()> {
    let Some((step, rest)) = path.split_once('.') else {
        match value {
            Some(value) => table.insert(path.to_owned(), value),
            None => table.remove(path),
        };
        return Some(());
    };
    match table.entry(step).or_insert_with(|| Value::Table(Table::new())) {
        Value::Table(inner) => replace(inner, rest, value),
        Value::Array(list) => {
            let (number, rest) = rest.split_once('.')?;
            let item = list.get_mut(number.parse::<usize>().ok()?)?;
            replace(item.as_table_mut()?, rest, value)
        }
        _ => None,
    }
}
