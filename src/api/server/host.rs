//! The interface between the HTTP server and the member that it serves.
//!
//! The server only decodes requests, enforces limits and encodes responses. All decisions about the
//! ledger are made by a [`Host`], which `node` implements.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::records::Query;
use consortium_application::{Application, Reader};
use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis, SignedGroup};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{PublicKey, SecretKey};
use futures_util::{Stream, TryStreamExt};

use super::current::CurrentRead;
use super::deferred::DeferredAnswers;
use super::forgettable::ForgettableHost;
use crate::{
    About, Answers, Block, Checkpoints, Chosen, Clocks, DetailedBlock, Event, EventFilter,
    EventProof, Faults, Membership, Operation, OverlayStatus, Page, ProvedAnswers, ReadyCheck,
    Records, RecordsQuery, Refusal, Signers, Snapshot, Starting, StateProofs, Status, Transaction,
    UserEventOrder, UserEvents, Value, Views, Wait,
};

/// The future that a [`Host`] method returns.
///
/// The server may drop the future at any await point. A transaction that was already submitted must
/// still be processed after that.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send + 'a>>;

/// A stream of executed transactions in ledger order, without gaps.
///
/// The server polls for the next event only after the client has accepted the previous one, so a
/// host can read from its index and needs only a bounded buffer. An error is the last item. The
/// client then resumes after the last sequence that it received.
pub type Events = Pin<Box<dyn Stream<Item = Result<Event, Refusal>> + Send>>;

