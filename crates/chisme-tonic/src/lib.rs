//! Client-side gRPC load balancing for tonic, across the instances of a service in a [`chisme`]
//! cluster.
//!
//! ```no_run
//! # use tonic_health::pb::health_client::HealthClient as BillingClient;
//! # async fn run(cluster: chisme::Cluster) {
//! let mut billing = BillingClient::new(chisme_tonic::channel(&cluster, "billing"));
//! # }
//! ```
//!
//! Each request goes to one instance of the [best group](select::best), chosen by weight. That
//! leaves out suspected, unreachable, lossy and slow instances, and follows the node's
//! [preference](chisme::Builder::prefer). Without any instance, a request fails immediately with
//! `Unavailable`. A draining instance receives no new requests, and finishes those in flight.
//!
//! At startup, requests wait until the node is [ready](Cluster::ready). After 20 s, or the
//! request's own timeout if that is shorter, they fail with `Unavailable` and the reason.
//!
//! If an instance crashes, its in-flight requests fail with `Unavailable`. If it is frozen or
//! partitioned, they fail the same way after a few seconds, as soon as its member is down. Retry
//! the requests that are idempotent. If an instance refuses the connection, the channel retries on
//! another instance by itself.
//!
//! A [`Route`] sends a request to a key's owner or to a specific member. [`ServiceChannel::all`]
//! fans out to every instance.
//!
//! **The cookie does not protect these calls.** Use [`channel_with`] to add TLS, timeouts and
//! limits.

mod connections;
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub mod internal;
#[cfg_attr(not(feature = "test-util"), expect(unreachable_pub, reason = "`internal` exports it"))]
mod keepalive;

use std::error::Error as StdError;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::iter::successors;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Cluster, Instance, NodeName, ServiceWatch, select};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Frame, SizeHint};
use tokio::time::error::Elapsed;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint, Error};
use tonic::{Code, ConnectError, Status, TimeoutExpired};
use tower::Service;
use tower::buffer::error::Closed;

use crate::connections::{Connection, Connections, poll_once};

/// How long a request waits for the node to become ready. This is gRPC's default connect timeout.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// A gRPC channel to all instances of a service. Clones share the connections.
#[derive(Clone)]
pub struct ServiceChannel {
    service: Arc<str>,
    targets: Arc<Mutex<Targets>>,
    /// The default route, for requests that do not carry one.
    route: Route,
}

/// Selects the instance that receives a request. Insert it into the request's extensions, or set it
/// on a channel with [`ServiceChannel::route`].
///
/// ```
/// let mut request = tonic::Request::new(());
/// request.extensions_mut().insert(chisme_tonic::Route::key("customer-42"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Route {
    /// Routes to any instance, chosen at random according to its weight.
    #[default]
    Any,
    /// Routes to the owner of this key, as determined by [`select::owner`]. If the owner does not
    /// respond, the request fails with `Unavailable`.
    Key(Vec<u8>),
    /// Routes to an instance on the given member.
    Member(NodeName),
    /// Routes to the instance with the given member name and service id.
    Instance(NodeName, String),
}

impl Route {
    /// Returns the route to the owner of a key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self::Key(key.as_ref().to_vec())
    }

    /// Returns the instances that this route allows.
    fn select<'a>(&self, mut instances: Vec<&'a Instance>) -> Vec<&'a Instance> {
        // The instances of a restarting agent own no keys, and are only a last resort.
        if *self != Self::Any {
            instances.retain(|one| one.member.state.is_up());
        }
        match self {
            Self::Any => instances.retain(|one| one.addr().is_some()),
            Self::Key(key) => return Vec::from_iter(select::owner(&instances, key).copied()),
            Self::Member(name) => instances.retain(|one| one.member.name == *name),
            Self::Instance(name, id) => {
                instances.retain(|one| one.member.name == *name && one.service.id() == id);
            }
        }
        instances
    }
}

impl fmt::Debug for ServiceChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServiceChannel").field(&self.service).finish()
    }
}

