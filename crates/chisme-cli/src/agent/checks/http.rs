//! HTTP and HTTPS health checks, including redirect handling.

use bytes::Bytes;
use data_encoding::BASE64;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue, LOCATION, USER_AGENT,
};
use hyper::http::response::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use url::{Position, Url};

use super::excerpt::Excerpt;
use super::tcp::{Dialer, Failure};
use super::tls::{Verification, handshake, is_alert};
use crate::agent::desired::check::{CheckResult, Health};
use crate::api::health_check::CheckPlan;

/// The maximum number of redirects that a check follows, as in Go's HTTP client.
const MAX_REDIRECTS: usize = 10;

/// How much of a response body a check reads before it hangs up.
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// Where a request is sent.
struct Server {
    /// `HOST:PORT`. The host is always that of the check's own URL.
    address: String,
    is_tls: bool,
}

/// Where a redirect leads.
enum Destination {
    SameOrigin(Uri),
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
    let host = uri.host().unwrap_or_default();
    let mut server = Server { address: server(uri), is_tls: is_tls(uri) };
    // A check that begins without TLS trusts the network anyway, and certificates rarely name the
    // local address that it uses.
    let verification = if plan.tls_skip_verify || !is_tls(uri) {
        Verification::Skip
    } else {
        Verification::SystemRoots
    };
    let mut request = first_request(uri, plan)?;
    let mut has_moved = false;
    let mut speaks_plain_http = None;
    for _ in 0..=MAX_REDIRECTS {
        *output = Excerpt::default();
        let stream = dialer.connect(&server.address).await?;
        let response = if server.is_tls {
            match send_over_tls(stream, host, verification, request.clone(), output).await {
                Ok(response) => response,
                // Behind a proxy that ends TLS, servers redirect to HTTPS on their own port.
                Err(_) if speaks_plain_http == Some(server.address) => {
                    return Ok(warning("a redirect to HTTPS on a port that speaks only HTTP"));
                }
                // The server runs, but wants a client certificate or its public name.
                Err(failure) if has_moved && is_alert(&*failure) => {
                    return Ok(warning("a redirect to an HTTPS server that refuses this check"));
                }
                Err(failure) => return Err(failure),
            }
        } else {
            speaks_plain_http = Some(server.address.clone());
            send(stream, request.clone(), output).await?
        };
        let status = response.status;
        if has_moved && has_credentials(uri, plan) && status.is_client_error() {
            return Ok(warning(&format!(
                "HTTP status {}: another scheme or port does not get the check's credentials",
                status.as_u16()
            )));
        }
        let location = response.headers.get(LOCATION).filter(|_| status.is_redirection());
        let Some(location) = location else { return Ok(result_of(status)) };
        if plan.disable_redirects {
            return Err(
                format!("HTTP status {}, and redirects are disabled", status.as_u16()).into()
            );
        }
        match destination(&server, &request, location).unwrap_or(Destination::Elsewhere) {
            Destination::SameOrigin(path) => redirect(&mut request, status, path),
            Destination::SameHost(url) => {
                has_moved = true;
                request = without_credentials(request.method(), &url)?;
                redirect(&mut request, status, path_of(&url)?);
                server = Server::at(host, &url);
            }
            Destination::Elsewhere => {
                return Ok(warning(&format!(
                    "HTTP status {}: a redirect to another host is not followed",
                    status.as_u16()
                )));
            }
        }
    }
    Err(format!("more than {MAX_REDIRECTS} redirects").into())
}

impl Server {
    /// Returns the server at `host` that has the scheme and port of `url`.
    fn at(host: &str, url: &Url) -> Self {
        let port = url.port_or_known_default().unwrap_or_default();
        Self { address: format!("{host}:{port}"), is_tls: url.scheme() == "https" }
    }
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

fn first_request(uri: &Uri, plan: &CheckPlan) -> Result<Request<Full<Bytes>>, Failure> {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut headers = default_headers(host)?;
    if !credentials.is_empty() {
        let credentials: Vec<u8> = percent_decode_str(credentials).collect();
        headers.insert(AUTHORIZATION, format!("Basic {}", BASE64.encode(&credentials)).parse()?);
    }
    // The user's headers replace these defaults.
    headers.extend(HeaderMap::clone(&plan.headers.0));

    let body = plan.body.clone().map(|body| body.0).unwrap_or_default();
    let mut request = Request::new(Full::from(body));
    *request.method_mut() = plan.method.clone().map_or(Method::GET, |method| method.0);
    *request.uri_mut() = match uri.query() {
        Some(query) => format!("{}?{query}", uri.path()).parse()?,
        None => uri.path().parse()?,
    };
    *request.headers_mut() = headers;
    Ok(request)
}

fn default_headers(host: &str) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    headers.insert(HOST, host.parse()?);
    headers.insert(USER_AGENT, HeaderValue::from_static("chisme"));
    headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
    Ok(headers)
}

