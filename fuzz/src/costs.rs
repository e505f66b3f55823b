//! Searches for the operation of `records` that costs the most for its size, on format 3.
//!
//! The first items of an input build a state, because an operation is costly only together with
//! the data that it touches. Every other item is an operation, which executes in its own block.
//! The target asserts two things about it. Its counted work must be within the bound for its size,
//! and its allocations must be in proportion to that work, so that no cost goes uncounted.
//!
//! libFuzzer keeps an input only if it reaches new code. Each doubling of the cost per byte
//! therefore has its own branch, which steers the search towards costlier operations.

use std::hint::black_box;
use std::sync::Arc;

use consortium::application::records::{
    Condition, OPERATION_WORK, Operation, Records, Rules, Transaction, WORK_PER_BYTE, Who,
};
use consortium::application::{Application, Block, LedgerRules, Signer, Signers, kv};
use consortium::crypto::{Digest, PublicKey};

use crate::budget::{self, Allowance, Budget, Cost};
use crate::{Run, Target, input};

/// The fuzz target that searches for costly operations.
pub const COSTS: Target = Target {
    name: "costs",
    budget: Budget {
        fixed: Cost {
            peak_bytes: 1 << 20,
            allocated_bytes: 2 << 20,
            time_ns: 200_000_000,
        },
        per_byte: Cost {
            peak_bytes: 96,
            allocated_bytes: 2048,
            time_ns: 50_000,
        },
    },
    seeds,
    body,
};

/// If this bit of an item's tag is set, the item stores values under the prefix in its payload.
/// The next three bits give the number of keys, and the following three the size of the values.
const FILLS: u8 = 1;
/// If this bit of an operation's tag is set, the members have voted for the operation.
const IS_VOTED: u8 = 2;

/// The most that an input stores, which is enough to reach the bound on an operation's work.
const STORED_BYTES_MAX: usize = 8 << 20;
/// The allocations that any block may cause, for example to copy the paths to the roots.
const ALLOCATED_BYTES_FIXED: u64 = 128 << 10;
/// The allocations for each byte of counted work. A long value is copied by several layers, and a
/// short row causes copies of the inner pages above it.
const ALLOCATED_PER_WORK: u64 = 16;
/// The allocations for each byte of the operation.
const ALLOCATED_PER_BYTE: u64 = 64;

fn body(input: &[u8]) -> Run {
    let (mut records, mut allowance) = (Records::new(), Allowance::default());
    let (mut stored, mut is_accepted) = (0, false);
    for item in input::items(input) {
        if item.tag & FILLS != 0 {
            let count = 1_u16 << ((item.tag >> 1) & 7);
            let value = vec![item.tag; 7 << (2 * ((item.tag >> 4) & 7))];
            for number in 0..count {
                let (key, value) = (&key(item.payload, number)[..], &value[..]);
                stored += key.len() + value.len() + 1024;
                if let (Ok(put), ..=STORED_BYTES_MAX) =
                    (kv::Operation::Put { key, value }.to_bytes(), stored)
                {
                    execute(&mut records, &put, false);
                    allowance.generated_bytes += put.len() as u64 + 100;
                }
            }
            continue;
        }
        let size = item.payload.len() as u64;
        let (code, cost) =
            budget::measure(|| execute(&mut records, item.payload, item.tag & IS_VOTED != 0));
        let work = records.counted_work();
        // These operations start removals, which have their own bound for each block.
        let may_remove = item.tag & IS_VOTED != 0
            || matches!(
                Operation::from_bytes(item.payload),
                Ok(Operation::ClaimSpace(..))
            );
        assert!(
            may_remove || work <= OPERATION_WORK + WORK_PER_BYTE * size,
            "an operation of {size} bytes did {work} bytes of work"
        );
        assert!(
            cost.allocated_bytes
                <= ALLOCATED_BYTES_FIXED + ALLOCATED_PER_WORK * work + ALLOCATED_PER_BYTE * size,
            "an operation of {size} bytes with {work} bytes of counted work cost {cost:?}"
        );
        reward::<0>(work / (size + 1));
        reward::<1>(cost.allocated_bytes / (work + size + 1));
        allowance.reread_bytes += work;
        allowance.generated_bytes += 100;
        is_accepted |= code == 0;
        // A removal that goes on would count towards the next operation.
        if records.reader().usage().removals > 0 {
            break;
        }
    }
    Run {
        is_accepted,
        allowance,
    }
}

fn key(prefix: &[u8], number: u16) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

/// Executes a block with one operation, and returns its result code.
fn execute(records: &mut Records, operation: &[u8], is_voted: bool) -> u16 {
    let (key, member) = (PublicKey(Digest([1; 32])), Arc::<str>::from("alice"));
    let members = Arc::new([Arc::clone(&member)].into());
    let signer = if is_voted {
        Signer::Vote
    } else {
        Signer::Member { key, member }
    };
    let signers = Signers::new(vec![signer], members).under(LedgerRules::new(3, 0));
    let height = records.height() + 1;
    let block = Block {
        height,
        timestamp_us: height,
        operations: &[operation],
        sealed: true,
    };
    let code = records.execute_signed(&block, &signers).results[0].code;
    records.drain_changes();
    records.release(height);
    code
}

/// Takes a separate branch for each power of two that `ratio` reaches. Each `MEASURE` has its own
/// copy of the branches.
fn reward<const MEASURE: u8>(ratio: u64) {
    macro_rules! branches {
        ($($power:literal)*) => {
            $(if ratio >> $power > 0 {
                black_box((MEASURE, $power));
            })*
        };
    }
    branches!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20);
}

fn seeds() -> Vec<Vec<u8>> {
    let encoded = |operation: Operation| operation.to_bytes().expect("a valid operation");
    let keys = || (0..8).map(|number| key(b"k", number));
    let deletes = keys().fold(Transaction::default(), Transaction::delete);
    let checks = keys().fold(Transaction::default(), |all, key| {
        all.only_if(key, Condition::Version(2))
    });
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    let (deletes, checks) = (
        encoded(Operation::Transact(deletes)),
        encoded(Operation::Transact(checks)),
    );
    let get = kv::Operation::Get { key: &key(b"k", 0) }
        .to_bytes()
        .expect("a valid operation");
    let create = encoded(Operation::CreateSpace("k".into(), rules.clone()));
    let claim = encoded(Operation::ClaimSpace("k".into(), rules));
    let remove = encoded(Operation::RemoveAccount("alice".into()));
    let operations: [&[(u8, &[u8])]; 4] = [
        &[(0, &get), (0, &checks)],
        &[(0, &deletes), (0, &create)],
        &[(0, &deletes), (0, &claim)],
        &[(IS_VOTED, &remove)],
    ];
    // Two versions of eight keys, with short and with long values.
    let fills = [2, 7].map(|size| [(FILLS | 3 << 1 | size << 4, &b"k"[..]); 2]);
    let inputs = fills
        .iter()
        .flat_map(|fill| operations.map(|then| [fill, then].concat()));
    let encode = |items: Vec<(u8, &[u8])>| {
        let mut input = Vec::new();
        for (tag, payload) in items {
            input::push(&mut input, tag, payload);
        }
        input
    };
    inputs.map(encode).collect()
}
