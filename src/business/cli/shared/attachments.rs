//! The options with which `submit` and `agreement propose` attach files to fields.

use clap::Args;
use consortium_api::Submitted;
use consortium_business_procedures::documents::attach::{Attachment, Attachments};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::warn;
use consortium_records::Update;

use crate::shared::document_report::{explain, printer};
use crate::shared::writer::Writer;

#[derive(Debug, Args)]
pub(crate) struct AttachOptions {
    /// Upload FILE to the members, and write it to this document field. Can be repeated.
    #[arg(long, value_name = "FIELD=FILE", value_parser = attachment)]
    attach: Vec<Attachment>,
    /// With --attach: upload to this directory or object store instead of the members.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
}

fn attachment(text: &str) -> Result<Attachment, &'static str> {
    match text.split_once('=') {
        Some(("", _) | (_, "")) | None => Err("expected FIELD=FILE, such as scan=invoice.pdf"),
        Some((field, file)) => Ok(Attachment {
            field: field.into(),
            file: file.into(),
        }),
    }
}

impl AttachOptions {
    pub(crate) fn is_given(&self) -> bool {
        !self.attach.is_empty()
    }

    /// Reads the files for a write of `terms` with the idempotency `id`, if any were given.
    pub(crate) async fn plan<'a>(
        &'a self,
        writer: &'a Writer,
        terms: &Update,
        id: Option<&str>,
    ) -> Result<Option<Attachments<'a>>, Failure> {
        if !self.is_given() {
            return Ok(None);
        }

        let store = self.store.as_deref();
        let planned = Attachments::plan(&writer.entries, &self.attach, store, terms).await;
        let mut attachments = planned.map_err(|error| explain(writer, error))?;

        if let Some(id) = id {
            let resumed = attachments.set_id(id).await;
            resumed.map_err(|error| explain(writer, error))?;
        }
        Ok(Some(attachments))
    }
}

/// Ends a write that has executed, and removes the uploaded files if the ledger has rejected it.
/// `submitted` is `None` if it succeeded so long ago that its result has been pruned.
pub(crate) async fn finish_attachments(
    common: &Common,
    attachments: Option<&Attachments<'_>>,
    submitted: Option<&Submitted>,
) {
    let Some(attachments) = attachments else {
        return;
    };

    let result = submitted.and_then(|submitted| submitted.result.as_ref());
    if result.is_some_and(|result| result.code != 0) {
        attachments.discard(printer(common)).await;
    }
    if let Err(error) = attachments.finish() {
        warn(&format!(
            "the documents' keys stay on this machine: {error}"
        ));
    }
}
