//! Packs row changes into ledger operations, and tracks them until they are durable.
//!
//! Changes accumulate in a *draft*, which is sent when the source transaction ends or the draft is
//! full. A bounded number of operations can be in flight. Each operation updates the replication
//! position on the ledger, and succeeds only if it finds the position that the previous operation
//! wrote. If one operation fails, all later ones therefore fail too, and no change can be skipped.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_client::ClientError;
use consortium_health::{Reading, Task};
use consortium_records::{Code, Operation};
use consortium_tables::{LargeRow, Piece, Place, Position, Row, Schema, space_of};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::super::Halt;
use super::super::compare::{Listing, State};
use super::Plan;
use super::audience::Inventory;
use super::operations::{bytes_of, judge, make_space, plain_transaction};
use super::recovery::changed_lsn;
use super::rows::Limits;
use super::sizes::{Sizes, limits};
use super::window::{Window, Work};

/// The maximum number of operations in flight. [`Window`] limits their size.
const UNDER_WAY_MAX: usize = 512;
/// The maximum number of changes in one operation. The ledger bounds the stored data that an
/// operation touches, and this many fit however they are scattered, unless they replace long rows.
pub(super) const CHANGES_MAX: usize = 256;
/// The maximum number of changes in one operation after the ledger has rejected one as too much
/// work. This many fit even if they all replace the longest rows.
const CAREFUL_CHANGES_MAX: usize = 8;
/// How long operations stay that small and are sent one at a time.
const CAREFUL_FOR: Duration = Duration::from_secs(60);
/// Deleting a piece of a large row counts as this many changes, because it moves a long value.
const PIECE_CHANGES: usize = 16;
/// The bytes reserved for the key of a schema, and for what can be added to a schema without
/// changing its columns, such as the reason why its table has ended.
const SCHEMA_SPARE_BYTES: usize = 1024;
/// Rows of at least this size may have values that the stream omits from later updates. The recent
/// ones are cached up to a total size, because reading a row from the ledger stalls the stream.
const CACHED_ROW_BYTES_MIN: usize = 1024;
const CACHE_BYTES_MAX: usize = 32 << 20;

/// The changes that have been read from the database but are not durable on the ledger yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) rows: u64,
    /// The time at which the oldest pending change was committed in the database.
    pub(super) since: Option<SystemTime>,
    /// When the ledger last rejected an operation as too much work. It is kept here because it
    /// must outlast the outbox.
    pub(super) too_costly_at: Option<Instant>,
}

/// An operation in flight.
struct Sent {
    told: oneshot::Receiver<Result<Box<Submitted>, ClientError>>,
    work: Work,
    at: Instant,
    lsn: u64,
    rows: u64,
    committed: SystemTime,
}

/// The changes on their way from the database to the ledger.
pub(super) struct Outbox<'a> {
    plan: &'a Plan<'a>,
    backlog: &'a Cell<Backlog>,
    /// The length of a row's ledger key without the table's name and the row's own key.
    row_prefix_bytes: usize,
    pub(super) limits: Limits,
    sizes: Sizes,
    /// What the audience's space contains, if the tables are for an audience.
    pub(super) inventory: Option<Inventory>,
    /// The position that the next operation will write.
    pub(super) position: Position,
    /// When the current source transaction was committed.
    pub(super) committed: SystemTime,
    /// The heads of the large rows by table and key. The ledger has the same list under `large/`,
    /// because the pieces of a row must be deleted with it, and reading every row before it is
    /// replaced would be too slow.
    large_rows: BTreeMap<String, LargeRow>,
    /// Recently written rows by table and key, and the bytes added since the cache was last empty.
    cache: BTreeMap<String, Bytes>,
    cache_bytes: usize,
    /// The encoded replication position that the last ledger operation wrote.
    written: Option<Bytes>,
    /// Whether the last ledger operation ended in the middle of a source transaction or table copy.
    is_open: bool,
    draft: BTreeMap<String, Option<Bytes>>,
    draft_bytes: usize,
    /// The number of changes in the draft, weighted by [`PIECE_CHANGES`].
    draft_changes: usize,
    under_way: VecDeque<Sent>,
    window: Window,
    /// The WAL position in the last durable operation.
    pub(super) durable_lsn: u64,
    /// See [`changed_lsn`].
    changed_lsn: u64,
    durable_rows: u64,
    /// The height of the last durable operation.
    pub(super) height: u64,
    /// When the last operation was sent.
    pub(super) sent_at: Instant,
}

