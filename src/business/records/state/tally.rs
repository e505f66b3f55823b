//! An amount for each account, which is cheap to copy and then to change.
//!
//! Each block's reader keeps a copy of the counters, so the next block must copy whatever it
//! changes. A ledger can have thousands of partners, each with an account. A large tally therefore
//! collects its changes in a small second map, and merges them only now and then.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of accounts that a block copies at most, unless it is the one that merges.
const COPIED_MAX: usize = 64;

/// An amount for each account that has any. Cloning it takes constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    merged: Arc<BTreeMap<String, u64>>,
    /// The amounts that replace those in `merged`. They can be 0.
    recent: Arc<BTreeMap<String, u64>>,
    total: u64,
}

impl PartialEq for Tally {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Tally {}

impl Tally {
    pub(crate) fn of(&self, account: &str) -> u64 {
        let amount = self
            .recent
            .get(account)
            .or_else(|| self.merged.get(account));
        amount.copied().unwrap_or(0)
    }

    /// Returns the sum of all amounts.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// Iterates over the accounts that have an amount, in order of name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        let mut merged = self.merged.iter().peekable();
        let mut recent = self.recent.iter().peekable();
        let all = std::iter::from_fn(move || {
            let Some(&(next, _)) = recent.peek() else {
                return merged.next();
            };
            merged.next_if(|(account, _)| *account < next).or_else(|| {
                merged.next_if(|(account, _)| *account == next);
                recent.next()
            })
        });

        let used = all.filter(|(_, amount)| **amount > 0);
        used.map(|(account, amount)| (account.as_str(), *amount))
    }

    pub(crate) fn to_map(&self) -> Arc<BTreeMap<String, u64>> {
        if self.recent.is_empty() {
            return Arc::clone(&self.merged);
        }

        let owned = self
            .iter()
            .map(|(account, amount)| (account.to_owned(), amount));
        Arc::new(owned.collect())
    }

    pub(crate) fn add(&mut self, account: &str, amount: u64) {
        self.change(account, |used| used + amount);
    }

    pub(crate) fn subtract(&mut self, account: &str, amount: u64) {
        self.change(account, |used| used.saturating_sub(amount));
    }

    fn change(&mut self, account: &str, new_amount: impl FnOnce(u64) -> u64) {
        let before = self.of(account);
        let after = new_amount(before);
        if after == before {
            return;
        }
        self.total = self.total - before + after;

        let is_small = self.merged.len() < COPIED_MAX && self.recent.is_empty();
        let changed = if is_small {
            &mut self.merged
        } else {
            &mut self.recent
        };
        let changed = Arc::make_mut(changed);
        if is_small && after == 0 {
            changed.remove(account);
        } else if let Some(amount) = changed.get_mut(account) {
            *amount = after;
        } else {
            changed.insert(account.to_owned(), after);
        }

        if self.recent.len() > COPIED_MAX {
            self.merge();
        }
    }

    fn merge(&mut self) {
        let merged = Arc::make_mut(&mut self.merged);
        for (account, amount) in Arc::unwrap_or_clone(std::mem::take(&mut self.recent)) {
            if amount == 0 {
                merged.remove(&account);
            } else {
                merged.insert(account, amount);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_of_many_accounts_equals_a_plain_map_and_a_change_copies_few_of_them() {
        let mut tally = Tally::default();
        let mut model = BTreeMap::<String, u64>::new();
        for step in 0..3_000_u64 {
            let account = (step * 7 % 300).to_string();
            let used = model.entry(account.clone()).or_default();
            if step % 7 < 4 {
                tally.add(&account, step % 5);
                *used += step % 5;
            } else {
                tally.subtract(&account, 3);
                *used = used.saturating_sub(3);
            }

            model.retain(|_, used| *used > 0);
            assert_eq!(tally.total(), model.values().sum::<u64>());
            assert!(
                tally
                    .iter()
                    .eq(model.iter().map(|(name, used)| (name.as_str(), *used)))
            );
        }
        assert_eq!(*tally.to_map(), model);

        tally.merge();
        let reader = tally.clone();
        tally.add("new", 1);
        assert!(Arc::ptr_eq(&tally.merged, &reader.merged));
        assert_eq!([tally.of("new"), reader.of("new")], [1, 0]);
    }
}
