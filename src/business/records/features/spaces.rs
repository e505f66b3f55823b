//! Executes the operations that create, change and remove spaces, and those that remove an account.
//!
//! As in `writes`, all checks happen before the first change. The texts are part of certified
//! results, so they must not change.
//!
//! Invariants:
//! - Only a vote of the members can loosen the mode or retention of a space that has had an entry.
//!   Tested by `an_owner_tightens_and_hands_over_and_only_a_vote_loosens`.

use bytes::Bytes;
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_blocks::quota::Resource;

use super::reserved;
use super::step::Step;
use crate::encoding::code::{Code, closed, refused};
use crate::encoding::operation::SpaceChange;
use crate::encoding::paid::Paid;
use crate::encoding::reader_operations::NewSpace;
use crate::encoding::rows::{self, ENTRY, Head, SPACE};
use crate::encoding::space::{Keep, Rules, Space};
use crate::encoding::space_terms::SpaceTerms;
use crate::merkle::tree::LEAF_BYTES_MAX;
use crate::state::removals::{Kind, claim_body, is_evicted};

/// Creating a space (an owned key prefix) purges the history of the deleted keys under its prefix.
/// To bound that work, the creation fails if there are more deleted keys than this.
const DELETED_MAX: usize = 1024;
/// From format 3, a prefix counts as occupied if looking for its keys would take more work.
const SCAN_WORK_MAX: u64 = 1 << 20;

impl Step<'_, '_> {
    pub(crate) fn create_space(&mut self, prefix: Bytes, rules: Rules) -> Result<(), Outcome> {
        let space = self.new_space(prefix, rules, false)?;
        self.store_new_space(space, Vec::new(), 0)
    }

    pub(crate) fn create_space_with(&mut self, new: NewSpace) -> Result<(), Outcome> {
        let is_confidential = new.confidential.is_some();
        let mut space = self.new_space(new.prefix.clone(), new.rules.clone(), is_confidential)?;
        self.check_new_field_space(&mut space, &new)?;

        let mut rows = Vec::new();
        let mut key_bytes = 0;
        if let Some(rule_set) = &new.rule_set {
            let (row, memory) = self.first_rules(&space, rule_set)?;
            rows.push(row);
            key_bytes = memory;
        }
        if let Some(confidential) = &new.confidential {
            rows.extend(self.first_readers(&space, confidential)?);
        }

        let prefix = space.prefix.clone();
        self.store_new_space(space, rows, key_bytes)?;
        if new.rule_set.is_some() {
            self.start_rules(&prefix);
        }
        Ok(())
    }

    /// Runs the last checks for a new space, and stores it with its paid `rows`. Its rules need
    /// `key_bytes` of memory.
    fn store_new_space(
        &mut self,
        space: Space,
        rows: Vec<Paid>,
        key_bytes: u64,
    ) -> Result<(), Outcome> {
        let deleted = self.deleted_keys(&space.prefix)?;
        let growth = self.paid_growth(&rows)?;
        let spaces = u64::from(!self.is_free_field_space(&space));
        if let Some(budget) = &mut self.meter.budget {
            let used = &self.draft.counters;
            let needs = [
                (Resource::Spaces, &self.spaces.counts, spaces),
                (Resource::KeyBytes, &used.key_bytes, key_bytes),
                (Resource::StoredBytes, &used.stored_bytes, growth),
            ];
            budget.take(space.first_account(), needs)?;
        }

        // The history of deleted keys would otherwise appear to belong to the new owner.
        for (key, head) in deleted {
            if self.has(Feature::Quotas) {
                self.draft
                    .charge_expiry_row(&key, &head, self.block.timestamp_us);
            }
            self.draft.purge(&key, head, self.spaces);
        }

        self.spaces.store(self.draft, space, None);
        self.store_paid(rows);
        Ok(())
    }

