//! Tests the leader's plans after blocks of given sizes and latencies.

use super::*;

const TIMEOUT: Span = Span::from_ms(3_000);

/// A leader whose blocks follow each other without a pause.
struct Leader {
    pacing: Pacing,
    now: Time,
    height: Height,
}

impl Leader {
    /// Creates a leader whose blocks had the given sizes, and latencies in milliseconds.
    fn after(blocks: &[(usize, u64)]) -> Self {
        let mut leader = Self {
            pacing: Pacing::new(8),
            now: Time(0),
            height: Height(0),
        };
        for &(bytes, latency_ms) in blocks {
            leader.propose(bytes, 0);
            leader.complete(latency_ms, 0);
        }
        leader
    }

    fn propose(&mut self, bytes: usize, light_bytes: usize) {
        self.height = self.height.next();
        self.pacing.proposed(Proposed {
            height: self.height,
            at: self.now,
            batches: bytes / 1_000,
            bytes,
            light_bytes,
            is_sealed: true,
        });
    }

    fn complete(&mut self, latency_ms: u64, waiting_bytes: usize) {
        self.now = self.now + Span::from_ms(latency_ms);
        self.pacing.completed(self.height, waiting_bytes, self.now);
    }

    fn plan(&self, bytes: usize, light_bytes: Option<usize>) -> Plan {
        let backlog = Backlog {
            bytes,
            light_bytes,
            ..Backlog::default()
        };
        self.pacing.plan(self.now, backlog, TIMEOUT)
    }
}

fn wait(ms: u64) -> Plan {
    Plan::Wait(Span::from_ms(ms))
}

#[test]
fn a_block_is_proposed_at_once_if_only_the_network_is_slow() {
    assert_eq!(Leader::after(&[]).plan(1, None), Plan::Full);
    let mut far = Leader::after(&[(8_000, 200), (8_000, 210)]);
    assert_eq!(far.plan(1, None), Plan::Full);
    far.propose(8_000, 0);
    assert_eq!(far.plan(1, None), Plan::Full);
}

#[test]
fn many_small_clients_get_as_long_to_return_as_their_block_took() {
    for (bytes, ready, plan) in [
        (8_000, 700, wait(20)),
        (8_000, 7_000, Plan::Full),
        (900, 700, Plan::Full),
        (200_000, 700, Plan::Full),
    ] {
        let leader = Leader::after(&[(bytes, 20)]);
        assert_eq!(leader.plan(ready, None), plan, "{bytes}, {ready}");
    }
}

#[test]
fn under_load_a_proposal_waits_for_the_previous_block_unless_it_is_large() {
    let mut leader = Leader::after(&[(8_000, 10), (8_000, 40)]);
    leader.propose(8_000, 0);
    assert_eq!(leader.plan(5_000, None), Plan::Wait(PAUSE_MAX));
    assert_eq!(leader.plan(BLOCK_BYTES_GOAL, None), Plan::Full);
    leader.now = leader.now + PAUSE_MAX;
    assert_eq!(leader.plan(5_000, None), Plan::Full);
}

#[test]
fn only_slow_blocks_lower_the_budget() {
    let (near, slow, fast) = ((500, 5), (200_000, 25), (4_000, 5));
    for (blocks, other_bytes) in [
        (&[near, slow][..], 50_000),
        (&[near, slow, fast], 50_000),
        (&[near, (4_000, 200)], BLOCK_BYTES_TARGET),
        (&[(500, 120), (200_000, 140)], BLOCK_BYTES_TARGET),
    ] {
        let mut leader = Leader::after(blocks);
        let plan = leader.plan(100_000, Some(500));
        assert_eq!(
            plan,
            Plan::Small { other_bytes: 0 },
            "the first light block"
        );
        leader.propose(500, 500);
        leader.complete(blocks[0].1, 0);
        let plan = leader.plan(100_000, Some(500));
        assert_eq!(plan, Plan::Small { other_bytes }, "{blocks:?}");
    }
}

#[test]
fn small_clients_are_paced_as_usual_soon_after_a_large_transaction() {
    let leader = Leader::after(&[(500, 5), (20_000, 6), (500, 5), (500, 5)]);
    assert_eq!(leader.plan(500, Some(500)), Plan::Full);
}
