//! Downloads the blocks that follow a snapshot while the snapshot itself is still being fetched.
//!
//! When the replica later starts from the snapshot, its requests for blocks and batches are served
//! from this buffer first.
//!
//! Invariants:
//! - A block is kept only if it has a certificate from a verified committee. A batch is kept only
//!   if such a block refers to it. Enforced by `hear`.
//! - The buffer holds at most [`PREFETCHED_BYTES_MAX`]. The replica fetches the rest itself. Tested
//!   by `a_full_queue_asks_for_nothing_and_is_freed_block_by_block`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use consortium_blocks::{Body, Step, ViewChain};
use consortium_bootstrap::{ASK_BATCHES_MAX, Ask};
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, Domain, Verifier};
use consortium_machine::{Span, Time};

use crate::blocks::chain::named;
use crate::message::{Block, Extent, HearError, Message};
use crate::serve::BATCHES_BYTES_MAX;

/// The maximum total size of the buffered frames.
pub const PREFETCHED_BYTES_MAX: usize = 64 << 20;
/// How long a peer may be silent before the next one is asked.
const PATIENCE: Span = Span::from_ms(1_000);

/// A frame with its sender.
type Sent = (MemberId, Bytes);

/// A buffered range of consecutive blocks.
#[derive(Debug)]
struct Stretch {
    first: Height,
    last: Height,
    /// `None` once the frame has been given to the replica.
    frame: Option<Sent>,
}

/// A buffered batch.
#[derive(Debug)]
struct Named {
    /// The last height of the range of blocks that refers to this batch.
    last: Height,
    /// `None` once the frame has been given to the replica.
    frame: Option<Sent>,
}

/// An outstanding request.
#[derive(Debug)]
struct Turn {
    who: MemberId,
    /// When the request was sent, or when its last batch arrived.
    at: Time,
    /// The requested batches that have not arrived yet.
    awaited: BTreeSet<Digest>,
    /// The total size of the requested batches that have arrived.
    given: usize,
}

/// A buffer of the blocks above a snapshot, with their batches.
#[derive(Debug)]
pub struct PrefetchedBlocks {
    snapshot: Height,
    /// The committees against which fetched blocks are verified. Each reconfiguration block that
    /// arrives adds the next committee.
    views: ViewChain,
    verifier: Verifier,
    /// The buffered ranges of blocks, in order and without gaps.
    stretches: VecDeque<Stretch>,
    batches: BTreeMap<Digest, Named>,
    /// The next height to request.
    next: Height,
    /// The batches that the last range of blocks still lacks. They are requested before any further
    /// blocks.
    lacking: BTreeSet<Digest>,
    bytes: usize,
    /// [`PREFETCHED_BYTES_MAX`], or less in tests.
    pub(crate) bytes_max: usize,
    /// Whether a received frame has failed to fit in the buffer. If so, we send no further
    /// requests.
    is_full: bool,
    /// The outstanding request, if any.
    turn: Option<Turn>,
    /// The peer that was asked last.
    last: Option<MemberId>,
    /// The connected peers that did not respond in time. They are skipped, but their late responses
    /// are still accepted.
    silent: BTreeSet<MemberId>,
}

impl PrefetchedBlocks {
    /// Creates an empty buffer for the blocks above the height `snapshot`. `views` is the verified
    /// chain of committees, which must reach at least that height.
    pub fn above(snapshot: Height, views: ViewChain, verifier: Verifier) -> Self {
        Self {
            snapshot,
            views,
            verifier,
            stretches: VecDeque::new(),
            batches: BTreeMap::new(),
            next: snapshot.next(),
            lacking: BTreeSet::new(),
            bytes: 0,
            bytes_max: PREFETCHED_BYTES_MAX,
            is_full: false,
            turn: None,
            last: None,
            silent: BTreeSet::new(),
        }
    }

    /// Returns the height of the snapshot.
    pub fn snapshot(&self) -> Height {
        self.snapshot
    }

    /// Returns whether no blocks are buffered.
    pub fn is_empty(&self) -> bool {
        self.stretches.is_empty()
    }

    /// Returns the total size of the buffered frames.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the next request and its recipient, if one is due. The `peers` are asked in
    /// rotation, to spread the load.
    pub fn ask(&mut self, now: Time, peers: &BTreeSet<MemberId>) -> Option<(MemberId, Ask)> {
        if self.is_full {
            return None;
        }
        let waits = |turn: &Turn| peers.contains(&turn.who) && now - turn.at < PATIENCE;
        if self.turn.as_ref().is_some_and(waits) {
            return None;
        }

        // A request that is still outstanding has gone unanswered. If every peer is now silent, all
        // of them get another chance.
        self.silent.extend(self.turn.take().map(|turn| turn.who));
        self.silent.retain(|who| peers.contains(who));
        if self.silent.len() == peers.len() {
            self.silent.clear();
        }

        let after = self.last.map_or(Unbounded, Excluded);
        let mut turns = peers.range((after, Unbounded)).chain(peers);
        let who = *turns.find(|who| !self.silent.contains(who))?;
        self.last = Some(who);

        let awaited: Vec<Digest> = self.lacking.iter().take(ASK_BATCHES_MAX).copied().collect();
        self.turn = Some(Turn {
            who,
            at: now,
            awaited: awaited.iter().copied().collect(),
            given: 0,
        });

        let ask = if awaited.is_empty() {
            Ask::Blocks(self.next)
        } else {
            Ask::Batches(awaited)
        };
        Some((who, ask))
    }

