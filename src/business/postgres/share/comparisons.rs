//! Runs comparisons between source tables and the ledger, and shares the differences.
//!
//! `scan` reads both sides in a task of its own, and `tally` decides which rows differ. The
//! differences are written between two source transactions, so the stream keeps flowing for all
//! tables, including the one that is being compared.
//!
//! The tally trusts every row that the stream writes. However, the server decodes a row with the
//! catalog of the moment when it was written, and renaming an enum label or altering a publication
//! does not wait for a table's writers. A required comparison therefore begins only after the
//! stream has delivered the transactions that were writing to the table when it became due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consortium_tables::Row;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::halt::plain;
use super::super::{Halt, Report};
use super::Plan;
use super::changes::Relation;
use super::follow::Follower;
use super::obstacles::Obstacle;
use super::rows::{Shape, digest};
use super::scan::{Chunk, Finding, Found, Job, Scanner, Scanners};
use super::source::SourceSession;
use super::table::Table;
use super::tally::{Tally, Verdict};

/// The number of rows that are deleted before the stream gets a turn.
const DELETIONS_AT_ONCE: usize = 4096;
/// The first background comparison starts this soon, so that a process that is restarted often
/// still runs it.
const FIRST_SWEEP_WITHIN: Duration = Duration::from_secs(60);
/// A longer pause than these hundred years could overflow the clock.
const SWEEP_PAUSE_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);
/// A comparison that waits for another session starts again once the stream has added this many
/// keys to its tally, which would otherwise grow for as long as that session stays open.
const WAITING_KEYS_MAX: usize = 100_000;

/// Why a table is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The table is new, or its rows may have changed outside the stream.
    Required,
    /// Rows were updated or deleted in a table of which only insertions are streamed. This can
    /// happen all the time, so the comparison runs slowly.
    Updates,
    /// No difference is expected.
    Background,
    /// The table's key has changed, so all its rows are deleted.
    Clear,
    /// The table is not shared because of an obstacle, and is only read (see `obstacles`).
    Probe,
}

struct Comparison {
    purpose: Purpose,
    scanner: Arc<Scanner>,
    /// The running job, which is aborted when the comparison is dropped.
    job: JoinSet<()>,
    tally: Tally,
    /// Whether the tally has started to record the stream's changes.
    has_begun: bool,
    /// Whether rows must be written even if they are equal.
    rewrites: bool,
    /// The rows that remain to be deleted after the last scan.
    leftovers: Vec<String>,
    differences: u64,
    /// Whether the stream has had a change that this comparison may not cover.
    is_outdated: bool,
    /// Whether a comparison for [`Purpose::Clear`] has deleted all rows.
    is_cleared: bool,
    waits_for: Option<String>,
    /// The number of keys that the tally had at the last finding.
    keys_count: usize,
}

/// The running comparisons, by table name.
pub(super) struct Comparisons {
    running: BTreeMap<String, Comparison>,
    scanners: Arc<Scanners>,
    findings: mpsc::Receiver<Finding>,
    next_id: u64,
    /// The tables that the current background sweep has not compared yet.
    sweep: Vec<String>,
    /// The number of rows that have been scanned since the progress bar appeared.
    progress: Option<u64>,
}

impl Comparisons {
    pub(super) async fn new(plan: &Plan<'_>, source: &SourceSession) -> Result<Self, Halt> {
        let (scanners, findings) = Scanners::new(plan, source).await?;
        Ok(Self {
            running: BTreeMap::new(),
            scanners,
            findings,
            next_id: 0,
            sweep: Vec::new(),
            progress: None,
        })
    }

    pub(super) async fn next_finding(&mut self) -> Option<Finding> {
        self.findings.recv().await
    }

    pub(super) fn tally(&mut self, table: &str) -> Option<&mut Tally> {
        let comparison = self
            .running
            .get_mut(table)
            .filter(|comparison| comparison.has_begun);
        comparison.map(|comparison| &mut comparison.tally)
    }

    pub(super) fn is_running(&self, table: &str) -> bool {
        self.running.contains_key(table)
    }

    /// Cancels the waiting comparisons that are not needed or have grown too much.
    pub(super) fn cancel_stalled(&mut self) {
        self.running.retain(|_, comparison| {
            let has_grown =
                comparison.tally.keys_count() > comparison.keys_count + WAITING_KEYS_MAX;
            comparison.waits_for.is_none()
                || comparison.purpose != Purpose::Background && !has_grown
        });
    }

