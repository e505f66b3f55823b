//! Executes puts as a member does, and counts what they cost. Apart from the time, the counts do
//! not depend on the machine. The guards in `costs` and the example `puts` share this file.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey, hashed_bytes_in_thread};
use rustix::time::{ClockId, clock_gettime};

use super::{
    Application, Block, Image, LedgerRules, Operation, PageAddress, Paged, Signer, Signers, Store,
    Stored, Transaction, kv,
};

/// A time after which the history of a key outside every space has expired.
const RETENTION_US: u64 = 31 * 86_400 * 1_000_000;

/// The keys that the puts write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    /// New keys in ascending order.
    Sorted,
    /// New keys in random order.
    New,
    /// Existing keys in random order.
    Old,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// The number of keys that exist before the counted puts.
    pub(crate) keys: u64,
    pub(crate) puts: u64,
    pub(crate) order: Order,
    pub(crate) value_bytes: usize,
    pub(crate) puts_per_block: usize,
    /// With more than one put, an operation is a transaction.
    pub(crate) puts_per_operation: usize,
    pub(crate) format: u8,
    /// Whether a key has been removed before. From format 4, each new key then needs a lookup.
    pub(crate) has_removed_key: bool,
    /// The size of the cache, or `None` to keep all pages in memory and save nothing.
    pub(crate) cache_bytes: Option<usize>,
    pub(crate) blocks_per_save: u64,
}

/// The costs of all counted puts. A member saves on another thread, so saving counts only towards
/// `written_bytes` and `process_time`. Hashes and allocations are those of the calling thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Costs {
    pub(crate) time: Duration,
    /// The processor time of the thread that executes the blocks.
    pub(crate) thread_time: Duration,
    /// The processor time of all threads, including that for encoding the puts.
    pub(crate) process_time: Duration,
    pub(crate) hashed_bytes: u64,
    pub(crate) allocations: u64,
    pub(crate) allocated_bytes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) reads: u64,
    /// The reads that the store did not expect. With a disk, the executor sleeps for each of them.
    pub(crate) unannounced_reads: u64,
}

#[derive(Debug, Default)]
struct Counts {
    written_bytes: AtomicU64,
    reads: AtomicU64,
    unannounced_reads: AtomicU64,
}

/// A store in memory that counts its use.
#[derive(Debug)]
struct CountingStore {
    counts: Arc<Counts>,
    cache_bytes: Option<usize>,
}

#[derive(Debug)]
struct CountedPage {
    counts: Arc<Counts>,
    bytes: Vec<u8>,
    is_announced: AtomicBool,
}

impl Store for CountingStore {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let counts = Arc::clone(&self.counts);
        counts.written_bytes.fetch_add(bytes.len() as u64, Relaxed);
        // This copy stands for the disk, so it is not counted as an allocation.
        let mut copy = Vec::new();
        allocation_counter::opt_out(|| copy = bytes.to_vec());
        Ok(Box::new(CountedPage {
            counts,
            bytes: copy,
            is_announced: AtomicBool::new(false),
        }))
    }

    fn cache_bytes(&self) -> Option<usize> {
        self.cache_bytes
    }
}

impl Stored for CountedPage {
    fn read(&self) -> io::Result<Bytes> {
        let is_unannounced = u64::from(!self.is_announced.swap(false, Relaxed));
        let counts = &self.counts;
        counts.reads.fetch_add(1, Relaxed);
        counts.unannounced_reads.fetch_add(is_unannounced, Relaxed);
        Ok(Bytes::copy_from_slice(&self.bytes))
    }

    fn announce(&self) {
        self.is_announced.store(true, Relaxed);
    }

    fn address(&self) -> Option<PageAddress> {
        Some(PageAddress::default())
    }
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).expect("a processor time is not negative")
}

