//! Tests for admission control. The pool must admit everything under light load, and must reject
//! excess load before the backlog can cause a leader timeout.

use consortium_crypto::PublicKey;

use super::tests::{
    FAR, NOW, admit_within, flush, group, groups_of, hold_by, member, one, pool, ready,
};
use super::*;

/// The progress timeout in these tests. `PATIENCE`, the longest acceptable wait, is half of it.
const TIMEOUT: Span = Span::from_ms(500);
const PATIENCE: Span = Span::from_ms(250);
/// The number of transactions that a client submits together, and their size in a block.
const GROUP: u64 = 50;
const GROUP_BYTES: usize = 6_300;
/// The fixed time that each block takes, in addition to the time for its transactions.
const BLOCK: Span = Span::from_ms(8);

/// A submission in flight: its client, its submission time and its number of transactions.
type Sent = (u16, Time, usize);

/// A simulated ledger that takes its transactions from a real pool. It executes `capacity` groups
/// of [`GROUP`] transactions per second.
pub(super) struct Model {
    pub(super) pool: Pool,
    now: Time,
    capacity: u64,
    height: Height,
    /// The time at which the executing block finishes, and the digests of its batches.
    block: Option<(Time, Vec<Digest>)>,
    sent: BTreeMap<(PublicKey, Digest), Sent>,
    pub(super) offered: u64,
    pub(super) admitted: u64,
    /// The number of executed transactions, by client.
    pub(super) executed: BTreeMap<u16, usize>,
    /// The latency of each submission, by client.
    pub(super) took: BTreeMap<u16, Vec<Span>>,
    retry_most: u64,
}

impl Model {
    pub(super) fn new(capacity: u64) -> Self {
        Self {
            pool: pool(),
            now: NOW,
            capacity,
            height: Height(0),
            block: None,
            sent: BTreeMap::new(),
            offered: 0,
            admitted: 0,
            executed: BTreeMap::new(),
            took: BTreeMap::new(),
            retry_most: 0,
        }
    }

    /// Simulates `ms` milliseconds with `rate` submissions per second, each from a different
    /// client.
    fn run(&mut self, ms: u64, rate: u64) {
        let (start, before) = (self.now, self.offered);
        for _ in 0..ms {
            self.tick();
            while self.offered - before < (self.now - start).as_ms() * rate / 1_000 {
                let client = u16::try_from(self.offered).expect("few");
                self.offer(client, GROUP);
            }
        }
    }

    /// Advances the simulation by one millisecond.
    pub(super) fn tick(&mut self) {
        self.now.0 += 1_000;
        self.serve();
    }

    /// Submits a group of `transactions` transactions from `client`, and returns whether the pool
    /// admitted it.
    pub(super) fn offer(&mut self, client: u16, transactions: u64) -> bool {
        self.offered += 1;
        let first = self.offered * GROUP;
        let named: Vec<_> = (0..transactions).map(|n| (first + n, FAR)).collect();
        let group = groups_of(client, &named, 100);
        let name = (group.1.client, group.1.digest);
        let sent = (client, self.now, named.len());
        match admit_within(&mut self.pool, group, self.now, PATIENCE) {
            Ok(()) => {
                self.admitted += 1;
                self.sent.insert(name, sent);
                true
            }
            Err(Denied::Busy { retry_after_ms }) => {
                self.retry_most = self.retry_most.max(retry_after_ms);
                false
            }
            Err(other) => panic!("{other}"),
        }
    }

    /// Like `offer`, but ignores whether the pool admitted the transactions.
    pub(super) fn flood(&mut self, client: u16, transactions: u64) {
        self.offer(client, transactions);
    }

    /// Finishes the executing block if its time is up, and starts the next block with as many
    /// batches as fit.
    fn serve(&mut self) {
        if let Some((_, batches)) = self.block.take_if(|(end, _)| *end <= self.now) {
            self.end(&batches);
        }
        let closed = self.pool.flush(&super::tests::ledger(), self.now).0;
        for batch in closed {
            hold_by(&mut self.pool, &batch.digest, &[1, 2]);
        }
        let picked = self.pool.pick(2 << 20, usize::MAX);
        if self.block.is_some() || picked.is_empty() {
            return;
        }
        let batches: Vec<Digest> = picked.iter().map(BatchRef::digest).collect();
        let count = |digest| self.pool.get(digest).expect("here").transactions_count();
        let transactions: usize = batches.iter().map(count).sum();
        self.pool.mark_proposed(self.height.next(), &batches);
        let took = BLOCK.0 + 1_000_000 * transactions as u64 / (self.capacity * GROUP);
        self.block = Some((Time(self.now.0 + took), batches));
    }

    fn end(&mut self, batches: &[Digest]) {
        self.height = self.height.next();
        let mut transactions = 0;
        for digest in batches {
            for group in &self.pool.get(digest).expect("here").groups {
                let sent = self.sent.remove(&(group.client, group.digest));
                let Some((client, since, count)) = sent else {
                    continue;
                };
                transactions += count;
                *self.executed.entry(client).or_default() += count;
                self.took.entry(client).or_default().push(self.now - since);
            }
        }
        self.pool.commit(self.height, batches);
        let block = Committed {
            batches,
            bytes: transactions * GROUP_BYTES / 50,
            transactions,
        };
        self.pool.measure(self.now, TIMEOUT, &block);
    }

    /// Returns the total number of executed transactions.
    pub(super) fn all(&self) -> usize {
        self.executed.values().sum()
    }
}

