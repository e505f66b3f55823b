//! Says which private fields of a record are hidden and whether it breaks a private rule, and keeps
//! the spaces in which those fields are stored out of sight.

use bytes::Bytes;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_client::entries::{Entry, Hidden, HiddenField};
use consortium_records::{Answer, FieldSpace, PRIVATE_FIELDS_MARK, Query, Space, is_for_fields};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::shared::text::joined;

/// The reason for a field that was encrypted only for other companies.
const NOT_PARTY: &str = "not_party";
/// The advice for that reason. It is a note of its own, so that a listing prints it only once.
const IF_NEW_READER: &str = "note: if a later rulebook has made this company a reader of a hidden \
    field, a party must write that field again or disclose it";

/// The notes about a record besides its value. They are empty for an ordinary entry.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Remarks {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden_fields: Vec<HiddenName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    breach: Option<BrokenRule>,
}

#[derive(Clone, Debug, Serialize)]
struct HiddenName {
    name: String,
    reason: &'static str,
    #[serde(skip)]
    why: &'static str,
}

#[derive(Clone, Debug, Serialize)]
struct BrokenRule {
    version: Option<u64>,
    message: String,
    signers: Vec<String>,
    /// The record's JSON, from which a reader can prepare the correction.
    disputed: Option<String>,
    #[serde(skip)]
    is_unchecked: bool,
}

impl HiddenName {
    /// `has_reader` says whether the user has named a key to read with.
    fn of(field: &HiddenField, has_reader: bool) -> Self {
        let (reason, why) = match field.reason {
            // Without a reader, nothing shows whether the user's company is a party.
            Hidden::NotParty | Hidden::NoKey if !has_reader => (
                "no_reader",
                "no reader was named with --as MEMBER or --key NAME, or its key was not loaded",
            ),
            Hidden::NotParty => (NOT_PARTY, "they were not written for this company"),
            Hidden::NoKey => (
                "no_key",
                "this key does not read for its company, which `consortium client readers --add \
                 NAME` changes. A new identity key needs a partner's `client accept` instead",
            ),
            Hidden::Forgotten => ("forgotten", "they were erased"),
            Hidden::Withheld => ("withheld", "they are erasable, and were not fetched"),
            Hidden::Unavailable => (
                "unavailable",
                "they have not arrived, are closed, or belong to an agreement that has ended",
            ),
            Hidden::Unreadable | _ => ("unreadable", "they do not decrypt"),
        };

        Self {
            name: field.name.clone(),
            reason,
            why,
        }
    }
}

fn text_of(json: &[u8]) -> String {
    String::from_utf8_lossy(json).into_owned()
}

/// The note on a record that is shown as the ledger stores it.
pub(crate) const NOT_OPENED: &str = "note: private fields were not opened, and private rules were \
    not checked, because that needs a token that may read the whole ledger";

impl Remarks {
    pub(crate) fn of(entry: &Entry, has_reader: bool) -> Self {
        Self {
            breach: entry.breach.as_ref().map(|breach| BrokenRule {
                version: breach.version,
                message: breach.message.clone(),
                signers: breach.signers.clone(),
                disputed: breach.disputed.as_deref().map(text_of),
                is_unchecked: breach.is_unchecked,
            }),
            ..Self::of_hidden(&entry.hidden_fields, has_reader)
        }
    }

    /// Returns the cells `hidden_fields` and `breach` of a CSV file, which `import` reads back.
    pub(crate) fn cells(&self) -> [String; 2] {
        let hidden = self.hidden_fields.iter();
        let hidden =
            Vec::from_iter(hidden.map(|field| format!("{} ({})", field.name, field.reason)));
        let breach = self.breach.as_ref().map(|breach| breach.message.clone());
        [hidden.join(" "), breach.unwrap_or_default()]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hidden_fields.is_empty() && self.breach.is_none()
    }

    /// Returns the remarks on a record that has only these `hidden` fields to remark on.
    pub(crate) fn of_hidden(hidden: &[HiddenField], has_reader: bool) -> Self {
        let names = hidden.iter().map(|field| HiddenName::of(field, has_reader));
        Self {
            hidden_fields: names.collect(),
            breach: None,
        }
    }

    /// Returns one note for each reason why fields are hidden, followed by any advice.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut hidden = Vec::from_iter(&self.hidden_fields);
        hidden.sort_by_key(|field| field.why);

