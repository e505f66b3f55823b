//! Builds and parses the names of a chain's archive objects.
//!
//! Heights are zero-padded, so names sort in height order, and each object has exactly one valid
//! name.
//!
//! An unknown object in the chain's folder counts as damage. Further kinds of objects are
//! therefore in a second folder, `CHAIN.v2`, in which we ignore unknown subfolders.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{Height, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{Name, Place};
use consortium_storage::{Listed, Objects, ObjectsError, ReadAhead};

use super::extent::EXTENT_BLOCKS_MAX;
use super::forgettable;

const CHECKPOINTS: &str = "checkpoints";
const GAPS: &str = "gaps";
pub(super) const TAILS: &str = "tails";
pub(super) const SEGMENTS: &str = "segments";
pub(super) const STAMPS: &str = "stamps";
pub(super) const VIEWS: &str = "views";

/// The room that is set aside for a proof when reading ahead. Few proofs are larger.
const PROOF_BYTES_USUAL: u64 = 64 << 10;

/// The kind of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A run of blocks.
    Extent,
    /// The certificate that covers a run of blocks.
    Proof,
}

/// What the archive's object names and sizes show about one extent (range of blocks).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    /// The height of the last block in the range.
    pub(crate) last: Height,
    /// The size of the object that contains the blocks, or `None` if only its proof exists.
    pub(crate) extent: Option<u64>,
    /// Whether its proof exists.
    pub(crate) has_proof: bool,
}

/// The objects of one chain in an archive, judging only by their names and sizes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The extents (ranges of blocks), by first and last height.
    pub(crate) extents: BTreeMap<(Height, Height), Known>,
    /// The size of the tail object, which holds the newest blocks, if there is one.
    pub(crate) tail: Option<u64>,
    /// The names of the pieces that continue the tail object, including obsolete ones.
    pub(crate) tails: Vec<String>,
    /// The heights of the complete checkpoints.
    pub(crate) checkpoints: BTreeSet<Height>,
    /// The heights of all manifests, including those that are being uploaded or deleted.
    pub(crate) manifests: BTreeSet<Height>,
    /// For each recorded gap, the archive's last height before it, and the height after which the
    /// archive was resumed. They are equal if only the start of an extent had been pruned.
    pub(crate) gaps: BTreeSet<(Height, Height)>,
    /// The forgettable values, and the markers that record which versions are erased.
    pub(crate) forgettable: Vec<(Place, Name)>,
    /// The names of objects that we do not recognise. Empty objects are left out.
    pub(crate) foreign: Vec<String>,
}

/// Returns the prefix of a chain's objects.
fn folder(chain: &Digest) -> String {
    chain.to_string()
}

/// Returns the prefix of one of the newer kinds of objects, such as [`SEGMENTS`].
pub(super) fn subfolder(chain: &Digest, kind: &str) -> String {
    format!("{chain}.v2/{kind}")
}

/// Returns the prefix of the notes about the old versions of erased values.
pub(super) fn version_notes(chain: &Digest) -> String {
    subfolder(chain, "old-versions")
}

/// Returns the object name for the blocks from `first` to `last`, or for their proof.
pub(crate) fn name(chain: &Digest, kind: Kind, first: Height, last: Height) -> String {
    let end = match kind {
        Kind::Extent => "extent",
        Kind::Proof => "proof",
    };
    format!("{chain}/{:020}-{:020}.{end}", first.0, last.0)
}

/// Returns the name of the tail object, which holds the blocks after the last full range.
pub(crate) fn tail(chain: &Digest) -> String {
    format!("{chain}/tail")
}

/// Returns the name of the piece that follows the first `count` blocks of the tail.
pub(super) fn piece_name(chain: &Digest, count: u64) -> String {
    format!("{}/{count:04}", subfolder(chain, TAILS))
}

pub(crate) fn manifest_name(chain: &Digest, height: Height) -> String {
    format!(
        "{}/{:020}.manifest",
        subfolder(chain, CHECKPOINTS),
        height.0
    )
}

pub(super) fn complete_name(chain: &Digest, height: Height) -> String {
    format!(
        "{}/{:020}.complete",
        subfolder(chain, CHECKPOINTS),
        height.0
    )
}

