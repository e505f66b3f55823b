//! Notices rows of totals and subtotals, which must not become entries.
//!
//! A word such as "Total" is not enough, because it can be a company's name. A number that equals
//! the sum of those above is not enough either, because 100 often follows 50 and 50. So a row is a
//! total only if its key says so, or if it both stands out and adds up. Weaker signs make it
//! doubtful, which stops the import. An ordinary key outweighs them, but lines and numbered rows
//! have none.

use crate::amount::Amount;
use crate::row::{Origin, Row};
use crate::words::is_listed;

const WORDS: &str = "total totals subtotal subtotals summe gesamt gesamtsumme gesamtbetrag \
                     gesamtergebnis ergebnis insgesamt zwischensumme endsumme totaal subtotaal \
                     eindtotaal totale totali subtotale totales totaux somme somma suma soma summa \
                     totalt yhteensä razem celkem spolu összesen toplam ukupno skupaj kokku σύνολο \
                     итого всего разом общо 合計 合计 总计 總計 総計 小計 小计 합계";
/// These also name ordinary items, such as a lump sum or the balance after a deposit.
const AMBIGUOUS_WORDS: &str = "sum balance saldo solde kontostand";
/// The names of the last row of a statement. Its amount includes an opening balance, which need not
/// be in the table, so the name alone decides.
const CLOSING_BALANCES: &str = "closing balance,ending balance,final balance,\
                                balance carried forward,endsaldo,schlusssaldo,neuer saldo,\
                                neuer kontostand,endbestand,eindsaldo,slutsaldo,solde final,\
                                nouveau solde,saldo final,saldo finale,saldo końcowe";
/// No label is longer.
const LABEL_BYTES_MAX: usize = 64;
/// A total can differ from the sum by this part, because the numbers above it were rounded.
const TOLERANCE: f64 = 1e-4;

/// The sum of some cells of one column. It only has to be close, so it can be a float.
#[derive(Clone, Copy, Default)]
struct Sum {
    value: f64,
    count: u64,
}

impl Sum {
    fn add(&mut self, value: f64) {
        self.value += value;
        self.count += 1;
    }

    fn is(self, value: f64) -> bool {
        self.count > 1 && self.equals(value)
    }

    fn equals(self, value: f64) -> bool {
        value != 0.0 && (self.value - value).abs() <= TOLERANCE * value.abs()
    }
}

/// The rows above, as far as one column is concerned. Its decimal sign is not known yet, so there
/// is a sum for a point and one for a comma.
#[derive(Clone, Default)]
struct Above {
    all: [Sum; 2],
    since_subtotal: [Sum; 2],
    /// A total can leave out the first row, if that is an opening balance.
    after_first: [Sum; 2],
    has_gap: bool,
    /// Whether ordinary rows use `SUBTOTAL`, for example to number the rows of a filtered list.
    has_subtotal: bool,
}

impl Above {
    /// Returns whether `test` holds between one reading of a cell and a sum with the same reading.
    fn has_sum(
        &self,
        values: &[Option<f64>; 2],
        test: fn(Sum, f64) -> bool,
        may_omit_first: bool,
    ) -> bool {
        values.iter().enumerate().any(|(reading, value)| {
            value.is_some_and(|value| {
                test(self.all[reading], value)
                    || test(self.since_subtotal[reading], value)
                    || may_omit_first && self.after_first[reading].is(value)
            })
        })
    }
}

/// The classification of a row as data or as a total.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Data,
    /// Only the user can say whether it is a total.
    Doubtful,
    Total,
}

/// Follows the rows of a table.
pub(crate) struct Detector {
    columns: Vec<Above>,
    key_indices: Vec<usize>,
    /// Whether the user has stated the key's type, which confirms that "total" can be a key.
    is_key_confirmed: bool,
    row_count: u64,
    has_key_without_digit: bool,
}

impl Detector {
    pub(crate) fn new(width: usize, key_indices: Vec<usize>, is_key_confirmed: bool) -> Self {
        Self {
            columns: vec![Above::default(); width],
            key_indices,
            is_key_confirmed,
            row_count: 0,
            has_key_without_digit: false,
        }
    }

    /// Returns whether `row` looks like a total of the rows that were given before.
    pub(crate) fn judge(&mut self, row: &Row, is_last: bool) -> Verdict {
        let indices = 0..self.columns.len();
        let values = Vec::from_iter(indices.map(|index| self.values(row, index)));
        let verdict = self.verdict(row, &values, is_last);
        if verdict != Verdict::Data {
            self.end_section();
            return verdict;
        }

        self.row_count += 1;
        self.has_key_without_digit |= !self.has_digit_in_key(row);
        for (index, above) in self.columns.iter_mut().enumerate() {
            above.has_gap |= row.cell(index).trim().is_empty();
            above.has_subtotal |= row.origin(index) == Origin::Subtotal;
            for (reading, value) in values[index].into_iter().enumerate() {
                if let Some(value) = value {
                    if self.row_count > 1 {
                        above.after_first[reading].add(value);
                    }
                    above.all[reading].add(value);
                    above.since_subtotal[reading].add(value);
                }
            }
        }
        Verdict::Data
    }

    /// Starts the sums for the next subtotal.
    pub(crate) fn end_section(&mut self) {
        for above in &mut self.columns {
            above.since_subtotal = Default::default();
        }
    }

