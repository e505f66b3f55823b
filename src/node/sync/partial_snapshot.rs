//! Lets a new member share a partly downloaded snapshot with other new members.
//!
//! The member offers only data that it verified on arrival.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Genesis, Header, Step};
use consortium_bootstrap::snapshot_source as answers;
use consortium_checkpoint::{Assembler, Holding, Page};
use consortium_committee::{Height, ViewId};
use consortium_crypto::Digest;

use super::sync_server::page_of;
use crate::store::snapshot_store::{Held as Snapshot, SnapshotStore};

/// The data that a member can serve while it is bootstrapping.
pub(crate) struct PartialSnapshot<'a> {
    pub(crate) snapshot_store: &'a SnapshotStore,
    pub(crate) gathering: Option<&'a Assembler>,
    pub(crate) genesis: &'a Genesis,
}

impl PartialSnapshot<'_> {
    fn at(&self, view: ViewId) -> Option<Step> {
        let steps = self.snapshot_store.steps();
        let (height, _) = steps.into_iter().find(|(_, made)| *made == view)?;
        self.snapshot_store.step(height).ok().flatten()
    }

    fn whole(&self, manifest: &Digest) -> Option<Arc<Snapshot>> {
        let mut held = self.snapshot_store.held().into_iter();
        held.find(|held| held.taken.manifest == *manifest)
    }

    fn under_way(&self, manifest: &Digest) -> Option<&Assembler> {
        self.gathering
            .filter(|assembler| assembler.taken().manifest == *manifest)
    }
}

impl answers::SnapshotSource for PartialSnapshot<'_> {
    fn newest(&self) -> ViewId {
        let steps: BTreeSet<ViewId> = self
            .snapshot_store
            .steps()
            .iter()
            .map(|(_, view)| *view)
            .collect();
        steps.last().copied().unwrap_or_default()
    }

    fn opened(&self, view: ViewId) -> Option<Digest> {
        match view {
            ViewId(0) => Some(self.genesis.header().digest()),
            view => self.at(view).map(|step| step.header.digest()),
        }
    }

    fn step(&self, view: ViewId) -> Option<Bytes> {
        self.at(view).map(|step| step.to_bytes().into())
    }

    fn header(&self, _: Height) -> Option<Header> {
        None
    }

    fn checkpoint(&self, height: Height) -> Option<(Header, consortium_blocks::body::Checkpoint)> {
        let proofs = self
            .snapshot_store
            .held()
            .into_iter()
            .filter_map(|held| held.proof.clone());
        let mut blocks =
            proofs.filter_map(|proof| Some((proof.headers.first()?.clone(), proof.body)));
        blocks.find(|(header, _)| header.height == height)
    }

    fn holding(&self, manifest: &Digest) -> Holding {
        match (self.whole(manifest), self.under_way(manifest)) {
            (Some(_), _) => Holding::All,
            (None, Some(assembler)) => assembler.holding(),
            (None, None) => Holding::Nothing,
        }
    }

    fn page(&self, manifest: &Digest, page: u32) -> Option<Page> {
        if let Some(held) = self.whole(manifest) {
            return page_of(&held.manifest, page);
        }
        page_of(self.under_way(manifest)?.manifest()?, page)
    }

    fn segment(&self, manifest: &Digest, index: u32) -> Option<Bytes> {
        let whole = self.whole(manifest);
        let leaves = match (&whole, self.under_way(manifest)) {
            (Some(held), _) => held.manifest.leaves(),
            (None, Some(assembler)) => assembler.manifest()?.leaves(),
            (None, None) => return None,
        };
        self.snapshot_store
            .segment(leaves.get(index as usize)?)
            .ok()
    }
}
