//! Evaluates `--where` as the owner's `psql` would.
//!
//! The server always gets the condition as the operator typed it, under the role's own settings.
//! Its printed form would not do: `IS DISTINCT FROM` and `NULLIF` cannot name the schema of their
//! operator, its casts are those of the columns' earlier types, and the owner's functions can
//! depend on the search path. A subquery gives the columns the names that they were bound by.
//!
//! Invariants:
//! - A condition becomes part of a query only after the server has accepted it as one immutable
//!   expression. Enforced by `parse`.
//! - A condition keeps the settings with which it was first read, so that another time zone or
//!   search path cannot select further rows. Tested by `a_condition_keeps_its_time_zone`.
//! - A result is used only if [`Filter::is_current`] holds afterwards, so that all rows of a copy
//!   are selected by the same functions and types. Enforced by `check_definition` and `evaluate`.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use super::super::Halt;
use super::super::connect::quoted;
use super::catalog::{Attribute, Definition, TypeId};
use super::meaning::Meaning;
use super::migrate;
use super::source::SourceSession;
use super::table::published;
use crate::statements::Statements;

/// The settings that can change what a condition means, with the values that our sessions have.
pub(super) const SETTINGS: [(&str, &str); 7] = [
    ("search_path", "pg_catalog, pg_temp"),
    ("timezone", "UTC"),
    ("datestyle", "ISO, YMD"),
    ("intervalstyle", "postgres"),
    ("lc_monetary", "C"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
];

/// The names and values of settings, in the order in which they are applied.
pub(super) type Settings = Vec<(String, String)>;

/// A condition that depends on nothing but the row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Filter {
    /// The condition as the server prints it. It is never run.
    sql: String,
    /// The number of each column that the condition uses, with the name by which it does.
    pub(super) inputs: Vec<(i16, String)>,
    /// The name by which the condition can refer to the table.
    #[serde(default)]
    alias: Option<String>,
    /// The role's settings when the condition was first read. A stored filter may lack them.
    #[serde(default)]
    settings: Settings,
    /// The meaning of the condition's names and constants. A stored filter may lack it.
    #[serde(default)]
    meaning: Option<Meaning>,
    #[serde(skip)]
    parsed: Parsed,
}

/// What this process found when it last had the condition parsed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Parsed {
    /// The operator's conditions, joined with `AND`.
    text: String,
    /// A statement that adopts the filter's settings until the transaction ends.
    settings: String,
    /// The definition of each input.
    columns: Vec<Attribute>,
    /// The type and collation of each input.
    types: String,
    /// See `dependencies.sql`.
    dependencies: Option<String>,
}

/// The type of a column.
pub(super) struct ColumnType {
    pub(super) id: TypeId,
    pub(super) name: String,
    /// A `COLLATE` clause, or nothing.
    pub(super) collation: String,
    /// Whether it is `money` or a domain over it.
    is_money: bool,
}

impl ColumnType {
    /// Returns an expression that converts `text`, as our sessions print it, to this type. It gives
    /// the same value under the role's settings.
    pub(super) fn reading(&self, text: &str) -> String {
        let Self {
            name, collation, ..
        } = self;
        if !self.is_money {
            return format!("({text}::{name}) {collation}");
        }
        // The digits count the smallest unit of the role's currency. Unlike `concat`, `textcat`
        // returns null for a null amount.
        format!(
            "pg_catalog.textcat(pg_catalog.translate({text}, '$,.', ''), pg_catalog.concat('e-', \
             pg_catalog.scale(0::pg_catalog.money::numeric)))::numeric::{name}"
        )
    }
}

