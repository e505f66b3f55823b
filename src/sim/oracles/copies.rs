//! The oracle that limits how often one transaction appears in the chain.
//!
//! Copies are harmless to the state, because a transaction executes at most once. They waste block
//! space, though, and many copies show that some member sends the same transactions in a loop.
//!
//! A transaction with the verdict `Busy` can still execute, so it is right to order it again. Its
//! client retries the whole signed group, so the oracle never counts that group again. A member
//! that skipped the block by loading a checkpoint retransmits the whole batch, which may also
//! contain the groups of other clients. Those are excused only in a block in which the batch has a
//! `Busy` transaction.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::Group;
use consortium_crypto::Digest;
use consortium_replica::{Answer, Verdict};

use super::ledger::Name;

/// The maximum number of times that one submission of a transaction may appear in the chain.
/// Duplicates are possible because several members may receive the submission at once, and each may
/// admit it before it hears from the others.
const COPIES_MAX: usize = 4;

/// Counts the appearances of each transaction in the chain.
#[derive(Default)]
pub(super) struct Copies {
    /// For each transaction, the digests of the submissions that contained it. A submission is a
    /// group of transactions under one client signature.
    groups: BTreeMap<Name, BTreeSet<Digest>>,
    counts: BTreeMap<Name, usize>,
    /// The submissions in which some transaction was rejected as `Busy`.
    retried: BTreeSet<Digest>,
}

impl Copies {
    /// Records a submitted group of transactions.
    pub(super) fn submitted(&mut self, group: &Group) {
        for name in names(group) {
            self.groups.entry(name).or_default().insert(group.digest);
        }
    }

    /// Counts the transactions of a new block, and describes each one that exceeds the limit.
    /// `batches` yields the groups in each of the block's batches, and is read only if needed.
    pub(super) fn count(
        &mut self,
        answers: &[Answer],
        batches: impl Iterator<Item = Vec<Group>>,
    ) -> Vec<String> {
        let name_of = |answer: &Answer| (answer.client, answer.sequence);
        let busy = answers.iter().filter(|it| it.verdict == Verdict::Busy);
        let busy: BTreeSet<Name> = busy.map(name_of).collect();
        for groups in busy.iter().filter_map(|name| self.groups.get(name)) {
            self.retried.extend(groups);
        }
        let excused = with_their_batches(busy, batches);
        let counted = answers.iter().map(name_of);
        let counted = counted.filter(|name| !excused.contains(name));
        counted.filter_map(|name| self.count_one(name)).collect()
    }

    fn count_one(&mut self, name: Name) -> Option<String> {
        let groups = self.groups.get(&name);
        if groups.is_some_and(|groups| !groups.is_disjoint(&self.retried)) {
            return None;
        }
        let count = self.counts.entry(name).or_default();
        *count += 1;
        let groups = groups.map_or(1, BTreeSet::len);
        (*count > COPIES_MAX * groups).then(|| {
            format!(
                "the transaction with sequence number {} was submitted in {groups} transaction \
                 groups, but was ordered {count} times",
                name.1
            )
        })
    }
}

/// Returns the `busy` transactions, and all others that share a batch with one of them.
fn with_their_batches(
    mut busy: BTreeSet<Name>,
    batches: impl Iterator<Item = Vec<Group>>,
) -> BTreeSet<Name> {
    if busy.is_empty() {
        return busy;
    }
    let batches = batches.map(|groups| groups.iter().flat_map(names).collect::<BTreeSet<Name>>());
    let unfinished = batches.filter(|batch| !batch.is_disjoint(&busy));
    let others: Vec<Name> = unfinished.flatten().collect();
    busy.extend(others);
    busy
}

fn names(group: &Group) -> impl Iterator<Item = Name> {
    let transactions = group.transactions.iter();
    transactions.map(|transaction| (group.client, transaction.sequence))
}

#[cfg(test)]
mod tests {
    use consortium_blocks::Transaction;
    use consortium_committee::Height;
    use consortium_crypto::SecretKey;

    use super::*;

    /// Returns a group with one transaction, and an answer with this verdict.
    fn transaction(client: u8, verdict: Verdict) -> (Group, Answer) {
        let group = Group {
            client: SecretKey::from_seed([client; 32]).public(),
            digest: Digest([client; 32]),
            transactions: vec![Transaction {
                sequence: client.into(),
                expiry: Height(100),
                operation: Default::default(),
            }],
        };
        let answer = Answer {
            client: group.client,
            sequence: client.into(),
            verdict,
        };
        (group, answer)
    }

    /// Orders a block with these batches several times, and returns the violations.
    fn order(copies: &mut Copies, batches: &[&[&(Group, Answer)]], times: usize) -> Vec<String> {
        let all = || batches.iter().copied().flatten();
        all().for_each(|(group, _)| copies.submitted(group));
        let answers: Vec<Answer> = all().map(|(_, answer)| answer.clone()).collect();
        let groups = |batch: &&[&(Group, Answer)]| batch.iter().map(|it| it.0.clone()).collect();
        (0..times)
            .flat_map(|_| copies.count(&answers, batches.iter().map(groups)))
            .collect()
    }

    #[test]
    fn another_group_is_excused_only_while_its_batch_has_a_busy_transaction() {
        let (busy, expired) = (
            transaction(1, Verdict::Busy),
            transaction(2, Verdict::Expired),
        );
        let mut copies = Copies::default();
        assert!(order(&mut copies, &[&[&busy, &expired]], 20).is_empty());

        let ended = transaction(1, Verdict::Expired);
        assert!(order(&mut copies, &[&[&ended, &expired]], COPIES_MAX).is_empty());
        let violations = order(&mut copies, &[&[&ended, &expired]], 1);
        assert_eq!(violations.len(), 1, "{violations:?}");
        assert!(violations[0].contains("number 2 "), "{violations:?}");
    }

    #[test]
    fn a_busy_transaction_does_not_excuse_another_batch_of_its_block() {
        let (busy, expired) = (
            transaction(1, Verdict::Busy),
            transaction(2, Verdict::Expired),
        );
        let block: [&[_]; 2] = [&[&busy], &[&expired]];
        let violations = order(&mut Copies::default(), &block, COPIES_MAX + 1);
        assert_eq!(violations.len(), 1, "{violations:?}");
        assert!(violations[0].contains("number 2 "), "{violations:?}");
    }
}
