//! Runs one script against the simulated TCP and against Linux, with the same expectations.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use axum::serve::Listener;
use chisme_sim::{millis, secs};
use chisme_test::{Fault, FaultKind, Process, net, replay};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

const SERVER: &str = "10.9.0.2:7";

/// The length of a simulated fault, which is more than the script needs for any of them.
const FAULT_LENGTH: Duration = secs(10);

/// A client's view of a server host.
trait Lab {
    type Stream: AsyncRead + AsyncWrite + Debug + Unpin;

    async fn connect(&self) -> io::Result<Self::Stream>;

    /// Begins a fault of the server. A one-way partition drops what the server sends.
    async fn begin(&mut self, fault: FaultKind);

    async fn end(&mut self, fault: FaultKind);

    /// Waits for the server, and returns a connection with the last byte that the server has read.
    async fn open(&self) -> io::Result<(Self::Stream, u8)> {
        loop {
            sleep(millis(50)).await;
            if let Ok(mut stream) = self.connect().await {
                let last = stream.read_u8().await?;
                // Let the acknowledgements settle.
                sleep(millis(50)).await;
                return Ok((stream, last));
            }
        }
    }
}

/// Greets each client with the last byte from any client, and then echoes.
async fn serve(mut listener: impl Listener) {
    let last = Arc::new(AtomicU8::new(0));
    loop {
        tokio::spawn(echo(listener.accept().await.0, Arc::clone(&last)));
    }
}

async fn echo(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    last: Arc<AtomicU8>,
) -> io::Result<()> {
    stream.write_u8(last.load(Ordering::SeqCst)).await?;
    // Echoing a full socket buffer byte by byte takes so long that a busy machine looks stuck to
    // the simulation's watchdog.
    let mut buffer = [0; 4096];
    loop {
        let len = stream.read(&mut buffer).await?;
        let Some(&byte) = buffer[..len].last() else { return Ok(()) };
        last.store(byte, Ordering::SeqCst);
        stream.write_all(&buffer[..len]).await?;
    }
}

async fn hangs(call: impl Future) -> bool {
    timeout(millis(500), call).await.is_err()
}

fn error_of(result: io::Result<impl Debug>) -> ErrorKind {
    result.expect_err("the call fails").kind()
}

async fn script(lab: &mut impl Lab) -> chisme_test::Result {
    partition_hangs_and_delivers_late(lab, FaultKind::Partition).await?;
    partition_hangs_and_delivers_late(lab, FaultKind::PartitionOneway).await?;
    write_outlives_its_socket(lab).await?;
    frozen_process_accepts_until_its_buffers_are_full(lab).await?;
    killed_process_closes_or_resets(lab).await?;
    dead_host_is_silent_and_resets_after_its_reboot(lab).await
}

async fn partition_hangs_and_delivers_late(
    lab: &mut impl Lab,
    fault: FaultKind,
) -> chisme_test::Result {
    let (mut stream, _) = lab.open().await?;
    lab.begin(fault).await;
    stream.write_all(b"late").await?;
    stream.shutdown().await?;
    assert!(hangs(stream.read_u8()).await);
    assert!(hangs(lab.connect()).await);
    lab.end(fault).await;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    assert_eq!(answer, "late");
    Ok(())
}

async fn write_outlives_its_socket(lab: &mut impl Lab) -> chisme_test::Result {
    let (mut stream, _) = lab.open().await?;
    lab.begin(FaultKind::Partition).await;
    stream.write_u8(42).await?;
    drop(stream);
    sleep(secs(1)).await;
    lab.end(FaultKind::Partition).await;
    while lab.open().await?.1 != 42 {}
    Ok(())
}

async fn frozen_process_accepts_until_its_buffers_are_full(
    lab: &mut impl Lab,
) -> chisme_test::Result {
    lab.begin(FaultKind::Freeze).await;
    let mut stream = lab.connect().await?;
    assert!(hangs(stream.read_u8()).await);
    assert!(hangs(stream.write_all(&vec![0; 64 << 20])).await);
    lab.end(FaultKind::Freeze).await;
    stream.read_u8().await?;
    Ok(())
}

