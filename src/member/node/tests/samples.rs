//! Tests members on loopback whose committee is a random sample (`src/committee/README.md`).

use consortium_blocks::Body;
use consortium_committee::{Height, MemberId};
use consortium_datadir::init::member_dir;
use consortium_testing::tiered;

use crate::testing::{PATIENCE, put, start_many, stop, verified_in};
use crate::{Node, Promise};

/// Who was drawn for each view by a beacon, as the member's disk has it.
fn drawn(node: &Node) -> Vec<Vec<MemberId>> {
    let handle = node.handle();
    let heights = (1..=handle.tip().header.height.0).map(Height);
    let body = |height| {
        handle
            .block(height)
            .expect("readable")
            .map(|block| block.body)
    };
    let drawn = heights.filter_map(|height| match body(height) {
        Some(Body::Assemble(body)) => body.beacon.map(|_| body.committee),
        _ => None,
    });
    drawn.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sample_of_the_members_is_drawn_by_a_beacon_for_each_view() {
    let (folder, nodes) = start_many(5, super::sampling(100_000));
    let draws = async {
        for sequence in 1.. {
            let node = &nodes[usize::try_from(sequence).expect("small") % nodes.len()];
            put(node, sequence, 1, Promise::Durable).await;
            if sequence % 4 == 0 && drawn(&nodes[0]).len() >= tiered(1, 3) {
                break;
            }
        }
    };
    let patience = tokio::time::timeout(PATIENCE, draws);
    patience.await.expect("draws in time");
    let drawn = drawn(&nodes[0]);
    assert!(drawn.iter().all(|seats| seats.len() == 4), "{drawn:?}");
    nodes.into_iter().for_each(stop);
    for number in 0..tiered(1, 5) {
        verified_in(member_dir(folder.path(), number));
    }
}
