//! Tests of current reads at members on loopback.
//!
//! A read waits for only a second, which a busy machine can exceed. A test that expects
//! attestations therefore repeats the read, and checks the safety of every attempt.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use consortium_api::statements::{Attestation, Unverified};
use consortium_api::{CurrentRead, Host, Refusal};
use consortium_blocks::{Parameters, codec};
use consortium_committee::{Ballot, Height, MemberId, ViewId, Vote};
use consortium_crypto::Digest;
use consortium_datadir::init::{member_dir, observer_dir};
use consortium_datadir::{Config, keys, read_genesis};
use consortium_fsm::{self as fsm, Held, Recall};
use consortium_host::current_reads::Signed;
use consortium_net::{self as net, Lane, Net};
use consortium_replica::Message;
use consortium_testing::until_async;

use super::removal::until;
use crate::current::frame::MARK;
use crate::testing::{
    executed, prepare_as, put, resume, start_all, start_alone, start_in, start_many, stop,
};
use crate::{Node, Promise};

const NONCE: Digest = Digest([9; 32]);

/// Reads at `node`, and returns the verified attestations, which its state must cover.
async fn attestations(node: &Node, is_relayed: bool) -> Vec<Attestation> {
    let mut read = CurrentRead::default();
    read.nonce = NONCE;
    read.is_relayed = is_relayed;
    read.may_wait = true;

    let handle = node.handle();
    let texts = handle.make_current(read).await.expect("a response");
    let certified = certified(node);
    let chain = handle.genesis().chain();

    let mut issuers = Vec::new();
    let mut attestations = Vec::new();
    for text in &texts {
        let statement = Unverified::<Attestation>::parse(text, &chain).expect("an attestation");
        statement.verify().expect("a valid signature");
        assert_eq!(statement.claims.nonce, NONCE);
        assert!(statement.claims.height <= certified);
        assert!(!issuers.contains(&statement.issuer));
        issuers.push(statement.issuer);
        attestations.push(statement.claims);
    }
    attestations
}

fn certified(node: &Node) -> Height {
    let newest = node.handle().certified();
    newest.map_or(Height(0), |newest| newest.header.height)
}

fn signed(node: &Node) -> Signed {
    node.shared_status.position().borrow().signed
}

async fn own_attestation(node: &Node) -> Attestation {
    until_async("an attestation", async || {
        attestations(node, false).await.pop()
    })
    .await
}

/// Waits for a relayed read with `quorum` attestations, and returns the highest height in them.
pub(super) async fn relayed_height(node: &Node, quorum: usize) -> Height {
    until_async("the attestations of a quorum", async || {
        let all = attestations(node, true).await;
        if all.len() < quorum {
            return None;
        }
        all.iter().map(|attestation| attestation.height).max()
    })
    .await
}