async fn killed_process_closes_or_resets(lab: &mut impl Lab) -> chisme_test::Result {
    let (mut idle, _) = lab.open().await?;
    let (mut unread, _) = lab.open().await?;
    lab.begin(FaultKind::Freeze).await;
    unread.write_u8(1).await?;
    let mut unaccepted = lab.connect().await?;
    assert!(hangs(unread.read_u8()).await);
    lab.begin(FaultKind::Kill).await;
    assert_eq!(error_of(unread.read_u8().await), ErrorKind::ConnectionReset);
    assert_eq!(error_of(unaccepted.read_u8().await), ErrorKind::ConnectionReset);
    assert_eq!(error_of(lab.connect().await), ErrorKind::ConnectionRefused);
    assert_eq!(error_of(idle.read_u8().await), ErrorKind::UnexpectedEof);
    idle.write_u8(1).await?;
    while idle.write_u8(1).await.is_ok() {
        sleep(millis(10)).await;
    }
    assert_eq!(error_of(idle.write_u8(1).await), ErrorKind::BrokenPipe);
    lab.end(FaultKind::Kill).await;
    Ok(())
}

async fn dead_host_is_silent_and_resets_after_its_reboot(
    lab: &mut impl Lab,
) -> chisme_test::Result {
    let (mut idle, _) = lab.open().await?;
    let (mut busy, _) = lab.open().await?;
    lab.begin(FaultKind::PowerOff).await;
    busy.write_u8(1).await?;
    assert!(hangs(busy.read_u8()).await);
    assert!(hangs(lab.connect()).await);
    lab.end(FaultKind::PowerOff).await;
    assert_eq!(error_of(busy.read_u8().await), ErrorKind::ConnectionReset);
    assert!(hangs(idle.read_u8()).await);
    idle.write_u8(1).await?;
    assert_eq!(error_of(idle.read_u8().await), ErrorKind::ConnectionReset);
    Ok(())
}

impl Lab for Process {
    type Stream = net::TcpStream;

    async fn connect(&self) -> io::Result<Self::Stream> {
        net::TcpStream::connect(SERVER).await
    }

    async fn begin(&mut self, fault: FaultKind) {
        let fault = match fault {
            FaultKind::Partition => Fault::partition(&["server"], &["client"]),
            FaultKind::PartitionOneway => Fault::partition_oneway(&["server"], &["client"]),
            FaultKind::Freeze => Fault::freeze("server"),
            FaultKind::Kill => Fault::kill("server"),
            _ => Fault::power_off("server"),
        };
        self.inject(fault.lasting(FAULT_LENGTH)).await;
    }

    async fn end(&mut self, _: FaultKind) {
        sleep(FAULT_LENGTH).await;
    }
}

fn simulate(client: impl AsyncFn(Process) -> chisme_test::Result + Copy + 'static) {
    replay(
        |sim| {
            sim.dependency("server", async |_| {
                serve(net::TcpListener::bind(SERVER).await?).await;
                Ok(())
            });
            sim.client("client", client);
        },
        1,
        &[],
    );
}

#[test]
fn simulated_tcp_follows_the_script() {
    simulate(async |mut process| script(&mut process).await);
}

#[test]
fn kill_ends_connections_at_once_even_if_they_are_full_or_frozen() {
    simulate(async |process| {
        let (mut full, _) = process.open().await?;
        assert!(hangs(full.write_all(&vec![0; 2 << 20])).await);
        let (mut held, _) = process.open().await?;
        // The server freezes just before it echoes this byte.
        held.write_u8(1).await?;
        process.inject(Fault::freeze("server").at(process.elapsed() + millis(10))).await;
        assert!(hangs(held.read_u8()).await);
        process.inject(Fault::kill("server")).await;
        assert_eq!(error_of(timeout(millis(50), held.read_u8()).await?), ErrorKind::UnexpectedEof);
        assert_eq!(
            error_of(timeout(millis(50), full.write_u8(0)).await?),
            ErrorKind::ConnectionReset
        );
        Ok(())
    });
}

