//! Reads and proves single records, and shows records and spaces in the form of the API.

use std::collections::BTreeMap;

use consortium_application::records::{Condition, Mode, Query, Who};
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_client::closing_query;
use consortium_client::entries::{Entry, Hidden, HiddenField, QueryOptions};
use consortium_client::unstable::erasure_condition;
use consortium_rulebook::{Derivation, Edition, Field, Form, Kind, Space};

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::{View, Visible};
use crate::api::{self, FieldType, HiddenReason};
use crate::config::ALL_SPACES;
use crate::desk::Desk;
use crate::json::Json;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{Book, text_of, whole_key};

const HISTORY_VERSIONS_MAX: u16 = 100;

impl Desk {
    pub(crate) fn rulebook(&self, caller: &Caller) -> api::Rulebook {
        let book = self.mirror.book();
        let writers = [&self.company, &self.signer];
        let is_us = |who: &Who| *who == Who::Everybody || writers.contains(&&who.to_string());

        let mut spaces = Vec::new();
        for space in book.spaces() {
            let Ok(view) = caller.view(Right::Read, &book, &space.name) else {
                continue;
            };

            let rules = space.written_rules.iter().cloned();
            let key_fields = space.key.iter().flat_map(|key| key.fields());
            spaces.push(api::Space {
                name: space.name.clone(),
                prefix: text_of(&space.prefix),
                description: space.description.clone(),
                key_template: space.key.as_ref().map(ToString::to_string),
                key_fields: key_fields.map(str::to_owned).collect(),
                mode: show_mode(space.settings.mode),
                is_confidential: space.readers.is_some(),
                fields: view.fields().map(show_field).collect(),
                has_hidden_fields: !view.is_whole(),
                rules: rules
                    .map(|(message, expression)| api::Rule {
                        message,
                        expression,
                    })
                    .collect(),
                may_write: caller.may(Right::Write, &book, &space.name),
                is_writer: space.settings.actual_writers().any(is_us),
                may_approve: caller.may(Right::Approve, &book, &space.name),
                approvers: self.approvers_max(&space.name, &book),
            });
        }

        let title = book.rulebook.as_ref().and_then(|rulebook| rulebook.title());
        api::Rulebook {
            title: title.map(str::to_owned),
            members: book.members().cloned().collect(),
            spaces,
        }
    }

    pub(crate) async fn record(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
    ) -> Result<api::Record, Problem> {
        let book = self.mirror.book();
        let view = caller.view(Right::Read, &book, space)?;
        let key = whole_key(view.space(), key);

        // The count is read first, so that it never covers an erasure of the values that are shown.
        let mut erasures = None;
        let space = view.space();
        let is_erasable =
            space.settings.is_forgettable || space.groups.iter().any(|group| group.is_erasable);
        if is_erasable
            && book.edition() >= Edition::Second
            && let (_, Condition::Version(count @ 1..)) =
                Box::pin(erasure_condition(&self.entries, &key)).await?
        {
            erasures = Some(count);
        }

        let entry = self.read_current(&key).await?;
        let mut record = self.show_entry(entry, &view);
        record.erasures = erasures;
        if record.state == api::RecordState::Present && !space.totals.is_empty() {
            record.totals = Some(Box::pin(self.totals_of(&key, space, caller, &book)).await?);
        }
        Ok(record)
    }

    /// Returns the totals of the record `key` whose inputs are all visible to `caller`.
    async fn totals_of(
        &self,
        key: &[u8],
        space: &Space,
        caller: &Caller,
        book: &Book,
    ) -> Result<Vec<api::Total>, Problem> {
        let mut values = BTreeMap::from_iter(self.entries.totals(key).await?);

        let mut shown = Vec::new();
        for total in &space.totals {
            let mut inputs = total.inputs.iter().chain([&total.reference]);
            let source = caller.view(Right::Read, book, &total.source);
            if source.is_ok_and(|view| inputs.all(|name| view.shows(name))) {
                shown.push(api::Total {
                    name: total.name.clone(),
                    value: values.remove(&total.name).flatten(),
                });
            }
        }
        Ok(shown)
    }

    /// Fails if the answer may be out of date, because a caller would overlook a mere note.
    pub(crate) async fn read_current(&self, key: &[u8]) -> Result<Entry, Problem> {
        let entry = self.entries.read(key).await?;
        if entry.stale_for.is_some() {
            let message = "too few members confirm that the record is current, so try again later";
            return Err(Code::Unavailable.because(message));
        }
        Ok(entry)
    }

    pub(crate) async fn history(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
        from: Option<u64>,
    ) -> Result<api::History, Problem> {
        let book = self.mirror.book();
        let view = caller.view(Right::Read, &book, space)?;

        let key = whole_key(view.space(), key);
        let mut all = self.versions(&key, from, HISTORY_VERSIONS_MAX + 1).await?;
        let more = all.split_off(all.len().min(HISTORY_VERSIONS_MAX.into()));
        let is_closed = match all.first() {
            Some(entry) => Box::pin(self.is_closed(entry)).await,
            None => false,
        };

        let versions = all.into_iter().map(|entry| self.show_entry(entry, &view));
        Ok(api::History {
            versions: versions.collect(),
            next: more.first().and_then(|entry| entry.version),
            is_closed: is_closed.then_some(true),
        })
    }

    /// Returns whether a closing has frozen the key of `entry`. A ledger that cannot be asked about
    /// closings counts as having none.
    async fn is_closed(&self, entry: &Entry) -> bool {
        // The members must not learn a hidden name, so they are asked about the stored key.
        let key = &entry.stored_key;
        let Some(query) = closing_query(&Query::Get(key.clone(), None)) else {
            return false;
        };
        let Ok(page) = self.client.query(query).await else {
            return false;
        };

        let mut closings = page.answer.closings.iter();
        closings.any(|closing| key.starts_with(&closing.prefix))
    }

