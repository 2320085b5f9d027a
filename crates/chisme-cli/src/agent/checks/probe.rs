//! Health checks of a service: by HTTP, TCP, the health protocol of gRPC, or a command.

use std::error::Error;
use std::net::{SocketAddr, ToSocketAddrs};
use std::num::NonZeroU16;
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use chisme::in_background;
use chisme_terminal::system;
use http_body_util::Empty;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::MissedTickBehavior;

use crate::agent::timeout::within;

/// The limits of [`CheckPlan::interval`].
const SHORTEST_INTERVAL: Duration = Duration::from_millis(200);
const LONGEST_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The maximum length of a check in bytes. The agent saves all checks whenever a service changes.
const MAX_CHECK_BYTES: usize = 2048;

/// The maximum length of the name of a gRPC service. A longer one would need two bytes for its length.
const MAX_SERVICE: usize = 127;

/// The maximum length of the reason for a failure, in characters. It travels to all members.
const MAX_REASON: usize = 120;

/// A way to test whether a service works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum Check {
    /// A GET request has an answer with a status from 200 to 399.
    Http(Uri),
    /// A TCP connection to `HOST:PORT` opens.
    Tcp(String),
    /// The health protocol of gRPC says SERVING.
    Grpc {
        /// `HOST:PORT`.
        server: String,
        /// The service to ask for. If it is empty, the whole server is meant.
        service: String,
    },
    /// A shell command ends with status 0.
    Command(String),
}

/// A check and its rhythm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CheckPlan {
    /// `http://...`, `tcp://HOST:PORT`, `grpc://HOST:PORT[/SERVICE]` or `exec:COMMAND`.
    pub(crate) target: Check,
    /// The longest time from a successful check to the end of the next one. So a failure is noticed within it, even if
    /// the service hangs.
    #[serde(default = "two_seconds", with = "crate::api::duration")]
    pub(crate) interval: Duration,
    /// A check that takes longer has failed. At most half the interval is used.
    #[serde(default = "one_second", with = "crate::api::duration")]
    pub(crate) timeout: Duration,
    /// How many checks in a row must succeed until the service runs.
    #[serde(default = "one_check")]
    pub(crate) rise: NonZeroU16,
    /// How many checks in a row must fail until the service is taken out.
    #[serde(default = "one_check")]
    pub(crate) fall: NonZeroU16,
}

const fn two_seconds() -> Duration {
    Duration::from_secs(2)
}

const fn one_second() -> Duration {
    Duration::from_secs(1)
}

const fn one_check() -> NonZeroU16 {
    NonZeroU16::MIN
}

impl From<Check> for CheckPlan {
    fn from(target: Check) -> Self {
        Self {
            target,
            interval: two_seconds(),
            timeout: one_second(),
            rise: one_check(),
            fall: one_check(),
        }
    }
}

/// The text is not a check that this program can do.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ParseCheckError {
    #[error(
        "{0:?} is not a check: expected http://HOST:PORT/PATH, tcp://HOST:PORT, grpc://HOST:PORT[/SERVICE] or exec:COMMAND"
    )]
    Unknown(String),
    #[error(
        "the check has {0} bytes, and at most {MAX_CHECK_BYTES} are allowed: put a long command into a script"
    )]
    TooLong(usize),
    #[error("this program was built without checks of gRPC: build it with `--features grpc`")]
    WithoutGrpc,
}

impl FromStr for Check {
    type Err = ParseCheckError;

    fn from_str(text: &str) -> Result<Self, ParseCheckError> {
        if text.len() > MAX_CHECK_BYTES {
            return Err(ParseCheckError::TooLong(text.len()));
        }
        let unknown = ParseCheckError::Unknown(text.to_owned());
        let Some((kind, rest)) = text.split_once(':') else { return Err(unknown) };
        if kind == "exec" && !rest.trim().is_empty() {
            return Ok(Self::Command(rest.to_owned()));
        }
        // `http:` alone would be the name of a host.
        let Some(rest) = rest.strip_prefix("//") else { return Err(unknown) };
        match kind {
            "http" => match text.parse::<Uri>() {
                Ok(uri) if uri.host().is_some() => Ok(Self::Http(uri)),
                _ => Err(unknown),
            },
            "tcp" if has_port(rest) => Ok(Self::Tcp(rest.to_owned())),
            "grpc" => {
                let (server, service) = rest.split_once('/').unwrap_or((rest, ""));
                if !has_port(server) || service.len() > MAX_SERVICE {
                    return Err(unknown);
                }
                if !cfg!(feature = "grpc") {
                    return Err(ParseCheckError::WithoutGrpc);
                }
                Ok(Self::Grpc { server: server.to_owned(), service: service.to_owned() })
            }
            _ => Err(unknown),
        }
    }
}

