//! Reads the logical replication stream, and interleaves it with polls and comparisons.
//!
//! The server sends committed transactions in order, each as Begin, its changes and Commit. A large
//! transaction is split over several ledger operations, and the position records how many of its
//! changes are complete. After a restart, the server resends the whole transaction and we skip that
//! many changes. A split can also fall inside one change, such as a `TRUNCATE` or an update of a
//! key. That change is then repeated, so every change must be idempotent.
//!
//! Invariants:
//! - We confirm no WAL position beyond the one that is durable on the ledger. If the slot is ahead
//!   of the ledger, someone else has therefore moved it. Enforced by `on_tick`.
//! - We confirm nothing on a connection that the server would count as a synchronous standby.
//!   Tested by `share_is_no_synchronous_standby_and_a_failed_first_run_leaves_nothing`.
//! - No change is read before its commit is complete (see `visibility`). Asserted in `on_message`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use consortium_tables::Unfinished;
use tokio::time::{Instant, interval, sleep};

use super::super::Halt;
use super::super::connect::in_time;
use super::super::lag::LOOK_EVERY;
use super::super::pgoutput::Message;
use super::super::replication::Replication;
use super::changes::Relation;
use super::comparisons::Comparisons;
use super::entry::{Entries, Entry, live};
use super::obstacles::Blocked;
use super::outbox::Outbox;
use super::reconcile::Overview;
use super::scan::Finding;
use super::selection::Selection;
use super::source::{COMPARE_AGAIN, SourceSession};
use super::start::publications;
use super::visibility::{COMMIT_PAUSE_MAX, Snapshot, WAITING};
use super::watch::Poll;
use super::{Exchange, Plan, witness};

/// While no shared table changes, the position on the ledger must still advance, or the slot would
/// retain the WAL of all other tables. It is written once the stream is this many bytes ahead of it
/// and no operation has been sent for this long. The last entry is a heartbeat for the readers.
const IDLE_POSITIONS: [(u64, Duration); 3] = [
    (16 << 20, Duration::from_secs(1)),
    (64 << 10, Duration::from_secs(10)),
    (0, Duration::from_secs(600)),
];
/// How often the slot is advanced if we cannot confirm positions in the stream. The stream has to
/// be restarted each time.
const ADVANCE_EVERY: Duration = Duration::from_secs(30);
/// The first version of PostgreSQL whose standbys can keep copies of logical slots.
const FAILOVER_VERSION: i32 = 17;

/// The source transaction that is being read.
struct Current {
    /// The WAL position at which its commit record starts.
    lsn: u64,
    xid: u32,
    /// The number of the transaction's changes that have been read so far. The first `shared`
    /// changes are skipped, because they are already on the ledger. If `shared` is `u64::MAX`, the
    /// whole transaction is skipped.
    count: u64,
    shared: u64,
    /// The table that a Relation message has described since the last change.
    described: Option<u32>,
}

/// The only writer of the member's tables on the ledger. `changes`, `reconcile` and `comparisons`
/// contain its handlers for the three kinds of input.
pub(super) struct Follower<'a> {
    pub(super) plan: &'a Plan<'a>,
    pub(super) source: &'a SourceSession,
    pub(super) exchange: &'a Exchange,
    pub(super) outbox: Outbox<'a>,
    /// The tables that the ledger will have once all pending changes have executed.
    pub(super) entries: Entries,
    /// The most recent selection, which can be ahead of the stream.
    pub(super) selection: Rc<Selection>,
    /// The tables that the stream has described, by OID.
    pub(super) relations: BTreeMap<u32, Relation>,
    /// When the stream last changed a table's columns. An earlier poll could undo that change.
    pub(super) altered_at: Instant,
    pub(super) comparisons: Comparisons,
    pub(super) overview: Overview,
    /// The tables that have a row which cannot be shared, by name.
    pub(super) blocked: BTreeMap<String, Blocked>,
    current: Option<Current>,
    /// All transactions below this WAL position have been read.
    seen: u64,
    /// The position in the last keepalive. `seen` follows it as far as the standbys have got.
    streamed: u64,
    confirmed: u64,
    advanced_at: Option<Instant>,
    snapshot: Snapshot,
    /// Since when the stream has been waiting for the current transaction's commit to complete.
    held_since: Option<Instant>,
    /// The stream's [`Replication::reads_count`] at the last tick.
    reads_count: u64,
}

