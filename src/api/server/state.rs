//! The state that all handlers share, and their access to the member.
//!
//! The server starts before the member runs. A handler that needs a running member takes a
//! [`Member`] as its first parameter, which rejects the request until then.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use consortium_application::{Application, Reader, Service};
use consortium_blocks::WithChance;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::access::Gate;
use super::allowed_hosts::AllowedHosts;
use super::bundle::BUNDLED_MAX;
use super::host::{Answer, Host, StartupHost};
use super::read_timeout::IDLE;
use super::response_budget::ResponseBudget;
use super::slots::Slots;
use crate::{Problem, Scopes};

/// Limits on the connections and the time that clients can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open connections. At the limit, the server makes room for a new
    /// connection by closing one from the IP address that has the most. If the new client's IP
    /// address already has its fair share of connections, the server responds with 503 instead.
    pub connections_max: usize,
    /// The maximum number of open event streams. They are shared fairly between IP addresses. At
    /// the limit, an address that already has its share gets a 429.
    pub readers_max: usize,
    /// The time allowed for a TLS handshake, and from the first byte of a request to the end of its
    /// header. When more than three quarters of the connection slots are in use, idle connections
    /// are also closed after this time.
    pub header_read: Duration,
    /// The time after which an idle connection is closed. Choose a longer time than the idle
    /// timeout of any reverse proxy. Otherwise the proxy may reuse a connection that is being
    /// closed, and respond with 502.
    pub idle: Duration,
    /// The time allowed from the end of the header to the end of the body.
    pub body_read: Duration,
    /// If a client reads no bytes of a pending response for this long, its connection is closed.
    pub write_stall: Duration,
    /// How long the member may take to respond to a read.
    pub read: Duration,
    /// How long a submission waits if the request has no `timeout_ms`.
    pub wait: Duration,
    /// The largest `timeout_ms` that a submission may request.
    pub wait_max: Duration,
    /// How long a client may take to accept one chunk of an event stream. After that, the stream
    /// ends and the client must resume it.
    pub reader_slow: Duration,
    /// The interval between keep-alive comments on an idle event stream.
    pub keep_alive: Duration,
    /// How long open requests may take to finish during shutdown.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 256,
            readers_max: 32,
            header_read: Duration::from_secs(5),
            idle: IDLE,
            body_read: Duration::from_secs(5),
            write_stall: Duration::from_secs(15),
            read: Duration::from_secs(10),
            wait: Duration::from_secs(30),
            wait_max: Duration::from_secs(120),
            reader_slow: Duration::from_secs(10),
            keep_alive: Duration::from_secs(10),
            drain: Duration::from_secs(5),
        }
    }
}

/// The backend that responds to requests, which depends on whether the member has started.
pub(super) enum Phase {
    Starting(Arc<dyn StartupHost>),
    Running(Arc<dyn Host>),
}

/// Passes requests to a [`StartupHost`] while the member starts, and to its [`Host`] afterwards.
pub struct HostSwitch {
    initial: Phase,
    opened: OnceLock<Phase>,
    pub(super) allowed_hosts: AllowedHosts,
    pub(super) gate: Arc<Gate>,
}

impl HostSwitch {
    /// Creates a switch that serves the startup progress until [`HostSwitch::open`] is called. The
    /// server checks each request's host name against `allowed_hosts`, and takes the credentials
    /// and the TLS configuration from `gate`.
    pub fn new(
        startup: Arc<dyn StartupHost>,
        allowed_hosts: AllowedHosts,
        gate: Arc<Gate>,
    ) -> Self {
        Self {
            initial: Phase::Starting(startup),
            opened: OnceLock::new(),
            allowed_hosts: allowed_hosts.with_certificate_of(Arc::clone(&gate)),
            gate,
        }
    }

    pub(super) fn running(host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            initial: Phase::Running(host),
            opened: OnceLock::new(),
            allowed_hosts: AllowedHosts::default(),
            gate: Arc::default(),
        })
    }

    /// Passes all further requests to `host`. Only the first call has an effect.
    pub fn open(&self, host: Arc<dyn Host>) {
        self.opened.get_or_init(|| Phase::Running(host));
    }

    pub(super) fn phase(&self) -> &Phase {
        self.opened.get().unwrap_or(&self.initial)
    }
}

/// The state of one server.
pub(super) struct AppState {
    pub(super) switch: Arc<HostSwitch>,
    pub(super) limits: Limits,
    /// One slot for each event stream.
    pub(super) readers: Arc<Slots>,
    /// One slot for each read with a nonce that may be waiting.
    pub(super) current_reads: Arc<Slots>,
    pub(super) budget: ResponseBudget,
    /// One permit for each transaction of a bundle that has been passed to the member.
    pub(super) bundled: Arc<Semaphore>,
    /// Becomes true when the server begins to shut down.
    pub(super) closing: watch::Sender<bool>,
}

