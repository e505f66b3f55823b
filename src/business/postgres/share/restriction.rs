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
//!   Enforced by `Binding`.
//! - A stored binding is only ever replaced, also after a failure, because it is what reveals that
//!   a later start has omitted an option. Only `--widen` and `--end` remove one, except that the
//!   bindings of unselected tables are discarded once there are more than `TABLES_EVER_MAX`.
//!   Tested by `a_failed_start_does_not_let_the_next_one_share_more`.

use std::collections::BTreeMap;

use rand::TryRng;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};

use super::super::Halt;
use super::super::connect::quoted;
use super::catalog::Definition;
use super::entry::short_hash;
use super::filter::Filter;
use super::source::SourceSession;
use super::table::{Flaw, published};

/// The number of a table's names that its binding remembers.
const NAMES_MAX: usize = 8;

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
    pub(super) conditions: Vec<String>,
    columns: Vec<String>,
}

/// The restriction of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Binding {
    /// A random number, which represents the binding in the marks on the ledger. A hash would let
    /// readers test guesses of the condition.
    id: u64,
    pub(super) arguments: Arguments,
    pub(super) filter: Option<Filter>,
    /// The numbers of the shared columns, or `None` for all of them.
    pub(super) numbers: Option<Vec<i16>>,
    /// The schemas and names that the table has had, newest first, by which a table that replaces
    /// it is recognised.
    #[serde(default)]
    pub(super) names: Vec<(String, String)>,
    /// Whether a bound column no longer has the name that it has in the arguments.
    #[serde(default)]
    is_renamed: bool,
}

/// The bindings of an audience, by the OID of their table.
pub(super) type Bindings = BTreeMap<u32, Binding>;

impl Restriction {
    /// Returns the arguments for one table. `selectors` are the entries of `tables` that name it.
    pub(super) fn arguments(&self, tables: &[String], selectors: &[&String]) -> Arguments {
        // This runs for every table in every poll, so it must not try each table on each argument.
        let tables: BTreeMap<&str, &String> =
            tables.iter().map(|table| (table.as_str(), table)).collect();
        let split = |argument: &String| {
            let argument = argument.trim();
            // A quoted name can contain colons, and the longest name is the one that is meant.
            let named = argument.rmatch_indices(':').find_map(|(colon, _)| {
                let table = *tables.get(&argument[..colon])?;
                let rest = &argument[colon + 1..];
                // `invoice::text` is a cast.
                (!rest.starts_with(':')).then(|| (Some(table), rest.trim().to_owned()))
            });
            named.unwrap_or_else(|| (None, argument.to_owned()))
        };

        let select = |arguments: &[String], is_named: bool| -> Vec<String> {
            let applies = |table: Option<&String>| match table {
                Some(table) => is_named && selectors.contains(&table),
                None => !is_named,
            };
            let all = arguments.iter().map(split);
            all.filter(|(table, _)| applies(*table))
                .map(|(_, text)| text)
                .collect()
        };

        let mut lists = select(&self.columns, true);
        if lists.is_empty() {
            lists = select(&self.columns, false);
        }
        let names = lists.iter().flat_map(|list| list.split(','));
        Arguments {
            conditions: [false, true]
                .map(|is_named| select(&self.conditions, is_named))
                .concat(),
            columns: names.map(|name| name.trim().to_owned()).collect(),
        }
    }
}

impl Arguments {
    /// Describes the selected rows.
    pub(super) fn rows(&self) -> String {
        match &self.conditions[..] {
            [] => "all rows".into(),
            conditions => format!("the rows where ({})", conditions.join(") AND (")),
        }
    }
}

