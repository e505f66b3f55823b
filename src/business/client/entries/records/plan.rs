//! Decides what a write of whole records sends, without any I/O.
//!
//! The command line, agreements, the desk, the outbox and `import` all execute this one plan. Each
//! record is written on the condition that its version is still the one in the facts.
//!
//! Invariants:
//! - What is sent as plain text has only public fields. Asserted in `plan`.
//! - A plan states a count of erasures by itself only if each of its erasable values could still be
//!   read after that count. Enforced by `erasure_guard`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use consortium_crypto::sha256;
use consortium_records::unstable::{erasure_count_key, split_open_key, stated_erasures};
use consortium_records::{Condition, FieldSet, FieldSpace, Proposal, Transaction, Update, Who};
use consortium_rulebook::{Mismatch, Space};

use super::facts::Facts;
use super::numbers::takes_next_number;
use super::object::Object;
use super::open::Record;
use super::pending::{Current, Effect};
use super::request::{Request, Terms, is_keyless, is_marked, values_in};
use super::split::{Split, Write, is_deletion, is_private_in};
use crate::confidential::{ConfidentialError, Form, NEVER, is_private, join};
use crate::entries::Error;

/// The number of ordinary conditions and changes that the ledger allows in an agreement or update.
const ORDINARY_KEYS_MAX: usize = 256;

/// An operation without any private field in plain text, apart from its parts.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) form: Form,
    pub(super) transaction: Transaction,
    /// The keys and the plain text of the parts. The erasable ones are uploaded instead of signed.
    pub(super) parts: Vec<(Bytes, Bytes)>,
    /// The positions of the conditions that the records are unchanged.
    pub(super) guards: Range<usize>,
    /// A record for which a dry run must pass first, because a company that is not to read a failed
    /// write could decrypt it.
    pub(super) needs_dry_run: Option<Bytes>,
    /// The changes of whole records, which the private rules must allow.
    pub(super) effects: Vec<Effect>,
}

impl Plan {
    /// Returns the companies that can decrypt a part, whether or not the write succeeds.
    pub(super) fn readers(&self) -> BTreeSet<String> {
        let spaces = self.parts.iter().filter_map(|(key, _)| FieldSpace::of(key));
        spaces.flat_map(|(space, _)| space.parties).collect()
    }

    /// Returns the keys that it changes, apart from the parts.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        self.form.changed_keys(&self.transaction)
    }

    /// Makes the write start again if one of these keys no longer has its version. A proposal takes
    /// none, because others execute before it. Its acceptances state their own.
    pub(super) fn add_guards(&mut self, versions: Vec<(Bytes, u64)>) {
        if matches!(self.form, Form::Propose(_)) {
            return;
        }

        for (key, version) in versions {
            let conditions = &mut self.transaction.conditions;
            if !conditions.iter().any(|(guarded, _)| *guarded == key) {
                conditions.insert(self.guards.end, (key, Condition::Version(version)));
                self.guards.end += 1;
            }
        }
    }

    /// Encodes the operation with its `parts`, which must be sealed before it is signed.
    pub(super) fn encode(self) -> Result<Bytes, Error> {
        let mut transaction = self.transaction;
        for (key, part) in self.parts {
            transaction = transaction.put(key, part);
        }
        Ok(join::<Error>(self.form, transaction)?)
    }
}

