//! One member's HTTP API, as a client calls it.
//!
//! Source: `src/api/openapi.json`. In: requests. Out: the shapes of `api`, or why there are none.
//! Holds: every answer has a bound in bytes and time.
//! Elsewhere: which member is asked (`member_order`), whether an answer holds (`rules`).

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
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
use crate::api::{
    Answers, Block, Checkpoints, Clocks, Faults, Membership, Problem, ProvedAnswers, Refused,
    Settled, Snapshot, Standing, StateProofs, Status, Transaction,
};
use crate::api::{DetailedBlock, EventFilter, PROOFS_KEYS_MAX, Records, Value, Views, Wait};
use crate::api::{EventProof, RECEIPTS_MAX};
use crate::blocks::{Chance, time};
use crate::committee::{Height, MemberId, ViewId};
use crate::crypto::PublicKey;
use crate::membership::Liveness;

/// Bytes of one answer, at most: a page of the largest block as JSON.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Bytes of a path with its query, at most: nginx and Apache take request lines of 8 KiB.
const PATH_BYTES_MAX: usize = 7_000;

/// Why one member gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// No connection to the member, or it broke.
    #[error("{0}")]
    Broken(String),
    /// Nothing within the time.
    #[error("no answer in time")]
    Silent,
    /// The member says no.
    #[error("{0}")]
    Problem(#[source] Problem),
    /// The answer cannot be read.
    #[error("unreadable answer: {0}")]
    Malformed(String),
}

/// The future of one member's answer.
pub type Asked<'a, T> = Pin<Box<dyn Future<Output = Result<T, AskError>> + Send + 'a>>;

/// How signed groups reach members.
pub trait Transport: Send + Sync + 'static {
    /// How many members can be asked.
    fn members_count(&self) -> usize;

    /// Hands `group` to one member, which answers when it is as far as `wait` or `limit` is over.
    fn submit(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, Answers>;

    /// As [`Transport::submit`], with what binds the results to the certificate where the member
    /// gives it.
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

    /// What one member knows of the transaction that client and sequence name, with its offline
    /// proof. A transport that cannot ask says so, and then f + 1 members have to say the same.
    fn transaction(
        &self,
        _member: usize,
        _name: (PublicKey, u64),
        _limit: Duration,
    ) -> Asked<'_, Transaction> {
        let reason = "this transport does not ask for transactions";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// What one member holds under `key`, with its proof where `is_certified` asks for it. A
    /// transport that cannot ask says so, and then [`Client::get`](super::Client::get) reads
    /// nothing.
    fn value<'a>(
        &'a self,
        _member: usize,
        _key: &'a [u8],
        _is_certified: bool,
        _limit: Duration,
    ) -> Asked<'a, Value> {
        let reason = "this transport does not ask for values";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// Proofs of the first of `keys` in one state of one member. A transport that cannot ask says
    /// so, and then each key is read by itself.
    fn proofs<'a>(
        &'a self,
        _member: usize,
        _keys: &'a [Bytes],
        _limit: Duration,
    ) -> Asked<'a, StateProofs> {
        let reason = "this transport does not ask for several keys";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// What one member answers to `GET path`, a read of `records`. A transport that cannot ask
    /// says so, and then [`Client::query`](super::Client::query) reads nothing.
    fn records<'a>(
        &'a self,
        _member: usize,
        _path: &'a str,
        _limit: Duration,
    ) -> Asked<'a, Records> {
        let reason = "this transport does not ask for records";
        Box::pin(std::future::ready(Err(AskError::Malformed(reason.into()))))
    }

    /// The members' doors, through which forgettable values go. A transport that has none carries
    /// no such values.
    fn doors(&self) -> &[Api] {
        &[]
    }

    /// Whom the overlay of one member takes for gone. A transport that cannot ask names nobody.
    fn suspects(&self, _member: usize) -> Asked<'_, Vec<MemberId>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The present height and the number of executed transactions, as one member says.
    fn status(&self, member: usize) -> Asked<'_, Status>;

    /// A page of the view chain from view `from` on, as one member keeps it.
    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views>;
}

