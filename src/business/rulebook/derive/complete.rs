//! Fills in the derived fields of one record, without any I/O.
//!
//! A computed field keeps its value until a field of its own record that it uses changes. A default
//! applies only if the record has no value yet, so writing a record again never resets it.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use consortium_records::raw_fields;
use consortium_rules::unstable::Scalar;
use consortium_rules::{Example, Revision, RuleSet};

use super::Formula;
use crate::field::{Derivation, Field, Kind};
use crate::figures::padded;
use crate::private::{Missing, PrivateWrite, View};
use crate::space::{Mismatch, Space};

/// A record with its derived fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Completed {
    /// Its whole key.
    pub key: Bytes,
    /// The JSON object, without the fields that the writer can neither see nor change.
    pub json: Bytes,
}

/// The reason why [`Space::complete`] has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Incomplete {
    /// A formula reads this key. Add it to [`PrivateWrite::others`], and try again.
    Needs(Bytes),
    /// The writer has stated another value than the computed one.
    Wrong {
        /// The field.
        field: String,
        /// The right value as JSON. It is private if the field is.
        expected: String,
    },
    /// The record does not fit its space, or a field cannot be computed.
    Invalid(Mismatch),
}

/// The names and the JSON of a record's fields.
#[derive(Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    /// Returns no fields unless `json` is an object.
    pub(crate) fn parse(json: &[u8]) -> Self {
        Self(raw_fields(json).unwrap_or_default())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| *value != "null")
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(own, _)| own != name);
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.0.push((name.into(), value.into()));
    }

    /// Returns a string without its quotes, or a whole number as its digits.
    fn in_key(&self, name: &str) -> Option<String> {
        let value = self.filled(name)?;
        Some(serde_json::from_str(value).unwrap_or_else(|_| value.to_owned()))
    }

    pub(crate) fn to_json(&self) -> Bytes {
        let fields = self.0.iter().map(|(name, value)| {
            let name = serde_json::Value::from(name.as_str());
            format!("{name}:{value}")
        });
        format!("{{{}}}", Vec::from_iter(fields).join(",")).into()
    }
}

impl Space {
    /// Fills in the derived fields that `write.new` lacks, and checks the computed ones that it
    /// has. If the key is only the space's prefix, the record gets its key from the template.
    ///
    /// # Errors
    ///
    /// Returns what is needed or wrong.
    pub fn complete(&self, write: &PrivateWrite) -> Result<Completed, Incomplete> {
        self.complete_without(write, None)
    }

    /// Like [`Space::complete`] for a new record, but leaves its [`Space::open_field`] to the
    /// members. That field is `null`, and the key ends with its name in braces.
    ///
    /// # Errors
    ///
    /// Returns what is needed or wrong.
    pub fn complete_open(&self, write: &PrivateWrite) -> Result<Completed, Incomplete> {
        self.complete_without(write, self.open_field())
    }

    /// Returns the field with `default = "next"`, if the members can fill it in. They cannot if the
    /// writer needs the number, for a formula or because encrypted parts are bound to their key.
    pub fn open_field(&self) -> Option<&str> {
        let mut fields = self.fields.iter();
        let field = fields.find(|field| field.derivation == Some(Derivation::Next))?;
        let name = field.name.as_str();

        let mut formulas = self.formulas.iter();
        let is_input = formulas.any(|formula| formula.own_inputs().contains(&name));
        let is_public = !self.has_private_fields() && self.private_rules.is_empty();
        (is_public && !is_input).then_some(name)
    }

