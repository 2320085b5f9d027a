//! Runs thousands of simulated nodes in real time for real agents to join, to measure an agent's
//! resource use in a large cluster.
//!
//! Usage: `crowd NODES SECONDS`. The cluster stays idle until a line or EOF arrives on stdin. After
//! that, it makes one change every SECONDS until it is killed: a node alternately leaves and
//! rejoins. Used by `tests/lab/run bench crowd`.
//!
//! Node *n* listens on 10.0.0.0 + *n* + 1, port 4747, so route that network to this host first:
//! `ip route add local 10.0.0.0/16 dev lo`.
//!
//! With `crowd NODES SECONDS NAMES`, each node offers ten services out of `s0` to `s<NAMES - 1>`,
//! and each change gives one service a new tag. `TAG.SERVICE` is printed when that tag is first
//! sent to a real agent. Used by `tests/lab/run bench catalog`.

use std::collections::BTreeMap;
use std::io::IoSliceMut;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::Context;
use chisme_proto::{RecordEdit, Service};
use chisme_sim::{Datagram, Setup, SimCluster};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};

/// The same allocator as the `chisme-sim` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long to sleep once the simulation has caught up with real time.
const TICK: Duration = Duration::from_millis(1);

/// The maximum virtual time simulated between socket polls. Simulating one change across 10,000
/// nodes takes seconds, so steps must be small for the nodes to keep answering real agents.
const STEP: Duration = Duration::from_micros(200);

/// The maximum real time that a step may take before the program aborts. With slower steps, real
/// agents would see the nodes as overloaded, which would invalidate the measurement.
const SLOWEST_STEP: Duration = Duration::from_secs(1);

/// How far the simulation may lag behind real time before the program aborts. A larger lag means
/// that it isn't catching up between changes.
const TOO_LATE: Duration = Duration::from_secs(10);

/// The maximum number of lifeline connections accepted. An agent opens three, plus a replacement
/// whenever a watched member leaves.
const MAX_LIFELINES: usize = 512;

/// Nodes below this index never leave, so that agents can use them as seeds.
const FIRST_TO_LEAVE: usize = 100;

const SERVICES_PER_NODE: usize = 10;

/// The number of nodes killed in service mode, so that the agent's catalog includes instances on
/// down members.
const DOWN_NODES: usize = 5;

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let nodes: usize = arguments.next().context("how many nodes?")?.parse()?;
    let seconds = arguments.next().context("how many seconds between two changes?")?.parse()?;
    let every = Duration::try_from_secs_f64(seconds)?;
    let names: Option<usize> = arguments.next().map(|text| text.parse()).transpose()?;
    anyhow::ensure!(nodes > FIRST_TO_LEAVE, "a crowd has more than {FIRST_TO_LEAVE} nodes");
    let gateway = Gateway::open()?;
    let mut cluster = SimCluster::builder().nodes(nodes).configure(configure).acquainted();
    let mut labels = BTreeMap::new();
    for label in cluster.running() {
        labels.insert(cluster.address(&label).ip(), label);
    }
    // Get past the startup burst, in which all nodes resolve their seeds and open their lifelines.
    cluster.run_live(Duration::from_secs(2));
    if let Some(names) = names {
        register_services(&mut cluster, nodes, names);
    }
    println!("{nodes} nodes are ready");
    let waiting_for_line = std::thread::spawn(|| std::io::stdin().read_line(&mut String::new()));

    let begun = Instant::now() - cluster.elapsed();
    let mut next_change = Duration::ZERO;
    let mut changes = 0;
    let mut unsent = Vec::new();
    loop {
        let now = begun.elapsed();
        let late = now.saturating_sub(cluster.elapsed());
        for datagram in cluster.run_live(late.min(STEP)) {
            gateway.send(&datagram)?;
            report_sent(&mut unsent, &cluster, &datagram);
        }
        let keeps_up = late < TOO_LATE && begun.elapsed() - now < SLOWEST_STEP;
        anyhow::ensure!(
            keeps_up,
            "this host is too slow for {nodes} nodes: they are {late:?} behind"
        );
        if late < STEP {
            std::thread::sleep(TICK);
        }
        for datagram in gateway.receive()? {
            if let Some(label) = labels.get(&datagram.to.ip()) {
                cluster.inject(datagram.from, label, &datagram.bytes);
            }
        }
        if waiting_for_line.is_finished() && cluster.elapsed() >= next_change {
            next_change = cluster.elapsed() + every;
            changes += 1;
            if let Some(names) = names {
                if changes <= DOWN_NODES {
                    cluster.kill(&format!("n{}", nodes - changes));
                }
                unsent.push(change_service(&mut cluster, changes % (nodes - DOWN_NODES), names));
                continue;
            }
            // Alternate between making a node leave and restarting that node.
            let nth = (changes - 1) / 2 % (nodes - FIRST_TO_LEAVE);
            let label = format!("n{}", FIRST_TO_LEAVE + nth);
            if changes % 2 == 1 { cluster.leave(&label) } else { cluster.start(&label) }
        }
    }
}

