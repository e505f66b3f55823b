//! Fills in the computed fields, the defaults and the keys of the records that a request writes.
//!
//! The rulebook does the arithmetic. This module reads what its formulas ask for, and notes the
//! versions, so that the write starts again if one has changed before it executes.
//!
//! Invariants:
//! - A retry takes its derived values from the earlier attempt, because the date and the totals
//!   have moved on. Enforced by `repeat_derived`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::in_doubt;
use consortium_records::unstable::{Measure, Total, is_total_key};
use consortium_records::{Condition, Transaction};
use consortium_rulebook::{Field, Incomplete, PrivateWrite, Space};

use super::facts::Facts;
use super::numbers::takes_next_number;
use super::object::Object;
use super::open::Opening;
use super::pending::Current;
use super::plan::new_record;
use super::request::Request;
use super::rules::{OTHERS_MAX, Pending};
use super::seen::{Seen, seconds};
use super::together::in_batches;
use crate::entries::{ComputedValue, Error};

/// A record of a request with its derived fields.
pub(super) struct Completed {
    /// Its key, which the caller has left to the template if it has given only the prefix.
    pub(super) key: Bytes,
    pub(super) fields: Object,
}

/// A record whose derived fields are still missing.
struct Draft<'a> {
    space: &'a Space,
    key: Bytes,
    current: &'a Current,
    stated: Object,
}

/// Returns the records of `request` that have derived fields, as the caller has stated them.
fn drafts<'a>(request: &Request, facts: &'a Facts<'_>) -> Result<Vec<Draft<'a>>, Error> {
    let mut drafts = Vec::new();
    for (key, value) in &request.transaction.changes {
        let (Some(value), Some(current)) = (value, facts.records.get(key)) else {
            continue;
        };
        let space = facts.terms.space_of(key)?;
        if !space.has_derived_fields() {
            continue;
        }

        // A set keeps the old record's values, but has not stated its computed ones.
        let set = request.own_sets.get(key).map(|own| &own.set);
        let mut stated = new_record(space, key, value, set, current)?;
        if let Some(set) = set {
            let named = Object::parse(set.fields.as_bytes()).unwrap_or_default();
            let is_computed = |name: &str| space.field(name).is_some_and(Field::is_computed);
            stated = stated.select(|name| named.has(name) || !is_computed(name));
        }

        drafts.push(Draft {
            space,
            key: key.clone(),
            current,
            stated,
        });
    }
    Ok(drafts)
}

impl Opening {
    /// Returns the records of `request` that have derived fields, by the keys that the caller has
    /// given. `pending` learns the versions of what they were computed from.
    #[crate::compiled_once]
    pub(super) async fn derive(
        &self,
        request: &Request,
        facts: &Facts<'_>,
        pending: &mut Pending<'_>,
    ) -> Result<BTreeMap<Bytes, Completed>, Error> {
        let mut completed = BTreeMap::new();
        let mut waiting = drafts(request, facts)?;
        if waiting.is_empty() {
            return Ok(completed);
        }

        pending.changes = self.changes_before_derivation(request, facts).await?;
        let mut records = facts.records.values();
        pending.is_correction = records.any(|current| current.dispute.is_some());
        let now_us = self.pending_times_us().later();
        if waiting.len() > 1 {
            self.read_inputs_of_drafts(&waiting, pending, now_us).await;
        }

        // A record can be computed from another one of the same transaction, in any order.
        while !waiting.is_empty() {
            let mut progress = None;
            for (index, draft) in waiting.iter().enumerate() {
                let is_waiting = |key: &Bytes| waiting.iter().any(|other| other.key == *key);
                if let Some(record) = self.complete(draft, pending, now_us, &is_waiting).await? {
                    progress = Some((index, record));
                    break;
                }
            }

            let Some((index, record)) = progress else {
                let message = "it is computed from a record that is computed from this one";
                return Err(Error::whole_record(&waiting[0].key, message));
            };
            let draft = waiting.remove(index);
            let mut whole = draft.current.record.clone();
            whole.hidden.retain(|name, _| !record.fields.has(name));
            whole.fields = record.fields.clone();

            pending.changes.remove(&draft.key);
            pending.changes.insert(record.key.clone(), whole.seen());
            completed.insert(draft.key, record);
        }
        Ok(completed)
    }

