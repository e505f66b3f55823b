//! The totals that members keep. `transcripts/totals.txt` shows their rules.

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::rulebooks::terms;
use super::*;
use crate::unstable::{INCOMPLETE_TOTALS, Measure, TOTALS, Total, ZERO_TOTAL, incomplete_key_of};

const MOVES: &str = "moves/";

fn over_moves(measure: Measure) -> Total {
    let source = MOVES.into();
    Total { source, measure }
}

fn sum(places: u8, condition: Option<(String, String)>) -> Total {
    over_moves(Measure::Sum {
        reference: "to".into(),
        field: "amount".into(),
        places,
        condition,
    })
}

fn when_open() -> Option<(String, String)> {
    Some(("state".into(), "open".into()))
}

/// Returns a total of each kind.
fn all_kinds() -> [Total; 5] {
    let count = Measure::Count {
        reference: "to".into(),
        condition: when_open(),
    };
    let reference = "to".into();
    [
        sum(0, None),
        sum(0, when_open()),
        over_moves(count),
        over_moves(Measure::Writes { reference }),
        over_moves(Measure::Highest),
    ]
}

impl Ledger {
    /// Has alice propose a rulebook with `totals`, and bob and her approve it. Returns the last
    /// result, or the first rejection.
    pub(super) fn declare_totals(&mut self, spaces: &[SpaceTerms], totals: Vec<Total>) -> String {
        let declared = spaces.iter().map(|space| (space.prefix.clone(), vec![]));
        let proposal = self.declaring(spaces, Declarations::new(declared).with_totals(totals));

        let result = self.result("alice", &proposal);
        if !result.starts_with("done") {
            return result;
        }
        let stored = self.newest(&format!("{RULEBOOK_PROPOSALS}alice"));
        let open = OpenRulebook::from_version(&stored.expect("a proposal"));
        let open = open.expect("it decodes").expect("it is open");

        self.approve("bob", &open);
        self.approve("alice", &open)
    }

    fn declare_over_moves(&mut self, totals: &[Total]) -> String {
        let moves = terms(MOVES, "alice", &["alice", "bob"]);
        self.declare_totals(&[moves], totals.to_vec())
    }

    /// Returns the entries under `prefix` by the rest of their keys, as a proof shows them.
    pub(super) fn listed(&self, prefix: &str) -> BTreeMap<String, Version> {
        let query = Query::List(Range::of(prefix.to_owned()), None);
        let entries = self.ask(query).entries.into_iter();
        let named = entries.map(|entry| {
            let name = String::from_utf8_lossy(&entry.key[prefix.len()..]).into_owned();
            (name, entry.version.expect("a version"))
        });
        named.collect()
    }

    /// Returns the figure of each group, unless `total` is incomplete.
    fn figures(&self, total: &Total) -> Option<BTreeMap<String, i128>> {
        let prefix = total.key_prefix();
        let progress = incomplete_key_of(prefix.as_bytes()).expect("it is a total");
        if !self.listed(str::from_utf8(&progress).unwrap()).is_empty() {
            return None;
        }

        let entries = self.listed(&prefix).into_iter();
        let figure = |version: Version| total.from_value(&version.value.unwrap()).unwrap();
        Some(
            entries
                .map(|(group, version)| (group, figure(version)))
                .collect(),
        )
    }

    /// Executes empty blocks until no total is incomplete, and returns their number.
    pub(super) fn complete_totals(&mut self) -> usize {
        let mut blocks = 0;
        while self.records.usage().removals > 0 {
            self.block(&[]);
            assert!(self.records.counted_work() < 512 << 10);
            blocks += 1;
        }
        assert!(self.listed(INCOMPLETE_TOTALS).is_empty());
        blocks
    }
}

fn movement(key: &str, to: &str, amount: i64, state: &str) -> Value {
    let record = json!({"to": to, "amount": amount, "state": state});
    put(&format!("{MOVES}{key}"), &record.to_string())
}

/// Returns a ledger without totals on which bob has moved 1 to each of `count` groups.
fn filled(count: usize) -> Ledger {
    let mut ledger = Ledger::of(6, Records::new());
    ledger.declare_over_moves(&[]);

    let write = |number| movement(&format!("old/{number}"), &format!("{number}"), 1, "open");
    ledger.all_succeed("bob", (0..count).map(write));
    ledger
}

