//! A client of the ledger: signs, groups, sends, and believes only what holds.
//!
//! In: operations and a wait level. Out: results with their promise.
//! Holds: what waits while a request is under way goes together under one signature; the same
//! signed bytes are sent again, to any member, so nothing executes twice.
//! Elsewhere: one member's HTTP API (`transport`), what is believed (`rules`), verbs (`cli`).

mod backoff;
mod block_pace;
mod certified;
mod checked;
mod connect;
mod error;
pub(crate) mod event_check;
mod event_verifier;
mod events;
mod forgettable;
pub(crate) mod freshness;
mod hedge;
mod keystore;
mod ledger_height;
mod liveness;
mod member_order;
mod members;
mod missing_proofs;
mod overlay;
mod prove;
mod records;
mod result_quorum;
mod roots;
mod route;
mod rules;
mod salting;
mod session;
mod tail;
mod transport;
mod views;
mod witnesses;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

pub use self::backoff::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use self::block_pace::BlockPace;
pub use self::certified::CertifiedValue;
pub use self::error::ClientError;
pub use self::events::EventStream;
pub use self::forgettable::Forgettable;
pub(crate) use self::freshness::Proved;
use self::hedge::Hedge;
pub use self::keystore::{ID_BYTES_MAX, IDS_MAX, Kept, Keystore, sequence_of};
pub use self::members::Members;
pub use self::records::Page;
use self::result_quorum::ResultQuorum;
pub use self::roots::Roots;
use self::route::{Known, Parcel, route};
pub use self::rules::{Rules, Shown, check_proof};
pub(crate) use self::salting::needs_salt;
use self::session::{Job, Session};
pub use self::tail::Tail;
#[cfg(feature = "postgres")]
pub(crate) use self::tail::{OTHER_LEDGER_CODE, other_ledger};
pub(crate) use self::transport::Surroundings;
pub use self::transport::{Api, AskError, Asked, Doors, Transport};
pub use self::views::walk_views;
use crate::api::{Submitted, Wait};
use crate::blocks::{Bounds, Parameters, SignedGroup, Transaction, codec};
use crate::committee::Height;
use crate::crypto::{Digest, PublicKey, SecretKey};
pub use crate::renamed::client::*;

/// Blocks from now after which a transaction does not execute any more, unless asked otherwise; a
/// client that has seen how fast the chain grows takes as many as a minute has, if those are fewer.
pub const EXPIRY_BLOCKS: u64 = 5_000;
/// Submissions that may wait in one client; further ones wait to be taken in.
pub const QUEUE_MAX: usize = 16_384;
/// How old the known height may be before a member is asked again.
const HEIGHT_AGE: Duration = Duration::from_secs(2);

/// What is settled when a client is made.
#[derive(Clone, Debug)]
pub struct Options {
    /// Transactions under one signature, at most.
    pub group_transactions_max: usize,
    /// Groups under way at once.
    pub groups_under_way_max: usize,
    /// Until a submission is given up.
    pub limit: Duration,
    /// Blocks until expiry.
    pub expiry_blocks: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group_transactions_max: crate::blocks::GROUP_TRANSACTIONS_MAX,
            groups_under_way_max: 1,
            limit: Duration::from_secs(30),
            expiry_blocks: EXPIRY_BLOCKS,
        }
    }
}

/// What all handles of a client and its session share.
pub(crate) struct Shared {
    transport: Arc<dyn Transport>,
    rules: Rules,
    secret: SecretKey,
    known: Known,
    /// Asks members for what the ledger holds.
    hedge: Hedge,
    /// A permit for each forgettable value that is on its way to members.
    deliveries: Semaphore,
    bounds: Bounds,
    options: Options,
    height: AtomicU64,
    height_at: std::sync::Mutex<Option<Instant>>,
    /// By which transactions expire; none where another number of blocks was asked for.
    pace: Option<std::sync::Mutex<BlockPace>>,
}

/// A client with one key. Clones share one session.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    queue: mpsc::Sender<Job>,
}

impl Client {
    /// A client that signs with `secret` for the ledger of `rules`, and starts its session.
    ///
    /// `parameters` are those of the genesis document; must be called inside a tokio runtime.
    pub fn new(
        transport: Arc<dyn Transport>,
        rules: Rules,
        parameters: &Parameters,
        secret: SecretKey,
        mut options: Options,
    ) -> Self {
        let pace = (options.expiry_blocks == EXPIRY_BLOCKS).then(Default::default);
        // A tenth is left: the member that admits may be behind the one that told the height.
        let ahead_max = u64::from(parameters.expiry_blocks_max);
        options.expiry_blocks = options.expiry_blocks.min(ahead_max - ahead_max / 10).max(1);
        // Clients begin at different members, each at the one that its key falls on.
        let [a, b, c, d, e, f, g, h, ..] = *secret.public().as_bytes();
        let seed = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let known = Known::new(Arc::clone(&transport), seed);
        let hedge = Hedge::new(transport.members_count());
        let shared = Arc::new(Shared {
            transport,
            rules,
            secret,
            known,
            hedge,
            deliveries: Semaphore::new(forgettable::DELIVERIES_MAX),
            bounds: parameters.bounds(),
            options,
            height: AtomicU64::new(0),
            height_at: std::sync::Mutex::new(None),
            pace,
        });
        let (queue, jobs) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(Session::new(Arc::clone(&shared), jobs).run());
        Self { shared, queue }
    }

    /// Its public key, which is its name on the ledger.
    pub fn public(&self) -> PublicKey {
        self.shared.secret.public()
    }

