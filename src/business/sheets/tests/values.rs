//! Shows values, and finds, pastes and imports them again.

use std::io::{Cursor, Write};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use calamine::{Data, Reader as _, Xlsx};
use consortium_rulebook::{Field, Rulebook, Space};
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rust_xlsxwriter::{Format, Workbook};
use serde_json::json;

use super::exports::export;
use super::{assert_fails, open, read_with};
use crate::date::Order;
use crate::declared::column_kind;
use crate::json::object;
use crate::{Entry, ListColumn, ListWriter, Locale, Notation, Options, Zone, is_same_value};

static RULEBOOK: LazyLock<Rulebook> = LazyLock::new(|| Rulebook::parse(RULEBOOK_TEXT).unwrap());

const RULEBOOK_TEXT: &str = r#"
edition = 2
members = ["alice", "bob"]
labels = { alice = "North Wholesale", bob = "Łódź Works" }

[spaces.bills]
owner = "alice"
key = "{id}"

[spaces.bills.fields]
id = "text"
remark = { type = "text", label = "Changed", optional = true }
count = { type = "integer", optional = true }
net = { type = "decimal", places = 2, unit = "USD", optional = true }
rate = { type = "decimal", unit = "%", optional = true }
area = { type = "decimal", unit = "m²", optional = true }
is_paid = { type = "boolean", optional = true }
due = { type = "date", label = "Pay by", optional = true }
sent = { type = "time", optional = true }
status = { one_of = ["due", "paid"], labels = { due = "Open", paid = "Settled" }, optional = true }
payer = { type = "member", optional = true }
former = { refers_to = "bills", optional = true }
scan = { type = "document", optional = true }
items = { lines = { work = "text", hours = "decimal" }, optional = true }
"#;
const REGIONAL: &str = "en-US en-GB en-DE en-IN en-CA en-ZA de-AT de-CH fr-CA fr-CH es-MX es-PR \
                        pt-PT zh-TW sr-Latn ar-EG ar-MA fil yue es-419";
const ZONES: [&str; 6] = [
    "UTC",
    "Europe/London",
    "America/St_Johns",
    "Australia/Lord_Howe",
    "Pacific/Kiritimati",
    "Asia/Kolkata",
];

/// Returns every language of two letters that has data, and some regions.
fn locales() -> Vec<Locale> {
    let codes = ('a'..='z').flat_map(|one| ('a'..='z').map(move |two| format!("{one}{two}")));
    let regional = REGIONAL.split(' ').map(|tag| tag.parse().expect(tag));
    let languages = codes.filter_map(|code| code.parse().ok());
    languages.chain(regional).collect()
}

fn field(name: &str) -> &'static Field {
    RULEBOOK.spaces()[0].field(name).expect(name)
}

/// Checks that `shown` is read as `stored`, and that a search for it finds that value.
#[track_caller]
fn assert_means(notation: &Notation, field: &Field, shown: &str, stored: &str, locale: Locale) {
    let read = notation.read_cell("", column_kind(&field.kind), Some(field), shown, false);
    let read = read.unwrap_or_else(|problem| panic!("{locale}: {problem}"));
    assert_eq!(read.trim_matches('"'), stored, "{locale}: {shown}");

    let words = notation.words(shown);
    let is_found = words.iter().all(|word| notation.shows(field, stored, word));
    assert!(is_found, "{locale}: {shown} as {words:?}");
}

#[test]
fn a_locale_has_the_conventions_of_unicode_or_is_refused() {
    for (tag, separator, decimal, order) in [
        ("en_US.UTF-8", b',', '.', Some(Order::MonthFirst)),
        ("en-GB", b',', '.', Some(Order::DayFirst)),
        ("en-DE", b';', ',', Some(Order::DayFirst)),
        ("en-PR", b',', '.', None),
        ("es-PR", b',', '.', Some(Order::MonthFirst)),
        ("de-ch", b';', '.', Some(Order::DayFirst)),
        ("no", b';', ',', Some(Order::DayFirst)),
        ("sv", b';', ',', None),
    ] {
        let locale: Locale = tag.parse().expect(tag);
        let found = (locale.separator, locale.decimal, locale.order);
        assert_eq!(found, (separator, decimal, order), "{tag}");
    }
    for tag in ["", "und", "xx", "xx-DE", "german", "de-"] {
        assert!(tag.parse::<Locale>().is_err(), "{tag}");
    }
}

