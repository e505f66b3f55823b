//! A member answers a late retry with the first result, or from the id once that has been pruned.

use std::fs;

use consortium_api::{self as api, Host, Proving, Refusal, Wait};
use consortium_application::kv::Operation;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_datadir::init::member_dir;

use super::checkpoints::{fill_alone, parameters};
use crate::testing::{admitted, client, put, resume, start_alone, stop, verified_in};
use crate::{Node, Promise};

/// Two writes with ids, of which the second fails. They stay remembered until `expiry`.
fn writes(node: &Node, expiry: u64) -> [SignedGroup; 2] {
    let (key, new) = (&b"order"[..], &b"open"[..]);
    [1, 2].map(|sequence| {
        let operation = Operation::CompareAndSet {
            key,
            old: None,
            new,
        }
        .to_bytes();
        let transaction = Transaction {
            sequence,
            expiry: Height(expiry),
            operation: operation.expect("a small operation").into(),
        };
        SignedGroup::sign(&node.handle().genesis().chain(), &client(), &[transaction])
    })
}

/// Signs both writes again, and returns the name of each one's result or error.
async fn retry(node: &Node) -> Vec<String> {
    let (handle, mut names) = (node.handle(), Vec::new());
    for group in writes(node, 1_000) {
        let answers = Host::submit(&handle, group, Wait::Durable).await;
        let mut answers = answers.expect("answered").load().await;
        names.push(
            match answers.as_mut().expect("answered").transactions.remove(0) {
                api::Settled::Done(done) => format!("height {}", done.height),
                api::Settled::Refused(refused) => refused.error.code.to_string(),
            },
        );
    }
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_retry_never_executes_after_a_restart_pruning_or_a_start_from_a_snapshot() {
    let mut parameters = parameters();
    // The step of expiries is then 50, and nothing is pruned before the first retries.
    parameters.checkpoints.every_blocks = 64;
    parameters.expiry_blocks_max = 1_000;
    let (folder, node) = start_alone(parameters);
    let dir = member_dir(folder.path(), 0);
    let mut first = Vec::new();
    for group in writes(&node, 50) {
        admitted(&node.handle(), group, Promise::Durable).await;
        first.push(format!("height {}", node.handle().tip().header.height));
    }
    for sequence in 100..150 {
        put(&node, sequence, 1, Promise::Durable).await;
    }
    stop(node);
    let node = resume(&folder, 0);
    let handle = node.handle();
    assert_eq!(handle.recall(client().public(), 1).await, Ok(None));
    assert_eq!(retry(&node).await, first);
    let found = Host::transaction(&handle, client().public(), 1, Proving::WithViews).await;
    assert!(found.expect("it is found").proof.is_some());

    fill_alone(&node, 200).await;
    let pruned = ["already_executed", "already_rejected"];
    assert_eq!(retry(&node).await, pruned);
    let found = Host::transaction(&handle, client().public(), 1, Proving::WithViews).await;
    assert!(matches!(found, Err(Refusal::Pruned { .. })), "{found:?}");

    drop(handle);
    stop(node);
    verified_in(dir.clone());

    fs::remove_dir_all(dir.join("data/tables")).expect("removed");
    for _ in ["from the snapshot", "from the restored database"] {
        let node = resume(&folder, 0);
        assert_eq!(retry(&node).await, pruned);
        stop(node);
    }
    verified_in(dir);
}
