//! The interface between the HTTP server and the member that it serves.
//!
//! The server only decodes requests, enforces limits and encodes responses. All decisions about the
//! ledger are made by a [`Host`], which `node` implements.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, Reader};
use consortium_blocks::{Chance, Genesis, SignedGroup};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{PublicKey, SecretKey};
use futures_util::Stream;

use super::current::CurrentRead;
use super::deferred::DeferredAnswers;
use super::forgettable::ForgettableHost;
use crate::statements::Directory;
use crate::{
    About, Answers, Ballots, Block, Checkpoints, Chosen, Clocks, DryRun, DryRunRequest,
    EventFilter, EventProof, Faults, FormerKeys, Health, Membership, Operation, OverlayStatus,
    Page, Problem, ReadyCheck, Records, RecordsQuery, Refusal, Replication, SignedJobReport,
    Signers, Snapshot, Starting, StateProofs, Status, Transaction, UpgradeStatus, Usage,
    UserEventOrder, UserEvents, Value, Views, Wait,
};

/// The future that a [`Host`] method returns.
///
/// The server may drop the future at any await point. A transaction that was already submitted must
/// still be processed after that.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send + 'a>>;

/// A stream of the executed transactions that match a filter, in ledger order.
///
/// The stream reports skipped events as [`Chosen::Passed`], at least once for each batch of events
/// that the member reads. The client therefore sees progress even if no event matches.
///
/// The server polls for the next event only after the client has accepted the previous one, so a
/// host can read from its index and needs only a bounded buffer. An error is the last item. The
/// client then resumes after the last sequence that it received.
pub type Events = Pin<Box<dyn Stream<Item = Result<Chosen, Refusal>> + Send>>;

/// The proof that a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proving {
    /// No proof.
    Nothing,
    /// A proof for a client that already knows the committee changes since genesis.
    WithoutViews,
    /// A proof that needs only the genesis file.
    WithViews,
}

impl Proving {
    pub(super) fn of(with_proof: bool, with_views: bool) -> Self {
        match (with_proof, with_views) {
            (false, _) => Self::Nothing,
            (true, false) => Self::WithoutViews,
            (true, true) => Self::WithViews,
        }
    }
}

/// The operations that the HTTP server needs from a starting member. They must not block.
pub trait StartupHost: Send + Sync + 'static {
    /// Returns the member's identity and the progress of its startup.
    fn starting(&self) -> Starting;

    /// Returns the startup metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;
}

