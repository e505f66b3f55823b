//! Notices the rows that may be subtotals, which must not become records.
//!
//! A subtotal shows in three ways: its figures add up those above, it lacks the cells that nearly
//! all records have, or it says what it is. A row with amounts stops the import if it shows any one
//! of them. A code like those of the records, such as an id, a date or a choice, never excuses it,
//! and only demands a sum that is less likely to be chance. None of the three is proof, because
//! "Total" can be a company, so a row is skipped without a question only if it is an exact sum that
//! does not look like a record.

use crate::column::{Column, Kind};
use crate::months::letters_of;
use crate::number::is_digits;
use crate::row::{Origin, Row};
use crate::{amount, words};

/// An exact sum can differ by this much, because the figures above it were rounded to cents.
const CENT: f64 = 0.011;
/// A rounded sum can differ by this part of itself, or by half a unit if it is a whole number.
const ROUNDING: f64 = 1e-3;
/// A last row that exceeds the sum by at most this factor may be the total with its tax.
const TAX_FACTOR_MAX: f64 = 1.3;

/// The total of one direction can be followed by that of the other, and by a closing balance.
const FOOTER_ROWS: u8 = 2;

/// A round figure has at most this many significant digits. It is often the sum of a few others by
/// chance, as 30 is below 10 and 20, so in a row with an id it must add up this many.
const ROUND_DIGITS_MAX: usize = 2;
const ROUND_TERMS_MIN: u64 = 4;

/// Nearly all records fill a column if it is empty in no more than a statement's two totals and one
/// further record in twenty, and in a short table in no more than one record in four.
const RARE_GAPS: u64 = 2;
const RECORDS_PER_GAP: u64 = 20;
const RECORDS_PER_GAP_MIN: u64 = 4;

/// The value of a cell with a decimal point, and with a decimal comma. A sum only has to be close,
/// so floats suffice.
type Figure = [Option<f64>; 2];

/// How closely a figure equals a sum of those above.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Far,
    Near,
    Exact,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Only a person can say whether it is a subtotal.
    Doubtful,
    /// It is an exact sum, and does not look like a record.
    Clear,
}

#[derive(Clone, Copy, Default)]
struct Sum {
    value: f64,
    count: u64,
    /// The largest of its terms, without its sign.
    largest: f64,
}

impl Sum {
    fn add(&mut self, value: f64) {
        self.value += value;
        self.count += 1;
        self.largest = self.largest.max(value.abs());
    }

    fn fit(self, value: f64, count_min: u64) -> Fit {
        let difference = (self.value - value).abs();
        if self.count < count_min {
            Fit::Far
        } else if difference < CENT.min(value.abs() * CENT) {
            Fit::Exact
        } else if difference <= ROUNDING * value.abs() || self.value.round() == value {
            Fit::Near
        } else {
            Fit::Far
        }
    }
}

/// The figures of one column above the current row, under one decimal sign.
#[derive(Clone, Copy, Default)]
struct Sums {
    records: Sum,
    since_subtotal: Sum,
    /// Like `since_subtotal`, if a row that repeats the only amount of its section is a subtotal.
    since_repeat: Sum,
    /// A total can leave out an opening balance, or be the first row itself.
    after_first: Sum,
    /// This is the total if the rows that seemed to be subtotals are records.
    all_rows: Sum,
    /// A bank statement adds up each direction apart.
    credits: Sum,
    /// This has no sign, because a statement may show none on its total.
    debits: Sum,
    /// The credits without the last one, if that may be the total of the debits.
    earlier_credits: Sum,
    last: f64,
}

/// The records above the current row, as far as one column is concerned.
#[derive(Default)]
struct Above {
    can_have_figures: bool,
    is_key: bool,
    /// Whether the rulebook allows only certain values, which a subtotal's label is not.
    is_restricted: bool,
    sums: [Sums; 2],
    gaps: u64,
    has_figures: bool,
    has_cell_without_digit: bool,
    has_space: bool,
    has_formula: bool,
}

