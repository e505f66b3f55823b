//! Tests the decisions of a closing, and closings whose runs are interrupted after every step.

mod consent;

use consortium_blocks::GENESIS_VERSION;
use consortium_books::{BookVerdict, archive_entries, verify_book};
use consortium_client::entries::{Content, Entries};
use consortium_datadir::forgettable::files::Place;
use consortium_datadir::member_dir;
use consortium_membership::register::Done;
use consortium_records::{Operation, Query, Range, Rules, SpaceChange, Who};
use consortium_testing::until_async;

use super::*;
use crate::ledger::{Clients, QUICK};
use crate::testing::{APPLICATION, Local, TestLedger, assert_decides, interrupted};

/// What the interrupted runs of one closing have done together.
struct Runs {
    /// The steps that write to the ledger or the archive. Those that only make blocks are left out,
    /// because they depend on the work in each block.
    steps: Vec<Step>,
    events: Vec<Event>,
    result: Result<Outcome, Error<!>>,
}

impl Runs {
    #[track_caller]
    fn closed(self) -> Closing {
        match self.result {
            Ok(Outcome::Done(closing)) if closing.phase == Phase::Closed => *closing,
            other => panic!("the prefix is not closed: {other:?}"),
        }
    }
}

struct Scene {
    ledger: Ledger,
    running: TestLedger,
    members: Vec<Member>,
}

impl Scene {
    async fn start(count: u16) -> Self {
        Self::of_format(count, GENESIS_VERSION).await
    }

    async fn of_format(count: u16, format: u8) -> Self {
        let running = TestLedger::of_format(APPLICATION, count, format).await;
        let member = |number| {
            let dir = running.dir(number);
            let name = member_dir::identify(&dir).unwrap().name;
            Member { name, dir }
        };

        Self {
            ledger: running.connect(),
            members: (0..usize::from(count)).map(member).collect(),
            running,
        }
    }

    /// Executes an operation as member 0.
    async fn execute(&self, operation: Operation) {
        let secret = votes::identity(&self.members[0].dir).unwrap();
        let submitted = self
            .ledger
            .records_submit(secret, operation.to_bytes().unwrap().into());
        let result = submitted.await.unwrap().result.unwrap();
        assert_eq!(result.code, 0, "{operation:?}: {result:?}");
        self.settle().await;
    }

    /// Creates a space of member 0, in which the key `1` has the value `paid`.
    async fn create_space(&self, prefix: &'static str, is_forgettable: bool) {
        let rules = Rules {
            writers: [Who::Everybody].into(),
            is_forgettable,
            ..Rules::default()
        };
        self.execute(Operation::CreateSpace(prefix.into(), rules))
            .await;

        let entries = self.entries().await;
        entries.write(format!("{prefix}1"), "paid").await.unwrap();
    }

    async fn entries(&self) -> Entries {
        let secret = votes::identity(&self.members[0].dir).unwrap();
        self.ledger.records_client(secret).await.unwrap().entries()
    }

    /// Waits until every member proves all transactions that any of them has executed.
    async fn settle(&self) {
        let mut executed = 0;
        for api in self.ledger.apis() {
            let status = until_async("a status", async || api.status(QUICK).await.ok()).await;
            executed = status.tip.sequence.max(executed);
        }

        let trust = self.ledger.trust().unwrap();
        for api in self.ledger.apis() {
            let member = consortium_client::Members::new(vec![api.clone()], QUICK);
            until_async("a member that has caught up", async || {
                let page = member
                    .query(Query::Closings(Range::of("")), trust)
                    .await
                    .ok()?;
                (page.sequence >= executed).then_some(())
            })
            .await;
        }
    }

    fn archive(&self, number: usize) -> String {
        self.running
            .path(&format!("archive-{number}"))
            .display()
            .to_string()
    }

    /// Returns the options with which member `number` closes `prefix` into its own archive.
    fn options(&self, number: usize, prefix: &'static str) -> Options {
        Options {
            prefix: prefix.into(),
            archive: Some(self.archive(number)),
            job_archives: [self.archive(number)].into(),
            members: vec![self.members[number].clone()],
            ..Options::default()
        }
    }

