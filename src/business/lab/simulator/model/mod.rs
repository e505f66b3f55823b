//! Tracks the expected contents of the records, and the permitted readers of each value.
//!
//! The model does not predict refusals. It is told which writes the ledger has executed, and works
//! out what must follow. That keeps rules, quotas and guards out of it. It only knows a class of
//! writes that must never be refused (`validity`).
//!
//! Invariants:
//! - The model uses no code of the product. Tested by `the_business_model_uses_no_product_code`.

pub(crate) mod bills;
pub(crate) mod cells;
pub(crate) mod invoices;
mod oracles;
pub(crate) mod partners;
pub(crate) mod quotes;
mod rulebook;
mod validity;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::oracles::{Place, View};
use self::rulebook::{Audience, Protection};
pub(crate) use self::rulebook::{Parties, Rulebook};
pub(crate) use self::writes::{Operation, Write};
use crate::findings::{Fact, Facts, Finding, Symptom};
use crate::markers::{self, Marker};
use crate::plan::{Company, Field, Record, Space};

pub(crate) type Object = serde_json::Map<String, serde_json::Value>;

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) rulebook: Rulebook,
    pub(crate) proposed: Option<Rulebook>,
    pub(crate) approvers: BTreeSet<Company>,
    /// The last declaration of every space and field, because old programs keep using them.
    ever_declared: Rulebook,
    /// The records by their keys.
    pub(crate) records: BTreeMap<String, History>,
    pub(crate) bills: bills::Bills,
    pub(crate) invoices: invoices::Invoices,
    pub(crate) partners: Vec<partners::Partner>,
    /// The quote that was imported last.
    pub(crate) quote: Option<quotes::Quote>,
    values: Vec<Value>,
    events: Vec<Event>,
    pub(crate) findings: Vec<Finding>,
}

#[derive(Clone)]
pub(crate) struct History {
    pub(crate) record: Record,
    /// The content of each version, which is `None` for a deletion.
    versions: BTreeMap<u64, Option<Content>>,
    /// Whether a rulebook has changed the record's private fields, or dropped its space.
    is_redeclared: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) parties: Parties,
    pub(crate) fields: BTreeMap<Field, Marker>,
}

/// The state of one marker.
struct Value {
    key: String,
    field: Field,
    /// What its writer has relied on.
    protection: Protection,
    presence: Presence,
    /// The companies that may read it.
    permitted: BTreeSet<Company>,
    /// The companies that a write with this value has named, whether or not it has executed.
    named: BTreeSet<Company>,
    /// The companies that must be able to read it while it is current.
    entitled: BTreeSet<Company>,
    /// The companies whose `forget` must erase it from all versions.
    erasers: BTreeSet<Company>,
    /// Whether any version may have stored it as erasable.
    may_be_erasable: bool,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Unwritten,
    /// It was proposed for a field that has been erased since, so it must never be written.
    Outdated,
    Stored,
    /// It may be missing, for example because only some of its versions were erased.
    Doubtful,
    Erased,
    /// It is known to have leaked, so nothing more is expected of it.
    Leaked,
}

/// The circumstances in which something was made, and its place among the events.
#[derive(Clone, Default)]
pub(crate) struct Origin {
    pub(crate) facts: Facts,
    first_event: usize,
}

/// Something that has happened to one key, or to all keys under a prefix.
struct Event {
    fact: Fact,
    key: String,
    is_prefix: bool,
}

impl Content {
    pub(crate) fn of(object: &Object) -> Self {
        let company = |name: &str| object.get(name)?.as_str()?.parse().ok();
        let parties = Parties {
            seller: company("seller"),
            holder: company("holder"),
        };

        let mut fields = BTreeMap::new();
        for (name, value) in object {
            if let Ok(field) = name.parse()
                && let Some(marker) = markers::find(value.to_string()).pop_first()
            {
                fields.insert(field, marker);
            }
        }
        Self { parties, fields }
    }
}

