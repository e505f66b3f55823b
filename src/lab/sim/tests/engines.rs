//! Whole worlds under each group engine that agrees.

use super::*;

/// Runs `options` under each of them.
fn assert_clean_under_all(options: &Options) -> Vec<Report> {
    let optional = cfg!(feature = "hbbft").then_some("honeybadger:coin=public");
    let engines = ["quorum-broadcast", "snowball"].into_iter().chain(optional);
    let under = |engine: &str| Options {
        group_engine: Some(engine.into()),
        ..options.clone()
    };
    engines.map(|engine| assert_clean(&under(engine))).collect()
}

#[test]
#[ignore = "long: it repeats a shorter test with further sizes"]
fn committees_of_several_sizes_break_no_rule_under_every_fault() {
    let cases = [(1, 4), (3, 7), (2, 4), (4, 10)];
    for (seed, members) in cases.into_iter().take(tiered(2, 4)) {
        assert_clean_under_all(&Options {
            members,
            steps: 20_000,
            ..world(seed, "all")
        });
    }
}

#[test]
fn a_member_that_is_silent_or_contradicts_itself_stops_no_engine() {
    for villain in ["silent", "twin", "mutator", "replayer"] {
        let villain = Some(villain.parse().expect("a villain"));
        assert_clean_under_all(&Options {
            villain,
            ..world(5, "all")
        });
    }
}

#[test]
#[ignore = "long: it repeats a shorter test with every engine"]
fn members_come_and_go_and_newcomers_begin_at_checkpoints() {
    let reports = assert_clean_under_all(&Options {
        steps: 60_000,
        rotation_blocks: 16,
        membership: Some(4),
        checkpoint_blocks: 16,
        joiners: Some(2),
        ..world(6, "all")
    });
    assert!(reports.iter().all(|report| report.views > 1), "{reports:?}");
}

#[test]
#[ignore = "thirty-one members take minutes"]
fn thirty_one_members_break_no_rule_under_every_fault() {
    assert_clean_under_all(&Options {
        members: 31,
        steps: 400_000,
        ..world(1, "all")
    });
}
