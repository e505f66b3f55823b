//! Rewrites an operation on whole records into one on public records and parts.
//!
//! Each record is read first, and is written on the condition that its version is still the same. A
//! retry reads the versions that its earlier attempt names, and so builds the same operation.
//!
//! Invariants:
//! - No value, condition or set for a space with private fields passes unexamined. Enforced by
//!   `space_of`, which fails if the rulebook does not explain the space.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::records::{
    Condition, FieldSet, Operation, Proposal, Transaction, Update, Who,
};
use consortium_crypto::{Digest, sha256};
use consortium_rulebook::{Group, Mismatch, Rulebook, Space};
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::erasure::{refuse_proposed_refill, refuse_refills};
use super::object::Object;
use super::open::{Opening, Record, read_boxed};
use super::pending::Current;
use super::rules::Seen;
use super::split::{Write, check_names, is_declared_in, is_deletion, is_private_in};
use crate::confidential::{ConfidentialError, Form, is_private, join, split};
use crate::entries::listing::FETCHES_MAX;
use crate::entries::reader::Fetching;
use crate::entries::{Entries, Error};
use crate::write::first_attempt::id_in_use;

/// A condition that no key fulfils.
const NEVER: Condition = Condition::Version(u64::MAX);

/// The number of ordinary conditions and changes that the ledger allows in an agreement or update.
const ORDINARY_KEYS_MAX: usize = 256;

/// An operation without any private field in plain text, apart from its parts.
#[derive(Clone)]
pub(super) struct SplitOperation {
    form: Form,
    transaction: Transaction,
    /// The keys and the plain text of the parts.
    pub(super) parts: Vec<(Bytes, Bytes)>,
    /// The positions of the conditions that the records are unchanged.
    pub(super) guards: Range<usize>,
    /// The key of an existing record that gets a new party.
    pub(super) handed_over: Option<Bytes>,
}

impl SplitOperation {
    /// Encodes the operation with its `parts`, which must be sealed before it is signed.
    pub(super) fn encode(self) -> Result<Bytes, Error> {
        let mut transaction = self.transaction;
        for (key, part) in self.parts {
            transaction = transaction.put(key, part);
        }
        join::<Error>(self.form, transaction).map_err(Error::of_confidential)
    }
}

/// The state of splitting one operation.
pub(super) struct Splitter<'a> {
    opening: Opening,
    book: Arc<Rulebook>,
    /// The prefixes of the operation's spaces that have private fields.
    marked: &'a BTreeSet<Bytes>,
    writer: Who,
    seed: Digest,
    /// The transaction of an earlier attempt, whose versions are used again.
    earlier: Option<Transaction>,
    /// The keys whose fields that attempt has left to the members to set.
    earlier_set_keys: BTreeSet<Bytes>,
}

impl Entries {
    /// Splits the records that `operation` has for the spaces in `marked`. The same `seed` and the
    /// `earlier` operation give the same result again.
    pub(super) async fn split_operation(
        &self,
        operation: &[u8],
        marked: &BTreeSet<Bytes>,
        seed: Digest,
        earlier: Option<&[u8]>,
    ) -> Result<SplitOperation, Error> {
        let (form, transaction) =
            split(operation).ok_or_else(|| Error::invalid("the operation is malformed"))?;
        let opening = Opening::new(&Self {
            fetching: Fetching::All,
            ..self.clone()
        });

        // Reading ahead lets the first record share a round trip with the rulebook.
        let first = transaction.changes.first().map(|(key, _)| key.clone());
        let first = first.filter(|key| is_marked(marked, key) && earlier.is_none());
        let read_first = async {
            match first {
                Some(key) => read_boxed(&opening.ledger, key).await.map(Some),
                None => Ok(None),
            }
        };
        let about_writer = try_join(opening.ledger.rulebook(), self.writer()?.own_name());
        let ((book, writer), first) = try_join(about_writer, read_first).await?;

        let mut earlier = earlier.and_then(split);
        let earlier_sets = earlier.iter_mut().flat_map(|(form, _)| take_sets(form));
        let earlier_set_keys = earlier_sets.flat_map(|set| set.keys).collect();

        let splitter = Splitter {
            book: book.ok_or_else(|| undeclared(&Bytes::new()))?,
            opening,
            marked,
            writer,
            seed,
            earlier: earlier.map(|(_, transaction)| transaction),
            earlier_set_keys,
        };
        first
            .into_iter()
            .for_each(|entry| splitter.opening.supply(entry));
        splitter.run(form, transaction).await
    }
}

