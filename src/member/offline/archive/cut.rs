//! Divides the blocks in a member's log into extents (ranges of blocks that are archived as one
//! object), and finds a certificate for each.
//!
//! The cutter receives the log's records in order. It remembers only the positions of batches, and
//! reads their bytes again when an extent is encoded.
//!
//! Invariants:
//! - Extent boundaries depend only on the chain, so all members produce the same extents. After a
//!   gap, they also follow the boundaries that the archive already has. Tested by
//!   `members_with_different_certificates_write_equal_extents`.
//! - An extent is returned only when a certificate covers it. Asserted in `certificate`.

use std::collections::{BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_blocks::{BatchRef, BlockRef, Body, Header};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, Domain};
use consortium_replica::{Block, Record};
use consortium_storage::{LogReader, Position};

use super::ArchiveError;
use super::extent::{
    self, CLOSING_BYTES, EXTENT_BLOCKS_MAX, EXTENT_BYTES, OPENING_BYTES, Opening, Writer,
};
use super::names::Listing;
use super::proof::Proof;

/// The size limits of an extent (an archived range of blocks). An extent also ends at the last
/// block of a view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// The maximum number of blocks in one archive object.
    pub(crate) blocks: usize,
    /// The size in bytes at which an archive object is complete.
    pub(crate) bytes: u64,
}

impl Cut {
    /// The limits that the archive format specifies.
    pub(crate) const FORMAT: Self = Self {
        blocks: EXTENT_BLOCKS_MAX,
        bytes: EXTENT_BYTES,
    };

    /// Returns whether the block with `body` is the last one of its extent (range of blocks).
    /// `blocks` and `bytes` are the extent's size including that block.
    pub(crate) fn ends(&self, body: &Body, blocks: usize, bytes: u64) -> bool {
        let is_last_of_view = matches!(body, Body::Reconfiguration(_));
        is_last_of_view || blocks >= self.blocks || bytes >= self.bytes
    }
}

/// The location of a batch's bytes.
#[derive(Clone, Debug)]
enum BatchLocation {
    Logged(Position, u32),
    Inline(Bytes),
}

impl BatchLocation {
    fn bytes(&self) -> u64 {
        match self {
            BatchLocation::Logged(_, length) => u64::from(*length),
            BatchLocation::Inline(bytes) => bytes.len() as u64,
        }
    }
}

/// A block that is waiting to be written to the archive.
struct Planned {
    header: Header,
    digest: Digest,
    encoded_header: Vec<u8>,
    encoded_body: Vec<u8>,
    batches: Vec<Digest>,
}

/// Consecutive blocks of one view that will be archived together as one object (an extent).
pub(super) struct Stretch {
    blocks: Vec<Planned>,
    named: HashMap<Digest, BatchLocation>,
    bytes: u64,
}

/// Groups the blocks in a log into extents, the ranges of blocks that an archive stores.
pub(super) struct Cutter {
    chain: Digest,
    cut: Cut,
    /// The height after which the archive's next extent starts.
    archived: Height,
    /// The last block of the archive's newest extent, which the log must agree with.
    newest: Option<BlockRef>,
    /// The first height of each run of blocks that the archive lacks.
    wanted: BTreeSet<Height>,
    /// The heights at which an extent must end although it is not full.
    stops: BTreeSet<Height>,
    /// Whether some blocks before the last one are not in the log.
    is_pruned: bool,
    /// The last block that was processed or skipped as already archived. It is initially genesis.
    last: BlockRef,
    /// The range of blocks that is still being filled.
    growing: Stretch,
    /// The complete ranges of blocks that no certificate covers yet.
    waiting: VecDeque<Stretch>,
    batches: HashMap<Digest, BatchLocation>,
    /// The newest block certificate that we have seen for any of the processed blocks.
    certificate: Option<Certificate>,
    /// The newest certified block in the log, even if it was skipped. It is initially genesis.
    pub(super) certified: BlockRef,
}

