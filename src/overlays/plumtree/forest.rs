//! Per-sender broadcast trees, based on Plumtree (Leitão et al., 2007, sections 3.4 to 3.6).
//!
//! The paper builds one shared tree by flooding a payload and pruning duplicates. Here each sender
//! instead floods a *scout* of about 100 bytes, and every member adopts as its parent the neighbour
//! whose copy arrived first. The payload follows one round trip later along the fastest paths from
//! that sender. Members offer the ids of their broadcasts over all other edges. A member that is
//! still missing an offered broadcast after a delay pulls it, and the holder becomes its parent.
//!
//! Invariants:
//! - A member has one parent per tree and prunes it before grafting to another. A payload therefore
//!   arrives twice only if a parent does not confirm the prune in time. Tested by
//!   `after_a_third_crashed_all_are_reached_by_pulling_and_nothing_comes_twice`.
//! - At most two trees are stored per sender. Enforced by `Origin`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use serde::{Deserialize, Serialize};

use super::wants::{WANTS_MAX, WANTS_OF_ONE_MAX, Wants};
use super::{Part, Post};
use crate::budget::{Budget, ORIGIN_SHARE, OWN_SHARE, Share};
use crate::envelope::{BroadcastId, CONTENT_BYTES_MAX, Envelope, Kind};
use crate::full_gossip::seen::Seen;
use crate::full_gossip::store::{Store, Stored};
use crate::{OverlayFaultKind, OverlayOutput, OverlayReport};

/// The maximum number of broadcast ids in one message.
pub(super) const NAMES_MAX: usize = WANTS_OF_ONE_MAX;
/// The maximum number of broadcast ids in an offer to or from a peer that is not our neighbour.
const RECALLED_MAX: usize = 8;
/// The average number of rounds between offers to a random non-neighbour.
const RECALL_EVERY: usize = 4;

/// Once a sender's broadcast tree is this old, the sender builds a new one for its next broadcast,
/// because repairs make a tree deeper over time.
const TREE_LIFE: Span = Span::from_ms(30_000);
/// How long a member batches offers of broadcasts before it sends them to a neighbour. This delay
/// applies if the member's id is lower than the neighbour's.
const OFFER_AFTER: Span = Span::from_ms(150);
/// How long a member batches offers of broadcasts before it sends them to a neighbour with a lower
/// id. The delay is longer so that the neighbour's offers arrive first. They usually show that the
/// neighbour already has these broadcasts.
const ANSWER_AFTER: Span = Span::from_ms(500);
/// When a neighbour offers a broadcast that we lack, we wait this long for our parent in the
/// broadcast tree to deliver it. After that, we request it.
const PULL_AFTER: Span = Span::from_ms(250);
/// The timeout for the response to a graft or prune.
const RESPONSE_TIMEOUT: Span = Span::from_ms(1_000);

/// The rate limit for serving one neighbour's pulls. All non-neighbours together share one such
/// limit.
const SERVED_SHARE: Share = ORIGIN_SHARE;

/// A control message between two peers. To refer to a broadcast tree, a message gives the id of any
/// broadcast that was sent along that tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    /// The sender has these broadcasts.
    Offer(Vec<BroadcastId>),
    /// Requests the listed broadcasts, and makes the sender a child of the receiver in each
    /// broadcast's tree. Each id comes with a counter. From then on, the receiver forwards a
    /// broadcast of that tree to the sender only if the broadcast's counter is higher.
    Graft(Vec<(BroadcastId, u64)>),
    /// The reply to a scout, the small message that announces a new tree. It makes the receiver our
    /// parent, and requests all broadcasts of the tree from its start.
    Adopt(BroadcastId),
    /// Asks the receiver to stop sending this tree's broadcasts.
    Prune(BroadcastId),
    /// Confirms a prune: no more broadcasts of this tree will follow.
    Pruned(BroadcastId),
}

