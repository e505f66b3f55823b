//! Merges the row changes of many transactions, and writes them with three statements per table.
//!
//! Invariants:
//! - A row exists in the copy exactly if it existed on the ledger. If an update or deletion finds
//!   no row, or an insertion finds one, `apply` stops and reports that the copy has diverged.
//! - Data from other members reaches the server only as parameters, quoted names and permitted
//!   types.

use std::collections::BTreeMap;

use consortium_tables::{Change, Column, Row, Schema, Stamp, split_key};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::compare::key_text;
use super::super::connect::{qualified, quoted};
use super::state::Source;
use super::{FILL_AGAIN, stop_at};

/// Expands the statement's parameter into rows `r` with their 1-based indexes `n`.
const ROWS: &str = "unnest($1::jsonb[]) WITH ORDINALITY u(r, n)";
/// An SQL prefix that converts a number of microseconds since the Unix epoch into a timestamp. The
/// number is appended to it.
pub(super) const TIME: &str = "timestamptz 'epoch' + interval '1 microsecond' *";

/// For each key, whether the row existed before the batch, and its latest value.
type Rows = BTreeMap<String, (bool, Option<String>)>;

/// The changes that have not been written yet.
pub(super) struct Batch {
    /// The changed rows, by owner and table.
    tables: BTreeMap<(String, String), Rows>,
    /// All versions by owner, if history is enabled.
    history: Option<BTreeMap<String, Vec<(Change, Stamp)>>>,
    bytes: usize,
}

/// The local copy of one shared table.
struct Copy<'a> {
    client: &'a Client,
    owner: &'a str,
    table: &'a str,
    schema: &'a Schema,
}

