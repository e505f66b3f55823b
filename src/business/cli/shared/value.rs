//! Reads the value of one key, for `get` and `row`.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use consortium_api::{Encoding, Value};
use consortium_blocks::{Chance, Header};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::error_probability;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shared::reads::partial::Partial;
use consortium_cli::shared::value::{Request, Values, print};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_cli::shell::values::{self, key_of};
use consortium_client::confidential::is_private;
use consortium_client::entries::{Content, Entry, QueryOptions, StoredForm, Unreadable};
use consortium_client::{AskError, CertifiedValue, Members, Proved, Shown, TrustRoot, check_proof};
use consortium_committee::Height;
use consortium_records::{Moment, Query, references_in};
use consortium_sheets::Locale;
use serde::Serialize;
use serde_json::json;
use tokio::task::block_in_place;

use crate::shared::entry_reader::{EntryReader, ReadAs};
use crate::shared::explain::Explained;
use crate::shared::figures::TotalsOptions;
use crate::shared::listing::Listing;
use crate::shared::page_tables::stored;
use crate::shared::private_fields::{NOT_OPENED, Remarks};
use crate::shared::reads::gaps::Gap;
use crate::shared::reads::source::ReadSource;
use crate::shared::record_proof::{self, Disclose};

/// A value as `get` prints it in JSON.
#[derive(Serialize)]
pub(crate) struct Printed {
    #[serde(flatten)]
    pub(crate) value: Value,
    #[serde(flatten)]
    pub(crate) remarks: Remarks,
}

#[derive(Debug, Default, Args)]
pub(crate) struct GetArgs {
    /// The key to read.
    pub(crate) key: String,
    /// Read KEY as hexadecimal.
    #[arg(long)]
    pub(crate) hex: bool,
    /// Read the value as of this block height or time (UTC unless it has an offset).
    #[arg(long, value_name = "HEIGHT|TIME")]
    pub(crate) at: Option<Moment>,
    /// Fail if no genesis file is available. Values are always verified when there is one.
    #[arg(long)]
    pub(crate) certified: bool,
    /// Write a proof that can be verified offline to FILE (implies --certified).
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) neighbours: NeighboursOption,
    #[command(flatten)]
    pub(crate) figures: TotalsOptions,
    #[command(flatten)]
    pub(crate) partial: Partial,
    #[command(flatten)]
    pub(crate) source: ArchiveOption,
    #[command(flatten)]
    pub(crate) reader: ReadAs,
}

impl GetArgs {
    fn request<'a>(&'a self, key: &'a [u8]) -> Request<'a> {
        Request {
            text: &self.key,
            key,
            needs_proof: self.certified || self.proof.is_some(),
            proof: self.proof.as_deref(),
            neighbours: self.neighbours.choice(),
        }
    }
}

/// Reads values from a ledger on which an absent key may have been closed.
struct RecordValues(Members);

impl Values for RecordValues {
    async fn certified(&self, key: &[u8], trust: &TrustRoot) -> Result<CertifiedValue, AskError> {
        self.0.certified(key, trust).await
    }

    async fn closed(&self, key: &[u8], trust: &TrustRoot, known: Height) -> Option<Value> {
        self.0.agreed_closed_value(key, trust, known).await
    }
}

/// Prints the value of a key, or fails with [`ErrorName::Absent`] if it has none.
pub(crate) async fn look_up(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    if let Some(at) = args.at {
        return get_at(common, args, at).await;
    }

    let key = &values::key_of(&args.key, args.hex)?;

    let (printed, chance) = match (get_private(common, key, args).await?, &args.source.archive) {
        (Some(decrypted), _) => decrypted,
        (None, Some(_)) => of_archive(common, key, args).await?,
        (None, None) => of_members(common, key, args).await?,
    };

    let value = &printed.value;
    print(common, value, &printed, chance)?;

    if value.value.is_some() {
        return Ok(());
    }
    // The key may be closed, or the members may have a value that a write would replace.
    let next = match args.source.archive {
        Some(_) => {
            next!["check the spelling, and that the archive is recent enough to have the key"]
        }
        None => next![
            "check the spelling, or see the keys with ",
            on_ledger("list")
        ],
    };
    Err(args.request(key).absent(value.height, next))
}

