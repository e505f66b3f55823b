//! The view through which applications read a copy, so that a query is right or fails.
//!
//! PostgreSQL can refuse to read a table only through row-level security, which exempts superusers
//! and is never consulted for an empty result. The rows are therefore in a table `NAME/rows`, and
//! `NAME` is a view of it, which we call its *front*. The front has one condition, which is
//! evaluated once for each query and raises an error unless the copy is current. `current.sql` has
//! the functions that decide.
//!
//! The caller can replace columns with expressions, as `sql::checks` does for missing values.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;
use tokio_postgres::{Client, Error};

use super::copy::{SERIAL, rows_table};
use crate::connect::{qualified, quoted};
use crate::statements::Statements;

/// Describes the table `$1` without the column `$3`, and its front `$2`.
const SHAPE: &str = "
    SELECT ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = $1::regclass
            AND attnum > 0 AND NOT attisdropped AND attname <> $3 ORDER BY attnum),
        ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = to_regclass($2)
            AND attnum > 0 ORDER BY attnum),
        (SELECT array_to_string(reloptions, ', ') FROM pg_class WHERE oid = to_regclass($2)),
        EXISTS (SELECT FROM pg_rewrite r
            JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
            WHERE ev_class = to_regclass($2)
                AND refobjid = 'consortium.require_value_last'::regproc)";
/// Returns the statements that copy the comments of the table `$1` to its front `$2`, as far as
/// that has none.
const COMMENTS: &str = "
    SELECT coalesce(string_agg(format('COMMENT ON COLUMN %s.%I IS %L', $2, attname, comment), ';'),
        '')
    FROM pg_attribute stored JOIN pg_attribute shown USING (attname),
        col_description(stored.attrelid, stored.attnum) comment
    WHERE stored.attrelid = $1::regclass AND shown.attrelid = $2::regclass
        AND comment IS NOT NULL AND col_description(shown.attrelid, shown.attnum) IS NULL";

/// The front of one copy.
#[derive(Clone, Copy)]
pub(super) struct Front<'a> {
    pub(super) client: &'a Client,
    /// The member or audience that shares the table. A space has none.
    pub(super) owner: Option<&'a str>,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

/// The columns and options of a front, according to the catalog.
pub(super) struct Shape {
    /// The columns that the front should have.
    pub(super) columns: Vec<String>,
    /// Whether the front exists, and has exactly those.
    pub(super) is_complete: bool,
    /// Whether the front raises an error for a missing value.
    pub(super) checks_values: bool,
    /// The options that the operator has set on the front.
    options: Option<String>,
}

impl Front<'_> {
    /// Returns the quoted name of the view.
    pub(super) fn view(self) -> String {
        qualified(self.namespace, self.name)
    }

    /// Returns the quoted name of the table.
    pub(super) fn table(self) -> String {
        qualified(self.namespace, &rows_table(self.name))
    }

    pub(super) async fn shape(self) -> Result<Shape, Error> {
        let table = self.table();
        let view = self.view();
        let found = self.client.row(SHAPE, &[&table, &view, &SERIAL]).await?;

        let columns: Vec<String> = found.get(0);
        Ok(Shape {
            is_complete: found.get::<_, Vec<String>>(1) == columns,
            columns,
            options: found.get(2),
            checks_values: found.get(3),
        })
    }

    /// Locks the view and then the table. A query takes its locks in that order, so altering the
    /// table first could cause a deadlock.
    pub(super) async fn lock(self) -> Result<(), Error> {
        let view = self.view();
        let ask = "SELECT FROM pg_class WHERE oid = to_regclass($1) AND relkind = 'v'";
        if self.client.finds(ask, &[&view]).await? {
            self.client.batch_execute(&format!("LOCK {view}")).await?;
        }
        Ok(())
    }

    /// Returns the query of a front with `columns`, some of which have `expressions`.
    pub(super) fn query(self, columns: &[String], expressions: &BTreeMap<&str, String>) -> String {
        let output = |column: &String| match expressions.get(&column[..]) {
            Some(expression) => format!("{expression} AS {}", quoted(column)),
            None => quoted(column),
        };
        let outputs = Vec::from_iter(columns.iter().map(output)).join(", ");

        let table = self.table();
        let owner = self.owner.map_or_else(|| "NULL".into(), escape_literal);
        let name = escape_literal(self.name);
        format!(
            "SELECT {outputs} FROM {table}
            WHERE (SELECT consortium.require_current({owner}, {name}))"
        )
    }

    /// Creates or replaces the front. That can add columns, but cannot drop or rename any.
    pub(super) async fn define(
        self,
        shape: &Shape,
        expressions: &BTreeMap<&str, String>,
    ) -> Result<(), Error> {
        let view = self.view();
        let options = match &shape.options {
            Some(options) => format!("WITH ({options})"),
            None => String::new(),
        };
        let query = self.query(&shape.columns, expressions);
        let define = format!("CREATE OR REPLACE VIEW {view} {options} AS {query}");
        self.client.batch_execute(&define).await?;

        let table = self.table();
        let comments = self.client.row(COMMENTS, &[&table, &view]).await?;
        self.client.batch_execute(comments.get(0)).await
    }

    /// Adds the table's missing columns to the front.
    pub(super) async fn complete(self) -> Result<(), Error> {
        let shape = self.shape().await?;
        if !shape.is_complete {
            self.define(&shape, &BTreeMap::new()).await?;
        }
        Ok(())
    }
}
