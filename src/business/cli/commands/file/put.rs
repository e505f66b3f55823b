//! `file put`, which records a file or proposes it to other parties.

use std::path::PathBuf;

use clap::Args;
use consortium_business_procedures::documents::Error;
use consortium_business_procedures::documents::put::{Outcome, Request, put};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::target::Targets;
use consortium_records::Who;

use crate::commands::file::print;
use crate::shared::agreements;
use crate::shared::document_report::printer;
use crate::shared::explain::Explained;
use crate::shared::parties::{lifetime, party};
use crate::shared::rejection::judge;
use crate::shared::writer::{Rewrite, Writer};

#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    /// The key of the document.
    #[arg(id = "entry", value_name = "KEY")]
    key: String,
    /// The file to record.
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Upload the file to this directory or object store [default: only record its digest].
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Propose the document to these parties, as MEMBER or MEMBER/CLIENT, instead of writing it.
    #[arg(long, value_name = "WHO", value_delimiter = ',', value_parser = party)]
    with: Vec<Who>,
    /// How long the parties have to accept, at most 90days.
    #[arg(long = "for", id = "for", value_name = "AGE", default_value = "7days")]
    #[arg(value_parser = lifetime)]
    seconds: u32,
    #[command(flatten)]
    signing: Signing,
    #[command(flatten)]
    rewrite: Rewrite,
}

pub(super) async fn run(common: &Common, args: &PutArgs) -> Result<(), Failure> {
    let request = Request {
        key: &args.key,
        path: &args.path,
        store: args.store.as_deref(),
        parties: &args.with,
        lifetime_seconds: args.seconds,
    };
    let trial = request.trial().explained()?;

    let writer = if args.with.is_empty() {
        Writer::connect(
            &Targets::find(common)?,
            args.signing.secret(common)?,
            &args.signing,
        )
        .await?
    } else {
        let writer = agreements::proposer(common, &args.with, &args.signing).await?;
        agreements::refuse_forgettable(&writer.client, &trial).await?;
        writer
    };
    let writer = writer.with(args.rewrite);
    let result = Box::pin(put(&writer.entries, request, &mut printer(common))).await;
    let Outcome {
        document,
        operation,
        submitted,
    } = match result {
        Err(Error::Entries(error)) => return Err(writer.failure(error)),
        result => result.explained()?,
    };

    if !args.with.is_empty() {
        return agreements::announce(common, &writer.client, &args.with, &operation, &submitted)
            .await;
    }
    judge(&writer.client, &operation, &submitted).await?;
    print(common, &document, Some(submitted.height))
}
