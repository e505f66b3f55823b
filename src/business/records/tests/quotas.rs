//! From format 3, storage is divided between the accounts and work is bounded.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Returns a ledger on which each member has a share of 4 spaces, 4,000 `key_bytes` and 400,000
/// `stored_bytes`. Unnamed keys have a quarter of that, and the common room is 27/4 of it.
fn small(format: u8) -> Ledger {
    Ledger::of(format, Records::with_limits(36_000, 3_600_000, 36))
}

/// Executes `count` operations in one block, and returns how many succeeded and the last outcome.
fn flood(
    ledger: &mut Ledger,
    who: &str,
    count: usize,
    make: impl Fn(usize) -> Value,
) -> (usize, Outcome) {
    let block: Vec<_> = (0..count).map(|it| (who, bytes(&make(it)))).collect();
    let mut results = ledger.block(&block);
    let done = results.iter().filter(|it| it.code == 0).count();
    (done, results.pop().expect("one result for each operation"))
}

/// Returns a key that is charged 400 `key_bytes`.
fn key(who: &str, number: usize) -> String {
    format!("{who:_<8}{number:0264}")
}

#[test]
fn the_default_limit_has_room_for_28_million_keys_of_24_bytes() {
    let mut ledger = Ledger::of(3, Records::new());
    ledger.succeeds("bob", put(&"k".repeat(24), "1"));
    let mut resources = ledger.records.usage().resources.into_iter();
    let keys = resources.find(|it| it.resource == Resource::KeyBytes);
    let count = keys.expect("a resource of records").limit / ledger.used(Resource::KeyBytes, "bob");
    assert_eq!(count / 1_000_000, 28);
}

#[test]
fn format_5_has_room_for_500_million_keys_and_a_tebibyte_even_after_an_upgrade() {
    for (index, before, after) in [(0, 4 << 30, 80 << 30), (1, 64 << 30, 1 << 40)] {
        let mut ledger = Ledger::of(4, Records::new());
        let used = ledger.records.usage().resources.remove(index);
        let limits = [4, 5].map(|format| used.limit_under(LedgerRules::new(format, 0)));
        assert_eq!(limits, [before, after]);

        // Bob has only the common room, which Alice's share can take away.
        ledger.shares.set(used.resource, "bob", Some(0));
        for (format, share, said) in [
            (4, before, "full"),
            (5, after, "full"),
            (5, after / 10 * 9, "done"),
        ] {
            ledger.format = format;
            ledger.shares.set(used.resource, "alice", Some(share));
            assert_eq!(ledger.says("bob", put("key", "1")), said);
        }
    }
}

#[test]
fn from_format_5_the_segments_of_a_snapshot_grow_with_a_large_state() {
    for (format, stored_gib, kib) in [
        (4, 1024, 64),
        (5, 0, 64),
        (5, 64, 64),
        (5, 65, 128),
        (5, 1024, 1024),
        (5, 2000, 1024),
    ] {
        let mut records = Records::new();
        records
            .draft
            .counters
            .stored_bytes
            .add("bob", stored_gib << 30);
        let rules = LedgerRules::new(format, 0);
        assert_eq!(records.usage().segment_bytes(rules, 64 << 10), kib << 10);
    }
}

#[test]
fn partners_use_up_their_sponsors_share_and_take_it_along_to_the_next() {
    let mut ledger = small(7);
    let sponsors = Arc::make_mut(&mut ledger.partners);
    sponsors.set("carol", "bob");
    sponsors.set("dave", "bob");

    let mut done = 0;
    for (round, who) in ["carol", "dave", "bob", "carol"].into_iter().enumerate() {
        done += flood(&mut ledger, who, 40, |it| {
            put(&key(who, 40 * round + it), "")
        })
        .0;
    }
    assert_eq!(done, (27_000 + 4_000) / 400);
    assert_eq!(ledger.says("bob", put(&key("b", 0), "")), "full");
    ledger.succeeds("alice", put(&key("a", 0), ""));

    // Carol's keys fill the rest of Alice's share, which frees as much of the common room.
    Arc::make_mut(&mut ledger.partners).set("carol", "alice");
    assert_eq!(
        flood(&mut ledger, "alice", 40, |it| put(&key("c", it), "")).0,
        9
    );
}

