//! Counts the objects of a book, so that a loss can be noticed without reading the whole book.

use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::anchor::ANCHOR_BYTES_MAX;
use super::pack::{PACK_BYTES_MAX, digest_of};
use super::values::values;
use super::{BookError, Books, Folder, index_name};

/// What an archive has of one chain's book. Two inventories differ if an object has been removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The digest of the index, if it exists.
    pub index: Option<Digest>,
    /// The digest of the anchor, if it exists.
    pub anchor: Option<Digest>,
    /// The total size of the packs.
    pub pack_bytes: u64,
    /// The number of forgettable values.
    pub values: u64,
    /// Whether the chain's claim to its folder must be written again.
    #[serde(default)]
    pub has_damaged_claim: bool,
}

impl Books {
    /// Returns what the archive has of the book of `prefix`.
    pub fn inventory(&self, folder: &Folder, prefix: &[u8]) -> Result<Inventory, BookError> {
        let digest = |name: &str, bytes_max| match self.get(name, bytes_max) {
            Err(BookError::Invalid { .. }) => Ok(None),
            bytes => Ok::<_, BookError>(bytes?.map(|bytes| digest_of(&bytes))),
        };

        let content = &folder.content;
        let anchor = Self::anchor_name(&folder.lineage.chain, prefix);
        let packs = self.objects().list(&format!("books/{content}/packs"))?;
        Ok(Inventory {
            index: digest(&index_name(content), PACK_BYTES_MAX)?,
            anchor: digest(&anchor, ANCHOR_BYTES_MAX)?,
            pack_bytes: packs.iter().map(|pack| pack.bytes).sum(),
            values: self.count(&values(&folder.path, None))?,
            has_damaged_claim: folder.has_damaged_claim,
        })
    }
}
