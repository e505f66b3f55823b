//! `share` and `apply` leave the other clients of PgBouncer alone.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use super::postgres::Server;
use super::{assert_says, pair};

/// Selects the session state and the objects that `share` or `apply` could leave behind.
const TRACES: &str = "SELECT (SELECT count(*) FROM pg_settings
        WHERE source = 'session' AND name NOT IN ('application_name', 'client_encoding')),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'),
    (SELECT count(*) FROM pg_prepared_statements), (SELECT count(*) FROM pg_publication),
    to_regnamespace('consortium')";

/// A PgBouncer with a socket next to its server's.
pub(super) struct Pooler(Child);

impl Pooler {
    /// Offers the database `bob` under the name of each pool mode, and as `small` with the pool
    /// that the manual asks for.
    fn start(server: &Server) -> Option<Self> {
        let socket = server.socket().display();
        let pools = ["session", "transaction", "statement"].map(|mode| {
            format!("{mode} = host={socket} dbname=bob user=postgres pool_mode={mode}\n")
        });
        let small = format!("small = host={socket} dbname=bob user=postgres pool_size=3\n");
        Self::with_pools(server, &(pools.concat() + &small))
    }

    pub(super) fn with_pools(server: &Server, pools: &str) -> Option<Self> {
        let file = server.socket().join("pooler.ini");
        let settings = format!(
            "[databases]\n{pools}[pgbouncer]\nunix_socket_dir = {}\nauth_type = any\n\
             server_login_retry = 1\n",
            server.socket().display()
        );
        fs::write(&file, settings).expect("written");
        let owner = server.socket().metadata().expect("a directory");
        let child = ["/usr/sbin/pgbouncer", "pgbouncer"]
            .iter()
            .find_map(|program| {
                let mut command = Command::new(program);
                command.uid(owner.uid()).gid(owner.gid());
                command.arg(&file).stderr(Stdio::null()).spawn().ok()
            });
        if child.is_none() {
            consortium_testing::skip("PgBouncer is not installed");
        }
        child.map(Self)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        self.0.kill().ok(); // It has already exited if it could not start.
        self.0.wait().expect("the process exits");
    }
}

#[test]
fn a_pool_that_shares_sessions_is_refused_untouched_and_apply_works_in_session_mode() {
    let Some(mut rig) = pair() else { return };
    let Some(_pooler) = Pooler::start(&rig.bob) else {
        return;
    };
    for mode in ["transaction", "statement"] {
        let url = rig.bob.url(mode) + "&port=6432";
        rig.until("the pooler", |rig| rig.bob.try_sql(&url, "").is_ok());
        for command in [
            &["apply"][..],
            &["apply", "--check"],
            &["share", "--all-tables"],
            &["share", "--end"],
        ] {
            rig.start("pooled", &[command, &[&url, "--dir=bob"]].concat());
            assert_says(
                &rig.stopped("pooled"),
                "pooler in transaction or statement mode",
            );
        }
        assert_eq!(rig.bob.sql(&url, TRACES), "0|0|0|0|");
    }
    rig.alter("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    rig.share(&["--tables=t"]);
    rig.done(&["space", "create", "notes/", "--writers=bob", "--dir=bob"]);
    let small = rig.bob.url("small") + "&port=6432";
    let outbox = ["--spaces=notes/", "--outbox", "--dir=bob"];
    rig.start("apply", &[&["apply", &small][..], &outbox].concat());
    rig.equal("t");
    rig.until("a request of the outbox", |rig| {
        let request = "SELECT ledger.put('1', 'notes/1', 'due')";
        rig.bob.try_sql("bob", request).as_deref() == Ok("executed")
    });

    // PgBouncer passes replication connections through since version 1.23.
    let url = rig.bob.url("session") + "&port=6432";
    let replication = format!("{url}&replication=database");
    rig.start("pooled", &["share", &url, "--all-tables", "--dir=bob"]);
    if rig.bob.try_sql(&replication, "IDENTIFY_SYSTEM").is_ok() {
        rig.wait_for_log("pooled", "bob shares");
    } else {
        assert_says(
            &rig.stopped("pooled"),
            "cannot replicate through the connection pooler",
        );
        assert_eq!(rig.local("SELECT count(*) FROM pg_publication"), "0");
    }
}
