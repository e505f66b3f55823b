//! `submit --dry-run`, which tells whether a write would pass now.

use bytes::Bytes;
use consortium_business_procedures::documents::attach::terms_of;
use consortium_cli::shared::outcome::{Kind, describe};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, pairs, say};
use consortium_cli::shell::terminal;
use consortium_client::unstable::derived_records;
use consortium_client::{Client, failed_key_of};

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

    if tried.result.code != 0 {
        let failure = Failure {
            what: format!("nothing was submitted, and the write would be rejected: {result}"),
            ..rejection(client, operation, &tried.result).await
        };
        return Err(at_key(failure, failed_key_of(plain, &tried)));
    }

    say("note: nothing was submitted. The write would pass now, unless another one comes first");
    Ok(())
}

/// Shows the records of `operation` with the values that the rulebook would fill in.
pub(crate) async fn show_derived(writer: &Writer, operation: &Bytes) -> Result<(), Failure> {
    if !writer.check(operation.clone()).await?.needs_plan() {
        return Ok(());
    }

    let records = Box::pin(derived_records(&writer.entries, &terms_of(operation))).await;
    for record in records.map_err(|error| writer.failure(error))? {
        let key = terminal::bytes(&record.key);
        say(format!(
            "note: {key} would be {}",
            terminal::bytes(&record.json)
        ));
    }
    Ok(())
}
