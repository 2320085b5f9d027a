//! Finds a running agent and exchanges HTTP requests and event streams with it over its control
//! socket.
//!
//! This uses hyper directly, because reqwest would normalise the path. A topic may be `..`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use chisme_terminal::UsageError;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::RETRY_AFTER;
use hyper::http::request;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};

use crate::api::events::EventLine;
use crate::api::status::{Problem, Readiness};
use crate::config::flags::Target;
use crate::runtime_dir::directory::RuntimeDir;

/// The request timeout, which is longer than the agent's own response timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a response or a single event. Allows for 65,536 members at 1 KiB each,
/// including tags and services.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// A connection to the agent that no longer carries HTTP.
pub(crate) type UpgradedStream = TokioIo<hyper::upgrade::Upgraded>;

/// A client for one control socket. Each request opens a new connection.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    socket: PathBuf,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ClientError {
    /// No process is listening on the socket.
    #[error("no agent is listening at {}: {source}", .socket.display())]
    NoAgent { socket: PathBuf, source: io::Error },
    /// The agent accepted the connection but did not answer in time.
    #[error("the agent at {} did not answer within {REQUEST_TIMEOUT:?}", .socket.display())]
    Timeout { socket: PathBuf },
    /// The agent rejected the request.
    #[error("{0}")]
    Refused(String),
    /// The agent cannot decide yet whether the request conflicts with another program.
    #[error("{0}")]
    Undecided(String),
    /// The change has taken effect, but the agent could not save it yet.
    #[error("{0}")]
    NotSaved(String),
    /// The named service or member does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request itself is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The connection broke before the response arrived, usually because the agent has stopped.
    #[error("the agent has closed the connection: {0}")]
    Disconnected(hyper::Error),
    /// The response was malformed or truncated.
    #[error("invalid response from the agent: {0}")]
    BadResponse(String),
}

impl Client {
    /// Creates a client for the given control socket, without connecting yet.
    pub(crate) fn open(socket: impl AsRef<Path>) -> Self {
        Self { socket: socket.as_ref().to_owned() }
    }

    /// Returns the control socket's path.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(super) async fn follow(&self, path: &str) -> Result<EventStream, ClientError> {
        self.follow_after(path, None).await
    }

    pub(super) async fn follow_after(
        &self,
        path: &str,
        known: Option<String>,
    ) -> Result<EventStream, ClientError> {
        let mut request = Request::get(path);
        if let Some(id) = &known {
            request = request.header("last-event-id", id);
        }
        let body = self.timed(self.send(request, Vec::new())).await?.into_body();
        Ok(EventStream { body, unread: Vec::new(), last_id: known })
    }

    pub(super) async fn call<A: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<A, ClientError> {
        let body = match method {
            Method::GET => Vec::new(),
            _ => serde_json::to_vec(body).map_err(|e| ClientError::BadResponse(e.to_string()))?,
        };
        let bytes = self.timed(self.fetch(method, path, body)).await?;
        serde_json::from_slice(&bytes).map_err(|e| ClientError::BadResponse(e.to_string()))
    }

    /// Sends a request to a Consul endpoint, for which neither request nor response has a body.
    pub(super) async fn put(&self, path: &str) -> Result<(), ClientError> {
        self.timed(self.fetch(Method::PUT, path, Vec::new())).await.map(drop)
    }

    /// Posts `body`, and switches the connection from HTTP to `protocol`.
    pub(super) async fn upgrade(
        &self,
        path: &str,
        protocol: &str,
        body: &impl Serialize,
    ) -> Result<UpgradedStream, ClientError> {
        let body = serde_json::to_vec(body).map_err(|e| ClientError::BadResponse(e.to_string()))?;
        let request =
            Request::post(path).header("connection", "upgrade").header("upgrade", protocol);
        let response = self.timed(self.send(request, body)).await?;
        Ok(TokioIo::new(hyper::upgrade::on(response).await?))
    }

    async fn timed<T>(
        &self,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        match tokio::time::timeout(REQUEST_TIMEOUT, answer).await {
            Ok(answer) => answer,
            Err(_) => Err(ClientError::Timeout { socket: self.socket.clone() }),
        }
    }

    async fn fetch(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Bytes, ClientError> {
        let request = Request::builder().method(method).uri(path);
        collect(self.send(request, body).await?.into_body()).await
    }

    async fn send(
        &self,
        request: request::Builder,
        body: Vec<u8>,
    ) -> Result<Response<Incoming>, ClientError> {
        let stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|source| ClientError::NoAgent { socket: self.socket.clone(), source })?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // Drive the connection until the response is complete or the caller drops the body.
        tokio::spawn(connection.with_upgrades());
        let request = request
            .header("host", "chisme")
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| ClientError::BadResponse(e.to_string()))?;
        let response = sender.send_request(request).await?;
        if matches!(response.status(), StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS) {
            return Ok(response);
        }
        let status = response.status();
        let is_temporary = response.headers().contains_key(RETRY_AFTER);
        let bytes = collect(response.into_body()).await?;
        let why = explanation(&bytes).unwrap_or_else(|| format!("the agent answered {status}"));
        Err(match status {
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => ClientError::Invalid(why),
            StatusCode::CONFLICT if is_temporary => ClientError::Undecided(why),
            StatusCode::NOT_FOUND => ClientError::NotFound(why),
            StatusCode::INSUFFICIENT_STORAGE => ClientError::NotSaved(why),
            _ => ClientError::Refused(why),
        })
    }
}

