//! Decides how long to wait for a member before sending a copy of a submission to another one.
//!
//! The timeout is estimated from response times like TCP's retransmission timeout (RFC 6298), and
//! doubles after each expiry until a response arrives. It stays between [`TIMEOUT_MS_MIN`] and
//! [`TIMEOUT_MS_MAX`].
//!
//! If the whole ledger is slow, copies only add load, so they are rationed by a token bucket. The
//! client may send one copy for every ten new submissions. If a copy gets a response before the
//! original, two more copies are allowed, because that shows that only one member was slow.

use std::time::Duration;

/// The shortest time, in milliseconds, that a client waits for a member before it also submits to
/// another one.
pub const TIMEOUT_MS_MIN: u64 = 250;
/// The longest timeout, in milliseconds, after which a client considers submitting to another
/// member.
pub const TIMEOUT_MS_MAX: u64 = 10_000;
/// The timeout before the first measurement, as in RFC 6298.
const TIMEOUT_MS_FIRST: u64 = 1_000;
/// The bounds on the time that the client waits for a response before it checks whether the member
/// is still alive.
const PROBE_MS_MIN: u64 = 100;
const PROBE_MS_MAX: u64 = 2_000;
/// The capacity of the token bucket that limits resends to other members. A resend costs ten
/// tokens, so a full bucket allows a burst of 32 resends.
const TOKENS_MAX: u32 = 320;

/// The response time estimate, and the budget for resending submissions to other members.
#[derive(Clone, Debug)]
pub(crate) struct ResendTimer {
    /// The smoothed response time and its mean deviation, in milliseconds.
    measured: Option<(f64, f64)>,
    /// The number of timeouts since the last response.
    doublings: u32,
    /// The tokens in the bucket. Resending a submission to another member costs ten.
    tokens: u32,
}

impl Default for ResendTimer {
    fn default() -> Self {
        Self {
            measured: None,
            doublings: 0,
            tokens: 10,
        }
    }
}

impl ResendTimer {
    /// Records a response time, with the smoothing factors of RFC 6298.
    pub(crate) fn answered(&mut self, took: Duration) {
        let ms = took.as_secs_f64() * 1_000.0;
        self.doublings = 0;
        self.measured = Some(match self.measured {
            None => (ms, ms / 2.0),
            Some((mean, spread)) => (
                0.875 * mean + 0.125 * ms,
                0.75 * spread + 0.25 * (mean - ms).abs(),
            ),
        });
    }

    /// Doubles the timeout after a request has gone unanswered for the time `waited`. Does nothing
    /// if that time is below the current timeout, so several requests that time out together double
    /// the timeout only once.
    pub(crate) fn on_timeout(&mut self, waited: Duration) {
        if waited >= self.timeout() {
            self.doublings = (self.doublings + 1).min(8);
        }
    }

    /// Records a new submission. It adds one token, so ten submissions pay for one resend.
    pub(crate) fn sent(&mut self) {
        self.tokens = (self.tokens + 1).min(TOKENS_MAX);
    }

    /// Takes the tokens for one resend to another member, and returns whether there were enough.
    pub(crate) fn may_repeat(&mut self) -> bool {
        let Some(rest) = self.tokens.checked_sub(10) else {
            return false;
        };
        self.tokens = rest;
        true
    }

    /// Records that a resent submission got a response before the original. This adds the tokens
    /// for two more resends.
    pub(crate) fn gained(&mut self) {
        self.tokens = (self.tokens + 20).min(TOKENS_MAX);
    }

    /// Returns the current timeout.
    pub(crate) fn timeout(&self) -> Duration {
        let base = match self.measured {
            None => TIMEOUT_MS_FIRST,
            // The cast saturates, so it cannot overflow.
            Some((mean, spread)) => (mean + 4.0 * spread) as u64,
        };
        let base = base.clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
        Duration::from_millis((base << self.doublings).min(TIMEOUT_MS_MAX))
    }

    /// Returns the usual response time. The client probes a member that takes longer than this to
    /// respond.
    pub(crate) fn usual(&self) -> Duration {
        let usual = self
            .measured
            .map_or(PROBE_MS_MIN, |(mean, spread)| (mean + spread) as u64);
        Duration::from_millis(usual.clamp(PROBE_MS_MIN, PROBE_MS_MAX))
    }
}