/// Our parent and children in one broadcast tree. The tree carries one sender's broadcasts, from
/// counter `first` until that sender builds its next tree.
#[derive(Debug, Default)]
struct Tree {
    first: u64,
    parent: Option<MemberId>,
    /// Until this time, we do not request broadcasts that our new parent offers, because the parent
    /// may already be sending them.
    adopting: Time,
    /// A former parent that we have asked to stop sending (with a prune message), and the deadline
    /// for its confirmation.
    leaving: Option<(MemberId, Time)>,
    /// Our children in this tree, each with a counter. A child is sent only the broadcasts with a
    /// higher counter.
    children: Vec<(MemberId, u64)>,
}

/// The state kept for each member that broadcasts.
#[derive(Debug, Default)]
struct Origin {
    seen: Seen,
    /// The highest counter seen.
    highest: u64,
    budget: Budget,
    newer: Tree,
    /// The previous tree, for broadcasts that are still in flight when the sender announces a new
    /// tree.
    older: Tree,
}

impl Origin {
    fn tree(&mut self, counter: u64) -> &mut Tree {
        if counter >= self.newer.first {
            &mut self.newer
        } else {
            &mut self.older
        }
    }

    fn start_tree(&mut self, first: u64, parent: Option<MemberId>, now: Time) {
        let tree = Tree {
            first,
            parent,
            adopting: now + RESPONSE_TIMEOUT,
            ..Tree::default()
        };
        self.older = std::mem::replace(&mut self.newer, tree);
    }
}

#[derive(Debug, Default)]
struct Neighbour {
    /// The broadcasts that we have yet to offer to this neighbour. The offer is sent early if
    /// [`NAMES_MAX`] of them accumulate.
    to_offer: Vec<BroadcastId>,
    /// When to send the next offer.
    due: Time,
}

/// This member's position in every sender's tree, and the broadcasts stored for repairs.
#[derive(Debug, Default)]
pub(super) struct Forest {
    /// The counter of our latest broadcast.
    counter: u64,
    /// When we last built our own tree.
    tree_started: Option<Time>,
    origins: BTreeMap<MemberId, Origin>,
    neighbours: BTreeMap<MemberId, Neighbour>,
    store: Store,
    wants: Wants,
    /// The earliest time at which an offer or pull is due.
    due: Option<Time>,
    /// The end position of the message store one round ago. Broadcasts before this position are old
    /// enough that every member should have received them.
    settled: u64,
    /// The rate limiter for each neighbour's requests for broadcasts. It is kept when the neighbour
    /// disconnects, so that reconnecting does not reset the limit.
    served: BTreeMap<MemberId, Budget>,
    served_to_strangers: Budget,
    has_proof_of_split: bool,
    pulled: u64,
}

impl Forest {
    pub(super) fn new(counter: u64) -> Self {
        Self {
            counter,
            ..Self::default()
        }
    }

    pub(super) fn has_neighbour(&self, id: &MemberId) -> bool {
        self.neighbours.contains_key(id)
    }

    /// Returns when [`Forest::tick`] next has work to do.
    pub(super) fn due(&self) -> Option<Time> {
        self.due
    }

    /// Returns whether we had to fetch the last broadcast from a peer that is not a neighbour,
    /// which suggests that the overlay is partitioned. The call resets this flag.
    pub(super) fn take_proof_of_split(&mut self) -> bool {
        std::mem::take(&mut self.has_proof_of_split)
    }

    pub(super) fn report(&self, report: &mut OverlayReport) {
        report.counters.push(("pulled", self.pulled));
        let gauges = [
            ("tree_neighbours", self.neighbours.len()),
            ("senders", self.origins.len()),
            ("wanted", self.wants.len()),
        ];
        let gauges = gauges.map(|(name, count)| (name, count as u64));
        report.gauges.extend(gauges);
    }

    pub(super) fn relist(&mut self, post: &Post) {
        self.origins.retain(|id, _| post.is_listed(id));
        self.served.retain(|id, _| post.is_known(id));
    }

    /// Applies the additions and removals of neighbours that the membership protocol has requested.
    pub(super) fn follow(&mut self, post: &mut Post) {
        for (id, has_come) in std::mem::take(&mut post.changes) {
            if !has_come {
                self.cut(id, post.now);
                continue;
            }

            let recent = self.store.end().saturating_sub(NAMES_MAX as u64);
            let names = self.store.since(recent).map(|(_, stored)| stored.name);
            let neighbour = Neighbour {
                to_offer: names.filter(|name| name.origin != id).collect(),
                due: post.now,
            };
            if !neighbour.to_offer.is_empty() {
                self.wake(post.now);
            }
            self.neighbours.insert(id, neighbour);
        }
    }

