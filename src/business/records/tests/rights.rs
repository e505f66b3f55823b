//! Spaces: who may make, write, change and forget; transactions.

use super::*;

#[test]
fn only_its_writers_write_in_a_space_and_the_refusal_names_space_and_owner() {
    let mut ledger = Ledger::new();
    let friend = key_of("friend").to_string();
    let spaces = [
        ("m/", "alice", [true, true, true, false, false, false]),
        ("c/", "alice/app", [false, true, false, false, false, false]),
        ("k/", &friend[..], [false, false, false, false, true, false]),
        ("e/", "everybody", [true; 6]),
    ];
    for (prefix, writer, may) in spaces {
        ledger.succeeds("bob", space(prefix, &[writer]));
        let signers = [
            "alice",
            "alice/app",
            "alice/other",
            "bob/app",
            "friend",
            "bob",
        ];
        for (who, may) in signers.into_iter().zip(may) {
            let key = format!("{prefix}{who}");
            let cas = json!({"cas": {"key": key, "old": "1", "new": "2"}});
            let all = transact([put("open", "1"), put(&key, "3")]);
            for operation in [put(&key, "1"), cas, all, del(&key)] {
                let want = if may { "done" } else { "denied" };
                assert_eq!(ledger.says(who, operation), want, "{who} in {prefix}");
            }
        }
    }
    let refused = ledger.does("stranger", put("m/", "1"));
    let want = "space m/ of bob: the signer is none of its writers";
    assert_eq!((refused.code, &refused.bytes[..]), (6, want.as_bytes()));
    for outside in ["m", "m0", "l/x"] {
        ledger.succeeds("stranger", put(outside, "1"));
    }
}

#[test]
fn entries_change_grow_or_stay_as_their_space_says() {
    let mut ledger = Ledger::new();
    for (mode, want) in [
        ("change", ["done", "done", "done", "done", "done"]),
        ("grow", ["done", "done", "done", "fixed", "fixed"]),
        ("once", ["done", "fixed", "fixed", "fixed", "fixed"]),
    ] {
        ledger.does("alice", create(mode, &["alice"], json!({ "mode": mode })));
        let steps = ["a", "a", "ab", "b"].map(|value| put(mode, value));
        let steps = steps.into_iter().chain([del(mode)]);
        let got: Vec<_> = steps.map(|step| ledger.says("alice", step)).collect();
        assert_eq!(got, want, "{mode}");
    }
}

#[test]
fn a_space_is_made_by_a_member_where_nothing_is_and_locks_nobody_out() {
    let mut ledger = Ledger::new();
    ledger.does("alice/app", space("a/b/", &["alice"]));
    ledger.does("stranger", put("x/1", "forged"));
    let odd = json!({"forgettable": true, "mode": "grow"});
    for (who, operation, want) in [
        ("stranger", space("s/", &["everybody"]), "denied"),
        ("bob", space("a/", &["bob"]), "occupied"),
        ("bob", space("a/b/", &["bob"]), "occupied"),
        ("bob", space("a/b/c", &["bob"]), "occupied"),
        ("bob", space("x/", &["bob"]), "occupied"),
        ("bob", space("n/", &[]), "bad_rules"),
        ("bob", space("n/", &["bob", "alcie"]), "bad_rules"),
        ("bob", create("n/", &["bob"], odd), "bad_rules"),
        ("bob", space("n/", &["alice/b/c"]), "bad_rules"),
        ("bob", space("n/", &[&"0".repeat(64)]), "bad_rules"),
        ("bob", del("x/1"), "done"),
        (
            "bob",
            create("x/", &["bob"], json!({"mode": "once"})),
            "done",
        ),
        ("bob", put("x/1", "real"), "done"),
    ] {
        assert_eq!(ledger.says(who, operation.clone()), want, "{operation}");
    }
    assert_eq!(ledger.history("x/1").len(), 1, "nothing of the stranger's");
    // What the same block wrote before counts too, and the space holds for the rest of it.
    let block = [
        ("stranger", put("y/1", "forged")),
        ("bob", space("y/", &["bob"])),
        ("bob", space("z/", &["bob"])),
        ("stranger", put("z/1", "forged")),
    ];
    let outcomes = ledger.block(&block.map(|(who, it)| (who, bytes(&it))));
    let codes: Vec<u16> = outcomes.iter().map(|outcome| outcome.code).collect();
    assert_eq!(codes, [0, 9, 0, 6]);
    for (prefix, want) in [
        ("", &["a/b/", "x/", "z/"][..]),
        ("a/b/c", &["a/b/"]),
        ("b", &[]),
    ] {
        let spaces = ledger
            .ask(Query::Spaces(Range::of(prefix)).limited(1))
            .spaces;
        let got: Vec<_> = spaces.iter().map(|space| space.prefix.clone()).collect();
        assert_eq!(got, want, "{prefix}");
    }
}

