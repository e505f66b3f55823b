//! Stores and changes the business rules of spaces. `rule_checks` applies them to writes.
//!
//! Each set of rules that a prefix has had is a row (see `rule_rows`). The current one is also kept
//! in memory in compiled form, which is charged to the `key_bytes` of the account that set it. The
//! texts and constants are part of certified results, so they must not change.
//!
//! Invariants:
//! - [`RuleSets`] has the newest set of each prefix, unless that set is empty.
//! - If a prefix has no space, its newest set is empty or it has no rows.
//! - A rule disappears only by a vote, or with the consent of several owners who have set it
//!   together and have owned the space ever since.
//! - The `joint_owners` of a space's current rules are among its owners.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_rules::RuleSet;

use super::super::{Outcome, Signer};
use super::draft::Draft;
use super::execute::{Growth, Step};
use super::form::FormError;
use super::operation::Code;
use super::paid::{Paid, Stamp};
use super::reserved::is_reserved;
use super::rights::{Spaces, refused};
use super::rows::{self, APPROVALS, RULE_SET, member_of};
use super::rule_checks::LaterWrites;
use super::rule_rows::RuleVersion;
use super::space::{Space, Who};

/// The charge in `key_bytes` for each byte of a current set. A node of the compiled form takes 32
/// bytes, and its text takes at least one.
const MEMORY_PER_BYTE: u64 = 32;
/// The steps that compiling takes for each byte of a set.
const COMPILE_STEPS_PER_BYTE: u64 = 16;
/// A change of rules postpones writes only if the previous one is at least this old. A postponed
/// write holds up the later operations of its key, so an owner must not be able to repeat that.
const POSTPONING_INTERVAL_US: u64 = 60_000_000;

/// The current rules of one space.
#[derive(Debug, PartialEq, Eq)]
struct Current {
    rules: Arc<RuleSet>,
    /// The account that pays for the memory, and the amount.
    account: String,
    key_bytes: u64,
}

/// The current rule set of each space that has one. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RuleSets(Arc<BTreeMap<Bytes, Arc<Current>>>);

