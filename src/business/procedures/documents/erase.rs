//! Erases the pieces of documents at the members, which only the owner of their space may do.
//!
//! Invariants:
//! - Erasing for a record affects only documents that were uploaded for that record alone. A writer
//!   could otherwise copy another record's document, and have the owner erase it. Enforced by
//!   `of_record` and `Erasable::add`.
//! - A `forget` that leaves other companies' versions of a record erases none of its documents.
//!   Enforced by `after_forget`.
//! - Pieces that only a listing has found are named and never erased, because they may belong to an
//!   upload in progress. Enforced by `after_forget`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_client::entries::{self, Content, Entries, ErasableParts, Unreadable};
use consortium_documents::Document;
use consortium_records::Operation;
use consortium_rulebook::Space;
use futures_util::future::try_join_all;

use super::transfer::printable_start;
use super::{Error, fields};

/// How many pieces are erased at once. Each member overwrites and syncs a file for each.
const ERASURES_IN_FLIGHT_MAX: usize = 8;
/// How many keys are listed before they are erased. Any writer can add keys under a prefix.
const LISTED_KEYS_MAX: usize = 4096;
/// How many documents of a record's history are remembered.
const DOCUMENTS_MAX: usize = 4096;
/// The number of hex digits in a document's id.
const ID_DIGITS: usize = 32;

/// Erases the pieces under `at`, which may be those of an abandoned upload. Returns their number,
/// without those that were erased before. Repeat it if it is interrupted.
pub async fn at(entries: &Entries, at: &str) -> Result<usize, Error> {
    let id = at
        .strip_suffix('/')
        .and_then(|rest| rest.rsplit('/').next());
    if !id.is_some_and(is_id) || at.split('/').nth(1) != Some("_documents") {
        return Err(Error::NotPieces { at: at.to_owned() });
    }

    let mut count = 0;
    let mut last = Bytes::new();
    loop {
        let mut keys = remaining_keys(entries, at, &last).await?;
        forget_all(entries, &keys).await?;
        count += keys.len();
        if keys.len() < LISTED_KEYS_MAX {
            return Ok(count);
        }
        last = keys.pop().unwrap_or_default();
    }
}

/// Erases the pieces of a document, even if they are closed and the members cannot list them.
pub async fn document(entries: &Entries, document: &Document) -> Result<usize, Error> {
    match at(entries, document.at().ok_or(Error::NotAtMembers)?).await {
        Err(Error::NoPiece {
            content: Content::Closed,
            ..
        }) => {
            let keys = Vec::from_iter(document.piece_keys().into_iter().map(Bytes::from));
            forget_all(entries, &keys).await?;
            Ok(keys.len())
        }
        outcome => outcome,
    }
}

/// Erases a document, unless other records than `key` may have it too.
pub async fn of_record(entries: &Entries, key: &[u8], found: &Document) -> Result<usize, Error> {
    if found.at().is_some() && !found.was_uploaded_for(key) {
        return Err(Error::Shared);
    }
    document(entries, found).await
}

/// The documents whose secrets a `forget` of their record erases.
#[derive(Default)]
pub struct Erasable {
    /// Those that were uploaded for this record alone.
    own: Vec<Document>,
    /// The prefixes of those that other records may still need. A writer can have copied any
    /// document into the record, so never advise anybody to erase them.
    shared: Vec<String>,
    /// Whether an earlier `forget` has erased a value, which may have had documents.
    follows_erasure: bool,
    /// The prefixes of uploads for this record that none of its readable versions has.
    unclaimed: BTreeSet<String>,
    /// Why there may be further documents.
    gap: Option<Gap>,
}

/// The reason why not all documents of a record could be found.
#[derive(Debug, PartialEq, Eq)]
pub enum Gap {
    /// The values are closed, and neither a member nor an archive had their book.
    Closed,
    /// The signer cannot decrypt a value, or the members do not have it.
    Unreadable,
    TooMany,
    Failed {
        reason: String,
    },
}

