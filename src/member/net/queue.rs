//! The send queue of one peer and lane (class of traffic), which is bounded in both messages and
//! bytes.

use std::collections::VecDeque;

use bytes::Bytes;

use super::frame::HEADER_BYTES;
use super::{Lane, Limits, Sent};

/// The queued payloads, oldest first.
#[derive(Debug)]
pub(super) struct Queue {
    waiting: VecDeque<Bytes>,
    bytes: usize,
    messages_max: usize,
    bytes_max: usize,
}

impl Queue {
    /// Creates an empty queue with the bounds in `limits`.
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
            messages_max: limits.queue_messages_max,
            bytes_max: limits.queue_bytes_max,
        }
    }

    /// Adds `payload`, applying the overflow policy of `lane`. Returns the outcome and the number
    /// of payloads that were dropped.
    pub(super) fn push(&mut self, lane: Lane, payload: Bytes) -> (Sent, u64) {
        let mut dropped = 0;
        while !self.has_room(&payload) {
            // For votes, drop the oldest, because the newest is the most useful and lost votes are
            // resent. For bulk data, drop the new payload, because the oldest is needed first and
            // the peer asks again for the rest.
            match lane {
                Lane::Votes if self.pop().is_some() => dropped += 1,
                Lane::Votes | Lane::Bulk => return (Sent::Full, dropped + 1),
            }
        }

        self.bytes += cost(&payload);
        self.waiting.push_back(payload);

        let sent = if dropped == 0 {
            Sent::Queued
        } else {
            Sent::Displaced
        };
        (sent, dropped)
    }

    /// Removes and returns the oldest payload.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let payload = self.waiting.pop_front()?;
        self.bytes -= cost(&payload);
        Some(payload)
    }

    /// Returns the size of the queued payloads with their frame headers.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of queued payloads.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    fn has_room(&self, payload: &Bytes) -> bool {
        self.waiting.len() < self.messages_max && self.bytes + cost(payload) <= self.bytes_max
    }
}

fn cost(payload: &Bytes) -> usize {
    payload.len() + HEADER_BYTES
}
