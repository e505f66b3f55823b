//! A timeout that cannot work is rejected, and the error names a value that works. No result here
//! depends on the speed of the machine.

use std::path::PathBuf;
use std::time::Duration;

use consortium_datadir::Timing;
use consortium_datadir::config::Config;
use consortium_datadir::member_dir::selftest::{
    Measured, Samples, Verdict, measure, time_connects_to,
};

use crate::testing::{free, reserved};

fn samples(fastest_us: u64, p99_us: u64) -> Samples {
    Samples {
        count: 100,
        fastest_us,
        p99_us,
    }
}

fn measured(sync: Samples, round_trip: Samples) -> Measured {
    Measured {
        sync,
        place: PathBuf::from("data"),
        round_trip,
        peers_answered: 3,
        batch_us: 4_000,
    }
}

fn timing(least: u64) -> Timing {
    Timing {
        progress_timeout_least_ms: least,
        ..Timing::default()
    }
}

#[test]
fn timeouts_that_no_machine_could_run_are_refused_with_key_value_and_what_works() {
    for (text, told) in [
        (
            "progress_timeout_least_ms = 0",
            "progress_timeout_least_ms = 0: it must be at least 1",
        ),
        (
            "progress_timeout_first_ms = 100",
            "progress_timeout_first_ms = 100: it must be between",
        ),
        (
            "progress_timeout_most_ms = 1000",
            "progress_timeout_first_ms = 2000: it must be between",
        ),
        (
            "progress_timeout_most_ms = 100",
            "progress_timeout_most_ms = 100: it must be between",
        ),
        ("progress_timeout_most_ms = 3600001", "and 3600000"),
        ("resend_ms = 0", "resend_ms = 0: it must be at least 1"),
        (
            "resend_ms = 500",
            "less than progress_timeout_least_ms (300)",
        ),
    ] {
        let error = Config::parse("member.toml", text, |_| None).expect_err(text);
        assert!(error.to_string().contains(told), "{text}: {error}");
    }
}

#[test]
fn a_timeout_is_held_against_the_slow_samples_before_a_start_and_the_fast_ones_at_it() {
    // 4 + 1 + 5 ms at best, 4 + 6 + 90 ms at worst.
    let measured = measured(samples(5_000, 90_000), samples(1_000, 6_000));
    assert_eq!(
        (measured.floor_ms(), measured.works_ms(), measured.calm_ms()),
        (40, 400, 800)
    );
    for (least, before, at) in [
        // A start leaves out the disk, so it needs four times 4 + 1 ms.
        (19, Verdict::Deadly, Verdict::Deadly),
        (20, Verdict::Deadly, Verdict::Tight),
        (399, Verdict::Deadly, Verdict::Tight),
        (400, Verdict::Tight, Verdict::Tight),
        (799, Verdict::Tight, Verdict::Tight),
        (800, Verdict::Calm, Verdict::Calm),
    ] {
        let found = (
            measured.judge(&timing(least)),
            measured.judge_start(&timing(least)),
        );
        assert_eq!(found, (before, at), "{least} ms");
    }
}

#[test]
fn a_busy_disk_keeps_no_member_from_starting() {
    for count in [1, 4, 128] {
        let sync = Samples {
            count,
            ..samples(200_000, 900_000)
        };
        let measured = measured(sync, samples(100, 100));
        assert_eq!(measured.judge_start(&Timing::default()), Verdict::Tight);
    }
}

#[test]
fn a_refusal_names_the_key_the_value_what_was_measured_and_what_works() {
    let measured = measured(samples(5_000, 90_000), samples(1_000, 6_500));
    let why = measured.explain(&timing(7), 40);
    for part in [
        "progress_timeout_least_ms = 7",
        "collecting a batch takes 4.000 ms",
        "with 3 members takes 1.000 ms to 6.500 ms",
        "in data takes 5.000 ms to 90.000 ms",
        "Use at least 40,",
        "804 for a safe margin",
    ] {
        assert!(why.contains(part), "{part}: {why}");
    }
}

#[test]
fn the_p99_is_the_sample_that_one_of_a_hundred_exceeds() {
    let times = (1..=200).rev().map(Duration::from_micros).collect();
    let found = Samples::of(times).expect("there are samples");
    assert_eq!((found.count, found.fastest_us, found.p99_us), (200, 1, 198));
    assert_eq!(Samples::of(Vec::new()), None);
}

#[test]
fn a_self_test_measures_the_disk_and_this_machine_where_no_member_answers() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = folder.path().join("data");
    let found = measure(&data, &[String::new()], 2).expect("measured");
    assert_eq!(
        (found.place.as_path(), found.peers_answered),
        (folder.path(), 0)
    );
    assert!(found.sync.count > 0 && found.sync.fastest_us <= found.sync.p99_us);
    assert!(found.with().contains("this machine"));
    let left = std::fs::read_dir(folder.path()).expect("a folder");
    assert_eq!(left.count(), 0, "its file is removed");
}

#[test]
fn a_self_test_knocks_at_the_members_that_answer() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (open, _server) = free();
    let addresses = [open, reserved()].map(|address| address.to_string());
    let found = measure(folder.path(), &addresses, 2).expect("measured");
    assert_eq!(
        (found.peers_answered, found.place.as_path()),
        (1, folder.path())
    );
    assert!(found.round_trip.count > 0);
}

#[test]
fn a_member_answers_at_whichever_of_its_addresses_leads_to_it() {
    let (nobody, (there, _server)) = (reserved(), free());
    assert!(!time_connects_to([nobody, there].into_iter()).is_empty());
    assert!(time_connects_to([nobody].into_iter()).is_empty());
}
