//! Mirrors a member's forgettable values (values that are stored outside the chain so that they can
//! be erased) to an archive.
//!
//! Each value is a separate object with the same name as its file, so that it can be deleted when
//! it is forgotten. The first round compares all keys. Later rounds follow the member's journal of
//! changed keys, and repeat the comparison slowly, because the journal is only a hint.
//!
//! Invariants:
//! - An object is deleted only because its version is below the key's *floor* (the oldest version
//!   that is not erased), never because this member lacks it. Tested by
//!   `only_an_erasure_marker_removes_an_archived_value_and_the_value_never_returns`.
//! - Floors only rise. If a lagging member uploads a forgotten value, the next comparison deletes
//!   it again. Tested by
//!   `only_an_erasure_marker_removes_an_archived_value_and_the_value_never_returns`.
//! - If the archive fails to store or delete one key's objects, the other keys are still mirrored.
//!   Enforced by `update`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::Journal;
use consortium_datadir::forgettable::files::{FILE_BYTES_MAX, FOLDER, Files, Name, Place, Salted};
use consortium_storage::{Objects, ObjectsError};

use super::ArchiveError;
use super::names::version_notes;
use super::upload::create;
use crate::stored_values::{number_in, read_intact};

/// The pause after a comparison, as a multiple of the time that it took.
const REST_FACTOR: u32 = 100;
/// The same if the member writes no journal, so that only comparisons find its changes.
const REST_FACTOR_WITHOUT_JOURNAL: u32 = 10;
/// The keys are spread evenly over 256 shards. If one has more keys than this, each shard is listed
/// and compared on its own, which bounds the memory and the pause in archiving blocks.
const SHARD_KEYS_MAX: usize = if cfg!(test) { 1 } else { 64 };

/// Keeps an archive's forgettable (erasable) values in step with the values that a member stores.
pub(crate) struct Mirror {
    files: Files,
    journal: Journal,
    /// The journal's count when the last round began, or `None` before the first round.
    count: Option<u64>,
    /// The shard to compare next.
    shard: u8,
    rests_until: Instant,
}

/// What one round has done. It continues after a failure.
#[derive(Default)]
struct Tally {
    bytes: u64,
    writing: Duration,
    failure: Option<ArchiveError>,
}

impl Mirror {
    pub(crate) fn new(files: Files, journal: Journal) -> Self {
        Self {
            files,
            journal,
            count: None,
            shard: 0,
            rests_until: Instant::now(),
        }
    }

    /// Returns whether the member has ever stored a forgettable value.
    pub(super) fn has_values(&self) -> bool {
        self.files.0.exists()
    }

    /// Makes the next round compare all keys, because the archive has changed.
    pub(super) fn reset(&mut self) {
        self.count = None;
    }

    /// Deletes erased values from the archive and uploads new values. Returns the number of bytes
    /// written.
    pub(crate) fn round(&mut self, objects: &Objects, chain: &Digest) -> Result<u64, ArchiveError> {
        if !self.has_values() {
            return Ok(0);
        }

        let count = self.journal.count();
        let mut tally = Tally::default();
        let until = count.unwrap_or(0);
        let changed = match self.count.take() {
            Some(from) if from == until => Some(BTreeSet::new()),
            Some(from) => self.journal.between(from, until),
            None => None,
        };
        for place in changed.iter().flatten() {
            let theirs = names_of(objects, chain, place)?;
            self.update(objects, chain, place, &theirs, &mut tally)?;
        }

        let start = Instant::now();
        if changed.is_none() || start >= self.rests_until {
            tally.writing = Duration::ZERO;
            let mut compared = 1;
            if self.places_in(0)?.len() <= SHARD_KEYS_MAX {
                self.compare(objects, chain, None, &mut tally)?;
            } else {
                compared = if changed.is_none() { 256 } else { 1 };
                for _ in 0..compared {
                    self.compare(objects, chain, Some(self.shard), &mut tally)?;
                    self.shard = self.shard.wrapping_add(1);
                }
            }

            let factor = match count {
                Some(_) => REST_FACTOR,
                None => REST_FACTOR_WITHOUT_JOURNAL,
            };
            let rest = start.elapsed().saturating_sub(tally.writing) * factor / compared;
            self.rests_until = Instant::now() + rest;
        }

        // After a failure, the next round compares everything again.
        if let Some(failure) = tally.failure {
            self.count = None;
            return Err(failure);
        }
        self.count = Some(until);
        Ok(tally.bytes)
    }

    /// Mirrors all keys of one shard, or of all shards.
    fn compare(
        &self,
        objects: &Objects,
        chain: &Digest,
        shard: Option<u8>,
        tally: &mut Tally,
    ) -> Result<(), ArchiveError> {
        let folder = shard.map(|shard| format!("/{shard:02x}"));
        let mut held = listed_under(objects, chain, &folder.unwrap_or_default())?;
        for shard in shard.unwrap_or(0)..=shard.unwrap_or(u8::MAX) {
            for place in self.places_in(shard)? {
                held.entry(place).or_default();
            }
        }

        for (place, theirs) in &held {
            self.update(objects, chain, place, theirs, tally)?;
        }
        Ok(())
    }

