//! The forgettable values that this member holds: those that its state wants, and no others.
//!
//! Source: `docs/use/forgetting.md`. In: salted values, keys that changed. Out: values, what lacks.
//! Holds: whoever touches the files of a key has its lock and reads the state only then; since a
//! key is settled after each change of the state, no late write outlives its version.
//! Elsewhere: the files (`files`), who settles when (`worker`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use bytes::Bytes;

use super::files::{Files, Name, Place, Salted};
use super::inbox::Inbox;
use crate::application::Reader;
use crate::application::records::wanted::StandIns;
use crate::crypto::Digest;

/// Locks, each for the keys that fall on it: so many can wait for the disk side by side.
const LOCKS: usize = 32;

/// Gives the newest state.
pub(crate) type State = Box<dyn Fn() -> Arc<dyn Reader> + Send + Sync>;

/// What there is of a stand-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found<T> {
    /// Its bytes are here.
    Held(T),
    /// The state has it, and its bytes have not come yet.
    Lacking,
    /// The state has it, and its owner had the bytes erased.
    Forgotten,
    /// No kept version of the key has it.
    Absent,
}

/// A member's forgettable values.
pub(crate) struct Holdings {
    files: Files,
    state: State,
    locks: [Mutex<()>; LOCKS],
    /// What the worker is told.
    pub(crate) inbox: Inbox,
}

impl Holdings {
    /// Those in `files`, of a member whose newest state `state` gives.
    pub(crate) fn new(files: Files, state: State) -> Self {
        Self {
            files,
            state,
            locks: Default::default(),
            inbox: Inbox::default(),
        }
    }

    /// The newest state.
    pub(crate) fn state(&self) -> Arc<dyn Reader> {
        (self.state)()
    }

    /// Keeps `salted` if the state wants it; it is durable where that gives [`Found::Held`].
    pub(crate) fn take(&self, salted: &Salted) -> io::Result<Found<()>> {
        let (place, digest) = (Place::of(&salted.key), salted.digest());
        let (number, _lock) = match self.lock_wanted(&place, &salted.key, &digest) {
            Ok(locked) => locked,
            Err(found) => return Ok(found),
        };
        if self.checked(&place, (number, digest))?.is_none() {
            self.files.write(number, salted)?;
        }
        Ok(Found::Held(()))
    }

    /// The value of `key` whose salted digest is `digest`.
    pub(crate) fn read(&self, key: &Bytes, digest: &Digest) -> io::Result<Found<Salted>> {
        let place = Place::of(key);
        let (number, _lock) = match self.lock_wanted(&place, key, digest) {
            Ok(locked) => locked,
            Err(found) => return Ok(found),
        };
        let was_there = self.has(key, (number, *digest));
        let found = self.checked(&place, (number, *digest))?;
        if was_there && found.is_none() {
            self.inbox.touch([key.clone()]);
        }
        Ok(found.map_or(Found::Lacking, Found::Held))
    }

    /// Whether there is a file for this version of `key`.
    pub(crate) fn has(&self, key: &[u8], (number, digest): (u64, Digest)) -> bool {
        let name = Name::Value(number, digest);
        self.files.path(&Place::of(key), name).exists()
    }

    /// Erases what `key` has held and may no more; gives the versions whose bytes are wanted and
    /// not here, the newest first.
    ///
    /// A version that the state has not reached stays: after a power cut it executes again.
    pub(crate) fn settle(&self, key: &[u8]) -> io::Result<Vec<(u64, Digest)>> {
        let place = Place::of(key);
        let _lock = self.lock(&place);
        let state = self.state();
        let Some(stand_ins) = StandIns::of(&*state, key) else {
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
        let mut held: BTreeMap<Digest, u64> = values.into_iter().collect();
        let (mut lacking, mut asked) = (Vec::new(), BTreeSet::new());
        let wanted = (floor..=stand_ins.newest()).rev();
        for number in wanted.filter(|number| !numbers.contains(number)) {
            let digest = stand_ins.digest(number);
            let Some(digest) = digest.filter(|digest| !stand_ins.was_forgotten(digest)) else {
                continue;
            };
            match held.get_mut(&digest) {
                // One stand-in was put twice: its bytes stay as long as the later version does.
                Some(lower) if *lower < number => {
                    let path = |number| self.files.path(&place, Name::Value(number, digest));
                    fs::rename(path(*lower), path(number))?;
                    *lower = number;
                }
                Some(_) => {}
                None => lacking.extend(asked.insert(digest).then_some((number, digest))),
            }
        }
        self.files.raise(&place, floor, &names)?;
        Ok(lacking)
    }

    /// [`Holdings::wanted`] under the key's lock. Anybody can ask for a digest that is in none of
    /// many versions: that search keeps nobody from erasing.
    fn lock_wanted<T>(
        &self,
        place: &Place,
        key: &[u8],
        digest: &Digest,
    ) -> Result<(u64, MutexGuard<'_, ()>), Found<T>> {
        self.wanted(key, digest)?;
        let lock = self.lock(place);
        Ok((self.wanted(key, digest)?, lock))
    }

    /// The number of the version that wants the bytes of `digest`, or why none does.
    fn wanted<T>(&self, key: &[u8], digest: &Digest) -> Result<u64, Found<T>> {
        let state = self.state();
        let stand_ins = StandIns::of(&*state, key).ok_or(Found::Absent)?;
        let number = stand_ins.find(digest).ok_or(Found::Absent)?;
        let is_wanted = number >= stand_ins.floor() && !stand_ins.was_forgotten(digest);
        is_wanted.then_some(number).ok_or(Found::Forgotten)
    }

    /// The value of a version; a damaged file is erased, so that it can come again.
    fn checked(&self, place: &Place, version: (u64, Digest)) -> io::Result<Option<Salted>> {
        match self.files.read(place, version) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let name = Name::Value(version.0, version.1);
                tracing::warn!(%place, %name, "a damaged forgettable value is fetched again");
                self.files.erase(place, name).map(|()| None)
            }
            other => other,
        }
    }

    fn lock(&self, place: &Place) -> MutexGuard<'_, ()> {
        let lock = &self.locks[usize::from(place.0.0[0]) % LOCKS];
        lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