impl Batch {
    pub(super) fn new(has_history: bool) -> Self {
        Self {
            tables: BTreeMap::new(),
            history: has_history.then(BTreeMap::new),
            bytes: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds row changes to the batch. If a change does not record its own block, time and signer,
    /// they are taken from `at`.
    pub(super) fn add(&mut self, owner: &str, changes: Vec<Change>, at: &Stamp) {
        if let Some(history) = &mut self.history {
            let stamped = |it: &Change| (it.clone(), it.stamp.as_ref().unwrap_or(at).clone());
            let versions = history.entry(owner.into()).or_default();
            versions.extend(changes.iter().map(stamped));
        }
        let mut changes = changes.into_iter().peekable();
        while let Some(table) = changes.peek().map(|first| first.table.clone()) {
            let rows = self
                .tables
                .entry((owner.into(), table.clone()))
                .or_default();
            while let Some(change) = changes.next_if(|change| change.table == table) {
                self.bytes += change.bytes();
                rows.entry(change.key).or_insert((change.existed, None)).1 = change.row;
            }
        }
    }

    pub(super) async fn write(
        self,
        client: &Client,
        sources: &BTreeMap<String, Source>,
    ) -> Result<(), Halt> {
        for ((owner, table), rows) in &self.tables {
            let schema = sources.get(owner).and_then(|it| it.schemas.get(table));
            let lacking =
                format!("{owner} shared rows of {table} without its schema (column definitions)");
            let copy = Copy {
                schema: schema.ok_or_else(|| stop_at(owner, lacking, FILL_AGAIN))?,
                client,
                owner,
                table,
            };
            copy.write(rows).await?;
        }
        for (owner, versions) in self.history.iter().flatten() {
            let written = remember(client, owner, versions).await;
            written.map_err(|error| at_fault(owner, "its history", error))?;
        }
        Ok(())
    }
}

impl Copy<'_> {
    async fn write(&self, rows: &Rows) -> Result<(), Halt> {
        let (mut deleted, mut updated, mut inserted) = (Vec::new(), Vec::new(), Vec::new());
        let places = self.schema.key_places();
        let key_of = |row: &String| Row::read(self.schema, row.as_bytes())?.key(&places);
        for (key, change) in rows {
            if change
                .1
                .as_ref()
                .is_some_and(|row| key_of(row).as_ref() != Some(key))
            {
                let (owner, table) = (self.owner, self.table);
                let what = format!(
                    "the value that {owner} shared as the row {key} of {table} is invalid or has a \
                     different key"
                );
                return Err(stop_at(owner, what, FILL_AGAIN));
            }
            match change {
                (true, None) => deleted.push((key, self.key_json(key))),
                (true, Some(row)) => updated.push((key, &row[..])),
                (false, Some(row)) => inserted.push(row),
                (false, None) => {}
            }
        }
        let deleted: Vec<_> = deleted.iter().map(|(key, row)| (*key, &row[..])).collect();
        let (name, all) = (
            qualified(self.owner, self.table),
            self.schema.columns.iter(),
        );
        let names: Vec<String> = all.clone().map(|column| quoted(&column.name)).collect();
        let values: Vec<String> = all.clone().map(value).collect();
        let (names, values) = (names.join(", "), values.join(", "));
        let key = all.filter(|column| self.schema.key.contains(&column.name));
        let same = key.map(|column| format!("t.{} = {}", quoted(&column.name), value(column)));
        let same = same.collect::<Vec<_>>().join(" AND ");
        // Delete rows before inserting any. Keys such as 1.0 and 1.00 differ on the ledger but are
        // equal in the database, so a new row could otherwise collide with a row that is about to
        // be deleted.
        let delete = format!("DELETE FROM {name} t USING {ROWS} WHERE {same}");
        self.meet(&delete, &deleted).await?;
        let update = format!("UPDATE {name} t SET ({names}) = ROW({values}) FROM {ROWS}");
        self.meet(&format!("{update} WHERE {same}"), &updated)
            .await?;
        if !inserted.is_empty() {
            let insert = format!("INSERT INTO {name} ({names}) SELECT {values} FROM {ROWS}");
            let rows = [(&inserted as _, Type::TEXT_ARRAY)];
            let written = self.client.execute_typed(&insert, &rows).await;
            written.map_err(|error| at_fault(self.owner, self.table, error))?;
        }
        Ok(())
    }

    /// Runs a statement that must match every one of `rows`, which are pairs of key and JSON.
    async fn meet(&self, statement: &str, rows: &[(&String, &str)]) -> Result<(), Halt> {
        if rows.is_empty() {
            return Ok(());
        }
        let values: Vec<&str> = rows.iter().map(|(_, row)| *row).collect();
        let first_missed = format!(
            "WITH met AS ({statement} RETURNING u.n) SELECT min(n) FROM ( \
             SELECT generate_series(1, cardinality($1)) EXCEPT SELECT n FROM met) missed(n)"
        );
        let values = [(&values as _, Type::TEXT_ARRAY)];
        let told = self.client.query_typed_one(&first_missed, &values).await;
        let told = told.map_err(|error| at_fault(self.owner, self.table, error))?;
        let missed = told.get::<_, Option<i64>>(0);
        let Some((key, _)) = missed.and_then(|place| rows.get(place as usize - 1)) else {
            return Ok(());
        };
        let (owner, table) = (self.owner, self.table);
        let what = format!("the copy of {owner}.{table} has diverged: it lacks the row {key}");
        Err(stop_at(owner, what, FILL_AGAIN))
    }

    /// Returns a JSON row that contains only the key columns.
    fn key_json(&self, key: &str) -> String {
        let values: BTreeMap<_, _> = self.schema.key.iter().zip(split_key(key)).collect();
        serde_json::to_string(&values).expect("key columns must serialise to JSON")
    }
}

/// Returns an SQL expression for the value of `column` in the row `r`.
fn value(column: &Column) -> String {
    format!(
        "(u.r ->> {})::{}",
        escape_literal(&column.name),
        column.kind
    )
}

/// Converts a server error that occurred while writing the `table` of `owner`.
pub(super) fn at_fault(owner: &str, table: &str, error: tokio_postgres::Error) -> Halt {
    let code = error.code().cloned();
    let how = if code == Some(SqlState::UNIQUE_VIOLATION) {
        "has diverged"
    } else {
        "cannot be written"
    };
    match Halt::from(error) {
        // Treat the database running out of memory as fatal, because a retry would write the same
        // rows and fail again.
        Halt::Passing(why) if code != Some(SqlState::OUT_OF_MEMORY) => Halt::Passing(why),
        Halt::Passing(why) | Halt::Stop(why, _) => {
            let what = format!("the copy of {owner}.{table} {how}: {why}");
            stop_at(owner, what, FILL_AGAIN)
        }
    }
}

/// Inserts `versions` into the history. Duplicates are ignored, because reloading the copies can
/// repeat a version.
async fn remember(
    client: &Client,
    owner: &str,
    versions: &[(Change, Stamp)],
) -> Result<u64, tokio_postgres::Error> {
    let text = |of: fn(&(Change, Stamp)) -> Option<&String>| -> Vec<_> {
        versions.iter().map(of).collect()
    };
    let number = |of: fn(&(Change, Stamp)) -> u64| -> Vec<_> {
        versions.iter().map(|it| of(it).cast_signed()).collect()
    };
    let insert = format!(
        "INSERT INTO consortium.history
        SELECT $1, name, key, version, height, {TIME} us, signer, value::jsonb
        FROM unnest($2, $3, $4, $5, $6, $7, $8) u(name, key, version, height, us, signer, value)
        ON CONFLICT DO NOTHING"
    );
    let values = [
        (&owner as _, Type::TEXT),
        (&text(|(it, _)| Some(&it.table)) as _, Type::TEXT_ARRAY),
        (&text(|(it, _)| Some(&it.key)) as _, Type::TEXT_ARRAY),
        (&number(|(it, _)| it.version) as _, Type::INT8_ARRAY),
        (&number(|(_, at)| at.height) as _, Type::INT8_ARRAY),
        (&number(|(_, at)| at.time_us) as _, Type::INT8_ARRAY),
        (&text(|(_, at)| Some(&at.signer)) as _, Type::TEXT_ARRAY),
        (&text(|(it, _)| it.row.as_ref()) as _, Type::TEXT_ARRAY),
    ];
    client.execute_typed(&insert, &values).await
}

/// After the copies have been reloaded from a certified state, records a deletion in the history
/// for each row that has disappeared. The signer of such a deletion is unknown.
pub(super) async fn bury(
    client: &Client,
    (owner, source): (&str, &Source),
    at: &Stamp,
) -> Result<(), Halt> {
    for (table, schema) in &source.schemas {
        let (name, key) = (qualified(owner, table), key_text(schema));
        let bury = format!(
            "INSERT INTO consortium.history
            SELECT $1, $2, key, version + 1, $3, {TIME} $4 FROM (
                SELECT DISTINCT ON (key) key, version, value IS NOT NULL AS is_there
                FROM consortium.history WHERE owner = $1 AND name = $2
                ORDER BY key DESC, version DESC) newest
            WHERE is_there AND NOT EXISTS (
                SELECT FROM (SELECT {key} AS key FROM {name}) there WHERE there.key = newest.key)"
        );
        let (height, time_us) = (at.height.cast_signed(), at.time_us.cast_signed());
        let values = [
            (&owner as _, Type::TEXT),
            (table as _, Type::TEXT),
            (&height as _, Type::INT8),
            (&time_us as _, Type::INT8),
        ];
        let buried = client.execute_typed(&bury, &values).await;
        buried.map_err(|error| at_fault(owner, table, error))?;
    }
    Ok(())
}
