//! Wall clocks that are set while members run.

use super::*;

const HOUR_US: u64 = 3_600_000_000;

impl Bench {
    /// The wall clock of member `n` is set to `wall_us`.
    fn set_clock(&mut self, n: usize, wall_us: u64) {
        self.replicas[n].set_wall(self.now, Time(wall_us));
    }

    fn newest_timestamp(&self, n: usize) -> u64 {
        self.replicas[n].ledger().tip().timestamp_us
    }
}

#[test]
fn proposals_name_the_time_of_a_clock_that_was_set_meanwhile() {
    let mut bench = Bench::new(fresh);
    for n in 0..4 {
        bench.set_clock(n, 50 * HOUR_US);
    }
    bench.submit(0, 1);
    bench.pass(1_000);
    assert!(bench.newest_timestamp(1) >= 50 * HOUR_US);
}

#[test]
fn a_clock_that_is_put_right_lets_proposals_in_again() {
    let mut bench = Bench::new(fresh);
    let late = bench.follower();
    for n in (0..4).filter(|n| *n != late) {
        bench.set_clock(n, 50 * HOUR_US);
    }
    bench.submit(late, 1);
    bench.pass(300);
    let refused = bench.replicas[late].untimely().expect("it refuses");
    assert!(refused.ahead >= Span(49 * HOUR_US), "{refused:?}");
    bench.set_clock(late, 50 * HOUR_US);
    bench.submit(late, 2);
    bench.pass(1_000);
    assert_eq!(bench.replicas[late].untimely(), None);
}

const YEAR_US: u64 = 365 * 24 * HOUR_US;

/// Returns members that trust the first hour, and of which `wrong` have clocks ten years ahead.
fn with_wrong_clocks(wrong: &[usize]) -> Bench {
    let mut bench = Bench::new(fresh);
    for n in 0..4 {
        bench.replicas[n].set_trusted_time(Time(HOUR_US));
        bench.set_clock(
            n,
            if wrong.contains(&n) {
                10 * YEAR_US
            } else {
                HOUR_US
            },
        );
    }
    bench
}

#[test]
fn a_jump_of_all_clocks_waits_until_a_quorum_has_confirmed_it() {
    let mut bench = with_wrong_clocks(&[0, 1, 2, 3]);
    bench.submit(0, 1);
    for n in 0..3 {
        bench.pass(20_000);
        assert!(bench.newest_timestamp(0) < HOUR_US, "{n} have confirmed");
        bench.replicas[n].set_trusted_time(Time(10 * YEAR_US));
    }
    bench.pass(200_000);
    assert!((0..4).all(|n| bench.newest_timestamp(n) >= 10 * YEAR_US));
}

#[test]
fn members_whose_clocks_have_jumped_vote_for_the_time_of_a_correct_one() {
    for wrong in [[0, 1, 2], [1, 2, 3]] {
        let mut bench = with_wrong_clocks(&wrong);
        bench.submit(0, 1);
        bench.pass(60_000);
        assert!((HOUR_US..2 * HOUR_US).contains(&bench.newest_timestamp(0)));
    }
}
