//! Converts the cells of one column to JSON.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use crate::amount::{self, Amount};
use crate::date::{self, Date, Form, Order};
use crate::error::{Error, Problem};
use crate::options::Options;
use crate::row::{Origin, Row, tidy};
use crate::survey::Survey;
use crate::time::{OffsetChanges, Time, UtcOffset};
use crate::{json, number, words};

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A JSON string.
    Text,
    /// A JSON number with the digits of the cell.
    Number,
    /// A JSON number without a fraction, so that `101.0` becomes `101`, also in a key.
    Integer,
    /// A JSON string such as `2026-12-31` or `2026-12-31T09:30:00Z`.
    Date,
    /// `true` or `false`.
    Boolean,
    /// Any JSON value.
    Json,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Text, "text"),
    (Kind::Number, "number"),
    (Kind::Integer, "integer"),
    (Kind::Date, "date"),
    (Kind::Boolean, "boolean"),
    (Kind::Json, "json"),
];

impl FromStr for Kind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = KINDS
            .iter()
            .find(|(_, name)| name.eq_ignore_ascii_case(text));
        let kind = found.map(|(kind, _)| *kind);
        kind.ok_or("a type is text, number, integer, date, boolean or json")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = KINDS.iter().find(|(kind, _)| kind == self);
        f.write_str(found.expect("every type has a name").1)
    }
}

/// A column, and how its cells are read.
pub(crate) struct Column {
    pub(crate) index: usize,
    /// The name of its field.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// Whether the user or the rulebook has given its type.
    pub(crate) is_stated: bool,
    /// Whether the user has given its type, which confirms cells that look like mistakes. The
    /// rulebook cannot do that, because its authors have not seen the file.
    pub(crate) is_confirmed: bool,
    pub(crate) is_key: bool,
    /// Whether release 0.4.0 stored its cells as text, because it did not know their form.
    pub(crate) was_text: bool,
    /// Whether its dates must have a time, or must have none. `None` leaves them as they are.
    pub(crate) needs_time: Option<bool>,
    decimal: char,
    form: Form,
    offset: UtcOffset,
    offset_changes: OffsetChanges,
    /// Whether some of its dates have a time.
    has_times: bool,
    /// Whether its amounts have different units, which no type may then drop.
    has_mixed_units: bool,
}

impl Column {
    pub(crate) fn new(index: usize, name: String, options: &Options) -> Self {
        Self {
            index,
            name,
            kind: Kind::Text,
            is_stated: false,
            is_confirmed: false,
            is_key: false,
            was_text: false,
            needs_time: None,
            decimal: '.',
            form: Form {
                locale: options.locale,
                ..Form::default()
            },
            offset: options.utc_offset.unwrap_or_default(),
            offset_changes: options.offset_changes.clone(),
            has_times: false,
            has_mixed_units: false,
        }
    }

    pub(crate) fn state(&mut self, kind: Kind) {
        self.kind = kind;
        self.is_stated = true;
        self.form.is_stated = kind == Kind::Date;
    }

    pub(crate) fn start_survey(&self) -> Survey {
        Survey::new(self.is_stated.then_some(self.kind), self.form)
    }

    /// Chooses the decimal sign or the order of day and month, unless the locale decides them.
    pub(crate) fn choose_format(
        &mut self,
        survey: &Survey,
        may_have_commas: bool,
    ) -> Result<(), Error> {
        let column = self.name.clone();
        let locale = self.form.locale;
        self.has_mixed_units = survey.other_unit.is_some();

        if matches!(self.kind, Kind::Number | Kind::Integer) {
            if let Some((line, cell)) = survey.other_unit.clone() {
                return Err(Problem::TwoUnits { column, cell }.at(line));
            }

            // Programs write plain numbers with three decimal places, but `1.250 €` is formatted
            // for people, and `1.000` is an unlikely way to write the integer 1.
            let may_have_commas =
                may_have_commas || survey.has_unit() || self.kind == Kind::Integer;
            self.decimal = match locale {
                Some(locale) => locale.decimal,
                None => survey
                    .decimal(may_have_commas)
                    .map_err(|(line, cell)| Problem::AmbiguousNumber { column, cell }.at(line))?,
            };
        } else if self.kind == Kind::Date {
            self.has_times = survey.has_local_time;
            self.form.order = match locale.and_then(|locale| locale.order) {
                Some(order) => order,
                None => survey
                    .order()
                    .map_err(|(line, cell)| Problem::AmbiguousDate { column, cell }.at(line))?,
            };
        }
        Ok(())
    }

