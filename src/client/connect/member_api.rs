//! Typed calls to one member's HTTP API.
//!
//! The routes are described in `src/api/openapi.json`. Every response except an event stream is
//! limited in size and time. Nothing here verifies a proof. A request is repeated only if a rate
//! limit asks for that, or if its token was rejected and the token's file has changed.
//! With one of the ledger's keys, it is also repeated if its session has become outdated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::statements::Directory;
use consortium_api::{
    Answers, Block, Checkpoints, Clocks, EventFilter, EventProof, Faults, Membership,
    OverlayStatus, Problem, ProblemCode, RECEIPTS_MAX, Refused, Settled, Signers, Snapshot,
    Standing, Status, Transaction, UserEventOrder, UserEvents, Value, Views, Wait,
};
use consortium_blocks::{Chance, time};
use consortium_committee::{Height, ViewId};
use consortium_crypto::PublicKey;
use consortium_outbound::Body;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use hyper::header::{HeaderValue, RETRY_AFTER};
use hyper::{Method, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, sleep, timeout};

use super::challenge::{Attested, Challenge};
use super::credentials::Token;
use super::denial;
use super::discovery::Slot;
use super::group_size::GroupSize;
use super::http::{ConnectionPool, broken};
use crate::error::malformed;
use crate::{AskError, ClientError, Credentials, EventStream};

/// The maximum size of a response. It is large enough for one JSON page of the largest possible
/// block.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The most memory that is reserved for a response before its bytes have arrived.
const RESERVED_BYTES_MAX: usize = 4 << 20;
/// The longest list of names in a URL. Proxies commonly refuse a request line of over 8 KiB.
const NAMES_BYTES_MAX: usize = 4 << 10;
/// The maximum length of a path with its query. nginx and Apache accept request lines of 8 KiB.
pub const PATH_BYTES_MAX: usize = 7_000;
/// The extra time that a submission waits, so that the member's own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(500);
/// The shortest pause after a rate limit, so that a member cannot make the client spin.
const RATE_PAUSE_MIN: Duration = Duration::from_millis(10);
/// The pause after a rate limit whose response does not give one.
const RATE_PAUSE: Duration = Duration::from_secs(1);
/// How long a rate limit may delay the opening of an event stream.
const STREAM_PATIENCE: Duration = Duration::from_secs(30);

/// The fields of `GET /v1/status` that are not in [`Status`].
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[non_exhaustive]
pub struct StatusDetails {
    /// How far the member's clock is from those of its peers.
    pub clocks: Option<Clocks>,
    /// The error probability, if the ledger's finality is probabilistic.
    pub chance: Option<Chance>,
    /// The problems that the member's operator should fix.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The time of the oldest block that the member has.
    pub first_block_time: Option<String>,
}

/// A client for one member's HTTP API.
///
/// Each method makes one request, with `limit` as its timeout, and does not verify the
/// response. Use [`Members`](crate::Members) or [`Client`](crate::Client) for failover and
/// verification. Clones share a connection pool.
#[derive(Clone, Debug)]
pub struct Api {
    pool: ConnectionPool,
    /// If it is set, requests use its sessions, and `pool` only names its first member.
    pub(crate) slot: Option<Arc<Slot>>,
    /// Whether to ask for proofs without the view chain.
    wants_short_proofs: bool,
    pub(crate) group_size: GroupSize,
}

impl Api {
    /// Creates a client for the URL `base`, such as `http://127.0.0.1:7200`, or
    /// `https://ledger.example/consortium` for a member behind a reverse proxy. An `https` address
    /// is verified with the system's root certificates.
    ///
    /// # Errors
    ///
    /// [`ClientError::Malformed`] if `base` is not a valid HTTP or HTTPS URL.
    pub fn new(base: &str) -> Result<Self, ClientError> {
        Self::with_credentials(base, &Credentials::default())
    }

