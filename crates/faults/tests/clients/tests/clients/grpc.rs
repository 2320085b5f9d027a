//! A plain tonic server and channel, with rustls and a certificate that the test generates.

use anyhow::Result;
use chisme_faults::{Process, Search, Simulation};
use rcgen::{CertificateParams, KeyPair};
use time::OffsetDateTime;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::{expect_first_run_repeats, secs};

async fn run(identity: Identity) -> Result<()> {
    let (_reporter, health) = tonic_health::server::health_reporter();
    let mut server = Server::builder().tls_config(ServerTlsConfig::new().identity(identity))?;
    Ok(server.add_service(health).serve("0.0.0.0:50051".parse()?).await?)
}

/// Returns a certificate that is valid for an hour from now, and its key.
fn certificate() -> Result<(String, String)> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(["api".to_owned()])?;
    params.not_before = OffsetDateTime::now_utc();
    params.not_after = params.not_before + secs(3_600);
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn system(sim: &mut Simulation) {
    let (certificate, key) = certificate().expect("generate a certificate");
    let identity = Identity::from_pem(&certificate, key);
    sim.service("api", 2, async move |_| Ok(run(identity.clone()).await?));
    sim.client("ada", async move |process| {
        client(process, Certificate::from_pem(&certificate)).await
    });
}

async fn client(process: Process, certificate: Certificate) -> chisme_faults::Result {
    let endpoint = Channel::from_static("https://api:50051")
        .tls_config(ClientTlsConfig::new().ca_certificate(certificate).timeout(secs(2)))?
        .timeout(secs(1))
        .connect_timeout(secs(2))
        .http2_keep_alive_interval(secs(2))
        .keep_alive_timeout(secs(2))
        .keep_alive_while_idle(true);
    let mut client = HealthClient::new(endpoint.connect_lazy());
    let round = async || {
        let status = client.check(HealthCheckRequest::default()).await?.into_inner().status();
        tracing::info!("the service is {status:?}");
        Ok(())
    };
    process.check(round).await;
    Ok(())
}

#[test]
fn tonic_with_rustls_raises_no_false_alarm() {
    Search::new(system).run();
}

#[test]
fn first_run_of_a_program_repeats() {
    expect_first_run_repeats(system, "api-0");
}
