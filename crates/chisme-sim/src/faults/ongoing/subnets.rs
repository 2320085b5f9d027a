//! Applies and reverts subnet faults, which change the nodes' interfaces in one subnet.

use super::Ongoing;
use crate::scenario::{Fault, SubnetChange};
use crate::world::{Barrier, World};

impl Ongoing {
    /// Applies the fault's subnet change to each affected node.
    pub(super) fn change_subnet(&mut self, world: &mut World) {
        let Fault::Subnet { change, .. } = self.timed.fault else { return };
        let Some(subnet) = self.subnet(world) else {
            panic!("{}: no such subnet", self.timed.fault)
        };
        match change {
            SubnetChange::Attach => {
                self.apply_to_each(world, |world, node| world.set_interface(node, subnet, true));
            }
            SubnetChange::Detach => {
                self.apply_to_each(world, |world, node| world.set_interface(node, subnet, false));
            }
            SubnetChange::Break => self.set_barriers(subnet, Barrier::Broken, true, world),
            SubnetChange::Firewall => self.set_barriers(subnet, Barrier::Firewall, true, world),
        }
    }

    /// Reverts the subnet change.
    pub(super) fn restore_subnet(&mut self, world: &mut World) {
        let Fault::Subnet { change, .. } = self.timed.fault else { return };
        let Some(subnet) = self.subnet(world) else { return };
        match change {
            SubnetChange::Attach | SubnetChange::Detach => {
                for &(node, _) in &self.processes {
                    world.set_interface(node, subnet, change == SubnetChange::Detach);
                }
            }
            SubnetChange::Break => self.set_barriers(subnet, Barrier::Broken, false, world),
            SubnetChange::Firewall => self.set_barriers(subnet, Barrier::Firewall, false, world),
        }
    }

    /// Returns the index of the subnet that this fault changes.
    fn subnet(&self, world: &World) -> Option<usize> {
        let Fault::Subnet { name, .. } = &self.timed.fault else { return None };
        world.topology.as_ref()?.find(name)
    }

    fn set_barriers(&mut self, subnet: usize, barrier: Barrier, is_on: bool, world: &mut World) {
        let Some(topology) = &mut world.topology else { return };
        for &node in &self.nodes {
            topology.set_barrier(node, subnet, barrier, is_on);
        }
        if is_on {
            self.dropped_before = self.dropped_in_subnet(world);
        }
    }

    /// Returns how many datagrams to or from the affected nodes have been dropped in the subnet, by
    /// any fault.
    pub(super) fn dropped_in_subnet(&self, world: &World) -> u64 {
        let Some(subnet) = self.subnet(world) else { return 0 };
        let Some(topology) = &world.topology else { return 0 };
        self.nodes.iter().map(|&node| topology.dropped(node, subnet)).sum()
    }
}
