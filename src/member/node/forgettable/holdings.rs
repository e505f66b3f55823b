//! Keeps the stored forgettable (erasable) values in step with the application's state.
//!
//! A value is stored only while a retained version of its key refers to it, and only until the
//! `forget` operation erases that version. To *settle* a key is to erase its obsolete values and to
//! report the missing ones.
//!
//! Storing a value could race with a `forget`. To prevent that, a thread locks the key before it
//! reads the state and changes the key's files. Every key is also settled after each change. A
//! value that arrives after the `forget` is therefore rejected, and a value that arrives just
//! before it is erased when the key is settled.
//!
//! Invariants:
//! - A file belongs to a version whose size class admits its value. Tested by
//!   `a_value_is_stored_only_for_a_version_whose_size_class_admits_it`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use bytes::Bytes;
use consortium_application::Reader;
use consortium_application::forgettable::{Forgettable, StandIns};
use consortium_crypto::Digest;
use consortium_datadir::forgettable::Journal;
use consortium_datadir::forgettable::files::{self, Files, Name, Place, Salted};

use super::fetcher::SOUGHT_MAX;
use super::inbox::Inbox;
use super::proposed::Proposed;
use super::uploads::Uploads;

/// The number of lock stripes, which is how many keys can wait for the disk concurrently.
const LOCKS: usize = 32;
/// The maximum number of missing values that are reported for one key. It is one more than the
/// fetcher can track, so that the fetcher notices an overflow and looks for the remaining values
/// later.
const LACKING_MAX: usize = SOUGHT_MAX + 1;
/// A key with more retained versions than this is not read again in full after each write.
const SHORT_HISTORY_MAX: u64 = 64;
/// The number of such keys that are remembered.
const LONG_HISTORIES_MAX: usize = 16_384;

/// A function that returns the newest state.
pub type State = Box<dyn Fn() -> Arc<dyn Reader> + Send + Sync>;

/// The status of a forgettable value, of which the ledger stores only a salted digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found<T> {
    /// The value is stored on this member.
    Held(T),
    /// The state has the value's digest, but this member does not have the value.
    Lacking,
    /// The state has the value's digest, but the value was erased at its owner's request.
    Forgotten,
    /// No retained version of the key has this digest.
    Absent,
    /// The value is longer than the size class that its writer declared.
    TooLong,
}

/// The versions that a key had when it was last settled.
#[derive(Clone, Copy)]
struct Settled {
    floor: u64,
    newest: u64,
}

/// A member's forgettable values.
pub struct Holdings {
    /// Reads from a state which values are wanted.
    pub(crate) wanted: &'static dyn Forgettable,
    files: Files,
    state: State,
    locks: [Mutex<()>; LOCKS],
    long_histories: Mutex<BTreeMap<Place, Settled>>,
    journal: Option<Journal>,
    /// The queue of the `forgettable` thread.
    pub(crate) inbox: Inbox,
    pub(super) proposed: Proposed,
    pub(super) uploads: Uploads,
}

impl Holdings {
    /// Creates the store for the values in `files`.
    pub fn new(wanted: &'static dyn Forgettable, files: Files, state: State) -> Self {
        Self {
            wanted,
            proposed: Proposed::beside(&files.0),
            uploads: Uploads::beside(&files.0),
            files,
            state,
            locks: Default::default(),
            long_histories: Mutex::default(),
            journal: None,
            inbox: Inbox::default(),
        }
    }

    /// Records all changes to the files in `journal`.
    pub fn with_journal(self, journal: Journal) -> Self {
        let journal = Some(journal);
        Self { journal, ..self }
    }

    /// Returns the newest state.
    pub fn state(&self) -> Arc<dyn Reader> {
        (self.state)()
    }

    /// Stores a value if the application's state contains the value's salted digest. If the result
    /// is [`Found::Held`], the value is durable.
    pub fn take(&self, salted: &Salted) -> io::Result<Found<()>> {
        self.take_file(salted, None)
    }

