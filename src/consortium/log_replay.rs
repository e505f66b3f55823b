//! Rebuilds the replica's state from its log at startup.
//!
//! The driver passes in the records in the order in which they were saved, and re-executes the
//! blocks itself. The result is a [`Restored`].
//!
//! Invariants:
//! - A view after the first becomes current only if the log contains the certificate of the block
//!   that opened it. Enforced by `last_view`.
//! - Only the current view's votes, locks, proposals and decisions are restored. Enforced by
//!   `finish`.
//! - Proposals, decisions and journal entries are discarded as soon as a block certificate covers
//!   their height. The replay therefore needs about as much memory as a running replica. Enforced
//!   by `certify`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{BatchRef, BlockRef, Body, CheckedBatch, Parameters, Proposal};
use consortium_committee::{
    Certificate, Height, Kind, Opening, Promises, View, ViewId, Voter, VoterRecord,
};
use consortium_crypto::{Digest, PublicKey, SecretKey, Verified};
use consortium_fsm as fsm;

use super::gate::HEADERS_MAX;
use super::journal::{Entry, Owner};
use super::ledger::is_sealed;
use super::pool::COMMITTED_MAX;
use super::{Block, Fault, Ledger, Record, Restored};

/// How many views' records are retained during the replay: the current view, the previous one, and
/// a next view that may not have been entered yet.
const VIEWS_KEPT: usize = 3;

/// The state accumulated from the records so far.
#[derive(Debug, Default)]
pub struct LogReplay {
    promises: BTreeMap<ViewId, Promises>,
    /// The newest certificate of each view.
    certificates: BTreeMap<ViewId, Certificate>,
    /// The proposals in log order. The order matters because consensus evicts the oldest proposal
    /// if one height has too many.
    payloads: Vec<(Height, fsm::Payload)>,
    decisions: Vec<Certificate>,
    /// The records of an engine that is not tied to a view.
    journal: Vec<Bytes>,
    /// The journal entries of per-view engines, each with the height at which it may be dropped.
    entries: BTreeMap<(ViewId, Owner, u64), (u64, Bytes)>,
    faults: Vec<Fault>,
    /// The digests of the most recently committed batches.
    committed: VecDeque<Digest>,
}

/// The recovered state that the driver supplies, because it comes from re-executing blocks or from
/// key files.
pub struct Beside<'a> {
    /// The ledger after the last block.
    pub ledger: Ledger,
    /// The height and header digest of each block, and whether the committee signs its header (see
    /// [`recent`]). The list starts at the newest certified height, [`LogReplay::certified`].
    pub recent: Vec<(Height, Digest, bool)>,
    /// The saved batches that are not in any block, or that an unapplied proposal names again.
    pub batches: Vec<Verified<CheckedBatch>>,
    /// The first view, whose committee consists of the members in the genesis file.
    pub founders: &'a View,
    /// Reads an applied block.
    pub block: &'a dyn Fn(Height) -> Option<Block>,
    /// Loads our secret key for a view, if we have one.
    pub secret: &'a dyn Fn(&View) -> Option<SecretKey>,
}

impl LogReplay {
    /// Processes the next record. For a block, only the digests of its batches are noted.
    pub fn take(&mut self, record: &Record) {
        match record {
            Record::Voter(view, promise) => self.promise(*view, promise),
            Record::Payload(height, payload) if *height > self.certified() => {
                self.payloads.push((*height, payload.clone()));
            }
            Record::Decision(decision) if decision.ballot.height > self.certified() => {
                self.decisions.push(decision.clone());
            }
            Record::Certificate(certificate) => self.certify(certificate),
            Record::Engine(_, bytes) => self.journal(bytes),
            Record::Fault(fault) if self.faults.contains(fault) => {} // This is a second copy.
            Record::Fault(fault) => self.faults.push(fault.clone()),
            Record::Payload(..) | Record::Decision(_) => {} // A certificate covers the height.
            Record::Block(block) => self.commit(&block.body),
            Record::Batch(_) => {}
        }
    }

