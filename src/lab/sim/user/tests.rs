//! A correct application passes, and each kind of fault is found and named.

use std::collections::HashMap;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use consortium_application::{Context, Handled, Handler, Outcome, State};
use serde::Deserialize;

use super::*;

const CORRECT: u8 = 0;
const REPLY_FROM_HASH_MAP: u8 = 1;
const SNAPSHOT_FROM_HASH_MAP: u8 = 2;
const READS_SECONDS: u8 = 3;
const FORGETS_SALES: u8 = 4;
const FORGETS_QUERIED_FIELD: u8 = 5;
const OVERSELLS: u8 = 6;
const PANICS: u8 = 7;
const REJECTS_ALL: u8 = 8;
const REPLIES_TOO_MUCH: u8 = 9;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Deliver(u8),
    Sell(u8),
    List,
}

/// A shop with the bug `BUG`.
#[derive(Default)]
struct Shop<const BUG: u8> {
    stock: HashMap<u8, i64>,
    sales: i64,
    last_delivery_s: i64,
}

impl<const BUG: u8> Shop<BUG> {
    fn stock(&self, is_sorted: bool) -> Vec<(u8, i64)> {
        let mut stock = Vec::from_iter(self.stock.clone());
        if is_sorted {
            stock.sort_unstable();
        }
        stock
    }
}

impl<const BUG: u8> StateMachine for Shop<BUG> {
    const NAME: &'static str = "shop";
    type Operation = Operation;
    type Reply = Vec<i64>;
    type Error = ();
    type Query = bool;
    type Answer = i64;

    fn apply(&mut self, operation: Operation, context: &Context<'_>) -> Result<Vec<i64>, ()> {
        match operation {
            _ if BUG == REJECTS_ALL => Err(()),
            Operation::Deliver(item) => {
                *self.stock.entry(item).or_default() += 1;
                self.last_delivery_s = (context.timestamp_us() / 1_000_000) as i64;
                if BUG == READS_SECONDS {
                    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
                    return Ok(vec![now.as_secs() as i64]);
                }
                Ok(Vec::new())
            }
            Operation::Sell(item) => {
                assert!(BUG != PANICS || item != 3, "unlucky");
                let left = self.stock.entry(item).or_default();
                if *left == 0 && BUG != OVERSELLS {
                    return Err(());
                }
                *left -= 1;
                self.sales += 1;
                Ok(vec![self.sales])
            }
            Operation::List if BUG == REPLIES_TOO_MUCH => Ok(vec![i64::MAX; 10_000]),
            Operation::List => {
                let stock = self.stock(BUG != REPLY_FROM_HASH_MAP).into_iter();
                Ok(stock.map(|(item, _)| item.into()).collect())
            }
        }
    }

