//! The Merkle trees of one state, and the state root that covers them.
//!
//! Before format 7, the ordered tree can prove only whole pages. A second tree, the *map*, proves
//! single values, and its root is the state root. From format 7, the ordered tree hashes each row
//! separately, and the map is dropped as soon as its pages have been converted.
//!
//! Invariants:
//! - A state has no map exactly if its tree has the row [`WITHOUT_MAP`], so the rows alone say how
//!   to load it. Enforced by `drop_map`.
//! - A proof for a state with a map never verifies against a root without one, and the reverse.
//!   Enforced by `root_without_map`.

use std::io;

use bytes::Bytes;
use consortium_application::Change;
use consortium_application::map::trie::key_path;
use consortium_application::map::value_digest;
use consortium_crypto::{Digest, Domain, Hasher};

use crate::encoding::rows::WITHOUT_MAP;
use crate::merkle::map::{Builder, DIGEST_BYTES, MapCache, PagedMap};
use crate::merkle::tree::Tree;

/// The state at one point in time. Cloning it takes constant time.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) map: Option<PagedMap>,
    pub(crate) tree: Tree,
}

impl State {
    /// Returns the state at genesis, which is the same in every format.
    pub(crate) fn empty() -> Self {
        let tree = Tree::default();
        let mut map = PagedMap::default();
        map.apply(&[binding(&tree)], &MapCache::default());
        let map = Some(map);
        Self { map, tree }
    }

    /// Creates the state from an ordered tree and the digests of its current values, which are
    /// ignored if the state has no map. `map_bytes` is the size of those digests and their keys.
    pub(crate) fn build(mut map: Builder<'_>, map_bytes: u64, tree: Tree) -> io::Result<Self> {
        if tree.get(WITHOUT_MAP).is_some() {
            return Ok(Self { map: None, tree });
        }

        map.push(key_path(&[]), value_digest(&tree.root().0));
        let map = Some(map.finish(map_bytes + DIGEST_BYTES)?);
        Ok(Self { map, tree })
    }

    /// Returns the state root.
    pub(crate) fn root(&self) -> Digest {
        match &self.map {
            Some(map) => map.root(),
            None => root_without_map(&self.tree.root()),
        }
    }

    /// Returns whether the state root covers the ordered tree.
    pub(crate) fn is_bound(&self) -> bool {
        let Some(map) = &self.map else {
            return true;
        };

        let (key, root) = binding(&self.tree);
        let proof = map.prove_with(&key, root);
        matches!(proof.verify(&map.root(), &key), Ok(Some(_)))
    }
}

/// Returns the root of a state that has no map, given the root of its ordered tree. No node of a
/// map and no page is hashed with the same first byte.
pub(crate) fn root_without_map(tree_root: &Digest) -> Digest {
    let mut hasher = Hasher::new(Domain::Map);
    hasher.update(b"state\0").update(tree_root.as_bytes());
    hasher.finish()
}

/// Returns the change that stores the ordered tree's root in the map under the empty key. No
/// operation can write the empty key.
pub(super) fn binding(tree: &Tree) -> Change {
    (Bytes::new(), Some(Bytes::copy_from_slice(&tree.root().0)))
}
