//! Helpers that inspect bob's copies, and that write shared tables to the ledger without `share`.

use serde_json::{Value, json};

use super::{Rig, assert_says};

/// A key within a member's space, and its new value or `None` to delete it.
pub(crate) type Write = (String, Option<String>);

pub(crate) fn put(key: &str, value: impl ToString) -> Write {
    (key.into(), Some(value.to_string()))
}

pub(crate) fn delete(key: &str) -> Write {
    (key.into(), None)
}

/// Returns the schema of a completely shared table, whose key is its first column.
pub(crate) fn schema(columns: &[(&str, &str)]) -> Value {
    let column = |(name, kind): &(&str, &str)| json!({"name": name, "type": kind});
    let all: Vec<Value> = columns.iter().map(column).collect();
    json!({"columns": all, "key": [columns[0].0], "copied": "c"})
}

/// Returns the schema of a table without a key, which has one column of text.
pub(crate) fn keyless_schema(column: &str) -> Value {
    let mut keyless = schema(&[(column, "text")]);
    keyless["format"] = json!(2);
    keyless["key"] = json!("");
    keyless["key_columns"] = json!([]);
    keyless
}

/// Returns a position of `share`, which is in the middle of a transaction if it `is_copying`.
pub(crate) fn position(is_copying: bool) -> Value {
    let totals = json!({"rows": 0, "bytes": 0, "held": 0});
    json!({"source": "s", "run": 1, "step": 1, "lsn": 1, "copying": is_copying, "totals": totals})
}

impl Rig {
    /// Runs statements in bob's database.
    pub(crate) fn local(&self, statements: &str) -> String {
        self.bob.sql("bob", statements)
    }

    /// Runs `statements` in bob's database, which must fail with a message that contains `why`.
    #[track_caller]
    pub(crate) fn rejects(&self, statements: &str, why: &str) {
        let said = self.bob.try_sql("bob", statements).expect_err(statements);
        assert_says(&said, why);
    }

    pub(crate) fn create_space(&self, owner: &str) {
        let space = format!("_tables/{owner}/");
        self.done(&[
            "space",
            "create",
            &space,
            "--writers",
            owner,
            "--dir",
            owner,
        ]);
    }

    /// Writes one transaction as `owner`.
    pub(crate) fn writes(&self, owner: &str, writes: &[Write]) {
        let change = |(key, value): &Write| {
            let key = format!("_tables/{owner}/{key}");
            match value {
                Some(value) => json!({"put": {"key": key, "value": value}}),
                None => json!({"del": {"key": key}}),
            }
        };
        let changes: Vec<Value> = writes.iter().map(change).collect();
        let operation = json!({"transact": {"do": changes}}).to_string();
        self.done(&["submit", "--dir", owner, "--as", owner, &operation]);
    }

    /// Waits until the rows of `table` at bob's, sorted and concatenated, are `rows`.
    pub(crate) fn copy_is(&mut self, table: &str, rows: &str) {
        let all = "coalesce(string_agg(t::text, '' ORDER BY t::text), '')";
        self.arrives(&format!("(SELECT {all} FROM {table} t) = $${rows}$$"));
    }

    /// Waits until the tables of `owner` are paused for a reason that contains `why`.
    pub(crate) fn pauses(&mut self, owner: &str, why: &str) {
        self.arrives(&format!(
            "EXISTS (SELECT FROM consortium.tables
                WHERE owner = '{owner}' AND state = 'paused' AND strpos(detail, $${why}$$) > 0)"
        ));
    }

    /// Waits until `consortium.tables` shows `state` for `table`.
    pub(crate) fn copy_becomes(&mut self, table: &str, state: &str) {
        self.arrives(&format!(
            "(SELECT state FROM consortium.tables WHERE owner || '.' || name = '{table}') \
             = '{state}'"
        ));
    }
}
