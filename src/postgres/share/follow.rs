//! Turns the logical replication stream into row changes in the outbox.
//!
//! The server sends committed transactions in order, each as Begin, its changes and Commit. We
//! confirm a WAL position only when everything below it is durable on the ledger, so the server can
//! resend whatever a crash loses.
//!
//! A large transaction is split over several ledger operations, and the position records how many
//! of its changes are complete. After a restart, the server resends the whole transaction and we
//! skip that many changes. A split can also fall inside one change, such as a `TRUNCATE` or an
//! update of a key. That change is then repeated, so every change must be idempotent.
//!
//! If the stream cannot describe a table completely, for example after `ALTER TABLE`, the table is
//! marked as stale. `follow` then returns at the end of the transaction, and `copy` compares the
//! table with a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_tables::{Place, Row, Schema, Unfinished};
use tokio::time::{MissedTickBehavior, interval};

use super::super::Halt;
use super::super::catalog::{Table, column, type_names};
use super::super::lag::LOOK_EVERY;
use super::super::pgoutput::{Attribute, Cell, Change, Message, Tuple};
use super::super::replication::Replication;
use super::Plan;
use super::outbox::Outbox;
use super::source::{COMPARE_AGAIN, Source};

/// A table whose changes are being shared, with the columns that the stream last described.
struct Followed {
    name: String,
    schema: Schema,
    key_places: Vec<usize>,
}

/// The source transaction that is being read.
struct Current {
    /// The WAL position at which its commit record starts.
    lsn: u64,
    /// The number of the transaction's changes that have been read so far. The first `shared`
    /// changes are skipped, because they are already on the ledger. If `shared` is `u64::MAX`, the
    /// whole transaction is skipped.
    count: u64,
    shared: u64,
}

struct Follower<'a, 'b> {
    plan: &'a Plan<'a>,
    source: &'a Source,
    tables: &'a [Table],
    outbox: &'a mut Outbox<'b>,
    followed: BTreeMap<u32, Arc<Followed>>,
    current: Option<Current>,
    /// All transactions below this WAL position have been read.
    seen: u64,
    /// Whether some table has to be compared with a snapshot.
    is_stale: bool,
}

/// Shares the transactions whose commit record starts below `until`. If `until` is `None`,
/// continues until some table has to be compared with a snapshot.
pub(super) async fn follow(
    plan: &Plan<'_>,
    source: &Source,
    tables: &[Table],
    outbox: &mut Outbox<'_>,
    until: Option<u64>,
) -> Result<(), Halt> {
    let mut stream = Replication::open(&plan.address).await?;
    let seen = outbox.position.lsn;
    source.free_slot().await?;
    stream
        .start(&source.slot, &source.publication, seen)
        .await?;
    let mut follower = Follower {
        plan,
        source,
        tables,
        outbox,
        followed: BTreeMap::new(),
        current: None,
        seen,
        is_stale: false,
    };
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !follower.is_over(until) {
        tokio::select! {
            biased;
            settled = follower.outbox.settle() => settled?,
            _ = looks.tick() => {
                stream.confirm(follower.safe(), until.is_some()).await?;
                follower.look().await?;
            }
            bytes = stream.next() => {
                let bytes = bytes.map_err(|halt| halt.or_next(COMPARE_AGAIN))?;
                let message = Message::read(&bytes).map_err(|why| Halt::stop(why, COMPARE_AGAIN))?;
                if let (Message::Begin { lsn, .. }, Some(until)) = (&message, until)
                    && *lsn >= until
                {
                    break;
                }
                if follower.take(message).await? {
                    stream.confirm(follower.safe(), false).await?;
                }
            }
        }
    }
    Ok(())
}

impl Follower<'_, '_> {
    fn is_over(&self, until: Option<u64>) -> bool {
        self.current.is_none() && until.map_or(self.is_stale, |until| self.seen >= until)
    }

    /// Returns the WAL position that can be confirmed to the server.
    ///
    /// If no change is waiting to reach the ledger, we confirm all the WAL that we have read, even
    /// beyond the position stored on the ledger. Without this rule, a busy database would retain
    /// its WAL indefinitely if its shared tables rarely changed.
    fn safe(&self) -> u64 {
        if self.outbox.is_idle() && self.outbox.position.unfinished.is_none() {
            self.seen
        } else {
            self.outbox.durable_lsn
        }
    }