impl Binding {
    /// Returns the binding for `arguments`, or `None` if they restrict nothing. `stored` is the
    /// table's binding so far, and `replaced` is that of a table which had its name. A fatal error
    /// says how to correct the arguments.
    pub(super) async fn of(
        source: &SourceSession,
        definition: &Definition,
        arguments: Arguments,
        stored: Option<&Self>,
        replaced: Option<&Self>,
    ) -> Result<Option<Self>, Halt> {
        if arguments == Arguments::default() {
            return Ok(None);
        }

        // An option that has not changed keeps its columns, whatever their names are now.
        let Arguments {
            conditions,
            columns,
        } = &arguments;
        let same_list = stored.filter(|binding| binding.arguments.columns == *columns);
        let same_filter = stored.filter(|binding| binding.arguments.conditions == *conditions);
        let same_filter = same_filter.filter(|binding| binding.flaw(definition).is_none());
        let numbers = match same_list {
            Some(stored) => stored.numbers.clone(),
            None => numbers(definition, columns)?,
        };

        let mut filter = None;
        if !conditions.is_empty() {
            let bound = same_filter.and_then(|binding| binding.filter.as_ref());
            let replaced = replaced.filter(|binding| binding.arguments.conditions == *conditions);
            let replaced = replaced.and_then(|binding| binding.filter.as_ref());
            let parsed = Filter::of(source, definition, conditions, bound, replaced).await;
            filter = Some(parsed.map_err(about_where)?);
        }

        let mut binding = Self {
            id: match same_list.and(same_filter) {
                Some(stored) => stored.id,
                None => SysRng.try_next_u64().map_err(Halt::passing)?,
            },
            arguments,
            filter,
            numbers,
            names: stored.map_or_else(Vec::new, |binding| binding.names.clone()),
            is_renamed: false,
        };
        binding.record_names(definition);
        Ok(Some(binding))
    }

    pub(super) fn record_names(&mut self, definition: &Definition) {
        if !self.names.contains(&definition.full_name()) {
            self.names.insert(0, definition.full_name());
            self.names.truncate(NAMES_MAX);
        }

        let listed = self.arguments.columns.iter().map(|name| identifier(name));
        let listed = self.numbers.iter().flatten().copied().zip(listed);
        let mut bound = listed.chain(self.inputs().iter().cloned());
        self.is_renamed = bound.any(|(number, name)| {
            definition
                .column(number)
                .is_none_or(|column| column.name != name)
        });
    }

    /// Returns whether `new` selects the same in a table that replaces this binding's table,
    /// provided that its columns have the same names.
    pub(super) fn carries_over(&self, new: &Self) -> bool {
        self.arguments == new.arguments && !self.is_renamed && self.reinterpretation(new).is_none()
    }

    /// Says why `new` may select other rows, although it has the same conditions.
    fn reinterpretation(&self, new: &Self) -> Option<String> {
        if self.arguments.conditions != new.arguments.conditions {
            return None;
        }
        self.filter.as_ref()?.reinterpretation(new.filter.as_ref()?)
    }

    /// Describes what `new` may select in addition to this binding.
    pub(super) async fn additions(
        &self,
        source: &SourceSession,
        definition: &Definition,
        new: Option<&Self>,
    ) -> Result<Vec<String>, Halt> {
        let listed = new.and_then(|new| new.numbers.as_deref());
        let mut additions = added_columns(definition, self.numbers.as_deref(), listed);

        if let Some(why) = new.and_then(|new| self.reinterpretation(new)) {
            additions.push(format!("{} ({why})", self.arguments.rows()));
        } else if !self.covers_rows(source, definition, new).await? {
            additions.push(format!(
                "{} (it was shared with --where before, which selected {})",
                new.map(|new| new.arguments.clone())
                    .unwrap_or_default()
                    .rows(),
                self.arguments.rows()
            ));
        }
        Ok(additions)
    }

    /// Returns whether this binding is certain to select every row that `new` selects.
    async fn covers_rows(
        &self,
        source: &SourceSession,
        definition: &Definition,
        new: Option<&Self>,
    ) -> Result<bool, Halt> {
        let Some(old) = &self.filter else {
            return Ok(true);
        };
        let Some(Self {
            filter: Some(new),
            arguments,
            ..
        }) = new
        else {
            return Ok(false);
        };

        let conditions = &self.arguments.conditions;
        if arguments.conditions == *conditions {
            return Ok(self.flaw(definition).is_none());
        }

        match Filter::of(source, definition, conditions, Some(old), None).await {
            Ok(parsed) if old.reinterpretation(&parsed).is_some() => Ok(false),
            Ok(old) => new.implies(&old, &source.client, definition.oid).await,
            Err(Halt::Stop(..)) => Ok(false),
            Err(passing @ Halt::Passing(_)) => Err(passing),
        }
    }

