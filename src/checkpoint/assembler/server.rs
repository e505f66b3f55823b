//! Flow control and timeouts for one server of a snapshot download.
//!
//! The number of outstanding bytes is limited by a window, similar to TCP slow start (RFC 5681).
//! The window grows by the size of each quickly completed request, shrinks by a quarter after a
//! slow one, and halves after a timeout. The timeout is four times the duration of the last
//! completed request, and doubles when it expires.

use std::collections::{BTreeMap, BTreeSet};

use consortium_machine::{Span, Time};

use super::Bits;

/// The maximum number of outstanding requests to one server.
pub const ASKS_MAX: usize = 16;
/// The maximum number of requested bytes that may be outstanding at one server. It equals the
/// capacity of the server's send queue to us (see `net`). If we requested more, the server would
/// drop responses.
pub const WINDOW_BYTES_MAX: u64 = 6 << 20;
/// The initial limit on the bytes that may be outstanding at one server.
const WINDOW_START: u64 = 64 << 10;
/// How many timed-out or cancelled segment requests are remembered for each server, so that a late
/// response does not count as unsolicited. The oldest are forgotten first.
pub const LATE_MAX: usize = 4096;
/// A request that completes within this time increases the window.
const QUICK: Span = Span::from_ms(400);
/// A request that takes at least this long decreases the window.
const SLOW: Span = Span::from_ms(1_500);
/// The minimum age of a request before its segments are also requested from a second server.
const SECOND_AFTER: Span = Span::from_ms(400);
/// The bounds on the request timeout.
const PATIENCE_MIN: Span = Span::from_ms(1_000);
const PATIENCE_MAX: Span = Span::from_ms(20_000);
/// After we give up on a request for a segment, how long we wait before asking the same server for
/// that segment again.
const AGAIN: Span = Span::from_ms(3_000);

/// The segments that a server claims to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Holds {
    /// The server has not reported yet.
    Unknown,
    /// No segment of this snapshot.
    Nothing,
    /// The segments in the bitmap.
    Some(Bits),
    /// The complete snapshot.
    All,
}

/// An outstanding request.
#[derive(Clone, Debug)]
pub(super) struct Open {
    /// The segments that have not arrived.
    pub(super) segments: BTreeSet<u32>,
    /// The size of the segments that have not arrived.
    left: u64,
    total: u64,
    asked_at: Time,
    deadline: Time,
}

/// The download state for one member.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) holds: Holds,
    pub(super) open: Vec<Open>,
    /// The segments that we requested but no longer wait for, each with the time at which we gave
    /// up.
    late: BTreeMap<u32, Time>,
    window: u64,
    patience: Span,
    /// The number of useful bytes received.
    pub(super) gave: u64,
    /// The segment index at which the next search starts.
    pub(super) cursor: u32,
    /// The number of solicited segments received.
    pub(super) given: u32,
    /// The number of unsolicited responses.
    pub(super) strays: u32,
    /// The outstanding page request and its deadline.
    pub(super) page: Option<(u32, Time)>,
    /// The most recent manifest page that we requested but stopped waiting for. The page may still
    /// arrive.
    late_page: Option<u32>,
    /// The number of page requests that failed or timed out.
    pub(super) refused_pages: u32,
}

impl Server {
    pub(super) fn new(cursor: u32) -> Self {
        Self {
            holds: Holds::Unknown,
            open: Vec::new(),
            late: BTreeMap::new(),
            window: WINDOW_START,
            patience: PATIENCE_MIN,
            gave: 0,
            cursor,
            given: 0,
            strays: 0,
            page: None,
            late_page: None,
            refused_pages: 0,
        }
    }

    /// Returns whether the server claims to have `segment`.
    pub(super) fn has(&self, segment: u32) -> bool {
        match &self.holds {
            Holds::All => true,
            Holds::Some(bits) => bits.contains(segment),
            Holds::Unknown | Holds::Nothing => false,
        }
    }

    /// Returns whether the server claims to have any segment.
    pub(super) fn is_useful(&self) -> bool {
        match &self.holds {
            Holds::All => true,
            Holds::Some(bits) => !bits.is_empty(),
            Holds::Unknown | Holds::Nothing => false,
        }
    }

    /// Returns the number of requested bytes that have not arrived.
    pub(super) fn outstanding(&self) -> u64 {
        self.open.iter().map(|open| open.left).sum()
    }

    /// Returns how many more bytes may be requested. This is at least 1 if nothing is outstanding,
    /// so a download never stalls on a small window.
    pub(super) fn room(&self) -> u64 {
        if self.open.len() >= ASKS_MAX {
            0
        } else if self.open.is_empty() {
            self.window.max(1)
        } else {
            self.window.saturating_sub(self.outstanding())
        }
    }

    /// Returns whether we must still wait before asking this server for `segment` again, because we
    /// recently gave up on an earlier request for it.
    pub(super) fn is_late(&self, segment: u32, now: Time) -> bool {
        let given_up = self.late.get(&segment);
        given_up.is_some_and(|at| now - *at < AGAIN)
    }

