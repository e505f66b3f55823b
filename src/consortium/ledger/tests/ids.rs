//! An id protects a retry for a day of block time, however many blocks pass.

use consortium_blocks::WriteLimit;
use consortium_blocks::quota::{Resource, UNNAMED};
use consortium_crypto::internal::simulated_verifier;
use consortium_membership::register::{Act, NameRequest, ShareChange};

use super::own::{WORLD, founded, of, secret};
use super::signers::through_a_snapshot;
use super::*;

const HOUR_US: u64 = 3_600 * 1_000_000;
/// The longest life of a transaction, which is also the grace of an id. The step is 5.
const EXPIRY_BLOCKS: u64 = 100;
const STRANGER: u8 = 99;

pub(super) struct Run {
    pub(super) genesis: Genesis,
    pub(super) ledger: Ledger,
    now_us: u64,
    /// What a store would contain that has applied all changes.
    stored: BTreeMap<(IdScope, u64), Vec<u8>>,
}

impl Run {
    /// With four members, the limit of 2,040 ids gives shares of 120 and 30, and 1,530 in common.
    pub(super) fn new(version: u8) -> Self {
        let mut genesis = founded(Clients::Open);
        genesis.version = version;
        genesis.parameters.remembered_max = 170;
        genesis.parameters.expiry_blocks_max = EXPIRY_BLOCKS as u32;
        Self {
            ledger: of(&genesis),
            genesis,
            now_us: HOUR_US,
            stored: BTreeMap::new(),
        }
    }

    /// Signs a transaction with an id, which expires within five blocks.
    pub(super) fn with_id(&self, who: u8, id: u64, operation: &'static str) -> Group {
        let expiry = self.ledger.height().next().0.next_multiple_of(5);
        Group {
            client: secret(who).public(),
            ..group(who, &[(id, expiry, operation)])
        }
    }

    pub(super) fn without_id(&self, who: u8, sequence: u64) -> Group {
        let mut group = self.with_id(who, sequence, "x");
        group.transactions[0].expiry.0 += 1;
        group
    }

    /// Applies a block, in which the operation `fail` fails and `later` is postponed.
    pub(super) fn apply(&mut self, groups: Vec<Group>) -> Applied {
        let proposed_us = self.now_us;
        let work = self.ledger.begin(Decided {
            proposed_us,
            ..decided(&self.ledger, groups)
        });
        let mut execution = execute(&work);
        for (operation, outcome) in work.operations.iter().zip(&mut execution.outcomes) {
            match &operation[..] {
                b"fail" => outcome.code = 7,
                b"later" => *outcome = Outcome::postponed(),
                _ => {}
            }
        }
        let applied = self.ledger.finish(execution).expect("the results fit");
        for change in &applied.ids {
            let key = (change.scope, change.number);
            match &change.chunk {
                Some(chunk) => self.stored.insert(key, chunk.to_bytes()),
                None => self.stored.remove(&key),
            };
        }
        applied
    }

