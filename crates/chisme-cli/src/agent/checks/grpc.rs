//! A minimal client for the gRPC health checking protocol.
//!
//! See <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::task::JoinSet;

use super::tcp::{Dialer, Failure};

/// The maximum size of a response body.
const MAX_ANSWER_BYTES: usize = 4096;

/// Calls `grpc.health.v1.Health/Check`. gRPC prefixes each message with a compression flag and a
/// four-byte length.
pub(super) async fn check(dialer: &Dialer, server: &str, service: &str) -> Result<(), Failure> {
    let stream = dialer.connect(server).await?;
    let io = TokioIo::new(stream);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    // Dropping the `JoinSet` closes the connection when the check finishes or times out.
    let mut task = JoinSet::new();
    task.spawn(connection);
    // Encode the service name as protobuf field 1, which is omitted when empty.
    let message = match u8::try_from(service.len())? {
        0 => Vec::new(),
        len => [&[0x0a, len], service.as_bytes()].concat(),
    };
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
    // Skip the message prefix. Field 1 of the response is the status, where 1 means SERVING.
    match answer.to_bytes().get(5..) {
        Some([0x08, 1]) => Ok(()),
        _ => Err("not serving".into()),
    }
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
    async fn answer_health(request: Request<Incoming>) -> Result<Response<BoxBody>, !> {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let message = request.into_body().collect().await.expect("a message").to_bytes();
        let state = if message.ends_with(b"billing") { 1 } else { 2 };
        let message = Full::new(Bytes::from(vec![0, 0, 0, 0, 2, 0x08, state]));
        let trailers = HeaderMap::from_iter([(
            HeaderName::from_static("grpc-status"),
            HeaderValue::from_static("0"),
        )]);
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