    /// Polls the catalog for changed table definitions. The stream does not report an altered table
    /// until one of its rows changes.
    async fn look(&mut self) -> Result<(), Halt> {
        let now = self.source.tables().await?;
        let marks = |tables: &[Table]| -> Vec<(String, Option<String>)> {
            let mark = |table: &Table| (table.name.clone(), table.schema.copied.clone());
            tables.iter().map(mark).collect()
        };
        self.is_stale |= marks(&now) != marks(self.tables);
        Ok(())
    }

    /// Handles one message, and returns whether the server requested a status update.
    async fn take(&mut self, message: Message<'_>) -> Result<bool, Halt> {
        match (message, &mut self.current) {
            (Message::Keepalive { lsn, wants_answer }, current) => {
                self.seen = self.seen.max(if current.is_none() { lsn } else { 0 });
                return Ok(wants_answer);
            }
            (Message::Begin { lsn, time }, None) => {
                let unfinished = &mut self.outbox.position.unfinished;
                let Unfinished { lsn: due, changes } =
                    *unfinished.get_or_insert(Unfinished { lsn, changes: 0 });
                // After a restart, the transaction at WAL position `due` may be only partly on the
                // ledger. The server may resend earlier transactions before it. Skip those
                // entirely, because they contained no changes to share.
                let (count, shared) = (0, if lsn < due { u64::MAX } else { changes });
                if lsn > due {
                    return Err(Halt::stop(
                        "the replication stream skipped a transaction that is only partly shared \
                         on the ledger",
                        COMPARE_AGAIN,
                    ));
                }
                self.current = Some(Current { lsn, count, shared });
                self.outbox.committed = time;
            }
            (Message::Commit { lsn }, Some(current)) => {
                if current.shared < u64::MAX {
                    self.outbox.finish(lsn).await?;
                }
                (self.current, self.seen) = (None, lsn);
            }
            (Message::Change(change), Some(current)) => {
                let (lsn, changes) = (current.lsn, current.count);
                current.count += 1;
                if changes >= current.shared {
                    self.outbox.position.unfinished = Some(Unfinished { lsn, changes });
                    self.change(change).await?;
                }
            }
            (Message::Relation(number, attributes), Some(_)) => {
                self.describe(number, &attributes).await?;
            }
            (Message::Other, _) => {}
            _ => {
                return Err(Halt::passing(
                    "the replication stream sent messages out of order",
                ));
            }
        }
        Ok(false)
    }

