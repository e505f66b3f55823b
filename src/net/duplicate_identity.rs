//! Distinguishes a peer that restarted from two processes that share one identity key.
//!
//! Each process picks a random number at startup (its *life*) and sends it when it dials. A new
//! number is always admitted, because it normally means that the peer restarted. A restarted peer's
//! old number never returns, so if the peer keeps switching between numbers that we have already
//! seen, two processes are running, for example from a cloned disk. From then on, the process that
//! we saw first is preferred for as long as it stays connected, and both are warned (see
//! `listener_notices`).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use consortium_crypto::{Digest, Domain};

/// The number of processes that are remembered for each peer.
const LIVES_MAX: usize = 4;
/// We conclude that two processes share a key once an older process has reconnected this many times
/// after a newer one appeared. A few such reconnections are normal after a restart, because
/// handshakes from the dead process can arrive late.
const RETURNS_MIN: u32 = 6;
/// When two processes use the same peer's key, we reject the second one. For this long afterwards,
/// we keep warning the connected process about the duplicate.
const WARNED_FOR: Duration = Duration::from_secs(10);

/// Returns a number that identifies this process. It differs between restarts and between machines.
pub(super) fn number(seed: u64, now_us: u64) -> u64 {
    let process = u64::from(std::process::id());
    let all = [seed, now_us, process].map(u64::to_le_bytes).concat();
    let [a, b, c, d, e, f, g, h, ..] = Digest::of(Domain::Audit, &all).0;
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

/// The processes that have connected with one identity key.
#[derive(Debug, Default)]
pub(super) struct Lives {
    /// The random numbers that identify the processes, in order of first appearance.
    seen: VecDeque<u64>,
    /// The process that was admitted last.
    present: Option<u64>,
    /// How often a previously seen process has reconnected and replaced the connected one. The
    /// count is reset when a new process appears.
    returns: u32,
    /// When a process was last rejected.
    refused: Option<Instant>,
}

impl Lives {
    /// Returns whether to admit the process whose random id is `life`. `is_connected` says whether
    /// the process that was admitted last still has a connection.
    pub(super) fn admit(&mut self, life: u64, is_connected: bool) -> bool {
        if self.present == Some(life) {
            return true;
        }
        let place = |life| self.seen.iter().position(|seen| *seen == life);
        match (place(life), self.present.and_then(place)) {
            (Some(ours), Some(theirs)) if self.returns >= RETURNS_MIN && is_connected => {
                if ours > theirs {
                    self.refused = Some(Instant::now());
                    return false;
                }
            }
            (Some(_), _) => self.returns += 1,
            (None, _) => {
                self.returns = 0;
                self.seen.push_back(life);
                if self.seen.len() > LIVES_MAX {
                    self.seen.pop_front();
                }
            }
        }
        self.present = Some(life);
        true
    }

    /// Returns whether a second process with this identity was rejected recently.
    pub(super) fn are_twins(&self) -> bool {
        self.refused.is_some_and(|at| at.elapsed() < WARNED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_starts_again_is_let_in_and_a_twin_is_not() {
        let mut lives = Lives::default();
        for life in [1, 1, 2, 2, 3, 4, 5, 6] {
            assert!(lives.admit(life, true), "start {life}");
        }
        assert!(!lives.are_twins());
        // What the dead one had sent arrives late, on both lanes.
        for life in [5, 6, 5, 6] {
            assert!(lives.admit(life, true));
        }
        assert!(lives.admit(5, true) && lives.admit(6, true), "no accident");
        assert!(
            lives.admit(5, true) && !lives.admit(6, true),
            "5 came first"
        );
        assert!(lives.are_twins());
        assert!(lives.admit(5, true), "who has the place keeps it");
        assert!(lives.admit(6, false), "until it is gone");
    }
}
