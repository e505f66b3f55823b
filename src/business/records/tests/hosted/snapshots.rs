//! A member stores the pieces of a snapshot, and the state that a successor ledger inherits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consortium_application::{Application, Block, Paged, Piece, Pieces, kv};
use consortium_blocks::{Genesis, Predecessor};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::PredecessorState;
use consortium_datadir::store::snapshot_store::{self, SnapshotStore};
use consortium_records::Records;
use consortium_replica::snapshot::Whole;
use consortium_replica::{Executed, Ledger, ledger};

fn golden_genesis() -> Genesis {
    let genesis = Genesis::from_json(include_str!("../../../../../tests/golden/genesis.json"));
    genesis.expect("the frozen document")
}

#[test]
fn reusing_the_previous_pieces_gives_the_same_snapshot_even_after_they_were_deleted() {
    const SEGMENT_BYTES: usize = 8 << 10;
    let ledger = Ledger::genesis(&golden_genesis());
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let open = |folder: &tempfile::TempDir| SnapshotStore::open(folder.path(), &|| true);
    let [reusing, plain] = folders.each_ref().map(|it| open(it).expect("it opens"));
    let take = |snapshot_store: &SnapshotStore, pieces: Pieces| {
        let whole = Whole {
            base: ledger::Base {
                parts: ledger.parts().clone(),
                register: ledger.register().clone(),
                ids: ledger.id_chunks(),
            },
            memory: std::iter::empty::<(ledger::Name, Executed)>(),
            pieces,
            application: Digest([7; 32]),
        };
        let taken = snapshot_store.take(whole, SEGMENT_BYTES, Duration::ZERO, &|| true);
        taken.expect("nothing fails")
    };
    let mut records = Records::new();
    for (height, keys) in [(1, 0..500_u32), (2, 250..260), (3, 0..0)] {
        let put = |key: u32| {
            let (key, value) = (&key.to_be_bytes()[..], &[height as u8; 200][..]);
            kv::Operation::Put { key, value }
                .to_bytes()
                .expect("within bounds")
        };
        let operations = Vec::from_iter(keys.map(put));
        records.execute(&Block {
            height,
            timestamp_us: height,
            operations: &Vec::from_iter(operations.iter().map(Vec::as_slice)),
            sealed: true,
        });
        if height == 3 {
            snapshot_store::keep(&reusing, &BTreeSet::new()).expect("deleted");
        }
        let chunks = records.snapshot(SEGMENT_BYTES).chunks.map(Piece::from);
        let taken = take(&reusing, records.pieces(SEGMENT_BYTES));
        assert_eq!(taken, take(&plain, Box::new(chunks)));
        for leaf in reusing.at(taken.height).expect("listed").manifest.leaves() {
            reusing.segment(leaf).expect("it is stored");
        }
    }
}

#[test]
fn inherited_records_that_do_not_fit_into_the_cache_are_verified() {
    let puts = Vec::from_iter((0..100).map(|key| {
        let put = kv::Operation::Put {
            key: &[key],
            value: &[7; 100 << 10],
        };
        put.to_bytes().expect("within bounds")
    }));
    let mut records = Records::new();
    records.execute(&Block {
        height: 7,
        timestamp_us: 1,
        operations: &Vec::from_iter(puts.iter().map(Vec::as_slice)),
        sealed: true,
    });
    let records = Arc::new(records);
    let carried = PredecessorState::capture(&Ledger::genesis(&golden_genesis()), records.clone());
    let mut genesis = golden_genesis();
    genesis.parameters.application = "records".into();
    genesis.successor_of = Some(Predecessor {
        chain: Digest([1; 32]),
        height: Height(7),
        digest: Digest([2; 32]),
        state_digest: carried.digest("records", &*records),
    });

    let folder = tempfile::tempdir().expect("a folder");
    let document = folder.path().join("genesis.json");
    carried
        .write(&PredecessorState::path(&document), &mut drop)
        .expect("it is new");
    let loaded = PredecessorState::load(&genesis, &document, || Box::new(Records::new()));
    assert!(loaded.expect("it fits").is_some());
}