impl RuleSets {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rules of the space that contains `key`.
    pub(super) fn of(&self, key: &[u8]) -> Option<&Arc<RuleSet>> {
        let mut below = self.0.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, current) = below.next_back()?;
        key.starts_with(prefix).then_some(&current.rules)
    }

    /// Returns the account and the `key_bytes` of each set.
    pub(super) fn charges(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.values().map(|it| (&*it.account, it.key_bytes))
    }

    /// Takes note of the newest row of a prefix. See [`is_superseded`].
    pub(super) fn load(&mut self, paid: &Paid) -> Result<(), FormError> {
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

    fn remove(&mut self, prefix: &[u8]) -> Option<Arc<Current>> {
        // Look first, because `make_mut` copies the map while a reader has it.
        self.0.get(prefix)?;
        Arc::make_mut(&mut self.0).remove(prefix)
    }

    /// Forgets the rules at `prefix` and refunds their memory. Returns whether there were any.
    fn release(&mut self, draft: &mut Draft, prefix: &[u8]) -> bool {
        let Some(current) = self.remove(prefix) else {
            return false;
        };
        let used = &mut draft.counters.key_bytes;
        used.subtract(&current.account, current.key_bytes);
        true
    }

    /// Ends the right of joint owners to weaken the rules of `space` if one of them no longer owns
    /// it. Otherwise a later transfer could restore a right that users believed had ended.
    pub(super) fn on_new_owner(&self, draft: &mut Draft, space: &Space) {
        let Some((mut paid, mut current)) = self.current_row(draft, &space.prefix) else {
            return;
        };
        let has_left = |name| space.owner.accounts().all(|it| it != name);
        if (current.joint_owners.as_ref()).is_some_and(|it| it.accounts().any(has_left)) {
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
    pub(super) fn needs_vote(&self, draft: &mut Draft, prefix: &[u8]) -> bool {
        let current = self.current_row(draft, prefix);
        current.is_some_and(|(_, it)| it.joint_owners.is_none())
    }

    /// Ends the rules of a space that is being removed. This needs no room, because a removal must
    /// always work, and it adds only one row to those that were paid for.
    pub(super) fn on_remove(&mut self, draft: &mut Draft, space: &Space, by: &Stamp) {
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

fn memory(rule_set: &[u8]) -> u64 {
    MEMORY_PER_BYTE * rule_set.len() as u64
}

/// Returns the part of a rule set's row key that all sets of its prefix share.
fn without_number(row: &[u8]) -> &[u8] {
    &row[..row.len().saturating_sub(size_of::<u32>())]
}

/// Returns whether `row` is an earlier rule set, given the row that precedes it in the tree.
pub(super) fn is_superseded(previous: &[u8], row: &[u8]) -> bool {
    row.first() == Some(&RULE_SET) && without_number(previous) == without_number(row)
}

fn decode(paid: &Paid) -> RuleVersion {
    RuleVersion::read(&paid.row, &paid.content).expect("a stored rule set must decode")
}

/// Returns the newest set of `prefix`, which may be empty.
fn newest(draft: &mut Draft, prefix: &[u8]) -> Option<RuleVersion> {
    let mut first = None;
    // Buffered rows come first, and they are newer than the stored ones.
    draft.rows_of(&rows::rule_sets(prefix), |row, _| {
        first = Some(row);
        false
    });
    Some(decode(&draft.paid(&first?)?))
}

/// Drops a row of an account that is being removed, and returns the work that this took. The draft
/// must have been applied since the last operation.
///
/// The rows of an existing space stay, because they prove which rules its entries had to meet. The
/// newest row of a former space says that the earlier ones no longer apply, so it goes last.
pub(super) fn drop_row(draft: &mut Draft, spaces: &Spaces, paid: &Paid) -> u64 {
    let version = decode(paid);
    if spaces.at(&version.prefix).is_some() {
        return 0;
    }
    let (all, mut newest) = (rows::rule_sets(&version.prefix), Bytes::new());
    draft.state.tree.scan(&all, |row, _| {
        newest = row;
        false
    });
    let work = draft.row_work(&paid.row) + draft.row_work(&newest);
    if paid.row == newest {
        return work;
    }
    draft.remove_paid(&paid.row);
    if version.number == 1 {
        let mut is_alone = true;
        draft.rows_of(&all, |row, _| {
            is_alone = row == newest;
            is_alone
        });
        if is_alone {
            draft.remove_paid(&newest);
        }
    }
    work
}

impl Step<'_, '_> {
    /// Checks the rules of a new space. Returns their row, and the `key_bytes` that they need. The
    /// caller must call [`Step::start_rules`] after storing the row.
    pub(super) fn first_rules(
        &mut self,
        space: &Space,
        rule_set: &Bytes,
    ) -> Result<(Paid, u64), Outcome> {
        let rules = self.compile(space, rule_set)?;
        let earlier = newest(self.draft, &space.prefix).map_or(0, |it| it.number);
        let row = self.next_row(space, earlier, None, rule_set)?;
        Ok((row, self.memory_growth(&space.prefix, &rules, rule_set)))
    }

    /// Replaces the rules of a space. Joint owners must agree on the encoded `operation`.
    pub(super) fn set_rules(
        &mut self,
        prefix: &[u8],
        replaces: u32,
        rule_set: &Bytes,
        operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        let space = self.spaces.owned(prefix, self.signer)?.clone();
        self.check_not_removed(Some(&space))?;
        let rules = self.compile(&space, rule_set)?;
        let number = newest(self.draft, prefix).map_or(0, |it| it.number);
        if number != replaces {
            let why = format!("its current rules have the number {number}, not {replaces}");
            return Err(space.refused(Code::Unmet, &why));
        }
        let (ruled, is_vote) = (&self.spaces.ruled, *self.signer == Signer::Vote);
        let needs_vote = ruled.needs_vote(self.draft, prefix);
        if needs_vote && !is_vote && ruled.of(prefix).is_some_and(|it| !rules.includes(it)) {
            let why = "changing or removing a rule requires a vote of the members";
            return Err(space.refused(Code::NeedsVote, why));
        }
        // Joint owners gain no right by adding to the rules of others. They gain none from a vote
        // either, because an owner could share the space with an accomplice while the members vote.
        let is_theirs = space.owner.is_joint() && !needs_vote && !is_vote;
        let joint_owners = is_theirs.then(|| space.owner.clone());
        let row = self.next_row(&space, number, joint_owners, rule_set)?;
        if let Some(waiting) = self.wait_for_owners(&space, operation) {
            return Ok(waiting);
        }
        let key_bytes = self.memory_growth(prefix, &rules, rule_set);
        let stored_bytes = self.paid_growth(std::slice::from_ref(&row))?;
        self.take_room(Growth {
            key_bytes,
            stored_bytes,
        })?;
        if space.owner.is_joint() {
            self.draft.set(rows::row(APPROVALS, prefix), None);
        }
        self.spaces.ruled.release(self.draft, prefix);
        self.store_paid(vec![row]);
        self.start_rules(&space.prefix);
        Ok(Bytes::new())
    }

    /// Charges for the memory of the rules that were just stored at `prefix`, and keeps the rest of
    /// the block from writing there.
    pub(super) fn start_rules(&mut self, prefix: &Bytes) {
        if let Some(current) = self.spaces.ruled.0.get(prefix) {
            let used = &mut self.draft.counters.key_bytes;
            used.add(&current.account, current.key_bytes);
        }
        self.stop_writes(prefix);
    }

    /// Keeps the rest of the block from writing to a space at `prefix`, for which a set of rules
    /// was just stored.
    pub(super) fn stop_writes(&mut self, prefix: &Bytes) {
        let stored = newest(self.draft, prefix).expect("a set must have been stored");
        let previous = self.draft.paid(&rows::rule_set(prefix, stored.number - 1));
        let previous = previous.as_ref().map(decode);
        if stored.is_empty() && previous.as_ref().is_none_or(RuleVersion::is_empty) {
            return;
        }
        let age_us = |it: RuleVersion| stored.stamp.time_us.saturating_sub(it.stamp.time_us);
        let later = if previous.is_some_and(|it| age_us(it) < POSTPONING_INTERVAL_US) {
            LaterWrites::Rejected
        } else {
            LaterWrites::Postponed
        };
        if let Some(budget) = &mut self.meter.budget {
            budget.checks.changed.insert(prefix.clone(), later);
        }
    }

    fn compile(&mut self, space: &Space, rule_set: &[u8]) -> Result<RuleSet, Outcome> {
        if is_reserved(&space.prefix) {
            return Err(refused(Code::BadRules, "shared tables cannot have rules"));
        }
        let steps = COMPILE_STEPS_PER_BYTE * rule_set.len() as u64;
        self.meter.steps(steps)?;
        let invalid = || refused(Code::BadRules, "the rules do not compile");
        RuleSet::from_bytes(rule_set).ok_or_else(invalid)
    }

    /// Returns the row of the set that follows the one with the number `earlier`.
    fn next_row(
        &self,
        space: &Space,
        earlier: u32,
        joint_owners: Option<Who>,
        rule_set: &Bytes,
    ) -> Result<Paid, Outcome> {
        // The last number is kept for the removal of the space.
        if earlier >= u32::MAX - 1 {
            let why = "the prefix has had too many sets of rules";
            return Err(refused(Code::BadRules, why));
        }
        let version = RuleVersion {
            prefix: space.prefix.clone(),
            number: earlier + 1,
            stamp: self.stamp(),
            joint_owners,
            rule_set: rule_set.clone(),
        };
        Ok(Paid::new(version.row(), self.signer, version.to_content()))
    }

    /// Returns the `key_bytes` that `rules` need beyond what the signer's account already pays for
    /// the rules at `prefix`.
    fn memory_growth(&self, prefix: &[u8], rules: &RuleSet, rule_set: &[u8]) -> u64 {
        if rules.rules().is_empty() {
            return 0;
        }
        let current = self.spaces.ruled.0.get(prefix);
        let paid = current.filter(|it| it.account == self.signer.account());
        memory(rule_set).saturating_sub(paid.map_or(0, |it| it.key_bytes))
    }
}
