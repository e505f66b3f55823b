//! Tests filters, searches, order and workbooks on tables in memory.

use std::io::Cursor;

use bytes::Bytes;
use calamine::{Data, Reader, Xlsx};
use consortium_client::entries::{Hidden, HiddenField};
use consortium_sheets::ListColumn;

use super::column::time_of;
use super::conditions::Verdict;
use super::*;
use crate::mirror::section::Matches;
use crate::spaces::short_key;

const RULEBOOK: &str = r#"
[spaces.bills]
owner = "alice"

[spaces.bills.fields]
status = { one_of = ["due", "paid"] }
is_urgent = "boolean"
day = "date"
sent = "time"
remark = "text"
"#;

fn table_of(rows: impl IntoIterator<Item = Row>) -> Table {
    let mut table = Table::default();
    for row in rows {
        table.insert(Arc::new(row), usize::MAX);
    }
    table
}

fn whole(rulebook: &ActiveRulebook) -> View<'_> {
    let grant = toml::from_str("read = ['*']").unwrap();
    View::new(&grant, Right::Read, rulebook, "bills").unwrap()
}

fn select(filters: &str, sort: &str, offset: usize, limit: usize) -> Selection {
    Selection {
        filters: filters.split_whitespace().map(Into::into).collect(),
        sort: sort.into(),
        offset,
        limit,
        ..Selection::default()
    }
}

fn find<'a>(
    table: &Table,
    selection: &'a Selection,
    rulebook: &'a ActiveRulebook,
    view: &'a View<'a>,
) -> Found<'a> {
    let conditions = Conditions::of(selection, rulebook, view, table)
        .ok()
        .unwrap();
    let column = match selection.sort.trim_start_matches('-') {
        "" => Column::Key,
        name => Column::named(name, view).ok().unwrap(),
    };
    Found::in_sections(table.sections(&conditions.range), conditions, column)
}

#[test]
fn a_filter_compares_only_with_a_value_of_its_fields_type() {
    let rulebook = ActiveRulebook::parse(RULEBOOK).unwrap();
    let view = &whole(&rulebook);
    let cases = [
        ("status:eq:due", true),
        ("status:ne:Due", false),
        ("status:contains:du", true),
        ("is_urgent:eq:false", true),
        ("is_urgent:eq:yes", false),
        ("day:lt:2028-02-29", true),
        ("day:lt:1960-02-29", true),
        ("day:lt:2027-02-29", false),
        ("day:lt:2027-2-1", false),
        ("day:lt:31.01.2027", false),
        ("day:starts:2027", true),
        ("sent:ge:2027-01-31T09:30:00Z", true),
        ("sent:ge:yesterday", false),
        ("_time:ge:yesterday", false),
        ("remark:eq:yesterday", true),
    ];
    for (filter, is_valid) in cases {
        let selection = select(filter, "", 0, 1);
        let conditions = Conditions::of(&selection, &rulebook, view, &Table::default());
        assert_eq!(conditions.is_ok(), is_valid, "{filter}");
    }
}

