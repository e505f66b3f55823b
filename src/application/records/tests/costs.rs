//! Guards the work that `records` does for each put of a large block: how often it allocates
//! memory, and how many bytes it hashes. Both counts are independent of the machine.

use consortium_crypto::hashed_bytes_in_thread;

use super::*;

const PUTS: u64 = 1_000;
const VALUE_BYTES: u64 = 500;
/// A put makes about six allocations, so one more for each put exceeds this budget.
const ALLOCATIONS_MAX: u64 = 7 * PUTS;
/// The format requires hashing a value for its digest in the map, and again as part of its page.
/// The rest of the budget is for metadata and inner nodes, and is too small for a third pass.
const HASHED_BYTES_MAX: u64 = (2 * VALUE_BYTES + 750) * PUTS;

#[test]
fn a_put_of_a_new_key_stays_within_its_budgets_for_allocations_and_hashing() {
    let value = "v".repeat(VALUE_BYTES as usize);
    let operation = |number| bytes(&put(&format!("key-{number:08}"), &value));
    let operations: Vec<Vec<u8>> = (0..3 * PUTS).map(operation).collect();
    let operations: Vec<&[u8]> = operations.iter().map(Vec::as_slice).collect();
    let members = Arc::new(BTreeSet::from(["alice".into()]));
    let signers = Signers::new(vec![signer("alice"); PUTS as usize], members);
    let signers = signers.under(LedgerRules::new(3, 0));
    let (mut records, mut costs) = (Records::new(), (0, 0));
    // Only the last block counts, because the first ones allocate buffers that are reused.
    for (height, operations) in (1..).zip(operations.chunks(PUTS as usize)) {
        let block = Block {
            height,
            timestamp_us: height * SECOND,
            operations,
            sealed: true,
        };
        let hashed_before = hashed_bytes_in_thread();
        let memory = allocation_counter::measure(|| {
            let results = records.execute_signed(&block, &signers).results;
            assert!(results.iter().all(|outcome| outcome.code == 0));
        });
        costs = (memory.count_total, hashed_bytes_in_thread() - hashed_before);
    }
    let (allocations, hashed_bytes) = costs;
    assert!(allocations < ALLOCATIONS_MAX, "{allocations} allocations");
    assert!(hashed_bytes < HASHED_BYTES_MAX, "{hashed_bytes} bytes");
}
