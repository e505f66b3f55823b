//! Attaches files to the document fields of the records that an operation writes.
//!
//! The caller first tries the write with [`Attachments::with_placeholders`], so that a rule or a
//! missing right is noticed before a long upload. It then submits what [`Attachments::upload`]
//! returns, and calls [`Attachments::discard`] if the ledger rejects that.
//!
//! Each upload has a new secret, so a second run could not sign the same write. The documents of a
//! write with an id are therefore saved until [`Attachments::finish`], and a retry uses them again.

use std::path::PathBuf;

use bytes::Bytes;
use consortium_application::kv;
use consortium_client::ClientError;
use consortium_client::entries::{self, Entries};
use consortium_documents::{Document, LEDGER_DOCUMENT_BYTES_MAX};
use consortium_records::{Operation, Transaction, Update};
use consortium_rulebook::{Rulebook, Space};

use super::transfer::Destination;
use super::{Error, Event, erase, fields, store};

/// A file for a field.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The field, as `scan` or `items.0.photo`.
    pub field: String,
    pub file: PathBuf,
}

/// The files of one write.
pub struct Attachments<'a> {
    entries: &'a Entries,
    planned: Vec<Planned<'a>>,
    uploaded: Vec<Document>,
    id: Option<String>,
}

struct Planned<'a> {
    attachment: &'a Attachment,
    /// The prefix of the space whose records get the file.
    space_prefix: Bytes,
    place: Place<'a>,
    described: Document,
}

enum Place<'a> {
    Members(Destination),
    Store(&'a str),
}

impl<'a> Attachments<'a> {
    /// Reads each file, and finds the records in `terms` whose space has its field. The files will
    /// go to the `store` if there is one, and otherwise to the members.
    pub async fn plan(
        entries: &'a Entries,
        attachments: &'a [Attachment],
        store: Option<&'a str>,
        terms: &Update,
    ) -> Result<Self, Error> {
        let rulebook = entries.rulebook().await?;
        let mut planned: Vec<Planned<'a>> = Vec::new();
        for attachment in attachments {
            let field = &attachment.field;
            if planned.iter().any(|other| other.attachment.field == *field) {
                return Err(cannot_attach(field, "it was given two files"));
            }
            let (space, keys) = records_with(rulebook.as_deref(), terms, field)?;

            // The file is read twice, which a pipe does not allow.
            let path = &attachment.file;
            let metadata = path
                .metadata()
                .map_err(|source| Error::file(path, source))?;
            if !metadata.is_file() {
                return Err(cannot_attach(field, "only a regular file can be attached"));
            }

            let place = match store {
                Some(url) => Place::Store(url),
                None if metadata.len() > LEDGER_DOCUMENT_BYTES_MAX => return Err(Error::TooLarge),
                // A document is closed and erased by the key of its record.
                None if space.has_derived_fields()
                    && keys.iter().any(|key| key[..] == space.prefix[..]) =>
                {
                    let reason = "its record has no key yet: give the whole key, or write the \
                                  record first and attach the file with `set`";
                    return Err(cannot_attach(field, reason));
                }
                None => {
                    let destination = Destination::of(space, &keys)?;
                    destination.check(entries).await?;
                    Place::Members(destination)
                }
            };
            planned.push(Planned {
                attachment,
                space_prefix: space.prefix.clone(),
                place,
                described: store::describe(path)?,
            });
        }

        Ok(Self {
            entries,
            planned,
            uploaded: Vec::new(),
            id: None,
        })
    }

    /// Sets the write's idempotency key to `id`. Fails if it was signed before and cannot be
    /// resumed, because it has ended or had other files.
    pub async fn set_id(&mut self, id: &str) -> Result<(), Error> {
        self.id = Some(id.to_owned());
        if !self.entries.is_retry(id).await? {
            return Ok(());
        }

        let kept = self.entries.kept_attachments(id)?;
        let documents = kept.iter().map(|json| Document::from_json(json.as_bytes()));
        let documents = Vec::from_iter(documents.flatten());
        let mut pairs = self.planned.iter().zip(&documents);
        let is_same = documents.len() == self.planned.len()
            && pairs.all(|(planned, document)| document.has_content_of(&planned.described));
        if is_same {
            self.uploaded = documents;
            return Ok(());
        }

        // New documents would make it another write, whose id is used up even if the first failed.
        self.entries.require_no_effect(id).await?;
        Err(entries::Error::from(ClientError::Conflict).into())
    }

    /// Returns whether an interrupted run has uploaded the files. Its write may have executed, so a
    /// trial says nothing about it.
    pub fn is_resumed(&self) -> bool {
        !self.uploaded.is_empty()
    }

    /// Removes the saved documents. Call it when the write has a result.
    pub fn finish(&self) -> Result<(), Error> {
        if let Some(id) = &self.id {
            self.entries.keep_attachments(id, &[])?;
        }
        Ok(())
    }

    /// Returns `terms` with values that have no secret, for a dry run.
    pub fn with_placeholders(&self, mut terms: Update) -> Result<Update, Error> {
        for planned in &self.planned {
            let placeholder = match &planned.place {
                Place::Members(destination) => destination.placeholder(&planned.described),
                Place::Store(_) => planned.described.placeholder(None),
            };
            planned.fill(&mut terms, &placeholder)?;
        }
        Ok(terms)
    }

