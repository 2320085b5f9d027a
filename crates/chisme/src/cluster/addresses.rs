//! Changes where a running node looks for its peers, and where they find it.

use std::net::SocketAddr;
use std::sync::Arc;

use super::handle::Cluster;
use crate::driver::Request;
use crate::error::{Error, ErrorKind, Stopped};
use crate::seed::{FileSeeds, SeedSource, Seeds, dns_sources, trimmed};

/// # Seeds and addresses
impl Cluster {
    /// Replaces the node's [seeds](crate::Builder::seeds) and its custom
    /// [`sources`](crate::Builder::seed_source), for example when your configuration has changed.
    /// Pass every source that you want to keep: an empty list, as below, removes them all.
    /// [Seed files](crate::Builder::seed_file) stay in use.
    ///
    /// The node then resolves the new seeds and dials them, in the background. It keeps its
    /// members, because seeds only add contacts.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// cluster.set_seeds(["web.example.com", "10.0.0.7:4747"], Vec::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] if a seed is invalid, [`ErrorKind::System`] if no thread can be
    /// started for a source, and [`ErrorKind::Stopped`]. The old seeds then stay in place.
    pub async fn set_seeds(
        &self,
        seeds: impl IntoIterator<Item: AsRef<str>>,
        mut sources: Vec<Box<dyn SeedSource>>,
    ) -> Result<(), Error> {
        let fixed = self.fixed();
        let names = dns_sources(&trimmed(seeds), &fixed.resolver).map_err(Error::invalid)?;
        for path in &fixed.seed_files {
            sources.push(Box::new(FileSeeds::new(path.clone(), fixed.resolver.clone())));
        }
        let mut all = Vec::new();
        for source in sources {
            let isolated = fixed.platform.isolate(source);
            all.push(isolated.map_err(|error| Error::wrap(ErrorKind::System, error))?);
        }
        all.extend(names);
        let seeds = Seeds::new(all).allowing(&fixed.allowed);
        Ok(self.request(Request::SetSeeds(Arc::new(seeds))).await?)
    }

    /// Makes the node resolve all its seeds now, and dial the new addresses. Call this when you
    /// know that a seed has changed, because a node with peers does so only about once a minute.
    ///
    /// This returns before the lookups have ended. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn refresh_seeds(&self) -> Result<(), Stopped> {
        self.request(Request::RefreshSeeds).await
    }

    /// Replaces the addresses that were given to [`advertise`](crate::Builder::advertise), for
    /// example when the public address of this host's NAT has changed. Pass an empty list to
    /// return to automatic detection.
    ///
    /// This returns before the peers learn the new addresses. Each peer then emits
    /// [`Updated`](crate::Event::Updated). The node keeps listening on its sockets. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn set_advertised(
        &self,
        addrs: impl IntoIterator<Item = SocketAddr>,
    ) -> Result<(), Stopped> {
        self.request(Request::Advertise(addrs.into_iter().collect())).await
    }
}
