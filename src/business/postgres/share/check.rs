//! The `share --check` command, which compares the source tables with the ledger.
//!
//! It writes nothing to the ledger, and can run beside `share`. It cannot read the stream, so a row
//! that differs may simply be on its way. It therefore waits until `share` has passed the end of
//! the scan, and discards the differences in rows that `share` has written in the meantime.
//!
//! A migration is on its way too, until `share` has polled the catalog and has compared the tables
//! whose rows changed outside the stream. The check waits for that before it reads any rows.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use consortium_client::Page;
use consortium_tables::{Place, Position, Row};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::super::Halt;
use super::super::compare::State;
use super::super::connect::{qualified, quoted};
use super::super::halt::plain;
use super::super::lag::LOOK_EVERY;
use super::allowlist::{self, Allowlist};
use super::entry::{Entries, Entry, assign_names, live};
use super::restriction::Restriction;
use super::rows::{Digest, Shape, digest};
use super::scan::{Chunk, Finding, Found, Job, Scanner, Scanners};
use super::selection::{Earlier, Selection};
use super::sizes::limits;
use super::source::SourceSession;
use super::start::entries;
use super::table::Table;
use super::tally::{Tally, Verdict};
use super::{Choice, Plan};
use crate::statements::Statements;

/// The maximum number of differing rows that are listed for each table. The rest are only counted.
const NAMED_MAX: usize = 10;
/// The number of differing rows that are looked up on the ledger at the same time.
const LOOKUPS_AT_ONCE: usize = 16;
/// The interval for checking whether `share` has caught up, and how long it may make no progress.
const AGAIN: Duration = Duration::from_millis(100);
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// How long a migration may take to reach the ledger after the stream has passed it. `share` needs
/// up to three polls. A difference that lasts longer has another cause, and is reported.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for `share` to compare a table. A large one takes too long to be waited for.
const COMPARED_WITHIN: Duration = Duration::from_secs(60);
/// The key of the advisory lock that a check holds, given the slot's name.
const LOCK: &str = "hashtextextended('consortium check ' || $1, 0)";

/// Reported instead of a row's key if a difference concerns the whole table.
const WHOLE_TABLE: &str = "(whole table)";
const NOT_ON_LEDGER: &str = "not on the ledger";
const CANNOT_BE_SHARED: &str = "cannot be shared";
const NOT_IN_SOURCE: &str = "not in the source";

/// The result of checking one table.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Checked {
    /// The name of the table, as MEMBER.TABLE.
    pub table: String,
    /// The number of rows that were read from the source.
    pub rows: u64,
    /// The number of rows that differ.
    pub differences_count: u64,
    /// The first differing keys, each with the way in which its row differs.
    pub differences: BTreeMap<String, &'static str>,
}

/// The rows of one table that differed when they were read.
#[derive(Default)]
struct Suspects {
    by_key: Vec<(String, &'static str)>,
    /// For a table without a key: the `ctid` of each source row that the ledger lacked.
    unlisted: HashMap<Digest, Vec<String>>,
}

/// The definitions of the tables in the source and on the ledger.
struct Definitions {
    entries: Entries,
    selection: Selection,
    /// The ledger's name for each of the selected tables.
    names: Vec<String>,
}

struct Checker<'a> {
    plan: &'a Plan<'a>,
    source: &'a SourceSession,
    scanners: Arc<Scanners>,
    findings: mpsc::Receiver<Finding>,
    scanned_rows: u64,
    awaits_share: bool,
}

/// Returns whether a check is running in this database. `share` then writes its position promptly.
pub(super) async fn is_running(source: &SourceSession) -> Result<bool, Halt> {
    let ask = format!("SELECT WHERE NOT pg_try_advisory_xact_lock({LOCK})");
    source.selects_for_slot(&ask).await
}

/// Compares the chosen tables with the ledger. If `plan` chooses none, compares those that the
/// ledger lists as shared.
pub async fn check(plan: &Plan<'_>) -> Result<Vec<Checked>, Halt> {
    compare_all(plan, true).await
}

