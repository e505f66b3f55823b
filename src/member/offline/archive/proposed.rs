//! Mirrors the forgettable values of open agreements to an archive, so that those agreements can
//! still be accepted after a restore.
//!
//! Each object has the name of the member's file, whose number is a height at which the value was
//! proposed. The member's list of [`OpenValues`] shows which agreements have ended since. Before a
//! writer erases a value, it records the height of that list as the archive's *floor*.
//!
//! Invariants:
//! - An object is erased only because its agreement has ended, never because this member lacks the
//!   value. Tested by `a_value_is_erased_when_its_agreement_ends_and_never_returns`.
//! - A member whose state is below the floor uploads nothing, because it may not know that an
//!   agreement has ended. Tested by `a_value_is_erased_when_its_agreement_ends_and_never_returns`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{Files, Name, Place, Salted};
use consortium_datadir::forgettable::{OpenValues, PROPOSED_FOLDER};
use consortium_storage::{Objects, ObjectsError};

use super::ArchiveError;
use super::forgettable::{fetch_object, unreadable, upload_value};
use super::names::{subfolder, version_notes};

/// How often the archive is compared although nothing has changed in the member's directory. This
/// notices lost objects, and costs one request.
const COMPARE_EVERY: Duration = Duration::from_secs(60);

/// One stored copy of a proposed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProposedValue {
    place: Place,
    /// A height at which an open agreement had the value.
    height: u64,
    digest: Digest,
}

/// What a member's directory says about proposed values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Local {
    open: Option<OpenValues>,
    values: BTreeMap<Digest, ProposedValue>,
}

/// The proposed values in an archive.
#[derive(Debug, Default)]
pub(crate) struct Archived {
    pub(crate) values: Vec<ProposedValue>,
    floors: BTreeSet<u64>,
}

/// Keeps an archive's proposed values in step with those of a member.
pub(super) struct ProposedMirror {
    files: Files,
    /// What the last successful round has mirrored, and when.
    mirrored: Option<(Local, Instant)>,
}

impl ProposedValue {
    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    pub(crate) fn object(&self, chain: &Digest) -> String {
        let name = Name::Value(self.height, self.digest);
        format!("{}/{}/{name}", folder(chain), self.place)
    }

    /// Fetches the value if it exists. The inner error means that the object is damaged.
    pub(crate) fn fetch(
        &self,
        objects: &Objects,
        chain: &Digest,
    ) -> Result<Result<Option<Salted>, &'static str>, ObjectsError> {
        fetch_object(objects, &self.object(chain), &self.place, self.digest)
    }

    fn named(place: Place, name: Name) -> Option<Self> {
        let Name::Value(height, digest) = name else {
            return None;
        };
        Some(Self {
            place,
            height,
            digest,
        })
    }
}

impl Local {
    fn has_ended(&self, value: &ProposedValue) -> bool {
        let open = self.open.as_ref();
        open.is_some_and(|open| open.has_ended(value.height, &value.digest))
    }

    fn height(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.height)
    }
}

impl Archived {
    pub(crate) fn list(objects: &Objects, chain: &Digest) -> Result<Self, ObjectsError> {
        let folder = folder(chain);
        let start = format!("{folder}/");

        let mut archived = Self::default();
        for listed in objects.list(&folder)? {
            if let Some(rest) = listed.name.strip_prefix(&start) {
                archived.add(rest);
            }
        }
        Ok(archived)
    }

    /// Records an object, given its name within the folder. An unknown name is ignored.
    fn add(&mut self, path: &str) {
        if let Some(Name::Floor(height)) = Name::parse(path) {
            self.floors.insert(height);
        } else if let Some((place, name)) = path.rsplit_once('/')
            && let Some(place) = Place::parse(place)
            && let Some(name) = Name::parse(name)
        {
            self.values.extend(ProposedValue::named(place, name));
        }
    }

    fn floor(&self) -> u64 {
        self.floors.last().copied().unwrap_or(0)
    }
}

impl ProposedMirror {
    pub(super) fn new(files: Files) -> Self {
        Self {
            files,
            mirrored: None,
        }
    }

    /// Reads the member's directory, or returns `None` if its ledger has no confidential space.
    pub(super) fn look(&self) -> Result<Option<Local>, ArchiveError> {
        if !self.files.0.exists() {
            return Ok(None);
        }
        let local = self.read_local();
        local
            .map(Some)
            .map_err(|source| unreadable(&self.files, source))
    }

    fn read_local(&self) -> io::Result<Local> {
        let open = OpenValues::read(&self.files.0)?;

        let mut values = BTreeMap::new();
        for place in self.files.places() {
            let Ok(place) = place? else {
                continue;
            };
            for name in self.files.names(&place)? {
                if let Some(value) = ProposedValue::named(place, name) {
                    values.insert(value.digest, value);
                }
            }
        }
        Ok(Local { open, values })
    }

