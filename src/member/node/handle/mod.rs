//! The in-process interface to a running member.
//!
//! A [`Handle`] can be used from any thread. Only submissions and [`Handle::recall`] wait for the
//! replica's thread. Everything else reads shared state or the disk. `http` builds the HTTP API on
//! top of it.

pub(crate) mod held_states;
pub mod services;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Instant;

use consortium_api::Refusal;
use consortium_application::Application;
use consortium_blocks::{Feature, Genesis, SignedGroup, Transaction};
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::Tip;
use consortium_datadir::store::index::Index;
use consortium_datadir::store::proofs::Certified;
use consortium_net::Net;
use consortium_replica::{Block, Executed, Ledger, Overview, Verdict};
use consortium_storage::LogCounts;
use tokio::sync::{oneshot, watch};

use self::held_states::HeldStates;
use self::services::Services;
use super::current::CurrentReads;
use super::directory::Directory;
use super::forgettable::Holdings;
use super::intake::pending_replies::{PendingReplies, Promise, Refused, Response, Settlement};
use super::intake::requests::Requests;
use super::intake::verifier::DroppedFrames;
use super::overlay::board::Board;
use super::status::SharedStatus;
use super::status::commit_latency::CommitLatency;
use super::status::latest::Latest;
use super::sync::request_queue::Missed;
use crate::status::usage_history::UsageHistory;
use crate::threads::identity::MemberIdentity;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;

/// The counters that are kept outside the replica.
#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) log: Arc<LogCounts>,
    /// The number of HTTP responses in each status class.
    pub(crate) answered: [AtomicU64; ANSWER_CLASSES],
    /// The numbers of sync requests that were dropped because a queue was full.
    pub(crate) missed: Missed,
    pub(crate) commit_latency: CommitLatency,
    /// When the counting began.
    pub(crate) started: Instant,
}

impl Counts {
    /// Creates the counters with no HTTP responses counted yet.
    pub(crate) fn new(log: Arc<LogCounts>, missed: Missed) -> Self {
        Self {
            log,
            missed,
            answered: Default::default(),
            commit_latency: CommitLatency::default(),
            started: Instant::now(),
        }
    }
}

/// The number of HTTP status classes, from 1xx to 5xx.
const ANSWER_CLASSES: usize = 5;

/// The state that all handles of a member share.
pub(crate) struct Parts {
    pub(crate) who: MemberIdentity,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The member's directory.
    pub(crate) dir: PathBuf,
    /// The setting `disk_free_min_mib`.
    pub(crate) disk_free_min_mib: u32,
    pub(crate) requests: Arc<Requests>,
    pub(crate) to_replica: WakingSender<ToReplica>,
    pub(crate) index: Arc<Index>,
    pub(crate) latest: Arc<Latest>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) dropped: Arc<DroppedFrames>,
    /// A weak reference, so that a handle that outlives the member does not keep the network
    /// running.
    pub(crate) net: Weak<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) application: Box<dyn Application>,
    pub(crate) held_states: HeldStates,
    pub(crate) usage_history: Arc<UsageHistory>,
    /// `None` if the application has no forgettable values.
    pub(crate) forgettable: Option<Arc<Holdings>>,
    /// `None` if the program has none.
    pub(crate) services: Option<Box<dyn Services>>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) current_reads: Arc<CurrentReads>,
    pub(crate) counts: Counts,
    pub(crate) overlay: Arc<Board>,
    /// The names of the observers in the settings.
    pub(crate) observers: BTreeMap<MemberId, String>,
}

impl Parts {
    /// Returns the newest certified block that has a state root, and that root.
    pub(crate) fn provable(&self) -> Result<(Certified, Digest), Refusal> {
        let newest = self.shared_status.provable();
        let rooted = newest.and_then(|newest| newest.header.state.map(|root| (newest, root)));
        rooted.ok_or_else(|| Refusal::NotFound {
            what: "a certified state".into(),
        })
    }
}

/// A handle to a running member. Clones refer to the same member.
#[derive(Clone)]
pub struct Handle {
    pub(crate) parts: Arc<Parts>,
}

