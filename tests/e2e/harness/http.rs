//! A minimal HTTP client for the agent's API, and agents that serve the API over TCP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::{Agent, Loopback, Program, Spec};

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Response {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// The address of an HTTP API.
#[derive(Clone, Debug)]
pub(crate) enum Api {
    Tcp(String),
    Unix(PathBuf),
}

impl Api {
    /// Finds the control socket in an agent's runtime directory.
    #[track_caller]
    pub(crate) fn of(dir: &Path) -> Self {
        let entries = std::fs::read_dir(dir).expect("the runtime directory").flatten();
        let mut paths = entries.map(|entry| entry.path());
        Self::Unix(
            paths.find(|path| path.extension().is_some_and(|end| end == "sock")).expect("a socket"),
        )
    }

    /// Sends a request and returns the response. Uses HTTP/1.0 to avoid chunked encoding.
    #[track_caller]
    pub(crate) fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> Response {
        self.try_send(method, path, headers, body).expect("an answer")
    }

    /// Like [`send`](Self::send), but returns `None` if the agent has stopped.
    #[track_caller]
    pub(crate) fn try_send(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Option<Response> {
        let len = body.len();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\n{headers}Content-Length: {len}\r\n\r\n{body}"
        );
        let mut response = String::new();
        let read = match self {
            Self::Tcp(addr) => exchange(TcpStream::connect(addr).ok()?, &request, &mut response),
            Self::Unix(path) => exchange(UnixStream::connect(path).ok()?, &request, &mut response),
        };
        read.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Some(Response {
            status: status.expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Response {
        self.send("GET", path, "", "")
    }
}

fn exchange(
    mut stream: impl Read + Write,
    request: &str,
    response: &mut String,
) -> std::io::Result<usize> {
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(response)
}

/// Starts an agent that serves its API over TCP.
pub(crate) fn agent(loopback: &Loopback, number: u8, more: &[&str]) -> (Agent, Api) {
    let http = loopback.http(number).to_string();
    let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
    let spec = if number == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) };
    (spec.args(&["--http", &http]).args(more).start_ready(), Api::Tcp(http))
}

pub(crate) const SIDECAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/sidecar.py");

/// Starts the `sidecar.py` example, which serves on `port` and registers itself with `agent`.
pub(crate) fn sidecar(agent: &Api, port: u16) -> Program {
    let Api::Tcp(agent) = agent else { unreachable!("it has an address") };
    Program::start(Command::new("python3").args([SIDECAR, agent, &port.to_string()]))
}