    pub(crate) fn claim_space(&mut self, prefix: Bytes, rules: Rules) -> Result<(), Outcome> {
        let space = self.new_space(prefix, rules, false)?;
        let account = space.first_account();
        let prefix = &space.prefix;
        if self.removals.claim_of(account).is_some() {
            let why = "this member has a claim in progress: wait until it ends";
            return Err(refused(Code::Occupied, why));
        }

        // A prefix that is too large to look at here is checked before its keys are removed.
        let stays = |head: &Head| !is_evicted(&space, &head.version);
        let found = self.heads(prefix, usize::MAX, stays)?.unwrap_or_default();
        if found.iter().any(|(_, head)| stays(head)) {
            let why = "the prefix has an entry that a member or a vote wrote";
            return Err(refused(Code::Occupied, why));
        }

        self.take_space(account)?;
        let body = claim_body(&[ENTRY], &space);
        self.removals
            .set(self.draft, Kind::Claim, prefix, Some(body));
        Ok(())
    }

    /// Changes a space. `operation` is the encoded operation, on which joint owners must agree.
    pub(crate) fn change_space(
        &mut self,
        prefix: &[u8],
        change: &SpaceChange,
        operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        let space = self
            .spaces
            .changed(prefix, change, self.signer, self.signers)?;
        let before = self.spaces.owned(prefix, self.signer)?.clone();
        let loses_private_fields =
            before.rules.has_private_fields() && !space.rules.has_private_fields();
        if space.rules.is_looser_than(&before.rules)
            && *self.signer != Signer::Vote
            && (loses_private_fields || !self.is_unused(prefix)?)
        {
            return Err(before.refused(Code::NeedsVote, "loosening takes the members' vote"));
        }

        if !self.has(Feature::Quotas) {
            self.spaces.store(self.draft, space, None);
            return Ok(Bytes::new());
        }

        self.check_not_removed(Some(&before))?;
        self.check_confidential_change(&before, &space)?;
        self.check_field_terms_stay(&before, Some(change))?;

        // Below format 5, only a vote gets here with a shorter history.
        let is_history_shorter = !space.rules.keep.covers(before.rules.keep);
        if is_history_shorter {
            self.check_shorter_history(prefix)?;
        }
        if let Some(waiting) = self.wait_for_owners(&before, operation) {
            return Ok(waiting);
        }

        if is_history_shorter {
            self.removals
                .set(self.draft, Kind::Trim, prefix, Some(Bytes::new()));

            // That skips frozen keys, so it must be repeated if their closing is cancelled.
            let unfinished = self.spaces.closings.unfinished().keys();
            for closed in unfinished.filter(|closed| closed.starts_with(prefix)) {
                self.draft.end_resumable(closed);
            }
        }
        let payer = self.payer_after(&before, &space);
        self.spaces.store(self.draft, space, payer);
        Ok(Bytes::new())
    }

    /// Removes a space. `operation` is the encoded operation, on which joint owners must agree.
    pub(crate) fn remove_space(
        &mut self,
        prefix: &[u8],
        operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        let space = self.spaces.owned(prefix, self.signer)?.clone();
        if self.has(Feature::Removals) && space.rules.is_forgettable && *self.signer == Signer::Vote
        {
            self.clear_space(prefix)?;
            return Ok(Bytes::new());
        }

        self.check_not_removed(Some(&space))?;
        let was_written = self
            .heads(prefix, 1, |_| true)?
            .is_none_or(|found| !found.is_empty());
        self.spaces.check_remove(prefix, was_written, self.signer)?;

        // The owner could otherwise replace the space with one that has weaker rules. Even
        // before the first write, clients rely on the space to keep its private fields private.
        if *self.signer != Signer::Vote
            && self.spaces.ruled.needs_vote(self.draft, prefix)
            && (space.rules.has_private_fields() || !self.is_unused(prefix)?)
        {
            let why = "removing a space that has rules requires a vote of the members";
            return Err(space.refused(Code::NeedsVote, why));
        }
        // The owner of an unused space could otherwise remove its rules first.
        if *self.signer != Signer::Vote && space.rules.has_private_fields() {
            let why = "removing a space that has private fields requires a vote of the members";
            return Err(space.refused(Code::NeedsVote, why));
        }

        if let Some(waiting) = self.wait_for_owners(&space, operation) {
            return Ok(waiting);
        }

        let had_rules = self.spaces.ruled.of(prefix).is_some();
        let stamp = self.stamp();
        self.spaces.remove(self.draft, prefix, &stamp);
        // A write to a new space at this prefix would otherwise appear to have met the old rules.
        if had_rules {
            self.stop_writes(&space.prefix);
        }
        Ok(Bytes::new())
    }

