//! What follows from sending a write, from its execution, and from an erasure.

use std::collections::{BTreeMap, BTreeSet};

use super::rulebook::{Audience, Protection};
use super::{Content, History, Model, Object, Origin, Parties, Presence};
use crate::findings::{Fact, Symptom};
use crate::markers::Marker;
use crate::plan::{Company, Record, Slip, Space, Via};

#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Operation {
    Put,
    Set,
    Delete,
    Forget,
}

/// A request as its author means it. The slip is applied only when it is sent.
#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) id: String,
    pub(crate) company: Company,
    /// The other party, if this is a proposal.
    pub(crate) partner: Option<Company>,
    pub(crate) via: Via,
    pub(crate) slip: Option<Slip>,
    pub(crate) record: Record,
    pub(crate) key: String,
    pub(crate) operation: Operation,
    pub(crate) fields: Object,
    pub(crate) expected_holder: Option<Company>,
    pub(crate) version: Option<u64>,
    pub(crate) origin: Origin,
}

impl Model {
    /// Returns how the value would be protected if it were written now.
    fn protection_now(&self, space: Space, marker: Marker) -> Protection {
        let value = &self.values[marker.0];
        self.ever_declared
            .protection(space, value.field)
            .unwrap_or(value.protection)
    }

    /// Notes for whom `write` may be encrypted, whatever becomes of it.
    pub(crate) fn sent(&mut self, write: &Write) {
        let stated = Content::of(&write.fields);
        let old = self.content(&write.key).cloned().unwrap_or_default();

        for &marker in stated.fields.values() {
            let protection = self.protection_now(write.record.space, marker);
            let value = &mut self.values[marker.0];
            if write.origin.facts.contains(&Fact::Interrupted) {
                value.origin.facts.insert(Fact::Interrupted);
            }

            // A value that is written back is treated like a new one, which the rulebook gives to
            // the companies that it names itself.
            value
                .permitted
                .extend(protection.readers(Parties::default()));

            // A party knows its partners, so it need not name them.
            let mut named = stated.parties;
            named.holder = named.holder.or(write.expected_holder);
            if protection.readers(old.parties).contains(&write.company) {
                named.seller = named.seller.or(old.parties.seller);
                named.holder = named.holder.or(old.parties.holder);
            }
            value.named.extend(protection.readers(named));

            // An agreement also names its partner.
            let readers = protection.readers(old.parties);
            value
                .named
                .extend(write.partner.filter(|partner| readers.contains(partner)));
        }

        // A write can pass unchanged values on to the readers that a rulebook has added.
        for &marker in old.fields.values() {
            let readers = self
                .protection_now(write.record.space, marker)
                .readers(old.parties);
            self.values[marker.0].permitted.extend(readers);
        }
    }

    /// Returns whether `write` names a fixed field whose value its author cannot read. Only the
    /// partner that is asked to accept it can then notice that it breaks a rule.
    pub(crate) fn changes_unseen_fixed_value(&self, write: &Write) -> bool {
        let old = self.content(&write.key).cloned().unwrap_or_default();
        old.fields.into_iter().any(|(field, marker)| {
            write.fields.contains_key(field.word())
                && self.protection_now(write.record.space, marker).is_fixed
                && !self.values[marker.0].entitled.contains(&write.company)
        })
    }

    /// Applies a write that has created `version`.
    pub(crate) fn executed(&mut self, write: &Write, version: u64) {
        let content = match write.operation {
            Operation::Put | Operation::Set => Some(self.next_content(write)),
            Operation::Delete | Operation::Forget => None,
        };
        if content.is_some() && !self.is_in_rulebook(&write.key) {
            let detail = "it has got a value, although the rulebook has no space for it";
            self.report(Symptom::Bypassed, &write.key, &write.origin, detail);
        }

        let empty = History {
            record: write.record,
            versions: BTreeMap::new(),
            is_redeclared: false,
        };
        let history = self.records.entry(write.key.clone()).or_insert(empty);
        // The numbers can begin again if the ledger has dropped all versions.
        history.versions.retain(|number, _| *number < version);
        history.versions.insert(version, content);
        self.note_at(&write.key, Fact::Overwritten);
        if write.slip == Some(Slip::FieldName) {
            self.note_at(&write.key, Fact::Slip(Slip::FieldName));
        }
    }

    fn next_content(&mut self, write: &Write) -> Content {
        let old = self.content(&write.key).cloned().unwrap_or_default();

        let mut new = Content::of(&write.fields);
        new.parties.seller = new.parties.seller.or(old.parties.seller);
        new.parties.holder = new.parties.holder.or(old.parties.holder);

        for &marker in new.fields.values() {
            self.check_right_to_write(write, marker, &old, new.parties);
            self.store(write, marker, new.parties);
        }
        for (&field, &marker) in &old.fields {
            if !write.fields.contains_key(field.word())
                && self.carry_over(write, marker, new.parties)
            {
                new.fields.insert(field, marker);
            }
        }
        new
    }

