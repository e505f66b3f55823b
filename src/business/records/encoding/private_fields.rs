//! The keys and references with which a record's private fields are stored, as
//! `docs/reference/private-fields.md` specifies.
//!
//! The private fields of one group form a *part*, which is an entry of its own in a confidential
//! *field space*. The public record refers to it. Certified results depend on how these keys are
//! parsed, so that must not change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use consortium_blocks::is_signer_name;
use consortium_confidential::PRIVATE;
use consortium_rules::RuleSet;

use super::fields::{fields_of, string_in};
use super::rows::first_segment;
use super::space::{Mode, Rules, Who};

/// The field of a public record that has the references to its parts.
pub const PARTS_FIELD: &str = "_private";
/// The most companies that can read one private field.
pub const FIELD_PARTIES_MAX: usize = 4;
/// The most keys of one company that can read private fields. The parties and the writer together
/// then stay within the 32 readers of a space.
pub const COMPANY_READERS_MAX: usize = 6;

const FIELDS: &str = "_fields/";
const ID_DIGITS: usize = 32;

/// The message of the rule that lists a space's public fields, and the text around that list.
const PUBLIC_MESSAGE: &str = "private and unknown fields must not be sent as plain text";
const PUBLIC_START: &str = "new == null || new.all(f, f in ";
const PUBLIC_END: &str = ")";

/// Splits a key under `_private/MEMBER/_fields/` into that member and the rest.
pub(crate) fn under_fields(key: &[u8]) -> Option<(&str, &[u8])> {
    let rest = key.strip_prefix(PRIVATE.as_bytes())?;
    let member = first_segment(rest)?;
    let rest = rest[member.len() + 1..].strip_prefix(FIELDS.as_bytes())?;
    Some((member, rest))
}

/// Returns whether `key` lies under `_private/MEMBER/_fields/`, which users need not see.
pub fn is_for_fields(key: &[u8]) -> bool {
    under_fields(key).is_some()
}

/// Returns the start of the prefixes of all spaces that `company` has for private fields.
pub(crate) fn fields_prefix(company: &str) -> Bytes {
    format!("{PRIVATE}{company}/{FIELDS}").into()
}

/// Returns the prefix of the confidential space whose readers read for `company`.
pub fn company_readers_prefix(company: &str) -> Bytes {
    format!("{PRIVATE}{company}/{FIELDS}company/").into()
}

/// Returns the key of the record to which the part at `key` belongs.
pub fn record_of_part(key: &[u8]) -> Option<&[u8]> {
    let (_, rest) = FieldSpace::of(key)?;
    let (record, id) = rest.split_at_checked(rest.len().checked_sub(ID_DIGITS)?)?;
    if !is_id(id) {
        return None;
    }
    record.strip_suffix(b"/")
}

/// Returns the keys by which the right to change `keys` is judged. A part counts as its record, and
/// whoever may write a record may also prepare a field space for it.
pub(crate) fn keys_for_rights(mut keys: Vec<Bytes>) -> Vec<Bytes> {
    keys.retain(|key| FieldSpace::of(key).is_none_or(|(_, rest)| !rest.is_empty()));
    for key in &mut keys {
        if let Some(record) = record_of_part(key) {
            *key = key.slice_ref(record);
        }
    }
    keys
}

fn is_id(text: &[u8]) -> bool {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.len() == ID_DIGITS && text.iter().all(is_digit)
}

/// The confidential space in which one company writes the parts for one set of parties.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct FieldSpace {
    /// The company that owns the space and writes to it.
    pub writer: String,
    /// Whether its parts can be erased.
    pub is_erasable: bool,
    /// The companies for which the parts are written. The writer can read them in any case.
    pub parties: BTreeSet<String>,
}

impl FieldSpace {
    /// Describes a field space, or returns `None` if a name or the number of parties is invalid.
    pub fn new(writer: &str, is_erasable: bool, parties: BTreeSet<String>) -> Option<Self> {
        let is_valid = is_signer_name(writer)
            && (1..=FIELD_PARTIES_MAX).contains(&parties.len())
            && parties.iter().all(|party| is_signer_name(party));
        is_valid.then(|| Self {
            writer: writer.to_owned(),
            is_erasable,
            parties,
        })
    }

