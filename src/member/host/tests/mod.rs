//! Tests of the decisions, on small hand-made inputs.

mod current_reads;
mod recovery;
mod replay;
mod rotation;
mod save_barrier;
mod upgrade;
mod write_limits;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{Body, Founder, Genesis, Group, Parameters, Transaction};
use consortium_committee::{Height, KeyProof, ViewId};
use consortium_crypto::{Digest, SecretKey};
use consortium_replica::{Decided, Ledger, Outcome, Verdict};

fn secret(number: u8) -> SecretKey {
    SecretKey::from_seed([number + 1; 32])
}

/// Returns a ledger of this format whose founders have these `names`, and the keys from 0 upwards.
fn found(version: u8, names: &[&str]) -> Ledger {
    let founder = |(member, name): (u8, &&str)| {
        let zero = &Digest::ZERO;
        let key = KeyProof::make(zero, ViewId(0), zero, &secret(member), &secret(member + 10));
        Founder {
            name: (*name).into(),
            identity: secret(member).public(),
            consensus: Some(key),
            address: String::new(),
        }
    };
    Ledger::genesis(&Genesis {
        version,
        name: "test".into(),
        founded_us: 1,
        parameters: Parameters::default(),
        founders: (0..).zip(names).map(founder).collect(),
        successor_of: None,
    })
}

/// Applies a block with `body`, in which each key signs its operation. Returns the outcome of each
/// operation, or `None` if it has expired.
fn apply(
    ledger: &mut Ledger,
    application: &mut dyn Application,
    body: Body,
    signed: Vec<(u8, Bytes)>,
    expiry: Height,
) -> Vec<Option<Outcome>> {
    let height = ledger.height().next();
    let group = |(sequence, (key, operation)): (u64, (u8, Bytes))| Group {
        client: secret(key).public(),
        digest: Digest::ZERO,
        transactions: vec![Transaction {
            sequence,
            expiry,
            operation,
        }],
    };
    let work = ledger.begin(Decided {
        height,
        view: ledger.views().present,
        proposed_us: 0,
        is_sealed: true,
        body,
        groups: (height.0 * 100..).zip(signed).map(group).collect(),
    });

    let applied = ledger.finish(crate::execute(application, &work));
    let answers = applied.expect("one outcome per operation").answers;
    let outcomes = answers.into_iter().map(|answer| {
        if let Verdict::Executed(executed) = answer.verdict {
            return Some(executed.outcome);
        }
        assert!(matches!(answer.verdict, Verdict::Expired), "{answer:?}");
        None
    });
    outcomes.collect()
}

/// Like [`apply`], for an ordinary block whose operations must all execute.
fn execute_all(
    ledger: &mut Ledger,
    application: &mut dyn Application,
    signed: Vec<(u8, Bytes)>,
) -> Vec<Outcome> {
    let expiry = ledger.height().plus(10);
    let outcomes = apply(
        ledger,
        application,
        Body::Transactions(Vec::new()),
        signed,
        expiry,
    );
    outcomes
        .into_iter()
        .map(|outcome| outcome.expect("it executes"))
        .collect()
}
