//! `submit --attach`, which tries a write before it uploads the files for its fields.

use consortium_business_procedures::documents::attach::{Attachments, with_terms};
use consortium_cli::shared::outcome::{Kind, describe};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_client::{Client, failed_key_of};
use consortium_records::Update;

use crate::shared::document_report::{explain, printer};
use crate::shared::explain::Explained;
use crate::shared::rejection::{at_key, rejection};
use crate::shared::writer::Writer;

/// Uploads the files and returns `terms` with their documents, unless the write would be rejected.
/// `original` is the operation that has these terms, and is empty for a `set`.
pub(super) async fn upload(
    common: &Common,
    client: &Client,
    writer: &Writer,
    attachments: &mut Attachments<'_>,
    original: &[u8],
    terms: Update,
) -> Result<Update, Failure> {
    if !attachments.is_resumed() {
        let trial = attachments.with_placeholders(terms.clone()).explained()?;
        try_write(client, writer, original, trial).await?;
    }

    let uploaded = attachments.upload(terms, printer(common)).await;
    uploaded.map_err(|error| explain(writer, error))
}

async fn try_write(
    client: &Client,
    writer: &Writer,
    original: &[u8],
    mut trial: Update,
) -> Result<(), Failure> {
    if !trial.sets.is_empty() {
        let public = writer.entries.without_secret_sets(trial).await;
        trial = public.map_err(|error| writer.failure(error))?;
    }
    let trial = with_terms(original, trial).explained()?;
    writer.check(trial.clone()).await?;
    let sealed = writer.seal_for_dry_run(trial.clone()).await?;

    // A credential may be allowed to write although it cannot try the write.
    if let Ok(tried) = client.dry_run(&sealed).await
        && tried.result.code != 0
    {
        let result = describe(Kind::of(&sealed), &tried.result);
        let failure = Failure {
            what: format!("nothing was uploaded, because the write would be rejected: {result}"),
            ..rejection(client, &sealed, &tried.result).await
        };
        return Err(at_key(failure, failed_key_of(&trial, &tried)));
    }
    Ok(())
}
