//! Responds to resubmitted transactions with their remembered results, without ordering them again.
//!
//! A verdict is given here only if ordering the transaction would produce the same verdict and
//! change nothing. The exception is a remembered id, which is reported even if the transaction has
//! expired, or if the ledger's format would let it execute again.

use consortium_blocks::{CheckedBatch, Group, Transaction};
use consortium_crypto::PublicKey;
use consortium_machine::mutants::{self, Mutant};

use super::Ledger;
use super::ids::{IdUse, ReplacedKeys};
use super::memory::Entry;
use crate::{Answer, Verdict};

impl Ledger {
    /// Returns the verdict for each transaction in `group`, if none of them needs to be ordered.
    ///
    /// A transaction needs to be ordered if it could still execute. A duplicate also needs to be
    /// ordered if it has a later expiry than the original, because the ledger must then remember it
    /// for longer. In these cases the result is `None`. It is also `None` if all the transactions
    /// have simply expired, because [`Ledger::admits`] reports that in more detail.
    pub fn recall(&self, group: &Group) -> Option<Vec<Answer>> {
        let client = group.client;
        let is_alone = group.transactions.len() == 1;
        let recalled = group.transactions.iter().map(|transaction| {
            Some(Answer {
                client,
                sequence: transaction.sequence,
                verdict: self.recall_one(&client, transaction, is_alone)?,
            })
        });
        let answers = recalled.collect::<Option<Vec<Answer>>>()?;

        let is_expired = |answer: &Answer| answer.verdict == Verdict::Expired;
        if answers.iter().all(is_expired) && self.admits(group).is_err() {
            return None;
        }
        Some(answers)
    }

    fn recall_one(
        &self,
        client: &PublicKey,
        transaction: &Transaction,
        is_alone: bool,
    ) -> Option<Verdict> {
        let height = self.height();
        let expiry = transaction.expiry;
        if !self.may_submit(client, &transaction.operation) {
            return None;
        }

        let name = (*client, transaction.sequence);
        let before = self.memory.get(&name);
        let is_same = before.is_some_and(|entry| entry.operation == transaction.digest());
        if let Some(entry) = before
            && is_same
            && expiry <= entry.expiry
        {
            return Some(Verdict::Repeated(self.memory.executed(entry)));
        }

        // While the whole result is remembered, a retry is ordered, so that it extends the expiry.
        let can_extend = before.is_some_and(|entry| entry.expiry > height) && expiry > height;
        if is_alone
            && !can_extend
            && let Some(verdict) = self.recall_id(&name, transaction)
        {
            return Some(verdict);
        }
        if is_alone && let Some(verdict) = self.recall_id_of_earlier_key(client, transaction) {
            return Some(verdict);
        }

        let most = height.plus(self.parameters.expiry_blocks_max.into());
        let is_inherited = self.inherited.get(&name).is_some_and(|last| *last > height);
        if expiry <= height || expiry > most || is_inherited {
            return Some(Verdict::Expired);
        }

        if is_alone && before.is_none() {
            let id_use = self.id_use(client, transaction, &mut ReplacedKeys::default());
            return (id_use == IdUse::PossibleRetry).then_some(Verdict::PossibleRetry);
        }

        let is_taken = before.is_some_and(|entry| !is_same && entry.expiry > height);
        is_taken.then_some(Verdict::Conflict)
    }

    /// Returns whether ordering the transactions in `group` would have no effect. That is the case
    /// if none would execute, and none would extend the time for which the ledger remembers an
    /// earlier execution.
    pub(crate) fn has_ended(&self, group: &Group) -> bool {
        let height = self.height();

        // A different operation with the same sequence number is a conflict only if the earlier
        // entry expires after the current height. Otherwise the entry is deleted before the next
        // block, and the new operation could execute.
        let settles = |before: Entry, transaction: &Transaction| {
            let is_taken = || before.expiry > height && before.operation != transaction.digest();
            transaction.expiry <= before.expiry || is_taken()
        };

        let is_over = |transaction: &Transaction| {
            let name = (group.client, transaction.sequence);
            let is_settled = match self.memory.get(&name) {
                Some(before) => settles(before, transaction),
                None => group.transactions.len() == 1 && self.ids.agreed(&name).is_some(),
            };
            transaction.expiry <= height || is_settled
        };

        group.transactions.iter().all(is_over) && !mutants::is(Mutant::TakenAgain)
    }

    /// Returns whether ordering `batch` would have no effect.
    ///
    /// After a restart, we use this check to drop such batches instead of restoring them from the
    /// log. Without it, a committed batch that was logged after its block would look uncommitted.
    /// We would then keep retransmitting the batch, although no other member would accept it again.
    pub(crate) fn has_settled(&self, batch: &CheckedBatch) -> bool {
        batch.groups.iter().all(|group| self.has_ended(group))
    }
}