    pub(super) fn broadcast(&mut self, content: Bytes, post: &mut Post) {
        let me = post.me;
        let now = post.now;
        let is_allowed = content.len() <= CONTENT_BYTES_MAX && post.is_listed(&me);
        if !is_allowed || !self.origin(me).budget.take(now, content.len(), OWN_SHARE) {
            post.stats.dropped += 1;
            return;
        }

        self.counter = self.counter.saturating_add(1);
        let counter = self.counter;

        if self.tree_started.is_none_or(|at| now - at >= TREE_LIFE) {
            self.tree_started = Some(now);
            self.origin(me).start_tree(counter, None, now);
            let scout = post.close(Part::Scout, Kind::Have, counter, Bytes::new());
            self.flood(&scout, [me, me], post);
        }

        let frame = post.close(Part::Payload, Kind::Payload, counter, content);
        let origin = me;
        self.pass_on(BroadcastId { origin, counter }, me, frame, post);
    }

    /// Handles a scout, the small flooded message with which a sender announces a new tree. Returns
    /// false if it is malformed.
    pub(super) fn on_scout(
        &mut self,
        from: MemberId,
        body: &[u8],
        frame: &Bytes,
        post: &mut Post,
    ) -> bool {
        let is_scout =
            |envelope: &Envelope| envelope.kind == Kind::Have && envelope.content.is_empty();
        let Some(scout) = Envelope::from_bytes(body).filter(is_scout) else {
            return false;
        };

        let name = scout.id();
        let known = self.origins.get(&name.origin);
        // Limit how often a sender can announce a new tree, because each announcement costs every
        // member a signature check.
        let is_next = |tree: &Tree| name.counter > tree.first && tree.adopting <= post.now;
        let is_new = known.is_none_or(|origin| is_next(&origin.newer));
        let is_asked = self
            .wants
            .get_mut(&name)
            .is_some_and(|want| want.asked.is_some());
        let is_of_use = is_new && !is_asked && self.lacks(&name, post) && self.has_neighbour(&from);
        if !is_of_use
            || !post.holds(from, &scout)
            || !self.charge(name.origin, from, frame.len(), post)
        {
            return true;
        }

        self.origin(name.origin)
            .start_tree(name.counter, Some(from), post.now);
        self.flood(frame, [from, name.origin], post);
        post.send(from, Part::Tree, &Message::Adopt(name));
        true
    }

    /// Handles a broadcast. Returns false if it is malformed.
    pub(super) fn payload(
        &mut self,
        from: MemberId,
        body: &[u8],
        frame: &Bytes,
        post: &mut Post,
    ) -> bool {
        let fits = |envelope: &Envelope| {
            envelope.kind == Kind::Payload && envelope.content.len() <= CONTENT_BYTES_MAX
        };
        let Some(envelope) = Envelope::from_bytes(body).filter(fits) else {
            return false;
        };

        let name = envelope.id();
        if !self.lacks(&name, post) {
            post.stats.repeated += 1;
            let parent = self.tree(&name).and_then(|tree| tree.parent);
            if parent != Some(from) {
                post.send(from, Part::Tree, &Message::Prune(name));
            }
            return true;
        }
        if !post.holds(from, &envelope) {
            return true;
        }

        // Mark the broadcast as seen even if the rate limit drops it. Otherwise we would request it
        // again each time a peer offers it.
        let origin = self.origin(name.origin);
        origin.seen.mark(name.counter);
        origin.highest = origin.highest.max(name.counter);
        let want = self.wants.remove(&name);
        if !self.charge(name.origin, from, frame.len(), post) {
            return true;
        }

        if want.is_some_and(|want| want.asked == Some(from)) {
            self.pulled += 1;
            self.has_proof_of_split = !self.has_neighbour(&from);
        }

        self.pass_on(name, from, frame.clone(), post);
        post.stats.delivered += 1;
        let origin = name.origin;
        let bytes = envelope.content;
        post.out.push(OverlayOutput::Deliver { origin, bytes });
        true
    }

