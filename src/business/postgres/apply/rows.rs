//! Writes changed rows to a copy with three statements. New rows use `COPY` if `inspection` allows.
//!
//! Invariants:
//! - A row exists in the copy exactly if it existed on the ledger. If an update or deletion finds
//!   no row, or an insertion finds one, the copy has diverged. Enforced by `change_all`.
//! - Every value in the copy is printed exactly as it is stored on the ledger.
//!   Tested by `a_bad_row_pauses_only_its_owner_until_it_is_corrected`.
//! - Data from other members reaches the server only as parameters, `COPY` data, quoted names and
//!   literals, and permitted types. Enforced by `Parameters`, `quoted` and `Schema`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use bytes::Bytes;
use consortium_tables::{Change, Column, split_key};
use futures_util::SinkExt;
use postgres_protocol::escape::escape_literal;
use serde_json::{Value, json};

use super::copy::{SERIAL, TableCopy, exact_cast};
use super::fault::{FILL_AGAIN, Trouble};
use super::inspection::Inspection;
use super::skipped;
use crate::Halt;
use crate::connect::quoted;
use crate::statements::Statements;

/// The number of bytes of rows that are gathered before they are written.
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;
/// Fewer new rows are written with `INSERT`, because `COPY` takes four more round trips.
const COPY_ROWS_MIN: usize = 32;
/// Expands the statement's parameters into rows `r` with their keys and their 1-based indexes `n`.
const ROWS: &str = "unnest($1::jsonb[], $2) WITH ORDINALITY u(r, key, n)";

/// The combined effect of one or more changes of a row.
pub(super) struct NetChange {
    /// Whether the row existed before the first change.
    pub(super) existed: bool,
    /// The newest value, or `None` if the row was deleted. It is either ordinary (see `fields`) or
    /// the result of [`sanitize`].
    pub(super) row: Option<String>,
}

/// Changed rows of one table, by key.
pub(super) type Rows = BTreeMap<String, NetChange>;

pub(super) type Object = BTreeMap<String, Value>;

/// Returns the combined effect of `changes`, by table.
pub(super) fn merge(changes: Vec<Change>) -> BTreeMap<String, Rows> {
    let mut tables = BTreeMap::<String, Rows>::new();
    for change in changes {
        let rows = tables.entry(change.table).or_default();
        let net = rows.entry(change.key).or_insert(NetChange {
            existed: change.existed,
            row: None,
        });
        net.row = change.row;
    }
    tables
}

/// Returns JSON that PostgreSQL is certain to accept as `jsonb`: either the row, or the result of
/// [`invalid`].
pub(super) fn sanitize(row: &[u8]) -> String {
    let is_text = |value: &Value| value.as_str().is_some_and(|text| !text.contains('\0'));
    let is_valid = |(field, value): (&String, &Value)| match value.as_array() {
        // The field with the empty name lists the columns that were left out.
        Some(left_out) if field.is_empty() => left_out.iter().all(is_text),
        _ => !field.is_empty() && !field.contains('\0') && (value.is_null() || is_text(value)),
    };

    match serde_json::from_slice::<Object>(row) {
        Ok(object) if object.iter().all(is_valid) => {
            serde_json::to_string(&object).expect("a row must serialise to JSON")
        }
        Ok(_) | Err(_) => invalid("it is not a JSON object of strings without zero bytes"),
    }
}

/// Returns the JSON that represents an invalid row in the backlog and in the history.
pub(super) fn invalid(why: &str) -> String {
    json!({ "": why }).to_string()
}

/// The parameters of a statement that reads [`ROWS`].
#[derive(Default)]
struct Parameters<'a> {
    rows: Vec<&'a str>,
    keys: Vec<&'a str>,
}

impl<'a> Parameters<'a> {
    fn push(&mut self, key: &'a str, row: &'a str) {
        self.keys.push(key);
        self.rows.push(row);
    }
}

