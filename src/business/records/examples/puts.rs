//! Measures what a put costs in `records` or `kv` alone, without a member around it.
//!
//! ```text
//! cargo run --release -p consortium-records --example puts -- keys=1000000 value=512
//! ```
//!
//! The program fills a state with `keys` keys, and then measures `puts` puts in blocks of `block`.
//! `order` is `new` for random new keys, `old` for random existing keys, or `sorted`. With `rows`,
//! each operation is a transaction with that many puts. `cache=MIB` gives `records` a store and a
//! cache of that size, and saves the state after every `save` blocks. `removed=1` first removes a
//! key, after which format 4 looks up each new one. `load=1` also times loading the state from its
//! entries. The printed root must be the same in every release.
//!
//! `workers=4` shares large blocks between four threads, whatever the number of cores. The hashed
//! and allocated bytes are complete only without workers, which is the default.
//!
//! To count instructions, run it under `valgrind --tool=callgrind` with the option
//! `--toggle-collect='*execute_counted*'`.

#[path = "../tests/workload.rs"]
mod workload;

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Instant;

use consortium_application::{
    Application, Block, Image, LedgerRules, PageAddress, Paged, Signer, Signers, Store, Stored, kv,
};
use consortium_records::{Operation, Records, Transaction, with_workers};

use self::workload::{Costs, Order, Workload};

fn print(costs: &Costs, puts: u64) {
    let each = |total: u64| total as f64 / puts as f64;
    println!(
        "for each put: {:.2} µs, {:.0} hashed bytes, {:.2} allocations, {:.0} allocated bytes, \
         {:.0} written bytes, {:.3} reads, {:.3} unannounced reads",
        costs.time.as_secs_f64() * 1e6 / puts as f64,
        each(costs.hashed_bytes),
        each(costs.allocations),
        each(costs.allocated_bytes),
        each(costs.written_bytes),
        each(costs.reads),
        each(costs.unannounced_reads),
    );
    println!(
        "processor time: {:.2} µs in the calling thread, {:.2} µs in all with saving",
        costs.thread_time.as_secs_f64() * 1e6 / puts as f64,
        costs.process_time.as_secs_f64() * 1e6 / puts as f64
    );
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let settings = arguments.iter().map(|argument| argument.split_once('='));
    let settings: Option<BTreeMap<&str, &str>> = settings.collect();
    let settings = settings.ok_or("each argument must have the form NAME=VALUE")?;
    let number = |name, default: u64| settings.get(name).map_or(Ok(default), |text| text.parse());

    let workload = Workload {
        keys: number("keys", 200_000)?,
        puts: number("puts", 200_000)?,
        order: match settings.get("order") {
            Some(&"sorted") => Order::Sorted,
            Some(&"old") => Order::Old,
            Some(&"new") | None => Order::New,
            Some(_) => return Err("order must be new, old or sorted".into()),
        },
        value_bytes: number("value", 512)? as usize,
        puts_per_block: number("block", 1000)? as usize,
        puts_per_operation: number("rows", 1)? as usize,
        format: number("format", 4)?.try_into()?,
        has_removed_key: number("removed", 0)? > 0,
        cache_bytes: Some((number("cache", 0)? as usize) << 20).filter(|bytes| *bytes > 0),
        blocks_per_save: number("save", 20)?,
    };

    let mut application: Box<dyn Application> = match settings.get("application") {
        Some(&"kv") => Box::new(kv::Kv::new()),
        Some(_) | None => Box::new(Records::new()),
    };

    let workers = number("workers", 1)? as usize;
    let costs = with_workers(workers, || workload.run(&mut *application));
    print(&costs, workload.puts);
    let root = application.state_digest();
    println!("root {root:?}");

    if number("load", 0)? > 0 {
        let start = Instant::now();
        let height = application.height();
        let mut entries = application.entries().map(Ok);
        application.load(&mut entries, height)?;
        assert_eq!(application.state_digest(), root);
        println!("{:.2?} to load the entries", start.elapsed());
    }

    Ok(())
}