impl Stretch {
    fn new() -> Self {
        Self {
            blocks: Vec::new(),
            named: HashMap::new(),
            bytes: OPENING_BYTES + CLOSING_BYTES,
        }
    }

    /// Returns the first and the last height.
    pub(super) fn heights(&self) -> (Height, Height) {
        (self.blocks[0].header.height, self.last().height)
    }

    /// Returns the last header.
    pub(super) fn last(&self) -> &Header {
        let last = self.blocks.last().expect("a block range must not be empty");
        &last.header
    }

    /// Returns the size that these blocks have in the archive.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Encodes the blocks from `first` to `last` as one archive object (an extent). Fails if a
    /// batch cannot be read from the log.
    pub(super) fn encode(
        &self,
        first: Height,
        last: Height,
        log: &LogReader,
    ) -> Result<Bytes, ArchiveError> {
        let (start, _) = self.heights();
        let index = |height: Height| (height.0 - start.0) as usize;
        let blocks = &self.blocks[index(first)..=index(last)];
        let Header {
            chain,
            view,
            previous,
            ..
        } = blocks[0].header;
        let opening = Opening {
            chain,
            view,
            first,
            last,
            previous,
        };

        let mut writer = Writer::new(&opening, self.bytes);
        let mut seen = BTreeSet::new();
        for block in blocks {
            let fresh: Vec<&Digest> = block
                .batches
                .iter()
                .filter(|digest| seen.insert(**digest))
                .collect();
            writer.block(&block.encoded_header, &block.encoded_body, fresh.len());

            for digest in fresh {
                let bytes = match &self.named[digest] {
                    BatchLocation::Inline(bytes) => bytes.clone(),
                    BatchLocation::Logged(position, _) => log.read(*position)?.1.into(),
                };
                if Digest::of(Domain::Batch, &bytes) != *digest {
                    return Err(ArchiveError::Batch {
                        height: block.header.height,
                        digest: *digest,
                    });
                }
                writer.part(&bytes);
            }
        }

        Ok(writer.finish())
    }
}

impl Cutter {
    /// Creates a cutter for the chain that starts with `genesis`, and the archive with `listing`.
    pub(super) fn new(
        genesis: &Header,
        cut: Cut,
        listing: &Listing,
        newest: Option<BlockRef>,
    ) -> Self {
        let start = BlockRef {
            height: Height(0),
            digest: genesis.digest(),
        };

        let mut stops: BTreeSet<Height> = listing.gaps.iter().map(|(_, base)| *base).collect();
        stops.extend(
            listing
                .ranges()
                .flat_map(|(first, last)| [first.minus(1), last]),
        );
        let starts = stops.iter().map(|stop| stop.next());
        let wanted = starts.filter(|start| !listing.has_block(*start)).collect();
        if !listing.is_resumed() {
            stops.clear();
        }

        Self {
            chain: genesis.chain,
            cut,
            archived: listing.head(),
            newest,
            wanted,
            stops,
            is_pruned: false,
            last: start,
            growing: Stretch::new(),
            waiting: VecDeque::new(),
            batches: HashMap::new(),
            certificate: None,
            certified: start,
        }
    }

    /// Returns the height of the last block seen in the log.
    pub(super) fn height(&self) -> Height {
        self.last.height
    }

    /// Records that a range of blocks has been archived, and forgets its batches so that memory use
    /// does not grow with the log.
    pub(super) fn archived(&mut self, stretch: &Stretch) {
        self.archived = self.archived.max(stretch.heights().1);
        for batch in stretch.named.keys() {
            self.batches.remove(batch);
        }
    }

    /// Returns the digests of the transaction batches that `block` refers to but that the cutter
    /// has not seen. The caller must supply these batches before it supplies the block.
    pub(super) fn lacking(&self, block: &Block) -> Vec<Digest> {
        let height = block.header.height;
        let growing = &self.growing;
        let is_passed = growing.is_asleep() || height != self.last.height.next();
        if height <= self.last.height || (is_passed && !self.can_start_at(height)) {
            return Vec::new();
        }

        let named = block.body.batches().filter_map(|batch| match batch {
            BatchRef::Named(digest) => Some(*digest),
            BatchRef::Inline(_) => None,
        });
        named
            .filter(|batch| !growing.named.contains_key(batch) && !self.batches.contains_key(batch))
            .collect()
    }

