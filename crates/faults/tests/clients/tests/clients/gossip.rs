//! Nodes of chitchat 0.10.0 that set and delete keys. UDP is not simulated, so their transport
//! sends each datagram on a TCP connection of its own.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use chisme_faults::{Process, Simulation};
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatConfig, ChitchatId, ChitchatMessage, Deserializable, Serializable};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::{expect_found, millis, secs};

const NODES: usize = 3;
const PORT: u16 = 7280;

type Datagram = (SocketAddr, ChitchatMessage);

struct TcpTransport;

struct TcpSocket(mpsc::Receiver<Datagram>);

#[async_trait]
impl Transport for TcpTransport {
    async fn open(&self, addr: SocketAddr) -> Result<Box<dyn Socket>> {
        let listener = TcpListener::bind(addr).await?;
        let (sender, datagrams) = mpsc::channel(64);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(timeout(secs(8), receive(stream, sender.clone())));
            }
        });
        Ok(Box::new(TcpSocket(datagrams)))
    }
}

async fn receive(mut stream: TcpStream, datagrams: mpsc::Sender<Datagram>) -> Result<()> {
    let from = SocketAddr::new(stream.peer_addr()?.ip(), PORT);
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    Ok(datagrams.try_send((from, ChitchatMessage::deserialize(&mut bytes.as_slice())?))?)
}

#[async_trait]
impl Socket for TcpSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> Result<()> {
        let bytes = message.serialize_to_vec();
        let send = async move { TcpStream::connect(to).await?.write_all(&bytes).await };
        tokio::spawn(timeout(millis(2_500), send));
        Ok(())
    }

    async fn recv(&mut self) -> Result<Datagram> {
        self.0.recv().await.context("the listener has ended")
    }
}

/// Runs a node, and reports how many nodes it considers alive.
async fn run(process: &Process, alive: &RefCell<[usize; NODES]>) -> Result<()> {
    let addr = lookup_host((process.name(), PORT)).await?.next().context("no address")?;
    let generation = std::time::UNIX_EPOCH.elapsed()?.as_millis() as u64;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(process.name().to_owned(), generation, addr),
        cluster_id: "test".to_owned(),
        gossip_interval: secs(1),
        listen_addr: addr,
        seed_nodes: lookup_host(("node", PORT)).await?.map(|seed| seed.to_string()).collect(),
        failure_detector_config: Default::default(),
        marked_for_deletion_grace_period: secs(3),
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    let handle = chitchat::spawn_chitchat(config, Vec::new(), &TcpTransport).await?;
    let node = handle.chitchat();
    loop {
        sleep(millis(rand::random_range(0..4_000))).await;
        let mut node = node.lock().await;
        let key = rand::random_range(0..3).to_string();
        match node.self_node_state().get(&key) {
            Some(_) => node.self_node_state().delete(&key),
            None => node.self_node_state().set(key, "value"),
        }
        alive.borrow_mut()[process.index()] = node.live_nodes().count();
    }
}

fn system(sim: &mut Simulation) {
    let alive = Rc::new(RefCell::new([0; NODES]));
    let seen = Rc::clone(&alive);
    sim.service("node", NODES, async move |process| Ok(run(&process, &alive).await?));
    sim.client("monitor", async move |process| {
        let round = async || match *seen.borrow() {
            [NODES, NODES, NODES] => Ok(()),
            counts => Err(format!("the nodes see {counts:?}").into()),
        };
        process.check(round).await;
        Ok(())
    });
}

#[test]
fn known_bug_of_chitchat_is_found() {
    expect_found("panics: assertion failed", system);
}
