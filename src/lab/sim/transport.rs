//! Delivers messages between simulated members, and checks them as a real member would.
//!
//! A broadcast frame is checked once for all receivers in the same view, which saves most of the
//! simulator's signature checks. Simulations with real keys encode and decode every frame. Other
//! simulations pass the messages without encoding them. The `links` module decides when a frame
//! arrives.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::rc::Rc;

use bytes::Bytes;
use consortium_blocks::{CheckedBatch, codec};
use consortium_committee::{Kind, MemberId, ViewId, Vote};
use consortium_crypto::{Check, Digest};
use consortium_fsm as fsm;
use consortium_machine::{Input, To};
use consortium_replica::{Command, Fault, FrameChecker, HearError, Heard, Lane, Message};

use super::audit::brief;
use super::event_queue::Happening;
use super::world::World;

/// The assumed size of a message without its payload.
const VOTE_BYTES: usize = 200;

/// A frame in transit.
pub(crate) struct Frame {
    from: usize,
    content: Content,
    length: usize,
    /// The cached result of checking this frame, with the view in which it was checked. The first
    /// receiver fills it in.
    heard: OnceCell<(ViewId, Result<Heard, HearError>)>,
}

/// A frame's content, either encoded or not.
enum Content {
    Bytes(Bytes),
    Message(Message),
}

impl Frame {
    fn shared(from: usize, length: usize, content: Content) -> Rc<Self> {
        Rc::new(Self {
            from,
            content,
            length,
            heard: OnceCell::new(),
        })
    }

    /// Checks and decodes the frame. As in a real member, signatures in `known` are not verified
    /// again.
    fn check(
        &self,
        checker: &FrameChecker,
        from: &MemberId,
        known: &mut HashSet<Digest>,
    ) -> Result<Heard, HearError> {
        let view = checker.view.id();
        let (first, heard) = self
            .heard
            .get_or_init(|| (view, self.check_uncached(checker, from, known)));
        if *first == view {
            heard.clone()
        } else {
            self.check_uncached(checker, from, known)
        }
    }

    fn check_uncached(
        &self,
        checker: &FrameChecker,
        from: &MemberId,
        known: &mut HashSet<Digest>,
    ) -> Result<Heard, HearError> {
        match &self.content {
            Content::Message(message) => checker.hear_message(from, message.clone()),
            Content::Bytes(bytes) => {
                let mut opened = checker.open(from, bytes)?;
                opened.skip(|check| known.contains(&check.name()));
                let fresh: Vec<Digest> = opened.checks().iter().map(Check::name).collect();

                let heard = checker
                    .judge(vec![opened])
                    .pop()
                    .expect("the checker must return one result for each frame");
                if heard.is_ok() {
                    known.extend(fresh);
                }
                heard
            }
        }
    }

    /// Returns the message without checking it.
    fn message(&self) -> Option<Message> {
        match &self.content {
            Content::Message(message) => Some(message.clone()),
            Content::Bytes(bytes) => codec::decode(bytes, codec::ENCODED_BYTES_MAX).ok(),
        }
    }

    /// If a rejected frame proves that its sender misbehaved, returns that misbehaviour.
    fn convict(&self, checker: &FrameChecker, refused: &HearError) -> Option<Fault> {
        match &self.content {
            Content::Bytes(bytes) => checker.convict(bytes, refused),
            Content::Message(message) => checker.convict_message(message.clone()),
        }
    }
}

impl World {
    /// Sends a message, after the oracles have checked it if the sender is correct.
    pub(crate) fn send(&mut self, from: usize, to: To<MemberId>, message: Message) {
        if !self.oracle.is_faulty(from) {
            self.judge_voice(from, &message);
            self.judge_promise(from, &message);
            self.judge_ordering(from, &message);
        }

        if let Message::Persist(Vote { ballot, .. }) = &message
            && !self.oracle.is_faulty(from)
            && !self.members[from].disk.holds(ballot.height, &ballot.digest)
        {
            let what = format!(
                "member {from} signed PERSIST before block {} was durable",
                ballot.height
            );
            self.breaks("durability", what);
        }

        if let Message::Order(fsm::Message::Vote(Vote { ballot, .. })) = &message
            && ballot.kind == Kind::Accept
        {
            self.on_lock(from, ballot);
        }

        self.send_plain(from, to, message);
    }

