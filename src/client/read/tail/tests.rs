//! Streams that stall, fail and end, on a clock that is paused and jumps.

use std::sync::Mutex;

use bytes::Bytes;
use consortium_api::{Outcome, Problem};
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use futures_util::{StreamExt, stream};

use super::*;
use crate::mutex::lock;

/// One member's stream.
#[derive(Clone, Copy, Debug)]
struct Acts {
    /// Events that it gives, from 0.
    has: u64,
    then: Then,
}

/// What comes behind them.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Then {
    /// Nothing, as on an idle ledger, but for signs of life.
    Waits,
    /// Nothing at all, whatever it is asked.
    Freezes,
    /// It cannot read the next one.
    Fails,
    /// It ends in good order, and cannot be reached.
    Ends,
    /// What was asked for was given up.
    Pruned,
    /// It says that it starts.
    Starts,
    /// It serves another ledger.
    Succeeds,
    /// It reports more events than it sends.
    Boasts,
}
use Then::{Boasts, Ends, Fails, Freezes, Pruned, Starts, Succeeds, Waits};

struct World {
    acts: Mutex<Vec<Acts>>,
    opened: Mutex<Vec<(usize, u64)>>,
    /// How long each event takes to arrive.
    transfer: Duration,
}

fn event(sequence: u64) -> Bytes {
    let event = Event {
        sequence,
        height: Height(sequence + 1),
        index: 0,
        client: SecretKey::from_seed([7; 32]).public(),
        client_sequence: sequence,
        operation: serde_json::Value::Null,
        result: Outcome::new(0, b""),
        time: None,
        signer: None,
        subject: None,
    };
    let json = serde_json::to_string(&event).expect("it has a JSON form");
    format!("id: {sequence}\ndata: {json}\n\n").into()
}

fn problem(status: u16) -> Problem {
    Problem::new(
        status,
        ProblemCode::Failed,
        format!("status {status}"),
        "help",
    )
}

fn failure(status: u16) -> Bytes {
    let json = serde_json::to_string(&problem(status)).expect("it has a JSON form");
    format!("event: error\ndata: {json}\n\n").into()
}

fn starting() -> AskError {
    let code = consortium_api::ProblemCode::Bootstrapping;
    AskError::Problem(Problem::new(503, code, "it starts", "help"))
}

impl World {
    fn new(acts: &[(u64, Then)]) -> Arc<Self> {
        Self::slow(acts, Duration::ZERO)
    }

    fn slow(acts: &[(u64, Then)], transfer: Duration) -> Arc<Self> {
        let acts = acts.iter().map(|(has, then)| Acts {
            has: *has,
            then: *then,
        });
        Arc::new(Self {
            acts: Mutex::new(acts.collect()),
            opened: Mutex::default(),
            transfer,
        })
    }

    fn tail(self: &Arc<Self>, from: u64) -> Tail {
        let hedge = Arc::new(Hedge::new(lock(&self.acts).len()));
        let source = Arc::clone(self) as Arc<dyn EventSource>;
        Tail::new(source, hedge, from, Duration::from_secs(30))
    }

    fn change(&self, member: usize, has: u64, then: Then) {
        lock(&self.acts)[member] = Acts { has, then };
    }

    fn acts(&self, member: usize) -> Acts {
        lock(&self.acts)[member]
    }

    fn opened(&self) -> Vec<(usize, u64)> {
        lock(&self.opened).clone()
    }
}

