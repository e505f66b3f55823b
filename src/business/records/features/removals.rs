//! Removals that can be too large for one block, from format 3.
//!
//! An operation only records such a removal as a row. After the operations of each block, the
//! removals in progress do a bounded amount of work, and store where to continue. They advance only
//! while the ledger produces blocks.
//!
//! Invariants:
//! - Between any two blocks, each key has an unbroken history, so that every query can be proved.
//!   Enforced by `drop_oldest`.
//! - A forgettable space is removed only after its last entry. Tested by
//!   `a_vote_removes_a_forgettable_space_and_has_its_values_erased`.
//! - Frozen keys are skipped. A vote first cancels the closings that it affects, if they have not
//!   begun to drop. Enforced by `each_row` and `cancel_closings`.
//! - From format 7, a vote on a company's data leaves the spaces of a rulebook, and all records
//!   that others may hold. Tested by `a_vote_removes_only_the_records_of_own_spaces`.
//! - The constants determine the state after each block, so they must not change. Tested by
//!   `pages_removals_and_expiry_are_bounded_in_each_block`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Block, Signer};
use consortium_blocks::Feature;
use consortium_blocks::quota::UNNAMED;

use super::totals::removal_work;
use super::{closer, confidential, rules};
use crate::encoding::declarations::is_held_by_others;
use crate::encoding::paid::{PAID_KINDS, Paid, Stamp};
use crate::encoding::private_fields::{is_for_fields, record_of_part};
use crate::encoding::rows::{
    self, AGREEMENT, EARLIER, ENTRY, ERASED, ERASURE, Head, RULE_SET, SPACE, SUSPENDED_US, Version,
    WRITE_TIME,
};
use crate::encoding::rulebook::{RULEBOOK_PARTIES, RulebookParties, is_rulebook_history};
use crate::encoding::space::Space;
use crate::encoding::totals::is_total_key;
use crate::state::draft::Draft;
use crate::state::removals::{Kind, Removals, claim_body, is_evicted, read_claim};
use crate::state::spaces::Spaces;

/// The work that all removals together do in one block.
const BLOCK_WORK: u64 = 16 << 20;
/// The size of the rows that are read together.
const BATCH_BYTES: u64 = 256 << 10;
/// The work of reading a batch of rows, in addition to their size.
const BATCH_WORK: u64 = 32 << 10;
/// The work of looking at one row or one space, in addition to its size.
const ITEM_WORK: u64 = 128;

/// Signals that the block's work is used up, and contains the position at which to resume.
struct Paused(Bytes);

/// Does one block's work on the removals.
pub(crate) struct Remover<'a> {
    pub(crate) draft: &'a mut Draft,
    pub(crate) spaces: &'a mut Spaces,
    pub(crate) removals: &'a mut Removals,
    pub(crate) block: &'a Block<'a>,
    /// The work that has been done in this block.
    pub(crate) work: u64,
}