/// The connections to all instances.
struct Targets {
    instances: ServiceWatch,
    endpoint: Box<dyn Fn(SocketAddr) -> Result<Endpoint, Error> + Send>,
    connections: Connections,
    found: Vec<Target>,
    /// Whether the watch has answered. Until then, an empty `found` means "unknown".
    is_known: bool,
}

/// An instance with its connection, or with the error that prevented creating one.
#[derive(Clone, Debug)]
struct Target {
    instance: Instance,
    connection: Result<Connection, Status>,
}

impl Target {
    fn is_closed(&self) -> bool {
        self.connection.as_ref().is_ok_and(Connection::is_closed)
    }
}

/// Returns a channel to the instances of a service. The connections are not encrypted.
///
/// A connection can vanish while its instance stays up, for example when a firewall forgets it. So
/// the channel uses TCP keepalive. On Linux, a request on such a connection fails after at most
/// about 25 s, and the next request reconnects. Other systems can take minutes.
///
/// Linux also ends a connection whose server has left its receive buffer full for 25 s. If your
/// servers may [pause](chisme::Builder::max_freeze) for that long, use [`channel_with_connector`].
///
/// As on any tonic channel, requests need a tokio runtime.
pub fn channel(cluster: &Cluster, service: &str) -> ServiceChannel {
    channel_with(cluster, service, |addr| Endpoint::from_shared(format!("http://{addr}")))
}

/// Like [`channel`], but lets you configure the endpoint for each instance.
///
/// This example enables TLS, which needs one of tonic's `tls-…` features:
///
/// ```no_run
/// # use std::time::Duration;
/// # use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
/// # async fn run(cluster: chisme::Cluster, ca: &str) {
/// let tls = ClientTlsConfig::new()
///     .ca_certificate(Certificate::from_pem(ca))
///     .domain_name("billing.example.com"); // in the certificates of all instances
/// let channel = chisme_tonic::channel_with(&cluster, "billing", move |addr| {
///     let endpoint = Endpoint::from_shared(format!("https://{addr}"))?;
///     endpoint.timeout(Duration::from_secs(5)).tls_config(tls.clone())
/// });
/// # }
/// ```
///
/// If `endpoint` returns an error, requests to that instance fail with the error. A request that
/// times out fails with `Cancelled`, as on any tonic channel. The channel ignores the endpoint's
/// executor, TCP keepalive and local address. For the last two, use [`channel_with_connector`].
pub fn channel_with(
    cluster: &Cluster,
    service: &str,
    endpoint: impl Fn(SocketAddr) -> Result<Endpoint, Error> + Send + 'static,
) -> ServiceChannel {
    channel_with_connector(cluster, service, endpoint, connect_lazy)
}

fn connect_lazy(endpoint: Endpoint) -> Channel {
    #[cfg(feature = "test-util")]
    if let Some(channel) = internal::connect(&endpoint) {
        return channel;
    }
    endpoint.connect_with_connector_lazy(keepalive::connector(&endpoint))
}

/// Like [`channel_with`], but with a custom connector, such as one for a proxy.
///
/// `connect` creates the channel for one instance: `|endpoint|
/// endpoint.connect_with_connector_lazy(connector)`. It also has to set up TCP keepalive or HTTP/2
/// pings, if the channel is to notice a connection that has vanished.
pub fn channel_with_connector(
    cluster: &Cluster,
    service: &str,
    endpoint: impl Fn(SocketAddr) -> Result<Endpoint, Error> + Send + 'static,
    connect: impl Fn(Endpoint) -> Channel + Send + 'static,
) -> ServiceChannel {
    let targets = Targets {
        instances: cluster.watch_listed(service),
        endpoint: Box::new(endpoint),
        connections: Connections::new(cluster.events(), Box::new(connect)),
        found: Vec::new(),
        is_known: false,
    };
    ServiceChannel {
        service: service.into(),
        targets: Arc::new(Mutex::new(targets)),
        route: Route::Any,
    }
}

