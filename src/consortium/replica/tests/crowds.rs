//! Tests that one block carries all the small clients that wait for their results.
//!
//! Each member answers its clients when their block is certified, and submits their next
//! transactions together, as a running member does. The members' clients return at different times.

use super::*;

const FRAME_COST: Span = Span(100);
const OPERATION_BYTES: usize = 512;
/// The delay until the first member's clients return, and between those of two members.
const RETURN: Span = Span(400);
const WARM_UP: Time = Time(100_000);
const END: Time = Time(400_000);

/// Runs a client for each key in `keys[member]`, and returns the sizes of the blocks in writes.
fn block_sizes(keys: &[Vec<usize>]) -> BTreeSet<u64> {
    let mut bench = Bench::new(fresh);
    let mut due = Vec::from_iter((0..).map(|member| Time(member * 3_000)).take(keys.len()));
    let mut pending: Vec<Option<Group>> = vec![None; keys.len()];
    let mut sequences = 1..;
    let mut executed = 0;
    let mut sizes = BTreeSet::new();

    while bench.now < END {
        for (member, keys) in keys.iter().enumerate() {
            let replica = &bench.replicas[member];
            let is_certified = replica.certified() == replica.ledger().height();
            let is_done = |group: &mut Group| is_certified && replica.recall(group).is_some();
            if pending[member].take_if(is_done).is_some() {
                due[member] = bench.now + Span(RETURN.0 * (member as u64 + 1));
            }

            if pending[member].is_none() && bench.now >= due[member] {
                for (key, sequence) in keys.iter().zip(&mut sequences) {
                    let group = submission_by(*key, sequence, vec![7; OPERATION_BYTES].into());
                    pending[member] = Some(group.1.clone());
                    bench.command(member, Command::Submit(group));
                }
            }
        }

        while bench.ring(bench.now) {}
        bench.deliver_one();
        bench.now = bench.now + FRAME_COST;

        let total = bench.replicas[0].ledger().tip().receipts.size;
        if total > executed && bench.now > WARM_UP {
            sizes.insert(total - executed);
        }
        executed = total;
    }
    sizes
}

#[test]
fn one_block_carries_all_clients_although_they_arrive_in_few_batches() {
    let keys = [vec![0, 0, 1, 1], vec![2, 2, 3, 3], vec![4, 4, 5, 5]];
    assert_eq!(block_sizes(&keys), [12].into());
}
