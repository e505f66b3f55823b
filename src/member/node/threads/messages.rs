//! The messages between a member's threads, and the capacity of each queue.
//!
//! Each thread owns its data, and other threads reach it only through its bounded queue. `start`
//! creates the queues and starts the threads. There are three exceptions, which save wake-ups. A
//! thread that queues an input for the idle replica also handles it (`replica::driver::turns`), and
//! announces a small block (`replica::notifier_port`). The executor syncs the log after a block.
//!
//! | Thread | Owns | Receives | From | If the queue is full |
//! |---|---|---|---|---|
//! | `replica` | the replica | [`InboxItem`] | `verify-…`, `prefetched` | the sender waits |
//! | | | | the network | `verify-votes` takes the frame |
//! | | | [`ToReplica`] | all other threads | sized for every response |
//! | `verify-votes`, `-bulk` | | frames | the network | that peer's frames wait |
//! | `verify-client` | | `Submission` | HTTP, `notifier`, `keys` | rejected as busy |
//! | log | the log | groups of records | `replica` | `replica` pauses its input |
//! | `executor` | the application | [`ApplicationWork`] | `replica` | `replica` waits |
//! | `engine` | a slow engine's job | [`Job`] | `replica` | sized for every engine |
//! | `notifier` | waiting clients | [`News`] | `replica` | `replica` waits |
//! | `write-behind` | the database | [`TableNote`] | `notifier`, `executor` | the sender waits |
//! | | | | `checkpointer` | the sender waits |
//! | `evictor` | | pages to write | `executor` | the sender waits |
//! | `checkpointer` | snapshots | [`CheckpointWork`] | `executor`, `notifier` | sent again later |
//! | `keys` | consensus keys | [`KeyWork`] | `replica`, `notifier` | `replica` waits |
//! | `sync-members` | | [`SyncRequest`] | `replica` | dropped, and the peer retries |
//! | `sync-newcomer` | | [`SyncRequest`] | `replica` | dropped, and the peer retries |
//! | `prefetched` | fetched blocks | [`BlockRequest`] | `replica` | other members are asked |
//! | `forgettable` | pending fetches | keys | `executor` | all keys are rescanned |
//! | | | frames | the network | dropped, and requested again |
//! | `attest` | peers' requests | frames | the network | that peer's oldest is dropped |
//! | `overlay` | the overlay's files | state to save | `replica` | the newest is sent again |

use std::sync::Arc;

use consortium_application as application;
use consortium_blocks::{Call, Group, SignedGroup};
use consortium_checkpoint::assembler::ASKS_MAX;
use consortium_committee::{Height, MemberId, View};
use consortium_crypto::{Digest, PublicKey, Verified};
use consortium_datadir::store::index::StoredResult;
use consortium_datadir::store::saved_state::StateChanges;
use consortium_host::save_barrier::GROUPS_MAX;
use consortium_machine::{Input, Span};
use consortium_membership::register::Register;
use consortium_overlays::{Notice, UserEvent};
use consortium_replica::hosted::Job;
use consortium_replica::ledger::Base;
use consortium_replica::log_records::Name;
use consortium_replica::{
    Answer, Applied, Command, Consortium, Event, Execute, Execution, Ledger, Message, Standing,
    Wanted,
};
use consortium_storage::{LogError, Position};

use super::unverified_vote::UnverifiedVote;

/// A batch of verified inputs for the replica.
pub(crate) type Inputs = Vec<Input<Consortium>>;

/// What the replica's inbox receives from peers and clients.
pub(crate) enum InboxItem {
    /// The inputs that result from peers' frames.
    Inputs(Inputs),
    /// A vote that the driver verifies only if the replica needs it.
    Vote(UnverifiedVote),
    /// Clients' signed groups of transactions.
    Groups(Vec<CheckedGroup>),
}

/// A client's group of transactions whose signature and operations have been checked.
pub(crate) struct CheckedGroup {
    pub(crate) group: Verified<(SignedGroup, Group)>,
    /// The size of the stored values that the transactions are expected to read.
    pub(crate) read_bytes: usize,
}

