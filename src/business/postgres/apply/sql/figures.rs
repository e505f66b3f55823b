//! Keeps the views `ledger.SPACE_totals` and `ledger.SPACE_months`, with each record's figures.
//!
//! The copies may lack closed records, so SQL does not add anything up. Each commit reads the
//! figures that its events can have changed, as any other client would. If that fails, the views of
//! the space refuse queries until a later commit has read them all.
//!
//! Invariants:
//! - A view that answers has every write that the copies have. Enforced by `refresh`.
//! - A column of a view is never dropped, because the application may read it. Enforced by
//!   `define_view`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_client::entries::{self, Content, Periods};
use consortium_client::unstable::{Reload, view_of};
use consortium_rulebook::{Figure, Rulebook, Space};
use consortium_tables::NAME_BYTES_MAX;
use postgres_protocol::escape::escape_literal;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::row::as_text;
use super::schedule::{DELAY_FACTOR, FAULT_DELAY};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::state::has_table;
use crate::connect::{qualified, quoted};
use crate::halt::plain;
use crate::statements::Statements;

/// For more changed records than this, one listing of their space needs fewer requests.
const SINGLE_READS_MAX: usize = 16;
/// The newest months of a record that get a row. A partner could date records over two centuries.
const MONTHS_MAX: usize = 132;
/// How long a total stays unknown without being read again. No event says that the members have
/// finished counting it, or that they serve its closed records again.
const UNKNOWN_TIME: Duration = Duration::from_secs(30);

/// Replaces the rows of the keys `$2`, or all rows if that is null, with those in the JSON `$3`.
const STORE: &str = "
    WITH wanted AS (
        SELECT * FROM jsonb_to_recordset($3::jsonb) AS r(key text, month date, figures jsonb)
    ), removed AS (
        DELETE FROM consortium.figures f WHERE space = $1 AND ($2 IS NULL OR key = ANY ($2))
            AND NOT EXISTS (SELECT FROM wanted w WHERE (w.key, w.month) = (f.key, f.month))
    )
    INSERT INTO consortium.figures AS f SELECT $1, key, month, figures FROM wanted
    ON CONFLICT (space, key, month) DO UPDATE SET figures = excluded.figures
        WHERE f.figures <> excluded.figures";

/// What remains to be done for one space.
struct Work {
    /// The keys whose figures may have changed, or `None` if those of any record may have.
    keys: Option<BTreeSet<Bytes>>,
    /// The keys that have a total which could not be read, and when to try them again.
    unknown: BTreeSet<Bytes>,
    unknown_until: Instant,
    has_views: bool,
    /// When to try again, if the last attempt has failed.
    retry_at: Option<Instant>,
}

impl Work {
    fn all() -> Self {
        Self {
            keys: None,
            unknown: BTreeSet::new(),
            unknown_until: Instant::now(),
            has_views: false,
            retry_at: None,
        }
    }

    fn due_at(&self) -> Option<Instant> {
        let has_changes = self.keys.as_ref().is_none_or(|keys| !keys.is_empty());
        if has_changes {
            return Some(self.retry_at.unwrap_or_else(Instant::now));
        }
        (!self.unknown.is_empty()).then_some(self.unknown_until)
    }
}

/// The rows of some records, as [`STORE`] takes them.
#[derive(Default)]
struct Rows {
    rows: Vec<serde_json::Value>,
    unknown: BTreeSet<Bytes>,
    /// The first transaction that they may lack.
    sequence: u64,
}

/// The figures of all spaces of the rulebook.
pub(super) struct FigureViews<'a> {
    plan: &'a Plan<'a>,
    /// The work by the names of the spaces. It is `None` until the newest rulebook has been seen.
    spaces: Option<BTreeMap<String, Work>>,
}

impl<'a> FigureViews<'a> {
    pub(super) fn new(plan: &'a Plan<'a>) -> Self {
        Self { plan, spaces: None }
    }

    /// Notes that the rulebook or any record may have changed.
    pub(super) fn mark_stale(&mut self) {
        self.spaces = None;
    }

    /// Notes that `key` has got the `value`, or has been deleted.
    pub(super) fn on_write(
        &mut self,
        rulebook: Option<&Rulebook>,
        key: &[u8],
        value: Option<&[u8]>,
    ) {
        let (Some(rulebook), Some(spaces)) = (rulebook, &mut self.spaces) else {
            return;
        };
        for space in rulebook.spaces() {
            if let Some(work) = spaces.get_mut(&space.name)
                && let Some(keys) = &mut work.keys
            {
                match rulebook.figures_changed_by(space, key, value) {
                    Some(changed) => keys.extend(changed),
                    None => work.keys = None,
                }
            }
        }
    }

