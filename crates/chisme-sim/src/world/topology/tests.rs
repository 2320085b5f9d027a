use super::*;
use crate::secs;

const START: Instant = Instant::from_nanos(0);

fn plain() -> SubnetSettings {
    SubnetSettings::shared("lan")
}

/// Adds a subnet and attaches `machines` to it.
fn subnet(topology: &mut Topology, settings: SubnetSettings, machines: &[usize]) -> usize {
    let subnet = topology.add_subnet(settings);
    for &machine in machines {
        assert!(topology.attach(machine, subnet));
    }
    subnet
}

fn behind_nat(outside: usize, publishes: bool) -> SubnetSettings {
    let nat = NatSettings { outside, publishes, flow_lifetime: secs(30) };
    SubnetSettings { is_private: true, nat: Some(nat), ..plain() }
}

/// Routes a datagram from the sender's gossip port to the receiver's first address.
fn send(topology: &mut Topology, from: usize, to: usize, now: Instant) -> Route {
    let to = topology.addresses(to)[0];
    topology.route(from, DEFAULT_PORT, to, now)
}

fn arrival(route: Route) -> Arrival {
    match route {
        Route::To(arrival) => arrival,
        other => panic!("{other:?}"),
    }
}

#[test]
fn default_route_address_comes_first_even_if_unreachable() {
    let mut topology = Topology::default();
    let lan = subnet(&mut topology, plain(), &[0, 1]);
    let vpn = SubnetSettings { is_private: true, has_default_route: true, ..plain() };
    let vpn = subnet(&mut topology, vpn, &[1]);
    let own = topology.own_addresses(1);
    assert!(topology.subnets[vpn].has(own[0]) && topology.subnets[lan].has(own[1]), "{own:?}");
    assert_eq!(arrival(send(&mut topology, 1, 0, START)).machine, 0);
    let to_vpn = SocketAddr::new(own[0], DEFAULT_PORT);
    assert_eq!(topology.route(0, DEFAULT_PORT, to_vpn, START), Route::Nowhere);
    assert!(topology.detach(1, vpn));
    assert_eq!(topology.own_addresses(1), [own[1]]);
}

#[test]
fn broken_subnet_does_not_affect_other_subnets() {
    let mut topology = Topology::default();
    let first = subnet(&mut topology, plain(), &[0, 1, 2]);
    subnet(&mut topology, SubnetSettings { is_ipv6: true, ..plain() }, &[0, 1]);
    topology.set_barrier(1, first, Barrier::Broken, true);
    assert_eq!(send(&mut topology, 0, 1, START), Route::Nowhere);
    assert_eq!(send(&mut topology, 1, 0, START), Route::Nowhere);
    assert_eq!(topology.dropped(1, first), 2);
    assert!(topology.connects(0, 1) && !topology.connects(1, 2));
    let v6 = topology.addresses(1)[1];
    assert_eq!(arrival(topology.route(0, DEFAULT_PORT, v6, START)).to, v6);
    topology.set_barrier(1, first, Barrier::Broken, false);
    assert_eq!(arrival(send(&mut topology, 0, 1, START)).machine, 1);
}

#[test]
fn firewall_drops_only_inbound_datagrams() {
    let mut topology = Topology::default();
    let lan = subnet(&mut topology, plain(), &[0, 1]);
    topology.set_barrier(1, lan, Barrier::Firewall, true);
    assert_eq!(send(&mut topology, 0, 1, START), Route::Nowhere);
    assert_eq!(arrival(send(&mut topology, 1, 0, START)).machine, 0);
}

#[test]
fn nat_admits_only_replies() {
    let mut topology = Topology::default();
    let lan = subnet(&mut topology, plain(), &[0, 1]);
    subnet(&mut topology, behind_nat(lan, false), &[2]);
    assert_eq!(send(&mut topology, 0, 2, START), Route::Refused);
    let seen = arrival(send(&mut topology, 2, 0, START)).from;
    assert_eq!(seen, topology.addresses(2)[0]);
    assert_eq!(arrival(send(&mut topology, 0, 2, START + secs(30))).machine, 2);
    assert_eq!(send(&mut topology, 1, 2, START), Route::Refused, "another flow");
    assert_eq!(send(&mut topology, 0, 2, START + secs(61)), Route::Refused);
}

#[test]
fn stale_flow_points_to_previous_container_address() {
    let mut topology = Topology::default();
    let lan = subnet(&mut topology, plain(), &[0, 1]);
    subnet(&mut topology, behind_nat(lan, true), &[2]);
    assert_eq!(arrival(send(&mut topology, 0, 2, START)).machine, 2);
    topology.readdress(2);
    assert_eq!(send(&mut topology, 0, 2, START + secs(20)), Route::Nowhere);
    assert_eq!(send(&mut topology, 0, 2, START + secs(40)), Route::Nowhere, "it is in use");
    assert_eq!(arrival(send(&mut topology, 1, 2, START)).machine, 2, "a new flow");
    let seen = arrival(send(&mut topology, 2, 0, START + secs(40))).from;
    assert_eq!(seen.port(), DEFAULT_PORT + 1, "the old flow has the port");
}

#[test]
fn virtual_address_balances_flows_and_translates_replies() {
    let mut topology = Topology::default();
    let lan = subnet(&mut topology, plain(), &[0, 1, 2]);
    topology.add_virtual_address(lan, vec![0, 1, 2], 1);
    let addr = topology.virtual_address().expect("the virtual address was added");
    let mut reached = [false; 3];
    for port in 40_000..40_050 {
        let there = arrival(topology.route(0, port, addr, START));
        reached[there.machine] = true;
        let back = arrival(topology.route(there.machine, DEFAULT_PORT, there.from, START));
        assert_eq!((back.machine, back.from, back.to.port()), (0, addr, port));
    }
    assert_eq!(reached, [true; 3]);
}
