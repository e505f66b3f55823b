//! What the parts of a tree overlay share: who is known and reached, and how messages travel.
//!
//! In: lists, what links report, frames. Out: signed frames, suspicion, faults.
//! Holds: only members and observers are sent to or heard; a frame is counted against its link
//! before a signature is checked; all that is kept for each peer is bounded by the lists.
//! Elsewhere: what the messages mean (`forest`, the meshes).
//!
//! A frame is the first three letters of the overlay's name, its [`Part`] and a body. What goes
//! one step ends in its sender's signature over all of that; what is passed on is an envelope.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::ChaCha12Rng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;

use crate::blocks::codec;
use crate::committee::MemberId;
use crate::crypto::{Digest, PublicKey, Signature};
use crate::machine::{Span, Time};
use crate::membership::budget::{Budget, Share};
use crate::membership::directory::{Directory, Place};
use crate::membership::envelope::{Envelope, Kind, Seal};
use crate::membership::{
    FAULT_EVERY, OverlayFault, OverlayFaultKind, OverlayOutput, OverlaySetup, OverlayStats,
};

/// Bytes of a frame before its body.
const HEAD_BYTES: usize = 4;
/// Bytes of a frame that goes one step, at most.
const STEP_BYTES_MAX: usize = 16 << 10;

/// What is read from one link before any signature is checked, of what goes one step and as much
/// again of what is passed on. Beyond it bytes are dropped.
const LINK_SHARE: Share = Share {
    messages: 2048,
    bytes: 32 << 20,
};
/// Walks and probes that are served for all others together. It is well within [`LINK_SHARE`], so
/// that nobody can make us flood a third.
const ERRAND_SHARE: Share = Share {
    messages: 512,
    bytes: LINK_SHARE.bytes,
};
/// So often all links begin anew, which at most doubles a share and forgets who is quiet.
const LINKS_KEPT: Span = Span::from_ms(4_000);

/// Draws from the list before [`Post::draw`] gives up.
const DRAWS_MAX: usize = 16;

/// Whom a frame is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A broadcast, signed by its origin.
    Payload,
    /// The announcement of a tree, signed by its origin.
    Scout,
    /// Offers, grafts and prunes.
    Tree,
    /// The mesh's, in order with all of the above.
    Mesh,
    /// The mesh's, and may be lost or overtaken.
    Datagram,
}

impl Part {
    const ALL: [Self; 5] = [
        Self::Payload,
        Self::Scout,
        Self::Tree,
        Self::Mesh,
        Self::Datagram,
    ];

    /// The part of a frame, unchecked.
    pub(crate) fn of(frame: &[u8]) -> Option<Self> {
        Self::ALL.get(usize::from(*frame.get(3)?)).copied()
    }
}

/// See the module's head.
pub(crate) struct Post {
    /// This member or observer.
    pub(crate) me: MemberId,
    /// The chain.
    pub(crate) chain: Digest,
    /// The time of the present step.
    pub(crate) now: Time,
    /// The time between two rounds.
    pub(crate) period: Span,
    /// Where all chance comes from.
    pub(crate) rng: ChaCha12Rng,
    /// What the overlay did.
    pub(crate) stats: OverlayStats,
    pub(super) name: &'static str,
    /// The host's outputs, for the time of a step.
    pub(super) out: Vec<OverlayOutput>,
    /// Neighbours that came (true) or went in the present step.
    pub(super) changes: Vec<(MemberId, bool)>,
    seal: Seal,
    members: Arc<Directory>,
    observers: Directory,
    /// To whom a link stands; none where that is presumed of all who are not `down`.
    up: Option<BTreeSet<MemberId>>,
    down: BTreeSet<MemberId>,
    /// Since when; by the number of each peer, and whether it is for what is passed on.
    budgets: (Time, BTreeMap<(Place, bool), Budget>),
    errands: Budget,
    faulted: BTreeMap<MemberId, Time>,
}

impl Post {
    pub(super) fn new(name: &'static str, setup: &OverlaySetup, period: Span) -> Self {
        let seal = Seal::new(name, setup);
        Self {
            me: seal.me(),
            chain: setup.chain,
            now: Time(0),
            period,
            rng: ChaCha12Rng::from_seed(setup.seed),
            stats: OverlayStats::default(),
            name,
            out: Vec::new(),
            changes: Vec::new(),
            seal,
            members: Arc::default(),
            observers: Directory::default(),
            up: Some(BTreeSet::new()),
            down: BTreeSet::new(),
            budgets: Default::default(),
            errands: Budget::default(),
            faulted: BTreeMap::new(),
        }
    }

