//! The oracles for agreement, durability, certificates and exactly-once execution.
//!
//! The first correct member that applies a block defines the reference chain, and every later event
//! of every correct member is compared with it. To check exactly-once execution, the oracle simply
//! remembers every transaction forever. It therefore shares no logic with the real duplicate
//! detection, which uses bounded memory.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::body::{Listed, Reconfiguration};
use consortium_blocks::{BatchRef, Body, CheckedBatch, Group, Outcome, Parameters};
use consortium_committee::{Certificate, Height, MemberId, View, ViewId};
use consortium_crypto::{Digest, PublicKey, Verifier};
use consortium_replica::ledger::Effect;
use consortium_replica::serve::Archive;
use consortium_replica::{Answer, Applied, Completed, Executed, Verdict};

use super::copies::Copies;

/// The number of violations that are recorded. Later ones usually follow from the first.
const VIOLATIONS_MAX: usize = 16;

/// To save time, the oracle verifies a certificate's signatures only if its height is a multiple of
/// this number.
const SAMPLE: u64 = 4;

/// Returns the size of a quorum in a committee of `n` members.
pub(crate) fn quorum(n: usize) -> usize {
    (n + faulty_max(n)) / 2 + 1
}

/// Returns how many members of a committee of `n` may be faulty.
pub(crate) fn faulty_max(n: usize) -> usize {
    (n - 1) / 3
}

/// Identifies a transaction by its client and the client's sequence number.
pub(crate) type Name = (PublicKey, u64);

/// A violation, with the name of the oracle that found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    pub(crate) oracle: &'static str,
    pub(crate) what: String,
}

/// A block of the reference chain.
#[derive(Debug)]
struct Canonical {
    digest: Digest,
    names: Vec<Name>,
}

/// The next committee that a block announced, and the member list at the time of that block.
#[derive(Debug)]
struct Named {
    at: (Height, Digest),
    committee: Vec<MemberId>,
    listed: Vec<Listed>,
}

/// The reference state of a simulation run, and the violations found so far.
pub(crate) struct Oracle {
    /// Every view that a member has entered.
    views: BTreeMap<ViewId, View>,
    /// The latest committee that was announced in each view.
    named: BTreeMap<ViewId, Named>,
    verifier: Verifier,
    parameters: Parameters,
    /// Which members are Byzantine. Their events are ignored.
    faulty: Vec<bool>,
    /// The members whose disk was damaged, lost or rolled back. They count towards the f faults.
    rolled: BTreeSet<usize>,
    /// The reference chain, starting at height 1.
    chain: Vec<Canonical>,
    /// Every transaction that was ever executed.
    executed: BTreeMap<Name, Executed>,
    /// The digests and outcomes of the operations that have executed since the clients last looked.
    pub(crate) outcomes: Vec<(Digest, Outcome)>,
    /// The transactions that a block executed or rejected, each with that block's height.
    answered: BTreeMap<Name, Height>,
    /// The resubmitted transactions that a member answered from its cache of earlier results,
    /// without ordering them again.
    recalled: BTreeSet<Name>,
    /// The expiry of each transaction's first attempt. Clients sign again only after it has passed.
    expiries: BTreeMap<Name, Height>,
    /// How often a member has recognised a retry by its id alone.
    pub(crate) late_retries: u64,
    pub(crate) copies: Copies,
    receipts: u64,
    /// The height that each member has applied since its last start.
    applied: Vec<Height>,
    /// The greatest height that each member has ever reported as applied.
    kept: Vec<Height>,
    /// Blocks that a member has reported as ordered, but that no member has applied yet.
    ordered: BTreeMap<Height, Vec<Name>>,
    /// The greatest height for which any member has a durable certificate.
    pub(crate) certified: Height,
    pub(crate) broken: Vec<Broken>,
}

