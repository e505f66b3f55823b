//! Builds a large map of digests from paths in any order.
//!
//! Inserting in path order hashes each node about once, whereas a random order would hash a whole
//! path for each key. The builder therefore sorts first. It keeps one bin for each first byte of a
//! path and frees the bins one by one, so it needs little more memory than the finished map.

use consortium_crypto::Digest;

use super::hash::prefix;
use super::{Edit, Map};

/// The number of entries that are inserted together.
const INSERTED_AT_ONCE: usize = if cfg!(test) { 5 } else { 1024 };

/// A map of digests under construction.
pub(crate) struct Builder {
    map: Map,
    bins: Vec<Vec<(Digest, Digest)>>,
    /// The prefix of the last path, as long as the paths have been ascending.
    ascending: Option<u32>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            map: Map::of_digests(),
            bins: vec![Vec::new(); 256],
            ascending: Some(0),
        }
    }
}

impl Builder {
    /// Adds an entry, given its key's path and its value's digest. The path must be new.
    pub(crate) fn push(&mut self, path: Digest, digest: Digest) {
        let is_ascending = self.ascending.is_some_and(|last| last <= prefix(&path));
        self.ascending = is_ascending.then(|| prefix(&path));

        let bin = &mut self.bins[usize::from(path.0[0])];
        bin.push((path, digest));
        if is_ascending && bin.len() == INSERTED_AT_ONCE {
            insert(&mut self.map, bin);
            bin.clear();
        }
    }

    /// Returns the map. `bytes` becomes its [`Map::bytes`], which the digests do not reveal.
    pub(crate) fn finish(mut self, bytes: u64) -> Map {
        for mut bin in self.bins {
            bin.sort_unstable_by_key(|(path, _)| prefix(path));
            for entries in bin.chunks(INSERTED_AT_ONCE) {
                insert(&mut self.map, entries);
            }
        }

        self.map.size.bytes = bytes;
        self.map
    }
}

fn insert(map: &mut Map, entries: &[(Digest, Digest)]) {
    let edits = entries.iter().map(|&(path, digest)| Edit {
        path,
        digest: Some(digest),
        key: &[],
        value: &[],
    });
    map.apply(&Vec::from_iter(edits));
}
