//! Stores what a rulebook of edition 2 declares, and rejects values for other keys.
//!
//! Correct members refuse such a value before they order it, because a rejection comes too late for
//! a secret. The ledger still checks the key, so that a faulty member cannot fill a retired space.
//! The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - A ledger never returns to edition 1. Enforced by `check_edition`.
//! - An owner alone cannot change the rules that tie private fields to their parties. Enforced by
//!   `check_may_set_rules`.
//! - A proposal reserves only prefixes that its proposer could claim. Enforced by `reservation`.

use super::reserved::check_member_space;
use super::step::Step;
use crate::records::encoding::code::{Code, refused};
use crate::records::encoding::declarations::Declarations;
use crate::records::encoding::rulebook::{OpenRulebook, RulebookProposal};
use crate::{Outcome, Signer};

/// Longer prefixes are not reserved, because every writer reads the reservations of all members.
const RESERVED_PREFIX_BYTES_MAX: usize = 128;

impl Step<'_, '_> {
    /// Checks that `key` may get a value.
    pub(super) fn check_declared(&self, key: &[u8]) -> Result<(), Outcome> {
        let Some(declarations) = &self.spaces.declarations else {
            return Ok(());
        };
        if self.spaces.of(key).is_none() || !declarations.covers(key) {
            let why = "the key lies in no space of the rulebook in effect";
            return Err(refused(Code::Undeclared, why));
        }
        Ok(())
    }

    /// Checks that the signer may replace the rules at `prefix` without a rulebook. Even one
    /// further rule could keep the parties from erasing their private fields.
    pub(crate) fn check_may_set_rules(&self, prefix: &[u8]) -> Result<(), Outcome> {
        if self.spaces.declarations.is_some()
            && *self.signer != Signer::Vote
            && let Some(space) = self.spaces.at(prefix)
            && space.rules.has_private_fields()
        {
            let why =
                "only a rulebook or a vote can change the rules of a space with private fields";
            return Err(space.refused(Code::NeedsVote, why));
        }
        Ok(())
    }

    /// Checks the edition of `proposal`, and returns whether it would move the ledger to edition 2.
    pub(super) fn check_edition(&self, proposal: &RulebookProposal) -> Result<bool, Outcome> {
        let has_moved = self.spaces.declarations.is_some();
        if has_moved && proposal.declarations.is_none() {
            let why = "the rulebook in effect has edition 2, and a ledger cannot return to 1";
            return Err(refused(Code::BadRules, why));
        }
        Ok(!has_moved && proposal.declarations.is_some())
    }

    /// Returns the entry that keeps values out of the new spaces of `open`, if that would be the
    /// first rulebook of edition 2. Its rehearsal has shown that their prefixes are empty.
    pub(super) fn reservation(&self, open: &OpenRulebook) -> Option<Vec<u8>> {
        if self.spaces.declarations.is_some() {
            return None;
        }

        let mut reserved = Vec::new();
        for prefix in open.proposal.declarations.as_ref()?.prefixes() {
            if prefix.len() <= RESERVED_PREFIX_BYTES_MAX
                && self.spaces.at(prefix).is_none()
                && check_member_space(prefix, self.signer, self.signers).is_ok()
            {
                reserved.push((prefix.clone(), Vec::new()));
            }
        }
        Some(Declarations::new(reserved).to_value(open.deadline_us))
    }
}
