//! Checks that pruning never takes away the snapshot that a new member would download.
//!
//! The oracle follows the same path as a new member, from the newest certified header to the
//! checkpoint block and then to the snapshot. It knows nothing about the rules of retention.

use consortium_blocks::Body;
use consortium_committee::Taken;
use consortium_replica::serve::Archive;

use crate::world::World;

impl World {
    /// Returns the snapshot to which member `index` directs new members, if it can serve all of it.
    pub(crate) fn downloadable(&self, index: usize) -> Option<Taken> {
        let disk = &self.members[index].disk;
        let named = disk.certified_header()?.checkpoint.height;
        let Body::Checkpoint(body) = disk.block(named)?.body else {
            return None;
        };

        let store = &disk.snapshot_store;
        let snapshot = store.catalog().with_manifest(&body.manifest)?;
        let leaves = snapshot.manifest.leaves();
        let is_complete = leaves.iter().all(|leaf| store.segment(leaf).is_some());
        (is_complete && disk.floor() <= body.height).then(|| body.taken())
    }

    /// Checks that the snapshot that could be downloaded before pruning can still be downloaded.
    pub(crate) fn judge_pruning(&mut self, index: usize, before: Option<Taken>) {
        if let Some(taken) = before
            && self.downloadable(index).is_none()
        {
            let what = format!(
                "member {index} deleted snapshot {} or the blocks above it, although it still \
                 directs new members to that snapshot",
                taken.height
            );
            self.breaks("availability", what);
        }
    }
}
