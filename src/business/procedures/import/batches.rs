//! Tries or writes the rows, many in each transaction.
//!
//! Both passes form the same transactions, so the members' verdict on the first holds for the
//! second unless the ledger changes in between. A rejected transaction is halved until the rows at
//! fault are found. That also handles rules that are too costly for a whole batch.

use std::cell::Cell;
use std::future::ready;
use std::ops::Range;

use bytes::Bytes;
use consortium_api::{Outcome, Wait};
use consortium_client::entries;
use consortium_records::{Code, Condition, Transaction};
use consortium_sheets::Entry;
use futures_util::{StreamExt, stream};

use super::plan::Plan;
use super::rows::{Rows, plain_bytes};
use super::spool::Spooled;
use super::{Counts, Decision, Error, Event, Existing, Importer, Refusal, State, Step, Verdict};
use crate::procedure::Reporter;
use crate::rejection::Rejection;

/// Half of the scattered changes that the bound on one operation's work allows. A row makes one,
/// and another for each of its parts.
const BATCH_CHANGES_MAX: usize = 128;
/// How many transactions are tried at once, and how many are written at once. More scattered writes
/// would exceed the pages that one block may touch, and be postponed.
const TRIALS_MAX: usize = 16;
const WRITES_MAX: usize = 32;
/// How often the keys of one batch are read again while other writers keep changing them.
const REFRESHES_MAX: usize = 3;
/// How many keys of one batch are read again at once. With [`WRITES_MAX`] batches, that is half of
/// the connections that a member accepts.
const REREADS_MAX: usize = 4;

/// A row, and what has become of it in the current pass.
pub(super) struct Row {
    offset: u64,
    entry: Entry,
    plan: Plan,
    /// These come from the latest [`Decision`].
    merged: Option<Vec<u8>>,
    refusal: Option<Refusal>,
    /// The result of its write, if that was sent.
    result: Option<Verdict>,
}

