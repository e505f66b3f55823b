//! Accepts HTTP connections, limits their number, and shuts them down gracefully.
//!
//! Invariants:
//! - At most [`Limits::connections_max`] connections are served at once.
//! - After shutdown begins, no connection is accepted. Open requests get [`Limits::drain`] to
//!   finish, and the remaining connections are then closed.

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

/// The maximum size of a request header. A larger header gets a 431 response.
const HEADER_BYTES_MAX: usize = 32 << 10;
/// The maximum number of header fields. A request with more gets a 431 response.
const HEADER_FIELDS_MAX: usize = 64;
/// The maximum number of bytes that a connection buffers in each direction.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// The maximum number of excess connections to which the server sends a "too many connections"
/// error at the same time. Further connections are closed without a response.
const TURNED_AWAY_MAX: usize = 32;
/// The time allowed for sending the "too many connections" error to an excess connection.
const TURN_AWAY: Duration = Duration::from_secs(1);
/// The pause after `accept` fails. The usual cause is a lack of file descriptors, so retrying at
/// once would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves `host` on `listener` with the default [`Limits`], until `shutdown` completes.
///
/// Returns when every connection is closed, at most [`Limits::drain`] after `shutdown`.
///
/// This function does not know the `api_hosts` setting. It therefore serves a request with an
/// unexpected `Host` header, and only logs a warning. To reject such requests, call
/// [`serve_from_start`] with the [`Entrance`] that was created when the member was launched.
pub async fn serve(
    listener: TcpListener,
    host: Arc<dyn Host>,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_with(listener, host, Limits::default(), shutdown).await;
}

/// Like [`serve`], but with custom limits.
pub async fn serve_with(
    listener: TcpListener,
    host: Arc<dyn Host>,
    limits: Limits,
    shutdown: impl Future<Output = ()> + Send,
) {
    let over = |closing| router(Door::new(host, limits, closing));
    accept(listener, over, Arc::default(), limits, IDLE, shutdown).await;
}

/// Like [`serve`], but for a member that may still be starting. Until [`Entrance::open`] is called,
/// the server only reports the progress of the startup.
pub async fn serve_from_start(
    listener: TcpListener,
    entrance: Arc<Entrance>,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_from_start_with(listener, entrance, IDLE, shutdown).await;
}

/// Like [`serve_from_start`], but closes idle connections after `idle`.
///
/// Choose a longer time than the idle timeout of any reverse proxy. Otherwise the proxy may reuse a
/// connection that is being closed, and respond with 502.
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

/// Runs the accept loop with the router that `over` builds.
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
        budget: ResponseBudget::default(),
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
                    error!(%panic, "an HTTP connection task panicked");
                }
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        let (stream, caller) = match accepted {
            Ok((stream, address)) => (undelayed(stream), Caller::from(address.ip())),
            Err(why) => {
                warn!(%why, "cannot accept an HTTP connection");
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
        debug!(%why, "cannot set TCP_NODELAY on a connection");
    }
    stream
}

/// The checks and the router that every request passes through, during and after startup.
#[derive(Clone)]
struct Handler {
    router: Router,
    hosts: Arc<AllowedHosts>,
    budget: ResponseBudget,
}

impl Handler {
    async fn respond(
        self,
        caller: Caller,
        request: Request<Incoming>,
    ) -> Result<Response, Problem> {
        self.hosts.check(request.method(), request.headers())?;
        let is_read = request.method().is_safe();
        let Ok(response) = TowerToHyperService::new(self.router).call(request).await;
        if is_read {
            self.budget.charge(caller, response).await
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
        let response = handler.clone().respond(caller, request);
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

/// Tells the client that there are too many connections, and closes the connection.
async fn turn_away(mut stream: TcpStream, _place: OwnedSemaphorePermit, most: usize) {
    let problem = Problem::too_many_connections(most);
    let told = async {
        // Read and discard the request before responding, for two reasons. A client ignores a
        // response that arrives before it has sent its request. Also, closing a socket with unread
        // data resets the connection, so the client might never see the response.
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
        debug!("could not tell a caller that the connection limit was reached");
    }
}

/// Returns the raw HTTP response for a connection beyond the limit. `request` contains the first
/// bytes that the client sent.
fn farewell(problem: &Problem, request: &[u8]) -> String {
    let wants_stream = String::from_utf8_lossy(request).contains(events::MEDIA);
    let (status, media, body) = if wants_stream {
        // An `EventSource` reconnects only after status 200.
        ("200 OK", events::MEDIA, events::come_again(problem))
    } else {
        let body = serde_json::to_string(problem);
        let body = body.expect("an error response should serialize to JSON");
        ("503 Service Unavailable", "application/json", body)
    };
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {media}\r\ncache-control: no-store\r\n\
         retry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}
