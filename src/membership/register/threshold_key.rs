//! Distributed generation of the next committee's threshold key, without a trusted dealer.
//!
//! This is the joint Feldman protocol (Pedersen, 1991), with the ledger as its broadcast channel.
//! Members publish encryption keys, then dealings, then complaints about invalid shares. Each stage
//! ends when enough members have contributed or when a fraction of the allowed blocks has passed,
//! so the result depends only on the chain. `crypto::threshold` implements the arithmetic.
//!
//! ```text
//! keys --all, or a quarter of the wait--> dealing --enough, or a half--> judging
//!                                       judging --all, or three quarters--> over
//! ```
//!
//! Invariants:
//! - A key is used only if n − f members confirm valid shares and join the new committee. At least
//!   f + 1 of those are correct, which is enough to sign. Tested by
//!   `a_key_is_held_only_by_seats_with_the_keys_that_it_was_made_for`.
//! - Anyone can verify a complaint. Enforced by `judge`.
//! - The key combines f + 1 dealings without a valid complaint, so at least one dealer is correct.
//!   Tested by `a_dealer_that_is_shown_to_have_dealt_wrongly_is_left_out`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::body::NextSeat;
use consortium_blocks::{BlockRef, Call};
use consortium_committee::{Height, MemberId, Sizes, ViewId, Voter};
use consortium_crypto::threshold::{Party, Receiver, Terms};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey, SecretKey, SignBytes};
use serde::{Deserialize, Serialize};

use super::operation::{Complaint, Step};
use super::{Done, Footing, Operation, Place, Refusal, Register};

/// The maximum total size of the members' contributions (dealings) to one threshold key. Even the
/// largest committee stays below this limit.
pub const DEALINGS_BYTES_MAX: usize = 3 << 20;

/// A new committee has a limited number of blocks in which to send its keys. If it must also
/// generate a threshold key, that limit is multiplied by this factor, because each of the three
/// stages needs a transaction from every member. If all members respond, key generation takes only
/// a few blocks.
pub(super) const STEPS_TIMES: u32 = 16;

/// The current stage of key generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Members publish the keys to which their shares will be encrypted.
    Keys,
    /// Members publish dealings.
    Dealing,
    /// Members verify their shares and complain about invalid ones.
    Judging,
    /// No more contributions are accepted.
    Over,
}

/// A threshold key generation in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    call: Call,
    /// The height of the block that selected the committee. Key generation must finish within
    /// `wait` blocks of it.
    from: Height,
    wait: u64,
    committee: Vec<MemberId>,
    context: Digest,
    /// The members' encryption keys, by their index in the committee.
    pub(super) keys: BTreeMap<u16, Bytes>,
    /// The dealings, by the dealer's index in the committee.
    dealings: BTreeMap<u16, Bytes>,
    /// The members that have checked their shares, by committee index. The value says whether all
    /// of the member's complaints were valid.
    judged: BTreeMap<u16, bool>,
    /// The dealers against which there is a valid complaint.
    guilty: BTreeSet<u16>,
    /// The committee indexes of the members that sent an invalid key or dealing. They get no second
    /// attempt, because checking an attempt costs every member expensive pairing computations.
    spoilt: BTreeSet<u16>,
}

/// A committee's threshold key. It includes the dealings (the members' encrypted contributions),
/// from which each member derives its secret share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThresholdKey {
    context: Digest,
    degree: usize,
    receivers: Vec<Receiver>,
    /// The committee indexes of the members that verified their shares and made no false complaint.
    pub(super) holders: BTreeSet<u16>,
    public: Bytes,
    /// The dealings that make up the key, by the dealer's index in the committee.
    pub(super) dealings: Vec<(u16, Bytes)>,
}

impl Generation {
    /// Starts key generation for the committee that was selected by the block at height `from`,
    /// with a deadline of `wait` blocks.
    pub(super) fn new(
        chain: &Digest,
        call: Call,
        from: Height,
        wait: u64,
        committee: &[MemberId],
    ) -> Self {
        let mut hasher = Hasher::new(Domain::Threshold);
        hasher.update(chain.as_bytes());
        hasher.update(&call.next.0.to_le_bytes());
        hasher.update(call.assemble.as_bytes());

        Self {
            call,
            from,
            wait,
            committee: committee.to_vec(),
            context: hasher.finish(),
            keys: BTreeMap::new(),
            dealings: BTreeMap::new(),
            judged: BTreeMap::new(),
            guilty: BTreeSet::new(),
            spoilt: BTreeSet::new(),
        }
    }

