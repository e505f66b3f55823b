//! The `import` command, which writes one entry for each row of a file. See `docs/use/export.md`.
//!
//! The command reads the file into a temporary spool, compares the sorted keys with the ledger
//! (`compare`), has the members try every write, and only then writes (`batches`). It saves nothing
//! between runs, because the ledger itself shows which rows an interrupted run has written.
//!
//! Invariants:
//! - No write is signed unless every row has passed the checks. Tested by
//!   `nothing_is_written_unless_every_row_passes`. Asserted in `start_pass`.
//! - Each write is conditional on the key's version, so it cannot take effect twice, even if an
//!   earlier run's transaction is still under way. Enforced by `operation_of`. Tested by
//!   `a_killed_import_is_finished_without_writing_a_row_twice`.

mod batches;
mod compare;
mod report;

use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use consortium_sheets::{Encoding, Entry, Kind, Locale, Options, Reader, Sorter, Spool};

use self::batches::Mode;
use self::report::Report;
use super::args::Common;
use super::confidential;
use super::failure::{Failure, SIZE_LIMIT};
use super::output::say;
use super::signing::{NearMiss, Signing};
use super::target::Targets;
use super::writer::Writer;
use crate::application::kv::KEY_BYTES_MAX;
use crate::application::{Service, offers};
use crate::blocks::Parameters;
use crate::client::confidential::{ConfidentialError, Keyring, is_private};
use crate::client::{self, Client, ClientError};

pub(super) const HELP: &str = "\
The whole file is checked before anything is written. After an interruption, run the same command
again: rows that are already on the ledger are skipped.

Example:  consortium import claims.csv --prefix claims/ --key-column id --as alice --dry-run";

/// What a row adds to an operation besides its key and value, and what encryption adds to that.
const ROW_BYTES: usize = 32;
const ENVELOPE_BYTES: usize = 320;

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

/// The action that the import takes for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    /// Write it, if the key still has this version. A key that was never written has version 0.
    Write { version: u64 },
    /// The key already has the row's value.
    Unchanged,
    /// The key has another value that must stay, or its value was forgotten.
    Keep,
    /// The key has another value, and the user has not said what to do.
    Conflict,
    /// The key has another value, which is newer than the export that the row comes from.
    Outdated,
}

impl Plan {
    /// These are stored in the spool as the highest numbers, which no version reaches.
    const WITHOUT_VERSION: [Self; 4] =
        [Self::Unchanged, Self::Keep, Self::Conflict, Self::Outdated];

    fn to_mark(self) -> u64 {
        match self {
            Self::Write { version } => version,
            Self::Unchanged => u64::MAX,
            Self::Keep => u64::MAX - 1,
            Self::Conflict => u64::MAX - 2,
            Self::Outdated => u64::MAX - 3,
        }
    }

    fn from_mark(mark: u64) -> Self {
        let mut others = Self::WITHOUT_VERSION.into_iter();
        let found = others.find(|plan| plan.to_mark() == mark);
        found.unwrap_or(Self::Write { version: mark })
    }
}

/// The connection to the ledger, and the options that apply to every row.
struct Import<'a> {
    args: &'a ImportArgs,
    targets: Targets,
    client: Client,
    writer: Writer,
    /// A failure is reported only when a key needs the keyring.
    keyring: Result<Keyring, Failure>,
    operation_bytes_max: usize,
}

/// The rows of the file.
struct Rows {
    spool: Spool,
    count: u64,
    /// The prefix that all keys share in the form in which the ledger stores them.
    stored_prefix: Vec<u8>,
    /// Whether the first row is in a space that is both confidential and forgettable.
    is_erasable: bool,
}

