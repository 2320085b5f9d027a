//! The gRPC health check.
//!
//! See <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.

use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::task::JoinSet;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::tcp::{Dialer, Failure};

/// The maximum size of a response.
const MAX_ANSWER_BYTES: usize = 4096;

/// Calls `grpc.health.v1.Health/Check`, on a new connection.
pub(super) async fn check(dialer: &Dialer, server: &str, service: &str) -> Result<(), Failure> {
    let io = TokioIo::new(dialer.connect(server).await?);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    // Dropping the `JoinSet` closes the connection when the check finishes or times out.
    let mut task = JoinSet::new();
    task.spawn(connection);
    let channel = tower::service_fn(move |request| sender.send_request(request));
    let mut client = HealthClient::with_origin(channel, format!("http://{server}").parse()?)
        .max_decoding_message_size(MAX_ANSWER_BYTES);
    let answer = match client.check(HealthCheckRequest { service: service.to_owned() }).await {
        Ok(answer) => answer.into_inner(),
        // The connection has failed.
        Err(status) if std::error::Error::source(&status).is_some() => return Err(status.into()),
        // Leave out the server's message, because all members can read why a check has failed.
        Err(status) => return Err(format!("gRPC status {}", i32::from(status.code())).into()),
    };
    if answer.status() != ServingStatus::Serving {
        return Err("not serving".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chisme::internal::{Resolver, ResolverSettings};
    use http_body_util::{BodyExt, Full};
    use hyper::body::Incoming;
    use hyper::header::{HeaderMap, HeaderName, HeaderValue};
    use hyper::service::service_fn;
    use hyper::{Request, Response};

    use super::*;

    /// A health endpoint that reports SERVING for `billing`, and NOT_SERVING for anything else.
    /// Its answer has a second field, as that of a later version of the protocol may have.
    async fn answer_health(request: Request<Incoming>) -> Result<Response<BoxBody>, !> {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let message = request.into_body().collect().await.expect("a message").to_bytes();
        let state = if message.ends_with(b"billing") { 1 } else { 2 };
        let message = Full::new(Bytes::from(vec![0, 0, 0, 0, 4, 0x08, state, 0x10, 7]));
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
