//! Runs the protocol over TCP instead of UDP, without an async runtime. Start two nodes, then stop
//! one:
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example tcp -- a@one 127.0.0.1:9001
//! cargo run -p chisme-examples --example tcp -- b@two 127.0.0.1:9002 127.0.0.1:9001
//! ```
//!
//! Each datagram is sent as a frame with a two-byte length prefix. Connections are one-way, and
//! start with the sender's listening port. The receiver needs that port because `from` in
//! [`Input::Datagram`] is the reply address, which differs from a TCP connection's source address.

// A driver needs the sockets, threads and clocks that `clippy.toml` bans from the protocol core.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::collections::HashMap;
use std::error::Error;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chisme_proto::{
    ClusterName, Config, Contact, Cookie, Endpoints, Event, Identity, Input, Instant, KeyRing,
    Node, NodeName, Output, StretchedCookie, variants,
};

/// The capacity of the inbound queue and of each outbound queue. Excess frames are dropped, since
/// the protocol tolerates loss.
const MAX_WAITING: usize = 256;

type Frame = (SocketAddr, Vec<u8>);

/// The outbound connections to other members, each with its own writer thread.
struct Connections {
    port: u16,
    writers: HashMap<SocketAddr, SyncSender<Vec<u8>>>,
}

impl Connections {
    fn send(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        let port = self.port;
        let writer = self.writers.entry(to).or_insert_with(|| {
            let (writer, frames) = sync_channel(MAX_WAITING);
            thread::spawn(move || write_frames(to, port, frames));
            writer
        });
        if let Err(TrySendError::Disconnected(_)) = writer.try_send(bytes) {
            // The connection failed. Remove it so that the next datagram reconnects.
            self.writers.remove(&to);
        }
    }
}

fn write_frames(to: SocketAddr, port: u16, frames: Receiver<Vec<u8>>) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&to, Duration::from_millis(500))?;
    stream.set_nodelay(true)?;
    stream.write_all(&port.to_be_bytes())?;
    for frame in frames {
        let len = u16::try_from(frame.len()).expect("no datagram is longer than MAX_DATAGRAM");
        stream.write_all(&[&len.to_be_bytes(), &frame[..]].concat())?;
    }
    Ok(())
}

fn read_frames(mut stream: TcpStream, frames: &SyncSender<Frame>) -> io::Result<()> {
    let mut number = [0; 2];
    stream.read_exact(&mut number)?;
    let from = SocketAddr::new(stream.peer_addr()?.ip(), u16::from_be_bytes(number));
    loop {
        stream.read_exact(&mut number)?;
        let mut frame = vec![0; u16::from_be_bytes(number).into()];
        stream.read_exact(&mut frame)?;
        if let Err(TrySendError::Disconnected(_)) = frames.try_send((from, frame)) {
            return Ok(());
        }
    }
}

/// Returns the node's clock: the time elapsed since the first call.
fn now() -> Instant {
    static BEGUN: OnceLock<std::time::Instant> = OnceLock::new();
    let elapsed = BEGUN.get_or_init(std::time::Instant::now).elapsed();
    Instant::from_nanos(u64::try_from(elapsed.as_nanos()).expect("less than 500 years"))
}

fn new_node(name: &str, addr: SocketAddr, cookie: &Cookie) -> Result<Node, Box<dyn Error>> {
    let random = ring::rand::SystemRandom::new();
    let seed: [u8; 32] = ring::rand::generate(&random).map_err(|_| "no randomness")?.expose();
    let unix_millis = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    let identity = Identity {
        name: NodeName::parse(name)?,
        session: variants::session(
            unix_millis,
            u32::from_ne_bytes([seed[0], seed[1], seed[2], seed[3]]),
        ),
        endpoints: Endpoints::one(addr),
    };
    let keys = KeyRing::new(&StretchedCookie::stretch(cookie), &ClusterName::default());
    let mut config = Config::new(keys);
    // This driver does not implement lifelines, the idle connections that detect crashes quickly.
    config.lifelines = false;
    Ok(Node::new(config, identity, seed, now())?)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let usage = "usage: tcp NAME@HOST ADDRESS:PORT [SEED...]";
    let (name, addr) = (args.next().ok_or(usage)?, args.next().ok_or(usage)?);
    let seeds = args.map(|seed| seed.parse()).collect::<Result<Vec<SocketAddr>, _>>()?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").map_err(|_| "set CHISME_COOKIE")?)?;

    let listener = TcpListener::bind(addr)?;
    let addr = listener.local_addr()?;
    let (sender, frames) = sync_channel(MAX_WAITING);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || read_frames(stream, &sender));
        }
    });
    let mut connections = Connections { port: addr.port(), writers: HashMap::new() };
    let mut node = new_node(&name, addr, &cookie)?;
    loop {
        while let Some(output) = node.poll_output() {
            match output {
                Output::Transmit { to, bytes, .. } => connections.send(to, bytes),
                Output::ResolveSeeds => {
                    let contacts = seeds.iter().map(|&addr| Contact::from(addr));
                    node.handle_input(Input::SeedsResolved(contacts.collect()), now());
                }
                Output::Event(Event::Up(member)) => println!("{} is up", member.name),
                Output::Event(Event::Down(member)) => println!("{} is gone", member.name),
                Output::Stopped(reason) => return Err(format!("stopped: {reason}").into()),
                _ => {}
            }
        }
        let due = node.poll_timeout().expect("a node that runs has timers");
        if let Ok((from, bytes)) = frames.recv_timeout(due.saturating_since(now())) {
            node.handle_input(Input::Datagram { from, bytes: &bytes }, now());
        }
        if node.poll_timeout().is_some_and(|due| due <= now()) {
            node.handle_input(Input::Timeout, now());
        }
    }
}
