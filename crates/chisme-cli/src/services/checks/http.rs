//! HTTP and HTTPS health checks, including redirect handling.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, TryFutureExt};
use hyper::Uri;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, LOCATION};
use reqwest::{Client, ClientBuilder, Method, Request, Response, StatusCode, Url};
use tokio::sync::Notify;
use tower::util::MapResponseLayer;

use super::excerpt::Excerpt;
use super::tcp::{Dialer, Failure, is_refusal, is_resource_exhaustion};
use super::tls::{Verification, is_alert};
use crate::api::health_check::CheckPlan;
use crate::process::os::without_user_timeout;
use crate::services::desired::check::{CheckResult, Health};

/// The maximum number of redirects that a check follows, as in Go's HTTP client.
const MAX_REDIRECTS: usize = 10;

/// How much of a response body a check reads before it hangs up.
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// The maximum number of headers in a response.
const MAX_HEADERS: usize = 256;

/// Where a redirect leads.
enum Destination {
    SameOrigin(Url),
    /// Another scheme or port of the same host.
    SameHost(Url),
    Elsewhere,
}

/// Runs an HTTP check. As in Consul, status 429 is a warning.
///
/// Redirects are followed on the same host. Another scheme or port may belong to another program,
/// so it does not receive the check's credentials. A redirect to another host yields a warning,
/// because healthy servers redirect to their public name, which cannot vouch for this instance.
pub(super) async fn check(
    dialer: &Dialer,
    uri: &Uri,
    plan: &CheckPlan,
    output: &mut Excerpt,
) -> Result<CheckResult, Failure> {
    // A check that begins without TLS trusts the network anyway, and certificates rarely name the
    // local address that it uses.
    let verification = if plan.tls_skip_verify || !is_tls(uri) {
        Verification::Skip
    } else {
        Verification::SystemRoots
    };
    let mut request = first_request(uri, plan)?;
    let mut has_moved = false;
    let mut plain_port = None;
    for _ in 0..=MAX_REDIRECTS {
        *output = Excerpt::default();
        let port = request.url().port_or_known_default();
        let is_tls = request.url().scheme() == "https";
        let response = match send(dialer, verification, &request).await {
            Ok(response) => response,
            Err(failure) if is_refusal(&failure) || is_resource_exhaustion(&failure) => {
                return Err(failure.into());
            }
            // Behind a proxy that ends TLS, servers redirect to HTTPS on their own port.
            Err(_) if is_tls && port == plain_port => {
                return Ok(warning("a redirect to HTTPS on a port that speaks only HTTP"));
            }
            // The server runs, but wants a client certificate or its public name.
            Err(failure) if has_moved && is_alert(&failure) => {
                return Ok(warning("a redirect to an HTTPS server that refuses this check"));
            }
            Err(failure) => return Err(failure.into()),
        };
        if !is_tls {
            plain_port = port;
        }
        let status = response.status();
        let location = response.headers().get(LOCATION).cloned();
        read_body(response, output).await;
        if has_moved && has_credentials(uri, plan) && status.is_client_error() {
            return Ok(warning(&format!(
                "HTTP status {}: another scheme or port does not get the check's credentials",
                status.as_u16()
            )));
        }
        let Some(location) = location.filter(|_| status.is_redirection()) else {
            return Ok(result_of(status));
        };
        if plan.disable_redirects {
            return Err(
                format!("HTTP status {}, and redirects are disabled", status.as_u16()).into()
            );
        }
        match destination(&request, &location).unwrap_or(Destination::Elsewhere) {
            Destination::SameOrigin(url) => *request.url_mut() = url,
            Destination::SameHost(url) => {
                has_moved = true;
                request = Request::new(request.method().clone(), url);
            }
            Destination::Elsewhere => {
                return Ok(warning(&format!(
                    "HTTP status {}: a redirect to another host is not followed",
                    status.as_u16()
                )));
            }
        }
        change_method(&mut request, status);
    }
    Err(format!("more than {MAX_REDIRECTS} redirects").into())
}

fn warning(reason: &str) -> CheckResult {
    CheckResult::new(Health::Warning, reason)
}

/// Returns the `HOST:PORT` to which a check connects.
pub(super) fn server(uri: &Uri) -> String {
    let default_port = if is_tls(uri) { 443 } else { 80 };
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(default_port))
}

