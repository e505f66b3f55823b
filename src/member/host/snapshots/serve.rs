//! Serves snapshots to new members.
//!
//! A member that is itself downloading a snapshot serves the parts that it already has, which it
//! verified on arrival.

use bytes::Bytes;
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Body, Genesis, Header, Step};
use consortium_bootstrap::Ask;
use consortium_bootstrap::snapshot_source::SnapshotSource;
use consortium_checkpoint::{Assembler, Holding, Leaf, Manifest, Page};
use consortium_committee::{Height, Taken, ViewId};
use consortium_crypto::Digest;
use consortium_replica::Block;

use super::Catalog;

/// Read access to the blocks and snapshot segments that new members request.
pub trait Stock {
    /// The reason why a read failed.
    type Error;

    /// Returns the newest view whose reconfiguration block is stored, or view 0 if there is none.
    fn newest_view(&self) -> ViewId;

    /// Returns the reconfiguration block that started `view`, with its certificate.
    fn step(&self, view: ViewId) -> Result<Option<Step>, Self::Error>;

    /// Returns the block at `height`, if it is stored and readable.
    fn block(&self, height: Height) -> Option<Block>;

    /// Returns the segment with this manifest entry, if the segment is stored and undamaged.
    fn segment(&self, leaf: &Leaf) -> Option<Bytes>;
}

/// Returns the snapshot to protect from deletion (to *lease*) for the sender of a request. During a
/// download, a new member keeps asking whether we have the snapshot, which renews the lease.
pub fn leased_by(ask: &Ask, catalog: &Catalog) -> Option<Taken> {
    let Ask::Holding(manifest) = ask else {
        return None;
    };
    Some(catalog.with_manifest(manifest)?.taken)
}

/// The source from which `bootstrap::snapshot_source` builds a member's responses.
pub struct Server<'a, S> {
    /// The member's blocks and segments.
    pub stock: &'a S,
    /// The member's complete snapshots.
    pub catalog: &'a Catalog,
    /// The snapshot that the member is downloading, if any.
    pub download: Option<&'a Assembler>,
    /// The genesis file.
    pub genesis: &'a Genesis,
}

impl<S> Server<'_, S> {
    fn download_of(&self, manifest: &Digest) -> Option<&Assembler> {
        self.download
            .filter(|download| download.taken().manifest == *manifest)
    }

    fn manifest(&self, manifest: &Digest) -> Option<&Manifest> {
        match self.catalog.with_manifest(manifest) {
            Some(stored) => Some(&stored.manifest),
            None => Some(self.download_of(manifest)?.manifest()?),
        }
    }
}

impl<S: Stock> SnapshotSource for Server<'_, S> {
    fn newest(&self) -> ViewId {
        self.stock.newest_view()
    }

    fn opened(&self, view: ViewId) -> Option<Digest> {
        if view == ViewId(0) {
            return Some(self.genesis.header().digest());
        }
        Some(self.stock.step(view).ok()??.header.digest())
    }

    fn step(&self, view: ViewId) -> Option<Bytes> {
        Some(self.stock.step(view).ok()??.to_bytes().into())
    }

    fn header(&self, height: Height) -> Option<Header> {
        if height == Height(0) {
            return Some(self.genesis.header());
        }
        Some(self.stock.block(height)?.header)
    }

    fn checkpoint(&self, height: Height) -> Option<(Header, Checkpoint)> {
        if let Some(block) = self.stock.block(height)
            && let Body::Checkpoint(body) = block.body
        {
            return Some((block.header, body));
        }

        let mut proofs = self
            .catalog
            .all()
            .filter_map(|stored| stored.proof.as_ref());
        let proof = proofs.find(|proof| proof.height() == height)?;
        Some((proof.headers.first()?.clone(), proof.body.clone()))
    }

    fn holding(&self, manifest: &Digest) -> Holding {
        if self.catalog.with_manifest(manifest).is_some() {
            return Holding::All;
        }
        self.download_of(manifest)
            .map_or(Holding::Nothing, Assembler::holding)
    }

    fn page(&self, manifest: &Digest, page: u32) -> Option<Page> {
        self.manifest(manifest)?.page(page)
    }

    fn segment(&self, manifest: &Digest, index: u32) -> Option<Bytes> {
        let leaves = self.manifest(manifest)?.leaves();
        self.stock.segment(leaves.get(index as usize)?)
    }
}
