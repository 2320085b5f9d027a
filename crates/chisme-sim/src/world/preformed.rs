//! Starts clusters that are already formed.

use std::collections::BTreeMap;

use chisme_proto::{Command, Event, Identity, Input, NameHash, Output};

use super::World;

/// The number of members passed to a node per command, which bounds the node's output queue.
const BATCH_SIZE: usize = 256;

impl World {
    /// Gives every node the full member list without any join traffic. The resulting `Up` events
    /// are discarded, and the views that are normally built from those events are filled in
    /// directly. An observer then checks the views against the nodes' snapshots.
    ///
    /// Call this only on freshly started nodes, because it overwrites their existing views.
    pub(crate) fn preform(&mut self) {
        // Sort by name hash so that each insert appends to the node's member table.
        let mut everybody = BTreeMap::new();
        for (_, node) in self.running() {
            let local = node.local();
            let hash = NameHash::of(&local.name);
            let name = local.name;
            let session = local.session;
            let endpoints = local.endpoints;
            everybody.insert(hash, Identity { name, session, endpoints });
        }
        let everybody: Vec<Identity> = everybody.into_values().collect();
        let mut processes = Vec::new();
        for member in &everybody {
            processes.push((member.name.clone(), member.session));
        }
        for index in 0..self.hosts.len() {
            self.preform_node(index, &everybody);
            let host = &mut self.hosts[index];
            host.log.view.set_others(&processes, &host.setup.name);
        }
        self.notify(|observer, world| observer.acquainted(world));
    }

    fn preform_node(&mut self, index: usize, everybody: &[Identity]) {
        for some in everybody.chunks(BATCH_SIZE) {
            let local = self.hosts[index].clock.local(self.now);
            let Some(process) = &mut self.hosts[index].process else { return };
            let assume = Input::Command(Command::Assume(some.to_vec()));
            process.node.handle_input(assume, local);
            while let Some(process) = &mut self.hosts[index].process {
                match process.node.poll_output() {
                    None => break,
                    Some(Output::Event(Event::Up(_))) => {}
                    Some(output) => self.carry_out(index, output),
                }
            }
        }
        self.set_alarm(index);
    }
}
