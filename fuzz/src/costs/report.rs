//! Measures the costliest operations that the search has found, and the costliest blocks.
//!
//! The numbers cover only the application, with all pages in memory. A member also receives,
//! verifies and logs each operation, which costs a put as much as any other operation of its size.

use consortium_application::{Signer, kv};
use consortium_crypto::{Digest, PublicKey};
use consortium_records::{Operation, Records, Transaction};

use super::{KEYS_MAX, MEMBERS, Measured, PUTS, execute, measure, member, put, seeds};
use crate::budget::{self, Cost};

/// How often each input is measured. The shortest time counts, because the others include noise.
const ROUNDS: usize = 3;
/// The size at which a leader closes a block, and what each transaction adds to its operation.
const BLOCK_BYTES: usize = 2 << 20;
const TRANSACTION_BYTES: usize = 24;

/// Reads one kind of cost from a measurement.
type Metric = fn(&Cost) -> u64;
/// Builds the operation at an index of a block.
type MakeOperation<'a> = &'a dyn Fn(usize) -> Vec<u8>;

/// Returns a report on the seeds and on the inputs in `corpus`. Use an optimised build.
pub fn costs_report(corpus: Vec<Vec<u8>>) -> String {
    let inputs = seeds().into_iter().chain(corpus);
    let all: Vec<Measured> = inputs.flat_map(|input| fastest(&input)).collect();
    let mut lines = vec![format!("{} operations were measured.", all.len())];
    let measures: [(&str, Metric); 2] = [("time", |it| it.time_ns), ("memory", |it| it.peak_bytes)];
    for (name, of) in measures {
        lines.push(format!("The most {name} beyond that of {PUTS} puts:"));
        let mut sorted: Vec<&Measured> = all.iter().filter(|it| !it.is_removal).collect();
        sorted.sort_by_key(|it| of(&it.cost).saturating_sub(PUTS * of(&it.put)));
        lines.extend(sorted.into_iter().rev().take(3).map(described));
    }
    lines.push("Full blocks, in which every account submits the same kind of operation:".into());
    lines.extend(blocks());
    lines.join("\n") + "\n"
}

fn fastest(input: &[u8]) -> Vec<Measured> {
    let (mut best, _) = measure(input);
    for _ in 1..ROUNDS {
        for (best, other) in best.iter_mut().zip(measure(input).0) {
            best.cost.time_ns = best.cost.time_ns.min(other.cost.time_ns);
            best.put.time_ns = best.put.time_ns.min(other.put.time_ns);
        }
    }
    best
}

fn described(measured: &Measured) -> String {
    let Measured {
        operation,
        code,
        work,
        cost,
        put,
        ..
    } = measured;
    let what = match Operation::from_bytes(operation) {
        Ok(Operation::Transact(all)) => {
            let (conditions, changes) = (all.conditions.len(), all.changes.len());
            format!("transact of {conditions} conditions and {changes} changes")
        }
        Ok(_) | Err(_) => format!(
            "operation {}",
            hex::encode(&operation[..operation.len().min(8)])
        ),
    };
    let (bytes, work, cost, put) = (operation.len(), work >> 10, shown(cost), shown(put));
    format!("  {what}, {bytes} bytes, code {code}, {work} KiB of work: {cost} (a put: {put})")
}

fn shown(cost: &Cost) -> String {
    let (time_ms, peak_kib) = (cost.time_ns as f64 / 1e6, cost.peak_bytes >> 10);
    format!("{time_ms:.2} ms and {peak_kib} KiB")
}

/// Executes the blocks that reach each bound on a block's work, and two blocks of plain puts.
fn blocks() -> Vec<String> {
    let key = |kind: u8, number: usize| [&[kind], &(number as u32).to_be_bytes()[1..]].concat();
    let plain =
        |kind, number, bytes| put(&key(kind, number), &vec![7; bytes]).expect("it is valid");
    let transact = |kind, first: usize, count, step: usize| {
        let keys = (first * count..).take(count).map(|it| key(kind, it * step));
        let all = keys.fold(Transaction::default(), |all, key| all.put(key, ""));
        Operation::Transact(all).to_bytes().expect("it is valid")
    };
    let delete = |number| {
        let key = &key(b'l', number);
        kv::Operation::Delete { key }
            .to_bytes()
            .expect("it is valid")
    };
    let mut records = Records::new();
    for (kind, count, bytes) in [(b'l', 1_500, 128_000), (b's', 250_000, 400)] {
        let puts: Vec<_> = (0..count).map(|it| plain(kind, it, bytes)).collect();
        for puts in puts.chunks(10_000) {
            execute(&mut records, puts, |_| member(0));
        }
    }
    let kinds: [(&str, MakeOperation<'_>); 5] = [
        ("long puts", &|it| plain(b'p', it, 128_000)),
        ("short puts of scattered keys", &|it| {
            plain(b's', 4 * it + 1, 0)
        }),
        ("deletions of long values", &delete),
        ("transacts of scattered keys", &|it| {
            transact(b's', it, 128, 8)
        }),
        ("transacts of the most keys", &|it| {
            transact(b'n', it, KEYS_MAX, 1)
        }),
    ];
    let signer = |index: usize| match index % (MEMBERS.len() + 1) {
        0 => Signer::Key(PublicKey(Digest([9; 32]))),
        other => member(other - 1),
    };
    let measured = |(name, make): (&str, MakeOperation<'_>)| {
        let mut bytes = 0;
        let fits = |operation: &Vec<u8>| {
            bytes += TRANSACTION_BYTES + operation.len();
            bytes <= BLOCK_BYTES
        };
        let block: Vec<_> = (0..).map(make).take_while(fits).collect();
        let (results, cost) = budget::measure(|| execute(&mut records, &block, signer));
        let done = results.iter().filter(|it| it.code == 0).count();
        format!("  {name}, {done} of {} done: {}", block.len(), shown(&cost))
    };
    kinds.map(measured).into()
}
