//! Creates the copy of a table, and alters it when the owner's definition changes.
//!
//! Columns are matched by their fields, not by their names, so a renamed column keeps its values.
//! The values of a dropped column are saved in `consortium.dropped_values` by default. The caller
//! rolls everything back if a statement fails.

use std::collections::BTreeMap;

use consortium_tables::{Column, Schema, keeps_text};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::copy::{SERIAL, TableCopy, exact_cast, output_text, rows_table, with_suffix};
use super::fault::{ASK_OWNER, Trouble, isolate, try_to};
use super::table::column_of;
use super::{skipped, views};
use crate::connect::{qualified, quoted};
use crate::statements::{Statements, Values};

const COLUMN_NUMBERS: &str = "SELECT attname::text, attnum FROM pg_attribute \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped";
const PRIMARY_KEY: &str =
    "SELECT conname::text FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p'";

/// The database object that has the name of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    Copy,
    /// A relation that `apply` did not create.
    Other,
}

/// The change of an existing copy from one definition to another.
pub(super) struct Migration<'a> {
    pub(super) old: TableCopy<'a>,
    pub(super) new: TableCopy<'a>,
    /// The height of the block whose definition is applied.
    pub(super) height: u64,
    pub(super) saves_dropped_values: bool,
}

/// Returns whether `table` exists, and has the trigger that `apply` puts on its copies.
pub(super) async fn is_copy(client: &Client, table: &str) -> Result<bool, Error> {
    let ask = "SELECT FROM pg_trigger
        WHERE tgrelid = to_regclass($1) AND tgname = 'consortium_copy'";
    client.finds(ask, &[&table]).await
}

pub(super) async fn find(client: &Client, namespace: &str, name: &str) -> Result<Found, Error> {
    let table = qualified(namespace, &rows_table(name));
    if is_copy(client, &table).await? {
        return Ok(Found::Copy);
    }

    let view = qualified(namespace, name);
    let ask = "SELECT WHERE coalesce(to_regclass($1), to_regclass($2)) IS NOT NULL";
    let is_taken = client.finds(ask, &[&table, &view]).await?;
    Ok(if is_taken {
        Found::Other
    } else {
        Found::Nothing
    })
}

/// Returns whether a foreign key refers to `table`. Deleting a row only to insert it again could
/// then delete the application's rows.
pub(super) async fn is_referenced(client: &Client, table: &str) -> Result<bool, Error> {
    let ask = "SELECT FROM pg_constraint WHERE confrelid = $1::regclass";
    client.finds(ask, &[&table]).await
}

pub(super) async fn create(copy: TableCopy<'_>) -> Result<(), Trouble> {
    require_ordinary_names(copy.schema)?;

    let columns: Vec<String> = copy.schema.columns.iter().map(definition).collect();
    let table = copy.storage();
    let columns = columns.join(", ");
    let add_key = add_key(copy);
    let create = format!(
        "CREATE TABLE {table} ({columns}); {add_key};
        CREATE TRIGGER consortium_copy BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
            EXECUTE FUNCTION consortium.refuse()"
    );
    copy.client.batch_execute(&create).await?;
    Ok(copy.front().complete().await?)
}

/// Drops a copy unless another object depends on it, and returns whether it did.
pub(super) async fn drop_copy(client: &Client, namespace: &str, name: &str) -> Result<bool, Error> {
    let named = qualified(namespace, name);
    let table = qualified(namespace, &rows_table(name));
    // A table that the operator has renamed has no front.
    let statements = if is_copy(client, &named).await? {
        format!("DROP TABLE IF EXISTS {table}, {named}")
    } else {
        format!("DROP VIEW IF EXISTS {named}; DROP TABLE IF EXISTS {table}")
    };
    let is_used = SqlState::DEPENDENT_OBJECTS_STILL_EXIST;
    try_to(client, &statements, is_used.code()).await
}

