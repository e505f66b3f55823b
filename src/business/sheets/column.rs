//! Converts the cells of one column to JSON.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use consortium_rulebook::{self as rulebook, Field};
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::amount::{self, Amount, unit_code};
use crate::date::{self, Date, Form, Order};
use crate::declared::column_kind;
use crate::error::{Problem, shown};
use crate::layout::ColumnLayout;
use crate::options::Options;
use crate::row::{Origin, Row, field_name, tidy};
use crate::survey::Survey;
use crate::time::{OffsetChanges, Time, UtcOffset};
use crate::{json, number, words};

/// The unit of a number that a workbook formats as a percentage.
const PERCENTAGE: &str = "% as a fraction";

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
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
    /// Whether its dates must have a time, or must have none. `None` leaves them as they are.
    needs_time: Option<bool>,
    /// Its part of the layout, with what the locale decides.
    pub(crate) layout: ColumnLayout,
    form: Form,
    /// The unit that the rulebook gives its field.
    declared_unit: Option<String>,
    offset: Option<UtcOffset>,
    offset_changes: OffsetChanges,
}

impl Column {
    pub(crate) fn new(
        index: usize,
        mut layout: ColumnLayout,
        declared: Option<&Field>,
        options: &Options,
    ) -> Self {
        let locale = options.layout.locale;
        if let Some(locale) = locale {
            layout.decimal = layout.decimal.or(Some(locale.decimal));
            layout.order = layout.order.or(locale.order);
        }

        let declared_unit = declared.and_then(|field| field.unit.clone());
        let declared = declared.map(|field| &field.kind);
        let kind = layout
            .kind
            .or(declared.map(column_kind))
            .unwrap_or(Kind::Text);
        let is_confirmed = layout.kind.is_some() && !layout.plain;
        let is_stated = is_confirmed || declared.is_some();
        Self {
            index,
            name: layout
                .field
                .clone()
                .unwrap_or_else(|| field_name(&layout.heading)),
            kind,
            is_stated,
            is_confirmed,
            is_key: false,
            needs_time: match declared {
                Some(rulebook::Kind::Time) => Some(true),
                Some(rulebook::Kind::Date) => Some(false),
                Some(_) | None => None,
            },
            form: Form {
                order: layout.order.unwrap_or_default(),
                locale,
                is_stated: is_stated && kind == Kind::Date,
            },
            layout,
            declared_unit,
            offset: options.offset(),
            offset_changes: options.offset_changes.clone(),
        }
    }

    /// Returns the reader of a single value, such as a constant.
    pub(crate) fn of_field(name: &str, declared: Option<&Field>, options: &Options) -> Self {
        let layout = ColumnLayout {
            field: Some(name.into()),
            ..ColumnLayout::default()
        };
        Self::new(0, layout, declared, options)
    }

    pub(crate) fn is_field(&self) -> bool {
        !self.layout.omit && !self.name.is_empty()
    }

