//! Reads files for spaces whose fields a rulebook declares.

use std::io::Cursor;

use consortium_rulebook::Rulebook;

use super::{assert_fails, options};
use crate::{Entry, Fields, HEADINGS, Options, Reader, Writer};

const RULEBOOK: &str = r#"
[spaces.c]
owner = "alice"
key = "{year}/{id}"

[spaces.c.fields]
year = "integer"
id = "text"
dueDate = "date"
net_amount = { type = "decimal", places = 2 }
state = { one_of = ["due", "paid"], optional = true }
sent = { type = "time", optional = true }
urgent = { type = "boolean", optional = true }
items = { lines = { n = "integer" }, optional = true }

[spaces.notes]
owner = "alice"
forgettable = true
fields = { zip = "text" }

[spaces.fees]
owner = "alice"
key = "{id}"

[spaces.fees.fields]
id = "text"
cents = { type = "integer", optional = true }
rate = { type = "decimal", optional = true }
"#;

const HEADER: &str = "ID;Year;Due date;Net Amount";
const VALUE: &str = r#"{"dueDate":"2026-03-14","id":"007","net_amount":5,"year":2026}"#;

/// Returns a line for each entry or error. `words` are options as in the other tests.
pub(crate) fn read(file: impl AsRef<[u8]>, prefix: &str, words: &str) -> Vec<String> {
    let is_key_column_default = !words.contains("key=");
    let default = if is_key_column_default { "key=key" } else { "" };
    let options = Options {
        prefix: prefix.into(),
        is_key_column_default,
        rulebook: Some(Rulebook::parse(RULEBOOK).unwrap()),
        ..options(&format!("{default} {words}"))
    };

    let error = |error: crate::Error| format!("{error} -> {}", error.advice());
    let text = |entry: Entry| String::from_utf8([entry.key, entry.value].join(&b' ')).unwrap();
    match Reader::open(Cursor::new(file.as_ref()), options) {
        Ok(reader) => reader.map(|row| row.map_or_else(error, text)).collect(),
        Err(failed) => vec![error(failed)],
    }
}

#[test]
fn the_rulebook_gives_the_key_and_the_names_and_types_of_the_fields() {
    let file = format!(
        "Claims\n\n{HEADER};sent;urgent;items\n\
         12;2026.0;14.03.26;1.250,50 EUR;15.03.2026;yes;[{{\"n\": 1}}]\n\
         13;2026;2026-03-14 00:00:00;80;15.03.2026 09:30;;\n"
    );
    let expected = [
        concat!(
            r#"c/2026/12 {"dueDate":"2026-03-14","id":"12","items":[{"n":1}],"#,
            r#""net_amount":1250.50,"sent":"2026-03-15T00:00:00Z","urgent":true,"year":2026}"#
        ),
        concat!(
            r#"c/2026/13 {"dueDate":"2026-03-14","id":"13","net_amount":80,"#,
            r#""sent":"2026-03-15T09:30:00Z","year":2026}"#
        ),
    ];
    assert_eq!(read(file, "c/", ""), expected);
}

