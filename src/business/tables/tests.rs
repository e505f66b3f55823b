//! Keys, rows and schemas there and back, and what another member must not get past them.

use consortium_api::Event;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::{Value, json};

use super::*;

const LARGE_COLUMNS: [(&str, &str); 3] = [("id", "text"), ("scan", "bytea"), ("note", "text")];

fn schema(columns: &[(&str, &str)], key: &[&str]) -> Result<Schema, String> {
    let column = |(name, kind): &(&str, &str)| json!({"name": name, "type": kind});
    let columns: Vec<Value> = columns.iter().map(column).collect();
    Schema::read(
        json!({"columns": columns, "key": key})
            .to_string()
            .as_bytes(),
    )
}

fn event(changes: Value, code: u16, effects: &str) -> Event {
    let event = json!({
        "sequence": 7, "height": 3, "index": 0, "client": "11".repeat(32), "client_sequence": 1,
        "operation": {"transact": {"do": changes}},
        "result": {"code": code, "value": effects, "encoding": "utf8"},
        "time": "1970-01-01T00:00:02Z", "signer": "alice", "subject": null,
    });
    serde_json::from_value(event).expect("an event")
}

#[test]
fn a_total_belongs_to_no_member_even_if_its_group_has_a_slash() {
    let key = format!("_tables/total,{:032},2026/orders/1", 0);
    assert_eq!(owner_of(key.as_bytes()), None);
    assert_eq!(owner_of(b"_tables/total/orders/1"), Some("total"));
}

#[test]
fn a_type_is_a_known_name_and_numbers() {
    for kind in [
        "integer",
        "money[]",
        "numeric(12,2)",
        "numeric(5,-2)[]",
        "timestamp(3) with time zone",
        "interval day to second(2)",
    ] {
        assert!(is_portable(kind), "{kind}");
    }
    for kind in [
        "",
        "oid",
        "regclass[]",
        "public.text",
        "text[][]",
        "character(256)",
        "character(3)[]",
        "\"bit\"(9999)",
        "te(1)xt",
        "numeric()",
        "numeric(1--\n)",
        "text); drop table x; --",
        "integer default pg_sleep(9)",
    ] {
        assert!(!is_portable(kind), "{kind}");
    }
}

#[test]
fn a_schema_of_which_no_table_can_be_made_is_refused() {
    assert!(schema(&[("a\"; --", "text")], &["a\"; --"]).is_ok());
    let long = "x".repeat(64);
    for (columns, key) in [
        (&[("a", "text")][..], &[][..]),
        (&[("a", "text")], &["b"]),
        (&[("a", "text")], &["a", "a"]),
        (&[("a", "text"), ("a", "text")], &["a"]),
        (&[("a", "text"), ("", "text")], &["a"]),
        (&[("a", "text"), ("\0", "text")], &["a"]),
        (&[("a", "text"), (&long, "text")], &["a"]),
        (&[("a", "regclass")], &["a"]),
    ] {
        assert!(schema(columns, key).is_err(), "{columns:?} {key:?}");
    }
}

/// Searching the list of omitted columns once for each column would take seconds for each row.
#[test]
fn a_wide_row_with_a_long_list_of_omitted_columns_is_read() {
    let names: Vec<String> = (0..1_600).map(|number| format!("{number:04}")).collect();
    let columns: Vec<_> = names.iter().map(|name| (name.as_str(), "text")).collect();
    let schema = schema(&columns, &["0000"]).expect("a schema");
    let mut omitted = vec!["none"; 18_000];
    omitted.push("1599");
    let json = json!({ "": omitted }).to_string();
    let row = Row::read(&schema, json.as_bytes()).expect("a row");
    assert_eq!(row.left_out, [1_599]);
}

