//! Executes blocks on `records` with a simulated clock, and encodes the operations for them.
//!
//! A chain keeps a *fingerprint* of everything that members must agree on: the results, the state
//! roots, the accounts' use, the counted work and the snapshot. The tests compare it with the one
//! that was recorded when the format was frozen, which covers the constants that they do not name.

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium::application::records::Records;
use consortium::application::{Application, Block, LedgerRules, Outcome, Signer, Signers};
use consortium::blocks::Sponsors;
use consortium::blocks::quota::{Resource, Shares, UNNAMED};
use consortium::crypto::{Digest, Domain, Hasher, PublicKey};
use serde_json::{Value, json};

pub(crate) const FORMAT_3: LedgerRules = LedgerRules::new(3, 0);
pub(crate) const FORMAT_4: LedgerRules = LedgerRules::new(4, 0);
pub(crate) const FORMAT_5: LedgerRules = LedgerRules::new(5, 0);
pub(crate) const FORMAT_6: LedgerRules = LedgerRules::new(6, 0);
pub(crate) const FORMAT_7: LedgerRules = LedgerRules::new(7, 0);
pub(crate) const MEMBERS: [&str; 4] = ["alice", "bob", "carol", "dave"];
pub(crate) const SECOND_US: u64 = 1_000_000;
pub(crate) const DAY_US: u64 = 86_400 * SECOND_US;

/// The application of a ledger with four members, whose blocks are one microsecond apart.
pub(crate) struct Chain {
    pub(crate) records: Records,
    rules: LedgerRules,
    pub(crate) members: Arc<BTreeSet<Arc<str>>>,
    pub(crate) partners: Arc<Sponsors>,
    pub(crate) shares: Shares,
    pub(crate) time_us: u64,
    fingerprint: Hasher,
}

impl Chain {
    pub(crate) fn new(rules: LedgerRules) -> Self {
        Self {
            records: Records::new(),
            rules,
            members: members(),
            partners: Arc::default(),
            shares: Shares::default(),
            time_us: 1_800_000_000 * SECOND_US,
            fingerprint: Hasher::new(Domain::State),
        }
    }

    pub(crate) fn block(
        &mut self,
        who: &str,
        operations: impl IntoIterator<Item = Vec<u8>>,
    ) -> Vec<Outcome> {
        let operations = Vec::from_iter(operations);
        let members = Arc::clone(&self.members);
        let signers = Signers::new(vec![signer(who); operations.len()], members);
        let signers = signers.with_partners(Arc::clone(&self.partners));
        let signers = signers.with_shares(Arc::new(self.shares.clone()));
        let signers = signers.under(self.rules).with_names(|key| {
            let name = key.as_bytes().split(|byte| *byte == 0).next();
            signer(str::from_utf8(name.unwrap_or_default()).expect("a name"))
        });
        self.time_us += 1;
        let block = Block {
            height: self.records.height() + 1,
            timestamp_us: self.time_us,
            operations: &Vec::from_iter(operations.iter().map(Vec::as_slice)),
            sealed: true,
        };
        let executed = self.records.execute_signed(&block, &signers);
        for result in &executed.results {
            self.note(&result.code.to_le_bytes());
            self.note(&result.bytes);
        }
        self.note(executed.state_root.expect("a sealed block").as_bytes());
        self.note(&self.records.counted_work().to_le_bytes());
        for resource in [Resource::KeyBytes, Resource::StoredBytes, Resource::Spaces] {
            for account in MEMBERS.into_iter().chain([UNNAMED]) {
                self.note(&self.used(resource, account).to_le_bytes());
            }
        }
        executed.results
    }

    fn note(&mut self, bytes: &[u8]) {
        self.fingerprint.update(&part(bytes));
    }

    /// Executes one operation in a block of its own.
    pub(crate) fn run(&mut self, who: &str, operation: Vec<u8>) -> Outcome {
        self.block(who, [operation]).remove(0)
    }

    /// Executes operations in one block, and returns how many precede the first postponed one.
    pub(crate) fn fitting(
        &mut self,
        operations: impl IntoIterator<Item = Vec<u8>>,
    ) -> Option<usize> {
        let results = self.block("alice", operations);
        results.iter().position(Outcome::is_postponed)
    }

    /// Executes an empty block `later_us` after the block at `time_us`.
    pub(crate) fn wait(&mut self, time_us: u64, later_us: u64) {
        self.time_us = time_us + later_us - 1;
        self.block("alice", []);
    }

    pub(crate) fn used(&self, resource: Resource, account: &str) -> u64 {
        let usage = self.records.reader().usage();
        let found = usage.resources.iter().find(|it| it.resource == resource);
        let used = found.expect("a resource").accounts.get(account);
        used.copied().unwrap_or(0)
    }

    /// Returns the number of rows of one kind.
    pub(crate) fn rows(&self, kind: u8) -> usize {
        let rows = self.records.entries();
        rows.filter(|(key, _)| key[0] == kind).count()
    }

    /// Continues as a successor ledger, which has the same rows and starts again at height 0.
    pub(crate) fn succeed(&mut self) {
        let mut entries = self.records.entries().map(Ok);
        self.records = Records::new();
        self.records.load(&mut entries, 0).expect("valid rows");
        self.block("alice", []);
    }

    /// Executes empty blocks until the removal that the last block started has ended.
    #[track_caller]
    pub(crate) fn finish_removal(&mut self) {
        assert_eq!(self.rows(b'j'), 1, "the removal needs several blocks");
        while self.records.reader().usage().removals > 0 {
            self.block("alice", []);
        }
    }

