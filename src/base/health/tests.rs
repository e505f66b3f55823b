//! Tables of readings, and the states that they lead to.

use super::*;

/// The second at which each history is assessed.
const NOW: u64 = 400;

/// Replays readings such as `10 source 7`, each of which begins with its second. A reading that
/// ends with `!` belongs to [`Task::Send`].
fn assess(history: &str) -> Assessment {
    let start = Instant::now();
    let time = |second| start + Duration::from_secs(second);
    let mut progress = Progress::new(Limits::JOB, start);

    for line in history.split_terminator(", ") {
        let task = if line.ends_with('!') {
            Task::Send
        } else {
            Task::Copy
        };
        let words = Vec::from_iter(line.trim_end_matches('!').split(' '));
        let number = |index: usize| {
            words
                .get(index)
                .map_or(0, |word| word.parse().expect("a number"))
        };
        let reading = match words[1] {
            "expected" => Reading::Expected,
            "ended" => Reading::Ended,
            "source" => Reading::Source(number(2)),
            "at" => Reading::Confirmed(Position {
                at: number(2),
                rows: number(3),
            }),
            "settled" => Reading::Settled,
            "drained" => Reading::Drained,
            "oldest" => Reading::Oldest(Some(Duration::from_secs(number(2)))),
            "failed" => Reading::Failed("denied".into()),
            other => panic!("{other} is not a reading"),
        };
        progress.record(task, reading, time(number(0)));
    }
    progress.assess(time(NOW))
}

#[test]
fn only_a_confirmed_position_keeps_a_task_healthy() {
    for (case, history, stalled_seconds, lag_seconds) in [
        ("silent", "", 400, 400),
        ("idle", "390 at 5, 399 source 5", 10, 1),
        ("no destination", "10 at 5, 399 source 5", 390, 1),
        ("no source", "10 source 5, 399 at 5", 390, 390),
        ("reconnects", "0 at 5, 200 source 6, 399 at 5", 400, 200),
        ("fails", "0 at 5, 200 source 6, 399 failed", 400, 200),
        ("starts again", "0 at 5, 399 expected", 400, 400),
        ("repeats steps", "0 at 5, 398 at 3, 399 at 5", 400, 400),
        ("restarted", "398 source 6, 399 at 5", 400, 2),
        ("has a backlog", "0 at 1, 50 source 9, 399 at 2", 1, 350),
        ("copies rows", "0 at 1 7, 300 source 9, 399 at 1 8", 1, 100),
        (
            "catches up",
            "0 at 5, 9 source 6, 380 source 8, 399 at 6",
            1,
            20,
        ),
        (
            "fails over",
            "0 source 9, 0 at 9, 390 source 7, 391 at 5, 399 at 6",
            1,
            10,
        ),
        (
            "has old work",
            "399 source 5, 399 at 5, 399 oldest 900",
            1,
            901,
        ),
        ("has ended", "0 ended", 0, 0),
    ] {
        let job = assess(history);
        assert_eq!(job.stalled_for.as_secs(), stalled_seconds, "{case}");
        assert_eq!(job.lag.as_secs(), lag_seconds, "{case}");
        let is_unhealthy = stalled_seconds > 120 || lag_seconds > 300;
        assert_eq!(job.warning.is_some(), is_unhealthy, "{case}");
    }
}

#[test]
fn each_task_must_show_its_own_progress() {
    for (history, stalled_seconds, has_explanation) in [
        ("0 expected!", 400, Some(false)),
        ("0 expected!, 390 failed!, 391 expected!", 400, Some(true)),
        ("0 expected!, 5 failed!, 10 settled!", 390, Some(false)),
        ("0 expected!, 390 drained!, 391 failed!", 10, None),
        ("0 expected!, 10 ended!, 20 failed!", 1, None),
    ] {
        let job = assess(&format!("{history}, 399 source 5, 399 at 5"));
        assert_eq!(job.stalled_for.as_secs(), stalled_seconds, "{history}");
        let explains = job.warning.map(|warning| warning.contains("denied"));
        assert_eq!(explains, has_explanation, "{history}");
    }
}

#[test]
fn an_error_of_the_copy_lasts_until_later_progress_and_is_never_quoted() {
    for (history, is_waiting) in [
        ("0 at 5, 1 failed, 2 source 5", true),
        ("0 at 5, 0 source 6, 1 failed, 2 at 5", true),
        ("0 at 5, 1 failed, 2 at 6", false),
    ] {
        let job = assess(history);
        assert_eq!(job.is_waiting, is_waiting, "{history}");
        assert!(!job.warning.expect("a stall").contains("denied"));
    }
}

#[test]
fn a_new_process_says_what_it_has_yet_to_show() {
    for (history, want) in [
        ("0 source 9, 1 at 5", (1, 1)),
        ("0 source 9, 1 at 5, 2 at 6", (0, 1)),
        ("0 source 9, 1 at 5, 2 source 12, 3 at 9", (0, 0)),
        ("0 source 9, 1 at 9, 2 expected!", (1, 1)),
    ] {
        let job = assess(history);
        assert_eq!(
            (job.unconfirmed_tasks, job.resuming_tasks),
            want,
            "{history}"
        );
    }
}
