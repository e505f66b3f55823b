//! [`Client`], its settings, and the state that its clones share with its background task.
//!
//! The other modules of `write` add their steps to these types, and higher layers add the calls
//! that read.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_blocks::{Bounds, Genesis, Parameters, SignedGroup, codec};
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use futures_util::future::join;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::block_pace::BlockPace;
use super::known_members::KnownMembers;
use super::ledger_height::LastSurvey;
use super::queue::{Job, Queue};
use super::result_quorum::{ResultQuorum, TransactionResult};
use super::retry::{former_keys, unused};
use super::route::{Submission, route};
use super::safeguard::{Safeguard, needs_safeguard};
use super::session::Session;
use super::warnings::Warnings;
use super::{bundles, dry_runs, ids};
use crate::connect::DEFAULT_LIMIT;
use crate::connect::batcher::Batcher;
use crate::{
    AskError, ClientError, Discovery, HttpTransport, Keystore, Members, Transport, TrustRoot, lock,
};

/// The default number of blocks after which a transaction expires.
///
/// Once a client has measured the block rate, it lowers this to the number of blocks produced in
/// about a minute, but not below 3,000. A transaction with an id always gets the full number, and
/// its expiry is rounded up to a multiple of 1,000.
pub const EXPIRY_BLOCKS: u64 = 5_000;
/// The capacity of a client's submission queue. When it is full, further submissions wait for room.
pub const QUEUE_MAX: usize = 16_384;
/// How long the known height is used before the members are asked again.
pub(super) const HEIGHT_AGE: Duration = Duration::from_secs(2);

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum number of transactions under one signature. The default is 1, because the proof
    /// of a transaction shows all that were signed with it. See [`Options::grouping`].
    pub group_transactions_max: usize,
    /// The maximum number of submission requests in flight. The default of 1 keeps signed groups in
    /// order. A higher value increases throughput, but requests may then overtake each other.
    pub groups_under_way_max: usize,
    /// The timeout of a submission or a read. The default is 30 seconds.
    pub limit: Duration,
    /// The number of blocks after which a transaction expires, capped at 90% of the ledger's
    /// maximum. Only the default, [`EXPIRY_BLOCKS`], adapts to the block rate. With an id, use
    /// 1,000 to 9,000 blocks, or the id is not fully protected.
    pub expiry_blocks: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group_transactions_max: 1,
            groups_under_way_max: 1,
            limit: DEFAULT_LIMIT,
            expiry_blocks: EXPIRY_BLOCKS,
        }
    }
}

impl Options {
    /// Returns the default settings, except that concurrent writes without an id share a signature.
    /// That is cheaper and keeps them in order, but **the proof of each such write shows the keys
    /// and values of the others**.
    pub fn grouping() -> Self {
        Self {
            group_transactions_max: consortium_blocks::GROUP_TRANSACTIONS_MAX,
            ..Self::default()
        }
    }
}

/// The state that a client's clones and its background task share.
pub struct Shared {
    pub(super) known_members: Mutex<Arc<KnownMembers>>,
    /// The root of trust that verifies the responses.
    pub rules: TrustRoot,
    /// The parameters in the genesis file.
    pub parameters: Parameters,
    /// The key that signs.
    pub secret: SecretKey,
    pub(super) dry_runs: dry_runs::DryRuns,
    /// The ledger's size limits.
    pub bounds: Bounds,
    /// The client's settings.
    pub options: Options,
    pub(crate) height: AtomicU64,
    height_at: Mutex<Option<Instant>>,
    /// It is locked while the members are asked for the height.
    pub(super) last_survey: tokio::sync::Mutex<Option<LastSurvey>>,
    /// Whether any member has reported a block after genesis.
    pub(super) has_blocks: watch::Sender<bool>,
    /// The expiry of a transaction with an id is a multiple of this.
    pub(super) expiry_step_blocks: u64,
    /// The block rate estimate, or `None` if the caller chose a fixed expiry.
    pace: Option<Mutex<BlockPace>>,
    /// Whether only a client with a [`Safeguard`] may sign the operations of the application.
    pub(super) needs_safeguard: bool,
    pub(super) warnings: Warnings,
    pub(super) upgrade: super::shared_signatures::Upgrade,
    pub(super) former_keys: former_keys::Cache,
    pub(super) unused_ids: unused::Questions,
}