    /// Reads the inputs of all `drafts` together, by completing each as if it were the first. This
    /// only saves requests, so it keeps no result, no guard and no error.
    #[crate::compiled_once]
    async fn read_inputs_of_drafts(
        &self,
        drafts: &[Draft<'_>],
        pending: &Pending<'_>,
        now_us: u64,
    ) {
        let pending = &pending.without_guards();
        let mut trials = Vec::new();
        for draft in drafts {
            trials.push(async move {
                // A draft can be refused merely because it needs another one's derived fields.
                match self.complete(draft, pending, now_us, &|_| false).await {
                    Ok(_) | Err(Error::Record { .. } | Error::WrongValue { .. }) => Ok(()),
                    Err(error) => Err(error),
                }
            });
        }
        in_batches(trials).await.ok();
    }

    /// Returns the values that the request leaves in its keys, apart from derived fields.
    async fn changes_before_derivation(
        &self,
        request: &Request,
        facts: &Facts<'_>,
    ) -> Result<BTreeMap<Bytes, Seen>, Error> {
        let mut changes = BTreeMap::new();
        for (key, value) in &request.transaction.changes {
            let seen = match request.own_sets.get(key) {
                Some(own) => facts.records[key].seen_after(key, &own.set),
                None => Some(value.as_ref().map_or(Seen::Absent, Seen::plain)),
            };
            changes.extend(seen.map(|seen| (key.clone(), seen)));
        }

        let mut reads = Vec::new();
        for set in &request.sets {
            for key in &set.keys {
                reads.push(async move {
                    let seen = self.current(key, None).await?.seen_after(key, set);
                    Ok(seen.map(|seen| (key.clone(), seen)))
                });
            }
        }
        changes.extend(in_batches(reads).await?.into_iter().flatten());
        Ok(changes)
    }

    /// Completes `draft`, or returns `None` if it reads a record that `is_waiting` for that too.
    #[crate::compiled_once]
    async fn complete(
        &self,
        draft: &Draft<'_>,
        pending: &Pending<'_>,
        now_us: u64,
        is_waiting: &(dyn Fn(&Bytes) -> bool + Sync),
    ) -> Result<Option<Completed>, Error> {
        let Draft { space, key, .. } = draft;
        let mut write = PrivateWrite::default();
        write.key = key.clone();
        write.old = draft.current.last_sound().view();
        write.new = Seen::plain(&draft.stated.to_json()).view();
        write.now = seconds(now_us);

        let is_open = pending.leaves_numbers
            && *key == space.prefix
            && takes_next_number(space, &draft.stated);
        while write.others.len() <= OTHERS_MAX {
            let completed = if is_open {
                space.complete_open(&write)
            } else {
                space.complete(&write)
            };
            let other = match completed {
                Ok(record) => {
                    let fields = Object::parse(&record.json).expect("a record must be an object");
                    return Ok(Some(Completed {
                        key: record.key,
                        fields,
                    }));
                }
                Err(Incomplete::Needs(other)) => other,
                Err(incomplete) => return Err(refusal(space, key, incomplete)),
            };
            if is_waiting(&other) {
                return Ok(None);
            }

            let (before, after) = self.input_of_formula(&other, space, pending).await?;
            if let Seen::Disputed(record) = &after {
                let record = record.escape_ascii();
                let message = format!("it is computed from '{record}', which is in breach");
                return Err(Error::whole_record(key, message));
            }
            before.add_to(&other, &after, &mut write);
        }

        let message = format!("the computed fields may read at most {OTHERS_MAX} keys");
        Err(Error::whole_record(key, message))
    }

    /// Returns the values of `key` before and after the transaction, for a formula of `space`.
    async fn input_of_formula(
        &self,
        key: &Bytes,
        space: &Space,
        pending: &Pending<'_>,
    ) -> Result<(Seen, Seen), Error> {
        let numbering = Total {
            source: space.prefix.clone(),
            measure: Measure::Highest,
        };
        let Some(group) = key.strip_prefix(numbering.key_prefix().as_bytes()) else {
            let other = self.pending_other(key, pending).await?;
            pending.rely_on(other.guard);
            return Ok((other.before, other.after));
        };

        // The condition that the new key is free is all that its number needs.
        let Some(stored) = self.complete_total(key).await? else {
            return Err(Error::unsupported(
                "the members are still looking for the highest number: try again later",
            ));
        };
        let mut highest = numbering.from_value(&stored).unwrap_or_default();
        for other in pending.changes.keys() {
            if let Some((own_group, number)) = numbering.contribution(other, &[])
                && own_group == group
            {
                highest = highest.max(number);
            }
        }
        Ok((
            Seen::plain(&stored),
            Seen::plain(&numbering.to_value(highest)),
        ))
    }

    /// Like [`Opening::derive`], for a retry of the `earlier` transaction that `signer` has sealed.
    pub(super) async fn repeat_derived(
        &self,
        request: &Request,
        facts: &Facts<'_>,
        earlier: &Transaction,
        signer: &PublicKey,
        pending: &Pending<'_>,
    ) -> Result<BTreeMap<Bytes, Completed>, Error> {
        pending.rely_on(earlier_guards(request, facts, earlier));

        let mut completed = BTreeMap::new();
        let drafts = drafts(request, facts)?;
        if drafts.is_empty() {
            return Ok(completed);
        }

        let whole = self.ledger.with_whole_records(earlier, signer).await?;
        for draft in drafts {
            let space = draft.space;
            let is_requested = |key: &Bytes| facts.records.contains_key(key);
            let found = whole.changes.iter().find(|(key, _)| {
                *key == draft.key
                    || draft.key == space.prefix
                        && key.starts_with(&space.prefix)
                        && !is_requested(key)
            });
            let Some((key, Some(value))) = found else {
                return Err(in_doubt().into());
            };

            let before = Object::parse(value).unwrap_or_default();
            let is_repeated = |name: &str| {
                let is_derived = space
                    .field(name)
                    .is_some_and(|field| field.derivation.is_some());
                is_derived && before.has(name) && draft.stated.filled(name).is_none()
            };
            let mut fields = draft.stated.select(|name| !is_repeated(name));
            for name in before.names().filter(|name| is_repeated(name)) {
                fields.push(name, before.get(name).unwrap_or_default());
            }

            fields.sort_like(&Vec::from_iter(
                space.fields.iter().map(|field| &*field.name),
            ));
            let key = key.clone();
            completed.insert(draft.key, Completed { key, fields });
        }
        Ok(completed)
    }
}

/// Returns the conditions of `earlier` on the totals and other records that it has relied on.
fn earlier_guards(
    request: &Request,
    facts: &Facts<'_>,
    earlier: &Transaction,
) -> Vec<(Bytes, u64)> {
    let mut guards = Vec::new();
    for pair in &earlier.conditions {
        let (key, Condition::Version(number)) = pair else {
            continue;
        };

        let is_written = earlier.changes.iter().any(|(written, _)| written == key);
        let mut stated = request.transaction.conditions.iter();
        let is_callers = stated.any(|(own, _)| own == key);
        let is_input = is_total_key(key) || facts.terms.rulebook.space_of(key).is_some();
        if is_input && !is_written && !is_callers {
            guards.push((key.clone(), *number));
        }
    }
    guards
}

fn refusal(space: &Space, key: &Bytes, incomplete: Incomplete) -> Error {
    match incomplete {
        Incomplete::Wrong { field, expected } => Error::WrongValue {
            key: key.clone(),
            is_private: space.field(&field).is_some_and(Field::is_private),
            field,
            expected: ComputedValue(expected),
        },
        Incomplete::Invalid(mismatch) => Error::record(key, mismatch),
        Incomplete::Needs(_) | _ => {
            Error::unsupported("this release cannot compute the record's fields")
        }
    }
}
