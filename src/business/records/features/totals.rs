//! Charges operations for the totals that they change, and completes new and dropped totals.
//!
//! A rulebook only marks such a total as incomplete. After each block, a bounded number of records
//! is counted for a new total, or of entries removed for a dropped one. Like removals, this
//! advances only while the ledger produces blocks. The texts and the constants are part of
//! certified results, so they must not change.
//!
//! Invariants:
//! - No operation reads an incomplete total. Enforced by `check_complete`.
//! - A sum or count misses no record. It cannot be added once records have been dropped, and none
//!   are dropped while it is incomplete. Tested by `closed_records_are_counted_or_prevent_a_total`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Block, Outcome};

use super::step::{Growth, Step};
use crate::encoding::cells::Shares;
use crate::encoding::closing::marker;
use crate::encoding::code::{Code, refused};
use crate::encoding::fields::fields_of;
use crate::encoding::paid::Stamp;
use crate::encoding::references::UNCOUNTED;
use crate::encoding::rows::{self, ENTRY, Head, Version};
use crate::encoding::totals::{Measure, Progress, Total};
use crate::encoding::transaction::Transaction;
use crate::merkle::tree::LEAF_BYTES_MAX;
use crate::state::closings::Closings;
use crate::state::draft::Draft;
use crate::state::totals::{Kept, Shifts, Totals};

/// The work that all incomplete totals together do in one block. It is small in tests, so that a
/// few hundred records take several blocks.
const BLOCK_WORK: u64 = if cfg!(test) { 256 << 10 } else { 16 << 20 };
/// The size of the rows that are read together.
const BATCH_BYTES: u64 = BLOCK_WORK / 64;
/// The work of reading a batch of rows, in addition to their size.
const BATCH_WORK: u64 = 32 << 10;
/// The work of looking at one row, in addition to its size.
const ITEM_WORK: u64 = 128;
/// The further work of removing an entry, whose neighbours share its page but not its path in the
/// map.
const REMOVAL_WORK: u64 = 1 << 10;
/// The work of finding one entry to which a line adds.
const CELL_WORK: u64 = 512;

/// Returns the work of finding what `bytes` of records add to this number of `totals`.
fn reading_work(bytes: usize, totals: usize) -> u64 {
    (bytes * (4 + totals / 8)) as u64
}

/// Returns the further work that `record` causes if `kept` has lines or cells.
fn cell_work(kept: &Kept, record: &[u8]) -> u64 {
    let Measure::Cells(cells) = &kept.total.measure else {
        return 0;
    };
    reading_work(record.len(), 1) + CELL_WORK * cells.entries_max(record) as u64
}

/// Returns the most work that the totals cause if a vote removes the record `version` at `key`.
pub(super) fn removal_work(totals: &Totals, key: &[u8], version: &Version) -> u64 {
    let totals = totals.over(key);
    let Some(value) = &version.value else {
        return 0;
    };
    if totals.is_empty() {
        return 0;
    }

    let mut work = reading_work(value.len(), totals.len());
    for kept in totals {
        let mut entries = 1;
        if let Measure::Cells(cells) = &kept.total.measure {
            entries = cells.entries_max(value);
        }
        work += cell_work(kept, value) + (entries * LEAF_BYTES_MAX) as u64;
    }
    work
}

impl Step<'_, '_> {
    /// Checks that `key` does not belong to an incomplete total.
    #[inline]
    pub(super) fn check_complete(&self, key: &[u8]) -> Result<(), Outcome> {
        if self.spaces.totals.progress(key).is_none() {
            return Ok(());
        }

        let why = "the rulebook has changed a total that this operation reads, and the members \
                   are still counting it: try again later";
        Err(refused(Code::Reserved, why))
    }

    /// Adds a change of `key` to `shifts`, and counts its work.
    pub(super) fn plan_totals(
        &mut self,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
        shifts: &mut Shifts,
    ) -> Result<(), Outcome> {
        if self.spaces.totals.over(key).is_empty() {
            return Ok(());
        }
        if new.is_some() {
            self.check_stated_number(key)?;
        }

        let totals = self.spaces.totals.over(key);
        let bytes = old.unwrap_or_default().len() + new.unwrap_or_default().len();
        let mut work = reading_work(bytes, totals.len());
        for record in [old, new].into_iter().flatten() {
            work += totals
                .iter()
                .map(|kept| cell_work(kept, record))
                .sum::<u64>();
        }
        self.meter.long(work)?;

        let entries = self.spaces.totals.add_change(key, old, new, shifts);
        self.meter.keys(entries)
    }

