//! A campaign of switchovers and crashes under writes and migrations, in which nobody intervenes.
//!
//! The source and the copies are on one pair of servers with synchronous replication, so each
//! failover hits both commands. `share` lists both servers. `apply` and the application connect
//! through PgBouncer. To see the times, run `./test --long --no-capture switchovers`.

use std::os::unix::fs::symlink;
use std::process::{Child, Stdio};
use std::time::Instant;
use std::{fs, mem};

use super::pooling::Pooler;
use super::postgres::{Server, run};
use super::{Rig, pair};

const FAILOVERS: usize = 30;
const SETUP: &str = "CREATE DATABASE bob;
    CREATE TABLE deal (id int PRIMARY KEY, buyer text, amount int, price text, cost text);
    INSERT INTO deal SELECT id, 'bob', 0, 'fair', 'secret' FROM generate_series(1, 200) id;
    INSERT INTO deal SELECT -id, 'carol', 0, 'secret', 'secret' FROM generate_series(1, 200) id;
    CREATE SCHEMA open; CREATE TABLE open.event (id bigserial PRIMARY KEY, n int);
    CREATE TABLE open.round (id int PRIMARY KEY)";
/// Keeps the sum of bob's amounts at zero.
const WRITES: &str = r"\set id random(2, 199)
    BEGIN;
    UPDATE deal SET amount = amount + 1 WHERE abs(id) = :id;
    UPDATE deal SET amount = amount - 1 WHERE id = 200;
    INSERT INTO open.event (n) VALUES (:id);
    DELETE FROM open.event WHERE id % 199 = :id;
    COMMIT;";
/// The first one gives the hidden column the name of the shared one, or undoes that.
const MIGRATIONS: [&str; 5] = [
    "ALTER TABLE deal RENAME price TO was; ALTER TABLE deal RENAME cost TO price;
        ALTER TABLE deal RENAME was TO cost",
    "ALTER TABLE open.event ALTER n TYPE bigint USING n::bigint + 1",
    "ALTER TABLE open.event ALTER n TYPE text",
    "ALTER TABLE deal ADD note text DEFAULT 'secret'",
    "ALTER TABLE deal DROP note",
];

/// The application, which writes until it is dropped.
struct Load(Child);

impl Load {
    fn start(rig: &mut Rig, url: &str) -> Self {
        rig.until("the pooler", |rig| rig.alice.try_sql(url, "SELECT").is_ok());
        let before = rig.alter("SELECT amount FROM deal WHERE id = 200");
        let mut command = rig.alice.tool("pgbench");
        command
            .args(["-n", "-T3600", "-R10", "-f"])
            .arg(rig.path("writes.sql"))
            .arg(url);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let load = Self(child.expect("pgbench starts"));
        rig.holds(&format!(
            "(SELECT amount FROM deal WHERE id = 200) < {before}"
        ));
        load
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.kill().ok(); // It has already exited if its server has gone.
        self.0.wait().expect("the process exits");
    }
}

/// Makes `primary` wait for the standby `name`, or for none, as a cluster manager would.
fn require_standby(primary: &Server, name: &str) {
    let script = format!(
        "ALTER SYSTEM SET synchronous_standby_names = '{name}';
        SELECT :SERVER_VERSION_NUM >= 170000 AS has_failover_slots \\gset
        \\if :has_failover_slots
        ALTER SYSTEM SET sync_replication_slots = on;
        ALTER SYSTEM SET synchronized_standby_slots = '{name}';
        \\endif
        SELECT pg_reload_conf()"
    );
    primary.sql("postgres", &script);
}

fn arrives(rig: &mut Rig, condition: &str) {
    rig.until(condition, |rig| rig.alice.comes_true("bob", condition, 1));
}

/// Writes `number` for both audiences, and waits until it has arrived in whole transactions.
fn pass_through(rig: &mut Rig, number: usize) {
    rig.alter(&format!(
        "INSERT INTO open.round VALUES ({number});
        INSERT INTO deal VALUES (1000 + {number}, 'bob', 0)"
    ));
    arrives(rig, &format!("{number} IN (TABLE alice.round)"));
    arrives(
        rig,
        &format!("1000 + {number} IN (SELECT id FROM alice_for_bob.deal)"),
    );
    assert_eq!(
        rig.alice
            .sql("bob", "SELECT sum(amount) FROM alice_for_bob.deal"),
        "0"
    );
}

