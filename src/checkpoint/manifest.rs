//! The manifest of a snapshot: a Merkle tree over its segments.
//!
//! The tree has the shape of RFC 6962, but uses BLAKE3 in `Domain::Snapshot`. A large manifest does
//! not fit in one message, so it is transferred in pages of 4096 leaves, each with a Merkle path to
//! the root.
//!
//! The first byte of each hash input separates the cases:
//!
//! | Prefix | Hash of | Remaining input |
//! |---|---|---|
//! | `00` | A leaf | Section, size and digest of the segment |
//! | `01` | An inner node | Left and right child |
//! | `02` | The root | Number of leaves, total size and the top node |
//! | `03` | A segment | The segment's bytes |

use consortium_blocks::SEGMENT_BYTES_MAX;
use consortium_crypto::{Digest, Domain, Hasher};
use serde::{Deserialize, Serialize};

/// The maximum number of segments in a snapshot. With the default segment size, that is 256 GiB.
pub const MANIFEST_LEAVES_MAX: u32 = 1 << 22;
/// The number of manifest entries (Merkle leaves) in a page. Every page except the last is a
/// complete subtree.
pub const PAGE_LEAVES: u32 = 4096;
/// The size of an encoded leaf.
pub const LEAF_BYTES: usize = 1 + 4 + 32;

/// The part of the state to which a segment belongs. Sections appear in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Section {
    /// The ledger's own state: its height, views and members.
    Ledger,
    /// The recently executed transactions that are remembered for deduplication.
    Memory,
    /// The application's state.
    Application,
}

impl Section {
    const fn code(self) -> u8 {
        match self {
            Section::Ledger => 0,
            Section::Memory => 1,
            Section::Application => 2,
        }
    }
}

/// The manifest's entry for one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaf {
    /// The section to which the segment belongs.
    pub section: Section,
    /// The size of the segment, from 1 to [`SEGMENT_BYTES_MAX`].
    pub bytes: u32,
    /// The digest of the segment's bytes.
    pub digest: Digest,
}

impl Leaf {
    /// Computes the entry for `segment`.
    pub fn of(section: Section, segment: &[u8]) -> Self {
        Self {
            section,
            bytes: u32::try_from(segment.len()).unwrap_or(u32::MAX),
            digest: Self::digest_of(segment),
        }
    }

    /// Returns the digest of a segment's bytes.
    pub fn digest_of(segment: &[u8]) -> Digest {
        let mut hasher = Hasher::new(Domain::Snapshot);
        hasher.update(&[3]).update(segment);
        hasher.finish()
    }

    /// Returns whether `segment` has the size and digest in this entry.
    pub fn is_of(&self, segment: &[u8]) -> bool {
        segment.len() == self.bytes as usize && Self::digest_of(segment) == self.digest
    }

    fn hash(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::Snapshot);
        hasher
            .update(&[0, self.section.code()])
            .update(&self.bytes.to_le_bytes())
            .update(self.digest.as_bytes());
        hasher.finish()
    }

    fn is_sized(&self) -> bool {
        (1..=SEGMENT_BYTES_MAX).contains(&(self.bytes as usize))
    }
}

/// The reason why a manifest or one of its pages is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// There are no segments, or more than [`MANIFEST_LEAVES_MAX`].
    #[error("a snapshot must have 1 to {MANIFEST_LEAVES_MAX} segments, not {count}")]
    Count {
        /// The number of segments.
        count: u64,
    },
    /// A segment is empty or too large.
    #[error("segment {index} must have 1 to {SEGMENT_BYTES_MAX} bytes, not {bytes}")]
    Size {
        /// The index of the segment.
        index: u32,
        /// Its size in bytes.
        bytes: u32,
    },
    /// The sections are out of order.
    #[error("the snapshot's sections are out of order at segment {index}")]
    Order {
        /// The index of the first misplaced segment.
        index: u32,
    },
    /// The page does not exist or has the wrong number of leaves.
    #[error(
        "page {page} does not exist in the snapshot's manifest, or its number of entries \
         ({leaves}) is wrong"
    )]
    Page {
        /// The index of the page.
        page: u32,
        /// The number of leaves in it.
        leaves: usize,
    },
    /// The page's Merkle path does not lead to the expected root.
    #[error("page {page} does not belong to this manifest")]
    Root {
        /// The index of the page.
        page: u32,
    },
}

/// The complete list of a snapshot's segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    leaves: Vec<Leaf>,
    /// The subtree root of each page. These are cached because every page's path is computed from
    /// them.
    nodes: Vec<Digest>,
}

impl Manifest {
    /// Builds a manifest from the entries for all segments, in order.
    ///
    /// # Errors
    ///
    /// Fails if the number or size of the segments is out of range, or the sections are out of
    /// order.
    pub fn new(leaves: Vec<Leaf>) -> Result<Self, ManifestError> {
        let count = leaves.len() as u64;
        if count == 0 || count > MANIFEST_LEAVES_MAX.into() {
            return Err(ManifestError::Count { count });
        }

        let mut before = Section::Ledger;
        for (index, leaf) in (0u32..).zip(&leaves) {
            let bytes = leaf.bytes;
            if !leaf.is_sized() {
                return Err(ManifestError::Size { index, bytes });
            }
            if leaf.section < before {
                return Err(ManifestError::Order { index });
            }
            before = leaf.section;
        }

        let hashes: Vec<Digest> = leaves.iter().map(Leaf::hash).collect();
        let nodes = hashes.chunks(PAGE_LEAVES as usize).map(tree).collect();
        Ok(Self { leaves, nodes })
    }

