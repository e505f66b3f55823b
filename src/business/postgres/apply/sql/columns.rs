//! Adds a typed column to the table of a space for each field that the rulebook declares.
//!
//! A trigger derives these columns from `value`, so no statement that stores or erases a value has
//! to know them, not even in a session that has not seen the newest rulebook. Generated columns
//! would do that too, but adding one rewrites the table, which then looks empty to a transaction
//! with an older snapshot.
//!
//! Invariants:
//! - A column is never dropped or renamed, because the application may read it.
//!   Tested by `columns_follow_the_rulebook_without_breaking_the_objects_that_read_them`.
//! - A row without `value` has no typed values, so an erasure reaches them.
//!   Tested by `typed_columns_survive_any_confidential_value_and_are_erased_with_it`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_rulebook::{Field, Form as JsonForm, Kind, Space};
use postgres_protocol::escape::escape_literal;
use serde::{Deserialize, Serialize};

use super::checks::Role;
use super::names::candidates;
use super::private::MARKS;
use super::table::Table;
use crate::apply::fault::Trouble;
use crate::apply::views;
use crate::connect::quoted;
use crate::statements::Statements;

/// The name of the trigger that fills the columns.
pub(in crate::apply) const COLUMNS_TRIGGER: &str = "consortium_columns";

/// A typed column. The functions in `columns.sql` read its JSON form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) field: String,
    presence: Presence,
    #[serde(default)]
    pub(super) role: Role,
    #[serde(flatten)]
    form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Presence {
    Required,
    Optional,
    /// The rulebook no longer has the field, but earlier entries do.
    Retired,
}

/// The values that a column takes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Form {
    Text,
    Choice {
        choices: Vec<String>,
    },
    Integer,
    Decimal {
        places: Option<u8>,
    },
    Boolean,
    Date,
    Time,
    Document,
    Lines {
        forms: BTreeMap<String, Self>,
        required: Vec<String>,
    },
}

impl Form {
    fn of(kind: &Kind) -> Self {
        match JsonForm::of(kind) {
            JsonForm::Text => Self::Text,
            JsonForm::Integer => Self::Integer,
            JsonForm::Decimal(places) => Self::Decimal { places },
            JsonForm::Boolean => Self::Boolean,
            JsonForm::Date => Self::Date,
            JsonForm::Time => Self::Time,
            JsonForm::Document => Self::Document,
            JsonForm::Lines(fields) => Self::of_lines(fields),
            JsonForm::Choice(choices) => {
                // PostgreSQL can store neither such a choice nor a value that has it.
                let storable = choices.iter().filter(|choice| !choice.contains('\0'));
                Self::Choice {
                    choices: storable.cloned().collect(),
                }
            }
        }
    }

    fn of_lines(fields: &[Field]) -> Self {
        let mut forms = BTreeMap::new();
        let mut required = Vec::new();
        for field in fields {
            forms.insert(field.name.clone(), Self::of(&field.kind));
            if !field.is_optional {
                required.push(field.name.clone());
            }
        }
        Self::Lines { forms, required }
    }

    fn sql_type(&self) -> &'static str {
        match self {
            Self::Text | Self::Choice { .. } => "text",
            Self::Integer => "bigint",
            Self::Decimal { .. } => "numeric",
            Self::Boolean => "boolean",
            Self::Date => "date",
            Self::Time => "timestamptz",
            Self::Document | Self::Lines { .. } => "jsonb",
        }
    }
}

/// Returns the columns for the fields of `space`. `present` has the typed columns that exist, and
/// `taken` the names of all columns, including those of PostgreSQL and of the application.
fn plan_columns(present: &[Column], space: &Space, mut taken: BTreeSet<String>) -> Vec<Column> {
    let fields = &space.fields;
    let mut columns = present.to_vec();
    for column in &mut columns {
        column.presence = Presence::Retired;
    }

    // A space can gain private fields later, and a writer must never control a column that readers
    // take for a mark.
    taken.extend(MARKS.split(", ").map(String::from));

    // Names are in lower case, so that they need no quotes. A field that needs another name must
    // not take that of a later field.
    let declared = BTreeSet::from_iter(fields.iter().map(|field| field.name.to_lowercase()));
    for field in fields {
        let form = Form::of(&field.kind);
        let role = Role::of(field, space);
        // A private field can be hidden. If it is really missing, the row is marked as a breach.
        let presence = if field.is_optional || field.is_private() {
            Presence::Optional
        } else {
            Presence::Required
        };

        if let Some(column) = columns.iter_mut().find(|column| column.field == field.name) {
            column.form = form;
            column.presence = presence;
            column.role = role;
            continue;
        }

        let wanted = field.name.to_lowercase();
        let is_free =
            |name: &String| !taken.contains(name) && (*name == wanted || !declared.contains(name));
        let name = candidates(&wanted).find(is_free);
        let name = name.expect("the candidates never end");
        taken.insert(name.clone());
        columns.push(Column {
            name,
            field: field.name.clone(),
            presence,
            role,
            form,
        });
    }
    columns
}

/// Returns `columns` as a literal for the functions in `columns.sql`.
fn literal(columns: &[Column]) -> String {
    escape_literal(&serde_json::to_string(columns).expect("columns must serialise to JSON"))
}

