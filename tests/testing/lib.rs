//! Waiting for a condition, choosing a test's size and sending HTTP requests, for all tests.
//!
//! Many tests run at once on few cores, and a poll often starts a process. A test that polled
//! without a pause would take the processor from the members that it waits for. This is the only
//! test code that may sleep, so that no test relies on a fixed delay instead of a condition.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The default deadline, which is far above what a busy machine needs.
pub const LIMIT: Duration = Duration::from_secs(120);

/// The first pause is short, because most conditions hold almost at once.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// A long wait ends at most this much later than it could.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Returns `long` under `./test --long`, and otherwise `quick`.
pub fn tiered<T>(quick: T, long: T) -> T {
    let is_long = std::env::var_os("TEST_LONG").is_some_and(|value| value == "1");
    if is_long { long } else { quick }
}

/// Returns the number of members for a test whose subject is not the committee: one, which costs
/// far less processor time, and four under `./test --long`, which also finds races between members.
pub fn members() -> usize {
    tiered(1, 4)
}

/// Returns a client for plain HTTP, which uses no proxy.
pub fn http() -> reqwest::Client {
    http_builder().build().expect("valid settings")
}

/// Returns the settings of [`http`]. Those of reqwest panic for lack of a crypto provider.
pub fn http_builder() -> reqwest::ClientBuilder {
    let provider = Arc::new(consortium_tls::classical_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
}

/// Reports that a test cannot run on this machine. Under `./test`, which installs everything that
/// the tests need, this fails the test.
#[track_caller]
pub fn skip(reason: &str) {
    let is_allowed = std::env::var_os("TEST_NO_SKIP").is_none();
    assert!(is_allowed, "this test cannot run: {reason}");
    // `eprintln!` would be captured, and the output of a test that passes is not shown.
    writeln!(io::stderr(), "skipped: {reason}").expect("standard error is open");
}

/// Calls `poll` until it returns a value, and panics with `what` after [`LIMIT`].
#[track_caller]
pub fn until<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    until_within(LIMIT, what, poll)
}

/// Like [`until`], with another deadline.
#[track_caller]
pub fn until_within<T>(limit: Duration, what: &str, poll: impl FnMut() -> Option<T>) -> T {
    let Some(value) = try_until(limit, poll) else {
        panic!("timed out after {limit:?} waiting for: {what}");
    };
    value
}

/// Calls `poll` until it returns a value, and returns `None` if `limit` passes first.
pub fn try_until<T>(limit: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return Some(value);
        }
        #[expect(clippy::disallowed_methods, reason = "the pause between two polls")]
        std::thread::sleep(pause(start.elapsed(), limit)?);
    }
}

/// Like [`until`], but lets the runtime's other tasks run during the pauses.
pub async fn until_async<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        let Some(pause) = pause(start.elapsed(), LIMIT) else {
            panic!("timed out after {LIMIT:?} waiting for: {what}");
        };
        tokio::time::sleep(pause).await;
    }
}

/// Returns the next pause, which grows with the time waited, or `None` after the deadline.
fn pause(waited: Duration, limit: Duration) -> Option<Duration> {
    (waited < limit).then(|| (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_the_first_value() {
        let mut polls = [None, None, Some(3), Some(4)].into_iter();
        assert_eq!(until("a value", || polls.next().flatten()), 3);
    }

    #[test]
    fn a_wait_pauses_between_polls() {
        let mut polls = 0;
        let never = || -> Option<()> {
            polls += 1;
            None
        };
        assert_eq!(try_until(PAUSE_MIN * 10, never), None);
        assert!(polls <= 11, "{polls}");
    }

    #[test]
    #[should_panic(expected = "waiting for: a leader")]
    fn a_wait_that_times_out_names_its_condition() {
        until_within(Duration::ZERO, "a leader", || None::<()>);
    }
}
