//! The person for whom a named client signs, such as the pharmacist behind `hospital/desk`.
//!
//! The name travels as a condition that the key `_by/NAME` is absent, so that clients of earlier
//! releases can decode it. From format 5, that condition is not evaluated, and the ledger records
//! the signer as `hospital/desk/NAME`. It is the client's own statement, and gives no rights.

use bytes::Bytes;

use super::form::{FormError, require};
use super::transaction::{Condition, Transaction};

/// The maximum length of a person's name.
pub const PERSON_BYTES_MAX: usize = 64;

/// The start of the condition's key.
const START: &str = "_by/";

impl Transaction {
    /// Returns the person for whom the signer of this transaction says that it acts.
    pub fn person(&self) -> Option<&str> {
        self.conditions.iter().find_map(person_in)
    }

    /// Adds a first condition that names the [person](Self::person) who acts. To name the person
    /// who accepts an agreement, apply this to the terms that the acceptance repeats.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] unless `person` has 1 to 64 ASCII letters, digits and `._-@+`.
    pub fn with_person(mut self, person: &str) -> Result<Self, FormError> {
        let rule = "a person's name must have 1 to 64 ASCII letters, digits and ._-@+";
        require(is_person(person), rule)?;

        let key = format!("{START}{person}").into();
        self.conditions.insert(0, (key, Condition::Absent));
        Ok(self)
    }

    /// Returns the transaction without the conditions that name people.
    #[must_use]
    pub fn without_people(mut self) -> Self {
        self.conditions
            .retain(|condition| person_in(condition).is_none());
        self
    }

    /// Removes the condition that an acceptance has put before the `agreed` terms, and returns its
    /// person.
    pub(crate) fn take_added_person(&mut self, agreed: &Self) -> Option<String> {
        if self.conditions.len() != agreed.conditions.len() + 1 {
            return None;
        }

        let person = person_in(&self.conditions[0])?.to_owned();
        self.conditions.remove(0);
        Some(person)
    }
}

/// Returns whether `text` can name a person on the ledger.
pub fn is_person(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
    (1..=PERSON_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Returns the person that a condition names, if it is of that kind.
pub(crate) fn person_in((key, condition): &(Bytes, Condition)) -> Option<&str> {
    let person = str::from_utf8(key.strip_prefix(START.as_bytes())?).ok()?;
    (*condition == Condition::Absent && is_person(person)).then_some(person)
}

/// Returns a signer's `name` as the ledger records it. Only a named client can have a person,
/// because `alice/clerk` would be the name of a client.
pub(crate) fn join(name: String, person: Option<&str>) -> String {
    match person {
        Some(person) if name.contains('/') => format!("{name}/{person}"),
        Some(_) | None => name,
    }
}

/// Splits a recorded name into the signer's name and the person.
pub(crate) fn split(recorded: &str) -> (&str, Option<&str>) {
    match recorded.rsplit_once('/') {
        Some((name, person)) if name.contains('/') => (name, Some(person)),
        Some(_) | None => (recorded, None),
    }
}
