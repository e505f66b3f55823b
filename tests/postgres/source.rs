//! Helpers that compare alice's database with the ledger, independently of `apply` and
//! `share --check`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use consortium::tables::{Row, Schema};
use serde_json::Value;

use super::postgres::{Server, run};
use super::{Rig, assert_says};

/// A `psql` session that stays open until it is dropped.
pub(crate) struct Session(Child);

impl Session {
    /// Opens a session with alice's server, and returns once it has run `statements`.
    pub(crate) fn open(rig: &Rig, database: &str, statements: &str) -> Self {
        Self::open_at(&rig.alice, database, statements)
    }

    pub(crate) fn open_at(server: &Server, database: &str, statements: &str) -> Self {
        let mut psql = server.tool("psql");
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", database]);
        let child = psql.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut session = Self(child.expect("psql starts"));
        session.run(statements);
        session
    }

    /// Sends `statements` without waiting for them.
    pub(crate) fn send(&mut self, statements: &str) {
        let input = self.0.stdin.as_mut().expect("a pipe");
        writeln!(input, "{statements};").expect("psql reads its input");
    }

    pub(crate) fn run(&mut self, statements: &str) {
        self.send(&format!("{statements}; SELECT 'done'"));
        let output = BufReader::new(self.0.stdout.as_mut().expect("a pipe"));
        let mut lines = output.lines().map_while(Result::ok);
        assert!(lines.any(|line| line == "done"), "{statements} failed");
    }

    /// Returns the output of `query`, or `None` if it fails. The session stays open either way.
    pub(crate) fn try_query(&mut self, query: &str) -> Option<String> {
        let input = self.0.stdin.as_mut().expect("a pipe");
        writeln!(
            input,
            "\\unset ON_ERROR_STOP\n{query};\n\\echo failed: :ERROR"
        )
        .expect("psql reads its input");
        let mut rows = Vec::new();
        for line in BufReader::new(self.0.stdout.as_mut().expect("a pipe")).lines() {
            let line = line.expect("psql prints text");
            match line.as_str() {
                "failed: true" => return None,
                "failed: false" => return Some(rows.join("\n")),
                _ => rows.push(line),
            }
        }
        panic!("psql has ended during {query}");
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.0.kill().ok(); // It has already ended if its server has.
        self.0.wait().expect("psql ends");
    }
}

impl Rig {
    pub(crate) fn alter(&self, statements: &str) -> String {
        self.alice.sql("alice", statements)
    }

    /// Returns the entries under `_tables/alice/PREFIX`.
    pub(crate) fn stored(&self, prefix: &str) -> Vec<Value> {
        let prefix = format!("_tables/alice/{prefix}");
        let listing = self.json(&["list", &prefix, "--dir", "alice"]);
        listing["entries"].as_array().expect("entries").clone()
    }

    pub(crate) fn schema(&self, table: &str) -> Option<Schema> {
        let key = format!("_tables/alice/schema/{table}");
        let json = run(&mut self.command(&["get", &key, "--dir", "alice"])).ok()?;
        Some(Schema::read(json.as_bytes()).expect("a valid schema"))
    }

    /// Waits until the ledger's table `name` is complete, and has the columns and rows of `query`.
    pub(crate) fn shares_as(&mut self, name: &str, query: &str) {
        let printed = self.alter(&format!(
            "\\pset tuples_only off\n\\pset footer off\n\\pset null NULL\n{query}"
        ));
        let mut want: Vec<&str> = printed.lines().collect();
        want[1..].sort_unstable();
        self.until(query, |rig| {
            let Some(schema) = rig.schema(name).filter(|it| it.copied.is_some()) else {
                return false;
            };
            let line = |entry: &Value| {
                let row = Row::read(&schema, entry["value"].as_str()?.as_bytes())?;
                let values = row.values.iter().map(|it| it.as_deref().unwrap_or("NULL"));
                Some(values.collect::<Vec<_>>().join("|"))
            };
            let rows = rig.stored(&format!("table/{name}/"));
            let mut got: Vec<String> = rows.iter().map(|it| line(it).unwrap_or_default()).collect();
            got.sort_unstable();
            let names: Vec<&str> = schema.columns.iter().map(|it| &it.name[..]).collect();
            got.insert(0, names.join("|"));
            got == want
        });
    }

    pub(crate) fn shares(&mut self, table: &str) {
        self.shares_as(table, &format!("TABLE {table}"));
    }

    /// Waits until the ledger says that `table` is no longer shared, and returns the reason.
    pub(crate) fn ends(&mut self, table: &str) -> String {
        let reason = |rig: &Self| rig.schema(table).and_then(|schema| schema.ended);
        self.until("the end of a table", |rig| reason(rig).is_some());
        reason(self).expect("it was waited for")
    }

    /// Returns the number of comparisons of `table` that were announced on the ledger.
    pub(crate) fn comparisons(&self, table: &str) -> usize {
        let key = format!("_tables/alice/schema/{table}");
        let history = self.json(&["history", &key, "--dir", "alice"]);
        let versions = history["entries"].as_array().expect("entries").iter();
        let versions = versions.map(|entry| entry["value"].as_str().expect("a schema"));
        let mut is_pending: Vec<bool> =
            versions.map(|it| it.contains(r#""copied":null"#)).collect();
        is_pending.dedup();
        is_pending.into_iter().filter(|it| *it).count()
    }

    /// Returns what `share --check` finds, and its exit code.
    pub(crate) fn check_source(&self) -> (Value, Option<i32>) {
        let url = self.alice.url("alice");
        let words = ["share", &url, "--dir", "alice", "--check", "-o", "json"];
        let output = self.command(&words).output().expect("it runs");
        let found = serde_json::from_slice(&output.stdout);
        let said = String::from_utf8_lossy(&output.stderr);
        (
            found.unwrap_or_else(|_| panic!("{said}")),
            output.status.code(),
        )
    }

    /// Waits until `status` at alice's contains `what`.
    pub(crate) fn status_says(&mut self, what: &str) {
        self.prints(&["status", "--dir", "alice"], what);
    }

    /// Starts `share`, and waits until it has shared all of its tables.
    pub(crate) fn share_until_ready(&mut self, options: &[&str]) {
        self.share(options);
        self.wait_for_log("share", "alice shares");
    }

    /// Starts `share`, which must stop with a message that contains `why`.
    #[track_caller]
    pub(crate) fn share_stops(&mut self, options: &[&str], why: &str) {
        self.share(options);
        assert_says(&self.stopped("share"), why);
    }

    /// Stops alice's server with `signal`, and starts it again.
    pub(crate) fn restart_source(&mut self, signal: &str) {
        self.alice.stop(signal);
        self.alice.start();
    }

    /// Waits until `condition` holds in alice's database.
    pub(crate) fn holds(&mut self, condition: &str) {
        self.until(condition, |rig| rig.alice.comes_true("alice", condition, 1));
    }
}
