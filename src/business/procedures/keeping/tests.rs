//! Tests the decisions of a keeper with tables, and single runs of it on real members.

use std::fs;

use consortium_books::{Inventory, archive_entries};
use consortium_client::confidential::Change;
use consortium_client::entries::{Content, Entries};
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place, Salted};
use consortium_records::{
    CLOSING_WAIT_SECONDS, Closing, Keep, LOCATION_BYTES_MAX, Mode, Operation, Phase, Query, Range,
    Rules, Transaction, Who,
};
use consortium_testing::{LIMIT, until_async};

use super::decision::*;
use super::records::Record;
use super::*;
use crate::closing::{each_page, location_of};
use crate::ledger::Origin;
use crate::testing::spaces::Company;
use crate::testing::{APPLICATION, FORGETTABLE, Owner, PLAIN, TestLedger, client_of, execute, key};

struct Members {
    own: Ledger,
    all: Ledger,
}

impl Connect for Members {
    fn own_member(&self) -> Result<Ledger, String> {
        Ok(self.own.clone())
    }

    fn other_members(&self) -> Result<Option<Ledger>, String> {
        Ok(Some(self.all.clone()))
    }
}

/// What one run has reported.
#[derive(Debug, Default, PartialEq)]
struct Run {
    events: Vec<&'static str>,
    problems: Vec<Kind>,
}