/// The operations that the HTTP server needs from a running member.
///
/// The returned futures must not block their thread, because the server enforces timeouts by
/// dropping them. If a method's documentation says "must respond from memory", the method must not
/// wait for the disk or the network.
pub trait Host: Send + Sync + 'static {
    /// Returns the facts that do not change while the member runs.
    fn about(&self) -> About;

    /// Returns the genesis file, if this member publishes it.
    fn genesis(&self) -> Option<&Genesis>;

    /// Submits a group of transactions under one client signature. Completes when each transaction
    /// has reached the stage `wait` or has been rejected. The response has a Merkle proof of the
    /// results if the member can provide one, and long results may be loaded while it is sent.
    ///
    /// The server has only split the request into key, transactions and signature. The
    /// implementation must check the contents, the limits and the signature.
    ///
    /// # Errors
    ///
    /// Fails if the whole group is rejected. The rejection of a single transaction is reported in
    /// its entry of the response.
    fn submit(&self, group: SignedGroup, wait: Wait) -> Answer<'_, DeferredAnswers>;

    /// Submits distinct transactions of one client that are each signed alone. Each is given with
    /// its sequence number, and can be rejected without the others. At most `at_once` of them may
    /// be in progress at a time.
    fn submit_bundle(
        &self,
        bundle: Vec<(u64, SignedGroup)>,
        at_once: usize,
        wait: Wait,
    ) -> Answer<'_, DeferredAnswers>;

    /// Signs `operation` with the member's own client key and submits it as a single transaction.
    ///
    /// The server calls this only if [`About::signs_operations`] is true.
    fn submit_operation(&self, operation: Operation, wait: Wait) -> Answer<'_, Answers>;

    /// Signs `operation` with `key`, without submitting it. Returns `None` unless `key` is
    /// currently registered as this member's client `name`.
    fn sign_as(
        &self,
        name: &str,
        key: &SecretKey,
        operation: &Operation,
    ) -> Result<Option<SignedGroup>, Refusal>;

    /// Submits what this member has signed for a caller, unless a former key of the signer's name
    /// has executed the caller's `id`. Signs again with `key` if the ledger needs a confirmation
    /// that the write is not a retry.
    fn submit_as<'a>(
        &'a self,
        key: &'a SecretKey,
        group: SignedGroup,
        id: Option<String>,
        wait: Wait,
    ) -> Answer<'a, Answers>;

    /// Returns the member's current status. Must respond from memory.
    fn status(&self) -> Answer<'_, Status>;

    /// Returns the health of all members, as this member sees it. Must respond from memory.
    fn health(&self) -> Answer<'_, Health>;

    /// Returns the skew between the members' clocks, if it is known. Must respond from memory.
    fn clocks(&self) -> Option<Clocks>;

    /// Returns the time of the oldest retained block. Must respond from memory.
    fn first_block_time_us(&self) -> Option<u64>;

    /// Returns the probability that a finalized block is wrong, for the current committee. Returns
    /// `None` unless the ledger's finality is probabilistic. Must respond from memory.
    fn chance(&self) -> Option<Chance>;

    /// Returns how many transactions of `bytes_each` a client should sign together, if larger
    /// groups are delaying other clients. Must respond from memory.
    fn suggested_group_size(&self, bytes_each: usize) -> Option<usize>;

    /// Returns the problems that an operator should fix, each with a remedy. Must respond from
    /// memory.
    fn warnings(&self) -> Vec<String>;

    /// Returns the error for a `client` that may not submit, with advice that fits that key.
    fn not_listed(&self, client: &PublicKey) -> Problem;

    /// Returns the block at `height` with one page of its transactions.
    ///
    /// # Errors
    ///
    /// [`Refusal::Pruned`] if the block was pruned.
    fn block(&self, height: Height, page: Page) -> Answer<'_, Block>;

    /// Looks up a transaction by its client and sequence.
    ///
    /// # Errors
    ///
    /// - [`Refusal::NotFound`] if the transaction is unknown or still pending.
    /// - [`Refusal::Expired`] if it is too old for the ledger to remember.
    /// - [`Refusal::Pruned`] if the proof needs a block that was pruned.
    fn transaction(
        &self,
        client: PublicKey,
        sequence: u64,
        proving: Proving,
    ) -> Answer<'_, Transaction>;

    /// Returns the value of `key`. A key that does not exist is not an error.
    ///
    /// For a proof of the value or of its absence, the host reads a certified state.
    fn value(&self, key: Bytes, proving: Proving) -> Answer<'_, Value>;

    /// Proves the values of `keys`, which is not empty, in one certified state. If not all proofs
    /// fit into one response, only the first keys are proved.
    fn proofs(&self, keys: Vec<Bytes>, with_views: bool) -> Answer<'_, StateProofs>;

    /// Waits briefly until the newest certified state is as current as `read` asks for. Returns the
    /// attestations of the read's nonce that this state covers, which may be none.
    fn make_current(&self, read: CurrentRead) -> Answer<'_, Vec<String>>;

    /// Returns the names and public keys of the members and of their registered clients,
    /// either all of them or only those `among` the given names and keys.
    fn signers(&self, among: Option<Vec<String>>) -> Answer<'_, Signers>;

    /// Returns the keys that have recently had the name that `client` has now.
    fn former_keys(&self, client: PublicKey) -> Answer<'_, FormerKeys>;

    /// Returns for each of `ids` whether the ledger remembers a transaction with that name.
    fn used_ids(&self, ids: Vec<crate::IdOfKey>) -> Answer<'_, Vec<bool>>;

    /// Returns the members' API addresses and the clients' scopes.
    fn directory(&self) -> Answer<'_, Directory>;

    /// Stores a signed grant, and passes it on to the other members.
    fn add_grant(&self, grant: String) -> Answer<'_, ()>;

    /// Returns the ledger's rules, and the consents to an upgrade that this member has seen.
    fn upgrade(&self) -> Answer<'_, UpgradeStatus>;

    /// Returns each member's use of the shared resources. Must respond from memory.
    fn usage(&self) -> Usage;

    /// Returns the lag of the `share` and `apply` processes that use this member's directory.
    fn replication(&self) -> Answer<'_, Replication>;

    /// Stores the report of a job that runs on another machine.
    fn report_job(&self, signed: SignedJobReport) -> Answer<'_, ()>;

    /// Returns what this member knows about its peers through gossip. Must respond from memory.
    fn overlay(&self) -> Answer<'_, OverlayStatus>;

    /// Returns the recent user events (messages that operators broadcast by gossip), starting at
    /// the given event number. Must respond from memory.
    fn user_events(&self, from: u64) -> UserEvents;

    /// Broadcasts a user event through the overlay. Must not block.
    ///
    /// # Errors
    ///
    /// - [`Refusal::BadSignature`] if the member's own identity key did not sign the request.
    /// - [`Refusal::Invalid`] if the event breaks a limit, or this member cannot send events.
    /// - [`Refusal::Busy`] if the member cannot accept the event now.
    fn send_user_event(&self, order: &UserEventOrder) -> Result<(), Refusal>;

    /// Runs a query of the application and returns one page of its result.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Invalid`] if the ledger's application does not offer such queries.
    /// - [`Refusal::Pruned`] if the requested state is no longer retained.
    fn records(&self, query: RecordsQuery) -> Answer<'_, Records>;

    /// Proves the first page of each of the encoded `queries`, all in the newest certified state.
    fn queries(&self, queries: Vec<Bytes>, with_views: bool) -> Answer<'_, StateProofs>;

    /// Returns the error for a read of `key` that has failed, if the key's prefix is closed.
    fn closed(&self, key: Bytes) -> Answer<'_, Option<Problem>>;

    /// Returns the result that each write would have in the newest state, without submitting it.
    /// That is [`Refusal::Invalid`] if its signer or operation is invalid, or cannot be tried.
    fn dry_runs(&self, requests: Vec<DryRunRequest>) -> Answer<'_, Vec<Result<DryRun, Refusal>>>;

    /// Returns the error for a dry run whose operation this member would refuse, because it has
    /// plain text that must not get into a block.
    fn plain_text_problem(&self, request: &DryRunRequest) -> Option<Problem>;

    /// Returns an instance of the ledger's application, and its newest state. The server needs them
    /// to serve callers that may read only some keys.
    fn application_and_state(&self) -> Option<(&dyn Application, Arc<dyn Reader>)>;

    /// Returns the store of forgettable (erasable) values.
    fn forgettable(&self) -> &dyn ForgettableHost;

    /// Streams the past and future events that match `filter`, starting at the sequence `from`.
    ///
    /// # Errors
    ///
    /// [`Refusal::Pruned`] if `from` is older than the oldest retained event.
    fn events(&self, from: u64, filter: EventFilter) -> Answer<'_, Events>;

    /// Waits until a quorum has confirmed that this member's certified state has every write that
    /// was durable when this method was called.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotCurrent`] if the member lacks blocks or cannot reach a quorum.
    fn confirm(&self) -> Answer<'_, ()>;

    /// Returns one proof for the events with the given sequence numbers, which must be in ascending
    /// order. The proof may cover only a prefix of that list, but always covers the first event.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotFound`] if the first event is not certified, and [`Refusal::Pruned`] if its
    /// block was pruned.
    fn event_proof(&self, sequences: Vec<u64>) -> Answer<'_, EventProof>;

    /// Returns the membership list, with the audit trail if `history` is set.
    fn membership(&self, history: bool) -> Answer<'_, Membership>;

    /// Returns the ballots with names, times and descriptions, and the audit trail if `history` is
    /// set.
    fn ballots(&self, history: bool) -> Answer<'_, Ballots>;

    /// Returns up to `limit` views (epochs) with their proofs, starting at the view `from`. The
    /// host may return fewer views than requested, but must return at least one if any remain.
    fn views(&self, from: ViewId, limit: u32) -> Answer<'_, Views>;

    /// Returns the member's snapshots and how much of the ledger it retains.
    fn checkpoints(&self) -> Answer<'_, Checkpoints>;

    /// Returns the snapshot at `height` with one page of its segments.
    fn checkpoint(&self, height: Height, page: Page) -> Answer<'_, Snapshot>;

    /// Returns one page of the recorded faults of other members. The page may be shorter than
    /// requested, but it must not be empty if faults remain. Must respond from memory.
    fn faults(&self, page: Page) -> Answer<'_, Faults>;

    /// Records the HTTP status of a response. This is called for every request, so it must be fast.
    fn answered(&self, status: u16);

    /// Returns all metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;

    /// Returns the readiness checks in a fixed order. They fail unless a quorum has recently
    /// confirmed the member's state. Anybody may ask for them, so the host must limit how often
    /// that makes it contact its peers.
    fn ready(&self) -> Answer<'_, Vec<ReadyCheck>>;
}
