//! Group engines that agree: what each makes of a faulty committee, and what their host keeps.

use consortium_committee::View;
use consortium_consensus::JournalRecord;
use consortium_crypto::Domain;

use super::saved_again::restored;
use super::*;
use crate::gate::Say;
use crate::journal::{Entry, Journal, Owner};

const HONEYBADGER: &str = "honeybadger:coin=public";
const BROADCAST: &str = "quorum-broadcast";
/// The committee is members 0 and 1, a fifth of all; the others have no seat.
const CORRECT: std::ops::Range<usize> = 2..10;

fn agreeing() -> impl Iterator<Item = &'static str> {
    let optional = cfg!(feature = "hbbft").then_some(HONEYBADGER);
    [BROADCAST, "snowball"].into_iter().chain(optional)
}

fn sampled(engine: &'static str) -> Bench {
    GROUP_ENGINE.set(engine);
    MEMBERS.set(CORRECT.end);
    let mut seats = genesis().view().expect("a view").seats().to_vec();
    seats.retain(|seat| [id(0), id(1)].contains(&seat.member));
    let chain = genesis().chain();
    let view = View::new(ViewId(0), chain, seats, &chain).expect("a view");
    Bench::new(|n| Restored {
        voter: Voter::new(&view, secret(2, n)),
        view: view.clone(),
        ..fresh(n)
    })
}

/// The committee certifies a block 1 out of everybody's sight; with the batches that it names.
fn certified_in_secret(engine: &'static str, sequence: u64) -> (Extent, Vec<Message>) {
    let mut bench = sampled(engine);
    bench.cut = CORRECT.collect();
    bench.submit(0, sequence);
    bench.pass(50);
    let saved = Saved(&bench.records[0]);
    let block = saved.block(Height(1)).expect("it executed");
    let named = Wanted::Batches(blocks::chain::named(&block.body));
    let certificate = bench.replicas[0].witnessed.above(Height(0)).next().cloned();
    let extent = Extent {
        blocks: vec![block],
        certificate: certificate.expect("both signed"),
    };
    (extent, serve::answer(&saved, &named))
}

fn offer(extent: &Extent) -> Message {
    let headers = vec![extent.blocks[0].header.clone()];
    Say::Offer(extent.certificate.clone(), headers).in_view(ViewId(0))
}

impl Bench {
    /// `to` hears this of `from`, whatever is cut.
    fn slip(&mut self, from: usize, to: usize, message: &Message) {
        let from = id(from);
        let heard = self.replicas[to]
            .frame_checker()
            .hear(&from, &message.to_bytes());
        let message = heard.expect("it is well formed");
        self.input(to, Input::Message { from, message });
    }

    fn slip_blocks(&mut self, to: usize, extent: &Extent, batches: &[Message]) {
        self.slip(0, to, &Message::Extent(extent.clone()));
        batches.iter().for_each(|batch| self.slip(0, to, batch));
    }

    /// The blocks that correct members executed; none for those that executed nothing.
    fn executed(&self) -> BTreeSet<Option<Digest>> {
        let ledgers = CORRECT.map(|n| self.replicas[n].ledger());
        ledgers
            .map(|ledger| (ledger.height() > Height(0)).then(|| ledger.tip_digest()))
            .collect()
    }

    /// Member `n` names the height and both seats, and keeps what proves it to anybody.
    fn assert_names_the_fork(&self, n: usize) {
        let checker = self.replicas[n].frame_checker();
        let culprits: Vec<_> = checker
            .view
            .seats()
            .iter()
            .map(|seat| seat.member)
            .collect();
        let proved = self.replicas[n]
            .faults
            .durable()
            .iter()
            .filter_map(|fault| {
                let (seat, _) = fault.evidence.as_ref()?.check(&checker.law()).ok()?;
                checker.view.member(seat)
            });
        assert_eq!(proved.collect::<Vec<_>>(), culprits, "at {n}");
        let told = Change::Forked {
            height: Height(1),
            culprits,
        };
        assert!(self.changes.contains(&(n, told)), "at {n}");
    }

    /// Member `n` starts from its log.
    fn restart(&mut self, n: usize) {
        let mut disk = restored(self, n, &self.records[n], &self.records[n]);
        disk.view = self.replicas[n].view().clone();
        disk.voter = disk.voter.filter(|_| disk.view.seat_of(&id(n)).is_some());
        self.replicas[n] = Consortium::new(options(n), disk, self.now).expect("it resumes");
        self.timers[n].clear();
        self.changes.retain(|(who, _)| *who != n);
        self.command(n, Command::Start);
    }
}

