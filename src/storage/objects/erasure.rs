//! Erases objects, and keeps track of the old versions that a store retains of them.
//!
//! In a bucket with versions or an object lock, a deletion only hides the object. `object_store`
//! can neither delete nor list versions, but it can ask for one whose id is known. An erasure
//! therefore leaves a *note* with that id in the archive, which stays until the version is gone.

use std::fs::File;
use std::io;

use consortium_crypto::{Digest, Domain};
use rand::TryRng;
use rand::rngs::SysRng;

use super::advice::{DELETION, LOCKED, PLAIN, RIGHTS};
use super::{Objects, ObjectsError};

/// The operation that the error of a failed erasure names.
const ERASE: &str = "erase the value in";
/// It suffices for a version id and a name, each of which has at most 1024 bytes.
const NOTE_BYTES_MAX: u64 = 4096;
/// The version id that S3 gives to an object that is written while its bucket has no versions.
const NULL_VERSION: &str = "null";

/// What an operator can do about the versions that [`Objects::old_versions`] counts.
pub const OLD_VERSIONS_ADVICE: &str = "Add a lifecycle rule that expires noncurrent versions, or \
    delete those versions when no lock protects them. This warning then ends by itself, if the job \
    may read versions (s3:GetObjectVersion in S3)";

impl ObjectsError {
    /// Returns whether an object could not be deleted for an erasure.
    pub fn is_failed_erasure(&self) -> bool {
        matches!(self, Self::Failed { act, .. } | Self::Refused { act, .. } if *act == ERASE)
    }
}

impl Objects {
    /// Deletes the object `name` if it exists. In a local directory, its contents are also
    /// overwritten with zeros.
    ///
    /// # Errors
    ///
    /// Fails if the object cannot be deleted or overwritten.
    pub fn erase(&self, name: &str) -> Result<(), ObjectsError> {
        let Some(folder) = &self.folder else {
            self.remove(name).map_err(as_failed_erasure)?;
            return self.check_absent(name);
        };

        // Delete the file's name first, and then overwrite its contents through a handle that was
        // opened earlier. In the opposite order, a reader could find an object full of zeros.
        let path = folder.join(name);
        let file = File::options().write(true).open(&path);
        self.remove(name).map_err(as_failed_erasure)?;
        self.check_absent(name)?;

        let Ok(mut file) = file else {
            return Ok(());
        };
        let mut wipe = || {
            let mut zeros = io::Read::take(io::repeat(0), file.metadata()?.len());
            io::copy(&mut zeros, &mut file)?;
            file.sync_all()
        };
        wipe().map_err(|source| ObjectsError::Folder { path, source })
    }

    /// Like [`Objects::erase`], but if the store retains a version of the object, the folder
    /// `notes` gets a note for [`Objects::old_versions`].
    pub fn erase_and_note(&self, name: &str, notes: &str) -> Result<(), ObjectsError> {
        if self.folder.is_some() {
            return self.erase(name);
        }

        let Some(current) = self.version(name)? else {
            return self.erase(name);
        };
        let Some(version) = current.id else {
            return self.erase_without_version(name, notes);
        };
        let (note, text) = note_of(notes, name, &version);

        // The id cannot be found after the deletion, so the note comes first if the id proves that
        // the bucket has versions. Google always reports a generation, and S3 may report "null".
        let has_versions = version != NULL_VERSION && !self.location.starts_with("gs://");
        if has_versions {
            self.create(&note, text.clone().into())?;
        }
        self.remove(name).map_err(as_failed_erasure)?;

        if !has_versions {
            if matches!(self.has_version(name, &version), Ok(false)) {
                return Ok(());
            }
            self.create(&note, text.into())?;
        }
        self.check_absent(name)
    }

