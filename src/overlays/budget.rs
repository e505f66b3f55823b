//! A rate limiter for messages and bytes per second, with a burst allowance.
//!
//! It uses the generic cell rate algorithm (ITU-T I.371), which needs one timestamp per limit. Over
//! any interval, it admits at most the rate for that interval plus one burst.

use consortium_machine::{Span, Time};

// The limits of `full-gossip` and of the tree overlays. `swim` has its own.
/// The rate limit for our own broadcasts. It is half of what peers accept, so that network jitter
/// cannot cause drops.
pub(super) const OWN_SHARE: Share = Share {
    messages: 256,
    bytes: 4 << 20,
};
/// The rate limit for each author's broadcasts, regardless of who relays them. Excess broadcasts
/// are dropped permanently.
pub(super) const ORIGIN_SHARE: Share = Share {
    messages: 512,
    bytes: 8 << 20,
};
/// The rate limit per link, applied before any signature is verified.
pub(super) const LINK_SHARE: Share = Share {
    messages: 2048,
    bytes: 32 << 20,
};

/// A rate limit. Up to four seconds' worth may be used at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Share {
    /// Messages per second.
    pub(super) messages: u64,
    /// Bytes per second.
    pub(super) bytes: u64,
}

/// How much unused allowance can accumulate.
const BURST: Span = Span::from_ms(4_000);

/// The state of one rate limiter. Each message moves two timestamps forward, one for the message
/// rate and one for the byte rate. The limit is reached when either is too far in the future.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    messages_until: Time,
    bytes_until: Time,
}

impl Budget {
    /// Counts a message of size `bytes` against the rate limit `share`. Returns false, and counts
    /// nothing, if the message would exceed the limit.
    pub(super) fn take(&mut self, now: Time, bytes: usize, share: Share) -> bool {
        let message = Span(1_000_000 / share.messages.max(1));
        let bytes = Span((bytes as u64).saturating_mul(1_000_000) / share.bytes.max(1));
        let messages_until = self.messages_until.max(now) + message;
        let bytes_until = self.bytes_until.max(now) + bytes;
        if messages_until.max(bytes_until) - now > BURST {
            return false;
        }

        self.messages_until = messages_until;
        self.bytes_until = bytes_until;
        true
    }
}
