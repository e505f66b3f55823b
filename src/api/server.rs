//! The sockets of the HTTP server: accepts, counts, serves, and closes in order.
//!
//! Source: `src/api/openapi.json`. In: a bound listener. Out: HTTP/1.1 connections over a router.
//! Holds: connections are at most `connections_max`; after shutdown nothing is accepted, open
//! requests finish within `drain`, and what is left is cut.
//! Elsewhere: binding (`node`).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, warn};

use super::allowed_hosts::AllowedHosts;
use super::events;
use super::host::Host;
use super::problem::Problem;
use super::read_timeout::{IDLE, ReadTimeout};
use super::response_budget::ResponseBudget;
use super::routes::{Door, Limits, closed, router, uncached};
use super::slots::{Caller, Slot, Slots};
use super::startup::{Entrance, passage};
use super::write_timeout::WriteTimeout;

/// Bytes of a request's header, at most; more is answered 431.
const HEADER_BYTES_MAX: usize = 32 << 10;
/// Fields of a request's header, at most; more is answered 431.
const HEADER_FIELDS_MAX: usize = 64;
/// Bytes that a connection buffers in each direction, at most.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Connections that are told at once that there are too many; further ones are just closed.
const TURNED_AWAY_MAX: usize = 32;
/// How long one of them may take to hear it.
const TURN_AWAY: Duration = Duration::from_secs(1);
/// Pause after the system refused a connection: it is out of descriptors, and asking again at once
/// would only spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves `host` on `listener` until `shutdown` is ready, with the default [`Limits`].
///
/// Returns when every connection is closed, at most [`Limits::drain`] after `shutdown`.
///
/// This function has no `api_hosts` setting, so it only logs requests for foreign host names. To
/// reject them, pass the [`Entrance`] of a member's launch to [`serve_from_start`].
pub async fn serve(
    listener: TcpListener,
    host: Arc<dyn Host>,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_with(listener, host, Limits::default(), shutdown).await;
}

/// [`serve`] under `limits`.
pub async fn serve_with(
    listener: TcpListener,
    host: Arc<dyn Host>,
    limits: Limits,
    shutdown: impl Future<Output = ()> + Send,
) {
    let over = |closing| router(Door::new(host, limits, closing));
    accept(listener, over, Arc::default(), limits, IDLE, shutdown).await;
}

/// [`serve`] of a member that may not run yet: what `entrance` has answers.
pub async fn serve_from_start(
    listener: TcpListener,
    entrance: Arc<Entrance>,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_from_start_with(listener, entrance, IDLE, shutdown).await;
}

/// [`serve_from_start`], and connections may be idle for as long as `idle`: longer than a proxy
/// before the member keeps them, which else meets one that closes, and answers 502.
pub async fn serve_from_start_with(
    listener: TcpListener,
    entrance: Arc<Entrance>,
    idle: Duration,
    shutdown: impl Future<Output = ()> + Send,
) {
    let limits = Limits::default();
    let hosts = Arc::clone(&entrance.allowed_hosts);
    let over = |closing| passage(entrance, limits, closing);
    accept(listener, over, hosts, limits, idle, shutdown).await;
}

