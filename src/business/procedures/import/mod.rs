//! Writes one entry for each row of a file. See `docs/use/import.md`.
//!
//! An import reads the file into a temporary spool (`rows`), compares the sorted keys with the
//! ledger (`compare`), has the members try every write, and only then writes (`batches`). It saves
//! nothing between runs, because the ledger itself shows which rows an interrupted run has written.
//! [`Entries`] stores each value as its space requires.
//!
//! Invariants:
//! - No write is signed unless every row has passed the checks. Enforced by `next_step`. Tested by
//!   `nothing_is_written_unless_every_row_passes`.
//! - Each write is conditional on the key's version, so it cannot take effect twice, even if an
//!   earlier run's transaction is still under way. Enforced by `transaction_of`. Tested by
//!   `an_interrupted_import_writes_each_row_once_in_every_kind_of_space`.

mod agreement;
mod batches;
mod compare;
mod decision;
mod derived;
mod keys;
mod plan;
mod private;
mod rows;
mod sorter;
mod spool;
#[cfg(test)]
mod tests;
mod update;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_blocks::Parameters;
use consortium_client::entries::{self, Entries};
use consortium_client::{Client, ClientError, Keystore};
use consortium_records::{Query, Who};
use consortium_rulebook::{Rulebook, Space};
use consortium_sheets::{Entry, Reader, Skipped};
use tokio::sync::OnceCell;

pub use self::decision::Decision;
pub use self::derived::{Ambiguity, Numbering};
pub use self::keys::PrivateColumns;
pub use self::plan::Plan;
use self::rows::Rows;
pub use self::update::Refusal;
use crate::ledger::Ledger;
use crate::procedure::{History, Next, Procedure, Reporter};
use crate::rejection::Rejection;

/// The number of problems after which the trial stops, because a mistake in an option tends to
/// affect every row.
pub const PROBLEMS_MAX: u64 = 20;

/// What to do if a key has another value, or was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Existing {
    #[default]
    Stop,
    Keep,
    Replace,
    /// Changes only the fields for which the row has a value. The [`Reader`] needs the option
    /// `allows_partial_rows`.
    Update,
}

#[derive(Debug, Default)]
pub struct Options {
    pub existing: Existing,
    /// A row that gets the next number has been imported before if our key has created an equal
    /// record after this time. Without a time, any equal record stops the import.
    pub imported_after_us: Option<u64>,
    /// Tries every row, and writes nothing.
    pub is_dry_run: bool,
    /// The other signers. If there are any, the rows are proposed to them.
    pub parties: BTreeSet<Who>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Read,
    Compare,
    Try,
    Write,
}

/// The results of the steps of this run.
#[derive(Clone, Copy, Debug, Default)]
pub struct State {
    is_dry_run: bool,
    problems: u64,
    counts: Counts,
}

/// How many rows have had each verdict in the latest trial or writing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Counts {
    pub rows: u64,
    pub created: u64,
    pub replaced: u64,
    pub unchanged: u64,
    pub kept: u64,
}

/// What has become of a row, or would become of it.
#[derive(Debug)]
pub enum Verdict {
    Create,
    Replace,
    Unchanged,
    Keep,
    /// An earlier row of its batch was rejected.
    NotSent,
    /// The key has another value, and the user has not said what to do.
    Conflict,
    /// The key has another value, which is newer than the export that the row comes from.
    Outdated,
    /// Writing the row would delete the private fields that were hidden in its export.
    Partial,
    NotUpdated(Refusal),
    /// `is_taken` says that the key already exists in a space whose entries never change.
    Rejected {
        rejection: Box<Rejection>,
        is_taken: bool,
    },
    /// The row has a wrong computed value, or breaks a rule on private fields.
    Refused {
        reason: String,
    },
}

/// Why a row cannot even be tried.
#[derive(Debug)]
pub enum Problem {
    Unreadable(consortium_sheets::Error),
    LongKey(Entry),
    LongValue(Entry),
    Repeated { entry: Entry, first_line: u64 },
    Ambiguous { line: u64, ambiguity: Ambiguity },
}

