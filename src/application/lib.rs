//! The interface for applications, which are the replicated state machines that run on the ledger.
//!
//! The ledger orders operations and verifies their signatures, and an [`Application`] gives them
//! their meaning. [`kv`] is built in, and a [`Registry`] finds an application by the name in the
//! genesis file.
//!
//! The *host*, which is normally a member, drives an application from one thread and has it execute
//! each block. A block is *sealed* if the committee signs its header. After a sealed block, the
//! host stores the result of [`Application::drain_changes`]. Once a newer state root is certified,
//! the host frees older ones with [`Application::release`]. Other threads read through a
//! [`Reader`], which is a cheap immutable view of the state.
//!
//! Every application must follow these rules:
//! - It is deterministic. The same blocks produce the same outcomes, state roots and snapshot bytes
//!   on every member.
//! - An operation that fails changes nothing. It stays in its block with a non-zero result code.
//! - No operation causes a panic, whatever its bytes are.

pub mod forgettable;
pub mod kv;
pub mod map;
pub mod queries;
pub mod read;
mod registry;
mod services;
mod state_machine;
mod store;
pub mod typed;
mod usage;
pub mod words;

#[cfg(test)]
mod tests;

use std::any::Any;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::GENESIS_VERSION;
pub use consortium_blocks::{LedgerRules, Outcome, Signer, Signers};
use consortium_crypto::Digest;
/// The crate with which a program registers a [`Plugin`].
pub use inventory;
use serde_json::Value;

pub use self::kv::{Handled, Handler, QueryHandler, State};
pub use self::read::ReadError;
pub use self::registry::{Plugin, Registration, Registry, RegistryError};
pub use self::registry::{code_name, offers};
pub use self::services::{KeyAccess, Reach, Service, Unprovided};
pub use self::state_machine::{Context, Replicated, StateMachine};
pub use self::store::{Image, Piece, Store, Stored, UnstoredPages};
pub use self::store::{PageAddress, Paged, Pieces, PutEntry, SavedEntries, SavedEntry};
pub use self::usage::{ResourceUse, Usage};

/// The part of a block that an application executes.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// The block's height, which is greater than that of every block executed before. Heights may
    /// be skipped if their blocks contain no operations.
    pub height: u64,
    /// The block's timestamp in microseconds since the Unix epoch. It increases from block to block
    /// and is the same on every member, so use it instead of a clock.
    pub timestamp_us: u64,
    /// The operations to execute, in order.
    pub operations: &'a [&'a [u8]],
    /// Whether the committee signs this block's header. If so, the application must compute the
    /// state root.
    pub sealed: bool,
}

/// The result of executing a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// One outcome per operation, in order.
    pub results: Vec<Outcome>,
    /// The state root after the block. It is present only if [`Block::sealed`] is set and the
    /// application has an authenticated state.
    pub state_root: Option<Digest>,
}

/// A change for the member to store on disk: a key with its new value, or with `None` if it was
/// deleted.
pub type Change = (Bytes, Option<Bytes>);

/// The state at one height as a stream of chunks, which later execution does not affect.
pub struct Snapshot {
    /// The height of the last block that the snapshot includes.
    pub height: u64,
    /// The digest of the state, equal to [`Application::state_digest`] at that height.
    pub digest: Digest,
    /// The serialised state, which is identical on every member. Each chunk becomes one segment of
    /// a checkpoint.
    pub chunks: Box<dyn Iterator<Item = Bytes> + Send>,
}

/// The result of a dry run.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tried {
    /// The outcome that the operation would have.
    pub outcome: Outcome,
    /// The keys on which the outcome depends.
    pub keys: Vec<Bytes>,
    /// The key of the operation whose check failed. The text of the outcome does not name it.
    pub failed_key: Option<Bytes>,
}

impl Tried {
    /// Creates the result of a dry run.
    pub fn new(outcome: Outcome, keys: Vec<Bytes>, failed_key: Option<Bytes>) -> Self {
        Self {
            outcome,
            keys,
            failed_key,
        }
    }
}

/// An immutable view of one state, which any thread can read while execution continues.
pub trait Reader: Send + Sync {
    /// Returns the height of the last block that this state includes.
    fn height(&self) -> u64;

    /// Runs a read-only query. The application defines the encoding of the request and the
    /// response.
    ///
    /// # Errors
    ///
    /// [`QueryError::Malformed`] if the request cannot be decoded.
    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError>;

    /// Returns a proof of the value of `key` under the state root `root`. Roots are retained only
    /// for blocks whose header the committee signs. [`Application::verify`] can check the proof.
    ///
    /// # Errors
    ///
    /// - [`QueryError::Root`] if that root is not retained.
    /// - [`QueryError::Uncertified`] if the application has no authenticated state.
    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError>;