impl TableCopy<'_> {
    /// Writes `rows`, given their inspection, and returns the fields that they contain but the
    /// schema does not.
    pub(super) async fn write(
        &self,
        rows: &Rows,
        inspection: Inspection,
    ) -> Result<BTreeSet<String>, Trouble> {
        let mut deleted_keys = Vec::new();
        let mut updated = Parameters::default();
        let mut inserted = Parameters::default();
        for (key, change) in rows {
            match (change.existed, &change.row) {
                (true, None) => deleted_keys.push((key, self.key_json(key))),
                (true, Some(row)) => updated.push(key, row),
                (false, Some(row)) => inserted.push(key, row),
                (false, None) => {}
            }
        }

        let mut deleted = Parameters::default();
        for (key, row) in &deleted_keys {
            deleted.push(key, row);
        }

        let mut names = Vec::new();
        let mut values = Vec::new();
        let mut same = Vec::new();
        for (column, is_canonical) in self.schema.columns.iter().zip(inspection.is_canonical) {
            let name = quoted(&column.name);
            let text = self.text(column);
            if self.schema.key.contains(&column.name) {
                same.push(format!("t.{name} = {text}::{}", column.kind));
            }
            names.push(name);
            values.push(if is_canonical {
                format!("{text}::{}", column.kind)
            } else {
                exact_cast(&text, column, "u.key")
            });
        }

        if self.is_keyless() {
            same.push(format!("t.{} = u.key", quoted(SERIAL)));
            names.push(quoted(SERIAL));
            values.push("u.key".into());
        }

        let names = names.join(", ");
        let values = values.join(", ");
        let same = same.join(" AND ");
        let table = self.storage();

        // Delete rows before inserting any. Keys such as 1.0 and 1.00 differ on the ledger but are
        // equal in the database, so a new row could otherwise collide with a row that is about to
        // be deleted.
        let delete = format!("DELETE FROM {table} t USING {ROWS} WHERE {same}");
        self.change_all(&delete, &deleted).await?;

        let update = format!("UPDATE {table} t SET ({names}) = ROW({values}) FROM {ROWS}");
        self.change_all(&format!("{update} WHERE {same}"), &updated)
            .await?;

        let insert = format!("INSERT INTO {table} ({names}) SELECT {values} FROM {ROWS}");
        let is_many = inserted.rows.len() >= COPY_ROWS_MIN;
        let count = if is_many
            && let Some(text) = inspection.copy_text
            && self.can_start_copy(&insert).await?
        {
            let copy = format!("COPY {table} ({names}) FROM STDIN");
            let sink = self.client.copy_in(&copy).await;
            // The session is unusable after this error (see `can_start_copy`), so reconnect.
            let failed = |error| Halt::passing(format!("COPY could not start: {error}"));
            let mut sink = pin!(sink.map_err(failed)?);
            sink.send(Bytes::from(text)).await?;
            sink.finish().await?
        } else if !inserted.rows.is_empty() {
            self.insert(&insert, &inserted).await?
        } else {
            0
        };
        if count < inserted.rows.len() as u64 {
            skipped::blame_triggers(self.client, &table).await?;
        }

        Ok(inspection.unknown_fields)
    }

    /// Returns the number of inserted rows.
    async fn insert(&self, statement: &str, rows: &Parameters<'_>) -> Result<u64, Trouble> {
        Ok(self
            .client
            .run(statement, &[&rows.rows, &rows.keys])
            .await?)
    }

    /// Returns whether `COPY` can take the place of the statement `insert`.
    ///
    /// If a `COPY` fails before the server reads its data, `tokio-postgres` sends one `Sync` too
    /// many, and then attributes responses to the wrong requests. We therefore insert no rows
    /// first. That takes the lock, and fails cleanly if a column or a privilege is missing or a
    /// trigger objects. `COPY` also refuses row-level security, and would ignore rules.
    async fn can_start_copy(&self, insert: &str) -> Result<bool, Trouble> {
        self.insert(insert, &Parameters::default()).await?;

        let ask = "SELECT NOT (relrowsecurity OR relhasrules) FROM pg_class \
                   WHERE oid = $1::regclass";
        let table = self.storage();
        Ok(self.client.value(ask, &[&table]).await?)
    }

    /// Runs an update or a deletion, which must find a row for each of its parameters.
    async fn change_all(&self, statement: &str, rows: &Parameters<'_>) -> Result<(), Trouble> {
        if rows.rows.is_empty() {
            return Ok(());
        }

        let first_missed = format!(
            "WITH met AS ({statement} RETURNING u.n) SELECT $2[min(n)] FROM ( \
             SELECT generate_series(1, cardinality($2)) EXCEPT SELECT n FROM met) missed(n)"
        );

        let missed = self
            .client
            .row(&first_missed, &[&rows.rows, &rows.keys])
            .await?;
        let Some(key) = missed.get::<_, Option<&str>>(0) else {
            return Ok(());
        };

        let diverged = format!("the copy has diverged: it lacks the row {key}");
        let blamed = skipped::blame_triggers(self.client, &self.storage()).await;
        blamed.map_err(|trouble| trouble.within(&format!("{diverged}, or else")))?;
        Err(Trouble::fault(diverged, FILL_AGAIN))
    }

    /// Returns an expression for the text of `column` in the row `r`.
    fn text(&self, column: &Column) -> String {
        format!("(u.r ->> {})", escape_literal(self.schema.field(column)))
    }

    /// Returns a JSON row that contains only the key columns.
    fn key_json(&self, key: &str) -> String {
        let fields = self.schema.key_fields().into_iter();
        let values: BTreeMap<_, _> = fields.zip(split_key(key)).collect();
        serde_json::to_string(&values).expect("key columns must serialise to JSON")
    }
}
