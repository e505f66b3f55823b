//! `file erase`, which erases the pieces of a document at the members.

use clap::Args;
use consortium_business_procedures::documents::get::document_of;
use consortium_business_procedures::documents::{Error, erase};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::Output;
use consortium_cli::shell::target::Targets;
use consortium_client::entries::Entries;
use serde_json::json;

use crate::shared::document_report::explain;
use crate::shared::writer::Writer;

#[derive(Debug, Args)]
pub(crate) struct EraseArgs {
    /// The key of the record, which stays as it is.
    #[arg(id = "entry", value_name = "KEY", required_unless_present = "pieces")]
    key: Option<String>,
    /// The field with the document, if the record has several.
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Erase the pieces under this prefix, which is a document's `at`, in place of KEY.
    #[arg(long, value_name = "PREFIX", conflicts_with = "entry")]
    pieces: Option<String>,
    /// Find the record and the pieces in this archive, if they are closed.
    #[arg(long, value_name = "URL", env = "CONSORTIUM_READ_ARCHIVE")]
    archive: Option<String>,
    #[command(flatten)]
    signing: Signing,
}

pub(super) async fn run(common: &Common, args: &EraseArgs) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let mut writer = Writer::connect(&targets, args.signing.secret(common)?, &args.signing).await?;
    if let Some(url) = &args.archive {
        writer.read_books(common, url)?;
    }

    let erased = erase(&writer.entries, args).await;
    let count = erased.map_err(|error| explain(&writer, error))?;
    Output::new(common).document(&json!({ "erased_pieces": count }), |_| match count {
        0 => "no piece was left to erase".to_owned(),
        1 => "erased 1 piece".to_owned(),
        _ => format!("erased {count} pieces"),
    })
}

async fn erase(entries: &Entries, args: &EraseArgs) -> Result<usize, Error> {
    let Some(key) = &args.key else {
        return erase::at(entries, args.pieces.as_deref().unwrap_or_default()).await;
    };

    let entry = entries.read(key).await?;
    let found = document_of(&entry, args.field.as_deref())?;
    erase::of_record(entries, key.as_bytes(), &found.document).await
}
