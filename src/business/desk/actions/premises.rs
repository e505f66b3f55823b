//! Makes a task's write conditional on what has opened the task, so that two desks do it once.
//!
//! The ledger does not enforce `when`. The write therefore requires the versions of the records and
//! totals that the task depends on. The first write changes one of them, and the ledger then
//! rejects the other write, or the last acceptance if that is an agreement.
//!
//! The keys follow from the rulebook and from references, which are public. They do not depend on
//! the branches that `when` takes, because those could reveal a private value.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_records::{Condition, Update};
use consortium_rulebook::{Action, Kind, Premise, Space};
use consortium_sheets::Json;

use crate::desk::Desk;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, whole_key};

/// The versions that a write requires, besides those that its caller has stated.
#[derive(Default)]
pub(crate) struct Premises(BTreeMap<Bytes, u64>);

impl Premises {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the versions from the `signed` conditions of an earlier attempt. That may have changed
    /// them itself, and a repetition must be the same write.
    pub(super) fn repeat(&mut self, signed: &[(Bytes, Condition)]) {
        let mut earlier = BTreeMap::new();
        for (key, condition) in signed {
            if let Condition::Version(number) = condition
                && self.0.contains_key(key)
            {
                earlier.insert(key.clone(), *number);
            }
        }
        self.0 = earlier;
    }

    pub(crate) fn add_to(&self, terms: &mut Update) {
        let conditions = &mut terms.transaction.conditions;
        for (key, number) in &self.0 {
            if conditions.iter().all(|(stated, _)| stated != key) {
                conditions.push((key.clone(), Condition::Version(*number)));
            }
        }
    }
}

impl Desk {
    /// Reads the premises of `action` on the record `key`, whose `version` the caller may have
    /// stated. Call it before deciding whether the action is open, so that the write notices every
    /// change after that decision.
    pub(super) async fn premises(
        &self,
        action: &Action,
        key: &Bytes,
        version: Option<u64>,
        rulebook: &ActiveRulebook,
    ) -> Result<Premises, Problem> {
        let mut versions = BTreeMap::new();
        if !action.is_task {
            return Ok(Premises(versions));
        }

        // An action that changes its record has the version among its own conditions.
        if action.reference.is_some() {
            versions.extend(version.map(|number| (key.clone(), number)));
        }
        for premise in &action.premises {
            let Some(found) = Box::pin(self.key_of_premise(premise, key, rulebook)).await? else {
                continue;
            };
            let is_stated = found == *key && version.is_some();
            if is_stated || versions.contains_key(&found) {
                continue;
            }

            match Box::pin(self.read_current(&found)).await {
                Ok(entry) => versions.extend(entry.version.map(|number| (found, number))),
                // A closed record never changes.
                Err(problem) if problem.code == Code::Closed => {}
                Err(problem) => return Err(problem),
            }
        }
        Ok(Premises(versions))
    }

    /// Follows the references of `premise` from the record `start`, unless one of them is empty.
    ///
    /// A reference that can change makes its record a premise with fewer references. That comes
    /// earlier in the action's order, so its version has been read before the reference.
    async fn key_of_premise(
        &self,
        premise: &Premise,
        start: &Bytes,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Bytes>, Problem> {
        let mut key = start.clone();
        for name in &premise.references {
            let Some(space) = rulebook.space_of(&key) else {
                return Ok(None);
            };
            let Some(entry) = self.read_existing(&key).await? else {
                return Ok(None);
            };
            let Some(next) = referred_key(&Row::of(entry, space), name, space, rulebook) else {
                return Ok(None);
            };
            key = next;
        }

        let Some(name) = &premise.total else {
            return Ok(Some(key));
        };
        Ok(rulebook
            .space_of(&key)
            .and_then(|space| total_key(space, &key, name)))
    }
}

/// Returns the key of the record to which the field `name` of `row` refers.
fn referred_key(row: &Row, name: &str, space: &Space, rulebook: &ActiveRulebook) -> Option<Bytes> {
    let Kind::Reference { space: target } = &space.field(name)?.kind else {
        return None;
    };
    let short_key = row.fields()?.get(name).and_then(Json::text)?;
    Some(whole_key(rulebook.named(target)?, short_key))
}

/// Returns the key whose version changes with the total `name` of the record `key`. The members
/// cannot see a private total, but they count the writes to its records.
fn total_key(space: &Space, key: &[u8], name: &str) -> Option<Bytes> {
    let declared = space.totals.iter().find(|total| total.name == name)?;
    let prefix = if declared.is_private {
        declared.counter().key_prefix()
    } else {
        declared.total.key_prefix()
    };
    let group = key.strip_prefix(&space.prefix[..])?;
    Some([prefix.as_bytes(), group].concat().into())
}

/// Returns whether a task that writes in the space `target` can have a premise with this `key`.
pub(crate) fn may_be_premise(key: &[u8], target: &str, rulebook: &ActiveRulebook) -> bool {
    let has_key = |space: &Space| {
        let mut totals = space.totals.iter();
        key.starts_with(&space.prefix)
            || totals.any(|declared| {
                let totals = [declared.total.key_prefix(), declared.counter().key_prefix()];
                totals.iter().any(|start| key.starts_with(start.as_bytes()))
            })
    };

    let actions = rulebook.spaces().iter().flat_map(|space| &space.actions);
    let tasks = actions.filter(|action| action.is_task && action.target == target);
    let names = tasks.flat_map(|task| task.inputs.keys());
    names.filter_map(|name| rulebook.named(name)).any(has_key)
}
