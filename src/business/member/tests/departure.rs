//! Tests what becomes of the erasable values of a member that leaves the ledger.

use std::path::Path;

use consortium_api::{ForgettableHost, Holding, Upload};
use consortium_application::kv;
use consortium_blocks::{Parameters, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place};
use consortium_datadir::forgettable::has_values;
use consortium_datadir::init::member_dir;
use consortium_datadir::keys;
use consortium_membership::register;
use consortium_node::testing::{admitted, executed, prepare_as, start_all};
use consortium_node::{Node, Promise};
use consortium_records::{Operation, Rules, Who, stand_in, with_size_class};
use consortium_testing::until_async;

const KEY: &[u8] = b"people/1";
const SALT: [u8; 32] = [1; 32];
const VALUE: &[u8] = b"an address";

async fn submit(node: &Node, signer: &SecretKey, sequence: u64, operation: Vec<u8>) {
    let handle = node.handle();
    let transaction = Transaction {
        sequence,
        expiry: Height(1_000),
        operation: operation.into(),
    };
    let group = SignedGroup::sign(&handle.genesis().chain(), signer, &[transaction]);
    let settled = admitted(&handle, group, Promise::Durable).await;
    let outcome = &executed(&settled).outcome;
    assert_eq!(outcome.code, 0, "{outcome:?}");
}

/// Returns the files that the member in `dir` has for [`KEY`].
fn names(dir: &Path) -> Vec<Name> {
    let files = Files(dir.join("data").join(FOLDER));
    files.names(&Place::of(KEY)).expect("a disk")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_has_left_hands_over_its_values_and_deletes_them() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let parameters = Parameters {
        application: "records".into(),
        ..Parameters::default()
    };
    let (sockets, _) = prepare_as(folder.path(), 2, 0, parameters);
    let nodes = start_all(folder.path(), sockets);
    let [staying, leaving] = [0, 1].map(|number| member_dir(folder.path(), number));

    let owner = keys::identity(&staying).expect("its key");
    let rules = Rules {
        writers: [Who::Everybody].into(),
        is_forgettable: true,
        ..Rules::default()
    };
    let create = Operation::CreateSpace("people/".into(), rules);
    submit(&nodes[1], &owner, 1, create.to_bytes().expect("short")).await;
    let handle = nodes[1].handle();
    let upload = Upload::new(KEY.into(), SALT, VALUE.into()).expect("short");
    let stored = handle.keep("owner".into(), None, vec![upload]).await;
    assert!(matches!(stored.as_deref(), Ok([Holding::Held(_)])));

    let value = &stand_in(KEY, &SALT, VALUE);
    let put = kv::Operation::Put { key: KEY, value }.to_bytes();
    let put = with_size_class(&put.expect("short"), VALUE.len());
    submit(&nodes[1], &owner, 2, put.expect("a class")).await;

    let is_fetched = async || matches!(names(&staying)[..], [Name::Value(..)]).then_some(());
    until_async("the other member to fetch the value", is_fetched).await;

    // The member that stays loses its copy, and does not notice that.
    let files = Files(staying.join("data").join(FOLDER));
    let erased = files.erase(&Place::of(KEY), names(&staying)[0]);
    erased.expect("a disk");
    assert!(has_values(&leaving.join("data")).expect("a disk"));

    let identity = keys::identity(&leaving).expect("its key");
    submit(
        &nodes[0],
        &identity,
        1,
        register::Operation::Leave.to_bytes(),
    )
    .await;
    let is_deleted = async || names(&leaving).is_empty().then_some(());
    until_async("the former member to delete the value", is_deleted).await;
    assert!(matches!(names(&staying)[..], [Name::Value(..)]));
    assert!(!has_values(&leaving.join("data")).expect("a disk"));

    for node in nodes {
        node.shutdown().expect("a clean end");
    }
}
