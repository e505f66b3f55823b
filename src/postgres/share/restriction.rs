//! Binds `--where` and `--columns` to the columns of a table.
//!
//! PostgreSQL's own row filters and column lists are not used, because they can break the owner's
//! application. The server rejects every update of a table whose filter uses a column outside the
//! replica identity, and refuses to drop or retype a column that either of them names. `share`
//! publishes whole tables instead, and applies the restriction itself (see `screen`).
//!
//! The names in the arguments are resolved once, and the resulting [`Binding`]s are stored in the
//! comment of our publication. They never reach the ledger.
//!
//! Invariants:
//! - A binding refers to columns by number, so another column cannot take a name's place.
//! - A stored binding is only ever replaced, also after a failure, because it is what reveals that
//!   a later start has omitted an option. Only `--again` and `--end` remove one.
//! - The only SQL that does not come from this program is the operator's `--where`, as the server
//!   has parsed and printed it.

use std::collections::BTreeMap;

use rand::TryRng;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::connect::quoted;
use super::catalog::{Definition, TypeId};
use super::table::{Flaw, published};

/// The arguments that limit the rows and columns of an audience.
#[derive(Clone, Debug, Default)]
pub struct Restriction {
    /// The values of `--where`: SQL conditions, each optionally after `TABLE:`.
    pub conditions: Vec<String>,
    /// The values of `--columns`: names with commas between them, optionally after `TABLE:`.
    pub columns: Vec<String>,
    /// Whether to use the stored bindings instead of the arguments.
    pub is_stored: bool,
}

/// The arguments that apply to one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Arguments {
    conditions: Vec<String>,
    columns: Vec<String>,
    /// Whether `columns` were given for this table alone, which overrides a list for all tables.
    #[serde(default)]
    has_own_columns: bool,
}

/// The restriction of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Binding {
    /// A random number, which represents the binding in the marks on the ledger. A hash would let
    /// readers test guesses of the condition.
    id: u64,
    arguments: Arguments,
    pub(super) filter: Option<Filter>,
    /// The numbers of the shared columns, or `None` for all of them.
    pub(super) numbers: Option<Vec<i16>>,
}

/// A condition that depends on nothing but the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Filter {
    /// The condition, which does not depend on the search path or on other settings.
    sql: String,
    /// The number of each column that `sql` uses, with the name by which it does.
    pub(super) inputs: Vec<(i16, String)>,
}

/// The bindings of an audience, by the OID of their table.
pub(super) type Bindings = BTreeMap<u32, Binding>;

/// The type of a column.
pub(super) struct ColumnType {
    pub(super) id: TypeId,
    pub(super) name: String,
    /// A `COLLATE` clause, or nothing.
    pub(super) collation: String,
}

impl Restriction {
    /// Returns the arguments for one table. `selectors` are the entries of `tables` that name it.
    pub(super) fn arguments(&self, tables: &[String], selectors: &[&String]) -> Arguments {
        let split = |argument: &String| {
            let mut named = tables.iter().filter_map(|table| {
                let rest = argument
                    .trim_start()
                    .strip_prefix(table)?
                    .strip_prefix(':')?;
                // `invoice::text` is a cast.
                (!rest.starts_with(':')).then(|| (Some(table), rest.trim().to_owned()))
            });
            named.next().unwrap_or((None, argument.trim().to_owned()))
        };
        let select = |arguments: &[String], is_named: bool| -> Vec<String> {
            let applies = |table: Option<&String>| match table {
                Some(table) => is_named && selectors.contains(&table),
                None => !is_named,
            };
            let all = arguments.iter().map(split);
            all.filter(|it| applies(it.0)).map(|it| it.1).collect()
        };
        let mut lists = select(&self.columns, true);
        let has_own_columns = !lists.is_empty();
        if !has_own_columns {
            lists = select(&self.columns, false);
        }
        let names = lists.iter().flat_map(|list| list.split(','));
        Arguments {
            conditions: [false, true]
                .map(|it| select(&self.conditions, it))
                .concat(),
            columns: names.map(|name| name.trim().to_owned()).collect(),
            has_own_columns,
        }
    }
}

impl Arguments {
    /// Describes the option that `new` appears to have lost. A changed option is taken as intended.
    fn omitted_in(&self, new: &Self) -> Option<&'static str> {
        let is_wider = || new.columns.iter().any(|it| !self.columns.contains(it));
        if !self.conditions.is_empty() && new.conditions.is_empty() {
            Some("--where")
        } else if new.conditions.len() < self.conditions.len() {
            Some("one more --where")
        } else if !self.columns.is_empty() && new.columns.is_empty() {
            Some("--columns")
        } else if self.has_own_columns && !new.has_own_columns && is_wider() {
            Some("its own --columns")
        } else {
            None
        }
    }
}