    pub(super) fn send(&mut self, who: u8, id: u64, operation: &'static str) -> &'static str {
        kinds(&self.apply(vec![self.with_id(who, id, operation)]))[0]
    }

    pub(super) fn recall(&self, group: &Group) -> Option<Verdict> {
        Some(self.ledger.recall(group)?.remove(0).verdict)
    }

    pub(super) fn pass(&mut self, hours: u64, blocks: u64) {
        self.now_us += hours * HOUR_US;
        (0..blocks).for_each(|_| drop(self.apply(Vec::new())));
    }

    /// Sends new ids, slowly enough for the table of remembered transactions, until one is
    /// rejected. Returns how many executed.
    pub(super) fn flood(&mut self, who: u8, first: u64) -> u64 {
        let mut count = 0;
        loop {
            self.pass(0, 6);
            let ids = first + count..first + count + 100;
            let groups = ids.map(|id| self.with_id(who, id, "x")).collect();
            let executed = self.apply(groups).receipts.len() as u64;
            count += executed;
            if executed < 100 {
                return count;
            }
        }
    }

    pub(super) fn restart(&mut self) {
        let (old, genesis) = (&self.ledger, &self.genesis);
        let register = Some(Register::clone(old.register()));
        let mut new = Ledger::restore(genesis, old.parts().clone(), register, old.all_executed());
        for scope in [IdScope::Agreed, IdScope::Local] {
            let rows = self.stored.range((scope, 0)..=(scope, u64::MAX));
            let chunks = rows.map(|(_, row)| Arc::new(IdChunk::from_bytes(row).expect("a chunk")));
            new = new.and_then(|it| it.with_ids(scope, chunks));
        }
        let new = new.expect("the state is consistent");
        assert_eq!(new.digest(), old.digest());
        assert_eq!(new.ids_by_account(), old.ids_by_account());
        self.ledger = new.with_verifier(simulated_verifier(WORLD));
    }

    /// Returns a successor with the same founders, whose ids have passed through their encoding.
    pub(super) fn successor(&self) -> Self {
        let mut new = Self::new(self.genesis.version);
        new.now_us = self.now_us;
        for chunk in self.ledger.ids_for_successor() {
            let key = (IdScope::Agreed, chunk.number());
            new.stored.insert(key, chunk.to_bytes());
        }

        let chunks = self.ledger.ids_for_successor();
        let ledger = new.ledger.with_ids(IdScope::Agreed, chunks);
        new.ledger = ledger.expect("the chunks fit");
        new.restart();
        new
    }
}

#[test]
fn an_id_outlives_any_number_of_blocks_a_restart_and_a_snapshot() {
    let mut run = Run::new(4);
    let first = run.with_id(0, 1, "open");
    run.apply(vec![first.clone(), run.with_id(0, 2, "fail")]);
    run.pass(24, 30 * EXPIRY_BLOCKS);
    assert_eq!(run.ledger.remembered(), 0);
    run.restart();
    run.ledger = through_a_snapshot(&run.genesis, &run.ledger);
    for (retry, code) in [(first, 0), (run.with_id(0, 2, "fail"), 7)] {
        let Some(Verdict::Completed(completed)) = run.recall(&retry) else {
            panic!("{retry:?} is not recognised");
        };
        assert_eq!((completed.height, completed.code), (Height(1), code));
        assert!(run.ledger.has_ended(&retry));
    }
    assert_eq!(
        run.recall(&run.with_id(0, 1, "other")),
        Some(Verdict::Conflict)
    );
    // A faulty member orders the retries anyway.
    assert_eq!(run.send(0, 1, "open"), "completed");
    assert_eq!(run.send(0, 1, "other"), "conflict");
    assert_eq!(run.send(1, 1, "open"), "executed", "ids are per key");
}

#[test]
fn a_retry_that_was_signed_in_time_expires_before_its_id_is_forgotten() {
    let mut run = Run::new(4);
    assert_eq!(run.send(0, 1, "open"), "executed");
    run.pass(24, 4);
    let mut held_back = run.with_id(0, 1, "open");
    held_back.transactions[0].expiry = run.ledger.height().plus(EXPIRY_BLOCKS);
    run.pass(1_000, 1);
    assert_eq!(run.send(0, 2, "new"), "executed");
    run.restart();
    for _ in 0..2 * EXPIRY_BLOCKS {
        assert_eq!(run.apply(vec![held_back.clone()]).receipts, []);
    }
    assert_eq!(run.send(0, 1, "open"), "executed");
    assert_eq!(run.send(0, 2, "new"), "completed", "it is in a new chunk");
    run.pass(26, EXPIRY_BLOCKS + 2);
    assert_eq!((run.ledger.id_chunks(), run.stored.len()), (vec![], 0));
}

#[test]
fn from_format_5_an_id_outlives_a_jump_of_the_block_time() {
    // The block of the id is slow, and a correct leader follows some real hours later.
    for (slow_hours, corrected_after_hours) in [(3, 0), (10, 20), (30, 0), (30, 23), (9_000, 5)] {
        for (version, expected) in [(4, "executed"), (5, "completed")] {
            let mut run = Run::new(version);
            assert_eq!(run.send(0, 1, "open"), "executed");
            for hour in 0..24 {
                if hour == corrected_after_hours {
                    run.pass(slow_hours, 1);
                }
                run.pass(u64::from(hour < 23), 1);
            }

            run.pass(0, 2 * EXPIRY_BLOCKS);
            run.restart();
            run.ledger = through_a_snapshot(&run.genesis, &run.ledger);
            let case = format!("format {version}, {slow_hours} hours slow");
            assert_eq!(run.ledger.ids_by_account(), BTreeMap::new(), "{case}");
            assert_eq!(run.successor().send(0, 1, "open"), expected, "{case}");
            assert_eq!(run.send(0, 1, "open"), expected, "{case}");

            run.pass(26, 1);
            run.pass(24, EXPIRY_BLOCKS + 2);
            assert_eq!((run.ledger.id_chunks(), run.stored.len()), (vec![], 0));
        }
    }
}

#[test]
fn a_ledger_that_fills_a_chunk_every_hour_holds_no_id_for_longer() {
    let [format_4, format_5] = [4, 5].map(|version| {
        let mut genesis = founded(Clients::Open);
        genesis.version = version;
        genesis.parameters.expiry_blocks_max = EXPIRY_BLOCKS as u32;
        let mut run = Run {
            ledger: of(&genesis),
            genesis,
            ..Run::new(version)
        };

        for hour in 0..26 {
            let ids = hour * 1_024..(hour + 1) * 1_024;
            let groups = ids.map(|id| run.with_id(0, id, "x")).collect();
            assert_eq!(run.apply(groups).receipts.len(), 1_024);
            run.pass(1, 6);
        }
        run.pass(0, 2 * EXPIRY_BLOCKS);
        run.ledger.id_chunks().len()
    });
    assert_eq!((format_4, format_5), (24, 24));
}

#[test]
fn only_a_lone_and_marked_transaction_that_has_executed_is_recorded() {
    let mut run = Run::new(4);
    let mut own = run.with_id(0, 1, "x");
    own.transactions[0].operation = Bytes::from_static(&[0, 0xff]);
    let groups = vec![
        own,
        group(0, &[(2, 5, "a"), (3, 5, "b")]),
        run.without_id(0, 4),
        run.with_id(0, 5, "later"),
    ];
    assert_eq!(run.apply(groups).receipts.len(), 4);
    assert_eq!(run.ledger.id_chunks(), []);
}

#[test]
fn a_key_that_may_only_read_takes_no_room() {
    let mut run = Run::new(4);
    let name_request = NameRequest::make(
        &run.ledger.tip().chain,
        "member-0",
        "audit",
        &secret(STRANGER),
    );
    let acts = [
        Act::ListClient("audit".into(), name_request),
        Act::LimitClient("audit".into(), Some(WriteLimit::READ_ONLY)),
    ];
    for (sequence, act) in (0..).zip(acts) {
        let mut group = run.without_id(0, sequence);
        group.transactions[0].operation = act.to_bytes().into();
        assert_eq!(told(&run.apply(vec![group]).answers[0]).outcome.code, 0);
    }
    assert_eq!(run.send(STRANGER, 1, "x"), "executed");
    assert_eq!(run.ledger.id_chunks(), []);
}

#[test]
fn a_flood_of_ids_takes_neither_a_share_nor_the_writes_without_an_id() {
    let mut run = Run::new(4);
    assert_eq!(run.flood(STRANGER, 0), 1_530 / 2 + 30);
    assert_eq!(run.send(STRANGER + 1, 0, "x"), "busy");
    let plain = run.without_id(STRANGER, 5_000);
    assert_eq!(kinds(&run.apply(vec![plain])), ["executed"]);
    assert_eq!(run.send(STRANGER, 0, "x"), "completed");
    run.restart();
    assert_eq!(run.flood(3, 0), 1_530 / 2 + 120);
    assert_eq!([0, 1, 2].map(|member| run.flood(member, 0)), [120; 3]);
    assert_eq!(run.ledger.ids_by_account()[UNNAMED], 795);

    // A share of 20 of the 170 remembered transactions is one of 240 ids.
    let change = ShareChange::new(
        "member-0".into(),
        [(Resource::Transactions, Some(20))].into(),
    );
    for member in 0..3 {
        let mut vote = run.with_id(member, 6_000, "x");
        vote.transactions[0].operation = Act::MoveShares(change.clone()).to_bytes().into();
        assert_eq!(told(&run.apply(vec![vote]).answers[0]).outcome.code, 0);
    }
    assert_eq!(run.flood(0, 1_000), 120);

    // The room returns with time, without waiting for the blocks of the grace.
    run.pass(26, 1);
    assert_eq!(run.ledger.ids_by_account(), BTreeMap::new());
    assert_eq!(run.send(STRANGER, 7_000, "x"), "executed");
}

#[test]
fn before_format_4_a_member_recognises_a_late_retry_but_computes_the_same() {
    for version in 1..=3 {
        let mut run = Run::new(version);
        assert_eq!(run.send(0, 1, "open"), "executed");
        let mut extending = run.with_id(0, 1, "open");
        extending.transactions[0].expiry = Height(10);
        assert_eq!(run.recall(&extending), None, "it must be ordered");
        run.pass(1, 2 * EXPIRY_BLOCKS);
        run.restart();
        let retry = run.with_id(0, 1, "open");
        assert!(matches!(run.recall(&retry), Some(Verdict::Completed(_))));
        assert_eq!(run.recall(&run.with_id(0, 1, "other")), None);
        assert!(!run.ledger.has_ended(&retry));
        let newcomer = through_a_snapshot(&run.genesis, &run.ledger);
        assert_eq!(newcomer.recall(&retry), None);
        assert_eq!(run.send(0, 1, "open"), "executed");
    }
}

#[test]
fn the_switch_protects_later_ids_and_keeps_recognising_earlier_ones() {
    let mut run = Run::new(3);
    assert_eq!(run.send(0, 1, "before"), "executed");
    let signed_before = run.with_id(0, 2, "after");
    let register = Arc::make_mut(&mut run.ledger.register);
    register.switch_to(LedgerRules::new(4, 0), Height(2));
    run.apply(vec![signed_before]);
    run.pass(1, 2 * EXPIRY_BLOCKS);
    run.restart();
    let retry = run.with_id(0, 1, "before");
    assert!(matches!(run.recall(&retry), Some(Verdict::Completed(_))));
    assert_eq!(run.send(0, 2, "after"), "completed");
    // A member that started from a checkpoint does not know the earlier id, and all must agree.
    assert_eq!(run.send(0, 1, "before"), "executed");
}

#[test]
fn a_successor_inherits_the_ids_that_are_not_due() {
    let mut old = Run::new(4);
    old.send(0, 1, "old");
    old.pass(26, 1);
    old.send(0, 2, "recent");
    let mut new = old.successor();
    let name = (secret(0).public(), 2);
    assert_eq!(new.ledger.height_of_id(&name), Some(Height(0)));
    assert_eq!(new.send(0, 2, "recent"), "completed");
    assert_eq!(new.send(0, 1, "old"), "executed");
}

/// Returns a chunk with the id 1 of member 0, under another number.
fn numbered(number: u64) -> Arc<IdChunk> {
    let mut run = Run::new(4);
    run.send(0, 1, "x");
    let mut bytes = run.ledger.id_chunks()[0].to_bytes();
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Arc::new(IdChunk::from_bytes(&bytes).expect("a chunk"))
}

#[test]
fn positions_wrap_around_after_four_billion_ids() {
    let mut run = Run::new(4);
    let ledger = (run.ledger).with_ids(IdScope::Agreed, [numbered((1 << 22) - 1)]);
    run.ledger = ledger.expect("the chunk fits");
    assert_eq!(run.flood(0, 2), 1_530 + 120 - 1);
    assert_eq!(run.ledger.id_chunks()[1].number(), 1 << 22);
    run.pass(0, 6);
    assert_eq!([1, 1_100].map(|id| run.send(0, id, "x")), ["completed"; 2]);
    run.pass(26, EXPIRY_BLOCKS + 2);
    assert_eq!(run.ledger.id_chunks(), []);
}

#[test]
fn stored_chunks_with_a_gap_or_a_repeated_id_are_rejected() {
    for chunk in [1, 2] {
        let restored = ledger().with_ids(IdScope::Agreed, [numbered(0), numbered(chunk)]);
        assert_eq!(restored.err(), Some(RestoreError::Ids { chunk }));
    }
}

#[test]
fn a_chunk_has_the_specified_bytes_and_no_other_encoding() {
    let bytes = numbered(3).to_bytes();
    let name = [
        &b"name\0"[..],
        secret(0).public().as_bytes(),
        &1_u64.to_le_bytes(),
    ]
    .concat();
    let expected = [
        &[3, HOUR_US, 0].map(u64::to_le_bytes).concat()[..],
        &[1, 0, 1].map(u32::to_le_bytes).concat(),
        &Digest::of(Domain::Operation, &name).0[..12],
        &Digest::of(Domain::Operation, b"x").0[..4],
        &[1, 0, 0, 0, 0, 0, 0, 0],
    ];
    assert_eq!(bytes, expected.concat());
    assert_only_encoding(&bytes);
}

/// Checks that no part of a chunk's `bytes` decodes, and that no changed byte is ignored.
pub(super) fn assert_only_encoding(bytes: &[u8]) {
    for at in 0..bytes.len() {
        assert_eq!(IdChunk::from_bytes(&bytes[..at]), None);
        for value in 0..=u8::MAX {
            let mut changed = bytes.to_vec();
            changed[at] = value;
            assert!(IdChunk::from_bytes(&changed).is_none_or(|it| it.to_bytes() == changed));
        }
    }
}

/// An account without a name writes 100 ids a second for 27 hours, in one block a second.
#[test]
#[ignore = "it writes 9.7 million ids"]
fn a_day_of_100_ids_a_second_takes_less_than_40_bytes_for_each() {
    let mut genesis = founded(Clients::Open);
    genesis.version = 4;
    // This keeps the table of remembered transactions, and the grace, out of the measurement.
    genesis.parameters.expiry_blocks_max = EXPIRY_BLOCKS as u32;
    let mut ledger = of(&genesis);
    let memory = allocation_counter::measure(|| {
        for second in 1..=27 * 3_600_u64 {
            let lone = |id| Group {
                client: client(STRANGER),
                digest: Digest::ZERO,
                transactions: vec![Transaction {
                    sequence: 100 * second + id,
                    expiry: Height(second.next_multiple_of(5)),
                    operation: Bytes::from_static(b"x"),
                }],
            };
            let block = Decided {
                proposed_us: second * 1_000_000,
                groups: (0..100).map(lone).collect(),
                ..decided(&ledger, Vec::new())
            };
            assert_eq!(apply_decided(&mut ledger, block).receipts.len(), 100);
        }
    });
    let ids = ledger.ids_by_account()[UNNAMED];
    println!("{ids} ids take at most {} bytes", memory.bytes_max);
    assert!((9_000_000..9_002_000).contains(&ids), "{ids}");
    assert!(memory.bytes_max < 40 * ids, "{memory:?}");
    let height_of = |second: u64| ledger.height_of_id(&(client(STRANGER), 100 * second));
    assert_eq!(height_of(3 * 3_600), Some(Height(3 * 3_600)));
    assert_eq!(height_of(3_600), None);
}
