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
//! A unanimous decision leaves no lock, so the reports of such a view also have each member's
//! latest WRITE. A payload is *witnessed* in term r if n − 2f reports have a WRITE for it from r or
//! later. Two payloads cannot both be witnessed, because n − 2f is a majority of the reports. A
//! witnessed payload takes precedence over a lock from a term before r, and over no other:
//!
//! - If all members wrote a payload in term r, the n − 2f or more correct reporters witness it in r
//!   or later. By induction, a lock on another payload is older than r.
//! - If a quorum accepted a payload in term r, no correct member writes another one after r. One of
//!   the n − 2f witnesses is correct, so another payload is witnessed in r at the latest.
//!
//! A SYNC is invalid if it lacks the certificate for its base, for a reported decision or for a
//! winning lock. Otherwise a faulty member could invent a lock that overrides a decision.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{
    Certificate, Claim, ClaimKind, Height, Kind, Lock, Regency, StopData, View,
};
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
    /// The bound heights whose payload is only witnessed.
    pub(super) witnessed: BTreeSet<Height>,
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
    let mut witnessed = BTreeSet::new();
    for (height, claims) in by_height {
        let proved = strongest_proved(&claims, &sync.proofs, view)?;
        if height <= floor || mutants::is(Mutant::BoundIgnored) {
            continue;
        }

        if let Some(written) = witnessed_write(&claims, view)
            && proved.is_none_or(|claim| overrides(written, claim))
        {
            bound.insert(height, written.digest);
            witnessed.insert(height);
        } else if let Some(claim) = proved {
            bound.insert(height, claim.lock.digest);
        }
    }

    let mut timeouts: Vec<u64> = sync.set.iter().map(|data| data.timeout_us).collect();
    timeouts.sort_unstable_by(|a, b| b.cmp(a));
    let timeout_us = timeouts.get(view.sizes().f).copied().unwrap_or(0);

    Ok(Settled {
        base,
        bound,
        witnessed,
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
            if let Some(proof) = proofs.iter().find(|proof| proves(proof, claim, view))
                && !needed.contains(proof)
            {
                needed.push(proof.clone());
            }
        }
    }

    needed
}

/// Groups the claims in the reports by height.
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
    let is_backed =
        |claim: &Claim| claim.kind == ClaimKind::Written || is_proved_by(claim, proofs, view);
    has_base && data.claims.iter().all(is_backed)
}

fn is_proved_by(claim: &Claim, proofs: &[Certificate], view: &View) -> bool {
    let is_believed = mutants::is(Mutant::UnprovedLock) && claim.kind == ClaimKind::Locked;
    is_believed || proofs.iter().any(|proof| proves(proof, claim, view))
}

/// A deliberate bug for mutation testing, which treats all heights below the highest decision as
/// decided.
fn decided_below(by_height: &BTreeMap<Height, Vec<&Claim>>) -> Height {
    let is_decided =
        |claims: &&Vec<&Claim>| claims.iter().any(|claim| claim.kind == ClaimKind::Decided);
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

/// Returns a decision among the `claims` for one height, or else the lock from the latest term.
fn strongest_proved<'a>(
    claims: &[&'a Claim],
    proofs: &[Certificate],
    view: &View,
) -> Result<Option<&'a Claim>, SyncError> {
    let mut strongest: Option<&Claim> = None;
    for claim in claims.iter().filter(|claim| must_be_proved(claim, claims)) {
        if !is_proved_by(claim, proofs, view) {
            return Err(SyncError::Claim(claim.height));
        }

        // A decision takes precedence over any lock. All locks from one leader term have the same
        // digest, because two WRITE quorums share a correct committee member.
        let is_decided = |claim: &Claim| claim.kind == ClaimKind::Decided;
        if strongest.is_none_or(|held| !is_decided(held) && is_decided(claim)) {
            strongest = Some(claim);
        }
    }
    Ok(strongest)
}

/// Returns the payload that the `claims` for one height witness, and the term in which they do.
fn witnessed_write(claims: &[&Claim], view: &View) -> Option<Lock> {
    if mutants::is(Mutant::WitnessIgnored) {
        return None;
    }

    let mut terms: BTreeMap<Digest, Vec<Regency>> = BTreeMap::new();
    for claim in claims
        .iter()
        .filter(|claim| claim.kind == ClaimKind::Written)
    {
        let Lock { regency, digest } = claim.lock;
        terms.entry(digest).or_default().push(regency);
    }

    let sizes = view.sizes();
    let need = sizes.n - 2 * sizes.f;
    let (digest, mut terms) = terms.into_iter().find(|(_, terms)| terms.len() >= need)?;

    // Faulty members can claim any term, so the oldest of the latest `need` WRITEs counts.
    terms.sort_unstable_by(|a, b| b.cmp(a));
    let regency = if mutants::is(Mutant::WitnessDatedLate) {
        terms[0]
    } else {
        terms[need - 1]
    };
    Some(Lock { regency, digest })
}

/// Returns whether a witnessed payload takes the place of the proved lock or decision `claim`.
fn overrides(witnessed: Lock, claim: &Claim) -> bool {
    let is_rival = claim.kind == ClaimKind::Locked && claim.lock.digest != witnessed.digest;
    if !is_rival || mutants::is(Mutant::LockAlwaysWins) {
        return false;
    }

    witnessed.regency > claim.lock.regency
        || mutants::is(Mutant::WitnessAlwaysWins)
        || (mutants::is(Mutant::WitnessWinsTie) && witnessed.regency == claim.lock.regency)
}

/// Returns whether `claim` needs a certificate, given all `claims` for its height. A lock from an
/// earlier term than the latest needs none, because it cannot affect the outcome.
fn must_be_proved(claim: &Claim, claims: &[&Claim]) -> bool {
    let locks = claims
        .iter()
        .filter(|other| other.kind == ClaimKind::Locked);
    let regencies = locks.map(|other| other.lock.regency);
    let highest = if mutants::is(Mutant::LowestLock) {
        regencies.min()
    } else {
        regencies.max()
    };

    match claim.kind {
        ClaimKind::Decided => true,
        ClaimKind::Locked => Some(claim.lock.regency) == highest,
        ClaimKind::Written => false,
    }
}

fn proves(proof: &Certificate, claim: &Claim, view: &View) -> bool {
    let ballot = proof.ballot;
    let is_of_kind = match claim.kind {
        ClaimKind::Decided => proof.is_decision(view),
        ClaimKind::Locked => ballot.kind == Kind::Write,
        ClaimKind::Written => false,
    };

    is_of_kind
        && ballot.height == claim.height
        && ballot.regency == claim.lock.regency
        && ballot.digest == claim.lock.digest
}
