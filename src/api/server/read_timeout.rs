//! Separate timeouts for an idle connection and for an incomplete request header.
//!
//! hyper's `header_read_timeout` covers both cases with one duration. We want a long timeout for
//! idle connections, but a short one for finishing a header. This module therefore gives hyper a
//! custom timer. The timer switches to the short timeout when the first byte of a request arrives,
//! or when the server is running out of connections.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use super::slots::Slots;

/// The default time for which an idle connection stays open.
///
/// If the member closes a connection while a proxy is sending a request on it, the proxy responds
/// with 502. Proxies commonly keep idle connections for 60 seconds, so a member waits a little
/// longer and lets the proxy close first.
pub(super) const IDLE: Duration = Duration::from_secs(75);

/// The server counts as crowded when less than `1 / SCARCE` of its connection slots are free.
const SCARCE: usize = 4;

/// The read timeouts of one connection.
#[derive(Clone, Debug)]
pub(super) struct ReadTimeout {
    /// The time to wait for the first byte of a request.
    pub(super) idle: Duration,
    /// The time allowed from the first byte of a request to the end of its header. While the server
    /// is short of free connections, this limit also replaces `idle`.
    pub(super) header: Duration,
    /// Set by the socket when bytes arrive.
    pub(super) has_input: Arc<AtomicBool>,
    /// The server's connection slots.
    pub(super) slots: Arc<Slots>,
    /// The total number of slots.
    pub(super) slots_max: usize,
}

impl ReadTimeout {
    fn is_crowded(&self) -> bool {
        self.slots.free() * SCARCE < self.slots_max
    }
}

impl Timer for ReadTimeout {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        // Bytes that arrived earlier belong to the previous request.
        self.has_input.store(false, Ordering::Relaxed);

        let now = Instant::now();
        Box::pin(Wait {
            read_timeout: self.clone(),
            since: now,
            has_begun: false,
            timer: Box::pin(tokio::time::sleep(self.header.min(self.idle))),
        })
    }

    fn sleep_until(&self, _: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(self.idle)
    }
}

/// Completes when the connection has timed out. hyper also polls it whenever bytes arrive.
struct Wait {
    read_timeout: ReadTimeout,
    /// The time from which the timeout counts. At first, this is the end of the previous response.
    /// When the next request's first byte arrives, it is reset to that moment and `has_begun` is
    /// set.
    since: Instant,
    has_begun: bool,
    timer: Pin<Box<tokio::time::Sleep>>,
}

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let wait = &mut *self;
        if !wait.has_begun && wait.read_timeout.has_input.load(Ordering::Relaxed) {
            wait.has_begun = true;
            wait.since = Instant::now();
            let end = wait.since + wait.read_timeout.header;
            wait.timer.as_mut().reset(end.into());
        }

        loop {
            ready!(wait.timer.as_mut().poll(cx));
            let limit = if wait.has_begun || wait.read_timeout.is_crowded() {
                wait.read_timeout.header
            } else {
                wait.read_timeout.idle
            };
            let left = limit.saturating_sub(wait.since.elapsed());
            if left.is_zero() {
                return Poll::Ready(());
            }

            // Wake up periodically to check whether the server has run short of free connections.
            let pause = left.min(wait.read_timeout.header);
            let next = tokio::time::Instant::now() + pause;
            wait.timer.as_mut().reset(next);
        }
    }
}