impl Targets {
    /// Applies pending instance changes and returns the current targets. Because this runs on
    /// demand, a request made after [`Cluster::wait_for_services`] returns is guaranteed to see the
    /// instances that the caller waited for.
    fn current(&mut self) -> &[Target] {
        while let Poll::Ready(found) = poll_once(self.instances.next()) {
            self.is_known = true;
            let Some(found) = found else {
                // The node has stopped, so drop the targets rather than let them go stale.
                self.found.clear();
                break;
            };
            self.follow(found);
        }
        // Reopen closed connections, because a member can go down and return without the watch
        // reporting a change.
        if self.found.iter().any(Target::is_closed) {
            self.follow(self.found.iter().map(|target| target.instance.clone()).collect());
        }
        &self.found
    }

    fn follow(&mut self, found: Vec<Instance>) {
        self.found = found.into_iter().map(|instance| self.target(instance)).collect();
    }

    /// Returns the target for an instance, reusing an existing connection if possible.
    fn target(&mut self, instance: Instance) -> Target {
        let session = instance.member.session;
        let Some(addr) = instance.addr() else {
            let text =
                format!("the instance on {} has no IP address and port", instance.member.name);
            return Target { instance, connection: Err(Status::failed_precondition(text)) };
        };
        for known in &self.found {
            let is_same = known.instance.member.session == session
                && known.instance.addr() == Some(addr)
                && !known.is_closed();
            if is_same {
                let connection = known.connection.clone();
                return Target { instance, connection };
            }
        }
        let connection = match (self.endpoint)(addr) {
            Ok(endpoint) => Ok(self.connections.open(endpoint, &instance)),
            Err(error) => {
                let text = format!("no connection to {addr}: {}", causes(&error));
                Err(Status::failed_precondition(text))
            }
        };
        Target { instance, connection }
    }
}

impl ServiceChannel {
    /// Returns a channel with this default route, sharing the same connections. A route on a
    /// request takes precedence.
    #[must_use]
    pub fn route(&self, route: Route) -> Self {
        Self { route, ..self.clone() }
    }

    /// Returns each running instance with a channel pinned to it, for fan-out calls.
    ///
    /// # Errors
    /// `Unavailable` if the node has just started, and is not ready within 20 s.
    pub async fn all(&self) -> Result<Vec<(Instance, Self)>, Status> {
        self.wait_for_first_list(READY_TIMEOUT).await?;
        let mut targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Vec::new();
        for Target { instance, .. } in targets.current() {
            if !instance.member.state.is_up() {
                continue;
            }
            let route =
                Route::Instance(instance.member.name.clone(), instance.service.id().to_owned());
            all.push((instance.clone(), self.route(route)));
        }
        Ok(all)
    }

    async fn wait_for_first_list(&self, timeout: Duration) -> Result<(), Status> {
        let ready = {
            let targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
            if targets.is_known {
                return Ok(());
            }
            chisme::internal::wait_until_ready(&targets.instances, timeout)
        };
        ready.await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(())
    }

    /// Chooses an instance for `route`, skipping those in `refused`.
    fn choose(
        &self,
        route: &Route,
        refused: &[Instance],
    ) -> Option<(Instance, Result<Connection, Status>)> {
        let mut targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
        let preference = targets.instances.preference();
        let all = targets.current();
        let mut left = route.select(all.iter().map(|target| &target.instance).collect());
        left.retain(|instance| !refused.contains(instance));
        let chosen = match route {
            Route::Any => **select::weighted(&select::best(&left, &preference))?,
            // Fall back to the first instance, so that an explicit route can reach an instance with
            // weight 0.
            _ => *select::weighted(&left).or(left.first())?,
        };
        let target = all.iter().find(|target| std::ptr::eq(&target.instance, chosen))?;
        Some((target.instance.clone(), target.connection.clone()))
    }
}

/// Parses the header that `tonic::Request::set_timeout` sets.
fn grpc_timeout(headers: &http::HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at(text.len().checked_sub(1)?);
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

/// Iterates over `error` and its sources, outermost first.
fn chain<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |&error| error.source())
}