    /// Closes with runs that each lose the response of their only new step.
    async fn close(&self, options: Options) -> Runs {
        self.close_losing(options, |_| true).await
    }

    async fn close_losing(&self, options: Options, loses_response: fn(&Step) -> bool) -> Runs {
        let fresh = async |_: &[Step]| {
            self.settle().await;
            let signers = Local(options.members.clone());
            Close::new(&self.ledger, options.clone(), signers).unwrap()
        };

        let mut runs = interrupted(fresh, loses_response).await;
        let is_confirmed_twice = runs
            .repeated
            .iter()
            .any(|step| matches!(step, Step::Confirm(_)));
        assert!(!is_confirmed_twice, "{:?}", runs.repeated);

        runs.steps.retain(|step| {
            !matches!(
                step,
                Step::Review
                    | Step::NoteArchive
                    | Step::Advance
                    | Step::Seal
                    | Step::Drop
                    | Step::Reopen
            )
        });
        Runs {
            steps: runs.steps,
            events: runs.events,
            result: runs.result,
        }
    }

    fn freeze(&self) -> Step {
        let owner = self.members[0].name.clone();
        Step::Freeze { owner }
    }

    /// Returns the steps with which member `number` copies a plain space and confirms that.
    fn copying(&self, number: usize) -> Vec<Step> {
        let member = &self.members[number];
        let claim = Step::Claim(member.clone());
        vec![
            claim,
            Step::CopyPages,
            Step::StoreAnchor,
            Step::Confirm(member.clone()),
        ]
    }

    /// Reads `key` from the archive of member `number`.
    async fn archived(&self, number: usize, key: &'static str) -> Content {
        let url = self.archive(number);
        let entries = archive_entries(&url, self.running.genesis_file()).await;
        entries.unwrap().read(key).await.unwrap().content
    }

    /// Verifies the book of `prefix` in the archive of member 0, and counts its missing values.
    fn missing_values(&self, prefix: &'static str) -> u64 {
        let genesis = self.ledger.need_genesis().unwrap();
        let books = open_books(&self.archive(0), Access::Read).unwrap();
        let name = Books::anchor_name(&genesis.chain(), prefix.as_bytes());

        match block_in_place(|| verify_book(&books, genesis, &name, |_, _| {})).unwrap() {
            BookVerdict::Intact { missing_values, .. } => missing_values,
            faulty @ BookVerdict::Faulty { .. } => panic!("{faulty:?}"),
        }
    }
}

fn paid() -> Content {
    Content::Value("paid".into())
}

