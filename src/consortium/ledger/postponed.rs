//! Leaves the transactions that the application has [postponed](Outcome::postponed) out of a block.
//!
//! Only the application knows how much work an operation needs, so it decides which ones no longer
//! fit. From format 3, those get no receipt and are not remembered. Their verdict is
//! [`Verdict::Busy`], to which every client responds by sending the same transaction again.

use std::collections::BTreeSet;

use consortium_blocks::Feature;
use consortium_membership::register::{Register, is_own};

use super::Name;
use super::verdicts::Judgement;
use crate::contract::{Answer, Outcome, Verdict};

/// The postponed transactions of a block.
#[derive(Default)]
pub(super) struct Postponed {
    /// Every copy of them, with its position in the block.
    copies: Vec<(usize, Name)>,
    /// The indices that they had among the transactions to execute, in ascending order.
    pub(super) indices: Vec<u32>,
}

impl Postponed {
    /// Takes the postponed transactions out of `judgement` and `outcomes`. `register` is the one
    /// under which the block began.
    pub(super) fn take(
        register: &Register,
        judgement: &mut Judgement,
        outcomes: &mut Vec<Outcome>,
    ) -> Self {
        if !register.rules_in_effect().has(Feature::Postponement)
            || !outcomes.iter().any(Outcome::is_postponed)
        {
            return Self::default();
        }

        // A vote has already closed its ballot, so it must be recorded whatever its outcome is.
        let pairs = judgement.fresh.drain(..).zip(outcomes.drain(..));
        let numbered = (0..).zip(pairs);
        let (postponed, executed): (Vec<_>, Vec<_>) = numbered
            .partition(|(_, (fresh, outcome))| outcome.is_postponed() && !is_own(&fresh.operation));
        (judgement.fresh, *outcomes) = executed.into_iter().map(|(_, pair)| pair).unzip();

        let postponed = postponed
            .into_iter()
            .map(|(index, (fresh, _))| (index, fresh.name));
        let (indices, names): (Vec<u32>, BTreeSet<Name>) = postponed.unzip();

        // The block may contain a postponed transaction several times, and every copy is taken out.
        let all = judgement.fates.iter().map(|(name, _)| *name).enumerate();
        let copies = all.filter(|(_, name)| names.contains(name)).collect();
        judgement.fates.retain(|(name, _)| !names.contains(name));
        Self { copies, indices }
    }

    /// Returns the answers to all transactions of the block, given those to the `others`.
    pub(super) fn among(self, others: Vec<Answer>) -> Vec<Answer> {
        if self.copies.is_empty() {
            return others;
        }

        let mut all = Vec::with_capacity(others.len() + self.copies.len());
        let mut others = others.into_iter();
        for (position, (client, sequence)) in self.copies {
            all.extend(others.by_ref().take(position - all.len()));
            all.push(Answer {
                client,
                sequence,
                verdict: Verdict::Busy,
            });
        }
        all.extend(others);
        all
    }
}
