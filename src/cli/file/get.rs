//! `file get`, which reads a document's value with a proof and then fetches its bytes.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use consortium_documents::Document;

use super::{acceptance, print, store};
use crate::application::records::{Moment, Version};
use crate::cli::agreements;
use crate::cli::args::Common;
use crate::cli::confidential::reading::{EntryReader, ReadAs};
use crate::cli::failure::Failure;
use crate::cli::next_step::{next, on_ledger};
use crate::cli::output::say;
use crate::cli::packaged;
use crate::cli::reads::source::{ArchiveOption, ReadSource};
use crate::cli::records::show;
use crate::client::entries::QueryOptions;
use crate::crypto::Digest;

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The key of the document.
    #[arg(
        id = "entry",
        value_name = "KEY",
        required_unless_present = "agreement"
    )]
    key: Option<String>,
    /// Read the document that this agreement proposes. KEY chooses one of several.
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "proof", "archive"])]
    agreement: Option<Digest>,
    /// The directory or object store that has the document.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Save the document as FILE, which only you can read [default: only check it].
    #[arg(
        long,
        value_name = "FILE",
        requires = "store",
        env = "CONSORTIUM_FILE_GET_OUT"
    )]
    out: Option<PathBuf>,
    /// Read the document as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    at: Option<Moment>,
    /// Write a proof for `verify --file` to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    #[command(flatten)]
    source: ArchiveOption,
    #[command(flatten)]
    reader: ReadAs,
}

impl GetArgs {
    fn download(&self, common: &Common, document: &Document) -> Result<(), Failure> {
        let Some(url) = &self.store else {
            if document.id().is_some() && self.proof.is_none() {
                say("note: the document's bytes were not checked, because --store was not given");
            }
            return Ok(());
        };

        // The store may come from the environment, and must not fail a request for a proof.
        if document.id().is_none() && self.out.is_none() {
            say("note: only the digest of this document was recorded, so nothing was fetched");
            return Ok(());
        }

        store::download(common, document, url, self.out.as_deref())
    }
}

pub(super) async fn run(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    if let Some(id) = args.agreement {
        let mut agreement = agreements::read(common, id, &args.reader.signing()).await?;
        let is_chosen = |key: &Bytes| {
            args.key
                .as_ref()
                .is_none_or(|given| given.as_bytes() == key)
        };
        agreement
            .transaction
            .changes
            .retain(|(key, _)| is_chosen(key));

        let documents = acceptance::documents_in(&agreement.transaction);
        let document = acceptance::only(&documents)?;
        args.download(common, document)?;
        return print(common, document, agreement.proposer.height);
    }

    let key = Bytes::from(args.key.clone().unwrap_or_default());
    let source = ReadSource::of_keys(common, &args.source, args.proof.is_some(), &key).await?;
    let reader = args.reader.of(common, &source, &key).await?;
    let page = reader.only(&key, args.at, QueryOptions::default()).await?;

    let lacking = |what: &str| {
        let next = next!["see what the key has held with ", on_ledger("history KEY")];
        Failure::refused(format!("{} {what}", show::text(&key)), next)
    };
    let version = page
        .answer
        .entries
        .first()
        .and_then(|entry| entry.version.as_ref());
    let Some((version, value)) =
        version.and_then(|version| Some((version, version.value.clone()?)))
    else {
        return Err(lacking("has no value"));
    };

    let document = Document::from_json(&value).ok_or_else(|| lacking("is not a document"))?;

    args.download(common, &document)?;
    if let Some(path) = &args.proof {
        write_proof(path, &reader, &key, args.at, version).await?;
    }
    print(common, &document, version.height)
}

/// Writes a proof that shows the document's value, even if the ledger has it only in a hidden form.
async fn write_proof(
    path: &Path,
    reader: &EntryReader<'_>,
    key: &Bytes,
    at: Option<Moment>,
    version: &Version,
) -> Result<(), Failure> {
    let entries = at.map_or_else(|| reader.entries.clone(), |at| reader.entries.at(at));
    let proved = entries.prove(key).await;
    let proved = proved.map_err(|error| reader.failure(error))?;
    if proved.entry.version != Some(version.number) {
        let what = "the document has just been replaced";
        return Err(Failure::refused(what, "repeat the command"));
    }

    packaged::write_file(path, proved.file)?;
    if !proved.reveals_secret {
        return Ok(());
    }

    say(format!(
        "note: anyone who has {} can read the document's name, and decrypt it from the store",
        path.display()
    ));
    Ok(())
}