    fn check_right_to_write(
        &mut self,
        write: &Write,
        marker: Marker,
        old: &Content,
        parties: Parties,
    ) {
        let field = self.values[marker.0].field;
        let Some(protection) = self.rulebook.protection(write.record.space, field) else {
            return;
        };

        // A former reader may still see a value, and write the record back with it unchanged.
        if old.fields.get(&field) == Some(&marker) {
            return;
        }

        // A field that was erased before it became fixed has no value to keep.
        if let Some(&earlier) = old.fields.get(&field)
            && protection.is_fixed
            && !matches!(
                self.values[earlier.0].presence,
                Presence::Erased | Presence::Doubtful
            )
        {
            self.report_value(
                Symptom::FixedFieldChanged,
                earlier,
                "is fixed, but was replaced",
            );
        }

        let mut readers = protection.readers(old.parties);
        readers.extend(protection.readers(parties));
        if !readers
            .iter()
            .any(|reader| *reader == write.company || Some(*reader) == write.partner)
        {
            let detail = format!("{} has written {field}, but is no reader", write.company);
            self.report(Symptom::StrangerWrote, &write.key, &write.origin, &detail);
        }
    }

    fn store(&mut self, write: &Write, marker: Marker, parties: Parties) {
        let protection = self.protection_now(write.record.space, marker);
        let value = &mut self.values[marker.0];
        value.entitled = protection.readers(parties);
        value.permitted.extend(&value.entitled);

        // If an erased value returns, the circumstances of this write are the explanation.
        value
            .origin
            .facts
            .retain(|fact| !matches!(fact, Fact::Via(_)));
        value.origin.facts.extend(&write.origin.facts);

        if value.presence == Presence::Outdated {
            value.presence = Presence::Erased;
        }
        if value.presence == Presence::Unwritten {
            value.presence = Presence::Stored;
            value.erasers = erasers(protection, parties);
        }
        self.add_version(marker, protection, parties);
    }

    /// Returns whether a value that `write` does not name stays in the record.
    fn carry_over(&mut self, write: &Write, marker: Marker, parties: Parties) -> bool {
        let protection = self.protection_now(write.record.space, marker);
        let value = &mut self.values[marker.0];

        let is_declared = self
            .rulebook
            .protection(write.record.space, value.field)
            .is_some();

        // A put drops what its author could see, but may keep a field that the rulebook has lost.
        if write.operation == Operation::Put {
            if is_declared
                && value.entitled.contains(&write.company)
                && value.presence == Presence::Stored
            {
                return false;
            }
            if value.permitted.contains(&write.company) {
                value.entitled.clear();
            }
        }

        if !is_declared {
            value.origin.facts.insert(Fact::Retired);
        }
        self.add_version(marker, protection, parties);
        true
    }

    /// A further version may have stored the value again, under other terms.
    fn add_version(&mut self, marker: Marker, protection: Protection, parties: Parties) {
        let value = &mut self.values[marker.0];
        value.entitled = &value.entitled & &protection.readers(parties);
        value.erasers = &value.erasers & &erasers(protection, parties);
        value.may_be_erasable |= protection.is_erasable;
    }

    /// Applies a `forget`. If it `is_complete`, the `proposals` for the key must not undo it.
    pub(crate) fn forgot(&mut self, write: &Write, is_complete: bool, proposals: &[&Write]) {
        let current = self.content(&write.key).cloned().unwrap_or_default();
        let mut erased_fields = BTreeSet::new();

        for (index, value) in self.values.iter_mut().enumerate() {
            let is_there = matches!(value.presence, Presence::Stored | Presence::Doubtful);
            if value.key != write.key || !value.may_be_erasable || !is_there {
                continue;
            }

            let is_current = current.fields.get(&value.field) == Some(&Marker(index));
            let protection = self.rulebook.protection(write.record.space, value.field);
            if is_current && protection.is_some_and(|protection| protection.is_fixed) {
                continue;
            }

            // After a rulebook has changed the readers, the value can still be in its first part.
            let first_readers = value.protection.readers(current.parties);
            let is_party =
                value.entitled.contains(&write.company) || first_readers.contains(&write.company);
            let is_foreign = is_current && !is_party;
            if is_complete && value.erasers.contains(&write.company) {
                value.presence = Presence::Erased;
                if is_current {
                    erased_fields.insert(value.field);
                }
            } else if value.permitted.contains(&write.company) && !is_foreign {
                value.presence = Presence::Doubtful;
            }
        }

        for proposal in proposals
            .iter()
            .filter(|proposal| proposal.key == write.key)
        {
            for (field, marker) in Content::of(&proposal.fields).fields {
                let value = &mut self.values[marker.0];
                if erased_fields.contains(&field) && value.presence == Presence::Unwritten {
                    value.presence = Presence::Outdated;
                }
            }
        }
        self.note_at(&write.key, Fact::Erased);
    }

    /// Applies a vote on the data of `company` before format 7, which has left `key` at `version`.
    pub(crate) fn removed_data(
        &mut self,
        company: Company,
        key: &str,
        version: u64,
        is_absent: bool,
    ) {
        for value in self.values.iter_mut().filter(|value| value.key == key) {
            if value.presence == Presence::Stored && value.permitted.contains(&company) {
                value.presence = Presence::Doubtful;
            }
        }

        if is_absent && let Some(history) = self.records.get_mut(key) {
            history.versions.retain(|number, _| *number < version);
            history.versions.insert(version, None);
        }
    }
}

fn erasers(protection: Protection, parties: Parties) -> BTreeSet<Company> {
    match protection.audience {
        _ if !protection.is_erasable => BTreeSet::new(),
        Audience::Parties(_) => protection.readers(parties),
        Audience::Everybody | Audience::AliceAndBob => BTreeSet::from([Company::Alice]),
    }
}