    /// Returns a reader of the earlier state whose Merkle root is `root`. The reader stays valid
    /// until it is dropped.
    ///
    /// Returns `None` if the application cannot read earlier states or has not retained this one. A
    /// state is retained only if the committee signs the header of its block.
    fn sealed(&self, root: &Digest) -> Option<Arc<dyn Reader>> {
        let _ = root;
        None
    }

    /// Estimates how many bytes of stored values `operation` would read in this state.
    ///
    /// A member counts these bytes towards the submitting client's quota, so that short operations
    /// with long results cannot overload the member. The estimate never affects a result. It is
    /// computed for every submitted operation, so it should not read the disk.
    fn read_bytes(&self, operation: &[u8]) -> usize {
        let _ = operation;
        0
    }

    /// Returns the keys and prefixes whose values a rejected write to `keys` could reveal in this
    /// state, beyond those in [`Application::key_access`]. In `records`, a space's rules can do so.
    ///
    /// A token must be allowed to read them to submit such a write, or to see its rejection. The
    /// method should not read the disk.
    fn revealed_by_writes(&self, keys: &[Bytes]) -> Vec<Bytes> {
        let _ = keys;
        Vec::new()
    }

    /// Returns the outcome that the only operation of `block` would have in this state. Returns
    /// `None` if the application cannot try that operation.
    fn dry_run(&self, block: &Block<'_>, signers: &Signers) -> Option<Tried> {
        let _ = (block, signers);
        None
    }

    /// Returns each account's use of the resources that the application divides between the
    /// members. It is called for every scrape of the metrics, so it should not read the disk.
    fn usage(&self) -> Usage {
        Usage::default()
    }

    /// Returns a warning for the operators if the state is near a limit that is not in
    /// [`Reader::usage`]. It appears in `consortium status`.
    fn limit_warning(&self, _rules: LedgerRules) -> Option<String> {
        None
    }

    /// Returns an operation that changes nothing, while the application has work that advances only
    /// with blocks. Some members then keep submitting it, so that the work also ends on an idle
    /// ledger. It is called often, so it should not read the disk.
    fn idle_operation(&self, _rules: LedgerRules) -> Option<Vec<u8>> {
        None
    }

    /// Returns the application's own type of reader, for a service that needs more than this trait
    /// offers. A reader that wraps another one must forward this method, because such a service may
    /// use it to reject operations that would publish a secret.
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }
}

/// A deterministic state machine whose operations and results are bytes.
///
/// See the [module documentation](self) for the rules that it must follow.
pub trait Application: Send + Sync {
    /// Checks whether `operation` may enter a block.
    ///
    /// The result must depend only on the bytes and never on the state, because a member runs
    /// checks on a separate instance, in parallel with execution.
    fn check(&self, operation: &[u8]) -> Result<(), CheckError>;

    /// Returns the newest revision of its own rules that this release of the application supports.
    /// It must support all earlier ones too.
    ///
    /// Raise it in a release that changes results, and apply the change only if
    /// [`Signers::rules`] gives that revision or a later one. The members then move a
    /// running ledger to it with `consortium upgrade`.
    fn revision(&self) -> u32 {
        0
    }

    /// Like [`Application::check`], but for an operation that a client submits directly to this
    /// member.
    ///
    /// Operations that arrive through other members do not go through this check. It may therefore
    /// be stricter, and may differ between releases.
    fn check_submitted(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.check(operation)
    }