fn is_marked(marked: &BTreeSet<Bytes>, key: &[u8]) -> bool {
    marked.iter().any(|prefix| key.starts_with(prefix))
}

fn undeclared(key: &Bytes) -> Error {
    let message = "the space has private fields, but the rulebook in effect does not declare them, \
                   or needs a later release";
    Error::record(key, Mismatch::new(None, message.into()))
}

impl Splitter<'_> {
    fn space_of(&self, key: &Bytes) -> Result<&Space, Error> {
        let space = self.book.space_of(key);
        let space = space.filter(|space| space.has_private_fields());
        space.ok_or_else(|| undeclared(key))
    }

    async fn run(&self, mut form: Form, mut all: Transaction) -> Result<SplitOperation, Error> {
        let mut signers = vec![self.writer.to_string()];
        if let Form::Propose(proposal) = &form {
            signers.extend(proposal.parties.iter().map(ToString::to_string));
        }

        // The members set public fields themselves. Any other set becomes a put.
        let mut sets = take_sets(&mut form);
        let mut own_sets = BTreeMap::new();
        let mut set_sizes = BTreeMap::new();
        let mut undecided = BTreeMap::new();
        for (index, set) in sets.iter_mut().enumerate() {
            let keys_count = set.keys.len();
            for key in self.keys_to_rewrite(set)? {
                // Only the record shows whether a change of its readers needs a new part. A single
                // record is always put, because a put starts again if another writer is faster.
                if keys_count > 1 && !names_private_field(self.space_of(&key)?, set) {
                    if self.earlier_set_keys.contains(&key) {
                        continue;
                    }
                    if self.earlier.is_none() {
                        undecided.insert(key.clone(), index);
                    }
                }

                set.keys.remove(&key);
                let own = FieldSet::new([key.clone()], &set.fields).only_if(&set.expected);
                all.changes.push((key.clone(), Some(Bytes::new())));
                set_sizes.insert(key.clone(), keys_count);
                own_sets.insert(key, own);
            }
        }

        let mut current = self.read_records(&all).await?;
        if matches!(form, Form::Propose(_)) {
            for (key, now) in &mut current {
                Box::pin(self.opening.find_erased_groups(key, now)).await?;
            }
        }
        if self.earlier.is_none() {
            refuse_refills(&all, &own_sets, &current)?;
        }
        self.hide_compared_values(&mut all, &current);

        let pinned = pinned_keys(&all);

        let mut parts = Vec::new();
        let mut guards = Vec::new();
        let mut handed_over = None;
        let mut without_parts = BTreeMap::new();
        let mut writes = Vec::new();
        let mut changes = BTreeMap::new();
        for (key, value) in &mut all.changes {
            let Some(value) = value else {
                changes.insert(key.clone(), Seen::Absent);
                continue;
            };
            let Some(current) = current.get(key) else {
                changes.insert(key.clone(), Seen::plain(value));
                continue;
            };

            let company = self.writer.member().unwrap_or_default();
            let approved = self.opening.ledger.approved_groups(key, company).await?;
            let set = own_sets.get(key);
            let mut write = self.write(key, value, set, current, &approved)?;
            write.records_count = set_sizes.get(key).copied().unwrap_or(1);
            write.is_pinned = pinned.contains(key);
            write.is_proposed = matches!(form, Form::Propose(_));
            let mut split = write
                .split()
                .map_err(|mismatch| Error::record(key, mismatch))?;
            if self.earlier.is_none() {
                let stated = set.map_or(&value[..], |set| set.fields.as_bytes());
                current
                    .check_unread_former_fields(self.space_of(key)?, stated, &split.record)
                    .map_err(|mismatch| Error::record(key, mismatch))?;
                if matches!(form, Form::Propose(_)) {
                    let space = self.space_of(key)?;
                    refuse_proposed_refill(space, key, &current.record, &split.record)?;
                }
            }

            for company in new_parties(&current.record, &split.record) {
                require_party(&form, &self.writer, company, key)?;
                handed_over = Some(key.clone());
            }
            if split.adds_reader {
                handed_over = Some(key.clone());
            }

            // If the record gets a part in the meantime, the ledger's rules reject the set.
            match undecided.get(key) {
                Some(index) if split.parts.is_empty() => {
                    without_parts.insert(key.clone(), *index);
                }
                Some(_) | None => guards.push((key.clone(), Condition::Version(current.version))),
            }
            *value = split.public;
            parts.append(&mut split.parts);
            writes.push((key.clone(), current.seen(), split.record.seen()));
            changes.insert(key.clone(), split.record.seen());
        }

        if self.earlier.is_none() {
            writes.extend(self.opening.effects_of_sets(&self.book, &sets).await?);
            let checked = self
                .opening
                .check_pending(&self.book, writes, changes, &signers);
            checked.await?;
        }

        all.changes
            .retain(|(key, _)| !without_parts.contains_key(key));
        for (key, index) in without_parts {
            sets[index].keys.insert(key);
        }
        sets.retain(|set| !set.keys.is_empty());

        // A title and other markers must remain the last conditions.
        let is_marker = |key: &Bytes| key.starts_with(b"_") && !is_private(key);
        let last = all.conditions.iter().rposition(|(key, _)| !is_marker(key));
        let start = last.map_or(0, |last| last + 1);
        let positions = start..start + guards.len();
        all.conditions.splice(start..start, guards);

        let form = with_sets(form, sets);
        check_room(&form, &all, positions.len(), parts.len(), own_sets.len())?;
        Ok(SplitOperation {
            form,
            transaction: all,
            parts,
            guards: positions,
            handed_over,
        })
    }

    /// Returns the keys of `set` whose fields the members cannot set.
    fn keys_to_rewrite(&self, set: &FieldSet) -> Result<Vec<Bytes>, Error> {
        let not_object = || Error::invalid("the fields to set must be a JSON object");
        let fields = Object::parse(set.fields.as_bytes()).ok_or_else(not_object)?;
        let expected = Object::parse(set.expected.as_bytes()).ok_or_else(not_object)?;

        let mut keys = Vec::new();
        let mut private_names = BTreeSet::new();
        for key in set.keys.iter().filter(|key| is_marked(self.marked, key)) {
            let space = self.space_of(key)?;
            let names = fields.names().chain(expected.names());
            private_names.extend(names.filter(|name| is_private_in(space, name)));

            // Only the record shows whether an unknown name is a slip, or a field to be deleted.
            let stated = fields.select(|name| !is_deletion(space, &fields, name));
            let has_deletion = fields.names().any(|name| !stated.has(name));
            let named = check_names(space, &stated).and_then(|()| check_names(space, &expected));
            named.map_err(|mismatch| Error::record(key, mismatch))?;

            let needs_reader = space.groups.iter().any(|group| {
                let is_named = |name: &String| fields.has(name) || expected.has(name);
                group.fields.iter().any(is_named)
                    || group.reader_fields.iter().any(|name| fields.has(name))
            });
            if needs_reader || has_deletion {
                keys.push(key.clone());
            }
        }

        for name in private_names {
            self.require_private_for_all(set, name)?;
        }
        Ok(keys)
    }

    /// Fails if `set` would publish, for one of its keys, a value that is private for another.
    fn require_private_for_all(&self, set: &FieldSet, name: &str) -> Result<(), Error> {
        for key in &set.keys {
            let space = self.book.space_of(key);
            if !is_marked(self.marked, key) || !space.is_some_and(|own| is_private_in(own, name)) {
                let message =
                    format!("{name} is private for another key, but would be public for this one");
                return Err(Error::record(
                    key,
                    Mismatch::new(Some(name.into()), message),
                ));
            }
        }
        Ok(())
    }

    /// Reads the records that `all` writes, or compares with a value.
    async fn read_records(&self, all: &Transaction) -> Result<BTreeMap<Bytes, Current>, Error> {
        let mut keys = BTreeSet::new();
        for (key, condition) in &all.conditions {
            if matches!(condition, Condition::Value(_)) {
                keys.insert(key.clone());
            }
        }
        let written = all.changes.iter().filter(|(_, value)| value.is_some());
        keys.extend(written.map(|(key, _)| key.clone()));
        keys.retain(|key| is_marked(self.marked, key));

        // If the caller requires that a key was never written, the ledger checks that for us.
        let mut current = BTreeMap::new();
        for (key, condition) in &all.conditions {
            if *condition == Condition::Version(0) && keys.remove(key) {
                self.space_of(key)?;
                current.insert(key.clone(), Current::default());
            }
        }

        let mut reads = Vec::new();
        for key in keys {
            reads.push(self.read_record(key));
        }
        let read: Vec<_> = stream::iter(reads)
            .buffered(FETCHES_MAX)
            .try_collect()
            .await?;
        current.extend(read);
        Ok(current)
    }

    async fn read_record(&self, key: Bytes) -> Result<(Bytes, Current), Error> {
        let space = self.space_of(&key)?;
        let mut current = self.read_version(&key).await?;
        current.set_aside_former_fields(space);
        let unread = self
            .opening
            .unread_former_fields(&key, &current.record, space, current.block);
        let unread = Box::pin(unread).await?;
        current.unread_former_fields = unread;
        Ok((key, current))
    }

    async fn read_version(&self, key: &Bytes) -> Result<Current, Error> {
        let Some(earlier) = &self.earlier else {
            return self.opening.current(key, None).await;
        };

        let mut conditions = earlier.conditions.iter();
        match conditions.rfind(|(guarded, _)| guarded == key) {
            Some((_, Condition::Version(0 | u64::MAX))) => Ok(Current::default()),
            Some((_, Condition::Version(number))) => self.opening.current(key, Some(*number)).await,
            Some(_) | None => Err(id_in_use().into()),
        }
    }

    /// Replaces each condition on a record's value with one on its version.
    fn hide_compared_values(&self, all: &mut Transaction, current: &BTreeMap<Bytes, Current>) {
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

    fn write<'a>(
        &'a self,
        key: &'a Bytes,
        value: &[u8],
        set: Option<&'a FieldSet>,
        current: &'a Current,
        approved_groups: &'a [Group],
    ) -> Result<Write<'a>, Error> {
        let refuse = |field: Option<&String>, message: String| {
            Error::record(key, Mismatch::new(field.cloned(), message))
        };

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

        let space = self.space_of(key)?;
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

        Ok(Write {
            book: &self.book,
            space,
            key,
            writer: self.writer.member().unwrap_or_default(),
            approved_groups,
            // An id can be used again after a day, and a part is written only once.
            seed: sha256(&[&self.seed.0, &current.version.to_le_bytes()]),
            old: &current.record,
            former_fields: former,
            new,
            set,
            records_count: 1,
            is_pinned: false,
            is_proposed: false,
        })
    }
}

