//! Tests of column identities and table names.

use super::super::catalog::Attribute;
use super::*;

/// Builds a table whose columns are written as `NUMBER NAME TYPE`.
fn table(schema: &str, oid: u32, last_number: i16, columns: &[&str]) -> Table {
    let column = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        SourceColumn {
            number: words[0].parse().expect("a number"),
            name: words[1].into(),
            kind: words[2].into(),
            ..SourceColumn::default()
        }
    };
    let columns: Vec<SourceColumn> = columns.iter().map(column).collect();
    let attribute = |column: &SourceColumn| Attribute {
        number: column.number,
        name: column.name.clone(),
        ..Attribute::default()
    };
    let definition = Definition {
        oid,
        schema: schema.into(),
        name: "t".into(),
        last_number,
        parts: vec![Default::default()],
        columns: columns.iter().map(attribute).collect(),
        ..Definition::default()
    };
    Table {
        streamed: columns.iter().map(|column| column.number).collect(),
        definition,
        columns,
        ..Table::default()
    }
}

fn shared(table: &Table) -> Entry {
    let mut entry = Entry::new(Schema::new(Vec::new(), Vec::new()), "source");
    entry.bind(table, "source");
    entry.alter(&table.columns, &[1], 0);
    entry.mark(table, true);
    entry.finish_comparison();
    entry
}

#[test]
fn a_column_keeps_its_field_and_no_field_is_used_twice() {
    let mut entry = shared(&table("public", 7, 2, &["1 id integer", "2 a text"]));
    for (serial, (columns, fields, must_compare)) in (1..).zip([
        (&["1 key integer", "2 b text"][..], "id a", false),
        (&["1 key bigint", "2 b text", "3 a text"], "id a a#2", false),
        (&["1 key bigint", "3 a text"], "id a#2", false),
        (&["1 key bigint", "4 a text"], "id a#4", false),
        (&["1 key bigint", "4 a date"], "id a#4", true),
    ]) {
        let altered = table("public", 7, 4, columns);
        assert_eq!(entry.alter(&altered.columns, &[1], serial), must_compare);
        let schema = &entry.schema;
        let got: Vec<&str> = schema.columns.iter().map(|it| schema.field(it)).collect();
        assert_eq!(got.join(" "), fields);
        assert_eq!(schema.key, ["key"]);
        assert_eq!(schema.converting.is_empty(), !must_compare);
    }
}

#[test]
fn a_relation_message_is_matched_by_position_unless_that_is_ambiguous() {
    let entry = shared(&table("public", 7, 2, &["1 id text", "2 a text"]));
    let added = table("public", 7, 3, &["1 id text", "2 a text", "3 b text"]);
    let dropped = table("public", 7, 2, &["1 id text"]);
    let replaced = table("public", 7, 3, &["1 id text", "3 b text"]);
    for (now, count, want) in [
        (&added, 2, Some(vec![1, 2])),
        (&added, 3, Some(vec![1, 2, 3])),
        (&added, 1, None),
        (&dropped, 2, Some(vec![1, 2])),
        (&dropped, 1, Some(vec![1])),
        (&replaced, 3, Some(vec![1, 2, 3])),
        (&replaced, 2, None),
    ] {
        let found = entry.align(count, &now.definition, &now.streamed);
        assert_eq!(found, want, "{count} of {:?}", now.streamed);
    }
}

#[test]
fn a_restored_table_must_have_its_shared_columns_in_the_same_places() {
    // Each letter is a column, which is shared or held back.
    let with_places = |places: &str| {
        let mut table = table("public", 7, 3, &["1 id text", "2 a text", "3 b text"]);
        table.streamed.truncate(places.len());
        let is_shared = |number: i16| places.chars().nth(number as usize - 1) == Some('s');
        table.columns.retain(|column| is_shared(column.number));
        table
    };
    for (before, now, want) in [
        ("ss", "ssh", true),
        ("sss", "ss", true),
        ("shs", "shs", true),
        ("ss", "shs", false),
        ("ssh", "shs", false),
        ("ssh", "ss", false),
    ] {
        let found = shared(&with_places(before)).has_places_of(&with_places(now));
        assert_eq!(found, want, "{before} {now}");
    }
}

#[test]
fn a_table_keeps_its_name_when_a_namesake_appears() {
    let [eu, us] =
        [("eu", 7), ("us", 8)].map(|(schema, oid)| table(schema, oid, 1, &["1 id text"]));
    let entries = Entries::from([("t".into(), shared(&eu))]);
    let both = [eu, us];
    assert_eq!(assign_names(&both, &Entries::new()), ["eu.t", "us.t"]);
    assert_eq!(assign_names(&both, &entries), ["t", "us.t"]);
    assert_eq!(assign_names(&both[1..], &entries), ["us.t"]);
    let moved = table("archive", 7, 1, &["1 id text"]);
    assert_eq!(assign_names(&[moved], &entries), ["t"]);
    let mut odd = table("public", 9, 1, &["1 id text"]);
    odd.definition.name = "é/".repeat(21);
    assert!(is_table_name(&assign_names(&[odd], &entries)[0]));
}
