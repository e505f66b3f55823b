//! Tests members on loopback whose committee is a random sample (`src/committee/README.md`).

use consortium_blocks::{Body, Parameters, ViewRules};
use consortium_committee::{Height, MemberId, Risk};
use consortium_datadir::init::member_dir;
use consortium_testing::tiered;

use crate::testing::{PATIENCE, prepare_as, put, start_all, verified_in};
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
    let folder = tempfile::tempdir().expect("a temporary folder");
    let views = ViewRules {
        rotation_blocks: 8,
        everyone_below: 5,
        risk: Risk {
            byzantine_ppm: 100_000,
            crashed_ppm: 0,
            ..ViewRules::default().risk
        },
        ..ViewRules::default()
    };
    let parameters = Parameters {
        views,
        ..Parameters::default()
    };
    let (sockets, _) = prepare_as(folder.path(), 5, 0, parameters);
    let nodes = start_all(folder.path(), sockets);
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
    for node in nodes {
        node.shutdown().expect("a clean end");
    }
    let verdicts = (0..tiered(1, 5)).map(|number| verified_in(member_dir(folder.path(), number)));
    let verdicts: Vec<_> = verdicts.map(|verified| verified.faults).collect();
    assert_eq!(verdicts, vec![Vec::new(); tiered(1, 5)]);
}
