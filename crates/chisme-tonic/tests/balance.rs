//! Load balancing across real servers as they start, drain, freeze and stop.

use std::future::pending;
use std::io;
use std::sync::mpsc;
use std::time::Duration;

use chisme::internal::{AgentSettings, ClusterExt};
use chisme::{Cluster, Cookie, Event, Registration, Service, ServiceStatus};
use chisme_proto::agent_details_mut;
use chisme_tonic::{Route, ServiceChannel};
use h2::Reason;
use h2::server::SendResponse;
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig};
use tonic::{Code, Status, Streaming};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tower::service_fn;

/// A generous timeout that only a hung test should reach.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn node(name: &str, cookie: &Cookie) -> Cluster {
    let addr = "127.0.0.1:0".parse().expect("an address");
    // Lower `max_freeze` from its default of 10 s so that a frozen server is reported down sooner.
    let max_freeze = Duration::from_secs(4);
    let builder = Cluster::builder(name).cookie(cookie.clone()).bind(addr).max_freeze(max_freeze);
    builder.start().await.expect("start the node")
}

/// Starts a gRPC server and registers it with `cluster`. Sending on or dropping the returned sender
/// shuts the server down gracefully.
async fn serve(cluster: &Cluster, mut server: Server) -> (Registration, oneshot::Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("a local address").port();
    let (stop, stopped) = oneshot::channel::<()>();
    let (_, health) = tonic_health::server::health_reporter();
    let incoming = TcpIncoming::from(listener);
    tokio::spawn(async move {
        let stopped = async { _ = stopped.await };
        let server = server.add_service(health);
        server
            .serve_with_incoming_shutdown(incoming, stopped)
            .await
            .expect("the server exits cleanly");
    });
    (cluster.register(Service::new("health", port)).await.expect("register the service"), stop)
}

async fn call(client: &mut HealthClient<ServiceChannel>) -> Result<(), Status> {
    client.check(HealthCheckRequest::default()).await.map(drop)
}

#[tokio::test]
async fn request_without_an_instance_fails_at_once() {
    let client = node("client@h", &Cookie::random()).await;
    let mut health = HealthClient::new(chisme_tonic::channel(&client, "health"));
    client.ready().await.expect("the node runs");
    // Pause the clock so that time elapses only if the call waits for a timer.
    tokio::time::pause();
    let begun = Instant::now();
    let error = call(&mut health).await.expect_err("nothing runs");
    assert_eq!((error.code(), begun.elapsed()), (Code::Unavailable, Duration::ZERO), "{error}");
}

#[tokio::test]
async fn routed_request_reaches_its_instance_and_no_other() {
    let cookie = Cookie::random();
    let (a, b) = (node("a@h", &cookie).await, node("b@h", &cookie).await);
    b.connect(&a.local_addrs()[0].to_string()).await.expect("connect");
    let _server = serve(&a, Server::builder()).await;
    // Register a closed port on `b` so that a call succeeds only if it is routed to `a`.
    let _closed = b.register(Service::new("health", 1)).await.expect("register the service");
    let mut instances = a.watch("health");
    while instances.next().await.expect("the node is running").len() < 2 {}
    let channel = chisme_tonic::channel(&a, "health");

    for key in 0..32_u8 {
        let mut request = tonic::Request::new(HealthCheckRequest::default());
        request.extensions_mut().insert(Route::key([key]));
        let answer = HealthClient::new(channel.clone()).check(request).await;
        let owner = chisme::select::owner(&a.running_instances("health"), [key]).cloned();
        assert_eq!(answer.is_ok(), owner.expect("there are two").member.is_local, "key {key}");
    }
    for (name, works) in [("a@h", true), ("b@h", false), ("c@h", false)] {
        let route = Route::Member(name.parse().expect("a name"));
        assert_eq!(call(&mut HealthClient::new(channel.route(route))).await.is_ok(), works);
    }
    let all = channel.all().await.expect("the node is ready");
    assert_eq!(all.len(), 2);
    for (instance, channel) in all {
        assert_eq!(call(&mut HealthClient::new(channel)).await.is_ok(), instance.member.is_local);
    }
}

