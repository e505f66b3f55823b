//! The oracle that limits how often one transaction appears in the chain.
//!
//! Copies are harmless to the state, because a transaction executes at most once. They waste block
//! space, though, and many copies show that some member sends the same transactions in a loop.
//!
//! A transaction with the verdict `Busy` can still execute, so it is right to order it again if
//! somebody asks for that. Each such *retry* allows one more copy of the transactions in it:
//!
//! - A client submits a signed group again while one of its transactions is busy.
//! - A member sends a batch that had a busy transaction, without having applied the batch's block.
//!   For example, the member lags, or has skipped the block by loading a checkpoint. This counts
//!   once for each member, until the batch is ordered again or the member restarts.
//!
//! A member that restarts forgets which batches were ordered. A faulty member that replays one of
//! them can therefore have it ordered once more for each restart.
//!
//! If a client's retry would produce the same batch again, the pool pads that batch by repeating
//! one group. Each earlier form of the batch allows one such repetition.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::{CheckedBatch, Group};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::{Answer, Verdict};

use super::ledger::Name;

/// The maximum number of times that one submission of a transaction may appear in the chain without
/// a retry. Duplicates are possible because several members may receive the submission at once, and
/// each may admit it before it hears from the others.
const COPIES_MAX: usize = 4;

/// How often one transaction was requested, and how often it was ordered.
#[derive(Default)]
struct Tally {
    /// The digests of the signed groups that contained it.
    groups: BTreeSet<Digest>,
    retries: usize,
    /// How many of the `copies` were needed to pad a batch.
    padding: usize,
    copies: usize,
}

/// A batch that had a busy transaction when it was last ordered.
struct Unfinished {
    height: Height,
    names: BTreeSet<Name>,
    /// The members that have applied the block at `height`, or whose retry is already counted.
    spent: BTreeSet<usize>,
}

/// Counts the retries of each transaction, and its appearances in the chain.
#[derive(Default)]
pub(crate) struct Copies {
    tallies: BTreeMap<Name, Tally>,
    /// The transactions that were busy in the last block that contained them.
    busy: BTreeSet<Name>,
    /// The unfinished batches, by their encoding.
    unfinished: BTreeMap<Bytes, Unfinished>,
    /// The digests of the groups in each batch that has ever been unfinished.
    forms: BTreeSet<Vec<Digest>>,
    /// The transactions that were in the chain at the last restart, and have not been replayed yet.
    forgotten: BTreeSet<Name>,
}

impl Copies {
    /// Records a submitted group of transactions.
    pub(super) fn submitted(&mut self, group: &Group) {
        let has_busy = names(group).any(|name| self.busy.contains(&name));
        for name in names(group) {
            let tally = self.tallies.entry(name).or_default();
            let is_new = tally.groups.insert(group.digest);
            tally.retries += usize::from(has_busy && !is_new);
        }
    }

    /// Records that a member has sent an encoded batch.
    pub(crate) fn sent(&mut self, member: usize, batch: &Bytes) {
        if let Some(batch) = self.unfinished.get_mut(batch)
            && batch.spent.insert(member)
        {
            for name in &batch.names {
                self.tallies.entry(*name).or_default().retries += 1;
            }
        }
    }

    /// Records that a member has applied a block, so that it has no reason to resend its batches.
    pub(super) fn applied(&mut self, member: usize, height: Height) {
        for batch in self.unfinished.values_mut() {
            if batch.height == height {
                batch.spent.insert(member);
            }
        }
    }

    /// Records that a member has started, and may have forgotten which batches were ordered.
    pub(super) fn started(&mut self, member: usize) {
        for batch in self.unfinished.values_mut() {
            batch.spent.remove(&member);
        }

        let ordered = self.tallies.iter().filter(|(_, tally)| tally.copies > 0);
        self.forgotten = ordered.map(|(name, _)| *name).collect();
    }

