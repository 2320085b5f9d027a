//! A server that reads messages of several packets, with the bugs that only a split write shows.

use std::io;

use chisme_faults::net::{TcpListener, TcpStream};
use chisme_faults::{Result, Search, Simulation};
use chisme_faults_tests::{millis, secs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const MESSAGE_BYTES: usize = 9_000;

#[derive(Clone, Copy, Debug)]
enum Bug {
    /// It takes what one `read` returns for a whole message.
    SingleRead,
    /// It cancels `read_exact` when the client seems idle, which loses what has been read.
    CancelledRead,
}

async fn read_message(stream: &mut TcpStream, bug: Option<Bug>) -> io::Result<Vec<u8>> {
    let mut message = vec![0; MESSAGE_BYTES];
    match bug {
        None => _ = stream.read_exact(&mut message).await?,
        Some(Bug::SingleRead) => {
            if stream.read(&mut message).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Some(Bug::CancelledRead) => loop {
            if let Ok(result) = timeout(millis(500), stream.read_exact(&mut message)).await {
                result?;
                break;
            }
        },
    }
    Ok(message)
}

fn whole_message() -> Vec<u8> {
    (0..MESSAGE_BYTES).map(|index| (index % 251) as u8).collect()
}

async fn serve(mut stream: TcpStream, bug: Option<Bug>) -> io::Result<()> {
    loop {
        assert!(read_message(&mut stream, bug).await? == whole_message(), "a torn message");
        stream.write_u8(1).await?;
    }
}

/// Sends two messages at once, so that lost bytes shift the second.
async fn call() -> Result {
    let mut stream = TcpStream::connect("api:80").await?;
    stream.write_all(&whole_message().repeat(2)).await?;
    stream.read_u16().await?;
    Ok(())
}

fn system(bug: Option<Bug>) -> impl Fn(&mut Simulation) + Sync {
    move |sim| {
        sim.service("api", 1, async move |_| {
            let listener = TcpListener::bind("0.0.0.0:80").await?;
            loop {
                tokio::spawn(serve(listener.accept().await?.0, bug));
            }
        });
        sim.client("ada", async |process| {
            process.check(async || timeout(secs(2), call()).await?).await;
            Ok(())
        });
    }
}

#[test]
fn single_read_for_a_whole_message_fails_without_any_fault() {
    let failure = Search::new(system(Some(Bug::SingleRead))).try_run().expect_err("it is found");
    assert!(failure.faults().is_empty() && failure.to_string().contains("torn"), "{failure}");
}

#[test]
fn two_small_writes_can_arrive_apart() {
    let system = |sim: &mut Simulation| {
        sim.client("a", async |_| {
            let listener = TcpListener::bind("0.0.0.0:80").await?;
            let mut client = TcpStream::connect("a:80").await?;
            let mut server = listener.accept().await?.0;
            for _ in 0..20 {
                client.write_u32(7).await?;
                client.write_u32(7).await?;
                if server.read(&mut [0; 8]).await? == 4 {
                    return Ok(());
                }
            }
            Err("each read has returned both writes".into())
        });
    };
    chisme_faults::replay(system, 1, &[]);
}

#[test]
#[ignore = "slow: long simulations"]
fn planted_bugs_of_a_cancelled_read_are_found() {
    super::search::expect_found(system, &[(Bug::CancelledRead, "a torn message")]);
}