impl Above {
    /// Returns whether `cell` has digits like the cells above, unlike `Total 2026` below `A-1`.
    fn is_like_codes(&self, cell: &str) -> bool {
        !self.has_cell_without_digit
            && cell.contains(char::is_numeric)
            && (self.has_space || !cell.contains(' '))
    }

    fn is_unusual(&self, cell: &str) -> bool {
        cell.is_empty() && self.gaps == 0
            || !self.has_cell_without_digit && !self.is_like_codes(cell)
    }
}

/// The signs of a subtotal or a record in a row, apart from its sums.
#[derive(Clone, Copy)]
struct Look {
    stands_out: bool,
    has_code: bool,
    has_key: bool,
    is_last: bool,
}

impl Sums {
    fn fit(&self, value: f64, look: Look) -> Fit {
        // Two equal amounts are common, so the sum of one row needs another sign.
        let is_bare = look.stands_out && !look.has_code;
        let count_min = if is_bare { 1 } else { 2 };
        let fit = self.records.fit(value, count_min);
        let fit = fit.max(self.since_subtotal.fit(value, count_min));

        let ends_table = look.is_last && !look.has_code;
        let factor = value / self.records.value;
        // Few rows often fit by chance, and a row with a key of its own is more likely a record.
        let rows_min = if look.has_key { 2 } else { 1 };
        let is_taxed = self.records.count > rows_min && (1.0..=TAX_FACTOR_MAX).contains(&factor);
        let is_near = self.all_rows.fit(value, 2) > Fit::Far
            || look.stands_out && self.after_first.fit(value, 2) > Fit::Far
            || ends_table && (is_taxed || self.records.fit(value, rows_min) > Fit::Far);
        if is_near { fit.max(Fit::Near) } else { fit }
    }

    /// Amounts that cancel out or are zero often add up to one like them, so this takes only a sum
    /// that exceeds all of its terms.
    fn fit_despite_id(&self, value: f64, count_min: u64) -> Fit {
        let sums = [self.records, self.since_subtotal].into_iter();
        sums.filter(|sum| value.abs() > sum.largest)
            .map(|sum| sum.fit(value, count_min))
            .fold(Fit::Far, Fit::max)
    }

    fn fit_of_statement(&self, value: f64, count_min: u64) -> Fit {
        let sums = [self.records, self.credits, self.earlier_credits].into_iter();
        sums.map(|sum| sum.fit(value, count_min))
            .fold(self.debits.fit(value.abs(), count_min), Fit::max)
    }

    fn add_record(&mut self, value: f64) {
        if self.records.count > 0 {
            self.after_first.add(value);
        }
        self.records.add(value);
        self.since_subtotal.add(value);
        self.since_repeat.add(value);
        self.last = value;

        self.earlier_credits = match self.debits.fit(value, 1) {
            Fit::Exact => self.credits,
            Fit::Near | Fit::Far => Sum::default(),
        };
        if value < 0.0 {
            self.debits.add(-value);
        } else {
            self.credits.add(value);
        }
    }

    /// Above a total, the subtotals have counted every amount a second time.
    fn fit_with_repeats(&self, value: f64, is_last: bool) -> Fit {
        let fit = self.since_repeat.fit(value, 2);
        let twice = self.all_rows.fit(2.0 * value, 4);
        if is_last { fit.max(twice) } else { fit }
    }

    fn fit_of_repeat(&self, value: f64) -> Fit {
        match self.since_repeat.count {
            1 => self.since_repeat.fit(value, 1),
            _ => Fit::Far,
        }
    }
}

/// Follows the rows of a table.
pub(crate) struct Detector {
    columns: Vec<Above>,
    record_count: u64,
    /// The line and the figures of the first row, unless it has a code.
    first: Option<(u64, Vec<Figure>)>,
    found: Vec<(u64, Verdict)>,
    /// The lines that repeat the only amount of their section. They count as records, unless other
    /// sums suggest otherwise.
    repeats: Vec<u64>,
    /// How many further rows can belong to the totals of a bank statement.
    footer_rows: u8,
    /// The line of the previous row, if that repeats a statement's only credit or only debit.
    /// Bookings recur, so it counts as a record unless another total follows it.
    single_total: Option<u64>,
}

