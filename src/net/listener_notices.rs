//! What the listener tells a dialer beside signs of life: its clock, a second process that
//! holds the same identity, and which datagrams and keys it has.
//!
//! Source: Cristian, 'Probabilistic clock synchronization' (1989). In: the bytes that come back on
//! a dialed connection. Out: how far the peer's clock is ahead, a word of warning.
//! Holds: it is told only where both ends offered it in the handshake (`tls`); what is no frame
//! ends the reading and not the connection, for every byte is a sign of life.
//! Elsewhere: who notices the second process (`duplicate_identity`), what is made of it (`node`).

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::Lane;
use super::frame::{HEADER_BYTES, Kind, WORD_BYTES, parse};
use super::keyring::KeyId;

/// Pings whose answers are waited for, at most; with more no clock is read any more.
const PINGS_MAX: usize = 64;
/// An answer that took longer says too little of a clock.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// A warning that was not repeated for so long is over.
const WARNING_LASTS: Duration = Duration::from_secs(30);

/// The wall clock in microseconds since the Unix epoch.
pub(super) fn wall_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

/// What one peer told us last.
#[derive(Debug, Default)]
pub(super) struct Told {
    /// How far its clock is ahead of ours, in microseconds.
    pub(super) ahead_us: Option<i64>,
    /// When it warned of a second process with our identity.
    twin: Option<Instant>,
    /// Why its name was not found the last time.
    pub(super) unknown: Option<String>,
    /// How many of our datagrams it took, until the path has heard of it.
    pub(super) taken: Option<u64>,
    /// Its keyring, where it takes datagrams.
    pub(super) keys: Option<Vec<KeyId>>,
}

impl Told {
    /// The peer is connected to another process with our identity.
    pub(super) fn warn(&mut self) {
        self.twin = Some(Instant::now());
    }

    /// Whether it was so lately.
    pub(super) fn is_warning(&self) -> bool {
        self.twin.is_some_and(|at| at.elapsed() < WARNING_LASTS)
    }
}

/// Reads what comes back on one connection.
pub(super) struct Back {
    lane: Lane,
    /// Whether more than signs of life comes.
    tells: bool,
    bytes: Vec<u8>,
    /// When the pings were sent that have no answer yet.
    pings: VecDeque<Instant>,
}

impl Back {
    pub(super) fn new(lane: Lane, tells: bool) -> Self {
        let (bytes, pings) = (Vec::new(), VecDeque::new());
        Self {
            lane,
            tells,
            bytes,
            pings,
        }
    }

    /// The lane of the connection.
    pub(super) fn lane(&self) -> Lane {
        self.lane
    }

    /// A ping leaves.
    pub(super) fn pinged(&mut self) {
        self.tells &= self.pings.len() < PINGS_MAX;
        if self.tells {
            self.pings.push_back(Instant::now());
        }
    }

    /// Takes in what was read while our clock shows `now_us`.
    pub(super) fn take(&mut self, read: &[u8], now_us: u64, told: &mut Told) {
        if !self.tells {
            return;
        }
        self.bytes.extend_from_slice(read);
        while let Some((head, rest)) = self.bytes.split_first_chunk::<HEADER_BYTES>() {
            let Ok((kind, length)) = parse(*head, self.lane) else {
                self.tells = false;
                return;
            };
            let Some(payload) = rest.get(..length) else {
                return; // The rest is on its way.
            };
            match (kind, <[u8; WORD_BYTES]>::try_from(payload)) {
                (Kind::Clock, Ok(word)) => {
                    let shown = u64::from_le_bytes(word);
                    let round_trip = self.pings.pop_front().map(|at| at.elapsed());
                    if let Some(took) = round_trip.filter(|took| *took <= ROUND_TRIP_MAX) {
                        told.ahead_us = Some(ahead_us(shown, now_us, took));
                    }
                }
                (Kind::Twin, _) => told.warn(),
                (Kind::Receipt, _) => {
                    let mut words = payload.as_chunks().0.iter().copied();
                    told.taken = words.next().map(u64::from_le_bytes);
                    told.keys = Some(words.map(KeyId).collect());
                }
                (Kind::Pong, _) => {}
                (Kind::Payload | Kind::Ping | Kind::Welcome | Kind::Life | Kind::Clock, _) => {
                    self.tells = false;
                    return;
                }
            }
            self.bytes.drain(..HEADER_BYTES + length);
        }
    }
}

/// How far a clock is ahead that showed `shown_us` half a round trip before ours shows `now_us`.
fn ahead_us(shown_us: u64, now_us: u64, round_trip: Duration) -> i64 {
    let signed = |us: u64| i64::try_from(us).unwrap_or(i64::MAX);
    let on_its_way = u64::try_from(round_trip.as_micros() / 2).unwrap_or(u64::MAX);
    signed(shown_us)
        .saturating_add(signed(on_its_way))
        .saturating_sub(signed(now_us))
}
