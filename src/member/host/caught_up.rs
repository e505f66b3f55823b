//! Tells the ledger that this member has caught up, so that it can be selected for the committee.
//!
//! A member that joins or rejoins has the status `joining` until it submits a transaction with the
//! digest of a recent block. The member retries on a timer. It cannot wait for a new block before
//! retrying, because an idle ledger produces no block until this transaction arrives.

use bytes::Bytes;
use consortium_blocks::{Parameters, Transaction};
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use consortium_machine::{Span, Time};
use consortium_membership::register::{Marks, Operation, Register, Status};

/// The number of blocks after which a member's own transaction expires. A "caught up" transaction
/// quotes a recent block's digest, and the ledger accepts that digest for about as many blocks.
const EXPIRY_BLOCKS: u64 = 512;
/// The minimum time between two attempts, so that rejected ones do not fill the ledger.
const RETRY_AFTER: Span = Span::from_ms(1_000);

/// Paces the attempts to get one of this member's own transactions executed, so that at most one is
/// pending at a time.
///
/// The delay between attempts is measured in blocks that this member has applied, so a member that
/// is far behind does not flood the ledger with retries.
#[derive(Debug)]
pub struct Attempts {
    expiry_blocks: u64,
    rest_blocks: u64,
    /// Our height at the last attempt.
    last: Option<Height>,
    is_pending: bool,
}

impl Attempts {
    /// Creates a series of attempts that are at least `rest_blocks` blocks apart.
    pub fn new(parameters: &Parameters, rest_blocks: u64) -> Self {
        Self {
            expiry_blocks: EXPIRY_BLOCKS.min(parameters.expiry_blocks_max.into()),
            rest_blocks,
            last: None,
            is_pending: false,
        }
    }

    /// Returns whether the last attempt is still pending at `height`, or is too recent to repeat.
    pub fn must_wait(&self, height: Height) -> bool {
        let Some(last) = self.last else {
            return false;
        };

        // An expired transaction may never get a response.
        let is_open = self.is_pending && height <= last.plus(self.expiry_blocks);
        is_open || height < last.plus(self.rest_blocks)
    }

    /// Starts an attempt at `height`, and returns the transaction to sign and submit. `sequence`
    /// must be random, because the member does not remember which numbers it has used.
    pub fn begin(&mut self, height: Height, sequence: u64, operation: Bytes) -> Transaction {
        self.last = Some(height);
        self.is_pending = true;

        Transaction {
            sequence,
            expiry: height.plus(self.expiry_blocks),
            operation,
        }
    }

    /// Records that the last attempt was executed or rejected.
    pub fn on_response(&mut self) {
        self.is_pending = false;
    }
}

/// Decides when to submit [`Operation::CaughtUp`].
#[derive(Debug)]
pub struct CaughtUpNotice {
    me: MemberId,
    admission: Option<PublicKey>,
    last_attempt: Option<Time>,
}

impl CaughtUpNotice {
    /// Creates the state for member `me`. If the member has a pending request to join, `admission`
    /// is the consensus key in that request.
    pub fn new(me: MemberId, admission: Option<PublicKey>) -> Self {
        Self {
            me,
            admission,
            last_attempt: None,
        }
    }

    /// Returns a "caught up" operation if the ledger is waiting for one from us and a new attempt
    /// is due. As proof, the operation quotes the newest of the recent block digests (`marks`).
    /// These digests and the membership list (`register`) come from the state at `height`.
    pub fn poll(
        &mut self,
        now: Time,
        height: Height,
        register: &Register,
        marks: &Marks,
        attempts: &Attempts,
    ) -> Option<Operation> {
        // While we replay old blocks, the membership list may still describe an earlier membership
        // of ours, which had a different key. Ignore that entry.
        let is_awaited = register.get(&self.me).is_some_and(|own| {
            let has_our_key = self.admission.is_none() || own.consensus() == self.admission;
            own.status == Status::Joining && has_our_key
        });
        let is_early = self.last_attempt.is_some_and(|at| now - at < RETRY_AFTER);
        if !is_awaited || is_early || attempts.must_wait(height) {
            return None;
        }

        let mark = marks.last()?;
        self.last_attempt = Some(now);
        Some(Operation::CaughtUp(mark.height, mark.digest))
    }
}
