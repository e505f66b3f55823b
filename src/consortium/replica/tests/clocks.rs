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
