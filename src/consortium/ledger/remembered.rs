//! Responds to resubmitted transactions with their remembered results, without ordering them again.
//!
//! A verdict is given here only if ordering the transaction would produce the same verdict and
//! change nothing.

use super::Ledger;
use super::memory::Entry;
use crate::blocks::{CheckedBatch, Group, Transaction};
use crate::consortium::{Answer, Verdict};
use crate::crypto::PublicKey;
use crate::mutants::{self, Mutant};

impl Ledger {
    /// Returns the verdict for each transaction in `group`, if none of them needs to be ordered.
    ///
    /// Returns `None` if a transaction could still execute, or would extend its remembered expiry.
    /// Also returns `None` if the whole group has simply expired, because [`Ledger::admits`]
    /// reports that in more detail.
    pub fn recall(&self, group: &Group) -> Option<Vec<Answer>> {
        let client = group.client;
        let recalled = group.transactions.iter().map(|transaction| {
            Some(Answer {
                client,
                sequence: transaction.sequence,
                verdict: self.recall_one(&client, transaction)?,
            })
        });
        let answers = recalled.collect::<Option<Vec<Answer>>>()?;
        let is_expired = |answer: &Answer| answer.verdict == Verdict::Expired;
        let is_plain = answers.iter().all(is_expired) && self.admits(group).is_err();
        (!is_plain).then_some(answers)
    }

    fn recall_one(&self, client: &PublicKey, transaction: &Transaction) -> Option<Verdict> {
        let (height, expiry) = (self.height(), transaction.expiry);
        if !self.may_submit(client, &transaction.operation) {
            return None;
        }
        let name = (*client, transaction.sequence);
        let before = self.memory.get(&name);
        let is_same = before.is_some_and(|e| e.operation == transaction.digest());
        if let Some(entry) = before.filter(|e| is_same && expiry <= e.expiry) {
            return Some(Verdict::Repeated(self.memory.executed(entry)));
        }
        let most = height.plus(self.parameters.expiry_blocks_max.into());
        let is_inherited = self.inherited.get(&name).is_some_and(|last| *last > height);
        if expiry <= height || expiry > most || is_inherited {
            return Some(Verdict::Expired);
        }
        let is_taken = before.is_some_and(|e| !is_same && e.expiry > height);
        is_taken.then_some(Verdict::Conflict)
    }

    /// Returns whether ordering `group` would have no effect: no transaction would execute or
    /// extend its remembered expiry.
    pub(in crate::consortium) fn has_ended(&self, group: &Group) -> bool {
        let height = self.height();
        // Ignore an entry that expires at the current height. It is deleted before the next block,
        // so its sequence number could then be reused for a different operation without a conflict.
        let settles = |before: &Entry, transaction: &Transaction| {
            let is_taken = || before.expiry > height && before.operation != transaction.digest();
            transaction.expiry <= before.expiry || is_taken()
        };
        let is_over = |transaction: &Transaction| {
            let before = self.memory.get(&(group.client, transaction.sequence));
            transaction.expiry <= height || before.is_some_and(|e| settles(e, transaction))
        };
        group.transactions.iter().all(is_over) && !mutants::is(Mutant::TakenAgain)
    }

    /// Returns whether ordering `batch` would have no effect.
    ///
    /// This is also checked after a restart. If a batch was logged later than the block that
    /// committed it, the log makes it look uncommitted. Retransmitting it would be futile, because
    /// no other member would accept it again.
    pub(in crate::consortium) fn has_settled(&self, batch: &CheckedBatch) -> bool {
        batch.groups.iter().all(|group| self.has_ended(group))
    }
}