impl Oracle {
    pub(crate) fn new(
        view: View,
        verifier: Verifier,
        parameters: Parameters,
        faulty: Vec<bool>,
    ) -> Self {
        let members = faulty.len();
        Self {
            faulty,
            rolled: BTreeSet::new(),
            views: BTreeMap::from([(view.id(), view)]),
            named: BTreeMap::new(),
            verifier,
            parameters,
            chain: Vec::new(),
            executed: BTreeMap::new(),
            outcomes: Vec::new(),
            answered: BTreeMap::new(),
            recalled: BTreeSet::new(),
            expiries: BTreeMap::new(),
            late_retries: 0,
            copies: Copies::default(),
            receipts: 0,
            applied: vec![Height(0); members],
            kept: vec![Height(0); members],
            ordered: BTreeMap::new(),
            certified: Height(0),
            broken: Vec::new(),
        }
    }

    /// Records a view when the first member enters it.
    pub(crate) fn view(&mut self, view: View) {
        self.views.insert(view.id(), view);
    }

    pub(crate) fn view_of(&self, id: ViewId) -> Option<&View> {
        self.views.get(&id)
    }

    pub(crate) fn newest_view(&self) -> Option<&View> {
        self.views.values().next_back()
    }

    /// Checks a reconfiguration block that ends `view`. It must install the committee that was last
    /// announced in that view, together with the member list as of that announcement.
    pub(crate) fn judge_answer(&self, view: ViewId, body: &Reconfiguration) -> Result<(), String> {
        let named = self.named.get(&view).ok_or("no committee was announced")?;
        let seats = body.seats.iter().map(|seat| &seat.member);
        if body.assemble != named.at || !seats.eq(&named.committee) {
            return Err(format!(
                "it does not match the latest block that announced a committee, {:?}",
                named.at
            ));
        }
        if body.members != named.listed {
            return Err("its member list differs from the announced one".into());
        }
        Ok(())
    }

    /// Records the committee that a new block announces, if any.
    fn name(&mut self, applied: &Applied) {
        let Body::Assemble(body) = &applied.block.body else {
            return;
        };
        if applied.effect != Some(Effect::Assembled) {
            return;
        }
        let register = applied.register.as_ref();
        let Some(frozen) = register.and_then(|register| register.frozen()) else {
            return;
        };

        let header = &applied.block.header;
        let named = Named {
            at: (header.height, applied.digest),
            committee: body.committee.clone(),
            listed: frozen.listed.clone(),
        };
        self.named.insert(header.view, named);
    }

    /// Records a submitted group of transactions.
    pub(crate) fn submitted(&mut self, group: &Group) {
        for transaction in &group.transactions {
            let name = (group.client, transaction.sequence);
            self.expiries.entry(name).or_insert(transaction.expiry);
        }
        self.copies.submitted(group);
    }

    /// Checks a member's cached responses to resubmitted transactions. Each response must be the
    /// same as if the transaction had been ordered again.
    pub(crate) fn recalled(&mut self, member: usize, answers: &[Answer]) {
        if self.faulty[member] {
            return;
        }

        for answer in answers {
            let name = (answer.client, answer.sequence);
            self.recalled.insert(name);

            let first = self.executed.get(&name);
            let is_right = match &answer.verdict {
                // The reference chain does not have this block yet, because the member has not made
                // the block durable.
                Verdict::Repeated(executed) if executed.height > self.height() => true,
                Verdict::Repeated(executed) => first.is_some_and(|first| is_same(first, executed)),
                Verdict::Completed(completed) => {
                    self.late_retries += 1;
                    completed.height > self.height()
                        || first.is_some_and(|first| describes(completed, first))
                }
                Verdict::Executed(_) | Verdict::Busy | Verdict::NotListed => false,
                Verdict::Conflict | Verdict::PossibleRetry | Verdict::Expired => true,
            };
            if !is_right {
                let what = format!("member {member} remembers {answer:?} instead of {first:?}");
                return self.breaks("exactly-once", what);
            }
        }
    }