/// Compares the tables. Unless `awaits_share` is set, changes on their way count as differences.
pub(super) async fn compare_all(plan: &Plan<'_>, awaits_share: bool) -> Result<Vec<Checked>, Halt> {
    let source = SourceSession::of(plan).await?;
    let mut definitions = Definitions::read(plan, &source).await?;

    let (scanners, findings) = Scanners::new(plan, &source).await?;
    let mut checker = Checker {
        plan,
        source: &source,
        scanners,
        findings,
        scanned_rows: 0,
        awaits_share,
    };

    if awaits_share && !definitions.are_settled() && checker.is_sharing().await? {
        definitions = checker.wait_for_migrations().await?;
    }
    let Definitions {
        entries,
        selection,
        names,
    } = &definitions;

    for problem in allowlist::problems(plan, selection.holds()) {
        plan.report.note(&plain(&problem));
    }

    let rows = selection
        .tables
        .iter()
        .map(|table| table.definition.estimated_rows);
    plan.report.begin("check", rows.sum());

    let mut all = Vec::new();
    let named = |name: &str| Checked {
        table: format!("{}.{name}", plan.owner),
        ..Checked::default()
    };
    for (name, table) in names.iter().zip(&selection.tables) {
        let mut checked = named(name);
        match entries.get(name).filter(|entry| entry.is_live()) {
            None if table.is_held() => continue,
            _ if table.flaw.is_some() => checked.add(WHOLE_TABLE, CANNOT_BE_SHARED),
            None => checked.add(WHOLE_TABLE, NOT_ON_LEDGER),
            Some(entry) if !is_defined_like(entry, table) => {
                checked.add(WHOLE_TABLE, "its columns or its key differ");
            }
            Some(entry) => {
                let shape = Shape::new(name, &entry.schema, &table.columns);
                checker.compare(table, shape.into(), &mut checked).await?;
            }
        }
        all.push(checked);
    }

    for name in definitions.unselected() {
        let mut checked = named(name);
        checked.add(WHOLE_TABLE, "not among the selected tables of the source");
        all.push(checked);
    }
    plan.report.end();

    // A table that `share` is still comparing is expected to differ, so that proves nothing.
    let comparing = Vec::from_iter(definitions.comparing().map(|name| named(name).table));
    let differing = all.iter().filter(|checked| checked.differences_count > 0);
    let differing = Vec::from_iter(differing.map(|checked| checked.table.clone()));
    let is_expected =
        !differing.is_empty() && differing.iter().all(|table| comparing.contains(table));
    if awaits_share && is_expected && checker.is_sharing().await? {
        let tables = plain(&differing.join(", "));
        let what = format!("share is still comparing {tables} with the ledger");
        return Err(Halt::passing(what));
    }

    Ok(all)
}

impl Definitions {
    async fn read(plan: &Plan<'_>, source: &SourceSession) -> Result<Self, Halt> {
        let schemas = Place::Schema("").key(&plan.owner);
        let entries = entries(plan.ledger.list(schemas, State::Since(0)), &source.identity).await?;
        let choice = choose(plan, &entries);
        let bindings = source.bindings().await?;
        let allowlist = Allowlist::at_start(plan, &entries, &source.identity, entries.is_empty());
        let allowlist = RefCell::new(allowlist);
        let earlier = Earlier::Proposed(&bindings);
        let selection = Selection::read(source, &choice, earlier, &allowlist).await?;
        let names = assign_names(&selection.tables, &entries);

        Ok(Self {
            entries,
            selection,
            names,
        })
    }

    /// Returns the selected tables that can be shared, each with its name and its live entry.
    fn shareable(&self) -> impl Iterator<Item = (&str, &Table, Option<&Entry>)> {
        let tables = self.names.iter().zip(&self.selection.tables);
        let tables = tables.filter(|(_, table)| table.flaw.is_none());
        tables.map(|(name, table)| {
            let entry = self.entries.get(name).filter(|entry| entry.is_live());
            (name.as_str(), table, entry)
        })
    }

    /// Returns the names of the live tables on the ledger that are not selected in the source.
    fn unselected(&self) -> impl Iterator<Item = &str> {
        live(&self.entries)
            .filter(|(name, _)| !self.names.contains(name))
            .map(|(name, _)| name.as_str())
    }

    /// Returns the names of the tables that `share` has yet to compare with the ledger.
    fn comparing(&self) -> impl Iterator<Item = &str> {
        self.shareable()
            .filter(|(.., entry)| entry.is_some_and(|entry| entry.schema.copied.is_none()))
            .map(|(name, ..)| name)
    }

    /// Returns whether the ledger has every migration, with the rows that it has changed.
    fn are_settled(&self) -> bool {
        let are_published = self.shareable().all(|(_, table, entry)| {
            entry.is_some_and(|entry| is_defined_like(entry, table) && !entry.is_older_than(table))
        });
        are_published && self.unselected().next().is_none() && self.comparing().next().is_none()
    }
}

fn choose(plan: &Plan<'_>, entries: &Entries) -> Choice {
    let is_empty = matches!(&plan.choice, Choice::Own { tables, schemas, has_all_tables: false, .. }
        if tables.is_empty() && schemas.is_empty());
    if !is_empty {
        return plan.choice.clone();
    }

    let name = |(name, entry): (&String, &Entry)| {
        if entry.lacks_origin() {
            quoted(name)
        } else {
            qualified(&entry.origin.schema, &entry.origin.name)
        }
    };
    let own = || Choice::Own {
        tables: live(entries).map(name).collect(),
        schemas: Vec::new(),
        has_all_tables: false,
        restriction: plan.is_for_audience().then(|| Restriction {
            is_stored: true,
            ..Restriction::default()
        }),
    };

    let publication = live(entries).find_map(|(_, entry)| entry.origin.publication.clone());
    publication.map_or_else(own, Choice::Publication)
}

