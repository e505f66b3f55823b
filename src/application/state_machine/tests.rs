//! Tests of a replicated struct that is not `Clone`.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, PublicKey};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::*;
use crate::kv::{FULL, UNFIT};
use crate::typed::{self, RESULT_BYTES_MAX, UNREPORTABLE, query_to_json};
use crate::{Application, Block, Executed, Reach, Registry, RestoreError, Signers};

/// Sorted notes, each with the context in which it was written.
#[derive(Default, Serialize, Deserialize)]
struct Notes {
    notes: BTreeMap<String, String>,
    /// Rejected operations raise it too, as they might by mistake.
    attempts: u64,
    #[serde(skip)]
    snapshot_bytes: AtomicUsize,
}

crate::register!(Notes);

impl StateMachine for Notes {
    const NAME: &'static str = "notes";
    type Operation = BTreeMap<String, String>;
    type Reply = u64;
    type Error = String;
    /// The length of the answer.
    type Query = usize;
    type Answer = String;

    fn apply(&mut self, notes: Self::Operation, context: &Context<'_>) -> Result<u64, String> {
        self.attempts += 1;
        for (key, text) in notes {
            if self.notes.contains_key(&key) {
                return Err(key);
            }
            self.notes.insert(key, format!("{text} {context:?}"));
        }
        Ok(self.attempts)
    }

    fn query(&self, length: usize) -> String {
        "a".repeat(length)
    }

    fn snapshot(&self) -> Vec<u8> {
        let snapshot = serde_json::to_vec(self).expect("JSON");
        self.snapshot_bytes
            .fetch_add(snapshot.len(), Ordering::Relaxed);
        snapshot
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        Ok(serde_json::from_slice(snapshot)?)
    }

    fn snapshot_bytes_max(rules: LedgerRules) -> u64 {
        if rules.revision() == SMALL {
            10
        } else {
            1 << 30
        }
    }
}

/// The revision under which hardly anything fits.
const SMALL: u32 = 9;

fn signers() -> [Signer; 4] {
    let key = PublicKey(Digest([7; 32]));
    [
        Signer::Key(key),
        Signer::Member {
            key,
            member: "alice".into(),
        },
        Signer::Client {
            key,
            member: "bob".into(),
            name: "shop".into(),
        },
        Signer::Vote,
    ]
}

fn run_as(notes: &mut Replicated<Notes>, signers: &Signers, requests: &[&str]) -> Executed {
    let operations: Vec<&[u8]> = requests.iter().map(|request| request.as_bytes()).collect();
    let height = notes.height() + 1;
    let block = Block {
        height,
        timestamp_us: height * 1000,
        operations: &operations,
        sealed: true,
    };
    notes.execute_signed(&block, signers)
}

fn run(notes: &mut Replicated<Notes>, requests: &[&str]) -> Executed {
    let signer = signers()[notes.height() as usize % 4].clone();
    let signers = Signers::new(vec![signer; requests.len()], Default::default());
    run_as(notes, &signers.under(LedgerRules::new(6, 1)), requests)
}

fn codes(executed: &Executed) -> Vec<u16> {
    executed.results.iter().map(|result| result.code).collect()
}

/// Returns an operation whose key is at a random position among the others.
fn note(number: u64) -> String {
    let key = Digest::of(Domain::State, &number.to_le_bytes()).to_string();
    json!({ key: "text" }).to_string()
}

#[test]
fn a_loaded_or_restored_machine_continues_like_the_original() {
    let mut original = Replicated::<Notes>::default();
    let mut table = BTreeMap::new();
    for number in 0..60 {
        let mut loaded = Replicated::<Notes>::default();
        let mut rows = table.clone().into_iter().map(Ok);
        loaded.load(&mut rows, original.height()).expect("load");
        let mut restored = Replicated::<Notes>::default();
        let mut chunks = original.snapshot(4096).chunks.map(Ok);
        restored.restore(&mut chunks).expect("restore");

        let requests = [&*note(number), &*note(number / 2)];
        let executed = run(&mut original, &requests);
        assert_eq!(codes(&executed), [0, REJECTED]);
        for mut copy in [loaded, restored] {
            assert_eq!(run(&mut copy, &requests), executed);
            assert_eq!(copy.machine().notes, original.machine().notes);
        }

        for (key, value) in original.drain_changes() {
            match value {
                Some(value) => table.insert(key, value),
                None => table.remove(&key),
            };
        }
        assert_eq!(table, original.entries().collect());
    }
}

/// Ledgers have certified such roots, so a later release must compute the same one.
#[test]
fn the_layout_of_the_snapshot_and_the_journal_is_frozen() {
    let mut saved = super::saved::Saved::new();
    let snapshot: String = (0..2000).map(note).collect();
    saved.save(b"first", || snapshot.into_bytes());

    let mut journal = Vec::new();
    for signer in signers() {
        let context = Context::new(1, &signer, LedgerRules::new(6, 2));
        super::journal::Record::write(b"{}", &context, &typed::outcome(0, &1), &mut journal);
    }
    saved.save(&journal, Vec::new);

    let block = Block {
        height: 1,
        timestamp_us: 0,
        operations: &[],
        sealed: true,
    };
    let root = saved.kv.finish_block(&block, Vec::new()).state_root;
    assert_eq!(
        root.expect("sealed").to_string(),
        "e099e926c1ca45ff1a5ca4e9b2272cac143da486bd30d09da2270464dba6dabd"
    );
}