/// Reads `key` from the members. Also returns the error probability of finality for JSON output.
async fn of_members(
    common: &Common,
    key: &Bytes,
    args: &GetArgs,
) -> Result<(Printed, Option<Chance>), Failure> {
    let targets = Targets::find(common)?;
    let records = RecordValues(targets.records_asks());
    let mut printed = Printed {
        value: args.request(key).read(&targets, &records).await?,
        remarks: Remarks::default(),
    };

    // The members are asked about the spaces only if the value may stand for another one.
    let value = &mut printed.value;
    let stored = value
        .value
        .as_deref()
        .and_then(|text| value.encoding.read(text));
    if let Some(stored) = stored.filter(|stored| StoredForm::of(key, stored) != StoredForm::Plain) {
        let source = ReadSource::find(common, &args.source, false).await?;
        let reader = args.reader.of(common, &source, key).await?;
        let opened = reader.open(key, stored.into(), value.height).await?;

        let (text, encoding) = Encoding::write(&opened);
        value.value = Some(text);
        value.encoding = encoding;
    }

    if may_be_record(key, &printed.value) && targets.genesis.is_some() {
        let source = ReadSource::find(common, &args.source, false).await?;
        complete_record(common, &source, key, args, &mut printed).await?;
    }

    if Output::new(common).is_json() {
        return Ok((printed, error_probability::current(&targets).await));
    }
    Ok((printed, None))
}

/// Like [`of_members`], for an archive.
async fn of_archive(
    common: &Common,
    key: &Bytes,
    args: &GetArgs,
) -> Result<(Printed, Option<Chance>), Failure> {
    let source = ReadSource::of_keys(common, &args.source, true, key).await?;
    let mut in_map = None;
    if let ReadSource::Archive(archive, _) = &source {
        in_map = block_in_place(|| archive.prove_value(key)).explained()?;
    }

    let (proof, mut value) = match (in_map, source.genesis()) {
        (Some(proof), Some(genesis)) => {
            let Shown::State { value, .. } = check_proof(&proof, genesis)? else {
                unreachable!("the proof of a value must show a state");
            };
            (proof, value)
        }
        (None, _) | (_, None) => {
            let mut page = source.first(Query::Get(key.clone(), None)).await?;
            let entry = page.answer.entries.pop();
            (page.proof, entry.and_then(|entry| entry.version?.value))
        }
    };

    source
        .write_proof(args.proof.as_deref(), &proof, args.neighbours)
        .await?;
    if let Some(stored) = value.take_if(|stored| StoredForm::of(key, stored) != StoredForm::Plain) {
        let reader = args.reader.of(common, &source, key).await?;
        value = Some(reader.open(key, stored, proof.header().height).await?);
    }

    let mut printed = Printed::certified(key, value.as_deref(), proof.header());
    if may_be_record(key, &printed.value) {
        complete_record(common, &source, key, args, &mut printed).await?;
    }
    Ok((printed, source.chance().await))
}

/// Returns whether the stored `value` of `key` has the form of a record with private fields.
fn may_be_record(key: &[u8], value: &Value) -> bool {
    let text = value.value.as_deref().unwrap_or_default();
    !is_private(key) && references_in(text.as_bytes()).is_some()
}

/// Replaces the public record in `printed` with the whole one, if its space has private fields.
async fn complete_record(
    common: &Common,
    source: &ReadSource,
    key: &Bytes,
    args: &GetArgs,
    printed: &mut Printed,
) -> Result<(), Failure> {
    if matches!(source, ReadSource::Book(_)) {
        return Ok(());
    }

    let value = &mut printed.value;
    let reader = args.reader.of(common, source, key).await?;
    let mut entries = reader.entries.clone();
    entries.include(value.height);
    if args.proof.is_some() && source.targets().is_some() {
        // The proof of the public record has been written, and must be of the same version.
        entries = entries.at(Moment::Height(value.height.0));
    }

    let entry = reader.explain(entries.read(key).await)?;
    if let Some(path) = &args.proof
        && args.reader.name().is_some()
    {
        record_proof::write(
            &reader,
            key,
            entry.version,
            Disclose::default(),
            args.neighbours,
            path,
        )
        .await?;
    }
    require_whole(common, &reader, &entry, args.partial)?;

    let whole = entry.value().map_err(|error| reader.failure(error))?;
    let (text, encoding) = whole.map(|bytes| Encoding::write(bytes)).unzip();
    value.value = text;
    value.encoding = encoding.unwrap_or_default();
    if let Some(height) = entry.height.filter(|height| *height > value.height)
        && source
            .genesis()
            .is_some_and(|genesis| entry.time_us > Some(genesis.founded_us))
    {
        value.height = height;
        value.state_root = None;
    }
    if entry.version.is_none() && may_be_record(key, value) {
        say(NOT_OPENED);
    }
    printed.remarks = reader.remarks_on(&entry);
    Ok(())
}

