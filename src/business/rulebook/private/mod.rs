//! Private fields, which only the companies that a record names can read.
//!
//! `compile` generates the rules with which the ledger ties the encrypted fields to their record.
//! `evaluate` checks the rules that need those fields, for the clients that can read them.

pub(crate) mod compile;
mod evaluate;
mod needs;

use std::collections::BTreeSet;

use consortium_records::raw_fields;
use consortium_records::unstable::is_total_key;
use consortium_rules::{FieldUses, Record, Revision, RuleSet, names_signer};

pub(crate) use self::evaluate::{Missing, is_key};
pub use self::evaluate::{PrivateWrite, Verdict, View};
pub(crate) use self::needs::Needs;
use crate::space::Space;

/// The private fields of a space that have the same readers. They are encrypted together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Group {
    /// The name under which a record refers to the group's part, such as `buyer,seller`.
    pub name: String,
    /// The names of the private fields, in the order of the file.
    pub fields: Vec<String>,
    /// The public fields that name a company which can read them.
    pub reader_fields: Vec<String>,
    /// The companies that can read them in every record.
    pub companies: Vec<String>,
    /// Whether a party can erase the values.
    pub is_erasable: bool,
}

impl Group {
    /// Returns the companies that can read the group in `record`, which is a JSON object.
    pub fn parties(&self, record: &[u8]) -> BTreeSet<String> {
        let mut parties = BTreeSet::from_iter(self.companies.iter().cloned());
        for (name, value) in raw_fields(record).unwrap_or_default() {
            if self.reader_fields.contains(&name) {
                parties.extend(serde_json::from_str::<String>(&value).ok());
            }
        }
        parties
    }

    /// Returns whether `signers` may create the whole record `new`.
    pub(crate) fn may_begin(&self, new: &str, signers: &[String]) -> bool {
        let mut fields = raw_fields(new.as_bytes()).unwrap_or_default().into_iter();
        let has_value = fields.any(|(name, value)| self.fields.contains(&name) && value != "null");
        !has_value || self.may_change(new, None, signers)
    }

    /// Returns whether the ledger lets `signers` make this change of a whole record.
    pub(crate) fn may_change(&self, old: &str, new: Option<&str>, signers: &[String]) -> bool {
        let concerned = |record: &str| {
            let mut fields = raw_fields(record.as_bytes()).unwrap_or_default();
            fields.retain(|(name, _)| {
                self.fields.contains(name) || self.reader_fields.contains(name)
            });
            fields.sort();
            fields
        };
        let has_signed = |party: &String| signers.iter().any(|signer| names_signer(party, signer));

        new.is_some_and(|new| concerned(new) == concerned(old))
            || self.parties(old.as_bytes()).iter().any(has_signed)
    }
}

/// A rule that needs a private field. The ledger cannot enforce it, so each reader checks it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PrivateRule {
    /// The message for a write that does not meet it.
    pub message: String,
    /// The condition.
    pub expression: String,
    /// Whether the author wrote it, as opposed to its being generated from a field.
    pub is_written: bool,
    /// Whether it checks a computed field, or repeats a written rule about a total.
    pub is_derived: bool,
    /// The field that it is about, if there is exactly one.
    pub field: Option<String>,
    /// The set with only this rule.
    pub(crate) compiled: RuleSet,
    pub(crate) uses: FieldUses,
    pub(crate) needs: Needs,
}

impl PrivateRule {
    /// Compiles the formula of `field`, which is evaluated like a rule but has any value.
    pub(crate) fn of_formula(space: &Space, field: &str, expression: &str) -> Result<Self, String> {
        let mut compiled = RuleSet::large(Revision::Third);
        let added = compiled.add(field, expression);
        added.map_err(|error| error.message)?;

        Ok(Self {
            message: field.into(),
            expression: expression.into(),
            is_written: false,
            is_derived: true,
            field: Some(field.into()),
            uses: compiled.field_uses(&space.prefix).swap_remove(0),
            needs: Needs::of(&compiled),
            compiled,
        })
    }

    /// Returns whether the author has chosen its logic, as opposed to its being about a type.
    pub fn is_by_author(&self) -> bool {
        self.is_written || self.is_derived
    }

    /// Returns whether the rule may read a total.
    pub fn reads_total(&self) -> bool {
        let mut uses = self.uses.iter();
        uses.any(|(record, _)| matches!(record, Record::Other(prefix) if is_total_key(prefix)))
    }

    /// Returns the names of the fields that the rule may use in any record.
    pub fn used_fields(&self) -> impl Iterator<Item = &str> {
        // The empty name only records that the rule mentions `old`.
        let names = self.uses.iter().map(|(_, field)| field.as_str());
        names.filter(|name| !name.is_empty())
    }

    /// Returns the names of the fields that the rule may use in other records under `prefix`.
    pub fn fields_under(&self, prefix: &[u8]) -> impl Iterator<Item = &str> {
        let uses = self.uses.iter().filter(move |(record, _)| match record {
            Record::Other(own) => own.starts_with(prefix) || prefix.starts_with(own),
            Record::Old | Record::New | Record::Changed => false,
        });
        uses.map(|(_, field)| field.as_str())
    }

    /// Returns whether the result depends on the version before a write.
    pub fn is_about_changes(&self) -> bool {
        self.needs.old
            || self.uses.iter().any(|(record, _)| *record == Record::Old)
            || self.is_written && self.expression.contains("written(key)")
    }

    /// Returns whether a write can break the rule without changing any field that it uses, because
    /// it depends on the signers, the time, the old value or other keys.
    pub fn depends_on_context(&self) -> bool {
        self.is_by_author() && self.compiled.depends_on_context()
    }

    /// Returns whether the rule uses the field with this name in the record that is written.
    pub fn uses_field(&self, name: &str) -> bool {
        let mut uses = self.uses.iter();
        uses.any(|(record, field)| matches!(record, Record::Old | Record::New) && field == name)
    }

    /// Returns whether the rule uses the value that this field has before the write.
    pub fn uses_old_field(&self, name: &str) -> bool {
        self.uses.contains(&(Record::Old, name.to_owned()))
    }
}
