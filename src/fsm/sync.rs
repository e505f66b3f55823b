//! Computes the starting state of a leader term from the new leader's SYNC message.
//!
//! A SYNC contains reports (STOP-DATA) from n − f committee members. Every member runs this pure
//! function on them, so it does not have to trust the leader. The *base* is the highest block
//! certificate in the reports. A later height is *bound* to a payload if a report has a decision or
//! a lock for that height. A decision takes precedence, and otherwise the lock from the latest term
//! wins. At a bound height, members send WRITE only for that payload. At other heights, the leader
//! may propose anything.
//!
//! This preserves decisions. A payload that was decided in term r was locked by a quorum, and at
//! least one correct member of that quorum is among the reporters. By induction, every lock from
//! term r or later is for that payload.
//!
//! A SYNC is invalid if it lacks the certificate for its base, for a reported decision or for a
//! winning lock. Otherwise a faulty member could invent a lock that overrides a decision.

use std::collections::BTreeMap;

use consortium_committee::{Certificate, Claim, Height, Kind, StopData, View};
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};

use super::message::Sync;

/// The starting state of a leader term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Settled {
    /// The highest block certificate in the members' reports, or `None` if the view has not
    /// certified a block.
    pub(super) base: Option<Certificate>,
    /// The heights at which an earlier payload must be proposed again, each with that payload's
    /// digest.
    pub(super) bound: BTreeMap<Height, Digest>,
    /// The (f + 1)-th highest timeout in the members' reports. At least one correct member reported
    /// this value or a higher one, so faulty members cannot inflate it.
    pub(super) timeout_us: u64,
}

/// The reason why a SYNC or STOP-DATA is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SyncError {
    /// The highest certified block that a member reported comes without its certificate.
    #[error("base {0} has no certificate")]
    Base(Height),
    /// A member reported a decision, or the latest lock at a height, without the certificate that
    /// proves it.
    #[error(
        "a leader-change report claims a decided or locked block at height {0}, but has no \
         certificate for it"
    )]
    Claim(Height),
}

/// Computes the starting state from a SYNC message, whose signatures must have been verified.
pub(super) fn settle(sync: &Sync, view: &View) -> Result<Settled, SyncError> {
    let opening = view.opening().height;
    let base = base_of(sync.set.iter(), &sync.proofs, opening)?;
    let floor = base
        .as_ref()
        .map_or(opening, |certificate| certificate.ballot.height);

    let by_height = claims_by_height(&sync.set);
    let floor = if mutants::is(Mutant::DecisionProvesBelow) {
        decided_below(&by_height).max(floor)
    } else {
        floor
    };

    // A height up to the base is already certified, so nothing is proposed there again.
    let mut bound = BTreeMap::new();
    for (height, claims) in by_height {
        let digest = bind(&claims, &sync.proofs)?;
        if height > floor && !mutants::is(Mutant::BoundIgnored) {
            bound.insert(height, digest);
        }
    }

    let mut timeouts: Vec<u64> = sync.set.iter().map(|data| data.timeout_us).collect();
    timeouts.sort_unstable_by(|a, b| b.cmp(a));
    let timeout_us = timeouts.get(view.sizes().f).copied().unwrap_or(0);

    Ok(Settled {
        base,
        bound,
        timeout_us,
    })
}

/// Selects the certificates that a new leader must include in its SYNC message. `set` contains the
/// reports that members sent to that leader, and `proofs` contains the reports' certificates.
pub(super) fn needed(set: &[StopData], proofs: &[Certificate], view: &View) -> Vec<Certificate> {
    let mut needed = Vec::new();
    let base = base_of(set.iter(), proofs, view.opening().height);
    needed.extend(base.ok().flatten());

    for claims in claims_by_height(set).values() {
        for claim in claims.iter().filter(|claim| must_be_proved(claim, claims)) {
            // Many members report the same decision or lock, and one certificate proves it for all.
            if let Some(proof) = proofs.iter().find(|proof| proves(proof, claim))
                && !needed.contains(proof)
            {
                needed.push(proof.clone());
            }
        }
    }

    needed
}

