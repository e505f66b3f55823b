//! Tries or writes the rows, many in each transaction.
//!
//! Both passes form the same transactions, so the members' verdict on the first holds for the
//! second unless the ledger changes in between. A rejected transaction is halved until the rows at
//! fault are found. That also handles rules that are too costly for a whole batch.

use std::cell::Cell;
use std::future::ready;

use bytes::Bytes;
use consortium_sheets::{Entry, Spooled};
use futures_util::{FutureExt, StreamExt, stream};

use super::report::Report;
use super::{Existing, Import, Plan, Rows, bytes_in_operation, temporary};
use crate::api::{Outcome, Wait};
use crate::application::records::{Code, Condition, Operation, Transaction};
use crate::cli::dev::Signals;
use crate::cli::failure::Failure;
use crate::cli::outcome::{Kind, describe};
use crate::cli::rejection::rejection;

/// Half of the scattered changes that the bound on one operation's work allows.
const BATCH_ROWS_MAX: usize = 128;
/// How many transactions are tried at once, and how many are written at once. More scattered writes
/// would exceed the pages that one block may touch, and be postponed.
const TRIALS_MAX: usize = 16;
const WRITES_MAX: usize = 32;
/// A value that is both confidential and forgettable is lost if the command stops between its write
/// and its upload. Only as many are written at once as the client can upload.
const ERASABLE_ROWS_MAX: usize = 8;
/// How often the keys of one batch are read again while other writers keep changing them.
const REFRESHES_MAX: usize = 3;
/// The advice for a row whose key already exists in a space whose entries never change.
const TAKEN: &str = "add --existing keep to skip such rows. If a killed import has left this key \
                     without its value, write the row under another key";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Try,
    Write,
}

/// A row, and what has become of it in the current pass.
pub(super) struct Row {
    offset: u64,
    pub(super) entry: Entry,
    pub(super) plan: Plan,
    /// The verdict on its write, if that was sent.
    pub(super) verdict: Option<Result<(), Box<Failure>>>,
}

