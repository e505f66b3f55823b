//! The interface between the replica and its *driver*, the code that does the replica's I/O. The
//! driver is either a real node or the simulator.
//!
//! The driver sends [`Command`]s and receives [`Event`]s. Some events require a response. The
//! documentation of such an event says which command the driver must send back.

use std::sync::Arc;

use bytes::Bytes;
pub use consortium_blocks::Outcome;
use consortium_blocks::evidence::Evidence;
pub use consortium_blocks::evidence::FaultKind;
use consortium_blocks::receipts::Receipt;
use consortium_blocks::{Call, Group, Header, LedgerRules, NextKey, SignedGroup, Signers};
use consortium_bootstrap as bootstrap;
use consortium_committee::{
    AnchorVote, Certificate, Height, MemberId, Promised, Taken, View, ViewId, VoterRecord,
};
use consortium_crypto::{Digest, PublicKey, SecretKey, Verified};
use consortium_fsm as fsm;
use consortium_membership::register::Register;
use serde::{Deserialize, Serialize};

use super::ledger::{Base, Effect, IdChange, Snapshots, Unsupported, Views};
use super::message::Block;

/// A request from the driver to the replica, or the driver's response to an [`Event`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Starts the replica from the state that was passed to its constructor.
    Start,
    /// Submits transactions that a client has signed together. The command carries them twice: the
    /// signed bytes go into a batch, and the decoded transactions are used for the admission
    /// checks.
    Submit(Verified<(SignedGroup, Group)>),
    /// Responds to [`Event::Execute`] with the application's results.
    Executed(Execution),
    /// A connection to this member was established. Messages sent earlier may have been lost.
    Connected(MemberId),
    /// The connection to this member was lost.
    Disconnected(MemberId),
    /// Reports a rejected frame that proves a member faulty. See [`super::FrameChecker::convict`].
    Accuse(Fault),
    /// Responds to [`Event::MakeKey`] with our new key, after its secret has been stored durably.
    Key(Box<NextKey>),
    /// Tells the replica to enter the next view, in response to [`Event::View`]. If the previous
    /// view's secret key must be erased, the driver erases it first. The command carries our new
    /// secret key if we are on the new committee. The flag is true if this process created the new
    /// key and has never signed with it.
    Enter(ViewId, Option<Box<SecretKey>>, bool),
    /// Reports that a frame was rejected because its sender is in a different view. Carries the
    /// sender and the sender's view.
    Elsewhere(MemberId, ViewId),
    /// Responds to [`Event::Snapshot`] once the snapshot is durable. This command is also sent at
    /// startup for a stored snapshot that can still become a checkpoint.
    Taken(Taken),
    /// Asks the replica to write the records that it still needs to the log again, because old log
    /// files are about to be deleted. The number identifies the request, and is returned in
    /// [`Event::Resaved`].
    Resave(u64),
    /// Asks the replica to rewrite the log records that it would need after a restart. A restart
    /// can then skip the log files whose numbers are below the given one. The replica responds with
    /// [`Event::Settled`] and the same number.
    Settle(u64),
}

/// The application's results for one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execution {
    /// The height of the block.
    pub height: Height,
    /// One outcome per operation, in order.
    pub outcomes: Vec<Outcome>,
    /// The Merkle root of the application's state. It is present only if the application computes
    /// one and [`Execute::is_sealed`] was set for this block.
    pub state: Option<Digest>,
}

/// A record that the driver must append atomically to the write-ahead log.
#[expect(
    clippy::large_enum_variant,
    reason = "a record is dropped right after it is encoded, so boxing would not help"
)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// A vote, lock or other commitment that we made in this view, and that we must not contradict
    /// after a restart.
    Voter(ViewId, VoterRecord),
    /// A proposal for which we cast a WRITE vote, the first of the two voting phases.
    Payload(Height, fsm::Payload),
    /// A quorum of ACCEPT votes, which decides a height. The record is needed until a block
    /// certificate covers that height.
    Decision(Certificate),
    /// An encoded batch.
    Batch(Bytes),
    /// An applied block.
    Block(Block),
    /// A block certificate.
    Certificate(Certificate),
    /// An engine's journal record, with the height at which it may be dropped.
    Engine(u64, Bytes),
    /// A member's fault, with its evidence.
    Fault(Fault),
}

