//! Quotes: records whose lines come from a spreadsheet, with a private rule and an erasable field.

use serde_json::{Value, json};

use super::Origin;
use crate::plan::Sheet;

pub(crate) const QUOTES: &str = "quotes/";
pub(crate) const FIRST_DEPOSIT: u32 = 5_000;
/// The name of the contact in every quote.
pub(crate) const CONTACT: &str = "zqcontact";
const HEADER: &str = "Work;Price";

/// The space of the flag `quotes`. Its rule does not use the erasable field.
pub(super) const SPACE: &str = "\
[spaces.quotes]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
key = '{number}'
fields.number = 'text'
fields.items.lines = { work = 'text', rate = 'integer' }
fields.deposit = { type = 'integer', readers = ['alice', 'bob'] }
fields.contact = { type = 'text', optional = true, readers = ['alice', 'bob'], erasable = true }
rules.'the deposit never rises' = 'old == null || new.deposit <= old.deposit'
";

/// A quote that is on the ledger.
#[derive(Clone)]
pub(crate) struct Quote {
    pub(crate) key: String,
    pub(crate) deposit: u32,
    pub(crate) is_erased: bool,
    pub(crate) origin: Origin,
}

/// Returns the work and the rate of each line of the quote with this `number`.
fn lines(number: usize) -> [(&'static str, usize); 4] {
    [
        ("Cable tray", 1_250 + number),
        ("Sockets", 80),
        ("Lamps", 7 * number),
        ("Testing", 300),
    ]
}

/// Returns the only value that an import of the quote's file may give to the field `items`.
pub(crate) fn items(number: usize) -> Value {
    json!(lines(number).map(|(work, rate)| json!({"work": work, "rate": rate})))
}

/// Returns the file of the quote with this `number`.
pub(crate) fn file(number: usize, sheet: Sheet) -> String {
    let lines = lines(number);
    let [(upper, upper_sum), (lower, lower_sum)] = [&lines[..2], &lines[2..]].map(|half| {
        let rows = half.iter().map(|(work, rate)| format!("{work};{rate}"));
        let sum: usize = half.iter().map(|(_, rate)| rate).sum();
        (Vec::from_iter(rows).join("\n"), sum)
    });
    let sum = upper_sum + lower_sum;

    let table = format!("{HEADER}\n{upper}\n{lower}");
    let body = match sheet {
        Sheet::Plain => table,
        Sheet::Total => format!("{table}\nTotal;{sum}"),
        Sheet::Subtotals => format!(
            "{HEADER}\n{upper}\nSub-total;{upper_sum}\n{lower}\nSub-total;{lower_sum}\nTotal;{sum}"
        ),
        Sheet::TaxedTotal => format!("{table}\nTotal incl. VAT;{}", sum + sum / 5),
        Sheet::UnnamedTotal => format!("{table}\nAmount due;{sum}"),
        Sheet::TotalFirst => format!("{HEADER}\nTotal;{sum}\n{upper}\n{lower}"),
        Sheet::AboveHeader => format!("{upper}\n{HEADER}\n{lower}"),
        Sheet::TwoPages => format!("{HEADER} (GBP)\n{upper}\n{HEADER}\n{lower}"),
    };
    format!("Quotation\n{body}\n")
}
