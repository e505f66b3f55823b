//! Searches for the operation of `records` that costs the most for its size, on format 3.
//!
//! The first items of an input build a state, because an operation is costly only together with
//! the data that it touches. Every other item is an operation, which executes in its own block and
//! is then compared with a put of the same size. The search uses only the counted work and the
//! allocations, which are the same on every run. [`costs_report`] measures the time afterwards.
//!
//! libFuzzer keeps an input only if it reaches new code. Each step of the cost therefore has its
//! own branch, which steers the search towards costlier operations.

mod report;

use std::hint::black_box;
use std::sync::Arc;

use consortium_application::{Application, Block, LedgerRules, Outcome, Signer, Signers, kv};
use consortium_crypto::{Digest, PublicKey};
use consortium_records::{
    Agreement, Condition, KEYS_MAX, NewSpace, OPERATION_WORK, Operation, Proposal, Records, Rules,
    Transaction, WORK_PER_BYTE, Who,
};
use consortium_rules::RuleSet;

pub use self::report::costs_report;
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

// The low two bits of an item's tag say what its payload is.
/// An encoded operation of a member.
const OPERATION: u8 = 0;
/// A [`Series`] of keys to store.
const FILL: u8 = 1;
/// An encoded operation for which the members have voted.
const VOTE: u8 = 2;
/// A [`Series`] of keys for one `transact`. The next two bits say what it does with them.
const SERIES: u8 = 3;

const MEMBERS: [&str; 4] = ["alice", "bob", "carol", "dave"];
/// The default limit on the size of an operation.
const OPERATION_BYTES_MAX: usize = 128 << 10;
/// The maximum number of bytes that an input stores, which is enough to reach the bound on an
/// operation's work.
const STORED_BYTES_MAX: usize = 6 << 20;
/// An operation may need this many times the memory of a put of its size, plus a constant.
const PUTS: u64 = 10;
/// That constant for the peak of an operation's memory, and for the sum of its allocations.
const PEAK_BYTES_FIXED: u64 = 4 * OPERATION_WORK;
const ALLOCATED_BYTES_FIXED: u64 = 12 * OPERATION_WORK;

/// Keys with a common prefix and evenly spaced numbers. Mutating single bytes of an operation would
/// hardly ever name thousands of stored keys, but mutating these fields does.
#[derive(Clone, Copy)]
struct Series<'a> {
    count: u16,
    step: u8,
    /// Half the length of the values, so that the longest value fits.
    half_bytes: u16,
    prefix: &'a [u8],
}

impl<'a> Series<'a> {
    fn read(payload: &'a [u8]) -> Option<Self> {
        let ([a, b, step, c, d], prefix) = payload.split_first_chunk()?;
        Some(Self {
            count: u16::from_le_bytes([*a, *b]) % (4 * KEYS_MAX as u16),
            step: *step,
            half_bytes: u16::from_le_bytes([*c, *d]),
            prefix,
        })
    }

    fn to_bytes(self) -> Vec<u8> {
        let (count, half_bytes) = (self.count.to_le_bytes(), self.half_bytes.to_le_bytes());
        [&count, &[self.step][..], &half_bytes, self.prefix].concat()
    }

    /// Iterates over as many keys with their values as fit into `bytes`.
    fn entries(self, bytes: usize) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let value_bytes = 2 * usize::from(self.half_bytes);
        let numbers = (0..self.count).map(move |it| it.wrapping_mul(self.step.into()));
        let numbers = numbers.take(bytes / (self.prefix.len() + value_bytes + 16));
        numbers.map(move |it| {
            (
                [self.prefix, &it.to_be_bytes()].concat(),
                vec![7; value_bytes],
            )
        })
    }

    fn transact(self, kind: u8) -> Option<Vec<u8>> {
        let add = |all: Transaction, (key, value): (Vec<u8>, Vec<u8>)| match kind % 4 {
            0 => all.put(key, value),
            1 => all.delete(key),
            2 => all.only_if(key, Condition::Version(1)),
            _ => all.only_if(key, Condition::Absent),
        };
        let all = self
            .entries(OPERATION_BYTES_MAX)
            .fold(Transaction::default(), add);
        Operation::Transact(all).to_bytes().ok()
    }
}

