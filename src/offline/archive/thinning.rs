//! Deletes an archive's old checkpoints, and the segments that only they use.
//!
//! A checkpoint's marker is deleted first, so that readers no longer choose it. Its manifest is
//! deleted last, so that the next run can finish an interrupted deletion.
//!
//! Invariants:
//! - Nothing is deleted unless the checkpoints that remain have all their segments.
//! - The first checkpoint after missing blocks remains, because the later blocks depend on it.
//! - Only checkpoints up to our own member's count, so a forged one cannot displace the others.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::Objects;

use super::ArchiveError;
use super::checkpoint::{ReadError, in_parallel, read_checkpoint};
use super::names::{Listing, complete_name, manifest_name, segment_name};
use super::upload::lacking;

/// Returns the checkpoints and abandoned uploads to delete. `ours` is the member's checkpoint.
pub(super) fn obsolete(listing: &Listing, keep: NonZeroUsize, ours: Height) -> BTreeSet<Height> {
    let Some(oldest) = listing.checkpoints.range(..=ours).nth_back(keep.get() - 1) else {
        return BTreeSet::new();
    };
    let mut obsolete: BTreeSet<Height> = listing.manifests.range(..*oldest).copied().collect();
    let resumed = listing.gaps.iter().map(|(_, base)| *base);
    let resumed = resumed.filter(|base| !listing.has_block(*base));
    for last in listing
        .missing()
        .iter()
        .map(|(_, last)| *last)
        .chain(resumed)
    {
        if let Some(needed) = listing.checkpoints.range(last..).next() {
            obsolete.remove(needed);
        }
    }
    obsolete
}

/// Deletes all but the newest `keep` checkpoints and those that follow missing blocks.
pub(super) fn thin(
    objects: &Objects,
    chain: &Digest,
    keep: NonZeroUsize,
    ours: Height,
) -> Result<(), ArchiveError> {
    let listing = Listing::read(objects, chain)?;
    let obsolete = obsolete(&listing, keep, ours);
    if obsolete.is_empty() {
        return Ok(());
    }
    let (mut used, mut required) = (BTreeSet::new(), Vec::new());
    for height in (&listing.manifests | &listing.checkpoints).difference(&obsolete) {
        let manifest = read_checkpoint(objects, chain, *height)?.manifest;
        used.extend(manifest.leaves().iter().map(|leaf| leaf.digest));
        if listing.checkpoints.contains(height) {
            required.extend_from_slice(manifest.leaves());
        }
    }
    if let Some(leaf) = lacking(objects, chain, &required)?.first() {
        let object = segment_name(chain, &leaf.digest);
        let what = "it does not exist, so no older checkpoint was deleted".into();
        return Err(ReadError::Invalid { object, what }.into());
    }
    for height in &obsolete {
        objects.remove(&complete_name(chain, *height))?;
    }
    for height in obsolete {
        let mut unused = match read_checkpoint(objects, chain, height) {
            // Either it is damaged, or another writer has just deleted it.
            Err(ReadError::Invalid { .. }) => Vec::new(),
            other => other?.manifest.leaves().to_vec(),
        };
        unused.retain(|leaf| !used.contains(&leaf.digest));
        in_parallel(&unused, |leaf| {
            objects.remove(&segment_name(chain, &leaf.digest))
        })?;
        objects.remove(&manifest_name(chain, height))?;
    }
    Ok(())
}