impl From<hyper::Error> for ClientError {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() {
            return Self::BadResponse(error.to_string());
        }
        Self::Disconnected(error)
    }
}

/// Reads the reason from the body of an error response.
fn explanation(body: &[u8]) -> Option<String> {
    if let Ok(problem) = serde_json::from_slice::<Problem>(body) {
        return Some(problem.error);
    }
    Some(serde_json::from_slice::<Readiness>(body).ok()?.reason)
}

async fn collect(body: Incoming) -> Result<Bytes, ClientError> {
    Limited::new(body, MAX_RESPONSE_BYTES)
        .collect()
        .await
        .map(http_body_util::Collected::to_bytes)
        .map_err(|e| ClientError::BadResponse(e.to_string()))
}

/// A stream of server-sent events from the agent.
#[derive(Debug)]
pub(crate) struct EventStream {
    body: Incoming,
    unread: Vec<u8>,
    /// The ID of the last event received, used to resume after reconnecting.
    pub(crate) last_id: Option<String>,
}

impl EventStream {
    /// Returns the next event, or `None` once the stream has ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<EventLine>, ClientError> {
        self.read().await
    }

    /// Deserializes the next event's data, or returns `None` once the stream has ended. Cancel
    /// safe.
    pub(crate) async fn read<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                if let Some(id) = line.strip_prefix(b"id:") {
                    self.last_id = Some(String::from_utf8_lossy(id).trim().to_owned());
                }
                // Skip non-data lines, such as event types and keep-alives.
                let Some(data) = line.strip_prefix(b"data:") else { continue };
                return serde_json::from_slice(data)
                    .map(Some)
                    .map_err(|e| ClientError::BadResponse(e.to_string()));
            }
            if self.unread.len() > MAX_RESPONSE_BYTES {
                return Err(ClientError::BadResponse("event line too long".to_owned()));
            }
            match self.body.frame().await {
                // Treat an error as the end of the stream, because a killed agent cannot close it
                // cleanly.
                None | Some(Err(_)) => return Ok(None),
                Some(Ok(frame)) => {
                    if let Some(bytes) = frame.data_ref() {
                        self.unread.extend_from_slice(bytes);
                    }
                }
            }
        }
    }
}

/// Timeouts are capped at a year so that `Instant` cannot overflow.
pub(super) const MAX_WAIT_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// Returns a client for the agent that `target` selects.
pub(crate) fn find_agent(target: &Target) -> anyhow::Result<Client> {
    let dir = RuntimeDir::find(target.runtime_dir.as_deref())?;
    Ok(Client::open(dir.select(target.node.as_deref())?))
}