    /// Checks how often the transactions of a new block have appeared in the chain.
    fn count_copies(&mut self, applied: &Applied, log: &impl Archive) {
        let chain = applied.block.header.chain;
        let bounds = self.parameters.bounds();
        let batches = applied.block.body.batches().filter_map(|batch| {
            let bytes = match batch {
                BatchRef::Inline(bytes) => bytes.clone(),
                BatchRef::Named(digest) => log.batch(digest)?,
            };
            let (batch, _) = CheckedBatch::decode(bytes, &chain, &bounds).ok()?;
            Some(batch)
        });

        let height = applied.block.header.height;
        for what in self.copies.count(height, &applied.answers, batches) {
            self.breaks("copies", what);
        }
    }

    /// Returns the height of the reference chain.
    pub(crate) fn height(&self) -> Height {
        Height(self.chain.len() as u64)
    }

    pub(crate) fn is_faulty(&self, member: usize) -> bool {
        self.faulty[member]
    }

    /// Records that a member's disk was damaged, lost or rolled back, so that it may have lost
    /// blocks.
    pub(crate) fn spare(&mut self, member: usize) {
        self.rolled.insert(member);
        self.kept[member] = Height(0);
    }

    /// Stops counting a member as faulty. The member had lost its disk, and has now rejoined the
    /// committee with a new key.
    pub(crate) fn forgive(&mut self, member: usize) {
        self.rolled.remove(&member);
    }

    /// Returns whether a member may legitimately have forgotten something that it signed.
    pub(crate) fn may_lapse(&self, member: usize) -> bool {
        self.faulty[member] || self.rolled.contains(&member)
    }

    pub(crate) fn is_answered(&self, name: &Name) -> bool {
        self.answered.contains_key(name)
    }

    /// Returns whether a transaction was answered or has expired.
    pub(crate) fn is_over(&self, name: &Name) -> bool {
        let is_told = self.is_answered(name) || self.recalled.contains(name);
        let expiry = self.expiries.get(name);
        is_told || expiry.is_some_and(|expiry| *expiry <= self.height())
    }

    pub(crate) fn breaks(&mut self, oracle: &'static str, what: String) {
        if self.broken.len() < VIOLATIONS_MAX {
            self.broken.push(Broken { oracle, what });
        }
    }

    /// Records that a member started with its stored state at height `from` and replayed `blocks`.
    /// Some of these blocks may not be in the reference chain yet, because the member may have
    /// crashed before it reported them.
    pub(crate) fn started(
        &mut self,
        member: usize,
        from: Height,
        blocks: &[Applied],
        log: &impl Archive,
    ) {
        if self.faulty[member] {
            return;
        }

        self.applied[member] = from;
        self.copies.started(member);
        for block in blocks {
            self.applied(member, block, log);
        }

        if self.applied[member] < self.kept[member] {
            self.breaks("durability", format!("member {member} lost blocks"));
        }
    }

    fn block(&self, height: Height) -> Option<&Canonical> {
        let index = usize::try_from(height.0.checked_sub(1)?).ok()?;
        self.chain.get(index)
    }

    /// Returns whether the reference chain contains this block.
    pub(crate) fn is_block(&self, height: Height, digest: &Digest) -> bool {
        self.block(height)
            .is_some_and(|block| block.digest == *digest)
    }

    /// Checks a block that a member applied, and appends it to the reference chain if it is new.
    /// `log` is that member's log, which has the block's batches.
    pub(crate) fn applied(&mut self, member: usize, applied: &Applied, log: &impl Archive) {
        if self.faulty[member] {
            return;
        }

        let height = applied.block.header.height;
        if height != self.applied[member].next() {
            let last = self.applied[member];
            self.breaks(
                "order",
                format!("member {member} applied block {height} after block {last}"),
            );
        }
        self.applied[member] = height;
        self.kept[member] = self.kept[member].max(height);

        let names = applied
            .answers
            .iter()
            .map(|answer| (answer.client, answer.sequence))
            .collect();
        let canonical = Canonical {
            digest: applied.digest,
            names,
        };
        match self.block(height) {
            Some(first) if first.digest == canonical.digest => {}
            Some(_) => self.breaks(
                "agreement",
                format!("member {member} has a different block at height {height}"),
            ),
            None if height == self.height().next() => {
                self.judge(applied);
                self.count_copies(applied, log);
                self.name(applied);
                if let Some(names) = self.ordered.remove(&height)
                    && names != canonical.names
                {
                    self.breaks(
                        "promise",
                        format!("block {height} differs from what was reported as ordered"),
                    );
                }
                self.chain.push(canonical);
            }
            None => self.breaks(
                "order",
                format!("member {member} applied block {height} before its parent"),
            ),
        }

        self.copies.applied(member, height);
    }

