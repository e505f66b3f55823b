//! Parcels: certified blocks and their batches, cut to the size of a broadcast.
//!
//! In: applied blocks and certificates; parcels of others. Out: encoded parcels; batches by digest.
//! Holds: batches leave before the extent that names them; what does not fit a broadcast is left
//! out, to be pulled; batches that wait take [`PUSHED_BYTES_MAX`] at most.
//! Elsewhere: who pushes to whom, and what is believed (`spread`).

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::blocks::codec::{self, DecodeError};
use crate::committee::{Certificate, MemberId};
use crate::consortium::message::{Block, EXTENT_BLOCKS_MAX, Extent};
use crate::crypto::{Digest, Domain};
use crate::membership::CONTENT_BYTES_MAX;

/// The first byte of a parcel; that of an encoded certificate is its kind.
const PARCEL: u8 = 0xff;
/// Bytes of batches and extent in one parcel, at most: the rest is its own encoding.
const LOAD_BYTES_MAX: usize = CONTENT_BYTES_MAX - 16;
/// Bytes of the length before each batch.
const LENGTH_BYTES: usize = 8;
/// Bytes of pushed batches that wait for their blocks, at most; the oldest give way.
const PUSHED_BYTES_MAX: usize = 32 << 20;
/// What each counts for beside its bytes.
const PUSHED_CHARGE_BYTES: usize = 256;

/// One broadcast of whoever leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Parcel {
    /// Batches that this extent or the next one names.
    pub(super) batches: Vec<Bytes>,
    /// Certified blocks.
    pub(super) extent: Option<Extent>,
}

impl Parcel {
    /// None where `bytes` do not claim to be one.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Result<Self, DecodeError>> {
        let rest = bytes.strip_prefix(&[PARCEL])?;
        Some(codec::decode(rest, CONTENT_BYTES_MAX))
    }

    fn to_bytes(&self) -> Bytes {
        [&[PARCEL][..], &codec::encode(self)].concat().into()
    }
}

/// Blocks that are still to be pushed. Bounded by what may be ordered above a certificate, and by
/// what is certified between two broadcasts.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// Without a gap, each with the batches that it names.
    blocks: Vec<(Block, Vec<Bytes>)>,
    /// The newest certificate, where it is of one of them.
    certificate: Option<Certificate>,
}

impl Gathered {
    /// Adds an applied block; after a gap those before it are forgotten.
    pub(super) fn add(&mut self, block: Block, batches: Vec<Bytes>) {
        let follows = |(last, _): &(Block, _)| last.header.height.next() == block.header.height;
        if !self.blocks.last().is_some_and(follows) || self.blocks.len() == EXTENT_BLOCKS_MAX {
            *self = Self::default();
        }
        self.blocks.push((block, batches));
    }

    /// Notes a certificate of our own header; whether its block is here.
    pub(super) fn certify(&mut self, certificate: &Certificate) -> bool {
        let height = certificate.ballot.height;
        let mut heights = self.blocks.iter().map(|(block, _)| block.header.height);
        let is_here = heights.any(|other| other == height);
        if !is_here {
            self.blocks
                .retain(|(block, _)| block.header.height > height);
        }
        self.certificate = is_here.then(|| certificate.clone());
        is_here
    }

    /// Takes out what is certified, as the broadcasts to make in this order.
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

/// As few broadcasts as keep the order.
fn cut(batches: Vec<Bytes>, extent: Extent) -> Vec<Bytes> {
    let extent_bytes = codec::encode(&extent).len();
    let (mut made, mut open, mut load) = (Vec::new(), Parcel::default(), 0);
    let mut make_room = |open: &mut Parcel, bytes: usize| {
        if load + bytes > LOAD_BYTES_MAX && load > 0 {
            made.push(std::mem::take(open).to_bytes());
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
    made.push(match extent_bytes <= LOAD_BYTES_MAX {
        true => {
            open.extent = Some(extent);
            open.to_bytes()
        }
        false => codec::encode(&extent.certificate).into(),
    });
    made
}

/// Batches that were pushed and that no block has asked for yet; nothing of them is checked.
#[derive(Debug, Default)]
pub(super) struct PushedBatches {
    /// Each with its arrival and who pushed it.
    batches: BTreeMap<Digest, (u64, MemberId, Bytes)>,
    by_arrival: BTreeMap<u64, Digest>,
    arrivals: u64,
    bytes: usize,
}

impl PushedBatches {
    /// Keeps what `from` pushed.
    pub(super) fn keep(&mut self, from: MemberId, batches: Vec<Bytes>) {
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

    /// Takes out the batch of that digest, with who pushed it.
    pub(super) fn take(&mut self, digest: &Digest) -> Option<(MemberId, Bytes)> {
        let (arrival, from, batch) = self.batches.remove(digest)?;
        self.by_arrival.remove(&arrival);
        self.bytes -= PUSHED_CHARGE_BYTES + batch.len();
        Some((from, batch))
    }

    /// Whether none waits.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}
