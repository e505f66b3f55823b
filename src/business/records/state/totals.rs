//! Keeps the declared totals in step with the values of their records.
//!
//! Every value that an operation or a vote changes passes through `Draft::change` or
//! `Draft::remove`, and both call `Draft::count_change`. A closing drops its records in another
//! way, so totals outlast them. A new total is *incomplete* until `features::totals` has counted
//! the records that were already there, and follows only those that have been counted until then.
//!
//! Invariants:
//! - A complete sum or count equals a recount of the present and the closed records, and has an
//!   entry only if it is not zero. Tested by `totals_equal_a_recount_after_every_block`.
//! - No version number of a total's key is used twice. Enforced by `replace_total`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, unknown};

use super::draft::Draft;
use crate::encoding::amounts::Amounts;
use crate::encoding::cells::Shares;
use crate::encoding::fields::fields_of;
use crate::encoding::references::Reference;
use crate::encoding::rows::{self, ENTRY, Head, TOTAL_NUMBER, Version};
use crate::encoding::total_keys::TOTAL_PREFIX_BYTES;
use crate::encoding::totals::{
    INCOMPLETE_TOTALS, Measure, Progress, Total, progress_key, total_prefix,
};
use crate::merkle::tree::Tree;

/// A declared total with its [`Total::key_prefix`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Kept {
    pub(crate) total: Total,
    pub(crate) prefix: Bytes,
}

/// The totals that members keep. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// They are sorted by their sources, which do not overlap unless they are equal.
    declared: Arc<[Arc<Kept>]>,
    /// The totals that are being counted or cleared, by their prefixes.
    incomplete: Arc<BTreeMap<Bytes, Progress>>,
}

/// The effect of some records on one entry of a total.
pub(crate) struct Shift {
    kept: Arc<Kept>,
    /// The amount to add, or the number to reach if the total is the highest one.
    amounts: Amounts,
}

/// The effects of some changes, by the keys of the totals' entries.
#[derive(Default)]
pub(crate) struct Shifts(pub(crate) BTreeMap<Bytes, Shift>);

impl Kept {
    fn amounts(&self, stored: Option<&[u8]>) -> Amounts {
        let amounts = stored.map(|value| self.total.decode(value));
        amounts.map_or_else(Amounts::default, |amounts| {
            amounts.expect("a stored total must decode")
        })
    }
}

impl Shift {
    fn amounts_after(&self, stored: Option<&[u8]>) -> Amounts {
        let mut amounts = self.kept.amounts(stored);
        self.kept.total.combine(&mut amounts, &self.amounts);
        amounts
    }

    /// Returns the entry's value after the shift, or `None` if it is zero.
    pub(crate) fn applied_to(&self, stored: Option<&[u8]>) -> Option<Bytes> {
        let after = self.amounts_after(stored);
        (!after.is_zero()).then(|| self.kept.total.encode(&after))
    }

    /// Returns by how much the shift raises the entry.
    pub(crate) fn rise_from(&self, stored: Option<&[u8]>) -> i128 {
        self.amounts_after(stored).total - self.kept.amounts(stored).total
    }
}

impl Shifts {
    pub(crate) fn add(&mut self, kept: &Arc<Kept>, group: &[u8], units: i128) {
        self.add_amounts(kept, group, &Amounts::of(units));
    }

    /// Adds `amounts` to the entry whose key has `rest` after the total's prefix.
    pub(crate) fn add_amounts(&mut self, kept: &Arc<Kept>, rest: &[u8], amounts: &Amounts) {
        let key = [&kept.prefix, rest].concat().into();
        let shift = self.0.entry(key).or_insert_with(|| Shift {
            kept: Arc::clone(kept),
            amounts: Amounts::default(),
        });
        kept.total.combine(&mut shift.amounts, amounts);
    }
}