    pub(super) fn cancel(&mut self, table: &str) {
        self.running.remove(table);
    }

    /// Returns whether a comparison is running that will make `table` complete.
    pub(super) fn is_required(&self, table: &str) -> bool {
        let purpose = self.running.get(table).map(|comparison| comparison.purpose);
        matches!(purpose, Some(Purpose::Required | Purpose::Updates))
    }

    pub(super) fn is_clearing(&self, table: &str) -> bool {
        let comparison = self.running.get(table);
        comparison.is_some_and(|comparison| comparison.purpose == Purpose::Clear)
    }

    pub(super) fn is_cleared(&self, table: &str) -> bool {
        self.running
            .get(table)
            .is_some_and(|comparison| comparison.is_cleared)
    }

    /// Describes the required comparisons that are waiting for another session.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.running.iter().filter_map(|(name, comparison)| {
            let what = comparison.waits_for.as_ref()?;
            let problem = format!("the comparison of {name} is waiting for {what}");
            (comparison.purpose != Purpose::Background).then_some(problem)
        })
    }

    pub(super) fn end_progress(&mut self, report: &dyn Report) {
        if self.progress.take().is_some() {
            report.end();
        }
    }
}

impl Comparison {
    fn run(&mut self, job: Job) {
        self.job = JoinSet::new();
        self.job.spawn(self.scanner.clone().run(job));
    }
}