    /// Returns whether we requested `segment` from this server. This includes remembered requests
    /// that we have given up on.
    pub(super) fn was_asked(&self, segment: u32) -> bool {
        self.late.contains_key(&segment) || self.is_asked(segment)
    }

    /// Returns whether `segment` is outstanding.
    pub(super) fn is_asked(&self, segment: u32) -> bool {
        self.open
            .iter()
            .any(|open| open.segments.contains(&segment))
    }

    pub(super) fn ask(&mut self, now: Time, segments: &[u32], bytes: u64) {
        assert!(
            self.open.len() < ASKS_MAX,
            "a server must have room for another outstanding request"
        );

        for segment in segments {
            self.late.remove(segment);
        }
        self.open.push(Open {
            segments: segments.iter().copied().collect(),
            left: bytes,
            total: bytes,
            asked_at: now,
            deadline: now + self.patience,
        });
    }

    /// Records the arrival of a requested segment, and adapts the window and timeout if that
    /// completes a request.
    pub(super) fn settle(&mut self, now: Time, segment: u32, bytes: u64) {
        self.late.remove(&segment);
        for open in &mut self.open {
            if open.segments.remove(&segment) {
                open.left = open.left.saturating_sub(bytes);
            }
        }

        let mut done = Vec::new();
        self.open.retain(|open| {
            let is_done = open.segments.is_empty();
            if is_done {
                done.push((now - open.asked_at, open.total));
            }
            !is_done
        });

        for (took, total) in done {
            if took <= QUICK {
                self.window = (self.window + total).min(WINDOW_BYTES_MAX);
            } else if took >= SLOW {
                self.window = self.window / 4 * 3;
            }

            let patience = Span(took.0.saturating_mul(4));
            self.patience = patience.clamp(PATIENCE_MIN, PATIENCE_MAX);
        }
    }

    /// Stops waiting for a segment without penalizing this server, for example because another
    /// server supplied the segment. The segment may still arrive from this server.
    pub(super) fn spare(&mut self, now: Time, segment: u32, bytes: u64) {
        if self.is_asked(segment) {
            self.remember(now, segment);
        }

        for open in &mut self.open {
            if open.segments.remove(&segment) {
                open.left = open.left.saturating_sub(bytes);
            }
        }
        self.open.retain(|open| !open.segments.is_empty());
    }

    /// Abandons the requests that have timed out and returns their segments. A timeout halves the
    /// window and doubles the next timeout.
    pub(super) fn expire(&mut self, now: Time) -> Vec<u32> {
        let mut expired = Vec::new();
        self.open.retain(|open| {
            let is_over = open.deadline <= now;
            if is_over {
                expired.extend(open.segments.iter().copied());
            }
            !is_over
        });

        if !expired.is_empty() {
            self.window /= 2;
            self.patience = Span(self.patience.0 * 2).min(PATIENCE_MAX);
        }

        for segment in &expired {
            self.remember(now, *segment);
        }
        expired
    }

    /// Abandons all requests after a disconnection. Their responses may still arrive after a
    /// reconnect.
    pub(super) fn close(&mut self) {
        for segment in self.open.drain(..).flat_map(|open| open.segments) {
            self.late.insert(segment, Time::default()); // It may be requested again at once.
        }

        self.late_page = self.page.take().map(|(page, _)| page).or(self.late_page);
        self.holds = Holds::Unknown;
        self.window = WINDOW_START;
        self.refused_pages = 0;
    }

    fn remember(&mut self, now: Time, segment: u32) {
        self.late.insert(segment, now);
        if self.late.len() <= LATE_MAX {
            return;
        }

        if let Some((&oldest, _)) = self.late.iter().min_by_key(|(_, at)| **at) {
            self.late.remove(&oldest);
        }
    }

    /// Abandons the outstanding page request.
    pub(super) fn give_up_page(&mut self) {
        self.late_page = self.page.take().map(|(page, _)| page);
        self.refused_pages += 1;
    }

    /// Returns whether `page` was requested, and clears that request.
    pub(super) fn was_asked_page(&mut self, page: u32) -> bool {
        let is_open = self.page.is_some_and(|(asked, _)| asked == page);
        let is_late = self.late_page == Some(page);
        if is_open {
            self.page = None;
        } else if is_late {
            self.late_page = None;
        }
        is_open || is_late
    }

    /// Returns all outstanding segments.
    pub(super) fn all_open(&self) -> impl Iterator<Item = u32> + '_ {
        self.open
            .iter()
            .flat_map(|open| open.segments.iter().copied())
    }

    /// Returns the segments that have been outstanding for half of the timeout, which is about
    /// twice the recent response time.
    pub(super) fn overdue(&self, now: Time) -> impl Iterator<Item = u32> + '_ {
        let most = Span(self.patience.0 / 2).max(SECOND_AFTER);
        self.open
            .iter()
            .filter(move |open| now - open.asked_at >= most)
            .flat_map(|open| open.segments.iter().copied())
    }
}
