//! Decides who gives a new record its next number.
//!
//! From format 7 the members do, so that writers do not compete. The writer still states the number
//! if it needs that itself, or if the parties of an agreement must approve the key. Such writes
//! take turns, but only with those of the same sequence.

use bytes::Bytes;
use consortium_blocks::Feature;
use consortium_records::Transaction;
use consortium_rulebook::{Derivation, Rulebook, Space};

use super::object::Object;
use super::request::is_keyless;
use crate::confidential::{Form, split};
use crate::entries::{Entries, Error};

/// Returns whether a record with these `stated` fields gets the next number of its sequence.
pub(super) fn takes_next_number(space: &Space, stated: &Object) -> bool {
    let mut fields = space.fields.iter();
    fields.any(|field| {
        field.derivation == Some(Derivation::Next) && stated.filled(&field.name).is_none()
    })
}

/// Returns the space and the stated fields of each record of `all` that gets a next number.
fn numbered_records<'a>(rulebook: &'a Rulebook, all: &Transaction) -> Vec<(&'a Space, Object)> {
    let mut records = Vec::new();
    for (key, value) in &all.changes {
        if let Some(space) = rulebook.space_of(key)
            && is_keyless(key, space)
            && let Some(stated) = value.as_deref().and_then(Object::parse)
            && takes_next_number(space, &stated)
        {
            records.push((space, stated));
        }
    }
    records
}

impl Entries {
    /// Returns whether a write has records whose numbers it can leave to the members.
    pub(super) async fn leaves_numbers(
        &self,
        rulebook: &Rulebook,
        form: &Form,
        all: &Transaction,
    ) -> Result<bool, Error> {
        let is_open = |(space, _): &(&Space, Object)| space.open_field().is_some();
        let is_write = matches!(form, Form::Write | Form::Transact | Form::Update(_));
        if !is_write || !numbered_records(rulebook, all).iter().any(is_open) {
            return Ok(false);
        }

        let shared = &self.writer()?.client.shared;
        Ok(shared.has_feature(Feature::AssignedNumbers).await?)
    }

    /// Returns a name for each sequence whose next number the plan of `operation` will state. The
    /// names use only stated fields, so two writes can still race, but rarely do.
    pub(in crate::entries) async fn stated_sequences(
        &self,
        operation: &[u8],
    ) -> Result<Vec<Bytes>, Error> {
        let has_prefix = |all: &Transaction| all.changes.iter().any(|(key, _)| key.ends_with(b"/"));
        let Some((form, all)) = split(operation).filter(|(_, all)| has_prefix(all)) else {
            return Ok(Vec::new());
        };
        let Some(rulebook) = Box::pin(self.rulebook()).await? else {
            return Ok(Vec::new());
        };
        let leaves_numbers = self.leaves_numbers(&rulebook, &form, &all).await?;

        let mut sequences = Vec::new();
        for (space, stated) in numbered_records(&rulebook, &all) {
            if let Some(template) = &space.key
                && !(leaves_numbers && space.open_field().is_some())
            {
                let text_of = |name: &str| stated.filled(name).unwrap_or_default().to_owned();
                sequences.extend(template.build(|name| Some(text_of(name))));
            }
        }
        Ok(sequences)
    }
}
