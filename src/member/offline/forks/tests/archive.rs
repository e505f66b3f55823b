//! Tests the comparison of a proof with the archive of a chain that has several views.

use consortium_blocks::{Body, Step, ViewChain};
use consortium_crypto::Verifier;
use consortium_datadir::keys;
use consortium_datadir::testing::{World, key};
use consortium_replica::Record;
use consortium_storage::Objects;

use super::*;
use crate::ReadArchiveError;
use crate::archive::tests::archive;
use crate::archive::{Kind, Listing, Proof, name};

const BLOCKS: u64 = 40;

/// The archive of a ledger with one member, whose keys of all views are known.
struct Archived {
    world: World,
    store: Objects,
    headers: Vec<Header>,
    steps: Vec<Step>,
}

impl Archived {
    fn new() -> Self {
        let world = World::rotating();
        let story = world.story(BLOCKS);
        world.write_log(&story);

        let mut stores = Objects::in_memory(2);
        archive(&world.member(), stores.remove(0)).expect("archived");

        let mut archived = Self {
            world,
            store: stores.remove(0),
            headers: Vec::new(),
            steps: Vec::new(),
        };
        for record in story {
            let Record::Block(block) = record else {
                continue;
            };
            archived.headers.push(block.header.clone());
            if let Body::Reconfiguration(body) = block.body {
                archived.steps.push(Step {
                    certificate: archived.certify(&archived.steps, &block.header),
                    header: block.header,
                    body,
                });
            }
        }
        assert!(archived.steps.len() >= 2, "the chain has several views");
        archived
    }

    /// Certifies `header` in the view to which `steps` lead.
    fn certify(&self, steps: &[Step], header: &Header) -> Certificate {
        let mut chain = ViewChain::of(&self.world.genesis).expect("a committee");
        let walked = chain.walk(steps, &Verifier::ed25519());
        walked.expect("valid steps");

        let secret = match header.view {
            ViewId(0) => keys::consensus(&self.world.member()).expect("a key").secret,
            view => key(view),
        };
        certify_by(&chain.newest().view, &[secret], header)
    }

    fn header(&self, height: u64) -> Header {
        let mut headers = self.headers.iter();
        let found = headers.find(|header| header.height == Height(height));
        found.expect("it is in the story").clone()
    }

    fn compare_after(
        &self,
        steps: &[Step],
        header: Header,
    ) -> Result<Comparison, ReadArchiveError> {
        let genesis = &self.world.genesis;
        let certificate = self.certify(steps, &header);
        let history = History::new(genesis, steps, header, certificate);
        compare_with_archive(&history.expect("a certified block"), &self.store, genesis)
    }

    fn try_compare(&self, header: Header) -> Result<Comparison, ReadArchiveError> {
        let view = usize::try_from(header.view.0).expect("a small number");
        self.compare_after(&self.steps[..view], header)
    }

    fn compare(&self, header: Header) -> Comparison {
        self.try_compare(header).expect("an intact archive")
    }

    #[track_caller]
    fn fork(&self, header: Header) -> Fork {
        fork(&self.world.genesis, self.compare(header))
    }

    /// Returns the name of the extent that has `height`, or that of its proof.
    fn object(&self, kind: Kind, height: Height) -> String {
        let chain = self.world.genesis.chain();
        let listing = Listing::read(&self.store, &chain).expect("listed");
        let found = listing.ranges().find(|(_, last)| *last >= height);
        let (first, last) = found.expect("an extent");
        name(&chain, kind, first, last)
    }

    fn lose(&self, height: Height) {
        let name = self.object(Kind::Extent, height);
        self.store.remove(&name).expect("removed");
    }
}

fn forged(header: Header) -> Header {
    Header {
        body: fill(1),
        ..header
    }
}

#[test]
fn every_archived_block_is_confirmed_and_every_other_one_is_a_fork() {
    let archived = Archived::new();
    let mut kinds = Vec::new();
    for header in archived.headers.clone() {
        assert_eq!(archived.compare(header.clone()), Comparison::SameHistory);

        let fork = archived.fork(forged(header.clone()));
        assert_eq!((fork.view, fork.heights[0]), (header.view, header.height));
        assert_eq!(fork.signers.len(), 1);
        kinds.push(fork.kind);
    }

    // The archive has certificates for only some of the heights.
    assert!(kinds.contains(&ForkKind::Equivocation));
    assert!(kinds.contains(&ForkKind::OtherHistory));
}

#[test]
fn a_block_of_an_ended_view_is_a_fork_even_above_the_archive() {
    let archived = Archived::new();
    let end = archived.steps[0].header.height;
    for height in [end.next(), Height(BLOCKS), Height(BLOCKS + 1_000)] {
        let fork = archived.fork(Header {
            height,
            ..archived.header(1)
        });
        assert_eq!(fork.kind, ForkKind::AboveEnd);
        assert_eq!((fork.view, fork.heights), (ViewId(0), [end, height]));
    }
}

#[test]
fn a_forged_view_chain_is_a_fork_even_if_it_certifies_an_archived_header() {
    let archived = Archived::new();
    let mut step = archived.steps[0].clone();
    step.header.timestamp_us += 1;
    step.certificate = archived.certify(&[], &step.header);

    let header = archived.header(step.header.height.0 + 1);
    let comparison = archived.compare_after(&[step], header);
    let fork = fork(&archived.world.genesis, comparison.expect("intact"));
    assert_eq!((fork.kind, fork.view), (ForkKind::Equivocation, ViewId(0)));
}

#[test]
fn a_height_that_the_archive_lacks_is_neither_confirmed_nor_a_fork() {
    let archived = Archived::new();
    let last = archived.header(BLOCKS);
    let child = Header {
        height: last.height.next(),
        previous: last.digest(),
        timestamp_us: last.timestamp_us + 1,
        ..last
    };
    let end = Height(BLOCKS);
    let above = Comparison::Unknown(Unknown::AboveArchive { end });
    assert_eq!(archived.compare(child), above);

    archived.lose(Height(3));
    let missing = Comparison::Unknown(Unknown::NotArchived);
    assert_eq!(archived.compare(archived.header(3)), missing);
    assert_eq!(archived.compare(forged(archived.header(3))), missing);
    assert_eq!(archived.compare(last), Comparison::SameHistory);

    // The block after the gap still names its parent.
    let fork = archived.fork(forged(archived.header(7)));
    assert_eq!(fork.kind, ForkKind::OtherHistory);
}

#[test]
fn a_damaged_archive_confirms_nothing_and_names_nobody() {
    let archived = Archived::new();
    let rejected = |header: Header, reason: &str| match archived.try_compare(header) {
        Err(ReadArchiveError::Invalid { what, .. }) => assert!(what.contains(reason), "{what}"),
        other => panic!("{other:?}"),
    };

    let name = archived.object(Kind::Proof, Height(3));
    let bytes = archived.store.get(&name, 1 << 20).expect("it is there");
    let mut proof = Proof::decode(&bytes).expect("a proof");
    proof.certificate.signatures[0].0[0] ^= 1;
    let replaced = archived.store.replace(&name, proof.encode());
    replaced.expect("replaced");
    rejected(archived.header(3), "a signature is invalid");
    rejected(forged(archived.header(3)), "a signature is invalid");

    archived.lose(archived.steps[0].header.height);
    let old_view = Header {
        height: Height(BLOCKS),
        ..archived.header(1)
    };
    rejected(old_view, "another history at height 40");
}
