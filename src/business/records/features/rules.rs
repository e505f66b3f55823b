//! Sets and changes the business rules of spaces. `rule_checks` applies them to writes.
//!
//! The texts and constants are part of certified results, so they must not change.
//!
//! Invariants:
//! - A rule disappears only by a vote, or with the approval of several owners who have set it
//!   together and have owned the space ever since, or from a space that has never had an entry.
//!   Enforced by `needs_vote`.

use bytes::Bytes;
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_rules::{Revision, Rule, RuleSet};

use super::budget::LaterWrites;
use super::step::{Growth, Step};
use crate::encoding::code::{Code, refused};
use crate::encoding::paid::Paid;
use crate::encoding::rows::{self, APPROVALS};
use crate::encoding::rule_rows::RuleVersion;
use crate::encoding::space::{Keep, Space, Who};
use crate::encoding::table_keys::is_reserved;
use crate::state::draft::Draft;
use crate::state::rule_sets::{decode, memory, newest};
use crate::state::spaces::Spaces;

/// The steps that compiling takes for each byte of a set.
const COMPILE_STEPS_PER_BYTE: u64 = 16;
/// A change of rules postpones writes only if the previous one is at least this old. A postponed
/// write holds up the later operations of its key, so an owner must not be able to repeat that.
const POSTPONING_INTERVAL_US: u64 = 60_000_000;

const NEEDS_ALL_VERSIONS: &str =
    "a rule about erasure needs a forgettable space that keeps all versions";

/// Drops a row of an account that is being removed, and returns the work that this took. The draft
/// must have been applied since the last operation.
///
/// The rows of an existing space stay, because they prove which rules its entries had to meet. The
/// newest row of a former space says that the earlier ones no longer apply, so it goes last.
pub(crate) fn drop_row(draft: &mut Draft, spaces: &Spaces, paid: &Paid) -> u64 {
    let version = decode(paid);
    if spaces.at(&version.prefix).is_some() {
        return 0;
    }

    let all = rows::rule_sets(&version.prefix);
    let mut newest = Bytes::new();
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
    pub(crate) fn first_rules(
        &mut self,
        space: &Space,
        rule_set: &Bytes,
    ) -> Result<(Paid, u64), Outcome> {
        let rules = self.compile(space, rule_set)?;
        let earlier = newest(self.draft, &space.prefix).map_or(0, |version| version.number);
        let row = self.next_row(space, earlier, None, rule_set)?;
        Ok((row, self.memory_growth(&space.prefix, &rules, rule_set)))
    }

    /// Replaces the rules of a space. Joint owners must agree on the encoded `operation`.
    pub(crate) fn set_rules(
        &mut self,
        prefix: &[u8],
        replaces: u32,
        rule_set: &Bytes,
        operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        let space = self.spaces.owned(prefix, self.signer)?.clone();
        self.check_not_removed(Some(&space))?;
        self.check_field_terms_stay(&space, None)?;
        let rules = self.compile(&space, rule_set)?;

        let number = newest(self.draft, prefix).map_or(0, |version| version.number);
        if number != replaces {
            let why = format!("its current rules have the number {number}, not {replaces}");
            return Err(space.refused(Code::Unmet, &why));
        }

        let ruled = &self.spaces.ruled;
        let is_vote = *self.signer == Signer::Vote;
        let needs_vote = ruled.needs_vote(self.draft, prefix);
        if needs_vote
            && !is_vote
            && let Some(current) = ruled.of(prefix)
            && !rules.includes(current)
            && !self.is_unused(prefix)?
        {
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

    /// Records the revision of the rules that were just stored at `prefix`, charges for their
    /// memory, and keeps the rest of the block from writing there.
    pub(crate) fn start_rules(&mut self, prefix: &Bytes) {
        if self.has(Feature::ExtendedRules) {
            self.spaces.ruled.store_revision(self.draft, prefix);
        }

        if let Some((account, key_bytes)) = self.spaces.ruled.charge_at(prefix) {
            let used = &mut self.draft.counters.key_bytes;
            used.add(account, key_bytes);
        }
        self.end_requests_read_by(prefix);
        self.stop_writes(prefix);
    }

    /// Keeps the rest of the block from writing to a space at `prefix`, for which a set of rules
    /// was just stored.
    pub(crate) fn stop_writes(&mut self, prefix: &Bytes) {
        let stored = newest(self.draft, prefix).expect("a set must have been stored");
        let previous = self.draft.paid(&rows::rule_set(prefix, stored.number - 1));
        let previous = previous.as_ref().map(decode);
        if stored.is_empty() && previous.as_ref().is_none_or(RuleVersion::is_empty) {
            return;
        }

        let age_us =
            |previous: RuleVersion| stored.stamp.time_us.saturating_sub(previous.stamp.time_us);
        let later = if previous.is_some_and(|previous| age_us(previous) < POSTPONING_INTERVAL_US) {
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
        let revision = if self.has(Feature::Partners) {
            Revision::Fourth
        } else if self.has(Feature::Editions) {
            Revision::Third
        } else if self.has(Feature::ExtendedRules) {
            Revision::Second
        } else {
            Revision::First
        };
        let rules = if self.has(Feature::Rulebooks) {
            RuleSet::from_large_bytes(rule_set, revision)
        } else {
            RuleSet::from_bytes(rule_set, revision)
        };
        let rules = rules.ok_or_else(invalid)?;
        self.check_erasure_rules(space, &rules)?;
        Ok(rules)
    }

    /// Refuses a space's first rule about erasure if it would promise more than it can keep. Under
    /// a limited history, a writer erases a value by replacing it.
    fn check_erasure_rules(&self, space: &Space, rules: &RuleSet) -> Result<(), Outcome> {
        let has_any = rules.rules().iter().any(Rule::is_for_forget);
        let had_any = self.has_erasure_rule(&space.prefix);
        let has_parts = space.rules.has_private_fields() && self.has(Feature::Editions);
        let is_erasable = space.rules.is_forgettable || has_parts;
        let is_effective = is_erasable && space.rules.keep == Keep::default();
        if has_any && !had_any && !is_effective && *self.signer != Signer::Vote {
            return Err(refused(Code::BadRules, NEEDS_ALL_VERSIONS));
        }

        Ok(())
    }

    /// Refuses a shorter history for the space at `prefix` if that would defeat its rule about
    /// erasure. The owner of an unused space must remove the rule first.
    pub(crate) fn check_shorter_history(&self, prefix: &[u8]) -> Result<(), Outcome> {
        if *self.signer != Signer::Vote && self.has_erasure_rule(prefix) {
            return Err(refused(Code::BadRules, NEEDS_ALL_VERSIONS));
        }

        Ok(())
    }

    fn has_erasure_rule(&self, prefix: &[u8]) -> bool {
        let current = self.spaces.ruled.of(prefix);
        current.is_some_and(|current| current.rules().iter().any(Rule::is_for_forget))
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

        let current = self.spaces.ruled.charge_at(prefix);
        let paid = current.filter(|(account, _)| *account == self.signer.account());
        memory(rule_set).saturating_sub(paid.map_or(0, |(_, key_bytes)| key_bytes))
    }
}
