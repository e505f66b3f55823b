//! The HTTP server. This file accepts connections, limits their number, and shuts them down
//! gracefully. `routes` passes each request to its handler.
//!
//! Invariants:
//! - At most [`Limits::connections_max`] connections are served at once. Asserted in `take_for`.
//! - After shutdown begins, no connection is accepted. Tested by
//!   `closing_lets_an_open_request_finish_and_takes_no_new_one`.
//! - Open requests then get [`Limits::drain`] to finish, and the remaining connections are closed.
//!   Tested by `closing_cuts_what_does_not_finish`.

pub mod access;
mod allowed_hosts;
mod bundle;
mod current;
mod deferred;
mod directory;
mod dry_run;
mod errors;
mod events;
mod extract;
mod forgettable;
mod freshness;
mod handshake;
mod host;
mod jobs;
mod overlay;
mod page;
mod proofs;
mod read_timeout;
mod reads;
mod rejected;
mod response_budget;
mod routes;
mod signed_body;
mod slots;
mod state;
mod status;
mod submit;
mod write_timeout;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, warn};

use self::access::Gate;
pub use self::allowed_hosts::AllowedHosts;
pub use self::current::CurrentRead;
pub use self::deferred::DeferredAnswers;
pub use self::forgettable::{ForgettableHost, Holding};
use self::handshake::{raw_response, raw_response_of, respond_once};
pub use self::host::{Answer, Events, Host, Proving, StartupHost};
use self::read_timeout::ReadTimeout;
use self::slots::{Caller, Slot, Slots};
use self::state::AppState;
pub use self::state::{HostSwitch, Limits};
pub use self::write_timeout::WriteTimeout;
use crate::Problem;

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
/// This function does not know the member's settings. It therefore uses no TLS, requires no
/// credentials, and serves a request with an unexpected `Host` header with only a warning. To apply
/// the settings, call [`serve_from_start`] with the [`HostSwitch`] that was created when the member
/// was launched.
pub async fn serve(
    listener: TcpListener,
    host: Arc<dyn Host>,
    shutdown: impl Future<Output = ()> + Send,
) {
    let switch = HostSwitch::running(host);
    serve_from_start(listener, switch, Limits::default(), shutdown).await;
}

/// Serves a member that may still be starting, until `shutdown` completes. Until
/// [`HostSwitch::open`] is called, the server only reports the progress of the startup.
pub async fn serve_from_start(
    listener: TcpListener,
    switch: Arc<HostSwitch>,
    limits: Limits,
    shutdown: impl Future<Output = ()> + Send,
) {
    let state = AppState::new(switch, limits);
    let router = routes::router(Arc::clone(&state));
    let slots = Slots::new(limits.connections_max);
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
        let (stream, address) = match accepted {
            Ok((stream, address)) => (with_nodelay(stream), address.ip()),
            Err(why) => {
                warn!(%why, "cannot accept an HTTP connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let stream = WriteTimeout::new(stream, limits.write_stall);
        if state.switch.gate.requires_credentials() {
            slots.make_room();
        }
        if let Some(slot) = slots.take(Caller::from(address)) {
            let read_timeout = ReadTimeout {
                idle: limits.idle,
                header: limits.header_read,
                has_input: stream.has_input(),
                slots: Arc::clone(&slots),
                slots_max: limits.connections_max,
            };
            let router = router.clone();
            let state = Arc::clone(&state);
            open.spawn(connection(
                stream,
                address,
                slot,
                read_timeout,
                router,
                state,
            ));
        } else if let Ok(permit) = turned_away.clone().try_acquire_owned() {
            let gate = Arc::clone(&state.switch.gate);
            open.spawn(turn_away(
                stream,
                address,
                gate,
                permit,
                limits.connections_max,
            ));
        }
    }

    drop(listener);
    state.closing.send_replace(true);
    let all = async { while open.join_next().await.is_some() {} };
    if timeout(limits.drain, all).await.is_err() {
        open.shutdown().await;
    }

    state.switch.gate.flush_log();
}

fn with_nodelay(stream: TcpStream) -> TcpStream {
    if let Err(why) = stream.set_nodelay(true) {
        debug!(%why, "cannot set TCP_NODELAY on a connection");
    }
    stream
}

/// Serves one connection until it ends, fails or loses its slot, or the server shuts down.
async fn connection(
    socket: WriteTimeout<TcpStream>,
    address: IpAddr,
    mut slot: Slot,
    read_timeout: ReadTimeout,
    router: Router,
    state: Arc<AppState>,
) {
    let idle = read_timeout.idle;
    let caller = slot.caller();
    let gate = &state.switch.gate;

    let opened = tokio::select! {
        biased;
        opened = timeout(read_timeout.header, handshake::open(socket, address, gate)) => opened,
        () = slot.revoked() => return,
        () = state.closed() => return,
    };
    let Ok(Some((stream, peer))) = opened else {
        return debug!("connection ended before its TLS handshake was complete");
    };

    let peer = Arc::new(peer);
    let authenticated = slot.authenticated();
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(Arc::clone(&peer));
        request.extensions_mut().insert(authenticated.clone());
        router.call(request)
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
        biased;
        () = gate.distrusted(&peer) => {
            let why = "its client certificate has expired or is no longer trusted";
            return gate.log_rejection(None, address, "an open connection", why);
        }
        ended = serving.as_mut() => ended,
        () = slot.revoked() => return debug!("connection closed to make room for another caller"),
        () = state.closed() => {
            serving.as_mut().graceful_shutdown();
            serving.as_mut().await
        }
    };
    if let Err(why) = ended {
        debug!(%why, "connection ended");
    }
}

/// Tells the client that there are too many connections, and closes the connection.
async fn turn_away(
    socket: WriteTimeout<TcpStream>,
    address: IpAddr,
    gate: Arc<Gate>,
    _permit: OwnedSemaphorePermit,
    limit: usize,
) {
    let problem = Problem::too_many_connections(limit);
    let respond = async {
        let (mut stream, _) = handshake::open(socket, address, &gate).await?;
        let response = |request: &[u8]| busy_response(&problem, request);
        respond_once(&mut stream, response).await.ok()
    };

    if !matches!(timeout(TURN_AWAY, respond).await, Ok(Some(()))) {
        debug!("could not tell a caller that the connection limit was reached");
    }
}

/// Returns the raw HTTP response for a connection beyond the limit. `request` contains the first
/// bytes that the client sent.
fn busy_response(problem: &Problem, request: &[u8]) -> String {
    let retry = "retry-after: 1\r\n";
    if !String::from_utf8_lossy(request).contains(events::MEDIA) {
        return raw_response("503 Service Unavailable", retry, problem);
    }

    // An `EventSource` reconnects only after status 200.
    let body = events::retry_stream(problem);
    raw_response_of("200 OK", retry, events::MEDIA, &body)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
