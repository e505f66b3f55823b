//! Decides which blocks the engine may propose for finalization, so that each final block descends
//! from the previous one.
//!
//! Validating a block is not enough, because both branches of a fork are valid and the engine
//! cannot see a block's ancestors. Each participant therefore signs, or *backs*, the blocks that it
//! has on its own chain. A correct participant has only one chain, so all blocks that a quorum
//! backs lie on one chain.
//!
//! After a fork, it is possible that neither of two blocks at one height gets a quorum. Then f + 1
//! backers are enough, if they also state that their block descends from the last final block. At
//! least one of them is correct, so the statement is true. Such a block is the last one that is
//! finalized in its view (epoch). Everything stored in this module has been verified.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_committee::Sizes;
use consortium_crypto::{Digest, SignBytes, Signature};
use serde::{Deserialize, Serialize};

use super::group::{Group, Index};
use super::outcome::{Outcome, Parts};
use super::wire::{self, Body, Slot};
use crate::{Conflict, EngineFaultKind, EngineOutput, Item, PAYLOAD_BYTES_MAX};

/// The maximum number of signed blocks that are stored for each participant. At the limit, the
/// block with the lowest height is evicted.
const BACKED_MAX: usize = 16;
/// The maximum size of a proposal for the next final block. It holds a block's payload, the payload
/// of a conflicting block, and a signature from every participant.
pub(super) const CANDIDATE_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX + 80 * super::PARTICIPANTS_MAX;