#[derive(Debug)]
pub enum Event {
    /// A step begins to work through `rows` rows. Their number is 0 until they have been read.
    Started {
        step: Step,
        rows: u64,
    },
    /// The file has been read, apart from these rows.
    Skipped(Skipped),
    Compared {
        rows: u64,
    },
    /// The rows would remove these fields, each from this many entries.
    Removes(BTreeMap<String, u64>),
    /// This many rows are skipped because of an erasure, although they change other fields too.
    DropsChanges {
        rows: u64,
    },
    Problem(Problem),
    /// The agreement was submitted. Its result is its id, unless it was rejected.
    Proposed {
        operation: Bytes,
        submitted: Box<Submitted>,
    },
    /// The verdicts on the next rows of the file, and the counts that include them.
    Settled {
        rows: Vec<(Entry, Verdict)>,
        counts: Counts,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Each problem has been reported as an event. If `may_be_more`, some rows may be unchecked.
    #[error("{count} rows cannot be imported, so nothing was written")]
    Problems { count: u64, may_be_more: bool },
    #[error("a row was rejected although it had passed the check")]
    RejectedAfterTrial,
    #[error("the rows cannot be proposed together")]
    RejectedTogether(Box<Rejection>),
    #[error("the import was interrupted")]
    Cancelled,
    #[error("cannot use a temporary file: {0}")]
    Temporary(#[from] io::Error),
    #[error("the field {field} is private, but every member could read it as a part of the key")]
    PrivateKey { field: String },
    #[error("the key in line {line} is in no space of the rulebook, so nothing was written")]
    OutsideSpace { line: u64 },
    /// The rows of a batch do not make a valid transaction.
    #[error("{reason}")]
    Batch { reason: String },
    #[error(transparent)]
    Entries(#[from] entries::Error),
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Counts {
    pub fn written(&self) -> u64 {
        self.created + self.replaced
    }
}

impl State {
    fn count(&mut self, verdict: &Verdict) {
        self.counts.rows += 1;
        match verdict {
            Verdict::Create => self.counts.created += 1,
            Verdict::Replace => self.counts.replaced += 1,
            Verdict::Unchanged => self.counts.unchanged += 1,
            Verdict::Keep => self.counts.kept += 1,
            Verdict::NotSent => {}
            Verdict::Conflict
            | Verdict::Outdated
            | Verdict::Partial
            | Verdict::NotUpdated(_)
            | Verdict::Rejected { .. }
            | Verdict::Refused { .. } => self.problems += 1,
        }
    }

    /// Returns whether `step` should stop early. A dry run shows every row.
    fn has_enough_problems(&self, step: Step) -> bool {
        if step == Step::Write {
            return self.problems > 0;
        }
        self.problems >= PROBLEMS_MAX && !self.is_dry_run
    }
}

/// Reads and parses the ledger's rulebook, from which a [`Reader`] takes keys and types. Returns
/// `None` if the ledger has none, or if the credentials of `client` may not read it.
pub async fn rulebook(
    client: &Client,
) -> Result<Option<Result<Rulebook, consortium_rulebook::Error>>, ClientError> {
    let page = match client.query_contents(Query::rulebook()).await {
        Ok(page) => page,
        Err(error) if error.is_access_denied() => return Ok(None),
        Err(error) => return Err(error),
    };

    let mut entries = page.answer.entries.into_iter();
    let text = entries.find_map(|entry| entry.version?.value);
    Ok(text.map(|text| Rulebook::parse(&String::from_utf8_lossy(&text))))
}

/// Decides what to do with each row. The desk, which keeps its rows in memory, uses it too.
pub struct Judge {
    client: Client,
    entries: Entries,
    /// Only the size of batches, the comparison and the check of keys depend on it, because
    /// `entries` find the private fields themselves.
    rulebook: Option<Rulebook>,
    /// The spaces that have had erasable fields. An erasure outlasts the rulebook that allowed it.
    erasable_prefixes: OnceCell<BTreeSet<Bytes>>,
    existing: Existing,
}

impl Judge {
    pub fn new(
        client: Client,
        entries: Entries,
        rulebook: Option<Rulebook>,
        existing: Existing,
    ) -> Self {
        Self {
            client,
            entries,
            rulebook,
            erasable_prefixes: OnceCell::new(),
            existing,
        }
    }

    fn space_of(&self, key: &[u8]) -> Option<&Space> {
        self.rulebook.as_ref()?.space_of(key)
    }
}

/// The clients and settings that the steps of an import share.
struct Importer<'a> {
    /// It has no rulebook until the first step has read that.
    judge: Judge,
    /// The other signers. If there are any, the rows are proposed to them.
    parties: BTreeSet<Who>,
    imported_after_us: Option<u64>,
    operation_bytes_max: usize,
    is_cancelled: &'a Cell<bool>,
}

/// The import of one file.
pub struct Import<'a> {
    importer: Importer<'a>,
    reader: Reader<File>,
    rows: Rows,
    state: State,
    timeout: Duration,
}

impl<'a> Import<'a> {
    /// Prepares the import of the rows in `reader`, which `client` signs.
    ///
    /// Once `is_cancelled` is set, no further batch is begun, and the run fails as soon as those
    /// under way are complete.
    pub fn new(
        ledger: &Ledger,
        client: Client,
        keystore: Option<Keystore>,
        reader: Reader<File>,
        options: Options,
        is_cancelled: &'a Cell<bool>,
    ) -> Result<Self, Error> {
        let mut entries = client.entries();
        if let Some(keystore) = keystore {
            entries = entries.with_keystore(keystore);
        }

        let bytes_max = match &ledger.genesis {
            Some(genesis) => genesis.parameters.transaction_bytes_max,
            None => Parameters::default().transaction_bytes_max,
        };
        Ok(Self {
            importer: Importer {
                judge: Judge::new(client, entries, None, options.existing),
                parties: options.parties,
                imported_after_us: options.imported_after_us,
                operation_bytes_max: bytes_max as usize,
                is_cancelled,
            },
            reader,
            rows: Rows::new()?,
            state: State {
                is_dry_run: options.is_dry_run,
                ..State::default()
            },
            timeout: ledger.limit,
        })
    }
}

impl Procedure for Import<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Counts;
    type Error = Error;

    async fn observe(
        &mut self,
        _: &History<Step, !>,
        _: Reporter<'_, Event>,
    ) -> Result<State, Error> {
        Ok(self.state)
    }

    fn next_step(
        state: &State,
        history: &History<Step, !>,
    ) -> Result<Next<Step, !, Counts>, Error> {
        if state.problems > 0 && history.has_taken(&Step::Write) {
            return Err(Error::RejectedAfterTrial);
        }
        if state.problems > 0 {
            return Err(Error::Problems {
                count: state.problems,
                may_be_more: state.has_enough_problems(Step::Try),
            });
        }

        let mut steps = [Step::Read, Step::Compare, Step::Try, Step::Write].into_iter();
        Ok(match steps.find(|step| !history.has_taken(step)) {
            Some(Step::Write) if state.is_dry_run => Next::Done(state.counts),
            Some(step) => Next::Step(step),
            None => Next::Done(state.counts),
        })
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        if *step == Step::Read {
            self.importer.judge.client.require_writable().await?;
            let found = rulebook(&self.importer.judge.client).await?;
            self.importer.judge.rulebook = found.and_then(Result::ok);
        }

        let importer = &self.importer;
        let rows = &mut self.rows;
        let state = &mut self.state;
        assert_eq!(state.problems, 0, "no step starts after a row has failed");

        report(Event::Started {
            step: *step,
            rows: rows.count,
        });

        let mut counted = |event: Event| {
            if matches!(event, Event::Problem(_)) {
                state.problems += 1;
            }
            report(event);
        };
        match step {
            Step::Read => importer.read(&mut self.reader, rows, &mut counted).await,
            Step::Compare => importer.compare(rows, &mut counted).await,
            Step::Try | Step::Write if importer.parties.is_empty() => {
                importer.pass(rows, *step, state, report).await
            }
            Step::Try => {
                importer.pass(rows, *step, state, report).await?;
                if state.problems > 0 || !state.is_dry_run {
                    return Ok(());
                }
                Box::pin(importer.propose(rows, *step, report)).await
            }
            Step::Write => Box::pin(importer.propose(rows, *step, report)).await,
        }
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }
}
