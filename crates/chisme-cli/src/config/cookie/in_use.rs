//! The cookies that an agent starts with: the primary cookie and the accepted ones.

use std::sync::Arc;

use chisme_terminal::UsageError;
use parking_lot::Mutex;

use super::generate::weakness;
use super::read::{LoadedCookie, from_file};
use super::save::CookieFile;
use super::sources::CookieSources;
use crate::config::flags::AgentArgs;

/// The cookies of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Cookies {
    /// The cookie that seals and opens datagrams.
    pub(crate) primary: LoadedCookie,
    /// The cookies that only open datagrams.
    pub(crate) accepted: Vec<LoadedCookie>,
    /// Where a new cookie is saved. All copies of this share it.
    pub(crate) file: Arc<Mutex<CookieFile>>,
}

impl Cookies {
    /// Reads the cookies from the places that the settings name.
    pub(crate) fn read(sources: &CookieSources, args: &AgentArgs) -> Result<Self, UsageError> {
        let primary = sources.find()?;
        let mut accepted = Vec::new();
        for path in &args.accept_cookie_file {
            accepted.push(from_file(path)?);
        }
        let file = CookieFile::of(sources, args, primary.cookie.clone());
        Ok(Self { primary, accepted, file: Arc::new(Mutex::new(file)) })
    }

    /// Returns a warning for each weak cookie. An accepted cookie lets a node in just as the primary one does.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let all = [&self.primary].into_iter().chain(&self.accepted);
        all.filter_map(weakness).collect()
    }
}
