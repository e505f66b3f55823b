//! Measures what rules and confidential spaces add to the members' processor time per write.
//!
//! All writes go to one ledger, in spaces that differ only in the feature under test. Each round
//! measures a pair of spaces back to back, and the rounds alternate which one goes first, so that
//! the growing state and the machine's other load affect both alike.

use bytes::Bytes;
use clap::Args;
use consortium::application::kv;
use consortium::application::records::{NewSpace, Operation, Rules, Who};
use consortium::client::Client;
use consortium::client::confidential::{Keyring, Names};
use consortium_rules::RuleSet;
use serde_json::{Value, json};

use super::Plan;
use super::records::{Ledger, median, submit_all};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of writes in each measurement
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(2..))]
    writes: u64,
    /// Number of times to repeat each measurement
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Size of each value in the comparison of confidential and plain puts, before encryption
    #[arg(long, default_value_t = 480)]
    value_bytes: usize,
}

/// The member that writes. It acts as the bank, so that its payments meet the rules.
const BANK: &str = "member-0";
const RULES: &str = r#"
"a new invoice is due and names an order" = '''
  old != null || (new.status == "due" && get("orders/" + new.order) != null)
'''
"only the bank marks an invoice paid" = '''
  old == null || new.status == old.status
    || (old.status == "due" && new.status == "paid" && signed("member-0"))
'''
"the amount never changes" = 'old == null || new.cents == old.cents'
"#;
/// The number of orders that the invoices refer to.
const ORDERS: u64 = 1000;

/// The prefixes of each pair have the same length, and the first one is the baseline.
const INVOICES: [&str; 2] = ["invoices-plain/", "invoices-rules/"];
const SECRETS: [&str; 2] = ["readable/member-0/", "_private/member-0/"];

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let ledger = Ledger::start(plan, "records", false);
    let bank = std::slice::from_ref(&ledger.owner);
    let keyring = Keyring::new(&ledger.owner, None);
    ledger.runtime.block_on(prepare(bank, &keyring));

    // Returns the members' processor time per write in microseconds. Each batch of writes begins
    // after the previous one is durable.
    let measure = |batches: Vec<Vec<Bytes>>| {
        let used = || (0..plan.members).map(|it| ledger.members.processor_seconds(it));
        let (before, count) = (used().sum::<f64>(), batches.iter().flatten().count());
        for batch in batches {
            ledger.runtime.block_on(submit_all(bank, batch.into_iter()));
        }
        ledger.members.settle();
        (used().sum::<f64>() - before) * 1e6 / count as f64
    };
    let rules = compare("rules", arguments.rounds, |round, side| {
        let all = |status| {
            let invoice = |number| invoice(INVOICES[side], round, number, status);
            (0..arguments.writes / 2).map(invoice).collect()
        };
        measure(vec![all("due"), all("paid")])
    });
    let value = vec![b'v'; arguments.value_bytes];
    let confidential = compare("confidential", arguments.rounds, |round, side| {
        let sealed = (0..arguments.writes).map(|number| {
            let plain = put(&key(SECRETS[side], round, number), &value);
            // A put to a plain space passes through unchanged.
            let sealed = ledger.runtime.block_on(keyring.seal(&plain));
            sealed.expect("the value can be sealed")
        });
        measure(vec![sealed.collect()])
    });
    let facts = json!({ "rules": rules, "confidential": confidential });
    json!({ "campaign": "rules", "facts": facts, "violations": [] })
}

/// Creates the spaces and the orders.
async fn prepare(bank: &[Client], keyring: &Keyring) {
    let access = || Rules {
        writers: [Who::Member(BANK.into())].into(),
        ..Rules::default()
    };
    let rules =
        RuleSet::from_file(RULES, consortium_rules::Revision::First).expect("the rules are valid");
    let mut ruled = NewSpace::new(INVOICES[1], access());
    ruled.rule_set = Some(rules.to_bytes().into());
    let plain = ["orders/", INVOICES[0], SECRETS[0]];
    let plain = plain.map(|prefix| Operation::CreateSpace(prefix.into(), access()));
    let ruled = Operation::CreateSpaceWith(Box::new(ruled));
    let spaces = plain.iter().chain([&ruled]);
    let spaces = spaces.map(|it| Bytes::from(it.to_bytes().expect("within bounds")));
    submit_all(bank, spaces).await;

    let private = NewSpace::new(SECRETS[1], access());
    let created = keyring.create_space(private, &[], Names::Visible).await;
    let result = created.expect("it is committed").result;
    assert_eq!(result.map(|result| result.code), Some(0));

    let order = br#"{"buyer": "buyer", "seller": "maker", "item": "gears"}"#;
    let orders = (0..ORDERS).map(|number| put(&format!("orders/{number}"), order));
    submit_all(bank, orders).await;
}

/// Calls `measure` with each round and both sides, of which 0 is the baseline. Reports the median
/// times, and the median of the rounds' ratios.
fn compare(name: &str, rounds: u64, measure: impl Fn(u64, usize) -> f64) -> Value {
    let round = |round| {
        let (mut times, first) = ([0.0; 2], (round % 2) as usize);
        for side in [first, 1 - first] {
            times[side] = measure(round, side);
        }
        eprintln!(
            "{name}: {:.1} µs without, {:.1} µs with",
            times[0], times[1]
        );
        times
    };
    let rounds: Vec<[f64; 2]> = (0..rounds).map(round).collect();
    let ratios = Vec::from_iter(rounds.iter().map(|[without, with]| with / without));
    let of = |side: usize| median(rounds.iter().map(|times| times[side]).collect());
    json!({
        "us_per_write": { "without": of(0), "with": of(1) },
        "ratio": median(ratios.clone()),
        "ratio_of_each_round": ratios,
    })
}

fn key(prefix: &str, round: u64, number: u64) -> String {
    format!("{prefix}{round:03}-{number:010}")
}

fn invoice(prefix: &str, round: u64, number: u64, status: &str) -> Bytes {
    let order = number % ORDERS;
    let value = format!(r#"{{"order": "{order}", "status": "{status}", "cents": 120000}}"#);
    put(&key(prefix, round, number), value.as_bytes())
}

fn put(key: &str, value: &[u8]) -> Bytes {
    let key = key.as_bytes();
    let bytes = kv::Operation::Put { key, value }.to_bytes();
    bytes.expect("within bounds").into()
}
