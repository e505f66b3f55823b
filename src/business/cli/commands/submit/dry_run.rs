//! Tries a write, for `submit --dry-run` and before `submit --attach` uploads its files.

use bytes::Bytes;
use consortium_api::DryRun;
use consortium_business_procedures::documents::attach::{terms_of, with_terms};
use consortium_cli::shared::outcome::{Kind, describe};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, pairs, say};
use consortium_cli::shell::terminal;
use consortium_client::unstable::derived_records;
use consortium_client::{Client, failed_key_of};
use consortium_records::Update;

use crate::shared::explain::Explained;
use crate::shared::rejection::{at_key, rejection};
use crate::shared::writer::Writer;

/// Prints the result that `operation` would have, and fails if that is a rejection. `plain` is
/// the same operation before its encryption.
pub(crate) async fn run(
    common: &Common,
    client: &Client,
    operation: &[u8],
    plain: &[u8],
) -> Result<(), Failure> {
    let tried = client.dry_run(operation).await?;
    let result = describe(Kind::of(operation), &tried.result);
    Output::new(common).document(&tried, |tried| {
        pairs(&[
            ("height", tried.height.to_string()),
            ("result", result.clone()),
        ])
    })?;

    require_pass(
        client,
        &tried,
        operation,
        plain,
        "nothing was submitted, and",
    )
    .await?;

    say("note: nothing was submitted. The write would pass now, unless another one comes first");
    Ok(())
}

/// Shows the records of `operation` with the values that the rulebook would fill in.
pub(crate) async fn show_derived(writer: &Writer, operation: &Bytes) -> Result<(), Failure> {
    if !writer.check(operation.clone()).await?.needs_plan() {
        return Ok(());
    }

    let records = Box::pin(derived_records(&writer.entries, &terms_of(operation))).await;
    for record in writer.explain(records)? {
        let key = terminal::bytes(&record.key);
        say(format!(
            "note: {key} would be {}",
            terminal::bytes(&record.json)
        ));
    }
    Ok(())
}

/// Fails if `terms` would be rejected. `original` is the operation that has these terms, and is
/// empty for a `set`.
pub(super) async fn before_upload(
    writer: &Writer,
    original: &[u8],
    terms: Update,
) -> Result<(), Failure> {
    let plain = with_terms(original, writer.for_trial(terms).await?).explained()?;
    writer.check(plain.clone()).await?;
    let sealed = writer.seal_for_dry_run(plain.clone()).await?;

    // A credential may be allowed to write although it cannot try the write.
    let Ok(tried) = writer.client.dry_run(&sealed).await else {
        return Ok(());
    };
    require_pass(
        &writer.client,
        &tried,
        &sealed,
        &plain,
        "nothing was uploaded, because",
    )
    .await
}

/// Fails with a message that begins with `lead` if the write was `tried` in vain.
async fn require_pass(
    client: &Client,
    tried: &DryRun,
    sealed: &[u8],
    plain: &[u8],
    lead: &str,
) -> Result<(), Failure> {
    if tried.result.code == 0 {
        return Ok(());
    }
    let result = describe(Kind::of(sealed), &tried.result);
    let failure = Failure {
        what: format!("{lead} the write would be rejected: {result}"),
        ..rejection(client, sealed, &tried.result).await
    };
    Err(at_key(failure, failed_key_of(plain, tried)))
}