#[test]
fn a_member_gets_the_common_room_but_not_another_share() {
    let mut ledger = small(3);
    let (done, last) = flood(&mut ledger, "bob/app", 200, |it| put(&key("b", it), ""));
    assert_eq!(done, (27_000 + 4_000) / 400);
    assert_eq!(code_name(last.code), Some("full"));
    assert!(
        last.bytes
            .starts_with(b"bob has used its share of key_bytes (4000)")
    );
    assert_eq!(
        flood(&mut ledger, "alice", 200, |it| put(&key("a", it), "")).0,
        10
    );
    assert_eq!(
        flood(&mut ledger, "stranger", 200, |it| put(&key("s", it), "")).0,
        2
    );
    assert_eq!(ledger.says("other stranger", put(&key("s", 9), "")), "full");

    // At the limit, a member can still update and delete, and a vote can still write.
    ledger.succeeds("bob", put(&key("b", 0), "new"));
    assert_eq!(ledger.says("bob", put(&key("a", 0), "taken over")), "full");
    ledger.succeeds("bob", del(&key("b", 0)));
    ledger.succeeds("bob", put(&key("b", 500), ""));
    ledger.succeeds("vote", put(&key("v", 0), ""));
    ledger.shares.set(Resource::KeyBytes, "alice", Some(6_000));
    assert_eq!(
        flood(&mut ledger, "alice", 200, |it| put(&key("c", it), "")).0,
        5
    );
}

#[test]
fn unnamed_keys_leave_half_of_the_common_room() {
    let mut ledger = small(3);
    let (done, last) = flood(&mut ledger, "stranger", 200, |it| put(&key("s", it), ""));
    assert_eq!(done, (13_500 + 1_000) / 400);
    assert!(
        last.bytes
            .starts_with(b"keys without a name have used their share of key_bytes")
    );
}

#[test]
fn a_ledger_that_one_member_exhausted_before_the_upgrade_has_room_for_the_others() {
    let mut ledger = small(2);
    let long = "x".repeat(100_000);
    assert_eq!(
        flood(&mut ledger, "bob", 50, |it| space(
            &format!("s{it}/"),
            &["bob"]
        ))
        .0,
        50
    );
    assert_eq!(flood(&mut ledger, "bob", 40, |_| put("s0/k", &long)).0, 40);
    ledger.format = 3;
    for mut ledger in [ledger.reloaded(), ledger] {
        assert_eq!(ledger.says("bob", space("more/", &["bob"])), "full");
        assert_eq!(ledger.says("bob", put("s0/k", "1")), "full");
        ledger.succeeds("bob", del("s0/k"));
        assert_eq!(
            flood(&mut ledger, "alice", 9, |it| space(
                &format!("t{it}/"),
                &["alice"]
            ))
            .0,
            4
        );
        assert_eq!(flood(&mut ledger, "alice", 9, |_| put("t0/k", &long)).0, 3);

        // A vote for a shorter history gives the room back without another write.
        assert_eq!(
            ledger.block(&[("vote", bytes(&change("s0/", json!({"keep_versions": 2}))))])[0].code,
            0
        );
        assert_eq!(ledger.history("s0/k").len(), 2);
        ledger.succeeds("bob", put("s0/k", &long));
    }
}