fn is_tls(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn result_of(status: StatusCode) -> CheckResult {
    let health = match status.as_u16() {
        200..400 => return CheckResult::new(Health::Passing, ""),
        429 => Health::Warning,
        _ => Health::Critical,
    };
    CheckResult::new(health, format!("HTTP status {}", status.as_u16()))
}

fn first_request(uri: &Uri, plan: &CheckPlan) -> Result<Request, Failure> {
    let method = plan.method.clone().map_or(Method::GET, |method| method.0);
    let mut request = Request::new(method, uri.to_string().parse()?);
    *request.headers_mut() = HeaderMap::clone(&plan.headers.0);
    *request.body_mut() = plan.body.clone().map(|body| body.0.into());
    Ok(request)
}

/// Returns whether the check sends anything that may be secret: a password, a header or a body.
fn has_credentials(uri: &Uri, plan: &CheckPlan) -> bool {
    let has_password = uri.authority().is_some_and(|one| one.as_str().contains('@'));
    has_password || plan.body.is_some() || plan.headers.0.keys().any(|name| name != HOST)
}

/// Classifies the target of a redirect. Returns `None` if it is no URL.
fn destination(request: &Request, location: &HeaderValue) -> Option<Destination> {
    let requested = request.url();
    let mut target = requested.join(str::from_utf8(location.as_bytes()).ok()?).ok()?;
    // Also accept the origin in the `Host` header, which the user may have overridden. Servers
    // build their redirect URLs from that header.
    let is_virtual_host = virtual_host(request).is_some_and(|url| url.origin() == target.origin());
    if target.origin() == requested.origin() || is_virtual_host {
        // Keep the check's own server and password.
        let mut url = requested.clone();
        url.set_path(target.path());
        url.set_query(target.query());
        return Some(Destination::SameOrigin(url));
    }
    // Another port of the name in the `Host` header usually belongs to a remote load balancer.
    if matches!(target.scheme(), "http" | "https") && target.host() == requested.host() {
        target.set_username("").and(target.set_password(None)).ok()?;
        return Some(Destination::SameHost(target));
    }
    Some(Destination::Elsewhere)
}

fn virtual_host(request: &Request) -> Option<Url> {
    let host = request.headers().get(HOST)?.to_str().ok()?;
    Url::parse(&format!("{}://{host}", request.url().scheme())).ok()
}

/// Turns `request` into a GET if the redirect asks for that (RFC 9110, section 15.4).
fn change_method(request: &mut Request, status: StatusCode) {
    if matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
        return;
    }
    if request.method() != Method::HEAD {
        *request.method_mut() = Method::GET;
    }
    *request.body_mut() = None;
    request.headers_mut().remove(CONTENT_TYPE);
}

/// Sends a request once, on a new connection.
///
/// reqwest would wait for a silent address, and report the error of the last one. So the dialer
/// chooses among the addresses, and each attempt has a client for only one of them.
async fn send(
    dialer: &Dialer,
    verification: Verification,
    request: &Request,
) -> io::Result<Response> {
    let url = request.url();
    let port = url.port_or_known_default().unwrap_or_default();
    let server = format!("{}:{port}", url.host_str().unwrap_or_default());
    dialer.connect_with(&server, |addr| connect(addr, verification, request)).await?.await
}

/// Begins a request. Once it is connected to `addr`, returns the future of its response.
async fn connect(
    addr: SocketAddr,
    verification: Verification,
    request: &Request,
) -> io::Result<BoxFuture<'static, io::Result<Response>>> {
    let connected = Arc::new(Notify::new());
    let notify = Arc::clone(&connected);
    let client = client(verification)
        .resolve(request.url().host_str().unwrap_or_default(), addr)
        .connector_layer(MapResponseLayer::new(move |connection| {
            notify.notify_one();
            connection
        }));
    let client = client.build().map_err(io::Error::other)?;
    // This turns a password in the URL into a header, which the user's own headers can replace.
    let mut builder = client.request(request.method().clone(), request.url().clone());
    builder = builder.headers(request.headers().clone());
    let body = request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default();
    // hyper omits this header for an empty body, and some servers then answer with status 411.
    if body.is_empty() && !request.method().is_safe() {
        builder = builder.header(CONTENT_LENGTH, 0);
    }
    let sent = builder.body(body.to_vec()).send();
    // The URL may contain a secret, and all members can read why a check has failed.
    let mut response = sent.map_err(|error| io::Error::other(error.without_url())).boxed();
    tokio::select! {
        biased;
        // Poll this first, so that an attempt wins in the moment in which it connects.
        ended = &mut response => Ok(ready(Ok(ended?)).boxed()),
        () = connected.notified() => Ok(response),
    }
}

fn client(verification: Verification) -> ClientBuilder {
    // Only the check's own timeout applies, which may allow for a long pause of the server.
    without_user_timeout(Client::builder())
        .tls_backend_preconfigured(verification.config())
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .retry(reqwest::retry::never())
        .pool_max_idle_per_host(0)
        .user_agent("chisme")
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_ignore_invalid_headers_in_responses(true)
        .http1_max_headers(MAX_HEADERS)
}

/// Reads the body, so that the service sees no broken pipe, and a stall runs into the timeout. As
/// in Consul, only the status counts if the body is cut short.
async fn read_body(mut response: Response, output: &mut Excerpt) {
    let mut bytes = 0;
    while bytes < MAX_BODY_BYTES
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes += chunk.len();
        // The check can still fail after a good response, and clients can read its output. They
        // must not get the pages of a server that only this host can reach.
        if result_of(response.status()).health != Health::Passing {
            output.push(&chunk);
        }
    }
}