/// A client that signs transactions with one key, and verifies results and reads.
///
/// Clones are cheap and share one submission queue, so concurrent submissions are batched.
///
/// On a ledger of `records` it signs only the ledger's own operations, such as ballots, because it
/// cannot tell which values are secret. Use the client of `consortium-client` there.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(super) queue: Queue,
    pub(super) safeguard: Option<Arc<dyn Safeguard>>,
}

impl Client {
    /// Creates a client that signs with `secret` for the ledger that `rules` describes.
    /// `parameters` must come from that ledger's genesis file.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime, because it spawns a background task.
    pub fn new(
        transport: Arc<dyn Transport>,
        rules: TrustRoot,
        parameters: &Parameters,
        secret: SecretKey,
        mut options: Options,
    ) -> Self {
        let pace = (options.expiry_blocks == EXPIRY_BLOCKS).then(Default::default);

        // Stay 10% below the ledger's maximum expiry. The member that accepts the transaction may
        // lag behind the one that reported the height, and would find the expiry too far ahead.
        let ahead_max = u64::from(parameters.expiry_blocks_max);
        options.expiry_blocks = options.expiry_blocks.min(ahead_max - ahead_max / 10).max(1);

        let shared = Arc::new(Shared {
            known_members: Mutex::new(KnownMembers::new(transport, &rules, &secret.public())),
            needs_safeguard: needs_safeguard(&rules, parameters),
            warnings: Warnings::default(),
            upgrade: Default::default(),
            rules,
            parameters: parameters.clone(),
            secret,
            dry_runs: Batcher::new(),
            bounds: parameters.bounds(),
            options,
            height: AtomicU64::new(0),
            height_at: Mutex::new(None),
            last_survey: Default::default(),
            has_blocks: watch::Sender::new(false),
            expiry_step_blocks: ids::expiry_step_blocks(ahead_max),
            pace,
            former_keys: Default::default(),
            unused_ids: Batcher::new(),
        });

        let (queue, inbox) = Queue::new();
        tokio::spawn(Session::new(Arc::clone(&shared), inbox).run());
        Self {
            shared,
            queue,
            safeguard: None,
        }
    }

    /// Creates a client that finds the members through one of `urls`, and that uses `key` both to
    /// sign and to authenticate. It needs no token and no certificate.
    ///
    /// # Errors
    ///
    /// Fails like [`Discovery::connect`].
    pub async fn connect(
        urls: &[impl AsRef<str>],
        genesis: &Genesis,
        key: SecretKey,
        options: Options,
    ) -> Result<Self, ClientError> {
        let trust = TrustRoot::of(genesis)?;
        let discovery = Discovery::new(genesis, key.clone()).with_limit(options.limit);
        let discovery = discovery.with_trust(trust.clone());
        let members = Arc::new(HttpTransport(discovery.connect(urls).await?));
        Ok(Self::new(members, trust, &genesis.parameters, key, options))
    }

    /// Returns the public key that identifies this client on the ledger.
    pub fn public(&self) -> PublicKey {
        self.shared.secret.public()
    }

    /// Returns what this client verifies responses against.
    pub fn trust(&self) -> &TrustRoot {
        &self.shared.rules
    }

    /// Returns a reader for the same members, with the same timeout.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the transport has no HTTP addresses.
    pub fn members(&self) -> Result<Members, ClientError> {
        self.shared.members()
    }

    /// Submits `operation`, and waits until it has reached the stage `wait`.
    ///
    /// Concurrent submissions share requests, and execute in any order. An operation that the
    /// application rejects still returns `Ok`, so check the code in [`Submitted::result`]. If the
    /// call is cancelled while it waits for earlier ones, its operation may never be sent.
    ///
    /// On a ledger of `records`, an operation that would publish a secret is refused (see
    /// `docs/use/safeguards.md`). Unlike [`Client::put`], this method can miss a space that another
    /// client created in the last second.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]. After a timeout or a lost connection, the transaction may still
    /// execute. Use [`Client::submit_named`] if you need to retry safely.
    pub async fn submit(&self, operation: Bytes, wait: Wait) -> Result<Submitted, ClientError> {
        let (job, result) = self.job(operation, wait, false)?;
        Ok(*self.queue.run(job, result).await?)
    }

