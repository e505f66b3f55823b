//! The current business rules of each space, in compiled form.
//!
//! Each set of rules that a prefix has had is a row (see `rule_rows`). The current one is also kept
//! in memory, which is charged to the `key_bytes` of the account that set it. Results depend on
//! that charge, so it must not change.
//!
//! Invariants:
//! - [`RuleSets`] has the newest set of each prefix, unless that set is empty. Tested by
//!   `a_sole_owner_can_add_rules_but_only_a_vote_weakens_them`.
//! - If a prefix has no space, its newest set is empty or it has no rows. Tested by
//!   `removing_an_account_does_not_revive_the_rules_of_a_former_space`.
//! - A prefix has a [`RULE_REVISION`] row exactly if its current rules have the second revision.
//!   Tested by `transcripts_have_their_recorded_output`.
//! - The `joint_owners` of a space's current rules are among its owners. Tested by
//!   `the_right_to_weaken_ends_for_good_when_a_joint_owner_leaves`.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::Signer;
use consortium_rules::{Revision, RuleSet};

use super::draft::Draft;
use crate::encoding::form::FormError;
use crate::encoding::paid::{Paid, Stamp};
use crate::encoding::rows::{self, RULE_REVISION, RULE_SET, member_of};
use crate::encoding::rule_rows::RuleVersion;
use crate::encoding::space::Space;

/// The charge in `key_bytes` for each byte of a current set. A node of the compiled form takes 32
/// bytes, and its text takes at least one.
const MEMORY_PER_BYTE: u64 = 32;

/// The current rules of one space.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Current {
    rules: Arc<RuleSet>,
    /// The account that pays for the memory, and the amount.
    account: String,
    key_bytes: u64,
}

/// The current rule set of each space that has one. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleSets(Arc<BTreeMap<Bytes, Arc<Current>>>);

impl RuleSets {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rules of the space that contains `key`.
    pub(crate) fn of(&self, key: &[u8]) -> Option<&Arc<RuleSet>> {
        self.with_prefix(key).map(|(_, rules)| rules)
    }

