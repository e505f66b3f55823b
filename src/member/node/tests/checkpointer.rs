//! The checkpointer retains a snapshot while a new member fetches it, and removes it afterwards.
//! See 'What a member keeps' in `docs/operate/checkpoints.md`.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use consortium_blocks::Body;
use consortium_blocks::body::Checkpoint;
use consortium_checkpoint::{Leaf, Manifest, Section};
use consortium_committee::{Certificate, Height, MemberId, Seat, Taken};
use consortium_crypto::{Digest, Signature};
use consortium_datadir::Tip;
use consortium_datadir::error::NodeError;
use consortium_datadir::store::index::Index;
use consortium_datadir::store::proofs::Certified;
use consortium_datadir::testing::{World, block_at, block_mut};
use consortium_host::snapshots::Retention;
use consortium_replica::{Ledger, Record};

use crate::clock::Clock;
use crate::replica::checkpointer::{Checkpointer, fits_checkpoints};
use crate::status::SharedStatus;
use crate::status::view_health::tests::overview;
use crate::sync::sync_server::SharedLeases;
use crate::threads::messages::{CheckpointWork, TableNote};
use crate::threads::wakeup;

/// Blocks from one checkpoint block to the next; each names the snapshot of two blocks before.
const PERIOD: u64 = 8;
const BLOCKS: u64 = 41;

/// The snapshot that the checkpoint block at `block` names.
fn snapshot(block: u64) -> (Taken, Manifest) {
    let height = Height(block - 2);
    let leaf = Leaf::of(Section::Ledger, &height.0.to_be_bytes());
    let taken = Taken {
        height,
        segments: 1,
        ..Taken::default()
    };
    (taken, Manifest::new(vec![leaf]).expect("a segment"))
}

/// A member whose chain has checkpoint blocks, and who fetches from it.
struct Ground {
    world: World,
    index: Arc<Index>,
    certificate: Certificate,
    shared_leases: SharedLeases,
    clock: Clock,
}

impl Ground {
    fn new() -> Self {
        let world = World::new();
        let mut story = world.story(BLOCKS);
        for height in 1..=BLOCKS {
            let at = block_at(&story, height);
            let before = (height - 1) / PERIOD * PERIOD;
            block_mut(&mut story, at).header.checkpoint.height = Height(before);
        }
        for height in (PERIOD..=BLOCKS).step_by(PERIOD as usize) {
            let (taken, _) = snapshot(height);
            let at = block_at(&story, height);
            block_mut(&mut story, at).body = Body::Checkpoint(Checkpoint {
                height: taken.height,
                header: taken.header,
                manifest: taken.manifest,
                state: taken.state,
                bytes: taken.bytes,
                segments: taken.segments,
                signers: [Seat(0)].into_iter().collect(),
                votes: vec![Signature([0; 64])],
                compact: None,
            });
        }
        let certificate = story.iter().find_map(|record| {
            if let Record::Certificate(certificate) = record {
                return Some(certificate.clone());
            }
            None
        });
        Self {
            index: world.indexed(&story).0,
            world,
            certificate: certificate.expect("a block is sealed"),
            shared_leases: SharedLeases::default(),
            clock: Clock::start(),
        }
    }

    /// A newcomer fetches the snapshot of the checkpoint block at `block`, and no other any more.
    fn fetch(&self, block: u64) {
        let (newcomer, now) = (MemberId(Digest([7; 32])), self.clock.now());
        self.shared_leases.hold(now, newcomer, &snapshot(block).0);
    }

    /// Whether the member starts, where its chain ends with `tip`.
    fn starts(&self, tip: u64) -> Result<(), NodeError> {
        let block = self.index.block_at(Height(tip)).expect("it is read");
        fits_checkpoints(&self.index, &block.expect("it is there").header)
    }

    /// The snapshot that the checkpoint block at `block` names is taken, and a block behind that is
    /// certified. Gives as [`Ground::certified`].
    fn checkpoint(&self, block: u64) -> (Vec<u64>, Option<u64>) {
        self.take(block);
        self.certified(block + 1)
    }

