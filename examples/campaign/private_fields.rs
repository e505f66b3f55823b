//! Measures a write with a private field beside a confidential put, and tries many companies.
//!
//! The first member writes new invoices for the second through its entries, so the figures include
//! the client's reads and checks. Each round measures both kinds back to back. Afterwards, the
//! first member trades with every other one in every space, and each reads what it should.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use consortium::blocks::Genesis;
use consortium::client::entries::Entries;
use consortium::client::{Api, Client, HttpTransport, Keystore, Options, TrustRoot};
use consortium_datadir::keys;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use super::Plan;
use super::records::{Ledger, median};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of writes in each measurement of the rate
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..))]
    writes: u64,
    /// Number of times to repeat each measurement
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Number of spaces with private fields
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    spaces: u64,
}

/// The writes that are in progress at once while the rate is measured.
const CONCURRENT_WRITES: usize = 64;
/// The writes whose median time is the latency.
const LONE_WRITES: u64 = 21;
const PREFIXES: [(&str, &str); 2] = [
    ("confidential_put", "_private/member-0/deals/"),
    ("private_field", "invoices_0/"),
];

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let ledger = Ledger::start(plan, "records", false);
    adopt_rulebook(&ledger, arguments.spaces);
    let seller = entries_of(&ledger, 0);

    let mut facts = json!({});
    let mut rounds = [Vec::new(), Vec::new()];
    for round in 0..arguments.rounds {
        for (figures, (_, prefix)) in rounds.iter_mut().zip(PREFIXES) {
            let prefix = format!("{prefix}{round}-");
            figures.push(measure(&ledger, &seller, &prefix, arguments.writes));
        }
    }
    for (figures, (name, _)) in rounds.iter().zip(PREFIXES) {
        let of = |index: usize| median(figures.iter().map(|round| round[index]).collect());
        facts[name] = json!({
            "latency_ms": of(0),
            "per_second": of(1),
            "members_us_per_write": of(2),
        });
    }

    let violations = trade_with_everybody(&ledger, &seller, arguments.spaces);
    json!({ "campaign": "private-fields", "facts": facts, "violations": violations })
}

fn adopt_rulebook(ledger: &Ledger, spaces: u64) {
    let count = ledger.members.count();
    let names = Vec::from_iter((0..count).map(|number| format!("member-{number}")));
    let mut text = format!(
        "edition = 2\nmembers = {}\n[spaces.deals]\nowner = 'member-0'\nreaders = ['member-1']\n",
        json!(names)
    );
    for number in 0..spaces {
        let written = writeln!(
            text,
            "[spaces.invoices_{number}]\nowner = 'member-0'\nwriters = ['everybody']\n\
             rules = {{ 'a party signs' = 'signed(new.seller) || signed(new.buyer)' }}\n\
             [spaces.invoices_{number}.fields]\n\
             seller = {{ type = 'member', fixed = true }}\n\
             buyer = {{ type = 'member', fixed = true }}\n\
             total = {{ type = 'decimal', readers = ['seller', 'buyer'] }}"
        );
        written.expect("writing to a String must not fail");
    }

    let path = ledger.members.genesis().with_file_name("rulebook.toml");
    std::fs::write(&path, text).expect("the rulebook is written");
    let run_as = |number: usize, command: &[&str]| {
        let dir = ledger.members.folder(number);
        let signer = ["--dir", &dir.to_string_lossy(), "--as", &names[number]];
        ledger.members.json(&[command, &signer].concat())
    };

    for number in 0..count {
        run_as(number, &["reading-key", "announce"]);
    }
    // The first rulebook needs n - f approvals.
    for number in 0..count - (count - 1) / 3 {
        run_as(number, &["rulebook", "propose", &path.to_string_lossy()]);
    }
}

fn entries_of(ledger: &Ledger, number: usize) -> Entries {
    let text = std::fs::read_to_string(ledger.members.genesis()).expect("a genesis file");
    let genesis = Genesis::from_json(&text).expect("a genesis file");
    let addresses = ledger.members.apis().into_iter();
    let apis = addresses.map(|address| Api::new(&address).expect("an address"));
    let dir = ledger.members.folder(number);

    let _inside = ledger.runtime.enter();
    let client = Client::new(
        Arc::new(HttpTransport(apis.collect())),
        TrustRoot::of(&genesis).expect("a valid genesis file"),
        &genesis.parameters,
        keys::identity(&dir).expect("an identity key"),
        Options::default(),
    );
    let keystore = Keystore::at(dir.with_extension("home"));
    client.entries().with_keystore(keystore)
}

fn invoice(buyer: usize) -> Value {
    json!({"seller": "member-0", "buyer": format!("member-{buyer}"), "total": 1000 + buyer})
}

/// Returns the milliseconds of a lone write, the writes a second, and the members' processor time
/// for each of those in microseconds.
fn measure(ledger: &Ledger, seller: &Entries, prefix: &str, writes: u64) -> [f64; 3] {
    let write = async |number: u64| {
        let began_at = Instant::now();
        let written = seller.write_json(format!("{prefix}{number}"), &invoice(1));
        written.await.expect("the write succeeds");
        began_at.elapsed().as_secs_f64() * 1e3
    };
    let lone = stream::iter(writes..writes + LONE_WRITES).then(write);
    let latency_ms = median(ledger.runtime.block_on(lone.collect()));

    let members = &ledger.members;
    let used = || -> f64 {
        (0..members.count())
            .map(|it| members.processor_seconds(it))
            .sum()
    };
    let used_before = used();
    let began_at = Instant::now();
    let all = stream::iter(0..writes).map(write);
    ledger
        .runtime
        .block_on(all.buffer_unordered(CONCURRENT_WRITES).count());

    let per_second = writes as f64 / began_at.elapsed().as_secs_f64();
    let members_us = (used() - used_before) * 1e6 / writes as f64;
    [latency_ms, per_second, members_us]
}

/// Returns what is wrong after the first member has sent each other one an invoice in every space.
fn trade_with_everybody(ledger: &Ledger, seller: &Entries, spaces: u64) -> Vec<String> {
    let buyers = 1..ledger.members.count();
    for buyer in buyers.clone() {
        let key = |space| format!("invoices_{space}/for-{buyer}");
        let writes = (0..spaces).map(|space| seller.write_json(key(space), &invoice(buyer)));
        let all = futures_util::future::try_join_all(writes.map(IntoFuture::into_future));
        ledger.runtime.block_on(all).expect("the writes succeed");
    }

    let mut violations = Vec::new();
    for buyer in buyers.clone() {
        let entries = entries_of(ledger, buyer);
        let prefix = format!("invoices_{}/for-", buyer as u64 % spaces);
        let totals = ledger.runtime.block_on(async {
            let mut listing = entries.list(prefix).await.expect("a listing");
            let mut totals = Vec::new();
            while let Some(entry) = listing.next().await.expect("a page") {
                let record: Value = entry.json().expect("JSON").expect("a record");
                totals.push(record["total"].as_u64());
            }
            totals
        });

        let seen = Vec::from_iter(totals.iter().flatten().copied());
        if totals.len() != buyers.len() || seen != [1000 + buyer as u64] {
            violations.push(format!("member-{buyer} sees the totals {totals:?}"));
        }
    }
    violations
}
