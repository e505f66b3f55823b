//! A member that is voted out of a ledger on loopback reads up to its last block, and no further.

use std::fs;
use std::path::PathBuf;

use consortium_api::{ForgettableHost, Host, Refusal, Wait};
use consortium_blocks::{BatchRef, Parameters, SignedGroup, Transaction};
use consortium_committee::{Height, KeyProof, MemberId, ViewId};
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::init::member_dir;
use consortium_datadir::{Config, keys};
use consortium_membership::register::{Motion, Operation, Request};
use consortium_replica::serve::Archive;
use consortium_replica::{Message, Wanted};
use tempfile::TempDir;

use super::checkpoints::parameters;
use crate::peers::removal::serve::Truncated;
use crate::peers::removal::{Cause, Removal};
use crate::testing::{PATIENCE, admitted, client, executed, prepare_as, put, put_bytes, stop};
use crate::{Node, Options, Promise};

/// Founders, of which the last one is removed.
struct Ledger {
    folder: TempDir,
    overlay: &'static str,
    /// The members that stay.
    members: Vec<Node>,
    sequence: u64,
}

pub(super) async fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    consortium_testing::until_async(what, async || look()).await
}

impl Ledger {
    async fn start(parameters: Parameters, overlay: &'static str) -> (Self, Node) {
        Self::start_with(4, parameters, overlay).await
    }

    /// Returns the ledger and its last founder, after that one has applied a block.
    async fn start_with(
        founders: usize,
        parameters: Parameters,
        overlay: &'static str,
    ) -> (Self, Node) {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (sockets, _) = prepare_as(folder.path(), founders, 0, parameters);
        let mut ledger = Self {
            folder,
            overlay,
            members: Vec::new(),
            sequence: 1,
        };
        for (number, socket) in sockets.into_iter().enumerate() {
            let options = Options {
                p2p: Some(socket),
                ..ledger.options(number)
            };
            let node = Node::start(options).expect("it starts");
            ledger.members.push(node);
        }
        let last = ledger.members.pop().expect("a founder");
        put(&last, 1, 1, Promise::Durable).await;
        (ledger, last)
    }

    fn dir(&self, number: usize) -> PathBuf {
        member_dir(self.folder.path(), number)
    }

    fn options(&self, number: usize) -> Options {
        let mut options = Options::load(&self.dir(number)).expect("its settings");
        options.config.neighbours.overlay = self.overlay.into();
        options
    }

    fn restart(&self, number: usize) -> Node {
        Node::start(self.options(number)).expect("it starts again")
    }

    fn restart_members(&mut self) {
        for node in self.members.drain(..) {
            stop(node);
        }
        self.members = (0..3).map(|number| self.restart(number)).collect();
    }

    async fn write(&mut self) {
        self.sequence += 1;
        put(&self.members[0], self.sequence, 1, Promise::Durable).await;
    }

    async fn submit(&mut self, signer: &SecretKey, operation: &Operation) {
        self.sequence += 1;
        let handle = self.members[0].handle();
        let transaction = Transaction {
            sequence: self.sequence,
            expiry: Height(1_000),
            operation: operation.to_bytes().into(),
        };
        let group = SignedGroup::sign(&handle.genesis().chain(), signer, &[transaction]);
        let settled = tokio::time::timeout(PATIENCE, admitted(&handle, group, Promise::Durable));
        let outcome = &executed(&settled.await.expect("in time")).outcome.clone();
        assert_eq!(outcome.code, 0, "{operation:?}");
    }

    async fn pass(&mut self, motion: Motion) {
        for number in 0..3 {
            let voter = keys::identity(&self.dir(number)).expect("its key");
            self.submit(&voter, &Operation::Move(motion.clone())).await;
        }
    }

    /// Votes `member` out, and writes a block after its last one.
    async fn exclude(&mut self, member: MemberId) -> Removal {
        self.pass(Motion::Exclude(member)).await;
        let status = &self.members[0].shared_status;
        let find = || Removal::find(&status.register().1, &member);
        let removal = until("the register drops it", find).await;
        let ballot = Motion::Exclude(member).ballot();
        assert!(matches!(removal.cause, Cause::Vote { ballot: it, .. } if it == ballot));
        self.write().await;
        removal
    }