    /// Records that a faulty member has sent `batch`.
    pub(crate) fn replayed(&mut self, batch: &CheckedBatch) {
        for name in batch.groups.iter().flat_map(names) {
            if self.forgotten.remove(&name) {
                let tally = self.tallies.entry(name).or_default();
                tally.retries += tally.copies.min(COPIES_MAX);
            }
        }
    }

    /// Counts the transactions of a new block, and describes each one that exceeds its limit.
    /// `batches` yields the block's batches, and is read only if needed.
    pub(super) fn count(
        &mut self,
        height: Height,
        answers: &[Answer],
        batches: impl Iterator<Item = CheckedBatch>,
    ) -> Vec<String> {
        let name_of = |answer: &Answer| (answer.client, answer.sequence);
        for answer in answers {
            self.busy.remove(&name_of(answer));
        }
        let busy = answers
            .iter()
            .filter(|answer| answer.verdict == Verdict::Busy);
        self.busy.extend(busy.map(name_of));

        if !self.busy.is_empty() || !self.forms.is_empty() {
            batches.for_each(|batch| self.record_batch(height, batch));
        }
        let counted = answers.iter().map(name_of);
        counted.filter_map(|name| self.count_one(name)).collect()
    }

    fn record_batch(&mut self, height: Height, batch: CheckedBatch) {
        let form: Vec<Digest> = batch.groups.iter().map(|group| group.digest).collect();
        for (index, group) in batch.groups.iter().enumerate() {
            let before = &form[..index];
            if self.forms.contains(before) && before.contains(&group.digest) {
                for name in names(group) {
                    self.tallies.entry(name).or_default().padding += 1;
                }
            }
        }

        let names: BTreeSet<Name> = batch.groups.iter().flat_map(names).collect();
        if names.is_disjoint(&self.busy) {
            self.unfinished.remove(&batch.bytes);
            return;
        }

        let unfinished = Unfinished {
            height,
            names,
            spent: BTreeSet::new(),
        };
        self.unfinished.insert(batch.bytes, unfinished);
        self.forms.insert(form);
    }

    fn count_one(&mut self, name: Name) -> Option<String> {
        let tally = self.tallies.entry(name).or_default();
        tally.copies += 1;

        let groups = tally.groups.len().max(1);
        let retries = tally.retries;
        let count = tally.copies.saturating_sub(tally.padding);
        (count > COPIES_MAX * groups + retries).then(|| {
            format!(
                "the transaction with sequence number {} was submitted in {groups} transaction \
                 groups and retried {retries} times, but was ordered {count} times",
                name.1
            )
        })
    }
}

fn names(group: &Group) -> impl Iterator<Item = Name> {
    let transactions = group.transactions.iter();
    transactions.map(|transaction| (group.client, transaction.sequence))
}

#[cfg(test)]
mod tests {
    use consortium_blocks::Transaction;
    use consortium_crypto::SecretKey;

    use super::*;

    /// The numbers of two groups, each with one transaction that always gets this verdict.
    const BUSY: u8 = 1;
    const EXPIRED: u8 = 2;
    const HEIGHT: Height = Height(1);

    fn group(number: u8) -> Group {
        Group {
            client: SecretKey::from_seed([number; 32]).public(),
            digest: Digest([number; 32]),
            transactions: vec![Transaction {
                sequence: number.into(),
                expiry: Height(100),
                operation: Bytes::new(),
            }],
        }
    }

    fn batch(numbers: &[u8]) -> CheckedBatch {
        CheckedBatch {
            digest: Digest::ZERO,
            bytes: Bytes::copy_from_slice(numbers),
            groups: numbers.iter().copied().map(group).collect(),
        }
    }

    /// Orders a block with these batches, and returns the violations.
    fn order(copies: &mut Copies, batches: &[&[u8]]) -> Vec<String> {
        let answer = |number: u8| Answer {
            client: group(number).client,
            sequence: number.into(),
            verdict: if number == BUSY {
                Verdict::Busy
            } else {
                Verdict::Expired
            },
        };
        let answers: Vec<Answer> = batches.concat().into_iter().map(answer).collect();
        copies.count(HEIGHT, &answers, batches.iter().copied().map(batch))
    }

