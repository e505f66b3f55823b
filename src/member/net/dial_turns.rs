//! Limits the number of concurrent outgoing connection attempts.
//!
//! Without a limit, a member of a large ledger would start hundreds of handshakes at once, and all
//! of them would time out. An attempt therefore waits for a turn, and its timeout starts only then.
//! A peer that does not respond within its turn moves to a separate queue, so it delays the
//! responsive peers only once. Attempts in that queue keep their turn until they end. If handshakes
//! are slow because the machines are overloaded, starting more of them would make all time out.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The number of concurrent attempts in each of the two queues.
const AT_ONCE: usize = 8;
/// The maximum length of a turn. A slower attempt continues, but no longer blocks the next one.
const TURN_MAX: Duration = Duration::from_secs(1);
/// The same for the queue of slow peers. Only a name lookup that hangs should take this long.
const SLOW_TURN_MAX: Duration = Duration::from_secs(10);

/// The two queues of connection attempts, shared by all peers.
#[derive(Debug)]
pub(super) struct DialTurns {
    usual: Semaphore,
    /// The queue for peers whose last connection attempt took longer than [`TURN_MAX`].
    slow: Semaphore,
}

impl DialTurns {
    pub(super) fn new() -> Self {
        Self {
            usual: Semaphore::new(AT_ONCE),
            slow: Semaphore::new(AT_ONCE),
        }
    }

    /// Waits for a turn and runs the connection attempt. The flag `is_slow` selects the queue for
    /// slow peers, and is updated for the next attempt.
    pub(super) async fn run<T>(&self, is_slow: &mut bool, attempt: impl Future<Output = T>) -> T {
        let (queue, turn_max) = if *is_slow {
            (&self.slow, SLOW_TURN_MAX)
        } else {
            (&self.usual, TURN_MAX)
        };
        let turn = queue
            .acquire()
            .await
            .expect("the dial semaphores must never be closed");

        let mut attempt = pin!(attempt);
        let start = Instant::now();
        let done = timeout(turn_max, &mut attempt).await;
        drop(turn);

        *is_slow = start.elapsed() >= TURN_MAX;
        match done {
            Ok(done) => done,
            Err(_) => attempt.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::task::{JoinSet, yield_now};

    use super::*;

    /// An attempt that takes so long, on a paused clock.
    async fn lasts(span: Duration) {
        timeout(span, pending::<()>()).await.ok();
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_slow_while_its_attempts_outlast_their_turn() {
        let (turns, mut is_slow) = (DialTurns::new(), false);
        for (span, slow) in [(TURN_MAX * 3, true), (TURN_MAX / 2, false)] {
            turns.run(&mut is_slow, lasts(span)).await;
            assert_eq!(is_slow, slow);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_run_eight_at_once() {
        let (turns, start) = (Arc::new(DialTurns::new()), Instant::now());
        let attempt = |_| {
            let turns = Arc::clone(&turns);
            let attempt = async move {
                let began = start.elapsed().as_millis();
                lasts(Duration::from_millis(100)).await;
                began
            };
            async move { turns.run(&mut false, attempt).await }
        };
        let mut began = JoinSet::from_iter((0..20).map(attempt)).join_all().await;
        began.sort_unstable();
        assert_eq!(began, [&[0; 8][..], &[100; 8], &[200; 4]].concat());
    }

    /// Each attempt takes longer the more of them run at once, as on an overloaded machine.
    #[tokio::test(start_paused = true)]
    async fn attempts_that_slow_each_other_down_all_succeed_in_the_end() {
        const STEP: Duration = Duration::from_millis(50);
        const TIMEOUT_STEPS: usize = 60;
        const WORK_STEPS: f64 = 5.0;
        let (turns, running) = (Arc::new(DialTurns::new()), Arc::new(AtomicU32::new(0)));
        let dialer = |_| {
            let (turns, running) = (Arc::clone(&turns), Arc::clone(&running));
            async move {
                let attempt = || async {
                    running.fetch_add(1, Ordering::Relaxed);
                    let (mut work, mut steps) = (0.0, 0);
                    while work < WORK_STEPS && steps < TIMEOUT_STEPS {
                        lasts(STEP).await;
                        work += 1.0 / f64::from(running.load(Ordering::Relaxed));
                        steps += 1;
                    }
                    running.fetch_sub(1, Ordering::Relaxed);
                    work >= WORK_STEPS
                };
                let mut is_slow = false;
                while !turns.run(&mut is_slow, attempt()).await {}
            }
        };
        let dialers = JoinSet::from_iter((0..198).map(dialer)).join_all();
        assert!(timeout(Duration::from_secs(120), dialers).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn silent_peers_keep_others_waiting_for_a_turn_at_first_and_then_not_at_all() {
        for (were_slow, count, waited) in [(false, 8, TURN_MAX), (true, 64, Duration::ZERO)] {
            let (turns, start) = (Arc::new(DialTurns::new()), Instant::now());
            let silent = |_| {
                let turns = Arc::clone(&turns);
                async move { turns.run(&mut { were_slow }, pending::<()>()).await }
            };
            let _silent = JoinSet::from_iter((0..count).map(silent));
            yield_now().await;
            assert_eq!(
                turns.run(&mut false, async { start.elapsed() }).await,
                waited
            );
        }
    }
}