    /// Checks a new block against the model of exactly-once execution, and checks its receipts.
    fn judge(&mut self, applied: &Applied) {
        let height = applied.block.header.height;
        for answer in &applied.answers {
            if let Err(why) = self.judge_one(height, answer) {
                let Answer { sequence, .. } = answer;
                self.breaks(
                    "exactly-once",
                    format!("block {height}, sequence {sequence}: {why}"),
                );
            }
            let name = (answer.client, answer.sequence);
            self.answered.insert(name, height);
        }

        for receipt in &applied.receipts {
            if receipt.sequence != self.receipts || receipt.height != height.0 {
                let at = receipt.sequence;
                self.breaks("receipts", format!("receipt {at} at {height} leaves a gap"));
            }
            self.receipts = receipt.sequence + 1;
        }

        if applied.block.header.receipts.size != self.receipts {
            self.breaks(
                "receipts",
                format!("header {height} has a wrong number of receipts"),
            );
        }
    }

    fn judge_one(&mut self, height: Height, answer: &Answer) -> Result<(), &'static str> {
        let name = (answer.client, answer.sequence);
        let most = height.plus(self.parameters.expiry_blocks_max.into());
        let before = self.executed.get(&name);

        match &answer.verdict {
            Verdict::Executed(executed) => {
                if before.is_some() {
                    return Err("it executed twice");
                }
                if executed.expiry < height || executed.expiry > most {
                    return Err(
                        "the transaction was executed although it had expired or its expiry was \
                         too far ahead",
                    );
                }
                if executed.height != height {
                    return Err("the transaction's result names a different block");
                }
                self.executed.insert(name, executed.clone());
                self.outcomes
                    .push((executed.operation, executed.outcome.clone()));
                Ok(())
            }
            Verdict::Repeated(executed) => match before {
                Some(first) if is_same(first, executed) => Ok(()),
                Some(_) => {
                    Err("a resubmitted transaction got a different result than the first time")
                }
                None => Err("the transaction was reported as a duplicate, but was never executed"),
            },
            Verdict::Completed(completed)
                if before.is_some_and(|first| describes(completed, first)) =>
            {
                Ok(())
            }
            Verdict::Completed(_) => Err("the record of the id differs from the first execution"),
            Verdict::Conflict if before.is_none() => Err(
                "the transaction was rejected as a conflict, but no transaction with its \
                     sequence number was executed",
            ),
            Verdict::Expired => match self.expiries.get(&name) {
                Some(expiry) if (height..=most).contains(expiry) => Err("it expired too early"),
                Some(_) => Ok(()),
                None => Err("a transaction was reported as expired but was never submitted"),
            },
            Verdict::NotListed => Err(
                "the transaction was rejected because its client is not registered, but this \
                 ledger accepts all clients",
            ),
            Verdict::Conflict | Verdict::PossibleRetry | Verdict::Busy => Ok(()),
        }
    }

    /// Checks a member's report that the block at `height` was decided with these transactions.
    pub(crate) fn ordered(&mut self, member: usize, height: Height, names: Vec<Name>) {
        if self.faulty[member] {
            return;
        }

        let known = self.block(height).map(|block| &block.names);
        let reported = known.or_else(|| self.ordered.get(&height));
        match reported {
            Some(reported) if *reported == names => {}
            Some(_) => self.breaks(
                "promise",
                format!("member {member} reported a different block {height} as ordered"),
            ),
            None => drop(self.ordered.insert(height, names)),
        }
    }

    /// Returns the lowest height that was reported as ordered but has not been applied.
    pub(crate) fn open_promise(&self) -> Option<Height> {
        self.ordered.keys().next().copied()
    }

    /// Checks at the end of a run that everything reported as ordered was applied.
    pub(crate) fn end(&mut self) {
        if let Some(height) = self.open_promise() {
            let last = self.height();
            let what = format!(
                "block {height} was reported as ordered, but the chain ends at block {last}"
            );
            self.breaks("promise", what);
        }
    }

    /// Checks a block certificate that a member has stored.
    pub(crate) fn certified(&mut self, member: usize, certificate: &Certificate) {
        if self.faulty[member] {
            return;
        }

        let ballot = certificate.ballot;
        let height = ballot.height;
        let is_sample = height.0.is_multiple_of(SAMPLE);
        let Some(view) = self.views.get(&ballot.view) else {
            let what =
                format!("member {member} has a certificate of an unknown view at height {height}");
            return self.breaks("certificate", what);
        };

        // The oracle computes the quorum itself, so that a bug in the code under test cannot hide.
        let quorum = quorum(view.seats().len());
        let is_good = |certificate: Certificate| certificate.verify(view, &self.verifier).is_ok();
        if is_sample && !is_good(certificate.clone()) {
            self.breaks(
                "certificate",
                format!("member {member} has an invalid certificate for block {height}"),
            );
        }
        if certificate.signers.iter().count() < quorum {
            self.breaks(
                "certificate",
                format!("the certificate of block {height} lacks a quorum"),
            );
        }

        match self.block(height) {
            Some(block) if block.digest == ballot.digest => {}
            _ => self.breaks(
                "certificate",
                format!("member {member} certified a wrong block at height {height}"),
            ),
        }
        self.certified = self.certified.max(height);
    }
}