    fn can_start_at(&self, height: Height) -> bool {
        height == self.archived.next() || self.wanted.contains(&height)
    }

    /// Processes the next log record, and returns the extents (ranges of blocks) that are now
    /// complete and certified, in order. The cutter must not be used after an error.
    pub(super) fn take(
        &mut self,
        record: Record,
        position: Position,
    ) -> Result<Vec<(Stretch, Proof)>, ArchiveError> {
        match record {
            Record::Batch(bytes) => {
                let length = u32::try_from(bytes.len()).expect("a log record must be under 4 GiB");
                let digest = Digest::of(Domain::Batch, &bytes);
                self.batches
                    .insert(digest, BatchLocation::Logged(position, length));
                Ok(Vec::new())
            }
            Record::Block(block) => {
                self.block(block)?;
                Ok(Vec::new())
            }
            Record::Certificate(certificate) => self.certificate(certificate),
            Record::Voter(..)
            | Record::Payload(..)
            | Record::Decision(_)
            | Record::Engine(..)
            | Record::Fault(_) => Ok(Vec::new()),
        }
    }

    fn block(&mut self, block: Block) -> Result<(), ArchiveError> {
        let height = block.header.height;
        let digest = block.header.digest();
        if block.header.chain != self.chain {
            let chain = block.header.chain;
            return Err(ArchiveError::OtherChain { height, chain });
        }

        let BlockRef {
            height: last,
            digest: before,
        } = self.last;
        if height <= last {
            return Ok(());
        }

        let is_next = height == last.next();
        let end = self.archived;
        if !is_next && height > end.next() {
            return Err(ArchiveError::Gap {
                first: end.next(),
                last: height.minus(1),
            });
        }

        if is_next && block.header.previous != before {
            return Err(ArchiveError::Unlinked { height });
        }
        if let Some(newest) = self.newest {
            let is_another_block = height == newest.height && digest != newest.digest;
            let has_another_parent =
                height == newest.height.next() && block.header.previous != newest.digest;
            if is_another_block || has_another_parent {
                return Err(ArchiveError::Differs {
                    height: newest.height,
                });
            }
        }

        self.is_pruned |= !is_next;
        // The oldest blocks of a pruned log can refer to batches in files that have been deleted.
        let is_partial = self.is_pruned && !self.lacking(&block).is_empty();
        if is_partial && height > end {
            return Err(ArchiveError::Gap {
                first: end.next(),
                last: height,
            });
        }

        if !is_next || is_partial || self.growing.is_asleep() {
            // The log starts here, or continues after a gap. Skip blocks until an extent can start.
            self.waiting.clear();
            self.growing = Stretch::new();
            if is_partial || !self.can_start_at(height) {
                self.growing.fall_asleep();
            }
        }

        self.last = BlockRef { height, digest };
        if self.growing.is_asleep() {
            for batch in block.body.batches() {
                self.batches.remove(&batch.digest());
            }
            return Ok(());
        }

        self.grow(block, digest)
    }