impl Filter {
    /// Returns the filter for `conditions`. If they have been `bound` before, their names keep
    /// referring to the same columns. `replaced` is their filter for a table that this
    /// one replaces. A fatal error says why they are not valid.
    pub(super) async fn of(
        source: &SourceSession,
        definition: &Definition,
        conditions: &[String],
        bound: Option<&Self>,
        replaced: Option<&Self>,
    ) -> Result<Self, Halt> {
        if let Some(bound) = bound.filter(|bound| !bound.parsed.text.is_empty())
            && bound.has_columns_of(definition)
            && bound.is_current(source).await?
        {
            return Ok(bound.clone());
        }

        let all = published(definition, None).map(|column| (column.number, column.name.clone()));
        let mut filter = bound.cloned().unwrap_or_else(|| Self {
            inputs: all.collect(),
            ..Self::default()
        });
        filter.alias.get_or_insert_with(|| definition.name.clone());
        // The line break ends a comment.
        filter.parsed.text = format!("({}\n)", conditions.join("\n) AND ("));

        let defaults = role_defaults(source, &filter.parsed.text).await?;
        let earlier = bound.or(replaced);
        filter.settings = match earlier {
            Some(earlier) if !earlier.settings.is_empty() => earlier.settings.clone(),
            Some(_) => migrate::implied_settings(defaults),
            None => psql_settings(source, &defaults),
        };

        // The dependencies are read first, so that a migration during the parsing makes the filter
        // outdated. They depend on the inputs, which a new filter has to find out beforehand.
        if bound.is_none() {
            filter.parse(source, definition.oid, conditions).await?;
        }
        filter.parsed.columns = filter.columns(definition).cloned().collect();
        filter.parsed.dependencies = filter.dependencies(source).await?;
        filter.parse(source, definition.oid, conditions).await?;

        if let Some(word) = relative_time(&filter.parsed.text, &filter.sql) {
            return Err(invalid(&format!(
                "the meaning of '{word}' changes over time"
            )));
        }
        Ok(filter)
    }

    /// Has the server check the conditions, and keeps only the inputs that they use.
    async fn parse(
        &mut self,
        source: &SourceSession,
        oid: u32,
        conditions: &[String],
    ) -> Result<(), Halt> {
        source.client.batch_execute("BEGIN").await?;
        let parsed = self.constrain(source, oid, conditions).await;
        source.client.batch_execute("ROLLBACK").await?;
        parsed
    }

    /// Makes the conditions a constraint of an empty temporary table, which the caller's rollback
    /// removes.
    async fn constrain(
        &mut self,
        source: &SourceSession,
        oid: u32,
        conditions: &[String],
    ) -> Result<(), Halt> {
        let client = &source.client;
        let types = column_types(client, oid).await?;
        self.inputs.retain(|(number, _)| types.contains_key(number));

        let declarations = self.inputs.iter().map(|(number, name)| {
            let kind = &types[number];
            format!("{} {} {}", quoted(name), kind.name, kind.collation)
        });
        let declarations = declarations.collect::<Vec<_>>().join(", ");
        let table = format!("pg_temp.{}", self.alias());
        let text = &self.parsed.text;
        let create = format!("CREATE TABLE {table} ({declarations})");
        client.batch_execute(&create).await?;

        self.parsed.settings = setting(
            self.settings
                .iter()
                .map(|(name, value)| (&name[..], &value[..])),
        );
        client.batch_execute(&self.parsed.settings).await?;

        // These requests cannot contain a second statement.
        let check = format!("ALTER TABLE {table} ADD CHECK ({text})");
        client.run(&check, &[]).await?;
        for condition in conditions {
            // Unlike a constraint, an index insists on immutable functions. It also needs no
            // parentheses, so it rejects a condition such as `a) OR (b`.
            let index = format!("CREATE INDEX ON {table} ((true)) WHERE {condition}");
            client.run(&index, &[]).await?;
        }

        client.batch_execute(&setting(SETTINGS)).await?;
        let ask = "SELECT pg_get_expr(conbin, conrelid), coalesce(conkey, '{}'), oid \
            FROM pg_constraint WHERE conrelid = $1::regclass";
        let row = client.row(ask, &[&table]).await?;

        let input = |place: i16| self.inputs.get(usize::try_from(place - 1).ok()?).cloned();
        let inputs: Option<_> = row.get::<_, Vec<i16>>(1).into_iter().map(input).collect();
        self.inputs =
            inputs.ok_or_else(|| invalid("it refers to the whole row or to a system column"))?;
        self.sql = row.get(0);
        self.meaning = Some(Meaning::of(source, row.get(2), &self.sql).await?);
        self.parsed.types = self.input_types(&types);
        Ok(())
    }