impl AppState {
    pub(super) fn new(switch: Arc<HostSwitch>, limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            switch,
            limits,
            readers: Slots::new(limits.readers_max),
            // A quarter of the connections stays available for other requests.
            current_reads: Slots::new(limits.connections_max - limits.connections_max / 4),
            budget: ResponseBudget::default(),
            bundled: Arc::new(Semaphore::new(BUNDLED_MAX)),
            closing: watch::Sender::new(false),
        })
    }

    /// Completes when the server begins to shut down.
    pub(super) async fn closed(&self) {
        let mut closing = self.closing.subscribe();
        closing.wait_for(|is_closing| *is_closing).await.ok();
    }

    /// Awaits the member's answer, and fails with a timeout error after [`Limits::read`].
    pub(super) async fn read<T>(&self, answer: Answer<'_, T>) -> Result<T, Problem> {
        let answer = timeout(self.limits.read, answer).await;
        Ok(answer.map_err(|_| Problem::timed_out(self.limits.read.as_millis()))??)
    }

    /// Returns the running member, or the error `bootstrapping` while it is still starting.
    pub(super) fn member(self: &Arc<Self>) -> Result<Member, Problem> {
        match self.switch.phase() {
            Phase::Starting(startup) => Err(Problem::bootstrapping(&startup.starting().bootstrap)),
            Phase::Running(host) => Ok(Member {
                host: Arc::clone(host),
                state: Arc::clone(self),
            }),
        }
    }
}

/// A member that has finished starting, with the state of its server.
pub(super) struct Member {
    pub(super) host: Arc<dyn Host>,
    pub(super) state: Arc<AppState>,
}

impl FromRequestParts<Arc<AppState>> for Member {
    type Rejection = Problem;
    async fn from_request_parts(_: &mut Parts, state: &Arc<AppState>) -> Result<Self, Problem> {
        state.member()
    }
}

impl Member {
    /// Returns the application and its state, if it declares what its operations and proofs reveal.
    pub(super) fn scoped_application(&self) -> Option<(&dyn Application, Arc<dyn Reader>)> {
        let (application, state) = self.host.application_and_state()?;
        if !application.offers(Service::PrefixTokens) {
            return None;
        }
        Some((application, state))
    }

    pub(super) fn serves_prefix_tokens(&self) -> bool {
        self.scoped_application().is_some()
    }

    /// Returns whether a caller with `scopes` may see an `operation` that it has not submitted.
    /// `with_rejection` says whether the response also contains a rejection.
    pub(super) fn shows(&self, scopes: &Scopes, operation: &[u8], with_rejection: bool) -> bool {
        let Some((application, state)) = self.scoped_application() else {
            return false;
        };
        scopes.sees(application, operation)
            && (!with_rejection || scopes.sees_rejection(application, &*state, operation))
    }

    /// Awaits an answer that starts at `key`. The host calls a read of a closed key malformed, and
    /// this replaces that error with the one that says where the key is.
    pub(super) async fn read_key<T>(
        &self,
        key: &[u8],
        answer: Answer<'_, T>,
    ) -> Result<T, Problem> {
        match self.state.read(answer).await {
            Err(problem) if problem.status == 400 => {
                let closed = self.state.read(self.host.closed(key.to_vec().into()));
                Err(closed.await?.unwrap_or(problem))
            }
            found => found,
        }
    }

    /// Awaits the member's answer with the read timeout, and returns it as JSON.
    pub(super) async fn read_json<T>(&self, answer: Answer<'_, T>) -> Result<Json<T>, Problem> {
        self.state.read(answer).await.map(Json)
    }

    /// Adds the error probability to a response, if the ledger's finality is probabilistic.
    pub(super) fn with_chance<T>(&self, answer: T) -> WithChance<T> {
        WithChance::new(answer, self.host.chance())
    }

    /// Awaits the member's answer with the read timeout, and returns it as JSON. Adds the error
    /// probability if the ledger's finality is probabilistic.
    pub(super) async fn read_with_chance<T>(
        &self,
        answer: Answer<'_, T>,
    ) -> Result<Json<WithChance<T>>, Problem> {
        Ok(Json(self.with_chance(self.state.read(answer).await?)))
    }

    /// Waits until a quorum has confirmed that the member has every write that is durable now.
    pub(super) async fn confirm(&self) -> Result<(), Problem> {
        self.state.read(self.host.confirm()).await
    }
}
