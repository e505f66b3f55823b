//! The ledger: all replicated state except the application's state. It is computed from the decided
//! blocks alone.
//!
//! A block is applied in two steps. [`Ledger::begin`] filters out repeated, conflicting and expired
//! transactions, and returns the operations for the application. [`Ledger::finish`] takes their
//! results, and produces the header, the receipts and a verdict for each transaction.
//!
//! Invariants:
//! - Blocks are applied in height order, without gaps. Asserted in `begin`.
//! - The state changes only in [`Ledger::finish`]. Tested by
//!   `results_that_do_not_fit_change_nothing_and_the_block_stays_under_way`.
//! - Once a transaction has executed, no transaction with the same client and sequence number
//!   executes until the first one has expired. From format 4, a transaction with an id is protected
//!   for a day (see `ids`). Tested by `the_ledger_agrees_with_the_naive_one`.
//! - Governance operations, such as votes, are executed by the ledger and never reach the
//!   application. However, a successful vote can tell the application to execute an operation.
//!   Tested by `own_operations_pass_the_application_by_and_their_outcomes_stand_in_their_places`.
//! - Members that have applied the same blocks have the same [`Ledger::digest`]. Tested by
//!   `a_replayed_block_gives_the_same_header`.

mod courses;
pub(crate) mod digest;
mod finish;
mod ids;
mod memory;
mod memory_shares;
mod parts;
mod postponed;
mod remembered;
mod snapshot_encoding;
mod snapshot_schedule;
mod snapshot_sizes;
mod upgrade;
mod verdicts;
mod views;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::quota::Shares;
use consortium_blocks::{
    Body, GENESIS_VERSION, Genesis, Group, Header, LedgerRules, Parameters, Transaction,
    WriteLimits,
};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{Digest, PublicKey, Verifier};
use consortium_machine::mutants::{self, Mutant};
use consortium_membership::register::{self, Register, ThresholdKey};

pub use self::finish::FinishError;
pub(crate) use self::ids::chunk_bytes_max;
pub use self::ids::{
    EarlierKey, IdChange, IdChunk, IdFile, IdScope, StoredIds, id_shares, id_step_blocks, ids_limit,
};
pub use self::memory::{ByPlace, ExternalEntry, ExternalMemory};
pub use self::memory::{Entries, Memory};
pub use self::memory_shares::{RESERVE, Remembered};
pub use self::parts::{Parts, RestoreError};
pub use self::snapshot_schedule::{Base, Snapshots};
pub use self::upgrade::{Consents, Unsupported};
use self::verdicts::{Judgement, judge};
pub use self::views::{Announced, Due, Effect, Views};
use super::OUTCOME_BYTES_MAX;
use super::contract::{Applied, Denied, Execute, Executed, Outcome, Verdict};
use super::message::Block;

/// Identifies a transaction by its client and the sequence number that the client chose.
pub type Name = (PublicKey, u64);

/// The highest timestamp that a leader can propose. Each block needs a later timestamp than its
/// parent, so the limit leaves room for the blocks that follow.
pub const TIMESTAMP_US_MAX: u64 = i64::MAX as u64;

/// Returns whether a block is *sealed*, which means that its header includes the state root and is
/// signed by the committee. Three kinds of block are sealed: every `seal_every`-th block, control
/// blocks such as reconfigurations, and blocks whose proposal requests it.
pub fn is_sealed(height: Height, body: &Body, is_asked: bool, parameters: &Parameters) -> bool {
    let every = u64::from(parameters.seal_every.max(1));
    is_asked || body.is_control() || height.0.is_multiple_of(every)
}

/// A decided proposal with the contents of its batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The height that was decided.
    pub height: Height,
    /// The view that ordered it.
    pub view: ViewId,
    /// The proposed timestamp in microseconds since the Unix epoch.
    pub proposed_us: u64,
    /// Whether the proposal asks for the block to be sealed, meaning that it includes the state
    /// root and the committee signs its header.
    pub is_sealed: bool,
    /// The proposed body.
    pub body: Body,
    /// The transaction groups in the body's batches, in order. A control block, such as a
    /// reconfiguration, has none.
    pub groups: Vec<Group>,
}