    /// Says why `new`, which has the same text, may select other rows.
    pub(super) fn reinterpretation(&self, new: &Self) -> Option<String> {
        if self.settings.is_empty() && !migrate::has_same_constants(&self.sql, &new.sql) {
            return Some(
                "its constants have other values than before, for example because the time zone \
                 has changed"
                    .into(),
            );
        }

        let changes = self.meaning.as_ref()?.changes(new.meaning.as_ref()?)?;
        Some(format!(
            "it may select other rows than before, because a migration has changed {changes}"
        ))
    }

    fn input_types(&self, types: &BTreeMap<i16, ColumnType>) -> String {
        let inputs = self
            .inputs
            .iter()
            .filter_map(|(number, _)| types.get(number));
        inputs
            .flat_map(|kind| [&kind.name, " ", &kind.collation, ","])
            .collect()
    }

    /// Returns whether the condition was parsed for columns of these types.
    pub(super) fn is_parsed_for(&self, types: &BTreeMap<i16, ColumnType>) -> bool {
        self.input_types(types) == self.parsed.types
    }

    fn alias(&self) -> String {
        quoted(self.alias.as_deref().unwrap_or_default())
    }

    /// Returns the columns of those inputs that have not been dropped.
    fn columns<'a>(&'a self, definition: &'a Definition) -> impl Iterator<Item = &'a Attribute> {
        self.inputs
            .iter()
            .filter_map(|(number, _)| definition.column(*number))
    }

    async fn dependencies(&self, source: &SourceSession) -> Result<Option<String>, Halt> {
        let Parsed { text, columns, .. } = &self.parsed;
        source
            .catalog
            .dependencies(&source.client, text, columns)
            .await
    }

    /// Returns whether no input has been altered since the condition was parsed.
    pub(super) fn has_columns_of(&self, definition: &Definition) -> bool {
        self.columns(definition).eq(&self.parsed.columns)
    }

    /// Returns whether the functions and types that the condition uses are still the same.
    pub(super) async fn is_current(&self, source: &SourceSession) -> Result<bool, Halt> {
        Ok(self.dependencies(source).await? == self.parsed.dependencies)
    }

    /// Returns whether a migration can change the results without altering the table.
    pub(super) fn has_dependencies(&self) -> bool {
        self.parsed.dependencies.is_some()
    }

    /// Returns a text that changes if the condition may select other values.
    pub(super) fn meaning(&self) -> String {
        let dependencies = self.parsed.dependencies.as_deref().unwrap_or_default();
        [
            &self.sql,
            &self.parsed.types,
            &self.parsed.settings,
            dependencies,
        ]
        .join("\0")
    }

    /// Returns the statement that must precede the condition in its transaction.
    pub(super) fn settings(&self) -> &str {
        &self.parsed.settings
    }

    /// Returns a subquery that gives `values` the names of the inputs.
    fn named(&self, values: impl IntoIterator<Item = String>) -> String {
        assert!(
            !self.parsed.text.is_empty(),
            "a stored filter must be parsed before it is used"
        );

        let named = values.into_iter().zip(&self.inputs);
        let named = named.map(|(value, (_, name))| format!("{value} AS {}", quoted(name)));
        format!(
            "(SELECT {}) {}",
            named.collect::<Vec<_>>().join(", "),
            self.alias()
        )
    }

