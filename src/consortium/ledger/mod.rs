//! The ledger: everything that follows from the decided prefix.
//!
//! In: decided bodies with their groups, in height order, and the application's results.
//! Out: what executes, then the header, the receipts and an answer per transaction.
//! Holds: operations of the ledger itself never reach the application, but what a ballot carries
//! for it does; heights follow each other without a gap; while a (client, sequence) is remembered
//! it never executes again; state changes only in [`Ledger::finish`]; two members that applied
//! the same prefix have the same [`Ledger::digest`].
//! Elsewhere: what an operation does (`application`), where entries are kept (`storage`), which
//! bodies are decided (`fsm`).

mod courses;
pub(crate) mod digest;
mod finish;
mod memory;
mod parts;
mod remembered;
mod snapshot_schedule;
mod verdicts;
mod views;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

pub use self::finish::FinishError;
pub(crate) use self::memory::ByPlace;
pub use self::memory::{Entries, Memory};
pub use self::parts::{Parts, RestoreError};
pub use self::snapshot_schedule::{Base, Snapshots};
use self::verdicts::{Judgement, judge};
pub use self::views::{Announced, Due, Effect, Views};
use super::OUTCOME_BYTES_MAX;
use super::contract::{Applied, Denied, Execute, Executed, Outcome, Verdict};
use super::message::Block;
use crate::blocks::{Body, Genesis, Group, Header, Parameters, Transaction};
use crate::committee::{Height, ViewId};
use crate::crypto::{Digest, PublicKey, Verifier};
use crate::membership::register::{self, Register, ThresholdKey};

/// What names a transaction: its client and the client's sequence.
pub type Name = (PublicKey, u64);

/// The largest timestamp that a block gets by a proposal, so that there is always a later one.
pub const TIMESTAMP_US_MAX: u64 = i64::MAX as u64;

/// Whether the block at `height` is sealed, that is, gets PERSIST votes and the application's root:
/// every k-th, every control block, and any whose proposal asks for it.
pub fn is_sealed(height: Height, body: &Body, is_asked: bool, parameters: &Parameters) -> bool {
    let every = u64::from(parameters.seal_every.max(1));
    is_asked || body.is_control() || height.0.is_multiple_of(every)
}

/// A decided body, with its batches resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// Its height.
    pub height: Height,
    /// The view that ordered it.
    pub view: ViewId,
    /// The timestamp that its proposal names, in microseconds since the Unix epoch.
    pub proposed_us: u64,
    /// Whether its proposal asks for a seal.
    pub is_sealed: bool,
    /// What was ordered.
    pub body: Body,
    /// The groups of its batches, in order; none for a control body.
    pub groups: Vec<Group>,
}

impl Decided {
    /// A block of the archive to be applied again; its header stands for the proposal.
    ///
    /// A seal that the proposal asked for shows in the header as the application's root; where the
    /// application keeps none the header does not depend on it.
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
    /// Bytes of its operations.
    bytes: u64,
    judgement: Judgement,
    own: courses::Own,
}

/// The state that follows from the decided prefix.
#[derive(Clone, Debug)]
pub struct Ledger {
    parameters: Parameters,
    verifier: Verifier,
    register: Arc<Register>,
    /// The names of the members who have a vote.
    voters: Arc<BTreeSet<Arc<str>>>,
    parts: Parts,
    tip_digest: Digest,
    memory: Memory,
    under_way: Option<UnderWay>,
    /// What the next block should have.
    due: Option<Due>,
    /// What the generation of the next committee's threshold key came to.
    made: Option<Arc<ThresholdKey>>,
    /// Names that a predecessor remembered; up to these heights they execute nothing.
    inherited: Arc<BTreeMap<Name, Height>>,
}

impl Ledger {
    /// The ledger of a new chain, at height 0.
    pub fn genesis(genesis: &Genesis) -> Self {
        let register = Register::genesis(genesis);
        Self::new(genesis, Parts::genesis(genesis), register)
    }

    fn new(genesis: &Genesis, parts: Parts, mut register: Register) -> Self {
        register.recall(&genesis.founders);
        let mut ledger = Self {
            parameters: genesis.parameters.clone(),
            verifier: Verifier::ed25519(),
            voters: Arc::new(register.voters_names()),
            register: Arc::new(register),
            tip_digest: parts.tip.digest(),
            parts,
            memory: Memory::default(),
            under_way: None,
            due: None,
            made: None,
            inherited: Arc::default(),
        };
        ledger.look_ahead();
        ledger
    }

    /// The same ledger, which checks the signatures in its own operations under `verifier`;
    /// ed25519 where nothing is said.
    pub fn with_verifier(mut self, verifier: Verifier) -> Self {
        self.verifier = verifier;
        self
    }

    /// The ledger that [`Ledger::parts`], [`Ledger::register`] and [`Ledger::entries`] were taken
    /// from, entries in any order or as a whole memory; without a register, the one of genesis.
    ///
    /// Errors: [`RestoreError`] where they contradict each other.
    pub fn restore(
        genesis: &Genesis,
        parts: Parts,
        register: Option<Register>,
        entries: impl Entries,
    ) -> Result<Self, RestoreError> {
        let (got, want) = (parts.tip.chain, genesis.chain());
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
        let most = genesis.parameters.remembered_max as usize;
        let memory = entries.into_memory(most, belongs);
        let memory =
            memory.map_err(|(client, sequence)| RestoreError::Entry { client, sequence })?;
        Ok(Self {
            memory,
            ..Self::new(genesis, parts, register)
        })
    }

