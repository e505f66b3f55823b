//! A version of a record, parsed once so that lists can filter and sort it quickly.

use bytes::Bytes;
use consortium_client::entries::{Breach, Content, Entry, Hidden, HiddenField, Unreadable};
use consortium_client::unstable::has_erasable_value;
use consortium_rulebook::Space;
use consortium_sheets::Json;

use crate::api::{Lack, RecordState};

/// The memory that a row and each of its values take, besides their text.
const ROW_BYTES: usize = 384;
const VALUE_BYTES: usize = 96;
/// The longest value in an outline, which is enough for a company's name or a reference.
const OUTLINE_VALUE_BYTES_MAX: usize = 128;

#[derive(Clone)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    pub(crate) body: Body,
    pub(crate) height: Option<u64>,
    pub(crate) time_us: Option<u64>,
    /// When the whole record was erased, if the desk was following the ledger then.
    pub(super) erased_at_us: Option<u64>,
    /// Whether the desk has followed an erasure of private fields since this version was written.
    pub(crate) follows_erasure: bool,
    pub(crate) signers: Vec<String>,
    pub(crate) people: Vec<Option<String>>,
    pub(crate) hidden_fields: Vec<HiddenField>,
    pub(crate) breach: Option<String>,
    /// Whether a rule could not be checked, for example because no member has served a book.
    pub(crate) is_unchecked: bool,
    /// Whether the record is unreadable because no member has its erasable value.
    pub(super) is_unavailable: bool,
    pub(super) has_erasable_value: bool,
}

#[derive(Clone)]
pub(crate) enum Body {
    Fields(Json),
    /// The value of a space without fields, or one that is not a JSON object.
    Text(Bytes),
    /// The record is in breach, so it has no value. This object has its short, ordinary fields,
    /// which serve only to rule it out of the lists and sums that concern other records.
    Outline(Json),
    /// There is no value.
    Lacking(RecordState),
}

pub(crate) const ABSENT: RecordState = RecordState::Absent;
const CLOSED: RecordState = RecordState::Closed;
const FORGOTTEN: RecordState = RecordState::Forgotten;

impl Row {
    pub(crate) fn of(entry: Entry, space: &Space) -> Self {
        let has_erasable_value = has_erasable_value(&entry);
        let dispute = dispute_of(&entry, space);
        let body = match &entry.content {
            _ if let Some(dispute) = &dispute => Body::outline(dispute, space),
            Content::Value(value) => Body::of(value, space),
            Content::Absent => Body::Lacking(ABSENT),
            Content::Forgotten => Body::Lacking(FORGOTTEN),
            Content::Closed => Body::Lacking(CLOSED),
            Content::Withheld => Body::Lacking(RecordState::Withheld),
            Content::Unreadable(_) | _ => Body::Lacking(RecordState::Unreadable),
        };

        Self {
            // The entry's bytes would keep its whole page in memory.
            key: Bytes::copy_from_slice(&entry.key),
            body,
            height: entry.height.map(|height| height.0),
            time_us: entry.time_us,
            erased_at_us: None,
            follows_erasure: false,
            signers: entry.signers,
            people: entry.people,
            hidden_fields: entry.hidden_fields,
            is_unchecked: dispute.as_ref().is_some_and(|breach| breach.is_unchecked),
            breach: dispute.map(|breach| breach.message),
            is_unavailable: entry.content == Content::Unreadable(Unreadable::Unavailable),
            has_erasable_value,
        }
    }

    #[cfg(test)]
    pub(crate) fn with_fields(key: impl Into<Bytes>, fields: &str) -> Self {
        let fields = Json::parse(fields.as_bytes()).expect("the fields should be JSON");
        Self::new(key.into(), Body::Fields(fields))
    }

    #[cfg(test)]
    pub(crate) fn in_breach(key: &'static str, outline: &str) -> Self {
        let outline = Json::parse(outline.as_bytes()).expect("an outline should be JSON");
        Self {
            breach: Some("the sum is too high".into()),
            ..Self::new(key.into(), Body::Outline(outline))
        }
    }