    fn sizes(&self) -> Sizes {
        Sizes::of(self.committee.len())
    }

    /// Returns n − f. That many members must publish an encryption key and later confirm their
    /// shares for key generation to succeed.
    fn need(&self) -> usize {
        self.sizes().n - self.sizes().f
    }

    /// Returns how many dealings (members' contributions to the key) are accepted. The limit is
    /// 2f + 1, so that f + 1 valid dealings remain even if f are invalid.
    fn dealings_max(&self) -> usize {
        (2 * self.sizes().f + 1).min(self.keys.len())
    }

    /// Returns the view that this key is for, and the digest of the block that selected its
    /// committee.
    pub fn call(&self) -> Call {
        self.call
    }

    /// Returns the stage that applies to operations in the block at `height`.
    pub fn stage(&self, height: Height) -> Stage {
        let until = |quarters: u64| self.from.plus(self.wait * quarters / 4);
        if self.keys.len() < self.committee.len() && height <= until(1) {
            Stage::Keys
        } else if self.keys.len() < self.need() {
            Stage::Over
        } else if self.dealings.len() < self.dealings_max() && height <= until(2) {
            Stage::Dealing
        } else if self.dealings.len() <= self.sizes().f {
            Stage::Over
        } else if self.judged.len() < self.keys.len() && height <= until(3) {
            Stage::Judging
        } else {
            Stage::Over
        }
    }

    fn receivers(&self) -> Vec<Receiver> {
        let keys = self.keys.iter();
        keys.map(|(seat, key)| receiver(*seat, key)).collect()
    }

    fn terms<'a>(&'a self, receivers: &'a [Receiver]) -> Terms<'a> {
        Terms {
            context: &self.context,
            degree: self.sizes().f,
            receivers,
        }
    }

    fn seat_of(&self, member: &MemberId) -> Option<u16> {
        let seat = self.committee.iter().position(|named| named == member)?;
        u16::try_from(seat).ok()
    }

    /// Returns the contribution that `member` should submit for the block at `height`, if any.
    /// `secret` is its new consensus key for the next view.
    pub fn owed(&self, member: &MemberId, secret: &SecretKey, height: Height) -> Option<Operation> {
        let seat = self.seat_of(member)?;
        if !self.takes(seat, self.stage(height)) {
            return None;
        }

        let party = Party::new(secret, &self.context);
        let receivers = self.receivers();
        let terms = self.terms(&receivers);
        let key = party.key(seat)?;
        let is_ours = self
            .keys
            .get(&seat)
            .is_some_and(|point| key.starts_with(point));

        let step = match self.stage(height) {
            Stage::Keys => Step::Key(key),
            Stage::Dealing if is_ours => Step::Deal(party.deal(&terms, seat)?),
            Stage::Judging if is_ours => {
                let place = receivers
                    .iter()
                    .position(|receiver| receiver.seat == seat)?;
                let wrong = self.dealings.iter().filter_map(|(dealer, dealing)| {
                    let opening = party.complaint(&terms, *dealer, dealing, place)?;
                    let dealer = *dealer;
                    Some(Complaint { dealer, opening })
                });
                Step::Judge(wrong.collect())
            }
            Stage::Dealing | Stage::Judging | Stage::Over => return None,
        };
        Some(Operation::Threshold(self.call, step))
    }

    /// Returns whether `stage` still expects a contribution from the member with the committee
    /// index `seat`.
    fn takes(&self, seat: u16, stage: Stage) -> bool {
        let is_in = self.keys.contains_key(&seat) && !self.spoilt.contains(&seat);
        match stage {
            Stage::Keys => !self.keys.contains_key(&seat) && !self.spoilt.contains(&seat),
            Stage::Dealing => is_in && !self.dealings.contains_key(&seat),
            Stage::Judging => is_in && !self.judged.contains_key(&seat),
            Stage::Over => false,
        }
    }

    fn take(&mut self, height: Height, seat: u16, step: Step) -> Result<Done, Refusal> {
        let stage = self.stage(height);
        if step.stage() != stage || !self.takes(seat, stage) {
            return Err(Refusal::NotAsked);
        }

        let receivers = self.receivers();
        let terms = self.terms(&receivers);
        let is_good = match step {
            Step::Key(key) => match terms.key_of(seat, &key) {
                Some(point) => self.keys.insert(seat, point).is_none(),
                None => false,
            },
            Step::Deal(dealing) => {
                terms.is_dealing(seat, &dealing) && self.dealings.insert(seat, dealing).is_none()
            }
            Step::Judge(complaints) => return Ok(self.judge(&receivers, seat, &complaints)),
        };

        if is_good {
            Ok(Done::Effective)
        } else {
            self.spoilt.insert(seat);
            Ok(Done::Fell)
        }
    }

