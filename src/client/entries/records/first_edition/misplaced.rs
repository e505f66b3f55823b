//! Refuses a record with private fields whose key lies outside its space.
//!
//! The guard notices a prefix that is nearly right. A record can also get the key of another space,
//! or no prefix at all, and only its fields then show where it belongs.

use bytes::Bytes;
use consortium_application::records::Condition;
use consortium_rulebook::{Edition, Field, Mismatch, Rulebook, Space};

use crate::confidential::{Form, is_private, split};
use crate::entries::records::object::Object;
use crate::entries::{Entries, Error};

impl Entries {
    /// Fails if `operation` has a value that looks like a record of another space, with one of that
    /// space's private fields. Call it after the guard, which finds out if there are such spaces.
    #[crate::compiled_once]
    pub(crate) async fn refuse_misplaced_records(&self, operation: &[u8]) -> Result<(), Error> {
        if !self.writer()?.client.watches_for_private_fields() {
            return Ok(());
        }
        let objects = objects_in(operation);
        if objects.is_empty() {
            return Ok(());
        }

        let recent = match self.recent_rulebook().await {
            Err(Error::Read(error)) if error.is_beyond_scopes() => None,
            Err(Error::NeedsGenesis) => None,
            recent => recent?,
        };
        if recent.is_none_or(|book| check_places(&book, &objects).is_ok()) {
            return Ok(());
        }

        // A newer rulebook may have declared the field for that space.
        match self.rulebook().await? {
            Some(book) => check_places(&book, &objects),
            None => Ok(()),
        }
    }
}

fn check_places(book: &Rulebook, objects: &[(Option<Bytes>, Object)]) -> Result<(), Error> {
    if book.edition() != Edition::First {
        return Ok(());
    }

    for (key, object) in objects {
        let own = key.as_ref().and_then(|key| book.space_of(key));
        let Some((space, field)) = published_field(book, own, object) else {
            continue;
        };

        let prefix = space.prefix.escape_ascii();
        let name = &field.name;
        let Some(key) = key else {
            return Err(Error::invalid(format!(
                "a key looks like a record of {prefix} with the private field {name}, so \
                     nothing was sent. Check that the key comes before the value"
            )));
        };
        let message = format!(
            "it looks like a record of {prefix} but its key is outside that space, so {name} \
                 would be public. Correct the key, or declare {name} for the key's own space"
        );
        return Err(Error::record(
            key,
            Mismatch::new(Some(name.clone()), message),
        ));
    }
    Ok(())
}

/// Returns the JSON objects that `operation` would send as plain text, each with its key. An object
/// that is itself a key has none.
fn objects_in(operation: &[u8]) -> Vec<(Option<Bytes>, Object)> {
    let Some((form, transaction)) = split(operation) else {
        return Vec::new();
    };
    // An acceptance only repeats what its proposal has published.
    if matches!(form, Form::Accept(..)) {
        return Vec::new();
    }

    let mut steps = transaction.changes;
    for (key, condition) in transaction.conditions {
        if let Condition::Value(value) = condition {
            steps.push((key, Some(value)));
        }
    }

    for set in form.sets().iter().cloned() {
        for json in [set.fields, set.expected].map(Bytes::from) {
            steps.extend(set.keys.iter().map(|key| (key.clone(), Some(json.clone()))));
        }
    }

    let mut objects = Vec::new();
    for (key, value) in steps.into_iter().filter(|(key, _)| !is_private(key)) {
        objects.extend(Object::parse(&key).map(|object| (None, object)));
        let object = value.as_deref().and_then(Object::parse);
        objects.extend(object.map(|object| (Some(key), object)));
    }
    objects
}

/// Returns a private field that `object` has and its `own` space does not declare, with the field's
/// space. Unless the own space would reject it anyway, the object must also have all required
/// public fields of that space.
fn published_field<'a>(
    book: &'a Rulebook,
    own: Option<&Space>,
    object: &Object,
) -> Option<(&'a Space, &'a Field)> {
    // Such a space refuses every field that it does not declare.
    if own.is_some_and(Space::has_private_fields) {
        return None;
    }

    let is_declared = |field: &Field| {
        let mut declared = own.into_iter().flat_map(|own| &own.fields);
        declared.any(|declared| declared.name == field.name)
    };
    let is_published = |field: &&Field| {
        field.is_private() && object.filled(&field.name).is_some() && !is_declared(field)
    };
    let is_required = |field: &&Field| !field.is_private() && !field.is_optional;

    let is_rejected = own.is_some_and(|own| !own.fields.is_empty());
    book.spaces().iter().find_map(|space| {
        let field = space.fields.iter().find(is_published)?;
        let required = Vec::from_iter(space.fields.iter().filter(is_required));
        let has_required = required.iter().all(|field| object.has(&field.name));
        (is_rejected || has_required && !required.is_empty()).then_some((space, field))
    })
}