fn is_defined_like(entry: &Entry, table: &Table) -> bool {
    let shared = entry
        .schema
        .columns
        .iter()
        .map(|column| (&column.name, &column.kind));
    let key = entry.schema.key_places().into_iter();
    let key = key.map(|place| table.columns[place].number);
    shared.eq(table
        .columns
        .iter()
        .map(|column| (&column.name, &column.kind)))
        && key.eq(table.key_numbers().iter().copied())
}

impl Checker<'_> {
    async fn compare(
        &mut self,
        table: &Table,
        shape: Arc<Shape>,
        checked: &mut Checked,
    ) -> Result<(), Halt> {
        let (before, position) = self.position().await?;
        let scanner = Arc::new(Scanner {
            id: 0,
            common: self.scanners.clone(),
            table: table.clone(),
            shape: shape.clone(),
            is_slow: false,
        });
        let mut jobs = JoinSet::new();
        jobs.spawn(scanner.clone().run(Job::Check(before.height.0)));

        // Rows of a table without a key are numbered, so those from this number on are new.
        let is_new = |key: &str| {
            key.parse()
                .is_ok_and(|serial: u64| serial >= position.totals.rows)
        };
        let mut tally = Tally::new(0, false);
        let mut suspects = Suspects::default();
        let end = loop {
            let finding = self.findings.recv().await;
            let finding = finding.expect("the scanners must outlive the check");
            match finding.found {
                Found::Listed(rows) => {
                    for (key, digest) in rows {
                        if !shape.is_keyless() {
                            tally.listed(key, digest);
                        } else if !is_new(&key) {
                            tally.listed_without_key(key, digest);
                        }
                    }
                }
                Found::Rows(Chunk { rows, .. }) => {
                    for scanned in &rows {
                        let mut row = shape.row(scanned.values());
                        let ctid = scanned.ctid();
                        match limits(self.plan).admit(&shape, &mut row) {
                            Ok(key) => suspects.judge(&mut tally, key, digest(&row), ctid),
                            Err(_) => checked.add(&format!("ctid {ctid}"), CANNOT_BE_SHARED),
                        }
                    }
                    checked.rows += rows.len() as u64;
                    self.scanned_rows += rows.len() as u64;
                    self.plan.report.advance(self.scanned_rows);
                }
                Found::Ready | Found::End | Found::Turn => break finding.watermark,
                Found::Waiting(what) => {
                    let note = format!("the check of {} is waiting for {what}", shape.name);
                    self.plan.report.note(&plain(&note));
                }
                Found::Outdated => {
                    let what = format!("{} was altered during the check", shape.name);
                    return Err(Halt::passing(plain(&what)));
                }
                Found::Blocked(obstacle) => {
                    let note = format!("cannot check {}: {}", shape.name, obstacle.advice());
                    self.plan.report.note(&plain(&note));
                    checked.add(WHOLE_TABLE, CANNOT_BE_SHARED);
                    return Ok(());
                }
                Found::Failed(halt) => return Err(halt),
            }
        };

        let leftovers = tally.leftovers().into_iter();
        suspects
            .by_key
            .extend(leftovers.map(|key| (key, NOT_IN_SOURCE)));
        if suspects.by_key.is_empty() && suspects.unlisted.is_empty() {
            return Ok(());
        }

        let height = if self.awaits_share {
            self.wait_for_share(end).await?
        } else {
            before.height.0
        };
        if height > before.height.0 {
            self.discard_written(&mut suspects, &shape, &before, height)
                .await?;
            self.discard_inserted(&mut suspects, &shape, height, is_new)
                .await?;
        }

        for (key, how) in &suspects.by_key {
            checked.add(key, how);
        }
        for ctid in suspects.unlisted.values().flatten() {
            checked.add(&format!("ctid {ctid}"), NOT_ON_LEDGER);
        }
        Ok(())
    }

    /// Returns the current state of the ledger, and the member's position in it.
    async fn position(&self) -> Result<(Page, Position), Halt> {
        let key = Place::Position.key(&self.plan.owner);
        let (page, version) = self.plan.ledger.version(key, State::Since(0)).await?;
        let position = version.and_then(|version| serde_json::from_slice(&version.value?).ok());
        Ok((page, position.unwrap_or_default()))
    }

    /// Returns whether `share` is running, and tells it that a check is waiting for its position.
    async fn is_sharing(&self) -> Result<bool, Halt> {
        let ask = format!(
            "SELECT pg_try_advisory_lock_shared({LOCK}), \
             NOT pg_try_advisory_xact_lock_shared(hashtextextended('consortium share ' || $1, 0))"
        );
        let row = self.source.client.row(&ask, &[&self.source.slot]).await?;
        Ok(row.get(1))
    }

    /// Gives `share` time to publish the migrations so far, and returns the definitions after that.
    async fn wait_for_migrations(&self) -> Result<Definitions, Halt> {
        let note = "the check is waiting for share to publish recent changes to the tables";
        self.plan.report.note(note);
        self.wait_for_share(self.source.watermark().await?).await?;

        let streamed_at = Instant::now();
        loop {
            let definitions = Definitions::read(self.plan, self.source).await?;
            let limit = if definitions.comparing().next().is_some() {
                COMPARED_WITHIN
            } else {
                PUBLISHED_WITHIN
            };

            let is_over = definitions.are_settled() || streamed_at.elapsed() > limit;
            if is_over || !self.is_sharing().await? {
                return Ok(definitions);
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the ledger has every transaction below `lsn`, unless `share` is not running.
    /// Returns the height of the ledger.
    async fn wait_for_share(&self, lsn: u64) -> Result<u64, Halt> {
        let mut last_step = 0;
        let mut progressed_at = Instant::now();
        loop {
            let is_sharing = self.is_sharing().await?;
            let (page, position) = self.position().await?;

            if !is_sharing {
                let note = "share is not running, so recent changes count as differences";
                self.plan.report.note(note);
            }
            if !is_sharing || position.lsn >= lsn {
                return Ok(page.height.0);
            }

            if position.step != last_step {
                last_step = position.step;
                progressed_at = Instant::now();
            } else if progressed_at.elapsed() > STALLED_AFTER {
                return Err(Halt::passing("share is running, but is not catching up"));
            }
            sleep(AGAIN).await;
        }
    }

    /// Discards the suspects whose key was written after the state `before`.
    async fn discard_written(
        &self,
        suspects: &mut Suspects,
        shape: &Shape,
        before: &Page,
        height: u64,
    ) -> Result<(), Halt> {
        let look_up = async |suspect: (String, &'static str)| {
            let key = Place::Row(&shape.name, &suspect.0).key(&self.plan.owner);
            let (_, version) = self.plan.ledger.version(key, State::Since(height)).await?;
            // The versions that a successor ledger inherited can have any height.
            let is_written = version.is_some_and(|version| {
                version.height > before.height.0 && version.time_us >= before.time_us
            });
            Ok::<_, Halt>((!is_written).then_some(suspect))
        };

        let lookups = stream::iter(std::mem::take(&mut suspects.by_key)).map(look_up);
        let remaining: Vec<_> = lookups.buffered(LOOKUPS_AT_ONCE).try_collect().await?;
        suspects.by_key = remaining.into_iter().flatten().collect();
        Ok(())
    }

    /// Discards the rows of a table without a key that have reached the ledger during the check.
    async fn discard_inserted(
        &self,
        suspects: &mut Suspects,
        shape: &Shape,
        height: u64,
        is_new: impl Fn(&str) -> bool,
    ) -> Result<(), Halt> {
        if suspects.unlisted.is_empty() {
            return Ok(());
        }

        let Plan { ledger, owner, .. } = self.plan;
        let mut listing = ledger.list(Place::Row(&shape.name, "").key(owner), State::Since(height));
        while let Some((key, stored)) = listing.next().await? {
            if is_new(&key)
                && let Some(row) = Row::read(&shape.schema, &ledger.whole(owner, stored).await?)
            {
                suspects.unlisted.get_mut(&digest(&row)).and_then(Vec::pop);
            }
        }
        Ok(())
    }
}

impl Suspects {
    fn judge(&mut self, tally: &mut Tally, key: Option<String>, digest: Digest, ctid: &str) {
        let Some(key) = key else {
            if tally.scanned_without_key(digest, 0, 0) == Verdict::Missing {
                self.unlisted.entry(digest).or_default().push(ctid.into());
            }
            return;
        };

        match tally.scanned(&key, || digest, u64::MAX) {
            Verdict::Correct => {}
            Verdict::Missing => self.by_key.push((key, NOT_ON_LEDGER)),
            Verdict::Changed | Verdict::Incomplete(_) => self.by_key.push((key, "changed")),
        }
    }
}

impl Checked {
    fn add(&mut self, key: &str, how: &'static str) {
        self.differences_count += 1;
        if self.differences.len() < NAMED_MAX {
            self.differences.insert(key.into(), how);
        }
    }
}
