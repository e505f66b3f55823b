//! Checks the private rules of one write, as far as a reader can see its records.
//!
//! A reader may lack some fields, for example those of the version before a hand-over. A rule that
//! uses such a field is skipped, because it would otherwise accuse an honest writer.
//!
//! The same holds for signers, because a version records only their names, and none at all if one
//! of them has no name.
//!
//! Invariants:
//! - A [`Mismatch`] has only the rule's message, and never a value. Enforced by `decide`.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_rules::unstable::{Scalar, evaluate_first};
use consortium_rules::{Context, Reason, Record, Scratch, Steps, Stopped, Stored, names_signer};

use super::PrivateRule;
use super::needs::is_whole;
use crate::space::{Mismatch, Space};

/// A key's value, as far as a reader can see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum View {
    /// The key has no value.
    Absent,
    /// The whole record without the private fields that are `hidden` from the reader.
    Value {
        /// The JSON object.
        json: Bytes,
        /// The names of the fields that the reader cannot see.
        hidden: BTreeSet<String>,
    },
    /// The reader cannot tell, for example because the version is no longer retained.
    #[default]
    Unknown,
}

impl View {
    fn hides(&self, field: &str) -> bool {
        match self {
            Self::Absent => false,
            Self::Value { hidden, .. } => hidden.contains(field),
            Self::Unknown => true,
        }
    }

    fn stored(&self) -> Stored<'_> {
        match self {
            Self::Absent => Stored::Absent,
            Self::Value { json, .. } => Stored::Plain(json),
            Self::Unknown => Stored::Hidden,
        }
    }
}

/// One write of a record, as a reader sees it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PrivateWrite {
    /// The record's key.
    pub key: Bytes,
    /// The record before the write.
    pub old: View,
    /// The record after the write.
    pub new: View,
    /// The names of all who signed. It is empty if they are not known.
    pub signers: Vec<String>,
    /// The block's time in seconds since the Unix epoch.
    pub now: i64,
    /// The block's height.
    pub height: i64,
    /// Other keys that rules read, with their values before and after the transaction.
    pub others: BTreeMap<Bytes, (View, View)>,
    /// When the values from before the transaction were written, in seconds since the Unix epoch.
    pub written: BTreeMap<Bytes, i64>,
}

/// The result of [`Space::check_private`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// No rule that the reader can check is broken.
    Met,
    /// A rule reads this key. Add it to [`PrivateWrite::others`], and check again.
    Needs(Bytes),
    /// The first rule that is broken.
    Broken(Mismatch),
}

impl Space {
    /// Checks the rules that the ledger cannot enforce.
    pub fn check_private(&self, write: &PrivateWrite) -> Verdict {
        for rule in &self.private_rules {
            match rule.decide(write) {
                None | Some(Verdict::Met) => {}
                Some(verdict) => return verdict,
            }
        }
        Verdict::Met
    }
}

impl PrivateRule {
    /// Checks this rule. Returns `None` unless the result is certain to be the same for
    /// every reader who sees more than `write` has.
    pub fn decide(&self, write: &PrivateWrite) -> Option<Verdict> {
        let mut evaluation = Evaluation::new(self, write);
        if evaluation.lacks_own_field() || !self.needs.are_met_by(write) {
            return None;
        }

        let mut steps = Steps::for_operation(write.bytes());
        let scratch = &mut Scratch::default();
        let result = self.compiled.check(&mut evaluation, &mut steps, scratch);
        if evaluation.lacks_signer.get() {
            return None;
        }

        match (evaluation.missing, result.map_err(|broken| broken.reason)) {
            (Some(Missing::Key(key)), _) => Some(Verdict::Needs(key)),
            (Some(Missing::Field), _) => None,
            // The budget grows with the record, so a hidden field makes it smaller.
            (None, Err(Reason::OutOfSteps)) if !is_whole(&write.new) => None,
            (None, Ok(())) => Some(Verdict::Met),
            (None, Err(_)) => Some(Verdict::Broken(Mismatch {
                field: self.field.clone(),
                message: self.message.clone(),
            })),
        }
    }

