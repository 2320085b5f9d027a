//! The GET request of an HTTP or HTTPS health check.

use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::Empty;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncWrite};

use super::tcp::{Failure, connect};
use super::tls::{Verification, handshake};

/// Returns the status of the answer to a GET request.
pub(super) async fn get(uri: &Uri, verification: Verification) -> Result<u16, Failure> {
    let host = uri.host().unwrap_or_default();
    let is_tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let stream = connect(format!("{host}:{port}")).await?;
    if is_tls {
        return send(uri, handshake(stream, host, verification).await?).await;
    }
    send(uri, stream).await
}

async fn send<S>(uri: &Uri, stream: S) -> Result<u16, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut request = Request::get(path).header("host", host).header("user-agent", "chisme");
    if !credentials.is_empty() {
        let credentials: Vec<u8> = percent_decode_str(credentials).collect();
        request = request.header("authorization", format!("Basic {}", BASE64.encode(&credentials)));
    }
    let request = request.body(Empty::<Bytes>::new())?;
    Ok(sender.send_request(request).await?.status().as_u16())
}
