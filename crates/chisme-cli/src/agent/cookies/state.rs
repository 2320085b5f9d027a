//! Decides which cookies a running agent uses, based on the current contents of its cookie files.
//!
//! The primary cookie stays in use even if its file disappears. Any other cookie is accepted only
//! while a file contains it, so a placeholder or half-written cookie stops being accepted once the
//! file is repaired.

use chisme::Cookie;
use chisme::internal::MAX_ACCEPTED_KEYS;
use chisme_terminal::UsageError;

use crate::config::cookie::read::LoadedCookie;

/// The minimum length of a tool-generated cookie. Erlang's cookies are 20 bytes long, and `consul
/// keygen` prints 44 bytes.
const MIN_GENERATED_BYTES: usize = 20;

/// How many operator-chosen cookies to remember: enough for two full configurations.
const MAX_EXPLICIT: usize = 2 * (MAX_ACCEPTED_KEYS + 1);

/// The result of reading all cookie files once.
pub(crate) struct Reading {
    /// The content of the primary cookie file.
    pub(crate) primary: FileContent,
    /// The content of each `--accept-cookie-file`.
    pub(crate) accepted: Vec<FileContent>,
    pub(crate) node_key: NodeKey,
}

type FileContent = Result<LoadedCookie, UsageError>;

/// The source of the key that the node uses for sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeKey {
    /// The key is derived from [`CookieState::primary`].
    FromFile,
    /// The key came from a cluster-wide rotation, and the agent could not save the new cookie to
    /// its file.
    FromMember,
}

/// The cookies that an agent has loaded from its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CookieState {
    /// The most recent cookie that the node adopted from the cookie file.
    pub(crate) primary: LoadedCookie,
    /// A new cookie from the cookie file, to be promoted once all members accept it.
    pub(crate) pending: Option<LoadedCookie>,
    /// The cookies from `--accept-cookie-file`.
    pub(crate) accepted: Vec<LoadedCookie>,
    /// Operator-facing descriptions of problems with the files.
    pub(crate) problems: Vec<String>,
    /// Cookies that the operator explicitly configured, at startup or by adding a file on reload.
    /// These cookies are allowed in an `--accept-cookie-file` even if they are weak.
    explicit: Vec<Cookie>,
    /// The last cookie that the node refused to switch to because it had been revoked.
    revoked: Option<Cookie>,
}

impl CookieState {
    /// Creates the initial state from the cookies read at startup.
    pub(crate) fn new(primary: LoadedCookie, accepted: Vec<LoadedCookie>) -> Self {
        let explicit =
            accepted.iter().chain([&primary]).map(|found| found.cookie.clone()).collect();
        Self { primary, pending: None, accepted, problems: Vec::new(), explicit, revoked: None }
    }

    /// Marks a cookie as explicitly configured so that it is accepted even if it is weak.
    pub(crate) fn mark_explicit(&mut self, cookie: Cookie) {
        if self.explicit.len() == MAX_EXPLICIT {
            self.explicit.remove(0);
        }
        self.explicit.push(cookie);
    }

    /// Returns the next state after the files are re-read. A bad file affects only its own cookie.
    pub(crate) fn after(&self, reading: Reading) -> Self {
        let mut next =
            Self { pending: None, accepted: Vec::new(), problems: Vec::new(), ..self.clone() };
        match self.check_primary(reading.primary, reading.node_key) {
            Ok(found) if found.cookie == self.primary.cookie => next.primary = found,
            Ok(found) => next.pending = Some(found),
            Err(problem) => next.problems.push(format!("keeping the current cookie: {problem}")),
        }
        for read in reading.accepted {
            match self.check_accepted(read, reading.node_key) {
                Ok(found) => next.accepted.push(found),
                Err(problem) => next.problems.push(format!("not accepting a cookie: {problem}")),
            }
        }
        next
    }

    /// Rolls back to the previous primary cookie, `kept`, after the node refused to switch to a
    /// revoked cookie.
    pub(crate) fn refused(mut self, kept: LoadedCookie) -> Self {
        let revoked = std::mem::replace(&mut self.primary, kept);
        self.problems.insert(0, format!("keeping the current cookie: {}", was_revoked(&revoked)));
        self.revoked = Some(revoked.cookie);
        self
    }

    /// Promotes the pending cookie, if any, to primary.
    pub(crate) fn switched(mut self) -> Self {
        if let Some(pending) = self.pending.take() {
            self.primary = pending;
        }
        self
    }

    /// Returns the cookies that the node accepts besides the primary cookie.
    pub(crate) fn others(&self) -> impl Iterator<Item = &LoadedCookie> {
        self.pending.iter().chain(&self.accepted)
    }

    /// Logs where each cookie came from and its warnings.
    pub(crate) fn log_origins(&self) {
        tracing::info!("using the cookie from {}", self.primary.origin);
        for found in &self.accepted {
            tracing::info!("also accepting the cookie from {}", found.origin);
        }
        let all = [&self.primary].into_iter().chain(&self.accepted);
        for warning in all.flat_map(LoadedCookie::warnings) {
            tracing::warn!("{warning}");
        }
    }

