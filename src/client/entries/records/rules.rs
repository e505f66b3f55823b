//! Checks the private rules of a write, and reads the other keys that they need.
//!
//! A rule that needs the fields of other companies is for them to check, so it is skipped, and
//! `checkers` says when one of them must sign. A rule that needs something which the reader has
//! *lost*, such as a closed or erased record, is reported as not checked. To tell the two apart, an
//! undecided rule is tried again as if nothing were lost.
//!
//! Invariants:
//! - A closing, or an erasure in another record, never turns a broken rule into a met one. Tested
//!   by `a_rule_that_has_lost_a_value_does_not_pass`.
//! - A field of the record itself that is erased or withheld never causes a finding. Tested by
//!   `a_rule_that_has_lost_a_value_does_not_pass`.
//! - A finding does not name the other key, because that can be made from a private value. Tested
//!   by `a_rule_that_has_lost_a_value_does_not_pass`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use consortium_application::records::unstable::is_total_key;
use consortium_application::records::{Mode, Moment, PartReference};
use consortium_rulebook::{Mismatch, PrivateRule, PrivateWrite, Rulebook, Space, Verdict, View};

use super::open::{Depth, Opening, read_boxed, state_of};
use crate::entries::reader::Fetching;
use crate::entries::{Content, Entries, Entry, Error, Hidden, Unreadable};
use crate::lock;

/// The most other keys that the private rules of one write may read. Each takes a request.
pub(super) const OTHERS_MAX: usize = 256;

pub(super) const CLOSED: &str = "a closed record that is not served (see the setting closed_books)";
const REMOVED: &str = "a record that may have been removed since";
pub(super) const NOT_RETAINED: &str = "an earlier version that is no longer available";

/// A key's value as far as the reader can see it, with the reasons for what it lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Absent,
    Value {
        json: Bytes,
        hidden: BTreeMap<String, Hidden>,
        /// The part that counts for each private field. It is empty for a key that a rule reads.
        field_parts: BTreeMap<String, PartReference>,
        /// When it was written, unless that has yet to happen.
        time_us: Option<u64>,
    },
    /// The value is for other companies, or is not needed.
    Unknown,
    /// The reader should have the value, but does not. The text says what is missing.
    Lost(&'static str),
}

/// One write of a record.
pub(super) struct Write<'a> {
    pub(super) book: &'a Rulebook,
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
    /// The one around the write's block.
    Newest,
    /// Like `Newest`, for a version that has been replaced. Only the rules about changes count.
    Replaced,
}

/// Why a write does not pass a private rule.
pub(super) enum Finding {
    Broken(Mismatch),
    Unchecked(Mismatch),
}

/// A transaction that is being prepared.
pub(super) struct Pending<'a> {
    pub(super) book: &'a Rulebook,
    pub(super) changes: BTreeMap<Bytes, Seen>,
    /// The versions that must still hold when it executes, for its figures to be right.
    guards: Mutex<BTreeMap<Bytes, u64>>,
}