    /// Returns the entries in order.
    pub fn leaves(&self) -> &[Leaf] {
        &self.leaves
    }

    /// Returns the number of segments.
    pub fn segments(&self) -> u32 {
        u32::try_from(self.leaves.len()).expect("the number of segments must fit in a u32")
    }

    /// Returns the total size of the segments in bytes.
    pub fn bytes(&self) -> u64 {
        self.leaves.iter().map(|leaf| u64::from(leaf.bytes)).sum()
    }

    /// Returns the root hash, which the checkpoint certifies.
    pub fn root(&self) -> Digest {
        root(self.segments(), self.bytes(), &tree(&self.nodes))
    }

    /// Returns the number of pages.
    pub fn pages(&self) -> u32 {
        pages(self.segments())
    }

    /// Returns the page at index `page` with its Merkle path.
    pub fn page(&self, page: u32) -> Option<Page> {
        let chunk = self
            .leaves
            .chunks(PAGE_LEAVES as usize)
            .nth(page as usize)?;
        Some(Page {
            page,
            leaves: chunk.to_vec(),
            path: path(&self.nodes, page as usize),
        })
    }
}

/// Returns the number of pages in a manifest with `segments` segments.
pub(super) fn pages(segments: u32) -> u32 {
    segments.div_ceil(PAGE_LEAVES)
}

/// A run of consecutive manifest entries, with a Merkle path to the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The index of the page.
    pub page: u32,
    /// The entries. Every page except the last has [`PAGE_LEAVES`].
    pub leaves: Vec<Leaf>,
    /// The Merkle path from the page's subtree to the root, lowest node first. It has at most 10
    /// nodes.
    pub path: Vec<Digest>,
}

impl Page {
    /// Verifies the page against the manifest root `wanted`, for a snapshot with `segments`
    /// segments and `bytes` bytes in total.
    ///
    /// # Errors
    ///
    /// Fails if the page is malformed or does not lead to that root.
    pub fn check(&self, wanted: &Digest, segments: u32, bytes: u64) -> Result<(), ManifestError> {
        let page = self.page;
        let count = self.leaves.len();
        let first = u64::from(page) * u64::from(PAGE_LEAVES);
        let rest = u64::from(segments).saturating_sub(first);
        if rest == 0 || count as u64 != rest.min(PAGE_LEAVES.into()) {
            let leaves = count;
            return Err(ManifestError::Page { page, leaves });
        }

        for (index, leaf) in self.leaves.iter().enumerate() {
            if !leaf.is_sized() {
                let index = u32::try_from(first).unwrap_or(u32::MAX) + index as u32;
                let bytes = leaf.bytes;
                return Err(ManifestError::Size { index, bytes });
            }
        }

        let hashes: Vec<Digest> = self.leaves.iter().map(Leaf::hash).collect();
        let all = pages(segments) as usize;
        let led = lead(tree(&hashes), page as usize, all, &self.path);
        match led.map(|node| root(segments, bytes, &node)) {
            Some(got) if got == *wanted => Ok(()),
            Some(_) | None => Err(ManifestError::Root { page }),
        }
    }
}

fn node(left: &Digest, right: &Digest) -> Digest {
    let mut hasher = Hasher::new(Domain::Snapshot);
    hasher
        .update(&[1])
        .update(left.as_bytes())
        .update(right.as_bytes());
    hasher.finish()
}

fn root(segments: u32, bytes: u64, all: &Digest) -> Digest {
    let mut hasher = Hasher::new(Domain::Snapshot);
    hasher
        .update(&[2])
        .update(&segments.to_le_bytes())
        .update(&bytes.to_le_bytes())
        .update(all.as_bytes());
    hasher.finish()
}

/// Computes the Merkle root of `hashes` by pairing nodes from the left and promoting an unpaired
/// last node. This yields the tree shape of RFC 6962.
fn tree(hashes: &[Digest]) -> Digest {
    let mut row = hashes.to_vec();
    while row.len() > 1 {
        row = row
            .chunks(2)
            .map(|pair| match pair {
                [left, right] => node(left, right),
                rest => rest[0],
            })
            .collect();
    }
    row.first().copied().unwrap_or(Digest::ZERO)
}

/// Returns the Merkle path for the leaf at index `place`, lowest sibling first. `row` contains the
/// hashes of all leaves of the tree.
fn path(row: &[Digest], mut place: usize) -> Vec<Digest> {
    let mut row = row.to_vec();
    let mut path = Vec::new();
    while row.len() > 1 {
        path.extend(row.get(place ^ 1));
        row = row.chunks(2).map(tree).collect();
        place /= 2;
    }
    path
}

/// Computes the Merkle root from the leaf hash `at` and its `path`. The leaf is at index `place`
/// among `count` leaves. Returns `None` if `path` has the wrong length.
fn lead(mut at: Digest, mut place: usize, mut count: usize, path: &[Digest]) -> Option<Digest> {
    let mut path = path.iter();
    while count > 1 {
        // The last node of a row with an odd length has no sibling, and moves up unchanged.
        if place ^ 1 < count {
            let sibling = path.next()?;
            at = match place % 2 {
                0 => node(&at, sibling),
                _ => node(sibling, &at),
            };
        }
        place /= 2;
        count = count.div_ceil(2);
    }

    path.next().is_none().then_some(at)
}
