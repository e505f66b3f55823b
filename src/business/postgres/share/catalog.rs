//! Reads the definitions of tables and types from PostgreSQL's system catalogs.
//!
//! The queries take no lock on any user table, so they neither wait for a migration nor delay one.
//! That rules out `pg_publication_tables`, `pg_partition_tree`, `pg_get_expr` and
//! `pg_relation_size`, all of which open the tables that they describe.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tokio_postgres::{Client, Statement};

use super::super::Halt;

/// The catalog information for one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Definition {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// The highest number that any column has had. PostgreSQL never reuses a column's number.
    pub(super) last_number: i16,
    /// Whether our role may add the table to a publication.
    pub(super) is_owned: bool,
    /// The table itself, followed by its partitions at all levels.
    pub(super) parts: Vec<Part>,
    pub(super) columns: Vec<Attribute>,
    /// The unique indexes on plain columns, with the best candidate for the key first.
    pub(super) indexes: Vec<Index>,
    /// The tables that inherit from this one, not counting partitions.
    pub(super) children: Vec<Child>,
    /// The table itself, and the tables of which it is a partition.
    pub(super) ancestors: Vec<u32>,
    /// Changes whenever the table moves to another schema or parent, even if it moves back.
    pub(super) placement: String,
    /// The number of updated and deleted rows, according to the server's statistics. A crash
    /// discards the statistics, so the time of their last reset is added to the number.
    #[serde(skip)]
    pub(super) modified_rows: i64,
    /// The planner's estimate of the number of rows.
    #[serde(skip)]
    pub(super) estimated_rows: u64,
}

/// A table or one of its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Part {
    pub(super) oid: u32,
    /// The quoted, schema-qualified name.
    pub(super) name: String,
    /// Identifies the data file, which `TRUNCATE` and every rewrite of the table replace.
    pub(super) file: u32,
    /// The transaction that attached this partition.
    pub(super) attached: String,
    /// False for a partitioned table, whose rows are all in its partitions.
    pub(super) has_rows: bool,
    pub(super) is_foreign: bool,
    pub(super) is_logged: bool,
    /// Whether our role can read all rows.
    pub(super) is_readable: bool,
    pub(super) is_identity_full: bool,
    /// The columns by which the WAL identifies an old row, unless `is_identity_full` is set.
    pub(super) identity: Vec<String>,
}

/// A column of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Attribute {
    pub(super) number: i16,
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) kind: TypeId,
    pub(super) is_generated: bool,
    pub(super) is_not_null: bool,
    /// The transaction that last altered the column.
    pub(super) version: String,
    /// Whether the column was added with a default that applies to the rows that existed then.
    pub(super) is_filled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Index {
    pub(super) oid: u32,
    pub(super) name: String,
    pub(super) is_primary: bool,
    /// False if the constraint is deferrable, so that a transaction can hold duplicates for a
    /// while.
    pub(super) is_immediate: bool,
    pub(super) columns: Vec<i16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Child {
    pub(super) oid: u32,
    pub(super) name: String,
}

/// A type, with a modifier such as a maximum length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct TypeId {
    pub(super) type_oid: u32,
    pub(super) modifier: i32,
}

/// What determines the text of a type's values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TypeDefinition {
    /// The name of the type, or of its base type if it is a domain. It is empty if the type has
    /// been dropped.
    pub(super) name: String,
    /// The user-defined types that it consists of, with the attributes of the composite ones.
    pub(super) structure: Vec<String>,
    /// The labels of all enums that it contains, oldest first, each with its last alteration.
    pub(super) labels: Vec<String>,
}

pub(super) type Types = BTreeMap<TypeId, TypeDefinition>;

/// The prepared catalog queries of one session.
pub(super) struct Catalog {
    definitions: Statement,
    types: Statement,
    dependencies: Statement,
}

