//! Tables whose bytes changed: no caller is told less than was executed, and nothing is lost.

use std::fs;
use std::path::{Path, PathBuf};

use consortium_api::Host;
use consortium_blocks::Parameters;
use consortium_committee::Height;
use consortium_datadir::init::member_dir;
use consortium_datadir::store::{TABLES, index};
use consortium_storage::remade_tables;
use futures_util::StreamExt;
use redb::{Database, ReadableTable, TableDefinition};

use super::checkpoints::{fill_alone, parameters};
use crate::testing::{
    PATIENCE, copy_all, free_socket, prepare_as, put, start, start_alone, start_in, stop,
    verified_in,
};
use crate::{Node, Options, Promise, run};

/// Transactions of each ledger here.
const COUNT: usize = 12;
/// Places of a changed byte that are tried for each engine and end.
const PLACES: usize = 4;

/// Sets one of the settings of the member in `dir`.
fn set(dir: &Path, key: &str, value: &str) {
    let path = dir.join("member.toml");
    let text = fs::read_to_string(&path).expect("its settings");
    let of_key = |line: &&str| line.starts_with(&format!("{key} ="));
    let line = text.lines().find(of_key).expect("every key stands there");
    fs::write(&path, text.replace(line, &format!("{key} = {value}"))).expect("written");
}

/// Commits [`COUNT`] transactions.
async fn put_all(node: &Node) {
    for sequence in 1..=COUNT as u64 {
        put(node, sequence, 1, Promise::Durable).await;
    }
}

/// Every event that `node` gives.
async fn events(node: &Node) -> Vec<u64> {
    let stream = super::all_events(&node.handle(), 0)
        .await
        .expect("a stream");
    let events = stream
        .take(COUNT)
        .map(|event| event.expect("an event").sequence);
    let all = tokio::time::timeout(PATIENCE, events.collect());
    all.await.expect("all of them come")
}

