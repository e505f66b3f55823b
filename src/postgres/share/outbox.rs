//! Packs row changes into ledger operations, and tracks them until they are durable.
//!
//! Changes accumulate in a *draft*, which is sent when the source transaction ends or the draft is
//! full. A bounded number of operations can be in flight. Each operation updates the replication
//! position on the ledger, and succeeds only if it finds the position that the previous operation
//! wrote. If one operation fails, all later ones therefore fail too, and no change can be skipped.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::SystemTime;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::map::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use consortium_application::records::{
    Code, Condition, Operation, Rules, Transaction, Who, code_name,
};
use consortium_client::ClientError;
use consortium_tables::{Place, Position, Row, Schema, TABLES_MAX, space_of};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::oneshot;

use super::super::Halt;
use super::super::catalog::Table;
use super::super::compare::{Listing, State};
use super::super::halt::plain;
use super::Plan;

/// The limits on the number and size of operations in flight. All of them may end up in one block,
/// and members must be able to execute that block well within the leader timeout.
const UNDER_WAY_MAX: usize = 512;
const UNDER_WAY_BYTES_MAX: usize = 256 << 10;
/// The bytes reserved in each operation for the replication position. The operation contains both
/// the expected old position and the new one, each with its key.
const POSITIONS_BYTES: usize = 1024;
/// The encoding overhead of one change, in addition to its key and value.
const CHANGE_BYTES: usize = 9;

/// The changes that have been read from the database but are not durable on the ledger yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) rows: u64,
    /// The time at which the oldest pending change was committed in the database.
    pub(super) since: Option<SystemTime>,
}

/// An operation in flight.
struct Sent {
    told: oneshot::Receiver<Result<Box<Submitted>, ClientError>>,
    bytes: usize,
    lsn: u64,
    rows: u64,
    committed: SystemTime,
}

/// The changes on their way from the database to the ledger.
pub(super) struct Outbox<'a> {
    plan: &'a Plan<'a>,
    backlog: &'a Cell<Backlog>,
    /// The position that the next operation will write.
    pub(super) position: Position,
    /// When the current source transaction was committed.
    pub(super) committed: SystemTime,
    /// The schemas that the ledger will have once all pending changes have executed.
    pub(super) schemas: BTreeMap<String, Schema>,
    /// The encoded replication position that the last ledger operation wrote.
    written: Option<Bytes>,
    /// Whether the last ledger operation ended in the middle of a source transaction or table copy.
    is_open: bool,
    draft: BTreeMap<String, Option<Bytes>>,
    draft_bytes: usize,
    under_way: VecDeque<Sent>,
    under_way_bytes: usize,
    /// The WAL position in the last durable operation.
    pub(super) durable_lsn: u64,
    durable_rows: u64,
    height: u64,
}

impl<'a> Outbox<'a> {
    /// Returns the owner's position on the ledger, both parsed and as stored.
    pub(super) async fn position_of(plan: &Plan<'_>) -> Result<Option<(Position, Bytes)>, Halt> {
        let key = Place::Position.key(&plan.owner);
        let held = plan.ledger.get(key, State::Since(0)).await?;
        let read = |held: Bytes| (serde_json::from_slice(&held).unwrap_or_default(), held);
        Ok(held.map(read))
    }

    /// Makes this process the only one that shares the database `source`. It rewrites the
    /// replication position on the ledger, currently `before`, with a new random `run` number. Any
    /// pending operations of an earlier `share` process then fail, because they expect the old
    /// position.
    pub(super) async fn claim(
        plan: &'a Plan<'a>,
        (source, before): (&str, Option<(Position, Bytes)>),
        backlog: &'a Cell<Backlog>,
    ) -> Result<Self, Halt> {
        if before.is_none() {
            make_space(plan).await?;
        }
        let (position, written) = before.unzip();
        let mut position = position.unwrap_or_default();
        position.source = source.into();
        position.run = SysRng.try_next_u32().map_err(Halt::passing)?;
        if plan.is_again.get() || position.lsn == 0 {
            (position.lsn, position.unfinished, position.copying) = (0, None, true);
        }
        let mut outbox = Self {
            plan,
            backlog,
            durable_rows: position.totals.rows,
            position,
            committed: backlog.get().since.unwrap_or_else(SystemTime::now),
            schemas: BTreeMap::new(),
            written,
            is_open: false,
            draft: BTreeMap::new(),
            draft_bytes: 0,
            under_way: VecDeque::new(),
            under_way_bytes: 0,
            durable_lsn: 0,
            height: 0,
        };
        outbox.send().await?;
        let mut listed = outbox.list(Place::Schema("")).await?;
        while let Some((table, json)) = listed.next().await? {
            let schema = Schema::read(&json).ok();
            outbox.schemas.extend(schema.map(|schema| (table, schema)));
        }
        Ok(outbox)
    }