impl Catalog {
    pub(super) async fn prepare(client: &Client) -> Result<Self, Halt> {
        let dependencies = format!(
            "SELECT encode(sha256(convert_to( \
                string_agg(fact::text, ' ' ORDER BY key COLLATE \"C\"), \
                getdatabaseencoding())), 'hex') FROM ({}) fact",
            include_str!("dependencies.sql")
        );
        Ok(Self {
            definitions: client.prepare(include_str!("definitions.sql")).await?,
            types: client.prepare(include_str!("types.sql")).await?,
            dependencies: client.prepare(&dependencies).await?,
        })
    }

    /// Returns the definitions of those of the tables `oids` that exist, ordered by name.
    pub(super) async fn definitions(
        &self,
        client: &Client,
        oids: &[u32],
    ) -> Result<Vec<Definition>, Halt> {
        let read = |row: &tokio_postgres::Row| {
            let definition = serde_json::from_str(row.get("definition")).map_err(|why| {
                Halt::passing(format!("cannot read the definition of a table: {why}"))
            })?;
            Ok(Definition {
                modified_rows: row.get("unsent"),
                estimated_rows: row.get::<_, i64>("estimate").unsigned_abs(),
                ..definition
            })
        };

        let rows = client.query(&self.definitions, &[&oids]).await?;
        rows.iter().map(read).collect()
    }

    /// Returns a digest of the user-defined objects that `condition` may use on `columns`, if there
    /// are any.
    pub(super) async fn dependencies(
        &self,
        client: &Client,
        condition: &str,
        columns: &[Attribute],
    ) -> Result<Option<String>, Halt> {
        let types: Vec<u32> = columns.iter().map(|column| column.kind.type_oid).collect();
        let row = client
            .query_one(&self.dependencies, &[&condition, &types, &0_u32])
            .await?;
        Ok(row.get(0))
    }

    /// Returns the definition of each of `kinds`.
    pub(super) async fn types(
        &self,
        client: &Client,
        kinds: BTreeSet<TypeId>,
    ) -> Result<Types, Halt> {
        let oids: Vec<u32> = kinds.iter().map(|kind| kind.type_oid).collect();
        let modifiers: Vec<i32> = kinds.iter().map(|kind| kind.modifier).collect();

        let read = |row: &tokio_postgres::Row| {
            let id = TypeId {
                type_oid: row.get("type"),
                modifier: row.get("modifier"),
            };
            let definition = TypeDefinition {
                name: row.get::<_, Option<String>>("name").unwrap_or_default(),
                structure: row.get("structure"),
                labels: row.get("labels"),
            };
            (id, definition)
        };

        let rows = client.query(&self.types, &[&oids, &modifiers]).await?;
        Ok(rows.iter().map(read).collect())
    }
}

impl Definition {
    pub(super) fn column(&self, number: i16) -> Option<&Attribute> {
        self.columns.iter().find(|column| column.number == number)
    }

    /// Returns the table's schema and name.
    pub(super) fn full_name(&self) -> (String, String) {
        (self.schema.clone(), self.name.clone())
    }

    /// Returns the table itself, as opposed to its partitions.
    pub(super) fn root(&self) -> &Part {
        &self.parts[0]
    }

    /// Returns whether a query that was written for `self` reads the same data under `other`.
    pub(super) fn is_stored_like(&self, other: &Self) -> bool {
        let same_part = |(a, b): (&Part, &Part)| {
            (a.oid, &a.name, a.file, a.is_readable) == (b.oid, &b.name, b.file, b.is_readable)
        };
        let same_column = |(a, b): (&Attribute, &Attribute)| {
            (a.number, &a.name, a.kind) == (b.number, &b.name, b.kind)
        };

        self.parts.len() == other.parts.len()
            && self.columns.len() == other.columns.len()
            && self.parts.iter().zip(&other.parts).all(same_part)
            && self.columns.iter().zip(&other.columns).all(same_column)
    }
}
