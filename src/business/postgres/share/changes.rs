//! Turns the row changes of the replication stream into rows on the ledger.
//!
//! A Relation message gives the columns of a table's subsequent changes. If they differ from the
//! schema on the ledger, the schema is altered in the same transaction. If we cannot tell which
//! column is which, or the key has changed, the changes are skipped and the table is compared
//! later. The same happens if we cannot tell whether a row belongs to the audience. The stream can
//! show a new column before any poll, so it passes only the columns that are known to be shared.

use std::rc::Rc;

use consortium_tables::{Place, Row};
use tokio::time::Instant;

use super::super::Halt;
use super::super::halt::plain;
use super::super::pgoutput::{self, Cell, Change, Tuple};
use super::super::replication::Replication;
use super::catalog::{Attribute, Definition, Part, TypeId};
use super::entry::{Entry, live};
use super::follow::Follower;
use super::obstacles::Obstacle;
use super::rows::{Shape, digest};
use super::screen::{Ruling, Screen};
use super::table::{SourceColumn, Table, published};

/// A table as the stream last described it.
pub(super) struct Relation {
    attributes: Vec<pgoutput::Attribute>,
    handling: Handling,
}

#[derive(Clone)]
enum Handling {
    /// The decision is made at the table's next change.
    Undecided,
    Skipped,
    Followed(Rc<Followed>),
}

struct Followed {
    oid: u32,
    shape: Shape,
    /// Whether updates and deletions come with the key of the old row.
    is_identified: bool,
    /// The places of the columns whose user-defined type no poll has recorded yet. If that type is
    /// altered before the next poll, the text of their values changes unnoticed.
    unmarked_places: Vec<usize>,
    /// Selects the shared rows and columns, unless all are shared.
    screen: Option<Screen>,
}

/// The shared columns among those that a Relation message lists.
struct Matched {
    /// The table's definition now.
    now: Definition,
    attributes: Vec<pgoutput::Attribute>,
    /// The number of each of `attributes`, or nothing if they cannot be identified.
    numbers: Vec<i16>,
    /// The numbers of all columns in the message.
    streamed: Vec<i16>,
    is_restricted: bool,
    screen: Option<Screen>,
}

impl Relation {
    pub(super) fn new(attributes: Vec<pgoutput::Attribute>) -> Self {
        Self {
            attributes,
            handling: Handling::Undecided,
        }
    }

    pub(super) fn forget(&mut self) {
        self.handling = Handling::Undecided;
    }

    /// Reconsiders a table whose changes are being skipped, and the results of a table's filter.
    pub(super) fn retry(&mut self) {
        match &self.handling {
            Handling::Skipped => self.forget(),
            Handling::Followed(table) => table.screen.iter().for_each(Screen::forget),
            Handling::Undecided => {}
        }
    }
}