pub(crate) async fn run(common: &Common, args: &ImportArgs) -> Result<(), Failure> {
    let mut report = Report::new(common, args);
    let options = Options {
        prefix: args.prefix.clone(),
        key_column: args.key_column.clone(),
        types: args.types.clone(),
        locale: args.locale,
        encoding: args.encoding,
    };
    let reader =
        Reader::open(open(&args.path)?, options).map_err(|error| report.unreadable(&error))?;
    for note in reader.notes() {
        say(format!("note: {note}"));
    }

    let import = Import::connect(common, args).await?;
    let mut keys = Sorter::new().map_err(temporary)?;
    let rows = import.read(reader, &mut keys, &mut report).await?;
    report.require_no_problems()?;

    import.compare(&rows, keys, &mut report).await?;
    report.require_no_problems()?;
    import.pass(&rows, Mode::Try, &mut report).await?;
    report.require_no_problems()?;

    if !args.dry_run {
        import.pass(&rows, Mode::Write, &mut report).await?;
        report.require_no_problems()?;
    }

    report.finish()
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

fn temporary(error: io::Error) -> Failure {
    Failure::refused(
        format!("cannot use a temporary file: {error}"),
        "set TMPDIR to a directory with room for several times the size of the file",
    )
}

impl<'a> Import<'a> {
    async fn connect(common: &Common, args: &'a ImportArgs) -> Result<Self, Failure> {
        let targets = Targets::find(common)?;
        if !offers(targets.application(), Service::Queries) {
            let what = "'import' needs a ledger with the application 'records'";
            return Err(Failure::usage(what, "write the entries with 'submit -'"));
        }

        let options = client::Options {
            limit: targets.limit,
            ..client::Options::default()
        };
        let client = targets.client_of(args.signing.secret(common)?, options);
        let client = args.near_miss.apply(client.await?);

        let keyring = targets.need_genesis();
        let parameters = targets
            .genesis
            .as_ref()
            .map(|genesis| genesis.parameters.clone());
        let parameters: Parameters = parameters.unwrap_or_default();
        Ok(Self {
            args,
            // Each batch is inspected before it is passed on.
            writer: Writer::new(&targets, &client.without_lookups(), &args.signing),
            keyring: keyring.and_then(|_| confidential::keyring(&client)),
            operation_bytes_max: parameters.transaction_bytes_max as usize,
            client,
            targets,
        })
    }

    /// Spools the valid rows, adds their stored keys to `keys`, and reports the others.
    async fn read(
        &self,
        reader: Reader<File>,
        keys: &mut Sorter,
        report: &mut Report<'_>,
    ) -> Result<Rows, Failure> {
        let mut rows = Rows {
            spool: Spool::new().map_err(temporary)?,
            count: 0,
            stored_prefix: Vec::new(),
            is_erasable: false,
        };

        for entry in reader {
            let entry = entry.map_err(|error| report.unreadable(&error));
            let entry = match entry.and_then(|entry| self.check_size(entry, report)) {
                Ok(entry) => entry,
                Err(failure) => {
                    report.problem(failure);
                    continue;
                }
            };

            let stored_key = self.stored_key(&entry.key).await?;
            if rows.count == 0 {
                rows.stored_prefix.clone_from(&stored_key);
                rows.is_erasable = self.is_erasable(&entry.key).await?;
            }
            let pairs = rows.stored_prefix.iter().zip(&stored_key);
            let shared = pairs.take_while(|(one, other)| one == other).count();
            rows.stored_prefix.truncate(shared);

            let offset = rows.spool.push(&entry).map_err(temporary)?;
            keys.push(stored_key, offset).map_err(temporary)?;
            rows.count += 1;
        }

        rows.spool.flush().map_err(temporary)?;
        Ok(rows)
    }

    fn check_size(&self, entry: Entry, report: &Report<'_>) -> Result<Entry, Failure> {
        let failure = if entry.key.len() > KEY_BYTES_MAX {
            let what = format!("the key has more than {KEY_BYTES_MAX} bytes");
            Failure::usage(what, "check --key-column")
        } else if bytes_in_operation(&entry) > self.operation_bytes_max {
            let what = format!("the value of {} bytes is too long", entry.value.len());
            Failure::usage(what, format!("shorten the row; {SIZE_LIMIT}"))
        } else {
            return Ok(entry);
        };
        Err(report.at_row(&entry, failure))
    }

    fn keyring(&self) -> Result<&Keyring, Failure> {
        self.keyring.as_ref().map_err(Failure::clone)
    }

    /// Returns the key under which the ledger stores `key`, which may be a hidden name.
    async fn stored_key(&self, key: &[u8]) -> Result<Vec<u8>, Failure> {
        if !is_private(key) {
            return Ok(key.to_vec());
        }

        // This also keeps a hidden name with a mistyped prefix out of every request.
        if self.keyring()?.space(key).await?.is_none() {
            let key = key.to_vec().into();
            return Err(ConfidentialError::<ClientError>::NoSpace { key }.into());
        }

        let stored = self.keyring()?.stored_key(key).await;
        let explain = |error| confidential::explain(error, self.args.signing.name());
        Ok(stored.map_err(explain)?.into())
    }

    async fn is_erasable(&self, key: &[u8]) -> Result<bool, Failure> {
        if !is_private(key) {
            return Ok(false);
        }
        let Some(space) = self.keyring()?.space(key).await? else {
            return Ok(false);
        };

        let keys = self.keyring()?.epoch_keys(&space.prefix, space.epoch).await;
        let explain = |error| confidential::explain(error, self.args.signing.name());
        Ok(keys.map_err(explain)?.is_erasable())
    }
}

/// Returns an upper bound on the bytes that the condition and the change for `entry` take.
fn bytes_in_operation(entry: &Entry) -> usize {
    let envelope = is_private(&entry.key).then_some(ENVELOPE_BYTES + entry.key.len());
    ROW_BYTES + 2 * entry.key.len() + entry.value.len() + envelope.unwrap_or(0)
}