#[test]
fn options_and_other_formats_give_the_same_entry() {
    let row = "007;2026;14.03.2026;5";
    let renamed = format!("Nr;Year;Due date;Net Amount;Note\n{row};x");
    for (file, prefix, words) in [
        (format!("{HEADER}\n{row}"), "c/2026/", ""),
        (format!("{HEADER}\n{row}"), "c/2026/", "key=id"),
        (format!("{HEADER}\n{row}"), "c/", "key=year,id"),
        (renamed.clone(), "c/", "rename=nr>id omit=note"),
        (renamed, "c/", "rename=1>id omit=5"),
        (VALUE.into(), "c/", ""),
    ] {
        let expected = [format!("c/2026/007 {VALUE}")];
        assert_eq!(read(file, prefix, words), expected, "{words}");
    }

    let entries = read("key,zip\na,12345", "notes/", "");
    assert_eq!(entries, [r#"notes/a {"zip":"12345"}"#]);
    let entries = read("key,zip\na,12345", "other/", "");
    assert_eq!(entries, [r#"other/a {"key":"a","zip":12345}"#]);
}

#[test]
fn a_row_that_does_not_fit_is_reported_with_its_line_and_column() {
    for (extra, row, pattern) in [
        (
            ";Note",
            "1;2026;14.03.2026;5;x",
            "line 1*\"note\" is not a field*--omit",
        ),
        (
            ";State",
            "1;2026;14.03.2026;5;open",
            "line 2*\"open\" in the column \"state\"*due, paid",
        ),
        (
            ";Id ",
            "1;2026;14.03.2026;5;1",
            "two columns are named \"id\"",
        ),
        (
            "",
            "1;2026;14.03.2026;5,1234",
            "line 2*\"net_amount\"*2 decimal places*ROUND",
        ),
        (
            "",
            "1;2026;14.03.2026 09:30;5",
            "line 2*\"dueDate\"*must be a date",
        ),
        (
            "",
            ";2026;14.03.2026;5",
            "line 2*the empty cell in the column \"id\"",
        ),
        (
            "",
            "1;soon;14.03.2026;5",
            "line 2*\"soon\" in the column \"year\"",
        ),
    ] {
        let lines = read(format!("{HEADER}{extra}\n{row}"), "c/", "");
        assert_fails(&lines, pattern);
        assert!(!lines[0].contains("--types"), "{lines:?}");
    }

    let file = format!("{HEADER}\n1;2026;14.03.2026;5");
    assert_fails(
        &read(&file, "c/2027/", ""),
        "does not begin with \"c/2027/\"",
    );
    assert_fails(
        &read(&file, "c/", "key=id"),
        "the key must be c/{year}/{id}",
    );
    assert_fails(
        &read("id,year\n1,2", "c/", ""),
        "the field dueDate*--rename",
    );
    assert_fails(&read("id,other\n1,2", "c/", ""), "the field year*--rename");

    let whole_key = r#"{"key":"notes/a","zip":1}"#;
    assert_fails(
        &read(whole_key, "", "omit=key"),
        "\"notes/a\"*zip must be text",
    );
}

#[test]
fn an_export_imports_unchanged_even_with_an_entry_that_is_older_than_the_fields() {
    let entries = [("c/2026/007", VALUE), ("c/old", r#"{"remark":"x"}"#)];
    let mut fields = Fields::default();
    let mut writer = Writer::new("de".parse().unwrap(), |_| false);
    for (_, value) in entries {
        fields.learn(value.as_bytes());
    }
    for heading in HEADINGS {
        writer.cell(heading.as_bytes());
    }
    fields.write_headings(&mut writer);
    writer.end_row();
    for (key, value) in entries {
        for cell in [key, "1", "1", "", "", "", "present"] {
            writer.cell(cell.as_bytes());
        }
        fields.write(value.as_bytes(), &mut writer);
        writer.end_row();
    }

    let file = writer.take();
    let expected = entries.map(|(key, value)| format!("{key} {value}"));
    for prefix in ["", "c/"] {
        assert_eq!(read(&file, prefix, ""), expected, "{prefix}");
    }
}

#[test]
fn a_declared_type_does_not_confirm_a_cell_that_looks_like_a_mistake() {
    for (rows, pattern, confirmation) in [
        ("A-1,4\nA-2,6\nTotal,5", "line 4*totals", "id:text"),
        ("101.0,4", "line 2*with a fraction", "id:text"),
        ("A-1,4.00638E+12", "line 2*rounded", "rate:number"),
    ] {
        let file = format!("id,rate\n{rows}");
        assert_fails(&read(&file, "fees/", ""), pattern);

        let entries = read(&file, "fees/", confirmation);
        let is_imported = entries.iter().all(|entry| entry.starts_with("fees/"));
        assert!(is_imported, "{entries:?}");
    }
}

#[test]
fn the_cells_of_an_edited_export_get_the_declared_types() {
    let header = "key;value.id;value.year;value.dueDate;value.net_amount;value.sent;value.urgent";
    let file = |sent: &str| format!("{header}\nc/2026/8;8;2026;05.04.2026;5;{sent};yes");

    for (sent, words, want) in [
        ("05.04.2026 10:00", "offset=+2", "10:00:00+02:00"),
        ("2026-04-05T10:00:00+00:00", "offset=+2", "10:00:00+00:00"),
    ] {
        let entry = concat!(
            r#"c/2026/8 {"dueDate":"2026-04-05","id":"8","net_amount":5,"#,
            r#""sent":"2026-04-05TCLOCK","urgent":true,"year":2026}"#
        );
        for prefix in ["", "c/"] {
            let entries = read(file(sent), prefix, words);
            assert_eq!(entries, [entry.replace("CLOCK", want)]);
        }
    }
    assert_fails(&read(file("05.04.2026 10:00"), "c/", ""), "must be a time");
}
