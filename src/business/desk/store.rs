//! The desk's state that must survive a crash: sessions, the outcomes of writes, drafts and
//! approvals.
//!
//! Every value is encrypted with a key that derives from the desk's signing key, so the file is as
//! well protected as that key, which may be in an HSM. One thread commits the changes of all
//! waiting requests together, so that they share the wait for the disk. A commit is still too
//! expensive for each batch of writes, so their items arrive in bulk from `writes::log`.
//!
//! An item is removed only when it has expired by both the desk's clock and the ledger's, so that a
//! wrong clock cannot make the desk forget a write.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use consortium_client::unstable::lock;
use consortium_crypto::{Digest, SecretKey, sha256};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};

use crate::problem::{Code, Problem};

/// Each item's time of expiry in seconds, followed by its encrypted value.
const ITEMS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("items");
/// The times at which items expire, each followed by the item's key.
const EXPIRIES: TableDefinition<&[u8], ()> = TableDefinition::new("expiries");

/// The most changes that wait for the next commit. Further requests wait for room.
const QUEUE_MAX: usize = 4096;
const CACHE_BYTES: usize = 16 << 20;
/// How many expired items a commit removes, besides one for each of its changes.
const SWEPT_ITEMS: usize = 64;
const SALT_BYTES: usize = 24;
/// A write needs three salts, so drawing each alone would be a fifth of its system calls.
const SALTS_AT_ONCE: usize = 64;
/// The members accept a block whose time is up to ten minutes ahead of their own clocks.
const CLOCK_ERROR_MAX_S: u64 = 15 * 60;

/// The lifetime of an item that must not expire.
pub(crate) const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// The first byte of an item's key.
#[derive(Clone, Copy)]
pub(crate) enum Shelf {
    Session = 1,
    Activity = 2,
    Journal = 3,
    Approvals = 4,
    Draft = 5,
    DecidedDraft = 6,
    TwoPeople = 7,
    // 8 and 9 are reserved, because existing files can have items there.
    Signed = 20,
    Saved = 21,
    /// It has one item, the id of the log that belongs to this store.
    Log = 22,
    Mail = 40,
    Proposal = 41,
}

/// The value that is stored under a key.
pub(crate) enum Found<T> {
    Nothing,
    /// It was encrypted for an earlier key of the desk.
    Unreadable,
    Value(T),
}

/// An item's shelf, followed by its id.
pub(crate) type Key = [u8; 33];

/// Changes that are committed together.
struct Edit {
    /// The encoded values. `None` removes an item.
    items: Vec<(Key, Option<Bytes>)>,
    done: oneshot::Sender<Result<(), String>>,
}

pub(crate) struct Store {
    database: Arc<Database>,
    edits: mpsc::Sender<Edit>,
    secret: hmac::Key,
    unused_salts: Mutex<Vec<[u8; SALT_BYTES]>>,
    has_failed: Arc<AtomicBool>,
    /// The time of the newest verified block, in seconds since the Unix epoch.
    ledger_time_s: Arc<AtomicU64>,
    /// The time of a block in the same unit, and a moment at which it did not exist yet.
    new_block: Mutex<Option<(u64, Instant)>>,
}

impl Store {
    /// Opens or creates the file, which only one process can do at a time.
    pub(crate) fn open(path: &Path, key: &SecretKey) -> Result<Self, redb::Error> {
        let mut builder = Database::builder();
        let database = Arc::new(builder.set_cache_size(CACHE_BYTES).create(path)?);
        commit(&database, &[], 0)?;

        let (edits, queue) = mpsc::channel(QUEUE_MAX);
        let has_failed = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&database);
        let flag = Arc::clone(&has_failed);
        let ledger_time_s = Arc::new(AtomicU64::new(0));
        let time_s = Arc::clone(&ledger_time_s);
        let thread = std::thread::Builder::new().name("desk-store".into());
        thread.spawn(move || keep_committing(&shared, queue, &flag, &time_s))?;

