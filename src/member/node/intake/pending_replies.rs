//! Tracks the submissions that are waiting for a result, and responds to them.
//!
//! A client chooses the stage that it waits for ([`Promise`]): ordered, executed or durable. The
//! notifier thread reports the replica's progress to this module. A submission is answered when all
//! of its transactions have reached the chosen stage.
//!
//! A transaction may also execute as part of another group, so results are matched by client and
//! sequence number. A block's results come in groups, and those of a client that has no waiting
//! submission here are skipped with one lookup.
//!
//! Invariants:
//! - A submission is answered at most once. Enforced by `PendingReply`.
//! - A response never claims a stage that has not been reached. Tested by
//!   `submissions_that_share_transactions_are_each_answered_when_all_of_theirs_are_ordered`. Tested
//!   by `a_stalled_log_stops_neither_timers_nor_the_network`. Asserted in `answer`.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use consortium_blocks::{Feature, Group, GroupError};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, Domain, PublicKey};
use consortium_replica::{Answer, Applied, Denied, Verdict};
use tokio::sync::oneshot;

/// The maximum number of waiting submissions. Further ones are rejected as busy.
const PENDING_REPLIES_MAX: usize = 65_536;

/// The stage that a submission must reach before it is answered. Each implies the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// A quorum has accepted the transaction's block and all earlier blocks. From format 3, the
    /// member also waits until it knows that the block has not postponed the transaction.
    Ordered,
    /// This member has executed the transaction.
    Executed,
    /// A block certificate covers the transaction.
    Durable,
}

/// The reason why a submission has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The submitted group of transactions is malformed.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// An operation is not valid for the ledger or its application.
    #[error("transaction {sequence}: {reason}")]
    Operation {
        /// The sequence number of the transaction.
        sequence: u64,
        /// The reason why it is invalid.
        reason: String,
    },
    /// The client's signature is invalid.
    #[error("the client's signature is invalid")]
    BadSignature,
    /// The replica did not admit the transactions to its pool.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The member is shutting down. The transactions may or may not have been accepted.
    #[error("this member is shutting down")]
    Ending,
}

impl Refused {
    /// The member is overloaded, and has not accepted the transactions.
    pub const BUSY: Refused = Refused::Denied(Denied::Busy {
        retry_after_ms: 500,
    });
}

/// The outcome of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settled {
    /// The transaction was ordered at this height, but has not been executed yet.
    Ordered(Height),
    /// The transaction's verdict, and the header digest of the block that contains the transaction.
    Answered(Verdict, Digest),
}

/// The response to a submission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The sequence number and outcome of each transaction, in the order in which they were
    /// submitted.
    pub transactions: Vec<(u64, Settled)>,
    /// A certificate that covers all of the transactions, if the client waited for durability.
    pub certificate: Option<Certificate>,
    /// The key that signed the transactions.
    pub client: PublicKey,
}

impl Settlement {
    /// Replaces the result of each newly executed transaction with its height. A client that asked
    /// only for the order then costs the member no signatures and no long results.
    pub(crate) fn drop_new_results(&mut self) {
        for (_, settled) in &mut self.transactions {
            if let Settled::Answered(Verdict::Executed(executed), _) = settled {
                *settled = Settled::Ordered(executed.height);
            }
        }
    }
}

/// A [`Settlement`] with the digest of the submitted group, so that the group need not be hashed
/// again.
pub(crate) struct Response {
    pub(crate) settlement: Settlement,
    pub(crate) group: Digest,
}

type Reply = oneshot::Sender<Result<Response, Refused>>;
type Name = (PublicKey, u64);

/// A transaction that a client is waiting for.
struct Asked {
    sequence: u64,
    /// The digest of its operation.
    operation: Digest,
    settled: Option<Settled>,
}

impl Asked {
    /// Returns the outcome to report to the client. The outcome is a conflict if the client has
    /// already used this sequence number for a different operation.
    fn outcome_for_client(&self, settled: Settled) -> Settled {
        match &settled {
            Settled::Answered(Verdict::Executed(executed) | Verdict::Repeated(executed), block)
                if executed.operation != self.operation =>
            {
                Settled::Answered(Verdict::Conflict, *block)
            }
            Settled::Answered(Verdict::Completed(completed), block)
                if completed.operation != self.operation =>
            {
                Settled::Answered(Verdict::Conflict, *block)
            }
            Settled::Ordered(_) | Settled::Answered(..) => settled,
        }
    }
}

