//! Looks at all cells of a column, to propose its type and the form of its numbers or dates.
//!
//! A type belongs to a whole column, so that a field has the same type in every entry. If most of
//! the cells are numbers or dates, the others are reported as mistakes, because one stray word must
//! not silently turn a column of amounts into text.

use std::net::Ipv4Addr;

use crate::amount::Amount;
use crate::column::Kind;
use crate::date::{self, Order};
use crate::row::{Label, Origin};
use crate::{number, words};

/// A cell and its line, for a message.
type Example = Option<(u64, String)>;

/// The numbers in which a point, or else a comma, can separate thousands.
#[derive(Default)]
struct Thousands {
    /// The count of the numbers like `1.250`, in which it can also be the decimal sign.
    unclear: u64,
    first_unclear: Example,
    /// Whether a number like `1.250,50` or `1.250.000` shows that it separates thousands.
    is_confirmed: bool,
}

impl Thousands {
    /// Adds a number that is valid if this sign separates its thousands.
    fn add(&mut self, line: u64, cell: &str, has_other_reading: bool) {
        if has_other_reading {
            self.unclear += 1;
            self.first_unclear
                .get_or_insert_with(|| (line, cell.into()));
        } else {
            self.is_confirmed = true;
        }
    }
}

/// The forms of one column's cells.
#[derive(Default)]
pub(crate) struct Survey {
    stated: Option<Kind>,
    filled: u64,
    numbers: u64,
    dates: u64,
    booleans: u64,
    has_code: bool,
    /// The numbers whose decimal sign is certainly a point, and certainly a comma.
    points: u64,
    commas: u64,
    /// The first number like `1.234`, and whether one is like `1,234` or `1 234`.
    unclear_point: Example,
    has_unclear_groups: bool,
    point_thousands: Thousands,
    comma_thousands: Thousands,
    /// The first currency or other unit, and whether a plain number would mean something else.
    pub(crate) unit: Option<String>,
    pub(crate) needs_unit: bool,
    /// Whether a workbook has a number without a unit.
    has_plain_number: bool,
    /// The first number like `101.0`, and the count of the numbers that have no other fraction.
    zero_fraction: Example,
    whole_numbers: u64,
    /// The dates that certainly start with the day, and certainly with the month.
    days_first: u64,
    months_first: u64,
    pub(crate) has_time: bool,
    /// Whether some time does not say how it relates to UTC.
    pub(crate) has_local_time: bool,
    pub(crate) has_short_year: bool,
}

impl Survey {
    pub(crate) fn new(stated: Option<Kind>) -> Self {
        Self {
            stated,
            ..Self::default()
        }
    }

    /// Adds a cell that is not empty.
    pub(crate) fn add(&mut self, line: u64, cell: &str, origin: Origin) {
        // Such a cell is an error under any type.
        if matches!(origin, Origin::Failed | Origin::Uncalculated) {
            return;
        }

        self.filled += 1;
        if number::without_zero_fraction(cell).is_some() {
            self.whole_numbers += 1;
            if number::is_float_id(cell) {
                self.zero_fraction
                    .get_or_insert_with(|| (line, cell.into()));
            }
        }

        match self.stated {
            Some(Kind::Number | Kind::Integer) if !origin.is_number() => {
                self.add_number(line, cell);
            }
            Some(Kind::Date) => self.add_date(cell),
            // Even a column of text can show that the file has decimal commas.
            Some(_) if !origin.is_number() && number::is_numeric(cell) => {
                self.add_number(line, cell);
            }
            Some(_) => {}
            None => self.guess(line, cell, origin),
        }
    }

    fn guess(&mut self, line: u64, cell: &str, origin: Origin) {
        let is_credit = false;
        if origin.is_number() {
            self.numbers += 1;
        } else if cell.parse::<Ipv4Addr>().is_ok() {
            // With a decimal comma, `192.168.100.101` would pass for a number.
        } else if is_credit || number::is_numeric(cell) {
            self.has_code |= number::is_code(cell);
            self.add_number(line, cell);

            // Somebody has chosen to store these digits as text, unless a locale explains them.
            let is_formatted = !number::is_digits(cell);
            if !matches!(origin, Origin::Text | Origin::MergedText) || is_formatted {
                self.numbers += 1;
            }
        } else if words::boolean(cell).is_some() {
            self.booleans += 1;
        } else {
            self.add_date(cell);
        }
    }

