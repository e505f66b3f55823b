//! The `import` command, which writes one entry for each row of a file. See `docs/use/import.md`.

mod report;

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use consortium_application::{Service, offers};
use consortium_blocks::time;
use consortium_business_procedures::import::{self, Existing, Import};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{lists, packaged};
use consortium_records::Who;
use consortium_sheets::{
    Encoding, Kind, Layout, Locale, Options, Preview, Reader, Subtotals, Zone,
};
use consortium_util::text_file;
use serde::de::DeserializeOwned;

use self::report::{Report, temporary, unreadable};
use crate::shared::agreements::announce;
use crate::shared::parties::party;

/// The memory for unpacking a workbook, which is enough for ten million cells.
const WORKBOOK_MIB_MAX: u64 = 2048;

pub(crate) const HELP: &str = "\
The whole file is checked before anything is written. After an interruption, run the same command
again: rows that are already on the ledger are skipped. If the ledger's rulebook declares the fields
of the space, it gives the keys and the types. To see or correct how a file is read, write its
layout with --dry-run --save-layout, and then pass that file to --layout.

Example:  consortium import claims.csv --prefix claims/ --key-column id --as alice --dry-run";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// An .xlsx, .ods, CSV or JSON Lines file, or - for standard input.
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Start every key with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Read the file by this saved layout. The other options correct it.
    #[arg(long, value_name = "FILE")]
    layout: Option<PathBuf>,
    /// Save the layout, even if it still needs corrections.
    #[arg(long, value_name = "FILE")]
    save_layout: Option<PathBuf>,
    /// Make one record, with the rows as the lines of this field.
    #[arg(long, value_name = "FIELD")]
    lines: Option<String>,
    /// Give a value to a field that has no column. Repeat it for each field.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = constant)]
    constant: Vec<(String, String)>,
    /// The line that has the headings, or 0 if there are none [default: the line that names the
    /// fields].
    #[arg(long, value_name = "LINE")]
    header_row: Option<u64>,
    /// Skip these lines.
    #[arg(long, value_name = "LINE", value_delimiter = ',', value_parser = lists::item::<u64>)]
    skip: Vec<u64>,
    /// Skip these lines, and the rows that differ from them only in their amounts.
    #[arg(long, value_name = "LINE", value_delimiter = ',', value_parser = lists::item::<u64>)]
    skip_like: Vec<u64>,
    /// The column or field that has the rest of the key. Several, as in year,id, are joined by /
    /// [default: the rulebook's key, or the column key].
    #[arg(long, value_name = "NAME")]
    key_column: Vec<String>,
    /// The name or number of the workbook's sheet [default: the only one with data].
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Choose the fields of these columns, which are given by their headings or numbers.
    #[arg(long, value_name = "COLUMN=FIELD", value_delimiter = ',', value_parser = new_name)]
    rename: Vec<(String, String)>,
    /// Leave these columns out of the values.
    #[arg(long, value_name = "COLUMN", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    omit: Vec<String>,
    /// The types of columns: text, number, integer, date, boolean or json [default: the
    /// rulebook's].
    #[arg(long, value_name = "COLUMN=TYPE", value_delimiter = ',', value_parser = column_type)]
    types: Vec<(String, Kind)>,
    /// How the file writes numbers and dates, such as en-US or de-DE.
    #[arg(long)]
    locale: Option<Locale>,
    /// The zone of the file's times, such as Europe/London or +01:00 [default: UTC, unless the
    /// rulebook has a time zone].
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    utc_offset: Option<Zone>,
    /// What to do with a row that may be a subtotal [default: stop].
    #[arg(long, value_parser = one_of::<Subtotals>(&["stop", "skip", "keep"]))]
    totals: Option<Subtotals>,
    /// The encoding of the file, such as windows-1252 [default: UTF-8].
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// What to do if a key has another value, or was deleted. An update changes only the file's
    /// columns.
    #[arg(long, default_value = "stop")]
    #[arg(value_parser = one_of::<Existing>(&["stop", "keep", "replace", "update"]))]
    existing: Existing,
    /// Treat a row that gets the next number as imported if this key has created an equal record
    /// after this time [default: stop at any equal record].
    #[arg(long, value_name = "TIME", value_parser = time_us)]
    imported_after: Option<u64>,
    /// Propose the records to these parties as one agreement.
    #[arg(long, value_name = "WHO", value_delimiter = ',', value_parser = party)]
    with: Vec<Who>,
    /// Only show each record and whether the ledger would accept it.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    signing: Signing,
}

fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    names: &'static [&'static str],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(names).try_map(|name| serde_json::from_value(name.into()))
}

fn new_name(text: &str) -> Result<(String, String), &'static str> {
    match text.rsplit_once('=') {
        Some((column, field)) if !field.trim().is_empty() => {
            Ok((column.trim().to_owned(), field.trim().to_owned()))
        }
        Some(_) | None => Err("expected COLUMN=FIELD"),
    }
}

fn time_us(text: &str) -> Result<u64, &'static str> {
    time::read(text).ok_or("expected a time such as 2026-12-25 or 2026-12-25T18:30:00Z")
}