    /// Handles a control message signed by `from`. Returns false if it is malformed.
    pub(super) fn on_message(&mut self, from: MemberId, body: &[u8], post: &mut Post) -> bool {
        match codec::decode(body, 12 + 48 * NAMES_MAX) {
            Ok(Message::Offer(names)) if names.len() > NAMES_MAX => return false,
            Ok(Message::Offer(names)) => self.offered(from, &names, post),
            Ok(Message::Graft(names)) => {
                for (name, above) in names {
                    self.adopt(from, &name, above, post);
                    self.serve(from, &name, post);
                }
            }
            Ok(Message::Adopt(mut name)) => {
                self.adopt(from, &name, 0, post);

                // The adopted tree carries the broadcasts up to the start of the next tree, if any.
                let end = match self.origins.get(&name.origin) {
                    Some(origin) if origin.newer.first > name.counter => origin.newer.first,
                    Some(_) | None => u64::MAX,
                };
                while name.counter < end && self.serve(from, &name, post) {
                    name.counter += 1;
                }
            }
            Ok(Message::Prune(name)) => {
                if let Some(tree) = self.tree(&name) {
                    tree.children.retain(|(child, _)| *child != from);
                }
                post.send(from, Part::Tree, &Message::Pruned(name));
            }
            Ok(Message::Pruned(name)) => self.pruned(from, &name, post.now),
            Err(_) => return false,
        }
        true
    }

    /// Sends the offers and pulls that are due.
    pub(super) fn tick(&mut self, post: &mut Post) {
        for (id, neighbour) in &mut self.neighbours {
            if neighbour.due <= post.now {
                offer(*id, neighbour, post);
            }
        }

        let mut grafts: BTreeMap<MemberId, Vec<_>> = BTreeMap::new();
        let mut moved = BTreeSet::new();
        let (overdue, _) = self.wants.due(post.now);
        for name in overdue {
            if let Some(holder) = self.pull(name, &mut moved, post) {
                // Tell the new parent the highest counter that we have seen. The new parent may lag
                // behind the old one, and would otherwise forward broadcasts that we already have.
                let above = self.origin(name.origin).highest;
                grafts.entry(holder).or_default().push((name, above));
            }
        }

        for (holder, names) in grafts {
            for names in names.chunks(NAMES_MAX) {
                post.send(holder, Part::Tree, &Message::Graft(names.to_vec()));
            }
        }

        let waiting = self
            .neighbours
            .values()
            .filter(|neighbour| !neighbour.to_offer.is_empty());
        let (_, pulls) = self.wants.due(post.now);
        self.due = waiting.map(|neighbour| neighbour.due).chain(pulls).min();
    }

    /// Occasionally offers a random non-neighbour some broadcasts that everyone should have by now.
    /// If that peer requests one of them, the overlay was partitioned.
    pub(super) fn recall(&mut self, post: &mut Post) {
        let end = std::mem::replace(&mut self.settled, self.store.end());
        let stored = self.store.since(end.saturating_sub(RECALLED_MAX as u64));
        let settled = stored.take_while(|(place, _)| *place < end);
        let names: Vec<_> = settled.map(|(_, stored)| stored.name).collect();

        if !names.is_empty()
            && post.below(RECALL_EVERY) == 0
            && let Some(to) = post.draw(|id| !self.has_neighbour(id))
        {
            post.send(to, Part::Tree, &Message::Offer(names));
        }
    }

    fn flood(&self, frame: &Bytes, but: [MemberId; 2], post: &mut Post) {
        for to in self.neighbours.keys().filter(|id| !but.contains(id)) {
            post.relay(*to, frame.clone());
        }
    }