impl Follower<'_> {
    /// Shares one change of the transaction `xid`. `described` is the table that the stream has
    /// described just before it.
    pub(super) async fn on_change(
        &mut self,
        change: Change<'_>,
        xid: u32,
        described: Option<u32>,
        stream: &Replication,
    ) -> Result<(), Halt> {
        let (oid, mut old, mut new) = match change {
            Change::Truncate(oids) => return self.truncate(&oids).await,
            Change::Insert(oid, new) => (oid, None, Some(new)),
            Change::Delete(oid, old) => (oid, Some(old), None),
            Change::Update(oid, old, new) => {
                (oid, Some(old.unwrap_or_else(|| new.clone())), Some(new))
            }
        };

        if let Some(partition) = described.filter(|described| *described != oid) {
            self.on_partition(oid, partition).await?;
        }
        let Some(table) = self.followed(oid).await? else {
            return Ok(());
        };
        let Shape {
            name, key_places, ..
        } = &table.shape;

        for (new, old) in new.iter_mut().flatten().zip(old.iter().flatten()) {
            if *new == Cell::Unchanged && matches!(old, Cell::Text(_)) {
                *new = *old;
            }
        }

        if let Some(screen) = &table.screen {
            old = old.map(|old| screen.project(&old));
            if let Some(row) = new.take() {
                match screen.judge(self.source, &row, stream).await? {
                    Ruling::Included => new = Some(screen.project(&row)),
                    // If the old row was included, it is deleted below.
                    Ruling::Excluded => {}
                    Ruling::LacksValue => {
                        self.plan.report.note(&plain(&format!(
                            "an update of {name} omitted a long value that --where uses, so the \
                             table will be compared. REPLICA IDENTITY FULL avoids that"
                        )));
                        return self.compare_later(name).await;
                    }
                    Ruling::Failed => return self.compare_later(name).await,
                }
            }
        }

        let mut old_key = None;
        if let Some(old) = &old {
            if table.shape.is_keyless() {
                // The server's statistics will show the change and start a comparison.
                return Ok(());
            }
            old_key = table.row(old).key(key_places);
            if old_key.is_none() || !table.is_identified {
                return self.compare_later(name).await;
            }
            old_key = old_key.filter(|key| self.outbox.limits.accepts_key(name, key));
        }

        let mut new_key = None;
        if let Some(new) = new {
            new_key = self.put(&table, old_key.as_deref(), &new, xid).await?;
            if new_key.is_none() {
                return Ok(());
            }
        }

        // If the update changed the row's key, delete the old row only after writing the new one.
        // If a crash makes us repeat this update, we need the old row for its large unchanged
        // (TOASTed) values, which the stream omits.
        if let Some(key) = old_key.filter(|old| Some(old) != new_key.as_ref()) {
            if let Some(tally) = self.comparisons.tally(name) {
                tally.streamed(&key);
            }
            if self.outbox.may_have_row(name, &key) {
                self.outbox.delete_row(name, &key, true).await?;
            }
        }
        Ok(())
    }

    /// Handles the first change that reaches the table `root` through `partition`.
    ///
    /// If a partition is attached, written to and removed between two polls, the catalog keeps no
    /// trace of it. The root then has rows on the ledger that it has lost in the source, and if the
    /// partition is also shared on its own, it has missed those changes.
    async fn on_partition(&mut self, root: u32, partition: u32) -> Result<(), Halt> {
        let table = self.selection.table(root).filter(|table| {
            table
                .definition
                .parts
                .iter()
                .any(|part| part.oid == partition)
        });

        let is_affected = |entry: &Entry| {
            let is_known = || table.is_some_and(|table| entry.has_stream_of(table));
            entry.origin.oid == partition || entry.origin.oid == root && !is_known()
        };

        let affected = self.entries.iter().filter(|(_, entry)| is_affected(entry));
        for name in affected.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.compare_later(&name).await?;
        }
        Ok(())
    }

    /// Writes the row `cells`, which replaces the row `old_key`. Returns its key, or `None` if the
    /// row cannot be written.
    async fn put(
        &mut self,
        table: &Followed,
        old_key: Option<&str>,
        cells: &Tuple<'_>,
        xid: u32,
    ) -> Result<Option<String>, Halt> {
        let Shape { name, .. } = &table.shape;
        let mut row = table.row(cells);
        let holes = (0..cells.len()).filter(|place| cells[*place] == Cell::Unchanged);
        let holes: Vec<usize> = holes.collect();
        let is_complete =
            holes.is_empty() || self.complete(table, old_key, &holes, &mut row).await?;

        let key = match self.outbox.limits.admit(&table.shape, &mut row) {
            Ok(key) => key.unwrap_or_else(|| self.outbox.serial_key()),
            // The column may have stopped being the key, which the next poll will show.
            Err(Obstacle::NullKey) => return self.compare_later(name).await.map(|()| None),
            Err(obstacle) => return self.block(name, obstacle).await.map(|()| None),
        };

        // A comparison that is required anyway also supplies the values that we could not find.
        let is_repaired = !table.shape.is_keyless() && self.comparisons.is_required(name);
        let has_value = |place: &usize| row.values[*place].is_some();
        if !is_complete && !is_repaired || table.unmarked_places.iter().any(has_value) {
            self.compare_later(name).await?;
        }

        match self.comparisons.tally(name) {
            Some(tally) if table.shape.is_keyless() => {
                tally.streamed_without_key(key.clone(), digest(&row), xid);
            }
            Some(tally) if is_repaired && !holes.is_empty() => {
                let old_key = old_key.filter(|old_key| is_complete || *old_key == key);
                let lsn = self
                    .outbox
                    .position
                    .unfinished
                    .map_or(0, |unfinished| unfinished.lsn);
                tally.streamed_in_part(old_key, is_complete, &key, &holes, lsn);
            }
            Some(tally) => tally.streamed(&key),
            None => {}
        }

        let existed = is_complete && old_key == Some(&key);
        self.outbox.put_row(name, &key, &row, existed).await?;
        Ok(Some(key))
    }

    /// Fills in the unchanged TOASTed values, which the stream omits, from the row on the ledger.
    ///
    /// Returns false if the ledger does not have the old row, for example because it did not match
    /// the publication's row filter. The values are then marked as left out.
    async fn complete<'r>(
        &mut self,
        table: &'r Followed,
        old_key: Option<&str>,
        holes: &[usize],
        row: &mut Row<'r>,
    ) -> Result<bool, Halt> {
        let Shape { name, schema, .. } = &table.shape;

        if let Some(source) = self.selection.table(table.oid)
            && source.is_whole()
        {
            self.plan.report.note(&format!(
                "updates of {0} omit unchanged long values, so share has to read them from the \
                 ledger. To make this faster, run: ALTER TABLE {0} REPLICA IDENTITY FULL;",
                source.target().trim_start_matches("public.")
            ));
        }

        let stored = match old_key {
            Some(key) => self.outbox.row(name, key).await?,
            None => None,
        };
        let Some(mut stored) = stored.and_then(|json| Row::read(schema, &json)) else {
            row.left_out.extend(holes);
            return Ok(false);
        };

        for place in holes {
            row.values[*place] = stored.values[*place].take();
            if stored.left_out.contains(place) {
                row.left_out.push(*place);
            }
        }
        Ok(true)
    }

    /// Deletes each row of the truncated tables from the ledger individually, so that no proof can
    /// still show one of them as present.
    async fn truncate(&mut self, oids: &[u32]) -> Result<(), Halt> {
        for oid in oids {
            let Some(table) = self.followed(*oid).await? else {
                continue;
            };
            let name = &table.shape.name;
            self.comparisons.cancel(name);

            for key in self.outbox.drafted(name) {
                self.outbox.delete_row(name, &key, false).await?;
            }

            let prefix = Place::Row(name, "").key(&self.plan.owner);
            let mut stored = self.outbox.list(prefix).await?;
            while let Some((key, _)) = stored.next().await? {
                self.outbox.delete_row(name, &key, true).await?;
            }
        }
        Ok(())
    }

    /// Returns how the changes of the table `oid` are shared, or `None` if they are skipped.
    async fn followed(&mut self, oid: u32) -> Result<Option<Rc<Followed>>, Halt> {
        let Some(relation) = self.relations.get(&oid) else {
            return Ok(None);
        };
        match &relation.handling {
            Handling::Followed(table) => Ok(Some(table.clone())),
            Handling::Skipped => Ok(None),
            Handling::Undecided => {
                let attributes = relation.attributes.clone();
                let table = self.adopt(oid, &attributes).await?.map(Rc::new);
                let handling = table.clone().map_or(Handling::Skipped, Handling::Followed);
                let relation = Relation {
                    attributes,
                    handling,
                };
                self.relations.insert(oid, relation);
                Ok(table)
            }
        }
    }

    /// Alters the table's schema on the ledger to match `attributes`, if that is possible.
    async fn adopt(
        &mut self,
        oid: u32,
        attributes: &[pgoutput::Attribute],
    ) -> Result<Option<Followed>, Halt> {
        let found = live(&self.entries).find(|(_, entry)| entry.origin.oid == oid);
        let found = found.filter(|(name, _)| !self.comparisons.is_clearing(name));
        let Some((name, old)) = found.map(|(name, entry)| (name.clone(), entry.clone())) else {
            return Ok(None);
        };

        // If the key had more columns for a while, two rows may have had the same key on the
        // ledger.
        let identity = attributes
            .iter()
            .filter(|attribute| attribute.is_identity)
            .count();
        let Matched {
            now,
            attributes,
            numbers,
            streamed,
            is_restricted,
            screen,
        } = self.match_columns(&old, attributes).await?;

        let describe = |(attribute, number): (&pgoutput::Attribute, i16)| Attribute {
            number,
            name: attribute.name.clone(),
            kind: TypeId {
                type_oid: attribute.type_oid,
                modifier: attribute.modifier,
            },
            is_filled: now.column(number).is_some_and(|column| column.is_filled),
            ..Attribute::default()
        };
        let described: Vec<Attribute> = attributes.iter().zip(numbers).map(describe).collect();
        let kinds = described.iter().map(|attribute| attribute.kind).collect();
        let types = self
            .source
            .catalog
            .types(&self.source.client, kinds)
            .await?;
        let column = |attribute| SourceColumn::new(attribute, &types, self.selection.money_scale);
        let columns: Vec<SourceColumn> = described.iter().map(column).collect();

        let mut entry = old.clone();
        let must_compare = entry.alter(&columns, &old.key_numbers(), self.outbox.position.step);
        entry.set_streamed(streamed, is_restricted);
        let fits = self.outbox.has_room_for(&entry.stored());
        if columns.is_empty() || !old.keeps_keys(&columns) || !fits {
            self.comparisons.cancel(&name);
            return self.compare_later(&name).await.map(|()| None);
        }

        if entry != old {
            self.altered_at = Instant::now();
            self.comparisons.cancel(&name);
        }

        let shape = Shape::new(&name, &entry.schema, &columns);
        let is_narrower = |now: &Part| !now.is_identity_full && now.identity.len() < identity;
        if must_compare || now.parts.first().is_some_and(is_narrower) {
            entry.schema.copied = None;
            self.comparisons.cancel(&name);
        }

        let unmarked_places = (0..columns.len()).filter(|at| entry.lacks_type_mark(&columns[*at]));
        let unmarked_places = unmarked_places.collect();
        self.store(&name, entry).await?;

        let is_identity = |place: &usize| attributes[*place].is_identity;
        Ok(Some(Followed {
            oid,
            is_identified: shape.key_places.iter().all(is_identity),
            unmarked_places,
            shape,
            screen,
        }))
    }

    /// Finds out which columns of `entry` the stream has described as `attributes`.
    async fn match_columns(
        &self,
        entry: &Entry,
        attributes: &[pgoutput::Attribute],
    ) -> Result<Matched, Halt> {
        let source = self.source;
        let oid = entry.origin.oid;
        let table = self
            .selection
            .table(oid)
            .filter(|table| table.flaw.is_none());
        let binding = table.and_then(|table| table.binding.as_ref());
        let mut matched = Matched {
            now: source.definition(oid).await?.unwrap_or_default(),
            attributes: Vec::new(),
            numbers: Vec::new(),
            streamed: Vec::new(),
            is_restricted: binding.is_some(),
            screen: None,
        };

        // The restriction of a table that is no longer selected is unknown.
        if table.is_none() && self.plan.is_for_audience() {
            return Ok(matched);
        }

        let published = published(&matched.now, self.selection.column_list(oid));
        let published: Vec<i16> = published.map(|column| column.number).collect();
        let Some(streamed) = entry.align(attributes.len(), &matched.now, &published) else {
            return Ok(matched);
        };

        // The selection can be ahead of the stream, and lack a column that is dropped later.
        let listed = binding.and_then(|binding| binding.numbers.clone());
        let listed = listed.unwrap_or_else(|| {
            let selected = table.iter().flat_map(|table| &table.columns);
            let selected = selected.map(|column| column.number);
            selected.chain(entry.origin.numbers.clone()).collect()
        });

        let filter = table.and_then(Table::condition);
        let screen = Screen::new(&source.client, oid, filter, attributes, &streamed, &listed);
        let Some(screen) = screen.await? else {
            return Ok(matched);
        };

        matched.attributes = screen.project(attributes);
        matched.numbers = screen.project(&streamed);
        if filter.is_some() || matched.numbers != streamed {
            matched.screen = Some(screen);
        }
        matched.streamed = streamed;
        Ok(matched)
    }
}

impl Followed {
    fn row<'a>(&'a self, cells: &Tuple<'a>) -> Row<'a> {
        let values = cells.iter().map(|cell| cell.text());
        self.shape.row(values)
    }
}
