//! Converts the cells of one column to JSON.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use consortium_rulebook::Field;
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::amount::{self, Amount, unit_code};
use crate::declared::column_kind;
use crate::error::{Doubt, Problem, shown};
use crate::layout::ColumnLayout;
use crate::notation::Notation;
use crate::number;
use crate::options::Options;
use crate::row::{Origin, Row, field_name, tidy};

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

impl FromStr for Kind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [
            Self::Text,
            Self::Number,
            Self::Integer,
            Self::Date,
            Self::Boolean,
            Self::Json,
        ]
        .into_iter();
        let kind = all.find(|kind| kind.to_string().eq_ignore_ascii_case(text));
        kind.ok_or("a type is text, number, integer, date, boolean or json")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A column, and how its cells are read.
pub(crate) struct Column {
    pub(crate) index: usize,
    /// The name of its field.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// Whether the layout or the rulebook has given its type. Otherwise it has text.
    pub(crate) is_stated: bool,
    /// Whether the user has given its type, which confirms cells that look like mistakes. The
    /// rulebook cannot do that, because its authors have not seen the file.
    pub(crate) is_confirmed: bool,
    pub(crate) is_key: bool,
    /// Its part of the layout.
    pub(crate) layout: ColumnLayout,
    pub(crate) field: Option<Field>,
    pub(crate) notation: Notation,
}

impl Column {
    pub(crate) fn new(
        index: usize,
        layout: ColumnLayout,
        field: Option<&Field>,
        options: &Options,
    ) -> Self {
        let mut notation = Notation::new(
            options.layout.locale,
            options.offset(),
            options.rulebook.as_ref(),
        );
        notation.stated_decimal = layout.decimal;
        notation.order = layout.order.or(notation.order);
        notation.currency.clone_from(&layout.unit);
        Self::with_notation(index, layout, field, notation)
    }

    pub(crate) fn with_notation(
        index: usize,
        layout: ColumnLayout,
        field: Option<&Field>,
        notation: Notation,
    ) -> Self {
        let kind = layout.kind.or(field.map(|field| column_kind(&field.kind)));
        let name = layout.field.clone();
        Self {
            index,
            name: name.unwrap_or_else(|| field_name(&layout.heading)),
            kind: kind.unwrap_or(Kind::Text),
            is_stated: kind.is_some(),
            is_confirmed: layout.kind.is_some() && !layout.plain,
            is_key: false,
            layout,
            field: field.cloned(),
            notation,
        }
    }

    pub(crate) fn is_field(&self) -> bool {
        !self.layout.omit && !self.name.is_empty()
    }

    /// Returns the JSON for this column's cell of `row`, unless that is empty.
    pub(crate) fn read(&self, row: &Row) -> Result<Option<String>, Problem> {
        let mut cell = self.cell(row)?;
        if cell.is_empty() {
            return Ok(None);
        }

        // A workbook stores midnight like a day without a time.
        let origin = row.origin(self.index);
        let is_among_times = self.layout.has_times && self.kind == Kind::Date;
        if is_among_times && origin == Origin::Date && !cell.contains('T') {
            cell += "T00:00:00";
        }
        self.json(&cell, origin.is_number()).map(Some)
    }

    /// Returns the JSON for the text of a `cell`, which is not empty.
    pub(crate) fn json(&self, cell: &str, is_number: bool) -> Result<String, Problem> {
        let field = self.field.as_ref();
        self.notation
            .read_cell(&self.name, self.kind, field, cell, is_number)
    }

    /// Returns this column's cell of `row`, unless no type can make a value of it.
    pub(crate) fn cell<'a>(&self, row: &'a Row) -> Result<Cow<'a, str>, Problem> {
        row.check_formula(self.index, &self.name)?;
        let cell = tidy(row.cell(self.index));
        let origin = row.origin(self.index);
        let refuse = |doubt: Doubt| Err(doubt.about(&self.name, &cell));

        if cell.contains('\0') {
            return refuse(Doubt::Control);
        }
        if origin == Origin::DoubtfulZero && !self.is_confirmed {
            return refuse(Doubt::PlaceholderZero);
        }

        // Repeating an amount in each row would multiply it. Integers in the key are exempt.
        let is_amount = self.kind == Kind::Number || (self.kind == Kind::Integer && !self.is_key);
        if origin.is_merged() && is_amount {
            return refuse(Doubt::MergedNumber);
        }

        let is_confirmed_number = self.is_confirmed && self.kind == Kind::Number;
        let is_rounded = if origin == Origin::LongNumber {
            !is_confirmed_number || number::significant_digits(&cell) > number::DIGITS_MAX
        } else {
            !is_confirmed_number && number::is_rounded(&cell)
        };
        if is_rounded {
            return refuse(Doubt::Rounded);
        }

        let label = row.labels.get(&self.index);
        if self.kind == Kind::Text {
            return Ok(label.map_or(cell, |label| tidy(&label.text)));
        }
        // Zero is the same in every unit.
        if !matches!(self.kind, Kind::Number | Kind::Integer) || cell == "0" {
            return Ok(cell);
        }

        match label {
            // A workbook stores 20% as 0.2.
            Some(label) if label.unit == PERCENTAGE && self.declared_unit() == Some("%") => {
                let percent = number::parse(&format!("{cell}e+2"), '.');
                return Ok(percent.map_or(cell, |percent| percent.json.into()));
            }
            Some(label) => self.check_unit(&label.text, &label.unit)?,
            None if origin.is_number() => self.check_unit(&cell, "")?,
            None if self.declared_unit().is_none() => {
                if let Some(currency) = Amount::split(&cell).and_then(|amount| amount.currency) {
                    self.check_unit(&cell, currency)?;
                }
            }
            None => {}
        }
        Ok(cell)
    }

    fn declared_unit(&self) -> Option<&str> {
        self.field.as_ref()?.unit.as_deref()
    }

    fn check_unit(&self, cell: &str, unit: &str) -> Result<(), Problem> {
        let unit = unit_code(unit);
        let declared = match unit {
            "" => None,
            _ => self.declared_unit(),
        };
        if let Some(declared) = declared
            && !amount::can_mean(unit, declared)
        {
            return Err(Problem::Mismatch {
                column: self.name.clone(),
                what: shown(cell),
                expected: format!("{} must be in {declared}", self.name),
            });
        }

        let expected = self.layout.unit.as_deref().map(unit_code);
        let is_declared = |declared| expected.is_none_or(|unit| amount::can_mean(unit, declared));
        if expected == Some(unit)
            || declared.is_some_and(is_declared)
            || unit.is_empty() && !self.layout.needs_unit
        {
            return Ok(());
        }
        Err(Doubt::OtherUnit(unit.into()).about(&self.name, cell))
    }
}
