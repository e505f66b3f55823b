//! Distinguishes a peer that restarted from two processes that share one identity key.
//!
//! Each process picks a random number at startup and sends it when it dials. A new
//! number is always admitted, because it normally means that the peer restarted. A restarted peer's
//! old number never returns, so if the peer keeps switching between numbers that we have already
//! seen, two processes are running, for example from a cloned disk. From then on, the process that
//! we saw first is preferred for as long as it stays connected, and both are warned (see
//! `listener_notices`).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use consortium_crypto::{Digest, Domain};

/// The number of processes that are remembered for each peer.
const PROCESSES_MAX: usize = 4;
/// We conclude that two processes share a key once an older process has reconnected this many times
/// after a newer one appeared. A few such reconnections are normal after a restart, because
/// handshakes from the dead process can arrive late.
const RETURNS_MIN: u32 = 6;
/// When two processes use the same peer's key, we reject the second one. For this long afterwards,
/// we keep warning the first process about the second.
const WARNED_FOR: Duration = Duration::from_secs(10);

/// Returns a number that identifies this process. It differs between restarts and between machines.
pub(super) fn number(seed: u64, now_us: u64) -> u64 {
    let process = u64::from(std::process::id());
    let all = [seed, now_us, process].map(u64::to_le_bytes).concat();
    u64::from_le_bytes(Digest::of(Domain::Audit, &all).0.as_chunks().0[0])
}

/// The processes that have connected with one identity key.
#[derive(Debug, Default)]
pub(super) struct Processes {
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

impl Processes {
    /// Returns whether to admit the process `process_id`. `is_connected` says whether the process
    /// that was admitted last still has a connection.
    pub(super) fn admit(&mut self, process_id: u64, is_connected: bool) -> bool {
        if self.present == Some(process_id) {
            return true;
        }

        let position = |process_id| self.seen.iter().position(|seen| *seen == process_id);
        match (position(process_id), self.present.and_then(position)) {
            (Some(ours), Some(theirs)) if self.returns >= RETURNS_MIN && is_connected => {
                if ours > theirs {
                    self.refused = Some(Instant::now());
                    return false;
                }
            }
            (Some(_), _) => self.returns += 1,
            (None, _) => {
                self.returns = 0;
                self.seen.push_back(process_id);
                if self.seen.len() > PROCESSES_MAX {
                    self.seen.pop_front();
                }
            }
        }

        self.present = Some(process_id);
        true
    }

    /// Returns whether a second process with this identity was rejected recently.
    pub(super) fn has_duplicate(&self) -> bool {
        self.refused.is_some_and(|at| at.elapsed() < WARNED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_peer_is_admitted_and_a_duplicate_is_not() {
        let mut processes = Processes::default();
        for process_id in [1, 1, 2, 2, 3, 4, 5, 6] {
            assert!(processes.admit(process_id, true), "start {process_id}");
        }
        assert!(!processes.has_duplicate());
        // What the dead one had sent arrives late, on both lanes.
        for process_id in [5, 6, 5, 6] {
            assert!(processes.admit(process_id, true));
        }
        assert!(
            processes.admit(5, true) && processes.admit(6, true),
            "no accident"
        );
        assert!(
            processes.admit(5, true) && !processes.admit(6, true),
            "5 came first"
        );
        assert!(processes.has_duplicate());
        assert!(processes.admit(5, true), "who has the place keeps it");
        assert!(processes.admit(6, false), "until it is gone");
    }
}
