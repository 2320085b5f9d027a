//! Checks that comments fit in 100 columns. Stable rustfmt does not wrap comments, and the other
//! languages have no formatter here.
//!
//! Comments are recognised line by line, without a full parser for each language. Markdown and
//! data files, such as golden vectors, are not checked.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{entries, files, repository};

const MAX_WIDTH: usize = 100;

/// The folders to check. They are listed explicitly so that untracked folders, such as those
/// holding editor settings, are skipped.
const FOLDERS: [&str; 6] = [".cargo", ".ci", ".github", "crates", "simulations", "tests"];

/// A language's comment syntax.
struct Syntax {
    /// The marker that starts a line comment.
    line: &'static str,
    /// The opening and closing delimiters of block comments and docstrings.
    blocks: &'static [(&'static str, &'static str)],
}

const TRIPLE_QUOTE: &str = "\"\"\"";

const C: Syntax = Syntax { line: "//", blocks: &[("/*", "*/")] };
const HTML: Syntax = Syntax { line: "//", blocks: &[("/*", "*/"), ("<!--", "-->")] };
const HANDLEBARS: Syntax = Syntax { line: "{{!", blocks: &[("{{!", "}}")] };
const SHELL: Syntax = Syntax { line: "#", blocks: &[] };
const ERLANG: Syntax = Syntax { line: "%", blocks: &[] };
const ZONE: Syntax = Syntax { line: ";", blocks: &[] };
const PYTHON: Syntax =
    Syntax { line: "#", blocks: &[(TRIPLE_QUOTE, TRIPLE_QUOTE), ("r\"\"\"", TRIPLE_QUOTE)] };
const ELIXIR: Syntax = Syntax {
    line: "#",
    blocks: &[("@doc \"\"\"", TRIPLE_QUOTE), ("@moduledoc \"\"\"", TRIPLE_QUOTE)],
};
/// Treats the prose fields of scenario files as comments.
const TOML: Syntax = Syntax {
    line: "#",
    blocks: &[
        ("why = \"\"\"", TRIPLE_QUOTE),
        ("expected = \"\"\"", TRIPLE_QUOTE),
        ("source = \"\"\"", TRIPLE_QUOTE),
        ("why = \"", "\""),
        ("expected = \"", "\""),
        ("source = \"", "\""),
    ],
};

#[test]
fn comments_fit_in_100_columns() {
    let mut problems = Vec::new();
    for file in candidates() {
        // Skip binary files.
        let Ok(text) = fs::read_to_string(&file) else { continue };
        let Some(syntax) = syntax_of(&file, &text) else { continue };
        let name = file.strip_prefix(repository()).expect("the file is in the repository");
        for number in wide_comments(&text, &syntax) {
            problems.push(format!("{}:{number}", name.display()));
        }
    }
    assert!(
        problems.is_empty(),
        "wrap these comments at {MAX_WIDTH} columns:\n{}",
        problems.join("\n")
    );
}

#[test]
fn only_wide_comments_are_reported() {
    let cases: &[(&str, &str, &[usize])] = &[
        ("a.rs", "/// WIDE\nf(\"WIDE\");\nf(); // WIDE\nf(\"a // WIDE\");", &[1, 3]),
        ("a.rs", "// <https://WIDE>\n/// [a b]: https://WIDE\n// See https://WIDE", &[3]),
        ("a.js", "/*\nWIDE\n*/\nWIDE\nf(); /* WIDE */\nWIDE", &[2, 5]),
        ("a.html", "<!-- WIDE -->\n<p>WIDE", &[1]),
        ("a.py", "\"\"\"a\nWIDE\n\"\"\"\nWIDE\n# WIDE", &[2, 5]),
        ("a.py", "data = \"\"\"\nWIDE\n\"\"\"\nWIDE", &[]),
        ("run", "#!/usr/bin/env python3\n\"\"\"WIDE\"\"\"\nWIDE", &[2]),
        ("job", "# WIDE\necho $# WIDE", &[1]),
        ("a.toml", "why = \"\"\"\nWIDE\"\"\"\nsource = \"WIDE\"\nlink = \"WIDE\"", &[2, 3]),
    ];
    for (name, source, expected) in cases {
        let text = source.replace("WIDE", &"x".repeat(MAX_WIDTH + 1));
        let syntax = syntax_of(Path::new(name), &text).expect("the language is known");
        assert_eq!(wide_comments(&text, &syntax), *expected, "{name}: {source}");
    }
    let at_limit = format!("# {}", "µ".repeat(MAX_WIDTH - 2));
    assert_eq!(wide_comments(&format!("{at_limit}\n{at_limit}."), &SHELL), [2]);
}