    /// Sends a message without checking that its sender may send it.
    pub(crate) fn send_plain(&mut self, from: usize, to: To<MemberId>, message: Message) {
        if let Message::Batch(batch) = &message {
            self.oracle.copies.sent(from, batch);
            let chain = self.ground.view.chain();
            let bounds = self.ground.genesis.parameters.bounds();
            if self.oracle.is_faulty(from)
                && let Ok((batch, _)) = CheckedBatch::decode(batch.clone(), chain, &bounds)
            {
                self.oracle.copies.replayed(&batch);
            }
        }

        #[cfg(test)]
        self.request_links(from, to, &message);

        let lane = message.lane();
        let length = length(&message);
        self.note(3, from, summary(&message));

        let content = if self.ground.setting.is_complete {
            Content::Bytes(message.to_bytes())
        } else {
            Content::Message(message)
        };
        self.post(from, to, lane, length, content);
    }

    /// Sends raw bytes from a Byzantine member.
    pub(crate) fn send_bytes(&mut self, from: usize, to: To<MemberId>, lane: Lane, bytes: Bytes) {
        let length = bytes.len();
        self.note(8, from, [length as u64, 0]);
        self.post(from, to, lane, length, Content::Bytes(bytes));
    }

    fn post(&mut self, from: usize, to: To<MemberId>, lane: Lane, length: usize, content: Content) {
        let frame = Frame::shared(from, length, content);
        let by_id = |member: &MemberId| self.ground.by_id.get(member).copied();
        let receivers: Vec<usize> = match to {
            To::One(member) => by_id(&member).into_iter().collect(),
            To::Committee => {
                let seats = self.view_at(from).seats().iter();
                seats.filter_map(|seat| by_id(&seat.member)).collect()
            }
            To::Members => (0..self.newcomer_group.present).collect(),
        };

        for receiver in receivers.into_iter().filter(|receiver| *receiver != from) {
            let copies = self.net.send(self.now, from, receiver, lane, length);
            let life = self.members[receiver].life;
            for at in copies.into_iter().flatten() {
                let frame = Rc::clone(&frame);
                self.later(at - self.now, Happening::Frame(receiver, life, frame));
            }
        }
    }

    /// Delivers a frame to member `to` a second time. The member first received it while
    /// bootstrapping, and stored it for later.
    pub(crate) fn redeliver(&mut self, to: usize, from: MemberId, frame: Bytes) {
        let Some(from) = self.ground.by_id.get(&from).copied() else {
            return;
        };

        let frame = Frame::shared(from, frame.len(), Content::Bytes(frame));
        let life = self.members[to].life;
        self.later(1, Happening::Frame(to, life, frame));
    }

    /// Delivers a frame. An invalid frame is dropped, and is a violation if its sender is correct.
    pub(crate) fn arrive(&mut self, to: usize, life: u64, frame: &Frame) {
        let member = &self.members[to];
        if member.bootstrap.is_some() && member.life == life {
            let from = self.members[frame.from].id;
            if let Some(message) = frame.message() {
                self.on_bootstrap_message(to, from, message);
            }
            return;
        }
        if self.alive(to, life).is_none() {
            return;
        }

        let sender = frame.from;
        let from = self.members[sender].id;
        let checker = &self.ground.frame_checkers[&self.view_at(to).id()];
        match frame.check(checker, &from, &mut self.known) {
            Ok(message) if self.is_ambushed(sender, to, &message) => self.net.lost += 1,
            Ok(message) if self.is_lost_in_stalemate(sender, to, &message) => self.net.lost += 1,
            Ok(message) => {
                self.note(4, to, [sender as u64, frame.length as u64]);
                self.witness(sender, to, &message);
                self.count_pulls(sender, to, &message);
                if let Heard::Order(order) = &message
                    && let fsm::Message::Sync(sync) = &**order
                {
                    self.on_sync(sync);
                }
                if let Heard::Shorter(height) = message {
                    self.on_hint(sender, to, height);
                }
                self.input(to, Input::Message { from, message });
            }
            Err(HearError::OtherView { got }) => {
                self.input(to, Input::Command(Command::Elsewhere(from, got)));
            }
            Err(error) if error.is_innocent() => self.count("frames of other views"),
            Err(error) if self.oracle.is_faulty(sender) => {
                let convicted = frame.convict(checker, &error);
                self.count("refused frames");
                if let Some(fault) = convicted {
                    self.input(to, Input::Command(Command::Accuse(fault)));
                }
            }
            Err(error) => {
                let what = format!("correct member {sender} sent an invalid frame: {error}");
                self.breaks("faultless", what);
            }
        }
    }
}