/// What a member says of the machine that it runs on; a member of an earlier release says nothing.
#[derive(Clone, Debug, Default, serde::Deserialize)]
pub(crate) struct Surroundings {
    pub(crate) clocks: Option<Clocks>,
    pub(crate) chance: Option<Chance>,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

/// One member's door.
#[derive(Clone, Debug)]
pub struct Api {
    line: Line,
}

impl Api {
    /// The door at `base`, such as `http://127.0.0.1:7200`, or `https://ledger.example/consortium`
    /// where a proxy stands before it whose certificate the system trusts.
    ///
    /// Errors: [`ClientError::Malformed`] where it is no address.
    pub fn new(base: &str) -> Result<Self, ClientError> {
        Self::over(base, Roots::system)
    }

    /// As [`Api::new`], and `roots` vouch for an address of `https`.
    ///
    /// Errors: [`ClientError::Malformed`] where it is no address.
    pub fn trusting(base: &str, roots: &Roots) -> Result<Self, ClientError> {
        Self::over(base, || roots.clone())
    }

    fn over(base: &str, roots: impl FnOnce() -> Roots) -> Result<Self, ClientError> {
        let line = Line::new(base, roots).map_err(|reason| ClientError::Malformed {
            place: crate::storage::without_secrets(base),
            reason,
        })?;
        Ok(Self { line })
    }

    /// Its address, without a password that may stand in it.
    pub fn base(&self) -> &str {
        self.line.base()
    }

    /// `GET /v1/status` of a member that serves; one that starts says so as a problem, as it does
    /// to everything else.
    pub async fn status(&self, limit: Duration) -> Result<Status, AskError> {
        match self.standing(limit).await? {
            Standing::Serving(status) => Ok(*status),
            Standing::Starting(starting) => {
                let problem = Problem::bootstrapping(&starting.bootstrap);
                Err(AskError::Problem(problem))
            }
        }
    }

    /// `GET /v1/status`: the member, or how far its start is.
    pub async fn standing(&self, limit: Duration) -> Result<Standing, AskError> {
        let (status, body) = self.fetch("/v1/status", limit).await?;
        match read(status, &body) {
            Ok(served) => Ok(Standing::Serving(Box::new(served))),
            Err(error) => match read(status, &body) {
                Ok(starting) => Ok(Standing::Starting(Box::new(starting))),
                // What it says is about the form of one that serves.
                Err(_) => Err(error),
            },
        }
    }

    /// How far clocks are apart, of `GET /v1/status`; none where the member does not tell.
    pub async fn clocks(&self, limit: Duration) -> Result<Option<Clocks>, AskError> {
        Ok(self.surroundings(limit).await?.clocks)
    }

    /// What is to be mended at the member whether it takes part or not, of `GET /v1/status`.
    pub async fn warnings(&self, limit: Duration) -> Result<Vec<String>, AskError> {
        Ok(self.surroundings(limit).await?.warnings)
    }

    /// The chance that the member names in its answers, where finality is probabilistic.
    pub async fn chance(&self, limit: Duration) -> Result<Option<Chance>, AskError> {
        Ok(self.surroundings(limit).await?.chance)
    }

    /// What `GET /v1/status` says beside [`Status`].
    pub(crate) async fn surroundings(&self, limit: Duration) -> Result<Surroundings, AskError> {
        self.get("/v1/status", limit).await
    }

    /// `GET /v1/membership`, with the audit trail where `history` asks for it.
    pub async fn membership(&self, history: bool, limit: Duration) -> Result<Membership, AskError> {
        let path = format!("/v1/membership?history={history}");
        self.get(&path, limit).await
    }

    /// `GET /v1/signers`.
    pub async fn signers(&self, limit: Duration) -> Result<crate::api::Signers, AskError> {
        self.get("/v1/signers", limit).await
    }

    /// `GET /v1/views`, from view `from` on.
    pub async fn views(&self, from: ViewId, limit: Duration) -> Result<Views, AskError> {
        self.get(&format!("/v1/views?from={from}"), limit).await
    }

    /// `GET /v1/faults`, from place `first` on.
    pub async fn faults(&self, first: u32, limit: Duration) -> Result<Faults, AskError> {
        self.get(&format!("/v1/faults?first={first}"), limit).await
    }