        let secret = sha256(&[b"consortium desk store\0", key.seed()]);
        Ok(Self {
            database,
            edits,
            secret: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
            unused_salts: Mutex::default(),
            has_failed,
            ledger_time_s,
            new_block: Mutex::new(None),
        })
    }

    pub(crate) fn note_ledger_time(&self, time_us: u64) {
        self.ledger_time_s
            .store(time_us / 1_000_000, Ordering::Relaxed);
    }

    /// Notes that a block with the time `time_us` was made after the moment `absent_at`. The age of
    /// any other block says nothing about the desk's clock, because the ledger may be idle.
    pub(crate) fn note_new_block(&self, time_us: u64, absent_at: Instant) {
        *lock(&self.new_block) = Some((time_us / 1_000_000, absent_at));
    }

    /// Returns how far the desk's clock is behind the newest block.
    pub(crate) fn clock_lag(&self) -> Duration {
        let ledger_time_s = self.ledger_time_s.load(Ordering::Relaxed);
        Duration::from_secs(ledger_time_s.saturating_sub(now_s()))
    }

    /// Returns the ledger's present time if the desk's clock is known to be far ahead of it.
    fn earlier_ledger_time_s(&self) -> Option<u64> {
        let (time_s, absent_at) = (*lock(&self.new_block))?;
        let latest_s = time_s + absent_at.elapsed().as_secs();
        (now_s() > latest_s + CLOCK_ERROR_MAX_S).then_some(latest_s)
    }

    pub(crate) fn is_clock_wrong(&self) -> bool {
        self.clock_lag().as_secs() > CLOCK_ERROR_MAX_S || self.earlier_ledger_time_s().is_some()
    }

    /// Returns the time by which agreements expire.
    pub(crate) fn corrected_now_s(&self) -> u64 {
        self.earlier_ledger_time_s().unwrap_or_else(now_s)
    }

    /// Returns whether the latest commit has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns an item whose loss is harmless, unless it has expired.
    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        shelf: Shelf,
        id: &Digest,
    ) -> Result<Option<T>, Problem> {
        let key = key_of(shelf, id);
        let stored = self.read(&key).map_err(Problem::internal)?;
        Ok(stored.and_then(|stored| self.decode(&key, &stored)))
    }

    /// Returns the encoded value of an item, even if that has expired by the desk's clock.
    pub(crate) fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, redb::Error> {
        let items = self.database.begin_read()?.open_table(ITEMS)?;
        Ok(items.get(&key[..])?.map(|stored| stored.value().to_vec()))
    }

    /// Returns the items that have not expired, with their ids.
    pub(crate) fn all<T: DeserializeOwned>(
        &self,
        shelf: Shelf,
    ) -> Result<Vec<(Digest, T)>, Problem> {
        let read = || -> Result<_, redb::Error> {
            let items = self.database.begin_read()?.open_table(ITEMS)?;
            let mut values = Vec::new();
            for item in items.range(&[shelf as u8][..]..&[shelf as u8 + 1][..])? {
                let (key, stored) = item?;
                if let Some(value) = self.decode(key.value(), stored.value())
                    && let Some(id) = key.value().last_chunk()
                {
                    values.push((Digest(*id), value));
                }
            }
            Ok(values)
        };
        read().map_err(Problem::internal)
    }

    /// Stores `value` for `lifetime`, and waits until that is durable.
    pub(crate) async fn put(
        &self,
        shelf: Shelf,
        id: &Digest,
        value: &impl Serialize,
        lifetime: Duration,
    ) -> Result<(), Problem> {
        let key = key_of(shelf, id);
        let stored = self.encode(&key, value, lifetime);
        self.edit(vec![(key, Some(stored.into()))]).await
    }

    pub(crate) async fn remove(&self, shelf: Shelf, id: &Digest) -> Result<(), Problem> {
        self.edit(vec![(key_of(shelf, id), None)]).await
    }

    /// Stores or removes encoded `items`, and waits until that is durable.
    pub(crate) async fn edit(&self, items: Vec<(Key, Option<Bytes>)>) -> Result<(), Problem> {
        let (done, outcome) = oneshot::channel();
        let sent = self.edits.send(Edit { items, done }).await;
        sent.map_err(|_| stopped())?;

        let committed = outcome.await.map_err(|_| stopped())?;
        committed.map_err(Problem::internal)
    }

    /// Encrypts `value`, so that [`Store::decode`] returns it for the same `key` during `lifetime`.
    pub(crate) fn encode(&self, key: &[u8], value: &impl Serialize, lifetime: Duration) -> Vec<u8> {
        let expiry = (now_s() + lifetime.as_secs()).to_be_bytes();
        let salt = self.new_salt();

        let mut body = serde_json::to_vec(value).expect("an item should serialize to JSON");
        let (cipher, nonce) = self.cipher(&salt);
        let context = Aad::from([&expiry, key].concat());
        let sealed = cipher.seal_in_place_append_tag(nonce, context, &mut body);
        sealed.expect("an item should be short enough for AES-GCM");
        [&expiry[..], &salt, &body].concat()
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, key: &[u8], stored: &[u8]) -> Option<T> {
        if expiry_of(stored) <= now_s() {
            return None;
        }
        self.decrypt(key, stored)
    }

    /// Like [`Store::decode`], but ignores the expiry.
    pub(crate) fn decrypt<T: DeserializeOwned>(&self, key: &[u8], stored: &[u8]) -> Option<T> {
        let (expiry, rest) = stored.split_first_chunk::<8>()?;
        let (salt, body) = rest.split_first_chunk()?;
        let (cipher, nonce) = self.cipher(salt);
        let mut body = body.to_vec();
        let context = Aad::from([expiry, key].concat());
        serde_json::from_slice(cipher.open_in_place(nonce, context, &mut body).ok()?).ok()
    }

    fn new_salt(&self) -> [u8; SALT_BYTES] {
        let mut salts = lock(&self.unused_salts);
        if salts.is_empty() {
            let bytes: [u8; SALTS_AT_ONCE * SALT_BYTES] = random();
            salts.extend_from_slice(bytes.as_chunks::<SALT_BYTES>().0);
        }
        salts.pop().expect("the salts have just been refilled")
    }

    /// Derives a key for one value, so that no number of values can make a nonce repeat.
    fn cipher(&self, salt: &[u8; SALT_BYTES]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.secret, salt).as_ref());
        let key = key.expect("a digest has the length of a key");
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        (LessSafeKey::new(key), nonce)
    }
}