    fn places_in(&self, shard: u8) -> Result<Vec<Place>, ArchiveError> {
        let places = self.files.places_in(shard);
        places.map_err(|source| unreadable(&self.files, source))
    }

    /// Mirrors one key, and records a failure of the archive in `tally`.
    fn update(
        &self,
        objects: &Objects,
        chain: &Digest,
        place: &Place,
        theirs: &[Name],
        tally: &mut Tally,
    ) -> Result<(), ArchiveError> {
        let ours = self.files.names(place);
        let ours = ours.map_err(|source| unreadable(&self.files, source))?;

        let began = Instant::now();
        match self.mirror(objects, chain, place, &ours, theirs) {
            Ok(written) => tally.bytes += written,
            // A continuous archiver carries on after a failed erasure, so that must hide no other.
            Err(error)
                if tally
                    .failure
                    .as_ref()
                    .is_none_or(ArchiveError::is_failed_erasure) =>
            {
                tally.failure = Some(error);
            }
            Err(_) => {}
        }
        tally.writing += began.elapsed();
        Ok(())
    }

    /// Mirrors the values of one key. `ours` contains the names of this member's files, and
    /// `theirs` contains the names of the archive's objects, which must be sorted.
    fn mirror(
        &self,
        objects: &Objects,
        chain: &Digest,
        place: &Place,
        ours: &[Name],
        theirs: &[Name],
    ) -> Result<u64, ArchiveError> {
        let floor = Name::floor(ours.iter().chain(theirs));
        if floor > Name::floor(theirs) {
            objects.create(&object(chain, place, Name::Floor(floor)), Bytes::new())?;
        }

        // A value that cannot be erased must not keep the key's later values out of the archive.
        let mut erased = Ok(());
        for name in theirs.iter().filter(|name| name.is_below(floor)) {
            let object = object(chain, place, *name);
            erased = erased.and(objects.erase_and_note(&object, &version_notes(chain)));
        }

        let mut written = 0;
        for name in ours.iter().filter(|name| !name.is_below(floor)) {
            if let Name::Value(number, digest) = *name
                && theirs.binary_search(name).is_err()
            {
                let object = object(chain, place, *name);
                written += upload_value(objects, &object, &self.files, place, number, digest)?;
            }
        }

        erased?;
        Ok(written)
    }
}

/// Copies a value from `files` to `object`, and returns how many bytes were written.
///
/// A damaged file is skipped, because a failure would keep the round from deleting erased values
/// from the archive.
pub(super) fn upload_value(
    objects: &Objects,
    object: &str,
    files: &Files,
    place: &Place,
    number: u64,
    digest: Digest,
) -> Result<u64, ArchiveError> {
    match read_intact(files, place, number, digest) {
        Ok(Some(salted)) => Ok(create(objects, object, salted.to_bytes())?),
        Ok(None) => Ok(0),
        Err(source) => Err(unreadable(files, source)),
    }
}

pub(super) fn unreadable(files: &Files, source: io::Error) -> ArchiveError {
    let path = files.0.clone();
    ObjectsError::Folder { path, source }.into()
}

/// Returns the object name for a value, or for a floor (a marker that earlier versions are erased).
pub(crate) fn object(chain: &Digest, place: &Place, name: Name) -> String {
    format!("{chain}/{FOLDER}/{place}/{name}")
}

/// Parses the object name of a value or of a floor.
pub fn parse(chain: &Digest, object: &str) -> Option<(Place, Name)> {
    let rest = object.strip_prefix(&format!("{chain}/{FOLDER}/"))?;
    let (place, name) = rest.rsplit_once('/')?;
    let name = Name::parse(name).filter(|name| *name != Name::Work)?;
    Some((Place::parse(place)?, name))
}

/// Lists the archive's erasable values and erasure markers for `chain`. The entries of each key are
/// sorted.
pub(crate) fn listed(
    objects: &Objects,
    chain: &Digest,
) -> Result<BTreeMap<Place, Vec<Name>>, ObjectsError> {
    listed_under(objects, chain, "")
}

/// Like [`listed`], for a `folder` that is empty or begins with `/`.
fn listed_under(
    objects: &Objects,
    chain: &Digest,
    folder: &str,
) -> Result<BTreeMap<Place, Vec<Name>>, ObjectsError> {
    let mut held = BTreeMap::<Place, Vec<Name>>::new();
    for listed in objects.list(&format!("{chain}/{FOLDER}{folder}"))? {
        if let Some((place, name)) = parse(chain, &listed.name) {
            held.entry(place).or_default().push(name);
        }
    }

    for names in held.values_mut() {
        names.sort_unstable();
    }
    Ok(held)
}