    /// Buffers a peer's response, if it was requested and there is room.
    ///
    /// # Errors
    ///
    /// Returns [`HearError`] for invalid blocks, which show that the peer is faulty.
    pub fn hear(&mut self, now: Time, from: MemberId, message: &Message) -> Result<(), HearError> {
        let is_turn = self.turn.as_ref().is_some_and(|turn| turn.who == from);
        if !is_turn && !self.silent.contains(&from) {
            return Ok(());
        }

        let is_answered = if let Message::Extent(extent) = message {
            let first = extent.blocks.first().map(|block| block.header.height);
            let is_next = first == Some(self.next) && self.lacking.is_empty();
            is_next && self.prove(extent)? && self.add(from, extent, message.to_bytes())
        } else if let Message::Batch(batch) = message {
            let digest = Digest::of(Domain::Batch, batch);
            let is_kept = self.lacking.contains(&digest)
                && self.add_batch(digest, (from, message.to_bytes()));
            is_kept && self.is_answered(now, &digest, batch.len())
        } else {
            false
        };

        if is_answered {
            self.silent.remove(&from);
            self.turn = None;
        }
        Ok(())
    }

    /// Counts a batch towards the outstanding request, and returns whether the response is
    /// complete.
    fn is_answered(&mut self, now: Time, digest: &Digest, bytes: usize) -> bool {
        let Some(turn) = &mut self.turn else {
            return false;
        };

        turn.at = now;
        turn.given += bytes;
        turn.awaited.remove(digest);
        turn.awaited.is_empty() || turn.given >= BATCHES_BYTES_MAX
    }

    /// Verifies a range of blocks against its certificate. Returns `Ok(false)` if we do not know
    /// the view that signed it.
    fn prove(&mut self, extent: &Extent) -> Result<bool, HearError> {
        let ballot = &extent.certificate.ballot;
        let Some(seated) = self.views.certifier(ballot.view, ballot.height) else {
            return Ok(false);
        };
        if !self.verifier.all_valid(&extent.checks(&seated.view)?) {
            return Err(HearError::BadSignature);
        }

        if let Some(Block { header, body }) = extent.blocks.last()
            && let Body::Reconfiguration(body) = body
            && self.views.get(header.view.next()).is_none()
        {
            let step = Step {
                header: header.clone(),
                body: body.clone(),
                certificate: extent.certificate.clone(),
            };
            let walked = self.views.walk(&[step], &self.verifier);
            walked.map_err(|_| HearError::Malformed { what: "extent" })?;
        }
        Ok(true)
    }

    /// Buffers a verified range of blocks, and returns whether there was room for it.
    fn add(&mut self, from: MemberId, extent: &Extent, frame: Bytes) -> bool {
        if !self.reserve(frame.len()) {
            return false;
        }

        let first = self.next;
        let last = extent.certificate.ballot.height;
        self.next = last.next();
        let bodies = extent.blocks.iter().map(|block| &block.body);
        self.lacking = bodies.flat_map(named).collect();

        let frame = Some((from, frame));
        self.stretches.push_back(Stretch { first, last, frame });
        true
    }

    /// Buffers a batch of the newest range of blocks, and returns whether there was room for it.
    fn add_batch(&mut self, digest: Digest, sent: Sent) -> bool {
        if !self.reserve(sent.1.len()) {
            return false;
        }

        if let Some(stretch) = self.stretches.back() {
            self.lacking.remove(&digest);
            let batch = Named {
                last: stretch.last,
                frame: Some(sent),
            };
            self.batches.insert(digest, batch);
        }
        true
    }

    /// Reserves `bytes`, or marks the buffer as full and returns false.
    fn reserve(&mut self, bytes: usize) -> bool {
        if self.is_full || self.bytes + bytes > self.bytes_max {
            self.is_full = true;
            return false;
        }

        self.bytes += bytes;
        true
    }

    /// Serves one of the replica's requests from the buffer. Returns the frames with their senders,
    /// and the part of the request that must still go to the network. Each frame is returned only
    /// once, and a response is no larger than a peer's would be.
    pub fn answer(&mut self, asked: Message) -> (Vec<Sent>, Option<Message>) {
        if let Message::Request(from) = asked {
            let place = self.stretches.partition_point(|held| held.last < from);
            let extent = match self.stretches.get_mut(place) {
                Some(held) if held.first <= from => held.frame.take(),
                Some(_) | None => None,
            };
            let Some((sender, frame)) = extent else {
                return (Vec::new(), Some(asked));
            };

            self.bytes -= frame.len();
            return (vec![(sender, frame)], None);
        }

        let Message::Fetch(digests) = asked else {
            return (Vec::new(), Some(asked));
        };

        let mut found = Vec::new();
        let mut given = 0;
        let mut rest = Vec::new();
        for digest in digests {
            match self.batches.get_mut(&digest) {
                Some(_) if given >= BATCHES_BYTES_MAX => {}
                Some(Named { frame, .. }) if frame.is_some() => {
                    found.extend(frame.take());
                    given += found.last().map_or(0, |(_, frame)| frame.len());
                }
                // The replica already has this frame and is probably still verifying it. If it asks
                // once more, the request goes to the network.
                Some(_) => drop(self.batches.remove(&digest)),
                None => rest.push(digest),
            }
        }

        self.bytes -= given;
        (found, (!rest.is_empty()).then_some(Message::Fetch(rest)))
    }

    /// Frees the blocks and batches up to `height`, which the replica has applied.
    pub fn applied(&mut self, height: Height) {
        let mut freed = 0;
        let mut free =
            |frame: &Option<Sent>| freed += frame.as_ref().map_or(0, |(_, bytes)| bytes.len());

        while let Some(past) = self.stretches.pop_front_if(|held| held.last <= height) {
            free(&past.frame);
        }
        self.batches.retain(|_, held| {
            let is_past = held.last <= height;
            if is_past {
                free(&held.frame);
            }
            !is_past
        });

        self.bytes -= freed;
    }
}