    /// Uploads the files, and returns `terms` with their documents. If that fails, it discards
    /// those that were complete.
    pub async fn upload(
        &mut self,
        mut terms: Update,
        mut report: impl FnMut(Event),
    ) -> Result<Update, Error> {
        if !self.is_resumed()
            && let Err(error) = self.upload_files(&mut report).await
        {
            self.discard(&mut report).await;
            return Err(error);
        }

        for (planned, document) in self.planned.iter().zip(&self.uploaded) {
            planned.fill(&mut terms, document)?;
        }
        Ok(terms)
    }

    async fn upload_files(&mut self, mut report: impl FnMut(Event)) -> Result<(), Error> {
        let mut values = Vec::new();
        for planned in &self.planned {
            let path = &planned.attachment.file;
            let document = match &planned.place {
                Place::Members(destination) => {
                    store::upload_to_members(self.entries, destination, path, &mut report).await?
                }
                Place::Store(url) => store::upload(path, url, &mut report)?,
            };

            values.push(String::from_utf8_lossy(&document.to_json()).into_owned());
            self.uploaded.push(document);
        }

        if let Some(id) = &self.id {
            self.entries.keep_attachments(id, &values)?;
        }
        Ok(())
    }

    /// Removes what was uploaded, or reports that it remains. Call it only if the write has
    /// certainly not executed. A rejected write stays in its block, with any secret in plain text.
    pub async fn discard(&self, mut report: impl FnMut(Event)) {
        for (planned, document) in self.planned.iter().zip(&self.uploaded) {
            if let Place::Store(url) = planned.place {
                store::remove(document, url, &mut report);
            } else if let Some(at) = document.at()
                && erase::document(self.entries, document).await.is_err()
            {
                report(Event::PiecesNotErased { at: at.to_owned() });
            }
        }
    }
}

impl Planned<'_> {
    fn fill(&self, terms: &mut Update, document: &Document) -> Result<(), Error> {
        let field = &self.attachment.field;
        let filled = |record: &[u8]| {
            let why = "the value must be a JSON object, and must have any line that is named";
            fields::with_document(record, field, document).ok_or_else(|| cannot_attach(field, why))
        };

        for (key, value) in &mut terms.transaction.changes {
            if let Some(value) = value
                && key.starts_with(&self.space_prefix)
            {
                *value = filled(value)?;
            }
        }

        for set in &mut terms.sets {
            let is_inside = |key: &Bytes| key.starts_with(&self.space_prefix);
            if set.keys.iter().all(is_inside) {
                set.fields = String::from_utf8_lossy(&filled(set.fields.as_bytes())?).into();
            } else if set.keys.iter().any(is_inside) {
                let why = "the records of a set must all be in the space that has it";
                return Err(cannot_attach(field, why));
            }
        }
        Ok(())
    }
}

/// Returns the records in `terms` that have a document `field`, and their space.
fn records_with<'a>(
    rulebook: Option<&'a Rulebook>,
    terms: &'a Update,
    field: &str,
) -> Result<(&'a Space, Vec<&'a Bytes>), Error> {
    let changes = terms.transaction.changes.iter();
    let puts = changes.filter_map(|(key, value)| value.as_ref().map(|_| key));

    let mut found: Option<&Space> = None;
    let mut keys = Vec::new();
    for key in puts.chain(terms.records()) {
        let space = rulebook.and_then(|rulebook| rulebook.space_of(key));
        let Some(space) = space.filter(|space| fields::declared(space, field).is_some()) else {
            continue;
        };

        if found.is_some_and(|other| other.prefix != space.prefix) {
            let why = "the operation writes to several spaces that have it";
            return Err(cannot_attach(field, why));
        }
        found = Some(space);
        keys.push(key);
    }

    let why = "the rulebook declares no such field of the type document for these keys";
    Ok((found.ok_or_else(|| cannot_attach(field, why))?, keys))
}

fn cannot_attach(field: &str, reason: &'static str) -> Error {
    let field = field.to_owned();
    Error::CannotAttach { field, reason }
}

/// Returns the writes of an encoded `put`, `cas`, `transact` or `update`. Others have none.
pub fn terms_of(operation: &[u8]) -> Update {
    let mut terms = Update::default();
    if let Ok(
        kv::Operation::Put { key, value }
        | kv::Operation::CompareAndSet {
            key, new: value, ..
        },
    ) = kv::Operation::from_bytes(operation)
    {
        terms.transaction = Transaction::default().put(key.to_vec(), value.to_vec());
    }

    match Operation::from_bytes(operation) {
        Ok(Operation::Transact(transaction)) => Update::from(transaction),
        Ok(Operation::Update(update)) => update,
        Ok(_) | Err(_) => terms,
    }
}

/// Encodes `terms` as the same kind of operation as `original`, from which [`terms_of`] took them.
pub fn with_terms(original: &[u8], terms: Update) -> Result<Bytes, Error> {
    let invalid = |reason: String| Error::InvalidWrite { reason };
    let first = terms.transaction.changes.first();
    let value = first
        .and_then(|(_, value)| value.clone())
        .unwrap_or_default();

    let single = match kv::Operation::from_bytes(original) {
        Ok(kv::Operation::Put { key, .. }) => kv::Operation::Put { key, value: &value },
        Ok(kv::Operation::CompareAndSet { key, old, .. }) => {
            let new = &value;
            kv::Operation::CompareAndSet { key, old, new }
        }
        Ok(_) | Err(_) => {
            let operation = Operation::of_terms(terms);
            let bytes = operation.to_bytes();
            return Ok(bytes.map_err(|why| invalid(why.to_string()))?.into());
        }
    };
    let bytes = single.to_bytes();
    Ok(bytes.map_err(|why| invalid(why.to_string()))?.into())
}
