//! Reads the notices that a listener sends to the dialer along with its pongs.
//!
//! A notice contains the listener's clock, a warning that a second process is using our identity
//! (see `duplicate_identity`), a receipt for datagrams, or a report (see `presence`). The clock
//! offset is estimated from the round-trip time, as in Cristian's "Probabilistic clock
//! synchronization" (1989).
//!
//! Notices are sent only if both ends offered them in the handshake. After a malformed frame we
//! stop parsing but keep the connection, because any byte still shows that the peer is alive.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::Lane;
use super::frame::{HEADER_BYTES, Kind, NUMBER_BYTES, parse};
use super::keyring::KeyId;
use super::presence::Contact;

/// The maximum number of unanswered pings that we record. A ping is answered when the peer sends
/// its clock time. At this limit, we stop recording pings and parsing the peer's responses, so that
/// memory use stays bounded.
const PINGS_MAX: usize = 64;
/// Responses that take longer than this are too imprecise for estimating the clock offset.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// How many round trips are remembered. By default, two connections measure them in half a minute.
const ROUND_TRIPS_KEPT: usize = 32;
/// A duplicate identity warning expires if it is not repeated within this time.
const WARNING_LASTS: Duration = Duration::from_secs(30);

/// Returns the wall clock in microseconds since the Unix epoch.
pub(super) fn wall_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

/// The latest information from and about one peer.
#[derive(Debug, Default)]
pub(super) struct PeerReports {
    /// How far the peer's clock is ahead of ours, in microseconds.
    pub(super) ahead_us: Option<i64>,
    /// The round-trip times of the latest pings.
    round_trips: VecDeque<Duration>,
    /// When the peer last warned of a second process with our identity.
    twin: Option<Instant>,
    /// The error from the last lookup of the peer's name, if that failed.
    pub(super) unknown: Option<String>,
    /// The number of our datagrams that the peer has accepted. The writer takes this value to
    /// decide whether UDP works.
    pub(super) taken: Option<u64>,
    /// The ids of the peer's keys, if it supports datagrams.
    pub(super) keys: Option<Vec<KeyId>>,
    /// Whether the peer's newest pong said that it does not need the link. The writer takes this
    /// value.
    pub(super) is_unneeded: Option<bool>,
    /// The peer's newest report about itself.
    pub(super) report: Option<Vec<u8>>,
    /// When the peer last responded, and when it was lost.
    pub(super) contact: Contact,
}

impl PeerReports {
    fn note_round_trip(&mut self, round_trip: Duration) {
        self.round_trips.push_front(round_trip);
        self.round_trips.truncate(ROUND_TRIPS_KEPT);
    }

    /// Returns the shortest recent round trip, which is the one that queues have affected least.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }

    /// Records the peer's warning that another process is using our identity.
    pub(super) fn warn(&mut self) {
        self.twin = Some(Instant::now());
    }

    /// Returns whether the peer has sent that warning recently.
    pub(super) fn is_warning(&self) -> bool {
        self.twin.is_some_and(|at| at.elapsed() < WARNING_LASTS)
    }
}

/// Parses the frames that come back on one outgoing connection.
pub(super) struct NoticeReader {
    lane: Lane,
    /// Whether we are still parsing the peer's notices (its clock, warnings and datagram counts).
    is_parsing: bool,
    bytes: Vec<u8>,
    /// Whether the pong that is being read says that the peer does not need the link.
    is_unneeded: bool,
    /// The send times of the unanswered pings.
    pings: VecDeque<Instant>,
}

impl NoticeReader {
    pub(super) fn new(lane: Lane) -> Self {
        Self {
            lane,
            is_parsing: true,
            bytes: Vec::new(),
            is_unneeded: false,
            pings: VecDeque::new(),
        }
    }

    /// Records that a ping is being sent.
    pub(super) fn pinged(&mut self) {
        self.is_parsing &= self.pings.len() < PINGS_MAX;
        if self.is_parsing {
            self.pings.push_back(Instant::now());
        }
    }

    /// Returns whether the peer is known to have responded to every ping.
    pub(super) fn has_all_responses(&self) -> bool {
        self.is_parsing && self.pings.is_empty()
    }

    /// Parses received bytes into the peer's `reports`. `now_us` is our current wall clock time.
    pub(super) fn take(&mut self, read: &[u8], now_us: u64, reports: &mut PeerReports) {
        if !self.is_parsing {
            return;
        }

        self.bytes.extend_from_slice(read);
        while let Some((head, rest)) = self.bytes.split_first_chunk::<HEADER_BYTES>() {
            let Ok((kind, length)) = parse(*head, self.lane) else {
                self.is_parsing = false;
                return;
            };
            let Some(payload) = rest.get(..length) else {
                return; // The frame is incomplete.
            };

            match (kind, <[u8; NUMBER_BYTES]>::try_from(payload)) {
                (Kind::Clock, Ok(word)) => {
                    if self.lane == Lane::Votes {
                        reports.is_unneeded = Some(std::mem::take(&mut self.is_unneeded));
                    }

                    let shown_us = u64::from_le_bytes(word);
                    let round_trip = self.pings.pop_front().map(|sent_at| sent_at.elapsed());
                    if let Some(round_trip) = round_trip
                        && round_trip <= ROUND_TRIP_MAX
                    {
                        reports.ahead_us = Some(ahead_us(shown_us, now_us, round_trip));
                        reports.note_round_trip(round_trip);
                    }
                }
                (Kind::Twin, _) => reports.warn(),
                (Kind::Receipt, _) => {
                    let mut words = payload.as_chunks().0.iter().copied();
                    reports.taken = words.next().map(u64::from_le_bytes);
                    reports.keys = Some(words.map(KeyId).collect());
                }
                (Kind::Unneeded, _) => self.is_unneeded = true,
                (Kind::Report, _) => reports.report = Some(payload.to_vec()),
                (Kind::Pong, _) => {}
                (Kind::Payload | Kind::Ping | Kind::Welcome | Kind::ProcessId | Kind::Clock, _) => {
                    self.is_parsing = false;
                    return;
                }
            }

            self.bytes.drain(..HEADER_BYTES + length);
        }
    }
}

/// Returns how far the peer's clock is ahead of ours. `shown_us` is the time that the peer
/// reported. We assume that the peer read its clock half a round trip before `now_us`, our current
/// time.
fn ahead_us(shown_us: u64, now_us: u64, round_trip: Duration) -> i64 {
    let signed = |us: u64| i64::try_from(us).unwrap_or(i64::MAX);
    let on_its_way = u64::try_from(round_trip.as_micros() / 2).unwrap_or(u64::MAX);
    signed(shown_us)
        .saturating_add(signed(on_its_way))
        .saturating_sub(signed(now_us))
}