/// Rebuilds the other server as a synchronous standby.
fn attach_standby(rig: &mut Rig, awaits_slots: bool) {
    rig.bob.follow(&rig.alice, "standby");
    require_standby(&rig.alice, "standby");
    rig.holds("EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')");
    if awaits_slots && rig.alter("SELECT :SERVER_VERSION_NUM >= 170000") == "t" {
        let copied = "(SELECT count(*) FROM pg_replication_slots WHERE NOT temporary) = 2";
        rig.until("copies of the slots", |rig| {
            rig.alter("SELECT pg_log_standby_snapshot()");
            rig.bob.comes_true("alice", copied, 1)
        });
    }
}

#[test]
#[ignore = "it takes several minutes"]
fn thirty_failovers_need_nobody_and_disclose_nothing() {
    let Some(mut rig) = pair() else { return };
    rig.alter(SETUP);
    require_standby(&rig.alice, "");
    fs::write(rig.path("writes.sql"), WRITES).expect("written");
    // The pooler follows this link, as it would follow a name in the DNS.
    let link = rig.alice.socket().join("primary");
    symlink(rig.alice.socket(), &link).expect("a link");
    let pools = [("alice", "transaction"), ("bob", "session")].map(|(name, mode)| {
        format!(
            "{name} = host={} user=postgres pool_mode={mode}\n",
            link.display()
        )
    });
    let Some(_pooler) = Pooler::with_pools(&rig.alice, &pools.concat()) else {
        return;
    };
    let [application, copies] = ["alice", "bob"].map(|it| rig.alice.url(it) + "&port=6432");
    let hosts = [&rig.alice, &rig.bob].map(|it| it.socket().display().to_string());
    let source = format!("host={} user=postgres dbname=alice", hosts.join(","));
    let share = ["share", &source, "--dir=alice"];
    let restricted = [
        "--tables=deal",
        "--for=bob",
        "--where=buyer = 'bob'",
        "--columns=id,amount,price",
    ];
    let mut load = Load::start(&mut rig, &application);
    rig.start("apply", &["apply", &copies, "--dir=bob", "--history"]);
    rig.start("share", &[&share[..], &restricted].concat());
    rig.start("open", &[&share[..], &["--schema=open"]].concat());
    pass_through(&mut rig, 0);

    let mut times = Vec::new();
    for round in 1..=FAILOVERS {
        if round % 7 == 0 {
            rig.restart_source("KILL");
            drop(mem::replace(&mut load, Load::start(&mut rig, &application)));
        }
        attach_standby(&mut rig, round % 3 != 0);
        let migration = MIGRATIONS[(round - 1) % MIGRATIONS.len()];
        // The pause varies how far `share` gets with the migration.
        rig.alter(&format!(
            "BEGIN; {migration}; COMMIT; SELECT pg_sleep({round} % 7 * 0.2)"
        ));
        rig.alice.stop(if round % 2 == 0 { "INT" } else { "QUIT" });
        mem::swap(&mut rig.alice, &mut rig.bob);
        fs::remove_file(&link).expect("the link exists");
        symlink(rig.alice.socket(), &link).expect("a link");
        rig.alter("SELECT pg_promote()");
        let promoted = Instant::now();
        load = Load::start(&mut rig, &application);
        pass_through(&mut rig, round);
        times.push(promoted.elapsed());
        println!("failover {round}: {:.1?}", promoted.elapsed());
    }
    drop(load);
    pass_through(&mut rig, FAILOVERS + 1);
    check_copies(&mut rig);
    rig.done(&["apply", &copies, "--dir=bob", "--check"]);
    times.sort();
    let (median, longest) = (times[FAILOVERS / 2], times[FAILOVERS - 1]);
    println!("from a promotion to a new row in the copies: median {median:.1?}, max {longest:.1?}");
}

fn check_copies(rig: &mut Rig) {
    for (source, copy) in [
        (
            "(SELECT id, amount, price FROM deal WHERE buyer = 'bob')",
            "alice_for_bob.deal",
        ),
        ("open.event", "alice.event"),
        ("open.round", "alice.round"),
    ] {
        let digest = "SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM";
        let want = rig.alter(&format!("{digest} {source} t"));
        arrives(rig, &format!("({digest} {copy} t) = '{want}'"));
    }
    let with_history = run(rig.alice.tool("pg_dump").arg("bob")).expect("a dump");
    for seen in [with_history, rig.seen_by("bob")] {
        assert!(seen.contains("fair") && !seen.contains("secret"));
    }
    for member in ["alice", "bob"] {
        rig.succeeds(&["status", "--check", "--dir", member]);
    }
}
