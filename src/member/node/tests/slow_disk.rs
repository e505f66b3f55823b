//! Tests that a member whose log is stalled still runs its timers and its network.

use std::sync::mpsc::sync_channel;

use consortium_api::{Host, Wait};
use consortium_blocks::Parameters;
use futures_util::future::join_all;

use crate::Promise;
use crate::testing::{PATIENCE, group, put, start_many, stop, wait_until_executed};
use crate::threads::messages::ToReplica;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_log_stops_neither_timers_nor_the_network() {
    let (_folder, nodes) = start_many(4, Parameters::default());
    for (sequence, node) in (1..).zip(&nodes) {
        put(node, sequence, 0, Promise::Durable).await;
    }
    let handles = nodes.iter().map(|node| node.handle());
    let mut followers = handles.enumerate();
    let follower = followers.find(|(_, handle)| handle.overview().role == "follower");
    let (stalled, handle) = follower.expect("three members follow");
    let (resume, until) = sync_channel(0);
    let sent = handle.parts.to_replica.send(ToReplica::StallLog(until));
    sent.expect("the member runs");

    // A timer closes each batch. The stalled member cannot learn that its first batch was
    // committed, so it sends the later ones only after a delay.
    let mut requests = Vec::new();
    for sequence in 5..=7 {
        let (handle, group) = (
            handle.clone(),
            group(&handle.genesis().chain(), sequence, b""),
        );
        let request = async move { Host::submit(&handle, group, Wait::Durable).await.is_ok() };
        requests.push(tokio::spawn(request));
        wait_until_executed(&nodes[(stalled + 1) % 4], sequence).await;
    }
    let is_answered = requests.iter().any(|request| request.is_finished());
    assert!(!is_answered, "a result must wait for the member's own log");

    drop(resume);
    let answers = tokio::time::timeout(PATIENCE, join_all(requests)).await;
    let mut answers = answers.expect("answered in time").into_iter();
    assert!(answers.all(|is_done| is_done.expect("no panic")));
    nodes.into_iter().for_each(stop);
}
