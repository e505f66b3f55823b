//! Typed calls to one member's HTTP API.
//!
//! The routes are described in `src/api/openapi.json`. Every response except an event stream is
//! limited in size and time. Nothing here retries a request or verifies a proof.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{
    Checkpoints, Clocks, DetailedBlock, EventFilter, EventProof, Faults, Membership, OverlayStatus,
    PROOFS_KEYS_MAX, Problem, ProvedAnswers, RECEIPTS_MAX, Refused, Settled, Signers, Snapshot,
    Standing, StateProofs, Status, Transaction, UserEventOrder, UserEvents, Value, Views, Wait,
};
use consortium_blocks::{Chance, time};
use consortium_committee::{Height, ViewId};
use consortium_crypto::PublicKey;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Method, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::timeout;

use super::connect::{ConnectionPool, broken};
use super::error::malformed;
use super::{AskError, ClientError, EventStream, Roots};

/// The maximum size of a response. It is large enough for one JSON page of the largest possible
/// block.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The maximum length of a path with its query. nginx and Apache accept request lines of 8 KiB.
const PATH_BYTES_MAX: usize = 7_000;
/// The extra time that a submission waits, so that the member's own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(500);

/// The status fields that are not in [`Status`]. Members of earlier releases omit them.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[doc(hidden)]
pub struct Surroundings {
    pub clocks: Option<Clocks>,
    pub chance: Option<Chance>,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// A client for one member's HTTP API.
///
/// Each method sends a single request, with `limit` as its timeout, and does not verify the
/// response. Use [`Members`](super::Members) or [`Client`](super::Client) for failover and
/// verification. Clones share a connection pool.
#[derive(Clone, Debug)]
pub struct Api {
    pool: ConnectionPool,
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
        Self::with_roots(base, Roots::system)
    }

    /// Like [`Api::new`], but verifies an `https` address with `roots`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Malformed`] if `base` is not a valid HTTP or HTTPS URL.
    pub fn trusting(base: &str, roots: &Roots) -> Result<Self, ClientError> {
        Self::with_roots(base, || roots.clone())
    }