    /// Processes one member's complaints about the secret shares that it received. Each valid
    /// complaint disqualifies the share's sender (the dealer). Processing stops at the first
    /// invalid complaint, and the complaining member then does not count as holding a share. Its
    /// earlier valid complaints still apply.
    fn judge(&mut self, receivers: &[Receiver], seat: u16, complaints: &[Complaint]) -> Done {
        let place = receivers.iter().position(|receiver| receiver.seat == seat);
        let place = place.expect("a member that checks its shares must have published a key");

        let mut all_hold = true;
        for Complaint { dealer, opening } in complaints {
            let terms = self.terms(receivers);
            let convicts = |dealing: &Bytes| terms.convicts(*dealer, dealing, place, opening);
            let is_known = self.guilty.contains(dealer);
            if !is_known && !self.dealings.get(dealer).is_some_and(convicts) {
                all_hold = false;
                break;
            }
            self.guilty.insert(*dealer);
        }

        self.judged.insert(seat, all_hold);
        if all_hold {
            Done::Effective
        } else {
            Done::Fell
        }
    }

    /// Returns the key if generation has finished by `height` and succeeded. This costs (f + 1)²
    /// curve point operations.
    pub fn key(&self, height: Height) -> Option<ThresholdKey> {
        let f = self.sizes().f;
        let receivers = self.receivers();
        let good = self.judged.iter().filter(|(_, holds)| **holds);
        let holders: BTreeSet<u16> = good.map(|(seat, _)| *seat).collect();
        let is_over = self.stage(height) == Stage::Over;

        let valid = self
            .dealings
            .iter()
            .filter(|(dealer, _)| !self.guilty.contains(dealer));
        let dealings = valid.map(|(dealer, dealing)| (*dealer, dealing.clone()));
        let dealings: Vec<(u16, Bytes)> = dealings.take(f + 1).collect();

        if !is_over || holders.len() < self.need() || dealings.len() <= f {
            return None;
        }

        let dealt = dealings.iter().map(|(_, dealing)| &dealing[..]);
        let public = self.terms(&receivers).public(dealt)?;
        Some(ThresholdKey {
            context: self.context,
            degree: f,
            receivers,
            holders,
            public,
            dealings,
        })
    }

    /// Feeds this state into the digest by which members compare their states.
    pub(super) fn hash_into(&self, hasher: &mut Hasher) {
        hasher.update(self.context.as_bytes());
        hasher.update(&self.from.0.to_le_bytes());
        hasher.update(&self.wait.to_le_bytes());

        for parts in [&self.keys, &self.dealings] {
            hasher.update(&(parts.len() as u64).to_le_bytes());
            for (seat, bytes) in parts {
                hasher.update(&seat.to_le_bytes());
                hasher.update(&(bytes.len() as u64).to_le_bytes());
                hasher.update(bytes);
            }
        }

        hasher.update(&(self.judged.len() as u64).to_le_bytes());
        for (seat, holds) in &self.judged {
            hasher.update(&seat.to_le_bytes());
            hasher.update(&[(*holds).into()]);
        }

        for seats in [&self.guilty, &self.spoilt] {
            hasher.update(&(seats.len() as u64).to_le_bytes());
            for seat in seats {
                hasher.update(&seat.to_le_bytes());
            }
        }
    }
}

fn receiver(seat: u16, key: &Bytes) -> Receiver {
    let key = key.clone();
    Receiver { seat, key }
}

impl ThresholdKey {
    /// Returns the public key as it appears in a reconfiguration block.
    pub fn public(&self) -> &Bytes {
        &self.public
    }

    /// Returns the number of shares needed for a signature.
    pub fn need(&self) -> usize {
        self.degree + 1
    }

    /// Returns whether at least n − f members of the committee `seats` can use their share of this
    /// key. A member needs the secret of its new consensus key to derive its share. A member that
    /// enters the committee with its old consensus key does not have that secret, so it does not
    /// count.
    pub fn is_held(&self, seats: &[NextSeat]) -> bool {
        let sizes = Sizes::of(seats.len());
        let is_holder = |(seat, _): &(u16, &NextSeat)| self.holders.contains(seat);
        let holders = (0..).zip(seats).filter(is_holder);
        holders.filter(|(_, seat)| seat.fresh.is_some()).count() >= sizes.n - sizes.f
    }

