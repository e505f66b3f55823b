//! The `import` command, which writes one entry for each row of a file. See `docs/use/export.md`.

mod report;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use consortium_procedures::import::{self, Import};
use consortium_sheets::{Encoding, Kind, Locale, Options, Reader};

use self::report::{Report, temporary, unreadable};
use crate::application::{Service, offers};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::{Common, Signing};
use crate::cli::shell::output::say;
use crate::cli::shell::packaged;
use crate::cli::shell::signing::NearMiss;
use crate::cli::shell::target::Targets;

pub(crate) const HELP: &str = "\
The whole file is checked before anything is written. After an interruption, run the same command
again: rows that are already on the ledger are skipped.

Example:  consortium import claims.csv --prefix claims/ --key-column id --as alice --dry-run";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A CSV or JSON Lines file, or - for standard input.
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Start every key with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// The column or field that has the rest of the key.
    #[arg(long, value_name = "NAME", default_value = "key")]
    key_column: String,
    /// The types of columns: text, number, date, boolean or json [default: from their cells].
    #[arg(long, value_name = "COLUMN=TYPE", value_delimiter = ',', value_parser = column_type)]
    types: Vec<(String, Kind)>,
    /// How the file writes numbers and dates, such as en-US or de-DE.
    #[arg(long)]
    locale: Option<Locale>,
    /// The encoding of the file, such as windows-1250 [default: detected].
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// What to do if a key has another value, or was deleted.
    #[arg(long, value_enum, default_value_t)]
    existing: Existing,
    /// Only show each entry and whether the ledger would accept it.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    signing: Signing,
    #[command(flatten)]
    near_miss: NearMiss,
}

/// The variants have no doc comments, to keep `--help` short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Existing {
    #[default]
    Stop,

    Keep,

    Replace,
}

fn column_type(text: &str) -> Result<(String, Kind), &'static str> {
    let (name, kind) = text.rsplit_once('=').ok_or("expected COLUMN=TYPE")?;
    Ok((name.trim().to_owned(), kind.trim().parse()?))
}

pub(crate) async fn run(common: &Common, args: &ImportArgs) -> Result<(), Failure> {
    let layout = Options {
        prefix: args.prefix.clone(),
        key_column: args.key_column.clone(),
        types: args.types.clone(),
        locale: args.locale,
        encoding: args.encoding,
    };
    let reader = Reader::open(open(&args.path)?, layout);
    let reader = reader.map_err(|error| unreadable(&args.path, &error))?;
    for note in reader.notes() {
        say(format!("note: {note}"));
    }

    let targets = Targets::find(common)?;
    if !offers(targets.application(), Service::Queries) {
        let what = "'import' needs a ledger with the application 'records'";
        return Err(Failure::usage(what, "write the entries with 'submit -'"));
    }
    let client = targets.client(args.signing.secret(common)?).await?;
    let client = args.near_miss.apply(client);

    let options = import::Options {
        existing: match args.existing {
            Existing::Stop => import::Existing::Stop,
            Existing::Keep => import::Existing::Keep,
            Existing::Replace => import::Existing::Replace,
        },
        is_dry_run: args.dry_run,
    };
    // A missing home directory is reported only when a row needs it.
    let keystore = packaged::keystore().ok();
    let is_cancelled = Cell::new(false);
    let mut report = Report::new(common, args, &targets, &is_cancelled);

    let import = Import::new(&targets, client, keystore, reader, options, &is_cancelled);
    let import = import.map_err(|error| report.explain(error))?;
    let result = consortium_procedures::run(import, &mut |event| report.show(event)).await;
    report.finish(result)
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
