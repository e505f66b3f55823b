//! Fuzzes the parser of a submission's binary body, which is one signed group or a bundle.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::{Bounds, GROUP_TRANSACTIONS_MAX, SignedGroup, Transaction, codec};
use consortium_committee::Height;
use consortium_crypto::Digest;

use crate::budget::{Budget, Cost};
use crate::fixture::{CLIENT, KEYS, put};
use crate::{Run, Target};

// The parser is private to `consortium-api`, and uses nothing else from that crate.
#[path = "../../src/api/server/signed_body.rs"]
mod parser;

/// The fuzz target that parses the binary bodies of `POST /v1/transactions`.
pub const BUNDLES: Target = Target {
    name: "bundles",
    budget: Budget {
        fixed: Cost {
            peak_bytes: Budget::PARSER.fixed.peak_bytes + RESERVED_BYTES_MAX,
            allocated_bytes: Budget::PARSER.fixed.allocated_bytes + RESERVED_BYTES_MAX,
            ..Budget::PARSER.fixed
        },
        ..Budget::PARSER
    },
    seeds,
    body,
};

/// The memory that the decoder reserves for a group that claims more transactions than it has. The
/// first such group ends the parsing.
const RESERVED_BYTES_MAX: u64 = 1 << 20;

/// These are small, so that the fuzzer can exceed them.
const BOUNDS: Bounds = Bounds {
    transaction_bytes_max: 64,
    batch_bytes_max: 4 << 10,
};

fn body(input: &[u8]) -> Run {
    let Ok(groups) = parser::read_groups(&Bytes::copy_from_slice(input)) else {
        return Run::accepted_if(false);
    };
    assert!((1..=GROUP_TRANSACTIONS_MAX).contains(&groups.len()));
    let encoded: Vec<u8> = groups.iter().flat_map(codec::encode).collect();
    assert_eq!(encoded, input);
    for group in groups.iter().filter(|group| group.shares_signature()) {
        if let Ok((opened, _)) = group.open(&Digest::ZERO, &BOUNDS) {
            assert_eq!(opened.transactions.len(), 1);
        }
    }
    let Ok(sequences) = parser::sequences(&groups, &BOUNDS) else {
        return Run::accepted_if(false);
    };
    if groups.len() > 1 {
        assert_eq!(BTreeSet::from_iter(&sequences).len(), groups.len());
        for (group, sequence) in groups.iter().zip(sequences) {
            assert_eq!(group.client, groups[0].client);
            let transactions = group.transactions(&BOUNDS).expect("the group was checked");
            assert!(transactions.iter().map(|it| it.sequence).eq([sequence]));
        }
    }
    Run::accepted_if(true)
}

/// Returns a group of two transactions, and small and large bundles with either form of signature.
fn seeds() -> Vec<Vec<u8>> {
    let signer = &KEYS[CLIENT].identity;
    let transaction = |sequence: u64| Transaction {
        sequence,
        expiry: Height(1_000),
        operation: put(b"key", b"value").into(),
    };
    let group = |sequences: &[u64]| {
        let transactions = Vec::from_iter(sequences.iter().copied().map(transaction));
        codec::encode(&SignedGroup::sign(&Digest::ZERO, signer, &transactions))
    };
    let shared = |count: u64| -> Vec<u8> {
        let transactions = Vec::from_iter((0..count).map(transaction));
        let groups = SignedGroup::sign_together(&Digest::ZERO, signer, &transactions, &[0; 32]);
        groups.iter().flat_map(codec::encode).collect()
    };
    let bundle = |count: u64| -> Vec<u8> { (0..count).flat_map(|it| group(&[it])).collect() };
    let most = GROUP_TRANSACTIONS_MAX as u64;
    vec![
        group(&[1, 2]),
        bundle(3),
        bundle(most),
        shared(3),
        shared(32),
    ]
}
