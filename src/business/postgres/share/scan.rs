//! Reads both sides of a comparison: the table's rows on the ledger, and the table itself.
//!
//! The table is read in short ranges of pages, each in its own transaction. Pages are used instead
//! of key ranges because they need no index, and bound the work even if a row filter rejects most
//! rows. Each chunk comes with a *watermark*, a WAL position after every transaction that it
//! reflects.
//!
//! Invariants:
//! - A chunk locks the table with `NOWAIT`, so it yields to a session that holds or is waiting for
//!   a conflicting lock.
//!   Tested by `locks_and_open_transactions_delay_only_the_comparison_of_their_own_table`.
//! - A chunk is one query string with a timeout, so no lock is held while we wait for the ledger.
//!   Enforced by `chunk`.

use std::sync::Arc;
use std::time::Duration;

use consortium_tables::{Place, Row};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;
use tokio_postgres::{SimpleQueryMessage, SimpleQueryRow};

use super::super::Halt;
use super::super::compare::{LedgerReader, State};
use super::super::connect::quoted;
use super::Plan;
use super::catalog::Part;
use super::obstacles::Obstacle;
use super::rows::{Digest, Shape, digest};
use super::source::SourceSession;
use super::table::Table;
use crate::statements::Statements;

/// The number of tables that are read at the same time, which bounds the memory of their tallies.
const TABLES_AT_ONCE: usize = 4;
/// The most pages and rows in one chunk, and the number of rows in the first.
const CHUNK_PAGES: u64 = 64;
const CHUNK_ROWS_MAX: usize = 4096;
const CHUNK_ROWS_FIRST: usize = 64;
/// The number of rows is adapted so that a chunk stays below this size and duration.
const CHUNK_BYTES: usize = 2 << 20;
const CHUNK_DURATION: Duration = Duration::from_millis(100);
/// The longest time for which a chunk holds its lock, unless a single row takes longer to read.
const CHUNK_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay before trying again if the table is locked or has open writers.
const RETRY: Duration = Duration::from_millis(200);
/// A wait is reported to the operator once it has lasted this many attempts.
const REPORTED_ATTEMPTS: u32 = 10;
/// An error can be caused by a migration that was undone just afterwards, so it counts only if it
/// occurs this many times.
const ERRORS_MAX: u32 = 3;
/// A slow comparison rests this many times as long as it works.
const REST_FACTOR: u32 = 9;
/// A migration often drops a key just before it adds one. Waiting this long before the rows are
/// removed avoids sharing the table without a key in between.
const CLEARING_DELAY: Duration = Duration::from_secs(2);

/// A task for a [`Scanner`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Job {
    /// Wait for the transactions that have written to the table, and then report [`Found::Ready`].
    Wait,
    /// List the ledger's rows in a state at or above this height, and then scan the table.
    Compare(u64),
    /// Like `Compare`, for a table that is known to have no rows on the ledger.
    Copy,
    /// Like `Compare`, but without waiting for open transactions.
    Check(u64),
    /// Only list the ledger's rows, so that they can be deleted.
    Clear(u64),
    /// Only scan the table.
    Scan,
    /// Report [`Found::Turn`], which lets the stream catch up before the comparison continues.
    Yield,
}

/// A result of a [`Job`].
pub(super) struct Finding {
    /// The [`Scanner::id`] of the comparison.
    pub(super) id: u64,
    /// The finding may be used once the stream has reached this WAL position.
    pub(super) watermark: u64,
    pub(super) found: Found,
}

pub(super) enum Found {
    Ready,
    /// Keys on the ledger, each with its row's digest unless the row is invalid.
    Listed(Vec<(String, Option<Digest>)>),
    Rows(Chunk),
    End,
    Turn,
    /// The comparison is waiting for this.
    Waiting(String),
    /// The table has been altered, so the comparison must start again.
    Outdated,
    Blocked(Obstacle),
    Failed(Halt),
}

/// The rows that one transaction has read.
pub(super) struct Chunk {
    pub(super) rows: Vec<ScannedRow>,
    /// The rows were read after this WAL position.
    pub(super) read_at: u64,
    /// The rows were written by transactions before this one.
    pub(super) next_xid: u32,
}

/// A row's `ctid` and `xmin`, followed by its shared values.
pub(super) struct ScannedRow(SimpleQueryRow);

/// The state that all scanners of a process share.
pub(super) struct Scanners {
    source: SourceSession,
    ledger: LedgerReader,
    owner: String,
    turns: Semaphore,
    findings: mpsc::Sender<Finding>,
}

/// Runs the jobs of one comparison.
pub(super) struct Scanner {
    pub(super) id: u64,
    pub(super) common: Arc<Scanners>,
    pub(super) table: Table,
    pub(super) shape: Arc<Shape>,
    pub(super) is_slow: bool,
}