    fn verdict(&self, row: &Row, values: &[[Option<f64>; 2]], is_last: bool) -> Verdict {
        let has_key = !self.key_indices.is_empty();
        if has_key && is_last && self.row_count > 0 && row.cells().any(is_closing_balance) {
            return Verdict::Total;
        }

        let lacks_key = self.keys(row).any(str::is_empty);
        let is_key_odd = has_key && !self.has_key_without_digit && !self.has_digit_in_key(row);
        let has_other_shape = lacks_key || is_key_odd || self.has_new_gap(row);

        // Searching for words is slow, and most rows have an ordinary key and shape.
        let has_word_in_key = self.keys(row).any(contains_label);
        if has_key && !has_word_in_key && !has_other_shape && !is_last {
            return Verdict::Data;
        }

        // A line such as `Lump sum;1;item;500` has more cells than a total would.
        let filled = Vec::from_iter(row.cells().filter(|cell| !cell.trim().is_empty()));
        let word_index = row.cells().position(contains_label);
        let has_word = word_index.is_some();
        let starts_with_label = !has_key && filled.first().is_some_and(|cell| is_label(cell));
        let is_named = has_word_in_key
            || starts_with_label
            || has_word && (has_other_shape || !has_key && filled.len() <= 2)
            || has_key && is_last && row.cells().any(is_label);

        // Without a key, the figures before the word may be item numbers, and 1 + 2 is 3.
        let start = if has_key { 0 } else { word_index.unwrap_or(0) };
        let columns = self.columns.iter().zip(values).skip(start);
        let figures = Vec::from_iter(columns.filter(|(_, values)| **values != [None; 2]));
        let sums_count = |test| {
            let sums = figures
                .iter()
                .filter(|(above, values)| above.has_sum(values, test, has_key && has_word));
            sums.count()
        };
        let is_sum = sums_count(Sum::is) > 0;
        let may_be_sum = sums_count(Sum::equals) > 0;
        let adds_up = is_sum
            || self.has_subtotal(row)
            || starts_with_label && (may_be_sum || figures.is_empty());

        let stands_out = is_named || lacks_key || is_key_odd && is_last;
        if stands_out && adds_up || self.has_key_of_total(row, is_last) {
            let has_clear_word = row.cells().any(|cell| contains_word(WORDS, cell));
            if has_clear_word || has_other_shape {
                return Verdict::Total;
            }
            return Verdict::Doubtful;
        }

        let is_doubtful = if has_key {
            let could_end_rows = may_be_sum || is_last && self.row_count > 0 && !figures.is_empty();
            has_word_in_key && !self.is_key_confirmed && could_end_rows
        } else {
            is_named || is_sum && (has_word || is_last && sums_count(Sum::is) == figures.len())
        };
        if is_doubtful {
            Verdict::Doubtful
        } else {
            Verdict::Data
        }
    }

    /// Returns whether `row` has a word for a total in place of a key.
    fn has_key_of_total(&self, row: &Row, is_last: bool) -> bool {
        if self.keys(row).any(str::is_empty) && row.cells().any(is_label) {
            return true;
        }
        if self.is_key_confirmed {
            return false;
        }

        let follows_numbers = self.row_count > 0 && !self.has_key_without_digit;
        if is_last && follows_numbers {
            return self.keys(row).any(contains_label);
        }
        (is_last || follows_numbers) && self.keys(row).any(is_label)
    }

    fn keys<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = &'a str> {
        self.key_indices.iter().map(|index| row.cell(*index).trim())
    }

    /// `SUBTOTAL` need not equal a sum, because it can give an average or leave out hidden rows.
    fn has_subtotal(&self, row: &Row) -> bool {
        let mut columns = self.columns.iter().enumerate();
        self.row_count > 0
            && columns
                .any(|(index, above)| !above.has_subtotal && row.origin(index) == Origin::Subtotal)
    }

    fn has_new_gap(&self, row: &Row) -> bool {
        let mut columns = self.columns.iter().enumerate();
        columns.any(|(index, above)| !above.has_gap && row.cell(index).trim().is_empty())
    }

    fn has_digit_in_key(&self, row: &Row) -> bool {
        self.keys(row).any(|key| key.contains(char::is_numeric))
    }

    /// Returns the value of a cell with a decimal point, and with a decimal comma.
    fn values(&self, row: &Row, index: usize) -> [Option<f64>; 2] {
        if self.key_indices.contains(&index) {
            return [None; 2];
        }

        let cell = row.cell(index).trim();
        if row.origin(index).is_number() || crate::number::is_digits(cell) {
            return [cell.parse().ok(); 2];
        }
        let amount = Amount::split(cell);
        ['.', ','].map(|decimal| amount.as_ref()?.to_json(decimal)?.parse().ok())
    }
}

/// Returns whether `cell` is nothing but a word for a total, such as `Total:` or `Grand total`.
fn is_label(cell: &str) -> bool {
    is_word(WORDS, cell) || is_word(AMBIGUOUS_WORDS, cell)
}

fn is_word(list: &str, cell: &str) -> bool {
    if cell.len() > LABEL_BYTES_MAX {
        return false;
    }

    let cell = cell.to_lowercase();
    let word = cell.trim_matches(|c: char| !c.is_alphanumeric());
    is_listed(list, word.trim_start_matches("grand "))
}

fn is_closing_balance(cell: &str) -> bool {
    let cell = cell.to_lowercase();
    let name = cell.trim_matches(|c: char| !c.is_alphanumeric());
    CLOSING_BALANCES.split(',').any(|listed| listed == name)
}

/// Returns whether `cell` has such a word, as `Total EUR` and `North Total` do.
fn contains_label(cell: &str) -> bool {
    contains_word(WORDS, cell) || contains_word(AMBIGUOUS_WORDS, cell)
}

fn contains_word(list: &str, cell: &str) -> bool {
    // `Sub-total` has two words, but `SUM-17` is a code.
    let words = cell
        .split_whitespace()
        .filter(|word| !word.contains(char::is_numeric));
    cell.len() <= LABEL_BYTES_MAX
        && words
            .flat_map(|word| word.split('-'))
            .any(|word| is_word(list, word))
}