fn configure(n: usize, setup: &mut Setup) {
    setup.name = format!("n{n}@crowd.test").parse().expect("a name");
    setup.set_real_time();
}

fn service(node: usize, nth: usize, names: usize) -> Service {
    Service::new(&format!("s{}", (node * SERVICES_PER_NODE + nth) % names), 8_000)
        .with_tag("primary")
}

fn register_services(cluster: &mut SimCluster, nodes: usize, names: usize) {
    for node in 0..nodes {
        for nth in 0..SERVICES_PER_NODE {
            cluster.edit_record(&format!("n{node}"), RecordEdit::Put(service(node, nth, names)));
        }
        cluster.run_live(Duration::from_millis(2));
    }
    cluster.run_live(Duration::from_secs(5));
}

/// Gives one of a node's services a unique new tag and returns the service.
fn change_service(cluster: &mut SimCluster, node: usize, names: usize) -> Service {
    let mut changed = service(node, node / 7 % SERVICES_PER_NODE, names);
    // Record changes are sent as deltas. Use a random-looking tag that shares no text with the old
    // record, so that it is sent verbatim and `report_sent` can find it.
    let unique = cluster.event_count().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    changed = changed.with_tags([format!("{unique:016x}")]);
    cluster.edit_record(&format!("n{node}"), RecordEdit::Put(changed.clone()));
    changed
}

/// Prints each pending change whose tag appears in `datagram`, and removes it from `unsent`.
fn report_sent(unsent: &mut Vec<Service>, cluster: &SimCluster, datagram: &Datagram) {
    if unsent.is_empty() {
        return;
    }
    let text = String::from_utf8_lossy_owned(cluster.open(datagram));
    for sent in unsent.extract_if(.., |service| text.contains(&service.tags()[0])) {
        println!("{}.{}", sent.tags()[0], sent.name());
    }
}

/// A bridge between the simulated and real networks, using one socket for all node addresses.
struct Gateway {
    udp: UdpSocket,
    messages: UdpSocketState,
}

impl Gateway {
    fn open() -> anyhow::Result<Self> {
        let everywhere = SocketAddr::from(([0, 0, 0, 0], 4747));
        let udp = UdpSocket::bind(everywhere)?;
        let messages = UdpSocketState::new((&udp).into())?;
        udp.set_nonblocking(true)?;
        // Accept the agents' TCP lifelines and hold them open. They don't need to be read.
        let lifelines = TcpListener::bind(everywhere)?;
        std::thread::spawn(move || lifelines.incoming().take(MAX_LIFELINES).collect::<Vec<_>>());
        Ok(Self { udp, messages })
    }

    /// Sends a simulated node's datagram to a real agent.
    fn send(&self, datagram: &Datagram) -> anyhow::Result<()> {
        let transmit = Transmit {
            destination: datagram.to,
            ecn: None,
            contents: &datagram.bytes,
            segment_size: None,
            src_ip: Some(datagram.from.ip()),
        };
        Ok(self.messages.try_send((&self.udp).into(), &transmit)?)
    }

    /// Receives a batch of datagrams from a real agent, without blocking.
    fn receive(&self) -> anyhow::Result<Vec<Datagram>> {
        let mut buffer = [0; 1 << 16];
        let mut meta = [RecvMeta::default()];
        let into = &mut [IoSliceMut::new(&mut buffer)];
        match self.messages.recv((&self.udp).into(), into, &mut meta) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }
        let RecvMeta { addr, dst_ip, len, stride, .. } = meta[0];
        let to = SocketAddr::new(dst_ip.context("the kernel names no destination")?, 4747);
        let mut datagrams = Vec::new();
        for bytes in buffer[..len].chunks(stride.max(1)) {
            datagrams.push(Datagram { from: addr, to, bytes: bytes.to_vec(), swim: None });
        }
        Ok(datagrams)
    }
}
