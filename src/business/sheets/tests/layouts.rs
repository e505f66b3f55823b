//! Reads files by layouts that a person has written or saved.

use std::io::Cursor;

use consortium_rulebook::Rulebook;

use super::assert_fails;
use crate::{Entry, Error, Layout, Options, Preview, Reader, Totals};

const RULEBOOK: &str = r#"
[spaces.bills]
owner = "alice"

[spaces.bills.fields]
due = "date"
items.lines = { unit = { one_of = ["m", "nr"] }, rate = { type = "decimal", places = 2 } }

[spaces.fees]
owner = "alice"
key = "{year}/{id}"
fields = { year = "integer", id = "text" }
"#;

const BILL: &str = r#"
locale = "en-GB"
lines = "items"
skip = [["Total", "*"]]
constants = { key = "B1", due = "01/02/2027" }
columns = [{ heading = "Per", field = "unit" }, { heading = "Rate", unit = "£" }]
"#;

pub(super) fn options(prefix: &str, layout: Layout) -> Options {
    Options {
        prefix: prefix.into(),
        key_column: "key".into(),
        is_key_column_default: true,
        layout,
        ..Options::default()
    }
}

fn read(file: &str, prefix: &str, layout: &str) -> Vec<String> {
    let reader = Layout::parse(layout).and_then(|layout| {
        let mut options = options(prefix, layout);
        options.rulebook = Some(Rulebook::parse(RULEBOOK).unwrap());
        Reader::open(Cursor::new(file), options)
    });

    let error = |error: Error| format!("{error} -> {}", error.advice());
    let text = |entry: Entry| String::from_utf8([entry.key, entry.value].join(&b' ')).unwrap();
    match reader {
        Ok(reader) => reader.map(|row| row.map_or_else(error, text)).collect(),
        Err(failed) => vec![error(failed)],
    }
}

#[test]
fn rows_become_the_lines_of_one_record_only_if_all_are_valid() {
    let file = |row: &str| format!("Bill;of;March\nPer;Rate\nm;£1,250\n{row}\nTOTAL;£9");
    let want = concat!(
        r#"bills/B1 {"due":"2027-02-01","#,
        r#""items":[{"rate":1250,"unit":"m"},{"rate":2.50,"unit":"nr"}]}"#
    );
    assert_eq!(read(&file("nr;2.50"), "bills/", BILL), [want]);

    for (row, pattern) in [
        ("kg;2", "one of m, nr*cell A4"),
        ("m;", "empty cell*cell B4"),
        ("m;2.125", "2 decimal places*cell B4"),
        ("m;€2", "another currency*cell B4*\"EUR\""),
        ("m;2,5", "not a number*cell B4"),
        ("Total;2;x", "line 4*totals"),
        ("m;2;x", "line 4*no name"),
        ("Subtotal;£1,250", "line 4*totals"),
        ("m;50\nTOTAL DUE;1300", "line 5*totals"),
        (&"m;1\n".repeat(60_000), "longer than 1 MiB"),
    ] {
        let lines = read(&file(row), "bills/", BILL);
        assert_eq!(lines.len(), 1, "{pattern}");
        assert_fails(&lines, pattern);
    }
    assert_fails(&read("Per;Rate\nTotal;0", "bills/", BILL), "empty");
}

