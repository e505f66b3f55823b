//! Relates a table on the ledger to its source table, and follows the source's schema changes.
//!
//! A column is identified by its number in the source, so a rename keeps its field. Some operations
//! change rows without sending them through the replication stream. Each table therefore has
//! *marks*, which are fingerprints of the catalog entries that such operations touch. All this is
//! stored in the schema on the ledger, so it is always consistent with the shared rows.
//!
//! Invariants:
//! - `schema.copied` is `None` whenever the rows on the ledger may differ from the source.
//!   Tested by `changes_that_bypass_the_stream_are_shared`.
//! - A field is never given to a second column.
//!   Tested by `a_column_keeps_its_field_and_no_field_is_used_twice`.

use std::collections::BTreeMap;

use consortium_tables::{Column, NAME_BYTES_MAX, Schema, is_table_name, keeps_text};
use serde::{Deserialize, Serialize};

use super::catalog::{Definition, TypeDefinition};
use super::restriction::Binding;
use super::table::{SourceColumn, Table};

/// The number of fields of dropped columns that are remembered. Beyond that, every new field gets a
/// serial number.
const RETIRED_MAX: usize = 128;

/// The member's tables on the ledger, by name.
pub(super) type Entries = BTreeMap<String, Entry>;

/// A table on the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The schema, without its origin.
    pub(super) schema: Schema,
    pub(super) origin: Origin,
}

/// What we remember about the source table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Origin {
    /// The identity of the source database.
    pub(super) source: String,
    /// The table's OID, or 0 if the entry is not bound to a table of this database.
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// See [`Table::selector`].
    pub(super) selector: Option<String>,
    /// The operator's publication through which the table is shared.
    pub(super) publication: Option<String>,
    /// See [`Binding::meaning`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) selection: Option<String>,
    /// Whether some rows, or some columns, are not shared.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_filtered: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) hides_columns: bool,
    /// The number of each of the schema's columns.
    pub(super) numbers: Vec<i16>,
    /// If the table has a restriction, the numbers of all columns in the stream.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    streamed: Vec<i16>,
    /// If it has no restriction, the numbers of the columns in the stream that are held back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held: Vec<i16>,
    /// A column with a higher number was added after the schema was written.
    last_number: i16,
    /// The fields of dropped columns.
    retired: Vec<String>,
    /// Whether the next comparison must write even the rows that are equal. After two changes of
    /// type, a copy's converted value can be wrong although the text on the ledger is right again.
    pub(super) is_rewrite_due: bool,
    /// `None` until the columns have been matched by number rather than by name.
    marks: Option<Marks>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Marks {
    /// Changes with the publication, the key, the partitions and their files.
    stream: String,
    /// If these two change together, `ALTER TABLE` has rewritten the rows. The first alone changes
    /// with `VACUUM FULL`, and the second alone with statements such as `SET DEFAULT`.
    file: u32,
    columns: String,
    /// See [`Definition::modified_rows`]. It is kept only if the stream does not carry updates.
    unsent_rows: i64,
    /// For each column of a user-defined type, the number of enum labels and a fingerprint.
    types: BTreeMap<i16, (usize, String)>,
    /// The numbers of the columns in `--columns`.
    #[serde(skip_serializing_if = "Option::is_none")]
    listed: Option<Vec<i16>>,
}

impl Entry {
    pub(super) fn new(mut schema: Schema, source: &str) -> Self {
        let origin = schema.origin.take().map(serde_json::from_value);
        let mut origin: Origin = origin.and_then(Result::ok).unwrap_or_default();
        if origin.source != source || origin.numbers.len() != schema.columns.len() {
            origin.oid = 0;
        }
        Self { schema, origin }
    }

    /// Returns the schema as it is stored on the ledger.
    pub(super) fn stored(&self) -> Schema {
        let mut schema = self.schema.clone();
        schema.origin = serde_json::to_value(&self.origin).ok();
        schema
    }

