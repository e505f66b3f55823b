//! A snapshot whose cutting ends with the process is not listed; the next one shares its segments.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use consortium_application::{Application, Block, Paged, Piece, Pieces, kv};
use consortium_blocks::Genesis;
use consortium_crypto::Digest;
use consortium_records::Records;
use consortium_replica::snapshot::{CutError, Whole};
use consortium_replica::{Executed, Ledger, ledger};
use consortium_storage::PackError;

use crate::store::snapshot_store::{self, SnapshotStore, SnapshotStoreError};

const PIECE: usize = 1 << 20;
const PIECES: u8 = 12;

#[test]
fn a_snapshot_is_cut_only_as_long_as_the_process_goes_on() {
    let folder = tempfile::tempdir().expect("a folder");
    let snapshot_store =
        SnapshotStore::open(folder.path(), &|| true).expect("an empty snapshot store opens");
    let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
    let ledger = Ledger::genesis(&genesis.expect("the frozen document"));
    let take = |should_continue: &dyn Fn() -> bool| {
        let whole = Whole {
            base: ledger::Base {
                parts: ledger.parts().clone(),
                register: ledger.register().clone(),
                ids: ledger.id_chunks(),
            },
            memory: std::iter::empty::<(ledger::Name, Executed)>(),
            pieces: (0..PIECES).map(|number| Bytes::from(vec![number; PIECE])),
            application: Digest([7; 32]),
        };
        snapshot_store.take(whole, PIECE, Duration::ZERO, should_continue)
    };

    let ended = take(&|| false);
    let is_ended = matches!(
        ended,
        Err(SnapshotStoreError::Cut(CutError::Sink(PackError::Ended)))
    );
    assert!(is_ended, "{ended:?}");
    assert!(
        snapshot_store.held().is_empty(),
        "half a snapshot is listed"
    );
    let stored = snapshot_store.packs().bytes();
    let all = u64::from(PIECES) * PIECE as u64;
    assert!(stored > 0 && stored < all, "{stored} of {all} bytes");

    let taken = take(&|| true).expect("nothing fails");
    assert_eq!(snapshot_store.held().len(), 1);
    assert!(taken.bytes > all, "{taken:?}");
    let whole = snapshot_store.packs().bytes();
    // What the first one stored is not stored again: records add a head to each, no piece.
    assert!((all..all + PIECE as u64).contains(&whole), "{whole} bytes");
}

#[test]
fn reusing_the_previous_pieces_gives_the_same_snapshot_even_after_they_were_deleted() {
    const SEGMENT_BYTES: usize = 8 << 10;
    let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
    let ledger = Ledger::genesis(&genesis.expect("the frozen document"));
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
