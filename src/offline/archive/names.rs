//! Builds and parses the names of a chain's archive objects.
//!
//! Heights are zero-padded, so names sort in height order, and each object has exactly one valid
//! name.

use std::collections::BTreeMap;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_node::forgettable::files::{Name, Place};
use consortium_storage::Listed;

use super::forgettable;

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
    /// The forgettable values, and the markers that record which versions are erased.
    pub(crate) forgettable: Vec<(Place, Name)>,
    /// The names of objects that we do not recognise. Empty objects are left out.
    pub(crate) foreign: Vec<String>,
}

/// Returns the prefix of a chain's objects.
pub(crate) fn folder(chain: &Digest) -> String {
    chain.to_string()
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

impl Listing {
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
                if object.bytes > 0 {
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

    /// Returns the total size of the objects that contain blocks.
    pub(crate) fn bytes(&self) -> u64 {
        let extents = self.extents.values().filter_map(|known| known.extent);
        extents.sum::<u64>() + self.tail.unwrap_or_default()
    }

    /// Finds the last archived range of blocks that is connected to block 1 without a gap. Returns
    /// the first and last height of that range.
    pub(crate) fn end(&self) -> Option<(Height, Height)> {
        let (mut next, mut end) = (Height(1), None);
        for ((first, last), known) in &self.extents {
            if *first == next && known.extent.is_some() {
                (next, end) = (last.next(), Some((*first, *last)));
            }
        }
        end
    }
}

fn parse(chain: &Digest, of: &str) -> Option<(Kind, Height, Height)> {
    let rest = of.strip_prefix(&folder(chain))?.strip_prefix('/')?;
    let (numbers, end) = rest.split_once('.')?;
    let kind = match end {
        "extent" => Kind::Extent,
        "proof" => Kind::Proof,
        _ => return None,
    };
    let (first, last) = numbers.split_once('-')?;
    let (first, last) = (Height(first.parse().ok()?), Height(last.parse().ok()?));
    let is_ours = name(chain, kind, first, last) == of && first.0 > 0 && first <= last;
    is_ours.then_some((kind, first, last))
}
