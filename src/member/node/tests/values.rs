//! A certified read of an empty ledger creates one block, however many clients ask.

use consortium_api::{self as api, Host, Proving, Refusal};
use consortium_blocks::Parameters;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Verifier;

use crate::testing::{PATIENCE, prepare_as, resume, start, start_alone, stop};
use crate::{Handle, Node};

/// A certified answer, checked against the genesis document alone.
async fn certified(handle: &Handle) -> api::Value {
    let value = tokio::time::timeout(
        PATIENCE,
        handle.value(b"key".to_vec().into(), Proving::WithViews),
    );
    let value = value.await.expect("in time").expect("a certified answer");
    let Some(Proof::State(proof)) = &value.proof else {
        panic!("a proof of the state was asked for: {value:?}");
    };
    let proved = proof.verify(handle.genesis(), &Verifier::ed25519());
    assert_eq!(proved.expect("it holds").height, value.height);
    value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_ledger_to_which_nobody_wrote_answers_certified_reads() {
    let (folder, node) = start_alone(Parameters::default());
    assert_eq!(node.handle().tip().header.height, Height(0));
    let handle = node.handle();
    let (one, other) = tokio::join!(certified(&handle), certified(&handle));
    assert_eq!((one.value, other.value), (None, None));
    drop(handle); // It holds the tables.
    let after = executed(&node);
    assert_eq!(after, 1, "one transaction, however many ask");
    stop(node);

    let node = resume(&folder, 0);
    certified(&node.handle()).await;
    assert_eq!(executed(&node), after, "what is on the disk is enough");
    stop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_before_the_first_quorum_is_not_refused_for_good() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (mut sockets, _) = prepare_as(folder.path(), 4, 0, Parameters::default());
    let node = start(folder.path(), 3, sockets.pop()).expect("it starts");

    let handle = node.handle();
    let found = handle
        .value(b"key".to_vec().into(), Proving::WithViews)
        .await;
    assert!(matches!(found, Err(Refusal::NotReady { .. })), "{found:?}");
    drop(handle);
    stop(node);
}

fn executed(node: &Node) -> u64 {
    node.handle().tip().header.receipts.size
}
