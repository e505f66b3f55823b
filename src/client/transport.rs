//! Typed calls to one member's HTTP API, and the [`Transport`] trait through which a client uses
//! them.
//!
//! The routes are described in `src/api/openapi.json`. Every response except an event stream is
//! limited in size and time. Nothing here retries a request or verifies a proof.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{
    Answers, Block, Checkpoints, Clocks, Faults, Membership, Problem, ProvedAnswers, Refused,
    Settled, Snapshot, Standing, StateProofs, Status, Transaction,
};
use consortium_api::{DetailedBlock, EventFilter, PROOFS_KEYS_MAX, Records, Value, Views, Wait};
use consortium_api::{EventProof, RECEIPTS_MAX};
use consortium_blocks::{Chance, time};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::PublicKey;
use consortium_membership::Liveness;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::ClientError;
use super::connect::{Line, broken};
use super::events::EventStream;
use super::roots::Roots;

/// The maximum size of a response. It is large enough for one JSON page of the largest possible
/// block.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The maximum length of a path with its query. nginx and Apache accept request lines of 8 KiB.
const PATH_BYTES_MAX: usize = 7_000;

/// The reason why a request to a member failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The connection could not be opened, or it broke.
    #[error("{0}")]
    Broken(String),
    /// The member did not respond in time.
    #[error("no answer in time")]
    Silent,
    /// The member responded with an error.
    #[error("{0}")]
    Problem(#[source] Problem),
    /// The response cannot be parsed, or it failed verification.
    #[error("invalid response: {0}")]
    Malformed(String),
}

/// The future of one member's response.
pub type Asked<'a, T> = Pin<Box<dyn Future<Output = Result<T, AskError>> + Send + 'a>>;

