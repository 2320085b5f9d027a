//! Health check definitions, as given in flags, the configuration file and the API.
//! `services/checks` runs them.

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;
use std::time::Duration;

use hyper::Uri;
use serde::{Deserialize, Serialize};

use super::formats::command_name;
use super::http_request::{Body, Headers, HttpMethod};

/// The maximum length of a check target. Bounds the size of the state file, which holds all checks.
const MAX_CHECK_BYTES: usize = 2048;

/// The maximum length of a gRPC service name, chosen so that the length fits in a one-byte varint.
const MAX_GRPC_SERVICE_BYTES: usize = 127;

/// The target of a health check. The `Debug` output redacts URL credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum CheckTarget {
    /// Passes if an HTTP request succeeds.
    Http(Uri),
    /// Passes if the service accepts a TCP connection on its published address and port, and does
    /// not hang.
    Port,
    /// Passes if a TCP connection to `HOST:PORT` succeeds.
    Tcp(String),
    /// Passes if the server reports SERVING through the gRPC health checking protocol.
    Grpc {
        /// The server, as `HOST:PORT`.
        server: String,
        /// The gRPC service to check. If empty, the whole server is checked.
        service: String,
    },
    /// Passes if a shell command exits with status 0.
    Command(String),
}

/// A health check, with its interval and thresholds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Check))]
pub(crate) struct CheckPlan {
    /// `http(s)://HOST:PORT/PATH`, `tcp://HOST:PORT`, `grpc://HOST:PORT[/SERVICE]`, `port` or
    /// `exec:COMMAND`. The API accepts `exec:` on the Unix socket only.
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) target: CheckTarget,
    /// The time from the start of one check to the start of the next.
    #[serde(default = "one_second", with = "super::formats::duration")]
    #[cfg_attr(test, schema(value_type = String, default = "1s"))]
    pub(crate) interval: Duration,
    /// How long a check may take before it fails. By default, a check that takes longer than the
    /// interval (at least 1s, at most 10s) only marks the service as slow, and fails when it has
    /// had no answer for the agent's `max_freeze`. Must not be zero.
    #[serde(
        default,
        with = "super::formats::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) timeout: Option<Duration>,
    /// The method of an HTTP check. Default: GET.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) method: Option<HttpMethod>,
    /// The request headers of an HTTP check, at most 4 KiB. A value may also be a list of strings.
    /// The agent does not log or list the values.
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    #[cfg_attr(test, schema(value_type = std::collections::BTreeMap<String, String>))]
    pub(crate) headers: Headers,
    /// The request body of an HTTP check, at most 4 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) body: Option<Body>,
    /// Whether an HTTP check fails on a redirect, instead of following it.
    #[serde(default)]
    pub(crate) disable_redirects: bool,
    /// Whether an HTTPS check skips certificate verification.
    #[serde(default)]
    pub(crate) tls_skip_verify: bool,
    /// Makes a `port` check go easy on its server, as the default check of `chisme run` does. Once
    /// it has passed at the published address, it connects through loopback if it can. And while it
    /// is slow or fails, it runs every second, so that `interval` can be long.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) quiet: bool,
    /// The number of consecutive successes before the service counts as running.
    #[serde(default = "one_check")]
    #[cfg_attr(test, schema(value_type = u16, minimum = 1, default = 1))]
    pub(crate) rise: NonZeroU16,
    /// The number of consecutive failures before the service counts as failing.
    #[serde(default = "one_check")]
    #[cfg_attr(test, schema(value_type = u16, minimum = 1, default = 1))]
    pub(crate) fall: NonZeroU16,
}

const fn one_second() -> Duration {
    Duration::from_secs(1)
}

const fn one_check() -> NonZeroU16 {
    NonZeroU16::MIN
}

impl From<CheckTarget> for CheckPlan {
    fn from(target: CheckTarget) -> Self {
        Self {
            target,
            interval: one_second(),
            timeout: None,
            method: None,
            headers: Headers::default(),
            body: None,
            disable_redirects: false,
            tls_skip_verify: false,
            quiet: false,
            rise: one_check(),
            fall: one_check(),
        }
    }
}

impl CheckPlan {
    /// Returns whether two checks send the same request, ignoring timing and thresholds.
    pub(crate) fn sends_same_request(&self, other: &Self) -> bool {
        self.target == other.target
            && self.method == other.method
            && self.headers == other.headers
            && self.body == other.body
    }

    /// Fails if the timeout is zero, if a non-HTTP check specifies a method, headers or a body, or
    /// if a check other than `port` is quiet.
    pub(crate) fn validate(&self) -> Result<(), ParseCheckError> {
        if self.timeout == Some(Duration::ZERO) {
            return Err(ParseCheckError::ZeroTimeout);
        }
        let has_request = self.method.is_some() || !self.headers.is_empty() || self.body.is_some();
        if has_request && !matches!(self.target, CheckTarget::Http(_)) {
            return Err(ParseCheckError::NotHttp);
        }
        if self.quiet && self.target != CheckTarget::Port {
            return Err(ParseCheckError::NotPort);
        }
        Ok(())
    }
}

/// An invalid or unsupported health check definition.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ParseCheckError {
    #[error(
        "{0:?} is not a check: expected http://HOST:PORT/PATH, https://HOST:PORT/PATH, tcp://HOST:PORT, grpc://HOST:PORT[/SERVICE], port or exec:COMMAND"
    )]
    Unknown(String),
    #[error(
        "the check has {0} bytes, and at most {MAX_CHECK_BYTES} are allowed: put a long command into a script"
    )]
    TooLong(usize),
    #[error("a method, headers and a body need an http:// or https:// check")]
    NotHttp,
    #[error("only a `port` check can be quiet")]
    NotPort,
    #[error("a check timeout of 0s would always expire: give a longer one, or omit it")]
    ZeroTimeout,
}

