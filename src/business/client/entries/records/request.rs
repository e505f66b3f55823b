//! A caller's operation on whole records, sorted by who sets their fields. It makes no request.
//!
//! The members set public fields themselves. Any other set becomes a put of the whole record.
//!
//! Invariants:
//! - No value, condition or set for a space with private fields passes unexamined. Enforced by
//!   `space_of`, which fails if the rulebook does not explain the space.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_records::{Condition, FieldSet, Mode, Transaction, Who};
use consortium_rulebook::{Mismatch, Rulebook, Space};

use super::object::Object;
use super::split::{check_names, is_declared_in, is_deletion, is_private_in};
use crate::confidential::{Form, split};
use crate::entries::Error;

/// The write that a caller has requested.
pub(super) struct Request {
    pub(super) form: Form,
    /// The ordinary conditions and changes, with an empty put for each of `own_sets`.
    pub(super) transaction: Transaction,
    /// The sets that are left to the members.
    pub(super) sets: Vec<FieldSet>,
    /// The sets that the client applies itself, by key.
    pub(super) own_sets: BTreeMap<Bytes, OwnSet>,
    /// The parties that have to accept it, if it is a proposal.
    pub(super) cosigners: BTreeSet<Who>,
    /// Makes the ids of the parts.
    pub(super) seed: Digest,
    /// The transaction of an earlier attempt, whose versions a retry must use again.
    pub(super) earlier: Option<Transaction>,
}

/// The part of a set that concerns one record.
pub(super) struct OwnSet {
    pub(super) set: FieldSet,
    /// The number of records to which the caller gives the same values.
    pub(super) records_count: usize,
    /// The position of the set to which the record returns if it needs no new part.
    pub(super) returns_to: Option<usize>,
}

/// The rulebook in effect, with the ledger's word on which spaces have private fields.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) rulebook: &'a Rulebook,
    pub(super) marked: &'a BTreeSet<Bytes>,
}

impl Request {
    /// Decodes `operation`. The same `seed` and the `earlier` operation lead to the same plan.
    pub(super) fn new(
        operation: &[u8],
        terms: Terms<'_>,
        seed: Digest,
        earlier: Option<&[u8]>,
    ) -> Result<Self, Error> {
        let (mut form, mut transaction) =
            split(operation).ok_or_else(|| Error::invalid("the operation is malformed"))?;
        let earlier = earlier.and_then(split);
        let earlier_sets = earlier.iter().flat_map(|(form, _)| form.sets());
        let left_to_members = BTreeSet::from_iter(earlier_sets.flat_map(|set| &set.keys));

        let mut sets = take_sets(&mut form);
        let mut own_sets = BTreeMap::new();
        for (index, set) in sets.iter_mut().enumerate() {
            let records_count = set.keys.len();
            for key in terms.keys_to_rewrite(set)? {
                // Only the record shows whether a change of its readers needs a new part. A single
                // record is always put, because a put starts again if another writer is faster.
                let is_undecided = records_count > 1 && !needs_client(terms.space_of(&key)?, set);
                if is_undecided && left_to_members.contains(&key) {
                    continue;
                }

                let own = OwnSet {
                    set: FieldSet::new([key.clone()], &set.fields).only_if(&set.expected),
                    records_count,
                    returns_to: (is_undecided && earlier.is_none()).then_some(index),
                };
                set.keys.remove(&key);
                transaction.changes.push((key.clone(), Some(Bytes::new())));
                own_sets.insert(key, own);
            }
        }

        let mut cosigners = BTreeSet::new();
        if let Form::Propose(proposal) = &form {
            cosigners.clone_from(&proposal.parties);
        }
        Ok(Self {
            form,
            transaction,
            sets,
            own_sets,
            cosigners,
            seed,
            earlier: earlier.map(|(_, transaction)| transaction),
        })
    }

    /// Returns the keys of the records that it writes, or compares with a value.
    pub(super) fn records(&self, terms: Terms<'_>) -> BTreeSet<Bytes> {
        let mut keys = BTreeSet::new();
        for (key, condition) in &self.transaction.conditions {
            if matches!(condition, Condition::Value(_)) && is_marked(terms.marked, key) {
                keys.insert(key.clone());
            }
        }
        let written = self
            .transaction
            .changes
            .iter()
            .filter(|(_, value)| value.is_some());
        keys.extend(written.map(|(key, _)| key.clone()));
        keys.retain(|key| terms.is_planned(key));
        keys
    }