    fn take(&self, block: u64) {
        let (taken, manifest) = snapshot(block);
        let listed = self.index.snapshot_store().list(taken, manifest);
        listed.expect("it is written");
    }

    /// The certificate of the block at `height` comes to a member that started below it: the
    /// snapshots that are kept then, by their checkpoint blocks, and that up to which blocks go.
    fn certified(&self, height: u64) -> (Vec<u64>, Option<u64>) {
        let (checkpointer, noted) = self.checkpointer(height - 1);
        let shared_status = Arc::clone(&checkpointer.shared_status);
        // Nothing waits in it: who takes the first is done with what a start does.
        let (works, waiting) = sync_channel(0);
        thread::scope(|scope| {
            scope.spawn(move || checkpointer.run(&waiting, || ()));
            works.send(CheckpointWork::Resaved).expect("it runs");
            let Certified {
                header,
                certificate,
            } = self.at(height);
            shared_status.applied(&header, header.digest(), None);
            shared_status.certified(&certificate);
            for work in [CheckpointWork::Certified, CheckpointWork::Resaved] {
                works.send(work).expect("it runs");
            }
            drop(works);
        });
        self.outcome(&noted)
    }

    /// Lets the checkpointer idle after the block at `height`, and checks that it reports no
    /// failure.
    fn idle(&self, height: u64) -> (Vec<u64>, Option<u64>) {
        let (mut checkpointer, noted) = self.checkpointer(height);
        checkpointer.on_idle();
        let findings = checkpointer.shared_status.findings.read();
        assert!(findings.is_empty(), "{findings:?}");
        self.outcome(&noted)
    }

    fn checkpointer(&self, height: u64) -> (Checkpointer, Receiver<Vec<TableNote>>) {
        let (notes, noted) = sync_channel(8);
        let (to_replica, _told) = wakeup::waking_queue(&Arc::default(), 8);
        let checkpointer = Checkpointer {
            index: Arc::clone(&self.index),
            shared_status: self.shared_status(height),
            to_replica,
            notes,
            rules: self.world.genesis.parameters.checkpoints,
            span: 16,
            retention: Retention {
                checkpoints: 1,
                blocks: Some(0),
            },
            recent_blocks: crate::replica::recent_blocks::RecentBlocks::default(),
            shared_leases: self.shared_leases.clone(),
            clock: self.clock,
            scrubber: Default::default(),
            last: None,
        };
        (checkpointer, noted)
    }

    /// Returns the retained snapshots and the requested floor, as heights of checkpoint blocks.
    fn outcome(&self, noted: &Receiver<Vec<TableNote>>) -> (Vec<u64>, Option<u64>) {
        let block_of = |height: Height| height.0 + 2;
        let kept = self.index.snapshot_store().held().into_iter();
        let floor = |note| {
            if let TableNote::Prune { floor, .. } = note {
                return Some(block_of(floor));
            }
            None
        };
        let floors = noted.try_iter().flatten().filter_map(floor);
        let kept = kept.map(|held| block_of(held.taken.height)).collect();
        (kept, floors.last())
    }

    /// The block at `height`, certified.
    fn at(&self, height: u64) -> Certified {
        let block = self.index.block_at(Height(height)).expect("it is read");
        let header = block.expect("it is there").header;
        let mut certificate = self.certificate.clone();
        certificate.ballot.height = header.height;
        certificate.ballot.digest = header.digest();
        Certified {
            header,
            certificate,
        }
    }

    /// What a member shows whose newest block, a certified one, is that at `height`.
    fn shared_status(&self, height: u64) -> Arc<SharedStatus> {
        let certified = self.at(height);
        let tip = Tip {
            digest: certified.header.digest(),
            header: certified.header.clone(),
        };
        let genesis = &self.world.genesis;
        let register = Arc::clone(Ledger::genesis(genesis).register());
        let view = genesis.view().expect("a founder makes a view");
        let overview = overview(&[], 1);
        Arc::new(SharedStatus::new(
            tip,
            register,
            view,
            Some(certified),
            overview,
        ))
    }
}

