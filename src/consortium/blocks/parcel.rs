//! Packs certified blocks and their batches into *parcels*, each of which fits in one overlay
//! broadcast.
//!
//! Blocks refer to their batches by digest. The batches are sent first, and the receiver buffers up
//! to [`PUSHED_BYTES_MAX`] of them until the blocks arrive. A batch or range of blocks that is too
//! large for one broadcast is left out, and receivers fetch it instead. The `spread` module decides
//! who sends parcels and how receivers verify them.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::codec::{self, DecodeError};
use consortium_committee::{Certificate, MemberId};
use consortium_crypto::{Digest, Domain};
use consortium_overlays::CONTENT_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::message::{Block, EXTENT_BLOCKS_MAX, Extent};

/// The first byte of an encoded [`Parcel`]. It distinguishes parcels from certificates that are
/// broadcast alone. An encoded certificate starts with its vote kind, which never has this value.
const PARCEL: u8 = 0xff;
/// The room for batches and blocks in one broadcast, after subtracting the overhead of encoding it
/// as a [`Parcel`].
const LOAD_BYTES_MAX: usize = CONTENT_BYTES_MAX - 16;
/// The size of the length prefix of each batch.
const LENGTH_BYTES: usize = 8;
/// The size of the buffer for batches that the leader broadcasts ahead of their blocks. The oldest
/// batch is evicted first.
const PUSHED_BYTES_MAX: usize = 32 << 20;
/// The bookkeeping overhead that is charged for each buffered batch.
const PUSHED_CHARGE_BYTES: usize = 256;

/// The content of one broadcast by the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parcel {
    /// Encoded batches. The blocks that refer to them are in this broadcast or in a later one.
    pub(crate) batches: Vec<Bytes>,
    /// The certified blocks. They are sent only in the last broadcast, after all their batches.
    pub(crate) extent: Option<Extent>,
}

impl Parcel {
    /// Decodes a parcel. Returns `None` if `bytes` does not start with the parcel tag.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Result<Self, DecodeError>> {
        let rest = bytes.strip_prefix(&[PARCEL])?;
        Some(codec::decode(rest, CONTENT_BYTES_MAX))
    }

    fn to_bytes(&self) -> Bytes {
        [&[PARCEL][..], &codec::encode(self)].concat().into()
    }
}

/// The blocks that the leader has applied and not yet broadcast to the observers, at most
/// [`EXTENT_BLOCKS_MAX`].
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// Consecutive blocks, each with the batches that it names.
    blocks: Vec<(Block, Vec<Bytes>)>,
    /// The newest certificate, if it certifies one of the waiting blocks.
    certificate: Option<Certificate>,
}

impl Gathered {
    /// Adds an applied block to those that wait to be broadcast. First discards the waiting blocks
    /// if the new block does not directly follow them, or if their number has reached the limit.
    pub(super) fn add(&mut self, block: Block, batches: Vec<Bytes>) {
        let follows = |(last, _): &(Block, _)| last.header.height.next() == block.header.height;
        if !self.blocks.last().is_some_and(follows) || self.blocks.len() == EXTENT_BLOCKS_MAX {
            *self = Self::default();
        }

        self.blocks.push((block, batches));
    }

    /// Records a certificate that matches our header, and returns whether its block is among the
    /// blocks that wait to be broadcast.
    pub(super) fn certify(&mut self, certificate: &Certificate) -> bool {
        let height = certificate.ballot.height;
        let is_here = self
            .blocks
            .iter()
            .any(|(block, _)| block.header.height == height);

        if !is_here {
            self.blocks
                .retain(|(block, _)| block.header.height > height);
        }
        self.certificate = is_here.then(|| certificate.clone());
        is_here
    }

    /// Removes the certified blocks, and returns the broadcasts for them in sending order.
    pub(super) fn take(&mut self) -> Vec<Bytes> {
        let Some(certificate) = self.certificate.take() else {
            return Vec::new();
        };

        let is_covered = |(block, _): &(Block, _)| block.header.height <= certificate.ballot.height;
        let count = self.blocks.partition_point(is_covered);
        let (blocks, batches): (_, Vec<_>) = self.blocks.drain(..count).unzip();

        let extent = Extent {
            blocks,
            certificate,
        };
        cut(batches.concat(), extent)
    }
}

/// Packs the batches and then the blocks into as few broadcasts as their order allows. If the
/// blocks do not fit in one broadcast, only their certificate is sent.
fn cut(batches: Vec<Bytes>, extent: Extent) -> Vec<Bytes> {
    let extent_bytes = codec::encode(&extent).len();

    let mut broadcasts = Vec::new();
    let mut open = Parcel::default();
    let mut load = 0;
    let mut make_room = |open: &mut Parcel, bytes: usize| {
        if load + bytes > LOAD_BYTES_MAX && load > 0 {
            broadcasts.push(std::mem::take(open).to_bytes());
            load = 0;
        }
        load += bytes;
    };

    for batch in batches {
        let bytes = LENGTH_BYTES + batch.len();
        if bytes <= LOAD_BYTES_MAX {
            make_room(&mut open, bytes);
            open.batches.push(batch);
        }
    }

    make_room(&mut open, extent_bytes);
    if extent_bytes <= LOAD_BYTES_MAX {
        open.extent = Some(extent);
        broadcasts.push(open.to_bytes());
    } else {
        broadcasts.push(codec::encode(&extent.certificate).into());
    }
    broadcasts
}

/// Batches that arrived by broadcast and that no block has needed yet. They are not verified.
#[derive(Debug, Default)]
pub(crate) struct PushedBatches {
    /// The arrival number, sender and bytes of each batch.
    batches: BTreeMap<Digest, (u64, MemberId, Bytes)>,
    by_arrival: BTreeMap<u64, Digest>,
    arrivals: u64,
    bytes: usize,
}

impl PushedBatches {
    /// Buffers the batches that the member `from` has broadcast.
    pub(crate) fn keep(&mut self, from: MemberId, batches: Vec<Bytes>) {
        for batch in batches {
            let digest = Digest::of(Domain::Batch, &batch);
            self.take(&digest);

            self.arrivals += 1;
            self.bytes += PUSHED_CHARGE_BYTES + batch.len();
            self.by_arrival.insert(self.arrivals, digest);
            self.batches.insert(digest, (self.arrivals, from, batch));
        }

        while self.bytes > PUSHED_BYTES_MAX
            && let Some((_, oldest)) = self.by_arrival.pop_first()
        {
            self.take(&oldest);
        }
    }

    /// Removes and returns the batch with this digest, with its sender.
    pub(crate) fn take(&mut self, digest: &Digest) -> Option<(MemberId, Bytes)> {
        let (arrival, from, batch) = self.batches.remove(digest)?;
        self.by_arrival.remove(&arrival);
        self.bytes -= PUSHED_CHARGE_BYTES + batch.len();
        Some((from, batch))
    }

    /// Returns whether the buffer is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}