/// The replica's timers. Each variant says what happens when it fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A timer of the consensus state machines fires. See [`fsm::Timer`].
    Order(fsm::Timer),
    /// The queued transactions are put into a batch, even if it is small.
    Flush,
    /// The next block is proposed, even if it is small.
    Propose,
    /// Missing batches or blocks are requested again.
    Fetch,
    /// The newest certificate and its blocks are broadcast through the overlay.
    Tell,
    /// Observers are sent a recent certificate directly, so that they can fetch any blocks whose
    /// broadcast they missed.
    Remind,
    /// A timer of the finality protocol that all members run (the group engine) fires.
    Engine(u64),
    /// A timer of the overlay fires.
    Overlay(u64),
    /// We tell the whole committee which uncommitted batches we have recently received.
    Held,
    /// Our uncommitted batches are retransmitted.
    Spread,
    /// Our key for the next view is retransmitted. The leader may also propose an empty block. View
    /// change deadlines are counted in blocks, so without empty blocks they would never expire on
    /// an idle ledger.
    Key,
    /// Our vote for our snapshot is retransmitted.
    Snapshot,
    /// We retransmit the certificates of blocks that are not final yet, and ask the other members
    /// again whether those blocks are final.
    Gate,
    /// A timer of the leaderless committee's engine fires.
    Committee(u64),
}

/// A block for the application to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execute {
    /// The height of the block.
    pub height: Height,
    /// The block time in microseconds since the Unix epoch.
    pub timestamp_us: u64,
    /// Whether the block is sealed, meaning that the committee will sign its header. If so, the
    /// application must return its state root.
    pub is_sealed: bool,
    /// The operations to execute, in order. Repeated, conflicting and expired transactions have
    /// been filtered out.
    pub operations: Vec<Bytes>,
    /// The signer of each operation.
    pub signers: Signers,
}

/// An applied block, with its effects on the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The header and body.
    pub block: Block,
    /// The digest of the header.
    pub digest: Digest,
    /// The verdict for each transaction in the body, in order.
    pub answers: Vec<Answer>,
    /// The receipts that were appended to the receipt log, in order.
    pub receipts: Vec<Receipt>,
    /// The changes to the tables of ids, in order.
    pub ids: Vec<IdChange>,
    /// The Merkle tree nodes that were completed by appending this block's receipts. They are
    /// passed on so that the store need not compute them again.
    pub nodes: Arc<Vec<Digest>>,
    /// The effect of a control block, such as a reconfiguration, or `None` for an ordinary block.
    pub effect: Option<Effect>,
    /// The state of the view change after this block, if it is a control block that took effect.
    pub views: Option<Box<Views>>,
    /// The snapshot schedule after this block.
    pub snapshots: Snapshots,
    /// The on-chain membership state after this block, if the block changed it.
    pub register: Option<Arc<Register>>,
}

/// The response to a client for one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The sequence number that the client chose.
    pub sequence: u64,
    /// Whether the transaction executed, and with what result.
    pub verdict: Verdict,
}

/// The ledger's decision about an ordered transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The transaction executed in this block.
    Executed(Executed),
    /// The same transaction executed earlier, with this result.
    Repeated(Executed),
    /// The same transaction executed earlier, and the ledger now remembers only its id.
    Completed(Completed),
    /// The client has already used this sequence number for a different operation.
    Conflict,
    /// The transaction's expiry height has passed, or is too far in the future.
    Expired,
    /// The table in which executed transactions are remembered to detect duplicates has no room for
    /// this client, or the application has [postponed](Outcome::postponed) the transaction. The
    /// client should send it again.
    Busy,
    /// The ledger accepts transactions only from clients on its allowlist, and this client is not
    /// on it.
    NotListed,
    /// Another key with the client's name has executed the same operation, perhaps with the same
    /// id. The transaction did not execute, and its own id is still unused.
    PossibleRetry,
}

