//! What an operator is told of a member whose state differs from the ledger's.

use std::fs;

use consortium_api::Host;
use consortium_committee::{Height, Taken};
use consortium_crypto::Digest;
use consortium_datadir::init::member_dir;
use consortium_datadir::store::snapshot_store::{SNAPSHOTS, SnapshotStore, parse_checkpoint};
use consortium_host::snapshots::StoredSnapshot;
use consortium_replica::Change;

use crate::testing::{put, start, start_alone, stop};
use crate::tests::checkpoints::parameters;
use crate::{Node, Promise};

/// Puts until the newest of so many certified snapshots is in the snapshot store.
async fn certify(node: &Node, count: usize) -> u64 {
    for sequence in 1..1000 {
        put(node, sequence, 7, Promise::Durable).await;
        let held = Host::checkpoints(&node.handle()).await;
        let held = held.expect("a list").checkpoints;
        if held.iter().filter(|entry| entry.certified).count() >= count {
            return sequence;
        }
    }
    panic!("no snapshot is certified");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snapshot_that_was_found_to_differ_hinders_each_start_though_others_followed() {
    let (folder, node) = start_alone(parameters());
    certify(&node, 2).await;
    stop(node);

    // The older one is another than was certified, and was never proved here.
    let data = member_dir(folder.path(), 0).join("data");
    let snapshot_store = SnapshotStore::open(&data, &|| true).expect("a snapshot store");
    let catalog = snapshot_store.catalog();
    let held: Vec<_> = catalog.certified().collect();
    let older: &StoredSnapshot = held.last().expect("two");
    assert!(older.taken.height < held[0].taken.height);
    let state = Digest([9; 32]);
    let taken = Taken {
        state,
        ..older.taken
    };
    snapshot_store
        .list(taken, older.manifest.clone())
        .expect("listed");
    for file in fs::read_dir(data.join(SNAPSHOTS))
        .expect("a folder")
        .flatten()
    {
        let name = file.file_name().into_string().expect("text");
        if parse_checkpoint(&name) == Some(older.taken.height) {
            fs::remove_file(file.path()).expect("removed");
        }
    }
    drop(snapshot_store);

    let refused = start(folder.path(), 0, None).err();
    let refused = refused.expect("its state is not the ledger's").to_string();
    let says = format!(
        "snapshot at height {} differs from the certified one",
        older.taken.height
    );
    assert!(refused.contains(&says), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_block_that_the_others_contradict_is_told_with_its_height_root_and_repair() {
    let (_folder, node) = start_alone(parameters());
    put(&node, 1, 7, Promise::Durable).await;
    let handle = node.handle();
    let mut ours = handle.parts.shared_status.tip().header;
    let (height, root) = (ours.height, Digest([5; 32]));
    ours.state = Some(root);
    let change = Change::Halted {
        height,
        ours: Box::new(ours),
        certified: Digest([6; 32]),
    };
    handle.parts.shared_status.changed(&change);
    let note = Host::status(&handle).await.expect("it answers").note;
    let note = note.expect("it is told");
    for part in [
        &format!("diverged from the ledger at height {height}"),
        &root.to_string(),
        "--api URL --replace-data --start",
    ] {
        assert!(note.contains(part), "{part}: {note}");
    }
    assert!(height > Height(0));
    stop(node);
}