/// Returns whether `set` sets or compares a private field of `space`, or deletes a former field.
fn names_private_field(space: &Space, set: &FieldSet) -> bool {
    let needs_reader = |name: &str| is_private_in(space, name) || !is_declared_in(space, name);
    [&set.fields, &set.expected].into_iter().any(|json| {
        let object = Object::parse(json.as_bytes());
        object.is_none_or(|object| object.names().any(needs_reader))
    })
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
    Err(Error::record(key, Mismatch::new(None, message)))
}

/// Returns the keys whose version `transaction` requires.
fn pinned_keys(transaction: &Transaction) -> BTreeSet<Bytes> {
    let conditions = transaction.conditions.iter();
    let on_versions =
        conditions.filter(|(_, condition)| matches!(condition, Condition::Version(_)));
    on_versions.map(|(key, _)| key.clone()).collect()
}

fn take_sets(form: &mut Form) -> Vec<FieldSet> {
    match form {
        Form::Update(sets) => std::mem::take(sets),
        Form::Propose(proposal) => proposal
            .update
            .take()
            .map_or_else(Vec::new, |update| update.sets),
        Form::Get | Form::Write | Form::Transact | Form::Accept(..) => Vec::new(),
    }
}

/// Reverses [`take_sets`]. An update without sets becomes an ordinary transaction.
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

/// Returns the keys that `operation` writes.
pub(super) fn written_keys(operation: &[u8]) -> BTreeSet<Bytes> {
    let decoded = Operation::from_bytes(operation).ok();
    let all = match decoded.as_ref().and_then(Operation::outline) {
        Some(outline) => outline.into_owned(),
        None => split(operation).map(|(_, all)| all).unwrap_or_default(),
    };
    all.changes.into_iter().map(|(key, _)| key).collect()
}
