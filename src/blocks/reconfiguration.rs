//! Validates reconfiguration blocks and the fresh consensus keys in them.
//!
//! Members use a new consensus key in each view (epoch) and erase the old one. An attacker who
//! later compromises former committee members therefore cannot fork the chain from an old view.
//! This is the key-forgetting protocol of SMaRtChain (Bessani et al., 2020). A member that does not
//! provide a fresh key in time keeps its existing key, so that it cannot block the view change.
//!
//! A valid reconfiguration satisfies these rules:
//! - Every member of the next committee has a key.
//! - At least n − f keys are fresh, each with a proof of possession and a signature by the member's
//!   identity key.
//! - At most f members of the outgoing committee keep their old keys, so those keys cannot form a
//!   quorum. Here f is the fault threshold of the outgoing or the next committee, whichever is
//!   smaller.
//!
//! `fsm::view` collects the keys. `consortium::ledger` makes the checks that depend on state: the
//! block must match the member list and the committee that was last announced.

use std::collections::BTreeMap;

use consortium_committee::{KeyProof, MemberId, Opening, SeatKey, Sizes, View, ViewError, ViewId};
use consortium_crypto::{Check, Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::body::{Listed, NextSeat, Reconfiguration};

/// A request for fresh consensus keys, made by the block that announces the next committee. Each
/// member signs the request together with its new key, which ties the key to that announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Call {
    /// The ID of the next view.
    pub next: ViewId,
    /// The header digest of the block that announced the next committee.
    pub assemble: Digest,
}

/// A member's fresh consensus key for the next view, which it sends to the current committee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextKey {
    /// The request for fresh keys that this key answers.
    pub call: Call,
    /// The member's identity key.
    pub identity: PublicKey,
    /// The consensus key and its proofs.
    pub proof: KeyProof,
}

impl NextKey {
    /// Returns the ID of the member that owns the key.
    pub fn member(&self) -> MemberId {
        MemberId::of(&self.identity)
    }

    /// Returns the two signatures that the caller must verify.
    pub fn checks(&self, chain: &Digest) -> [Check; 2] {
        let Call { next, assemble } = self.call;
        self.proof.checks(chain, next, &assemble, &self.identity)
    }
}

/// The reason why a reconfiguration is invalid. The leader that proposed it is faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigurationError {
    /// The new view is not the successor of the current view.
    #[error("the block starts view {got}, but the next view must be {want}")]
    OtherView {
        /// The view that the block would start.
        got: ViewId,
        /// The successor of the current view.
        want: ViewId,
    },
    /// A member of the next committee is not in the block's member list.
    #[error("member {member} is on the next committee but is not in the member list")]
    Unlisted {
        /// The unlisted member.
        member: MemberId,
    },
    /// There are fewer than n − f fresh keys.
    #[error("the next committee has {have} new consensus keys, but {need} are needed")]
    TooFewFresh {
        /// The number of fresh keys.
        have: usize,
        /// The required number, n − f.
        need: usize,
    },
    /// Too many members of the outgoing committee keep their old consensus keys.
    #[error(
        "{carried} members of the outgoing committee keep their old consensus keys, but at most \
         {most} may do so"
    )]
    TooManyCarried {
        /// The number of members that keep their old keys.
        carried: usize,
        /// The limit, which is the fault threshold f of the outgoing or the next committee,
        /// whichever is smaller.
        most: usize,
    },
    /// The listed members and keys do not form a valid committee.
    #[error(transparent)]
    View(#[from] ViewError),
}

impl Reconfiguration {
    /// Returns the request for fresh consensus keys that this block answers. The proofs of each
    /// fresh key must sign that request.
    pub fn call(&self) -> Call {
        Call {
            next: self.next,
            assemble: self.assemble.1,
        }
    }

    fn listed(&self) -> BTreeMap<MemberId, &Listed> {
        let ids = self
            .members
            .iter()
            .map(|listed| MemberId::of(&listed.identity));
        ids.zip(&self.members).collect()
    }

    /// Returns the members of the next committee in order. A committee member that is missing from
    /// the block's member list is skipped. Such a block is invalid, and [`Reconfiguration::view`]
    /// rejects it.
    pub fn seated(&self) -> impl Iterator<Item = &Listed> {
        let listed = self.listed();
        let seats = self.seats.iter();
        seats.filter_map(move |seat| listed.get(&seat.member).copied())
    }

    /// Returns whether `member` is on the next committee and keeps its existing key instead of a
    /// fresh one.
    pub fn carries(&self, member: &MemberId) -> bool {
        self.seats
            .iter()
            .any(|seat| seat.member == *member && seat.fresh.is_none())
    }

    /// Returns the view that this reconfiguration starts. `opening` identifies the reconfiguration
    /// block itself.
    ///
    /// # Errors
    ///
    /// Fails if a committee member is not in the member list, or the committee is invalid.
    pub fn view(&self, chain: &Digest, opening: Opening) -> Result<View, ReconfigurationError> {
        let listed = self.listed();
        let mut seats = Vec::with_capacity(self.seats.len());
        for NextSeat { member, fresh } in &self.seats {
            let member = *member;
            let certified = listed.get(&member);
            let certified = certified.ok_or(ReconfigurationError::Unlisted { member })?;
            let key = Some(fresh.unwrap_or(certified.admitted).key);
            seats.push(SeatKey { member, key });
        }

        // The block's digest is a suitable seed because it is not known until the block is built.
        let view = View::new(self.next, *chain, seats, &opening.digest)?;
        Ok(view.opened_by(opening))
    }

    /// Runs all stateless checks against the outgoing view (`ending`), and returns the key proofs
    /// that the caller must verify.
    ///
    /// # Errors
    ///
    /// Fails if the block does not start the next view, or violates the rules for the committee and
    /// its fresh keys.
    pub fn checks(&self, ending: &View) -> Result<Vec<Check>, ReconfigurationError> {
        let got = self.next;
        let want = ending.id().next();
        if got != want {
            return Err(ReconfigurationError::OtherView { got, want });
        }

        // The view is built only to check that its committee is valid, so any opening will do.
        self.view(ending.chain(), Opening::default())?;

        let sizes = Sizes::of(self.seats.len());
        let have = self
            .seats
            .iter()
            .filter(|seat| seat.fresh.is_some())
            .count();
        let need = sizes.n - sizes.f;
        if have < need {
            return Err(ReconfigurationError::TooFewFresh { have, need });
        }

        // A member that was not on the outgoing committee has no key that could sign for it.
        let carriers = self.seats.iter().filter(|seat| seat.fresh.is_none());
        let carried = carriers.filter(|seat| ending.seat_of(&seat.member).is_some());
        let carried = carried.count();
        let most = sizes.f.min(ending.sizes().f);
        if carried > most {
            return Err(ReconfigurationError::TooManyCarried { carried, most });
        }

        let call = self.call();
        let listed = self.listed();
        let mut checks = Vec::new();
        for NextSeat { member, fresh } in &self.seats {
            if let Some(proof) = *fresh
                && let Some(listed) = listed.get(member)
            {
                let identity = listed.identity;
                let key = NextKey {
                    call,
                    identity,
                    proof,
                };
                checks.extend(key.checks(ending.chain()));
            }
        }
        Ok(checks)
    }
}
