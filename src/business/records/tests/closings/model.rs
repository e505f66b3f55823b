//! Closes prefixes among random writes, and compares all reads with a plain map of versions.
//!
//! A second member restarts after every block in which a closing is unfinished or the ledger has
//! format 7, from its saved image or from a snapshot, and must compute the same roots and counters.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::saved::{Disk, assert_same};
use super::*;
use crate::tests::apply_changes;

/// Neighbouring prefixes, the ends of the key space, and prefixes that overlap.
const PREFIXES: [&[u8]; 9] = [
    b"a/0",
    b"a/1/",
    b"a/2",
    b"a/2/",
    b"a/\xff",
    b"f/0",
    b"f/1/",
    b"\xff/0/",
    b"\xff/\xff",
];

/// The values of each key's versions, oldest first.
type Versions = BTreeMap<Bytes, Vec<Option<Bytes>>>;

/// What the test knows about a closing.
struct Frozen {
    /// Queries under the prefix, with their results just after it was closed.
    answers: Vec<(Query, Answer)>,
    /// The anchor from the time of the copy, with its state root.
    anchor: Option<(Source, Digest)>,
}

struct Run {
    rng: ChaCha8Rng,
    ledger: Ledger,
    restarting: Ledger,
    disk: Disk,
    /// The entries that the changes of `ledger` have left in a local database.
    tables: BTreeMap<Bytes, Bytes>,
    versions: Versions,
    frozen: BTreeMap<&'static [u8], Frozen>,
    /// The prefixes whose closing waits for bob.
    requested: BTreeSet<&'static [u8]>,
    erased: BTreeSet<Bytes>,
    archive: Archive,
    /// The phases in which the second member has restarted.
    restarts: BTreeSet<Phase>,
}

/// Returns a ledger of format 3 whose blocks do little work on closings. Bob has room regardless.
fn limited() -> Ledger {
    let mut ledger = Ledger::of(3, Records::with_limits(1 << 20, 256 << 10, 100));
    (ledger.shares).set(Resource::StoredBytes, "bob", Some(1 << 30));
    ledger
}

#[test]
fn closed_data_stays_provable_and_restarts_in_every_phase_agree() {
    let mut restarts = BTreeSet::new();
    for seed in 0..consortium_testing::tiered(1, 30) {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for round in 0..70 {
            run.block(round);
            if round % 10 == 9 {
                run.check_reads();
            }
        }
        let is_closed = |prefix: &&[u8]| run.ledger.closing(prefix).phase == Phase::Closed;
        assert!(run.frozen.keys().any(is_closed), "nothing was dropped");
        restarts.append(&mut run.restarts);
    }
    let unfinished = [Phase::Sealing, Phase::Copying, Phase::Dropping];
    assert_eq!(restarts, unfinished.into());
}

#[test]
fn requests_and_cancellations_after_an_upgrade_keep_every_version_provable() {
    let mut seen = BTreeSet::new();
    for seed in 0..consortium_testing::tiered(1, 30) {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for round in 0..22 {
            run.block(round);
        }

        run.upgrade();
        for round in 22..70 {
            run.block(round);
            seen.insert(run.request_agree_or_cancel());
            if round % 10 == 9 {
                run.check_reads();
            }
        }
    }

    for event in ["requested", "agreed", "withdrawn", "cancelled", "final"] {
        assert!(seen.contains(event), "{event} is not among {seen:?}");
    }
}

