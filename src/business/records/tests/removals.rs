//! Tests that, from format 3, one vote undoes an abuse and a member's prefix cannot be blocked.

use consortium_application::forgettable::{Prefixes as _, StandIns as _};

use super::super::wanted::{Prefixes, StandIns};
use super::*;

fn ledger() -> Ledger {
    Ledger::of(3, Records::new())
}

fn all_say(ledger: &mut Ledger, cases: &[(&str, Value, &str)]) {
    for (who, operation, want) in cases {
        let outcome = ledger.block(&[(who, bytes(operation))]).remove(0);
        assert_eq!(
            code_name(outcome.code),
            Some(*want),
            "{who}: {operation}: {outcome:?}"
        );
    }
}

/// Executes empty blocks until no removal is left.
fn settle(ledger: &mut Ledger) {
    while ledger.records.removals.len() > 0 {
        let mut restarted = ledger.reloaded();
        assert_eq!(ledger.block(&[]), restarted.block(&[]));
        assert_eq!(ledger.root(), restarted.root());
    }
}

fn keys(ledger: &Ledger) -> Vec<Bytes> {
    let entries = ledger.ask(Query::List(Range::of(""), None)).entries;
    entries.into_iter().map(|entry| entry.key).collect()
}

fn owners(ledger: &Ledger) -> Vec<String> {
    let spaces = ledger.ask(Query::Spaces(Range::of(""))).spaces;
    spaces.iter().map(|space| space.owner.to_string()).collect()
}

fn evict(prefix: &str) -> Value {
    create(prefix, &["alice"], json!({"evict": true}))
}

#[test]
fn one_vote_removes_a_members_spaces_and_entries_over_several_blocks() {
    let mut ledger = ledger();
    all_say(
        &mut ledger,
        &[
            ("alice", space("shared/", &["alice", "bob"]), "done"),
            ("bob", space("own/", &["alice", "bob"]), "done"),
            ("bob", space("dumped/", &["bob"]), "done"),
            ("bob", change("dumped/", json!({"owner": "alice"})), "done"),
            ("alice", put("shared/defaced", "good"), "done"),
            ("bob", put("shared/defaced", "bad"), "done"),
            ("bob", put("shared/his", "1"), "done"),
            ("bob", put("shared/taken", "1"), "done"),
            ("alice", put("shared/taken", "2"), "done"),
            ("bob/app", put("own/hidden", "1"), "done"),
            ("alice", put("own/hidden", "2"), "done"),
            ("alice", remove_account("bob"), "needs_vote"),
        ],
    );
    let many = (0..6_000).map(|it| ("bob", bytes(&put(&format!("own/{}", it % 3_000), "v"))));
    ledger.block(&many.collect::<Vec<_>>());
    all_say(
        &mut ledger,
        &[
            ("vote", remove_account("bob"), "done"),
            ("bob", put("late", "1"), "reserved"),
        ],
    );
    settle(&mut ledger);
    assert_eq!(owners(&ledger), ["alice"]);
    assert_eq!(keys(&ledger), ["own/hidden", "shared/taken"]);
    let lengths =
        ["own/hidden", "shared/taken", "shared/defaced"].map(|it| ledger.history(it).len());
    assert_eq!(
        lengths,
        [1, 1, 3],
        "another owner's history is not destroyed"
    );
    let used = [Resource::KeyBytes, Resource::StoredBytes, Resource::Spaces];
    assert_eq!(used.map(|it| ledger.used(it, "bob")), [0, 14 + 3 + 128, 0]);
    ledger.succeeds("bob", put("late", "1"));
}