/// Waits until `count` more calls have succeeded.
async fn more_calls(calls: &mut watch::Receiver<u64>, count: u64) {
    let wanted = *calls.borrow() + count;
    calls.wait_for(|&done| done >= wanted).await.expect("no request was lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_loses_no_request() {
    let cookie = Cookie::random();
    let (client, a, b) =
        (node("client@h", &cookie).await, node("a@h", &cookie).await, node("b@h", &cookie).await);
    for server in [&a, &b] {
        server.connect(&client.local_addrs()[0].to_string()).await.expect("connect");
    }
    let mut health = HealthClient::new(chisme_tonic::channel(&client, "health"));
    let (first, stop_first) = serve(&a, Server::builder()).await;
    let (_second, _stop_second) = serve(&b, Server::builder()).await;
    client.wait_for_services(&["health"], TIMEOUT).await.expect("the service is discovered");
    let mut instances = client.watch("health");
    while instances.next().await.expect("the node is running").len() < 2 {}
    let (counter, mut calls) = watch::channel(0);
    let steady = tokio::spawn(async move {
        while !counter.is_closed() {
            call(&mut health).await.expect("the request is answered");
            counter.send_modify(|done| *done += 1);
        }
    });
    more_calls(&mut calls, 50).await;
    first.drain().await.expect("drain the service");
    while instances.next().await.expect("the node is running").len() > 1 {}
    // One request to the drained server may still be in flight. Let it finish before stopping the
    // server.
    more_calls(&mut calls, 2).await;
    stop_first.send(()).expect("the server is running");
    more_calls(&mut calls, 200).await;
    drop(calls);
    steady.await.expect("no request was lost");
}

/// A frozen server's kernel keeps the TCP connection alive, so the channel must close the
/// connection itself. Otherwise, requests would hang.
#[tokio::test]
async fn requests_to_a_frozen_server_end_when_it_is_down() {
    let cookie = Cookie::random();
    let client = node("client@h", &cookie).await;
    let seed = client.local_addrs()[0];
    let server = node("server@h", &cookie).await;
    server.connect(&seed.to_string()).await.expect("connect");
    let (freeze, asked_to_freeze) = oneshot::channel();
    let (confirm, frozen) = oneshot::channel();
    let (thaw, asked_to_thaw) = mpsc::channel();
    let server_node = server.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let _running = serve(&server_node, Server::builder()).await;
            asked_to_freeze.await.expect("the test runs");
            confirm.send(()).expect("the test runs");
            // Freeze the gRPC server by blocking its only thread.
            asked_to_thaw.recv().expect("the test runs");
            pending::<()>().await;
        });
    });
    client.wait_for_services(&["health"], TIMEOUT).await.expect("the service is discovered");
    let mut health = HealthClient::new(chisme_tonic::channel(&client, "health"));
    let mut hasty = HealthClient::new(chisme_tonic::channel_with(&client, "health", |addr| {
        Ok(Endpoint::from_shared(format!("http://{addr}"))?.timeout(Duration::from_millis(100)))
    }));
    let stream = health.watch(HealthCheckRequest::default()).await.expect("the server answers");
    let mut stream = stream.into_inner();
    stream.message().await.expect("the server answers").expect("a status");

    freeze.send(()).expect("the server is running");
    frozen.await.expect("the server freezes");
    let error = call(&mut hasty).await.expect_err("the server is frozen");
    assert_eq!(error.code(), Code::Cancelled, "{error}");
    // The server's chisme node watches the test's runtime, so it does not freeze with the server.
    // Block the node's traffic too so that it is declared down.
    let silence = async { server.block(vec![seed]).await.expect("block the peer") };
    let ended = async { tokio::join!(call(&mut health), stream.message(), silence) };
    let (called, streamed, ()) = tokio::time::timeout(TIMEOUT, ended).await.expect("they end");
    let error = called.expect_err("the server is frozen");
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unavailable, "an instance of health is down")
    );
    let error = streamed.expect_err("the server is frozen");
    assert_eq!(error.code(), Code::Unavailable, "{error}");

    thaw.send(()).expect("the server is running");
    server.block(Vec::new()).await.expect("block the peer");
    client.wait_for_members(2, TIMEOUT).await.expect("the peer comes back");
    client.wait_for_services(&["health"], TIMEOUT).await.expect("the service comes back");
    call(&mut health).await.expect("the connection is new");
}

#[tokio::test]
async fn keys_are_routed_around_a_suspected_instance() {
    let cookie = Cookie::random();
    let client = node("client@h", &cookie).await;
    let seed = client.local_addrs()[0];
    let builder = Cluster::builder("hung@h").cookie(cookie).bind(([127, 0, 0, 1], 0).into());
    let builder = builder.max_freeze(TIMEOUT).service(Service::new("health", 1));
    let hung = builder.start().await.expect("start the node");
    let _running = serve(&client, Server::builder()).await;
    client.connect(&hung.local_addrs()[0].to_string()).await.expect("connect");
    let channel = chisme_tonic::channel(&client, "health");
    assert_eq!(channel.all().await.expect("the node is ready").len(), 2);

    let mut events = client.events();
    hung.block(vec![seed]).await.expect("block the peer");
    let suspected = async { while !matches!(events.next().await, Some(Event::Suspect(_))) {} };
    tokio::time::timeout(TIMEOUT, suspected).await.expect("the peer is suspected");
    for key in 0..20 {
        let mut health = HealthClient::new(channel.route(Route::key([key])));
        call(&mut health).await.expect("the working instance answers");
    }
}

