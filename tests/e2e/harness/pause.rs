//! Pauses a client command between two of its requests, so that a test can inject a fault at an
//! exact step.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;
use std::{fs, io, thread};

use super::files::temp_dir;
use super::{Agent, Run, chisme};

/// Runs a client command through a proxy in front of the agent's control socket. Calls `fault` just
/// before forwarding the first request that contains `marker`.
#[track_caller]
pub(crate) fn run_with_pause(
    agent: &Agent,
    arguments: &[&str],
    marker: &str,
    fault: impl FnOnce(),
) -> Run {
    let dir = temp_dir();
    let description = format!("{}.json", agent.name);
    fs::copy(agent.dir().join(&description), dir.path().join(&description)).expect("copy the file");
    let socket = format!("{}.sock", agent.name);
    let proxy = UnixListener::bind(dir.path().join(&socket)).expect("bind the socket");
    proxy.set_nonblocking(true).expect("a socket");

    let mut fault = Some(fault);
    let run = thread::scope(|scope| {
        let command = scope.spawn(|| chisme(dir.path(), arguments));
        while !command.is_finished() {
            let Ok((client, _)) = proxy.accept() else {
                thread::park_timeout(Duration::from_millis(2));
                continue;
            };
            // On macOS, an accepted socket inherits the listener's non-blocking mode.
            client.set_nonblocking(false).expect("a socket");
            let Some(request) = read_request(&client) else { continue };
            if let Some(fault) = fault.take_if(|_| request.contains(marker)) {
                fault();
            }
            // Connect only after the fault, because the agent times out idle connections.
            let server = UnixStream::connect(agent.dir().join(&socket)).expect("connect");
            forward(&request, &client, &server);
        }
        command.join().expect("the command ends")
    });
    assert!(fault.is_none(), "no request contained {marker}: {run}");
    run
}

/// Reads an HTTP request with its body. Returns `None` if the client disconnects first.
fn read_request(mut client: &UnixStream) -> Option<String> {
    let mut request = String::new();
    let mut buffer = [0; 4096];
    while !is_complete(&request) {
        let len = client.read(&mut buffer).ok().filter(|len| *len > 0)?;
        request += &String::from_utf8_lossy(&buffer[..len]);
    }
    Some(request)
}

fn is_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    body.len() >= length.map_or(0, |length| length.parse().expect("a number"))
}

/// Sends `request` to the server, then relays traffic until the client closes the connection.
fn forward(request: &str, mut client: &UnixStream, mut server: &UnixStream) {
    server.write_all(request.as_bytes()).expect("the agent reads");
    let mut answers = server.try_clone().expect("a second handle");
    let mut to_client = client.try_clone().expect("a second handle");
    thread::spawn(move || io::copy(&mut answers, &mut to_client));
    _ = io::copy(&mut client, &mut server);
    _ = server.shutdown(Shutdown::Both);
}