    /// Returns `voter`'s signature share for `statement`, or `None` if that member holds no share
    /// of the key.
    pub fn share(&self, voter: &Voter, statement: &SignBytes) -> Option<Bytes> {
        let of_seat = |receiver: &Receiver| receiver.seat == voter.seat().0;
        let place = self.receivers.iter().position(of_seat)?;

        let terms = Terms {
            context: &self.context,
            degree: self.degree,
            receivers: &self.receivers,
        };
        if !self.holders.contains(&voter.seat().0) {
            return None;
        }

        let dealings = self
            .dealings
            .iter()
            .map(|(dealer, dealing)| (*dealer, &dealing[..]));
        voter.share(&terms, dealings, place, statement)
    }
}

impl Step {
    /// Returns the stage in which this contribution is accepted.
    fn stage(&self) -> Stage {
        match self {
            Step::Key(_) => Stage::Keys,
            Step::Deal(_) => Stage::Dealing,
            Step::Judge(_) => Stage::Judging,
        }
    }
}

impl ThresholdKey {
    /// Feeds this key into the digest by which members compare their states.
    pub(super) fn hash_into(&self, hasher: &mut Hasher) {
        hasher.update(self.context.as_bytes());
        hasher.update(&self.public);
        for seat in &self.holders {
            hasher.update(&seat.to_le_bytes());
        }
        for (dealer, dealing) in &self.dealings {
            hasher.update(&dealer.to_le_bytes());
            hasher.update(dealing);
        }
    }
}

impl Register {
    /// Returns the key generation in progress for the next committee, if any.
    pub fn generation(&self) -> Option<&Generation> {
        self.generation.as_ref()
    }

    /// Returns the current committee's threshold key, if it has one.
    pub fn threshold(&self) -> Option<&ThresholdKey> {
        self.threshold.as_ref()
    }

    /// Returns whether the ledger needs threshold keys. It needs them if the current or a future
    /// committee is a random sample of the members, rather than all of them.
    pub fn needs_threshold(&self) -> bool {
        let is_sample = |footing: &Footing| footing.is_everyone() == Ok(false);
        let frozen = self.frozen.as_ref();
        self.generation.is_some()
            || self.threshold.is_some()
            || is_sample(&self.footing())
            || frozen.is_some_and(|slate| is_sample(&slate.footing))
    }

    /// Returns whether a key generation still accepts contributions in the block at `height`.
    pub fn is_generating(&self, height: Height) -> bool {
        let generation = self.generation.as_ref();
        generation.is_some_and(|generation| generation.stage(height) != Stage::Over)
    }

    /// Returns the deadline by which the next committee's members must send their new keys. It is a
    /// number of blocks, counted from the block that selected the committee.
    pub fn answer_blocks(&self) -> u64 {
        let blocks = u64::from(self.base.rules.assemble_blocks);
        match self.generation {
            Some(_) => blocks * u64::from(STEPS_TIMES),
            None => blocks,
        }
    }

    /// Returns the deadline, in blocks, for the committee to produce a random beacon.
    pub fn beacon_blocks(&self) -> u64 {
        u64::from(self.base.rules.assemble_blocks) * u64::from(STEPS_TIMES)
    }

    /// Records that the block `at` selected the next committee. If that committee is a random
    /// sample of the members, starts generating its threshold key. The committee will need that key
    /// for the random beacon that draws its successor.
    pub fn name(&mut self, at: BlockRef, next: ViewId, committee: &[MemberId]) {
        let frozen = self.frozen.as_ref();
        let is_drawn = frozen.is_some_and(|slate| slate.footing.is_everyone() == Ok(false));

        let call = Call {
            next,
            assemble: at.digest,
        };
        let wait = self.beacon_blocks();
        let generation = || Generation::new(&self.chain, call, at.height, wait, committee);
        self.generation = is_drawn.then(generation);
    }

    pub(super) fn generate(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        call: Call,
        step: Step,
    ) -> Result<Done, Refusal> {
        let asked = self
            .generation
            .as_mut()
            .filter(|generation| generation.call == call);
        let generation = asked.ok_or(Refusal::NotAsked)?;
        let seat = generation.seat_of(&MemberId::of(signer));
        generation.take(place.height, seat.ok_or(Refusal::NotAsked)?, step)
    }
}
