//! A service on plain foca with its LAN settings, which only follows the membership. foca has no
//! names, so the events identify each member by its IP address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::{Duration, UNIX_EPOCH};

use foca::{AccumulatingRuntime, Config, Foca, Identity, OwnedNotification, PostcardCodec};
use libraries::{EventPrinter, flag};
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;
use tokio::time::{Instant, interval, sleep_until};

/// The size of the comparison's clusters, from which foca derives its timers.
const CLUSTER_SIZE: NonZeroU32 = NonZeroU32::new(32).expect("not zero");

/// How often a node that is alone announces itself to the seed.
const JOIN_INTERVAL: Duration = Duration::from_secs(1);

/// A node that restarts, or is declared down, rejoins with a later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Id {
    addr: SocketAddr,
    since_millis: u128,
}

impl Id {
    fn new(addr: SocketAddr) -> Self {
        Self { addr, since_millis: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() }
    }
}

impl Identity for Id {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self::new(self.addr))
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.since_millis > other.since_millis
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let addr: SocketAddr = flag("--bind")?.parse()?;
    let seed: SocketAddr = flag("--connect")?.parse()?;
    let socket = UdpSocket::bind(addr).await?;
    let config = Config::new_lan(CLUSTER_SIZE);
    let mut buffer = vec![0; config.max_packet_size.get()];
    let mut foca = Foca::new(Id::new(addr), config, rand::make_rng::<StdRng>(), PostcardCodec);
    let mut runtime = AccumulatingRuntime::new();
    let mut timers = BTreeMap::<Instant, Vec<_>>::new();
    let mut join_ticks = interval(JOIN_INTERVAL);
    let mut printer = EventPrinter::default();
    printer.up(&addr.ip().to_string());
    loop {
        let next_timer = timers.keys().next().copied();
        // foca's errors are about single datagrams and stale timers, so the node goes on.
        tokio::select! {
            received = socket.recv(&mut buffer) => {
                _ = foca.handle_data(&buffer[..received?], &mut runtime);
            }
            () = sleep_until(next_timer.unwrap_or_else(Instant::now)), if next_timer.is_some() => {
                let (_, due) = timers.pop_first().expect("a timer is due");
                for timer in due {
                    _ = foca.handle_timer(timer, &mut runtime);
                }
            }
            _ = join_ticks.tick(), if foca.num_members() == 0 && addr != seed => {
                foca.announce(Id::new(seed), &mut runtime)?;
            }
        }
        while let Some((to, datagram)) = runtime.to_send() {
            socket.send_to(&datagram, to.addr).await?;
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            timers.entry(Instant::now() + after).or_default().push(timer);
        }
        while let Some(notification) = runtime.to_notify() {
            match notification {
                OwnedNotification::MemberUp(id) => printer.up(&id.addr.ip().to_string()),
                OwnedNotification::MemberDown(id) => printer.down(&id.addr.ip().to_string()),
                _ => {}
            }
        }
    }
}