struct PendingReply {
    digest: Digest,
    client: PublicKey,
    promise: Promise,
    transactions: Vec<Asked>,
    /// The number of transactions whose outcome is not final enough for `promise` yet.
    unsettled: usize,
    reply: Reply,
}

impl PendingReply {
    /// Records the outcome of the transaction at `position`, unless it already has a verdict.
    /// Returns whether this was the last outcome that the client was waiting for. A client that
    /// waits for durability also needs a block certificate, which this method does not check.
    fn settle(&mut self, position: usize, settled: Settled) -> bool {
        let asked = &mut self.transactions[position];
        let is_at_stage = |settled: &Settled| match settled {
            Settled::Ordered(_) => self.promise == Promise::Ordered,
            Settled::Answered(..) => true,
        };

        if matches!(asked.settled, Some(Settled::Answered(..))) {
            return false;
        }

        let has_just_reached_stage =
            is_at_stage(&settled) && !asked.settled.as_ref().is_some_and(is_at_stage);
        asked.settled = Some(asked.outcome_for_client(settled));
        self.unsettled -= usize::from(has_just_reached_stage);
        has_just_reached_stage && self.unsettled == 0
    }

    /// Returns the height that a certificate must cover.
    fn height(&self) -> Height {
        let heights = self.transactions.iter().map(|asked| match &asked.settled {
            Some(Settled::Ordered(height)) => *height,
            Some(Settled::Answered(
                Verdict::Executed(executed) | Verdict::Repeated(executed),
                _,
            )) => executed.height,
            Some(Settled::Answered(Verdict::Completed(completed), _)) => completed.height,
            Some(Settled::Answered(..)) | None => Height(0),
        });
        heights.max().unwrap_or_default()
    }

    fn answer(self, certificate: Option<Certificate>) {
        assert_eq!(self.unsettled, 0, "every transaction must be settled");

        let mut transactions = Vec::with_capacity(self.transactions.len());
        let all = self.transactions.into_iter();
        transactions.extend(all.filter_map(|asked| Some((asked.sequence, asked.settled?))));

        let settlement = Settlement {
            transactions,
            certificate,
            client: self.client,
        };
        let group = self.digest;
        // The client may have stopped waiting.
        self.reply.send(Ok(Response { settlement, group })).ok();
    }
}

/// A client that has waiting submissions.
struct Client {
    /// A number that stands for the client's key, and is quicker to hash.
    number: u64,
    submissions: usize,
}

/// The ID of a waiting submission, and the position of a transaction in it.
type Waiter = (u64, usize);

/// The submissions that wait for one transaction. The usual single one needs no allocation.
struct Waiters {
    first: Waiter,
    others: Vec<Waiter>,
}

#[derive(Default)]
struct State {
    next: u64,
    pending_replies: HashMap<u64, PendingReply>,
    clients: HashMap<PublicKey, Client>,
    /// The waiters for each transaction, by its client's number and its sequence number.
    by_name: HashMap<(u64, u64), Waiters>,
    by_digest: HashMap<Digest, Vec<u64>>,
    /// The number of submissions that wait only until they are ordered.
    awaiting_order: usize,
    /// Whether an applied block has shown that later blocks can postpone transactions.
    may_postpone: bool,
    /// The submissions that are now waiting only for a block certificate, each after the height
    /// that the certificate must cover.
    uncertified: BTreeSet<(Height, u64)>,
    certificate: Option<Certificate>,
    /// How many times a transaction that had already executed was included in another block.
    copies: u64,
}

/// The submissions that are waiting for a result.
#[derive(Default)]
pub(crate) struct PendingReplies(Mutex<State>);

impl PendingReplies {
    /// Registers a client that waits for the results of the transactions in `group`. If too many
    /// clients are waiting, responds that the member is busy and returns false.
    pub(crate) fn wait(&self, group: &Group, promise: Promise, reply: Reply) -> bool {
        let operations = group.transactions.iter().map(|one| &one.operation[..]);
        let digests = Digest::of_many(Domain::Operation, &Vec::from_iter(operations));
        let asked = group.transactions.iter().zip(digests);
        let asked = asked.map(|(one, operation)| Asked {
            sequence: one.sequence,
            operation,
            settled: None,
        });
        let transactions: Vec<Asked> = asked.collect();

        let mut state = self.state();
        if state.pending_replies.len() >= PENDING_REPLIES_MAX {
            state.sweep();
        }
        if state.pending_replies.len() >= PENDING_REPLIES_MAX {
            reply.send(Err(Refused::BUSY)).ok();
            return false;
        }

        state.insert(PendingReply {
            digest: group.digest,
            client: group.client,
            promise,
            unsettled: transactions.len(),
            transactions,
            reply,
        });
        true
    }

