//! Deletes an archive's old checkpoints, and the segments that only they use.
//!
//! A checkpoint's marker is deleted first, so that readers no longer choose it. Its manifest is
//! deleted last, so that the next run can finish an interrupted deletion.
//!
//! Writers share no lock, so another one can start an upload that reuses a segment which we are
//! about to delete. Each side therefore checks the other's work after its own: the uploader looks
//! for its segments after it has written its marker, and we look for new markers after deleting.
//!
//! Invariants:
//! - Nothing is deleted unless the complete checkpoints that remain have all their segments.
//!   Enforced by `thin`.
//! - The first checkpoint after missing blocks remains, because the later blocks depend on it.
//!   Tested by `thinning_spares_the_checkpoint_after_a_gap_and_does_not_count_unknown_ones`.
//! - Checkpoints that are newer than our member's are not counted, so a forged one cannot displace
//!   the others. Tested by
//!   `thinning_spares_the_checkpoint_after_a_gap_and_does_not_count_unknown_ones`. Asserted in
//!   `thin`.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::{Objects, in_parallel};

use super::ArchiveError;
use super::checkpoint::{ReadError, read_checkpoint};
use super::names::{Listing, complete_name, manifest_name, segment_name};
use super::upload::lacking;

/// Returns the checkpoints and abandoned uploads to delete. `ours` is the member's checkpoint.
pub(super) fn obsolete(listing: &Listing, keep: NonZeroUsize, ours: Height) -> BTreeSet<Height> {
    let Some(oldest) = listing.checkpoints.range(..=ours).nth_back(keep.get() - 1) else {
        return BTreeSet::new();
    };

    let mut obsolete = &listing.manifests | &listing.checkpoints;
    obsolete.retain(|height| height < oldest);

    let resumed = listing.gaps.iter().map(|(_, base)| *base);
    let resumed = resumed.filter(|base| !listing.has_block(*base));
    let missing = listing.missing();
    for last in missing.iter().map(|(_, last)| *last).chain(resumed) {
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

    let counted = listing.checkpoints.range(..=ours);
    let remaining = counted.filter(|height| !obsolete.contains(height)).count();
    assert!(
        remaining >= keep.get(),
        "the requested number of checkpoints must remain, not counting those newer than ours"
    );

    let mut used = BTreeSet::new();
    let mut required = Vec::new();
    let kept = &(&listing.manifests | &listing.checkpoints) - &obsolete;
    for height in &kept {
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

    // Another writer may have completed a checkpoint that reuses a segment which we have just
    // deleted.
    for height in &Listing::of_checkpoints(objects, chain)?.checkpoints - &kept {
        let is_complete = match read_checkpoint(objects, chain, height) {
            Err(ReadError::Invalid { .. }) => false,
            other => lacking(objects, chain, other?.manifest.leaves())?.is_empty(),
        };
        if !is_complete {
            objects.remove(&complete_name(chain, height))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consortium_checkpoint::{Leaf, Manifest, Section};

    use super::*;
    use crate::archive::manifest;
    use crate::archive::tests::recorded_manifest;

    const CHAIN: &Digest = &Digest::ZERO;

    /// Stores a checkpoint with one segment, and returns the name of that segment.
    fn upload(objects: &Objects, height: u64, segment: &'static str) -> String {
        let (height, leaf) = (
            Height(height),
            Leaf::of(Section::Ledger, segment.as_bytes()),
        );
        let mut snapshot = manifest::decode(&recorded_manifest().into()).expect("a manifest");
        snapshot.manifest = Manifest::new(vec![leaf]).expect("one segment");
        let body = &mut snapshot.proof.as_mut().expect("a proof").body;
        (body.height, body.manifest) = (height, snapshot.manifest.root());
        for (name, bytes) in [
            (manifest_name(CHAIN, height), manifest::encode(&snapshot)),
            (segment_name(CHAIN, &leaf.digest), segment.into()),
            (complete_name(CHAIN, height), Bytes::new()),
        ] {
            objects.create(&name, bytes).expect("written");
        }
        segment_name(CHAIN, &leaf.digest)
    }

    /// Thins the checkpoints below height 20, and returns the complete ones that remain.
    fn thinned(objects: &Objects) -> Vec<u64> {
        thin(objects, CHAIN, NonZeroUsize::MIN, Height(20)).expect("thinned");
        let listing = Listing::read(objects, CHAIN).expect("listed");
        listing.checkpoints.iter().map(|it| it.0).collect()
    }

    #[test]
    fn a_concurrent_upload_stays_complete_only_if_it_has_lost_no_segment() {
        for (height, segment, want) in [
            (30, "new", &[20, 30][..]),
            (30, "old", &[20]),
            (10, "old", &[20]),
        ] {
            let mut stores = Objects::in_memory(2);
            let (mut ours, theirs) = (stores.remove(0), stores.remove(0));
            let old = upload(&ours, 10, "old");
            upload(&ours, 20, "kept");
            ours.tell_before(move |act, name| {
                if act == "remove" && name == old {
                    upload(&theirs, height, segment);
                }
            });
            assert_eq!(thinned(&ours), want, "{height} {segment}");
        }
    }

    #[test]
    fn an_old_checkpoint_that_has_lost_its_manifest_is_deleted() {
        let objects = Objects::in_memory(1).remove(0);
        upload(&objects, 10, "old");
        upload(&objects, 20, "kept");
        let lost = manifest_name(CHAIN, Height(10));
        objects.remove(&lost).expect("removed");
        assert_eq!(thinned(&objects), [20]);
    }
}