    /// Returns the field space whose prefix `key` begins with, and the rest of the key.
    pub fn of(key: &[u8]) -> Option<(Self, &[u8])> {
        let (writer, rest) = under_fields(key)?;
        let (is_erasable, rest) = match rest.strip_prefix(b"erasable/") {
            Some(rest) => (true, rest),
            None => (false, rest.strip_prefix(b"lasting/")?),
        };

        let parties = first_segment(rest)?;
        let space = Self::parse(writer, is_erasable, parties)?;
        Some((space, &rest[parties.len() + 1..]))
    }

    /// Accepts only one spelling of the parties, so that they have only one space.
    fn parse(writer: &str, is_erasable: bool, parties: &str) -> Option<Self> {
        if !parties.split(',').is_sorted_by(|one, next| one < next) {
            return None;
        }
        let parties = parties.split(',').map(str::to_owned).collect();
        Self::new(writer, is_erasable, parties)
    }

    /// Returns the prefix of the space.
    pub fn prefix(&self) -> Bytes {
        let writer = &self.writer;
        let kind = if self.is_erasable {
            "erasable"
        } else {
            "lasting"
        };
        format!(
            "{PRIVATE}{writer}/{FIELDS}{kind}/{}/",
            self.joined_parties()
        )
        .into()
    }

    /// Returns the companies that can read the parts, which are the parties and the writer.
    pub fn companies(&self) -> BTreeSet<&str> {
        let all = self.parties.iter().chain([&self.writer]);
        all.map(String::as_str).collect()
    }

    /// Returns the only settings that the space can have.
    pub fn settings(&self) -> Rules {
        Rules {
            writers: [Who::Member(self.writer.clone())].into(),
            mode: Mode::Once,
            is_forgettable: self.is_erasable,
            ..Rules::default()
        }
    }

    fn joined_parties(&self) -> String {
        Vec::from_iter(self.parties.iter().map(String::as_str)).join(",")
    }
}

/// A public record's reference to one group of private fields. It is displayed as it is
/// stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartReference {
    /// The space of the part.
    pub space: FieldSpace,
    /// The 32 hex digits that tell the part from the record's other parts.
    pub id: String,
}

impl PartReference {
    /// Refers to a new part in `space`.
    pub fn new(space: FieldSpace, id: [u8; ID_DIGITS / 2]) -> Self {
        let id = hex::encode(id);
        Self { space, id }
    }

    /// Reads the reference that a record has for `group`.
    pub fn parse(group: &str, text: &str) -> Option<Self> {
        let (writer, rest) = text.split_once('/')?;
        let (parties, id) = rest.split_once('/')?;
        let space = FieldSpace::parse(writer, group.ends_with(",erasable"), parties)?;
        is_id(id.as_bytes()).then(|| Self {
            space,
            id: id.to_owned(),
        })
    }

    /// Returns the key of the part, if the reference is in the record at `record_key`.
    pub fn key(&self, record_key: &[u8]) -> Bytes {
        let pieces = [&self.space.prefix(), record_key, b"/", self.id.as_bytes()];
        pieces.concat().into()
    }
}

impl fmt::Display for PartReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parties = self.space.joined_parties();
        write!(f, "{}/{parties}/{}", self.space.writer, self.id)
    }
}

/// Returns the valid references of a public record by their groups, or `None` if `value` is not a
/// JSON object with the field [`PARTS_FIELD`].
pub fn references_in(value: &[u8]) -> Option<BTreeMap<String, PartReference>> {
    let fields = fields_of(value)?;
    let parts = fields.iter().find(|field| field.name == PARTS_FIELD)?;

    let mut references = BTreeMap::new();
    for group in fields_of(parts.value.as_bytes())? {
        let text = string_in(group.value).unwrap_or_default();
        if let Some(reference) = PartReference::parse(&group.name, &text) {
            references.insert(group.name.into_owned(), reference);
        }
    }
    Some(references)
}

/// The fields that may be sent as plain text to a space with private fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicFields(Vec<String>);