/// Returns the rulebook with a private amount, and a table in which only bill 1 has a readable one.
fn beside(other: Row) -> (ActiveRulebook, Table) {
    let text = format!("{RULEBOOK}net = {{ type = 'integer', readers = ['alice'] }}");
    let rulebook = ActiveRulebook::parse(text).unwrap();
    let readable = Row::with_fields("bills/1", r#"{"status":"due","net":5}"#);
    (rulebook, table_of([readable, other]))
}

#[test]
fn a_sum_that_lacks_a_value_is_shown_only_as_a_partial_one() {
    let paid = r#"{"status":"paid"}"#;
    let hiding = |reason| {
        let mut row = Row::with_fields("bills/7", paid);
        row.hidden_fields.push(HiddenField::new("net", reason));
        row
    };

    for (other, lack) in [
        (hiding(Hidden::NotParty), Lack::Private),
        (hiding(Hidden::Forgotten), Lack::Erased),
        (hiding(Hidden::NoKey), Lack::Unavailable),
        (hiding(Hidden::Unavailable), Lack::Unavailable),
        (Row::in_breach("bills/7", paid), Lack::Breach),
    ] {
        let (rulebook, table) = beside(other);
        let view = &whole(&rulebook);
        for (filters, count, known_count, sum) in [
            ("", Some(2), 2, None),
            ("net:empty", None, 0, None),
            ("net:ne:9", None, 1, None),
            ("net:gt:1 status:eq:due", Some(1), 1, Some("5")),
        ] {
            let selection = select(filters, "", 0, 9);
            let sums = find(&table, &selection, &rulebook, view).sums();
            let shown = sums.show(view).remove("net");
            let figures = (sums.count(), sums.known_count, shown.as_deref());
            assert_eq!(figures, (count, known_count, sum), "{lack:?} {filters}");
        }

        let all = select("", "", 0, 9);
        let found = find(&table, &all, &rulebook, view);
        let (groups, ungrouped) = found.groups(Column::named("status", view).unwrap(), "");
        assert!(ungrouped.is_empty());
        assert_eq!(groups[0].1.show(view)["net"], "5");
        let partial = &groups[1].1.show_partly(view)["net"];
        assert_eq!((&partial.known, partial.lacks), (&None, Some(lack)));
        assert_eq!(partial.key.as_deref(), Some("7"));

        let (groups, ungrouped) = found.groups(Column::named("net", view).unwrap(), "");
        assert_eq!(groups.len(), 1);
        assert!(ungrouped.contains_key(&lack));
    }
}

#[test]
fn ranges_and_sorted_pages_have_the_rows_that_a_scan_finds() {
    let rulebook = ActiveRulebook::parse(RULEBOOK).unwrap();
    let view = &whole(&rulebook);
    let remarks = [("1", "b"), ("10", "A"), ("2", "B"), ("3", "a"), ("B", "c")];
    let table = table_of(remarks.map(|(key, remark)| {
        let fields = format!(r#"{{"remark":"{remark}"}}"#);
        Row::with_fields(format!("bills/{key}"), &fields)
    }));

    for (filters, sort, offset, limit, keys) in [
        ("_key:eq:1", "", 0, 9, "1"),
        ("_key:ne:1", "", 0, 9, "10 2 3 B"),
        ("_key:gt:1 _key:le:3", "", 0, 9, "10 2 3"),
        ("_key:ge:10 _key:lt:3", "-_key", 0, 9, "2 10"),
        ("_key:gt:3 _key:lt:1", "", 0, 9, ""),
        ("_key:starts:b", "", 0, 9, "B"),
        ("", "remark", 0, 3, "10 3 1"),
        ("", "-remark", 1, 2, "2 1"),
        ("", "remark", usize::MAX, 1, ""),
    ] {
        let selection = select(filters, sort, offset, limit);
        let page = find(&table, &selection, &rulebook, view).page(&selection);
        let found = Vec::from_iter(page.iter().map(|row| short_key(view.space(), &row.key)));
        assert_eq!(found.join(" "), keys, "{filters} {sort}");
    }
}

#[test]
fn a_further_page_examines_only_the_sections_that_have_changed() {
    const ROWS: usize = 3000;
    let rulebook = ActiveRulebook::parse(RULEBOOK).unwrap();
    let view = &whole(&rulebook);
    let key = |number: usize| Bytes::from(format!("bills/{number:04}"));
    let remark = |number: usize| number * 7 % 10;
    let mut table = table_of((0..ROWS).map(|number| {
        let status = ["due", "paid", "paid"][number % 3];
        let fields = format!(r#"{{"status":"{status}","remark":"{}"}}"#, remark(number));
        Row::with_fields(key(number), &fields)
    }));

    let mut due = Vec::from_iter((0..ROWS).step_by(3));
    due.sort_by_key(|number| remark(*number));
    let mut known: Vec<Arc<Matches>> = Vec::new();
    let mut rows_examined = |table: &Table, sort, offset, expected: &[usize]| {
        let selection = select("status:eq:due", sort, offset, 150);
        let found = find(table, &selection, &rulebook, view);
        let keys = found
            .page(&selection)
            .into_iter()
            .map(|row| row.key.clone());
        assert!(keys.eq(expected.iter().skip(offset).take(150).copied().map(key)));
        assert_eq!(found.sums().known_count, expected.len());

        let mut count = 0;
        for (section, matches) in found.sections.iter().zip(&found.matches) {
            if !known.iter().any(|earlier| Arc::ptr_eq(earlier, matches)) {
                count += section.rows.len();
            }
        }
        known = found.matches;
        count
    };

    assert_eq!(rows_examined(&table, "remark", 0, &due), ROWS);
    assert_eq!(rows_examined(&table, "remark", 900, &due), 0);
    due.reverse();
    assert_eq!(rows_examined(&table, "-remark", 30, &due), 0);

    let removed = key(due.remove(0));
    let row = Arc::downgrade(table.get(&removed).unwrap());
    table.remove(&removed);
    assert!(row.upgrade().is_none());
    assert!((1..=512).contains(&rows_examined(&table, "-remark", 0, &due)));

    // A caller from whom a field is hidden must not get the result of another's search.
    let grant = toml::from_str("read = ['*']\nhide = ['bills.status']").unwrap();
    let narrow = &View::new(&grant, Right::Read, &rulebook, "bills").unwrap();
    let search = Selection {
        search: "due".into(),
        ..select("", "", 0, 1)
    };
    assert_eq!(
        find(&table, &search, &rulebook, view).sums().known_count,
        due.len()
    );
    assert_eq!(
        find(&table, &search, &rulebook, narrow).sums().known_count,
        0
    );
}

#[test]
fn a_filter_finds_old_times_whole_days_and_other_spellings() {
    let rulebook = ActiveRulebook::parse(RULEBOOK).unwrap();
    let view = &whole(&rulebook);
    let fields = r#"{"sent":"1969-12-31T12:00:00Z","remark":"Mu\u0308ller"}"#;
    let row = Row::with_fields("bills/1", fields);

    for (filter, holds) in [
        ("sent:lt:1970-01-01T00:00:00Z", true),
        ("sent:gt:1955-06-01T00:00:00Z", true),
        ("sent:eq:1969-12-31T13:00:00+01:00", true),
        ("sent:le:1969-12-31", true),
        ("sent:eq:1969-12-31", true),
        ("sent:gt:1969-12-31", false),
        ("sent:ge:1970-01-01", false),
        ("remark:contains:üll", true),
        ("remark:starts:MÜ", true),
        ("remark:starts:ller", false),
    ] {
        let selection = select(filter, "", 0, 1);
        let conditions = Conditions::of(&selection, &rulebook, view, &Table::default()).unwrap();
        assert_eq!(
            conditions.judge(&row) == Verdict::Included,
            holds,
            "{filter}"
        );
    }
    assert_eq!(time_of("1969-12-31T23:59:59Z"), Some(-1_000_000));
}

const LABELLED: &str = r#"
edition = 2
members = ["alice", "bob"]
labels = { alice = "Zinc Works", bob = "Foundry" }

[spaces.bills]
owner = "alice"

[spaces.bills.fields]
payee = "member"
town = "text"
net = { type = "decimal", places = 2, unit = "GBP", label = "Net sum" }
day = "date"
sent = "time"
is_paid = "boolean"
items = { lines = { remark = "text", scan = "document" } }
"#;

fn labelled(records: &[(&str, &str)]) -> (ActiveRulebook, Table) {
    let rulebook = ActiveRulebook::parse(LABELLED).unwrap();
    let rows = records.iter();
    let rows = rows.map(|(key, fields)| Row::with_fields(format!("bills/{key}"), fields));
    (rulebook, table_of(rows))
}

#[test]
fn a_person_sorts_filters_and_searches_by_what_the_page_shows() {
    let (rulebook, table) = labelled(&[
        (
            "1",
            r#"{"payee":"alice","town":"\u00d6rebro","net":23040.38,"day":"2027-06-06"}"#,
        ),
        (
            "2",
            r#"{"payee":"bob","town":"Ystad","net":750,"day":"2027-06-16","is_paid":true}"#,
        ),
        (
            "10",
            r#"{"town":"O\u0308rebro","items":[{"scan":{"name":"a.pdf","at":"beef"}}],
                "sent":"2027-07-31T23:30:00Z","is_paid":false}"#,
        ),
    ]);
    let view = &whole(&rulebook);

    // All cases use one table, so a list that is remembered for another locale would show.
    for (locale, filters, search, sort, keys) in [
        ("", "", "", "", "1 10 2"),
        ("en", "", "", "", "1 2 10"),
        ("", "", "", "town", "1 10 2"),
        ("de", "", "", "town", "1 10 2"),
        ("sv", "", "", "town", "2 1 10"),
        ("", "", "", "payee", "10 1 2"),
        ("en", "", "", "payee", "10 2 1"),
        ("", "town:eq:Örebro", "", "", "1 10"),
        ("en", "town:eq:Orebro", "", "", ""),
        ("en", "payee:eq:alice payee:starts:zinc", "", "", "1"),
        ("", "", "alice", "", "1"),
        ("en", "", "alice", "", ""),
        ("en", "", "works orebro", "", "1"),
        ("", "", "a.pdf", "", "10"),
        ("", "", "beef", "", ""),
        ("en-GB", "", "£23,040.38", "", "1"),
        ("de-DE", "", "23.040", "", "1"),
        ("en-GB", "", "23.040", "", ""),
        ("es-419", "", "750", "", "2"),
        ("en-GB", "", "750.00", "", "2"),
        ("en-GB", "", "6 Jun 2027", "", "1"),
        ("en-US", "", "Jun 16, 2027", "", "2"),
        ("de", "", "Juni 2027", "", "1 2"),
        ("en-GB", "", "yes", "", "2"),
        ("en-GB", "", "1 Aug 2027", "", "10"),
        ("en-GB", "", "31 Jul 2027", "", ""),
        ("en-GB", "sent:eq:2027-08-01", "", "", "10"),
    ] {
        let selection = Selection {
            locale: locale.parse().ok(),
            time_zone: "Europe/London".parse().unwrap(),
            search: search.into(),
            ..select(filters, sort, 0, 9)
        };
        let page = find(&table, &selection, &rulebook, view).page(&selection);
        let found = Vec::from_iter(page.iter().map(|row| short_key(view.space(), &row.key)));
        assert_eq!(found.join(" "), keys, "{locale} {filters} {search} {sort}");
    }

    let all = select("", "", 0, 9);
    let (groups, _) =
        find(&table, &all, &rulebook, view).groups(Column::named("town", view).unwrap(), "");
    assert!(groups.iter().map(|(_, sums)| sums.known_count).eq([2, 1]));

    for (sort, towns) in [
        ("town", ["Örebro", "Ystad"]),
        ("-town", ["Ystad", "Örebro"]),
    ] {
        let town = Column::named("town", view).unwrap();
        let (groups, _) = find(&table, &all, &rulebook, view).groups(town, sort);
        let values = Vec::from_iter(groups.into_iter().filter_map(|(value, _)| value));
        assert_eq!(values, towns);
    }
}

fn export(rulebook: &ActiveRulebook, table: &Table, view: &View<'_>) -> Vec<Vec<Vec<Data>>> {
    let rows = Vec::from_iter(table.rows(Default::default()).cloned());
    let gaps = [Gap::new(Lack::Closed, "2026 is closed".into())];
    let mut columns = workbook::columns_named(&[], view).unwrap();
    let is_shown = |column: &ListColumn<'_>| {
        let hidden = ["sent", "is_paid"];
        !matches!(column, ListColumn::Field(field) if hidden.contains(&&*field.name))
    };
    columns.retain(is_shown);
    let file = workbook::write(rulebook, view, columns, &Zone::default(), &rows, &gaps).unwrap();
    let sheets = Xlsx::new(Cursor::new(file)).unwrap().worksheets();
    let cells = sheets
        .iter()
        .map(|(_, sheet)| sheet.rows().map(<[Data]>::to_vec).collect());
    cells.collect()
}

#[test]
fn a_workbook_keeps_text_as_text_and_never_rounds_a_number() {
    let long = format!(r#"{{"town":"{}"}}"#, "😀".repeat(20_000));
    let (rulebook, mut table) = labelled(&[
        (
            "007",
            r#"{"payee":"bob","town":"=1+1","net":18.75,"day":"2027-01-01"}"#,
        ),
        (
            "1",
            r#"{"town":"<r>&</r>","net":12345678901234567.5,"day":"1899-01-01"}"#,
        ),
        (
            "2",
            r#"{"items":[{"remark":"1e3","scan":{"name":"a.pdf","secret":"beef"}}]}"#,
        ),
        ("3", &long),
    ]);
    let mut doubtful = Row::clone(table.get(b"bills/2").unwrap());
    doubtful.hidden_fields = vec![HiddenField::new("net", Hidden::Forgotten)];
    for row in [doubtful, Row::in_breach("bills/4", r#"{"town":"Ystad"}"#)] {
        table.insert(Arc::new(row), usize::MAX);
    }

    let sheets = export(&rulebook, &table, &whole(&rulebook));
    let [gaps, bills, items] = &sheets[..] else {
        panic!("there are {} sheets", sheets.len());
    };
    assert_eq!(
        bills[0][..7],
        [
            "Key (exported)",
            "Payee",
            "Town",
            "Net sum (GBP)",
            "Day",
            "Items",
            "Warning"
        ]
    );
    assert_eq!(bills[1][..3], ["007", "Foundry", "=1+1"]);
    assert_eq!(bills[1][3], Data::Float(18.75));
    // Spreadsheets count from 30 December 1899, which is 25,569 days before 1970.
    let serial = f64::from(25_569 + 57 * 365 + 14);
    assert!(matches!(bills[1][4], Data::DateTime(day) if day.as_f64() == serial));
    assert_eq!(
        bills[2][2..5],
        ["<r>&</r>", "12345678901234567.5", "1899-01-01"]
    );
    assert_eq!(bills[3][3], "(erased)");
    assert_eq!(bills[5][2], "(in breach)");
    assert_eq!(bills[5][6], "the sum is too high");
    assert!(bills[4][2].to_string().ends_with("(truncated)"));
    assert_eq!(items[1], ["2", "1e3", "a.pdf"]);
    assert_eq!(gaps[1], ["2026 is closed"]);

    let grant = toml::from_str("read = ['*']\nhide = ['bills.net', 'bills.items']").unwrap();
    let narrow = export(
        &rulebook,
        &table,
        &View::new(&grant, Right::Read, &rulebook, "bills").unwrap(),
    );
    assert_eq!(narrow.len(), 2);
    assert_eq!(
        narrow[1][0],
        [
            "Key (exported)",
            "Payee",
            "Town",
            "Day",
            "Warning",
            "Stamp of the export"
        ]
    );
}