    /// Returns a row about whose write nothing is known.
    pub(crate) fn new(key: Bytes, body: Body) -> Self {
        Self {
            key,
            body,
            height: None,
            time_us: None,
            erased_at_us: None,
            follows_erasure: false,
            signers: Vec::new(),
            people: Vec::new(),
            hidden_fields: Vec::new(),
            breach: None,
            is_unchecked: false,
            is_unavailable: false,
            has_erasable_value: false,
        }
    }

    /// Notes that this row was read after an erasure of private fields. A closed record no longer
    /// shows which ones, so all erasable fields count.
    pub(super) fn note_erasure(&mut self, space: &Space) {
        self.follows_erasure = true;
        if self.is_closed_prefix() {
            let erasable = space.fields.iter().filter(|field| field.is_erasable);
            let hidden = erasable.map(|field| HiddenField::new(&field.name, Hidden::Unavailable));
            self.hidden_fields = hidden.collect();
        }
    }

    /// Returns whether the row has no value, and only tells drafts that its record was erased.
    pub(super) fn is_trace_of_erasure(&self) -> bool {
        self.erased_at_us.is_some() || self.follows_erasure && self.is_closed_prefix()
    }

    /// Returns the time of the write, or of the erasure that has followed it.
    pub(crate) fn changed_at_us(&self) -> Option<u64> {
        self.erased_at_us.or(self.time_us)
    }

    pub(super) fn is_after(&self, other: &Self) -> bool {
        // The time comes first, because heights start again on a successor ledger.
        (self.time_us, self.height) > (other.time_us, other.height)
    }

    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.body, Body::Lacking(ABSENT))
    }

    /// Returns whether the record breaks a rule or cannot be checked, so that it has no values.
    pub(crate) fn is_in_breach(&self) -> bool {
        matches!(self.body, Body::Outline(_))
    }

    /// Returns the company that has written this version.
    pub(crate) fn writer(&self) -> &str {
        let signer = self.signers.first().map_or("", String::as_str);
        signer.split('/').next().unwrap_or_default()
    }

    /// Returns why the desk has none of the record's values.
    pub(crate) fn lack(&self) -> Option<Lack> {
        match self.body {
            Body::Fields(_) | Body::Text(_) => None,
            Body::Outline(_) => Some(Lack::Breach),
            Body::Lacking(RecordState::Present | RecordState::Absent) => None,
            Body::Lacking(RecordState::Forgotten) => Some(Lack::Erased),
            Body::Lacking(RecordState::Closed) => Some(Lack::Closed),
            Body::Lacking(RecordState::Unreadable) if !self.is_unavailable => Some(Lack::Private),
            Body::Lacking(RecordState::Unreadable | RecordState::Withheld) => {
                Some(Lack::Unavailable)
            }
        }
    }

    /// Returns why the desk does not know the field `name`, which may have any value or none.
    pub(crate) fn lack_of(&self, name: &str) -> Option<Lack> {
        if let Some(lack) = self.lack() {
            return Some(lack);
        }

        let hidden = self.hidden_fields.iter().find(|field| field.name == name)?;
        Some(match hidden.reason {
            Hidden::NotParty => Lack::Private,
            Hidden::Forgotten => Lack::Erased,
            Hidden::Unreadable => Lack::Breach,
            Hidden::NoKey | Hidden::Withheld | Hidden::Unavailable | _ => Lack::Unavailable,
        })
    }

    /// Returns the values by which the row can be ruled out, even if it is in breach.
    pub(crate) fn outline(&self) -> Option<&Json> {
        match &self.body {
            Body::Fields(fields) | Body::Outline(fields) => Some(fields),
            Body::Text(_) | Body::Lacking(_) => None,
        }
    }

    /// Returns whether this stands for all records under a prefix that the members have dropped.
    pub(crate) fn is_closed_prefix(&self) -> bool {
        matches!(self.body, Body::Lacking(CLOSED))
    }

    /// Returns whether the record or one of its fields has been erased.
    pub(crate) fn has_erasure(&self) -> bool {
        self.erasure_count() > 0
    }

    /// Returns the number of erased fields, plus one if the record itself has been erased.
    pub(crate) fn erasure_count(&self) -> usize {
        let hidden = self.hidden_fields.iter();
        let erased = hidden.filter(|field| field.reason == Hidden::Forgotten);
        erased.count() + usize::from(matches!(self.body, Body::Lacking(FORGOTTEN)))
    }

    pub(crate) fn fields(&self) -> Option<&Json> {
        if let Body::Fields(fields) = &self.body {
            return Some(fields);
        }
        None
    }

    /// Estimates the memory that the row takes.
    pub(crate) fn bytes(&self) -> usize {
        let mut bytes = ROW_BYTES + self.key.len() + self.breach.as_ref().map_or(0, String::len);
        match &self.body {
            Body::Fields(fields) | Body::Outline(fields) => fields.walk(&mut |value| {
                let names = value.fields().iter().map(|(name, _)| name.len());
                bytes += VALUE_BYTES + value.text().map_or(0, str::len) + names.sum::<usize>();
            }),
            Body::Text(text) => bytes += text.len(),
            Body::Lacking(_) => {}
        }
        bytes
    }
}

