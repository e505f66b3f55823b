//! Runs one epoch of the hbbft crate (QueueingHoneyBadger over DynamicHoneyBadger, behind a
//! SenderQueue).
//!
//! This wrapper filters messages before the crate sees them, and works around the liveness bugs
//! listed in `src/consensus/honeybadger/README.md`.
//!
//! Invariants:
//! - The same inputs in the same order produce the same outputs, so an epoch can be replayed from
//!   the journal. Asserted in `propose`. Tested by
//!   `power_cuts_strand_nobody_and_make_nobody_contradict_himself`.
//! - The crate never sees two different messages from one sender on one topic, and the size of each
//!   message is bounded. Enforced by `on_message`.

use std::collections::BTreeMap;

use bytes::Bytes;
use hbbft::dynamic_honey_badger::{self as dynamic, DynamicHoneyBadger};
use hbbft::honey_badger::{EncryptionSchedule, FaultKind, MessageContent};
use hbbft::queueing_honey_badger::QueueingHoneyBadger;
use hbbft::sender_queue::{self, SenderQueue};
use hbbft::transaction_queue::TransactionQueue;
use hbbft::{CpStep, NetworkInfo, Target, subset};
use hbbft_rand::Rng;
use hbbft_rand::distributions::{Distribution, Standard};
use hbbft_rand::rngs::StdRng;
use serde::{Deserialize, Deserializer, Serialize};

use super::group::{Group, Index};
use super::outcome::Parts;
use super::shards::Shards;
use super::topic::{self, Kind, Topic};
use super::wire::{self, FRAME_BYTES, Slot};
use crate::{EngineFaultKind, PAYLOAD_BYTES_MAX};

/// We accept messages for at most this many rounds of binary agreement beyond our highest round.
/// Messages for later rounds are dropped, and their sender will retransmit them.
const ROUNDS_AHEAD_MAX: u64 = 6;
/// An upper bound on the bytes that the hbbft crate's framing and encryption add to a contribution.
const WRAPPING_BYTES: usize = 256;

type Stack = SenderQueue<QueueingHoneyBadger<Bytes, Node, Once>>;

/// One agreement on a subset of contributions.
pub(super) struct Epoch {
    me: Index,
    stack: Stack,
    rng: StdRng,
    terms: Terms,
    heard: BTreeMap<(Topic, Index), Bytes>,
    shards: Shards,
    spoken: BTreeMap<Topic, Bytes>,
    highest_round: u64,
    pub(super) contribution: Bytes,
    /// Every message that we produced, in order, with its recipient (`None` for all).
    pub(super) said: Vec<(Option<Index>, Bytes)>,
    /// The agreed contributions. Empty if they cannot be decrypted.
    pub(super) batch: Option<Parts>,
    /// The participants that sent an unreadable contribution or message.
    pub(super) culprits: Vec<Index>,
}

struct Terms {
    /// The hbbft crate's era and epoch numbers, which identify its common coins.
    name: (u64, u64),
    encrypts: bool,
    bytes_max: usize,
    shard_bytes_max: usize,
}

impl Epoch {
    /// Starts an epoch by proposing `contribution`. An epoch never starts without a contribution,
    /// because the hbbft crate would then propose an empty one and could agree on empty batches
    /// forever.
    pub(super) fn new(
        group: &Group,
        keys: NetworkInfo<Node>,
        slot: Slot,
        contribution: Bytes,
    ) -> Self {
        let bytes_max = match slot {
            Slot::KEYS => PAYLOAD_BYTES_MAX,
            _ => group.rule.contribution_bytes_max(),
        };
        let encrypts = group.encrypts && slot != Slot::KEYS && !slot.is_retry;
        let (schedule, about) = if encrypts {
            (EncryptionSchedule::Always, contribution.clone())
        } else {
            (EncryptionSchedule::Never, Bytes::new())
        };
        let mut rng = group.rng("epoch", &wire::bytes_of(&(slot, about)));

        let era = slot.place;
        let number = u64::from(slot.is_retry);
        let name = (era, number);
        let dynamic = DynamicHoneyBadger::builder()
            .era(era)
            .epoch(number)
            .max_future_epochs(0)
            .encryption_schedule(schedule)
            .build(keys);
        let queueing = QueueingHoneyBadger::builder(dynamic).build(&mut rng);
        let (queueing, _) = queueing.expect("starting hbbft with an empty queue should never fail");
        let (mut stack, _) = Stack::builder(queueing, std::iter::empty())
            .peer_epochs(group.others().map(|other| (Node(other), name)).collect())
            .build(Node(group.me));

        let step = stack.push_transaction(contribution.clone(), &mut rng);
        let mut epoch = Self {
            me: group.me,
            stack,
            rng,
            terms: Terms {
                name,
                encrypts,
                bytes_max,
                shard_bytes_max: (bytes_max + WRAPPING_BYTES) / (group.n() - 2 * group.f()) + 1,
            },
            heard: BTreeMap::new(),
            shards: Shards::new(group),
            spoken: BTreeMap::new(),
            highest_round: 0,
            contribution,
            said: Vec::new(),
            batch: None,
            culprits: Vec::new(),
        };
        epoch.follow(step.expect("hbbft should accept the first proposal of an epoch"));
        epoch
    }

