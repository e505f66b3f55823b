//! Reads a document's value with a proof, fetches and checks its bytes, and saves a proof of it.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use consortium_client::Page;
use consortium_client::entries::{self, Content, Entries, Entry, QueryOptions, Unreadable};
use consortium_committee::Height;
use consortium_documents::Document;
use consortium_records::{Moment, Query};

use super::{Error, Event, fields, store};
use crate::procedure::Reporter;
use crate::rights::{as_owner, write_secret};

/// Where the bytes come from, and where they go.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfer<'a> {
    /// The directory or object store that has the bytes, unless the members do.
    pub store: Option<&'a str>,
    /// The file to save. Without it, the bytes are only checked.
    pub out: Option<&'a Path>,
}

/// The entry that holds a document.
#[derive(Clone, Debug)]
pub struct Lookup<'a> {
    pub entries: &'a Entries,
    pub key: Bytes,
    /// The field, which can be left out if the entry has only one document.
    pub field: Option<&'a str>,
    pub at: Option<Moment>,
    /// The file for a proof, which shows the value even if the ledger has it only in a hidden form.
    pub proof: Option<&'a Path>,
}

pub struct Outcome {
    pub document: Document,
    /// The height of the block that has recorded or proposed the document. A credential for a
    /// prefix may not learn it.
    pub height: Option<Height>,
    /// Whether a proof was saved that shows a confidential or forgettable value.
    pub reveals_secret: bool,
}

/// What happens to a document's bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fetch {
    Download,
    /// There are bytes, but no store in which to check them.
    Unchecked,
    /// There is a store, but no bytes were uploaded.
    Unstored,
    Nothing,
}

impl Transfer<'_> {
    pub(super) fn fetch_for(self, document: &Document, wants_proof: bool) -> Fetch {
        let is_stored = document.id().is_some();
        if self.out.is_some() {
            return Fetch::Download;
        }
        if document.at().is_some() {
            return if wants_proof {
                Fetch::Nothing
            } else {
                Fetch::Download
            };
        }

        match self.store {
            Some(_) if is_stored => Fetch::Download,
            // The store may come from the environment, and must not fail a request for a proof.
            Some(_) => Fetch::Unstored,
            None if is_stored && !wants_proof => Fetch::Unchecked,
            None => Fetch::Nothing,
        }
    }
}

/// The fetching of one document.
pub struct Get<'a> {
    transfer: Transfer<'a>,
    found: Outcome,
    /// The source of the pieces, if the members store them.
    pieces: Entries,
    /// The entry and the version that was read, unless the document is only proposed.
    entry: Option<(Lookup<'a>, Option<u64>)>,
}

impl<'a> Get<'a> {
    /// Reads the document in an entry. It is read only once, so that all steps concern one version.
    /// `on_page` gets the page that it comes from.
    pub async fn of_entry(
        lookup: Lookup<'a>,
        transfer: Transfer<'a>,
        on_page: impl FnOnce(&Page),
    ) -> Result<Self, Error> {
        let query = Query::Get(lookup.key.clone(), lookup.at);
        let needs_query = lookup.proof.is_some() || lookup.at.is_some();
        let entry = match lookup.entries.query(query, QueryOptions::default()).await {
            Ok(listing) => {
                on_page(listing.page());
                listing
                    .page_entries()
                    .first()
                    .cloned()
                    .ok_or(Error::Absent)?
            }
            // A credential for a prefix still gets a proof of the current value alone.
            Err(entries::Error::Read(error)) if error.is_proof_withheld() && !needs_query => {
                Box::pin(lookup.entries.read(&lookup.key)).await?
            }
            Err(error) => return Err(error.into()),
        };

        let found = document_of(&entry, lookup.field)?;
        if lookup.proof.is_some() && is_private(lookup.entries, &entry, &found.path).await? {
            return Err(Error::PrivateProof { field: found.path });
        }
        if lookup.proof.is_some() && discloses_more(lookup.entries, &entry, &found).await? {
            return Err(Error::WholeValueProof);
        }

        Ok(Self {
            transfer,
            found: Outcome {
                document: found.document,
                height: entry.height,
                reveals_secret: false,
            },
            pieces: lookup.entries.clone(),
            entry: Some((lookup, entry.version)),
        })
    }

    /// Takes a document that the caller has verified, such as one that was proposed at `height`.
    pub fn of_document(
        document: Document,
        height: Height,
        pieces: Entries,
        transfer: Transfer<'a>,
    ) -> Self {
        Self {
            transfer,
            found: Outcome {
                document,
                height: Some(height),
                reveals_secret: false,
            },
            pieces,
            entry: None,
        }
    }