impl<'a> Outbox<'a> {
    /// Returns the owner's position on the ledger, both parsed and as stored.
    pub(super) async fn position_of(plan: &Plan<'_>) -> Result<Option<(Position, Bytes)>, Halt> {
        let key = Place::Position.key(&plan.owner);
        let held = plan.ledger.get(key, State::Since(0)).await?;
        let read = |held: Bytes| (serde_json::from_slice(&held).unwrap_or_default(), held);
        Ok(held.map(read))
    }

    /// Makes this process the only one that shares the member's tables. It replaces the stored
    /// position `written` with `position` and a new random `run` number. Any pending operations of
    /// an earlier `share` process then fail, because they expect the old position.
    pub(super) async fn claim(
        plan: &'a Plan<'a>,
        mut position: Position,
        written: Option<Bytes>,
        mut inventory: Option<Inventory>,
        backlog: &'a Cell<Backlog>,
    ) -> Result<Self, Halt> {
        if let Some(inventory) = &mut inventory {
            inventory.create_space(plan).await?;
            position.totals.held = inventory.rows_count();
            // Only a comparison can restore the rows among the entries that are deleted below.
            position.copying |= !inventory.obsolete.is_empty();
        } else if written.is_none() {
            make_space(plan).await?;
        }

        position.run = SysRng.try_next_u32().map_err(Halt::passing)?;
        let mut outbox = Self {
            plan,
            backlog,
            row_prefix_bytes: Place::Row("", "").key(&plan.owner).len(),
            limits: limits(plan),
            sizes: Sizes::of(plan),
            inventory,
            changed_lsn: changed_lsn(&position),
            durable_rows: position.totals.rows,
            position,
            committed: backlog.get().since.unwrap_or_else(SystemTime::now),
            large_rows: BTreeMap::new(),
            cache: BTreeMap::new(),
            cache_bytes: 0,
            written,
            is_open: false,
            draft: BTreeMap::new(),
            draft_bytes: 0,
            draft_changes: 0,
            under_way: VecDeque::new(),
            window: Window::default(),
            durable_lsn: 0,
            height: 0,
            sent_at: Instant::now(),
        };

        outbox.send().await?;
        outbox.delete_obsolete_entries().await?;

        let mut listed = outbox.list(outbox.index_key("")).await?;
        while let Some((row, json)) = listed.next().await? {
            let head = LargeRow::of(&json);
            outbox.large_rows.extend(head.map(|head| (row, head)));
        }
        Ok(outbox)
    }

    /// Deletes the entries of an audience's space that some of its readers cannot open.
    async fn delete_obsolete_entries(&mut self) -> Result<(), Halt> {
        let inventory = self.inventory.as_mut();
        let keys = inventory.map_or_else(Vec::new, |inventory| mem::take(&mut inventory.obsolete));

        let fitting = self.sizes.room / self.sizes.change(0, 0);
        for keys in keys.rchunks(fitting.clamp(1, self.changes_max())) {
            self.send_deleting(keys.to_vec()).await?;
        }
        Ok(())
    }

    /// Deletes the pieces of a large row that an earlier process did not finish.
    pub(super) async fn delete_unfinished_row(&mut self) -> Result<(), Halt> {
        let prefix = Piece::prefix(&self.plan.owner, self.position.totals.rows);
        let mut listed = self.list(prefix.clone()).await?;
        while let Some((index, _)) = listed.next().await? {
            self.set_counting(format!("{prefix}{index}"), None, PIECE_CHANGES)
                .await?;
        }
        Ok(())
    }

    /// Waits until all sent operations are durable, and then lists the ledger's entries under
    /// `prefix`. For an audience, see [`Inventory::list`].
    pub(super) async fn list(&mut self, prefix: String) -> Result<Listing, Halt> {
        self.drain().await?;
        Ok(match &self.inventory {
            Some(inventory) => inventory.list(&prefix),
            None => self.plan.ledger.list(prefix, State::Since(self.height)),
        })
    }

