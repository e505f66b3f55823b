//! Makes the front of a table raise an error for a missing value, which SQL would skip as a null.
//!
//! A query fails only if it reads such a value, so it still works if its other conditions have
//! ruled the row out. PostgreSQL evaluates the cheapest condition first. The columns therefore call
//! functions of three costs, in the order of how likely a row is to have their values. For example,
//! `total > 5 AND seller = 'volt'` never reads the hidden total of another seller.
//!
//! A record in breach has no values, except for the fields that say which record it is and whom it
//! concerns. Without those, one partner's breach would fail the queries about all others.
//!
//! An index no longer serves a column that is checked. The ledger enforces the fields of an
//! ordinary space, so its table gets the checks only once a row has had a problem.
//!
//! Invariants:
//! - No column of a front reads as null because its value is missing, unless the session allows it.
//!   Tested by `a_query_fails_exactly_if_it_reads_a_missing_value`.

use std::collections::BTreeMap;

use consortium_rulebook::{Field, Kind, Space};
use postgres_protocol::escape::escape_literal;
use serde::{Deserialize, Serialize};

use super::columns::Column;
use super::table::Table;
use crate::apply::fault::Trouble;
use crate::apply::front::Shape;
use crate::connect::quoted;
use crate::statements::Statements;

/// Which rows can lack the value of a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    /// It is a company, a reference or a part of the key, so even a record in breach has it.
    Identifying,
    /// Each row that has a record has it.
    Ordinary,
    /// It can also be hidden.
    #[default]
    Private,
}

impl Role {
    pub(super) fn of(field: &Field, space: &Space) -> Self {
        let mut key_fields = space.key.iter().flat_map(|template| template.fields());
        if field.is_private() {
            Self::Private
        } else if matches!(field.kind, Kind::Member | Kind::Reference { .. })
            || key_fields.any(|name| name == field.name)
        {
            Self::Identifying
        } else {
            Self::Ordinary
        }
    }

    fn function(self) -> &'static str {
        match self {
            Self::Identifying => "consortium.require_value_first",
            Self::Ordinary => "consortium.require_value_next",
            Self::Private => "consortium.require_value_last",
        }
    }
}

impl Table<'_> {
    /// Makes the front check its values if a row can now lack one.
    pub(super) async fn review_checks(self) -> Result<(), Trouble> {
        if !self.can_lack_values().await? {
            return Ok(());
        }

        let shape = self.front().shape().await?;
        if shape.checks_values {
            return Ok(());
        }
        self.define_front(&self.space.columns, &shape).await
    }

    /// Like [`Table::review_checks`], but also makes the front show all columns.
    pub(super) async fn review_front(self) -> Result<(), Trouble> {
        let shape = self.front().shape().await?;
        if !shape.is_complete || !shape.checks_values && self.can_lack_values().await? {
            self.define_front(&self.space.columns, &shape).await?;
        }
        Ok(())
    }

    /// Defines the front for these typed `columns`. It keeps its checks once it has them, because
    /// a transaction with an older snapshot may still see the row that needed them.
    pub(super) async fn define_front(
        self,
        columns: &[Column],
        shape: &Shape,
    ) -> Result<(), Trouble> {
        let mut checks = BTreeMap::new();
        if shape.checks_values || self.can_lack_values().await? {
            checks = self.checks(columns, shape);
        }
        Ok(self.front().define(shape, &checks).await?)
    }

    async fn can_lack_values(self) -> Result<bool, Trouble> {
        let space = self.space;
        if space.has_private_fields || space.is_confidential || space.is_forgettable {
            return Ok(true);
        }

        // The order makes the server use the index of these rows, whatever its statistics say.
        let table = self.qualified();
        let ask = format!("SELECT FROM {table} WHERE problem IS NOT NULL ORDER BY height LIMIT 1");
        Ok(self.client.finds(&ask, &[]).await?)
    }

    /// Returns the expressions that replace columns in the front.
    fn checks<'c>(self, columns: &'c [Column], shape: &'c Shape) -> BTreeMap<&'c str, String> {
        let table = self.literal();
        let mut checks = BTreeMap::new();

        // The application may have dropped a mark.
        let marks = self.space.marks.as_ref();
        let present = |name: &String| shape.columns.iter().find(|own| *own == name);
        let hidden_fields = match marks.and_then(|marks| present(&marks.hidden_fields)) {
            Some(name) => quoted(name),
            None => "NULL::jsonb".into(),
        };
        let mut outline = "NULL".to_owned();
        if let Some(name) = marks.and_then(|marks| present(&marks.breach)) {
            let line = |number| format!("split_part({}, E'\\n', {number})", quoted(name));
            checks.insert(&name[..], line(1));
            outline = line(2);
        }

        for name in ["value", "raw"] {
            let function = Role::Private.function();
            let lack = format!(
                "CASE WHEN {name} IS NULL THEN 'The column problem says why.'
                    ELSE 'The record has hidden fields, so use the columns of the others.' END"
            );
            let check = format!(
                "CASE WHEN {name} IS NULL OR {hidden_fields} <> '{{}}'
                    THEN {function}({name}, {table}, '{name}', {lack}, NULL) ELSE {name} END"
            );
            checks.insert(name, check);
        }

        for column in columns {
            let name = quoted(&column.name);
            let field = escape_literal(&column.field);
            let function = column.role.function();
            let outline = match column.role {
                Role::Identifying => &outline[..],
                Role::Ordinary | Role::Private => "NULL",
            };

            // Nothing is lacking if the record has no such field.
            let lack = format!(
                "CASE WHEN value IS NULL OR jsonb_typeof(value) <> 'object'
                        OR value -> {field} <> 'null' THEN 'The column problem says why.'
                    ELSE 'The field is hidden as ' || ({hidden_fields} ->> {field}) || '.' END"
            );
            let check = format!("{function}({name}, {table}, {field}, {lack}, {outline})");
            checks.insert(&column.name[..], format!("coalesce({name}, {check})"));
        }
        checks
    }
}
