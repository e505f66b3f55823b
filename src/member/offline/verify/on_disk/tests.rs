//! A ledger that remembers its transactions on disk decides like one that has them in memory.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{BatchRef, Body, Founder, Genesis, Parameters, Transaction};
use consortium_crypto::SecretKey;
use consortium_membership::register::{Act, Charge, NameRequest};
use consortium_replica::ledger::Ledger;
use consortium_replica::{Applied, Decided, Execution, Outcome, Verdict};

use super::*;

const FOUNDERS: u8 = 2;
/// The number of keys, of which the first ones are the founders'.
const KEYS: u8 = 6;
const EXPIRY_BLOCKS: u32 = 12;

fn secret(number: u8) -> SecretKey {
    SecretKey::from_seed([number; 32])
}

fn genesis(version: u8) -> Genesis {
    let founder = |number| Founder {
        name: format!("member-{number}"),
        identity: secret(number).public(),
        consensus: None,
        address: String::new(),
    };
    Genesis {
        version,
        name: "test".into(),
        founded_us: 1_000,
        parameters: Parameters {
            expiry_blocks_max: EXPIRY_BLOCKS,
            remembered_max: 60,
            ..Parameters::default()
        },
        founders: (0..FOUNDERS).map(founder).collect(),
        successor_of: None,
    }
}

/// Returns a group that often reuses a sequence number, and may register or revoke a client.
fn group(ledger: &Ledger, draw: &mut impl FnMut(u64) -> u64) -> Group {
    let who = draw(KEYS.into()) as u8;
    let client = FOUNDERS + draw((KEYS - FOUNDERS).into()) as u8;
    let transactions = (0..=draw(6)).map(|_| {
        let name = format!("c{client}");
        let operation = match draw(12) {
            0 if who < FOUNDERS => {
                let (chain, member) = (&ledger.tip().chain, format!("member-{who}"));
                let name_request = NameRequest::make(chain, &member, &name, &secret(client));
                Act::ListClient(name, name_request).to_bytes()
            }
            1 if who < FOUNDERS => Act::StrikeClient(name).to_bytes(),
            2 => b"postponed".to_vec(),
            3 => b"other".to_vec(),
            _ => b"usual".to_vec(),
        };
        Transaction {
            sequence: draw(40),
            expiry: ledger.height().plus(draw(u64::from(EXPIRY_BLOCKS) + 3)),
            operation: operation.into(),
        }
    });
    Group {
        client: secret(who).public(),
        digest: Digest::ZERO,
        transactions: transactions.collect(),
    }
}

fn apply(ledger: &mut Ledger, groups: Vec<Group>) -> Applied {
    let work = ledger.begin(Decided {
        height: ledger.height().next(),
        view: ledger.views().present,
        proposed_us: 0,
        is_sealed: false,
        body: Body::Transactions(vec![BatchRef::Named(Digest::ZERO)]),
        groups,
    });
    let outcome = |operation: &Bytes| match &operation[..] {
        b"postponed" => Outcome::postponed(),
        _ => Outcome {
            code: 0,
            bytes: operation.clone(),
        },
    };
    let execution = Execution {
        height: work.height,
        outcomes: work.operations.iter().map(outcome).collect(),
        state: None,
    };
    ledger.finish(execution).expect("one outcome per operation")
}

#[test]
fn repeats_conflicts_and_shares_are_decided_as_in_memory() {
    for format in [2, 3] {
        let mut random = u64::from(format);
        let mut draw = |below: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005);
            random = random.wrapping_add(1);
            (random >> 33) % below
        };
        let dir = tempfile::tempdir().expect("a directory");
        let table = Arc::new(DiskMemory::new(dir.path()).expect("a table"));
        let mut member = Ledger::genesis(&genesis(format));
        let mut reader = member.clone();
        reader.remember_in(table.clone());
        let (mut seen, mut was_charged) = (Vec::new(), false);
        for height in 1..=300 {
            let groups = Vec::from_iter((0..draw(8)).map(|_| group(&member, &mut draw)));
            let [want, got] = [&mut member, &mut reader].map(|ledger| {
                let applied = apply(ledger, groups.clone());
                let verdicts = applied.answers.iter().map(|it| discriminant(&it.verdict));
                (
                    (applied.digest, Vec::from_iter(verdicts)),
                    (ledger.remembered_by_account(), ledger.register().clone()),
                )
            });
            assert_eq!(got, want, "format {format}, block {height}");
            assert_eq!(reader.all_executed().count(), 0, "none stays in memory");
            seen.extend(want.0.1);
            let mut departed = (0..2).map(|member| Charge::Departed(Some(member)));
            was_charged |= departed.any(|it| member.register().charged(it, Height(height)) > 0);
        }
        for verdict in [Verdict::Conflict, Verdict::Expired, Verdict::Busy] {
            assert!(seen.contains(&discriminant(&verdict)), "{verdict:?}");
        }
        let kinds = BTreeSet::from_iter(seen.iter().map(|it| format!("{it:?}")));
        assert_eq!(kinds.len(), 5, "executed and repeated ones occur too");
        assert_eq!(was_charged, format == 3);

        for _ in 0..EXPIRY_BLOCKS + 1 {
            apply(&mut reader, Vec::new());
        }
        assert_eq!(table.with(|rows, _| rows.first()), None, "no row is left");
        table.check().expect("the file works");
    }
}