impl Binding {
    /// Returns the binding for `arguments`, or `None` if they restrict nothing. `stored` is the
    /// table's binding so far.
    pub(super) async fn of(
        client: &Client,
        definition: &Definition,
        arguments: Arguments,
        stored: Option<&Self>,
    ) -> Result<Result<Option<Self>, Flaw>, Halt> {
        if let Some(stored) = stored {
            if stored.arguments == arguments {
                return Ok(Ok(Some(stored.clone())));
            }
            if let Some(option) = stored.arguments.omitted_in(&arguments) {
                return Ok(Err(flaw(format!(
                    "it was shared with {option} before, which is missing now. Shared data cannot \
                     be taken back, so add --again if you mean to share more"
                ))));
            }
        }
        if arguments == Arguments::default() {
            return Ok(Ok(None));
        }
        let mut binding = Self {
            id: SysRng.try_next_u64().map_err(Halt::passing)?,
            arguments,
            filter: None,
            numbers: None,
        };
        // An option that has not changed keeps its columns, whatever their names are now.
        let Arguments {
            conditions,
            columns,
            ..
        } = &binding.arguments;
        let same_list = stored.filter(|it| it.arguments.columns == *columns);
        let same_filter = stored.filter(|it| it.arguments.conditions == *conditions);
        binding.numbers = same_list.and_then(|it| it.numbers.clone());
        binding.filter = same_filter.and_then(|it| it.filter.clone());
        for name in columns.iter().filter(|_| same_list.is_none()) {
            let unquoted = name.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
            let wanted = unquoted.map_or(name.to_ascii_lowercase(), |it| it.replace("\"\"", "\""));
            let Some(column) = published(definition, None).find(|it| it.name == wanted) else {
                return Ok(Err(flaw(format!(
                    "correct --columns, because the table has no column {name:?} that can be \
                     shared. Write names as you would in psql, and TABLE: in front of a list that \
                     applies to one table"
                ))));
            };
            binding.numbers.get_or_insert_default().push(column.number);
        }
        if same_filter.is_none() && !conditions.is_empty() {
            client.batch_execute("BEGIN").await?;
            let parsed = Filter::parse(client, definition, conditions).await;
            client.batch_execute("ROLLBACK").await?;
            match parsed {
                Ok(filter) => binding.filter = Some(filter),
                Err(Halt::Stop(why, _)) => {
                    return Ok(Err(flaw(format!(
                        "correct --where ({why}). It can use columns that are not generated, \
                         constants, and immutable functions and operators. Write TABLE: in front \
                         of a condition that applies to one table"
                    ))));
                }
                Err(passing @ Halt::Passing(_)) => return Err(passing),
            }
        }
        Ok(Ok(Some(binding)))
    }

    fn inputs(&self) -> &[(i16, String)] {
        self.filter.as_ref().map_or(&[], |filter| &filter.inputs)
    }

    /// Returns a flaw if the filter uses a column that the table no longer has.
    pub(super) fn flaw(&self, definition: &Definition) -> Option<Flaw> {
        let is_gone = |number: i16| definition.columns.iter().all(|it| it.number != number);
        let (_, name) = self.inputs().iter().find(|it| is_gone(it.0))?;
        Some(flaw(format!(
            "the column {} of --where was dropped. Change --where, or add --again to use the \
             column that has this name now",
            quoted(name)
        )))
    }

    /// Returns a text that changes whenever other rows or columns may be selected.
    pub(super) fn mark(&self, definition: &Definition) -> String {
        let is_input = |number: i16| self.inputs().iter().any(|it| it.0 == number);
        let inputs = definition.columns.iter().filter(|it| is_input(it.number));
        let versions: Vec<_> = inputs.map(|it| &it.version).collect();
        format!(" {} {versions:?}", self.id)
    }
}

fn flaw(next: String) -> Flaw {
    let what = "its selection of rows or columns cannot be applied".into();
    Flaw { what, next }
}

impl Filter {
    /// Lets the server parse `conditions` with the role's own settings, as `psql` would. They
    /// become a constraint of an empty temporary table, which the caller's rollback removes.
    async fn parse(
        client: &Client,
        definition: &Definition,
        conditions: &[String],
    ) -> Result<Self, Halt> {
        let types = column_types(client, definition.oid).await?;
        let columns = published(definition, None).filter(|it| types.contains_key(&it.number));
        let columns: Vec<_> = columns.collect();
        let declarations = columns.iter().map(|it| {
            let kind = &types[&it.number];
            format!("{} {} {}", quoted(&it.name), kind.name, kind.collation)
        });
        let declarations = declarations.collect::<Vec<_>>().join(", ");
        let table = format!("pg_temp.{}", quoted(&definition.name));
        let create = format!(
            "CREATE TABLE {table} ({declarations}); SET LOCAL search_path TO DEFAULT; \
             SET LOCAL timezone TO DEFAULT; SET LOCAL datestyle TO DEFAULT; \
             SET LOCAL lc_monetary TO DEFAULT"
        );
        client.batch_execute(&create).await?;
        // The line break ends a comment. These requests cannot contain a second statement.
        let all = format!("({}\n)", conditions.join("\n) AND ("));
        let check = format!("ALTER TABLE {table} ADD CHECK ({all})");
        client.execute_typed(&check, &[]).await?;
        // Unlike a constraint, an index insists on immutable functions.
        let index = format!("CREATE INDEX ON {table} ((true)) WHERE {all}");
        client.execute_typed(&index, &[]).await?;
        let restore = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL timezone = 'UTC'; \
            SET LOCAL datestyle = 'ISO, YMD'; SET LOCAL lc_monetary = 'C'";
        client.batch_execute(restore).await?;
        let ask = "SELECT pg_get_expr(conbin, conrelid), coalesce(conkey, '{}') \
            FROM pg_constraint WHERE conrelid = $1::regclass";
        let row = client.query_typed_one(ask, &[(&table, Type::TEXT)]).await?;
        let input = |place: i16| {
            let column = columns.get(usize::try_from(place - 1).ok()?)?;
            Some((column.number, column.name.clone()))
        };
        let inputs: Option<_> = row.get::<_, Vec<i16>>(1).into_iter().map(input).collect();
        let other = || Halt::stop("it refers to the whole row or to a system column", "");
        Ok(Self {
            sql: row.get(0),
            inputs: inputs.ok_or_else(other)?,
        })
    }