    /// Queues `operation`, and returns a receiver for its result. If `groups_under_way_max` is 1,
    /// operations execute in queue order unless one of them times out. Each then waits for the one
    /// before it, unless the client [groups](Options::grouping) them.
    pub async fn enqueue(
        &self,
        operation: Bytes,
        wait: Wait,
    ) -> Result<oneshot::Receiver<Result<Box<Submitted>, ClientError>>, ClientError> {
        let (job, result) = self.job(operation, wait, true)?;
        self.queue.push(job).await?;
        Ok(result)
    }

    /// Returns a job without an id, and the receiver of its result.
    fn job(
        &self,
        operation: Bytes,
        wait: Wait,
        keeps_order: bool,
    ) -> Result<(Job, oneshot::Receiver<TransactionResult>), ClientError> {
        self.shared.check_length(&operation)?;
        let check = self.begin_check(&operation)?;

        let (reply, receiver) = oneshot::channel();
        let job = Job {
            operation,
            check,
            wait,
            keeps_order,
            id: None,
            reply,
        };
        Ok((job, receiver))
    }

    /// Submits `operation` with the idempotency key `id`.
    ///
    /// A repeated call executes nothing new, and returns the first result. From format 7, this
    /// holds at any later time, also with the name's next key and after a restore.
    /// `docs/use/clients.md` has the details.
    ///
    /// Concurrent calls share their requests. A call that waits for earlier ones does not time out
    /// while the members answer those.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`], and with [`ClientError::Conflict`] if `id` was already used
    /// for a different operation. If the members have pruned the first result, the error is
    /// [`ClientError::Refused`] with the code `already_executed` if the write has succeeded, or
    /// `already_rejected` if it has failed. If the error [is in doubt](ClientError::is_in_doubt), a
    /// write with `id` may have executed, so do not repeat it with another id.
    pub async fn submit_named(
        &self,
        keystore: &Keystore,
        id: &str,
        operation: Bytes,
        wait: Wait,
    ) -> Result<Submitted, ClientError> {
        let start = Instant::now();
        self.shared.check_length(&operation)?;

        let check = self.check(&operation);
        if let Err(refusal) = self.shared.beside_survey(Some(start), check).await {
            let answer = self
                .shared
                .answer_refused(keystore, id, &operation, refusal);
            return Box::pin(answer).await;
        }
        Box::pin(self.send_with_id(keystore, id, operation, wait, start)).await
    }
}

/// Waits until the next of the submissions that are under way has its result, if there are any.
/// Writes that arrive until then would have to wait anyway, and can be prepared together.
pub async fn next_result(client: &Client) {
    client.queue.next_result().await;
}

/// Returns the state of `client`, through which a caller can sign without any check.
pub fn shared_of(client: &Client) -> &Arc<Shared> {
    &client.shared
}

impl Shared {
    pub(crate) fn members(&self) -> Result<Members, ClientError> {
        let apis = self.known_members().transport.doors().to_vec();
        let reason =
            "this transport does not support forgettable values (values that can be erased \
             later)"
                .into();
        if apis.is_empty() {
            Err(ClientError::Unreachable { reason })
        } else {
            Ok(Members::new(apis, self.options.limit))
        }
    }

    /// Converts the error of a request into that of the whole call.
    pub fn failed(&self, error: AskError) -> ClientError {
        error.into_client_error(self.options.limit)
    }

    /// Fails if `operation` is empty, or too long for the ledger.
    pub fn check_length(&self, operation: &Bytes) -> Result<(), ClientError> {
        let bytes = operation.len();
        let most = self.bounds.transaction_bytes_max;
        if bytes == 0 || bytes > most {
            let what = "an operation";
            return Err(ClientError::TooLong { what, bytes, most });
        }
        Ok(())
    }

