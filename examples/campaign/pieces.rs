//! Microbenchmarks for the steps on a member's hot path, each on one thread.
//!
//! The output is a Markdown table with the median of several rounds. Setup is not included in the
//! times.

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use consortium::application::kv::{Kv, Operation};
use consortium::application::{Application, Block};
use consortium::blocks::receipts::{Frontier, RECEIPT_BYTES, leaf_hash};
use consortium::blocks::{Batch, CheckedBatch, Parameters, SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::{Check, Digest, Domain, SecretKey, UnpackedKeys, Verifier};

const ROUNDS: usize = 9;
/// The number of transactions or signatures in one round.
const COUNT: usize = 1024;
/// How many blocks of [`COUNT`] puts fill the state before puts are timed.
const BLOCKS_BEFORE: u64 = 100;
const CHAIN: Digest = Digest([1; 32]);

pub(crate) fn run() -> String {
    let (secret, checks) = (SecretKey::from_seed([7; 32]), checks());
    let keys = UnpackedKeys::new([secret.public()]);
    let groups = groups(32);
    let batch = Bytes::from(codec::encode(&Batch { groups }));
    let bounds = Parameters::default().bounds();
    let mut frontier = Frontier::new();
    let sign = |check: &Check| {
        black_box(secret.sign(&check.statement));
    };
    let together = |checks| Verifier::ed25519().all_valid(checks);
    let by_table = |check| keys.verdict(check) == Some(true);
    let decode = || CheckedBatch::decode(batch.clone(), &CHAIN, &bounds).expect("a batch");
    let append = || (0..COUNT).for_each(|_| frontier.append(leaf_hash(&[0; RECEIPT_BYTES])));
    let rows = [
        ("create a signature", us(|| checks.iter().for_each(sign))),
        ("verify a single signature", check_us()),
        (
            "verify a seat's signature with a precomputed table",
            us(|| assert!(checks.iter().all(by_table))),
        ),
        (
            "verify a client's signature in a batch of 64",
            us(|| assert!(checks.chunks(64).all(together))),
        ),
        (
            "hash a transaction in its batch",
            us(|| Digest::of(Domain::Batch, &batch)),
        ),
        (
            "decode it, including the group and batch digests",
            us(decode),
        ),
        (
            "execute it on 100,000 entries, in a sealed block of 1,024",
            put_us(),
        ),
        ("append its receipt", us(append)),
    ];
    let rows = rows.map(|(piece, us)| format!("| {piece} | {us:.2} |\n"));
    format!("| step | µs |\n|---|---|\n{}", rows.concat())
}

/// Returns the microseconds that it takes to verify one client signature by itself.
pub(crate) fn check_us() -> f64 {
    let checks = checks();
    let holds = |c: &Check| Verifier::ed25519().is_valid(&c.key, &c.statement, &c.signature);
    us(|| assert!(checks.iter().all(holds), "it is signed"))
}

fn put_us() -> f64 {
    let heights = 1..=BLOCKS_BEFORE + ROUNDS as u64;
    let blocks: Vec<_> = heights
        .map(|height| (height, transactions(height)))
        .collect();
    let (mut blocks, mut kv) = (blocks.iter(), Kv::new());
    let mut execute = || {
        let (height, transactions) = blocks.next().expect("a block for each round");
        let operations: Vec<&[u8]> = transactions.iter().map(|one| &one.operation[..]).collect();
        let (height, operations) = (*height, &operations[..]);
        kv.execute(&Block {
            height,
            timestamp_us: height,
            operations,
            sealed: true,
        });
        kv.drain_changes();
        kv.release(height);
    };
    (0..BLOCKS_BEFORE).for_each(|_| execute());
    us(execute)
}

/// Returns the median time of `round` in microseconds, divided by [`COUNT`].
fn us<T>(mut round: impl FnMut() -> T) -> f64 {
    let mut times = [(); ROUNDS].map(|()| {
        let begun = Instant::now();
        black_box(round());
        begun.elapsed()
    });
    times.sort_unstable();
    times[ROUNDS / 2].as_secs_f64() * 1e6 / COUNT as f64
}

fn checks() -> Vec<Check> {
    groups(1).iter().map(|group| group.check(&CHAIN)).collect()
}

fn groups(size: usize) -> Vec<SignedGroup> {
    let secret = SecretKey::from_seed([7; 32]);
    let sign = |group| SignedGroup::sign(&CHAIN, &secret, group);
    let transactions = transactions(1);
    transactions.chunks(size).map(sign).collect()
}

/// Returns puts of 512 bytes, with keys that are unique to this height.
fn transactions(height: u64) -> Vec<Transaction> {
    let put = |sequence: u64| {
        let key = format!("{height:020}{sequence:020}");
        let (key, value) = (key.as_bytes(), &[b'x'; 463]);
        let operation = Operation::Put { key, value }.to_bytes();
        let operation = operation.expect("within bounds").into();
        Transaction {
            sequence,
            expiry: Height(height),
            operation,
        }
    };
    (0..COUNT as u64).map(put).collect()
}