/// The cost of one operation, and that of a put of the same size.
struct Measured {
    operation: Vec<u8>,
    code: u16,
    /// Whether it started a removal, which has its own bound for each block.
    is_removal: bool,
    work: u64,
    cost: Cost,
    put: Cost,
}

/// Executes the items of `input`. Returns the measurements, and the size of what it generated.
fn measure(input: &[u8]) -> (Vec<Measured>, usize) {
    let (mut records, mut all, mut generated) = (Records::new(), Vec::new(), 0);
    for item in input::items(input) {
        let series = Series::read(item.payload);
        let operation = match item.tag & 3 {
            FILL => {
                let room = STORED_BYTES_MAX.saturating_sub(generated);
                let entries = series.into_iter().flat_map(|it| it.entries(room));
                let puts: Vec<_> = entries.filter_map(|(key, it)| put(&key, &it)).collect();
                generated += puts.iter().map(|it| it.len() + 100).sum::<usize>();
                for puts in puts.chunks(1_024) {
                    execute(&mut records, puts, |_| member(0));
                }
                continue;
            }
            SERIES => series.and_then(|it| it.transact(item.tag >> 2)),
            _ => Some(item.payload.to_vec()),
        };
        let Some(operation) = operation.filter(|_| generated <= 2 * STORED_BYTES_MAX) else {
            continue;
        };
        let is_voted = item.tag & 3 == VOTE;
        // A proposer cannot accept its own proposal, so another member signs acceptances.
        let is_acceptance = matches!(Operation::from_bytes(&operation), Ok(Operation::Accept(..)));
        let signer = if is_voted {
            Signer::Vote
        } else {
            member(is_acceptance.into())
        };
        let is_claim = matches!(
            Operation::from_bytes(&operation),
            Ok(Operation::ClaimSpace(..))
        );
        let value = vec![7; operation.len().saturating_sub(16).min(OPERATION_BYTES_MAX)];
        let plain = put(&[0xff, 0xff, all.len() as u8], &value).expect("a valid put");
        let (_, put) = budget::measure(|| execute(&mut records, &[plain], |_| member(0)));
        let block = [operation];
        let (results, cost) = budget::measure(|| execute(&mut records, &block, |_| signer.clone()));
        let [operation] = block;
        generated += 2 * operation.len() + 200;
        all.push(Measured {
            operation,
            code: results[0].code,
            is_removal: is_voted || is_claim,
            work: records.counted_work(),
            cost,
            put,
        });
        // An unfinished removal would count towards the next operation.
        if records.reader().usage().removals > 0 {
            break;
        }
    }
    (all, generated)
}

fn body(input: &[u8]) -> Run {
    let (all, generated) = measure(input);
    for Measured {
        operation,
        work,
        cost,
        put,
        ..
    } in all.iter().filter(|it| !it.is_removal)
    {
        let size = operation.len() as u64;
        assert!(
            *work <= OPERATION_WORK + WORK_PER_BYTE * size,
            "an operation of {size} bytes did {work} bytes of work"
        );
        let peak = cost.peak_bytes.saturating_sub(PUTS * put.peak_bytes);
        let allocated = cost
            .allocated_bytes
            .saturating_sub(PUTS * put.allocated_bytes);
        assert!(
            peak <= PEAK_BYTES_FIXED && allocated <= ALLOCATED_BYTES_FIXED,
            "an operation of {size} bytes cost {cost:?}, but a put of that size costs {put:?}"
        );
        reward::<0>(*work, OPERATION_WORK + WORK_PER_BYTE * size);
        reward::<1>(peak, PEAK_BYTES_FIXED);
        reward::<2>(allocated, ALLOCATED_BYTES_FIXED);
    }
    Run {
        is_accepted: all.iter().any(|it| it.code == 0),
        allowance: Allowance {
            generated_bytes: generated as u64,
            reread_bytes: all.iter().map(|it| it.work).sum(),
        },
    }
}

fn put(key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    kv::Operation::Put { key, value }.to_bytes().ok()
}

fn member(number: usize) -> Signer {
    Signer::Member {
        key: PublicKey(Digest([number as u8 + 1; 32])),
        member: MEMBERS[number].into(),
    }
}

