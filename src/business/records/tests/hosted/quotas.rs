//! One member tries to use up every shared resource. The others still write, vote it out, and
//! remove what it left behind.

use bytes::Bytes;
use consortium_application::{Application, kv};
use consortium_blocks::{Body, Founder, Genesis, Group, Parameters, Transaction};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, PublicKey};
use consortium_host::execute;
use consortium_membership::register::{Act, Motion, Operation, Refusal};
use consortium_records::{self as records, Records, Rules, Who};
use consortium_replica::{Decided, Ledger, Verdict};

const NAMES: [&str; 4] = ["alice", "bob", "carol", "mallory"];
const MALLORY: u8 = 3;
const STRANGER: u8 = 9;
const FULL: Option<u16> = Some(kv::Code::Full as u16);

fn key(who: u8) -> PublicKey {
    PublicKey(Digest([who + 1; 32]))
}

struct Member {
    ledger: Ledger,
    records: Records,
    sequence: u64,
}

impl Member {
    fn new() -> Self {
        let founders = (0..).zip(NAMES).map(|(who, name)| Founder {
            name: name.into(),
            identity: key(who),
            consensus: None,
            address: String::new(),
        });
        let genesis = Genesis {
            version: 3,
            name: "test".into(),
            founded_us: 0,
            parameters: Parameters {
                remembered_max: 1_024,
                ..Parameters::default()
            },
            founders: founders.collect(),
            successor_of: None,
        };
        Self {
            ledger: Ledger::genesis(&genesis),
            records: Records::with_limits(40_000, 400_000, 68),
            sequence: 0,
        }
    }

    /// Executes one block. Returns the code of its last operation, or `None` if that was `busy`.
    fn block(&mut self, who: u8, operations: impl IntoIterator<Item = Vec<u8>>) -> Option<u16> {
        let height = self.ledger.height().next();
        let transactions = operations.into_iter().map(|operation| {
            self.sequence += 1;
            Transaction {
                sequence: self.sequence,
                expiry: height.plus(99_000),
                operation: operation.into(),
            }
        });
        let group = Group {
            client: key(who),
            digest: Digest::ZERO,
            transactions: transactions.collect(),
        };
        let block = self.ledger.begin(Decided {
            height,
            view: self.ledger.views().present,
            proposed_us: 0,
            is_sealed: true,
            body: Body::Transactions(Vec::new()),
            groups: vec![group],
        });
        let applied = self.ledger.finish(execute(&mut self.records, &block));
        let last = applied
            .expect("each operation has a result")
            .answers
            .pop()?;
        let Verdict::Executed(executed) = last.verdict else {
            assert_eq!(last.verdict, Verdict::Busy);
            return None;
        };
        Some(executed.outcome.code)
    }
}

fn put(key: &str, bytes: usize) -> Vec<u8> {
    let (key, value) = (key.as_bytes(), &vec![7; bytes][..]);
    kv::Operation::Put { key, value }.to_bytes().expect("short")
}

fn space(prefix: String, writer: &str) -> Vec<u8> {
    let rules = Rules {
        writers: [Who::Member(writer.into())].into(),
        ..Rules::default()
    };
    let operation = records::Operation::CreateSpace(prefix.into(), rules);
    operation.to_bytes().expect("short")
}

#[test]
fn a_member_that_uses_up_everything_leaves_the_others_able_to_write_and_to_vote_it_out() {
    let mut member = Member::new();
    let spaces = (0..70).map(|it| space(format!("x{it}/"), "mallory"));
    assert_eq!(member.block(MALLORY, spaces), FULL);
    let keys = (0..100).map(|it| put(&format!("x0/{it:0226}"), 0));
    assert_eq!(member.block(MALLORY, keys), FULL);
    assert_eq!(
        member.block(MALLORY, (0..40).map(|_| put("x0/0", 10_000))),
        FULL
    );
    for who in [MALLORY, STRANGER] {
        assert_eq!(
            member.block(who, (0..1_100).map(|_| put("alice/x", 0))),
            None
        );
        assert_eq!(member.block(who, (0..1_100).map(|_| vec![0, 99])), None);
    }

    let exclusion = Operation::Move(Motion::Exclude(MemberId::of(&key(MALLORY))));
    let removal = records::Operation::RemoveAccount("mallory".into()).to_bytes();
    let removal = Act::MoveApplication(Bytes::from(removal.expect("short")));
    for (who, name) in (0..MALLORY).zip(NAMES) {
        assert_eq!(
            member.block(who, [space(format!("{name}/"), name)]),
            Some(0)
        );
        assert_eq!(
            member.block(who, [put(&format!("{name}/a"), 10_000)]),
            Some(0)
        );
        // Even a member that has used up its own room can vote.
        assert_eq!(
            member.block(who, (0..100).map(|_| put("_tables/x", 0))),
            None
        );
        assert_eq!(member.block(who, [exclusion.to_bytes()]), Some(0));
    }
    assert!(!member.ledger.register().voters_names().contains("mallory"));
    for who in 0..MALLORY {
        assert_eq!(member.block(who, [removal.to_bytes()]), Some(0));
    }
    let usage = member.records.reader().usage();
    assert_eq!(usage.removals, 0);
    assert!(
        usage
            .resources
            .iter()
            .all(|it| it.accounts.keys().eq(&NAMES[..3])),
        "{usage:?}"
    );
}

/// Clients treat the result `unmet` for this transaction as proof that the format is below 3.
#[test]
fn the_probe_for_an_ordinary_private_prefix_fails_even_if_a_faulty_leader_orders_it() {
    let is_empty = records::Condition::Value(Bytes::new());
    let probe = records::Transaction::default().only_if("_private/", is_empty);
    let probe = records::Operation::Transact(probe).to_bytes();
    let code = Member::new().block(STRANGER, [probe.expect("short")]);
    assert_eq!(code, Some(Refusal::Malformed.code()));
}