    fn stop(self, last: Node) {
        for node in self.members.into_iter().chain([last]) {
            stop(node);
        }
    }
}

/// Waits until `node` reports `removal` wherever its operator looks, and rejects requests.
///
/// A member discards the others' notices whenever it applies a block, so its report is stable only
/// after its last block.
async fn assert_reports(node: &Node, removal: Removal) {
    let reported = until("it learns of its removal", || node.shared_status.removal()).await;
    assert_eq!(reported, removal);
    let (handle, text) = (node.handle(), removal.to_string());
    let status = Host::status(&handle).await.expect("a status");
    assert_eq!(status.order.state, "removed");
    assert!(status.note.is_some_and(|note| note.contains(&text)));
    let checks = Host::ready(&handle).await.expect("checks");
    assert!(checks.iter().any(|it| !it.ok && it.detail.contains(&text)));

    let refusal = Refusal::NotReady { state: text };
    let value = handle.give("key".into(), Digest::ZERO).await;
    assert_eq!(value.err().as_ref(), Some(&refusal));
    let group = SignedGroup::sign(&handle.genesis().chain(), &client(), &[]);
    let submitted = Host::submit(&handle, group, Wait::Durable).await;
    assert_eq!(submitted.err(), Some(refusal));
}

/// Waits until the others have closed their links to `node`, which must then end at its last block.
async fn assert_cut_off(node: &Node, removal: Removal) {
    until("it has its last block and no link", || {
        let has_all = node.handle().tip().header.height >= removal.height;
        (has_all && node.net.connected().is_empty()).then_some(())
    })
    .await;
    assert_eq!(node.handle().tip().header.height, removal.height);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_removed_member_is_told_and_cut_off_whatever_carries_the_blocks() {
    for (overlay, engine) in [
        ("full-gossip", "certified"),
        ("swim", "quorum-broadcast"),
        ("hyparview", "certified"),
    ] {
        let parameters = Parameters {
            group_engine: engine.into(),
            ..Parameters::default()
        };
        let (mut ledger, last) = Ledger::start(parameters, overlay).await;
        let removal = ledger.exclude(last.handle().me()).await;
        assert_cut_off(&last, removal).await;
        assert_reports(&last, removal).await;

        let index = &ledger.members[0].handle.parts.index;
        let (archive, next) = (
            Truncated::new(index, removal.height, 8),
            removal.height.next(),
        );
        assert!(index.block(next).is_some());
        assert_eq!(archive.answer(&Wanted::Blocks(next)), []);
        assert_eq!(archive.answer(&Wanted::Final(next)), []);
        let response = archive.answer(&Wanted::Blocks(Height(1)));
        let [Message::Extent(extent)] = &response[..] else {
            panic!("not one extent: {response:?}");
        };
        assert_eq!(extent.certificate.ballot.height, removal.height);
        ledger.stop(last);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: a variation of a removed member"]
async fn a_member_removed_while_offline_is_served_after_restarts_and_can_be_admitted_again() {
    let (mut ledger, last) = Ledger::start(Parameters::default(), "full-gossip").await;
    let (member, chain) = (last.handle().me(), last.handle().genesis().chain());
    let renewer = keys::identity(&ledger.dir(0)).expect("its key");
    stop(last);
    ledger.submit(&renewer, &Operation::Renew).await;
    while ledger.members[0].handle().overview().view == 0 {
        ledger.write().await;
    }
    let removal = ledger.exclude(member).await;
    ledger.restart_members();
    ledger.write().await;
    let last = ledger.restart(3);
    assert_cut_off(&last, removal).await;
    assert_reports(&last, removal).await;

    let address = last.p2p_addr().to_string();
    stop(last);
    let dir = ledger.dir(3);
    let store = consortium_storage::Store::read_id(&dir.join("data")).expect("its store");
    let consensus = keys::rotate(&dir, Some(store)).expect("a new key").secret;
    let identity = keys::identity(&dir).expect("its key");
    ledger.pass(Motion::Invite(identity.public())).await;
    let request = Request {
        name: "back".into(),
        address,
        tags: Vec::new(),
        key: KeyProof::make(&chain, ViewId(0), &Digest::ZERO, &identity, &consensus),
    };
    ledger.submit(&identity, &Operation::Join(request)).await;
    let last = ledger.restart(3);
    let seat = || last.shared_status.view().seat_of(&member);
    until("a seat although nobody writes", seat).await;
    assert_eq!(last.shared_status.removal(), None);
    ledger.stop(last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: a variation of a removed member"]
async fn a_member_learns_of_its_removal_although_the_blocks_were_pruned() {
    let (mut ledger, last) = Ledger::start(parameters(), "full-gossip").await;
    let member = last.handle().me();
    stop(last);
    let removal = ledger.exclude(member).await;
    let has_pruned = |node: &Node| node.handle.parts.index.first() > removal.height;
    while !ledger.members.iter().all(has_pruned) {
        ledger.write().await;
    }
    // Otherwise, the votes that were queued while it was offline would supply the pruned blocks.
    ledger.restart_members();
    let last = ledger.restart(3);
    assert_reports(&last, removal).await;
    assert!(last.handle().tip().header.height < removal.height);
    assert!(!last.restarts(), "it does not ask for a snapshot");
    ledger.stop(last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_view_ends_although_its_last_certificate_needs_the_member_that_leaves() {
    let (mut ledger, last) = Ledger::start_with(2, Parameters::default(), "full-gossip").await;
    let identity = keys::identity(&ledger.dir(1)).expect("its key");
    ledger.submit(&identity, &Operation::Leave).await;
    let removal = until("it has left", || last.shared_status.removal()).await;
    assert_eq!(removal.cause, Cause::Left);
    ledger.write().await;
    assert_cut_off(&last, removal).await;
    ledger.stop(last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_newcomer_that_is_removed_before_it_has_a_seat_gets_only_earlier_batches() {
    let (mut ledger, last) = Ledger::start(Parameters::default(), "full-gossip").await;
    let (dir, genesis) = (ledger.dir(4), last.handle().genesis().clone());
    let (address, socket) = crate::testing::free();
    let address = address.to_string();
    keys::generate(&dir, "newcomer", &address).expect("new keys");
    fs::write(dir.join("genesis.json"), genesis.to_json()).expect("written");
    let identity = keys::identity(&dir).expect("its key");
    let consensus = keys::consensus(&dir).expect("its key").secret;
    let request = Request {
        name: "newcomer".into(),
        address,
        tags: Vec::new(),
        key: KeyProof::make(
            &genesis.chain(),
            ViewId(0),
            &Digest::ZERO,
            &identity,
            &consensus,
        ),
    };
    ledger.pass(Motion::Invite(identity.public())).await;
    ledger.submit(&identity, &Operation::Join(request)).await;
    // A batch of this size travels separately from its block.
    let write_batch = async |sequence| {
        let settled = put_bytes(&last, sequence, &[1; 100 << 10], Promise::Durable).await;
        let block = last.handle().block(executed(&settled).height);
        let body = block.expect("readable").expect("applied").body;
        let digests: Vec<Digest> = body.batches().map(BatchRef::digest).collect();
        Wanted::Batches(digests)
    };
    let earlier = write_batch(100).await;
    // The newcomer does not count, so the ballot needs no fourth vote.
    let member = MemberId::of(&identity.public());
    let removal = ledger.exclude(member).await;
    let later = write_batch(101).await;
    let index = &last.handle.parts.index;
    let archive = Truncated::new(index, removal.height, 8);
    assert_eq!(archive.answer(&earlier).len(), 1);
    assert_eq!(consortium_replica::serve::answer(&**index, &later).len(), 1);
    assert_eq!(archive.answer(&later), []);

    let config = Config {
        observer: true,
        ..ledger.options(0).config
    };
    let p2p = Some(socket);
    let newcomer = Node::start(Options { dir, config, p2p }).expect("it starts");
    assert_cut_off(&newcomer, removal).await;
    assert_reports(&newcomer, removal).await;
    stop(newcomer);
    ledger.stop(last);
}