impl<'a> Follower<'a> {
    pub(super) async fn new(
        plan: &'a Plan<'a>,
        source: &'a SourceSession,
        exchange: &'a Exchange,
        outbox: Outbox<'a>,
        entries: Entries,
        selection: Rc<Selection>,
    ) -> Result<Self, Halt> {
        Ok(Self {
            plan,
            source,
            exchange,
            seen: outbox.position.lsn,
            outbox,
            entries,
            selection,
            relations: BTreeMap::new(),
            altered_at: Instant::now(),
            comparisons: Comparisons::new(plan, source).await?,
            overview: Overview::default(),
            blocked: BTreeMap::new(),
            current: None,
            confirmed: 0,
            advanced_at: None,
            snapshot: Snapshot::take(source).await?,
            streamed: 0,
            held_since: None,
            reads_count: 0,
        })
    }

    pub(super) async fn follow(&mut self) -> Result<!, Halt> {
        let mut stream = self.open_stream().await?;
        if self.outbox.position.copying {
            self.compare_all().await?;
        }
        self.on_new_selection().await?;

        let mut polls = self.exchange.polls.subscribe();
        self.exchange.is_started.set(true);
        self.exchange.poll_now.notify_one();

        let mut ticks = interval(LOOK_EVERY);
        let mut poll: Option<Rc<Poll>> = None;
        let mut found_at = Instant::now();
        let mut finding: Option<Finding> = None;
        loop {
            if let Some(poll) = poll.take_if(|poll| self.has_reached(poll.watermark)) {
                self.on_poll(&poll).await?;
            }
            if let Some(finding) = finding.take_if(|finding| self.has_reached(finding.watermark)) {
                // Each operation must say how recent its rows can be (see `recovery`).
                self.outbox.position.lsn = self.seen;
                self.on_finding(finding).await?;
                self.flush().await?;
            }

            // Most commits complete within milliseconds, so the pause starts short and doubles.
            let pause = self
                .held_since
                .map(|since| since.elapsed().min(COMMIT_PAUSE_MAX));
            let awaits_standby = self.streamed > self.seen && (poll.is_some() || finding.is_some());
            let standby_pause = found_at.elapsed().min(COMMIT_PAUSE_MAX);
            tokio::select! {
                biased;
                settled = self.outbox.settle() => settled?,
                _ = ticks.tick() => {
                    stream = self.on_tick(stream).await?;
                    // Otherwise, a slow tick would be due again at once, and starve the stream.
                    ticks.reset();
                }
                _ = polls.changed(), if poll.is_none() => {
                    poll = polls.borrow_and_update().clone();
                    stream.acknowledge(self.seen, true).await?;
                }
                found = self.comparisons.next_finding(), if finding.is_none() => {
                    finding = found;
                    found_at = Instant::now();
                    stream.acknowledge(self.seen, true).await?;
                }
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {
                    self.hold_until_committed().await?;
                }
                () = sleep(standby_pause), if awaits_standby => self.renew_snapshot().await?,
                bytes = stream.next(), if pause.is_none() => {
                    let bytes = bytes.map_err(|halt| halt.or_next(COMPARE_AGAIN))?;
                    let message =
                        Message::read(&bytes).map_err(|why| Halt::stop(why, COMPARE_AGAIN))?;
                    if self.on_message(message, &stream).await? {
                        stream.acknowledge(self.seen, false).await?;
                    }
                }
            }
        }
    }

    async fn renew_snapshot(&mut self) -> Result<(), Halt> {
        self.snapshot = Snapshot::take(self.source).await?;
        self.follow_standbys();
        Ok(())
    }

    fn follow_standbys(&mut self) {
        self.seen = self
            .seen
            .max(self.streamed.min(self.snapshot.replicated_lsn));
    }