    /// Returns a digest that changes with the arguments, and with what the condition means.
    pub(super) fn meaning(&self) -> String {
        let filter = self.filter.as_ref().map(Filter::meaning);
        short_hash(&format!("{} {}", self.id, filter.unwrap_or_default()))
    }

    fn inputs(&self) -> &[(i16, String)] {
        self.filter.as_ref().map_or(&[], |filter| &filter.inputs)
    }

    /// Returns a flaw if the filter uses a column that the table no longer has.
    pub(super) fn flaw(&self, definition: &Definition) -> Option<Flaw> {
        let is_gone = |number| definition.column(number).is_none();
        let (_, name) = self.inputs().iter().find(|(number, _)| is_gone(*number))?;
        Some(flaw(format!(
            "the column {} of --where was dropped. Change --where, or restart share to use the \
             column that has this name now",
            quoted(name)
        )))
    }

    /// Returns a text that changes whenever other rows or columns may be selected.
    pub(super) fn mark(&self, definition: &Definition) -> String {
        let is_input = |number: i16| self.inputs().iter().any(|(input, _)| *input == number);
        let inputs = definition
            .columns
            .iter()
            .filter(|column| is_input(column.number));
        let versions: Vec<_> = inputs.map(|column| &column.version).collect();
        format!(" {} {versions:?}", self.id)
    }
}

/// Returns the name that `text` stands for in SQL.
pub(super) fn identifier(text: &str) -> String {
    let unquoted = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    unquoted.map_or(text.to_ascii_lowercase(), |name| name.replace("\"\"", "\""))
}

/// Returns the numbers of the columns in `--columns`, or `None` if it lists none.
fn numbers(definition: &Definition, names: &[String]) -> Result<Option<Vec<i16>>, Halt> {
    if names.is_empty() {
        return Ok(None);
    }

    let number = |name: &String| {
        let wanted = identifier(name);
        let column = published(definition, None).find(|column| column.name == wanted);
        column.map(|column| column.number).ok_or_else(|| {
            Halt::stop(
                format!("correct --columns, because the table has no column {name:?} to share"),
                "Write names as you would in psql, and TABLE: in front of a list that applies to \
                 one table",
            )
        })
    };
    names.iter().map(number).collect::<Result<_, _>>().map(Some)
}

fn about_where(halt: Halt) -> Halt {
    match halt {
        Halt::Stop(why, _) => Halt::stop(
            format!("correct --where ({why})"),
            "It can use columns that are not generated, constants, and immutable functions and \
             operators. Write TABLE: in front of a condition that applies to one table",
        ),
        passing @ Halt::Passing(_) => passing,
    }
}

/// Describes the columns that the list `new` has and `old` lacks. `None` stands for all columns.
fn added_columns(definition: &Definition, old: Option<&[i16]>, new: Option<&[i16]>) -> Vec<String> {
    let Some(old) = old else {
        return Vec::new();
    };

    let added = published(definition, new).filter(|column| !old.contains(&column.number));
    let describe = |name| {
        format!(
            "the column {} (it was shared with --columns before)",
            quoted(name)
        )
    };
    added.map(|column| describe(&column.name)).collect()
}

pub(super) fn flaw(next: String) -> Flaw {
    let what = "its selection of rows or columns cannot be applied".into();
    Flaw { what, next }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::Attribute;
    use super::*;

    fn owned(texts: &[&str]) -> Vec<String> {
        texts.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_list_adds_the_columns_whose_numbers_were_not_in_the_earlier_one() {
        let column = |(number, name): (i16, &str)| Attribute {
            number,
            name: name.into(),
            ..Attribute::default()
        };
        let definition = Definition {
            columns: [(1, "id"), (2, "price"), (4, "cost")].map(column).into(),
            ..Definition::default()
        };
        let old = Some(&[1, 2, 3][..]);
        let cost = "the column \"cost\" (it was shared with --columns before)";
        for (old, new, want) in [
            (None, None, &[][..]),
            (None, Some(&[1][..]), &[]),
            (old, Some(&[2, 1]), &[]),
            (old, Some(&[1, 4]), &[cost]),
            (old, None, &[cost]),
        ] {
            assert_eq!(added_columns(&definition, old, new), want);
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
            };
            assert_eq!(restriction.arguments(&tables, selectors), want);
        }
    }
}