/// Returns whether a text looks like `HOST:PORT`.
fn has_port(server: &str) -> bool {
    match server.rsplit_once(':') {
        Some((host, port)) => !host.is_empty() && port.parse::<NonZeroU16>().is_ok(),
        None => false,
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(uri) => write!(f, "{uri}"),
            Self::Tcp(server) => write!(f, "tcp://{server}"),
            Self::Grpc { server, service } if service.is_empty() => write!(f, "grpc://{server}"),
            Self::Grpc { server, service } => write!(f, "grpc://{server}/{service}"),
            Self::Command(command) => write!(f, "exec:{command}"),
        }
    }
}

impl TryFrom<String> for Check {
    type Error = ParseCheckError;

    fn try_from(text: String) -> Result<Self, ParseCheckError> {
        text.parse()
    }
}

impl From<Check> for String {
    fn from(check: Check) -> Self {
        check.to_string()
    }
}

impl Check {
    /// Runs the check once. The error says why the service does not work.
    pub(super) async fn run(&self) -> Result<Answer, String> {
        match self {
            Self::Http(uri) => {
                let status = match get(uri).await {
                    Ok(status) => status,
                    Err(error) if is_own_shortage(&*error) => return Ok(Answer::Unknown),
                    Err(error) => return Err(reason(&*error)),
                };
                if (200..400).contains(&status) {
                    Ok(Answer::Works)
                } else {
                    Err(format!("HTTP status {status}"))
                }
            }
            Self::Tcp(server) => match connect(server.clone()).await {
                Ok(_) => Ok(Answer::Works),
                Err(error) if is_own_shortage(&error) => Ok(Answer::Unknown),
                Err(error) => Err(system(&error)),
            },
            #[cfg(feature = "grpc")]
            Self::Grpc { server, service } => match super::grpc::ask(server, service).await {
                Ok(()) => Ok(Answer::Works),
                Err(error) if is_own_shortage(&*error) => Ok(Answer::Unknown),
                Err(error) => Err(reason(&*error)),
            },
            #[cfg(not(feature = "grpc"))]
            Self::Grpc { .. } => Err(ParseCheckError::WithoutGrpc.to_string()),
            Self::Command(command) => {
                let mut shell = tokio::process::Command::new("sh");
                // A check may come from a program that does not know the cookie.
                crate::config::secret_variables::remove_secrets(shell.as_std_mut());
                shell.args(["-c", command]).process_group(0);
                shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
                let mut shell = match shell.spawn() {
                    Ok(shell) => shell,
                    Err(error) if is_own_shortage(&error) => return Ok(Answer::Unknown),
                    Err(error) => return Err(system(&error)),
                };
                let mut group = Group(shell.id().and_then(|id| Pid::from_raw(id.cast_signed())));
                let status = shell.wait().await.map_err(|error| system(&error))?;
                group.0 = None;
                if status.success() { Ok(Answer::Works) } else { Err(status.to_string()) }
            }
        }
    }
}

/// Returns whether the agent has no process, file, memory or port left. That says nothing of the service.
fn is_own_shortage(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let code = error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error);
        if let Some(code) = code {
            let code = Errno::from_raw_os_error(code);
            return [Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::ADDRNOTAVAIL]
                .contains(&code);
        }
        cause = error.source();
    }
    false
}

/// The result of a check of a service that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Works,
    /// The check could not begin.
    Unknown,
}

/// The processes of a command. Dropping it kills them.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // They may have ended meanwhile.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Repeats a check for ever. Calls `changed` when `rise` checks in a row have succeeded or `fall` have failed, if that
/// differs from what it was told last.
pub(crate) async fn repeat(plan: CheckPlan, mut changed: impl AsyncFnMut(Result<(), String>)) {
    let interval = plan.interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
    let patience = plan.timeout.min(interval / 2);
    let mut begin = tokio::time::interval(interval - patience);
    begin.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut streak = Streak::default();
    loop {
        begin.tick().await;
        let result = match within(patience, plan.target.run()).await {
            Some(Ok(Answer::Unknown)) => continue,
            Some(Ok(Answer::Works)) => Ok(()),
            Some(Err(reason)) => Err(reason),
            None => Err(format!("no answer within {}", humantime::format_duration(patience))),
        };
        if streak.add(result.is_ok(), &plan) {
            changed(result.map_err(|reason| reason.chars().take(MAX_REASON).collect())).await;
        }
    }
}

/// The latest results with the same outcome.
#[derive(Debug, Default)]
struct Streak {
    works: Option<bool>,
    count: u32,
    /// Whether the service works, as `rise` and `fall` define it.
    known: Option<bool>,
}

impl Streak {
    /// Adds a result. Returns whether this changes what is known about the service.
    fn add(&mut self, works: bool, plan: &CheckPlan) -> bool {
        self.count = if self.works == Some(works) { self.count.saturating_add(1) } else { 1 };
        self.works = Some(works);
        let needed = if works { plan.rise } else { plan.fall };
        if self.known == self.works || self.count < u32::from(needed.get()) {
            return false;
        }
        self.known = self.works;
        true
    }
}

