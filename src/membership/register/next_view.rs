//! The membership register's part in a view change.
//!
//! The register decides when a new view is due, takes a snapshot of the membership list (the
//! *freeze*) from which the next committee is drawn, and applies the reconfiguration block. That
//! block lists the members as they were at the freeze. A member that left before the freeze is
//! removed by that block, and one that left afterwards stays for one more view.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::Feature;
use consortium_blocks::body::{Listed, NextSeat, Reconfiguration};
use consortium_committee::{Candidate, Height, MemberId, SeatKey, ViewId};
use consortium_crypto::Digest;

use super::member::{Certified, Member, Status};
use super::{CommitteeError, Deed, Footing, Register, Slate, Stake, ThresholdKey};

impl Register {
    /// Returns the members that are currently eligible for a committee, and the rules of the draw.
    pub fn footing(&self) -> Footing {
        let stake = |(id, member): (&MemberId, &Member)| {
            if !member.is_drawable() {
                return None;
            }
            let key = member.consensus()?;
            let weight = member.weight;
            Some((*id, Stake { weight, key }))
        };

        Footing {
            members: self.members.iter().filter_map(stake).collect(),
            rules: self.rules,
        }
    }

    /// Returns the members that are currently eligible for a committee.
    pub fn candidates(&self) -> Vec<Candidate> {
        self.footing().candidates()
    }

    /// Draws a committee from the current candidates with `seed`. If there are few candidates, all
    /// of them are selected.
    ///
    /// # Errors
    ///
    /// Returns a [`CommitteeError`] if no committee can be drawn.
    pub fn committee(&self, seed: &Digest) -> Result<Vec<MemberId>, CommitteeError> {
        self.footing().committee(seed)
    }

    /// Returns the list for a reconfiguration block: every member with a vote and a key, in order
    /// of id.
    pub fn listed(&self) -> Vec<Listed> {
        self.members.values().filter_map(Member::listed).collect()
    }

    /// Returns a snapshot of the current list, labelled with `height`.
    pub fn slate(&self, height: Height) -> Slate {
        Slate {
            height,
            listed: self.listed(),
            footing: self.footing(),
        }
    }

    /// Returns the digest of the current membership list. A block includes this digest to fix the
    /// list from which the next committee is drawn.
    pub fn digest(&self) -> Digest {
        self.slate(Height(0)).digest()
    }

    /// Takes the snapshot of the membership list from which the next committee will be drawn. It
    /// replaces any earlier snapshot.
    pub fn freeze(&mut self, height: Height) {
        self.frozen = Some(self.slate(height));
    }

    /// Returns the snapshot of the membership list from which the next committee will be drawn, if
    /// it has been taken.
    pub fn frozen(&self) -> Option<&Slate> {
        self.frozen.as_ref()
    }

    /// Returns the candidates and rules from which the current view was formed.
    pub fn base(&self) -> &Footing {
        &self.base
    }

    /// Returns whether a new view is due. That is the case if a candidate was added or removed, a
    /// candidate's key or weight changed, the rules changed, a member requested a new key, or an
    /// upgrade has brought rules of ordering that only a new view can adopt.
    ///
    /// A member that rejoins triggers a new view only once it has caught up.
    pub fn is_changed(&self) -> bool {
        let now = self.footing();
        let is_new = |(id, stake): (&MemberId, &Stake)| self.base.members.get(id) != Some(stake);
        let goes = |id: &MemberId| {
            let member = self.members.get(id);
            member.is_none_or(|member| !member.status.has_joined() || member.weight == 0)
        };

        !self.renewals.is_empty()
            || self.awaits_unanimity()
            || now.rules != self.base.rules
            || now.members.iter().any(is_new)
            || self.base.members.keys().any(goes)
    }

    /// Returns whether `view` began under a format with unanimous decisions. The answer for a view
    /// never changes, so a committee does not mix two sets of rules.
    pub fn allows_unanimity(&self, view: ViewId) -> bool {
        self.unanimous_from.is_some_and(|first| first <= view)
    }

    fn awaits_unanimity(&self) -> bool {
        self.unanimous_from.is_none() && self.rules_in_effect.has(Feature::UnanimousDecisions)
    }

    /// Gives the view that is just beginning the rules of ordering of the current format.
    pub(super) fn adopt_ordering_rules(&mut self) {
        if self.awaits_unanimity() {
            self.unanimous_from = Some(self.view);
        }
    }

    /// Applies a reconfiguration block: installs the new committee and its keys, and removes the
    /// members that have left.
    ///
    /// The block must already have been validated. Committee entries for unknown members are
    /// ignored. `made` is the result of the threshold key generation, and is used only if the block
    /// names a threshold key.
    pub fn reconfigured(
        &mut self,
        height: Height,
        block: &Reconfiguration,
        made: Option<ThresholdKey>,
    ) {
        let listed: BTreeMap<MemberId, &Listed> = block
            .members
            .iter()
            .map(|member| (MemberId::of(&member.identity), member))
            .collect();
        let seat_key = |seat: &NextSeat| match &seat.fresh {
            Some(fresh) => Some(fresh.key),
            None => listed.get(&seat.member).map(|member| member.admitted.key),
        };

        self.view = block.next;
        self.adopt_ordering_rules();
        self.renewals.clear();
        let seats = block.seats.iter().map(|seat| SeatKey {
            member: seat.member,
            key: seat_key(seat),
        });
        self.seats = seats.collect();

        self.threshold = if block.threshold.is_some() {
            made
        } else {
            None
        };
        self.generation = None;

        let frozen = self.frozen.take();
        let footing = frozen.map_or_else(|| self.footing(), |slate| slate.footing);
        self.base = footing;

        self.renew_keys(block);
        self.seat(height, &listed);
        self.note(height, None, None, Deed::View(block.next));
    }

    /// Records each new committee member's fresh key as its certified consensus key.
    fn renew_keys(&mut self, block: &Reconfiguration) {
        for seat in &block.seats {
            let Some(fresh) = seat.fresh else { continue };
            let Some(member) = self.members.get_mut(&seat.member) else {
                continue;
            };

            // Record the key from this block only if the member has not replaced its key in the
            // meantime. The member may have rejoined with a newer key after this committee's
            // candidates were fixed. In that case, it no longer has the secret for the key in this
            // block.
            let stake = self.base.members.get_mut(&seat.member);
            let before = stake.map(|stake| std::mem::replace(&mut stake.key, fresh.key));
            if before.is_none() || before == member.consensus() {
                member.key = Some(Certified {
                    proof: fresh,
                    view: block.next,
                    assemble: block.assemble.1,
                });
            }
        }
    }

    fn seat(&mut self, height: Height, listed: &BTreeMap<MemberId, &Listed>) {
        let seated: BTreeSet<MemberId> = self.seats.iter().map(|seat| seat.member).collect();
        let mut gone = Vec::new();
        for (id, member) in &mut self.members {
            member.is_seated = seated.contains(id);
            match member.status {
                Status::CaughtUp if member.is_seated => member.status = Status::Seated,
                Status::Seated if !member.is_seated => member.status = Status::CaughtUp,
                Status::Leaving | Status::Excluded if !listed.contains_key(id) => {
                    gone.push(*id);
                }
                Status::Invited
                | Status::Joining
                | Status::CaughtUp
                | Status::Seated
                | Status::Leaving
                | Status::Excluded => {}
            }
        }

        for id in gone {
            self.drop_member(height, None, id);
        }
    }
}
