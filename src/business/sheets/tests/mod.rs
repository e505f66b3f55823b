//! Reads files as people save them.

mod exports;
mod forms;
mod layouts;
mod subtotals;
mod values;

use std::io::Cursor;

use consortium_rulebook::Rulebook;

use crate::{Entry, Layout, Options, Preview, Reader, Subtotals};

const RULEBOOK: &str = "
edition = 2
time_zone = 'Europe/London'

[spaces.claims]
owner = 'alice'
key = '{id}'

[spaces.claims.fields]
id = 'text'
name = { type = 'text', optional = true }
amount = { type = 'decimal', places = 2, unit = 'GBP', optional = true }
due = { type = 'date', label = 'Pay by', optional = true }
tax = { type = 'decimal', unit = '%', optional = true }
at = { type = 'time', optional = true }

[spaces.bookings]
owner = 'alice'
key = '{number}'
fields.number = { type = 'integer', default = 'next' }
fields.day = { type = 'date', optional = true }
fields.text = 'text'
fields.amount = 'decimal'

[spaces.bills]
owner = 'alice'
fields.due = 'date'
fields.items.lines = { unit = { one_of = ['m', 'nr'] }, rate = { type = 'decimal', places = 2 } }
";

const CLEAN: &str = "id,name,amount,due\n\
                     007,J. Müller,1250.50,2026-03-14\n\
                     8,\"Stone, Bert\",-80,2026-04-01\n";
const ENTRIES: [&str; 2] = [
    r#"claims/007 {"amount":1250.50,"due":"2026-03-14","id":"007","name":"J. Müller"}"#,
    r#"claims/8 {"amount":-80,"due":"2026-04-01","id":"8","name":"Stone, Bert"}"#,
];

/// Parses options such as `locale=de amount:text`. Without `in=PREFIX`, the space has no fields,
/// and the column `id` has the key.
fn options(words: &str) -> Options {
    let mut options = Options {
        prefix: "c/".into(),
        key_column: "id".into(),
        ..Options::default()
    };
    for word in words.split_whitespace() {
        let layout = &mut options.layout;
        match word.split_once(['=', ':']).expect(word) {
            ("in", prefix) => {
                options.prefix = prefix.into();
                options.key_column = "key".into();
                options.is_key_column_default = true;
                options.rulebook = Some(Rulebook::parse(RULEBOOK).unwrap());
            }
            ("key", names) => options.key_column = names.into(),
            ("omit", name) => options.omitted.push(name.into()),
            ("rename", pair) => {
                let (name, new_name) = pair.split_once('>').expect(pair);
                options.renamed.push((name.into(), new_name.into()));
            }
            ("totals", "skip") => options.totals = Some(Subtotals::Skip),
            ("totals", "keep") => options.totals = Some(Subtotals::Keep),
            ("like", line) => options.skip_like.push(line.parse().expect(line)),
            ("skip", line) => layout.skip_lines.push(line.parse().expect(line)),
            ("header", line) => layout.header_row = Some(line.parse().expect(line)),
            ("locale", tag) => layout.set_locale(tag.parse().expect(tag)),
            ("zone", name) => layout.utc_offset = Some(name.parse().expect(name)),
            ("sheet", name) => layout.sheet = Some(name.into()),
            ("encoding", name) => layout.encoding = Some(name.parse().expect(name)),
            (name, kind) => options.types.push((name.into(), kind.parse().expect(kind))),
        }
    }
    options
}

fn open<F: AsRef<[u8]>>(file: F, options: Options) -> Result<Reader<Cursor<F>>, crate::Error> {
    Preview::of(Cursor::new(file), options).and_then(Reader::new)
}

/// Returns a line for each entry or error.
pub(crate) fn read(file: impl AsRef<[u8]>, words: &str) -> Vec<String> {
    read_with(file, options(words))
}

fn read_with(file: impl AsRef<[u8]>, options: Options) -> Vec<String> {
    let error = |error: crate::Error| format!("{error} -> {}", error.problem.advice(true));
    let text = |it: Entry| String::from_utf8([it.key, it.value].join(&b' ')).expect("text");
    match open(file, options) {
        Ok(reader) => reader.map(|it| it.map_or_else(error, text)).collect(),
        Err(failed) => vec![error(failed)],
    }
}

fn read_by(file: &str, layout: &str, words: &str) -> Vec<String> {
    match Layout::parse(layout) {
        Ok(layout) => read_with(
            file,
            Options {
                layout,
                ..options(words)
            },
        ),
        Err(error) => vec![format!("{error} -> ")],
    }
}

/// Returns the notes about a file and its skipped rows, one on each line.
pub(crate) fn notes(file: impl AsRef<[u8]>, words: &str) -> String {
    let mut reader = open(file, options(words)).unwrap();
    reader.by_ref().for_each(drop);
    [reader.notes(), &reader.skipped().notes]
        .concat()
        .join("\n")
}