/// Returns what must be sent for `request`, or why nothing may be.
pub(super) fn plan(request: &Request, facts: &Facts<'_>) -> Result<Plan, Error> {
    let mut all = request.transaction.clone();
    hide_compared_values(&mut all, &facts.records);
    let planner = Planner {
        request,
        facts,
        pinned: pinned_keys(&all),
        stated: stated_erasures(&all),
        stated_earlier: request.earlier.as_ref().map(stated_erasures),
    };

    let mut sets = request.sets.clone();
    let mut parts = Vec::new();
    let mut guards = Vec::new();
    let mut effects = Vec::new();
    let mut needs_dry_run = None;
    let mut records = 0;
    let mut new_keys = Vec::new();
    let mut form = request.form.clone();
    for (key, value) in std::mem::take(&mut all.changes) {
        let (Some(whole), Some(current)) = (&value, facts.records.get(&key)) else {
            all.changes.push((key, value));
            continue;
        };

        let space = facts.terms.space_of(&key)?;
        let own = request.own_sets.get(&key);
        let set = own.map(|own| &own.set);
        let stated = set.map_or(&whole[..], |set| set.fields.as_bytes());
        let stated = Object::parse(stated).unwrap_or_default();

        // Only a lost race for a number is a reason to start again if a derived key is taken.
        let is_new = is_keyless(&key, space);
        let (key, new) = match facts.completed.get(&key) {
            Some(completed) => (completed.key.clone(), completed.fields.clone()),
            None => (key.clone(), new_record(space, &key, whole, set, current)?),
        };
        let json = new.to_json();
        if is_new && !takes_next_number(space, &stated) {
            new_keys.push((key.clone(), Condition::Version(0)));
        } else if is_new && split_open_key(&key).is_some() {
            // Only the result of a transaction can report a number.
            if matches!(form, Form::Write) {
                form = Form::Transact;
            }
            all.changes.push((key, Some(json)));
            continue;
        }

        if !space.has_private_fields() {
            if is_new || !request.creates(&key, space) {
                guards.push((key.clone(), Condition::Version(current.version)));
            }
            records += 1;
            all.changes.push((key, Some(json)));
            continue;
        }

        let split = planner.split(&key, new, &stated, current)?;
        effects.push(current.effect(&key, split.record.seen()));
        if planner.needs_dry_run(&key, current, &split)? {
            needs_dry_run = Some(key.clone());
        }

        // If the record gets a part in the meantime, the ledger's rules reject the set.
        if let Some(own) = own
            && let Some(index) = own.returns_to
            && split.parts.is_empty()
        {
            sets[index].keys.insert(key);
            continue;
        }

        records += 1;
        guards.push((key.clone(), Condition::Version(current.version)));
        guards.extend(planner.erasure_guard(&key, current, &split)?);
        parts.extend(split.parts);
        all.changes.push((key, Some(split.public)));
    }

    sets.retain(|set| !set.keys.is_empty());
    assert!(
        is_public(&all, &sets, facts.terms)?,
        "a plan must not have a private field as plain text"
    );

    insert_guards(&mut all, new_keys);
    let guards = insert_guards(&mut all, guards);
    let form = with_sets(form, sets);
    check_room(&form, &all, records, parts.len(), request.own_sets.len())?;
    Ok(Plan {
        form,
        transaction: all,
        parts,
        guards,
        needs_dry_run,
        effects,
    })
}

/// Makes the decisions about single records.
struct Planner<'a> {
    request: &'a Request,
    facts: &'a Facts<'a>,
    /// The keys whose version the caller requires.
    pinned: BTreeSet<Bytes>,
    /// The counts of erasures that the caller states, and those of the earlier attempt.
    stated: BTreeMap<Bytes, u64>,
    stated_earlier: Option<BTreeMap<Bytes, u64>>,
}

