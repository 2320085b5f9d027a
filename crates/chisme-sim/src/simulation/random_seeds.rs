//! Selects a test's random seeds and builds the command that reruns a single seed.

use std::env;
use std::ops::RangeInclusive;

/// The environment variable that overrides the seeds of all tests.
const VARIABLE: &str = "CHISME_SIM_SEED";

/// Returns the first `count` seeds, or those in the environment variable `CHISME_SIM_SEED`: one
/// seed such as `7`, or an inclusive range such as `1..100`.
///
/// # Panics
/// If the variable has any other value.
pub fn seeds(count: u64) -> impl Iterator<Item = u64> {
    chosen(0..count)
}

/// Like [`seeds`], with a count of `few`, or of `all` if the environment variable `CHISME_SIM_ALL`
/// is `1`. For tests that would take long with all seeds.
pub fn few_seeds(few: u64, all: u64) -> impl Iterator<Item = u64> {
    let runs_all = env::var_os("CHISME_SIM_ALL").is_some_and(|value| value == "1");
    seeds(if runs_all { all } else { few })
}

/// Returns `seeds`, or the seeds in `CHISME_SIM_SEED` if that variable is set.
pub(crate) fn chosen<'a>(
    seeds: impl IntoIterator<Item = u64> + 'a,
) -> Box<dyn Iterator<Item = u64> + 'a> {
    let Ok(text) = env::var(VARIABLE) else { return Box::new(seeds.into_iter()) };
    match parse_range(&text) {
        Some(range) => Box::new(range),
        None => panic!("{VARIABLE}={text:?}: expected a seed such as 7, or a range such as 1..100"),
    }
}

/// Parses `7` or `1..100`. Rejects an empty range, with which a test would pass without running.
fn parse_range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty()).then_some(range)
}

/// Returns the command that reruns the current test with only the given seed.
///
/// The test name comes from the thread name, and the target from the executable name.
pub(crate) fn command(seed: u64) -> String {
    let thread = std::thread::current();
    let package = env::var("CARGO_PKG_NAME").ok();
    let test = thread.name().unwrap_or("main");
    compose(seed, package.as_deref(), binary_name().as_deref(), test)
}

/// Returns the executable's name without cargo's hash suffix.
fn binary_name() -> Option<String> {
    let path = env::current_exe().ok()?;
    let (name, _hash) = path.file_stem()?.to_str()?.rsplit_once('-')?;
    Some(name.to_owned())
}

fn compose(seed: u64, package: Option<&str>, binary: Option<&str>, test: &str) -> String {
    // A binary named after the package holds the library's unit tests, so it needs `--lib`.
    let target = match binary {
        Some(name) if package.is_some_and(|package| package.replace('-', "_") == name) => {
            " --lib".to_owned()
        }
        Some(name) => format!(" --test {name}"),
        None => String::new(),
    };
    // `-p` would select other features of the dependencies, and so compile them again.
    format!("{VARIABLE}={seed} cargo test --workspace{target} {test} -- --include-ignored")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn override_is_one_seed_or_a_range_that_is_not_empty() {
        assert_eq!(parse_range("7"), Some(7..=7));
        assert_eq!(parse_range("1..100"), Some(1..=100));
        for invalid in ["", "x", "1..", "2..1"] {
            assert_eq!(parse_range(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn the_command_names_the_target_and_the_test() {
        assert_eq!(
            compose(7, Some("my-shards"), Some("failover"), "a_leader_remains"),
            "CHISME_SIM_SEED=7 cargo test --workspace --test failover a_leader_remains -- --include-ignored"
        );
        assert_eq!(
            compose(7, Some("my-shards"), Some("my_shards"), "ring::moves"),
            "CHISME_SIM_SEED=7 cargo test --workspace --lib ring::moves -- --include-ignored"
        );
        assert_eq!(
            compose(7, None, None, "moves"),
            "CHISME_SIM_SEED=7 cargo test --workspace moves -- --include-ignored"
        );
    }
}
