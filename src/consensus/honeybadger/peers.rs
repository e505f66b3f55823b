//! Per-peer buffers for early messages, and rate limits for expensive responses.
//!
//! Each peer has its own buffer, so it cannot evict another peer's messages. Dropped messages are
//! requested again later.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_machine::{Span, Time};

use super::group::{Group, Index};
use super::keys::KeyMessage;
use super::wire::{BUNDLE_BYTES, FRAME_BYTES, Slot, Want};

/// The minimum interval between responses to the same request.
const ANSWER_PAUSE: Span = Span::from_ms(100);

/// The buffered messages and rate limiter state of each peer.
#[derive(Default)]
pub(super) struct Peers(BTreeMap<Index, Peer>);

#[derive(Default)]
struct Peer {
    early: VecDeque<(Slot, Bytes)>,
    early_bytes: usize,
    answered: Option<((Slot, bool), Time)>,
    answered_on_keys: Option<(bool, Time)>,
}

impl Peers {
    /// Buffers a `message` that belongs to a later agreement. Each peer's buffer has room for about
    /// as much data as the peer sends in one agreement. When the buffer is full, the oldest
    /// messages are evicted.
    pub(super) fn defer(&mut self, group: &Group, from: Index, slot: Slot, message: &[u8]) {
        let peer = self.0.entry(from).or_default();
        // Copy the bytes, because a slice would keep its whole receive buffer alive.
        let message = Bytes::copy_from_slice(message);
        peer.early_bytes += message.len() + FRAME_BYTES;
        peer.early.push_back((slot, message));

        let early_bytes_max = 3 * group.rule.payload_bytes_max() + BUNDLE_BYTES;
        while peer.early_bytes > early_bytes_max
            && let Some((_, oldest)) = peer.early.pop_front()
        {
            peer.early_bytes -= oldest.len() + FRAME_BYTES;
        }
    }

    /// Removes and returns the buffered messages for the agreement `slot`, and discards the
    /// messages for earlier agreements.
    pub(super) fn due(&mut self, slot: Slot) -> Vec<(Index, Bytes)> {
        let mut due = Vec::new();
        for (from, peer) in &mut self.0 {
            peer.early.retain(|(message_slot, message)| {
                if *message_slot == slot {
                    due.push((*from, message.clone()));
                }
                if *message_slot <= slot {
                    peer.early_bytes -= message.len() + FRAME_BYTES;
                }
                *message_slot > slot
            });
        }
        due
    }

    /// Rate-limits a peer's requests. Returns true if enough time has passed since our last
    /// response, or if the peer has made progress since then.
    pub(super) fn admit(&mut self, from: Index, slot: Slot, want: Want, now: Time) -> bool {
        let answered = &mut self.0.entry(from).or_default().answered;
        take_turn(answered, (slot, want == Want::Parts), now)
    }

    /// Like `admit`, but for key generation. Messages that are not requests always pass.
    pub(super) fn admit_on_keys(&mut self, from: Index, message: &KeyMessage, now: Time) -> bool {
        let answered = &mut self.0.entry(from).or_default().answered_on_keys;
        match message {
            KeyMessage::WantRow(_) => take_turn(answered, false, now),
            KeyMessage::WantPoints(_) => take_turn(answered, true, now),
            KeyMessage::Row(_) | KeyMessage::Receipt(_) | KeyMessage::Points(_) => true,
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.0.values().map(|peer| peer.early_bytes).sum()
    }
}

fn take_turn<S: Copy + Ord>(answered: &mut Option<(S, Time)>, stage: S, now: Time) -> bool {
    let is_due = answered.is_none_or(|(last, at)| stage > last || now >= at + ANSWER_PAUSE);
    if is_due {
        *answered = Some((stage, now));
    }
    is_due
}
