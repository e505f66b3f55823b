//! Generates random DDL and DML for the tables that the source database has at the moment.

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use super::session::Session;

/// Few names are used, so that dropped and renamed tables and columns often return.
pub(super) const TABLES: [&str; 4] = ["t0", "t1", "t2", "t3"];
const COLUMNS: [&str; 7] = ["id", "a", "b", "c", "d", "Mixed Case", "ü'"];

/// Column types, each with an expression that makes a value from the number `#`.
const TYPES: [(&str, &str); 16] = [
    ("integer", "#"),
    ("bigint", "# * 1000003::bigint"),
    ("numeric(9,2)", "# / 8.0"),
    ("numeric", "# * 0.125"),
    ("double precision", "# / 7.0"),
    ("text", "'ü/%''' || #"),
    ("character varying(12)", "#::text"),
    ("character varying(40)", "md5(#::text)"),
    ("character(8)", "#::text"),
    ("boolean", "# % 2 = 0"),
    ("timestamp with time zone", "to_timestamp(# * 4321.5)"),
    ("jsonb", "jsonb_build_object('n', #)"),
    ("bytea", "int8send(#)"),
    ("money", "#"),
    ("integer[]", "ARRAY[#, NULL]"),
    ("mood", "(enum_range(NULL::mood))[# % 2 + 1]"),
];

pub(super) const SETUP: &str = "
    CREATE TYPE mood AS ENUM ('calm', 'busy'); CREATE SCHEMA unshared;
    CREATE TABLE parted (id int PRIMARY KEY, a mood) PARTITION BY RANGE (id);
    CREATE TABLE unshared.low PARTITION OF parted FOR VALUES FROM (0) TO (1000000);
    INSERT INTO parted VALUES (1, 'calm');";

pub(super) struct Column {
    /// The quoted name.
    pub(super) name: String,
    kind: String,
}

/// Returns the columns of `table`, or none if it does not exist.
pub(super) fn columns(source: &Session, table: &str) -> Vec<Column> {
    let listed = source.run(&format!(
        "SELECT quote_ident(attname), format_type(atttypid, atttypmod) FROM pg_attribute
        WHERE attrelid = to_regclass('{table}') AND attnum > 0 AND NOT attisdropped
        ORDER BY attnum"
    ));
    let columns = listed.lines().filter_map(|line| line.split_once('|'));
    let column = |(name, kind): (&str, &str)| Column {
        name: name.into(),
        kind: kind.into(),
    };
    columns.map(column).collect()
}

pub(super) struct Generator {
    pub(super) rng: ChaCha8Rng,
}