#[test]
fn a_row_has_no_nulls_and_names_what_is_left_out() {
    let columns = [("id", "text"), ("note", "text"), ("body", "text")];
    let schema = schema(&columns, &["id"]).expect("a schema");
    let mut row = Row::new(&schema, [Some("a long key"), None, Some("é\n")]);
    let json = |row: &Row<'_>| String::from_utf8(row.to_json()).expect("text");
    assert_eq!(json(&row), r#"{"id":"a long key","body":"é\n"}"#);
    assert!(row.leave_out_longest() && !row.leave_out_longest());
    assert_eq!(json(&row), r#"{"id":"a long key","":["body"]}"#);
    assert_eq!(Row::read(&schema, &row.to_json()), Some(row));
    assert_eq!(Row::read(&schema, br#"{"id":17}"#), None);
}

#[test]
fn an_event_tells_which_rows_were_there() {
    let put = |key: &str, value: &str| json!({"put": {"key": key, "value": value}});
    let del = |key: &str| json!({"del": {"key": key}});
    let changes = json!([
        put("_tables/alice/table/t/1", "{}"),
        put("elsewhere", "x"),
        del("_tables/alice/table/t/2"),
        del("_tables/alice/table/t/3"),
        put("_tables/bob/schema/t", "nonsense"),
    ]);
    let done = event(changes.clone(), 0, "c4 c1 d2 - c1");
    let parts = Part::of_event(&done, |owner| owner == "alice").expect("parts");
    let changed = parts["alice"].changes.iter();
    let changed = changed.map(|it| (&it.key[..], it.existed, it.version, it.row.is_some()));
    let want = [("1", false, 4, true), ("2", true, 2, false)];
    assert_eq!(changed.collect::<Vec<_>>(), want);
    assert_eq!(Stamp::of(&done).time_us, 2_000_000);
    let wrong = Part::of_event(&done, |_| true).expect_err("no schema");
    assert_eq!(wrong.owner, "bob");
    let refused = Part::of_event(&event(changes, 8, "unmet"), |_| true);
    assert_eq!(refused.map(|parts| parts.len()), Ok(0));
}

#[test]
fn only_a_type_that_prints_every_old_value_unchanged_keeps_the_text() {
    for (old, new, want) in [
        ("integer", "bigint", true),
        ("bigint", "integer", false),
        ("integer[]", "bigint[]", true),
        ("integer[]", "bigint", false),
        ("integer", "numeric", true),
        ("integer", "numeric(12,2)", false),
        ("numeric(9,2)", "numeric(12,2)", true),
        ("numeric(9,2)", "numeric(12,3)", false),
        ("numeric(9,2)", "numeric", true),
        ("numeric", "numeric(9,2)", false),
        ("character varying(5)", "character varying(6)", true),
        ("character varying(6)", "character varying(5)", false),
        ("character varying", "character varying(5)", false),
        ("character(5)", "character(6)", false),
        ("boolean", "text", true),
        ("xml", "text", false),
        ("text", "integer", false),
        ("real", "double precision", false),
        ("time(3) with time zone", "time with time zone", true),
        ("time without time zone", "time with time zone", false),
    ] {
        assert_eq!(keeps_text(old, new), want, "{old} to {new}");
    }
}

#[test]
fn the_row_of_an_event_has_its_null_columns_but_not_those_that_were_left_out() {
    let schema = schema(&LARGE_COLUMNS, &["id"]).expect("a schema");
    let row = Row::read(&schema, br#"{"id":"1","":["scan"]}"#).expect("a row");
    let expected = json!({"id": "1", "note": null, "": ["scan"]});
    assert_eq!(row.with_nulls(), expected);
}

#[test]
fn a_renamed_column_reads_the_values_that_were_stored_under_its_field() {
    let mut schema = schema(&[("id", "text"), ("state", "text")], &["id"]).expect("a schema");
    schema.fields.insert("state".into(), "status".into());
    let stored = br#"{"id":"1","state":"of a dropped column","status":"due"}"#;
    let row = Row::read(&schema, stored).expect("a row");
    assert_eq!(row.by_name(), r#"{"id":"1","state":"due"}"#);
    assert_eq!(row.to_json(), br#"{"id":"1","status":"due"}"#);
}

#[test]
fn readers_of_the_first_format_reject_exactly_the_schemas_that_they_would_misread() {
    #[derive(Debug, serde::Deserialize)]
    struct FirstFormat {
        key: Vec<String>,
    }
    let plain = schema(&[("id", "text"), ("a", "text")], &["id"]).expect("a schema");
    type Change = fn(&mut Schema);
    let changes: [(Change, bool); 5] = [
        (|it| it.origin = Some(json!({"oid": 7})), true),
        (|it| it.converting.extend(["a".into()]), true),
        (|it| it.fields.extend([("a".into(), "b".into())]), false),
        (|it| it.key.clear(), false),
        (|it| it.ended = Some("it was dropped".into()), false),
    ];
    for (change, is_readable) in changes {
        let mut schema = plain.clone();
        change(&mut schema);
        let json = serde_json::to_vec(&schema).expect("JSON");
        let key = serde_json::from_slice::<FirstFormat>(&json).map(|it| it.key);
        assert_eq!(key.ok(), is_readable.then(|| plain.key.clone()));
        assert_eq!(Schema::read(&json), Ok(schema));
    }
}

#[test]
fn a_schema_with_invalid_fields_or_an_unknown_format_is_rejected() {
    let columns = json!([{"name": "a", "type": "text"}, {"name": "b", "type": "text"}]);
    let valid = json!({"format": 2, "columns": columns, "key": "", "key_columns": []});
    assert!(Schema::read(valid.to_string().as_bytes()).is_ok());
    for (name, value) in [
        ("format", json!(3)),
        ("format", json!(null)),
        ("columns", json!([])),
        ("fields", json!({"a": "b"})),
        ("fields", json!({"a": ""})),
        ("fields", json!({"c": "d"})),
        ("converting", json!(["c"])),
        ("ended", json!("x".repeat(REASON_BYTES_MAX + 1))),
    ] {
        let mut json = valid.clone();
        json[name] = value;
        assert!(Schema::read(json.to_string().as_bytes()).is_err(), "{json}");
    }
}

#[test]
fn a_large_row_is_joined_only_from_its_own_pieces_and_bytea_is_not_doubled() {
    let schema = schema(&LARGE_COLUMNS, &["id"]).expect("a schema");
    let scan = format!("\\x{}", "00ff".repeat(1_000));
    let mut row = Row::new(&schema, [Some("é\n"), Some(&scan), None]);
    row.left_out.push(2);
    let (head, mut pieces) = LargeRow::split(&row, 7, 500).expect("it is below the limit");
    assert_eq!(pieces.len(), 5);
    assert_eq!(Row::read(&schema, &head.to_json()), None);
    let head = LargeRow::of(&head.to_json()).expect("a head");
    let joined = head.join(&pieces).expect("a row");
    assert_eq!(Row::read(&schema, joined.as_bytes()), Some(row));
    pieces.swap(0, 1);
    assert!(head.join(&pieces).is_err() && head.join(&pieces[1..]).is_err());

    let too_many = json!({"": {"id": 1, "pieces": PIECES_MAX + 1, "digest": ""}});
    assert_eq!(LargeRow::of(too_many.to_string().as_bytes()), None);
    let too_long = "x".repeat(ROW_BYTES_MAX);
    let row = Row::new(&schema, [Some("1"), None, Some(&too_long)]);
    assert_eq!(LargeRow::split(&row, 7, 100_000), None);
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(20),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn a_key_gives_its_values_back(values in prop::collection::vec("[%/25Fé ]{0,6}", 1..4)) {
        let joined = join_key(values.iter().map(String::as_str));
        let key = Place::Row("t", &joined).key("alice");
        prop_assert_eq!(Place::of(key.as_bytes()), Some(("alice", Place::Row("t", &joined))));
        prop_assert_eq!(split_key(&joined), values);
    }

    #[test]
    fn a_large_row_is_joined_to_the_same_values_whatever_the_size_of_its_pieces(
        values in prop::collection::vec(prop::option::of("(\\\\x)?[0-9a-fAé\"\\n]{0,8}"), 3),
        is_left_out in any::<bool>(),
        piece_bytes in 1..40_usize,
    ) {
        let schema = schema(&LARGE_COLUMNS, &["id"]).expect("a schema");
        let mut row = Row::new(&schema, values.iter().map(Option::as_deref));
        if is_left_out {
            row.leave_out_longest();
        }
        let (head, pieces) = LargeRow::split(&row, 7, piece_bytes).expect("it is below the limit");
        let joined = head.join(&pieces).expect("a row");
        prop_assert_eq!(Row::read(&schema, joined.as_bytes()), Some(row));
    }

    /// The owner chooses the digest too, so the digest does not protect the decoder.
    #[test]
    fn damaged_pieces_are_rejected_or_joined_to_json_of_a_bounded_size(
        damage in prop::collection::vec((any::<prop::sample::Index>(), 0..12_u8), 0..4),
        end in prop::option::of(any::<prop::sample::Index>()),
    ) {
        let schema = schema(&LARGE_COLUMNS, &["id"]).expect("a schema");
        let mut row = Row::new(&schema, [Some("é\n"), Some("\\x00ff"), None]);
        row.left_out.push(2);
        let (mut head, pieces) = LargeRow::split(&row, 7, 100).expect("it is below the limit");
        let mut bytes = pieces.concat();
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        bytes.truncate(end.map_or(bytes.len(), |end| end.index(bytes.len())));
        head.digest = blake3::hash(&bytes).to_string();
        if let Ok(json) = head.join(&[&bytes]) {
            prop_assert!(json.len() <= 2 + 6 * bytes.len());
            prop_assert!(Row::read(&schema, json.as_bytes()).is_some());
        }
    }

    #[test]
    fn a_portable_type_has_nothing_that_ends_a_statement(
        kind in "(text|numeric|time)[-(),;'1 \\[\\]]{0,7}( with time zone)?",
    ) {
        let is_plain = !kind.contains([';', '\'']) && !kind.contains("--");
        let is_closed = kind.matches('(').count() == kind.matches(')').count();
        prop_assert!(!is_portable(&kind) || is_plain && is_closed);
    }
}

#[test]
fn an_audience_has_the_layout_of_a_member_inside_its_confidential_space() {
    let key = Place::Row("invoice", "17").key("alice/deals");
    assert_eq!(key, "_private/alice/_tables/deals/table/invoice/17");
    assert_eq!(Place::of(key.as_bytes()), None);
    let name = key.strip_prefix(&space_of("alice/deals"));
    assert_eq!(
        name.and_then(Place::within),
        Some(Place::Row("invoice", "17"))
    );
    for (key, want) in [
        (&key[..], Some("alice/deals")),
        ("_private/alice/_tables/deals/", Some("alice/deals")),
        ("_private/alice/_tables/deals", None),
        ("_private/alice/_tables//position", None),
        ("_private/alice/_tables/a\"b/position", None),
        ("_private/alice/deals/17/1", None),
        ("_tables/alice/position", None),
    ] {
        assert_eq!(audience_of(key.as_bytes()).as_deref(), want, "{key}");
    }
}