impl Totals {
    /// Reads the progress of the incomplete totals.
    pub(super) fn load(declared: &[Total], tree: &Tree) -> Result<Self, ReadError> {
        let start = rows::row(ENTRY, INCOMPLETE_TOTALS.as_bytes());
        let mut incomplete = BTreeMap::new();
        let mut is_valid = true;
        tree.scan(&start, |row, body| {
            let value = Head::from_body(&body).map(|head| head.version.value);
            match value
                .ok()
                .flatten()
                .and_then(|value| Progress::read(&value))
            {
                Some(progress) => _ = incomplete.insert(total_prefix(&row[1..]), progress),
                None => is_valid = false,
            }
            is_valid
        });
        if !is_valid {
            return Err(unknown("row", ENTRY));
        }

        let mut totals = Self::default();
        totals.declare(declared);
        totals.incomplete = Arc::new(incomplete);
        Ok(totals)
    }

    /// Replaces the declared totals. The caller must set the progress of those that differ.
    pub(crate) fn declare(&mut self, totals: &[Total]) {
        let kept = totals.iter().map(|total| Kept {
            total: total.clone(),
            prefix: total.key_prefix().into(),
        });
        self.declared = kept.map(Arc::new).collect();
    }

    /// Returns the declared total that `key` belongs to.
    pub(crate) fn of_entry(&self, key: &[u8]) -> Option<&Arc<Kept>> {
        let mut all = self.declared.iter();
        all.find(|kept| key.starts_with(&kept.prefix))
    }

    /// Returns the totals over the space of the record at `key`.
    pub(crate) fn over(&self, key: &[u8]) -> &[Arc<Kept>] {
        let all = &self.declared[..];
        let end = all.partition_point(|kept| kept.total.source[..] <= *key);
        let is_over = |kept: &&Arc<Kept>| key.starts_with(&kept.total.source);
        let count = all[..end].iter().rev().take_while(is_over).count();
        &all[end - count..end]
    }

    /// Returns the counts of the references to the space of `key`, each with its reference.
    pub(crate) fn referring_to(&self, key: &[u8]) -> Vec<(Arc<Kept>, Reference)> {
        let mut found = Vec::new();
        for kept in self.declared.iter() {
            if let Measure::References(reference) = &kept.total.measure
                && key.starts_with(&reference.target)
            {
                found.push((Arc::clone(kept), reference.clone()));
            }
        }
        found
    }

    pub(crate) fn incomplete(&self) -> &Arc<BTreeMap<Bytes, Progress>> {
        &self.incomplete
    }

    /// Returns the progress of the total that `key` belongs to, unless it is complete.
    #[inline]
    pub(crate) fn progress(&self, key: &[u8]) -> Option<&Progress> {
        if self.incomplete.is_empty() {
            return None;
        }
        self.incomplete.get(key.get(..TOTAL_PREFIX_BYTES)?)
    }

    /// Returns whether a total has yet to count records that `prefix` may contain.
    pub(crate) fn is_counting(&self, prefix: &[u8]) -> bool {
        let mut all = self.declared.iter();
        all.any(|kept| {
            let source = &kept.total.source;
            self.progress(&kept.prefix).is_some()
                && (prefix.starts_with(source) || source.starts_with(prefix))
        })
    }

    /// Records the progress of the total at `prefix`, or that there is nothing left to do.
    pub(crate) fn set_progress(
        &mut self,
        draft: &mut Draft,
        prefix: &Bytes,
        progress: Option<Progress>,
        by: &Version,
    ) {
        let key = progress_key(prefix);
        let value = progress.as_ref().map(Progress::to_value);
        draft.replace_total(&key, draft.head(&key), value.as_deref(), by);

        let all = Arc::make_mut(&mut self.incomplete);
        match progress {
            Some(progress) => all.insert(prefix.clone(), progress),
            None => all.remove(prefix),
        };
    }

