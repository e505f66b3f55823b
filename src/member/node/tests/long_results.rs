//! A long result is stored once, and is still returned whole on every route and after a restart.

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium_api::{self as api, Answers, Host, Page, Proving};
use consortium_application::kv::Operation;
use consortium_blocks::proof::Proof;
use consortium_blocks::{Parameters, SignedGroup, Transaction, codec};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::init;
use consortium_datadir::store::index::{LONG_RESULTS, RESULTS, unplaced_result};
use consortium_datadir::store::long_results;
use consortium_datadir::store::migrate::InlineResults;
use consortium_datadir::store::result_rows::{decode_results, result_rows};
use consortium_datadir::testing::{edit_tables, open_redb};
use consortium_replica::{Executed, Outcome};
use consortium_storage::{Batch, Range, Row};
use futures_util::{StreamExt, TryStreamExt};

use super::rows;
use crate::testing::{client, resume, start_alone, stop, verdict_in, verified_in};
use crate::{Handle, Node};

const VALUE_BYTES: usize = 100_000;
/// Enough reads to exceed one page of a block.
const READS: usize = 50;
const KEYS: [&str; 2] = ["a", "b"];

/// Returns the key and value of the read at `position`. The reads alternate between two keys.
fn entry(position: usize) -> (&'static str, String) {
    let key = KEYS[position % KEYS.len()];
    (key, key.repeat(VALUE_BYTES))
}

/// Returns a group that writes both values and then reads them.
fn group(handle: &Handle) -> SignedGroup {
    let transaction = |position: usize| {
        let (key, value) = entry(position);
        let (key, value) = (key.as_bytes(), value.as_bytes());
        let operation = if position < KEYS.len() {
            Operation::Put { key, value }
        } else {
            Operation::Get { key }
        };
        Transaction {
            sequence: position as u64,
            expiry: Height(1_000),
            operation: operation.to_bytes().expect("within bounds").into(),
        }
    };
    let transactions: Vec<_> = (0..KEYS.len() + READS).map(transaction).collect();
    SignedGroup::sign(&handle.genesis().chain(), &client(), &transactions)
}

fn assert_whole(route: &str, results: impl IntoIterator<Item = api::Outcome>) {
    let reads = results.into_iter().skip(KEYS.len()).map(|it| it.value);
    assert!(reads.eq((0..READS).map(|at| entry(at).1)), "{route}");
}

/// Submits the group over HTTP, which executes it the first time, and reads its results.
async fn read_on_every_route(handle: Handle) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let shutdown = async { _ = stopped.await };
    let server = tokio::spawn(api::serve(listener, Arc::new(handle.clone()), shutdown));
    let response = consortium_testing::until_async("a response other than busy", async || {
        let request = consortium_testing::http().post(format!("http://{address}/v1/transactions"));
        let request = request.header("content-type", "application/octet-stream");
        let response = request.body(codec::encode(&group(&handle))).send().await;
        let response = response.expect("a response");
        (response.status() != 429).then_some(response)
    })
    .await;
    let answers: Answers = response.json().await.expect("answers");
    drop(stop);
    server.await.expect("the server stops");

    assert!(answers.proof.expect("a proof").others.is_empty());
    let done = answers.transactions.into_iter().map(|it| match it {
        api::Settled::Done(done) => done,
        api::Settled::Refused(refused) => panic!("{refused:?}"),
    });
    let done: Vec<_> = done.collect();
    let height = done[0].height;
    assert_whole("submit", done.into_iter().filter_map(|it| it.result));

    let events = super::all_events(&handle, 0).await.expect("a stream");
    let events = events.take(KEYS.len() + READS).map_ok(|event| event.result);
    assert_whole(
        "events",
        events.try_collect::<Vec<_>>().await.expect("events"),
    );

    let (mut listed, limit) = (Vec::new(), api::PAGE_TRANSACTIONS_MAX);
    for is_last in [false, true] {
        let first = listed.len() as u32;
        let page = Host::block(&handle, height, Page { first, limit }).await;
        listed.extend(page.expect("a page").transactions);
        assert_eq!(listed.len() == KEYS.len() + READS, is_last);
    }
    assert_whole("blocks", listed.into_iter().filter_map(|it| it.result));

    let proved = handle
        .transaction(client().public(), 3, Proving::WithViews)
        .await;
    let Some(Proof::Transaction(proof)) = proved.expect("a transaction").proof else {
        panic!("no proof of the transaction");
    };
    assert!(proof.outcome.bytes == entry(3).1);
}