    pub fn document(&self) -> &Document {
        &self.found.document
    }

    /// Reads the pieces from another source than the entry, such as another closed book.
    pub fn read_pieces_from(&mut self, pieces: Entries) {
        self.pieces = pieces;
    }

    /// Fetches and checks the bytes, and saves the proof if one is wanted.
    pub async fn run(mut self, report: Reporter<'_, Event>) -> Result<Outcome, Error> {
        let proof = self.entry.as_ref().and_then(|(lookup, _)| lookup.proof);
        let document = &self.found.document;
        let Transfer { store, out } = self.transfer;
        match self.transfer.fetch_for(document, proof.is_some()) {
            Fetch::Download => match (document.at(), store) {
                (None, Some(url)) => store::download(document, url, out, report)?,
                _ => store::download_from_members(&self.pieces, document, out, report).await?,
            },
            Fetch::Unchecked => report(Event::NotChecked),
            Fetch::Unstored => report(Event::OnlyDigest),
            Fetch::Nothing => {}
        }

        if let Some(path) = proof {
            self.save_proof(path).await?;
        }
        Ok(self.found)
    }

    async fn save_proof(&mut self, path: &Path) -> Result<(), Error> {
        let (lookup, version) = self.entry.as_ref().expect("only an entry has a proof");
        let entries = match lookup.at {
            Some(moment) => lookup.entries.at(moment),
            None => lookup.entries.clone(),
        };

        let proved = entries.prove_without_parts(&lookup.key).await?;
        if proved.entry.version != *version {
            return Err(Error::Replaced);
        }

        let written = as_owner(path, || {
            if proved.reveals_secret {
                write_secret(path, proved.file.as_bytes())
            } else {
                fs::write(path, &proved.file)
            }
        })?;
        written.map_err(|source| Error::file(path, source))?;
        self.found.reveals_secret = proved.reveals_secret;
        Ok(())
    }
}

/// Returns the document in `field` of `entry`, or else its only one.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "any other content is not a value either"
)]
pub fn document_of(entry: &Entry, field: Option<&str>) -> Result<fields::Found, Error> {
    let found = match &entry.content {
        Content::Value(value) => fields::choose(value, field),
        Content::Absent | Content::Unreadable(Unreadable::NotRetained) => Err(Error::Absent),
        _ => Err(Error::Unreadable(Box::new(entry.clone()))),
    };

    let top = field.and_then(|path| path.split('.').next());
    let mut hidden = entry.hidden_fields.iter();
    let hidden = hidden.find(|hidden| Some(hidden.name.as_str()) == top);
    match (found, hidden) {
        (Err(Error::NotDocument), Some(hidden)) => Err(Error::HiddenField {
            field: hidden.name.clone(),
            reason: hidden.reason,
        }),
        (Err(Error::NotDocument), None) if field.is_none() && !entry.hidden_fields.is_empty() => {
            let mut fields = Vec::new();
            for hidden in &entry.hidden_fields {
                if hidden.reason != entries::Hidden::Forgotten {
                    return Err(Error::NoVisibleDocument);
                }
                fields.push(hidden.name.clone());
            }
            Err(Error::ErasedFields { fields })
        }
        (found, _) => found,
    }
}

/// Returns whether the document at `path` is in a private field. Its proof would disclose other
/// private fields too, which nobody who asks about one document expects.
async fn is_private(entries: &Entries, entry: &Entry, path: &str) -> Result<bool, Error> {
    // A stored record has only public fields, and its closed book has no rulebook to ask.
    if path.is_empty() || entries.has_stored_records() {
        return Ok(false);
    }

    let Some((time_us, height)) = entry.time_us.zip(entry.height) else {
        return Ok(false);
    };
    let rulebook = entries.rulebook_at(time_us, height).await?;
    let space = rulebook
        .as_ref()
        .and_then(|rulebook| rulebook.space_of(&entry.key));
    let field = space.and_then(|space| fields::declared(space, path));
    Ok(field.is_some_and(|field| field.is_private()))
}

/// Returns whether a proof would disclose more of a confidential value than the document that was
/// `found` in it. Such a value is encrypted as a whole, so a proof cannot open only a part.
async fn discloses_more(
    entries: &Entries,
    entry: &Entry,
    found: &fields::Found,
) -> Result<bool, Error> {
    if matches!(&entry.content, Content::Value(value) if fields::is_alone(value, found)) {
        return Ok(false);
    }
    Ok(entries.confidential_prefix(&entry.key).await?.is_some())
}