    /// Like [`RuleSets::of`], but also returns the space's prefix.
    pub(crate) fn with_prefix(&self, key: &[u8]) -> Option<(&Bytes, &Arc<RuleSet>)> {
        let mut below = self.0.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, current) = below.next_back()?;
        key.starts_with(prefix).then_some((prefix, &current.rules))
    }

    /// Returns the sets with their prefixes, from that of the space of `key` or else the next one.
    pub(crate) fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = (&Bytes, &Arc<RuleSet>)> {
        let first = self.with_prefix(key).map_or(key, |(prefix, _)| &prefix[..]);
        let sets = self.0.range::<[u8], _>((Included(first), Unbounded));
        sets.map(|(prefix, current)| (prefix, &current.rules))
    }

    /// See `Reader::revealed_by_writes`. The rules of each space are analysed only once.
    pub(crate) fn revealed_by_writes(&self, keys: &[Bytes]) -> Vec<Bytes> {
        let mut by_space = BTreeMap::new();
        let mut all = Vec::new();
        for key in keys {
            if let Some((prefix, rules)) = self.with_prefix(key) {
                let revealed = by_space
                    .entry(prefix)
                    .or_insert_with(|| rules.revealed(prefix));
                if revealed.has_old_value {
                    all.push(key.clone());
                }
            }
        }

        let prefixes = by_space
            .into_values()
            .flat_map(|revealed| revealed.prefixes);
        all.extend(prefixes.map(Bytes::from));
        all
    }

    /// Returns the account and the `key_bytes` of each set.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0
            .values()
            .map(|current| (&*current.account, current.key_bytes))
    }

    /// Returns the account and the `key_bytes` of the set at `prefix`.
    pub(crate) fn charge_at(&self, prefix: &[u8]) -> Option<(&str, u64)> {
        self.0
            .get(prefix)
            .map(|current| (&*current.account, current.key_bytes))
    }

    /// Takes note of the newest row of a prefix. See [`is_superseded`].
    pub(crate) fn load(&mut self, paid: &Paid) -> Result<(), FormError> {
        let version = RuleVersion::read(&paid.row, &paid.content)?;
        let rules = version.compile();
        let rules = rules.ok_or(FormError::Rule("the rules do not compile"))?;
        if rules.rules().is_empty() {
            self.remove(&version.prefix);
            return Ok(());
        }

        let is_free = paid.amount == 0;
        let current = Current {
            rules: Arc::new(rules),
            account: paid.account.clone(),
            key_bytes: if is_free {
                0
            } else {
                memory(&version.rule_set)
            },
        };
        Arc::make_mut(&mut self.0).insert(version.prefix, Arc::new(current));
        Ok(())
    }

    /// Takes note of the [`RULE_REVISION`] row of `prefix`, after its rules have been loaded.
    /// Returns whether it has any.
    pub(crate) fn load_revision(&mut self, prefix: &[u8]) -> bool {
        let Some(current) = Arc::make_mut(&mut self.0).get_mut(prefix) else {
            return false;
        };

        Arc::make_mut(&mut Arc::make_mut(current).rules).raise_to(Revision::Second);
        true
    }

    /// Gives the second revision to the rules that were just stored at `prefix`, if there are any.
    pub(crate) fn store_revision(&mut self, draft: &mut Draft, prefix: &[u8]) {
        if self.load_revision(prefix) {
            draft.set(rows::row(RULE_REVISION, prefix), Some(Bytes::new()));
        }
    }

    fn remove(&mut self, prefix: &[u8]) -> Option<Arc<Current>> {
        // Look first, because `make_mut` copies the map while a reader has it.
        self.0.get(prefix)?;
        Arc::make_mut(&mut self.0).remove(prefix)
    }

    /// Forgets the rules at `prefix` and refunds their memory. Returns whether there were any.
    pub(crate) fn release(&mut self, draft: &mut Draft, prefix: &[u8]) -> bool {
        let Some(current) = self.remove(prefix) else {
            return false;
        };

        if current.rules.revision() >= Revision::Second {
            draft.set(rows::row(RULE_REVISION, prefix), None);
        }
        let used = &mut draft.counters.key_bytes;
        used.subtract(&current.account, current.key_bytes);
        true
    }

    /// Ends the right of joint owners to weaken the rules of `space` if one of them no longer owns
    /// it. Otherwise a later transfer could restore a right that users believed had ended.
    pub(crate) fn on_new_owner(&self, draft: &mut Draft, space: &Space) {
        let Some((mut paid, mut current)) = self.current_row(draft, &space.prefix) else {
            return;
        };

        let has_left = |name| space.owner.accounts().all(|owner| owner != name);
        if let Some(owners) = &current.joint_owners
            && owners.accounts().any(has_left)
        {
            current.joint_owners = None;
            paid.content = current.to_content();
            draft.set_paid(&paid);
        }
    }

    /// Returns the row of the rules that the space at `prefix` has, if it has any.
    fn current_row(&self, draft: &mut Draft, prefix: &[u8]) -> Option<(Paid, RuleVersion)> {
        self.0.get(prefix)?;
        let current = newest(draft, prefix)?;
        Some((draft.paid(&current.row())?, current))
    }

    /// Returns whether the space at `prefix` has rules that only a vote can weaken.
    pub(crate) fn needs_vote(&self, draft: &mut Draft, prefix: &[u8]) -> bool {
        let current = self.current_row(draft, prefix);
        current.is_some_and(|(_, version)| version.joint_owners.is_none())
    }

    /// Ends the rules of a space that is being removed. This needs no room, because a removal must
    /// always work, and it adds only one row to those that were paid for.
    pub(crate) fn on_remove(&mut self, draft: &mut Draft, space: &Space, by: &Stamp) {
        if !self.release(draft, &space.prefix) {
            return;
        }

        let newest = newest(draft, &space.prefix).expect("current rules must have a row");
        let ended = RuleVersion {
            number: newest.number + 1,
            stamp: by.clone(),
            joint_owners: None,
            rule_set: RuleSet::default().to_bytes().into(),
            ..newest
        };

        let payer = match by.signer.as_deref().map(member_of) {
            Some(member) => Signer::Member {
                key: by.client,
                member: member.into(),
            },
            None => Signer::Vote,
        };
        draft.set_paid(&Paid::new(ended.row(), &payer, ended.to_content()));
    }
}

pub(crate) fn memory(rule_set: &[u8]) -> u64 {
    MEMORY_PER_BYTE * rule_set.len() as u64
}

/// Returns the part of a rule set's row key that all sets of its prefix share.
fn without_number(row: &[u8]) -> &[u8] {
    &row[..row.len().saturating_sub(size_of::<u32>())]
}

/// Returns whether `row` is an earlier rule set, given the row that precedes it in the tree.
pub(crate) fn is_superseded(previous: &[u8], row: &[u8]) -> bool {
    row.first() == Some(&RULE_SET) && without_number(previous) == without_number(row)
}

pub(crate) fn decode(paid: &Paid) -> RuleVersion {
    RuleVersion::read(&paid.row, &paid.content).expect("a stored rule set must decode")
}

/// Returns the newest set of `prefix`, which may be empty.
pub(crate) fn newest(draft: &mut Draft, prefix: &[u8]) -> Option<RuleVersion> {
    let mut first = None;
    // Buffered rows come first, and they are newer than the stored ones.
    draft.rows_of(&rows::rule_sets(prefix), |row, _| {
        first = Some(row);
        false
    });
    Some(decode(&draft.paid(&first?)?))
}