impl Planner<'_> {
    /// Divides the record `new`, which the request makes of `current` with the `stated` fields.
    fn split(
        &self,
        key: &Bytes,
        new: Object,
        stated: &Object,
        current: &Current,
    ) -> Result<Split, Error> {
        let Self { request, facts, .. } = self;
        let space = facts.terms.space_of(key)?;
        let own = request.own_sets.get(key);
        let set = own.map(|own| &own.set);
        let write = Write {
            rulebook: facts.terms.rulebook,
            space,
            key,
            writer: facts.writer.member().unwrap_or_default(),
            approved_groups: &facts.past_of(key).approved_groups,
            // An older format lets an id be used again, and a part is written only once.
            seed: sha256(&[&request.seed.0, &current.version.to_le_bytes()]),
            old: &current.record,
            former_fields: &current.former_fields,
            superseded: &current.superseded,
            new,
            stated,
            set,
            records_count: own.map_or(1, |own| own.records_count),
            is_correction: current.dispute.is_some() && set.is_none(),
            is_pinned: self.pinned.contains(key),
            cosigners: &request.cosigners,
        };
        let refuse = |mismatch| Error::record(key, mismatch);
        let split = write.split().map_err(refuse)?;

        // A retry only has to reproduce its earlier attempt, which has passed these checks.
        if request.earlier.is_some() {
            return Ok(split);
        }

        write.check_superseded(&split.record).map_err(refuse)?;
        current
            .check_unread_former_fields(space, stated, &split.record)
            .map_err(refuse)?;
        Ok(split)
    }

    /// Returns whether the write must be tried first. Fails if not even that would be safe.
    fn needs_dry_run(&self, key: &Bytes, current: &Current, split: &Split) -> Result<bool, Error> {
        let newcomers = new_parties(&current.record, &split.record);
        for company in &newcomers {
            require_party(&self.request.form, &self.facts.writer, company, key)?;
        }

        // A proposal can be rejected after any dry run, so it names its readers beforehand.
        let may_surprise = split.has_unnamed_reader && self.request.cosigners.is_empty();
        Ok(!newcomers.is_empty() || split.adds_reader || may_surprise)
    }

    /// Returns the condition that lets an erased record get new parts. Fails if they have a value
    /// that may be older than the erasure, unless the caller has stated the count itself.
    fn erasure_guard(
        &self,
        key: &Bytes,
        current: &Current,
        split: &Split,
    ) -> Result<Option<(Bytes, Condition)>, Error> {
        let count_key = erasure_count_key(key);
        if self.stated.contains_key(&count_key) {
            return Ok(None);
        }

        let is_first_value = |name: &&String| {
            split.record.fields.filled(name).is_some()
                && current.record.fields.filled(name).is_none()
        };
        if let Some(name) = current.renamed_fields.iter().find(is_first_value) {
            return Err(Error::Erased {
                key: key.clone(),
                field: name.clone(),
            });
        }

        if split.parts.is_empty() {
            return Ok(None);
        }
        if let Some(earlier) = &self.stated_earlier {
            let count = earlier.get(&count_key).copied();
            return Ok(count.map(|count| (count_key, Condition::Version(count))));
        }

        // An erasure from before the ledger counted them shows only in the record.
        if current.erasures == 0 && current.record.erased_groups.is_empty() {
            return Ok(None);
        }

        for name in &self.facts.past_of(key).erasable_fields {
            let new = split.record.fields.filled(name);
            if new.is_some() && new != current.record.fields.get(name) {
                return Err(Error::Erased {
                    key: key.clone(),
                    field: name.clone(),
                });
            }
        }
        Ok(Some((count_key, Condition::Version(current.erasures))))
    }
}

/// Returns the whole record that `set` makes of `current`, or else the one in `value`.
pub(super) fn new_record(
    space: &Space,
    key: &Bytes,
    value: &[u8],
    set: Option<&FieldSet>,
    current: &Current,
) -> Result<Object, Error> {
    let refuse = |field: Option<&String>, message: String| {
        Error::record(key, Mismatch::new(field.cloned(), message))
    };

    if set.is_some() {
        current.require_no_breach(key)?;
    }

    // The answer would be wrong, because a hidden field looks like an absent one. An erased
    // field is absent for everybody.
    let expected = set.and_then(|set| Object::parse(set.expected.as_bytes()));
    let hidden = current.record.hidden.keys();
    let mut hidden = hidden.filter(|name| !current.is_erased(name));
    if let Some(name) =
        hidden.find(|name| expected.as_ref().is_some_and(|expected| expected.has(name)))
    {
        let message = format!("this key cannot read {name}, so it cannot compare it");
        return Err(refuse(Some(name), message));
    }

    let new = match set {
        Some(set) => {
            let after = current.after(key, set)?;
            after.select(|name| !(current.may_have(name) && is_deletion(space, &after, name)))
        }
        None => {
            let whole = Object::parse(value)
                .ok_or_else(|| refuse(None, "the value must be a JSON object".into()))?;
            let is_given_up =
                |name: &str| current.is_unread_former(name) && is_deletion(space, &whole, name);
            whole.select(|name| !is_given_up(name))
        }
    };
    // A program that reads a record and writes it back must not publish what it has decrypted.
    let former = &current.former_fields;
    let is_copied =
        |name: &&str| former.filled(name).is_some() && new.get(name) == former.get(name);
    if let Some(name) = former.names().find(is_copied) {
        let message = format!(
            "{name} was private when it was written, and no longer is. Leave it out, or \
                 publish it with a set of only that field"
        );
        return Err(refuse(Some(&name.to_owned()), message));
    }

    Ok(new)
}

/// Replaces each condition on a record's value with one on its version.
fn hide_compared_values(all: &mut Transaction, current: &BTreeMap<Bytes, Current>) {
    for (key, condition) in &mut all.conditions {
        if let Condition::Value(expected) = condition
            && let Some(current) = current.get(key)
        {
            *condition = if current.has_value(expected) {
                Condition::Version(current.version)
            } else {
                NEVER
            };
        }
    }
}

