//! Reads cells by a rulebook's units and time zone, and tells its records from totals.

use std::io::Cursor;

use consortium_rulebook::Rulebook;
use rust_xlsxwriter::{Format, Workbook};

use super::{assert_fails, notes, options};
use crate::Reader;

const RULEBOOK: &str = "
edition = 2
time_zone = 'Europe/London'

[spaces.c]
owner = 'alice'
key = '{number}'

[spaces.c.fields]
number = { type = 'integer', default = 'next' }
item = 'text'
work = { type = 'text', optional = true }
gbp = { type = 'decimal', unit = 'GBP', optional = true }
usd = { type = 'decimal', unit = 'USD', optional = true }
tax = { type = 'decimal', unit = '%', optional = true }
at = { type = 'time', optional = true }
";

fn read(file: impl AsRef<[u8]>, words: &str) -> Vec<String> {
    let mut options = options(words);
    options.is_key_column_default = true;
    options.rulebook = Some(Rulebook::parse(RULEBOOK).unwrap());
    let rows = Reader::open(Cursor::new(file), options).unwrap();
    Vec::from_iter(rows.map(|row| match row {
        Ok(entry) => String::from_utf8(entry.value).unwrap(),
        Err(error) => format!("{error} -> {}", error.advice()),
    }))
}

#[test]
fn a_cell_must_agree_with_the_unit_and_the_time_zone() {
    for (field, cell, words, want) in [
        ("gbp", "£5", "", r#""gbp":5,"#),
        ("usd", "$5", "", r#""usd":5}"#),
        ("gbp", "€5", "", "must be in GBP (cell B2)"),
        ("gbp", "$5", "", "must be in GBP (cell B2)"),
        ("usd", "C$5", "", "must be in USD (cell B2)"),
        ("at", "2026-06-30 23:30", "", "not UTC (cell B2)"),
        ("at", "2026-06-30", "", "not UTC (cell B2)"),
        ("at", "2026-06-30 23:30", "offset=+01", "T23:30:00+01:00"),
        ("at", "2026-06-30 23:30Z", "", "T23:30:00Z"),
    ] {
        let rows = read(format!("item,{field}\na,{cell}"), words);
        assert!(rows[0].contains(want), "{cell}: {rows:?}");
    }
}

#[test]
fn a_format_must_agree_with_the_unit() {
    for (field, format, want) in [
        ("tax", "0%", r#""tax":7}"#),
        ("tax", "0.00\"%\"", r#""tax":0.07}"#),
        ("gbp", "[$£-809]0.00", r#""gbp":0.07,"#),
        ("usd", "[$$-409]0.00", r#""usd":0.07}"#),
        ("usd", "[$$-1009]0.00", "must be in USD"),
        ("gbp", "[$€-407]0.00", "must be in GBP"),
        ("gbp", "0%", "must be in GBP"),
    ] {
        let mut workbook = Workbook::new();
        let sheet = workbook.add_worksheet();
        sheet.write_row(0, 0, ["item", field]).unwrap();
        sheet.write(1, 0, "a").unwrap();
        let style = Format::new().set_num_format(format);
        sheet.write_with_format(1, 1, 0.07, &style).unwrap();

        let rows = read(workbook.save_to_buffer().unwrap(), "");
        assert!(rows[0].contains(want), "{format}: {rows:?}");
    }
}

#[test]
fn item_numbers_make_no_total() {
    let file = "item,work,gbp\n1,a,200\n2,b,300\n3,Provisional sum,70\n,Total,570";
    let rows = read(file, "totals=skip");
    assert_eq!(
        rows[2..],
        [r#"{"gbp":70,"item":"3","work":"Provisional sum"}"#]
    );
}

#[test]
fn a_doubtful_key_stops_the_import_and_a_skipped_row_is_shown() {
    for rows in [
        "A,10\nTotal March,10",
        "A,10.33\nB,20.66\nTotal March,31",
        "Deposit,5\nBalance,5",
    ] {
        assert_fails(
            &super::read(format!("id,x\n{rows}"), "totals=skip"),
            "either data*--skip-like",
        );
    }
    assert!(super::read("id,x\nSUM-1,5\nSUM-2,5", "")[1].starts_with("c/SUM-2"));

    let notes = notes("id,x\nA,10\nB,25\nSub-total,35", "totals=skip");
    assert!(notes.ends_with(r#"line 4 is skipped: "Sub-total | 35""#));
}
