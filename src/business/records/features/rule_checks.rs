//! Checks writes and erasures against the business rules of their spaces.
//!
//! The steps of a check are known only afterwards. They are charged to the signer's account whether
//! the write passes or not, and an account that has exceeded its part of the block gets no further
//! checks in it. The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - No operation writes to a space after its rules have changed in the same block. A version that
//!   an operation has written has therefore met exactly the newest rules that were set in an
//!   earlier block. Enforced by `check_unchanged`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Outcome, Signer};
use consortium_confidential::PRIVATE;
use consortium_crypto::{Digest, PublicKey};
use consortium_rules::{
    ChangeVisitor, Context, Revision, Rule, RuleSet, Scratch, Steps, Stopped, Stored,
};

use super::budget::{BlockChecks, LaterWrites};
use super::step::Step;
use crate::encoding::code::Code;
use crate::encoding::rows::Version;
use crate::encoding::totals::{ZERO_TOTAL, is_total_key};
use crate::state::totals::Shifts;

/// A key with its new value, or with `None` if it is deleted.
type Change<'c> = (&'c [u8], Option<&'c [u8]>);

impl Step<'_, '_> {
    /// Checks the changes of one operation against the rules of their spaces. `shifts` are their
    /// effects on the totals.
    pub(crate) fn check_rules<'c>(
        &mut self,
        changes: impl Iterator<Item = Change<'c>> + Clone,
        shifts: &Shifts,
    ) -> Result<(), Outcome> {
        let Some(budget) = &self.meter.budget else {
            return Ok(());
        };
        if !budget.checks.changed.is_empty() {
            self.check_unchanged(&budget.checks.changed, changes.clone())?;
        }

        let ruled = &self.spaces.ruled;
        if ruled.is_empty() || changes.clone().all(|(key, _)| ruled.of(key).is_none()) {
            return Ok(());
        }

        self.evaluate_rules(changes, shifts, None)
    }

    /// Checks the erasure of `key`, which was last written at `written_us`, against the rules about
    /// erasure. A vote is exempt, so that no rule can make erasure impossible for ever.
    pub(crate) fn check_forget_rules(
        &mut self,
        key: &[u8],
        written_us: u64,
    ) -> Result<(), Outcome> {
        let rules = self.spaces.ruled.of(key).map_or(&[][..], |set| set.rules());
        if *self.signer == Signer::Vote || !rules.iter().any(Rule::is_for_forget) {
            return Ok(());
        }

        self.evaluate_rules(
            std::iter::once((key, None)),
            &Shifts::default(),
            Some(written_us),
        )
    }

    fn evaluate_rules<'c>(
        &mut self,
        mut changes: impl Iterator<Item = Change<'c>> + Clone,
        shifts: &Shifts,
        forgetting_us: Option<u64>,
    ) -> Result<(), Outcome> {
        self.meter.check_steps_left()?;

        let checks = self
            .checks()
            .map(|checks| std::mem::take(&mut checks.scratch));
        let mut scratch = checks.unwrap_or_default();
        let allowance = self.meter.step_allowance();
        let mut steps = Steps::up_to(self.meter.operation_bytes, allowance.steps);

        let mut write = Write {
            step: self,
            changes: changes.clone(),
            by_key: None,
            shifts,
            forgetting_us,
            passed: BTreeSet::new(),
            is_repeated: false,
            change: (&[], None),
            old: None,
            other: None,
            refusal: None,
        };
        let checked = changes.try_for_each(|change| {
            let Some(rules) = write.step.spaces.ruled.of(change.0).map(Arc::clone) else {
                return Ok(());
            };
            write.check(change, &rules, &mut steps, &mut scratch)
        });

        if let Some(checks) = self.checks() {
            checks.scratch = scratch;
        }

        // The steps are charged even if the write is rejected, and a postponement takes precedence.
        self.meter.steps(steps.used())?;
        let has_run_out = steps.used() >= allowance.steps + self.meter.operation_bytes as u64;
        if checked.is_err() && has_run_out && allowance.is_reduced {
            return Err(self.meter.run_out_of_steps());
        }
        checked
    }

    fn checks(&mut self) -> Option<&mut BlockChecks> {
        self.meter.budget.as_mut().map(|budget| &mut budget.checks)
    }

    /// Postpones or rejects an operation that writes to one of the `changed` spaces.
    fn check_unchanged<'c>(
        &self,
        changed: &BTreeMap<Bytes, LaterWrites>,
        changes: impl Iterator<Item = Change<'c>>,
    ) -> Result<(), Outcome> {
        let mut result = Ok(());
        for space in changes.filter_map(|(key, _)| self.spaces.of(key)) {
            let Some(later) = changed.get(&space.prefix) else {
                continue;
            };

            // Nobody could send a vote's operation again.
            if *later == LaterWrites::Rejected || *self.signer == Signer::Vote {
                return Err(space.refused(Code::Rule, "its rules have changed in this block"));
            }
            result = Err(Outcome::postponed());
        }

        result
    }

    /// Returns the value of a key that the operation changes. The check of the signer's rights has
    /// already counted the work of reading it.
    fn value_before(&mut self, key: &[u8]) -> Option<Bytes> {
        self.draft.cached_head(key)?.version.value
    }

    /// Returns what rules see of a `value` of `key`.
    pub(super) fn visible<'v>(&self, key: &[u8], value: Option<&'v [u8]>) -> Stored<'v> {
        let is_forgettable = || {
            self.spaces
                .of(key)
                .is_some_and(|space| space.rules.is_forgettable)
        };
        match value {
            Some(_) if key.starts_with(PRIVATE.as_bytes()) || is_forgettable() => Stored::Hidden,
            None if is_total_key(key) && self.spaces.totals.of_entry(key).is_some() => {
                Stored::Plain(ZERO_TOTAL)
            }
            value => value.into(),
        }
    }
}