impl Decided {
    /// Reconstructs the decided proposal from a stored or fetched block, so that the block can be
    /// executed again.
    ///
    /// The proposal's `is_sealed` flag asks for a header that includes the state root. The flag
    /// itself is not stored, so we set it if the header has a state root. For an application
    /// without a state root, this may give the wrong flag. That is harmless, because the flag then
    /// does not affect the header.
    pub fn replay(block: Block, groups: Vec<Group>) -> Self {
        Self {
            height: block.header.height,
            view: block.header.view,
            proposed_us: block.header.timestamp_us,
            is_sealed: block.header.state.is_some(),
            body: block.body,
            groups,
        }
    }
}

/// A block between [`Ledger::begin`] and [`Ledger::finish`].
#[derive(Clone, Debug)]
struct UnderWay {
    height: Height,
    view: ViewId,
    timestamp_us: u64,
    is_sealed: bool,
    body: Body,
    /// How many bytes the block counts towards the threshold for the next snapshot.
    bytes: u64,
    judgement: Judgement,
    own: courses::Own,
    upgrades: upgrade::Found,
}

/// The replicated state that follows from the decided blocks, apart from the application's.
#[derive(Clone, Debug)]
pub struct Ledger {
    parameters: Parameters,
    /// The newest rules that this program can execute. This is not part of the state.
    supported: LedgerRules,
    /// The consents to an upgrade that this ledger has seen. They are not part of the state either.
    consents: Arc<Consents>,
    verifier: Verifier,
    register: Arc<Register>,
    /// The names of the members that can vote on governance proposals (ballots).
    voters: Arc<BTreeSet<Arc<str>>>,
    /// The names of the members that have joined, but have no vote yet.
    newcomers: Arc<BTreeSet<Arc<str>>>,
    /// The shares that were set by vote, in the form that is passed on with each block.
    shares: Arc<Shares>,
    /// The limits of named clients, in the same form.
    limits: Arc<WriteLimits>,
    parts: Parts,
    tip_digest: Digest,
    memory: Memory,
    ids: ids::Ids,
    under_way: Option<UnderWay>,
    /// The step of a view change that the next block should take, if any: freezing the membership
    /// list or selecting the next committee.
    due: Option<Due>,
    /// The next committee's threshold key, once its generation has succeeded.
    made: Option<Arc<ThresholdKey>>,
    /// The transactions that this ledger's predecessor executed, if it has a predecessor. Each
    /// transaction is stored with a height. Up to that height, this ledger rejects the transaction
    /// to prevent a replay.
    inherited: Arc<BTreeMap<Name, Height>>,
}

impl Ledger {
    /// Creates the ledger of a new chain, at height 0.
    pub fn genesis(genesis: &Genesis) -> Self {
        let register = Register::genesis(genesis);
        Self::new(genesis, Parts::genesis(genesis), register)
    }

    fn new(genesis: &Genesis, parts: Parts, mut register: Register) -> Self {
        register.recall(genesis);

        let mut ledger = Self {
            parameters: genesis.parameters.clone(),
            supported: LedgerRules::new(GENESIS_VERSION, 0),
            consents: Arc::default(),
            verifier: Verifier::ed25519(),
            voters: Arc::new(register.voters_names()),
            newcomers: Arc::new(register.newcomers_names()),
            shares: Arc::new(register.shares()),
            limits: Arc::new(register.write_limits()),
            register: Arc::new(register),
            tip_digest: parts.tip.digest(),
            parts,
            memory: Memory::default(),
            ids: ids::Ids::default(),
            under_way: None,
            due: None,
            made: None,
            inherited: Arc::default(),
        };

        ledger.look_ahead();
        ledger
    }

    /// Sets the scheme that verifies the signatures in the ledger's own operations. The default is
    /// Ed25519.
    pub fn with_verifier(mut self, verifier: Verifier) -> Self {
        self.verifier = verifier;
        self
    }

    /// Gives a successor the partners of its predecessor, unless its register already has them.
    #[must_use]
    pub fn with_inheritance(mut self, inheritance: &register::Inheritance) -> Self {
        if !self.register.has_inherited() {
            Arc::make_mut(&mut self.register).inherit(inheritance);
        }
        self
    }