impl Detector {
    pub(crate) fn new(columns: &[Column]) -> Self {
        use consortium_rulebook::Kind::{Boolean, Choice, Member, Reference};

        let above = |column: &Column| Above {
            can_have_figures: !column.is_key
                && (!column.is_stated || matches!(column.kind, Kind::Number | Kind::Integer)),
            is_key: column.is_key,
            is_restricted: column.field.as_ref().is_some_and(|field| {
                matches!(field.kind, Boolean | Choice(_) | Member | Reference { .. })
            }),
            ..Above::default()
        };
        Self {
            columns: columns.iter().map(above).collect(),
            record_count: 0,
            first: None,
            found: Vec::new(),
            repeats: Vec::new(),
            footer_rows: 0,
            single_total: None,
        }
    }

    pub(crate) fn add(&mut self, row: &Row, is_last: bool) {
        let figures = self.figures(row);
        let has_code = self.has_code(row, &figures);
        if self.record_count == 0 && !has_code {
            self.first = Some((row.line, figures.clone()));
        }

        let mut verdict = self.judge(row, &figures, is_last);
        let count_min = if self.single_total.is_some() { 1 } else { 2 };
        if self.footer_rows > 0 {
            self.footer_rows -= 1;
            verdict = verdict.or(Some(Verdict::Doubtful));
        } else if self.is_total_of_statement(row, &figures, count_min) {
            verdict = verdict.or(Some(Verdict::Doubtful));
            let mut sums = self.columns.iter().flat_map(|above| &above.sums);
            if sums.any(|sums| sums.credits.count > 0 && sums.debits.count > 0) {
                self.footer_rows = FOOTER_ROWS;
            }
        }
        let is_exact = |fit: &dyn Fn(&Sums, f64) -> Fit| {
            verdict.is_none() && !has_code && self.fits(&figures, fit).min() == Some(Fit::Exact)
        };
        let is_repeat = is_exact(&Sums::fit_of_repeat);
        if is_exact(&|sums, value| sums.fit_with_repeats(value, is_last))
            || is_repeat && matches!(self.found.last(), Some((_, Verdict::Doubtful)))
        {
            verdict = Some(Verdict::Doubtful);
            let repeats = self.repeats.drain(..);
            self.found
                .extend(repeats.map(|line| (line, Verdict::Doubtful)));
        } else if is_repeat {
            self.repeats.push(row.line);
        }

        if verdict.is_none() {
            let is_single = self.record_count > 1 && self.is_total_of_statement(row, &figures, 1);
            self.single_total = is_single.then_some(row.line);
        }

        for (above, figure) in self.columns.iter_mut().zip(&figures) {
            for (sums, value) in above.sums.iter_mut().zip(figure) {
                let Some(value) = *value else { continue };
                sums.all_rows.add(value);
                if verdict.is_none() {
                    sums.add_record(value);
                }
                if is_repeat {
                    sums.since_repeat = Sum::default();
                }
            }
        }

        if let Some(verdict) = verdict {
            self.found.push((row.line, verdict));
            return self.end_section();
        }
        self.record_count += 1;
        for (index, above) in self.columns.iter_mut().enumerate() {
            let cell = row.cell(index).trim();
            above.gaps += u64::from(cell.is_empty());
            above.has_figures |= figures[index] != [None; 2];
            above.has_cell_without_digit |= !cell.contains(char::is_numeric);
            above.has_space |= cell.contains(' ') || above.has_figures;
            above.has_formula |= row.origin(index) == Origin::Subtotal;
        }
    }

    /// Starts the sums for the next subtotal.
    pub(crate) fn end_section(&mut self) {
        if let Some(line) = self.single_total.take() {
            self.found.push((line, Verdict::Doubtful));
        }
        for sums in self.columns.iter_mut().flat_map(|above| &mut above.sums) {
            sums.since_subtotal = Sum::default();
            sums.since_repeat = Sum::default();
        }
    }