    /// Like [`Api::new`], for a member that requires a token or a client certificate, or that has a
    /// private certificate authority. The credentials are sent to no other address, so redirects
    /// are reported as errors.
    ///
    /// # Errors
    ///
    /// [`ClientError::Malformed`] if `base` is not a valid HTTP or HTTPS URL. With a token, it must
    /// contain no password, and must use `https` unless it is a loopback address.
    pub fn with_credentials(base: &str, credentials: &Credentials) -> Result<Self, ClientError> {
        let pool =
            ConnectionPool::new(base, credentials).map_err(|reason| ClientError::Malformed {
                place: consortium_util::without_secrets(base),
                reason,
            })?;
        Ok(Self::of_pool(pool, None))
    }

    pub(crate) fn of_pool(pool: ConnectionPool, slot: Option<Arc<Slot>>) -> Self {
        Self {
            pool,
            slot,
            wants_short_proofs: false,
            group_size: GroupSize::default(),
        }
    }

    /// Returns a clone that asks for proofs without the view chain.
    pub(crate) fn with_short_proofs(&self) -> Self {
        Self {
            wants_short_proofs: true,
            ..self.clone()
        }
    }

    /// Returns whether the client's credentials may be limited to some keys.
    pub fn may_be_scoped(&self) -> bool {
        self.pool.may_be_scoped() || self.slot.as_deref().is_some_and(Slot::may_be_scoped)
    }

    /// Returns the URL without any user name and password.
    pub fn base(&self) -> &str {
        self.pool.base()
    }

    /// Returns the status of a running member (`GET /v1/status`). If the member is still starting,
    /// fails with a problem whose code is `bootstrapping`.
    pub async fn status(&self, limit: Duration) -> Result<Status, AskError> {
        match self.standing(limit).await? {
            Standing::Serving(status) => Ok(*status),
            Standing::Starting(starting) => {
                let problem = Problem::bootstrapping(&starting.bootstrap);
                Err(AskError::Problem(problem))
            }
        }
    }

    /// Like [`Api::status`], but returns the startup progress if the member is still starting.
    pub async fn standing(&self, limit: Duration) -> Result<Standing, AskError> {
        let (status, body) = self.fetch("/v1/status", limit).await?;
        match parse(status, &body) {
            Ok(served) => Ok(Standing::Serving(Box::new(served))),
            Err(error) => match parse(status, &body) {
                Ok(starting) => Ok(Standing::Starting(Box::new(starting))),
                // The response could be parsed neither as the status of a running member nor as the
                // status of a starting member. Report the first parse error, because members are
                // usually running.
                Err(_) => Err(error),
            },
        }
    }

    /// Returns the error probability that the member reports, if the ledger's finality is
    /// probabilistic.
    pub async fn chance(&self, limit: Duration) -> Result<Option<Chance>, AskError> {
        Ok(self.status_details(limit).await?.chance)
    }

    /// Returns the fields of `GET /v1/status` that are not in [`Status`].
    pub async fn status_details(&self, limit: Duration) -> Result<StatusDetails, AskError> {
        self.get("/v1/status", limit).await
    }

    /// Returns the membership list, with the audit trail if `history` is set
    /// (`GET /v1/membership`).
    pub async fn membership(&self, history: bool, limit: Duration) -> Result<Membership, AskError> {
        let path = format!("/v1/membership?history={history}");
        self.get(&path, limit).await
    }

    /// Returns the open ballots with names, times and descriptions, and the audit trail if
    /// `history` is set (`GET /v1/ballots`).
    pub async fn ballots(
        &self,
        history: bool,
        limit: Duration,
    ) -> Result<consortium_api::Ballots, AskError> {
        let path = format!("/v1/ballots?history={history}");
        self.get(&path, limit).await
    }

    /// Returns the public keys of the named members and clients (`GET /v1/signers`).
    pub async fn signers(&self, limit: Duration) -> Result<Signers, AskError> {
        self.get("/v1/signers", limit).await
    }