fn causes(error: &Error) -> String {
    chain(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Returns whether a request failed before any of it was sent, which makes it safe to retry.
fn was_unsent(error: &Error) -> bool {
    for cause in chain(error) {
        if cause.is::<ConnectError>() || cause.is::<Closed>() {
            return true;
        }
        if cause.downcast_ref().is_some_and(hyper::Error::is_canceled) {
            return true;
        }
        if cause.downcast_ref().is_some_and(is_connect_timeout) {
            return true;
        }
    }
    false
}

/// Returns whether the endpoint's `connect_timeout` has expired. With a custom connector, tonic
/// does not report that as a [`ConnectError`]. The kind `TimedOut` would not prove it, because TCP
/// also reports that for a request that was sent.
fn is_connect_timeout(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Elapsed>())
}

/// Returns whether only this request was aborted, as after a panic in its handler, and not the
/// connection. A retry is then likely to fail again, unless the server has merely refused it.
fn was_reset(error: &(dyn StdError + 'static)) -> bool {
    let Some(error) = chain(error).find_map(|cause| cause.downcast_ref::<h2::Error>()) else {
        return false;
    };
    error.is_reset() && error.reason() != Some(h2::Reason::REFUSED_STREAM)
}

/// Converts a transport error to a gRPC status. Resets and timeouts get the same code as in tonic.
/// Connection errors become `Unavailable`, which retry policies expect.
fn status(error: Error) -> Status {
    if was_reset(&error) {
        return Status::from_error(error.into());
    }
    let timed_out = chain(&error).any(|cause| cause.is::<TimeoutExpired>());
    let code = if timed_out { Code::Cancelled } else { Code::Unavailable };
    let mut status = Status::new(code, causes(&error));
    status.set_source(Arc::new(error));
    status
}

/// Makes a response that breaks off with its connection fail with `Unavailable`, too. tonic reports
/// that as `Unknown`. A status from the server arrives in the trailers, and is not affected.
fn with_stream_status(body: Body) -> Body {
    Body::new(body.map_err(|error| {
        if error.code() != Code::Unknown || was_reset(&error) {
            return error;
        }
        let mut status = Status::unavailable(error.message());
        status.set_source(Arc::new(error));
        status
    }))
}

/// A request body that is shared between attempts, so that an unsent request can be retried.
struct SharedBody(Arc<Mutex<Body>>);

impl SharedBody {
    fn with<T>(&self, work: impl FnOnce(&mut Body) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl hyper::body::Body for SharedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.with(|body| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.with(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.with(|body| body.size_hint())
    }
}

impl Service<http::Request<Body>> for ServiceChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let timeout = grpc_timeout(&head.headers).unwrap_or(READY_TIMEOUT);
            this.wait_for_first_list(timeout.min(READY_TIMEOUT)).await?;
            let body = Arc::new(Mutex::new(body));
            let mut refused = Vec::new();
            let route = head.extensions.get().unwrap_or(&this.route);
            let location = match route {
                Route::Member(name) | Route::Instance(name, _) => format!(" on {name}"),
                Route::Any | Route::Key(_) => String::new(),
            };
            let mut failed = Status::unavailable(format!(
                "no instance of {} is running{location}",
                this.service
            ));
            while let Some((instance, connection)) = this.choose(route, &refused) {
                let connection = connection?;
                let mut channel = connection.channel.clone();
                let body = Body::new(SharedBody(Arc::clone(&body)));
                let request = http::Request::from_parts(head.clone(), body);
                let answer = async {
                    poll_fn(|cx| channel.poll_ready(cx)).await?;
                    channel.call(request).await
                };
                match answer.await {
                    Ok(response) => return Ok(response.map(with_stream_status)),
                    Err(error) if was_unsent(&error) => failed = status(error),
                    Err(_) if connection.is_closed() => {
                        let text = format!("an instance of {} is down", this.service);
                        return Err(Status::unavailable(text));
                    }
                    Err(error) => return Err(status(error)),
                }
                refused.push(instance);
            }
            Err(failed)
        })
    }
}

/// Runs the README example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
