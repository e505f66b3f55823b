//! Verifies the checkpoints in an archive, and starts a replay from one of them.
//!
//! A checkpoint is trusted for the same reasons as in a member's directory: certificates lead from
//! genesis to its block, a quorum voted for it, and each segment matches its manifest.

use std::cell::Cell;
use std::collections::BTreeSet;

use consortium_blocks::{Step, ViewChain};
use consortium_checkpoint::Leaf;
use consortium_committee::Height;
use consortium_crypto::{Digest, Verifier};
use consortium_host::snapshots::StoredSnapshot;
use consortium_storage::Objects;

use super::VerifyError;
use super::checkpoints::prove;
use super::context::Context;
use super::meter::OnBytes;
use super::read::{ReadArchiveError, invalid};
use super::replay::Replay;
use crate::archive::{ReadError, Segments, manifest_name, read_checkpoint, read_steps};

type Result<T> = std::result::Result<T, ReadArchiveError>;

fn unread(error: ReadError) -> ReadArchiveError {
    match error {
        ReadError::Store(error) => VerifyError::from(error).into(),
        ReadError::Invalid { object, what } => invalid(&object, what),
    }
}

/// Reads checkpoints, and remembers the views and segments that they share.
pub(super) struct Checkpoints<'a> {
    objects: &'a Objects,
    context: &'a Context,
    views: ViewChain,
    /// The verified changes of the committee, from genesis on.
    pub(super) steps: Vec<Step>,
    checked_segments: BTreeSet<Digest>,
    /// The segment at which loading a checkpoint has last failed.
    damaged: Cell<Option<Leaf>>,
}

impl<'a> Checkpoints<'a> {
    pub(super) fn new(
        objects: &'a Objects,
        context: &'a Context,
    ) -> std::result::Result<Self, VerifyError> {
        Ok(Self {
            objects,
            context,
            views: ViewChain::of(&context.genesis)?,
            steps: Vec::new(),
            checked_segments: BTreeSet::new(),
            damaged: Cell::new(None),
        })
    }

    /// Returns the manifest of the checkpoint after block `height`, if a quorum has certified it.
    pub(super) fn read(&mut self, height: Height) -> Result<StoredSnapshot> {
        let chain = self.context.founders.chain();
        let name = manifest_name(chain, height);
        let snapshot = read_checkpoint(self.objects, chain, height).map_err(unread)?;
        let proof = snapshot
            .proof
            .as_ref()
            .ok_or_else(|| invalid(&name, "it has no proof"))?;

        if self.views.get(proof.certificate.ballot.view).is_none() {
            let steps = read_steps(self.objects, chain, &snapshot).map_err(unread)?;
            for step in steps.into_iter().skip(self.steps.len()) {
                let walked = self
                    .views
                    .walk(std::slice::from_ref(&step), &Verifier::ed25519());
                walked.map_err(|error| invalid(&name, error))?;
                self.steps.push(step);
            }
        }

        prove(&self.views, proof).map_err(|what| invalid(&name, what))?;
        Ok(snapshot)
    }

    /// Checks the segments of `snapshot` that no earlier call has checked, and passes each fault
    /// to `on_fault`.
    pub(super) fn check_segments(
        &mut self,
        snapshot: &StoredSnapshot,
        on_bytes: OnBytes<'_>,
        mut on_fault: impl FnMut(String, String),
    ) -> Result<()> {
        let mut leaves = Vec::new();
        for leaf in snapshot.manifest.leaves() {
            if self.checked_segments.insert(leaf.digest) {
                leaves.push(*leaf);
            }
        }

        let segments = Segments::new(self.objects, self.context.founders.chain(), &leaves);
        for leaf in &leaves {
            on_bytes(leaf.bytes.into());
            match segments.fetch(leaf) {
                Err(ReadError::Invalid { object, what }) => on_fault(object, what),
                Err(error @ ReadError::Store(_)) => return Err(unread(error)),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Replaces the state of `replay` with a snapshot that [`Checkpoints::read`] has returned.
    pub(super) fn load(
        &self,
        snapshot: &StoredSnapshot,
        replay: &mut Replay,
        on_bytes: OnBytes<'_>,
    ) -> Result<()> {
        let chain = self.context.founders.chain();
        let height = snapshot.taken.height;
        self.context.prepare(height, on_bytes)?;
        let segments = Segments::new(self.objects, chain, snapshot.manifest.leaves());

        // Many checkpoints can share a damaged segment, so try it before loading all the others.
        if let Some(leaf) = self.damaged.get()
            && snapshot.manifest.leaves().contains(&leaf)
        {
            segments.fetch(&leaf).map_err(unread)?;
        }

        let loaded = replay.rebase(self.context, snapshot, &|leaf| {
            on_bytes(leaf.bytes.into());
            segments
                .get(leaf)
                .inspect_err(|_| self.damaged.set(Some(*leaf)))
        });

        replay.check_supported("the archive".as_ref())?;
        loaded.map(drop).map_err(|what| match segments.failure() {
            Some(error) => unread(error),
            None => invalid(&manifest_name(chain, height), what),
        })
    }
}

/// Returns the warning for a damaged checkpoint that a command can do without.
pub(super) fn skipped(height: Height, error: &ReadArchiveError) -> String {
    format!(
        "warning: the checkpoint at height {height} is invalid, so earlier blocks are replayed: \
         {error}"
    )
}

/// Returns the warning for blocks that were pruned before they could be archived.
pub(super) fn gap(first: Height, last: Height) -> String {
    format!(
        "warning: the archive lacks blocks {first} to {last} and their transactions, and continues \
         from the checkpoint at height {last}"
    )
}