    /// Returns the condition as an expression that is never null, given an expression for each
    /// input.
    pub(super) fn applied_to(&self, values: impl IntoIterator<Item = String>) -> String {
        format!(
            "(SELECT ({}) IS TRUE FROM {})",
            self.parsed.text,
            self.named(values)
        )
    }

    /// Returns the condition for a query on the table. Returns `None` if an input was dropped.
    pub(super) fn for_table(&self, definition: &Definition) -> Option<String> {
        let names = Vec::from_iter(self.columns(definition).map(|column| quoted(&column.name)));
        (names.len() == self.inputs.len()).then(|| self.applied_to(names))
    }

    /// Returns statements that run `query` with the role's settings, but print its rows with ours.
    pub(super) fn running(&self, query: &str) -> String {
        format!(
            "{}; DECLARE chunk SCROLL CURSOR FOR WITH chunk AS MATERIALIZED ({query}) TABLE chunk; \
             MOVE ALL IN chunk; MOVE ABSOLUTE 0 IN chunk; {}; FETCH ALL FROM chunk",
            self.settings(),
            setting(SETTINGS)
        )
    }

    /// Returns whether the server's planner can prove that `other` selects every row that this
    /// filter does, whatever the table `oid` contains.
    pub(super) async fn implies(
        &self,
        other: &Self,
        client: &Client,
        oid: u32,
    ) -> Result<bool, Halt> {
        // One query reads both conditions, so it cannot give each its own settings. The number of
        // digits only affects how values are printed.
        let affects_meaning = |(name, _): &&(String, String)| name != "extra_float_digits";
        let ours = self.settings.iter().filter(affects_meaning);
        let theirs = other.settings.iter().filter(affects_meaning);
        if !ours.eq(theirs) {
            return Ok(false);
        }

        let columns = column_types(client, oid).await?.into_iter();
        let columns = columns
            .map(|(number, kind)| format!("NULL::{} {} AS c{number}", kind.name, kind.collation));
        let row = |filter: &Self| {
            filter.named(filter.inputs.iter().map(|(number, _)| format!("c{number}")))
        };
        let explain = format!(
            "EXPLAIN (COSTS OFF) SELECT FROM (SELECT {} OFFSET 0) anything, \
             LATERAL (SELECT FROM {} WHERE {}) inside, \
             LATERAL (SELECT FROM {} WHERE ({}) IS NOT TRUE) outside",
            columns.collect::<Vec<_>>().join(", "),
            row(self),
            self.parsed.text,
            row(other),
            other.parsed.text
        );

        let begin = format!(
            "BEGIN; SET LOCAL constraint_exclusion = on; {}",
            self.settings()
        );
        client.batch_execute(&begin).await?;
        let plan = client.rows(&explain, &[]).await;
        client.batch_execute("ROLLBACK").await?;

        let is_empty =
            |line: &tokio_postgres::Row| line.get::<_, &str>(0) == "  One-Time Filter: false";
        Ok(plan?.last().is_some_and(is_empty))
    }
}

fn invalid(why: &str) -> Halt {
    Halt::stop(why, "")
}

/// Returns a statement without rows that changes `settings` until the transaction ends.
fn setting<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let call = |(name, value)| {
        format!(
            "pg_catalog.set_config({}, {}, true)",
            escape_literal(name),
            escape_literal(value)
        )
    };
    let calls: Vec<String> = settings.into_iter().map(call).collect();
    format!(
        "SELECT WHERE pg_catalog.concat({}) IS NULL",
        calls.join(", ")
    )
}

