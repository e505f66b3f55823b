//! Completes a block from the application's results: appends the receipts, remembers the
//! transactions and computes the header.
//!
//! If the results do not match the block, the ledger is left unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::receipts::Receipt;
use consortium_blocks::{BlockRef, Body, FORMAT_VERSION, Feature, Header, ReceiptRoot};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_membership::register::{self, Register};

use super::memory_shares::remembered_most;
use super::postponed::Postponed;
use super::verdicts::{Fate, Fresh, Judgement};
use super::{Effect, Ledger, Name, UnderWay};
use crate::OUTCOME_BYTES_MAX;
use crate::contract::{Answer, Applied, Executed, Execution, Outcome, Verdict};
use crate::message::Block;

/// The application's results do not match the executing block, which is a bug in the application or
/// the driver. The ledger is unchanged, and still waits for the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FinishError {
    /// No block is executing, or one at a different height is.
    #[error("got results for height {got}, but the executing block is {want:?}")]
    Height {
        /// The height of the results.
        got: Height,
        /// The height of the executing block, if there is one.
        want: Option<Height>,
    },
    /// The number of outcomes differs from the number of operations.
    #[error("{have} outcomes for {need} operations")]
    Outcomes {
        /// The number of outcomes.
        have: usize,
        /// The number of operations that the application was given.
        need: usize,
    },
}

impl Ledger {
    /// Completes the executing block with the application's results, and makes it the tip.
    ///
    /// # Errors
    ///
    /// Returns [`FinishError`] if the results do not match that block.
    pub fn finish(&mut self, execution: Execution) -> Result<Applied, FinishError> {
        let got = execution.height;
        let want = self.under_way.as_ref().map(|block| block.height);
        let is_wanted = |block: &mut UnderWay| block.height == got;
        let Some(mut block) = self.under_way.take_if(is_wanted) else {
            return Err(FinishError::Height { got, want });
        };

        let have = execution.outcomes.len();
        let need = block.judgement.fresh.len() - block.own.places.len();
        if have != need {
            self.under_way = Some(block);
            return Err(FinishError::Outcomes { have, need });
        }

        assert_eq!(
            block.height,
            self.height().next(),
            "only `finish` may move the tip"
        );

        let before = Arc::clone(&self.register);
        if let Some(expired) = block.own.expired.take() {
            self.register = expired;
        }
        if let Some(drafted) = block.own.drafted.take() {
            Arc::make_mut(&mut self.register).install(drafted);
        }

        let mut outcomes = self.merge(&block, execution.outcomes);
        let postponed = Postponed::take(&before, &mut block.judgement, &mut outcomes);

        // The register is copied on write, so a different pointer means that this block may have
        // changed it.
        if !Arc::ptr_eq(&before, &self.register) {
            Arc::make_mut(&mut self.register).skip_postponed(block.height, &postponed.indices);
            Arc::make_mut(&mut self.register).note_times(block.timestamp_us);
            self.limits = Arc::new(self.register.write_limits());
            self.voters = Arc::new(self.register.voters_names());
            self.newcomers = Arc::new(self.register.newcomers_names());
            self.shares = Arc::new(self.register.shares());
        }

        let lowest_expiry = if mutants::is(Mutant::SequenceForgotten) {
            Height(u64::MAX)
        } else {
            block.height
        };
        self.memory.forget_below(lowest_expiry);

        // Each leaf adds two tree nodes on average, including itself.
        let mut nodes = Vec::with_capacity(2 * outcomes.len() + 64);
        let (receipts, executed) = self.record(&block, outcomes, &mut nodes);
        for (name, expiry) in &block.judgement.extended {
            self.memory.extend(name, *expiry);
        }
        self.charge_memory(&before, &block.judgement.reserved, block.height);
        let ids = self.record_ids(&block, &executed);

        let answers = self.answers(&block.judgement, executed);
        assert!(
            self.memory.len() <= remembered_most(&self.parameters, &self.register),
            "the table that detects duplicate transactions must stay within its size limit"
        );

        // This comes before the upgrades, because the block with a switch follows the old rules.
        if self.rules_in_effect().has(Feature::ProportionalCheckpoints) {
            self.parts
                .snapshots
                .track_sizes(self.register.seats().len());
        }

        self.memory.move_out();
        self.apply_upgrades(block.height, std::mem::take(&mut block.upgrades));
        let (block, effect) = self.extend_chain(block, execution.state);

        Ok(Applied {
            block,
            effect,
            views: effect.map(|_| Box::new(self.parts.views.clone())),
            snapshots: self.parts.snapshots,
            digest: self.tip_digest,
            answers: postponed.among(answers),
            receipts,
            ids,
            nodes: Arc::new(nodes),
            register: (before != self.register).then(|| Arc::clone(&self.register)),
        })
    }