    /// Processes a message and returns whether it was accepted. A duplicate, premature or invalid
    /// message changes nothing.
    pub(super) fn on_message(
        &mut self,
        group: &Group,
        from: Index,
        message: &Bytes,
    ) -> Result<bool, EngineFaultKind> {
        let topic =
            Topic::of(message, self.terms.shard_bytes_max).ok_or(EngineFaultKind::BadMessage)?;
        if usize::from(topic.proposer) >= group.n()
            || (topic.kind == Kind::Value && topic.proposer != from)
            || (topic.kind == Kind::Decryption && !self.terms.encrypts)
        {
            return Err(EngineFaultKind::BadMessage);
        }

        match self.heard.get(&(topic, from)) {
            Some(before) if before != message => return Err(EngineFaultKind::Equivocation),
            Some(_) => return Ok(false),
            None if topic.round > self.highest_round + ROUNDS_AHEAD_MAX => return Ok(false),
            None => self.heard.insert((topic, from), message.clone()),
        };

        // Hold back coin shares until we have sent `Conf`. The hbbft crate skips its `Conf` if it
        // learns the coin first, and others would wait for it forever.
        let conf = Topic {
            kind: Kind::Conf,
            ..topic
        };
        if topic.kind != Kind::Coin || self.spoken.contains_key(&conf) {
            self.feed(from, message);
        }

        // Echo a `BVal` that f + 1 participants have sent. The hbbft crate echoes only in its
        // current round, but slower participants also need our echo for earlier rounds.
        if matches!(topic.kind, Kind::BVal(_)) {
            if self.heard_on(topic).count() > group.f() {
                self.say(None, topic, message.clone());
            }
            self.recount(conf);
        }

        Ok(true)
    }

    pub(super) fn heard_count(&self, from: Index) -> usize {
        self.heard.keys().filter(|(_, by)| *by == from).count()
    }

    pub(super) fn said_to(&self, peer: Index) -> impl Iterator<Item = Bytes> {
        let said = self.said.iter();
        said.filter(move |(to, _)| to.is_none_or(|to| to == peer))
            .map(|(_, message)| message.clone())
    }

    /// Estimates memory use, assuming that the hbbft crate holds a second copy of each message.
    pub(super) fn held_bytes(&self) -> usize {
        let said = self.said.iter().map(|(_, message)| message);
        let all = said.chain(self.heard.values());
        let sizes = all.map(|message| 2 * message.len() + FRAME_BYTES);
        sizes.sum::<usize>() + self.shards.held_bytes()
    }

    fn heard_on(&self, topic: Topic) -> impl Iterator<Item = (Index, Bytes)> {
        let all = self.heard.range((topic, 0)..=(topic, Index::MAX));
        all.map(|((_, from), message)| (*from, message.clone()))
    }

    /// Makes the hbbft crate count its `Conf` messages again, by passing it a duplicate of our own
    /// `Conf`. This is needed because a new `BVal` can make an earlier `Conf` valid, but the crate
    /// counts only when a `Conf` arrives.
    fn recount(&mut self, conf: Topic) {
        if let Some(ours) = self.spoken.get(&conf).cloned() {
            self.feed(self.me, &ours);
        }
    }

    fn feed(&mut self, from: Index, message: &[u8]) {
        let content = match wire::decode::<MessageContent<Index>>(message) {
            Some(MessageContent::Subset(message)) => {
                if let subset::MessageContent::Broadcast(step) = &message.content
                    && !self.shards.admit(message.proposer_id, from, step)
                {
                    return;
                }
                MessageContent::Subset(subset::Message {
                    proposer_id: Node(message.proposer_id),
                    content: message.content,
                })
            }
            Some(MessageContent::DecryptionShare { proposer_id, share }) => {
                let proposer_id = Node(proposer_id);
                MessageContent::DecryptionShare { proposer_id, share }
            }
            None => {
                self.culprits.push(from);
                return;
            }
        };

        let (era, epoch) = self.terms.name;
        let message = dynamic::Message::HoneyBadger(era, content.with_epoch(epoch));
        match self
            .stack
            .handle_message(&Node(from), message.into(), &mut self.rng)
        {
            Ok(step) => self.follow(step),
            Err(_) => self.culprits.push(from),
        }
    }