    /// Returns the entries of the signers that have one of these `names` or public keys. Unlike the
    /// whole list, the response does not grow with the number of partners and clients.
    pub async fn signers_named(
        &self,
        names: &[String],
        limit: Duration,
    ) -> Result<Signers, AskError> {
        let joined = names.join(",");
        let query = utf8_percent_encode(&joined, NON_ALPHANUMERIC).to_string();
        if query.len() <= NAMES_BYTES_MAX {
            match self.get(&format!("/v1/signers?names={query}"), limit).await {
                // During an upgrade, a member of the previous release does not know the parameter.
                Err(error) if error.has_code(ProblemCode::Malformed) => {}
                answer => return answer,
            }
        }

        let wanted = BTreeSet::from_iter(names);
        let mut list = self.signers(limit).await?;
        list.signers.retain(|entry| {
            wanted.contains(&entry.name) || wanted.contains(&entry.key.to_string())
        });
        Ok(list)
    }

    /// Returns the members' API addresses and the clients' scopes (`GET /v1/access`).
    pub async fn access(&self, limit: Duration) -> Result<Directory, AskError> {
        self.get("/v1/access", limit).await
    }

    /// Sends a signed grant of scopes (`POST /v1/access`).
    pub async fn add_grant(&self, grant: String, limit: Duration) -> Result<(), AskError> {
        self.post("/v1/access", grant.into(), limit).await
    }

    /// Returns the ledger's rules and the consents to an upgrade (`GET /v1/upgrade`).
    pub async fn upgrade(
        &self,
        limit: Duration,
    ) -> Result<consortium_api::UpgradeStatus, AskError> {
        self.get("/v1/upgrade", limit).await
    }

    /// Returns the health of all members, as this member sees it (`GET /v1/health`).
    pub async fn health(&self, limit: Duration) -> Result<consortium_api::Health, AskError> {
        self.get("/v1/health", limit).await
    }

    /// Returns each member's use of the shared resources (`GET /v1/usage`).
    pub async fn usage(&self, limit: Duration) -> Result<consortium_api::Usage, AskError> {
        self.get("/v1/usage", limit).await
    }

    /// Returns one page of the history of committees, starting at the view (epoch) `from`
    /// (`GET /v1/views`).
    pub async fn views(&self, from: ViewId, limit: Duration) -> Result<Views, AskError> {
        self.get(&format!("/v1/views?from={from}"), limit).await
    }

    /// Returns one page of recorded faults, starting at the position `first` (`GET /v1/faults`).
    pub async fn faults(&self, first: u32, limit: Duration) -> Result<Faults, AskError> {
        self.get(&format!("/v1/faults?first={first}"), limit).await
    }

    /// Returns the member's snapshots (`GET /v1/checkpoints`).
    pub async fn checkpoints(&self, limit: Duration) -> Result<Checkpoints, AskError> {
        self.get("/v1/checkpoints", limit).await
    }

    /// Returns a snapshot with one page of its segments, starting at the position `first`
    /// (`GET /v1/checkpoints/{height}`).
    pub async fn checkpoint(
        &self,
        height: Height,
        first: u32,
        limit: Duration,
    ) -> Result<Snapshot, AskError> {
        let path = format!("/v1/checkpoints/{height}?first={first}");
        self.get(&path, limit).await
    }

    /// Returns a block with one page of its transactions, starting at the position `first`
    /// (`GET /v1/blocks/{height}`).
    pub async fn block(&self, height: u64, first: u32, limit: Duration) -> Result<Block, AskError> {
        let path = format!("/v1/blocks/{height}?first={first}");
        let mut block: Block = self.get(&path, limit).await?;
        block.time = time::write(block.header.timestamp_us);
        Ok(block)
    }

