//! Makes the journal's notes and the signed transactions durable at a low cost.
//!
//! A commit of the store rewrites a page for each item, which is too slow for every batch of
//! writes. These items are therefore appended to a log, where one sync covers all that have
//! arrived, and are kept in memory. Whenever the log begins a new file, they move to the store
//! together, and the earlier files are deleted. A start reads the remaining files again.
//!
//! All items are encrypted. Most signed transactions never reach the store, because
//! their writes have finished by then.
//!
//! Invariants:
//! - A file is deleted only after the store has its items. Enforced by `move_to_store`. Tested by
//!   `saved_items_survive_a_crash_at_every_step`.
//! - Items become durable in the order in which they were added. Enforced by `flush`.
//! - A running desk keeps no file for much longer than [`MOVE_INTERVAL`], so no item outlasts its
//!   lifetime here. Enforced by `keep_moving`.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io, mem};

use bytes::Bytes;
use consortium_client::unstable::lock;
use consortium_crypto::Digest;
use consortium_storage::{GroupCommit, GroupOptions, Log, LogError, Options, Position};
use consortium_storage::{Reading, Record, StoreId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::problem::{Code, Problem};
use crate::store::{Found, Key, Shelf, Store, key_of, random, stopped};

/// A file holds several thousand writes, which then share one commit of the store.
const FILE_BYTES: u32 = 16 << 20;
/// How long items wait for their move if the file does not fill up.
const MOVE_INTERVAL: Duration = Duration::from_secs(3600);
/// The most items in memory. They reach it only if the store falls several files behind.
const RECENT_ITEMS_MAX: usize = 1 << 18;
/// The most items that wait for a sync which somebody else needs.
const DEFERRED_ITEMS_MAX: usize = 1024;

/// The only kind of record. It has an item's key, and then its encoded value unless it is removed.
const ITEM: u8 = 1;

/// A key with its encoded value, or `None` if the item is removed.
pub(crate) type Item = (Key, Option<Bytes>);

pub(crate) struct WriteLog {
    // This is dropped first, because the store's lock protects the log's files too.
    commits: GroupCommit,
    store: Arc<Store>,
    pending: Mutex<Pending>,
    shared: Arc<Shared>,
}

/// The next batch for the log.
#[derive(Default)]
struct Pending {
    items: Vec<Item>,
    /// The callers that wait until it is durable.
    waiters: Vec<oneshot::Sender<Result<(), String>>>,
}

/// The state that the log's thread shares with the requests.
struct Shared {
    recent: Mutex<Recent>,
    has_new_file: Notify,
}

#[derive(Default)]
struct Recent {
    /// The items that the store may lack.
    items: HashMap<Key, Option<Bytes>>,
    /// The log's active file. The items of all earlier ones are in `items` or in the store.
    file: u64,
    /// Whether a file has records that have not been deleted with it.
    has_records: bool,
    /// The first failure. It lasts until a restart, because later items rely on the lost ones.
    failure: Option<String>,
}

impl WriteLog {
    /// Opens the log in `dir`. If `store` has none yet, it replaces what an earlier store has left.
    pub(crate) async fn open(dir: &Path, store: &Arc<Store>) -> io::Result<Self> {
        // The id is not encrypted, because the log must outlast a change of the desk's key.
        let id_key = key_of(Shelf::Log, &Digest::ZERO);
        let stored = store.read(&id_key).map_err(io::Error::other)?;
        let saved_id = stored.and_then(|stored| stored.last_chunk().copied());
        if saved_id.is_none() && dir.try_exists()? {
            fs::remove_dir_all(dir)?;
        }

        let id = StoreId(saved_id.unwrap_or_else(random));
        let options = Options {
            file_bytes: FILE_BYTES,
            ..Options::default()
        };
        let mut recent = Recent::default();
        let visit = |record: Record<'_>| {
            if let Some((key, value)) = record.payload.split_first_chunk() {
                let value = (!value.is_empty()).then(|| Bytes::copy_from_slice(value));
                recent.items.insert(*key, value);
            }
        };
        let opened = Log::open(dir, id, options, Reading::ALL, visit);
        let (log, recovered) = opened.map_err(io::Error::other)?;
        recent.file = recovered.end.file;
        recent.has_records = recovered.records > 0;

        if saved_id.is_none() {
            let never = u64::MAX.to_be_bytes();
            let stored = Bytes::from([&never[..], &id.0].concat());
            let saved = store.edit(vec![(id_key, Some(stored))]).await;
            saved.map_err(|problem| io::Error::other(problem.message))?;
        } else if recovered.is_new {
            tracing::warn!(
                "the journal is missing, so the desk has lost the results of its latest requests"
            );
        }

        let commits = GroupCommit::start(log, GroupOptions::default());
        Ok(Self {
            commits: commits.map_err(io::Error::other)?,
            store: Arc::clone(store),
            pending: Mutex::default(),
            shared: Arc::new(Shared {
                recent: Mutex::new(recent),
                has_new_file: Notify::new(),
            }),
        })
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.shared.recent().failure.is_some()
    }

    /// Finds an item even if it has expired by the desk's clock, as long as it is stored.
    pub(crate) fn find<T: DeserializeOwned>(&self, key: &Key) -> Result<Found<T>, Problem> {
        // An item leaves the memory only after the store has it, so this order misses none.
        let recent = self.shared.recent().items.get(key).cloned();
        let stored = match recent {
            Some(stored) => stored,
            None => {
                let stored = self.store.read(key).map_err(Problem::internal)?;
                stored.map(Bytes::from)
            }
        };
        Ok(stored.map_or(Found::Nothing, |stored| {
            let value = self.store.decrypt(key, &stored);
            value.map_or(Found::Unreadable, Found::Value)
        }))
    }

    /// Returns the item that keeps `value` for `lifetime`.
    pub(crate) fn item(&self, key: Key, value: &impl Serialize, lifetime: Duration) -> Item {
        // If our clock is behind, the item would otherwise expire when the clock is corrected.
        let lifetime = lifetime + self.store.clock_lag();
        (key, Some(self.store.encode(&key, value, lifetime).into()))
    }

    /// Adds an item that can be found at once, but becomes durable only with the next save.
    pub(crate) fn defer(&self, item: Item) -> Result<(), Problem> {
        let mut recent = self.shared.recent();
        if recent.items.len() >= RECENT_ITEMS_MAX {
            return Err(Code::Busy.because("the desk's disk cannot keep up with the writes"));
        }
        recent.items.insert(item.0, item.1.clone());
        drop(recent);

        let mut pending = lock(&self.pending);
        pending.items.push(item);
        if pending.items.len() >= DEFERRED_ITEMS_MAX {
            self.flush(&mut pending);
        }
        Ok(())
    }

    /// Adds `items`, and waits until they and all earlier ones are durable.
    pub(crate) async fn save(&self, items: Vec<Item>) -> Result<(), Problem> {
        let outcome = self.enqueue(items);
        self.wait_for(outcome).await
    }

    /// Like [`WriteLog::save`], but first lets the other tasks run that are ready. The writes of a
    /// batch get their results together, and their outcomes then share one sync.
    pub(crate) async fn save_with_others(&self, item: Item) -> Result<(), Problem> {
        let outcome = self.enqueue(vec![item]);
        yield_now().await;
        self.wait_for(outcome).await
    }

    /// Spares the store an item that is no longer needed. It may still be found later.
    pub(crate) fn discard(&self, key: &Key) {
        self.shared.recent().items.remove(key);
    }

    fn enqueue(&self, items: Vec<Item>) -> oneshot::Receiver<Result<(), String>> {
        let (done, outcome) = oneshot::channel();
        let mut pending = lock(&self.pending);
        pending.items.extend(items);
        pending.waiters.push(done);
        outcome
    }

    /// Writes the pending batch unless another caller has done so, and returns its `outcome`.
    async fn wait_for(
        &self,
        outcome: oneshot::Receiver<Result<(), String>>,
    ) -> Result<(), Problem> {
        {
            let mut pending = lock(&self.pending);
            if !pending.waiters.is_empty() {
                self.flush(&mut pending);
            }
        }

        let saved = outcome.await.map_err(|_| stopped())?;
        saved.map_err(Problem::internal)
    }

    /// Hands the batch to the log. Its caller holds the lock, so no later one can overtake it.
    fn flush(&self, pending: &mut Pending) {
        let Pending { items, waiters } = mem::take(pending);
        let mut records = Vec::new();
        for (key, value) in &items {
            let payload = [&key[..], value.as_deref().unwrap_or_default()].concat();
            records.push((ITEM, Bytes::from(payload)));
        }

        let shared = Arc::clone(&self.shared);
        self.commits.submit(records, move |written| {
            let outcome = shared.on_written(items, written);
            for waiter in waiters {
                waiter.send(outcome.clone()).ok();
            }
        });
    }

    pub(crate) async fn keep_moving(&self) -> ! {
        let mut is_overdue = true;
        loop {
            // A failure has been logged, and shows in the desk's health.
            if is_overdue {
                self.begin_file().await.ok();
            }
            self.move_to_store().await.ok();

            let new_file = self.shared.has_new_file.notified();
            is_overdue = timeout(MOVE_INTERVAL, new_file).await.is_err();
        }
    }

    /// Begins a new file if the active one has records, so that the next move can delete it.
    async fn begin_file(&self) -> Result<(), Problem> {
        if !self.shared.recent().has_records {
            return Ok(());
        }

        let (done, outcome) = oneshot::channel();
        let shared = Arc::clone(&self.shared);
        self.commits.begin_file(move |begun| {
            if let Ok(file) = begun {
                let mut recent = shared.recent();
                recent.file = file;
                recent.has_records = false;
            }
            done.send(begun).ok();
        });
        let begun = outcome.await.map_err(|_| stopped())?;
        begun.map(drop).map_err(Problem::internal)
    }

    async fn move_to_store(&self) -> Result<(), Problem> {
        let (file, mut items) = {
            let recent = self.shared.recent();
            (recent.file, Vec::from_iter(recent.items.clone()))
        };

        if !items.is_empty() {
            // In the order of their keys, the items that share a page follow each other.
            items.sort_unstable_by_key(|(key, _)| *key);
            self.store.edit(items.clone()).await?;
        }
        self.shared.forget_unchanged(&items);

        let (done, outcome) = oneshot::channel();
        self.commits.prune(file, move |pruned| {
            done.send(pruned).ok();
        });
        let pruned = outcome.await.map_err(|_| stopped())?;
        pruned.map(drop).map_err(Problem::internal)
    }
}