impl<'a> Pending<'a> {
    pub(super) fn new(book: &'a Rulebook) -> Self {
        Self {
            book,
            changes: BTreeMap::new(),
            guards: Mutex::default(),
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

impl Seen {
    /// Returns a value without private fields.
    pub(super) fn plain(json: &Bytes) -> Self {
        Self::Value {
            json: json.clone(),
            hidden: BTreeMap::new(),
            field_parts: BTreeMap::new(),
            time_us: None,
        }
    }

    pub(super) fn written_at(mut self, time: Option<u64>) -> Self {
        if let Self::Value { time_us, .. } = &mut self {
            *time_us = time;
        }
        self
    }

    pub(super) fn json(&self) -> Option<&Bytes> {
        let Self::Value { json, .. } = self else {
            return None;
        };
        Some(json)
    }

    /// Shows `write` this value of `key` from before its transaction, and the one `after` it.
    pub(super) fn add_to(&self, key: &Bytes, after: &Self, write: &mut PrivateWrite) {
        write
            .others
            .insert(key.clone(), (self.view(), after.view()));
        self.add_time_to(key, write);
    }

    fn add_time_to(&self, key: &Bytes, write: &mut PrivateWrite) {
        if let Self::Value {
            time_us: Some(time_us),
            ..
        } = self
        {
            let seconds = i64::try_from(time_us / 1_000_000).unwrap_or(i64::MAX);
            write.written.insert(key.clone(), seconds);
        }
    }

    pub(super) fn of(entry: &Entry) -> Self {
        match &entry.content {
            Content::Value(json) => {
                let fields = entry.hidden_fields.iter();
                let hidden = fields.map(|field| (field.name.clone(), field.reason));
                Self::Value {
                    json: json.clone(),
                    hidden: hidden.collect(),
                    field_parts: BTreeMap::new(),
                    time_us: entry.time_us,
                }
            }
            Content::Absent => Self::Absent,
            Content::Closed => Self::Lost(CLOSED),
            Content::Unreadable(Unreadable::NotRetained) => Self::Lost(NOT_RETAINED),
            content @ (Content::Forgotten | Content::Unreadable(_) | Content::Withheld) => {
                let loss = state_of(content, false).err().and_then(loss_of);
                loss.map_or(Self::Unknown, Self::Lost)
            }
        }
    }

    pub(super) fn view(&self) -> View {
        match self {
            Self::Absent => View::Absent,
            Self::Value { json, hidden, .. } => View::Value {
                json: json.clone(),
                hidden: hidden.keys().cloned().collect(),
            },
            Self::Unknown | Self::Lost(_) => View::Unknown,
        }
    }

    fn hides_for(&self, reason: Hidden) -> bool {
        matches!(self, Self::Value { hidden, .. } if hidden.values().any(|why| *why == reason))
    }
}

/// Describes a value that is hidden for `reason`, unless the reader has never had a right to it.
pub(super) fn loss_of(reason: Hidden) -> Option<&'static str> {
    match reason {
        Hidden::NotParty => None,
        Hidden::NoKey => Some("a value that this key has not been granted"),
        Hidden::Forgotten => Some("a value that was erased"),
        Hidden::Withheld => Some("an erasable value that was not fetched"),
        Hidden::Unavailable => Some("a private value that is closed or has not arrived"),
        Hidden::Unreadable => Some("a value that does not decrypt"),
    }
}

/// Returns whether the result of `rule` depends on the version before a write.
pub(super) fn needs_old(rule: &PrivateRule) -> bool {
    // A rule can mention `old` without using a field of it, as in `old == null`.
    let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
    let mut words = rule.expression.split(is_separator);
    rule.is_about_changes()
        || rule.is_written
            && (words.any(|word| word == "old") || rule.expression.contains("written(key)"))
}

impl Write<'_> {
    pub(super) fn to_private(&self) -> PrivateWrite {
        let mut write = PrivateWrite::default();
        write.key = self.key.clone();
        write.old = self.old.view();
        write.new = self.new.view();
        self.old.add_time_to(self.key, &mut write);
        write.signers = self.signers.to_vec();
        write.now = i64::try_from(self.time_us / 1_000_000).unwrap_or(i64::MAX);
        write.height = i64::try_from(self.height).unwrap_or(i64::MAX);
        write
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
            Seen::Absent | Seen::Unknown => return seen.view(),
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
    /// Returns the first private rule of `space` that `write` breaks, or else the first one that
    /// cannot be checked.
    pub(super) async fn check_rules(
        &self,
        space: &Space,
        write: &Write<'_>,
    ) -> Result<Option<Finding>, Error> {
        let mut others = Others::new();
        let finding = self.evaluate(space, write, &mut others).await?;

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

            let milder = self.evaluate(space, write, &mut assumed).await?;
            if !matches!(milder, Some(Finding::Broken(_))) {
                return Ok(milder);
            }
        }
        Ok(finding)
    }

    async fn evaluate(
        &self,
        space: &Space,
        write: &Write<'_>,
        others: &mut Others,
    ) -> Result<Option<Finding>, Error> {
        let mut seen = write.to_private();
        let mut unchecked = None;
        for rule in &space.private_rules {
            if matches!(write.state, State::Replaced) && !needs_old(rule) {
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
            let is_lacking = match write.book.private_total(key) {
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

    /// Returns the values of `key` before and after the write.
    async fn other(&self, key: &Bytes, write: &Write<'_>) -> Result<Other, Error> {
        if let State::Pending(pending) = write.state {
            return self.pending_other(key, pending).await;
        }
        let earlier_us = Some(write.time_us.saturating_sub(1));
        let time_us = Some(write.time_us);

        if let Some(total) = write.book.private_total(key) {
            let unchanged = BTreeMap::new();
            return Ok(Other {
                before: self
                    .group_of(&total, earlier_us)
                    .await?
                    .add_up(&total, &unchanged),
                after: self
                    .group_of(&total, time_us)
                    .await?
                    .add_up(&total, &unchanged),
                guard: None,
            });
        }

        let after = self.read_other(key, time_us).await?;
        let before = if after.time_us == time_us {
            Seen::of(&self.read_other(key, earlier_us).await?)
        } else {
            Seen::of(&after)
        };
        Ok(Other {
            before,
            after: Seen::of(&after),
            guard: None,
        })
    }

    /// Returns the present value of `key`, and the one that the `pending` transaction leaves.
    pub(super) async fn pending_other(
        &self,
        key: &Bytes,
        pending: &Pending<'_>,
    ) -> Result<Other, Error> {
        if let Some(total) = pending.book.private_total(key) {
            let group = self.group_of(&total, None).await?;
            group.require_room(&total, &pending.changes)?;
            return Ok(Other {
                before: group.add_up(&total, &BTreeMap::new()),
                after: group.add_up(&total, &pending.changes),
                guard: Some((total.counter_key, group.counter_version)),
            });
        }

        // Only a formula reads a public total here, and it does not need the later value.
        if is_total_key(key) {
            let (value, version) = self.kept_total(key).await?;
            return Ok(Other {
                before: Seen::plain(&value),
                after: Seen::Unknown,
                guard: Some((key.clone(), version)),
            });
        }

        let entry = self.read_other(key, None).await?;
        let before = Seen::of(&entry);
        let space = pending.book.space_of(key);
        let can_change = space.is_some_and(|space| space.settings.mode != Mode::Once);
        let guard = match entry.version {
            Some(version) if can_change && !pending.changes.contains_key(key) => {
                Some((key.clone(), version))
            }
            Some(_) | None => None,
        };
        Ok(Other {
            after: pending.changes.get(key).unwrap_or(&before).clone(),
            before,
            guard,
        })
    }

    async fn read_other(&self, key: &Bytes, time_us: Option<u64>) -> Result<Entry, Error> {
        // Even a reader that withholds erasable values needs them here, and it passes none on.
        let entries = Entries {
            at: time_us.map(Moment::Time),
            depth: Depth::Opened,
            fetching: Fetching::All,
            ..self.ledger.clone()
        };
        read_boxed(&entries, key.clone()).await
    }
}