    fn complete_without(
        &self,
        write: &PrivateWrite,
        open_field: Option<&str>,
    ) -> Result<Completed, Incomplete> {
        let (stated, _) = open(&write.new);
        let View::Value { json, .. } = &write.new else {
            return Err(invalid(None, "the value must be a JSON object".into()));
        };

        // A wrong input is named before any formula fails on it.
        let (old, hidden) = open(&write.old);
        let is_lacking = |field: &Field| field.derivation.is_some() || hidden.contains(&field.name);
        self.check_partly(&write.key, json, &is_lacking)
            .map_err(Incomplete::Invalid)?;

        let mut record = Record {
            space: self,
            write: write.clone(),
            new: stated,
            old,
            hidden,
        };
        for formula in &self.formulas {
            if open_field == Some(formula.field.as_str()) {
                record.new.set(&formula.field, "null");
            } else {
                record.derive(formula)?;
            }
        }

        let position = |name: &str| self.fields.iter().position(|field| field.name == name);
        record.new.0.sort_by_key(|(name, _)| position(name));
        let key = match &self.key {
            Some(template) if write.key == self.prefix => {
                let key = template.build(|name| {
                    let open = (open_field == Some(name)).then(|| format!("{{{name}}}"));
                    open.or_else(|| record.new.in_key(name))
                });
                key.ok_or_else(|| invalid(None, format!("the key must be {template}")))?
            }
            Some(_) | None => write.key.clone(),
        };

        let json = record.new.to_json();
        let is_unknown = |field: &Field| {
            record.hidden.contains(&field.name) || open_field == Some(field.name.as_str())
        };
        self.check_partly(&key, &json, &is_unknown)
            .map_err(Incomplete::Invalid)?;
        Ok(Completed { key, json })
    }
}

fn open(view: &View) -> (Fields, BTreeSet<String>) {
    match view {
        View::Value { json, hidden } => (Fields::parse(json), hidden.clone()),
        View::Absent | View::Unknown => Default::default(),
    }
}

fn invalid(field: Option<&Field>, message: String) -> Incomplete {
    Incomplete::Invalid(Mismatch::new(
        field.map(|field| field.name.clone()),
        message,
    ))
}

/// A record that is being completed.
struct Record<'a> {
    space: &'a Space,
    write: PrivateWrite,
    new: Fields,
    old: Fields,
    /// The fields of the old record that the writer cannot see.
    hidden: BTreeSet<String>,
}

