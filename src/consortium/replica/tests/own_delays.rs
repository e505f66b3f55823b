//! Tests that the members' own delays do not replace the leader, and do not protect a dead one.

use super::*;

/// Returns members whose progress timeout has fallen to its minimum of 500 ms.
fn warmed_up() -> Bench {
    let mut bench = Bench::new(fresh);
    bench.submit_each(0, 1..9, 10);
    bench
}

fn has_changed_leader(bench: &Bench) -> bool {
    let mut replicas = bench.replicas.iter();
    replicas.any(|replica| replica.overview().regency.0 > 0)
}

#[test]
fn a_block_that_executes_for_several_timeouts_replaces_no_leader() {
    let mut bench = warmed_up();
    bench.costly_work = Some(Span::from_ms(3_000));
    bench.command(0, Command::Submit(submission_of(9, COSTLY.into())));
    bench.pass(3_100);
    bench.finish_costly_blocks();
    bench.pass(1_000);

    bench.assert_certified(9);
    assert!(!has_changed_leader(&bench));
}

#[test]
fn a_stalled_log_extends_the_timeout_by_its_length_up_to_a_limit() {
    for (stall_ms, expected_ms) in [(20, 500..1_000), (800, 1_250..1_500), (9_000, 2_500..3_000)] {
        let mut bench = warmed_up();
        bench.pass(200);
        let follower = bench.follower();
        bench.cut = vec![bench.leader()];
        bench.submit(follower, 9);

        let mut waited_ms = 0;
        while !has_changed_leader(&bench) && waited_ms < expected_ms.end {
            if waited_ms == 0 || waited_ms == stall_ms {
                for replica in &mut bench.replicas {
                    replica.on_log(bench.now, waited_ms == 0);
                }
            }
            bench.pass(10);
            waited_ms += 10;
        }
        assert!(expected_ms.contains(&waited_ms), "{stall_ms}: {waited_ms}");
    }
}