    fn with_roots(base: &str, roots: impl FnOnce() -> Roots) -> Result<Self, ClientError> {
        let pool = ConnectionPool::new(base, roots).map_err(|reason| ClientError::Malformed {
            place: consortium_util::without_secrets(base),
            reason,
        })?;
        Ok(Self { pool })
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

    /// Returns the clock skew from `GET /v1/status`, if the member reports it.
    pub async fn clocks(&self, limit: Duration) -> Result<Option<Clocks>, AskError> {
        Ok(self.surroundings(limit).await?.clocks)
    }

    /// Returns the problems that the member's operator should fix, from `GET /v1/status`.
    pub async fn warnings(&self, limit: Duration) -> Result<Vec<String>, AskError> {
        Ok(self.surroundings(limit).await?.warnings)
    }

    /// Returns the error probability that the member reports, if the ledger's finality is
    /// probabilistic.
    pub async fn chance(&self, limit: Duration) -> Result<Option<Chance>, AskError> {
        Ok(self.surroundings(limit).await?.chance)
    }

    /// Returns the fields of `GET /v1/status` that are not in [`Status`].
    #[doc(hidden)]
    pub async fn surroundings(&self, limit: Duration) -> Result<Surroundings, AskError> {
        self.get("/v1/status", limit).await
    }

    /// Returns the membership list, with the audit trail if `history` is set
    /// (`GET /v1/membership`).
    pub async fn membership(&self, history: bool, limit: Duration) -> Result<Membership, AskError> {
        let path = format!("/v1/membership?history={history}");
        self.get(&path, limit).await
    }

    /// Returns the public keys of the named members and clients (`GET /v1/signers`).
    pub async fn signers(&self, limit: Duration) -> Result<Signers, AskError> {
        self.get("/v1/signers", limit).await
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
    /// (`GET /v1/blocks/{height}`). Members of earlier releases omit the signers' names.
    pub async fn detailed_block(
        &self,
        height: u64,
        first: u32,
        limit: Duration,
    ) -> Result<DetailedBlock, AskError> {
        let path = format!("/v1/blocks/{height}?first={first}");
        let mut block: DetailedBlock = self.get(&path, limit).await?;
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
        self.get(&path, limit).await
    }

    /// Reads `key`, with a proof if `is_certified` is set (`GET /v1/kv/{key}`). A key that does not
    /// exist is not an error.
    pub async fn value(
        &self,
        key: &[u8],
        is_certified: bool,
        limit: Duration,
    ) -> Result<Value, AskError> {
        let key = hex::encode(key);
        let path = format!("/v1/kv/{key}?encoding=hex&certified={is_certified}");
        let (status, body) = self.fetch(&path, limit).await?;
        if status == 404
            && let Ok(value) = serde_json::from_slice::<Value>(&body)
        {
            return Ok(value);
        }
        parse(status, &body)
    }

    /// Requests proofs for `keys` (`GET /v1/proofs`). Proxies limit the length of a URL, so the
    /// request includes only as many keys from the start of the list as fit.
    pub async fn proofs(&self, keys: &[Bytes], limit: Duration) -> Result<StateProofs, AskError> {
        let mut path = String::from("/v1/proofs?keys=");
        for (index, key) in keys.iter().take(PROOFS_KEYS_MAX).enumerate() {
            if index > 0 && path.len() + 2 * key.len() > PATH_BYTES_MAX {
                break;
            }
            path.extend((index > 0).then_some(','));
            path.push_str(&const_hex::encode(key));
        }
        self.get(&path, limit).await
    }

    /// Requests a proof for the events with the given ascending sequence numbers
    /// (`GET /v1/receipts`). The request includes only as many of them as fit. The proof is not
    /// verified.
    pub(super) async fn event_proof(
        &self,
        sequences: &[u64],
        limit: Duration,
    ) -> Result<EventProof, AskError> {
        let mut path = String::from("/v1/receipts?sequences=");
        let sequences = &sequences[..sequences.len().min(RECEIPTS_MAX)];
        for run in sequences.chunk_by(|a, b| a.checked_add(1) == Some(*b)) {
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
        let response = self.pool.send(&Method::GET, &path, Bytes::new()).await?;
        let status = response.status().as_u16();
        if status != 200 {
            return Err(problem(status, &read_body(response).await?));
        }
        let pieces = response.into_body().into_data_stream();
        let pieces = pieces.map(|piece| piece.map_err(|error| broken(&error)));
        let stream = EventStream::new(from, pieces.boxed());
        Ok(if filter.takes_all() {
            stream
        } else {
            stream.filtered()
        })
    }

    /// Submits an encoded group of signed transactions, and waits for the stage `wait`
    /// (`POST /v1/transactions`). The results come with a Merkle proof if the member provides one.
    pub async fn submit_proved(
        &self,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Result<ProvedAnswers, AskError> {
        let wait = match wait {
            Wait::Ordered => "ordered",
            Wait::Executed => "executed",
            Wait::Durable => "durable",
        };
        let ms = limit.as_millis().clamp(1, 120_000);
        let path = format!("/v1/transactions?wait={wait}&timeout_ms={ms}");
        let (status, body) = self
            .exchange(Method::POST, &path, group, limit + GRACE)
            .await?;
        if status != 200
            && let Ok(all) = serde_json::from_slice::<AllRefused>(&body)
        {
            let transactions = all.transactions.into_iter().map(Settled::Refused);
            return Ok(ProvedAnswers {
                certificate: None,
                transactions: transactions.collect(),
                proof: None,
            });
        }
        parse(status, &body)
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
        let body = serde_json::to_vec(order).expect("a user event should serialize to JSON");
        self.upload(Method::POST, "/v1/overlay/events", body.into(), limit)
            .await
    }

    /// Sends `body`, checks that the response is successful JSON, and discards it.
    pub(super) async fn upload(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(), AskError> {
        let (status, body) = self.exchange(method, path, body, limit).await?;
        parse(status, &body).map(|IgnoredAny| ())
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<T, AskError> {
        let (status, body) = self.fetch(path, limit).await?;
        parse(status, &body)
    }

    async fn fetch(&self, path: &str, limit: Duration) -> Result<(u16, Vec<u8>), AskError> {
        self.exchange(Method::GET, path, Bytes::new(), limit).await
    }

    /// Sends one request, and returns the status and the body of its response.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(u16, Vec<u8>), AskError> {
        let exchange = async {
            let response = self.pool.send(&method, path, body).await?;
            Ok((response.status().as_u16(), read_body(response).await?))
        };
        timeout(limit, exchange)
            .await
            .map_err(|_| AskError::Silent)?
    }
}

/// The error response to a submission in which every transaction was rejected.
#[derive(serde::Deserialize)]
struct AllRefused {
    transactions: Vec<Refused>,
}

async fn read_body(response: Response<Incoming>) -> Result<Vec<u8>, AskError> {
    let mut pieces = response.into_body().into_data_stream();
    let mut body = Vec::new();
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

fn parse<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, AskError> {
    if status != 200 {
        return Err(problem(status, body));
    }
    serde_json::from_slice(body).map_err(malformed)
}

fn problem(status: u16, body: &[u8]) -> AskError {
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => AskError::Problem(Problem { status, ..problem }),
        // The response comes from a reverse proxy that cannot reach the member.
        Err(_) if matches!(status, 502..=504) => AskError::Broken(format!(
            "the proxy in front of the member responded with {status}"
        )),
        Err(_) if status == 401 => AskError::Problem(Problem::new(
            status,
            "proxy_unauthorized",
            "the proxy in front of the member requires a valid user name and password (HTTP 401)",
            "give them in the address, as in https://NAME:PASSWORD@HOST",
        )),
        Err(_) => AskError::Malformed(format!("status {status} without a JSON error")),
    }
}