/// The progress of a scan within one table or partition.
struct Cursor {
    /// The next chunk starts after this item of this page.
    page: u64,
    item: u64,
    rows_max: usize,
    timeout: Duration,
}

impl From<Halt> for Found {
    fn from(halt: Halt) -> Self {
        Self::Failed(halt)
    }
}

impl ScannedRow {
    pub(super) fn values(&self) -> impl Iterator<Item = Option<&str>> {
        (2..self.0.len()).map(|place| self.0.get(place))
    }

    /// Returns the ID of the transaction that wrote the row.
    pub(super) fn xmin(&self) -> u32 {
        self.0
            .get(1)
            .and_then(|xmin| xmin.parse().ok())
            .unwrap_or(0)
    }

    /// Returns the row's physical location.
    pub(super) fn ctid(&self) -> &str {
        self.0.get(0).unwrap_or_default()
    }

    fn page_and_item(&self) -> Option<(u64, u64)> {
        let (page, item) = self.ctid().trim_matches(['(', ')']).split_once(',')?;
        page.parse().ok().zip(item.parse().ok())
    }
}

impl Scanners {
    /// Opens another session with the server of `source`, which nothing else uses.
    pub(super) async fn new(
        plan: &Plan<'_>,
        source: &SourceSession,
    ) -> Result<(Arc<Self>, mpsc::Receiver<Finding>), Halt> {
        let source = source.another().await?;

        // Without these settings, the planner may read a whole table or index to find a few pages.
        let settings = "SET enable_seqscan = off; SET max_parallel_workers_per_gather = 0";
        source.client.batch_execute(settings).await?;

        let (findings, receiver) = mpsc::channel(1);
        let scanners = Self {
            source,
            ledger: plan.ledger.clone(),
            owner: plan.owner.clone(),
            turns: Semaphore::new(TABLES_AT_ONCE),
            findings,
        };
        Ok((Arc::new(scanners), receiver))
    }
}

impl Scanner {
    /// Runs `job`. This must be a task of its own, so that it keeps reading from the database while
    /// the receiver of its findings is waiting for the ledger.
    pub(super) async fn run(self: Arc<Self>, job: Job) {
        if let Err(found) = self.work(job).await {
            self.report(0, found).await;
        }
    }

    /// Fails with the finding that ends the job early.
    async fn work(&self, job: Job) -> Result<(), Found> {
        let source = &self.common.source;
        match job {
            Job::Wait => {
                self.wait_for_writers().await?;
                self.report(source.watermark().await?, Found::Ready).await;
                return Ok(());
            }
            Job::Compare(_) | Job::Copy => self.wait_for_writers().await?,
            Job::Clear(_) => sleep(CLEARING_DELAY).await,
            Job::Check(_) | Job::Scan => {}
            Job::Yield => {
                self.report(source.watermark().await?, Found::Turn).await;
                return Ok(());
            }
        }

        let _turn = self.common.turns.acquire().await;
        if let Job::Compare(height) | Job::Check(height) | Job::Clear(height) = job {
            self.list(height).await?;
        }
        if !matches!(job, Job::Clear(_)) {
            let filter = self.filter().await?;
            for part in self
                .table
                .definition
                .parts
                .iter()
                .filter(|part| part.has_rows)
            {
                self.scan(part, &filter).await?;
            }
        }

        // A row that the scan missed because it was updated must be streamed before the scan ends.
        self.report(source.watermark().await?, Found::End).await;
        Ok(())
    }

    async fn report(&self, watermark: u64, found: Found) {
        let finding = Finding {
            id: self.id,
            watermark,
            found,
        };
        let _is_abandoned = self.common.findings.send(finding).await;
    }

    async fn rest(&self, worked: Duration) {
        if self.is_slow {
            sleep(worked * REST_FACTOR).await;
        }
    }

    /// Waits for the transactions that have written to the table so far, without taking a lock.
    ///
    /// The stream omits what they wrote before the table was published. It may also have delivered
    /// one of them already although queries cannot see it yet, for example because it is waiting
    /// for a synchronous standby.
    async fn wait_for_writers(&self) -> Result<(), Halt> {
        // A transaction is identified by the lock on its ID, which also survives PREPARE.
        let ask = "WITH locks AS (SELECT * FROM pg_locks WHERE granted) \
            SELECT transactionid::text, pid FROM locks \
            WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND CASE WHEN $2 IS NULL \
                THEN virtualtransaction IN (SELECT virtualtransaction FROM locks \
                    WHERE relation = ANY ($1) AND mode = 'RowExclusiveLock' AND database = \
                        (SELECT oid FROM pg_database WHERE datname = current_database())) \
                ELSE transactionid::text = ANY ($2) END";

        let parts = &self.table.definition.parts;
        let oids: Vec<u32> = parts.iter().map(|part| part.oid).collect();
        let mut writers: Option<Vec<String>> = None;
        for attempt in 0.. {
            let client = &self.common.source.client;
            let rows = client.rows(ask, &[&oids, &writers]).await?;
            let Some(first) = rows.first() else {
                break;
            };

            if attempt == REPORTED_ATTEMPTS {
                let what = first.get::<_, Option<i32>>(1).map_or_else(
                    || "a prepared transaction".into(),
                    |pid| format!("the open transaction of process {pid}"),
                );
                self.report(0, Found::Waiting(what)).await;
            }

            writers = Some(rows.iter().map(|row| row.get(0)).collect());
            sleep(RETRY).await;
        }
        Ok(())
    }