impl Record<'_> {
    fn derive(&mut self, formula: &Formula) -> Result<(), Incomplete> {
        let name = &formula.field;
        let field = self.space.field(name).expect("a formula must have a field");
        let value = if field.is_computed() {
            self.computed(field, formula)?
        } else {
            self.default(field, formula)?
        };
        let Some(value) = value else {
            return Ok(());
        };

        match self.new.filled(name) {
            Some(stated) if !is_same(Some(stated), Some(&value)) => Err(Incomplete::Wrong {
                field: name.clone(),
                expected: value,
            }),
            Some(_) => Ok(()),
            None => {
                self.new.set(name, &value);
                Ok(())
            }
        }
    }

    /// Returns the value that `field` must have, or `None` if the writer cannot know it.
    fn computed(&mut self, field: &Field, formula: &Formula) -> Result<Option<String>, Incomplete> {
        let name = &field.name;
        let stays = |input: &&str| {
            let is_required = self.space.field(input).is_some_and(|own| !own.is_optional);
            let is_added =
                is_required && !self.hidden.contains(*input) && self.old.get(input).is_none();
            is_added || self.is_unseen(input) || is_same(self.new.get(input), self.old.get(input))
        };
        let is_kept = self.write.old != View::Absent && formula.own_inputs().iter().all(stays);

        if is_kept && self.hidden.contains(name) {
            return Ok(None);
        }
        if is_kept && let Some(old) = self.old.get(name) {
            return Ok(Some(old.into()));
        }
        self.evaluate(field, formula)
    }

    /// Returns the value that `field` gets, or `None` if it needs none.
    fn default(&mut self, field: &Field, formula: &Formula) -> Result<Option<String>, Incomplete> {
        let name = &field.name;
        let is_cleared = field.is_optional && self.new.get(name).is_some();
        if self.new.filled(name).is_some() || is_cleared || self.hidden.contains(name) {
            return Ok(None);
        }
        if let Some(old) = self.old.get(name) {
            return Ok(Some(old.into()));
        }

        let key = String::from_utf8_lossy(&self.write.key[self.space.prefix.len()..]);
        match &field.derivation {
            Some(Derivation::Constant(json)) => Ok(Some(json.clone())),
            // A writer that has chosen the key has also chosen the number.
            Some(Derivation::Next) if !key.is_empty() => {
                let start = key.trim_end_matches(|last: char| last.is_ascii_digit());
                let Ok(number) = key[start.len()..].parse::<u64>() else {
                    let prefix = String::from_utf8_lossy(&self.space.prefix);
                    let message = format!("to get the next {name}, give only {prefix} as the key");
                    return Err(invalid(Some(field), message));
                };
                Ok(Some(number.to_string()))
            }
            _ => self.evaluate(field, formula),
        }
    }

    fn is_unseen(&self, name: &str) -> bool {
        self.hidden.contains(name) && self.new.get(name).is_none()
    }

    fn evaluate(&mut self, field: &Field, formula: &Formula) -> Result<Option<String>, Incomplete> {
        let name = &field.name;
        let unseen = self.hidden.iter().filter(|name| self.is_unseen(name));
        self.write.new = View::Value {
            json: self.new.to_json(),
            hidden: unseen.cloned().collect(),
        };

        let expression = formula
            .value
            .as_ref()
            .expect("only a constant has no expression");
        let reason = match expression.value(&self.write) {
            Ok(Ok(value)) => return Ok(Some(to_json(value, &field.kind))),
            Ok(Err(reason)) => reason,
            Err(Missing::Key(key)) => return Err(Incomplete::Needs(key)),
            // Those who can read the inputs will check the value that the writer has stated.
            Err(Missing::Field) if self.new.filled(name).is_some() => return Ok(None),
            Err(Missing::Field) => {
                let message = format!(
                    "{name} is computed from a value that this key may not read, or that is \
                     erased or in a closed book which no member serves"
                );
                return Err(invalid(Some(field), message));
            }
        };

        // References are public, so their keys can be named.
        let mut others = self.write.others.iter();
        let message = match others.find(|(_, (_, after))| *after == View::Absent) {
            Some((key, _)) => {
                let key = String::from_utf8_lossy(key);
                format!("{name} is computed from the record {key:?}, which does not exist")
            }
            // The reason can quote the index of a failed lookup.
            None if self.space.has_private_fields() => {
                format!("{name} cannot be computed: check that its inputs have values in range")
            }
            None => format!("{name} cannot be computed: {reason}"),
        };
        Err(invalid(Some(field), message))
    }
}

/// Returns whether rules find two values equal, such as `5` and `5.00`. An absent one is `null`.
pub(crate) fn is_same(one: Option<&str>, other: Option<&str>) -> bool {
    static EQUALITY: LazyLock<RuleSet> = LazyLock::new(|| {
        let mut set = RuleSet::new(Revision::Second);
        set.add("equal", "old == new").expect("the rule is valid");
        set
    });

    if one == other {
        return true;
    }
    let in_list = |value: Option<&str>| Some(format!("[{}]", value.unwrap_or("null")));
    let mut example = Example::default();
    example.old = in_list(one);
    example.new = in_list(other);
    EQUALITY.try_example(&example).results[0].is_ok()
}

/// Writes an amount with all its decimal places, as people expect of money.
fn to_json(value: Scalar, kind: &Kind) -> String {
    match (value, kind) {
        (Scalar::Number(number), Kind::Decimal { places }) => padded(number, places.unwrap_or(0)),
        (Scalar::Number(number), _) => number,
        (Scalar::Text(text), _) => serde_json::Value::from(text).to_string(),
        (Scalar::Bool(value), _) => value.to_string(),
        (Scalar::Null, _) => "null".into(),
    }
}
