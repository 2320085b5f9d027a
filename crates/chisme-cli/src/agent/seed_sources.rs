//! Creates the seed sources for the files and commands of `--connect`.

use std::collections::BTreeMap;

use chisme::Cluster;
use chisme::seed::{FileSeeds, Resolver, SeedSource};
use tokio::sync::watch;

use super::seed_command::CommandSeeds;
use crate::config::seed_setting::SeedSetting;

pub(crate) struct SeedSources {
    resolver: Resolver,
    node: watch::Sender<Option<Cluster>>,
    /// The commands in use. One that survives a reload keeps its pause and its last output.
    commands: BTreeMap<String, CommandSeeds>,
}

impl SeedSources {
    pub(crate) fn new(resolver: Resolver) -> Self {
        Self { resolver, node: watch::Sender::new(None), commands: BTreeMap::new() }
    }

    /// Lets the commands run, which need the address of the started node.
    pub(crate) fn set_node(&self, cluster: Cluster) {
        self.node.send_replace(Some(cluster));
    }

    /// Returns a source for each file and command. They replace those of the last call.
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