/// Returns the top-level TOML files and the files in [`FOLDERS`], except for generated ones.
fn candidates() -> Vec<PathBuf> {
    let mut found = entries(repository());
    found.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
    for folder in FOLDERS {
        found.extend(files(&repository().join(folder)));
    }
    for generated in ["corpus", "artifacts", "_build"] {
        found.retain(|file| !file.iter().any(|part| part == generated));
    }
    found
}

fn syntax_of(file: &Path, text: &str) -> Option<Syntax> {
    match file.extension().unwrap_or_default().to_str()? {
        "rs" | "js" | "css" | "c" | "pml" => Some(C),
        "html" => Some(HTML),
        "hbs" => Some(HANDLEBARS),
        "toml" => Some(TOML),
        "ex" | "exs" => Some(ELIXIR),
        "zone" => Some(ZONE),
        "py" => Some(PYTHON),
        "" if text.starts_with("#!/usr/bin/env python") => Some(PYTHON),
        "erl" => Some(ERLANG),
        "" | "gnuplot" | "sh" | "yml" | "yaml" | "conf" | "service" => Some(SHELL),
        _ if file.ends_with("requirements.txt") => Some(SHELL),
        _ => None,
    }
}

/// Returns the 1-based numbers of the lines that contain a comment and are too wide.
fn wide_comments(text: &str, syntax: &Syntax) -> Vec<usize> {
    let mut numbers = Vec::new();
    let mut state = State::Code;
    for (index, line) in text.lines().enumerate() {
        let has_comment = state.advance(line.trim_start(), syntax);
        if has_comment && line.chars().count() > MAX_WIDTH && !is_lone_url(line) {
            numbers.push(index + 1);
        }
    }
    numbers
}

/// The construct that is open at the start of a line.
#[derive(Clone, Copy)]
enum State {
    Code,
    BlockComment {
        close: &'static str,
    },
    /// A triple-quoted string. This is tracked so that its closing quotes are not mistaken for the
    /// start of a docstring.
    String,
}

impl State {
    /// Consumes a line and returns whether it contains a comment.
    fn advance(&mut self, line: &str, syntax: &Syntax) -> bool {
        let (close, is_comment) = match *self {
            Self::Code => return self.advance_in_code(line, syntax),
            Self::BlockComment { close } => (close, true),
            Self::String => (TRIPLE_QUOTE, false),
        };
        if line.contains(close) {
            *self = Self::Code;
        }
        is_comment
    }

    fn advance_in_code(&mut self, line: &str, syntax: &Syntax) -> bool {
        for (open, close) in syntax.blocks {
            if let Some(rest) = line.strip_prefix(open) {
                *self = Self::BlockComment { close };
                return self.advance(rest, syntax);
            }
        }
        if line.starts_with(syntax.line) || has_trailing_comment(line, syntax.line) {
            return true;
        }
        if syntax.blocks.iter().any(|(_, close)| *close == TRIPLE_QUOTE) {
            if line.matches(TRIPLE_QUOTE).count() == 1 {
                *self = Self::String;
            }
            return false;
        }
        syntax.blocks.iter().any(|(open, _)| has_trailing_comment(line, open))
    }
}

/// Returns whether `marker` appears between spaces and outside double quotes.
fn has_trailing_comment(line: &str, marker: &str) -> bool {
    let marker = format!(" {marker} ");
    let line = line.replace("\\\"", "");
    let mut unquoted_parts = line.split('"').step_by(2);
    unquoted_parts.any(|part| part.contains(&marker))
}

/// Returns whether the line is only a URL or a Markdown link definition, which cannot be wrapped.
fn is_lone_url(line: &str) -> bool {
    let (before, last_word) = line.rsplit_once(' ').unwrap_or(("", line));
    last_word.contains("://") && (before.ends_with("]:") || !before.contains(char::is_alphanumeric))
}