impl PublicFields {
    /// Lists `names` and [`PARTS_FIELD`].
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().chain([PARTS_FIELD.into()]).collect())
    }

    /// Reads the list from the rules of a space. Without it, nothing may be sent.
    pub fn of(rules: &RuleSet) -> Option<Self> {
        let mut rules = rules.rules().iter();
        let rule = rules.find(|rule| rule.message() == PUBLIC_MESSAGE)?;
        let list = rule.expression().strip_prefix(PUBLIC_START)?;
        let names = serde_json::from_str(list.strip_suffix(PUBLIC_END)?);
        names.ok().map(Self)
    }

    /// Returns the message and the expression of the rule that [`PublicFields::of`] reads. The
    /// names must need no escapes.
    pub fn to_rule(&self) -> (&'static str, String) {
        let quoted = self.0.iter().map(|name| format!("\"{name}\""));
        let list = Vec::from_iter(quoted).join(", ");
        (
            PUBLIC_MESSAGE,
            format!("{PUBLIC_START}[{list}]{PUBLIC_END}"),
        )
    }

    /// Returns whether the field called `name` is public.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|listed| listed == name)
    }

    /// Returns whether `json` is an object that has only these fields, and nothing but references
    /// in [`PARTS_FIELD`].
    pub fn admits(&self, json: &[u8]) -> bool {
        let Some(fields) = fields_of(json) else {
            return false;
        };
        fields.iter().all(|field| {
            self.has(&field.name) && (field.name != PARTS_FIELD || has_only_references(field.value))
        })
    }
}

pub(super) fn has_only_references(parts: &str) -> bool {
    fields_of(parts.as_bytes()).is_some_and(|groups| {
        groups.iter().all(|group| {
            let text = string_in(group.value).unwrap_or_default();
            PartReference::parse(&group.name, &text).is_some()
        })
    })
}

/// Returns the top-level fields of a JSON object, each with its value exactly as it is written.
/// Returns `None` unless rules could read the object.
pub fn raw_fields(object: &[u8]) -> Option<Vec<(String, String)>> {
    let fields = fields_of(object)?.into_iter();
    let raw = fields.map(|field| (field.name.into_owned(), field.value.to_owned()));
    Some(raw.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "000102030405060708090a0b0c0d0e0f";

    #[test]
    fn a_part_key_names_its_space_and_its_record() {
        let text = format!("alice/alice,bob/{ID}");
        let reference = PartReference::parse("buyer,seller,erasable", &text).unwrap();
        assert_eq!(reference.to_string(), text);

        let key = reference.key(b"invoices/2027/1");
        let expected = format!("_private/alice/_fields/erasable/alice,bob/invoices/2027/1/{ID}");
        assert_eq!(key, expected);
        assert_eq!(FieldSpace::of(&key).unwrap().0, reference.space);
        assert_eq!(record_of_part(&key), Some(&b"invoices/2027/1"[..]));
    }

    #[test]
    fn parties_have_one_spelling() {
        for parties in ["bob,alice", "bob,bob", "", "alice,", "a,b,c,d,e", "a#1"] {
            let text = format!("alice/{parties}/{ID}");
            assert_eq!(PartReference::parse("buyer", &text), None, "{parties}");
        }
        assert_eq!(PartReference::parse("buyer", "alice/bob/1/2"), None);
    }

    #[test]
    fn only_objects_with_public_fields_are_admitted() {
        let (message, expression) = PublicFields::new(["status".to_owned()]).to_rule();
        let mut rules = RuleSet::default();
        rules.add(message, &expression).unwrap();
        let public = PublicFields::of(&rules).unwrap();

        let stored = format!(r#"{{"status":"due","_private":{{"buyer":"alice/bob/{ID}"}}}}"#);
        assert!(public.admits(stored.as_bytes()));
        for slip in [
            r#"{"status":"due","total":7}"#,
            r#"{"\u0074otal":7}"#,
            r#"{"status":"due","_private":{"total":7}}"#,
            r#"{"status":"due"} 7"#,
            "due,7",
        ] {
            assert!(!public.admits(slip.as_bytes()), "{slip}");
        }
    }
}