    pub(super) fn is_live(&self) -> bool {
        self.schema.ended.is_none()
    }

    /// Returns whether the table was last shared with `--where` or `--columns`.
    pub(super) fn is_restricted(&self) -> bool {
        self.origin.selection.is_some() || !self.origin.streamed.is_empty()
    }

    /// Returns whether some columns are not shared.
    pub(super) fn hides_columns(&self) -> bool {
        self.origin.hides_columns || self.origin.streamed.len() > self.origin.numbers.len()
    }

    /// Returns whether the rows on the ledger were selected as those of `table` are.
    pub(super) fn is_selected_like(&self, table: &Table) -> bool {
        self.origin.selection == table.binding.as_ref().map(Binding::meaning)
    }

    /// Records how the rows and columns of `table` are selected.
    pub(super) fn mark_selection(&mut self, table: &Table) {
        self.origin.selection = table.binding.as_ref().map(Binding::meaning);
        self.origin.is_filtered = table.is_filtered();
        self.origin.hides_columns = table.hides_columns();
    }

    /// Makes `table` the source of this entry. If that is another table than before, the columns
    /// are matched by name.
    pub(super) fn bind(&mut self, table: &Table, source: &str) {
        let origin = &mut self.origin;
        let definition = &table.definition;
        origin.schema.clone_from(&definition.schema);
        origin.name.clone_from(&definition.name);
        origin.selector.clone_from(&table.selector);
        if origin.oid == definition.oid {
            return;
        }

        let number = |column: &Column| {
            let same = table.columns.iter().find(|other| other.name == column.name);
            same.map_or(0, |other| other.number)
        };
        origin.numbers = self.schema.columns.iter().map(number).collect();
        origin.source = source.into();
        origin.oid = definition.oid;
        origin.last_number = definition.last_number;
        origin.marks = None;
        self.schema.copied = None;
    }

    pub(super) fn key_numbers(&self) -> Vec<i16> {
        let places = self.schema.key_places().into_iter();
        places.map(|place| self.origin.numbers[place]).collect()
    }

    /// Returns whether the keys of the shared rows remain valid if the table gets these columns.
    pub(super) fn keeps_keys(&self, columns: &[SourceColumn]) -> bool {
        self.schema.key_places().into_iter().all(|place| {
            let number = self.origin.numbers[place];
            let new = columns.iter().find(|column| column.number == number);
            new.is_some_and(|new| keeps_text(&self.schema.columns[place].kind, &new.kind))
        })
    }

    /// Gives the table these columns and this key. `serial` is a number that the member has not
    /// used before. Returns whether the rows must be compared because of the change.
    pub(super) fn alter(&mut self, columns: &[SourceColumn], key: &[i16], serial: u64) -> bool {
        let old = &self.schema;
        let origin = &mut self.origin;
        let mut new = Schema::new(Vec::new(), Vec::new());
        let mut must_compare = false;

        for source in columns {
            let place = origin
                .numbers
                .iter()
                .position(|number| *number == source.number);
            let field = if let Some(before) = place.map(|place| &old.columns[place]) {
                let field = old.field(before).to_owned();
                let was_converting = old.converting.contains(&field);
                origin.is_rewrite_due |= was_converting && before.kind != source.kind;
                let is_converted = !keeps_text(&before.kind, &source.kind);
                must_compare |= is_converted || was_converting && before.kind != source.kind;
                if (is_converted || was_converting) && !key.contains(&source.number) {
                    new.converting.insert(field.clone());
                }
                field
            } else {
                must_compare |= source.is_filled || source.number <= origin.last_number;
                let is_taken = origin.retired.len() >= RETIRED_MAX
                    || origin.retired.contains(&source.name)
                    || old
                        .columns
                        .iter()
                        .any(|column| old.field(column) == source.name);
                if is_taken {
                    format!("{}#{serial}", source.name)
                } else {
                    source.name.clone()
                }
            };

            if field != source.name {
                new.fields.insert(source.name.clone(), field);
            }
            new.columns.push(Column {
                name: source.name.clone(),
                kind: source.kind.clone(),
            });
        }

        let numbers: Vec<i16> = columns.iter().map(|column| column.number).collect();
        let dropped = old.columns.iter().zip(&origin.numbers);
        let dropped = dropped.filter(|(_, number)| !numbers.contains(number));
        let dropped = dropped.map(|(column, _)| old.field(column).to_owned());
        origin.retired.extend(dropped);
        origin.retired.truncate(RETIRED_MAX);
        origin.last_number = numbers.iter().copied().fold(origin.last_number, i16::max);
        origin.numbers = numbers;

        let name = |number: &i16| columns.iter().find(|column| column.number == *number);
        new.key = key
            .iter()
            .filter_map(name)
            .map(|column| column.name.clone())
            .collect();

        if !must_compare {
            new.copied = old.copied.clone();
        }
        self.schema = new;
        must_compare
    }