/// Estimates the size of a message, which determines how long a link needs to carry it.
fn length(message: &Message) -> usize {
    let bytes = match message {
        Message::Batch(bytes) | Message::Overlay(bytes) | Message::Engine(bytes) => bytes.len(),
        Message::Extent(extent) => extent.blocks.len() * 2 * VOTE_BYTES,
        Message::Order(order) => match order {
            fsm::Message::Propose(_, payload)
            | fsm::Message::Decision(_, payload)
            | fsm::Message::Payload(_, payload) => payload.bytes.len(),
            fsm::Message::StopData(_, proofs) => proofs.len() * VOTE_BYTES,
            fsm::Message::Sync(sync) => (sync.set.len() + sync.proofs.len()) * VOTE_BYTES,
            fsm::Message::Vote(_) | fsm::Message::Fetch(..) => 0,
            fsm::Message::Stop(_) | fsm::Message::Resign(_) => 0,
            fsm::Message::Recall(fsm::Recall::Held(_, held)) => held.votes.len() * VOTE_BYTES,
            fsm::Message::Status(_) | fsm::Message::Recall(fsm::Recall::Ask(_)) => 0,
        },
        Message::Held(digests) | Message::Fetch(digests) => digests.len() * 32,
        Message::Persist(_) | Message::Request(_) | Message::Certificate(_) => 0,
        Message::Key(_) | Message::Beacon(..) => VOTE_BYTES,
        Message::Vacant(_) => 0,
        Message::Committee(_, bytes) => bytes.len(),
        Message::Snapshot(_) => VOTE_BYTES,
        Message::Bootstrap(message) => codec::encode(message).len(),
        Message::Pruned(_) | Message::Shorter(_) | Message::TimeLimit(_) => 0,
    };
    VOTE_BYTES + bytes
}

/// Condenses a message into two numbers for the audit digest: its kind and its subject.
fn summary(message: &Message) -> [u64; 2] {
    let length = length(message) as u64;
    match message {
        Message::Order(order) => match order {
            fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote) => of_vote(vote),
            fsm::Message::Stop(stop) | fsm::Message::Resign(stop) => [1, stop.regency.0],
            fsm::Message::StopData(data, _) => [2, data.regency.0 << 32 | data.base.0],
            fsm::Message::Sync(sync) => [3, sync.regency.0],
            fsm::Message::Decision(proof, _) => [4, brief(&proof.ballot.digest)],
            fsm::Message::Fetch(height, digest) => [height.0 ^ 5, brief(digest)],
            fsm::Message::Payload(_, payload) => [6, brief(&payload.digest)],
            fsm::Message::Status(status) => [7, status.decided.0 << 32 | status.certified.0],
            fsm::Message::Recall(fsm::Recall::Ask(number)) => [13, *number],
            fsm::Message::Recall(fsm::Recall::Held(number, held)) => {
                [14 + held.votes.len() as u64, *number]
            }
        },
        Message::Persist(vote) => of_vote(vote),
        Message::Certificate(certificate) => [8, brief(&certificate.ballot.digest)],
        Message::Extent(extent) => [9, brief(&extent.certificate.ballot.digest)],
        Message::Held(digests) | Message::Fetch(digests) => [10, digests.first().map_or(0, brief)],
        Message::Request(height) => [11, height.0],
        Message::Batch(_) | Message::Overlay(_) | Message::Engine(_) => [12, length],
        Message::Key(key) => [16, brief(&key.proof.key.0)],
        Message::Beacon(freeze, _) => [17, brief(freeze)],
        Message::Vacant(view) => [18, view.0],
        Message::Snapshot(vote) => [19, vote.taken.height.0],
        Message::Bootstrap(_) => [20, length],
        Message::Pruned(first) => [21, first.0],
        Message::Shorter(height) => [22, height.0],
        Message::Committee(..) => [23, length],
        Message::TimeLimit(limit) => [24, limit.latest_us],
    }
}

fn of_vote(vote: &Vote) -> [u64; 2] {
    let ballot = &vote.ballot;
    let place = ballot.height.0 << 16 | ballot.regency.0 << 4 | ballot.kind as u64;
    [place, brief(&ballot.digest)]
}
