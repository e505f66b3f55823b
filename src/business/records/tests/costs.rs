//! Guards the work that `records` does for each put of a large block. The counts do not depend on
//! the machine. The example `puts` prints them for other loads.
//!
//! Each load runs with the two trees of format 4, and with the one tree of format 7.

use super::workload::{Order, Workload};
use super::*;

/// Random new keys in a state that is about eight times as large as the cache.
const RANDOM: Workload = Workload {
    keys: 24_000,
    puts: 2_000,
    order: Order::New,
    value_bytes: 512,
    puts_per_block: 200,
    puts_per_operation: 1,
    format: 4,
    has_removed_key: false,
    cache_bytes: Some(2 << 20),
    blocks_per_save: 5,
};

/// The most that a put may cost on average. Each limit is about 5% above the measured count.
struct CostsMax {
    hashed_bytes: f64,
    allocations: f64,
    allocated_bytes: f64,
    written_bytes: f64,
    reads: f64,
    /// Nothing announces the pages that every block scans for expired rows, nor a small neighbour
    /// that is joined.
    unannounced_reads: f64,
}

fn with_one_tree(workload: Workload) -> Workload {
    Workload {
        format: 7,
        ..workload
    }
}

fn assert_within(workload: Workload, most: CostsMax) {
    let costs = workload.run(&mut Records::new());
    let checks = [
        ("hashed bytes", costs.hashed_bytes, most.hashed_bytes),
        ("allocations", costs.allocations, most.allocations),
        (
            "allocated bytes",
            costs.allocated_bytes,
            most.allocated_bytes,
        ),
        ("written bytes", costs.written_bytes, most.written_bytes),
        ("reads", costs.reads, most.reads),
        (
            "unannounced reads",
            costs.unannounced_reads,
            most.unannounced_reads,
        ),
    ];
    let each = checks.map(|(name, total, most)| (name, total as f64 / workload.puts as f64, most));
    let is_within = each.iter().all(|(_, count, most)| count <= most);
    assert!(
        is_within,
        "the counts for each put, and their limits: {each:?}"
    );
}

#[test]
fn ascending_keys_stay_within_their_budgets() {
    let workload = Workload {
        keys: 1_000,
        order: Order::Sorted,
        cache_bytes: None,
        ..RANDOM
    };
    let most = CostsMax {
        hashed_bytes: 2_160.0,
        allocations: 4.4,
        allocated_bytes: 8_150.0,
        written_bytes: 0.0,
        reads: 0.0,
        unannounced_reads: 0.0,
    };
    assert_within(workload, most);

    let most = CostsMax {
        hashed_bytes: 770.0,
        allocations: 2.8,
        allocated_bytes: 3_050.0,
        written_bytes: 0.0,
        reads: 0.0,
        unannounced_reads: 0.0,
    };
    assert_within(with_one_tree(workload), most);
}

#[test]
fn random_keys_stay_within_their_budgets() {
    let most = CostsMax {
        hashed_bytes: 6_690.0,
        allocations: 17.2,
        allocated_bytes: 19_500.0,
        written_bytes: 4_630.0,
        reads: 1.54,
        unannounced_reads: 0.067,
    };
    assert_within(RANDOM, most);

    let most = CostsMax {
        hashed_bytes: 1_400.0,
        allocations: 10.8,
        allocated_bytes: 6_500.0,
        written_bytes: 4_250.0,
        reads: 0.99,
        unannounced_reads: 0.063,
    };
    assert_within(with_one_tree(RANDOM), most);
}

#[test]
fn random_keys_in_transactions_after_a_removal_stay_within_their_budgets() {
    let workload = Workload {
        puts_per_operation: 50,
        has_removed_key: true,
        ..RANDOM
    };
    let most = CostsMax {
        hashed_bytes: 6_670.0,
        allocations: 21.8,
        allocated_bytes: 21_000.0,
        written_bytes: 4_610.0,
        reads: 1.53,
        unannounced_reads: 0.053,
    };
    assert_within(workload, most);

    let most = CostsMax {
        hashed_bytes: 1_400.0,
        allocations: 15.6,
        allocated_bytes: 8_000.0,
        written_bytes: 4_220.0,
        reads: 0.98,
        unannounced_reads: 0.048,
    };
    assert_within(with_one_tree(workload), most);
}

#[test]
fn overwrites_stay_within_their_budgets() {
    let workload = Workload {
        order: Order::Old,
        ..RANDOM
    };
    let most = CostsMax {
        hashed_bytes: 8_110.0,
        allocations: 27.5,
        allocated_bytes: 23_100.0,
        written_bytes: 6_030.0,
        reads: 1.75,
        unannounced_reads: 0.047,
    };
    assert_within(workload, most);

    let most = CostsMax {
        hashed_bytes: 2_330.0,
        allocations: 21.8,
        allocated_bytes: 10_100.0,
        written_bytes: 5_840.0,
        reads: 1.19,
        unannounced_reads: 0.101,
    };
    assert_within(with_one_tree(workload), most);
}

#[test]
fn overwrites_that_drop_the_oldest_version_stay_within_their_budgets() {
    let workload = Workload {
        keys: 1_500,
        puts: 24_000,
        order: Order::Old,
        puts_per_block: 100,
        cache_bytes: Some(1 << 20),
        ..RANDOM
    };
    let most = CostsMax {
        hashed_bytes: 8_650.0,
        allocations: 33.4,
        allocated_bytes: 19_800.0,
        written_bytes: 7_260.0,
        reads: 2.6,
        unannounced_reads: 0.196,
    };
    assert_within(workload, most);

    let most = CostsMax {
        hashed_bytes: 2_430.0,
        allocations: 29.8,
        allocated_bytes: 13_300.0,
        written_bytes: 7_360.0,
        reads: 2.46,
        unannounced_reads: 0.098,
    };
    assert_within(with_one_tree(workload), most);
}