/// The way in which a [`Client`](super::Client) reaches the members, which are numbered from 0.
///
/// [`Doors`] implements it over HTTP. A custom transport needs only the required methods to submit
/// transactions. The provided methods report that the feature is unsupported.
pub trait Transport: Send + Sync + 'static {
    /// Returns the number of members that can be reached.
    fn members_count(&self) -> usize;

    /// Sends the signed transactions in `group` to one member. The member responds when the
    /// transactions have reached the stage given by `wait`, or when `limit` has passed.
    fn submit(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, Answers>;

    /// Like [`Transport::submit`], but includes the Merkle proof of the results if the member
    /// provides one.
    fn submit_proved(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, ProvedAnswers> {
        let asked = self.submit(member, group, wait, limit);
        Box::pin(async move { asked.await.map(ProvedAnswers::from) })
    }

    /// Looks up a transaction by its client and sequence, with its offline proof.
    ///
    /// If a transport does not implement this method, the client accepts a result without a proof
    /// only when f + 1 members report it.
    fn transaction(
        &self,
        _member: usize,
        _name: (PublicKey, u64),
        _limit: Duration,
    ) -> Asked<'_, Transaction> {
        let reason = "this transport does not support looking up transactions";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// Reads `key` from one member, with a proof if `is_certified` is set.
    ///
    /// The default implementation returns an error. Override it to support
    /// [`Client::get`](super::Client::get).
    fn value<'a>(
        &'a self,
        _member: usize,
        _key: &'a [u8],
        _is_certified: bool,
        _limit: Duration,
    ) -> Asked<'a, Value> {
        let reason = "this transport does not support reading values";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// Requests proofs of several keys in one state. The response may cover only a prefix of
    /// `keys`.
    ///
    /// The default implementation returns an error, and the client then reads each key separately.
    fn proofs<'a>(
        &'a self,
        _member: usize,
        _keys: &'a [Bytes],
        _limit: Duration,
    ) -> Asked<'a, StateProofs> {
        let reason = "this transport does not support reading several keys";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// Sends a query of the `records` application, given as the path of a `GET` request.
    ///
    /// The default implementation returns an error. Override it to support
    /// [`Client::query`](super::Client::query).
    fn records<'a>(
        &'a self,
        _member: usize,
        _path: &'a str,
        _limit: Duration,
    ) -> Asked<'a, Records> {
        let reason = "this transport does not support queries of records";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// Returns the members' HTTP APIs. The client needs them to read and write erasable
    /// (forgettable) values, so an empty list disables that feature.
    fn doors(&self) -> &[Api] {
        &[]
    }

    /// Returns the members that one member's failure detector considers suspect, dead or departed.
    /// The default returns none.
    fn suspects(&self, _member: usize) -> Asked<'_, Vec<MemberId>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns the status of one member, which includes its height.
    fn status(&self, member: usize) -> Asked<'_, Status>;

    /// Returns one page of the history of committees, starting at the view (epoch) `from`.
    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views>;
}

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
    line: Line,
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
        Self::over(base, Roots::system)
    }

    /// Like [`Api::new`], but verifies an `https` address with `roots`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Malformed`] if `base` is not a valid HTTP or HTTPS URL.
    pub fn trusting(base: &str, roots: &Roots) -> Result<Self, ClientError> {
        Self::over(base, || roots.clone())
    }

    fn over(base: &str, roots: impl FnOnce() -> Roots) -> Result<Self, ClientError> {
        let line = Line::new(base, roots).map_err(|reason| ClientError::Malformed {
            place: consortium_util::without_secrets(base),
            reason,
        })?;
        Ok(Self { line })
    }

    /// Returns the URL without any user name and password.
    pub fn base(&self) -> &str {
        self.line.base()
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
        match read(status, &body) {
            Ok(served) => Ok(Standing::Serving(Box::new(served))),
            Err(error) => match read(status, &body) {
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
    pub async fn signers(&self, limit: Duration) -> Result<consortium_api::Signers, AskError> {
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
    /// (`GET /v1/blocks/{height}`).
    pub async fn block(&self, height: u64, first: u32, limit: Duration) -> Result<Block, AskError> {
        self.get(&format!("/v1/blocks/{height}?first={first}"), limit)
            .await
    }

    /// Like [`Api::block`], but includes the time and the signers' names. Members of earlier
    /// releases send no names.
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

    /// Looks up a transaction, with its offline proof if `with_proof` is set
    /// (`GET /v1/transactions/{client}/{sequence}`).
    pub async fn transaction(
        &self,
        (client, sequence): (&PublicKey, u64),
        with_proof: bool,
        limit: Duration,
    ) -> Result<Transaction, AskError> {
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
        read(status, &body)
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

    /// Sends a query of the `records` application.
    pub(super) async fn records(&self, path: &str, limit: Duration) -> Result<Records, AskError> {
        self.get(path, limit).await
    }

    /// Returns the member's metrics in the OpenMetrics text format (`GET /metrics`).
    pub async fn metrics(&self, limit: Duration) -> Result<String, AskError> {
        let (status, body) = self.fetch("/metrics", limit).await?;
        if status != 200 {
            return Err(AskError::Malformed(format!("status {status}")));
        }
        String::from_utf8(body).map_err(|error| AskError::Malformed(error.to_string()))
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
        let response = self.line.get(&path).await?;
        let status = response.status().as_u16();
        if status != 200 {
            return Err(problem(status, &bounded(response).await?));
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
    /// (`POST /v1/transactions`).
    pub async fn submit(
        &self,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Result<Answers, AskError> {
        let answers = self.submit_proved(group, wait, limit).await;
        answers.map(Answers::from)
    }

    /// Like [`Api::submit`], but includes the Merkle proof of the results if the member provides
    /// one.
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
        let sent = async {
            let response = self.line.post(&path, group).await?;
            Ok((response.status().as_u16(), bounded(response).await?))
        };
        let (status, body) = within(limit + Duration::from_millis(500), sent).await?;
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
        read(status, &body)
    }

    /// Sends a `POST` request, and discards the body of a successful response.
    pub(super) async fn post(
        &self,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(), AskError> {
        acknowledged(limit, self.line.post(path, body)).await
    }

    /// Sends a `PUT` request, and discards the body of a successful response.
    pub(super) async fn put(
        &self,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(), AskError> {
        acknowledged(limit, self.line.put(path, body)).await
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<T, AskError> {
        let (status, body) = self.fetch(path, limit).await?;
        read(status, &body)
    }

    async fn fetch(&self, path: &str, limit: Duration) -> Result<(u16, Vec<u8>), AskError> {
        let asked = async {
            let response = self.line.get(path).await?;
            Ok((response.status().as_u16(), bounded(response).await?))
        };
        within(limit, asked).await
    }
}

/// Awaits `answer`, and fails with [`AskError::Silent`] if it takes longer than `limit`.
async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, AskError>>,
) -> Result<T, AskError> {
    timeout(limit, answer)
        .await
        .unwrap_or(Err(AskError::Silent))
}

/// The error response to a submission in which every transaction was rejected.
#[derive(serde::Deserialize)]
struct AllRefused {
    transactions: Vec<Refused>,
}

/// Checks that `request` gets a successful JSON response within `limit`.
async fn acknowledged(
    limit: Duration,
    request: impl Future<Output = Result<Response<Incoming>, AskError>>,
) -> Result<(), AskError> {
    let sent = async {
        let response = request.await?;
        Ok((response.status().as_u16(), bounded(response).await?))
    };
    let (status, body) = within(limit, sent).await?;
    read(status, &body).map(|serde::de::IgnoredAny| ())
}

async fn bounded(response: Response<Incoming>) -> Result<Vec<u8>, AskError> {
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

fn read<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, AskError> {
    if status != 200 {
        return Err(problem(status, body));
    }
    serde_json::from_slice(body).map_err(|error| AskError::Malformed(error.to_string()))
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

/// The HTTP [`Transport`], which is a list of the members' APIs.
#[derive(Clone, Debug)]
pub struct Doors(pub Vec<Api>);

impl Transport for Doors {
    fn members_count(&self) -> usize {
        self.0.len()
    }

    fn doors(&self) -> &[Api] {
        &self.0
    }

    fn submit(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, Answers> {
        Box::pin(self.0[member].submit(group, wait, limit))
    }

    fn submit_proved(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, ProvedAnswers> {
        Box::pin(self.0[member].submit_proved(group, wait, limit))
    }

    fn transaction(
        &self,
        member: usize,
        (client, sequence): (PublicKey, u64),
        limit: Duration,
    ) -> Asked<'_, Transaction> {
        let api = &self.0[member];
        Box::pin(async move { api.transaction((&client, sequence), true, limit).await })
    }

    fn value<'a>(
        &'a self,
        member: usize,
        key: &'a [u8],
        is_certified: bool,
        limit: Duration,
    ) -> Asked<'a, Value> {
        Box::pin(self.0[member].value(key, is_certified, limit))
    }

    fn proofs<'a>(
        &'a self,
        member: usize,
        keys: &'a [Bytes],
        limit: Duration,
    ) -> Asked<'a, StateProofs> {
        Box::pin(self.0[member].proofs(keys, limit))
    }

    fn records<'a>(&'a self, member: usize, path: &'a str, limit: Duration) -> Asked<'a, Records> {
        Box::pin(self.0[member].records(path, limit))
    }

    fn suspects(&self, member: usize) -> Asked<'_, Vec<MemberId>> {
        Box::pin(async move {
            let gone = [Liveness::Suspect, Liveness::Dead, Liveness::Left].map(Liveness::name);
            let members = self.0[member]
                .overlay(Duration::from_secs(2))
                .await?
                .members;
            let members = members.iter().filter(|it| gone.contains(&&*it.state));
            Ok(members.map(|it| it.id).collect())
        })
    }

    fn status(&self, member: usize) -> Asked<'_, Status> {
        Box::pin(self.0[member].status(Duration::from_secs(2)))
    }

    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views> {
        Box::pin(self.0[member].views(from, Duration::from_secs(10)))
    }
}
