//! `submit --dry-run`, which tells whether a write would pass now.

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::outcome::{Kind, describe};
use super::super::output::{Output, pairs, say};
use super::super::rejection::rejection;
use crate::client::Client;

/// Prints the result that `operation` would have, and fails if that is a rejection.
pub(in crate::cli) async fn run(
    common: &Common,
    client: &Client,
    operation: &[u8],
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
        return Err(Failure {
            what: format!("nothing was submitted, and the write would be rejected: {result}"),
            ..rejection(client, operation, &tried.result).await
        });
    }
    say("note: nothing was submitted. The write would pass now, unless another one comes first");
    Ok(())
}