    /// Looks up a transaction by its client and sequence, with its offline proof if `with_proof` is
    /// set (`GET /v1/transactions/{client}/{sequence}`).
    pub async fn transaction(
        &self,
        name: (&PublicKey, u64),
        with_proof: bool,
        limit: Duration,
    ) -> Result<Transaction, AskError> {
        let (client, sequence) = name;
        let path = format!("/v1/transactions/{client}/{sequence}?proof={with_proof}");
        self.get_proved(&path, with_proof, limit).await
    }

    /// Reads `key`, with a proof if `is_certified` is set (`GET /v1/kv/{key}`). A key that does not
    /// exist is not an error.
    pub async fn value(
        &self,
        key: &[u8],
        is_certified: bool,
        limit: Duration,
    ) -> Result<Value, AskError> {
        let path = value_path(key, is_certified);
        self.get_proved(&path, is_certified, limit).await
    }

    /// Requests a proof for the events with the given ascending sequence numbers
    /// (`GET /v1/receipts`). The request includes only as many of them as fit. The proof is not
    /// verified.
    pub(crate) async fn event_proof(
        &self,
        sequences: &[u64],
        limit: Duration,
    ) -> Result<EventProof, AskError> {
        let mut path = String::from("/v1/receipts?sequences=");
        let sequences = &sequences[..sequences.len().min(RECEIPTS_MAX)];
        for run in sequences.chunk_by(|one, next| one.checked_add(1) == Some(*next)) {
            let range = format!("{}-{},", run[0], run[run.len() - 1]);
            if path.len() + range.len() > PATH_BYTES_MAX {
                break;
            }
            path += &range;
        }

        self.get(path.trim_end_matches(','), limit).await
    }

    /// Returns the member's metrics in the OpenMetrics text format (`GET /metrics`).
    pub async fn metrics(&self, limit: Duration) -> Result<String, AskError> {
        let (status, body) = self.fetch("/metrics", limit).await?;
        if status != 200 {
            return Err(AskError::Malformed(format!("status {status}")));
        }
        String::from_utf8(body).map_err(malformed)
    }

    /// Returns whether the member is reachable and ready (`GET /readyz`).
    pub async fn is_ready(&self, limit: Duration) -> bool {
        matches!(self.fetch("/readyz", limit).await, Ok((200, _)))
    }

    /// Opens the event stream at the sequence `from` (`GET /v1/events`).
    pub async fn events(&self, from: u64) -> Result<EventStream, AskError> {
        self.chosen_events(from, &EventFilter::default()).await
    }

    /// Like [`Api::events`], but streams only the events that match `filter`.
    pub async fn chosen_events(
        &self,
        from: u64,
        filter: &EventFilter,
    ) -> Result<EventStream, AskError> {
        let mut path = format!("/v1/events?from={from}");
        if !filter.prefix.is_empty() {
            path += &format!("&encoding=hex&prefix={}", hex::encode(&filter.prefix));
        }
        if let Some(signer) = filter.signer.as_ref().map(ToString::to_string) {
            path += &format!("&signer={}", utf8_percent_encode(&signer, NON_ALPHANUMERIC));
        }
        if let Some(party) = &filter.party {
            path += &format!("&party={}", utf8_percent_encode(party, NON_ALPHANUMERIC));
        }
        if filter.has_hex_operations {
            path += "&format=hex";
        }

        let reply = self.send(&Method::GET, &path, Bytes::new(), STREAM_PATIENCE);
        let response = match reply.await? {
            Reply::Success(response) => response,
            Reply::Failure(status, body) => return Err(problem(status, &body)),
        };
        let pieces = response.into_body().into_data_stream();
        let pieces = pieces.map(|piece| piece.map_err(|error| broken(&error)));
        let stream = EventStream::new(from, pieces.boxed());
        Ok(if !filter.takes_all() {
            stream.filtered()
        } else if self.may_be_scoped() {
            stream.scoped_by(self.base())
        } else {
            stream
        })
    }