/// Returns whether the check sends anything that may be secret: a password, a header or a body.
fn has_credentials(uri: &Uri, plan: &CheckPlan) -> bool {
    let has_password = uri.authority().is_some_and(|one| one.as_str().contains('@'));
    has_password || plan.body.is_some() || plan.headers.0.keys().any(|name| name != HOST)
}

/// Builds a request to the host and port of `url`, with none of the check's headers and no body.
fn without_credentials(method: &Method, url: &Url) -> Result<Request<Full<Bytes>>, Failure> {
    let mut request = Request::default();
    *request.method_mut() = method.clone();
    *request.headers_mut() = default_headers(&url[Position::BeforeHost..Position::AfterPort])?;
    Ok(request)
}

/// Classifies the target of a redirect. Returns `None` if it is no URL.
fn destination(
    server: &Server,
    request: &Request<Full<Bytes>>,
    location: &HeaderValue,
) -> Option<Destination> {
    let scheme = if server.is_tls { "https" } else { "http" };
    let requested = Url::parse(&format!("{scheme}://{}{}", server.address, request.uri())).ok()?;
    let target = requested.join(str::from_utf8(location.as_bytes()).ok()?).ok()?;
    // Also accept the origin in the `Host` header, which the user may have overridden. Servers
    // build their redirect URLs from that header.
    let host = request.headers().get(HOST)?.to_str().ok()?;
    let virtual_host = Url::parse(&format!("{scheme}://{host}")).ok();
    let is_virtual_host = virtual_host.is_some_and(|url| url.origin() == target.origin());
    if target.origin() == requested.origin() || is_virtual_host {
        return Some(Destination::SameOrigin(path_of(&target).ok()?));
    }
    // Another port of the name in the `Host` header usually belongs to a remote load balancer.
    if matches!(target.scheme(), "http" | "https") && target.host() == requested.host() {
        return Some(Destination::SameHost(target));
    }
    Some(Destination::Elsewhere)
}

fn path_of(url: &Url) -> Result<Uri, Failure> {
    Ok(url[Position::BeforePath..Position::AfterQuery].parse()?)
}

/// Rewrites `request` to follow a redirect (RFC 9110, section 15.4).
fn redirect(request: &mut Request<Full<Bytes>>, status: StatusCode, path: Uri) {
    *request.uri_mut() = path;
    if matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
        return;
    }
    if request.method() != Method::HEAD {
        *request.method_mut() = Method::GET;
    }
    *request.body_mut() = Full::default();
    request.headers_mut().remove(CONTENT_TYPE);
}

async fn send_over_tls(
    stream: TcpStream,
    host: &str,
    verification: Verification,
    request: Request<Full<Bytes>>,
    output: &mut Excerpt,
) -> Result<Parts, Failure> {
    send(handshake(stream, host, verification).await?, request, output).await
}

/// Sends a request. Returns the response head, and adds the body of a bad response to `output`.
async fn send<S>(
    stream: S,
    mut request: Request<Full<Bytes>>,
    output: &mut Excerpt,
) -> Result<Parts, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Set `Content-Length: 0` explicitly. hyper omits the header for an empty body, and some
    // servers reject such requests with status 411.
    if !request.method().is_safe() && request.body().is_end_stream() {
        request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(0));
    }
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Dropping the `JoinSet` closes the connection when the check finishes or times out.
    let mut task = JoinSet::new();
    task.spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    // Read the body, so that the service sees no broken pipe, and a stall runs into the timeout.
    // As in Consul, only the status counts if the body is cut short.
    let mut body = Limited::new(body, MAX_BODY_BYTES);
    while let Some(Ok(frame)) = body.frame().await {
        // The check can still fail after a good response, and clients can read its output. They
        // must not get the pages of a server that only this host can reach.
        if result_of(head.status).health != Health::Passing {
            output.push(&frame.into_data().unwrap_or_default());
        }
    }
    Ok(head)
}
