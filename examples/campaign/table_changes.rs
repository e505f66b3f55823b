//! A campaign that runs random DDL and DML against a source database while `share` and `apply` are
//! killed at random, and then compares the source, the ledger and the copies.
//!
//! Each seed has its own ledger and servers. The seed determines the statements and the kills, but
//! not their timing. A statement that PostgreSQL rejects, such as an impossible cast, is skipped.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use clap::Args;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::postgres::run;
use super::rig::Rig;
use super::{Lacking, Plan, tables};

/// Few names are used, so that dropped and renamed tables and columns often return.
const TABLES: [&str; 4] = ["t0", "t1", "t2", "t3"];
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

const SETUP: &str = "
    CREATE TYPE mood AS ENUM ('calm', 'busy'); CREATE SCHEMA unshared;
    CREATE TABLE parted (id int PRIMARY KEY, a mood) PARTITION BY RANGE (id);
    CREATE TABLE unshared.low PARTITION OF parted FOR VALUES FROM (0) TO (1000000);
    INSERT INTO parted VALUES (1, 'calm');";

#[derive(Args)]
pub(crate) struct Arguments {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds to run
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// Number of transactions and faults for each seed
    #[arg(long, default_value_t = 80)]
    steps: u32,
}

pub(crate) fn campaign(plan: &Plan, arguments: &Arguments) -> Result<Value, Lacking> {
    let mut counts = BTreeMap::new();
    let mut violations = Vec::new();
    let mut version = String::new();
    for seed in arguments.seed..arguments.seed + arguments.seeds {
        let mut trial = Trial {
            rig: tables::rig(plan)?,
            rng: ChaCha8Rng::seed_from_u64(seed),
            transcript: Vec::new(),
            counts: &mut counts,
        };
        version = trial.rig.alice.sql("alice", "SHOW server_version");
        if catch_unwind(AssertUnwindSafe(|| trial.run(arguments.steps))).is_err() {
            eprintln!("{}", trial.transcript.join("\n"));
            for name in ["share", "apply", "replay", "fill"] {
                eprintln!("{name}:\n{}", trial.rig.said(name));
            }
            violations.push(format!("replay it with --seed {seed} --seeds 1"));
        }
        eprintln!("seed {seed} has finished, {} failed", violations.len());
    }
    let facts = json!({ "postgresql": version, "seeds": arguments.seeds, "steps": counts });
    Ok(json!({ "campaign": "table-changes", "facts": facts, "violations": violations }))
}

struct Column {
    /// The quoted name.
    name: String,
    kind: String,
}

/// The run of one seed.
struct Trial<'a> {
    rig: Rig,
    rng: ChaCha8Rng,
    transcript: Vec<String>,
    counts: &'a mut BTreeMap<&'static str, u64>,
}