#[test]
fn a_value_is_shown_with_its_label_and_unit_and_other_spellings_are_read() {
    let zone: Zone = "Europe/London".parse().unwrap();
    let notation = |tag: &str| Notation::new(tag.parse().ok(), zone.clone(), Some(&RULEBOOK));
    for (tag, name, stored, shown) in [
        ("de", "net", "-12345e-1", "-1.234,50 USD"),
        ("en-IN", "area", "1234567", "12,34,567 m²"),
        ("", "rate", "19", "19%"),
        ("en-GB", "count", "2027", "2027"),
        ("en-US", "due", "2027-01-31", "Jan 31, 2027"),
        ("en-GB", "sent", "2027-05-31T23:30:59Z", "1 Jun 2027, 00:30"),
        ("", "sent", "2027-05-31T23:30:59Z", "2027-06-01 00:30"),
    ] {
        assert_eq!(notation(tag).show(field(name), stored), shown);
    }

    for (tag, name, cell, stored) in [
        ("", "payer", "NORTH WHOLESALE", Some("alice")),
        ("", "status", "open", Some("due")),
        ("", "net", "($1,250.50)", Some("-1250.50")),
        ("", "net", "£5", None),
        ("", "net", "5%", None),
        ("", "count", "19%", None),
        ("", "net", "1.250", None),
        ("fr-FR", "net", "1.250", None),
        ("fr-CH", "net", "1.250", None),
        ("de-CH", "net", "1,250", None),
        ("de-DE", "net", "1.250", Some("1250")),
        ("fr-FR", "net", "1 250", Some("1250")),
        ("fr-FR", "net", "1.250,50", Some("1250.50")),
        ("ar-EG", "net", "١٬٢٥٠٫٥", Some("1250.5")),
        ("de", "due", "4. Mrz 26", Some("2026-03-04")),
        ("es", "due", "4 de marzo de 2026", Some("2026-03-04")),
        ("en-PR", "due", "03/04/2026", None),
        ("ar-SA", "due", "14/03/1447", None),
        ("th-TH", "due", "2569-03-14", None),
        ("", "sent", "2027-03-28 01:30", None),
        ("", "sent", "2027-10-31 01:30", None),
    ] {
        let field = field(name);
        let read = notation(tag).read_cell("", column_kind(&field.kind), Some(field), cell, false);
        let read = read.as_deref().ok().map(|json| json.trim_matches('"'));
        assert_eq!(read, stored, "{tag}: {cell}");
    }
}

#[test]
fn a_search_ignores_case_accents_and_the_form_of_punctuation() {
    let notation = Notation::new("en-GB".parse().ok(), Zone::default(), None);
    for (search, text, is_found) in [
        ("ΚΩΣ", "Κώστας", true),
        ("ışık", "IŞIK", true),
        ("HAUPTSTRASSE", "Hauptstraße", true),
        ("lodz", "Łódź", true),
        ("tromso", "Tromsø", true),
        ("laeso", "Læsø", true),
        ("miller's", "Miller’s", true),
        ("кот", "кит", false),
        ("กิน", "กัน", false),
    ] {
        assert_eq!(notation.words(search)[0].is_in(text), is_found, "{search}");
    }
}

#[test]
fn whatever_is_shown_is_read_and_found_in_every_locale() {
    let mut values = Vec::from(
        [
            ("net", "-1234567.50"),
            ("net", "1250.00"),
            ("rate", "19.125"),
            ("area", "1250"),
            ("is_paid", "false"),
            ("status", "paid"),
            ("payer", "bob"),
        ]
        .map(|(name, stored)| (name, stored.to_owned())),
    );
    for month in 1..=12 {
        values.push(("due", format!("2027-{month:02}-{:02}", 13 - month)));
        for hour in [month - 1, month + 11] {
            values.push(("sent", format!("2027-{month:02}-02T{hour:02}:05:00+05:30")));
        }
    }

    let zone: Zone = "Asia/Kolkata".parse().unwrap();
    for locale in locales() {
        let notation = Notation::new(Some(locale), zone.clone(), Some(&RULEBOOK));
        for (name, stored) in &values {
            let field = field(name);
            assert_means(
                &notation,
                field,
                &notation.show(field, stored),
                stored,
                locale,
            );
        }
    }
}

