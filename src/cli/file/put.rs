//! `file put`. The pieces are uploaded first, so that no entry refers to bytes that do not exist.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;

use super::{print, store};
use crate::api::Wait;
use crate::application::kv;
use crate::application::records::{Transaction, Who};
use crate::cli::agreements::{self, Proposer, lifetime, party};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::rejection::judge;
use crate::cli::signing::{NearMiss, Signing};
use crate::cli::target::Targets;
use crate::cli::writer::Writer;
use crate::client::Options;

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
    near_miss: NearMiss,
}

impl PutArgs {
    fn operation(&self, value: &[u8]) -> Result<Bytes, Failure> {
        if !self.with.is_empty() {
            let put = Transaction::default().put(self.key.clone(), value.to_vec());
            return agreements::proposal(&self.with, self.seconds, put);
        }

        let key = self.key.as_bytes();
        let bytes = kv::Operation::Put { key, value }.to_bytes();
        let next = "a key must have 1 to 1024 bytes";
        bytes
            .map(Bytes::from)
            .map_err(|why| Failure::usage(why, next))
    }
}

pub(super) async fn run(common: &Common, args: &PutArgs) -> Result<(), Failure> {
    // A wrong key or signer should be noticed before a long upload.
    let trial = args.operation(b"{}")?;
    let (targets, client) = if args.with.is_empty() {
        let targets = Targets::find(common)?;
        let options = Options {
            limit: targets.limit,
            ..Options::default()
        };
        let client = targets.client_of(args.signing.secret(common)?, options);
        let client = args.near_miss.apply(client.await?);
        client.inspect(&trial).await?;
        (targets, client)
    } else {
        let proposer = Proposer {
            with: &args.with,
            signing: &args.signing,
            near_miss: &args.near_miss,
        };
        proposer.connect(common, &trial).await?
    };
    let writer = Writer::new(&targets, &client, &args.signing);
    writer.seal_for_dry_run(trial).await?;

    let document = match &args.store {
        Some(url) => store::upload(common, &args.path, url)?,
        None => store::describe(&args.path)?,
    };

    let operation = args.operation(&document.to_json())?;
    let checked = writer.check(operation.clone()).await?;
    let submitted = writer.submit(&checked, None, Wait::Durable);
    let submitted = submitted.await?;

    let is_rejected = submitted
        .result
        .as_ref()
        .is_some_and(|result| result.code != 0);
    if is_rejected && let Some(url) = &args.store {
        store::remove(&document, url);
    }

    if !args.with.is_empty() {
        return agreements::announce(common, &client, &args.with, &operation, &submitted).await;
    }
    judge(&client, &operation, &submitted).await?;
    print(common, &document, submitted.height.0)
}