fn constant(text: &str) -> Result<(String, String), &'static str> {
    let (field, value) = text.split_once('=').ok_or("expected FIELD=VALUE")?;
    Ok((field.trim().to_owned(), value.to_owned()))
}

fn column_type(text: &str) -> Result<(String, Kind), &'static str> {
    let (name, kind) = text.rsplit_once('=').ok_or("expected COLUMN=TYPE")?;
    Ok((name.trim().to_owned(), kind.trim().parse()?))
}

pub(crate) async fn run(common: &Common, args: &ImportArgs) -> Result<(), Failure> {
    let file = open(&args.path)?;
    let layout = layout(args)?;
    let targets = Targets::find(common)?;
    if !offers(targets.application(), Service::Queries) {
        let what = "'import' needs a ledger with the application 'records'";
        return Err(Failure::usage(
            ErrorName::WrongApplication,
            what,
            "write the records with 'submit -'",
        ));
    }
    let client = targets.records_client(args.signing.secret(common)?).await?;

    let rulebook = match import::rulebook(&client).await? {
        Some(Err(error)) => {
            say(format!(
                "warning: the rulebook is ignored, because this release cannot read it: {error}"
            ));
            None
        }
        found => found.and_then(Result::ok),
    };
    let stated_header_row = layout.header_row;
    let is_key_column_default = args.key_column.is_empty();
    let options = Options {
        prefix: args.prefix.clone(),
        key_column: if is_key_column_default {
            "key".into()
        } else {
            args.key_column.join(",")
        },
        is_key_column_default,
        rulebook,
        types: args.types.clone(),
        layout,
        skip_like: args.skip_like.clone(),
        renamed: args.rename.clone(),
        omitted: args.omit.clone(),
        allows_partial_rows: args.existing == Existing::Update,
        workbook_mib_max: Some(WORKBOOK_MIB_MAX),
        totals: args.totals,
        ..Options::default()
    };
    let preview = Preview::of(file, options);
    let preview = preview.map_err(|error| unreadable(&args.path, &error))?;
    if let Some(path) = &args.save_layout {
        // The headings find the header, even if the next file has another number of title rows.
        let mut layout = preview.layout().clone();
        layout.header_row = stated_header_row;
        layout.skip_lines.clear();
        fs::write(path, layout.to_toml()).map_err(|error| Failure::file(path, &error))?;
        say(format!("note: the layout is saved in {}", path.display()));
    }

    let reader = Reader::new(preview).map_err(|error| unreadable(&args.path, &error))?;
    for note in reader.notes() {
        say(format!("note: {note}"));
    }

    let options = import::Options {
        existing: args.existing,
        imported_after_us: args.imported_after,
        is_dry_run: args.dry_run,
        parties: args.with.iter().cloned().collect(),
    };
    // A missing home directory is reported only when a row needs it.
    let keystore = packaged::keystore().ok();
    let is_cancelled = Cell::new(false);
    let mut report = Report::new(common, args, &targets, &is_cancelled);

    let import = Import::new(
        &targets,
        client.clone(),
        keystore,
        reader,
        options,
        &is_cancelled,
    );
    let import = import.map_err(|error| report.explain(error))?;
    let result = consortium_procedures::run(import, &mut |event| report.show(event)).await;
    if let Some((operation, submitted)) = report.proposed.take() {
        announce(common, &client, &args.with, &operation, &submitted).await?;
        return report.require_complete();
    }
    report.finish(result)
}

/// Returns the saved layout, if there is one, with the settings that the arguments replace.
fn layout(args: &ImportArgs) -> Result<Layout, Failure> {
    let mut layout = Layout::default();
    if let Some(path) = &args.layout {
        let text = text_file::read(path, text_file::BYTES_MAX);
        let text = text.map_err(|error| Failure::file(path, &error.cause))?;
        layout = Layout::parse(&text).map_err(|error| unreadable(path, &error))?;
    }

    layout.sheet = args.sheet.clone().or(layout.sheet);
    layout.header_row = args.header_row.or(layout.header_row);
    layout.utc_offset = args.utc_offset.clone().or(layout.utc_offset);
    layout.encoding = args.encoding.or(layout.encoding);
    layout.skip_lines.extend(&args.skip);
    layout.lines = args.lines.clone().or(layout.lines);
    layout.constants.extend(args.constant.iter().cloned());
    if let Some(locale) = args.locale {
        layout.set_locale(locale);
    }
    Ok(layout)
}

/// Opens the input. A pipe is copied to a temporary file, because it is read more than once.
fn open(path: &Path) -> Result<File, Failure> {
    let failed = |error| Failure::file(path, &error);
    let mut input: Box<dyn io::Read> = Box::new(io::stdin());
    if path != Path::new("-") {
        let file = File::open(path).map_err(failed)?;
        if file.metadata().map_err(failed)?.is_file() {
            return Ok(file);
        }
        input = Box::new(file);
    }

    let mut copy = tempfile::tempfile().map_err(temporary)?;
    io::copy(&mut input, &mut copy).map_err(failed)?;
    copy.rewind().map_err(temporary)?;
    Ok(copy)
}
