//! Divides one whole record into its public record and its parts, without any request.
//!
//! Invariants:
//! - The public record has only fields that the rulebook declares as public. Enforced by `split`.
//! - A value is encrypted for other companies than before only if the caller has stated it, or the
//!   writer's company has approved them by name as its readers. Enforced by `check_stated`.
//! - A write keeps every private value that the caller leaves as it is. Enforced by
//!   `groups_to_write`, `check_former_fields` and `Current::check_unread_former_fields`.
//! - A write that states a value gives it to all present readers of its field, or is refused.
//!   Enforced by `changes`.
//! - An error never contains a value. Tested by `no_slip_publishes_a_private_field`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_crypto::{Digest, sha256};
use consortium_records::{FieldSet, FieldSpace, PARTS_FIELD, PartReference, Who};
use consortium_rulebook::{Field, Group, Mismatch, Rulebook, Space};

use super::moved::Superseded;
use super::object::Object;
use super::open::Record;
use crate::entries::Hidden;

/// One caller's write of one record.
pub(super) struct Write<'a> {
    pub(super) rulebook: &'a Rulebook,
    pub(super) space: &'a Space,
    pub(super) key: &'a Bytes,
    /// The company that signs.
    pub(super) writer: &'a str,
    /// The groups in the newest rulebook that this company has approved.
    pub(super) approved_groups: &'a [Group],
    /// Makes the ids of the parts. It must not depend on a value.
    pub(super) seed: Digest,
    /// The current record, which is empty if there is none.
    pub(super) old: &'a Record,
    /// The values in its parts whose fields the rulebook no longer keeps private.
    pub(super) former_fields: &'a Object,
    /// The values in its parts that newer parts have replaced.
    pub(super) superseded: &'a [Superseded],
    /// The whole new record, without the fields that the writer cannot see.
    pub(super) new: Object,
    /// The fields that the caller has given, in a whole record or in a set.
    pub(super) stated: &'a Object,
    /// The set that has made `new` from `old`, unless the caller has stated the whole record.
    pub(super) set: Option<&'a FieldSet>,
    /// The number of records to which the caller gives the same values, including this one.
    pub(super) records_count: usize,
    /// Whether it replaces a record in dispute, which needs a new part even for the same values.
    pub(super) is_correction: bool,
    /// Whether the caller requires a version of the record, and so has seen who its readers are.
    pub(super) is_pinned: bool,
    /// The parties that will sign the write too, if it is proposed.
    pub(super) cosigners: &'a BTreeSet<Who>,
}

/// A record as the ledger will store it.
pub(super) struct Split {
    pub(super) public: Bytes,
    /// The keys and the plain text of the new parts.
    pub(super) parts: Vec<(Bytes, Bytes)>,
    /// The new record as the writer sees it.
    pub(super) record: Record,
    /// Whether a part has a field of the old record for a company that could not read it.
    pub(super) adds_reader: bool,
    /// Whether a part is for a company that the caller has not named.
    pub(super) has_unnamed_reader: bool,
}

pub(super) fn mismatch(field: &str, message: String) -> Mismatch {
    Mismatch::new(Some(field.to_owned()), message)
}

/// Returns the error for a write that deletes the former field `name`, but keeps its part.
pub(super) fn undeletable(name: &str) -> Mismatch {
    let message =
        format!("only a reader of {name} that can read the whole record can delete that field");
    mismatch(name, message)
}

pub(super) fn is_private_in(space: &Space, name: &str) -> bool {
    space.field(name).is_some_and(Field::is_private)
}

pub(super) fn is_declared_in(space: &Space, name: &str) -> bool {
    space.field(name).is_some()
}

/// Returns whether setting `fields` deletes `name`, which is not a field of `space`.
pub(super) fn is_deletion(space: &Space, fields: &Object, name: &str) -> bool {
    fields.get(name) == Some("null") && !is_declared_in(space, name)
}

/// Checks that `object` has only fields of `space`. A misspelt private field would be public.
pub(super) fn check_names(space: &Space, object: &Object) -> Result<(), Mismatch> {
    if object.names().all(|name| is_declared_in(space, name)) {
        return Ok(());
    }

    // The unknown name is not quoted, because a slip can put a value there.
    let names = Vec::from_iter(space.fields.iter().map(|field| field.name.as_str()));
    let message = format!("a record has no other fields than {}", names.join(", "));
    Err(Mismatch::new(None, message))
}