fn keep_committing(
    database: &Database,
    mut queue: mpsc::Receiver<Edit>,
    has_failed: &AtomicBool,
    ledger_time_s: &AtomicU64,
) {
    let mut edits = Vec::new();
    while queue.blocking_recv_many(&mut edits, QUEUE_MAX) > 0 {
        let swept_until_s = now_s().min(ledger_time_s.load(Ordering::Relaxed));
        let outcome = commit(database, &edits, swept_until_s).map_err(|error| error.to_string());
        has_failed.store(outcome.is_err(), Ordering::Relaxed);
        for edit in edits.drain(..) {
            edit.done.send(outcome.clone()).ok();
        }
    }
}

fn commit(database: &Database, edits: &[Edit], swept_until_s: u64) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut items = transaction.open_table(ITEMS)?;
    let mut expiries = transaction.open_table(EXPIRIES)?;
    let expiry_key = |stored: &[u8], key: &[u8]| [&expiry_of(stored).to_be_bytes(), key].concat();

    let mut changes_count = 0;
    for (key, stored) in edits.iter().flat_map(|edit| &edit.items) {
        changes_count += 1;
        let old = match stored {
            Some(stored) => items.insert(&key[..], &stored[..])?,
            None => items.remove(&key[..])?,
        };
        if let Some(old) = old {
            expiries.remove(&expiry_key(old.value(), key)[..])?;
        }
        if let Some(stored) = stored {
            expiries.insert(&expiry_key(stored, key)[..], ())?;
        }
    }

    let until = swept_until_s.to_be_bytes();
    let expired = expiries.extract_if(..&until[..], |_, ()| true)?;
    for row in expired.take(SWEPT_ITEMS + changes_count) {
        items.remove(&row?.0.value()[until.len()..])?;
    }

    drop((items, expiries));
    Ok(transaction.commit()?)
}

pub(crate) fn key_of(shelf: Shelf, id: &Digest) -> Key {
    let mut key: Key = [shelf as u8; _];
    key[1..].copy_from_slice(id.as_bytes());
    key
}

pub(crate) fn stopped() -> Problem {
    Code::Unavailable.because("the desk is stopping")
}

fn expiry_of(stored: &[u8]) -> u64 {
    let expiry = stored.first_chunk().copied();
    expiry.map_or(0, u64::from_be_bytes)
}

pub(crate) fn now_s() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed();
    now.unwrap_or_default().as_secs()
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("the operating system should provide random numbers");
    bytes
}
