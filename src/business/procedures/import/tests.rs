//! Tests the order of the steps, the plan for each row, and imports that are interrupted.

use std::fs;

use consortium_client::entries::Content;
use consortium_records::Mode;
use consortium_sheets::{ListColumn, ListWriter, Preview, Zone};

use super::Step::{Compare, Read, Try, Write};
use super::plan::{Found, Plan};
use super::*;
use crate::procedure::{RunError, run};
use crate::testing::{
    APPLICATION, FORGETTABLE, Owner, PLAIN, SPACES, TestLedger, assert_decides, interrupted,
};

#[test]
fn writing_follows_only_a_trial_without_problems() {
    let done = || Ok(Next::Done(Counts::default()));
    let problems = |count, may_be_more| Err(Error::Problems { count, may_be_more });
    let all = [Read, Compare, Try, Write];

    for (taken, is_dry_run, count, want) in [
        (0, false, 0, Ok(Next::Step(Read))),
        (1, false, 0, Ok(Next::Step(Compare))),
        (2, true, 0, Ok(Next::Step(Try))),
        (3, false, 0, Ok(Next::Step(Write))),
        (3, true, 0, done()),
        (4, false, 0, done()),
        (1, false, 1, problems(1, false)),
        (2, false, 2, problems(2, false)),
        (3, false, PROBLEMS_MAX, problems(PROBLEMS_MAX, true)),
        (3, true, PROBLEMS_MAX, problems(PROBLEMS_MAX, false)),
        (4, false, 1, Err(Error::RejectedAfterTrial)),
    ] {
        let state = State {
            is_dry_run,
            problems: count,
            counts: Counts::default(),
        };
        let history = History::of(all[..taken].to_vec(), Vec::new());
        assert_decides(Import::next_step(&state, &history), want);
    }
}

#[test]
fn another_value_is_replaced_only_on_request_and_never_after_an_erasure() {
    let write = Plan::Write { version: 3 };
    for (found, exported, existing, want) in [
        (Found::Same, Some(1), Existing::Replace, Plan::Unchanged),
        (Found::Other, None, Existing::Stop, Plan::Conflict),
        (Found::Other, None, Existing::Replace, write),
        (Found::Other, Some(3), Existing::Replace, write),
        (Found::Other, Some(2), Existing::Replace, Plan::Outdated),
        (Found::Other, Some(2), Existing::Keep, Plan::Keep),
        (Found::Forgotten, None, Existing::Replace, Plan::Keep),
        (Found::Other, None, Existing::Update, write),
        (Found::Other, Some(2), Existing::Update, Plan::Outdated),
        (Found::Forgotten, None, Existing::Update, Plan::Keep),
    ] {
        let plan = Plan::of(found, 3, exported, existing);
        assert_eq!(plan, want, "{found:?}, {exported:?}, {existing:?}");
        assert_eq!(Plan::from_mark(plan.to_mark()), plan);
    }
}

#[test]
fn only_a_written_row_removes_the_fields_that_it_lacks() {
    let old = br#"{"a":1,"b":2,"c":3,"d":null}"#.as_slice();
    let new = br#"{"a":5,"b":null}"#.as_slice();
    let removed = |plan| Decision::new(plan, new, Some(old), None).removed_fields;
    assert_eq!(removed(Plan::Write { version: 1 }), ["b", "c"]);
    assert!(removed(Plan::Conflict).is_empty());
}

fn value(number: u64) -> String {
    format!(r#"{{"key":"row-{number}"}}"#)
}

/// Returns the import of the rows from 0 to `count` under `prefix`.
fn import<'a>(
    members: &TestLedger,
    owner: &Owner,
    prefix: &str,
    count: u64,
    is_cancelled: &'a Cell<bool>,
) -> Import<'a> {
    let path = members.path("rows.jsonl");
    let lines = (0..count).map(|number| value(number) + "\n");
    fs::write(&path, String::from_iter(lines)).unwrap();
    let layout = consortium_sheets::Options {
        prefix: prefix.into(),
        key_column: "key".into(),
        ..Default::default()
    };
    let reader = Preview::of(File::open(path).unwrap(), layout)
        .and_then(Reader::new)
        .unwrap();

    let ledger = members.connect();
    let client = owner.client.clone();
    let keystore = Some(owner.keystore.clone());
    let options = Options::default();
    Import::new(&ledger, client, keystore, reader, options, is_cancelled).unwrap()
}

