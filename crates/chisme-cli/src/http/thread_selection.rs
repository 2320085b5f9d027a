//! Chooses the thread that serves a request and turns handler panics into error responses.
//!
//! Anyone can send read requests, so they are queued for the listener's worker thread, which serves
//! client addresses round-robin. Response bodies are also rendered there, one chunk per turn.
//! Health probes and write requests, such as lease renewals, bypass the queue.

use axum::BoxError;
use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::extract::{Extension, Request};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, Fuse};
use futures_util::{FutureExt, StreamExt};

use super::response_memory::ResponseMemory;
use crate::listener::clients::Client;
use crate::process::panics::{self, Panicked};

/// The paths that liveness and readiness probes use. Their handlers must stay cheap.
const PROBE_PATHS: [&str; 2] = ["/v1/health", "/ready"];

/// The target size of a response chunk. Rows and events are never split, so a chunk may be larger.
const CHUNK_BYTES: usize = 8 * 1024;

/// How much of a [`SharedBody`] is sent in one turn.
const SHARED_CHUNK_BYTES: usize = 64 * 1024;

/// A response extension with the body, if that counts against the budget of the shared answers
/// instead of the listener's memory limit.
#[derive(Clone)]
pub(crate) struct SharedBody(pub(crate) Bytes);

/// The unsent remainder of a response body.
struct Chunks {
    body: Fuse<BodyDataStream>,
    client: Client,
    /// The memory that the body keeps alive. `None` for event streams, which hold no snapshot.
    retained: Option<ResponseMemory>,
}

/// Middleware that moves read requests to the worker thread. Health probes and write requests stay
/// on the current thread.
pub(super) async fn schedule(
    Extension(client): Extension<Client>,
    request: Request,
    next: Next,
) -> Response {
    let takes_turns = request.method().is_safe() && !PROBE_PATHS.contains(&request.uri().path());
    let served = if takes_turns {
        let response = client.drive(next.run(request)).await;
        response.map(|response| send_in_turns(response, client))
    } else {
        panics::isolate_async(next.run(request)).await
    };
    served.into_response()
}

fn send_in_turns(mut response: Response, client: Client) -> Response {
    if let Some(SharedBody(bytes)) = response.extensions_mut().remove() {
        response.headers_mut().insert(header::CONTENT_LENGTH, bytes.len().into());
        let chunks = stream::try_unfold((bytes, client), next_shared_chunk);
        return response.map(|_| Body::from_stream(chunks));
    }
    if let Some(length) = response.body().size_hint().exact() {
        // The body is already in memory, so just account for its size.
        client.set_memory(usize::try_from(length).unwrap_or(usize::MAX));
        return response;
    }
    let retained = response.extensions_mut().remove();
    response.map(|body| {
        let chunks = Chunks { body: body.into_data_stream().fuse(), client, retained };
        Body::from_stream(stream::try_unfold(chunks, Chunks::next))
    })
}

/// Splits off the next chunk. It needs no rendering, but still waits for a turn, or a thousand
/// readers would keep the I/O thread from answering health probes.
async fn next_shared_chunk(
    (mut rest, client): (Bytes, Client),
) -> Result<Option<(Bytes, (Bytes, Client))>, Panicked> {
    if rest.is_empty() {
        return Ok(None);
    }
    client.run(|| ()).await?;
    let chunk = rest.split_to(rest.len().min(SHARED_CHUNK_BYTES));
    Ok(Some((chunk, (rest, client))))
}

impl Chunks {
    /// Returns the next chunk and the rest of the body. hyper asks for the next chunk once the
    /// previous one has been written to the socket.
    async fn next(self) -> Result<Option<(Bytes, Self)>, BoxError> {
        let client = self.client.clone();
        client.set_memory(self.retained_bytes());
        let Some((chunk, rest)) = client.drive(self.render()).await?? else { return Ok(None) };
        client.set_memory(rest.retained_bytes() + chunk.len());
        Ok(Some((chunk, rest)))
    }

    /// Waits for the next part of the body and batches it with any other parts that are ready.
    async fn render(mut self) -> Result<Option<(Bytes, Self)>, BoxError> {
        let Some(first) = self.body.next().await else { return Ok(None) };
        let mut chunk = Vec::from(first?);
        while chunk.len() < CHUNK_BYTES {
            let Some(Some(part)) = self.body.next().now_or_never() else { break };
            chunk.extend_from_slice(&part?);
        }
        chunk.shrink_to_fit();
        if let Some(retained) = &mut self.retained {
            retained.measure();
        }
        Ok(Some((chunk.into(), self)))
    }

    fn retained_bytes(&self) -> usize {
        self.retained.as_ref().map_or(0, ResponseMemory::bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};
    use std::sync::{Arc, Barrier};

    use axum::routing::{any, get};
    use axum::{Router, middleware};
    use tokio::sync::watch;

    use super::*;
    use crate::agent::status::refusals::Refusals;
    use crate::http::server::Server;
    use crate::listener::socket;
    use crate::process::panics::tests::expect_survival;

    /// Serves `router` and a liveness probe, with the same threads as `--http`.
    fn serve(router: Router) -> SocketAddr {
        let router = router.route("/v1/health", get("ok")).route("/list", get("ok"));
        let server = Server::new(
            "test",
            router.layer(middleware::from_fn(schedule)),
            std::sync::Arc::new(Refusals::new()),
        );
        let runtime = socket::spawn_runtime("test").expect("a thread");
        let _runtime = runtime.enter();
        let socket = socket::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let addr = socket.local_addr().expect("bound");
        runtime.spawn(async move {
            let (_stop, stopping) = watch::channel(false);
            server.expect("a thread").serve(socket, stopping).await;
        });
        addr
    }

    fn request(addr: SocketAddr, line: &str) -> String {
        let mut stream = TcpStream::connect(addr).expect("the server is listening");
        stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).expect("a time");
        stream.write_all(format!("{line} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the server closes the connection");
        response
    }

    /// Triggers a panic inside a dependency.
    #[allow(clippy::disallowed_methods, reason = "the test needs its panic")]
    fn crash() -> String {
        format!("{:?}", humantime::parse_duration("18446744073709551615s1000ms"))
    }

    #[test]
    fn panic_fails_only_its_request() {
        expect_survival(|| {
            let router = Router::new().route("/handler", any(async || crash())).route(
                "/body",
                any(async || Body::from_stream(stream::once(async { Ok::<_, !>(crash()) }))),
            );
            let addr = serve(router);
            for method in ["GET", "PUT"] {
                let response = request(addr, &format!("{method} /handler"));
                assert!(response.starts_with("HTTP/1.1 500"), "{response}");
                let response = request(addr, &format!("{method} /body"));
                assert!(!response.ends_with("0\r\n\r\n"), "it looks complete: {response}");
                assert!(request(addr, "GET /list").ends_with("ok"));
            }
        });
    }

    #[test]
    fn probes_and_writes_do_not_wait_for_a_reader() {
        let barrier = Arc::new(Barrier::new(2));
        let reader = Arc::clone(&barrier);
        // This handler blocks the worker thread until the test releases it.
        let endless = get(async move || {
            reader.wait();
            reader.wait();
        });
        let addr = serve(Router::new().route("/service", endless.put("ok")));
        let reading = std::thread::spawn(move || request(addr, "GET /service"));
        barrier.wait();
        assert!(request(addr, "GET /v1/health").ends_with("ok"));
        assert!(request(addr, "PUT /service").ends_with("ok"));
        barrier.wait();
        assert!(reading.join().expect("no panic").starts_with("HTTP/1.1 200"));
    }
}