    #[track_caller]
    pub(crate) fn has_fingerprint(mut self, expected: &str) {
        for chunk in self.records.snapshot(64 << 10).chunks {
            self.note(&chunk);
        }
        assert_eq!(self.fingerprint.finish().to_string()[..32], *expected);
    }
}

pub(crate) fn members() -> Arc<BTreeSet<Arc<str>>> {
    Arc::new(MEMBERS.map(Arc::from).into())
}

/// Returns the key of a signer, which is its name followed by zeros.
pub(crate) fn key(who: &str) -> PublicKey {
    let mut key = [0; 32];
    key[..who.len()].copy_from_slice(who.as_bytes());
    PublicKey(Digest(key))
}

fn signer(who: &str) -> Signer {
    let key = key(who);
    match who.split_once('/') {
        Some((member, name)) => Signer::Client {
            key,
            member: member.into(),
            name: name.into(),
        },
        None if MEMBERS.contains(&who) => Signer::Member {
            key,
            member: who.into(),
        },
        None if who == "vote" => Signer::Vote,
        None => Signer::Key(key),
    }
}

pub(crate) fn part(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let bytes = bytes.as_ref();
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

pub(crate) fn encode(operation: Value) -> Vec<u8> {
    let encoded = Records::new().operation_from_json(&operation);
    encoded.expect("a valid operation")
}

pub(crate) fn put(key: &str, value_bytes: usize) -> Vec<u8> {
    [vec![1], part(key), part(vec![b'1'; value_bytes])].concat()
}

pub(crate) fn delete(key: &str) -> Vec<u8> {
    [vec![3], part(key)].concat()
}

pub(crate) fn create(prefix: &str) -> Vec<u8> {
    encode(json!({"create_space": {"prefix": prefix, "writers": ["everybody"]}}))
}

/// Encodes a transaction that requires each of `keys` to have `version`. It sets the key `k` if
/// `value_bytes` is given.
pub(crate) fn requires(keys: &[String], version: u64, value_bytes: Option<usize>) -> Vec<u8> {
    let mut out = [&[0x10][..], &(keys.len() as u16).to_le_bytes()].concat();
    for key in keys {
        out.extend([&part(key)[..], &[2], &version.to_le_bytes()].concat());
    }
    out.extend([u8::from(value_bytes.is_some()), 0]);
    if let Some(bytes) = value_bytes {
        out.extend([part("k"), vec![1], part(vec![b'1'; bytes])].concat());
    }
    out
}

/// Encodes a transaction with `count` conditions, which hold if the key `k` was never written.
pub(crate) fn conditions(count: usize, value_bytes: Option<usize>) -> Vec<u8> {
    requires(&vec!["k".to_owned(); count], 0, value_bytes)
}

pub(crate) fn propose(parties: usize, seconds: usize, transaction: Vec<u8>) -> Vec<u8> {
    let mut out = vec![0x1c, parties as u8];
    out.extend((0..parties).flat_map(|number| part(format!("bob/{number}"))));
    [
        out,
        (seconds as u32).to_le_bytes().into(),
        part(transaction),
    ]
    .concat()
}

pub(crate) fn set_rules(replaces: u32, rule_set: impl AsRef<[u8]>) -> Vec<u8> {
    let replaces = replaces.to_le_bytes().into();
    [vec![0x19], part("s/"), replaces, part(rule_set)].concat()
}

/// Encodes the readers `bob/00`, `bob/01` and so on, and `grants` grants for alice.
pub(crate) fn readers(readers: usize, grants: usize) -> Vec<u8> {
    let mut out = vec![readers as u8];
    for name in (0..readers).map(|number| format!("bob/{number:02}")) {
        out.extend([&part(&name)[..], key(&name).as_bytes()].concat());
    }
    out.extend((grants as u16).to_le_bytes());
    for epoch in 1..=grants as u32 {
        let alice = key("alice");
        out.extend(
            [
                &alice.as_bytes()[..],
                &[0; 4],
                &epoch.to_le_bytes(),
                &[0; 112],
            ]
            .concat(),
        );
    }
    out
}

pub(crate) fn change_readers(revision: u8, readers: Vec<u8>) -> Vec<u8> {
    let rest = vec![revision, 0, 0, 0, 0, 0];
    [vec![0x1b], part("_private/alice/"), rest, readers].concat()
}

pub(crate) fn is_valid(rules: LedgerRules, operation: &[u8]) -> bool {
    Records::new().check_under(rules, operation).is_ok()
}

pub(crate) fn on_prefix(tag: u8, prefix: &str) -> Vec<u8> {
    [vec![tag], part(prefix)].concat()
}

pub(crate) fn put_text(key: &str, value: &str) -> Vec<u8> {
    [vec![1], part(key), part(value)].concat()
}

/// Returns the stored form of a set with one rule, which is 6 bytes longer than its expression.
pub(crate) fn rule_set(expression: &str) -> Vec<u8> {
    let mut out = vec![1, 1, 1, b'r'];
    out.extend((expression.len() as u16).to_le_bytes());
    out.extend(expression.bytes());
    out
}

/// Encodes an approval of alice's proposal, whose id is in hex.
pub(crate) fn approve(id: &[u8]) -> Vec<u8> {
    let id = hex::decode(id).expect("an id");
    [b"\x3b\x05alice".to_vec(), id, vec![1, 0]].concat()
}