/// Returns the breach of `entry`, which includes a value that does not fit its fields.
pub(crate) fn dispute_of(entry: &Entry, space: &Space) -> Option<Breach> {
    if entry.breach.is_some() || space.is_enforced() {
        return entry.breach.clone();
    }

    // The members cannot see the values of such a space, so a partner can store anything.
    let Content::Value(value) = &entry.content else {
        return None;
    };
    let mismatch = space.check_value(&entry.key, value).err()?;
    let mut breach = Breach::new(entry.version, mismatch.message);
    breach.signers.clone_from(&entry.signers);
    breach.time_us = entry.time_us;
    breach.disputed = Some(value.clone());
    Some(breach)
}

/// Returns whether `value` is small enough for an outline.
pub(super) fn is_short(value: &Json) -> bool {
    let length = value.text().map(str::len);
    *value == Json::Null || length.is_some_and(|length| length <= OUTLINE_VALUE_BYTES_MAX)
}

impl Body {
    fn outline(breach: &Breach, space: &Space) -> Self {
        let Some(record) = breach.disputed.as_deref().and_then(Json::parse_object) else {
            return Self::Outline(Json::Object(Vec::new()));
        };

        let mut outline = Vec::new();
        for field in space.fields.iter().filter(|field| !field.is_private()) {
            let value = record.get(&field.name).unwrap_or(&Json::Null);
            if is_short(value) {
                outline.push((field.name.as_str().into(), value.clone()));
            }
        }
        Self::Outline(Json::Object(outline))
    }

    fn of(value: &[u8], space: &Space) -> Self {
        match Json::parse_object(value) {
            Some(fields) if !space.fields.is_empty() => Self::Fields(fields),
            Some(_) | None => Self::Text(Bytes::copy_from_slice(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_rulebook::Rulebook;

    use super::*;

    #[test]
    fn the_erasure_of_a_closed_record_leaves_a_trace_of_its_erasable_fields() {
        let text = r#"
            [spaces.credits]
            owner = "bank"
            fields.amount = { type = "decimal", readers = ["bank"] }
            fields.contact = { type = "text", readers = ["bank"], erasable = true }
        "#;
        let rulebook = Rulebook::parse(text).expect("a valid rulebook");
        let space = rulebook.space_of(b"credits/9").expect("a space");
        let mut erased = Row::with_fields("credits/9", r#"{"amount":5,"contact":"Ada"}"#);
        erased.note_erasure(space);
        assert!(!erased.is_trace_of_erasure());

        erased.body = Body::Lacking(CLOSED);
        erased.note_erasure(space);
        assert!(erased.is_trace_of_erasure());
        let contact = HiddenField::new("contact", Hidden::Unavailable);
        assert_eq!(erased.hidden_fields, [contact]);
    }
}