#[test]
fn a_vote_removes_a_forgettable_space_and_has_its_values_erased() {
    let mut ledger = ledger();
    let digest = format!("forgettable:{}", Digest::ZERO);
    let forgettable = || create("p/", &["bob"], json!({"forgettable": true}));
    all_say(
        &mut ledger,
        &[
            ("bob", forgettable(), "done"),
            ("bob", put("p/1", &digest), "done"),
            ("bob", put("p/1", &digest), "done"),
            (
                "bob",
                json!({"clear_space": {"prefix": "p/"}}),
                "needs_vote",
            ),
        ],
    );
    let mut prefixes = Prefixes::of(&*ledger.records.reader());
    ledger.records.drain_changes();
    all_say(
        &mut ledger,
        &[("vote", json!({"remove_space": {"prefix": "p/"}}), "done")],
    );
    assert_eq!((owners(&ledger).len(), keys(&ledger).len()), (0, 0));
    assert_eq!(ledger.used(Resource::StoredBytes, "bob"), 0);

    // A running member and one that starts later both learn what to erase.
    let reader = ledger.records.reader();
    assert_eq!(prefixes.touched(&ledger.records.drain_changes()), ["p/1"]);
    assert_eq!(Prefixes::of(&*reader).keys(&*reader, b""), ["p/1"]);
    assert_eq!(StandIns::of(&*reader, b"p/1").map(|it| it.floor()), Some(3));
    all_say(
        &mut ledger,
        &[
            ("alice", forgettable(), "done"),
            ("bob", put("p/1", &digest), "done"),
        ],
    );
    let history = ledger.history("p/1");
    assert_eq!(
        (history.len(), history[0].number, history[0].is_forgotten),
        (1, 3, false)
    );
}

#[test]
fn a_claim_evicts_strangers_but_not_members() {
    let mut ledger = ledger();
    let many = (0..9_000).map(|it| ("stranger", bytes(&put(&format!("in/{it}"), "v"))));
    ledger.block(&many.collect::<Vec<_>>());
    all_say(
        &mut ledger,
        &[
            ("bob", put("kept/1", "1"), "done"),
            ("stranger", put("kept/0", "1"), "done"),
            ("alice", evict("kept/"), "occupied"),
            ("alice", space("in/", &["alice"]), "occupied"),
            ("stranger", evict("in/"), "denied"),
            ("alice", evict("in/"), "done"),
            ("stranger", put("in/0", "again"), "reserved"),
            ("bob", put("in/z", "too late"), "reserved"),
            ("bob", space("in/z/", &["bob"]), "occupied"),
        ],
    );
    settle(&mut ledger);
    assert_eq!(owners(&ledger), ["alice"]);
    assert_eq!(keys(&ledger), ["kept/0", "kept/1"]);
    assert_eq!(ledger.used(Resource::StoredBytes, ""), 6 + 1 + 128);
}

#[test]
fn a_claim_of_a_large_prefix_with_a_members_entry_removes_nothing() {
    let mut ledger = ledger();
    let value = "v".repeat(100_000);
    let many = (0..200).map(|it| ("stranger", bytes(&put(&format!("in/{it}"), &value))));
    ledger.block(&many.collect::<Vec<_>>());
    let used = ledger.used(Resource::KeyBytes, "");
    all_say(
        &mut ledger,
        &[
            ("bob", put("in/z", "1"), "done"),
            ("alice", evict("in/"), "done"),
        ],
    );
    settle(&mut ledger);
    assert_eq!(owners(&ledger).len(), 0);
    assert_eq!(ledger.reloaded().used(Resource::KeyBytes, ""), used);
}

#[test]
fn a_claim_that_is_still_being_checked_ends_when_another_member_writes_there() {
    let mut ledger = ledger();
    let value = "v".repeat(100_000);
    let many = (0..200).map(|it| ("stranger", bytes(&put(&format!("in/{it}"), &value))));
    ledger.block(&many.collect::<Vec<_>>());
    // The check needs two blocks. After the first, it is past the key that bob writes.
    all_say(&mut ledger, &[("alice", evict("in/"), "done")]);
    let puts = ["stranger", "alice", "bob", "stranger"].map(|who| (who, bytes(&put("in/!", "1"))));
    let outcomes = ledger.block(&puts);
    let codes: Vec<_> = outcomes.iter().map(|it| code_name(it.code)).collect();
    assert_eq!(codes, ["reserved", "reserved", "done", "done"].map(Some));
    assert_eq!(ledger.reloaded().records.removals.len(), 0);
    assert_eq!(owners(&ledger).len(), 0);
    assert_eq!(ledger.history("in/!").len(), 2);
}

#[test]
fn short_spaces_cannot_take_a_members_prefix_and_one_vote_removes_them_all() {
    let mut ledger = ledger();
    let all = ('a'..='z').map(|it| ("bob", bytes(&space(&it.to_string(), &["bob"]))));
    ledger.block(&all.collect::<Vec<_>>());
    all_say(
        &mut ledger,
        &[
            ("alice", space("alice/invoices/", &["alice"]), "done"),
            ("alice", space("invoices/", &["alice"]), "occupied"),
            ("vote", remove_account("bob"), "done"),
        ],
    );
    settle(&mut ledger);
    ledger.succeeds("alice", space("invoices/", &["alice"]));
}

