//! The rounds of a write, each of which has an id of its own.
//!
//! A rejected transaction uses up its id. If a write has only lost a race, it therefore starts
//! again under an id that is derived from the caller's. A round begins only after the ledger has
//! rejected the previous one, so the rounds form one chain, and only its last can have an effect.

use consortium_api::Outcome;
use consortium_crypto::sha256;
use consortium_engine_client::unstable::{ATTEMPTS_MAX, id_of_attempt};
use consortium_records::unstable::{Cause, is_total_key};
use consortium_records::{Code, Operation};

use crate::confidential::split;
use crate::write::failed_key::rejection_of;

/// The most races of one kind that a write can lose. Each means that another write has succeeded.
pub(crate) const ROUNDS_MAX: u32 = 32;

/// Why the ledger has rejected a write that may succeed if it is built again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// A secret record whose fields the client has set has changed.
    Set,
    /// A record or a total on which the plan relies has changed.
    Plan,
    /// A confidential space has started a new epoch.
    Epoch,
}

impl Loss {
    pub(super) const ALL: [Self; 3] = [Self::Epoch, Self::Plan, Self::Set];
}

/// A position in the chain of rounds. Each kind of loss has a count, because the ids that follow
/// from them must stay the same in every release. A later round compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Round {
    set: u32,
    plan: u32,
    epoch: u32,
}

impl Round {
    pub(crate) const FIRST: Self = Self {
        set: 1,
        plan: 1,
        epoch: 1,
    };

    /// Returns the round that follows this one's `loss`, or `None` if the write must give up.
    pub(crate) fn after(self, loss: Loss) -> Option<Self> {
        let next = match loss {
            Loss::Set => Self {
                set: self.set + 1,
                ..Self::FIRST
            },
            Loss::Plan => Self {
                plan: self.plan + 1,
                epoch: 1,
                ..self
            },
            Loss::Epoch => Self {
                epoch: self.epoch + 1,
                ..self
            },
        };

        let is_allowed =
            next.set <= ROUNDS_MAX && next.plan <= ROUNDS_MAX && next.epoch <= ATTEMPTS_MAX;
        is_allowed.then_some(next)
    }

    /// Returns the id with which this round of the write with `id` is signed.
    pub(crate) fn id(self, id: &str) -> String {
        id_of_attempt(&self.plan_id(id), self.epoch)
    }

    /// Returns the id from which this round derives its parts and nonces. A new epoch keeps it.
    pub(crate) fn plan_id(self, id: &str) -> String {
        derived("split", self.plan, &derived("round", self.set, id))
    }
}

fn derived(word: &str, number: u32, id: &str) -> String {
    if number == 1 {
        return id.to_owned();
    }
    format!("{word} {number} of {}", sha256(&[id.as_bytes()]))
}

/// Returns whether a queued write that has executed as `operation` with this `result` has only lost
/// a race, so that it may succeed if it is prepared again. Its plan is no longer known.
pub fn has_lost_race(operation: &[u8], result: &Outcome) -> bool {
    // An acceptance repeats what the proposer has sealed.
    if result.code == Code::StaleEpoch as u16 {
        let decoded = Operation::from_bytes(operation);
        return !matches!(
            decoded,
            Ok(Operation::Accept(..) | Operation::AcceptUpdate(..))
        );
    }
    if result.code != Code::Unmet as u16 {
        return false;
    }

    let cause = rejection_of(result, &[]).cause;
    let Cause::Condition(index) = cause else {
        return cause == Cause::Guard;
    };

    // The position is that in an agreement's terms, which would fail in the same way again.
    if Operation::has_agreement_tag(operation) {
        return false;
    }
    let Some((_, transaction)) = split(operation) else {
        return false;
    };
    let unmet = transaction.conditions.get(index);
    unmet.is_some_and(|(key, _)| is_total_key(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(losses: &[Loss]) -> Option<Round> {
        let mut losses = losses.iter();
        losses.try_fold(Round::FIRST, |round, loss| round.after(*loss))
    }

    /// A retry from another release must find the rounds of its first attempt.
    #[test]
    fn the_ids_of_rounds_are_stable() {
        let hash = |id: &str| sha256(&[id.as_bytes()]);
        let second_set = format!("round 2 of {}", hash("pay"));
        let second_plan = format!("split 2 of {}", hash("pay"));
        for (losses, expected) in [
            (vec![], "pay".to_owned()),
            (vec![Loss::Epoch], format!("resealed-2-{}", hash("pay"))),
            (vec![Loss::Epoch, Loss::Plan], second_plan.clone()),
            (vec![Loss::Plan, Loss::Epoch, Loss::Set], second_set.clone()),
            (
                vec![Loss::Plan, Loss::Epoch],
                format!("resealed-2-{}", hash(&second_plan)),
            ),
            (
                vec![Loss::Set, Loss::Plan],
                format!("split 2 of {}", hash(&second_set)),
            ),
        ] {
            assert_eq!(after(&losses).unwrap().id("pay"), expected, "{losses:?}");
        }
    }

    #[test]
    fn a_write_gives_up_after_its_last_round() {
        for (loss, rounds) in [(Loss::Set, 32), (Loss::Plan, 32), (Loss::Epoch, 3)] {
            assert!(after(&vec![loss; rounds - 1]).is_some(), "{loss:?}");
            assert_eq!(after(&vec![loss; rounds]), None, "{loss:?}");
        }
    }
}