/// Prints what the page shows for each notation on its input, and what it reads from that.
const PAGE: &str = r#"
const notations = JSON.parse(await (await import("node:stream/consumers")).text(process.stdin));
for (const notation of notations) {
  globalThis.fetch = async () => ({ json: () => notation });
  const page = await import(`${process.argv[1]}?${notation.locale}`);
  const time = new Date("2027-09-06T23:05:00Z");
  const shown = [
    page.amount("-1234567.5", { places: 2, unit: "USD" }), page.amount("1250.125", { unit: "%" }),
    page.dayInWords("2027-09-06"), page.timeInWords(time, false), page.timeInWords(time, true),
    page.amount("1250", { unit: "m²" }),
  ];
  const read = [
    page.readAmount(shown[0], { unit: "USD" }), page.readAmount(shown[1], { unit: "%" }),
    page.readDay(shown[2]), page.readTime(shown[3]), page.readTime(shown[4]),
  ];
  console.log(JSON.stringify([shown, read.map(String)]));
}"#;

#[test]
fn the_page_shows_and_reads_what_the_desk_does() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../desk/page/locale.js");
    let mut node = Command::new("node");
    node.args(["--input-type=module", "--eval", PAGE, script]);
    let node = node.env("TZ", "Europe/London").stdin(Stdio::piped());
    let mut node = node.stdout(Stdio::piped()).spawn().expect("Node.js");

    let locales = locales();
    let notations = locales.iter().map(|locale| {
        json!({"locale": locale, "time_zone": "Europe/London", "conventions": locale.conventions()})
    });
    let input = json!(Vec::from_iter(notations)).to_string();
    let written = node.stdin.take().unwrap().write_all(input.as_bytes());
    let output = String::from_utf8(node.wait_with_output().unwrap().stdout).unwrap();
    written.unwrap();
    assert_eq!(output.lines().count(), locales.len());

    let time = "2027-09-07T00:05:00+01:00";
    let values = [
        ("net", "-1234567.50"),
        ("rate", "1250.125"),
        ("due", "2027-09-06"),
        ("sent", time),
        ("sent", time),
        ("area", "1250"),
    ];
    for (locale, line) in locales.into_iter().zip(output.lines()) {
        let [shown, read]: [Vec<String>; 2] = serde_json::from_str(line).unwrap();
        let local = &time[..16];
        let expected = ["-1234567.50", "1250.125", "2027-09-06", local, local];
        assert_eq!(read, expected, "{locale}: {shown:?}");

        let notation = Notation::new(Some(locale), "Europe/London".parse::<Zone>().ok(), None);
        for (index, (name, stored)) in values.into_iter().enumerate() {
            let field = field(name);
            assert_means(&notation, field, &shown[index], stored, locale);
            if [2, 3, 5].contains(&index) {
                assert_eq!(shown[index], notation.show(field, stored), "{locale}");
            }
        }
    }
}