    /// Sends a rejection to every client that is waiting for this group of transactions, because
    /// the replica did not admit the group.
    pub(crate) fn denied(&self, digest: &Digest, client: &PublicKey, why: Denied) {
        let mut state = self.state();
        for id in state.by_digest.get(digest).cloned().unwrap_or_default() {
            // Another client may have signed identical transactions, which have the same digest.
            if state
                .pending_replies
                .get(&id)
                .is_some_and(|one| one.client == *client)
                && let Some(pending_reply) = state.take(id)
            {
                pending_reply.reply.send(Err(why.into())).ok();
            }
        }
    }

    /// Reports the remembered results of a group of transactions that has already executed.
    pub(crate) fn recalled(&self, group: &Digest, answers: &[Answer]) {
        let mut state = self.state();
        for id in state.by_digest.get(group).cloned().unwrap_or_default() {
            let pending_reply = state.pending_replies.get_mut(&id);
            // Two clients can submit identical transactions, which have the same digest, so compare
            // the client too.
            let is_asked = |pending_reply: &&mut PendingReply| {
                answers
                    .iter()
                    .all(|answer| answer.client == pending_reply.client)
            };
            let Some(pending_reply) = pending_reply.filter(is_asked) else {
                continue;
            };

            for (asked, answer) in pending_reply.transactions.iter_mut().zip(answers) {
                // Leave the block's digest as zero. The code that builds the HTTP response looks it
                // up, as it does for every resubmitted transaction.
                asked.settled = Some(Settled::Answered(answer.verdict.clone(), Digest::ZERO));
            }
            pending_reply.unsettled = 0;
            state.respond_if_ready(id);
        }
    }

    /// Reports that these transactions have been ordered in the block at `height`.
    pub(crate) fn ordered(&self, height: Height, names: &[Name]) {
        let mut state = self.state();
        // A submission from before the switch to format 3 must now wait for its verdict too.
        if state.awaiting_order == 0 || state.may_postpone {
            return;
        }

        for names in names.chunk_by(|one, next| one.0 == next.0) {
            let all = names
                .iter()
                .map(|name| (name.1, || Settled::Ordered(height)));
            state.settle(&names[0].0, all);
        }
    }

    /// Reports the verdicts of an applied block.
    pub(crate) fn applied(&self, applied: &Applied) {
        let mut state = self.state();
        if let Some(register) = &applied.register {
            state.may_postpone = register.rules_in_effect().has(Feature::Postponement);
        }

        let is_copy = |answer: &&Answer| matches!(answer.verdict, Verdict::Repeated(_));
        state.copies += applied.answers.iter().filter(is_copy).count() as u64;

        for answers in applied
            .answers
            .chunk_by(|one, next| one.client == next.client)
        {
            let all = answers.iter().map(|answer| {
                let outcome = || Settled::Answered(answer.verdict.clone(), applied.digest);
                (answer.sequence, outcome)
            });
            state.settle(&answers[0].client, all);
        }
    }

    /// Reports that everything up to the certificate's height is durable.
    pub(crate) fn certified(&self, certificate: &Certificate) {
        let mut state = self.state();
        state.certificate = Some(certificate.clone());

        let later = state
            .uncertified
            .split_off(&(certificate.ballot.height.next(), 0));
        for (_, id) in std::mem::replace(&mut state.uncertified, later) {
            state.respond_if_ready(id);
        }
    }

    /// Tells all waiting clients that the member is shutting down.
    pub(crate) fn end(&self) {
        let state = std::mem::take(&mut *self.state());
        for pending_reply in state.pending_replies.into_values() {
            pending_reply.reply.send(Err(Refused::Ending)).ok();
        }
    }

    /// Returns how many transactions have appeared in a block again after executing, since startup.
    pub(crate) fn copies(&self) -> u64 {
        self.state().copies
    }

