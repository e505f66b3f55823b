//! Tests members that run in one process on free loopback ports: they commit, stop and restart.

use std::net::TcpListener;
use std::path::Path;

use consortium_api::{self as api, Host, Page, Proving, Wait};
use consortium_blocks::Parameters;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Verifier;
use consortium_datadir::init;
use consortium_datadir::{NodeError, Unusable};
use consortium_offline::Verdict as Verified;
use futures_util::StreamExt;

use crate::testing::*;
use crate::{Node, Options, Promise};

/// Directories of `count` members, and a bound socket for each.
fn prepare(dir: &Path, count: usize) -> Vec<TcpListener> {
    prepare_as(dir, count, 0, Parameters::default()).0
}

/// Verifies the directory of member `number`, where nothing may be wrong.
fn verified(dir: &Path, number: usize) -> Verified {
    verified_in(init::member_dir(dir, number))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_member_commits_and_restarts() {
    let (folder, node) = start_alone(Parameters::default());
    let first = put(&node, 1, 1, Promise::Durable).await;
    let first = executed(&first).clone();
    let before = node.handle().tip();
    stop(node);

    let node = resume(&folder, 0);
    let after = node.handle().tip();
    assert!(after.header.height >= before.header.height);
    let again = put(&node, 1, 1, Promise::Durable).await;
    assert_eq!(
        executed(&again),
        &first,
        "asked again it gives the same answer"
    );
    let second = put(&node, 2, 2, Promise::Durable).await;
    assert!(second.certificate.is_some());
    assert_eq!(executed(&second).sequence, 1);
    let running = verified(folder.path(), 0);
    assert!(running.height >= Height(2) && running.notes[0].contains("process"));
    stop(node);
    let ended = verified(folder.path(), 0);
    assert!(ended.height >= running.height && ended.signatures >= 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_observer_follows_serves_and_passes_submissions_on() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (sockets, mut watching) = prepare_as(folder.path(), 4, 1, Parameters::default());
    let nodes = start_all(folder.path(), sockets);
    put(&nodes[0], 1, 1, Promise::Durable).await;
    let dir = init::observer_dir(folder.path(), 0);
    let observer = start_in(&dir, watching.pop()).expect("it starts");
    wait_until_executed(&observer, 1).await;

    let done = put(&observer, 2, 7, Promise::Durable).await;
    assert_eq!(executed(&done).sequence, 1);
    assert!(done.certificate.is_some(), "its answers are certified");
    let handle = observer.handle();
    let status = api::Host::status(&handle).await.expect("a status");
    assert_eq!(status.order.role, api::Role::Observer);
    let checks = api::Host::ready(&handle).await.expect("checks");
    assert!(checks.iter().all(|check| check.ok), "{checks:?}");
    let value = handle
        .value(b"key".to_vec().into(), Proving::WithViews)
        .await;
    assert_eq!(value.expect("certified").value, Some("07".to_owned()));

    stop(observer);
    put(&nodes[0], 3, 8, Promise::Durable).await;
    // It promises nothing, so it may lose what it had.
    std::fs::remove_dir_all(dir.join("data")).expect("wiped");
    let observer = start_in(&dir, None).expect("it starts again");
    wait_until_executed(&observer, 3).await;
    stop(observer);
    nodes.into_iter().for_each(stop);
    assert!(verified_in(dir).height > Height(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn who_has_a_seat_and_who_has_none_must_say_so() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    prepare_as(folder.path(), 1, 1, Parameters::default());
    let dirs = [
        init::member_dir(folder.path(), 0),
        init::observer_dir(folder.path(), 0),
    ];
    let errors = dirs.map(|dir| {
        let mut options = Options::load(&dir).expect("settings");
        options.config.observer = !options.config.observer;
        Node::start(options).err().expect("it must not start")
    });
    assert!(matches!(
        errors,
        [
            NodeError::Unusable(Unusable::Seated { .. }),
            NodeError::Unusable(Unusable::Stranger { .. })
        ]
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_timeout_that_no_batch_could_meet_is_refused_at_start_with_what_works() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    prepare_as(folder.path(), 1, 0, Parameters::default());
    let mut options = Options::load(&init::member_dir(folder.path(), 0)).expect("settings");
    options.config.timing.progress_timeout_least_ms = 15;
    options.config.timing.resend_ms = 5;
    let error = Node::start(options).err().expect("it must not start");
    let error = error.to_string();
    for part in ["member.toml", "progress_timeout_least_ms = 15", "at least "] {
        assert!(error.contains(part), "{part}: {error}");
    }
}

/// A copy of a member's directory as a kill would leave it.
fn killed(folder: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().expect("a temporary folder");
    let from = init::member_dir(folder, 0);
    copy_all(&from, &copy.path().join("member-0"));
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_was_acknowledged_survives_a_kill_with_and_without_tables() {
    let (folder, node) = start_alone(Parameters::default());
    let mut before = Vec::new();
    for sequence in 1..=20 {
        let done = put(&node, sequence, 1, Promise::Durable).await;
        before.push(executed(&done).clone());
    }
    let copies = ["as it was", "without tables", "with damaged tables"]
        .map(|how| (how, killed(folder.path())));
    let tip = node.handle().tip();
    stop(node);
    let tables = |copy: &tempfile::TempDir| copy.path().join("member-0/data/tables");
    std::fs::remove_dir_all(tables(&copies[1].1)).expect("removed");
    std::fs::write(tables(&copies[2].1).join("ENGINE"), "rubbish").expect("written");
    for (how, copy) in &copies {
        let node = start(copy.path(), 0, free_socket()).expect(how);
        let height = node.handle().tip().header.height;
        assert!(height.plus(2) >= tip.header.height, "{how}: at {height}");
        for (sequence, before) in (1..).zip(&before) {
            let again = put(&node, sequence, 1, Promise::Durable).await;
            assert_eq!(executed(&again), before, "{how}");
        }
        let more = put(&node, 21, 1, Promise::Durable).await;
        assert_eq!(executed(&more).sequence, 20, "{how}");
        stop(node);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_handle_answers_with_proofs_and_events() {
    let (_folder, node) = start_alone(Parameters::default());
    for sequence in 1..=5 {
        put(&node, sequence, 1, Promise::Durable).await;
    }
    let handle = node.handle();
    let genesis = handle.genesis().clone();
    let verifier = Verifier::ed25519();

    let found = handle
        .transaction(client().public(), 3, Proving::WithViews)
        .await;
    let found = found.expect("it is here");
    assert_eq!(found.submitted.persistence, Wait::Durable);
    let proof = found.proof.expect("asked for");
    match proof {
        Proof::Transaction(proof) => {
            let proved = proof.verify(&genesis, &verifier).expect("it holds");
            assert_eq!((proved.sequence, proved.transaction.sequence), (2, 3));
        }
        Proof::State(_) => panic!("a proof of a transaction was asked for"),
    }

    for (key, want) in [("key", Some("01".to_owned())), ("absent", None)] {
        let value = handle
            .value(key.as_bytes().to_vec().into(), Proving::WithViews)
            .await;
        let value = value.expect("a certified answer");
        assert_eq!(value.value, want, "{key}");
        match value.proof.expect("asked for") {
            Proof::State(proof) => {
                let root = proof.verify(&genesis, &verifier).expect("it holds");
                assert_eq!(Some(root.root), value.state_root);
            }
            Proof::Transaction(_) => panic!("a proof of the state was asked for"),
        }
    }

    let events = super::all_events(&handle, 1).await.expect("a stream");
    let events: Vec<_> = events.take(4).collect().await;
    let sequences = events
        .into_iter()
        .map(|event| event.expect("an event").sequence);
    assert_eq!(sequences.collect::<Vec<_>>(), [1, 2, 3, 4]);

    let height = found.submitted.height;
    let page = Page {
        first: 0,
        limit: 10,
    };
    let block = Host::block(&handle, height, page).await.expect("a block");
    assert_eq!(block.transactions.len(), 1);
    assert!(!block.signers.is_empty());
    let status = api::Host::status(&handle).await.expect("a status");
    assert!(status.tip.sequence >= 5);
    assert!(api::Host::metrics(&handle).contains("consortium_height"));
    stop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn directories_that_do_not_fit_are_named() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let sockets = prepare(folder.path(), 2);
    let (one, other) = (
        init::member_dir(folder.path(), 0),
        init::member_dir(folder.path(), 1),
    );
    let running = start(folder.path(), 0, sockets.into_iter().next()).expect("it starts");
    let error = start(folder.path(), 0, free_socket())
        .err()
        .expect("it runs already");
    assert!(error.to_string().contains("in use"), "{error}");

    let taken = running.p2p_addr();
    let mut options = Options::load(&other).expect("settings");
    options.config.listen_p2p = taken;
    let error = Node::start(options)
        .err()
        .expect("the port is taken")
        .to_string();
    assert!(error.contains(&taken.to_string()), "{error}");
    stop(running);

    std::fs::remove_dir_all(other.join("data")).expect("removed");
    copy_all(&one.join("data"), &other.join("data"));
    let error = start(folder.path(), 1, free_socket())
        .err()
        .expect("another's data");
    assert!(
        matches!(error, NodeError::Unusable(Unusable::OtherStore { .. })),
        "{error}"
    );

    let strangers = tempfile::tempdir().expect("a temporary folder");
    prepare(strangers.path(), 1);
    let document = strangers.path().join("genesis.json");
    std::fs::copy(document, one.join("genesis.json")).expect("copied");
    let error = start(folder.path(), 0, free_socket())
        .err()
        .expect("another chain");
    assert!(
        matches!(error, NodeError::Unusable(Unusable::Stranger { .. })),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_lost_its_log_does_not_vote_again() {
    let (folder, node) = start_alone(Parameters::default());
    stop(node);
    let dir = init::member_dir(folder.path(), 0);
    std::fs::remove_dir_all(dir.join("data")).expect("wiped");
    match start(folder.path(), 0, None) {
        Err(error @ NodeError::Unusable(Unusable::Wiped { .. })) => {
            assert!(error.to_string().contains("lost the log of its votes"));
        }
        other => panic!("it must not start: {:?}", other.err()),
    }
}