impl Generator {
    pub(super) fn pick<'b, T>(&mut self, choices: &'b [T]) -> &'b T {
        &choices[self.rng.random_range(0..choices.len())]
    }

    pub(super) fn create(&mut self, table: &str) -> String {
        let key = self.pick(&["PRIMARY KEY", "PRIMARY KEY", "NOT NULL UNIQUE", ""]);
        let [a, b] = [self.pick(&TYPES).0, self.pick(&TYPES).0];
        let (a_value, b_value) = (value(a, "n"), value(b, "n"));
        let commit = self.pick(&["", "COMMIT;"]);
        format!(
            "CREATE TABLE {table} (id integer {key}, a {a}, b {b}); {commit}
            INSERT INTO {table} SELECT n, {a_value}, {b_value} FROM generate_series(1, 20) n"
        )
    }

    pub(super) fn statement(&mut self, source: &Session, is_ddl: bool) -> String {
        let table = self.pick(&TABLES);
        let columns = columns(source, table);
        if columns.is_empty() {
            self.create(table)
        } else if is_ddl {
            self.migration(table, &columns)
        } else {
            self.row_change(table, &columns)
        }
    }

    fn row_change(&mut self, table: &str, columns: &[Column]) -> String {
        let Column { name, kind } = self.pick(columns);
        let number = self.rng.random_range(100..100_000);
        let hash = format!("abs(hashtext(t::text || {number}) % 100000)");
        let share = self.pick(&[1, 2, 5]);
        let some = format!("{hash} % {share} = 0");
        match self.rng.random_range(0..20) {
            0..=8 => {
                let values: Vec<String> = columns.iter().map(|it| value(&it.kind, "n")).collect();
                let last = number + self.pick(&[0, 3, 30, 300]);
                format!(
                    "INSERT INTO {table} SELECT {} FROM generate_series({number}, {last}) n",
                    values.join(", ")
                )
            }
            9..=13 => format!(
                "UPDATE {table} t SET {name} = {} WHERE {some}",
                value(kind, &hash)
            ),
            14 => format!("UPDATE {table} t SET {name} = NULL WHERE {some}"),
            15..=16 => format!("DELETE FROM {table} t WHERE {hash} % 3 = 0"),
            17 => format!("TRUNCATE {table}"),
            _ => {
                let is_long = |it: &&Column| it.kind == "text" || it.kind == "bytea";
                let Column { name, kind } = columns.iter().find(is_long).unwrap_or(&columns[0]);
                // PostgreSQL rejects this value in a key, because it cannot be compressed enough.
                // The ledger's keys are shorter still.
                format!(
                    "UPDATE {table} SET {name} = (SELECT string_agg(md5(n::text), '')
                        FROM generate_series({number}, {number} + 6000) n)::{kind}
                    WHERE ctid = (SELECT ctid FROM {table} t ORDER BY t::text LIMIT 1)"
                )
            }
        }
    }

    fn migration(&mut self, table: &str, columns: &[Column]) -> String {
        let (column, other) = (&self.pick(columns).name, &self.pick(columns).name);
        let name = format!("\"{}\"", self.pick(&COLUMNS));
        let kind = self.pick(&TYPES).0;
        let number = self.rng.random_range(2..1_000_000);
        let alter = format!("ALTER TABLE {table}");
        let drop_key = format!(
            "DO $$ DECLARE key name; BEGIN FOR key IN SELECT conname FROM pg_constraint
                WHERE conrelid = '{table}'::regclass AND contype IN ('p', 'u')
            LOOP EXECUTE format('{alter} DROP CONSTRAINT %I', key); END LOOP; END $$"
        );
        match self.rng.random_range(0..22) {
            0..=1 => format!("{alter} ADD {name} {kind}"),
            2..=3 => format!("{alter} ADD {name} {kind} DEFAULT {}", value(kind, "7")),
            4..=5 => format!("{alter} RENAME {column} TO {name}"),
            6 if column != other => format!(
                "BEGIN; {alter} RENAME {column} TO swap; {alter} RENAME {other} TO {column};
                {alter} RENAME swap TO {other}; COMMIT"
            ),
            7 if columns.len() > 1 => format!("{alter} DROP {column}"),
            8 => format!("{alter} DROP {column}, ADD {column} {kind}"),
            9 => format!("{alter} ALTER {column} TYPE {kind} USING {column}::text::{kind}"),
            10 => format!(
                "{alter} ALTER {column} TYPE {}",
                self.pick(&["text", "numeric"])
            ),
            11..=13 => {
                let new = value(kind, &format!("abs(hashtext({column}::text) % 100000)"));
                format!(
                    "{alter} ALTER {column} DROP DEFAULT, ALTER {column} TYPE {kind} USING {new}"
                )
            }
            14 => format!("BEGIN; {drop_key}; {alter} ADD PRIMARY KEY ({column}); COMMIT"),
            15 => drop_key,
            16 => format!(
                "{alter} REPLICA IDENTITY {}",
                self.pick(&["FULL", "DEFAULT"])
            ),
            17 => format!("DROP TABLE {table}"),
            18 => format!("{alter} RENAME TO {}", self.pick(&TABLES)),
            19 => format!(
                "DO $$ BEGIN EXECUTE format('ALTER TYPE mood RENAME VALUE %L TO %L',
                    enum_first(NULL::mood), 'mood {number}'); END $$"
            ),
            20 => format!(
                "BEGIN; ALTER TABLE parted DETACH PARTITION unshared.low;
                INSERT INTO unshared.low VALUES ({number}, enum_first(NULL::mood));
                ALTER TABLE parted ATTACH PARTITION unshared.low FOR VALUES FROM (0) TO (1000000);
                COMMIT"
            ),
            _ => format!("VACUUM FULL {table}"),
        }
    }
}

/// Returns an expression of the type `kind` that depends on the integer expression `number`.
fn value(kind: &str, number: &str) -> String {
    let found = TYPES.iter().find(|(name, _)| *name == kind);
    let (_, expression) = found.expect("every column has one of these types");
    format!(
        "({})::{kind}",
        expression.replace('#', &format!("({number})"))
    )
}
