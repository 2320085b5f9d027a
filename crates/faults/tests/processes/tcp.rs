//! Tests the sockets of `net`. The tests of `chisme-libc` run the same script against Linux.

use std::io::ErrorKind;

use chisme_faults::{Fault, Process, Simulation, net, replay};
use chisme_faults_tests::millis;
use chisme_faults_tests::tcp_script::{Lab, SERVER, error_of, hangs, script, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::expect_panic;

fn simulate(client: impl AsyncFn(Process) -> chisme_faults::Result + Copy + Sync + 'static) {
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
fn report_explains_a_connection_that_a_loopback_address_has_prevented() {
    for (bound, to) in [("127.0.0.1:80", "web:80"), ("0.0.0.0:80", "localhost:80")] {
        let system = |sim: &mut Simulation| {
            sim.dependency("web", async move |_| {
                serve(net::TcpListener::bind(bound).await?).await;
                Ok(())
            });
            sim.client("ada", async move |_| {
                net::TcpStream::connect(to).await?;
                Ok(())
            });
        };
        expect_panic(&format!("web listens on {bound}"), || replay(system, 1, &[]));
    }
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