/// What the ledger knows about a transaction of which it remembers only the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Completed {
    /// The height at which it executed, or 0 if that was on a predecessor ledger.
    pub height: Height,
    /// The code of its result.
    pub code: u16,
    /// The digest of the retry's operation, whose first 32 bits match the one that executed.
    pub operation: Digest,
}

/// The position and result of an executed transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Executed {
    /// The index in the receipt log.
    pub sequence: u64,
    /// The height of the block.
    pub height: Height,
    /// The index among the block's executed transactions.
    pub index: u32,
    /// The digest of the operation, which distinguishes a repeat from a conflict.
    pub operation: Digest,
    /// The last height at which the transaction is remembered to detect duplicates.
    pub expiry: Height,
    /// The result. The copy that the ledger remembers for repeated submissions is truncated to
    /// [`super::OUTCOME_BYTES_MAX`] bytes.
    pub outcome: Outcome,
    /// The digest of the untruncated result.
    pub outcome_digest: Digest,
}

/// The reason why a group of transactions was rejected at admission. None of the transactions
/// entered the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The pool is full, or the transactions would wait too long.
    #[error("busy: the pool is full, try again in {retry_after_ms} ms")]
    Busy {
        /// How long the client should wait before it retries.
        retry_after_ms: u64,
    },
    /// A transaction's expiry height has passed, or is too far in the future.
    #[error("expiry height {expiry} must be above {height} and at most {most}")]
    Expired {
        /// The transaction's expiry height.
        expiry: Height,
        /// The current height.
        height: Height,
        /// The highest allowed expiry height.
        most: Height,
    },
    /// The ledger accepts transactions only from clients on its allowlist, and this client is not
    /// on it.
    #[error("this client is not listed among the clients that may submit transactions")]
    NotListed,
    /// The member is still starting, or has halted.
    #[error("this member is {state}")]
    NotReady {
        /// The name of the member's current state, as reported by the `normal` state machine.
        state: &'static str,
    },
}

/// Misbehaviour of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The faulty member.
    pub who: MemberId,
    /// The rule that it broke.
    pub kind: FaultKind,
    /// The signed messages that prove the fault to others, if there are any.
    pub evidence: Option<Box<Evidence>>,
}

