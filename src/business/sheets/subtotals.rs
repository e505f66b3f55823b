//! Notices the rows that may be subtotals, which must not become records.
//!
//! Words cannot tell, because "Total" can be a company and "First floor" a subtotal. So a row is
//! judged by whether its figures add up those above, and by whether it has what the records above
//! have: a cell in the same columns, and a code such as an id, a date or a choice.

use crate::amount;
use crate::column::{Column, Kind};
use crate::number::is_digits;
use crate::row::{Origin, Row};

/// An exact sum can differ by this much, because the figures above it were rounded to cents.
const CENT: f64 = 0.011;
/// A rounded sum can differ by this part of itself, or by half a unit if it is a whole number.
const ROUNDING: f64 = 1e-3;
/// A last row that exceeds the sum by at most this factor may be the total with its tax.
const TAX_FACTOR_MAX: f64 = 1.3;

/// The total of one direction can be followed by that of the other, and by a closing balance.
const FOOTER_ROWS: u8 = 2;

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
}

impl Sum {
    fn add(&mut self, value: f64) {
        self.value += value;
        self.count += 1;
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
    has_gap: bool,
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
        cell.is_empty() && !self.has_gap
            || !self.has_cell_without_digit && !self.is_like_codes(cell)
    }
}

/// What the cells of a row show, apart from its sums.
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

    fn fit_of_statement(&self, value: f64) -> Fit {
        let fit = self.records.fit(value, 2).max(self.credits.fit(value, 2));
        fit.max(self.debits.fit(value.abs(), 2))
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
        }
    }

    pub(crate) fn add(&mut self, row: &Row, is_last: bool) {
        let figures = Vec::from_iter((0..self.columns.len()).map(|index| self.figure(row, index)));
        let has_code = self.has_code(row, &figures);
        if self.record_count == 0 && !has_code {
            self.first = Some((row.line, figures.clone()));
        }

        let mut verdict = self.judge(row, &figures, is_last);
        if self.footer_rows > 0 {
            self.footer_rows -= 1;
            verdict = verdict.or(Some(Verdict::Doubtful));
        } else if self.is_total_of_statement(row, &figures) {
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

        for (above, figure) in self.columns.iter_mut().zip(&figures) {
            for (sums, value) in above.sums.iter_mut().zip(figure) {
                let Some(value) = *value else { continue };
                sums.all_rows.add(value);
                if verdict.is_none() {
                    if sums.records.count > 0 {
                        sums.after_first.add(value);
                    }
                    sums.records.add(value);
                    sums.since_subtotal.add(value);
                    sums.since_repeat.add(value);
                    sums.last = value;
                    if value < 0.0 {
                        sums.debits.add(-value);
                    } else {
                        sums.credits.add(value);
                    }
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
            above.has_gap |= cell.is_empty();
            above.has_cell_without_digit |= !cell.contains(char::is_numeric);
            above.has_space |= cell.contains(' ') || figures[index] != [None; 2];
            above.has_formula |= row.origin(index) == Origin::Subtotal;
        }
    }

    /// Starts the sums for the next subtotal.
    pub(crate) fn end_section(&mut self) {
        for sums in self.columns.iter_mut().flat_map(|above| &mut above.sums) {
            sums.since_subtotal = Sum::default();
            sums.since_repeat = Sum::default();
        }
    }

    /// Returns the lines that may be subtotals, in ascending order.
    pub(crate) fn finish(mut self) -> Vec<(u64, Verdict)> {
        if let Some((line, figures)) = &self.first {
            let fit = |sums: &Sums, value| sums.after_first.fit(value, 2);
            if self.fits(figures, fit).min() > Some(Fit::Far) {
                self.found.push((*line, Verdict::Doubtful));
            }
        }
        self.found.sort_by_key(|(line, _)| *line);
        self.found
    }

    fn judge(&self, row: &Row, figures: &[Figure], is_last: bool) -> Option<Verdict> {
        if self.record_count == 0 || self.has_id(row) {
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

    /// Returns whether each figure adds up bookings, or repeats the one above like a balance.
    fn is_total_of_statement(&self, row: &Row, figures: &[Figure]) -> bool {
        let or_balance = |sums: &Sums, value: f64| {
            if value == sums.last {
                return Fit::Exact;
            }
            sums.fit_of_statement(value)
        };
        !self.has_id(row)
            && self.fits(figures, Sums::fit_of_statement).max() == Some(Fit::Exact)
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