    /// Returns at most `limit` versions of `key`, from the number `from` downwards.
    pub(crate) async fn versions(
        &self,
        key: &[u8],
        from: Option<u64>,
        limit: u16,
    ) -> Result<Vec<Entry>, Problem> {
        let key = key.to_vec().into();
        let query = Query::History { key, from, limit };
        let mut listing = self.entries.query(query, QueryOptions::default()).await?;

        let mut versions = Vec::new();
        while versions.len() < limit.into()
            && let Some(entry) = listing.next().await?
        {
            versions.push(entry);
        }
        Ok(versions)
    }

    /// Returns the text of a file for `consortium verify`.
    pub(crate) async fn proof(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
    ) -> Result<String, Problem> {
        let book = self.mirror.book();
        let space = caller.view(Right::Prove, &book, space)?.space();
        let key = whole_key(space, key);

        if caller.may(Right::Prove, &book, ALL_SPACES) {
            return Ok(self.entries.prove(&key).await?.file);
        }

        // The full proof has the whole page of the record, which can have any other key. The
        // proof of the stored value has no other record, but neither does it name the signers.
        let refusal = Code::Forbidden.because(
            "this record's proof also shows the records that the ledger stores next to it, so ask \
             a colleague who may read all spaces ('*')",
        );
        if !space.is_enforced() {
            return Err(refusal);
        }

        // The proof of a missing or closed key has a page too.
        let found = self.client.get(&key).await?;
        let is_of_value = matches!(&found.proof, Proof::State(state) if state.key == key);
        if found.value.is_none() || !is_of_value {
            return Err(refusal);
        }
        let mut proof = found.proof;
        self.ledger.complete(&mut proof).await?;
        Ok(proof.to_json())
    }

    fn show_entry(&self, entry: Entry, view: &View<'_>) -> api::Record {
        let version = entry.version;
        let row = Row::of(entry, view.space());
        api::Record {
            version,
            ..self.show_row(view.of(&row))
        }
    }

    pub(crate) fn show_row(&self, row: Visible<'_>) -> api::Record {
        let signers = row
            .signers()
            .map(|(name, person)| self.show_signer(name, person));
        api::Record {
            key: text_of(row.key()),
            state: row.state(),
            fields: row.object().and_then(|object| object.to_fields()),
            text: row.text().map(|text| text_of(text)),
            version: None,
            height: row.height(),
            time: row.time_us().map(time::write),
            signers: signers.collect(),
            hidden_fields: row.unreadable_fields().map(show_hidden).collect(),
            breach: row.breach().cloned(),
            erasures: None,
            totals: None,
        }
    }

    pub(crate) fn show_signer(&self, name: &str, person: Option<&str>) -> api::Signer {
        // Any other key could state one of our pseudonyms, and would get that person's name shown.
        let own = if name == self.signer { person } else { None };
        api::Signer {
            name: name.to_owned(),
            person: person.map(str::to_owned),
            person_name: own.and_then(|person| self.files.resolve(person)),
        }
    }
}

pub(crate) fn show_hidden(field: &HiddenField) -> api::HiddenField {
    let reason = match field.reason {
        Hidden::NotParty => HiddenReason::NotParty,
        Hidden::NoKey => HiddenReason::NoKey,
        Hidden::Forgotten => HiddenReason::Forgotten,
        Hidden::Withheld => HiddenReason::Withheld,
        Hidden::Unavailable => HiddenReason::Unavailable,
        Hidden::Unreadable | _ => HiddenReason::Unreadable,
    };
    api::HiddenField {
        name: field.name.clone(),
        reason,
    }
}

fn show_mode(mode: Mode) -> api::Mode {
    if mode == Mode::Once {
        api::Mode::Once
    } else if mode == Mode::Grow {
        api::Mode::AppendOnly
    } else {
        api::Mode::Changeable
    }
}

fn show_field(field: &Field) -> api::Field {
    let mut default_value = None;
    let derivation = field
        .derivation
        .as_ref()
        .map(|derivation| match derivation {
            Derivation::Constant(json) => {
                let value = Json::parse(json.as_bytes()).unwrap_or(Json::Null);
                default_value = value.text().map(str::to_owned);
                api::Derivation::Constant
            }
            Derivation::Today => api::Derivation::Today,
            Derivation::Next => api::Derivation::Next,
            Derivation::Computed(_) | _ => api::Derivation::Computed,
        });

    let mut shown = api::Field {
        name: field.name.clone(),
        kind: FieldType::Text,
        description: field.description.clone(),
        is_optional: field.is_optional,
        is_fixed: field.is_fixed,
        readers: field.readers.clone(),
        is_erasable: field.is_erasable,
        derivation,
        default_value,
        places: None,
        choices: None,
        refers_to: None,
        lines: None,
    };

    shown.kind = match Form::of(&field.kind) {
        Form::Integer => FieldType::Integer,
        Form::Boolean => FieldType::Boolean,
        Form::Date => FieldType::Date,
        Form::Time => FieldType::Time,
        Form::Document => FieldType::Document,
        Form::Decimal(places) => {
            shown.places = places;
            FieldType::Decimal
        }
        Form::Choice(choices) => {
            shown.choices = Some(choices.to_vec());
            FieldType::Choice
        }
        Form::Lines(inner) => {
            shown.lines = Some(inner.iter().map(show_field).collect());
            FieldType::Lines
        }
        Form::Text => {
            if let Kind::Reference { space } = &field.kind {
                shown.refers_to = Some(space.clone());
                FieldType::Reference
            } else if field.kind == Kind::Member {
                FieldType::Member
            } else {
                FieldType::Text
            }
        }
    };
    shown
}