    fn add_number(&mut self, line: u64, cell: &str) {
        if number::is_digits(cell) {
            return;
        }
        let Some(amount) = Amount::split(cell) else {
            return;
        };

        let example = || (line, cell.to_owned());
        if let Some(currency) = amount.currency {
            self.unit.get_or_insert_with(|| currency.into());
        }

        let readings = ['.', ','].map(|decimal| number::parse(amount.digits, decimal));
        let [with_point, with_comma] = &readings;
        if with_comma.is_some() && amount.digits.contains('.') {
            self.point_thousands.add(line, cell, with_point.is_some());
        }
        if with_point.is_some() && amount.digits.contains(',') {
            self.comma_thousands.add(line, cell, with_comma.is_some());
        }

        match readings {
            [Some(point), None] if point.has_fraction => self.points += 1,
            [None, Some(comma)] if comma.has_fraction => self.commas += 1,
            [Some(point), _] if point.has_fraction => {
                self.unclear_point.get_or_insert_with(example);
            }
            [Some(number), _] | [None, Some(number)] if number.is_grouped => {
                self.has_unclear_groups = true;
            }
            _ => {}
        }
    }

    /// Adds the label of a workbook's number. The first numbers decide what the others must show.
    pub(crate) fn add_label(&mut self, label: Option<&Label>) {
        let Some(label) = label.filter(|label| !label.unit.is_empty()) else {
            self.has_plain_number = true;
            return;
        };
        if self.unit.is_none() && (label.is_optional || !self.has_plain_number) {
            self.unit = Some(label.unit.clone());
            self.needs_unit = !label.is_optional;
        }
    }

    fn add_date(&mut self, cell: &str) {
        let readings =
            [Order::DayFirst, Order::MonthFirst].map(|order| date::parse(cell, order, None));
        match &readings {
            [None, None] => return,
            [Some(_), None] => self.days_first += 1,
            [None, Some(_)] => self.months_first += 1,
            _ => {}
        }
        self.dates += 1;

        let Some(date) = readings.into_iter().flatten().next() else {
            return;
        };
        self.has_time |= date.time.is_some();
        self.has_local_time |= date.time.is_some_and(|time| time.offset.is_none());
    }

    fn is_most(&self, count: u64) -> bool {
        2 * count > self.filled
    }

    /// Returns the type that the cells suggest.
    pub(crate) fn kind(&self) -> Kind {
        if self.is_most(self.numbers) && !self.has_code {
            Kind::Number
        } else if self.is_most(self.dates) {
            Kind::Date
        } else if self.is_most(self.booleans) {
            Kind::Boolean
        } else {
            Kind::Text
        }
    }

    /// Returns a cell such as `101.0`, if all cells are whole numbers.
    pub(crate) fn float_id(&self) -> Example {
        if self.whole_numbers < self.filled {
            return None;
        }
        self.zero_fraction.clone()
    }

    pub(crate) fn has_decimal_commas(&self) -> bool {
        self.commas > self.points
    }

    /// Returns a cell such as `1.250`, if no other cell shows what its point means.
    pub(crate) fn unexplained_point(&self) -> Option<&str> {
        if self.points > 0 || self.commas > 0 {
            return None;
        }
        self.unclear_point.as_ref().map(|(_, cell)| cell.as_str())
    }

    /// Returns the numbers that have the other sign than the decimal sign which most cells show.
    fn thousands(&self) -> &Thousands {
        if self.has_decimal_commas() {
            &self.point_thousands
        } else {
            &self.comma_thousands
        }
    }

    /// Returns a cell such as `1.250`, if only cells such as `2,5` suggest that it has thousands.
    pub(crate) fn unconfirmed_thousands(&self) -> Option<&(u64, String)> {
        let thousands = self.thousands();
        if thousands.is_confirmed || (self.points == 0 && self.commas == 0) {
            return None;
        }
        thousands.first_unclear.as_ref()
    }

    /// Returns the decimal sign, unless the cells leave it open.
    pub(crate) fn decimal(&self, may_have_commas: bool) -> Option<char> {
        // A few cells with a mistyped decimal sign must not multiply the others by 1,000.
        if self.unconfirmed_thousands().is_some()
            && self.points.max(self.commas) < self.thousands().unclear
        {
            return None;
        }

        if self.has_decimal_commas() {
            return Some(',');
        }
        let is_plain = self.unclear_point.is_some() && !self.has_unclear_groups && !may_have_commas;
        (self.points > 0 || is_plain).then_some('.')
    }

    /// Returns the order of day and month, unless the cells leave it open.
    pub(crate) fn order(&self) -> Option<Order> {
        if self.months_first > self.days_first {
            return Some(Order::MonthFirst);
        }
        (self.days_first > 0).then_some(Order::DayFirst)
    }
}
