//! The cookies that an agent starts with: the primary cookie and the accepted ones.

use std::sync::Arc;

use chisme_terminal::UsageError;
use parking_lot::Mutex;

use super::read::{LoadedCookie, from_file};
use super::save::CookieFile;
use super::sources::CookieSources;
use crate::config::flags::AgentArgs;

/// The cookies loaded at startup.
#[derive(Clone, Debug)]
pub(crate) struct Cookies {
    /// The cookie used for both sending and receiving.
    pub(crate) primary: LoadedCookie,
    /// Additional cookies that are accepted but not used for sending.
    pub(crate) accepted: Vec<LoadedCookie>,
    /// The file to which a rotated cookie is saved. All clones of `Cookies` share this state.
    pub(crate) file: Arc<Mutex<CookieFile>>,
}

impl Cookies {
    /// Reads the cookies from their configured sources.
    pub(crate) fn read(sources: &CookieSources, args: &AgentArgs) -> Result<Self, UsageError> {
        let primary = sources.find()?;
        let mut accepted = Vec::new();
        for path in &args.accept_cookie_file {
            accepted.push(from_file(path)?);
        }
        let file = CookieFile::of(sources, args, primary.cookie.clone());
        Ok(Self { primary, accepted, file: Arc::new(Mutex::new(file)) })
    }

    /// Returns the cookies' warnings. The cookies in `accepted` are checked too, because any of
    /// them allows a node to join.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let all = [&self.primary].into_iter().chain(&self.accepted);
        all.flat_map(LoadedCookie::warnings).collect()
    }
}
