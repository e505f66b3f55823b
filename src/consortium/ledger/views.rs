//! Determines from the decided blocks which step of a view change is due, and which control blocks
//! take effect.
//!
//! A view change has three steps, each of which is a *control block*. A *freeze* block fixes the
//! membership list, an *assemble* block selects the next committee, and a *reconfiguration* block
//! installs that committee. `docs/internals/protocol.md` describes them. Deadlines are counted in
//! blocks, so that all members agree on them.
//!
//! Members vote on a control block without consulting the ledger's state. A faulty leader can
//! therefore get a control block decided at the wrong time. The ledger applies such a block as an
//! empty block.
//!
//! Invariants:
//! - A view ends with the first reconfiguration block that has the same membership list and
//!   committee as the latest assemble block. Tested by
//!   `the_first_answer_to_the_newest_assemble_block_ends_the_view`.
//! - A header contains the digest of a control block's body only if that block took effect. A
//!   certified reconfiguration header therefore proves that its view has ended. Enforced by
//!   `effective`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::body::{Assemble, Beacon, Freeze, NextSeat, Reconfiguration};
use consortium_blocks::{BlockRef, Body};
use consortium_committee::{Height, MemberId, SEATS_MAX, Sizes, ViewId};
use consortium_crypto::{Digest, Domain, Hasher, threshold};
use consortium_machine::mutants::{self, Mutant};
use consortium_membership::register::{Footing, Register, Stage, ThresholdKey};
use serde::{Deserialize, Serialize};

use super::Ledger;

/// Chooses the next committee when it should be drawn at random but no random beacon is available.
///
/// The current committee members stay, except those that are no longer eligible. If that would
/// remove more than f of them, the next committee consists of all eligible members of the ledger
/// instead. If those are too many for a committee, returns `None`, and the current view continues.
fn kept(register: &Register, footing: &Footing) -> Option<Vec<MemberId>> {
    let seats = register.seats().iter().map(|seat| seat.member);
    let sizes = Sizes::of(seats.len());
    let kept: Vec<MemberId> = seats
        .filter(|id| footing.members.contains_key(id))
        .collect();
    if kept.len() >= sizes.n - sizes.f {
        return Some(kept);
    }

    let all = footing.members.keys().copied();
    (footing.members.len() <= SEATS_MAX).then(|| all.collect())
}

/// The effect of a control block, which is a block that the ledger itself requires and that
/// contains no transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The membership list from which the next committee will be drawn is fixed.
    Frozen,
    /// The next committee is named, and its members must create keys.
    Assembled,
    /// The view has ended with this block.
    Reconfigured,
    /// A snapshot has become a checkpoint, so the blocks before it can be pruned.
    Checkpointed,
}

/// The step of a view change that the next block should take, instead of carrying transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// The next block should have exactly this body.
    Body(Body),
    /// The next block should select the next committee, drawn with the random beacon. The reference
    /// identifies the earlier block that fixed the list of candidates for this draw.
    Draw(BlockRef),
}

/// The next committee, after a block has selected it and before it takes over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced {
    /// The block that selected this committee.
    pub at: BlockRef,
    /// The members, in order of their index in the committee.
    pub committee: Vec<MemberId>,
}

/// The current view, and the progress towards the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Views {
    /// The view that orders the next block.
    pub present: ViewId,
    /// The block that opened the view.
    pub opening: BlockRef,
    /// The next committee, if a block of this view has selected one. A later selection replaces an
    /// earlier one.
    pub announced: Option<Announced>,
    /// The block that froze the membership list. It is set only until the next committee has been
    /// drawn from that list.
    pub frozen: Option<BlockRef>,
}

impl Views {
    /// Returns the state for view 0, which the genesis block opens.
    pub(super) fn genesis(opening: BlockRef) -> Self {
        Self {
            present: ViewId(0),
            opening,
            announced: None,
            frozen: None,
        }
    }

    /// Adds this state to the ledger's state digest.
    pub(super) fn hash_into(&self, hasher: &mut Hasher) {
        let announced = self.announced.as_ref().map(|announced| announced.at);
        hasher.update(&self.present.0.to_le_bytes());
        for block_ref in [Some(self.opening), announced, self.frozen] {
            let BlockRef { height, digest } = block_ref.unwrap_or_default();
            hasher.update(&height.0.to_le_bytes());
            hasher.update(digest.as_bytes());
        }
    }