/// The file with most of the rows.
fn file(dir: &Path) -> PathBuf {
    let tables = dir.join("data/tables");
    let (redb, sled) = (tables.join("tables.redb"), tables.join("sled/db"));
    if redb.exists() { redb } else { sled }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tables_with_a_changed_byte_are_made_anew_and_nothing_is_missing() {
    let engines = ["redb", "sled"].into_iter();
    for engine in engines.filter(|engine| consortium_storage::engines().contains(engine)) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let socket = prepare_as(folder.path(), 1, 0, Parameters::default())
            .0
            .pop();
        let dir = member_dir(folder.path(), 0);
        set(&dir, "tables", &format!("\"{engine}\""));
        let node = start(folder.path(), 0, socket).expect("it starts");
        put_all(&node).await;
        let killed = folder.path().join("killed");
        copy_all(&dir, &killed);
        stop(node);
        for from in [&dir, &killed] {
            for place in 0..PLACES {
                let copy = folder.path().join("copy");
                copy_all(from, &copy);
                let mut bytes = fs::read(file(&copy)).expect("it can be read");
                let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
                // A kill may leave nothing but zeros; then nothing is changed.
                let at = used
                    .get(used.len() * (2 * place + 1) / (2 * PLACES))
                    .copied();
                if let Some(at) = at {
                    bytes[at] ^= 0x10;
                }
                fs::write(file(&copy), bytes).expect("written");
                let node = start_in(&copy, free_socket()).expect("it starts all the same");
                let all: Vec<u64> = (0..COUNT as u64).collect();
                assert_eq!(events(&node).await, all, "{engine}: byte {at:?}");
                let checks = Host::ready(&node.handle()).await.expect("it answers");
                let tables = checks.iter().find(|check| check.name == "tables");
                assert!(tables.is_some_and(|check| check.ok), "{checks:?}");
                stop(node);
                fs::remove_dir_all(&copy).expect("ours");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_pruning_damaged_tables_are_rebuilt_with_the_whole_history() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let socket = prepare_as(folder.path(), 1, 0, parameters()).0.pop();
    let dir = member_dir(folder.path(), 0);
    set(&dir, "prune", "false");
    let node = start(folder.path(), 0, socket).expect("it starts");
    for sequence in 1.. {
        put(&node, sequence, 1, Promise::Durable).await;
        if node.handle.parts.index.snapshot_store().newest().is_some() {
            break;
        }
    }
    stop(node);
    fs::write(file(&dir), "rubbish").expect("written");
    for _ in 0..2 {
        let node = start(folder.path(), 0, free_socket()).expect("it starts");
        assert_eq!(events(&node).await, Vec::from_iter(0..COUNT as u64));
        assert!(matches!(node.handle().block(Height(1)), Ok(Some(_))));
        stop(node);
        verified_in(dir.clone());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_log_that_was_once_pruned_is_rebuilt_from_the_snapshot_even_without_pruning() {
    let (folder, node) = start_alone(parameters());
    let dir = member_dir(folder.path(), 0);

    let last = fill_alone(&node, 1).await;

    stop(node);
    set(&dir, "prune", "false");
    fs::write(file(&dir), "rubbish").expect("written");
    let node = start(folder.path(), 0, free_socket()).expect("it starts");
    assert_eq!(*node.handle().executed().borrow(), last);
    stop(node);
}

/// Changes the row of `number` in `table`, and leaves the file whole.
fn spoil(dir: &Path, table: &str, number: u64) {
    let rows: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");
    let place = TABLES.iter().position(|name| *name == table);
    let place = u8::try_from(place.expect("a table")).expect("a few tables");
    let key = [&[place][..], &number.to_be_bytes()].concat();
    let database = Database::open(file(dir)).expect("nobody has it open");
    let write = database.begin_write().expect("a transaction");
    {
        let mut table = write.open_table(rows).expect("the one table");
        let found = table.get(&*key).expect("it can be read");
        let mut row = found.expect("a row").value().to_vec();
        row[0] ^= 1;
        table.insert(&*key, &*row).expect("written");
    }
    write.commit().expect("written");
    drop(database);
    fs::remove_file(dir.join("data/tables/SEAL")).expect("it was closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damage_that_a_read_meets_ends_this_life_and_the_next_one_is_whole() {
    let (folder, node) = start_alone(Parameters::default());
    let dir = member_dir(folder.path(), 0);
    put_all(&node).await;
    stop(node);
    // It says in which block the first event is.
    spoil(&dir, index::SEQUENCES, 0);
    let node = start(folder.path(), 0, free_socket()).expect("no start reads that row");
    let mut stream = super::all_events(&node.handle(), 0).await.ok();
    if let Some(stream) = &mut stream {
        let met = tokio::time::timeout(PATIENCE, stream.next()).await;
        assert!(
            !matches!(met, Ok(Some(Ok(_)))),
            "its first event is not found"
        );
    }
    let ended = tokio::time::timeout(PATIENCE, node.wait()).await;
    ended.expect("it ends by itself");
    assert!(node.restarts());
    drop(stream);
    node.shutdown()
        .expect("nothing failed that is not mended by a start");
    // Thrice it is made anew, and then it is the disk.
    for times in 1..=4 {
        let started = start(folder.path(), 0, free_socket());
        if times == 4 {
            let refused = started.err().expect("it comes back each time").to_string();
            assert!(
                refused.contains("The disk is probably failing"),
                "{refused}"
            );
            break;
        }
        let node = started.expect("it is made anew");
        assert_eq!(events(&node).await.len(), COUNT);
        stop(node);
        fs::write(file(&dir), "rubbish").expect("written");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damage_that_a_start_meets_behind_the_opening_is_mended_by_that_start() {
    let (folder, node) = start_alone(Parameters::default());
    let dir = member_dir(folder.path(), 0);
    put_all(&node).await;
    let tip = node.handle().tip().header.height;
    stop(node);
    // It says where in the log the newest block is.
    spoil(&dir, index::BLOCKS, tip.0);
    let node = start(folder.path(), 0, free_socket()).expect("one start is enough");
    assert_eq!(events(&node).await.len(), COUNT);
    assert_eq!(remade_tables(&dir.join("data/tables")), 1);
    stop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_program_that_runs_a_member_is_told_to_start_it_again() {
    let (folder, node) = start_alone(Parameters::default());
    let dir = member_dir(folder.path(), 0);
    put(&node, 1, 1, Promise::Durable).await;
    stop(node);
    spoil(&dir, index::SEQUENCES, 0);
    let mut options = Options::load(&dir).expect("its settings");
    options.p2p = free_socket();
    options.config.listen_api = ([127, 0, 0, 1], 0).into();
    let (tell, told) = tokio::sync::oneshot::channel();
    let running = tokio::spawn(run(options, |_, api| {
        tell.send(api).expect("it is awaited")
    }));
    let server = told.await.expect("it starts");
    let events = consortium_testing::http()
        .get(format!("http://{server}/v1/events?from=0"))
        .send()
        .await;
    let events = events.expect("it answers").text().await;
    assert!(!events.expect("text").contains("id: 0"), "it is not found");
    let ended = tokio::time::timeout(PATIENCE, running).await;
    let ended = ended.expect("it ends by itself").expect("no panic");
    let told = ended.expect_err("it is not done").to_string();
    assert!(told.contains("start it again"), "{told}");
}