impl Erasable {
    /// Adds the documents in `content` of the record `key`, if their field's path `is_erased`.
    fn add(&mut self, key: &[u8], content: &Content, is_erased: impl Fn(&str) -> bool) {
        let value = match content {
            Content::Value(value) => value,
            Content::Absent | Content::Unreadable(Unreadable::NotRetained) => return,
            Content::Forgotten => {
                self.follows_erasure = true;
                return;
            }
            Content::Closed => {
                self.gap = Some(Gap::Closed);
                return;
            }
            Content::Unreadable(_) | Content::Withheld | _ => {
                self.gap = Some(Gap::Unreadable);
                return;
            }
        };

        for fields::Found { path, document } in fields::documents_in(value) {
            let Some(at) = document.at().map(str::to_owned) else {
                continue;
            };
            if !is_erased(&path) || self.own.contains(&document) || self.shared.contains(&at) {
                continue;
            }

            if self.own.len() + self.shared.len() >= DOCUMENTS_MAX {
                self.gap = Some(Gap::TooMany);
            } else if document.was_uploaded_for(key) {
                self.own.push(document);
            } else {
                self.shared.push(at);
            }
        }
    }

    async fn search(
        &mut self,
        entries: &Entries,
        key: &[u8],
        parts: Option<&ErasableParts>,
    ) -> Result<(), entries::Error> {
        let rulebook = match entries.rulebook().await {
            // Such a client cannot know of documents, and should not be warned at each erasure.
            Err(entries::Error::NeedsGenesis) => None,
            Err(entries::Error::Read(error)) if error.is_beyond_scopes() => None,
            rulebook => rulebook?,
        };
        let space = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(key));
        let Some(space) = space else {
            return Ok(());
        };
        let Some(prefix) = uploads_prefix(space, key) else {
            return Ok(());
        };

        // The pieces stay when a rulebook removes the last document field.
        if space.documents_prefix().is_none() && uploads(entries, &prefix).await.is_empty() {
            return Ok(());
        }

        // The parts usually stay on the members when their record is closed.
        if let Some(parts) = parts {
            for part in &parts.own {
                let entry = Box::pin(entries.read(part)).await?;
                self.add(key, &entry.content, |_| true);
            }
        } else {
            let mut versions = entries.history(key).await?;
            while let Some(version) = versions.next().await? {
                self.add(key, &version.content, |path| is_erasable(space, path));
            }
        }

        // If keys are hidden, the prefix has the uploads of all records.
        if self.follows_erasure && !space.hides_keys {
            Box::pin(self.find_unclaimed(entries, key, &prefix)).await?;
        }
        Ok(())
    }

    /// Finds the pieces that an earlier `forget` may have left, for example if it was interrupted.
    async fn find_unclaimed(
        &mut self,
        entries: &Entries,
        key: &[u8],
        prefix: &str,
    ) -> Result<(), entries::Error> {
        let mut unclaimed = uploads(entries, prefix).await;
        for at in self.own.iter().filter_map(Document::at) {
            unclaimed.remove(at);
        }
        if unclaimed.is_empty() {
            return Ok(());
        }

        let mut versions = entries.history(key).await?;
        while let Some(version) = versions.next().await? {
            // A closed version may have any of them, in a field that is not erasable.
            if version.content == Content::Closed {
                return Ok(());
            }
            let Content::Value(value) = &version.content else {
                continue;
            };
            for found in fields::documents_in(value) {
                unclaimed.remove(found.document.at().unwrap_or_default());
            }
        }
        self.unclaimed = unclaimed;
        Ok(())
    }
}

/// Returns the prefix of the uploads for the record `key`, even if `space` has no document field
/// any more. It is the prefix that [`super::Destination::of`] chooses.
fn uploads_prefix(space: &Space, key: &[u8]) -> Option<String> {
    let first_owner = space.owner.member()?.split(',').next()?;
    let prefix = format!("{first_owner}/_documents/{}/", space.name);
    if space.hides_keys {
        return Some(prefix);
    }

    let name = key.strip_prefix(&space.prefix[..])?;
    Some(format!("{prefix}{}/", printable_start(name)))
}

/// Returns the prefixes of the uploads directly under `prefix` that still have pieces. It returns
/// none if they cannot be listed, for example because they are closed.
async fn uploads(entries: &Entries, prefix: &str) -> BTreeSet<String> {
    let start = Bytes::new();
    let keys = Box::pin(remaining_keys(entries, prefix, &start)).await;

    let mut found = BTreeSet::new();
    for key in keys.unwrap_or_default() {
        let key = String::from_utf8_lossy(&key);
        let rest = key.strip_prefix(prefix).unwrap_or_default();
        if let Some((id, piece)) = rest.split_once('/')
            && is_id(id)
            && !piece.contains('/')
        {
            found.insert(format!("{prefix}{id}/"));
        }
    }
    found
}

