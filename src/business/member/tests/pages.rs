//! Tests how a member of a `records` ledger uses its page file across restarts, crashes and damage.

use std::fs;
use std::path::{Path, PathBuf};

use consortium_application::Application;
use consortium_application::kv::Operation;
use consortium_blocks::{Parameters, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::init::member_dir;
use consortium_datadir::store::application_entries::ApplicationEntries;
use consortium_datadir::store::index::RUNS;
use consortium_datadir::store::state_runs;
use consortium_datadir::testing::{edit_tables, open_redb};
use consortium_records::Records;
use consortium_replica::Denied;
use consortium_storage::{PAGE_FILE, Range, remade_tables};

use consortium_node::testing::{
    PATIENCE, admitted, client, copy_all, free_socket, start_alone, start_in, verdict_in,
    verified_in,
};
use consortium_node::{Node, Promise, Refused};

const KEYS: u64 = 40;
const VALUE_BYTES: usize = 1500;

fn page_file(dir: &Path) -> PathBuf {
    dir.join("data/tables").join(PAGE_FILE)
}

fn start(dir: &Path) -> Node {
    start_in(dir, free_socket()).expect("it starts")
}

fn root(node: &Node) -> Option<Digest> {
    node.handle().tip().header.state
}

fn rebuilds(dir: &Path) -> usize {
    remade_tables(&dir.join("data/tables"))
}

/// Returns a group that sets every key to a value that consists of `round`.
fn puts(node: &Node, round: u8) -> SignedGroup {
    let put = |number: u64| {
        let (key, value) = (&number.to_be_bytes()[..], &[round; VALUE_BYTES][..]);
        let operation = Operation::Put { key, value }.to_bytes();
        Transaction {
            sequence: u64::from(round) * KEYS + number,
            expiry: Height(1_000),
            operation: operation.expect("within bounds").into(),
        }
    };
    let chain = node.handle().genesis().chain();
    SignedGroup::sign(&chain, &client(), &Vec::from_iter((0..KEYS).map(put)))
}

async fn write(node: &Node, round: u8) {
    let handle = node.handle();
    let written = admitted(&handle, puts(node, round), Promise::Durable);
    tokio::time::timeout(PATIENCE, written)
        .await
        .expect("in time");
}

/// Returns the directory of a stopped member that has written every key, and its state root.
async fn filled() -> (tempfile::TempDir, PathBuf, Option<Digest>) {
    let (folder, node) = start_alone(Parameters {
        application: "records".into(),
        ..Parameters::default()
    });
    write(&node, 1).await;
    let (dir, root) = (member_dir(folder.path(), 0), root(&node));
    node.shutdown().expect("a clean end");
    (folder, dir, root)
}

/// Changes a byte in every block of the page file.
fn damage_pages(dir: &Path) {
    let mut bytes = fs::read(page_file(dir)).expect("readable");
    bytes.chunks_mut(4096).for_each(|block| block[100] ^= 1);
    fs::write(page_file(dir), bytes).expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn values_are_stored_once_and_survive_restarts_and_a_crash() {
    let (folder, dir, before) = filled().await;
    let tables = open_redb(&dir.join("data/tables"));
    let (mut entries, mut bytes) = (state_runs::entries(&*tables).expect("intact"), 0);
    while let Some((key, value)) = entries.next(&*tables).expect("intact") {
        bytes += key.len() + value.map_or(0, <[u8]>::len);
    }
    assert!(bytes < KEYS as usize * VALUE_BYTES / 10, "{bytes}");
    // Earlier releases load these entries as rows. They must fail, and rebuild the database.
    let mut rows = ApplicationEntries::new(&*tables, &|| true).expect("intact");
    assert!(Records::new().load(&mut rows, 1).is_err());
    drop(tables);

    let pages = fs::read(page_file(&dir)).expect("readable");
    let crashed = folder.path().join("crashed");
    copy_all(&dir, &crashed);
    let node = start(&dir);
    assert_eq!(root(&node), before);
    assert!(fs::read(page_file(&dir)).expect("readable") == pages);
    write(&node, 2).await;
    let after = root(&node);
    node.shutdown().expect("a clean end");
    // Make the copy look like a crash between the sync of the new pages and their commit.
    fs::remove_file(crashed.join("data/tables/SEAL")).expect("it was closed");
    fs::copy(page_file(&dir), page_file(&crashed)).expect("copied");
    fs::remove_dir_all(crashed.join("data/log")).expect("removed");
    copy_all(&dir.join("data/log"), &crashed.join("data/log"));
    for dir in [dir, crashed] {
        verified_in(dir.clone());
        let node = start(&dir);
        assert_eq!((root(&node), rebuilds(&dir)), (after, 0));
        write(&node, 3).await;
        node.shutdown().expect("a clean end");
        verified_in(dir);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damaged_pages_are_reported_by_verify_and_rebuilt_at_startup() {
    let (folder, whole, before) = filled().await;
    for case in ["sealed", "unsealed", "missing", "directory"] {
        let dir = folder.path().join(case);
        copy_all(&whole, &dir);
        match case {
            "missing" => fs::remove_file(page_file(&dir)).expect("removed"),
            "directory" => edit_tables(&dir, |_, batch| batch.delete_range(RUNS, Range::all())),
            _ => damage_pages(&dir),
        }
        if case != "sealed" {
            fs::remove_file(dir.join("data/tables/SEAL")).expect("it was closed");
        }
        let faults = verdict_in(dir.clone()).faults;
        let is_named = faults.iter().any(|fault| fault.file.ends_with(PAGE_FILE));
        assert!(is_named, "{case}: {faults:?}");
        let node = start(&dir);
        assert_eq!((root(&node), rebuilds(&dir)), (before, 1), "{case}");
        node.shutdown().expect("a clean end");
        verified_in(dir);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_running_member_that_reads_a_damaged_page_restarts_and_loses_nothing() {
    let (_folder, dir, before) = filled().await;
    let node = start(&dir);
    damage_pages(&dir);
    let (handle, group) = (node.handle(), puts(&node, 2));
    let submit = async {
        consortium_testing::until_async("a response other than busy", async || {
            let response = handle.submit(group.clone(), Promise::Durable).await;
            (!matches!(response, Err(Refused::Denied(Denied::Busy { .. })))).then_some(())
        })
        .await;
    };
    // The block never executes, so the submission may get no response before the shutdown.
    let stopped = async {
        tokio::select! {
            () = submit => node.wait().await,
            () = node.wait() => {}
        }
    };
    tokio::time::timeout(PATIENCE, stopped)
        .await
        .expect("it stops by itself");
    assert!(node.restarts());
    drop(handle);
    node.shutdown().expect("a restart repairs this");
    let node = start(&dir);
    write(&node, 2).await;
    assert!(root(&node) != before && rebuilds(&dir) == 1);
    node.shutdown().expect("a clean end");
    verified_in(dir);
}