#[tokio::test]
async fn refused_requests_are_retried_on_another_instance() {
    let cookie = Cookie::random();
    let (good, dead) = (node("good@h", &cookie).await, node("dead@h", &cookie).await);
    dead.connect(&good.local_addrs()[0].to_string()).await.expect("connect");
    // Use port 1 as the closed port, because another test could bind a freed ephemeral port.
    let _registration =
        dead.register(Service::new("health", 1)).await.expect("register the service");
    let mut health = HealthClient::new(chisme_tonic::channel(&good, "health"));
    good.wait_for_services(&["health"], TIMEOUT).await.expect("the service is discovered");
    let error = call(&mut health).await.expect_err("the port is closed");
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(error.message().contains("refused"), "{error}");

    let (_registered, _stop) = serve(&good, Server::builder()).await;
    for round in 0..50 {
        call(&mut health).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
    }
}

#[tokio::test]
async fn request_is_retried_on_another_instance_after_a_connect_timeout() {
    let cookie = Cookie::random();
    let (good, silent) = (node("good@h", &cookie).await, node("silent@h", &cookie).await);
    silent.connect(&good.local_addrs()[0].to_string()).await.expect("connect");
    let _server = serve(&good, Server::builder()).await;
    let _silent = silent.register(Service::new("health", 1)).await.expect("register the service");
    let mut instances = good.watch("health");
    while instances.next().await.expect("the node is running").len() < 2 {}

    let endpoint = |addr| Endpoint::from_shared(format!("http://{addr}"));
    let connect = |endpoint: Endpoint| {
        if endpoint.uri().port_u16() != Some(1) {
            return endpoint.connect_lazy();
        }
        // Loopback answers every connection attempt, so this stands for a port that drops them.
        let unanswered = service_fn(|_| pending::<io::Result<TokioIo<TcpStream>>>());
        endpoint.connect_timeout(Duration::from_millis(10)).connect_with_connector_lazy(unanswered)
    };
    let channel = chisme_tonic::channel_with_connector(&good, "health", endpoint, connect);
    let mut health = HealthClient::new(channel);
    for round in 0..50 {
        call(&mut health).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
    }
}

/// Registers an HTTP/2 server, and starts a streaming call to it. Returns the call's result, and
/// the server's end of the call.
async fn call_bare_server(
    cluster: &Cluster,
) -> (JoinHandle<Result<Streaming<HealthCheckResponse>, Status>>, SendResponse<Bytes>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("a local address").port();
    let service = Service::new("health", port);
    let registration = cluster.register(service).await.expect("register the service");
    let mut health = HealthClient::new(chisme_tonic::channel(cluster, "health"));
    let called = tokio::spawn(async move {
        let response = health.watch(HealthCheckRequest::default()).await?;
        Ok(response.into_inner())
    });

    let (socket, _) = listener.accept().await.expect("the client connects");
    let mut connection = h2::server::handshake(socket).await.expect("the client speaks HTTP/2");
    let (request, respond) = connection.accept().await.expect("a request").expect("a request");
    tokio::spawn(async move {
        let _kept = (registration, request);
        while let Some(Ok(_)) = connection.accept().await {}
    });
    (called, respond)
}

/// A server sends `CANCEL` when a handler panics. Callers would retry `Unavailable` in vain.
#[tokio::test]
async fn reset_request_is_unavailable_only_if_the_server_has_refused_it() {
    let expected = [(Reason::CANCEL, Code::Cancelled), (Reason::REFUSED_STREAM, Code::Unavailable)];
    for (reason, code) in expected {
        let cluster = node("a@h", &Cookie::random()).await;
        let (called, mut respond) = call_bare_server(&cluster).await;
        respond.send_reset(reason);
        let error = called.await.expect("no panic").expect_err("the request is reset");
        assert_eq!(error.code(), code, "{error}");
    }
}

#[tokio::test]
async fn reset_response_is_not_mistaken_for_a_broken_connection() {
    let cluster = node("a@h", &Cookie::random()).await;
    let (called, mut respond) = call_bare_server(&cluster).await;
    let mut body = respond.send_response(http::Response::new(()), false).expect("send the headers");
    let mut stream = called.await.expect("no panic").expect("the server answers");
    // tonic has no code for this reason, and without its feature `server`, it has none for any.
    body.send_reset(Reason::STREAM_CLOSED);
    let error = stream.message().await.expect_err("the response is reset");
    assert_eq!(error.code(), Code::Unknown, "{error}");
}

