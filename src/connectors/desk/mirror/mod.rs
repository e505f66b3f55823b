//! Keeps a decrypted copy of the rulebook's spaces in memory, because the ledger can neither
//! search nor add up, and cannot read private fields.
//!
//! One task lists what the saved copy lacks, and then applies each transaction. Its follower starts
//! before the listings, so it may repeat changes that they already have, but it misses none.
//!
//! Invariants:
//! - Each space has an equal share of the memory, so a partner that fills one leaves the others
//!   complete. Enforced by `share`.
//! - An erased value leaves the tables and the recent changes. Enforced by `apply`.

mod closings;
pub(crate) mod copy;
mod late;
mod resume;
pub(crate) mod row;
mod saved;
pub(crate) mod steps;
pub(crate) mod table;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_application::records::{Query, RULEBOOK};
use consortium_client::entries::{Entries, Error};
use consortium_client::unstable::amid_removal;
use consortium_client::{Client, Page};
use consortium_committee::Height;
use consortium_rulebook::{Rulebook, Space};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use self::closings::Closings;
use self::copy::LocalCopy;
use self::row::Row;
use self::saved::Restored;
use self::steps::{Step, Steps};
use self::table::Table;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::{Book, overlap};

const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How long after the desk's own write a list waits for the copy to have it.
const OWN_WRITE_WAIT: Duration = Duration::from_secs(2);
/// How long a decision waits for the copy to catch up, before it asks the members instead.
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// How many prefixes of one space are listed at once when the desk starts.
const LISTINGS_MAX: usize = 8;

pub(crate) struct Mirror {
    copy: RwLock<LocalCopy>,
    bytes_max: usize,
    /// The file of the saved copy.
    path: PathBuf,
    /// The height of the state with which the desk has started.
    start_height: Height,
    /// It is held while rows are read and stored, so that a listing cannot undo an erasure.
    turn: tokio::sync::Mutex<()>,
    /// The height of the latest change that was applied. It is sent after every transaction.
    height: watch::Sender<u64>,
    /// The number of applied transactions that may have erased something.
    erasures: watch::Sender<u64>,
    /// The height of the desk's latest write, and when lists stop waiting for it.
    own_write: Mutex<(u64, Instant)>,
}