/// Executes a sealed block. `signer` returns the signer of the operation at an index.
fn execute(
    records: &mut Records,
    operations: &[Vec<u8>],
    signer: impl Fn(usize) -> Signer,
) -> Vec<Outcome> {
    let members = Arc::new(MEMBERS.map(Arc::from).into());
    let signers = (0..operations.len()).map(signer).collect();
    let name_of = |key: &PublicKey| {
        let found = (0..MEMBERS.len())
            .map(member)
            .find(|it| it.key() == Some(key));
        found.unwrap_or(Signer::Key(*key))
    };
    let signers = Signers::new(signers, members)
        .under(LedgerRules::new(3, 0))
        .with_names(name_of);
    let height = records.height() + 1;
    let block = Block {
        height,
        timestamp_us: height,
        operations: &operations.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        sealed: true,
    };
    let results = records.execute_signed(&block, &signers).results;
    records.drain_changes();
    records.release(height);
    results
}

/// Takes a separate branch for each step by which `amount` approaches its `limit`. Each `MEASURE`
/// has its own copy of the branches.
fn reward<const MEASURE: u8>(amount: u64, limit: u64) {
    macro_rules! branches {
        ($($percent:literal)*) => {
            $(if 100 * amount >= $percent * limit {
                black_box((MEASURE, $percent));
            })*
        };
    }
    branches!(1 2 4 8 12 16 20 25 30 35 40 45 50 55 60 65 70 75 80 85 90 95 98);
}

fn seeds() -> Vec<Vec<u8>> {
    let series = |tag: u8, count, step, half_bytes| {
        let series = Series {
            count,
            step,
            half_bytes,
            prefix: b"k",
        };
        (tag, series.to_bytes())
    };
    let fill = |count, half_bytes| series(FILL, count, 1, half_bytes);
    let puts = |count, step| series(SERIES, count, step, 0);
    let deletes = |count, step| series(SERIES | 1 << 2, count, step, 0);
    let checks = |count, step| series(SERIES | 2 << 2, count, step, 0);
    let encoded = |tag, operation: Operation| (tag, operation.to_bytes().expect("it is valid"));
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    let create = encoded(OPERATION, Operation::CreateSpace("k".into(), rules.clone()));
    let (mut rule_set, mut ruled) = (RuleSet::default(), NewSpace::new("k", rules.clone()));
    let added = rule_set.add("the first key stays", r#"get("k") == after("k")"#);
    ruled.rule_set = added.ok().map(|()| rule_set.to_bytes().into());
    let ruled = encoded(OPERATION, Operation::CreateSpaceWith(Box::new(ruled)));
    let keys = (0..256_u16).map(|number| [&b"k"[..], &number.to_be_bytes()].concat());
    let agreed = keys.fold(Transaction::default(), Transaction::delete);
    let proposal = Proposal::new([Who::Member("bob".into())].into(), 60, agreed.clone());
    let propose = encoded(OPERATION, Operation::Propose(proposal));
    // The proposal follows one block that fills the keys and one with the put to compare with.
    let id = Agreement::id_of(&PublicKey(Digest([1; 32])), 3, &propose.1);
    let accept = encoded(OPERATION, Operation::Accept(id, agreed));
    let reject = encoded(OPERATION, Operation::Reject(id));
    let claim = encoded(OPERATION, Operation::ClaimSpace("k".into(), rules));
    let remove = encoded(VOTE, Operation::RemoveAccount("alice".into()));
    let get = kv::Operation::Get { key: b"k\0\0" }.to_bytes();
    let get = (OPERATION, get.expect("it is valid"));
    let inputs = [
        vec![puts(KEYS_MAX as u16, 1), puts(1_024, 1), deletes(2_048, 1)],
        vec![fill(16, u16::MAX), get, checks(15, 1), deletes(15, 1)],
        vec![fill(512, 1_000), checks(512, 1), puts(512, 1)],
        vec![fill(256, 8), deletes(256, 1), create],
        vec![fill(8, 8), deletes(8, 1), claim],
        vec![fill(8, 8), remove],
        vec![ruled, puts(256, 1)],
        vec![fill(256, 1_000), propose.clone(), accept],
        vec![fill(256, 8), propose, reject],
    ];
    let encode = |items: Vec<(u8, Vec<u8>)>| {
        let mut input = Vec::new();
        for (tag, payload) in items {
            input::push(&mut input, tag, &payload);
        }
        input
    };
    inputs.map(encode).into()
}