    /// Stores a new broadcast, sends it to our children, and queues offers for the other
    /// neighbours.
    fn pass_on(&mut self, name: BroadcastId, from: MemberId, bytes: Bytes, post: &mut Post) {
        let children = self.origin(name.origin).tree(name.counter).children.clone();
        for (id, neighbour) in &mut self.neighbours {
            if *id == from || *id == name.origin {
                continue;
            }

            let is_child = |(child, above): &(MemberId, u64)| child == id && name.counter > *above;
            if children.iter().any(is_child) {
                post.relay(*id, bytes.clone());
                continue;
            }

            if neighbour.to_offer.len() >= NAMES_MAX {
                offer(*id, neighbour, post);
            }
            if neighbour.to_offer.is_empty() {
                let is_first = post.me < *id;
                neighbour.due = post.now + if is_first { OFFER_AFTER } else { ANSWER_AFTER };
                self.due = self.due.into_iter().chain([neighbour.due]).min();
            }
            neighbour.to_offer.push(name);
        }

        self.store.push(Stored { name, from, bytes });
    }

    fn offered(&mut self, from: MemberId, names: &[BroadcastId], post: &mut Post) {
        let most = match self.neighbours.get_mut(&from) {
            Some(neighbour) => {
                neighbour.to_offer.retain(|name| !names.contains(name));
                NAMES_MAX
            }
            // Reserve most of the table of missing broadcasts for offers from neighbours, because
            // the many other peers could otherwise fill it.
            None if self.wants.len() < WANTS_MAX / 4 => RECALLED_MAX,
            None => 0,
        };

        for name in names.iter().take(most) {
            if !self.lacks(name, post) || !post.is_listed(&name.origin) {
                continue;
            }

            let parent = self.tree(name).and_then(|tree| tree.parent);
            let due = match parent {
                _ if !self.has_neighbour(&from) => post.now + RESPONSE_TIMEOUT,
                Some(parent) if parent != from => post.now + PULL_AFTER,
                Some(_) | None => post.now,
            };
            if self.wants.offer(*name, from, due) {
                self.wake(due);
            } else {
                post.stats.dropped += 1;
            }
        }
    }

    /// Returns the peer from which to request the broadcast `name` now, if any.
    ///
    /// `moved` lists the broadcast trees in which we have already chosen a new parent during this
    /// tick. Each tree is identified by the member at its root. We must not replace such a parent
    /// yet, because we have not even sent it our request to attach (the graft message).
    fn pull(
        &mut self,
        name: BroadcastId,
        moved: &mut BTreeSet<MemberId>,
        post: &mut Post,
    ) -> Option<MemberId> {
        let is_of_use = self.lacks(&name, post) && post.is_listed(&name.origin);
        let want = self.wants.get_mut(&name)?;
        want.holders.retain(|holder| post.can_respond_to(holder));
        if want.holders.is_empty() || !is_of_use {
            self.wants.remove(&name);
            return None;
        }

        let tree = self
            .origins
            .entry(name.origin)
            .or_default()
            .tree(name.counter);
        let at = |id| want.holders.iter().position(|holder| *holder == id);
        match (tree.parent, tree.leaving) {
            (Some(parent), _) if at(parent).is_some() && tree.adopting > post.now => {
                want.due = tree.adopting;
                return None;
            }
            (Some(parent), _) if at(parent).is_some() => {}
            (Some(_), _) if moved.contains(&name.origin) => {
                want.due = post.now + PULL_AFTER;
                return None;
            }
            (Some(parent), _) => {
                // Ask the old parent to stop sending, and wait for its confirmation. Links preserve
                // order, so no duplicate payload can arrive after the confirmation.
                post.send(parent, Part::Tree, &Message::Prune(name));
                want.due = post.now + RESPONSE_TIMEOUT;
                tree.parent = None;
                tree.leaving = Some((parent, want.due));
                return None;
            }
            (None, Some((_, until))) if until > post.now => {
                want.due = until;
                return None;
            }
            (None, _) => tree.adopting = post.now,
        }

        let is_neighbour = |id: &MemberId| self.neighbours.contains_key(id);
        let place = tree.parent.and_then(at);
        let place = place.or_else(|| want.holders.iter().position(is_neighbour));
        let holder = want.holders.remove(place.unwrap_or(0));

        tree.parent = is_neighbour(&holder).then_some(holder);
        tree.leaving = None;
        want.asked = Some(holder);
        want.due = post.now + RESPONSE_TIMEOUT;
        moved.insert(name.origin);
        Some(holder)
    }

