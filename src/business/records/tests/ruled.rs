//! Business rules: what they see, who may change them, and what they may cost.

use consortium_application::Tried;
use consortium_rules::RuleSet;

use super::*;

const INVOICES: [(&str, &str); 3] = [
    (
        "names an order",
        r#"old != null || (new.status == "due" && get("orders/" + new.order) != null)"#,
    ),
    (
        "only bob marks it paid",
        r#"old == null || new.status == old.status || (new.status == "paid" && signed("bob"))"#,
    ),
    ("same amount", "old == null || new.cents == old.cents"),
];
const MINUTE: u64 = 60 * SECOND;
const POSITIVE: (&str, &str) = ("positive", "new > 0");
const SMALL: (&str, &str) = ("small", "new < 10");
const ODD: (&str, &str) = ("odd", "new % 2 == 1");

fn listed(rules: &[(&str, &str)]) -> Value {
    let each = |(message, it): &(&str, &str)| json!({"message": message, "expression": it});
    rules.iter().map(each).collect()
}

fn ruled(prefix: &str, rules: &[(&str, &str)]) -> Value {
    create(prefix, &["everybody"], json!({"rules": listed(rules)}))
}

fn set_rules(replaces: u32, rules: &[(&str, &str)]) -> Value {
    json!({"set_rules": {"prefix": "r/", "replaces": replaces, "rules": listed(rules)}})
}

fn owned_by(owner: &str) -> Value {
    change("r/", json!({ "owner": owner }))
}

fn remove() -> Value {
    json!({"remove_space": {"prefix": "r/"}})
}

/// Returns a ledger on which Alice owns the space `r/` with these rules.
fn with_rules(rules: &[(&str, &str)]) -> Ledger {
    let mut ledger = Ledger::of(3, Records::new());
    ledger.succeeds("alice", ruled("r/", rules));
    ledger
}

/// Executes `operation`, and returns its rule's rejection, or else the name of its code. A dry run
/// before it must give the same outcome.
fn verdict(ledger: &mut Ledger, who: &str, operation: Value) -> String {
    let tried = dry_run(ledger, who, &operation).expect("a write");
    let outcome = ledger.does(who, operation);
    assert_eq!(tried.outcome, outcome);
    let text = String::from_utf8_lossy(&outcome.bytes);
    match text.strip_prefix("space r/ of alice: rule ") {
        Some(rejection) if outcome.code == Code::Rule as u16 => rejection.to_owned(),
        Some(_) | None => word(&outcome).to_owned(),
    }
}

fn dry_run(ledger: &Ledger, who: &str, operation: &Value) -> Option<Tried> {
    let members: BTreeSet<Arc<str>> = ["alice".into(), "bob".into()].into();
    let signers = Signers::new(vec![signer(who)], Arc::new(members));
    let block = Block {
        height: ledger.records.height() + 1,
        timestamp_us: ledger.time_us + SECOND,
        operations: &[&bytes(operation)],
        sealed: false,
    };
    let reader = ledger.records.reader();
    reader.dry_run(&block, &signers.under(LedgerRules::new(ledger.format, 0)))
}

fn messages(answer: &Answer) -> Vec<String> {
    let version = answer.rules.as_ref().expect("a set of rules");
    let rules = version.compile().expect("valid rules");
    rules.rules().iter().map(|it| it.message().into()).collect()
}