    /// Restores a ledger from its saved [`Ledger::parts`], [`Ledger::register`] and
    /// [`Ledger::all_executed`]. If `register` is `None`, the genesis register is used. The caller
    /// must then add the stored ids with [`Ledger::with_ids`].
    ///
    /// # Errors
    ///
    /// Returns [`RestoreError`] if the arguments are inconsistent with each other.
    pub fn restore(
        genesis: &Genesis,
        parts: Parts,
        register: Option<Register>,
        entries: impl Entries,
    ) -> Result<Self, RestoreError> {
        let got = parts.tip.chain;
        let want = genesis.chain();
        if got != want {
            return Err(RestoreError::OtherChain { got, want });
        }

        let receipts = parts.tip.receipts;
        if parts.frontier.size() != receipts.size || parts.frontier.root() != receipts.root {
            return Err(RestoreError::Receipts {
                have: parts.frontier.size(),
                want: receipts.size,
            });
        }

        let register = register.unwrap_or_else(|| Register::genesis(genesis));
        let got = *register.chain();
        if got != want {
            return Err(RestoreError::OtherRegister { got, want });
        }

        let tip = parts.tip.height;
        let belongs = |executed: &Executed| {
            executed.height <= tip && executed.expiry >= tip && executed.sequence < receipts.size
        };
        let most = memory_shares::remembered_most(&genesis.parameters, &register);
        let memory = entries.into_memory(most, belongs);
        let memory =
            memory.map_err(|(client, sequence)| RestoreError::Entry { client, sequence })?;

        Ok(Self {
            memory,
            ..Self::new(genesis, parts, register)
        })
    }

    /// Returns the chain state. This is all of the ledger's state except the membership state and
    /// the duplicate detection table.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Returns the remembered transactions, ordered by expiry, client and sequence number.
    pub fn all_executed(&self) -> impl Iterator<Item = (Name, Executed)> {
        self.memory.iter()
    }

    /// Returns the header of the last applied block.
    pub fn tip(&self) -> &Header {
        &self.parts.tip
    }

    /// Returns the digest of the last applied header.
    pub fn tip_digest(&self) -> Digest {
        self.tip_digest
    }

    /// Returns the last applied height.
    pub fn height(&self) -> Height {
        self.parts.tip.height
    }

    /// Returns the parameters from the genesis file.
    pub fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// Returns the number of remembered transactions.
    pub fn remembered(&self) -> usize {
        self.memory.len()
    }

    /// Returns whether a block has begun and waits for its results.
    pub fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// Returns the position and result of a transaction, if it is remembered.
    pub fn executed(&self, client: &PublicKey, sequence: u64) -> Option<Executed> {
        let entry = self.memory.get(&(*client, sequence))?;
        Some(self.memory.executed(entry))
    }

    /// Returns the on-chain membership state (the register): the members, governance ballots and
    /// clients.
    pub fn register(&self) -> &Arc<Register> {
        &self.register
    }

    /// Returns whether `client` may submit `operation`. A permitted client may submit any
    /// operation. Members and applicants for membership may also use their identity keys to submit
    /// governance operations, such as votes.
    pub fn may_submit(&self, client: &PublicKey, operation: &[u8]) -> bool {
        let register = &self.register;
        register.is_client(client) || (register::is_own(operation) && register.knows(client))
    }

    /// Checks whether the transactions in `group` could execute in the next block. This makes only
    /// the checks that are possible before ordering.
    ///
    /// # Errors
    ///
    /// Returns [`Denied::NotListed`] if the client may not submit the transactions, and
    /// [`Denied::Expired`] if an expiry height is out of range.
    pub fn admits(&self, group: &Group) -> Result<(), Denied> {
        let is_permitted =
            |transaction: &Transaction| self.may_submit(&group.client, &transaction.operation);
        if !group.transactions.iter().all(is_permitted) {
            return Err(Denied::NotListed);
        }

        let height = self.height();
        let most = height.plus(self.parameters.expiry_blocks_max.into());
        for transaction in &group.transactions {
            let expiry = transaction.expiry;
            if expiry <= height || expiry > most {
                return Err(Denied::Expired {
                    expiry,
                    height,
                    most,
                });
            }
        }
        Ok(())
    }

