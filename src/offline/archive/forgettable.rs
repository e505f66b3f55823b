//! Mirrors a member's forgettable values (values that are stored outside the chain so that they can
//! be erased) to an archive.
//!
//! Each value is a separate object with the same name as its file, so that it can be deleted when
//! it is forgotten.
//!
//! Invariants:
//! - An object is deleted only because its version is below the key's *floor* (the oldest version
//!   that is not erased), never because this member lacks it.
//! - Floors only rise. If a lagging member uploads a forgotten value, the next round deletes it
//!   again.
//! - A failure for one key does not block the other keys.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_node::forgettable::files::{FILE_BYTES_MAX, FOLDER, Files, Name, Place, Salted};
use consortium_storage::{Objects, ObjectsError};

use super::ArchiveError;

/// The pause after scanning all values, as a multiple of the time that the scan took.
const REST_FACTOR: u32 = 10;

/// Keeps an archive's forgettable (erasable) values in step with the values that a member stores.
pub(crate) struct Mirror {
    files: Files,
    rests_until: Instant,
}

impl Mirror {
    pub(crate) fn new(files: Files) -> Self {
        let rests_until = Instant::now();
        Self { files, rests_until }
    }

    /// Deletes erased values from the archive and uploads new values. Does nothing during the pause
    /// after a scan. Returns the number of bytes written.
    pub(crate) fn round(&mut self, objects: &Objects, chain: &Digest) -> Result<u64, ArchiveError> {
        let start = Instant::now();
        if start < self.rests_until || !self.files.0.exists() {
            return Ok(0);
        }
        let (mut held, mut bytes) = (listed(objects, chain)?, 0);
        let (mut writing, mut failure) = (Duration::ZERO, None);
        let mut note = |done: Result<u64, ArchiveError>| match done {
            Ok(written) => bytes += written,
            Err(error) => failure = failure.take().or(Some(error)),
        };
        for place in self.files.places() {
            if let Ok(place) = place.map_err(|source| self.unreadable(source))? {
                let theirs = held.remove(&place).unwrap_or_default();
                let ours = self.files.names(&place);
                let ours = ours.map_err(|source| self.unreadable(source))?;
                let began = Instant::now();
                note(self.mirror(objects, chain, &place, &ours, &theirs));
                writing += began.elapsed();
            }
        }
        for (place, theirs) in &held {
            note(self.mirror(objects, chain, place, &[], theirs));
        }
        self.rests_until = Instant::now() + start.elapsed().saturating_sub(writing) * REST_FACTOR;
        failure.map_or(Ok(bytes), Err)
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
        for name in theirs.iter().filter(|name| name.is_below(floor)) {
            objects.erase(&object(chain, place, *name))?;
        }
        let mut written = 0;
        for name in ours.iter().filter(|name| !name.is_below(floor)) {
            if let Name::Value(number, digest) = *name
                && theirs.binary_search(name).is_err()
            {
                let bytes = match self.files.read(place, number, digest) {
                    Ok(Some(salted)) => salted.to_bytes(),
                    Ok(None) => continue,
                    // Skip a damaged file. Failing here would keep this round from deleting erased
                    // values from the archive. `verify --dir` reports the damage.
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => continue,
                    Err(source) => return Err(self.unreadable(source)),
                };
                let length = bytes.len() as u64;
                written += length * u64::from(objects.create(&object(chain, place, *name), bytes)?);
            }
        }
        Ok(written)
    }

    fn unreadable(&self, source: io::Error) -> ArchiveError {
        let path = self.files.0.clone();
        ObjectsError::Folder { path, source }.into()
    }
}

/// Returns the object name for a value, or for a floor (a marker that earlier versions are erased).
pub(crate) fn object(chain: &Digest, place: &Place, name: Name) -> String {
    format!("{chain}/{FOLDER}/{place}/{name}")
}

/// Parses the output of [`object`].
pub(crate) fn parse(chain: &Digest, object: &str) -> Option<(Place, Name)> {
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
    let mut held = BTreeMap::<Place, Vec<Name>>::new();
    for listed in objects.list(&format!("{chain}/{FOLDER}"))? {
        if let Some((place, name)) = parse(chain, &listed.name) {
            held.entry(place).or_default().push(name);
        }
    }
    held.values_mut().for_each(|names| names.sort_unstable());
    Ok(held)
}

/// Returns the version number of the archived value at `place` that has the salted digest `digest`.
pub(crate) fn number_of(
    objects: &Objects,
    chain: &Digest,
    place: &Place,
    digest: Digest,
) -> Result<Option<u64>, ObjectsError> {
    let listed = objects.list(&format!("{chain}/{FOLDER}/{place}"))?;
    let mut names = listed.iter().filter_map(|it| parse(chain, &it.name));
    Ok(names.find_map(|(_, name)| match name {
        Name::Value(number, stored) if stored == digest => Some(number),
        Name::Value(..) | Name::Floor(_) | Name::Work => None,
    }))
}

/// Fetches the value of a version if it exists. The inner error means that the object is damaged.
pub(crate) fn fetch(
    objects: &Objects,
    chain: &Digest,
    place: &Place,
    number: u64,
    digest: Digest,
) -> Result<Result<Option<Salted>, &'static str>, ObjectsError> {
    let name = object(chain, place, Name::Value(number, digest));
    let found = match objects.get(&name, FILE_BYTES_MAX as u64) {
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
            let round = Mirror::new(files(member)).round(&objects, &Digest::ZERO);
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
}
