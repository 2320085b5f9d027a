//! Builds the network topology that a scenario describes.

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use crate::scenario::{Group, Scenario, Subnet};
use crate::world::{Barrier, NatSettings, SubnetSettings, Topology};

/// Creates the scenario's subnets and attaches its nodes. `seeds` lists the nodes behind the
/// virtual address, if there is one.
pub(super) fn of(scenario: &Scenario, seeds: &[usize], seed: u64) -> Topology {
    let mut topology = Topology::default();
    for subnet in &scenario.subnets {
        topology.add_subnet(settings(scenario, subnet));
    }
    if scenario.subnets.is_empty() {
        let shared = topology.add_subnet(SubnetSettings::shared("all"));
        for node in 0..scenario.nodes.count {
            topology.attach(node, shared);
        }
    }
    for (number, subnet) in scenario.subnets.iter().enumerate() {
        for node in members(scenario, subnet.nodes.as_ref()) {
            topology.attach(node, number);
        }
        for node in members(scenario, subnet.firewall.as_ref()) {
            topology.set_barrier(node, number, Barrier::Firewall, true);
        }
    }
    if scenario.nodes.virtual_seed {
        topology.add_virtual_address(0, seeds.to_vec(), seed);
    }
    topology
}

fn settings(scenario: &Scenario, subnet: &Subnet) -> SubnetSettings {
    let mut settings = SubnetSettings::shared(&subnet.name);
    settings.is_ipv6 = subnet.ipv6;
    settings.is_private = subnet.private || subnet.nat.is_some();
    settings.has_default_route = subnet.default_route;
    if let Some(nat) = &subnet.nat {
        let outside = scenario.subnet(&nat.outside).expect("the scenario was checked");
        let flow_lifetime = nat.forget_after;
        settings.nat = Some(NatSettings { outside, publishes: nat.publish, flow_lifetime });
    }
    settings
}

/// Resolves `group` to node indices. The RNG seed is irrelevant, because subnet groups cannot be
/// random.
fn members(scenario: &Scenario, group: Option<&Group>) -> Vec<usize> {
    let Some(group) = group else { return Vec::new() };
    let nodes = &scenario.nodes;
    group.resolve(nodes.count, &nodes.zones, &[], &mut ChaCha8Rng::seed_from_u64(0))
}