/// How long to keep collecting events after the first event of a batch.
const EVENT_BATCH_WINDOW: Duration = Duration::from_millis(50);

/// Waits up to `timeout` for a batch of events. Returns `None` if the stream has ended.
pub(super) async fn next_events(
    events: &mut EventStream,
    timeout: Duration,
) -> Result<Option<Vec<EventLine>>, ClientError> {
    let mut new_events = Vec::new();
    let mut end = Instant::now() + timeout;
    while let Ok(event) = timeout_at(end, events.next()).await {
        let Some(event) = event? else { return Ok(None) };
        if new_events.is_empty() {
            end = end.min(Instant::now() + EVENT_BATCH_WINDOW);
        }
        new_events.push(event);
    }
    Ok(Some(new_events))
}

/// The error reported when the agent stops during a streaming command.
pub(super) const AGENT_STOPPED: &str = "the agent has stopped";

/// Converts the result of a write request into an exit status. An invalid request is a usage error.
pub(crate) fn exit_status(result: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
    result.map_err(usage_error)?;
    Ok(ExitCode::SUCCESS)
}

/// Maps an invalid request to a usage error and passes other errors through.
pub(super) fn usage_error(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Invalid(why) => UsageError::new(why).into(),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;
    use crate::api::events::EventKind;

    /// Starts a fake agent that responds to one request by writing each of `parts` in turn, and
    /// then closes the connection.
    fn fake_agent(dir: &Path, parts: &'static [&'static str]) -> Client {
        let socket = dir.join("agent.sock");
        let listener = UnixListener::bind(&socket).expect("bind the socket");
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut request = [0; 4096];
            _ = stream.read(&mut request).await.expect("a request");
            for part in parts {
                stream.write_all(part.as_bytes()).await.expect("taken");
                tokio::task::yield_now().await;
            }
        });
        Client::open(socket)
    }

    #[tokio::test]
    async fn missing_agent_error_names_socket() {
        let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
        let socket = dir.path().join("none.sock");
        let error =
            Client::open(&socket).nodes().await.expect_err("no agent is running").to_string();
        assert!(error.contains(&socket.display().to_string()), "{error}");
    }

    #[tokio::test]
    async fn rejection_preserves_the_error_message() {
        let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
        let answer =
            &["HTTP/1.1 503 Busy\r\ncontent-length: 20\r\n\r\n", "{\"error\":\"too many\"}"];
        let error = fake_agent(dir.path(), answer).nodes().await.expect_err("refused");
        assert_eq!(error.to_string(), "too many");
    }

    #[tokio::test]
    async fn truncated_answer_is_an_error() {
        let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
        let answer = &["HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n", "[\"n2@a\""];
        let error = fake_agent(dir.path(), answer).nodes().await.expect_err("cut short");
        assert_matches!(error, ClientError::BadResponse(_));
    }

    #[tokio::test]
    async fn events_are_reassembled_from_fragments() {
        let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
        let answer = &[
            "HTTP/1.1 200 OK\r\n\r\nid: 5-1\nevent: up\ndata: {\"t\":1,\"node\":\"n1@a\",\"event\":\"up\",\"pe",
            "er\":\"n2@a\",\"n\":2}\n\n:\n\ndata: {\"t\":2,\"node\":\"n1@a\",\"event\":\"down\",\"peer\":\"n2@a\",\"n\":1}",
            "\n",
        ];
        let mut events = fake_agent(dir.path(), answer).events().await.expect("a stream");
        let up = events.next().await.expect("valid").expect("the stream has an event");
        assert_eq!((up.event, up.peer.as_deref(), up.n), (EventKind::Up, Some("n2@a"), 2));
        let down = events.next().await.expect("valid").expect("two");
        assert_eq!((down.event, down.n), (EventKind::Down, 1));
        assert_eq!(events.next().await.expect("valid"), None);
    }
}
