//! Tests closings that involve another member's entries: requests, cancellations, and old formats.

use consortium_application::kv;
use consortium_records::{ClosingRequest, Transaction};

use super::*;
use crate::ledger::Clients;

impl Scene {
    /// Writes `key` as member 1, and returns whether the ledger has accepted that.
    async fn partner_writes(&self, key: &str) -> bool {
        let put = kv::Operation::Put {
            key: key.as_bytes(),
            value: b"due",
        };
        let secret = votes::identity(&self.members[1].dir).unwrap();
        let submitted = self
            .ledger
            .records_submit(secret, put.to_bytes().unwrap().into());
        submitted.await.unwrap().result.unwrap().code == 0
    }

    fn cancelling(&self, number: usize, prefix: &'static str) -> Options {
        Options {
            archive: None,
            is_cancellation: true,
            ..self.options(number, prefix)
        }
    }

    fn cancel(&self) -> Step {
        let owner = self.members[0].name.clone();
        Step::Cancel { owner }
    }
}

/// Checks the decisions about `request`, to which only member 0 has agreed.
fn assert_decisions_about(scene: &Scene, request: &ClosingRequest) {
    let partner = &scene.members[1];
    let usual = State {
        request: Some(request.clone()),
        owner: Some(Who::Member(scene.members[0].name.clone())),
        is_writable: true,
        reviewed_height: Height(request.written_height()),
        ..State::new(scene.options(1, "packs/2026/"))
    };
    let decide = |change: &dyn Fn(&mut State), taken: &[Step]| {
        let mut state = usual.clone();
        change(&mut state);
        decision::next_step::<!>(&state, &History::of(taken.to_vec(), Vec::new()))
    };
    let step = |step| Ok(Next::Step(step));
    let done = |outcome| Ok(Next::Done(outcome));

    // A partner sees the effect and agrees, without asking for the closing itself.
    let reviewed = [Step::Review];
    let agree = Step::Agree(partner.clone());
    let by_job = |state: &mut State| state.options.archive = None;
    let by_vote = |state: &mut State| state.options.is_by_vote = true;
    let dry = |state: &mut State| state.options.is_dry_run = true;
    assert_decides(decide(&|_| {}, &[]), step(Step::Review));
    let stale = |state: &mut State| state.reviewed_height.0 -= 1;
    assert_decides(decide(&stale, &reviewed), Err(Error::Changed));
    assert_decides(decide(&|_| {}, &reviewed), step(agree.clone()));
    assert_decides(decide(&by_job, &reviewed), step(agree));
    assert_decides(decide(&by_vote, &reviewed), step(Step::Vote));
    assert_decides(decide(&dry, &reviewed), done(Outcome::Reviewed));

    // A member that has agreed only advances the request, and a vote can pass over the request.
    let again = Step::Advance;
    let as_owner = |state: &mut State| {
        by_job(state);
        state.options.members = vec![scene.members[0].clone()];
    };
    let around = |state: &mut State| {
        by_vote(state);
        state.options.prefix = "packs/".into();
    };
    let waiting = Outcome::WaitingForWriters(Box::new(request.clone()));
    assert_decides(decide(&as_owner, &[]), step(again.clone()));
    assert_decides(decide(&as_owner, &[again]), done(waiting));
    assert_decides(decide(&around, &reviewed), step(Step::Vote));

    // A request that has ended is not made again by the run that has seen it.
    let declined = |state: &mut State| state.update(None, None);
    let inside = |state: &mut State| state.options.prefix = "packs/2026/a/".into();
    let overlap = Error::OverlapsRequest {
        prefix: "packs/2026/a/".into(),
        other: request.prefix.clone(),
    };
    assert_decides(decide(&declined, &reviewed), Err(Error::Cancelled));
    assert_decides(decide(&inside, &[]), Err(overlap));

    // Cancellations
    let cancelling = |change: &dyn Fn(&mut State), taken: &[Step]| {
        let both = |state: &mut State| {
            state.options.is_cancellation = true;
            change(state);
        };
        decide(&both, taken)
    };
    let cancelled = [scene.cancel()];
    let voting = |state: &mut State| {
        by_vote(state);
        state.is_ballot_open = true;
    };
    let other = request.prefix.clone();
    assert_decides(cancelling(&|_| {}, &[]), step(scene.cancel()));
    assert_decides(cancelling(&|_| {}, &cancelled), step(Step::Reopen));
    assert_decides(cancelling(&declined, &cancelled), done(Outcome::Cancelled));
    assert_decides(cancelling(&by_vote, &[]), step(Step::Vote));
    assert_decides(
        cancelling(&voting, &[Step::Vote]),
        done(Outcome::WaitingForBallot),
    );
    assert_decides(
        cancelling(&|state| state.request = None, &[]),
        done(Outcome::NothingToCancel),
    );
    assert_decides(cancelling(&inside, &[]), Err(Error::OtherPrefix { other }));

    // A cancellation does not succeed while the closing can still go ahead.
    let ballot = OpenBallot {
        id: Digest::ZERO,
        waiting_for: vec![partner.name.clone()],
    };
    let proposed = |state: &mut State| {
        declined(state);
        state.closing_ballot = Some(ballot.clone());
    };
    assert_decides(
        cancelling(&proposed, &cancelled),
        Err(Error::BallotOpen(ballot.clone())),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn interrupted_closings_wait_for_the_other_writer_and_can_be_cancelled() {
    let scene = Scene::start(2).await;
    let [owner, partner] = [0, 1].map(|number| scene.members[number].clone());
    scene.create_space("packs/", false).await;
    assert!(scene.partner_writes("packs/2026/1").await);

    let result = scene.close(scene.options(0, "packs/202")).await.result;
    let prefix = "packs/202".into();
    assert_decides(result, Err(Error::InsideSegment { prefix }));

    // The owner's request freezes nothing, and the partner declines it.
    let runs = scene.close(scene.options(0, "packs/2026/")).await;
    assert_eq!(runs.steps, [scene.freeze(), Step::Agree(owner.clone())]);
    let Ok(Outcome::WaitingForWriters(request)) = runs.result else {
        panic!("no request is waiting: {:?}", runs.result);
    };
    assert_eq!(request.awaited, [partner.name.as_str()]);
    assert!(scene.partner_writes("packs/2027/1").await);
    assert_decisions_about(&scene, &request);

    let declining = scene.cancelling(1, "packs/2026/");
    let runs = scene.close_losing(declining, |_| false).await;
    assert_eq!(runs.steps, [scene.cancel()]);
    assert_eq!(runs.result.unwrap(), Outcome::Cancelled);

    // Both agree and leave the copy to their jobs. Until there is one, the owner can cancel.
    let agreeing = |number| Options {
        archive: None,
        ..scene.options(number, "packs/2026/")
    };
    scene.close(agreeing(0)).await.result.unwrap();
    let runs = scene.close(agreeing(1)).await;
    assert_eq!(runs.steps, [Step::Agree(partner.clone())]);
    assert!(matches!(runs.result, Ok(Outcome::WaitingForMembers(_))));
    assert!(!scene.partner_writes("packs/2026/2").await);

    let result = scene.close(scene.cancelling(1, "packs/2026/")).await.result;
    assert!(matches!(&result, Err(Error::Rejected(rejection)) if rejection.denial.is_some()));
    let runs = scene.close(scene.cancelling(0, "packs/2026/")).await;
    assert_eq!(runs.steps, [scene.cancel()]);
    runs.result.unwrap();
    assert!(scene.partner_writes("packs/2026/2").await);

    // The last writer's run goes on to its copy, and the records stay until the owner has one too.
    scene.close(agreeing(0)).await.result.unwrap();
    let runs = scene.close(scene.options(1, "packs/2026/")).await;
    assert_eq!(
        runs.steps,
        [vec![Step::Agree(partner)], scene.copying(1)].concat()
    );
    assert!(matches!(runs.result, Ok(Outcome::WaitingForMembers(_))));
    scene.close(scene.options(0, "packs/2026/")).await.closed();
    let due = Content::Value("due".into());
    assert_eq!(scene.archived(1, "packs/2026/2").await, due);

    let result = scene.close(scene.cancelling(0, "packs/2026/")).await.result;
    assert_decides(result, Err(Error::TooLate));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_closing_that_an_old_format_has_begun_continues_after_the_upgrade() {
    let scene = Scene::of_format(1, 4).await;
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    for operation in [
        Operation::CreateSpace("packs/".into(), rules),
        Operation::Transact(Transaction::default().put("packs/2026/1", "paid")),
        Operation::Close("packs/2026/".into()),
    ] {
        scene
            .running
            .execute_unchecked(0, operation.to_bytes().unwrap())
            .await;
    }

    for prefix in ["packs/2026/", "packs/2027/"] {
        let runs = scene.close(scene.options(0, prefix)).await;
        assert_eq!(runs.steps, []);
        assert_decides(runs.result, Err(Error::NeedsUpgrade));
    }

    scene.running.upgrade().await;
    let runs = scene.close(scene.options(0, "packs/2026/")).await;
    assert_eq!(runs.steps, scene.copying(0));
    runs.closed();
    assert_eq!(scene.archived(0, "packs/2026/1").await, paid());
}