/// Returns the sorted names of the objects that the archive has for one key.
fn names_of(objects: &Objects, chain: &Digest, place: &Place) -> Result<Vec<Name>, ObjectsError> {
    let mut held = listed_under(objects, chain, &format!("/{place}"))?;
    Ok(held.remove(place).unwrap_or_default())
}

/// Returns the version number of the archived value at `place` that has the salted digest `digest`.
pub(crate) fn number_of(
    objects: &Objects,
    chain: &Digest,
    place: &Place,
    digest: Digest,
) -> Result<Option<u64>, ObjectsError> {
    Ok(number_in(&names_of(objects, chain, place)?, digest))
}

/// Fetches the value of a version if it exists. The inner error means that the object is damaged.
pub fn fetch(
    objects: &Objects,
    chain: &Digest,
    place: &Place,
    number: u64,
    digest: Digest,
) -> Result<Result<Option<Salted>, &'static str>, ObjectsError> {
    let name = object(chain, place, Name::Value(number, digest));
    fetch_object(objects, &name, place, digest)
}

/// Like [`fetch`], for the value in the object `name`.
pub(super) fn fetch_object(
    objects: &Objects,
    name: &str,
    place: &Place,
    digest: Digest,
) -> Result<Result<Option<Salted>, &'static str>, ObjectsError> {
    let found = match objects.get(name, FILE_BYTES_MAX as u64) {
        Ok(bytes) => Salted::checked(&bytes, place, &digest),
        Err(ObjectsError::Missing { .. }) => return Ok(Ok(None)),
        Err(ObjectsError::TooLong { .. }) => None,
        Err(error) => return Err(error),
    };

    let damaged =
        "its contents do not match the digest in its name. Remove it, and run archive again";
    Ok(found.map(Some).ok_or(damaged))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_erasure_marker_removes_an_archived_value_and_the_value_never_returns() {
        let objects = Objects::in_memory(1).remove(0);
        let place = Place::of(b"p/a");
        let dir = tempfile::tempdir().expect("a directory");
        let files = |member: &str| Files(dir.path().join(member));
        let archive = |member: &str| {
            let mut mirror = Mirror::new(files(member), Journal::of(dir.path()));
            let round = mirror.round(&objects, &Digest::ZERO);
            round.expect("archived");
            let mut held = listed(&objects, &Digest::ZERO).expect("listed");
            held.remove(&place).unwrap_or_default()
        };
        let salted = |key: &'static str| Salted {
            key: key.into(),
            salt: [1; 32],
            value: "value".into(),
        };
        for (member, key) in [("ahead", "p/a"), ("lagging", "p/a"), ("new", "p/b")] {
            files(member).write(1, &salted(key)).expect("written");
        }
        let value = [Name::Value(1, salted("p/a").digest())];
        assert_eq!(archive("ahead"), value);
        assert_eq!(archive("new"), value);
        files("ahead").raise(&place, 2, &value).expect("erased");
        assert_eq!(archive("ahead"), [Name::Floor(2)]);
        assert_eq!(archive("lagging"), [Name::Floor(2)]);
    }

    #[test]
    fn later_rounds_mirror_only_the_journals_keys_and_then_one_shard_at_a_time() {
        let objects = Objects::in_memory(1).remove(0);
        let dir = tempfile::tempdir().expect("a directory");
        let (files, journal) = (Files(dir.path().join(FOLDER)), Journal::of(dir.path()));
        let mut keys = (0_u32..).map(|number| Bytes::from(number.to_string()));
        let mut write = |shard: &str| {
            let key = keys.find(|key| Place::of(key).to_string().starts_with(shard));
            let salted = Salted {
                key: key.expect("a key"),
                salt: [1; 32],
                value: "value".into(),
            };
            files.write(1, &salted).expect("written");
            Place::of(&salted.key)
        };
        let mut mirror = Mirror::new(files.clone(), Journal::of(dir.path()));
        let mut round = |rest: Duration| {
            mirror.rests_until = Instant::now() + rest;
            mirror.round(&objects, &Digest::ZERO).expect("archived");
            listed(&objects, &Digest::ZERO).expect("listed")
        };
        let hour = Duration::from_secs(3600);
        let first = ["00", "00", "ff"].map(&mut write);
        assert_eq!(round(hour).len(), 3);

        let [noted, unnoted] = ["80", "01"].map(&mut write);
        let names = files.names(&first[2]).expect("listed");
        files.raise(&first[2], 2, &names).expect("erased");
        for place in [noted, first[2]] {
            journal.note(&place).expect("noted");
        }
        let held = round(hour);
        assert_eq!(held[&first[2]], [Name::Floor(2)]);
        assert!(held.contains_key(&noted) && !held.contains_key(&unnoted));
        assert!(!round(Duration::ZERO).contains_key(&unnoted), "shard 00");
        assert!(round(Duration::ZERO).contains_key(&unnoted), "shard 01");
    }
}