impl FromStr for CheckTarget {
    type Err = ParseCheckError;

    fn from_str(text: &str) -> Result<Self, ParseCheckError> {
        let check = Self::parse(text)?;
        // Check the length of the normalized target, which may have gained a trailing slash. The
        // agent saves this form and must be able to parse it again after a restart.
        let length = check.to_string().len();
        if length > MAX_CHECK_BYTES {
            return Err(ParseCheckError::TooLong(length));
        }
        Ok(check)
    }
}

impl CheckTarget {
    /// Names the check in the log. Omits what may hold secrets: a URL's credentials and query, and
    /// a command's arguments.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::Http(uri) => {
                without_password(uri.to_string().split('?').next().unwrap_or_default())
            }
            Self::Command(command) => command_name(command),
            _ => self.to_string(),
        }
    }

    fn parse(text: &str) -> Result<Self, ParseCheckError> {
        if text == "port" {
            return Ok(Self::Port);
        }
        let unknown = ParseCheckError::Unknown(without_password(text));
        let Some((kind, rest)) = text.split_once(':') else { return Err(unknown) };
        if kind == "exec" && !rest.trim().is_empty() {
            return Ok(Self::Command(rest.to_owned()));
        }
        // Require the slashes because `Uri` would parse a bare `http:` as a host name.
        let Some(rest) = rest.strip_prefix("//") else { return Err(unknown) };
        match kind {
            "http" | "https" => match text.parse::<Uri>() {
                Ok(uri) if uri.host().is_some() => Ok(Self::Http(uri)),
                _ => Err(unknown),
            },
            "tcp" if has_port(rest) => Ok(Self::Tcp(rest.to_owned())),
            "grpc" => {
                let (server, service) = rest.split_once('/').unwrap_or((rest, ""));
                if !has_port(server) || service.len() > MAX_GRPC_SERVICE_BYTES {
                    return Err(unknown);
                }
                Ok(Self::Grpc { server: server.to_owned(), service: service.to_owned() })
            }
            _ => Err(unknown),
        }
    }
}

/// Redacts the user name and password in a URL, even if the URL is malformed.
fn without_password(url: &str) -> String {
    let Some((start, host_and_path)) = url.rsplit_once('@') else { return url.to_owned() };
    match start.split_once("//") {
        Some((scheme, _)) => format!("{scheme}//(secret)@{host_and_path}"),
        None => format!("(secret)@{host_and_path}"),
    }
}

/// Returns whether `server` has the form `HOST:PORT`.
fn has_port(server: &str) -> bool {
    // Reject URL syntax because a failing check would publish any embedded password in its output.
    if server.contains(['@', '/']) {
        return false;
    }
    match server.rsplit_once(':') {
        Some((host, port)) => !host.is_empty() && port.parse::<NonZeroU16>().is_ok(),
        None => false,
    }
}

impl fmt::Display for CheckTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(uri) => write!(f, "{uri}"),
            Self::Port => f.write_str("port"),
            Self::Tcp(server) => write!(f, "tcp://{server}"),
            Self::Grpc { server, service } if service.is_empty() => write!(f, "grpc://{server}"),
            Self::Grpc { server, service } => write!(f, "grpc://{server}/{service}"),
            Self::Command(command) => write!(f, "exec:{command}"),
        }
    }
}

impl fmt::Debug for CheckTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_password(&self.to_string()))
    }
}

impl TryFrom<String> for CheckTarget {
    type Error = ParseCheckError;

    fn try_from(text: String) -> Result<Self, ParseCheckError> {
        text.parse()
    }
}

impl From<CheckTarget> for String {
    fn from(check: CheckTarget) -> Self {
        check.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn checks_round_trip_through_text() {
        for text in [
            "http://127.0.0.1:9002/healthz",
            "https://localhost/",
            "port",
            "tcp://[::1]:80",
            "grpc://localhost:9002",
            "grpc://localhost:9002/billing.v1.Billing",
            "exec:test -e /run/ready",
        ] {
            assert_eq!(text.parse::<CheckTarget>().expect(text).to_string(), text);
        }
        for text in
            ["", "ftp://a/", "http:", "tcp://a", "tcp://a:0", "tcp:a:1", "grpc://:1", "exec: "]
        {
            assert!(text.parse::<CheckTarget>().is_err(), "{text}");
        }
    }

    #[test]
    fn url_password_is_redacted() {
        let error = "htp://me:hunter2@db/".parse::<CheckTarget>().expect_err("a typo").to_string();
        assert!(error.starts_with("\"htp://(secret)@db/\""), "{error}");
        let check = "http://me:hunter2@db/".parse::<CheckTarget>().expect("valid");
        assert_eq!(format!("{check:?}"), "http://(secret)@db/");
    }

    #[test]
    fn url_is_rejected_if_its_saved_text_would_be_too_long() {
        let url = format!("http://db?{}", "x".repeat(MAX_CHECK_BYTES - "http://db?".len()));
        assert_matches!(url.parse::<CheckTarget>(), Err(ParseCheckError::TooLong(2049)));
    }

    #[test]
    fn long_check_is_rejected() {
        let longest = format!("exec:{}", "x".repeat(MAX_CHECK_BYTES - 5));
        assert!(longest.parse::<CheckTarget>().is_ok());
        let error = format!("{longest}x").parse::<CheckTarget>().expect_err("too long").to_string();
        assert!(error.contains("at most 2048"), "{error}");
    }
}