    /// Counts the work of writing the entries of `shifts`, and adds their room to `growth`.
    pub(super) fn charge_totals(
        &mut self,
        shifts: &Shifts,
        growth: &mut Growth,
    ) -> Result<(), Outcome> {
        // Deletions need no room, so that they always work.
        let needs_room = growth.stored_bytes > 0;
        for (key, shift) in &shifts.0 {
            let head = self.metered_head(key, true)?;
            if needs_room {
                let stored = head.as_ref().and_then(|head| head.version.value.as_deref());
                let value = shift.applied_to(stored);
                let account = self.signer.account();
                growth.add(self.draft, account, key, &head, value.as_deref());
            }
        }
        Ok(())
    }

    /// Returns how the keys that `terms` would write raise the highest numbers, and counts that
    /// work.
    pub(super) fn plan_numbers(&mut self, terms: &Transaction) -> Result<Shifts, Outcome> {
        let mut shifts = Shifts::default();
        for (key, _) in terms.changes.iter().filter(|(_, new)| new.is_some()) {
            for kept in self.spaces.totals.over(key) {
                let is_cleared =
                    self.spaces.totals.progress(&kept.prefix) == Some(&Progress::Clearing);
                if kept.total.measure == Measure::Highest
                    && !is_cleared
                    && let Some((group, number)) = kept.total.contribution(key, &[])
                {
                    shifts.add(kept, &group, number);
                }
            }
        }

        self.meter.keys(shifts.0.len())?;

        // No rule has checked the terms, so anybody could otherwise use up all the numbers.
        let mut reserved = Shifts::default();
        for (key, shift) in shifts.0 {
            let head = self.metered_head(&key, true)?;
            let stored = head.as_ref().and_then(|head| head.version.value.as_deref());
            if shift.rise_from(stored) <= terms.changes.len() as i128 {
                reserved.0.insert(key, shift);
            }
        }
        Ok(reserved)
    }

    /// Takes the numbers of a proposal at once, so that the next proposal gets other ones.
    pub(super) fn reserve_numbers(&mut self, numbers: &Shifts, proposer: &Stamp) {
        for (key, shift) in &numbers.0 {
            let by = Version {
                client: proposer.client,
                signer: proposer.signer.clone(),
                ..Version::voted(self.block)
            };
            self.draft.shift_total(key, shift, &by);
        }
    }

    /// Checks that the members can keep the `declared` totals of a proposal.
    pub(super) fn check_totals(&mut self, declared: &[Total]) -> Result<(), Outcome> {
        let current = self.declared_totals();
        let progress_entries = current.len() + declared.len();
        for total in declared.iter().filter(|total| !current.contains(total)) {
            let needs_all = !matches!(
                total.measure,
                Measure::Writes { .. } | Measure::Highest | Measure::References(_)
            );
            if needs_all && self.spaces.closings.has_dropped(&total.source) {
                let why = b": a new total cannot count the records that have been closed";
                let why = [b"space ", &total.source[..], why].concat();
                return Err(refused(Code::BadRules, why));
            }
        }

        self.meter.keys(progress_entries)
    }

    /// Begins to keep the `declared` totals in place of those of the rulebook in effect.
    pub(super) fn declare_totals(&mut self, declared: &[Total]) {
        let current = self.declared_totals().to_vec();
        let by = Version::voted(self.block);
        let totals = &mut self.spaces.totals;
        totals.declare(declared);

        for total in current.iter().filter(|total| !declared.contains(total)) {
            let prefix = total.key_prefix().into();
            totals.set_progress(self.draft, &prefix, Some(Progress::Clearing), &by);
        }

        // A total that returns while its old entries are being removed is counted after that.
        for total in declared.iter().filter(|total| !current.contains(total)) {
            let prefix = total.key_prefix().into();
            if !totals.incomplete().contains_key(&prefix) {
                totals.set_progress(self.draft, &prefix, first_progress(total), &by);
            }
        }
    }

    fn declared_totals(&self) -> &[Total] {
        let declarations = self.spaces.declarations.as_ref();
        declarations.map_or(&[], |declarations| declarations.totals())
    }
}

/// Returns how a total without entries begins. Writes are counted only from now on.
fn first_progress(total: &Total) -> Option<Progress> {
    if matches!(total.measure, Measure::Writes { .. }) {
        return None;
    }

    let next = total.source.clone();
    Some(Progress::Counting { next })
}

/// Does one block's work on the incomplete totals.
pub(crate) struct Counter<'a> {
    pub(crate) draft: &'a mut Draft,
    pub(crate) totals: &'a mut Totals,
    pub(crate) closings: &'a Closings,
    pub(crate) block: &'a Block<'a>,
    /// The work that has been done in this block.
    pub(crate) work: u64,
}

