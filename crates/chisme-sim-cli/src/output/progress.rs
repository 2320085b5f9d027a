//! The progress bar of a sweep, with the rate and the number of failures.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A progress bar on stderr. It is hidden if stderr is not a terminal.
pub(crate) struct Bar(ProgressBar);

impl Bar {
    /// Returns a bar for `total` runs of a scenario.
    pub(crate) fn new(name: &str, total: usize, quiet: bool) -> Self {
        if quiet || !std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            return Self(ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden()));
        }
        let bar = ProgressBar::new(total as u64);
        let template = if chisme_terminal::stderr_has_colours() {
            "{prefix:<22} {bar:24.cyan/dim} {pos}/{len}  {per_sec}  {msg}"
        } else {
            "{prefix:<22} {bar:24} {pos}/{len}  {per_sec}  {msg}"
        };
        let style = ProgressStyle::with_template(template).expect("the template is a constant");
        bar.set_style(style);
        bar.set_prefix(name.to_owned());
        bar.enable_steady_tick(Duration::from_millis(250));
        Self(bar)
    }

    /// Returns a bar for an unknown number of runs.
    pub(crate) fn endless(name: &str) -> Self {
        let bar = Self::new(name, 0, false);
        bar.0.unset_length();
        let style = ProgressStyle::with_template("{prefix:<22} {spinner} {pos} done  {per_sec}");
        bar.0.set_style(style.expect("the template is a constant"));
        bar
    }

    pub(crate) fn count(&self, done: u64) {
        self.0.set_position(done);
    }

    /// Updates the counts of finished and failed runs.
    pub(crate) fn step(&self, done: usize, failed: usize) {
        self.0.set_position(done as u64);
        if failed > 0 {
            self.0.set_message(format!("{failed} failed"));
        }
    }

    pub(crate) fn done(self) {
        self.0.finish_and_clear();
    }
}
