//! What is kept for each of the others: messages that came early, and when it was last answered.
//!
//! In: messages and questions. Out: the same, when their time has come.
//! Holds: a participant fills only its own room, and cannot have long answers at any rate it likes.
//! Elsewhere: asking again for what was dropped here (`sequence`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::group::{Group, Index};
use super::keys::KeyMessage;
use super::wire::{BUNDLE_BYTES, FRAME_BYTES, Slot, Want};
use crate::machine::{Span, Time};

/// A question that comes again within this time is not answered.
const ANSWER_PAUSE: Span = Span::from_ms(100);

/// See the module's head.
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
    /// Keeps `message` for later. There is room for the shards of one epoch; the oldest go first.
    pub(super) fn defer(&mut self, group: &Group, from: Index, slot: Slot, message: &[u8]) {
        let peer = self.0.entry(from).or_default();
        // A copy, since a part of a buffer would hold all of it.
        let message = Bytes::copy_from_slice(message);
        peer.early_bytes += message.len() + FRAME_BYTES;
        peer.early.push_back((slot, message));
        while peer.early_bytes > 3 * group.rule.payload_bytes_max() + BUNDLE_BYTES
            && let Some((_, oldest)) = peer.early.pop_front()
        {
            peer.early_bytes -= oldest.len() + FRAME_BYTES;
        }
    }

    /// Takes out the messages for `slot`, and forgets those before it.
    pub(super) fn due(&mut self, slot: Slot) -> Vec<(Index, Bytes)> {
        let mut due = Vec::new();
        for (from, peer) in &mut self.0 {
            peer.early.retain(|(of, message)| {
                if *of == slot {
                    due.push((*from, message.clone()));
                }
                if *of <= slot {
                    peer.early_bytes -= message.len() + FRAME_BYTES;
                }
                *of > slot
            });
        }
        due
    }

    /// Whether to answer: after a pause, or at once where the asker has got further.
    pub(super) fn admit(&mut self, from: Index, slot: Slot, want: Want, now: Time) -> bool {
        let answered = &mut self.0.entry(from).or_default().answered;
        take_turn(answered, (slot, want == Want::Parts), now)
    }

    /// The same for questions about keys; what is no question always passes.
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