    /// Like [`Holdings::take`], but moves the `file` that has the value, if there is one.
    pub(super) fn take_file(&self, salted: &Salted, file: Option<&Path>) -> io::Result<Found<()>> {
        if self.is_unsealed(&*self.state(), salted) {
            return Ok(Found::Absent);
        }

        let place = Place::of(&salted.key);
        let digest = salted.digest();
        let admits =
            |stand_ins: &dyn StandIns, number| stand_ins.admits(number, salted.value.len() as u64);
        let (number, _lock) = match self.lock_wanted(&place, &salted.key, &digest, admits) {
            Ok(Some(locked)) => locked,
            Ok(None) => return Ok(Found::TooLong),
            Err(found) => return Ok(found),
        };

        if self.checked(&place, number, digest)?.is_none() {
            match file {
                Some(file) => self.files.adopt(number, salted, file)?,
                None => self.files.write(number, salted)?,
            }
            self.note_change(&place);
        }
        Ok(Found::Held(()))
    }

    /// Returns the value of `key` that has the salted digest `digest`.
    pub fn read(&self, key: &Bytes, digest: &Digest) -> io::Result<Found<Salted>> {
        let place = Place::of(key);
        let has_file = |_: &dyn StandIns, number| self.has(key, number, *digest);
        let (number, _lock) = match self.lock_wanted(&place, key, digest, has_file) {
            Ok(Some(locked)) => locked,
            Ok(None) => return Ok(Found::Lacking),
            Err(found) => return Ok(found),
        };

        let found = self.checked(&place, number, *digest)?;
        if found.is_none() {
            self.check_again(key.clone());
        }
        Ok(found.map_or(Found::Lacking, Found::Held))
    }

    /// Has all versions of `key` checked, because one of them has turned out to lack its value.
    pub(crate) fn check_again(&self, key: Bytes) {
        self.long_histories().remove(&Place::of(&key));
        self.inbox.touch([key]);
    }

    /// Returns whether a file exists for this version of `key`.
    pub fn has(&self, key: &[u8], number: u64, digest: Digest) -> bool {
        let name = Name::Value(number, digest);
        self.files.path(&Place::of(key), name).exists()
    }

    /// Erases the values of `key` that the key's owner has asked to forget. Unlike
    /// [`Holdings::settle`], this method does not read the key's earlier versions. It writes
    /// nothing to disk unless there is a value to erase.
    pub fn erase_forgotten(&self, key: &[u8]) -> io::Result<()> {
        let place = Place::of(key);
        let _lock = self.lock(&place);

        let state = self.state();
        let forgotten = self
            .wanted
            .stand_ins(&*state, key)
            .map_or(0, |stand_ins| stand_ins.forgotten());
        self.uploads.waiting().on_erased(key, forgotten);

        let settled = self.long_histories().get(&place).copied();
        if forgotten < settled.map_or(1, |settled| settled.floor) {
            return Ok(());
        }

        let names = self.files.names(&place)?;
        if names
            .iter()
            .any(|name| matches!(name, Name::Value(number, _) if *number <= forgotten))
        {
            self.raise(key, forgotten + 1, &names)?;
        }
        Ok(())
    }

    /// Like [`Holdings::settle`], but if a long history has only grown since the key was last
    /// settled, this looks only at the new versions.
    pub fn settle_changes(&self, key: &[u8]) -> io::Result<Vec<(u64, Digest)>> {
        let place = Place::of(key);
        let state = self.state();
        let settled = self.long_histories().get(&place).copied();
        let Some(settled) = settled else {
            return self.settle(key);
        };
        let Some(stand_ins) = self.wanted.stand_ins(&*state, key) else {
            return self.settle(key);
        };
        let has_only_grown =
            settled.floor == stand_ins.floor() && settled.newest <= stand_ins.newest();
        if !has_only_grown {
            return self.settle(key);
        }

        let newest = stand_ins.newest();
        let added = stand_ins.digests(settled.newest + 1..=newest);
        let lacking = added.filter(|(number, digest)| !self.has(key, *number, *digest));
        let lacking = lacking.take(LACKING_MAX).collect();

        let mut all = self.long_histories();
        all.entry(place)
            .and_modify(|settled| settled.newest = newest);
        Ok(lacking)
    }

