//! Members on loopback take checkpoints while they order blocks, prune, and start from snapshots.

use std::fmt::Debug;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use consortium_api::{self as api, Host, Proving, Refusal};
use consortium_blocks::proof::Proof;
use consortium_blocks::{
    BlockRef, CheckpointRules, Header, Parameters, SignedGroup, Transaction, ViewRules, codec,
};
use consortium_committee::{Height, Taken};
use consortium_crypto::{Digest, Verifier};
use consortium_datadir::config::CONFIG_FILE;
use consortium_datadir::init::{member_dir, observer_dir};
use consortium_datadir::store::receipt_tiles;
use consortium_datadir::store::snapshot_store::SnapshotStore;
use consortium_datadir::testing::open_redb;
use consortium_datadir::{Config, read_genesis};
use consortium_membership::register;
use consortium_net::Limits;
use consortium_offline::{SnapshotsVerdict, VerifyDir, verify_snapshots};
use consortium_replica::Change;
use consortium_replica::serve::Archive;
use consortium_storage::{Direction, Range, write_sealed};
use futures_util::StreamExt;

use crate::testing::{
    PATIENCE, admitted, client, executed, prepare_as, put_bytes, resume, start, start_all,
    start_alone, start_in, start_many, stop, verified_in, wait_until_executed,
};
use crate::{Handle, Node, Promise};

/// A value of this size fills log files soon.
const VALUE: usize = 100 << 10;
const SNAPSHOT_WAIT: Duration = Duration::from_secs(10);

pub(super) fn parameters() -> Parameters {
    Parameters {
        checkpoints: CheckpointRules {
            every_blocks: 16,
            segment_bytes: 8 << 10,
            ..CheckpointRules::default()
        },
        ..Parameters::default()
    }
}