    /// Returns false if the row is known to be absent, which is the case only for an audience.
    pub(super) fn may_have_row(&self, table: &str, key: &str) -> bool {
        let inventory = self.inventory.as_ref();
        inventory.is_none_or(|inventory| inventory.has_row(&format!("{table}/{key}")))
    }

    /// Returns false if `table` is known to have no rows, which is the case only for an audience.
    pub(super) fn may_have_rows(&self, table: &str) -> bool {
        let inventory = self.inventory.as_ref();
        inventory.is_none_or(|inventory| inventory.keys(table).next().is_some())
    }

    /// Returns the latest value of a row, from the unsent changes or else from the ledger.
    pub(super) async fn row(&mut self, table: &str, key: &str) -> Result<Option<Bytes>, Halt> {
        if let Some(cached) = self.cache.get(&format!("{table}/{key}")) {
            return Ok(Some(cached.clone()));
        }
        if !self.may_have_row(table, key) {
            return Ok(None);
        }

        let Plan { ledger, owner, .. } = self.plan;
        let key = Place::Row(table, key).key(owner);
        match self.draft.get(&key) {
            Some(Some(drafted)) if LargeRow::of(drafted).is_some() => self.send().await?,
            Some(drafted) => return Ok(drafted.clone()),
            None => {}
        }

        self.drain().await?;
        match ledger.get(key, State::Since(self.height)).await? {
            Some(stored) => ledger.whole(owner, stored).await.map(Some),
            None => Ok(None),
        }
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

    /// Returns the key for the next row of a table without a key.
    pub(super) fn serial_key(&self) -> String {
        self.position.totals.rows.to_string()
    }

    /// Writes a row that [`Limits::admit`] has accepted. `existed` says whether the row existed
    /// before, and only affects the statistics.
    pub(super) async fn put_row(
        &mut self,
        table: &str,
        key: &str,
        row: &Row<'_>,
        existed: bool,
    ) -> Result<(), Halt> {
        let key_bytes = self.row_prefix_bytes + table.len() + key.len();
        let most = self.sizes.value_max(key_bytes);
        let text_bytes: usize = row.values.iter().flatten().map(|text| text.len()).sum();
        let json = (text_bytes <= most).then(|| Bytes::from(row.to_json()));
        if let Some(json) = json.filter(|json| json.len() <= most) {
            self.position.totals.bytes += json.len() as u64;
            let is_cached = json.len() >= CACHED_ROW_BYTES_MIN || !row.left_out.is_empty();
            let cached = is_cached.then(|| json.clone());
            self.set_row(table, key, Some(json), None, existed).await?;
            if let Some(json) = cached {
                self.add_to_cache(format!("{table}/{key}"), json);
            }
            return Ok(());
        }

        let id = self.position.totals.rows;
        let (head, pieces) = LargeRow::split(row, id, self.limits.piece_bytes)
            .expect("the row must have been admitted");

        // The pieces and the head must form one transaction, even during a comparison.
        let was_copying = self.position.copying;
        self.position.copying |= self.position.unfinished.is_none();
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        for (index, piece) in (0..).zip(pieces) {
            let key = Piece::key(&self.plan.owner, id, index);
            self.set(key, Some(piece)).await?;
        }

        let json = Some(head.to_json().into());
        self.set_row(table, key, json, Some(head), existed).await?;
        self.position.totals.bytes += bytes as u64;
        self.position.copying = was_copying;
        Ok(())
    }

    pub(super) async fn delete_row(
        &mut self,
        table: &str,
        key: &str,
        existed: bool,
    ) -> Result<(), Halt> {
        self.set_row(table, key, None, None, existed).await
    }

    /// Sets or deletes a row's key. The same operation updates the list of large rows, and deletes
    /// the pieces of the row's previous version.
    async fn set_row(
        &mut self,
        table: &str,
        key: &str,
        json: Option<Bytes>,
        head: Option<LargeRow>,
        existed: bool,
    ) -> Result<(), Halt> {
        let owner = &self.plan.owner;
        let exists = json.is_some();
        let stored_key = Place::Row(table, key).key(owner);
        let row = &stored_key[stored_key.len() - (table.len() + 1 + key.len())..];

        self.cache.remove(row);
        let inventory = self.inventory.as_mut();
        let existed = inventory.map_or(existed, |inventory| inventory.set_row(row, exists));
        let old = self.large_rows.remove(row);

        if old.is_none() && head.is_none() {
            self.set_counting(stored_key, json, 1).await?;
            self.count_row(key, exists, existed);
            return Ok(());
        }

        let row = row.to_owned();
        let listed = head.as_ref().map(|head| head.to_json().into());
        let mut changes = vec![(stored_key, json), (self.index_key(&row), listed)];
        let first_piece = changes.len();
        if let Some(LargeRow { id, pieces, .. }) = old {
            changes.extend((0..pieces).map(|index| (Piece::key(owner, id, index), None)));
        }
        self.large_rows.extend(head.map(|head| (row, head)));

        let bytes = changes
            .iter()
            .map(|(key, value)| self.size(key, value.as_ref()));
        let bytes: usize = bytes.sum();

        // If the new row nearly fills an operation, the old pieces are deleted in the next one.
        // That also happens if there are too many pieces for one operation.
        let count = first_piece + PIECE_CHANGES * (changes.len() - first_piece);
        self.make_room(bytes.min(self.sizes.room), count).await?;
        for (index, (key, value)) in changes.into_iter().enumerate() {
            let count = if index < first_piece {
                1
            } else {
                PIECE_CHANGES
            };
            self.set_counting(key, value, count).await?;
        }

        self.count_row(key, exists, existed);
        Ok(())
    }

    fn count_row(&mut self, key: &str, exists: bool, existed: bool) {
        let totals = &mut self.position.totals;
        totals.rows += 1;
        totals.bytes += key.len() as u64;
        totals.held = (totals.held + u64::from(exists)).saturating_sub(existed.into());
    }

    fn add_to_cache(&mut self, row: String, json: Bytes) {
        if self.cache_bytes > CACHE_BYTES_MAX {
            self.cache.clear();
            self.cache_bytes = 0;
        }
        self.cache_bytes += row.len() + json.len();
        self.cache.insert(row, json);
    }

    fn index_key(&self, row: &str) -> String {
        format!("{}large/{row}", space_of(&self.plan.owner))
    }

    /// Returns whether `schema` fits into one operation, even if its table ends later.
    pub(super) fn has_room_for(&self, schema: &Schema) -> bool {
        let json = serde_json::to_vec(schema).expect("a schema must serialise to JSON");
        json.len() + SCHEMA_SPARE_BYTES <= self.sizes.value_max(0)
    }

    pub(super) async fn set_schema(&mut self, table: &str, schema: &Schema) -> Result<(), Halt> {
        let json = serde_json::to_vec(schema).expect("a schema must serialise to JSON");
        let key = Place::Schema(table).key(&self.plan.owner);
        self.set(key, Some(json.into())).await
    }

    /// Ends a source transaction or a table copy at the WAL position `lsn`. A ledger operation is
    /// sent only if there are unsent changes, or if earlier parts were sent and readers need to
    /// learn that no more will follow.
    pub(super) async fn finish(&mut self, lsn: u64) -> Result<(), Halt> {
        self.position.lsn = lsn;
        self.position.unfinished = None;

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
        if told.result.as_ref().map(|result| result.code) == Some(Code::Costly as u16) {
            let too_costly_at = Some(Instant::now());
            self.backlog.set(Backlog {
                too_costly_at,
                ..self.backlog.get()
            });
            return Err(Halt::passing(
                "the changes replace too many long rows at once, so they will be sent in \
                 smaller parts",
            ));
        }
        judge(self.plan, &told)?;

        self.window.on_durable(oldest.work);
        if told.height.0 > self.height {
            self.window.adjust(oldest.at.elapsed());
        }
        self.durable_lsn = oldest.lsn;
        self.durable_rows = oldest.rows;
        self.height = told.height.0;
        confirm(self.plan, oldest.lsn, oldest.rows);

        self.under_way.pop_front();
        self.note_backlog();
        Ok(())
    }

    /// Waits until all sent operations are durable.
    pub(super) async fn drain(&mut self) -> Result<(), Halt> {
        while let Some(oldest) = self.under_way.front() {
            // An operation that has failed stays first in the queue, and has no second result.
            if oldest.told.is_terminated() {
                return Err(ClientError::Closed.into());
            }
            self.settle().await?;
        }
        Ok(())
    }

    fn is_careful(&self) -> bool {
        let at = self.backlog.get().too_costly_at;
        at.is_some_and(|at| at.elapsed() < CAREFUL_FOR)
    }

    fn changes_max(&self) -> usize {
        if self.is_careful() {
            CAREFUL_CHANGES_MAX
        } else {
            CHANGES_MAX
        }
    }

    fn size(&self, key: &str, value: Option<&Bytes>) -> usize {
        self.sizes.change(key.len(), value.map_or(0, Bytes::len))
    }

    /// Sends the draft unless it has room for `count` more changes with these `bytes`.
    async fn make_room(&mut self, bytes: usize, count: usize) -> Result<(), Halt> {
        let most = self.changes_max();
        let is_crowded = self.draft_changes > 0 && self.draft_changes + count > most;
        if is_crowded || self.draft_bytes + bytes > self.sizes.room {
            self.send().await?;
        }
        Ok(())
    }

    async fn set(&mut self, key: String, value: Option<Bytes>) -> Result<(), Halt> {
        self.set_counting(key, value, 1).await
    }

    /// Adds a change to the draft that counts as `count` changes.
    async fn set_counting(
        &mut self,
        key: String,
        value: Option<Bytes>,
        count: usize,
    ) -> Result<(), Halt> {
        let bytes = self.size(&key, value.as_ref());
        self.make_room(bytes, count).await?;

        self.draft_changes += count;
        self.draft_bytes += bytes;
        self.draft.insert(key, value);
        Ok(())
    }

    /// Sends the accumulated changes and the new replication position as one ledger operation. If
    /// the limit on operations in flight has been reached, it waits first.
    pub(super) async fn send(&mut self) -> Result<(), Halt> {
        self.send_deleting(Vec::new()).await
    }

    /// Sends the next operation, which also deletes these keys, given as they are stored.
    async fn send_deleting(&mut self, stored_keys: Vec<Bytes>) -> Result<(), Halt> {
        let most = if self.is_careful() { 1 } else { UNDER_WAY_MAX };
        while self.under_way.len() >= most || self.window.is_full() {
            self.settle().await?;
        }

        self.position.idle_since = self.draft.is_empty().then_some(self.changed_lsn);
        self.changed_lsn = changed_lsn(&self.position);
        self.position.step += 1;
        self.sent_at = Instant::now();

        let before = self.written.take();
        let changes = mem::take(&mut self.draft);
        let mut all = match &self.inventory {
            Some(inventory) => {
                inventory
                    .seal(self.plan, &self.position, before, changes)
                    .await?
            }
            None => plain_transaction(&self.plan.owner, &self.position, before, changes),
        };

        let (position_key, _) = &all.conditions[0];
        let position = all.changes.iter().find(|(key, _)| key == position_key);
        self.written = position.and_then(|(_, value)| value.clone());

        self.draft_changes += stored_keys.len();
        all.changes
            .extend(stored_keys.into_iter().map(|key| (key, None)));
        self.draft_bytes = 0;
        self.is_open = self.position.is_open();

        let operation = bytes_of(&Operation::Transact(all))?;
        let work = Work {
            bytes: operation.len(),
            changes: mem::take(&mut self.draft_changes),
        };
        self.window.on_sent(work);
        self.under_way.push_back(Sent {
            work,
            at: self.sent_at,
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
            ..self.backlog.get()
        });
    }
}

/// Records that the ledger has every change below `lsn`, and `rows` row changes in all.
pub(super) fn confirm(plan: &Plan<'_>, lsn: u64, rows: u64) {
    let position = consortium_health::Position { at: lsn, rows };
    plan.report.record(Task::Copy, Reading::Confirmed(position));
}
