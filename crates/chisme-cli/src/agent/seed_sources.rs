//! Creates seed sources for the `file:` and `exec:` values of `--connect`.

use std::collections::BTreeMap;

use chisme::Cluster;
use chisme::seed::{FileSeeds, Resolver, SeedSource};
use tokio::sync::watch;

use super::seed_command::CommandSeeds;
use crate::config::seed_setting::SeedSetting;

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

    /// Hands the started node to the seed commands, which cannot run until they know its address.
    pub(crate) fn set_node(&self, cluster: Cluster) {
        self.node.send_replace(Some(cluster));
    }

    /// Returns a source for each file and command in `seeds`, replacing the previous set.
    pub(crate) fn replace(&mut self, seeds: &[SeedSetting]) -> Vec<Box<dyn SeedSource>> {
        let mut old = std::mem::take(&mut self.commands);
        let mut sources: Vec<Box<dyn SeedSource>> = Vec::new();
        for seed in seeds {
            let resolver = self.resolver.clone();
            match seed {
                SeedSetting::Name(_) => {}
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
