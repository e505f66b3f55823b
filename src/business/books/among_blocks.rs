//! Reads and erases the copies of closed values that an archive has among its blocks.
//!
//! An archive mirrors each forgettable value while the members have it, and keeps it when they drop
//! its key. The members then have no file that could tell the mirror of a later erasure.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{FILE_BYTES_MAX, FOLDER, Name, Place, Salted};
use consortium_records::Erasure;
use consortium_storage::{ObjectsError, in_parallel};

use super::values::Erasing;
use super::{BookError, Books};

/// A value's object begins with the length of its key (u16).
const LENGTH_BYTES: usize = 2;

impl Books {
    /// Returns the value of `key` with the salted digest `digest`, if it is among the blocks of
    /// `chain`, and is neither damaged nor marked as erased.
    pub fn value_among_blocks(
        &self,
        chain: &Digest,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        let place = Place::of(key);
        let mirrored = self.mirrored(&format!("{chain}/{FOLDER}/{place}"))?;
        let floor = Name::floor(mirrored.iter().map(|(_, name)| name));

        for (object, name) in &mirrored {
            if !matches!(name, Name::Value(_, stored) if stored == digest) || name.is_below(floor) {
                continue;
            }
            let bytes = match self.get(object, FILE_BYTES_MAX as u64) {
                Err(BookError::Invalid { .. }) => None,
                bytes => bytes?,
            };
            if let Some(salted) = bytes.and_then(|bytes| Salted::checked(&bytes, &place, digest)) {
                return Ok(Some(salted));
            }
        }
        Ok(None)
    }

    /// Erases the values that `erasures` name from among the blocks of `chain`.
    pub fn erase_among_blocks(
        &self,
        chain: &Digest,
        erasures: &[&Erasure],
    ) -> Result<(), BookError> {
        let versions = erasures
            .iter()
            .map(|erasure| (erasure.key.clone(), erasure.version));
        self.erase_versions_among_blocks(chain, versions.collect())
    }

    /// Erases each key's values up to the given version from among the blocks of `chain`.
    pub fn erase_versions_among_blocks(
        &self,
        chain: &Digest,
        versions: BTreeMap<Bytes, u64>,
    ) -> Result<(), BookError> {
        let mut erasing = Erasing::new(self, chain);
        for (key, version) in versions {
            let place = Place::of(&key);
            for (object, name) in self.mirrored(&format!("{chain}/{FOLDER}/{place}"))? {
                // The key can get later versions if its closing is cancelled.
                if matches!(name, Name::Value(number, _) if number <= version) {
                    erasing.erase([&object]);
                }
            }
        }
        erasing.finish().map(drop)
    }

    /// Erases the values of all keys that `is_erased` accepts from among the blocks of `chain`.
    ///
    /// A vote erases values without naming their keys, and the book that lists them may be lost, so
    /// this reads the key of every mirrored value.
    pub fn erase_all_among_blocks(
        &self,
        chain: &Digest,
        is_erased: impl Fn(&[u8]) -> bool,
    ) -> Result<(), BookError> {
        // Listing one shard at a time bounds the memory, but most archives need only one request.
        let all = format!("{chain}/{FOLDER}");
        let folders = match self.count(&format!("{all}/00"))? {
            0 => vec![all],
            _ => Vec::from_iter((0..=u8::MAX).map(|shard| format!("{all}/{shard:02x}"))),
        };

        let mut erasing = Erasing::new(self, chain);
        for folder in folders {
            let mut mirrored = self.mirrored(&folder)?;
            mirrored.retain(|(_, name)| matches!(name, Name::Value(..)));

            let keys = in_parallel(&mirrored, |(object, _)| self.key_in(object))?;
            for ((object, _), key) in mirrored.iter().zip(keys) {
                if key.is_some_and(|key| is_erased(&key)) {
                    erasing.erase([object]);
                }
            }
        }
        erasing.finish().map(drop)
    }

    /// Lists the mirrored objects in `folder`, each with the meaning of its name.
    fn mirrored(&self, folder: &str) -> Result<Vec<(String, Name)>, BookError> {
        let listed = self.objects().list(folder)?.into_iter();
        let named = listed.filter_map(|object| {
            let name = Name::parse(object.name.rsplit_once('/')?.1)?;
            Some((object.name, name))
        });
        Ok(named.collect())
    }

    fn key_in(&self, object: &str) -> Result<Option<Bytes>, ObjectsError> {
        let bytes_max = (LENGTH_BYTES + KEY_BYTES_MAX) as u64;
        let bytes = match self.objects().beginning(object, bytes_max) {
            Err(ObjectsError::Missing { .. }) => return Ok(None),
            bytes => bytes?,
        };

        let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let key = rest.get(..u16::from_le_bytes(*length).into());
        Ok(key.map(Bytes::copy_from_slice))
    }
}
