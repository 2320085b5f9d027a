//! The gRPC health check.
//!
//! See <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::task::JoinSet;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::tcp::{Dialer, Failure};

/// The maximum size of a response body.
const MAX_ANSWER_BYTES: usize = 4096;

/// gRPC prefixes each message with a compression flag and a four-byte length.
const PREFIX_BYTES: usize = 5;

/// Calls `grpc.health.v1.Health/Check`, on a new connection.
///
/// This does not use tonic's client, which panics if a server's status details are not Base64.
pub(super) async fn check(dialer: &Dialer, server: &str, service: &str) -> Result<(), Failure> {
    let io = TokioIo::new(dialer.connect(server).await?);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    // Dropping the `JoinSet` closes the connection when the check finishes or times out.
    let mut task = JoinSet::new();
    task.spawn(connection);
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let len = u32::try_from(message.len())?.to_be_bytes();
    let request = Request::post(format!("http://{server}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(Bytes::from([&[0], &len[..], &message].concat())))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let answer = Limited::new(body, MAX_ANSWER_BYTES).collect().await?;
    let status = answer.trailers().unwrap_or(&head.headers).get("grpc-status");
    let status = status.map(HeaderValue::to_str).transpose()?.unwrap_or("missing").to_owned();
    if status != "0" {
        return Err(format!("gRPC status {status}").into());
    }
    let answer = answer.to_bytes();
    let answer = HealthCheckResponse::decode(answer.get(PREFIX_BYTES..).unwrap_or_default())?;
    if answer.status() != ServingStatus::Serving {
        return Err("not serving".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use chisme::internal::{Resolver, ResolverSettings};
    use hyper::Response;
    use hyper::body::Incoming;
    use hyper::header::{HeaderMap, HeaderName};
    use hyper::service::service_fn;

    use super::*;

    /// A health endpoint that reports SERVING for `billing`, and NOT_SERVING for anything else.
    /// Its answer has a second field, as that of a later version of the protocol may have, and
    /// invalid status details.
    async fn answer_health(request: Request<Incoming>) -> Result<Response<BoxBody>, !> {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let message = request.into_body().collect().await.expect("a message").to_bytes();
        let state = if message.ends_with(b"billing") { 1 } else { 2 };
        let message = Full::new(Bytes::from(vec![0, 0, 0, 0, 4, 0x08, state, 0x10, 7]));
        let trailers = [("grpc-status", "0"), ("grpc-status-details-bin", "a-b_")];
        let trailers =
            HeaderMap::from_iter(trailers.map(|(name, value)| {
                (HeaderName::from_static(name), HeaderValue::from_static(value))
            }));
        Ok(Response::new(message.with_trailers(async { Some(Ok(trailers)) }).boxed()))
    }

    type BoxBody = http_body_util::combinators::BoxBody<Bytes, !>;

    #[tokio::test]
    async fn grpc_check_passes_only_when_serving() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let addr = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service_fn(answer_health));
                tokio::spawn(connection);
            }
        });
        let dialer = Dialer::new(Resolver::new(ResolverSettings::default()));
        let server = addr.to_string();
        assert!(check(&dialer, &server, "billing").await.is_ok());
        let error = check(&dialer, &server, "other").await.expect_err("the service is not serving");
        assert_eq!(error.to_string(), "not serving");
    }
}