    /// Concludes the search for sums, after the last row has been added.
    pub(crate) fn finish(&mut self) {
        if let Some((line, figures)) = &self.first {
            let fit = |sums: &Sums, value| sums.after_first.fit(value, 2);
            if self.fits(figures, fit).min() > Some(Fit::Far) {
                self.found.push((*line, Verdict::Doubtful));
            }
        }
        self.found.sort_by_key(|(line, _)| *line);
    }

    /// Returns the lines that clearly are subtotals.
    pub(crate) fn clear_lines(&self) -> impl Iterator<Item = u64> {
        let found = self.found.iter();
        found.filter_map(|(line, verdict)| (*verdict == Verdict::Clear).then_some(*line))
    }

    /// Returns whether `row` may be a subtotal. Only the whole table shows what nearly all records
    /// have, so this must follow [`Detector::finish`].
    pub(crate) fn verdict(&self, row: &Row) -> Option<Verdict> {
        if let Ok(index) = self
            .found
            .binary_search_by_key(&row.line, |(line, _)| *line)
        {
            return Some(self.found[index].1);
        }
        if self.record_count < 2 {
            return None;
        }

        let gaps_max = RARE_GAPS + self.record_count / RECORDS_PER_GAP;
        let gaps_max = gaps_max.min(self.record_count / RECORDS_PER_GAP_MIN);
        let mut cells = self.columns.iter().zip(row.cells());
        let is_named =
            cells.any(|(above, cell)| !above.is_restricted && words::is_total(&letters_of(cell)));
        let has_amount = || self.figures(row).iter().any(|figure| *figure != [None; 2]);
        ((is_named || self.is_sparse(row, gaps_max)) && has_amount()).then_some(Verdict::Doubtful)
    }

    /// Returns whether `row` lacks as many cells as it has labels, in the columns that at most
    /// `gaps_max` records leave empty. A record usually lacks only one of several details, or a few
    /// of its amounts.
    fn is_sparse(&self, row: &Row, gaps_max: u64) -> bool {
        let count = |has_figures: bool, is_empty: bool| {
            let columns = self.columns.iter().enumerate();
            columns
                .filter(|(_, above)| above.gaps <= gaps_max && above.has_figures == has_figures)
                .filter(|(index, _)| row.cell(*index).trim().is_empty() == is_empty)
                .count()
        };
        let [labels, amounts] = [false, true].map(|has_figures| count(has_figures, false));
        let [missing_labels, missing_amounts] =
            [false, true].map(|has_figures| count(has_figures, true));

        missing_labels + missing_amounts >= labels
            && (missing_labels > 0 || missing_amounts > amounts)
    }

    fn judge(&self, row: &Row, figures: &[Figure], is_last: bool) -> Option<Verdict> {
        if self.record_count == 0 {
            return None;
        }
        let columns = self.columns.iter().enumerate();
        let mut cells = columns
            .clone()
            .map(|(index, above)| (above, row.cell(index).trim()));
        let keys = Vec::from_iter(cells.clone().filter(|(above, _)| above.is_key));

        // `SUBTOTAL` need not equal a sum, because it can give an average or leave out hidden rows.
        let has_formula = columns
            .clone()
            .any(|(index, above)| !above.has_formula && row.origin(index) == Origin::Subtotal);
        if self.has_id(row) {
            let is_sum = has_formula || self.is_sum_despite_id(row, figures);
            return is_sum.then_some(Verdict::Doubtful);
        }

        let look = Look {
            stands_out: has_formula || cells.any(|(above, cell)| above.is_unusual(cell)),
            has_code: self.has_code(row, figures),
            has_key: !keys.is_empty(),
            is_last,
        };
        let fits = self.fits(figures, |sums, value| sums.fit(value, look));
        let fit = match (look.stands_out, look.has_code) {
            (true, _) => fits.max()?,
            (false, false) => fits.min()?,
            (false, true) => fits.min().filter(|fit| *fit == Fit::Exact)?,
        };

        let is_label = |cell: &str| !cell.is_empty() && !cell.contains(char::is_numeric);
        let has_label_as_key = keys
            .iter()
            .any(|(above, cell)| above.is_unusual(cell) && is_label(cell));
        match fit {
            Fit::Exact if look.stands_out && !look.has_code => Some(Verdict::Clear),
            Fit::Exact | Fit::Near => Some(Verdict::Doubtful),
            Fit::Far if has_formula || is_last && has_label_as_key => Some(Verdict::Doubtful),
            Fit::Far => None,
        }
    }

