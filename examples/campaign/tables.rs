//! Campaigns for shared tables: a long run with random kills, and a comparison with PostgreSQL's
//! logical replication.
//!
//! It also compares rows that are encrypted for an audience with plain ones.
//!
//! The comparison sends the same rows between the same two servers by both methods. The cost of
//! inserting the rows at the source is not counted for either. `tests/support/tables.rs` runs the
//! processes and injects the faults.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::Args;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use serde_json::{Value, json};

use super::postgres::{Server, run};
use super::rig::{MEMBERS, Rig};
use super::{Lacking, Plan};

/// The columns of the test table, whose rows have about 100 bytes.
const COLUMNS: &str = "(id bigint PRIMARY KEY, customer int, amount numeric(12,2), state text, \
    sent timestamptz)";
const ROW: &str = "id, id % 1000, id / 100.0, md5(id::text), clock_timestamp()";
/// The cases in which encrypted rows are compared with plain ones: a name, the expression for the
/// key of the row `n`, and the rows in a transaction. Hidden names are always in random order, so
/// the second case shows how much of the difference is due to that.
const CONFIDENTIAL_CASES: [(&str, &str, u64); 3] = [
    ("ascending keys, transactions of 1000", "n", 1000),
    (
        "random keys, transactions of 1000",
        "hashint8extended(n, 0)",
        1000,
    ),
    ("ascending keys, transactions of 10", "n", 10),
];
const FOR_BOB: [&str; 2] = ["--for", "bob"];
/// The number of single-row transactions that are used to measure latency.
const LONE_ROWS: u64 = 200;
/// The timeout for each step.
const SECONDS_MAX: u64 = 1800;

#[derive(Args)]
pub(crate) struct KillWords {
    /// Duration of the run in minutes
    #[arg(long, default_value_t = 30.0)]
    minutes: f64,
    /// Seed that selects the faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Args)]
pub(crate) struct Words {
    /// Number of rows to stream, once in transactions of 10 rows and once of 1,000 (0: none)
    #[arg(long, default_value_t = 100_000)]
    rows: u64,
    /// Number of rows to stream both plain and encrypted with `share --for` (0: none)
    #[arg(long, default_value_t = 100_000)]
    confidential_rows: u64,
    /// Number of rows in the initial copy, of which a tenth is also copied on its own (0: none)
    #[arg(long, default_value_t = 1_000_000)]
    copy_rows: u64,
}

pub(crate) fn rig(plan: &Plan) -> Result<Rig, Lacking> {
    let program = plan.program.canonicalize().expect("the program is there");
    Rig::new(&program, &[]).ok_or_else(|| Lacking("PostgreSQL".into()))
}

pub(crate) fn kills(plan: &Plan, words: &KillWords) -> Result<Value, Lacking> {
    let end = Instant::now() + Duration::from_secs_f64(words.minutes * 60.0);
    let per_second = plan.size.per_second.map_or(200, Into::into);
    let dice = &mut ChaCha8Rng::seed_from_u64(words.seed);
    let (faults, count) = rig(plan)?.storm((dice, per_second), |_| Instant::now() < end);
    let facts = json!({ "minutes": words.minutes, "killed": faults, "transactions": count });
    Ok(json!({ "campaign": "table-kills", "facts": facts, "violations": [] }))
}

pub(crate) fn figures(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let mut facts = json!({});
    if words.rows > 0 {
        facts = streamed(&mut rig(plan)?, words.rows);
    }
    if words.confidential_rows > 0 {
        let rows = words.confidential_rows;
        let us = |it: &Value| it["processor µs a row"].as_f64().expect("a number");
        for (name, key, size) in CONFIDENTIAL_CASES {
            let plain = streamed_once(&mut rig(plan)?, &[], key, rows, size);
            let confidential = streamed_once(&mut rig(plan)?, &FOR_BOB, key, rows, size);
            let ratio = (100.0 * us(&confidential) / us(&plain)).round() / 100.0;
            facts["confidential"][name] =
                json!({ "plain": plain, "confidential": confidential, "ratio": ratio });
        }
        // Plain rows cannot have a filter, so its cost is not part of any ratio.
        let (name, key, size) = CONFIDENTIAL_CASES[0];
        let filtered = [FOR_BOB, ["--where", "customer < 1000"]].concat();
        facts["confidential"][name]["confidential with --where"] =
            streamed_once(&mut rig(plan)?, &filtered, key, rows, size);
    }
    for rows in [words.copy_rows / 10, words.copy_rows]
        .into_iter()
        .filter(|rows| *rows > 0)
    {
        facts[format!("copy of {rows}")] = copied(&mut rig(plan)?, rows);
    }
    Ok(json!({ "campaign": "tables", "facts": facts, "violations": [] }))
}

/// A method of replicating a table from alice to bob.
#[derive(Clone, Copy)]
enum Way {
    Ledger,
    Subscription,
}

impl Way {
    /// Returns the names of the source table and of its copy.
    fn tables(self) -> (&'static str, &'static str) {
        match self {
            Self::Ledger => ("ours", "alice.ours"),
            Self::Subscription => ("theirs", "theirs"),
        }
    }

