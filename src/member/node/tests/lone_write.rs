//! Guards the number of syncs and frames that one write costs on an otherwise idle ledger.

use consortium_blocks::Parameters;
use consortium_committee::Height;

use crate::testing::{PATIENCE, executed, put, start_many, stop};
use crate::{Node, Promise};

/// Gossip, or a member that is slow for a moment, changes the costs of some writes. One among this
/// many must be undisturbed.
const WRITES_MAX: u64 = 500;

/// The sums over all members.
#[derive(Clone, Copy, Debug, Default)]
struct Costs {
    syncs: u64,
    frames: u64,
    accepts: u64,
}

impl Costs {
    /// The batch goes to the leader, and its PROPOSE to three members. Each member then syncs its
    /// WRITE and its PERSIST, and sends both to three others. On a busy machine, members can also
    /// give up waiting for the last WRITE, and send an ACCEPT.
    fn are_those_of_an_undisturbed_write(&self) -> bool {
        let votes = 4 * 2 + self.accepts;
        self.syncs == votes && self.frames == 1 + 3 + 3 * votes
    }
}

/// Waits until every member has the certificate of `height`, and returns their costs so far.
async fn costs_until(nodes: &[Node], height: Height) -> Costs {
    let mut costs = Costs::default();
    for node in nodes {
        let mut positions = node.shared_status.position();
        let certified = positions.wait_for(|position| position.certified >= height);
        let certified = tokio::time::timeout(PATIENCE, certified).await;
        certified.expect("in time").expect("it runs");

        costs.accepts += node.handle().overview().rounds.accepts;
        costs.syncs += node.handle().parts.counts.log.syncs();
        for peer in node.net.stats().peers.values() {
            costs.frames += peer.votes.sent + peer.bulk.sent;
        }
    }
    costs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lone_write_takes_one_sync_and_three_frames_for_each_vote() {
    let (_folder, nodes) = start_many(4, Parameters::default());
    let first = put(&nodes[0], 0, 0, Promise::Durable).await;
    let mut before = costs_until(&nodes, executed(&first).height).await;

    let follows = |node: &&Node| node.handle().overview().role == "follower";
    let mut seen = Vec::new();
    while !seen
        .last()
        .is_some_and(Costs::are_those_of_an_undisturbed_write)
    {
        let sequence = seen.len() as u64 + 1;
        assert!(sequence <= WRITES_MAX, "{seen:?}");

        let follower = nodes.iter().find(follows).expect("three members follow");
        let settlement = put(follower, sequence, 0, Promise::Durable).await;
        let after = costs_until(&nodes, executed(&settlement).height).await;
        seen.push(Costs {
            syncs: after.syncs - before.syncs,
            frames: after.frames - before.frames,
            accepts: after.accepts - before.accepts,
        });
        before = after;
    }

    nodes.into_iter().for_each(stop);
}