/// The capacity of the replica's inbox, in batches. If it is full, the verifier threads wait.
pub(crate) const INBOX_MAX: usize = 256;

/// A message to the replica's thread from another of our threads.
pub(crate) enum ToReplica {
    /// A group of log records has become durable, or could not be written.
    Durable(u64, Result<Vec<Position>, LogError>),
    /// The response to one of the replica's events, or a change in a peer's connection.
    Command(Command),
    /// A block's results, and the argument for [`Consortium::charge`].
    Executed(Execution, Vec<(PublicKey, Span)>),
    /// The `engine` thread has finished a slow computation for a consensus engine.
    Computed(Job),
    /// The local database no longer needs the log files below this number.
    Prune(u64),
    /// Runs a quick lookup on the ledger's newest state. The function sends its own reply.
    Ask(Box<dyn FnOnce(&Ledger) + Send>),
    /// A relayed read needs links to the committee.
    LinkCommittee,
    /// A read waits for blocks that this peer has attested.
    RequestBlocks(MemberId),
    /// A notice for the overlay.
    Notice(Notice),
    /// A user event that the operator wants to broadcast.
    UserEvent(UserEvent),
    /// Stalls the log's thread, like a slow disk, until the sender of this channel is dropped.
    #[cfg(test)]
    StallLog(std::sync::mpsc::Receiver<()>),
    /// Stop after processing the inputs that were already accepted.
    End,
}

/// The capacity of the [`ToReplica`] queue. Most messages are responses to the replica's own
/// requests. The number of outstanding requests is limited by [`GROUPS_MAX`] and by how many
/// heights may be executed ahead.
pub(crate) const TO_REPLICA_MAX: usize = 8192 + GROUPS_MAX;

/// The capacity of the `engine` thread's queue. A member runs two consensus engines, and each can
/// have one job queued.
pub(crate) const JOBS_MAX: usize = 2;

/// The capacity of a verifier thread's frame queue. A full queue would block the network's threads,
/// so it is large enough that the network's limit per peer is reached first.
pub(crate) const FRAMES_MAX: usize = 16_384;

/// The maximum number of submissions that wait for verification. Further ones are rejected as busy.
pub(crate) const SUBMISSIONS_MAX: usize = 8192;

/// Work for the `executor` thread.
#[derive(Debug)]
pub(crate) enum ApplicationWork {
    /// Execute a block.
    Block(Execute),
    /// Take a snapshot of the current state.
    Snapshot(Box<Base>),
    /// This height is certified, so the state roots below it will not be requested again.
    Certified(Height),
}

/// The capacity of the `executor` queue. The genesis parameters allow fewer pending blocks than
/// this.
pub(crate) const APPLICATION_WORK_MAX: usize = 8192;

/// A message from the replica's thread to the notifier.
#[derive(Debug)]
pub(crate) enum News {
    /// The log record with this identifier is durable at this position.
    Saved(Name, Position),
    /// An event from the replica.
    Event(Event),
    /// The cached results of transactions that were submitted again after they had executed. The
    /// digest identifies the submitted group of transactions.
    Recalled(Digest, Vec<Answer>),
}

/// The capacity of the `notifier` queue, in batches. If it is full, the replica waits.
pub(crate) const NEWS_MAX: usize = 4096;

/// Work for the `keys` thread.
#[derive(Debug)]
pub(crate) enum KeyWork {
    /// We are on the next committee and must provide a key for it. The message carries the
    /// replica's own membership list, because the copy that other threads read may be too old to
    /// show that we have caught up.
    Answer(Call, Arc<Register>),
    /// The identity that replaces ours is on the next committee, and must provide a key for it.
    AnswerAsNext {
        call: Call,
        next: MemberId,
        /// The current committee, which collects the keys.
        committee: Vec<consortium_net::Peer>,
    },
    /// A view has started.
    Enter(Box<View>),
    /// A threshold key is being generated. The thread must look at the newest membership state to
    /// see whether this member has to contribute.
    Generate,
}

