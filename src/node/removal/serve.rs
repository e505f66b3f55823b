//! Answers a former member from the part of the chain that it may read.
//!
//! That part ends with the certificate that made its removal final. A committee member is dropped
//! by a reconfiguration block, which has a certificate of its own. Any other member can be dropped
//! by an ordinary block, whose certificate follows within `seal_every` blocks.

use bytes::Bytes;

use crate::committee::{Certificate, Height};
use crate::consortium::serve::{self, Archive};
use crate::consortium::{Block, Message, Wanted};
use crate::crypto::Digest;
use crate::node::store::index::Index;

/// The stored chain, cut off after the last block that a removed member may read.
pub(crate) struct Truncated<'a> {
    index: &'a Index,
    /// The last block that is served.
    last: Height,
}

impl<'a> Truncated<'a> {
    /// Truncates `index` for a member whose membership ended with the block at `removed_at`.
    pub(crate) fn new(index: &'a Index, removed_at: Height, seal_every: u32) -> Self {
        // If we caught up over this height, our next certificate may be much later. Serving up to
        // that one would reveal blocks that the member may not read.
        let last = index
            .certificate_at_or_after(removed_at)
            .map(|certificate| certificate.ballot.height)
            .filter(|height| *height < removed_at.plus(seal_every.into()))
            .unwrap_or(removed_at);
        Self { index, last }
    }

    /// Returns the response to a request, which is empty if it concerns later blocks or snapshots.
    pub(crate) fn answer(&self, wanted: &Wanted) -> Vec<Message> {
        match wanted {
            // Responding "pruned" would make the member wait for a snapshot that it never gets.
            Wanted::Blocks(from) if *from < self.index.first() => Vec::new(),
            Wanted::Blocks(from) => [self.end_of_view(*from), serve::answer(self, wanted)].concat(),
            Wanted::Batches(_) | Wanted::Final(_) => serve::answer(self, wanted),
            Wanted::End(..) | Wanted::Bootstrap(_) => Vec::new(),
        }
    }

    /// Returns the certificate of the last block, from which the member learns that it is behind.
    pub(crate) fn last_certificate(&self) -> Option<Message> {
        self.certificate_at_or_after(self.last)
            .map(Message::Certificate)
    }

    /// Returns the certificate that ends the view of the block at `height`. A member that is
    /// several views behind cannot verify certificates of later views, so it needs this one to
    /// continue fetching.
    fn end_of_view(&self, height: Height) -> Vec<Message> {
        let (Some(block), Some(last)) = (self.block(height), self.block(self.last)) else {
            return Vec::new();
        };
        let newest = last.header.reconfiguration.height;
        serve::answer(self, &Wanted::End(block.header.view, newest))
    }
}

impl Archive for Truncated<'_> {
    fn block(&self, height: Height) -> Option<Block> {
        (height <= self.last).then(|| self.index.block(height))?
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        let certificate = self.index.certificate_at_or_after(height);
        certificate.filter(|certificate| certificate.ballot.height <= self.last)
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        // A batch is logged before the block that contains it.
        let batch = self.index.batch_place(digest).ok()??;
        let last = self.index.block_place(self.last).ok()??;
        (batch < last).then(|| self.index.batch(digest))?
    }
}
