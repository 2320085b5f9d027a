//! Runs axum servers and hyper clients in simulated processes.

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, Response};
use axum::routing::post;
use chisme_examples::http_service;
use chisme_faults::net::{Connector, TcpListener};
use chisme_faults::{Fault, Process, Search, replay};
use chisme_faults_tests::secs;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{sleep, timeout};

use super::join;

/// More than the socket buffers of both ends hold.
const LARGE_BODY: usize = 600_000;

struct Browser(Client<Connector, Body>);

impl Browser {
    fn new() -> Self {
        Self(Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(Connector))
    }

    async fn send(&self, request: Request<Body>) -> chisme_faults::Result<Response<Bytes>> {
        let exchange = async {
            let (head, body) = self.0.request(request).await?.into_parts();
            Ok(Response::from_parts(head, to_bytes(Body::new(body), usize::MAX).await?))
        };
        timeout(secs(3), exchange).await?
    }

    /// Returns how many of the instances serve a customer themselves.
    async fn count_owners(&self) -> chisme_faults::Result<usize> {
        let mut owners = 0;
        for index in 0..3 {
            let request = Request::get(format!("http://web-{index}/customers/ada"));
            let response = self.send(request.body(Body::empty())?).await?;
            owners += usize::from(response.status().is_success());
        }
        Ok(owners)
    }
}

async fn web(process: Process) -> chisme_faults::Result {
    let shutdown = chisme::shutdown_signal();
    let cluster = join(&process, "web").await?;
    let echo = axum::Router::new().route("/", post(async |body: Bytes| body));
    tokio::spawn(axum::serve(TcpListener::bind("0.0.0.0:7").await?, echo).into_future());
    Ok(http_service::run(cluster, TcpListener::bind("0.0.0.0:80").await?, shutdown).await?)
}

#[test]
fn http_service_redirects_only_to_instances_that_it_reaches() {
    replay(
        |sim| {
            sim.service("web", 3, web);
            sim.client("browser", async |process| {
                let browser = Browser::new();
                sleep(secs(5)).await;
                assert_eq!(browser.count_owners().await?, 1);
                process.inject(Fault::partition(&["web-0"], &["web-1", "web-2"])).await;
                sleep(secs(20)).await;
                assert_eq!(browser.count_owners().await?, 2);
                Ok(())
            });
        },
        1,
        &[],
    );
}

async fn browse(process: Process) -> chisme_faults::Result {
    let browser = Browser::new();
    let data: Bytes = (0..251).cycle().take(LARGE_BODY).collect();
    process
        .check(async || {
            let body = if process.random(0..10) == 0 { data.clone() } else { data.slice(..100) };
            let request = Request::post("http://web:7/").body(body.clone().into())?;
            assert!(*browser.send(request).await?.body() == body, "the body is damaged");
            match browser.count_owners().await? {
                1 => Ok(()),
                owners => Err(format!("the customer has {owners} owners").into()),
            }
        })
        .await;
    Ok(())
}

#[test]
fn axum_raises_no_false_alarm() {
    let search = Search::new(|sim| {
        sim.service("web", 3, web);
        sim.client("browser", browse);
    });
    search.rng_seeds(1..=2).run();
}
