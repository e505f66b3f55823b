//! Shows what the rulebook would fill in, even if the write breaks a rule or needs a partner.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_records::{Operation, Update};
use futures_util::FutureExt;

use super::request::{Request, Terms};
use super::rules::Pending;
use crate::entries::{Entries, Error};

/// A record with its computed fields and defaults.
#[derive(Debug)]
pub struct DerivedRecord {
    /// The key that the write has for it, which can be only the prefix of its space.
    pub given_key: Bytes,
    /// The key that it would get now.
    pub key: Bytes,
    /// The JSON object, as far as the writer can read it.
    pub json: Bytes,
}

/// Returns the records in which `write` would fill in fields now. It checks no rule.
///
/// # Errors
/// Fails if a record does not fit its space, has a wrong value, or cannot be computed.
pub async fn derived_records(
    entries: &Entries,
    write: &Update,
) -> Result<Vec<DerivedRecord>, Error> {
    let entries = entries.with_new_facts()?;
    let Some(rulebook) = entries.rulebook().await? else {
        return Ok(Vec::new());
    };
    let private = rulebook
        .spaces()
        .iter()
        .filter(|space| space.has_private_fields());
    let marked = BTreeSet::from_iter(private.map(|space| space.prefix.clone()));
    let terms = Terms {
        rulebook: &rulebook,
        marked: &marked,
    };

    let operation = Operation::of_terms(write.clone());
    let operation = operation.to_bytes().map_err(Error::invalid)?;
    let request = Request::new(&operation, terms, Digest::ZERO, None)?;

    let opening = entries.new_opening();
    let writer = entries.writer()?.own_name().await?;
    let facts = opening.facts(&request, terms, writer).boxed().await?;
    let mut pending = Pending::new(&rulebook);
    let completed = opening
        .derive(&request, &facts, &mut pending)
        .boxed()
        .await?;

    let records = completed
        .into_iter()
        .map(|(given_key, record)| DerivedRecord {
            given_key,
            key: record.key,
            json: record.fields.to_json(),
        });
    Ok(records.collect())
}