/// The numbers of the log files of a member.
fn log_files(dir: &Path) -> Vec<u64> {
    let entries = fs::read_dir(dir.join("data/log")).expect("a log").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut numbers: Vec<u64> = names
        .filter_map(|name| name.strip_suffix(".log")?.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers
}

/// Writes without outrunning the checkpoints. Only the latest snapshot can be certified, and its
/// thread has a low priority, so on a busy machine a fast writer would supersede every one.
async fn put_paced(node: &Node, sequence: u64, value: &[u8]) {
    let handle = node.handle();
    let may_write = consortium_testing::until_async("a checkpoint", async || {
        let next = Host::checkpoints(&handle).await.expect("a list").next;
        let is_due = next.height == Some(handle.tip().header.height.plus(1));
        (!is_due || next.open.is_none()).then_some(())
    });
    // A snapshot that a restart has cut short is never certified.
    tokio::time::timeout(SNAPSHOT_WAIT, may_write).await.ok();

    put_bytes(node, sequence, value, Promise::Durable).await;
}

/// Like [`fill`], for the only member of a ledger.
pub(super) async fn fill_alone(node: &Node, from: u64) -> u64 {
    let dir = node.handle.parts.dir.clone();
    fill(std::slice::from_ref(node), &[dir], from).await
}

/// Writes until the log of every member begins at a later file.
pub(super) async fn fill(nodes: &[Node], dirs: &[std::path::PathBuf], from: u64) -> u64 {
    for sequence in from.. {
        let node = &nodes[usize::try_from(sequence).expect("small") % nodes.len()];
        let value = vec![sequence as u8; VALUE];
        put_paced(node, sequence, &value).await;
        let is_pruned = |dir: &std::path::PathBuf| log_files(dir)[0] > 1;
        if sequence % 16 == 0 && dirs.iter().all(is_pruned) {
            return sequence;
        }
        assert!(sequence < from + 2000, "nothing is pruned");
    }
    unreachable!("the loop has no end")
}

/// Reads the item that `oldest` names, and returns its name too. A member prunes in the background,
/// even after the last write, so the read may fail, but only if another item is now the oldest.
async fn read_oldest<N: Copy + PartialEq + Debug, T>(
    oldest: impl AsyncFn() -> N,
    read: impl AsyncFn(N) -> Result<T, Refusal>,
) -> (N, T) {
    loop {
        let name = oldest().await;
        match read(name).await {
            Ok(item) => return (name, item),
            Err(refusal) => assert_ne!(oldest().await, name, "{refusal}"),
        }
    }
}

/// What the member says of what it keeps, and of what it gave up.
async fn told(node: &Node) {
    let inner = node.handle();
    let handle: &dyn Host = &inner;
    let held = handle.checkpoints().await.expect("a list");
    let first = held.retained.first_block;
    assert!(first > Height(1), "{held:?}");
    let page = api::Page { first: 1, limit: 3 };
    let oldest = async || {
        let held = handle.checkpoints().await.expect("a list").checkpoints;
        let entry = held.into_iter().find(|entry| entry.certified);
        entry.expect("a certified snapshot")
    };
    let read = async |entry: api::CheckpointEntry| handle.checkpoint(entry.height, page).await;
    let (entry, snapshot) = read_oldest(oldest, read).await;
    assert!(entry.block > Some(entry.height));
    assert_eq!((snapshot.entry, snapshot.page.len()), (entry, 3));
    let proof = snapshot.proof.expect("it is certified");
    let header = hex::decode(&proof.headers[0]).expect("hex");
    let header: Header = codec::decode(&header, header.len()).expect("a header");
    assert_eq!(Some(header.height), entry.block);
    let elsewhere = handle.checkpoint(Height(3), page).await;
    assert!(matches!(elsewhere, Err(Refusal::NotFound { .. })));
    told_of_what_went(handle).await;
    told_in_numbers(handle);
    told_of_divergence(&inner, entry.height).await;
}

/// The number that a refusal says is the lowest.
fn lowest(refused: &str, before: &str) -> u64 {
    let rest = refused.strip_prefix(before).expect(refused);
    let number = rest.strip_suffix(" is the lowest that is kept");
    number.expect(refused).parse().expect("a number")
}

/// What was pruned is refused by name, with the lowest that is kept.
async fn told_of_what_went(handle: &dyn Host) {
    let page = api::Page { first: 0, limit: 9 };
    let oldest = async || {
        let refused = handle.block(Height(1), page).await.expect_err("it is gone");
        lowest(&refused.to_string(), "block 1 was pruned: block ")
    };
    read_oldest(oldest, async |at| handle.block(Height(at), page).await).await;
    let future = handle.block(Height(1 << 40), page).await;
    assert!(matches!(future, Err(Refusal::NotFound { .. })));
    let oldest = async || {
        let refused = super::all_events(handle, 0)
            .await
            .err()
            .expect("it is gone");
        lowest(&refused.to_string(), "event 0 was pruned: event ")
    };
    let read = async |from| {
        super::all_events(handle, from)
            .await?
            .next()
            .await
            .expect("an event")
    };
    let (first, event) = read_oldest(oldest, read).await;
    assert_eq!(event.sequence, first);

    // What is remembered is told though its block is gone, and cannot be proved any more.
    let client = client().public();
    let found = handle
        .transaction(client, 1, Proving::Nothing)
        .await
        .expect("remembered");
    assert_eq!((found.submitted.block, found.submitted.sequence), (None, 1));
    let refused = handle.transaction(client, 1, Proving::WithViews).await;
    assert!(
        matches!(refused, Err(Refusal::Pruned { .. })),
        "{refused:?}"
    );
}

fn told_in_numbers(handle: &dyn Host) {
    let metrics = handle.metrics();
    for name in [
        "checkpoint_height",
        "snapshot_seconds",
        "snapshot_bytes",
        "retained_bytes",
        "first_block",
    ] {
        let line = format!("consortium_{name} ");
        let line = metrics
            .lines()
            .find_map(|text| text.strip_prefix(&line[..]));
        let value: f64 = line.expect(name).parse().expect("a number");
        assert!(value > 0.0, "{name}");
    }
}

/// A snapshot that the others contradict is told with what to do.
async fn told_of_divergence(handle: &Handle, height: Height) {
    let ours = Box::new(Taken::default());
    let certified = Box::new(Taken {
        height,
        state: Digest([1; 32]),
        ..Taken::default()
    });
    let change = Change::Diverged { ours, certified };
    handle.parts.shared_status.changed(&change);
    let checks = Host::ready(handle).await.expect("checks");
    let halted = checks.iter().find(|check| check.name == "halted");
    let halted = halted.expect("it is checked");
    let says = format!("the state of our snapshot at height {height}");
    assert!(!halted.ok && halted.detail.starts_with(&says), "{halted:?}");
    let note = Host::status(handle).await.expect("it answers").note;
    assert!(note.is_some_and(|note| note.contains("consortium rejoin")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_checkpoint_prunes_and_a_member_starts_behind_it() {
    let (folder, node) = start_alone(parameters());
    let dir = member_dir(folder.path(), 0);

    let last = fill_alone(&node, 1).await;
    let answer = put_bytes(&node, last, &vec![last as u8; VALUE], Promise::Durable).await;
    let answer = executed(&answer).clone();
    told(&node).await;

    assert!(verified_in(dir.clone()).height > Height(0), "while it runs");
    stop(node);
    let verdict = verified_in(dir.clone());
    assert!(
        verdict.notes.iter().any(|note| note.contains("pruned")),
        "{:?}",
        verdict.notes
    );

    for how in ["as it was", "without tables"] {
        if how == "without tables" {
            fs::remove_dir_all(dir.join("data/tables")).expect("removed");
        }
        let node = start(folder.path(), 0, None).expect(how);
        let again = put_bytes(&node, last, &vec![last as u8; VALUE], Promise::Durable).await;
        assert_eq!(
            executed(&again),
            &answer,
            "{how}: asked again it gives the same answer"
        );
        stop(node);
        let verdict = verified_in(dir.clone());
        assert!(verdict.height >= answer.height, "{how}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn four_members_take_the_same_checkpoints_and_a_flipped_bit_in_one_is_named() {
    let (folder, nodes) = start_many(4, parameters());
    let dirs: Vec<_> = (0..4)
        .map(|number| member_dir(folder.path(), number))
        .collect();
    tokio::time::timeout(4 * PATIENCE, fill(&nodes, &dirs, 1))
        .await
        .expect("in time");
    nodes.into_iter().for_each(stop);
    for dir in &dirs {
        verified_in(dir.clone());
    }
    let snapshots = dirs[2].join("data/snapshots");
    let files = fs::read_dir(&snapshots).expect("snapshots").flatten();
    let mut flipped = 0;
    for file in files.map(|file| file.path()) {
        let whole = fs::read(&file).expect("readable");
        let mut altered = whole.clone();
        let Some(place) = place_of_use(&dirs[2], &whole) else {
            continue; // All that it has belongs to snapshots that were given up.
        };
        altered[place] ^= 4;
        flipped += 1;
        fs::write(&file, altered).expect("written");
        let found = crate::testing::verdict_in(dirs[2].clone());
        assert!(!found.ok, "{} is altered", file.display());
        let found = snapshots_in(&dirs[2]);
        assert!(!found.ok, "{} is altered", file.display());
        fs::write(&file, whole).expect("written");
    }
    assert!(flipped >= 3, "segments, a manifest and its proof");
    verified_in(dirs[2].clone());
    let found = snapshots_in(&dirs[2]);
    assert!(found.ok && !found.checkpoints.is_empty(), "{found:?}");
}

/// A byte of a file of snapshots that matters: of a pack, one in a segment that a snapshot has.
fn place_of_use(dir: &Path, file: &[u8]) -> Option<usize> {
    if !file.starts_with(b"consortium pack") {
        return Some(file.len() / 2);
    }
    let snapshot_store = SnapshotStore::read_only(&dir.join("data")).expect("readable");
    let snapshot_store = snapshot_store.expect("there are snapshots");
    let held = snapshot_store.held();
    let mut leaves = held.iter().flat_map(|held| held.manifest.leaves());
    leaves.find_map(|leaf| {
        let segment = snapshot_store.segment(leaf).expect("it is whole");
        let mut windows = file.windows(segment.len());
        windows.position(|window| window == segment)
    })
}

/// What the snapshots of a folder are found to be.
fn snapshots_in(dir: &Path) -> SnapshotsVerdict {
    let config = Config::load(dir).expect("settings");
    let options = VerifyDir {
        dir: dir.into(),
        genesis: read_genesis(dir, &config).expect("a document"),
        progress: &mut |done, total| assert!(done <= total),
    };
    verify_snapshots(options).expect("it can be read")
}

/// Starts the member in `dir`, once more where it has to fetch a checkpoint first.
async fn start_behind(dir: &Path, socket: Option<TcpListener>) -> Node {
    let node = start_in(dir, socket).expect("it starts");
    let waited = tokio::time::timeout(PATIENCE, node.wait());
    waited
        .await
        .expect("it finds in time that it is too far behind");
    assert!(node.restarts(), "blocks that it lacks are pruned, or many");
    stop(node);
    start_in(dir, None).expect("it starts from a checkpoint")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn newcomers_and_who_was_away_for_long_start_from_a_checkpoint() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (sockets, mut watching) = prepare_as(folder.path(), 4, 1, parameters());
    let mut nodes = start_all(folder.path(), sockets);
    let away = nodes.pop().expect("four run");
    put_bytes(&nodes[0], 1, b"early", Promise::Durable).await;
    stop(away);
    let dirs: Vec<_> = (0..3)
        .map(|number| member_dir(folder.path(), number))
        .collect();
    let last = fill(&nodes, &dirs, 2).await;

    let dir = observer_dir(folder.path(), 0);
    let observer = start_behind(&dir, watching.pop()).await;
    wait_until_executed(&observer, last).await;
    let lagging = member_dir(folder.path(), 3);
    let back = start_behind(&lagging, None).await;
    wait_until_executed(&back, last).await;

    nodes.push(back);
    for sequence in last + 1..last + 9 {
        put_bytes(&nodes[3], sequence, b"late", Promise::Durable).await;
    }
    let value = nodes[3]
        .handle()
        .value(b"key".to_vec().into(), Proving::WithViews)
        .await;
    assert_eq!(value.expect("certified").value.as_deref(), Some("late"));
    wait_until_executed(&observer, last + 8).await;
    stop(observer);
    nodes.into_iter().for_each(stop);
    for dir in dirs {
        verified_in(dir);
    }
    for dir in [dir, lagging] {
        super::pruned::rows_are_compared(&dir, true);
    }
}

/// Returns three members that keep all blocks, and the last sequence number. A fourth member was
/// away for so long that each of the three advises it to fetch a checkpoint.
///
/// The length of the log does not imply that advice, because it depends on the newest certified
/// snapshot, and snapshots fall behind on a busy machine.
async fn far_behind(folder: &Path, keeps: usize) -> (Vec<Node>, u64) {
    let (sockets, _) = prepare_as(folder, 4, 0, parameters());
    for number in 0..keeps {
        let dir = member_dir(folder, number);
        let mut config = Config::load(&dir).expect("settings");
        config.resources.prune = false;
        fs::write(dir.join(CONFIG_FILE), config.to_toml()).expect("written");
    }
    let mut nodes = start_all(folder, sockets);
    let away = nodes.pop().expect("four run");
    put_bytes(&nodes[0], 1, b"early", Promise::Durable).await;
    stop(away);
    let write = async |sequence: u64| {
        let node = &nodes[usize::try_from(sequence).expect("small") % nodes.len()];
        let value = vec![sequence as u8; VALUE];
        executed(&put_bytes(node, sequence, &value, Promise::Durable).await).height
    };
    // The fourth member receives the batches in its peers' send queues as soon as it is back, and
    // may apply their blocks before it asks a second peer. The advice must still hold after that.
    let queued = nodes.len() * Limits::default().queue_bytes_max / VALUE;
    let (mut last, mut reached) = (1, Height(1));
    for _ in 0..queued {
        last += 1;
        reached = write(last).await;
    }
    let advises = |node: &Node| {
        let handle = node.handle();
        Archive::shorter(&*handle.parts.index, reached.next()).is_some()
    };
    while !nodes.iter().all(advises) {
        last += 1;
        write(last).await;
    }
    (nodes, last)
}

async fn ends_well(folder: &Path, nodes: Vec<Node>) {
    nodes.into_iter().for_each(stop);
    for number in 0..4 {
        verified_in(member_dir(folder, number));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: a variation of a start from a checkpoint"]
async fn who_was_away_for_long_takes_the_checkpoint_where_blocks_are_the_longer_way() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (mut nodes, last) = far_behind(folder.path(), 3).await;
    let back = start_behind(&member_dir(folder.path(), 3), None).await;
    wait_until_executed(&back, last).await;
    nodes.push(back);
    // A running member briefly has one more snapshot, and deletes files while we read them.
    ends_well(folder.path(), nodes).await;
    for number in 0..3 {
        let dir = member_dir(folder.path(), number);
        assert_eq!(log_files(&dir)[0], 1, "nothing was pruned");
        let snapshot_store = SnapshotStore::read_only(&dir.join("data")).expect("readable");
        let catalog = snapshot_store.expect("there are snapshots").catalog();
        assert!(
            (1..=2).contains(&catalog.certified().count()),
            "keep_checkpoints is 2"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: writes hundreds of blocks, and varies only the setting prune"]
async fn who_keeps_all_blocks_takes_them_though_a_checkpoint_is_shorter() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (mut nodes, last) = far_behind(folder.path(), 4).await;
    let back = resume(&folder, 3);
    wait_until_executed(&back, last).await;
    assert!(!back.restarts());
    let first = back.handle().block(Height(1)).expect("a disk that reads");
    assert!(first.is_some(), "it keeps all of them");
    nodes.push(back);
    ends_well(folder.path(), nodes).await;
}

/// Starts a member of a ledger of its own that awaits `block_ref`, and says why it does not.
fn start_awaiting(folder: &Path, block_ref: BlockRef) -> Result<Node, String> {
    let data = member_dir(folder, 0).join("data");
    let written = write_sealed(
        &data.join("bootstrap"),
        "anchor",
        &codec::encode(&block_ref),
    );
    written.expect("written");
    start(folder, 0, None).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_block_that_a_quorum_named_is_compared_in_a_later_life_too() {
    let (folder, node) = start_alone(Parameters::default());
    let dir = folder.path();
    put_bytes(&node, 1, b"early", Promise::Durable).await;
    let block = node.handle().block(Height(1)).expect("a disk that reads");
    let (height, digest) = (Height(1), block.expect("it is here").header.digest());
    stop(node);
    let anchor = member_dir(dir, 0).join("data/bootstrap/anchor");

    // One that it came to before.
    let node = start_awaiting(dir, BlockRef { height, digest }).expect("it is that block");
    assert!(!anchor.exists(), "there is nothing to wait for");
    stop(node);
    let other = Digest([7; 32]);
    let why = start_awaiting(
        dir,
        BlockRef {
            height,
            digest: other,
        },
    )
    .err();
    let why = why.expect("another block is there");
    assert!(
        why.contains(&format!("block 1 has digest {digest}, but a quorum")),
        "{why}"
    );
    assert!(anchor.exists(), "the next start compares again");

    // One that it has not come to: it is compared when it is applied.
    let tip = BlockRef {
        height: Height(1 << 40),
        digest: other,
    };
    let node = start_awaiting(dir, tip).expect("it may still come");
    let height = node.handle().tip().header.height;
    assert!(anchor.exists());
    stop(node);
    let next = BlockRef {
        height: height.next(),
        digest: other,
    };
    let node = start_awaiting(dir, next).expect("it may still come");
    let ended = tokio::time::timeout(PATIENCE, async {
        let put = put_bytes(&node, 2, b"late", Promise::Ordered);
        tokio::select! {
            () = node.wait() => {}
            () = async { drop(put.await); std::future::pending().await } => {}
        }
    });
    ended.await.expect("it finds out in time");
    let why = node
        .shutdown()
        .expect_err("it is another chain")
        .to_string();
    assert!(
        why.contains(&format!("a quorum of its view signed {other}")),
        "{why}"
    );
}

/// Hashes of leaves in the tables of a member that has ended, by tile.
fn tiles_in(dir: &Path) -> Vec<u64> {
    let tables = open_redb(&dir.join("data/tables"));
    let range = Range::between(&receipt_tiles::key(0, 0), &receipt_tiles::key(1, 0));
    let rows = tables.scan(receipt_tiles::TILES, &range, Direction::Forward, usize::MAX);
    let rows = rows.expect("rows").into_iter();
    let index = |key: Vec<u8>| u64::from_be_bytes(key[1..].try_into().expect("a key"));
    rows.map(|(key, _)| index(key)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn receipts_below_a_checkpoint_go_and_those_above_are_proved_as_before() {
    let (folder, node) = start_alone(parameters());
    let dir = member_dir(folder.path(), 0);
    let handle = node.handle();
    super::pruned::many(&node).await;
    let mut last = 1_000;
    let lowest = |held: api::Checkpoints| held.retained.first_block;
    while lowest(Host::checkpoints(&handle).await.expect("a list")) < Height(20) {
        last += 1;
        put_paced(&node, last, &[1]).await;
        assert!(last < 2_000, "nothing is pruned");
    }
    let proved = async |handle: &Handle| {
        let found = Host::transaction(handle, client().public(), last, Proving::WithViews).await;
        let proof = found.expect("it is kept").proof.expect("asked for");
        let Proof::Transaction(proof) = proof else {
            panic!("a proof of a transaction was asked for");
        };
        let verified = proof.verify(handle.genesis(), &Verifier::ed25519());
        verified.expect("it holds");
        let gone = Host::transaction(handle, client().public(), 1, Proving::WithViews).await;
        assert!(matches!(gone, Err(Refusal::Pruned { .. })), "{gone:?}");
    };
    proved(&handle).await;
    drop(handle);
    stop(node);
    // Pruning runs beside the writes, so those above can have filled further tiles of 256 receipts.
    let first_tile = tiles_in(&dir)[0];
    let full_tiles = last / 256;
    assert!((3..=full_tiles).contains(&first_tile), "{first_tile}");
    verified_in(dir.clone());

    let node = resume(&folder, 0);
    proved(&node.handle()).await;
    stop(node);

    fs::remove_dir_all(dir.join("data/tables")).expect("removed");
    let node = resume(&folder, 0);
    last += 1;
    put_bytes(&node, last, &[1], Promise::Durable).await;
    stop(node);
    verified_in(dir.clone());
}

/// The lowest block that a running member keeps.
fn first_block(handle: &Handle) -> Option<Height> {
    handle.parts.index.first_block().expect("readable")
}

/// The lowest height of a row of `table` in the tables of a member that has ended.
fn lowest_row(dir: &Path, table: &str) -> u64 {
    super::first_number(&*open_redb(&dir.join("data/tables")), table)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_certificate_that_opened_the_view_outlives_its_block_and_is_no_damage() {
    let parameters = Parameters {
        views: ViewRules {
            rotation_blocks: 0,
            assemble_blocks: 6,
            ..ViewRules::default()
        },
        ..parameters()
    };
    let (folder, mut node) = start_alone(parameters);
    let dir = member_dir(folder.path(), 0);
    // One change of view and no other, so that pruning passes its block however late it comes.
    let handle = node.handle();
    let renew = Transaction {
        sequence: 0,
        expiry: Height(100),
        operation: register::Operation::Renew.to_bytes().into(),
    };
    let (chain, identity) = (handle.genesis().chain(), &handle.parts.who.identity);
    let renew = SignedGroup::sign(&chain, identity, &[renew]);
    admitted(&handle, renew, Promise::Durable).await;
    let mut sequences = 1..900;
    // No restart meanwhile: each one cuts short the snapshot that is being taken.
    loop {
        let sequence = sequences.next().expect("the opening block is pruned");
        put_paced(&node, sequence, &[1]).await;
        let opening = handle.tip().header.reconfiguration.height;
        if opening > Height(0) && first_block(&handle) > Some(opening) {
            break;
        }
    }
    drop(handle);
    // The next log file makes the member save the certificate again.
    loop {
        for sequence in sequences.by_ref().take(12) {
            put_bytes(&node, sequence, &[1; VALUE], Promise::Durable).await;
        }
        stop(node);
        verified_in(dir.clone());
        if lowest_row(&dir, "certificates") < lowest_row(&dir, "blocks") {
            break;
        }
        assert!(!sequences.is_empty(), "the certificate is saved again");
        node = resume(&folder, 0);
    }
}