impl Importer<'_> {
    /// Tries or writes all rows, and reports each of them.
    pub(super) async fn pass(
        &self,
        rows: &Rows,
        step: Step,
        state: &mut State,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let rows_max = (BATCH_CHANGES_MAX / (1 + rows.parts_max)).max(1);
        let batches_max = if step != Step::Write {
            TRIALS_MAX
        } else if rows.has_derived_fields {
            1
        } else {
            WRITES_MAX
        };

        // After a failure, the batches under way still finish, so that they are reported.
        let is_stopped = Cell::new(false);
        let mut results = stream::iter(self.batches(rows, rows_max))
            .take_while(|_| ready(!is_stopped.get() && !self.is_cancelled.get()))
            .map(async |batch| self.settle(rows, batch?, step).await)
            .buffered(batches_max);

        let mut failure = None;
        state.counts = Counts::default();
        while let Some(batch) = results.next().await {
            match batch {
                Ok(batch) => {
                    let rows = Vec::from_iter(batch.into_iter().map(Row::into_verdict));
                    rows.iter().for_each(|(_, verdict)| state.count(verdict));
                    let counts = state.counts;
                    report(Event::Settled { rows, counts });
                }
                Err(error) => failure = failure.or(Some(error)),
            }
            is_stopped.set(failure.is_some() || state.has_enough_problems(step));
        }

        match failure {
            Some(error) => Err(error),
            None if self.is_cancelled.get() => Err(Error::Cancelled),
            None => Ok(()),
        }
    }

    fn batches(
        &self,
        rows: &Rows,
        rows_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Row>, Error>> {
        let mut spooled = rows.spool.iter().peekable();
        // A short forgettable value is replaced with a longer digest, so half is kept free.
        let bytes_max = self.operation_bytes_max / 2;

        std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some(next) = spooled.next_if(|next| {
                bytes += next
                    .as_ref()
                    .map_or(0, |row| plain_bytes(&row.entry) + rows.overhead_bytes);
                batch.is_empty() || batch.len() < rows_max && bytes <= bytes_max
            }) {
                match next {
                    Ok(spooled) => batch.push(Row::of(spooled)),
                    Err(error) => return Some(Err(error.into())),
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
        step: Step,
    ) -> Result<Vec<Row>, Error> {
        // The spool has only the rows, so that no decrypted field reaches a temporary file.
        if self.needs_records(&batch) {
            self.refresh(rows, &mut batch).await?;
        }

        let mut ranges = Vec::from_iter(Some(0..batch.len()));
        let mut refreshes = 0;
        while let Some(range) = ranges.pop() {
            let part = &mut batch[range.clone()];
            let Some(transaction) = transaction_of(part) else {
                continue;
            };
            let operation = self.encode(transaction)?;
            let outcome = match self.rejection_of(&operation, step).await {
                Ok(Some(outcome)) => outcome,
                Ok(None) => {
                    for row in part {
                        let is_new = row.plan.version() == Some(0);
                        row.result = Some(if is_new {
                            Verdict::Create
                        } else {
                            Verdict::Replace
                        });
                    }
                    continue;
                }
                Err(error) => {
                    // A trial lacks the earlier rows, so it could advise a wrong running figure.
                    let message = if step == Step::Try
                        && part[0].offset > 0
                        && let Error::Entries(entries::Error::WrongValue { field, .. }) = &error
                    {
                        format!("{field} is wrong or depends on earlier rows, so leave it out")
                    } else {
                        refusal_of_row(error)?
                    };
                    let [row] = part else {
                        ranges.extend(halves(range));
                        continue;
                    };

                    row.result = Some(Verdict::Refused { reason: message });
                    if step == Step::Write {
                        break;
                    }
                    continue;
                }
            };

            let may_exist = [Code::Unmet as u16, Code::Fixed as u16].contains(&outcome.code);
            if may_exist && refreshes < REFRESHES_MAX && self.refresh(rows, part).await? {
                refreshes += 1;
                ranges.push(range);
            } else if let [row] = part {
                if is_taken(row.plan, &outcome) && self.judge.existing == Existing::Keep {
                    row.plan = Plan::Keep;
                    rows.spool.mark(row.offset, row.plan.to_mark())?;
                    continue;
                }

                let rejection = Rejection::of(&self.judge.client, &operation, &outcome).await;
                row.result = Some(Verdict::Rejected {
                    rejection: Box::new(rejection),
                    is_taken: is_taken(row.plan, &outcome),
                });
                if step == Step::Write {
                    break;
                }
            } else {
                ranges.extend(halves(range));
            }
        }

        Ok(batch)
    }

    /// Returns whether what is written or reported for one of `rows` depends on its record.
    pub(super) fn needs_records(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| {
            row.plan == Plan::Refused
                || self.judge.is_update(&row.entry)
                || self.judge.may_have_old_figures(&row.entry)
        })
    }

    /// Plans the rows again from the keys' current versions, and returns whether a plan changed.
    pub(super) async fn refresh(&self, rows: &Rows, part: &mut [Row]) -> Result<bool, Error> {
        let writes = part
            .iter_mut()
            .filter(|row| matches!(row.plan, Plan::Write { .. } | Plan::Refused));
        let mut plans = stream::iter(writes)
            .map(async |row| (self.judge.decide(&row.entry).await, row))
            .buffer_unordered(REREADS_MAX);

        let mut has_changed = false;
        while let Some((decision, row)) = plans.next().await {
            let mut decision = decision?;

            // Another writer could otherwise choose the readers of a value after it was checked.
            if self.judge.is_update(&row.entry)
                && matches!(decision.plan, Plan::Write { .. })
                && decision.plan != row.plan
            {
                decision = Decision::refused(Refusal::Changed, decision.has_value);
            }

            let plan = decision.plan;
            row.merged = decision.merged;
            row.refusal = decision.refusal;
            has_changed |= row.plan != plan;
            row.plan = plan;
            rows.spool.mark(row.offset, plan.to_mark())?;
        }

        Ok(has_changed)
    }

    /// Tries or submits `operation`, and returns its result unless it has succeeded.
    pub(super) async fn rejection_of(
        &self,
        operation: &Bytes,
        step: Step,
    ) -> Result<Option<Outcome>, Error> {
        let result = if step == Step::Try {
            Some(self.judge.entries.dry_run(operation.clone()).await?.result)
        } else {
            // The conditions on the versions let a batch take effect once, however late it is
            // repeated, so it needs no id.
            let write = self
                .judge
                .entries
                .submit(operation.clone(), None, Wait::Durable);
            let (submitted, _) = write.await?;
            submitted.result
        };

        Ok(result.filter(|outcome| outcome.code != 0))
    }
}

impl Row {
    pub(super) fn of(spooled: Spooled<Entry>) -> Self {
        Self {
            offset: spooled.offset,
            entry: spooled.entry,
            plan: Plan::from_mark(spooled.mark),
            merged: None,
            refusal: None,
            result: None,
        }
    }

    fn into_verdict(self) -> (Entry, Verdict) {
        let verdict = match self.plan {
            Plan::Write { .. } => self.result.unwrap_or(Verdict::NotSent),
            Plan::Unchanged => Verdict::Unchanged,
            Plan::Keep => Verdict::Keep,
            Plan::Outdated => Verdict::Outdated,
            Plan::Partial => Verdict::Partial,
            Plan::Refused => {
                Verdict::NotUpdated(self.refusal.expect("a refused row is decided again"))
            }
            Plan::Conflict => Verdict::Conflict,
        };
        (self.entry, verdict)
    }
}

/// Returns why the client has refused a row, or fails with an `error` that concerns all rows.
pub(super) fn refusal_of_row(error: Error) -> Result<String, Error> {
    if let Error::Entries(entries::Error::WrongValue {
        field, expected, ..
    }) = error
    {
        return Ok(format!("{field} must be {}", expected.as_str()));
    }
    if let Error::Entries(entries::Error::Record { message, .. }) = error {
        return Ok(message);
    }
    if let Error::Entries(entries::Error::Erased { field, .. }) = error {
        return Ok(format!(
            "{field} has been erased, so remove it from the file"
        ));
    }
    Err(error)
}

/// Returns the halves of `range` in the order in which a stack must get them.
fn halves(range: Range<usize>) -> [Range<usize>; 2] {
    let middle = range.start + range.len() / 2;
    [middle..range.end, range.start..middle]
}

/// Returns whether a write was rejected because its key exists, and the space allows no change.
fn is_taken(plan: Plan, outcome: &Outcome) -> bool {
    outcome.code == Code::Fixed as u16 && matches!(plan, Plan::Write { version: 1.. })
}

/// Returns the transaction for those of `rows` that must be written, if there are any.
pub(super) fn transaction_of(rows: &[Row]) -> Option<Transaction> {
    let mut transaction = Transaction::default();
    for row in rows {
        if let Plan::Write { version } = row.plan {
            let key = Bytes::copy_from_slice(&row.entry.key);
            let value = row.merged.as_ref().unwrap_or(&row.entry.value);
            transaction = transaction
                .only_if(key.clone(), Condition::Version(version))
                .put(key, Bytes::copy_from_slice(value));
        }
    }

    (!transaction.changes.is_empty()).then_some(transaction)
}