    pub(crate) fn clear_space(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        self.check_vote()?;
        self.spaces.owned(prefix, self.signer)?;
        self.end_examined_requests();
        self.removals
            .set(self.draft, Kind::Space, prefix, Some(Bytes::new()));
        Ok(())
    }

    pub(crate) fn remove_account(&mut self, account: &str) -> Result<(), Outcome> {
        self.check_vote()?;
        if let Some(prefix) = self.removals.claim_of(account) {
            self.removals.set(self.draft, Kind::Claim, &prefix, None);
        }
        let requests = &mut self.spaces.requests;
        requests.remove_if(self.draft, |request| request.account == account);
        self.end_examined_requests();

        let from = Some(Bytes::from_static(&[SPACE]));
        self.removals
            .set(self.draft, Kind::Account, account.as_bytes(), from);
        Ok(())
    }

    /// Returns whether the space at `prefix` has never had an entry. From format 5, its owner can
    /// then correct it without a vote, because no data has relied on it.
    pub(crate) fn is_unused(&mut self, prefix: &[u8]) -> Result<bool, Outcome> {
        if !self.has(Feature::Rulebooks) {
            return Ok(false);
        }

        // One row decides it, so the work does not depend on the size of the space.
        let entries = rows::row(ENTRY, prefix);
        self.touch(&entries, false)?;
        let is_closed = self.spaces.closings.overlapping(prefix).is_some();
        let mut has_entry = is_closed;
        if !is_closed {
            self.draft.rows_of(&entries, |_, _| {
                has_entry = true;
                false
            });
        }

        Ok(!has_entry && !self.draft.may_have_lost_keys(prefix))
    }

    /// Checks that the signer could create a confidential space, apart from its readers.
    pub(crate) fn check_confidential_creation(
        &mut self,
        terms: &SpaceTerms,
    ) -> Result<(), Outcome> {
        let space = self.new_space(terms.prefix.clone(), terms.settings.clone(), true)?;
        self.first_rules(&space, &terms.rule_set)?;
        self.deleted_keys(&space.prefix).map(drop)
    }

    fn check_vote(&self) -> Result<(), Outcome> {
        if *self.signer != Signer::Vote {
            return Err(refused(
                Code::NeedsVote,
                "removing entries takes the members' vote",
            ));
        }

        Ok(())
    }

    /// Validates and returns the space that the signer wants to create.
    fn new_space(
        &self,
        prefix: Bytes,
        rules: Rules,
        is_confidential: bool,
    ) -> Result<Space, Outcome> {
        reserved::check_space(&prefix, self.signer)?;
        let space = self
            .spaces
            .created(prefix, rules, self.signer, self.signers)?;

        // The closed versions would otherwise appear to have been written in the new space.
        if let Some(prefix) = self.spaces.closings.overlapping(&space.prefix) {
            return Err(closed(prefix));
        }

        if self.has(Feature::ReservedNames) {
            reserved::check_member_space(&space.prefix, self.signer, self.signers)?;
        }
        if self.has(Feature::ConfidentialSpaces) {
            self.check_private_prefix(&space.prefix, is_confidential)?;
        }
        if self.has(Feature::Removals) {
            self.check_not_removed(None)?;
            if self.removals.overlaps_claim(&space.prefix) {
                let why = "a member is creating a space that overlaps this prefix";
                return Err(refused(Code::Occupied, why));
            }
        }

        Ok(space)
    }

