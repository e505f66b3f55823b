//! A member answers a repeated transaction from memory, without a new block.

use consortium_api::Host;
use consortium_blocks::Parameters;
use consortium_replica::Verdict;

use crate::testing::{executed, put, resume, start_alone, stop};
use crate::{Node, Promise, Settled, Settlement};

/// Asks for transaction 1 at every promise, and for another one of its name.
async fn ask_again(node: &Node, first: &Settlement) {
    let before = node.handle().tip().digest;
    for promise in [Promise::Ordered, Promise::Executed, Promise::Durable] {
        let again = put(node, 1, 1, promise).await;
        assert_eq!(executed(&again), executed(first));
        let certificate = again.certificate.filter(|_| promise == Promise::Durable);
        let covers = certificate.map(|held| held.ballot.height >= executed(first).height);
        assert_eq!(covers, (promise == Promise::Durable).then_some(true));
        let other = put(node, 1, 2, promise).await;
        let [(1, Settled::Answered(Verdict::Conflict, _))] = &other.transactions[..] else {
            panic!("another operation of that name: {other:?}");
        };
    }
    assert_eq!(node.handle().tip().digest, before, "no block was made");
    let metrics = Host::metrics(&node.handle());
    assert!(
        metrics.contains("consortium_transaction_copies_total 0\n"),
        "{metrics}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_executed_is_answered_at_every_promise_without_a_block_and_after_a_restart_too() {
    let (folder, node) = start_alone(Parameters::default());
    let first = put(&node, 1, 1, Promise::Durable).await;
    ask_again(&node, &first).await;
    stop(node);
    let node = resume(&folder, 0);
    ask_again(&node, &first).await;
    stop(node);
}
