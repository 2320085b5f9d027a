//! Three services that call each other by name. Start these four processes, then kill one `stock`
//! instance: the calls from `billing` keep succeeding.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-tonic --example calls -- a@127.0.0.1 billing:9001 stock
//! cargo run -p chisme-tonic --example calls -- b@127.0.0.1 stock:9002 mail 127.0.0.1:4747
//! cargo run -p chisme-tonic --example calls -- c@127.0.0.1 stock:9003 mail 127.0.0.1:4747
//! cargo run -p chisme-tonic --example calls -- d@127.0.0.1 mail:9004 billing 127.0.0.1:4747
//! ```
//!
//! Each process registers one service, and calls another service every second. The calls use the
//! gRPC health protocol, so the example needs no code generation.

use std::error::Error;
use std::io;
use std::time::Duration;

use chisme::{Cluster, Cookie, Service};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codegen::tokio_stream::Stream;
use tonic::transport::server::{Connected, TcpIncoming};
use tonic::transport::{Endpoint, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

const USAGE: &str = "usage: calls NAME@HOST SERVICE:PORT SERVICE_TO_CALL [SEED...]";

const CALL_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let asked_to_end = chisme::shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or(USAGE)?;
    let service = args.next().ok_or(USAGE)?;
    let (service, port) = service.split_once(':').ok_or(USAGE)?;
    let port: u16 = port.parse()?;
    let callee = args.next().ok_or(USAGE)?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").map_err(|_| "set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie);
    for seed in args {
        builder = builder.seed(&seed);
    }
    let cluster = builder.start().await?;

    // Listen on all interfaces, because peers connect to whichever address this node advertises.
    let incoming = TcpIncoming::bind(([0, 0, 0, 0], port).into())?;
    let calls = call(&cluster, &callee, |line| println!("{line}"));
    tokio::select! {
        () = calls => {}
        ended = serve(&cluster, Service::new(service, port), incoming, asked_to_end) => ended?,
    }
    cluster.leave().await;
    Ok(())
}

/// Registers and serves `service` until `end` resolves, then drains it.
pub(crate) async fn serve<Io>(
    cluster: &Cluster,
    service: Service,
    incoming: impl Stream<Item = io::Result<Io>>,
    end: impl Future<Output = ()>,
) -> Result<(), Box<dyn Error>>
where
    Io: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static,
{
    let registered = cluster.register(service).await?;
    let drained = async move {
        end.await;
        if registered.drain().await.is_ok() {
            // Keep accepting calls until peers have learned that the service is draining.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let (_, health) = tonic_health::server::health_reporter();
    let server = Server::builder().add_service(health);
    Ok(server.serve_with_incoming_shutdown(incoming, drained).await?)
}

/// Calls a service every second.
pub(crate) async fn call(cluster: &Cluster, callee: &str, mut say: impl FnMut(String)) {
    let endpoint =
        |addr| Ok(Endpoint::from_shared(format!("http://{addr}"))?.timeout(CALL_TIMEOUT));
    let channel = chisme_tonic::channel_with(cluster, callee, endpoint);
    let mut client = HealthClient::new(channel);
    loop {
        match client.check(HealthCheckRequest::default()).await {
            Ok(_) => say(format!("{callee} answers")),
            Err(error) => say(format!("{callee}: {}", error.message())),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
