//! `file get`, which reads a document's value with a proof and then fetches its bytes.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use consortium_business_procedures::documents::get::{Get, Lookup, Transfer};
use consortium_business_procedures::documents::{Error, acceptance};
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_client::entries::{Content, Unreadable};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_records::Moment;

use crate::commands::file::print;
use crate::shared::agreements;
use crate::shared::document_report::printer;
use crate::shared::entry_reader::{EntryReader, ReadAs};
use crate::shared::explain::{Explain, Explained};
use crate::shared::reads::source::ReadSource;

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The key of the document, or of the record that has it.
    #[arg(
        id = "entry",
        value_name = "KEY",
        required_unless_present = "agreement"
    )]
    key: Option<String>,
    /// The field with the document, such as scan or items.0.photo, if the record has several.
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Read the document that this agreement proposes. KEY chooses one of several.
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "proof", "archive"])]
    agreement: Option<Digest>,
    /// The directory or object store that has the document, unless the members do.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Save the document as FILE, which only you can read [default: only check it].
    #[arg(long, value_name = "FILE", env = "CONSORTIUM_FILE_GET_OUT")]
    out: Option<PathBuf>,
    /// Read the document as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Write a proof for `verify --file` to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    #[command(flatten)]
    source: ArchiveOption,
    #[command(flatten)]
    reader: ReadAs,
}

pub(super) async fn run(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    let transfer = Transfer {
        store: args.store.as_deref(),
        out: args.out.as_deref(),
    };

    let read_as = args.reader.or_packaged(common)?;

    if let Some(id) = args.agreement {
        let agreement = agreements::read(common, id, &read_as.signing()).await?;
        let key = args.key.as_deref().map(str::as_bytes);
        let document = acceptance::proposed(&agreement, key, args.field.as_deref()).explained()?;

        let height = Height(agreement.proposer.height);
        let pieces = ReadSource::find(common, &args.source, false)
            .await?
            .entries();
        pieces.include(height);
        let get = Get::of_document(document, height, pieces, transfer);
        let found = Box::pin(get.run(&mut printer(common))).await.explained()?;
        return print(common, &found.document, found.height);
    }

    let key = Bytes::from(args.key.clone().unwrap_or_default());
    let source = ReadSource::of_keys(common, &args.source, args.proof.is_some(), &key).await?;
    let reader = read_as.of(common, &source, &key).await?;
    let entries = reader.entries.with_neighbours(args.neighbours.choice());
    let lookup = Lookup {
        entries: &entries,
        key: key.clone(),
        field: args.field.as_deref(),
        at: args.at,
        proof: args.proof.as_deref(),
    };

    let result = match Get::of_entry(lookup, transfer, |page| source.note_state(page)).await {
        Ok(mut get) => {
            // The book of a closed record does not have its pieces.
            if let (ReadSource::Book(_), Some(at)) = (&source, get.document().at()) {
                let pieces =
                    ReadSource::of_keys(common, &args.source, false, at.as_bytes()).await?;
                get.read_pieces_from(pieces.entries());
            }
            Box::pin(get.run(&mut printer(common))).await
        }
        Err(error) => Err(error),
    };
    let found = match result {
        Ok(found) => found,
        Err(error) => return Err(explain(error, &reader, &key).await?),
    };

    if let Some(path) = &args.proof
        && found.reveals_secret
    {
        say(format!(
            "note: anyone who has {} can read the document's name, and decrypt its stored bytes",
            path.display()
        ));
    }
    print(common, &found.document, found.height)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors do not concern the entry"
)]
async fn explain(error: Error, reader: &EntryReader<'_>, key: &Bytes) -> Result<Failure, Failure> {
    let lacking = |what: &str| {
        let next = next!["see what the key has held with ", on_ledger("history KEY")];
        Failure::refused(
            ErrorName::NoDocument,
            format!("{} {what}", terminal::bytes(key)),
            next,
        )
    };

    Ok(match error {
        Error::Absent => lacking("has no value"),
        Error::NotDocument => lacking("is not a document, and has no such field with one"),
        // Without the genesis file, nothing shows that the key has a confidential space.
        Error::Unreadable(entry)
            if entry.content == Content::Unreadable(Unreadable::NoReader)
                && reader.source.genesis().is_none() =>
        {
            lacking("is not a document")
        }
        Error::Unreadable(entry) => reader.no_value(&entry).await?,
        Error::Entries(error) => reader.failure(error),
        error => error.explain(),
    })
}
