//! Who is asked when, on a clock that is paused and jumps.

use consortium_api::Problem;
use tokio::time::{Instant, timeout};

use super::*;

/// What a member does with a question, after so many milliseconds.
#[derive(Clone, Copy, Debug)]
enum Acts {
    Answers(u64),
    Refuses(u64, u16),
    Breaks(u64),
    Silent,
}
use Acts::{Answers, Breaks, Refuses, Silent};

async fn act(member: usize, acts: Acts) -> Result<usize, AskError> {
    let (ms, told) = match acts {
        Answers(ms) => (ms, Ok(member)),
        Refuses(ms, status) => {
            let problem = Problem::new(
                status,
                ProblemCode::Failed,
                format!("{status} of {member}"),
                "help",
            );
            (ms, Err(AskError::Problem(problem)))
        }
        Breaks(ms) => (ms, Err(AskError::Broken("refused".into()))),
        Silent => return std::future::pending().await,
    };
    let never = std::future::pending::<()>();
    let ran_out = timeout(Duration::from_millis(ms), never).await;
    assert!(ran_out.is_err(), "nothing else makes it ready");
    told
}

const LIMIT: Duration = Duration::from_secs(30);

/// Who answers, or with which status it is refused, and after how many milliseconds.
async fn first(hedge: &Hedge, acts: [Acts; 4]) -> (Result<usize, Option<u16>>, u128) {
    let start = Instant::now();
    let told = hedge
        .first(LIMIT, |member, _| act(member, acts[member]))
        .await;
    let told = told.map(|(member, _)| member).map_err(|error| match error {
        AskError::Problem(problem) => Some(problem.status),
        AskError::Broken(_) | AskError::Silent | AskError::Malformed(_) => None,
    });
    (told, start.elapsed().as_millis())
}

#[tokio::test(start_paused = true)]
async fn nobody_is_waited_for_once_enough_have_answered() {
    for (acts, want_ms) in [
        ([Silent, Answers(5), Answers(9), Answers(7)], 9),
        ([Silent, Breaks(1), Answers(9), Answers(7)], 350),
    ] {
        let (hedge, start) = (Hedge::new(4), Instant::now());
        let told = hedge.until(3, LIMIT, |member, _| act(member, acts[member]));
        assert_eq!(told.await[0], Err(AskError::Silent));
        assert_eq!(start.elapsed().as_millis(), want_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_that_a_hundred_members_fail_returns_an_error() {
    let hedge = Hedge::new(100);
    let told = hedge.first(LIMIT, |member, _| act(member, Breaks(1))).await;
    assert!(matches!(told, Err(AskError::Broken(_))), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn a_question_takes_a_moment_more_whatever_one_member_does() {
    let cases = [
        ([Answers(5); 4], Ok(0), 5),
        ([Silent, Answers(5), Answers(5), Answers(5)], Ok(1), 105),
        ([Silent, Silent, Answers(5), Answers(5)], Ok(2), 305),
        ([Breaks(1), Answers(5), Answers(5), Answers(5)], Ok(1), 6),
        (
            [Refuses(1, 500), Answers(5), Answers(5), Answers(5)],
            Ok(1),
            6,
        ),
        ([Answers(150), Answers(90), Silent, Silent], Ok(0), 150),
        // One that lags says no first, and one that has it answers later.
        (
            [
                Refuses(1, 404),
                Refuses(1, 410),
                Refuses(1, 404),
                Answers(200),
            ],
            Ok(3),
            201,
        ),
        (
            [Refuses(1, 404), Refuses(1, 410), Refuses(1, 404), Silent],
            Err(Some(410)),
            350,
        ),
        // One member cannot decide by rejecting before the others have answered.
        ([Refuses(1, 410), Answers(900), Silent, Silent], Ok(1), 901),
        ([Refuses(1, 404); 4], Err(Some(404)), 2),
        (
            [Breaks(1), Breaks(1), Refuses(1, 503), Breaks(1)],
            Err(Some(503)),
            4,
        ),
        ([Silent; 4], Err(None), 30_000),
    ];
    for (acts, want, took) in cases {
        let (told, ms) = first(&Hedge::new(4), acts).await;
        assert_eq!(told, want, "{acts:?}");
        assert!(
            (took..took + 5).contains(&ms),
            "{acts:?}: {ms} ms, not {took}"
        );
    }
    let nobody = Hedge::new(0);
    let told = nobody.first(LIMIT, |member, _| act(member, Silent)).await;
    assert_eq!(told, Err(AskError::Silent));
}

#[tokio::test(start_paused = true)]
async fn who_was_silent_is_not_asked_first_again_and_waits_are_measured() {
    let hedge = Hedge::new(4);
    let frozen = [Silent, Answers(300), Answers(300), Answers(300)];
    assert_eq!(first(&hedge, frozen).await, (Ok(1), 400));
    assert_eq!(
        first(&hedge, frozen).await,
        (Ok(1), 300),
        "it answered last"
    );
    // Answers take 300 ms here, so a silence of 100 ms says nothing any more.
    let (told, ms) = first(&hedge, [Answers(1), Answers(900), Answers(1), Answers(1)]).await;
    assert_eq!((told, ms), (Ok(1), 900));
}

#[tokio::test(start_paused = true)]
async fn all_are_asked_side_by_side_and_a_silent_one_is_passed_over() {
    let (hedge, acts) = (Hedge::new(4), [Silent, Answers(5), Answers(9), Silent]);
    hedge
        .until(4, LIMIT, |member, _| act(member, acts[member]))
        .await;
    assert_eq!(
        first(&hedge, acts).await,
        (Ok(1), 5),
        "who answered is known"
    );
    for (acts, answered, took) in [
        ([Answers(5); 4], [true; 4], 5),
        (
            [Answers(5), Silent, Answers(200), Breaks(1)],
            [true, false, true, false],
            1_000,
        ),
        // The others get four times as long as the second answer took, since one may be faulty.
        (
            [Answers(300), Answers(900), Silent, Silent],
            [true, true, false, false],
            4_500,
        ),
        ([Silent; 4], [false; 4], 30_000),
    ] {
        let start = Instant::now();
        let answers = Hedge::new(4)
            .until(4, LIMIT, |member, _| act(member, acts[member]))
            .await;
        let heard: Vec<bool> = answers.iter().map(Result::is_ok).collect();
        assert_eq!(heard, answered, "{acts:?}");
        let ms = start.elapsed().as_millis();
        assert!(
            (took..took + 5).contains(&ms),
            "{acts:?}: {ms} ms, not {took}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_key_with_a_temporary_status_is_an_ordinary_failure() {
    let question = |member: usize, _| async move {
        if member > 0 {
            return Ok(member);
        }
        let problem = Problem::new(503, ProblemCode::Closed, "the key is closed", "help");
        Err(AskError::Problem(problem))
    };
    assert_eq!(Hedge::new(4).first(LIMIT, question).await, Ok((1, 1)));
}