impl Follower<'_> {
    /// Records that a table must be compared. This is written to the ledger with the current
    /// transaction, so it survives a restart.
    pub(super) async fn compare_later(&mut self, name: &str) -> Result<(), Halt> {
        if let Some(comparison) = self.comparisons.running.get_mut(name) {
            comparison.is_outdated = true;
        }

        match self.entries.get(name) {
            Some(entry) if entry.schema.copied.is_some() => {
                let mut entry = entry.clone();
                entry.schema.copied = None;
                self.store(name, entry).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the table to compare in the background now, if any. Tables are compared one after
    /// another, and only if `is_quiet` is set and no other background comparison is running.
    pub(super) fn next_background_table(&mut self, is_quiet: bool) -> Option<String> {
        let Comparisons { running, sweep, .. } = &mut self.comparisons;
        let pause = self.plan.compare_every;
        let sweep_at = &self.exchange.sweep_at;
        let now = Instant::now();
        let later = now + pause.min(SWEEP_PAUSE_MAX);
        let is_busy = running
            .values()
            .any(|comparison| comparison.purpose == Purpose::Background);

        if sweep_at.get().is_none() {
            sweep_at.set(Some(now + pause.min(FIRST_SWEEP_WITHIN)));
        } else if is_busy || !sweep.is_empty() {
            sweep_at.set(Some(later));
        }

        if pause.is_zero() || is_busy || !is_quiet {
            return None;
        }

        if sweep.is_empty() && sweep_at.get().is_some_and(|due| due <= now) {
            sweep.extend(self.entries.keys().rev().cloned());
            sweep_at.set(Some(later));
        }

        let is_current = |name: &String| self.entries[name].schema.copied.is_some();
        let name = std::iter::from_fn(|| sweep.pop()).find(is_current);
        name.filter(|name| self.entries[name].is_live())
    }

    pub(super) async fn start_comparisons(
        &mut self,
        due: &[(&String, &Table, Purpose)],
    ) -> Result<(), Halt> {
        let required = due
            .iter()
            .filter(|(.., purpose)| *purpose == Purpose::Required);
        let rows = required.map(|(_, table, _)| table.definition.estimated_rows);
        if self.comparisons.progress.is_none()
            && let Some(rows) = rows.reduce(u64::saturating_add)
        {
            self.plan.report.begin("copy", rows);
            self.comparisons.progress = Some(0);
        }

        for &(name, table, purpose) in due {
            let entry = match purpose {
                Purpose::Probe => self.preview(name, table),
                Purpose::Required | Purpose::Updates | Purpose::Background | Purpose::Clear => {
                    self.entries[name].clone()
                }
            };

            self.comparisons.next_id += 1;
            let scanner = Scanner {
                id: self.comparisons.next_id,
                common: self.comparisons.scanners.clone(),
                table: table.clone(),
                shape: Arc::new(Shape::new(name, &entry.schema, &table.columns)),
                is_slow: !matches!(purpose, Purpose::Required | Purpose::Clear),
            };
            let mut comparison = Comparison {
                purpose,
                scanner: Arc::new(scanner),
                job: JoinSet::new(),
                tally: Tally::default(),
                has_begun: false,
                rewrites: entry.origin.is_rewrite_due,
                leftovers: Vec::new(),
                differences: 0,
                is_outdated: false,
                is_cleared: false,
                waits_for: None,
                keys_count: 0,
            };

            match purpose {
                Purpose::Required => comparison.run(Job::Wait),
                Purpose::Probe => comparison.run(Job::Scan),
                Purpose::Updates | Purpose::Background => {
                    self.begin(&mut comparison, Job::Compare).await?;
                }
                Purpose::Clear => {
                    self.relations
                        .entry(entry.origin.oid)
                        .and_modify(Relation::forget);
                    self.begin(&mut comparison, Job::Clear).await?;
                }
            }
            self.comparisons.running.insert(name.clone(), comparison);
        }
        Ok(())
    }

    /// Starts the tally, and runs `job` with the height of the ledger at this point of the stream.
    async fn begin(
        &mut self,
        comparison: &mut Comparison,
        job: fn(u64) -> Job,
    ) -> Result<(), Halt> {
        // The listing must include everything that the stream has delivered so far.
        self.flush().await?;
        self.outbox.drain().await?;

        let streams_updates = comparison.scanner.table.streams_updates;
        comparison.tally = Tally::new(self.source.next_xid().await?, streams_updates);
        comparison.has_begun = true;
        comparison.is_outdated = false;

        let job = job(self.outbox.height);
        let is_empty = !self.outbox.may_have_rows(&comparison.scanner.shape.name);
        let is_copy = is_empty && matches!(job, Job::Compare(_));
        comparison.run(if is_copy { Job::Copy } else { job });
        Ok(())
    }

    pub(super) async fn on_finding(&mut self, finding: Finding) -> Result<(), Halt> {
        let running = &mut self.comparisons.running;
        let found = running
            .iter()
            .find(|(_, comparison)| comparison.scanner.id == finding.id);
        let name = found.map(|(name, _)| name.clone());
        let Some((name, mut comparison)) = name.and_then(|name| running.remove_entry(&name)) else {
            return Ok(());
        };

        let scanner = comparison.scanner.clone();
        let is_step_over = matches!(finding.found, Found::End | Found::Turn);
        comparison.waits_for = None;
        match finding.found {
            Found::Ready => self.begin(&mut comparison, Job::Compare).await?,
            Found::Listed(rows) => {
                for (key, digest) in rows {
                    let digest = if comparison.rewrites { None } else { digest };
                    if scanner.shape.is_keyless() {
                        comparison.tally.listed_without_key(key, digest);
                    } else {
                        comparison.tally.listed(key, digest);
                    }
                }
            }
            Found::Rows(chunk) => {
                if let Some(obstacle) = self.repair(&mut comparison, &chunk).await? {
                    return self.block(&name, obstacle).await;
                }
            }
            Found::End if comparison.purpose == Purpose::Probe => {
                self.blocked.remove(&name);
                self.exchange.poll_now.notify_one();
                return Ok(());
            }
            Found::End => {
                let is_scanned = comparison.purpose != Purpose::Clear;
                if is_scanned && comparison.tally.end_pass() {
                    comparison.run(Job::Scan);
                    self.comparisons.running.insert(name, comparison);
                    return Ok(());
                }
                comparison.leftovers = comparison.tally.leftovers();
            }
            Found::Turn => {}
            Found::Waiting(what) => comparison.waits_for = Some(what),
            // The next poll starts the comparison again, unless it was a background comparison.
            Found::Outdated => return Ok(()),
            Found::Blocked(obstacle) => return self.block(&name, obstacle).await,
            Found::Failed(halt) => return Err(halt),
        }

        if is_step_over {
            self.delete_leftovers(&mut comparison).await?;
            if !comparison.leftovers.is_empty() {
                comparison.run(Job::Yield);
            } else if comparison.purpose == Purpose::Clear {
                // Readers must see the deletions in an earlier transaction than the new key.
                self.end_initial_copy().await?;
                comparison.is_cleared = true;
                self.exchange.poll_now.notify_one();
            } else {
                return self.finish(&name, &comparison).await;
            }
        }

        comparison.keys_count = comparison.tally.keys_count();
        self.comparisons.running.insert(name, comparison);
        Ok(())
    }

    /// Shares the rows of `chunk` that differ from the ledger, unless it finds an obstacle.
    async fn repair(
        &mut self,
        comparison: &mut Comparison,
        chunk: &Chunk,
    ) -> Result<Option<Obstacle>, Halt> {
        let shape = comparison.scanner.shape.clone();
        let name = &shape.name;
        let limits = self.outbox.limits;

        let mut admitted = Vec::with_capacity(chunk.rows.len());
        for scanned in &chunk.rows {
            let mut row = shape.row(scanned.values());
            match limits.admit(&shape, &mut row) {
                Err(obstacle) => return Ok(Some(obstacle)),
                Ok(_) if comparison.purpose == Purpose::Probe => {}
                Ok(key) => admitted.push((key, row, scanned)),
            }
        }

        // In key order, consecutive operations change neighbouring pages of the ledger's tree.
        admitted.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        for (key, mut row, scanned) in admitted {
            let tally = &mut comparison.tally;
            let (key, verdict) = match key {
                Some(key) => {
                    let verdict = tally.scanned(&key, || digest(&row), chunk.read_at);
                    (key, verdict)
                }
                None => {
                    let verdict =
                        tally.scanned_without_key(digest(&row), scanned.xmin(), chunk.next_xid);
                    (self.outbox.serial_key(), verdict)
                }
            };

            let existed = verdict != Verdict::Missing;
            match verdict {
                Verdict::Correct => continue,
                Verdict::Missing | Verdict::Changed => {}
                Verdict::Incomplete(holes) => {
                    let stored = self.outbox.row(name, &key).await?;
                    let stored = stored.and_then(|json| Row::read(&shape.schema, &json));
                    let mut merged = stored.unwrap_or_else(|| row.clone());
                    if holes.iter().all(|at| merged.values[*at] == row.values[*at]) {
                        continue;
                    }
                    merged.left_out.retain(|place| !holes.contains(place));
                    for place in holes {
                        merged.values[place] = row.values[place].take();
                    }
                    row = merged;
                    if let Err(obstacle) = limits.admit(&shape, &mut row) {
                        return Ok(Some(obstacle));
                    }
                }
            }

            comparison.differences += 1;
            self.outbox.put_row(name, &key, &row, existed).await?;
        }

        if comparison.purpose == Purpose::Required
            && let Some(done) = &mut self.comparisons.progress
        {
            *done += chunk.rows.len() as u64;
            self.plan.report.advance(*done);
        }
        Ok(None)
    }

    async fn delete_leftovers(&mut self, comparison: &mut Comparison) -> Result<(), Halt> {
        let rest = comparison.leftovers.len().saturating_sub(DELETIONS_AT_ONCE);
        for key in comparison.leftovers.split_off(rest) {
            if !comparison.tally.is_streamed(&key) {
                comparison.differences += 1;
                let name = &comparison.scanner.shape.name;
                self.outbox.delete_row(name, &key, true).await?;
            }
        }
        Ok(())
    }

    async fn finish(&mut self, name: &str, comparison: &Comparison) -> Result<(), Halt> {
        let mut entry = self.entries[name].clone();
        if comparison.purpose == Purpose::Background {
            let count = comparison.differences;
            if count > 0 && !comparison.is_outdated {
                let repaired = &self.exchange.repaired_rows;
                repaired.set(repaired.get() + count);
                self.plan.report.note(&format!(
                    "the background comparison repaired {count} rows of {} that differed from the \
                     ledger ({} rows since share started)",
                    plain(name),
                    repaired.get()
                ));
            }
        } else if !comparison.is_outdated {
            if !entry.schema.converting.is_empty() {
                // Readers check a whole transaction against its last schema, so the rows of the
                // earlier type must not be in the same transaction as this one.
                self.end_initial_copy().await?;
            }
            entry.finish_comparison();
            self.store(name, entry).await?;
        }

        self.conclude().await
    }
}