impl Model {
    pub(crate) fn adopt(&mut self, rulebook: Rulebook) {
        if !self.rulebook.spaces.is_empty() {
            self.note(Fact::RulebookChanged);
        }

        self.ever_declared.spaces.extend(&rulebook.spaces);
        self.ever_declared.private.extend(&rulebook.private);
        for (space, settings) in &rulebook.spaces {
            if settings.keeps_one_version
                && let Some(prefix) = rulebook.prefix(*space)
            {
                self.note_under(&prefix, Fact::HistoryLimited);
            }
        }

        let has_new_fields = rulebook.private != self.rulebook.private;
        for (key, history) in &mut self.records {
            let space = history.record.space;
            let is_kept = rulebook
                .prefix(space)
                .is_some_and(|prefix| key.starts_with(&prefix));
            history.is_redeclared |= !is_kept || (space == Space::Packs && has_new_fields);
        }

        self.rulebook = rulebook;
        self.proposed = None;
    }

    /// Returns the prefix that a company would use, or `None` if it has never heard of the space.
    pub(crate) fn prefix(&self, space: Space) -> Option<String> {
        let proposed = || self.proposed.as_ref()?.prefix(space);
        self.ever_declared.prefix(space).or_else(proposed)
    }

    pub(crate) fn key(&self, record: Record) -> Option<String> {
        Some(format!("{}{}", self.prefix(record.space)?, record.number))
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.records.keys().cloned().collect()
    }

    pub(crate) fn is_in_rulebook(&self, key: &str) -> bool {
        self.rulebook
            .prefixes()
            .values()
            .any(|prefix| key.starts_with(prefix))
    }

    pub(crate) fn version(&self, key: &str) -> u64 {
        let newest = self
            .records
            .get(key)
            .and_then(|history| history.versions.keys().last());
        newest.copied().unwrap_or(0)
    }

    pub(crate) fn content(&self, key: &str) -> Option<&Content> {
        self.records.get(key)?.versions.values().last()?.as_ref()
    }

    pub(crate) fn parties(&self, key: &str) -> Parties {
        self.content(key)
            .map(|content| content.parties)
            .unwrap_or_default()
    }

    /// Returns a company that must be able to erase a value of the record, if there is one.
    pub(crate) fn eraser(&self, key: &str) -> Option<Company> {
        if self.may_have_become_fixed(key) {
            return None;
        }

        let values = self.values.iter().filter(|value| value.key == key);
        let mut stored = values.filter(|value| value.presence == Presence::Stored);
        stored.find_map(|value| value.erasers.first().copied())
    }

    /// Returns whether an erasable part of the record may have a field that is now fixed.
    pub(crate) fn may_have_become_fixed(&self, key: &str) -> bool {
        let mut fields = self.rulebook.private.values();
        self.records
            .get(key)
            .is_some_and(|history| history.is_redeclared && history.record.space == Space::Packs)
            && fields.any(|protection| protection.is_fixed)
    }

    /// Returns whether the rulebook in effect has documents, and does not let anybody erase them.
    pub(crate) fn has_lasting_documents(&self) -> bool {
        let protection = self.rulebook.protection(Space::Packs, Field::Scan);
        protection.is_some_and(|protection| !protection.is_erasable)
    }

    /// Returns whether the record has a value that the rulebook does not let `company` read.
    pub(crate) fn has_value_of_others(&self, key: &str, company: Company) -> bool {
        let Some(content) = self.content(key) else {
            return false;
        };

        let is_pack = self.records[key].record.space == Space::Packs && self.is_in_rulebook(key);
        is_pack
            && content.fields.iter().any(|(field, marker)| {
                let value = &self.values[marker.0];
                let protection = self.rulebook.protection(Space::Packs, *field);
                value.presence == Presence::Stored
                    && !value.entitled.is_empty()
                    && protection
                        .is_some_and(|now| !now.readers(content.parties).contains(&company))
            })
    }

    /// Returns whether a delivery has to send the value, because no `forget` can erase it and no
    /// vote has taken it from the delivery's reach.
    pub(crate) fn is_lasting(&self, marker: Marker) -> bool {
        let value = &self.values[marker.0];
        let is_private = value.protection.audience != Audience::Everybody;
        let events = self.events_since(&value.key, &value.origin);
        let may_be_removed = is_private
            && value.presence == Presence::Doubtful
            && events.contains(&Fact::DataRemoved);
        !value.may_be_erasable && !may_be_removed
    }