    /// Records the marks of `table`, and returns whether they show that values may have changed
    /// without appearing in the stream.
    ///
    /// `was_watched` is false if the previous marks may be old. A new enum label could then have
    /// been used and renamed in the meantime.
    pub(super) fn mark(&mut self, table: &Table, was_watched: bool) -> bool {
        self.mark_selection(table);

        let definition = &table.definition;
        let versions: Vec<_> = definition
            .columns
            .iter()
            .map(|column| &column.version)
            .collect();
        let user_defined = table.columns.iter();
        let user_defined = user_defined.filter(|column| !column.source_type.structure.is_empty());
        let mut new = Marks {
            stream: stream_mark(table),
            file: definition.root().file,
            columns: fingerprint(&versions),
            unsent_rows: 0,
            types: user_defined
                .map(|column| (column.number, type_mark(&column.source_type, usize::MAX)))
                .collect(),
            listed: table
                .binding
                .as_ref()
                .and_then(|binding| binding.numbers.clone()),
        };

        self.set_streamed(table.streamed.clone(), table.binding.is_some());
        self.origin.last_number = definition.last_number;
        let Some(old) = self.origin.marks.take() else {
            self.origin.marks = Some(new);
            return true;
        };

        let is_type_altered = |column: &SourceColumn| {
            let before = old.types.get(&column.number);
            before.is_some_and(|before| *before != type_mark(&column.source_type, before.0))
        };
        let is_changed = old.stream != new.stream
            || old.file != new.file && old.columns != new.columns
            || table.columns.iter().any(is_type_altered)
            || !was_watched
                && new
                    .types
                    .iter()
                    .any(|(at, mark)| old.types.get(at) != Some(mark));

        // Rows keep the values of a column that is no longer shared, which a proof would disclose.
        self.origin.is_rewrite_due |= new.listed.is_some() && new.listed != old.listed;
        new.unsent_rows = old.unsent_rows;
        self.origin.marks = Some(new);
        is_changed
    }

    /// Returns whether `table` was replaced or altered, since this entry was written, in a way that
    /// the names and types of its columns need not show.
    pub(super) fn is_older_than(&self, table: &Table) -> bool {
        let numbers = table.columns.iter().map(|column| &column.number);
        self.origin.oid != table.definition.oid
            || !numbers.eq(&self.origin.numbers)
            || self.clone().mark(table, true)
    }

    /// Returns whether the recorded publication, key and partitions are those of `table`.
    pub(super) fn has_stream_of(&self, table: &Table) -> bool {
        let marks = self.origin.marks.as_ref();
        marks.is_some_and(|marks| marks.stream == stream_mark(table))
    }

    /// Returns whether `column` has a user-defined type that the marks do not cover yet.
    pub(super) fn lacks_type_mark(&self, column: &SourceColumn) -> bool {
        let marks = self.origin.marks.as_ref();
        !column.source_type.structure.is_empty()
            && marks.is_some_and(|marks| !marks.types.contains_key(&column.number))
    }