/// Groups the locks and decisions in the reports by height.
fn claims_by_height(set: &[StopData]) -> BTreeMap<Height, Vec<&Claim>> {
    let mut by_height: BTreeMap<Height, Vec<&Claim>> = BTreeMap::new();
    for claim in set.iter().flat_map(|data| &data.claims) {
        by_height.entry(claim.height).or_default().push(claim);
    }
    by_height
}

/// Returns whether the certificates in `proofs` prove everything in a member's report (`data`): the
/// member's latest certified block, and each lock and decision.
pub(super) fn is_proved(data: &StopData, proofs: &[Certificate], view: &View) -> bool {
    let has_base = base_of([data].into_iter(), proofs, view.opening().height).is_ok();
    has_base
        && data
            .claims
            .iter()
            .all(|claim| is_believed(claim) || is_proved_by(claim, proofs))
}

/// A deliberate bug for mutation testing, which accepts a lock without its certificate.
fn is_believed(claim: &Claim) -> bool {
    mutants::is(Mutant::UnprovedLock) && !claim.is_decided
}

fn is_proved_by(claim: &Claim, proofs: &[Certificate]) -> bool {
    proofs.iter().any(|proof| proves(proof, claim))
}

/// A deliberate bug for mutation testing, which treats all heights below the highest decision as
/// decided.
fn decided_below(by_height: &BTreeMap<Height, Vec<&Claim>>) -> Height {
    let is_decided = |claims: &&Vec<&Claim>| claims.iter().any(|claim| claim.is_decided);
    let mut decided = by_height.iter().rev();
    let highest = decided.find(|(_, claims)| is_decided(claims));
    highest.map_or(Height(0), |(height, _)| height.minus(1))
}

/// Returns the certificate of the highest block that a report names as its base, or `None` if that
/// is the block that started the view.
fn base_of<'a>(
    set: impl Iterator<Item = &'a StopData>,
    proofs: &[Certificate],
    opening: Height,
) -> Result<Option<Certificate>, SyncError> {
    let Some(highest) = set.max_by_key(|data| data.base) else {
        return Ok(None);
    };

    // Every voter already has the certificate of the block that started the view.
    if highest.base == opening {
        return Ok(None);
    }

    let is_base = |proof: &&Certificate| {
        let ballot = proof.ballot;
        ballot.kind == Kind::Persist
            && ballot.height == highest.base
            && ballot.digest == highest.base_digest
    };
    let proof = proofs.iter().find(is_base).cloned();
    proof.map(Some).ok_or(SyncError::Base(highest.base))
}

/// Returns the digest that must be proposed again at one height, given the locks and decisions that
/// members reported for it.
fn bind(claims: &[&Claim], proofs: &[Certificate]) -> Result<Digest, SyncError> {
    let mut bound: Option<&Claim> = None;
    for claim in claims.iter().filter(|claim| must_be_proved(claim, claims)) {
        if !is_believed(claim) && !is_proved_by(claim, proofs) {
            return Err(SyncError::Claim(claim.height));
        }

        // A decision takes precedence over any lock. All locks from one leader term have the same
        // digest, because two WRITE quorums share a correct committee member.
        if bound.is_none_or(|held| !held.is_decided && claim.is_decided) {
            bound = Some(claim);
        }
    }

    let bound = bound.expect("at least one member must have reported a lock or decision here");
    Ok(bound.lock.digest)
}

/// Returns whether `claim` needs a certificate, given all `claims` for its height. A lock from an
/// earlier term than the latest needs none, because it cannot affect the outcome.
fn must_be_proved(claim: &Claim, claims: &[&Claim]) -> bool {
    let locks = claims.iter().filter(|other| !other.is_decided);
    let regencies = locks.map(|other| other.lock.regency);
    let highest = if mutants::is(Mutant::LowestLock) {
        regencies.min()
    } else {
        regencies.max()
    };

    claim.is_decided || Some(claim.lock.regency) == highest
}

fn proves(proof: &Certificate, claim: &Claim) -> bool {
    let kind = if claim.is_decided {
        Kind::Accept
    } else {
        Kind::Write
    };

    let ballot = proof.ballot;
    ballot.kind == kind
        && ballot.height == claim.height
        && ballot.regency == claim.lock.regency
        && ballot.digest == claim.lock.digest
}