    /// Notes that records may have changed without an event for each.
    pub(super) fn on_reload(&mut self, rulebook: Option<&Rulebook>, reload: &Reload) {
        let (Some(rulebook), Some(spaces)) = (rulebook, &mut self.spaces) else {
            return;
        };
        for space in rulebook.spaces() {
            let sources = space.totals.iter().map(|declared| &declared.total.source);
            let mut prefixes = sources.chain([&space.prefix]);
            if let Some(work) = spaces.get_mut(&space.name)
                && prefixes.any(|prefix| reload.within(prefix, true).is_some())
            {
                work.keys = None;
            }
        }
    }

    /// Returns the time until [`FigureViews::run`] has work to do.
    pub(super) fn until_due(&self) -> Option<Duration> {
        let Some(spaces) = &self.spaces else {
            return Some(Duration::ZERO);
        };
        let due_at = spaces.values().filter_map(Work::due_at).min()?;
        Some(due_at.saturating_duration_since(Instant::now()))
    }

    /// Brings the figures up to the events before `next`, and adds the views that it changes to
    /// `changed`.
    pub(super) async fn run(
        &mut self,
        client: &Client,
        rulebook: Option<&Rulebook>,
        next: u64,
        changed: &mut BTreeSet<String>,
    ) -> Result<(), Halt> {
        if self.spaces.is_none() {
            self.spaces = Some(begin(client, rulebook).await?);
        }
        let (Some(rulebook), Some(spaces)) = (rulebook, &mut self.spaces) else {
            return Ok(());
        };

        for space in rulebook.spaces() {
            let start = Instant::now();
            let Some(work) = spaces.get_mut(&space.name) else {
                continue;
            };
            if work.due_at().is_none_or(|due_at| due_at > Instant::now()) {
                continue;
            }

            let outcome = refresh(self.plan, client, rulebook, space, work, next).await?;
            let mark = if let Err(why) = outcome {
                if work.retry_at.is_none() {
                    let warning = format!("ledger.{}_totals is behind, because {why}", space.name);
                    self.plan.report.warning(&plain(&warning));
                }
                work.keys = None;
                work.retry_at =
                    Some(Instant::now() + FAULT_DELAY.max(start.elapsed() * DELAY_FACTOR));
                "DELETE FROM consortium.current_figures WHERE space = $1"
            } else {
                work.retry_at = None;
                changed.insert(format!("{}_totals", space.name));
                "INSERT INTO consortium.current_figures VALUES ($1) ON CONFLICT DO NOTHING"
            };
            client.run(mark, &[&space.name]).await?;
        }
        Ok(())
    }
}

/// Marks all figures as behind, and returns the work for the spaces of `rulebook` that have some.
async fn begin(
    client: &Client,
    rulebook: Option<&Rulebook>,
) -> Result<BTreeMap<String, Work>, Halt> {
    let mut spaces = BTreeMap::new();
    for space in rulebook.map_or(&[][..], Rulebook::spaces) {
        if !space.figures.is_empty() {
            spaces.insert(space.name.clone(), Work::all());
        }
    }

    if !spaces.is_empty() {
        client.batch_execute(include_str!("figures.sql")).await?;
    }
    if has_table(client, "current_figures").await? {
        let forget = "DELETE FROM consortium.current_figures";
        client.batch_execute(forget).await?;
    }
    Ok(spaces)
}

/// Reads and stores the figures that `work` asks for. The inner error says why that has failed.
async fn refresh(
    plan: &Plan<'_>,
    client: &Client,
    rulebook: &Rulebook,
    space: &Space,
    work: &mut Work,
    next: u64,
) -> Result<Result<(), String>, Halt> {
    let mut keys = work.keys.replace(BTreeSet::new());
    if work.unknown_until <= Instant::now() {
        work.unknown_until = Instant::now() + UNKNOWN_TIME;
        if let Some(keys) = &mut keys {
            keys.append(&mut work.unknown);
        }
    }
    let keys = keys.filter(|keys| keys.len() <= SINGLE_READS_MAX);

    plan.ledger.entries.include_executed(next);
    let mut read = match Box::pin(read(plan, rulebook, space, keys.as_ref())).await {
        Ok(read) if read.sequence >= next => read,
        Ok(_) => return Ok(Err("the members cannot prove the newest writes yet".into())),
        Err(error) => return Ok(Err(error.to_string())),
    };
    work.unknown
        .retain(|key| keys.as_ref().is_some_and(|keys| !keys.contains(key)));
    work.unknown.append(&mut read.unknown);

    // The application can have taken the name of a view, or locked it.
    client.batch_execute("SAVEPOINT figures").await?;
    if let Err(error) = store(client, space, work.has_views, keys, read).await {
        client
            .batch_execute("ROLLBACK TO figures; RELEASE figures")
            .await?;
        let why = error.as_db_error().map(|error| error.message().to_owned());
        return Ok(Err(why.unwrap_or_else(|| error.to_string())));
    }
    client.batch_execute("RELEASE figures").await?;
    work.has_views = true;
    Ok(Ok(()))
}

