//! The TLS handshake for HTTPS health checks.

use std::sync::{Arc, LazyLock};

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::tcp::Failure;

/// How a check verifies the server's certificate.
#[derive(Clone, Copy, Debug)]
pub(super) enum Verification {
    /// Trust the system's root certificates, or those in `SSL_CERT_FILE`. The roots are loaded
    /// once.
    SystemRoots,
    Skip,
}

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

pub(super) async fn handshake(
    stream: TcpStream,
    host: &str,
    verification: Verification,
) -> Result<TlsStream<TcpStream>, Failure> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?;
    let builder = match verification {
        Verification::SystemRoots => builder.with_root_certificates(Arc::clone(&SYSTEM_ROOTS)),
        Verification::Skip => {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate))
        }
    };
    let connector = TlsConnector::from(Arc::new(builder.with_no_client_auth()));
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    Ok(connector.connect(name, stream).await?)
}

/// Returns whether the server has ended the connection with a TLS alert.
pub(super) fn is_alert(error: &(dyn std::error::Error + 'static)) -> bool {
    let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    if let Some(Error::AlertReceived(_)) = inner.and_then(|inner| inner.downcast_ref()) {
        return true;
    }
    error.source().is_some_and(is_alert)
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, which a health check can do without"
)]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// A verifier that accepts any certificate, used for `tls_skip_verify`.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
