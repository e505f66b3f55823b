//! Votes that arrive after the quorum, from a member that the test plays over a real connection.

use std::sync::mpsc::sync_channel;

use consortium_blocks::{Parameters, codec};
use consortium_committee::{Ballot, MemberId, Vote};
use consortium_crypto::SecretKey;
use consortium_datadir::init::member_dir;
use consortium_datadir::{keys, read_genesis};
use consortium_fsm::{self as fsm, Recall};
use consortium_net::{self as net, Lane};
use consortium_replica::Message;

use super::removal::until;
use crate::Promise;
use crate::testing::{PATIENCE, client, prepare_as, put, start_all, stop};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_vote_is_shown_to_its_signer_only_if_it_is_valid() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (mut sockets, _) = prepare_as(folder.path(), 4, 0, Parameters::default());
    let socket = sockets.pop().expect("a socket");
    let nodes = start_all(folder.path(), sockets);
    put(&nodes[0], 1, 1, Promise::Durable).await;
    let has_block = |node: &crate::Node| Some(node.handle().certified()?.certificate.ballot);
    let ballots = || nodes.iter().map(has_block).collect::<Option<Vec<Ballot>>>();
    let ballots = until("all have a certificate", ballots).await;

    let dir = member_dir(folder.path(), 3);
    let genesis =
        read_genesis(&dir, &consortium_datadir::Config::default()).expect("a genesis file");
    let (identity, view) = (
        keys::identity(&dir).expect("a key"),
        genesis.view().expect("a view"),
    );
    let me = MemberId::of(&identity.public());

    // Each question gets one response, which is read before the next question is sent.
    let (sender, responses) = sync_channel(1);
    let on_frame = move |frame: net::Inbound| {
        if let Ok(Message::Order(fsm::Message::Recall(Recall::Held(_, held)))) =
            codec::decode(&frame.payload, frame.payload.len())
        {
            sender.send(held.votes).ok();
        }
    };
    let net = super::play(&dir, net::Listen::Bound(socket), on_frame);

    let secret = keys::consensus(&dir).expect("a key").secret;
    let vote = |ballot: Ballot, signer: &SecretKey| Vote {
        ballot,
        seat: view.seat_of(&me).expect("a seat"),
        signature: signer.sign(&ballot.sign_bytes(&genesis.chain())),
    };
    let [valid, forged] = [&secret, &client()].map(|signer| vote(ballots[0], signer));
    let cases = [
        (vec![valid], vec![valid], 0),
        (vec![forged], vec![], 1),
        (vec![valid, forged], vec![valid], 0),
    ];
    for (node, (sent, expected, rejected_min)) in nodes.iter().zip(cases) {
        let question = Message::Order(fsm::Message::Recall(Recall::Ask(1)));
        for message in sent.into_iter().map(Message::Persist).chain([question]) {
            net.send(node.handle().me().0, Lane::Votes, message.to_bytes());
        }
        assert_eq!(responses.recv_timeout(PATIENCE), Ok(expected));
        let rejected = node.handle().parts.dropped.read();
        assert!(rejected.get(&me).copied().unwrap_or(0) >= rejected_min);
    }
    net.shutdown();
    nodes.into_iter().for_each(stop);
}