/// Returns the name of a segment. The extra level keeps the directories of a local archive small.
pub(crate) fn segment_name(chain: &Digest, digest: &Digest) -> String {
    format!(
        "{}/{:02x}/{digest}",
        subfolder(chain, SEGMENTS),
        digest.0[0]
    )
}

pub(crate) fn step_name(chain: &Digest, view: ViewId) -> String {
    format!("{}/{:020}.step", subfolder(chain, VIEWS), view.0)
}

pub(super) fn gap_name(chain: &Digest, end: Height, base: Height) -> String {
    format!(
        "{}/{:020}-{:020}.gap",
        subfolder(chain, GAPS),
        end.0,
        base.0
    )
}

impl Listing {
    /// Lists the blocks and checkpoints, but not the many segments and forgettable values.
    pub(crate) fn read(objects: &Objects, chain: &Digest) -> Result<Self, ObjectsError> {
        Self::with_subfolders(objects, chain, objects.list_level(&folder(chain))?)
    }

    /// Like [`Listing::read`], but includes the forgettable values.
    pub(crate) fn read_with_values(
        objects: &Objects,
        chain: &Digest,
    ) -> Result<Self, ObjectsError> {
        Self::with_subfolders(objects, chain, objects.list(&folder(chain))?)
    }

    fn with_subfolders(
        objects: &Objects,
        chain: &Digest,
        mut listed: Vec<Listed>,
    ) -> Result<Self, ObjectsError> {
        // A gap is written after its checkpoint and before its extents, so list in reverse order.
        for kind in [TAILS, GAPS, CHECKPOINTS] {
            listed.extend(objects.list(&subfolder(chain, kind))?);
        }
        Ok(Self::of(chain, &listed))
    }

    pub(crate) fn of_checkpoints(objects: &Objects, chain: &Digest) -> Result<Self, ObjectsError> {
        let listed = objects.list(&subfolder(chain, CHECKPOINTS))?;
        Ok(Self::of(chain, &listed))
    }

    pub(super) fn update_checkpoints(
        &mut self,
        objects: &Objects,
        chain: &Digest,
    ) -> Result<(), ObjectsError> {
        let new = Self::of_checkpoints(objects, chain)?;
        self.checkpoints = new.checkpoints;
        self.manifests = new.manifests;
        Ok(())
    }

    /// Returns whether another writer has recorded a gap since this listing was made.
    pub(super) fn has_outdated_gaps(
        &self,
        objects: &Objects,
        chain: &Digest,
    ) -> Result<bool, ObjectsError> {
        let listed = objects.list(&subfolder(chain, GAPS))?;
        Ok(Self::of(chain, &listed).gaps != self.gaps)
    }

    /// Records an object in one of the subfolders, or returns `None` if the name is not valid.
    fn add_inner(&mut self, chain: &Digest, name: &str) -> Option<()> {
        let stem = name.rsplit('/').next()?.split('.').next()?;
        let (first, last) = stem.split_once('-').unwrap_or((stem, stem));
        let first = parse_height(first)?;
        let last = parse_height(last)?;

        if name == piece_name(chain, first.0) {
            self.tails.push(name.into());
        } else if name == manifest_name(chain, first) {
            self.manifests.insert(first);
        } else if name == complete_name(chain, first) {
            self.checkpoints.insert(first);
        } else if name == gap_name(chain, first, last) && first <= last {
            self.gaps.insert((first, last));
        } else {
            return None;
        }
        Some(())
    }

    /// Classifies the listed `objects`.
    pub(crate) fn of(chain: &Digest, objects: &[Listed]) -> Self {
        let mut listing = Self::default();
        for object in objects {
            if object.name == tail(chain) {
                listing.tail = Some(object.bytes);
                continue;
            }
            if let Some(found) = forgettable::parse(chain, &object.name) {
                listing.forgettable.push(found);
                continue;
            }

            let Some((kind, first, last)) = parse(chain, &object.name) else {
                // Cloud consoles create empty objects to represent directories.
                if listing.add_inner(chain, &object.name).is_none() && object.bytes > 0 {
                    listing.foreign.push(object.name.clone());
                }
                continue;
            };

            let known = listing.extents.entry((first, last)).or_insert(Known {
                last,
                extent: None,
                has_proof: false,
            });
            match kind {
                Kind::Extent => known.extent = Some(object.bytes),
                Kind::Proof => known.has_proof = true,
            }
        }
        listing
    }