#[test]
fn a_snapshot_that_a_newcomer_fetches_stays_with_the_log_above_it_as_long_as_it_does() {
    let ground = Ground::new();
    assert_eq!(ground.checkpoint(8), (vec![8], Some(8)));
    assert_eq!(ground.checkpoint(16), (vec![16], Some(16)));
    ground.fetch(16);
    assert_eq!(ground.checkpoint(24), (vec![16, 24], Some(16)));
    assert_eq!(ground.checkpoint(32), (vec![16, 24, 32], Some(16)));
    // It has it, or takes another: the lease on the old one ends.
    ground.fetch(32);
    assert_eq!(ground.checkpoint(40), (vec![32, 40], Some(32)));
}

#[test]
fn pruning_resumes_without_another_checkpoint_when_a_lease_ends() {
    let ground = Ground::new();
    ground.checkpoint(8);
    ground.fetch(8);
    assert_eq!(ground.checkpoint(40), (vec![8, 40], Some(8)));
    ground.fetch(40);
    assert_eq!(ground.idle(BLOCKS), (vec![8, 40], Some(40)));

    // The index forgets the blocks, as if another thread had carried out that request. The missing
    // block at the floor is no failure, and the old snapshot goes although no log file has expired.
    let floor = snapshot(40).0.height;
    let place = ground.index.block_place(floor).expect("it is read");
    ground.index.committed(place.expect("it is logged"), floor);
    assert_eq!(ground.index.first_block().ok(), Some(Some(floor.next())));
    assert_eq!(ground.idle(BLOCKS), (vec![40], None));
}

#[test]
fn a_member_starts_only_where_its_snapshots_are_the_certified_ones() {
    // The chain ends with the checkpoint block, behind it, and behind later ones.
    for (tip, block) in [(40, 40), (39, 32), (40, 24)] {
        let ground = Ground::new();
        ground.starts(tip).expect("it has none");
        let (taken, manifest) = snapshot(block);
        let snapshot_store = ground.index.snapshot_store();
        snapshot_store
            .list(taken, manifest.clone())
            .expect("it is written");
        ground.starts(tip).expect("it is the certified one");
        let state = Digest([9; 32]);
        let other = Taken { state, ..taken };
        snapshot_store.list(other, manifest).expect("it is written");
        let refused = ground.starts(tip).expect_err("it is another").to_string();
        let says = format!(
            "snapshot at height {} differs from the certified one",
            taken.height
        );
        assert!(refused.contains(&says), "{tip}, {block}: {refused}");
    }
}

#[test]
fn what_newcomers_need_stays_until_a_certified_block_names_the_checkpoint() {
    let ground = Ground::new();
    ground.take(8);
    // Until another block follows, a newcomer hears of no checkpoint and needs all blocks.
    assert_eq!(ground.certified(8), (vec![8], None));
    assert_eq!(ground.certified(9), (vec![8], Some(8)));
    ground.take(16);
    assert_eq!(ground.certified(16), (vec![8, 16], Some(8)));
    assert_eq!(ground.certified(17), (vec![16], Some(16)));
}

#[test]
fn a_block_from_before_a_restart_is_certified_after_it() {
    let ground = Ground::new();
    let (shared_status, next) = (ground.shared_status(8), ground.at(9));
    shared_status.restore(Vec::new(), vec![next.header]);
    shared_status.certified(&next.certificate);
    let newest = shared_status.newest_certified().expect("it is certified");
    assert_eq!(newest.header.height, Height(9));
}

#[test]
fn snapshots_that_one_certificate_covers_are_all_proved() {
    let ground = Ground::new();
    ground.take(8);
    ground.take(16);
    // The next one names the first of them alone.
    assert_eq!(ground.certified(16), (vec![8, 16], Some(8)));
}
