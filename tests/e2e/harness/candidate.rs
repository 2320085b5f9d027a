//! A candidate that speaks the agent's candidacy protocol by hand.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use super::Agent;
use super::http::Api;
use super::wait::until_some;

/// An open candidacy for the job `job`. Dropping it closes the connection.
pub(crate) struct Candidate(BufReader<UnixStream>);

impl Candidate {
    /// Opens a candidacy. Returns the agent's reason if it refuses.
    pub(crate) fn connect(agent: &Agent, request: &Value) -> Result<Self, String> {
        let Api::Unix(path) = Api::of(agent.dir()) else { unreachable!("`of` finds the socket") };
        let mut stream = BufReader::new(UnixStream::connect(path).expect("the agent listens"));
        let length = request.to_string().len();
        let request = format!(
            "POST /v1/leaders/job HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\n\
             Upgrade: chisme-candidacy\r\nContent-Length: {length}\r\n\r\n{request}"
        );
        stream.get_mut().write_all(request.as_bytes()).expect("send the request");
        let mut head = String::new();
        while stream.read_line(&mut head).expect("a response") > "\r\n".len() {}
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        let mut candidate = Self(stream);
        match candidate.read()["reason"].as_str() {
            Some(reason) => Err(reason.to_owned()),
            None => Ok(candidate),
        }
    }

    pub(crate) fn send(&mut self, action: &Value) -> Value {
        self.0.get_mut().write_all(format!("{action}\n").as_bytes()).expect("send the action");
        self.read()
    }

    /// Campaigns until the candidate leads, and returns its role.
    #[track_caller]
    pub(crate) fn elected(&mut self) -> Value {
        until_some("the candidate is elected", || {
            let role = self.send(&json!({ "action": "campaign" }));
            if role["role"] == "deposed" {
                self.send(&json!({ "action": "resign", "term": role["term"] }));
            }
            (role["role"] == "leading").then_some(role)
        })
    }

    fn read(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a line");
        serde_json::from_str(&line).expect("JSON")
    }
}