    fn journal(&mut self, bytes: &Bytes) {
        match Entry::from_bytes(bytes) {
            Some(entry) if entry.place <= self.certified().0 => {}
            Some(entry) => {
                let name = (entry.view, entry.owner, entry.number);
                self.entries.insert(name, (entry.place, bytes.clone()));
            }
            None if self.journal.contains(bytes) => {} // This is a second copy of the record.
            None => self.journal.push(bytes.clone()),
        }
    }

    fn commit(&mut self, body: &Body) {
        self.committed.extend(body.batches().map(BatchRef::digest));
        let over = self.committed.len().saturating_sub(COMMITTED_MAX);
        self.committed.drain(..over);
    }

    fn promise(&mut self, view: ViewId, promise: &VoterRecord) {
        self.promises.entry(view).or_default().resume(promise);
        while self.promises.len() > VIEWS_KEPT {
            self.promises.pop_first();
        }
    }

    fn certify(&mut self, certificate: &Certificate) {
        let ballot = &certificate.ballot;
        let newest = self.certificates.get(&ballot.view);

        // The log can contain an old certificate after newer ones. This happens because we rewrite
        // the view's opening certificate before old log files are deleted.
        let is_old = newest.is_some_and(|newest| ballot.height <= newest.ballot.height);
        if ballot.kind != Kind::Persist || is_old {
            return;
        }

        self.certificates.insert(ballot.view, certificate.clone());
        while self.certificates.len() > VIEWS_KEPT {
            self.certificates.pop_first();
        }

        let settled = self.certified();
        self.entries
            .retain(|(view, ..), (place, _)| *view >= ballot.view && *place > settled.0);
        self.payloads.retain(|(height, _)| *height > settled);
        self.decisions
            .retain(|decision| decision.ballot.height > settled);
    }

    /// Returns the height of the newest certificate so far.
    pub fn certified(&self) -> Height {
        let heights = self
            .certificates
            .values()
            .map(|certificate| certificate.ballot.height);
        heights.max().unwrap_or_default()
    }

    /// Returns the digests of the batches that the logged proposals above `height` refer to.
    pub fn proposed_above(&self, height: Height) -> impl Iterator<Item = Digest> {
        let open = self.payloads.iter().filter(|(at, _)| *at > height);
        held_by(open).into_values().flatten()
    }

    /// Returns the state from which the replica starts. Fails with the height of a reconfiguration
    /// block that is missing or invalid.
    pub fn finish(mut self, beside: Beside<'_>) -> Result<Restored, Height> {
        let current = self.last_view(&beside)?;
        let id = current.view.id();
        let promises = self.promises.remove(&id).unwrap_or_default();
        let voter = (beside.secret)(&current.view).and_then(|key| Voter::new(&current.view, key));

        // Discard proposals and decisions for heights after the view's last block.
        let last = current.ending.as_ref().map(|(opening, _)| opening.height);
        let is_open = |height: Height| last.is_none_or(|last| height <= last);
        let is_ours = |payload: &fsm::Payload| {
            Proposal::from_bytes(&payload.bytes).is_ok_and(|proposal| proposal.view == id)
        };

        self.payloads
            .retain(|(height, payload)| is_open(*height) && is_ours(payload));
        self.decisions
            .retain(|decision| decision.ballot.view == id && is_open(decision.ballot.height));

        let certified = self.certified();
        let headers = beside
            .recent
            .iter()
            .rev()
            .map(|(height, ..)| *height)
            .filter(|height| *height > certified)
            .take(HEADERS_MAX)
            .filter_map(beside.block)
            .map(|block| block.header)
            .collect();

        self.journal
            .extend(self.entries.into_values().map(|(_, bytes)| bytes));

        Ok(Restored {
            opened: current.opened,
            listed: current.listed,
            headers,
            ending: current.ending,
            voter: voter.map(|voter| voter.resumed(promises)),
            certificate: self.certificates.remove(&id),
            payloads: self.payloads,
            decisions: self.decisions,
            view: current.view,
            ledger: beside.ledger,
            recent: beside.recent,
            journal: self.journal,
            faults: self.faults,
            batches: beside.batches,
            committed: self.committed.into(),
        })
    }

