//! Checks the declared fields of confidential and forgettable records, which the members cannot.
//!
//! The check protects a writer from its own mistakes, and readers must not rely on it. A client
//! that cannot get the rulebook, for example because of its token's scopes, therefore still writes.
//! A new client needs a round trip for the rulebook, so only values that look like records are
//! checked, and other secrets are written as fast as on a ledger without one.

use bytes::Bytes;
use consortium_records::Undeclared;
use consortium_rulebook::{Mismatch, Rulebook};

use crate::confidential::{Form, is_private, split};
use crate::entries::{Checked, Entries, StoredForm};

impl Entries {
    /// Returns the key of the first secret value in `checked` that does not fit its space, and what
    /// is wrong with it. An operation without secret values needs no request.
    pub(in crate::entries) async fn mistyped_record(
        &self,
        checked: &Checked,
    ) -> Option<(Bytes, Mismatch)> {
        self.mistyped_among(secret_values(checked)).await
    }

    /// Checks the values that `operation`, which is not encrypted or salted yet, has for
    /// confidential and forgettable spaces. It is for a program that runs for a long time and so
    /// has the rulebook anyway, and also checks the values that do not look like records.
    ///
    /// # Errors
    ///
    /// Returns what is wrong with the first value that does not fit, without its key or contents.
    pub(super) async fn check_secret_values(&self, operation: &[u8]) -> Result<(), Mismatch> {
        match self.mistyped_among(plain_values(operation)).await {
            Some((_, mismatch)) => Err(mismatch),
            None => Ok(()),
        }
    }

    async fn mistyped_among(&self, values: Vec<(Bytes, Bytes)>) -> Option<(Bytes, Mismatch)> {
        if values.is_empty() {
            return None;
        }

        let recent = self.recent_rulebook().await.ok()??;
        first_mismatch(&recent, &values)?;

        // A newer rulebook may have changed the fields.
        let current = self.rulebook().await.unwrap_or(Some(recent))?;
        first_mismatch(&current, &values)
    }
}

/// Returns the values of `checked` that will be salted or encrypted, each with its key.
fn secret_values(checked: &Checked) -> Vec<(Bytes, Bytes)> {
    let spaces = checked.forgettable_spaces();
    if spaces.is_empty() && checked.confidential_keys().is_empty() {
        return Vec::new();
    }

    let mut values = plain_values(checked.operation());
    values.retain(|(key, value)| {
        let is_forgettable = spaces.iter().any(|space| key.starts_with(&space.prefix));
        (is_forgettable || is_private(key)) && looks_like_record(value)
    });
    values
}

/// Returns the new values in `operation` that are neither digests nor encrypted, with their keys.
fn plain_values(operation: &[u8]) -> Vec<(Bytes, Bytes)> {
    let Some((form, transaction)) = split(operation) else {
        return Vec::new();
    };
    // An acceptance only repeats its proposal.
    if matches!(form, Form::Accept(..)) {
        return Vec::new();
    }

    let mut values = Vec::new();
    for (key, value) in transaction.changes {
        if let Some(value) = value
            && StoredForm::of(&key, &value) == StoredForm::Plain
        {
            values.push((key, value));
        }
    }
    values
}

fn looks_like_record(value: &[u8]) -> bool {
    let text = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
    text.trim_ascii_start().starts_with(b"{")
}

fn first_mismatch(rulebook: &Rulebook, values: &[(Bytes, Bytes)]) -> Option<(Bytes, Mismatch)> {
    for (key, value) in values {
        // The guard checks no encrypted value, because that would cost such writes a request.
        if is_private(key) && rulebook.space_of(key).is_none() {
            let message = Undeclared::Space.to_string();
            return Some((key.clone(), Mismatch::new(None, message)));
        }
        if let Some(space) = rulebook.space_of(key)
            && !space.is_enforced()
            && !space.fields.is_empty()
            && let Err(mismatch) = space.check_value(key, value)
        {
            return Some((key.clone(), mismatch));
        }
    }
    None
}