#[test]
fn an_amount_counts_however_it_is_spelled_and_otherwise_as_zero() {
    let cases = [
        ("12.5", 1250),
        ("-0.01", -1),
        ("5e2", 50_000),
        ("1250E-2", 1250),
        ("1.500000000000000000000000000000000000000000000", 150),
        ("0.000000000000000000000000000000000000000000001e45", 100),
        ("-92233720368547758.08", i64::MIN.into()),
        ("92233720368547758.08", 0),
        ("0.001", 0),
        ("1e999999999999", 0),
        ("\"7\"", 0),
        ("null", 0),
        ("[1]", 0),
    ];
    let total = sum(2, None);
    for (amount, units) in cases {
        let record = format!(r#"{{"to": "\u0061", "amount": {amount}}}"#);
        let found = total.contribution(b"moves/1", record.as_bytes());
        assert_eq!(found, Some(("a".into(), units)), "{amount}");
        assert_eq!(total.from_value(&total.to_value(units)), Some(units));
    }

    assert_eq!(total.to_value(-5), r#"{"total":-0.05}"#);
    assert_eq!(total.from_value(ZERO_TOTAL), Some(0));
    for record in [r#"{"to":1}"#, r#"{"to":"a","to":"b"}"#, "{}", "text"] {
        assert_eq!(total.contribution(b"moves/1", record.as_bytes()), None);
    }
}

#[test]
fn a_new_total_is_counted_in_steps_and_cannot_be_read_until_then() {
    let mut ledger = filled(600);
    let before = ledger.used(Resource::KeyBytes, "bob");
    let total = sum(0, None);
    let key = total.key_prefix() + "7";
    let get = json!({"get": {"key": key}});
    let conditional = json!({"transact": {
        "if": [{"absent": {"key": key}}],
        "do": [movement("new/1", "7", 1, "open")],
    }});

    ledger.declare_over_moves(std::slice::from_ref(&total));
    let outcomes = ledger.block(&[
        ("bob", bytes(&get)),
        ("bob", bytes(&conditional)),
        ("bob", bytes(&movement("old/0", "7", 10, "open"))),
        ("bob", bytes(&movement("old/99", "7", 100, "open"))),
    ]);
    let codes = outcomes.iter().map(|outcome| code_name(outcome.code));
    assert!(codes.eq(["reserved", "reserved", "done", "done"].map(Some)));
    assert_eq!(ledger.figures(&total), None);

    assert!(ledger.complete_totals() > 2);
    assert_eq!(ledger.does("bob", get).bytes, r#"{"total":111}"#);
    assert!(ledger.used(Resource::KeyBytes, "bob") > 2 * before);

    // Dropping the total frees all that it has used.
    ledger.declare_over_moves(&[]);
    assert!(ledger.complete_totals() > 0);
    assert!(ledger.listed(TOTALS).is_empty());
    assert_eq!(ledger.used(Resource::KeyBytes, "bob"), before);
}

#[test]
fn closed_records_are_counted_or_prevent_a_total() {
    let mut ledger = filled(600);
    let total = sum(0, None);
    ledger.succeeds("vote", close("moves/old/"));
    ledger.declare_over_moves(std::slice::from_ref(&total));

    ledger.confirm_at_both("moves/old/");
    assert_eq!(ledger.figures(&total), None);
    assert_eq!(ledger.closing(b"moves/old/").phase, Phase::Copying);

    ledger.reach(b"moves/old/", Phase::Closed);
    assert_eq!(ledger.figures(&total).map(|all| all.len()), Some(600));

    let refusal = ledger.declare_over_moves(&[total.clone(), sum(2, None)]);
    assert!(refusal.starts_with("bad_rules"), "{refusal}");
    let [.., writes, highest] = all_kinds();
    let accepted = ledger.declare_over_moves(&[total, writes, highest]);
    assert!(accepted.starts_with("done: in effect"), "{accepted}");
}

/// The test's own model of the records, which is independent of the totals.
#[derive(Default)]
struct Model {
    declared: Vec<Total>,
    /// The records by their keys, including the closed ones.
    records: BTreeMap<String, Version>,
    closed: Vec<String>,
    /// Whether the highest numbers have been declared ever since the closing. A later declaration
    /// covers only the keys that the members still have.
    has_highest_since_closing: bool,
    /// The counts of writes and the highest numbers after the previous block.
    rising: BTreeMap<Total, BTreeMap<String, i128>>,
    /// The newest version that each key of a total has ever had.
    entries: BTreeMap<String, Version>,
}

impl Model {
    /// Reads the open records, and returns the groups in which any has changed.
    fn read_records(&mut self, ledger: &Ledger) -> BTreeSet<String> {
        let before = self.records.clone();
        for year in ["a/", "b/", "c/"] {
            if !self.closed.iter().any(|closed| closed == year) {
                self.records.retain(|key, _| !key.starts_with(year));
                let listed = ledger.listed(&format!("{MOVES}{year}")).into_iter();
                let listed = listed.map(|(key, version)| (format!("{year}{key}"), version));
                self.records.extend(listed);
            }
        }

        let mut changed = BTreeSet::new();
        for (key, version) in before.iter().chain(&self.records) {
            if before.get(key) != self.records.get(key) {
                changed.insert(fields(version)["to"].as_str().unwrap().to_owned());
            }
        }
        changed
    }

    fn declares_highest(&self) -> bool {
        let mut totals = self.declared.iter();
        totals.any(|total| total.measure == Measure::Highest)
    }

    fn recount(&self, is_sum: bool, only_open: bool) -> BTreeMap<String, i128> {
        let mut figures = BTreeMap::new();
        for record in self.records.values().map(fields) {
            if !only_open || record["state"] == "open" {
                let amount = if is_sum {
                    record["amount"].as_i64()
                } else {
                    Some(1)
                };
                let group = record["to"].as_str().unwrap().to_owned();
                *figures.entry(group).or_default() += i128::from(amount.unwrap());
            }
        }
        figures.retain(|_, figure| *figure != 0);
        figures
    }

    fn check(&mut self, ledger: &Ledger) {
        let changed = self.read_records(ledger);
        let previous = std::mem::take(&mut self.rising);
        for total in &self.declared {
            let Some(figures) = ledger.figures(total) else {
                continue;
            };
            let figure = |group: &str| figures.get(group).copied().unwrap_or(0);

            match &total.measure {
                Measure::Sum { condition, .. } => {
                    assert_eq!(figures, self.recount(true, condition.is_some()));
                }
                Measure::Count { .. } => assert_eq!(figures, self.recount(false, true)),
                Measure::Cells(_) | Measure::References(_) => unreachable!("format 6 has neither"),
                Measure::Writes { .. } => {
                    for group in &changed {
                        let before = previous.get(total).map(|all| all.get(group).unwrap_or(&0));
                        assert!(before < Some(&figure(group)), "{group}");
                    }
                    self.rising.insert(total.clone(), figures.clone());
                }
                Measure::Highest => {
                    for key in self.records.keys() {
                        let is_closed = self.closed.iter().any(|year| key.starts_with(year));
                        if is_closed && !self.has_highest_since_closing {
                            continue;
                        }
                        assert!(figure(&key[..2]) >= key[2..].parse().unwrap(), "{key}");
                    }
                    self.rising.insert(total.clone(), figures.clone());
                }
            }
            for (group, before) in previous.get(total).into_iter().flatten() {
                assert!(figure(group) >= *before, "{group}");
            }
        }

        for (key, version) in ledger.listed(TOTALS) {
            if let Some(earlier) = self.entries.insert(key.clone(), version.clone()) {
                assert!(
                    earlier == version || earlier.number < version.number,
                    "{key}"
                );
            }
        }
    }
}

fn fields(version: &Version) -> Value {
    serde_json::from_slice(version.value.as_ref().expect("a value")).expect("a record")
}

fn random_change(rng: &mut ChaCha8Rng) -> Value {
    let key = format!(
        "{}/{}",
        ["a", "b", "c"].choose(rng).unwrap(),
        rng.random_range(0..60)
    );
    if rng.random_bool(0.2) {
        return del(&format!("{MOVES}{key}"));
    }

    // Groups can have slashes, and small amounts often cancel each other.
    let group = format!("g/{}", rng.random_range(0..40));
    let state = ["open", "paid"].choose(rng).unwrap();
    movement(&key, &group, rng.random_range(-2..3), state)
}

fn random_operation(rng: &mut ChaCha8Rng) -> Vec<u8> {
    let operation = match rng.random_range(0..4) {
        0 => transact([random_change(rng), random_change(rng)]),
        1 => {
            let key = format!("{MOVES}c/{}", rng.random_range(0..60));
            json!({"update": {"set": [{"keys": [key], "fields": r#"{"state":"paid"}"#}]}})
        }
        _ => random_change(rng),
    };

    // A transaction cannot change one key twice.
    let encoded = Records::new().operation_from_json(&operation);
    encoded.unwrap_or_else(|_| random_operation(rng))
}

#[test]
fn the_members_number_records_and_nobody_ends_a_sequence() {
    const OPEN: &str = "moves/HQ/1/{n}";
    let put = |key: &'static str| Transaction::default().put(key, r#"{"n":null,"to":"a"}"#);
    let mut ledger = Ledger::of(7, Records::new());
    let declared = ledger.declare_over_moves(&[over_moves(Measure::Highest)]);
    assert!(declared.starts_with("done"), "{declared}");
    ledger.complete_totals();

    // The writes of one block get consecutive numbers, and one that fails uses none.
    let unmet = put(OPEN).only_if("moves/other", Condition::Version(9));
    let writes = [put(OPEN), unmet, put(OPEN), put("moves/HQ/2/{n}")];
    let writes = writes.map(|all| ("bob", Operation::Transact(all).to_bytes().unwrap()));
    let results = Vec::from_iter(ledger.block(&writes).into_iter().map(|done| done.bytes));
    let unmet = "condition 0 does not hold";
    assert_eq!(
        results,
        ["numbers 0=1;", unmet, "numbers 0=2;", "numbers 0=1;"]
    );
    let second = ledger.newest("moves/HQ/1/2").unwrap().value.unwrap();
    assert_eq!(second, r#"{"n":2,"to":"a"}"#);

    for (all, expected) in [
        (put("moves/HQ/1/3").put(OPEN, "{}"), "done: numbers 1=4;"),
        (Transaction::default().put(OPEN, "text"), "unmet"),
        (put("moves/HQ/1/9223372036854775807"), "reserved"),
        (put("moves/HQ/1/1000000000000000"), "reserved"),
        (put("moves/HQ/1/999999999999999"), "done"),
        (put(OPEN), "done: numbers 0=1000000000000000;"),
        (put("moves/HQ/1/1000000000000001"), "done"),
    ] {
        let result = ledger.result("bob", &Operation::Transact(all));
        assert!(result.starts_with(expected), "{result}");
    }

    let set = FieldSet::new(["moves/HQ/1/1"], r#"{"to":"b"}"#);
    let update = Update::new(put("moves/HQ/2/{n}"), vec![set]);
    let signed = Operation::Update(update.clone()).to_bytes().unwrap();
    let result = ledger.block(&[("bob", signed)]).remove(0).bytes;
    let changes = update.resolve(&result).unwrap().changes;
    assert_eq!(changes[0].0, "moves/HQ/2/2");
    for (key, value) in changes {
        let stored = ledger.newest(str::from_utf8(&key).unwrap()).unwrap();
        assert_eq!(stored.value, value);
    }
}

#[test]
fn totals_equal_a_recount_after_every_block() {
    for seed in 0..consortium_testing::tiered(2, 40) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut ledger = filled(0);
        let mut model = Model::default();

        for step in 0..90 {
            match (step, rng.random_range(0..24)) {
                (60, _) => {
                    while ledger.records.usage().removals > 0 {
                        ledger.block(&[]);
                    }
                    model.check(&ledger);
                    ledger.succeeds("vote", close("moves/a/"));
                    ledger.confirm_at_both("moves/a/");
                    model.closed.push("a/".into());
                    model.has_highest_since_closing = model.declares_highest();
                }
                (8, _) | (9.., 0..=2) => {
                    let mut totals = all_kinds().to_vec();
                    totals.retain(|_| rng.random_bool(0.8));
                    if ledger.declare_over_moves(&totals).starts_with("done") {
                        model.declared = totals;
                        model.has_highest_since_closing &= model.declares_highest();
                    }
                }
                (_, 3) => _ = ledger.says("vote", remove_account("bob")),
                (_, 4) => ledger = ledger.reloaded(),
                (_, 5) => {
                    let mut chunks = ledger.records.snapshot(8 << 10).chunks.map(Ok);
                    ledger.records.restore(&mut chunks).expect("it is whole");
                }
                (_, 6) => {
                    let mut entries = ledger.records.entries().map(Ok);
                    ledger.records.load(&mut entries, 0).expect("the rows load");
                }
                _ => {
                    let mut signed = || (*NAMED.choose(rng).unwrap(), random_operation(rng));
                    ledger.block(&Vec::from_iter((0..30).map(|_| signed())));
                }
            }
            model.check(&ledger);
        }

        // Only the closed records are left after this.
        ledger.says("vote", json!({"clear_space": {"prefix": MOVES}}));
        while ledger.records.spaces.at(MOVES.as_bytes()).is_some() {
            ledger.block(&[]);
        }
        ledger.complete_totals();
        model.check(&ledger);
        assert!(model.records.keys().all(|key| key.starts_with("a/")));
        ledger.reloaded();
    }
}