/// Says which fields of `entry` are hidden. Fails if it is in breach, or if it lacks a field that
/// is meant for the reader. The fields of other companies are not part of the reader's answer.
fn require_whole(
    common: &Common,
    reader: &EntryReader<'_>,
    entry: &Entry,
    partial: Partial,
) -> Result<(), Failure> {
    let remarks = reader.remarks_on(entry);
    let output = Output::new(common);
    if entry.breach.is_some() && output.is_json() {
        // This document has no `value`, but what a correction needs.
        let mut document = json!({"key": Encoding::write(&entry.key).0, "state": "breach"});
        remarks.add_to_json(&mut document);
        output.document(&document, |_| String::new())?;
    }
    remarks.report(&entry.key)?;

    for field in &entry.hidden_fields {
        let gap = Gap::of_field(field.reason, reader.is_named());
        if !matches!(gap, Gap::NotParty | Gap::Private | Gap::Withheld) {
            let key = terminal::bytes(&entry.key);
            let name = terminal::line(&field.name);
            let what = format!("the field {name} of {key} is {}", gap.words());
            let advice = if gap == Gap::Erased {
                "If the field is optional, a party can put the record with null for it. "
            } else {
                ""
            };
            partial.require(what, advice)?;
        }
    }
    Ok(())
}

/// Prints the value that a key had at an earlier block height or time, which `at` gives.
pub(crate) async fn get_at(common: &Common, args: &GetArgs, at: Moment) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let is_certified = args.certified || args.proof.is_some();
    let source = ReadSource::of_keys(common, &args.source, is_certified, &key).await?;
    let reader = args.reader.of(common, &source, &key).await?;

    let output = Output::new(common);
    let mut options = QueryOptions::default();
    options.keeps_digests = output.is_json();
    options.is_for_proof = args.proof.is_some();

    let pages = reader.listing_of(&key, Some(at), options).await?;
    let page = pages.page();
    let opened = pages.page_entries().first();
    source
        .write_proof(args.proof.as_deref(), &page.proof, args.neighbours)
        .await?;
    if let Some(path) = &args.proof
        && let Some(Entry {
            content: Content::Value(_) | Content::Unreadable(Unreadable::Breach),
            version,
            ..
        }) = opened
        && args.reader.name().is_some()
        && !is_private(&key)
        && source.may_have_private_fields(&key).await
    {
        record_proof::write(
            &reader,
            &key,
            *version,
            Disclose::default(),
            args.neighbours,
            path,
        )
        .await?;
    }

    if let Some(opened) = opened {
        require_whole(common, &reader, opened, args.partial)?;
    }

    let entry = page.answer.entries.first();
    let value = entry.and_then(stored);
    if output.is_json() {
        let mut listing = Listing::new(output, Locale::COMMAS, page, &source);
        listing.add(&page.query, &page.answer, &reader.remarks(&pages))?;
        listing.finish(source.chance().await)?;
    } else if let Some(value) = value {
        output.value(value)?;
    }

    let key = terminal::bytes(&key);
    let next = next!["list the retained versions with ", on_ledger("history KEY")];
    if entry.is_some_and(|entry| entry.version.is_none()) {
        let what = format!("the version of {key} at {at} is no longer retained");
        return Err(Failure::refused(ErrorName::NoVersion, what, next));
    }
    if value.is_none() {
        let what = format!("{key} was absent at {at}");
        return Err(Failure::refused(ErrorName::Absent, what, next));
    }
    Ok(())
}

/// Reads the current value of `key` for `get`. Returns `None` if it is an ordinary key.
async fn get_private(
    common: &Common,
    key: &Bytes,
    args: &GetArgs,
) -> Result<Option<(Printed, Option<Chance>)>, Failure> {
    if !is_private(key) {
        return Ok(None);
    }

    let source = ReadSource::of_keys(common, &args.source, false, key).await?;
    let reader = args.reader.of(common, &source, key).await?;
    let is_confidential = reader.confidential_prefix(key).await?.is_some();
    if !is_confidential && reader.public_prefix(key).await? == *key {
        return Ok(None);
    }

    let mut options = QueryOptions::default();
    options.is_for_proof = args.proof.is_some();
    let pages = reader.listing_of(key, None, options).await?;
    let page = pages.page();
    source
        .write_proof(args.proof.as_deref(), &page.proof, args.neighbours)
        .await?;
    if let Some(opened) = pages.page_entries().first() {
        require_whole(common, &reader, opened, args.partial)?;
    }
    if is_confidential && args.proof.is_some() {
        say(
            "note: the proof shows only the encrypted value. The command 'disclose' proves its \
             content",
        );
    }

    let entry = page.answer.entries.first();
    let value = entry.and_then(stored).map(Bytes::as_ref);
    let printed = Printed::certified(key, value, page.header());
    Ok(Some((printed, source.chance().await)))
}

impl Printed {
    fn certified(key: &[u8], value: Option<&[u8]>, header: &Header) -> Self {
        let (value, encoding) = value.map(Encoding::write).unzip();
        let value = Value {
            key: Encoding::write(key).0,
            value,
            encoding: encoding.unwrap_or_default(),
            height: header.height,
            state_root: header.state,
            certified: true,
            proof: None,
        };
        Self {
            value,
            remarks: Remarks::default(),
        }
    }
}
