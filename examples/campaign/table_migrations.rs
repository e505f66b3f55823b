//! A benchmark that runs twenty Django migrations and a full comparison under `pgbench` load.
//!
//! It fails if `share` makes a query of the owner wait for more than a second, or if a copy, which
//! has a view on it, does not follow without an operator. A session samples the server's lock
//! waits, so that waits for the migrations' own locks are not counted.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use clap::Args;
use serde_json::{Value, json};

use super::postgres::run;
use super::rig::Rig;
use super::{Lacking, Plan, tables};

const MIGRATIONS: &str = include_str!("table_migrations.py");
/// The longest wait that `share` may cause.
const WAIT_SECONDS_MAX: f64 = 1.0;

/// The load uses only columns that no migration renames or drops. Each statement is a transaction
/// of its own, because the load would otherwise deadlock with the migrations themselves.
const LOAD: &str = r"
    \set id random(1, :rows)
    UPDATE shop_customer SET visits = visits + 1 WHERE id = :id;
    UPDATE shop_order SET quantity = quantity + 1 WHERE id = :id;
    SELECT * FROM shop_order WHERE id = :id;";

/// Records, every 10 ms, the queries that wait for a lock of `share`. A query that waits behind one
/// of them began to wait later, so it need not be recorded.
const SAMPLE: &str = "DO $$ BEGIN LOOP
    PERFORM pg_stat_clear_snapshot();
    INSERT INTO unshared.waits SELECT pid, query_start, clock_timestamp() FROM pg_stat_activity
    WHERE wait_event_type = 'Lock' AND application_name <> 'consortium' AND pg_blocking_pids(pid)
        && ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'consortium');
    COMMIT; PERFORM pg_sleep(0.01);
    END LOOP; END $$";
const LONGEST_WAIT: &str = "SELECT coalesce(max(seconds), 0) FROM (
    SELECT extract(epoch FROM max(seen) - min(seen)) + 0.01 AS seconds
    FROM unshared.waits GROUP BY pid, started) waits";

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of rows in each of the two large tables
    #[arg(long, default_value_t = 100_000)]
    rows: u64,
    /// A Python interpreter that has the packages django and psycopg
    #[arg(long, value_name = "FILE", default_value = "python3")]
    python: PathBuf,
}

/// A child process that is killed when this is dropped.
struct Background(Child);

impl Background {
    fn start(command: &mut Command) -> Self {
        Self(command.stdout(Stdio::null()).spawn().expect("it starts"))
    }

    fn is_running(&mut self) -> bool {
        self.0.try_wait().expect("it is our child").is_none()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.0.kill().ok(); // It may have ended already.
        self.0.wait().ok();
    }
}

pub(crate) fn campaign(plan: &Plan, arguments: &Arguments) -> Result<Value, Lacking> {
    let import = ["-c", "import django, psycopg; print(django.__version__)"];
    let django = run(Command::new(&arguments.python).args(import));
    let django = django.map_err(|_| Lacking("Python with django and psycopg (--python)".into()))?;
    let mut rig = tables::rig(plan)?;
    let rows = arguments.rows;
    migrate(&rig, arguments, 0);
    rig.alice.sql(
        "alice",
        &format!(
            "INSERT INTO shop_customer (name, visits, fax)
                SELECT md5(n::text), 0, n FROM generate_series(1, {rows}) n;
            INSERT INTO shop_order (customer_id, quantity, price, code, day)
                SELECT n, 1, n / 100.0, n, current_date - n % 999 FROM generate_series(1, {rows}) n;
            CREATE SCHEMA unshared;
            CREATE TABLE unshared.waits (pid int, started timestamptz, seen timestamptz); ANALYZE"
        ),
    );
    let script = rig.path("load.sql");
    fs::write(&script, LOAD).expect("the script can be written");
    let per_second = plan.size.per_second.map_or(100, u32::from);
    let mut pgbench = rig.alice.tool("pgbench");
    pgbench.args(["-n", "-c4", "-T86400", &format!("-R{per_second}")]);
    pgbench.args([&format!("-Drows={rows}"), "-f"]).arg(script);
    let mut load = Background::start(pgbench.arg("alice"));
    let mut sampler = Background::start(rig.alice.tool("psql").args(["-Xc", SAMPLE, "alice"]));
    rig.share(&["--schema", "public"]);
    rig.apply(&["--history"]);
    tables::wait(&rig.bob, "bob", "EXISTS (SELECT FROM alice.shop_order)");
    rig.bob.sql(
        "bob",
        "CREATE VIEW sales AS SELECT o.id, name, price, day
        FROM alice.shop_order o JOIN alice.shop_customer c ON c.id = customer_id",
    );

    let mut steps = Vec::new();
    for number in 1.. {
        let start = Instant::now();
        let what = migrate(&rig, arguments, number);
        if what.is_empty() {
            break;
        }
        steps.push(format!("{what}: {:.1} s", start.elapsed().as_secs_f64()));
        eprintln!("{what}");
    }
    rig.confirm_all();

    let start = Instant::now();
    let is_settled = format!(
        "(SELECT count(*) FROM alice.django_migrations) = {} + 1 AND NOT EXISTS (
            SELECT FROM consortium.tables WHERE state IN ('comparing', 'converting'))",
        steps.len()
    );
    tables::wait(&rig.bob, "bob", &is_settled);
    let catching_up = start.elapsed().as_secs_f64();
    let check = [
        "share",
        &rig.alice.url("alice"),
        "--dir",
        "alice",
        "--check",
    ];
    let start = Instant::now();
    let mut violations = Vec::from_iter(run(&mut rig.command(&check)).err());
    let comparing = start.elapsed().as_secs_f64();
    if !load.is_running() || !sampler.is_running() {
        violations.push("pgbench or the sampling of waits has failed".into());
    }
    drop(load);
    let is_quiet = "pg_stat_clear_snapshot() IS NOT NULL \
        AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgbench')";
    tables::wait(&rig.alice, "alice", is_quiet);
    for table in ["shop_customer", "shop_order", "shop_label"] {
        rig.equal(table);
    }
    assert_eq!(
        rig.bob.sql("bob", "SELECT count(*) FROM sales"),
        rows.to_string()
    );
    if rig.check().1 != Some(0) {
        violations.push("the copies differ from the ledger".into());
    }
    let longest_wait = rig.alice.sql("alice", LONGEST_WAIT).parse::<f64>();
    let longest_wait = longest_wait.expect("a number");
    if longest_wait > WAIT_SECONDS_MAX {
        violations.push(format!("a query waited {longest_wait} s for share"));
    }
    let facts = json!({
        "postgresql": rig.alice.sql("alice", "SHOW server_version"),
        "django": django,
        "migrations": steps,
        "seconds until the copies had followed": catching_up,
        "seconds for share --check": comparing,
        "longest wait for share in seconds": longest_wait,
        "pauses of apply": rig.log("apply").matches("are paused").count(),
    });
    Ok(json!({ "campaign": "table-migrations", "facts": facts, "violations": violations }))
}

/// Applies one migration and returns its description, which is empty after the last one.
fn migrate(rig: &Rig, arguments: &Arguments, number: usize) -> String {
    let mut python = Command::new(&arguments.python);
    python.args(["-c", MIGRATIONS, &number.to_string()]);
    python.env("PGHOST", rig.alice.socket());
    python.env("PGPORT", rig.alice.port.to_string());
    run(python.env("PGUSER", "postgres")).unwrap_or_else(|why| panic!("{why}"))
}