fn closing_of(state: &mut State) -> &mut Closing {
    state.closing.as_mut().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_state_of_a_closing_has_one_next_step() {
    // Only the application can create the record of a closing, so a real one is the sample.
    let scene = Scene::start(1).await;
    scene.create_space("plain/", false).await;
    let mut sample = scene.close(scene.options(0, "plain/")).await.closed();
    let confirmed = mem::take(&mut sample.confirmations);
    sample.phase = Phase::Copying;
    sample.ready_us = None;

    let me = &scene.members[0];
    let bob = Member {
        name: "bob".into(),
        dir: "bob".into(),
    };
    let usual = State {
        closing: Some(sample.clone()),
        is_writable: true,
        owner: Some(Who::Member(format!("{},bob", me.name))),
        location: Some(
            open_books(&scene.archive(0), Access::Read)
                .unwrap()
                .location(),
        ),
        ..State::new(scene.options(0, "plain/"))
    };
    let decide_after = |change: &dyn Fn(&mut State), taken: &[Step]| {
        let mut state = usual.clone();
        change(&mut state);
        decision::next_step::<!>(&state, &History::of(taken.to_vec(), Vec::new()))
    };
    let decide = |change: &dyn Fn(&mut State), taken: &[Step]| {
        decide_after(
            change,
            &[&[Step::Review, Step::NoteArchive], taken].concat(),
        )
    };
    let step = |step| Ok(Next::Step(step));
    let done = |outcome| Ok(Next::Done(outcome));

    // Before the closing exists
    let open = |state: &mut State| state.closing = None;
    let by_vote = |state: &mut State| {
        open(state);
        state.options.is_by_vote = true;
    };
    let test_ledger = |state: &mut State| {
        state.options.is_test_ledger = true;
        state.options.members.push(bob.clone());
    };
    let frozen = [scene.freeze()];
    assert_decides(decide(&open, &[]), step(scene.freeze()));
    assert_decides(decide(&by_vote, &[]), step(Step::Vote));
    assert_decides(
        decide(&by_vote, &[Step::Vote]),
        done(Outcome::WaitingForBallot),
    );
    assert_decides(decide(&open, &frozen), Err(Error::Cancelled));

    // Refusals, and responses that are too old to decide on
    let outside = |state: &mut State| {
        open(state);
        state.owner = None;
    };
    let inside = |state: &mut State| state.options.prefix = "plain/1".into();
    let behind = |state: &mut State| {
        open(state);
        state.is_behind = true;
    };
    let prefix = sample.prefix.clone();
    let overlap = Error::Overlaps {
        prefix: "plain/1".into(),
        other: prefix.clone(),
    };
    let copying = scene.copying(0);
    let copied = &copying[..3];
    assert_decides(decide(&outside, &[]), Err(Error::NoSpace { prefix }));
    assert_decides(decide(&inside, &[]), Err(overlap));
    assert_decides(
        decide(&|state| state.is_cancelled = true, copied),
        Err(Error::Cancelled),
    );
    assert_decides(decide(&behind, &frozen), Ok(Next::Wait(Wait::RecentState)));

    // A copy comes before its confirmation, in every phase after sealing.
    let sealing = |state: &mut State| closing_of(state).phase = Phase::Sealing;
    assert_decides(decide(&sealing, &[]), step(Step::Seal));
    for phase in [Phase::Copying, Phase::Dropping, Phase::Closed] {
        let in_phase = |state: &mut State| closing_of(state).phase = phase;
        for (count, next) in copying.iter().enumerate() {
            assert_decides(decide(&in_phase, &copying[..count]), step(next.clone()));
        }
    }
    let forgettable = |state: &mut State| closing_of(state).is_forgettable = true;
    assert_decides(decide(&forgettable, &copying[..2]), step(Step::CopyValues));
    assert_decides(decide(&test_ledger, &[]), step(Step::CopyPages));
    assert_decides(
        decide(&test_ledger, &copying),
        step(Step::Confirm(bob.clone())),
    );

    // A member confirms again only if it has a new location.
    let no_copy = |state: &mut State| {
        state.options.archive = None;
        state.location = None;
    };
    let agreed = |state: &mut State| closing_of(state).confirmations = confirmed.clone();
    let moved = |state: &mut State| {
        agreed(state);
        state.location = Some("elsewhere".into());
    };
    let agreed_again = |state: &mut State| {
        agreed(state);
        no_copy(state);
    };
    let mut listed = Box::new(sample.clone());
    listed.confirmations = confirmed.clone();
    let waiting_for_members = || done(Outcome::WaitingForMembers(listed.clone()));
    assert_decides(decide(&moved, copied), step(Step::Confirm(me.clone())));
    assert_decides(decide(&agreed, &[]), step(Step::Claim(me.clone())));
    assert_decides(decide(&agreed, copied), waiting_for_members());
    assert_decides(decide(&agreed_again, &[]), waiting_for_members());

    // Without a copy, a member only consents to a closing that a vote has begun.
    let voted = |state: &mut State| {
        no_copy(state);
        closing_of(state).closed_by.client.0 = Digest::ZERO;
    };
    let unconfirmed = Outcome::WaitingForMembers(Box::new(sample.clone()));
    assert_decides(decide(&no_copy, &[]), done(unconfirmed));
    assert_decides(decide(&voted, &[]), step(Step::Confirm(me.clone())));

    // The effect comes before the first consent, and the archive is noted once it is ours.
    let claim = Step::Claim(me.clone());
    let claimed = [Step::Review, claim.clone()];
    assert_decides(decide_after(&open, &[]), step(Step::Review));
    assert_decides(decide_after(&by_vote, &[]), step(Step::Review));
    assert_decides(decide_after(&voted, &[]), step(Step::Review));
    assert_decides(decide_after(&agreed, &[]), step(claim));
    assert_decides(decide_after(&agreed, &claimed), step(Step::NoteArchive));

    // Dropping
    let ready = |state: &mut State| closing_of(state).ready_us = Some(1);
    let dropping = |state: &mut State| closing_of(state).phase = Phase::Dropping;
    let closed = |state: &mut State| closing_of(state).phase = Phase::Closed;
    sample.phase = Phase::Closed;
    assert_decides(decide(&ready, &copying), step(Step::Drop));
    let dropped_on_old_format = |state: &mut State| {
        closed(state);
        state.is_writable = false;
    };
    assert_decides(
        decide(&dropped_on_old_format, &copying[..1]),
        step(Step::CopyPages),
    );
    assert_decides(decide(&dropping, &copying), step(Step::Drop));
    assert_decides(
        decide(&closed, &copying),
        done(Outcome::Done(Box::new(sample))),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn interrupted_closings_leave_books_with_exactly_the_values_that_are_not_forgotten() {
    let scene = Scene::start(1).await;
    scene.create_space("plain/", false).await;
    let without_archive = Options {
        job_archives: BTreeSet::new(),
        ..scene.options(0, "plain/")
    };
    let refused = Close::new(&scene.ledger, without_archive, Local(scene.members.clone()));
    assert!(matches!(refused, Err(AccessError::OtherArchive { .. })));

    let runs = scene.close(scene.options(0, "plain/")).await;
    assert_eq!(
        runs.steps,
        [vec![scene.freeze()], scene.copying(0)].concat()
    );
    runs.closed();
    assert_eq!(scene.archived(0, "plain/1").await, paid());

    let mistyped = Options {
        archive: Some(scene.archive(7)),
        job_archives: BTreeSet::new(),
        ..scene.options(0, "plain/")
    };
    let refused = Close::new(&scene.ledger, mistyped, Local(scene.members.clone()));
    assert!(matches!(refused, Err(AccessError::OtherArchive { .. })));
    assert!(!scene.running.path("archive-7").exists());

    scene.create_space("people/", true).await;
    let entries = scene.entries().await;
    entries.write("people/2", "Bea").await.unwrap();
    entries.forget("people/2").await.unwrap();

    // This value is lost. Reading it has moved it from the uploads to its key.
    entries.write("people/3", "Cyd").await.unwrap();
    entries.read("people/3").await.unwrap();
    let values = scene.members[0].dir.join("data/forgettable");
    std::fs::remove_dir_all(values.join(Place::of(b"people/3").to_string())).unwrap();

    let missing = MissingValues {
        count: 1,
        first_key: "people/3".into(),
        keepers: Vec::new(),
        former_copies: Vec::new(),
    };
    let mut options = scene.options(0, "people/");
    let runs = scene.close(options.clone()).await;
    assert_eq!(runs.steps.last(), Some(&Step::CopyValues));
    assert_decides(runs.result, Err(Error::Incomplete(missing.clone())));

    options.allows_missing_values = true;
    let runs = scene.close(options).await;
    let mut steps = scene.copying(0);
    steps.insert(2, Step::CopyValues);
    assert_eq!(runs.steps, steps);
    let is_warning = |event: &Event| matches!(event, Event::Incomplete(found) if *found == missing);
    assert!(runs.events.iter().any(is_warning));
    runs.closed();
    assert_eq!(scene.archived(0, "people/1").await, paid());
    assert_eq!(scene.archived(0, "people/2").await, Content::Forgotten);
    assert_eq!(scene.missing_values("people/"), 1);

    entries.forget("people/1").await.unwrap();
    scene.settle().await;
    let again = Options {
        allows_missing_values: true,
        ..scene.options(0, "people/")
    };
    scene.close(again).await.closed();
    assert_eq!(scene.archived(0, "people/1").await, Content::Forgotten);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: it interrupts every step of several closings"]
async fn interrupted_closings_wait_for_every_joint_owner_or_for_the_vote() {
    let scene = Scene::start(2).await;
    let names = Vec::from_iter(scene.members.iter().map(|member| member.name.clone()));
    scene.create_space("joint/", false).await;
    for key in ["joint/a/1", "joint/b/1"] {
        scene.entries().await.write(key, "paid").await.unwrap();
    }
    let change = SpaceChange {
        owner: Some(Who::Member(names.join(","))),
        ..SpaceChange::default()
    };
    scene
        .execute(Operation::ChangeSpace("joint/".into(), change))
        .await;

    // One person signs for both owners of a test ledger.
    let both = Options {
        members: scene.members.clone(),
        is_test_ledger: true,
        ..scene.options(0, "joint/a/")
    };
    let runs = scene.close(both).await;
    let steps = [
        scene.freeze(),
        Step::Agree(scene.members[0].clone()),
        Step::Agree(scene.members[1].clone()),
        Step::CopyPages,
        Step::StoreAnchor,
        Step::Confirm(scene.members[0].clone()),
        Step::Confirm(scene.members[1].clone()),
    ];
    assert_eq!(runs.steps, steps);
    runs.closed();

    // Otherwise the first owner freezes nothing.
    let runs = scene.close(scene.options(0, "joint/b/")).await;
    assert_eq!(runs.steps, steps[..2]);
    let Ok(Outcome::WaitingForWriters(request)) = runs.result else {
        panic!("no request is waiting: {:?}", runs.result);
    };
    assert_eq!(request.awaited, names[1..]);

    let runs = scene.close(scene.options(1, "joint/b/")).await;
    assert_eq!(runs.steps, [&steps[2..3], &scene.copying(1)].concat());
    assert!(matches!(runs.result, Ok(Outcome::WaitingForMembers(_))));

    let mut borrowing = scene.options(0, "joint/b/");
    borrowing.archive = Some(scene.archive(1));
    borrowing.job_archives.insert(scene.archive(1));
    let result = scene.close(borrowing).await.result;
    assert!(matches!(result, Err(Error::ForeignCopy { keeper, .. }) if keeper == names[1]));

    let runs = scene.close(scene.options(0, "joint/b/")).await;
    assert_eq!(runs.steps, scene.copying(0));
    runs.closed();
    assert_eq!(scene.archived(1, "joint/b/1").await, paid());

    // Member 1 does not own this space, so it needs a vote.
    scene.create_space("voted/", false).await;
    let result = scene.close(scene.options(1, "voted/")).await.result;
    let owner = Who::Member(names[0].clone());
    assert_decides(result, Err(Error::NotOwner { owner }));

    let voting = |number| Options {
        is_by_vote: true,
        ..scene.options(number, "voted/")
    };
    let runs = scene.close_losing(voting(1), |_| false).await;
    assert_eq!(runs.steps, [Step::Vote]);
    assert_eq!(runs.result.unwrap(), Outcome::WaitingForBallot);
    let Some(Event::Voted {
        decision: Decision {
            done: Done::Open { ballot, .. },
            ..
        },
        ..
    }) = runs.events.last()
    else {
        panic!("no ballot is open: {:?}", runs.events);
    };

    // A repeated run reports the same ballot, instead of failing because the member has voted.
    let repeated = scene.close_losing(voting(1), |_| false).await;
    assert_eq!(repeated.result.unwrap(), Outcome::WaitingForBallot);
    let Some(Event::Voted { decision, .. }) = repeated.events.last() else {
        panic!("the ballot was not reported: {:?}", repeated.events);
    };
    assert!(matches!(decision.done, Done::Open { ballot: id, approvals: 1, .. } if id == *ballot));

    let voters = [scene.members[0].dir.clone()];
    let approval = votes::approve_application(&scene.ledger, &voters, *ballot).await;
    assert_eq!(approval.unwrap().done, Done::Effective);

    let runs = scene.close(voting(1)).await;
    assert_eq!(runs.steps, scene.copying(1));
    assert!(matches!(runs.result, Ok(Outcome::WaitingForMembers(_))));
    scene.close(voting(0)).await.closed();
    assert_eq!(scene.archived(0, "voted/1").await, paid());

    // In a test ledger, the vote passes at once, and the copy follows.
    scene.create_space("dev/", false).await;
    let everybody = Options {
        members: scene.members.clone(),
        is_test_ledger: true,
        is_by_vote: true,
        ..scene.options(0, "dev/")
    };
    let runs = scene.close(everybody).await;
    assert_eq!(runs.steps, [&[Step::Vote], &steps[3..]].concat());
    runs.closed();
}
