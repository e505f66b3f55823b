//! `records` as its signers, readers and hosts see it.

mod agreements;
mod cells;
mod closings;
mod confidential;
mod conversion;
mod costs;
mod editions;
mod field_spaces;
mod forms;
mod forms_of_terms;
mod governance;
mod lookahead;
mod partners;
mod past;
mod proofs;
mod protections;
mod quotas;
mod reads;
mod removals;
mod retired;
mod rights;
mod rulebooks;
mod ruled;
mod saved;
mod state;
mod totals;
mod transcripts;
mod updates;
mod workload;

use std::collections::BTreeSet;

use consortium_application::{PageAddress, Signer, Stored};
use consortium_blocks::Parameters;
use consortium_blocks::quota::{Resource, Shares};
use consortium_crypto::PublicKey;
use serde_json::json;

use super::*;
use crate::merkle::tree::tests::Counted;

const SECOND: u64 = 1_000_000;
/// The signers that have a name before they first sign.
const NAMED: [&str; 4] = ["alice", "bob", "alice/shop", "bob/shop"];

/// A machine with a store, whose blocks are a second apart unless a test says otherwise.
struct Ledger {
    records: Records,
    time_us: u64,
    format: u8,
    parameters: Parameters,
    members: BTreeSet<Arc<str>>,
    partners: Arc<consortium_blocks::Sponsors>,
    shares: Shares,
    limits: consortium_blocks::WriteLimits,
    /// The names that keys had in earlier blocks and have not lost.
    names: BTreeMap<PublicKey, Signer>,
}

impl Ledger {
    fn new() -> Self {
        Self::of(2, Records::new())
    }

    fn of(format: u8, mut records: Records) -> Self {
        records.use_store(Arc::new(Counted::default()));
        Self {
            records,
            time_us: 0,
            format,
            parameters: Parameters::default(),
            members: ["alice".into(), "bob".into()].into(),
            partners: Arc::default(),
            shares: Shares::default(),
            limits: BTreeMap::new(),
            names: BTreeMap::from(NAMED.map(|who| (key_of(who), signer(who)))),
        }
    }

    /// Executes one sealed block.
    fn block(&mut self, operations: &[(&str, Vec<u8>)]) -> Vec<Outcome> {
        let each = operations.iter().map(|(who, _)| signer(who)).collect();
        let bytes: Vec<&[u8]> = operations.iter().map(|(_, bytes)| &bytes[..]).collect();
        self.time_us += SECOND;
        let block = Block {
            height: self.records.height() + 1,
            timestamp_us: self.time_us,
            operations: &bytes,
            sealed: true,
        };
        let names = self.names.clone();
        let signers = Signers::new(each, Arc::new(self.members.clone()))
            .under(LedgerRules::new(self.format, 0))
            .founded_with(&self.parameters)
            .with_partners(Arc::clone(&self.partners))
            .with_shares(Arc::new(self.shares.clone()))
            .with_limits(Arc::new(self.limits.clone()))
            .with_names(move |key| names.get(key).cloned().unwrap_or(Signer::Key(*key)));
        let signed = operations.iter().map(|(who, _)| (key_of(who), signer(who)));
        self.names.extend(signed);
        self.records.execute_signed(&block, &signers).results
    }

    /// Takes the name `who` from its key, until that key signs again.
    fn revoked(&mut self, who: &str) {
        self.names.remove(&key_of(who));
    }

    /// Has `who` do `operation` in a block of its own; what is refused must change nothing.
    fn does(&mut self, who: &str, operation: Value) -> Outcome {
        let before = self.root();
        let outcome = self.block(&[(who, bytes(&operation))]).remove(0);
        assert!(outcome.code == 0 || self.root() == before, "{operation}");
        outcome
    }