/// The view that rules get of one operation, and of the change that is being checked.
struct Write<'s, 'a, 'b, 'c, Changes> {
    step: &'s mut Step<'a, 'b>,
    changes: Changes,
    /// The changes by key, once a rule has used `after` or `changes`.
    by_key: Option<BTreeMap<&'c [u8], Option<&'c [u8]>>>,
    shifts: &'s Shifts,
    /// If the operation erases its key, when that was last written.
    forgetting_us: Option<u64>,
    /// The prefixes of the spaces in which a change has met rules of the second revision.
    passed: BTreeSet<&'c [u8]>,
    /// Whether `passed` has the space of `change`. Each rule asks, and no steps pay for a lookup.
    is_repeated: bool,
    change: Change<'c>,
    old: Option<Bytes>,
    /// The value of the other key that was read last.
    other: Option<Bytes>,
    /// Why the ledger has stopped the check.
    refusal: Option<Outcome>,
}

impl<'c, Changes: Iterator<Item = Change<'c>> + Clone> Write<'_, '_, '_, 'c, Changes> {
    /// Returns the prefix of the space whose rules are being checked.
    fn prefix(&self) -> &'c [u8] {
        let space = self.step.spaces.of(self.change.0);
        &self.change.0[..space.expect("rules must have a space").prefix.len()]
    }

    /// Returns the newest version of another key than the one that is being checked.
    fn read(&mut self, key: &[u8]) -> Result<Option<Version>, Stopped> {
        let step = &mut *self.step;
        if let Some(reads) = step.checks().and_then(|checks| checks.reads.as_mut()) {
            reads.push(Bytes::copy_from_slice(key));
        }

        match step.meter.keys(1).and_then(|()| step.head(key, false)) {
            Ok(head) => Ok(head.map(|head| head.version)),
            Err(refusal) => {
                self.refusal = Some(refusal);
                Err(Stopped)
            }
        }
    }

    fn check(
        &mut self,
        change: Change<'c>,
        rules: &RuleSet,
        steps: &mut Steps,
        scratch: &mut Scratch,
    ) -> Result<(), Outcome> {
        let (key, new) = change;
        self.change = change;
        self.is_repeated = !self.passed.is_empty() && self.passed.contains(self.prefix());

        if self.forgetting_us.is_none() {
            self.old = self.step.value_before(key);
            if self.old.is_none() && new.is_none() {
                return Ok(());
            }
        }

        let Err(rejection) = rules.check(self, steps, scratch) else {
            if rules.revision() >= Revision::Second {
                self.passed.insert(self.prefix());
            }
            return Ok(());
        };

        *self.step.failed_key = Some(Bytes::copy_from_slice(key));
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        let space = self.step.spaces.of(key).expect("rules must have a space");
        Err(space.refused(Code::Rule, &rejection.to_string()))
    }
}