impl Shared {
    fn recent(&self) -> MutexGuard<'_, Recent> {
        lock(&self.recent)
    }

    /// Takes note of a `batch`. The log reports its batches in order.
    fn on_written(
        &self,
        batch: Vec<Item>,
        written: Result<Vec<Position>, LogError>,
    ) -> Result<(), String> {
        let mut recent = self.recent();
        if let Some(failure) = &recent.failure {
            return Err(failure.clone());
        }
        let positions = match written {
            Ok(positions) => positions,
            Err(error) => return Err(recent.failure.insert(error.to_string()).clone()),
        };

        recent.items.extend(batch);
        if let Some(last) = positions.last() {
            recent.has_records = true;
            if mem::replace(&mut recent.file, last.file) != last.file {
                self.has_new_file.notify_one();
            }
        }
        Ok(())
    }

    /// Drops the `moved` items from the memory, unless they have changed during their move.
    fn forget_unchanged(&self, moved: &[Item]) {
        let mut recent = self.recent();
        for (key, value) in moved {
            if recent.items.get(key) == Some(value) {
                recent.items.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use consortium_crypto::SecretKey;
    use futures_util::future::try_join_all;
    use tempfile::TempDir;

    use super::*;

    const LIFETIME: Duration = Duration::from_secs(60);

    /// A log with its store.
    struct Fixture {
        log: WriteLog,
        dir: TempDir,
    }

    impl Fixture {
        async fn open(dir: TempDir, key_seed: u8) -> Self {
            let key = SecretKey::from_seed([key_seed; 32]);
            let store = Arc::new(Store::open(&dir.path().join("store"), &key).unwrap());
            let log = WriteLog::open(&dir.path().join("log"), &store).await;
            Self {
                log: log.unwrap(),
                dir,
            }
        }

        async fn new() -> Self {
            Self::open(tempfile::tempdir().unwrap(), 1).await
        }

        fn log_files(&self) -> Vec<PathBuf> {
            let files = fs::read_dir(self.dir.path().join("log")).unwrap();
            let paths = files.map(|file| file.unwrap().path());
            Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|end| end == "log")))
        }

        /// Returns the files that a kill would leave now.
        fn copy(&self) -> TempDir {
            let copy = tempfile::tempdir().unwrap();
            fs::copy(self.dir.path().join("store"), copy.path().join("store")).unwrap();
            let dir = copy.path().join("log");
            fs::create_dir(&dir).unwrap();
            for path in self.log_files() {
                fs::copy(&path, dir.join(path.file_name().unwrap())).unwrap();
            }
            copy
        }

        fn item(&self, number: u8, text: &str) -> Item {
            self.log.item(key(number), &text, LIFETIME)
        }

        fn text(&self, number: u8) -> Option<String> {
            match self.log.find(&key(number)).unwrap() {
                Found::Value(text) => Some(text),
                Found::Unreadable => Some("unreadable".into()),
                Found::Nothing => None,
            }
        }

        /// Requires the items 1 to 3 to be as `expected`, both now and after a crash.
        async fn assert_durable(&self, expected: [Option<&str>; 3]) {
            let expected = expected.map(|text| text.map(String::from));
            let restarted = Self::open(self.copy(), 1).await;
            for fixture in [self, &restarted] {
                assert_eq!([1, 2, 3].map(|number| fixture.text(number)), expected);
            }
        }
    }

    fn key(number: u8) -> Key {
        key_of(Shelf::Journal, &Digest([number; 32]))
    }

    #[tokio::test]
    async fn saved_items_survive_a_crash_at_every_step() {
        let desk = Fixture::new().await;
        let log = &desk.log;
        log.defer(desk.item(1, "note")).unwrap();
        log.save(vec![desk.item(2, "signed")]).await.unwrap();
        let first = [Some("note"), Some("signed"), None];
        desk.assert_durable(first).await;

        // The active file stays, although the store has its items.
        log.move_to_store().await.unwrap();
        desk.assert_durable(first).await;

        let changes = vec![desk.item(1, "outcome"), (key(2), None)];
        log.save(changes).await.unwrap();
        log.begin_file().await.unwrap();
        log.save(vec![desk.item(3, "later")]).await.unwrap();
        let second = [Some("outcome"), None, Some("later")];
        desk.assert_durable(second).await;

        log.move_to_store().await.unwrap();
        desk.assert_durable(second).await;
        assert_eq!(desk.log_files().len(), 1);
        assert!(log.shared.recent().items.is_empty());
    }

    #[tokio::test]
    async fn a_batch_takes_one_sync_before_it_is_sent_and_one_for_its_outcomes() {
        let desk = Fixture::new().await;
        let counts = desk.log.commits.counts();
        let syncs_before = counts.syncs();

        for number in 0..32 {
            desk.log.defer(desk.item(number, "note")).unwrap();
        }
        let signed = (32..64).map(|number| desk.item(number, "signed"));
        desk.log.save(signed.collect()).await.unwrap();
        assert_eq!(counts.syncs() - syncs_before, 1);

        let outcomes = (0..16).map(|number| desk.item(number, "outcome"));
        let saves = outcomes.map(|item| desk.log.save_with_others(item));
        try_join_all(saves).await.unwrap();
        assert_eq!(counts.syncs() - syncs_before, 2);
        assert_eq!(desk.log.store.read(&key(0)).unwrap(), None);
    }

    #[tokio::test]
    async fn an_item_that_changes_during_its_move_keeps_its_new_value() {
        let desk = Fixture::new().await;
        let old = desk.item(1, "note");
        desk.log.save(vec![old.clone()]).await.unwrap();
        desk.log.store.edit(vec![old.clone()]).await.unwrap();
        desk.log.save(vec![desk.item(1, "outcome")]).await.unwrap();

        desk.log.shared.forget_unchanged(&[old]);
        desk.assert_durable([Some("outcome"), None, None]).await;
    }

    #[tokio::test]
    async fn a_discarded_item_leaves_with_its_file() {
        let desk = Fixture::new().await;
        let items = vec![desk.item(1, "outcome"), desk.item(2, "signed")];
        desk.log.save(items).await.unwrap();
        desk.log.discard(&key(2));

        desk.log.begin_file().await.unwrap();
        desk.log.move_to_store().await.unwrap();
        desk.assert_durable([Some("outcome"), None, None]).await;
    }

    #[tokio::test]
    async fn a_store_without_a_log_keeps_its_items_and_takes_no_other_log() {
        let other = Fixture::new().await;
        other.log.save(vec![other.item(1, "other")]).await.unwrap();
        let dir = other.copy();

        // This store has its notes itself, and no id of a log.
        let earlier = tempfile::tempdir().unwrap();
        let path = earlier.path().join("store");
        let store = Store::open(&path, &SecretKey::from_seed([1; 32])).unwrap();
        let id = Digest([2; 32]);
        let saved = store.put(Shelf::Journal, &id, &"unfinished", LIFETIME);
        saved.await.unwrap();
        fs::copy(path, dir.path().join("store")).unwrap();

        let desk = Fixture::open(dir, 1).await;
        desk.assert_durable([None, Some("unfinished"), None]).await;
    }

    #[tokio::test]
    async fn a_new_key_still_sees_that_an_item_exists() {
        let desk = Fixture::new().await;
        desk.log.save(vec![desk.item(1, "note")]).await.unwrap();

        let restarted = Fixture::open(desk.copy(), 2).await;
        assert_eq!(restarted.text(1).unwrap(), "unreadable");
    }
}