#[test]
fn a_forgettable_value_is_charged_at_its_maximum_size_until_it_is_erased() {
    let mut ledger = small(3);
    ledger.does(
        "alice",
        create("p/", &["bob"], json!({"forgettable": true})),
    );
    let digest = format!("forgettable:{}", Digest::ZERO);
    assert_eq!(flood(&mut ledger, "bob", 3, |_| put("p/1", &digest)).0, 3);
    let versions = 3 * (3 + 76 + 128);
    assert_eq!(
        ledger.used(Resource::StoredBytes, "bob"),
        versions + 3 * 131_072
    );
    ledger.does("alice", forget("p/1"));
    assert_eq!(
        ledger.reloaded().used(Resource::StoredBytes, "bob"),
        versions
    );
}

#[test]
fn a_size_class_is_removed_with_its_version() {
    let versions_with_class = |ledger: &Ledger| {
        let mut numbers = Vec::new();
        let tree = &ledger.records.draft.state.tree;
        tree.scan(rows::SIZE_CLASSES, |row, _| {
            numbers.extend(rows::read_size_class(&row).map(|(_, number)| number));
            true
        });
        numbers
    };

    let mut ledger = Ledger::of(4, Records::new());
    let rules = json!({"forgettable": true, "keep_versions": 2});
    ledger.succeeds("alice", create("f/", &["alice"], rules));

    let digest = format!("forgettable:{}", Digest::ZERO);
    let write = with_size_class(&bytes(&put("f/1", &digest)), 1).expect("a class fits");
    for _ in 0..3 {
        assert_eq!(ledger.block(&[("alice", write.clone())])[0].code, 0);
    }
    assert_eq!(versions_with_class(&ledger), [2, 3]);

    let clear = json!({"clear_space": {"prefix": "f/"}});
    ledger.succeeds("vote", clear);
    assert!(versions_with_class(&ledger).is_empty());
}

#[test]
fn a_space_that_is_handed_over_is_charged_to_its_maker_until_it_is_accepted() {
    let mut ledger = small(3);
    let counts =
        |ledger: &Ledger| ["alice", "bob"].map(|it| ledger.reloaded().used(Resource::Spaces, it));
    ledger.does("bob", space("s/", &["bob"]));
    ledger.does("bob", change("s/", json!({"owner": "alice"})));
    assert_eq!(counts(&ledger), [0, 1]);
    ledger.does("alice", change("s/", json!({})));
    assert_eq!(counts(&ledger), [1, 0]);
}

#[test]
fn work_is_bounded_for_an_operation_and_divided_within_a_block() {
    let mut ledger = Ledger::of(3, Records::new());
    let value = Bytes::from(vec![7; 128_000]);
    let puts = (0..500).map(|it| {
        let all = Transaction::default().put(key("k", it), value.clone());
        ("alice", Operation::Transact(all).to_bytes().expect("short"))
    });
    let results = ledger.block(&puts.collect::<Vec<_>>());
    assert!(
        results.iter().all(|it| it.code == 0),
        "writing pays for itself"
    );

    let deletes = |count| {
        let all: Vec<Value> = (0..count).map(|it| del(&key("k", it))).collect();
        json!({"transact": {"do": all}})
    };
    assert_eq!(ledger.says("bob", deletes(100)), "costly");

    let get = |who, it| (who, bytes(&json!({"get": {"key": key("k", it)}})));
    let mut block: Vec<_> = (0..500).map(|it| get("bob", it)).collect();
    block.extend([get("alice", 499), get("stranger", 498), get("bob", 0)]);
    let results = ledger.block(&block);
    let returned: usize = results.iter().map(|it| it.bytes.len()).sum();
    assert!((24 << 20..32 << 20).contains(&returned), "{returned}");
    let codes = results[499..].iter().map(word);
    assert!(codes.eq(["postponed", "done", "done", "postponed"]));

    // Short rows next to a long one are cheap, whether they are read or written.
    let near = |it| put(&format!("{}/{it}", key("k", 7)), "");
    assert_eq!(flood(&mut ledger, "bob", 600, near).0, 600);
    ledger.succeeds("bob", deletes(20));
}

