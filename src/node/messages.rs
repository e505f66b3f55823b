//! Every message between threads of a member, and the bound of each queue: the map of threads.
//!
//! Holds: a thread owns what it works on, and others reach it through its queue alone; no queue is
//! without a bound. Elsewhere: starting the threads (`threads`), what each does (the file that has
//! its name).
//!
//! | thread | owns | is told | by | when the queue is full |
//! |---|---|---|---|---|
//! | `replica` | the replica | [`Inputs`] | `verify`, `prefetched` | they wait |
//! | | | | the network | `verify-votes` takes the frame |
//! | | | [`ToReplica`] | every other thread | has room for each answer |
//! | `verify-votes`, `-bulk` | | frames | the network | that member's frames wait |
//! | `verify-client` | | [`Submission`] | HTTP, `notifier`, `keys` | refused as busy |
//! | the log's | the log | groups of records | `replica` | `replica` takes nothing in |
//! | `executor` | the application | [`ApplicationWork`] | `replica` | `replica` waits |
//! | `engine` | a heavy engine, job by job | [`Job`] | `replica` | has room for each engine |
//! | `notifier` | whom to tell | [`News`] | `replica` | `replica` waits |
//! | `write-behind` | the tables | [`TableNote`] | `notifier`, `executor`, `checkpointer` | wait |
//! | `checkpointer` | snapshots | [`CheckpointWork`] | `executor`, `notifier` | said again later |
//! | `keys` | keys of seats | [`KeyWork`] | `replica`, `notifier` | `replica` waits |
//! | `sync-members` | | [`SyncRequest`] | `replica` | dropped, counted, asked again |
//! | `sync-newcomer` | | [`SyncRequest`] | `replica` | dropped, counted, asked again |
//! | `prefetched` | fetched blocks | [`BlockRequest`] | `replica` | other members are asked |
//! | `forgettable` | whom to ask | keys | `executor` | all keys are looked at |
//! | | | frames | the network | dropped, asked again |
//! | `overlay` | the overlay's files | bytes to keep | `replica` | the newest is offered again |

use std::sync::Arc;

use tokio::sync::oneshot;

use super::intake::pending_replies::{Promise, Refused, Settlement};
use super::replica::save_barrier::GROUPS_MAX;
use super::store::index::Kept;
use crate::application::{self, Change};
use crate::blocks::{Call, SignedGroup};
use crate::checkpoint::assembler::ASKS_MAX;
use crate::committee::{Height, MemberId, View};
use crate::consortium::hosted::Job;
use crate::consortium::ledger::Base;
use crate::consortium::log_records::Name;
use crate::consortium::{
    Answer, Applied, Command, Consortium, Event, Execute, Executed, Message, Standing, Wanted,
};
use crate::crypto::{Digest, PublicKey};
use crate::machine::Input;
use crate::membership::register::Register;
use crate::membership::{Notice, UserEvent};
use crate::storage::{LogError, Position};

/// What the replica's thread takes in.
pub(crate) type Inputs = Vec<Input<Consortium>>;

/// Vectors of inputs that wait for the replica; a full queue makes the threads that check wait.
pub(crate) const INBOX_MAX: usize = 256;

/// What our own threads tell the replica's.
pub(crate) enum ToReplica {
    /// A group of records is durable, or failed.
    Durable(u64, Result<Vec<Position>, LogError>),
    /// An answer to an event, or a link that came or went.
    Command(Command),
    /// A heavy engine has computed.
    Computed(Job),
    /// The tables do not need log files below this number any more.
    Prune(u64),
    /// What the ledger remembers of a client's transaction is asked for.
    Recall(PublicKey, u64, oneshot::Sender<Option<Executed>>),
    /// Something for the overlay.
    Notice(Notice),
    /// The operator has this member send a user event.
    UserEvent(UserEvent),
    /// End after what was taken in.
    End,
}

/// Messages from our own threads that may wait: each answers an output, and outputs that want an
/// answer are bounded by [`GROUPS_MAX`] and by the heights that may be executed ahead.
pub(crate) const TO_REPLICA_MAX: usize = 8192 + GROUPS_MAX;

/// Jobs that wait for the thread of engines: one of the group's and one of the committee's.
pub(crate) const JOBS_MAX: usize = 2;

/// Frames that wait for one thread. The network's own bound per member is reached before; a full
/// queue would make its threads wait.
pub(crate) const FRAMES_MAX: usize = 16_384;

