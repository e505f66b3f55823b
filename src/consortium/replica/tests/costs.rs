//! Guards the work that a replica does for each transaction of a large group: how often it
//! allocates memory, and how many bytes it hashes and logs. The counts are independent of the
//! machine.

use consortium_crypto::{Domain, hashed_bytes_in_thread};

use super::*;

/// The size of the operations in one group. It is large enough for each group to fill a batch.
const GROUP_BYTES: u64 = 128 << 10;
const GROUPS_PER_ROUND: u64 = 4;

fn signed_group(number: u64, count: u64) -> SignedGroup {
    let transaction = |index| Transaction {
        sequence: number * count + index,
        expiry: Height(1_000),
        operation: vec![index as u8; (GROUP_BYTES / count) as usize].into(),
    };
    let transactions: Vec<_> = (0..count).map(transaction).collect();
    let client = secret(3, number as usize % 8);
    SignedGroup::sign(&genesis().chain(), &client, &transactions)
}

/// Returns the size of the part of `record` that can contain transactions.
fn transaction_bytes(record: &Record) -> usize {
    let inline_bytes = |batch: &BatchRef| match batch {
        BatchRef::Inline(bytes) => bytes.len(),
        BatchRef::Named(_) => 0,
    };
    match record {
        Record::Batch(bytes) => bytes.len(),
        Record::Payload(_, payload) => payload.bytes.len(),
        Record::Block(block) => block.body.batches().map(inline_bytes).sum(),
        Record::Voter(..)
        | Record::Decision(_)
        | Record::Certificate(_)
        | Record::Engine(..)
        | Record::Fault(_) => 0,
    }
}

/// Drives the replicas as a node does, and does no work of its own for a transaction.
struct Driver {
    bench: Bench,
    frames: VecDeque<(usize, usize, Bytes)>,
    frame_checker: FrameChecker,
    ids: Vec<MemberId>,
    /// The size of the batches and proposals that all members have logged.
    logged_bytes: usize,
}

impl Driver {
    fn input(&mut self, n: usize, input: Input<Consortium>) {
        let now = self.bench.now;
        for output in step(&mut self.bench.replicas[n], now, input) {
            match output {
                Output::Save(record) => {
                    self.bench.replicas[n].name_of(&record);
                    self.logged_bytes += transaction_bytes(&record);
                }
                Output::Send { to, message } => {
                    let frame = message.to_bytes();
                    let others = (0..members()).filter(|other| match to {
                        To::One(member) => self.ids[*other] == member,
                        To::Committee | To::Members => *other != n,
                    });
                    self.frames.extend(others.map(|to| (n, to, frame.clone())));
                }
                Output::Arm { timer, after } => {
                    self.bench.timers[n].insert(timer, now + after);
                }
                Output::Cancel(timer) => drop(self.bench.timers[n].remove(&timer)),
                Output::Emit(Event::Execute(block)) => {
                    let results = block.operations.iter().map(|_| Bytes::from_static(&[1]));
                    let executed = Command::Executed(echo(block.height, results));
                    self.input(n, Input::Command(executed));
                }
                Output::Emit(_) => {}
            }
        }
    }

    /// Submits `groups` to the members in turn, and runs until all members have executed them.
    fn order(&mut self, groups: Vec<SignedGroup>) {
        let (chain, bounds) = (*self.frame_checker.view.chain(), self.frame_checker.bounds);
        let executed = |replica: &Consortium| replica.ledger().tip().receipts.size;
        let mut want = executed(&self.bench.replicas[0]);
        for (number, signed) in groups.into_iter().enumerate() {
            let (group, _) = signed.open(&chain, &bounds).expect("a valid group");
            want += group.transactions.len() as u64;
            let submit = Command::Submit(vouch((signed, group)));
            self.input(number % members(), Input::Command(submit));
        }
        loop {
            while let Some((from, to, frame)) = self.frames.pop_front() {
                let from = self.ids[from];
                let opened = self.frame_checker.open_shared(&from, &frame);
                let mut heard = self
                    .frame_checker
                    .judge(vec![opened.expect("a valid frame")]);
                let message = heard.remove(0).expect("valid signatures");
                self.input(to, Input::Message { from, message });
            }
            if self.bench.replicas.iter().all(|it| executed(it) == want) {
                return;
            }
            let timers = self.bench.timers.iter().enumerate();
            let all = timers.flat_map(|(n, all)| all.iter().map(move |(it, at)| (*at, n, *it)));
            let (at, n, timer) = all.min().expect("a member waits for a timer");
            assert!(at < Time(10_000_000), "the groups are not ordered");
            self.bench.timers[n].remove(&timer);
            self.bench.now = at.max(self.bench.now);
            self.input(n, Input::Timer(timer));
        }
    }
}

