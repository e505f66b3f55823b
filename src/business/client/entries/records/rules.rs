//! Checks the private rules of a write. `inputs` reads the other keys that they need.
//!
//! A rule that needs the fields of other companies is for them to check, so it is skipped, and
//! `checkers` says when one of them must sign. A rule that needs something which the reader has
//! *lost*, such as a closed or erased record, is reported as not checked. To tell the two apart, an
//! undecided rule is tried again as if nothing were lost.
//!
//! Invariants:
//! - A closing never turns a broken rule into a met one. Tested by
//!   `a_rule_that_has_lost_a_value_does_not_pass`.
//! - A field of the record itself that is erased or withheld never causes a finding. Tested by
//!   `a_rule_that_has_lost_a_value_does_not_pass`.
//! - A finding names no key that can be made from a private value. Tested by
//!   `a_rule_that_has_lost_a_value_does_not_pass`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_records::unstable::is_total_key;
use consortium_rulebook::{Mismatch, PrivateRule, PrivateWrite, Rulebook, Verdict, View};

use super::open::Opening;
use super::seen::{Seen, loss_of, seconds};
use crate::entries::{Error, Hidden};

/// The most other keys that the private rules of one write may read. Each takes a query.
pub(super) const OTHERS_MAX: usize = 256;

const REMOVED: &str = "a record that may have been removed since";

/// One write of a record.
#[derive(Clone, Copy)]
pub(super) struct Write<'a> {
    pub(super) rulebook: &'a Rulebook,
    pub(super) key: &'a Bytes,
    pub(super) old: &'a Seen,
    pub(super) new: &'a Seen,
    pub(super) signers: &'a [String],
    pub(super) time_us: u64,
    pub(super) height: u64,
    pub(super) state: State<'a>,
}

/// The state in which a write is checked.
#[derive(Clone, Copy)]
pub(super) enum State<'a> {
    /// The current one, in which a transaction is about to execute.
    Pending(&'a Pending<'a>),
    /// The one around the write's block. The records that rules read are checked to this depth.
    Written { depth: usize },
    /// Like `Written`, for a write that may end a dispute.
    Correction { depth: usize },
}

/// Why a write does not pass a private rule.
pub(super) enum Finding {
    Broken(Mismatch),
    Unchecked(Mismatch),
}

/// A transaction that is being prepared.
pub(super) struct Pending<'a> {
    pub(super) rulebook: &'a Rulebook,
    pub(super) changes: BTreeMap<Bytes, Seen>,
    /// Whether it writes a record that is in dispute.
    pub(super) is_correction: bool,
    /// Whether the members assign its next numbers, where a space allows that.
    pub(super) leaves_numbers: bool,
    /// The versions that must still hold when it executes, for its figures to be right.
    guards: Mutex<BTreeMap<Bytes, u64>>,
}

impl<'a> Pending<'a> {
    pub(super) fn new(rulebook: &'a Rulebook) -> Self {
        Self {
            rulebook,
            changes: BTreeMap::new(),
            is_correction: false,
            leaves_numbers: false,
            guards: Mutex::default(),
        }
    }

    /// Returns a copy that does not rely on any version yet.
    pub(super) fn without_guards(&self) -> Self {
        Self {
            changes: self.changes.clone(),
            guards: Mutex::default(),
            ..*self
        }
    }

    /// Takes the first version that is read of each key, because all later steps build on it.
    pub(super) fn rely_on(&self, guards: impl IntoIterator<Item = (Bytes, u64)>) {
        let mut known = lock(&self.guards);
        for (key, version) in guards {
            known.entry(key).or_insert(version);
        }
    }

    pub(super) fn guards(&self) -> Vec<(Bytes, u64)> {
        lock(&self.guards).clone().into_iter().collect()
    }
}

/// The values of another key before and after a write.
#[derive(Clone)]
pub(super) struct Other {
    pub(super) before: Seen,
    pub(super) after: Seen,
    /// For a pending write, a key with the version that it keeps for as long as these values hold.
    pub(super) guard: Option<(Bytes, u64)>,
}

pub(super) type Others = BTreeMap<Bytes, Other>;

/// Which record a rule lacks a field of.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Old,
    New,
    Other,
}