impl<'c, Changes: Iterator<Item = Change<'c>> + Clone> Context for Write<'_, '_, '_, 'c, Changes> {
    fn key(&self) -> &[u8] {
        self.change.0
    }

    fn old_value(&self) -> Stored<'_> {
        self.step.visible(self.change.0, self.old.as_deref())
    }

    fn new_value(&self) -> Stored<'_> {
        self.step.visible(self.change.0, self.change.1)
    }

    fn now(&self) -> i64 {
        (self.step.block.timestamp_us / 1_000_000) as i64
    }

    fn height(&self) -> i64 {
        i64::try_from(self.step.block.height).unwrap_or(i64::MAX)
    }

    fn signed(&self, name: &str) -> bool {
        let mut signers = std::iter::once(self.step.signer).chain(self.step.cosigners);

        // A key is never taken for a name, because a member could choose such a name.
        let mut key = [0; 32];
        if hex::decode_to_slice(name, &mut key).is_ok() {
            // A dry run knows the parties of a proposal only by their names.
            let key = PublicKey(Digest(key));
            let budget = self.step.meter.budget.as_ref();
            let is_dry_run = budget.is_some_and(|budget| budget.checks.is_dry_run());
            let holder = is_dry_run.then(|| self.step.signers.name_of(&key).name());
            let holder = holder.flatten();
            return signers.any(|signer| {
                signer.key() == Some(&key) || holder.is_some() && signer.name() == holder
            });
        }

        signers.any(|signer| match (signer, name.split_once('/')) {
            (Signer::Client { member, name, .. }, Some(both)) => both == (&**member, &**name),
            _ => signer.member() == Some(name),
        })
    }

    fn is_company(&self, name: &str) -> bool {
        self.step.signers.is_company(name)
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        self.other = self.read(key)?.and_then(|version| version.value);
        Ok(self.step.visible(key, self.other.as_deref()))
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if is_total_key(key)
            && let Some(shift) = self.shifts.0.get(key)
        {
            self.get(key)?;
            self.other = shift.applied_to(self.other.as_deref());
            return Ok(self.step.visible(key, self.other.as_deref()));
        }

        let all = || self.changes.clone().collect();
        match self.by_key.get_or_insert_with(all).get(key).copied() {
            Some(new) => Ok(self.step.visible(key, new)),
            None => self.get(key),
        }
    }

    fn written(&mut self, key: &[u8]) -> Result<Option<i64>, Stopped> {
        let version = self.read(key)?.filter(|version| version.value.is_some());
        Ok(version.map(|version| (version.time_us / 1_000_000) as i64))
    }

    fn signers(&self) -> Vec<String> {
        let signers = std::iter::once(self.step.signer).chain(self.step.cosigners);
        let names = signers.filter_map(|signer| {
            // As in `signed`, a member must not pass for a key by choosing that as its name.
            let is_name = |name: &&str| hex::decode_to_slice(name, &mut [0; 32]).is_err();
            match (signer, signer.member().filter(is_name)) {
                (Signer::Client { name, .. }, Some(member)) => Some(format!("{member}/{name}")),
                (_, Some(member)) => Some(member.to_owned()),
                (_, None) => signer.key().map(|key| hex::encode(key.as_bytes())),
            }
        });
        names.collect()
    }

    fn changes(&mut self, visit: &mut ChangeVisitor<'_>) {
        let prefix = self.prefix();
        let all = || self.changes.clone().collect();
        let from_prefix = self.by_key.get_or_insert_with(all).range(prefix..);
        for (key, new) in from_prefix.take_while(|(key, _)| key.starts_with(prefix)) {
            let old = self.step.value_before(key);
            let old = self.step.visible(key, old.as_deref());
            let new = self.step.visible(key, *new);
            if !visit(key, old, new) {
                return;
            }
        }
    }

    fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    fn forgetting(&self) -> Option<i64> {
        self.forgetting_us
            .map(|time_us| (time_us / 1_000_000) as i64)
    }
}