impl Import<'_> {
    /// Tries or writes all rows, and reports each of them.
    pub(super) async fn pass(
        &self,
        rows: &Rows,
        mode: Mode,
        report: &mut Report<'_>,
    ) -> Result<(), Failure> {
        let (rows_max, batches_max) = match mode {
            _ if rows.is_erasable => (1, ERASABLE_ROWS_MAX),
            Mode::Try => (BATCH_ROWS_MAX, TRIALS_MAX),
            Mode::Write => (BATCH_ROWS_MAX, WRITES_MAX),
        };

        // After a failure, the batches under way still finish, so that their values are uploaded.
        let is_stopped = Cell::new(false);
        let mut failure = None;
        let mut results = stream::iter(self.batches(rows, rows_max))
            .take_while(|_| ready(!is_stopped.get()))
            .map(async |batch| self.settle(rows, batch?, mode).await)
            .buffered(batches_max);
        report.start_pass(mode, rows.count);

        // The same applies to a signal, if the next run could not finish those uploads.
        let must_finish = rows.is_erasable && mode == Mode::Write;
        let mut signals = must_finish.then(Signals::listen).transpose()?;

        while let Some(batch) = results.next().await {
            if let Err(error) = batch.and_then(|batch| report.rows(batch)) {
                failure.get_or_insert(error);
            }
            if let Some(signals) = &mut signals
                && signals.any().now_or_never().is_some()
            {
                failure.get_or_insert(Failure::refused("the import was interrupted", ""));
            }
            is_stopped.set(failure.is_some() || report.has_enough_problems());
        }

        match failure {
            Some(failure) => Err(report.interrupted(failure)),
            None => Ok(()),
        }
    }

    fn batches(
        &self,
        rows: &Rows,
        rows_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Row>, Failure>> {
        let mut spooled = rows.spool.iter().peekable();
        // A short forgettable value is replaced with a longer digest, so half is kept free.
        let bytes_max = self.operation_bytes_max / 2;

        std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some(next) = spooled.next_if(|next| {
                bytes += next
                    .as_ref()
                    .map_or(0, |row| bytes_in_operation(&row.entry));
                batch.is_empty() || batch.len() < rows_max && bytes <= bytes_max
            }) {
                match next {
                    Ok(spooled) => batch.push(Row::of(spooled)),
                    Err(error) => return Some(Err(temporary(error))),
                }
            }

            (!batch.is_empty()).then_some(Ok(batch))
        })
    }

    /// Finds the verdict on every row of `batch`. Writing stops at the first rejected row.
    async fn settle(
        &self,
        rows: &Rows,
        mut batch: Vec<Row>,
        mode: Mode,
    ) -> Result<Vec<Row>, Failure> {
        let mut ranges = Vec::from_iter(Some(0..batch.len()));
        let mut refreshes = 0;
        while let Some(range) = ranges.pop() {
            let part = &mut batch[range.clone()];
            let Some(operation) = operation_of(part)? else {
                continue;
            };
            let Some(outcome) = self.rejection_of(&operation, mode).await? else {
                part.iter_mut().for_each(|row| row.verdict = Some(Ok(())));
                continue;
            };

            let may_exist = [Code::Unmet as u16, Code::Fixed as u16].contains(&outcome.code);
            if may_exist && refreshes < REFRESHES_MAX && self.refresh(rows, part).await? {
                refreshes += 1;
                ranges.push(range);
            } else if let [row] = part {
                let is_taken = outcome.code == Code::Fixed as u16
                    && matches!(row.plan, Plan::Write { version: 1.. });
                if is_taken && self.args.existing == Existing::Keep {
                    row.plan = Plan::Keep;
                    let marked = rows.spool.mark(row.offset, row.plan.to_mark());
                    marked.map_err(temporary)?;
                    continue;
                }

                let mut failure = rejection(&self.client, &operation, &outcome).await;
                failure.what = describe(Kind::Transact, &outcome);
                if is_taken {
                    failure.next = TAKEN.into();
                }
                row.verdict = Some(Err(Box::new(failure)));
                if mode == Mode::Write {
                    break;
                }
            } else {
                let middle = range.start + range.len() / 2;
                ranges.extend([middle..range.end, range.start..middle]);
            }
        }

        Ok(batch)
    }

    /// Plans the rows again from the keys' current versions, and returns whether a plan changed.
    async fn refresh(&self, rows: &Rows, part: &mut [Row]) -> Result<bool, Failure> {
        let mut has_changed = false;
        for row in part
            .iter_mut()
            .filter(|row| matches!(row.plan, Plan::Write { .. }))
        {
            let plan = self.current_plan(&row.entry).await?;
            has_changed |= row.plan != plan;
            row.plan = plan;
            let marked = rows.spool.mark(row.offset, plan.to_mark());
            marked.map_err(temporary)?;
        }

        Ok(has_changed)
    }

    /// Tries or submits `operation`, and returns its result unless it has succeeded.
    async fn rejection_of(
        &self,
        operation: &Bytes,
        mode: Mode,
    ) -> Result<Option<Outcome>, Failure> {
        let client = self.client.without_lookups();
        let result = if mode == Mode::Try {
            let sealed = self.writer.seal_for_dry_run(operation.clone()).await?;
            Some(client.dry_run(&sealed).await?.result)
        } else {
            let checked = self.writer.check(operation.clone()).await?;
            let checked = checked.with_repeatable_salts();
            self.writer
                .submit(&checked, None, Wait::Durable)
                .await?
                .result
        };

        Ok(result.filter(|outcome| outcome.code != 0))
    }
}

impl Row {
    fn of(spooled: Spooled) -> Self {
        Self {
            offset: spooled.offset,
            entry: spooled.entry,
            plan: Plan::from_mark(spooled.mark),
            verdict: None,
        }
    }
}

/// Returns the transaction for those of `rows` that must be written, if there are any.
fn operation_of(rows: &[Row]) -> Result<Option<Bytes>, Failure> {
    let mut transaction = Transaction::default();
    for Row { entry, plan, .. } in rows {
        if let Plan::Write { version } = *plan {
            let key = Bytes::copy_from_slice(&entry.key);
            transaction = transaction
                .only_if(key.clone(), Condition::Version(version))
                .put(key, Bytes::copy_from_slice(&entry.value));
        }
    }

    if transaction.changes.is_empty() {
        return Ok(None);
    }

    let bytes = Operation::Transact(transaction).to_bytes();
    let bytes = bytes.map_err(|why| Failure::usage(why, "shorten the longest rows"))?;
    Ok(Some(bytes.into()))
}
