//! Reads the command line's exports back.

use super::{assert_fails, open, options, read};
use crate::{Fields, HEADINGS, Locale, Writer, is_same_value};

/// Returns the command line's export of `values`. `key_of` gets the index of each.
pub(super) fn export(
    values: &[impl AsRef<[u8]>],
    locale: Locale,
    key_of: fn(usize) -> String,
) -> String {
    let (mut fields, mut writer) = (Fields::default(), Writer::new(locale, |_| false));
    values.iter().for_each(|it| fields.learn(it.as_ref()));
    HEADINGS.iter().for_each(|it| writer.cell(it.as_bytes()));
    fields.write_headings(&mut writer);
    writer.end_row();
    for (index, value) in values.iter().enumerate() {
        for cell in [&key_of(index), "1", "1", "", "", "", "present"] {
            writer.cell(cell.as_bytes());
        }
        fields.write(value.as_ref(), &mut writer);
        writer.end_row();
    }
    writer.take()
}

#[test]
fn an_export_has_numbers_in_the_form_of_its_locale() {
    let values = [r#"{"sum": -1250.50, "zip": "12345", "note": "=1+1"}"#];
    for (tag, want) in [
        ("en-US", r#""","'=1+1","-1250.50","'12345""#),
        ("de-DE", r#""";"'=1+1";"-1250,50";"'12345""#),
        ("de-CH", r#""";"'=1+1";"-1250.50";"'12345""#),
    ] {
        let file = export(&values, tag.parse().expect(tag), |_| "-1".into());
        assert!(file.trim_end().ends_with(want), "{file}");
    }
}

#[test]
fn importing_an_export_gives_the_same_values() {
    let fields = r#"0 -0 1.234 -12.50 123456789012345 12345678901234567890 1e5 true null [1,";=2"]
        {"a":{}} "" "\t" "1.234" "1,5" "007" "TRUE" "null" "json:1" "hex:00" "'a" "a,'b;'c" "$5"
        "=1" "a\r\nb" "a\nb" "\u0000" "2026-01-02" "1.23457E+11" "\"" "(5)" "-""#;
    let objects = fields
        .split_whitespace()
        .map(|it| format!(r#"{{";=A":1,"dueDate":{it}}}"#));
    let others: [&[u8]; 7] = [
        b"",
        b"{}",
        b"-5",
        b"a\r\n\r",
        b"\xff",
        b"[1]",
        br#"{"a":1,"a":2}"#,
    ];
    let mut values = Vec::from_iter(objects.map(String::into_bytes));
    values.extend(others.map(<[u8]>::to_vec));
    let wide = Vec::from_iter((100..400).map(|it| format!("\"f{it}\":1")));
    values.push(format!("{{{}}}", wide.join(",")).into_bytes());
    for (tag, words) in [("en", ""), ("fr", ""), ("de-CH", "locale=de-CH")] {
        let options = options(&format!("{words} key=key"));
        let file = export(&values, tag.parse().expect(tag), |_| "-1".into());
        let reader = open(file, options).expect("an export");
        let entries = Vec::from_iter(reader.map(|it| it.expect("a valid row")));
        assert_eq!(entries.len(), values.len());
        for (entry, value) in entries.iter().zip(&values) {
            assert_eq!(entry.key, b"c/-1");
            assert_eq!(entry.value, *value, "{tag}: {}", value.escape_ascii());
        }
    }
}

#[test]
fn an_export_that_lacks_a_value_is_not_imported_in_its_place() {
    let file = "key,state,value,value.id\na,forgotten,,\nb,encrypted,,1\nc,present,,x\n";
    let entries = read(file, "");
    assert!(entries[0].contains("does not contain the whole value"));
    assert_eq!(entries[1..], [r#"c/x {"id":"x"}"#]);
}

#[test]
fn a_number_in_an_edited_export_is_accepted_if_it_has_only_one_meaning() {
    let entries = read(
        "key;value.id;value.n\na;1;1.300,50\nb;2;80 \nc;3;1.300\n",
        "",
    );
    let accepted = [r#"c/1 {"id":1,"n":1300.50}"#, r#"c/2 {"id":2,"n":80}"#];
    assert_eq!(entries[..2], accepted);
    assert!(entries[2].contains("separator of thousands"), "{entries:?}");
}

#[test]
fn values_are_the_same_if_only_their_layout_differs() {
    assert!(is_same_value(
        br#"{"b": 1.50, "a": 10.0}"#,
        br#"{"a":10,"b":1.5}"#
    ));
    assert!(!is_same_value(br#"{"a":10}"#, br#"{"a":1}"#));
    assert!(!is_same_value(br#"{"a":"1"}"#, br#"{"a":1}"#));
    assert!(!is_same_value(b"x", b"y"));
}

#[test]
fn an_export_gets_the_declared_types_unless_its_entry_is_older_than_they_are() {
    let file =
        "key;version;value.id;value.due;value.remark\nclaims/8;0;8;05.04.2026;\nclaims/old;1;;;x";
    let want = [
        r#"claims/8 {"due":"2026-04-05","id":"8"}"#,
        r#"claims/old {"remark":"x"}"#,
    ];
    assert_eq!(read(file, "in=claims/"), want);
    assert_fails(&read("key,value.id,Key\n1,2,3", ""), "two columns");
    assert_fails(&read("key,value.id\na,1", "omit=id"), "an export cannot");
}
