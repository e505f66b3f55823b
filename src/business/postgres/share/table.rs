//! Decides how a table is shared: its columns and their types, its key, and whether the replication
//! stream can carry its updates.
//!
//! PostgreSQL rejects updates and deletions on a table that publishes them without a suitable
//! replica identity. Such a table publishes only its insertions, and its other changes are found by
//! comparing it with the ledger. Sharing a table therefore needs no change to it.
//!
//! Invariants:
//! - No statement that we recommend to the operator changes or removes data.
//!   Enforced by `find_flaw` and `advice`, which suggest only `SET LOGGED` and `REPLICA IDENTITY`.

use consortium_tables::is_portable;

use super::super::connect::quoted;
use super::allowlist::Hold;
use super::catalog::{Attribute, Definition, Index, Part, TypeDefinition, Types};
use super::filter::Filter;
use super::restriction::Binding;

/// The number of decimal places that `money` has in our sessions, which use the locale `C`.
pub(super) const MONEY_SCALE: usize = 2;

/// A selected table in the source database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) definition: Definition,
    /// The shared columns, in the order of their numbers.
    pub(super) columns: Vec<SourceColumn>,
    /// The numbers of all columns in the stream, including those that are not shared.
    pub(super) streamed: Vec<i16>,
    /// What the operator has not confirmed, which is either the whole table or some columns.
    pub(super) holds: Vec<Hold>,
    /// The index that identifies rows, if there is one.
    pub(super) key: Option<Index>,
    /// Whether the stream can identify the row of every update and deletion.
    pub(super) streams_updates: bool,
    /// The OID of the publication's entry for the table, if that entry has a row filter.
    pub(super) filter: Option<u32>,
    /// The rows and columns that the audience gets, unless it gets all.
    pub(super) binding: Option<Binding>,
    /// Changes whenever the stream may have left out the table's changes for a while. It is `None`
    /// if the table is not published yet.
    pub(super) membership: Option<String>,
    /// The entry of `--tables` that selected the table.
    pub(super) selector: Option<String>,
    /// Why the table cannot be shared.
    pub(super) flaw: Option<Flaw>,
}

/// A shared column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceColumn {
    pub(super) number: i16,
    pub(super) name: String,
    /// The type on the ledger.
    pub(super) kind: String,
    /// The number of decimal places, if this is a `money` column that is shared as `numeric`.
    pub(super) money_scale: Option<usize>,
    /// See [`Attribute::is_filled`].
    pub(super) is_filled: bool,
    pub(super) source_type: TypeDefinition,
}

/// A reason why a table cannot be shared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flaw {
    pub(super) what: String,
    pub(super) next: String,
}

impl SourceColumn {
    /// `money_scale` is the number of decimal places that `money` has in the source database.
    pub(super) fn new(attribute: &Attribute, types: &Types, money_scale: usize) -> Self {
        let source_type = types.get(&attribute.kind).cloned().unwrap_or_default();
        // `money` is stored as a count of the smallest unit, so 1234 yen would read as $12.34.
        let is_rescaled = source_type.name == "money" && money_scale != MONEY_SCALE;
        let kind = match &source_type.name[..] {
            _ if is_rescaled => "numeric",
            "oid" => "bigint",
            "oid[]" => "bigint[]",
            name if is_portable(name) => name,
            // Other members may lack the type, for example if it is an enum.
            _ => "text",
        };

        Self {
            number: attribute.number,
            name: attribute.name.clone(),
            kind: kind.into(),
            money_scale: is_rescaled.then_some(money_scale),
            is_filled: attribute.is_filled,
            source_type,
        }
    }
}

/// Returns the columns that the stream carries. `listed` is the publication's column list.
pub(super) fn published<'a>(
    definition: &'a Definition,
    listed: Option<&'a [i16]>,
) -> impl Iterator<Item = &'a Attribute> {
    let is_listed =
        move |column: &Attribute| listed.is_none_or(|list| list.contains(&column.number));
    definition
        .columns
        .iter()
        .filter(move |column| !column.is_generated && is_listed(column))
}

impl Table {
    /// `columns` are those that the stream carries, and `version` is the server's major version.
    pub(super) fn new(
        definition: Definition,
        columns: Vec<SourceColumn>,
        binding: Option<Binding>,
        holds: Vec<Hold>,
        version: i32,
    ) -> Self {
        let streamed = Vec::from_iter(columns.iter().map(|column| column.number));
        let listed = binding.as_ref().and_then(|binding| binding.numbers.clone());
        let mut shared = listed.unwrap_or_else(|| streamed.clone());
        shared.retain(|number| holds.iter().all(|hold| hold.column != Some(*number)));

        let mut table = Self {
            definition,
            columns,
            streamed,
            holds,
            binding,
            ..Self::default()
        };
        table.choose_key(&shared, version);
        table.flaw = table.find_flaw();
        table
    }

    /// Returns whether the whole table is held back.
    pub(super) fn is_held(&self) -> bool {
        self.holds.iter().any(|hold| hold.column.is_none())
    }

    /// Chooses the key among the columns `listed`, and then removes all other columns.
    fn choose_key(&mut self, listed: &[i16], version: i32) {
        let is_listed = |number: &i16| listed.contains(number);
        let is_usable = |number: &i16| {
            is_listed(number)
                && self.columns.iter().any(|column| column.number == *number)
                && self
                    .definition
                    .column(*number)
                    .is_some_and(|column| column.is_not_null)
        };

        let mut indexes = self.definition.indexes.iter();
        self.key = indexes
            .find(|index| index.columns.iter().all(is_usable))
            .cloned();
        self.streams_updates = self.key.as_ref().is_some_and(|key| key.is_immediate)
            && self.without_identity(version).next().is_none();

        self.columns.retain(|column| is_listed(&column.number));
        if self.streams_updates {
            // The count is not needed, and would make every poll differ from the previous one.
            self.definition.modified_rows = 0;
        }
    }