    /// Begins the next block and returns the operations to execute. The state does not change until
    /// [`Ledger::finish`] is called.
    ///
    /// # Panics
    ///
    /// Panics if another block has begun, or if the decided proposal is not for the next height and
    /// the current view. Also panics if the ledger [is paused](Ledger::is_paused).
    pub fn begin(&mut self, decided: Decided) -> Execute {
        let tip = &self.parts.tip;
        assert!(
            self.under_way.is_none(),
            "the previous block must be finished before the next one begins"
        );
        assert_eq!(
            decided.height,
            tip.height.next(),
            "blocks must be applied in height order, without gaps"
        );
        assert_eq!(
            decided.view, self.parts.views.present,
            "a block must belong to the current view"
        );
        assert!(!self.is_paused(), "a block must execute under known rules");

        let Decided {
            height,
            view,
            body,
            groups,
            ..
        } = decided;
        assert!(
            groups.is_empty() || !body.is_control(),
            "a control block, such as a reconfiguration, must not contain transactions"
        );

        let body = self.effective(body);
        let bytes = groups.iter().map(self::snapshot_schedule::weigh).sum();
        self.memory.move_in(&groups);
        let judgement = judge(self, height, groups);

        let timestamp_us = timestamp(tip.timestamp_us, decided.proposed_us);
        let (operations, mut signers, mut own) =
            courses::sort(self, height, timestamp_us, &judgement.fresh);

        let upgrades = upgrade::find(self, &judgement.fresh, &mut own);
        let new_rules = upgrades.new_rules();
        if mutants::is(Mutant::EarlyRules)
            && let Some(rules) = new_rules
            && self.supported.covers(rules)
        {
            signers = signers.under(rules);
        }

        // Members that pause after a switch cannot sign a later header, so it needs its own seal.
        let is_asked = decided.is_sealed || new_rules.is_some();
        let execute = Execute {
            height,
            timestamp_us,
            is_sealed: is_sealed(height, &body, is_asked, &self.parameters),
            operations,
            signers,
        };

        self.under_way = Some(UnderWay {
            height,
            view,
            timestamp_us: execute.timestamp_us,
            is_sealed: execute.is_sealed,
            body,
            bytes,
            judgement,
            own,
            upgrades,
        });
        execute
    }
}

impl Applied {
    /// Returns the entries that this block added to or updated in the duplicate detection table. A
    /// store must first delete the entries whose expiry is below this block, and then write these.
    /// A repeated transaction can appear more than once, with the same value.
    pub fn entries(&self) -> impl Iterator<Item = (Name, Executed)> {
        self.answers.iter().filter_map(|answer| {
            let name = (answer.client, answer.sequence);
            match &answer.verdict {
                Verdict::Executed(executed) | Verdict::Repeated(executed) => {
                    Some((name, remembered(executed)))
                }
                Verdict::Completed(_)
                | Verdict::Conflict
                | Verdict::PossibleRetry
                | Verdict::Expired
                | Verdict::Busy
                | Verdict::NotListed => None,
            }
        })
    }
}

/// Returns the timestamp for a block, which is always later than its parent's.
fn timestamp(previous_us: u64, proposed_us: u64) -> u64 {
    // The cap prevents a leader from proposing a time so late that no later one exists.
    previous_us
        .saturating_add(1)
        .max(proposed_us.min(TIMESTAMP_US_MAX))
}

/// Returns the form in which an executed transaction is remembered. The result is truncated to
/// [`OUTCOME_BYTES_MAX`], but the digest still covers the whole result.
pub fn remembered(executed: &Executed) -> Executed {
    let Outcome { code, bytes } = &executed.outcome;
    Executed {
        sequence: executed.sequence,
        height: executed.height,
        index: executed.index,
        operation: executed.operation,
        expiry: executed.expiry,
        outcome: Outcome {
            code: *code,
            bytes: result_bytes(&bytes[..bytes.len().min(OUTCOME_BYTES_MAX)]),
        },
        outcome_digest: executed.outcome_digest,
    }
}

/// A table of all 256 byte values. One-byte results point into it, so that they need no allocation.
static BYTES: [u8; 256] = {
    let mut bytes = [0; 256];
    let mut at = 0;
    while at < 256 {
        bytes[at] = at as u8;
        at += 1;
    }
    bytes
};

/// Copies a result, so that it does not keep a larger buffer alive. Most results are a single byte.
/// Those point into the static table [`BYTES`] and need no allocation.
fn result_bytes(result: &[u8]) -> Bytes {
    match result {
        [byte] => Bytes::from_static(std::slice::from_ref(&BYTES[usize::from(*byte)])),
        result => Bytes::copy_from_slice(result),
    }
}
