//! Replicates a struct of the user's own, which needs only the four methods of [`StateMachine`].
//!
//! A member needs more from an application than such a struct can offer cheaply: a digest and the
//! changes after each block, and an immutable copy for each checkpoint. [`Replicated`] therefore
//! keeps a description of the struct in the Merkle map of `kv`, which provides all of that. The
//! description is the struct's latest snapshot, and a journal of the operations since then. A new
//! snapshot replaces both once the journal has outgrown the old one, so the average cost of an
//! operation does not depend on the size of the state.
//!
//! Invariants:
//! - After each block, restoring the snapshot and applying the journal gives the struct. Tested by
//!   `a_loaded_or_restored_machine_continues_like_the_original`.
//! - The blocks alone decide when a snapshot is taken, because the state root covers it. Tested by
//!   `a_loaded_or_restored_machine_continues_like_the_original`.

mod journal;
mod replicated;
mod saved;

#[cfg(test)]
mod tests;

use std::error::Error;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::replicated::Replicated;
use crate::typed::{Interface, REJECTED};
use crate::{CheckError, LedgerRules, Outcome, Signer};

/// A struct that the members of a ledger replicate. Every ledger starts with its [`Default`].
///
/// All members must compute the same replies, errors, answers and snapshots. The methods must
/// therefore not use the clock, randomness, files or the iteration order of a `HashMap`. They must
/// not panic for any input either, because that would stop every member.
///
/// Operations, queries and their results travel as JSON. A result can have up to
/// [`RESULT_BYTES_MAX`](crate::typed::RESULT_BYTES_MAX) bytes.
/// `docs/use/write-an-application.md` is a tutorial.
pub trait StateMachine: Default + Send + Sync + 'static {
    /// The application's name in the genesis file: lower-case letters, digits and hyphens.
    const NAME: &'static str;

    /// The newest revision of its own rules that this release supports. Raise it in a release that
    /// changes results or snapshots, and make the change depend on [`Context::rules`].
    const REVISION: u32 = 0;

    /// A request to change the state.
    type Operation: Serialize + DeserializeOwned;
    /// The result of a successful operation.
    type Reply: Serialize + DeserializeOwned;
    /// The reason for rejecting an operation.
    type Error: Serialize + DeserializeOwned;
    /// A request to read the state.
    type Query: Serialize + DeserializeOwned;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned;

    /// Executes `operation`, and returns the reply for its submitter.
    ///
    /// # Errors
    ///
    /// Return an error to reject the operation. Nothing is rolled back, so make all checks before
    /// the first change.
    fn apply(
        &mut self,
        operation: Self::Operation,
        context: &Context<'_>,
    ) -> Result<Self::Reply, Self::Error>;

    /// Answers `query`. The members order it among the operations and certify the answer.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Encodes the whole state. Equal states must give equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Decodes the result of [`StateMachine::snapshot`], from this release or an earlier one.
    ///
    /// # Errors
    ///
    /// Return an error if `snapshot` cannot be decoded.
    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>>;

    /// Checks whether `operation` is valid under `rules`, whatever the state is. Correct members
    /// keep an invalid operation out of blocks, and it never reaches [`StateMachine::apply`].
    ///
    /// # Errors
    ///
    /// Return an error that tells the submitter what to correct. An operation that a revision adds
    /// must be an error under all earlier revisions.
    fn check(operation: &Self::Operation, rules: LedgerRules) -> Result<(), CheckError> {
        let _ = (operation, rules);
        Ok(())
    }

    /// Like [`StateMachine::check`], for a query.
    ///
    /// # Errors
    ///
    /// Return an error that tells the submitter what to correct.
    fn check_query(query: &Self::Query, rules: LedgerRules) -> Result<(), CheckError> {
        let _ = (query, rules);
        Ok(())
    }

    /// Returns the size of a snapshot above which the state is full. The default is 1 GiB.
    ///
    /// A full state answers queries, but rejects every operation with the code
    /// [`FULL`](crate::kv::FULL) until a new revision raises the limit. It is a last defence of the
    /// members' memory, so [`StateMachine::apply`] should refuse to grow long before that.
    fn snapshot_bytes_max(rules: LedgerRules) -> u64 {
        let _ = rules;
        1 << 30
    }

    /// Returns an operation that succeeds on a new ledger, which the command line shows as an
    /// example.
    fn first_operation() -> Option<Self::Operation> {
        None
    }
}

impl<M: StateMachine> Interface for M {
    type Operation = M::Operation;
    type Reply = M::Reply;
    type Error = M::Error;
    type Query = M::Query;
    type Answer = M::Answer;

    const APPLICATION: Option<&'static str> = Some(M::NAME);

    fn decode(outcome: &Outcome) -> Option<Result<M::Reply, M::Error>> {
        match outcome.code {
            0 => serde_json::from_slice(&outcome.bytes).ok().map(Ok),
            REJECTED => serde_json::from_slice(&outcome.bytes).ok().map(Err),
            _ => None,
        }
    }
}

/// The time, the signer and the rules of an operation, which are the same on every member.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    timestamp_us: u64,
    signer: &'a Signer,
    rules: LedgerRules,
}

impl<'a> Context<'a> {
    /// Creates a context, with which a unit test can call [`StateMachine::apply`].
    pub fn new(timestamp_us: u64, signer: &'a Signer, rules: LedgerRules) -> Self {
        Self {
            timestamp_us,
            signer,
            rules,
        }
    }

    /// Returns the block time in microseconds since the Unix epoch. Use it instead of a clock.
    pub fn timestamp_us(&self) -> u64 {
        self.timestamp_us
    }

    /// Returns who authorised the operation: a key with its registered name if it has one, or the
    /// members by a ballot.
    pub fn signer(&self) -> &'a Signer {
        self.signer
    }

    /// Returns the rules under which the operation executes, which include the revision.
    pub fn rules(&self) -> LedgerRules {
        self.rules
    }
}

/// Makes a [`StateMachine`] available under its name to the members and the command line of this
/// program. Write `register!(Counter);` once, outside any function.
#[macro_export]
macro_rules! register {
    ($machine:ty) => {
        $crate::inventory::submit! {
            $crate::Registration(&$crate::Replicated::<$machine>::PLUGIN)
        }
    };
}