    /// Returns the first and last height of each extent, in order.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (Height, Height)> {
        let stored = self
            .extents
            .iter()
            .filter(|(_, known)| known.extent.is_some());
        stored.map(|(range, _)| *range)
    }

    /// Plans to read the extents in order, each followed by its proof.
    pub(crate) fn read_ahead(&self, chain: &Digest) -> ReadAhead {
        let mut plan = Vec::new();
        for (&(first, last), known) in &self.extents {
            let Some(extent_bytes) = known.extent else {
                continue;
            };
            for (kind, bytes) in [
                (Kind::Extent, extent_bytes),
                (Kind::Proof, PROOF_BYTES_USUAL),
            ] {
                let name = name(chain, kind, first, last);
                plan.push(Listed { name, bytes });
            }
        }
        ReadAhead::new(plan)
    }

    /// Returns the first and last height of the newest extent.
    pub(crate) fn end(&self) -> Option<(Height, Height)> {
        self.ranges().max_by_key(|(_, last)| *last)
    }

    /// Returns the height after which the next extent starts.
    pub(super) fn head(&self) -> Height {
        let ends = self.ranges().chain(self.gaps.iter().copied());
        ends.map(|(_, last)| last).max().unwrap_or_default()
    }

    /// Returns whether the block at `height` is in an extent that has a proof.
    pub(super) fn has_block(&self, height: Height) -> bool {
        let lowest = Height(height.0.saturating_sub(EXTENT_BLOCKS_MAX as u64));
        let nearby = self
            .extents
            .range((lowest, lowest)..=(height, Height(u64::MAX)));
        nearby
            .rev()
            .any(|(_, known)| known.last >= height && known.has_proof && known.extent.is_some())
    }

    /// Returns whether a gap was ever recorded. Extents can then end at any block, and can overlap.
    pub(crate) fn is_resumed(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Returns whether writers have recorded that they skipped all blocks from `first` to `last`.
    pub(crate) fn is_gap(&self, first: Height, last: Height) -> bool {
        let mut next = first;
        for (end, base) in &self.gaps {
            if *end < next {
                next = next.max(base.next());
            }
        }
        next > last
    }

    /// Returns the first and last height of each run of blocks that was skipped or lost.
    pub(crate) fn missing(&self) -> Vec<(Height, Height)> {
        let mut next = Height(1);
        let mut missing = Vec::new();
        let head = self.head();
        for (first, last) in self.ranges().chain([(head.next(), head)]) {
            if first > next {
                missing.push((next, first.minus(1)));
            }
            next = next.max(last.next());
        }
        missing
    }
}

/// Returns whether the archive has blocks of `chain`, or an object that is written only with them.
/// Otherwise it can have only closed books.
///
/// # Errors
///
/// Fails if the archive cannot be listed.
pub fn expects_blocks(objects: &Objects, chain: &Digest) -> Result<bool, ObjectsError> {
    Ok(Listing::read(objects, chain)? != Listing::default()
        || !objects.list(&subfolder(chain, STAMPS))?.is_empty())
}

/// Parses a height that is small enough for arithmetic.
fn parse_height(digits: &str) -> Option<Height> {
    digits.parse::<i64>().ok()?.try_into().ok().map(Height)
}

fn parse(chain: &Digest, object: &str) -> Option<(Kind, Height, Height)> {
    let rest = object.strip_prefix(&folder(chain))?.strip_prefix('/')?;
    let (numbers, end) = rest.split_once('.')?;
    let kind = match end {
        "extent" => Kind::Extent,
        "proof" => Kind::Proof,
        _ => return None,
    };

    let (first, last) = numbers.split_once('-')?;
    let first = parse_height(first)?;
    let last = parse_height(last)?;

    let is_ours = name(chain, kind, first, last) == object && first.0 > 0 && first <= last;
    is_ours.then_some((kind, first, last))
}