    /// Erases an object for which the store reports no version id. If versioning was enabled after
    /// the object was written, the store retains it nevertheless.
    fn erase_without_version(&self, name: &str, notes: &str) -> Result<(), ObjectsError> {
        // Azure gives such a version an id that only a listing of the versions would show.
        if !self.location.starts_with("s3://") {
            return self.erase(name);
        }
        self.remove(name).map_err(as_failed_erasure)?;

        // Most of these buckets have no versions. If one of them refuses the request, a note would
        // cause a warning that never ends. After another failure, the note leads to a new request.
        match self.has_version(name, NULL_VERSION) {
            Ok(false) | Err(ObjectsError::Refused { .. }) => {}
            Ok(true) | Err(_) => {
                let (note, text) = note_of(notes, name, NULL_VERSION);
                self.create(&note, text.into())?;
            }
        }
        self.check_absent(name)
    }

    /// A server that does not support deletion may respond to it with "not found".
    fn check_absent(&self, name: &str) -> Result<(), ObjectsError> {
        if self.version(name)?.is_none() {
            return Ok(());
        }

        Err(ObjectsError::Failed {
            act: ERASE,
            name: name.into(),
            what: "the object still exists after the deletion".into(),
        })
    }

    /// Returns how many of the versions that are noted in the folder `notes` may still exist, and
    /// removes notes whose versions are gone.
    ///
    /// # Errors
    ///
    /// Fails if the notes cannot be read or removed.
    pub fn old_versions(&self, notes: &str) -> Result<usize, ObjectsError> {
        // Cloud consoles create empty objects to represent directories.
        let mut listed = self.list(notes)?;
        listed.retain(|note| note.bytes > 0);

        // To save requests, this stops at the first version that remains. It begins at a random
        // note, so that such a version does not keep the notes after it from being removed.
        let random = SysRng.try_next_u32().unwrap_or_default();
        let start = random as usize % listed.len().max(1);
        listed.rotate_left(start);

        for (removed, note) in listed.iter().enumerate() {
            let text = match self.get(&note.name, NOTE_BYTES_MAX) {
                Err(ObjectsError::Missing { .. }) => continue,
                text => text?,
            };

            // A version counts until the store says that it is gone.
            let text = String::from_utf8_lossy(&text);
            let is_gone = text.split_once('\n').is_some_and(|(version, name)| {
                matches!(self.has_version(name, version), Ok(false))
            });
            if !is_gone {
                return Ok(listed.len() - removed);
            }
            self.remove(&note.name)?;
        }
        Ok(0)
    }

    fn has_version(&self, name: &str, version: &str) -> Result<bool, ObjectsError> {
        match self.act("look at", name, |store| store.check_version(name, version)) {
            Ok(()) => Ok(true),
            Err(ObjectsError::Missing { .. }) => Ok(false),
            // Some stores report ids although they do not implement versions.
            Err(ObjectsError::Refused { next, .. }) if next == PLAIN => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Returns the name and the text of the note about a version of the object `name`.
fn note_of(notes: &str, name: &str, version: &str) -> (String, String) {
    let text = format!("{version}\n{name}");
    let note = format!("{notes}/{}", Digest::of(Domain::Archive, text.as_bytes()));
    (note, text)
}

/// Makes the error of a deletion name the erasure, and the permission that it needs.
fn as_failed_erasure(mut error: ObjectsError) -> ObjectsError {
    // S3 denies a part of a bulk deletion in a successful response, whose error code `object_store`
    // passes on only as text.
    if let ObjectsError::Failed { name, what, .. } = &error
        && what.contains("AccessDenied")
    {
        error = ObjectsError::Refused {
            act: ERASE,
            name: name.clone(),
            what: what.clone(),
            next: DELETION.into(),
        };
    }

    if let ObjectsError::Refused { next, .. } = &mut error
        && [RIGHTS, LOCKED].contains(&next.as_str())
    {
        *next = DELETION.into();
    }
    if let ObjectsError::Failed { act, .. } | ObjectsError::Refused { act, .. } = &mut error {
        *act = ERASE;
    }
    error
}
