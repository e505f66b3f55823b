//! A snapshot whose cutting ends with the process is not listed; the next one shares its segments.

use std::time::Duration;

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_crypto::Digest;
use consortium_replica::snapshot::{CutError, Whole};
use consortium_replica::{Executed, Ledger, ledger};
use consortium_storage::PackError;

use crate::store::snapshot_store::{SnapshotStore, SnapshotStoreError};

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