    /// Like [`Application::check`], but also accepts the operations that were added up to `rules`.
    /// `check` itself must continue to accept exactly the operations of format 2.
    ///
    /// From format 3, an operation that fails this check gets the result code 256 and is not
    /// executed. For given rules, the result must therefore be the same in every release.
    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        let _ = rules;
        self.check(operation)
    }

    /// Executes one block, whose height must be greater than [`Application::height`].
    fn execute(&mut self, block: &Block<'_>) -> Executed;

    /// Like [`Application::execute`], but also receives the signer of each operation. Members call
    /// this method, so override it to implement access control. [`Signers::rules`] says which
    /// format is in effect for the block.
    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        let _ = signers;
        self.execute(block)
    }

    /// Gives the application temporary disk storage. A member calls this before it executes,
    /// restores or loads anything. The simulator and some other callers provide no storage, so
    /// results must be the same with and without it.
    fn use_store(&mut self, store: Arc<dyn Store>) {
        let _ = store;
    }

    /// Returns the interface through which a member saves a state that is kept in pages on disk.
    /// Other applications are saved through their entries.
    fn paged(&mut self) -> Option<&mut dyn Paged> {
        None
    }

    /// Returns the accounts whose operations in the last block caused more work than their sizes
    /// suggest, each with an estimate of that work in microseconds. The leader uses it to give
    /// other accounts a turn. It never affects a result.
    fn extra_work_us(&self) -> &[(String, u64)] {
        &[]
    }

    /// Returns a digest of the numbers that a [`Paged`] application saves, and that neither its
    /// state root nor [`Reader::usage`] covers. `verify` compares it with that of a replay.
    fn counters_digest(&self) -> Option<Digest> {
        None
    }

    /// Returns the last height that was executed, restored or loaded, which is 0 at genesis.
    fn height(&self) -> u64;

    /// Returns a digest of the state. The digest must depend only on the state's contents, and not
    /// on the operations that produced them.
    fn state_digest(&self) -> Digest;

    /// Returns a reader of the current state.
    fn reader(&self) -> Arc<dyn Reader>;

    /// Calls [`Reader::query`] on the current state.
    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError> {
        self.reader().query(request)
    }

    /// Calls [`Reader::prove`] on the current state.
    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError> {
        self.reader().prove(key, root)
    }

    /// Verifies `proof` against `root`, and returns the value of `key`, or `None` if the key does
    /// not exist. This must not use the state, because clients call it on an empty instance.
    ///
    /// # Errors
    ///
    /// Fails if the proof is invalid.
    fn verify(&self, root: &Digest, key: &[u8], proof: &[u8])
    -> Result<Option<Bytes>, VerifyError>;

    /// Converts an operation to the JSON form that blocks and events show. The default is a hex
    /// string.
    ///
    /// It is called only for an operation that [`Application::check`] accepts, or that
    /// [`Application::check_under`] accepts under some rules. Any other one is shown in hex.
    fn operation_to_json(&self, operation: &[u8]) -> Value {
        hex::encode(operation).into()
    }

    /// Parses the JSON form of an operation. The default accepts a hex string.
    ///
    /// # Errors
    ///
    /// Fails if the JSON is not an operation, or if [`Application::check`] rejects it.
    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        let bytes = operation.as_str().and_then(|text| hex::decode(text).ok());
        let bytes = bytes.ok_or_else(|| CheckError {
            reason: "an operation must be a string of hex digits".to_owned(),
        })?;

        self.check_under(newest_rules(self), &bytes)?;
        Ok(bytes)
    }

    /// Returns the keys or key prefixes that `operation` acts on. Event filters use them to
    /// select operations. Like [`Application::operation_to_json`], it gets only valid operations.
    fn keys(&self, operation: &[u8]) -> Vec<Bytes> {
        let _ = operation;
        Vec::new()
    }

    /// Returns the keys that `operation` reads and writes, for [`Service::PrefixTokens`].
    ///
    /// It can be called with any bytes. If it returns `None`, the operation could reveal anything,
    /// so only a token with the scope `read` may submit or see it.
    fn key_access(&self, operation: &[u8]) -> Option<KeyAccess> {
        let _ = operation;
        None
    }

    /// Returns what the valid `operation` can change. From format 4, the ledger rejects it if that
    /// exceeds the signer's [limit](Signers::limit_of). The answer decides a certified result, so
    /// for an existing operation it must be the same in every release.
    fn reach(&self, operation: &[u8]) -> Reach {
        let _ = operation;
        Reach::Unknown
    }

    /// Like [`Application::reach`], for a ledger with these `rules`. Members call this method.
    /// Override it to keep the answer for bytes that only a later format accepts as an operation.
    fn reach_under(&self, rules: LedgerRules, operation: &[u8]) -> Reach {
        let _ = rules;
        self.reach(operation)
    }

    /// Returns whether the valid `operation` only declines something, or takes back its signer's
    /// earlier approval. A partner [without a sponsor](Signers::lacks_sponsor) may still sign such
    /// an operation, because a sponsor could otherwise hold it to an offer by suspending it. The
    /// answer decides a certified result, like that of [`Application::reach`].
    fn is_withdrawal(&self, operation: &[u8]) -> bool {
        let _ = operation;
        false
    }

    /// Returns whether members should provide `service`. The answer must not depend on the state.
    fn offers(&self, service: Service) -> bool {
        let _ = service;
        false
    }

    /// Returns an example operation in JSON that succeeds on a new ledger. It is shown to users who
    /// try the application for the first time.
    fn first_operation(&self) -> Option<Value> {
        None
    }

    /// Converts the outcome of `operation` to JSON for display.
    fn outcome_to_json(&self, operation: &[u8], outcome: &Outcome) -> Value {
        let _ = operation;
        serde_json::json!({ "code": outcome.code, "bytes": hex::encode(&outcome.bytes) })
    }

    /// Keeps the state with `root` at `height` available for proofs, and returns whether it is
    /// available.
    ///
    /// Executing a block with [`Block::sealed`] set retains its root automatically. The member
    /// calls this method for a state that was loaded or restored.
    fn retain(&mut self, height: u64, root: &Digest) -> bool;

    /// Releases the retained roots of all blocks whose height is less than the given one.
    fn release(&mut self, below: u64);

    /// Returns a snapshot of the current state in non-empty chunks of about `piece_bytes`, and at
    /// most [`SEGMENT_BYTES_MAX`](consortium_blocks::SEGMENT_BYTES_MAX).
    ///
    /// Chunk boundaries must depend only on the contents. Ideally a small change moves few of them,
    /// because a chunk that two snapshots share is stored and downloaded only once.
    fn snapshot(&self, piece_bytes: usize) -> Snapshot;

    /// Replaces the state with the contents of a snapshot. After an error, the state is unchanged.
    ///
    /// The restored entries do not appear in [`Application::drain_changes`]. Instead, the member
    /// clears its local database and refills it from [`Application::entries`].
    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError>;

    /// Returns the changes since the previous call, with one entry per key in key order.
    fn drain_changes(&mut self) -> Vec<Change>;

    /// Returns every entry of the current state, in the form in which a member stores it.
    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send>;

    /// Replaces the state with the entries that the member stored at `height`, which may come in
    /// any order. After an error, the state is unchanged.
    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError>;
}