/// Returns the JSON of a value, often one that a spreadsheet cannot hold.
fn random_value(field: &Field, rng: &mut ChaCha8Rng) -> String {
    let any = |options: &str, rng: &mut ChaCha8Rng| {
        let options = Vec::from_iter(options.split('|'));
        (*options.choose(rng).unwrap()).to_owned()
    };
    let number = rng.random_range(-99_999..99_999);
    let text = match &*field.name {
        "count" => return any(&format!("{number}|5e2|0|9007199254740993"), rng),
        "net" => {
            return any(
                &format!("{number}.50|{number}|-0.0|1234567890123456.78"),
                rng,
            );
        }
        "rate" | "area" => return any(&format!("{number}.125|1e-20|0.123456789012345"), rng),
        "is_paid" => return any("true|false", rng),
        "scan" => {
            return json!({"name": "a.pdf", "sha256": "00".repeat(32), "size": 1}).to_string();
        }
        "items" => return any(r#"[]|[{"hours":1.50,"work":"=A1"}]"#, rng),
        "status" => any("due|paid", rng),
        "payer" => any("alice|bob", rng),
        "former" => any("007|1e3", rng),
        "due" => any(
            "2027-01-02|1900-02-28|1900-03-01|0001-01-01|9999-12-31",
            rng,
        ),
        "sent" if rng.random() => {
            let time = jiff::Timestamp::from_second(rng.random_range(-3 << 30..4 << 30));
            time.unwrap().to_string()
        }
        "sent" => any(
            "2027-10-31T01:30:00+00:00|2027-01-01T00:00:00.000Z|2027-06-01T23:59:59.9999-03:30|\
             9999-12-31T23:59:59Z",
            rng,
        ),
        _ => {
            let pieces = " |\r\n|\n|\t|\u{a0}|\u{1}|=|'|\"|,|;|007|1.250|Mai|TRUE|e\u{308}|😀|\
                          _x000D_|<r>|json:|hex:|(private)|… (truncated)|T00:00:00";
            String::from_iter((0..rng.random_range(0..4)).map(|_| any(pieces, rng)))
        }
    };
    json!(text).to_string()
}

fn random_record(space: &Space, id: usize, rng: &mut ChaCha8Rng) -> String {
    let mut fields = vec![format!(r#""id":"{id:03}""#)];
    for field in &space.fields[1..] {
        match rng.random_range(0..8) {
            0 => {}
            1 => fields.push(format!(r#""{}":null"#, field.name)),
            _ => fields.push(format!(r#""{}":{}"#, field.name, random_value(field, rng))),
        }
    }
    format!("{{{}}}", fields.join(","))
}

/// Returns `record` with another value in one field.
fn with(record: &str, name: &str, json: Option<&str>) -> String {
    let mut fields = object(record).unwrap();
    match json {
        Some(json) => fields.insert(name.into(), serde_json::from_str(json).unwrap()),
        None => fields.remove(name),
    };
    serde_json::to_string(&fields).unwrap()
}

fn workbook_of(fields: &[&Field], zone: &Zone, records: &[impl AsRef<str>]) -> Vec<u8> {
    let mut columns = Vec::from_iter(fields.iter().copied().map(ListColumn::Field));
    columns.push(ListColumn::Changed);
    let mut writer =
        ListWriter::new(Some(&RULEBOOK), &RULEBOOK.spaces()[0], &columns, zone).unwrap();
    for (id, record) in records.iter().enumerate() {
        let values = object(record.as_ref()).unwrap();
        let cell_in = |column: ListColumn<'_>| {
            let ListColumn::Field(field) = column else {
                return Ok(r#""2027-01-01T10:00:00.000001Z""#.into());
            };
            let value = values.get(&field.name);
            Ok(value.map_or("null", |value| value.get()).into())
        };
        writer.push(&format!("{id:03}"), None, cell_in).unwrap();
    }
    writer.finish(&[]).unwrap()
}

/// Saves the first sheet again like a spreadsheet, with `text` typed into one cell.
fn typed_into(file: &[u8], place: (usize, usize), text: &str) -> Vec<u8> {
    let (_, cells) = Xlsx::new(Cursor::new(file)).unwrap().worksheets().remove(0);
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    let as_time = Format::new().set_num_format("dd/mm/yyyy hh:mm");
    for (row, column, data) in cells.cells() {
        let [y, x] = [row as u16, column as u16];
        let written = if (row, column) == place {
            sheet.write_string(y.into(), x, text)
        } else if let Data::Float(number) = data {
            sheet.write_number(y.into(), x, *number)
        } else if let Data::DateTime(time) = data {
            sheet.write_number_with_format(y.into(), x, time.as_f64(), &as_time)
        } else {
            sheet.write_string(y.into(), x, data.to_string().replace("\r\n", "\n"))
        };
        written.unwrap();
    }
    workbook.save_to_buffer().unwrap()
}

/// Returns the command line's export, with `text` typed into the column `name` of one row.
fn csv_of(locale: Locale, records: &[String], typed: Option<(usize, &str, &str)>) -> Vec<u8> {
    let file = export(records, locale, |id| format!("bills/{id:03}")).into_bytes();
    let Some((edited, name, text)) = typed else {
        return file;
    };
    let mut reader = csv::ReaderBuilder::new();
    let reader = reader.delimiter(locale.separator).has_headers(false);
    let mut rows: Vec<Vec<String>> = reader
        .from_reader(&file[..])
        .deserialize()
        .flatten()
        .collect();
    let column = rows[0]
        .iter()
        .position(|cell| *cell == format!("value.{name}"));
    rows[edited + 1][column.unwrap()] = text.into();

    let mut writer = csv::WriterBuilder::new();
    let mut writer = writer.delimiter(locale.separator).from_writer(Vec::new());
    for row in rows {
        writer.write_record(row).unwrap();
    }
    writer.into_inner().unwrap()
}

fn options(locale: Locale, zone: &Zone) -> Options {
    let mut options = Options {
        prefix: "bills/".into(),
        key_column: "key".into(),
        is_key_column_default: true,
        rulebook: Some(RULEBOOK.clone()),
        utc_offset: Some(zone.clone()),
        ..Options::default()
    };
    options.layout.set_locale(locale);
    options
}

fn plain_options() -> Options {
    options(Locale::COMMAS, &Zone::default())
}

/// Returns a workbook with one record, in UTC.
fn workbook_with(names: &[&str], record: &str) -> Vec<u8> {
    let fields = Vec::from_iter(names.iter().map(|name| field(name)));
    workbook_of(&fields, &Zone::default(), &[record])
}

fn imported(file: &[u8], options: Options) -> Vec<Result<Entry, String>> {
    let reader = open(file, options).unwrap();
    Vec::from_iter(reader.map(|entry| entry.map_err(|error| error.to_string())))
}

#[test]
fn an_export_changes_only_what_was_edited() {
    const RECORDS: usize = 12;
    let space = &RULEBOOK.spaces()[0];
    let locales = locales();

    for seed in 0..60 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let locale = *locales.choose(rng).unwrap();
        let zone: Zone = ZONES.choose(rng).unwrap().parse().unwrap();
        let notation = Notation::new(Some(locale), zone.clone(), Some(&RULEBOOK));
        let records = Vec::from_iter((0..RECORDS).map(|id| random_record(space, id, rng)));

        // A person types a new value as their list would show it, or clears the cell.
        let sent = notation.read_cell("", crate::Kind::Date, None, "2028-07-04 00:30", false);
        let sent = sent.unwrap();
        let edits = [
            ("remark", Some(r#""new""#)),
            ("count", Some("123456")),
            ("net", Some("-123456.70")),
            ("rate", Some("19")),
            ("area", Some("1250")),
            ("is_paid", Some("true")),
            ("due", Some(r#""2028-03-04""#)),
            ("sent", Some(sent.as_str())),
            ("status", Some(r#""paid""#)),
            ("payer", Some(r#""bob""#)),
            ("former", Some(r#""001""#)),
            ("net", None),
        ];
        let (name, json) = edits[seed as usize % edits.len()];
        let field = field(name);
        let text = json.map(|json| notation.show(field, json.trim_matches('"')));
        let text = text.unwrap_or_default();
        let row = rng.random_range(0..RECORDS);
        let mut edited = records.clone();
        edited[row] = with(&records[row], name, json);

        let mut shown = vec![field];
        shown.extend(
            space
                .fields
                .iter()
                .filter(|other| *other != field && rng.random_bool(0.8)),
        );
        let workbook = workbook_of(&shown, &zone, &records);
        for (file, expected) in [
            (csv_of(locale, &records, None), &records),
            (csv_of(locale, &records, Some((row, name, &text))), &edited),
            (typed_into(&workbook, (row + 1, 1), &text), &edited),
            (workbook, &records),
        ] {
            let entries = imported(&file, options(locale, &zone));
            assert_eq!(entries.len(), RECORDS, "seed {seed}");
            for (id, entry) in entries.into_iter().enumerate() {
                let entry = entry.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                assert_eq!(
                    entry.key,
                    format!("bills/{id:03}").as_bytes(),
                    "seed {seed}"
                );
                let value = match &entry.edit {
                    Some(edit) => edit.apply(records[id].as_bytes()).unwrap().0,
                    None => entry.value,
                };

                // A workbook shows `null` as an empty cell, so clearing it changes nothing.
                let is = |record: &str| is_same_value(&value, record.as_bytes());
                let was_null = json.is_none() && records[id].contains(r#""net":null"#);
                assert!(
                    is(&expected[id]) || (was_null && is(&records[id])),
                    "seed {seed}, {locale}: {} is not {}",
                    String::from_utf8_lossy(&value),
                    expected[id]
                );
            }
        }
    }
}

#[test]
fn an_old_workbook_undoes_no_change_and_loses_no_long_text() {
    let long = "Ж".repeat(40_000);
    let old = format!(r#"{{"count":1,"id":"000","items":[],"net":500,"remark":"{long}"}}"#);
    let file = workbook_with(&["id", "count", "net", "remark", "items"], &old);
    let typed = |column, text: &str| {
        let file = typed_into(&file, (1, column), text);
        imported(&file, plain_options()).remove(0)
    };

    let newer = with(&old, "net", Some("650"));
    let applied = |column, text| {
        let edit = typed(column, text).unwrap().edit.unwrap();
        assert!(!edit.is_whole);
        let (value, _) = edit.apply(newer.as_bytes())?;
        String::from_utf8(value).ok()
    };
    assert_eq!(applied(2, "1"), Some(newer.clone()));
    assert_eq!(applied(2, "2"), Some(with(&newer, "count", Some("2"))));
    assert_eq!(applied(3, "650"), Some(newer.clone()));
    assert_eq!(applied(3, "700"), None);

    // Neither a new record nor an edit can come from a cell that does not show its whole value.
    for (column, text) in [
        (1, "001"),
        (4, "Ж… (truncated)"),
        (5, "3"),
        (6, "2027-01-02"),
    ] {
        assert!(typed(column, text).is_err(), "{text}");
    }
}

#[test]
fn a_copied_row_becomes_a_record_only_with_all_its_columns() {
    let file = workbook_with(&["id", "count"], r#"{"count":1,"id":"000"}"#);
    let file = typed_into(&file, (1, 1), "001");

    let entry = imported(&file, plain_options()).remove(0).unwrap();
    assert_eq!(entry.key, b"bills/001");
    assert_eq!(entry.value, br#"{"count":1,"id":"001"}"#);
    assert_eq!(entry.exported_version, Some(0));

    let mut options = plain_options();
    let other = RULEBOOK_TEXT.replace("count =", "pieces =");
    options.rulebook = Some(Rulebook::parse(&other).unwrap());
    assert!(imported(&file, options)[0].is_err());
}

#[test]
fn a_column_that_was_added_to_a_workbook_is_refused_unless_it_is_omitted() {
    let file = workbook_with(&["id"], r#"{"id":"000"}"#);
    let file = typed_into(&typed_into(&file, (0, 2), "Notes"), (1, 2), "Call them");

    let mut options = plain_options();
    assert_fails(
        &read_with(&file, options.clone()),
        "line 2*--omit \"Notes\"",
    );
    options.omitted.push("notes".into());
    assert_eq!(read_with(&file, options), [r#"bills/000 {"id":"000"}"#]);
}

#[test]
fn a_workbook_without_its_stamps_or_with_an_edited_key_is_refused() {
    let file = workbook_with(&["id"], r#"{"id":"000"}"#);

    let other_key = typed_into(&file, (1, 0), "OTHER");
    assert!(imported(&other_key, plain_options())[0].is_err());

    let options = Options {
        prefix: "bills/".into(),
        rulebook: Some(RULEBOOK.clone()),
        omitted: vec!["key".into()],
        ..Options::default()
    };
    let unstamped = typed_into(&file, (0, 3), "");
    let error = open(unstamped, options).err().unwrap();
    assert!(
        matches!(*error.problem, crate::Problem::Unstamped),
        "{error}"
    );
}