    /// Records how many rows have been updated or deleted outside the stream, and returns whether
    /// that number has changed.
    pub(super) fn mark_unsent_rows(&mut self, table: &Table) -> bool {
        if table.streams_updates {
            return false;
        }
        let Some(marks) = &mut self.origin.marks else {
            return false;
        };

        let count = table.definition.modified_rows;
        std::mem::replace(&mut marks.unsent_rows, count) != count
    }

    /// Records that all rows have been compared.
    pub(super) fn finish_comparison(&mut self) {
        self.schema.copied = Some(fingerprint(&self.origin.marks));
        self.schema.converting.clear();
        self.origin.is_rewrite_due = false;
    }

    /// Records the `numbers` of all columns in the stream.
    pub(super) fn set_streamed(&mut self, mut numbers: Vec<i16>, is_restricted: bool) {
        let origin = &mut self.origin;
        origin.last_number = numbers.iter().copied().fold(origin.last_number, i16::max);
        if is_restricted {
            origin.streamed = numbers;
            origin.held.clear();
        } else {
            numbers.retain(|number| !origin.numbers.contains(number));
            origin.held = numbers;
            origin.streamed.clear();
        }
    }

    /// Returns the numbers of all columns in the stream, in order.
    fn streamed(&self) -> Vec<i16> {
        let origin = &self.origin;
        if !origin.streamed.is_empty() {
            return origin.streamed.clone();
        }

        let mut numbers = [&origin.numbers[..], &origin.held].concat();
        numbers.sort_unstable();
        numbers
    }

    /// Returns whether the shared columns of `table`, which were matched by name, have the places
    /// that they had. A dump preserves the order of the columns, so a difference suggests that a
    /// column which is held back has taken the name of a shared one.
    pub(super) fn has_places_of(&self, table: &Table) -> bool {
        let was_shared = |number| self.origin.numbers.contains(&number);
        let before = Vec::from_iter(self.streamed().into_iter().map(was_shared));
        let is_shared = |number: &i16| table.columns.iter().any(|column| column.number == *number);
        let now = Vec::from_iter(table.streamed.iter().map(is_shared));

        if before.contains(&false) {
            now.starts_with(&before)
        } else {
            now.is_sorted_by(|earlier, later| earlier >= later)
        }
    }

    /// Returns the numbers of the `count` columns that a Relation message lists. A guess could
    /// share the values of a hidden column, so it returns them only if they are certain.
    ///
    /// The message has no numbers, and describes the table at some moment between this entry and
    /// `now`, whose streamed columns are `published`. Columns keep their order and new ones come
    /// last, so their count usually settles the question.
    pub(super) fn align(
        &self,
        count: usize,
        now: &Definition,
        published: &[i16],
    ) -> Option<Vec<i16>> {
        let known = self.streamed();
        let is_dropped = |number: &i16| now.column(*number).is_none();
        let added = self.origin.last_number + 1..=now.last_number;
        let added = added.filter(|number| published.contains(number) || is_dropped(number));
        let candidates: Vec<i16> = known.iter().copied().chain(added).collect();

        let mut is_ambiguous = self.origin.marks.is_none()
            || published.iter().any(|number| !candidates.contains(number));
        let mut matches = Vec::new();
        for total in known.len()..=candidates.len() {
            // At this moment `total` columns had been added, and some of them may have been
            // dropped.
            let added = &candidates[..total];
            let mut surviving = added.to_vec();
            surviving.retain(|number| published.contains(number));
            if count == surviving.len() {
                matches.push(surviving);
            } else if count == total {
                matches.push(added.to_vec());
            } else {
                is_ambiguous |= (surviving.len()..total).contains(&count);
            }
        }
        matches.dedup();

        if is_ambiguous || matches.len() > 1 {
            return None;
        }
        matches.pop()
    }
}

