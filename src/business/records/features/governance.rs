//! Rejects what goes around the spaces and the rulebook: a value for a key outside them, and a
//! change to a space that the partners have not approved.
//!
//! Correct members refuse such a value before they order it, because a rejection comes too late for
//! a secret. The ledger still checks the key, so that a faulty member cannot fill a retired space.
//! The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - A ledger never returns to edition 1. Enforced by `check_edition`.
//! - From format 7, only a rulebook changes the terms of a space once there is a rulebook. Enforced
//!   by `check_governed`.
//! - An owner alone cannot change the rules that tie private fields to their parties. Enforced by
//!   `check_may_set_rules`.
//! - A proposal reserves only prefixes that its proposer could claim. Enforced by `reservation`.

use std::collections::BTreeSet;

use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_crypto::PublicKey;

use super::reserved::check_member_space;
use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::declarations::{Declarations, is_for_programs};
use crate::encoding::operation::{Operation, SpaceChange};
use crate::encoding::reader_operations::{ReaderChange, successor_name};
use crate::encoding::rulebook::{OpenRulebook, RULEBOOK, RulebookProposal};
use crate::encoding::space::Who;

/// Longer prefixes are not reserved, because every writer reads the reservations of all members.
const RESERVED_PREFIX_BYTES_MAX: usize = 128;

impl Step<'_, '_> {
    /// Checks that `key` may get a value.
    pub(super) fn check_declared(&self, key: &[u8]) -> Result<(), Outcome> {
        let Some(declarations) = &self.spaces.declarations else {
            let signers = self.signers;
            let needs_space = self
                .spaces
                .are_required(signers.rules(), signers.is_scratch_pad());
            if needs_space && self.spaces.of(key).is_none() {
                return Err(refused(Code::Undeclared, "the key lies in no space"));
            }
            return Ok(());
        };
        if self.spaces.of(key).is_none() || !declarations.covers(key) {
            let why = "the key lies in no space of the rulebook in effect";
            return Err(refused(Code::Undeclared, why));
        }
        Ok(())
    }

    /// Checks that `operation` changes nothing that only a rulebook may change.
    pub(crate) fn check_governed(&mut self, operation: &Operation) -> Result<(), Outcome> {
        if !self.has(Feature::GovernedSpaces) {
            return Ok(());
        }
        let Some(prefix) = self.space_changed_by(operation) else {
            return Ok(());
        };
        if is_for_programs(prefix) || self.entry(RULEBOOK)?.is_none() {
            return Ok(());
        }

        let why = "the ledger has a rulebook, so only a new rulebook can change its spaces";
        Err(refused(Code::Denied, why))
    }

    /// Returns the prefix of the space whose terms `operation` would change.
    fn space_changed_by<'o>(&self, operation: &'o Operation) -> Option<&'o [u8]> {
        let (prefix, is_change) = match operation {
            Operation::CreateSpace(prefix, _)
            | Operation::ClaimSpace(prefix, _)
            | Operation::SetRules { prefix, .. } => (prefix, true),
            Operation::CreateSpaceWith(new) => (&new.prefix, true),
            // A new owner accepts its space with an empty change.
            Operation::ChangeSpace(prefix, change) => (prefix, *change != SpaceChange::default()),
            Operation::ChangeReaders(prefix, change) => {
                (prefix, self.changes_who_reads(prefix, change))
            }
            Operation::RemoveSpace(prefix) | Operation::ClearSpace(prefix) => {
                (prefix, !self.is_retired(prefix))
            }
            Operation::Transact(_)
            | Operation::Update(_)
            | Operation::Forget(_)
            | Operation::Propose(_)
            | Operation::Accept(..)
            | Operation::AcceptUpdate(..)
            | Operation::Reject(_)
            | Operation::Close(_)
            | Operation::ConfirmClosing { .. }
            | Operation::AgreeToClosing(_)
            | Operation::AdvanceClosing { .. }
            | Operation::CancelClosing(_)
            | Operation::ProposeRulebook(_)
            | Operation::AnswerRulebook(_)
            | Operation::RemoveAccount(_)
            | Operation::AnnounceReadingKey(_)
            | Operation::AnnounceSignedKey(..) => return None,
        };
        is_change.then_some(prefix)
    }

    /// Returns whether the rulebook in effect is known to leave out the space at `prefix`.
    fn is_retired(&self, prefix: &[u8]) -> bool {
        let declarations = self.spaces.declarations.as_ref();
        declarations.is_some_and(|declarations| !declarations.covers(prefix))
    }

    /// Returns whether `change` lets a further name read, or locks out a name that still has its
    /// key. An owner must remain able to follow a replaced key, to remove a revoked one, and to
    /// pass the secrets on to its own next key.
    fn changes_who_reads(&self, prefix: &[u8], change: &ReaderChange) -> bool {
        let Some(space) = self.spaces.confidential.at(prefix) else {
            return false;
        };
        let is_successor = |key: &PublicKey, who: &Who| {
            *who == Who::Client(self.signer.account().to_owned(), successor_name(key))
        };

        let names = BTreeSet::from_iter(space.readers.values().map(|reader| &reader.who));
        let mut added = change.add.iter();
        let adds_name = added.any(|(key, who)| !names.contains(who) && !is_successor(key, who));

        let locks_out = space.readers.iter().any(|(key, reader)| {
            change.remove.contains(key)
                && !change.add.contains_key(key)
                && !is_successor(key, &reader.who)
                && self.signers.name_of(key).name() == Some(reader.who.to_string())
        });
        adds_name || locks_out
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
        if self.has(Feature::GovernedSpaces) {
            check_declares_fields(proposal)?;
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

/// Checks that no mistyped key can publish a field that `proposal` makes private.
fn check_declares_fields(proposal: &RulebookProposal) -> Result<(), Outcome> {
    let Some(declarations) = &proposal.declarations else {
        return Err(refused(Code::BadRules, "a rulebook must have edition 2"));
    };

    let mut spaces = proposal.spaces.iter();
    if spaces.any(|space| declarations.would_publish_records(&space.prefix)) {
        let why = "a rulebook with private fields must declare the fields of every public space";
        return Err(refused(Code::BadRules, why));
    }
    Ok(())
}