    /// Determines the current view. Each view after the first starts with a reconfiguration block.
    /// The newest such block whose certificate is in the log defines the current view.
    fn last_view(&self, beside: &Beside<'_>) -> Result<LastView, Height> {
        let parts = beside.ledger.parts();
        let newest = parts.views.present;
        let block_ref = parts.reconfiguration;
        let certificate = |view: ViewId, height: Height| {
            let held = self.certificates.get(&view);
            held.filter(|held| held.ballot.height == height).cloned()
        };

        let Some(before) = newest.0.checked_sub(1).map(ViewId) else {
            return Ok(LastView {
                view: beside.founders.clone(),
                opened: None,
                listed: Vec::new(),
                ending: None,
            });
        };

        if let Some(opened) = certificate(before, block_ref.height) {
            let (view, body) = opened_at(beside, block_ref)?;
            return Ok(LastView {
                view,
                opened: Some(opened),
                listed: identities(&body),
                ending: None,
            });
        }

        // The view's last block is applied but not certified, so we are still in the old view.
        let (_, body) = opened_at(beside, block_ref)?;
        let block = (beside.block)(block_ref.height).ok_or(block_ref.height)?;
        let earlier = block.header.reconfiguration;
        let (view, listed) = match before {
            ViewId(0) => (beside.founders.clone(), Vec::new()),
            ViewId(_) => {
                let (view, body) = opened_at(beside, earlier)?;
                (view, identities(&body))
            }
        };

        let opening = Opening {
            height: block_ref.height,
            digest: block_ref.digest,
        };
        let earlier_view = before.0.checked_sub(1).map(ViewId);
        Ok(LastView {
            view,
            listed,
            opened: earlier_view.and_then(|view| certificate(view, earlier.height)),
            ending: Some((opening, Box::new(body))),
        })
    }
}

/// The view in which the log ends. The fields are those of [`Restored`].
struct LastView {
    view: View,
    listed: Vec<PublicKey>,
    opened: Option<Certificate>,
    ending: Option<(Opening, Box<Reconfiguration>)>,
}

/// Reads the reconfiguration block that `block_ref` identifies, and returns the view that the block
/// started, together with the block's body.
fn opened_at(beside: &Beside<'_>, block_ref: BlockRef) -> Result<(View, Reconfiguration), Height> {
    let block = (beside.block)(block_ref.height).ok_or(block_ref.height)?;
    let Body::Reconfiguration(body) = block.body else {
        return Err(block_ref.height);
    };

    let opening = Opening {
        height: block_ref.height,
        digest: block_ref.digest,
    };
    let view = body.view(&block.header.chain, opening);
    Ok((view.map_err(|_| block_ref.height)?, body))
}

/// Returns the identity keys of the members that `body` lists.
pub(crate) fn identities(body: &Reconfiguration) -> Vec<PublicKey> {
    body.members.iter().map(|member| member.identity).collect()
}

/// Returns a stored block's entry for [`Restored::recent`]: its height, its header digest, and
/// whether it is sealed (the committee signs its header).
pub fn recent(block: &Block, parameters: &Parameters) -> (Height, Digest, bool) {
    let height = block.header.height;
    let is_asked = block.header.state.is_some();
    let is_sealed = is_sealed(height, &block.body, is_asked, parameters);
    (height, block.header.digest(), is_sealed)
}

/// Returns the digests of the batches in these proposals by height, including inline batches.
pub(crate) fn held_by<'a>(
    payloads: impl IntoIterator<Item = &'a (Height, fsm::Payload)>,
) -> BTreeMap<Height, Vec<Digest>> {
    let mut held = BTreeMap::<Height, Vec<Digest>>::new();
    for (height, payload) in payloads {
        if let Ok(proposal) = Proposal::from_bytes(&payload.bytes) {
            let digests = held.entry(*height).or_default();
            digests.extend(proposal.body.batches().map(BatchRef::digest));
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use consortium_committee::MemberId;

    use super::*;
    use crate::FaultKind;

    #[test]
    fn a_fault_that_was_saved_again_counts_once() {
        let fault = |who: u8| Fault {
            who: MemberId(Digest([who; 32])),
            kind: FaultKind::Equivocation,
            evidence: None,
        };
        let mut log_replay = LogReplay::default();
        for who in [1, 2, 1, 1, 2] {
            log_replay.take(&Record::Fault(fault(who)));
        }
        assert_eq!(log_replay.faults, [fault(1), fault(2)]);
    }
}