#[test]
fn an_owner_tightens_and_hands_over_and_only_a_vote_loosens() {
    let mut ledger = Ledger::new();
    let rules = json!({"keep_versions": 5, "keep_seconds": 60});
    ledger.does("alice/admin", create("s/", &["alice"], rules));
    for (who, fields, want) in [
        ("alice/app", json!({"add_writers": ["bob"]}), "denied"),
        ("bob", json!({"owner": "bob"}), "denied"),
        ("alice/admin", json!({"add_writers": ["bob"]}), "done"),
        ("alice", json!({"mode": "grow", "keep_versions": 6}), "done"),
        ("alice", json!({"keep_seconds": 0}), "done"),
        ("alice", json!({"mode": "change"}), "needs_vote"),
        ("alice", json!({"keep_versions": 5}), "needs_vote"),
        ("alice", json!({"keep_seconds": u32::MAX}), "needs_vote"),
        (
            "alice",
            json!({"remove_writers": ["alice", "bob"]}),
            "bad_rules",
        ),
        ("alice", json!({"remove_writers": ["carol"]}), "bad_rules"),
        ("alice", json!({"owner": "everybody"}), "bad_rules"),
        ("alice", json!({"owner": "carol"}), "bad_rules"),
        ("alice", json!({"owner": "bob", "mode": "once"}), "done"),
        ("alice", json!({"add_writers": ["everybody"]}), "denied"),
        ("bob/app", json!({"add_writers": ["everybody"]}), "denied"),
        (
            "vote",
            json!({"remove_writers": ["alice", "bob"]}),
            "bad_rules",
        ),
        ("vote", json!({"mode": "grow", "keep_versions": 2}), "done"),
    ] {
        let said = ledger.says(who, change("s/", fields.clone()));
        assert_eq!(said, want, "{who}: {fields}");
    }
    assert_eq!(ledger.says("bob", change("s", json!({}))), "no_space");
    let spaces = ledger.ask(Query::Spaces(Range::of(""))).spaces;
    let want = json!({
        "prefix": "s/", "encoding": "utf8", "owner": "bob", "writers": ["alice", "bob"],
        "mode": "grow", "keep_versions": 2, "keep_seconds": 0, "forgettable": false,
    });
    assert_eq!(spaces[0].to_json(), want);
}

#[test]
fn an_owner_removes_a_space_without_entries_and_a_vote_one_with() {
    let mut ledger = Ledger::new();
    for (prefix, is) in [("empty/", true), ("used/", false), ("secret/", true)] {
        ledger.does(
            "alice",
            create(prefix, &["alice"], json!({"forgettable": is})),
        );
    }
    let remove = |prefix| json!({"remove_space": {"prefix": prefix}});
    let digest = format!("forgettable:{}", Digest::ZERO);
    for (who, operation, want) in [
        ("alice", put("used/1", "1"), "done"),
        ("alice", del("used/1"), "done"),
        ("alice", put("secret/1", &digest), "done"),
        ("bob", remove("empty/"), "denied"),
        ("alice", remove("empty/"), "done"),
        ("alice", remove("empty/"), "no_space"),
        ("alice", remove("used/"), "needs_vote"),
        ("vote", remove("used/"), "done"),
        ("vote", remove("secret/"), "occupied"),
        ("bob", put("used/1", "2"), "done"),
        ("bob", space("empty/a/", &["bob"]), "done"),
    ] {
        assert_eq!(ledger.says(who, operation.clone()), want, "{operation}");
    }
    let spaces = ledger.ask(Query::Spaces(Range::of(""))).spaces.into_iter();
    assert!(spaces.map(|space| space.prefix).eq(["empty/a/", "secret/"]));
    assert_eq!(ledger.history("used/1").len(), 3);
}