#[test]
fn a_line_is_skipped_only_if_it_adds_up_and_kept_only_if_nothing_suggests_a_total() {
    let rulebook = RULEBOOK.replace(r#"{ one_of = ["m", "nr"] }"#, r#""text""#);
    for (rows, lines_count) in [
        ("A;500\nTotal;500", Some(1)),
        ("A;500\nTotal station;500", None),
        ("Deposit;500\nBalance;500", None),
        ("A;200\nB;300\nProvisional sum;500", None),
        (
            "A;1\nB;2\nSub-total;3\nC;4\nD;1\nTotal west;5\nTotal;8",
            Some(4),
        ),
        ("A;5\nB;5\nC;10\nD;1", Some(4)),
        ("A;10\nB;20\nTotal incl. VAT;36", None),
        ("A;10\nB;20\nAmount due;30", None),
        ("Total;30\nA;10\nB;20", None),
        ("Deposit;300\nBalance;700\nTotal;1000", None),
        ("A;10\nB;10\nWheel balance;20\nC;90\nTotal;130", None),
    ] {
        let mut options = options("bills/", Layout::parse(BILL).unwrap());
        options.layout.skip.clear();
        options.totals = Some(Totals::Skip);
        options.rulebook = Some(Rulebook::parse(&rulebook).unwrap());

        let mut reader = Reader::open(Cursor::new(format!("Per;Rate\n{rows}")), options).unwrap();
        let record = reader.next().unwrap().ok();
        let count = record.map(|record| {
            String::from_utf8_lossy(&record.value)
                .matches("rate")
                .count()
        });
        assert_eq!(count, lines_count, "{rows}");
    }
}

#[test]
fn the_option_for_totals_overrides_the_layout() {
    for (keep_totals, totals, count) in [
        (true, None, Some(3)),
        (true, Some(Totals::Stop), None),
        (true, Some(Totals::Skip), Some(2)),
        (false, None, None),
        (false, Some(Totals::Keep), Some(3)),
    ] {
        let mut options = options("", Layout::default());
        options.layout.keep_totals = keep_totals;
        options.totals = totals;

        let reader = Reader::open(Cursor::new("key,x\n1,4\n2,5\nTotal,9"), options);
        let entries: Result<Vec<_>, _> = reader.unwrap().collect();
        assert_eq!(entries.ok().map(|all| all.len()), count, "{totals:?}");
    }
}

#[test]
fn data_above_the_header_is_skipped_only_on_request() {
    let sorted = "a;1;2\nkey;x;y\nz;3;4";
    assert_fails(&read(sorted, "", ""), "line 1 looks like data");
    assert_eq!(
        read(sorted, "", "header_row = 2"),
        [r#"z {"key":"z","x":3,"y":4}"#]
    );

    let pages = "Per;Rate (GBP)\nm;1\nPer;Rate\nm;2";
    assert_fails(&read(pages, "bills/", BILL), "line 2 looks like data");
}

#[test]
fn a_layout_that_does_not_fit_is_refused() {
    for (old, new, pattern) in [
        ("locale", "local", "unknown field*line 2"),
        ("unit = ", "decimal = ", "point or a comma"),
        ("skip", "key_columns = [3]\nskip", "key_columns"),
        ("skip", "key_columns = [1]\nskip", "key must come from"),
        ("skip", "header_row = 9\nskip", "line 9 has no header"),
        ("key = \"B1\", ", "", "key must come from"),
        ("\"items\"", "\"due\"", "not a field with lines"),
        (", due = \"01/02/2027\"", "", "the field due*--constant"),
        ("01/02/2027", "soon", "\"soon\"*not a date"),
        ("key =", "items = \"[]\", key =", "two columns"),
        ("key =", "other = \"\", key =", "\"other\" is not a field"),
        ("\"Rate\"", "\"Sum\"", "\"Sum\"*\"Rate\"*cell B1"),
    ] {
        assert_fails(
            &read("Per;Rate\nm;1", "bills/", &BILL.replace(old, new)),
            pattern,
        );
    }
    assert_fails(&read("Per;Rate;VAT\nm;1;2", "bills/", BILL), "cell C1");
    for file in ["{\"key\":1}", "key,value.a\n1,2"] {
        assert_fails(&read(file, "", "constants.a = '1'"), "its own fields");
    }
}

#[test]
fn a_constant_can_be_a_part_of_the_key() {
    let layout = r#"{"constants": {"year": "2027"}}"#;
    let want = r#"fees/2027/7 {"year":2027,"id":"7"}"#;
    assert_eq!(read("Fees\nID\n7", "fees/", layout), [want]);
}

#[test]
fn a_saved_layout_decides_only_what_its_first_file_has_shown() {
    let first = "key;a;b;c;d\n1;2,5;3;14/03/2026;2026-03-14\nNet;2,5;3;;";
    let mut options = options("", Layout::default());
    options.skip_like = vec![3];
    let preview = Preview::of(Cursor::new(first), options).unwrap();
    let layout = preview.layout().to_toml();
    let next = |rows: &str| read(&format!("key;a;b;c;d\n{rows}"), "", &layout);

    let want = r#"1 {"a":1250,"b":7,"c":"2026-02-01","key":"1"}"#;
    assert_eq!(next("Net;8;9;;\n1;1.250;7;01/02/2026;"), [want]);
    for (rows, pattern) in [
        ("1;2.5;;;", "not a number*cell B2"),
        ("1;;2,5;;\n2;;1.250;;", "different numbers*cell C3"),
        ("1;;007;;", "cell C2"),
        ("1;;;03/14/2026;", "not a date*cell D2"),
        ("1;;;;14/03/2026\n2;;;;01/02/2026", "or the month*cell E3"),
        ("1;5;;;\nTotal;5;;;", "line 3*totals"),
    ] {
        assert_fails(&next(rows), pattern);
    }

    assert_fails(&read("key,a,b,c,d\n1,1.250,,,", "", &layout), "separator");
    let legacy = format!("encoding = 'windows-1250'\n{layout}");
    assert_fails(&read("key;a;b;c;d\nü;;;;", "", &legacy), "in UTF-8*cell A2");
    assert_eq!(
        read("key;a;b;c;d\nu;;;;", "", &legacy),
        [r#"u {"key":"u"}"#]
    );
}
