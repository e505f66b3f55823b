//! Tells records from the rows that may be subtotals.

use super::{notes, read};

/// Returns a letter for each row: `r` for a record, `s` if it is skipped, and `?` if it stops.
fn verdicts(file: &str, words: &str) -> String {
    let file = file.replace('|', "\n");
    let errors = read(&file, words).join("\n");
    let notes = notes(&file, words);
    let verdict = |line: usize| {
        if errors.contains(&format!("line {line}: this row may be a subtotal")) {
            '?'
        } else if notes.contains(&format!("line {line} is skipped")) {
            's'
        } else {
            'r'
        }
    };
    (2..=file.lines().count()).map(verdict).collect()
}

#[test]
fn a_row_that_may_be_a_subtotal_stops_the_import_and_only_a_clear_one_is_skipped() {
    for (rows, want) in [
        ("Rent;900|Power;80|Total Energies;31|Water;7", "rrrr"),
        ("Sales;1250|Rent;-80|Net Income;1170", "rr?"),
        (
            "A;1250|B;80|Carried forward;1330|Brought forward;1330|C;400",
            "rr??r",
        ),
        ("A;1250,40|B;80,30|First floor;1331|C;400", "rr?r"),
        ("A;1|B;2|East;3|C;4|D;1|West;5|Both;8", "rr?rr??"),
        ("A;10|B;10|Wheel balance;20|C;90|Total;130", "rr?r?"),
        ("A;10|B;20|C;70|With VAT;119", "rrr?"),
        ("Doors;100|Windows;70|With VAT;204", "rr?"),
        ("A;100|Sub;100|B;70|C;15|Sub;85|Total;185", "r?rr??"),
        ("A;100|Sub;100|B;70|Sub;70|Total;170", "r?r??"),
        ("A;70|B;15|Sub;85|C;100|Sub;100", "rr?r?"),
        ("A;60|B;60|C;60|D;7", "rrrr"),
        ("A;1|B;2|;3|C;4|;4", "rrsrs"),
        ("A;-2|B;500|C;-900|D;20|Out;-902|In;520", "rrrr??"),
        ("A;-2|B;500|C;-900|D;20|Out;902|In;520", "rrrr??"),
        ("A;-2|B;500|C;-900|Out;-902|In;500", "rrr??"),
        ("A;-2|B;500|C;-900|In;500|Out;-902", "rrr??"),
        ("A;-20|B;500|C;30|Out;20|In;530", "rrr??"),
        ("A;-20|B;500|Out;-20|In;500", "rr??"),
        ("Pay;900|Rent;-70|Food;-8|Pay;900|Rent;-70", "rrrrr"),
        ("A;1250|B;80|Sub-total, first floor;1200|C;400", "rr?r"),
        ("A;1250|B;80|TOTAL:;12|C;400", "rr?r"),
        ("A;-20|B;-30|C;8|;50", "rrr?"),
        ("Total;30|A;10|B;20", "?rr"),
        ("Deposit;500|Balance;500", "r?"),
    ] {
        let file = format!("text;amount|{rows}");
        assert_eq!(verdicts(&file, "in=bookings/ totals=skip"), want, "{rows}");
        assert_eq!(verdicts(&file, "in=bookings/"), want.replace('s', "?"));
        assert_eq!(
            verdicts(&file, "in=bookings/ totals=keep"),
            "r".repeat(want.len())
        );
    }
}

#[test]
fn an_id_excuses_only_a_sum_that_can_be_chance() {
    for (rows, want) in [
        ("1,a,10|2,b,20|3,c,30", "rrr"),
        ("1,a,0|2,b,4.95|3,c,4.95", "rrr"),
        ("1,a,50|2,b,50|3,,100", "rr?"),
        ("1,a,50|2,b,50|3,Total,100", "rr?"),
        ("1,a,1250|2,b,80|3,East,1330|4,c,7", "rr?r"),
        ("1,a,10|2,b,20|3,c,25|4,d,45|5,East,100", "rrrr?"),
        ("A-1,a,50|A-2,b,50|Total 2026,,100|A-3,c,1", "rrsr"),
        ("1,a,50|2,b,50|,,100|3,c,7|,,7", "rrsrs"),
        ("Weber,Ulm,10|Stone,Bath,25|Lee,York,35", "rr?"),
        ("b,x,60|c,y,60", "rr"),
        ("1,a,50|2,b,50|Total EUR,,7", "rr?"),
    ] {
        let file = format!("id,name,amount|{rows}");
        assert_eq!(verdicts(&file, "in=claims/ totals=skip"), want, "{rows}");
    }

    let file = "day,text,amount|1.3.2026,a,5|2.3.2026,b,5|3.3.2026,c,11|,Balance,21";
    assert_eq!(verdicts(file, "in=bookings/ totals=skip"), "rrrs");
    let dated = file.replace("|,", "|31.3.2026,");
    assert_eq!(verdicts(&dated, "in=bookings/ totals=skip"), "rrr?");

    let file = "day,text,amount|1.3.2026,a,-2|2.3.2026,b,50|3.3.2026,c,-9|31.3.2026,Debits,-11";
    assert_eq!(verdicts(file, "in=bookings/ totals=skip"), "rrr?");
}

#[test]
fn a_row_with_an_amount_stops_the_import_if_it_lacks_what_nearly_all_others_have() {
    for (rows, want) in [
        ("1,a,m,2,50|2,b,m,3,70|3,East,,,999|4,c,m,8,9", "rr?r"),
        ("1,East,,,999|2,a,m,2,50|3,b,m,3,70|4,c,m,8,9", "?rrr"),
        ("1,a,m,2,50|2,b,m,3,70|3,East,,,|4,c,m,8,9", "rrrr"),
        ("1,a,m,2,50|2,b,,3,70|3,c,m,,11|4,d,m,8,9", "rrrr"),
        ("1,a,m,2,50|2,b,m,3,70|3,c,,,11|4,d,,,9", "rrrr"),
    ] {
        let file = format!("id,name,unit,count,amount|{rows}");
        let words = "count:number amount:number totals=skip";
        assert_eq!(verdicts(&file, words), want, "{rows}");
    }

    let file = "day,text,amount|1.3.2026,a,5|2.3.2026,b,6|,Limit,900|3.3.2026,c,17";
    assert_eq!(verdicts(file, "in=bookings/"), "rr?r");
}

#[test]
fn a_line_is_skipped_alone_or_with_the_rows_like_it() {
    let file = "text,amount|Rent,900|Power,80|Rent,31|Water,7";
    assert_eq!(verdicts(file, "in=bookings/ skip=2"), "srrr");
    assert_eq!(verdicts(file, "in=bookings/ like=4"), "srsr");
}