    /// Erases the values of `key` that are forgotten or no longer retained, and returns the newest
    /// versions whose bytes are missing. It reads each retained version at most once.
    ///
    /// A file whose version is newer than the state is kept. After a power failure the state can
    /// lag behind the files, and the transaction that wrote that version will be executed again.
    pub fn settle(&self, key: &[u8]) -> io::Result<Vec<(u64, Digest)>> {
        let place = Place::of(key);
        let _lock = self.lock(&place);
        self.long_histories().remove(&place);

        let state = self.state();
        if self.wanted.is_released(&*state, key) && !files::release(&self.files, &place)? {
            self.inbox.touch([Bytes::copy_from_slice(key)]);
        }
        let Some(stand_ins) = self.wanted.stand_ins(&*state, key) else {
            return Ok(Vec::new());
        };

        let names = self.files.names(&place)?;
        let floor = stand_ins.floor().max(Name::floor(&names));
        let values = names.iter().filter_map(|name| match name {
            Name::Value(number, digest) => Some((*digest, *number)),
            Name::Floor(_) | Name::Work => None,
        });
        let values = values.filter(|(_, number)| *number > stand_ins.forgotten());
        let mut values: Vec<(Digest, u64)> = values.collect();
        values.sort_unstable();
        let numbers: BTreeSet<u64> = values.iter().map(|(_, number)| *number).collect();
        let held: BTreeMap<Digest, u64> = values.into_iter().collect();

        // For each digest, find the newest version that has no file of its own.
        let mut unfiled = BTreeMap::new();
        let mut lacking_count = 0;
        for (number, digest) in stand_ins.digests(floor..=stand_ins.newest()) {
            if numbers.contains(&number) || unfiled.contains_key(&digest) {
                continue;
            }
            // Otherwise a writer could keep a long value at the price of a short one.
            if let Some(filed) = held.get(&digest)
                && !stand_ins.admits(
                    number,
                    files::value_bytes(&self.files, key, *filed, digest)?,
                )
            {
                continue;
            }

            let is_lacking = !held.contains_key(&digest);
            if !is_lacking || lacking_count < LACKING_MAX {
                lacking_count += usize::from(is_lacking);
                unfiled.insert(digest, number);
            }
        }

        if !unfiled.is_empty() {
            for (_, digest) in stand_ins.digests(1..=stand_ins.forgotten()) {
                unfiled.remove(&digest);
            }
        }

        let mut lacking = Vec::new();
        for (digest, number) in unfiled {
            match held.get(&digest) {
                // Two versions have the same digest and share one file. Rename it after the later
                // version, so that it is kept for as long as that version is.
                Some(lower) if *lower < number => {
                    let path = |number| self.files.path(&place, Name::Value(number, digest));
                    fs::rename(path(*lower), path(number))?;
                    self.note_change(&place);
                }
                Some(_) => {}
                None => lacking.push((number, digest)),
            }
        }
        lacking.sort_unstable_by_key(|(number, _)| Reverse(*number));

        let newest = stand_ins.newest();
        if self.raise(key, floor, &names)? && newest.saturating_sub(floor) >= SHORT_HISTORY_MAX {
            let mut all = self.long_histories();
            if all.len() >= LONG_HISTORIES_MAX {
                all.pop_first();
            }
            all.insert(place, Settled { floor, newest });
        }

        Ok(lacking)
    }

    /// Settles the key whose files are in `place`, if the members have dropped that key.
    pub(super) fn release_place(&self, place: &Place) -> io::Result<()> {
        let lock = self.lock(place);
        for name in self.files.names(place)? {
            if let Name::Value(number, digest) = name {
                // A damaged file does not say whose it is, and is erased.
                let Some(salted) = self.checked(place, number, digest)? else {
                    continue;
                };
                drop(lock);
                if self.wanted.is_released(&*self.state(), &salted.key) {
                    self.settle(&salted.key)?;
                }
                return Ok(());
            }
        }

        // An interrupted release can leave a temporary file or an empty directory.
        files::release(&self.files, place).map(drop)
    }

