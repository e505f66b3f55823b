//! Builds and collects the reports of a leader change.
//!
//! Each committee member sends the new leader a STOP-DATA, which reports its locks and decisions.
//! The leader combines n − f reports into a SYNC, the message that starts its term. It keeps only
//! the latest report from each member, and only if the report comes with all of its certificates.
//!
//! The leader does not store the SYNC durably. Members store their reports and resend them after a
//! restart, so the leader can collect them again. It may then build a different SYNC for the same
//! term. That is safe for two reasons:
//!
//! - Any n − f reports force the leader to propose again every payload that may have been decided
//!   in an earlier term.
//! - Whichever SYNC a member follows, it signs at most one PROPOSE, WRITE and ACCEPT for each
//!   height in the term.
//!
//! At worst, members expect different payloads at an undecided height until the next leader change.

use std::collections::BTreeMap;

use consortium_committee::{
    Certificate, Claim, ClaimKind, Height, Lock, Regency, Seat, StopData, View, Voter,
};

use super::core::Core;
use super::message::{Message, Sync};
use super::sync::{is_proved, needed};

/// The latest leader-change report (STOP-DATA) from each committee member, with its certificates.
#[derive(Debug, Default)]
pub(super) struct Collected(BTreeMap<Seat, (StopData, Vec<Certificate>)>);

impl Collected {
    /// Stores a report (STOP-DATA) if it comes with all of its certificates and is newer than the
    /// sender's previous report.
    pub(super) fn keep(&mut self, data: &StopData, proofs: &[Certificate], view: &View) {
        let held = self.0.get(&data.seat);
        let is_newer = held.is_none_or(|(held, _)| held.regency < data.regency);
        if is_newer && is_proved(data, proofs, view) {
            self.0.insert(data.seat, (data.clone(), proofs.to_vec()));
        }
    }

    /// Discards the reports (STOP-DATA) for leader terms before the given one.
    pub(super) fn forget_below(&mut self, regency: Regency) {
        self.0.retain(|_, (held, _)| held.regency >= regency);
    }

    /// Returns a committee member's stored report (STOP-DATA) for the given term, as a message.
    pub(super) fn message(&self, seat: Seat, regency: Regency) -> Option<Message> {
        let (data, proofs) = self.0.get(&seat)?;
        let is_asked = data.regency == regency;
        is_asked.then(|| Message::StopData(data.clone(), proofs.clone()))
    }

    /// Builds the SYNC for the given term, or returns `None` until n − f members have reported.
    pub(super) fn sync(&self, view: &View, regency: Regency) -> Option<Sync> {
        let count = Sync::set_len(view);
        let fitting = self.0.values().filter(|(data, _)| data.is_for(regency));
        let chosen: Vec<_> = fitting.take(count).collect();
        if chosen.len() < count {
            return None;
        }

        let set: Vec<StopData> = chosen.iter().map(|(data, _)| data.clone()).collect();
        assert!(
            set.is_sorted_by_key(|data| data.seat),
            "the reports in a SYNC must be in committee order"
        );

        let proofs: Vec<Certificate> = chosen
            .iter()
            .flat_map(|(_, proofs)| proofs.clone())
            .collect();
        Some(Sync {
            view: view.id(),
            regency,
            proofs: needed(&set, &proofs, view),
            set,
        })
    }
}

impl Core {
    /// Returns the contents of our report to a new leader (STOP-DATA), with the certificates that
    /// prove them. For each height above our latest block certificate, we report the decision if we
    /// have one, and otherwise our lock. In a view with unanimous decisions, we also report our
    /// latest WRITE at each undecided height.
    pub(super) fn claims(&self, regency: Regency) -> (Vec<Claim>, Vec<Certificate>) {
        let base = self.certified();
        let mut held: BTreeMap<Height, (ClaimKind, Certificate)> = BTreeMap::new();

        for (height, promise) in self.voter.iter().flat_map(Voter::promises) {
            // Report locks even at heights after the view's last block. If we omitted a lock for
            // which we sent ACCEPT, others could use our report as proof that we are faulty.
            if let Some(lock) = promise.lock.as_ref()
                && height > base
            {
                held.insert(height, (ClaimKind::Locked, lock.clone()));
            }
        }

        for (height, instance) in self.instances.range(base.next()..) {
            // Our report (STOP-DATA) may only contain decisions from leader terms before `regency`.
            // Omitting a newer decision is safe. A quorum had to enter the newer term to make that
            // decision, and the members of that quorum no longer vote in any earlier term.
            if let Some(decision) = instance.decision()
                && decision.ballot.regency < regency
            {
                held.insert(*height, (ClaimKind::Decided, decision.clone()));
            }
        }

        let claims = held.iter().map(|(height, (kind, proof))| Claim {
            height: *height,
            kind: *kind,
            lock: Lock {
                regency: proof.ballot.regency,
                digest: proof.ballot.digest,
            },
        });
        let mut claims: Vec<Claim> = claims.collect();

        // Another member may have decided on the WRITEs of all members, without anyone's lock.
        for (height, promise) in self.voter.iter().flat_map(Voter::promises) {
            let is_decided = matches!(held.get(&height), Some((ClaimKind::Decided, _)));
            if let Some(lock) = promise.written
                && self.view.is_unanimous()
                && height > base
                && !is_decided
            {
                let kind = ClaimKind::Written;
                claims.push(Claim { height, kind, lock });
            }
        }
        claims.sort_by_key(Claim::place);

        let claim_proofs = held.into_values().map(|(_, proof)| proof);
        let proofs = self.base.iter().cloned().chain(claim_proofs).collect();
        (claims, proofs)
    }
}