async fn assert_written_once(owner: &Owner, prefix: &str, count: u64) {
    for number in 0..count {
        let key = format!("{prefix}row-{number}");
        let entry = owner.entries.read(&key).await.unwrap();
        assert_eq!(entry.content, Content::Value(value(number).into()), "{key}");
        assert_eq!(entry.version, Some(1), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_import_writes_each_row_once_in_every_kind_of_space() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let owner = Owner::with_spaces(&members, Mode::Change).await;
    let never = Cell::new(false);

    for prefix in SPACES {
        // The first row stands for the part of the file that a killed run has written.
        let first = import(&members, &owner, prefix, 1, &never);
        let counts = run(first, &mut drop::<Event>).await.unwrap();
        assert_eq!(counts.created, 1, "{prefix}");

        let fresh = async |_: &[Step]| import(&members, &owner, prefix, 3, &never);
        let runs = interrupted(fresh, |_| true).await;

        assert_eq!(runs.steps, [Read, Compare, Try, Write], "{prefix}");
        let counts = runs.result.unwrap();
        assert_eq!((counts.unchanged, counts.written()), (3, 0), "{prefix}");
        assert_written_once(&owner, prefix, 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cancelled_import_begins_no_batch() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let owner = Owner::with_spaces(&members, Mode::Once).await;
    let is_cancelled = Cell::new(false);

    let mut cancel = |event: Event| {
        is_cancelled.set(matches!(event, Event::Started { step: Write, .. }) || is_cancelled.get());
    };
    let cancelled = import(&members, &owner, FORGETTABLE, 2, &is_cancelled);
    let result = run(cancelled, &mut cancel).await;
    assert_decides(result, Err(RunError::Failed(Error::Cancelled)));

    is_cancelled.set(false);
    let resumed = import(&members, &owner, FORGETTABLE, 2, &is_cancelled);
    let counts = run(resumed, &mut drop::<Event>).await.unwrap();
    assert_eq!((counts.unchanged, counts.created), (0, 2));
    assert_written_once(&owner, FORGETTABLE, 2).await;
}

/// Returns the row of a desk's workbook in which `count` was changed from 1 to 2.
fn edited_row(exported_height: u64) -> Entry {
    let text = "edition = 2\n[spaces.plain]\nowner = 'alice'\nfields.count = 'integer'";
    let rulebook = Rulebook::parse(text).unwrap();
    let read = |file: Vec<u8>| {
        let options = consortium_sheets::Options {
            prefix: PLAIN.into(),
            rulebook: Some(rulebook.clone()),
            ..Default::default()
        };
        let reader = Preview::of(io::Cursor::new(file), options).and_then(Reader::new);
        reader.unwrap().next().unwrap().unwrap()
    };

    let space = &rulebook.spaces()[0];
    let columns = [ListColumn::Field(&space.fields[0])];
    let mut writer = ListWriter::new(None, space, &columns, &Zone::default()).unwrap();
    writer
        .push("a", Some(exported_height), |_| Ok("1".into()))
        .unwrap();
    let edit = serde_json::to_value(read(writer.finish(&[]).unwrap()).edit).unwrap();

    let stamp = &edit["stamp"];
    read(format!("Key (exported),Count,Stamp of the export\na,2,{stamp}").into_bytes())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_edit_is_not_written_again_after_a_colleague_has_undone_it() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let Owner {
        client, entries, ..
    } = Owner::with_spaces(&members, Mode::Change).await;
    let judge = Judge::new(client, entries.clone(), None, Existing::Update);

    entries.write("plain/a", r#"{"count":1}"#).await.unwrap();
    let exported = entries.read("plain/a").await.unwrap();
    let row = edited_row(exported.height.unwrap().0);
    assert_eq!(judge.decide(&row).await.unwrap().plan.version(), Some(1));

    for (value, want) in [
        (r#"{"count":1,"note":"new"}"#, Plan::Write { version: 2 }),
        (r#"{"count":2,"note":"new"}"#, Plan::Unchanged),
        (r#"{"count":1,"note":"new"}"#, Plan::Outdated),
        (r#"{"count":1}"#, Plan::Outdated),
    ] {
        entries.write("plain/a", value).await.unwrap();
        assert_eq!(judge.decide(&row).await.unwrap().plan, want, "{value}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_is_not_skipped_if_another_record_takes_its_number() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let Owner {
        client, entries, ..
    } = Owner::with_spaces(&members, Mode::Change).await;
    entries.write("plain/1", r#"{"count":1}"#).await.unwrap();
    let judge = Judge::new(client, entries, None, Existing::Keep);

    for value in [r#"{"count":1}"#, r#"{"count":2}"#] {
        let row = Entry {
            key: "plain/1".into(),
            value: value.into(),
            takes_number: true,
            ..Entry::default()
        };
        let refusal = judge.decide(&row).await.unwrap().refusal;
        assert_eq!(refusal, Some(Refusal::NumberTaken), "{value}");
    }
}
