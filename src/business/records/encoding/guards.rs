//! The guards of an acceptance, which are versions that keys must have when it executes.
//!
//! A party checks some rules itself, because the members cannot read their inputs. With guards, its
//! acceptance counts only if those inputs are still the same. They travel as conditions between the
//! acceptance's person and the terms that it repeats.

use bytes::Bytes;

use super::agreement::Agreement;
use super::form::{FormError, require};
use super::operation::Operation;
use super::person::person_in;
use super::transaction::{Condition, Transaction};
use super::update::Update;

/// The maximum number of guards of one acceptance.
const GUARDS_MAX: usize = 64;

/// Returns the acceptance of `agreement` by `person`, which counts only if each key in `guards` has
/// the given version. Guards require format 6.
///
/// # Errors
///
/// Returns [`FormError`] if there are more than 64 guards, or if `person` is not a valid name.
pub fn guarded_acceptance(
    agreement: &Agreement,
    guards: &[(Bytes, u64)],
    person: Option<&str>,
) -> Result<Operation, FormError> {
    let rule = "an acceptance can have at most 64 guards";
    require(guards.len() <= GUARDS_MAX, rule)?;

    let mut terms = agreement.ordinary_terms().clone();
    let conditions = guards
        .iter()
        .map(|(key, number)| (key.clone(), Condition::Version(*number)));
    terms.conditions.splice(..0, conditions);
    if let Some(person) = person {
        terms = terms.with_person(person)?;
    }

    Ok(match &agreement.update {
        Some(update) => {
            Operation::AcceptUpdate(agreement.id, Update::new(terms, update.sets.clone()))
        }
        None => Operation::Accept(agreement.id, terms),
    })
}

impl Transaction {
    /// Removes and returns the guards that an acceptance has put before the `agreed` terms. If it
    /// has added anything else than guards and a person, nothing is removed.
    pub(crate) fn take_guards(&mut self, agreed: &Self) -> Vec<(Bytes, u64)> {
        let end = self
            .conditions
            .len()
            .saturating_sub(agreed.conditions.len());
        let start = usize::from(end > 0 && person_in(&self.conditions[0]).is_some());
        if end - start > GUARDS_MAX {
            return Vec::new();
        }

        let mut guards = Vec::new();
        for (key, condition) in &self.conditions[start..end] {
            let Condition::Version(number) = condition else {
                return Vec::new();
            };
            guards.push((key.clone(), *number));
        }
        self.conditions.drain(start..end);
        guards
    }
}