/// Serves the router that `over` makes.
async fn accept(
    listener: TcpListener,
    over: impl FnOnce(watch::Receiver<bool>) -> Router,
    hosts: Arc<AllowedHosts>,
    limits: Limits,
    idle: Duration,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (close, closing) = watch::channel(false);
    let handler = Handler {
        router: over(closing.clone()),
        hosts,
        budget: ResponseBudget::new(),
    };
    let places = Slots::new(limits.connections_max);
    let turned_away = Arc::new(Semaphore::new(TURNED_AWAY_MAX));
    let mut open = JoinSet::new();
    tokio::pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(ended) = open.join_next() => {
                if let Err(panic) = ended {
                    error!(%panic, "a connection's task ended badly");
                }
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        let (stream, caller) = match accepted {
            Ok((stream, address)) => (undelayed(stream), Caller::from(address.ip())),
            Err(why) => {
                warn!(%why, "no connection accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if let Some(place) = places.take(caller) {
            let stream = WriteTimeout::new(stream, limits.write_stall);
            let read_timeout = ReadTimeout {
                idle,
                header: limits.header_read,
                heard: stream.heard(),
                places: Arc::clone(&places),
                places_max: limits.connections_max,
            };
            let (handler, closing) = (handler.clone(), closing.clone());
            open.spawn(connection(stream, place, handler, read_timeout, closing));
        } else if let Ok(place) = turned_away.clone().try_acquire_owned() {
            open.spawn(turn_away(stream, place, limits.connections_max));
        }
    }
    drop(listener);
    close.send_replace(true);
    let all = async { while open.join_next().await.is_some() {} };
    if timeout(limits.drain, all).await.is_err() {
        open.shutdown().await;
    }
}

fn undelayed(stream: TcpStream) -> TcpStream {
    if let Err(why) = stream.set_nodelay(true) {
        debug!(%why, "a connection keeps its delay");
    }
    stream
}

/// What every request passes through, both while the member starts and once it runs.
#[derive(Clone)]
struct Handler {
    router: Router,
    hosts: Arc<AllowedHosts>,
    budget: ResponseBudget,
}

impl Handler {
    async fn respond(self, request: Request<Incoming>) -> Result<Response, Problem> {
        self.hosts.check(request.method(), request.headers())?;
        let is_read = request.method().is_safe();
        let Ok(response) = TowerToHyperService::new(self.router).call(request).await;
        if is_read {
            self.budget.charge(response).await
        } else {
            Ok(response)
        }
    }
}

/// Serves one connection until it ends, fails or loses its slot, or the server shuts down.
async fn connection(
    stream: WriteTimeout<TcpStream>,
    mut place: Slot,
    handler: Handler,
    read_timeout: ReadTimeout,
    mut closing: watch::Receiver<bool>,
) {
    let (idle, caller) = (read_timeout.idle, place.caller());
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller);
        let response = handler.clone().respond(request);
        async move {
            Ok::<_, Infallible>(match response.await {
                Ok(response) => response,
                Err(problem) => uncached(problem.into_response()).await,
            })
        }
    });
    let serving = http1::Builder::new()
        .timer(read_timeout)
        .header_read_timeout(idle)
        .max_header_size(HEADER_BYTES_MAX)
        .max_headers(HEADER_FIELDS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(serving);
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = place.revoked() => return debug!("connection closed to make room for another caller"),
        () = closed(&mut closing) => {
            serving.as_mut().graceful_shutdown();
            serving.as_mut().await
        }
    };
    if let Err(why) = ended {
        debug!(%why, "connection ended");
    }
}

/// Says that there are too many connections, and closes this one.
async fn turn_away(mut stream: TcpStream, _place: OwnedSemaphorePermit, most: usize) {
    let problem = Problem::too_many_connections(most);
    let told = async {
        // What the caller sends is read and dropped: an answer that comes before the request is
        // none, and closing on top of unread bytes would reset the connection before it is read.
        let mut dropped = [0; 4096];
        let count = stream.read(&mut dropped).await?;
        if count == 0 {
            return Ok(());
        }
        let text = farewell(&problem, &dropped[..count]);
        stream.write_all(text.as_bytes()).await?;
        stream.shutdown().await?;
        while stream.read(&mut dropped).await? > 0 {}
        Ok::<_, std::io::Error>(())
    };
    if !matches!(timeout(TURN_AWAY, told).await, Ok(Ok(()))) {
        debug!("a connection that was turned away did not listen");
    }
}

/// The whole answer to a request that begins like this and has no place.
fn farewell(problem: &Problem, request: &[u8]) -> String {
    let wants_stream = String::from_utf8_lossy(request).contains(events::MEDIA);
    let (status, media, body) = match wants_stream {
        // An EventSource comes back after this, and after no other status.
        true => ("200 OK", events::MEDIA, events::come_again(problem)),
        false => {
            let body = serde_json::to_string(problem);
            let body = body.expect("a problem of strings and numbers has a JSON form");
            ("503 Service Unavailable", "application/json", body)
        }
    };
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {media}\r\ncache-control: no-store\r\n\
         retry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}