    /// Handles a Relation message, which gives the columns of a table's subsequent changes.
    ///
    /// The table is followed only if the ledger has its schema and the replica identity includes
    /// its key. If the key is missing or the columns changed, the table is marked as stale.
    async fn describe(&mut self, number: u32, attributes: &[Attribute<'_>]) -> Result<(), Halt> {
        self.followed.remove(&number);
        let table = self.tables.iter().find(|table| table.number == number);
        let known = table.and_then(|table| self.outbox.schemas.get_key_value(&table.name));
        let Some((name, mut schema)) = known.map(|(name, it)| (name.clone(), it.clone())) else {
            return Ok(());
        };
        let kinds = type_names(&self.source.client, attributes.iter().map(|it| it.kind)).await?;
        let columns = attributes.iter().zip(&kinds);
        let columns: Vec<_> = columns.map(|(it, kind)| column(it.name, kind)).collect();
        let is_told = |key: &String| attributes.iter().any(|it| it.is_identity && it.name == key);
        let has_key = schema.key.iter().all(is_told);
        if !has_key || columns != schema.columns {
            schema.columns = if has_key { columns } else { schema.columns };
            self.compare_later(&name, schema.clone()).await?;
        }
        if has_key {
            let key_places = schema.key_places();
            let followed = Followed {
                name,
                schema,
                key_places,
            };
            self.followed.insert(number, followed.into());
        }
        Ok(())
    }

    /// Records that a table must be compared with a snapshot again. This is written to the ledger
    /// with the current transaction, so it survives a restart.
    async fn compare_later(&mut self, table: &str, mut schema: Schema) -> Result<(), Halt> {
        (schema.copied, self.is_stale) = (None, true);
        self.outbox.set_schema(table, schema).await
    }

    async fn change(&mut self, change: Change<'_>) -> Result<(), Halt> {
        let (number, old, new) = match change {
            Change::Truncate(numbers) => return self.truncate(&numbers).await,
            Change::Insert(number, new) => (number, None, Some(new)),
            Change::Delete(number, old) => (number, Some(old), None),
            Change::Update(number, old, new) => {
                (number, Some(old.unwrap_or_else(|| new.clone())), Some(new))
            }
        };
        let Some(table) = self.followed.get(&number).cloned() else {
            return Ok(());
        };
        let old_key = old
            .as_ref()
            .map(|old| table.key_of(&table.row(old)))
            .transpose()?;
        let mut new_key = None;
        if let Some(mut new) = new {
            for (new, old) in new.iter_mut().zip(old.iter().flatten()) {
                if (*new, matches!(old, Cell::Text(_))) == (Cell::Unchanged, true) {
                    *new = *old;
                }
            }
            let mut row = table.row(&new);
            if new.contains(&Cell::Unchanged) {
                self.complete(&table, old_key.as_deref(), (&new, &mut row))
                    .await?;
            }
            let key = new_key.insert(table.key_of(&row)?);
            let row = self.outbox.fitted(&table.name, key, row)?;
            let existed = old_key.as_ref() == Some(key);
            self.outbox
                .set_row((&table.name, key), existed, Some(row))
                .await?;
        }
        // If the update changed the row's key, delete the old row only after writing the new one.
        // If a crash makes us repeat this update, we need the old row for its large unchanged
        // (TOASTed) values, which the stream omits.
        match old_key.filter(|old| Some(old) != new_key.as_ref()) {
            Some(key) => self.outbox.set_row((&table.name, &key), true, None).await,
            None => Ok(()),
        }
    }

    /// Fills in the unchanged TOASTed values, which the stream omits, from the row on the ledger.
    async fn complete<'r>(
        &mut self,
        table: &'r Followed,
        key: Option<&str>,
        (cells, row): (&Tuple<'_>, &mut Row<'r>),
    ) -> Result<(), Halt> {
        if self
            .tables
            .iter()
            .any(|it| it.name == table.name && it.may_be_full)
        {
            self.plan.report.note(&format!(
                "updates of {0} omit unchanged long values, so share has to read them from the \
                 ledger. To make this faster, run: ALTER TABLE {0} REPLICA IDENTITY FULL;",
                table.name
            ));
        }
        let held = match key {
            Some(key) => self.outbox.row(&table.name, key).await?,
            None => None,
        };
        // The old row may be absent from the ledger, for example if it did not match the
        // publication's row filter before this update.
        let Some(mut held) = held.and_then(|held| Row::read(&table.schema, &held)) else {
            return self.compare_later(&table.name, table.schema.clone()).await;
        };
        let places = row.values.iter_mut().zip(cells).enumerate();
        for (place, (value, _)) in places.filter(|(_, (_, cell))| **cell == Cell::Unchanged) {
            *value = held.values.get_mut(place).and_then(Option::take);
            row.left_out
                .extend(held.left_out.contains(&place).then_some(place));
        }
        Ok(())
    }

    /// Deletes each row of the truncated tables from the ledger individually, so that no proof can
    /// still show one of them as present.
    async fn truncate(&mut self, numbers: &[u32]) -> Result<(), Halt> {
        let tables = numbers
            .iter()
            .filter_map(|number| self.followed.get(number));
        for Followed { name, .. } in tables.map(Arc::as_ref) {
            for key in self.outbox.drafted(name) {
                self.outbox.set_row((name, &key), false, None).await?;
            }
            let mut held = self.outbox.list(Place::Row(name, "")).await?;
            while let Some((key, _)) = held.next().await? {
                self.outbox.set_row((name, &key), true, None).await?;
            }
        }
        Ok(())
    }
}

impl Followed {
    fn row<'a>(&'a self, cells: &Tuple<'a>) -> Row<'a> {
        Row::new(&self.schema, cells.iter().map(|cell| cell.text()))
    }

    fn key_of(&self, row: &Row<'_>) -> Result<String, Halt> {
        let lacking = || {
            format!(
                "the replication stream sent a row of {} without its key",
                self.name
            )
        };
        let key = row.key(&self.key_places);
        key.ok_or_else(|| Halt::stop(lacking(), COMPARE_AGAIN))
    }
}