/// Returns the newest rules that a program with `application` can execute.
pub fn newest_rules(application: &(impl Application + ?Sized)) -> LedgerRules {
    LedgerRules::new(GENESIS_VERSION, application.revision())
}

/// Returns whether `operation` is valid under any rules that `application` supports.
///
/// From format 3, a faulty member can get arbitrary bytes into a block. An application must never
/// see those, because it may rely on its own check when it decodes an operation.
fn is_ever_valid(application: &dyn Application, operation: &[u8]) -> bool {
    let revisions = (0..=application.revision()).rev();
    let mut rules = revisions.flat_map(|revision| {
        (3..=GENESIS_VERSION).map(move |format| LedgerRules::new(format, revision))
    });
    rules.any(|rules| application.check_under(rules, operation).is_ok())
        || application.check(operation).is_ok()
}

/// Returns the JSON form of an operation from a block, or hex if the operation is invalid.
pub fn ordered_json(application: &dyn Application, operation: &[u8]) -> Value {
    if is_ever_valid(application, operation) {
        application.operation_to_json(operation)
    } else {
        hex::encode(operation).into()
    }
}

/// Returns the keys of an operation from a block, or none if the operation is invalid.
pub fn ordered_keys(application: &dyn Application, operation: &[u8]) -> Vec<Bytes> {
    if is_ever_valid(application, operation) {
        application.keys(operation)
    } else {
        Vec::new()
    }
}

/// The bytes of a snapshot, in chunks. The chunk boundaries may differ from those with which the
/// snapshot was written.
pub type Chunks<'a> = &'a mut dyn Iterator<Item = io::Result<Bytes>>;

/// The stored entries of a state, as pairs of key and value.
pub type TableEntries<'a> = &'a mut dyn Iterator<Item = io::Result<(Bytes, Bytes)>>;

/// The reason why an operation may not enter a block. The client that signed the operation is at
/// fault, as is any member that admitted it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("operation refused: {reason}")]
pub struct CheckError {
    /// What is wrong with the operation.
    pub reason: String,
}

/// The reason why a query or a request for a proof failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The request cannot be decoded.
    #[error("request refused: {reason}")]
    Malformed {
        /// What is wrong with the request.
        reason: String,
    },
    /// This member cannot prove anything under the requested state root, because it never retained
    /// that state or has since released it. Ask for a newer root.
    #[error("the state with root {root} is not retained")]
    Root {
        /// The requested root.
        root: Digest,
    },
    /// The application has no authenticated state. To get a provable result, submit the read as a
    /// transaction.
    #[error("this application keeps no authenticated state")]
    Uncertified,
}

/// The reason why a proof is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid proof: {reason}")]
pub struct VerifyError {
    /// What is wrong with the proof.
    pub reason: String,
}

/// The reason why a state could not be restored or loaded. The previous state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The data cannot be decoded.
    #[error("unreadable state: {0}")]
    Read(#[from] ReadError),
    /// An entry is out of order or duplicated.
    #[error("entry {index} is duplicated or out of order")]
    Order {
        /// The position of the entry in the stream.
        index: u64,
    },
    /// The state is larger than any that a valid chain can reach.
    #[error("the state is larger than {max} bytes")]
    Size {
        /// The maximum size in bytes.
        max: u64,
    },
    /// A [`StateMachine`] cannot decode its snapshot, or reproduce an operation's recorded result.
    #[error("the application cannot restore its saved state: {0}")]
    Machine(Box<dyn std::error::Error + Send + Sync>),
    /// Reading the data failed, so the data itself may be valid.
    #[error("cannot read the state: {0}")]
    Source(#[from] io::Error),
}