/// Like [`Events`], but filtered, and with the time and signer of each event.
///
/// The stream reports skipped events as [`Chosen::Passed`], at least once for each batch of events
/// that the member reads. The client therefore sees progress even if no event matches.
pub type ChosenEvents = Pin<Box<dyn Stream<Item = Result<Chosen, Refusal>> + Send>>;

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
    fn genesis(&self) -> Option<&Genesis> {
        None
    }

    /// Submits a group of transactions under one client signature. Completes when each transaction
    /// has reached the stage `wait` or has been rejected.
    ///
    /// The server has only split the request into key, transactions and signature. The
    /// implementation must check the contents, the limits and the signature.
    ///
    /// # Errors
    ///
    /// Fails if the whole group is rejected. The rejection of a single transaction is reported in
    /// its entry of [`Answers`].
    fn submit(&self, group: SignedGroup, wait: Wait) -> Answer<'_, Answers>;

    /// Like [`Host::submit`], but adds a Merkle proof of the results if the member can provide one.
    fn submit_proved(&self, group: SignedGroup, wait: Wait) -> Answer<'_, ProvedAnswers> {
        let answer = self.submit(group, wait);
        Box::pin(async move { answer.await.map(ProvedAnswers::from) })
    }

    /// Like [`Host::submit_proved`], but long results may be loaded while the response is sent.
    fn submit_deferred(&self, group: SignedGroup, wait: Wait) -> Answer<'_, DeferredAnswers> {
        let answer = self.submit_proved(group, wait);
        Box::pin(async move { answer.await.map(DeferredAnswers::from) })
    }

    /// Like [`Host::submit_deferred`], for distinct transactions of one client that are each signed
    /// alone. Each is given with its sequence number, and can be rejected without the others. At
    /// most `at_once` of them may be in progress at a time.
    #[doc(hidden)]
    fn submit_bundle(
        &self,
        _bundle: Vec<(u64, SignedGroup)>,
        _at_once: usize,
        _wait: Wait,
    ) -> Answer<'_, DeferredAnswers> {
        let reason = "this member accepts only one signed group in a request".into();
        Box::pin(std::future::ready(Err(Refusal::Malformed { reason })))
    }

    /// Signs `operation` with the member's own client key and submits it as a single transaction.
    ///
    /// The server calls this only if [`About::signs_operations`] is true.
    fn submit_operation(&self, operation: Operation, wait: Wait) -> Answer<'_, Answers>;

    /// Signs `operation` with `key`, without submitting it. Returns `None` unless `key` is
    /// currently registered as this member's client `name`.
    #[doc(hidden)]
    fn sign_as(
        &self,
        _name: &str,
        _key: &SecretKey,
        _operation: &Operation,
    ) -> Result<Option<SignedGroup>, Refusal> {
        Ok(None)
    }

    /// Submits what this member has signed for a caller, unless a former key of the signer's name
    /// has executed the caller's `id`.
    #[doc(hidden)]
    fn submit_for_caller(
        &self,
        group: SignedGroup,
        _id: Option<String>,
        wait: Wait,
    ) -> Answer<'_, Answers> {
        self.submit(group, wait)
    }

    /// Like [`Host::submit_for_caller`], but signs again with `key` if the ledger needs a
    /// confirmation that the write is not a retry.
    #[doc(hidden)]
    fn submit_as<'a>(
        &'a self,
        _key: &'a SecretKey,
        group: SignedGroup,
        id: Option<String>,
        wait: Wait,
    ) -> Answer<'a, Answers> {
        self.submit_for_caller(group, id, wait)
    }

    /// Returns the member's current status. Must respond from memory.
    fn status(&self) -> Answer<'_, Status>;

    /// Returns the health of all members, as this member sees it. Must respond from memory.
    fn health(&self) -> Answer<'_, crate::Health> {
        let what = "a report on the members' health".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Returns the skew between the members' clocks, if it is known. Must respond from memory.
    fn clocks(&self) -> Option<Clocks> {
        None
    }

    /// Returns the time of the oldest retained block. Must respond from memory.
    #[doc(hidden)]
    fn first_block_time_us(&self) -> Option<u64> {
        None
    }

    /// Returns the probability that a finalized block is wrong, for the current committee. Returns
    /// `None` unless the ledger's finality is probabilistic. Must respond from memory.
    fn chance(&self) -> Option<Chance> {
        None
    }

    /// Returns how many transactions of `bytes_each` a client should sign together, if larger
    /// groups are delaying other clients. Must respond from memory.
    fn suggested_group_size(&self, _bytes_each: usize) -> Option<usize> {
        None
    }

    /// Returns the problems that an operator should fix, each with a remedy. Must respond from
    /// memory.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether [`Host::health`] and [`Host::warnings`] are complete. Otherwise the server
    /// adds the warnings to the health report, and the problems of its own gate to both.
    #[doc(hidden)]
    fn lists_all_problems(&self) -> bool {
        false
    }

    /// Returns the error for a `client` that may not submit, with advice that fits that key.
    #[doc(hidden)]
    fn not_listed(&self, _client: &PublicKey) -> crate::Problem {
        Refusal::NotListed.into()
    }

    /// Returns the block at `height` with one page of its transactions.
    ///
    /// # Errors
    ///
    /// [`Refusal::Pruned`] if the block was pruned.
    fn block(&self, height: Height, page: Page) -> Answer<'_, Block>;

    /// Like [`Host::block`], but adds the time, and the signers' names if the member knows them.
    fn detailed_block(&self, height: Height, page: Page) -> Answer<'_, DetailedBlock> {
        let block = self.block(height, page);
        Box::pin(async move { Ok(DetailedBlock::new(block.await?, |_| None)) })
    }

    /// Looks up a transaction by its client and sequence, with an offline proof if `with_proof` is
    /// set.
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
        with_proof: bool,
    ) -> Answer<'_, Transaction>;

    /// Returns the value of `key`. A key that does not exist is not an error.
    ///
    /// If `is_certified` is set, the host reads a certified state and adds a proof of the value or
    /// of its absence.
    fn value(&self, key: Bytes, is_certified: bool) -> Answer<'_, Value>;

    /// Proves the values of `keys`, which is not empty, in one certified state. If not all proofs
    /// fit into one response, only the first keys are proved.
    fn proofs(&self, keys: Vec<Bytes>) -> Answer<'_, StateProofs> {
        Box::pin(async move {
            let first = keys.into_iter().next().unwrap_or_default();
            match self.value(first, true).await?.proof {
                Some(Proof::State(proof)) => Ok(StateProofs::new(proof, [])),
                Some(Proof::Transaction(_)) | None => Err(Refusal::NotFound {
                    what: "a certified state".into(),
                }),
            }
        })
    }

    /// Like [`Host::transaction`] with a proof, but the proof need not contain the view chain.
    fn transaction_without_views(
        &self,
        client: PublicKey,
        sequence: u64,
    ) -> Answer<'_, Transaction> {
        self.transaction(client, sequence, true)
    }

    /// Like [`Host::value`] with a proof, but the proof need not contain the view chain.
    fn value_without_views(&self, key: Bytes) -> Answer<'_, Value> {
        self.value(key, true)
    }

    /// Like [`Host::proofs`], but the response need not contain the view chain.
    fn proofs_without_views(&self, keys: Vec<Bytes>) -> Answer<'_, StateProofs> {
        self.proofs(keys)
    }

    /// Waits briefly until the newest certified state is as current as `read` asks for. Returns the
    /// attestations of the read's nonce that this state covers, which may be none.
    #[doc(hidden)]
    fn make_current(&self, _read: CurrentRead) -> Answer<'_, Vec<String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns the names and public keys of the members and of their registered clients.
    fn signers(&self) -> Answer<'_, Signers> {
        let what = "a list of signers".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Like [`Host::signers`], but leaves out all keys except `keys`.
    #[doc(hidden)]
    fn signers_among(&self, keys: Vec<PublicKey>) -> Answer<'_, Signers> {
        Box::pin(async move {
            let mut list = self.signers().await?;
            list.signers.retain(|signer| keys.contains(&signer.key));
            Ok(list)
        })
    }

    /// Returns the keys that have recently had the name that `client` has now.
    #[doc(hidden)]
    fn former_keys(&self, _client: PublicKey) -> Answer<'_, crate::FormerKeys> {
        Box::pin(std::future::ready(Ok(crate::FormerKeys::default())))
    }

    /// Returns the members' API addresses and the clients' scopes.
    #[doc(hidden)]
    fn directory(&self) -> Answer<'_, crate::statements::Directory> {
        let what = "a list of addresses and scopes".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Stores a signed grant, and passes it on to the other members.
    #[doc(hidden)]
    fn add_grant(&self, _grant: String) -> Answer<'_, ()> {
        Box::pin(async { self.directory().await.map(drop) })
    }

    /// Returns the ledger's rules, and the consents to an upgrade that this member has seen.
    fn upgrade(&self) -> Answer<'_, crate::UpgradeStatus> {
        let what = "a status of upgrades".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Returns each member's use of the shared resources. Must respond from memory.
    fn usage(&self) -> crate::Usage {
        crate::Usage::default()
    }

    /// Returns the lag of the `share` and `apply` processes that use this member's directory.
    fn replication(&self) -> Answer<'_, crate::Replication> {
        Box::pin(std::future::ready(Ok(crate::Replication::default())))
    }

    /// Stores the report of a job that runs on another machine.
    #[doc(hidden)]
    fn report_job(&self, _signed: crate::SignedJobReport) -> Answer<'_, ()> {
        let reason = "this member does not monitor jobs".into();
        Box::pin(std::future::ready(Err(Refusal::Invalid { reason })))
    }

    /// Returns what this member knows about its peers through gossip. Must respond from memory.
    fn overlay(&self) -> Answer<'_, OverlayStatus> {
        let what = "an overlay".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Returns the recent user events (messages that operators broadcast by gossip), starting at
    /// the given event number. Must respond from memory.
    fn user_events(&self, _from: u64) -> UserEvents {
        UserEvents::default()
    }

    /// Broadcasts a user event through the overlay. Must not block.
    ///
    /// # Errors
    ///
    /// - [`Refusal::BadSignature`] if the member's own identity key did not sign the request.
    /// - [`Refusal::Invalid`] if the event breaks a limit, or this member cannot send events.
    /// - [`Refusal::Busy`] if the member cannot accept the event now.
    fn send_user_event(&self, _order: &UserEventOrder) -> Result<(), Refusal> {
        let reason = "this member cannot send user events".into();
        Err(Refusal::Invalid { reason })
    }

    /// Runs a query of the `records` application and returns one page of its result.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Invalid`] if the ledger's application does not offer such queries.
    /// - [`Refusal::Pruned`] if the requested state is no longer retained.
    fn records(&self, query: RecordsQuery) -> Answer<'_, Records> {
        let reason = format!("this ledger does not support the query '{}'", query.name);
        Box::pin(std::future::ready(Err(Refusal::Invalid { reason })))
    }

    /// Proves the first page of each of `queries`, all in the newest certified state.
    #[doc(hidden)]
    fn queries(&self, _queries: Vec<Query>, _with_views: bool) -> Answer<'_, StateProofs> {
        let reason = "this ledger does not support queries".into();
        Box::pin(std::future::ready(Err(Refusal::Invalid { reason })))
    }

    /// Returns the error for a read of `key` that has failed, if the key's prefix is closed.
    #[doc(hidden)]
    fn closed(&self, _key: Bytes) -> Answer<'_, Option<crate::Problem>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the result that a write would have in the newest state, without submitting it.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`] if the signer or the operation is invalid, or cannot be tried.
    fn dry_run(&self, _request: crate::DryRunRequest) -> Answer<'_, crate::DryRun> {
        let reason = "this member does not support dry runs".into();
        Box::pin(std::future::ready(Err(Refusal::Invalid { reason })))
    }

    /// Returns what [`Host::dry_run`] does for each of `requests`.
    #[doc(hidden)]
    fn dry_runs(
        &self,
        requests: Vec<crate::DryRunRequest>,
    ) -> Answer<'_, Vec<Result<crate::DryRun, Refusal>>> {
        Box::pin(async move {
            let mut results = Vec::new();
            for request in requests {
                results.push(self.dry_run(request).await);
            }
            Ok(results)
        })
    }

    /// Returns the error for a dry run whose operation this member would refuse, because it has
    /// plain text that must not get into a block.
    #[doc(hidden)]
    fn plain_text_problem(&self, _request: &crate::DryRunRequest) -> Option<crate::Problem> {
        None
    }

    /// Returns an instance of the ledger's application, and its newest state. The server needs them
    /// to serve callers that may read only some keys.
    #[doc(hidden)]
    fn application_and_state(&self) -> Option<(&dyn Application, Arc<dyn Reader>)> {
        None
    }

    /// Returns the store of forgettable (erasable) values, if this member has one.
    fn forgettable(&self) -> Option<&dyn ForgettableHost> {
        None
    }

    /// Streams all past and future executed transactions, starting at the sequence `from`.
    ///
    /// # Errors
    ///
    /// [`Refusal::Pruned`] if `from` is older than the oldest retained event.
    fn events(&self, from: u64) -> Answer<'_, Events>;

    /// Streams the events that match `filter`, starting at the sequence `from`.
    ///
    /// # Errors
    ///
    /// Fails like [`Host::events`], and with [`Refusal::Invalid`] if the host does not support
    /// filters.
    fn chosen_events(&self, from: u64, filter: EventFilter) -> Answer<'_, ChosenEvents> {
        Box::pin(async move {
            if !filter.takes_all() {
                let reason = "this member does not support event filters".into();
                return Err(Refusal::Invalid { reason });
            }

            let events = self.events(from).await?;
            let events = events.map_ok(|event| Chosen::Event(Box::new(event.into())));
            Ok(Box::pin(events) as ChosenEvents)
        })
    }

    /// Returns the reason why this member's state may be out of date, or `None` if the state is
    /// current. Must respond from memory.
    ///
    /// While the state may be out of date, the server responds with 503 to reads of the latest
    /// state, unless they ask for a proof. A lookup of an unknown transaction also gets 503 instead
    /// of 404, because the transaction may be in a block that this member lacks.
    fn behind(&self) -> Option<String> {
        None
    }

    /// Returns one proof for the events with the given sequence numbers, which must be in ascending
    /// order. The proof may cover only a prefix of that list, but always covers the first event.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotFound`] if the first event is not certified, and [`Refusal::Pruned`] if its
    /// block was pruned.
    fn event_proof(&self, _sequences: Vec<u64>) -> Answer<'_, EventProof> {
        let what = "a proof of events".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// Returns the membership list, with the audit trail if `history` is set.
    fn membership(&self, history: bool) -> Answer<'_, Membership>;

    /// Returns the ballots with names, times and descriptions, and the audit trail if `history` is
    /// set. The default shows as much as [`Host::membership`] tells.
    fn ballots(&self, history: bool) -> Answer<'_, crate::Ballots> {
        let membership = self.membership(history);
        Box::pin(async move { Ok(crate::Ballots::of(&membership.await?)) })
    }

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

    /// Returns the readiness checks in a fixed order. Must respond from memory.
    fn ready(&self) -> Answer<'_, Vec<ReadyCheck>>;
}