    fn query(&self, is_about_sales: bool) -> i64 {
        if is_about_sales {
            self.sales
        } else {
            self.last_delivery_s
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        let stock = self.stock(BUG != SNAPSHOT_FROM_HASH_MAP);
        let sales = self.sales * i64::from(BUG != FORGETS_SALES);
        let last_delivery_s = self.last_delivery_s * i64::from(BUG != FORGETS_QUERIED_FIELD);
        serde_json::to_vec(&(stock, sales, last_delivery_s)).unwrap()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (stock, sales, last_delivery_s): (Vec<_>, _, _) = serde_json::from_slice(snapshot)?;
        Ok(Self {
            stock: stock.into_iter().collect(),
            sales,
            last_delivery_s,
        })
    }
}

fn operation(rng: &mut Rng) -> Operation {
    let item = rng.pick(&[1, 2, 3, 4, 5]);
    match rng.below(5) {
        0 => Operation::List,
        1 | 2 => Operation::Sell(item),
        _ => Operation::Deliver(item),
    }
}

fn shop<const BUG: u8>() -> Test<bool> {
    Test::new(operation, |shop: &Shop<BUG>| {
        if shop.stock.values().any(|left| *left < 0) {
            return Err("the stock is negative".into());
        }
        Ok(())
    })
}

register!(shop::<CORRECT>());

/// Asserts that one seed finds a violation of `oracle` at an operation that contains `operation`.
fn assert_found<Q: Serialize>(test: Test<Q>, oracle: &str, operation: &str) -> Violation {
    let failure = test.seeds(1..2).run().expect_err("it has a bug");
    println!("{failure}");
    let Failure::Violation(violation) = failure else {
        panic!("{failure}");
    };
    assert_eq!((violation.seed, violation.oracle.as_str()), (1, oracle));
    assert!(violation.what.contains(operation));
    assert!(violation.what.contains(" at height "));
    violation
}

#[test]
fn a_correct_machine_passes_through_every_kind_of_event() {
    let test = shop::<CORRECT>().queries(|rng| rng.per_mille(500));
    let coverage = test.run().unwrap();
    println!("{coverage}");
    assert!(coverage.missing().is_empty());
}

#[test]
fn the_order_of_a_hash_map_is_found_in_a_reply_and_in_a_snapshot() {
    assert_found(shop::<REPLY_FROM_HASH_MAP>(), "execution", r#""list""#);
    assert_found(shop::<SNAPSHOT_FROM_HASH_MAP>(), "snapshot", "operation {");
}

#[test]
fn a_clock_that_counts_seconds_is_found() {
    assert_found(shop::<READS_SECONDS>(), "execution", r#"{"deliver":"#);
}

#[test]
fn a_field_that_the_snapshot_omits_is_found_in_a_reply_or_in_an_answer() {
    assert_found(shop::<FORGETS_SALES>(), "restore", r#"{"sell":"#);
    let queried = shop::<FORGETS_QUERIED_FIELD>().queries(|_| false);
    assert_found(queried, "restore", "the query false");
}

#[test]
fn a_broken_invariant_is_replayed_exactly_by_its_seed() {
    let find = || assert_found(shop::<OVERSELLS>(), "invariant", r#"{"sell":"#);
    assert_eq!(find(), find());
}

#[test]
fn a_reply_that_no_client_can_receive_is_found() {
    assert_found(shop::<REPLIES_TOO_MUCH>(), "result", r#""list""#);
}

#[test]
fn a_panic_is_reported_with_its_operation() {
    assert_found(shop::<PANICS>(), "panic", r#"{"sell":3}"#);
}

#[test]
#[ignore = "long: it tries every extra seed"]
fn a_test_fails_if_no_operation_succeeds() {
    let Err(Failure::NotExercised(coverage)) = shop::<REJECTS_ALL>().run() else {
        panic!("nothing was exercised");
    };
    assert_eq!(coverage.missing(), ["successful operations"]);
}

#[test]
fn a_registered_test_is_a_subject() {
    let subjects = Subject::registered();
    assert_eq!(Vec::from_iter(subjects.iter().map(Subject::name)), ["shop"]);
    assert!(subjects[0].is_users());
}

/// Stores each number under its own key. With a counter of its own, it has state outside the map.
struct Numbers(Option<AtomicU64>);

impl Handler for Numbers {
    type Operation = u64;

    fn apply(&self, number: u64, state: &mut State<'_>) -> Result<Bytes, Outcome> {
        state.put(number.to_string(), number.to_string())?;
        let calls = self.0.as_ref().map(|it| it.fetch_add(1, Ordering::Relaxed));
        Ok(format!("{calls:?}").into())
    }
}

#[test]
fn a_handler_passes_unless_it_has_hidden_state_or_breaks_its_invariant() {
    let test = |make, invariant| {
        let (name, about) = ("numbers", "");
        Test::of_handler(&Plugin { name, about, make }, |rng| rng.below(9), invariant)
    };
    let correct: fn() -> Box<dyn Application> = || Box::new(Handled::new(Numbers(None)));
    let mirrored: fn(&BTreeMap<Bytes, Bytes>) -> Result<(), String> = |entries| {
        assert!(entries.iter().all(|(key, value)| key == value));
        Ok(())
    };
    test(correct, mirrored).seeds(0..2).check();

    let counting = || Box::new(Handled::new(Numbers(Some(0.into())))) as _;
    assert_found(test(counting, mirrored), "restore", "Some(1)");
    let lacks_seven = |entries: &BTreeMap<Bytes, Bytes>| match entries.get(&b"7"[..]) {
        Some(_) => Err("it has a seven".into()),
        None => Ok(()),
    };
    assert_found(test(correct, lacks_seven), "invariant", "operation 7 ");
}