#[test]
fn a_transaction_makes_all_its_changes_or_none() {
    let mut ledger = Ledger::new();
    for operation in [put("a", "1"), put("a", "2"), put("gone", "1"), del("gone")] {
        ledger.does("alice", operation);
    }
    for (condition, holds) in [
        (json!({"value": {"key": "a", "value": "1"}}), false),
        (json!({"value": {"key": "a", "value": "2"}}), true),
        (json!({"value": {"key": "new", "value": ""}}), false),
        (json!({"absent": {"key": "a"}}), false),
        (json!({"absent": {"key": "gone"}}), true),
        (json!({"version": {"key": "a", "version": 1}}), false),
        (json!({"version": {"key": "a", "version": 2}}), true),
        (json!({"version": {"key": "gone", "version": 0}}), false),
        (json!({"version": {"key": "new", "version": 0}}), true),
    ] {
        let conditions = [json!({"absent": {"key": "new"}}), condition.clone()];
        let changes = [put("b", "1"), put("c", "1"), del("never")];
        let told = ledger.does(
            "bob",
            json!({"transact": {"if": conditions, "do": changes}}),
        );
        let want = if holds {
            (0, &b""[..])
        } else {
            (8, &b"condition 1 does not hold"[..])
        };
        assert_eq!((told.code, &told.bytes[..]), want, "{condition}");
    }
    let counts = ["b", "c", "never"].map(|key| ledger.history(key).len());
    assert_eq!(counts, [4, 4, 0]);
}

#[test]
fn a_forgettable_space_takes_digests_and_its_owner_has_them_forgotten() {
    let mut ledger = Ledger::new();
    ledger.does(
        "alice",
        create("p/", &["bob"], json!({"forgettable": true})),
    );
    ledger.does("alice", space("q/", &["bob"]));
    let digest = |value: &str| stand_in(b"p/1", &[7; 32], value.as_bytes());
    let stored = |value| put("p/1", str::from_utf8(&digest(value)).expect("text"));
    assert_ne!(digest("Ann"), stand_in(b"p/2", &[7; 32], b"Ann"));
    for (who, operation, want) in [
        ("bob", put("p/1", "Ann"), "forgettable"),
        ("alice", forget("p/1"), "absent"),
        ("bob", stored("Ann"), "done"),
        ("bob", stored("Anna"), "done"),
        ("bob", forget("p/1"), "denied"),
        ("alice", forget("q/1"), "no_space"),
        ("alice", forget("p/1"), "done"),
        ("bob", stored("Berta"), "done"),
    ] {
        assert_eq!(ledger.says(who, operation.clone()), want, "{operation}");
    }
    let history = ledger.history("p/1").into_iter();
    let got: Vec<_> = history.map(|it| (it.value, it.is_forgotten)).collect();
    let want = [("Berta", false), ("Anna", true), ("Ann", true)];
    assert_eq!(got, want.map(|(value, is)| (Some(digest(value)), is)));
}

#[test]
fn the_keys_of_a_members_tables_are_its_own_from_the_beginning() {
    let mut ledger = Ledger::new();
    let space = |prefix| space(prefix, &["alice"]);
    let all = |changes: &[Value]| json!({"transact": {"do": changes}});
    let (a, b) = ("_tables/alice/a", "_tables/alice/b");
    for (who, operation, want) in [
        ("bob", put(a, "1"), "denied"),
        ("alice", all(&[put(a, "1")]), "denied"),
        ("bob", space("_tables/alice/"), "denied"),
        ("bob", space("_tables/"), "denied"),
        ("bob", space("_"), "denied"),
        ("alice", space("_tables/alice/x"), "denied"),
        ("bob", space("_table/"), "done"),
        ("alice/share", space("_tables/alice/"), "done"),
        ("alice", put(a, "1"), "denied"),
        ("bob", all(&[put(a, "1")]), "denied"),
    ] {
        assert_eq!(ledger.says(who, operation.clone()), want, "{operation}");
    }
    for (changes, want) in [
        ([put(a, "1"), del(b)], "c1 -"),
        ([put(a, "2"), put(b, "1")], "u2 c1"),
        ([del(a), put("open", "1")], "d3 c1"),
        ([put(b, "1"), put(a, "3")], "u2 c4"),
    ] {
        assert_eq!(ledger.does("alice", all(&changes)).bytes, want);
        let read = want.split(' ').map(|word| word.parse().expect("an effect"));
        let again: Vec<String> = read.map(|effect: Effect| effect.to_string()).collect();
        assert_eq!(again.join(" "), want);
    }
}

#[test]
fn a_full_state_accepts_only_deletes_until_format_3() {
    let mut ledger = Ledger::new();
    ledger.records.draft.rows_bytes_max = 50;
    ledger.succeeds("bob", put("a", "1"));
    assert_eq!(ledger.says("bob", put("b", "1")), "full");
    let both = transact([del("a"), put("b", "1")]);
    assert_eq!(ledger.says("bob", both), "full");
    ledger.succeeds("bob", del("a"));
    assert_eq!(ledger.says("bob", put("b", "1")), "full");
    // Format 3 replaces this check with quotas.
    ledger.format = 3;
    ledger.succeeds("bob", put("b", "1"));
}
