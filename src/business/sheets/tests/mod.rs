//! Reads files as people save them, and reads exports back.

pub(crate) mod declared;
mod forms;
mod layouts;
mod random;
mod rulebook;
mod values;

use std::io::Cursor;

use crate::{
    Entry, Fields, HEADINGS, Locale, Options, Reader, Spool, Totals, Writer, is_same_value,
};

const CLEAN: &str = "id,name,amount,due,zip\n\
                     007,J. Müller,1250.50,2026-03-14,01234\n\
                     8,\"Stone, Bert\",-80,2026-04-01,99999\n";
const ENTRIES: [&str; 2] = [
    r#"c/007 {"amount":1250.50,"due":"2026-03-14","id":"007","name":"J. Müller","zip":"01234"}"#,
    r#"c/8 {"amount":-80,"due":"2026-04-01","id":"8","name":"Stone, Bert","zip":"99999"}"#,
];

/// Parses options such as `locale=de amount:text`.
fn options(words: &str) -> Options {
    let mut options = Options {
        prefix: "c/".into(),
        key_column: "id".into(),
        ..Options::default()
    };
    for word in words.split_whitespace() {
        match (word.split_once('='), word.split_once(':')) {
            (Some(("locale", tag)), _) => options.layout.set_locale(tag.parse().expect(tag)),
            (Some(("key", names)), _) => options.key_column = names.into(),
            (Some(("omit", name)), _) => options.omitted.push(name.into()),
            (Some(("rename", pair)), _) => {
                let (name, new_name) = pair.split_once('>').expect(pair);
                options.renamed.push((name.into(), new_name.into()));
            }
            (Some(("offset", text)), _) => options.utc_offset = Some(text.parse().expect(text)),
            (Some(("sheet", name)), _) => options.layout.sheet = Some(name.into()),
            (Some(("totals", "skip")), _) => options.totals = Some(Totals::Skip),
            (Some(("totals", "keep")), _) => options.totals = Some(Totals::Keep),
            (Some((_, name)), _) => options.encoding = Some(name.parse().expect(name)),
            (None, pair) => {
                let (name, kind) = pair.expect(word);
                options.types.push((name.into(), kind.parse().expect(kind)));
            }
        }
    }
    options
}

/// Returns a line for each entry or error.
pub(crate) fn read(file: impl AsRef<[u8]>, words: &str) -> Vec<String> {
    let error = |error: crate::Error| format!("{error} -> {}", error.advice());
    let text = |it: Entry| String::from_utf8([it.key, it.value].join(&b' ')).expect("text");
    match Reader::open(Cursor::new(file.as_ref()), options(words)) {
        Ok(reader) => reader.map(|it| it.map_or_else(error, text)).collect(),
        Err(failed) => vec![error(failed)],
    }
}

/// Returns the notes about a file, one on each line.
pub(crate) fn notes(file: impl AsRef<[u8]>, words: &str) -> String {
    let reader = Reader::open(Cursor::new(file.as_ref()), options(words));
    reader.expect("a readable file").notes().join("\n")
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
        CLEAN
            .replace(',', separator)
            .replace(&format!("e{separator} B"), "e, B")
    };
    let utf_16 = |unit: fn(u16) -> [u8; 2], mark: &str| {
        Vec::from_iter(
            format!("{mark}{}", with("\t"))
                .encode_utf16()
                .flat_map(unit),
        )
    };
    let texts = [
        CLEAN.to_owned(),
        CLEAN.trim_end().to_owned(),
        format!("\u{feff}{CLEAN}"),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace(' ', "\u{a0}"),
        CLEAN.replace('\n', ",,\n\n  \n,,,,\n"),
        CLEAN.replace('ü', "u\u{308}"),
        CLEAN.replace("id,name,amount", " ID ,Name, \"AMOUNT\""),
        format!("Claims, March\nId,4711\n\n{CLEAN}id,name,amount,due,zip\n"),
        CLEAN
            .replace("1250.50", "\"1,250.50\"")
            .replace("-80", "−80"),
        CLEAN.replace("1250.50", "1.25050E+03"),
        CLEAN
            .replace("2026-03-14", "3/14/2026")
            .replace("2026-04-01", "4/1/2026"),
        CLEAN
            .replace("2026-03-14", "14/03/2026")
            .replace("2026-04-01", "01/04/2026"),
        CLEAN
            .replace("2026-03-14", "14 Mar 2026")
            .replace("2026-04-01", "1.4.2026"),
        with("|"),
        format!("sep=;\n{}", with(";").replace("1250.50", "1.250,50")),
        with(";").replace("1250.50", "1\u{a0}250,50"),
    ];
    let others = [
        utf_16(u16::to_le_bytes, "\u{feff}"),
        utf_16(u16::to_be_bytes, ""),
        encoding_rs::WINDOWS_1252.encode(CLEAN).0.into_owned(),
    ];
    for file in texts.map(String::into_bytes).into_iter().chain(others) {
        assert_eq!(read(&file, ""), ENTRIES, "{}", file.escape_ascii());
    }
}