    async fn list(&self, height: u64) -> Result<(), Halt> {
        let Scanners { ledger, owner, .. } = &*self.common;
        let prefix = Place::Row(&self.shape.name, "").key(owner);
        let mut listing = ledger.list(prefix, State::Since(height));

        let mut is_over = false;
        while !is_over {
            let start = Instant::now();
            let mut rows = Vec::new();
            while rows.len() < CHUNK_ROWS_MAX {
                let Some((key, stored)) = listing.next().await? else {
                    is_over = true;
                    break;
                };
                let json = ledger.whole(owner, stored).await?;
                let row = Row::read(&self.shape.schema, &json);
                rows.push((key, row.as_ref().map(digest)));
            }

            let worked = start.elapsed();
            self.report(0, Found::Listed(rows)).await;
            self.rest(worked).await;
        }
        Ok(())
    }

    /// Returns the audience's or the publication's row filter as SQL.
    async fn filter(&self) -> Result<String, Found> {
        if let Some(filter) = self.table.condition() {
            let sql = filter.for_table(&self.table.definition);
            return sql.ok_or(Found::Outdated);
        }

        let Some(entry) = self.table.filter else {
            return Ok("true".into());
        };

        let lock = format!("LOCK TABLE ONLY {}", self.table.target());
        let ask = format!(
            "{lock} IN ACCESS SHARE MODE NOWAIT; \
             SELECT pg_get_expr(prqual, prrelid) FROM pg_publication_rel WHERE oid = {entry}::oid"
        );
        let rows = self.query(&ask).await?.unwrap_or_default();
        let filter = rows.first().and_then(|row| row.get(0));
        filter.map(str::to_owned).ok_or(Found::Outdated)
    }

    async fn scan(&self, part: &Part, filter: &str) -> Result<(), Found> {
        let mut cursor = Cursor {
            page: 0,
            item: 0,
            rows_max: CHUNK_ROWS_FIRST,
            timeout: CHUNK_TIMEOUT,
        };

        loop {
            let start = Instant::now();
            let Some(rows) = self.query(&self.chunk(part, filter, &cursor)).await? else {
                if cursor.rows_max == 1 {
                    cursor.timeout *= 2;
                }
                cursor.rows_max = cursor.rows_max.div_ceil(8);
                continue;
            };
            let worked = start.elapsed();
            self.check_definition().await?;

            let mut rows = rows.into_iter();
            let header = |row: SimpleQueryRow| {
                let pages = row.get(0)?.parse::<u64>().ok()?;
                Some((pages, row.get(1)?.parse::<PgLsn>().ok()?.into()))
            };
            let (pages, read_at) = rows.next().and_then(header).ok_or(Found::Outdated)?;
            let rows: Vec<ScannedRow> = rows.map(ScannedRow).collect();
            cursor.advance(&rows, worked);

            if !rows.is_empty() {
                let source = &self.common.source;
                let (next_xid, watermark) =
                    tokio::try_join!(source.next_xid(), source.watermark())?;
                let chunk = Chunk {
                    rows,
                    read_at,
                    next_xid,
                };
                self.report(watermark, Found::Rows(chunk)).await;
            }

            if cursor.page >= pages {
                return Ok(());
            }
            self.rest(worked.min(CHUNK_TIMEOUT)).await;
        }
    }

