//! Runs the rulebook of `examples/credits` under concurrent transfers, kills, a closing and a
//! restore.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use consortium::client::entries::Entries;
use consortium_datadir::keys;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::support::{Place, Running, apis, connect};

const RULEBOOK: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/examples/credits/rulebook.toml"
);
const ACCOUNTS: usize = 3;
const ISSUED: i64 = 100;
const WRITERS: usize = 8;
const TRANSFERS_EACH: usize = 6;

struct Bank {
    place: Place,
    runtime: Runtime,
    dir: &'static str,
    member: Option<Running>,
    /// The expected balance of each account after the transfers that have been listed.
    expected: [i64; ACCOUNTS],
}

impl Bank {
    fn done(&self, line: &str) -> String {
        self.place.done(line)
    }

    fn restart(&mut self) {
        if let Some(member) = self.member.take() {
            member.kill();
        }
        self.member = Some(self.place.start(self.dir));
    }

    fn entries(&self) -> Entries {
        let key = keys::identity(&self.place.path(self.dir)).expect("a key");
        let _inside = self.runtime.enter();
        let members = apis(&[self.place.url(self.dir)]);
        connect(&self.place.genesis_in(self.dir), members, key).entries()
    }

    /// Makes concurrent transfers under the prefix of `year`, and kills the member among them.
    fn transfer_with_a_kill(&mut self, year: u32) {
        let ended = Arc::new(AtomicUsize::new(0));
        let mut writers = Vec::new();
        for writer in 0..WRITERS {
            let entries = self.entries();
            let ended = Arc::clone(&ended);
            writers.push(self.runtime.spawn(async move {
                for number in 0..TRANSFERS_EACH {
                    let from = (writer + number) % ACCOUNTS;
                    let to = (from + 1 + writer % 2) % ACCOUNTS;
                    let amount = 1 + (writer * 31 + number * 17) % 90;
                    let record =
                        json!({"from": format!("{from}"), "to": format!("{to}"), "amount": amount});

                    // Many are overdrafts. The listing shows which ones have executed.
                    let key = format!("transfers/{year}/{writer}-{number}");
                    entries.write(key, record.to_string()).await.ok();
                    ended.fetch_add(1, Ordering::Relaxed);
                }
            }));
        }

        let has_begun = || (ended.load(Ordering::Relaxed) >= WRITERS).then_some(());
        self.place.until("the first transfers", has_begun);
        self.restart();
        for writer in writers {
            self.runtime.block_on(writer).expect("it does not panic");
        }

        let listed = self.done(&format!(
            "list transfers/{year}/ -o json --dir {}",
            self.dir
        ));
        let listed: Value = listed.parse().expect("JSON");
        let transfers = listed["entries"].as_array().expect("a list");
        assert!(!transfers.is_empty());
        for entry in transfers {
            let record: Value = entry["value"]
                .as_str()
                .expect("text")
                .parse()
                .expect("JSON");
            let account = |field: &str| {
                record[field]
                    .as_str()
                    .expect("text")
                    .parse::<usize>()
                    .expect("a number")
            };
            self.expected[account("from")] -= record["amount"].as_i64().expect("a number");
            self.expected[account("to")] += record["amount"].as_i64().expect("a number");
        }
    }

    #[track_caller]
    fn check_balances(&self) {
        let entries = self.entries();
        let balances: [i64; ACCOUNTS] = std::array::from_fn(|account| {
            let totals = self
                .runtime
                .block_on(entries.totals(format!("accounts/{account}")));
            let totals = totals.expect("the totals have proofs");
            let figure = |wanted: &str| {
                let (_, figure) = totals
                    .iter()
                    .find(|(name, _)| name == wanted)
                    .expect(wanted);
                figure
                    .as_ref()
                    .expect("it is public")
                    .parse::<i64>()
                    .expect("a number")
            };
            ISSUED + figure("received") - figure("sent")
        });

        assert_eq!(balances.iter().sum::<i64>(), ISSUED * ACCOUNTS as i64);
        assert!(balances.iter().all(|balance| *balance >= 0), "{balances:?}");
        assert_eq!(balances, self.expected);
    }
}

#[test]
fn the_sum_of_all_balances_outlasts_concurrent_transfers_kills_a_closing_and_a_restore() {
    let mut bank = Bank {
        place: Place::new(),
        runtime: Runtime::new().expect("a runtime"),
        dir: "ledger/bank",
        member: None,
        expected: [ISSUED; ACCOUNTS],
    };
    let at_bank = "--dir ledger/bank --as bank";
    bank.done("dev --no-start --names bank --dir ledger");
    bank.restart();
    fs::copy(RULEBOOK, bank.place.path("credits.toml")).expect("copied");
    bank.done(&format!("rulebook propose credits.toml {at_bank}"));
    for account in 0..ACCOUNTS {
        let record = json!({"holder": "bank", "issued": ISSUED});
        bank.done(&format!("submit put accounts/{account} {record} {at_bank}"));
    }

    bank.transfer_with_a_kill(2026);
    bank.check_balances();

    // Only a listing that asks for the totals has them.
    for (prefix, has_totals) in [("_tables/", false), ("_tables/total,", true)] {
        let listed = bank.done(&format!("list {prefix} --dir ledger/bank"));
        assert_eq!(listed.contains(r#"{"total":"#), has_totals, "{listed}");
    }

    bank.done("archive backup --dir ledger/bank");
    let closing = bank.done(&format!(
        "space close transfers/2026/ --archive backup -o json {at_bank}"
    ));
    assert_eq!(closing.parse::<Value>().expect("JSON")["phase"], "closed");
    bank.check_balances();

    // The member is lost, and its identity key founds a successor from the archive.
    bank.done("archive backup --dir ledger/bank");
    bank.member = None;
    fs::create_dir(bank.place.path("new")).expect("created");
    let identity = bank.place.path("ledger/bank/identity.key");
    fs::copy(identity, bank.place.path("new/identity.key")).expect("copied");
    let founder = bank.done("key generate --dir new --name bank");
    bank.place.write("new.json", founder);
    bank.place.open_api("new");
    let founders = "--founder new.json --out new/genesis.json";
    bank.done(&format!(
        "restore --genesis ledger/genesis.json --archive backup {founders}"
    ));
    bank.dir = "new";
    bank.restart();
    bank.check_balances();

    bank.transfer_with_a_kill(2027);
    bank.check_balances();

    // The closed transfers still count, so an account can spend exactly its balance.
    let richest = (0..ACCOUNTS)
        .max_by_key(|account| bank.expected[*account])
        .expect("an account");
    let spend = |more: i64| {
        let amount = bank.expected[richest] + more;
        let to = (richest + 1) % ACCOUNTS;
        let record = json!({"from": format!("{richest}"), "to": format!("{to}"), "amount": amount});
        format!("submit put transfers/last {record} --dir new --as bank")
    };
    let overdraft = spend(1);
    let words = Vec::from_iter(overdraft.split(' '));
    bank.place
        .fails(&words, 1, "rule: an account is never overdrawn");
    bank.done(&spend(0));
}