#[test]
fn an_overload_is_refused_before_a_timer_trips_and_the_ledger_goes_on_at_its_speed() {
    for (capacity, percent) in [(100, 150), (100, 300), (1_000, 150), (1_000, 300)] {
        let mut model = Model::new(capacity);
        model.run(10_000, capacity * percent / 100);
        let executed = model.all() as u64 / GROUP;
        let least = capacity * 10 * 8 / 10;
        assert!(
            executed >= least,
            "{percent} %: {executed} of {capacity} a second"
        );
        let most = model.took.values().flatten().max().expect("some executed");
        assert!(*most <= TIMEOUT, "{percent} %: a group took {most}");
        assert!((RETRY_AFTER_MS..=RETRY_AFTER_MS_MAX).contains(&model.retry_most));
    }
}

#[test]
fn after_an_overload_everything_is_admitted_at_once() {
    let mut model = Model::new(100);
    model.run(5_000, 300);
    model.run(400, 0);
    assert!(
        model.pool.is_empty(),
        "all admitted transactions must leave the pool within one timeout"
    );
    let before = (model.offered, model.admitted);
    model.run(5_000, 50);
    assert_eq!(model.admitted - before.1, model.offered - before.0);
}

#[test]
fn a_load_within_capacity_is_never_refused() {
    for percent in [1, 20, 50, 80] {
        let mut model = Model::new(200);
        model.run(10_000, 200 * percent / 100);
        assert_eq!(model.admitted, model.offered, "at {percent} %");
    }
}

#[test]
fn a_batch_that_a_faulty_origin_gave_to_us_alone_makes_no_ledger_look_slow() {
    let mut model = Model::new(200);
    let alone = one(60_000, 1, 900_000);
    assert_eq!(model.pool.add(member(3), alone, NOW), Taken::New);
    model.run(30_000, 1); // A long period of light load.
    let admitted = (0..20).filter(|client| model.offer(*client, GROUP));
    assert_eq!(admitted.count(), 20);
}

#[test]
fn a_ledger_that_stands_still_admits_no_more_than_it_could_order_in_time() {
    let mut model = Model::new(100);
    model.run(5_000, 150);
    model.block = Some((Time(u64::MAX), Vec::new()));
    let before = model.admitted;
    model.run(5_000, 150);
    assert!(
        model.admitted - before <= 25,
        "{} more",
        model.admitted - before
    );
}

#[test]
fn a_member_admits_what_keeps_the_ledger_busy_whatever_was_measured_and_little_more() {
    let mut pool = pool();
    pool.expected_wait.applied(NOW, 1, 1);
    for step in 1..100 {
        pool.expected_wait
            .applied(Time(NOW.0 + step * 1_000_000), 1, 1); // One byte per second.
    }
    assert!(pool.expected_wait.wait(1) >= PATIENCE);
    let size = 20_000;
    let offers = (1..100).map(|of| group(of, 1, FAR, size));
    let admitted = offers.take_while(|group| {
        let admitted = admit_within(&mut pool, group.clone(), NOW, PATIENCE);
        flush(&mut pool);
        admitted.is_ok()
    });
    let (admitted, most) = (
        admitted.count(),
        2 * pool.flow_control.limit() as usize / size,
    );
    assert!((1..=most).contains(&admitted), "{admitted} of {most}");
}

#[test]
fn a_ledger_that_was_slow_for_long_is_found_out_when_it_is_fast_again() {
    let mut pool = pool();
    pool.expected_wait.applied(NOW, 1, 1);
    for step in 1..100 {
        pool.expected_wait
            .applied(Time(NOW.0 + step * 1_000_000), 1, 1); // One byte per second.
    }
    // From now on, each block is small and leaves no backlog, because the pool rejects further
    // transactions.
    for step in 0..100 {
        pool.expected_wait
            .applied(Time(NOW.0 + 100_000_000 + step * 10_000), 6_000, 0);
    }
    assert!(
        pool.expected_wait.wait(6_000) <= PATIENCE,
        "{}",
        pool.expected_wait.wait(6_000)
    );
}

#[test]
fn the_backlog_of_one_origin_does_not_close_another_member() {
    let mut pool = pool();
    for sequence in 0..200 {
        ready(&mut pool, 1, &one(1, sequence, 100_000));
    }
    for of in 2..20 {
        let group = groups_of(of, &[(1, FAR)], 100);
        assert_eq!(admit_within(&mut pool, group, NOW, PATIENCE), Ok(()));
    }
}

#[test]
fn a_pause_of_the_ledger_measures_nothing() {
    let mut pool = pool();
    pool.expected_wait.applied(NOW, 1, 1 << 20);
    pool.expected_wait
        .applied(Time(NOW.0 + 100_000), 1 << 20, 1 << 20);
    let before = pool.expected_wait.wait(1 << 20);
    pool.excuse();
    pool.expected_wait
        .applied(Time(NOW.0 + 60_000_000), 1 << 10, 1 << 20);
    assert_eq!(pool.expected_wait.wait(1 << 20), before);
}

/// The predicted wait must include other members' unapplied batches, whether or not they are
/// ordered yet, and not only our own queue.
#[test]
fn what_all_origins_have_on_their_way_makes_a_member_refuse_what_would_come_too_late() {
    let backlog = |origins: u8| {
        let mut pool = pool();
        for origin in 1..=origins {
            for sequence in 0..12 {
                let batch = one(origin.into(), sequence, 100_000);
                assert_eq!(pool.add(member(origin), batch, NOW), Taken::New);
            }
        }
        let mut bytes = 0;
        while admit_within(&mut pool, group(9, bytes, FAR, 10_000), NOW, PATIENCE).is_ok() {
            bytes += 10_000;
            flush(&mut pool);
        }
        bytes
    };
    let (alone, crowded) = (backlog(0), backlog(3));
    assert!(
        crowded <= alone / 3,
        "{crowded} beside three, {alone} alone"
    );
    assert!(crowded > 0, "nobody is locked out");
}