#[test]
fn a_converting_state_keeps_every_version_through_closings_and_restarts() {
    let mut missing = BTreeSet::from(
        [
            "requested",
            "agreed",
            "cancelled",
            "Sealing",
            "Copying",
            "Dropping",
            "converting without a map",
        ]
        .map(String::from),
    );
    for seed in 0..100 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        let switch = run.rng.random_range(24..34);
        for round in 0..22 {
            run.block(round);
        }
        run.upgrade();
        for round in 22..switch {
            run.block(round);
            run.request_agree_or_cancel();
        }

        (run.ledger.format, run.restarting.format) = (7, 7);
        run.requested.clear();
        for round in switch..switch + 25 {
            let event = run.request_agree_or_cancel();
            if run.ledger.has_map() {
                missing.remove(event);
                for closing in run.ledger.source().unfinished() {
                    missing.remove(&format!("{:?}", closing.phase));
                }
            } else if run.ledger.converted_percent().is_some() {
                missing.remove("converting without a map");
            }

            run.block(round);
            if round % 4 == 0 {
                run.check_reads();
            }
        }

        assert!(!run.ledger.has_map());
        if missing.is_empty() && seed >= consortium_testing::tiered(0, 30) {
            return;
        }
    }
    panic!("no conversion has met {missing:?}");
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut run = Self {
            rng: ChaCha8Rng::seed_from_u64(seed),
            ledger: limited(),
            restarting: limited(),
            disk: Disk::default(),
            tables: BTreeMap::new(),
            versions: Versions::new(),
            frozen: BTreeMap::new(),
            requested: BTreeSet::new(),
            erased: BTreeSet::new(),
            archive: Archive::new(),
            restarts: BTreeSet::new(),
        };
        run.restart_from_snapshot();
        let space = |prefix: &'static [u8], is_forgettable| {
            let mut rules = Rules {
                writers: [Who::Everybody].into(),
                is_forgettable,
                ..Rules::default()
            };
            rules.keep.seconds = 1_000_000;
            (
                "alice",
                encoded(&Operation::CreateSpace(prefix.into(), rules)),
            )
        };
        run.execute(&[
            space(b"a/", false),
            space(b"f/", true),
            space(b"\xff/", false),
        ]);
        run
    }

    fn any_key(&mut self) -> Bytes {
        let prefix = PREFIXES[self.rng.random_range(0..PREFIXES.len())];
        let suffixes: [&[u8]; 6] = [b"", b"\0", b"1", b"17", b"234", b"\xff\xff"];
        let suffix = suffixes[self.rng.random_range(0..suffixes.len())];
        // Some keys are just outside the prefix.
        let cut = usize::from(self.rng.random_bool(0.1));
        [&prefix[..prefix.len() - cut], suffix].concat().into()
    }

    fn any_value(&mut self, key: &[u8]) -> Option<Bytes> {
        let byte = self.rng.random();
        match self.rng.random_range(0..40) {
            0..5 => None,
            _ if key.starts_with(b"f/") => Some(stand_in(key, &[byte; 32], b"")),
            5 => Some(vec![byte; 6000].into()),
            length => Some(vec![byte; 30 * length].into()),
        }
    }

    fn block(&mut self, round: u32) {
        // The first rows are written before the switch to format 4.
        if round == 8 {
            (self.ledger.format, self.restarting.format) = (4, 4);
        }
        let mut operations = Vec::new();
        let writes = Vec::from_iter((0..self.rng.random_range(0..30)).map(|_| {
            let key = self.any_key();
            let value = self.any_value(&key);
            (key, value)
        }));
        for (key, value) in &writes {
            let transaction = match value {
                Some(value) => Transaction::default().put(key.clone(), value.clone()),
                None => Transaction::default().delete(key.clone()),
            };
            let operation = encoded(&Operation::Transact(transaction));
            let has_class = key.starts_with(b"f/") && self.ledger.format >= 4;
            let value_bytes = [1, 10_000, usize::MAX][self.rng.random_range(0..3)];
            let declared = with_size_class(&operation, value_bytes).filter(|_| has_class);
            operations.push(("bob", declared.unwrap_or(operation)));
        }
        // Until a frozen key is pinned, erasing it changes the results that have been noted.
        let source = self.ledger.source();
        let is_unpinned = |key: &[u8]| {
            source
                .closing_of(key)
                .is_some_and(|it| it.ranges.is_empty())
        };
        let forgotten = writes
            .iter()
            .filter(|(key, _)| key.starts_with(b"f/") && !is_unpinned(key));
        let forgotten = forgotten.filter(|_| self.rng.random_bool(0.3));
        let forgotten = Vec::from_iter(forgotten.map(|(key, _)| key.clone()));
        for key in &forgotten {
            operations.push(("alice", encoded(&Operation::Forget(key.clone()))));
        }
        self.copy_and_confirm(&mut operations);
        let closed = PREFIXES.choose(&mut self.rng).copied();
        let closed =
            closed.filter(|_| round >= 15 && self.ledger.format == 4 && self.rng.random_bool(0.2));
        operations.extend(closed.map(|it| ("alice", encoded(&Operation::Close(it.into())))));

        let codes = self.execute(&operations);
        let codes_of_erasures = &codes[writes.len()..];
        for ((key, value), code) in writes.into_iter().zip(&codes) {
            let is_frozen = self.frozen.keys().any(|prefix| key.starts_with(prefix));
            assert_eq!(*code == "closed", is_frozen, "{key:?}: {code}");
            let is_erased =
                self.ledger.format >= 7 && value.is_some() && self.erased.contains(&key);
            let expected = if is_erased { "erased" } else { "done" };
            assert!(["closed", expected].contains(code), "{key:?}: {code}");
            if *code == "done" && self.ledger.format >= 7 {
                self.requested.retain(|prefix| !key.starts_with(prefix));
            }
            let had_value = self.value(&key).is_some();
            if *code == "done" && (value.is_some() || had_value) {
                self.versions.entry(key).or_default().push(value);
            }
        }
        for (key, code) in forgotten.into_iter().zip(codes_of_erasures) {
            if *code == "done" {
                self.erased.insert(key);
            }
        }
        if let Some(prefix) = closed {
            let overlaps = |it: &&[u8]| it.starts_with(prefix) || prefix.starts_with(it);
            let is_new = !self.frozen.keys().any(overlaps);
            assert_eq!(codes.last(), Some(if is_new { &"done" } else { &"closed" }));
            if is_new {
                self.note_frozen(prefix);
            }
        }
    }

    /// Moves to format 5, and sets a rule for which dropped keys leave their times behind.
    fn upgrade(&mut self) {
        (self.ledger.format, self.restarting.format) = (5, 5);
        let rule = json!({"message": "past", "expression": "onForget(written <= timestamp(now))"});
        let set = json!({"set_rules": {"prefix": "f/", "replaces": 0, "rules": [rule]}});
        assert_eq!(self.execute(&[("vote", bytes(&set))]), ["done"]);
    }

    /// Executes one of these operations in a block of its own, and returns what happened.
    fn request_agree_or_cancel(&mut self) -> &'static str {
        let prefix = PREFIXES[self.rng.random_range(0..PREFIXES.len())];
        let cancel = encoded(&Operation::CancelClosing(prefix.into()));

        if self.frozen.contains_key(prefix) {
            if self.ledger.closing(prefix).phase >= Phase::Dropping {
                assert_eq!(self.execute(&[("alice", cancel)]), ["closed"]);
                return "final";
            }
            assert_eq!(self.execute(&[("alice", cancel)]), ["done"]);
            self.frozen.remove(prefix);
            return "cancelled";
        }

        if !self.requested.remove(prefix) {
            // From format 7, most requests would not outlast the writes of the next block.
            let event = self.request(prefix);
            if event != "requested" || self.ledger.format < 7 || self.rng.random_bool(0.3) {
                return event;
            }
            self.requested.remove(prefix);
        }
        if self.rng.random_bool(0.3) {
            assert_eq!(self.execute(&[("bob", cancel)]), ["done"]);
            return "withdrawn";
        }
        self.agree(prefix);
        self.note_frozen(prefix);
        "agreed"
    }

    fn agree(&mut self, prefix: &'static [u8]) {
        let requests = self.ledger.source().requests();
        let request = requests.iter().find(|request| request.prefix == prefix);
        let prefix = Bytes::from(prefix);

        let consent = request.expect("a request").contents();
        if consent.is_none() {
            let agree = encoded(&Operation::AgreeToClosing(prefix));
            assert_eq!(self.execute(&[("bob", agree)]), ["done"]);
            return;
        }

        let advance = encoded(&Operation::AdvanceClosing { prefix, consent });
        let both = [("alice", advance.clone()), ("bob", advance)];
        assert_eq!(self.execute(&both), ["done", "done"]);
    }

    fn request(&mut self, prefix: &'static [u8]) -> &'static str {
        let codes = self.execute(&[("alice", encoded(&Operation::Close(prefix.into())))]);
        let overlaps = |other: &&[u8]| other.starts_with(prefix) || prefix.starts_with(other);

        let (code, event) = if self.ledger.format >= 7 && !prefix.ends_with(b"/") {
            ("reserved", "refused")
        } else if self.frozen.keys().any(overlaps) {
            ("closed", "refused")
        } else if self.requested.iter().any(overlaps) {
            ("occupied", "refused")
        } else if self.versions.keys().any(|key| key.starts_with(prefix)) {
            self.requested.insert(prefix);
            ("done", "requested")
        } else {
            self.note_frozen(prefix);
            ("done", "frozen")
        };
        assert_eq!(codes, [code]);

        let requests = self.ledger.ask(Query::ClosingRequests(Range::of("")));
        let prefixes = requests.closing_requests.into_iter();
        assert!(
            prefixes
                .map(|request| request.prefix)
                .eq(self.requested.clone())
        );
        event
    }

    fn value(&self, key: &[u8]) -> Option<Bytes> {
        self.versions.get(key)?.last()?.clone()
    }

    fn copy_and_confirm(&mut self, operations: &mut Vec<(&'static str, Vec<u8>)>) {
        for (prefix, frozen) in &mut self.frozen {
            let is_due = frozen.anchor.is_none() && self.rng.random_bool(0.3);
            if is_due && self.ledger.closing(prefix).phase == Phase::Copying {
                let batch_bytes = self.rng.random_range(0..30_000);
                self.archive.extend(self.ledger.copy(prefix, batch_bytes));
                frozen.anchor = Some((self.ledger.anchor(prefix), self.ledger.root()));
                operations.push(("alice", self.ledger.confirmation(prefix, Some("here"))));
                operations.push(("bob", self.ledger.confirmation(prefix, None)));
            }
        }
    }

    fn note_frozen(&mut self, prefix: &'static [u8]) {
        let past = Moment::Height(self.ledger.records.height / 2);
        let mut queries = vec![
            Query::List(Range::of(prefix), None).limited(3),
            Query::List(Range::of(prefix), Some(past)),
            Query::Diff(Range::of(prefix), past, None),
            Query::Spaces(Range::of(prefix)),
        ];
        for suffix in [&b""[..], b"1", b"17", b"never written"] {
            let key = Bytes::from([prefix, suffix].concat());
            let (from, limit, version) = (None, 2, Some(1));
            queries.push(Query::Get(key.clone(), Some(past)));
            queries.push(Query::Provenance {
                key: key.clone(),
                version,
            });
            queries.push(Query::History { key, from, limit });
        }
        let answers = queries
            .into_iter()
            .map(|it| (it.clone(), self.ledger.ask(it)));
        let (answers, anchor) = (answers.collect(), None);
        self.frozen.insert(prefix, Frozen { answers, anchor });
    }

    /// Executes a block on both members, and returns the names of its result codes.
    fn execute(&mut self, operations: &[(&str, Vec<u8>)]) -> Vec<&'static str> {
        let outcomes = self.ledger.block(operations);
        assert_eq!(self.restarting.block(operations), outcomes);
        assert_eq!(self.restarting.root(), self.ledger.root());
        apply_changes(&mut self.tables, self.ledger.records.drain_changes());
        let image = self.restarting.records.image();
        self.disk.save(image.expect("it has pages"));
        let unfinished = self.ledger.source().unfinished();
        let has_row_digests = self.ledger.format >= 7;
        if !unfinished.is_empty() || !self.requested.is_empty() || has_row_digests {
            self.restarts.extend(unfinished.iter().map(|it| it.phase));
            let (ours, mut reopened) = (&self.ledger.records, self.disk.reopen(0));
            (reopened.height, reopened.limits) = (ours.height, ours.limits);
            assert_same(&reopened, ours);
            assert!(ours.entries().eq(self.tables.clone()));
            self.disk.image = reopened.image();
            self.restarting.records = reopened;
            let is_changing = unfinished.iter().any(|it| it.phase != Phase::Copying);
            if (is_changing || has_row_digests) && self.rng.random_bool(0.7) {
                self.restart_from_snapshot();
            }
        }
        outcomes
            .iter()
            .filter_map(|it| code_name(it.code))
            .collect()
    }

    fn restart_from_snapshot(&mut self) {
        self.disk = Disk::default();
        let (ours, mut restored) = (&self.ledger.records, self.disk.empty_records());
        restored.limits = ours.limits;
        let loaded = restored.restore(&mut ours.snapshot(20_000).chunks.map(Ok));
        loaded.expect("the snapshot is intact");
        assert_same(&restored, ours);
        self.disk.save(restored.whole_image());
        self.restarting.records = restored;
    }

    fn check_reads(&mut self) {
        let (source, root) = (self.ledger.source(), self.ledger.root());
        for frozen in self.frozen.values() {
            for (query, answer) in &frozen.answers {
                let expected = (answer.clone(), None);
                assert_eq!(proved(&source, &root, query, &self.archive), expected);
                if let Some((anchor, root)) = &frozen.anchor {
                    assert_eq!(proved(anchor, root, query, &self.archive), expected);
                }
                // Without the archive, the result is complete or ends with an error.
                let (part, error) = proved(&source, &root, query, &Archive::new());
                assert!(answer.entries.starts_with(&part.entries), "{query:?}");
                match error {
                    Some(ClosedError::Missing { prefix, .. }) => assert!(prefix.is_some()),
                    error => assert_eq!((part, error), expected),
                }
            }
        }
        let (all, error) = proved(
            &source,
            &root,
            &Query::List(Range::of(""), None),
            &self.archive,
        );
        let listed = all.entries.into_iter();
        let listed = listed.map(|it| (it.key, it.version.and_then(|it| it.value)));
        let expected = self
            .versions
            .keys()
            .map(|key| (key.clone(), self.value(key)));
        assert!(error.is_none() && listed.eq(expected.filter(|(_, value)| value.is_some())));
        for _ in 0..20 {
            let key = self.any_key();
            self.check_key(key);
        }
    }

    /// Checks that a member without an archive proves the truth about `key`, or nothing.
    fn check_key(&self, key: Bytes) {
        let (records, root) = (&self.ledger.records, self.ledger.root());
        let is_dropped = self.ledger.source().is_dropped(&key);
        let is_frozen = self.frozen.keys().any(|prefix| key.starts_with(prefix));
        assert!(is_frozen || !is_dropped);
        let proof = records.prove(&key, &root).ok();
        let value = proof.map(|proof| records.verify(&root, &key, &proof).expect("it holds"));
        assert_eq!(value, (!is_dropped).then(|| self.value(&key)), "{key:?}");
        let get = kv::Operation::Get { key: &key }.to_bytes();
        assert!(records.reader().read_bytes(&get.expect("within bounds")) < 7000);
        if is_frozen {
            return;
        }
        let (from, limit) = (None, LIMIT);
        let expected = self.versions.get(&key).into_iter().flatten().rev().cloned();
        let history = self.ledger.ask(Query::History {
            key: key.clone(),
            from,
            limit,
        });
        let values = history.entries.into_iter().flat_map(|it| it.version);
        assert!(values.map(|it| it.value).eq(expected), "{key:?}");
        // A list of open keys works whatever is closed next to them.
        if !self.frozen.keys().any(|prefix| prefix.starts_with(&key)) {
            self.ledger.ask(Query::List(Range::of(key), None));
        }
    }
}
