//! Reads the amounts, dates, quotes, totals and columns of exports from banks and ERP systems.

use std::io::Cursor;

use super::{assert_fails, notes, options, read};
use crate::Reader;

/// Returns the JSON that each of the `cells` of one column becomes, or the errors.
fn column(cells: &str, words: &str) -> Vec<String> {
    let rows = cells.split('|').map(|cell| format!("k;{cell}\n"));
    let entries = read(format!("id;x\n{}", String::from_iter(rows)), words);
    let json = |entry: &String| match entry.strip_prefix(r#"c/k {"id":"k","x":"#) {
        Some(json) => json.trim_end_matches('}').trim_matches('"').to_owned(),
        None => entry.clone(),
    };
    entries.iter().map(json).collect()
}

#[test]
fn a_stated_number_can_have_a_sign_or_a_currency_on_either_side() {
    for (cells, words, want) in [
        (
            "+1.250,00|50,00+|-800,00",
            "locale=de-AT",
            "1250.00 50.00 -800.00",
        ),
        ("1.250,00-|5,00 -|− 7|–8", "", "-1250.00 -5.00 -7 -8"),
        ("12,- €|-3,50 EUR|€ 4|5,00- €", "", "12 -3.50 4 -5.00"),
        ("($1,250.00)|$(5)|-$.50|$-2", "", "-1250.00 -5 -0.50 -2"),
        ("Fr. 1'250.–|Fr.5", "locale=de-CH", "1250 5"),
        ("₹ 12,34,567.50", "locale=en-IN", "1234567.50"),
        ("+000000125,50|000012-", "", "125.50 -12"),
    ] {
        let words = format!("{words} x:number");
        assert_eq!(column(cells, &words).join(" "), want);
    }

    for cell in [
        "--5", "(5", "(-5)", "5 MIO", "5 CR", "19%", "€5 €", "1-2", "-",
    ] {
        assert_fails(&column(cell, "x:number"), "line 2*is not a number such as");
    }
    assert_fails(&column("$5|€6", "x:number"), "line 3*another currency");
    assert_fails(&column("1.234 €", "x:number"), "line 2*different numbers");
    assert_fails(&column("5|6|(7)", ""), "line 4*--types \"x=number\"");
}