    /// Returns whether the block at `height` should start a view change. A view change also starts
    /// again if the selected committee has not sent its keys in time.
    fn is_due(&self, height: Height, register: &Register) -> bool {
        let rules = register.present_rules();
        match &self.announced {
            Some(announced) => height > announced.at.height.plus(register.answer_blocks()),
            None => {
                let age = height.0 - self.opening.height.0;
                let lasts = rules.rotation_blocks;
                (lasts > 0 && age >= lasts.into()) || register.is_changed()
            }
        }
    }

    /// Returns the step of a view change that the block at `height` should take, if any.
    ///
    /// A sampled committee is drawn with a random beacon, because the leader could manipulate a
    /// seed that came from the chain alone. If the committee has no threshold key, or the beacon
    /// does not arrive in time, [`kept`] selects the committee instead.
    pub(super) fn due(&self, height: Height, register: &Register) -> Option<Due> {
        if let Some(frozen) = self.frozen
            && height <= frozen.height.plus(register.beacon_blocks())
        {
            return Some(Due::Draw(frozen));
        }
        if self.frozen.is_none() && !self.is_due(height, register) {
            return None;
        }

        let footing = register.footing();
        let is_everyone = footing.is_everyone().ok()?;
        if !is_everyone && self.frozen.is_none() && register.threshold().is_some() {
            let next = self.present.next();
            let list = register.digest();
            return Some(Due::Body(Body::Freeze(Freeze { next, list })));
        }

        let seed = self.seed();
        let committee = if is_everyone {
            footing.committee(&seed).ok()?
        } else {
            kept(register, &footing)?
        };
        if committee.is_empty() {
            return None;
        }

        let assemble = self.assemble(None, seed, committee);
        Some(Due::Body(Body::Assemble(assemble)))
    }

    fn assemble(&self, beacon: Option<Beacon>, seed: Digest, committee: Vec<MemberId>) -> Assemble {
        Assemble {
            next: self.present.next(),
            beacon,
            seed,
            committee,
        }
    }

    /// Verifies the beacon `signature` over the block that froze the membership list, and draws the
    /// committee from it. Returns `None` if the signature is invalid. This is expensive, because it
    /// computes a pairing.
    fn drawn(&self, signature: &Bytes, register: &Register) -> Option<Assemble> {
        let freeze = self.frozen?;
        let key = register.threshold()?;
        let statement = Beacon::statement(register.chain(), self.present, &freeze);
        if !threshold::is_signed(key.public(), signature, statement.as_slice()) {
            return None;
        }

        let signature = signature.clone();
        let beacon = Beacon { freeze, signature };
        let seed = beacon.seed();
        let committee = register.frozen()?.footing.committee(&seed).ok()?;
        Some(self.assemble(Some(beacon), seed, committee))
    }

    /// Returns the seed that determines the order of the committee members when there is no random
    /// draw. The seed may be predictable, because it does not decide who is on the committee.
    fn seed(&self) -> Digest {
        let before = self.announced.as_ref().map(|announced| announced.at.digest);
        let mut hasher = Hasher::new(Domain::Ring);
        hasher.update(self.opening.digest.as_bytes());
        hasher.update(&self.present.next().0.to_le_bytes());
        hasher.update(before.unwrap_or_default().as_bytes());
        hasher.finish()
    }

    /// Builds the reconfiguration block body that installs the selected committee. `seats` lists
    /// the new committee members and their keys. `made` is the newly generated threshold key, which
    /// is included only if enough of those members hold shares of it.
    fn reconfiguration(
        &self,
        seats: Vec<NextSeat>,
        register: &Register,
        made: Option<&ThresholdKey>,
    ) -> Option<Reconfiguration> {
        let announced = self.announced.as_ref()?;
        let threshold = made.filter(|key| key.is_held(&seats));
        Some(Reconfiguration {
            next: self.present.next(),
            assemble: (announced.at.height, announced.at.digest),
            members: register.frozen()?.listed.clone(),
            seats,
            threshold: threshold.map(|key| key.public().clone()),
        })
    }

    /// Returns whether the members listed in `seats` are the announced committee.
    fn is_named(&self, seats: &[NextSeat]) -> bool {
        let seats = seats.iter().map(|seat| &seat.member);
        let announced = self.announced.as_ref();
        announced.is_some_and(|announced| seats.eq(&announced.committee))
    }

