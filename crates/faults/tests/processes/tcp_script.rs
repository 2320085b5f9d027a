//! One script of socket calls, for the simulated sockets of `net`, for those of `tokio::net` under
//! `chisme-libc`, and for Linux.

#![expect(missing_docs, async_fn_in_trait, reason = "only our own tests use this module")]

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use axum::serve::Listener;
use chisme_faults::{Fault, FaultKind, Process, net};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::{millis, secs};

pub const SERVER: &str = "10.9.0.2:7";

/// The length of a simulated fault, which is more than the script needs for any of them.
pub const FAULT_LENGTH: Duration = secs(10);

/// A client's view of a server host.
pub trait Lab {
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

/// A simulated process, on the portable sockets.
impl Lab for Process {
    type Stream = net::TcpStream;

    async fn connect(&self) -> io::Result<Self::Stream> {
        net::TcpStream::connect(SERVER).await
    }

    async fn begin(&mut self, fault: FaultKind) {
        inject(self, fault).await;
    }

    async fn end(&mut self, _: FaultKind) {
        sleep(FAULT_LENGTH).await;
    }
}

/// Greets each client with the last byte from any client, and then echoes.
pub async fn serve(mut listener: impl Listener) {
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

pub async fn hangs(call: impl Future) -> bool {
    timeout(millis(500), call).await.is_err()
}

pub fn error_of(result: io::Result<impl Debug>) -> ErrorKind {
    result.expect_err("the call fails").kind()
}

pub async fn script(lab: &mut impl Lab) -> chisme_faults::Result {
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
) -> chisme_faults::Result {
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

async fn write_outlives_its_socket(lab: &mut impl Lab) -> chisme_faults::Result {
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
) -> chisme_faults::Result {
    lab.begin(FaultKind::Freeze).await;
    let mut stream = lab.connect().await?;
    assert!(hangs(stream.read_u8()).await);
    assert!(hangs(stream.write_all(&vec![0; 64 << 20])).await);
    lab.end(FaultKind::Freeze).await;
    stream.read_u8().await?;
    Ok(())
}

async fn killed_process_closes_or_resets(lab: &mut impl Lab) -> chisme_faults::Result {
    let (mut idle, _) = lab.open().await?;
    let (mut unread, _) = lab.open().await?;
    lab.begin(FaultKind::Freeze).await;
    unread.write_u8(1).await?;
    let mut unaccepted = lab.connect().await?;
    assert!(hangs(unread.read_u8()).await);
    lab.begin(FaultKind::Kill).await;
    assert_eq!(error_of(unread.read_u8().await), ErrorKind::ConnectionReset);
    assert_eq!(error_of(unread.read_u8().await), ErrorKind::UnexpectedEof);
    assert_eq!(error_of(unread.write_u8(1).await), ErrorKind::BrokenPipe);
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
) -> chisme_faults::Result {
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

/// Begins a simulated fault of the host `server`. It ends after [`FAULT_LENGTH`].
pub async fn inject(process: &Process, fault: FaultKind) {
    let fault = match fault {
        FaultKind::Partition => Fault::partition(&["server"], &["client"]),
        FaultKind::PartitionOneway => Fault::partition_oneway(&["server"], &["client"]),
        FaultKind::Freeze => Fault::freeze("server"),
        FaultKind::Kill => Fault::kill("server"),
        _ => Fault::power_off("server"),
    };
    process.inject(fault.lasting(FAULT_LENGTH)).await;
}
