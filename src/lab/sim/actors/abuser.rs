//! A Byzantine member that follows the ordering protocol but abuses the application.
//!
//! A correct member rejects malformed and expensive operations when a client submits them. This
//! member puts such operations into its own batches, so that they are ordered and executed. It
//! sends many reads of large values, malformed operations, and many writes to one key.
//!
//! The usual oracles check that the members still agree, recover and serve other clients. The
//! oracle `amplification` checks the memory that a block's results use. It must not be much more
//! than the size of the block's operations plus one copy of each distinct result.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::kv::Operation;
use consortium_blocks::{Batch, Transaction, codec};
use consortium_crypto::SecretKey;
use consortium_machine::To;
use consortium_replica::{Applied, Execute, Execution, Message, OUTCOME_BYTES_MAX, Verdict};

use super::clients;
use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::World;

/// The typical time between two batches. It is chosen so that this member sends about as often as
/// the clients do.
const EVERY_US: u64 = 1_000_000;
/// The number of operations in a batch.
const OPERATIONS: usize = 48;
/// The size of the values that this member reads. A value is over a thousand times larger than the
/// read operation itself.
const VALUE_BYTES: usize = 16 << 10;
/// The number of blocks after which the operations expire. It is within the expiry limit of every
/// simulation run.
const EXPIRY_BLOCKS: u64 = 32;
/// The keys to read. Reads alternate between them, so that two consecutive reads never return the
/// same result.
const KEYS: [&[u8]; 2] = [b"large-0", b"large-1"];

/// The abusing member, and the client key with which it signs.
pub(crate) struct Abuser {
    member: usize,
    key: SecretKey,
    rng: Rng,
    sequence: u64,
}

impl Abuser {
    pub(crate) fn new(member: usize, key: SecretKey, rng: Rng) -> Self {
        Self {
            member,
            key,
            rng,
            sequence: 0,
        }
    }

    /// Returns the operations of one batch, and the name of the report counter for that kind of
    /// batch.
    fn operations(&mut self) -> (Vec<Bytes>, &'static str) {
        match self.rng.below(3) {
            0 => (large_reads(self.byte()), "abuse: large reads"),
            1 => {
                let malformed = (0..OPERATIONS).map(|_| self.malformed());
                (malformed.collect(), "abuse: malformed operations")
            }
            _ => {
                let versions = (0..OPERATIONS).map(|_| put(b"hot", &[self.byte()]));
                (versions.collect(), "abuse: many writes to one key")
            }
        }
    }

    /// Returns a truncated operation, or random bytes. In the second case, the first byte
    /// determines which parser receives them: the ledger's (0), the `kv` application's (1 to 5) or
    /// that of an application which extends `kv` (0x10 and above).
    fn malformed(&mut self) -> Bytes {
        if self.rng.per_mille(300) {
            let whole = put(b"hot", b"value");
            return whole.slice(..=self.rng.index(whole.len() - 1));
        }

        let first = [0, 1, 2, 4, 0x10, 0x11, 0x12, 0xff][self.rng.index(8)];
        let rest = (0..self.rng.below(40)).map(|_| self.byte() % 32);
        std::iter::once(first).chain(rest).collect()
    }

    fn byte(&mut self) -> u8 {
        self.rng.next_u64().to_le_bytes()[0]
    }
}

/// Returns operations that store two large values and then read them again and again.
pub(crate) fn large_reads(fill: u8) -> Vec<Bytes> {
    let puts = [
        put(KEYS[0], &vec![fill; VALUE_BYTES]),
        put(KEYS[1], &vec![!fill; VALUE_BYTES]),
    ];
    let gets = KEYS
        .iter()
        .cycle()
        .map(|key| encode(Operation::Get { key }));
    puts.into_iter().chain(gets).take(OPERATIONS).collect()
}

fn put(key: &[u8], value: &[u8]) -> Bytes {
    encode(Operation::Put { key, value })
}

fn encode(operation: Operation<'_>) -> Bytes {
    operation
        .to_bytes()
        .expect("the operation must be within the size limits")
        .into()
}

impl World {
    /// Lets the abusing member send a batch if it is running, and schedules the next one.
    pub(crate) fn abuse(&mut self) {
        if self.is_calm {
            return;
        }
        let Some(abuser) = &mut self.abuser else {
            return;
        };

        let member = abuser.member;
        let after = abuser.rng.delay(EVERY_US);

        let (operations, counter) = abuser.operations();
        let expiry = self.oracle.height().plus(EXPIRY_BLOCKS);
        let numbered = (abuser.sequence..).zip(operations);
        let transactions = numbered.map(|(sequence, operation)| Transaction {
            sequence,
            expiry,
            operation,
        });
        let transactions: Vec<_> = transactions.collect();
        abuser.sequence += transactions.len() as u64;
        let chain = self.ground.view.chain();
        let (signed, group) = clients::signed(chain, &abuser.key, transactions).into_inner();

        self.later(after, Happening::Abuse);
        if self.members[member].running.is_some() {
            self.oracle.submitted(&group);
            let groups = vec![signed];
            let batch = codec::encode(&Batch { groups });
            self.send_plain(member, To::Members, Message::Batch(batch.into()));
            self.count(counter);
        }
    }

    /// Counts a block in which the abusing member's operations were executed.
    pub(crate) fn count_abuse(&mut self, applied: &Applied) {
        let Some(client) = self.abuser.as_ref().map(|abuser| abuser.key.public()) else {
            return;
        };

        let mut own = applied
            .answers
            .iter()
            .filter(|answer| answer.client == client);
        if own.any(|answer| matches!(answer.verdict, Verdict::Executed(_))) {
            self.count("abuse: blocks executed");
        }
    }

    /// Checks that identical results within a block are stored only once in memory.
    ///
    /// The results may use the size of each distinct result, plus the total size of the block's
    /// operations. The second term is needed because a value that is written twice is stored twice.
    /// Short results are not counted.
    pub(crate) fn judge_results(&mut self, member: usize, block: &Execute, execution: &Execution) {
        if self.abuser.is_none() {
            return;
        }

        let results = execution.outcomes.iter().map(|outcome| &outcome.bytes[..]);
        let long = results.filter(|bytes| bytes.len() > OUTCOME_BYTES_MAX);
        let buffers: BTreeSet<_> = long
            .clone()
            .map(|bytes| (bytes.as_ptr(), bytes.len()))
            .collect();
        let used: usize = buffers.iter().map(|(_, length)| length).sum();

        let distinct: BTreeSet<&[u8]> = long.collect();
        let paid = block.operations.iter().map(Bytes::len);
        let limit: usize = distinct.iter().map(|bytes| bytes.len()).chain(paid).sum();

        if used > limit {
            let height = block.height;
            let what = format!(
                "the results of block {height} take {used} bytes at member {member} (limit {limit})"
            );
            self.breaks("amplification", what);
        }
    }
}