/// The committee shows one block 1 to `few` correct members and another to the rest, and later
/// both to all. It takes no part in the engine.
fn forked(engine: &'static str, few: usize) -> Bench {
    let both = [1, 2].map(|sequence| certified_in_secret(engine, sequence));
    let mut bench = sampled(engine);
    bench.cut = vec![0, 1];
    for n in CORRECT {
        let shown = &both[usize::from(n < CORRECT.start + few)];
        if engine != "certified" {
            bench.slip(0, n, &offer(&shown.0));
        }
        bench.slip_blocks(n, &shown.0, &shown.1);
    }
    CORRECT.for_each(|n| bench.connect(n));
    bench.pass(10_000);
    for n in CORRECT {
        for (extent, batches) in &both {
            bench.slip_blocks(n, extent, batches);
        }
    }
    bench.pass(1_000);
    CORRECT.for_each(|n| bench.assert_names_the_fork(n));
    bench
}

fn assert_all_execute_one_and_halt(bench: &Bench) {
    let executed = Vec::from_iter(bench.executed());
    assert!(matches!(executed[..], [Some(_)]), "{executed:?}");
    for at in CORRECT.map(|n| bench.replicas[n].overview()) {
        assert_eq!((at.certified, at.state), (Height(1), "failed"));
    }
}

#[test]
#[cfg(feature = "hbbft")]
fn of_two_certified_blocks_honeybadger_has_all_execute_the_same() {
    assert_all_execute_one_and_halt(&forked(HONEYBADGER, 4));
}

#[test]
fn of_two_certified_blocks_snowball_has_all_execute_the_same_or_none() {
    assert_all_execute_one_and_halt(&forked("snowball", 3));
    // In a tie the silent seats may have decided for either, so nobody turns.
    assert_eq!(forked("snowball", 4).executed(), [None].into());
}

#[test]
fn of_two_certified_blocks_quorum_broadcast_lets_one_pass_or_none_where_echoes_split() {
    assert_all_execute_one_and_halt(&forked(BROADCAST, 1));
    let mut split = forked(BROADCAST, 4);
    assert_eq!(split.executed(), [None].into());
    split.restart(5);
    split.assert_names_the_fork(5);
}

#[test]
fn of_two_certified_blocks_certified_has_both_executed_and_the_chain_stops() {
    let mut bench = forked("certified", 4);
    assert_eq!(bench.executed().into_iter().flatten().count(), 2);
    bench.restart(5);
    bench.assert_names_the_fork(5);
    CORRECT.for_each(|n| assert_eq!(bench.replicas[n].overview().state, "failed"));
}

#[test]
fn a_seat_that_executed_the_loser_halts_and_calls_nothing_final() {
    let (winner, _) = certified_in_secret(BROADCAST, 2);
    let mut bench = sampled(BROADCAST);
    bench.cut = CORRECT.collect();
    bench.submit(0, 1);
    bench.pass(50);
    bench.cut.clear();
    CORRECT.for_each(|n| bench.slip(1, n, &offer(&winner)));
    bench.pass(2_000);
    bench.assert_names_the_fork(0);
    let halted = Change::Halted {
        height: Height(1),
        ours: Box::new(bench.replicas[0].ledger().tip().clone()),
        certified: winner.certificate.ballot.digest,
    };
    assert!(bench.changes.contains(&(0, halted)));
    assert_eq!(bench.replicas[0].overview().certified, Height(0));
}

#[test]
fn a_committee_that_waits_for_the_gate_keeps_its_leader_and_goes_on_when_the_others_return() {
    let mut bench = sampled(BROADCAST);
    bench.cut = CORRECT.collect();
    bench.submit_each(0, 1..40, 150);
    bench.pass(20_000);
    let at = bench.replicas[0].overview();
    assert_eq!((at.height.0, at.certified.0, at.regency.0), (32, 0, 0));
    bench.cut.clear();
    bench.pass(10_000);
    let at = bench.replicas[0].overview();
    assert!(!at.pool.has_work);
    bench.assert_certified(at.height.0);
}