    /// Adds the change of `key` from `old` to `new` to `shifts`. Returns how many entries it
    /// affects.
    pub(crate) fn add_change(
        &self,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
        shifts: &mut Shifts,
    ) -> usize {
        let totals = self.over(key);
        if totals.is_empty() {
            return 0;
        }
        let [old, new] = [old, new].map(|value| Some(fields_of(value?).unwrap_or_default()));

        let mut count = 0;
        for kept in totals {
            let is_counted = match self.progress(&kept.prefix) {
                None => true,
                Some(Progress::Counting { next }) => *key < next[..],
                Some(Progress::Clearing) => continue,
            };

            let measure = |fields| kept.total.measure_record(key, fields);
            let before = old.as_deref().and_then(measure);
            let after = new.as_deref().and_then(measure);
            let effects = match &kept.total.measure {
                Measure::Cells(_) | Measure::References(_) if !is_counted => continue,
                Measure::References(reference) => {
                    let before = reference.groups(old.as_deref().unwrap_or_default());
                    let after = reference.groups(new.as_deref().unwrap_or_default());
                    for group in before.symmetric_difference(&after) {
                        shifts.add(kept, group, if after.contains(group) { 1 } else { -1 });
                        count += 1;
                    }
                    continue;
                }
                Measure::Cells(cells) => {
                    let mut shares = Shares::new();
                    for (fields, sign) in [(&old, -1), (&new, 1)] {
                        cells.add_record(fields.as_deref().unwrap_or_default(), sign, &mut shares);
                    }

                    // A line that stays as it is costs no key.
                    shares.retain(|_, amounts| !amounts.is_zero());
                    for (rest, amounts) in &shares {
                        shifts.add_amounts(kept, rest.as_bytes(), amounts);
                    }
                    count += shares.len();
                    continue;
                }
                // The count would miss a key that is removed before it gets there.
                Measure::Highest if !is_counted || before.is_none() => [before.or(after), None],
                Measure::Highest => continue,
                Measure::Writes { .. } if before == after => [after, None],
                Measure::Writes { .. } => [before, after],
                Measure::Sum { .. } | Measure::Count { .. } => {
                    if !is_counted || before == after {
                        continue;
                    }
                    [before.map(|(group, units)| (group, -units)), after]
                }
            };

            for (group, units) in effects.into_iter().flatten() {
                shifts.add(kept, &group, units);
                count += 1;
            }
        }
        count
    }
}

impl Draft {
    /// Updates the totals for a change of `key` that the version `by` makes.
    pub(super) fn count_change(
        &mut self,
        totals: &Totals,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
        by: &Version,
    ) {
        let mut shifts = Shifts::default();
        totals.add_change(key, old, new, &mut shifts);
        for (key, shift) in &shifts.0 {
            self.shift_total(key, shift, by);
        }
    }

    pub(crate) fn shift_total(&mut self, key: &[u8], shift: &Shift, by: &Version) {
        let head = self.cached_head(key);
        let stored = head.as_ref().and_then(|head| head.version.value.as_deref());
        let value = shift.applied_to(stored);
        if value.as_deref() != stored {
            self.replace_total(key, head, value.as_deref(), by);
        }
    }

    /// Replaces or removes the entry `head` of a total, which has no history. The new version has
    /// the time and the signer of `by`, whose account pays for it.
    pub(crate) fn replace_total(
        &mut self,
        key: &[u8],
        head: Option<Head>,
        value: Option<&[u8]>,
        by: &Version,
    ) {
        let Some(value) = value else {
            if let Some(head) = head {
                let number = head.version.number.max(self.removed_total_number());
                let body = Bytes::copy_from_slice(&number.to_le_bytes());
                self.set(Bytes::from_static(TOTAL_NUMBER), Some(body));
                self.drop_key(key, head);
            }
            return;
        };

        let replaced = head.map(|head| head.version);
        let number = match &replaced {
            Some(version) => version.number + 1,
            None => self.removed_total_number() + 1,
        };
        let next = Version {
            number,
            value: Some(Bytes::new()),
            is_forgotten: false,
            signer: by.signer.clone(),
            ..*by
        };
        self.overwrite(key, replaced.as_ref(), next, value);
    }

    /// Returns the highest version number of any total's entry that has been removed.
    fn removed_total_number(&self) -> u64 {
        let body = self.row(TOTAL_NUMBER);
        body.and_then(|body| rows::read_erased(&body)).unwrap_or(0)
    }
}