    /// Submits `operation` and waits for `wait`; what waits at the same time goes together.
    ///
    /// Errors: [`ClientError`].
    pub async fn submit(&self, operation: Bytes, wait: Wait) -> Result<Submitted, ClientError> {
        let told = self.enqueue(operation, wait).await?;
        let submitted = told.await.map_err(|_| ClientError::Closed)??;
        Ok(*submitted)
    }

    /// Puts `operation` behind those that wait; with one group under way they execute in this
    /// order, unless one is given up.
    pub(crate) async fn enqueue(
        &self,
        operation: Bytes,
        wait: Wait,
    ) -> Result<oneshot::Receiver<Result<Box<Submitted>, ClientError>>, ClientError> {
        self.shared.check_length(&operation)?;
        let (tell, told) = oneshot::channel();
        let job = Job {
            operation,
            wait,
            tell,
        };
        let queued = self.queue.send(job).await;
        queued.map(|()| told).map_err(|_| ClientError::Closed)
    }

    /// Submits `operation` under `id`: by whichever process of `keystore` it is sent, it executes
    /// once and has one answer until it expires.
    ///
    /// Errors: [`ClientError::Conflict`] where the id stands for another operation.
    pub async fn submit_named(
        &self,
        keystore: &Keystore,
        id: &str,
        operation: Bytes,
        wait: Wait,
    ) -> Result<Submitted, ClientError> {
        let (shared, start) = (&self.shared, Instant::now());
        shared.check_length(&operation)?;
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ClientError::TooLong {
                what: "an id",
                bytes: id.len(),
                most: ID_BYTES_MAX,
            });
        }
        let (chain, client) = (*shared.rules.chain(), self.public());
        let kept = match keystore.kept(&chain, &client, id)? {
            Some(kept) => kept,
            None => {
                let transaction = shared
                    .transaction(sequence_of(&client, id), &operation)
                    .await?;
                let group =
                    SignedGroup::sign(&chain, &shared.secret, std::slice::from_ref(&transaction));
                let fresh = Kept::new(id, &transaction, group);
                keystore.keep(&chain, &client, fresh, shared.present())?
            }
        };
        let digest = Digest::of(crate::crypto::Domain::Operation, &operation);
        if kept.operation != digest || kept.group.client != client {
            return Err(ClientError::Conflict);
        }
        let told = shared
            .send(&kept.group, std::iter::once(kept.sequence), wait, start)
            .await;
        let told = told.into_iter().next();
        told.unwrap_or(Err(ClientError::Closed)).map(|told| *told)
    }
}

impl Shared {
    fn check_length(&self, operation: &Bytes) -> Result<(), ClientError> {
        let (bytes, most) = (operation.len(), self.bounds.transaction_bytes_max);
        if bytes == 0 || bytes > most {
            let what = "an operation";
            return Err(ClientError::TooLong { what, bytes, most });
        }
        Ok(())
    }

    /// The height as far as it is known.
    fn present(&self) -> Height {
        Height(self.height.load(Ordering::Relaxed))
    }

    /// Notes that the chain has reached `height`, as a settled answer shows.
    fn saw(&self, height: Height) {
        self.height.fetch_max(height.0, Ordering::Relaxed);
        let now = Instant::now();
        *self.height_at() = Some(now);
        if let Some(pace) = &self.pace {
            let mut pace = pace.lock().expect("no holder of this lock panics");
            pace.saw(self.present(), now);
        }
    }

    /// Blocks until a transaction of now expires.
    fn expiry_blocks(&self) -> u64 {
        let most = self.options.expiry_blocks;
        self.pace.as_ref().map_or(most, |pace| {
            let pace = pace.lock().expect("no holder of this lock panics");
            pace.expiry_blocks(most)
        })
    }

    fn height_at(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.height_at
            .lock()
            .expect("no holder of this lock panics")
    }

    /// Asks members for the height, unless it was seen a moment ago.
    async fn refresh_height(&self) -> Result<(), ClientError> {
        let seen = *self.height_at();
        match seen.is_none_or(|seen| seen.elapsed() > HEIGHT_AGE) {
            true => self.ask_height().await,
            false => Ok(()),
        }
    }

    /// A transaction that expires a span from now.
    async fn transaction(
        &self,
        sequence: u64,
        operation: &Bytes,
    ) -> Result<Transaction, ClientError> {
        self.refresh_height().await?;
        Ok(Transaction {
            sequence,
            expiry: self.present().plus(self.expiry_blocks()),
            operation: operation.clone(),
        })
    }

    /// Sends `group` and gives one result per transaction, within the time that is left since
    /// `start`.
    async fn send(
        &self,
        group: &SignedGroup,
        sequences: impl Iterator<Item = u64>,
        wait: Wait,
        start: Instant,
    ) -> Vec<self::result_quorum::Told> {
        let parcel = Parcel {
            group: group.clone(),
            bytes: Bytes::from(codec::encode(group)),
            bounds: self.bounds,
            wait,
            limit: self.options.limit.saturating_sub(start.elapsed()),
        };
        let count = self.known.member_order().len();
        let result_quorum = ResultQuorum::new(&self.rules, &parcel, sequences, count);
        let told = route(&*self.transport, &self.known, &parcel, result_quorum).await;
        let heights = told.iter().filter_map(|told| told.as_ref().ok());
        if let Some(height) = heights.map(|submitted| submitted.height).max() {
            self.saw(height);
        }
        told
    }
}