    /// Submits an encoded group of signed transactions, and waits for the stage `wait`
    /// (`POST /v1/transactions`). The results come with a Merkle proof if the member provides one.
    pub async fn submit(
        &self,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Result<Answers, AskError> {
        let wait = match wait {
            Wait::Ordered => "ordered",
            Wait::Executed => "executed",
            Wait::Durable => "durable",
        };
        let timeout_ms = limit.as_millis().clamp(1, 120_000);
        let path = format!("/v1/transactions?wait={wait}&timeout_ms={timeout_ms}");

        // The caller handles a rate limit, because it can turn to another member at once.
        let sent = self.exchange(Method::POST, &path, group, limit + GRACE, Duration::ZERO);
        let (status, body) = sent.await?;

        if status == 200 {
            return crate::connect::submit_response::parse(&body).map_err(malformed);
        }

        let all =
            serde_json::from_slice::<AllRefused>(&body).map_err(|_| problem(status, &body))?;
        Ok(Answers {
            certificate: None,
            transactions: all.transactions.into_iter().map(Settled::Refused).collect(),
            proof: None,
        })
    }

    /// Returns what the member knows about its peers through gossip (`GET /v1/overlay`).
    pub async fn overlay(&self, limit: Duration) -> Result<OverlayStatus, AskError> {
        self.get("/v1/overlay", limit).await
    }

    /// Returns the user events that the member has received, starting at the number `from`
    /// (`GET /v1/overlay/events`).
    pub async fn user_events(&self, from: u64, limit: Duration) -> Result<UserEvents, AskError> {
        let path = format!("/v1/overlay/events?from={from}");
        self.get(&path, limit).await
    }

    /// Asks the member to broadcast a user event (`POST /v1/overlay/events`).
    pub async fn send_user_event(
        &self,
        order: &UserEventOrder,
        limit: Duration,
    ) -> Result<(), AskError> {
        self.post("/v1/overlay/events", json_body(order), limit)
            .await
    }

    /// Sends the report of a job to its own member.
    pub async fn report_job(
        &self,
        signed: &consortium_api::SignedJobReport,
        limit: Duration,
    ) -> Result<(), AskError> {
        self.post("/v1/jobs", json_body(signed), limit).await
    }

    /// Sends `body` in a `PUT` request for `path`, and checks that the member has accepted it.
    pub async fn put(&self, path: &str, body: Bytes, limit: Duration) -> Result<(), AskError> {
        let answer = self.upload(Method::PUT, path, body, limit).await;
        answer.map(|IgnoredAny| ())
    }

    /// Like [`Api::put`], with a `POST` request.
    pub async fn post(&self, path: &str, body: Bytes, limit: Duration) -> Result<(), AskError> {
        let answer = self.upload(Method::POST, path, body, limit).await;
        answer.map(|IgnoredAny| ())
    }

    /// Sends `body`, and returns the JSON response without verifying it.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<T, AskError> {
        let (status, body) = self.exchange(method, path, body, limit, limit).await?;
        parse(status, &body)
    }

    /// Returns the JSON response to a `GET` request for `path`, without verifying it.
    pub async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<T, AskError> {
        let (status, body) = self.fetch(path, limit).await?;
        parse(status, &body)
    }

    /// Like [`Api::get`], for a `path` with a query that asks for a proof if `with_proof` is set.
    pub(crate) async fn get_proved<T: DeserializeOwned>(
        &self,
        path: &str,
        with_proof: bool,
        limit: Duration,
    ) -> Result<T, AskError> {
        let mut path = path.to_owned();
        if with_proof && self.wants_short_proofs {
            path += "&views=false";
        }
        let (status, body) = self.fetch(&path, limit).await?;
        parse_proved(status, &body)
    }

