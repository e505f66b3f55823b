//! Measures typed writes, updates and a large hand-over in `records`, without a member around it.
//!
//! ```text
//! cargo run --release -p consortium-rulebook --example typed_writes
//! ```
//!
//! The first lines compare single blocks that write 5,000 records of four fields. The others are
//! the costliest blocks that four members can make without updates and with them, which bound how
//! long another write waits. All pages are in memory, and each time is the shortest of three.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::{Application, Block, LedgerRules, Outcome, Signer, Signers, kv};
use consortium_crypto::{Digest, Domain, PublicKey};
use consortium_records::{
    FieldSet, Operation, Proposal, Records, Transaction, UPDATE_RECORDS_MAX, Update, Who,
};
use consortium_rulebook::Rulebook;
use serde_json::json;

const MEMBERS: [&str; 4] = ["maker", "haulier", "wholesaler", "hospital"];
const PACKS: usize = 5_000;
/// The number of records that the costliest blocks can choose from.
const FILLERS: usize = 200_000;
const ROUNDS: usize = 3;
/// The records that such a block writes. It can name 65,536 keys, and the slow puts need a few.
const BLOCK_RECORDS: usize = 56 << 10;
/// The records of one such transaction, which stay within the work of an operation.
const TRANSACTION_RECORDS: usize = 1024;

/// Declares the typed space, in which both sides sign a hand-over.
const RULEBOOK: &str = r#"
[spaces.batches]
owner = "maker"

[spaces.packs]
owner = "maker"
writers = ["maker", "haulier", "wholesaler", "hospital"]
key = "{batch}/{serial}"

[spaces.packs.fields]
batch = { refers_to = "batches" }
serial = "text"
holder = "member"
state = { one_of = ["active", "dispensed", "recalled"] }

[spaces.packs.rules]
"both sides sign a hand-over" = '''
  old == null || new.holder == old.holder || (signed(old.holder) && signed(new.holder))
'''
"#;
/// A rule that takes tens of thousands of steps for a list of 60 numbers.
const SLOW_RULE: &str = "new.n.all(a, new.n.all(b, size(string(a * b)) > 0))";

/// An operation, with the index of the member that signs it.
type Signed = (usize, Vec<u8>);

struct Ledger(Records);

impl Ledger {
    fn execute(&mut self, operations: &[Signed]) -> (Vec<Outcome>, Duration) {
        let each = operations.iter().map(|(member, _)| signer(*member));
        let signers = Signers::new(each.collect(), Arc::new(MEMBERS.map(Arc::from).into()))
            .under(LedgerRules::new(5, 0))
            .with_names(|key| signer(key.as_bytes()[0] as usize - 1));

        let height = self.0.height() + 1;
        let block = Block {
            height,
            timestamp_us: height * 10_000,
            operations: &Vec::from_iter(operations.iter().map(|(_, bytes)| &bytes[..])),
            sealed: true,
        };

        let start = Instant::now();
        let results = self.0.execute_signed(&block, &signers).results;
        drop(self.0.drain_changes());
        self.0.release(height - 1);
        (results, start.elapsed())
    }

    /// Executes a block in which every operation must succeed.
    fn succeed(&mut self, operations: &[Signed]) -> (Vec<Outcome>, Duration) {
        let (results, time) = self.execute(operations);
        let failed = results.iter().find(|outcome| outcome.code != 0);
        assert!(failed.is_none(), "{failed:?}");
        (results, time)
    }

    fn create_space(&mut self, prefix: &str, rules: &[&str]) {
        let rules = rules
            .iter()
            .enumerate()
            .map(|(index, rule)| json!({"message": index.to_string(), "expression": rule}));
        let space = json!({"prefix": prefix, "writers": MEMBERS, "rules": Vec::from_iter(rules)});
        let operation = self
            .0
            .operation_from_json(&json!({ "create_space": space }));
        self.succeed(&[(0, operation.expect("the rules are valid"))]);
    }
}

fn signer(member: usize) -> Signer {
    Signer::Member {
        key: PublicKey(Digest([member as u8 + 1; 32])),
        member: MEMBERS[member].into(),
    }
}

fn encoded(operation: Operation) -> Vec<u8> {
    operation.to_bytes().expect("it is within the limits")
}

fn put(key: &[u8], value: &str) -> Vec<u8> {
    let value = value.as_bytes();
    let put = kv::Operation::Put { key, value }.to_bytes();
    put.expect("it is within the limits")
}

/// Returns the keys of a batch's packs under `space`, and the puts that give them `state`.
fn packs(space: &str, batch: &str, state: &str) -> (Vec<Bytes>, Vec<Signed>) {
    let mut keys = Vec::new();
    let mut puts = Vec::new();
    for number in 0..PACKS {
        let serial = &Digest::of(Domain::State, &number.to_le_bytes()).to_string()[..20];
        let key = Bytes::from(format!("{space}/{batch}/{serial}"));
        let pack = json!({"batch": batch, "serial": serial, "holder": "maker", "state": state});
        puts.push((0, put(&key, &pack.to_string())));
        keys.push(key);
    }
    (keys, puts)
}

