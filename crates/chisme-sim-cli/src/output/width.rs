//! Keeps the results within the width of a standard terminal.

use textwrap::{Options, WordSplitter};

pub(super) const WIDTH: usize = 80;

/// Breaks `line` into lines of at most [`WIDTH`] columns, and ends each with a newline. The later
/// lines are indented further than the first.
pub(super) fn wrap(line: &str) -> String {
    let indent = " ".repeat(line.len() - line.trim_start().len() + 4);
    // Scenario names have hyphens, and must stay in one piece so that they can be copied.
    let options = Options::new(WIDTH).word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(line, options.subsequent_indent(&indent)) + "\n"
}
