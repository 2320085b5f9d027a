//! The members that hold up a change of the cookie files, for the status.

use crate::api::member_names::names;

#[derive(Debug, Default)]
pub(crate) struct Laggards {
    /// The members that do not accept the cookie to which this agent is about to switch.
    pub(super) lacking_new: Vec<String>,
    /// The members that send with a cookie from which this agent has switched away.
    pub(super) sending_with_old: Vec<String>,
}

impl Laggards {
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !self.lacking_new.is_empty() {
            problems.push(format!(
                "these members do not answer, or have only the old cookie: {} (give them the new one, because this agent switches to it within three minutes)",
                names(&self.lacking_new)
            ));
        }
        if !self.sending_with_old.is_empty() {
            problems.push(format!(
                "the replaced cookie stays valid, because these members still send with it: {} (give all hosts the same cookie, or run `chisme forget` for a host that is gone)",
                names(&self.sending_with_old)
            ));
        }
        problems
    }
}
