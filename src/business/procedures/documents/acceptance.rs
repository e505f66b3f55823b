//! Checks the documents in an agreement before a party signs it.
//!
//! The owner of the pieces, or anybody who can write to a store, can delete them at any time. A
//! party that wants to hold what it has agreed to must therefore save the file first.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_client::entries::{Content, Entries};
use consortium_documents::Document;
use consortium_records::Agreement;
use consortium_rulebook::{Rulebook, Space};

use super::{Error, Event, fields, store};

/// The checks that a party asks for, apart from the documents that the members store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Check<'a> {
    /// The agreement has one document, which is this file.
    pub file: Option<&'a Path>,
    /// This store has the bytes of every document that the members do not store.
    pub store: Option<&'a str>,
    /// The agreement has one document, which is saved as this file.
    pub save: Option<&'a Path>,
}

/// A document in the terms of an agreement.
#[derive(Clone)]
pub struct Proposed {
    /// The records that get it.
    pub keys: Vec<Bytes>,
    /// Its place in those records, as `fields` names it.
    pub path: String,
    pub document: Document,
}

/// Fails unless the members have the documents of the decrypted `agreement` in the right space, and
/// the documents pass `check`.
pub async fn check(
    entries: &Entries,
    agreement: &Agreement,
    check: Check<'_>,
    mut report: impl FnMut(Event),
) -> Result<(), Error> {
    let documents = documents_of(agreement);
    let mut chosen = None;
    if check.file.is_some() || check.save.is_some() {
        chosen = Some(only(documents.clone())?);
    }
    if let (Some(path), Some(chosen)) = (check.file, &chosen)
        && !chosen.has_content_of(&store::describe(path)?)
    {
        let path = path.to_owned();
        return Err(Error::NotProposed { path });
    }

    let store = if check.file.is_none() {
        check.store
    } else {
        None
    };
    let rulebook = rulebook_for(entries, agreement, &documents).await?;
    refuse_lookalikes(agreement, rulebook.as_deref(), store.is_some())?;
    if store.is_some() && documents.is_empty() {
        report(Event::NoDocument);
    }

    let mut fetched = Vec::new();
    for proposed in &documents {
        let document = &proposed.document;
        let is_chosen = chosen.as_ref() == Some(document);
        let save = if is_chosen { check.save } else { None };
        let is_known = is_chosen && check.file.is_some() || fetched.contains(&document);

        if document.at().is_none() {
            match store {
                _ if is_known => {}
                Some(url) => store::download(document, url, save, &mut report)?,
                None if save.is_some() => return Err(Error::NeedsStore),
                None => report(Event::NotChecked),
            }
            fetched.push(document);
            continue;
        }

        let mut outcome = check_place(proposed, rulebook.as_deref());
        if outcome.is_ok() && !is_known {
            outcome = store::download_from_members(entries, document, save, &mut report).await;
        }

        // A record that is written whole repeats its old documents, which may have been erased.
        match outcome {
            Ok(()) => fetched.push(document),
            Err(source) if save.is_none() && is_unchanged(entries, proposed).await => {
                report(Event::OldDocumentUnavailable { source });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the documents that the decrypted `agreement` writes or sets.
pub fn documents_of(agreement: &Agreement) -> Vec<Proposed> {
    let mut proposed = Vec::new();
    for (keys, value) in writes(agreement) {
        for fields::Found { path, document } in fields::documents_in(value) {
            proposed.push(Proposed {
                keys: keys.clone(),
                path,
                document,
            });
        }
    }
    proposed
}

/// Returns the one document of the decrypted `agreement`. `key` and `path` choose among several.
pub fn proposed(
    agreement: &Agreement,
    key: Option<&[u8]>,
    path: Option<&str>,
) -> Result<Document, Error> {
    let mut documents = documents_of(agreement);
    documents.retain(|proposed| {
        let has_key = key.is_none_or(|key| proposed.keys.iter().any(|own| own == key));
        has_key && path.is_none_or(|path| path == proposed.path)
    });
    only(documents)
}

/// Returns each value and each set's fields, with the keys that get them.
pub fn writes(agreement: &Agreement) -> Vec<(Vec<Bytes>, &[u8])> {
    let mut writes = Vec::new();
    for (key, value) in &agreement.ordinary_terms().changes {
        writes.extend(value.as_deref().map(|value| (vec![key.clone()], value)));
    }
    for set in agreement.sets() {
        writes.push((set.keys.iter().cloned().collect(), set.fields.as_bytes()));
    }
    writes
}

fn only(mut documents: Vec<Proposed>) -> Result<Document, Error> {
    // A document that is a whole value takes precedence, because no path can select it.
    if documents.iter().any(|proposed| proposed.path.is_empty()) {
        documents.retain(|proposed| proposed.path.is_empty());
    } else {
        documents.dedup_by(|one, other| one.document == other.document);
    }

    match documents.len() {
        0 | 1 => Ok(documents.pop().ok_or(Error::NoneProposed)?.document),
        count => Err(Error::SeveralProposed { count }),
    }
}

/// Reads the rulebook if the agreement may have a document.
async fn rulebook_for(
    entries: &Entries,
    agreement: &Agreement,
    documents: &[Proposed],
) -> Result<Option<Arc<Rulebook>>, Error> {
    let mut values = writes(agreement).into_iter();
    if !values.any(|(_, value)| value.iter().filter(|byte| **byte == b'{').count() > 1)
        && documents.is_empty()
    {
        return Ok(None);
    }

    // Other agreements must stay acceptable with a credential that may not read the rulebook.
    let is_needed = documents.iter().any(|each| each.document.at().is_some());
    match entries.rulebook().await {
        Err(_) if !is_needed => Ok(None),
        rulebook => Ok(rulebook?),
    }
}

/// Fails if a value that only looks like a document would pass as one that was checked.
fn refuse_lookalikes(
    agreement: &Agreement,
    rulebook: Option<&Rulebook>,
    has_store: bool,
) -> Result<(), Error> {
    for (keys, value) in writes(agreement) {
        let has_digest = String::from_utf8_lossy(value).contains("\"sha256\"");
        if has_store && has_digest && fields::documents_in(value).is_empty() {
            return Err(Error::Lookalike);
        }

        let mut spaces = Vec::from_iter(keys.iter().filter_map(|key| rulebook?.space_of(key)));
        spaces.dedup_by_key(|space| &space.prefix);
        if spaces
            .iter()
            .any(|space| fields::has_lookalike(space, value))
        {
            return Err(Error::Lookalike);
        }
    }
    Ok(())
}

/// Fails unless the pieces lie in the companion of the records' space. Elsewhere, the proposer
/// might be able to erase them.
pub fn check_place(proposed: &Proposed, rulebook: Option<&Rulebook>) -> Result<(), Error> {
    let at = proposed.document.at().unwrap_or_default();
    for key in &proposed.keys {
        let space = rulebook.and_then(|rulebook| rulebook.space_of(key));
        let prefix = space.and_then(Space::documents_prefix);
        if !prefix.is_some_and(|prefix| at.starts_with(&prefix)) {
            return Err(Error::Misplaced { at: at.to_owned() });
        }
    }
    Ok(())
}

/// Returns whether the record already has the document. That of several records counts as new.
async fn is_unchanged(entries: &Entries, proposed: &Proposed) -> bool {
    let [key] = &proposed.keys[..] else {
        return false;
    };
    let Ok(Content::Value(value)) = entries.read(key).await.map(|entry| entry.content) else {
        return false;
    };

    let old = fields::choose(&value, Some(&proposed.path));
    old.is_ok_and(|old| old.document == proposed.document)
}
