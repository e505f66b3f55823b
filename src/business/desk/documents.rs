//! Stores files at the members, and fetches those that a caller's records name.
//!
//! A download is checked against its digest before its first byte is sent, and it stays in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_business_procedures::documents::acceptance::{self, Proposed};
use consortium_business_procedures::documents::fields::{self, Found};
use consortium_business_procedures::documents::{self, Destination, Error};
use consortium_client::entries::Content;
use consortium_documents::Document;
use consortium_records::{Agreement, Update};
use consortium_rulebook::Space;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api;
use crate::desk::Desk;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, whole_key};

pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 20;
const NAME_BYTES_MAX: usize = 255;
/// Each costs a request to the members. For any further one, only a download tells of its erasure.
const CHECKED_DOCUMENTS_MAX: usize = 64;

impl Desk {
    /// `key` is that of the record which will get the document, if it is known.
    pub(crate) async fn upload(
        &self,
        caller: &Caller,
        space: &str,
        key: Option<String>,
        name: &str,
        file: &[u8],
    ) -> Result<api::Document, Problem> {
        let rulebook = self.current_rulebook().await?;
        let space = caller.view(Right::Write, &rulebook, space)?.space();
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(Code::Invalid.because(format!(
                "a file's name must have 1 to {NAME_BYTES_MAX} bytes, and no control characters"
            )));
        }

        let keys = Vec::from_iter(key.map(|key| whole_key(space, &key)));
        let destination = Destination::of(space, &keys).map_err(explain)?;
        self.confirm(caller)?;
        let uploaded = documents::upload(&self.entries, &destination, name, file, drop).await;

        // A document gives out its secret only as JSON.
        let value = serde_json::to_value(uploaded.map_err(explain)?);
        value
            .and_then(serde_json::from_value)
            .map_err(Problem::internal)
    }

    /// Returns the document with the digest `sha256` in a version of a record. Its `name` tells
    /// identical files apart.
    pub(crate) async fn stored_document(
        &self,
        caller: &Caller,
        space: &str,
        key: &str,
        sha256: &str,
        name: Option<String>,
        version: Option<u64>,
    ) -> Result<Document, Problem> {
        let rulebook = self.current_rulebook().await?;
        let view = caller.view(Right::Read, &rulebook, space)?;
        let key = whole_key(view.space(), key);

        for entry in self.versions(&key, version, 1).await? {
            let row = Row::of(entry, view.space());
            let row = view.of(&row);
            let value = row.object().map(|object| object.to_string().into());
            let value = value.or(row.text().cloned()).unwrap_or_default();
            for Found { document, .. } in fields::documents_in(&value) {
                if document.sha256() == sha256
                    && name.as_ref().is_none_or(|name| document.name() == name)
                {
                    return Ok(document);
                }
            }
        }
        Err(Code::NotFound.because("the record has no such document"))
    }

    /// Fails unless the members have the documents of the decrypted `agreement`, so that nobody
    /// accepts a delivery whose log cannot be opened.
    pub(crate) async fn check_documents(&self, agreement: &Agreement) -> Result<(), Problem> {
        let checked = acceptance::check(&self.entries, agreement, Default::default(), drop);
        checked.await.map_err(explain)
    }

    /// Fails if `terms` give a record a document that was uploaded for another space. Its pieces
    /// would be erased and closed with that space, and no partner would accept it.
    pub(crate) async fn check_places(
        &self,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        for (key, value) in terms.outline().changes {
            for found in fields::documents_in(&value.unwrap_or_default()) {
                self.check_place(&key, found, rulebook).await?;
            }
        }
        Ok(())
    }

    async fn check_place(
        &self,
        key: &Bytes,
        found: Found,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let proposed = Proposed {
            keys: vec![key.clone()],
            path: found.path,
            document: found.document,
        };
        if proposed.document.at().is_none()
            || acceptance::check_place(&proposed, rulebook.parsed.as_ref()).is_ok()
        {
            return Ok(());
        }

        // A record keeps its documents when its space gets another name or owner.
        let entry = Box::pin(self.entries.read(key)).await?;
        if let Content::Value(old) = &entry.content {
            let kept = fields::documents_in(old);
            if kept.iter().any(|old| old.document == proposed.document) {
                return Ok(());
            }
        }

        let field = proposed.path.split('.').find(|name| !name.is_empty());
        let message = "the document was uploaded for another space, so upload it for this one";
        let problem = Code::Rejected
            .because(message)
            .at_field(field.map(str::to_owned));
        Err(rulebook.locate(problem, key))
    }

    /// Notes in `records` which of their documents are erased, because only the pieces show that.
    pub(crate) async fn mark_erased_documents(&self, records: &mut [api::Record], space: &Space) {
        if !space.has_erasable_documents() {
            return;
        }

        let mut known = BTreeMap::new();
        for record in records {
            let value = serde_json::to_vec(&record.fields).unwrap_or_default();
            for Found { document, .. } in fields::documents_in(&value) {
                let at = document.at().unwrap_or_default().to_owned();
                if known.len() < CHECKED_DOCUMENTS_MAX && !known.contains_key(&at) {
                    known.insert(at.clone(), self.is_erased(&document).await);
                }
                if known.get(&at) == Some(&true) {
                    record.erased_documents.get_or_insert_default().push(at);
                }
            }
        }
    }

    /// Returns whether the members prove that all pieces of `document` are erased. A partner can
    /// name any place, so a failed listing must not make its record unreadable.
    pub(crate) async fn is_erased(&self, document: &Document) -> bool {
        let Some(at) = document.at() else {
            return false;
        };
        let Ok(mut pieces) = self.entries.withholding().list(at).await else {
            return false;
        };

        let mut has_piece = false;
        loop {
            match pieces.next().await {
                Ok(Some(piece)) if piece.content == Content::Forgotten => has_piece = true,
                Ok(None) => return has_piece,
                Ok(Some(_)) | Err(_) => return false,
            }
        }
    }

    pub(crate) async fn download(&self, document: &Document) -> Result<Vec<u8>, Problem> {
        if document.size() > DOCUMENT_BYTES_MAX as u64 {
            let message = "the document is too large for the desk, so use `consortium file get`";
            return Err(Code::TooLarge.because(message));
        }

        let mut file = Vec::new();
        let fetched = documents::download(&self.entries, document, &mut file, drop).await;
        fetched.map_err(explain)?;
        Ok(file)
    }
}

pub(crate) fn explain(error: Error) -> Problem {
    if let Error::Entries(error) = error {
        return error.into();
    }
    if let Error::Abandoned { source, .. } = error {
        return explain(*source);
    }
    if matches!(&error, Error::NoPiece { content, .. } if *content == Content::Forgotten) {
        return Code::NotFound.because("the document has been erased");
    }
    Code::Rejected.because(error)
}
