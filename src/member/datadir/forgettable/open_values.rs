//! Tells `archive` which proposed values still belong to open agreements.
//!
//! The archiver cannot read the member's state, and a missing file does not show that an agreement
//! has ended, because the member may never have received its value. The member therefore lists the
//! values of all open agreements in a file. It has the height of the state (u64) and their salted
//! digests.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use consortium_crypto::Digest;
use consortium_storage::{SealedError, read_sealed, write_sealed};

/// The name of the file in the directory of proposed values.
const FILE: &str = "open";

/// The values that the open agreements of one state propose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenValues {
    /// The height of the state.
    pub height: u64,
    /// The salted digests, which also identify the keys.
    pub digests: BTreeSet<Digest>,
}

impl OpenValues {
    /// Returns whether the value with `digest`, which was proposed in the state at `height`, is
    /// known to be proposed no longer.
    pub fn has_ended(&self, height: u64, digest: &Digest) -> bool {
        height <= self.height && !self.digests.contains(digest)
    }

    /// Reads the list in `folder`. Returns `None` if it is missing or damaged, in which case the
    /// member writes it again.
    pub fn read(folder: &Path) -> io::Result<Option<Self>> {
        let bytes = match read_sealed(folder, FILE) {
            Ok(Some(bytes)) => bytes,
            Ok(None) | Err(SealedError::Damaged { .. }) => return Ok(None),
            Err(SealedError::Io { source, .. }) => return Err(source),
        };

        let Some((height, digests)) = bytes.split_first_chunk() else {
            return Ok(None);
        };
        let (digests, rest) = digests.as_chunks();
        Ok(rest.is_empty().then(|| Self {
            height: u64::from_le_bytes(*height),
            digests: digests.iter().copied().map(Digest).collect(),
        }))
    }

    /// Replaces the list in `folder`.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let mut bytes = self.height.to_le_bytes().to_vec();
        for digest in &self.digests {
            bytes.extend_from_slice(digest.as_bytes());
        }
        write_sealed(folder, FILE, &bytes).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_it_was_written_or_not_at_all() {
        let folder = tempfile::tempdir().expect("a directory");
        let read = || OpenValues::read(folder.path()).expect("a disk");
        assert_eq!(read(), None);

        let list = OpenValues {
            height: 7,
            digests: [Digest([1; 32]), Digest([2; 32])].into(),
        };
        list.write(folder.path()).expect("a disk");
        assert_eq!(read(), Some(list));

        // A shorter list would have the archive erase the value of an open agreement.
        let path = folder.path().join(FILE);
        let bytes = std::fs::read(&path).expect("a file");
        std::fs::write(&path, &bytes[..40]).expect("a disk");
        assert_eq!(read(), None);
    }
}