/// The work of one member for one group, including the group's share of the blocks and votes.
struct Costs {
    hashed_bytes: u64,
    allocations: u64,
    logged_bytes: u64,
}

/// Measures the costs of groups with `count` transactions.
fn costs(count: u64) -> Costs {
    let bench = Bench::new(fresh);
    let mut driver = Driver {
        frame_checker: bench.replicas[0].frame_checker(),
        frames: VecDeque::new(),
        ids: (0..members()).map(id).collect(),
        logged_bytes: 0,
        bench,
    };
    let round = |round: u64| {
        let numbers = round * GROUPS_PER_ROUND..(round + 1) * GROUPS_PER_ROUND;
        Vec::from_iter(numbers.map(|number| signed_group(number, count)))
    };
    // The first rounds allocate the tables, which later ones only enlarge.
    (0..2).for_each(|number| driver.order(round(number)));
    let rounds = [round(2), round(3)];
    let groups = (rounds.len() * members()) as u64 * GROUPS_PER_ROUND;
    driver.logged_bytes = 0;
    let hashed_before = hashed_bytes_in_thread();
    let memory = allocation_counter::measure(|| rounds.into_iter().for_each(|it| driver.order(it)));
    Costs {
        hashed_bytes: (hashed_bytes_in_thread() - hashed_before) / groups,
        allocations: memory.count_total / groups,
        logged_bytes: driver.logged_bytes as u64 / groups,
    }
}

#[test]
fn a_transaction_in_a_group_is_hashed_three_times_and_has_no_allocation_of_its_own() {
    let (few, many) = (costs(64), costs(256));
    // The format requires digests of the batch, the group and the operation. The first two include
    // 24 bytes of fields. A receipt has 126 bytes, and completes one node of 65 bytes on average.
    let required = 3 * GROUP_BYTES / 256 + 2 * 24 + 126 + 65;
    let hashed_bytes = many.hashed_bytes / 256;
    let is_required = (required..required + 32).contains(&hashed_bytes);
    assert!(is_required, "{hashed_bytes} bytes instead of {required}");
    // Both runs have the same groups, batches and blocks, so only the transactions differ. One
    // allocation for each, even at only one of the four members, would add 48 for each group.
    let (few, many) = (few.allocations, many.allocations);
    println!("allocations for a group: {few} with 64 transactions, {many} with 256");
    assert!(many < few + 16, "{many} allocations instead of {few}");
}

#[test]
fn a_large_group_is_logged_once() {
    let logged_bytes = costs(256).logged_bytes;
    // The transactions' fields and the proposals add much less than a tenth.
    let once = GROUP_BYTES..GROUP_BYTES * 11 / 10;
    assert!(once.contains(&logged_bytes), "{logged_bytes} bytes");
}

#[test]
fn a_batch_that_shares_its_frame_is_checked_like_one_that_is_copied() {
    let frame_checker = Bench::new(fresh).replicas[0].frame_checker();
    let batch = checked(submission(1).0.clone());
    let frame = Message::Batch(batch.bytes.clone()).to_bytes();
    let opened = frame_checker.open_shared(&id(1), &frame);
    let Heard::Batch(shared) = opened.expect("a valid frame").claim().clone() else {
        panic!("the frame must contain a batch");
    };
    assert_eq!(shared.digest, Digest::of(Domain::Batch, &batch.bytes));
    assert!(frame.as_ptr_range().contains(&shared.bytes.as_ptr()));

    let changed = (0..frame.len()).map(|at| {
        let mut changed = frame.to_vec();
        changed[at] ^= 1;
        Bytes::from(changed)
    });
    let shorter = (0..frame.len()).map(|length| frame.slice(..length));
    let longer = Bytes::from([&frame[..], &[0]].concat());
    for frame in changed.chain(shorter).chain([longer]) {
        let claim = |opened: Opened| opened.claim().clone();
        let shared = frame_checker.open_shared(&id(1), &frame).map(claim);
        assert_eq!(shared, frame_checker.open(&id(1), &frame).map(claim));
    }
}