    pub(crate) fn start_survey(&self) -> Survey {
        Survey::new(self.is_stated.then_some(self.kind), self.form)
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

        if origin == Origin::DoubtfulZero && !self.is_confirmed {
            return Err(Problem::DoubtfulZero { column: column() });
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

        let label = row.labels.get(&self.index);
        if self.kind == Kind::Text {
            return Ok(label.map_or(cell, |label| tidy(&label.text)));
        }

        // Zero is the same in every unit.
        if origin.is_number() && cell != "0" {
            match label {
                // A workbook stores 20% as 0.2.
                Some(label)
                    if label.unit == PERCENTAGE && self.declared_unit.as_deref() == Some("%") =>
                {
                    let percent = number::parse(&format!("{cell}e+2"), '.');
                    let percent = percent.ok_or_else(|| self.wrong(&cell, "a percentage"))?;
                    return Ok(percent.json.into());
                }
                Some(label) => self.check_unit(&label.text, &label.unit)?,
                None => self.check_unit(&cell, "")?,
            }
        }
        Ok(cell)
    }

    fn check_unit(&self, cell: &str, unit: &str) -> Result<(), Problem> {
        let unit = unit_code(unit);
        if let Some(declared) = &self.declared_unit
            && !unit.is_empty()
            && !amount::can_mean(unit, declared)
        {
            return Err(Problem::Mismatch {
                column: self.name.clone(),
                what: shown(cell),
                expected: format!("{} must be in {declared}", self.name),
            });
        }

        let expected = self.layout.unit.as_deref().map(unit_code);
        if expected == Some(unit) || unit.is_empty() && !self.layout.needs_unit {
            return Ok(());
        }
        Err(Problem::OtherUnit {
            column: self.name.clone(),
            cell: cell.into(),
            unit: unit.into(),
        })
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

    pub(crate) fn number(&self, cell: &str, origin: Origin) -> Result<String, Problem> {
        let json = if origin.is_number() {
            cell.to_owned()
        } else {
            self.written_number(cell)?
        };
        if self.kind == Kind::Number {
            return Ok(json);
        }

        let whole = number::without_zero_fraction(&json).map(str::to_owned);
        whole.ok_or_else(|| self.wrong(cell, "a whole number"))
    }

    fn written_number(&self, cell: &str) -> Result<String, Problem> {
        let wrong = || self.wrong(cell, number::example(self.layout.decimal.unwrap_or('.')));
        let amount = Amount::split(cell).ok_or_else(wrong)?;
        if let Some(currency) = amount.currency {
            self.check_unit(cell, currency)?;
        }

        let decimal = self.layout.decimal.or_else(|| amount.decimal());
        let decimal =
            decimal.ok_or_else(|| self.ambiguous(cell, "be read as different numbers"))?;
        let json = amount.to_json(decimal).ok_or_else(wrong)?;

        let is_plain = || number::parse(cell, decimal).is_some() && !number::is_code(cell);
        if !self.is_stated && !amount::is_credit(cell) && !is_plain() {
            return Err(self.unstated(cell));
        }
        Ok(json)
    }

    pub(crate) fn date_text(&self, cell: &str, origin: Origin) -> Result<String, Problem> {
        let date = self.date(cell)?;
        let clock = date
            .time
            .as_ref()
            .map_or("00:00", |time| time.clock.as_str());
        let offset = self.offset_changes.at(&date.day, clock).or(self.offset);
        let local_offset = || {
            offset.ok_or_else(|| Problem::LocalTime {
                column: self.name.clone(),
                cell: cell.into(),
            })
        };

        // A workbook stores midnight like a day without a time.
        let is_among_times = origin == Origin::Date && self.layout.has_times;
        if self.needs_time.unwrap_or(is_among_times) && date.time.is_none() {
            return Ok(format!("{}T00:00:00{}", date.day, local_offset()?));
        }

        // Programs without a type for days write them as midnight.
        let is_midnight = |time: &Time| {
            time.offset.is_none() && time.clock.chars().all(|digit| "0:.".contains(digit))
        };
        if self.needs_time == Some(false) && date.time.as_ref().is_some_and(is_midnight) {
            return Ok(date.day);
        }

        let is_local = date.time.as_ref().is_some_and(|time| time.offset.is_none());
        if is_local && self.offset_changes.skips(&date.day, clock, local_offset()?) {
            return Err(self.wrong(cell, "a time that exists, because the clocks go forward"));
        }
        Ok(date.to_text(offset.unwrap_or_default()))
    }

    fn date(&self, cell: &str) -> Result<Date, Problem> {
        // Only a locale can say that a date with points starts with the month.
        let has_points = cell.trim_start_matches(char::is_numeric).starts_with('.');
        let has_local_order = self
            .form
            .locale
            .is_some_and(|locale| locale.order.is_some());
        let ambiguous = || Err(self.ambiguous(cell, "start with the day or the month"));
        let date = match self.layout.order {
            Some(Order::MonthFirst) if has_points && !has_local_order => return ambiguous(),
            Some(_) => date::parse(cell, self.form),
            None => match date::readings(cell, self.form) {
                [Some(one), Some(other)] if one != other => return ambiguous(),
                [one, other] => one.or(other),
            },
        };
        if let Some(date) = date {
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

    fn ambiguous(&self, cell: &str, readings: &'static str) -> Problem {
        Problem::Ambiguous {
            column: self.name.clone(),
            cell: cell.to_owned(),
            readings,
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