/// Returns the role's settings by name. Fails if we cannot read `condition` with them.
async fn role_defaults(
    source: &SourceSession,
    condition: &str,
) -> Result<BTreeMap<String, String>, Halt> {
    let ask = "SELECT lower(name), reset_val FROM pg_settings WHERE reset_val IS NOT NULL";
    let rows = source.client.rows(ask, &[]).await?;
    let mut defaults: BTreeMap<String, String> =
        rows.iter().map(|row| (row.get(0), row.get(1))).collect();

    let role = source.client.row("SELECT current_user::text", &[]).await?;
    if let Some(path) = defaults.get_mut("search_path") {
        *path = with_role(path, role.get(0));
    }

    // These two would also change how the server reads the rest of our queries.
    for (name, affected) in [("standard_conforming_strings", '\\'), ("array_nulls", '{')] {
        if defaults.get(name).is_some_and(|value| value == "off") && condition.contains(affected) {
            return Err(invalid(&format!(
                "it contains {affected} although {name} is off"
            )));
        }
    }
    Ok(defaults)
}

/// Replaces `$user` in a search path, so that the path means the same if another role uses it.
fn with_role(path: &str, role: &str) -> String {
    let mut is_quoted = false;
    let names = path.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    });

    let names = names.map(|name| {
        let is_role = name.trim() == "\"$user\"" || name.trim().eq_ignore_ascii_case("$user");
        if is_role { quoted(role) } else { name.into() }
    });
    Vec::from_iter(names).join(",")
}

/// Returns the settings with which `psql` would read a condition, sorted by name.
fn psql_settings(source: &SourceSession, defaults: &BTreeMap<String, String>) -> Settings {
    // A variable such as PGDATESTYLE=DMY changes only a part of the default.
    let values = BTreeMap::from(SETTINGS).into_keys().flat_map(|name| {
        let values = [
            defaults.get(name).map(String::as_str),
            source.client.address.get(name),
        ];
        values
            .into_iter()
            .flatten()
            .map(move |value| (name.into(), value.into()))
    });
    values.collect()
}

/// Returns a word such as `today` if the server has replaced it by the current time, which it does
/// while it parses a constant.
fn relative_time(typed: &str, printed: &str) -> Option<&'static str> {
    let count = |text: &str, word: &str| {
        let constants = text.split(['\'', '$']).skip(1);
        let words =
            constants.flat_map(|constant| constant.split(|letter: char| !letter.is_alphabetic()));
        words
            .filter(|other| other.eq_ignore_ascii_case(word))
            .count()
    };

    let words = ["now", "today", "tomorrow", "yesterday"];
    words
        .into_iter()
        .find(|word| count(typed, word) > count(printed, word))
}

/// Returns the current type of each column of the table `oid`, by the column's number.
pub(super) async fn column_types(
    client: &Client,
    oid: u32,
) -> Result<BTreeMap<i16, ColumnType>, Halt> {
    let ask = "SELECT attnum, atttypid, atttypmod, format_type(atttypid, atttypmod), \
            CASE attcollation WHEN 0 THEN '' ELSE 'COLLATE ' || attcollation::regcollation END, \
            EXISTS (SELECT FROM pg_type WHERE oid = atttypid AND typoutput = 'cash_out'::regproc) \
        FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped";
    let read = |row: &tokio_postgres::Row| {
        let kind = ColumnType {
            id: TypeId {
                type_oid: row.get(1),
                modifier: row.get(2),
            },
            name: row.get(3),
            collation: row.get(4),
            is_money: row.get(5),
        };
        (row.get(0), kind)
    };
    let rows = client.rows(ask, &[&oid]).await?;
    Ok(rows.iter().map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::relative_time;

    #[test]
    fn a_time_that_moves_is_told_from_a_text_with_the_same_word() {
        for (typed, printed, want) in [
            ("due > 'Today'", "(due > '2030-01-02'::date)", Some("today")),
            ("due > $$now$$", "(due > '2030-01-02'::date)", Some("now")),
            ("pay = 'now'", "(pay = 'now'::text)", None),
            ("today > '2030-01-02'", "(today > '2030-01-02'::date)", None),
        ] {
            assert_eq!(relative_time(typed, printed), want, "{typed}");
        }
    }
}