/// Checks that the last of `lines` is an error with every part of `pattern` between asterisks.
#[track_caller]
pub(crate) fn assert_fails(lines: &[String], pattern: &str) {
    let last = lines.last().expect(pattern);
    let mut parts = pattern.split('*').chain([" -> "]);
    assert!(parts.all(|it| last.contains(it)), "{pattern}: {last}");
}

#[test]
fn a_file_gives_the_same_entries_however_it_was_saved() {
    let with = |separator: &str| {
        let quoted = format!("e{separator} B");
        CLEAN.replace(',', separator).replace(&quoted, "e, B")
    };
    let dated = |one, other| {
        CLEAN
            .replace("2026-03-14", one)
            .replace("2026-04-01", other)
    };
    let texts = [
        CLEAN.trim_end().to_owned(),
        format!("\u{feff}{CLEAN}\x1a"),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace(' ', "\u{a0}"),
        CLEAN.replace('\n', ",,\n\n  \n,,,,\n"),
        CLEAN.replace(',', ", ").replace(",  ", ", "),
        CLEAN.replace("4\n", "4,\n").replace("1\n", "1,\n"),
        CLEAN.replace('ü', "u\u{308}"),
        CLEAN.replace("id,name,amount,due", " ID ,Name, \"Amount (GBP)\",PAY BY"),
        CLEAN
            .replace("007", "=\"007\"")
            .replace("due\n", "due\n--,--,--,--\n"),
        format!("Claims, March\nId,4711\n\n{CLEAN}\u{feff}id,name,amount,due\n"),
        CLEAN.replace("1250.50", "\"£1,250.50\""),
        dated("3/14/2026", "4/1/2026"),
        dated("14/03/2026", "01/04/2026"),
        dated("14 Mar 2026", "1.4.2026"),
        with("|"),
        format!("sep=;\n{}", with(";").replace("1250.50", "1.250,50")),
    ];
    for file in texts {
        assert_eq!(read(&file, "in=claims/"), ENTRIES, "{file:?}");
    }

    let marked = format!("\u{feff}{}", with("\t"));
    let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(read(&utf_16, "in=claims/ encoding=cp1250"), ENTRIES);
    assert_fails(&read(&utf_16[2..], "in=claims/"), "not valid UTF-8");
    let legacy = encoding_rs::WINDOWS_1252.encode(CLEAN).0;
    assert_eq!(read(&legacy, "in=claims/ encoding=cp1252"), ENTRIES);
    assert_fails(&read(&legacy, "in=claims/"), "line 2*UTF-8*--encoding");
    assert_fails(&read(CLEAN, "in=claims/ encoding=cp1252"), "is UTF-8, not");
}

#[test]
fn a_mistake_is_reported_with_its_line_and_a_next_step() {
    let long = format!("id,name\n1,\"{}", "a\n".repeat(600_000));
    for (file, pattern) in [
        ("id,amount\n1,1.250", "line 2*different numbers*--locale"),
        ("id;amount\n1;2,5\n2;1.250", "line 3*different numbers"),
        ("id,due\n1,01/02/2026", "line 2*day or the month*cell B2"),
        (
            "id,name,amount\r\n\r\n1,\"a\r\nb\",5\r\n\n3,c,n/a",
            "line 6*not a number",
        ),
        ("id,amount\n1,$5", "line 2*must be in GBP"),
        ("id,amount\n1,5.1234", "line 2*2 decimal places*ROUND"),
        ("id,at\n1,2026-06-30 23:30", "not UTC*--utc-offset"),
        ("id,name\n4.00638E+12,a", "line 2*rounded by a spreadsheet"),
        ("id\n101.0\n102.0", "with a fraction*id=text"),
        ("id,name\n,a", "line 2*the empty cell"),
        (
            "id,name\n1,a\n\n2,\"b\n3,c\n",
            "line 4: a quote in the row is never closed",
        ),
        (
            "id,name\n1,\"Beta\n2,Bar \"Sole\" Ltd",
            "line 2*after its closing quote",
        ),
        (
            "id;name\n1;a\n2;\"Best\" Ltd",
            "line 3*after its closing quote",
        ),
        ("id,amount,name\n1,35,b\n2,1,250.00,", "line 3*has 4 cells"),
        (
            "id;name;due\n1;\"Beta;\n2;Screen 27\";",
            "line 2*like rows*name=text",
        ),
        (&long, "line 2: the row is longer"),
        ("id,amount\n1,12,5", "line 2: \"5\" is in column 3"),
        ("id,name\n1", "line 2: the row has 1 of"),
        ("id,Name,name\n1,2,3", "line 1: two columns"),
        ("id,note\n1,a", "\"note\" is not a field*--omit"),
        ("name\na", "the field id*--rename"),
        ("id,name,due\n1,a,\nname,id,due", "line 3*second header"),
        (
            "7,a,5\nid,name,amount\n8,b,6",
            "line 1*like data*--header-row 2",
        ),
        ("PK\x03\x04", "workbook"),
        ("[\n {\"id\": 1}]", "JSON array"),
        (
            "{\"id\":\"1\"}\n\n{\"id\":\"2\",\"id\":\"3\"}",
            "line 3*repeated",
        ),
        (" \n", "empty"),
    ] {
        assert_fails(&read(file, "in=claims/"), pattern);
    }
}