    fn has_id(&self, row: &Row) -> bool {
        let columns = self.columns.iter().enumerate();
        let mut keys = columns.filter(|(_, above)| above.is_key).peekable();
        keys.peek().is_some()
            && keys.all(|(index, above)| above.is_like_codes(row.cell(index).trim()))
    }

    /// Returns whether the figures of `row` are sums, and are unlikely to be that by chance.
    fn is_sum_despite_id(&self, row: &Row, figures: &[Figure]) -> bool {
        let count_min = if self.is_sparse(row, 0) {
            2
        } else {
            ROUND_TERMS_MIN
        };
        let of_enough = |sums: &Sums, value: f64| sums.fit_despite_id(value, count_min);
        let unless_round = |sums: &Sums, value: f64| {
            let digits = value.abs().to_string().replace('.', "");
            if digits.trim_matches('0').len() <= ROUND_DIGITS_MAX {
                return Fit::Far;
            }
            sums.fit_despite_id(value, 2)
        };
        self.fits(figures, of_enough).min() == Some(Fit::Exact)
            || self.fits(figures, unless_round).max() == Some(Fit::Exact)
    }

    /// Returns whether each figure adds up at least `count_min` bookings, or repeats the one above
    /// like a balance.
    fn is_total_of_statement(&self, row: &Row, figures: &[Figure], count_min: u64) -> bool {
        let of_bookings = |sums: &Sums, value: f64| sums.fit_of_statement(value, count_min);
        let or_balance = |sums: &Sums, value: f64| {
            if value == sums.last {
                return Fit::Exact;
            }
            of_bookings(sums, value)
        };
        !self.has_id(row)
            && self.fits(figures, of_bookings).max() == Some(Fit::Exact)
            && self.fits(figures, or_balance).min() == Some(Fit::Exact)
    }

    /// Returns the best `fit` of each figure that is not zero.
    fn fits(
        &self,
        figures: &[Figure],
        fit: impl Fn(&Sums, f64) -> Fit,
    ) -> impl Iterator<Item = Fit> {
        let columns = self.columns.iter().zip(figures);
        columns.filter_map(move |(above, figure)| {
            let readings = above.sums.iter().zip(figure);
            let fits = readings.filter_map(|(sums, value)| {
                let value = value.filter(|value| *value != 0.0)?;
                Some(fit(sums, value))
            });
            fits.max()
        })
    }

    fn has_code(&self, row: &Row, figures: &[Figure]) -> bool {
        self.columns.iter().enumerate().any(|(index, above)| {
            let cell = row.cell(index).trim();
            let is_choice = above.is_restricted && !cell.is_empty();
            is_choice || figures[index] == [None; 2] && above.is_like_codes(cell)
        })
    }

    fn figures(&self, row: &Row) -> Vec<Figure> {
        Vec::from_iter((0..self.columns.len()).map(|index| self.figure(row, index)))
    }

    fn figure(&self, row: &Row, index: usize) -> Figure {
        let cell = row.cell(index).trim();
        if !self.columns[index].can_have_figures {
            return [None; 2];
        }
        if row.origin(index).is_number() || is_digits(cell) {
            return [cell.parse().ok(); 2];
        }
        amount::readings(cell).map(|json| json?.parse().ok())
    }
}