impl EventSource for World {
    fn open(&self, member: usize, from: u64, filter: EventFilter) -> Asked<'_, EventStream> {
        let Acts { has, then } = self.acts(member);
        Box::pin(async move {
            match then {
                Freezes if has == 0 => std::future::pending().await,
                Ends if has <= from => return Err(AskError::Broken("refused".into())),
                Pruned => return Err(AskError::Problem(problem(410))),
                Starts => return Err(starting()),
                Freezes | Ends | Waits | Fails | Succeeds | Boasts => {}
            }
            lock(&self.opened).push((member, from));
            // A filter takes every hundredth.
            let takes_all = filter.takes_all();
            let step = move |sequence| {
                if takes_all || sequence % 100 == 0 {
                    event(sequence)
                } else {
                    format!("id: {sequence}\n\n").into()
                }
            };
            let transfer = self.transfer;
            let events = stream::iter(from..has).then(move |sequence| async move {
                sleep(transfer).await;
                step(sequence)
            });
            let signs = stream::unfold((), |()| async {
                let never = std::future::pending::<()>();
                let idle = timeout(Duration::from_secs(10), never).await;
                idle.map_or(Some((Bytes::from_static(b":\n\n"), ())), |()| None)
            });
            let rest = match then {
                Waits | Succeeds | Boasts => signs.boxed(),
                Freezes => stream::pending().boxed(),
                Fails => stream::iter([failure(500)]).boxed(),
                Ends | Pruned | Starts => stream::iter([failure(503)]).boxed(),
            };
            let stream = EventStream::new(from, events.chain(rest).map(Ok).boxed());
            Ok(if takes_all { stream } else { stream.filtered() })
        })
    }

    fn executed(&self, member: usize, _: Duration) -> Asked<'_, u64> {
        let Acts { has, then } = self.acts(member);
        Box::pin(async move {
            match then {
                Freezes => std::future::pending().await,
                Ends => Err(AskError::Broken("refused".into())),
                Starts => Err(starting()),
                Boasts => Ok(u64::MAX),
                Waits | Fails | Pruned | Succeeds => Ok(has),
            }
        })
    }

    fn chain(&self, member: usize, _: Duration) -> Asked<'_, Digest> {
        let chain = Digest([u8::from(self.acts(member).then == Succeeds); 32]);
        Box::pin(std::future::ready(Ok(chain)))
    }

    fn apis(&self) -> &[Api] {
        &[]
    }
}

/// Asserts that `tail` neither delivers an event nor fails for this many `seconds`.
async fn assert_waits(tail: &mut Tail, seconds: u64) {
    let outcome = timeout(Duration::from_secs(seconds), tail.next()).await;
    assert!(outcome.is_err(), "it ended within {seconds} s: {outcome:?}");
}