    /// Requests the proof at `path` together with attestations.
    pub(crate) async fn get_attested<T: DeserializeOwned>(
        &self,
        path: &str,
        challenge: Challenge,
        limit: Duration,
    ) -> Result<Attested<T>, AskError> {
        let mut path = format!("{path}{}", challenge.parameters());
        if self.wants_short_proofs {
            path += "&views=false";
        }
        let (status, body) = self.fetch(&path, limit).await?;
        Attested::parse(status, &body)
    }

    pub(super) async fn fetch(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<(u16, Vec<u8>), AskError> {
        self.exchange(Method::GET, path, Bytes::new(), limit, limit)
            .await
    }

    /// Sends one request, and returns the status and the body of its response.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        limit: Duration,
        patience: Duration,
    ) -> Result<(u16, Vec<u8>), AskError> {
        let exchange = async {
            match self.send(&method, path, body, patience).await? {
                Reply::Success(response) => Ok((200, read_body(response).await?)),
                Reply::Failure(status, body) => Ok((status, body)),
            }
        };
        timeout(limit, exchange)
            .await
            .map_err(|_| AskError::Silent)?
    }

    /// Sends a request with the current token. Fails if access is denied, or if a rate limit would
    /// delay the request for longer than `patience`.
    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        patience: Duration,
    ) -> Result<Reply, AskError> {
        let Some(slot) = &self.slot else {
            return self.send_to(&self.pool, method, path, body, patience).await;
        };

        let start = Instant::now();
        loop {
            let session = slot.session().await?;
            let sent = self
                .send_to(&session.api.pool, method, path, body.clone(), patience)
                .await;

            let is_stale = sent.as_ref().is_err_and(denial::needs_new_session);
            let is_broken = matches!(sent, Err(AskError::Broken(_)));
            let is_gone = is_broken || matches!(sent, Ok(Reply::Failure(502 | 503, _)));
            let was_old = (is_stale || is_gone) && slot.discard(&session, start);
            // A write whose connection broke may have arrived, which the caller has to know.
            let may_repeat = is_stale || (is_broken && method == Method::GET);
            if !(was_old && may_repeat) {
                return sent;
            }
        }
    }

    // Programs may rely on the futures of `Api` being `Sync`.
    #[crate::compiled_once(Sync)]
    async fn send_to(
        &self,
        pool: &ConnectionPool,
        method: &Method,
        path: &str,
        body: Bytes,
        patience: Duration,
    ) -> Result<Reply, AskError> {
        let start = Instant::now();
        let token = pool.token();
        loop {
            let bearer = token.and_then(Token::header);
            let response = pool.send(method, path, body.clone(), bearer.as_ref());
            let response = response.await?;
            let status = response.status().as_u16();
            if status == 200 {
                // A member that only serves our reads must not be able to slow down our writes.
                if path.starts_with("/v1/transactions?") {
                    self.group_size
                        .note(response.headers(), start, Instant::now());
                }
                return Ok(Reply::Success(response));
            }

            let retry_after = response.headers().get(RETRY_AFTER).cloned();
            let text = read_body(response).await?;
            let said = serde_json::from_slice::<Problem>(&text).ok();
            let secret = bearer.as_ref().and_then(|header| header.to_str().ok());
            let secret = secret.and_then(|header| header.strip_prefix("Bearer "));

            if let Some(mut denied) =
                denial::of_response(pool.base(), status, said.as_ref(), secret)
            {
                if pool.is_for_keys {
                    denial::advise_key(&mut denied);
                }
                if let Some(token) = token
                    && let Err(error) = token.reload()
                {
                    denied.message += &format!(" ({error})");
                }
                if token.and_then(Token::header) == bearer {
                    return Err(AskError::Problem(denied));
                }
            } else if status == 429
                && said
                    .as_ref()
                    .is_none_or(|said| said.code == ProblemCode::RateLimited)
            {
                let (pause, problem) = rate_limit(said, retry_after);
                if pause >= patience.saturating_sub(start.elapsed()) {
                    return Err(AskError::Problem(problem));
                }
                sleep(pause).await;
            } else if let Some(said) = said.filter(|said| said.code == ProblemCode::ProofWithheld) {
                // Otherwise any member could make a client do without proofs.
                if !self.may_be_scoped() {
                    return Err(malformed(
                        "the member withheld a proof from a client without a narrow token",
                    ));
                }

                let mut withheld = denial::withheld(pool.base(), &said, secret);
                if pool.is_for_keys {
                    denial::advise_key(&mut withheld);
                }
                return Err(AskError::Problem(withheld));
            } else {
                return Ok(Reply::Failure(status, text));
            }
        }
    }
}