    /// Returns the number of waiting submissions.
    pub(crate) fn count(&self) -> usize {
        self.state().pending_replies.len()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn insert(&mut self, pending_reply: PendingReply) {
        let id = self.next;
        self.next += 1;
        let client = self.clients.entry(pending_reply.client).or_insert(Client {
            number: id,
            submissions: 0,
        });
        client.submissions += 1;

        for (position, asked) in pending_reply.transactions.iter().enumerate() {
            let first = (id, position);
            let others = Vec::new();
            match self.by_name.entry((client.number, asked.sequence)) {
                Entry::Occupied(waiters) => waiters.into_mut().others.push(first),
                Entry::Vacant(vacant) => {
                    vacant.insert(Waiters { first, others });
                }
            }
        }

        let same_digest = self.by_digest.entry(pending_reply.digest);
        same_digest.or_default().push(id);
        self.awaiting_order += usize::from(pending_reply.promise == Promise::Ordered);
        self.pending_replies.insert(id, pending_reply);
    }

    /// Records the outcomes of some of a client's transactions. Each is given as its sequence
    /// number and a function that returns the outcome.
    fn settle(
        &mut self,
        client: &PublicKey,
        outcomes: impl Iterator<Item = (u64, impl Fn() -> Settled)>,
    ) {
        let Some(client) = self.clients.get(client) else {
            return;
        };

        let mut complete = Vec::new();
        for (sequence, outcome) in outcomes {
            let Some(waiters) = self.by_name.get(&(client.number, sequence)) else {
                continue;
            };
            for (id, position) in std::iter::once(&waiters.first).chain(&waiters.others) {
                if let Some(pending_reply) = self.pending_replies.get_mut(id)
                    && pending_reply.settle(*position, outcome())
                {
                    complete.push(*id);
                }
            }
        }

        for id in complete {
            self.respond_if_ready(id);
        }
    }

    /// Responds to a submission whose transactions all have an outcome, unless it must still wait
    /// for a certificate.
    fn respond_if_ready(&mut self, id: u64) {
        let Some(pending_reply) = self.pending_replies.get(&id) else {
            return;
        };

        let height = pending_reply.height();
        let newest = self.certificate.as_ref();
        let covering = newest
            .filter(|newest| newest.ballot.height >= height)
            .cloned();

        // If none of the transactions executed, there is nothing to certify, so respond without a
        // certificate. A new ledger may have no certificate yet, and waiting for one could block
        // forever.
        let has_any = height > Height(0);
        if pending_reply.promise == Promise::Durable && has_any && covering.is_none() {
            self.uncertified.insert((height, id));
            return;
        }

        if let Some(pending_reply) = self.take(id) {
            let is_durable = pending_reply.promise == Promise::Durable;
            pending_reply.answer(if is_durable { covering } else { None });
        }
    }

    fn take(&mut self, id: u64) -> Option<PendingReply> {
        let pending_reply = self.pending_replies.remove(&id)?;
        let Entry::Occupied(mut client) = self.clients.entry(pending_reply.client) else {
            unreachable!("the client of a waiting submission must be listed");
        };

        for asked in &pending_reply.transactions {
            let name = (client.get().number, asked.sequence);
            let Entry::Occupied(mut entry) = self.by_name.entry(name) else {
                continue;
            };
            let waiters = entry.get_mut();
            waiters.others.retain(|(other, _)| *other != id);
            if waiters.first.0 == id {
                match waiters.others.pop() {
                    Some(next) => waiters.first = next,
                    None => drop(entry.remove()),
                }
            }
        }

        client.get_mut().submissions -= 1;
        if client.get().submissions == 0 {
            client.remove();
        }

        if let Entry::Occupied(mut ids) = self.by_digest.entry(pending_reply.digest) {
            ids.get_mut().retain(|other| *other != id);
            if ids.get().is_empty() {
                ids.remove();
            }
        }

        self.awaiting_order -= usize::from(pending_reply.promise == Promise::Ordered);
        Some(pending_reply)
    }

    /// Removes the submissions whose clients have stopped waiting.
    fn sweep(&mut self) {
        let pending_replies = self.pending_replies.iter();
        let gone: Vec<u64> = pending_replies
            .filter(|(_, pending_reply)| pending_reply.reply.is_closed())
            .map(|(id, _)| *id)
            .collect();

        for id in &gone {
            self.take(*id);
        }
        self.uncertified
            .retain(|(_, id)| self.pending_replies.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use consortium_blocks::{Genesis, LedgerRules, Transaction};
    use consortium_replica::Ledger;

    use super::*;
    use crate::tests::empty_block;

    /// Lets `client` wait until the transactions with these `sequences` are ordered.
    fn wait(
        pending: &PendingReplies,
        client: PublicKey,
        digest: u8,
        sequences: &[u64],
    ) -> oneshot::Receiver<Result<Response, Refused>> {
        let transaction = |&sequence: &u64| Transaction {
            sequence,
            expiry: Height(9),
            operation: "a".into(),
        };
        let group = Group {
            client,
            digest: Digest([digest; 32]),
            transactions: sequences.iter().map(transaction).collect(),
        };
        let (reply, response) = oneshot::channel();
        assert!(pending.wait(&group, Promise::Ordered, reply));
        response
    }

    #[test]
    fn a_submission_from_before_the_switch_to_format_3_learns_that_it_was_postponed() {
        let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
        let genesis = genesis.expect("a valid genesis file");
        for format in [2, 3] {
            let (pending, client) = (PendingReplies::default(), PublicKey(Digest([1; 32])));
            let mut response = wait(&pending, client, 0, &[1]);
            let mut ledger = Ledger::genesis(&genesis);
            let mut switch = empty_block(&mut ledger, &[]);
            let mut register = Arc::clone(ledger.register());
            Arc::make_mut(&mut register).switch_to(LedgerRules::new(format, 0), Height(2));
            switch.register = Some(register);
            pending.applied(&switch);

            pending.ordered(Height(2), &[(client, 1)]);
            let mut next = empty_block(&mut ledger, &[]);
            next.answers.push(Answer {
                client,
                sequence: 1,
                verdict: Verdict::Busy,
            });
            pending.applied(&next);
            let expected = match format {
                2 => Settled::Ordered(Height(2)),
                _ => Settled::Answered(Verdict::Busy, next.digest),
            };
            let response = response.try_recv().expect("it is answered");
            let settlement = response.expect("it is not rejected").settlement;
            assert_eq!(settlement.transactions, [(1, expected)]);
        }
    }

    #[test]
    fn a_rejection_does_not_reach_another_client_with_identical_transactions() {
        let pending = PendingReplies::default();
        let digest = Digest([7; 32]);
        let [rejected, other] = [1, 2].map(|n| PublicKey(Digest([n; 32])));
        let [mut first, mut second] =
            [rejected, other].map(|client| wait(&pending, client, 7, &[]));
        pending.denied(&digest, &rejected, Denied::Busy { retry_after_ms: 1 });
        assert!(matches!(first.try_recv(), Ok(Err(_))));
        assert!(matches!(
            second.try_recv(),
            Err(oneshot::error::TryRecvError::Empty)
        ));
    }

    #[test]
    fn submissions_that_share_transactions_are_each_answered_when_all_of_theirs_are_ordered() {
        let (pending, client) = (PendingReplies::default(), PublicKey(Digest([1; 32])));
        let mut responses = [[1, 2], [2, 3], [3, 1]]
            .map(|sequences| wait(&pending, client, sequences[0] as u8, &sequences));
        let mut answered = || {
            responses.each_mut().map(|response| {
                let response = response.try_recv().ok()?.expect("it is not rejected");
                Some(response.settlement.transactions)
            })
        };
        let at = |sequence, height| (sequence, Settled::Ordered(Height(height)));
        let stranger = PublicKey(Digest([2; 32]));
        pending.ordered(Height(4), &[(client, 1), (client, 1), (stranger, 2)]);
        assert_eq!(answered(), [None, None, None]);
        pending.ordered(Height(5), &[(client, 2)]);
        assert_eq!(answered(), [Some(vec![at(1, 4), at(2, 5)]), None, None]);
        pending.ordered(Height(6), &[(client, 3)]);
        let (second, third) = (vec![at(2, 5), at(3, 6)], vec![at(3, 6), at(1, 4)]);
        assert_eq!(answered(), [None, Some(second), Some(third)]);
        let state = pending.state();
        assert!(state.clients.is_empty() && state.by_name.is_empty() && state.by_digest.is_empty());
    }
}