    /// Returns the quoted, schema-qualified name.
    pub(super) fn target(&self) -> &str {
        &self.definition.root().name
    }

    /// Returns the table's `--where`.
    pub(super) fn condition(&self) -> Option<&Filter> {
        self.binding.as_ref()?.filter.as_ref()
    }

    pub(super) fn is_filtered(&self) -> bool {
        self.filter.is_some() || self.condition().is_some()
    }

    pub(super) fn hides_columns(&self) -> bool {
        self.columns.len() < published(&self.definition, None).count()
    }

    /// Returns whether the table `oid` is this one, one of its partitions, or a table of which it
    /// is a partition.
    pub(super) fn overlaps(&self, oid: u32) -> bool {
        let definition = &self.definition;
        definition.ancestors.contains(&oid) || definition.parts.iter().any(|part| part.oid == oid)
    }

    /// Describes all that is shared of the table.
    pub(super) fn describe(&self) -> String {
        let rows = match &self.binding {
            Some(binding) => binding.arguments.rows(),
            None if self.is_filtered() => "the publication's rows".into(),
            None => "all rows".into(),
        };

        let names: Vec<&str> = self.columns.iter().map(|column| &column.name[..]).collect();
        format!(
            "{}: {rows}, with the columns {}",
            self.target(),
            names.join(", ")
        )
    }

    pub(super) fn key_numbers(&self) -> &[i16] {
        self.key.as_ref().map_or(&[], |key| &key.columns)
    }

    /// Returns whether all columns are published, which makes `REPLICA IDENTITY FULL` safe to use.
    pub(super) fn is_whole(&self) -> bool {
        self.columns.len() == self.definition.columns.len()
    }

    /// Returns the table and the partitions whose replica identity lacks a key column, or has a
    /// column that is not published.
    fn without_identity(&self, version: i32) -> impl Iterator<Item = &Part> {
        let is_published = |name: &String| self.columns.iter().any(|column| column.name == *name);
        let is_identified = move |part: &Part| {
            if part.is_identity_full {
                // Since PostgreSQL 18, a generated column counts as unpublished.
                return self.is_whole() || version < 18;
            }
            let is_key = |column: &&SourceColumn| self.key_numbers().contains(&column.number);
            let mut key = self.columns.iter().filter(is_key);
            key.all(|column| part.identity.contains(&column.name))
                && part.identity.iter().all(is_published)
        };

        let matters = |part: &&Part| part.has_rows || part.oid == self.definition.oid;
        let parts = self.definition.parts.iter().filter(matters);
        parts.filter(move |part| !is_identified(part))
    }

    fn find_flaw(&self) -> Option<Flaw> {
        let parts = || self.definition.parts.iter();
        let (what, next) = if self.is_held() {
            (
                "its source is a new table, which its owner has not confirmed".into(),
                "confirm it with --widen".into(),
            )
        } else if let Some(Part { name, .. }) = parts().find(|part| part.is_foreign) {
            (
                format!("its partition {name} is a foreign table"),
                "share its other partitions as separate tables".into(),
            )
        } else if let Some(Part { name, .. }) = parts().find(|part| !part.is_logged) {
            (
                format!("changes to {name} are not written to the WAL"),
                format!("to share it, run:\n    ALTER TABLE {name} SET LOGGED;"),
            )
        } else if !self.definition.root().is_readable {
            (
                "the role of share cannot read all of its rows".into(),
                "grant the role USAGE on the schema and SELECT on the table, and BYPASSRLS if the \
                 table uses row security"
                    .into(),
            )
        } else if self.columns.is_empty() {
            (
                "it has no column that can be shared".into(),
                "add a column that is not generated, and confirm it with --widen".into(),
            )
        } else {
            return None;
        };
        Some(Flaw { what, next })
    }

    /// Returns what the operator should know about the way in which the table is shared.
    pub(super) fn advice(&self, version: i32) -> Vec<String> {
        let target = self.target();
        let mut advice = Vec::new();
        for column in &self.columns {
            if column.source_type.name == "oid" {
                advice.push(format!(
                    "column {} of {target} has type oid. Its numbers are shared, but not the large \
                     objects that they may refer to",
                    quoted(&column.name)
                ));
            }
        }

        if self.streams_updates {
            return advice;
        }

        let (why, remedy) = match &self.key {
            None if self
                .binding
                .as_ref()
                .is_some_and(|binding| binding.numbers.is_some()) =>
            {
                (
                    "--columns contains no key",
                    "add the columns of a primary key to --columns".into(),
                )
            }
            None if !self.holds.is_empty() => (
                "its shared columns contain no key",
                "share the columns of a primary key".into(),
            ),
            None => ("it has no key", "add a primary key".into()),
            Some(key) if !key.is_immediate => (
                "its key is deferrable",
                "add a unique index on NOT NULL columns".into(),
            ),
            Some(key) => {
                let statement = |part: &Part| {
                    let identity = if key.is_primary {
                        "DEFAULT".into()
                    } else if part.oid == self.definition.oid {
                        format!("USING INDEX {}", quoted(&key.name))
                    } else {
                        "FULL".into()
                    };
                    format!(" ALTER TABLE {} REPLICA IDENTITY {identity};", part.name)
                };
                let statements: String = self.without_identity(version).map(statement).collect();
                (
                    "its replica identity is not its key",
                    format!("run:{statements}"),
                )
            }
        };

        advice.push(format!(
            "only insertions into {target} are streamed, because {why}. Updates and deletions \
             arrive later, by comparing the whole table. If they are frequent, {remedy}"
        ));
        advice
    }
}
