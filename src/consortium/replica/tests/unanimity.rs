//! Unanimous decisions, as far as they depend on the replica.

use consortium_blocks::Feature;

use super::*;

const FIRST_FORMAT: u8 = Feature::UnanimousDecisions.first_format();

#[test]
fn blocks_need_no_accept_from_format_7() {
    for (format, unanimous) in [(FIRST_FORMAT - 1, 0), (FIRST_FORMAT, 3)] {
        FORMAT.set(format);
        let mut bench = Bench::new(fresh);
        bench.submit_each(bench.follower(), 1..4, 100);
        bench.assert_certified(3);

        let expected = RoundCounts {
            decisions: 3,
            unanimous,
            accepts: 3 - unanimous,
        };
        for replica in &bench.replicas {
            assert_eq!(replica.overview().rounds, expected, "format {format}");
        }
    }
}

#[test]
fn later_views_have_unanimous_decisions_too() {
    FORMAT.set(FIRST_FORMAT);
    rotate_every(4);
    let mut bench = Bench::new(fresh);
    bench.submit_each(0, 1..12, 100);

    let before = bench.replicas[0].overview();
    bench.submit_each(0, 12..13, 100);
    assert!(before.view > 0);
    assert!(bench.replicas[0].overview().rounds.unanimous > before.rounds.unanimous);
}

#[test]
fn two_wrong_clocks_cannot_force_their_time_on_the_ledger_by_witnessing_it() {
    const DAY: Time = Time(86_400_000_000);
    FORMAT.set(FIRST_FORMAT);

    for offset in 1..4 {
        let mut bench = Bench::new(fresh);
        let leader = bench.leader();
        let accomplice = (leader + offset) % 4;
        for wrong in [leader, accomplice] {
            bench.replicas[wrong].set_wall(bench.now, DAY);
        }

        bench.submit(leader, 1);
        bench.pass(30_000);

        bench.cut = vec![leader];
        bench.pass(600_000);
        let tip = bench.replicas[accomplice].ledger().tip();
        assert!(tip.height > Height(0));
        assert!(tip.timestamp_us < DAY.0);
    }
}
