//! Members replace their consensus keys by themselves when a view is too old.
//!
//! The period is an hour, and time passes because the members restart with a wrong clock.

use std::path::Path;

use crate::members::Members;
use crate::support::{Place, code};
use crate::views::{holds, secret};
use crate::wrong_clock::WrongClock;

/// With a period of an hour, the last of four members has had its turn after eight seconds.
const ALL_TURNS_SECONDS: f64 = 10.0;

/// Creates the directories of four members, or returns `None` if the test cannot run.
fn four_members(place: &Place) -> Option<Members> {
    if WrongClock::new("+0m").is_none() {
        consortium_testing::skip("libfaketime is not installed");
        return None;
    }

    let program = Path::new(env!("CARGO_BIN_EXE_consortium"));
    Some(Members::make(program, &place.path("ledger"), 4, 8))
}

/// Starts the members `numbers` with `key_rotation_hours` and with clocks that are `minutes` ahead.
fn start(members: &mut Members, numbers: &[usize], hours: u32, minutes: u64) {
    let clock = WrongClock::new(&format!("+{minutes}m")).expect("libfaketime");
    let mut wrapper = vec![
        "env".to_owned(),
        format!("CONSORTIUM_KEY_ROTATION_HOURS={hours}"),
    ];
    for (name, value) in clock.environment() {
        wrapper.push(format!("{name}={value}"));
    }

    for number in numbers {
        members.start_under(*number, &wrapper);
    }
}

/// Waits until every running member is in view `least` or a later one, and has been there for
/// `seconds`.
fn await_view(members: &Members, least: u64, seconds: f64) {
    for number in members.running() {
        members.until("a new view", |members| {
            let view = members.status(number)?.order.view;
            let age = members.metric(number, "consortium_view_age_seconds")?;
            // The metric can still show the age of the previous view, which is above an hour.
            (view.0 >= least && (seconds..3_600.0).contains(&age)).then_some(())
        });
    }
}

#[test]
fn an_idle_ledger_rotates_once_in_each_period_and_erases_the_old_keys() {
    let place = Place::new();
    let Some(mut members) = four_members(&place) else {
        return;
    };

    for period in 1..=2 {
        let dirs = [0, 1, 2, 3].map(|number| members.folder(number));
        let old = dirs.map(|dir| (secret(&dir.join("consensus.key")), dir));
        start(&mut members, &[0, 1, 2, 3], 1, 61 * period);
        await_view(&members, period, ALL_TURNS_SECONDS);

        for number in 0..4 {
            let status = members.until("a status", |members| members.status(number));
            assert_eq!(status.order.view.0, period);
            assert!(status.views.has_key);
        }
        assert_eq!(members.end(), [Some(0); 4]);
        for (secret, dir) in old {
            assert!(!holds(&dir, &secret), "{}", dir.display());
        }
    }
}

#[test]
#[ignore = "long: a variation of an idle ledger that rotates"]
fn overdue_keys_are_reported_and_a_member_that_misses_the_rotation_keeps_its_vote() {
    let place = Place::new();
    let Some(mut members) = four_members(&place) else {
        return;
    };
    let warnings = |members: &Members, number| {
        members.metric_of(number, "consortium_warnings", &["key_rotation"])
    };

    // Two members cannot change the view, and one of them has turned rotation off.
    start(&mut members, &[0], 0, 90);
    start(&mut members, &[1], 1, 90);
    members.until("a warning", |members| {
        (warnings(members, 1)? > 0.0).then_some(())
    });
    let check = place.run("status --check --dir ledger/member-1");
    let printed = String::from_utf8_lossy(&check.stdout);
    assert_eq!(code(&check), 2, "{printed}");
    assert!(printed.contains("consensus keys is overdue"), "{printed}");
    let count = members.until("metrics", |members| warnings(members, 0));
    assert!(count < 1.0);

    start(&mut members, &[2], 0, 90);
    await_view(&members, 1, 0.0);
    members.until("the warning ends", |members| {
        (warnings(members, 1)? < 1.0).then_some(())
    });

    start(&mut members, &[3], 0, 90);
    await_view(&members, 1, 0.0);
    assert_eq!(members.end_one(0), Some(0));
    place.done("submit put a 1 --dir ledger/member-3");
    assert_eq!(members.end(), [Some(0); 3]);
}