#[test]
fn the_cost_of_snapshots_is_proportional_to_the_operations() {
    let mut notes = Replicated::<Notes>::default();
    let large = json!({ "large": "a".repeat(1 << 20) }).to_string();
    run(&mut notes, &[&large]);
    for number in 0..1000 {
        run(&mut notes, &[&note(number)]);
    }

    let snapshot_bytes = notes.machine().snapshot_bytes.load(Ordering::Relaxed);
    assert!(snapshot_bytes < 2 << 20, "{snapshot_bytes}");
}

#[test]
fn an_insertion_changes_few_pieces_of_the_snapshot() {
    let mut notes = Replicated::<Notes>::default();
    let many: Vec<String> = (0..2000).map(note).collect();
    run(&mut notes, &Vec::from_iter(many.iter().map(String::as_str)));
    let pieces = notes.drain_changes().len();
    assert!(pieces > 40, "{pieces}");

    // The spaces make the journal outgrow the snapshot.
    run(&mut notes, &[&(note(2000) + &" ".repeat(1 << 20))]);
    let changes = notes.drain_changes();
    assert!(changes.iter().any(|(key, _)| key[0] == b'p'));
    assert!(changes.len() < 10, "{}", changes.len());
}

#[test]
fn invalid_requests_and_queries_change_nothing() {
    let mut notes = Replicated::<Notes>::default();
    let before = run(&mut notes, &[&note(0)]).state_root;

    for invalid in ["", "?", "[", "?{}", "7", r#"{"a": "1", "a": "2"}"#] {
        assert!(notes.check(invalid.as_bytes()).is_err(), "{invalid}");
        assert_eq!(codes(&run(&mut notes, &[invalid])), [UNFIT]);
    }

    let executed = run(&mut notes, &["?2", &format!("?{RESULT_BYTES_MAX}")]);
    assert_eq!(codes(&executed), [0, UNREPORTABLE]);
    assert_eq!(executed.results[0].bytes, r#""aa""#);
    assert_eq!(executed.state_root, before);
}

#[test]
fn long_results_postpone_only_the_account_that_asked_for_them() {
    let [stranger, alice, _, vote] = signers();
    let mut each = vec![stranger; 100];
    each.extend([alice, vote]);
    let signers = Signers::new(each, Default::default());

    let results = run_as(&mut Replicated::default(), &signers, &["?100000"; 102]).results;
    let postponed = [0, 99, 100, 101].map(|index| results[index].is_postponed());
    assert_eq!(postponed, [false, true, false, false]);
}

#[test]
fn a_full_state_answers_only_queries_until_its_limit_is_raised() {
    let mut notes = Replicated::<Notes>::default();
    let small = Signers::default().under(LedgerRules::new(6, SMALL));
    assert_eq!(codes(&run_as(&mut notes, &small, &[&note(0)])), [0]);
    assert_eq!(
        codes(&run_as(&mut notes, &small, &[&note(1), "?1"])),
        [FULL, 0]
    );
    assert!(notes.reader().limit_warning(small.rules()).is_some());
    assert_eq!(notes.reader().limit_warning(LedgerRules::default()), None);
    assert_eq!(codes(&run(&mut notes, &[&note(1)])), [0]);
}

#[test]
fn a_state_with_a_missing_piece_is_not_loaded() {
    let mut notes = Replicated::<Notes>::default();
    run(&mut notes, &[&note(0)]);

    let entries: Vec<(Bytes, Bytes)> = notes.entries().collect();
    let mut rows = entries
        .into_iter()
        .filter(|(key, _)| key[0] != b'p')
        .map(Ok);
    assert!(matches!(
        notes.load(&mut rows, 1),
        Err(RestoreError::Read(_))
    ));
    assert_eq!(notes.machine().attempts, 1);
}

/// A release of `Notes` that counts in steps of two, without a revision.
#[derive(Default)]
struct Changed(Notes);

impl StateMachine for Changed {
    const NAME: &'static str = Notes::NAME;
    type Operation = BTreeMap<String, String>;
    type Reply = u64;
    type Error = String;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, notes: Self::Operation, context: &Context<'_>) -> Result<u64, String> {
        self.0.attempts += 1;
        self.0.apply(notes, context)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        Notes::restore(snapshot).map(Self)
    }
}

#[test]
fn a_program_that_would_change_a_recorded_result_does_not_load_the_state() {
    let mut notes = Replicated::<Notes>::default();
    let large = json!({ "large": "a".repeat(10_000) }).to_string();
    run(&mut notes, &[&large]);
    run(&mut notes, &[&note(0)]);

    let mut changed = Replicated::<Changed>::default();
    let loaded = changed.load(&mut notes.entries().map(Ok), 2);
    assert!(matches!(loaded, Err(RestoreError::Machine(_))));
    let restored = changed.restore(&mut notes.snapshot(4096).chunks.map(Ok));
    assert!(matches!(restored, Err(RestoreError::Machine(_))));
    assert_eq!(changed.height(), 0);
}

#[test]
fn a_registered_machine_converts_operations_and_queries_from_json() {
    let registry = Registry::standard().expect("registry");
    let notes = (registry.get("notes").expect("registered").make)();

    let cases = [
        (json!({"a": "b"}), Reach::Unknown),
        (query_to_json(json!(3)), Reach::Nothing),
    ];
    for (request, reach) in cases {
        let bytes = notes.operation_from_json(&request).expect("valid");
        assert_eq!(notes.operation_to_json(&bytes), request);
        assert_eq!(notes.reach(&bytes), reach);
    }
}