    fn grow(&mut self, block: Block, digest: Digest) -> Result<(), ArchiveError> {
        let Block { header, body } = block;
        let mut batches = Vec::new();
        let mut lengths = Vec::new();
        let is_stop = self.stops.contains(&header.height);
        for batch in body.batches() {
            let named = batch.digest();
            batches.push(named);
            if self.growing.named.contains_key(&named) {
                continue;
            }

            let location = match batch {
                BatchRef::Inline(bytes) => BatchLocation::Inline(bytes.clone()),
                BatchRef::Named(_) => {
                    let found = self.batches.get(&named).cloned();
                    found.ok_or(ArchiveError::Batch {
                        height: header.height,
                        digest: named,
                    })?
                }
            };
            lengths.push(location.bytes());
            self.growing.named.insert(named, location);
        }

        let encoded_header = codec::encode(&header);
        let encoded_body = codec::encode(&extent::named(&body));
        let lengths = lengths.into_iter();
        self.growing.bytes +=
            extent::block_bytes(encoded_header.len(), encoded_body.len(), lengths);
        self.growing.blocks.push(Planned {
            header,
            digest,
            encoded_header,
            encoded_body,
            batches,
        });

        let blocks = self.growing.blocks.len();
        let bytes = self.growing.bytes;
        if is_stop || self.cut.ends(&body, blocks, bytes) {
            let full = std::mem::replace(&mut self.growing, Stretch::new());
            self.waiting.push_back(full);
        }
        Ok(())
    }

    /// Returns the blocks that have been processed but not yet handed over for archiving, in order.
    fn planned(&self) -> impl Iterator<Item = &Planned> {
        let stretches = self.waiting.iter().chain([&self.growing]);
        stretches.flat_map(|stretch| &stretch.blocks)
    }

    fn certificate(
        &mut self,
        certificate: Certificate,
    ) -> Result<Vec<(Stretch, Proof)>, ArchiveError> {
        let ballot = certificate.ballot;
        if self.certified.height < ballot.height && ballot.height <= self.last.height {
            self.certified = BlockRef {
                height: ballot.height,
                digest: ballot.digest,
            };
        }

        let Some(block) = self
            .planned()
            .find(|block| block.header.height == ballot.height)
        else {
            return Ok(Vec::new());
        };
        if block.digest != ballot.digest || block.header.view != ballot.view {
            return Err(ArchiveError::Diverges {
                height: ballot.height,
            });
        }

        let held = self.certificate.as_ref().map(|held| held.ballot.height);
        if held.is_none_or(|held| held < ballot.height) {
            self.certificate = Some(certificate.clone());
        }

        let mut ready = Vec::new();
        while let Some(front) = self.waiting.front() {
            let (_, last) = front.heights();
            let view = front.blocks[0].header.view;
            if last <= self.archived && view < ballot.view {
                self.waiting.pop_front();
                continue;
            }
            if view < ballot.view {
                // The last block of every view is certified, but this log no longer contains that
                // certificate.
                return Err(ArchiveError::Uncovered { height: last, view });
            }
            if last > ballot.height {
                break;
            }

            let between = self.planned().map(|block| &block.header);
            let between =
                between.filter(|header| header.height > last && header.height <= ballot.height);
            let headers: Vec<Header> = between.cloned().collect();
            let proof = Proof {
                certificate: certificate.clone(),
                headers,
            };
            let full = self
                .waiting
                .pop_front()
                .expect("the queue must not be empty here");
            let tip = proof.headers.last().unwrap_or(full.last());
            assert_eq!(
                tip.height, ballot.height,
                "an extent's proof must lead to the certified block"
            );
            ready.push((full, proof));
        }
        Ok(ready)
    }

    /// Returns the range of blocks that follows the last archived one, with its newest certificate.
    /// Returns `None` if none of these blocks is certified.
    pub(super) fn tail(&self) -> Option<(&Stretch, Certificate)> {
        let certificate = self.certificate.clone()?;
        let height = certificate.ballot.height;
        let stretch = self.waiting.front().unwrap_or(&self.growing);
        let first = stretch.blocks.first()?;
        let is_within = first.header.height <= height && height <= stretch.last().height;
        is_within.then_some((stretch, certificate))
    }
}

impl Stretch {
    /// Marks this range of blocks as skipped, so that no blocks are added to it. This is done for
    /// blocks that are already archived. They cannot always be processed again, because their
    /// transaction batches may have been pruned from the log.
    fn fall_asleep(&mut self) {
        self.bytes = 0;
    }

    fn is_asleep(&self) -> bool {
        self.bytes == 0
    }
}