#[test]
fn a_point_that_may_separate_thousands_is_never_read_silently() {
    for (cell, kind) in [("1.250 €", "x:number"), ("1.000", "x:integer")] {
        let file = format!("id,x\nk,{cell}");
        assert_fails(&read(file, kind), "line 2*different numbers*--locale");
    }

    for (cells, words, has_note) in [
        ("1.250\nl,980", "", true),
        ("1.250\nl,980", "locale=en-US", false),
        ("1.250\nl,0.125", "", false),
        ("$1.250\nl,$2.50", "x:number", false),
    ] {
        let file = format!("id,x\nk,{cells}");
        assert_eq!(read(&file, words)[0], r#"c/k {"id":"k","x":1.250}"#);
        assert_eq!(notes(&file, words).contains("decimal point"), has_note);
    }
}

#[test]
fn a_stray_decimal_sign_does_not_turn_fractions_into_thousands() {
    for cells in ["1.250|2.375|2,5", "1,250|2,375|2.5"] {
        assert_fails(&column(cells, "")[..1], "line 2*different numbers*--locale");
    }

    for (cells, words, want, has_note) in [
        ("1.250|2,5", "", "1250 2.5", true),
        ("1,250|2.5|3.5", "", "1250 2.5 3.5", true),
        ("1.250|2.375|1.000,5", "", "1250 2375 1000.5", false),
        ("1,250|2,375|1,000.5", "", "1250 2375 1000.5", false),
        ("1.250|2.375|2.5", "", "1.250 2.375 2.5", false),
        ("1.250|2.375|2,5", "locale=de", "1250 2375 2.5", false),
    ] {
        assert_eq!(column(cells, words).join(" "), want);
        let file = format!("id;x\nk;{}", cells.replace('|', "\nk;"));
        assert_eq!(notes(file, words).contains("thousands"), has_note);
    }
}

#[test]
fn a_second_header_is_skipped_only_if_it_has_the_same_order() {
    let file = |row: &str| format!("id,v,w\n1,a,b\n{row}\n2,c,d");
    assert_eq!(read(file("ID, V,w"), ""), read(file(""), ""));
    for row in ["id,w,v", "W,ID,V", "id,w", "id,x,v,w"] {
        assert_fails(&read(file(row), ""), "line 3: *second header*line 1");
    }
    for row in ["id,ID,x", "id,v,x", "3,v,w", "v,w,"] {
        assert!(read(file(row), "")[1].starts_with("c/"), "{row}");
    }
}

#[test]
fn only_amounts_become_numbers_without_a_stated_type() {
    for (cells, want) in [
        ("+1.250,00|+50,00|-800,00", "number"),
        ("1.200.100.100|5.000|6.000", "number"),
        ("192.168.100.101|192.168.100.102", "text"),
        ("+4930123456|+49.30123456", "text"),
    ] {
        let file = format!("id;x\nk;{}", cells.replace('|', "\nk;"));
        let want = format!("the types are id=text,x={want}");
        assert_eq!(notes(file, "locale=de-DE"), want);
    }
}

#[test]
fn the_locale_decides_a_date_and_a_stated_date_has_further_forms() {
    for (cells, words) in [
        ("03.04.2026|3/4/2026|03-04-2026|2026-03-04", "locale=en-US"),
        ("04.03.2026|4. März 2026|4 Mrz 2026|4 Mar 2026", "locale=de"),
        ("4 de marzo de 2026", "locale=es"),
        ("4 Mar 2026|4. maaliskuuta 2026", "locale=fi"),
        ("2026. március 4.|2026. 3. 4.", "locale=hu x:date"),
        (
            "2026年3月4日|20260304|04MAR2026|04-MAR-26|04.03.26",
            "x:date",
        ),
        ("3/4/26", "locale=en-US x:date"),
    ] {
        for date in column(cells, words) {
            assert_eq!(date, "2026-03-04", "{cells}");
        }
    }
    assert_eq!(column("31.12.9999", "x:date"), ["9999-12-31"]);
    assert!(notes("id;x\nk;1.2.99", "x:date").contains("1970 to 2049"));

    for (cell, words) in [
        ("14.03.2026", "locale=en-US"),
        ("01.02.55", ""),
        ("26/03/04", "locale=ja"),
        ("26-03-04", "locale=sv"),
        ("20261304", ""),
        ("4 jui 2026", "locale=fr"),
        ("2026-03-04 25:00", ""),
        ("2026-03-04 10:00:00:5", ""),
        ("2026-03-04 09:30-10:30", ""),
        ("2026-03-04 09:30 CST", ""),
    ] {
        let words = format!("{words} x:date");
        assert_fails(&column(cell, &words), "line 2*is not a date such as");
    }
}

#[test]
fn a_time_gets_the_form_that_rules_accept() {
    for (cell, words, want) in [
        ("2026-03-14 09:30", "", "09:30:00Z"),
        ("14.03.2026, 9:30 Uhr", "offset=+01:00", "09:30:00+01:00"),
        (
            "14.03.2026 01:59",
            "offset=+1 changes=202603140300+2",
            "01:59:00+01:00",
        ),
        (
            "14.03.2026 03:00",
            "offset=+1 changes=202603140300+2_202610250300+1",
            "03:00:00+02:00",
        ),
        ("3/14/2026 12:05:09 AM", "offset=-5", "00:05:09-05:00"),
        ("3/14/2026 9:30 p.m.", "", "21:30:00Z"),
        (
            "2026-03-14 09:30:00,5 +0530",
            "offset=+1",
            "09:30:00.5+05:30",
        ),
        ("2026-03-14 09:30:00-03", "", "09:30:00-03:00"),
        ("2026-03-14T09:30:00.123456", "", "09:30:00.123456Z"),
        ("2026-03-14 09:30:00:005", "", "09:30:00.005Z"),
        ("14 Mar 2026 09:30 CET", "", "09:30:00+01:00"),
        ("14.3.2026 9.30", "x:date", "09:30:00Z"),
        ("20260314093000", "x:date", "09:30:00Z"),
        ("20260314T093000Z", "x:date", "09:30:00Z"),
    ] {
        assert_eq!(column(cell, words), [format!("2026-03-14T{want}")]);
    }

    for skipped in ["02:00", "02:59"] {
        let file = format!("id,x\nk,2026-03-14 {skipped}");
        let lines = read(file, "offset=+1 changes=202603140300+2");
        assert_fails(&lines, "clocks go forward");
    }

    let file = "id,x\nk,2026-03-14 09:30";
    assert!(notes(file, "").contains("times are read as UTC"));
    assert!(!notes(file, "offset=UTC").contains("UTC"));
}

#[test]
fn a_stated_truth_value_can_be_in_another_language() {
    let got = column("WAHR|Ja|1|X|faux|no|0", "x:boolean");
    assert_eq!(got.join(" "), "true true true true false false false");
}

#[test]
fn a_misplaced_quote_is_an_error_that_names_its_line() {
    for (rows, pattern) in [
        (
            "2;\"Beta;Bari\n3;Gamma;Pisa\n4;Bar \"Sole\";Enna",
            "line 3: *line 5",
        ),
        ("2;\"Sole\" Ltd;Enna", "line 3: *text follows"),
        ("2;\"a\nb\";\"Sole\" Ltd", "line 4: *text follows"),
        ("2;\"say \\\"no\\\"\";Enna", "line 3: *text follows"),
        (
            "2;\"Beta;Bari\n3;Gamma;Pisa\n4;Screen 27\";Enna",
            "line 3: *only on line 5",
        ),
    ] {
        let file = format!("id;firm;town\n1;Alpha;Rome\n{rows}\n9;Zeta;Como\n");
        assert_fails(&read(file, ""), pattern);
    }
    assert_fails(&read("key,value.id\na,\"1\"2", ""), "line 2: *text follows");

    for (row, want) in [
        ("1,Bar \"Sole\" Ltd", r#"Bar \"Sole\" Ltd"#),
        ("1, \"Stone, \"\"Bert\"\"\" ", r#"Stone, \"Bert\""#),
        (
            "1,\"Main Street 5\nRome, Italy\"",
            r"Main Street 5\nRome, Italy",
        ),
        ("\"1\",\"a\n2,b\"", r"a\n2,b"),
    ] {
        let want = format!(r#"c/1 {{"id":"1","x":"{want}"}}"#);
        assert_eq!(read(format!("\"The\" title\nid,x\n{row}"), ""), [want]);
    }
}

#[test]
fn a_row_of_totals_is_noticed_and_can_be_skipped_or_kept() {
    let file = |rows: &str| format!("id;name;sum\n1;Ada;1.000,50\n2;Bert;20\n{rows}");
    for (row, words) in [
        ("Gesamtsumme:;;1.020,50", ""),
        ("Total EUR;;7", ""),
        ("Total;;1.020,50", "id:text"),
        (";Итого;7", ""),
        (";;1.020,50", ""),
        ("3;Total;1.020,50", ""),
        ("Kopā;;1.020,50", ""),
        ("Subtotal;;1.020,50\n3;Cleo;5", "id:text"),
    ] {
        let entries = read(file(row), words);
        assert_fails(&entries[2..3], "line 4: *totals*--totals skip");

        let skipping = format!("{words} totals=skip");
        assert_eq!(read(file(row), &skipping).len(), entries.len() - 1);
        assert!(notes(file(row), &skipping).contains("line 4 is skipped: "));
    }

    for (row, words) in [
        ("3;Total Energies;1.020,50", ""),
        ("3;;1.020,50", ""),
        ("total;Cleo;7", "id:text"),
        ("Total;;1.020,50", "totals=keep"),
    ] {
        assert!(read(file(row), words)[2].starts_with("c/"), "{row}");
    }
}

#[test]
fn a_key_can_have_several_columns_and_fields_can_be_renamed_or_omitted() {
    let file = ",Account,Day,Note,Note,Net amount\n0,DE1,14.03.2026,a,b,5\n1,,15.03.2026,c,d,6";
    let mut options = options("day:date omit=1 omit=note rename=5>memo net:number");
    options.key_column = "account, day".into();
    options.renamed.push(("net amount".into(), "net".into()));
    let reader = Reader::open(Cursor::new(file), options).expect("a valid header");
    let entries = Vec::from_iter(reader);
    let first = entries[0].as_ref().expect("a valid row");
    assert_eq!(first.key, b"c/DE1/2026-03-14");
    let want = br#"{"account":"DE1","day":"2026-03-14","memo":"b","net":5}"#;
    assert_eq!(first.value, want);
    let second = entries[1].as_ref().expect_err("a row without an account");
    assert!(
        second
            .to_string()
            .ends_with("no key in the column \"account\" (cell B3)")
    );

    assert_eq!(read("\"a,b\",a,b\n1,2,3", "key=a,b")[0][..4], *"c/1 ");
    assert_eq!(read("id\n1", "omit=id"), ["c/1 {}"]);
    let lines = r#"{"a":1,"B":"x","secret":2}"#;
    let entries = read(lines, "key=a,b omit=Secret rename=b>c");
    assert_eq!(entries, [r#"c/1/x {"a":1,"c":"x"}"#]);

    for (file, words, pattern) in [
        ("id,a\n1,2", "omit=b", "no column is named \"b\""),
        ("id,a\n1,2", "key=id,b", "no column is named \"b\""),
        ("id,a\n1,2", "rename=a>id", "two columns are named \"id\""),
        ("id,a\n1,2", "sheet=1", "has no sheets"),
        (r#"{"id":1}"#, "omit=b", "no row has a field named \"b\""),
        ("key,value.id\na,1", "omit=id", "an export cannot"),
    ] {
        assert_fails(&read(file, words), pattern);
    }
}

#[test]
fn an_id_that_was_written_as_a_float_does_not_silently_become_another_key() {
    for file in ["id\n101.0\n102.0", "{\"id\":101.0}"] {
        assert_fails(&read(file, ""), "\"101.0\"*id=integer*id=text");
        assert!(read(file, "id:integer")[0].starts_with("c/101 "));
        assert!(read(file, "id:text")[0].starts_with("c/101.0 "));
    }
    assert!(read("id\n1.0\n1.1", "")[0].starts_with("c/1.0 "));
    assert_fails(&read("id\n1.5", "id:integer"), "not a whole number");
}

#[test]
fn json_lines_can_have_comments() {
    let file = "# Exported, in March\n// by id\n{\"id\":1}\n# End\n";
    assert_eq!(read(file, ""), [r#"c/1 {"id":1}"#]);
    assert_eq!(read("#n,id\n{A},1", ""), [r##"c/1 {"#n":"{A}","id":"1"}"##]);
}

#[test]
fn a_shared_name_omits_all_its_columns_and_is_ambiguous_in_other_options() {
    let file = "id,Notes,notes\n1,a,b";
    assert_eq!(read(file, "omit=notes"), [r#"c/1 {"id":"1"}"#]);
    let second = read(file, "omit=2 rename=notes>memo");
    assert_eq!(second, [r#"c/1 {"id":"1","memo":"b"}"#]);

    for words in [
        "rename=notes>memo",
        "omit=notes notes:text",
        "omit=notes key=notes",
    ] {
        assert_fails(&read(file, words), "two columns are named \"notes\"*number");
    }
    assert_fails(&read(r#"{"ID":1,"Id":2}"#, ""), "two columns");
}

#[test]
fn a_closing_balance_and_a_total_without_the_opening_balance_are_not_entries() {
    let file = |row: &str| format!("id,text,sum\n1,Opening balance,100\n2,a,10\n3,b,20\n{row}");
    for row in [
        "Endsaldo,,7",
        "Saldo,,7",
        "4,Closing balance,7",
        "4,Total,30",
    ] {
        assert_fails(&read(file(row), ""), "line 5: *totals");
    }
    for row in ["4,c,30", "4,New Balance,7"] {
        assert!(read(file(row), "")[3].starts_with("c/4"), "{row}");
    }
}

#[test]
fn the_marks_of_other_programs_are_not_data() {
    for file in [
        "id,x\n--,-\n007,12",
        "id,x\n=\"007\",=\"12\"",
        "id,x\n\"=\"\"007\"\"\",12",
        "id,x\n\u{feff}id,x\n\u{feff}\"007\",12",
        "id,x\r\n007,12\r\n\x1a",
        "id,x\n007,12\x1a",
        "\n\u{feff}\u{feff}id,x\n007,12",
    ] {
        assert_eq!(read(file, "x:text"), [r#"c/007 {"id":"007","x":"12"}"#]);
    }

    assert_eq!(read("id,x\n1,=\"12\"", ""), [r#"c/1 {"id":"1","x":"12"}"#]);
    let lines = read("{\"id\":1}\n\u{feff}{\"id\":2}\n\x1a", "");
    assert_eq!(lines, [r#"c/1 {"id":1}"#, r#"c/2 {"id":2}"#]);
}

#[test]
fn a_named_subtotal_is_noticed_between_keys_without_digits() {
    let file = |amount: u32| format!("id,x\nRent,5\nPower,7\nTotal Expenses,{amount}\nSales,30");
    assert_fails(&read(file(12), "")[2..3], "line 4: *totals");
    assert!(read(file(13), "")[2].starts_with("c/"));
}

#[test]
fn a_dash_beside_a_currency_is_zero() {
    for cell in [" $-   ", "$ -", "-   €"] {
        let entries = read(format!("id,x\n1,{cell}"), "x:number");
        assert_eq!(entries, [r#"c/1 {"id":"1","x":0}"#], "{cell}");
    }
    assert_fails(&read("id,x\n1,5\n2,a-", "x:number"), "line 3");
}