fn is_id(id: &str) -> bool {
    id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_erasable(space: &Space, path: &str) -> bool {
    let field = fields::declared(space, path);
    space.settings.is_forgettable || field.is_some_and(|field| field.is_erasable)
}

/// Pieces that stay at the members after their record was forgotten.
#[derive(Debug, PartialEq, Eq)]
pub enum Kept {
    /// Other companies' versions of the record may have the document under `at`.
    ForOtherCompanies { at: String },
    /// The erasure under `at` has failed, usually because the signer does not own the space.
    NotErased { at: String },
    /// No readable version has the upload under `at`, so an earlier `forget` may have left it.
    Unclaimed { at: String },
    /// Some documents were not uploaded for this record alone.
    Shared,
    /// The record may have further documents.
    Unchecked(Gap),
}

/// Erases the pieces that nobody needs after a `forget`, and returns which ones stay. If only a
/// record's private fields were forgotten, `parts` says whose.
pub async fn after_forget(
    entries: &Entries,
    erasable: Erasable,
    parts: Option<&ErasableParts>,
) -> Vec<Kept> {
    let has_other_versions = parts.is_some_and(|parts| {
        !parts.other_companies.is_empty() || !parts.unchecked_companies.is_empty()
    });

    let mut kept = Vec::new();
    for own in &erasable.own {
        let Some(at) = own.at().map(str::to_owned) else {
            continue;
        };
        if has_other_versions {
            kept.push(Kept::ForOtherCompanies { at });
        } else if document(entries, own).await.is_err() {
            kept.push(Kept::NotErased { at });
        }
    }

    for at in erasable.unclaimed {
        kept.push(Kept::Unclaimed { at });
    }
    if !erasable.shared.is_empty() {
        kept.push(Kept::Shared);
    }
    kept.extend(erasable.gap.map(Kept::Unchecked));
    kept
}

/// Returns the erasable documents in the retained versions of `key`, or in its `parts` if only
/// those are forgotten. Call it before the `forget`, which erases what says where their pieces are.
///
/// A failure must not stop that erasure, so [`after_forget`] reports it.
pub async fn erasable_in(entries: &Entries, key: &[u8], parts: Option<&ErasableParts>) -> Erasable {
    let mut erasable = Erasable::default();
    if let Err(error) = erasable.search(entries, key, parts).await {
        let reason = error.to_string();
        erasable.gap = Some(Gap::Failed { reason });
    }
    erasable
}

/// Lists the pieces that follow `last`, because a book still shows those that were just erased.
async fn remaining_keys(entries: &Entries, at: &str, last: &Bytes) -> Result<Vec<Bytes>, Error> {
    let mut keys = Vec::new();
    let mut listing = entries.withholding().list(at).await?;
    while keys.len() < LISTED_KEYS_MAX
        && let Some(entry) = listing.next().await?
    {
        if entry.content == Content::Closed {
            return Err(Error::NoPiece {
                key: at.to_owned(),
                content: entry.content,
            });
        }
        if entry.content != Content::Forgotten && entry.key > *last {
            keys.push(entry.key);
        }
    }
    Ok(keys)
}

async fn forget_all(entries: &Entries, keys: &[Bytes]) -> Result<(), Error> {
    for keys in keys.chunks(ERASURES_IN_FLIGHT_MAX) {
        let mut erasures = Vec::new();
        for key in keys {
            erasures.push(forget(entries, key.clone()));
        }
        try_join_all(erasures).await?;
    }
    Ok(())
}

async fn forget(entries: &Entries, key: Bytes) -> Result<(), Error> {
    let operation = Operation::Forget(key).to_bytes();
    let operation = operation.map_err(|why| Error::InvalidKey {
        reason: why.to_string(),
    })?;

    let (submitted, _) = entries
        .submit(operation.into(), None, Wait::Durable)
        .await?;
    Error::unless_rejected(submitted)
}