impl Remover<'_> {
    /// Advances the removals. The one that goes first changes with each block, so that a large
    /// removal cannot hold up the others. Returns the work that was done.
    pub(crate) fn run(mut self) -> u64 {
        self.cancel_closings();

        let all = Arc::clone(self.removals.rows());
        let first = self.block.height.checked_rem(all.len() as u64).unwrap_or(0);
        for (row, body) in all.iter().cycle().skip(first as usize).take(all.len()) {
            let kind = Kind::ALL
                .into_iter()
                .find(|kind| row.get(1) == Some(&(*kind as u8)));
            let Some(kind) = kind else {
                continue;
            };
            if !self.removals.rows().contains_key(row) {
                continue;
            }
            if self.work >= BLOCK_WORK {
                break;
            }

            self.work += BATCH_WORK;
            let target = &row[2..];
            let done = match kind {
                Kind::Account => self.remove_account(&String::from_utf8_lossy(target), body),
                Kind::Claim => self.claim(target, body),
                // `cancel_closings` has done this block's part.
                Kind::Reopen => continue,
                Kind::Space => self.remove_space(target, body),
                Kind::Trim => self.trim(target, body),
            };

            match (done, kind) {
                (Ok(()), _) => self.removals.set(self.draft, kind, target, None),
                (Err(Paused(from)), Kind::Account | Kind::Claim | Kind::Trim) => {
                    self.removals.set(self.draft, kind, target, Some(from));
                }
                (Err(Paused(from)), Kind::Space)
                    if self.spaces.closings.overlapping(target).is_some() =>
                {
                    self.removals.set(self.draft, kind, target, Some(from));
                }
                // The rows that were handled are gone, so the removal can resume at the prefix.
                (Err(_), Kind::Space | Kind::Reopen) => {}
            }
        }

        self.work
    }

    /// Undoes the closings that have been cancelled. If any is left, the block has no work left.
    fn cancel_closings(&mut self) {
        if self.removals.rows().is_empty() {
            return;
        }

        for closing in Arc::clone(self.spaces.closings.unfinished()).values() {
            if self.work >= BLOCK_WORK || !closer::is_cancelled(closing, self.spaces, self.removals)
            {
                continue;
            }

            self.work += closer::release_pins(closing, self.draft, self.spaces);
            if self.record_erasures(&closing.prefix).is_ok()
                && self.resume_expiry(&closing.prefix).is_ok()
            {
                closer::remove(&closing.prefix, self.draft, self.spaces, self.removals);
            }
        }
    }

    /// Moves the erasures under the prefix of a cancelled closing into their keys' entries. An
    /// erasure that outlived its closing would appear to cover the key's later values.
    fn record_erasures(&mut self, prefix: &[u8]) -> Result<(), Paused> {
        let scanned = self.each_row(&rows::row(ERASURE, prefix), &[], |this, row, _| {
            let key = &row[1..];
            this.work += this.draft.row_work(row) + this.draft.row_work(&rows::row(ENTRY, key));
            if let Some(head) = this.draft.head(key) {
                this.draft.forget(key, head);
            }
            this.draft.remove_paid(row);
            Ok(true)
        });
        scanned.map(drop)
    }

    /// Schedules the expiry rows that were set aside while the keys under `prefix` were frozen.
    fn resume_expiry(&mut self, prefix: &[u8]) -> Result<(), Paused> {
        let suspended = rows::due(SUSPENDED_US, prefix);
        if !self.has_rows(&suspended) {
            return Ok(());
        }

        let scanned = self.each_row(&suspended, &[], |this, row, _| {
            let (_, key) = rows::read_due(row).expect("a stored expiry row must decode");

            // These rows are adjacent in both places, so they share their pages.
            this.work += 2 * (ITEM_WORK + row.len() as u64);
            let resumed = rows::due(this.block.timestamp_us, key);
            this.draft.set(resumed, Some(Bytes::new()));
            this.draft.set(row.clone(), None);
            Ok(true)
        });
        scanned.map(drop)
    }

    fn claim(&mut self, prefix: &[u8], body: &[u8]) -> Result<(), Paused> {
        let Some((unchecked, space)) = read_claim(prefix, body) else {
            return Ok(());
        };

        if !unchecked.is_empty() {
            let checked = self.each_head(prefix, unchecked, |_, _, head| {
                Ok(is_evicted(&space, &head.version))
            });
            let is_evictable = checked.map_err(|Paused(from)| Paused(claim_body(&from, &space)))?;
            if !is_evictable {
                return Ok(());
            }
        }

        // Since the check passed, only a vote can have put an entry here that must stay.
        let removed = self.each_head(prefix, &[], |this, key, head| {
            let goes = is_evicted(&space, &head.version);
            if goes {
                this.remove_key(key, head.clone())?;
                this.draft
                    .charge_expiry_row(key, &head, this.block.timestamp_us);
            }
            Ok(goes)
        });

        let is_empty = removed.map_err(|_| Paused(claim_body(&[], &space)))?;
        if is_empty {
            self.spaces.store(self.draft, space, None);
        }
        Ok(())
    }

    fn remove_space(&mut self, prefix: &[u8], from: &[u8]) -> Result<(), Paused> {
        // Members notice that they must erase a dropped key's values only while its space exists.
        let mut unfinished = self.spaces.closings.unfinished().keys();
        if unfinished.any(|closed| closed.starts_with(prefix)) {
            return Err(Paused(Bytes::new()));
        }

        self.each_head(prefix, from, |this, key, head| {
            this.remove_key(key, head)?;
            Ok(true)
        })?;

        // The closed books stay with their space, so its rules still need the times of their keys.
        if self.is_protected(prefix) {
            return Ok(());
        }

        let write_times = rows::row(WRITE_TIME, prefix);
        if self.has_rows(&write_times) {
            self.each_row(&write_times, from, |this, row, _| {
                this.work += this.draft.row_work(row);
                this.draft.remove_paid(row);
                Ok(true)
            })?;
        }

        let stamp = Stamp::new(self.block, &Signer::Vote);
        self.spaces.remove(self.draft, prefix, &stamp);
        Ok(())
    }

    /// Returns whether the rulebook needs the space at `prefix` to stay.
    fn is_protected(&self, prefix: &[u8]) -> bool {
        if !self.draft.has(Feature::Rulebooks) {
            return false;
        }

        let head = self.draft.head(RULEBOOK_PARTIES.as_bytes());
        RulebookParties::protects(head.map(|head| head.version), prefix)
    }

    /// Returns whether `prefix` is a field space that could never be replaced, because no space can
    /// be created over closed keys, and a field space cannot take another prefix.
    fn has_closed_parts(&self, prefix: &[u8]) -> bool {
        self.draft.has(Feature::LastingFieldSpaces)
            && is_for_fields(prefix)
            && self.spaces.closings.has_dropped(prefix)
    }

    /// Returns whether the space at `prefix` will be gone once its removal has ended.
    fn is_going(&self, prefix: &[u8]) -> bool {
        self.removals.has(Kind::Space, prefix) && !self.is_protected(prefix)
    }

    fn trim(&mut self, prefix: &[u8], from: &[u8]) -> Result<(), Paused> {
        if prefix.is_empty() {
            let scheduled = self.each_head(&[], from, |this, key, mut head| {
                if !head.is_due && this.schedule_marker(key, &mut head) {
                    this.set_head(key, &head);
                }
                Ok(true)
            });
            return scheduled.map(drop);
        }

        let Some(keep) = self.spaces.at(prefix).map(|space| space.rules.keep) else {
            return Ok(());
        };
        let trimmed = self.each_head(prefix, from, |this, key, mut head| {
            if head.oldest == head.version.number {
                if this.schedule_marker(key, &mut head) {
                    this.set_head(key, &head);
                }
                return Ok(true);
            }

            if keep.versions > 0 {
                let kept = (head.version.number + 1).saturating_sub(keep.versions.into());
                this.drop_while(key, &mut head, |oldest| oldest.number < kept)?;
            }

            if keep.seconds > 0 {
                head.is_due = true;
                this.draft
                    .set(rows::due(this.block.timestamp_us, key), Some(Bytes::new()));
            } else {
                this.schedule_marker(key, &mut head);
            }

            this.set_head(key, &head);
            Ok(true)
        });
        trimmed.map(drop)
    }

    /// Adds an expiry row if `head` is a deletion marker that can expire, and returns whether it
    /// is. The caller must then store `head`.
    fn schedule_marker(&mut self, key: &[u8], head: &mut Head) -> bool {
        let Some(at_us) = self.draft.marker_expiry(head, self.spaces.of(key)) else {
            return false;
        };
        let row = rows::due(at_us, key);
        self.work += self.draft.row_work(&row);
        self.draft.set(row, Some(Bytes::new()));
        head.is_due = true;
        true
    }

    /// Removes the account's spaces, its paid rows, the keys that it wrote last, and then its older
    /// versions. The first byte of `from` says which of these steps has been reached.
    fn remove_account(&mut self, account: &str, mut from: &[u8]) -> Result<(), Paused> {
        if let [SPACE, prefix @ ..] = from {
            self.remove_spaces_of(account, prefix)?;
            from = &[AGREEMENT];
        }

        if from.first().is_some_and(|kind| PAID_KINDS.contains(kind)) {
            self.remove_paid_rows(account, from)?;
            from = &[ERASURE];
        }

        if from.first() == Some(&ERASURE) {
            self.remove_erasures(account, from)?;
            from = &[ENTRY];
        }

        let has_more = |this: &Self| this.draft.counters.stored_bytes.of(account) > 0;
        let is_theirs = |version: &Version| version.is_by(account);
        if from.first() == Some(&ENTRY) && has_more(self) {
            self.each_head(&[], from, |this, key, head| {
                if is_theirs(&head.version) && is_total_key(key) {
                    this.release_total(key);
                } else if is_theirs(&head.version) && !this.is_spared(key, account) {
                    this.remove_newest(key, head, &is_theirs)?;
                }
                Ok(has_more(this))
            })?;
        }

        if !has_more(self) {
            return Ok(());
        }
        let scanned = self.each_row(&[EARLIER], from, |this, row, body| {
            if let Ok(version) = Version::read(body, 0)
                && is_theirs(&version)
                && let Some(key) = rows::key_in_earlier(row)
                && !this.is_spared(key, account)
            {
                this.remove_earlier(key, version.number, &is_theirs)?;
            }
            Ok(has_more(this))
        });
        scanned.map(drop)
    }

    /// Returns whether the versions that `account` has written of `key` outlast its removal.
    fn is_spared(&self, key: &[u8], account: &str) -> bool {
        if is_rulebook_history(key) {
            return true;
        }

        // A part belongs to its record. Once a vote has cleared a space, nobody holds its records.
        let record = record_of_part(key).unwrap_or(key);
        let Some(space) = self.spaces.of(record) else {
            return false;
        };
        if !self.draft.has(Feature::ProtectedRecords) {
            return false;
        }

        if self.spaces.eras.last_with(record).is_none() {
            // Rules can ask for the signatures of other companies.
            let has_rules = account != UNNAMED && self.spaces.ruled.of(record).is_some();
            return has_rules || is_held_by_others(space, account);
        }
        let is_owner = space.owner.member() == Some(account);
        self.spaces.eras.spares(record, is_owner)
    }

    /// Returns whether the space at `prefix` outlasts the removal of its owner's data, because the
    /// rulebook declares it, or because records that stay need it.
    fn is_lasting(&self, prefix: &[u8], account: &str) -> bool {
        let declarations = self.spaces.declarations.as_ref();
        let is_declared = declarations.is_some_and(|all| all.fields_of(prefix).is_some());
        self.draft.has(Feature::ProtectedRecords)
            && (is_declared || is_for_fields(prefix) || self.is_spared(prefix, account))
    }

    /// Lets the entry of a total stay at no account's expense.
    fn release_total(&mut self, key: &[u8]) {
        self.work += self.draft.row_work(&rows::row(ENTRY, key));

        // The removal of a record may have changed the entry since its batch was read.
        let head = self.draft.head(key);
        let value = head.as_ref().and_then(|head| head.version.value.clone());
        let by = Version::voted(self.block);
        self.draft.replace_total(key, head, value.as_deref(), &by);
    }

    /// Removes the rows that the account pays for, except those that others still depend on.
    fn remove_paid_rows(&mut self, account: &str, from: &[u8]) -> Result<(), Paused> {
        for kind in PAID_KINDS
            .into_iter()
            .filter(|kind| Some(kind) >= from.first())
        {
            // Even an empty scan counts as work, which must not change for format 3.
            if kind == rows::SIGNATURE && !confidential::has_signatures(self.draft) {
                continue;
            }
            if kind == WRITE_TIME && !self.has_rows(&rows::row(kind, &[])) {
                continue;
            }

            self.each_row(&[kind], from, |this, row, body| {
                let paid = Paid::read(row, body).expect("a stored paid row must decode");
                if paid.account != account || paid.amount == 0 {
                    return Ok(true);
                }

                if kind == AGREEMENT {
                    this.work += this.draft.drop_agreement(row);
                } else if kind == RULE_SET {
                    this.work += rules::drop_row(this.draft, this.spaces, &paid);
                } else if confidential::may_drop(this.spaces, &paid) {
                    this.work += this.draft.row_work(row);
                    this.draft.remove_paid(row);
                }
                Ok(true)
            })?;
        }
        Ok(())
    }

    /// Removes the erasures that the account pays for, except those in spaces that stay.
    fn remove_erasures(&mut self, account: &str, from: &[u8]) -> Result<(), Paused> {
        // A ledger of format 3 has no such rows, and must not count any work for them.
        let mut has_any = false;
        self.draft.state.tree.scan(&[ERASURE], |_, _| {
            has_any = true;
            false
        });
        if !has_any {
            return Ok(());
        }

        let scanned = self.each_row(&[ERASURE], from, |this, row, body| {
            let space = this.spaces.of(&row[1..]);
            if space.is_none_or(|space| this.is_going(&space.prefix))
                && Paid::read(row, body)
                    .is_ok_and(|paid| paid.account == account && paid.amount > 0)
            {
                this.work += this.draft.row_work(row);
                this.draft.remove_paid(row);
            }
            Ok(true)
        });
        scanned.map(drop)
    }

    fn remove_spaces_of(&mut self, account: &str, from: &[u8]) -> Result<(), Paused> {
        let mut from = from.to_vec();
        while let Some(space) = self.spaces.first_from(&from) {
            let prefix = space.prefix.clone();
            self.pause_at(&rows::row(SPACE, &prefix))?;
            self.work += ITEM_WORK;
            from = [&prefix, &[0][..]].concat();

            if self.is_lasting(&prefix, account) {
                continue;
            }

            let payer = self.spaces.unaccepted_payer(&prefix);
            if payer != Some(account) && !space.owner.accounts().any(|name| name == account) {
                continue;
            }
            // A key has no account of its own, so its space belongs to the account that pays for
            // it.
            if space.owner.member().is_none() && self.spaces.payer(space) != account {
                continue;
            }

            self.work += BATCH_WORK;
            if payer != Some(account)
                && let Some(owner) = space.owner.without(account)
            {
                let space = Space {
                    owner,
                    ..space.clone()
                };
                let payer = payer.map(str::to_owned);
                self.spaces.store(self.draft, space, payer);
            } else if space.rules.is_forgettable {
                self.removals
                    .set(self.draft, Kind::Space, &prefix, Some(Bytes::new()));
            } else if !self.removals.has(Kind::Space, &prefix)
                && !self.is_protected(&prefix)
                && !self.has_closed_parts(&prefix)
            {
                let stamp = Stamp::new(self.block, &Signer::Vote);
                self.spaces.remove(self.draft, &prefix, &stamp);
            }
        }

        Ok(())
    }

    /// Removes a key that the account wrote last. In another owner's space, the other writers'
    /// versions must stay, so a key that has any is only deleted.
    fn remove_newest(
        &mut self,
        key: &[u8],
        mut head: Head,
        is_theirs: &dyn Fn(&Version) -> bool,
    ) -> Result<(), Paused> {
        if self.spaces.of(key).is_none() {
            return self.remove_key(key, head);
        }

        self.drop_while(key, &mut head, is_theirs)?;
        if head.oldest == head.version.number {
            return self.remove_key(key, head);
        }

        self.set_head(key, &head);
        if head.version.value.is_some() {
            let deletion = Version::voted(self.block);
            self.work += self
                .draft
                .row_work(&rows::earlier(key, head.version.number));
            self.work += removal_work(&self.spaces.totals, key, &head.version);
            self.draft
                .change(key, self.spaces, Some(head), deletion, None);
        }

        Ok(())
    }

    /// Drops the account's version `number` of `key`. A history cannot have gaps, so all older
    /// versions are dropped too. In another owner's space, only the account's own oldest versions
    /// are dropped.
    fn remove_earlier(
        &mut self,
        key: &[u8],
        number: u64,
        is_theirs: &dyn Fn(&Version) -> bool,
    ) -> Result<(), Paused> {
        self.work += self.draft.row_work(&rows::row(ENTRY, key));
        let Some(mut head) = self.draft.head(key).filter(|head| head.oldest <= number) else {
            return Ok(());
        };

        if self.spaces.of(key).is_none() {
            let dropped = self.drop_while(key, &mut head, |oldest| oldest.number <= number);
            dropped.map_err(|_| Paused(rows::earlier(key, number)))?;
        } else if head.oldest == number {
            let dropped = self.drop_while(key, &mut head, is_theirs);
            dropped.map_err(|_| Paused(rows::earlier(key, head.oldest)))?;
        } else {
            return Ok(());
        }

        self.set_head(key, &head);
        Ok(())
    }

    /// Removes a key with all its versions.
    fn remove_key(&mut self, key: &[u8], mut head: Head) -> Result<(), Paused> {
        self.drop_while(key, &mut head, |_| true)?;

        let space = self.spaces.of(key);
        if space.is_some_and(|space| space.rules.is_forgettable) {
            let row = rows::row(ERASED, key);
            let number = head.version.number.to_le_bytes();
            self.work += self.draft.row_work(&row);
            self.draft.set(row, Some(Bytes::copy_from_slice(&number)));
        }

        self.work += self.draft.row_work(&rows::row(ENTRY, key));
        let range = self.draft.retired_row(key);
        self.work += range.map_or(0, |row| self.draft.row_work(&row));
        self.work += removal_work(&self.spaces.totals, key, &head.version);
        let by = Version::voted(self.block);
        self.draft.remove(key, head, self.spaces, &by);
        Ok(())
    }

    /// Drops the oldest earlier version of `key` as long as `goes` returns true for it. If the work
    /// runs out, this stores `head`. Otherwise the caller must store it.
    fn drop_while(
        &mut self,
        key: &[u8],
        head: &mut Head,
        goes: impl Fn(&Version) -> bool,
    ) -> Result<(), Paused> {
        while head.oldest < head.version.number {
            if self.work >= BLOCK_WORK {
                self.set_head(key, head);
                return Err(Paused(rows::row(ENTRY, key)));
            }

            self.work += self.draft.row_work(&rows::earlier(key, head.oldest));
            if let Some(oldest) = self.draft.oldest(key, head)
                && !goes(&oldest)
            {
                break;
            }

            self.draft.drop_oldest(key, head);
        }
        Ok(())
    }

    fn set_head(&mut self, key: &[u8], head: &Head) {
        self.work += self.draft.row_work(&rows::row(ENTRY, key));
        self.draft.set_head(key, head);
    }

    /// Returns whether any row begins with `start`. This counts no work, so that looking for the
    /// rows of a later format does not change what an earlier one computes.
    fn has_rows(&mut self, start: &Bytes) -> bool {
        let mut is_found = false;
        self.draft.rows_of(start, |_, _| {
            is_found = true;
            false
        });
        is_found
    }

    fn pause_at(&self, row: &[u8]) -> Result<(), Paused> {
        if self.work >= BLOCK_WORK {
            Err(Paused(Bytes::copy_from_slice(row)))
        } else {
            Ok(())
        }
    }

    /// Like [`Remover::each_row`], for the keys under `prefix` with their newest versions.
    fn each_head(
        &mut self,
        prefix: &[u8],
        from: &[u8],
        mut each: impl FnMut(&mut Self, &[u8], Head) -> Result<bool, Paused>,
    ) -> Result<bool, Paused> {
        self.each_row(&rows::row(ENTRY, prefix), from, |this, row, body| {
            let head = Head::from_body(body).expect("a stored entry must decode");
            each(this, &row[1..], head)
        })
    }

    /// Calls `each` for the rows under `prefix`, starting at the row key `from`, until it returns
    /// false. Returns whether it reached the end. Rows are read in batches, so `each` does not see
    /// changes that were made since the batch was read. The versions of frozen keys are skipped.
    fn each_row(
        &mut self,
        prefix: &[u8],
        from: &[u8],
        mut each: impl FnMut(&mut Self, &Bytes, &Bytes) -> Result<bool, Paused>,
    ) -> Result<bool, Paused> {
        let mut from = Bytes::copy_from_slice(from.max(prefix));
        loop {
            self.pause_at(&from)?;

            self.draft.apply();
            let mut batch = Vec::new();
            let mut bytes = 0;
            self.draft.state.tree.scan_from(&from, prefix, |row, body| {
                bytes += ITEM_WORK + (row.len() + body.len()) as u64;
                batch.push((row, body));
                bytes < BATCH_BYTES
            });
            self.work += BATCH_WORK + bytes;

            for (row, body) in &batch {
                self.pause_at(row)?;
                let is_frozen = self.spaces.closings.frozen_until(row).is_some();
                if !is_frozen && !each(self, row, body)? {
                    return Ok(false);
                }
            }

            let last = match batch.last() {
                Some((last, _)) if bytes >= BATCH_BYTES => last,
                _ => return Ok(true),
            };
            let end = self.spaces.closings.frozen_until(last);
            from = end.unwrap_or_else(|| [last, &[0][..]].concat().into());
        }
    }
}
