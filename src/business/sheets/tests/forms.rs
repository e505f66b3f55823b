//! Reads the amounts and dates of exports from banks and ERP systems.

use super::{assert_fails, notes, read};

/// Returns the JSON that each of the `cells` of one column becomes, or the errors.
fn column(cells: &str, words: &str) -> Vec<String> {
    let rows = cells.split('|').map(|cell| format!("k;{cell}\n"));
    let words = format!("{words} totals=keep");
    let entries = read(format!("id;x\n{}", String::from_iter(rows)), &words);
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

    for cell in ["--5", "(5", "(-5)", "5 MIO", "19%", "€5 €", "1-2", "-"] {
        assert_fails(&column(cell, "x:number"), "line 2*is not a number such as");
    }
    for cell in ["12.50 CR", "1,250.00Dr."] {
        assert_fails(&column(cell, "x:number"), "positive or negative*minus sign");
    }
    assert_fails(&column("$5|€6", "x:number"), "line 3*another currency");
    assert_fails(&column("1.234 €", "x:number"), "line 2*different numbers");
}

#[test]
fn the_locale_decides_a_date_and_a_stated_date_has_further_forms() {
    for (cells, words) in [
        ("03.04.2026|3/4/2026|03-04-2026|2026-03-04", "locale=en-US"),
        ("04.03.2026|4. März 2026|4 Mrz 2026|4 Mar 2026", "locale=de"),
        ("4 de marzo de 2026", "locale=es"),
        ("4 Mar 2026|4. maaliskuuta 2026", "locale=fi"),
        ("2026. március 4.|2026. 3. 4.", "locale=hu"),
        ("2026年3月4日|20260304|04MAR2026|04-MAR-26|04.03.26", ""),
        ("3/4/26", "locale=en-US"),
    ] {
        for date in column(cells, &format!("{words} x:date")) {
            assert_eq!(date, "2026-03-04", "{cells}");
        }
    }
    assert_eq!(column("31.12.9999", "x:date"), ["9999-12-31"]);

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
        ("14.03.2026, 9:30 Uhr", "zone=+01:00", "09:30:00+01:00"),
        ("3/14/2026 12:05:09 AM", "zone=-5", "00:05:09-05:00"),
        ("3/14/2026 9:30 p.m.", "", "21:30:00Z"),
        ("2026-03-14 09:30:00,5 +0530", "zone=+1", "09:30:00.5+05:30"),
        ("2026-03-14 09:30:00-03", "", "09:30:00-03:00"),
        ("2026-03-14T09:30:00.123456", "", "09:30:00.123456Z"),
        ("2026-03-14 09:30:00:005", "", "09:30:00.005Z"),
        ("14 Mar 2026 09:30 CET", "", "09:30:00+01:00"),
        ("14.3.2026 9.30", "", "09:30:00Z"),
        ("20260314093000", "", "09:30:00Z"),
        ("20260314T093000Z", "", "09:30:00Z"),
    ] {
        assert_eq!(
            column(cell, &format!("{words} x:date")),
            [format!("2026-03-14T{want}")]
        );
    }

    let file = "id,x\nk,2026-03-14 09:30";
    assert!(notes(file, "x:date").contains("times are read as UTC"));
    assert!(!notes(file, "x:date zone=UTC").contains("UTC"));
}

#[test]
fn a_stated_truth_value_can_be_in_another_language() {
    let got = column("WAHR|Ja|1|X|faux|no|0", "x:boolean");
    assert_eq!(got.join(" "), "true true true true false false false");
}
