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
            senders: bytes / 1_000,
            bytes,
            light_bytes,
            other_cost: bytes - light_bytes,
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
            other_cost: bytes - light_bytes.unwrap_or(0),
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
fn the_budget_approaches_the_cost_that_doubles_the_latency() {
    let slow = (200_000, 600);
    let fast = (4_000, 120);
    for (round_trip_ms, blocks, expected) in [
        (60, &[slow][..], 50_000..=51_000),
        (60, &[slow, fast], 50_000..=51_000),
        (60, &[(4_000, 4_800)], BUDGET_MAX..=BUDGET_MAX),
        (60, &[(200_000, 140)], BUDGET_MAX..=BUDGET_MAX),
        (0, &[], BUDGET_MIN..=BUDGET_MIN),
        (0, &[slow; 20], 49_000..=51_000),
    ] {
        // The blocks of a flood alone must not count.
        let mut leader = Leader::after(&[slow; 8]);
        let round_trips = vec![Span::from_ms(round_trip_ms)];
        leader.pacing.set_round_trips(round_trips, 1);
        let first = leader.plan(100_000, Some(500));
        assert_eq!(first, Plan::Small { other_cost: 0 });

        for &(bytes, latency_ms) in [(0, 120)].iter().chain(blocks) {
            leader.propose(500, 500);
            leader.complete(120, 0);
            leader.propose(500 + bytes, 500);
            leader.complete(latency_ms, 0);
        }
        let Plan::Small { other_cost } = leader.plan(100_000, Some(500)) else {
            panic!("a light batch must get a small block");
        };
        assert!(expected.contains(&other_cost), "{blocks:?}: {other_cost}");
    }
}

#[test]
fn timed_proposals_leave_room_in_the_window_and_keep_a_minimum_interval() {
    for (round_trip_ms, undecided, plan) in [
        (60, 0, Plan::Timed),
        (60, 5, wait(20)),
        (60, 6, Plan::AwaitDecision),
        (10, 1, wait(10)),
        (5, 1, Plan::AwaitDecision),
    ] {
        let mut leader = Leader::after(&[]);
        let round_trips = vec![Span::from_ms(round_trip_ms)];
        leader.pacing.set_round_trips(round_trips, 1);
        leader.propose(500, 0);
        leader.complete(2 * round_trip_ms, 0);
        leader.propose(500, 0);

        let backlog = Backlog {
            bytes: 500,
            undecided,
            ..Backlog::default()
        };
        assert_eq!(leader.pacing.plan(leader.now, backlog, TIMEOUT), plan);
    }
}

#[test]
fn slow_disks_and_long_links_allow_larger_groups() {
    let mut near = Leader::after(&[(500, 3)]).pacing;
    assert_eq!(near.group_cost(), BUDGET_MIN as u64);
    assert_eq!(Leader::after(&[(500, 50)]).pacing.group_cost(), 200_000);

    near.set_round_trips(vec![Span::from_ms(40)], 1);
    assert_eq!(near.group_cost(), 320_000);
}

#[test]
fn small_clients_are_paced_as_usual_soon_after_a_large_transaction() {
    let leader = Leader::after(&[(500, 5), (20_000, 6), (500, 5), (500, 5)]);
    assert_eq!(leader.plan(500, Some(500)), Plan::Full);
}

#[test]
fn only_a_light_signer_that_is_usually_prompt_is_awaited_for_long() {
    let mut leader = Leader::after(&[]);
    // Each of its batches also waits for 20 ms at the leader, which must not count against it.
    let mut wait_after = |returns_ms: &[u64]| {
        for &after_ms in returns_ms {
            leader.now = leader.now + Span::from_ms(after_ms);
            leader.pacing.light_waits(leader.now);
            leader.now = leader.now + Span::from_ms(20);
            leader.propose(10_000, 500);
            leader.complete(4, 0);
        }
        leader.plan(30_000, Some(0))
    };

    assert_eq!(wait_after(&[0]), wait(4));
    assert_eq!(wait_after(&[6, 6, 6]), wait(16));
    assert_eq!(wait_after(&[90]), wait(16), "it was late only once");
    assert_eq!(wait_after(&[15]), wait(4));
}
