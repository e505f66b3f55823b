//! Creates the copy of a table, and keeps its columns in step with the owner's schema.
//!
//! `apply` never changes an object that it did not create. It adds new columns automatically, but
//! if a change could lose data, it stops and prints the statements for the operator to run.

use std::collections::BTreeMap;

use consortium_tables::{Column, NAME_BYTES_MAX, Schema};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::connect::{qualified, quoted};
use super::super::halt::plain;
use super::batch::at_fault;
use super::{FILL_AGAIN, stop_at};

/// A query that returns two values. The first says whether the schema `$1` contains any relation.
/// The second says whether the relation `$2` in that schema is a replicated table that `apply`
/// maintains, and is null if `$2` does not exist.
const PLACE: &str = "
    WITH there AS (
        SELECT relname, EXISTS (
            SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'consortium_copy') AS is_copy
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1)
    SELECT EXISTS (SELECT FROM there), (SELECT is_copy FROM there WHERE relname = $2)";
/// Selects the names and types of the columns of table `$1`.
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, atttypmod) FROM pg_attribute \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped";

/// Creates or alters the copy of `table` to match `schema`, and empties it if `is_fill` is true.
/// `known` contains the schemas of the owner's tables that already have a copy.
pub(super) async fn adopt(
    client: &Client,
    (owner, table): (&str, &str),
    (known, schema): (&BTreeMap<String, Schema>, &Schema),
    is_fill: bool,
) -> Result<(), Halt> {
    let names = [(&owner as _, Type::TEXT), (&table as _, Type::TEXT)];
    let place = client.query_typed_one(PLACE, &names).await?;
    let is_foreign = known.is_empty() && place.get(0);
    if is_foreign || owner == "public" || owner.len() > NAME_BYTES_MAX {
        let what = format!(
            "cannot use the schema {owner} for that member's tables: the name is already in use, \
             reserved or too long"
        );
        return Err(stop_at(
            owner,
            what,
            "if this database has its own schema with that name, rename it",
        ));
    }
    let name = qualified(owner, table);
    let statements = match (place.get(1), known.get(table)) {
        (None::<bool>, before) if is_fill || before.is_none() => create(owner, &name, schema),
        (Some(true), Some(before)) => {
            let rows = client.query_typed(COLUMNS, &[(&name, Type::TEXT)]).await?;
            let there = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
            let altered = alter(&name, (before, &there), schema);
            let altered = altered.map_err(|mend| {
                let what = format!(
                    "{owner} has altered {table} in a way that cannot be applied automatically"
                );
                let mend: Vec<String> = mend.iter().map(|line| plain(line)).collect();
                let mend = format!(
                    "run the following SQL, then run apply again. If the SQL fails, drop the table \
                     and run apply with --again:\n    {}",
                    mend.join("\n    ")
                );
                stop_at(owner, what, &mend)
            });
            let emptied = is_fill.then(|| format!("DELETE FROM {name};"));
            emptied.unwrap_or_default() + &altered?
        }
        (None, _) => {
            return Err(stop_at(
                owner,
                format!("the copy {name} no longer exists"),
                FILL_AGAIN,
            ));
        }
        (Some(_), _) => {
            let what = format!("{name} already exists and was not created by apply");
            return Err(stop_at(owner, what, "rename or drop it"));
        }
    };
    let done = client.batch_execute(&statements).await;
    done.map_err(|error| at_fault(owner, table, error))
}

fn create(owner: &str, name: &str, schema: &Schema) -> String {
    let columns: Vec<String> = schema.columns.iter().map(definition).collect();
    let key: Vec<String> = schema.key.iter().map(|name| quoted(name)).collect();
    let (owner, columns, key) = (quoted(owner), columns.join(", "), key.join(", "));
    format!(
        "CREATE SCHEMA IF NOT EXISTS {owner};
        CREATE TABLE {name} ({columns}, PRIMARY KEY ({key}));
        CREATE TRIGGER consortium_copy BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {name}
            EXECUTE FUNCTION consortium.refuse()"
    )
}

/// Returns the statements that add the new columns of `schema` to a copy. `before` is the previous
/// schema, and `there` contains the copy's actual columns. The error lists statements that the
/// operator must run first.
fn alter(
    name: &str,
    (before, there): (&Schema, &BTreeMap<String, String>),
    schema: &Schema,
) -> Result<String, Vec<String>> {
    if before.key != schema.key {
        return Err(vec![format!(
            "DROP TABLE {name}; -- the key has changed, so also run apply with --again"
        )]);
    }
    let is_kept = |old: &&Column| schema.columns.iter().any(|new| new.name == old.name);
    let is_there = |column: &&Column| there.contains_key(&column.name);
    let gone = before.columns.iter().filter(|old| !is_kept(old));
    let mut mend: Vec<String> = (gone.filter(is_there))
        .map(|old| format!("ALTER TABLE {name} DROP {};", quoted(&old.name)))
        .collect();
    let mut added = String::new();
    for new in &schema.columns {
        let (column, kind) = (quoted(&new.name), &new.kind);
        match there.get(&new.name) {
            None => added += &format!("ALTER TABLE {name} ADD {};", definition(new)),
            Some(old) if old != kind => mend.push(format!(
                "ALTER TABLE {name} ALTER {column} TYPE {kind} USING {column}::text::{kind};"
            )),
            Some(_) => {}
        }
    }
    mend.is_empty().then_some(added).ok_or(mend)
}

fn definition(column: &Column) -> String {
    format!("{} {}", quoted(&column.name), column.kind)
}