    /// Executes the operations that the ledger handles itself, such as membership changes. Returns
    /// their outcomes and the application's outcomes (`foreign`) as one list in block order.
    fn merge(&mut self, block: &UnderWay, foreign: Vec<Outcome>) -> Vec<Outcome> {
        if block.own.places.is_empty() {
            return foreign;
        }

        let bounds = self.parameters.bounds();
        let mut foreign = foreign.into_iter();
        let mut own = block.own.places.iter().peekable();
        let outcome = |(index, fresh): (usize, &Fresh)| {
            let Some((_, settled)) = own.next_if(|(place, _)| *place == index) else {
                let outcome = foreign.next();
                return outcome.expect("each application operation must have an outcome");
            };

            if let Some(outcome) = settled {
                return outcome.clone();
            }

            let place = register::Place {
                height: block.height,
                marks: &self.parts.marks,
                bounds: &bounds,
                ahead_max: self.parameters.ahead_max,
                verifier: &self.verifier,
            };

            let register = Arc::make_mut(&mut self.register);
            let most = self.parameters.members_max().unwrap_or(usize::MAX);
            let signer = &fresh.name.0;
            let outcome =
                register.execute_at(block.timestamp_us, most, &place, signer, &fresh.operation);
            self.parts.snapshots.is_asked |= Register::asks_snapshot(&fresh.operation, &outcome);
            outcome
        };
        let fresh = block.judgement.fresh.iter();
        fresh.enumerate().map(outcome).collect()
    }

    /// Appends a receipt for each executed transaction, and adds the transaction to the duplicate
    /// detection table. Returns the receipts and the stored results in order. Merkle tree nodes
    /// that the new receipts complete are added to `nodes`.
    fn record(
        &mut self,
        block: &UnderWay,
        outcomes: Vec<Outcome>,
        nodes: &mut Vec<Digest>,
    ) -> (Vec<Receipt>, Vec<Executed>) {
        let mut receipts = Vec::with_capacity(outcomes.len());
        let mut all: Vec<Executed> = Vec::with_capacity(outcomes.len());
        // Cache each result's digest by the address of its buffer, because transactions that read
        // the same long value share one buffer. The address is a safe cache key: `all` keeps every
        // result alive, so no address is reused during this loop.
        let mut digests = BTreeMap::new();
        let pairs = block.judgement.fresh.iter().zip(outcomes);
        for (index, (fresh, outcome)) in (0u32..).zip(pairs) {
            let outcome_digest = if outcome.bytes.len() > OUTCOME_BYTES_MAX {
                let shared = (outcome.code, outcome.bytes.as_ptr(), outcome.bytes.len());
                *digests.entry(shared).or_insert_with(|| outcome.digest())
            } else {
                // Most operations have the same result as the previous one.
                match all.last() {
                    Some(before) if before.outcome == outcome => before.outcome_digest,
                    Some(_) | None => outcome.digest(),
                }
            };

            assert!(
                fresh.expiry >= block.height || mutants::is(Mutant::ExpiryIgnored),
                "an expired transaction must not execute"
            );

            let receipt = Receipt {
                sequence: self.parts.frontier.size(),
                height: block.height.0,
                client: fresh.name.0,
                client_sequence: fresh.name.1,
                group: fresh.group,
                index: fresh.index,
                outcome: outcome_digest,
            };
            self.parts.frontier.append_into(receipt.leaf(), nodes);

            let executed = Executed {
                sequence: receipt.sequence,
                height: block.height,
                index,
                operation: fresh.digest,
                expiry: fresh.expiry,
                outcome,
                outcome_digest,
            };

            receipts.push(receipt);
            all.push(executed);
        }

        // A transaction's index in its signed group starts again with each group.
        let groups = block
            .judgement
            .fresh
            .chunk_by(|fresh, next| fresh.index < next.index);
        let mut rest = all.iter();
        for group in groups {
            let names = group.iter().map(|fresh| &fresh.name);
            self.memory.remember_group(names.zip(&mut rest));
        }
        (receipts, all)
    }

