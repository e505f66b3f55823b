//! Reads entries and agreements back from the JSON of a page, for clients that get no proof of it.

use bytes::Bytes;
use consortium_application::kv::Encoding;
use consortium_blocks::time;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::agreement::{Agreement, AgreementState, Party};
use super::json_transaction::TransactForm;
use super::json_update::UpdateForm;
use super::paid::Stamp;
use super::query::{Answer, Entry, Next};
use super::rows::Version;

impl Answer {
    /// Reverses [`Answer::to_json`]. Returns `None` unless `page` has entries or agreements.
    pub fn from_json(page: &Value) -> Option<Self> {
        let mut answer = Self::default();
        if let Some(entries) = page.get("entries") {
            answer.entries = list(entries, entry)?;
        } else {
            answer.agreements = list(&page["agreements"], agreement)?;
        }

        answer.next = optional(&page["next"], |next| match next.as_u64() {
            Some(number) => Some(Next::Version(number)),
            None => bytes(next, &page["next_encoding"]).map(Next::Key),
        })?;
        answer.next_version = page["next_version"].as_u64();
        Some(answer)
    }
}

fn parsed<T: DeserializeOwned>(json: &Value) -> Option<T> {
    T::deserialize(json).ok()
}

fn list<T>(json: &Value, read: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    json.as_array()?.iter().map(read).collect()
}

/// Reads a field that may be null. The outer `None` means that it is malformed.
fn optional<T>(json: &Value, read: impl Fn(&Value) -> Option<T>) -> Option<Option<T>> {
    if json.is_null() {
        return Some(None);
    }
    read(json).map(Some)
}

fn bytes(text: &Value, encoding: &Value) -> Option<Bytes> {
    let encoding: Encoding = parsed(encoding)?;
    encoding.read(text.as_str()?).ok().map(Bytes::from)
}

fn stamp(json: &Value) -> Option<Stamp> {
    let recorded: Option<String> = parsed(&json["signer"])?;
    let (signer, person) = recorded.as_deref().map(super::person::split).unzip();
    Some(Stamp {
        height: json["height"].as_u64()?,
        time_us: time::read(json["time"].as_str()?)?,
        client: parsed(&json["client"])?,
        signer: signer.map(str::to_owned),
        person: person.flatten().map(str::to_owned),
    })
}

fn entry(json: &Value) -> Option<Entry> {
    let key = bytes(&json["key"], &json["key_encoding"])?;
    let version = optional(&json["version"], |number| {
        let written = stamp(json)?;
        Some(Version {
            number: number.as_u64()?,
            height: written.height,
            time_us: written.time_us,
            client: written.client,
            signer: written.signer_with_person(),
            value: optional(&json["value"], |value| bytes(value, &json["encoding"]))?,
            is_forgotten: json["state"] == "forgotten",
        })
    })?;
    Some(Entry { key, version })
}

fn party(json: &Value) -> Option<Party> {
    Some(Party {
        who: parsed(&json["name"])?,
        acceptance: optional(&json["accepted_by"], stamp)?,
    })
}

fn agreement(json: &Value) -> Option<Agreement> {
    Some(Agreement {
        id: parsed(&json["id"])?,
        proposer: stamp(&json["proposed_by"])?,
        deadline_us: time::read(json["deadline"].as_str()?)?,
        state: AgreementState::ALL
            .into_iter()
            .find(|state| json["state"] == state.name())?,
        closed_by: optional(&json["closed_by"], stamp)?,
        parties: list(&json["parties"], party)?,
        transaction: parsed::<TransactForm>(&json["transact"])?.read().ok()?,
        update: optional(&json["update"], |update| {
            parsed::<UpdateForm>(update)?.read().ok()
        })?,
    })
}