impl Handle {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            parts: Arc::new(parts),
        }
    }

    /// Returns the contents of the genesis file.
    pub fn genesis(&self) -> &Genesis {
        &self.parts.who.genesis
    }

    /// Returns this member's id.
    pub fn me(&self) -> MemberId {
        self.parts.who.me
    }

    /// Submits a client's signed group of transactions. Waits until every transaction has reached
    /// the stage that `promise` selects: ordered, executed or durable.
    ///
    /// Dropping the future does not cancel the submission.
    ///
    /// # Errors
    ///
    /// Returns [`Refused`] if the transactions are invalid, or the member is busy or shutting down.
    pub async fn submit(
        &self,
        group: SignedGroup,
        promise: Promise,
    ) -> Result<Settlement, Refused> {
        Ok(self.submit_group(group, promise).await?.settlement)
    }

    /// Like [`Handle::submit`], but also returns the digest of the group.
    pub(crate) async fn submit_group(
        &self,
        group: SignedGroup,
        promise: Promise,
    ) -> Result<Response, Refused> {
        let outcome = self.submit_groups(vec![group], promise).await.pop();
        outcome.expect("each submitted group must have an outcome")
    }

    /// Submits groups of one client together, and returns the outcome of each.
    pub(crate) async fn submit_groups(
        &self,
        groups: Vec<SignedGroup>,
        promise: Promise,
    ) -> Vec<Result<Response, Refused>> {
        // From format 3, a block can postpone a transaction that it contains. The client must learn
        // that in order to send it again, so its position is reported only after execution.
        let may_postpone = || {
            let (_, register) = self.parts.shared_status.register();
            register.rules_in_effect().has(Feature::Postponement)
        };
        let is_held = promise == Promise::Ordered && may_postpone();
        let promise = if is_held { Promise::Executed } else { promise };

        let received = Instant::now();
        let mut outcomes = self.parts.requests.submit(groups, promise).await;

        for response in outcomes.iter_mut().flatten() {
            self.parts.counts.commit_latency.record(received.elapsed());
            if is_held {
                response.settlement.drop_new_results();
            }
        }
        outcomes
    }

    /// Returns the remembered result of a client's transaction, or `None` if it is unknown or is no
    /// longer remembered.
    ///
    /// # Errors
    ///
    /// Fails if the member is busy or shutting down.
    pub async fn recall(
        &self,
        client: PublicKey,
        sequence: u64,
    ) -> Result<Option<Executed>, Refused> {
        self.ask_ledger(move |ledger| ledger.executed(&client, sequence))
            .await
    }

    /// Returns what the table of ids says about `transaction` of `client`.
    pub(crate) async fn judge_id(
        &self,
        client: PublicKey,
        transaction: Transaction,
    ) -> Result<Option<Verdict>, Refused> {
        let name = (client, transaction.sequence);
        self.ask_ledger(move |ledger| ledger.recall_id(&name, &transaction))
            .await
    }

    /// Runs `question` in a turn of the replica, and waits for its result. It must not block.
    pub(crate) async fn ask_ledger<T: Send + 'static>(
        &self,
        question: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) -> Result<T, Refused> {
        let (reply, answer) = oneshot::channel();
        // The caller may have stopped waiting.
        let ask = move |ledger: &Ledger| drop(reply.send(question(ledger)));
        let sent = self
            .parts
            .to_replica
            .try_send(ToReplica::Ask(Box::new(ask)));
        sent.map_err(|_| Refused::BUSY)?;
        answer.await.map_err(|_| Refused::Ending)
    }

    /// Returns a summary of the replica's state.
    pub fn overview(&self) -> Overview {
        self.parts.shared_status.overview().0
    }

    /// Returns the newest applied block.
    pub fn tip(&self) -> Tip {
        self.parts.shared_status.tip()
    }

    /// Returns the newest certified block.
    pub fn certified(&self) -> Option<Certified> {
        self.parts.shared_status.newest_certified()
    }

    /// Reads the block at `height` from disk.
    ///
    /// # Errors
    ///
    /// Returns a description of the storage error.
    pub fn block(&self, height: Height) -> Result<Option<Block>, String> {
        self.parts
            .index
            .block_at(height)
            .map_err(|error| error.to_string())
    }

    /// Returns a channel for watching the number of transactions executed since genesis.
    pub fn executed(&self) -> watch::Receiver<u64> {
        self.parts.shared_status.executed()
    }
}