impl Mirror {
    /// Begins with the rulebook in `page`. The rows arrive once [`Mirror::keep_current`] runs.
    pub(crate) fn new(page: Page, bytes_max: usize, path: PathBuf) -> Result<Self, Problem> {
        let start_height = page.height;
        let mut copy = LocalCopy::default();
        copy.next_sequence = page.sequence;
        copy.book = Arc::new(book_in(page)?);
        copy.forget_recent();

        Ok(Self {
            copy: RwLock::new(copy),
            bytes_max,
            path,
            start_height,
            turn: tokio::sync::Mutex::default(),
            height: watch::Sender::new(0),
            erasures: watch::Sender::new(0),
            own_write: Mutex::new((0, Instant::now())),
        })
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, LocalCopy> {
        self.copy.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, LocalCopy> {
        self.copy.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn book(&self) -> Arc<Book> {
        Arc::clone(&self.read().book)
    }

    pub(crate) fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        let copy = self.read();
        copy.tables.get(copy.book.name_for(key))?.get(key).cloned()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.height.subscribe()
    }

    pub(crate) fn subscribe_to_erasures(&self) -> watch::Receiver<u64> {
        self.erasures.subscribe()
    }

    pub(crate) fn note_own_write(&self, height: u64) {
        let mut own = self
            .own_write
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *own = (own.0.max(height), Instant::now() + OWN_WRITE_WAIT);
    }

    /// Waits briefly for the desk's own writes, so that a person sees what they have just saved.
    pub(crate) async fn include_own_writes(&self) {
        let (height, deadline) = *self
            .own_write
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut applied = self.subscribe();
        let arrival = applied.wait_for(|applied| *applied >= height);
        timeout_at(deadline, arrival).await.ok();
    }

    /// Waits briefly for all that the members have executed so far, and returns whether the copy is
    /// known to have it.
    pub(crate) async fn catch_up(&self, client: &Client) -> Result<bool, Problem> {
        let page = client.query(Query::Get(RULEBOOK.into(), None)).await?;
        if page.stale_for.is_some() {
            return Ok(false);
        }

        let deadline = Instant::now() + CATCH_UP_WAIT;
        let mut progress = self.subscribe();
        loop {
            let applied = self.read().next_sequence;
            if applied >= page.sequence {
                return Ok(true);
            }
            if timeout_at(deadline, progress.changed()).await.is_err() {
                return Ok(false);
            }
        }
    }

    /// Returns whether every space has been listed, without which the position means nothing.
    pub(crate) fn is_loaded(&self) -> bool {
        let copy = self.read();
        let mut tables = copy
            .book
            .spaces()
            .iter()
            .map(|space| copy.tables.get(&space.name));
        tables.all(|table| table.is_some_and(|table| table.is_loaded))
    }

    /// Returns whether the copy has all rows of the space of `key`.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        let copy = self.read();
        let table = copy.tables.get(copy.book.name_for(key));
        table.is_some_and(Table::is_complete)
    }

    pub(crate) async fn keep_current(&self, desk: &Arc<Desk>) -> Infallible {
        let client = &desk.client;
        let entries = &desk.entries;
        let start = self.read().next_sequence;
        let (is_removing, closings) = tokio::join!(
            Box::pin(retry(|| self.is_removing(desk))),
            Box::pin(Closings::before_loading(client))
        );

        let mut position = start.into();
        let mut restored = None;
        if is_removing {
            position = amid_removal(position);
            self.write().is_amid_removal = true;
        } else {
            restored = Box::pin(resume::restore(desk, start, &closings)).await;
        }

        let steps = retry(|| async { Ok(Steps::from(entries, position)?) }).await;
        Box::pin(self.fill(restored.unwrap_or_default(), entries)).await;

        tokio::select! {
            never = Box::pin(self.follow(steps, client, entries)) => never,
            never = Box::pin(closings.follow(self, client, entries)) => never,
            never = Box::pin(resume::keep_saving(desk)) => never,
        }
    }

    async fn is_removing(&self, desk: &Desk) -> Result<bool, Problem> {
        let members = desk.ledger.asks();
        let asked = members.is_removing(self.start_height, desk.ledger.trust()?);
        Ok(asked.await.map_err(Error::from)?.0)
    }

    /// Shows the `restored` rows, and lists all others. The spaces load side by side, so that each
    /// has its first rows soon.
    async fn fill(&self, mut restored: Restored, entries: &Entries) {
        let book = self.book();
        let bytes_max = self.share(&book);

        let mut spaces = Vec::new();
        for space in book.spaces() {
            let (table, prefixes) = restored.take(space);
            if table.len() > 0 {
                tracing::info!(
                    space = space.name,
                    rows = table.len(),
                    "resumes with saved rows"
                );
            }
            self.write().tables.insert(space.name.clone(), table);

            let mut loads = Vec::new();
            for prefix in prefixes {
                loads.push(retry(move || {
                    self.load(entries, space, prefix.clone(), bytes_max)
                }));
            }
            spaces.push(async move {
                stream::iter(loads)
                    .buffer_unordered(LISTINGS_MAX)
                    .count()
                    .await;
                self.change(space, |table| table.is_loaded = true);
            });
        }
        join_all(spaces).await;
    }

    async fn follow(&self, mut steps: Steps, client: &Client, entries: &Entries) -> Infallible {
        loop {
            let mut step = match steps.next(&self.book()).await {
                Ok(step) => step,
                Err(error) => {
                    pause_after(&error.into()).await;
                    continue;
                }
            };

            let _turn = self.turn.lock().await;
            if step.may_change_rulebook {
                let floor = steps.next_sequence();
                let book = retry(|| read_book(client, floor)).await;
                if book.text != self.book().text {
                    self.adopt(book, &mut step);
                }
            }
            let mut reloads = Vec::new();
            for prefix in &step.reloads {
                reloads.push(retry(move || self.reload(entries, prefix.clone())));
            }
            join_all(reloads).await;
            for key in &step.erased {
                retry(|| self.reread(entries, key.clone())).await;
            }
            self.apply(step, &steps);
        }
    }

    /// Drops the tables whose spaces `book` changes, and makes `step` list the missing ones.
    fn adopt(&self, book: Book, step: &mut Step) {
        let bytes_max = self.share(&book);
        let mut copy = self.write();
        let old_book = Arc::clone(&copy.book);

        // The rights are checked by name, which may now belong to other records.
        let fingerprint = |book: &Book, name: &str| Some(book.fingerprint(book.named(name)?));
        copy.tables.retain(|name, table| {
            table.fits(bytes_max) && fingerprint(&book, name) == fingerprint(&old_book, name)
        });
        for space in book.spaces() {
            if !copy.tables.contains_key(&space.name) {
                step.reloads.push(space.prefix.clone());
            }
        }
        step.reloads.sort();
        step.reloads
            .dedup_by(|inner, outer| inner.starts_with(outer));
        step.announce_rulebook(&book);

        copy.forget_recent();
        copy.reloads_count += 1;
        copy.book = Arc::new(book);
    }

    fn apply(&self, mut step: Step, steps: &Steps) {
        let mut copy = self.write();
        let bytes_max = self.share(&copy.book);
        step.store_in(&mut copy.tables, bytes_max);
        copy.reloads_count += u64::from(!step.reloads.is_empty());
        copy.is_amid_removal = steps.is_amid_removal();

        step.items.extend(copy.take_completed());
        if step.has_erasure {
            copy.forget_recent();
        }
        copy.remember(step.sequence, step.items);
        copy.next_sequence = steps.next_sequence();
        drop(copy);

        if step.has_erasure {
            self.erasures.send_modify(|count| *count += 1);
        }
        self.height
            .send_modify(|height| *height = step.height.max(*height));
    }

    /// Reads the record of `key` again after an erasure of its private fields.
    async fn reread(&self, entries: &Entries, key: Bytes) -> Result<(), Problem> {
        let book = self.book();
        let Some(space) = book.space_of(&key) else {
            return Ok(());
        };
        let mut row = Row::of(Box::pin(entries.read(&key)).await?, space);
        row.note_erasure(space);

        self.change(space, |table| {
            table.remove(&key);
            table.insert(Arc::new(row), self.share(&book));
        });
        Ok(())
    }

    /// Lists the keys under `prefix` again.
    async fn reload(&self, entries: &Entries, prefix: Bytes) -> Result<(), Problem> {
        let book = self.book();
        let bytes_max = self.share(&book);

        let mut loads = Vec::new();
        for space in book.spaces() {
            if let Some(narrower) = overlap(space, &prefix) {
                loads.push(self.load(entries, space, narrower, bytes_max));
            }
        }
        try_join_all(loads).await.map(drop)
    }

    async fn load(
        &self,
        entries: &Entries,
        space: &Space,
        prefix: Bytes,
        bytes_max: usize,
    ) -> Result<(), Problem> {
        // The old rows stay visible meanwhile. Those that the listing lacks are removed at the end.
        let mut outdated = {
            let mut copy = self.write();
            let table = copy.tables.entry(space.name.clone()).or_default();
            table.is_cut &= prefix != space.prefix;
            table.keys_under(&prefix)
        };

        let mut listing = entries.list(&prefix).await?;
        let mut is_cut = false;
        while !is_cut && let Some(entry) = listing.next().await? {
            outdated.remove(&entry.key);
            let row = Arc::new(Row::of(entry, space));
            self.change(space, |table| {
                // The ledger no longer shows these erasures, but drafts may still have the values.
                if row.is_closed_prefix() {
                    for key in table.traces_under(&row.key) {
                        outdated.remove(&key);
                    }
                }
                table.remove(&row.key);
                table.insert(row, bytes_max);
                is_cut = table.is_cut;
            });
        }

        self.change(space, |table| {
            outdated.iter().for_each(|key| table.remove(key));
            table.is_loaded |= prefix == space.prefix;
        });
        Ok(())
    }

    fn change(&self, space: &Space, edit: impl FnOnce(&mut Table)) {
        if let Some(table) = self.write().tables.get_mut(&space.name) {
            edit(table);
        }
    }

    fn share(&self, book: &Book) -> usize {
        self.bytes_max / book.spaces().len().max(1)
    }
}

/// Returns the rulebook of a state that includes the transactions below `floor`, because nothing
/// would announce their rulebook again.
async fn read_book(client: &Client, floor: u64) -> Result<Book, Problem> {
    let page = client.query(Query::Get(RULEBOOK.into(), None)).await?;
    if page.sequence < floor {
        return Err(Code::Unavailable.because("the members that responded are behind the ledger"));
    }
    book_in(page)
}

pub(crate) fn book_in(page: Page) -> Result<Book, Problem> {
    let mut entries = page.answer.entries.into_iter();
    let Some(text) = entries.find_map(|entry| entry.version?.value) else {
        return Ok(Book::default());
    };

    match Rulebook::parse(&String::from_utf8_lossy(&text)) {
        Ok(rulebook) => Ok(Book::new(rulebook, text)),
        Err(error) => Err(Code::Unavailable.because(format!(
            "this release cannot read the rulebook, so upgrade the desk: {error}"
        ))),
    }
}

async fn retry<T, F: Future<Output = Result<T, Problem>>>(attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(problem) => pause_after(&problem).await,
        }
    }
}

async fn pause_after(problem: &Problem) {
    tracing::warn!(reason = problem.message, "cannot follow the ledger");
    sleep(RETRY_PAUSE).await;
}