/// Returns whether all values for the spaces with private fields have only public ones.
fn is_public(all: &Transaction, sets: &[FieldSet], terms: Terms<'_>) -> Result<bool, Error> {
    let mut values = values_in(all, sets);
    for (key, condition) in &all.conditions {
        if let Condition::Value(value) = condition {
            values.push((key, value));
        }
    }
    values.retain(|(key, _)| is_marked(terms.marked, key));
    for (key, value) in values {
        let space = terms.space_of(key)?;
        let object = Object::parse(value).unwrap_or_default();
        if object.names().any(|name| is_private_in(space, name)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds `guards` to the conditions, and returns their positions.
fn insert_guards(all: &mut Transaction, guards: Vec<(Bytes, Condition)>) -> Range<usize> {
    // A title and other markers must remain the last conditions.
    let is_marker = |key: &Bytes| key.starts_with(b"_") && !is_private(key);
    let last = all.conditions.iter().rposition(|(key, _)| !is_marker(key));
    let start = last.map_or(0, |last| last + 1);
    let positions = start..start + guards.len();
    all.conditions.splice(start..start, guards);
    positions
}

/// Explains why an operation that the caller has kept small is too large once it has been split.
/// `set_records` is the number of records that the caller has changed with a set.
fn check_room(
    form: &Form,
    all: &Transaction,
    records: usize,
    parts: usize,
    set_records: usize,
) -> Result<(), Error> {
    let count = all.conditions.len() + all.changes.len() + parts;
    let is_limited = matches!(form, Form::Propose(_) | Form::Update(_));
    if !is_limited || records == 0 || count <= ORDINARY_KEYS_MAX {
        return Ok(());
    }

    let fitting = records * ORDINARY_KEYS_MAX / count;
    let mut reason = format!(
        "this needs {count} conditions and changes, but there is room for {ORDINARY_KEYS_MAX}, \
         because each of the {records} records that it rewrites needs two, and one more for each \
         encrypted group of fields. Divide it into steps of about {fitting} such records"
    );
    if set_records > 1 && parts < records {
        reason += ". A set that names a private field rewrites all its records, so leave that \
                   field out for those that have no private values, and set them separately";
    }
    Err(Error::Confidential(ConfidentialError::Invalid { reason }))
}

/// Returns the companies for which `new` has a group that they could not read in `old`.
fn new_parties<'a>(old: &'a Record, new: &'a Record) -> BTreeSet<&'a String> {
    let mut companies = BTreeSet::new();
    for (group, reference) in &new.references {
        if let Some(before) = old.references.get(group) {
            companies.extend(reference.space.parties.difference(&before.space.parties));
        }
    }
    companies
}

/// Fails if a proposal hands a record over to a `company` that has no part in the agreement. That
/// company could read the fields at once, even if the parties reject it.
fn require_party(form: &Form, writer: &Who, company: &str, key: &Bytes) -> Result<(), Error> {
    let Form::Propose(proposal) = form else {
        return Ok(());
    };
    let mut parties = proposal.parties.iter().chain([writer]);
    if parties.any(|party| party.member() == Some(company)) {
        return Ok(());
    }

    let message = format!(
        "{company} could read its private fields as soon as this is proposed, so it must be a \
         party to the agreement"
    );
    Err(Error::whole_record(key, message))
}

/// Returns the keys whose version `transaction` requires.
fn pinned_keys(transaction: &Transaction) -> BTreeSet<Bytes> {
    let conditions = transaction.conditions.iter();
    let on_versions =
        conditions.filter(|(_, condition)| matches!(condition, Condition::Version(_)));
    on_versions.map(|(key, _)| key.clone()).collect()
}

/// Puts `sets` back into `form`. An update without sets becomes an ordinary transaction.
fn with_sets(form: Form, sets: Vec<FieldSet>) -> Form {
    match form {
        Form::Update(_) if sets.is_empty() => Form::Transact,
        Form::Update(_) => Form::Update(sets),
        Form::Propose(proposal) if !sets.is_empty() => {
            let update = Update::new(Transaction::default(), sets);
            Form::Propose(Proposal::of_update(
                proposal.parties,
                proposal.seconds,
                update,
            ))
        }
        Form::Get | Form::Write | Form::Transact | Form::Propose(_) | Form::Accept(..) => form,
    }
}
