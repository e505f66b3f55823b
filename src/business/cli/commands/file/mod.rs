//! The `file` commands, which record documents and fetch them. See `docs/use/documents.md`.

mod erase;
mod get;
mod put;

use clap::Subcommand;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, or_dash, pairs};
use consortium_cli::shell::terminal;
use consortium_committee::Height;
use consortium_documents::Document;
use serde_json::json;

pub(crate) const HELP: &str = "\
To write a file to a field of a record, use `submit --attach` or `agreement propose --attach`.
A store is a directory, or an address such as s3://bucket/prefix (see `consortium archive --help`).

Examples:
  consortium file get invoices/17 --field scan --out scan.pdf --as bob
  consortium file put contracts/17 contract.pdf --store s3://shared/files --with bob --as alice
  consortium file get contracts/17 --store s3://shared/files --out contract.pdf --proof p
  consortium verify --genesis genesis.json --proof p --file contract.pdf";

#[derive(Debug, Subcommand)]
pub(crate) enum FileCommand {
    /// Record a file's digest under a key, and upload its encrypted bytes.
    #[command(after_help = "Example:  consortium file put terms/17 terms.pdf --store files")]
    Put(put::PutArgs),
    /// Fetch a document and check it, or save a proof of it.
    #[command(after_help = "Example:  consortium file get terms/17 --store files --out terms.pdf")]
    Get(get::GetArgs),
    /// Erase the pieces of a document that the members store (owner only).
    #[command(after_help = "Example:  consortium file erase invoices/17 --field scan --as alice")]
    Erase(erase::EraseArgs),
}

pub(crate) async fn run(common: &Common, command: &FileCommand) -> Result<(), Failure> {
    match command {
        FileCommand::Put(args) => put::run(common, args).await,
        FileCommand::Get(args) => get::run(common, args).await,
        FileCommand::Erase(args) => erase::run(common, args).await,
    }
}

/// Prints everything about a document except its secret. `height` is that of its block.
fn print(common: &Common, document: &Document, height: Option<Height>) -> Result<(), Failure> {
    let height = height.map(|height| height.0);
    let mut fields = json!({
        "name": document.name(), "size": document.size(), "sha256": document.sha256(),
        "id": document.id(), "height": height,
    });
    let mut rows = vec![
        ("name", terminal::bytes(document.name().as_bytes())),
        ("size", document.size().to_string()),
        ("sha256", document.sha256()),
        ("id", or_dash(document.id())),
        ("height", or_dash(height)),
    ];

    if let Some(at) = document.at() {
        fields["at"] = at.into();
        rows.push(("at", terminal::bytes(at.as_bytes())));
    }
    Output::new(common).document(&fields, |_| pairs(&rows))
}
