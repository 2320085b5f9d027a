//! Builds the shell command that replays a run with the same scenario, overrides and seed.

use std::borrow::Cow;
use std::path::Path;

use chisme_sim::Point;
use chisme_sim::outcome::Outcome;

use crate::args::Overrides;

/// The scenario argument and overrides needed to replay a run.
#[derive(Clone, Debug)]
pub(crate) struct ReplayCommand {
    selector: String,
    /// The folder given by `--dir`, or `None` if `selector` is a file or was found without `--dir`.
    dir: Option<String>,
    /// The keys and values of `--set`.
    set: Vec<(String, String)>,
}

impl ReplayCommand {
    /// Creates a replay command for the scenario argument `selector`. `dir` is the value of
    /// `--dir`.
    pub(crate) fn new(selector: &str, dir: Option<&Path>, overrides: &Overrides) -> Self {
        let mut set = Vec::new();
        for text in &overrides.set {
            let (key, value) = text.split_once('=').unwrap_or((text, ""));
            set.push((key.trim().to_owned(), value.to_owned()));
        }
        Self { selector: selector.to_owned(), dir: dir.map(|dir| dir.display().to_string()), set }
    }

    /// Creates a replay command for a scenario file, without overrides.
    pub(crate) fn file(path: &Path) -> Self {
        Self::new(&path.display().to_string(), None, &Overrides::none())
    }

    /// Returns the command line that replays `run` at the given grid point.
    pub(crate) fn for_run(&self, point: &Point, run: &Outcome) -> String {
        // Grid point values take precedence over `--set`.
        let mut set = self.set.clone();
        set.retain(|(key, _)| !point.contains_key(key));
        for (key, value) in point {
            set.push((key.clone(), value.to_string()));
        }
        let mut words = vec![self.selector.clone(), "--seed".to_owned(), run.seed.to_string()];
        if let Some(dir) = &self.dir {
            words.extend(["--dir".to_owned(), dir.clone()]);
        }
        for (key, value) in set {
            words.extend(["--set".to_owned(), format!("{key}={value}")]);
        }
        let words: Vec<Cow<'_, str>> = words.iter().map(|word| quoted(word)).collect();
        format!("chisme-sim replay {}", words.join(" "))
    }
}

/// Single-quotes a word for the shell, if necessary.
pub(crate) fn quoted(word: &str) -> Cow<'_, str> {
    if !word.is_empty() && word.chars().all(is_plain) {
        return Cow::Borrowed(word);
    }
    Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
}

/// Returns whether a character is safe to leave unquoted in a shell.
fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "_-./=:,@%+".contains(letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_special_words_are_quoted() {
        for plain in ["split", "./a-b.toml", "network.loss=0.2"] {
            assert_eq!(quoted(plain), plain);
        }
        assert_eq!(quoted("bad file.toml"), "'bad file.toml'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted("fault.0.for=\"1m\""), "'fault.0.for=\"1m\"'");
        assert_eq!(quoted(""), "''");
    }
}
