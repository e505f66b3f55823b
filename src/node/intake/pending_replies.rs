//! Tracks the submissions that are waiting for a result, and responds to them.
//!
//! A client chooses the stage that it waits for ([`Promise`]): ordered, executed or durable. The
//! notifier thread reports the replica's progress to this module. A submission is answered when all
//! of its transactions have reached the chosen stage.
//!
//! Invariants:
//! - A submission is answered at most once.
//! - A response never claims a stage that has not been reached.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use consortium_blocks::{Group, GroupError};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, PublicKey};
use consortium_replica::{Answer, Applied, Denied, Verdict};
use tokio::sync::oneshot;

/// The maximum number of waiting submissions. Further ones are rejected as busy.
pub(crate) const PENDING_REPLIES_MAX: usize = 65_536;

/// The stage that a submission must reach before it is answered. Each implies the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// A quorum has accepted the transaction's block and all earlier blocks.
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

type Reply = oneshot::Sender<Result<Settlement, Refused>>;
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
    fn outcome_for_client(&self, settled: &Settled) -> Settled {
        match settled {
            Settled::Answered(Verdict::Executed(e) | Verdict::Repeated(e), block)
                if e.operation != self.operation =>
            {
                Settled::Answered(Verdict::Conflict, *block)
            }
            Settled::Ordered(_) | Settled::Answered(..) => settled.clone(),
        }
    }
}

struct PendingReply {
    digest: Digest,
    client: PublicKey,
    promise: Promise,
    transactions: Vec<Asked>,
    reply: Reply,
}

impl PendingReply {
    /// Returns whether every transaction has an outcome that is final enough for the stage that the
    /// client chose. A client that waits for durability also needs a block certificate, which this
    /// method does not check.
    fn is_settled(&self) -> bool {
        self.transactions.iter().all(|asked| match &asked.settled {
            None => false,
            Some(Settled::Ordered(_)) => self.promise == Promise::Ordered,
            Some(Settled::Answered(..)) => true,
        })
    }

    /// Returns the height that a certificate must cover.
    fn height(&self) -> Height {
        let heights = self.transactions.iter().map(|asked| match &asked.settled {
            Some(Settled::Ordered(height)) => *height,
            Some(Settled::Answered(Verdict::Executed(e) | Verdict::Repeated(e), _)) => e.height,
            Some(Settled::Answered(..)) | None => Height(0),
        });
        heights.max().unwrap_or_default()
    }

    fn answer(self, certificate: Option<Certificate>) {
        let all = self.transactions.into_iter();
        let settled = all.filter_map(|asked| Some((asked.sequence, asked.settled?)));
        let settlement = Settlement {
            transactions: settled.collect(),
            certificate,
            client: self.client,
        };
        // The client may have stopped waiting.
        self.reply.send(Ok(settlement)).ok();
    }
}