    /// Holds or releases the stream, depending on whether the current commit is complete.
    async fn hold_until_committed(&mut self) -> Result<(), Halt> {
        let &Current { xid, lsn, .. } = self.current.as_ref().expect("a transaction has begun");
        let includes =
            |snapshot: &Snapshot| snapshot.includes(xid) && snapshot.replicated_lsn > lsn;
        if !includes(&self.snapshot) {
            self.renew_snapshot().await?;
        }

        let is_complete = includes(&self.snapshot);
        let since = self.held_since.unwrap_or_else(Instant::now);
        self.held_since = (!is_complete).then_some(since);
        if !is_complete && since.elapsed() > LOOK_EVERY {
            self.plan.report.waits(WAITING);
        }
        Ok(())
    }

    /// Starts the stream at `seen`. If the slot is already beyond that, compares all tables.
    async fn open_stream(&mut self) -> Result<Replication, Halt> {
        let plan = self.plan;
        let source = self.source;
        let address = &source.client.address;
        let mut stream = Replication::open(address).await?;
        source.free_slot().await?;

        let publications = publications(plan, source, &self.outbox.position);
        let started = in_time(address, async {
            if source.version >= FAILOVER_VERSION {
                stream.enable_failover(&source.slot).await?;
            }
            stream.start(&source.slot, &publications, self.seen).await
        });
        started.await.map_err(|halt| halt.or_next(COMPARE_AGAIN))?;

        self.relations.clear();
        // Nobody else can move the slot while we are reading it.
        self.confirmed = source.confirmed_lsn().await?;
        if self.confirmed > self.seen {
            plan.report.note(
                "the replication slot is ahead of the ledger, so it may have skipped changes. All \
                 tables will be compared",
            );
            // If the rest of a transaction was skipped, only the comparison can complete it.
            let position = &mut self.outbox.position;
            position.witness = None;
            position.copying |= position.unfinished.take().is_some();
            self.compare_all().await?;
            self.seen = self.confirmed;
            self.outbox.position.lsn = self.seen;
            self.outbox.send().await?;
        }

        self.streamed = self.seen;
        witness::on_start(&mut self.outbox.position, &publications, self.seen);
        Ok(stream)
    }

    pub(super) fn live_names(&self) -> Vec<String> {
        live(&self.entries).map(|(name, _)| name.clone()).collect()
    }

    async fn compare_all(&mut self) -> Result<(), Halt> {
        for name in self.live_names() {
            self.compare_later(&name).await?;
        }
        Ok(())
    }

    /// Returns whether the stream is between two transactions, at or after the position `lsn`.
    fn has_reached(&self, lsn: u64) -> bool {
        self.current.is_none() && self.outbox.position.unfinished.is_none() && self.seen >= lsn
    }

    /// Sends the changes that were made between two source transactions.
    pub(super) async fn flush(&mut self) -> Result<(), Halt> {
        self.outbox.committed = SystemTime::now();
        self.outbox.finish(self.seen).await
    }

    /// Writes a table's entry to the ledger if it has changed.
    pub(super) async fn store(&mut self, name: &str, entry: Entry) -> Result<(), Halt> {
        let old = self.entries.get(name);
        if old == Some(&entry) {
            return Ok(());
        }

        for oid in old
            .into_iter()
            .chain([&entry])
            .map(|entry| entry.origin.oid)
        {
            self.relations.entry(oid).and_modify(Relation::forget);
        }
        self.outbox.set_schema(name, &entry.stored()).await?;
        self.entries.insert(name.into(), entry);
        Ok(())
    }

    async fn on_poll(&mut self, poll: &Poll) -> Result<(), Halt> {
        let polled = poll.selection.clone();
        self.selection = self
            .exchange
            .arrivals
            .screen(self.plan, self.source, polled, &self.entries)
            .await?;

        self.on_new_selection().await?;
        if poll.started_at > self.altered_at {
            self.reconcile().await?;
            self.flush().await?;
        }

        if poll.is_checked && self.outbox.is_idle() && self.seen > self.outbox.durable_lsn {
            self.write_position().await?;
        }
        Ok(())
    }

    async fn write_position(&mut self) -> Result<(), Halt> {
        self.outbox.committed = SystemTime::now();
        self.outbox.position.lsn = self.seen;
        self.outbox.send().await
    }