/// The channel must reflect a status change as soon as the call that made the change returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn channel_sees_status_changes_immediately() {
    let cluster = node("a@h", &Cookie::random()).await;
    let mut health = HealthClient::new(chisme_tonic::channel(&cluster, "health"));
    let (registered, _stop) = serve(&cluster, Server::builder()).await;
    for round in 0..100 {
        call(&mut health).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
        registered.drain().await.expect("drain the service");
        let error = call(&mut health).await.expect_err("the service is draining");
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        registered.set_status(ServiceStatus::Running).await.expect("set the status");
    }
}

#[tokio::test]
async fn connections_can_be_encrypted() {
    let cluster = node("a@h", &Cookie::random()).await;
    let own = rcgen::generate_simple_self_signed(["health.test".to_owned()]).expect("a name");
    let identity = Identity::from_pem(own.cert.pem(), own.signing_key.serialize_pem());
    let server = Server::builder().tls_config(ServerTlsConfig::new().identity(identity));
    let (_registered, _stop) = serve(&cluster, server.expect("a certificate")).await;

    let trusted = Certificate::from_pem(own.cert.pem());
    let client = |name: &str| {
        let tls = ClientTlsConfig::new().ca_certificate(trusted.clone()).domain_name(name);
        HealthClient::new(chisme_tonic::channel_with(&cluster, "health", move |addr| {
            Endpoint::from_shared(format!("https://{addr}"))?.tls_config(tls.clone())
        }))
    };
    call(&mut client("health.test")).await.expect("the certificate is trusted");
    call(&mut client("other.test")).await.expect_err("the certificate has another name");
    let error = call(&mut client("no name")).await.expect_err("this name is invalid");
    assert!(error.message().contains("no connection to 127.0.0.1"), "{error}");
    // A server that expects TLS does not answer in plain text.
    let mut plain = HealthClient::new(chisme_tonic::channel(&cluster, "health"));
    call(&mut plain).await.expect_err("the channel is not encrypted");
}

#[tokio::test]
async fn first_request_waits_until_the_node_is_ready() {
    let cookie = Cookie::random();
    let server = node("server@h", &cookie).await;
    let _serving = serve(&server, Server::builder()).await;
    let restarted = AgentSettings { had_peers: true, ..AgentSettings::default() };
    let builder = restarted.apply(Cluster::builder("client@h").cookie(cookie));
    let addr = "127.0.0.1:0".parse().expect("an address");
    let client = builder.bind(addr).start().await.expect("start the node");
    let mut health = HealthClient::new(chisme_tonic::channel(&client, "health"));

    let mut impatient = tonic::Request::new(HealthCheckRequest::default());
    impatient.set_timeout(Duration::from_millis(50));
    let error = health.check(impatient).await.expect_err("the node has not joined");
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.message().contains("not ready after 50ms"), "{error}");

    let seed = server.local_addrs()[0].to_string();
    let (answer, joined) = tokio::join!(call(&mut health), client.connect(&seed));
    joined.expect("the node joins");
    answer.expect("the request has waited");
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn requests_continue_for_7_s_after_the_agent_of_a_server_has_crashed() {
    let cookie = Cookie::random();
    let (client, agent) = (node("client@h", &cookie).await, node("a@h", &cookie).await);
    agent.connect(&client.local_addrs()[0].to_string()).await.expect("connect");
    let (registration, _stop) = serve(&agent, Server::builder()).await;
    let mut service = Service::clone(&agent.instances("health")[0].service);
    agent_details_mut(&mut service).outlives_node = true;
    registration.update(service.with_version("2")).await.expect("update the service");
    let mut instances = client.watch("health");
    while instances.next().await.expect("runs").iter().all(|one| one.service.version().is_none()) {}

    let channel = chisme_tonic::channel(&client, "health");
    let mut health = HealthClient::new(channel.clone());
    let watched = health.watch(HealthCheckRequest::default()).await.expect("a stream");
    let mut stream = watched.into_inner();
    stream.message().await.expect("the first status");
    let stopped = Instant::now();
    agent.stop().await;
    while instances.next().await.expect("runs").iter().any(|one| one.member.state.is_up()) {}
    let result = call(&mut health).await;
    let message = tokio::time::timeout(Duration::from_millis(100), stream.message()).await;
    // On a slow machine, the 7 s may be over already.
    if stopped.elapsed() < Duration::from_secs(7) {
        result.expect("the server still gets requests");
        assert!(message.is_err(), "the request in flight has ended: {message:?}");
    }
    assert!(channel.all().await.expect("the node is ready").is_empty());

    while !client.instances("health").is_empty() {
        instances.next().await;
    }
    assert_eq!(call(&mut health).await.expect_err("no instance").code(), Code::Unavailable);
    let end = tokio::time::timeout(TIMEOUT, stream.message()).await;
    assert!(!matches!(end.expect("the connection is closed"), Ok(Some(_))));
}