#[derive(Default)]
struct State {
    next: u64,
    pending_replies: HashMap<u64, PendingReply>,
    by_name: HashMap<Name, Vec<u64>>,
    by_digest: HashMap<Digest, Vec<u64>>,
    /// The submissions that are now waiting only for a block certificate, indexed by the height
    /// that the certificate must cover.
    uncertified: BTreeMap<Height, Vec<u64>>,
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
        let asked = group.transactions.iter().map(|one| Asked {
            sequence: one.sequence,
            operation: one.digest(),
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
        let id = state.next;
        state.next += 1;
        for asked in &transactions {
            let name = (group.client, asked.sequence);
            state.by_name.entry(name).or_default().push(id);
        }
        state.by_digest.entry(group.digest).or_default().push(id);
        let pending_reply = PendingReply {
            digest: group.digest,
            client: group.client,
            promise,
            transactions,
            reply,
        };
        state.pending_replies.insert(id, pending_reply);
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
                answers.iter().all(|a| a.client == pending_reply.client)
            };
            let Some(pending_reply) = pending_reply.filter(is_asked) else {
                continue;
            };
            for (asked, answer) in pending_reply.transactions.iter_mut().zip(answers) {
                // Leave the block's digest as zero. The code that builds the HTTP response looks it
                // up, as it does for every resubmitted transaction.
                asked.settled = Some(Settled::Answered(answer.verdict.clone(), Digest::ZERO));
            }
            state.settled(id);
        }
    }

    /// Reports that these transactions have been ordered in the block at `height`.
    pub(crate) fn ordered(&self, height: Height, names: &[Name]) {
        let mut state = self.state();
        if !state.pending_replies.is_empty() {
            for name in names {
                state.settle(name, &Settled::Ordered(height));
            }
        }
    }

    /// Reports the verdicts of an applied block.
    pub(crate) fn applied(&self, applied: &Applied) {
        let mut state = self.state();
        let is_copy = |answer: &&Answer| matches!(answer.verdict, Verdict::Repeated(_));
        state.copies += applied.answers.iter().filter(is_copy).count() as u64;
        if !state.pending_replies.is_empty() {
            for answer in &applied.answers {
                let name = (answer.client, answer.sequence);
                if state.by_name.contains_key(&name) {
                    let verdict = answer.verdict.clone();
                    state.settle(&name, &Settled::Answered(verdict, applied.digest));
                }
            }
        }
    }

    /// Reports that everything up to the certificate's height is durable.
    pub(crate) fn certified(&self, certificate: &Certificate) {
        let mut state = self.state();
        let later = state
            .uncertified
            .split_off(&certificate.ballot.height.next());
        let ready = std::mem::replace(&mut state.uncertified, later);
        for id in ready.into_values().flatten() {
            if let Some(pending_reply) = state.take(id) {
                pending_reply.answer(Some(certificate.clone()));
            }
        }
        state.certificate = Some(certificate.clone());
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
    fn settle(&mut self, name: &Name, settled: &Settled) {
        for id in self.by_name.get(name).cloned().unwrap_or_default() {
            let Some(pending_reply) = self.pending_replies.get_mut(&id) else {
                continue;
            };
            for asked in &mut pending_reply.transactions {
                let is_answered = matches!(asked.settled, Some(Settled::Answered(..)));
                if asked.sequence == name.1 && !is_answered {
                    asked.settled = Some(asked.outcome_for_client(settled));
                }
            }
            if pending_reply.is_settled() {
                self.settled(id);
            }
        }
    }

    fn settled(&mut self, id: u64) {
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
            let waiting = self.uncertified.entry(height).or_default();
            if !waiting.contains(&id) {
                waiting.push(id);
            }
            return;
        }
        if let Some(pending_reply) = self.take(id) {
            let is_durable = pending_reply.promise == Promise::Durable;
            pending_reply.answer(covering.filter(|_| is_durable));
        }
    }

    fn take(&mut self, id: u64) -> Option<PendingReply> {
        let pending_reply = self.pending_replies.remove(&id)?;
        for asked in &pending_reply.transactions {
            let name = (pending_reply.client, asked.sequence);
            remove(&mut self.by_name, &name, id);
        }
        remove(&mut self.by_digest, &pending_reply.digest, id);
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
        for waiting in self.uncertified.values_mut() {
            waiting.retain(|id| self.pending_replies.contains_key(id));
        }
    }
}

fn remove<K: std::hash::Hash + Eq>(map: &mut HashMap<K, Vec<u64>>, key: &K, id: u64) {
    if let Some(ids) = map.get_mut(key) {
        ids.retain(|other| *other != id);
        if ids.is_empty() {
            map.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_does_not_reach_another_client_with_identical_transactions() {
        let pending = PendingReplies::default();
        let digest = Digest([7; 32]);
        let [rejected, other] = [1, 2].map(|n| PublicKey(Digest([n; 32])));
        let [mut first, mut second] = [rejected, other].map(|client| {
            let (reply, response) = oneshot::channel();
            let group = Group {
                client,
                digest,
                transactions: Vec::new(),
            };
            assert!(pending.wait(&group, Promise::Ordered, reply));
            response
        });
        pending.denied(&digest, &rejected, Denied::Busy { retry_after_ms: 1 });
        assert!(matches!(first.try_recv(), Ok(Err(_))));
        assert!(matches!(
            second.try_recv(),
            Err(oneshot::error::TryRecvError::Empty)
        ));
    }
}