    /// Erases the values of agreements that have ended, and uploads those of open ones. Returns the
    /// number of bytes written.
    pub(super) fn round(
        &mut self,
        objects: &Objects,
        chain: &Digest,
        local: Option<Local>,
    ) -> Result<u64, ArchiveError> {
        let Some(local) = local else {
            return Ok(0);
        };
        if let Some((mirrored, at)) = &self.mirrored
            && *mirrored == local
            && at.elapsed() < COMPARE_EVERY
        {
            return Ok(0);
        }

        // New values must be uploaded even if the store forbids deletions.
        self.mirrored = None;
        let archived = Archived::list(objects, chain)?;
        let erased = erase_ended(objects, chain, &local, &archived);
        let written = self.upload_open(objects, chain, &local, &archived)?;
        erased?;

        self.mirrored = Some((local, Instant::now()));
        Ok(written)
    }

    fn upload_open(
        &self,
        objects: &Objects,
        chain: &Digest,
        local: &Local,
        archived: &Archived,
    ) -> Result<u64, ArchiveError> {
        let present = BTreeSet::from_iter(archived.values.iter().map(ProposedValue::digest));

        let mut written = 0;
        for value in local.values.values() {
            let is_lagging = local.height().max(value.height) < archived.floor();
            if is_lagging || local.has_ended(value) || present.contains(&value.digest) {
                continue;
            }

            let object = value.object(chain);
            written += upload_value(
                objects,
                &object,
                &self.files,
                &value.place,
                value.height,
                value.digest,
            )?;
        }
        Ok(written)
    }
}

fn erase_ended(
    objects: &Objects,
    chain: &Digest,
    local: &Local,
    archived: &Archived,
) -> Result<(), ObjectsError> {
    // If the agreement has executed, the member keeps the file until it has stored the value as a
    // version. The archive does the same, so that it has the value at all times.
    let is_obsolete = |value: &&ProposedValue| {
        local.has_ended(value) && !local.values.contains_key(&value.digest)
    };
    let obsolete = Vec::from_iter(archived.values.iter().filter(is_obsolete));
    if obsolete.is_empty() {
        return Ok(());
    }

    let floor = archived.floor().max(local.height());
    objects.create(&floor_object(chain, floor), Bytes::new())?;

    // An object that cannot be erased must not protect the others.
    let mut result = Ok(());
    for value in obsolete {
        result = result.and(objects.erase_and_note(&value.object(chain), &version_notes(chain)));
    }
    for lower in archived.floors.range(..floor) {
        result = result.and(objects.remove(&floor_object(chain, *lower)));
    }
    result
}

fn folder(chain: &Digest) -> String {
    subfolder(chain, PROPOSED_FOLDER)
}

fn floor_object(chain: &Digest, height: u64) -> String {
    format!("{}/{}", folder(chain), Name::Floor(height))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_erased_when_its_agreement_ends_and_never_returns() {
        let objects = Objects::in_memory(1).remove(0);
        let dir = tempfile::tempdir().expect("a directory");
        let salted = Salted {
            key: "_private/a/1".into(),
            salt: [0; 32],
            value: "envelope".into(),
        };

        // Each row has the height in the name of a member's file, the height of its list, whether
        // that list has the value, and whether the archive has the value afterwards.
        for (what, stored_at, listed_at, is_open, is_archived) in [
            ("not listed yet", Some(10), 9, false, true),
            ("a member that lags", None, 9, false, true),
            ("a member that lacks it", None, 11, true, true),
            ("not moved to its key yet", Some(10), 12, false, true),
            ("ended", None, 12, false, false),
            ("a member that has stopped", Some(10), 11, true, false),
            ("not erased by the member yet", Some(10), 12, false, false),
            ("proposed again", Some(15), 11, false, true),
            ("the earlier end", None, 12, false, true),
            ("ended again", None, 20, false, false),
        ] {
            let files = Files(dir.path().join(what));
            if let Some(height) = stored_at {
                files.write(height, &salted).expect("written");
            }
            let open = OpenValues {
                height: listed_at,
                digests: BTreeSet::from_iter(is_open.then(|| salted.digest())),
            };
            open.write(&files.0).expect("written");

            let mut mirror = ProposedMirror::new(files);
            let local = mirror.look().expect("a disk");
            let round = mirror.round(&objects, &Digest::ZERO, local);
            round.expect("archived");

            let archived = Archived::list(&objects, &Digest::ZERO).expect("listed");
            assert_eq!(archived.values.len(), usize::from(is_archived), "{what}");
            assert!(archived.floors.len() <= 1, "{what}");
        }
    }
}