impl Write<'_> {
    pub(super) fn to_private(self) -> PrivateWrite {
        let mut write = PrivateWrite::default();
        write.key = self.key.clone();
        write.old = self.old.view();
        write.new = self.new.view();
        self.old.add_time_to(self.key, &mut write);
        write.signers = self.signers.to_vec();
        write.now = seconds(self.time_us);
        write.height = i64::try_from(self.height).unwrap_or(i64::MAX);
        write
    }

    /// Returns why no reader at all may decide `rule` with the other records in `seen`.
    fn fault_of_inputs(
        &self,
        rule: &PrivateRule,
        seen: &PrivateWrite,
        others: &Others,
    ) -> Option<String> {
        let message = &rule.message;
        let mut parts = Vec::new();
        for key in seen.others.keys() {
            let Other { before, after, .. } = &others[key];
            if let (_, Seen::Disputed(record)) | (Seen::Disputed(record), _) = (before, after) {
                // Only a written rule can make a key from a private value.
                let record = if rule.is_written && !is_total_key(key) {
                    "a record".to_owned()
                } else {
                    format!("the record '{}'", record.escape_ascii())
                };
                return Some(format!(
                    "rule \"{message}\" needs {record} that is in breach"
                ));
            }
            parts.extend(
                rule.fields_under(key)
                    .filter_map(|name| after.part_of(name)),
            );
        }

        // A writer could otherwise switch the rule off, by referring to other companies' record.
        let own = rule.used_fields().filter(|name| rule.uses_field(name));
        let has_private_input = !parts.is_empty();
        parts.extend(own.filter_map(|name| self.new.part_of(name)));
        let readers = parts.iter().map(|part| part.space.companies());
        let common = readers.reduce(|common, readers| &common & &readers)?;
        if has_private_input && common.is_empty() {
            return Some(format!(
                "rule \"{message}\" needs private fields that have no reader in common"
            ));
        }
        None
    }

    /// Returns what `rule` lacks, if only a loss keeps it from being decided for `seen`.
    fn loss(
        &self,
        rule: &PrivateRule,
        seen: &PrivateWrite,
        others: &Others,
    ) -> Option<&'static str> {
        // The type of a field that is listed as hidden needs no further remark.
        if !rule.is_by_author() && !rule.is_about_changes() {
            return None;
        }

        let mut losses = Vec::new();
        let mut whole = seen.clone();
        whole.old = self.without_losses(rule, Side::Old, self.old, &mut losses);
        whole.new = self.without_losses(rule, Side::New, self.new, &mut losses);
        for (key, views) in &mut whole.others {
            let Other { before, after, .. } = &others[key];
            whole.written.entry(key.clone()).or_default();
            views.0 = self.without_losses(rule, Side::Other, before, &mut losses);
            views.1 = self.without_losses(rule, Side::Other, after, &mut losses);
        }

        // Otherwise a party could evade a rule unnoticed, by letting a key without a name sign too.
        if whole.signers.is_empty() {
            whole.signers.push(String::new());
            losses.insert(0, "a signer that has no name, such as a ballot");
        }

        let likeliest = *losses.last()?;
        rule.decide(&whole).and(Some(likeliest))
    }

    /// Returns a view of `seen` in which what is lost is merely empty. It adds that to `losses`,
    /// whose last one is most likely to be what `rule` needs.
    fn without_losses(
        &self,
        rule: &PrivateRule,
        side: Side,
        seen: &Seen,
        losses: &mut Vec<&'static str>,
    ) -> View {
        let (json, hidden) = match seen {
            Seen::Value { json, hidden, .. } => (json, hidden),
            Seen::Lost(loss) => {
                losses.push(*loss);
                return Seen::plain(&Bytes::from_static(b"{}")).view();
            }
            Seen::Absent | Seen::Unknown | Seen::Disputed(_) => return seen.view(),
        };

        let mut still_hidden = BTreeSet::new();
        for (name, reason) in hidden {
            if let Some(loss) = loss_of(*reason)
                && self.counts(side, *reason)
            {
                let is_used = rule.used_fields().any(|field| field == name.as_str());
                let index = if is_used { losses.len() } else { 0 };
                losses.insert(index, loss);
            } else {
                still_hidden.insert(name.clone());
            }
        }
        View::Value {
            json: json.clone(),
            hidden: still_hidden,
        }
    }

    /// Returns whether a field that is lost for `reason` keeps a rule from passing.
    fn counts(&self, side: Side, reason: Hidden) -> bool {
        // A key that does not even read this record's fields checks nothing for its company.
        if reason == Hidden::NoKey && self.new.hides_for(Hidden::NoKey) {
            return false;
        }
        if side == Side::Other {
            return true;
        }

        // Both happen to valid records, and the record's hidden fields already show them.
        if matches!(reason, Hidden::Forgotten | Hidden::Withheld) {
            return false;
        }

        // A writer must be able to replace a lost value.
        side == Side::New || !matches!(self.state, State::Pending(_))
    }
}

