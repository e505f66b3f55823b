//! The `query` command, which asks a state machine or a handler a question.
//!
//! The members order the query like an operation, so its answer is current and certified.

use clap::Args;
use consortium_application::typed::query_to_json;
use consortium_blocks::json;
use consortium_procedures::ledger::RequestError;

use crate::shared::operations::operation_of_json;
use crate::shared::outcome::rejection;
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::{Common, Signing};
use crate::shell::output::Output;
use crate::shell::target::Targets;
use crate::shell::terminal;

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    signing: Signing,
    /// The query, in the JSON form of the ledger's application.
    #[arg(
        value_name = "JSON",
        default_value = "null",
        allow_negative_numbers = true
    )]
    query: String,
}

pub(crate) async fn run(common: &Common, args: &QueryArgs) -> Result<(), Failure> {
    let query = json::parse(args.query.as_bytes()).map_err(|error| {
        let next = r#"write the query in JSON, and a word with its quotes, as in '"total"'"#;
        Failure::usage(ErrorName::InvalidOperation, error, next)
    })?;
    let targets = Targets::find(common)?;
    let query = operation_of_json(&query_to_json(query).to_string(), targets.application())?;

    let secret = args.signing.secret(common)?;
    let submitted = targets.submit(secret, query.clone()).await;
    let submitted = submitted.map_err(explain)?;
    let Some(outcome) = submitted.result else {
        let reason = "the members' response has no answer".into();
        return Err(RequestError::Unverified { reason }.into());
    };
    if outcome.code != 0 {
        return Err(rejection(&query, &outcome));
    }

    // The answer is JSON already, and parsing it could round its numbers.
    let answer = outcome.encoding.read(&outcome.value).unwrap_or_default();
    Output::new(common).lines(&terminal::line(&String::from_utf8_lossy(&answer)))
}

/// Replaces the advice for a write that has timed out, because a query is always safe to repeat.
fn explain(error: RequestError) -> Failure {
    let mut failure = Failure::from(error);
    if failure.exit == Exit::TimedOut {
        failure.next = next![
            "a query needs a quorum of the members, so see which are missing with ",
            on_ledger("status"),
            ". It changes nothing, and is safe to repeat",
        ];
    }
    failure
}