#[test]
fn a_value_that_the_members_voted_for_belongs_to_no_account() {
    let mut ledger = ledger();
    all_say(
        &mut ledger,
        &[
            ("vote", put("alice/terms", "1"), "done"),
            ("stranger", put("junk", "1"), "done"),
            ("stranger", del("alice/terms"), "reserved"),
            ("alice", evict("alice/"), "occupied"),
            ("vote", remove_account(""), "done"),
        ],
    );
    settle(&mut ledger);
    assert_eq!(keys(&ledger), ["alice/terms"]);
    let used = [Resource::KeyBytes, Resource::StoredBytes];
    assert_eq!(used.map(|it| ledger.reloaded().used(it, "")), [0, 0]);
}

#[test]
fn a_members_prefix_is_reserved_and_it_can_evict_what_others_wrote_before_the_upgrade() {
    let mut ledger = Ledger::new();
    all_say(
        &mut ledger,
        &[
            ("bob", put("alice/1", "1"), "done"),
            ("bob", put("alice/2", "1"), "done"),
            ("alice", evict("alice/"), "malformed"),
            ("vote", remove_account("bob"), "malformed"),
        ],
    );
    assert!(ledger.records.check(&bytes(&evict("alice/"))).is_err());
    ledger.format = 3;
    all_say(
        &mut ledger,
        &[
            ("bob", put("alice/1", "2"), "reserved"),
            ("stranger", del("alice/1"), "reserved"),
            ("bob", del("alice/1"), "done"),
            ("bob", space("al", &["bob"]), "reserved"),
            ("bob", space("alice/x/", &["bob"]), "reserved"),
            ("bob", space("alice2/", &["bob"]), "done"),
            ("alice/app", evict("alice/"), "done"),
            ("alice", put("alice/2", "mine"), "done"),
        ],
    );
    assert_eq!(ledger.history("alice/2").len(), 1);
}

#[test]
fn changing_a_joint_space_takes_all_its_owners() {
    let mut ledger = Ledger::new();
    let owner = |owner: &str| change("s/", json!({"owner": owner}));
    all_say(
        &mut ledger,
        &[
            ("alice", space("s/", &["alice"]), "done"),
            ("alice", owner("alice,bob"), "bad_rules"),
        ],
    );
    ledger.format = 3;
    all_say(
        &mut ledger,
        &[
            ("alice", owner("bob,alice"), "bad_rules"),
            ("alice", owner("alice,carol"), "bad_rules"),
            (
                "alice",
                change("s/", json!({"add_writers": ["alice,bob"]})),
                "bad_rules",
            ),
            ("alice", owner("alice,bob"), "done"),
            ("bob/app", owner("bob"), "denied"),
        ],
    );
    let open = || change("s/", json!({"add_writers": ["bob"]}));
    assert_eq!(ledger.does("alice", open()).bytes, "waiting for bob");
    assert_eq!(ledger.does("bob", owner("bob")).bytes, "waiting for alice");
    assert_eq!(ledger.says("bob", put("s/1", "1")), "denied");
    assert_eq!(ledger.does("bob", open()).bytes, "");
    ledger.succeeds("bob", put("s/1", "1"));
    assert_eq!(ledger.does("bob", open()).bytes, "waiting for alice");
    assert_eq!(owners(&ledger), ["alice,bob"]);

    // The other owners keep a space that they have accepted.
    ledger.does("vote", remove_account("alice"));
    assert_eq!(owners(&ledger), ["bob"]);
}

#[test]
fn writers_that_nobody_can_be_are_rejected_from_format_3() {
    let small_order = format!("01{}", "00".repeat(31));
    let not_a_point = format!("02{}", "00".repeat(31));
    let held = consortium_crypto::SecretKey::from_seed([1; 32])
        .public()
        .to_string();
    for (writer, want) in [
        ("bob/everybody", "bad_rules"),
        ("bob/ app", "bad_rules"),
        (&small_order, "bad_rules"),
        (&not_a_point, "bad_rules"),
        (&held, "done"),
    ] {
        assert_eq!(Ledger::new().says("alice", space("s/", &[writer])), "done");
        assert_eq!(
            ledger().says("alice", space("s/", &[writer])),
            want,
            "{writer}"
        );
    }
}