    /// Returns the highest height that this client has seen.
    pub fn known_height(&self) -> Height {
        Height(self.height.load(Ordering::Relaxed))
    }

    /// Records that the chain has reached `height`.
    pub(crate) fn note_height(&self, height: Height) {
        self.height.fetch_max(height.0, Ordering::Relaxed);

        let now = Instant::now();
        *lock(&self.height_at) = Some(now);
        if let Some(pace) = &self.pace {
            lock(pace).note_height(self.known_height(), now);
        }
    }

    /// Returns the lifetime of a new transaction in blocks.
    pub(crate) fn expiry_blocks(&self) -> u64 {
        let most = self.options.expiry_blocks;
        self.pace
            .as_ref()
            .map_or(most, |pace| lock(pace).expiry_blocks(most))
    }

    /// Returns whether the known height or the members' distances are too old for a write.
    pub fn needs_survey(&self) -> bool {
        let seen = *lock(&self.height_at);
        seen.is_none_or(|seen| seen.elapsed() > HEIGHT_AGE)
            || self.known_members().needs_distances()
    }

    /// Runs `work`, and uses the same round trip to ask for what signing will need. If a write
    /// with an id is to be signed, `id_began_at` is the time at which it began.
    pub async fn beside_survey<T>(
        self: &Arc<Self>,
        id_began_at: Option<Instant>,
        work: impl Future<Output = T>,
    ) -> T {
        // A failure is reported by the step that needs the answer.
        let survey = async {
            match id_began_at {
                Some(began_at) => {
                    drop(join(self.height_for_id(began_at), self.listed_keys()).await)
                }
                None => drop(self.refresh_height().await),
            }
            pending().await
        };

        tokio::select! {
            biased;
            result = work => result,
            never = survey => never,
        }
    }

    /// Returns the time that remains for a call that began at `start`.
    pub(crate) fn time_left(&self, start: Instant) -> Duration {
        self.options.limit.saturating_sub(start.elapsed())
    }

    /// Prepares `group` for [`Shared::send`]. The timeout counts from `start`.
    pub fn submission(&self, group: SignedGroup, wait: Wait, start: Instant) -> Submission {
        self.bundle(vec![group], wait, start)
    }

    /// Like [`Shared::submission`]. If there are several `groups`, each must have one transaction.
    pub(super) fn bundle(
        &self,
        groups: Vec<SignedGroup>,
        wait: Wait,
        start: Instant,
    ) -> Submission {
        let encode = |group: &SignedGroup| {
            codec::encode_sized(group, bundles::GROUP_FRAME_BYTES + group.bytes.len())
        };
        let mut encoded = groups.iter().map(encode);
        let mut bytes = encoded.next().unwrap_or_default();
        bytes.extend(encoded.flatten());

        Submission {
            bytes: Bytes::from(bytes),
            groups,
            bounds: self.bounds,
            wait,
            limit: self.time_left(start),
            id_expiry: None,
        }
    }

    /// Sends the signed transactions in `submission`, and returns one result for each.
    pub async fn send(
        &self,
        submission: &Submission,
        sequences: impl IntoIterator<Item = u64>,
    ) -> Vec<TransactionResult> {
        let members = self.known_members();
        let count = members.stats.member_order().len();
        let sequences = sequences.into_iter();
        let result_quorum = ResultQuorum::new(&self.rules, submission, sequences, count);
        let results = route(
            &*members.prover.transport,
            &members.stats,
            submission,
            result_quorum,
        )
        .await;

        let Some(height) = results
            .iter()
            .flatten()
            .map(|submitted| submitted.height)
            .max()
        else {
            return results;
        };

        if submission.wait == Wait::Ordered {
            // This height is one member's word, so it can only prompt us to ask the others.
            if height > self.known_height().plus(self.expiry_blocks() / 4) {
                *lock(&self.height_at) = None;
            }
        } else if submission.id_expiry.is_some() {
            // The result may be that of a much earlier attempt, so the height is not current.
            self.height.fetch_max(height.0, Ordering::Relaxed);
        } else {
            self.note_height(height);
        }
        results
    }
}
