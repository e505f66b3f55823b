//! Notes each book of which a chain has begun to copy forgettable values.
//!
//! The values of a cancelled closing must be discarded. An anchor does not always lead to them,
//! because it is written last, and a later closing of the same prefix replaces it. These notes are
//! named after the content digest instead.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::Digest;

use super::{BookError, Books, Folder};

/// It suffices for a height and the longest prefix in hexadecimal.
const NOTE_BYTES_MAX: u64 = 4096;

impl Books {
    /// Notes that `folder` is about to get values of `prefix`, whose closing the state at `height`
    /// has. An earlier note stays.
    pub fn note_begun(
        &self,
        folder: &Folder,
        prefix: &[u8],
        height: Height,
    ) -> Result<(), BookError> {
        let name = note_name(&folder.lineage.chain, &folder.content);
        if !self.exists(&name)? {
            let text = format!("{} {}", height.0, hex::encode(prefix));
            self.objects().create(&name, text.into())?;
        }
        Ok(())
    }

    /// Lists the content digests of the books for which `chain` has a note.
    pub fn begun(&self, chain: &Digest) -> Result<BTreeSet<Digest>, BookError> {
        let listed = self.objects().list(&notes(chain))?;
        let names = listed
            .iter()
            .filter_map(|object| object.name.rsplit('/').next());
        Ok(names.filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns the height and the prefix in a note, unless that is absent or damaged.
    pub fn begun_at(
        &self,
        chain: &Digest,
        content: &Digest,
    ) -> Result<Option<(Height, Bytes)>, BookError> {
        let parse = |bytes: Bytes| {
            let (height, prefix) = std::str::from_utf8(&bytes).ok()?.split_once(' ')?;
            Some((
                Height(height.parse().ok()?),
                hex::decode(prefix).ok()?.into(),
            ))
        };

        match self.get(&note_name(chain, content), NOTE_BYTES_MAX) {
            Err(BookError::Invalid { .. }) => Ok(None),
            bytes => Ok(bytes?.and_then(parse)),
        }
    }

    pub(super) fn remove_begun(&self, folder: &Folder) -> Result<(), BookError> {
        let name = note_name(&folder.lineage.chain, &folder.content);
        if self.exists(&name)? {
            self.objects().remove(&name)?;
        }
        Ok(())
    }
}

fn notes(chain: &Digest) -> String {
    format!("books/begun/{chain}")
}

fn note_name(chain: &Digest, content: &Digest) -> String {
    format!("{}/{content}", notes(chain))
}