impl Counter<'_> {
    /// Advances the totals. The one that goes first changes with each block, so that a large total
    /// cannot hold up the others. Returns the work that was done.
    pub(crate) fn run(mut self) -> u64 {
        let all = Arc::clone(self.totals.incomplete());
        let first = self.block.height.checked_rem(all.len() as u64).unwrap_or(0);
        if !all.is_empty() {
            self.draft.apply();
        }

        for (prefix, before) in all.iter().cycle().skip(first as usize).take(all.len()) {
            let kept = self.totals.of_entry(prefix).cloned();
            let mut progress = Some(before.clone());
            while let Some(current) = &progress
                && self.work < BLOCK_WORK
            {
                progress = match (current, &kept) {
                    (Progress::Counting { next }, Some(kept)) => self.count(kept, next),
                    _ => self.clear(prefix, kept.as_deref()),
                };
            }

            if progress.as_ref() != Some(before) {
                let by = Version::voted(self.block);
                self.totals.set_progress(self.draft, prefix, progress, &by);
            }
        }

        self.work
    }

    /// Counts one batch of records, beginning at the key `next`.
    fn count(&mut self, kept: &Arc<Kept>, next: &[u8]) -> Option<Progress> {
        if *next == kept.total.source[..] {
            self.note_uncounted_references(kept);
        }
        let (batch, next) = self.read_batch(&kept.total.source, next);

        // Each entry is written once for the batch, at the expense of its last record's writer.
        let mut all = Shifts::default();
        let mut writers = BTreeMap::new();
        for (key, head) in &batch {
            let value = head.version.value.as_deref();
            let is_ignored = value.is_none() && kept.total.measure != Measure::Highest;
            if is_ignored || *head == marker() {
                continue;
            }

            let value = value.unwrap_or_default();
            self.work += reading_work(value.len(), 1) + cell_work(kept, value);
            if let Measure::Cells(cells) = &kept.total.measure {
                let mut shares = Shares::new();
                cells.add_record(&fields_of(value).unwrap_or_default(), 1, &mut shares);
                for (rest, amounts) in shares {
                    all.add_amounts(kept, rest.as_bytes(), &amounts);
                    writers.insert(Bytes::from(rest), &head.version);
                }
            } else if let Measure::References(reference) = &kept.total.measure {
                for group in reference.groups(&fields_of(value).unwrap_or_default()) {
                    all.add(kept, &group, 1);
                    writers.insert(Bytes::from(group), &head.version);
                }
            } else if let Some((group, units)) = kept.total.contribution(key, value) {
                all.add(kept, &group, units);
                writers.insert(group, &head.version);
            }
        }

        for ((key, shift), writer) in all.0.into_iter().zip(writers.into_values()) {
            self.work += self.draft.row_work(&rows::row(ENTRY, &key));
            let by = Version {
                client: writer.client,
                signer: writer.signer.clone(),
                ..Version::voted(self.block)
            };
            self.draft.shift_total(&key, &shift, &by);
        }

        next.map(|next| Progress::Counting { next })
    }

    /// Marks a new count of references that cannot see the records which have been closed.
    fn note_uncounted_references(&mut self, kept: &Arc<Kept>) {
        let is_of_references = matches!(kept.total.measure, Measure::References(_));
        if !is_of_references || !self.closings.has_dropped(&kept.total.source) {
            return;
        }

        let mut mark = Shifts::default();
        mark.add(kept, UNCOUNTED, 1);
        for (key, shift) in &mark.0 {
            self.work += self.draft.row_work(&rows::row(ENTRY, key));
            self.draft
                .shift_total(key, shift, &Version::voted(self.block));
        }
    }

    /// Removes one batch of the entries under `prefix`. `kept` is their total, if it has returned.
    fn clear(&mut self, prefix: &[u8], kept: Option<&Kept>) -> Option<Progress> {
        let (batch, next) = self.read_batch(prefix, prefix);
        let by = Version::voted(self.block);
        for (key, head) in batch {
            self.work += REMOVAL_WORK;
            self.draft.replace_total(&key, Some(head), None, &by);
        }
        self.draft.apply();

        if next.is_some() {
            return Some(Progress::Clearing);
        }
        first_progress(&kept?.total)
    }

    /// Returns some entries under `prefix`, beginning at the key `from`, and the key after them.
    fn read_batch(&mut self, prefix: &[u8], from: &[u8]) -> (Vec<(Bytes, Head)>, Option<Bytes>) {
        let mut batch = Vec::new();
        let mut next = None;
        let mut bytes = 0;

        let [from, prefix] = [from, prefix].map(|key| rows::row(ENTRY, key));
        let tree = &self.draft.state.tree;
        tree.scan_from(&from, &prefix, |row, body| {
            if bytes >= BATCH_BYTES {
                next = Some(Bytes::copy_from_slice(&row[1..]));
                return false;
            }

            bytes += ITEM_WORK + (row.len() + body.len()) as u64;
            let head = Head::from_body(&body).expect("a stored entry must decode");
            batch.push((row.slice(1..), head));
            true
        });

        self.work += BATCH_WORK + bytes;
        (batch, next)
    }
}