    /// `GET /v1/checkpoints`.
    pub async fn checkpoints(&self, limit: Duration) -> Result<Checkpoints, AskError> {
        self.get("/v1/checkpoints", limit).await
    }

    /// `GET /v1/checkpoints/{height}`, segments from `first` on.
    pub async fn checkpoint(
        &self,
        height: Height,
        first: u32,
        limit: Duration,
    ) -> Result<Snapshot, AskError> {
        let path = format!("/v1/checkpoints/{height}?first={first}");
        self.get(&path, limit).await
    }

    /// `GET /v1/blocks/{height}`, transactions from `first` on.
    pub async fn block(&self, height: u64, first: u32, limit: Duration) -> Result<Block, AskError> {
        self.get(&format!("/v1/blocks/{height}?first={first}"), limit)
            .await
    }

    /// As [`Api::block`], with its time and the signers' names; a member of an earlier release
    /// gives no names.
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

    /// `GET /v1/transactions/{client}/{sequence}`.
    pub async fn transaction(
        &self,
        (client, sequence): (&PublicKey, u64),
        with_proof: bool,
        limit: Duration,
    ) -> Result<Transaction, AskError> {
        let path = format!("/v1/transactions/{client}/{sequence}?proof={with_proof}");
        self.get(&path, limit).await
    }

    /// `GET /v1/kv/{key}`; an absent key is an answer.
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

    /// `GET /v1/proofs` with as many of `keys` as an address carries through a proxy.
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

    /// Requests `GET /v1/receipts` for as many of the ascending `sequences` as fit in one request.
    /// The proof is not verified.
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

    /// `GET path`, a read of `records`.
    pub(super) async fn records(&self, path: &str, limit: Duration) -> Result<Records, AskError> {
        self.get(path, limit).await
    }

    /// `GET /metrics`.
    pub async fn metrics(&self, limit: Duration) -> Result<String, AskError> {
        let (status, body) = self.fetch("/metrics", limit).await?;
        if status != 200 {
            return Err(AskError::Malformed(format!("status {status}")));
        }
        String::from_utf8(body).map_err(|error| AskError::Malformed(error.to_string()))
    }

    /// `GET /readyz`: whether the member is ready.
    pub async fn is_ready(&self, limit: Duration) -> bool {
        matches!(self.fetch("/readyz", limit).await, Ok((200, _)))
    }

    /// `GET /v1/events`, from `from` on.
    pub async fn events(&self, from: u64) -> Result<EventStream, AskError> {
        self.chosen_events(from, &EventFilter::default()).await
    }

    /// `GET /v1/events`, those from `from` on that `filter` takes.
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
        Ok(match filter.takes_all() {
            true => stream,
            false => stream.filtered(),
        })
    }

    /// `POST /v1/transactions` with a signed group.
    pub async fn submit(
        &self,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Result<Answers, AskError> {
        let answers = self.submit_proved(group, wait, limit).await;
        answers.map(Answers::from)
    }

    /// As [`Api::submit`], with what binds the results to the certificate where the member gives
    /// it.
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

    /// `POST` of bytes to `path`.
    pub(super) async fn post(
        &self,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<(), AskError> {
        acknowledged(limit, self.line.post(path, body)).await
    }

    /// `PUT` of bytes to `path`.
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

/// The answer, unless it takes longer than `limit`.
async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, AskError>>,
) -> Result<T, AskError> {
    timeout(limit, answer)
        .await
        .unwrap_or(Err(AskError::Silent))
}

/// A group of which nothing executes.
#[derive(serde::Deserialize)]
struct AllRefused {
    transactions: Vec<Refused>,
}

/// Whether a request is answered with success within `limit`, whatever the answer holds.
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
        // A proxy stands before the member and does not reach it.
        Err(_) if matches!(status, 502..=504) => {
            AskError::Broken(format!("the proxy before it answers {status}"))
        }
        Err(_) if status == 401 => AskError::Problem(Problem::new(
            status,
            "proxy_unauthorized",
            "the proxy in front of the member requires a valid user name and password (HTTP 401)",
            "give them in the address, as in https://NAME:PASSWORD@HOST",
        )),
        Err(_) => AskError::Malformed(format!("status {status} without the usual JSON")),
    }
}

/// The doors of several members.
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