async fn read_and_stop(node: Node) {
    read_on_every_route(node.handle()).await;
    stop(node);
}

/// Creates a ledger of one member that has executed the group.
async fn ledger() -> tempfile::TempDir {
    let (dir, node) = start_alone(Parameters::default());
    read_and_stop(node).await;
    dir
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_value_that_is_read_many_times_is_stored_once_and_returned_whole() {
    let dir = ledger().await;
    edit_tables(&init::member_dir(dir.path(), 0), |tables, _| {
        let stored = [RESULTS, LONG_RESULTS]
            .map(|table| rows(tables, table))
            .concat();
        let bytes: usize = stored.iter().map(|(_, row)| row.len()).sum();
        assert_eq!(bytes / VALUE_BYTES, KEYS.len());
    });
    verified_in(init::member_dir(dir.path(), 0));
    read_and_stop(resume(&dir, 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn whole_results_in_old_rows_are_read_and_verified() {
    let dir = ledger().await;
    edit_tables(&init::member_dir(dir.path(), 0), |tables, batch| {
        let stored = rows(tables, RESULTS).into_iter();
        let stored = stored.flat_map(|(_, row)| decode_results(&row).expect("a row"));
        let mut kept: Vec<_> = stored.collect();
        for one in &mut kept[KEYS.len()..] {
            let whole = long_results::load(tables, &one.executed.outcome_digest);
            one.executed.outcome = whole.expect("readable").expect("stored");
        }
        batch.delete_range(LONG_RESULTS, Range::all());
        for (key, row) in result_rows(kept[0].executed.height, &kept) {
            batch.put(RESULTS, key, row);
        }
    });
    verified_in(init::member_dir(dir.path(), 0));
    read_and_stop(resume(&dir, 0)).await;
}

#[test]
fn a_block_of_an_earlier_release_is_scanned_only_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = open_redb(dir.path());
    let outcome = |position: usize| Outcome {
        code: 0,
        bytes: entry(position).1.into(),
    };
    let (heights, mut batch) = ([Height(1), Height(2)], Batch::new());
    for height in heights {
        let kept = [0, 1].map(|position| {
            let executed = Executed {
                height,
                index: position as u32,
                sequence: position as u64,
                expiry: Height(1_000),
                operation: Digest([0; 32]),
                outcome: outcome(position),
                outcome_digest: outcome(position).digest(),
            };
            unplaced_result(client().public(), position as u64, executed)
        });
        for (key, row) in result_rows(height, &kept) {
            batch.put(RESULTS, key, row);
        }
    }
    tables.commit(batch).expect("committed");
    let results = InlineResults::default();
    let load = |height, position| results.load(&*tables, height, &outcome(position).digest());
    for height in heights {
        assert!(load(height, 0).expect("readable") == Some(outcome(0)));
    }
    // Another scan would now fail at the first row of each block.
    let mut batch = Batch::new();
    for (key, _) in rows(&*tables, RESULTS).into_iter().step_by(2) {
        batch.put(RESULTS, key, "damaged");
    }
    tables.commit(batch).expect("committed");
    for height in heights {
        assert!(load(height, 0).is_err());
        assert!(load(height, 1).expect("readable") == Some(outcome(1)));
    }
    assert_eq!(load(Height(3), 1).expect("readable"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn verify_finds_a_changed_a_lost_and_an_invented_long_result() {
    let dir = ledger().await;
    edit_tables(&init::member_dir(dir.path(), 0), |tables, batch| {
        let [lost_height, _, lost, (key, mut changed)] =
            <[Row; 4]>::try_from(rows(tables, LONG_RESULTS)).expect("two rows for each value");
        batch.delete(LONG_RESULTS, lost_height.0);
        batch.delete(LONG_RESULTS, lost.0);
        batch.put(LONG_RESULTS, "invented", lost.1);
        changed[100] ^= 1;
        batch.put(LONG_RESULTS, key, changed);
    });
    let faults = verdict_in(init::member_dir(dir.path(), 0)).faults;
    let found = faults.iter().filter_map(|it| it.what.rsplit(": ").next());
    let expected = [
        "a result is missing or would be pruned too early",
        "the row's key is not a valid key for a stored result",
        "the result is missing or does not match its digest",
    ];
    assert_eq!(BTreeSet::from_iter(found), expected.into());
}