    /// Returns the result of a formula, unless it needs something that `write` lacks.
    pub(crate) fn value(&self, write: &PrivateWrite) -> Result<Result<Scalar, Reason>, Missing> {
        let mut evaluation = Evaluation::new(self, write);
        if evaluation.lacks_own_field() {
            return Err(Missing::Field);
        }

        let mut steps = Steps::for_operation(write.bytes());
        let result = evaluate_first(&self.compiled, &mut evaluation, &mut steps);
        evaluation.missing.map_or(Ok(result), Err)
    }
}

impl PrivateWrite {
    fn bytes(&self) -> usize {
        match &self.new {
            View::Value { json, .. } => self.key.len() + json.len(),
            View::Absent | View::Unknown => self.key.len(),
        }
    }
}

/// Returns whether the ledger takes the argument of `signed` for a key instead of a name.
pub(crate) fn is_key(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Why an evaluation was stopped.
pub(crate) enum Missing {
    Key(Bytes),
    Field,
}

struct Evaluation<'a> {
    write: &'a PrivateWrite,
    rule: &'a PrivateRule,
    missing: Option<Missing>,
    /// Whether the rule has asked about a signer that the recorded names cannot tell.
    lacks_signer: Cell<bool>,
}

impl<'a> Evaluation<'a> {
    fn new(rule: &'a PrivateRule, write: &'a PrivateWrite) -> Self {
        Self {
            write,
            rule,
            missing: None,
            lacks_signer: Cell::new(false),
        }
    }

    fn lacks_own_field(&self) -> bool {
        self.rule.uses.iter().any(|(record, field)| match record {
            Record::Old => self.write.old.hides(field),
            Record::New => self.write.new.hides(field),
            Record::Changed | Record::Other(_) => false,
        })
    }

    /// Returns the value of `key` before the transaction, or after it if `is_after`.
    fn other(&mut self, key: &[u8], is_after: bool) -> Result<Stored<'a>, Stopped> {
        let write = self.write;
        let (before, after) = match write.others.get(key) {
            _ if key == write.key => (&write.old, &write.new),
            Some((before, after)) => (before, after),
            None => {
                self.missing = Some(Missing::Key(Bytes::copy_from_slice(key)));
                return Err(Stopped);
            }
        };

        let view = if is_after { after } else { before };
        let lacks = |(record, field): &(Record, String)| {
            matches!(record, Record::Other(prefix) if key.starts_with(prefix)) && view.hides(field)
        };
        if *view == View::Unknown || self.rule.uses.iter().any(lacks) {
            self.missing = Some(Missing::Field);
            return Err(Stopped);
        }
        Ok(view.stored())
    }
}

impl Context for Evaluation<'_> {
    fn key(&self) -> &[u8] {
        &self.write.key
    }

    fn old_value(&self) -> Stored<'_> {
        self.write.old.stored()
    }

    fn new_value(&self) -> Stored<'_> {
        self.write.new.stored()
    }

    fn now(&self) -> i64 {
        self.write.now
    }

    fn height(&self) -> i64 {
        self.write.height
    }

    fn signed(&self, name: &str) -> bool {
        if self.write.signers.is_empty() || is_key(name) {
            self.lacks_signer.set(true);
        }

        let mut signers = self.write.signers.iter();
        signers.any(|signer| names_signer(name, signer))
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        self.other(key, false)
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        self.other(key, true)
    }

    fn written(&mut self, key: &[u8]) -> Result<Option<i64>, Stopped> {
        if self.other(key, false)? == Stored::Absent {
            return Ok(None);
        }

        let Some(time) = self.write.written.get(key) else {
            self.missing = Some(Missing::Field);
            return Err(Stopped);
        };
        Ok(Some(*time))
    }

    fn signers(&self) -> Vec<String> {
        if self.write.signers.is_empty() {
            self.lacks_signer.set(true);
        }
        self.write.signers.clone()
    }
}