    /// Returns an oracle that has seen these batches as often as it allows without a retry.
    fn at_the_limit(batches: &[&[u8]]) -> Copies {
        let mut copies = Copies::default();
        copies.submitted(&group(BUSY));
        copies.submitted(&group(EXPIRED));
        for _ in 0..COPIES_MAX {
            assert!(order(&mut copies, batches).is_empty());
        }
        copies
    }

    /// Returns how many more copies of the busy and of the expired transaction are allowed.
    fn allowed(mut copies: Copies) -> [usize; 2] {
        [BUSY, EXPIRED].map(|number| {
            let passes = |_: &u8| order(&mut copies, &[&[number]]).is_empty();
            (0..100).take_while(passes).count()
        })
    }

    #[test]
    fn a_busy_verdict_alone_allows_no_further_copy() {
        assert_eq!(allowed(at_the_limit(&[&[BUSY, EXPIRED]])), [0, 0]);
    }

    #[test]
    fn each_resubmission_of_a_busy_group_allows_one_copy() {
        let mut copies = at_the_limit(&[&[BUSY, EXPIRED]]);
        for _ in 0..3 {
            copies.submitted(&group(BUSY));
            copies.submitted(&group(EXPIRED));
        }
        assert_eq!(allowed(copies), [3, 0]);
    }

    #[test]
    fn each_member_that_missed_the_block_may_retry_the_whole_batch_once() {
        let mut copies = at_the_limit(&[&[BUSY, EXPIRED]]);
        copies.applied(0, HEIGHT.next());
        for member in [0, 0, 0, 1] {
            copies.sent(member, &batch(&[BUSY, EXPIRED]).bytes);
        }
        assert_eq!(allowed(copies), [2, 2]);
    }

    #[test]
    fn a_member_that_applied_the_block_may_retry_only_after_a_restart() {
        for (restarted, expected) in [(0, [1, 1]), (1, [0, 0])] {
            let mut copies = at_the_limit(&[&[BUSY, EXPIRED]]);
            copies.applied(0, HEIGHT);
            copies.started(restarted);
            copies.sent(0, &batch(&[BUSY, EXPIRED]).bytes);
            assert_eq!(allowed(copies), expected);
        }
    }

    #[test]
    fn a_replay_allows_the_same_copies_again_only_after_a_restart() {
        for (has_restarted, expected) in [(false, [0, 0]), (true, [0, COPIES_MAX])] {
            let mut copies = at_the_limit(&[&[BUSY], &[EXPIRED]]);
            if has_restarted {
                copies.started(0);
            }
            copies.replayed(&batch(&[EXPIRED]));
            copies.replayed(&batch(&[EXPIRED]));
            assert_eq!(allowed(copies), expected);
        }
    }

    #[test]
    fn sending_a_batch_without_a_busy_transaction_is_not_a_retry() {
        let mut copies = at_the_limit(&[&[BUSY], &[EXPIRED]]);
        copies.sent(0, &batch(&[BUSY]).bytes);
        copies.sent(0, &batch(&[EXPIRED]).bytes);
        assert_eq!(allowed(copies), [1, 0]);
    }

    #[test]
    fn a_retry_may_be_padded_only_as_far_as_it_must_differ_from_earlier_batches() {
        let mut copies = at_the_limit(&[&[BUSY]]);
        let mut retry = |length| {
            copies.submitted(&group(BUSY));
            order(&mut copies, &[&vec![BUSY; length]])
        };
        assert!(retry(2).is_empty());
        assert!(retry(3).is_empty());
        let expected = "the transaction with sequence number 1 was submitted in 1 transaction \
                        groups and retried 3 times, but was ordered 8 times";
        assert_eq!(retry(5), [expected]);
    }
}