    /// Returns the condition as an expression that is never null, given an expression for each
    /// input.
    pub(super) fn applied_to(&self, values: impl IntoIterator<Item = String>) -> String {
        let named = values.into_iter().zip(&self.inputs);
        let named = named.map(|(value, (_, name))| format!("{value} AS {}", quoted(name)));
        let named = named.collect::<Vec<_>>().join(", ");
        format!(
            "(SELECT ({}) IS TRUE FROM (SELECT {named}) inputs)",
            self.sql
        )
    }

    /// Returns the condition for a query on the table. Returns `None` if an input was dropped.
    pub(super) fn for_table(&self, definition: &Definition) -> Option<String> {
        let name = |(number, _): &(i16, String)| {
            let column = definition.columns.iter().find(|it| it.number == *number);
            column.map(|it| quoted(&it.name))
        };
        let names: Option<Vec<String>> = self.inputs.iter().map(name).collect();
        Some(self.applied_to(names?))
    }
}

/// Returns the current type of each column of the table `oid`, by the column's number.
pub(super) async fn column_types(
    client: &Client,
    oid: u32,
) -> Result<BTreeMap<i16, ColumnType>, Halt> {
    let ask = "SELECT attnum, atttypid, atttypmod, format_type(atttypid, atttypmod), \
            CASE attcollation WHEN 0 THEN '' ELSE 'COLLATE ' || attcollation::regcollation END \
        FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped";
    let read = |row: &tokio_postgres::Row| {
        let kind = ColumnType {
            id: TypeId {
                type_oid: row.get(1),
                modifier: row.get(2),
            },
            name: row.get(3),
            collation: row.get(4),
        };
        (row.get(0), kind)
    };
    let rows = client.query_typed(ask, &[(&oid, Type::OID)]).await?;
    Ok(rows.iter().map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_omitted_option_is_noticed_but_a_changed_one_is_accepted() {
        let tables = owned(&["t"]);
        let arguments = |conditions: &[&str], columns: &[&str]| {
            let restriction = Restriction {
                conditions: owned(conditions),
                columns: owned(columns),
                is_stored: false,
            };
            restriction.arguments(&tables, &[&tables[0]])
        };
        let (conditions, columns) = (["a", "t: b"], ["id,x,y", "t: id,x"]);
        let stored = arguments(&conditions, &columns);
        for (conditions, columns, want) in [
            (&conditions[..], &columns[..], None),
            (&["a", "c"], &["t: id,y"], None),
            (&["a", "b", "c"], &["id"], None),
            (&[], &columns, Some("--where")),
            (&["a"], &columns, Some("one more --where")),
            (&["t: b"], &columns, Some("one more --where")),
            (&conditions, &[], Some("--columns")),
            (&conditions, &["id,x,y"], Some("its own --columns")),
        ] {
            let new = arguments(conditions, columns);
            assert_eq!(stored.omitted_in(&new), want, "{new:?}");
        }
    }

    #[test]
    fn an_argument_applies_to_all_tables_unless_it_starts_with_the_name_of_one() {
        let restriction = Restriction {
            conditions: owned(&["a: x > 1", "a::text = 'b:'", "eu.b:y"]),
            columns: owned(&["id, x", "a: id", "a:z"]),
            is_stored: false,
        };
        let tables = owned(&["a", "eu.b"]);
        for (selectors, conditions, columns) in [
            (&[][..], &["a::text = 'b:'"][..], ["id", "x"]),
            (&[&tables[0]], &["a::text = 'b:'", "x > 1"], ["id", "z"]),
            (&[&tables[1]], &["a::text = 'b:'", "y"], ["id", "x"]),
        ] {
            let want = Arguments {
                conditions: owned(conditions),
                columns: owned(&columns),
                has_own_columns: columns[1] == "z",
            };
            assert_eq!(restriction.arguments(&tables, selectors), want);
        }
    }
}