fn reason(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<io::Error>() {
        Some(error) => system(error),
        None => chisme_terminal::with_causes(error),
    }
}

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Connects to `HOST:PORT`.
pub(super) async fn connect(server: String) -> io::Result<TcpStream> {
    let addrs = match server.parse::<SocketAddr>() {
        Ok(addr) => vec![addr],
        // tokio would panic if the system can start no thread.
        Err(_) => in_background(move || server.to_socket_addrs().map(Vec::from_iter)).await?,
    };
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    let mut is_first = true;
    for addr in addrs {
        match TcpStream::connect(addr).await {
            Ok(stream) => return Ok(stream),
            // If the agent cannot use one family, the error of the other one tells more.
            Err(error) if is_first || is_own_shortage(&failure) => failure = error,
            Err(_) => {}
        }
        is_first = false;
    }
    Err(failure)
}

/// Returns the status of the answer to a GET request.
async fn get(uri: &Uri) -> Result<u16, Failure> {
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(80);
    let stream = connect(format!("{host}:{port}")).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::get(path)
        .header("host", uri.authority().map_or(host, |authority| authority.as_str()))
        .header("user-agent", "chisme")
        .body(Empty::<Bytes>::new())?;
    Ok(sender.send_request(request).await?.status().as_u16())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn checks_survive_text() {
        for text in [
            "http://127.0.0.1:9002/healthz",
            "tcp://[::1]:80",
            "grpc://localhost:9002",
            "grpc://localhost:9002/billing.v1.Billing",
            "exec:test -e /run/ready",
        ] {
            assert_eq!(text.parse::<Check>().expect(text).to_string(), text);
        }
        for text in
            ["", "https://a/", "http:", "tcp://a", "tcp://a:0", "tcp:a:1", "grpc://:1", "exec: "]
        {
            assert!(text.parse::<Check>().is_err(), "{text}");
        }
    }

    #[test]
    fn long_check_is_rejected() {
        let longest = format!("exec:{}", "x".repeat(MAX_CHECK_BYTES - 5));
        assert!(longest.parse::<Check>().is_ok());
        let error = format!("{longest}x").parse::<Check>().expect_err("too long").to_string();
        assert!(error.contains("at most 2048"), "{error}");
    }

    #[tokio::test]
    async fn command_that_is_given_up_is_killed_with_its_children() {
        let dir = tempfile::tempdir().expect("made");
        let path = dir.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).expect("made");
        // A child of the shell keeps the pipe open for as long as it lives.
        let check = Check::Command(format!("sleep 100 >{} | cat", path.display()));
        let mut pipe = tokio::select! {
            ended = check.run() => panic!("{ended:?}"),
            opened = tokio::fs::File::open(&path) => opened.expect("the child has started"),
        };
        let closed = timeout(Duration::from_secs(60), pipe.read(&mut [0; 1])).await;
        assert!(matches!(closed, Ok(Ok(0))), "the child runs on");
    }

    #[test]
    fn rise_and_fall_count_checks_in_a_row() {
        let mut plan = CheckPlan::from(Check::Command("true".to_owned()));
        (plan.rise, plan.fall) = (2.try_into().expect("above 0"), 3.try_into().expect("above 0"));
        let mut streak = Streak::default();
        let mut changes = String::new();
        for result in "--+---+-++--+-++---".chars() {
            let is_change = streak.add(result == '+', &plan);
            changes.push(if is_change { result } else { '.' });
        }
        assert_eq!(changes, ".....-...+........-");
    }

    #[tokio::test]
    async fn checks_begin_at_regular_times() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let server = listener.local_addr().expect("bound").to_string();
        let mut plan = CheckPlan::from(Check::Tcp(server));
        (plan.interval, plan.timeout) = (Duration::from_millis(400), Duration::from_secs(1));
        let started = Instant::now();
        let four_checks = async {
            for _ in 0..4 {
                listener.accept().await.expect("a check");
            }
        };
        tokio::select! {
            () = repeat(plan, async |_| ()) => {}
            () = four_checks => {}
        }
        assert!(started.elapsed() >= Duration::from_millis(600), "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn hanging_service_fails_within_interval() {
        let works = tempfile::NamedTempFile::new().expect("made").into_temp_path();
        let command = format!("test -e {} || sleep 30", works.display());
        let mut plan = CheckPlan::from(Check::Command(command));
        plan.timeout = Duration::from_secs(30);
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        let watched = repeat(plan, async |result| tell.send(result).expect("it is open"));
        let expected = async {
            // On a busy machine, the first commands may not start in time.
            while told.recv().await != Some(Ok(())) {}
            works.close().expect("removed");
            let failed = timeout(Duration::from_secs(60), told.recv()).await;
            assert_eq!(failed, Ok(Some(Err("no answer within 1s".to_owned()))));
        };
        tokio::select! {
            () = watched => {}
            () = expected => {}
        }
    }
}