/// A client's group that waits to be checked.
pub(crate) struct Submission {
    /// The group.
    pub(crate) group: SignedGroup,
    /// What the client waits for.
    pub(crate) promise: Promise,
    /// Where the answer goes.
    pub(crate) reply: oneshot::Sender<Result<Settlement, Refused>>,
}

/// Submissions that wait to be checked; beyond it they are refused as busy.
pub(crate) const SUBMISSIONS_MAX: usize = 8192;

/// Work for the application.
#[derive(Debug)]
pub(crate) enum ApplicationWork {
    /// Execute a block.
    Block(Execute),
    /// A snapshot is due of the state as it is now.
    Snapshot(Box<Base>),
    /// Roots below this certified height are not asked for any more.
    Certified(Height),
}

/// Blocks that may wait for the application; the genesis document bounds them below that.
pub(crate) const APPLICATION_WORK_MAX: usize = 8192;

/// What the replica's thread tells the notifier.
#[derive(Debug)]
pub(crate) enum News {
    /// A record stands there.
    Saved(Name, Position),
    /// The replica says.
    Event(Event),
    /// What became of the transactions of this group, from memory.
    Recalled(Digest, Vec<Answer>),
}

/// Vectors of news that may wait for the notifier; a full queue makes the replica wait.
pub(crate) const NEWS_MAX: usize = 4096;

/// What is to be done with key files.
#[derive(Debug)]
pub(crate) enum KeyWork {
    /// We have a seat in the announced committee. The register is the replica's own, because the
    /// copy in the shared status may not yet show that we have caught up.
    Answer(Call, Arc<Register>),
    /// A view begins.
    Enter(Box<View>),
    /// A threshold key is under way and may want our part: the newest register tells.
    Generate,
}

/// Calls and views that may wait for the key files; each waits for an answer before the next.
pub(crate) const KEY_WORK_MAX: usize = 64;

/// Something that goes into the tables.
pub(crate) enum TableNote {
    /// A record became durable.
    Saved(Name, Position),
    /// A block was applied; its record is durable.
    Applied(Arc<Applied>, Arc<Vec<Kept>>),
    /// What the application changed up to a sealed height.
    Changes(Height, Vec<Change>),
    /// Rows of blocks up to `floor` are not needed, nor are log files below `before`, once what
    /// still counts in them is saved again.
    Prune {
        /// The last block that goes.
        floor: Height,
        /// Receipts up to there.
        receipts: u64,
        /// The first log file that was written since.
        before: u64,
    },
    /// What stood in log files below this number is saved again, or in these batches.
    Resaved(u64, Vec<Digest>),
    /// What a start needs of log files below this number is saved again, aside from what the tables
    /// hold.
    Settled(u64),
}

/// Vectors of notes that wait; a full queue makes the notifier and the executor wait.
pub(crate) const TABLE_NOTES_MAX: usize = 1024;

/// What the checkpointer is told.
pub(crate) enum CheckpointWork {
    /// A snapshot is due; this is the application's part.
    Take(Box<Base>, application::Snapshot),
    /// A checkpoint block is certified, or the block behind it, which names it to newcomers.
    Certified,
    /// Everything that old log files hold and that still counts is durable once more.
    Resaved,
}

/// Work that may wait for the checkpointer: snapshots beyond it are not taken, and the next one is.
pub(crate) const CHECKPOINT_WORK_MAX: usize = 16;

/// What a member wants of our disk.
#[derive(Debug)]
pub(crate) enum SyncRequest {
    /// See [`Wanted`].
    Wanted(Wanted),
    /// Our vote on where the chain stands, to be sent with the header that it names.
    Anchor(Box<Standing>),
    /// The newest certificate that a former member may have.
    LastCertificate,
}

/// Requests that may wait in one queue.
pub(crate) const SYNC_REQUESTS_MAX: usize = 512;

/// Those of one member: the asks that a newcomer has open at one server, and what keeps its lease.
pub(crate) const SYNC_REQUESTS_OF_ONE_MAX: usize = ASKS_MAX + 4;

/// What the replica asks of whom.
pub(crate) type BlockRequest = (Vec<MemberId>, Message);

/// Questions that may wait; further ones go to the other members.
pub(crate) const BLOCK_REQUESTS_MAX: usize = 16;

/// Keys of forgettable spaces that changed and wait to be settled.
pub(crate) const FORGETTABLE_KEYS_MAX: usize = 65_536;

/// Frames about forgettable values that one member may have waiting: its questions and its answers.
pub(crate) const FORGETTABLE_FRAMES_OF_ONE_MAX: usize = 48;

/// What the overlay keeps and waits to be written: only the newest matters.
pub(crate) const KEPT_MAX: usize = 1;
