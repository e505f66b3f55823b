//! Reads files by layouts that a person has written or saved.

use std::io::Cursor;

use super::{assert_fails, options, read_by};
use crate::Preview;

const BILL: &str = r#"
locale = "en-GB"
lines = "items"
skip = [["Total", "*"]]
constants = { key = "B1", due = "01/02/2027" }
columns = [{ heading = "Per", field = "unit" }, { heading = "Rate", unit = "£" }]
"#;

#[test]
fn rows_become_the_lines_of_one_record_only_if_all_are_valid() {
    let read = |row: &str| {
        let file = format!("Bill;of;March\nPer;Rate\nm;£1,250\n{row}\nTOTAL;£9");
        read_by(&file, BILL, "in=bills/")
    };
    let want = concat!(
        r#"bills/B1 {"due":"2027-02-01","#,
        r#""items":[{"rate":1250,"unit":"m"},{"rate":2.50,"unit":"nr"}]}"#
    );
    assert_eq!(read("nr;2.50"), [want]);

    for (row, pattern) in [
        ("kg;2", "one of m, nr*cell A4"),
        ("m;", "empty cell*cell B4"),
        ("m;2.125", "2 decimal places*cell B4"),
        ("m;€2", "another currency*cell B4*\"EUR\""),
        ("m;2;x", "line 4*no name"),
        (&"m;1\n".repeat(60_000), "longer than 1 MiB"),
    ] {
        let lines = read(row);
        assert_eq!(lines.len(), 1, "{pattern}");
        assert_fails(&lines, pattern);
    }
}

#[test]
fn a_layout_that_does_not_fit_is_refused() {
    for (old, new, pattern) in [
        ("locale", "local", "unknown field*line 2"),
        ("unit = ", "decimal = ", "point or a comma"),
        ("skip", "key_columns = [3]\nskip", "key_columns"),
        ("skip", "header_row = 9\nskip", "line 9 has no header"),
        ("key = \"B1\", ", "", "key must come from"),
        ("\"items\"", "\"due\"", "not a field with lines"),
        (", due = \"01/02/2027\"", "", "the field due*--constant"),
        ("01/02/2027", "soon", "\"soon\"*not a date"),
        ("key =", "other = \"\", key =", "\"other\" is not a field"),
        ("\"Rate\"", "\"Sum\"", "\"Sum\"*\"Rate\"*cell B1"),
    ] {
        let lines = read_by("Per;Rate\nm;1", &BILL.replace(old, new), "in=bills/");
        assert_fails(&lines, pattern);
    }
    for file in ["{\"key\":1}", "key,value.a\n1,2"] {
        assert_fails(&read_by(file, "constants.a = '1'", ""), "its own fields");
    }
}

#[test]
fn a_saved_layout_decides_what_its_first_file_has_shown() {
    let first = "id;a;b;c\n1;2,5;3;14/03/2026\nNet;2,5;3;";
    let options = options("a:number b:number c:date totals=skip");
    let layout = Preview::of(Cursor::new(first), options)
        .unwrap()
        .layout()
        .to_toml();
    let next = |rows: &str| read_by(&format!("id;a;b;c\n{rows}"), &layout, "");

    let want = r#"c/1 {"a":1250,"b":7,"c":"2026-02-01","id":"1"}"#;
    assert_eq!(next("Net;8;9;\n1;1.250;7;01/02/2026"), [want]);
    for (rows, pattern) in [
        ("1;2.5;;", "not a number*cell B2"),
        ("1;;1.250;", "different numbers*cell C2"),
        ("1;;5 €;", "another currency*cell C2"),
        ("1;;;03/14/2026", "not a date*cell D2"),
        ("1;5;;\nTotal;5;;", "line 3*subtotal"),
    ] {
        assert_fails(&next(rows), pattern);
    }
    assert_fails(&read_by("id,a,b,c\n1,1.250,,", &layout, ""), "separator");
}
