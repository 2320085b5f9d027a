//! Seed sources: DNS, files, channels and custom implementations.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;

use chisme_proto::Contact;
use tokio::sync::watch;

use super::{ParseSeedError, Resolver, Seed, SeedError};

/// The future that [`SeedSource::contacts`] returns. It is boxed so that a node can hold sources of
/// different types.
pub type SeedFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Vec<Contact>, SeedError>> + Send + 'a>>;

/// A source of seed addresses. Implement it for a custom discovery mechanism.
///
/// The node polls the source every 1 to 15 s while it has no peers, and otherwise about once a
/// minute. A lookup times out after 5 s.
///
/// Each source runs on a dedicated thread with its own tokio runtime. If a source blocks, the
/// lookup times out and the node keeps running. On a simulated host, the source
/// runs on the test's runtime.
pub trait SeedSource: Send + Sync + 'static {
    /// Returns the source's name, as shown in status reports and logs.
    fn name(&self) -> String;

    /// Returns the current addresses to dial. Omitting a member's address does not remove that
    /// member from the cluster.
    fn contacts(&self) -> SeedFuture<'_>;

    /// Returns the fully qualified DNS names used in the last lookup, as shown in status reports
    /// and logs. The default implementation returns an empty list.
    fn full_names(&self) -> Vec<String> {
        Vec::new()
    }
}

impl SeedSource for Box<dyn SeedSource> {
    fn name(&self) -> String {
        (**self).name()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        (**self).contacts()
    }

    fn full_names(&self) -> Vec<String> {
        (**self).full_names()
    }
}

/// Returns the latest list that was sent on the channel.
impl SeedSource for watch::Receiver<Vec<Contact>> {
    fn name(&self) -> String {
        "channel".to_owned()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(std::future::ready(Ok(self.borrow().clone())))
    }
}

/// A seed source that re-resolves one [`Seed`] on each lookup.
#[derive(Clone, Debug)]
pub struct DnsSeeds {
    seed: Seed,
    resolver: Resolver,
}

impl DnsSeeds {
    /// Returns a source that resolves `seed` with `resolver`.
    pub const fn new(seed: Seed, resolver: Resolver) -> Self {
        Self { seed, resolver }
    }
}

impl SeedSource for DnsSeeds {
    fn name(&self) -> String {
        self.seed.to_string()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(self.resolver.contacts(&self.seed))
    }

    fn full_names(&self) -> Vec<String> {
        self.resolver.full_names(&self.seed)
    }
}

/// Returns the seeds without their surrounding whitespace, and without blank entries.
pub(crate) fn trimmed(seeds: impl IntoIterator<Item: AsRef<str>>) -> Vec<String> {
    let seeds = seeds.into_iter().map(|seed| seed.as_ref().trim().to_owned());
    seeds.filter(|seed| !seed.is_empty()).collect()
}

/// Parses the seeds and returns a source for each.
pub(crate) fn dns_sources(
    seeds: &[String],
    resolver: &Resolver,
) -> Result<Vec<Box<dyn SeedSource>>, ParseSeedError> {
    let mut sources: Vec<Box<dyn SeedSource>> = Vec::new();
    for text in seeds {
        let seed: Seed = text.parse()?;
        sources.push(Box::new(DnsSeeds::new(seed, resolver.clone())));
    }
    Ok(sources)
}

/// A seed source that re-reads a file on each lookup. [`Resolver::resolve_list`] describes the
/// format.
#[derive(Clone, Debug)]
pub struct FileSeeds {
    path: PathBuf,
    resolver: Resolver,
}

/// The maximum size of a seed file in bytes.
const MAX_FILE_BYTES: u64 = 64 << 10;

impl FileSeeds {
    /// Returns a source that reads `path` and resolves its lines with `resolver`.
    pub const fn new(path: PathBuf, resolver: Resolver) -> Self {
        Self { path, resolver }
    }

    fn read(&self) -> Result<String, SeedError> {
        // Check the file type first: opening a named pipe would block the runtime until a writer
        // appears.
        let metadata = std::fs::metadata(&self.path).map_err(|error| self.error(error))?;
        if !metadata.is_file() {
            return Err(self.error("not a regular file"));
        }
        if metadata.len() > MAX_FILE_BYTES {
            return Err(self.error(format_args!("longer than {MAX_FILE_BYTES} bytes")));
        }
        let bytes = std::fs::read(&self.path).map_err(|error| self.error(error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn error(&self, cause: impl std::fmt::Display) -> SeedError {
        SeedError::Other(format!("{}: {cause}", self.path.display()))
    }
}

impl SeedSource for FileSeeds {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async { self.resolver.resolve_list(&self.read()?).await })
    }
}