#[test]
fn a_power_cut_of_all_at_any_moment_of_an_agreement_loses_nothing() {
    for engine in agreeing() {
        GROUP_ENGINE.set(engine);
        for frames in [0, 5, 15, 30, 45, 90, 150] {
            let mut bench = Bench::new(fresh);
            bench.submit(0, 1);
            while bench.replicas[0]
                .witnessed
                .above(Height(0))
                .next()
                .is_none()
            {
                assert!(bench.deliver_one() || bench.ring(Time(1_000_000)));
            }
            (0..frames).for_each(|_| _ = bench.deliver_one());
            bench.frames.clear();
            (0..4).for_each(|n| bench.restart(n));
            bench.pass(5_000);
            bench.assert_certified(bench.replicas[0].ledger().height().0.max(1));
            let mut all = bench.replicas.iter();
            assert!(
                all.all(|one| one.overview().faults.is_empty()),
                "{engine} {frames}"
            );
        }
    }
}

#[test]
fn a_member_that_missed_many_views_catches_up_and_takes_part_again() {
    rotate_every(8);
    for engine in agreeing() {
        GROUP_ENGINE.set(engine);
        let mut bench = Bench::new(fresh);
        bench.cut = vec![3];
        bench.submit_each(0, 1..=30, 1_000);
        assert!(bench.replicas[0].overview().view >= 3, "{engine}");
        bench.cut.clear();
        bench.connect(3);
        bench.pass(10_000);
        bench.assert_certified(bench.replicas[0].ledger().height().0);
        bench.cut = vec![1];
        bench.submit(0, 31);
        bench.pass(20_000);
        let at = bench.replicas[3].overview();
        let answer = bench.replicas[3]
            .ledger()
            .executed(&secret(3, 0).public(), 31);
        assert!(
            answer.is_some_and(|one| one.height <= at.certified),
            "{engine}"
        );
    }
}

#[test]
fn a_journal_keeps_its_order_when_saved_again_and_loses_only_what_is_final() {
    let mut bench = Bench::new(fresh);
    bench.submit(0, 1);
    bench.pass(100);
    let mut journal = Journal::new(Owner::Group, ViewId(0), &[]);
    let saved = [(9, "a"), (1, "final"), (2, "b"), (2, "a")].map(|(place, text)| {
        journal.append(JournalRecord {
            place,
            bytes: text.into(),
        })
    });
    // The file with the first record is gone.
    let log = saved[1..].iter().cloned().chain(journal.records());
    let log: Vec<Record> = log.chain(bench.records[0].clone()).collect();
    let read = restored(&bench, 0, &log, &log).journal;
    let of = |view| Journal::new(Owner::Group, ViewId(view), &read).contents();
    assert_eq!(of(0), ["a", "b", "a"]);
    assert!(of(1).is_empty());
}

#[test]
fn mangled_frames_of_one_member_make_nothing_final_and_halt_nobody() {
    let (extent, _) = certified_in_secret(BROADCAST, 1);
    let block = forks::block_of(&extent.certificate);
    let words = [Say::Agreed(block), Say::Final(block), Say::Ask(block.0)];
    let frames = words
        .map(|say| say.in_view(ViewId(0)))
        .into_iter()
        .chain([offer(&extent)]);
    let mut bench = sampled(BROADCAST);
    bench.cut = vec![2];
    for (seed, frame) in (0..2_000u32).zip(frames.cycle()) {
        let Message::Engine(bytes) = frame else {
            panic!("a frame of the gate")
        };
        let [a, b, flip, cut, ..] = Digest::of(Domain::Audit, &seed.to_le_bytes()).0;
        let (mut bytes, at) = (
            bytes.to_vec(),
            usize::from(u16::from_le_bytes([a, b])) % bytes.len(),
        );
        bytes[at] ^= flip;
        bytes.truncate(if cut < 64 { at } else { usize::MAX });
        let is_entry = bytes.len() >= 25 && bytes[0] <= 2;
        let entry = [b"consort/journal", &bytes[..]].concat().into();
        assert_eq!(Entry::from_bytes(&entry).is_some(), is_entry, "seed {seed}");
        bench.slip(0, 2, &Message::Engine(bytes.into()));
    }
    bench.slip(0, 2, &Message::Extent(extent));
    bench.pass(5_000);
    let at = bench.replicas[2].overview();
    assert_eq!((at.height, at.state), (Height(0), "observer"));
    assert!(at.faults[&FaultKind::BadMessage] > 0);
}