#[test]
fn a_write_passes_only_if_it_meets_every_rule() {
    let mut ledger = with_rules(&INVOICES);
    ledger.does("alice", put("orders/1", "{}"));
    let invoice = |order, status, cents| {
        let value = json!({"order": order, "status": status, "cents": cents});
        put("r/1", &value.to_string())
    };
    let no_order = "\"names an order\" is not met";
    let not_bob = "\"only bob marks it paid\" is not met";
    for (who, operation, expected) in [
        ("bob", invoice("1", "paid", 5), no_order),
        ("alice", invoice("2", "due", 5), no_order),
        (
            "alice",
            put("r/1", r#"{"status": "due"}"#),
            "\"names an order\" failed: the field \"order\" is missing",
        ),
        (
            "alice",
            put("r/1", "due"),
            "\"names an order\" failed: the new value is not valid JSON (at byte 0)",
        ),
        ("alice", transact([del("r/1")]), "done"),
        ("alice", invoice("1", "due", 5), "done"),
        ("alice", invoice("1", "paid", 5), not_bob),
        ("alice/bob", invoice("1", "paid", 5), not_bob),
        ("vote", invoice("1", "paid", 5), not_bob),
        (
            "alice",
            transact([put("free", "1"), invoice("1", "paid", 5)]),
            not_bob,
        ),
        ("bob", invoice("1", "paid", 4), "\"same amount\" is not met"),
        ("bob/shop", invoice("1", "paid", 5), "done"),
        ("stranger", put("r", "not JSON"), "done"),
    ] {
        let shown = operation.to_string();
        assert_eq!(verdict(&mut ledger, who, operation), expected, "{shown}");
        ledger = ledger.reloaded();
    }
    assert_eq!(ledger.says("bob", del("r/1")), "rule");
}

#[test]
fn rules_see_the_block_the_signers_and_other_keys() {
    let by_key = format!("signed('{}')", key_of("bob/shop"));
    for (expression, holds) in [
        ("now == 5 && height == 5 && key == 'r/1'", true),
        ("signed('bob') && signed('bob/shop')", true),
        (&by_key, true),
        ("signed('bob/') || signed('bo') || signed('shop')", false),
        (
            "signed('everybody') || signed('') || signed('alice')",
            false,
        ),
        (
            "get('a') == 1 && after('a') == 2 && get('r/1') == null",
            true,
        ),
        (
            "get('b') == 1 && after('b') == null && after(key) == 7",
            true,
        ),
        ("after('c') == 1 && after('d') == null", true),
        ("get('f/1') != null", true),
        ("get('f/1').startsWith('forgettable')", false),
    ] {
        let mut ledger = with_rules(&[("a", expression)]);
        let forgettable = create("f/", &["alice"], json!({"forgettable": true}));
        ledger.does("alice", forgettable);
        let digest = stand_in(b"f/1", &[1; 32], b"secret");
        ledger.does("alice", put("f/1", str::from_utf8(&digest).expect("text")));
        ledger.does("alice", transact(["a", "b", "c"].map(|it| put(it, "1"))));
        let write = transact([put("r/1", "7"), put("a", "2"), del("b")]);
        let verdict = verdict(&mut ledger, "bob/shop", write);
        assert_eq!(verdict == "done", holds, "{expression}: {verdict}");
    }
}

#[test]
fn a_dry_run_reports_the_keys_that_decide_it_and_tries_only_writes() {
    let ledger = with_rules(&[("a", "get('x') == null && after('y') != null")]);
    let write = json!({"transact": {"if": [{"absent": {"key": "c"}}], "do": [put("r/1", "1")]}});
    let tried = dry_run(&ledger, "bob", &write).expect("a write");
    assert_eq!(tried.keys, ["c", "r/1", "x", "y"]);
    assert_eq!(tried.failed_key, Some("r/1".into()));
    for other in [json!({"get": {"key": "x"}}), remove(), set_rules(1, &[])] {
        assert_eq!(dry_run(&ledger, "alice", &other), None);
    }
}

#[test]
fn a_sole_owner_can_add_rules_but_only_a_vote_weakens_them() {
    let mut ledger = with_rules(&[POSITIVE]);
    for (who, operation, expected) in [
        ("bob", set_rules(1, &[POSITIVE, SMALL]), "denied"),
        ("alice", set_rules(0, &[POSITIVE, SMALL]), "unmet"),
        ("alice", set_rules(1, &[SMALL, POSITIVE]), "done"),
        ("bob", put("r/1", "20"), "rule"),
        ("bob", put("r/1", "2"), "done"),
        ("alice", set_rules(2, &[POSITIVE]), "needs_vote"),
        (
            "alice",
            set_rules(2, &[POSITIVE, ("small", "true")]),
            "needs_vote",
        ),
        ("alice", remove(), "needs_vote"),
        ("vote", set_rules(1, &[]), "unmet"),
        ("vote", set_rules(2, &[POSITIVE]), "done"),
        ("bob", put("r/1", "20"), "done"),
        ("vote", set_rules(3, &[]), "done"),
        ("bob", put("r/1", "anything"), "done"),
    ] {
        assert_eq!(ledger.says(who, operation.clone()), expected, "{operation}");
        ledger = ledger.reloaded();
    }
}

/// Has both owners submit `operation`, and returns the second one's result.
fn both(ledger: &mut Ledger, operation: Value) -> &'static str {
    ledger.does("alice", operation.clone());
    ledger.says("bob", operation)
}

