//! Stores and changes the business rules of spaces. `rule_checks` applies them to writes.
//!
//! Each set of rules that a prefix has had is a row (see `rule_rows`). The current one is also kept
//! in memory in compiled form, which is charged to the `key_bytes` of the account that set it. The
//! texts and constants are part of certified results, so they must not change.
//!
//! Invariants:
//! - [`RuleSets`] has the newest set of each prefix, unless that set is empty.
//! - If a prefix has no space, its newest set is empty or it has no rows.
//! - A rule disappears only by a vote, with a space that was never written, or with the consent of
//!   several owners who have owned the space since before that rule was set.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::quota::Resource;
use consortium_crypto::Digest;
use consortium_rules::RuleSet;

use super::super::{Outcome, Signer};
use super::draft::Draft;
use super::execute::Step;
use super::form::FormError;
use super::operation::Code;
use super::paid::{Paid, Stamp};
use super::reserved::is_reserved;
use super::rights::{Spaces, refused};
use super::rows::{self, APPROVALS, RULE_SET, member_of};
use super::rule_rows::RuleVersion;
use super::space::{Space, Who};

/// The charge in `key_bytes` for each byte of a current set. A node of the compiled form takes 32
/// bytes, and its text takes at least one.
const MEMORY_PER_BYTE: u64 = 32;
/// The steps that compiling takes for each byte of a set.
const COMPILE_STEPS_PER_BYTE: u64 = 16;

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
            owner: space.owner.clone(),
            rule_set: RuleSet::default().to_bytes().into(),
            ..newest
        };
        let payer = match by.signer.as_deref().map(member_of) {
            Some(member) => Signer::Member {
                key: by.client,
                member: member.into(),
            },
            None if by.client.0 == Digest::ZERO => Signer::Vote,
            None => Signer::Key(by.client),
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

/// Returns whether the consent of `owner` suffices to weaken rules that `keepers` have set. A sole
/// owner never does, and could otherwise gain that right by sharing the space with an accomplice.
fn may_weaken(owner: &Who, keepers: &Who) -> bool {
    let is_owner = |keeper| owner.accounts().any(|it| it == keeper);
    keepers.is_joint() && keepers.accounts().all(is_owner)
}

impl Step<'_, '_> {
    /// Checks the rules of a new space, and returns the rows to store. The caller must call
    /// [`Step::start_rules`] after storing them.
    pub(super) fn first_rules(
        &mut self,
        space: &Space,
        rule_set: &Bytes,
    ) -> Result<Vec<Paid>, Outcome> {
        let rules = self.compile(space, rule_set)?;
        let earlier = newest(self.draft, &space.prefix).map_or(0, |it| it.number);
        let row = self.next_row(space, earlier, space.owner.clone(), rule_set)?;
        self.take_memory(&space.prefix, &rules, rule_set)?;
        Ok(vec![row])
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
        let earlier = newest(self.draft, prefix);
        let number = earlier.as_ref().map_or(0, |it| it.number);
        if number != replaces {
            let why = format!("its current rules have the number {number}, not {replaces}");
            return Err(space.refused(Code::Unmet, &why));
        }
        let mut keepers = space.owner.clone();
        if let Some((earlier, current)) = earlier.zip(self.spaces.ruled.of(prefix))
            && *self.signer != Signer::Vote
            && !may_weaken(&space.owner, &earlier.owner)
        {
            if !rules.includes(current) {
                let why = "changing or removing a rule requires a vote of the members";
                return Err(space.refused(Code::NeedsVote, why));
            }
            // Otherwise new owners could gain the right to weaken all rules by adding one. A sole
            // owner is recorded itself, because earlier owners have no right to weaken its rules.
            if space.owner.is_joint() {
                keepers = earlier.owner;
            }
        }
        let row = self.next_row(&space, number, keepers, rule_set)?;
        if let Some(waiting) = self.wait_for_owners(&space, operation) {
            return Ok(waiting);
        }
        self.take_memory(prefix, &rules, rule_set)?;
        self.take_paid(std::slice::from_ref(&row))?;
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
        self.postpone_writes(prefix);
    }

    /// Keeps the rest of the block from writing to a space at `prefix`, whose rules have changed.
    pub(super) fn postpone_writes(&mut self, prefix: &Bytes) {
        if let Some(budget) = &mut self.meter.budget {
            budget.checks.changed.insert(prefix.clone());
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
        owner: Who,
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
            owner,
            rule_set: rule_set.clone(),
        };
        Ok(Paid::new(version.row(), self.signer, version.to_content()))
    }

    /// Takes the `key_bytes` that `rules` need beyond what the signer's account already pays for
    /// the rules at `prefix`.
    fn take_memory(
        &mut self,
        prefix: &[u8],
        rules: &RuleSet,
        rule_set: &[u8],
    ) -> Result<(), Outcome> {
        let is_free = *self.signer == Signer::Vote || rules.rules().is_empty();
        let Some(budget) = self.meter.budget.as_mut().filter(|_| !is_free) else {
            return Ok(());
        };
        let account = self.signer.account();
        let current = self.spaces.ruled.0.get(prefix);
        let paid = current.filter(|it| it.account == account);
        let more = memory(rule_set).saturating_sub(paid.map_or(0, |it| it.key_bytes));
        let used = &self.draft.counters.key_bytes;
        budget.take(account, [(Resource::KeyBytes, used, more)])
    }
}