    /// Where it stands; together with [`Ledger::entries`] all that is to be kept.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// What it remembers, by expiry, client and sequence.
    pub fn all_executed(&self) -> impl Iterator<Item = (Name, Executed)> {
        self.memory.iter()
    }

    /// The same as [`Ledger::all_executed`] by reference, which takes far more memory: the ledger
    /// keeps a copy of each until the next block.
    pub fn entries(&self) -> impl Iterator<Item = (Name, &Executed)> {
        self.memory.lend_all()
    }

    /// The last applied header.
    pub fn tip(&self) -> &Header {
        &self.parts.tip
    }

    /// The digest of the last applied header.
    pub fn tip_digest(&self) -> Digest {
        self.tip_digest
    }

    /// The last applied height.
    pub fn height(&self) -> Height {
        self.parts.tip.height
    }

    /// What is settled at genesis.
    pub fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// Transactions that are remembered.
    pub fn remembered(&self) -> usize {
        self.memory.len()
    }

    /// Whether a block waits for its results.
    pub fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// What a remembered transaction gave.
    pub fn executed(&self, client: &PublicKey, sequence: u64) -> Option<Executed> {
        let entry = self.memory.get(&(*client, sequence))?;
        Some(self.memory.executed(entry))
    }

    /// The same as [`Ledger::executed`] by reference, for which the ledger keeps a copy until the
    /// next block.
    pub fn answer(&self, client: &PublicKey, sequence: u64) -> Option<&Executed> {
        self.memory.lend(&(*client, sequence))
    }

    /// The members, and what else is changed by operations of the ledger itself.
    pub fn register(&self) -> &Arc<Register> {
        &self.register
    }

    /// Whether `client` may submit this operation: a listed client any, an identity key that the
    /// register knows those of the ledger itself.
    pub fn may_submit(&self, client: &PublicKey, operation: &[u8]) -> bool {
        let register = &self.register;
        register.is_client(client) || register::is_own(operation) && register.knows(client)
    }

    /// Whether `group` may still execute in the next block, as far as anybody can tell before it is
    /// ordered.
    ///
    /// Errors: [`Denied::NotListed`] and [`Denied::Expired`].
    pub fn admits(&self, group: &Group) -> Result<(), Denied> {
        let may = |t: &Transaction| self.may_submit(&group.client, &t.operation);
        if !group.transactions.iter().all(may) {
            return Err(Denied::NotListed);
        }
        let height = self.height();
        let most = height.plus(self.parameters.expiry_blocks_max.into());
        let out_of_range = |expiry: &Height| *expiry <= height || *expiry > most;
        let expiries = group.transactions.iter().map(|t| t.expiry);
        match { expiries }.find(out_of_range) {
            Some(expiry) => Err(Denied::Expired {
                expiry,
                height,
                most,
            }),
            None => Ok(()),
        }
    }

    /// Takes the next decided body and says what executes. Nothing is changed until
    /// [`Ledger::finish`] has the results.
    ///
    /// The caller applies heights in order and one at a time, and no view goes back.
    pub fn begin(&mut self, decided: Decided) -> Execute {
        let tip = &self.parts.tip;
        assert!(self.under_way.is_none(), "one block at a time");
        assert_eq!(
            decided.height,
            tip.height.next(),
            "heights are applied in order"
        );
        assert_eq!(
            decided.view, self.parts.views.present,
            "a block is of the present view"
        );
        let Decided {
            height,
            view,
            body,
            groups,
            ..
        } = decided;
        assert!(
            groups.is_empty() || !body.is_control(),
            "a control body has no transactions"
        );
        let body = self.effective(body);
        let bytes = groups.iter().map(self::snapshot_schedule::weigh).sum();
        let judgement = judge(self, height, groups);
        let (operations, signers, own) = courses::sort(self, height, &judgement.fresh);
        let execute = Execute {
            height,
            timestamp_us: timestamp(tip.timestamp_us, decided.proposed_us),
            is_sealed: is_sealed(height, &body, decided.is_sealed, &self.parameters),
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
        });
        execute
    }
}

impl Applied {
    /// The entries that this block set in the memory of transactions, to be kept after those in
    /// `forgotten` are deleted; a name that repeats stands in it more than once, alike.
    pub fn entries(&self) -> impl Iterator<Item = (Name, Executed)> {
        self.answers.iter().filter_map(|answer| {
            let name = (answer.client, answer.sequence);
            match &answer.verdict {
                Verdict::Executed(executed) | Verdict::Repeated(executed) => {
                    Some((name, remembered(executed)))
                }
                Verdict::Conflict | Verdict::Expired | Verdict::Busy | Verdict::NotListed => None,
            }
        })
    }
}

/// The timestamp of the block after one at `previous_us`.
fn timestamp(previous_us: u64, proposed_us: u64) -> u64 {
    // A leader far in the future must not use up the timestamps of those after it.
    previous_us
        .saturating_add(1)
        .max(proposed_us.min(TIMESTAMP_US_MAX))
}

/// What is remembered of an answer: its result is cut to [`OUTCOME_BYTES_MAX`], its digest is not.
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

/// Every byte, to lend.
static BYTES: [u8; 256] = {
    let (mut bytes, mut at) = ([0; 256], 0);
    while at < 256 {
        bytes[at] = at as u8;
        at += 1;
    }
    bytes
};

/// A result that holds on to no buffer from which it was cut. Most have one byte, which is lent.
fn result_bytes(result: &[u8]) -> Bytes {
    match result {
        [byte] => Bytes::from_static(std::slice::from_ref(&BYTES[usize::from(*byte)])),
        result => Bytes::copy_from_slice(result),
    }
}