    /// Returns the statements that select the number of pages and the end of the WAL, and then the
    /// rows after `cursor`. The number is null if the name now refers to another table.
    fn chunk(&self, part: &Part, filter: &str, cursor: &Cursor) -> String {
        // A role can have the right to read a partitioned table without that for its partitions.
        let root = self.table.definition.root();
        let (only, from) = if part.is_readable {
            ("ONLY", part)
        } else {
            ("", root)
        };
        let name = &from.name;
        let oid = part.oid;
        let literal = postgres_protocol::escape::escape_literal(name);
        let columns = self.table.columns.iter().map(|column| quoted(&column.name));
        let columns = columns.collect::<Vec<_>>().join(", ");

        let Cursor { page, item, .. } = cursor;
        let end = page + CHUNK_PAGES;
        let range = if self.common.source.version >= 14 {
            format!("ctid < '({end},0)'")
        } else {
            // PostgreSQL 13 cannot scan a range of pages, so list every possible item. A row takes
            // at least 28 bytes of its page.
            format!(
                "ctid = ANY (ARRAY(SELECT pg_catalog.format('(%s,%s)', page, item)::tid \
                 FROM generate_series({page}, {end} - 1) page, \
                 generate_series(1, current_setting('block_size')::int / 28) item))"
            )
        };

        let mut select = format!(
            "SELECT ctid, xmin, {columns} FROM {only} {name} \
             WHERE tableoid = {oid}::oid AND ctid > '({page},{item})' AND {range} AND ({filter}) \
             ORDER BY 1 LIMIT {}",
            cursor.rows_max,
        );
        if let Some(condition) = self.table.condition() {
            select = condition.running(&select);
        }

        format!(
            "SET LOCAL statement_timeout = {}; \
             LOCK TABLE {only} {name} IN ACCESS SHARE MODE NOWAIT; \
             SELECT CASE {literal}::regclass::oid WHEN {}::oid \
                 THEN pg_relation_size({oid}::oid) / current_setting('block_size')::int END, \
                 pg_current_wal_insert_lsn(); \
             {select}",
            cursor.timeout.as_millis(),
            from.oid,
        )
    }

    /// Runs `statements` in one transaction as soon as the table is not locked, and returns their
    /// rows. Returns `None` if they time out.
    async fn query(&self, statements: &str) -> Result<Option<Vec<SimpleQueryRow>>, Found> {
        let mut attempts = 0;
        let mut errors = 0;
        loop {
            let error = match self.common.source.client.simple_query(statements).await {
                Ok(messages) => return Ok(Some(messages.into_iter().filter_map(row).collect())),
                Err(error) => error,
            };

            self.check_definition().await?;
            if error.code() == Some(&SqlState::QUERY_CANCELED) {
                return Ok(None);
            }

            if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) {
                attempts += 1;
            } else {
                errors += 1;
            }

            if errors == ERRORS_MAX {
                return Err(match Halt::from(error) {
                    Halt::Stop(mut error, _) => {
                        if self.table.condition().is_some() {
                            error.insert_str(0, "when it is read with --where, ");
                        }
                        Found::Blocked(Obstacle::Unreadable { error })
                    }
                    passing @ Halt::Passing(_) => passing.into(),
                });
            }

            if attempts == REPORTED_ATTEMPTS {
                let what = "a lock that another session holds or has requested".into();
                self.report(0, Found::Waiting(what)).await;
            }
            // Each failed attempt adds a line to the server's log, so try less often over time.
            sleep(RETRY * (1 + attempts / REPORTED_ATTEMPTS).min(REPORTED_ATTEMPTS)).await;
        }
    }

    async fn check_definition(&self) -> Result<(), Found> {
        if let Some(filter) = self.table.condition()
            && !filter.is_current(&self.common.source).await?
        {
            return Err(Found::Outdated);
        }

        let definition = &self.table.definition;
        let now = self.common.source.definition(definition.oid).await?;
        // A new collation changes what the condition selects, but not how the table is stored.
        let condition = self.table.condition();
        let is_same = |now| {
            definition.is_stored_like(now)
                && condition.is_none_or(|condition| condition.has_columns_of(now))
        };
        if now.as_ref().is_some_and(is_same) {
            Ok(())
        } else {
            Err(Found::Outdated)
        }
    }
}

fn row(message: SimpleQueryMessage) -> Option<SimpleQueryRow> {
    if let SimpleQueryMessage::Row(row) = message {
        Some(row)
    } else {
        None
    }
}

impl Cursor {
    /// Moves past a chunk that took `worked` to read, and chooses the size of the next one.
    fn advance(&mut self, rows: &[ScannedRow], worked: Duration) {
        // A chunk with fewer rows than its limit has reached the end of its range of pages.
        let last = if rows.len() == self.rows_max {
            rows.last()
        } else {
            None
        };
        let next_range = (self.page + CHUNK_PAGES, 0);
        (self.page, self.item) = last
            .and_then(ScannedRow::page_and_item)
            .unwrap_or(next_range);

        let values = rows.iter().flat_map(ScannedRow::values).flatten();
        let bytes: usize = values.map(str::len).sum();
        let fitting = CHUNK_BYTES * rows.len().max(1) / bytes.max(1);
        let growth = if worked < CHUNK_DURATION { 4 } else { 1 };
        self.rows_max = (self.rows_max * growth)
            .min(fitting)
            .clamp(1, CHUNK_ROWS_MAX);
        self.timeout = CHUNK_TIMEOUT;
    }
}
