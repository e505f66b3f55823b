//! A tree whose older nodes went into tables proves what one in memory does.

use consortium_blocks::receipts::MemoryNodes;
use consortium_crypto::Domain;
use consortium_storage::Batch;

use super::*;
use crate::testing::open_redb;

fn leaf(index: u64) -> Digest {
    Digest::of(Domain::Audit, &index.to_le_bytes())
}

#[test]
fn a_tree_that_was_thinned_has_the_paths_of_old_and_new_leaves() {
    let dir = tempfile::tempdir().expect("a folder");
    let tables: Arc<dyn Tables> = Arc::from(open_redb(&dir.path().join("t")));
    let nodes = RecentNodes::new(Arc::clone(&tables));
    let mut log = ReceiptTree::resume(Frontier::new(), nodes);
    let mut stored = ReceiptTree::resume(Frontier::new(), ReceiptTiles::new(Arc::clone(&tables)));
    let mut whole = ReceiptTree::<MemoryNodes>::default();
    let size = 2 * LEAVES_KEPT + 77;
    // The tables lag behind, as they do under load.
    let lag = 1_000;
    for index in 0..size {
        log.append(leaf(index));
        whole.append(leaf(index));
        if index + lag < size {
            stored.append(leaf(index));
        }
    }
    let mut batch = Batch::new();
    stored.nodes_mut().drain_into(&mut batch).expect("rows");
    tables.commit(batch).expect("committed");
    log.nodes_mut().thin(stored.frontier().size());
    let kept: usize = log
        .nodes()
        .levels
        .iter()
        .map(|level| level.nodes.len())
        .sum();
    let most = usize::try_from(2 * LEAVES_KEPT + 3 * 64).expect("small");
    assert!(kept <= most, "{kept} nodes in memory");
    let near = |at: u64| [at, at + 1, at + 2];
    let places = [
        near(0),
        near(255),
        near(size - LEAVES_KEPT - 1),
        near(size - 3),
    ];
    let places: Vec<u64> = places.into_iter().flatten().collect();
    for of in [size - lag, size - 1, size] {
        let there: Vec<u64> = places.iter().copied().filter(|at| *at < of).collect();
        assert_eq!(log.inclusion_of(&there, of), whole.inclusion_of(&there, of));
        for at in there {
            assert_eq!(log.inclusion_proof(at, of), whole.inclusion_proof(at, of));
        }
    }
}
