//! Detects whether our datagrams reach a peer.
//!
//! A firewall may drop all UDP traffic, or only large packets. With each pong on the TCP
//! connection, the peer therefore reports how many of our datagrams it has accepted. A path starts
//! closed, which means that payloads use TCP. It opens when a probe of the maximum size has arrived
//! (as in RFC 8899), and closes again when all datagrams of two consecutive ping intervals were
//! lost. Intervals in which we sent nothing do not count.

use std::net::SocketAddr;

use super::datagram::Secret;

/// We fall back to TCP when this many consecutive pongs report that none of our datagrams arrived.
const STRIKES_MAX: u8 = 2;

/// Tracks whether our UDP datagrams reach a peer. An instance is created for each TCP connection
/// that we open. It stays in use after that connection closes, until the next connection is opened.
pub(super) struct Path {
    pub(super) secret: Secret,
    /// The address at which the peer accepted the connection.
    pub(super) address: SocketAddr,
    /// The number of datagrams encrypted so far, which is also the last counter used.
    sent: u64,
    /// How many datagrams we had sent at the time of the last ping.
    sent_at_ping: u64,
    /// How many datagrams we had sent at the time of the last ping that was answered.
    judged: u64,
    /// The number of accepted datagrams that the peer last reported.
    taken: u64,
    strikes: u8,
}

impl Path {
    /// Creates a path that is closed, which means that payloads use TCP until a UDP probe has
    /// arrived.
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

    /// Returns whether we are unsure that UDP reaches the peer. If so, a probe datagram should be
    /// sent before the next ping.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.strikes > 0
    }

    /// Allocates the counter for the next datagram.
    pub(super) fn count(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    /// Records that a ping is being sent on the TCP connection.
    pub(super) fn pinged(&mut self) {
        self.sent_at_ping = self.sent;
    }

    /// Handles a pong which reports that the peer has accepted `taken` datagrams in total.
    pub(super) fn ponged(&mut self, taken: u64) {
        if taken > self.taken {
            self.strikes = 0;
        } else if self.sent_at_ping > self.judged {
            self.strikes = STRIKES_MAX.min(self.strikes + 1);
        }

        self.taken = taken;
        self.judged = self.sent_at_ping;
    }
}
