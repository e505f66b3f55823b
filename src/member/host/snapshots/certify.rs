//! Finds the checkpoint blocks that certify our snapshots, and builds their proofs.

use std::collections::BTreeSet;

use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Body, Header};
use consortium_committee::{Height, Taken};
use consortium_replica::Applied;
use consortium_replica::ledger::Effect;

use super::{Catalog, Proof};
use crate::StoredChain;

/// Decides, for each new certificate, whether to look for snapshot proofs and prune old data.
///
/// That work is due when a checkpoint block is certified, because that proves a snapshot. It is due
/// again when the next block is certified, because new members can then use the snapshot.
#[derive(Debug)]
pub struct CheckpointWatch {
    due: BTreeSet<Height>,
}

impl CheckpointWatch {
    /// Starts watching a chain whose last block is at height `tip`. That block may be a checkpoint
    /// block.
    pub fn new(tip: Height) -> Self {
        let due = BTreeSet::from([tip, tip.next()]);
        Self { due }
    }

    /// Records an applied block. If it is a checkpoint block, watches it and the next block.
    pub fn on_applied(&mut self, applied: &Applied) {
        if applied.effect == Some(Effect::Checkpointed) {
            let height = applied.block.header.height;
            self.due.extend([height, height.next()]);
        }
    }

    /// Records a certificate. Returns whether to look for snapshot proofs and prune old data.
    pub fn on_certified(&mut self, height: Height) -> bool {
        let later = self.due.split_off(&height.next());
        let reached = std::mem::replace(&mut self.due, later);
        !reached.is_empty()
    }

    /// Postpones the work for the certificate at `height` until the next certificate arrives.
    pub fn retry(&mut self, height: Height) {
        self.due.insert(height);
    }
}

/// One of our uncertified snapshots, paired with the checkpoint block that could certify it.
#[derive(Clone, Copy, Debug)]
pub struct Unproved {
    /// The height of the checkpoint block.
    pub block: Height,
    /// The snapshot that the block describes.
    pub theirs: Taken,
    /// Our own snapshot. If it differs from the one in the block, this member's state has diverged.
    pub ours: Taken,
}

/// Returns the checkpoint blocks, up to our last block (`tip`), that could certify one of our
/// uncertified snapshots, newest first.
///
/// The newest checkpoint block is not enough: writing a snapshot can be so slow that further
/// checkpoint blocks are ordered in the meantime.
pub fn unproved(chain: &impl StoredChain, catalog: &Catalog, tip: &Header) -> Vec<Unproved> {
    let Some(lowest) = catalog.all().find(|stored| stored.proof.is_none()) else {
        return Vec::new();
    };

    // A header gives the height of the newest checkpoint block, except that the header of a
    // checkpoint block refers to the previous one.
    let mut block = match checkpoint_at(chain, tip.height) {
        Some(_) => tip.height,
        None => tip.checkpoint.height,
    };

    let mut found = Vec::new();
    while block > lowest.taken.height
        // The block may have been pruned.
        && let Some((header, body)) = checkpoint_at(chain, block)
    {
        if let Some(ours) = catalog.at(body.height)
            && ours.proof.is_none()
        {
            found.push(Unproved {
                block,
                theirs: body.taken(),
                ours: ours.taken,
            });
        }
        block = header.checkpoint.height;
    }
    found
}

fn checkpoint_at(chain: &impl StoredChain, height: Height) -> Option<(Header, Checkpoint)> {
    let block = chain.block_at(height).ok()??;
    let Body::Checkpoint(body) = block.body else {
        return None;
    };
    Some((block.header, body))
}

/// Builds the proof of the checkpoint block at `height`. Returns `None` if that block, its
/// certificate or a block between the two is not stored.
///
/// # Errors
///
/// Returns any error from `chain`.
pub fn proof_of<C: StoredChain>(chain: &C, height: Height) -> Result<Option<Proof>, C::Error> {
    let Some(certificate) = chain.certificate_from(height)? else {
        return Ok(None);
    };

    let mut headers = Vec::new();
    let mut body = None;
    for at in height.0..=certificate.ballot.height.0 {
        let Some(block) = chain.block_at(Height(at))? else {
            return Ok(None);
        };
        headers.push(block.header);
        body.get_or_insert(block.body);
    }

    let Some(Body::Checkpoint(body)) = body else {
        return Ok(None);
    };
    Ok(Some(Proof {
        headers,
        body,
        certificate,
    }))
}