#[test]
fn an_accomplice_does_not_help_to_weaken_earlier_rules() {
    let mut ledger = with_rules(&[POSITIVE]);
    ledger.succeeds("alice", owned_by("alice,bob"));
    assert_eq!(both(&mut ledger, set_rules(1, &[])), "needs_vote");
    assert_eq!(both(&mut ledger, set_rules(1, &[POSITIVE, ODD])), "done");
    assert_eq!(both(&mut ledger, set_rules(2, &[ODD])), "needs_vote");
    assert_eq!(both(&mut ledger, remove()), "needs_vote");

    // The voters may not have known about the accomplice.
    ledger.succeeds("vote", set_rules(2, &[POSITIVE, ODD]));
    assert_eq!(both(&mut ledger, set_rules(3, &[ODD])), "needs_vote");

    // After a vote has removed all rules, the owners can set their own.
    ledger.succeeds("vote", set_rules(3, &[]));
    assert_eq!(both(&mut ledger, set_rules(4, &[POSITIVE, ODD])), "done");
    assert_eq!(both(&mut ledger, set_rules(5, &[ODD])), "done");
    assert_eq!(ledger.says("bob", put("r/1", "-2")), "rule");
}

/// Returns a ledger on which Alice and Bob own the space `r/`, and have set these rules together.
fn with_joint_rules(rules: &[(&str, &str)]) -> Ledger {
    let mut ledger = Ledger::of(3, Records::new());
    ledger.does("alice", space("r/", &["everybody"]));
    ledger.does("alice", owned_by("alice,bob"));
    assert_eq!(both(&mut ledger, set_rules(0, rules)), "done");
    ledger
}

#[test]
fn former_owners_cannot_weaken_the_rules_that_a_sole_owner_added() {
    let mut ledger = with_joint_rules(&[ODD]);
    assert_eq!(both(&mut ledger, owned_by("alice")), "done");
    ledger.succeeds("alice", set_rules(1, &[ODD, SMALL]));
    ledger.succeeds("alice", owned_by("alice,bob"));
    assert_eq!(both(&mut ledger, set_rules(2, &[ODD])), "needs_vote");
}

#[test]
fn the_right_to_weaken_ends_for_good_when_a_joint_owner_leaves() {
    let joint_owners = |ledger: &Ledger| {
        let current = ledger.ask(Query::Rules("r/".into(), None)).rules;
        current.expect("a set of rules").to_json()["joint_owners"].take()
    };
    let removal = remove_account("bob");
    for leaving in [owned_by("alice"), removal] {
        let mut ledger = with_joint_rules(&[ODD]);
        assert_eq!(both(&mut ledger, owned_by("alice,bob")), "done");
        assert_eq!(joint_owners(&ledger), "alice,bob");
        ledger.succeeds("vote", leaving);
        ledger = ledger.reloaded();
        ledger.succeeds("alice", owned_by("alice,bob"));
        assert_eq!(joint_owners(&ledger), Value::Null);
        assert_eq!(both(&mut ledger, set_rules(1, &[])), "needs_vote");
    }
}

#[test]
fn removing_an_unwritten_space_counts_as_weakening_its_rules() {
    let mut ledger = with_rules(&[POSITIVE]);
    assert_eq!(ledger.says("alice", remove()), "needs_vote");
    ledger.succeeds("vote", remove());
    assert_eq!(both(&mut with_joint_rules(&[ODD]), remove()), "done");
    assert_eq!(with_rules(&[]).says("alice", remove()), "done");
}