    fn follow(&mut self, step: CpStep<Stack>) {
        let mut parts = BTreeMap::new();
        // Ignore the hbbft crate's other faults, because some of them blame correct participants.
        for fault in step.fault_log.0 {
            let is = |kind| fault.kind == dynamic::FaultKind::HbFault(kind);
            if is(FaultKind::BatchDeserializationFailed) {
                parts.insert(fault.node_id.0, Bytes::new());
                self.culprits.push(fault.node_id.0);
            } else if is(FaultKind::InvalidCiphertext) || is(FaultKind::DeserializeCiphertext) {
                // A ciphertext in the agreed subset is invalid, so the hbbft crate would hang at
                // every participant. Report an empty batch instead, which causes the agreement to
                // be retried without encryption.
                self.batch = Some(Parts::new());
                self.culprits.push(fault.node_id.0);
            }
        }

        if let Some(batch) = step.output.first() {
            for (Node(by), contribution) in batch.contributions() {
                let part = match contribution.as_slice() {
                    [one] if one.len() <= self.terms.bytes_max => one.clone(),
                    _ => Bytes::new(),
                };
                parts.insert(*by, part);
            }
            self.batch = Some(parts.into_iter().collect());
        }

        let mut confs = Vec::new();
        for sent in step.messages {
            // Do not send the hbbft crate's era and epoch numbers, or its announcements of new
            // epochs. Our own message header already identifies the agreement.
            let sender_queue::Message::Algo(dynamic::Message::HoneyBadger(_, inner)) = sent.message
            else {
                continue;
            };

            let message = topic::with_early_term(wire::bytes_of(&inner).slice(size_of::<u64>()..));
            let topic = Topic::of(&message, usize::MAX)
                .expect("every message that hbbft produces must be of a known kind");
            match sent.target {
                Target::All => self.say(None, topic, message),
                Target::Node(Node(to)) => self.say(Some(to), topic, message),
            }
            if topic.kind == Kind::Conf {
                confs.push(topic);
            }
        }

        for conf in confs {
            // In the same step, the hbbft crate may have processed a `BVal` that it had queued.
            self.recount(conf);

            // The coin shares that were held back until our `Conf` can now be delivered.
            let coin = Topic {
                kind: Kind::Coin,
                ..conf
            };
            for (from, share) in Vec::from_iter(self.heard_on(coin)) {
                self.feed(from, &share);
            }
        }
    }

    fn say(&mut self, to: Option<Index>, topic: Topic, message: Bytes) {
        // A message to all participants is sent only once for each topic.
        if to.is_none() && self.spoken.insert(topic, message.clone()).is_some() {
            return;
        }

        self.highest_round = self.highest_round.max(topic.round);
        self.said.push((to, message));
    }
}

/// A participant's id within the hbbft crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub(super) struct Node(pub(super) Index);

/// Deserialization always fails, on purpose. The hbbft crate deserializes a node id only when a
/// peer's contribution contains a membership vote or a key generation step. We use neither.
/// Rejecting them stops peers from changing the crate's member list or making it verify useless
/// signatures.
impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("membership votes are disabled"))
    }
}

/// Required by the hbbft crate's trait bounds.
impl Distribution<Node> for Standard {
    fn sample<R: Rng + ?Sized>(&self, rng: &mut R) -> Node {
        Node(rng.r#gen())
    }
}

/// A transaction queue for the hbbft crate. The first proposal takes all queued transactions. The
/// queue is then empty, so the crate never makes a second proposal.
#[derive(Debug, Default)]
struct Once(Vec<Bytes>);

impl Extend<Bytes> for Once {
    fn extend<I: IntoIterator<Item = Bytes>>(&mut self, contributions: I) {
        self.0.extend(contributions);
    }
}

impl TransactionQueue<Bytes> for Once {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn choose<R: Rng>(&mut self, _: &mut R, _: usize, _: usize) -> Vec<Bytes> {
        std::mem::take(&mut self.0)
    }

    fn remove_multiple<'a, I: IntoIterator<Item = &'a Bytes>>(&mut self, _: I) {}
}