#[test]
fn every_row_is_read_refused_or_skipped() {
    let file = "Claims\n\nid,amount\nA-1,5\nA-1,x\nid,amount\nA-2,x\nA-3,7\nSum,12";
    let words = "in=claims/ skip=5 totals=skip";
    let mut reader = open(file, options(words)).unwrap();
    let outcomes = Vec::from_iter(
        reader
            .by_ref()
            .map(|it| it.map(|entry| entry.line).map_err(|error| error.line)),
    );
    assert_eq!(outcomes, [Ok(4), Err(Some(7)), Ok(8)]);

    assert_eq!(reader.skipped().count, 4);
    let want = [
        r#"line 1 is skipped as a title: "Claims""#,
        r#"line 5 is skipped on request: "A-1 | x""#,
        r#"line 6 is skipped as a repeated header: "id | amount""#,
        r#"line 9 is skipped as a subtotal: "Sum | 12""#,
    ];
    assert_eq!(reader.skipped().notes, want);
    assert_fails(&read(file, "in=claims/ skip=2"), "line 2 has no row");
}

#[test]
fn a_file_without_headings_loses_no_row() {
    let words = "in=bookings/ rename=1>day rename=2>text rename=3>amount";
    let file = "03.12.2026;Rent;-900,00\n04.12.2026;Power;-80,00";
    assert_fails(&read(file, words), "line 1*--header-row 0");
    let want = [
        r#"bookings/ {"amount":-900.00,"day":"2026-12-03","text":"Rent"}"#,
        r#"bookings/ {"amount":-80.00,"day":"2026-12-04","text":"Power"}"#,
    ];
    assert_eq!(read(file, &format!("{words} header=0")), want);

    let words = "rename=1>id rename=2>x";
    assert_fails(&read("a,b\nc,d", words), "line 1*--header-row 0");
    assert_eq!(read("a,b\nc,d", &format!("{words} header=0")).len(), 2);
}

#[test]
fn without_a_rulebook_a_column_is_text_unless_it_could_be_something_else() {
    let file = "ID;Zip;Net;Due;Day\n1;01234;5;14.03.2026;2026-03-14";
    assert_fails(&read(file, ""), "--types \"net=number,due=date\"");
    let want = r#"c/1 {"day":"2026-03-14","due":"14.03.2026","id":"1","net":5,"zip":"01234"}"#;
    assert_eq!(read(file, "net:number due:text"), [want]);
}

#[test]
fn a_cell_can_have_several_lines_or_even_a_table() {
    for (cell, words) in [
        ("1 High St, Bath\nSomerset, UK", ""),
        ("Main Street 5\nRome", ""),
        ("\nid;a;b\n2;3;4", ""),
        ("a\n2,b", "x:text"),
    ] {
        let want = format!(r#"c/1 {{"id":"1","x":{:?}}}"#, cell.trim());
        assert_eq!(read(format!("id,x\n1,\"{cell}\""), words), [want]);
    }
}

#[test]
fn a_key_can_have_several_columns_and_fields_can_be_renamed_or_omitted() {
    let file = ",Account,Day,Note,Note\n0,DE1,14.03.2026,a,b\n1,,15.03.2026,c,d";
    let entries = read(
        file,
        "key=account,day day:date omit=1 omit=note rename=5>memo",
    );
    let want = r#"c/DE1/2026-03-14 {"account":"DE1","day":"2026-03-14","memo":"b"}"#;
    assert_eq!(entries[0], want);
    assert_fails(&entries, "no key in the column \"account\" (cell B3)");

    assert_fails(&read("id,a\n1,2", "omit=b"), "no column is named \"b\"");
    assert_fails(&read("id,a,A\n1,2,3", "rename=a>b"), "two columns*number");
    assert_fails(&read("id\n1", "in=claims/9"), "does not begin with");
}

#[test]
fn json_lines_keep_their_digits_and_their_names() {
    let file = "\u{feff}# Exported\n{\"n\": 12345678901234567890.10, \"ID\": 17}\r\n\n{}";
    let entries = read(file, "");
    assert_eq!(entries[0], r#"c/17 {"ID":17,"n":12345678901234567890.10}"#);
    assert_fails(&entries, "line 4: the row has no key");

    let line = r#"{"a":1,"B":"x","secret":2}"#;
    let entries = read(line, "key=a,b omit=Secret rename=b>c");
    assert_eq!(entries, [r#"c/1/x {"a":1,"c":"x"}"#]);
    assert_fails(&read(line, "omit=d"), "no row has a field named \"d\"");
    assert_fails(&read(r#"{"id":101.0}"#, ""), "with a fraction");
    assert!(notes(line, "locale=de-DE").contains("--locale changes no value"));
}