#[test]
fn name_leads_to_its_host_although_another_has_taken_the_automatic_address() {
    replay(
        |sim| {
            sim.dependency("db", async |_| {
                serve(net::TcpListener::bind("0.0.0.0:80").await?).await;
                Ok(())
            });
            sim.client("shop", async |_| {
                let _silent = net::TcpListener::bind("10.0.0.1:80").await?;
                net::TcpStream::connect("db:80").await?.read_u8().await?;
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
#[ignore = "slow: a long simulation"]
fn connect_times_out_after_127_seconds() {
    simulate(async |process| {
        process.inject(Fault::power_off("server")).await;
        assert_eq!(error_of(process.connect().await), ErrorKind::TimedOut);
        assert_eq!(process.elapsed().as_secs(), 127);
        Ok(())
    });
}

#[test]
fn delay_and_loss_slow_a_stream_down_without_damage() {
    simulate(async |process| {
        let (mut stream, _) = process.open().await?;
        process.inject(Fault::delay(&["client"], &["server"], millis(100))).await;
        process.inject(Fault::loss(&["client"], &["server"], 0.3)).await;
        let mut round_trips = Vec::new();
        for byte in 0..20 {
            let sent = process.elapsed();
            stream.write_u8(byte).await?;
            assert_eq!(stream.read_u8().await?, byte);
            round_trips.push(process.elapsed() - sent);
        }
        round_trips.sort();
        assert!(round_trips[0] == millis(200) && round_trips[19] >= millis(400), "{round_trips:?}");
        Ok(())
    });
}

/// Linux only, because the test needs network namespaces.
#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::process::{Child, Command};

    use chisme_sim::secs;
    use chisme_test::FaultKind;
    use tokio::net::{TcpListener, TcpStream};

    use super::{Lab, SERVER, script, serve};

    /// The environment variable that tells a re-executed test which part it plays.
    const PART: &str = "CHISME_TEST_PART";

    /// The spare port keeps the bridge up while the server is unplugged. Static neighbours stand
    /// for a router, behind which a dead host causes no ARP failure.
    const CREATE_SWITCH: &str = "mount -t tmpfs none /run
        ip link add switch address 02:00:00:00:00:01 up type bridge
        ip link add spare master switch up type veth peer name idle
        ip link set idle up
        ip addr add 10.9.0.1/24 dev switch
        ip neigh add 10.9.0.2 lladdr 02:00:00:00:00:02 dev switch nud permanent";

    const BOOT: &str = "ip netns add server
        ip link add cable master switch up type veth peer name eth0 netns server
        ip -n server link set eth0 address 02:00:00:00:00:02 up
        ip -n server neigh add 10.9.0.1 lladdr 02:00:00:00:00:01 dev eth0 nud permanent
        ip -n server addr add 10.9.0.2/24 dev eth0";

    const DROP_INPUT: &str = "nft 'add table ip cut; add chain ip cut input { type filter hook input priority 0; policy drop; }'";

    struct Namespaces {
        server: Child,
    }

    impl Lab for Namespaces {
        type Stream = TcpStream;

        async fn connect(&self) -> io::Result<TcpStream> {
            TcpStream::connect(SERVER).await
        }

        async fn begin(&mut self, fault: FaultKind) {
            let pid = self.server.id();
            match fault {
                FaultKind::Partition => sh("ip link set cable nomaster"),
                FaultKind::PartitionOneway => sh(DROP_INPUT),
                FaultKind::Freeze => sh(&format!(
                    "kill -STOP {pid}; while grep -qv ') T' /proc/{pid}/task/*/stat; do :; done"
                )),
                _ => {
                    if fault == FaultKind::PowerOff {
                        sh("ip link delete cable; ip netns delete server");
                    }
                    self.server.kill().expect("kill the server");
                    self.server.wait().expect("wait for the server");
                }
            }
        }

        async fn end(&mut self, fault: FaultKind) {
            match fault {
                FaultKind::Partition => sh("ip link set cable master switch"),
                FaultKind::PartitionOneway => sh("nft delete table ip cut"),
                FaultKind::Freeze => sh(&format!("kill -CONT {}", self.server.id())),
                FaultKind::Kill => self.server = start_server(),
                _ => sh(BOOT),
            }
        }
    }

    fn sh(script: &str) {
        assert!(
            Command::new("sh").args(["-ec", script]).status().expect("run sh").success(),
            "{script}"
        );
    }

    /// Returns a command that runs this test again, under `wrapper`.
    fn this_test(part: &str, wrapper: &[&str]) -> Command {
        let mut command = Command::new(wrapper[0]);
        command.args(&wrapper[1..]).arg(std::env::current_exe().expect("a test program"));
        command.args(["--ignored", "real_tcp_follows_the_script"]).env(PART, part);
        command
    }

    fn start_server() -> Child {
        this_test("server", &["ip", "netns", "exec", "server"]).spawn().expect("start the server")
    }

    #[tokio::test]
    #[ignore = "needs root, unshare, ip and nft"]
    async fn real_tcp_follows_the_script() {
        match std::env::var(PART).as_deref() {
            Ok("server") => serve(TcpListener::bind(SERVER).await.expect("listen")).await,
            Ok(_) => {
                sh(CREATE_SWITCH);
                sh(BOOT);
                let mut lab = Namespaces { server: start_server() };
                let result = tokio::time::timeout(secs(300), script(&mut lab)).await;
                result.expect("nothing hangs").expect("the script passes");
            }
            Err(_) => {
                let unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"];
                let output = this_test("client", &unshare).output().expect("run unshare");
                assert!(
                    String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
                    "{output:?}"
                );
            }
        }
    }
}
