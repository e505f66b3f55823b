//! What is saved again so that a start need not read the whole log.

use consortium_committee::{Regency, View};

use super::*;
use crate::log_replay::{self, Beside, LogReplay};

/// What member `n` resumes with out of `records`, which stand behind the blocks of `all`.
pub(super) fn restored(bench: &Bench, n: usize, all: &[Record], records: &[Record]) -> Restored {
    let mut log_replay = LogReplay::default();
    records.iter().for_each(|record| log_replay.take(record));
    let block = |height: Height| {
        all.iter().rev().find_map(|record| {
            let Record::Block(block) = record else {
                return None;
            };
            (block.header.height == height).then(|| block.clone())
        })
    };
    let ledger = bench.replicas[n].ledger().clone();
    let first = log_replay.certified().0.max(1);
    let recent = (first..=ledger.height().0).map(|height| {
        let block = block(Height(height)).expect("it was applied");
        log_replay::recent(&block, ledger.parameters())
    });
    let recent = recent.collect();
    let secret = |view: &View| {
        let seat = view.seat_of(&id(n)).and_then(|seat| view.key(seat));
        let mut keys = bench.keys[n].iter();
        keys.find(|key| Some(key.public()) == seat).cloned()
    };
    let restored = log_replay.finish(Beside {
        ledger,
        recent,
        batches: Vec::new(),
        founders: &genesis().view().expect("a view"),
        block: &block,
        secret: &secret,
    });
    restored.expect("blocks are those of the chain")
}

/// Where a replica that resumes with `restored` stands, and what it would save again.
fn held(restored: Restored) -> (ViewId, bool, Vec<Record>) {
    let (view, is_over) = (restored.view.id(), restored.ending.is_some());
    let replica = replica_of(0, restored);
    let mut out = Outbox::new();
    replica.save_again(&mut out);
    let saved = out.drain().filter_map(|output| match output {
        Output::Save(record) => Some(record),
        Output::Send { .. } | Output::Arm { .. } | Output::Cancel(_) | Output::Emit(_) => None,
    });
    (view, is_over, saved.collect())
}

#[test]
fn a_start_from_what_was_saved_again_is_a_start_from_the_whole_log() {
    rotate_every(12);
    let mut bench = Bench::new(fresh);
    let mut settled = 0;
    let mut views = BTreeSet::new();
    for sequence in 1..=120 {
        let member = usize::try_from(sequence % 4).expect("few");
        bench.submit(member, sequence);
        // Some starts come while heights are open, some while a leader is missed.
        bench.cut = if sequence % 24 == 11 {
            vec![bench.follower()]
        } else {
            Vec::new()
        };
        bench.pass(if sequence % 24 == 11 {
            1_200
        } else {
            3 * (sequence % 7)
        });
        if sequence % 10 == 3 {
            settled = bench.records[0].len();
            bench.command(0, Command::Settle(sequence));
        }
        let all = bench.records[0].clone();
        let whole = held(restored(&bench, 0, &all, &all));
        for earlier in [0, 5] {
            // A log file begins somewhat before what was saved again.
            let from = settled.saturating_sub(earlier);
            let part = held(restored(&bench, 0, &all, &all[from..]));
            assert_eq!(part, whole, "transaction {sequence}, from record {from}");
        }
        views.insert(whole.0);
    }
    assert!(views.len() >= 3, "views followed each other: {views:?}");
}

/// Somebody who lags asks for it again and again.
#[test]
fn a_batch_that_a_block_of_the_log_names_is_not_taken_in_after_a_restart() {
    let mut bench = Bench::new(fresh);
    bench.submit(0, 1);
    bench.pass(100);
    bench.assert_certified(1);
    let records = bench.records[0].clone();
    let logged = Saved(&records).batches().last();
    let batch = decoded(logged.expect("its own batch"));
    let digest = batch.digest;
    let restored = restored(&bench, 0, &records, &records);
    let mut replica = replica_of(0, restored);
    for seconds in 0..4 {
        let (now, batch) = (Time(seconds * 1_000_000), vouch(batch.clone()));
        replica.on_batch(now, id(1), batch, &mut Outbox::new());
        assert!(replica.pool.get(&digest).is_none());
    }
}

/// Its SYNC comes once more, and with it the end of all that others had proposed.
#[test]
fn a_leader_that_starts_again_proposes_nothing_twice() {
    let mut bench = Bench::new(fresh);
    let leader = bench.leader();
    bench.cut = (0..4).filter(|n| *n != leader).collect();
    bench.submit(leader, 1);
    bench.pass(20);
    let records = bench.records[leader].clone();
    let batch = Saved(&records).batches().next().map(decoded).map(vouch);
    let restored = Restored {
        batches: batch.into_iter().collect(),
        ..restored(&bench, leader, &records, &records)
    };
    assert_eq!((restored.batches.len(), restored.payloads.len()), (1, 1));
    let mut replica = replica_of(leader, restored);
    let installed = fsm::Event::Regency(Regency(0), true);
    replica.on_event(Time(0), installed, &mut Outbox::new());
    assert_eq!(replica.pool.pick(usize::MAX, usize::MAX), []);
}