/// Returns whether a repeated transaction got the same result as its first execution. Long results
/// are compared by their digest.
fn is_same(first: &Executed, repeat: &Executed) -> bool {
    first.sequence == repeat.sequence
        && first.height == repeat.height
        && first.index == repeat.index
        && first.operation == repeat.operation
        && first.outcome.code == repeat.outcome.code
        && first.outcome_digest == repeat.outcome_digest
}

/// Returns whether the record of an id matches the first execution.
fn describes(completed: &Completed, first: &Executed) -> bool {
    completed.height == first.height
        && completed.code == first.outcome.code
        && completed.operation == first.operation
}

#[cfg(test)]
mod tests {
    use consortium_blocks::{Genesis, Transaction};
    use consortium_crypto::SecretKey;

    use super::*;

    #[test]
    fn a_transaction_expires_behind_its_expiry_or_where_that_lies_too_far_ahead() {
        let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
        let genesis = genesis.expect("the frozen document");
        let view = genesis.view().expect("founders make a view");
        let parameters = genesis.parameters.clone();
        let ahead = u64::from(parameters.expiry_blocks_max);
        let mut oracle = Oracle::new(view, Verifier::ed25519(), parameters, vec![false]);
        let client = SecretKey::from_seed([1; 32]).public();
        let expiry = Height(ahead + 10);
        oracle.submitted(&Group {
            client,
            digest: Digest::ZERO,
            transactions: vec![Transaction {
                sequence: 7,
                expiry,
                operation: Default::default(),
            }],
        });
        for (height, is_right) in [
            (Height(9), true), // Too far ahead.
            (Height(10), false),
            (expiry, false),
            (expiry.next(), true),
        ] {
            let answer = |sequence| Answer {
                client,
                sequence,
                verdict: Verdict::Expired,
            };
            let judged = oracle.judge_one(height, &answer(7));
            assert_eq!(judged.is_ok(), is_right, "at {height}: {judged:?}");
            assert!(oracle.judge_one(height, &answer(8)).is_err(), "unknown");
        }
    }
}