    /// Applies a block's body, which must have passed [`Ledger::effective`].
    pub(super) fn apply(&mut self, block_ref: BlockRef, body: &Body) -> Option<Effect> {
        match body {
            Body::Freeze(_) => {
                self.frozen = Some(block_ref);
                Some(Effect::Frozen)
            }
            Body::Assemble(assemble) => {
                self.frozen = None;
                self.announced = Some(Announced {
                    at: block_ref,
                    committee: assemble.committee.clone(),
                });
                Some(Effect::Assembled)
            }
            Body::Reconfiguration(body) => {
                assert!(
                    self.announced.is_some(),
                    "an earlier block must have named the next committee"
                );
                assert_eq!(body.next, self.present.next(), "no view may be skipped");

                *self = Self {
                    present: body.next,
                    ..Self::genesis(block_ref)
                };
                Some(Effect::Reconfigured)
            }
            Body::Checkpoint(_) => Some(Effect::Checkpointed),
            Body::Genesis(_) | Body::Transactions(_) => None,
        }
    }
}

impl Ledger {
    /// Returns the step of a view change that the next block should take, if any: freezing the
    /// membership list or selecting the next committee.
    pub fn due(&self) -> Option<&Due> {
        self.due.as_ref()
    }

    /// Draws the next committee from the beacon `signature`, and returns the block body that
    /// announces it. Returns `None` if the signature is invalid.
    pub fn drawn(&self, signature: &Bytes) -> Option<Assemble> {
        self.parts.views.drawn(signature, &self.register)
    }

    /// Returns the body to apply for a decided block. This is normally `body` itself. For an
    /// invalid or outdated control block, such as a reconfiguration that is not due, it is an empty
    /// body.
    ///
    /// Members vote on control blocks without consulting the ledger's state. A faulty leader can
    /// therefore get a reconfiguration decided that names any committee it likes. If we applied
    /// that body, the block's certificate would look like proof that the view had ended.
    pub(crate) fn effective(&self, body: Body) -> Body {
        let views = &self.parts.views;
        let register = &self.register;
        let has_effect = match (&body, &self.due) {
            (Body::Freeze(_), due) => *due == Some(Due::Body(body.clone())),
            (Body::Assemble(assemble), Some(Due::Draw(_))) => {
                let beacon = assemble.beacon.as_ref();
                let drawn = beacon.and_then(|beacon| views.drawn(&beacon.signature, register));
                drawn.as_ref() == Some(assemble)
            }
            (Body::Assemble(_), due) => *due == Some(Due::Body(body.clone())),
            (Body::Reconfiguration(body), _) => self.ends_view(body),
            (Body::Checkpoint(body), _) => self.parts.snapshots.takes(body),
            (Body::Genesis(_) | Body::Transactions(_), _) => true,
        };

        if has_effect {
            body
        } else {
            Body::Transactions(Vec::new())
        }
    }

    /// Recomputes which step of a view change the next block should take, after the state has
    /// changed.
    pub(super) fn look_ahead(&mut self) {
        let next = self.height().next();
        self.due = self.parts.views.due(next, &self.register);

        let generation = self.register.generation();
        match generation.filter(|generation| generation.stage(next) == Stage::Over) {
            // The key cannot change once its generation is over.
            Some(_) if self.made.is_some() => {}
            Some(generation) => self.made = generation.key(next).map(Arc::new),
            None => self.made = None,
        }
    }

    /// Returns whether the next block may end the view. The next committee must have been selected,
    /// and the membership list must not have been frozen again since then. Any threshold key
    /// generation must also be over.
    pub fn may_reconfigure(&self) -> bool {
        let views = &self.parts.views;
        let is_open = views.announced.is_some() && views.frozen.is_none();
        is_open && !self.register.is_generating(self.height().next())
    }

    /// Returns the reconfiguration that ends the view and installs the committee `seats`, if the
    /// view may end now.
    pub fn reconfiguration(&self, seats: Vec<NextSeat>) -> Option<Reconfiguration> {
        let views = &self.parts.views;
        if !self.may_reconfigure() || !views.is_named(&seats) {
            return None;
        }

        views.reconfiguration(seats, &self.register, self.made.as_deref())
    }

    /// Returns whether the reconfiguration `body` ends the view. The body must refer to the block
    /// that most recently selected a committee. It must also have the same committee and membership
    /// list as that block.
    fn ends_view(&self, body: &Reconfiguration) -> bool {
        let Some(mut answer) = self.reconfiguration(body.seats.clone()) else {
            return false;
        };

        if mutants::is(Mutant::AnyList) {
            answer.members = body.members.clone();
        }
        if mutants::is(Mutant::AnyAssemble) {
            answer.assemble = body.assemble;
        }

        answer == *body
    }

    /// Returns the current view and the progress towards the next one.
    pub fn views(&self) -> &Views {
        &self.parts.views
    }
}
