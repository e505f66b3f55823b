//! Reads table definitions from PostgreSQL's system catalogs, and checks whether they can be
//! shared.
//!
//! Each problem is reported as a [`Flaw`], together with the statement that fixes it. Publishing a
//! table without flaws cannot break the applications that write to it.
//!
//! Some operations, such as `ALTER TABLE`, change rows without sending them through the replication
//! stream. Each table therefore has a *mark*, which is a fingerprint of its definition that changes
//! with every such operation.

use consortium_tables::{Column, NAME_BYTES_MAX, Schema, is_portable, is_table_name};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::connect::{qualified, quoted};
use super::halt::{Halt, plain};

/// Selects the tables of publication `$2` and the tables with the OIDs in `$1`. The copies that
/// `apply` maintains are excluded unless they are in `$1`. The query also supports servers before
/// PostgreSQL 15, whose publications have no column lists or row filters.
const TABLES: &str = include_str!("catalog.sql");

/// Selects the name of each type, resolving a domain to its base type. The name is null if the type
/// has been dropped.
const TYPES: &str = "
    WITH RECURSIVE below(place, type, modifier) AS (
        SELECT place, type, modifier FROM unnest($1, $2) WITH ORDINALITY u(type, modifier, place)
        UNION ALL
        SELECT place, typbasetype, typtypmod FROM below JOIN pg_type t ON t.oid = type
        WHERE typtype = 'd')
    SELECT format_type(t.oid, modifier) FROM below LEFT JOIN pg_type t ON t.oid = type
    WHERE typtype IS DISTINCT FROM 'd' ORDER BY place";

/// A table in the source database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) number: u32,
    /// The table's name on the ledger.
    pub(super) name: String,
    /// The qualified name for use in SQL. It starts with `ONLY` unless the table is partitioned.
    pub(super) target: String,
    /// The publication's row filter.
    pub(super) filter: Option<String>,
    /// The columns and key. `schema.copied` contains a fingerprint of the table's current
    /// definition.
    pub(super) schema: Schema,
    /// Identifies the table's data files. The value changes when PostgreSQL rewrites the table. The
    /// table then appears empty in any snapshot that was taken before the rewrite.
    pub(super) files: String,
    /// Whether all columns are published, which makes `REPLICA IDENTITY FULL` safe to use.
    pub(super) may_be_full: bool,
    /// The reasons why the table cannot be shared.
    pub(super) flaws: Vec<Flaw>,
}

/// A problem with a table, and the SQL statement that fixes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flaw {
    what: String,
    mend: String,
    /// Whether this problem makes PostgreSQL reject updates and deletions on the table while it is
    /// published.
    pub(super) breaks_writes: bool,
}

