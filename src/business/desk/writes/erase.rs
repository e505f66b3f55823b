//! Erases a record's personal data at the members. The desk's own files then lose it in the same
//! way as after a partner's erasure (`crate::erasure`).
//!
//! An erasure writes no version, so a request that names the record's version can be repeated
//! without an idempotency key, and a late repetition spares a value that was entered again.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_business_procedures::documents::{erase, fields};
use consortium_client::entries::{Content, Error};
use consortium_crypto::sha256;
use consortium_membership::register::Refusal;
use consortium_records::Update;
use consortium_rulebook::Space;
use consortium_sheets::Json;

use super::rejection;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{Erased, Erasure};
use crate::desk::Desk;
use crate::documents::explain;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, text_of, whole_key};

const PIECES_STAY: &str = "The members may keep a document whose key is now erased. Only somebody \
    who has saved that key can read it.";
const DOCUMENT_STAYS: &str = "A document is not erased, because other records may need it, or the \
    members do not store it.";
const OWNER_ERASES: &str = "A document is not erased, because only the owner of the space can do \
    that, with `consortium file erase KEY`.";
const VALUE_STAYS: &str = "A value is not erased, because it was written before its field became \
    erasable.";
const OTHER_ERASERS: &str = "no member sponsors this company, so it cannot erase. For private \
    fields, ask another of their readers. Any member can also put an erasure to a ballot with \
    `consortium forget KEY --vote`";

impl Desk {
    /// Fails unless `caller` may erase in `space`. Nobody can undo an erasure, so it needs both the
    /// right to write and the right to approve.
    pub(crate) fn require_eraser(
        &self,
        caller: &Caller,
        space: &Space,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        if !caller.may(Right::Write, rulebook, &space.name)
            || !caller.may(Right::Approve, rulebook, &space.name)
        {
            let message = "only somebody who may both write and approve here can erase";
            return Err(Code::Forbidden.because(message));
        }

        let has_only_documents = space.declares_erasable_content()
            && !space.fields.iter().any(|field| field.is_erasable);
        if (space.settings.is_forgettable || has_only_documents) && !self.owns(space) {
            let command = if space.settings.is_forgettable {
                "forget"
            } else {
                "file erase"
            };
            return Err(Code::Forbidden.because(format!(
                "only the owner {} can erase this, with `consortium {command} KEY`. This desk can \
                 do so only if the rulebook names {} as the owner",
                space.owner, self.signer
            )));
        }
        Ok(())
    }

    /// A client lacks the rights that its member has as an owner.
    fn owns(&self, space: &Space) -> bool {
        space.owner.to_string() == self.signer
    }

    pub(crate) async fn erase(
        &self,
        caller: &Caller,
        space: &str,
        request: Erasure,
    ) -> Result<Erased, Problem> {
        self.current().await?;
        let rulebook = self.mirror.rulebook();
        let space = caller.view(Right::Read, &rulebook, space)?.space();
        self.require_eraser(caller, space, &rulebook)?;

        let key = whole_key(space, &request.key);
        let entry = Box::pin(self.read_current(&key)).await?;
        if entry.version == Some(0) {
            return Err(Code::NotFound.because("there has never been such a record"));
        }
        if entry.version != request.version {
            let message = "the record has another version now, so nothing was erased";
            return Err(Code::Changed.because(message));
        }

        let parts = match Box::pin(self.entries.parts_to_forget(&key)).await {
            Err(Error::NothingToErase { .. }) => None,
            parts => parts?,
        };
        let mut erased = Erased::default();
        let mut has_values = space.settings.is_forgettable;
        if let Some(parts) = &parts {
            has_values = !parts.own.is_empty();
            erased.other_companies = &parts.pending_companies | &parts.unchecked_companies;
        }
        if !has_values && !space.declares_erasable_content() {
            if erased.other_companies.is_empty() {
                return Err(Code::NotFound.because("the record has nothing that can be erased"));
            }
            let companies = Vec::from_iter(erased.other_companies).join(" or ");
            let message = format!("only {companies} can erase this, so ask them");
            return Err(Code::Forbidden.because(message));
        }

        // The stored key is not a hidden name, so neither the store nor the log keeps one.
        let version = entry.version.unwrap_or(0).to_be_bytes();
        let id = sha256(&[b"erasure\0", &version, &entry.stored_key]);
        let _turn = self.lock_case(&id).await;
        let (people, approvals_missing) = self
            .approve_step(caller, id, &space.name, &rulebook)
            .await?;
        if approvals_missing > 0 {
            erased.approvals_missing = approvals_missing;
            return Ok(erased);
        }

        // The ledger's operation has no room for a person.
        tracing::info!(key = text_of(&entry.stored_key), people, "erases a record");
        if has_values {
            // Only the values say where the pieces of their documents are.
            let documents = Box::pin(erase::erasable_in(&self.entries, &key, parts.as_ref())).await;
            let written = self.entries.forget(&key).await;
            if let Err(Error::Rejected { code, .. }) = &written
                && *code == Refusal::NoSponsor.code()
            {
                return Err(Code::Rejected.because(OTHER_ERASERS));
            }
            written.map_err(|error| rejection::of_error(error, &Update::default(), &rulebook))?;

            let kept = Box::pin(erase::after_forget(
                &self.entries,
                documents,
                parts.as_ref(),
            ));
            if !kept.await.is_empty() {
                erased.notes.insert(PIECES_STAY);
            }
        }
        if entry.content != Content::Closed {
            Box::pin(self.erase_public_documents(&key, space, &mut erased)).await?;
        }
        Ok(erased)
    }

    /// Erases the documents that the versions of `key` still show, and notes whatever stays.
    async fn erase_public_documents(
        &self,
        key: &Bytes,
        space: &Space,
        erased: &mut Erased,
    ) -> Result<(), Problem> {
        let mut seen = BTreeSet::new();
        let mut versions = self.entries.history(key).await?;
        while let Some(version) = versions.next().await? {
            let Content::Value(value) = &version.content else {
                continue;
            };

            let record = Json::parse(value).unwrap_or_default();
            for (name, value) in record.fields() {
                if *value != Json::Null && space.field(name).is_some_and(|field| field.is_erasable)
                {
                    erased.notes.insert(VALUE_STAYS);
                }
            }
            if !space.declares_erasable_content() {
                continue;
            }

            for found in fields::documents_in(value) {
                let document = &found.document;
                if !seen.insert(document.to_json()) || self.is_erased(document).await {
                    continue;
                }
                if !self.owns(space) {
                    erased.notes.insert(OWNER_ERASES);
                } else if document.was_uploaded_for(key) {
                    let pieces = erase::document(&self.entries, document);
                    pieces.await.map_err(explain)?;
                } else {
                    erased.notes.insert(DOCUMENT_STAYS);
                }
            }
        }
        Ok(())
    }
}
