//! Measures the processor time of `records` or `kv` alone, without a member around it.
//!
//! ```text
//! cargo run --release -p consortium-application --example puts -- keys=1000000 value=512
//! ```
//!
//! The program fills a state with `keys` keys, and then times `puts` puts in blocks of `block`.
//! `order` is `new` for random new keys, `old` for random existing keys, or `sorted`. With `rows`,
//! each operation is a transaction with that many puts. `store=FILE` moves leaves to that file, and
//! `load=1` also times loading the state from its entries. The printed root must be the same in
//! every release.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::records::{self, Records, Transaction};
use consortium_application::{Application, Block, LedgerRules, Signer, Signers, Store, Stored, kv};
use consortium_crypto::{Digest, PublicKey};

const PAGE_BYTES: u64 = 4096;

/// A file of pages, with its size and its free offsets. It rejects oversized pages.
#[derive(Clone, Debug)]
struct Pages(Arc<(File, Mutex<Room>)>);

type Room = (u64, Vec<u64>);

#[derive(Debug)]
struct Slot {
    pages: Pages,
    offset: u64,
    length: usize,
}

impl Store for Pages {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let (mut padded, length) = ([0; PAGE_BYTES as usize], bytes.len());
        let used = padded.get_mut(..length).ok_or(io::ErrorKind::Unsupported)?;
        used.copy_from_slice(bytes);
        let (end, free) = &mut *self.0.1.lock().unwrap_or_else(PoisonError::into_inner);
        let offset = free.pop().unwrap_or(*end);
        *end = (offset + PAGE_BYTES).max(*end);
        self.0.0.write_all_at(&padded, offset)?;
        Ok(Box::new(Slot {
            pages: self.clone(),
            offset,
            length,
        }))
    }
}

impl Stored for Slot {
    fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        self.pages.0.0.read_exact_at(&mut bytes, self.offset)?;
        Ok(bytes.into())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let room = self.pages.0.1.lock();
        let (_, free) = &mut *room.unwrap_or_else(PoisonError::into_inner);
        free.push(self.offset);
    }
}

/// Maps consecutive numbers to different numbers that look random.
fn scatter(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ mixed >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Executes one block of puts as a member does, and returns the time that it took.
fn execute(
    application: &mut dyn Application,
    numbers: &[u64],
    value: &Bytes,
    rows: usize,
) -> Result<Duration, Box<dyn Error>> {
    let mut encoded = Vec::new();
    for numbers in numbers.chunks(rows) {
        let mut keys = numbers.iter().map(|it| format!("bench/{it:016x}"));
        encoded.push(if rows > 1 {
            let mut transaction = Transaction::default();
            let changes = keys.map(|key| (key.into(), Some(value.clone())));
            transaction.changes.extend(changes);
            records::Operation::Transact(transaction).to_bytes()?
        } else {
            let key = &keys.next().unwrap_or_default().into_bytes();
            kv::Operation::Put { key, value }.to_bytes()?
        });
    }
    let (key, member) = (PublicKey(Digest([1; 32])), Arc::<str>::from("alice"));
    let members = Arc::new(BTreeSet::from([member.clone()]));
    let signers = Signers::new(vec![Signer::Member { key, member }; encoded.len()], members);
    let signers = signers.under(LedgerRules::new(3, 0));
    let height = application.height() + 1;
    let block = Block {
        height,
        timestamp_us: height * 10_000,
        operations: &Vec::from_iter(encoded.iter().map(Vec::as_slice)),
        sealed: true,
    };
    let start = Instant::now();
    let results = application.execute_signed(&block, &signers).results;
    assert!(results.iter().all(|outcome| outcome.code == 0));
    drop((application.drain_changes(), application.reader()));
    application.release(height - 1);
    Ok(start.elapsed())
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let settings = arguments.iter().map(|it| it.split_once('='));
    let settings: Option<BTreeMap<&str, &str>> = settings.collect();
    let settings = settings.ok_or("each argument must have the form NAME=VALUE")?;
    let number = |name, default| settings.get(name).map_or(Ok(default), |it| it.parse());
    let (keys, puts) = (number("keys", 200_000)?, number("puts", 200_000)?);
    let value = Bytes::from(vec![7; number("value", 512)? as usize]);
    let mut application: Box<dyn Application> = match settings.get("application") {
        Some(&"kv") => Box::new(kv::Kv::new()),
        Some(_) | None => Box::new(Records::new()),
    };
    if let Some(path) = settings.get("store") {
        let file = File::create_new(path)?;
        std::fs::remove_file(path)?;
        application.use_store(Arc::new(Pages(Arc::new((file, Mutex::default())))));
    }
    // Fill in several sorted passes, which is quick and leaves pages as full as random puts do.
    for pass in 0..3 {
        let mut numbers = Vec::from_iter((pass..keys).step_by(3).map(scatter));
        numbers.sort_unstable();
        for numbers in numbers.chunks(4000) {
            execute(&mut *application, numbers, &value, 1)?;
        }
    }
    let numbers = (0..puts).map(|index| match settings.get("order") {
        Some(&"sorted") => index,
        Some(&"old") => scatter(scatter(index) % keys),
        Some(_) | None => scatter(keys + index),
    });
    let (rows, mut time) = (number("rows", 1)? as usize, Duration::ZERO);
    for numbers in Vec::from_iter(numbers).chunks(number("block", 1000)? as usize) {
        time += execute(&mut *application, numbers, &value, rows)?;
    }
    let (each_us, root) = (
        time.as_secs_f64() * 1e6 / puts as f64,
        application.state_digest(),
    );
    println!("{each_us:.2} µs for each put, root {root:?}");
    if number("load", 0)? > 0 {
        let (start, height) = (Instant::now(), application.height());
        let mut entries = application.entries().map(Ok);
        application.load(&mut entries, height)?;
        assert_eq!(application.state_digest(), root);
        println!("{:.2?} to load the entries", start.elapsed());
    }
    Ok(())
}