fn run_of(events: &[&'static str], problems: &[Kind]) -> Run {
    Run {
        events: events.into(),
        problems: problems.into(),
    }
}

/// Runs the keeper of member `number` once, with its own archive in the directory `archive`.
async fn keep(members: &TestLedger, number: usize, archive: &str) -> Run {
    keep_with(members, &members.connect(), number, archive).await
}

fn keeper(members: &TestLedger, all: &Ledger, number: usize, archive: &str) -> Keeper<Members> {
    let apis = vec![all.apis()[number].clone()];
    let origin = Origin::Listed { has_tls: false };
    let connect = Members {
        own: Ledger::new(apis, origin, all.genesis.clone(), LIMIT),
        all: all.clone(),
    };
    let url = members.path(archive).display().to_string();
    let keeper = Keeper::new(&members.dir(number), &url, false, connect);
    keeper.unwrap().unwrap()
}

async fn keep_with(members: &TestLedger, all: &Ledger, number: usize, archive: &str) -> Run {
    let mut keeper = keeper(members, all, number, archive);

    let mut events = Vec::new();
    let mut report = |event| match event {
        Event::Repaired { .. } => events.push("repaired"),
        Event::Confirmed { .. } => events.push("confirmed"),
        Event::Withdrawn { .. } => events.push("withdrawn"),
        Event::Discarded { .. } => events.push("discarded"),
        Event::WithoutMember { .. } => events.push("without member"),
    };
    while Box::pin(keeper.pass(&mut report)).await {}

    let problems = keeper.problems().iter().map(|it| it.kind).collect();
    Run { events, problems }
}

/// Runs a keeper until it reports `event` and nothing else.
async fn keep_until(members: &TestLedger, number: usize, archive: &str, event: &'static str) {
    until_async(event, async || {
        (keep(members, number, archive).await == run_of(&[event], &[])).then_some(())
    })
    .await;
}

/// Starts `count` members, and writes `value` to `keys` in the spaces of the first one.
async fn start(count: u16, keys: &[&'static str], value: &'static str) -> (TestLedger, Owner) {
    let members = TestLedger::start(APPLICATION, count).await;
    let owner = Owner::with_spaces(&members, Mode::default()).await;
    for &key in keys {
        owner.entries.write(key, value).await.unwrap();
    }
    (members, owner)
}

async fn closing(members: &TestLedger, prefix: &[u8]) -> Closing {
    let query = Query::Closings(Range::of(prefix.to_vec()));
    let mut found = None;
    each_page(&members.connect(), query, |page| {
        found = page.answer.closings.first().cloned();
    })
    .await
    .unwrap();
    found.unwrap()
}

/// Freezes `prefix` as member 0, and waits until it is sealed.
async fn freeze(members: &TestLedger, prefix: &[u8]) {
    execute(members, 0, Operation::Close(prefix.to_vec().into())).await;
    until_async("a sealed closing", async || {
        closing(members, prefix).await.content
    })
    .await;
}

/// Agrees to the closing of `prefix` without a copy, unless member `number` has agreed already.
async fn agree(members: &TestLedger, number: usize, prefix: &[u8]) {
    let closing = closing(members, prefix).await;
    let name = format!("member-{number}");
    if is_duty(&closing, &name) {
        return;
    }

    let operation = Operation::ConfirmClosing {
        prefix: closing.prefix,
        content: closing.content.unwrap(),
        location: None,
    };
    execute(members, number, operation).await;
}

async fn copies(members: &TestLedger, prefix: &str) -> usize {
    let confirmations = closing(members, prefix.as_bytes()).await.confirmations;
    confirmations.iter().flat_map(|it| &it.location).count()
}

async fn archived(members: &TestLedger, archive: &str) -> Entries {
    let url = members.path(archive).display().to_string();
    archive_entries(&url, members.genesis_file()).await.unwrap()
}

async fn read(members: &TestLedger, archive: &str, key: &'static str) -> Content {
    let entries = archived(members, archive).await;
    entries.read(key).await.unwrap().content
}

#[test]
fn a_book_stays_where_the_member_has_it_and_otherwise_goes_to_the_jobs_archive() {
    use Confirmed::{At, Elsewhere, NoCopy};
    let seen = |holder, is_used| Sighting::Seen { holder, is_used };
    let empty = seen(Holder::Nobody, false);
    let unclaimed = seen(Holder::Nobody, true);
    let ours = seen(Holder::Us, true);
    let foreign = seen(Holder::OtherMember, true);
    let orphan = seen(Holder::FormerMember, true);
    let down = Sighting::Unreachable;

    for (confirmed, sightings, may_abandon, want) in [
        (NoCopy, [empty, empty], false, Home::At(0)),
        (NoCopy, [empty, ours], false, Home::At(1)),
        (NoCopy, [empty, down], false, Home::At(0)),
        (NoCopy, [down, empty], false, Home::Unreachable(0)),
        (NoCopy, [foreign, empty], false, Home::Shared),
        (NoCopy, [orphan, empty], false, Home::At(0)),
        (At(1), [ours, empty], false, Home::At(1)),
        (At(1), [ours, down], false, Home::Unreachable(1)),
        (At(1), [empty, foreign], false, Home::At(0)),
        (At(0), [foreign, empty], false, Home::Shared),
        (Elsewhere, [unclaimed, empty], false, Home::At(0)),
        (Elsewhere, [empty, empty], true, Home::At(0)),
        (Elsewhere, [empty, empty], false, Home::Unknown),
        (Elsewhere, [empty, down], true, Home::Unreachable(1)),
        (Elsewhere, [foreign, empty], false, Home::Shared),
    ] {
        let found = choose_home(confirmed, &sightings, may_abandon);
        assert_eq!(found, want, "{confirmed:?} {sightings:?}");
    }

    for (confirmed, on_ledger, earlier, want) in [
        (NoCopy, None, Some("here"), true),
        (At(0), Some("here"), None, false),
        (At(0), Some("here, in an earlier form"), None, true),
        (Elsewhere, Some("there"), None, true),
        (Elsewhere, Some("there"), Some("here"), false),
    ] {
        let found = must_confirm(confirmed, "here", on_ledger, earlier);
        assert_eq!(found, want, "{on_ledger:?} {earlier:?}");
    }
}

#[test]
fn a_book_is_read_whole_only_if_it_looks_different_or_its_period_is_over() {
    let some = |byte| Some(Digest([byte; 32]));
    let known = Inventory {
        index: some(1),
        anchor: some(2),
        pack_bytes: 100,
        values: 3,
        has_damaged_claim: false,
    };
    let record = Record {
        inventory: Some(known),
        grants: some(3),
        ..Record::default()
    };
    let check = |change: fn(&mut Inventory), grants, now_seconds| {
        let mut found = known;
        change(&mut found);
        choose_check(&Digest::ZERO, &record, &found, grants, now_seconds)
    };

    let period = THOROUGH_PERIOD_SECONDS;
    assert_eq!(check(|_| {}, some(3), period - 1), Check::Nothing);
    assert_eq!(check(|_| {}, None, 0), Check::Nothing);
    assert_eq!(check(|_| {}, some(4), 0), Check::Anchor);
    assert_eq!(check(|it| it.anchor = None, None, 0), Check::Anchor);
    assert_eq!(check(|_| {}, None, period), Check::Thorough);
    assert_eq!(check(|it| it.index = None, None, 0), Check::Thorough);
    assert_eq!(check(|it| it.pack_bytes = 9, None, 0), Check::Thorough);
    assert_eq!(check(|it| it.values = 4, None, 0), Check::Thorough);

    // Books that were copied together are not all due together.
    let is_due = |byte: &u8| is_period_over(&Digest([*byte; 32]), 0, period / 2);
    let due = (0..=u8::MAX).filter(is_due).count();
    assert!((64..192).contains(&due), "{due}");
}

#[test]
fn missing_values_are_to_be_accepted_only_if_nobody_has_confirmed_a_copy() {
    for (has_keeper, has_former_keeper, want) in [
        (false, false, Kind::Incomplete),
        (true, false, Kind::WithOtherMember),
        (true, true, Kind::WithOtherMember),
        (false, true, Kind::WithFormerMember),
    ] {
        let shortfall = Shortfall {
            was_kept: false,
            lacks_only_values: true,
            has_keeper,
            has_former_keeper,
        };
        assert_eq!(choose_kind(shortfall), want, "{shortfall:?}");
    }
}

#[test]
fn failures_and_many_books_lengthen_the_pauses() {
    for (failures, took, tasks, want) in [
        (0, 0, 1, 300),
        (0, 0, 5000, 5000),
        (0, 60, 1, 1200),
        (1, 0, 1, 5),
        (1, 60, 1, 5),
        (3, 0, 1, 20),
        (99, 0, 1, 3600),
    ] {
        let found = pause(failures, Duration::from_secs(took), tasks);
        assert_eq!(found.as_secs(), want, "{failures} {took} {tasks}");
    }
    let pauses = [3, 4, 5, 99].map(|count| block_pause(count).as_secs());
    assert_eq!(pauses, [0, 5, 10, 86_400]);
}

#[test]
fn a_location_names_its_keeper_and_fits_into_a_confirmation() {
    assert_eq!(location_of("host:/a\nb", "bob"), "host:/a?b (bob)");

    let name = "n".repeat(consortium_blocks::NAME_BYTES_MAX);
    let [one, other] = ["1", "2"].map(|end| location_of(&("ü".repeat(300) + end), &name));
    assert_ne!(one, other);
    assert!(one.len() <= LOCATION_BYTES_MAX && one.ends_with(&format!("({name})")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_copy_is_withdrawn_until_it_is_repaired_but_an_unreachable_one_is_not() {
    let mut running = TestLedger::start(APPLICATION, 1).await;
    let members = &running;
    assert_eq!(keep(members, 0, "a").await, Run::default());
    let owner = Owner::with_spaces(members, Mode::default()).await;
    owner.entries.write("plain/1", "paid").await.unwrap();

    freeze(members, PLAIN.as_bytes()).await;
    let mut sample = closing(members, PLAIN.as_bytes()).await;
    assert_eq!(
        (sample.phase, sample.confirmations.len()),
        (Phase::Copying, 0)
    );
    assert_eq!(keep(members, 0, "a").await, run_of(&["confirmed"], &[]));
    let closed = closing(members, PLAIN.as_bytes()).await;
    assert_eq!(closed.phase, Phase::Closed);
    assert_eq!(keep(members, 0, "a").await, Run::default());

    // Only a member that has agreed ends the wait for the others, and no job asks for ever.
    sample.ready_us = Some(0);
    let late = CLOSING_WAIT_SECONDS + 1;
    assert!(!needs_block(&sample, "member-0", late));
    sample.confirmations = closed.confirmations.clone();
    assert!(needs_block(&sample, "member-0", late));
    assert!(!needs_block(&sample, "member-0", late - 1));
    assert!(!needs_block(&closed, "member-0", late));
    assert!(is_duty(&closed, "newcomer"));
    let mut blocks = Blocks::default();
    let turns = (0..9).filter(|_| blocks.take_turn(vec![sample.clone()], false));
    assert_eq!(turns.count(), 4);

    let [archive, saved] = ["a", "saved"].map(|name| members.path(name));
    fs::rename(&archive, &saved).unwrap();
    fs::write(&archive, "not a directory").unwrap();
    assert_eq!(
        keep(members, 0, "a").await,
        run_of(&[], &[Kind::NotChecked])
    );
    assert_eq!(copies(members, PLAIN).await, 1);

    // The archive has no blocks from which the book could be rebuilt.
    fs::remove_file(&archive).unwrap();
    assert_eq!(
        keep(members, 0, "a").await,
        run_of(&["withdrawn"], &[Kind::Lost])
    );
    assert_eq!(keep(members, 0, "a").await, run_of(&[], &[Kind::Lost]));
    assert_eq!(copies(members, PLAIN).await, 0);

    fs::remove_dir_all(&archive).unwrap();
    fs::rename(&saved, &archive).unwrap();
    assert_eq!(keep(members, 0, "a").await, run_of(&["confirmed"], &[]));
    assert_eq!(
        read(members, "a", "plain/1").await,
        Content::Value("paid".into())
    );

    let ledger = running.connect();
    running.stop_member(&running.dir(0));
    let alone = async || keep_with(&running, &ledger, 0, "a").await;
    assert_eq!(alone().await, run_of(&["without member"], &[]));
    fs::remove_dir_all(archive.join("books")).unwrap();
    assert_eq!(alone().await, run_of(&["without member"], &[Kind::Lost]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_shared_copy_counts_once_and_erasures_reach_every_known_archive() {
    let (members, owner) = &start(2, &["people/1", "people/2", "people/3"], "Ada").await;
    freeze(members, FORGETTABLE.as_bytes()).await;
    for number in 0..2 {
        agree(members, number, FORGETTABLE.as_bytes()).await;
    }
    until_async("a closed prefix", async || {
        assert_eq!(keep(members, 0, "a").await.problems, []);
        (closing(members, FORGETTABLE.as_bytes()).await.phase == Phase::Closed).then_some(())
    })
    .await;

    let erase_with = async |archive: &str, key: &'static str, book: &str| {
        owner.entries.forget(key).await.unwrap();
        until_async("an erased value", async || {
            assert_eq!(keep(members, 1, archive).await, Run::default());
            (read(members, book, key).await == Content::Forgotten).then_some(())
        })
        .await;
    };
    erase_with("a", "people/1", "a").await;
    assert_eq!(copies(members, FORGETTABLE).await, 1);

    // The members have dropped the keys, so this copy comes from the first one.
    keep_until(members, 1, "b", "confirmed").await;
    erase_with("blocks", "people/2", "b").await;
    assert_eq!(
        read(members, "b", "people/3").await,
        Content::Value("Ada".into())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_archive_loses_exactly_the_values_that_were_erased_before_the_closing() {
    let members = &TestLedger::start(APPLICATION, 1).await;
    let rules = Rules {
        writers: [Who::Member("member-0".into())].into(),
        keep: Keep {
            versions: 3,
            seconds: 0,
        },
        is_forgettable: true,
        ..Rules::default()
    };
    execute(members, 0, Operation::CreateSpace("staff/".into(), rules)).await;
    let entries = client_of(members, 0).await.entries();

    // The archive gets every value, and no marker of an erasure.
    let chain = members.connect().need_genesis().unwrap().chain();
    let mirror = Files(members.path(&format!("own/{chain}/{FOLDER}")));
    fs::create_dir_all(&mirror.0).unwrap();
    let cases = [
        ("staff/1/", "put forget", &[][..]),
        ("staff/1/0", "put put", &[1, 2]),
        ("staff/1/1", "put put forget", &[]),
        ("staff/1/2", "put forget put", &[3]),
        ("staff/1/3", "put put put put", &[2, 3, 4]),
        ("staff/2", "put", &[1]),
    ];
    for (key, steps, _) in cases {
        for (number, step) in (1..).zip(steps.split(' ')) {
            if step == "forget" {
                entries.forget(key).await.unwrap();
                continue;
            }
            entries.rewriting_erased().write(key, "Ada").await.unwrap();
            let salted = Salted {
                key: key.into(),
                salt: [1; 32],
                value: "Ada".into(),
            };
            mirror.write(number, &salted).unwrap();
        }
    }

    // The book goes to another archive than the one with the blocks.
    freeze(members, b"staff/1/").await;
    assert_eq!(keep(members, 0, "a").await, run_of(&["confirmed"], &[]));
    assert_eq!(keep(members, 0, "own").await, Run::default());

    for (key, _, want) in cases {
        let mut numbers = Vec::new();
        for name in mirror.names(&Place::of(key.as_bytes())).unwrap() {
            if let Name::Value(number, _) = name {
                numbers.push(number);
            }
        }
        assert_eq!(numbers, want, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_value_at_the_prefix_is_copied_but_a_book_without_it_is_not_withdrawn() {
    let keys = ["people/1/", "people/1/0"];
    let (members, _) = &start(1, &keys, "Ada").await;
    freeze(members, b"people/1/").await;
    assert_eq!(keep(members, 0, "a").await, run_of(&["confirmed"], &[]));
    for key in keys {
        assert_eq!(read(members, "a", key).await, Content::Value("Ada".into()));
    }

    let content = closing(members, b"people/1/").await.content.unwrap();
    let lose = async |key: &str| {
        let place = Place::of(key.as_bytes());
        let own = Files(members.dir(0).join("data").join(FOLDER));
        until_async("a released value", async || {
            let names = own.names(&place).unwrap();
            let has_value = names.iter().any(|name| matches!(name, Name::Value(..)));
            (!has_value).then_some(())
        })
        .await;
        fs::remove_dir_all(members.path(&format!("a/books/{content}/{FOLDER}/{place}"))).unwrap();
    };

    // A stored book can lack this value.
    lose("people/1/").await;
    assert_eq!(keep(members, 0, "a").await.problems, []);
    assert_eq!(copies(members, "people/1/").await, 1);

    lose("people/1/0").await;
    assert_eq!(keep(members, 0, "a").await.events, ["withdrawn"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_secret_book_gets_the_grants_of_a_later_reader() {
    let company = Company::start().await;
    let members = &company.members;
    let prefix = company.space("deals", &company.identity, &[]).await;
    freeze(members, &prefix).await;
    agree(members, 0, &prefix).await;
    assert_eq!(keep(members, 0, "a").await.problems, []);

    let is_reader = async |secret| {
        let entries = archived(members, "a").await.read_as(secret);
        let entry = entries.read([&prefix[..], b"1"].concat()).await.unwrap();
        entry.content == Content::Value("secret".into())
    };
    company.name("audit", &key(9)).await;
    let change = Change::default().add(Who::Key(key(9).public()));
    let keyring = company.keyring(&company.identity).await;
    keyring.change_readers(&prefix, &change).await.unwrap();
    assert!(!is_reader(key(9)).await);

    assert_eq!(keep(members, 0, "a").await, Run::default());
    assert!(is_reader(key(9)).await);
    assert!(is_reader(company.identity.clone()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_book_of_a_cancelled_closing_is_discarded() {
    // The second member never agrees, so the closing can still be cancelled.
    let (members, _) = &start(2, &["people/1"], "Ada").await;
    freeze(members, FORGETTABLE.as_bytes()).await;
    agree(members, 0, FORGETTABLE.as_bytes()).await;
    until_async("a copy", async || {
        keep(members, 0, "a").await;
        (copies(members, FORGETTABLE).await == 1).then_some(())
    })
    .await;

    let content = closing(members, FORGETTABLE.as_bytes())
        .await
        .content
        .unwrap();
    let url = members.path("a").display().to_string();
    let books = crate::closing::open_books(&url, consortium_storage::Access::Read).unwrap();
    let lineage = Lineage::of(members.connect().need_genesis().unwrap());
    let held = || {
        let prefix = FORGETTABLE.as_bytes();
        let found = block_in_place(|| {
            books.inventory(&books.folder(&content, prefix, lineage).unwrap(), prefix)
        });
        let found = found.unwrap();
        (found.anchor.is_some(), found.values)
    };
    assert_eq!(held(), (true, 1));

    execute(members, 0, Operation::CancelClosing(FORGETTABLE.into())).await;
    keep_until(members, 0, "a", "discarded").await;
    assert_eq!(held(), (false, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_has_a_large_prefix_examined_and_consents_for_no_writer() {
    let members = &TestLedger::start(APPLICATION, 2).await;
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    execute(members, 0, Operation::CreateSpace("big/".into(), rules)).await;
    let write = |number, transaction| execute(members, number, Operation::Transact(transaction));
    for number in 0..40 {
        write(
            0,
            Transaction::default().put(format!("big/a/{number}"), vec![b'x'; 60_000]),
        )
        .await;
    }

    // The partner's only trace is an earlier version of a deleted key, beyond the first 2 MiB.
    write(1, Transaction::default().put("big/z", "due")).await;
    write(0, Transaction::default().delete("big/z")).await;

    let examine = async |prefix: &'static str| {
        execute(members, 0, Operation::Close(prefix.into())).await;
        until_async("an examined prefix", async || {
            assert_eq!(keep(members, 0, "a").await.problems, []);
            let state = State::read(&members.connect(), &members.dir(0)).await;
            let mut requests = state.unwrap().requests;
            let is_examined = requests.iter().all(|request| request.contents().is_some());
            is_examined.then(|| requests.pop())
        })
        .await
    };
    let request = examine("big/").await.unwrap();
    assert_eq!(request.awaited, ["member-0", "member-1"]);
    assert_eq!(keep(members, 1, "b").await, Run::default());
    execute(members, 1, Operation::CancelClosing("big/".into())).await;

    assert_eq!(examine("big/a/").await, None);
    keep_until(members, 1, "b", "confirmed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn records_that_are_dropped_while_a_job_examines_them_are_no_problem() {
    let (members, _) = &start(1, &["plain/1"], "paid").await;
    freeze(members, PLAIN.as_bytes()).await;

    let ledger = members.connect();
    let earlier = State::read(&ledger, &members.dir(0)).await.unwrap();
    assert_eq!(earlier.unfinished[0].phase, Phase::Copying);
    agree(members, 0, PLAIN.as_bytes()).await;
    assert_eq!(keep(members, 0, "a").await, run_of(&["confirmed"], &[]));

    let mut keeper = keeper(members, &ledger, 0, "a");
    Box::pin(keeper.answer_closings(&ledger, &earlier, "member-0")).await;
    assert!(keeper.problems().is_empty());
}