impl Trial<'_> {
    fn run(&mut self, steps: u32) {
        self.execute("setup", SETUP);
        for table in &TABLES[..3] {
            let create = self.create(table);
            self.execute("setup", &create);
        }
        self.rig.share(&["--schema", "public"]);
        self.rig.apply(&["--history"]);
        self.rig.hear("share", "alice shares");
        let mut stopped = BTreeMap::new();
        for _ in 0..steps {
            match self.rng.random_range(0..20) {
                0..=1 => {
                    let name = *self.pick(&["share", "apply"]);
                    self.kill_or_start(name, &mut stopped);
                }
                2 => self.add_view(),
                3..=4 => {
                    // Some steps must be separated by a poll of the catalog, which is each second.
                    let pause = format!("SELECT pg_sleep({})", self.rng.random_range(0.1..1.2));
                    self.execute("pauses", &pause);
                }
                5..=11 => {
                    let statement = self.statement(true);
                    self.execute("migrations", &statement);
                }
                12 => {
                    let [a, b, c] = [false, true, false].map(|is_ddl| self.statement(is_ddl));
                    let end = self.pick(&["COMMIT", "COMMIT", "ROLLBACK"]);
                    self.execute(
                        "mixed transactions",
                        &format!("BEGIN; {a}; {b}; {c}; {end}"),
                    );
                }
                _ => {
                    let statement = self.statement(false);
                    self.execute("row changes", &statement);
                }
            }
        }
        for name in Vec::from_iter(stopped.keys().copied()) {
            self.kill_or_start(name, &mut stopped);
        }
        self.compare();
    }

    /// Starts `name` if it is stopped. Otherwise kills it, and perhaps starts it again at once.
    fn kill_or_start(&mut self, name: &'static str, stopped: &mut BTreeMap<&str, Vec<String>>) {
        if let Some(arguments) = stopped.remove(name) {
            self.transcript.push(format!("-- start {name}"));
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            return self.rig.start(name, &arguments);
        }
        // This fails if a process has ended by itself, which a restart would hide.
        let mut is_second_look = false;
        let look = |_: &Rig| std::mem::replace(&mut is_second_look, true);
        self.rig.until("running processes", look);
        *self.counts.entry("kills").or_default() += 1;
        self.transcript.push(format!("-- kill {name}"));
        stopped.insert(name, self.rig.kill(name));
        if self.rng.random() {
            self.kill_or_start(name, stopped);
        }
    }

    fn execute(&mut self, kind: &'static str, statement: &str) {
        let is_accepted = self.rig.alice.try_sql("alice", statement).is_ok();
        let kind = if is_accepted { kind } else { "rejected" };
        *self.counts.entry(kind).or_default() += 1;
        if is_accepted {
            self.transcript.push(format!("{statement};"));
        }
    }

    /// Creates a view on all columns of a copy, if that copy exists.
    fn add_view(&mut self) {
        let table = self.pick(&TABLES);
        let create = format!("CREATE VIEW view_{table} AS TABLE alice.{table}");
        if self.rig.bob.try_sql("bob", &create).is_ok() {
            *self.counts.entry("views on copies").or_default() += 1;
            self.transcript.push(format!("-- at bob's: {create}"));
        }
    }

    fn pick<'b, T>(&mut self, choices: &'b [T]) -> &'b T {
        &choices[self.rng.random_range(0..choices.len())]
    }

    fn columns(&self, table: &str) -> Vec<Column> {
        let listed = self.rig.alice.sql(
            "alice",
            &format!(
                "SELECT quote_ident(attname), format_type(atttypid, atttypmod) FROM pg_attribute
                WHERE attrelid = to_regclass('{table}') AND attnum > 0 AND NOT attisdropped
                ORDER BY attnum"
            ),
        );
        let columns = listed.lines().filter_map(|line| line.split_once('|'));
        let column = |(name, kind): (&str, &str)| Column {
            name: name.into(),
            kind: kind.into(),
        };
        columns.map(column).collect()
    }

    fn create(&mut self, table: &str) -> String {
        let key = self.pick(&["PRIMARY KEY", "PRIMARY KEY", "NOT NULL UNIQUE", ""]);
        let [a, b] = [self.pick(&TYPES).0, self.pick(&TYPES).0];
        let (a_value, b_value) = (value(a, "n"), value(b, "n"));
        format!(
            "CREATE TABLE {table} (id integer {key}, a {a}, b {b});
            INSERT INTO {table} SELECT n, {a_value}, {b_value} FROM generate_series(1, 20) n"
        )
    }

    fn statement(&mut self, is_ddl: bool) -> String {
        let table = self.pick(&TABLES);
        let columns = self.columns(table);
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

    /// Waits until the source equals the ledger and the copy. It must also equal the copies of two
    /// newcomers, of which one replays all events and one loads the current state.
    fn compare(&mut self) {
        let source = self.rig.alice.url("alice");
        self.rig
            .bob
            .sql("postgres", "CREATE DATABASE replay; CREATE DATABASE fill");
        let replay = [
            "apply",
            &self.rig.bob.url("replay"),
            "--dir",
            "carol",
            "--history",
        ];
        self.rig.start("replay", &replay);
        let fill = ["apply", &self.rig.bob.url("fill"), "--dir", "dave"];
        self.rig.start("fill", &fill);
        for table in TABLES.into_iter().chain(["parted"]) {
            let columns = self.columns(table);
            let names: Vec<&str> = columns.iter().map(|it| &it.name[..]).collect();
            let names = names.join(", ");
            let digest = |from: &str| {
                format!(
                    "(SELECT md5(coalesce(string_agg(t::text, '' ORDER BY t::text), ''))
                    FROM (SELECT {names} FROM {from}) t)"
                )
            };
            let is_current = format!(
                "EXISTS (SELECT FROM consortium.tables
                    WHERE name = '{table}' AND state <> 'no longer shared')"
            );
            let mut conditions = vec![format!("NOT {is_current}"); 3];
            if !columns.is_empty() {
                let want = self
                    .rig
                    .alice
                    .sql("alice", &format!("SELECT {}", digest(table)));
                let count = columns.len();
                let is_equal = format!(
                    "{} = '{want}' AND EXISTS (SELECT FROM consortium.tables
                        WHERE name = '{table}' AND state = 'current'
                        AND (SELECT count(*) FROM jsonb_object_keys(fields)) = {count})",
                    digest(&format!("alice.{table}"))
                );
                let as_of = format!("consortium.as_of(null::alice.{table}, 'infinity'::date)");
                let with_history = format!("{is_equal} AND {} = '{want}'", digest(&as_of));
                conditions = vec![with_history.clone(), with_history, is_equal];
            }
            for (database, condition) in ["bob", "replay", "fill"].into_iter().zip(conditions) {
                let select = format!("SELECT {condition}");
                let holds =
                    |rig: &Rig| rig.bob.try_sql(database, &select).is_ok_and(|it| it == "t");
                self.rig.until(&format!("{table} in {database}"), holds);
            }
        }
        let check = ["share", &source, "--dir", "alice", "--check"];
        let is_equal = |rig: &Rig| run(&mut rig.command(&check)).is_ok();
        self.rig.until("a source that equals the ledger", is_equal);
        let (checked, code) = self.rig.check();
        assert_eq!(code, Some(0), "{checked}");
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
