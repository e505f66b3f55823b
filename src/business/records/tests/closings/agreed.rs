//! The bounds on requests, cancellations and write times, which are too large for transcripts.

use super::*;

fn cancel(prefix: &str) -> Value {
    json!({"cancel_closing": {"prefix": prefix}})
}

fn agree(prefix: &str) -> Value {
    json!({"agree_to_closing": {"prefix": prefix}})
}

/// Returns a ledger of format 5 on which alice has written `count` keys under `f/old/`, in a
/// forgettable space with `more` fields.
fn forgettable(count: usize, mut more: Value) -> Ledger {
    let mut ledger = Ledger::of(5, Records::new());
    more["forgettable"] = true.into();
    ledger.succeeds("alice", create("f/", &["alice"], more));

    let value = format!("forgettable:{}", "a".repeat(64));
    let puts = (0..count).map(|number| put(&format!("f/old/{number:04}"), &value));
    ledger.all_succeed("alice", puts);
    ledger
}

#[test]
fn a_needed_record_in_a_later_batch_ends_the_request() {
    let mut ledger = Ledger::of(7, Records::new());
    let rule = json!({"message": "known", "expression": "get('a/1/' + new) != null"});
    let reading = json!({"create_space": {"prefix": "b/", "writers": ["bob"], "rules": [rule]}});
    ledger.succeeds("alice", space("a/", &["alice"]));
    ledger.succeeds("bob", reading);
    let long = json!("v".repeat(50_000)).to_string();
    for number in 0..30 {
        let write = put(&format!("a/1/{number}"), &long);
        ledger.succeeds("alice", write);
    }
    ledger.succeeds("bob", put("b/1", r#""7""#));

    let prefix = Bytes::from("a/1/");
    let close = Operation::Close(prefix.clone());
    assert_eq!(ledger.result("alice", &close), "done: examining");

    let mut ledger = ledger.reloaded();
    let advance = Operation::AdvanceClosing {
        prefix,
        consent: None,
    };
    assert_eq!(
        ledger.result("bob", &advance),
        "done: ended: the open record b/1 still needs a/1/7"
    );
    assert_eq!(ledger.source().requests(), []);
}

#[test]
fn both_operations_are_invalid_below_format_5_and_shown_as_hex_without_keys() {
    let records = Records::new();
    for json in [agree("a/"), cancel("a/")] {
        let operation = bytes(&json);
        let check = |format| records.check_under(LedgerRules::new(format, 0), &operation);
        assert_eq!(check(5), Ok(()));
        let refusal = check(4).expect_err("format 4 is frozen");
        assert!(refusal.reason.ends_with("requires a ledger of format 5"));

        let decoded = Operation::from_bytes(&operation).expect("it was just encoded");
        assert_eq!(decoded.to_json(), json);
        let shown = records.operation_to_json(&operation);
        assert_eq!(shown, hex::encode(&operation));
        assert!(records.keys(&operation).is_empty());
    }
}

#[test]
fn all_writers_are_awaited_if_a_prefix_is_too_large_to_examine() {
    let value = "v".repeat(100 << 10);
    // The rows are either newest versions, or earlier versions of one key.
    for keys in [24, 1] {
        let mut ledger = Ledger::of(5, Records::new());
        ledger.does("alice", space("a/", &["alice", "bob"]));
        let puts = (0..24).map(|number| put(&format!("a/large/{}", number % keys), &value));
        ledger.all_succeed("alice", puts);

        let waiting = ledger.does("alice", close("a/large/"));
        assert_eq!(waiting.bytes, "waiting for bob");
        assert!(ledger.records.counted_work() < OPERATION_WORK);
        assert_eq!(ledger.source().requests()[0].awaited, ["bob"]);
        assert_eq!(ledger.source().closings(), []);

        ledger.succeeds("bob", agree("a/large/"));
        assert_eq!(ledger.source().requests(), []);
        assert_eq!(ledger.source().closings(), [ledger.closing(b"a/large/")]);
    }
}

#[test]
fn a_removed_writer_is_awaited_if_it_has_signed_in_the_examined_part_of_a_large_prefix() {
    let value = "v".repeat(100 << 10);
    let mut ledger = Ledger::of(5, Records::new());
    ledger.does("alice", space("a/", &["alice", "bob"]));
    ledger.does("bob", put("a/large/0", "x"));
    let puts = (1..25).map(|number| put(&format!("a/large/{number}"), &value));
    ledger.all_succeed("alice", puts);

    let removal = json!({"change_space": {"prefix": "a/", "remove_writers": ["bob"]}});
    ledger.succeeds("alice", removal);
    let waiting = ledger.does("alice", close("a/large/"));
    assert_eq!(waiting.bytes, "waiting for bob");
    assert!(ledger.records.counted_work() < OPERATION_WORK);
}

#[test]
fn an_account_has_at_most_64_requests() {
    let mut ledger = Ledger::of(5, Records::new());
    ledger.does("alice", space("a/", &["bob"]));
    let prefixes = Vec::from_iter((0..65).map(|number| format!("a/{number}/")));
    let puts = prefixes.iter().map(|prefix| put(prefix, "x"));
    ledger.all_succeed("bob", puts);

    let closes = prefixes[..64].iter().map(|prefix| close(prefix));
    ledger.all_succeed("alice", closes);
    assert_eq!(ledger.says("alice", close("a/64/")), "full");
    ledger.succeeds("alice", close("a/0/"));

    ledger.succeeds("bob", cancel("a/0/"));
    ledger.succeeds("alice", close("a/64/"));
}

#[test]
fn closing_and_cancelling_in_a_loop_leaves_no_pages_rows_or_charges_behind() {
    let mut ledger = Ledger::of(5, Records::new());
    let keep = json!({"keep_versions": 2, "keep_seconds": 1_000_000});
    ledger.does("alice", create("a/", &["alice"], keep));
    let key = format!("a/{}", "k".repeat(100));
    ledger.all_succeed("alice", (0..2).map(|_| put(&key, "x")));
    let entries = ledger.records.entries().count();
    let key_bytes = ledger.used(Resource::KeyBytes, "alice");

    // Each of these prefixes cuts the tree in other places.
    for length in 2..key.len() {
        ledger.succeeds("alice", close(&key[..length]));
        ledger.succeeds("alice", cancel(&key[..length]));
        ledger.succeeds("alice", put(&key, "x"));
    }

    let added = ledger.reloaded().records.entries().count() - entries;
    assert!(added < 20, "{added} rows or page boundaries are left");
    assert_eq!(ledger.used(Resource::KeyBytes, "alice"), key_bytes);
}

#[test]
fn expiry_rows_that_were_set_aside_go_with_the_dropped_keys() {
    let mut ledger = filled(Records::new(), 10, json!({"keep_seconds": 20}));
    ledger.format = 5;
    ledger.does("alice", close("a/old/"));
    ledger.does("bob", agree("a/old/"));
    let count = |ledger: &Ledger, start: &[u8]| {
        let entries = ledger.records.entries();
        entries.filter(|(row, _)| row.starts_with(start)).count()
    };

    ledger.time_us += 100 * SECOND;
    ledger.block(&[]);
    assert_eq!(count(&ledger, &rows::due(rows::SUSPENDED_US, b"")), 10);

    ledger.block(&[("alice", ledger.confirmation(b"a/old/", Some("here")))]);
    ledger.reach(b"a/old/", Phase::Closed);
    assert_eq!(count(&ledger, &[rows::DUE]), 0);
    assert_eq!(count(&ledger, rows::RESUMABLE), 0);
}

#[test]
fn a_cancellation_that_takes_several_blocks_is_bounded_and_drops_nothing() {
    let mut ledger = forgettable(3000, json!({}));
    ledger.does("alice", close("f/old/"));
    let forgets = (0..3000).map(|number| forget(&format!("f/old/{number:04}")));
    ledger.all_succeed("alice", forgets);

    let [alice, bob] = ["alice", "bob"].map(|who| (who, ledger.confirmation(b"f/old/", Some(who))));
    ledger.block(&[alice, bob, ("alice", bytes(&cancel("f/old/")))]);

    let mut blocks = 0;
    while let Some(closing) = ledger.source().closing_of(b"f/old/") {
        assert_eq!(closing.phase, Phase::Sealing);
        assert!(ledger.records.counted_work() < 17 << 20);

        // A client drives it by repeating the operation.
        ledger = ledger.reloaded();
        ledger.succeeds("alice", cancel("f/old/"));
        blocks += 1;
    }
    assert!(blocks > 0, "the erasures fit into one block");

    assert_eq!(ledger.records.removals.len(), 0);
    assert!(ledger.history("f/old/2999")[0].is_forgotten);
    ledger.succeeds("alice", del("f/old/2999"));
}

#[test]
fn a_rule_sees_the_true_time_of_every_key_while_they_are_being_dropped() {
    let expression = "onForget(written == timestamp(2))";
    let rules = json!({"rules": [{"message": "true time", "expression": expression}]});
    let mut ledger = forgettable(2000, rules);
    ledger.close_and_confirm("f/old/");

    let source = ledger.source();
    assert!(source.is_dropped(b"f/old/0000"));
    assert!(!source.is_dropped(b"f/old/1999"));
    let ends = ["f/old/0000", "f/old/1999"];
    ledger.all_succeed("alice", ends.into_iter().map(forget));

    ledger.reach(b"f/old/", Phase::Closed);
    let mut ledger = ledger.reloaded();
    ledger.succeeds("alice", forget("f/old/1998"));

    let times = |ledger: &Ledger| {
        let entries = ledger.records.entries();
        entries
            .filter(|(row, _)| row[0] == rows::WRITE_TIME)
            .count()
    };
    assert_eq!(times(&ledger), 2000 - 3);

    ledger.does("vote", json!({"clear_space": {"prefix": "f/"}}));
    ledger.block(&[]);
    assert_eq!(times(&ledger), 0);
}
