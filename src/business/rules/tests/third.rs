//! Tests of the third revision: rounding, local dates and the times of writes.

use super::*;
use crate::unstable::{FreeName, free_names};

fn assert_values(cases: &str) {
    let mut example = write(Some("1"), Some("2"), "alice");
    example.written.insert("orders/17".into(), 86_400);
    for (source, expected) in table(cases) {
        let value = evaluate_in(Revision::Third, source, &example);
        assert_eq!(value, expected, "{source}");
    }
}

#[test]
fn a_half_is_rounded_away_from_zero() {
    assert_values(
        "
        [round(2.5, 0), round(-2.5, 0), round(3.5, 0), round(2.4999, 0)] => [3, -3, 4, 2]
        [round(1.005, 2), round(7, 2), round(-0.004, 2)] => [1.01, 7, 0]
        [round(7777.77 * 5 / 100, 2), round(1 / 8, 2), round(1 / -8, 2)] => [388.89, 0.13, -0.13]
        [round(2 / 3, 4), round(10 / 0.3, 1), round(0.001 / 0.002, 0)] => [0.6667, 33.3, 1]
        round(round(1 / 3, 1) / 2, 2) => 0.15
        round(1 / 0, 2) => error: a number is divided by zero
        round(1, 19) => error: round() takes 0 to 18 decimal places
        round(1e37, 2) => error: a calculation needs more than 38 digits
        ",
    );
}

#[test]
fn a_division_that_round_would_not_see_is_refused() {
    for source in [
        "round(1 / 3 * 3, 2)",
        "round(1 / 3 / 2, 2)",
        "round(7 % 2.5, 2)",
        "7 / 2.5",
    ] {
        let error = Expression::compile(source, Revision::Third).unwrap_err();
        assert_eq!(error.kind, SourceErrorKind::Unsupported, "{source}");
    }
}

#[test]
fn the_second_revision_lacks_the_new_functions() {
    for source in [
        "round(1, 2)",
        "date(now, 'UTC0')",
        "addDays('', 1)",
        "written(key)",
    ] {
        assert!(Expression::compile(source, Revision::Third).is_ok());
        assert!(Expression::compile(source, Revision::Second).is_err());
    }
}

/// The offsets are those that `TZ=RULE date -d TIME +%z` prints.
#[test]
fn the_clocks_change_when_the_rule_of_a_zone_says() {
    let london = "GMT0BST,M3.5.0/1,M10.5.0";
    let sydney = "AEST-10AEDT,M10.1.0,M4.1.0/3";
    for (rule, time, offset_minutes) in [
        (london, "2027-03-28T00:59:59Z", 0),
        (london, "2027-03-28T01:00:00Z", 60),
        (london, "2027-10-31T00:59:59Z", 60),
        (london, "2027-10-31T01:00:00Z", 0),
        (sydney, "2027-04-03T15:59:59Z", 660),
        (sydney, "2027-04-03T16:00:00Z", 600),
        (sydney, "2027-10-02T16:00:00Z", 660),
        ("IST-1GMT0,M10.5.0,M3.5.0/1", "2027-01-15T00:00:00Z", 0),
        (
            "<-02>2<-01>,M3.5.0/-1,M10.5.0/0",
            "2027-03-28T01:00:00Z",
            -60,
        ),
        ("<+0545>-5:45", "2027-01-15T00:00:00Z", 345),
    ] {
        let zone = zone::Zone::read(rule.as_bytes()).expect(rule);
        let time = time::Timestamp::read(time.as_bytes()).expect(time);
        assert_eq!(zone.offset_at(time), offset_minutes * 60, "{rule} {time:?}");
    }

    for rule in [
        "",
        "UTC",
        "Europe/London",
        "GMT0BST",
        "GMT0BST,M13.1.0,M1.1.0",
        "UTC0 ",
    ] {
        assert!(!unstable::is_time_zone(rule), "{rule}");
    }
}

#[test]
fn dates_are_local_and_move_by_whole_days() {
    assert_values(
        r#"
        date(timestamp("2027-06-30T23:30:00Z"), "GMT0BST,M3.5.0/1,M10.5.0") => "2027-07-01"
        [date(0, "UTC0"), date(0, "EST5")] => ["1970-01-01", "1969-12-31"]
        [addDays("2028-02-28", 2), addDays("2027-01-01", -1)] => ["2028-03-01", "2026-12-31"]
        [written("orders/17"), written("orders/18")] => [timestamp("1970-01-02T00:00:00Z"), null]
        "#,
    );

    for source in [
        "addDays('2027-01-01', 9223372036854775807)",
        "addDays('2027-01-31T12:00:00Z', 1)",
    ] {
        let value = evaluate_in(Revision::Third, source, &Example::default());
        assert!(value.starts_with("error"), "{source}");
    }
}

#[test]
fn free_names_leave_out_variables_fields_and_strings() {
    let source = "items.map(i, i.rate * order.tax).sum() + i + size('a.b') + a.b.size()";
    let mut found = Vec::new();
    for name in free_names(source).unwrap() {
        found.push(match name {
            FreeName::Path { start, words } => &source[start..words.last().unwrap().1],
            FreeName::Call { function, .. } => function,
        });
    }
    assert_eq!(found, ["items", "order.tax", "i", "size", "a.b"]);
}