impl<'a> Migration<'a> {
    /// Returns whether rows have other keys on the ledger under the new definition.
    pub(super) fn changes_key(&self) -> bool {
        let is_key = |column: &Column| self.new.schema.key.contains(&column.name);
        let mut kept = self.kept();
        self.old.schema.key_fields() != self.new.schema.key_fields()
            || kept.any(|(old, new)| is_key(new) && !keeps_text(&old.kind, &new.kind))
    }

    pub(super) fn added(&self) -> impl Iterator<Item = &'a Column> + use<'a> {
        only_in(self.new.schema, self.old.schema)
    }

    pub(super) fn dropped(&self) -> impl Iterator<Item = &'a Column> + use<'a> {
        only_in(self.old.schema, self.new.schema)
    }

    /// Returns the old and the new definition of each column that remains.
    fn kept(&self) -> impl Iterator<Item = (&'a Column, &'a Column)> + use<'a> {
        let old = self.old.schema;
        let new = self.new.schema;
        let pair = move |column| Some((column_of(old, new.field(column))?, column));
        new.columns.iter().filter_map(pair)
    }

    /// Returns whether the copy has a row that the backlog neither deletes nor replaces.
    pub(super) async fn has_current_rows(&self) -> Result<bool, Error> {
        let client = self.old.client;
        let table = self.old.storage();
        let key = self.old.key_text();
        let ask = format!(
            "SELECT EXISTS (SELECT convert_to({key}, 'UTF8') FROM {table}
                EXCEPT SELECT key FROM consortium.backlog WHERE owner = $1 AND name = $2)"
        );
        client
            .value(&ask, &[&self.old.owner, &self.old.table])
            .await
    }

    /// Alters the copy, after deleting its rows if `empties` is true, which it must be if the
    /// key changes. Returns notes for the operator.
    pub(super) async fn run(&self, empties: bool) -> Result<Vec<String>, Trouble> {
        require_ordinary_names(self.new.schema)?;

        let client = self.new.client;
        let table = self.new.storage();
        let front = self.new.front();
        if self.old.schema.columns != self.new.schema.columns || self.changes_key() {
            front.lock().await?;
        }
        front.complete().await?;

        let rows = client.rows(COLUMN_NUMBERS, &[&table]).await?;
        let numbers: BTreeMap<String, i16> =
            rows.iter().map(|row| (row.get(0), row.get(1))).collect();

        // A dropped column first gets a new name, because another column may take over its name.
        let mut retired = BTreeMap::new();
        for column in self.dropped() {
            if let Some(number) = numbers.get(&column.name) {
                self.save_values(column).await?;
                let name = with_suffix(&column.name, &format!(" (dropped {number})"));
                retired.insert(&column.name[..], name);
            }
        }

        if empties {
            let delete = format!("DELETE FROM {}", self.old.storage());
            client.batch_execute(&delete).await?;
            skipped::require_none(client, &self.old.storage(), "true", &[]).await?;
        }

        let mut names = retired.clone();
        let renamed = self.kept().filter(|(old, new)| old.name != new.name);
        names.extend(renamed.map(|(old, new)| (&old.name[..], new.name.clone())));
        self.rename(&names).await?;

        let changes_key = self.changes_key();
        let retyped: Vec<_> = self
            .kept()
            .filter(|(old, new)| old.kind != new.kind)
            .collect();
        let columns: Vec<&str> = retyped.iter().map(|(_, new)| &new.name[..]).collect();
        let views = views::drop_dependent(client, &table, &columns, changes_key).await?;

        if changes_key {
            self.drop_key(&names).await?;
        }
        let add = self
            .added()
            .map(|column| format!("ADD {}", definition(column)));
        self.alter(add.collect()).await?;
        self.retype(&retyped, !empties).await?;
        if changes_key {
            client.batch_execute(&add_key(self.new)).await?;
        }

        views::restore(client, &views).await?;
        front.complete().await?;
        self.drop_retired(&retired).await
    }

    /// Drops those columns that nothing uses. `retired` has their former and their present names.
    /// Returns notes for the operator.
    async fn drop_retired(&self, retired: &BTreeMap<&str, String>) -> Result<Vec<String>, Trouble> {
        // Each attempt recreates all views, so we first try to drop the columns together.
        let all = Vec::from_iter(retired.values().map(String::as_str));
        let are_gone = all.len() > 1 && self.drop_columns(&all).await?;

        let mut notes = Vec::new();
        for (column, name) in retired {
            let mut note = format!("the column {column} was dropped");
            if self.saves_dropped_values {
                note += ". Its values are in consortium.dropped_values";
            }
            if !are_gone && !self.drop_columns(&[name]).await? {
                note += &format!(
                    ". It stays in the copy as {name:?} because a view or another object uses it, \
                     but it is no longer updated"
                );
            }

            notes.push(note);
        }
        Ok(notes)
    }

    /// Drops `columns` unless an object of the operator prevents that, and returns whether it did.
    /// A view cannot lose a column, so the front and the views on it are created again.
    async fn drop_columns(&self, columns: &[&str]) -> Result<bool, Trouble> {
        let client = self.new.client;
        let attempt = async {
            let views = views::drop_for_removal(self.new.front(), columns).await?;
            let actions = columns.iter().map(|name| format!("DROP {}", quoted(name)));
            self.alter(actions.collect()).await?;
            views::restore(client, &views).await
        };

        Ok(isolate(client, attempt).await?.is_ok())
    }

    /// Saves the values of a dropped column from the copy, and then the newer ones in the backlog.
    async fn save_values(&self, column: &Column) -> Result<(), Error> {
        if !self.saves_dropped_values {
            return Ok(());
        }

        let key = self.old.key_text();
        let table = self.old.storage();
        let value = output_text(&column.name);
        let in_copy = format!("SELECT {key}, {value} FROM {table}");
        let in_backlog = "SELECT convert_from(key, 'UTF8'), value::jsonb ->> $5 \
            FROM consortium.backlog WHERE owner = $1 AND name = $2";
        let field = self.old.schema.field(column);

        for rows in [&in_copy, in_backlog] {
            let insert = format!(
                "INSERT INTO consortium.dropped_values
                SELECT $1, $2, $3, $4, key, value, $5 FROM ({rows}) found(key, value)
                WHERE value IS NOT NULL ON CONFLICT (owner, name, field, key)
                DO UPDATE SET (column_name, height, value) = ($3, $4, excluded.value)"
            );
            let values: Values<'_> = &[
                &self.old.owner,
                &self.old.table,
                &column.name,
                &self.height,
                &field,
            ];
            self.old.client.run(&insert, values).await?;
        }
        Ok(())
    }

    /// Renames columns through temporary names, because they may exchange their names.
    async fn rename(&self, names: &BTreeMap<&str, String>) -> Result<(), Error> {
        let mut first = String::new();
        let mut second = String::new();
        for relation in [self.new.storage(), self.new.front().view()] {
            for (index, (old, new)) in names.iter().enumerate() {
                let rename = format!("ALTER TABLE {relation} RENAME");
                let between = quoted(&format!("consortium/{index}"));
                first += &format!("{rename} {} TO {between};", quoted(old));
                second += &format!("{rename} {between} TO {};", quoted(new));
            }
        }

        self.new.client.batch_execute(&(first + &second)).await
    }

    /// Removes the old key. `names` has the current names of the columns that were renamed.
    async fn drop_key(&self, names: &BTreeMap<&str, String>) -> Result<(), Error> {
        let client = self.old.client;
        let table = self.old.storage();
        if self.old.is_keyless() {
            return self.alter(vec![format!("DROP {}", quoted(SERIAL))]).await;
        }

        let keys: Vec<String> = client.column(PRIMARY_KEY, &[&table]).await?;
        let drop_constraint = |name: &String| format!("DROP CONSTRAINT {}", quoted(name));
        self.alter(keys.iter().map(drop_constraint).collect())
            .await?;

        let columns = self.old.schema.key.iter();
        let columns = columns.map(|old| quoted(names.get(&old[..]).unwrap_or(old)));
        let allow_nulls = columns.map(|column| format!("ALTER {column} DROP NOT NULL"));
        self.alter(allow_nulls.collect()).await
    }

    /// Changes the types of columns. A row that is not in the backlog has kept its text on the
    /// ledger, so that text must be exactly a value of the new type.
    async fn retype(&self, columns: &[(&Column, &Column)], has_rows: bool) -> Result<(), Error> {
        let mut actions = Vec::new();
        let mut cleared = Vec::new();
        for (old, new) in columns {
            let name = quoted(&new.name);
            let mut action = format!("ALTER {name} TYPE {}", new.kind);
            if !only_raises_limit(&old.kind, &new.kind) {
                let key = self.new.key_text();
                action += &format!(" USING {}", exact_cast(&output_text(&new.name), new, &key));
                if has_rows && !self.new.schema.key.contains(&new.name) {
                    cleared.push(format!("{name} = NULL"));
                }
            }
            actions.push(action);
        }

        if !cleared.is_empty() {
            // The backlog will overwrite these values, which may not fit the new type.
            let table = self.new.storage();
            let key = self.new.key_text();
            let clear = format!(
                "UPDATE {table} SET {} WHERE convert_to({key}, 'UTF8') IN (
                    SELECT b.key FROM consortium.backlog b WHERE b.owner = $1 AND b.name = $2)",
                cleared.join(", ")
            );
            self.new
                .client
                .run(&clear, &[&self.new.owner, &self.new.table])
                .await?;
        }

        self.alter(actions).await
    }

    async fn alter(&self, actions: Vec<String>) -> Result<(), Error> {
        if actions.is_empty() {
            return Ok(());
        }
        let alter = format!("ALTER TABLE {} {}", self.new.storage(), actions.join(", "));
        self.new.client.batch_execute(&alter).await
    }
}