#[test]
fn a_transaction_of_too_many_keys_is_rejected_only_from_format_3() {
    let conditions = vec![(Bytes::from("a"), Condition::Version(0)); KEYS_MAX];
    let all = Transaction {
        conditions,
        changes: Vec::new(),
    };
    let operation = Operation::Transact(all.delete("a"))
        .to_bytes()
        .expect("short");
    for (format, want) in [(2, "done"), (3, "costly")] {
        let mut ledger = Ledger::of(format, Records::new());
        let checked = ledger
            .records
            .check_under(LedgerRules::new(format, 0), &operation);
        assert_eq!(checked.is_ok(), format == 2);
        assert_eq!(
            code_name(ledger.block(&[("bob", operation.clone())])[0].code),
            Some(want)
        );
    }
}

#[test]
fn scattered_pages_are_divided_within_a_block() {
    let mut ledger = Ledger::of(3, Records::new());
    let value = Bytes::from(vec![7; 3_800]);
    let transact = |who, part: usize, add: &dyn Fn(Transaction, String) -> Transaction| {
        let keys = (0..256).map(|it| format!("{part:02}{it:03}"));
        let all = keys.fold(Transaction::default(), add);
        (who, Operation::Transact(all).to_bytes().expect("short"))
    };
    let puts = (0..40).map(|part| transact("alice", part, &|all, key| all.put(key, value.clone())));
    let results = ledger.block(&puts.collect::<Vec<_>>());
    assert!(results.iter().all(|it| it.code == 0));

    let check = |who, part| {
        transact(who, part, &|all, key| {
            all.only_if(key, Condition::Version(1))
        })
    };
    let mut block: Vec<_> = (0..38).map(|part| check("bob", part)).collect();
    block.extend([
        check("bob/app", 0),
        ("bob/app", bytes(&del("38000"))),
        check("alice", 39),
    ]);
    let results = ledger.block(&block);
    let codes = Vec::from_iter(results[37..].iter().map(word));
    assert_eq!(codes, ["postponed", "done", "done", "done"]);
}

#[test]
fn deletions_that_do_not_fit_into_a_block_are_postponed_and_keep_their_order() {
    let mut ledger = Ledger::of(3, Records::new());
    let value = vec![7; 128_000];
    let puts = (0..300).map(|it| {
        let all = Transaction::default().put(key("k", it), value.clone());
        ("bob", Operation::Transact(all).to_bytes().expect("short"))
    });
    ledger.block(&puts.collect::<Vec<_>>());
    let operations = (0..300).map(|it| del(&key("k", it)));
    let operations = operations.chain([put(&key("k", 299), "new")]);
    let mut waiting: Vec<_> = operations.map(|it| ("bob", bytes(&it))).collect();
    let mut blocks = 0;
    while !waiting.is_empty() {
        let results = ledger.block(&waiting);
        let done = results.iter().take_while(|it| it.code == 0).count();
        assert!(done > 0 && results[done..].iter().all(Outcome::is_postponed));
        waiting.drain(..done);
        blocks += 1;
    }
    assert!(blocks > 1);
    assert_eq!(ledger.used(Resource::KeyBytes, "bob"), 400);
}

#[test]
fn the_all_zero_key_and_misplaced_salted_digests_are_reserved_from_format_3() {
    let digest = format!("forgettable:{}", Digest::ZERO);
    for (format, want) in [(2, "done"), (3, "reserved")] {
        let mut ledger = small(format);
        ledger.does("bob", space("s/", &["everybody"]));
        for (who, operation) in [
            ("zero", del("s/1")),
            ("bob/zero", del("s/1")),
            ("zero", put("1", "v")),
            ("bob", put("s/1", &digest)),
            ("stranger", put("1", &digest)),
        ] {
            ledger.does("bob", put("s/1", "v"));
            assert_eq!(ledger.says(who, operation), want, "{who}");
        }
    }
}