    fn turn(self, rig: &mut Rig, is_on: bool) {
        match (self, is_on) {
            (Self::Ledger, true) => {
                rig.share(&["--tables", "ours"]);
                rig.apply(&[]);
            }
            (Self::Ledger, false) => drop(["share", "apply"].map(|name| rig.kill(name))),
            (Self::Subscription, _) => {
                let how = if is_on { "ENABLE" } else { "DISABLE" };
                rig.bob.sql("bob", &format!("ALTER SUBSCRIPTION s {how}"));
                let is_so = format!(
                    "(SELECT active FROM pg_replication_slots WHERE slot_name = 's') = {is_on}"
                );
                wait(&rig.alice, "alice", &is_so);
            }
        }
    }

    /// Inserts `rows` rows starting at `first`, in transactions of `size` with a pause after each.
    /// Returns an SQL condition that is true once the last row has arrived.
    fn write(self, rig: &Rig, (first, rows): (u64, u64), size: u64, pause: f64) -> String {
        let ((table, copy), last) = (self.tables(), first + rows - 1);
        rig.alice.sql(
            "alice",
            &format!(
                "DO $$ BEGIN FOR n IN {first}..{last} BY {size} LOOP
                INSERT INTO {table} SELECT {ROW} FROM generate_series(n, n + {size} - 1) id;
                COMMIT; PERFORM pg_sleep({pause});
            END LOOP; END $$; INSERT INTO beside VALUES (1)"
            ),
        );
        format!("EXISTS (SELECT FROM {copy} WHERE id = {last})")
    }
}

fn streamed(rig: &mut Rig, rows: u64) -> Value {
    let theirs = format!("CREATE TABLE theirs {COLUMNS};");
    rig.alice.sql(
        "alice",
        &format!(
            "{theirs} CREATE TABLE ours {COLUMNS}; CREATE TABLE beside (n int);
        CREATE PUBLICATION p FOR TABLE theirs"
        ),
    );
    let url = rig.alice.url("alice");
    rig.bob.sql(
        "bob",
        &format!(
            "{theirs} ALTER SYSTEM SET wal_retrieve_retry_interval = 10; SELECT pg_reload_conf();
        CREATE SUBSCRIPTION s CONNECTION '{url}' PUBLICATION p WITH (copy_data = false)"
        ),
    );
    let mut facts = json!({});
    for (name, way) in [("subscription", Way::Subscription), ("ledger", Way::Ledger)] {
        let (_, copy) = way.tables();
        way.turn(rig, true);
        wait(&rig.bob, "bob", &format!("NOT EXISTS (SELECT FROM {copy})"));
        let arrived = "ADD arrived timestamptz DEFAULT clock_timestamp()";
        let stored = match way {
            Way::Subscription => copy,
            Way::Ledger => r#"alice."ours/rows""#,
        };
        rig.bob
            .sql("bob", &format!("ALTER TABLE {stored} {arrived}"));
        wait(&rig.bob, "bob", &way.write(rig, (1, LONE_ROWS), 1, 0.05));
        let delay = rig.bob.sql(
            "bob",
            &format!(
                "SELECT 1000 * extract(epoch FROM percentile_disc(0.5) WITHIN GROUP \
             (ORDER BY arrived - sent)) FROM {stored}; ALTER TABLE {stored} DROP arrived"
            ),
        );
        facts["lone row, p50 ms"][name] = json!(delay.parse::<f64>().expect("a number"));
        for (size, first) in [(10, LONE_ROWS + 1), (1000, LONE_ROWS + 1 + rows)] {
            way.turn(rig, false);
            let all_there = way.write(rig, (first, rows), size, 0.0);
            let (before, start) = (processor_seconds(rig, &[]), Instant::now());
            way.turn(rig, true);
            wait(&rig.bob, "bob", &all_there);
            let seconds = start.elapsed().as_secs_f64();
            let mut spent = match way {
                Way::Ledger => processor_seconds(rig, &["share", "apply"]),
                Way::Subscription => processor_seconds(rig, &[]),
            };
            to_us_per_row(&mut spent, &before, rows);
            spent.retain(|who, _| matches!(way, Way::Ledger) || *who != "members");
            facts[format!("transactions of {size}")][name] = cost(&spent, rows, seconds);
        }
        way.turn(rig, false);
    }
    for name in ["transactions of 10", "transactions of 1000"] {
        let us = |way: &str| {
            facts[name][way]["processor µs a row"]
                .as_f64()
                .expect("a number")
        };
        facts[name]["ratio"] = ratio(us("ledger"), us("subscription"));
    }
    facts
}

/// Measures a backlog of `rows` rows on a new ledger. They are encrypted unless `audience`, which
/// has further arguments for `share`, is empty.
fn streamed_once(rig: &mut Rig, audience: &[&str], key: &str, rows: u64, size: u64) -> Value {
    let copy = if audience.is_empty() {
        "alice.ours"
    } else {
        "alice_for_bob.ours"
    };
    rig.alice
        .sql("alice", &format!("CREATE TABLE ours {COLUMNS}"));
    rig.apply(&[]);
    rig.share(&[&["--tables", "ours"], audience].concat());
    wait(&rig.bob, "bob", &format!("NOT EXISTS (SELECT FROM {copy})"));
    let words = rig.kill("share");
    let values = ROW.replacen("id", key, 1);
    let last = rig.alice.sql(
        "alice",
        &format!(
            "DO $$ BEGIN FOR lowest IN 1..{rows} BY {size} LOOP
                INSERT INTO ours SELECT {values}
                FROM generate_series(lowest::int8, lowest + {size} - 1) n, CAST(n AS int) id;
                COMMIT;
            END LOOP; END $$;
            SELECT {key} FROM CAST({rows} AS int8) n"
        ),
    );
    let (before, start) = (processor_seconds(rig, &["apply"]), Instant::now());
    rig.start("share", &Vec::from_iter(words.iter().map(String::as_str)));
    let is_there = format!("EXISTS (SELECT FROM {copy} WHERE id = {last})");
    wait(&rig.bob, "bob", &is_there);
    let seconds = start.elapsed().as_secs_f64();
    let mut spent = processor_seconds(rig, &["share", "apply"]);
    to_us_per_row(&mut spent, &before, rows);
    cost(&spent, rows, seconds)
}

fn cost(us_per_row: &BTreeMap<&str, f64>, rows: u64, seconds: f64) -> Value {
    json!({
        "processor µs a row": (10.0 * us_per_row.values().sum::<f64>()).round() / 10.0,
        "of which": us_per_row,
        "rows a second": (rows as f64 / seconds).round(),
    })
}

fn ratio(ours: f64, theirs: f64) -> Value {
    json!((10.0 * ours / theirs).round() / 10.0)
}

/// Converts total processor seconds to the microseconds per row that were spent since `before`.
fn to_us_per_row(spent: &mut BTreeMap<&str, f64>, before: &BTreeMap<&str, f64>, rows: u64) {
    for (who, spent) in spent {
        let seconds = *spent - before.get(who).unwrap_or(&0.0);
        *spent = (seconds * 1e7 / rows as f64).round() / 10.0;
    }
}

fn copied(rig: &mut Rig, rows: u64) -> Value {
    rig.alice.sql(
        "alice",
        &format!(
            "CREATE TABLE ours {COLUMNS};
        INSERT INTO ours SELECT {ROW} FROM generate_series(1, {rows}) id; VACUUM ANALYZE"
        ),
    );
    let start = Instant::now();
    let dump = rig
        .alice
        .tool("pg_dump")
        .arg("alice")
        .stdout(Stdio::piped())
        .spawn();
    let mut dump = dump.expect("it starts");
    let dumped = dump.stdout.take().expect("piped");
    run(rig.bob.tool("psql").args(["-Xq", "bob"]).stdin(dumped)).expect("it is restored");
    assert!(dump.wait().expect("it ends").success());
    let theirs = start.elapsed().as_secs_f64();
    rig.apply(&[]);
    rig.wait_for_log("apply", "applies the shared tables");
    let (before, start) = (processor_seconds(rig, &["apply"]), Instant::now());
    rig.share(&["--tables", "ours"]);
    wait(
        &rig.bob,
        "bob",
        &format!("EXISTS (SELECT FROM alice.ours WHERE id = {rows})"),
    );
    let ours = start.elapsed().as_secs_f64();
    let mut spent = processor_seconds(rig, &["share", "apply"]);
    to_us_per_row(&mut spent, &before, rows);
    assert_eq!(
        rig.bob.sql("bob", "SELECT count(*) FROM alice.ours"),
        rows.to_string()
    );
    let start = Instant::now();
    assert_eq!(rig.check().1, Some(0));
    let check = start.elapsed().as_secs_f64();
    json!({
        "seconds": { "pg_dump | psql": theirs, "ledger": ours, "check": check },
        "ratio": ratio(ours, theirs),
        "processor µs a row": spent,
        "peak MiB": BTreeMap::from(["share", "apply", "bob"].map(|it| (it, peak_mib(rig.id(it))))),
    })
}

pub(crate) fn wait(server: &Server, database: &str, condition: &str) {
    assert!(
        server.comes_true(database, condition, SECONDS_MAX),
        "{condition}"
    );
}

/// Returns the processor time used so far by the databases, the members and each of `programs`.
fn processor_seconds(rig: &Rig, programs: &[&'static str]) -> BTreeMap<&'static str, f64> {
    let members = MEMBERS.iter().map(|name| with_children(rig.id(name)));
    let databases = with_children(rig.alice.id()) + with_children(rig.bob.id());
    let programs = programs
        .iter()
        .map(|name| (*name, with_children(rig.id(name))));
    let rest = [("members", members.sum()), ("databases", databases)];
    programs.chain(rest).collect()
}

/// Returns the processor seconds of a process and its children, including those that have exited.
/// See proc(5).
fn with_children(id: u32) -> f64 {
    let all = fs::read_dir("/proc").expect("Linux has it").flatten();
    let ticks = all.filter_map(|process| {
        let stat = fs::read_to_string(process.path().join("stat")).ok()?;
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let is_ours = [stat.split(' ').next()?, fields[1]].contains(&&id.to_string()[..]);
        is_ours.then(|| {
            fields[11..15]
                .iter()
                .flat_map(|it| it.parse::<f64>())
                .sum::<f64>()
        })
    });
    ticks.sum::<f64>() / 100.0
}

fn peak_mib(id: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
}