/// Maps consecutive numbers to different numbers that look random.
fn scatter(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ mixed >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

impl Workload {
    /// Fills `application`, which must be empty, and returns the costs of the puts that follow.
    pub(crate) fn run(&self, application: &mut dyn Application) -> Costs {
        let store = Arc::new(CountingStore {
            counts: Arc::default(),
            cache_bytes: self.cache_bytes,
        });
        if let Some(paged) = self.cache_bytes.and(application.paged()) {
            paged.use_pages(store.clone());
        }
        let mut member = Member {
            workload: self,
            application,
            store: &store,
            unsaved: None,
            saved: None,
            costs: Costs::default(),
            start_us: 0,
        };
        if self.has_removed_key {
            let (key, value) = (&b"removed"[..], &[][..]);
            let changes = [
                kv::Operation::Put { key, value },
                kv::Operation::Delete { key },
            ];
            member.execute_encoded(&changes.map(|it| it.to_bytes().expect("the key is valid")));
            member.start_us = RETENTION_US;
        }
        // Fill in several sorted passes, which is quick and leaves pages as full as random puts do.
        for pass in 0..3 {
            let mut numbers = Vec::from_iter((pass..self.keys).step_by(3).map(scatter));
            numbers.sort_unstable();
            numbers.chunks(4000).for_each(|it| member.execute(it));
        }
        member.save();
        member.take_costs();
        let numbers = (0..self.puts).map(|index| match self.order {
            Order::Sorted => index,
            Order::New => scatter(self.keys + index),
            Order::Old => scatter(scatter(index) % self.keys),
        });
        let process_start = read_clock(ClockId::ProcessCPUTime);
        member.execute_counted(&Vec::from_iter(numbers));
        member.costs.process_time += read_clock(ClockId::ProcessCPUTime) - process_start;
        member.take_costs()
    }

    fn encode(&self, numbers: &[u64], value: &Bytes) -> Vec<u8> {
        let mut keys = numbers.iter().map(|it| format!("bench/{it:016x}"));
        if self.puts_per_operation > 1 {
            let put = |all: Transaction, key| all.put(key, value.clone());
            let transaction = Operation::Transact(keys.fold(Transaction::default(), put));
            return transaction.to_bytes().expect("the transaction is valid");
        }
        let key = &keys.next().unwrap_or_default().into_bytes();
        let put = kv::Operation::Put { key, value };
        put.to_bytes().expect("the value is not too long")
    }
}

/// Does with an application what a member's executor and its write-behind thread do.
struct Member<'a> {
    workload: &'a Workload,
    application: &'a mut dyn Application,
    store: &'a CountingStore,
    unsaved: Option<Box<dyn Image>>,
    saved: Option<Box<dyn Image>>,
    costs: Costs,
    /// The time from which blocks are counted.
    start_us: u64,
}

impl Member<'_> {
    /// This is a function of its own, so that a profiler can select it.
    #[inline(never)]
    fn execute_counted(&mut self, numbers: &[u64]) {
        for (count, numbers) in (1_u64..).zip(numbers.chunks(self.workload.puts_per_block)) {
            self.execute(numbers);
            if count.is_multiple_of(self.workload.blocks_per_save) {
                self.save();
            }
        }
    }

    fn execute(&mut self, numbers: &[u64]) {
        let workload = self.workload;
        let value = Bytes::from(vec![7; workload.value_bytes]);
        let operations = numbers.chunks(workload.puts_per_operation);
        let encoded = Vec::from_iter(operations.map(|it| workload.encode(it, &value)));
        self.execute_encoded(&encoded);
    }

    fn execute_encoded(&mut self, encoded: &[Vec<u8>]) {
        let (workload, application) = (self.workload, &mut *self.application);
        let (key, member) = (PublicKey(Digest([1; 32])), Arc::<str>::from("alice"));
        let members = Arc::new(BTreeSet::from([member.clone()]));
        let signers = Signers::new(vec![Signer::Member { key, member }; encoded.len()], members);
        let signers = signers.under(LedgerRules::new(workload.format, 0));
        let height = application.height() + 1;
        let block = Block {
            height,
            timestamp_us: self.start_us + height * 10_000,
            operations: &Vec::from_iter(encoded.iter().map(Vec::as_slice)),
            sealed: true,
        };
        let (start, hashed_bytes) = (Instant::now(), hashed_bytes_in_thread());
        let thread_start = read_clock(ClockId::ThreadCPUTime);
        let memory = allocation_counter::measure(|| {
            let results = application.execute_signed(&block, &signers).results;
            assert!(results.iter().all(|outcome| outcome.code == 0));
            drop((application.drain_changes(), application.reader()));
            application.release(height - 1);
            if let Some(mut image) = application.paged().and_then(Paged::image) {
                let earlier = self.unsaved.take();
                earlier.into_iter().for_each(|it| image.include(it));
                self.unsaved = Some(image);
            }
        });
        self.costs.time += start.elapsed();
        self.costs.thread_time += read_clock(ClockId::ThreadCPUTime) - thread_start;
        self.costs.hashed_bytes += hashed_bytes_in_thread() - hashed_bytes;
        self.costs.allocations += memory.count_total;
        self.costs.allocated_bytes += memory.bytes_total;
    }

    fn save(&mut self) {
        if let Some(mut image) = self.unsaved.take() {
            let saved = image.save(self.saved.as_deref(), self.store, &mut |_, _| ());
            saved.expect("the store has room");
            self.saved = Some(image);
        }
    }

    fn take_costs(&mut self) -> Costs {
        let counts = &self.store.counts;
        Costs {
            written_bytes: counts.written_bytes.swap(0, Relaxed),
            reads: counts.reads.swap(0, Relaxed),
            unannounced_reads: counts.unannounced_reads.swap(0, Relaxed),
            ..std::mem::take(&mut self.costs)
        }
    }
}