/// Reads up to `end`, each event once and in its place; gives the milliseconds that it took.
async fn read(tail: &mut Tail, end: u64) -> u128 {
    let start = Instant::now();
    while tail.position() < end {
        let want = tail.position();
        let event = tail.next().await.expect("another member has it");
        assert_eq!(event.sequence, want);
    }
    start.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn whatever_one_member_does_every_event_comes_once_and_soon() {
    for (has, then, most_ms) in [
        (172, Fails, 10), // a row of its tables is damaged
        (172, Ends, 10),
        (172, Freezes, 500),
        (172, Waits, 500), // it is cut off, and shows signs of life
        (0, Freezes, 500),
        (0, Waits, 500),
        (0, Fails, 10),
        (0, Pruned, 10),
    ] {
        let world = World::new(&[(has, then), (254, Waits), (254, Waits), (254, Waits)]);
        let ms = read(&mut world.tail(0), 254).await;
        assert!(ms <= most_ms, "{has} events, then it {then:?}: {ms} ms");
        assert!(world.opened().len() <= 2, "{:?}", world.opened());
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_that_takes_seconds_to_arrive_is_delivered() {
    for acts in [
        &[(3, Waits)][..],
        &[(3, Waits); 4],
        &[(3, Waits), (0, Ends), (0, Ends), (0, Ends)],
        &[(0, Boasts), (3, Waits), (3, Waits)],
        &[(0, Boasts), (3, Waits), (3, Waits), (3, Waits)],
    ] {
        for transfer in [300, 3_000, 20_000].map(Duration::from_millis) {
            let mut tail = World::slow(acts, transfer).tail(0);
            let outcome = timeout(transfer * 60, read(&mut tail, 3)).await;
            assert!(outcome.is_ok(), "{acts:?} with {transfer:?} for each event");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn false_reports_on_an_idle_ledger_do_not_delay_the_next_event() {
    let world = World::new(&[(0, Boasts), (0, Waits), (0, Waits), (0, Waits)]);
    let mut tail = world.tail(0);
    assert_waits(&mut tail, 3_600).await;

    for member in 1..4 {
        world.change(member, 1, Waits);
    }
    assert!(read(&mut tail, 1).await <= 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_tail_outlives_an_idle_hour_and_the_restart_of_every_member() {
    let world = World::new(&[(3, Waits), (3, Waits), (3, Waits)]);
    let mut tail = world.tail(0);
    read(&mut tail, 3).await;
    assert_waits(&mut tail, 3_600).await;
    assert_eq!(
        world.opened(),
        [(0, 0)],
        "the stream lives, and no other one is opened"
    );
    // The member freezes, and an event comes elsewhere.
    world.change(0, 3, Freezes);
    world.change(1, 4, Ends);
    world.change(2, 4, Waits);
    assert!(read(&mut tail, 4).await <= 5_000);
    for member in 0..3 {
        world.change(member, 0, Ends);
    }
    assert_waits(&mut tail, 20).await;
    world.change(1, 9, Waits);
    assert!(read(&mut tail, 9).await <= 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_tail_outlives_a_start_that_takes_longer_than_its_limit() {
    let world = World::new(&[(3, Waits)]);
    let mut tail = world.tail(0);
    read(&mut tail, 3).await;
    world.change(0, 3, Ends);
    assert_waits(&mut tail, 20).await;
    world.change(0, 0, Starts);
    assert_waits(&mut tail, 600).await;
    world.change(0, 5, Waits);
    assert!(read(&mut tail, 5).await <= 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_tail_ends_where_nobody_goes_on() {
    let start = Instant::now();
    let refused = World::new(&[(0, Ends); 4]).tail(0).next().await;
    assert_eq!(refused, Err(AskError::Broken("refused".into())));
    let pruned = World::new(&[(0, Pruned); 4]).tail(0).next().await;
    assert_eq!(pruned, Err(AskError::Problem(problem(410))));
    assert!(start.elapsed() < Duration::from_secs(1), "at once");
    let damaged = World::new(&[(5, Fails); 4]);
    let mut tail = damaged.tail(0);
    read(&mut tail, 5).await;
    assert_waits(&mut tail, 3).await;
    assert_eq!(tail.trouble(), Some(&AskError::Problem(problem(500))));
    assert_eq!(tail.next().await, Err(AskError::Problem(problem(500))));
    assert!(
        start.elapsed() < Duration::from_secs(40),
        "by its own limit"
    );
    assert!(damaged.opened().len() < 600, "with rests");
    let frozen = World::new(&[(0, Freezes); 4]).tail(0).next().await;
    assert_eq!(frozen, Err(AskError::Silent));
}

#[tokio::test(start_paused = true)]
async fn a_filtered_tail_resumes_behind_what_was_passed_over_and_rests_at_the_end() {
    let world = World::new(&[(172, Ends), (254, Waits)]);
    let mut tail = world.tail(0).only(EventFilter::new("a", None));
    for want in [0, 100, 200] {
        assert_eq!(tail.next().await.map(|event| event.sequence), Ok(want));
    }
    assert_waits(&mut tail, 3_600).await;
    assert_eq!(tail.position(), 254);
    assert_eq!(world.opened(), [(0, 0), (1, 172)]);
}

#[tokio::test]
async fn a_member_passes_over_nothing_unasked_and_never_goes_back() {
    let stream = |text: &'static str| EventStream::new(5, stream::iter([Ok(text.into())]).boxed());
    let passed = stream("id: 7\n\n").filtered().step().await;
    assert_eq!(passed, Ok(Chosen::Passed { last: 7 }));
    for mut wrong in [
        stream("id: 7\n\n"),
        stream("id: 4\n\n").filtered(),
        stream("id: x\n\n").filtered(),
        stream("id: 18446744073709551615\n\n").filtered(),
    ] {
        assert!(matches!(wrong.step().await, Err(AskError::Malformed(_))));
        assert_eq!(wrong.position(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tail_never_continues_on_another_ledger() {
    let world = World::new(&[(3, Waits), (9, Succeeds)]);
    let mut tail = world.tail(0);
    read(&mut tail, 3).await;
    assert_waits(&mut tail, 60).await;

    let world = World::new(&[(3, Ends)]);
    let mut tail = world.tail(0);
    read(&mut tail, 3).await;
    world.change(0, 9, Succeeds);
    assert_eq!(tail.next().await, Err(other_ledger()));
}

#[tokio::test(start_paused = true)]
async fn one_member_that_refuses_does_not_end_a_tail() {
    for listed in 2..=4 {
        for refusal in [Pruned, Succeeds] {
            let world = World::new(&[(0, refusal), (0, Freezes), (0, Ends), (0, Ends)][..listed]);
            let mut tail = world
                .tail(0)
                .verified(&TrustRoot::unchecked(Digest::ZERO, listed));
            assert_waits(&mut tail, 10).await;
            world.change(1, 3, Waits);
            read(&mut tail, 3).await;
        }
    }
}

/// Gives `tail` a stream of `member` that looks as if it worked, and then fails on a proof.
async fn offer_unproved(
    tail: &mut Tail,
    member: usize,
    is_replacement: bool,
) -> Result<(), AskError> {
    let stream = EventStream::new(tail.position(), stream::pending().boxed());
    tail.current = Some(Current::new(member, stream, is_replacement));
    let silence_ms = if is_replacement { 250 } else { 1_100 };
    sleep(Duration::from_millis(silence_ms)).await;
    let rejected = Rejected::Unsupported("no proof".into());
    tail.reject(member, rejected).await
}

#[tokio::test(start_paused = true)]
async fn unproved_events_end_a_tail_only_if_enough_members_offer_them() {
    for (listed, offering, ends) in [
        (1, 1, true),
        (2, 1, false),
        (2, 2, true),
        (4, 1, false),
        (4, 3, true), // The fourth member sends only keep-alives.
    ] {
        for is_replacement in [true, false] {
            let mut tail = World::new(&[(0, Waits); 4][..listed]).tail(0);
            let offers = async {
                for member in (0..offering).cycle() {
                    offer_unproved(&mut tail, member, is_replacement).await?;
                }
                Ok::<(), AskError>(())
            };
            let outcome = timeout(Duration::from_secs(60), offers).await.ok();
            let expected = ends.then(|| Err(AskError::Malformed("no proof".into())));
            assert_eq!(outcome, expected, "{offering} of {listed} members");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_lie_does_not_shorten_the_wait_for_a_late_proof() {
    let mut tail = World::new(&[(1, Waits); 4]).tail(0);
    assert_eq!(offer_unproved(&mut tail, 0, true).await, Ok(()));
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(offer_unproved(&mut tail, 1, false).await, Ok(()));
    assert!(tail.is_stalled());
    read(&mut tail, 1).await;
    assert!(!tail.is_stalled());
}

#[tokio::test(start_paused = true)]
async fn a_withheld_proof_ends_a_stream_only_after_enough_members_have_streamed_the_event() {
    let withheld = || Rejected::Denied(problem(403));
    let mut tail = World::new(&[(1, Waits); 4]).tail(0);
    for (member, is_final) in [(0, false), (1, true)] {
        tail.open().await.expect("every member streams");
        assert_eq!(tail.current.as_ref().map(|it| it.member), Some(member));
        assert_eq!(tail.reject(member, withheld()).await.is_err(), is_final);
    }
    let mut alone = World::new(&[(1, Waits)]).tail(0);
    assert!(alone.reject(0, withheld()).await.is_err());
}