#[test]
fn a_column_has_one_type_that_loses_nothing() {
    for (cells, words, want) in [
        ("1 02", "", r#""1" "02""#),
        (
            "1 12345678901234567890",
            "",
            r#""1" "12345678901234567890""#,
        ),
        (
            "007 12345678901234567890",
            "x:number",
            "7 12345678901234567890",
        ),
        (
            "0.1234567890123456789 -1,000.5",
            "",
            "0.1234567890123456789 -1000.5",
        ),
        ("1.5E-3 2E+2", "", "0.0015 200"),
        ("12E3 +4930123 1.2.3", "", r#""12E3" "+4930123" "1.2.3""#),
        ("1,234", "locale=en", "1234"),
        ("1,234 1.234", "locale=de_AT.UTF-8", "1.234 1234"),
        ("1'234.5", "locale=de-CH", "1234.5"),
        ("1,234 0,5", "", "1.234 0.5"),
        ("01/02/2026", "locale=en-US", r#""2026-01-02""#),
        ("01/02/2026", "locale=en-GB", r#""2026-02-01""#),
        ("01/02/2026", "x:text", r#""01/02/2026""#),
        (
            "2026/3/4 9999-12-31T10:00:00Z",
            "",
            r#""2026-03-04" "9999-12-31T10:00:00Z""#,
        ),
        ("2026.1.3", "", r#""2026.1.3""#),
        ("TRUE false", "", "true false"),
        ("[1.0,null]", "x:json", "[1.0,null]"),
    ] {
        let rows = cells.split(' ').map(|cell| format!("k;{cell}\n"));
        let entries = read(format!("id;x\n{}", String::from_iter(rows)), words);
        let want = want
            .split(' ')
            .map(|it| format!(r#"c/k {{"id":"k","x":{it}}}"#));
        assert_eq!(entries, Vec::from_iter(want));
    }
    assert_eq!(read("id,x\nk,1.234", ""), [r#"c/k {"id":"k","x":1.234}"#]);
    let spelled = read("ID,DUEDATE,Empty\nk,2026-01-02,", "dueDate:date");
    assert_eq!(spelled, [r#"c/k {"dueDate":"2026-01-02","id":"k"}"#]);
}

#[test]
fn a_mistake_is_reported_with_its_line_and_a_next_step() {
    let long = format!("id,x\n1,\"{}", "a\n".repeat(600_000));
    let cases: [(&[u8], &str); 22] = [
        (
            b"id;x\n1;1.234",
            r#"line 2, *"1.234" in the column "x" can be read as diff*--locale"#,
        ),
        (
            b"id,x\n1,\"1,234\"",
            "line 2, *different numbers*--types \"x=text\"",
        ),
        (
            b"id,x\n1,01/01/2026\n2,01/02/2026",
            "line 3, *column \"x\"*day or the month*--locale",
        ),
        (b"id,x\n1,1/2/26", "line 2, key \"c/1\": *not a date"),
        (b"id,x\n1,13/1/2026\n2,1/13/2026", "line 3, *not a date"),
        (
            b"id,x\r\n\r\n\"1\r\n\",5\r\n2,6\r\n3,n/a",
            "line 6, key \"c/3\": \"n/a\"*not a number",
        ),
        (b"id,x\n1,$5", "line 2*not a number"),
        (b"id,x\n4.00638E+12,a", "line 2*rounded by a spreadsheet"),
        (
            b"id,x\n1,a\n\n2,\"b\n3,c\n",
            "line 4: a quote in the row is never closed",
        ),
        (long.as_bytes(), "line 2: the row is longer"),
        (b"id,x\n1,12,5", "line 2: \"5\" is in column 3"),
        (b"id,x\n1", "line 2: the row has 1 of"),
        (b"id,x\n,a", "line 2: the row has no key"),
        (b"id,x\n1,5\nTotal,5", "line 3: *totals"),
        (b"id,X,x\n1,2,3", "line 1: two columns"),
        (
            b"Report for;ID;4711\n\nid;n;m\n1;2;3",
            "line 1: either this line or line 3*remove the title",
        ),
        (
            b"nr;x\n1;2",
            "no column is named \"id\"*\"nr\", \"x\"*--key-column",
        ),
        (
            b"id,x\n1,\xc3\xbc\n2,M\xfcller",
            "line 3: the text is not valid UTF-8*--encoding",
        ),
        (b"PK\x03\x04", "workbook"),
        (b"[\n {\"id\": 1}]", "JSON array"),
        (
            b"{\"id\":1}\n\n{\"id\":2,\"a\":{\"b\":1,\"b\":2}}",
            "line 3, key \"c/2\"*repeated",
        ),
        (b" \n", "empty"),
    ];
    for (file, pattern) in cases {
        assert_fails(&read(file, ""), pattern);
    }
}

#[test]
fn a_table_that_is_hidden_in_a_cell_stays_a_cell() {
    let entries = read("id,x\n1,\"\nid;a;b\n2;3;4\"\n", "");
    assert_eq!(entries, [r#"c/1 {"id":"1","x":"id;a;b\n2;3;4"}"#]);
}

#[test]
fn a_file_that_would_silently_lose_digits_or_rows_is_rejected() {
    for (file, words, why) in [
        ("id,a,b\n1,\"12,50\",1.250", "", "different numbers"),
        ("id,a,b\n1,\"Weber,10\n2,\"Stone\",20", "", "text follows"),
        ("id,a\n1,4.00638E+12", "a:text", "rounded"),
    ] {
        assert!(read(file, words)[0].contains(why), "{file}");
    }
    let unnamed = read(",id,a,b\n0,1,x,y\n1,2,ID,z", "");
    assert!(unnamed[0].starts_with("line 2: ") && unnamed[0].contains("no name"));
}

#[test]
fn a_legacy_encoding_other_than_the_western_one_must_be_named() {
    let text = "id,x\n1,Проверка кодировки файла\n";
    let file = encoding_rs::WINDOWS_1251.encode(text).0;
    assert!(read(&file, "")[0].ends_with("--encoding windows-1251"));
    assert_eq!(read(&file, "encoding=cp1251"), read(text, ""));
}

#[test]
fn text_in_another_encoding_is_refused_with_its_place() {
    let cases: [(&[u8], &str); 5] = [
        (b"id,x\n1,M\xfcller\n2,S\xc3\xb8n", "cell B3"),
        (
            b"id,x\n1,M\xfcller\n2,M\xc3\xbcller",
            "\"Müller\" in UTF-8*cell B3",
        ),
        (b"id,x\n1,M\xfcller\n\xef\xbb\xbf2,a", "cell A3"),
        (b"id,x\n1,M\x81ller S\x9bn", "not valid windows*cell B2"),
        (
            b"{\"id\":\"M\xfcller\",\"x\":\"M\xc3\xbcller\"}",
            "line 1*in UTF-8",
        ),
    ];
    for (file, pattern) in cases {
        assert_fails(&read(file, "encoding=cp1250"), pattern);
        assert_fails(&read(file, "encoding=cp1252"), pattern);
        assert_fails(&read(file, ""), "--encoding");
    }
}

#[test]
fn a_cell_that_is_utf_8_by_accident_can_be_confirmed() {
    let text = "id,x\n1,SPÓŁKA";
    let file = encoding_rs::WINDOWS_1250.encode(text).0;
    let mut saved = options("");
    saved.layout.encoding = "cp1250".parse().ok();
    let error = Reader::open(Cursor::new(&file), saved).err().unwrap();
    assert!(error.advice().ends_with("--encoding windows-1250"));

    assert_eq!(read(&file, "encoding=cp1250"), read(text, ""));
    assert!(notes(&file, "encoding=cp1250").contains("SPÓŁKA"));
}

#[test]
fn no_option_or_column_of_an_export_or_json_lines_is_silently_ignored() {
    assert!(notes("{\"id\":1}", "locale=de-DE").contains("--locale"));
    assert!(notes("key,value.id\n1,2", "totals=skip").contains("--totals"));
    assert_eq!(notes("key,value.id\n1,2", "locale=de-DE"), "");
    assert_fails(&read("key,value.id,Key\n1,2,3", ""), "two columns");
}

#[test]
fn json_lines_keep_their_digits_and_their_names() {
    let file = "\u{feff}{\"n\": 12345678901234567890.10, \"ID\": 17}\r\n\n{\"id\":\"\\u00fc\"}\n{}";
    let entries = read(file, "");
    assert_eq!(entries[0], r#"c/17 {"ID":17,"n":12345678901234567890.10}"#);
    assert_eq!(entries[1], r#"c/ü {"id":"ü"}"#);
    assert!(entries[2].starts_with("line 4: the row has no key"));
}

fn export(values: &[Vec<u8>], locale: Locale) -> String {
    let (mut fields, mut writer) = (Fields::default(), Writer::new(locale, |_| false));
    values.iter().for_each(|it| fields.learn(it));
    HEADINGS.iter().for_each(|it| writer.cell(it.as_bytes()));
    fields.write_headings(&mut writer);
    writer.end_row();
    for value in values {
        for cell in ["-1", "1", "1", "", "", "", "present"] {
            writer.cell(cell.as_bytes());
        }
        fields.write(value, &mut writer);
        writer.end_row();
    }
    writer.take()
}

#[test]
fn an_export_has_numbers_in_the_form_of_its_locale() {
    let values = [br#"{"sum": -1250.50, "zip": "12345", "note": "=1+1"}"#.to_vec()];
    for (tag, want) in [
        ("en-US", r#""","'=1+1","-1250.50","'12345""#),
        ("de-DE", r#""";"'=1+1";"-1250,50";"'12345""#),
        ("de-CH", r#""";"'=1+1";"-1250.50";"'12345""#),
    ] {
        let file = export(&values, tag.parse().expect(tag));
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
        let options = Options {
            key_column: "key".into(),
            ..options(words)
        };
        let file = export(&values, tag.parse().expect(tag));
        let reader = Reader::open(Cursor::new(file), options).expect("an export");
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
fn a_spool_returns_its_entries_with_their_marks() {
    let entry = |line: u64| Entry {
        line,
        key: line.to_string().into(),
        written_key: None,
        value: vec![7; 400 * line as usize],
        edit: None,
        untyped_value: (line == 1).then(|| vec![8; 3]),
        exported_version: line.checked_sub(1),
        hidden_fields: vec!["total".into(); line as usize % 3],
    };
    let mut spool = Spool::new().expect("a temporary file");
    let offsets = [0, 1, 2].map(|line| spool.push(&entry(line)).expect("room"));
    spool.flush().expect("room");
    spool.mark(offsets[1], 9).expect("room");
    assert_eq!(spool.get(offsets[2]).expect("readable").entry, entry(2));
    let all = spool.iter().map(|it| it.expect("readable"));
    let all = Vec::from_iter(all.map(|it| (it.offset, it.mark, it.entry)));
    let want = [0, 1, 2].map(|n| (offsets[n], [0, 9, 0][n], entry(n as u64)));
    assert_eq!(all, want);
}