/// Reads the figures of `keys`, or else of all records of `space`.
async fn read(
    plan: &Plan<'_>,
    rulebook: &Rulebook,
    space: &Space,
    keys: Option<&BTreeSet<Bytes>>,
) -> Result<Rows, entries::Error> {
    let entries = &plan.ledger.entries;
    let mut records = Vec::new();
    if let Some(keys) = keys {
        for key in keys {
            records.push(entries.read(key).await?);
        }
    } else {
        let mut listing = entries.list(&space.prefix).await?;
        while let Some(entry) = listing.next().await? {
            records.push(entry);
        }
    }
    records.retain(|entry| !matches!(entry.content, Content::Absent | Content::Closed));

    let keys = Vec::from_iter(records.iter().map(|entry| entry.key.clone()));
    let tallies = entries
        .tallies(rulebook, space, &keys, Periods::All)
        .await?;

    let mut rows = Rows {
        sequence: tallies.sequence,
        ..Rows::default()
    };
    for (entry, tally) in records.iter().zip(&tallies.of_keys) {
        // A reference is text, so nothing refers to any other key.
        let Some(key) = as_text(&entry.key) else {
            continue;
        };
        if !tally.is_whole() {
            rows.unknown.insert(entry.key.clone());
        }

        let record = view_of(entry);
        let months = tally.months().into_iter().rev().take(MONTHS_MAX);
        for month in months.map(Some).chain([None]) {
            let figures = space.figures_of(&record, tally, month);
            rows.rows.push(serde_json::json!({
                "key": key,
                "month": month.map_or_else(|| "infinity".into(), |month| format!("{month}-01")),
                "figures": BTreeMap::from_iter(figures),
            }));
        }
    }
    Ok(rows)
}

async fn store(
    client: &Client,
    space: &Space,
    has_views: bool,
    keys: Option<BTreeSet<Bytes>>,
    rows: Rows,
) -> Result<(), tokio_postgres::Error> {
    if !has_views {
        define_view(client, space, false).await?;
        if space.figures.iter().any(|figure| figure.has_months) {
            define_view(client, space, true).await?;
        }
    }

    let names = keys
        .as_ref()
        .map(|keys| Vec::from_iter(keys.iter().filter_map(|key| as_text(key))));
    let json = serde_json::Value::from(rows.rows).to_string();
    client.run(STORE, &[&space.name, &names, &json]).await?;
    Ok(())
}

/// Creates the view of the whole figures or of the months, or adds the missing columns to it.
async fn define_view(
    client: &Client,
    space: &Space,
    is_monthly: bool,
) -> Result<(), tokio_postgres::Error> {
    let (suffix, leading, comparison) = if is_monthly {
        ("months", "key, month, figures", "<>")
    } else {
        ("totals", "key, figures", "=")
    };
    let name = format!("{}_{suffix}", space.name);
    let view = qualified("ledger", &name);

    let ask = "SELECT ARRAY(SELECT attname::text FROM pg_attribute
        WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum)";
    let mut columns: Vec<String> = client.value(ask, &[&view]).await?;
    let is_leading = |name: &String| leading.split(", ").any(|own| own == name);
    let is_new = !columns.iter().any(is_leading);
    columns.retain(|name| !is_leading(name));

    let present_count = columns.len();
    let figures = space.figures.iter();
    let figures = figures.filter(|figure| figure.has_months || !is_monthly);
    for column in figures.flat_map(Figure::columns) {
        let name = column.name;
        if name.len() <= NAME_BYTES_MAX && !is_leading(&name) && !columns.contains(&name) {
            columns.push(name);
        }
    }
    if !is_new && columns.len() == present_count {
        return Ok(());
    }

    // A figure that is not known must not pass for a null, which a sum would skip.
    let mut outputs = vec![leading.to_owned()];
    for column in &columns {
        let field = escape_literal(column);
        outputs.push(format!(
            "consortium.require_value_last((figures ->> {field})::numeric, {}, {field},
                CASE WHEN figures -> {field} = 'null'
                    THEN 'The total is private, or is still being counted.' END,
                '') AS {}",
            escape_literal(&name),
            quoted(column)
        ));
    }

    let literal = escape_literal(&space.name);
    let define = format!(
        "CREATE OR REPLACE VIEW {view} AS SELECT {} FROM consortium.figures
        WHERE space = {literal} AND month {comparison} 'infinity'
            AND (SELECT consortium.require_figures({literal}))",
        outputs.join(", ")
    );
    client.batch_execute(&define).await
}