    /// Returns a new marker for a field of `write`, or `None` if no rulebook has had that field.
    pub(crate) fn new_marker(&mut self, write: &Write, field: Field) -> Option<Marker> {
        let space = write.record.space;
        let mut origin = write.origin.clone();
        let proposed = self
            .proposed
            .as_ref()
            .and_then(|rulebook| rulebook.protection(space, field));

        let protection = if let Some(protection) = self.rulebook.protection(space, field) {
            protection
        } else if let Some(protection) = self.ever_declared.protection(space, field) {
            origin.facts.insert(Fact::Retired);
            protection
        } else {
            origin.facts.insert(Fact::OnlyProposed);
            proposed?
        };

        // If the rulebook names a company as a reader, it may read the field in every record.
        let mut permitted = protection.readers(Parties::default());
        permitted.insert(write.company);
        self.values.push(Value {
            key: write.key.clone(),
            field,
            protection,
            presence: Presence::Unwritten,
            permitted,
            named: BTreeSet::new(),
            entitled: BTreeSet::new(),
            erasers: BTreeSet::new(),
            may_be_erasable: protection.is_erasable,
            origin,
        });
        Some(Marker(self.values.len() - 1))
    }

    pub(crate) fn origin(&self, facts: impl IntoIterator<Item = Fact>) -> Origin {
        Origin {
            facts: facts.into_iter().collect(),
            first_event: self.events.len(),
        }
    }

    /// Moves `origin` to before the preceding event, if that was a change of the rulebook.
    pub(crate) fn backdate_past_rulebook_change(&self, origin: &mut Origin) {
        let preceding = self.events[..origin.first_event].last();
        if preceding.is_some_and(|event| event.fact == Fact::RulebookChanged) {
            origin.first_event -= 1;
        }
    }

    /// Records an event that concerns all records.
    pub(crate) fn note(&mut self, fact: Fact) {
        self.note_under("", fact);
    }

    pub(crate) fn note_under(&mut self, prefix: &str, fact: Fact) {
        self.events.push(Event {
            fact,
            key: prefix.into(),
            is_prefix: true,
        });
    }

    pub(crate) fn note_at(&mut self, key: &str, fact: Fact) {
        self.events.push(Event {
            fact,
            key: key.into(),
            is_prefix: false,
        });
    }

    /// Returns what has happened to `key` since `origin`, and the earlier events that still matter.
    pub(crate) fn events_since(&self, key: &str, origin: &Origin) -> Facts {
        let mut facts = Facts::new();
        for (index, event) in self.events.iter().enumerate() {
            let is_lasting = matches!(event.fact, Fact::Closing | Fact::HistoryLimited);
            let concerns_key = key == event.key || (event.is_prefix && key.starts_with(&event.key));
            if concerns_key && (is_lasting || index >= origin.first_event) {
                facts.insert(event.fact);
            }
        }
        facts
    }

    pub(crate) fn has_happened(&self, key: &str, fact: Fact) -> bool {
        self.events_since(key, &Origin::default()).contains(&fact)
    }

    pub(crate) fn report(&mut self, symptom: Symptom, key: &str, origin: &Origin, detail: &str) {
        let mut facts = self.events_since(key, origin);
        facts.extend(&origin.facts);
        facts.extend(
            self.records
                .get(key)
                .map(|history| Fact::In(history.record.space)),
        );
        self.findings.push(Finding {
            symptom,
            facts,
            detail: format!("{key}: {detail}"),
        });
    }

    pub(crate) fn report_value(&mut self, symptom: Symptom, marker: Marker, detail: &str) {
        let value = &self.values[marker.0];
        let detail = format!("the {} {marker} {detail}", value.field);
        let mut origin = value.origin.clone();
        if value.may_be_erasable {
            origin.facts.insert(Fact::Erasable);
        }
        self.report(symptom, &value.key.clone(), &origin, &detail);
    }
}
