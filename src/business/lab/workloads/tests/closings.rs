//! Runs in which prefixes are closed among faults, checkpoints and a change of the format.

use super::*;

/// Runs simulations until each of the events `names` has occurred in a run that dropped a closing.
fn assert_closes_among(options: impl Fn(u64) -> Options, names: &[&str]) {
    let mut missing = names.to_vec();
    let runs_min = consortium_testing::tiered(1, 30);
    for seed in 1..=40 {
        let report = consortium_sim::run(&Options {
            checkpoint_blocks: 10,
            // A run needs time for several closings, or one that is cancelled leaves none to drop.
            steps: 90_000,
            ..options(seed)
        });
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        println!("seed {seed}: {:?}", report.faults);
        if times(&report, "closings dropped") > 0 {
            missing.retain(|name| times(&report, name) == 0);
        }
        if missing.is_empty() && seed >= runs_min {
            return;
        }
    }
    panic!("no run that dropped a closing had {missing:?}");
}

#[test]
fn members_that_crash_or_fetch_a_snapshot_keep_closed_data_provable() {
    let options = |seed| Options {
        // With this limit on stored bytes, a closing takes several blocks.
        application: Some(limited(1 << 20, 256 << 10, 68)),
        joiners: Some(2),
        ..world(seed, "crash,torn,loss,partition,restart")
    };
    let partly = "blocks that leave a closing partly dropped";
    let agreed = "closings frozen by agreement";
    let names = ["snapshots fetched", partly, agreed, "closings cancelled"];
    assert_closes_among(options, &names);
}

#[test]
fn prefixes_are_closed_after_the_switch_from_format_3() {
    // These seeds found the ledger with format 3.
    let options = |seed| Options {
        upgrade: true,
        ..world(3 * seed + 1, "crash")
    };
    let partly = "blocks that leave the state partly converted";
    assert_closes_among(options, &["upgrades", partly]);
}