    /// Returns the verdict for each transaction in the body, in order. A newly executed transaction
    /// gets its full result from the list `executed`. A duplicate gets the stored result of its
    /// first execution, which may be truncated.
    fn answers(&self, judgement: &Judgement, executed: Vec<Executed>) -> Vec<Answer> {
        let recall = |(client, sequence): &Name| {
            let before = self.executed(client, *sequence);
            before.expect("a repeated transaction must have a stored result")
        };

        let mut executed = executed.into_iter();
        let verdict = |(name, fate): &(Name, Fate)| match fate {
            Fate::Executes => {
                let next = executed.next();
                Verdict::Executed(next.expect("each executed transaction must have an outcome"))
            }
            Fate::Repeats => Verdict::Repeated(recall(name)),
            Fate::Completed(at) => Verdict::Completed(judgement.completed[*at as usize]),
            Fate::Conflict => Verdict::Conflict,
            Fate::PossibleRetry => Verdict::PossibleRetry,
            Fate::Expired => Verdict::Expired,
            Fate::Busy => Verdict::Busy,
            Fate::NotListed => Verdict::NotListed,
        };

        let names = judgement.fates.iter().map(|(name, _)| *name);
        let verdicts = judgement.fates.iter().map(verdict);
        names
            .zip(verdicts)
            .map(|((client, sequence), verdict)| Answer {
                client,
                sequence,
                verdict,
            })
            .collect()
    }

    /// Computes the header, applies the effect of a control block such as a reconfiguration, and
    /// makes the block the tip.
    fn extend_chain(&mut self, block: UnderWay, state: Option<Digest>) -> (Block, Option<Effect>) {
        let parts = &mut self.parts;
        assert_eq!(
            parts.frontier.size(),
            parts.tip.receipts.size + block.judgement.fresh.len() as u64,
            "each executed transaction must add exactly one receipt"
        );

        let header = Header {
            version: FORMAT_VERSION,
            chain: parts.tip.chain,
            height: block.height,
            view: block.view,
            previous: self.tip_digest,
            body: block.body.root(),
            receipts: ReceiptRoot {
                size: parts.frontier.size(),
                root: parts.frontier.root(),
            },
            state: if block.is_sealed { state } else { None },
            timestamp_us: block.timestamp_us,
            checkpoint: parts.checkpoint,
            reconfiguration: parts.reconfiguration,
        };
        self.tip_digest = header.digest();

        let block_ref = BlockRef {
            height: header.height,
            digest: self.tip_digest,
        };
        let effect = parts.views.apply(block_ref, &block.body);
        parts.snapshots.apply(
            block_ref,
            &block.body,
            block.bytes,
            &self.parameters.checkpoints,
        );

        match &block.body {
            Body::Checkpoint(_) => parts.checkpoint = block_ref,
            Body::Freeze(_) => Arc::make_mut(&mut self.register).freeze(block_ref.height),
            Body::Assemble(made) => {
                let register = Arc::make_mut(&mut self.register);
                if made.beacon.is_none() {
                    register.freeze(block_ref.height);
                }
                register.name(block_ref, made.next, &made.committee);
            }
            Body::Reconfiguration(made) => {
                parts.reconfiguration = block_ref;
                let key = self.made.take().map(Arc::unwrap_or_clone);
                Arc::make_mut(&mut self.register).reconfigured(block_ref.height, made, key);
            }
            Body::Genesis(_) | Body::Transactions(_) => {}
        }

        parts.marks.push(block_ref);
        parts.tip = header.clone();
        self.look_ahead();
        let body = block.body;
        (Block { header, body }, effect)
    }
}