    /// Returns whether `table` has been copied to the ledger, and its definition has not changed
    /// since.
    pub(super) fn has(&self, table: &Table) -> bool {
        self.schemas.get(&table.name) == Some(&table.schema)
    }

    /// Fails if sharing `tables` would exceed the number of tables that `apply` accepts from one
    /// member.
    pub(super) fn demand_room(&self, tables: &[Table]) -> Result<(), Halt> {
        let new = tables
            .iter()
            .filter(|it| !self.schemas.contains_key(&it.name));
        let what = format!(
            "a member can share at most {TABLES_MAX} tables, including those that it shared earlier"
        );
        if self.schemas.len() + new.count() > TABLES_MAX {
            Err(Halt::stop(what, "share fewer new tables"))
        } else {
            Ok(())
        }
    }

    /// Waits until all sent operations are durable, and then lists the ledger's entries under
    /// `place`.
    pub(super) async fn list(&mut self, place: Place<'_>) -> Result<Listing, Halt> {
        self.drain().await?;
        let prefix = place.key(&self.plan.owner);
        Ok(self.plan.ledger.list(prefix, State::Since(self.height)))
    }

    /// Returns the latest value of a row, from the unsent changes or else from the ledger.
    pub(super) async fn row(&mut self, table: &str, key: &str) -> Result<Option<Bytes>, Halt> {
        let key = Place::Row(table, key).key(&self.plan.owner);
        if let Some(drafted) = self.draft.get(&key) {
            return Ok(drafted.clone());
        }
        self.drain().await?;
        self.plan.ledger.get(key, State::Since(self.height)).await
    }

    /// Returns the keys of `table` that have changes which have not been sent yet.
    pub(super) fn drafted(&self, table: &str) -> Vec<String> {
        let prefix = Place::Row(table, "").key(&self.plan.owner);
        let keys = self
            .draft
            .keys()
            .filter_map(|key| key.strip_prefix(&prefix));
        keys.map(str::to_owned).collect()
    }

    /// Encodes `row` so that it fits into one operation, leaving out values if the options allow
    /// it.
    pub(super) fn fitted(&self, table: &str, key: &str, mut row: Row<'_>) -> Result<Bytes, Halt> {
        let key_bytes = Place::Row(table, "").key(&self.plan.owner).len() + key.len();
        let named = || format!("the row {} of {table}", plain(key));
        if key_bytes > KEY_BYTES_MAX {
            let what = format!("{} has a key longer than {KEY_BYTES_MAX} bytes", named());
            return Err(Halt::stop(
                what,
                "shorten the row's key, then run share with --again",
            ));
        }
        let most = self.room().saturating_sub(key_bytes + CHANGE_BYTES);
        loop {
            let (json, most) = (row.to_json(), most.min(VALUE_BYTES_MAX));
            if json.len() <= most {
                return Ok(json.into());
            }
            if !self.plan.leaves_out || !row.leave_out_longest() {
                return Err(Halt::stop(
                    format!(
                        "{} has {} bytes, but the ledger accepts at most {most}",
                        named(),
                        json.len()
                    ),
                    "add --leave-out to share such rows without their longest values, or shorten \
                     the row and run share with --again",
                ));
            }
        }
    }

    /// Writes a row that was encoded by [`fitted`](Self::fitted), or deletes it if `row` is `None`.
    /// `existed` says whether the row existed before, and only affects the statistics.
    pub(super) async fn set_row(
        &mut self,
        (table, key): (&str, &str),
        existed: bool,
        row: Option<Bytes>,
    ) -> Result<(), Halt> {
        let (exists, bytes) = (
            row.is_some(),
            key.len() + row.as_ref().map_or(0, Bytes::len),
        );
        self.set(Place::Row(table, key), row).await?;
        let totals = &mut self.position.totals;
        totals.rows += 1;
        totals.bytes += bytes as u64;
        totals.held = (totals.held + u64::from(exists)).saturating_sub(existed.into());
        Ok(())
    }

    pub(super) async fn set_schema(&mut self, table: &str, schema: Schema) -> Result<(), Halt> {
        let json = serde_json::to_vec(&schema).expect("a schema must serialise to JSON");
        if json.len() + KEY_BYTES_MAX > self.room().min(VALUE_BYTES_MAX) {
            let what =
                format!("the columns of {table} do not fit into one operation on the ledger");
            return Err(Halt::stop(
                what,
                "create a publication with fewer columns, and pass it with --publication",
            ));
        }
        self.schemas.insert(table.into(), schema);
        self.set(Place::Schema(table), Some(json.into())).await
    }

    /// Ends a source transaction or a table copy at the WAL position `lsn`. A ledger operation is
    /// sent only if there are unsent changes, or if earlier parts were sent and readers need to
    /// learn that no more will follow.
    pub(super) async fn finish(&mut self, lsn: u64) -> Result<(), Halt> {
        (self.position.lsn, self.position.unfinished) = (lsn, None);
        if self.draft.is_empty() && self.is_open == self.position.is_open() {
            Ok(())
        } else {
            self.send().await
        }
    }