impl Opening {
    /// Returns the first of `rules` that `write` breaks, or else the first one that cannot be
    /// checked.
    #[crate::compiled_once]
    pub(super) async fn check_rules(
        &self,
        rules: &[PrivateRule],
        write: &Write<'_>,
    ) -> Result<Option<Finding>, Error> {
        let mut others = Others::new();
        let finding = self.evaluate(rules, write, &mut others).await?;

        // No proof shows whether another key changed before or after the write in the same block.
        // A total is certain, because an honest writer is the first in its block to change it.
        let is_uncertain = others
            .iter()
            .any(|(key, other)| other.before != other.after && !is_total_key(key));
        if finding.is_none() || !is_uncertain || matches!(write.state, State::Pending(_)) {
            return Ok(finding);
        }

        for has_changed_before in [true, false] {
            let mut assumed = others.clone();
            for (_, other) in assumed.iter_mut().filter(|(key, _)| !is_total_key(key)) {
                if has_changed_before {
                    other.before = other.after.clone();
                } else {
                    other.after = other.before.clone();
                }
            }

            let milder = self.evaluate(rules, write, &mut assumed).await?;
            if !matches!(milder, Some(Finding::Broken(_))) {
                return Ok(milder);
            }
        }
        Ok(finding)
    }

    async fn evaluate(
        &self,
        rules: &[PrivateRule],
        write: &Write<'_>,
        others: &mut Others,
    ) -> Result<Option<Finding>, Error> {
        let mut seen = write.to_private();
        let mut unchecked = None;
        for rule in rules {
            if *write.new == Seen::Absent && !rule.is_about_changes() {
                continue;
            }

            let verdict = self.decide(rule, write, &mut seen, others).await?;
            if let Some(Verdict::Needs(_)) = verdict {
                let message = format!("the private rules may read at most {OTHERS_MAX} keys");
                return Ok(Some(Finding::Broken(Mismatch::new(None, message))));
            }

            if let Some(Verdict::Broken(broken)) = verdict {
                if Box::pin(self.may_lack_input(rule, write, &seen)).await? {
                    let message = format!("rule \"{}\" needs {REMOVED}", rule.message);
                    unchecked.get_or_insert(Mismatch::new(broken.field, message));
                    continue;
                }
                let message = format!("rule \"{}\" is not met", broken.message);
                return Ok(Some(Finding::Broken(Mismatch::new(broken.field, message))));
            }
            if verdict.is_none()
                && let Some(message) = write.fault_of_inputs(rule, &seen, others)
            {
                return Ok(Some(Finding::Broken(Mismatch::new(None, message))));
            }
            if verdict.is_none()
                && unchecked.is_none()
                && let Some(loss) = write.loss(rule, &seen, others)
            {
                let message = format!("rule \"{}\" needs {loss}", rule.message);
                unchecked = Some(Mismatch::new(rule.field.clone(), message));
            }

            if verdict.is_none()
                && matches!(write.state, State::Pending(_))
                && let Some(message) =
                    Box::pin(self.lack_of_checker(rule, write, &seen, others)).await?
            {
                unchecked.get_or_insert(Mismatch::new(None, message));
            }
        }
        Ok(unchecked.map(Finding::Unchecked))
    }

    /// Evaluates `rule`, and adds the keys that it reads to `seen` and `others`. The verdict still
    /// needs a key only if `others` is full.
    pub(super) async fn decide(
        &self,
        rule: &PrivateRule,
        write: &Write<'_>,
        seen: &mut PrivateWrite,
        others: &mut Others,
    ) -> Result<Option<Verdict>, Error> {
        // What another rule has read must not keep this one from being decided.
        seen.others.clear();
        let mut verdict = rule.decide(seen);
        while let Some(Verdict::Needs(key)) = &verdict {
            if !others.contains_key(key) {
                if others.len() >= OTHERS_MAX {
                    break;
                }
                let values = self.other(key, write).await?;
                others.insert(key.clone(), values);
            }

            let other = &others[key];
            if let State::Pending(pending) = write.state
                && rule.reads_total()
            {
                pending.rely_on(other.guard.clone());
            }
            other.before.add_to(key, &other.after, seen);
            verdict = rule.decide(seen);
        }
        Ok(verdict)
    }

    /// Returns whether the writer may have seen a record that `seen` lacks. A ballot removes a
    /// record with its history, so even a read of the past no longer finds it.
    async fn may_lack_input(
        &self,
        rule: &PrivateRule,
        write: &Write<'_>,
        seen: &PrivateWrite,
    ) -> Result<bool, Error> {
        if matches!(write.state, State::Pending(_)) {
            return Ok(false);
        }

        for (key, (_, after)) in &seen.others {
            let is_lacking = match write.rulebook.private_total(key) {
                Some(total) => !self.has_all_writes(&total).await?,
                // Such a rule follows references, whose records the ledger has required.
                None => rule.is_derived && matches!(after, View::Absent),
            };
            if is_lacking {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