    /// Returns whether the write of `key` does not depend on what the key holds. If it is wrong to
    /// take the record for a new one, the ledger rejects the write.
    pub(super) fn creates(&self, key: &Bytes, space: &Space) -> bool {
        let is_written_once = space.settings.mode == Mode::Once && !space.has_private_fields();
        self.requires(key, 0)
            || is_keyless(key, space)
            || is_written_once && !self.own_sets.contains_key(key)
    }

    /// Returns whether the caller requires version `number` of `key`.
    pub(super) fn requires(&self, key: &Bytes, number: u64) -> bool {
        self.transaction
            .conditions
            .contains(&(key.clone(), Condition::Version(number)))
    }
}

impl<'a> Terms<'a> {
    /// Returns whether the client must make the record of `key`, because it has private or derived
    /// fields. Only the ledger's mark counts for private ones.
    pub(super) fn is_planned(&self, key: &[u8]) -> bool {
        let is_derived = |space: &Space| space.has_derived_fields() && !space.has_private_fields();
        is_marked(self.marked, key) || self.rulebook.space_of(key).is_some_and(is_derived)
    }

    pub(super) fn space_of(&self, key: &Bytes) -> Result<&'a Space, Error> {
        let space = self.rulebook.space_of(key);
        let space = space.filter(|space| space.has_private_fields() == is_marked(self.marked, key));
        space.ok_or_else(|| undeclared(key))
    }

    /// Returns the keys of `set` whose fields the members cannot set.
    fn keys_to_rewrite(&self, set: &FieldSet) -> Result<Vec<Bytes>, Error> {
        let not_object = || Error::invalid("the fields to set must be a JSON object");
        let fields = Object::parse(set.fields.as_bytes()).ok_or_else(not_object)?;
        let expected = Object::parse(set.expected.as_bytes()).ok_or_else(not_object)?;

        let mut keys = Vec::new();
        let mut private_names = BTreeSet::new();
        for key in set.keys.iter().filter(|key| self.is_planned(key)) {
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
            let is_computed = fields.names().any(|name| space.affects_computed(name));
            if needs_reader || has_deletion || is_computed {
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
            let space = self.rulebook.space_of(key);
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
}

/// Returns whether `key` is only the prefix of `space`, so that the template must give the rest.
pub(super) fn is_keyless(key: &Bytes, space: &Space) -> bool {
    *key == space.prefix && space.key.is_some() && space.has_derived_fields()
}

/// Returns the new values in `all`, and the fields and expected values of `sets`, with their keys.
pub(super) fn values_in<'a>(
    all: &'a Transaction,
    sets: &'a [FieldSet],
) -> Vec<(&'a Bytes, &'a [u8])> {
    let mut values = Vec::new();
    for (key, value) in &all.changes {
        values.extend(value.as_deref().map(|value| (key, value)));
    }
    for set in sets {
        for json in [&set.fields, &set.expected] {
            values.extend(set.keys.iter().map(|key| (key, json.as_bytes())));
        }
    }
    values
}

pub(super) fn is_marked(marked: &BTreeSet<Bytes>, key: &[u8]) -> bool {
    marked.iter().any(|prefix| key.starts_with(prefix))
}

pub(super) fn undeclared(key: &Bytes) -> Error {
    let message = "the space has private fields, but the rulebook in effect does not declare them, \
                   or needs a later release";
    Error::whole_record(key, message)
}

/// Returns whether `set` names a private or former field of `space`, or one that a formula uses.
fn needs_client(space: &Space, set: &FieldSet) -> bool {
    let needs_reader = |name: &str| {
        is_private_in(space, name) || !is_declared_in(space, name) || space.affects_computed(name)
    };
    [&set.fields, &set.expected].into_iter().any(|json| {
        let object = Object::parse(json.as_bytes());
        object.is_none_or(|object| object.names().any(needs_reader))
    })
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