/// Returns the tables of `publication` and the tables whose OIDs are in `numbered`.
pub(super) async fn tables(
    client: &Client,
    numbered: &[u32],
    publication: &str,
) -> Result<Vec<Table>, Halt> {
    let asked = [
        (&numbered as _, Type::OID_ARRAY),
        (&publication as _, Type::TEXT),
    ];
    let mut tables: Vec<Table> = Vec::new();
    let rows = client.query_typed(TABLES, &asked).await?;
    let kinds = rows.iter().flat_map(|row| {
        let (types, modifiers): (Vec<u32>, Vec<i32>) = (row.get("types"), row.get("modifiers"));
        types.into_iter().zip(modifiers)
    });
    let mut names = type_names(client, kinds).await?.into_iter();
    for row in &rows {
        let mut table = Table::of(row, &mut names);
        if tables.iter().any(|other| other.name == table.name) {
            table.flaw(
                "another shared table has the same name",
                "RENAME TO another_name",
            );
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Returns the type name for each pair of OID and modifier.
pub(super) async fn type_names(
    client: &Client,
    kinds: impl Iterator<Item = (u32, i32)>,
) -> Result<Vec<String>, Halt> {
    let (types, modifiers): (Vec<u32>, Vec<i32>) = kinds.unzip();
    let asked = [
        (&types as _, Type::OID_ARRAY),
        (&modifiers as _, Type::INT4_ARRAY),
    ];
    let rows = client.query_typed(TYPES, &asked).await?;
    let names = rows.iter().map(|row| row.get::<_, Option<String>>(0));
    Ok(names.map(Option::unwrap_or_default).collect())
}

/// Returns a column as it is shared. A type that other members may lack, such as an enum, becomes
/// `text`.
pub(super) fn column(name: &str, kind: &str) -> Column {
    let kind = if is_portable(kind) { kind } else { "text" };
    let (name, kind) = (name.into(), kind.into());
    Column { name, kind }
}

/// Returns a replacement for a type whose values are meaningful only in the source database.
fn instead_of(kind: &str) -> Option<String> {
    let element = kind.strip_suffix("[]");
    let instead = match element.unwrap_or(kind) {
        "money" => "numeric",
        "oid" => "bigint",
        name if name.starts_with("reg") && !name.contains('.') => "text",
        _ => return None,
    };
    Some([instead, element.map_or("", |_| "[]")].concat())
}

/// Fails if any table cannot be shared. The error lists the SQL statements that fix the problems.
pub(super) fn demand_fit(tables: &[Table]) -> Result<(), Halt> {
    let flaws = || tables.iter().flat_map(|table| &table.flaws);
    let what: Vec<String> = flaws().map(|flaw| plain(&flaw.what)).collect();
    let mend: Vec<String> = flaws().map(|flaw| plain(&flaw.mend)).collect();
    let next = format!(
        "run the following SQL, then run share again:\n    {}",
        mend.join("\n    ")
    );
    if what.is_empty() {
        Ok(())
    } else {
        Err(Halt::stop(what.join("; "), next))
    }
}

impl Table {
    /// Builds a table from a row of the query [`TABLES`], taking its columns' type names from
    /// `types`.
    fn of(row: &tokio_postgres::Row, types: &mut impl Iterator<Item = String>) -> Self {
        let (name, names): (String, Vec<String>) = (row.get("name"), row.get("columns"));
        let kinds: Vec<String> = types.take(names.len()).collect();
        let columns = || names.iter().zip(&kinds);
        let only = if row.get("is_partitioned") {
            ""
        } else {
            "ONLY "
        };
        let mark = blake3::hash(row.get::<_, &str>("mark").as_bytes()).to_hex();
        let mut schema = Schema::new(
            columns().map(|(name, kind)| column(name, kind)).collect(),
            row.get("key"),
        );
        schema.copied = Some(mark[..16].into());
        let mut table = Self {
            number: row.get("number"),
            target: format!("{only}{}", qualified(row.get("schema"), &name)),
            name,
            filter: row.get("filter"),
            schema,
            files: row.get("files"),
            may_be_full: row.get("is_whole"),
            flaws: Vec::new(),
        };
        table.judge_identity(row.get("without_identity"));
        for partition in row.get::<_, Vec<String>>("unlogged") {
            let what = format!("changes to its partition {partition} are not written to the WAL");
            table.flaw(&what, &format!("DETACH PARTITION {partition}"));
        }
        if !is_table_name(&table.name) {
            let what = format!(
                "a table name must not contain / or . and can have at most {NAME_BYTES_MAX} bytes"
            );
            table.flaw(&what, "RENAME TO another_name");
        }
        for (name, kind) in columns() {
            if let (Some(instead), name) = (instead_of(kind), quoted(name)) {
                let what = format!(
                    "column {name} has type {kind}, whose values can mean something else in \
                     another database"
                );
                table.flaw(&what, &format!("ALTER {name} TYPE {instead}"));
            }
        }
        table
    }

    /// Records a flaw if the table has no usable primary key, and one for each relation in
    /// `without`. Those are the relations (the table itself or its partitions) whose WAL records do
    /// not identify the old row of an update or deletion.
    fn judge_identity(&mut self, without: Vec<String>) {
        if self.schema.key.is_empty() {
            let what = "it has no primary key, or its primary key is deferrable";
            self.flaw(what, "ADD PRIMARY KEY (the columns that identify a row)");
            self.flaws[0].breaks_writes = !without.is_empty();
            return;
        }
        if self.schema.key_places().len() < self.schema.key.len() {
            let what = "one of its key columns is generated or is not published";
            self.flaw(what, "ALTER that_column DROP EXPRESSION");
        }
        self.flaws.extend(without.iter().map(|table| Flaw {
            what: format!(
                "{table}: its replica identity does not include the key, or includes a column that \
                 is not published"
            ),
            mend: format!("ALTER TABLE {table} REPLICA IDENTITY DEFAULT;"),
            breaks_writes: true,
        }));
    }

    fn flaw(&mut self, what: &str, mend: &str) {
        let table = self.target.trim_start_matches("ONLY ");
        self.flaws.push(Flaw {
            what: format!("{table}: {what}"),
            mend: format!("ALTER TABLE {table} {mend};"),
            breaks_writes: false,
        });
    }

    /// Returns the SQL that follows `FROM` in a query for the table's shared rows.
    pub(super) fn from(&self) -> String {
        match &self.filter {
            Some(filter) => format!("{} WHERE {filter}", self.target),
            None => self.target.clone(),
        }
    }
}
