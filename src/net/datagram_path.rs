//! Whether our datagrams arrive at one peer.
//!
//! Source: RFC 8899 (a trial of the full size). In: pings that leave on the link, and how many
//! datagrams the peer says with each pong that it took. Out: whether a payload may be a datagram.
//! Holds: a path is closed until a datagram of the largest size has arrived, and closes when
//! nothing arrived of two pings' time in which something was sent.
//! Elsewhere: sending (`datagram_socket`), the pongs (`accept`, `listener_notices`).

use std::net::SocketAddr;

use super::datagram::Secret;

/// Pongs in a row that tell of nothing but losses, after which the link is taken.
const STRIKES_MAX: u8 = 2;

/// The way of datagrams beside one connection that we dialed. It outlives that until the next.
pub(super) struct Path {
    pub(super) secret: Secret,
    /// Where the peer answered.
    pub(super) address: SocketAddr,
    /// Datagrams that were sealed, and so the last counter.
    sent: u64,
    /// `sent` when the last ping left, and when the one before was answered.
    sent_at_ping: u64,
    judged: u64,
    /// What the peer said last.
    taken: u64,
    strikes: u8,
}

impl Path {
    /// A closed one.
    pub(super) fn new(secret: Secret, address: SocketAddr) -> Self {
        Self {
            secret,
            address,
            sent: 0,
            sent_at_ping: 0,
            judged: 0,
            taken: 0,
            strikes: STRIKES_MAX,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.strikes < STRIKES_MAX
    }

    /// Whether a trial goes before the next ping.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.strikes > 0
    }

    /// The counter of the next datagram.
    pub(super) fn count(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    /// A ping leaves on the link.
    pub(super) fn pinged(&mut self) {
        self.sent_at_ping = self.sent;
    }

    /// Its pong says how many datagrams the peer has taken.
    pub(super) fn ponged(&mut self, taken: u64) {
        if taken > self.taken {
            self.strikes = 0;
        } else if self.sent_at_ping > self.judged {
            self.strikes = STRIKES_MAX.min(self.strikes + 1);
        }
        (self.taken, self.judged) = (taken, self.sent_at_ping);
    }
}