    /// Returns whether all changes are durable.
    pub(super) fn is_idle(&self) -> bool {
        self.under_way.is_empty() && self.draft.is_empty()
    }

    /// Waits for the result of the oldest operation, or forever if none is in flight. This is
    /// cancellation safe.
    pub(super) async fn settle(&mut self) -> Result<(), Halt> {
        let Some(oldest) = self.under_way.front_mut() else {
            return std::future::pending().await;
        };
        let told = (&mut oldest.told).await.or(Err(ClientError::Closed))??;
        judge(&told)?;
        self.under_way_bytes -= oldest.bytes;
        (self.durable_lsn, self.durable_rows) = (oldest.lsn, oldest.rows);
        self.height = told.height.0;
        self.under_way.pop_front();
        self.note_backlog();
        Ok(())
    }

    /// Waits until all sent operations are durable.
    pub(super) async fn drain(&mut self) -> Result<(), Halt> {
        while !self.under_way.is_empty() {
            self.settle().await?;
        }
        Ok(())
    }

    fn room(&self) -> usize {
        let most = self.plan.operation_bytes_max;
        most.saturating_sub(POSITIONS_BYTES)
    }

    async fn set(&mut self, place: Place<'_>, value: Option<Bytes>) -> Result<(), Halt> {
        let key = place.key(&self.plan.owner);
        let bytes = CHANGE_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
        if self.draft_bytes + bytes > self.room() {
            self.send().await?;
        }
        self.draft_bytes += bytes;
        self.draft.insert(key, value);
        Ok(())
    }

    /// Sends the accumulated changes and the new replication position as one ledger operation. If
    /// the limit on operations in flight has been reached, it waits first.
    async fn send(&mut self) -> Result<(), Halt> {
        while self.under_way.len() >= UNDER_WAY_MAX || self.under_way_bytes > UNDER_WAY_BYTES_MAX {
            self.settle().await?;
        }
        self.position.step += 1;
        let position =
            serde_json::to_vec(&self.position).expect("a position must serialise to JSON");
        let (key, position) = (Place::Position.key(&self.plan.owner), Bytes::from(position));
        let before = self.written.replace(position.clone());
        let mut all = Transaction::default()
            .only_if(
                key.clone(),
                before.map_or(Condition::Absent, Condition::Value),
            )
            .put(key, position);
        let changes = mem::take(&mut self.draft).into_iter();
        all.changes
            .extend(changes.map(|(key, row)| (key.into(), row)));
        (self.draft_bytes, self.is_open) = (0, self.position.is_open());
        let operation = bytes_of(&Operation::Transact(all))?;
        self.under_way_bytes += operation.len();
        self.under_way.push_back(Sent {
            bytes: operation.len(),
            lsn: self.position.lsn,
            rows: self.position.totals.rows,
            committed: self.committed,
            told: self.plan.client.enqueue(operation, Wait::Durable).await?,
        });
        self.note_backlog();
        Ok(())
    }

    fn note_backlog(&self) {
        self.backlog.set(Backlog {
            rows: self.position.totals.rows - self.durable_rows,
            since: self.under_way.front().map(|oldest| oldest.committed),
        });
    }
}

/// Creates the space (the key prefix with its access rules) for the owner's tables, unless it
/// already exists.
async fn make_space(plan: &Plan<'_>) -> Result<(), Halt> {
    let rules = Rules {
        writers: [Who::Member(plan.owner.clone())].into(),
        ..Rules::default()
    };
    let make = bytes_of(&Operation::CreateSpace(space_of(&plan.owner).into(), rules))?;
    let told = plan.client.submit(make, Wait::Durable).await?;
    if told.result.as_ref().map(|result| result.code) == Some(Code::Occupied as u16) {
        Ok(())
    } else {
        judge(&told)
    }
}

fn bytes_of(operation: &Operation) -> Result<Bytes, Halt> {
    let wrong = |why| Halt::stop(why, "choose a member and tables with shorter names");
    operation.to_bytes().map(Bytes::from).map_err(wrong)
}

fn judge(told: &Submitted) -> Result<(), Halt> {
    match &told.result {
        Some(result) if result.code == 0 => Ok(()),
        Some(result) if result.code != Code::Unmet as u16 => Err(Halt::stop(
            format!(
                "the ledger rejected the operation: {} {}",
                code_name(result.code).unwrap_or_default(),
                plain(&result.value)
            ),
            "run `consortium space show _tables/` to see who may write, and see \
             docs/use/records.md for the limits",
        )),
        Some(_) | None => Err(Halt::passing(
            "the replication position stored on the ledger has changed unexpectedly",
        )),
    }
}