/// A participant's signed statement that a certified block is on its own chain, together with that
/// block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Backing {
    #[serde(with = "ItemForm")]
    item: Item,
    claim: Claim,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Claim {
    /// If this is not 0, the signer also states that its block descends from the finalized block at
    /// height `base - 1`.
    base: u64,
    signature: Signature,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Item")]
struct ItemForm {
    place: u64,
    digest: Digest,
    payload: Bytes,
}

/// One participant's proposal for the next final block: the item, and the signatures that allow it
/// to be finalized.
#[derive(Serialize, Deserialize)]
pub(super) struct Candidate {
    #[serde(with = "ItemForm")]
    pub(super) item: Item,
    /// The digest and payload of a conflicting item at the same height.
    rival: Option<(Digest, Bytes)>,
    claims: BTreeMap<Index, Claim>,
}

impl Candidate {
    pub(super) fn of(outcome: &Outcome) -> Option<Self> {
        wire::decode(&outcome.parts.first()?.1)
    }

    /// Returns the best valid candidate among the agreed contributions, for the agreement at height
    /// `next`. Signatures that also appear in our own candidate `ours` are not verified again.
    pub(super) fn select(group: &Group, next: u64, batch: Parts, ours: &[u8]) -> Parts {
        let ours = wire::decode::<Self>(ours);
        let mut candidates: Vec<_> = batch
            .into_iter()
            .filter_map(|(by, bytes)| Some((wire::decode::<Self>(&bytes)?, (by, bytes))))
            .collect();
        candidates.sort_by_key(|(candidate, _)| candidate.rank());

        let best = candidates
            .into_iter()
            .find(|(candidate, _)| candidate.is_valid(group, next, ours.as_ref()));
        Vec::from_iter(best.map(|(_, part)| part))
    }

    pub(super) fn rival(&self) -> Option<Item> {
        let (digest, payload) = self.rival.clone()?;
        Some(Item {
            place: self.item.place,
            digest,
            payload,
        })
    }

    /// Returns the key by which candidate blocks are sorted, best first. Candidates that prove a
    /// fork come first, starting with the lowest height. The others follow, starting with the
    /// greatest height, so that the engine keeps up with the committee.
    fn rank(&self) -> (bool, u64) {
        match self.rival {
            Some(_) => (false, self.item.place),
            None => (true, u64::MAX - self.item.place),
        }
    }

    fn has_enough_signatures(&self, group: &Group, next: u64) -> bool {
        let based = self.claims.values().filter(|claim| claim.base == next);
        self.claims.len() >= Sizes::of(group.n()).q
            || (self.rival.is_some() && based.count() > group.f())
    }

    fn is_valid(&self, group: &Group, next: u64, checked: Option<&Self>) -> bool {
        let item = &self.item;
        let checked = checked.filter(|checked| id(&checked.item) == id(item));
        let is_signed = |(by, claim): (&Index, &Claim)| {
            checked.is_some_and(|checked| checked.claims.get(by) == Some(claim))
                || group.has_signed(*by, &statement(group, item, claim.base), &claim.signature)
        };
        let is_rival = |rival: Item| rival.digest != item.digest && group.rule.accepts(&rival);

        item.place >= next
            && self.has_enough_signatures(group, next)
            && self.claims.iter().all(is_signed)
            && (checked.is_some_and(|checked| checked.item == *item) || group.rule.accepts(item))
            && self.rival().is_none_or(is_rival)
    }
}

/// The items that each participant has signed, above the last finalized height.
pub(super) struct Backings {
    by: BTreeMap<Index, BTreeMap<u64, Backing>>,
    /// Identifies the finalized blocks that are known to be on this member's own chain. For a block
    /// at height h, the set contains h + 1.
    pub(super) bases: BTreeSet<u64>,
}

impl Backings {
    pub(super) fn new(bases: BTreeSet<u64>) -> Self {
        let by = BTreeMap::new();
        Self { by, bases }
    }

    /// Signs and broadcasts a statement that the block `item` is on this member's chain. No journal
    /// record is needed, because a member never switches chains, so it cannot contradict the
    /// statement after a restart.
    pub(super) fn back(
        &mut self,
        group: &Group,
        next: u64,
        item: Item,
        out: &mut Vec<EngineOutput>,
    ) {
        let base = self.bases.get(&next).copied().unwrap_or(0);
        let signature = group.secret.sign(&statement(group, &item, base));
        let claim = Claim { base, signature };
        let backing = Backing { item, claim };

        out.push(group.send(None, Slot::at(next), &Body::Backs(backing.clone())));
        self.keep(group.me, backing);
    }

    /// Verifies and stores another participant's signed statement that a block is on its chain.
    /// Returns whether the statement was new.
    pub(super) fn on_message(
        &mut self,
        group: &Group,
        next: u64,
        from: Index,
        Backing { item, claim }: Backing,
    ) -> Result<bool, EngineFaultKind> {
        let before = self.by.get(&from).and_then(|all| all.get(&item.place));
        if item.place < next || before.is_some_and(|before| before.claim.base >= claim.base) {
            return Ok(false);
        }
        if !group.has_signed(from, &statement(group, &item, claim.base), &claim.signature) {
            return Err(EngineFaultKind::BadMessage);
        }

        let known = self
            .at(item.place)
            .find(|held| held.item.digest == item.digest);
        let item = match known {
            Some(held) => held.item.clone(),
            None if group.rule.accepts(&item) => item,
            None => return Err(EngineFaultKind::BadMessage),
        };

        self.keep(from, Backing { item, claim });
        Ok(true)
    }

    /// Signs our block again at each height where we have seen a competing block. The new signature
    /// also states that our block descends from the last finalized block.
    pub(super) fn contest(&mut self, group: &Group, next: u64, out: &mut Vec<EngineOutput>) {
        let stale = self.ours(group).filter(|ours| {
            ours.claim.base != next
                && self.bases.contains(&next)
                && self.rival_of(&ours.item).is_some()
        });
        for item in Vec::from_iter(stale.map(|ours| ours.item.clone())) {
            self.back(group, next, item, out);
        }
    }

    /// Returns the best candidate that we can propose.
    pub(super) fn candidate(&self, group: &Group, next: u64) -> Option<Candidate> {
        let mut candidates = BTreeMap::new();
        for (by, backed) in &self.by {
            for Backing { item, claim } in backed.values() {
                let candidate = candidates.entry(id(item)).or_insert_with(|| Candidate {
                    item: item.clone(),
                    rival: self
                        .rival_of(item)
                        .map(|rival| (rival.digest, rival.payload)),
                    claims: BTreeMap::new(),
                });
                candidate.claims.insert(*by, *claim);
            }
        }

        candidates.retain(|_, candidate| candidate.has_enough_signatures(group, next));
        candidates.into_values().min_by_key(Candidate::rank)
    }

    pub(super) fn ours(&self, group: &Group) -> impl Iterator<Item = &Backing> + use<'_> {
        self.by
            .get(&group.me)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    pub(super) fn ours_at(&self, group: &Group, place: u64) -> Option<Digest> {
        Some(self.by.get(&group.me)?.get(&place)?.item.digest)
    }

    pub(super) fn rival_of(&self, item: &Item) -> Option<Item> {
        let mut same_place = self.at(item.place).map(|held| &held.item);
        same_place.find(|held| held.digest != item.digest).cloned()
    }

    /// Discards the signed items that are obsolete now that the block `emitted` is final.
    pub(super) fn pass(&mut self, group: &Group, emitted: &Item) {
        if self.ours_at(group, emitted.place) == Some(emitted.digest) {
            self.bases.insert(emitted.place + 1);
        }

        self.bases.retain(|base| *base > emitted.place);
        for backed in self.by.values_mut() {
            backed.retain(|place, _| *place > emitted.place);
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        let all = self.by.values().flat_map(BTreeMap::values);
        all.map(|held| size_of::<Backing>() + held.item.payload.len())
            .sum()
    }

    fn at(&self, place: u64) -> impl Iterator<Item = &Backing> {
        self.by
            .values()
            .filter_map(move |backed| backed.get(&place))
    }

    fn keep(&mut self, by: Index, backing: Backing) {
        let backed = self.by.entry(by).or_default();
        backed.insert(backing.item.place, backing);
        if backed.len() > BACKED_MAX {
            backed.pop_first();
        }
    }
}

/// Encodes the evidence of a fork.
pub(super) fn conflict(emitted: &Item, other: Item) -> Bytes {
    wire::bytes_of(&Conflict {
        place: other.place,
        emitted: emitted.digest,
        emitted_payload: emitted.payload.clone(),
        other: other.digest,
        other_payload: other.payload,
    })
}

fn id(item: &Item) -> (u64, Digest) {
    (item.place, item.digest)
}

fn statement(group: &Group, item: &Item, base: u64) -> SignBytes {
    group
        .statement("backing")
        .u64(item.place)
        .digest(&item.digest)
        .u64(base)
}