    /// The certified list.
    pub(crate) fn members(&self) -> &Directory {
        &self.members
    }

    /// Whether the chain lists `id`.
    pub(crate) fn is_listed(&self, id: &MemberId) -> bool {
        self.members.place(id).is_some()
    }

    /// Whether `id` is another member or observer.
    pub(crate) fn is_known(&self, id: &MemberId) -> bool {
        self.find(id).is_some()
    }

    /// Whether a link to `id` stands.
    pub(crate) fn is_reached(&self, id: &MemberId) -> bool {
        match &self.up {
            Some(up) => up.contains(id),
            None => !self.down.contains(id) && self.is_known(id),
        }
    }

    /// A random peer that is reached and that `fits`.
    pub(crate) fn draw(&mut self, fits: impl Fn(&MemberId) -> bool) -> Option<MemberId> {
        if let Some(up) = &self.up {
            return self.one(up.iter().copied().filter(fits).collect());
        }
        let members = Arc::clone(&self.members);
        (0..DRAWS_MAX).find_map(|_| {
            let id = members.id(self.below(members.len()) as Place);
            (self.is_reached(&id) && fits(&id)).then_some(id)
        })
    }

    /// A random number below `bound`; 0 for 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.rng.random_range(0..bound.max(1))
    }

    /// A random one of `ids`.
    pub(crate) fn one(&mut self, ids: Vec<MemberId>) -> Option<MemberId> {
        ids.get(self.below(ids.len())).copied()
    }

    /// Up to `count` of `ids`, in random order.
    pub(crate) fn pick(&mut self, mut ids: Vec<MemberId>, count: usize) -> Vec<MemberId> {
        ids.partial_shuffle(&mut self.rng, count).0.to_vec()
    }

    /// `id` is a neighbour from now on, and knows it by what was sent before.
    pub(crate) fn attach(&mut self, id: MemberId) {
        self.changes.push((id, true));
    }

    /// `id` is a neighbour no more.
    pub(crate) fn detach(&mut self, id: MemberId) {
        self.changes.push((id, false));
    }

    /// Whether a message that makes us send to a third may be served; if not, it counts as dropped.
    pub(crate) fn may_run_errand(&mut self) -> bool {
        let may = self.errands.take(self.now, 0, ERRAND_SHARE);
        self.stats.dropped += u64::from(!may);
        may
    }

    /// Signs `message` and sends it one step.
    pub(crate) fn send(&mut self, to: MemberId, part: Part, message: &impl Serialize) {
        let frame = self.signed(part, &codec::encode(message));
        self.relay(to, frame);
    }

    /// The frame of `body` for one step, whoever receives it.
    pub(crate) fn signed(&self, part: Part, body: &[u8]) -> Bytes {
        let mut frame = self.frame(part, body);
        frame.extend(self.seal.say(&frame).0);
        Bytes::from(frame)
    }

    /// Sends a frame as it is; nothing to one who is not known.
    pub(crate) fn relay(&mut self, to: MemberId, bytes: Bytes) {
        if self.is_known(&to) {
            self.stats.sent += 1;
            self.out.push(OverlayOutput::Send { to, bytes });
        }
    }

    /// The frame of something of our own that others pass on.
    pub(super) fn close(&self, part: Part, kind: Kind, counter: u64, content: Bytes) -> Bytes {
        let envelope = self.seal.close(kind, counter, content);
        Bytes::from(self.frame(part, &envelope.to_bytes()))
    }

    /// Whether a listed member signed what `from` passed on; if not, that is counted.
    pub(super) fn holds(&mut self, from: MemberId, envelope: &Envelope) -> bool {
        let Some(place) = self.members.place(&envelope.origin) else {
            self.stats.refused += 1; // its sender may know a newer list
            return false;
        };
        let holds = self.seal.holds(envelope, self.members.key(place));
        if !holds {
            self.refuse(from, OverlayFaultKind::BadSignature);
        }
        holds
    }

    /// The part and the body of a frame; the signature of one step holds.
    pub(super) fn open<'a>(&mut self, from: MemberId, frame: &'a [u8]) -> Option<(Part, &'a [u8])> {
        // Its sender may run another overlay or know a newer list, and neither is a fault.
        let is_ours = frame.starts_with(self.mark());
        let (Some((number, key)), Some(part), true) = (self.find(&from), Part::of(frame), is_ours)
        else {
            self.stats.refused += 1;
            return None;
        };
        let is_relayed = matches!(part, Part::Payload | Part::Scout);
        if !self.charge((number, is_relayed), frame.len()) {
            self.stats.dropped += 1;
            if !is_relayed {
                self.fault(from, OverlayFaultKind::Flood);
            }
            return None;
        }
        if is_relayed {
            return Some((part, &frame[HEAD_BYTES..]));
        }
        let fits = |(words, _): &(&[u8], _)| (HEAD_BYTES..=STEP_BYTES_MAX).contains(&words.len());
        let Some((words, signature)) = frame.split_last_chunk().filter(fits) else {
            self.refuse(from, OverlayFaultKind::BadMessage);
            return None;
        };
        let signature = Signature(*signature);
        if !self.seal.has_said(&from, &key, words, &signature) {
            self.refuse(from, OverlayFaultKind::BadSignature);
            return None;
        }
        Some((part, &words[HEAD_BYTES..]))
    }

    /// Counts a message that breaks a rule, and blames `who`.
    pub(super) fn refuse(&mut self, who: MemberId, what: OverlayFaultKind) {
        self.stats.refused += 1;
        self.fault(who, what);
    }

    pub(super) fn fault(&mut self, who: MemberId, what: OverlayFaultKind) {
        let is_due = |at: &Time| self.now - *at >= FAULT_EVERY;
        if self.is_listed(&who) && self.faulted.get(&who).is_none_or(is_due) {
            self.faulted.insert(who, self.now);
            let fault = OverlayFault { who, what };
            self.out.push(OverlayOutput::Fault(fault));
        }
    }

    pub(super) fn arm(&mut self, timer: u64, after: Span) {
        self.out.push(OverlayOutput::Arm { timer, after });
    }

    /// Takes what a link reports; false for one who is not known.
    pub(super) fn link(&mut self, id: MemberId, is_up: bool) -> bool {
        if !self.is_known(&id) {
            return false;
        }
        if let Some(up) = &mut self.up {
            _ = if is_up { up.insert(id) } else { up.remove(&id) };
        }
        let (is_news, output) = match is_up {
            true => (self.down.remove(&id), OverlayOutput::Trust(id)),
            false => (self.down.insert(id), OverlayOutput::Suspect(id)),
        };
        if is_news && self.is_listed(&id) {
            self.out.push(output);
        }
        true
    }

    pub(super) fn presume_links(&mut self) {
        self.up = None;
    }

    pub(super) fn set_members(&mut self, members: Arc<Directory>) {
        self.members = members;
        self.forget_strangers();
    }

    pub(super) fn set_observers(&mut self, observers: Directory) {
        self.observers = observers;
        self.forget_strangers();
    }

    fn forget_strangers(&mut self) {
        let (members, observers) = (&self.members, &self.observers);
        let is_known = |id: &MemberId| members.place(id).or(observers.place(id)).is_some();
        self.up.iter_mut().for_each(|up| up.retain(is_known));
        self.down.retain(is_known);
        self.faulted.retain(|id, _| is_known(id));
        self.budgets.1.clear();
    }

    /// The number and the key of another member or observer.
    fn find(&self, id: &MemberId) -> Option<(Place, PublicKey)> {
        if *id == self.me {
            return None;
        }
        if let Some(place) = self.members.place(id) {
            return Some((place, *self.members.key(place)));
        }
        let place = self.observers.place(id)?;
        Some((Place::MAX - place, *self.observers.key(place)))
    }

    fn charge(&mut self, account: (Place, bool), bytes: usize) -> bool {
        if self.now - self.budgets.0 >= LINKS_KEPT {
            self.budgets = (self.now, BTreeMap::new());
        }
        let budget = self.budgets.1.entry(account).or_default();
        budget.take(self.now, bytes, LINK_SHARE)
    }

    fn mark(&self) -> &'static [u8] {
        &self.name.as_bytes()[..HEAD_BYTES - 1]
    }

    fn frame(&self, part: Part, body: &[u8]) -> Vec<u8> {
        let mut frame = Vec::with_capacity(HEAD_BYTES + body.len() + size_of::<Signature>());
        frame.extend_from_slice(self.mark());
        frame.push(part as u8);
        frame.extend_from_slice(body);
        frame
    }
}
