//! Creates seed sources for the `file:` and `exec:` values of `--connect`, and for its default.

use std::collections::BTreeMap;

use chisme::Cluster;
use chisme::internal::{DnsSeeds, FileSeeds, Resolver};
use chisme::seed::{SeedError, SeedFuture, SeedSource};
use tokio::sync::watch;

use super::command::CommandSeeds;
use crate::config::seed_setting::{DEFAULT_SEED, SeedSetting};

pub(crate) struct SeedSources {
    resolver: Resolver,
    node: watch::Sender<Option<Cluster>>,
    /// The active seed commands. Reused across reloads to preserve their backoff and cached output.
    commands: BTreeMap<String, CommandSeeds>,
}

impl SeedSources {
    pub(crate) fn new(resolver: Resolver) -> Self {
        Self { resolver, node: watch::Sender::new(None), commands: BTreeMap::new() }
    }

    pub(crate) fn resolver(&self) -> Resolver {
        self.resolver.clone()
    }

    /// Hands the started node to the seed commands, which cannot run until they know its address.
    pub(crate) fn set_node(&self, cluster: Cluster) {
        self.node.send_replace(Some(cluster));
    }

    /// Returns a source for each of `seeds` that is no plain name, replacing the previous set.
    pub(crate) fn replace(&mut self, seeds: &[SeedSetting]) -> Vec<Box<dyn SeedSource>> {
        let mut old = std::mem::take(&mut self.commands);
        let mut sources: Vec<Box<dyn SeedSource>> = Vec::new();
        for seed in seeds {
            let resolver = self.resolver.clone();
            match seed {
                SeedSetting::Name(_) => {}
                SeedSetting::Default => {
                    let seed = DEFAULT_SEED.parse().expect("the default seed is a host name");
                    sources.push(Box::new(DefaultSeed(DnsSeeds::new(seed, resolver))));
                }
                SeedSetting::File(path) => {
                    sources.push(Box::new(FileSeeds::new(path.clone(), resolver)));
                }
                SeedSetting::Command(text) if self.commands.contains_key(text) => {}
                SeedSetting::Command(text) => {
                    let command = match old.remove(text) {
                        Some(running) => running,
                        None => CommandSeeds::start(text, resolver, self.node.subscribe()),
                    };
                    self.commands.insert(text.clone(), command.clone());
                    sources.push(Box::new(command));
                }
            }
        }
        sources
    }
}

/// The built-in seed. Nobody has said that it exists, so a failed lookup counts as "no such name".
/// This lets a first node start on a laptop without a network.
struct DefaultSeed(DnsSeeds);

impl SeedSource for DefaultSeed {
    fn name(&self) -> String {
        self.0.name()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async {
            let mut contacts = self.0.contacts().await.map_err(|_| SeedError::NoSuchName)?;
            for contact in &mut contacts {
                contact.is_guess = true;
            }
            Ok(contacts)
        })
    }

    fn full_names(&self) -> Vec<String> {
        self.0.full_names()
    }
}