/// Executes one block, and returns the names of its result codes, or `later` for a postponement.
fn codes(ledger: &mut Ledger, operations: &[(&str, Value)]) -> Vec<&'static str> {
    let encoded = operations.iter().map(|(who, it)| (*who, bytes(it)));
    let outcomes = ledger.block(&Vec::from_iter(encoded));
    Vec::from_iter(outcomes.iter().map(word))
}

#[test]
fn an_owner_cannot_hold_up_a_writer_by_changing_the_rules_in_every_block() {
    let mut ledger = with_rules(&[POSITIVE]);
    ledger.does("bob", ruled("b/", &[POSITIVE]));
    ledger.time_us += MINUTE;
    for (number, expected) in [
        (1, ["done", "postponed", "postponed", "done"]),
        (2, ["done", "rule", "done", "done"]),
    ] {
        let block = [
            ("alice", set_rules(number, &[POSITIVE])),
            ("bob", put("r/1", "1")),
            ("bob", put("b/1", "1")),
            ("bob/shop", put("b/2", "1")),
        ];
        assert_eq!(codes(&mut ledger, &block), expected);
    }
    // A space without rules could be removed again, and then be created on another prefix.
    let block = [("alice", ruled("e/", &[])), ("bob", put("e/1", "1"))];
    assert_eq!(codes(&mut ledger, &block), ["done"; 2]);
}

#[test]
fn rejected_rules_leave_the_common_room_to_others() {
    let long = format!("new != '{}'", "x".repeat(2_000));
    let rules = [("a", &long[..])];
    // The common room has the memory for one such set, but not for two.
    let mut ledger = Ledger::of(3, Records::with_limits(100_000, 20_000, 16));
    ledger.does("alice", space("r/", &["alice"]));
    let filler = put("taken/1", &"x".repeat(16_000));
    ledger.succeeds("alice", filler);
    let block = [
        ("alice", ruled("taken/", &rules)),
        ("alice", set_rules(0, &rules)),
        ("bob", ruled("b/", &rules)),
    ];
    assert_eq!(codes(&mut ledger, &block), ["occupied", "full", "done"]);
}

#[test]
fn a_version_in_a_recreated_space_does_not_appear_to_have_met_the_earlier_rules() {
    let mut ledger = with_rules(&[POSITIVE]);
    ledger.time_us += MINUTE;
    let block = [
        ("vote", remove()),
        ("alice", space("r/", &["alice"])),
        ("alice", put("r/1", "-1")),
    ];
    assert_eq!(codes(&mut ledger, &block), ["done", "done", "postponed"]);
    ledger.succeeds("alice", put("r/1", "-1"));
    let (key, version) = ("r/1".into(), None);
    let answer = ledger.ask(Query::Provenance { key, version });
    assert_eq!(messages(&answer), [""; 0]);
}

#[test]
fn joint_owners_weaken_their_own_rules_only_together() {
    let mut ledger = with_joint_rules(&[POSITIVE, SMALL]);
    let waiting = ledger.does("alice", set_rules(1, &[POSITIVE]));
    assert_eq!(waiting.bytes, "waiting for bob");
    let other = ledger.does("bob", set_rules(1, &[]));
    assert_eq!(other.bytes, "waiting for alice");
    assert_eq!(ledger.says("alice", put("r/1", "20")), "rule");
    assert_eq!(ledger.does("bob", set_rules(1, &[POSITIVE])).bytes, "");
    ledger.succeeds("alice", put("r/1", "20"));

    assert_eq!(both(&mut ledger, owned_by("alice")), "done");
    assert_eq!(ledger.says("alice", set_rules(2, &[])), "needs_vote");
    ledger.reloaded();
}