fn stream_mark(table: &Table) -> String {
    let definition = &table.definition;
    let partitions = definition.parts[1..].iter();
    let partitions: Vec<_> = partitions
        .map(|part| (part.oid, part.file, &part.attached))
        .collect();

    let scales: Option<usize> = table.columns.iter().find_map(|column| column.money_scale);

    // While a table has no key, it can get duplicates. Removing them needs a replica identity, so
    // the stream shows that the key was different, unless the identity is the whole row.
    let key = match &table.key {
        Some(key) if definition.root().is_identity_full => Some(key.oid),
        _ => None,
    };
    fingerprint(&(&table.membership, key, partitions, scales))
}

/// Returns the number of enum labels, up to `labels_max`, and a fingerprint of the type with those
/// labels. Leaving out newer labels lets us ignore `ALTER TYPE … ADD VALUE`.
fn type_mark(kind: &TypeDefinition, labels_max: usize) -> (usize, String) {
    let labels = &kind.labels[..labels_max.min(kind.labels.len())];
    let text = [&kind.structure[..], labels].concat().join("\0");
    (labels.len(), short_hash(&text))
}

fn fingerprint(value: &impl Serialize) -> String {
    short_hash(&serde_json::to_string(value).expect("marks must serialise to JSON"))
}

pub(super) fn short_hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..16].into()
}

/// Returns the tables that are being shared.
pub(super) fn live(entries: &Entries) -> impl Iterator<Item = (&String, &Entry)> {
    entries.iter().filter(|(_, entry)| entry.is_live())
}

/// Returns the ledger's name for each of `tables`.
///
/// A table keeps the name under which it has been shared. A new table gets its own name, or
/// `SCHEMA.NAME` if that would be ambiguous.
pub(super) fn assign_names(tables: &[Table], entries: &Entries) -> Vec<String> {
    let is_at = |origin: &Origin, table: &Definition| {
        origin.schema == table.schema && origin.name == table.name
    };
    let mut names: Vec<String> = Vec::new();
    for Table { definition, .. } in tables {
        let namesakes = || {
            let others = tables.iter().map(|table| &table.definition);
            others.filter(|other| other.name == definition.name && other.oid != definition.oid)
        };
        let may_be_bare = definition.schema == "public" || namesakes().next().is_none();
        let is_inherited = |name: &str, entry: &Entry| {
            let origin = &entry.origin;
            let is_old = entry.lacks_origin() && name == definition.name && may_be_bare;
            let has_moved = origin.oid == definition.oid && origin.name == definition.name;
            is_old || has_moved && !namesakes().any(|other| is_at(origin, other))
        };

        let known = entries
            .iter()
            .find(|(_, entry)| is_at(&entry.origin, definition));
        let known = known.or_else(|| {
            entries
                .iter()
                .find(|(name, entry)| is_inherited(name, entry))
        });

        let [bare, qualified, hashed] = possible_names(definition);
        let is_free = |name: &String| {
            is_table_name(name) && !entries.contains_key(name) && !names.contains(name)
        };
        let bare = may_be_bare.then_some(bare);
        let fresh = bare.into_iter().chain([qualified]).find(is_free);

        let name = known.map(|(name, _)| name.clone()).or(fresh);
        names.push(name.unwrap_or(hashed));
    }
    names
}

/// Returns the names that a table can get on the ledger, with the preferred one first.
pub(super) fn possible_names(definition: &Definition) -> [String; 3] {
    let qualified = format!("{}.{}", definition.schema, definition.name);
    let hash = short_hash(&format!("{}\0{}", definition.schema, definition.name));
    let mut shortened = definition
        .name
        .replace(|letter: char| letter == '/' || letter.is_control(), "_");
    shortened.truncate(shortened.floor_char_boundary(NAME_BYTES_MAX - hash.len() - 1));
    [
        definition.name.clone(),
        qualified,
        format!("{shortened}~{hash}"),
    ]
}

#[cfg(test)]
mod tests;
