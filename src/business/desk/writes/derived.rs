//! Shows the values that the rulebook fills in, and fixes them in terms that people approve.
//!
//! The client fills in whatever a write leaves out, at the moment at which it signs. If a decision
//! rests on such a value, the desk therefore states it, so that the client refuses another one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_client::unstable::derived_records;
use consortium_records::{Condition, FieldSet, Update};
use consortium_rulebook::{Derivation, Field, Space};
use consortium_sheets::Json;

use super::rejection;
use crate::config::ALL_SPACES;
use crate::desk::Desk;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, is_keyless};

/// The values that the rulebook adds to one change.
pub(crate) struct Filled {
    /// The key that the record would get now.
    pub(crate) key: Bytes,
    /// For a set, these are only the fields that change.
    pub(crate) fields: Vec<(Box<str>, Json)>,
}

impl Desk {
    /// Returns what would be filled in now, by the keys that `terms` have.
    pub(crate) async fn filled(
        &self,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Result<BTreeMap<Bytes, Filled>, Problem> {
        let mut all = BTreeMap::new();
        if !spaces_of(terms, rulebook).any(Space::has_derived_fields) {
            return Ok(all);
        }

        let records = Box::pin(derived_records(&self.entries, terms)).await;
        let records = records.map_err(|error| rejection::of_error(error, terms, rulebook))?;
        let given = BTreeMap::from_iter(terms.outline().changes);
        let of_sets = BTreeSet::from_iter(terms.records());
        for record in records {
            let (Some(space), Some(Some(stated))) =
                (rulebook.space_of(&record.key), given.get(&record.given_key))
            else {
                continue;
            };
            let stated = Json::parse(stated).unwrap_or_default();
            let is_set = of_sets.contains(&record.given_key);
            let old = self.mirror.last_known_row(&record.key);
            let old = old.as_ref().and_then(|row| row.fields());

            let mut fields = Json::parse(&record.json)
                .unwrap_or_default()
                .fields()
                .to_vec();
            fields.retain(|(name, value)| {
                let field = space.field(name).filter(|field| field.derivation.is_some());
                let is_new = old.and_then(|old| old.get(name)) != Some(value)
                    || self.limited_field(space) == Some(&**name);
                stated.get(name).is_none_or(|stated| *stated == Json::Null)
                    && field.is_some_and(|field| !is_set || field.is_computed() && is_new)
            });
            let key = record.key;
            all.insert(record.given_key, Filled { key, fields });
        }
        Ok(all)
    }

    /// Returns `terms` with all that would be filled in now, apart from the next number, which
    /// another record may take before these terms are signed.
    pub(crate) async fn with_filled(
        &self,
        mut terms: Update,
        rulebook: &ActiveRulebook,
    ) -> Result<Update, Problem> {
        for (given_key, Filled { key, mut fields }) in self.filled(&terms, rulebook).await? {
            let space = rulebook
                .space_of(&key)
                .expect("a filled record must have a space");
            let is_number = |field: &Field| field.derivation == Some(Derivation::Next);
            let count = fields.len();
            fields.retain(|(name, _)| !space.field(name).is_some_and(is_number));
            let is_key_final = fields.len() == count;

            let all = &mut terms.transaction;
            if let Some((own_key, Some(value))) =
                all.changes.iter_mut().find(|(own, _)| *own == given_key)
            {
                *value = merged(value, fields).into();
                if is_key_final && key != given_key {
                    *own_key = key.clone();
                    all.conditions.push((key, Condition::Version(0)));
                }
            } else if !fields.is_empty()
                && let Some(set) = terms.sets.iter_mut().find(|set| set.keys.contains(&key))
            {
                set.keys.remove(&key);
                let own = FieldSet::new([key], merged(set.fields.as_bytes(), fields));
                let own = own.only_if(&set.expected);
                terms.sets.push(own);
            }
        }
        terms.sets.retain(|set| !set.keys.is_empty());
        Ok(terms)
    }

    /// Like [`Desk::with_filled`], but only if a filled value decides whether one person may act.
    pub(crate) async fn with_filled_amounts(
        &self,
        terms: Update,
        rulebook: &ActiveRulebook,
    ) -> Result<Update, Problem> {
        if !self.fills_amounts(&terms, rulebook) {
            return Ok(terms);
        }
        self.with_filled(terms, rulebook).await
    }

    /// Returns whether [`Desk::with_filled_amounts`] can add values to `terms`.
    pub(super) fn fills_amounts(&self, terms: &Update, rulebook: &ActiveRulebook) -> bool {
        let is_derived = |space: &Space| {
            let field = self.limited_field(space).and_then(|name| space.field(name));
            field.is_some_and(|field| field.derivation.is_some())
        };
        !self.config.two_people_for.is_empty() && spaces_of(terms, rulebook).any(is_derived)
    }

    /// Returns the field of `space` for which `[two_people_for]` has a limit.
    fn limited_field(&self, space: &Space) -> Option<&str> {
        let thresholds = &self.config.two_people_for;
        let threshold = thresholds.get(&space.name).or(thresholds.get(ALL_SPACES))?;
        threshold.field.as_deref()
    }
}

/// Returns the key that a change with the key `given` has got. `named` has all keys of its request.
pub(crate) fn final_key<'k>(
    given: &'k Bytes,
    written: &'k [Bytes],
    named: &BTreeSet<Bytes>,
    rulebook: &ActiveRulebook,
) -> &'k Bytes {
    if !rulebook
        .space_of(given)
        .is_some_and(|space| is_keyless(space, given))
    {
        return given;
    }

    let is_new = |key: &&Bytes| key.starts_with(given) && !named.contains(*key);
    written.iter().find(is_new).unwrap_or(given)
}

fn spaces_of<'b>(
    terms: &'b Update,
    rulebook: &'b ActiveRulebook,
) -> impl Iterator<Item = &'b Space> {
    let changed = terms.transaction.changed_keys();
    changed
        .chain(terms.records())
        .filter_map(|key| rulebook.space_of(key))
}

/// Returns the JSON object `stated` with these further `fields`.
fn merged(stated: &[u8], fields: Vec<(Box<str>, Json)>) -> String {
    let mut all = Json::parse(stated).unwrap_or_default().fields().to_vec();
    all.extend(fields);
    Json::Object(all).into_sorted().to_string()
}