#[test]
fn a_purged_key_is_charged_until_its_expiry_row_is_gone() {
    for (format, evict, want) in [(2, false, 0), (3, false, 131), (3, true, 131)] {
        let mut ledger = small(format);
        for round in 1..=2 {
            ledger.does("bob", put("x/1", "v"));
            ledger.does("bob", del("x/1"));
            let creation = create("x/", &["alice"], json!({"evict": evict}));
            ledger.succeeds("alice", creation);
            ledger.succeeds("alice", json!({"remove_space": {"prefix": "x/"}}));
            assert_eq!(
                ledger.reloaded().used(Resource::StoredBytes, "bob"),
                round * want
            );
        }
        ledger.time_us += 31 * 86_400 * SECOND;
        ledger.block(&[]);
        ledger.block(&[]);
        assert_eq!(ledger.reloaded().used(Resource::StoredBytes, "bob"), 0);
        assert!(
            ledger
                .records
                .entries()
                .all(|(row, _)| ![rows::DUE, rows::CHARGE].contains(&row[0]))
        );
    }
}

fn any_operation(rng: &mut ChaCha8Rng) -> (&'static str, Vec<u8>) {
    const WHO: [&str; 5] = ["alice", "bob", "bob/app", "stranger", "vote"];
    let who = WHO[rng.random_range(0..WHO.len())];
    let prefix = ["p/", "q/", "r/", "bob/"][rng.random_range(0..4)];
    let key = format!("{prefix}{}", rng.random_range(0..4));
    let (versions, seconds) = (rng.random_range(0..4), rng.random_range(0..4));
    let operation = match rng.random_range(0..40) {
        0..3 => {
            let rules = json!({
                "forgettable": prefix == "p/", "keep_versions": versions * 2,
                "keep_seconds": seconds, "evict": rng.random_bool(0.5),
            });
            create(prefix, &["everybody"], rules)
        }
        3 | 4 => change(
            prefix,
            json!({"keep_versions": versions, "keep_seconds": seconds}),
        ),
        5 | 6 => change(
            prefix,
            json!({"owner": (["alice", "bob", "alice,bob"][versions % 3])}),
        ),
        7 => json!({"remove_space": {"prefix": prefix}}),
        8 => json!({"clear_space": {"prefix": prefix}}),
        9 => json!({"remove_account": {"account": (["alice", "bob", ""][versions % 3])}}),
        10..13 => forget(&key),
        13..19 => del(&key),
        19..22 => transact([del(&key), put("x", "1")]),
        22..31 => put(&key, &format!("forgettable:{}", Digest::ZERO)),
        _ => put(&key, &"v".repeat([0, 50, 5_000][versions % 3])),
    };
    (who, bytes(&operation))
}

#[test]
fn the_counters_equal_a_recount_and_a_restarted_member_goes_on_alike() {
    for seed in 0..6 {
        println!("seed {seed}");
        let (mut ledger, mut rng) = (small(2), ChaCha8Rng::seed_from_u64(seed));
        for height in 0..40 {
            ledger.format = if height < 2 * seed { 2 } else { 3 };
            ledger.time_us += u64::from(rng.random_bool(0.05)) * 40 * 86_400 * SECOND;
            let mut restarted = ledger.reloaded();
            let block: Vec<_> = (0..25).map(|_| any_operation(&mut rng)).collect();
            assert_eq!(ledger.block(&block), restarted.block(&block));
            assert_eq!(ledger.root(), restarted.root());
        }
        let mut restored = Records::new();
        let mut chunks = ledger.records.snapshot(4 << 10).chunks.map(Ok);
        restored
            .restore(&mut chunks)
            .expect("the snapshot is whole");
        assert_eq!(restored.draft.counters, ledger.records.draft.counters);
        ledger.ask(Query::List(Range::of(""), Some(Moment::Height(20))));
    }
}