    /// Lets the server discard the WAL whose changes are durable on the ledger.
    async fn on_tick(&mut self, mut stream: Replication) -> Result<Replication, Halt> {
        let plan = self.plan;
        let source = self.source;
        if let Some(inventory) = &mut self.outbox.inventory {
            inventory.check_readers(plan).await?;
        }

        self.renew_snapshot().await?;
        // The server gives up a silent connection after `wal_sender_timeout`, but a proxy may not
        // pass that on.
        if self.reads_count == stream.reads_count() && !source.is_slot_active().await? {
            return Err(stream.last_error().await.or_next(COMPARE_AGAIN));
        }
        self.reads_count = stream.reads_count();

        let durable = self.outbox.durable_lsn;
        let is_idle = self.has_reached(0) && self.outbox.is_idle();
        let shared = if is_idle { self.seen } else { durable };
        self.exchange.shared_lsn.set(shared);
        self.exchange.idle_lsn.set(is_idle.then_some(shared));

        let silence = self.outbox.sent_at.elapsed();
        let is_due = |(bytes, time): &(u64, Duration)| shared >= durable + bytes && silence > *time;
        if is_idle && IDLE_POSITIONS.iter().any(is_due) {
            self.write_position().await?;
        }

        let is_listed = source.is_listed_as_standby(&plan.address).await?;
        if is_listed {
            plan.report.note(
                "synchronous_standby_names matches the connection of share, which does not act as \
                 a synchronous standby. Commits wait for your real standbys. To avoid regular \
                 restarts of the stream, list those standbys by name",
            );
        }

        let may_restart = (self.has_reached(0) || self.held_since.is_some())
            && self
                .advanced_at
                .is_none_or(|at| at.elapsed() > ADVANCE_EVERY);
        if durable > self.confirmed && !is_listed {
            stream.confirm(durable).await?;
            self.confirmed = durable;
        } else if durable > self.confirmed && may_restart {
            // Nothing of a held transaction has been read, and the new stream sends it again.
            if self.held_since.take().is_some() {
                self.current = None;
            }
            drop(stream);
            source.free_slot().await?;
            source.advance_slot(durable).await?;
            stream = self.open_stream().await?;
            self.advanced_at = Some(Instant::now());
        }

        stream.acknowledge(self.seen, false).await?;
        Ok(stream)
    }

    /// Handles one message, and returns whether the server requested a status update.
    async fn on_message(
        &mut self,
        message: Message<'_>,
        stream: &Replication,
    ) -> Result<bool, Halt> {
        match (message, &mut self.current) {
            (Message::Keepalive { lsn, wants_answer }, current) => {
                if current.is_none() {
                    self.streamed = lsn;
                    self.follow_standbys();
                }
                return Ok(wants_answer);
            }
            (Message::Begin { lsn, time, xid }, None) => {
                let unfinished = &mut self.outbox.position.unfinished;
                let Unfinished { lsn: due, changes } =
                    *unfinished.get_or_insert(Unfinished { lsn, changes: 0 });
                if lsn > due {
                    return Err(Halt::stop(
                        "the replication stream skipped a transaction that is only partly shared \
                         on the ledger",
                        COMPARE_AGAIN,
                    ));
                }

                // After a restart, the transaction at WAL position `due` may be only partly on the
                // ledger. The server may resend earlier transactions before it. Skip those
                // entirely, because they contained no changes to share.
                self.current = Some(Current {
                    lsn,
                    xid,
                    count: 0,
                    shared: if lsn < due { u64::MAX } else { changes },
                    described: None,
                });
                if lsn == due {
                    witness::on_begin(&mut self.outbox.position, lsn, xid, time);
                }
                self.outbox.committed = time;
                self.hold_until_committed().await?;
            }
            (Message::Commit { lsn }, Some(current)) => {
                if current.shared < u64::MAX {
                    self.outbox.finish(lsn).await?;
                }
                self.current = None;
                self.seen = lsn;
            }
            (Message::Change(change), Some(current)) => {
                assert!(self.held_since.is_none(), "the commit must be complete");

                let Current {
                    lsn,
                    xid,
                    count: changes,
                    ..
                } = *current;
                current.count += 1;
                let described = current.described.take();
                if changes >= current.shared {
                    self.outbox.position.unfinished = Some(Unfinished { lsn, changes });
                    self.on_change(change, xid, described, stream).await?;
                }
            }
            (Message::Relation(oid, attributes), Some(current)) => {
                current.described = Some(oid);
                self.relations.insert(oid, Relation::new(attributes));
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
}