    /// Returns this column's cell of `row`, unless no type can make a value of it.
    pub(crate) fn cell<'a>(&self, row: &'a Row) -> Result<Cow<'a, str>, Problem> {
        row.check_formula(self.index, &self.name)?;
        let cell = tidy(row.cell(self.index));
        let origin = row.origin(self.index);
        let column = || self.name.clone();

        if cell.contains('\0') {
            return Err(Problem::Control { column: column() });
        }

        // Repeating an amount in each row would multiply it. Integers in the key are exempt.
        let is_amount = self.kind == Kind::Number || (self.kind == Kind::Integer && !self.is_key);
        if origin.is_merged() && is_amount {
            return Err(Problem::MergedNumber { column: column() });
        }

        let is_confirmed_number = self.is_confirmed && self.kind == Kind::Number;
        let is_rounded = if origin == Origin::LongNumber {
            !is_confirmed_number || number::significant_digits(&cell) > number::DIGITS_MAX
        } else {
            !is_confirmed_number && number::is_rounded(&cell)
        };
        if is_rounded {
            let cell = cell.into_owned();
            let column = column();
            return Err(Problem::Rounded { column, cell });
        }

        if (self.kind == Kind::Text || self.has_mixed_units)
            && let Some(label) = row.labels.get(&self.index)
        {
            return Ok(tidy(&label.text));
        }
        Ok(cell)
    }

    /// Appends the JSON for `cell`, which is not empty.
    pub(crate) fn push(
        &self,
        cell: &str,
        origin: Origin,
        out: &mut Vec<u8>,
    ) -> Result<(), Problem> {
        match self.kind {
            Kind::Text => json::push_string(cell, out),
            Kind::Number | Kind::Integer => out.extend(self.number(cell, origin)?.bytes()),
            Kind::Date => json::push_string(&self.date_text(cell, origin)?, out),
            Kind::Boolean => {
                let word = match words::boolean(cell) {
                    None if self.is_stated => words::stated_boolean(cell),
                    word => word,
                };
                let word = word.ok_or_else(|| self.wrong(cell, "true or false"))?;
                out.extend(word.bytes());
            }
            Kind::Json => {
                json::push_value(cell, out).map_err(|_| self.wrong(cell, "valid JSON"))?
            }
        }
        Ok(())
    }

    /// Like [`Column::push`], but appends what release 0.4.0 stored for `cell`.
    pub(crate) fn push_former(&self, cell: &str, out: &mut Vec<u8>) -> Result<(), Problem> {
        if self.was_text {
            json::push_string(cell, out);
        } else if self.kind == Kind::Date {
            let date = self.date(cell)?;
            json::push_string(&(date.day + date.written_time), out);
        } else {
            self.push(cell, Origin::Bare, out)?;
        }
        Ok(())
    }

    pub(crate) fn number(&self, cell: &str, origin: Origin) -> Result<String, Problem> {
        let amount = || Amount::split(cell)?.to_json(self.decimal);
        let json = if origin.is_number() {
            Some(cell.to_owned())
        } else if self.is_stated || amount::is_credit(cell) {
            amount()
        } else {
            number::parse(cell, self.decimal).map(|number| number.json)
        };

        let Some(json) = json else {
            if amount().is_some() {
                return Err(self.unstated(cell));
            }
            return Err(self.wrong(cell, number::example(self.decimal)));
        };
        if self.kind == Kind::Number {
            return Ok(json);
        }

        let whole = number::without_zero_fraction(&json).map(str::to_owned);
        whole.ok_or_else(|| self.wrong(cell, "a whole number"))
    }

    pub(crate) fn date_text(&self, cell: &str, origin: Origin) -> Result<String, Problem> {
        let date = self.date(cell)?;
        let clock = date
            .time
            .as_ref()
            .map_or("00:00", |time| time.clock.as_str());
        let offset = self
            .offset_changes
            .at(&date.day, clock)
            .unwrap_or(self.offset);

        // A workbook stores midnight like a day without a time.
        let is_among_times = origin == Origin::Date && self.has_times;
        if self.needs_time.unwrap_or(is_among_times) && date.time.is_none() {
            return Ok(format!("{}T00:00:00{offset}", date.day));
        }

        // Programs without a type for days write them as midnight.
        let is_midnight = |time: &Time| {
            time.offset.is_none() && time.clock.chars().all(|digit| "0:.".contains(digit))
        };
        if self.needs_time == Some(false) && date.time.as_ref().is_some_and(is_midnight) {
            return Ok(date.day);
        }

        let is_local = date.time.as_ref().is_some_and(|time| time.offset.is_none());
        if is_local && self.offset_changes.skips(&date.day, clock, offset) {
            return Err(self.wrong(cell, "a time that exists, because the clocks go forward"));
        }
        Ok(date.to_text(offset))
    }

    fn date<'a>(&self, cell: &'a str) -> Result<Date<'a>, Problem> {
        if let Some(date) = date::parse(cell, self.form) {
            return Ok(date);
        }

        let stated = Form {
            is_stated: true,
            ..self.form
        };
        if date::parse(cell, stated).is_some() {
            return Err(self.unstated(cell));
        }

        let expected = match self.form.order {
            Order::DayFirst => "a date such as 2026-12-31 or 31/12/2026 09:30",
            Order::MonthFirst => "a date such as 2026-12-31 or 12/31/2026 09:30",
        };
        Err(self.wrong(cell, expected))
    }

    fn wrong(&self, cell: &str, expected: &'static str) -> Problem {
        Problem::WrongType {
            column: self.name.clone(),
            cell: cell.to_owned(),
            expected,
        }
    }

    fn unstated(&self, cell: &str) -> Problem {
        Problem::UnstatedType {
            column: self.name.clone(),
            cell: cell.to_owned(),
            kind: self.kind,
        }
    }
}