    /// Takes the room for one more space of `account`.
    fn take_space(&mut self, account: &str) -> Result<(), Outcome> {
        match &mut self.meter.budget {
            Some(budget) => budget.take(account, [(Resource::Spaces, &self.spaces.counts, 1)]),
            None => Ok(()),
        }
    }

    /// Returns the account that pays for a changed space in place of its owner. An owner accepts a
    /// space with the first change that it makes itself, if it has room. A vote needs no
    /// acceptance.
    fn payer_after(&mut self, before: &Space, after: &Space) -> Option<String> {
        let payer = self.spaces.payer(before).to_owned();
        let is_vote = *self.signer == Signer::Vote;
        let is_kept = before.owner == after.owner;
        let is_same = after.first_account() == payer;

        let is_accepted = if is_kept && self.spaces.unaccepted_payer(&after.prefix).is_none() {
            true
        } else if after.owner.member().is_none() {
            is_same
        } else if is_kept {
            !is_vote && (is_same || self.take_space(after.first_account()).is_ok())
        } else {
            is_vote || is_same && !after.owner.is_joint()
        };

        (!is_accepted).then_some(payer)
    }

    /// Returns the deleted keys under `prefix`, which is to become a space. Fails if any key under
    /// it has a value, or if there is too much to purge.
    fn deleted_keys(&mut self, prefix: &[u8]) -> Result<Vec<(Bytes, Head)>, Outcome> {
        let occupied = || {
            refused(
                Code::Occupied,
                "the prefix has entries, or too many deleted ones",
            )
        };

        let has_value = |head: &Head| head.version.value.is_some();
        let found = self
            .heads(prefix, DELETED_MAX + 1, has_value)?
            .ok_or_else(occupied)?;

        let stays = |(_, head): &(Bytes, Head)| {
            let earlier = head.version.number - head.oldest;
            head.version.value.is_some() || earlier >= Keep::OUTSIDE.versions.into()
        };
        if found.len() > DELETED_MAX || found.iter().any(stays) {
            return Err(occupied());
        }

        match self.count_purge(&found) {
            Ok(()) => Ok(found),
            Err(refusal) if refusal.code == Code::Costly as u16 => Err(occupied()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Counts the work of purging the `deleted` keys with their earlier versions.
    fn count_purge(&mut self, deleted: &[(Bytes, Head)]) -> Result<(), Outcome> {
        // From format 4, remembering a key's version number costs as much again.
        let rows_per_key = 1 + usize::from(self.draft.has(Feature::ExpiringMarkers));
        self.meter.keys(rows_per_key * deleted.len())?;

        for (key, head) in deleted {
            for number in head.oldest..head.version.number {
                self.touch(&rows::earlier(key, number), true)?;
            }
        }
        Ok(())
    }

    /// Returns up to `count` keys under `prefix` with their newest versions, stopping at the first
    /// for which `is_last` is true. Returns `None` if the prefix has too many rows to look at.
    fn heads(
        &mut self,
        prefix: &[u8],
        count: usize,
        is_last: impl Fn(&Head) -> bool,
    ) -> Result<Option<Vec<(Bytes, Head)>>, Outcome> {
        let prefix = rows::row(ENTRY, prefix);
        if self.has(Feature::MeteredWork) {
            let work = self.draft.scan_work(&prefix, SCAN_WORK_MAX);
            // An ordinary prefix needs two pages, which the charge for its key covers.
            let covered = 2 * (1 + LEAF_BYTES_MAX as u64);
            self.meter
                .long(work.min(SCAN_WORK_MAX).saturating_sub(covered))?;
            if work > SCAN_WORK_MAX {
                return Ok(None);
            }
        }

        let mut found = Vec::new();
        self.draft.rows_of(&prefix, |row, body| {
            let head = Head::from_body(&body).ok();
            let goes_on = !head.as_ref().is_some_and(&is_last);
            found.extend(head.map(|head| (row.slice(1..), head)));
            goes_on && found.len() < count
        });
        Ok(Some(found))
    }
}