async fn write(node: &Node, sequence: u64) -> Height {
    executed(&put(node, sequence, 1, Promise::Durable).await).height
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lone_member_attests_its_last_write_in_every_view_and_after_a_restart() {
    let (folder, node) = start_alone(super::rotating(8));
    assert_eq!(own_attestation(&node).await.height, Height(0));
    until_confirmed(&node).await;

    let mut written = Height(0);
    for sequence in 1.. {
        written = write(&node, sequence).await;
        let attestation = own_attestation(&node).await;
        assert!(attestation.height >= written);

        let block = node.handle().block(attestation.height);
        let block = block.expect("readable").expect("a certified block");
        let ends_view = matches!(block.body, consortium_blocks::Body::Reconfiguration(_));
        assert_eq!(
            attestation.view.0,
            block.header.view.0 + u64::from(ends_view)
        );
        if attestation.view > ViewId(0) {
            break;
        }
    }
    stop(node);

    let node = resume(&folder, 0);
    assert!(relayed_height(&node, 1).await >= written);
    let metrics = node.handle().metrics();
    let complete = r#"consortium_current_reads_total{kind="relayed",outcome="complete"} 1"#;
    assert!(metrics.contains(complete), "{metrics}");
    stop(node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_relayed_read_at_any_member_covers_the_last_acknowledged_write() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (sockets, mut watching) = prepare_as(folder.path(), 4, 1, Parameters::default());
    let mut nodes = start_all(folder.path(), sockets);
    let mut written = Height(0);
    for (sequence, reader) in (1..).zip(&nodes) {
        written = write(&nodes[0], sequence).await;
        assert!(relayed_height(reader, 3).await >= written);
    }

    // The newcomer has no block and no seat, and three members remain to attest.
    stop(nodes.remove(3));
    let observer = start_in(&observer_dir(folder.path(), 0), watching.pop()).expect("it starts");
    assert!(relayed_height(&observer, 3).await >= written);
    assert_eq!(attestations(&observer, false).await, []);
    stop(observer);

    stop(nodes.remove(2));
    assert!(attestations(&nodes[0], true).await.len() < 3);
    for node in nodes {
        assert!(node.handle().parts.dropped.read().is_empty());
        stop(node);
    }
}

async fn until_confirmed(node: &Node) {
    until_async("a confirmation", async || {
        node.handle().confirm().await.ok()
    })
    .await;
}

async fn is_ready(node: &Node) -> bool {
    let checks = node.handle().ready().await.expect("the checks");
    checks.iter().all(|check| check.ok)
}

fn rounds(node: &Node) -> u64 {
    let handle = node.handle();
    let rounds = &handle.parts.current_reads.counts.shared;
    rounds.complete.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_is_confirmed_only_with_a_quorum_and_shares_its_rounds() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (sockets, mut watching) = prepare_as(folder.path(), 4, 1, Parameters::default());
    let mut nodes = start_all(folder.path(), sockets);
    nodes.push(start_in(&observer_dir(folder.path(), 0), watching.pop()).expect("it starts"));

    for (sequence, reader) in (1..).zip(&nodes) {
        // The first of these finds a ledger without blocks.
        until_confirmed(reader).await;
        let written = write(&nodes[0], sequence).await;
        until_confirmed(reader).await;
        assert!(certified(reader) >= written);
    }

    // Reads that arrive together need the round that is under way and one more, and a few more if
    // this thread is interrupted between them.
    let handle = nodes[0].handle();
    let before = rounds(&nodes[0]);
    futures_util::future::join_all((0..200).map(|_| handle.confirm())).await;
    assert!(rounds(&nodes[0]) - before < 100);

    let started = std::time::Instant::now();
    let before = rounds(&nodes[0]);
    for _ in 0..200 {
        is_ready(&nodes[0]).await;
    }
    assert!(rounds(&nodes[0]) - before <= started.elapsed().as_secs() + 2);

    // The round that has just succeeded does not count for a later read.
    until_confirmed(&nodes[0]).await;
    nodes.drain(2..4).for_each(stop);
    for node in &nodes {
        let confirmed = node.handle().confirm().await;
        assert!(matches!(confirmed, Err(Refusal::NotCurrent { .. })));
        assert!(!is_ready(node).await);
    }

    nodes.push(resume(&folder, 2));
    for node in &nodes {
        until_async("readiness", async || is_ready(node).await.then_some(())).await;
    }
    nodes.into_iter().for_each(stop);
}

/// Plays a committee member of an earlier release that votes for every proposal, but signs no
/// header. It sets `has_request` if it receives a frame about attestations.
fn withhold_headers(dir: &Path, address: SocketAddr, has_request: Arc<AtomicBool>) -> Arc<Net> {
    let genesis = read_genesis(dir, &Config::default()).expect("a genesis file");
    let chain = genesis.chain();
    let identity = keys::identity(dir).expect("a key");
    let secret = keys::consensus(dir).expect("a key").secret;
    let view = genesis.view().expect("a view");
    let seat = view.seat_of(&MemberId::of(&identity.public()));
    let seat = seat.expect("a seat");

    let vote_for = move |ballot: Ballot| Vote {
        ballot,
        seat,
        signature: secret.sign(&ballot.sign_bytes(&chain)),
    };
    let response_to = move |message: fsm::Message| {
        if let fsm::Message::Vote(vote) = message {
            Some(fsm::Message::Vote(vote_for(vote.ballot)))
        } else if let fsm::Message::Recall(Recall::Ask(number)) = message {
            let held = Held {
                votes: Vec::new(),
                stop_data: None,
            };
            Some(fsm::Message::Recall(Recall::Held(number, held)))
        } else if let fsm::Message::Status(mut status) = message {
            let is_question = std::mem::take(&mut status.is_question);
            is_question.then_some(fsm::Message::Status(status))
        } else {
            None
        }
    };

    let started = Arc::new(OnceLock::<Weak<Net>>::new());
    let own = Arc::clone(&started);
    let on_frame = move |frame: net::Inbound| {
        has_request.fetch_or(frame.payload.starts_with(&MARK), Ordering::SeqCst);
        if let Ok(Message::Order(message)) = codec::decode(&frame.payload, frame.payload.len())
            && let Some(response) = response_to(message)
            && let Some(net) = own.wait().upgrade()
        {
            net.send(frame.from, Lane::Votes, Message::Order(response).to_bytes());
        }
    };

    let net = Arc::new(super::play(dir, net::Listen::Address(address), on_frame));
    started.get_or_init(|| Arc::downgrade(&net));
    net
}

/// Waits until `node` votes and has signed a header above its newest certificate.
async fn until_uncertified(node: &Node) -> Height {
    until("a vote without a certificate", || match signed(node) {
        Signed::UpTo { height, certified } if height > certified.height => Some(height),
        Signed::UpTo { .. } | Signed::Unconfirmed | Signed::Unknown => None,
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_has_signed_attests_only_once_it_has_the_certificate() {
    let (folder, nodes) = start_many(4, Parameters::default());
    let first = write(&nodes[0], 1).await;
    let votes = |node: &Node| matches!(signed(node), Signed::UpTo { .. });
    let is_level = |node: &Node| votes(node) && certified(node) >= first;
    until("all vote", || nodes.iter().all(is_level).then_some(())).await;

    // The leader and one follower keep running. They can decide a block, but cannot certify it.
    let mut nodes = Vec::from_iter(nodes.into_iter().enumerate());
    nodes.sort_by_key(|(_, node)| node.handle().overview().role == "leader");
    let mut next = || nodes.pop().expect("four members");
    let (_, leader) = next();
    let (follower_number, follower) = next();
    let (absent_number, absent) = next();
    let (played_number, played) = next();

    let address = played.p2p_addr();
    stop(absent);
    stop(played);
    let has_request = Arc::new(AtomicBool::new(false));
    let dir = member_dir(folder.path(), played_number);
    let played = withhold_headers(&dir, address, Arc::clone(&has_request));
    let is_linked = |node: &Node| node.net.connected().len() == 2;
    until("the links of the played member", || {
        let is_ready = played.connected().len() == 2 && is_linked(&leader) && is_linked(&follower);
        is_ready.then_some(())
    })
    .await;

    put(&leader, 2, 2, Promise::Executed).await;
    let uncertified = until_uncertified(&follower).await;
    assert_eq!(attestations(&follower, false).await, []);

    // The played member has responded to the check of the log, so only the vote is in the way.
    stop(follower);
    let follower = resume(&folder, follower_number);
    assert_eq!(attestations(&follower, true).await, []);
    assert!(until_uncertified(&follower).await >= uncertified);
    assert_eq!(attestations(&follower, false).await, []);

    let returned = resume(&folder, absent_number);
    assert!(own_attestation(&follower).await.height >= uncertified);
    assert!(relayed_height(&follower, 3).await >= uncertified);
    assert!(!has_request.load(Ordering::SeqCst));

    played.shutdown();
    [leader, follower, returned].into_iter().for_each(stop);
}