        let note = |fields: &[&HiddenName]| {
            let names = joined(fields.iter().map(|field| field.name.as_str()), ", ");
            let why = fields[0].why;
            terminal::line(&format!("note: hidden fields: {names}, because {why}"))
        };
        let groups = hidden.chunk_by(|one, next| one.why == next.why);
        let mut notes = Vec::from_iter(groups.map(note));
        if hidden.iter().any(|field| field.reason == NOT_PARTY) {
            notes.push(IF_NEW_READER.to_owned());
        }
        notes
    }

    /// Returns the failure for the record under `key`, if it is in breach or not checked.
    pub(crate) fn failure(&self, key: &[u8]) -> Option<Failure> {
        let BrokenRule {
            version,
            message,
            signers,
            is_unchecked,
            ..
        } = self.breach.as_ref()?;
        let mut record = terminal::bytes(key);
        let mut option = String::new();
        if let Some(number) = version {
            record = format!("version {number} of {record}");
            option = format!(" --version {number}");
        }

        if !signers.is_empty() {
            record += &format!(", signed by {},", signers.join(" and "));
        }

        if *is_unchecked {
            return Some(Failure::refused(
                ErrorName::RecordUnchecked,
                terminal::line(&format!("{record} is {message}")),
                "if the missing value is closed, read with --archive URL, or have a member run \
                 `consortium archive`. If it is lost, check the record, which -o json \
                 shows as `disputed`, and put it again",
            ));
        }
        Some(Failure::violation(
            ErrorName::RecordInBreach,
            terminal::line(&format!("{record} is in breach: {message}")),
            next![
                "-o json shows the record as `disputed`. Unless it is write-once, correct it with ",
                on_ledger("submit put KEY JSON"),
                ". Prove the broken rule to others with ",
                on_ledger(format!("disclose KEY{option} --proof FILE")),
            ],
        ))
    }

    /// Says which fields of the record under `key` are hidden, and fails if it is in breach.
    pub(crate) fn report(&self, key: &[u8]) -> Result<(), Failure> {
        for note in self.notes() {
            say(note);
        }
        self.failure(key).map_or(Ok(()), Err)
    }

    /// Adds the remarks to the JSON `object` of an entry.
    pub(crate) fn add_to_json(&self, object: &mut Value) {
        if let (Value::Object(object), Ok(Value::Object(own))) =
            (object, serde_json::to_value(self))
        {
            object.extend(own);
        }
    }

    /// Adds the remarks to the `cell` of a table that shows the value.
    pub(crate) fn add_to_cell(&self, cell: &mut String) {
        match &self.breach {
            Some(breach) if breach.is_unchecked => cell.insert_str(0, "(NOT CHECKED) "),
            Some(_) => cell.insert_str(0, "(BREACH) "),
            None => {}
        }
        if !self.hidden_fields.is_empty() {
            let names = Vec::from_iter(self.hidden_fields.iter().map(|field| field.name.as_str()));
            *cell += &terminal::line(&format!(" (hidden: {})", names.join(", ")));
        }
    }
}

/// Removes the field spaces and their parts from `answer`.
pub(crate) fn leave_out_field_spaces(answer: &mut Answer) {
    let is_shown = |key: &Bytes| !is_for_fields(key);
    answer.entries.retain(|entry| is_shown(&entry.key));
    answer.differences.retain(|change| is_shown(&change.key));
    answer.spaces.retain(|space| is_shown(&space.prefix));
}

/// Returns `space` as JSON, in which a flag takes the place of the mark among its writers.
pub(crate) fn space_json(space: &Space) -> Value {
    let mut json = space.to_json();
    replace_mark(&mut json);
    json
}

/// Returns the `answer` to `query` as JSON, with its spaces as [`space_json`] has them.
pub(crate) fn answer_json(answer: &Answer, query: &Query) -> Map<String, Value> {
    let mut json = answer.to_json(query);
    if let Some(Value::Array(spaces)) = json.get_mut("spaces") {
        spaces.iter_mut().for_each(replace_mark);
    }
    json
}

fn replace_mark(space: &mut Value) {
    let Some(writers) = space.get_mut("writers").and_then(Value::as_array_mut) else {
        return;
    };

    let count = writers.len();
    writers.retain(|writer| writer != PRIVATE_FIELDS_MARK);
    if writers.len() < count {
        space["private_fields"] = true.into();
    }
}

/// Names the space at `prefix` in words that a user knows, if it serves private fields.
pub(crate) fn in_words(prefix: &[u8]) -> Option<String> {
    if !is_for_fields(prefix) {
        return None;
    }

    let company = prefix.split(|byte| *byte == b'/').nth(1)?;
    let company = terminal::bytes(company);
    Some(match FieldSpace::of(prefix) {
        Some((space, _)) => {
            let parties = joined(&space.parties, ", ");
            terminal::line(&format!(
                "the private fields that {company} writes for {parties}"
            ))
        }
        None => format!("the list of the keys that read for {company}"),
    })
}
