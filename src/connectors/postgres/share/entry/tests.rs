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
    use Alignment::{Certain, Likely, Unknown};
    let entry = shared(&table("public", 7, 2, &["1 id text", "2 a text"]));
    let added = table("public", 7, 3, &["1 id text", "2 a text", "3 b text"]);
    let dropped = table("public", 7, 2, &["1 id text"]);
    let replaced = table("public", 7, 3, &["1 id text", "3 b text"]);
    for (now, names, want) in [
        (&added, &["id", "renamed"][..], Certain(vec![1, 2])),
        (&added, &["id", "b", "a"], Certain(vec![1, 2, 3])),
        (&added, &["id"], Unknown),
        (&dropped, &["id", "a"], Certain(vec![1, 2])),
        (&dropped, &["id"], Certain(vec![1])),
        (&replaced, &["id", "a", "new"], Certain(vec![1, 2, 3])),
        (&replaced, &["id", "a"], Likely(vec![1, 2])),
        (&replaced, &["id", "b"], Likely(vec![1, 3])),
        (&replaced, &["id", "c"], Unknown),
    ] {
        let published: Vec<i16> = now.columns.iter().map(|it| it.number).collect();
        assert_eq!(
            entry.align(names, &now.definition, &published),
            want,
            "{names:?}"
        );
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
