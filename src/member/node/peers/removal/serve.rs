//! Serves a removed member the part of the chain that it may still read.
//!
//! That part ends with the certificate that made its removal final. A committee member is removed
//! by a reconfiguration block, which always has a certificate. Any other member can be removed by
//! an ordinary block. In that case, a certificate follows within `seal_every` blocks.

use bytes::Bytes;
use consortium_committee::{Certificate, Height};
use consortium_crypto::Digest;
use consortium_datadir::store::index::Index;
use consortium_replica::serve::{self, Archive};
use consortium_replica::{Block, Message, Wanted};

/// The stored chain, cut off after the last block that a removed member may read.
pub(crate) struct Truncated<'a> {
    index: &'a Index,
    /// The last block that is served.
    last: Height,
}

impl<'a> Truncated<'a> {
    /// Limits the stored chain for a member whose membership ended at the height `removed_at`.
    pub(crate) fn new(index: &'a Index, removed_at: Height, seal_every: u32) -> Self {
        // The next certificate that we have may be for a much later block, if we fetched this part
        // of the chain while catching up. Do not serve the chain up to such a certificate, because
        // the removed member may not read those blocks.
        let last = index
            .certificate_at_or_after(removed_at)
            .map(|certificate| certificate.ballot.height)
            .filter(|height| *height < removed_at.plus(seal_every.into()))
            .unwrap_or(removed_at);
        Self { index, last }
    }

    /// Responds to a removed member's request. The response is empty if the request is for a
    /// snapshot, or for blocks that the member may not read.
    pub(crate) fn answer(&self, wanted: &Wanted) -> Vec<Message> {
        match wanted {
            // Responding "pruned" would make the member wait for a snapshot that it never gets.
            Wanted::Blocks(from) if *from < self.index.first() => Vec::new(),
            Wanted::Blocks(from) => [self.end_of_view(*from), serve::answer(self, wanted)].concat(),
            Wanted::Batches(_) | Wanted::Final(_) => serve::answer(self, wanted),
            Wanted::End(..) | Wanted::Bootstrap(_) => Vec::new(),
        }
    }

    /// Returns the certificate of the last block that the removed member may read. This certificate
    /// shows the member that it has blocks left to fetch.
    pub(crate) fn last_certificate(&self) -> Option<Message> {
        self.certificate_at_or_after(self.last)
            .map(Message::Certificate)
    }

    /// Returns the certificate of the last block in the view (committee epoch) that contains
    /// `height`. A member that is several views behind needs it to continue fetching, because it
    /// cannot verify the certificates of later views yet.
    fn end_of_view(&self, height: Height) -> Vec<Message> {
        let Some((block, last)) = self.block(height).zip(self.block(self.last)) else {
            return Vec::new();
        };

        let newest = last.header.reconfiguration.height;
        serve::answer(self, &Wanted::End(block.header.view, newest))
    }
}

impl Archive for Truncated<'_> {
    fn block(&self, height: Height) -> Option<Block> {
        if height > self.last {
            return None;
        }
        self.index.block(height)
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        let certificate = self.index.certificate_at_or_after(height);
        certificate.filter(|certificate| certificate.ballot.height <= self.last)
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        // Serve the batch only if it precedes the last permitted block in the log. A batch is
        // always logged before its block, so this includes every batch that the removed member
        // needs.
        let batch = self.index.batch_place(digest).ok()??;
        let last = self.index.block_place(self.last).ok()??;
        if batch >= last {
            return None;
        }
        self.index.batch(digest)
    }
}