/// Returns the columns of `schema` whose fields `other` does not have.
fn only_in<'a>(schema: &'a Schema, other: &'a Schema) -> impl Iterator<Item = &'a Column> {
    let columns = schema.columns.iter();
    columns.filter(|column| column_of(other, schema.field(column)).is_none())
}

/// Returns whether every stored value is already a value of the type `new`. PostgreSQL then does
/// not rewrite the table, unless we give it a conversion.
fn only_raises_limit(old: &str, new: &str) -> bool {
    let family = |kind: &str| match kind.split('(').next() {
        _ if kind.ends_with("[]") => None,
        Some("text" | "character varying") => Some("text"),
        Some("numeric") => Some("numeric"),
        Some(_) | None => None,
    };
    keeps_text(old, new) && family(old).is_some() && family(old) == family(new)
}

/// Fails if a column has the name that a front leaves out.
fn require_ordinary_names(schema: &Schema) -> Result<(), Trouble> {
    if schema.columns.iter().any(|column| column.name == SERIAL) {
        let what = format!("the column name {SERIAL} is reserved");
        return Err(Trouble::fault(what, ASK_OWNER));
    }
    Ok(())
}

fn add_key(copy: TableCopy<'_>) -> String {
    let table = copy.storage();
    if !copy.is_keyless() {
        let key: Vec<String> = copy.schema.key.iter().map(|name| quoted(name)).collect();
        return format!("ALTER TABLE {table} ADD PRIMARY KEY ({})", key.join(", "));
    }

    let serial = quoted(SERIAL);
    format!("ALTER TABLE {table} ADD {serial} text COLLATE \"C\" PRIMARY KEY")
}

fn definition(column: &Column) -> String {
    format!("{} {}", quoted(&column.name), column.kind)
}
