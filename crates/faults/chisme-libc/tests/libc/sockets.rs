//! Tests the sockets of `tokio::net` in a simulation.

use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;

use chisme_faults::{Fault, FaultKind, Process, Result, replay};
use chisme_faults_tests::tcp_script::{
    FAULT_LENGTH, Lab, SERVER, error_of, hangs, inject, script, serve,
};
use chisme_faults_tests::{millis, secs};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, sleep};

use crate::simulate;

struct Simulated(Process);

impl Lab for Simulated {
    type Stream = TcpStream;

    async fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect(SERVER).await
    }

    async fn begin(&mut self, fault: FaultKind) {
        inject(&self.0, fault).await;
    }

    async fn end(&mut self, _: FaultKind) {
        sleep(FAULT_LENGTH).await;
    }
}

/// The common script, and the calls that only the sockets of `tokio::net` have.
pub(super) async fn whole_script(lab: &mut impl Lab<Stream = TcpStream>) -> Result {
    bytes_can_be_peeked_and_written_in_parts(lab).await?;
    listener_has_the_port_that_it_reports().await?;
    close_without_linger_resets().await?;
    keepalive_and_user_timeout_end_a_silent_connection(lab).await?;
    script(lab).await
}

async fn bytes_can_be_peeked_and_written_in_parts(lab: &impl Lab<Stream = TcpStream>) -> Result {
    let (mut stream, _) = lab.open().await?;
    assert_eq!(stream.peer_addr()?, SERVER.parse()?);
    stream.set_nodelay(true)?;
    assert!(stream.nodelay()? && stream.take_error()?.is_none());
    assert_eq!(error_of(stream.try_read(&mut [0])), ErrorKind::WouldBlock);

    let parts = ["a", "", "bc"].map(|part| IoSlice::new(part.as_bytes()));
    assert_eq!(stream.write_vectored(&parts).await?, 3);
    let mut bytes = [0; 3];
    assert_eq!((stream.peek(&mut bytes[..1]).await?, bytes[0]), (1, b'a'));
    let (mut reader, writer) = stream.into_split();
    reader.read_exact(&mut bytes).await?;
    assert_eq!(&bytes, b"abc");
    drop(writer);
    assert_eq!(reader.read(&mut bytes).await?, 0);
    Ok(())
}

async fn listener_has_the_port_that_it_reports() -> Result {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let addr = listener.local_addr()?;
    assert_eq!(error_of(TcpListener::bind(addr).await), ErrorKind::AddrInUse);
    let stream = TcpSocket::new_v4()?.connect(addr).await?;
    assert_eq!(listener.accept().await?.1, stream.local_addr()?);
    drop(listener);
    assert_eq!(error_of(TcpStream::connect(addr).await), ErrorKind::ConnectionRefused);
    Ok(())
}

async fn close_without_linger_resets() -> Result {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let stream = TcpStream::connect(listener.local_addr()?).await?;
    let (mut accepted, _) = listener.accept().await?;
    SockRef::from(&stream).set_linger(Some(secs(0)))?;
    drop(stream);
    assert_eq!(error_of(accepted.read_u8().await), ErrorKind::ConnectionReset);
    Ok(())
}

async fn keepalive_and_user_timeout_end_a_silent_connection(
    lab: &mut impl Lab<Stream = TcpStream>,
) -> Result {
    let (mut plain, _) = lab.open().await?;
    let (mut impatient, _) = lab.open().await?;
    let (mut probing, _) = lab.open().await?;
    let keepalive = TcpKeepalive::new().with_time(secs(1)).with_interval(secs(1)).with_retries(2);
    SockRef::from(&probing).set_tcp_keepalive(&keepalive)?;
    SockRef::from(&impatient).set_tcp_user_timeout(Some(secs(1)))?;
    // The server answers the probes, for longer than they would take to fail.
    sleep(secs(4)).await;
    assert!(hangs(probing.read_u8()).await);

    lab.begin(FaultKind::Partition).await;
    impatient.write_u8(1).await?;
    assert_eq!(error_of(impatient.read_u8().await), ErrorKind::TimedOut);
    assert_eq!(error_of(probing.read_u8().await), ErrorKind::TimedOut);
    assert!(hangs(plain.read_u8()).await);
    lab.end(FaultKind::Partition).await;
    Ok(())
}

fn with_server(client: impl AsyncFn(Simulated) -> Result + Copy + Sync + 'static) {
    replay(
        |sim| {
            sim.dependency("server", async |_| {
                serve(TcpListener::bind(SERVER).await?).await;
                Ok(())
            });
            sim.client("client", async move |process| client(Simulated(process)).await);
        },
        1,
        &[],
    );
}

#[test]
fn simulated_tcp_follows_the_script() {
    with_server(async |mut lab| whole_script(&mut lab).await);
}

#[test]
fn keepalive_notices_that_the_peer_has_rebooted() {
    with_server(async |lab| {
        let (mut stream, _) = lab.open().await?;
        SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(secs(5)))?;
        let start = Instant::now();
        lab.0.inject(Fault::power_off("server").lasting(secs(1))).await;
        assert_eq!(error_of(stream.read_u8().await), ErrorKind::ConnectionReset);
        assert!((millis(4_900)..secs(5)).contains(&start.elapsed()), "{:?}", start.elapsed());
        Ok(())
    });
}

#[test]
fn write_after_a_blocking_call_is_late_and_is_lost_in_a_crash() {
    for (faults, expected) in [(vec![], 1), (vec![Fault::kill("server").at(secs(2))], 0)] {
        replay(
            |sim| {
                sim.dependency("server", async |_| {
                    let (mut stream, _) = TcpListener::bind("0.0.0.0:80").await?.accept().await?;
                    std::thread::sleep(secs(5));
                    Ok(stream.write_u8(7).await?)
                });
                sim.client("client", async move |process| {
                    let mut stream = TcpStream::connect("server:80").await?;
                    assert_eq!(stream.read(&mut [0]).await?, expected);
                    assert!(expected == 0 || process.elapsed() > secs(5));
                    Ok(())
                });
            },
            1,
            &faults,
        );
    }
}

#[test]
fn large_transfer_arrives_whole() {
    with_server(async |lab| {
        let data: Vec<u8> = (0..251).cycle().take(1 << 20).collect();
        let (mut reader, mut writer) = lab.open().await?.0.into_split();
        let mut echoed = vec![0; data.len()];
        tokio::try_join!(writer.write_all(&data), reader.read_exact(&mut echoed))?;
        assert!(echoed == data);
        Ok(())
    });
}

#[test]
fn names_are_those_of_the_simulation() {
    replay(
        |sim| {
            sim.service("web", 2, async |_| std::future::pending().await);
            sim.client("ada", async |_| {
                let mut addrs: Vec<SocketAddr> = lookup_host("web:80").await?.collect();
                addrs.sort();
                assert_eq!(addrs, ["10.0.0.1:80".parse()?, "10.0.0.2:80".parse()?]);
                assert!(lookup_host("example.com:80").await.is_err());

                let mut name = [1_u8; 4];
                // SAFETY: The buffer has the given length.
                let result = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) };
                assert_eq!((result, &name), (0, b"ada\0"));
                Ok(())
            });
        },
        1,
        &[],
    );
}

#[test]
fn sockets_of_net_and_of_tokio_meet() {
    simulate(1, async |_| {
        let listener = TcpListener::bind("[::]:80").await?;
        chisme_faults::net::TcpStream::connect("a:80").await?.write_u8(7).await?;
        assert_eq!(listener.accept().await?.0.read_u8().await?, 7);
        Ok(())
    });
}