    fn adopt(&mut self, child: MemberId, name: &BroadcastId, above: u64, post: &Post) {
        if self.has_neighbour(&child) && post.is_listed(&name.origin) {
            let tree = self.origin(name.origin).tree(name.counter);
            tree.children.retain(|(other, _)| *other != child);
            tree.children.push((child, above));
        }
    }

    /// Sends the stored broadcast `name`, and returns whether it was sent.
    fn serve(&mut self, to: MemberId, name: &BroadcastId, post: &mut Post) -> bool {
        let Some(frame) = self.store.get(name) else {
            return false;
        };

        let neighbour = self.neighbours.get_mut(&to);
        let budget = match neighbour {
            Some(_) => self.served.entry(to).or_default(),
            None => &mut self.served_to_strangers,
        };
        if !budget.take(post.now, frame.len(), SERVED_SHARE) {
            post.stats.dropped += 1;
            return false;
        }

        if let Some(neighbour) = neighbour {
            neighbour.to_offer.retain(|to_offer| to_offer != name);
        }
        post.relay(to, frame.clone());
        true
    }

    fn pruned(&mut self, from: MemberId, name: &BroadcastId, now: Time) {
        let was_asked = |(parent, _): &mut (MemberId, Time)| *parent == from;
        let left = self
            .tree(name)
            .and_then(|tree| tree.leaving.take_if(was_asked));
        let Some((_, until)) = left else {
            return;
        };

        // The requests that were waiting for this confirmation can be sent now.
        let has_waiting = self.wants.make_due(now, |other, want| {
            other.origin == name.origin && want.due == until
        });
        if has_waiting {
            self.wake(now);
        }
    }

    /// Removes a neighbour from every tree.
    fn cut(&mut self, id: MemberId, now: Time) {
        self.neighbours.remove(&id);

        let origins = self.origins.values_mut();
        for tree in origins.flat_map(|origin| [&mut origin.newer, &mut origin.older]) {
            tree.children.retain(|(child, _)| *child != id);
            if tree.parent == Some(id) {
                // The old parent keeps sending until it learns that the edge is gone.
                tree.parent = None;
                tree.leaving = Some((id, now + PULL_AFTER));
            }
        }
    }

    fn lacks(&self, name: &BroadcastId, post: &Post) -> bool {
        let origin = self.origins.get(&name.origin);
        let is_fresh = origin.map_or(name.counter > 0, |origin| {
            origin.seen.is_fresh(name.counter)
        });
        // Also look for a duplicate in the message store. If the author left the membership list
        // and rejoined, our record of its seen counters was reset, but its earlier broadcasts may
        // still be stored.
        is_fresh && name.origin != post.me && self.store.get(name).is_none()
    }

    /// Charges `bytes` to the rate limit of a broadcast's author, whose signature must have been
    /// verified. Returns false if the author is over its limit.
    fn charge(&mut self, origin: MemberId, from: MemberId, bytes: usize, post: &mut Post) -> bool {
        let budget = &mut self.origin(origin).budget;
        let fits = budget.take(post.now, bytes, ORIGIN_SHARE);
        post.stats.dropped += u64::from(!fits);

        // Blame the author only if it sent the message to us directly. Otherwise a relaying peer
        // could frame the author by holding back its messages and releasing them all at once.
        if !fits && from == origin {
            post.fault(origin, OverlayFaultKind::Flood);
        }
        fits
    }

    /// Returns the state that we keep about the broadcasts of the member `id`, creating it if
    /// necessary.
    fn origin(&mut self, id: MemberId) -> &mut Origin {
        self.origins.entry(id).or_default()
    }

    fn tree(&mut self, name: &BroadcastId) -> Option<&mut Tree> {
        Some(self.origins.get_mut(&name.origin)?.tree(name.counter))
    }

    fn wake(&mut self, at: Time) {
        self.due = self.due.into_iter().chain([at]).min();
    }
}

fn offer(to: MemberId, neighbour: &mut Neighbour, post: &mut Post) {
    if !neighbour.to_offer.is_empty() {
        let names = std::mem::take(&mut neighbour.to_offer);
        post.send(to, Part::Tree, &Message::Offer(names));
    }
}