impl Write<'_> {
    pub(super) fn split(&self) -> Result<Split, Mismatch> {
        check_names(self.space, &self.new)?;

        let mut record = Record {
            fields: self.new.clone(),
            hidden: self.old.hidden.clone(),
            references: self.old.references.clone(),
            field_parts: self.old.field_parts.clone(),
            ..Record::default()
        };
        let mut parts = Vec::new();
        let mut adds_reader = false;
        let mut has_unnamed_reader = false;
        let written = self.groups_to_write()?;
        for group in &written {
            let parties = self.new.parties(group);
            let mut fields = group.fields.iter();
            adds_reader |= fields.any(|name| self.gains_reader(name, &parties));
            has_unnamed_reader |= !self.unnamed_readers(group).is_empty();

            let reference = self.reference(group, parties)?;
            let part = self.fields_of(group, &self.new);
            parts.push((reference.key(self.key), part.to_json()));
            for name in &group.fields {
                record.field_parts.insert(name.clone(), reference.clone());
            }
            record.references.insert(group.name.clone(), reference);
            record.hidden.retain(|name, _| !group.fields.contains(name));
        }

        self.check_key_length(&parts)?;
        if record.hidden.is_empty() {
            self.space.check_value(self.key, &self.new.to_json())?;
        }
        // The groups of earlier rulebooks are no longer needed once their fields are written again.
        if record.hidden.is_empty() && (!parts.is_empty() || self.deletes_former_group()) {
            record.references.retain(|name, reference| {
                self.is_current_group(name) || !reference.space.parties.contains(self.writer)
            });
        }

        // A former group cannot be written again, so its part must go before it is uncovered.
        for name in self.uncovered_groups(&written) {
            let is_source = self.old.sources.values().any(|source| source == name);
            if !self.is_current_group(name) && !is_source {
                record.references.remove(name);
            }
        }
        self.check_former_fields(&record)?;

        let mut public = self.new.select(|name| !is_private_in(self.space, name));
        public.push(PARTS_FIELD, &references_json(&record.references));
        Ok(Split {
            public: public.to_json(),
            parts,
            record,
            adds_reader,
            has_unnamed_reader,
        })
    }

    /// Checks that the record's key leaves room for what the keys of its `parts` add to it.
    fn check_key_length(&self, parts: &[(Bytes, Bytes)]) -> Result<(), Mismatch> {
        let longest = parts.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
        if longest <= KEY_BYTES_MAX {
            return Ok(());
        }

        let length = self.key.len();
        let limit = KEY_BYTES_MAX.saturating_sub(longest - length);
        let message = format!(
            "the key has {length} bytes, but a record with these private fields and readers can \
             have at most {limit}, so shorten it"
        );
        Err(Mismatch::new(None, message))
    }

    /// Returns whether the set gives `null` to the former field `name`.
    fn deletes(&self, name: &str) -> bool {
        let fields = self
            .set
            .and_then(|set| Object::parse(set.fields.as_bytes()));
        fields.is_some_and(|fields| is_deletion(self.space, &fields, name))
    }

    /// Returns whether the set deletes a former field from the part of the group called `group`.
    fn deletes_from(&self, group: &str) -> bool {
        self.former_fields.names().any(|name| {
            let source = self.old.sources.get(name);
            source.is_some_and(|source| source == group) && self.deletes(name)
        })
    }

    /// Returns whether the set deletes a former field whose group no longer exists either.
    fn deletes_former_group(&self) -> bool {
        let mut groups = self.old.references.keys();
        groups.any(|group| !self.is_current_group(group) && self.deletes_from(group))
    }

    /// Checks that a set loses exactly those former fields that it names. A caller that states the
    /// whole record has already chosen to leave them out.
    fn check_former_fields(&self, new: &Record) -> Result<(), Mismatch> {
        let Some(set) = self.set else {
            return Ok(());
        };

        let mut lost = Vec::new();
        for name in self.former_fields.names() {
            let Some(source) = self.old.sources.get(name) else {
                continue;
            };
            let is_kept = new.references.get(source) == self.old.references.get(source);
            if is_kept && self.deletes(name) {
                return Err(undeletable(name));
            }

            let has_value = self.former_fields.filled(name).is_some();
            if !is_kept && has_value && !has_field(&set.fields, name) {
                lost.push(name);
            }
        }

        let Some(first) = lost.first() else {
            return Ok(());
        };
        let names = lost.join(", ");
        let message = format!(
            "this write would lose {names}, which the rulebook no longer declares as private. Set \
             {names} to null in the same write, and copy to another field what you want to keep"
        );
        Err(mismatch(first, message))
    }

    fn fields_of(&self, group: &Group, object: &Object) -> Object {
        object.select(|name| group.fields.iter().any(|field| field == name))
    }

    /// Returns the groups that get a new part.
    fn groups_to_write(&self) -> Result<Vec<&Group>, Mismatch> {
        let groups = &self.space.groups;
        let mut written = Vec::from_iter(groups.iter().filter(|group| self.changes(group)));
        if written.is_empty() && self.is_correction {
            written.extend(self.group_to_repeat());
        }
        for group in &written {
            self.check_rewrite(group)?;
        }

        // Each part that goes can make it necessary to write a further group.
        while let Some(group) = self.further_group(&written)? {
            self.check_rewrite(group)?;
            written.push(group);
        }
        Ok(written)
    }

    /// Returns a group that the writer can write again as it is. A lasting one is preferred,
    /// because an erasable one needs an upload.
    fn group_to_repeat(&self) -> Option<&Group> {
        let own = self.space.groups.iter().filter(|group| {
            self.new.parties(group).contains(self.writer)
                && !group.fields.iter().any(|name| self.is_unreadable(name))
        });
        own.min_by_key(|group| group.is_erasable)
    }

    /// Returns a group that must be written together with the `written` ones, because a rulebook
    /// has moved a field between them.
    fn further_group(&self, written: &[&Group]) -> Result<Option<&Group>, Mismatch> {
        let is_kept = |group: &&Group| written.iter().all(|other| other.name != group.name);
        let uncovered = self.uncovered_groups(written);
        for group in self.space.groups.iter().filter(is_kept) {
            let Some(field) = self.displaced_field(group, written) else {
                if uncovered.contains(&group.name) {
                    return Ok(Some(group));
                }
                continue;
            };

            let mut fields = group.fields.iter();
            if let Some(hidden) = fields.find(|name| self.is_unreadable(name)) {
                let message = format!(
                    "this write would lose {field}, which the rulebook has moved to the readers of \
                     {hidden}. One of them must write the record first, and state {field}"
                );
                return Err(mismatch(field, message));
            }
            return Ok(Some(group));
        }
        Ok(None)
    }

    /// Returns a field of `group` whose value is still in its former part, if that part goes.
    fn displaced_field<'a>(&self, group: &'a Group, written: &[&Group]) -> Option<&'a String> {
        group.fields.iter().find(|name| {
            let source = self.old.sources.get(*name);
            self.new.filled(name).is_some()
                && source.is_some_and(|source| self.loses_part(source, written))
        })
    }

    /// Returns whether writing the `written` groups replaces or drops the part of the group `name`.
    pub(super) fn loses_part(&self, name: &str, written: &[&Group]) -> bool {
        if self.is_current_group(name) {
            return written.iter().any(|group| group.name == name);
        }

        let is_needed = !written.is_empty() || self.deletes_former_group();
        is_needed && self.old.hidden.keys().all(|field| is_in(written, field))
    }

    fn is_current_group(&self, name: &str) -> bool {
        self.space.groups.iter().any(|group| group.name == name)
    }

    /// Returns whether the field may have a value that the writer cannot see.
    fn is_unreadable(&self, name: &str) -> bool {
        let hidden = self.old.hidden.get(name);
        hidden.is_some_and(|reason| *reason != Hidden::Forgotten)
    }

    /// Returns whether the caller, or a formula or default, has given the field its value in this
    /// write.
    fn is_stated(&self, name: &str) -> bool {
        let is_derived = self.new.get(name) != self.old.fields.get(name);
        self.new.has(name) && (self.stated.has(name) || is_derived)
    }

    /// Returns those of `parties` for which the field's present part was not written.
    fn new_readers(&self, name: &str, parties: &BTreeSet<String>) -> BTreeSet<String> {
        let source = self.old.sources.get(name);
        match source.and_then(|source| self.old.references.get(source)) {
            Some(reference) => parties - &reference.space.parties,
            None => parties.clone(),
        }
    }

    /// Returns whether the field has a private value that one of `parties` cannot read yet.
    fn gains_reader(&self, name: &str, parties: &BTreeSet<String>) -> bool {
        self.old.sources.contains_key(name)
            && self.new.filled(name).is_some()
            && !self.new_readers(name, parties).is_empty()
    }

    /// Returns whether the set names a field of `group` that another company has stored. A new part
    /// then makes the value independent of that company's data, which a vote can remove.
    ///
    /// A whole record does not count, because it has to repeat every field. It would use quota each
    /// time, and would fail once a party has left.
    fn takes_over(&self, group: &Group) -> bool {
        let Some(set) = self.set else {
            return false;
        };

        group.fields.iter().any(|name| {
            let source = self.old.sources.get(name).unwrap_or(&group.name);
            let reference = self.old.references.get(source);
            has_field(&set.fields, name)
                && reference.is_some_and(|reference| reference.space.writer != self.writer)
        })
    }

    /// Returns whether the write changes the values, the parties or the writer of `group`.
    fn changes(&self, group: &Group) -> bool {
        if self.deletes_from(&group.name) {
            return true;
        }

        let parties = self.new.parties(group);
        let reference = self.old.references.get(&group.name);
        let old = self.fields_of(group, &self.old.fields);
        let new = self.fields_of(group, &self.new);

        let is_hidden = |name: &String| self.old.hidden.contains_key(name);
        let is_empty = |object: &Object| object.names().all(|name| object.filled(name).is_none());
        let had_parties = self.old.fields.parties(group);
        let keeps_parties =
            reference.map_or(&had_parties, |reference| &reference.space.parties) == &parties;

        // This also covers a group that the writer neither sees nor states.
        if reference.is_some() || group.fields.iter().any(is_hidden) {
            // Stating a value again is how a party gives it to a reader that a rulebook has added.
            // If the writer cannot do that, `check_rewrite` refuses the write and says why.
            let is_passed_on =
                |name: &String| self.is_stated(name) && self.gains_reader(name, &parties);
            let can_take_over =
                parties.contains(self.writer) && !group.fields.iter().any(is_hidden);
            return !keeps_parties
                || !new.is_same(&old)
                || group.fields.iter().any(is_passed_on)
                || can_take_over && self.takes_over(group);
        }

        let is_optional = |name: &String| {
            self.space
                .field(name)
                .is_some_and(|field| field.is_optional)
        };
        !(is_empty(&old) && is_empty(&new) && group.fields.iter().all(is_optional))
    }

    fn check_rewrite(&self, group: &Group) -> Result<(), Mismatch> {
        let parties = self.new.parties(group);
        for name in &group.fields {
            let source = self.old.sources.get(name);
            if source.is_some_and(|source| *source != group.name) {
                self.check_may_move(name, group)?;
            }
            self.check_stated(name, &parties)?;
        }
        self.check_readers_known(group)?;
        self.check_party(group)
    }

    fn is_proposed(&self) -> bool {
        !self.cosigners.is_empty()
    }

    /// Checks that the writer is a party, and that a proposal is only for companies that it names.
    /// The ledger would reject a stranger's write too, but the parties could then decrypt it.
    fn check_party(&self, group: &Group) -> Result<(), Mismatch> {
        let old = &self.old.fields;
        let exists = old.names().next().is_some() || !self.old.references.is_empty();
        let is_known = |name: &String| {
            old.has(name)
                || self
                    .space
                    .field(name)
                    .is_some_and(|field| field.is_optional)
        };
        let has_parties = exists && group.reader_fields.iter().all(is_known);
        let record = if has_parties { old } else { &self.new };
        let parties = record.parties(group);
        let is_party = parties.contains(self.writer);

        // A bare key may belong to any company.
        let may_be_party = |who: &Who| who.member().is_none_or(|company| parties.contains(company));
        let fields = group.fields.join(", ");
        if !is_party && !self.cosigners.iter().any(may_be_party) {
            let action = if has_parties {
                "change them or their readers"
            } else {
                "give them their first values"
            };
            let message = format!(
                "only a reader of {fields} can {action}, so one of them must make this write, or \
                 accept it as an agreement"
            );
            return Err(Mismatch::new(None, message));
        }

        // A party's own write is tried first instead, but any proposal can still be rejected.
        if is_party && !self.is_proposed() {
            return Ok(());
        }
        if let Some(company) = self.unnamed_readers(group).first() {
            let message = format!(
                "{company} could read {fields} as soon as this is proposed. Check the key, and \
                 name {company} in an expected value or as a party to the agreement"
            );
            return Err(Mismatch::new(None, message));
        }
        Ok(())
    }

    /// Returns the companies that will read `group` only because a stored record names them.
    fn unnamed_readers(&self, group: &Group) -> BTreeSet<String> {
        let is_expected = |name: &str| self.set.is_some_and(|set| has_field(&set.expected, name));
        let stated = self
            .new
            .select(|name| self.stated.has(name) || is_expected(name));

        let mut unnamed = &self.new.parties(group) - &stated.parties(group);
        for signer in self
            .cosigners
            .iter()
            .filter_map(Who::member)
            .chain([self.writer])
        {
            unnamed.remove(signer);
        }
        unnamed
    }

    /// Checks that the writer can give a field to its present `group`, which the ledger lets only a
    /// reader of that group change.
    fn check_may_move(&self, name: &str, group: &Group) -> Result<(), Mismatch> {
        let parties = self.old.fields.parties(group);
        if self.is_proposed() || parties.contains(self.writer) {
            return Ok(());
        }

        let message = format!(
            "the rulebook has given {name} other readers, so one of them must write the record \
             first, or accept this write as an agreement"
        );
        Err(mismatch(name, message))
    }

    /// Checks that rewriting a field for `parties` neither loses its value nor shows it unasked.
    fn check_stated(&self, name: &str, parties: &BTreeSet<String>) -> Result<(), Mismatch> {
        if self.is_stated(name) {
            return Ok(());
        }

        if self.is_unreadable(name) {
            let step = if self.old.hidden.get(name) == Some(&Hidden::NoKey) {
                "Declare a client with `consortium client readers --add`, or ask a partner to run \
                 `consortium client accept` for a new identity key"
            } else {
                "Write with a key that can read it, or give it a new value"
            };
            let message =
                format!("this write would lose {name}, because this key cannot read it. {step}");
            return Err(mismatch(name, message));
        }

        // An approval covers only the companies that the rulebook itself names. It does not cover
        // those in a record's fields, because another writer may have chosen them.
        let mut unasked = self.new_readers(name, parties);
        let has_name = |group: &&Group| group.fields.iter().any(|field| field == name);
        if let Some(group) = self.approved_groups.iter().find(has_name) {
            unasked.retain(|company| !group.companies.contains(company));
        }
        if unasked.is_empty() || self.new.filled(name).is_none() {
            return Ok(());
        }

        let companies = Vec::from_iter(unasked).join(", ");
        let advice = match self.records_count {
            1 => "Repeat its present value to pass that on, or give it another one. Setting it to \
                  null deletes it from the record"
                .to_owned(),
            count => format!(
                "A value in this set replaces the values of all {count} records, and null deletes \
                 them all. To keep them, use `transact` with a put of each whole record, or choose \
                 \"Pass on each record's own value\" at the desk"
            ),
        };
        let message = format!(
            "this write must also set {name}, because {companies} will be able to read it. {advice}"
        );
        Err(mismatch(name, message))
    }

    /// Checks that the caller knows for whom a set encrypts. Another writer could otherwise choose
    /// that, by changing the record just before.
    fn check_readers_known(&self, group: &Group) -> Result<(), Mismatch> {
        let Some(set) = self.set else {
            return Ok(());
        };
        if self.is_pinned {
            return Ok(());
        }

        let is_stated = |name: &str| has_field(&set.fields, name) || has_field(&set.expected, name);
        let settled = self.space.settled_fields(is_stated);
        for name in &group.reader_fields {
            if !settled.contains(name.as_str()) {
                let fields = group.fields.join(", ");
                let message = format!(
                    "this write must set {name} or name its expected value, because {name} decides \
                     who can read {fields}"
                );
                return Err(mismatch(name, message));
            }
        }
        Ok(())
    }

    fn reference(
        &self,
        group: &Group,
        parties: BTreeSet<String>,
    ) -> Result<PartReference, Mismatch> {
        for name in &group.reader_fields {
            let company = self.new.filled(name).map(serde_json::from_str::<String>);
            let is_valid = self.space.field(name).is_some_and(|field| match company {
                Some(company) => {
                    company.is_ok_and(|company| self.rulebook.can_name(field, &company))
                }
                None => field.is_optional,
            });
            if !is_valid {
                let message = format!("{name} must name a member of the rulebook");
                return Err(mismatch(name, message));
            }
        }

        let space = FieldSpace::new(self.writer, group.is_erasable, parties).ok_or_else(|| {
            let message = "a company with such a name cannot read private fields";
            Mismatch::new(None, message.into())
        })?;
        let digest = sha256(&[&self.seed.0, group.name.as_bytes(), b"/", self.key]);
        let id = digest.0.first_chunk();
        let id = id.expect("a digest is longer than an id");
        Ok(PartReference::new(space, *id))
    }
}

pub(super) fn is_in(groups: &[&Group], field: &String) -> bool {
    groups.iter().any(|group| group.fields.contains(field))
}

pub(super) fn has_field(json: &str, name: &str) -> bool {
    Object::parse(json.as_bytes()).is_some_and(|object| object.has(name))
}

fn references_json(references: &BTreeMap<String, PartReference>) -> String {
    let texts = references
        .iter()
        .map(|(group, reference)| (group, reference.to_string()));
    let texts: BTreeMap<&String, String> = texts.collect();
    serde_json::to_string(&texts).expect("strings must serialize to JSON")
}