    /// Deletes a file of this store or of another directory, even if the state wants its value.
    pub(super) fn delete_file(&self, files: &Files, place: &Place, name: Name) -> io::Result<()> {
        let _lock = self.lock(place);
        let _proposed_lock = self.proposed.lock();
        self.long_histories().remove(place);
        files.erase(place, name)?;

        // This fails for a directory that still has a file.
        if let Some(folder) = files.path(place, name).parent() {
            fs::remove_dir(folder).ok();
        }
        Ok(())
    }

    /// Returns whether `salted` must not be stored, because it would have to be encrypted.
    pub(crate) fn is_unsealed(&self, state: &dyn Reader, salted: &Salted) -> bool {
        let Salted { key, salt, value } = salted;
        self.wanted.is_unsealed(state, key, salt, value)
    }

    /// Takes the keys that wait to be settled, as the thread `forgettable` would.
    #[cfg(feature = "testing")]
    pub fn take_changed_keys(&self) -> Vec<Bytes> {
        let mut keys = self.inbox.next(std::time::Duration::ZERO).keys;
        std::iter::from_fn(|| keys.pop()).collect()
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// Erases some of the files of versions below `floor`, and returns whether none is left.
    /// Otherwise it queues `key` again.
    fn raise(&self, key: &[u8], floor: u64, names: &[Name]) -> io::Result<bool> {
        let place = Place::of(key);
        let is_done = self.files.raise(&place, floor, names);
        if floor > Name::floor(names) {
            self.note_change(&place);
        }

        let is_done = is_done?;
        if !is_done {
            self.inbox.touch([Bytes::copy_from_slice(key)]);
        }
        Ok(is_done)
    }

    fn note_change(&self, place: &Place) {
        // An archive also finds the change without the journal, only later.
        if let Some(journal) = &self.journal
            && let Err(error) = journal.note(place)
        {
            tracing::debug!(%error, "cannot write the journal of forgettable values");
        }
    }

    fn long_histories(&self) -> MutexGuard<'_, BTreeMap<Place, Settled>> {
        let locked = self.long_histories.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks `key`, and returns the number of the newest version that has the salted digest
    /// `digest` and for which `is_suitable` is true. Returns `None` if no such version is suitable.
    ///
    /// Finding that version may mean reading all versions, and any caller can trigger this search.
    /// The search therefore runs before the lock is taken, so that it cannot delay the erasure of
    /// values. Under the lock, we check only what has changed since the search.
    fn lock_wanted<T>(
        &self,
        place: &Place,
        key: &[u8],
        digest: &Digest,
        is_suitable: impl Fn(&dyn StandIns, u64) -> bool,
    ) -> Result<Option<(u64, MutexGuard<'_, ()>)>, Found<T>> {
        loop {
            let searched = self.state();
            let searched = self
                .wanted
                .stand_ins(&*searched, key)
                .ok_or(Found::Absent)?;
            let all = searched.digests(1..=searched.newest());
            let same = all.filter(|(_, other)| other == digest);
            let mut numbers = same.map(|(number, _)| number).peekable();
            let newest = *numbers.peek().ok_or(Found::Absent)?;

            if newest < searched.floor() || searched.was_forgotten(digest) {
                return Err(Found::Forgotten);
            }
            let Some(number) = numbers.find(|number| is_suitable(&*searched, *number)) else {
                return Ok(None);
            };

            let lock = self.lock(place);
            let state = self.state();
            let now = self.wanted.stand_ins(&*state, key).ok_or(Found::Absent)?;
            // A `forget` operation erases all earlier versions. So if this version is still
            // retained, no `forget` has executed since the search.
            if number >= now.floor() {
                return Ok(Some((number, lock)));
            }
        }
    }

    /// Reads the value of a version. A damaged file is erased, so that it is fetched again.
    fn checked(&self, place: &Place, number: u64, digest: Digest) -> io::Result<Option<Salted>> {
        match self.files.read(place, number, digest) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let name = Name::Value(number, digest);
                tracing::warn!(
                    %place, %name,
                    "a forgettable value is damaged and will be fetched again"
                );
                self.files.erase(place, name).map(|()| None)
            }
            other => other,
        }
    }

    pub(super) fn lock(&self, place: &Place) -> MutexGuard<'_, ()> {
        let lock = &self.locks[usize::from(files::key_hash(place).0[0]) % LOCKS];
        lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
