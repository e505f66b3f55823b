//! Notices rows of totals and subtotals, which must not become entries.
//!
//! A word such as "Total" is not enough, because it can be a company's name. A number that equals
//! the sum of those above is not enough either, because 100 often follows 50 and 50. So a row must
//! show several signs, one of which is that it looks different from the rows above.
//!
//! Lines and numbered rows have no key that could look different, and a missed total would double a
//! bill. There, one sign is enough to stop the import, but skipping a row needs a word and the sum.

use crate::amount::Amount;
use crate::row::{Origin, Row};
use crate::words::is_listed;

const WORDS: &str = "total totals subtotal subtotals sum summe gesamt gesamtsumme gesamtbetrag \
                     gesamtergebnis ergebnis insgesamt zwischensumme endsumme totaal subtotaal \
                     eindtotaal totale totali subtotale totales totaux somme somma suma soma summa \
                     totalt yhteensä razem celkem spolu összesen toplam ukupno skupaj kokku σύνολο \
                     итого всего разом общо 合計 合计 总计 總計 総計 小計 小计 합계 \
                     balance saldo solde kontostand";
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
    fn has_sum(&self, values: &[Option<f64>; 2], test: fn(Sum, f64) -> bool) -> bool {
        values.iter().enumerate().any(|(reading, value)| {
            value.is_some_and(|value| {
                test(self.all[reading], value) || test(self.since_subtotal[reading], value)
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
        let verdict = if self.key_indices.is_empty() {
            self.judge_without_key(row, &values, is_last)
        } else if self.is_total(row, &values, is_last) {
            Verdict::Total
        } else {
            Verdict::Data
        };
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

    fn judge_without_key(&self, row: &Row, values: &[[Option<f64>; 2]], is_last: bool) -> Verdict {
        let columns = self.columns.iter().zip(values);
        let figures = Vec::from_iter(columns.filter(|(_, values)| **values != [None; 2]));
        let sums_count = |test| {
            let sums = figures
                .iter()
                .filter(|(above, values)| above.has_sum(values, test));
            sums.count()
        };

        // A line such as `Lump sum;1;item;500` has more cells than a total would.
        let filled = Vec::from_iter(row.cells().filter(|cell| !cell.trim().is_empty()));
        let is_sparse = filled.len() <= 2 || self.has_new_gap(row);
        let is_named = filled.first().is_some_and(|cell| is_label(cell));
        let has_label = filled
            .iter()
            .flat_map(|cell| cell.split('-'))
            .any(contains_label);
        let has_only_sums = !figures.is_empty() && sums_count(Sum::is) == figures.len();

        if is_named || has_label && is_sparse {
            let adds_up =
                figures.is_empty() || sums_count(Sum::equals) > 0 || self.has_subtotal(row);
            return if adds_up {
                Verdict::Total
            } else {
                Verdict::Doubtful
            };
        }
        if has_only_sums && is_last || has_label && sums_count(Sum::is) > 0 {
            return Verdict::Doubtful;
        }
        Verdict::Data
    }

    fn is_total(&self, row: &Row, values: &[[Option<f64>; 2]], is_last: bool) -> bool {
        let keys = || self.key_indices.iter().map(|index| row.cell(*index).trim());
        let lacks_key = keys().any(str::is_empty);
        let is_key_odd = !self.has_key_without_digit && !self.has_digit_in_key(row);
        let has_label = || row.cells().any(contains_label);

        if lacks_key && row.cells().any(is_label) {
            return true;
        }
        if is_last && self.row_count > 0 && row.cells().any(is_closing_balance) {
            return true;
        }
        if !self.is_key_confirmed {
            let is_odd = self.row_count > 0 && !self.has_key_without_digit;
            if (is_last || is_odd) && keys().any(is_label) {
                return true;
            }
            if is_last && is_odd && keys().any(contains_label) {
                return true;
            }
        }

        let has_sum = self.columns.iter().zip(values).any(|(above, values)| {
            values.iter().enumerate().any(|(reading, value)| {
                value.is_some_and(|value| {
                    above.all[reading].is(value)
                        || above.since_subtotal[reading].is(value)
                        || (above.after_first[reading].is(value) && has_label())
                })
            })
        });
        if !has_sum && !self.has_subtotal(row) {
            return false;
        }

        lacks_key
            || keys().any(contains_label)
            || (is_key_odd && (is_last || has_label()))
            || (self.has_new_gap(row) && has_label())
            || (is_last && row.cells().any(is_label))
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
        let mut indices = self.key_indices.iter();
        indices.any(|index| row.cell(*index).contains(char::is_numeric))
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
    if cell.len() > LABEL_BYTES_MAX {
        return false;
    }

    let cell = cell.to_lowercase();
    let word = cell.trim_matches(|c: char| !c.is_alphanumeric());
    is_listed(WORDS, word.trim_start_matches("grand "))
}

fn is_closing_balance(cell: &str) -> bool {
    let cell = cell.to_lowercase();
    let name = cell.trim_matches(|c: char| !c.is_alphanumeric());
    CLOSING_BALANCES.split(',').any(|listed| listed == name)
}

/// Returns whether `cell` has such a word, as `Total EUR` and `North Total` do.
fn contains_label(cell: &str) -> bool {
    cell.len() <= LABEL_BYTES_MAX && cell.split_whitespace().any(is_label)
}
