//! How long a connection waits for a request, and for the rest of one that has begun.
//!
//! Source: hyper, `header_read_timeout`, which knows one time for both.
//! In: whether bytes came, how many places are left. Out: the timer of one connection.
//! Holds: a header that has begun is not waited for longer because idle connections may stay;
//! these are closed sooner where places are scarce.
//! Elsewhere: the sockets (`server`), who notes that bytes came (`write_timeout`).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use super::slots::Slots;

/// How long a connection may be idle, unless the settings say otherwise.
///
/// Whoever closes first may cut off a request that is on its way, which a proxy answers with 502.
/// nginx, HAProxy and AWS keep idle connections for 60 s, so a member waits a little longer.
pub const IDLE: Duration = Duration::from_secs(75);

/// Places are scarce when less than one of so many is free.
const SCARCE: usize = 4;

/// How long one connection is waited for.
#[derive(Clone, Debug)]
pub(super) struct ReadTimeout {
    /// Without the first byte of a request.
    pub(super) idle: Duration,
    /// From there to the end of its header; also without one where places are scarce.
    pub(super) header: Duration,
    /// Turns true when bytes come.
    pub(super) heard: Arc<AtomicBool>,
    /// What is left for other connections.
    pub(super) places: Arc<Slots>,
    /// How many there are.
    pub(super) places_max: usize,
}

impl ReadTimeout {
    fn is_crowded(&self) -> bool {
        self.places.free() * SCARCE < self.places_max
    }
}

impl Timer for ReadTimeout {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        // Whatever came before belongs to the request before.
        self.heard.store(false, Ordering::Relaxed);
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

/// Ready when a connection was waited for long enough. It is asked whenever bytes came.
struct Wait {
    read_timeout: ReadTimeout,
    /// The end of the answer before, or the first byte of this request.
    since: Instant,
    has_begun: bool,
    timer: Pin<Box<tokio::time::Sleep>>,
}

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let wait = &mut *self;
        if !wait.has_begun && wait.read_timeout.heard.load(Ordering::Relaxed) {
            (wait.has_begun, wait.since) = (true, Instant::now());
            let end = wait.since + wait.read_timeout.header;
            wait.timer.as_mut().reset(end.into());
        }
        loop {
            ready!(wait.timer.as_mut().poll(cx));
            let most = match wait.has_begun || wait.read_timeout.is_crowded() {
                true => wait.read_timeout.header,
                false => wait.read_timeout.idle,
            };
            let left = most.saturating_sub(wait.since.elapsed());
            if left.is_zero() {
                return Poll::Ready(());
            }
            // Between two looks at how crowded it is.
            let pause = left.min(wait.read_timeout.header);
            let next = tokio::time::Instant::now() + pause;
            wait.timer.as_mut().reset(next);
        }
    }
}