    /// The word for the code of [`Ledger::does`].
    fn says(&mut self, who: &str, operation: Value) -> &'static str {
        code_name(self.does(who, operation).code).expect("a known code")
    }

    #[track_caller]
    fn succeeds(&mut self, who: &str, operation: Value) {
        assert_eq!(self.says(who, operation), "done");
    }

    /// Executes the `operations` of `who` in one block.
    #[track_caller]
    fn all_succeed(&mut self, who: &str, operations: impl IntoIterator<Item = Value>) {
        let signed = operations
            .into_iter()
            .map(|operation| (who, bytes(&operation)));
        for outcome in self.block(&Vec::from_iter(signed)) {
            assert_eq!(outcome.code, 0, "{outcome:?}");
        }
    }

    fn used(&self, resource: Resource, account: &str) -> u64 {
        let mut all = self.records.usage().resources.into_iter();
        let found = all
            .find(|it| it.resource == resource)
            .expect("a resource of records");
        found.accounts.get(account).copied().unwrap_or(0)
    }

    /// Returns a member that has loaded this one's stored rows, and checks its recount.
    fn reloaded(&self) -> Self {
        let (ours, mut records) = (&self.records, Records::new());
        records.limits = ours.limits;
        let loaded = records.load(&mut ours.entries().map(Ok), ours.height);
        loaded.expect("the rows load");
        assert_eq!(records.state_digest(), ours.state_digest());
        assert_eq!(records.draft.counters, ours.draft.counters);
        assert_eq!(
            (&records.spaces, &records.removals),
            (&ours.spaces, &ours.removals)
        );
        saved::assert_reopens(ours);
        Self {
            records,
            parameters: self.parameters.clone(),
            members: self.members.clone(),
            partners: Arc::clone(&self.partners),
            shares: self.shares.clone(),
            limits: self.limits.clone(),
            names: self.names.clone(),
            ..*self
        }
    }

    fn root(&self) -> Digest {
        self.records.draft.state.root()
    }

    fn proof(&self, query: &Query) -> Bytes {
        let request = query.to_bytes().expect("within bounds");
        self.records.query(&request).expect("a query").into()
    }

    /// All pages of `query` as one, each read out of its proof.
    fn ask(&self, query: Query) -> Answer {
        let (mut all, mut next) = (Answer::default(), Some(query));
        while let Some(query) = next {
            let checked = check_answer(&self.root(), &self.proof(&query));
            let (proved, mut page) = checked.expect("its proof holds");
            assert_eq!(proved, query);
            next = query.after(&page);
            assert_ne!(next.as_ref(), Some(&query), "a page gets somewhere");
            all.entries.append(&mut page.entries);
            all.differences.append(&mut page.differences);
            all.spaces.append(&mut page.spaces);
            all.closings.append(&mut page.closings);
            all.closing_requests.append(&mut page.closing_requests);
            all.erasures.append(&mut page.erasures);
            all.grants.append(&mut page.grants);
            all.reading_keys.append(&mut page.reading_keys);
            all.signatures.append(&mut page.signatures);
            all.agreements.append(&mut page.agreements);
            (all.rules, all.are_rules_dropped) = (page.rules, page.are_rules_dropped);
            (all.confidential, all.succeeded_us) = (page.confidential, page.succeeded_us);
        }
        all
    }

    fn history(&self, key: &'static str) -> Vec<Version> {
        let (key, from, limit) = (key.into(), None, 7);
        let entries = self.ask(Query::History { key, from, limit }).entries;
        entries.into_iter().filter_map(|it| it.version).collect()
    }
}

/// `vote`, a member, `member/client`, or any other key.
fn signer(who: &str) -> Signer {
    let key = key_of(who);
    match (who, who.split_once('/')) {
        ("vote", _) => Signer::Vote,
        ("alice" | "bob" | "carol" | "dave" | "haulier", _) => Signer::Member {
            key,
            member: who.into(),
        },
        (_, None) if who.starts_with("member#") => Signer::Member {
            key,
            member: who.into(),
        },
        (_, Some((member, name))) => Signer::Client {
            key,
            member: member.into(),
            name: name.into(),
        },
        (_, None) => Signer::Key(key),
    }
}

fn key_of(who: &str) -> PublicKey {
    if who.ends_with("zero") {
        return PublicKey(Digest::ZERO);
    }
    PublicKey(Digest::of(Domain::Member, who.as_bytes()))
}

fn bytes(operation: &Value) -> Vec<u8> {
    let read = Records::new().operation_from_json(operation);
    read.unwrap_or_else(|why| panic!("{operation}: {why}"))
}

fn encoded(operation: &Operation) -> Vec<u8> {
    operation.to_bytes().expect("within bounds")
}

/// Returns the name of the code of `outcome`.
fn word(outcome: &Outcome) -> &'static str {
    if outcome.is_postponed() {
        return "postponed";
    }
    code_name(outcome.code).expect("a known code")
}

fn close(prefix: &str) -> Value {
    json!({"close": {"prefix": prefix}})
}

fn forget(key: &str) -> Value {
    json!({"forget": {"key": key}})
}

fn remove_account(account: &str) -> Value {
    json!({"remove_account": {"account": account}})
}

fn transact(changes: impl IntoIterator<Item = Value>) -> Value {
    json!({"transact": {"do": Vec::from_iter(changes)}})
}

fn put(key: &str, value: &str) -> Value {
    json!({"put": {"key": key, "value": value}})
}

fn del(key: &str) -> Value {
    json!({"del": {"key": key}})
}

/// `create_space` of `prefix` for `writers`, with `more` of its fields.
fn create(prefix: &str, writers: &[&str], mut more: Value) -> Value {
    (more["prefix"], more["writers"]) = (prefix.into(), writers.into());
    json!({ "create_space": more })
}

/// `create_space` with the default rules.
fn space(prefix: &str, writers: &[&str]) -> Value {
    create(prefix, writers, json!({}))
}

fn change(prefix: &str, mut fields: Value) -> Value {
    fields["prefix"] = prefix.into();
    json!({ "change_space": fields })
}

/// Applies `changes` to `table`, as a host does with what it drains from an application.
pub(crate) fn apply_changes(table: &mut BTreeMap<Bytes, Bytes>, changes: Vec<Change>) {
    for (key, value) in changes {
        match value {
            Some(value) => table.insert(key, value),
            None => table.remove(&key),
        };
    }
}

/// Executes `operations` as the next block.
pub(crate) fn execute(
    machine: &mut dyn Application,
    sealed: bool,
    operations: &[Vec<u8>],
) -> Executed {
    let operations: Vec<_> = operations.iter().map(Vec::as_slice).collect();
    let height = machine.height() + 1;
    machine.execute(&Block {
        height,
        timestamp_us: height * 1000,
        operations: &operations,
        sealed,
    })
}

impl Records {
    fn usage(&self) -> consortium_application::Usage {
        self.counted().report()
    }
}