/// A notification or request from the replica to its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Asks the driver to run the application on this block and respond with [`Command::Executed`].
    /// Blocks come in height order.
    Execute(Execute),
    /// Reports whether a transaction group was admitted. The digest does not cover the client, so
    /// only both together identify the group.
    Submitted(Digest, PublicKey, Result<(), Denied>),
    /// All heights up to this one are decided. Carries the client and sequence number of each
    /// transaction at this height.
    Ordered(Height, Vec<(PublicKey, u64)>),
    /// A block has been executed and saved, and its header is known.
    Applied(Box<Applied>),
    /// All blocks up to this certificate's height are durable and can be proved.
    Certified(Certificate),
    /// Asks the driver to read data from disk and send it to a member.
    Serve(MemberId, Wanted),
    /// Reports a change that operators should see.
    Changed(Change),
    /// We have been selected for the next committee, and need a new consensus key. The driver must
    /// create the key, or load it if the key already exists for this selection. The driver responds
    /// with [`Command::Key`] once the key is durable.
    MakeKey(Call),
    /// The current view has ended, and its last block's certificate is durable. Carries the next
    /// view. The driver must erase our old secret key, unless the next view reuses it, and respond
    /// with [`Command::Enter`].
    View(Box<View>),
    /// Asks the driver to take a snapshot before it executes the next block. The driver responds
    /// with [`Command::Taken`] if the snapshot becomes durable before the next snapshot is due.
    Snapshot(Box<Base>),
    /// Responds to [`Command::Resave`] once the rewritten records are durable. Carries the digests
    /// of all batches in the pool. The replica rewrites only a limited amount of batches, so the
    /// driver must keep any old log file that holds the only copy of a listed batch.
    Resaved(u64, Vec<Digest>),
    /// Responds to [`Command::Settle`] once the rewritten records are durable. The records are our
    /// votes, the recorded faults, and the proposals and decisions for uncertified heights. Batches
    /// are not rewritten.
    Settled(u64),
    /// Asks the driver to send a joining member our signature over a recent block (an *anchor*),
    /// together with that block's header. See [`consortium_bootstrap::snapshot_source::anchor`].
    Anchored(MemberId, Box<Standing>),
    /// Our peers have pruned the blocks that we need, so the driver must fetch a checkpoint. This
    /// is not repeated unless blocks arrive in between.
    TooFar,
    /// More than f members report that fetching a checkpoint would be much faster than fetching the
    /// missing blocks. The driver may do so. The event is not repeated while those reports still
    /// apply.
    Shorter,
}

/// Our signed response to a joining member. It identifies a recent certified block from which that
/// member can bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Our signature over the newest certified block and the joining member's nonce.
    pub vote: AnchorVote,
    /// The certificate of that block, or `None` if it is the block that opened the view.
    pub certificate: Option<Certificate>,
}

/// The data that a member has requested from our disk. See [`super::serve`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The batches with these digests.
    Batches(Vec<Digest>),
    /// Certified blocks, starting at this height.
    Blocks(Height),
    /// The certificate of the block that ended this view. To find it, follow the chain of
    /// reconfiguration blocks backwards, starting at the given height.
    End(ViewId, Height),
    /// A request from a joining member that is bootstrapping. See
    /// [`consortium_bootstrap::snapshot_source`].
    Bootstrap(bootstrap::Ask),
    /// The digest of the block at this height, which we know to be final.
    Final(Height),
}

/// A change in the replica that operators should see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The state machine for normal operation has entered this state.
    State(&'static str),
    /// The leader term (regency) with this number has started, with this leader.
    Regency(u64, MemberId),
    /// The replica has entered this view.
    View(ViewId),
    /// These rules are in effect from this height.
    Upgraded(LedgerRules, Height),
    /// The replica has stopped, because the next block needs a newer program. It still serves the
    /// blocks that it has.
    Paused(Unsupported),
    /// A member has misbehaved.
    Fault(Fault),
    /// The overlay considers a member reachable (`true`) or suspects it (`false`).
    Reached(MemberId, bool),
    /// Our log was rolled back. The given member has shown us a vote or other statement that we
    /// signed, but that is missing from our log. We sign nothing more in this view, so that we
    /// cannot contradict what we signed earlier.
    Lapsed(MemberId, Promised),
    /// The replica has halted, because our header differs from the certified one.
    Halted {
        /// The height at which the difference was detected.
        height: Height,
        /// The header of our last applied block.
        ours: Box<Header>,
        /// The certified header digest, or zero if it is not known.
        certified: Digest,
    },
    /// The committee certified two different blocks at one height, so the view cannot continue.
    Forked {
        /// The height of the two blocks.
        height: Height,
        /// The members that signed both.
        culprits: Vec<MemberId>,
    },
    /// A consensus engine could not be created, for this reason. Until the next view, this member
    /// only follows what the others agree on.
    EngineRefused(String),
    /// The replica has halted, because our snapshot differs from the certified one at the same
    /// height.
    Diverged {
        /// Our snapshot.
        ours: Box<Taken>,
        /// The certified snapshot.
        certified: Box<Taken>,
    },
}