/// Changes the packs of a new batch in each way, and returns the times of those blocks.
fn measure_batch(ledger: &mut Ledger, batch: &str) -> Vec<(&'static str, Duration)> {
    ledger.succeed(&[(0, put(format!("batches/{batch}").as_bytes(), "{}"))]);

    let mut times = Vec::new();
    for (space, put_name, set_name) in [
        ("plain", "plain puts", "plain sets"),
        ("packs", "typed puts", "typed sets"),
    ] {
        ledger.succeed(&packs(space, batch, "active").1);
        let (keys, puts) = packs(space, batch, "recalled");
        times.push((put_name, ledger.succeed(&puts).1));

        let sets = keys.into_iter().map(|key| {
            let set = FieldSet::new([key], r#"{"state":"active"}"#);
            (0, encoded(Operation::Update(set.into())))
        });
        times.push((set_name, ledger.succeed(&Vec::from_iter(sets)).1));
    }

    let (keys, _) = packs("packs", batch, "active");
    let set = FieldSet::new(keys, r#"{"holder":"haulier"}"#).only_if(r#"{"holder":"maker"}"#);
    let parties = [Who::Member("haulier".into())].into();
    let proposal = Proposal::of_update(parties, 3600, set.clone().into());
    let (results, time) = ledger.succeed(&[(0, encoded(Operation::Propose(proposal)))]);
    times.push(("one hand-over, proposal", time));

    let id = String::from_utf8_lossy(&results[0].bytes).parse();
    let acceptance = Operation::AcceptUpdate(id.expect("the result is an id"), set.into());
    let (_, time) = ledger.succeed(&[(1, encoded(acceptance))]);
    times.push(("one hand-over, acceptance", time));
    times
}

fn filler(number: usize) -> Bytes {
    format!("f/{number:06}").into()
}

/// Returns a block that nearly exhausts the keys with updates or with transactions. If it
/// `has_slow_rules`, further puts then exhaust the steps.
fn costliest_block(has_updates: bool, has_slow_rules: bool) -> Vec<Signed> {
    let mut block = Vec::new();
    if has_slow_rules {
        let numbers = json!({"n": Vec::from_iter(0..60)}).to_string();
        for index in 0..200 {
            let key = format!("slow/{index}");
            block.push((index % MEMBERS.len(), put(key.as_bytes(), &numbers)));
        }
    }

    let count = if has_updates {
        UPDATE_RECORDS_MAX / 2
    } else {
        TRANSACTION_RECORDS
    };
    // A record of an update counts as two keys.
    let keys_of_each = if has_updates { 2 * count } else { count };
    for index in 0..BLOCK_RECORDS / keys_of_each {
        let keys = (index * count..)
            .take(count)
            .map(|number| filler(3 * number));
        let operation = encoded(if has_updates {
            Operation::Update(Update::from(FieldSet::new(keys, r#"{"n":1}"#)))
        } else {
            let puts = keys.fold(Transaction::default(), |all, key| {
                all.put(key, r#"{"n":1}"#)
            });
            Operation::Transact(puts)
        });

        block.insert(index, (index % MEMBERS.len(), operation));
    }
    block
}

fn main() {
    let mut ledger = Ledger(Records::new());
    let rulebook = Rulebook::parse(RULEBOOK).expect("the rulebook is valid");
    let typed = rulebook.space_of(b"packs/").expect("it declares the packs");
    let rules = typed.rule_set.rules().iter().map(|rule| rule.expression());
    ledger.create_space("packs/", &Vec::from_iter(rules));
    ledger.create_space("slow/", &[SLOW_RULE]);
    ledger.create_space("plain/", &[]);

    // Without a history, every round finds the same state.
    let fillers = json!({"prefix": "f/", "writers": MEMBERS, "keep_versions": 1});
    let creation = json!({ "create_space": fillers });
    let creation = ledger.0.operation_from_json(&creation);
    ledger.succeed(&[(0, creation.expect("the space is valid"))]);

    let mut shortest = measure_batch(&mut ledger, "B0");
    for round in 1..ROUNDS {
        let times = measure_batch(&mut ledger, &format!("B{round}"));
        for ((_, best), (_, time)) in shortest.iter_mut().zip(times) {
            *best = time.min(*best);
        }
    }
    for (name, time) in shortest {
        let each_us = time.as_secs_f64() * 1e6 / PACKS as f64;
        println!("{PACKS} records, {name:<26} {time:>9.1?} {each_us:>7.2} µs for each");
    }

    let fillers = (0..FILLERS).map(|number| (0, put(&filler(number), r#"{"n":0}"#)));
    for block in Vec::from_iter(fillers).chunks(10_000) {
        ledger.succeed(block);
    }
    for (name, has_updates, has_slow_rules) in [
        ("transactions", false, false),
        ("updates", true, false),
        ("transactions and slow rules", false, true),
        ("updates and slow rules", true, true),
    ] {
        let block = costliest_block(has_updates, has_slow_rules);
        let rounds = (0..ROUNDS).map(|_| ledger.execute(&block));
        let (results, time) = rounds
            .min_by_key(|(_, time)| *time)
            .expect("there is a round");

        let done = results.iter().filter(|outcome| outcome.code == 0).count();
        let count = block.len();
        println!("a full block of {name:<28} {time:>9.1?} {done} of {count} operations done");
    }
}