/// Returns the condition that the typed columns or the problem of the row `t` do not follow from
/// its value. `*<>` compares bytes, so it also works if the application has added a `json` column.
pub(super) fn is_outdated(columns: &[Column]) -> String {
    if columns.is_empty() {
        return "false".into();
    }

    let columns = literal(columns);
    format!("t.* *<> jsonb_populate_record(t.*, consortium.typed_columns(t.value, {columns}))")
}

impl Table<'_> {
    /// Makes the columns fit the `declared` space, and returns all typed columns. Without one, the
    /// columns stay as they are. The table is locked only if something must change.
    pub(super) async fn set_fields(self, declared: Option<&Space>) -> Result<Vec<Column>, Trouble> {
        let table = self.qualified();
        let ask = "SELECT ARRAY(SELECT attname::text FROM pg_attribute
                WHERE attrelid = $1::regclass AND NOT attisdropped),
            EXISTS (SELECT FROM pg_trigger
                WHERE tgrelid = $1::regclass AND tgname = $2 AND tgenabled IN ('O', 'A'))";
        let found = self.client.row(ask, &[&table, &COLUMNS_TRIGGER]).await?;
        let taken = BTreeSet::from_iter(found.get::<_, Vec<String>>(0));
        let has_trigger: bool = found.get(1);

        // The application may have dropped columns that it does not need.
        let mut present = self.space.columns.clone();
        present.retain(|column| taken.contains(&column.name));
        let wanted = match declared {
            Some(declared) => plan_columns(&present, declared, taken),
            None => present.clone(),
        };
        if wanted == self.space.columns && (has_trigger || wanted.is_empty()) {
            self.review_checks().await?;
            return Ok(wanted);
        }

        self.front().lock().await?;
        let (kept, added) = wanted.split_at(present.len());
        self.change_types(&present, kept).await?;
        if let Some(declared) = declared {
            self.add_columns(added, &declared.fields).await?;
        }

        // A new optional field concerns only the rows that have it, which are usually none.
        let is_optional = |column: &Column| column.presence == Presence::Optional;
        let is_only_extended =
            has_trigger && kept == self.space.columns && added.iter().all(is_optional);
        let added = Vec::from_iter(added.iter().map(|column| &column.field));
        self.fill_columns(&wanted, is_only_extended.then_some(added))
            .await?;

        let shape = self.front().shape().await?;
        self.define_front(&wanted, &shape).await?;
        Ok(wanted)
    }

    /// Converts the columns whose types differ between `old` and `new`, from the rows' values.
    async fn change_types(self, old: &[Column], new: &[Column]) -> Result<(), Trouble> {
        let mut names = Vec::new();
        let mut changes = Vec::new();
        for (old, new) in old.iter().zip(new) {
            let sql_type = new.form.sql_type();
            if old.form.sql_type() == sql_type {
                continue;
            }

            let name = quoted(&new.name);
            let field = escape_literal(&new.field);
            let spec = escape_literal(&serde_json::json!(new).to_string());
            names.push(&new.name[..]);
            changes.push(format!(
                "ALTER {name} TYPE {sql_type}
                USING (consortium.typed_value(value -> {field}, {spec}) #>> '{{}}')::{sql_type}"
            ));
        }
        if changes.is_empty() {
            return Ok(());
        }

        let table = self.qualified();
        let dropped = views::drop_dependent(self.client, &table, &names, false).await?;
        let alter = format!("ALTER TABLE {table} {}", changes.join(", "));
        self.client.batch_execute(&alter).await?;
        views::restore(self.client, &dropped).await
    }

    async fn add_columns(self, added: &[Column], fields: &[Field]) -> Result<(), Trouble> {
        let table = self.qualified();
        let mut statements = String::new();
        for column in added {
            let name = quoted(&column.name);
            let sql_type = column.form.sql_type();
            statements += &format!("ALTER TABLE {table} ADD {name} {sql_type};");

            let field = fields.iter().find(|field| field.name == column.field);
            if let Some(description) = field.and_then(|field| field.description.as_deref()) {
                let comment = escape_literal(&description.replace('\0', " "));
                statements += &format!("COMMENT ON COLUMN {table}.{name} IS {comment};");
            }
        }
        Ok(self.client.batch_execute(&statements).await?)
    }

    /// Makes the trigger fill `columns`, and runs it for the rows that it would change. If there
    /// are `only_with` fields, the other rows are not examined.
    async fn fill_columns(
        self,
        columns: &[Column],
        only_with: Option<Vec<&String>>,
    ) -> Result<(), Trouble> {
        let table = self.qualified();
        let replace = format!(
            "DROP TRIGGER IF EXISTS {COLUMNS_TRIGGER} ON {table};
            CREATE TRIGGER {COLUMNS_TRIGGER} BEFORE INSERT OR UPDATE ON {table}
                FOR EACH ROW EXECUTE FUNCTION consortium.fill_columns({})",
            literal(columns)
        );
        self.client.batch_execute(&replace).await?;

        let update = format!(
            "UPDATE {table} t SET problem = problem
            WHERE CASE WHEN $1 IS NULL OR value ?| $1 THEN {} END",
            is_outdated(columns)
        );
        self.client.run(&update, &[&only_with]).await?;
        Ok(())
    }
}
