//! Checks that Rust comments fit in 100 columns, because stable rustfmt does not wrap them.

use crate::{files, read, repository};

const MAX_WIDTH: usize = 100;

#[test]
fn comments_fit_in_100_columns() {
    let mut problems = Vec::new();
    for folder in ["crates", "simulations", "tests"] {
        for file in files(&repository().join(folder)) {
            if file.extension().is_none_or(|extension| extension != "rs") {
                continue;
            }
            for number in wide_comments(&read(&file)) {
                problems.push(format!("{}:{number}", file.display()));
            }
        }
    }
    assert!(problems.is_empty(), "wrap these comments at {MAX_WIDTH} columns: {problems:#?}");
}

#[test]
fn only_wide_comments_are_reported() {
    let report = |source: &str| wide_comments(&source.replace("WIDE", &"x".repeat(MAX_WIDTH)));
    assert_eq!(report("/// WIDE\nf(\"WIDE\");\nf(); // WIDE\nf(\"a // WIDE\");"), [1, 3]);
    assert_eq!(report("// <https://WIDE>\n/// [a b]: https://WIDE\n// See https://WIDE"), [3]);
    let at_limit = format!("// {}", "µ".repeat(MAX_WIDTH - 3));
    assert_eq!(report(&format!("{at_limit}\n{at_limit}.")), [2]);
}

/// Returns the 1-based numbers of the lines that contain a comment and are too wide.
fn wide_comments(text: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if line.chars().count() > MAX_WIDTH && has_comment(line) && !is_lone_url(line) {
            numbers.push(index + 1);
        }
    }
    numbers
}

fn has_comment(line: &str) -> bool {
    let line = line.replace("\\\"", "");
    let mut unquoted_parts = line.split('"').step_by(2);
    line.trim_start().starts_with("//") || unquoted_parts.any(|part| part.contains(" // "))
}

/// Returns whether the line is only a URL or a Markdown link definition, which cannot be wrapped.
fn is_lone_url(line: &str) -> bool {
    let (before, last_word) = line.rsplit_once(' ').unwrap_or(("", line));
    last_word.contains("://") && (before.ends_with("]:") || !before.contains(char::is_alphanumeric))
}