#[test]
fn each_version_belongs_to_the_rules_that_it_met() {
    let mut ledger = Ledger::of(3, Records::new());
    let mut block = |operations: &[(&str, Value)]| {
        ledger.time_us += MINUTE;
        codes(&mut ledger, operations)
    };
    let write = |who, value| (who, put("r/1", value));
    let created = block(&[("alice", ruled("r/", &[POSITIVE])), write("bob", "20")]);
    assert_eq!(created, ["done", "postponed"]);
    let added = block(&[
        write("bob", "20"),
        ("alice", set_rules(1, &[POSITIVE, SMALL])),
        write("bob", "2"),
        write("vote", "2"),
        ("alice", put("elsewhere", "1")),
    ]);
    assert_eq!(added, ["done", "done", "postponed", "rule", "done"]);
    let ended = block(&[
        write("bob", "2"),
        ("vote", set_rules(2, &[])),
        write("bob", "-1"),
    ]);
    assert_eq!(ended, ["done", "done", "postponed"]);
    assert_eq!(block(&[write("bob", "-1")]), ["done"]);

    for (version, expected) in [
        (1, &["positive"][..]),
        (2, &["positive", "small"]),
        (3, &[]),
    ] {
        let (key, version) = ("r/1".into(), Some(version));
        let answer = ledger.ask(Query::Provenance { key, version });
        assert_eq!(messages(&answer), expected);
    }
}

#[test]
fn invalid_rules_and_rules_for_shared_tables_are_rejected() {
    let mut ledger = with_rules(&[POSITIVE]);
    let mut valid = RuleSet::default();
    valid.add("a", "true").expect("a valid rule");
    let valid = valid.to_bytes();
    let cut = valid[..valid.len() - 1].to_vec();
    let misspelt = [&cut[..], b"x"].concat();
    for stored in [cut, misspelt, vec![2, 0], vec![1, 255], vec![0xff; 4096]] {
        let mut set = set_rules(1, &[]);
        set["set_rules"]["rules"] = hex::encode(&stored).into();
        assert_eq!(ledger.says("vote", set), "bad_rules");
        let new = create("s/", &["bob"], json!({"rules": hex::encode(&stored)}));
        assert_eq!(ledger.says("bob", new), "bad_rules");
    }
    let tables = ruled("_tables/bob/", &[POSITIVE]);
    assert_eq!(ledger.says("bob", tables), "bad_rules");
}

#[test]
fn costly_rules_delay_only_the_account_that_writes_under_them() {
    let endless = "new.all(a, new.all(b, new.all(c, true)))";
    let mut ledger = with_rules(&[("endless", endless)]);
    let long = json!(vec![0; 60_000]).to_string();
    let expected = "\"endless\" failed: the operation has used up its steps";
    assert_eq!(verdict(&mut ledger, "bob", put("r/1", &long)), expected);

    // Each of these costs about 370,000 steps beyond its size, and Bob has about 4 million.
    let mut operations = vec![("bob", bytes(&put("r/1", &long))); 12];
    operations.push(("bob/shop", bytes(&put("r/1", "[1]"))));
    operations.push(("bob/other", bytes(&put("free", "1"))));
    operations.push(("alice", bytes(&put("r/1", &long))));
    operations.push(("alice", bytes(&put("r/1", "[1]"))));
    let outcomes = ledger.block(&operations);
    let codes = Vec::from_iter(outcomes.iter().map(|it| it.code));
    let (rule, later) = (Code::Rule as u16, Outcome::postponed().code);
    assert_eq!(codes[..8], [rule; 8]);
    assert_eq!(codes[11..], [later, later, 0, rule, 0]);
}