    fn check_primary(&self, read: FileContent, node_key: NodeKey) -> Result<LoadedCookie, String> {
        let found = read.map_err(|problem| problem.to_string())?;
        if found.cookie == self.primary.cookie {
            return Ok(found);
        }
        if self.revoked.as_ref() == Some(&found.cookie) {
            return Err(was_revoked(&found));
        }
        self.check_strength(found, node_key)
    }

    fn check_accepted(&self, read: FileContent, node_key: NodeKey) -> Result<LoadedCookie, String> {
        let found = read.map_err(|problem| problem.to_string())?;
        // Skip the strength check for known cookies, because a cluster migrating away from a weak
        // cookie has to keep accepting it for a while.
        let is_accepted = self.accepted.iter().any(|known| known.cookie == found.cookie);
        if is_accepted || self.explicit.contains(&found.cookie) {
            return Ok(found);
        }
        self.check_strength(found, node_key)
    }

    /// Rejects a cookie that is weaker than the one the node currently uses for sending.
    fn check_strength(
        &self,
        found: LoadedCookie,
        node_key: NodeKey,
    ) -> Result<LoadedCookie, String> {
        if !found.cookie.is_weak() {
            return Ok(found);
        }
        if node_key == NodeKey::FromFile && may_replace(&self.primary.cookie, &found.cookie) {
            return Ok(found);
        }
        Err(format!(
            "the new cookie ({}) is not 64 hexadecimal digits, so it may be a placeholder or incomplete: write a cookie from `chisme cookie`, or restart the agent to use a weak cookie",
            found.origin
        ))
    }
}

/// Returns whether the weak cookie `new` is no worse than `old`. Weak cookies are compared by
/// length, because that is the only way to tell a placeholder from a cookie generated by another
/// tool.
fn may_replace(old: &Cookie, new: &Cookie) -> bool {
    old.is_weak() && (is_short(old) || !is_short(new))
}

fn is_short(cookie: &Cookie) -> bool {
    cookie.expose_secret().len() < MIN_GENERATED_BYTES
}

fn was_revoked(found: &LoadedCookie) -> String {
    format!(
        "a member has revoked the new cookie ({}): write the cluster's current cookie, or restart all agents if a thief did this",
        found.origin
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the sample file content selected by `number`: a generated cookie (0 to 2), a
    /// placeholder (3), a truncated cookie (4), or a missing file (anything else).
    fn content(number: u8) -> FileContent {
        let text = match number {
            0..=2 => format!("{number:02}").repeat(32),
            3 => "null".to_owned(),
            4 => "01".repeat(16),
            _ => return Err(UsageError::new("no such file")),
        };
        let cookie = Cookie::new(&text).expect("a cookie");
        Ok(LoadedCookie { cookie, origin: "a file".to_owned(), exposure: None })
    }

    fn cookie(number: u8) -> LoadedCookie {
        content(number).expect("a cookie")
    }

    fn files(primary: u8, accepted: u8) -> Reading {
        let accepted = vec![content(accepted)];
        Reading { primary: content(primary), accepted, node_key: NodeKey::FromFile }
    }

    proptest! {
        #[test]
        fn only_generated_cookies_that_are_in_the_files_are_accepted(
            steps in prop::collection::vec((0..6_u8, 0..6_u8, any::<bool>()), 1..20),
        ) {
            let mut state = CookieState::new(cookie(0), Vec::new());
            let mut primary = 0;
            for (in_file, in_accept_file, members_are_ready) in steps {
                state = state.after(files(in_file, in_accept_file));
                if members_are_ready {
                    state = state.switched();
                    primary = if in_file <= 2 { in_file } else { primary };
                }

                let mut expected = Vec::new();
                if in_file <= 2 && in_file != primary {
                    expected.push(cookie(in_file));
                }
                if in_accept_file <= 2 {
                    expected.push(cookie(in_accept_file));
                }
                prop_assert_eq!(&state.primary, &cookie(primary));
                prop_assert!(state.others().eq(&expected));
                prop_assert_eq!(state.problems.is_empty(), in_file <= 2 && in_accept_file <= 2);
            }
        }
    }

    #[test]
    fn weak_cookie_stays_accepted_during_the_move_to_a_generated_one() {
        let moved = CookieState::new(cookie(3), Vec::new()).after(files(0, 3)).switched();
        let repaired = moved.after(files(0, 5)).after(files(0, 3));
        assert_eq!((&repaired.primary, &repaired.accepted), (&cookie(0), &vec![cookie(3)]));
        assert_eq!(
            repaired.after(files(3, 3)).switched().primary,
            cookie(0),
            "there is no way back"
        );
    }

    #[test]
    fn weak_cookie_does_not_replace_a_rotated_cookie() {
        let state = CookieState::new(cookie(3), Vec::new());
        assert_eq!(state.after(files(4, 0)).pending, Some(cookie(4)));
        let rotated = Reading { node_key: NodeKey::FromMember, ..files(4, 0) };
        assert_eq!(state.after(rotated).pending, None);
    }

    #[test]
    fn placeholder_does_not_replace_an_externally_generated_cookie() {
        assert_eq!(CookieState::new(cookie(4), Vec::new()).after(files(3, 0)).pending, None);
    }
}