/// The capacity of the `keys` queue. Few messages are ever queued, because the replica waits for
/// the response to each key request or view change before it sends the next one.
pub(crate) const KEY_WORK_MAX: usize = 64;

/// An update for the local database.
pub(crate) enum TableNote {
    /// A log record has become durable.
    Saved(Name, Position),
    /// A block has been applied, and its record is durable.
    Applied(Arc<Applied>, Arc<Vec<StoredResult>>),
    /// The application's state changes up to the given height. They are sent only at heights where
    /// the committee signs the block header.
    Changes(Height, StateChanges),
    /// Delete the rows of blocks up to `floor`. The log files below `before` can also be deleted,
    /// but any record that is still needed must first be copied to a newer file.
    Prune {
        /// The last block to prune.
        floor: Height,
        /// The number of receipts up to that block.
        receipts: u64,
        /// The number of the first log file to retain.
        before: u64,
    },
    /// The replica has copied all records that it still needs from the log files below this number
    /// to a newer file. The digests identify the batches among those records.
    Resaved(u64, Vec<Digest>),
    /// A restart no longer needs to read the log files below this number. Everything that it needs
    /// from those files is now in the local database or in a newer log file.
    Settled(u64),
}

/// The capacity of the `write-behind` queue, in batches. If it is full, the notifier and the
/// executor wait.
pub(crate) const TABLE_NOTES_MAX: usize = 1024;

/// Work for the `checkpointer` thread.
pub(crate) enum CheckpointWork {
    /// Write a snapshot, which consists of the ledger's part and the application's part. A paged
    /// application also provides its chunks as pieces, which need not all be read.
    Take(
        Box<Base>,
        application::Snapshot,
        Option<application::Pieces>,
    ),
    /// A checkpoint block, or the block after it, has been certified. New members can use a
    /// checkpoint only once the following block is certified, because they find the checkpoint
    /// through that block's header.
    Certified,
    /// The records that are still needed from old log files have been durably copied to a newer
    /// file.
    Resaved,
}

/// The capacity of the `checkpointer` queue. If it is full, a snapshot is skipped, and the next one
/// is taken as usual.
pub(crate) const CHECKPOINT_WORK_MAX: usize = 16;

/// A peer's request that has to be served from our disk.
#[derive(Debug)]
pub(crate) enum SyncRequest {
    /// A request for stored data.
    Wanted(Wanted),
    /// Our signed vote for the chain's newest block. It is to be sent to the peer together with
    /// that block's header.
    Anchor(Box<Standing>),
    /// A removed member's request for the newest certificate that it is allowed to see.
    LastCertificate,
}

/// The capacity of each sync queue.
pub(crate) const SYNC_REQUESTS_MAX: usize = 512;

/// The maximum number of requests that one member may have in a sync queue. This is enough for a
/// joining member, which requests several snapshot segments at once and also sends a few requests
/// that keep the snapshot from being pruned.
pub(crate) const SYNC_REQUESTS_OF_ONE_MAX: usize = ASKS_MAX + 4;

/// A request for blocks, and the members to which the replica addressed it.
pub(crate) type BlockRequest = (Vec<MemberId>, Message);

/// The capacity of the `prefetched` queue. Further requests go to the other members.
pub(crate) const BLOCK_REQUESTS_MAX: usize = 16;

/// The maximum number of changed keys in the queue of the `forgettable` thread, which manages
/// erasable values.
pub(crate) const FORGETTABLE_KEYS_MAX: usize = 65_536;

/// The maximum number of queued requests and responses about forgettable values from one member.
pub(crate) const FORGETTABLE_FRAMES_OF_ONE_MAX: usize = 96;

/// The capacity of the `overlay` queue. Only the newest state needs to be saved.
pub(crate) const OVERLAY_STATES_MAX: usize = 1;