#[test]
fn the_keys_that_rules_read_count_as_work() {
    let mut ledger = with_rules(&[("reads", "new.all(it, get('long') != null)")]);
    ledger.does(
        "alice",
        put("long", &json!("x".repeat(100_000)).to_string()),
    );
    let reading = |count: usize| {
        let padded = format!("{}{}", json!(vec![0; count]), " ".repeat(100_000));
        put("r/1", &padded)
    };
    assert_eq!(verdict(&mut ledger, "bob", reading(10)), "done");
    assert_eq!(verdict(&mut ledger, "bob", reading(60)), "costly");

    let mut ledger = with_rules(&INVOICES);
    ledger.does("alice", put("orders/1", "{}"));
    let invoice = r#"{"order": "1", "status": "due", "cents": 5}"#;
    let batch = transact((0..256).map(|it| put(&format!("r/{it}"), invoice)));
    assert_eq!(verdict(&mut ledger, "bob", batch), "done");

    // The size of these batches pays for their work, but an operation must fit into a share.
    let mut ledger = with_rules(&[("reads", "get('none') == null")]);
    for (count, expected) in [(KEYS_MAX / 2 + 1, "costly"), (KEYS_MAX / 2, "done")] {
        let batch = transact((0..count).map(|it| put(&format!("r/{it}"), invoice)));
        assert_eq!(ledger.says("bob", batch), expected);
    }
}

#[test]
fn rules_are_charged_until_they_are_replaced_or_their_account_is_removed() {
    let mut ledger = Ledger::of(3, Records::with_limits(100_000, 1 << 20, 16));
    let used = |ledger: &Ledger| {
        [Resource::KeyBytes, Resource::StoredBytes].map(|it| ledger.used(it, "alice"))
    };
    let long = format!("new != '{}'", "x".repeat(3_000));
    assert_eq!(ledger.says("alice", ruled("r/", &[("a", &long)])), "full");
    ledger.succeeds("alice", ruled("r/", &[POSITIVE]));
    let stored_form = 2 + 3 + POSITIVE.0.len() + POSITIVE.1.len();
    assert_eq!(used(&ledger)[0], 32 * stored_form as u64);
    let more = set_rules(1, &[POSITIVE, ("a", &long)]);
    assert_eq!(ledger.says("alice", more), "full");

    // The numbers continue when a space is created again, and its earlier rules do not return.
    ledger.succeeds("vote", remove());
    assert_eq!(used(&ledger)[0], 0);
    ledger.succeeds("alice", space("r/", &["bob"]));
    ledger = ledger.reloaded();
    ledger.succeeds("bob", put("r/1", "-1"));
    ledger.succeeds("alice", set_rules(2, &[SMALL]));
    ledger.succeeds("alice", ruled("k/", &[ODD]));
    ledger.succeeds("alice", ruled("j/", &[ODD]));
    ledger.does("alice", change("j/", json!({"owner": "bob"})));
    ledger.does("bob", change("j/", json!({"owner": "bob"})));

    // Only the rules of the space that Bob has taken over remain.
    let removal = remove_account("alice");
    ledger.succeeds("vote", removal);
    ledger = ledger.reloaded();
    assert_eq!(ledger.ask(Query::Rules("k/".into(), None)).rules, None);
    assert_eq!(
        messages(&ledger.ask(Query::Rules("r/".into(), None))),
        [""; 0]
    );
    ledger.succeeds("bob", put("r/1", "20"));
    assert_eq!(ledger.says("bob", put("j/1", "2")), "rule");
    let clear = json!({"clear_space": {"prefix": "j/"}});
    ledger.succeeds("vote", clear);
    ledger.does("vote", remove_account("alice"));
    assert_eq!(used(&ledger.reloaded()), [0, 0]);
}

#[test]
fn removing_an_account_does_not_revive_the_rules_of_a_former_space() {
    // The owner who asks last pays, so Alice pays for the second set and Bob for the later ones.
    let mut ledger = with_joint_rules(&[]);
    ledger.does("bob", set_rules(1, &[POSITIVE]));
    ledger.succeeds("alice", set_rules(1, &[POSITIVE]));
    assert_eq!(both(&mut ledger, set_rules(2, &[POSITIVE, ODD])), "done");
    assert_eq!(both(&mut ledger, remove()), "done");
    ledger.does("vote", remove_account("bob"));
    ledger = ledger.reloaded();
    ledger.succeeds("bob", put("r/1", "-2"));
    let at = |height| ledger.ask(Query::Rules("r/".into(), Some(Moment::Height(height))));
    assert!(at(8).are_rules_dropped);
    assert_eq!(messages(&at(10)), [""; 0]);
}