/// Returns `request` as the body of a `POST` request.
pub(crate) fn json_body(request: &(impl serde::Serialize + ?Sized)) -> Bytes {
    let body = serde_json::to_vec(request).expect("a request should serialize to JSON");
    body.into()
}

/// Returns the path and query of [`Api::value`].
pub(crate) fn value_path(key: &[u8], is_certified: bool) -> String {
    let key = hex::encode(key);
    format!("/v1/kv/{key}?encoding=hex&certified={is_certified}")
}

/// A response, with its status and body unless the status is 200.
enum Reply {
    Success(Response<Body>),
    Failure(u16, Vec<u8>),
}

/// Returns how long to wait after a 429 response, and its problem. `said` is its JSON error, which
/// is more precise than the `Retry-After` header but which a proxy does not send.
fn rate_limit(said: Option<Problem>, retry_after: Option<HeaderValue>) -> (Duration, Problem) {
    let mut problem = said.unwrap_or_else(|| {
        let message = "the proxy in front of the member limits the rate of requests (HTTP 429)";
        Problem::new(
            429,
            ProblemCode::RateLimited,
            message,
            "send fewer requests",
        )
    });

    let seconds = retry_after.and_then(|header| header.to_str().ok()?.parse().ok());
    let asked = problem.retry_after_ms.map(Duration::from_millis);
    let pause = asked.or(seconds.map(Duration::from_secs));
    let pause = pause.unwrap_or(RATE_PAUSE).max(RATE_PAUSE_MIN);

    problem.status = 429;
    problem.retry_after_ms = Some(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
    (pause, problem)
}

/// The error response to a submission in which every transaction was rejected.
#[derive(serde::Deserialize)]
struct AllRefused {
    transactions: Vec<Refused>,
}

async fn read_body(response: Response<Body>) -> Result<Vec<u8>, AskError> {
    let announced = usize::try_from(response.body().size_hint().lower()).unwrap_or(0);
    let mut body = Vec::with_capacity(announced.min(RESERVED_BYTES_MAX));
    let mut pieces = response.into_body().into_data_stream();

    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| broken(&error))?;
        if body.len() + piece.len() > ANSWER_BYTES_MAX {
            let reason = format!("more than {ANSWER_BYTES_MAX} bytes");
            return Err(AskError::Malformed(reason));
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

pub(crate) fn parse<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, AskError> {
    if status != 200 {
        return Err(problem(status, body));
    }
    serde_json::from_slice(body).map_err(malformed)
}

/// Like [`parse`], but also accepts an answer with the status 404, as for a key that is absent.
pub(super) fn parse_proved<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, AskError> {
    if status == 404
        && let Ok(answer) = serde_json::from_slice(body)
    {
        return Ok(answer);
    }
    parse(status, body)
}

fn problem(status: u16, body: &[u8]) -> AskError {
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => AskError::Problem(Problem { status, ..problem }),
        // The response comes from a reverse proxy that cannot reach the member.
        Err(_) if matches!(status, 502..=504) => AskError::Broken(format!(
            "the proxy in front of the member responded with {status}"
        )),
        Err(_) => AskError::Malformed(format!("status {status} without a JSON error")),
    }
}
